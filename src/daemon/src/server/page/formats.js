// @ts-check
// The first panel: size, write time and read time of the present leases in three formats, now and since the start.

import { BYTES_AXIS } from './batch-charts.js';
import { chart, drawLabels, edgeRow, ink, rem, showValues, valueAt } from './chart.js';
import { cluster, clusterTime } from './cluster.js';
import { element, setText } from './dom.js';
import { bytes, clock, micros, plural, ratio } from './format.js';
import { isZoomed, shown } from './range.js';
import { notify, onChange } from './redraw.js';
import { TimeSeries } from './time-series.js';

/**
 * @typedef {{ format: string, bytes: number | null, write_us: number | null, read_us: number | null, note: string | null }} Measurement
 * @typedef {{ time: number, revision: number, leases: number, formats: Measurement[] }} FormatSample
 * @typedef {'bytes' | 'write_us' | 'read_us'} Field
 */

/** In the order of a sample. */
const FORMATS = [
  { name: 'naive', ink: '--soft' },
  { name: 'compact', ink: '--late' },
  { name: 'columnar', ink: '--accent' },
];

/** Shortest range of the charts, milliseconds. */
const MIN_RANGE = 30_000;

const SIZE_SCALE = {
  distr: 3,
  range: (/** @type {any} */ _, /** @type {number} */ low, /** @type {number} */ high) => [
    10 ** Math.floor(Math.log10(low || 1e3)),
    10 ** Math.ceil(Math.log10((high || 1e6) * 1.1)),
  ],
};

const TIME_SCALE = {
  range: (/** @type {any} */ _, /** @type {number} */ __, /** @type {number} */ high) => [0, 1.1 * (high || 1)],
};

/** The samples of each field: time, then one column for each format. @type {Record<Field, TimeSeries>} */
const series = { bytes: new TimeSeries(4, 1_500), write_us: new TimeSeries(4, 1_500), read_us: new TimeSeries(4, 1_500) };

/** Revision of the last sample that came with a status. */
let latestRevision = -1;

export function startFormats() {
  const timeAxis = { space: rem(1.8), values: (/** @type {any} */ _, /** @type {number[]} */ splits) => splits.map(micros) };
  startChart('format-sizes', 'bytes', bytes, { y: SIZE_SCALE, axis: BYTES_AXIS });
  startChart('format-writes', 'write_us', micros, { y: TIME_SCALE, axis: timeAxis });
  startChart('format-reads', 'read_us', micros, { y: TIME_SCALE, axis: timeAxis, times: true });
  onChange(['status'], update);
}

/** Replaces the samples by those of the server. @param {FormatSample[]} samples */
export function loadFormatSamples(samples) {
  for (const field of fields()) series[field].load(samples.map((sample) => sampleRow(sample, field)));
  notify('formats');
}

const fields = () => /** @type {Field[]} */ (Object.keys(series));

/** @param {FormatSample} sample @param {Field} field */
const sampleRow = (sample, field) => [sample.time / 1e3, ...sample.formats.map((measurement) => measurement[field])];

/** The zoomed range, or all samples. A fast cluster has too few of them for the period of the other charts. */
function range() {
  if (isZoomed()) return shown;
  const now = clusterTime();
  const first = (series.bytes.columns[0][0] ?? Infinity) * 1e3;
  return { from: Math.min(first, now - MIN_RANGE), to: now };
}

/**
 * @param {string} id @param {Field} field @param {(value: number) => string} text
 * @param {{ y: object, axis: object, times?: boolean }} axes
 */
function startChart(id, field, text, axes) {
  const [times, ...columns] = series[field].columns;
  const labels = (/** @type {number | null} */ row) =>
    FORMATS.flatMap((format, i) => {
      const value = valueAt(columns[i], row);
      return value === null ? [] : [{ value, text: `${format.name} ${text(value)}`, ink: format.ink }];
    });
  chart({
    ...axes,
    id,
    range,
    data: () => series[field].columns,
    series: () => FORMATS.map((format) => ({ stroke: ink(format.ink), width: 2, points: { size: rem(0.3), fill: ink(format.ink) } })),
    outages: 'own',
    draw: (u) => drawLabels(u, labels(edgeRow(times))),
    onCursor: (row) => showValues(`${id}-now`, times, row, labels(row).map((label) => label.text).join(', ')),
  });
}

/** Shows the sample of the status in the table, and adds it to the charts. */
function update() {
  const sample = cluster.status?.format_sample;
  if (!sample || sample.revision === latestRevision) return;
  latestRevision = sample.revision;
  if (sample.time / 1e3 > (series.bytes.columns[0].at(-1) ?? 0)) {
    for (const field of fields()) series[field].push(sampleRow(sample, field));
    notify('formats');
  }
  setText(element('formats-now'), `${plural(sample.leases, 'lease')}, written whole and read again at ${clock(sample.time)}`);
  const naive = sample.formats[0].bytes;
  const orDash = (/** @type {number | null} */ value, /** @type {(value: number) => string} */ text) => (value === null ? '–' : text(value));
  for (const { format, bytes: size, write_us: write, read_us: read } of sample.formats) {
    const texts = [orDash(size, bytes), orDash(size, (value) => ratio(value, naive ?? 0)), orDash(write, micros), orDash(read, micros)];
    element(`format-${format}`).querySelectorAll('td').forEach((cell, i) => setText(cell, texts[i]));
  }
  const notes = sample.formats.flatMap(({ format, note }) => (note ? [`${format}: ${note}.`] : []));
  setText(element('formats-notes'), notes.join(' '));
}
