// @ts-check
// The selected range in the fragment of the page's address, so that a reload or a link shows it again:
// `#range=1d`, or `#since=2026-03-20T09:46:40Z&until=2026-03-20T10:00:00Z` if it is zoomed.
// A link can also bring a token, as `#token=TOKEN`. A browser sends the fragment neither to the server nor in a Referer.

/**
 * The ends of a zoomed range as the user has written them. Only the server reads them, so they mean the same as for the
 * commands. At least one is given.
 * @typedef {{ since?: string, until?: string }} Bounds
 */

/**
 * `period` is in milliseconds, and 0 stands for the default.
 * @typedef {{ period: number, bounds: Bounds | null }} Selection
 */

const PERIODS = new Map([
  ['5m', 300_000],
  ['1h', 3_600_000],
  ['1d', 86_400_000],
  ['30d', 2_592_000_000],
  ['all', Infinity],
]);

/** The selection in the address. @returns {Selection} */
export function readAddress() {
  const fields = readFields();
  const range = fields.get('range') ?? '';
  // Any other duration, as in `#range=10m`, is a range that began so long ago.
  const since = fields.get('since') || (PERIODS.has(range) ? '' : range);
  const until = fields.get('until');
  return {
    period: PERIODS.get(range) ?? 0,
    bounds: since || until ? { ...(since && { since }), ...(until && { until }) } : null,
  };
}

/** Puts a selection into the address, without adding to the history of the tab. @param {Selection} selection */
export function writeAddress({ period, bounds }) {
  const fields = [...PERIODS].filter(([, length]) => length === period).map(([name]) => `range=${name}`);
  for (const [name, text] of Object.entries(bounds ?? {})) {
    fields.push(`${name}=${encodeURIComponent(text).replaceAll('%3A', ':')}`);
  }
  writeFields(fields);
}

/** Returns the token of the address, and removes it from the address bar and the tab's history. */
export function takeTokenFromAddress() {
  const token = readFields().get('token');
  if (token !== null) writeFields(location.hash.slice(1).split('&').filter((field) => !field.startsWith('token=')));
  return token;
}

/** In a token and in the offset of a zone, a plus sign does not stand for a space. */
const readFields = () => new URLSearchParams(location.hash.slice(1).replaceAll('+', '%2B'));

/** @param {string[]} fields each as `name=value` */
function writeFields(fields) {
  const address = new URL(location.href);
  address.hash = fields.join('&');
  history.replaceState(null, '', address);
}
