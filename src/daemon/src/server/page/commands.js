// @ts-check
// Requests that change the cluster, and the message with their result.

import { rethrowOwnError, sendJson } from './api.js';
import { isDriver } from './cluster.js';
import { element, setText } from './dom.js';

let timer = 0;

/**
 * Sends a change to the server and shows the result. Asks first if the cluster is real, if something is deleted, or if a
 * setting changes.
 * @param {string} action what the change does, such as `Drain node1`
 * @param {string} method @param {string} path @param {object} [body]
 * @param {(response: any) => string} [describe]
 * @returns {Promise<boolean>} whether the server has accepted the change
 */
export async function sendCommand(action, method, path, body, describe = (response) => response.accepted) {
  if ((isDriver() || method === 'DELETE' || method === 'PATCH') && !(await confirmChange(action))) return false;
  try {
    showResult(`Done: ${describe(await sendJson(method, path, body))}`, false);
    return true;
  } catch (error) {
    rethrowOwnError(error);
    showResult(`Failed: ${error.message}`, true);
    return false;
  }
}

/** @param {string} action @returns {Promise<boolean>} */
function confirmChange(action) {
  const dialog = /** @type {HTMLDialogElement} */ (element('confirm'));
  setText(element('confirm-title'), `${action}?`);
  setText(element('confirm-host'), location.host);
  element('confirm-no').onclick = () => dialog.close();
  element('confirm-yes').onclick = () => dialog.close('yes');
  dialog.returnValue = '';
  dialog.showModal();
  return new Promise((resolve) => (dialog.onclose = () => resolve(dialog.returnValue === 'yes')));
}

/** @param {string} text @param {boolean} failed */
function showResult(text, failed) {
  const line = element('command-result');
  setText(line, text);
  line.dataset.failed = String(failed);
  line.dataset.shown = 'true';
  clearTimeout(timer);
  timer = window.setTimeout(() => (line.dataset.shown = 'false'), failed ? 12_000 : 5_000);
}
