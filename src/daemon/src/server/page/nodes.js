// @ts-check
// The nodes, with buttons that drain or remove them, and that inject faults. Up to 5 nodes have a row each. More nodes are tiles, and the selected
// one has a row.

import { cluster, isDriver } from './cluster.js';
import { holderColour } from './colours.js';
import { sendCommand } from './commands.js';
import { create, element, setText, updateList } from './dom.js';
import { compact, count, duration, plural } from './format.js';
import { map } from './map.js';
import { notify, onChange } from './redraw.js';

/** @typedef {import('./cluster.js').NodeStatus} Node */

const MAX_ROWS = 5;
/** The page calls the leases uneven if one node holds more than this multiple of the average. */
const MAX_TIMES_AVERAGE = 1.5;

/** Label and explanation of a button, the field for the node's name, and the operation. @type {[string, string, string, object][]} */
const FAULTS = [
  ['Restart', 'Crash the node, and start it after 5 s', 'node', { do: 'restart-node', down: '5s' }],
  ['Pause 5 s', 'Stop the process for 5 s', 'node', { do: 'pause-node', for: '5s' }],
  ['Cut off 10 s', 'Drop all messages from and to the node for 10 s', 'from', { do: 'partition', to: 'all', for: '10s' }],
  ['Clock +200 ms', 'Set the clock of the node forward by 200 ms', 'target', { do: 'step-clock', step: '200ms' }],
];

/** The node with a row, if the others are tiles. */
let selected = 0;

export function startNodes() {
  onChange(['status'], updateNodes);
  element('add-node').onsubmit = (event) => {
    event.preventDefault();
    const name = /** @type {HTMLInputElement} */ (element('node-name')).value.trim();
    if (name) sendCommand(`Add the node ${name}`, 'PUT', `v1/nodes/${encodeURIComponent(name)}`);
  };
}

function updateNodes() {
  const { status } = cluster;
  if (!status) return;
  const { nodes, drivers } = status;
  const hasTiles = nodes.length > MAX_ROWS;
  const up = nodes.filter((node) => node.state === 'up').length;
  const roles = isDriver() ? '' : `, driver${drivers.length > 1 ? 's' : ''} ${drivers.join(', ')}`;
  setText(element('nodes-now'), `${up} of ${nodes.length} up${roles}`);
  // Tiles show only the number if the names differ in nothing else.
  const isNumbered = new Set(nodes.map(({ name }) => name.replace(/\d+$/, '#'))).size === 1;
  const longest = Math.max(0, ...nodes.map(({ name }) => name.length));
  element('rows').style.setProperty('--name-width', `clamp(4.7rem, ${longest}ch + 1.5rem, 45%)`);
  element('tiles').style.setProperty('--tile-width', isNumbered ? '4.5rem' : `min(${longest}ch + 5rem, 16rem)`);
  selected = Math.min(selected, Math.max(0, nodes.length - 1));
  const shown = hasTiles ? [selected] : nodes.map((_, i) => i);
  updateList(element('rows'), shown.length, createRow, (item, i) => {
    updateRow(item, nodes[shown[i]], shown[i], status.groups);
  });
  const maxLeases = Math.max(1, ...nodes.map((node) => node.leases));
  updateList(element('tiles'), hasTiles ? nodes.length : 0, createTile, (item, i) => {
    updateTile(item, nodes[i], i, maxLeases, isNumbered);
  });
  updateLargestHolder(status);
}

/**
 * Names the node with the most leases if they are uneven. With load balancing they may be.
 * @param {import('./cluster.js').Status} status
 */
function updateLargestHolder({ nodes, groups }) {
  const running = nodes.filter((node) => node.state === 'up' && node.membership === 'member').sort((a, b) => b.leases - a.leases);
  const share = running.length > 1 && groups > 0 ? running[0].leases / groups : 0;
  const isUneven = !cluster.isBalanced && share > MAX_TIMES_AVERAGE / running.length;
  element('uneven').hidden = !isUneven;
  if (isUneven) setText(element('largest-holder'), `${running[0].name} holds ${Math.round(100 * share)} % of the leases.`);
}

/** Name of the node that an item shows. @param {HTMLElement} item */
const nodeOf = (item) => item.dataset.node ?? '';

/** Highlights the node's partitions on the map while the target has the pointer or the focus. @param {HTMLElement} item @param {HTMLElement} target */
function highlightOnHover(item, target) {
  const highlight = (/** @type {string | null} */ name) => {
    map.node = name;
    notify('selection');
  };
  for (const event of ['pointerenter', 'focusin']) target.addEventListener(event, () => highlight(nodeOf(item)));
  for (const event of ['pointerleave', 'focusout']) target.addEventListener(event, () => highlight(null));
}

function createRow() {
  const item = create('li', 'node');
  const name = create('span', 'name', create('i', 'swatch'), create('b'));
  const bar = create('span', 'bar', create('i'));
  const actions = create('span', 'actions');
  const addButton = (/** @type {string} */ kind, /** @type {string} */ text, /** @type {string} */ title, /** @type {() => void} */ send) => {
    const button = create('button', kind, text);
    button.type = 'button';
    button.title = title;
    button.onclick = send;
    actions.append(button);
  };
  const path = () => `v1/nodes/${encodeURIComponent(nodeOf(item))}`;
  const operate = (/** @type {object} */ operation) => sendCommand('Inject a fault', 'POST', 'v1/operations', operation);
  addButton('drain', 'Drain', '', () => {
    const verb = item.dataset.membership === 'member' ? 'Drain' : 'Resume';
    sendCommand(`${verb} ${nodeOf(item)}`, 'POST', `${path()}/${verb.toLowerCase()}`);
  });
  addButton('remove', 'Remove', 'Move the replicas and leases to other nodes, and remove the node', () => {
    sendCommand(`Remove ${nodeOf(item)} from the cluster`, 'DELETE', path());
  });
  addButton('kill simulated', 'Kill', '', () => operate({ do: item.dataset.state === 'down' ? 'start-node' : 'crash-node', node: nodeOf(item) }));
  for (const [text, title, field, operation] of FAULTS) {
    addButton('fault simulated', text, title, () => operate({ ...operation, [field]: nodeOf(item) }));
  }
  item.append(name, create('span', 'state'), bar, create('span', 'leases'), create('span', 'details'), actions);
  highlightOnHover(item, item);
  return item;
}

/** @param {HTMLElement} item @param {Node} node @param {number} i @param {number} groups */
function updateRow(item, node, i, groups) {
  const part = (/** @type {string} */ selector) => /** @type {HTMLElement} */ (item.querySelector(selector));
  item.dataset.node = node.name;
  item.dataset.state = node.state;
  item.dataset.membership = node.membership;
  part('.swatch').style.background = `var(${holderColour(i)})`;
  setText(part('b'), node.name);
  part('b').title = node.name;
  const isMember = node.membership === 'member';
  setText(part('.state'), isMember || (node.state !== 'up' && node.membership !== 'joining') ? node.state.replace('-', ' ') : node.membership);
  part('.bar i').style.width = `${(100 * node.leases) / Math.max(1, groups)}%`;
  part('.bar i').style.background = `var(${holderColour(i)})`;
  setText(part('.leases'), node.state === 'unknown' ? '?' : node.leases < 1e5 ? count(node.leases) : compact(node.leases));
  const ahead = node.clock_ahead_ms;
  const clock = Math.abs(ahead) < 0.05 ? 'clock exact' : `clock ${ahead > 0 ? '+' : '−'}${duration(Math.abs(ahead))}`;
  const id = node.id ? `id ${node.id.slice(0, 8)}` : 'no id';
  const details = isDriver() ? (['up', 'service-down'].includes(node.state) ? clock : 'does not report') : `${plural(node.starts, 'start')}, ${clock}`;
  const membership = isMember || part('.state').textContent === node.membership ? '' : `${node.membership}, `;
  const kept = node.kept ? `keeps ${plural(node.kept.count, 'lease')} without another replica, ` : '';
  const trust = isMember && node.trusted_in_ms ? `gets its share in ${Math.ceil(node.trusted_in_ms / 1_000)} s, ` : '';
  setText(part('.details'), `${membership}${kept}${trust}${id}, ${details}`);
  setText(part('.drain'), isMember ? 'Drain' : 'Resume');
  part('.drain').title = isMember ? 'Move the leases to other nodes' : 'Give the node leases again';
  part('.details').title = node.id ?? '';
  const isDown = node.state === 'down';
  setText(part('.kill'), isDown ? 'Start' : 'Kill');
  part('.kill').title = isDown ? 'Start the node with a new id' : 'Crash the node until it is started again';
  for (const button of item.querySelectorAll('button')) {
    button.setAttribute('aria-label', `${button.textContent} ${node.name}`);
    if (button.classList.contains('fault')) button.disabled = isDown;
  }
}

/** @param {number} i */
function createTile(i) {
  const button = create('button', 'tile', create('i', 'swatch'), create('span'), create('b'));
  button.type = 'button';
  const item = create('li', '', button);
  button.onclick = () => {
    selected = i;
    notify('status');
  };
  highlightOnHover(item, button);
  return item;
}

/** @param {HTMLElement} item @param {Node} node @param {number} i @param {number} maxLeases @param {boolean} isNumbered */
function updateTile(item, node, i, maxLeases, isNumbered) {
  const button = /** @type {HTMLElement} */ (item.firstElementChild);
  const [swatch, name, leases] = /** @type {HTMLElement[]} */ ([...button.children]);
  item.dataset.node = node.name;
  button.dataset.state = node.state;
  button.setAttribute('aria-pressed', String(i === selected));
  button.title = `${node.name}, ${node.state}, ${plural(node.leases, 'lease')}`;
  swatch.style.background = `var(${holderColour(i)})`;
  swatch.style.height = `${(100 * node.leases) / maxLeases}%`;
  setText(name, isNumbered ? node.name.replace(/^.*\D(?=\d+$)/, '') : node.name);
  setText(leases, node.state !== 'up' ? node.state : node.leases < 1e4 ? count(node.leases) : compact(node.leases));
}
