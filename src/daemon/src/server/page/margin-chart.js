// @ts-check
// The chart of the margin of renewals.

import { chart, drawLabels, drawLevel, edgeRow, ink, rem, showValues, valueAt } from './chart.js';
import { element } from './dom.js';
import { duration } from './format.js';
import { marginsStart, marginVerdict } from './margin-verdict.js';
import { renewals } from './time-series.js';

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
    start: marginsStart,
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
      const { text, isBad } = row === null ? marginVerdict() : { text: describeRenewal(row), isBad: false };
      element('margins-now').dataset.bad = String(isBad);
      showValues('margins-now', times, row, text);
    },
  });
}

/** @param {number} row */
function describeRenewal(row) {
  const [, margin, delay] = renewals.columns.map((column) => duration((column[row] ?? 0) * 1e3));
  return `margin ${margin}, ${delay} late`;
}
