// @ts-check
// Settings of the store, and the creation of tables.

import { cluster } from './cluster.js';
import { onPress, sendCommand } from './commands.js';
import { element, setText } from './dom.js';
import { count, plural } from './format.js';
import { onChange } from './redraw.js';

const field = (/** @type {string} */ id) => /** @type {HTMLInputElement} */ (element(id));

export function startSettings() {
  onPress(element('snapshot'), () => sendCommand('Store a full snapshot', 'POST', 'v1/snapshot'));
  onPress(element('create-submit'), () => {
    const body = { count: Number(field('create-count').value) };
    return sendCommand(`Create ${plural(body.count, 'table')}`, 'POST', 'v1/tables', body, ({ first, last }) =>
      first === last ? `table ${first} created` : `tables ${first} to ${last} created`,
    );
  });
  onChange(['status'], update);
}

function update() {
  const { status } = cluster;
  if (!status) return;
  const { format, layout } = status;
  document.documentElement.dataset.faults = String(status.faults_allowed);
  element('snapshot').hidden = layout !== 'delta';
  document.documentElement.dataset.command = status.command;
  const snapshots = layout === 'delta' ? `, a snapshot after ${count(status.snapshot_every - 1)} deltas` : '';
  setText(element('store-now'), `Format ${format}, layout ${layout}${snapshots}`);
}
