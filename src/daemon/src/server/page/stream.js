// @ts-check
// The event stream of the server. Uses `fetch`, because an `EventSource` cannot send a token.

import { request, rethrowOwnError, throwNoResponse } from './api.js';

/** Longest time to process events before the browser can draw, milliseconds. */
const MAX_TURN = 8;
/** Longest pause before a new attempt, milliseconds. */
const MAX_BACKOFF = 10_000;
/** Closes a silent stream, milliseconds. The server sends at least a comment every 15 s. */
const READ_TIMEOUT = 40_000;

/**
 * Reads events for as long as the page is open.
 * @param {object} handlers
 * @param {(event: any) => void} handlers.onEvent
 * @param {() => void} handlers.onOpen a stream has begun. It does not contain earlier events.
 * @param {(retryAt: number, reason: string) => void} handlers.onClose a stream has ended
 */
export async function followEvents({ onEvent, onOpen, onClose }) {
  for (let failures = 0; ; failures++) {
    let reason = 'the server has closed the event stream';
    try {
      const abort = new AbortController();
      const response = await request('v1/events', { signal: abort.signal });
      failures = 0;
      runHandler(onOpen);
      if (response.body) await read(response.body.getReader(), onEvent, abort);
    } catch (error) {
      rethrowOwnError(error);
      reason = error.message;
    }
    const pause = Math.min(MAX_BACKOFF, 500 * 2 ** failures) * (0.75 + Math.random() / 2);
    onClose(Date.now() + pause, reason);
    await new Promise((resolve) => setTimeout(resolve, pause));
  }
}

/** Runs a handler. Its error goes to the browser's console, and the stream continues. @param {() => void} handler */
function runHandler(handler) {
  try {
    handler();
  } catch (error) {
    reportError(error);
  }
}

/**
 * @param {ReadableStreamDefaultReader<Uint8Array>} reader
 * @param {(event: any) => void} onEvent
 * @param {AbortController} abort
 */
async function read(reader, onEvent, abort) {
  const decoder = new TextDecoder();
  let text = '';
  let turnStart = performance.now();
  for (;;) {
    const timeout = setTimeout(() => abort.abort(), READ_TIMEOUT);
    const { done, value } = await reader.read().catch(throwNoResponse).finally(() => clearTimeout(timeout));
    if (done) return;
    text += decoder.decode(value, { stream: true });
    let start = 0;
    for (let end = text.indexOf('\n\n'); end >= 0; end = text.indexOf('\n\n', start)) {
      const data = text.slice(start, end).match(/^data: (.*)$/m);
      if (data) runHandler(() => onEvent(JSON.parse(data[1])));
      start = end + 2;
      // Events do not accumulate here: the server drops those that the page does not read in time.
      if (performance.now() - turnStart > MAX_TURN) {
        await new Promise((resolve) => setTimeout(resolve));
        turnStart = performance.now();
      }
    }
    text = text.slice(start);
  }
}
