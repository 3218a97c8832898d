// @ts-check
// The data of the charts: rows in columns, as uPlot needs them.

/** A table with a maximum number of rows, which then drops the oldest ones. */
export class TimeSeries {
  /** @param {number} columns the first one is the time, in seconds @param {number} maxRows */
  constructor(columns, maxRows) {
    this.maxRows = maxRows;
    /** Whether the earlier rows are loaded, and none was missed since. */
    this.isComplete = false;
    /** @type {(number | null)[][]} */
    this.columns = Array.from({ length: columns }, () => []);
  }

  get length() {
    return this.columns[0].length;
  }

  /** Adds a row. Its time is at least that of the last row. @param {(number | null)[]} row */
  push(row) {
    const last = this.columns[0].at(-1) ?? 0;
    this.columns.forEach((column, i) => column.push(i ? row[i] : Math.max(row[0] ?? 0, last)));
    // Removes many rows at once, because each removal moves all others.
    if (this.length > this.maxRows * 1.25) {
      const surplus = this.length - this.maxRows;
      for (const column of this.columns) column.splice(0, surplus);
    }
  }

  /** Replaces all rows except those after the last new one. @param {(number | null)[][]} rows */
  load(rows) {
    this.isComplete = true;
    const last = rows.at(-1)?.[0] ?? 0;
    const later = this.columns[0].findIndex((time) => (time ?? 0) > last);
    const kept = this.columns.map((column) => (later < 0 ? [] : column.slice(later)));
    for (const column of this.columns) column.length = 0;
    for (const row of rows) this.push(row);
    kept[0].forEach((_, i) => this.push(kept.map((column) => column[i])));
  }
}

/** The times of the batches. */
export const batches = new TimeSeries(1, 4_000);
/** The number of renewals that the server keeps. */
export const MAX_RENEWALS = 1_440;
/** Renewals: time, margin, delay. In seconds. */
export const renewals = new TimeSeries(3, 1_500);

/** @typedef {{ time: number, margin_ms: number, late_ms: number }} Renewal */

/** @param {{ time: number }} batch */
export const batchRow = ({ time }) => [time / 1e3];

/** @param {Renewal} renewal */
export const renewalRow = ({ time, margin_ms, late_ms }) => [time / 1e3, margin_ms / 1e3, late_ms / 1e3];
