// @ts-check
// Requests that change the cluster, the buttons that send them, and the message with their result.

import { rethrowOwnError, sendJson } from './api.js';
import { isDriver } from './cluster.js';
import { element, setText } from './dom.js';
import { refreshStatus } from './status.js';

let timer = 0;

/** The server can answer between the clicks of a double click, so waiting for it is not enough. @param {MouseEvent} click */
const isRepeated = (click) => click.detail > 1;

/**
 * Makes a button send a command. The button does nothing more until the command has its result.
 * @param {HTMLElement} button if it submits a form, the Enter key in that form sends the command too
 * @param {() => Promise<unknown>} send
 */
export function onPress(button, send) {
  const sendUnlessBusy = async () => {
    if (button.ariaBusy === 'true') return;
    // A disabled button would lose the keyboard focus.
    button.ariaBusy = 'true';
    try {
      await send();
    } finally {
      button.ariaBusy = null;
    }
  };
  const form = button instanceof HTMLButtonElement && button.type === 'submit' ? button.form : null;
  form?.addEventListener('submit', (event) => {
    event.preventDefault();
    sendUnlessBusy();
  });
  button.onclick = (click) => {
    if (isRepeated(click)) click.preventDefault();
    else if (!form) sendUnlessBusy();
  };
}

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
    const result = describe(await sendJson(method, path, body));
    // What a button does can depend on the status, as with Kill and Start.
    await refreshStatus();
    showResult(`Done: ${result}`, false);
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
  for (const answer of ['no', 'yes']) {
    // The dialog can open under the pointer in the middle of a double click.
    element(`confirm-${answer}`).onclick = (click) => {
      if (!isRepeated(click)) dialog.close(answer);
    };
  }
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
