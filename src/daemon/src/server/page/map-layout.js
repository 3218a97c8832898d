// @ts-check
// The layout of the map. A table is a column of cells, with its first partition at the top. Columns stand side by
// side in bands. Long tables take several columns. If there are more partitions than pixels, neighbouring
// partitions of a table share a cell.

import { lastAtMost } from './partitions.js';

/** Cells in the longest column. */
const MAX_ROWS = 50;
/** Largest size of a cell, CSS pixels. */
const MAX_CELL_SIZE = 24;

/**
 * Lengths are device pixels. The size of a cell can be fractional: then some cells are a pixel larger than others.
 * @typedef {object} Layout
 * @property {number} width of a cell
 * @property {number} height of a cell
 * @property {number} share partitions per cell
 * @property {number} rows cells per column
 * @property {number} across columns per band
 * @property {number} bands
 * @property {number} step from the top of a band to that of the next one
 * @property {Uint32Array} first first partition of each column
 * @property {Uint32Array} end the partition after the last one of each column
 */

/**
 * @param {Uint32Array} starts first partition of each table, and the number of all partitions
 * @param {number} width device pixels @param {number} height device pixels
 * @param {number} scale device pixels per CSS pixel
 * @returns {Layout}
 */
export function computeLayout(starts, width, height, scale) {
  let longest = 1;
  for (let i = 1; i < starts.length; i++) longest = Math.max(longest, starts[i] - starts[i - 1]);
  for (let share = 1; ; share *= 2) {
    const rows = Math.min(MAX_ROWS, Math.ceil(longest / share));
    const columns = splitIntoColumns(starts, rows * share);
    const gap = Math.ceil((columns.first.length * rows > 100_000 ? 1 : 3) * scale);
    const cell = largestCell(columns.first.length, rows, width, height, gap);
    if (Math.min(cell.width, cell.height) < 1 && share < longest) continue;
    cell.width = Math.max(1, Math.min(cell.width, MAX_CELL_SIZE * scale));
    cell.height = Math.max(1, Math.min(cell.height, MAX_CELL_SIZE * scale));
    const step = Math.round(cell.height * rows) + gap;
    return { ...cell, share, rows, step, ...columns };
  }
}

/**
 * Chooses the number of bands that results in the largest cells.
 * @param {number} columns @param {number} rows @param {number} width @param {number} height
 * @param {number} gap between two bands
 */
function largestCell(columns, rows, width, height, gap) {
  let best = { width: 0, height: 0, across: 1, bands: 1 };
  for (let bands = 1; bands <= columns && bands * gap < height; bands++) {
    const across = Math.ceil(columns / bands);
    const cell = { width: width / across, height: ((height + gap) / bands - gap) / rows };
    if (Math.min(cell.width, cell.height) <= Math.min(best.width, best.height)) continue;
    best = { ...cell, across, bands: Math.ceil(columns / across) };
  }
  return best;
}

/** @param {Uint32Array} starts @param {number} maxLength partitions per column */
function splitIntoColumns(starts, maxLength) {
  const first = [];
  const end = [];
  for (let i = 1; i < starts.length; i++) {
    for (let at = starts[i - 1]; at < starts[i]; at += maxLength) {
      first.push(at);
      end.push(Math.min(starts[i], at + maxLength));
    }
  }
  return { first: Uint32Array.from(first), end: Uint32Array.from(end) };
}

/** Index of the cell that contains a pixel. @param {number} pixel @param {number} size of a cell */
const cellIndex = (pixel, size) => Math.ceil((Math.floor(pixel) + 1) / size) - 1;

/** The first partition of the cell at a pixel, or -1. @param {Layout} layout @param {number} x @param {number} y */
export function partitionAt(layout, x, y) {
  const across = cellIndex(x, layout.width);
  const band = Math.floor(y / layout.step);
  const row = cellIndex(y - band * layout.step, layout.height);
  const column = band * layout.across + across;
  if (across < 0 || across >= layout.across || row < 0 || row >= layout.rows) return -1;
  if (column >= layout.first.length) return -1;
  const partition = layout.first[column] + row * layout.share;
  return partition < layout.end[column] ? partition : -1;
}

/** Position of a partition's cell. @param {Layout} layout @param {number} partition */
export function positionOf(layout, partition) {
  const column = lastAtMost(layout.first, partition);
  const row = Math.floor((partition - layout.first[column]) / layout.share);
  const band = Math.floor(column / layout.across);
  const x = Math.floor((column % layout.across) * layout.width);
  return { x, y: band * layout.step + Math.floor(row * layout.height), column };
}
