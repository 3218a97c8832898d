// @ts-check
// The outages that the headline counts, whatever range is selected. The status has only one outage, even if several
// overlap.

import { getJson, rethrowOwnError } from './api.js';
import { cluster } from './cluster.js';
import { notify, onChange } from './redraw.js';

/**
 * @typedef {import('./history.js').Outage} Outage
 * @typedef {{ from: number, to: number, outages: Outage[] }} Period a time in which at least one outage lasted throughout
 */

/** Shortest time between two requests, milliseconds. */
const MIN_PAUSE = 1_000;

/** The outages of the last hour. @type {Outage[]} */
let outages = [];
/** What the status said about outages when they were requested. */
let loadedFor = '';
let isLoading = false;

export function startRecentOutages() {
  onChange(['status'], loadIfChanged, MIN_PAUSE);
}

async function loadIfChanged() {
  const { status } = cluster;
  if (!status || isLoading) return;
  const state = [status.start_id, status.outages, status.open_outages, status.outage?.from, status.outage?.to].join();
  // A standby driver gets no event when the active one records an outage, or its end.
  const isSettled = status.outage?.to !== null && outages.every((outage) => outage.to_ms !== null);
  if (state === loadedFor && isSettled) return;
  isLoading = true;
  try {
    ({ outages } = await getJson('v1/outages?since=1h'));
    loadedFor = state;
    notify('outages');
  } catch (error) {
    // After a failed request, the next status causes another attempt.
    rethrowOwnError(error);
  } finally {
    isLoading = false;
  }
}

/**
 * The periods without full service that have ended after a time, or still last, oldest first. Outages that overlap are in
 * one period.
 * @param {number} since milliseconds of cluster time @returns {Period[]}
 */
export function unservedPeriods(since) {
  // The status can show the end of an outage before the list does.
  const presentEnd = cluster.status?.outage?.to ?? cluster.time;
  /** @type {Period[]} */
  const periods = [];
  for (const outage of outages.toSorted((a, b) => a.from_ms - b.from_ms)) {
    const to = outage.to_ms ?? Math.max(outage.from_ms, presentEnd);
    const last = periods.at(-1);
    if (last && outage.from_ms <= last.to) {
      last.to = Math.max(last.to, to);
      last.outages.push(outage);
    } else {
      periods.push({ from: outage.from_ms, to, outages: [outage] });
    }
  }
  return periods.filter((period) => period.to > since);
}
