// @ts-check
// The common parts of all charts: the time axis, the cursor, marks for faults and outages, and labels at the
// ends of the lines instead of a legend.

import { handlePointer } from './chart-pointer.js';
import { addStartNote, shadeBeforeStart } from './chart-start.js';
import { colour } from './colours.js';
import { create, element, setText, updateList } from './dom.js';
import { events } from './events.js';
import { clock, tick } from './format.js';
import { endOf, outageMark, outagesIn, updateOutageList } from './outages.js';
import { isZoomed, recentRange, shown, updateRange } from './range.js';
import { onChange } from './redraw.js';
import { setTerm } from './terms.js';

/** @typedef {{ value: number, text: string, ink: string, strong?: boolean, term?: string }} Label */

/** @type {any} index.html loads uPlot as a script. */
export const uPlot = /** @type {any} */ (window).uPlot;

/** More outages in a chart get no bands, which would cover it. */
const MAX_BANDS = 20;
/** Distances between the ticks of a time axis, seconds. */
const TIME_STEPS = [
  ...[1, 60].flatMap((unit) => [1, 2, 5, 10, 15, 30].map((n) => n * unit)),
  ...[1, 2, 3, 6, 12].map((hours) => hours * 3600),
  ...[1, 2, 4, 7, 14, 30, 60, 90, 180, 365, 3650, 18250].map((days) => days * 86400),
];

/** Functions that draw the charts. @type {(() => void)[]} */
const charts = [];

/** Draws all charts and the list of outages after changes, for the same range. */
export function startCharts() {
  const topics = ['status', 'batches', 'events', 'range', 'history', 'theme', 'selection'];
  const draw = () => {
    updateRange();
    updateOutageList();
    for (const update of charts) update();
  };
  onChange(topics, draw, 250);
}

/** Length in pixels. @param {number} length in rem */
export const rem = (length) =>
  length * parseFloat(getComputedStyle(document.documentElement).fontSize);

/** Font for canvases. @param {number} [weight] @param {number} [scale] */
export const font = (weight = 400, scale = 1) =>
  `${weight} ${Math.round(rem(0.82) * scale)}px ${getComputedStyle(document.body).fontFamily}`;

/** A colour for uPlot, which evaluates it when drawing. @param {string} name */
export const ink = (name) => () => colour(name);

/** A row of a column, or its last one. @param {(number | null)[]} column @param {number | null} row */
export const valueAt = (column, row) => column[row ?? column.length - 1] ?? null;

/**
 * The highest value that a chart has to show. A single value far above the rest of its line does not count, because it would
 * flatten all lines. @param {(number | null)[][]} columns
 */
export function highestWithoutOutlier(columns) {
  const limits = columns.map((column) => {
    const [highest = 0, second = highest] = column.filter((value) => value !== null).sort((a, b) => b - a);
    return Math.min(highest, 2 * second);
  });
  return Math.max(...limits);
}

/**
 * The row at the right edge of a zoomed chart, or `null` for the last one. It is -1 if all rows are later.
 * @param {(number | null)[]} times
 */
export const edgeRow = (times) =>
  isZoomed() && shown.isRecent ? times.findLastIndex((time) => (time ?? 0) * 1e3 <= shown.to) : null;

/**
 * Describes the values at the cursor, or the last ones.
 * @param {string} id @param {(number | null)[]} times @param {number | null} row @param {string} text
 */
export function showValues(id, times, row, text) {
  const line = element(id);
  line.dataset.latest = String(row === null);
  setText(line, row === null ? text : `${clock((times[row] ?? 0) * 1e3)}: ${text}`);
}

/**
 * Creates a chart in an element and keeps it up to date.
 * @param {object} options
 * @param {string} options.id of the element
 * @param {() => import('./range.js').Range} [options.range] of the time axis. Default: `recentRange`
 * @param {() => (number | null)[][]} options.data columns, the first one is the time
 * @param {() => object[]} options.series of uPlot, without that of the time
 * @param {object} options.y vertical scale
 * @param {object} [options.axis] vertical axis
 * @param {number} [options.labelWidth] space for the labels at the right, rem
 * @param {boolean} [options.times] whether the time axis has labels
 * @param {'few' | 'all' | 'own'} [options.outages] `few`: marks outages only as bands (default). `all`: marks many
 *   at the upper edge. `own`: `draw` draws them, and adds them to `u.marks`
 * @param {() => import('./chart-start.js').Start} [options.start] of data that is not stored
 * @param {() => object[]} [options.bands] filled areas between two lines
 * @param {(u: any) => void} [options.draw] draws on top
 * @param {(row: number | null) => void} [options.onCursor] describes a row, or the last one
 */
export function chart(options) {
  const box = element(options.id);
  box.classList.toggle('timed', Boolean(options.times));
  const updateStartNote = options.start && addStartNote(box, options.start);
  /** @type {any} */
  let plot = null;
  let lines = -1;
  const size = () => ({ width: box.clientWidth, height: box.clientHeight });
  const build = () => {
    plot?.destroy();
    const series = options.series();
    lines = series.length;
    plot = new uPlot(plotOptions(options, series, size()), options.data(), box);
    handlePointer(plot);
  };
  const update = () => {
    if (box.clientWidth === 0) return;
    updateStartNote?.();
    if (!plot || lines !== options.series().length) build();
    else plot.setData(options.data());
    if (plot.cursor.idx == null) options.onCursor?.(null);
  };
  let fontSize = 0;
  new ResizeObserver(() => {
    if (box.clientWidth === 0) return;
    // The font size depends on the window. uPlot measures the axes only when it is created.
    if (fontSize !== rem(1)) build();
    else plot?.setSize(size());
    fontSize = rem(1);
  }).observe(box);
  charts.push(update);
}

/** @param {Parameters<typeof chart>[0]} options @param {object[]} series @param {object} size */
function plotOptions(options, series, size) {
  const grid = { stroke: ink('--line'), width: 1 };
  const axis = { stroke: ink('--soft'), font: font(), grid, ticks: { show: false } };
  const timeAxis = {
    ...axis,
    size: options.times ? rem(1.7) : 0,
    gap: rem(0.4),
    space: rem(4.6),
    incrs: TIME_STEPS,
    values: (/** @type {any} */ _, /** @type {number[]} */ times) =>
      times.map((time) => (options.times ? tick(time * 1e3, times.some((split) => split % 60 !== 0)) : '')),
  };
  const labelWidth = rem(options.labelWidth ?? 9);
  const range = () => {
    const { from, to } = (options.range ?? recentRange)();
    return [from / 1e3, to / 1e3];
  };
  const drawMarks = (/** @type {any} */ u) => {
    u.marks = [];
    if (options.start) shadeBeforeStart(u, options.start());
    if (options.outages !== 'own') drawOutages(u, options.outages === 'all');
    // The page has only the faults of the last hour.
    if (!options.range || shown.isRecent) drawFaults(u);
  };
  return {
    ...size,
    padding: [rem(0.5), labelWidth, rem(options.times ? 0 : 0.3), 0],
    legend: { show: false },
    // The drag of uPlot does not work with touch.
    cursor: { y: false, bind: { mousedown: () => null, dblclick: () => null }, drag: { x: false, click: () => {} }, points: { show: false }, sync: { key: 'time' } },
    // As plain numbers, times get their ticks at round times of UTC, and not of the browser's zone.
    scales: { x: { time: false, range }, y: options.y },
    axes: [timeAxis, { ...axis, size: rem(4), gap: rem(0.4), ...options.axis }],
    series: [{}, ...series],
    bands: options.bands?.() ?? [],
    hooks: {
      drawClear: [drawMarks],
      draw: options.draw ? [options.draw] : [],
      setCursor: [(/** @type {any} */ u) => options.onCursor?.(u.cursor.idx ?? null)],
    },
  };
}

/**
 * Draws a band for the time of each outage, and a stronger mark at its upper end.
 * @param {any} u @param {boolean} marksMany whether the marks remain if there are too many bands
 */
function drawOutages(u, marksMany) {
  const { ctx, bbox } = u;
  const outages = outagesIn({ from: u.scales.x.min * 1e3, to: u.scales.x.max * 1e3 });
  if (outages.length > MAX_BANDS && !marksMany) return;
  const positionOf = (/** @type {number} */ time) =>
    Math.round(Math.max(bbox.left, Math.min(u.valToPos(time / 1e3, 'x', true), bbox.left + bbox.width)));
  const [top, edge] = [bbox.top, Math.round(rem(0.4) * uPlot.pxRatio)];
  const height = outages.length > MAX_BANDS ? edge : bbox.height;
  ctx.save();
  const thinnest = Math.ceil(uPlot.pxRatio);
  for (const outage of outages) {
    const left = positionOf(outage.from_ms);
    const right = Math.max(positionOf(endOf(outage)), left + thinnest);
    // Thousands of outages share some hundred pixels.
    if (left === u.marks.at(-1)?.left && right === u.marks.at(-1)?.right) continue;
    ctx.fillStyle = colour(right - left > 2 * thinnest ? '--bad-pale' : '--mark');
    ctx.fillRect(left, top, right - left, height);
    ctx.fillStyle = colour('--mark');
    ctx.fillRect(left, top, right - left, edge);
    u.marks.push({ ...outageMark(outage), left, right, top, bottom: top + height });
  }
  ctx.restore();
}

/** Draws a vertical line at each fault. @param {any} u */
function drawFaults(u) {
  const { ctx, bbox } = u;
  ctx.save();
  ctx.lineWidth = uPlot.pxRatio;
  for (const { time, kind } of events) {
    if (kind !== 'fault' && kind !== 'down' && kind !== 'unconfirmed') continue;
    const x = Math.round(u.valToPos(time / 1e3, 'x', true));
    if (x < bbox.left || x > bbox.left + bbox.width) continue;
    ctx.strokeStyle = colour('--mark');
    ctx.beginPath();
    ctx.moveTo(x, bbox.top);
    ctx.lineTo(x, bbox.top + bbox.height);
    ctx.stroke();
  }
  ctx.restore();
}

/** Draws a dashed horizontal line. @param {any} u @param {number} value @param {string} ink */
export function drawLevel(u, value, ink) {
  const { ctx, bbox } = u;
  const y = u.valToPos(value, 'y', true);
  ctx.save();
  ctx.strokeStyle = colour(ink);
  ctx.lineWidth = uPlot.pxRatio;
  ctx.setLineDash([3 * uPlot.pxRatio, 3 * uPlot.pxRatio]);
  ctx.beginPath();
  ctx.moveTo(bbox.left, y);
  ctx.lineTo(bbox.left + bbox.width, y);
  ctx.stroke();
  ctx.restore();
}

/** Places labels at the right edge, at the height of their values, without overlaps. @param {any} u @param {Label[]} labels */
export function drawLabels(u, labels) {
  const { ctx, bbox } = u;
  const scale = uPlot.pxRatio;
  const line = rem(1.02) * scale;
  const bottom = bbox.top + bbox.height;
  const placed = labels
    .map((label) => ({ ...label, valueY: Math.max(bbox.top, u.valToPos(label.value, 'y', true)), y: 0 }))
    .sort((a, b) => a.valueY - b.valueY);
  let top = bbox.top + line / 2 - rem(0.4) * scale;
  for (const label of placed) top = (label.y = Math.max(label.valueY, top)) + line;
  let limit = bottom - line / 4;
  for (const label of placed.reverse()) limit = (label.y = Math.min(label.y, limit)) - line;
  ctx.save();
  const edge = bbox.left + bbox.width;
  for (const { ink, valueY, y } of placed) {
    ctx.strokeStyle = colour(ink);
    ctx.lineWidth = scale;
    ctx.beginPath();
    ctx.moveTo(edge + 2 * scale, valueY);
    ctx.lineTo(edge + rem(0.5) * scale, y);
    ctx.stroke();
  }
  ctx.restore();
  // The texts are elements, because some of them are terms with an explanation.
  u.labels ??= u.over.parentElement.appendChild(create('ul', 'labels'));
  updateList(u.labels, placed.length, () => create('li'), (item, i) => {
    const { text, strong, term, y } = placed[i];
    setText(item, text);
    setTerm(item, term);
    item.classList.toggle('strong', Boolean(strong));
    item.style.left = `${edge / scale + rem(0.7)}px`;
    item.style.top = `${y / scale}px`;
  });
}
