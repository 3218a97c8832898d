// @ts-check
// The charts of ranges that begin before the last hour, and the bar that shows where the bytes of a range went.

import { chart, drawLabels, highestWithoutOutlier, ink, rem, uPlot } from './chart.js';
import { cluster } from './cluster.js';
import { colour } from './colours.js';
import { element, setText } from './dom.js';
import { bytes, compact, count, dayAndClock, duration, percent } from './format.js';
import { loaded } from './history.js';
import { lengthOf, outageMark, outagesIn } from './outages.js';
import { shown } from './range.js';
import { onChange } from './redraw.js';

/** @typedef {Omit<import('./history.js').Bucket, 'formats' | 'record_bytes' | 'largest'>} Bucket */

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

const perDay = (/** @type {number} */ size, /** @type {Bucket} */ bucket) => (size * DAY) / (bucket.to_ms - bucket.from_ms);

export function startBucketCharts() {
  onChange(['history'], updatePurposes);
  const storedPerDay = (/** @type {Bucket} */ bucket) => perDay(bucket.stored_bytes, bucket);
  const describeRate = (/** @type {Bucket} */ bucket) =>
    `${bucket === total ? 'mean ' : ''}${bytes(storedPerDay(bucket))}, naive ${bytes(perDay(bucket.naive_bytes, bucket))}`;
  bucketChart('daily', storedPerDay, bytes, describeRate);
  bucketChart('leases', (bucket) => bucket.leases, compact, (bucket) => `${bucket === total ? 'at most ' : ''}${count(bucket.leases)}`);
  startOutageChart();
}

/**
 * @param {string} id @param {(bucket: Bucket) => number} value
 * @param {(value: number) => string} format @param {(bucket: Bucket) => string} describe
 */
function bucketChart(id, value, format, describe) {
  const highest = () => highestWithoutOutlier([[...new Set(rows)].map((bucket) => bucket && value(bucket))]);
  chart({
    id,
    range: () => shown,
    data: () => {
      if (source !== loaded.sizes) updateRows();
      return [times, rows.map((bucket) => bucket && value(bucket))];
    },
    series: () => [{ stroke: ink('--accent'), fill: ink('--accent-pale'), width: 1.5, points: { show: false } }],
    y: { range: () => [0, 1.1 * (highest() || 100)] },
    axis: { space: rem(2), values: (/** @type {any} */ _, /** @type {number[]} */ splits) => splits.map(format) },
    times: true,
    labelWidth: 6,
    draw: (u) => {
      const last = rows.at(-1);
      drawLabels(u, last ? [{ value: value(last), text: format(value(last)), ink: '--accent' }] : []);
    },
    onCursor: (row) => {
      const bucket = row === null ? total : rows[row];
      const when = bucket && bucket !== total ? `${duration(bucket.to_ms - bucket.from_ms)} from ${dayAndClock(bucket.from_ms)}: ` : '';
      setText(element(`${id}-now`), bucket ? when + describe(bucket) : loaded.sizes ? 'No batches' : '');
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
});

/** Copies of the buckets with the times that their batches cover, so that rates are right. @param {import('./history.js').Sizes} sizes */
export function coveredBuckets({ buckets: aligned, summary }) {
  const buckets = aligned.map((bucket) => ({ ...bucket }));
  const [first, last] = [buckets[0], buckets.at(-1)];
  if (!last) return [];
  const interval = Number.isFinite(cluster.timings.lease_interval_ms) ? cluster.timings.lease_interval_ms : 0;
  first.from_ms = Math.max(first.from_ms, summary.first_time ?? 0);
  last.to_ms = Math.min(last.to_ms, (summary.last_time ?? Infinity) + Math.max(1, interval / 2));
  // The time between two renewals is no gap.
  buckets.forEach((bucket, i) => {
    if (buckets[i + 1]?.from_ms - bucket.to_ms < interval) bucket.to_ms = buckets[i + 1].from_ms;
  });
  return buckets;
}

/**
 * Joins a short first or last bucket with its neighbour, because one large batch would dominate its rate.
 * @param {Bucket[]} buckets @param {number} width of a complete bucket, milliseconds
 */
function joinShortEnds(buckets, width) {
  const last = buckets.at(-1);
  if (!last) return [];
  const joinIfShort = (/** @type {number} */ i, /** @type {Bucket} */ bucket) => {
    const isShort = bucket.to_ms - bucket.from_ms < width / 2;
    if (isShort && buckets.length > 1 && buckets[i].to_ms === buckets[i + 1].from_ms) buckets.splice(i, 2, sum(buckets[i], buckets[i + 1]));
  };
  joinIfShort(buckets.length - 2, last);
  joinIfShort(0, buckets[0]);
  return buckets;
}

function updateRows() {
  source = loaded.sizes;
  const buckets = source ? joinShortEnds(coveredBuckets(source), source.by_ms) : [];
  total = buckets.length > 0 ? { ...buckets.reduce(sum) } : null;
  [rows, times] = [[], []];
  buckets.forEach((bucket, i) => {
    // The cursor selects the nearest row, so two buckets must not share a time.
    rows.push(bucket, bucket);
    times.push(bucket.from_ms / 1e3, (bucket.to_ms - 1) / 1e3);
    if (buckets[i + 1]?.from_ms > bucket.to_ms) {
      rows.push(null);
      times.push((bucket.to_ms + buckets[i + 1].from_ms) / 2e3);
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

/** A dot for each outage, at its start and its duration. */
function startOutageChart() {
  chart({
    id: 'durations',
    range: () => shown,
    // uPlot draws only the axes.
    data: () => [[shown.from / 1e3, shown.to / 1e3], [null, null]],
    series: () => [{ points: { show: false } }],
    y: { distr: 3, range: () => [300, 2 * outagesIn(shown).reduce((most, outage) => Math.max(most, lengthOf(outage)), 40e3)] },
    axis: {
      splits: (/** @type {any} */ u) => {
        const ticks = DURATIONS.filter((tick) => tick >= u.scales.y.min && tick <= u.scales.y.max);
        return ticks.length > 4 ? [1e3, 60e3, 3_600e3, DAY].filter((tick) => ticks.includes(tick)) : ticks;
      },
      filter: (/** @type {any} */ _, /** @type {number[]} */ splits) => splits,
      values: (/** @type {any} */ _, /** @type {number[]} */ splits) => splits.map(duration),
    },
    times: true,
    labelWidth: 6,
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
    u.marks.push({ ...outageMark(outage), left: x, right: x, top: y, bottom: y });
  }
  ctx.restore();
}
