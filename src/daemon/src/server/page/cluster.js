// @ts-check
// The last status of the cluster, the state of the connection, and cluster time.

import { notify } from './redraw.js';

/**
 * @typedef {{ name: string, id: string | null, state: 'up' | 'wrong-clock' | 'paused' | 'cut-off' | 'unknown' | 'down', leases: number,
 *   can_take_leases: boolean,
 *   membership: 'member' | 'joining' | 'draining' | 'removing' | 'replaced' | 'forgotten', kept?: { count: number }, trusted_in_ms?: number, starts: number, clock_ahead_ms: number }} NodeStatus
 * @typedef {{ from: number, to: number | null, groups: number, longest_ms: number, is_upper_bound: boolean }} Outage
 * @typedef {{ summary: string, details: string | null, is_critical: boolean }} Warning
 * @typedef {{ error: string | null, start_id: string, cluster?: object, version: string, store: string, data: string | null,
 *   format: string, layout: string, snapshot_every: number, speed: string, time: number,
 *   elapsed_ms: number, revision: number, tables: number, groups: number, leases: number,
 *   first_all_served: object | null, served: number, unknown: number, outage: Outage | null,
 *   outages: number, open_outages: number, without_candidate: number, store_error: string | null,
 *   warnings: Warning[], broken_assumptions: string[],
 *   format_sample: import('./formats.js').FormatSample | null, assumed_starts: { max_age_ms: number } | null,
 *   listings: { every_ms: number } | null, commit_times: import('./formats.js').CommitTimes | null,
 *   overdue_margin_ms: number | null, faults_allowed: boolean, nodes: NodeStatus[],
 *   drivers: string[], command: 'run' | 'driver' }} Status
 */

export const cluster = {
  /** @type {Status | null} */
  status: null,
  /** @type {{ state: 'new' | 'live' | 'lost', since: number, retryAt: number, reason: string }} */
  connection: { state: 'new', since: Date.now(), retryAt: 0, reason: '' },
  /** Since when the server has not answered, if that is too long. Milliseconds of real time. @type {number | null} */
  staleSince: null,
  /** Cluster time that passes per real time. `null` until measured. @type {number | null} */
  speed: null,
  /** The newest known cluster time, and when the page received it. */
  time: 0,
  timeReceivedAt: 0,
  /** Duration of a lease, milliseconds. */
  timings: { lease_interval_ms: Infinity },
  /** Whether leases move to nodes with less load. `null` until the settings are loaded. @type {boolean | null} */
  isBalanced: null,
};

let statusReceivedAt = 0;

/**
 * What the data of the page belongs to. A real cluster outlasts its driver. A simulated one has no id, so each process
 * counts as another cluster. Another release can have another page.
 * @param {Status} status
 */
const sourceOf = (status) => JSON.stringify([status.version, status.cluster ?? status.start_id]);

/** @param {Status} status */
export function updateStatus(status) {
  const previous = cluster.status;
  if (previous && sourceOf(status) !== sourceOf(previous)) return location.reload();
  const now = performance.now();
  if (status.speed !== 'max') cluster.speed = Number(status.speed);
  else if (previous && status.time > previous.time) {
    cluster.speed = (status.time - previous.time) / (now - statusReceivedAt);
  }
  statusReceivedAt = now;
  cluster.status = status;
  updateTime(status.time);
  notify('status');
}

/** @param {number} time */
export function updateTime(time) {
  if (time < cluster.time) return;
  cluster.time = time;
  cluster.timeReceivedAt = performance.now();
}

/** The current cluster time, milliseconds, estimated from the last known one. */
export function clusterTime() {
  const { time, timeReceivedAt, speed, status, connection } = cluster;
  if (connection.state !== 'live' || status?.speed === 'max') return time;
  return time + Math.min(performance.now() - timeReceivedAt, 2_000) * (speed ?? 0);
}

/** Leases under which a node serves. @param {NodeStatus} node */
export const servedBy = (node) => (['up', 'wrong-clock', 'cut-off'].includes(node.state) ? node.leases : 0);

/** Whether the server is one driver of real processes. Otherwise it simulates the whole cluster. */
export const isDriver = () => cluster.status?.command === 'driver';

/** Whether partitions that have been served before are not served now. */
export const isOutage = () => cluster.status?.outage?.to === null;
