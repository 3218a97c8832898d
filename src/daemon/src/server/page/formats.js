// @ts-check
// The first panel: the size of a batch, whole and with deltas, and the times to encode and decode it, in three formats, as a table and as charts of the selected range.

import { coveredBuckets } from './bucket-charts.js';
import { chart, drawLabels, highestWithoutOutlier, ink, rem } from './chart.js';
import { cluster } from './cluster.js';
import { create, element, setText } from './dom.js';
import { bytes, clock, comparison, dayAndClock, duration, micros, plural } from './format.js';
import { loaded } from './history.js';
import { currentPeaks, drawPeaks } from './peak-marks.js';
import { shown } from './range.js';
import { onChange } from './redraw.js';

/**
 * @typedef {import('./history.js').Figures} Figures
 * @typedef {{ time: number, formats: (Figures & { format: string, note: string | null })[] }} FormatSample
 * @typedef {{ median: number, p99: number | null }} Percentiles
 * @typedef {{ encode_us: Percentiles, store_us: Percentiles, is_sync_deferred: boolean, has_simulated_delays: boolean }} CommitTimes
 * @typedef {Record<string, Figures | undefined>} Batch the figures of one batch, by the names of `LINES`
 * @typedef {{ time: number, batch: Batch }} Point
 * @typedef {'bytes' | 'bytes_with_deltas' | 'encode_us' | 'decode_us'} Field
 */

/** The lines of the charts. */
const LINES = [
  { name: 'naive', ink: '--naive' },
  { name: 'compact', ink: '--compact' },
  { name: 'columnar', ink: '--columnar' },
  { name: 'stored', ink: '--good' },
];

/** The rows of the table. */
const ROWS = ['naive', 'compact', 'columnar', 'bookkeeping', 'stored'];

/** The columns of the table. @type {Field[]} */
const FIELDS = ['bytes', 'bytes_with_deltas', 'encode_us', 'decode_us'];

export function startFormats() {
  for (const name of ROWS) {
    element(`format-${name}`).append(...FIELDS.map(() => create('td', '', create('b', '', '–'), ' ', create('small'))));
  }
  startChart('sizes', 'bytes', sizePoints);
  startChart('encoding', 'encode_us', timePoints);
  startChart('decoding', 'decode_us', timePoints);
  onChange(['history'], updateTable);
}

/** The format in which all batches of the range were stored whole. Otherwise `stored`, which then has its own row and line. */
function storedLine() {
  const forms = loaded.sizes?.summary.stored_as ?? [];
  return forms.length === 1 && forms[0] !== 'delta' ? forms[0] : 'stored';
}

/** @param {{ formats: Record<string, Figures>, stored_bytes: number }} sums @param {number} batches @returns {Batch} */
function meanBatch(sums, batches) {
  const lines = Object.entries(sums.formats);
  if (storedLine() === 'stored') lines.push(['stored', { bytes: sums.stored_bytes }]);
  const mean = (/** @type {number | null | undefined} */ total) => (total ? total / batches : null);
  return Object.fromEntries(
    lines.map(([name, figures]) => [name, { ...figures, bytes: mean(figures.bytes), bytes_with_deltas: mean(figures.bytes_with_deltas) }]),
  );
}

/** The newest sample, if it is in the range. The history keeps only some of the samples. @returns {Point | null} */
function liveSample() {
  const sample = cluster.status?.format_sample;
  if (!sample || sample.time < shown.from || sample.time > shown.to) return null;
  return { time: sample.time, batch: Object.fromEntries(sample.formats.map((figures) => [figures.format, figures])) };
}

const buckets = () => (loaded.sizes ? coveredBuckets(loaded.sizes) : []);

/** A point at both ends of each bucket, and an empty one in each gap. @returns {Point[]} */
const sizePoints = () =>
  buckets().flatMap((bucket, i, all) => {
    const batch = meanBatch(bucket, bucket.batches);
    const gap = all[i + 1]?.from_ms > bucket.to_ms ? [{ time: bucket.to_ms, batch: {} }] : [];
    return [{ time: bucket.from_ms, batch }, { time: bucket.to_ms - 1, batch }, ...gap];
  });

/** A point for each bucket that has a sample, and for a newer sample. @returns {Point[]} */
function timePoints() {
  const sampled = buckets().filter((bucket) => Object.values(bucket.formats).some((figures) => figures.encode_us));
  const points = sampled.map((bucket) => ({ time: bucket.from_ms, batch: bucket.formats }));
  const live = liveSample();
  if (live && live.time >= (sampled.at(-1)?.to_ms ?? 0)) points.push(live);
  return points;
}

/** @param {Figures | undefined} figures @param {Field} field */
function describe(figures, field) {
  const value = figures?.[field];
  if (!value) return '–';
  if (field === 'encode_us' || field === 'decode_us') return micros(value);
  const isEstimate = field === 'bytes' ? figures.is_estimate : figures.is_estimate_with_deltas;
  return `${isEstimate ? '≈ ' : ''}${bytes(value)}`;
}

/** Round values on a logarithmic axis, as many as fit. @param {any} u */
function logarithmicTicks(u) {
  const { min, max } = u.scales.y;
  const ticks = (/** @type {number} */ base, /** @type {number[]} */ multiples) =>
    Array.from({ length: 12 }, (_, i) => multiples.map((multiple) => multiple * base ** (i - 1)))
      .flat()
      .filter((tick) => tick >= min && tick <= max);
  const choices = [ticks(10, [1, 2, 5]), ticks(10, [1, 3]), ticks(10, [1])];
  return choices.find(({ length }) => length * rem(1.8) <= u.height) ?? ticks(100, [1]);
}

/** @param {string} id @param {Field} field @param {() => Point[]} currentPoints */
function startChart(id, field, currentPoints) {
  const isSize = field === 'bytes';
  /** @type {Point[]} */
  let points = [];
  const columns = () => LINES.map(({ name }) => points.map(({ batch }) => batch[name]?.[field] || null));
  const linesOf = (/** @type {Batch} */ batch) => LINES.filter(({ name }) => batch[name]?.[field]);
  chart({
    id,
    range: () => shown,
    data: () => {
      points = currentPoints();
      return [points.map(({ time }) => time / 1e3), ...columns()];
    },
    series: () => LINES.map((line) => ({ stroke: ink(line.ink), width: 2, points: { show: !isSize, size: rem(0.3), fill: ink(line.ink) } })),
    y: {
      distr: 3,
      range: (/** @type {any} */ _, /** @type {number} */ low) => {
        const padding = isSize ? 2.5 : 1.5;
        const high = Math.max(highestWithoutOutlier(columns()), isSize ? (currentPeaks()[0]?.record_bytes ?? 0) : 0);
        return low > 0 && low < Infinity ? [low / padding, high * padding] : [10, 1e3];
      },
    },
    axis: {
      splits: logarithmicTicks,
      filter: (/** @type {any} */ _, /** @type {number[]} */ splits) => splits,
      values: (/** @type {any} */ _, /** @type {number[]} */ splits) => splits.map(isSize ? bytes : micros),
    },
    times: field === 'decode_us',
    labelWidth: 6,
    outages: isSize ? 'all' : 'few',
    draw: (u) => {
      const batch = points.at(-1)?.batch ?? {};
      const labels = linesOf(batch).map((line) => ({
        value: batch[line.name]?.[field] ?? 0,
        text: `${isSize && batch[line.name]?.is_estimate ? '≈ ' : ''}${line.name}`,
        ink: line.ink,
        strong: line.name === storedLine(),
      }));
      drawLabels(u, labels);
      if (isSize) drawPeaks(u);
    },
    onCursor: (row) => {
      const point = points.at(row ?? -1);
      const caption = element(`${id}-now`);
      caption.dataset.latest = String(row === null && point !== undefined);
      if (!point) return setText(caption, loaded.sizes ? `No ${isSize ? 'batches' : 'samples'} in this range` : '');
      const values = linesOf(point.batch).map(({ name }) => `${name} ${describe(point.batch[name], field)}`);
      setText(caption, `${(shown.isRecent ? clock : dayAndClock)(point.time)}: ${values.join(', ') || 'no batches'}`);
    },
  });
}

/**
 * The rows of the table for the mean batch of a range. The stored bytes stand in the column of the layout that most batches have.
 * @param {import('./history.js').Summary} summary @returns {Batch}
 */
function meanRows(summary) {
  const rows = meanBatch(summary, summary.rows);
  const bookkeeping = summary.bookkeeping_bytes / summary.rows;
  rows.bookkeeping = { bytes: bookkeeping, bytes_with_deltas: bookkeeping };
  if (rows.stored && 2 * summary.deltas > summary.rows) rows.stored = { bytes: null, bytes_with_deltas: rows.stored.bytes };
  return rows;
}

/** Shows the mean batch of the range, so that the table describes the same batches as the headline. */
function updateTable() {
  const summary = loaded.sizes?.summary;
  const mean = summary?.rows ? meanRows(summary) : {};
  const live = liveSample()?.batch;
  const figuresOf = (/** @type {string} */ name) => ({ bytes: null, ...live?.[name], ...mean[name] });
  for (const name of ROWS) {
    const row = element(`format-${name}`);
    const [tag, ...ratios] = row.querySelectorAll('small');
    const isFormat = name !== 'stored' && name !== 'bookkeeping';
    row.hidden = !isFormat && !mean[name];
    row.dataset.stored = String(name === storedLine());
    setText(tag, name === storedLine() && isFormat ? 'stored' : '');
    FIELDS.forEach((field, i) => {
      const value = figuresOf(name)[field];
      const isSize = field === 'bytes' || field === 'bytes_with_deltas';
      // Without the bookkeeping, a ratio would promise far more than deltas save.
      const hasRatio = name === 'stored' || (isFormat && field !== 'bytes_with_deltas');
      const naive = figuresOf('naive')[isSize ? 'bytes' : field];
      const [less, more] = isSize ? ['smaller', 'larger'] : ['faster', 'slower'];
      setText(row.querySelectorAll('b')[i], isFormat || value ? describe(figuresOf(name), field) : '');
      setText(ratios[i], hasRatio && value && naive ? comparison(value, naive, less, more) : '');
    });
  }
  const leases = buckets().map((bucket) => bucket.leases);
  const most = `${new Set(leases).size > 1 ? 'up to ' : ''}${plural(Math.max(...leases), 'lease')}`;
  setText(element('formats-now'), leases.length > 0 ? `one batch of ${most}, typical of this range` : '');
  const notes = cluster.status?.format_sample?.formats.flatMap(({ format, note }) => (note ? [`${format}: ${note}.`] : [])) ?? [];
  if (Object.values(mean).some((figures) => figures?.is_estimate || figures?.is_estimate_with_deltas)) notes.unshift('≈ marks an estimate.');
  if (mean.bookkeeping) notes.unshift(describeDeltas(mean));
  if (cluster.status?.assumed_starts) notes.push(`The import has assumed random ages of up to ${duration(cluster.status.assumed_starts.max_age_ms)}.`);
  if (cluster.status?.listings) notes.push(`The imported history lacks moves between its listings, which are ${duration(cluster.status.listings.every_ms)} apart.`);
  notes.push('Sizes are means, and dots in their chart are peaks. Times are medians of the codecs alone.', ...describeCommits());
  setText(element('formats-notes'), notes.join(' '));
}

/** Says that the bookkeeping comes on top of each size, and how large its share is with deltas. @param {Batch} mean */
function describeDeltas(mean) {
  const bookkeeping = mean.bookkeeping?.bytes ?? 0;
  const withDeltas = mean[storedLine()]?.bytes_with_deltas;
  if (!withDeltas) return 'Bookkeeping comes on top of each size.';
  const total = storedLine() === 'stored' ? withDeltas : withDeltas + bookkeeping;
  return `Bookkeeping comes on top of each size. With deltas, it is ${Math.round((100 * bookkeeping) / total)} % of ${bytes(total)} a batch.`;
}

/** Sentences on the times of the commits, or none if this process has not committed a batch. */
function describeCommits() {
  const times = cluster.status?.commit_times;
  if (!times) return [];
  const { encode_us: encode, store_us: store } = times;
  const sync = times.is_sync_deferred ? ', without fsync' : '';
  const sentences = [`The median commit takes ${micros(encode.median)} to encode and ${micros(store.median)} to store${sync}.`];
  if (encode.p99 && store.p99) sentences.push(`The 99th percentiles are ${micros(encode.p99)} and ${micros(store.p99)}.`);
  if (times.has_simulated_delays) sentences.push('The time to store includes simulated delays.');
  return sentences;
}
