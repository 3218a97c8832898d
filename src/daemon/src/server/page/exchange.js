// @ts-check
// The traffic with the nodes, and their connections.

import { poll } from './api.js';
import { create, element, setText, updateList } from './dom.js';
import { bytes, comparison, count, duration, plural } from './format.js';

/** Period over which a rate is measured, milliseconds. Longer than the interval of renewals. */
const RATE_PERIOD = 5_000;
/** Longest list of peers. Disconnected peers come first. */
const MAX_LISTED = 100;

/** Title, locality and compression of each row. Packets to local peers are not compressed. */
const ROWS = [
  ['local', 'local', 'none'],
  ['remote', 'remote', 'none'],
  ['remote lz4', 'remote', 'lz4'],
  ['remote zstd', 'remote', 'zstd'],
];

/**
 * @typedef {{ name: string, id: string, host: string, version: number | null, connected_since: number | null,
 *   ended: string | null, queued_bytes: number, sent_revision: number, connections: number }} Peer
 * @typedef {{ time: number, peers: Peer[], counts: { locality: string, method: string, wire_bytes: number }[],
 *   sent: { raw_to_wire: number | null } }} Exchange
 */

/** The bytes of each row in the responses of the last `RATE_PERIOD`. @type {{ at: number, sums: number[] }[]} */
let readings = [];

export function startExchange() {
  // The server computes the response for each request, so the page asks only while the section is in view.
  const isNeeded = () => !document.hidden && element('exchange').getBoundingClientRect().top < innerHeight;
  const update = (/** @type {Exchange} */ exchange) => {
    updateTraffic(exchange);
    updatePeers(exchange);
  };
  poll('v1/peers', update, () => 1_000, isNeeded);
}

/** @param {Exchange} exchange */
function updateTraffic({ counts, sent }) {
  const sums = ROWS.map(([, locality, method]) =>
    counts
      .filter((counter) => counter.locality === locality && counter.method === method)
      .reduce((sum, counter) => sum + counter.wire_bytes, 0),
  );
  const at = performance.now();
  // The sums decrease when the server restarts.
  const start = readings.find((reading) => sums.every((sum, i) => sum >= reading.sums[i]));
  readings = [...readings.filter((reading) => at - reading.at < RATE_PERIOD), { at, sums }];
  const createRow = () => create('li', '', create('span'), create('span'), create('span'));
  updateList(element('traffic'), ROWS.length, createRow, (item, i) => {
    const rate = start ? `${bytes((1e3 * (sums[i] - start.sums[i])) / (at - start.at))}/s now` : '';
    const texts = [ROWS[i][0], bytes(sums[i]), rate];
    item.querySelectorAll('span').forEach((cell, column) => setText(cell, texts[column]));
  });
  const saving = sent.raw_to_wire ? comparison(1, sent.raw_to_wire) : '';
  setText(element('ratio'), saving && `with headers, sent packets are ${saving} than their data`);
}

/** @param {Exchange} exchange */
function updatePeers({ peers, time }) {
  const connected = peers.filter((peer) => peer.ended === null).length;
  setText(element('peers-now'), `${count(connected)} of ${count(peers.length)} connected`);
  const listed = [...peers].sort((a, b) => Number(a.ended === null) - Number(b.ended === null)).slice(0, MAX_LISTED);
  const createRow = () =>
    create('li', 'peer', create('b'), create('span', 'version'), create('span', 'queue'), create('span', 'state'));
  updateList(element('peers'), listed.length, createRow, (item, i) => updatePeer(item, listed[i], time));
}

/** @param {HTMLElement} item @param {Peer} peer @param {number} time */
function updatePeer(item, peer, time) {
  const [name, version, queue, state] = /** @type {HTMLElement[]} */ ([...item.children]);
  item.dataset.disconnected = String(peer.ended !== null);
  item.title = `${peer.host}, id ${peer.id}, ${plural(peer.connections, 'connection')}, sent revision ${count(peer.sent_revision)}`;
  setText(name, peer.name);
  setText(version, peer.version === null ? 'no version' : `version ${peer.version}`);
  setText(queue, `${bytes(peer.queued_bytes)} queued`);
  const connectedFor = Math.max(0, time - (peer.connected_since ?? 0));
  setText(state, peer.ended ?? `connected for ${duration(Math.floor(connectedFor / 1e3) * 1e3)}`);
}
