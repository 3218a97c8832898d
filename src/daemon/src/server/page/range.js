// @ts-check
// The range of time that the headline, the table of formats, the charts and the list of outages show: a period that
// ends now, or a zoomed range. A zoomed range from the address can lack an end, or move with the newest batch.

import { readAddress, writeAddress } from './address.js';
import { getJson, rethrowOwnError } from './api.js';
import { cluster, clusterTime } from './cluster.js';
import { element, setText } from './dom.js';
import { timeRange } from './format.js';
import { notify } from './redraw.js';
import { batches } from './time-series.js';

/** @typedef {{ from: number, to: number }} Range milliseconds of cluster time */

/** The page has single renewals, holders and events for this time. Before it, the charts show buckets. */
const RECENT = 3_600_000;
/** Shortest range, milliseconds. */
const MIN_LENGTH = 30_000;
/** Shortest range of buckets, milliseconds. Old buckets are 10 minutes wide. */
const MIN_BUCKETS_LENGTH = 1_800_000;
/** A period that passes in less real time than this does not follow the clock, milliseconds. */
const MIN_REAL_LENGTH = 20_000;

/** The selected period, milliseconds. 0 if none is selected, `Infinity` for everything. */
let period = 0;
/** The zoomed range as the address has it. @type {import('./address.js').Bounds | null} */
let bounds = null;
/**
 * The times of `bounds`, or `null` until the server has read them. Without a start it begins at 0, and without an end it
 * ends at `Infinity`.
 * @type {Range | null}
 */
let zoomed = null;
/** Whether new batches leave the zoomed range as it is. */
let isFinal = false;
/** The range that the loaded totals cover. @type {Range | null} */
let counted = null;
/** Whether `counted` exceeds the selection, because old size records are merged. */
let isWidened = false;
/** Number of selections so far. */
let selections = 0;

/** What the charts show. `isRecent`: the page has single renewals, holders and events for this range. */
export const shown = { from: 0, to: 0, isRecent: true };

export const isZoomed = () => zoomed !== null;

/** Whether the totals of the selection can change with new batches. */
export const isFollowing = () => !isFinal;

export function startRange() {
  const selectFromAddress = () => {
    const address = readAddress();
    select(address.period, address.bounds);
  };
  selectFromAddress();
  addEventListener('hashchange', selectFromAddress);
  for (const option of element('period').querySelectorAll('input')) {
    // A click on the checked option ends the zoom too.
    option.onclick = () => select(Number(option.value) * 1e3, null);
  }
  element('reset-zoom').onclick = () => {
    select(period, null);
    checkedOption().focus();
  };
  /** The new edges, as fractions of the shown range. */
  const steps = { earlier: [-0.5, 0.5], later: [0.5, 1.5], 'zoom-in': [0.25, 0.75], 'zoom-out': [-0.5, 1.5] };
  for (const [id, [left, right]] of Object.entries(steps)) {
    element(id).onclick = () => {
      const { from, to } = zoomed ? visiblePart(zoomed) : shown;
      zoom(from + left * (to - from), from + right * (to - from));
    };
  }
}

/** Rounds a time down, so that the label of a range names exactly what is requested. @param {number} time milliseconds */
const wholeSeconds = (time) => Math.floor(time / 1e3) * 1e3;

/** Shows a fixed range. Widens it if it is too short, and moves it out of the future. @param {number} from @param {number} to */
export function zoom(from, to) {
  const now = clusterTime();
  const length = Math.max(to - from, isRecent(from) ? MIN_LENGTH : MIN_BUCKETS_LENGTH);
  const end = wholeSeconds(Math.min(now, (from + to + length) / 2));
  const start = Math.max(0, end - wholeSeconds(length));
  select(period, { since: timeText(start), until: timeText(end) });
  zoomed = { from: start, to: end };
}

/** @param {number} time milliseconds since the epoch */
const timeText = (time) => new Date(time).toISOString().replace('.000Z', 'Z');

/** @param {number} newPeriod @param {typeof bounds} newBounds */
function select(newPeriod, newBounds) {
  period = newPeriod;
  bounds = newBounds;
  zoomed = null;
  isFinal = false;
  counted = null;
  isWidened = false;
  writeAddress({ period, bounds });
  setText(element('range-error'), '');
  selections++;
  notify('range');
}

/** Asks the server which times the zoomed range has now. If they are not valid, ends the zoom and says why. */
export async function resolveBounds() {
  const requested = bounds;
  if (!requested) return;
  try {
    const range = await getJson(`v1/time-range?${new URLSearchParams(requested)}`);
    if (requested !== bounds) return;
    zoomed = { from: range.since_ms ?? 0, to: range.until_ms ?? Infinity };
    isFinal = range.is_final;
  } catch (error) {
    rethrowOwnError(error);
    if (error.status !== 400) throw error;
    if (requested !== bounds) return;
    select(period, null);
    setText(element('range-error'), `The range in the address is not valid: ${error.message}.`);
  }
}

/** By default 5 minutes, an hour if cluster time passes fast, and everything at full speed. */
function periodLength() {
  if (period) return period;
  if (cluster.status?.speed === 'max') return Infinity;
  return (cluster.speed ?? 1) > 10 ? RECENT : 300_000;
}

const checkedOption = () => /** @type {HTMLInputElement} */ (element(`period-${periodLength() / 1e3}`));

/** The margin keeps a range that was zoomed from the last hour recent for a while. @param {number} time */
const isRecent = (time) => time >= clusterTime() - 1.1 * RECENT;

/** The selected range at this moment. `number` changes with each selection. */
export function selection() {
  const now = Math.ceil(clusterTime());
  return { number: selections, ...(zoomed ?? { from: Math.max(0, wholeSeconds(now - periodLength())), to: now }) };
}

/** Sets the range that the loaded totals cover. @param {Range} range @param {boolean} exceedsSelection */
export function setCountedRange(range, exceedsSelection) {
  counted = range;
  isWidened = exceedsSelection;
}

/** The range of charts that have no buckets: the shown one, or else the last hour. @returns {Range} */
export const recentRange = () => (shown.isRecent ? shown : { from: clusterTime() - RECENT, to: clusterTime() });

/** A zoomed range without its future. If it has no start, it begins with the data. @param {Range} range @returns {Range} */
function visiblePart({ from, to }) {
  const start = from || (counted?.from ?? 0);
  const end = Math.min(to, Math.max(clusterTime(), start + MIN_LENGTH));
  return { from: start < end ? start : end - MIN_LENGTH, to: end };
}

/** @returns {Range} */
function currentRange() {
  if (zoomed) return visiblePart(counted && isWidened ? counted : zoomed);
  if (counted && isWidened) return counted;
  const now = clusterTime();
  // The data of a young cluster fills the width.
  const since = (/** @type {number} */ first) => now - Math.max(MIN_LENGTH, 1.05 * (now - first));
  // Buckets move only with a response. In a fast cluster they would leave the chart before the next one.
  const isFast = (cluster.speed ?? 1) * MIN_REAL_LENGTH > periodLength();
  if (counted && isFast && counted.from < counted.to) return counted;
  if (periodLength() > RECENT) {
    if (!counted) return shown;
    return isRecent(counted.from) ? { from: since(counted.from), to: now } : counted;
  }
  const first = period ? 0 : (batches.columns[0][0] ?? 0) * 1e3;
  return { from: Math.max(now - periodLength(), since(first)), to: now };
}

/** Moves `shown` to the present time, and updates the controls. */
export function updateRange() {
  const { from, to } = currentRange();
  Object.assign(shown, { from, to, isRecent: isRecent(from) || (!zoomed && periodLength() <= RECENT) });
  element('history').dataset.recent = String(shown.isRecent);
  element('reset-zoom').hidden = !bounds;
  checkedOption().checked = true;
  const isAll = !zoomed && periodLength() === Infinity;
  for (const [id, isDisabled] of Object.entries({ earlier: isAll, 'zoom-out': isAll, later: !zoomed })) {
    element(id).toggleAttribute('disabled', isDisabled);
  }
  const labelled = zoomed || isWidened || periodLength() > RECENT ? (counted ?? (zoomed && shown)) : null;
  setText(element('range'), labelled ? timeRange(labelled.from, labelled.to) : 'Drag in a chart to zoom');
  element('widened').hidden = !isWidened;
}
