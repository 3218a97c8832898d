// @ts-check
// HTTP requests to the server. Sends the token if the server requires one.

import { askForToken } from './token.js';

// A proxy can show several servers under different paths of one origin, and each has its own token.
const STORAGE_KEY = `leasehold-token:${location.pathname}`;

// The link that a driver creates for its user has the token in the fragment, which a browser sends neither to the server nor
// in a Referer. Take it out of the address bar and the tab's history before the first request.
const fragment = new URLSearchParams(location.hash.slice(1));
const linkedToken = fragment.get('token');
if (linkedToken) {
  sessionStorage.setItem(STORAGE_KEY, linkedToken);
  fragment.delete('token');
  history.replaceState(null, '', location.pathname + location.search + (fragment.size > 0 ? `#${fragment}` : ''));
}

/** A failed request. For an error response it has the server's message. */
export class RequestError extends Error {
  /** @param {string} message @param {number} [status] of the response, if there is one */
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

/** Handles the rejection of `fetch`, or of reading a response. @returns {never} */
export function throwNoResponse() {
  throw new RequestError('the server does not respond');
}

/**
 * Throws a caught error again unless it is a failed request. Each `catch` around a request calls this first, so that a
 * mistake in the page's own code reaches the browser's console.
 * @param {unknown} error @returns {asserts error is RequestError}
 */
export function rethrowOwnError(error) {
  if (!(error instanceof RequestError)) throw error;
}

/**
 * Sends a request, and asks for the token if it is missing or wrong.
 * Throws `RequestError` for an error response, and if the server does not respond.
 * @param {string} path relative to the page
 * @param {RequestInit} [options]
 * @returns {Promise<Response>}
 */
export async function request(path, options = {}) {
  for (;;) {
    const token = sessionStorage.getItem(STORAGE_KEY);
    // Behind a proxy without TLS, the server can recognise its own page only by `leasehold-page`.
    const headers = { ...options.headers, 'leasehold-page': 'dashboard', ...(token && { authorization: `Bearer ${token}` }) };
    const response = await fetch(path, { ...options, headers }).catch(throwNoResponse);
    if (response.status === 401) {
      // Another request may have stored a new token meanwhile.
      if (token === sessionStorage.getItem(STORAGE_KEY)) {
        sessionStorage.setItem(STORAGE_KEY, await askForToken(token !== null));
      }
      continue;
    }
    if (!response.ok) {
      const problem = await response.json().catch(() => null);
      throw new RequestError(problem?.detail ?? `${response.status} ${response.statusText}`, response.status);
    }
    const role = response.headers.get('leasehold-role');
    document.documentElement.dataset.access = role === 'admin' ? 'full' : 'read-only';
    return response;
  }
}

/** Asks for a token, and loads the page again with it. */
export async function enterToken() {
  sessionStorage.setItem(STORAGE_KEY, await askForToken(false, true));
  location.reload();
}

/** @param {string} path @returns {Promise<any>} */
export const getJson = async (path) => (await request(path)).json().catch(throwNoResponse);

/** @param {string} method @param {string} path @param {object} [body] @returns {Promise<any>} */
export async function sendJson(method, path, body) {
  const headers = { 'content-type': 'application/json' };
  const response = await request(path, body ? { method, headers, body: JSON.stringify(body) } : { method });
  return response.json().catch(throwNoResponse);
}

/**
 * Requests a path repeatedly. Slow responses increase the pause up to 10 times.
 * @param {string} path @param {(response: any) => void} update
 * @param {() => number} interval pause, milliseconds
 * @param {() => boolean} [isNeeded] no request is sent while this returns false
 */
export async function poll(path, update, interval, isNeeded = () => true) {
  const start = performance.now();
  try {
    if (isNeeded()) update(await getJson(path));
  } catch (error) {
    rethrowOwnError(error);
    // The event stream reports lost connections.
  } finally {
    const duration = performance.now() - start;
    const pause = Math.min(Math.max(interval(), 50 * duration), 10 * interval());
    setTimeout(() => poll(path, update, interval, isNeeded), pause);
  }
}
