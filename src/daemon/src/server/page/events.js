// @ts-check
// The events that the charts and the list show.

import { isDriver } from './cluster.js';
import { count, plural } from './format.js';

/**
 * `label` is a shorter text. `count` is the number of partitions, leases or events. Outages are in history.js.
 * @typedef {'fault' | 'operation' | 'unconfirmed' | 'down' | 'up' | 'removed' | 'driver' | 'outage' | 'changed' | 'missed'} Kind
 * @typedef {{ time: number, kind: Kind, text: string, label?: string, count?: number }} Entry
 */

const MAX_ENTRIES = 1_500;

/** Oldest first. @type {Entry[]} */
export const events = [];

/** The nodes that were removed. When such a node stops, that is no fault. @type {Set<string>} */
const removedNodes = new Set();

/** Adds an event of the server, if it belongs into the list. @param {any} event */
export function addEvent(event) {
  const entry = entryOf(event);
  if (!entry) return;
  // While the store refuses writes, each attempt fails for the same reason.
  if (entry.kind === 'unconfirmed' && events.at(-1)?.text === entry.text) return;
  events.push(entry);
  sort();
  if (events.length > MAX_ENTRIES * 1.25) events.splice(0, events.length - MAX_ENTRIES);
}

/** Adds earlier events of the server that are not in the list yet. @param {any[]} earlier */
export function addEarlierEvents(earlier) {
  const key = (/** @type {Entry} */ { time, text }) => `${time} ${text}`;
  const known = new Set(events.map(key));
  const entries = earlier.flatMap((event) => entryOf(event) ?? []);
  events.push(...entries.filter((entry) => !known.has(key(entry))));
  sort();
}

/** Batches have the time of the driver's clock, so an event can be older than the last one. */
const sort = () => events.sort((a, b) => a.time - b.time);

/** @param {any} event @returns {Entry | null} */
function entryOf(event) {
  const { time } = event;
  switch (event.event) {
    case 'operation':
      return { time, kind: event.fault ? 'fault' : 'operation', text: event.operation };
    case 'write-unconfirmed':
      return { time, kind: 'unconfirmed', text: `write unconfirmed: ${event.reason}` };
    case 'driver-active':
      return { time, kind: 'driver', text: isDriver() ? 'this driver active' : `driver ${event.driver} active` };
    case 'settings-changed': {
      const changes = Object.entries(event.settings).map(([name, value]) => `${name} changed to ${value}`);
      return { time, kind: 'operation', text: changes.join(', ') };
    }
    case 'node-removed':
      removedNodes.add(event.name);
      return { time, kind: 'removed', text: `${event.name} removed` };
    case 'node-up':
      removedNodes.delete(event.name);
      return { time, kind: 'up', text: `${event.name} up` };
    case 'node-down':
      if (removedNodes.has(event.name)) return null;
      return { time, kind: 'down', text: `${event.name} ${isDriver() ? 'not reporting' : 'down'}` };
    case 'stored': {
      // A new lease is granted, then accepted and published. One entry is enough.
      if (!event.cause.includes('publish')) return null;
      const { changed } = event;
      return { time, kind: 'changed', text: `${plural(changed, 'lease')} changed`, label: count(changed), count: changed };
    }
    case 'lagged':
      return { time, kind: 'missed', text: `${plural(event.lost, 'event')} missed`, count: event.lost };
    default:
      return null;
  }
}
