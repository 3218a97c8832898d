// @ts-check
// The time left on the leases when they are renewed. It shows whether renewals are in time.

import { cluster, clusterTime } from './cluster.js';
import { batches, renewals } from './time-series.js';

/** Time left on the leases at the last status, at most a second too much. Milliseconds, or `Infinity` without leases. */
export function timeLeftNow() {
  const { status, storedAt, timings } = cluster;
  return status?.leases ? storedAt + timings.lease_interval_ms - status.time : Infinity;
}

/**
 * The lowest margin between two times, and when. A renewal that is missing counts too. Milliseconds.
 * @param {number} start @param {number} end @returns {{ margin: number, time: number }}
 */
export function lowestMargin(start, end) {
  const { lease_interval_ms: interval, max_skew_ms: skew } = cluster.timings;
  let least = { margin: Infinity, time: 0 };
  const compare = (/** @type {number} */ margin, /** @type {number} */ time) => {
    if (time >= start && time <= end && margin < least.margin) least = { margin, time };
  };
  compare(timeLeftNow() - skew, clusterTime());
  const [times, margins] = renewals.columns;
  times.forEach((time, i) => compare((margins[i] ?? 0) * 1e3, (time ?? 0) * 1e3));
  if (batches.hasGaps) return least;
  // Each batch prolongs the leases. Only the pause between two batches shows that leases have expired.
  batches.columns[0].reduce((previous, time) => {
    compare(interval - skew - ((time ?? 0) - (previous ?? 0)) * 1e3, (time ?? 0) * 1e3);
    return time;
  }, batches.columns[0][0] ?? 0);
  return least;
}
