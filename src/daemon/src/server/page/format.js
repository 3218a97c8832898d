// @ts-check
// Numbers and times as text.

const whole = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });
const compactFormat = new Intl.NumberFormat('en', { notation: 'compact' });
const clockTime = new Intl.DateTimeFormat('en-GB', { timeStyle: 'medium' });
const minute = new Intl.DateTimeFormat('en-GB', { timeStyle: 'short' });
const dayOfYear = new Intl.DateTimeFormat('en-GB', { day: 'numeric', month: 'short' });
const day = new Intl.DateTimeFormat('en-GB', { dateStyle: 'medium' });

/** 25,000 @param {number} n */
export const count = (n) => whole.format(n);

/** 500K, 1M @param {number} n */
export const compact = (n) => compactFormat.format(n);

/** `1 node`, `3 nodes` @param {number} n @param {string} noun */
export const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? '' : 's'}`;

/** 22 B, 8.26 kB @param {number} n */
export function bytes(n) {
  const unit = [1e3, 1e6, 1e9, 1e12, 1e15].filter((size) => n >= size).length;
  return `${short.format(n / 1e3 ** unit)} ${['B', 'kB', 'MB', 'GB', 'TB', 'PB'][unit]}`;
}

/** 14:03:05 in the time zone of the browser. @param {number} ms since the epoch */
export const clock = (ms) => clockTime.format(ms);

/** 17 Dec 2026 @param {number} ms since the epoch */
export const date = (ms) => day.format(ms);

/** 17 Dec 14:03:05 @param {number} ms since the epoch */
export const dayAndClock = (ms) => `${dayOfYear.format(ms)} ${clock(ms)}`;

/** A label of a time axis: 14:03:05, 14:03, or 17 Dec at midnight. @param {number} ms @param {boolean} withSeconds */
export function tick(ms, withSeconds) {
  if (withSeconds) return clock(ms);
  return minute.format(ms) === '00:00' ? dayOfYear.format(ms) : minute.format(ms);
}

/** Two times, with less detail if they are far apart: 17 Nov to 17 Dec 2026 @param {number} from @param {number} to */
export function timeRange(from, to) {
  if (to - from > 7 * 86400e3) return `${(to - from > 300 * 86400e3 ? day : dayOfYear).format(from)} to ${date(to)}`;
  const time = to - from > 600e3 ? minute : clockTime;
  const lastDay = date(from) === date(to) ? '' : `${dayOfYear.format(to)} `;
  return `${dayOfYear.format(from)} ${time.format(from)} to ${lastDay}${time.format(to)}`;
}

/** 3 ms, 2.5 s, 4 min, 3.1 h, 12 days @param {number} ms */
export function duration(ms) {
  const size = Math.abs(ms);
  if (size < 1e3) return `${short.format(ms)} ms`;
  if (size < 60e3) return `${(ms / 1e3).toFixed(size < 10e3 ? 2 : 0)} s`;
  if (size < 3600e3) return `${short.format(ms / 60e3)} min`;
  if (size < 48 * 3600e3) return `${short.format(ms / 3600e3)} h`;
  return `${short.format(ms / 86400e3)} days`;
}

/** 412 µs, 1.35 ms @param {number} us */
export const micros = (us) => (us < 1e3 ? `${short.format(us)} µs` : duration(us / 1e3));

/** A duration with less detail: 7.9 s, 4 min @param {number} ms */
export const seconds = (ms) => (ms < 60e3 ? `${(ms / 1e3).toFixed(1)} s` : duration(ms));

/** A time relative to another one: −1.20 s, +127.00 s, +3.1 h @param {number} ms */
export function offset(ms) {
  const size = Math.abs(ms);
  return `${ms < 0 ? '−' : ms > 0 ? '+' : ''}${size < 1e6 ? `${(size / 1e3).toFixed(2)} s` : duration(size)}`;
}

/** 61 %, <1 % @param {number} share 0 to 1 */
export const percent = (share) => `${share < 0.01 ? '<1' : whole.format(100 * share)} %`;

/** With a capital first letter. @param {string} text */
export const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** 1, 1/29.1, 1/201,137 @param {number} small @param {number} large */
export function ratio(small, large) {
  if (small <= 0 || large <= 0) return '–';
  const times = large / small;
  if (times < 1.005) return short.format(1 / times);
  return `1/${times < 100 ? short.format(times) : count(times)}`;
}

/** A node's name that fits beside a chart. Names often differ at the start or at the end. @param {string} name */
export const shortName = (name) => (name.length > 12 ? `${name.slice(0, 7)}…${name.slice(-4)}` : name);
