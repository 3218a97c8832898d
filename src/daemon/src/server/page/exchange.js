// @ts-check
// Traffic with node processes, and their connections. Hidden while all nodes are simulated.

import { poll } from './api.js';
import { chart, drawLabels, edgeRow, ink, rem, showValues, valueAt } from './chart.js';
import { cluster } from './cluster.js';
import { create, element, setText, updateList } from './dom.js';
import { bytes, count, duration, plural } from './format.js';
import { notify, onChange } from './redraw.js';
import { TimeSeries } from './time-series.js';

/** Period over which a rate is measured, milliseconds. Longer than the interval of renewals. */
const RATE_PERIOD = 5_000;
/** Longest list of peers. Disconnected peers come first. */
const MAX_LISTED = 100;

/** Title, locality, compression and colour of each line. Packets to local peers are not compressed. */
const LINES = [
  ['local', 'local', 'none', '--soft'],
  ['remote', 'remote', 'none', '--ink'],
  ['remote lz4', 'remote', 'lz4', '--accent'],
  ['remote zstd', 'remote', 'zstd', '--late'],
];

/**
 * @typedef {{ name: string, id: string, host: string, version: number | null, connected_since: number | null,
 *   ended: string | null, queued_bytes: number, sent_revision: number, connections: number }} Peer
 * @typedef {{ time: number, peers: Peer[], counts: { locality: string, method: string, wire_bytes: number }[],
 *   sent: { compression_ratio: number | null, raw_to_wire: number | null } }} Exchange
 */

/** @type {Exchange | null} */
let exchange = null;
/** Time, then bytes per second of each line. */
const rates = new TimeSeries(1 + LINES.length, 4_000);
/** Bytes of each line at the begin of the current period. @type {{ at: number, sums: number[] } | null} */
let start = null;

export function startExchange() {
  chart({
    id: 'rates',
    data: () => rates.columns,
    series: () => LINES.map(([, , , colour]) => ({ stroke: ink(colour), width: 1.5, points: { show: false } })),
    y: {
      range: (/** @type {any} */ _, /** @type {number} */ __, /** @type {number} */ high) => [0, 1.1 * Math.max(high ?? 0, 100)],
    },
    axis: {
      space: rem(2),
      values: (/** @type {any} */ _, /** @type {number[]} */ splits) => splits.map(bytes),
    },
    times: true,
    draw: (u) => drawLabels(u, ratesAt(edgeRow(rates.columns[0]))),
    onCursor: (row) => showValues('rates-now', rates.columns[0], row, ratesAt(row).map(({ text }) => `${text}/s`).join(', ')),
  });
  onChange(['exchange'], updatePeers);
  poll('v1/peers', update, () => (exchange?.peers.length ? 1_000 : 5_000));
}

/** A label for each line with a value at a row, or at the last one. @param {number | null} row */
const ratesAt = (row) =>
  LINES.flatMap(([title, , , colour], i) => {
    const value = valueAt(rates.columns[i + 1], row);
    return value === null ? [] : [{ value, text: `${title} ${bytes(value)}`, ink: colour }];
  });

/** @param {Exchange} response */
function update(response) {
  exchange = response;
  const sums = LINES.map(([, locality, method]) =>
    response.counts
      .filter((it) => it.locality === locality && it.method === method)
      .reduce((sum, it) => sum + it.wire_bytes, 0),
  );
  const at = performance.now();
  const previous = start;
  // The sums decrease when the server restarts.
  if (!previous || sums.some((sum, i) => sum < previous.sums[i])) start = { at, sums };
  else if (at - previous.at >= RATE_PERIOD) {
    const perSecond = sums.map((sum, i) => (sum ? (1e3 * (sum - previous.sums[i])) / (at - previous.at) : null));
    rates.push([response.time / 1e3, ...perSecond]);
    start = { at, sums };
  }
  notify('exchange');
}

function updatePeers() {
  if (!exchange) return;
  const { peers, sent } = exchange;
  element('exchange').hidden = peers.length === 0;
  setText(element('ratio'), compression(sent));
  const connected = peers.filter((peer) => peer.ended === null).length;
  setText(element('peers-now'), `${count(connected)} of ${count(peers.length)} connected`);
  const listed = [...peers].sort((a, b) => Number(a.ended === null) - Number(b.ended === null)).slice(0, MAX_LISTED);
  const createRow = () =>
    create('li', 'peer', create('b'), create('span', 'version'), create('span', 'queue'), create('span', 'state'));
  updateList(element('peers'), listed.length, createRow, (item, i) => updatePeer(item, listed[i]));
}

/** @param {Exchange['sent']} sent */
function compression({ compression_ratio: compressed, raw_to_wire: all }) {
  if (all === null) return '';
  const ratio = compressed === null ? 'nothing compressed' : `compression ${compressed.toFixed(2)} : 1`;
  return `${ratio}, all packets with headers ${all.toFixed(2)} : 1`;
}

/** @param {HTMLElement} item @param {Peer} peer */
function updatePeer(item, peer) {
  const [name, version, queue, state] = /** @type {HTMLElement[]} */ ([...item.children]);
  item.dataset.disconnected = String(peer.ended !== null);
  item.title = `${peer.host}, id ${peer.id}, ${plural(peer.connections, 'connection')}, sent revision ${count(peer.sent_revision)}`;
  setText(name, peer.name);
  setText(version, peer.version === null ? 'no version' : `version ${peer.version}`);
  setText(queue, `${bytes(peer.queued_bytes)} queued`);
  const connectedFor = Math.max(0, cluster.time - (peer.connected_since ?? 0));
  setText(state, peer.ended ?? `connected for ${duration(Math.floor(connectedFor / 1e3) * 1e3)}`);
}
