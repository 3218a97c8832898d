// @ts-check
// Loads the sizes and the outages of the selected range, and keeps them up to date.

import { getJson, rethrowOwnError } from './api.js';
import { cluster, clusterTime } from './cluster.js';
import { element, setText } from './dom.js';
import { sentence } from './format.js';
import { isFollowing, isZoomed, resolveBounds, selection, setCountedRange } from './range.js';
import { notify, onChange } from './redraw.js';

/**
 * @typedef {import('./peaks.js').LargestBatch} LargestBatch
 * @typedef {import('./range.js').Range} Range
 * @typedef {{ bytes: number | null, is_estimate?: boolean, bytes_with_deltas?: number | null,
 *   is_estimate_with_deltas?: boolean, encode_us?: number | null, decode_us?: number | null }} Figures
 * @typedef {{ from_ms: number, to_ms: number, batches: number, leases: number, stored_bytes: number,
 *   record_bytes: number, largest: LargestBatch | null, naive_bytes: number,
 *   formats: Record<string, Figures> }} Bucket
 * @typedef {{ rows: number, first_time: number | null, last_time: number | null, stored_bytes: number,
 *   bookkeeping_bytes: number, deltas: number, naive_bytes: number, stored_as: string[], formats: Record<string, Figures>, bytes_by_purpose: Record<string, number> }} Summary
 * @typedef {{ by_ms: number, buckets: Bucket[], summary: Summary, damaged?: { from_ms: number, to_ms: number },
 *   merged?: { first_time: number, last_time: number } }} Sizes
 * @typedef {{ number: number, from_ms: number, to_ms: number | null, partitions: number, nodes: string[],
 *   unserved: number, cause: string, at_least: boolean, is_measured: boolean }} Outage
 */

const MAX_BUCKETS = 200;
/** The server merges old size records into sums of this time, milliseconds. */
const MERGED_BUCKET = 600_000;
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

/** Whether `loaded` belongs to the selected range, and no longer to the one before. */
export const isSelectionLoaded = () => last.number === selection().number;

/** Requests the history again after the shortest pause. */
export const expireHistory = () => (isOutdated = true);

/** Adds or replaces an outage of the event stream. @param {Outage} outage */
export function addOutage(outage) {
  if (isLoading) streamed.push(outage);
  merge(outage);
  // The shown buckets can end before this outage.
  if (isFollowing()) expireHistory();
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
  // A range that follows the cluster is loaded again when it has moved or grown by about one bucket.
  const end = Math.min(to, clusterTime());
  const length = end - Math.max(from, loaded.sizes?.summary.first_time ?? end);
  const moved = isFollowing() ? Math.min(MAX_PAUSE, length / MAX_BUCKETS / (cluster.speed ?? 1)) : Infinity;
  const afterLoad = Math.min(MAX_PAUSE, PAUSE_PER_DURATION * last.duration);
  const pause = Math.max(MIN_PAUSE, afterLoad, isOutdated ? 0 : moved);
  if (isNew || performance.now() >= last.end + pause) load();
}

/** @param {Range} range */
function queryOf({ from, to }) {
  // The server takes a number only for the years 2000 to 2099.
  const text = (/** @type {number} */ time) => new Date(time).toISOString();
  return `since=${text(from)}${isZoomed() && to < Infinity ? `&until=${text(to)}` : ''}`;
}

/** Widens a range to the merged size records that it cuts, because those are counted whole. @param {Range} range @param {Sizes | null} sizes */
function widenToMerged({ from, to }, sizes) {
  const { first_time: first = Infinity, last_time: last = -Infinity } = sizes?.merged ?? {};
  return {
    from: first < from ? first - (first % MERGED_BUCKET) : from,
    to: last >= to ? last - (last % MERGED_BUCKET) + MERGED_BUCKET : to,
  };
}

/** Reports what a response covers. A period, and a range without a start or an end, cover only the time that has data. @param {Range} selected */
function reportCountedRange(selected) {
  const { sizes, outages } = loaded;
  const { from, to } = widenToMerged(selected, sizes);
  const isWidened = from < selected.from || to > selected.to;
  const [hasStart, hasEnd] = [isZoomed() && from > 0, isZoomed() && to < Infinity];
  const end = to < Infinity ? to : Math.max(from, clusterTime());
  const first = Math.min(sizes?.summary.first_time ?? end, outages[0]?.from_ms ?? end);
  const last = Math.max(end, (sizes?.summary.last_time ?? 0) + 1);
  setCountedRange({ from: hasStart ? from : Math.max(from, first), to: hasEnd ? to : Math.ceil(last / 1e3) * 1e3 }, isWidened);
}

async function load() {
  const { number } = selection();
  /** @type {Range} */
  let range = selection();
  const start = performance.now();
  [isLoading, isOutdated, streamed] = [true, false, []];
  /** @type {Sizes | null} */
  let sizes = null;
  /** @type {Outage[]} */
  let outages = [];
  let problem = '';
  try {
    await resolveBounds();
    range = selection();
    if (number === selection().number) sizes = await getJson(`v1/sizes?${queryOf(range)}&max_buckets=${MAX_BUCKETS}`);
    if (number === selection().number) ({ outages } = await getJson(`v1/outages?${queryOf(widenToMerged(range, sizes))}`));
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
      if (sizes) reportCountedRange(range);
    }
    setText(element('history-error'), problem && `The history can't be loaded. ${sentence(problem)}.`);
    last = { number, end: performance.now(), duration: problem ? 0 : performance.now() - start };
    notify('history');
  }
  loadIfDue();
}
