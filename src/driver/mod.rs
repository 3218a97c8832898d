//! [`Driver`]: a whole driver process, without I/O.
//!
//! It adds to the [`PlacementDriver`] what a process needs: connections to nodes, their [`membership`], and a check of its
//! own [`clock`]. `leasehold driver` connects it by sockets, the simulator by its network.
//!
//! The owner passes each input to [`step`](Driver::step) and carries out the outputs. It sends the bytes of
//! [`poll_transmit`](Driver::poll_transmit) after [`DriverOutput::Transmit`], and at the time that
//! [`Endpoint::next_at`] names.
//!
//! The safety rules are in [`ledger`]. docs/ARCHITECTURE.md lists the other parts, and follows one renewal through them.
//!
//! # Clocks
//!
//! | name | clock | purpose |
//! |---|---|---|
//! | `time` | hybrid logical clock, a [`HybridTimestamp`](crate::model::hlc::HybridTimestamp) | all that is stored or sent: starts and expirations of leases, heartbeats |
//! | `now` | monotonic clock, milliseconds | time-outs and pauses of this process |
//! | `physical` | the machine's clock, milliseconds since the Unix epoch. It can be wrong and step back | moves the hybrid clock forward, and shows which nodes have a wrong clock |
//!
//! **Cluster time** is what correct clocks show. The `time` of a correct process differs from it by at
//! most the maximum skew.

pub mod clock;
pub mod election;
mod leases;
pub mod ledger;
pub mod membership;
pub mod messages;
mod moves;
mod offers;
pub mod placement;
mod recorder;
mod renewal;
mod roster;
mod step;
mod store_link;
mod takeover;
mod term;
mod wait_monitor;
mod writer;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::driver::clock::{ClockState, DriverClock};
use crate::driver::ledger::lost::Members;
use crate::driver::membership::{Member, Membership};
use crate::driver::messages::{ClockReadings, DriverEvent, Input, Output};
use crate::driver::placement::PlacementDriver;
use crate::exchange::config::ConnectionConfig;
use crate::exchange::connection::CloseReason;
use crate::exchange::driver_connection::StoredLeases;
use crate::exchange::endpoint::{ConnectionId, Endpoint};
use crate::exchange::message::{Heartbeat, NodeMessage, Offer};
use crate::model::ids::{Incarnation, NodeName};
use crate::model::timings::{MICROS_PER_MILLI, Timings};
use crate::model::topology::Topology;
use crate::records::request::StoreReply;

/// Maximum number of nodes of a cluster.
pub const MAX_NODES: usize = 1_000;

/// Settings of a driver, in addition to those of its [`PlacementDriver`].
#[derive(Clone, Debug)]
pub struct DriverConfig {
    /// The timings that the placement driver has.
    pub timings: Timings,
    /// Settings of the connections to nodes.
    pub connections: ConnectionConfig,
    /// Time without a heartbeat after which a node is down, milliseconds.
    pub detection_ms: u64,
    /// The processes of the cluster. `None` if the store never loses a write, and any driver may become active.
    pub members: Option<Members>,
}

/// The clocks of the driver's machine, in microseconds.
#[derive(Clone, Copy, Debug)]
pub struct DriverClocks {
    /// Time since the Unix epoch. It may be set forwards and backwards.
    pub physical: u64,
    /// Time from any origin. It never goes back.
    pub monotonic: u64,
}

/// Input of a driver.
#[derive(Debug)]
pub enum DriverInput<'a> {
    /// A tick, or an input from the store, from an administrator, or from a node that watches the store.
    /// [`Input::Topology`] has only such nodes.
    Placement(Input),
    /// The nodes of the cluster have changed.
    Members(Members),
    /// A node has connected. With a client certificate, its name must be one of these.
    Connected(ConnectionId, Option<Vec<String>>),
    /// Bytes have arrived from a node.
    Received(ConnectionId, &'a [u8]),
    /// A connection is closed.
    Closed(ConnectionId),
}

/// Output of a driver.
#[derive(Debug)]
pub enum DriverOutput {
    /// A store request, an event, or a message to a node that watches the store.
    Placement(Output),
    /// A connection has bytes to send, or must be closed.
    Transmit(ConnectionId),
    /// The next tick is due now: a takeover has used most of the time that the stored leases had left.
    TickDue,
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
    /// From now on the driver adds this number of milliseconds to its machine's clock. It may be negative.
    ClockMoved(i64),
}

/// A driver process.
#[derive(Debug)]
pub struct Driver {
    placement: PlacementDriver,
    config: DriverConfig,
    endpoint: Endpoint,
    membership: Membership,
    /// The nodes that watch the store and are up.
    watchers: Topology,
    /// These, and the connected nodes that are up.
    topology: Topology,
    /// The highest number of added nodes that a node has reported.
    reported_node_count: usize,
    clock: DriverClock,
    /// The clocks at the last step.
    clocks: Option<DriverClocks>,
    /// Until this monotonic time, nodes may report what they measured before the clock was set.
    measured_from: u64,
    /// Whether the last [`DriverOutput::Clock`] was about a wrong clock.
    is_reported_wrong: bool,
    /// Connections with bytes to send.
    ready: BTreeSet<ConnectionId>,
}

impl Driver {
    /// A driver without connections. It begins its work at [`Input::Start`].
    pub fn new(mut placement: PlacementDriver, config: DriverConfig) -> Self {
        placement.set_detection(config.detection_ms);
        let mut driver = Self {
            placement,
            endpoint: Endpoint::new(config.connections.clone()),
            config,
            membership: Membership::default(),
            watchers: Topology::default(),
            topology: Topology::default(),
            reported_node_count: 0,
            clock: DriverClock::default(),
            clocks: None,
            measured_from: 0,
            is_reported_wrong: false,
            ready: BTreeSet::new(),
        };
        driver.update_members();
        driver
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

    /// The nodes that are up.
    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Whether the driver's clock is right.
    pub fn clock_state(&self) -> ClockState {
        self.clock.state
    }

    /// Whether the owner must read the machine's clock again, because an operator may have corrected it. Otherwise
    /// [`DriverClocks::physical`] follows the monotonic clock from the start of the process on.
    pub fn must_read_wall_clock(&self) -> bool {
        matches!(self.clock.state, ClockState::Wrong(_)) && !self.placement.role().is_active()
    }

    /// Cluster time when the machine's clock shows `physical`, microseconds since the Unix epoch.
    pub fn cluster_time(&self, physical: u64) -> u64 {
        physical.saturating_add_signed(self.clock.added_ms * MICROS_PER_MILLI.cast_signed())
    }

    /// The next bytes to send on a connection.
    pub fn poll_transmit(&mut self, clocks: DriverClocks, id: ConnectionId) -> Option<Bytes> {
        self.endpoint
            .poll_transmit(clocks.monotonic, self.cluster_time(clocks.physical), id)
    }

    /// Whether the owner must close a connection, because it has timed out or for another reason.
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
        let now = clocks.monotonic;
        match input {
            DriverInput::Placement(Input::Topology(watchers)) => {
                self.watchers = *watchers;
                self.update_topology(clocks, out);
            }
            DriverInput::Placement(Input::Tick) => {
                // A heartbeat can be late by its interval.
                let timeout_ms = self.config.detection_ms + self.config.connections.heartbeat_ms;
                self.membership
                    .expire(now.saturating_sub(timeout_ms * MICROS_PER_MILLI));
                self.refuse_removed_nodes(now);
                self.report_membership(clocks, out);
                self.check_clock(clocks, out);
                self.step_placement(clocks, Input::Tick, out);
            }
            DriverInput::Placement(input) => {
                if let Input::Reply(_, StoreReply::Read(stored) | StoreReply::Conflict(stored)) =
                    &input
                {
                    let time = stored.time.max(stored.epoch.time);
                    self.clock.stored_ms = self
                        .clock
                        .stored_ms
                        .max(time.map_or(0, |time| time.physical()));
                    self.check_clock(clocks, out);
                }
                self.step_placement(clocks, input, out);
            }
            DriverInput::Members(members) => {
                if self.config.members.is_some() {
                    self.config.members = Some(members);
                    self.update_members();
                }
            }
            DriverInput::Connected(id, certified_names) => {
                self.endpoint.add_connection(now, id);
                if let Some(names) = certified_names {
                    self.endpoint.set_certified_names(id, names);
                }
                self.ready.insert(id);
            }
            DriverInput::Received(id, bytes) => self.on_received(clocks, id, bytes, out),
            DriverInput::Closed(id) => {
                if let Some((Some(hello), reason)) = self.endpoint.remove_connection(id) {
                    out.push(DriverOutput::Disconnected(hello.node.name, reason));
                }
            }
        }
        out.extend(
            std::mem::take(&mut self.ready)
                .into_iter()
                .map(DriverOutput::Transmit),
        );
    }

    /// Detects a pause of the process, and a step of the machine's clock.
    fn advance(&mut self, clocks: DriverClocks) {
        let Some(last) = self.clocks.replace(clocks) else {
            return;
        };
        let elapsed = clocks.monotonic.saturating_sub(last.monotonic);
        let pause = elapsed.saturating_sub(self.config.timings.tick_ms * MICROS_PER_MILLI);
        if pause > 0 {
            self.membership.skip(pause);
        }
        if clocks.physical.abs_diff(last.physical + elapsed)
            > self.config.timings.max_skew_ms * MICROS_PER_MILLI
        {
            self.on_clock_set(clocks);
            // It made up for the error of the old time.
            if !self.placement.role().is_active() {
                self.clock.added_ms = 0;
            }
        }
    }

    fn on_clock_set(&mut self, clocks: DriverClocks) {
        // Nodes ignore replies that take longer than half the lease interval.
        let delay_ms = self.config.timings.due_within_ms() + self.config.connections.heartbeat_ms;
        self.measured_from = clocks.monotonic + delay_ms * MICROS_PER_MILLI;
        self.clock.state = ClockState::Unknown;
    }

    /// Judges the own clock, and decides whether the driver may become active.
    fn check_clock(&mut self, clocks: DriverClocks, out: &mut Vec<DriverOutput>) {
        if self.config.members.is_none() {
            return;
        }
        let is_measured = clocks.monotonic >= self.measured_from;
        let statuses = self
            .membership
            .members()
            .values()
            .filter_map(|member| member.status.as_ref());
        let has_statuses = statuses.clone().next().is_some();
        let (time_ms, added_ms) = (
            self.cluster_time(clocks.physical) / MICROS_PER_MILLI,
            self.clock.added_ms,
        );
        let may_change = !self.placement.role().is_active();
        self.clock.update(
            statuses.filter(|_| is_measured),
            time_ms,
            self.config.timings.max_skew_ms,
            may_change,
        );
        if self.clock.added_ms != added_ms {
            self.on_clock_set(clocks);
            out.push(DriverOutput::ClockMoved(self.clock.added_ms));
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
        let (known, mut messages) = (node_of(&self.endpoint), Vec::new());
        self.endpoint
            .receive(clocks.monotonic, id, bytes, &mut messages);
        self.ready.insert(id);
        // Messages count also if the same bytes end the connection. A node that leaves sends its Done last.
        let Some(node) = known.or_else(|| node_of(&self.endpoint)) else {
            return;
        };
        for message in messages {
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
                NodeMessage::Heartbeat(heartbeat) => {
                    self.on_heartbeat(clocks, &node, &heartbeat, out)
                }
                NodeMessage::OfferAnswers(answers) => {
                    self.step_placement(clocks, Input::Answers(answers), out)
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
        let members = self.config.members.as_ref();
        if members.is_some_and(|it| it.removed.contains(&node.name)) {
            return;
        }
        let removals = members.map_or(0, |it| it.removals);
        let node_count = heartbeat.node_count.min((MAX_NODES + removals) as u64) as usize;
        if node_count > self.reported_node_count {
            self.reported_node_count = node_count;
            self.update_members();
        }
        // The store may have lost the batch that the node has.
        let batch_time = status.leases.batch_time;
        self.clock.stored_ms = self
            .clock
            .stored_ms
            .max(batch_time.map_or(0, |time| time.physical()));
        let has_time = self
            .membership
            .record_heartbeat(clocks.monotonic, node, status);
        self.report_membership(clocks, out);
        // With a wrong clock, the driver would blame the nodes for the difference.
        let can_judge = self.clock.state == ClockState::Right || self.placement.role().is_active();
        match status.to_report(node.id) {
            Some(mut report) if can_judge => {
                let member = self.members().get(&node.name);
                report.is_leaving = member.is_some_and(|member| member.has_left(node.id));
                self.step_placement(clocks, Input::NodeReport(report), out)
            }
            _ if has_time => self.placement.record_heartbeat(node.id),
            _ => (self.placement).record_leases_without_time(node.id, &status.leases),
        }
    }

    /// Forgets removed nodes. The active driver closes their connections; a standby may not know yet that one was added again.
    fn refuse_removed_nodes(&mut self, now: u64) {
        let removed = self.config.members.iter().flat_map(|it| it.removed.iter());
        for name in removed {
            self.membership.remove(now, name);
            if self.placement.role().is_active() {
                let reason = format!(
                    "`{name}` was removed from the cluster: `leasehold nodes add {name}` adds it again"
                );
                self.ready.extend(self.endpoint.remove_peer(name, &reason));
            }
        }
    }

    /// Passes the members on. Nodes may know of more nodes than a store that has lost writes.
    fn update_members(&mut self) {
        let Some(mut members) = self.config.members.clone() else {
            return;
        };
        self.endpoint.set_config(ConnectionConfig {
            node_count: (members.nodes.len() + members.removals) as u64,
            ..self.config.connections.clone()
        });
        let reported = self.reported_node_count.saturating_sub(members.removals);
        members.node_count = members.node_count.max(reported);
        self.placement.set_members(members);
    }

    fn report_membership(&mut self, clocks: DriverClocks, out: &mut Vec<DriverOutput>) {
        let changes = self.membership.take_changes();
        if !changes.is_empty() {
            out.extend(changes.into_iter().map(|(node, is_up)| match is_up {
                true => DriverOutput::NodeUp(node),
                false => DriverOutput::NodeDown(node),
            }));
            self.update_topology(clocks, out);
        }
    }

    fn update_topology(&mut self, clocks: DriverClocks, out: &mut Vec<DriverOutput>) {
        self.topology = self.watchers.clone();
        for (name, member) in self.membership.members().iter() {
            let (name, id) = (name.clone(), member.id);
            if member.is_up {
                (self.topology).add_node(Incarnation { name, id });
            } else if member.is_leaving {
                self.topology.set_leaving(Incarnation { name, id });
            }
        }
        out.push(DriverOutput::Topology(self.topology.clone()));
        self.check_clock(clocks, out);
        self.step_placement(clocks, Input::Topology(self.topology.clone().into()), out);
    }

    fn step_placement(&mut self, clocks: DriverClocks, input: Input, out: &mut Vec<DriverOutput>) {
        let readings = ClockReadings {
            physical: self.cluster_time(clocks.physical) / MICROS_PER_MILLI,
            monotonic: clocks.monotonic / MICROS_PER_MILLI,
        };
        let mut outputs = Vec::new();
        self.placement.step(readings, input, &mut outputs);
        if !outputs.is_empty() {
            self.publish_leases();
        }
        let is_activated = outputs
            .iter()
            .any(|output| matches!(output, Output::Event(DriverEvent::Active { .. })));
        for output in outputs {
            let connection = match &output {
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
        let due_before = readings.physical + self.config.timings.due_within_ms();
        let is_renewal_due = self.placement.stored_leases().is_some_and(|(.., leases)| {
            !leases.is_empty() && leases.common_expiration().physical() < due_before
        });
        if is_activated && is_renewal_due && self.config.members.is_some() {
            out.push(DriverOutput::TickDue);
        }
    }

    /// Sends the nodes what the store has acknowledged. That needs no watch.
    fn publish_leases(&mut self) {
        let stored = self.placement.stored_leases();
        let mut is_new = self.endpoint.set_active(stored.is_some());
        if let Some((term, revision, time, batch)) = stored {
            is_new |= self.endpoint.publish(StoredLeases {
                term,
                revision,
                time,
                batch: batch.clone(),
            });
        }
        if is_new {
            self.ready.extend(self.endpoint.connections());
        }
    }
}
