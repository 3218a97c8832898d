// @ts-check
// The dialog that asks for the server's token.

import { element } from './dom.js';

/** The open dialog. @type {Promise<string> | null} */
let pending = null;

/**
 * Asks for the token. Concurrent requests share one dialog.
 * @param {boolean} wrong whether the server has refused a token
 * @param {boolean} [isOptional] whether Escape closes the dialog. The promise then stays pending.
 * @returns {Promise<string>}
 */
export function askForToken(wrong, isOptional = false) {
  const dialog = /** @type {HTMLDialogElement} */ (element('token'));
  // Escape must not close the dialog while a request waits for the token.
  dialog.oncancel = (event) => {
    if (isOptional) pending = null;
    else event.preventDefault();
  };
  pending ??= new Promise((resolve) => {
    const form = /** @type {HTMLFormElement} */ (element('token-form'));
    const field = /** @type {HTMLInputElement} */ (element('token-field'));
    element('token-wrong').hidden = !wrong;
    field.value = '';
    form.onsubmit = (event) => {
      event.preventDefault();
      if (!field.value.trim()) return;
      dialog.close();
      pending = null;
      resolve(field.value.trim());
    };
    dialog.showModal();
  });
  return pending;
}
