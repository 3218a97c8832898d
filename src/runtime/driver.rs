//! [`DriverRuntime`]: the [`Driver`] of `leasehold driver`, with its sockets, its timers and the stored tables.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::mpsc::Sender;

use tracing::warn;

use crate::driver::clock::ClockState;
use crate::driver::ledger::lost::Members;
use crate::driver::membership::Member;
use crate::driver::messages::{DriverEvent, Input, Output};
use crate::driver::{Driver, DriverClocks, DriverInput, DriverOutput};
use crate::exchange::endpoint::{ConnectionId, FULL_POLL_INTERVAL};
use crate::exchange::packet::SUPPORTED_VERSIONS;
use crate::metastorage::store::Metastorage;
use crate::model::ids::{GroupId, NodeName};
use crate::model::lease::{Lease, StopProlongation};
use crate::records::request::StoreReply;
use crate::records::watch::LeaseEvent;
use crate::runtime::DaemonError;
use crate::runtime::clock::wall_clock;
use crate::runtime::commands::{AdminReply, CommandQueue, DriverCommand};
use crate::runtime::metadata::ClusterMetadata;
use crate::runtime::metadata_sync::{Change, MetadataSync};
use crate::runtime::node::random_seed;
use crate::runtime::sockets::{Socket, SocketEvent};
use crate::runtime::state_machine::{LeasesByHolder, StateMachine, driver_state};
use crate::runtime::view::{KeptLeases, NodeStatus, Status, UnservedPeriod, View};
use crate::sim::cluster::Cluster;
use crate::sim::cluster::catalog::Catalog;
use crate::sim::cluster::context::{MICROS_PER_MILLI, Micros};
use crate::sim::cluster::event::{CallId, ClusterEvent, ClusterOutput, StoreCall};
use crate::sim::cluster::members::{MemberState, NodeCommand};
use crate::sim::cluster::operations::{AdminCommand, AdminError, AdminResult};
use crate::sim::scenario::Scenario;

/// A driver in real time.
pub struct DriverRuntime {
    driver: Driver,
    scenario: Scenario,
    members: Members,
    metadata: ClusterMetadata,
    catalog: Catalog,
    metadata_changes: Sender<Change>,
    connections: BTreeMap<ConnectionId, Connection>,
    /// When each connection has something to send.
    timers: BTreeSet<(Micros, ConnectionId)>,
    started_at: Micros,
    now: Micros,
    next_tick_at: Micros,
    /// The machine's clock minus the event loop's. It changes only while the nodes find the clock wrong.
    clock_offset: i64,
    served: ServedGroups,
    outputs: Vec<ClusterOutput>,
}

struct Connection {
    socket: Socket,
    peer: IpAddr,
    timer_at: Micros,
}

impl DriverRuntime {
    /// Starts a driver. `min_wait_ms` and `has_other_drivers` are as in [`Members`].
    ///
    /// # Errors
    /// If the metadata is not valid, or no thread can be started.
    pub(super) fn start(
        scenario: Scenario,
        metadata: ClusterMetadata,
        host: String,
        min_wait_ms: u64,
        has_other_drivers: bool,
        store: Arc<dyn Metastorage>,
        commands: &CommandQueue,
    ) -> Result<Self, DaemonError> {
        let members = Members {
            nodes: Arc::default(),
            node_count: 0,
            removed: Arc::default(),
            removals: 0,
            has_other_drivers,
            min_wait_ms,
        };
        let mut config = scenario.driver_config(0, SUPPORTED_VERSIONS.max, members.clone());
        config.connections.host = host;
        let mut placement = scenario.placement_driver();
        placement.set_nonce(random_seed() as u16);
        let now = wall_clock();
        let mut process = Self {
            driver: Driver::new(placement, config),
            next_tick_at: now + scenario.timings.tick_ms * MICROS_PER_MILLI,
            scenario,
            members,
            catalog: metadata.to_catalog()?,
            metadata_changes: MetadataSync::start(store, metadata.clone(), commands.clone())?,
            metadata,
            connections: BTreeMap::new(),
            timers: BTreeSet::new(),
            started_at: now,
            now,
            clock_offset: 0,
            served: ServedGroups::default(),
            outputs: Vec::new(),
        };
        process.update_members();
        process.step(DriverInput::Placement(Input::Start));
        Ok(process)
    }

    fn clocks(&self) -> DriverClocks {
        DriverClocks {
            physical: self.now.saturating_add_signed(self.clock_offset),
            monotonic: self.now,
        }
    }

    fn emit(&mut self, event: ClusterEvent) {
        self.outputs.push(ClusterOutput::Event(event));
    }

    /// Gives the driver an input, and carries out its outputs.
    fn step(&mut self, input: DriverInput<'_>) {
        let mut outputs = Vec::new();
        self.driver.step(self.clocks(), input, &mut outputs);
        for output in outputs {
            match output {
                DriverOutput::Placement(Output::Store(id, request)) => self
                    .outputs
                    .push(ClusterOutput::Store(StoreCall::new(id, self.now, request))),
                DriverOutput::Placement(Output::Event(event)) => {
                    if matches!(event, DriverEvent::Active { .. }) {
                        self.update_assignments();
                    }
                    self.emit(ClusterEvent::Driver(0, event));
                }
                // The node has lost its connection. The driver repeats the offer.
                DriverOutput::Placement(Output::Offers(..) | Output::Prepare(..))
                | DriverOutput::Topology(_) => {}
                DriverOutput::TickDue => self.next_tick_at = self.now,
                DriverOutput::Transmit(id) => self.transmit(id),
                DriverOutput::NodeUp(node) => {
                    let _ = self.metadata_changes.send(Change::AddNode(node.clone()));
                    self.emit(ClusterEvent::NodeUp(node));
                }
                DriverOutput::NodeDown(node) => {
                    let member = self.driver.members().get(&node.name);
                    if member.is_some_and(|member| member.id == node.id && !member.is_leaving) {
                        warn!(node = %node.name, "the heartbeats of a node are missing or too late: its leases are not prolonged");
                    }
                    self.emit(ClusterEvent::NodeDown(node.name));
                }
                DriverOutput::Disconnected(node, reason) => {
                    self.emit(ClusterEvent::Disconnected(node, reason))
                }
                DriverOutput::Clock(state) => self.emit(ClusterEvent::DriverClock(0, state)),
                DriverOutput::ClockMoved(added_ms) => {
                    self.emit(ClusterEvent::DriverClockMoved(0, added_ms))
                }
            }
        }
    }

    /// Sends the pending packets of a connection, as far as its queue takes them, and sets its timer.
    fn transmit(&mut self, id: ConnectionId) {
        let clocks = self.clocks();
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let has_room = connection
            .socket
            .fill(self.scenario.exchange.queue_bytes, || {
                self.driver.poll_transmit(clocks, id)
            });
        if self.driver.must_close(clocks, id) {
            return self.close(id);
        }
        let next_at = self.driver.endpoint().next_at(id).filter(|_| has_room);
        self.timers.remove(&(connection.timer_at, id));
        connection.timer_at = next_at
            .unwrap_or(self.now + FULL_POLL_INTERVAL)
            .max(self.now + MICROS_PER_MILLI);
        self.timers.insert((connection.timer_at, id));
    }

    fn close(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.remove(&id) {
            self.timers.remove(&(connection.timer_at, id));
            self.step(DriverInput::Closed(id));
        }
    }

    fn tick(&mut self) {
        self.next_tick_at = self.now + self.scenario.timings.tick_ms * MICROS_PER_MILLI;
        if self.driver.must_read_wall_clock() {
            self.clock_offset = wall_clock().wrapping_sub(self.now).cast_signed();
        }
        self.step(DriverInput::Placement(Input::Tick));
        for name in self
            .metadata
            .member_states
            .with_state(MemberState::Removing)
        {
            if self.driver.placement().is_drained(name) {
                let _ = self.metadata_changes.send(Change::RemoveNode(name.clone()));
            }
        }
    }

    // Tables, nodes and settings

    fn on_metadata(&mut self, metadata: ClusterMetadata) -> Result<(), DaemonError> {
        let catalog = metadata.to_catalog()?;
        let (before, after) = (
            self.catalog.group_count() as usize,
            catalog.group_count() as usize,
        );
        if catalog.objects() != self.catalog.objects() {
            self.emit(match after >= before {
                true => ClusterEvent::TablesCreated(after - before),
                false => ClusterEvent::TablesDropped(before - after),
            });
        }
        for name in self
            .metadata
            .node_names()
            .into_iter()
            .chain(metadata.node_names())
            .collect::<BTreeSet<_>>()
        {
            let state = metadata.member_states.of(&name);
            if state != self.metadata.member_states.of(&name) {
                self.emit(ClusterEvent::MemberState(name, state));
            }
        }
        let has_new_settings = metadata.settings != self.metadata.settings;
        (self.catalog, self.metadata) = (catalog, metadata);
        if let Some(settings) = self.metadata.settings.as_ref().filter(|_| has_new_settings) {
            let stored = settings.to_layer()?.to_scenario()?;
            if (stored.timings, stored.failures) != (self.scenario.timings, self.scenario.failures)
            {
                warn!(
                    "another driver has changed the stored timings: restart this one to use them"
                );
            }
            self.members.min_wait_ms = self
                .members
                .min_wait_ms
                .max(Members::wait_ms(&stored.timings));
            if stored.store.storage_format() != self.scenario.store.storage_format() {
                self.scenario.store = stored.store;
                self.step(DriverInput::Placement(Input::SetStorageFormat(
                    stored.store.storage_format(),
                )));
            }
        }
        self.update_members();
        self.update_assignments();
        Ok(())
    }

    /// A name is forgotten only if its node was removed: a store that has lost it may have lost leases of that node too.
    fn update_members(&mut self) {
        let states = &self.metadata.member_states;
        let stored = self.metadata.nodes.iter().map(|node| &node.name);
        let is_member = |name: &&NodeName| {
            !matches!(states.of(name), MemberState::Removed | MemberState::Joining)
        };
        let names: BTreeSet<_> = (self.members.nodes.iter().filter(is_member).chain(stored))
            .cloned()
            .collect();
        self.members.node_count = names.len().max(self.metadata.node_count());
        self.members.nodes = names.into_iter().collect();
        self.members.removed = states.with_state(MemberState::Removed).cloned().collect();
        self.members.removals = states.removals();
        self.scenario.node_names = self.members.nodes.to_vec();
        self.scenario.cluster.nodes = self.members.node_count as u32;
        let draining = states.draining();
        self.step(DriverInput::Members(self.members.clone()));
        self.step(DriverInput::Placement(Input::Draining(draining)));
    }

    /// Gives the active driver the replicas that have changed. A holder that loses its replica hands the lease over.
    fn update_assignments(&mut self) {
        if !self.driver.placement().role().is_active() {
            return;
        }
        let (known, catalog) = (self.driver.placement().assignments(), &self.catalog);
        let dropped = known
            .keys()
            .filter(|group| !catalog.contains(**group))
            .map(|group| (*group, None));
        let placed = catalog
            .groups()
            .map(|group| (group, Some(catalog.assignment(group))));
        let changes = placed
            .filter(|(group, new)| known.get(group) != new.as_ref())
            .chain(dropped)
            .collect();
        self.step(DriverInput::Placement(Input::Assignments(changes)));
    }

    /// Checks what the stored metadata does not show: that a removal leaves each group a replica that is up.
    fn check_command(&self, command: &AdminCommand) -> Result<(), AdminError> {
        match command {
            AdminCommand::Node(NodeCommand::Remove, name) if self.catalog.nodes().len() > 1 => {
                let is_up = |node: &NodeName| self.driver.topology().id_of(node).is_some();
                Ok((self.metadata.member_states).check_removal(name, &self.catalog, is_up)?)
            }
            AdminCommand::SetStoreSettings(store) => {
                let (mut scenario, store) = (self.scenario.clone(), *store);
                scenario.cluster.replicas = scenario.cluster.replicas.min(scenario.cluster.nodes);
                let valid = Scenario { store, ..scenario }.validate();
                valid.map_err(|error| AdminError::Invalid(error.to_string()))
            }
            _ => Ok(()),
        }
    }

    /// Requests in the name of the holder that a lease is not prolonged.
    fn release_lease(
        &mut self,
        group: GroupId,
        candidate: Option<NodeName>,
    ) -> Result<AdminResult, AdminError> {
        let conflict = |reason: String| Err(AdminError::Conflict(reason));
        if !self.catalog.contains(group) {
            return Err(AdminError::NotFound(format!("there is no {group}")));
        }
        let Some((.., leases)) = self.driver.placement().stored_leases() else {
            return conflict(
                "this driver is a standby: send the request to the active one".to_owned(),
            );
        };
        if let Some(name) = &candidate {
            if !self.members.nodes.contains(name) {
                return Err(AdminError::Invalid(format!("there is no node `{name}`")));
            }
            if self.driver.topology().id_of(name).is_none() {
                return conflict(format!("{name} is down"));
            }
            if !self
                .driver
                .placement()
                .assignments()
                .get(&group)
                .is_some_and(|it| it.has_replica_on(name))
            {
                return conflict(format!(
                    "{name} has no replica of {group}: name another candidate, or none"
                ));
            }
        }
        let lease = leases.get(group).map(|row| leases.lease(row));
        let is_served = |lease: &Lease| {
            lease.accepted
                && lease.expiration.physical() > self.time_ms(self.now)
                && self.driver.topology().is_alive(lease.holder_id)
        };
        let Some(Lease {
            holder_id: holder,
            start,
            ..
        }) = lease.filter(is_served)
        else {
            return conflict(format!("no node serves {group} at the moment"));
        };
        self.step(DriverInput::Placement(Input::StopProlongation(
            StopProlongation {
                group,
                start: Some(start),
                holder,
                candidate,
            },
        )));
        Ok(AdminResult::Started)
    }
}

impl StateMachine for DriverRuntime {
    fn as_cluster(&self) -> Option<&Cluster> {
        None
    }

    fn scenario(&self) -> &Scenario {
        &self.scenario
    }

    fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    fn started_at(&self) -> Micros {
        self.started_at
    }

    fn now(&self) -> Micros {
        self.now
    }

    fn time_ms(&self, at: Micros) -> u64 {
        self.driver
            .cluster_time(at.saturating_add_signed(self.clock_offset))
            / MICROS_PER_MILLI
    }

    fn next_at(&self) -> Option<Micros> {
        let timer = self.timers.first().map_or(Micros::MAX, |(at, _)| *at);
        Some(if self.outputs.is_empty() {
            timer.min(self.next_tick_at)
        } else {
            self.now
        })
    }

    fn advance_to(&mut self, time: Micros) {
        self.now = self.now.max(time);
    }

    fn step_until(&mut self, time: Micros) -> Vec<ClusterOutput> {
        self.advance_to(time);
        if self.next_tick_at <= self.now {
            self.tick();
        }
        while let Some((_, id)) = self
            .timers
            .first()
            .copied()
            .filter(|(at, _)| *at <= self.now)
        {
            self.transmit(id);
        }
        std::mem::take(&mut self.outputs)
    }

    fn complete_store_call(&mut self, duration: Micros, call: CallId, reply: StoreReply) -> Micros {
        self.now += duration;
        self.step(DriverInput::Placement(Input::Reply(call.id, reply)));
        self.now
    }

    fn on_watched(&mut self, at: Micros, event: &LeaseEvent) {
        self.advance_to(at);
        Input::from_watch(event).for_each(|input| self.step(DriverInput::Placement(input)));
    }

    fn on_command(&mut self, at: Micros, command: DriverCommand) {
        self.advance_to(at);
        match command {
            DriverCommand::Connected(id, socket, peer, certified_names) => {
                self.connections.insert(
                    id,
                    Connection {
                        socket,
                        peer,
                        timer_at: 0,
                    },
                );
                self.step(DriverInput::Connected(id, certified_names));
            }
            DriverCommand::Socket(id, SocketEvent::Received(bytes, _permit)) => {
                self.step(DriverInput::Received(id, &bytes))
            }
            DriverCommand::Socket(id, SocketEvent::Sent(bytes)) => {
                if let Some(connection) = self.connections.get_mut(&id) {
                    connection.socket.on_sent(bytes);
                    self.transmit(id);
                }
            }
            DriverCommand::Socket(id, SocketEvent::Closed) => self.close(id),
            DriverCommand::Load(report) => self.step(DriverInput::Placement(Input::Load(report))),
            DriverCommand::Metadata(metadata) => {
                if let Err(error) = self.on_metadata(*metadata) {
                    warn!("{error}: the driver continues with the previous one");
                }
            }
        }
    }

    fn execute(
        &mut self,
        at: Micros,
        command: AdminCommand,
        reply: AdminReply,
    ) -> Vec<ClusterOutput> {
        self.advance_to(at);
        let command = match command {
            AdminCommand::RunOperation(operation) => {
                match (operation.action.node_command(), &operation.node) {
                    (Some(command), Some(name)) => {
                        AdminCommand::Node(command, name.as_str().into())
                    }
                    _ => AdminCommand::RunOperation(operation),
                }
            }
            command => command,
        };
        let result = match (self.check_command(&command), command) {
            (Err(error), _) => Err(error),
            (_, AdminCommand::RunOperation(operation)) => Err(AdminError::Conflict(format!(
                "`{operation}` needs a simulated cluster, but these are real processes: use `leasehold run`. Here, /v1/tables changes tables, and /v1/nodes and /v1/leases move leases"
            ))),
            (_, AdminCommand::ReleaseLease { group, candidate }) => {
                self.release_lease(group, candidate)
            }
            (_, command) => {
                if let AdminCommand::SetStoreSettings(store) = command {
                    self.scenario.store = store;
                    self.step(DriverInput::Placement(Input::SetStorageFormat(
                        store.storage_format(),
                    )));
                }
                let _ = self.metadata_changes.send(Change::Admin(command, reply));
                return Vec::new();
            }
        };
        // The receiver may be gone.
        let _ = reply.send(result);
        Vec::new()
    }

    fn is_planned_end(&self, lease: &Lease) -> bool {
        let holder = self.driver.members().get(&lease.holder_name);
        !lease.prolongable
            || !self.catalog.contains(lease.group)
            || !self
                .catalog
                .assignment(lease.group)
                .has_replica_on(&lease.holder_name)
            || holder.is_some_and(|holder| holder.has_left(lease.holder_id))
    }

    fn write_status(&mut self, status: &mut Status, held: &LeasesByHolder) -> Option<Micros> {
        let members = self.driver.members();
        let states = &self.metadata.member_states;
        let known = self.members.nodes.iter().chain(members.keys());
        let names: BTreeSet<_> = (known.chain(states.with_state(MemberState::Joining)))
            .filter(|name| states.of(name) != MemberState::Removed)
            .collect();
        let reporting = members.values().filter(|member| member.status.is_some());
        let held_by = |member: &Member| held.get(&member.id).copied().unwrap_or(0);
        let served = |member: &Member| member.status.map_or(0, |status| status.served);
        status.served = reporting
            .clone()
            .map(served)
            .fold(0, u64::saturating_add)
            .min(status.groups);
        status.unknown = (status.accepted - reporting.map(held_by).sum::<u64>())
            .min(status.groups - status.served);
        let node_status = |name: &NodeName| {
            let member = members.get(name);
            let state = match member {
                Some(member) if member.is_up || member.status.is_some() => "up",
                // It may be running, and serve until its leases expire.
                _ if member.map_or(status.unknown, held_by) > 0 => "unknown",
                _ => "down",
            };
            let ahead_ms = member
                .and_then(|member| member.status)
                .map_or(0, |status| status.ahead_of_machine_ms);
            NodeStatus {
                name: name.clone(),
                id: member.filter(|_| state != "down").map(|member| member.id),
                state: state.to_owned(),
                membership: states.of(name),
                leases: member.map_or(0, served),
                kept: KeptLeases::of(self.driver.placement().kept_by(name)),
                trusted_in_ms: self.driver.placement().trusted_in_ms(name),
                starts: 0,
                clock_ahead_ms: ahead_ms.saturating_neg() as f64,
            }
        };
        status.nodes = names.into_iter().map(node_status).collect();
        status.drivers = vec![driver_state(Some(self.driver.placement().role()))];
        status.without_candidate = self.driver.placement().groups_without_candidate() as u64;
        status.error = match self.driver.clock_state() {
            _ if self.driver.topology().is_empty() => Some("no node is connected".to_owned()),
            ClockState::Wrong(ahead_ms) => {
                Some(format!("this driver's clock is off by {ahead_ms} ms"))
            }
            _ => None,
        };
        self.served.update(self.now, status);
        self.served.missing_since
    }

    fn write_exchange(&self, view: &View) {
        let endpoint = self.driver.endpoint();
        let mut peers = endpoint.peers(|id| {
            self.connections
                .get(&id)
                .map_or(0, |it| it.socket.queued_bytes())
        });
        let connected = self
            .connections
            .iter()
            .filter_map(|(id, it)| Some((&endpoint.peer(*id)?.node.name, it.peer)));
        let addresses: BTreeMap<_, _> = connected.collect();
        for peer in &mut peers {
            // Requests to a node's server contain the token. They go only to the machine from which the node has sent it.
            let ip = |address: &str| Some(address.parse::<SocketAddr>().ok()?.ip().to_canonical());
            peer.address.take_if(|address| {
                addresses
                    .get(&peer.name)
                    .is_none_or(|own| ip(address) != Some(*own))
            });
        }
        view.set_exchange(peers, endpoint.counts());
    }
}

/// Finds the periods in which the nodes report fewer served groups than before.
#[derive(Debug, Default)]
struct ServedGroups {
    /// The highest number so far, without groups that were dropped.
    highest: u64,
    /// Since when the number is lower, cluster time in milliseconds.
    lower_since: Option<u64>,
    /// The highest number of groups that were certainly not served since then.
    lost: u64,
    /// Since when some group is certainly not served, also one that is new.
    missing_since: Option<Micros>,
}

impl ServedGroups {
    /// Writes the present period into the status, or one that has just ended.
    fn update(&mut self, now: Micros, status: &mut Status) {
        let possible = status.served + status.unknown;
        self.missing_since = (possible < status.groups).then(|| self.missing_since.unwrap_or(now));
        self.highest = self.highest.max(status.served).min(status.groups);
        self.lost = self.lost.max(self.highest.saturating_sub(possible));
        let from = *self.lower_since.get_or_insert(status.time);
        let to = (status.served >= self.highest).then_some(status.time);
        if self.lost > 0 {
            status.outage = Some(UnservedPeriod {
                from,
                to,
                groups: self.lost,
                longest_ms: status.time.saturating_sub(from),
            });
        }
        if to.is_some() {
            (self.lower_since, self.lost) = (None, 0);
        }
    }
}
