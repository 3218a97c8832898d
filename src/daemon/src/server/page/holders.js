// @ts-check
// The number of leases that each node has served over time.

import { servedBy } from './cluster.js';
import { NodeSeries } from './node-series.js';

/** @typedef {{ nodes: string[], holders: { time: number, groups: number, leases: number[] }[] }} Timeline */

/** The columns are the time, the number of partitions, and the leases of each node. */
export const holders = new NodeSeries(4_000);

/** Replaces the past with the server's record of it. @param {Timeline} timeline */
export function loadHolders(timeline) {
  const rowOf = holders.arrange(timeline.nodes);
  holders.load(timeline.holders.map(({ time, groups, leases }) => rowOf([time / 1e3, groups], leases)));
}

/** Adds the leases of a status. @param {import('./cluster.js').Status} status */
export function addHolders({ time, groups, nodes }) {
  const rowOf = holders.arrange(nodes.map(({ name }) => name));
  addRow(rowOf([time / 1e3, groups], nodes.map(servedBy)));
}

/** Makes the newest row last until a time. @param {number} time milliseconds */
export function extendHolders(time) {
  if (holders.length > 0) addRow(holders.columns.map((column, i) => (i === 0 ? time / 1e3 : (column.at(-1) ?? null))));
}

/** @param {(number | null)[]} row */
function addRow(row) {
  const last = holders.length - 1;
  const equals = (/** @type {number} */ other) => row.every((value, i) => i === 0 || value === holders.columns[i][other]);
  // Three equal rows need only two: the last one gets the new time.
  if (last > 0 && equals(last) && equals(last - 1)) holders.columns[0][last] = row[0];
  else holders.push(row);
}
