// @ts-check
// Numbers and times as text.

const whole = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });
const compactFormat = new Intl.NumberFormat('en', { notation: 'compact' });
/** All times are in UTC, like those of the commands. @param {Intl.DateTimeFormatOptions} options */
const utc = (options) => new Intl.DateTimeFormat('en-GB', { ...options, timeZone: 'UTC' });
const clockTime = utc({ timeStyle: 'medium' });
const minute = utc({ timeStyle: 'short' });
const dayOfYear = utc({ day: 'numeric', month: 'short' });
const day = utc({ dateStyle: 'medium' });

/** 25,000 @param {number} n */
export const count = (n) => whole.format(n);

/** 500K, 1M @param {number} n */
export const compact = (n) => compactFormat.format(n);

/** `1 node`, `3 nodes` @param {number} n @param {string} noun */
export const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? '' : noun.endsWith('ch') ? 'es' : 's'}`;

/** 22 B, 8.26 kB @param {number} n */
export function bytes(n) {
  const unit = [1e3, 1e6, 1e9, 1e12, 1e15].filter((size) => n >= size).length;
  return `${short.format(n / 1e3 ** unit)} ${['B', 'kB', 'MB', 'GB', 'TB', 'PB'][unit]}`;
}

/** 14:03:05 UTC @param {number} ms since the epoch */
export const clock = (ms) => `${clockTime.format(ms)} UTC`;

/** 17 Dec 14:03:05 UTC @param {number} ms since the epoch */
export const dayAndClock = (ms) => `${dayOfYear.format(ms)} ${clock(ms)}`;

/** 17 Dec 2026, 14:03:05 UTC @param {number} ms since the epoch */
export const dateAndClock = (ms) => `${day.format(ms)}, ${clock(ms)}`;

/**
 * A label of a time axis: 14:03:05, 14:03, or 17 Dec at midnight. The axis names the zone once, at its end.
 * @param {number} ms @param {boolean} withSeconds
 */
export function tick(ms, withSeconds) {
  if (withSeconds) return clockTime.format(ms);
  return minute.format(ms) === '00:00' ? dayOfYear.format(ms) : minute.format(ms);
}

/** Two times, exact to the second: 17 Dec 14:00 to 14:30 UTC @param {number} from @param {number} to */
export function timeRange(from, to) {
  const time = from % 60e3 === 0 && to % 60e3 === 0 ? minute : clockTime;
  const date = to - from > 300 * 86400e3 ? day : dayOfYear;
  const lastDay = day.format(from) === day.format(to) ? '' : `${date.format(to)} `;
  return `${date.format(from)} ${time.format(from)} to ${lastDay}${time.format(to)} UTC`;
}

/** The two largest units, as the commands print them: 850ms, 2.5s, 4h 35m, 7d 1h @param {number} ms @returns {string} */
export function duration(ms) {
  if (ms < 0) return `−${duration(-ms)}`;
  if (ms < 999.5) return `${short.format(ms)}ms`;
  if (ms < 59_950) return `${short.format(ms / 1e3)}s`;
  const total = Math.round(ms / 1e3);
  const values = [total / 86400, (total / 3600) % 24, (total / 60) % 60, total % 60].map(Math.floor);
  const first = values.findIndex((value) => value > 0);
  return [first, first + 1].filter((i) => values[i] > 0).map((i) => `${values[i]}${'dhms'[i]}`).join(' ');
}

/** A measured time: 412 µs, 1.35 ms @param {number} us */
export const micros = (us) => (us < 999.5 ? `${short.format(us)} µs` : `${short.format(us / 1e3)} ms`);

/** A duration whose width stays the same while it counts up: 7.0s, 7.9s @param {number} ms */
export const seconds = (ms) => (ms < 60e3 ? `${(ms / 1e3).toFixed(1)}s` : duration(ms));

/** A time relative to another one: −1.2s, +2m 7s @param {number} ms */
export const offset = (ms) => `${ms > 0 ? '+' : ''}${duration(ms)}`;

/** 61 %, <1 % @param {number} share 0 to 1 */
export const percent = (share) => `${share < 0.01 ? '<1' : whole.format(100 * share)} %`;

/** With a capital first letter. @param {string} text */
export const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** A ratio of at least 1, with two or three digits: 4.5×, 29×, 42,500× @param {number} ratio */
const factor = (ratio) => `${ratio < 9.95 ? ratio.toFixed(1) : short.format(Math.round(ratio))}×`;

/**
 * Compares a value with a reference: `29× smaller`. Empty if they differ by less than 5 %.
 * @param {number} value @param {number} reference @param {string} [less] @param {string} [more]
 */
export function comparison(value, reference, less = 'smaller', more = 'larger') {
  if (reference >= 1.05 * value) return `${factor(reference / value)} ${less}`;
  return value >= 1.05 * reference ? `${factor(value / reference)} ${more}` : '';
}

/** A node's name that fits beside a chart. Names often differ at the start or at the end. @param {string} name */
export const shortName = (name) => (name.length > 12 ? `${name.slice(0, 7)}…${name.slice(-4)}` : name);
