// @ts-check
// The charts of stored sizes and of the margin of renewals.

import { chart, drawLabels, drawLevel, edgeRow, ink, rem, showValues, valueAt } from './chart.js';
import { element } from './dom.js';
import { bytes, clock, duration } from './format.js';
import { isZoomed, shown } from './range.js';
import { lowestMargin } from './time-left.js';
import { batches, renewals } from './time-series.js';

/** @typedef {{ bytes: Record<string, number | null>, entropy: number }} Formats */

/** A logarithmic scale: whole powers of ten, from at most 10 bytes to above the naive format. */
export const BYTES_SCALE = {
  distr: 3,
  range: (/** @type {any} */ _, /** @type {number} */ low, /** @type {number} */ high) => [
    10 ** Math.floor(Math.log10(Math.min(low || 10, 10))),
    10 ** Math.ceil(Math.log10(Math.max(high || 0, 1e4) * 2)),
  ],
};

export const BYTES_AXIS = {
  splits: (/** @type {any} */ u) => {
    const powers = [];
    for (let power = 10; power <= u.scales.y.max; power *= 100) {
      if (power >= u.scales.y.min) powers.push(power);
    }
    return powers;
  },
  filter: (/** @type {any} */ _, /** @type {number[]} */ splits) => splits,
  values: (/** @type {any} */ _, /** @type {number[]} */ splits) => splits.map(bytes),
};

/** Size of the newest batch in each format. @type {Formats | null} */
let formats = null;

/** @param {Formats} measured */
export const setFormats = (measured) => (formats = measured);

export function startBatchCharts() {
  startSizeChart();
  startMarginChart();
}

function startSizeChart() {
  const dots = (/** @type {string} */ fill, /** @type {string} */ edge, /** @type {number} */ size) => ({
    paths: () => null,
    points: { show: true, size: rem(size), width: 1.5, fill: ink(fill), stroke: ink(edge) },
  });
  chart({
    id: 'sizes',
    data: () => batches.columns,
    series: () => [
      dots('--accent', '--accent', 0.3),
      dots('--ground', '--accent', 0.62),
      { stroke: ink('--soft'), width: 1.5, points: { show: false } },
    ],
    y: BYTES_SCALE,
    axis: BYTES_AXIS,
    outages: 'all',
    draw: drawFormats,
    onCursor: (pointed) => {
      const [times, deltas, snapshots, naive] = batches.columns;
      const row = pointed ?? edgeRow(times);
      const delta = valueAt(deltas, row);
      const stored = delta ?? valueAt(snapshots, row);
      const naiveBytes = valueAt(naive, row);
      if (stored === null || naiveBytes === null) return;
      const kind = delta === null ? 'snapshot' : 'delta';
      showValues('sizes-now', times, row, `${kind} ${bytes(stored)}, naive ${bytes(naiveBytes)}`);
    },
  });
}

/** Labels the size in each format, and draws a line at the entropy. @param {any} u */
function drawFormats(u) {
  if (!formats) return;
  const { naive, compact, columnar } = formats.bytes;
  const sizes = Object.entries({ naive, compact, columnar, entropy: formats.entropy });
  const labels = sizes.flatMap(([term, size]) =>
    size === null ? [] : [{ value: size, text: `${term} ${bytes(size)}`, ink: '--soft', term }],
  );
  drawLabels(u, labels);
  drawLevel(u, formats.entropy, '--soft');
}

function startMarginChart() {
  const [times, margins, delays] = renewals.columns;
  chart({
    id: 'margins',
    data: () => renewals.columns,
    series: () => [
      { stroke: ink('--accent'), fill: ink('--accent-pale'), width: 1.5, points: { show: false } },
      { stroke: ink('--late'), width: 1.5, points: { show: false } },
    ],
    y: {
      range: (/** @type {any} */ _, /** @type {number} */ low, /** @type {number} */ high) => [
        Math.min(0, 1.1 * (low ?? 0)),
        Math.max(3, Math.ceil(high ?? 0)),
      ],
    },
    axis: {
      space: rem(2),
      values: (/** @type {any} */ _, /** @type {number[]} */ splits) => splits.map((it) => `${it} s`),
    },
    draw: (u) => {
      const [margin, delay] = [valueAt(margins, edgeRow(times)), valueAt(delays, edgeRow(times))];
      if (margin === null || delay === null) return;
      drawLevel(u, 0, '--bad');
      drawLabels(u, [
        { value: margin, text: `margin ${duration(margin * 1e3)}`, ink: '--accent', strong: true, term: 'margin' },
        { value: delay, text: `late ${duration(delay * 1e3)}`, ink: '--late' },
      ]);
    },
    onCursor: (row) => {
      const [margin, delay] = [valueAt(margins, row), valueAt(delays, row)];
      if (margin === null || delay === null) return;
      const least = lowestMargin(shown.from, isZoomed() ? shown.to : Infinity);
      element('margins-now').dataset.bad = String(row === null && least.margin <= 0);
      const values = `margin ${duration(margin * 1e3)}, ${duration(delay * 1e3)} late`;
      showValues('margins-now', times, row, row === null ? describeSafety(least) : values);
    },
  });
}

/** @param {{ margin: number, time: number }} least */
function describeSafety({ margin, time }) {
  if (margin === Infinity) return 'No renewals';
  if (margin > 0) return `Safe: at least ${duration(margin)}`;
  return `Not safe at ${clock(time)}: ${duration(-margin)} too late`;
}
