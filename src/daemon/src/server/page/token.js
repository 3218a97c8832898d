// @ts-check
// The dialog that asks for the server's token.

import { element } from './dom.js';

/** The open dialog. @type {Promise<string> | null} */
let pending = null;

/**
 * Asks for the token. Concurrent requests share one dialog.
 * @param {boolean} wrong whether the server has refused a token
 * @returns {Promise<string>}
 */
export function askForToken(wrong) {
  pending ??= new Promise((resolve) => {
    const dialog = /** @type {HTMLDialogElement} */ (element('token'));
    const form = /** @type {HTMLFormElement} */ (element('token-form'));
    const field = /** @type {HTMLInputElement} */ (element('token-field'));
    element('token-wrong').hidden = !wrong;
    field.value = '';
    // The page is empty without a token, so Escape does not close the dialog.
    dialog.oncancel = (event) => event.preventDefault();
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
