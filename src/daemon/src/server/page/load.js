// @ts-check
// The load of the nodes, and the hottest tables. Hidden until there are requests.

import { poll } from './api.js';
import { chart, drawLabels, edgeRow, ink, rem, showValues, valueAt } from './chart.js';
import { firstRow } from './chart-start.js';
import { colour } from './colours.js';
import { create, element, setText, updateList } from './dom.js';
import { count, duration, shortName } from './format.js';
import { NodeSeries } from './node-series.js';
import { notify, onChange } from './redraw.js';

/** Up to this number, each node has a line. Otherwise only the highest and the lowest load have one. */
const MAX_NODE_LINES = 8;
/** Listed tables, and parts of the proposed splits. */
const TABLES = 5;
const PARTS = 3;
/** An older window is shown with its age: later ones had no requests. Milliseconds. */
const MAX_CURRENT_AGE = 15_000;

/**
 * @typedef {{ name: string, times_average: number | null }} Node
 * @typedef {{ table: string, cost: number, share: number,
 *   partitions: { partition: number, exceeds_node: boolean }[],
 *   keys: { boundaries: { key: string }[], unsplittable: { key: string, share: number }[] } }} Table
 * @typedef {{ time: number, window: { begin: number, end: number } | null, cost: number, nodes: Node[],
 *   tables: Table[] }} HotTables
 */

/** @type {HotTables | null} */
let hot = null;
/** Time, the average (1), then the load of each line as a multiple of the average. Two rows per window. */
const loads = new NodeSeries(1_500);
/** End of the newest window in `loads`. */
let newestEnd = 0;

export function startLoad() {
  const text = (/** @type {{ title: string, value: number }} */ { title, value }) => `${title} ${value.toFixed(2)}×`;
  chart({
    id: 'loads',
    data: () => loads.columns,
    series: () => [
      { stroke: ink('--soft'), width: 1, dash: [4, 4], points: { show: false } },
      ...loads.names.map((_, i) => ({ stroke: () => colour(loads.colourOf(i)), width: 2, points: { show: false } })),
    ],
    y: {
      range: (/** @type {any} */ _, /** @type {number} */ __, /** @type {number} */ high) => [0, Math.max(1.5, 1.1 * high)],
    },
    axis: { space: rem(2), values: (/** @type {any} */ _, /** @type {number[]} */ splits) => splits.map((it) => `${it}×`) },
    times: true,
    start: () => firstRow(loads),
    draw: (u) => drawLabels(u, valuesAt(edgeRow(loads.columns[0])).map((it) => ({ ...it, text: text(it) }))),
    onCursor: (row) => showValues('loads-now', loads.columns[0], row, valuesAt(row).map(text).join(', ')),
  });
  onChange(['load'], updateTables);
  poll(`v1/hot?top=${TABLES}&parts=${PARTS}`, update, () => (hot?.window ? 2_000 : 5_000));
}

/** Name and latest value of each line. */
function lines() {
  const nodes = hot?.nodes ?? [];
  if (nodes.length <= MAX_NODE_LINES) return nodes.map((node) => ({ name: node.name, value: node.times_average }));
  const values = nodes.flatMap(({ times_average: value }) => (value === null ? [] : [value]));
  const hasValues = values.length > 0;
  return [
    { name: 'highest', value: hasValues ? Math.max(...values) : null },
    { name: 'lowest', value: hasValues ? Math.min(...values) : null },
  ];
}

/** Title, value and colour of each line at a row, or at the last one. @param {number | null} row */
const valuesAt = (row) =>
  loads.nodeColumns.flatMap((column, i) => {
    const value = valueAt(column, row);
    return value === null ? [] : [{ title: shortName(loads.names[i]), value, ink: loads.colourOf(i) }];
  });

/** @param {HotTables} response */
function update(response) {
  hot = response;
  if (hot.window && hot.window.end > newestEnd) {
    const { begin, end } = hot.window;
    const values = lines().map(({ value }) => value);
    const rowOf = loads.arrange(lines().map(({ name }) => name));
    for (const time of [begin, end]) loads.push(rowOf([time / 1e3, 1], values));
    newestEnd = end;
  }
  notify('load');
}

function updateTables() {
  if (!hot) return;
  const { cost, tables, time, window } = hot;
  element('load').hidden = tables.length === 0;
  const age = time - (window?.end ?? time);
  setText(element('hot-now'), `total cost ${count(cost)} in 10s${age > MAX_CURRENT_AGE ? `, ${duration(age)} ago` : ''}`);
  const createRow = () =>
    create('li', 'hot', create('b'), create('span', 'bar', create('i')), create('span', 'share'), create('span', 'split'));
  updateList(element('hot-tables'), tables.length, createRow, (item, i) => {
    const [name, bar, share, split] = /** @type {HTMLElement[]} */ ([...item.children]);
    const table = tables[i];
    setText(name, table.table);
    /** @type {HTMLElement} */ (bar.firstElementChild).style.width = `${(100 * table.cost) / (tables[0].cost || 1)}%`;
    setText(share, percent(table.share));
    const { text, isBad } = advice(table);
    split.dataset.bad = String(isBad);
    split.title = text;
    setText(split, text);
  });
}

const percent = (/** @type {number} */ part) => `${(100 * part).toFixed(1)} %`;

/** What to do about a table. @param {Table} table */
function advice({ table, partitions: [hottest], keys }) {
  const [key] = keys.unsplittable;
  if (key) return { text: `a split does not help: key ${key.key} has ${percent(key.share)}`, isBad: true };
  const split = keys.boundaries.length ? `split at ${keys.boundaries.map(({ key }) => key).join(', ')}` : '';
  if (hottest?.exceeds_node) {
    return { text: `${table}/${hottest.partition} exceeds the average load of a node: ${split}`, isBad: true };
  }
  return { text: split, isBad: false };
}
