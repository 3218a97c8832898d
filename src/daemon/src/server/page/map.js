// @ts-check
// The map: a cell for each partition, in the colour of its holder. It is folded away while all partitions are served.

import { cluster, isOutage, servedBy } from './cluster.js';
import { colour, holderRgb, rgb } from './colours.js';
import { element } from './dom.js';
import { computeLayout, positionOf } from './map-layout.js';
import { indexOf, LOST, NO_HOLDER, partitions } from './partitions.js';
import { notify, onChange } from './redraw.js';

/** @typedef {import('./map-layout.js').Layout} Layout */

const panel = /** @type {HTMLDetailsElement} */ (element('partitions'));
const canvas = /** @type {HTMLCanvasElement} */ (element('map'));
const context = /** @type {CanvasRenderingContext2D} */ (canvas.getContext('2d'));

export const map = {
  /** @type {Layout | null} */
  layout: null,
  /** The selected partition. @type {import('./partitions.js').Location | null} */
  selected: null,
  /** Name of the node whose partitions are highlighted. @type {string | null} */
  node: null,
};

/** The index of the selected partition, or -1. */
export const selectedIndex = () => (map.selected ? indexOf(map.selected) : -1);

/** Whether the tables or the size of the map have changed since the last drawing. */
let isLayoutStale = true;
/** Whether the user has clicked or typed in the panel. From then on, it no longer opens and closes by itself. */
let isUsed = false;

export function startMap() {
  for (const event of ['click', 'keydown']) panel.addEventListener(event, () => (isUsed = true));
  panel.ontoggle = () => notify('tables');
  onChange(['status'], () => {
    const hasProblem = isOutage() || Boolean(cluster.status?.unknown);
    element('map-legend').hidden = !hasProblem;
    if (!isUsed) panel.open = hasProblem;
  });
  new ResizeObserver(() => notify('tables')).observe(element('map-box'));
  onChange(['tables'], () => (isLayoutStale = true));
  onChange(['partitions', 'tables', 'status', 'theme', 'selection'], draw, 60);
}

function updateLayout() {
  const box = element('map-box').getBoundingClientRect();
  const scale = devicePixelRatio;
  const [width, height] = [Math.floor(box.width * scale), Math.floor(box.height * scale)];
  if (partitions.tables.length === 0) {
    map.layout = null;
    // Clears the canvas.
    canvas.width = 0;
    return;
  }
  if (width < 1 || height < 1) return;
  const layout = computeLayout(partitions.starts, width, height, scale);
  map.layout = layout;
  // Clears the canvas, so the caller must draw in the same frame.
  canvas.width = Math.floor(layout.across * layout.width);
  canvas.height = Math.min(height, layout.bands * layout.step);
  canvas.style.width = `${canvas.width / scale}px`;
  canvas.style.height = `${canvas.height / scale}px`;
}

function draw() {
  if (!panel.open) return;
  if (isLayoutStale) updateLayout();
  isLayoutStale = false;
  const { layout } = map;
  if (!layout || canvas.width === 0) return;
  const colours = holderPixels();
  const image = context.createImageData(canvas.width, canvas.height);
  const pixels = new Int32Array(image.data.buffer).fill(pixel(rgb('--ground')));
  for (let band = 0; band < layout.bands; band++) {
    for (let row = 0; row < layout.rows; row++) {
      const top = band * layout.step + Math.floor(row * layout.height);
      const next = band * layout.step + Math.floor((row + 1) * layout.height);
      const start = top * canvas.width;
      drawLine(layout, pixels, start, band, row, colours);
      for (let y = top + 1; y < next - lineWidth(layout); y++) {
        pixels.copyWithin(y * canvas.width, start, start + canvas.width);
      }
    }
  }
  context.putImageData(image, 0, 0);
  if (selectedIndex() >= 0) drawSelection(layout, selectedIndex());
}

/** A pixel of an image. @param {number[]} colour */
const pixel = ([r, g, b]) => (255 << 24) | (b << 16) | (g << 8) | r;

/** A pixel for each value in `partitions.holders`. */
function holderPixels() {
  const nodes = new Map(cluster.status?.nodes.map((node) => [node.name, node]));
  const pixels = new Int32Array(0x10000).fill(pixel(rgb('--no-holder')));
  // New partitions have no holder at first.
  if (!isOutage()) pixels[NO_HOLDER] = pixel(rgb('--pending'));
  partitions.nodes.forEach((name, i) => {
    const node = nodes.get(name);
    if (node?.state === 'unknown') return void (pixels[i] = pixel(rgb('--unknown')));
    // A node that serves nothing is down or paused, or its leases have expired.
    if (isOutage() && node && servedBy(node) === 0) return;
    const strength = map.node === null ? undefined : map.node === name ? 1 : 0.12;
    pixels[i] = pixel(holderRgb(i, partitions.nodes.length, strength));
  });
  return pixels;
}

/** Width of the lines between cells. Small cells have none. @param {Layout} layout */
const lineWidth = (layout) => (Math.min(layout.width, layout.height) >= 5 ? 1 : 0);

/**
 * Draws one line of pixels through a row of cells.
 * @param {Layout} layout @param {Int32Array} pixels @param {number} start first pixel of the line
 * @param {number} band @param {number} row @param {Int32Array} colours
 */
function drawLine(layout, pixels, start, band, row, colours) {
  const { first, end, share, across, width } = layout;
  const last = Math.min(first.length, (band + 1) * across);
  for (let column = band * across, i = 0; column < last; column++, i++) {
    const partition = first[column] + row * share;
    if (partition >= end[column]) continue;
    let cell = colours[partitions.holders[partition]];
    // A cell with several partitions shows if one of them is not served.
    for (let at = partition + 1; at < partition + share && at < end[column]; at++) {
      if (colours[partitions.holders[at]] === colours[LOST]) cell = colours[LOST];
    }
    const [from, next] = [Math.floor(i * width), Math.floor((i + 1) * width)];
    pixels.fill(cell, start + from, start + next - lineWidth(layout));
  }
}

/** @param {Layout} layout @param {number} partition */
function drawSelection(layout, partition) {
  const { x, y } = positionOf(layout, partition);
  const scale = devicePixelRatio;
  const margin = Math.max(0, 3 * scale - layout.width / 2);
  for (const [name, width] of /** @type {[string, number][]} */ ([['--ground', 4], ['--ink', 2]])) {
    context.strokeStyle = colour(name);
    context.lineWidth = width * scale;
    context.strokeRect(x - margin, y - margin, layout.width + 2 * margin, layout.height + 2 * margin);
  }
}
