//! [`Driver`] is a whole driver process, without I/O. `leasehold driver` connects it to sockets,
//! and the simulator to its simulated network.
//!
//! The [`PlacementDriver`] inside it decides about the leases. This file adds what a process needs
//! around that: the cluster record, the connections to the nodes, their
//! [membership](crate::membership), and a check of the driver's own [clock](crate::clock). So this
//! is where offers and stored leases leave for the nodes, and where their answers and heartbeats
//! arrive.
//!
//! The *owner* is the code that runs a driver. It passes each input to [`step`](Driver::step) and
//! carries out the outputs. It sends the bytes of [`poll_transmit`](Driver::poll_transmit) after
//! [`DriverOutput::Transmit`], and at the time that [`Endpoint::next_at`] names.
//!
//! A [`Catalog`] is the decoded cluster record, and the *topology* is the list of nodes that are
//! up. Nodes normally connect to the driver. When the simulator imitates Ignite, they watch the
//! store instead, and the owner delivers their messages.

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
use crate::membership::{Members, Membership};
use crate::messages::{ClockReadings, DriverEvent, Input, Output};
use crate::placement::{PlacementConfig, PlacementDriver};
use crate::record_sync::{RecordSync, SyncOutput};
use crate::replica_scan::ReplicaScan;

/// Interval at which a driver reads the cluster record if the cluster has other drivers, whose
/// changes of that record it must notice.
const SHARED_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Interval at which a driver reads the cluster record if it is the only driver. No other driver
/// can change the record then, so the read only has to notice if the store has lost it.
const SINGLE_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// After its start, a driver creates no table until all nodes have connected, but waits at most
/// this long for them. They may know table ids that the store has lost.
const MAX_WAIT_FOR_TABLE_IDS: Duration = Duration::from_secs(2);

/// The options of one driver process. All other settings are in the cluster record.
#[derive(Clone, Debug)]
pub struct DriverConfig {
    /// The name of the driver's machine. Packets to nodes on the same machine are not compressed.
    pub host: String,
    /// The versions of the exchange protocol that the driver can use with its nodes.
    pub versions: VersionRange,
    /// How long the driver collects messages for a packet to a node, and how it compresses that
    /// packet.
    pub batching: BatchingConfig,
    /// Whether the cluster has other drivers on the same store, or could get any. Safety depends
    /// on this: if it is false, the driver assumes that it can't be replaced while it runs.
    pub has_other_drivers: bool,
    /// A random number that must differ between all driver processes. The driver stores it with
    /// each takeover. If the store's reply is lost, the number shows whether the stored takeover
    /// is this driver's or another's.
    pub nonce: NonZeroU64,
}

impl DriverConfig {
    /// Combines these options with the settings in the cluster record into the configuration of the
    /// connections to nodes. `timings` is separate, because the driver adopts changed timings with
    /// a delay.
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

    /// The timings for the placement driver. In the model `ignite-3` the driver is the elected
    /// leader of the store, and a single driver wins that election at once, so its takeover time is
    /// zero.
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

/// The readings of the machine's clocks, which the caller passes to the driver with each input.
#[derive(Clone, Copy, Debug)]
pub struct DriverClocks {
    /// The clock from which the driver computes cluster time. The caller reads the machine's clock
    /// once, and from then on adds the elapsed monotonic time to that reading. So setting the
    /// machine's clock does not change this value. The caller takes a new reading only while
    /// [`Driver::must_read_wall_clock`] is true.
    pub wall_clock: WallTime,
    /// What the machine's clock shows now. It only serves to notice that the machine was frozen.
    pub machine_clock: WallTime,
    /// The monotonic clock. It never goes back, but it can stand still while the machine is
    /// frozen.
    pub monotonic: LocalTime,
}

impl DriverClocks {
    /// The monotonic clock in whole milliseconds, which is the resolution of the settings and of
    /// all stored times.
    fn coarse_now(self) -> LocalTime {
        self.monotonic.floor_millis()
    }
}

/// Everything that can happen to a driver process. Each input is passed to [`Driver::step`].
#[derive(Debug)]
pub enum DriverInput<'a> {
    /// An input for the [`PlacementDriver`], the part that decides about leases. Examples are a
    /// tick and a reply of the store.
    ///
    /// In the model `ignite-3`, nodes watch the store instead of connecting, and their messages
    /// arrive in this way too. An [`Input::Topology`] must list only such nodes, because the driver
    /// tracks the connected ones itself.
    Placement(Input),
    /// An operator's command, such as a drain. It gets exactly one [`DriverOutput::Answer`] with
    /// the same id.
    Command(CommandId, AdminCommand),
    /// A node has connected. The list has the node names that its credentials allow, and is `None`
    /// if they allow any name.
    Connected(ConnectionId, Option<Vec<String>>),
    /// Bytes have arrived on the connection to a node. They need not be whole packets.
    Received(ConnectionId, &'a [u8]),
    /// The connection to a node has ended, so the driver can forget it.
    Closed(ConnectionId),
    /// Lets the driver compute new replicas for the next part of the groups, as it has requested
    /// with [`DriverOutput::SliceDue`].
    NextSlice,
}

/// An output of [`Driver::step`]. It is either an action that the caller must carry out, such as a
/// store request, or news for logs and metrics.
#[derive(Debug)]
pub enum DriverOutput {
    /// A store request, an event, or a message to a node that watches the store.
    Placement(Output),
    /// A connection has bytes to send, or must be closed.
    Transmit(ConnectionId),
    /// The next tick should be passed at once. Either the tick interval has changed, or the driver
    /// has just become active and the stored leases urgently need a renewal.
    TickDue,
    /// The driver computes new replicas for one part (a slice) of the groups at a time, and has
    /// more to do. The caller must pass [`DriverInput::NextSlice`] as soon as it has passed the
    /// inputs that are waiting.
    SliceDue,
    /// The nodes that are up have changed.
    Topology(Topology),
    /// A node has sent its first usable heartbeat since it connected or was down, and can get
    /// leases now.
    NodeUp(Incarnation),
    /// A node that was up has been silent for the detection time, has announced that it stops, or
    /// has restarted with another id.
    NodeDown(Incarnation),
    /// The connection of a node was closed, for this reason. The node stays up until it has been
    /// silent for the detection time, so it can reconnect without losing its leases.
    Disconnected(NodeName, CloseReason),
    /// The driver's own clock has become wrong, or right again.
    Clock(ClockState),
    /// The driver has corrected its clock, because cluster time differs from the clocks of all
    /// machines. From now on, it adds this duration to its machine's clock to get cluster time. The
    /// duration can be negative.
    ClockMoved(SignedDuration),
    /// The cluster record has changed. [`Driver::catalog`] returns the new tables, members and
    /// settings.
    Catalog,
    /// The result of the [`DriverInput::Command`] with this id.
    Answer(CommandId, Answer),
}

/// A driver process as a state machine: the placement driver, its connections to the nodes, and its
/// copy of the cluster record.
#[derive(Debug)]
pub struct Driver {
    placement: PlacementDriver,
    config: DriverConfig,
    record: RecordSync,
    /// The version of the cluster record that has been passed to the placement driver. The field
    /// `record` can have a newer version during a call of [`Self::step`], but not when that call
    /// returns.
    catalog: Arc<Catalog>,
    replica_scan: ReplicaScan,
    endpoint: Endpoint,
    /// The timings that were last passed to the connections. It is reset to `None` when the
    /// cluster record changes, so that the connections get their settings again.
    announced_timings: Option<Timings>,
    membership: Membership,
    member_changes: MemberChanges,
    /// The nodes that are up and get their leases by watching the store, as in the model
    /// `ignite-3`.
    watchers: Topology,
    /// All nodes that are up, whether they are connected to this driver or watch the store.
    topology: Topology,
    clock: DriverClock,
    /// The clock readings of the previous step. Comparing them with the next ones reveals a pause
    /// of the process.
    clocks: Option<DriverClocks>,
    /// Set for a while after the driver's clock was set or corrected. Nodes measure that clock and
    /// report the result in their heartbeats, and during this time their results can still be from
    /// before the change.
    clock_step: Option<ClockStep>,
    /// Whether the last [`DriverOutput::Clock`] was about a wrong clock.
    is_reported_wrong: bool,
    /// Connections with bytes to send, in any order and maybe repeated. Empty between steps.
    ready_connections: Vec<ConnectionId>,
    /// A buffer for the messages that are decoded from a node's bytes. It is empty between steps,
    /// and is kept so that a heartbeat needs no allocation.
    received: Vec<NodeMessage>,
}

/// Notes that the driver's clock was recently set or corrected (it has *stepped*). The driver
/// learns from the nodes' measurements whether its clock is right, so it needs new measurements
/// now.
#[derive(Clone, Copy, Debug)]
struct ClockStep {
    /// From this time on, each heartbeat of a node has a measurement of the driver's clock that
    /// was taken after that clock was changed.
    measured_from: LocalTime,
    /// Whether the driver closed its connections when its clock was changed. Nodes measure the
    /// driver's clock anew when they reconnect, so the driver then need not wait until
    /// `measured_from`.
    has_closed_connections: bool,
}

impl Driver {
    /// Creates a driver without connections. It begins its work at [`Input::Start`].
    pub fn new(catalog: Arc<Catalog>, config: DriverConfig) -> Self {
        let settings = catalog.settings();
        let mut placement =
            PlacementDriver::new(config.placement(&catalog), settings.store.storage_format());
        placement.set_nonce(config.nonce);
        placement.set_assignments(Arc::new(catalog.assignments()));
        Self {
            announced_timings: None,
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
            ready_connections: Vec::new(),
            received: Vec::new(),
        }
    }

    /// Tells the driver whether the cluster is new, which means that it has never had an active
    /// driver. In a new cluster no node can hold a lease yet, so the first active driver skips the
    /// usual wait for leases that the store may have lost.
    ///
    /// The caller must supply this fact, because an emptied or restored store can look like that of
    /// a new cluster.
    pub fn set_new_cluster(&mut self, is_new: bool) {
        self.placement.set_new_cluster(is_new);
    }

    /// Lets this driver take over as soon as it has read the store, without waiting for the
    /// previous driver's heartbeats to time out. The caller must know that no other driver is
    /// active. The simulator knows that when it continues a stored simulation.
    pub fn take_over_at_once(&mut self) {
        self.placement.take_over_at_once();
    }

    /// Keeps the driver from moving leases to `node` just to balance the number of leases per node,
    /// until the monotonic clock shows `time`. When the simulator continues a stored simulation, it
    /// uses this to tell the new driver which nodes have failed lately.
    pub fn distrust_until(&mut self, node: NodeName, time: LocalTime) {
        self.placement.distrust_until(node, time);
    }

    /// The driver's present copy of the cluster record, with the tables, the members and the
    /// settings.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    fn settings(&self) -> &ClusterSettings {
        self.catalog.settings()
    }

    /// Whether the store is assumed never to lose a write, as in the model `ignite-3`. The driver
    /// then also skips the check of its own clock.
    fn trusts_store(&self) -> bool {
        !self.settings().model.rules().waits_for_lost_leases
    }

    /// The part of the driver that decides about leases. Use it to query the driver's role, its
    /// timings and the stored leases.
    pub fn placement(&self) -> &PlacementDriver {
        &self.placement
    }

    /// The connections to the nodes. Use it to find out who is connected, and when the next packet
    /// is due.
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// The nodes that have connected to this driver, with their last heartbeats. This includes
    /// nodes that have gone down since.
    pub fn members(&self) -> &Members {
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

    /// The nodes that are up as this driver sees them. Another driver can reach other nodes.
    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Whether the driver's clock agrees with cluster time, according to the measurements of its
    /// nodes.
    pub fn clock_state(&self) -> ClockState {
        self.clock.state
    }

    /// Whether the caller must take [`DriverClocks::wall_clock`] from a new reading of the
    /// machine's clock, instead of advancing it with the monotonic clock.
    ///
    /// That is so while the driver is not active and its clock is wrong. If an operator then
    /// corrects the machine's clock, the driver notices it without a restart.
    pub fn must_read_wall_clock(&self) -> bool {
        matches!(self.clock.state, ClockState::Wrong(_)) && !self.placement.role().is_active()
    }

    /// Cluster time when the machine's clock shows `wall_clock`.
    pub fn cluster_time(&self, wall_clock: WallTime) -> ClusterTime {
        wall_clock.to_cluster_time() + self.clock.correction
    }

    /// Returns the next bytes to send on a connection, or `None` if nothing is due yet.
    #[inline]
    pub fn poll_transmit(&mut self, clocks: DriverClocks, id: ConnectionId) -> Option<Vec<u8>> {
        self.endpoint
            .poll_transmit(clocks.monotonic, self.cluster_time(clocks.wall_clock), id)
    }

    /// Whether the caller must close a connection, for example because it has timed out or the
    /// driver has refused the node.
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
        self.detect_pause_or_clock_step(clocks);
        self.check_for_freeze(clocks, out);
        let tick = self.placement.tick_interval();
        let now = clocks.monotonic;
        match input {
            DriverInput::Placement(Input::Start) => {
                self.record.creates_tables_from = clocks.coarse_now() + MAX_WAIT_FOR_TABLE_IDS;
                self.review_members(clocks);
                self.step_placement(
                    clocks,
                    Input::Draining(self.catalog.members().draining()),
                    out,
                );
                self.step_placement(clocks, Input::Start, out);
            }
            DriverInput::Placement(Input::Reply(id, reply, _))
                if RecordSync::is_own_request(id) =>
            {
                let due_changes = |catalog: &Catalog| {
                    if !std::ptr::eq(catalog, &*self.catalog) {
                        // The reply has brought a new version of the cluster record. The planned
                        // changes of the members, such as the replacement of a dead node, are for
                        // the old version, so they are worked out again. If they were skipped
                        // instead, a series of commands could keep delaying them. See the test
                        // `commands_do_not_delay_the_stored_downtime`.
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
                let epoch = self.placement.active_epoch();
                self.record.on_reply(
                    clocks.coarse_now(),
                    id,
                    reply,
                    epoch,
                    &availability,
                    due_changes,
                );
            }
            DriverInput::Placement(Input::Topology(watchers)) => {
                self.watchers = *watchers;
                self.update_topology(clocks, out);
            }
            DriverInput::Placement(Input::Tick) => {
                // Even a healthy node is silent for one heartbeat interval, so the detection time
                // counts only from when its next heartbeat was due.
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
                // A read of the leases also returns the cluster record. The driver adopts that
                // record first, so that it becomes active with the present tables and settings. If
                // the stored record is missing, damaged or outdated, the driver at once begins to
                // write its own copy back.
                if let Input::Reply(_, StoreReply::Read(stored), _) = &input {
                    if self.record.observe(stored.record.as_ref()) {
                        self.record.poll(clocks.coarse_now(), Duration::ZERO);
                    }
                    self.follow_record(clocks, out);
                }
                // This reply can make the driver take over, which it must not do with a clock that
                // is behind the timestamps in the store. So the driver first checks its clock
                // against the timestamps in the reply.
                if let Input::Reply(_, StoreReply::Read(stored) | StoreReply::Conflict(stored), _) =
                    &input
                {
                    let taken_over_at = stored.epoch.takeover.map(|id| id.time);
                    self.clock.record_stored(stored.time.max(taken_over_at));
                    self.check_clock(clocks, out);
                }
                self.step_placement(clocks, input, out);
            }
            DriverInput::Command(id, AdminCommand::Change(change)) => {
                self.end_wait_for_table_ids();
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
                self.ready_connections.push(id);
            }
            DriverInput::Received(id, bytes) => self.on_received(clocks, id, bytes, out),
            DriverInput::NextSlice => self.scan_replicas(clocks, out),
            DriverInput::Closed(id) => {
                if let Some((Some(hello), reason)) = self.endpoint.remove_connection(id) {
                    out.push(DriverOutput::Disconnected(hello.node.name, reason));
                }
            }
        }
        if let Some(reason) = self.record.halt_reason.clone() {
            self.ready_connections.clear();
            return out.push(DriverOutput::Placement(Output::Event(DriverEvent::Halted(
                reason,
            ))));
        }
        self.follow_record(clocks, out);
        self.announce_timings(now);
        if self.placement.tick_interval() != tick {
            out.push(DriverOutput::TickDue);
        }
        self.ready_connections.sort_unstable();
        self.ready_connections.dedup();
        out.extend(self.ready_connections.drain(..).map(DriverOutput::Transmit));
    }

    fn review_members(&mut self, clocks: DriverClocks) {
        self.member_changes.update(
            clocks.coarse_now(),
            &self.catalog,
            &self.topology,
            &self.placement,
        );
    }

    /// Lets the driver create tables if all nodes have told it which table ids they know.
    fn end_wait_for_table_ids(&mut self) {
        let mut nodes = self.catalog.nodes().iter();
        if nodes.all(|name| self.topology.id_of(name).is_some()) {
            self.record.creates_tables_from = LocalTime::ZERO;
        }
    }

    /// Reads the cluster record if that is due: at once if the driver has a change of the members
    /// to store, and otherwise at a regular interval.
    fn poll_record(&mut self, now: LocalTime) {
        if now < self.record.creates_tables_from {
            self.end_wait_for_table_ids();
        }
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
        // The time for the next read of the cluster record is checked at ticks. Without this
        // tolerance, a tick that comes slightly before the interval has passed would put off the
        // read until the next tick.
        let tolerance = (self.placement.tick_interval() / 2).floor_millis();
        self.record.poll(now, interval.saturating_sub(tolerance));
    }

    /// If the cluster record has changed, gives the placement driver the new settings, tables and
    /// members. Then appends the store requests, answers and events of [`RecordSync`] to `out`.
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

    /// Computes the replicas of the next part of the groups, and gives the placement driver those
    /// that have changed. Doing all groups in one step could delay a renewal.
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

    /// Carries out an operator's command, which the caller has translated into an `input` for the
    /// placement driver, and outputs the answer. The answer is an error if `input` is one, or if
    /// this driver is not active.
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

    /// Validates an operator's command to move the lease of a group, optionally to a `candidate`.
    /// Returns the input that the holder itself would send to give up that lease.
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

    /// Gives the placement driver the settings and the number of nodes from the present cluster
    /// record. The connections get the new settings at the end of the step.
    fn reconfigure(&mut self) {
        self.placement
            .reconfigure(self.config.placement(&self.catalog));
        self.announced_timings = None;
    }

    /// Gives the connections the present timings and settings. The connections send changed timings
    /// on to their nodes.
    ///
    /// Does nothing if the connections already have the placement driver's timings. A change of the
    /// cluster record resets `announced_timings`, so the next call then passes the settings on in
    /// any case.
    fn announce_timings(&mut self, now: LocalTime) {
        let timings = self.placement.timings();
        if self.announced_timings == Some(timings) {
            return;
        }
        self.announced_timings = Some(timings);
        if self
            .endpoint
            .reconfigure(now, self.config.connections(&self.catalog, timings))
        {
            self.ready_connections.extend(self.endpoint.connections());
        }
    }

    /// Compares the clocks with those of the previous step, to notice that the process was paused
    /// or that its wall clock was set.
    fn detect_pause_or_clock_step(&mut self, clocks: DriverClocks) {
        let Some(last) = self.clocks.replace(clocks) else {
            return;
        };
        let elapsed = clocks.monotonic - last.monotonic;
        // A running driver gets some input at least this often: either a tick, or the heartbeat of
        // a node.
        let half_detection = (self.settings().failures.detection / 2).floor_millis();
        let longest_idle = self.placement.tick_interval().min(half_detection);
        // The process was paused, and could not receive heartbeats. That time must not count as
        // silence of the nodes, or they would all seem to be down. See the scenario
        // `pause-below-a-tick`.
        if elapsed > longest_idle {
            self.membership.discount_pause(elapsed - longest_idle);
        }
        let expected = last.wall_clock + elapsed;
        // The wall clock has not simply advanced with the monotonic clock. The caller has read the
        // machine's clock again, for example after an operator has corrected it.
        if clocks.wall_clock != expected
            && clocks.wall_clock.abs_diff(expected) > self.placement.tolerated_lag()
        {
            self.on_clock_set(clocks);
            // `correction` is the offset that the driver adds to its wall clock to get cluster
            // time. It was computed for the old reading of the wall clock, and would be wrong for
            // the new one. The scenario `clock-corrected-during-read` reaches this.
            if !self.placement.role().is_active() {
                self.clock.correction = SignedDuration::ZERO;
            }
        }
    }

    /// Notices that the machine may have been frozen, for example as a suspended virtual machine.
    /// The sign of that is a forward jump of the machine's clock, although an operator can also
    /// have set that clock.
    ///
    /// After a freeze, the driver's own clock is behind, because it advances with the monotonic
    /// clock. A node that was frozen too would adopt that old time, and would serve leases that
    /// another driver has replaced meanwhile. So after a jump, an active driver does not tell its
    /// nodes the time until it has stored a new write, which proves that it is still the active
    /// one. A standby closes its connections, which makes the nodes stop following its clock.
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
        self.placement.record_possible_freeze();
        // A single driver can't have been replaced during a freeze, because it locks the store
        // until its process ends.
        if self.config.has_other_drivers {
            self.step_placement(clocks, Input::ClockJumped(jump), out);
            // A node can still follow the clock of a standby that was active earlier. If both were
            // frozen, the standby must not confirm the node's old time. See the scenario
            // `frozen-standby-and-node`.
            if !self.placement.role().is_active() {
                self.on_clock_set(clocks);
            }
        }
    }

    /// Nodes ask the driver what the cluster time is. This function makes the connections leave
    /// such requests unanswered while the active driver suspects that its machine was frozen,
    /// because its clock could be behind. The answers resume when the driver has stored a new
    /// write, which proves that no other driver has taken over.
    fn update_withheld_time(&mut self, clocks: DriverClocks) {
        let has_ended = self
            .endpoint
            .set_time_withheld(self.placement.has_unmeasured_time());
        // The driver has stored a write after the suspected freeze, so it was not replaced. The
        // connections can now send the answers that they have held back. The scenario
        // `freeze-outlasts-leases` reaches this.
        if has_ended && self.placement.role().is_active() {
            self.ready_connections.extend(self.endpoint.connections());
        } else if has_ended {
            // The driver has stepped down after a suspected freeze, so another driver has probably
            // taken over, and this one's clock may really be behind. It closes the connections, so
            // that nodes which have asked for the time don't get that old time. See the test
            // `standby_replaces_a_frozen_driver_without_the_loss_of_a_lease`.
            self.on_clock_set(clocks);
        }
    }

    /// Discards the nodes' measurements of the driver's clock, because that clock was set or
    /// corrected. The driver can't become active until new measurements show that its clock is
    /// right.
    ///
    /// A node's heartbeat does not say how old its measurement is. Only after about half a lease
    /// interval is the measurement certainly a new one, and the leases could expire during such a
    /// delay. So a driver that is not active closes its connections, which makes the nodes
    /// reconnect and measure again at once.
    fn on_clock_set(&mut self, clocks: DriverClocks) {
        // After this delay, each heartbeat has a new measurement of the driver's clock. A node
        // measures with a request and a reply, and ignores replies that take more than half the
        // lease interval. It then reports the result in its next heartbeat.
        let delay = self.placement.timings().due_within() + self.settings().connection_heartbeat();
        let closes_connections = !self.placement.role().is_active();
        if closes_connections {
            self.endpoint.on_clock_set();
            self.ready_connections.extend(self.endpoint.connections());
        }
        self.membership.on_clock_set();
        self.clock_step = Some(ClockStep {
            measured_from: clocks.monotonic + delay,
            has_closed_connections: closes_connections,
        });
        self.clock.state = ClockState::Unknown;
    }

    /// Judges the driver's own clock by the measurements of the nodes, and corrects it if possible.
    /// It also allows or forbids a takeover: the driver is only allowed to become active if its
    /// clock is right and at least one node is up.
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
        let old_correction = self.clock.correction;
        let may_correct = !self.placement.role().is_active();
        self.clock.update(
            statuses,
            time,
            self.placement.timings().max_skew,
            self.placement.timings().due_within(),
            may_correct,
        );
        if self.clock.correction < old_correction {
            self.placement.on_clock_set_back();
        }
        if self.clock.correction != old_correction {
            self.on_clock_set(clocks);
            out.push(DriverOutput::ClockMoved(self.clock.correction));
        }
        let state = self.clock.state;
        let is_wrong = matches!(state, ClockState::Wrong(_));
        if state != ClockState::Unknown && is_wrong != self.is_reported_wrong {
            self.is_reported_wrong = is_wrong;
            out.push(DriverOutput::Clock(state));
        }
        // Only connected nodes measure the driver's clock. If there is no measurement because all
        // nodes watch the store instead, the clock counts as right.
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
        self.ready_connections.push(id);
        // A node knows a later generation of the cluster, so this driver runs on an outdated store.
        // The endpoint refuses all nodes then, and each connection has to send that refusal. See
        // the test `driver_refuses_all_nodes_only_while_one_of_a_later_generation_connects`.
        if self.endpoint.check_generation().is_err() {
            self.ready_connections.extend(self.endpoint.connections());
        }
        // The received messages are handled even if the last of them has closed the connection. A
        // stopping node sends its Done just before it closes, and the handover of its leases waits
        // for that Done.
        let Some(node) = known.or_else(|| node_of(&self.endpoint)) else {
            return;
        };
        for message in messages.drain(..) {
            match message {
                // A new node has connected, but the driver already knows as many nodes as a cluster
                // can have.
                NodeMessage::Hello(_)
                    if self.members().len() >= MAX_NODES
                        && !self.members().contains_key(&node.name) =>
                {
                    return self
                        .endpoint
                        .refuse(id, &format!("a cluster has at most {MAX_NODES} nodes"));
                }
                // If this node was already connected, the endpoint has just closed its old
                // connection, which has no peer any more. The caller only checks whether to close a
                // socket after a `DriverOutput::Transmit`, so each connection without a peer gets
                // one.
                NodeMessage::Hello(_) => self.ready_connections.extend(
                    self.endpoint
                        .connections()
                        .filter(|id| self.endpoint.peer(*id).is_none()),
                ),
                // Several heartbeats have arrived together, and an earlier one has made the driver
                // correct its clock. This heartbeat is ignored. It has a measurement of the
                // driver's clock from before the correction, which would be mistaken for a new one.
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
        // An operator has removed this node from the cluster, but its process is still connected.
        // Its heartbeats must not make it count as up again. The scenario
        // `lapse-below-a-millisecond` reaches this.
        if self.catalog.members().of(&node.name) == MemberState::Removed {
            return;
        }
        // Nodes only get batches that were stored. So cluster time has reached the timestamp of
        // this node's batch, even if the store has lost that batch since. If the driver's clock is
        // far behind that timestamp, it is wrong.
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
        // With an `Input::NodeReport`, the placement driver compares the node's clock with its own.
        // A standby whose own clock may be wrong would blame the node for the difference, so such a
        // standby only records that the node is alive.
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

    /// Drops what the driver knows of nodes that the cluster record lists as removed, or as
    /// forgotten after a long downtime. If a removed node is still connected, the active driver
    /// tells its process to end.
    fn drop_former_members(&mut self, now: LocalTime) {
        // An operator may have added a removed node again through another driver, and this driver
        // may not have read that change yet. So it only tells a removed node to end if the node
        // connected before the last read of the cluster record.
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
                    self.ready_connections.extend(self.endpoint.dismiss_removed(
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

    /// Outputs the nodes that have come up or gone down since the last call, and gives the
    /// placement driver the new topology.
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

    /// Passes an input to the placement driver. Offers and newly stored leases go to the
    /// connections of their nodes, and all other outputs to `out`.
    fn step_placement(&mut self, clocks: DriverClocks, input: Input, out: &mut Vec<DriverOutput>) {
        // The store belongs to another cluster or to a newer release, so the driver halts at the
        // end of this step, and must not write any leases before that. See the test
        // `driver_of_another_cluster_gets_neither_the_node_nor_the_store`.
        if self.record.halt_reason.is_some() {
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
            self.ready_connections.extend(self.endpoint.connections());
        }
        if outputs.is_empty() {
            return;
        }
        self.send_leases_to_nodes();
        let is_activated = outputs
            .iter()
            .any(|output| matches!(output, Output::Event(DriverEvent::Active { .. })));
        for output in outputs {
            let connection = match &output {
                // The driver has stored nothing for so long that it may have been replaced. These
                // messages would bring its outdated view of cluster time to the nodes. See the
                // scenario `replaced-driver-ahead`.
                Output::Offers(..) | Output::Prepare(..) if is_silent => continue,
                Output::Offers(node, leases) => {
                    // A node declines an offer if another node is the leader of the group's
                    // replicas, as Raft would elect one in Ignite. Nodes that connect to the driver
                    // elect no leaders, so each offer names its receiver as the leader.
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
            self.ready_connections.extend(connection);
            if connection.is_none() {
                out.push(DriverOutput::Placement(output));
            }
        }
        let due_before = readings.physical + self.placement.timings().due_within();
        let is_renewal_due = self.placement.stored_leases().is_some_and(|(.., leases)| {
            !leases.is_empty() && leases.common_expiration().time() < due_before
        });
        // The takeover has used up much of the time that the stored leases had left, so they could
        // expire before the next regular tick. See the test
        // `deleted_epoch_interrupts_no_partition`.
        if is_activated && is_renewal_due && !self.trusts_store() {
            out.push(DriverOutput::TickDue);
        }
    }

    /// Whether the driver must stop sending leases, offers and handover messages to its nodes until
    /// it has stored another write. That is so when it has stored nothing for the takeover time
    /// plus one lease interval.
    ///
    /// A driver that is cut off from the store does not learn that another driver has replaced it.
    /// If the new driver's machine is then frozen, cluster time falls behind the old driver's
    /// clock. The old driver's messages would bring its later time to the nodes, and the new driver
    /// would take the nodes' clocks for slow and grant them no leases. See the scenario
    /// `replaced-driver-ahead`.
    ///
    /// If no other driver has taken over, the silence does no harm: the leases have expired by
    /// then, and the driver can't publish new ones without the store.
    fn must_be_silent(&self) -> bool {
        inject!(ReplacedDriverKeepsSending, return false);
        self.placement.may_be_replaced()
    }

    /// Sends the nodes the last batch that the store has acknowledged, unless it was sent before.
    /// This is how connected nodes get their leases, because they don't watch the store.
    fn send_leases_to_nodes(&mut self) {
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
            self.ready_connections.extend(self.endpoint.connections());
        }
    }
}
