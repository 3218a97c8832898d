// @ts-check
// The dialog that explains a peak. Its buttons lead to all other peaks of the range, so no pointer is needed.

import { element, makeDismissible, setText } from './dom.js';
import { bytes, count, dateAndClock, plural } from './format.js';
import { zoom } from './range.js';

/** @typedef {import('./peaks.js').Peak} Peak */

const dialog = /** @type {HTMLDialogElement} */ (element('peak'));

export function startPeakDialog() {
  makeDismissible(dialog, element('peak-close'));
}

/**
 * Opens the dialog. It keeps these peaks while the chart moves on.
 * @param {Peak[]} peaks largest first @param {number} rank index of the peak to show
 */
export function openPeak(peaks, rank) {
  const peak = peaks[rank];
  if (!peak) return;
  setText(element('peak-title'), rank === 0 ? 'Largest batch of this range' : `Peak ${count(rank + 1)} of ${count(peaks.length)}, by size`);
  showBatch(peak);
  for (const [id, other] of Object.entries({ 'peak-larger': rank - 1, 'peak-smaller': rank + 1 })) {
    // A disabled button would lose the keyboard focus.
    element(id).setAttribute('aria-disabled', String(!peaks[other]));
    element(id).onclick = () => openPeak(peaks, other);
  }
  element('peak-zoom').onclick = () => {
    const width = peak.bucket.to_ms - peak.bucket.from_ms;
    zoom(peak.time - width, peak.time + width);
    dialog.close();
  };
  if (!dialog.open) dialog.showModal();
}

/** @param {Peak} peak */
function showBatch({ time, revision, record_bytes: size, stored_bytes: stored, leases, explanation }) {
  const record = `${bytes(size)}${size < 1e3 ? '' : ` (${plural(size, 'byte')})`}`;
  const facts = {
    time: dateAndClock(time),
    revision: revision === null ? 'not known' : String(revision),
    bytes: stored === null ? record : `${record}, or ${bytes(stored)} with keys and bookkeeping`,
    leases: leases === null ? 'not known' : count(leases),
    explanation,
  };
  for (const [name, text] of Object.entries(facts)) setText(element(`peak-${name}`), text);
}
