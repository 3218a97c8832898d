// @ts-check
// Schedules drawing functions when the data that they show has changed. Many changes cause one drawing.

/** @typedef {{ draw: () => void, interval: number, last: number }} Drawing */

/** Drawings by topic. @type {Map<string, Drawing[]>} */
const drawings = new Map();
/** @type {Set<Drawing>} */
const pending = new Set();
let isFrameRequested = false;
/** Waits for the first pending drawing that has to keep its interval. */
let timer = 0;

/**
 * Calls `draw` in the next frame after a change of one of the topics.
 * @param {string[]} topics
 * @param {() => void} draw
 * @param {number} [interval] minimum time between two calls, milliseconds
 */
export function onChange(topics, draw, interval = 0) {
  const drawing = { draw, interval, last: -Infinity };
  for (const topic of topics) {
    drawings.set(topic, [...(drawings.get(topic) ?? []), drawing]);
  }
}

/** Reports changes. @param {...string} topics */
export function notify(...topics) {
  for (const topic of topics) {
    for (const drawing of drawings.get(topic) ?? []) pending.add(drawing);
  }
  schedule();
}

function schedule() {
  if (isFrameRequested || pending.size === 0) return;
  // A new drawing can be due before the one for which the timer waits.
  clearTimeout(timer);
  const now = performance.now();
  const wait = Math.min(...[...pending].map((it) => it.last + it.interval - now));
  if (wait > 16) {
    timer = window.setTimeout(schedule, wait);
  } else {
    isFrameRequested = true;
    requestAnimationFrame(drawFrame);
  }
}

/** @param {number} now */
function drawFrame(now) {
  isFrameRequested = false;
  for (const drawing of [...pending]) {
    // Half a frame early is better than a frame late.
    if (now - drawing.last < drawing.interval - 8) continue;
    pending.delete(drawing);
    drawing.last = now;
    drawing.draw();
  }
  schedule();
}
