// @ts-check
// The list of outages, and the dialog with the timeline of one.

import { getJson, rethrowOwnError } from './api.js';
import { clusterTime, isOutage } from './cluster.js';
import { create, element, makeDismissible, setText, updateList } from './dom.js';
import { clock, count, dateAndClock, dayAndClock, offset, plural, seconds, sentence } from './format.js';
import { loaded, MAX_OUTAGES } from './history.js';
import { shown, zoom } from './range.js';

/**
 * @typedef {import('./history.js').Outage} Outage
 * @typedef {{ time_ms: number, step: string, text: string, setting: string | null }} Step
 * @typedef {Outage & { explanation: string, tables: { table: string, partitions: number }[], timeline: Step[] }} Details
 */

const MAX_LISTED = 100;
const MAX_TABLES = 12;
/** Time between two requests for an outage that lasts, milliseconds. */
const DETAILS_INTERVAL = 1_000;

/** `NODES` stands for the names of the nodes. @type {Record<string, string>} */
const CAUSES = {
  'node-lost': 'NODES lost',
  'node-restarted': 'NODES restarted',
  'node-stopped': 'NODES stopped',
  'node-paused': 'NODES paused',
  'node-stalled': 'NODES stalled',
  'service-down': 'the service of NODES was down',
  'wrong-clock': 'wrong clock',
  'store-slow': 'store slow',
  'store-unavailable': 'store unavailable',
  'store-lost-writes': 'store lost writes',
  'no-driver': 'no active driver',
  'offer-unanswered': 'offer not answered',
  'no-replica': 'no replica up',
  'lease-moved': 'lease moved',
  unknown: 'cause unknown',
};

const dialog = /** @type {HTMLDialogElement} */ (element('outage'));
/** Number of times that the dialog was opened. */
let openings = 0;

/** The end of an outage, or the present time while it lasts. @param {Outage} outage */
export const endOf = (outage) => outage.to_ms ?? Math.max(outage.from_ms, clusterTime());

/** Milliseconds. @param {Outage} outage */
export const lengthOf = (outage) => endOf(outage) - outage.from_ms;

/** The outages that overlap a range, oldest first. @param {import('./range.js').Range} range */
export const outagesIn = ({ from, to }) => loaded.outages.filter((it) => it.from_ms <= to && endOf(it) >= from);

/** @param {Outage} outage */
function describeCause({ cause, nodes, to_ms: to }) {
  // The driver notices a crash only when the leases have expired.
  if (cause === 'unknown' && to === null) return 'cause not known yet';
  const names = nodes.length > 2 ? plural(nodes.length, 'node') : nodes.join(' and ') || 'node';
  return (CAUSES[cause] ?? cause).replace('NODES', () => names);
}

/** @param {Outage} outage */
const describeLength = (outage) =>
  `${outage.at_least ? 'at least ' : outage.is_measured ? '' : 'about '}${seconds(lengthOf(outage))}${outage.to_ms === null ? ' so far' : ''}`;

/** While an outage lasts, only the partitions that are still not served count. @param {Outage} outage */
export const partitionsOf = (outage) => (outage.to_ms === null ? outage.unserved : outage.partitions);

/** @param {Outage} outage */
const describeEffect = (outage) => `${plural(partitionsOf(outage), 'partition')} not served for ${describeLength(outage)}`;

/** The tooltip and the action of an outage's mark in a chart. @param {Outage} outage */
export const outageMark = (outage) => ({
  describe: () => `${dayAndClock(outage.from_ms)}: ${describeCause(outage)}, ${describeEffect(outage)}`,
  open: () => openOutage(outage.number),
});

export function startOutages() {
  const list = element('outages');
  list.onclick = ({ target }) => {
    const row = target instanceof Element ? target.closest('button') : null;
    if (row) openOutage(Number(row.value));
  };
  // The list is one stop for the Tab key.
  list.onkeydown = (event) => {
    const item = event.target instanceof Element ? event.target.closest('li') : null;
    if (event.key !== 'ArrowDown' && event.key !== 'ArrowUp') return;
    event.preventDefault();
    (event.key === 'ArrowDown' ? item?.nextElementSibling : item?.previousElementSibling)?.querySelector('button')?.focus();
  };
  makeDismissible(dialog, element('outage-close'));
}

export function updateOutageList() {
  const outages = outagesIn(shown);
  const newest = outages.slice(-MAX_LISTED).reverse();
  const createItem = (/** @type {number} */ i) => {
    const row = create('button', '', create('time'), create('span', 'length'), create('span', 'size'), create('span', 'cause'));
    row.tabIndex = i === 0 ? 0 : -1;
    return create('li', '', row);
  };
  updateList(element('outages'), newest.length, createItem, (item, i) => {
    const outage = newest[i];
    const row = /** @type {HTMLButtonElement} */ (item.firstElementChild);
    row.value = String(outage.number);
    row.dataset.lasts = String(outage.to_ms === null);
    const begin = (shown.isRecent && outage.from_ms >= shown.from ? clock : dayAndClock)(outage.from_ms);
    const texts = [begin, describeLength(outage), plural(partitionsOf(outage), 'partition'), describeCause(outage)];
    texts.forEach((text, cell) => setText(/** @type {HTMLElement} */ (row.children[cell]), text));
  });
  const longest = outages.reduce((most, outage) => Math.max(most, lengthOf(outage)), 0);
  const total = `${count(outages.length)}${outages.length >= MAX_OUTAGES ? ' or more' : ''}`;
  const estimated = outages.some((outage) => !outage.is_measured) ? ' (estimated)' : '';
  const summary = (outages.length > 1 ? `${total}, the longest ${seconds(longest)}` : '1 in this range') + estimated;
  // A real driver records an outage only when it has noticed it.
  const none = isOutage() ? 'None recorded yet' : 'None in this range';
  setText(element('outages-now'), outages.length > 0 ? summary : loaded.sizes ? none : '');
  setText(element('outages-more'), outages.length > MAX_LISTED ? `The newest ${MAX_LISTED} are listed. Zoom in for others.` : '');
}

/** Opens the dialog, and updates it while the outage lasts. @param {number} number */
export async function openOutage(number) {
  const opening = ++openings;
  const isOpen = () => dialog.open && opening === openings;
  const showText = (/** @type {string} */ text) => {
    setText(element('outage-summary'), text);
    element('outage-details').hidden = true;
  };
  setText(element('outage-title'), `Outage ${number}`);
  showText('Loading');
  dialog.showModal();
  while (isOpen()) {
    try {
      /** @type {Details | null} */
      const outage = document.hidden ? null : await getJson(`v1/outages/${number}`);
      if (outage && isOpen()) showDetails(outage);
      if (outage && outage.to_ms !== null) return;
    } catch (error) {
      rethrowOwnError(error);
      if (isOpen()) showText(sentence(error.message));
      return;
    }
    await new Promise((resolve) => setTimeout(resolve, DETAILS_INTERVAL));
  }
}

/** @param {Details} outage */
function showDetails(outage) {
  const { from_ms: begin, tables, timeline } = outage;
  setText(element('outage-title'), `Outage ${outage.number}: ${describeCause(outage)}`);
  setText(element('outage-summary'), `${describeEffect(outage)}, from ${dateAndClock(begin)}`);
  setText(element('outage-explanation'), outage.explanation);
  // Each bar shows the time since the step before.
  const first = timeline[0]?.time_ms ?? begin;
  const length = Math.max(endOf(outage), timeline.at(-1)?.time_ms ?? 0) - first || 1;
  const createStep = () => create('li', '', create('time'), create('span', 'bar', create('i')), create('span'), create('code'));
  updateList(element('outage-steps'), timeline.length, createStep, (item, i) => {
    const [time, bar, text, setting] = /** @type {HTMLElement[]} */ ([...item.children]);
    const step = timeline[i];
    const previous = timeline[i - 1]?.time_ms ?? first;
    setText(time, offset(step.time_ms - begin));
    setText(text, step.text);
    setText(setting, step.setting ?? '');
    item.dataset.before = String(step.time_ms <= begin);
    bar.style.setProperty('--from', String((previous - first) / length));
    bar.style.setProperty('--length', String(Math.max(0, step.time_ms - previous) / length));
  });
  setText(element('outage-tables-now'), tables.length > 0 ? `${count(tables.length)}, each with the number of affected partitions` : 'None known');
  const mostAffected = tables.toSorted((a, b) => b.partitions - a.partitions).slice(0, MAX_TABLES);
  const texts = mostAffected.map(({ table, partitions }) => `${table}: ${count(partitions)}`);
  if (tables.length > MAX_TABLES) texts.push(`and ${count(tables.length - MAX_TABLES)} more`);
  updateList(element('outage-tables'), texts.length, () => create('li'), (item, i) => setText(item, texts[i]));
  element('outage-zoom').onclick = () => {
    zoom(begin - lengthOf(outage), endOf(outage) + lengthOf(outage));
    dialog.close();
  };
  element('outage-details').hidden = false;
}
