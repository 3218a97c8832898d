// @ts-check
// Settings of the store, and the creation of tables.

import { cluster } from './cluster.js';
import { sendCommand } from './commands.js';
import { element, setText } from './dom.js';
import { count, plural } from './format.js';
import { onChange } from './redraw.js';

const field = (/** @type {string} */ id) => /** @type {HTMLInputElement | HTMLSelectElement} */ (element(id));

export function startSettings() {
  field('format').onchange = () => sendCommand('PATCH', 'v1/store', { format: field('format').value });
  field('layout').onchange = () => sendCommand('PATCH', 'v1/store', { layout: field('layout').value });
  element('snapshot').onclick = () => sendCommand('POST', 'v1/snapshot');
  element('create').onsubmit = (event) => {
    event.preventDefault();
    const body = { count: Number(field('create-count').value) };
    sendCommand('POST', 'v1/tables', body, ({ first, last }) =>
      first === last ? `table ${first} created` : `tables ${first} to ${last} created`,
    );
  };
  onChange(['status'], update);
}

function update() {
  const { status } = cluster;
  if (!status) return;
  const { format, layout } = status;
  document.documentElement.dataset.access = status.faults_allowed ? 'full' : 'read-only';
  document.documentElement.dataset.command = status.command;
  for (const [id, value] of Object.entries({ format, layout })) {
    // Does not change a list that is in use.
    if (document.activeElement !== element(id)) field(id).value = value;
  }
  const snapshots = layout === 'delta' ? `, a snapshot after ${count(status.snapshot_every - 1)} deltas` : '';
  setText(element('store-now'), `${format}, ${layout}${snapshots}`);
  setText(element('tables-now'), `${plural(status.groups, 'partition')} of ${plural(status.tables, 'table')}`);
}
