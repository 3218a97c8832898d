// @ts-check
// The charts of ranges that begin before the last hour, and the bar that shows where the bytes of a range went.

import { BYTES_AXIS, BYTES_SCALE } from './batch-charts.js';
import { chart, drawLabels, ink, rem, uPlot } from './chart.js';
import { cluster } from './cluster.js';
import { colour } from './colours.js';
import { element, setText } from './dom.js';
import { bytes, compact, count, dayAndClock, duration, percent, ratio } from './format.js';
import { loaded } from './history.js';
import { lengthOf, outagesIn } from './outages.js';
import { shown } from './range.js';
import { onChange } from './redraw.js';

/**
 * @typedef {import('./history.js').Bucket} Bucket
 * @typedef {{ title: string, ink: string, value: (bucket: Bucket) => number, width?: number, fill?: string,
 *   strong?: boolean, term?: string }} Line
 */

const DAY = 86_400_000;
/** Ticks of the durations of outages, milliseconds. */
const DURATIONS = [100, 1e3, 10e3, 60e3, 600e3, 3_600e3, DAY, 30 * DAY];

/** The bucket of each row of the charts: two rows for a bucket, one with `null` for a gap. @type {(Bucket | null)[]} */
let rows = [];
/** The time of each row, seconds. @type {number[]} */
let times = [];
/** The sum of all buckets. @type {Bucket | null} */
let total = null;
/** The response that the rows were made of. @type {import('./history.js').Sizes | null} */
let source = null;

const perDay = (/** @type {number} */ size, /** @type {Bucket} */ it) => (size * DAY) / (it.to_ms - it.from_ms);

export function startBucketCharts() {
  onChange(['history'], updatePurposes);
  bucketChart({ id: 'mean-sizes', y: BYTES_SCALE, axis: BYTES_AXIS, times: true, outages: 'all' }, bytes, describeSizes, [
    { title: 'naive', ink: '--soft', value: (it) => it.naive_bytes / it.batches, term: 'naive' },
    { title: 'largest', ink: '--accent-light', value: (it) => it.largest_bytes, width: 1 },
    { title: 'mean', ink: '--accent', value: (it) => it.stored_bytes / it.batches, strong: true },
  ]);
  const fromZero = { range: (/** @type {any} */ _, /** @type {number} */ __, /** @type {number} */ high) => [0, 1.1 * (high || 100)] };
  const axis = (/** @type {(n: number) => string} */ format) => ({
    space: rem(2),
    values: (/** @type {any} */ _, /** @type {number[]} */ splits) => splits.map(format),
  });
  const describeRate = (/** @type {Bucket} */ it) =>
    `${it === total ? 'mean ' : ''}${bytes(perDay(it.stored_bytes, it))} of batches, naive ${bytes(perDay(it.naive_bytes, it))}`;
  bucketChart({ id: 'daily', y: fromZero, axis: axis(bytes) }, bytes, describeRate, [
    { title: 'all', ink: '--soft', value: (it) => perDay(it.stored_bytes + it.bookkeeping_bytes, it), width: 1, term: 'all' },
    { title: 'batches', ink: '--accent', value: (it) => perDay(it.stored_bytes, it), fill: '--accent-pale', strong: true },
  ]);
  const describeLeases = (/** @type {Bucket} */ it) => `${it === total ? 'at most ' : ''}${count(it.leases)}`;
  bucketChart({ id: 'leases', y: fromZero, axis: axis(compact) }, count, describeLeases, [
    { title: 'leases', ink: '--accent', value: (it) => it.leases, fill: '--accent-pale' },
  ]);
  startOutageChart();
}

/** @param {Bucket} it */
const describeSizes = (it) =>
  `mean ${bytes(it.stored_bytes / it.batches)}; with bookkeeping ${ratio(it.stored_bytes + it.bookkeeping_bytes, it.naive_bytes)} of naive`;

/**
 * @param {Omit<Parameters<typeof chart>[0], 'data' | 'series'>} options
 * @param {(value: number) => string} format @param {(bucket: Bucket) => string} describe @param {Line[]} lines
 */
function bucketChart(options, format, describe, lines) {
  chart({
    ...options,
    range: () => shown,
    data: () => {
      if (source !== loaded.sizes) updateRows();
      return [times, ...lines.map(({ value }) => rows.map((it) => it && value(it)))];
    },
    series: () => lines.map((it) => ({ stroke: ink(it.ink), fill: it.fill && ink(it.fill), width: it.width ?? 1.5, points: { show: false } })),
    draw: (u) => {
      const last = rows.at(-1);
      drawLabels(u, last ? lines.map((it) => ({ ...it, value: it.value(last), text: `${it.title} ${format(it.value(last))}` })) : []);
    },
    onCursor: (row) => {
      const it = row === null ? total : rows[row];
      const when = it && it !== total ? `${duration(it.to_ms - it.from_ms)} from ${dayAndClock(it.from_ms)}: ` : '';
      setText(element(`${options.id}-now`), it ? when + describe(it) : loaded.sizes ? 'No batches' : '');
    },
  });
}

/** @param {Bucket} a @param {Bucket} b a later one @returns {Bucket} */
const sum = (a, b) => ({
  from_ms: a.from_ms,
  to_ms: b.to_ms,
  batches: a.batches + b.batches,
  leases: Math.max(a.leases, b.leases),
  stored_bytes: a.stored_bytes + b.stored_bytes,
  naive_bytes: a.naive_bytes + b.naive_bytes,
  largest_bytes: Math.max(a.largest_bytes, b.largest_bytes),
  bookkeeping_bytes: a.bookkeeping_bytes + b.bookkeeping_bytes,
});

/** Copies of the buckets with the times that their batches cover, so that rates are right. @param {import('./history.js').Sizes} sizes */
function coveredBuckets({ by_ms: width, buckets: aligned, summary }) {
  const buckets = aligned.map((it) => ({ ...it }));
  const [first, last] = [buckets[0], buckets.at(-1)];
  if (!last) return [];
  const interval = Number.isFinite(cluster.timings.lease_interval_ms) ? cluster.timings.lease_interval_ms : 0;
  first.from_ms = Math.max(first.from_ms, summary.first_time ?? 0);
  last.to_ms = Math.min(last.to_ms, (summary.last_time ?? Infinity) + Math.max(1, interval / 2));
  // The time between two renewals is no gap.
  buckets.forEach((it, i) => {
    if (buckets[i + 1]?.from_ms - it.to_ms < interval) it.to_ms = buckets[i + 1].from_ms;
  });
  // One snapshot would dominate a short first or last bucket.
  const joinIfShort = (/** @type {number} */ i, /** @type {Bucket} */ it) => {
    const isShort = it.to_ms - it.from_ms < width / 2;
    if (isShort && buckets.length > 1 && buckets[i].to_ms === buckets[i + 1].from_ms) buckets.splice(i, 2, sum(buckets[i], buckets[i + 1]));
  };
  joinIfShort(buckets.length - 2, last);
  joinIfShort(0, buckets[0]);
  return buckets;
}

function updateRows() {
  source = loaded.sizes;
  const buckets = source ? coveredBuckets(source) : [];
  total = buckets.length > 0 ? { ...buckets.reduce(sum) } : null;
  [rows, times] = [[], []];
  buckets.forEach((it, i) => {
    // The cursor selects the nearest row, so two buckets must not share a time.
    rows.push(it, it);
    times.push(it.from_ms / 1e3, (it.to_ms - 1) / 1e3);
    if (buckets[i + 1]?.from_ms > it.to_ms) {
      rows.push(null);
      times.push((it.to_ms + buckets[i + 1].from_ms) / 2e3);
    }
  });
}

function updatePurposes() {
  const sizes = loaded.sizes?.summary.bytes_by_purpose ?? {};
  const all = Object.values(sizes).reduce((a, b) => a + b, 0);
  element('purposes').dataset.empty = String(all === 0);
  setText(element('purposes-total'), `${bytes(all)} in this range`);
  for (const part of /** @type {NodeListOf<HTMLElement>} */ (element('purposes').querySelectorAll('[data-purpose]'))) {
    const size = sizes[part.dataset.purpose ?? ''] ?? 0;
    part.hidden = size === 0;
    part.title = bytes(size);
    const share = part.querySelector('b');
    if (share) setText(share, percent(size / all));
    else part.style.flexGrow = String((100 * size) / all);
  }
}

/** A dot for each outage, at its begin and its duration. */
function startOutageChart() {
  chart({
    id: 'durations',
    range: () => shown,
    // uPlot draws only the axes.
    data: () => [[shown.from / 1e3, shown.to / 1e3], [null, null]],
    series: () => [{ points: { show: false } }],
    y: { distr: 3, range: () => [300, 2 * outagesIn(shown).reduce((most, it) => Math.max(most, lengthOf(it)), 40e3)] },
    axis: {
      splits: (/** @type {any} */ u) => {
        const ticks = DURATIONS.filter((it) => it >= u.scales.y.min && it <= u.scales.y.max);
        return ticks.length > 4 ? [1e3, 60e3, 3_600e3, DAY].filter((it) => ticks.includes(it)) : ticks;
      },
      filter: (/** @type {any} */ _, /** @type {number[]} */ splits) => splits,
      values: (/** @type {any} */ _, /** @type {number[]} */ splits) => splits.map((it) => duration(it).replace('.00', '')),
    },
    times: true,
    outages: 'own',
    draw: drawDurations,
  });
}

/** @param {any} u */
function drawDurations(u) {
  const { ctx, bbox } = u;
  const outages = outagesIn(shown);
  const radius = rem(outages.length > 1_000 ? 0.1 : outages.length > 50 ? 0.18 : 0.28) * uPlot.pxRatio;
  /** Dots at the same place are drawn once. */
  const drawn = new Set();
  ctx.save();
  ctx.fillStyle = colour('--bad');
  ctx.globalAlpha = 0.75;
  for (const outage of outages) {
    const x = Math.max(bbox.left, u.valToPos(outage.from_ms / 1e3, 'x', true));
    const y = u.valToPos(Math.max(u.scales.y.min, lengthOf(outage)), 'y', true);
    const place = Math.round(x / radius) * 1e4 + Math.round(y / radius);
    if (drawn.has(place)) continue;
    drawn.add(place);
    ctx.beginPath();
    ctx.arc(x, y, radius, 0, 7);
    ctx.fill();
    u.marks.push({ outage, left: x, right: x, top: y, bottom: y });
  }
  ctx.restore();
}
