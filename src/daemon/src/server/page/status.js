// @ts-check
// Requests the status of the cluster periodically.

import { getJson, rethrowOwnError } from './api.js';
import { cluster, isOutage, updateStatus } from './cluster.js';
import { addHolders } from './holders.js';
import { partitions, reload } from './partitions.js';
import { notify } from './redraw.js';
import { confirmStatus, expectStatus } from './staleness.js';

/** Time between two requests of the status, milliseconds. */
const STATUS_INTERVAL = 1_000;
/** Time between two requests of the status while partitions are not served. */
const OUTAGE_STATUS_INTERVAL = 250;
/**
 * If the number of served partitions changes by more than this between two requests, the page loads all tables. That is
 * faster than the event stream.
 */
const MAX_STREAMED_CHANGES = 1_000;

let statusTimer = 0;
let statusRequests = 0;

/** Requests the status now, and then periodically. */
export async function refreshStatus() {
  clearTimeout(statusTimer);
  const number = ++statusRequests;
  expectStatus();
  try {
    const status = await getJson('v1/status');
    confirmStatus();
    const changes = Math.abs(status.served - (cluster.status?.served ?? 0));
    const names = (/** @type {typeof cluster.status} */ known) => known?.nodes.map(({ name }) => name).join();
    const hasNewNodes = cluster.status !== null && names(status) !== names(cluster.status);
    updateStatus(status);
    // The map knows a node by its place in the list.
    if (hasNewNodes) reload();
    addHolders(status);
    notify('clock');
    if (status.groups !== partitions.holders.length || changes > MAX_STREAMED_CHANGES) reload();
  } catch (error) {
    rethrowOwnError(error);
    // The event stream reports lost connections.
  } finally {
    const pause = isOutage() ? OUTAGE_STATUS_INTERVAL : STATUS_INTERVAL;
    if (number === statusRequests) statusTimer = window.setTimeout(refreshStatus, pause);
  }
}
