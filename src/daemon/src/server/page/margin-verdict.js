// @ts-check
// Says whether the leases were renewed in time in the shown range. Only the server can measure a margin: the time of a
// stored batch is that of the start of its write, so it does not show how long the store took.

import { firstRow, hidesPast, processStart } from './chart-start.js';
import { cluster } from './cluster.js';
import { clock, duration } from './format.js';
import { isSelectionLoaded, loaded } from './history.js';
import { outagesIn } from './outages.js';
import { isZoomed, shown } from './range.js';
import { MAX_RENEWALS, renewals } from './time-series.js';

/** The causes of outages in which the leases were not renewed in time. A renewal that never came has no margin to measure. */
const MISSED_RENEWAL = ['store-slow', 'store-unavailable', 'store-lost-writes', 'no-driver'];

/** Since when the margins are known. The server keeps them only in memory. */
export function marginsStart() {
  const [first, started] = [firstRow(renewals), processStart()];
  return renewals.length >= MAX_RENEWALS && first.time > started.time ? first : started;
}

/** The lowest margin of the shown range in milliseconds, and its time. An overdue renewal counts too. */
function lowestMargin() {
  const [times, margins] = renewals.columns;
  const known = times.map((time, i) => ({ time: (time ?? 0) * 1e3, margin: (margins[i] ?? 0) * 1e3 }));
  const { status } = cluster;
  if (status && status.overdue_margin_ms !== null) known.push({ time: status.time, margin: status.overdue_margin_ms });
  const end = isZoomed() ? shown.to : Infinity;
  const inRange = known.filter(({ time }) => time >= shown.from && time <= end);
  return inRange.sort((a, b) => a.margin - b.margin).at(0);
}

/** The verdict. Its text is empty while data is missing that could change it. @returns {{ text: string, isBad: boolean }} */
export function marginVerdict() {
  const lowest = lowestMargin();
  if (lowest && lowest.margin <= 0) {
    return { text: `Not safe at ${clock(lowest.time)}: ${duration(Math.abs(lowest.margin))} too late`, isBad: true };
  }
  const outage = outagesIn(shown).findLast(({ cause }) => MISSED_RENEWAL.includes(cause));
  if (outage) return { text: `Not safe at ${clock(outage.from_ms)}: the leases were not renewed in time`, isBad: true };
  const isLoaded = renewals.isComplete && isSelectionLoaded() && loaded.sizes !== null;
  return { text: isLoaded ? describePositiveMargin(lowest?.margin) : '', isBad: false };
}

/** @param {number | undefined} margin the lowest one that is known, milliseconds */
function describePositiveMargin(margin) {
  const start = marginsStart();
  if (hidesPast(start)) return `Unknown before ${clock(start.time)}${margin ? `, then at least ${duration(margin)}` : ''}`;
  if (!margin) return 'No renewals in this range';
  // A margin makes a renewal safe only while the assumptions hold, such as the maximum skew.
  if (cluster.status?.broken_assumptions.length) return `At least ${duration(margin)}, but an assumption is broken`;
  return `Safe: at least ${duration(margin)}`;
}
