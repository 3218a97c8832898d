// @ts-check
// The nodes, and one set of buttons that drain or remove the selected node, or inject faults. Up to 8 nodes have a row each.
// More nodes are tiles, and the selected one has a row. Each simulated driver also has a row.

import { cluster, isDriver } from './cluster.js';
import { holderColour } from './colours.js';
import { onPress, sendCommand } from './commands.js';
import { create, element, setText, updateList } from './dom.js';
import { compact, count, duration, plural } from './format.js';
import { map } from './map.js';
import { notify, onChange } from './redraw.js';

/** @typedef {import('./cluster.js').NodeStatus} Node */

const MAX_ROWS = 8;
/** The page calls the leases uneven if one node holds more than this multiple of the average. */
const MAX_TIMES_AVERAGE = 1.5;

/** Label and explanation of a button, the field for the node's name, and the operation. @type {[string, string, string, object][]} */
const FAULTS = [
  ['Restart', 'Crash the node, and start it after 5s', 'node', { do: 'restart-node', down: '5s' }],
  ['Pause 5s', 'Stop the process for 5s', 'node', { do: 'pause-node', for: '5s' }],
  ['Cut off 10s', 'Drop all messages from and to the node for 10s', 'from', { do: 'partition', to: 'all', for: '10s' }],
  ['Clock +200ms', 'Set the clock of the node forward by 200ms', 'target', { do: 'step-clock', step: '200ms' }],
];

const selector = /** @type {HTMLSelectElement} */ (element('selected-node'));

const selectedNode = () => cluster.status?.nodes.find((node) => node.name === selector.value);

/** @param {object} operation */
const operate = (operation) => sendCommand('Inject a fault', 'POST', 'v1/operations', operation);

/** @param {string} name */
function selectNode(name) {
  selector.value = name;
  notify('status');
}

export function startNodes() {
  createActions();
  selector.onchange = updateNodes;
  onChange(['status'], updateNodes);
  onPress(element('add-node-submit'), async () => {
    const name = /** @type {HTMLInputElement} */ (element('node-name')).value.trim();
    if (name) await sendCommand(`Add the node ${name}`, 'PUT', `v1/nodes/${encodeURIComponent(name)}`);
  });
}

function updateNodes() {
  const { status } = cluster;
  if (!status) return;
  const { nodes, drivers } = status;
  const hasTiles = nodes.length > MAX_ROWS;
  const up = nodes.filter((node) => node.state === 'up').length;
  const role = isDriver() ? `, this driver is ${drivers[0] ?? 'starting'}` : '';
  setText(element('nodes-now'), `${up} of ${nodes.length} up${role}`);
  // Tiles show only the number if the names differ in nothing else.
  const isNumbered = new Set(nodes.map(({ name }) => name.replace(/\d+$/, '#'))).size === 1;
  const longest = Math.max(0, ...nodes.map(({ name }) => name.length));
  element('rows').style.setProperty('--name-width', `clamp(4.7rem, ${longest}ch + 1.5rem, 45%)`);
  element('tiles').style.setProperty('--tile-width', isNumbered ? '5.8rem' : `min(${longest}ch + 5rem, 16rem)`);
  updateActions(nodes);
  const shown = [...nodes.keys()].filter((i) => !hasTiles || nodes[i].name === selector.value);
  updateList(element('rows'), shown.length, createRow, (item, i) => {
    updateRow(item, nodes[shown[i]], shown[i], status.groups);
  });
  const maxLeases = Math.max(1, ...nodes.map((node) => node.leases));
  updateList(element('tiles'), hasTiles ? nodes.length : 0, createTile, (item, i) => {
    updateTile(item, nodes[i], i, maxLeases, isNumbered);
  });
  updateList(element('drivers'), isDriver() ? 0 : drivers.length, createDriverRow, (item, i) => updateDriverRow(item, drivers[i]));
  updateLargestHolder(status);
}

/** @param {number} i */
function createDriverRow(i) {
  const name = `driver${i + 1}`;
  const button = create('button', 'change', 'Restart');
  button.type = 'button';
  button.title = 'Crash the driver, and start it after 5s';
  button.setAttribute('aria-label', `Restart ${name}`);
  onPress(button, () => operate({ do: 'crash-driver', target: name, down: '5s' }));
  return create('li', 'node', create('b', '', name), create('span', 'state'), button);
}

/** @param {HTMLElement} item @param {string} state */
function updateDriverRow(item, state) {
  const [, text, button] = /** @type {[HTMLElement, HTMLElement, HTMLButtonElement]} */ ([...item.children]);
  item.dataset.state = state;
  setText(text, state.replace('-', ' '));
  button.disabled = state === 'down';
}

/**
 * Names the node with the most leases if they are uneven. With load balancing they may be.
 * @param {import('./cluster.js').Status} status
 */
function updateLargestHolder({ nodes, groups }) {
  const running = nodes.filter((node) => node.state === 'up' && node.can_take_leases).sort((a, b) => b.leases - a.leases);
  const share = running.length > 1 && groups > 0 ? running[0].leases / groups : 0;
  const isUneven = cluster.isBalanced === false && share > MAX_TIMES_AVERAGE / running.length;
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

function createActions() {
  const addButton = (/** @type {string} */ kind, /** @type {string} */ text, /** @type {string} */ title, /** @type {() => Promise<boolean>} */ send) => {
    const button = create('button', kind, text);
    button.type = 'button';
    button.title = title;
    onPress(button, send);
    element('actions').append(button);
  };
  const path = () => `v1/nodes/${encodeURIComponent(selector.value)}`;
  addButton('drain', 'Drain', '', () => {
    const verb = selectedNode()?.membership === 'member' ? 'Drain' : 'Resume';
    return sendCommand(`${verb} ${selector.value}`, 'POST', `${path()}/${verb.toLowerCase()}`);
  });
  addButton('remove', 'Remove', 'Move the replicas and leases to other nodes, and remove the node', () => {
    return sendCommand(`Remove ${selector.value} from the cluster`, 'DELETE', path());
  });
  addButton('kill simulated', 'Kill', '', () => operate({ do: selectedNode()?.state === 'down' ? 'start-node' : 'crash-node', node: selector.value }));
  for (const [text, title, field, operation] of FAULTS) {
    addButton('fault simulated', text, title, () => operate({ ...operation, [field]: selector.value }));
  }
}

/**
 * Lists the nodes. The first one is selected at the start. If the selected node is removed, no other takes its place,
 * because a click that was meant for the removed node would hit it.
 * @param {string[]} names
 */
function updateSelector(names) {
  const selected = selector.length === 0 ? names[0] : selector.value;
  const values = names.includes(selected) ? names : ['', ...names];
  if (selector.length === values.length && values.every((value, i) => value === selector.options[i].value)) return;
  selector.replaceChildren(...values.map((value) => new Option(value || 'Select a node', value, false, value === selected)));
}

/** @param {Node[]} nodes */
function updateActions(nodes) {
  const actions = element('actions');
  actions.hidden = nodes.length === 0;
  if (actions.hidden) return;
  updateSelector(nodes.map(({ name }) => name));
  const node = selectedNode();
  const part = (/** @type {string} */ kind) => /** @type {HTMLElement} */ (actions.querySelector(kind));
  const isMember = !node || node.membership === 'member';
  setText(part('.drain'), isMember ? 'Drain' : 'Resume');
  part('.drain').title = isMember ? 'Move the leases to other nodes' : 'Give the node leases again';
  const isDown = node?.state === 'down';
  setText(part('.kill'), isDown ? 'Start' : 'Kill');
  part('.kill').title = isDown ? 'Start the node with a new id' : 'Crash the node until it is started again';
  for (const button of actions.querySelectorAll('button')) {
    button.setAttribute('aria-label', `${button.textContent} ${selector.value}`);
    button.disabled = !node || (isDown && button.classList.contains('fault'));
  }
}

function createRow() {
  const item = create('li', 'node');
  const name = create('span', 'name', create('i', 'swatch'), create('b'));
  const bar = create('span', 'bar', create('i'));
  item.append(name, create('span', 'state'), bar, create('span', 'leases'), create('span', 'details'));
  item.onclick = () => selectNode(nodeOf(item));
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
  const id = node.id ? `id ${node.id}` : 'no id';
  const details = isDriver() ? (['up', 'service-down'].includes(node.state) ? clock : 'does not report') : `${plural(node.starts, 'start')}, ${clock}`;
  const membership = isMember || part('.state').textContent === node.membership ? '' : `${node.membership}, `;
  const kept = node.kept ? `keeps ${plural(node.kept.count, 'lease')} that no other replica can take, ` : '';
  const trust = isMember && node.trusted_in_ms ? `gets its share in ${Math.ceil(node.trusted_in_ms / 1_000)}s, ` : '';
  setText(part('.details'), `${membership}${kept}${trust}${details}`);
  part('.details').title = `${membership}${kept}${trust}${details}, ${id}`;
}

function createTile() {
  const button = create('button', 'tile', create('i', 'swatch'), create('span'), create('b'));
  button.type = 'button';
  const item = create('li', '', button);
  button.onclick = () => selectNode(nodeOf(item));
  highlightOnHover(item, button);
  return item;
}

/** @param {HTMLElement} item @param {Node} node @param {number} i @param {number} maxLeases @param {boolean} isNumbered */
function updateTile(item, node, i, maxLeases, isNumbered) {
  const button = /** @type {HTMLElement} */ (item.firstElementChild);
  const [swatch, name, leases] = /** @type {HTMLElement[]} */ ([...button.children]);
  item.dataset.node = node.name;
  button.dataset.state = node.state;
  button.setAttribute('aria-pressed', String(node.name === selector.value));
  button.title = `${node.name}, ${node.state}, ${plural(node.leases, 'lease')}`;
  swatch.style.background = `var(${holderColour(i)})`;
  swatch.style.height = `${(100 * node.leases) / maxLeases}%`;
  setText(name, isNumbered ? node.name.replace(/^.*\D(?=\d+$)/, '') : node.name);
  setText(leases, node.state !== 'up' ? node.state.replace('-', ' ') : node.leases < 1e4 ? count(node.leases) : compact(node.leases));
}
