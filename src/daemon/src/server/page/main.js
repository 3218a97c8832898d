// @ts-check
// Entry point of the dashboard. Loads the current state, then follows the event stream. Loads the state again after
// missed events.

import { getJson, rethrowOwnError } from './api.js';
import { startBucketCharts } from './bucket-charts.js';
import { startCharts } from './chart.js';
import { cluster, isDriver, updateTime } from './cluster.js';
import { addEarlierEvents, addEvent } from './events.js';
import { startExchange } from './exchange.js';
import { startFormats } from './formats.js';
import { startHeadline } from './headline.js';
import { addOutage, expireHistory, startHistory } from './history.js';
import { startHolderChart } from './holder-chart.js';
import { loadHolders } from './holders.js';
import { startLoad } from './load.js';
import { startMap } from './map.js';
import { startMarginChart } from './margin-chart.js';
import { startNodes } from './nodes.js';
import { startOutages } from './outages.js';
import { applyEvent, reload, removeHolder } from './partitions.js';
import { startPeakDialog } from './peak-dialog.js';
import { startPeaks } from './peak-marks.js';
import { startRange } from './range.js';
import { startRecentOutages } from './recent-outages.js';
import { notify } from './redraw.js';
import { startSelection } from './selection.js';
import { startSettings } from './settings.js';
import { refreshStatus } from './status.js';
import { startStoreForm } from './store-form.js';
import { followEvents } from './stream.js';
import { startTerms } from './terms.js';
import { startTheme } from './theme.js';
import { batches, batchRow, MAX_RENEWALS, renewalRow, renewals } from './time-series.js';
import { startTimeline } from './timeline.js';
import { startToken } from './token.js';

/** Returns a function that calls `action` after a delay. Calls during the delay have no effect. @param {() => void} action @param {number} delay */
function debounce(action, delay) {
  let timer = 0;
  return () => {
    timer ||= window.setTimeout(() => {
      timer = 0;
      action();
    }, delay);
  };
}

const refreshStatusSoon = debounce(refreshStatus, 100);
const loadRecentSoon = debounce(loadRecent, 3_000);

/** Loads all partitions, and the last hour. */
async function loadRecent() {
  reload();
  expireHistory();
  try {
    const [{ rows }, last, timeline, scenario] = await Promise.all([
      getJson('v1/batches?last=3000'),
      getJson(`v1/renewals?last=${MAX_RENEWALS}`),
      getJson('v1/timeline'),
      getJson('v1/scenario'),
    ]);
    batches.load(rows.map(batchRow));
    renewals.load(last.renewals.map(renewalRow));
    loadHolders(timeline);
    addEarlierEvents(timeline.events);
    addEarlierEvents(rows.map((/** @type {object} */ row) => ({ ...row, event: 'stored' })));
    cluster.timings = scenario.timings;
    cluster.isBalanced = scenario.balance.by !== 'off';
    notify('batches', 'events');
  } catch (error) {
    rethrowOwnError(error);
    // After a lost connection, the next event stream causes another attempt.
    if (cluster.connection.state === 'live') loadRecentSoon();
  }
}

/** @param {any} event */
function onEvent(event) {
  if (event.time) updateTime(event.time);
  switch (event.event) {
    case 'elected':
    case 'expired':
      return applyEvent(event);
    case 'granted':
    case 'denied':
      return;
    case 'stored':
      batches.push(batchRow(event));
      if (event.renewal) renewals.push(renewalRow(event.renewal));
      notify('batches');
      break;
    case 'outage':
      addOutage(event);
      break;
    case 'lagged':
      renewals.isComplete = false;
      reload();
      loadRecentSoon();
      break;
    case 'settings-changed':
      loadRecentSoon();
      break;
    case 'node-down':
      // A node process that is down for a driver may still serve.
      if (isDriver()) reload();
      else removeHolder(event.name);
      break;
  }
  addEvent({ time: cluster.time, ...event });
  notify('events');
  if (event.event !== 'stored') refreshStatusSoon();
}

startToken();
startTheme();
startTerms();
startHeadline();
startRange();
startHistory();
startOutages();
startRecentOutages();
startCharts();
startFormats();
startPeaks();
startPeakDialog();
startMarginChart();
startBucketCharts();
startHolderChart();
startTimeline();
startMap();
startSelection();
startNodes();
startSettings();
startStoreForm();
startLoad();
startExchange();
refreshStatus();
followEvents({
  onEvent,
  onOpen() {
    cluster.connection = { state: 'live', since: Date.now(), retryAt: 0, reason: '' };
    notify('connection');
    // Another server may have the address now, and a request over the broken connection may never get an answer.
    refreshStatus();
    loadRecent();
  },
  onClose(retryAt, reason) {
    const since = cluster.connection.state === 'lost' ? cluster.connection.since : (cluster.staleSince ?? Date.now());
    cluster.connection = { state: 'lost', since, retryAt, reason };
    renewals.isComplete = false;
    notify('connection');
  },
});
