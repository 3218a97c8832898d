//! The *view*: a shared copy of everything that the daemon shows, such as the status, the newest
//! leases and the metrics.
//!
//! The event loop writes it, mostly through the `ViewUpdater`. The HTTP server and the progress
//! line in the terminal read it from other threads, so they never need the driver itself and can't
//! delay a renewal.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use leasehold_embed::clock::uptime;
use leasehold_exchange::stats::{Peer, TrafficCounts};
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, NodeName};
use leasehold_format::model::time::LocalTime;
use leasehold_metadata::catalog::tables::Tables;
use leasehold_metadata::outages::OutageRecord;
use leasehold_metadata::records::SizeRecord;
use leasehold_metadata::records::sizes::SizeSums;
use leasehold_metadata::reports::summary::SizeSummary;
use leasehold_metastorage::store::{Metastorage, Revision, StoreError};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{broadcast, watch};

use crate::history_pins::HistoryPins;
use crate::live_event::{LiveEvent, Renewal};
use crate::metrics::Metrics;
use crate::node_loads::{LoadWindows, NodeLoad, NodeLoads};
use crate::settings::ProcessSettings;
use crate::status::{FormatSample, Status};
use crate::timeline::Timeline;

/// Time by which an event loop must be late to count as standing still.
pub(crate) const MAX_STALL: Duration = Duration::from_secs(3);

/// An error message if an event loop that should have run at the [`uptime`] `due_at` is more than
/// [`MAX_STALL`] late. Otherwise `None`.
pub(crate) fn stall_error(due_at: LocalTime) -> Option<String> {
    let late = uptime() - due_at;
    (late > MAX_STALL).then(|| format!("the event loop has stood still for {} s", late.as_secs()))
}

/// Maximum number of events that are queued for a subscriber. A slower subscriber loses the oldest
/// ones.
const MAX_QUEUED_EVENTS: usize = 65_536;

/// Maximum number of renewals that are kept: one hour, at one renewal every 2.5 s.
const MAX_RENEWALS: usize = 1_440;

/// The state of the daemon for readers. They hold its locks only to copy a value, so the event loop
/// never waits for them.
pub struct View {
    status: RwLock<Status>,
    /// The [`uptime`] by which the event loop must have taken its next turn, microseconds.
    turn_due_at: AtomicU64,
    update: RwLock<Option<Arc<LeaseUpdate>>>,
    change_revisions: RwLock<ChangeRevisions>,
    tables: RwLock<Tables>,
    settings: RwLock<Arc<ProcessSettings>>,
    renewals: RwLock<VecDeque<Renewal>>,
    /// The sums of the batches that were stored since this process started.
    sizes: RwLock<SizeSums>,
    timeline: RwLock<Timeline>,
    open_outages: RwLock<Vec<Arc<OutageRecord>>>,
    exchange: RwLock<Arc<Exchange>>,
    loads: RwLock<LoadWindows>,
    safe_time: watch::Sender<Option<HybridTimestamp>>,
    events: broadcast::Sender<Arc<LiveEvent>>,
    /// Events that are held back until the store is synced, so that subscribers see nothing that a
    /// crash could undo. Used only if the store defers its syncs.
    unsynced_events: Mutex<Vec<Arc<LiveEvent>>>,
    metrics: Metrics,
    history_pins: HistoryPins,
    store: Arc<dyn Metastorage>,
}

/// The revisions at which leases changed last, other than by a prolongation.
#[derive(Debug, Default)]
struct ChangeRevisions {
    /// The first revision that this process has seen. Leases without an entry have not changed
    /// since.
    first_revision: Revision,
    by_group: GroupMap<Revision>,
}

impl ChangeRevisions {
    fn apply(&mut self, update: &LeaseUpdate) {
        if self.first_revision == 0 {
            self.first_revision = update.revision;
            return;
        }
        for change in update.changes.iter() {
            if let Some(lease) = &change.new {
                self.by_group.insert(lease.group, update.revision);
            } else if let Some(lease) = &change.old {
                self.by_group.remove(&lease.group);
            }
        }
    }
}

impl View {
    /// Creates a view with this status, and without leases, tables or events yet.
    pub fn new(store: Arc<dyn Metastorage>, status: Status) -> Self {
        Self {
            status: RwLock::new(status),
            turn_due_at: AtomicU64::new(LocalTime::MAX.micros()),
            update: RwLock::default(),
            change_revisions: RwLock::default(),
            tables: RwLock::default(),
            settings: RwLock::default(),
            renewals: RwLock::default(),
            sizes: RwLock::default(),
            timeline: RwLock::default(),
            open_outages: RwLock::default(),
            exchange: RwLock::default(),
            loads: RwLock::default(),
            safe_time: watch::Sender::default(),
            events: broadcast::Sender::new(MAX_QUEUED_EVENTS),
            unsynced_events: Mutex::default(),
            metrics: Metrics::default(),
            history_pins: HistoryPins::default(),
            store,
        }
    }

    /// A copy of the status. If the event loop stands still, the stored figures are out of date, so
    /// the copy has an error and counts all partitions as unknown.
    pub fn status(&self) -> Status {
        let mut status = self.status.read().clone();
        if let Some(stall) = self.stall() {
            status.error = Some(stall);
            status.served = 0;
            status.unknown = status.groups;
        }
        status
    }

    /// An error message if the event loop has not run for too long.
    pub(crate) fn stall(&self) -> Option<String> {
        let due_at = self.turn_due_at.load(Ordering::Relaxed);
        stall_error(LocalTime::from_micros(due_at))
    }

    /// Sets the time within which the event loop takes its next turn. If it does not, the status
    /// has an error.
    pub(crate) fn expect_turn_within(&self, time: Duration) {
        let due_at = uptime() + time;
        self.turn_due_at.store(due_at.micros(), Ordering::Relaxed);
    }

    /// Changes the status under its lock. Readers wait until `change` returns.
    pub fn update_status(&self, change: impl FnOnce(&mut Status)) {
        change(&mut self.status.write());
    }

    /// The newest stored leases; `None` before the first batch.
    pub fn leases(&self) -> Option<Arc<LeaseUpdate>> {
        self.update.read().clone()
    }

    /// Sets the newest stored leases, and advances the safe time to the time of their batch.
    pub fn set_leases(&self, update: Arc<LeaseUpdate>) {
        self.change_revisions.write().apply(&update);
        let time = update.time;
        *self.update.write() = Some(update);
        self.advance_safe_time(time);
    }

    /// The revisions at which the leases of these groups changed last, other than by a
    /// prolongation. For leases that have not changed since this process started, it is the first
    /// revision that the process has seen.
    pub(crate) fn change_revisions(&self, groups: impl Iterator<Item = GroupId>) -> Vec<Revision> {
        let revisions = self.change_revisions.read();
        let revision = |group| revisions.by_group.get(&group).copied();
        groups
            .map(|group| revision(group).unwrap_or(revisions.first_revision))
            .collect()
    }

    /// Advances the safe time: everything that was stored up to `time` is in the view.
    pub(crate) fn advance_safe_time(&self, time: HybridTimestamp) {
        self.safe_time.send_if_modified(|safe_time| {
            let is_newer = *safe_time < Some(time);
            if is_newer {
                *safe_time = Some(time);
            }
            is_newer
        });
    }

    /// Subscribes to the safe time, which is the time up to which everything that was stored is in
    /// the view. It is `None` before the first batch or heartbeat.
    pub(crate) fn safe_time(&self) -> watch::Receiver<Option<HybridTimestamp>> {
        self.safe_time.subscribe()
    }

    pub(crate) fn tables(&self) -> Tables {
        self.tables.read().clone()
    }

    /// Whether a partition exists, with or without a lease.
    pub(crate) fn has_group(&self, group: GroupId) -> bool {
        self.tables.read().contains(group)
    }

    pub(crate) fn set_tables(&self, tables: &Tables) {
        *self.tables.write() = tables.clone();
    }

    pub(crate) fn settings(&self) -> Arc<ProcessSettings> {
        self.settings.read().clone()
    }

    /// Replaces the settings that the server uses and shows.
    pub fn set_settings(&self, settings: Arc<ProcessSettings>) {
        *self.settings.write() = settings;
    }

    /// The newest `count` renewals, oldest first.
    pub fn renewals(&self, count: usize) -> Vec<Renewal> {
        let renewals = self.renewals.read();
        let skipped = renewals.len().saturating_sub(count);
        renewals.iter().skip(skipped).copied().collect()
    }

    /// Adds a stored renewal, and drops the oldest one if `MAX_RENEWALS` are kept already.
    pub(crate) fn add_renewal(&self, renewal: Renewal) {
        let mut renewals = self.renewals.write();
        if renewals.len() == MAX_RENEWALS {
            renewals.pop_front();
        }
        renewals.push_back(renewal);
    }

    /// The sizes of the batches that were stored since this process started.
    pub fn size_summary(&self) -> SizeSummary {
        SizeSummary::new(&self.sizes.read(), &[])
    }

    /// The latest measurement of the leases in three formats. Its times are replaced by the medians
    /// of all times that this process has stored in size records, which is how a report on the
    /// stored sizes calculates them.
    pub fn format_summary(&self) -> Option<FormatSample> {
        let mut sample = self.format_sample()?;
        let [naive, ..] = &sample.formats;
        let medians = self.sizes.read().median_times(naive.bytes?);
        for (format, (_, median)) in sample.formats.iter_mut().zip(medians.iter()) {
            if format.encode_us.is_some() && median.encode_us.is_some() {
                format.encode_us = median.encode_us;
                format.decode_us = median.decode_us;
            }
        }
        Some(sample)
    }

    /// Adds the size record of a stored batch.
    pub(crate) fn add_size_record(&self, row: &SizeRecord) {
        self.sizes.write().append(&row.into());
    }

    /// The latest sizes and times of the leases in three formats, from the `FormatSampler`.
    pub(crate) fn format_sample(&self) -> Option<FormatSample> {
        self.status.read().format_sample.clone()
    }

    pub(crate) fn set_format_sample(&self, sample: FormatSample) {
        self.update_status(|status| status.format_sample = Some(sample));
    }

    /// The events and the leases by holder of the last hour.
    pub(crate) fn timeline(&self) -> Timeline {
        self.timeline.read().clone()
    }

    /// Adds the present leases by holder to the timeline if they have changed, and removes what is
    /// too old.
    pub fn update_timeline(&self) {
        let status = self.status.read();
        self.timeline.write().update(&status);
    }

    /// The outages that have not ended, as this process knows them. The store may not have them
    /// yet.
    pub(crate) fn open_outages(&self) -> Vec<Arc<OutageRecord>> {
        self.open_outages.read().clone()
    }

    /// Replaces the open outages, and their number in the status.
    pub(crate) fn set_open_outages(&self, outages: Vec<Arc<OutageRecord>>) {
        self.update_status(|status| status.open_outages = outages.len() as u64);
        *self.open_outages.write() = outages;
    }

    /// The connected nodes and the traffic with them. The traffic counts, and in a simulation also
    /// the nodes, are updated only on request, so call `App::refresh_exchange` first.
    pub(crate) fn exchange(&self) -> Arc<Exchange> {
        self.exchange.read().clone()
    }

    /// Sets the peers and the traffic of the exchange.
    pub fn set_exchange(&self, peers: Vec<Peer>, counts: TrafficCounts) {
        self.replace_exchange(peers, Arc::new(counts));
    }

    /// Sets the peers of the exchange, and keeps its traffic.
    pub(crate) fn set_peers(&self, peers: Vec<Peer>) {
        self.replace_exchange(peers, Arc::clone(&self.exchange().counts));
    }

    fn replace_exchange(&self, mut peers: Vec<Peer>, counts: Arc<TrafficCounts>) {
        peers.sort_by(|a, b| a.name.cmp(&b.name));
        *self.exchange.write() = Arc::new(Exchange { peers, counts });
    }

    /// The latest known load of each node.
    pub fn loads(&self) -> Arc<NodeLoads> {
        Arc::clone(&self.loads.read().latest)
    }

    /// The loads as they were in the latest window that had requests. If none had any, the [latest
    /// ones](Self::loads).
    pub(crate) fn loads_with_requests(&self) -> Arc<NodeLoads> {
        let loads = self.loads.read();
        Arc::clone(loads.before_idle.as_ref().unwrap_or(&loads.latest))
    }

    /// Replaces the latest load of the node that `load` comes from.
    pub fn set_load(&self, load: NodeLoad) {
        self.loads.write().insert(load);
    }

    /// Marks the latest load of a node with the reason why a newer one could not be fetched.
    pub(crate) fn set_load_error(&self, node: &NodeName, error: &str) {
        let mut loads = self.loads.write();
        if let Some(load) = Arc::make_mut(&mut loads.latest).get_mut(node) {
            load.error = Some(error.to_owned());
        }
    }

    /// All events from now on.
    pub(crate) fn subscribe(&self) -> broadcast::Receiver<Arc<LiveEvent>> {
        self.events.subscribe()
    }

    /// Whether events have subscribers.
    pub fn has_subscribers(&self) -> bool {
        self.events.receiver_count() > 0
    }

    /// Sends an event to all subscribers, and adds it to the timeline unless it is about a lease or
    /// a batch.
    pub fn publish(&self, event: LiveEvent) {
        let event = Arc::new(event);
        if event.is_in_timeline() {
            let time = self.status.read().cluster_time();
            self.timeline.write().add_event(time, Arc::clone(&event));
        }
        if !self.store.defers_sync() {
            // Fails if there are no subscribers.
            let _ = self.events.send(event);
        } else if self.has_subscribers() {
            self.unsynced_events.lock().push(event);
        }
    }

    /// Makes everything durable that the view has shown so far, and sends the events that have
    /// waited for that. Call it after reading the view or the store, and before the result leaves
    /// the process. May block if the store [defers syncs](Metastorage::defers_sync), and does
    /// nothing otherwise.
    ///
    /// # Errors
    /// If the store has failed. The event loop then ends at its next write.
    pub fn sync_store(&self) -> Result<(), StoreError> {
        let mut events = self.unsynced_events.lock();
        self.store.sync()?;
        for event in events.drain(..) {
            let _ = self.events.send(event);
        }
        Ok(())
    }

    /// The counters and histograms for `/metrics`.
    pub const fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// The revisions that readers, such as a backup, protect from history compaction.
    pub const fn history_pins(&self) -> &HistoryPins {
        &self.history_pins
    }

    /// The store, to read from. Its methods may block.
    pub fn store(&self) -> &Arc<dyn Metastorage> {
        &self.store
    }
}

/// The exchange of packets between the placement driver and nodes; empty if no node uses it.
#[derive(Debug, Default)]
pub(crate) struct Exchange {
    /// The nodes that have connected, sorted by name.
    pub peers: Vec<Peer>,
    /// Traffic since this process started.
    pub counts: Arc<TrafficCounts>,
}
