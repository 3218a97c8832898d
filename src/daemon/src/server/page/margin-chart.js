// @ts-check
// The chart of the margin of renewals.

import { chart, drawLabels, drawLevel, edgeRow, ink, rem, showValues, valueAt } from './chart.js';
import { firstRow, processStart } from './chart-start.js';
import { element } from './dom.js';
import { clock, duration } from './format.js';
import { isZoomed, shown } from './range.js';
import { lowestMargin } from './time-left.js';
import { MAX_RENEWALS, renewals } from './time-series.js';

export function startMarginChart() {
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
      values: (/** @type {any} */ _, /** @type {number[]} */ splits) => splits.map((split) => `${split}s`),
    },
    times: true,
    start: chartStart,
    draw: (u) => {
      const [margin, delay] = [valueAt(margins, edgeRow(times)), valueAt(delays, edgeRow(times))];
      if (margin === null || delay === null) return drawLabels(u, []);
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

function chartStart() {
  const [first, started] = [firstRow(renewals), processStart()];
  // A page that was open during a restart can still have renewals of the earlier process.
  const hasEarlierRows = renewals.length > 0 && first.time < started.time;
  return hasEarlierRows || renewals.length >= MAX_RENEWALS ? first : started;
}

/** @param {{ margin: number, time: number }} least */
function describeSafety({ margin, time }) {
  if (margin === Infinity) return 'No renewals are known';
  if (margin > 0) return `Safe: at least ${duration(margin)}`;
  return `Not safe at ${clock(time)}: ${duration(-margin)} too late`;
}
