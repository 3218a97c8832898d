// @ts-check
// The chart of leases by holder. Up to 8 holders are stacked, and the gap at the top is partitions without a
// holder. For more holders it shows the range from the lowest to the highest number.

import { chart, drawLabels, edgeRow, ink, rem, showValues, uPlot, valueAt } from './chart.js';
import { processStart } from './chart-start.js';
import { cluster, clusterTime, isDriver, isOutage, servedBy } from './cluster.js';
import { colour } from './colours.js';
import { element } from './dom.js';
import { compact, count, shortName } from './format.js';
import { isPlannedMove } from './headline.js';
import { extendHolders, holders } from './holders.js';
import { map } from './map.js';
import { endOf, outagesIn } from './outages.js';
import { shown } from './range.js';

const MAX_STACKED = 8;

const isStacked = () => holders.names.length <= MAX_STACKED;

export function startHolderChart() {
  chart({
    id: 'shares',
    data: () => {
      extendHolders(clusterTime());
      return isStacked() ? stackedData() : rangeData();
    },
    series: () => {
      if (!isStacked()) return [line('--accent'), line('--accent'), line('--ink')];
      const layers = holders.names.map((_, i) => layer(() => colour(holders.colourOf(i))));
      // The two layers behind the holders show the partitions without a holder: all of them, and those in an outage.
      // Outside of outages, only a real driver can be unsure whether they are served.
      const unknown = layer(() => (isDriver() ? colour('--unknown') : 'transparent'));
      return [unknown, layer(ink('--no-holder')), ...layers.reverse()];
    },
    bands: () => (isStacked() ? [] : [{ series: [1, 2], fill: ink('--accent-pale') }]),
    y: {
      range: (/** @type {any} */ _, /** @type {number} */ __, /** @type {number} */ high) => [
        0,
        isStacked() ? high || cluster.status?.groups || 1 : Math.max(1, high * 1.15),
      ],
    },
    axis: {
      space: rem(2.2),
      values: (/** @type {any} */ _, /** @type {number[]} */ splits) => splits.map(compact),
    },
    times: true,
    start: processStart,
    draw: (u) => {
      element('shares-legend').hidden = !isStacked() || (outageTimes().length === 0 && !cluster.status?.unknown);
      drawLabels(u, isStacked() ? stackedLabels() : rangeLabels());
    },
    onCursor: (row) => {
      const [times] = holders.columns;
      if (times.length === 0) return;
      const nodes = nodesAt(row);
      const values = nodes.map(({ leases }) => leases);
      const text = isStacked() || nodes.length === 0
        ? nodes.map(({ name, leases }) => `${name} ${count(leases)}`).join(', ')
        : `${count(Math.min(...values))} to ${count(Math.max(...values))} per node`;
      showValues('shares-now', times, row, text);
    },
  });
}

const steps = uPlot.paths.stepped({ align: 1 });
const layer = (/** @type {() => string} */ fill) => ({ fill, width: 0, points: { show: false }, paths: steps });
const line = (/** @type {string} */ stroke) => ({ stroke: ink(stroke), width: 1.5, points: { show: false }, paths: steps });

/** The times of the outages in the chart. A real driver records an outage only some seconds after its start. */
function outageTimes() {
  const times = outagesIn(shown).map((outage) => ({ from: outage.from_ms, to: endOf(outage) }));
  const present = cluster.status?.outage;
  if (present && isOutage() && !isPlannedMove()) times.push({ from: present.from, to: Infinity });
  return times;
}

/**
 * Whether a row lasts into an outage. Partitions also lack a holder while their table is new or their lease moves as
 * planned, which is no outage.
 * @param {number} row @param {import('./range.js').Range[]} outages
 */
function isInOutage(row, outages) {
  const [times] = holders.columns;
  const [start, end] = [(times[row] ?? 0) * 1e3, (times[row + 1] ?? Infinity) * 1e3];
  return outages.some(({ from, to }) => from < end && start < to);
}

/** Cumulative sums, the highest first, because each layer is filled down to zero. */
function stackedData() {
  const [times, all] = holders.columns;
  const sums = new Float64Array(times.length);
  const layers = holders.nodeColumns.map((column) => Array.from(column, (n, i) => (sums[i] += n ?? 0)));
  const outages = outageTimes();
  const unserved = all.map((n, i) => (sums[i] < (n ?? 0) && isInOutage(i, outages) ? n : 0));
  // Nothing is unknown or moving before the first lease is served.
  const first = sums.findIndex(Boolean);
  return [times, all.map((n, i) => (first >= 0 && i >= first ? n : 0)), unserved, ...layers.reverse()];
}

/** Highest and lowest number of leases, and that of the node under the pointer. */
function rangeData() {
  const [times] = holders.columns;
  const members = new Set(cluster.status?.nodes.map(({ name }) => name));
  const columns = holders.nodeColumns.map((column, i) => {
    // The server reports 0 leases for the times before a node was added, and after it was removed.
    const first = column.findIndex(Boolean);
    const last = members.has(holders.names[i]) ? Infinity : column.findLastIndex(Boolean);
    return column.map((n, row) => (row < first || row > last ? null : n));
  });
  const rows = times.map((_, row) => columns.map((column) => column[row]).filter((n) => n !== null));
  const extreme = (/** @type {typeof Math.max} */ choose) => rows.map((values) => (values.length > 0 ? choose(...values) : null));
  return [times, extreme(Math.max), extreme(Math.min), columns[holders.names.indexOf(map.node ?? '')] ?? times.map(() => null)];
}

/** The nodes and their leases in a row, or in the last one. A removed node is left out unless it has leases. @param {number | null} row */
function nodesAt(row) {
  const members = new Map(cluster.status?.nodes.map((node) => [node.name, node]));
  return holders.nodeColumns.flatMap((column, index) => {
    const name = holders.names[index];
    const member = members.get(name);
    const leases = row === null && member ? servedBy(member) : valueAt(column, row);
    if (leases === null || (leases === 0 && !member)) return [];
    return [{ name, index, leases, isUnknown: row === null && member?.state === 'unknown' }];
  });
}

/** Labels for the present, or for the right edge if the chart is zoomed. */
function stackedLabels() {
  const { status } = cluster;
  const [times, all] = holders.columns;
  const row = edgeRow(times);
  if (!status || row === -1) return [];
  let below = 0;
  const labels = nodesAt(row).map(({ name, index, leases, isUnknown }) => {
    below += leases;
    return { value: below - leases / 2, text: `${shortName(name)} ${isUnknown ? '?' : count(leases)}`, ink: holders.colourOf(index) };
  });
  const { groups, served, unknown } = row === null ? status : { groups: all[row] ?? 0, served: below, unknown: 0 };
  const missing = groups - served - unknown;
  if (unknown > 0) labels.push({ value: below + unknown / 2, text: `unknown ${count(unknown)}`, ink: '--unknown' });
  const text = `not served ${missing < 1e6 ? count(missing) : compact(missing)}`;
  if (missing > 0 && isInOutage(row ?? times.length - 1, outageTimes())) labels.push({ value: groups - missing / 2, text, ink: '--no-holder' });
  return labels;
}

function rangeLabels() {
  const nodes = nodesAt(edgeRow(holders.columns[0])).sort((a, b) => b.leases - a.leases);
  const pointed = nodes.find(({ name }) => name === map.node);
  const extremes = [nodes[0], nodes[nodes.length - 1]].filter((node) => node && node !== pointed);
  return [...extremes, ...(pointed ? [pointed] : [])].map((node) => ({
    value: node.leases,
    text: `${shortName(node.name)} ${count(node.leases)}`,
    ink: node === pointed ? '--ink' : '--accent',
    strong: node === pointed,
  }));
}
