// @ts-check
// Mouse and touch in a chart: a drag zooms, and a click on the mark of an outage or a peak opens it.

import { zoom } from './range.js';

/**
 * An area of a chart that reacts to the pointer, in pixels of the canvas. `describe` gives its tooltip.
 * @typedef {{ left: number, right: number, top: number, bottom: number, describe: () => string, open: () => void }} Mark
 */

/**
 * The parts of a chart of uPlot that are needed to draw marks. Lengths are pixels of the canvas.
 * @typedef {{ ctx: CanvasRenderingContext2D, bbox: { left: number, top: number, width: number, height: number },
 *   valToPos: (value: number, scale: 'x' | 'y', inCanvas: true) => number, marks: Mark[] }} Plot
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
  /** The mark where the pointer went up. A click has only rounded coordinates. @type {Mark | null} */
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
      over.title = markUnder(u, event)?.describe() ?? '';
      return;
    }
    const width = Math.abs(position(event) - start);
    isDrag = width >= MIN_DRAG;
    highlight(Math.min(start, position(event)), isDrag ? width : 0);
  };
  over.onpointerup = (event) => {
    clicked = isDrag ? null : markUnder(u, event);
    const { left, width } = u.select;
    if (start !== null && isDrag) zoom(u.posToVal(left, 'x') * 1e3, u.posToVal(left + width, 'x') * 1e3);
  };
  over.onlostpointercapture = () => {
    start = null;
    highlight(0, 0);
  };
  over.onclick = () => clicked?.open();
}

/** The nearest mark within reach. Of marks that overlap, it is the last one. @param {any} u @param {PointerEvent} event */
function markUnder(u, event) {
  const scale = devicePixelRatio;
  const [x, y] = [u.bbox.left + event.offsetX * scale, u.bbox.top + event.offsetY * scale];
  let reach = (event.pointerType === 'touch' ? TOUCH_REACH : MOUSE_REACH) * scale;
  let nearest = null;
  for (const mark of /** @type {Mark[]} */ (u.marks ?? [])) {
    const { left, right, top, bottom } = mark;
    const distance = Math.hypot(Math.max(left - x, 0, x - right), Math.max(top - y, 0, y - bottom));
    if (distance <= reach) [reach, nearest] = [distance, mark];
  }
  return nearest;
}
