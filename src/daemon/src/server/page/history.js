// @ts-check
// Loads the sizes and the outages of the selected range, and keeps them up to date.

import { getJson, rethrowOwnError } from './api.js';
import { cluster } from './cluster.js';
import { element, setText } from './dom.js';
import { sentence } from './format.js';
import { isZoomed, selection, setStoredRange } from './range.js';
import { notify, onChange } from './redraw.js';

/**
 * @typedef {{ bytes: number | null, is_estimate?: boolean, encode_us?: number | null, decode_us?: number | null }} Figures
 * @typedef {{ from_ms: number, to_ms: number, batches: number, leases: number, stored_bytes: number,
 *   naive_bytes: number, formats: Record<string, Figures> }} Bucket
 * @typedef {{ rows: number, first_time: number | null, last_time: number | null, stored_bytes: number,
 *   naive_bytes: number, stored_as: string[], formats: Record<string, Figures>, bytes_by_purpose: Record<string, number> }} Summary
 * @typedef {{ by_ms: number, buckets: Bucket[], summary: Summary, damaged?: { from_ms: number, to_ms: number } }} Sizes
 * @typedef {{ number: number, from_ms: number, to_ms: number | null, partitions: number, nodes: string[],
 *   unserved: number, cause: string, at_least: boolean, is_measured: boolean }} Outage
 */

const MAX_BUCKETS = 200;
/** Bounds of the pause between two requests for the same selection, milliseconds. */
const MIN_PAUSE = 2_000;
const MAX_PAUSE = 60_000;
/** The pause is at least this multiple of the time that the last response took, up to `MAX_PAUSE`. */
const PAUSE_PER_DURATION = 10;
/** The most outages in a response, and in the page. */
export const MAX_OUTAGES = 10_000;

export const loaded = {
  /** `null` before the first response, and after an error. @type {Sizes | null} */
  sizes: null,
  /** Oldest first. @type {Outage[]} */
  outages: [],
};

/** The last request: the number of its selection, and its end and duration in real time. */
let last = { number: -1, end: 0, duration: 0 };
let isLoading = false;
let isOutdated = false;
/** Events since the last request began. They can be newer than its response. @type {Outage[]} */
let streamed = [];

export function startHistory() {
  onChange(['range', 'status'], loadIfDue);
}

/** Requests the history again after the shortest pause. */
export const expireHistory = () => (isOutdated = true);

/** Adds or replaces an outage of the event stream. @param {Outage} outage */
export function addOutage(outage) {
  if (isLoading) streamed.push(outage);
  merge(outage);
  // The shown buckets can end before this outage.
  if (!isZoomed()) expireHistory();
  notify('history');
}

/** @param {Outage} outage */
function merge(outage) {
  const { outages } = loaded;
  const known = outages.findLastIndex(({ number }) => number === outage.number);
  // An event from before the end can arrive after a response that has the end.
  if (known >= 0 && outages[known].to_ms !== null && outage.to_ms === null) return;
  if (known >= 0) outages.splice(known, 1);
  outages.splice(outages.findLastIndex((other) => other.from_ms <= outage.from_ms) + 1, 0, outage);
  if (outages.length > MAX_OUTAGES) outages.shift();
}

function loadIfDue() {
  const { number, from, to } = selection();
  const isNew = number !== last.number;
  element('history').setAttribute('aria-busy', String(isNew));
  if (isLoading || document.hidden || !cluster.status) return;
  // A period that ends now is loaded again when it has moved by about one bucket.
  const length = to - Math.max(from, loaded.sizes?.summary.first_time ?? to);
  const moved = isZoomed() ? Infinity : Math.min(MAX_PAUSE, length / MAX_BUCKETS / (cluster.speed ?? 1));
  const afterLoad = Math.min(MAX_PAUSE, PAUSE_PER_DURATION * last.duration);
  const pause = Math.max(MIN_PAUSE, afterLoad, isOutdated ? 0 : moved);
  if (isNew || performance.now() >= last.end + pause) load();
}

async function load() {
  const { number, from, to } = selection();
  // The server takes a number only for the years 2000 to 2099.
  const [since, until] = [from, to].map((time) => new Date(time).toISOString());
  const query = `since=${since}${isZoomed() ? `&until=${until}` : ''}`;
  const start = performance.now();
  [isLoading, isOutdated, streamed] = [true, false, []];
  /** @type {Sizes | null} */
  let sizes = null;
  /** @type {Outage[]} */
  let outages = [];
  let problem = '';
  try {
    sizes = await getJson(`v1/sizes?${query}&max_buckets=${MAX_BUCKETS}`);
    if (number === selection().number) ({ outages } = await getJson(`v1/outages?${query}`));
  } catch (error) {
    rethrowOwnError(error);
    sizes = null;
    isOutdated = true;
    problem = error.message;
  } finally {
    isLoading = false;
  }
  if (number === selection().number) {
    // After an error, the last response for the same selection stays.
    if (sizes || number !== last.number) {
      Object.assign(loaded, { sizes, outages });
      streamed.forEach(merge);
      const first = sizes ? Math.min(sizes.summary.first_time ?? to, outages[0]?.from_ms ?? to) : to;
      setStoredRange({ from: Math.max(from, first), to: Math.max(to, sizes?.summary.last_time ?? 0) });
    }
    setText(element('history-error'), problem && `The history can't be loaded. ${sentence(problem)}.`);
    last = { number, end: performance.now(), duration: problem ? 0 : performance.now() - start };
    notify('history');
  }
  loadIfDue();
}
