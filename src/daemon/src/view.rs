//! The read view: everything that the server and the live line show of the daemon.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use leasehold_embed::clock::uptime;
use leasehold_exchange::stats::{Peer, TrafficCounts};
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::identity::ClusterIdentity;
use leasehold_format::model::ids::{AvailabilityZone, GroupId, NodeId, NodeName};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::time::{ClusterTime, LocalTime, as_millis};
use leasehold_metadata::catalog::members::MemberState;
use leasehold_metadata::catalog::settings::StoreSettings;
use leasehold_metadata::catalog::tables::Tables;
use leasehold_metadata::outages::{Outage, OutageRecord};
use leasehold_metadata::records::SizeRecord;
use leasehold_metadata::records::sizes::{SizeSummary, SizeSums};
use leasehold_metastorage::store::{Metastorage, Revision, StoreError};
use leasehold_sketch::statistics::KeySnapshot;
use parking_lot::{Mutex, RwLock};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, broadcast, watch};

use crate::metrics::Metrics;
use crate::settings::ProcessSettings;

/// Time by which an event loop must be late to count as standing still.
pub(crate) const MAX_STALL: Duration = Duration::from_secs(3);

/// The error of an event loop whose turn was due at this [`uptime`], if it stands still.
pub(crate) fn stall_error(due_at: LocalTime) -> Option<String> {
    let late = uptime() - due_at;
    (late > MAX_STALL).then(|| format!("the event loop has stood still for {} s", late.as_secs()))
}

/// Maximum number of events that are queued for a subscriber. A slower subscriber loses the oldest
/// ones.
const MAX_QUEUED_EVENTS: usize = 65_536;

/// Maximum number of renewals that are kept: one hour, at one renewal every 2.5 s.
const MAX_RENEWALS: usize = 1_440;

/// Period of the [`Timeline`], in cluster time.
const TIMELINE_PERIOD: Duration = Duration::from_secs(3_600);

/// Maximum number of events in the timeline.
const MAX_TIMELINE_EVENTS: usize = 1_000;

/// Minimum time between two [`HolderCounts`], in cluster time.
const HOLDER_COUNTS_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of values in all [`HolderCounts`]. It limits their number only for more than 138
/// nodes.
const MAX_HOLDER_VALUES: usize = 500_000;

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
    /// Events that wait for the next sync of a store that defers it.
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

/// The reported loads of the nodes.
#[derive(Debug, Default)]
struct LoadWindows {
    latest: Arc<NodeLoads>,
    /// The newest window in which any node had requests.
    window_with_requests: Option<u64>,
    /// `latest` as it was in that window, once a later window without requests is reported.
    before_idle: Option<Arc<NodeLoads>>,
}

impl LoadWindows {
    fn insert(&mut self, load: NodeLoad) {
        let report = &load.snapshot.load;
        let window = Some(report.window);
        if !report.costs.is_empty() && window >= self.window_with_requests {
            self.window_with_requests = window;
            self.before_idle = None;
        } else if self.window_with_requests.is_some() && window > self.window_with_requests {
            self.before_idle
                .get_or_insert_with(|| Arc::clone(&self.latest));
        }
        Arc::make_mut(&mut self.latest).insert(report.node.name.clone(), load);
    }
}

impl View {
    /// A view of a store that has only a status yet.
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

    /// The status of the daemon.
    pub fn status(&self) -> Status {
        let mut status = self.status.read().clone();
        if let Some(stall) = self.stall() {
            status.error = Some(stall);
            status.served = 0;
            status.unknown = status.groups;
        }
        status
    }

    /// The error of the event loop, if it stands still.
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

    /// Changes the status.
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

    /// The safe time, and its changes.
    pub(crate) fn safe_time(&self) -> watch::Receiver<Option<HybridTimestamp>> {
        self.safe_time.subscribe()
    }

    /// The tables and zones.
    pub(crate) fn tables(&self) -> Tables {
        self.tables.read().clone()
    }

    /// Whether a partition exists, with or without a lease.
    pub(crate) fn has_group(&self, group: GroupId) -> bool {
        self.tables.read().contains(group)
    }

    /// Sets the tables and zones.
    pub(crate) fn set_tables(&self, tables: &Tables) {
        *self.tables.write() = tables.clone();
    }

    /// The present settings.
    pub(crate) fn settings(&self) -> Arc<ProcessSettings> {
        self.settings.read().clone()
    }

    /// Replaces the settings.
    pub fn set_settings(&self, settings: Arc<ProcessSettings>) {
        *self.settings.write() = settings;
    }

    /// The newest `count` renewals, oldest first.
    pub fn renewals(&self, count: usize) -> Vec<Renewal> {
        let renewals = self.renewals.read();
        let skipped = renewals.len().saturating_sub(count);
        renewals.iter().skip(skipped).copied().collect()
    }

    /// Adds a stored renewal.
    pub(crate) fn add_renewal(&self, renewal: Renewal) {
        let mut renewals = self.renewals.write();
        if renewals.len() == MAX_RENEWALS {
            renewals.pop_front();
        }
        renewals.push_back(renewal);
    }

    /// The sizes of the batches that were stored since this process started.
    pub fn size_summary(&self) -> SizeSummary {
        SizeSummary::from(&*self.sizes.read())
    }

    /// Adds the size record of a stored batch.
    pub(crate) fn add_size_record(&self, row: &SizeRecord) {
        self.sizes.write().append(&row.into());
    }

    /// The latest sample of the formats.
    pub(crate) fn format_sample(&self) -> Option<FormatSample> {
        self.status.read().format_sample.clone()
    }

    /// Shows a sample of the formats in the status.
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

    /// Sets the outages that have not ended.
    pub(crate) fn set_open_outages(&self, outages: Vec<Arc<OutageRecord>>) {
        self.update_status(|status| status.open_outages = outages.len() as u64);
        *self.open_outages.write() = outages;
    }

    /// The exchange with nodes. Its traffic, and the peers of a simulation, are those of the last
    /// request for them.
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

    /// Sets the load of a node.
    pub fn set_load(&self, load: NodeLoad) {
        self.loads.write().insert(load);
    }

    /// Sets why there is no newer load of a node.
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

    /// The metrics.
    pub const fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// The pins of readers of the store's history.
    pub const fn history_pins(&self) -> &HistoryPins {
        &self.history_pins
    }

    /// The store, to read from. Its methods may block.
    pub fn store(&self) -> &Arc<dyn Metastorage> {
        &self.store
    }
}

/// The status of the daemon. Counts and totals start with the process.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Status {
    /// Version of leasehold.
    pub version: String,
    /// Process id.
    pub pid: u32,
    /// URL of the server.
    pub url: String,
    /// Why the cluster is degraded, if it is.
    pub error: Option<String>,
    /// Why this process can't use the store now.
    pub store_error: Option<String>,
    /// Why the active driver grants no new leases now, and for how long, if it waits for leases
    /// that the store may have lost.
    pub lease_wait: Option<String>,
    /// Kind of the store: `sled`, `memory` or `etcd`.
    pub store: String,
    /// Data directory, if the store has one.
    pub data: Option<String>,
    /// Format of new batches. In the layout `delta`, it is the format of the snapshots.
    pub format: String,
    /// Layout of the store: `full` or `delta`.
    #[schemars(extend("enum" = ["full", "delta"]))]
    pub layout: String,
    /// A batch is stored in full if it would be the delta with this number. Successive renewals
    /// count as one delta.
    pub snapshot_every: u64,
    /// Speed of cluster time: a factor, or `max`.
    pub speed: String,
    /// Seed of the cluster.
    pub seed: u64,
    /// Cluster time, milliseconds since the Unix epoch.
    pub time: u64,
    /// Cluster time since the start, milliseconds.
    pub elapsed_ms: u64,
    /// Revision of the stored batch.
    pub revision: u64,
    /// Number of tables.
    pub tables: u64,
    /// Partitions that should have a lease.
    pub groups: u64,
    /// Leases in the stored batch.
    pub leases: u64,
    /// Partitions that a node serves now. A driver adds up what its nodes report, and counts a
    /// node only while the last renewal that the node has confirmed is valid.
    pub served: u64,
    /// Partitions that may or may not be served. They have a valid lease, but its holder does not
    /// report to this driver.
    #[serde(default)]
    pub unknown: u64,
    /// The current or the latest time during which partitions were not served. It follows what the
    /// nodes serve, so it begins some seconds before the outage is recorded.
    pub outage: Option<UnservedPeriod>,
    /// Number of outages whose end this process has recorded.
    pub outages: u64,
    /// Number of recorded outages that have not ended.
    #[serde(default)]
    pub open_outages: u64,
    /// Duration of the longest outage that has ended, milliseconds.
    pub longest_outage_ms: u64,
    /// Accepted leases that have not expired, including those of nodes that are down.
    pub accepted: u64,
    /// Partitions without a running replica.
    pub without_candidate: u64,
    /// Granted leases, including those that their holder never accepted.
    pub granted: u64,
    /// Accepted leases that expired, except those that ended as planned, for example after
    /// `stop-node`.
    pub expired: u64,
    /// Stored renewals.
    pub renewals: u64,
    /// Stored batches.
    pub batches: u64,
    /// Batches that were stored in full.
    pub snapshots: u64,
    /// Bytes of the stored snapshots.
    pub snapshot_bytes: u64,
    /// Bytes of the stored deltas.
    pub delta_bytes: u64,
    /// Bytes of all keys and values that were stored, up to the latest batch.
    pub total_stored_bytes: u64,
    /// Bytes of the same batches in the naive format.
    pub total_naive_bytes: u64,
    /// Real time since the event loop started, microseconds.
    pub real_us: u64,
    /// When all partitions were served for the first time.
    pub first_all_served: Option<FirstAllServed>,
    /// Batch writes that had a conflict, failed, or have an unknown outcome.
    pub writes_unconfirmed: u64,
    /// Bytes of the record of the latest batch: the whole batch or a delta.
    pub record_bytes: u64,
    /// Bytes of the same batch in the naive format.
    pub naive_bytes: u64,
    /// The latest sample of the leases in the formats `naive`, `compact` and `columnar`.
    pub format_sample: Option<FormatSample>,
    /// Stored batches from which Ignite 3.1.0 would read wrong holders. Counted only with the
    /// model `ignite-3`.
    pub misread_batches: u64,
    /// Time to encode the latest batch and its checksum, microseconds.
    pub encode_us: u64,
    /// Time to check and decode the latest batch and to compare it with the previous one,
    /// microseconds.
    pub decode_us: u64,
    /// Time that the store took to write the latest batch, microseconds.
    pub store_us: u64,
    /// The real times of the batches that this process has committed. Null before the first one.
    pub commit_times: Option<CommitTimes>,
    /// Margin of the latest renewal, milliseconds. This is the time that was left on the leases
    /// when the renewal was stored, minus the maximum clock skew. The model `ignite-3` also
    /// subtracts `clock-skew`.
    pub margin_ms: Option<i64>,
    /// `run` for a simulated cluster, `driver` for the driver of node processes.
    #[serde(default)]
    #[schemars(extend("enum" = ["run", "driver"]))]
    pub command: String,
    /// Id and generation of the cluster. A simulated one has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterIdentity>,
    /// Whether administrators may inject simulated faults.
    pub faults_allowed: bool,
    /// The nodes.
    pub nodes: Vec<NodeStatus>,
    /// The state of each driver: `active`, `standby`, `starting`, `down` or `halted`.
    /// `leasehold driver` lists only itself.
    #[schemars(with = "Vec<String>")]
    pub drivers: Vec<DriverState>,
}

impl Status {
    /// The time to which the status refers.
    pub const fn cluster_time(&self) -> ClusterTime {
        ClusterTime::from_millis(self.time)
    }

    /// Sets the format and layout of new batches.
    pub fn set_store_settings(&mut self, store: &StoreSettings) {
        store.format.name().clone_into(&mut self.format);
        store.layout.name().clone_into(&mut self.layout);
        self.snapshot_every = store.batches_per_snapshot().into();
    }
}

/// The mean real times of the batches that a process has committed, as whole batches or as deltas.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CommitTimes {
    /// Number of commits.
    pub commits: u64,
    /// Mean time to encode a record and its checksum, microseconds.
    pub encode_us: f64,
    /// Mean time that the store took to write it, microseconds.
    pub store_us: f64,
    /// Whether `store_us` leaves out the sync to the disk, as it does on sled at full speed.
    pub is_sync_deferred: bool,
}

impl CommitTimes {
    /// Adds the times of a commit to the means.
    pub(crate) fn add(&mut self, encode_time: Duration, store_time: Duration) {
        self.commits += 1;
        let commits = self.commits as f64;
        self.encode_us += (encode_time.as_secs_f64() * 1e6 - self.encode_us) / commits;
        self.store_us += (store_time.as_secs_f64() * 1e6 - self.store_us) / commits;
    }
}

/// The leases of one batch, encoded whole and decoded again in each of three formats.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FormatSample {
    /// Cluster time of the batch, milliseconds since the Unix epoch.
    pub time: u64,
    /// Revision of the batch.
    pub revision: u64,
    /// Number of its leases.
    pub leases: u64,
    /// `naive`, `compact` and `columnar`, in this order.
    pub formats: [FormatMeasurement; 3],
}

/// Size and times of a batch in one format. The times are those of the codec alone, without a
/// store.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FormatMeasurement {
    /// Name of the format.
    pub format: String,
    /// Size without the header of a stored record, bytes.
    pub bytes: Option<u64>,
    /// Shortest time to encode the batch, microseconds.
    pub encode_us: Option<f64>,
    /// Shortest time to decode it, microseconds.
    pub decode_us: Option<f64>,
    /// Number of rounds in which the times were measured, at most 5.
    pub rounds: u32,
    /// Why the times, and perhaps the size, are null.
    pub note: Option<String>,
}

/// Times at the first moment at which all partitions were served.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FirstAllServed {
    /// Cluster time since the start, milliseconds.
    pub elapsed_ms: u64,
    /// Real time since the start, microseconds.
    pub real_us: u64,
}

/// A time during which no node served some partitions that had been served before. Times are
/// cluster time in milliseconds since the Unix epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct UnservedPeriod {
    /// When the first partition stopped being served.
    pub from: u64,
    /// When all partitions were served again; null while it lasts.
    pub to: Option<u64>,
    /// Number of partitions that were not served for some time.
    pub groups: u64,
    /// The longest time for which a single partition was not served, milliseconds.
    pub longest_ms: u64,
    /// Whether the duration and `longest_ms` are upper bounds. A driver knows only what its nodes
    /// reported in the heartbeats before and after the outage.
    #[serde(default)]
    pub is_upper_bound: bool,
}

/// The state of a node in the status.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// It is running.
    Up,
    /// It is running, but its clock differs by more than the maximum skew.
    WrongClock,
    /// It is a simulated node that stands still.
    Paused,
    /// It is running, but the checks of its `--service-health` fail.
    ServiceDown,
    /// It does not report to this driver, but may still serve.
    Unknown,
    /// It is not running, or it does not report and holds no lease.
    Down,
}

impl NodeState {
    /// The name of the state, as in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::WrongClock => "wrong-clock",
            Self::Paused => "paused",
            Self::ServiceDown => "service-down",
            Self::Unknown => "unknown",
            Self::Down => "down",
        }
    }
}

/// The state of a driver in the status.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DriverState {
    /// It grants and renews the leases.
    Active,
    /// It is ready to take over.
    Standby,
    /// It is not active or a standby yet.
    Starting,
    /// It is a simulated driver that is not running.
    Down,
    /// It has found stored data that it can't read and must not overwrite.
    Halted,
}

/// The status of a node.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeStatus {
    /// Name.
    pub name: NodeName,
    /// Id of the present incarnation. Null if the node is down.
    pub id: Option<NodeId>,
    /// `wrong-clock`: up, but its clock differs by more than the maximum skew, so that it gets no
    /// new leases. `service-down`: up, but its `--service-health` fails, so that its leases go to
    /// other replicas. `unknown`: it does not report to this driver, but may still serve.
    #[schemars(with = "String")]
    #[schemars(extend("enum" = ["up", "wrong-clock", "paused", "service-down", "unknown", "down"]))]
    pub state: NodeState,
    /// Its part in the cluster. A removed node is not listed.
    #[serde(default)]
    pub membership: MemberState,
    /// Its availability zone, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub availability_zone: Option<AvailabilityZone>,
    /// If it is draining: the leases that no other node can take. A standby driver does not know
    /// them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept: Option<KeptLeases>,
    /// If it has failed or stopped recently: time until leases move to it for even shares,
    /// milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trusted_in_ms: Option<u64>,
    /// Accepted leases that it holds. For a node process, those under which it reports to serve.
    pub leases: u64,
    /// Number of its starts since this process started.
    pub starts: u64,
    /// Difference between its clock and cluster time, milliseconds; negative if the clock is
    /// behind.
    pub clock_ahead_ms: f64,
}

/// The leases that a draining node keeps, because no other replica is up and not draining.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct KeptLeases {
    /// Their number.
    pub count: u64,
    /// The group ids of the first 100 leases.
    pub groups: Vec<GroupId>,
}

impl KeptLeases {
    /// `None` if there are none.
    pub fn of(groups: &[GroupId]) -> Option<Self> {
        (!groups.is_empty()).then(|| Self {
            count: groups.len() as u64,
            groups: groups.iter().take(100).copied().collect(),
        })
    }
}

impl NodeStatus {
    /// The leases under which the node serves now. A paused node serves nothing.
    fn serving_leases(&self) -> u64 {
        let is_running = matches!(self.state, NodeState::Up | NodeState::WrongClock);
        if is_running { self.leases } else { 0 }
    }
}

/// The events and the leases by holder of the last hour of cluster time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Timeline {
    /// Cluster time at which each event was published, and the event. Oldest first.
    events: VecDeque<(ClusterTime, Arc<LiveEvent>)>,
    /// Oldest first. The first entry can be older than an hour: it holds until the second one.
    holders: VecDeque<HolderCounts>,
    /// The nodes that the entries of `holders` count.
    nodes: Vec<NodeName>,
}

/// Number of leases of each node, from a time until that of the next entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct HolderCounts {
    /// Cluster time, milliseconds since the Unix epoch.
    #[serde(with = "as_millis")]
    #[schemars(with = "u64")]
    pub time: ClusterTime,
    /// Partitions that should have a lease.
    pub groups: u64,
    /// Leases under which each node serves. 0 while the node is down or paused.
    pub leases: Vec<u64>,
}

impl Timeline {
    /// The events, oldest first.
    pub(crate) fn events(&self) -> impl Iterator<Item = &Arc<LiveEvent>> {
        self.events.iter().map(|(_, event)| event)
    }

    /// The leases by holder, oldest first.
    pub(crate) fn into_holders(self) -> Vec<HolderCounts> {
        self.holders.into()
    }

    fn add_event(&mut self, time: ClusterTime, event: Arc<LiveEvent>) {
        // While the store refuses writes, each attempt fails for the same reason.
        let last = self.events.back().and_then(|(_, last)| last.write_error());
        if last.is_some() && last == event.write_error() {
            return;
        }
        if self.events.len() == MAX_TIMELINE_EVENTS {
            self.events.pop_front();
        }
        self.events.push_back((time, event));
    }

    fn update(&mut self, status: &Status) {
        let start = status.cluster_time() - TIMELINE_PERIOD;
        while self.events.front().is_some_and(|(time, _)| *time < start) {
            self.events.pop_front();
        }
        let names = status.nodes.iter().map(|node| &node.name);
        if !names.clone().eq(&self.nodes) {
            // A node has joined, at any place in the list.
            let earlier = std::mem::replace(&mut self.nodes, names.clone().cloned().collect());
            let indexes: Vec<_> = names
                .map(|name| earlier.iter().position(|other| other == name))
                .collect();
            for counts in &mut self.holders {
                let leases = indexes
                    .iter()
                    .map(|index| index.map_or(0, |index| counts.leases[index]));
                counts.leases = leases.collect();
            }
        }
        // The time goes back if this driver's clock was fast and has been corrected.
        while self
            .holders
            .back()
            .is_some_and(|last| last.time > status.cluster_time())
        {
            self.holders.pop_back();
        }
        let max_holders = MAX_HOLDER_VALUES / status.nodes.len().max(1);
        while self
            .holders
            .get(1)
            .is_some_and(|second| second.time <= start)
            || self.holders.len() > max_holders
        {
            self.holders.pop_front();
        }
        let counts = HolderCounts {
            time: status.cluster_time(),
            groups: status.groups,
            leases: status
                .nodes
                .iter()
                .map(NodeStatus::serving_leases)
                .collect(),
        };
        let is_new = self.holders.back().is_none_or(|last| {
            let is_equal = last.groups == counts.groups && last.leases == counts.leases;
            !is_equal && counts.time >= last.time + HOLDER_COUNTS_INTERVAL
        });
        if is_new {
            self.holders.push_back(counts);
        }
    }
}

/// An event for subscribers. Times are cluster time in milliseconds since the Unix epoch.
///
/// Its schema describes the events in the timeline.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub enum LiveEvent {
    /// A lease was accepted.
    #[schemars(skip)]
    Elected(LeaseInfo),
    /// An accepted lease ended.
    #[schemars(skip)]
    Expired(LeaseInfo),
    /// A lease was granted and is offered to its holder.
    #[schemars(skip)]
    Granted(LeaseInfo),
    /// An accepted lease will not be renewed any more.
    #[schemars(skip)]
    Denied(LeaseInfo),
    /// An outage was detected, or has ended.
    Outage(Outage),
    /// A batch was stored.
    #[schemars(skip)]
    Stored(Box<BatchStats>),
    /// A batch was not stored, or the outcome is unknown.
    WriteUnconfirmed {
        /// Time of the event.
        time: u64,
        /// The reason.
        reason: String,
    },
    /// An operation was executed, from the scenario or from an admin command.
    Operation {
        /// Time of the event.
        time: u64,
        /// Description of the operation.
        operation: String,
        /// Whether it is a fault.
        fault: bool,
    },
    /// Another driver has become active.
    DriverActive {
        /// Time of the event.
        time: u64,
        /// Number of the driver, from 1.
        driver: usize,
    },
    /// A node has started.
    NodeUp {
        /// Time of the event.
        time: u64,
        /// Name of the node.
        name: NodeName,
        /// Its new id.
        id: NodeId,
    },
    /// A node has stopped.
    NodeDown {
        /// Time of the event.
        time: u64,
        /// Name of the node.
        name: NodeName,
    },
}

impl LiveEvent {
    /// The value of `event` in its JSON form.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Elected(_) => "elected",
            Self::Expired(_) => "expired",
            Self::Granted(_) => "granted",
            Self::Denied(_) => "denied",
            Self::Outage(_) => "outage",
            Self::Stored(_) => "stored",
            Self::WriteUnconfirmed { .. } => "write-unconfirmed",
            Self::Operation { .. } => "operation",
            Self::DriverActive { .. } => "driver-active",
            Self::NodeUp { .. } => "node-up",
            Self::NodeDown { .. } => "node-down",
        }
    }

    /// The group of an event about a lease.
    pub(crate) fn group(&self) -> Option<GroupId> {
        match self {
            Self::Elected(info)
            | Self::Expired(info)
            | Self::Granted(info)
            | Self::Denied(info) => Some(info.lease.group),
            _ => None,
        }
    }

    /// Whether the timeline contains the event.
    fn is_in_timeline(&self) -> bool {
        self.group().is_none() && !matches!(self, Self::Stored(_))
    }

    /// Why a batch was not stored.
    fn write_error(&self) -> Option<&str> {
        match self {
            Self::WriteUnconfirmed { reason, .. } => Some(reason),
            _ => None,
        }
    }
}

/// A lease in a stored batch.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeaseInfo {
    /// Revision of the batch.
    pub revision: u64,
    /// Time of the batch.
    pub time: u64,
    /// The lease.
    pub lease: Lease,
}

/// Size and timing of a stored batch.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct BatchStats {
    /// Its size record.
    #[serde(flatten)]
    pub row: SizeRecord,
    /// Its timing, if it is a renewal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renewal: Option<Renewal>,
}

/// The timing of a renewal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Renewal {
    /// Revision of the batch.
    pub revision: u64,
    /// Cluster time at which it was stored, milliseconds since the Unix epoch.
    pub time: u64,
    /// Time left on the leases then, minus the maximum clock skew, milliseconds. If it is
    /// negative, a holder may have stopped serving.
    pub margin_ms: i64,
    /// Cluster time from when it was due until it was stored, milliseconds.
    pub late_ms: u64,
    /// Time to encode the batch, microseconds.
    pub encode_us: u64,
    /// Time of the store to write it, microseconds.
    pub store_us: u64,
}

/// The exchange of packets between the placement driver and nodes; empty if no node uses it.
#[derive(Debug, Default)]
pub(crate) struct Exchange {
    /// The nodes, by name.
    pub peers: Vec<Peer>,
    /// Traffic since this process started.
    pub counts: Arc<TrafficCounts>,
}

/// The latest known load of each node.
pub type NodeLoads = BTreeMap<NodeName, NodeLoad>;

/// The latest known load of a node.
#[derive(Clone, Debug)]
pub struct NodeLoad {
    /// The load of one window, by group and key.
    pub snapshot: Arc<KeySnapshot>,
    /// When it arrived.
    pub received_at: ClusterTime,
    /// Why there is no newer one, if there should be.
    pub error: Option<String>,
}

/// Maximum number of pins for long reads at the same time.
const MAX_PINS: usize = 2;

/// Pins that prevent the compaction of the store's history. Clones share them.
#[derive(Clone, Debug)]
pub struct HistoryPins {
    long_reads: Arc<Semaphore>,
    short_reads: Arc<AtomicUsize>,
}

impl Default for HistoryPins {
    fn default() -> Self {
        Self {
            long_reads: Arc::new(Semaphore::new(MAX_PINS)),
            short_reads: Arc::default(),
        }
    }
}

impl HistoryPins {
    /// Prevents compaction until the result is dropped; `None` if there are too many pins.
    pub fn pin(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.long_reads).try_acquire_owned().ok()
    }

    /// Prevents compaction during a read that waits for no client. These pins have no limit.
    pub fn pin_briefly(&self) -> impl Drop {
        struct Pin<'a>(&'a AtomicUsize);
        impl Drop for Pin<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::SeqCst);
            }
        }
        self.short_reads.fetch_add(1, Ordering::SeqCst);
        Pin(&self.short_reads)
    }

    /// Whether history must not be compacted now.
    pub fn is_pinned(&self) -> bool {
        self.long_reads.available_permits() < MAX_PINS
            || self.short_reads.load(Ordering::SeqCst) > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeline_continues_after_the_clock_was_set_back() {
        let mut timeline = Timeline::default();
        for time in [90_000, 10_000] {
            timeline.update(&Status {
                time,
                ..Status::default()
            });
        }
        let holders = timeline.into_holders();
        assert_eq!(holders.len(), 1);
        assert_eq!(holders[0].time, ClusterTime::from_millis(10_000));
    }

    #[test]
    fn commit_times_are_means() {
        let mut times = CommitTimes::default();
        for millis in [1, 2, 6] {
            let time = Duration::from_millis(millis);
            times.add(time, 2 * time);
        }
        assert_eq!(times.commits, 3);
        assert_eq!(times.encode_us.round(), 3_000.0);
        assert_eq!(times.store_us.round(), 6_000.0);
    }

    #[test]
    fn states_have_the_names_that_the_api_describes() {
        let schema = schemars::schema_for!(NodeStatus).to_value();
        let names = schema["properties"]["state"]["enum"].as_array().unwrap();
        assert_eq!(names.len(), 6);
        for name in names {
            assert_eq!(name, NodeState::deserialize(name).unwrap().name());
        }
        let drivers = [
            DriverState::Active,
            DriverState::Standby,
            DriverState::Starting,
            DriverState::Down,
            DriverState::Halted,
        ];
        let expected = serde_json::json!(["active", "standby", "starting", "down", "halted"]);
        assert_eq!(serde_json::to_value(drivers).unwrap(), expected);
    }
}
