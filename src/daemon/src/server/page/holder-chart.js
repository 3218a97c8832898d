// @ts-check
// The chart of leases by holder. Up to 8 holders are stacked, and the gap at the top is partitions without a
// holder. For more holders it shows the range from the lowest to the highest number.

import { chart, drawLabels, edgeRow, ink, rem, showValues, uPlot, valueAt } from './chart.js';
import { cluster, clusterTime, isOutage, servedBy } from './cluster.js';
import { holderColour } from './colours.js';
import { element } from './dom.js';
import { compact, count, shortName } from './format.js';
import { map } from './map.js';
import { outagesIn } from './outages.js';
import { shown } from './range.js';
import { addHolders, holders } from './time-series.js';

const MAX_STACKED = 8;

const isStacked = () => holders.columns.length - 2 <= MAX_STACKED;

export function startHolderChart() {
  chart({
    id: 'shares',
    data: () => {
      // Extends the last row to the right edge.
      const last = holders.columns.slice(1).map((column) => valueAt(column, null) ?? 0);
      if (holders.length > 0) addHolders(clusterTime(), last);
      return isStacked() ? stackedData() : rangeData();
    },
    series: () => {
      if (!isStacked()) return [line('--accent'), line('--accent'), line('--ink')];
      const layers = holders.columns.slice(2).map((_, i, { length }) => layer(holderColour(length - 1 - i)));
      // The layer behind all holders shows the partitions without a holder.
      return [layer('--no-holder'), ...layers];
    },
    bands: () => (isStacked() ? [] : [{ series: [1, 2], fill: ink('--accent-pale') }]),
    y: {
      range: (/** @type {any} */ _, /** @type {number} */ __, /** @type {number} */ high) => [
        0,
        isStacked() ? cluster.status?.groups || 1 : Math.max(1, high * 1.15),
      ],
    },
    axis: {
      space: rem(2.2),
      values: (/** @type {any} */ _, /** @type {number[]} */ splits) => splits.map(compact),
    },
    times: true,
    draw: (u) => {
      element('shares-legend').hidden = !isStacked() || (outagesIn(shown).length === 0 && !isOutage() && !cluster.status?.unknown);
      drawLabels(u, isStacked() ? stackedLabels() : rangeLabels());
    },
    onCursor: (row) => {
      const [times, , ...leases] = holders.columns;
      if (times.length === 0) return;
      const values = leases.map((column) => valueAt(column, row) ?? 0);
      const nodes = cluster.status?.nodes ?? [];
      const text = isStacked()
        ? values.map((n, i) => `${nodes[i]?.name} ${count(n)}`).join(', ')
        : `${count(Math.min(...values))} to ${count(Math.max(...values))} per node`;
      showValues('shares-now', times, row, text);
    },
  });
}

const steps = uPlot.paths.stepped({ align: 1 });
const layer = (/** @type {string} */ fill) => ({ fill: ink(fill), width: 0, points: { show: false }, paths: steps });
const line = (/** @type {string} */ stroke) => ({ stroke: ink(stroke), width: 1.5, points: { show: false }, paths: steps });

/** Cumulative sums, the highest first, because each layer is filled down to zero. */
function stackedData() {
  const [times, all, ...leases] = holders.columns;
  const sums = new Float64Array(times.length);
  const layers = leases.map((column) => Array.from(column, (n, i) => (sums[i] += n ?? 0)));
  // Until each partition has got its first lease, those without one are not an outage.
  const complete = all.findIndex((n, i) => sums[i] === n);
  const first = complete >= 0 ? complete : isOutage() ? 0 : times.length;
  return [times, all.map((n, i) => (i < first ? sums[i] : n)), ...layers.reverse()];
}

/** Highest and lowest number of leases, and that of the node under the pointer. */
function rangeData() {
  const [times, , ...leases] = holders.columns;
  const highest = times.map((_, i) => Math.max(...leases.map((column) => column[i] ?? 0)));
  const lowest = times.map((_, i) => Math.min(...leases.map((column) => column[i] ?? 0)));
  return [times, highest, lowest, leases[pointedNode()] ?? new Array(times.length).fill(null)];
}

const pointedNode = () => cluster.status?.nodes.findIndex((node) => node.name === map.node) ?? -1;

/** The status, with the numbers at the right edge if the chart is zoomed. */
function statusAtEdge() {
  const { status } = cluster;
  const [times, all, ...leases] = holders.columns;
  const row = edgeRow(times);
  if (!status || row === null) return status;
  const nodes = status.nodes.map((node, i) => ({ ...node, state: /** @type {const} */ ('up'), leases: leases[i]?.[row] ?? 0 }));
  return { ...status, nodes, groups: all[row] ?? 0, served: nodes.reduce((sum, node) => sum + node.leases, 0), unknown: 0 };
}

function stackedLabels() {
  const status = statusAtEdge();
  if (!status) return [];
  let below = 0;
  const labels = status.nodes.map((node, i) => {
    const leases = servedBy(node);
    below += leases;
    return { value: below - leases / 2, text: `${shortName(node.name)} ${node.state === 'unknown' ? '?' : count(leases)}`, ink: holderColour(i) };
  });
  const missing = status.groups - status.served - status.unknown;
  if (status.unknown > 0) labels.push({ value: below + status.unknown / 2, text: `unknown ${count(status.unknown)}`, ink: '--unknown' });
  const text = `not served ${missing < 1e6 ? count(missing) : compact(missing)}`;
  if ((isOutage() || status !== cluster.status) && missing > 0) labels.push({ value: status.groups - missing / 2, text, ink: '--no-holder' });
  return labels;
}

function rangeLabels() {
  const all = statusAtEdge()?.nodes ?? [];
  const nodes = [...all].sort((a, b) => b.leases - a.leases);
  const pointed = all[pointedNode()];
  const extremes = [nodes[0], nodes[nodes.length - 1]].filter((node) => node && node !== pointed);
  return [...extremes, ...(pointed ? [pointed] : [])].map((node) => ({
    value: node.leases,
    text: `${shortName(node.name)} ${count(node.leases)}`,
    ink: node === pointed ? '--ink' : '--accent',
    strong: node === pointed,
  }));
}
