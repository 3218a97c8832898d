// @ts-check
// The headline: how much the stored batches save, and the health of the cluster.

import { cluster, clusterTime, isDriver, isOutage } from './cluster.js';
import { create, element, setText, updateList } from './dom.js';
import { bytes, clock, comparison, count, dateAndClock, duration, plural, seconds, sentence } from './format.js';
import { loaded } from './history.js';
import { unservedPeriods } from './recent-outages.js';
import { onChange } from './redraw.js';

/** The headline mentions an outage for this long after its end, milliseconds of cluster time. */
const RECENT = 300_000;

/** A real driver sees a partition that changes its holder as planned unserved for less than this, milliseconds. */
const MAX_PLANNED = 2_000;

/** @typedef {{ level: 'good' | 'busy' | 'warn' | 'bad', title: string, details: string }} Summary */

export function startHeadline() {
  onChange(['history'], updateSaving);
  onChange(['status', 'connection', 'outages'], updateHealth);
  onChange(['status', 'clock'], updateClock, 100);
  // These texts count seconds. The timer also updates the title of a hidden tab, which draws no frames.
  setInterval(() => (isOutdated() || document.hidden) && updateHealth(), 1_000);
  setInterval(updateOutageTime, 100);
}

const isOutdated = () => cluster.connection.state === 'lost' || cluster.staleSince !== null;

/** Compares everything that was stored in the selected range with the naive format. */
function updateSaving() {
  const summary = loaded.sizes?.summary;
  const damage = loaded.sizes?.damaged ? 'Batches are missing, because their size records were damaged.' : '';
  if (!summary?.rows) {
    setText(element('saving'), summary ? 'No batches in this range' : 'Sizes unknown');
    setText(element('saving-details'), damage);
    return;
  }
  const { rows, stored_bytes: stored, naive_bytes: naive } = summary;
  const saving = comparison(stored, naive);
  const length = Math.round(((summary.last_time ?? 0) - (summary.first_time ?? 0)) / 1e3) * 1e3;
  const batches = `${plural(rows, 'batch')} of leases${length > 0 ? ` in ${duration(length)}` : ''}`;
  const formats = summary.stored_as.filter((form) => form !== 'delta').join(' and ');
  const forms = [formats, summary.stored_as.includes('delta') && 'deltas'].filter(Boolean).join(' with ');
  setText(element('saving'), saving ? `${saving} than naive` : 'About as large as naive');
  const details = `${batches}, stored as ${forms}: ${bytes(stored)} instead of ${bytes(naive)}`;
  setText(element('saving-details'), damage ? `${details}. ${damage}` : details);
}

/** Shows how long the present outage has lasted. Not in the headline itself, which screen readers repeat. */
function updateOutageTime() {
  const period = isPlannedMove() || cluster.status?.unknown || isOutdated() ? null : presentPeriod();
  setText(element('outage-time'), period ? `for ${seconds(Math.max(0, clusterTime() - period.from))}` : '');
}

/** Since when partitions have been unserved without a break, and in how many outages. `null` if there is no outage. */
function presentPeriod() {
  const outage = cluster.status?.outage;
  if (!outage || !isOutage()) return null;
  const periods = unservedPeriods(outage.from);
  return { from: Math.min(outage.from, periods[0]?.from ?? Infinity), outages: periods.flatMap((period) => period.outages).length };
}

function updateHealth() {
  const { level, title, details } = summarize();
  document.documentElement.dataset.level = level;
  document.documentElement.dataset.outdated = String(isOutdated());
  setText(element('health'), title);
  setText(element('health-details'), details);
  const problems = furtherProblems(`${title} ${details}`);
  updateList(element('problems'), problems.length, () => create('li'), (item, i) => setText(item, problems[i]));
  const pageTitle = `${level === 'good' ? '' : `${title} · `}leasehold`;
  if (document.title !== pageTitle) document.title = pageTitle;
}

/**
 * The problems of the status that the summary does not mention, so that no problem hides another one.
 * @param {string} summary its whole text
 */
function furtherProblems(summary) {
  const { status } = cluster;
  if (!status || isOutdated()) return [];
  const warnings = status.warnings.map((warning) => [warning.summary, warning.details]);
  const problems = [[status.error], [status.store_error === status.error ? null : status.store_error], ...warnings, [describeFailedNodes(status.nodes)]];
  const isMissing = (/** @type {string | null} */ text) => text && !summary.toLowerCase().includes(text.toLowerCase());
  return problems.filter((texts) => texts.some(isMissing)).map((texts) => texts.filter(Boolean).join(': '));
}

/** The most severe problem, or that there is none. @returns {Summary} */
function summarize() {
  const { status, connection } = cluster;
  if (connection.state === 'lost') {
    const seconds = Math.max(0, Math.ceil((connection.retryAt - Date.now()) / 1e3));
    const next = seconds > 0 ? `next attempt in ${seconds}s` : 'connecting';
    const title = `No connection since ${clock(connection.since)}`;
    return { level: 'bad', title, details: `${sentence(connection.reason)}; ${next}. The data below is outdated.` };
  }
  if (!status) return { level: 'busy', title: 'Connecting', details: '' };
  if (cluster.staleSince !== null) {
    const silence = duration(Math.floor((Date.now() - cluster.staleSince) / 1e3) * 1e3);
    const details = `The server has not answered for ${silence}. The data below is outdated.`;
    return { level: 'bad', title: `Stale since ${clock(cluster.staleSince)}`, details };
  }
  const { groups, served, unknown } = status;
  const overlapping = presentPeriod()?.outages ?? 0;
  const overlap = overlapping > 1 && `${overlapping} overlapping outages`;
  const nodes = describeFailedNodes(status.nodes);
  const error = sentence(status.error ?? '');
  if (isDriver() && status.nodes.length === 0) {
    return { level: status.store_error ? 'bad' : 'busy', title: 'Waiting for nodes', details: 'Start them with “leasehold node --name NAME --driver URL”' };
  }
  if (unknown > 0) {
    const missing = groups - served - unknown;
    const details = [error, overlap, nodes, `${count(served)} served`].filter(Boolean).join('; ');
    if (missing > 0) return { level: 'bad', title: `${plural(missing, 'partition')} not served, ${count(unknown)} unknown`, details };
    return { level: error ? 'bad' : 'warn', title: `${plural(unknown, 'partition')} unknown`, details };
  }
  if (isPlannedMove()) {
    const title = `${count(served)} of ${plural(groups, 'partition')} served`;
    return { level: 'busy', title, details: 'The others are changing their leaseholder' };
  }
  const lost = status.without_candidate;
  if (isOutage() || lost > 0) {
    const title = `${plural(groups - served, 'partition')} not served`;
    const reasons = [error, overlap, lost > 0 && `${plural(lost, 'partition')} without a replica that is up`, nodes];
    const progress = status.warnings.length > 0 ? '' : 'New leases are being granted';
    return { level: 'bad', title, details: reasons.filter(Boolean).join('; ') || progress };
  }
  if (error) return { level: 'bad', title: error, details: `${plural(served, 'partition')} still served` };
  const [warning] = status.warnings;
  if (served < groups && !warning?.is_critical) {
    const details = `${count(served)} of ${plural(groups, 'partition')} served${nodes && `; ${nodes}`}`;
    return { level: 'busy', title: status.first_all_served ? 'Granting leases' : 'Granting the first leases', details };
  }
  const share = groups === 0 ? 'No partitions' : `${served < groups ? `${count(served)} of` : 'All'} ${plural(groups, 'partition')} served`;
  if (warning) {
    const details = `${warning.details ? `${sentence(warning.details).replace(/\.$/, '')}. ` : ''}${share}${describeRecentOutages(status)}`;
    return { level: warning.is_critical ? 'bad' : 'warn', title: sentence(warning.summary), details };
  }
  const last = describeRecentOutages(status);
  if (nodes) return { level: 'warn', title: nodes, details: share + last };
  const details = `${plural(status.nodes.length, 'node')}, ${plural(status.tables, 'table')}${last}`;
  return { level: 'good', title: share, details };
}

/** A sentence to append about the outages that have ended recently, if any. @param {import('./cluster.js').Status} status */
function describeRecentOutages({ outage, time, groups }) {
  const periods = unservedPeriods(time - RECENT);
  const outages = periods.flatMap((period) => period.outages);
  if (outages.length === 0) {
    // A real driver can see unserved partitions without recording an outage, or before it does so.
    if (!outage?.to || time >= outage.to + RECENT || (isDriver() && outage.longest_ms < MAX_PLANNED)) return '';
    const length = `${outage.is_upper_bound ? 'at most ' : ''}${seconds(outage.longest_ms)}`;
    return `. ${describeUnserved(outage.groups)} for ${length} until ${clock(outage.to)}`;
  }
  const partitions = outages.reduce((sum, it) => sum + it.partitions, 0);
  // Several outages can affect the same partition, so their sum is an upper bound.
  const effect = outages.length === 1
    ? describeUnserved(partitions)
    : `${plural(outages.length, 'outage')} affected up to ${plural(Math.min(groups, partitions), 'partition')}`;
  const about = outages.every((it) => it.is_measured) ? '' : 'about ';
  const length = seconds(periods.reduce((sum, { from, to }) => sum + to - from, 0));
  return `. ${effect} for ${about}${length}${periods.length > 1 ? ' in all,' : ''} until ${clock(periods[periods.length - 1].to)}`;
}

/** @param {number} partitions */
const describeUnserved = (partitions) => `${plural(partitions, 'partition')} ${partitions === 1 ? 'was' : 'were'} not served`;

/** Whether a real driver's partitions seem to be unserved only because they change their holder. A simulation knows that, and reports no outage. */
export function isPlannedMove() {
  const { status } = cluster;
  if (!isDriver() || !status?.outage || !isOutage() || status.error) return false;
  return status.outage.longest_ms < MAX_PLANNED && status.nodes.every((node) => node.state === 'up');
}

/** @param {import('./cluster.js').NodeStatus[]} nodes */
function describeFailedNodes(nodes) {
  const states = /** @type {const} */ ([['down', 'down'], ['unknown', 'not reporting'], ['paused', 'paused'], ['cut-off', 'cut off'], ['service-down', 'without a healthy service'], ['wrong-clock', 'up with a wrong clock']]);
  const parts = states.flatMap(([state, text]) => {
    const names = nodes.filter((node) => node.state === state).map(({ name }) => name);
    if (names.length === 0) return [];
    const subject = names.length > 3 ? `${names.length} nodes` : names.join(', ');
    return [`${subject} ${names.length > 1 ? 'are' : 'is'} ${text}`];
  });
  return parts.join('; ');
}

function updateClock() {
  const { status, speed } = cluster;
  if (!status) return;
  const shownSpeed = status.speed === 'max' ? `full speed${speed ? ` (${count(speed)}×)` : ''}` : `speed ${status.speed}`;
  const time = dateAndClock(clusterTime());
  setText(element('clock'), `Revision ${count(status.revision)} · ${time}${isDriver() ? '' : ` · simulated at ${shownSpeed}`}`);
}
