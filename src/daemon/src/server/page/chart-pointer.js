// @ts-check
// Mouse and touch in a chart: a drag zooms, and a click on the mark of an outage opens it.

import { describeOutage, openOutage } from './outages.js';
import { zoom } from './range.js';

/**
 * The area of an outage in a chart, in pixels of the canvas.
 * @typedef {{ outage: import('./history.js').Outage, left: number, right: number, top: number, bottom: number }} Mark
 */

/** A shorter drag is a click, pixels. */
const MIN_DRAG = 8;
/** Largest distance between the pointer and a mark that it selects, pixels. */
const MOUSE_REACH = 5;
const TOUCH_REACH = 14;

/** @param {any} u a chart with `marks` */
export function handlePointer(u) {
  const over = /** @type {HTMLElement} */ (u.over);
  /** Where the pointer went down. @type {number | null} */
  let start = null;
  let isDrag = false;
  /** The outage where the pointer went up. A click has only rounded coordinates. @type {Mark['outage'] | null} */
  let clicked = null;
  const position = (/** @type {PointerEvent} */ event) => Math.max(0, Math.min(event.offsetX, over.clientWidth));
  const highlight = (/** @type {number} */ left, /** @type {number} */ width) =>
    u.setSelect({ left, width, top: 0, height: over.clientHeight }, false);
  over.onpointerdown = (event) => {
    if (event.button !== 0) return;
    [start, isDrag] = [position(event), false];
    over.setPointerCapture(event.pointerId);
  };
  over.onpointermove = (event) => {
    if (start === null) {
      const outage = outageUnder(u, event);
      over.title = outage ? describeOutage(outage) : '';
      return;
    }
    const width = Math.abs(position(event) - start);
    isDrag = width >= MIN_DRAG;
    highlight(Math.min(start, position(event)), isDrag ? width : 0);
  };
  over.onpointerup = (event) => {
    clicked = isDrag ? null : outageUnder(u, event);
    const { left, width } = u.select;
    if (start !== null && isDrag) zoom(u.posToVal(left, 'x') * 1e3, u.posToVal(left + width, 'x') * 1e3);
  };
  over.onlostpointercapture = () => {
    start = null;
    highlight(0, 0);
  };
  over.onclick = () => {
    if (clicked) openOutage(clicked.number);
  };
}

/** The outage with the nearest mark within reach. @param {any} u @param {PointerEvent} event */
function outageUnder(u, event) {
  const scale = devicePixelRatio;
  const [x, y] = [u.bbox.left + event.offsetX * scale, u.bbox.top + event.offsetY * scale];
  let reach = (event.pointerType === 'touch' ? TOUCH_REACH : MOUSE_REACH) * scale;
  let nearest = null;
  for (const { outage, left, right, top, bottom } of /** @type {Mark[]} */ (u.marks ?? [])) {
    const distance = Math.hypot(Math.max(left - x, 0, x - right), Math.max(top - y, 0, y - bottom));
    if (distance <= reach) [reach, nearest] = [distance, outage];
  }
  return nearest;
}
