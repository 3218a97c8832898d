// @ts-check
// HTTP requests to the server. Sends the token if the server requires one.

import { askForToken, currentToken, forgetToken } from './token.js';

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
    const token = currentToken();
    // Behind a proxy without TLS, the server can recognise its own page only by `leasehold-page`.
    const headers = { ...options.headers, 'leasehold-page': 'dashboard', ...(token && { authorization: `Bearer ${token}` }) };
    const response = await fetch(path, { ...options, headers }).catch(throwNoResponse);
    if (response.status === 401) {
      // The token may have changed since this request was sent.
      if (token !== currentToken()) continue;
      forgetToken();
      const hasNewToken = await askForToken(token !== null);
      // If the user has closed the dialog, a change fails. A read is repeated without a token, which either suffices or
      // opens the dialog again.
      if (hasNewToken || !options.method) continue;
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
