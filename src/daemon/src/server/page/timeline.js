// @ts-check
// Events on a time axis, and as a list.

import { chart, font, rem, uPlot } from './chart.js';
import { processStart } from './chart-start.js';
import { isDriver } from './cluster.js';
import { colour } from './colours.js';
import { create, element, setText, updateList } from './dom.js';
import { events } from './events.js';
import { clock, count, seconds } from './format.js';
import { endOf, lengthOf, outageMark, outagesIn, partitionsOf } from './outages.js';
import { shown } from './range.js';
import { onChange } from './redraw.js';

/** @typedef {import('./events.js').Entry & { outage?: import('./history.js').Outage }} Entry */

/** Titles of the lines, and the kinds of events on them. @type {[string, Entry['kind'][]][]} */
const LINES = [
  ['faults', ['fault', 'operation', 'unconfirmed']],
  ['nodes', ['down', 'up', 'removed', 'driver']],
  ['outages', ['outage']],
  ['leases', ['changed']],
];

const MAX_LISTED = 40;

export function startTimeline() {
  chart({
    id: 'timeline',
    // uPlot draws only the time axis.
    data: () => [[shown.from / 1e3, shown.to / 1e3], [null, null]],
    series: () => [{ points: { show: false } }],
    y: { range: () => [0, LINES.length] },
    axis: { splits: () => [], grid: { show: false } },
    times: true,
    outages: 'own',
    start: () => processStart((when) => `Events from before ${when}, may be missing.`),
    draw: drawLines,
  });
  onChange(['events'], updateEventList, 400);
}

/** @param {import('./history.js').Outage} outage @returns {Entry} */
function outageEntry(outage) {
  const text = `${count(partitionsOf(outage))} for ${seconds(lengthOf(outage))}`;
  return { time: Math.min(endOf(outage), shown.to), kind: 'outage', text, count: partitionsOf(outage), outage };
}

/** @param {any} u */
function drawLines(u) {
  const { ctx, bbox } = u;
  const scale = uPlot.pxRatio;
  const height = bbox.height / LINES.length;
  // Marks further left would cover the titles.
  const start = u.posToVal(rem(0.6), 'x') * 1e3;
  /** @type {Entry[]} */
  const all = [...events.filter((it) => it.time <= shown.to), ...outagesIn(shown).map(outageEntry)];
  ctx.save();
  ctx.font = font(400, scale);
  ctx.textBaseline = 'middle';
  LINES.forEach(([title, kinds], line) => {
    const y = Math.round(bbox.top + (line + 0.5) * height);
    ctx.textAlign = 'right';
    ctx.fillStyle = colour('--soft');
    ctx.fillText(title === 'faults' && isDriver() ? 'changes' : title, bbox.left - rem(0.4) * scale, y);
    ctx.fillStyle = colour('--line');
    ctx.fillRect(bbox.left, y, bbox.width, scale);
    ctx.textAlign = 'left';
    const entries = all.filter((it) => it.time >= start && kinds.includes(it.kind));
    const positionOf = (/** @type {number} */ time) => Math.max(bbox.left, u.valToPos(time / 1e3, 'x', true));
    // Right end of the last text or mark.
    let used = bbox.left;
    entries.forEach((it, i) => {
      const x = positionOf(it.time);
      const size = drawMark(ctx, it, x, y, Math.min(height * 0.42, rem(0.55) * scale));
      const from = positionOf(it.outage?.from_ms ?? it.time);
      ctx.fillRect(from, y - 1.5 * scale, x - from, 3 * scale);
      if (it.outage) u.marks.push({ ...outageMark(it.outage), left: from, right: x + size, top: y - size, bottom: y + size });
      const text = it.label ?? it.text;
      const gap = size + rem(0.2) * scale;
      const width = ctx.measureText(text).width + gap;
      const following = entries[i + 1];
      const next = following ? positionOf(following.outage?.from_ms ?? following.time) : ctx.canvas.width + size;
      ctx.fillStyle = colour('--ink');
      // Right of the mark if there is space, else left of it, else only in the list.
      if (x + width < next - size && x + gap >= used) {
        ctx.fillText(text, x + gap, y);
        used = x + width;
      } else {
        if (from - width > used) ctx.fillText(text, from - width, y);
        used = Math.max(used, x + size);
      }
    });
  });
  ctx.restore();
}

/**
 * Draws a mark whose shape and colour depend on the kind of event.
 * @param {CanvasRenderingContext2D} ctx @param {Entry} entry
 * @param {number} x @param {number} y @param {number} maxSize @returns {number} half its width
 */
function drawMark(ctx, { kind, count }, x, y, maxSize) {
  const isFault = ['fault', 'down', 'unconfirmed', 'outage'].includes(kind);
  ctx.fillStyle = colour(isFault ? '--bad' : '--accent');
  ctx.beginPath();
  if (count) {
    const size = maxSize * Math.min(1, 0.35 + Math.log10(count) / 6);
    ctx.arc(x, y, size, 0, 7);
    ctx.fill();
    return size;
  }
  const size = maxSize * 0.75;
  const up = kind === 'down' ? -1 : 1;
  const corners =
    kind === 'up' || kind === 'down'
      ? [[0, -up], [1, up], [-1, up]]
      : [[0, -1], [1, 0], [0, 1], [-1, 0]];
  for (const [dx, dy] of corners) ctx.lineTo(x + dx * size, y + dy * size);
  ctx.fill();
  return size;
}

function updateEventList() {
  const newest = events.slice(-MAX_LISTED).reverse();
  const createItem = () => create('li', '', create('time'), create('span'));
  updateList(element('events'), newest.length, createItem, (item, i) => {
    const [time, text] = /** @type {HTMLElement[]} */ ([...item.children]);
    item.dataset.kind = newest[i].kind;
    setText(time, clock(newest[i].time));
    setText(text, newest[i].text);
  });
}
