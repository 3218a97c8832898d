// @ts-check
// Some charts show what only the memory of the server or of the page has. If the cluster is older than that, these
// charts say where they start, so that their empty part is not taken for a time in which nothing happened.

import { cluster } from './cluster.js';
import { colour } from './colours.js';
import { create, setText } from './dom.js';
import { clock } from './format.js';
import { loaded } from './history.js';
import { recentRange } from './range.js';

/**
 * `time` is in milliseconds of cluster time. `describe` makes a sentence from the text of that time.
 * @typedef {{ time: number, describe: (time: string) => string }} Start
 */

/**
 * The start of a chart whose data the server keeps in memory.
 * @param {Start['describe']} [describe] makes a sentence from the time and its reason @returns {Start}
 */
export function processStart(describe = (when) => `This chart begins at ${when}.`) {
  const { status } = cluster;
  return {
    time: status ? status.time - status.elapsed_ms : 0,
    describe: (time) => describe(`${time}, when the ${status?.command ?? 'process'} was started`),
  };
}

/** The start of a chart that has dropped its oldest rows. @param {import('./time-series.js').TimeSeries} series @returns {Start} */
export const firstRow = (series) => ({
  time: (series.columns[0][0] ?? 0) * 1e3,
  describe: (time) => `This chart begins at ${time}, because earlier values are not kept.`,
});

/**
 * Adds a line of text below a chart.
 * @param {HTMLElement} box of the chart @param {() => Start} currentStart
 * @returns {() => void} updates the text
 */
export function addStartNote(box, currentStart) {
  const note = create('p', 'start');
  note.id = `${box.id}-start`;
  box.after(note);
  return () => {
    const start = currentStart();
    setText(note, hidesPast(start) ? start.describe(clock(start.time)) : '');
  };
}

/** Whether the shown range has batches from before the start of a chart. @param {Start} start */
export function hidesPast({ time }) {
  const firstBatch = loaded.sizes?.summary.first_time ?? Infinity;
  return Math.max(firstBatch, recentRange().from) < time;
}

/** Shades the part of a chart before its start. @param {import('./chart-pointer.js').Plot} plot @param {Start} start */
export function shadeBeforeStart(plot, start) {
  if (!hidesPast(start)) return;
  const { ctx, bbox } = plot;
  const width = Math.min(bbox.width, plot.valToPos(start.time / 1e3, 'x', true) - bbox.left);
  ctx.save();
  ctx.fillStyle = colour('--field');
  ctx.fillRect(bbox.left, bbox.top, width, bbox.height);
  ctx.restore();
}
