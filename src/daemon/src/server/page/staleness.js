// @ts-check
// Notices that the server has stopped answering. A frozen process or a broken network closes no connection, so the
// event stream alone would show this much later.

import { cluster } from './cluster.js';
import { notify } from './redraw.js';

/**
 * The page is stale if it has waited this long for a status, in milliseconds. The time counts from a request, because a
 * browser delays the requests of a hidden tab.
 */
const MAX_WAIT = 5_000;

let timer = 0;

/** Must be called for each request of the status. */
export function expectStatus() {
  const requestedAt = Date.now();
  timer ||= window.setTimeout(() => setStale(requestedAt), MAX_WAIT);
}

/** Must be called for each status that has arrived. */
export function confirmStatus() {
  clearTimeout(timer);
  timer = 0;
  if (cluster.staleSince !== null) setStale(null);
}

/** @param {number | null} since */
function setStale(since) {
  cluster.staleSince = since;
  notify('connection');
}
