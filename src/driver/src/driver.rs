//! [`Driver`]: a whole driver process, without I/O.
//!
//! It adds to the [`PlacementDriver`] what a process needs: the cluster record, connections to
//! nodes, their [membership](crate::membership), and a check of its own [clock](crate::clock).
//! `leasehold driver` connects it by sockets, the simulator by its network.
//!
//! The owner passes each input to [`step`](Driver::step) and carries out the outputs. It sends the
//! bytes of [`poll_transmit`](Driver::poll_transmit) after [`DriverOutput::Transmit`], and at the
//! time that [`Endpoint::next_at`] names.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use leasehold_exchange::config::{BatchingConfig, ConnectionConfig};
use leasehold_exchange::connection::CloseReason;
use leasehold_exchange::driver_connection::StoredLeases;
use leasehold_exchange::endpoint::{ConnectionId, Endpoint};
use leasehold_exchange::message::{Heartbeat, NodeMessage, Offer};
use leasehold_exchange::packet::VersionRange;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeName};
use leasehold_format::model::lease::StopProlongation;
use leasehold_format::model::time::{
    ClusterTime, DurationExt, LocalTime, SignedDuration, WallTime,
};
use leasehold_format::model::topology::Topology;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::command::{
    AdminCommand, AdminError, AdminResult, Answer, CommandId,
};
use leasehold_metadata::catalog::members::{MAX_NODES, MemberState};
use leasehold_metadata::catalog::settings::ClusterSettings;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::records::request::StoreReply;

use crate::clock::{ClockState, DriverClock};
use crate::member_changes::MemberChanges;
use crate::membership::{Member, Membership};
use crate::messages::{ClockReadings, DriverEvent, Input, Output};
use crate::placement::{PlacementConfig, PlacementDriver};
use crate::record_sync::{RecordSync, SyncOutput};
use crate::replica_scan::ReplicaScan;

/// Interval at which a driver reads the cluster record if other drivers may change it.
const SHARED_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Interval at which a single driver reads the cluster record. It only has to find a loss of the
/// record.
const SINGLE_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The options of one driver process. All other settings are in the cluster record.
#[derive(Clone, Debug)]
pub struct DriverConfig {
    /// Name of its machine.
    pub host: String,
    /// The exchange versions that it offers.
    pub versions: VersionRange,
    /// Batching and compression of its packets.
    pub batching: BatchingConfig,
    /// Whether other drivers may use the store.
    pub has_other_drivers: bool,
    /// A number in which all drivers differ, so that each can recognise its own takeover.
    pub nonce: NonZeroU64,
}

impl DriverConfig {
    /// The settings of the connections to nodes.
    pub fn connections(&self, catalog: &Catalog, timings: Timings) -> ConnectionConfig {
        let settings = catalog.settings();
        ConnectionConfig {
            cluster: catalog.record().identity,
            host: self.host.clone(),
            versions: self.versions,
            batching: self.batching,
            max_skew: timings.max_skew,
            lease_interval: timings.lease_interval,
            catch_up: settings.failures.catch_up,
            heartbeat: settings.connection_heartbeat(),
        }
    }

    /// The settings of the placement driver.
    fn placement(&self, catalog: &Catalog) -> PlacementConfig {
        let settings = catalog.settings();
        PlacementConfig {
            timings: self.timings(settings),
            rules: settings.model.rules(),
            balance: settings.balance,
            retention: catalog.retention(),
            limits: catalog.record().limits,
            detection: settings.failures.detection,
            nodes: catalog.members().count(),
            has_other_drivers: self.has_other_drivers,
            earlier_lease: catalog.record().earlier_lease,
            replaced_timings: catalog.record().replaced_timings,
        }
    }

    /// The timings of the placement driver. A single voter of the store elects itself at once.
    fn timings(&self, settings: &ClusterSettings) -> Timings {
        if settings.model.rules().store_elects_driver && !self.has_other_drivers {
            Timings {
                takeover: Duration::ZERO,
                ..settings.timings
            }
        } else {
            settings.timings
        }
    }
}

/// The clocks of the driver's machine.
#[derive(Clone, Copy, Debug)]
pub struct DriverClocks {
    /// The source of cluster time: the machine's clock when the owner [last read
    /// it](Driver::must_read_wall_clock), plus the monotonic time since then.
    pub wall_clock: WallTime,
    /// What the machine's clock shows now. It only serves to notice that the machine was frozen.
    pub machine_clock: WallTime,
    /// The monotonic clock. It never goes back.
    pub monotonic: LocalTime,
}

impl DriverClocks {
    /// The monotonic clock in whole milliseconds, which is the resolution of the settings and of
    /// all stored times.
    fn coarse_now(self) -> LocalTime {
        self.monotonic.floor_millis()
    }
}

/// Input of a driver.
#[derive(Debug)]
pub enum DriverInput<'a> {
    /// A tick, or an input from the store, or from a node that watches the store.
    /// [`Input::Topology`] has only such nodes.
    Placement(Input),
    /// A command, which gets one [`DriverOutput::Answer`].
    Command(CommandId, AdminCommand),
    /// A node has connected. If its credentials limit its name, that must be one of these.
    Connected(ConnectionId, Option<Vec<String>>),
    /// Bytes have arrived from a node.
    Received(ConnectionId, &'a [u8]),
    /// A connection is closed.
    Closed(ConnectionId),
    /// Continues the work for which the driver has output [`DriverOutput::SliceDue`].
    NextSlice,
}

/// Output of a driver.
#[derive(Debug)]
pub enum DriverOutput {
    /// A store request, an event, or a message to a node that watches the store.
    Placement(Output),
    /// A connection has bytes to send, or must be closed.
    Transmit(ConnectionId),
    /// The next tick is due now: ticks have another length, or a takeover has used most of the time
    /// that the stored leases had left.
    TickDue,
    /// The driver has more replicas to compute. The owner must pass [`DriverInput::NextSlice`] as
    /// soon as it has passed the inputs that are waiting.
    SliceDue,
    /// The nodes that are up have changed.
    Topology(Topology),
    /// A node that is connected is up now.
    NodeUp(Incarnation),
    /// Such a node is down.
    NodeDown(Incarnation),
    /// The connection of a node was closed.
    Disconnected(NodeName, CloseReason),
    /// The driver's own clock has become wrong, or right again.
    Clock(ClockState),
    /// From now on the driver adds this time to its machine's clock. It may be negative.
    ClockMoved(SignedDuration),
    /// The driver has a new [`catalog`](Driver::catalog).
    Catalog,
    /// The answer to a command.
    Answer(CommandId, Answer),
}

/// A driver process.
#[derive(Debug)]
pub struct Driver {
    placement: PlacementDriver,
    config: DriverConfig,
    record: RecordSync,
    /// The version of the record that the placement driver has.
    catalog: Arc<Catalog>,
    replica_scan: ReplicaScan,
    endpoint: Endpoint,
    /// The timings in force that the endpoint has. `None` after a change of the record.
    announced: Option<Timings>,
    membership: Membership,
    member_changes: MemberChanges,
    /// The nodes that watch the store and are up.
    watchers: Topology,
    /// These, and the connected nodes that are up.
    topology: Topology,
    clock: DriverClock,
    /// The clocks at the last step.
    clocks: Option<DriverClocks>,
    /// The last setting of the clock, while nodes may report what they have measured before it.
    clock_step: Option<ClockStep>,
    /// Whether the last [`DriverOutput::Clock`] was about a wrong clock.
    is_reported_wrong: bool,
    /// Connections with bytes to send, in any order and maybe repeated. Empty between steps.
    ready: Vec<ConnectionId>,
    /// Empty between steps. It is kept so that a heartbeat needs no allocation.
    received: Vec<NodeMessage>,
}

/// A recent setting of a driver's clock.
#[derive(Clone, Copy, Debug)]
struct ClockStep {
    /// From this time on, all nodes report on the new clock.
    measured_from: LocalTime,
    /// Whether the connections were closed at the step. Each later status is then about the new
    /// clock.
    has_closed_connections: bool,
}

impl Driver {
    /// A driver without connections. It begins its work at [`Input::Start`].
    pub fn new(catalog: Arc<Catalog>, config: DriverConfig) -> Self {
        let settings = catalog.settings();
        let mut placement =
            PlacementDriver::new(config.placement(&catalog), settings.store.storage_format());
        placement.set_nonce(config.nonce);
        placement.set_assignments(Arc::new(catalog.assignments()));
        Self {
            announced: None,
            placement,
            endpoint: Endpoint::new(config.connections(&catalog, settings.timings)),
            record: RecordSync::new(catalog.clone()),
            catalog,
            config,
            replica_scan: ReplicaScan::default(),
            membership: Membership::default(),
            member_changes: MemberChanges::default(),
            watchers: Topology::default(),
            topology: Topology::default(),
            clock: DriverClock::default(),
            clocks: None,
            clock_step: None,
            is_reported_wrong: false,
            ready: Vec::new(),
            received: Vec::new(),
        }
    }

    /// Sets whether the cluster has never had an active driver. No node can then hold a lease that
    /// the store has lost, so this driver does not wait for such leases when it first becomes
    /// active. A store can't show that: it may have been restored.
    pub fn set_new_cluster(&mut self, is_new: bool) {
        self.placement.set_new_cluster(is_new);
    }

    /// Lets this driver take over as soon as it has read the store, without waiting for heartbeats.
    /// The caller must know that no other driver is active, as a simulation does when it is
    /// continued.
    pub fn take_over_at_once(&mut self) {
        self.placement.take_over_at_once();
    }

    /// Moves no leases to a node for even shares before a time of the monotonic clock. A continued
    /// simulation passes on in this way which nodes have failed lately.
    pub fn distrust_until(&mut self, node: NodeName, time: LocalTime) {
        self.placement.distrust_until(node, time);
    }

    /// The tables, members and settings that the driver follows.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    fn settings(&self) -> &ClusterSettings {
        self.catalog.settings()
    }

    /// Whether the store never loses a write, so that any driver may become active.
    fn trusts_store(&self) -> bool {
        !self.settings().model.rules().waits_for_lost_leases
    }

    /// The placement driver.
    pub fn placement(&self) -> &PlacementDriver {
        &self.placement
    }

    /// The connections to nodes.
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// The nodes that have connected.
    pub fn members(&self) -> &BTreeMap<NodeName, Member> {
        self.membership.members()
    }

    /// Number of groups that are served according to the last reports of the nodes.
    pub fn served_count(&self, time: ClusterTime) -> u64 {
        let counts = self
            .members()
            .values()
            .map(|member| member.served_count(time, self.placement.longest_lease()));
        counts
            .fold(0, u64::saturating_add)
            .min(self.catalog.tables().group_count())
    }

    /// The nodes that are up.
    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Whether the driver's clock is right.
    pub fn clock_state(&self) -> ClockState {
        self.clock.state
    }

    /// Whether the owner must read the machine's clock again, because an operator may have
    /// corrected it. Otherwise [`DriverClocks::wall_clock`] follows the monotonic clock from the
    /// start of the process on.
    pub fn must_read_wall_clock(&self) -> bool {
        matches!(self.clock.state, ClockState::Wrong(_)) && !self.placement.role().is_active()
    }

    /// Cluster time when the machine's clock shows `wall_clock`.
    pub fn cluster_time(&self, wall_clock: WallTime) -> ClusterTime {
        wall_clock.to_cluster_time() + self.clock.added
    }

    /// The next bytes to send on a connection.
    #[inline]
    pub fn poll_transmit(&mut self, clocks: DriverClocks, id: ConnectionId) -> Option<Vec<u8>> {
        self.endpoint
            .poll_transmit(clocks.monotonic, self.cluster_time(clocks.wall_clock), id)
    }

    /// Whether the owner must close a connection, because it has timed out or for another reason.
    #[inline]
    pub fn must_close(&mut self, clocks: DriverClocks, id: ConnectionId) -> bool {
        self.endpoint.check_timeouts(clocks.monotonic, id);
        self.endpoint.close_reason(id).is_some()
    }

    /// Handles one input and appends the outputs to `out`.
    pub fn step(
        &mut self,
        clocks: DriverClocks,
        input: DriverInput<'_>,
        out: &mut Vec<DriverOutput>,
    ) {
        self.advance(clocks);
        self.check_for_freeze(clocks, out);
        let tick = self.placement.tick_interval();
        let now = clocks.monotonic;
        match input {
            DriverInput::Placement(Input::Start) => {
                self.review_members(clocks);
                self.step_placement(
                    clocks,
                    Input::Draining(self.catalog.members().draining()),
                    out,
                );
                self.step_placement(clocks, Input::Start, out);
            }
            DriverInput::Placement(Input::Reply(id, reply)) if RecordSync::is_own(id) => {
                let due_changes = |catalog: &Catalog| {
                    if !std::ptr::eq(catalog, &*self.catalog) {
                        // The reply has brought a new version of the record.
                        self.member_changes.update(
                            clocks.coarse_now(),
                            catalog,
                            &self.topology,
                            &self.placement,
                        );
                    }
                    self.member_changes.apply_due(
                        clocks.coarse_now(),
                        catalog,
                        &self.catalog,
                        &self.topology,
                        &self.placement,
                        &self.endpoint,
                    )
                };
                let availability = |node: &NodeName| self.placement.availability(node);
                self.record
                    .on_reply(clocks.coarse_now(), id, reply, &availability, due_changes);
            }
            DriverInput::Placement(Input::Topology(watchers)) => {
                self.watchers = *watchers;
                self.update_topology(clocks, out);
            }
            DriverInput::Placement(Input::Tick) => {
                // A heartbeat can be late by its interval.
                let timeout =
                    self.settings().failures.detection + self.settings().connection_heartbeat();
                self.membership.expire(now, timeout);
                self.drop_former_members(now);
                self.report_membership(clocks, out);
                self.check_clock(clocks, out);
                self.step_placement(clocks, Input::Tick, out);
                self.member_changes.count_downtimes(
                    clocks.coarse_now(),
                    &self.catalog,
                    &self.topology,
                    &self.placement,
                );
                self.member_changes.track_generation_wait(
                    clocks.coarse_now(),
                    &self.catalog,
                    &self.placement,
                );
                self.poll_record(clocks.coarse_now());
            }
            DriverInput::Placement(input) => {
                if let Input::Reply(_, StoreReply::Read(stored)) = &input {
                    if self.record.observe(stored.record.as_ref()) == Ok(true) {
                        self.record.poll(clocks.coarse_now(), Duration::ZERO);
                    }
                    self.follow_record(clocks, out);
                }
                if let Input::Reply(_, StoreReply::Read(stored) | StoreReply::Conflict(stored)) =
                    &input
                {
                    let taken_over_at = stored.epoch.takeover.map(|id| id.time);
                    self.clock.record_stored(stored.time.max(taken_over_at));
                    self.check_clock(clocks, out);
                }
                self.step_placement(clocks, input, out);
            }
            DriverInput::Command(id, AdminCommand::Change(change)) => {
                self.record.submit(clocks.coarse_now(), id, change);
            }
            DriverInput::Command(id, AdminCommand::ReleaseLease(group, candidate)) => {
                let stop = self.release_lease(clocks, group, candidate);
                self.execute(clocks, id, stop, out);
            }
            DriverInput::Command(id, AdminCommand::Snapshot) => {
                let snapshot = Input::SetStorageFormat(self.settings().store.storage_format());
                self.execute(clocks, id, Ok(snapshot), out);
            }
            DriverInput::Connected(id, allowed_names) => {
                let time = self.cluster_time(clocks.wall_clock);
                self.endpoint.add_connection(now, time, id);
                if let Some(names) = allowed_names {
                    self.endpoint.set_allowed_names(id, names);
                }
                self.ready.push(id);
            }
            DriverInput::Received(id, bytes) => self.on_received(clocks, id, bytes, out),
            DriverInput::NextSlice => self.scan_replicas(clocks, out),
            DriverInput::Closed(id) => {
                if let Some((Some(hello), reason)) = self.endpoint.remove_connection(id) {
                    out.push(DriverOutput::Disconnected(hello.node.name, reason));
                }
            }
        }
        if let Some(other) = self.record.other_cluster {
            self.ready.clear();
            let own = self.catalog.record().identity.id;
            let reason = format!(
                "its store has cluster {other} now, not {own}. To bring that back, stop the drivers, empty the store, and use `leasehold restore` or `leasehold init --cluster-id`"
            );
            return out.push(DriverOutput::Placement(Output::Event(DriverEvent::Halted(
                reason,
            ))));
        }
        self.follow_record(clocks, out);
        self.announce_timings(now);
        if self.placement.tick_interval() != tick {
            out.push(DriverOutput::TickDue);
        }
        self.ready.sort_unstable();
        self.ready.dedup();
        out.extend(self.ready.drain(..).map(DriverOutput::Transmit));
    }

    fn review_members(&mut self, clocks: DriverClocks) {
        self.member_changes.update(
            clocks.coarse_now(),
            &self.catalog,
            &self.topology,
            &self.placement,
        );
    }

    fn poll_record(&mut self, now: LocalTime) {
        let interval = match self.member_changes.apply_due(
            now,
            &self.catalog,
            &self.catalog,
            &self.topology,
            &self.placement,
            &self.endpoint,
        ) {
            Some(_) => Duration::ZERO,
            None if self.config.has_other_drivers => SHARED_POLL_INTERVAL,
            None => SINGLE_POLL_INTERVAL,
        };
        // A tick can be slightly less than its interval after the last request.
        let tolerance = (self.placement.tick_interval() / 2).floor_millis();
        self.record.poll(now, interval.saturating_sub(tolerance));
    }

    /// Passes on a new version of the record, and then the outputs of [`RecordSync`].
    fn follow_record(&mut self, clocks: DriverClocks, out: &mut Vec<DriverOutput>) {
        if !Arc::ptr_eq(&self.catalog, &self.record.catalog) {
            let new = self.record.catalog.clone();
            let old = std::mem::replace(&mut self.catalog, new.clone());
            out.push(DriverOutput::Catalog);
            self.review_members(clocks);
            self.reconfigure();
            let draining = new.members().draining();
            let changes = new.table_changes_since(&old);
            self.replica_scan.on_tables_changed(changes.len());
            let format = new.settings().store.storage_format();
            let inputs = [
                (draining != old.members().draining()).then_some(Input::Draining(draining)),
                (!changes.is_empty()).then_some(Input::Assignments(changes)),
                (format != old.settings().store.storage_format())
                    .then_some(Input::SetStorageFormat(format)),
            ];
            for input in inputs.into_iter().flatten() {
                self.step_placement(clocks, input, out);
            }
            if !new.has_placement_of(&old) {
                self.replica_scan.start(self.placement.assignments());
                self.scan_replicas(clocks, out);
            }
            self.drop_former_members(clocks.monotonic);
            self.report_membership(clocks, out);
        }
        if self.record.outputs.is_empty() {
            return;
        }
        out.extend(self.record.outputs.drain(..).map(|output| match output {
            SyncOutput::Store(id, request) => DriverOutput::Placement(Output::Store(id, request)),
            SyncOutput::Answer(id, answer) => DriverOutput::Answer(id, answer),
            SyncOutput::Event(event) => DriverOutput::Placement(Output::Event(event)),
        }));
    }

    /// Passes on the new replicas of the next slice of groups.
    fn scan_replicas(&mut self, clocks: DriverClocks, out: &mut Vec<DriverOutput>) {
        let changes = self
            .replica_scan
            .next_slice(self.placement.assignments(), &self.catalog);
        self.placement
            .set_replica_scan_running(self.replica_scan.is_running());
        if self.replica_scan.is_running() {
            out.push(DriverOutput::SliceDue);
        }
        if !changes.is_empty() {
            self.step_placement(clocks, Input::Assignments(changes), out);
        }
    }

    /// Executes a command that needs the active driver.
    fn execute(
        &mut self,
        clocks: DriverClocks,
        id: CommandId,
        input: Result<Input, AdminError>,
        out: &mut Vec<DriverOutput>,
    ) {
        let result = match self.placement.stored_leases() {
            Some(_) => input.map(|input| self.step_placement(clocks, input, out)),
            None => Err(AdminError::Conflict(
                "this driver is a standby: send the request to the active one".to_owned(),
            )),
        };
        out.push(DriverOutput::Answer(
            id,
            result.map(|()| AdminResult::Started),
        ));
    }

    /// The request of a holder that its lease is not prolonged.
    fn release_lease(
        &self,
        clocks: DriverClocks,
        group: GroupId,
        candidate: Option<NodeName>,
    ) -> Result<Input, AdminError> {
        let conflict = |reason: String| Err(AdminError::Conflict(reason));
        if !self.catalog.contains(group) {
            return Err(AdminError::NotFound(format!("there is no {group}")));
        }
        if let Some(name) = &candidate {
            if self.catalog.members().get(name).is_none() {
                return Err(AdminError::Invalid(format!("there is no node `{name}`")));
            }
            if self.topology.id_of(name).is_none() {
                return conflict(format!("{name} is down"));
            }
            if !self.catalog.has_replica_on(group, name) {
                return conflict(format!(
                    "{name} has no replica of {group}: name another candidate, or none"
                ));
            }
        }
        if self.placement.assignments().get(&group) != Some(&self.catalog.assignment(group)) {
            return conflict(format!("the replicas of {group} are changing: try again"));
        }
        if !self.placement.knows_all_leases()
            && let Some(wait) = self.placement.lease_wait()
        {
            return conflict(format!(
                "{group} could get no other holder now: {wait}. Try again after that"
            ));
        }
        let time = self.cluster_time(clocks.wall_clock);
        let lease = self
            .placement
            .stored_leases()
            .and_then(|(.., batch)| Some(batch.lease(batch.get(group)?)));
        match lease.filter(|lease| {
            lease.accepted
                && lease.expiration.time() > time
                && self.topology.is_alive(lease.holder_id)
        }) {
            Some(lease) => Ok(Input::StopProlongation(StopProlongation {
                group,
                start: Some(lease.start),
                holder: lease.holder_id,
                candidate,
            })),
            None => conflict(format!("no node serves {group} at the moment")),
        }
    }

    /// Passes on the settings and the number of nodes in the record. They take effect without an
    /// interruption.
    fn reconfigure(&mut self) {
        self.placement
            .reconfigure(self.config.placement(&self.catalog));
        self.announced = None;
    }

    /// Sends the nodes the timings in force, if these or the record have changed.
    fn announce_timings(&mut self, now: LocalTime) {
        let timings = self.placement.timings();
        if self.announced == Some(timings) {
            return;
        }
        self.announced = Some(timings);
        if self
            .endpoint
            .reconfigure(now, self.config.connections(&self.catalog, timings))
        {
            self.ready.extend(self.endpoint.connections());
        }
    }

    /// Detects a pause of the process, and a step of the machine's clock.
    fn advance(&mut self, clocks: DriverClocks) {
        let Some(last) = self.clocks.replace(clocks) else {
            return;
        };
        let elapsed = clocks.monotonic - last.monotonic;
        // Without a pause, a tick or the heartbeat of any node arrives within this time.
        let half_detection = (self.settings().failures.detection / 2).floor_millis();
        let longest_idle = self.placement.tick_interval().min(half_detection);
        if elapsed > longest_idle {
            self.membership.skip(elapsed - longest_idle);
        }
        let expected = last.wall_clock + elapsed;
        if clocks.wall_clock != expected
            && clocks.wall_clock.abs_diff(expected) > self.placement.tolerated_lag()
        {
            self.on_clock_set(clocks);
            // It made up for the error of the old time.
            if !self.placement.role().is_active() {
                self.clock.added = SignedDuration::ZERO;
            }
        }
    }

    /// Handles a jump of the machine's clock. Either that clock was set, or the machine was frozen
    /// and the driver's clock is now behind. A node that was frozen too would take the old time,
    /// and serve leases that another driver has replaced.
    ///
    /// So an active driver gives no time until it has stored a new write. Any other driver closes
    /// its connections, which makes the nodes stop following it.
    fn check_for_freeze(&mut self, clocks: DriverClocks, out: &mut Vec<DriverOutput>) {
        inject!(FrozenDriverGivesTime, return);
        let ahead = clocks
            .machine_clock
            .signed_duration_since(clocks.wall_clock);
        let tolerated = self.placement.tolerated_lag();
        let Some(jump) = self.clock.detect_jump(ahead, tolerated) else {
            return;
        };
        self.endpoint.add_unmeasured(jump);
        // The successor of a single driver starts only when this process has ended.
        if self.config.has_other_drivers {
            self.step_placement(clocks, Input::ClockJumped(jump), out);
            if !self.placement.role().is_active() {
                self.on_clock_set(clocks);
            }
        }
    }

    /// Withholds the time while a freeze is suspected: see [`Self::check_for_freeze`].
    fn update_withheld_time(&mut self, clocks: DriverClocks) {
        let has_ended = self
            .endpoint
            .set_time_withheld(self.placement.has_unmeasured_time());
        if has_ended && self.placement.role().is_active() {
            self.ready.extend(self.endpoint.connections());
        } else if has_ended {
            self.on_clock_set(clocks);
        }
    }

    /// Lets the nodes measure the clock again. A status does not say from when its measurement is,
    /// and waiting until it must be a new one takes as long as the leases may have left. So a
    /// driver that sends no leases yet closes its connections.
    fn on_clock_set(&mut self, clocks: DriverClocks) {
        // Nodes ignore replies that take longer than half the lease interval.
        let delay = self.placement.timings().due_within() + self.settings().connection_heartbeat();
        let closes_connections = !self.placement.role().is_active();
        if closes_connections {
            self.endpoint.on_clock_set();
            self.ready.extend(self.endpoint.connections());
        }
        self.membership.on_clock_set();
        self.clock_step = Some(ClockStep {
            measured_from: clocks.monotonic + delay,
            has_closed_connections: closes_connections,
        });
        self.clock.state = ClockState::Unknown;
    }

    /// Judges the own clock, and decides whether the driver may become active.
    fn check_clock(&mut self, clocks: DriverClocks, out: &mut Vec<DriverOutput>) {
        if self.trusts_store() {
            self.placement.set_may_take_over(true);
            return;
        }
        self.clock_step
            .take_if(|step| clocks.monotonic >= step.measured_from);
        let is_measured = self.clock_step.is_none_or(|step| {
            step.has_closed_connections && self.membership.are_most_statuses_current()
        });
        let members = self.membership.members().values();
        let has_statuses = members.clone().any(|member| member.status.is_some());
        let statuses = members
            .filter(|member| is_measured && !member.is_status_outdated)
            .filter_map(|member| member.status.as_ref());
        let time = self.cluster_time(clocks.wall_clock).floor_millis();
        let added = self.clock.added;
        let may_change = !self.placement.role().is_active();
        self.clock.update(
            statuses,
            time,
            self.placement.timings().max_skew,
            self.placement.timings().due_within(),
            may_change,
        );
        if self.clock.added < added {
            self.placement.on_clock_set_back();
        }
        if self.clock.added != added {
            self.on_clock_set(clocks);
            out.push(DriverOutput::ClockMoved(self.clock.added));
        }
        let state = self.clock.state;
        if state != ClockState::Unknown && self.is_reported_wrong == (state == ClockState::Right) {
            self.is_reported_wrong = state != ClockState::Right;
            out.push(DriverOutput::Clock(state));
        }
        let is_right = state == ClockState::Right || !has_statuses;
        self.placement
            .set_may_take_over(is_right && !self.topology.is_empty());
    }

    fn on_received(
        &mut self,
        clocks: DriverClocks,
        id: ConnectionId,
        bytes: &[u8],
        out: &mut Vec<DriverOutput>,
    ) {
        let node_of = |endpoint: &Endpoint| Some(endpoint.peer(id)?.node.clone());
        let known = node_of(&self.endpoint);
        let mut messages = std::mem::take(&mut self.received);
        self.endpoint
            .receive(clocks.monotonic, id, bytes, &mut messages);
        self.ready.push(id);
        if self.endpoint.check_generation().is_err() {
            self.ready.extend(self.endpoint.connections());
        }
        // Messages count also if the same bytes end the connection. A node that leaves sends its
        // Done last.
        let Some(node) = known.or_else(|| node_of(&self.endpoint)) else {
            return;
        };
        for message in messages.drain(..) {
            match message {
                NodeMessage::Hello(_)
                    if self.members().len() >= MAX_NODES
                        && !self.members().contains_key(&node.name) =>
                {
                    return self
                        .endpoint
                        .refuse(id, &format!("a cluster has at most {MAX_NODES} nodes"));
                }
                // This may have closed an earlier connection of the node.
                NodeMessage::Hello(_) => self.ready.extend(
                    self.endpoint
                        .connections()
                        .filter(|id| self.endpoint.peer(*id).is_none()),
                ),
                // An earlier heartbeat in the same bytes has made the driver set its clock.
                NodeMessage::Heartbeat(_)
                    if matches!(self.endpoint.close_reason(id), Some(CloseReason::ClockSet)) => {}
                NodeMessage::Heartbeat(heartbeat) => {
                    self.on_heartbeat(clocks, &node, &heartbeat, out);
                }
                NodeMessage::OfferAnswers(answers) => {
                    self.step_placement(clocks, Input::Answers(answers), out);
                }
                NodeMessage::Ready(ready) => self.step_placement(clocks, Input::Ready(ready), out),
                NodeMessage::StopProlongations(stops) => {
                    for stop in stops {
                        self.step_placement(clocks, Input::StopProlongation(stop), out);
                    }
                }
                NodeMessage::Leaving => {
                    self.membership.record_leaving(clocks.monotonic, &node);
                    self.report_membership(clocks, out);
                }
                NodeMessage::Close(_) => {}
            }
        }
        self.received = messages;
    }

    fn on_heartbeat(
        &mut self,
        clocks: DriverClocks,
        node: &Incarnation,
        heartbeat: &Heartbeat,
        out: &mut Vec<DriverOutput>,
    ) {
        let Some(status) = heartbeat.status else {
            return;
        };
        if self.catalog.members().of(&node.name) == MemberState::Removed {
            return;
        }
        // The store may have lost the batch that the node has.
        self.clock.record_stored(status.leases.batch_time);
        let is_leaving = self
            .membership
            .record_heartbeat(clocks.monotonic, node, status);
        self.report_membership(clocks, out);
        if status.is_service_down != self.placement.is_service_down(node.id) {
            self.step_placement(
                clocks,
                Input::ServiceDown(node.id, status.is_service_down),
                out,
            );
            self.review_members(clocks);
        }
        // With a wrong clock, the driver would blame the nodes for the difference.
        let can_judge = self.clock.state == ClockState::Right || self.placement.role().is_active();
        match status.to_report(node.id) {
            Some(mut report) if can_judge => {
                report.is_leaving = is_leaving;
                self.step_placement(clocks, Input::NodeReport(report), out);
            }
            _ if status.sent.is_some() => self.placement.record_heartbeat(node.id, &status.leases),
            _ => self
                .placement
                .record_leases_without_time(node.id, &status.leases),
        }
    }

    /// Drops what the driver knows of removed and forgotten nodes. The active driver ends the
    /// process of a removed one.
    fn drop_former_members(&mut self, now: LocalTime) {
        // Another driver may have added a node again before it has connected.
        let read_at = if self.config.has_other_drivers {
            self.record.read_at
        } else {
            now
        };
        for (name, state) in self.catalog.members().iter() {
            if !matches!(state, MemberState::Removed | MemberState::Forgotten) {
                continue;
            }
            let member = self.members().get(name).copied();
            if state == MemberState::Removed {
                if self.placement.role().is_active() {
                    self.ready.extend(self.endpoint.dismiss_removed(
                        name,
                        member.map(|member| member.id),
                        read_at,
                    ));
                }
                self.membership.remove(now, name);
            }
            if member.is_none_or(|member| !member.is_up) && self.endpoint.forget(name) {
                self.membership.remove(now, name);
            }
        }
    }

    fn report_membership(&mut self, clocks: DriverClocks, out: &mut Vec<DriverOutput>) {
        let changes = self.membership.take_changes();
        if !changes.is_empty() {
            out.extend(changes.into_iter().map(|(node, is_up)| {
                if is_up {
                    DriverOutput::NodeUp(node)
                } else {
                    DriverOutput::NodeDown(node)
                }
            }));
            self.update_topology(clocks, out);
            self.poll_record(clocks.coarse_now());
        }
    }

    fn update_topology(&mut self, clocks: DriverClocks, out: &mut Vec<DriverOutput>) {
        self.topology = self.watchers.clone();
        for (name, member) in self.membership.members().iter() {
            let (name, id) = (name.clone(), member.id);
            if member.is_up {
                self.topology.add_node(Incarnation { name, id });
            } else if member.is_leaving {
                self.topology.set_leaving(Incarnation { name, id });
            }
        }
        out.push(DriverOutput::Topology(self.topology.clone()));
        self.check_clock(clocks, out);
        self.step_placement(clocks, Input::Topology(self.topology.clone().into()), out);
        self.review_members(clocks);
    }

    fn step_placement(&mut self, clocks: DriverClocks, input: Input, out: &mut Vec<DriverOutput>) {
        if self.record.other_cluster.is_some() {
            return;
        }
        let readings = ClockReadings {
            physical: self.cluster_time(clocks.wall_clock).floor_millis(),
            monotonic: clocks.coarse_now(),
        };
        let mut outputs = Vec::new();
        self.placement.step(readings, input, &mut outputs);
        self.update_withheld_time(clocks);
        let is_silent = self.must_be_silent();
        let sends_leases = self.placement.role().is_active() && !is_silent;
        if self.endpoint.set_active(sends_leases) {
            self.ready.extend(self.endpoint.connections());
        }
        if outputs.is_empty() {
            return;
        }
        self.publish_leases();
        let is_activated = outputs
            .iter()
            .any(|output| matches!(output, Output::Event(DriverEvent::Active { .. })));
        for output in outputs {
            let connection = match &output {
                Output::Offers(..) | Output::Prepare(..) if is_silent => continue,
                Output::Offers(node, leases) => {
                    // A node has no consensus groups: it leads the groups that it is offered.
                    let mut members = self.membership.members().iter();
                    let leader = members.find(|(_, member)| member.id == *node);
                    let offers = leases.iter().map(|lease| Offer {
                        lease: lease.clone(),
                        leader: leader.map(|(name, _)| name.clone()),
                    });
                    self.endpoint.offer(clocks.monotonic, *node, offers)
                }
                Output::Prepare(node, prepare) => self.endpoint.prepare(*node, prepare.clone()),
                _ => None,
            };
            self.ready.extend(connection);
            if connection.is_none() {
                out.push(DriverOutput::Placement(output));
            }
        }
        let due_before = readings.physical + self.placement.timings().due_within();
        let is_renewal_due = self.placement.stored_leases().is_some_and(|(.., leases)| {
            !leases.is_empty() && leases.common_expiration().time() < due_before
        });
        if is_activated && is_renewal_due && !self.trusts_store() {
            out.push(DriverOutput::TickDue);
        }
    }

    /// Whether the driver must send its nodes no leases, offers or Prepares until it has stored
    /// another write.
    ///
    /// A driver that is cut off from the store does not learn that it was replaced. Its messages
    /// carry its time, which is ahead of the cluster's if its successor was frozen. The nodes would
    /// then seem to have slow clocks, and get no leases (`replaced-driver-ahead.toml`). The silence
    /// costs nothing if no other driver has taken over, because the leases have expired by then,
    /// and new ones must wait anyway.
    fn must_be_silent(&self) -> bool {
        inject!(ReplacedDriverKeepsSending, return false);
        self.placement.may_be_replaced()
    }

    /// Sends the nodes what the store has acknowledged. That needs no watch.
    fn publish_leases(&mut self) {
        let Some((term, revision, time, batch)) = self.placement.stored_leases() else {
            return;
        };
        let is_new = self.endpoint.publish(StoredLeases {
            term,
            revision,
            time,
            batch: batch.clone(),
        });
        if is_new {
            self.ready.extend(self.endpoint.connections());
        }
    }
}
