// @ts-check
// Data of charts with a column for each node. A column belongs to a name and not to a place in the list of nodes, so
// the past stays right when nodes are added or removed.

import { cluster } from './cluster.js';
import { holderColour } from './colours.js';
import { TimeSeries } from './time-series.js';

/** The columns before those of the nodes: the time, and one value for the whole cluster. */
const COMMON_COLUMNS = 2;

export class NodeSeries extends TimeSeries {
  /** @param {number} maxRows */
  constructor(maxRows) {
    super(COMMON_COLUMNS, maxRows);
    /** The name of each column in `nodeColumns`. @type {string[]} */
    this.names = [];
  }

  /** A node's column has `null` for the times at which the node was not in the cluster. */
  get nodeColumns() {
    return this.columns.slice(COMMON_COLUMNS);
  }

  /**
   * Gives each of these nodes a column, and drops the columns of other nodes once they have no values left.
   * @param {string[]} names
   * @returns {(common: number[], values: (number | null)[]) => (number | null)[]} builds a row from the common values
   *   and the values of these nodes
   */
  arrange(names) {
    const places = new Map(names.map((name, place) => [name, place]));
    const known = new Map(this.nodeColumns.map((column, i) => [this.names[i], column]));
    const others = this.names.filter((name) => !places.has(name) && known.get(name)?.some(Boolean));
    this.names = [...names, ...others];
    const columns = this.names.map((name) => known.get(name) ?? this.columns[0].map(() => null));
    this.columns.splice(COMMON_COLUMNS, Infinity, ...columns);
    return (common, values) => [...common, ...values, ...others.map(() => null)];
  }

  /** The colour of a column. A node of the cluster has the colour of its row. @param {number} index in `names` */
  colourOf(index) {
    const members = cluster.status?.nodes.map(({ name }) => name) ?? [];
    return holderColour([...new Set([...members, ...this.names])].indexOf(this.names[index]));
  }
}
