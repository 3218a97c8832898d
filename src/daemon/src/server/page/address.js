// @ts-check
// The selected range in the fragment of the page's address, so that a reload or a link shows it again:
// `#range=1d`, or `#since=2026-03-20T09:46:40Z&until=2026-03-20T10:00:00Z` if it is zoomed.
// A link can also bring a token, as `#token=TOKEN`. A browser sends the fragment neither to the server nor in a Referer.

/**
 * `period` is in milliseconds, and 0 stands for the default.
 * @typedef {{ period: number, zoomed: import('./range.js').Range | null }} Selection
 */

const PERIODS = new Map([
  ['5m', 300_000],
  ['1h', 3_600_000],
  ['1d', 86_400_000],
  ['30d', 2_592_000_000],
  ['all', Infinity],
]);

/** A date, then perhaps a time, and then perhaps a zone. A range consists of whole seconds, so a fraction is ignored. */
const TIME = /^(\d{4}-\d\d-\d\d)(?:T(\d\d:\d\d(?::\d\d)?)(?:\.\d+)?(Z|[+-]\d\d:\d\d)?)?$/;

/** The selection in the address. Parts that are not valid are ignored. @returns {Selection} */
export function readAddress() {
  const fields = readFields();
  const from = parseTime(fields.get('since'));
  const to = parseTime(fields.get('until'));
  return {
    period: PERIODS.get(fields.get('range') ?? '') ?? 0,
    zoomed: from >= 0 && from < to ? { from, to } : null,
  };
}

/** Puts a selection into the address, without adding to the history of the tab. @param {Selection} selection */
export function writeAddress({ period, zoomed }) {
  const fields = [...PERIODS].filter(([, length]) => length === period).map(([name]) => `range=${name}`);
  if (zoomed) fields.push(`since=${timeText(zoomed.from)}`, `until=${timeText(zoomed.to)}`);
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

/** Milliseconds since the epoch, or `NaN`. A time without a zone is in UTC, as for the commands. @param {string | null} text */
function parseTime(text) {
  const [, date, time = '00:00', zone = 'Z'] = text?.match(TIME) ?? [];
  return date ? Date.parse(`${date}T${time}${zone}`) : NaN;
}

/** @param {number} time milliseconds since the epoch */
const timeText = (time) => new Date(time).toISOString().replace('.000Z', 'Z');
