// @ts-check
// The leaseholder of every partition. Two bytes each, because there can be a million.

import { getJson, rethrowOwnError } from './api.js';
import { notify } from './redraw.js';

/** Value in `partitions.holders` of a partition whose holder has stopped or whose lease has expired. */
export const LOST = 0xfffe;
/** Value of a partition that has had no holder since the page loaded it. */
export const NO_HOLDER = 0xffff;
/** Longest pause between two loads, in milliseconds. A load can take any time if the machine is suspended during it. */
const MAX_PAUSE = 30_000;

/**
 * @typedef {{ kind: string, object_id: number, partition_id: number }} Group
 * @typedef {{ kind: string, id: number, number: number }} Location names a partition. Its index changes with the tables.
 * @typedef {{ event: string, revision: number, lease: { group: Group, holder_name: string } }} LeaseEvent
 */

export const partitions = {
  /** Names of the nodes. @type {string[]} */
  nodes: [],
  /** Tables and zones. @type {{ kind: string, id: number }[]} */
  tables: [],
  /** Index of the first partition of each table, and the number of all partitions. */
  starts: new Uint32Array(1),
  /** Index in `nodes` of each partition's holder, `LOST` or `NO_HOLDER`. */
  holders: new Uint16Array(0),
};

/** Beyond this number of changes while loading, the tables are loaded again. */
const MAX_CHANGES = 100_000;

/** Index in `tables` by kind and id. @type {Map<string, number>} */
let tableIndex = new Map();
/** Events since the current load began. `null` if none is in progress. @type {LeaseEvent[] | null} */
let changes = null;
/** Revision of the loaded tables. Events up to this one are outdated: there may be many in the stream. */
let loadedRevision = 0;
let isStale = false;
let timer = 0;
let pause = 0;

/** Loads all tables soon. Loading takes at most 25 % of the time, however often this is called. */
export function reload() {
  isStale = true;
  if (timer || changes) return;
  timer = window.setTimeout(async () => {
    timer = 0;
    isStale = false;
    const start = performance.now();
    try {
      await load();
    } catch (error) {
      rethrowOwnError(error);
      // The event stream reports lost connections. The page reloads everything with the next one.
    } finally {
      changes = null;
      pause = Math.min(MAX_PAUSE, Math.max(100, 3 * (performance.now() - start)));
      if (isStale) reload();
    }
  }, pause);
}

async function load() {
  changes = [];
  const tables = [];
  const starts = [0];
  /** @type {Uint16Array[]} */
  const pages = [];
  let [nodes, next, total, revision] = [/** @type {string[]} */ ([]), '', 0, 0];
  do {
    // All pages show the revision of the first one. If the store compacts it meanwhile, the load begins again.
    const page = await getJson(`v1/tables${next && `?after=${next}`}`).catch((error) => {
      if (next) isStale = true;
      throw error;
    });
    // A proxy that drops the query would return the first page forever.
    if (next && page.next?.split('@')[0] === next.split('@')[0]) break;
    // The holders are indexes into the nodes of their own page.
    if (next && JSON.stringify(page.nodes) !== JSON.stringify(nodes)) {
      isStale = true;
      return;
    }
    nodes = page.nodes;
    revision = page.revision;
    for (const { kind, id, holders } of page.tables) {
      tables.push({ kind, id });
      pages.push(Uint16Array.from(holders, (/** @type {number | null} */ it) => it ?? NO_HOLDER));
      starts.push((total += holders.length));
    }
    next = page.next ?? '';
  } while (next);
  const holders = new Uint16Array(total);
  pages.forEach((page, i) => holders.set(page, starts[i]));
  Object.assign(partitions, { nodes, tables, starts: Uint32Array.from(starts), holders });
  tableIndex = new Map(tables.map(({ kind, id }, i) => [`${kind}/${id}`, i]));
  loadedRevision = revision;
  const missed = changes;
  changes = null;
  if (missed.length >= MAX_CHANGES) isStale = true;
  else missed.forEach(applyEvent);
  notify('partitions', 'tables');
}

/** Applies the event `elected` or `expired`. @param {LeaseEvent} change */
export function applyEvent(change) {
  if (changes && changes.length < MAX_CHANGES) changes.push(change);
  if (change.revision <= loadedRevision) return;
  const { group, holder_name: holder } = change.lease;
  const partition = indexOf({ kind: group.kind, id: group.object_id, number: group.partition_id });
  if (partition < 0) {
    // If a new table has replaced one of the same size, the status shows no change.
    if (change.event === 'elected') reload();
    return;
  }
  const { holders, nodes } = partitions;
  if (change.event === 'elected') holders[partition] = nodes.indexOf(holder) & 0xffff;
  else holders[partition] = LOST;
  notify('partitions');
}

/** Removes a node that is down from all its partitions. @param {string} name */
export function removeHolder(name) {
  const node = partitions.nodes.indexOf(name);
  const { holders } = partitions;
  for (let i = 0; i < holders.length; i++) if (holders[i] === node) holders[i] = LOST;
  notify('partitions');
  // A response in progress may still contain the holder.
  if (changes) reload();
}

/** The index of a partition, or -1 if it does not exist. @param {Location} location */
export function indexOf({ kind, id, number }) {
  const table = tableIndex.get(`${kind}/${id}`);
  if (table === undefined) return -1;
  const partition = partitions.starts[table] + number;
  return partition < partitions.starts[table + 1] ? partition : -1;
}

/** Table and number of a partition. @param {number} partition index @returns {Location} */
export function locate(partition) {
  const { starts, tables } = partitions;
  const table = lastAtMost(starts.subarray(0, tables.length), partition);
  return { ...tables[table], number: partition - starts[table] };
}

/** Index of the last value that is not above a limit. @param {Uint32Array} sorted @param {number} limit */
export function lastAtMost(sorted, limit) {
  let [low, high] = [0, sorted.length - 1];
  while (low < high) {
    const middle = (low + high + 1) >> 1;
    if (sorted[middle] <= limit) low = middle;
    else high = middle - 1;
  }
  return low;
}
