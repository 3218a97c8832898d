//! The harness for all tests in this folder: a placement driver with a clock that the test
//! advances, and a store in memory.
//!
//! The store answers each request at once, unless the test holds the requests back to imitate a
//! slow or faulty store. There are no real nodes. The harness collects the driver's offers, and the
//! test answers them in the name of a node.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::messages::{
    ClockReadings, DriverEvent, Input, Output, Reconnects, RequestId,
};
use leasehold_driver::placement::{PlacementConfig, PlacementDriver};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeId};
use leasehold_format::model::lease::{
    AppliedLeases, GrantDecision, Lease, LeaseGranted, LeaseGrantedResponse, NodeReport, Prepare,
    Ready,
};
use leasehold_format::model::time::{ClusterTime, DurationExt, LocalTime};
use leasehold_format::model::topology::{Assignment, Assignments, Topology};
use leasehold_metadata::catalog::limits::FixedLimits;
use leasehold_metadata::catalog::settings::ClusterSettings;
use leasehold_metadata::catalog::storage_policy::{RetentionConfig, StorageFormat};
use leasehold_metadata::records::encode;
use leasehold_metadata::records::request::{
    BatchWrite, Epoch, StoreContents, StoreReply, StoreRequest,
};

/// The time after [`START`] at which a driver on an empty store grants the first leases. Before
/// that, it becomes active, and waits until any lease that the store may have lost has expired.
pub(crate) const FIRST_GRANT: Duration = ms(8_000);

/// The default takeover time. A driver that starts on an empty store becomes active after this
/// time.
pub(crate) const TAKEOVER: Duration = ms(1_500);

/// Cluster time when a test starts.
pub(crate) const START: ClusterTime = ClusterTime::from_millis(1_700_000_000_000);

/// The default tick interval, which is also the step by which [`Harness::advance`] moves the clock.
pub(crate) const TICK: Duration = ms(500);

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The default settings, for a cluster of three nodes with several drivers.
pub(crate) fn default_config() -> PlacementConfig {
    let settings = ClusterSettings::default();
    PlacementConfig {
        timings: settings.timings,
        rules: settings.model.rules(),
        balance: settings.balance,
        limits: FixedLimits::default(),
        retention: RetentionConfig::default(),
        detection: settings.failures.detection,
        nodes: 3,
        has_other_drivers: true,
        earlier_lease: None,
        replaced_timings: None,
    }
}

/// The default settings, for a driver that is the only one of its store.
pub(crate) fn single_driver_config() -> PlacementConfig {
    PlacementConfig {
        has_other_drivers: false,
        ..default_config()
    }
}

pub(crate) fn node(number: u64) -> Incarnation {
    restarted(number, 0)
}

/// A node after a number of restarts. Each restart gives it a new id.
pub(crate) fn restarted(number: u64, restarts: u64) -> Incarnation {
    Incarnation {
        name: format!("node{number}").into(),
        id: NodeId::from_halves(number, restarts),
    }
}

pub(crate) fn group(partition: i64) -> GroupId {
    format!("table/1/{partition}").parse().unwrap()
}

pub(crate) fn on_all_nodes() -> Assignment {
    Assignment::stable((1..=3).map(|number| node(number).name))
}

pub(crate) fn at(since_start: Duration) -> HybridTimestamp {
    HybridTimestamp::from_time(START + since_start)
}

/// A store in memory that checks the conditions of takeovers, heartbeats and batches. A test can
/// clone it as a backup, and assign the clone back to imitate a restore.
#[derive(Clone, Default)]
pub(crate) struct FakeStore {
    pub stored: StoreContents,
    pub revision: u64,
    pub writes: Vec<BatchWrite>,
}

pub(crate) struct Harness {
    pub driver: PlacementDriver,
    config: PlacementConfig,
    format: StorageFormat,
    pub store: FakeStore,
    /// Time since [`START`].
    pub time: Duration,
    pub offers: Vec<(NodeId, LeaseGranted)>,
    pub prepares: Vec<(NodeId, Prepare)>,
    pub events: Vec<DriverEvent>,
    /// If set, requests to the store are collected here and not executed.
    pub held_requests: Option<Vec<(RequestId, StoreRequest)>>,
    /// A test raises this number to imitate a broken connection to the store.
    pub reconnects: Reconnects,
}

impl Harness {
    /// Creates a driver that has not started yet, with an empty store and the default settings. Its
    /// cluster has three nodes, and `partitions` groups with replicas on all of them.
    pub(crate) fn new(partitions: i64) -> Self {
        Self::with_config(partitions, default_config(), StorageFormat::default())
    }

    /// Creates a driver like [`new`](Self::new), but with the given settings and storage format.
    pub(crate) fn with_config(
        partitions: i64,
        config: PlacementConfig,
        format: StorageFormat,
    ) -> Self {
        let mut driver = PlacementDriver::new(config, format);
        driver.set_may_take_over(true);
        let assignments: Assignments = (0..partitions)
            .map(|partition| (group(partition), on_all_nodes()))
            .collect();
        driver.set_assignments(Arc::new(assignments));
        let mut harness = Self {
            driver,
            config,
            format,
            store: FakeStore::default(),
            time: Duration::ZERO,
            offers: Vec::new(),
            prepares: Vec::new(),
            events: Vec::new(),
            held_requests: None,
            reconnects: Reconnects::default(),
        };
        harness.input(Input::Topology(Box::new(Topology::new((1..=3).map(node)))));
        harness
    }

    /// Returns an active driver with one group, whose lease is offered but not accepted yet.
    pub(crate) fn with_offer() -> Self {
        let mut harness = Self::new(1).started();
        harness.advance(TICK);
        harness
    }

    /// An active driver that has published the leases of `partitions` groups.
    pub(crate) fn with_leases(partitions: i64) -> Self {
        Self::with_leases_and_config(partitions, default_config())
    }

    /// Returns an active driver with the settings in `config`, which has published the leases of
    /// `partitions` groups.
    pub(crate) fn with_leases_and_config(partitions: i64, config: PlacementConfig) -> Self {
        let mut harness = Self::with_config(partitions, config, StorageFormat::default()).started();
        harness.publish_leases();
        assert_eq!(harness.leases().len(), partitions as usize);
        harness
    }

    /// Starts the driver on the empty store, so that it becomes active at [`TAKEOVER`].
    pub(crate) fn activate(&mut self) {
        if self.config.has_other_drivers && self.config.rules.waits_for_lost_leases {
            self.input(Input::Start);
            self.advance(TAKEOVER);
        } else {
            self.time += TAKEOVER;
            self.input(Input::Start);
        }
        assert!(self.driver.role().is_active());
    }

    /// Starts the driver on the empty store, and runs it until the tick before it grants the first
    /// leases. That takes some time, because a driver that becomes active first waits for leases
    /// that the store may have lost.
    pub(crate) fn started(mut self) -> Self {
        self.activate();
        while self.time + TICK < FIRST_GRANT {
            self.advance(TICK);
            for number in 1..=3 {
                self.report_leases(node(number).id, AppliedLeases::default());
            }
        }
        assert!(self.leases().is_empty());
        self
    }

    /// Lets two ticks pass, in which the groups get their leases and the nodes accept them.
    pub(crate) fn publish_leases(&mut self) {
        self.advance(TICK);
        self.accept_offers();
        self.advance(TICK);
        assert!(self.leases().iter().all(|lease| lease.accepted));
    }

    /// Starts a second driver, which becomes a standby. It gets its own copy of the store, so the
    /// two drivers don't see each other's writes unless the test copies the store again.
    pub(crate) fn standby(&self) -> Self {
        let mut standby = Self::with_config(self.leases().len() as i64, self.config, self.format);
        standby.store = self.store.clone();
        standby.time = self.time;
        standby.input(Input::Start);
        standby
    }

    pub(crate) fn now(&self) -> ClockReadings {
        ClockReadings {
            physical: START + self.time,
            monotonic: LocalTime::ZERO + self.time,
        }
    }

    pub(crate) fn input(&mut self, input: Input) {
        let mut out = Vec::new();
        self.driver.step(self.now(), input, &mut out);
        for output in out {
            match output {
                Output::Offers(to, offers) => self
                    .offers
                    .extend(offers.into_iter().map(|offer| (to, offer))),
                Output::Prepare(to, prepare) => self.prepares.push((to, prepare)),
                Output::Event(event) => self.events.push(event),
                Output::Store(id, request) => match &mut self.held_requests {
                    Some(held) => held.push((id, request)),
                    None => self.execute(id, request),
                },
            }
        }
    }

    /// Executes a request, and gives the driver the reply.
    pub(crate) fn execute(&mut self, id: RequestId, request: StoreRequest) {
        let reply = self.store.execute(request);
        self.reply(id, reply);
    }

    /// Gives the driver a reply of the store, over the present connection.
    pub(crate) fn reply(&mut self, id: RequestId, reply: StoreReply) {
        self.input(Input::Reply(id, reply, self.reconnects));
    }

    /// Lets time pass, with a tick every 500 ms. Before each tick, each node with an entry in
    /// `self.offers` reports that it has received the offer, so that the driver does not consider
    /// it unreachable. The nodes don't answer the offers.
    pub(crate) fn advance(&mut self, duration: Duration) {
        for _ in 0..duration.millis() / TICK.millis() {
            self.report_offers();
            self.advance_unreachable(TICK);
        }
    }

    /// Lets time pass, with a tick every 500 ms, but without any report from the nodes. To the
    /// driver they seem unreachable.
    pub(crate) fn advance_unreachable(&mut self, duration: Duration) {
        for _ in 0..duration.millis() / TICK.millis() {
            self.time += TICK;
            self.input(Input::Tick);
        }
    }

    fn report_offers(&mut self) {
        let offers = self.offers.iter().map(|(node, offer)| (*node, offer.sent));
        let latest: BTreeMap<NodeId, HybridTimestamp> = offers.collect();
        for (node, sent) in latest {
            self.input(Input::NodeReport(NodeReport {
                node,
                sent: at(self.time),
                last_driver_time: None,
                last_offer_time: Some(sent),
                is_leaving: false,
                pause: None,
                done_until: None,
                leases: Default::default(),
            }));
        }
    }

    pub(crate) fn answer(&mut self, offer: &LeaseGranted, node: NodeId, decision: GrantDecision) {
        let answer = LeaseGrantedResponse {
            group: offer.group,
            start: offer.start,
            node,
            decision,
            sent: at(self.time),
        };
        self.input(Input::Answers(vec![answer]));
    }

    /// Accepts all offers that the harness has collected, each in the name of its node.
    pub(crate) fn accept_offers(&mut self) {
        for (node, offer) in std::mem::take(&mut self.offers) {
            self.answer(&offer, node, GrantDecision::Accepted);
        }
    }

    /// Lets each node that was asked to prepare for a handover answer that it is ready.
    pub(crate) fn get_ready(&mut self) {
        for (node, Prepare { leases, .. }) in std::mem::take(&mut self.prepares) {
            self.input(Input::Ready(Ready { node, leases }));
        }
    }

    /// Sends the driver a report of a node with valid leases.
    pub(crate) fn report(&mut self, node: NodeId, done_until: Option<HybridTimestamp>) {
        let leases = AppliedLeases {
            expiration: Some(at(self.time + ms(2_500))),
            ..AppliedLeases::default()
        };
        self.send_report(node, done_until, leases);
    }

    /// Sends the driver a report of the leases that a node has applied.
    pub(crate) fn report_leases(&mut self, node: NodeId, leases: AppliedLeases) {
        self.send_report(node, None, leases);
    }

    /// Sends the driver a node's report with the `leases` that it has applied. With `done_until`,
    /// the node also promises never again to use a lease that expires by that time.
    pub(crate) fn send_report(
        &mut self,
        node: NodeId,
        done_until: Option<HybridTimestamp>,
        leases: AppliedLeases,
    ) {
        self.input(Input::NodeReport(NodeReport {
            node,
            sent: at(self.time),
            last_driver_time: None,
            last_offer_time: None,
            is_leaving: false,
            pause: None,
            done_until,
            leases,
        }));
    }

    /// Creates groups with replicas on all nodes.
    pub(crate) fn create_groups(&mut self, partitions: Range<i64>) {
        let changes = partitions.map(|partition| (group(partition), Some(on_all_nodes())));
        self.input(Input::Assignments(changes.collect()));
    }

    pub(crate) fn leases(&self) -> Vec<Lease> {
        self.store.stored.delta_log.batch().owned_leases().collect()
    }

    pub(crate) fn lease(&self, partition: i64) -> Lease {
        let batch = self.store.stored.delta_log.batch();
        batch.lease(batch.get(group(partition)).expect("the group has a lease"))
    }
}

impl FakeStore {
    pub(crate) fn execute(&mut self, request: StoreRequest) -> StoreReply {
        let (succeeds, time) = match &request {
            StoreRequest::Read => return StoreReply::Read(self.stored.clone().into()),
            StoreRequest::DeleteRemains(_) => {
                self.stored.loss = None;
                return StoreReply::Committed(self.revision);
            }
            StoreRequest::Probe
            | StoreRequest::ReadRecord
            | StoreRequest::SwapRecord(_)
            | StoreRequest::WriteOutages { .. }
            | StoreRequest::PruneOutages(_)
            | StoreRequest::Compact(_)
            | StoreRequest::MergeSizes { .. } => {
                return StoreReply::Committed(self.revision);
            }
            StoreRequest::CheckOutages(_) => return StoreReply::Outages(None),
            StoreRequest::FindExpired(_) => return StoreReply::Expired(None),
            StoreRequest::TakeEpoch {
                expected_epoch,
                heartbeat,
                id,
            } => (
                *expected_epoch == self.stored.epoch.revision
                    && heartbeat.is_none_or(|revision| revision == self.stored.heartbeat),
                id.time,
            ),
            StoreRequest::Heartbeat { epoch, time, .. } => (*epoch == self.stored.epoch, *time),
            StoreRequest::Write(write) => (
                write.epoch == self.stored.epoch
                    && write.delta_log.snapshot_revision()
                        == self.stored.delta_log.snapshot_revision()
                    && write.previous_revision == self.stored.revision,
                write.time,
            ),
        };
        if !succeeds {
            let mut stored = self.stored.clone();
            stored.batch_time = self.writes.last().map(|write| write.time);
            return StoreReply::Conflict(stored.into());
        }
        self.revision += 1;
        self.stored.time = Some(time);
        match request {
            StoreRequest::TakeEpoch { id, .. } => {
                self.stored.epoch = Epoch {
                    revision: self.revision,
                    takeover: Some(id),
                }
            }
            StoreRequest::Heartbeat { .. } => self.stored.heartbeat = self.revision,
            StoreRequest::Write(write) => {
                let revision = self.revision;
                let encoded = encode(&write).unwrap();
                let delta_log = encoded.delta_log(revision);
                self.stored.snapshot_format = Some(write.format);
                self.stored.waits = write.waits.or(self.stored.waits);
                self.stored.revision = revision;
                self.stored.heartbeat = revision;
                self.stored.delta_log = delta_log.clone();
                self.writes.push(*write);
                return StoreReply::Written {
                    revision,
                    delta_log: Box::new(delta_log),
                };
            }
            _ => {}
        }
        StoreReply::Committed(self.revision)
    }
}
