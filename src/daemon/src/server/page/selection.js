// @ts-check
// The selected partition of the map: selection by pointer or keyboard, its lease, and commands for it.

import { getJson, rethrowOwnError } from './api.js';
import { cluster, clusterTime } from './cluster.js';
import { onPress, sendCommand } from './commands.js';
import { element, setText } from './dom.js';
import { clock, count, duration } from './format.js';
import { map, selectedIndex } from './map.js';
import { partitionAt, positionOf } from './map-layout.js';
import { locate, LOST, partitions } from './partitions.js';
import { notify, onChange } from './redraw.js';

const canvas = /** @type {HTMLCanvasElement} */ (element('map'));
/** Whether the selection stays when the pointer moves. */
let isPinned = false;
let timer = 0;
/** Shown while nothing is selected. */
const hint = element('selected-lease').textContent ?? '';

export function startSelection() {
  canvas.onpointermove = (event) => {
    if (!isPinned) select(partitionUnder(event));
  };
  canvas.onpointerleave = () => {
    if (!isPinned) select(-1);
  };
  canvas.onclick = (event) => {
    const partition = partitionUnder(event);
    isPinned = partition >= 0 && !(isPinned && partition === selectedIndex());
    select(partition);
  };
  canvas.onkeydown = (event) => {
    const partition = partitionForKey(event.key);
    if (partition === null) return;
    event.preventDefault();
    isPinned = partition >= 0;
    select(partition);
  };
  onPress(element('release'), releaseLease);
  onPress(element('drop'), dropTable);
  onChange(['tables'], () => {
    // The selection is cleared if its table is gone.
    if (selectedIndex() < 0) select(-1);
    updateCandidates();
  });
  // Each batch prolongs the lease.
  onChange(['batches'], showLease, 1_000);
}

/** @param {MouseEvent} event */
function partitionUnder(event) {
  const scale = devicePixelRatio;
  return map.layout ? partitionAt(map.layout, event.offsetX * scale, event.offsetY * scale) : -1;
}

/** The partition that a key selects. `null` for other keys. @param {string} key */
function partitionForKey(key) {
  const { layout } = map;
  const selected = selectedIndex();
  const last = partitions.holders.length - 1;
  if (!layout || last < 0) return null;
  if (key === 'Escape') return selected < 0 ? null : -1;
  /** @type {Record<string, number>} */
  const steps = { ArrowLeft: -1, ArrowRight: 1, PageUp: -layout.across, PageDown: layout.across };
  if (selected < 0) return key in steps || key.startsWith('Arrow') || key === 'Home' ? 0 : null;
  const column = positionOf(layout, selected).column;
  const next = column + (steps[key] ?? 0);
  if (next !== column) {
    const to = Math.max(0, Math.min(next, layout.first.length - 1));
    return Math.min(layout.first[to] + selected - layout.first[column], layout.end[to] - 1);
  }
  if (key === 'ArrowUp') return Math.max(0, selected - layout.share);
  if (key === 'ArrowDown') return Math.min(last, selected + layout.share);
  if (key === 'Home') return 0;
  if (key === 'End') return last;
  if (key === 'n') return nextWithoutHolder(selected);
  return null;
}

/** @param {number} start */
function nextWithoutHolder(start) {
  const total = partitions.holders.length;
  for (let i = 1; i <= total; i++) {
    if (partitions.holders[(start + i) % total] >= LOST) return (start + i) % total;
  }
  return start;
}

/** @param {number} partition index, or -1 */
function select(partition) {
  if (!map.selected && partition < 0) return;
  // The layout can be a frame older than the tables.
  map.selected = partition >= 0 && partition < partitions.holders.length ? locate(partition) : null;
  isPinned &&= map.selected !== null;
  notify('selection');
  element('selection').dataset.pinned = String(isPinned);
  if (!map.selected) {
    setText(element('selected-partition'), '');
    setText(element('selected-lease'), hint);
    return;
  }
  const { kind, id, number } = map.selected;
  /** @type {HTMLButtonElement} */ (element('drop')).disabled = kind !== 'table';
  setText(element('selected-partition'), `${kind} ${id}, partition ${count(number)}`);
  setText(element('selected-lease'), partitions.nodes[partitions.holders[partition]] ?? 'no leaseholder');
  clearTimeout(timer);
  timer = window.setTimeout(showLease, 90);
}

/** Requests and describes the lease. The map contains only its holder. */
async function showLease() {
  const { selected } = map;
  if (!selected) return;
  const { kind, id, number } = selected;
  let text;
  try {
    const { state, lease, time } = await getJson(`v1/leases/${kind}/${id}/${number}`);
    const [start, end] = [lease.start.physical, lease.expiration.physical];
    const holder = cluster.status?.nodes.find((node) => node.name === lease.holder_name);
    const shownState = holder?.state === 'down' || holder?.state === 'unknown' ? holder.state : state;
    text =
      `${lease.holder_name}${shownState === 'accepted' ? '' : ` (${shownState})`}, ` +
      `since ${clock(start)} (${duration(Math.max(0, time - start))}), until ${clock(end)}`;
  } catch (error) {
    rethrowOwnError(error);
    // Other errors say nothing about the lease.
    if (error.status !== 404) return;
    text = `no lease at ${clock(clusterTime())}`;
  }
  if (selected === map.selected) setText(element('selected-lease'), text);
}

async function dropTable() {
  if (map.selected?.kind !== 'table') return;
  const { id } = map.selected;
  await sendCommand(`Drop table ${id} with all its leases`, 'DELETE', `v1/tables/${id}`);
}

async function releaseLease() {
  if (!map.selected) return;
  const { kind, id, number } = map.selected;
  const { value } = /** @type {HTMLSelectElement} */ (element('candidate'));
  await sendCommand(`Move the lease of ${kind}/${id}/${number} to ${value || 'any node'}`, 'POST', `v1/leases/${kind}/${id}/${number}/stop`, value ? { candidate: value } : {});
}

function updateCandidates() {
  const list = /** @type {HTMLSelectElement} */ (element('candidate'));
  if ([...list.options].map(({ value }) => value).join() === ['', ...partitions.nodes].join()) return;
  const options = partitions.nodes.map((name) => new Option(name, name, false, name === list.value));
  list.replaceChildren(new Option('any node', ''), ...options);
}
