// @ts-check
// Explanations of terms. An element with `data-term` shows one under the pointer, with the keyboard focus, and when it
// is tapped.

import { element, setText } from './dom.js';

/** @type {Record<string, string>} */
const EXPLANATIONS = {
  naive: 'One complete record per lease, with all names and ids. The other sizes are compared with this one.',
  compact: 'The format of Apache Ignite 3. It writes each node only once, and writes times and ids as differences.',
  columnar: 'The smallest format. It compresses each field of the leases separately.',
  snapshot: 'A batch that is stored whole, not as its changes.',
  deltas: 'Most batches are stored as their changes, and only a few whole. A reader needs the last whole one and all later deltas.',
  stored: 'The size of all stored keys and values, divided by the number of batches.',
  bookkeeping: 'Everything that is stored with the batches: keys, size records and heartbeats.',
  merged: 'Old size records are merged into sums of 10 minutes. Such a sum can only be counted whole.',
  unknown: 'The lease is valid, but its holder does not report to this driver. The holder may still serve.',
  margin:
    'Time left on the leases when their renewal was stored, minus the maximum clock skew. Below zero, a node with a ' +
    'fast clock may have stopped serving.',
};

const MARGIN = 8;

/** The element whose explanation is shown. @type {HTMLElement | null} */
let current = null;

export function startTerms() {
  const show = (/** @type {Event} */ event) => {
    const target = event.target instanceof Element ? event.target.closest('[data-term]') : null;
    explain(/** @type {HTMLElement | null} */ (target));
  };
  document.addEventListener('pointerover', (event) => event.pointerType === 'mouse' && show(event));
  document.addEventListener('pointerdown', show);
  document.addEventListener('focusin', show);
  document.addEventListener('focusout', () => explain(null));
  document.addEventListener('scroll', () => explain(null), true);
  document.addEventListener('keydown', (event) => event.key === 'Escape' && explain(null));
}

/** Marks an element as a term, if it has an explanation. @param {HTMLElement} target @param {string} [term] */
export function setTerm(target, term = '') {
  if (target.dataset.term === term) return;
  if (term in EXPLANATIONS) {
    target.dataset.term = term;
    target.tabIndex = 0;
  } else {
    delete target.dataset.term;
    target.removeAttribute('tabindex');
  }
}

/** Shows the explanation of an element below it, or none. @param {HTMLElement | null} target */
function explain(target) {
  if (target === current) return;
  const box = element('explanation');
  current?.removeAttribute('aria-describedby');
  current = target;
  box.hidden = target === null;
  if (!target) return;
  setText(box, EXPLANATIONS[target.dataset.term ?? '']);
  target.setAttribute('aria-describedby', box.id);
  const { left, top, bottom } = target.getBoundingClientRect();
  const { width, height } = box.getBoundingClientRect();
  const isBelow = bottom + height + 2 * MARGIN < innerHeight;
  box.style.left = `${Math.max(MARGIN, Math.min(left, innerWidth - width - MARGIN))}px`;
  box.style.top = `${isBelow ? bottom + MARGIN / 2 : top - height - MARGIN / 2}px`;
}
