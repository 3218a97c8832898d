// @ts-check
// The choice of the stored format and layout. A list changes its value with each arrow key, so nothing is sent until
// the user submits the form and confirms the change.

import { cluster } from './cluster.js';
import { onPress, sendCommand } from './commands.js';
import { element } from './dom.js';
import { onChange } from './redraw.js';

/** @typedef {'format' | 'layout'} Setting */

/** @type {Setting[]} */
const SETTINGS = ['format', 'layout'];

/** The values that the user has chosen, and that the status does not have yet. @type {Map<Setting, string>} */
const chosen = new Map();

const list = (/** @type {Setting} */ setting) => /** @type {HTMLSelectElement} */ (element(setting));

export function startStoreForm() {
  for (const setting of SETTINGS) {
    list(setting).onchange = () => {
      chosen.set(setting, list(setting).value);
      update();
    };
  }
  onPress(element('store-apply'), send);
  element('store').onkeydown = (event) => {
    if (event.key !== 'Escape') return;
    chosen.clear();
    update();
  };
  onChange(['status'], update);
}

async function send() {
  if (chosen.size === 0) return;
  const changes = [...chosen].map(([setting, value]) => `the ${setting} ${value}`).join(' and ');
  await sendCommand(`Store all further batches in ${changes}`, 'PATCH', 'v1/store', Object.fromEntries(chosen));
  chosen.clear();
  update();
}

function update() {
  const { status } = cluster;
  if (!status) return;
  for (const setting of SETTINGS) {
    if (chosen.get(setting) === status[setting]) chosen.delete(setting);
    const value = chosen.get(setting) ?? status[setting];
    // Setting the value of an open list would move its highlight.
    if (list(setting).value !== value) list(setting).value = value;
  }
  // A disabled button would lose the keyboard focus.
  element('store-apply').setAttribute('aria-disabled', String(chosen.size === 0));
  element('store-pending').hidden = chosen.size === 0;
}
