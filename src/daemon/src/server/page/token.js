// @ts-check
// The token for the server. It comes from a link, or from the dialog that asks for it.

import { takeTokenFromAddress } from './address.js';
import { element } from './dom.js';

// A proxy can show several servers under different paths of one origin, and each has its own token.
const STORAGE_KEY = `leasehold-token:${location.pathname}`;
/** What can be a token. With other characters or a longer text, a request could fail before the server has checked it. */
const POSSIBLE_TOKEN = /^[!-~]{1,8000}$/;

const dialog = /** @type {HTMLDialogElement} */ (element('token'));
const field = /** @type {HTMLInputElement} */ (element('token-field'));

/** The result of the open dialog. @type {Promise<boolean> | null} */
let pending = null;

export const currentToken = () => sessionStorage.getItem(STORAGE_KEY);

export const forgetToken = () => sessionStorage.removeItem(STORAGE_KEY);

/** Must be called before the first request, and before anything else reads or changes the address. */
export function startToken() {
  const useLinkedToken = () => {
    const token = takeTokenFromAddress();
    if (token) useToken(token);
  };
  useLinkedToken();
  addEventListener('hashchange', useLinkedToken);
  element('token-form').onsubmit = (event) => {
    event.preventDefault();
    useToken(field.value.trim());
  };
  element('other-token').onclick = async () => {
    if (await askForToken(false)) location.reload();
  };
}

/** Keeps a token for all further requests, or asks again if the text can't be one. @param {string} token */
function useToken(token) {
  if (POSSIBLE_TOKEN.test(token)) {
    sessionStorage.setItem(STORAGE_KEY, token);
    dialog.close('entered');
  } else {
    field.value = '';
    askForToken(true);
  }
}

/**
 * Asks for the token. Concurrent requests share one dialog.
 * @param {boolean} isWrong whether a token was refused
 * @returns {Promise<boolean>} whether there is a new token. False if the user has closed the dialog.
 */
export function askForToken(isWrong) {
  if (isWrong || !pending) element('token-wrong').hidden = !isWrong;
  pending ??= new Promise((resolve) => {
    dialog.onclose = () => {
      pending = null;
      field.value = '';
      resolve(dialog.returnValue === 'entered');
    };
    dialog.returnValue = '';
    dialog.showModal();
  });
  return pending;
}
