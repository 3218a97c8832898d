//! [`Driver`] is a whole driver process, without I/O. `leasehold driver` connects it to sockets,
//! and the simulator to its simulated network.
//!
//! The [`PlacementDriver`] inside it decides about the leases. This file passes each input to it or
//! to a submodule, and sends its offers and stored leases to the nodes. The submodules add what a
//! process needs besides: the cluster record, the nodes' messages and their
//! [membership](crate::membership), commands, and checks of the driver's own clock.
//!
//! The *owner* is the code that runs a driver. It passes each input to [`step`](Driver::step) and
//! carries out the outputs. It sends the bytes of [`poll_transmit`](Driver::poll_transmit) after
//! [`DriverOutput::Transmit`], and at the time that [`Endpoint::next_at`] names.
//!
//! A [`Catalog`] is the decoded cluster record, and the *topology* is the list of nodes that are
//! up. Nodes normally connect to the driver. When the simulator imitates Ignite, they watch the
//! store instead, and the owner delivers their messages.

mod clock_checks;
mod commands;
mod nodes;
mod record;

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use leasehold_exchange::config::{BatchingConfig, ConnectionConfig};
use leasehold_exchange::connection::CloseReason;
use leasehold_exchange::driver_connection::StoredLeases;
use leasehold_exchange::endpoint::{ConnectionId, Endpoint};
use leasehold_exchange::message::{NodeMessage, Offer};
use leasehold_exchange::packet::VersionRange;
use leasehold_format::model::ids::{Incarnation, NodeName};
use leasehold_format::model::time::{ClusterTime, LocalTime, SignedDuration, WallTime};
use leasehold_format::model::topology::Topology;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::command::{AdminCommand, Answer, CommandId};
use leasehold_metadata::catalog::settings::ClusterSettings;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::records::request::StoreReply;

use crate::clock::{ClockState, DriverClock};
use crate::member_changes::MemberChanges;
use crate::membership::{Members, Membership};
use crate::messages::{ClockReadings, DriverEvent, Input, Output};
use crate::placement::{PlacementConfig, PlacementDriver};
use crate::record_sync::RecordSync;
use crate::replica_scan::ReplicaScan;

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
    /// Connections with bytes to send, in any order and maybe repeated. Empty between steps.
    ready_connections: Vec<ConnectionId>,
    /// A buffer for the messages that are decoded from a node's bytes. It is empty between steps,
    /// and is kept so that a heartbeat needs no allocation.
    received: Vec<NodeMessage>,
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
        match input {
            DriverInput::Placement(input) => self.on_placement_input(clocks, input, out),
            DriverInput::Command(id, command) => self.on_command(clocks, id, command, out),
            DriverInput::Connected(id, names) => self.on_connected(clocks, id, names),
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
        self.announce_timings(clocks.monotonic);
        if self.placement.tick_interval() != tick {
            out.push(DriverOutput::TickDue);
        }
        self.ready_connections.sort_unstable();
        self.ready_connections.dedup();
        out.extend(self.ready_connections.drain(..).map(DriverOutput::Transmit));
    }

    fn on_placement_input(
        &mut self,
        clocks: DriverClocks,
        input: Input,
        out: &mut Vec<DriverOutput>,
    ) {
        match input {
            Input::Start => self.on_start(clocks, out),
            Input::Tick => self.on_tick(clocks, out),
            Input::Topology(watchers) => {
                self.watchers = *watchers;
                self.update_topology(clocks, out);
            }
            Input::Reply(id, reply, _) if RecordSync::is_own_request(id) => {
                self.on_record_reply(clocks.coarse_now(), id, reply);
            }
            Input::Reply(_, ref reply, _) => {
                self.observe_reply(clocks, reply, out);
                self.step_placement(clocks, input, out);
            }
            _ => self.step_placement(clocks, input, out),
        }
    }

    fn on_start(&mut self, clocks: DriverClocks, out: &mut Vec<DriverOutput>) {
        self.record.creates_tables_from = clocks.coarse_now() + MAX_WAIT_FOR_TABLE_IDS;
        self.review_members(clocks);
        let draining = self.catalog.members().draining();
        self.step_placement(clocks, Input::Draining(draining), out);
        self.step_placement(clocks, Input::Start, out);
    }

    fn on_tick(&mut self, clocks: DriverClocks, out: &mut Vec<DriverOutput>) {
        // Even a healthy node is silent for one heartbeat interval, so the detection time counts
        // only from when its next heartbeat was due.
        let timeout = self.settings().failures.detection + self.settings().connection_heartbeat();
        self.membership.expire(clocks.monotonic, timeout);
        self.drop_former_members(clocks.monotonic);
        self.report_membership(clocks, out);
        self.check_clock(clocks, out);
        self.step_placement(clocks, Input::Tick, out);
        let now = clocks.coarse_now();
        self.member_changes
            .count_downtimes(now, &self.catalog, &self.topology, &self.placement);
        self.member_changes
            .track_generation_wait(now, &self.catalog, &self.placement);
        self.poll_record(now);
    }

    /// Learns from a reply of the store before the placement driver gets it.
    fn observe_reply(
        &mut self,
        clocks: DriverClocks,
        reply: &StoreReply,
        out: &mut Vec<DriverOutput>,
    ) {
        // A read of the leases also returns the cluster record. The driver adopts that record
        // first, so that it becomes active with the present tables and settings. If the stored
        // record is missing, damaged or outdated, the driver at once begins to write its own copy
        // back.
        if let StoreReply::Read(stored) = reply {
            if self.record.observe(stored.record.as_ref()) {
                self.record.poll(clocks.coarse_now(), Duration::ZERO);
            }
            self.follow_record(clocks, out);
        }
        // This reply can make the driver take over, which it must not do with a clock that is
        // behind the timestamps in the store. So the driver first checks its clock against the
        // timestamps in the reply.
        if let StoreReply::Read(stored) | StoreReply::Conflict(stored) = reply {
            let taken_over_at = stored.epoch.takeover.map(|id| id.time);
            self.clock.record_stored(stored.time.max(taken_over_at));
            self.check_clock(clocks, out);
        }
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
