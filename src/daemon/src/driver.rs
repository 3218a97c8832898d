//! Connects one [`Driver`] to the real world, for `leasehold driver`.
//!
//! The driver decides all grants and renewals, but does no I/O. [`DriverRuntime`] gives it the time
//! of this machine, its ticks, the replies of the store and the bytes from its nodes. It sends the
//! driver's packets to the sockets, and returns its store requests to the event loop. It also fills
//! in the status from what the nodes report to the driver.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::clock::ClockState;
use leasehold_driver::membership::Member;
use leasehold_driver::messages::{Input, Output, Reconnects};
use leasehold_driver::store_call::{CallId, StoreCall};
use leasehold_driver::{Driver, DriverClocks, DriverConfig, DriverInput, DriverOutput};
use leasehold_embed::clock::wall_clock;
use leasehold_embed::random_seed;
use leasehold_embed::sockets::{Socket, SocketEvent};
use leasehold_exchange::connection::CloseReason;
use leasehold_exchange::endpoint::{ConnectionId, FULL_POLL_INTERVAL};
use leasehold_exchange::stats::Peer;
use leasehold_format::model::ids::NodeName;
use leasehold_format::model::lease::Lease;
use leasehold_format::model::time::{
    ClusterTime, DurationExt, LocalTime, MILLISECOND, SignedDuration, WallTime,
};
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::change::CatalogChange;
use leasehold_metadata::catalog::command::{AdminError, CommandId};
use leasehold_metadata::catalog::members::{MemberState, MemberStates};
use leasehold_metadata::catalog::settings::ClusterSettings;
use leasehold_metadata::config::ClusterConfig;
use leasehold_metadata::records::request::StoreReply;
use leasehold_metadata::records::watch::WatchedRevision;
use leasehold_metadata::start::Started;
use tracing::{field, warn};

use crate::clock::driver_time;
use crate::commands::{AdminRequest, DriverCommand};
use crate::event::{DaemonEvent, DaemonOutput};
use crate::settings::ProcessSettings;
use crate::state_machine::{LeasesByHolder, Recovered, StateMachine, driver_state};
use crate::status::{KeptLeases, NodeState, NodeStatus, Status, UnservedPeriod};
use crate::view::View;

/// The index of the only driver of this process.
const DRIVER_INDEX: usize = 0;

/// A real driver with its connections and timers, as a state machine for the event loop.
pub struct DriverRuntime {
    driver: Driver,
    settings: Arc<ProcessSettings>,
    /// The configuration at the start. Settings that the cluster shares may have changed since.
    config: ClusterConfig,
    /// The catalog (the cluster's tables, nodes and settings) as it was last reported.
    /// `show_catalog` compares it with the driver's catalog to find the changes.
    catalog: Arc<Catalog>,
    connections: BTreeMap<ConnectionId, Connection>,
    /// The next time at which to ask the driver for packets, for each connection. Earliest first.
    timers: BTreeSet<(LocalTime, ConnectionId)>,
    started_at: LocalTime,
    now: LocalTime,
    next_tick_at: LocalTime,
    /// Whether the driver has more replicas to compute. It does that for one part (a slice) of the
    /// partitions at a time, and continues when it gets [`DriverInput::NextSlice`].
    is_slice_due: bool,
    /// The machine's wall clock minus the event loop's time, as read at the start. It is read
    /// again only while an inactive driver's clock is wrong, because an operator may correct the
    /// clock.
    clock_offset: SignedDuration,
    /// Whether a node has reported a later generation of the cluster than this driver's, as of the
    /// last tick. It keeps the warning from being logged at every tick.
    is_outdated: bool,
    /// The reason that was logged for the last refusal of a node. A refused node keeps trying, so
    /// the same reason is not logged again.
    logged_refusal: Option<String>,
    served: ServedGroups,
    outputs: Vec<DaemonOutput>,
}

struct Connection {
    socket: Socket,
    peer: IpAddr,
    timer_at: LocalTime,
}

impl DriverRuntime {
    /// Starts the driver of a stored cluster on the machine `host`. See [`Driver::set_new_cluster`]
    /// for `is_new_cluster`.
    pub fn recover(
        started: Started,
        host: String,
        has_other_drivers: bool,
        is_new_cluster: bool,
    ) -> Recovered<Self> {
        let exchange = &started.config.exchange;
        let config = DriverConfig {
            host,
            versions: exchange.versions(),
            batching: exchange.batching_config(),
            has_other_drivers,
            nonce: NonZeroU64::MIN.saturating_add(random_seed()),
        };
        let mut driver = Driver::new(started.catalog.clone(), config);
        driver.set_new_cluster(is_new_cluster);
        let now = driver_time();
        let mut runtime = Self {
            catalog: driver.catalog().clone(),
            driver,
            is_slice_due: false,
            next_tick_at: now + started.config.timings.tick,
            settings: Arc::default(),
            config: started.config.clone(),
            connections: BTreeMap::new(),
            timers: BTreeSet::new(),
            started_at: now,
            now,
            clock_offset: wall_clock().offset_from(now),
            is_outdated: false,
            logged_refusal: None,
            served: ServedGroups::default(),
            outputs: Vec::new(),
        };
        runtime.show_catalog();
        runtime.step(DriverInput::Placement(Input::Start));
        let update = started.leases.to_update();
        Recovered::new(runtime, started, update)
    }

    fn clocks(&self) -> DriverClocks {
        let machine_offset = wall_clock().offset_from(driver_time());
        DriverClocks {
            wall_clock: WallTime::from_offset(self.now, self.clock_offset),
            machine_clock: WallTime::from_offset(self.now, machine_offset),
            monotonic: self.now,
        }
    }

    fn emit(&mut self, event: DaemonEvent) {
        self.outputs.push(DaemonOutput::Event(event));
    }

    /// Gives the driver an input, and carries out its outputs.
    fn step(&mut self, input: DriverInput<'_>) {
        let mut outputs = Vec::new();
        self.driver.step(self.clocks(), input, &mut outputs);
        for output in outputs {
            match output {
                DriverOutput::Placement(Output::Store(id, request)) => {
                    let call = StoreCall::new(id, self.cluster_time(self.now), request);
                    self.outputs.push(DaemonOutput::Store(call));
                }
                DriverOutput::Placement(Output::Event(event)) => {
                    self.emit(DaemonEvent::Driver {
                        driver: DRIVER_INDEX,
                        event,
                    });
                }
                // The driver sends offers as packets. It returns one here only if the node has no
                // connection, and it repeats the offer later.
                DriverOutput::Placement(Output::Offers(..) | Output::Prepare(..))
                | DriverOutput::Topology(_) => {}
                DriverOutput::Catalog => self.show_catalog(),
                DriverOutput::Answer(id, answer) => {
                    self.outputs.push(DaemonOutput::Answer(id, answer));
                }
                DriverOutput::SliceDue => self.is_slice_due = true,
                DriverOutput::TickDue => self.next_tick_at = self.now,
                DriverOutput::Transmit(id) => self.transmit(id),
                DriverOutput::NodeUp(node) => self.emit(DaemonEvent::NodeUp(node)),
                DriverOutput::NodeDown(node) => {
                    let member = self.driver.members().get(&node.name);
                    if member.is_some_and(|member| member.id == node.id && !member.is_leaving) {
                        warn!(node = %node.name, "the heartbeats of a node are missing or too late: its leases \
                         are not renewed");
                    }
                    self.emit(DaemonEvent::NodeDown(node.name));
                }
                DriverOutput::Disconnected(node, reason) => {
                    self.emit(DaemonEvent::Disconnected(node, reason));
                }
                DriverOutput::Clock(state) => self.emit(DaemonEvent::DriverClock {
                    driver: DRIVER_INDEX,
                    state,
                }),
                DriverOutput::ClockMoved(added) => self.emit(DaemonEvent::DriverClockMoved {
                    driver: DRIVER_INDEX,
                    added,
                }),
            }
        }
    }

    /// Sends the pending packets of a connection, as far as its queue takes them, and sets its
    /// timer.
    fn transmit(&mut self, id: ConnectionId) {
        let clocks = self.clocks();
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let has_room = connection
            .socket
            .fill(self.config.exchange.queue_bytes, || {
                self.driver.poll_transmit(clocks, id)
            });
        if self.driver.must_close(clocks, id) {
            return self.close(id);
        }
        let next_at = self.driver.endpoint().next_at(id).filter(|_| has_room);
        self.timers.remove(&(connection.timer_at, id));
        connection.timer_at = next_at
            .unwrap_or(self.now + FULL_POLL_INTERVAL)
            .max(self.now + MILLISECOND);
        self.timers.insert((connection.timer_at, id));
    }

    fn close(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.remove(&id) {
            self.timers.remove(&(connection.timer_at, id));
            let endpoint = self.driver.endpoint();
            // Only a node that was refused before it joined is logged here. For a node that has
            // joined, the event `Disconnected` logs the reason.
            if let Some(CloseReason::Refused(reason)) = endpoint.close_reason(id)
                && endpoint.peer(id).is_none()
                && self.logged_refusal.as_ref() != Some(reason)
            {
                warn!(from = %connection.peer, "a node is refused: {reason}");
                self.logged_refusal = Some(reason.clone());
            }
            self.step(DriverInput::Closed(id));
        }
    }

    fn tick(&mut self) {
        let generation = self.driver.endpoint().check_generation();
        if !std::mem::replace(&mut self.is_outdated, generation.is_err())
            && let Err(reason) = generation
        {
            warn!("{reason}");
        }
        self.next_tick_at = self.now + self.driver.placement().tick_interval();
        if self.driver.must_read_wall_clock() {
            self.clock_offset = wall_clock().offset_from(driver_time());
        }
        self.step(DriverInput::Placement(Input::Tick));
    }

    fn show_catalog(&mut self) {
        let old = std::mem::replace(&mut self.catalog, self.driver.catalog().clone());
        for change in CatalogChange::between(&old, &self.catalog) {
            self.emit(DaemonEvent::Catalog(change));
        }
        warn_of_changed_zones(old.members(), self.catalog.members());
        self.settings = Arc::new(ProcessSettings::of_driver(&self.config, &self.catalog));
    }

    /// The error for the status if no partition is served because the driver must wait for earlier
    /// leases to expire. `None` in any other situation.
    fn wait_error(&self, status: &Status) -> Option<String> {
        let wait = self.driver.placement().lease_wait()?.remaining;
        if status.served > 0 {
            None
        } else if self.catalog.record().earlier_lease.is_some() {
            Some(format!(
                "new leases wait for {} s more, until those of the previous generation have expired",
                wait.millis().div_ceil(1_000)
            ))
        } else if status.groups > 0 && status.unknown == 0 {
            Some(
                "no partition is served: new leases wait until earlier ones have expired"
                    .to_owned(),
            )
        } else {
            None
        }
    }

    fn peers(&self) -> Vec<Peer> {
        let endpoint = self.driver.endpoint();
        let mut peers = endpoint.peers(|id| {
            self.connections
                .get(&id)
                .map_or(0, |connection| connection.socket.queued_bytes())
        });
        let connected = self
            .connections
            .iter()
            .filter_map(|(id, connection)| Some((&endpoint.peer(*id)?.node.name, connection.peer)));
        let addresses: BTreeMap<_, _> = connected.collect();
        for peer in &mut peers {
            // This driver sends its token with each request to a node's HTTP server. So an address
            // that the node has named is dropped unless it has the IP address from which the node
            // connected. Otherwise a node could direct the token to another machine.
            let ip = |address: &str| Some(address.parse::<SocketAddr>().ok()?.ip().to_canonical());
            peer.address.take_if(|address| {
                addresses
                    .get(&peer.name)
                    .is_none_or(|own| ip(address) != Some(*own))
            });
        }
        peers
    }
}

impl StateMachine for DriverRuntime {
    fn is_simulated(&self) -> bool {
        false
    }

    fn cluster_settings(&self) -> ClusterSettings {
        self.settings.cluster
    }

    fn process_settings(&mut self) -> Arc<ProcessSettings> {
        self.settings.clone()
    }

    fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    fn started_at(&self) -> LocalTime {
        self.started_at
    }

    fn now(&self) -> LocalTime {
        self.now
    }

    fn cluster_time(&self, at: LocalTime) -> ClusterTime {
        let wall_clock = WallTime::from_offset(at, self.clock_offset);
        self.driver.cluster_time(wall_clock).floor_millis()
    }

    fn next_at(&self) -> Option<LocalTime> {
        let timer = self.timers.first().map_or(LocalTime::MAX, |(at, _)| *at);
        Some(if self.outputs.is_empty() && !self.is_slice_due {
            timer.min(self.next_tick_at)
        } else {
            self.now
        })
    }

    fn advance_to(&mut self, time: LocalTime) {
        self.now = self.now.max(time);
    }

    fn step_until(&mut self, time: LocalTime) -> Vec<DaemonOutput> {
        self.advance_to(time);
        if self.next_tick_at <= self.now {
            self.tick();
        }
        if std::mem::take(&mut self.is_slice_due) {
            self.step(DriverInput::NextSlice);
        }
        while let Some(&(at, id)) = self.timers.first()
            && at <= self.now
        {
            self.transmit(id);
        }
        std::mem::take(&mut self.outputs)
    }

    fn complete_store_call(
        &mut self,
        duration: Duration,
        call: CallId,
        reply: StoreReply,
        reconnects: Reconnects,
    ) -> LocalTime {
        self.now += duration;
        let input = Input::Reply(call.id, reply, reconnects);
        self.step(DriverInput::Placement(input));
        self.now
    }

    fn on_watched(&mut self, at: LocalTime, event: &WatchedRevision) {
        self.advance_to(at);
        Input::from_watch(event).for_each(|input| self.step(DriverInput::Placement(input)));
    }

    fn on_command(&mut self, at: LocalTime, command: DriverCommand) {
        self.advance_to(at);
        match command {
            DriverCommand::Connected(id, socket, peer, allowed_names) => {
                let connection = Connection {
                    socket,
                    peer,
                    timer_at: LocalTime::ZERO,
                };
                self.connections.insert(id, connection);
                self.step(DriverInput::Connected(id, allowed_names));
            }
            DriverCommand::Socket(id, SocketEvent::Received(bytes, _permit)) => {
                self.step(DriverInput::Received(id, &bytes));
            }
            DriverCommand::Socket(id, SocketEvent::Sent(bytes)) => {
                if let Some(connection) = self.connections.get_mut(&id) {
                    connection.socket.on_sent(bytes);
                    self.transmit(id);
                }
            }
            DriverCommand::Socket(id, SocketEvent::Closed) => self.close(id),
            DriverCommand::Revoked(id) => {
                let hello = self.driver.endpoint().peer(id);
                let node = hello.map(|hello| field::display(&hello.node.name));
                warn!(
                    node,
                    "closing a connection: the node's token or certificate is no longer valid"
                );
                self.close(id);
            }
            DriverCommand::Load(report) => self.step(DriverInput::Placement(Input::Load(report))),
        }
    }

    fn execute(
        &mut self,
        at: LocalTime,
        id: CommandId,
        request: AdminRequest,
    ) -> Vec<DaemonOutput> {
        self.advance_to(at);
        let command = match request {
            AdminRequest::Command(command) => Ok(command),
            AdminRequest::Operation(operation) => operation.command.ok_or(operation.description),
        };
        match command {
            Ok(command) => self.step(DriverInput::Command(id, command)),
            Err(operation) => {
                let error = AdminError::Conflict(format!(
                    "`{operation}` needs a simulated cluster, but these are real processes: use `leasehold run`. Here, /v1/tables changes tables, and /v1/nodes and /v1/leases move leases"
                ));
                self.outputs.push(DaemonOutput::Answer(id, Err(error)));
            }
        }
        std::mem::take(&mut self.outputs)
    }

    fn is_planned_end(&self, lease: &Lease) -> bool {
        let holder = self.driver.members().get(&lease.holder_name);
        !lease.prolongable
            || !self.catalog.contains(lease.group)
            || !self.catalog.has_replica_on(lease.group, &lease.holder_name)
            || holder.is_some_and(|holder| holder.has_left(lease.holder_id))
    }

    fn write_status(&mut self, status: &mut Status, held: &LeasesByHolder) -> Option<LocalTime> {
        use MemberState::{Forgotten, Removed};

        let members = self.driver.members();
        let states = self.catalog.members();
        let names: BTreeSet<_> = states
            .iter()
            .map(|(name, _)| name)
            .chain(members.keys())
            .filter(|name| !matches!(states.of(name), Removed | Forgotten))
            .collect();
        let placement = self.driver.placement();
        let time = self.cluster_time(self.now);
        let served = |member: &Member| member.served_count(time, placement.longest_lease());
        let held_by = |member: &Member| held.get(&member.id).copied().unwrap_or(0);
        // For these nodes, this driver knows what they serve: a node that reports to the active
        // driver serves only what it has reported. A standby relies on a report only while that
        // shows served partitions. The leases of all other nodes count as unknown.
        let reporting = members.values().filter(|member| {
            member.status.is_some() && (placement.role().is_active() || served(member) > 0)
        });
        status.served = self.driver.served_count(time).min(status.groups);
        let oldest_report = reporting
            .clone()
            .filter(|member| served(member) > 0)
            .map(|member| member.heard_at)
            .min();
        status.unknown = (status.accepted - reporting.map(held_by).sum::<u64>())
            .min(status.groups - status.served);
        let node_status = |name: &NodeName| {
            let member = members.get(name);
            let reported = member.and_then(|member| member.status);
            let state = match member {
                _ if reported.is_some_and(|status| status.is_service_down) => {
                    NodeState::ServiceDown
                }
                Some(member) if member.is_up || member.status.is_some() => NodeState::Up,
                // The node does not report to this driver, but it may still be running and serve
                // until its leases expire.
                _ if member.map_or(status.unknown, held_by) > 0 => NodeState::Unknown,
                _ => NodeState::Down,
            };
            let ahead = reported.map_or(SignedDuration::ZERO, |status| status.ahead_of_machine);
            NodeStatus {
                name: name.clone(),
                id: member
                    .filter(|_| state != NodeState::Down)
                    .map(|member| member.id),
                state,
                membership: states.of(name),
                can_take_leases: placement.can_take_leases(name),
                availability_zone: states.availability_zone(name).cloned(),
                leases: member.map_or(0, served),
                kept: KeptLeases::of(placement.kept_by(name)),
                trusted_in_ms: placement.trusted_in(name).map(Duration::millis),
                starts: 0,
                clock_ahead_ms: (-ahead).millis() as f64,
            }
        };
        status.nodes = names.into_iter().map(node_status).collect();
        status.cluster = Some(self.catalog.record().identity);
        status.drivers = vec![driver_state(Some(placement.role()))];
        status.without_candidate = placement.groups_without_candidate() as u64;
        status.lease_wait = placement.lease_wait().map(|wait| wait.to_string());
        status.error = match self.driver.clock_state() {
            _ if self.driver.topology().is_empty() => Some("no node is connected".to_owned()),
            ClockState::Wrong(ahead) => Some(format!(
                "this driver's clock is off by {} ms",
                ahead.millis()
            )),
            _ => self.wait_error(status),
        };
        if let Err(reason) = self.driver.endpoint().check_generation() {
            status.error = Some(reason.to_string());
        }
        let reported_at = oldest_report.unwrap_or(self.now);
        let mut served = self.served;
        served.update(self.now, reported_at, |at| self.cluster_time(at), status);
        self.served = served;
        self.served.missing_since
    }

    fn write_peers(&self, view: &View) {
        view.set_peers(self.peers());
    }

    fn write_exchange(&self, view: &View) {
        view.set_exchange(self.peers(), self.driver.endpoint().counts());
    }
}

/// Warns of each node that has returned with another availability zone, or with none. It is easy to
/// forget `--availability-zone` at a restart, and all replicas of a partition can then end up in
/// one real zone.
fn warn_of_changed_zones(old: &MemberStates, new: &MemberStates) {
    for name in new.zone_changes_since(old) {
        warn!(
            node = %name,
            was = %old.availability_zone(name).map_or("none", |zone| zone),
            now = %new.availability_zone(name).map_or("none", |zone| zone),
            "a node has returned with another availability zone, so replicas move: check its --availability-zone"
        );
    }
}

/// Finds the periods in which the nodes report fewer served groups than before.
#[derive(Clone, Copy, Debug, Default)]
struct ServedGroups {
    /// The highest number of served groups so far. It is lowered when tables are dropped.
    highest: u64,
    /// The last time at which the nodes reported `highest` served groups. A period without service
    /// is counted from then.
    complete_at: Option<LocalTime>,
    /// The largest number by which the served groups have certainly been below `highest` since
    /// `complete_at`.
    lost: u64,
    /// Since when at least one group is certainly not served. This includes new groups that have
    /// never been served.
    missing_since: Option<LocalTime>,
}

impl ServedGroups {
    /// Takes the counts of `status`, and sets `status.outage` if a period without service is going
    /// on or has just ended. `reported_at` is the time of the oldest node report that
    /// `status.served` includes.
    fn update(
        &mut self,
        now: LocalTime,
        reported_at: LocalTime,
        cluster_time: impl Fn(LocalTime) -> ClusterTime,
        status: &mut Status,
    ) {
        let possible = status.served + status.unknown;
        self.missing_since = (possible < status.groups).then(|| self.missing_since.unwrap_or(now));
        self.highest = self.highest.max(status.served).min(status.groups);
        self.lost = self.lost.max(self.highest.saturating_sub(possible));
        let complete_at = *self.complete_at.get_or_insert(reported_at);
        let to = (status.served >= self.highest).then_some(status.time);
        if self.lost > 0 {
            // The start is kept as monotonic time and converted only now. The driver may have
            // corrected its clock meanwhile, and that step must not count as unserved time.
            let from = cluster_time(complete_at);
            status.outage = Some(UnservedPeriod {
                from: from.millis(),
                to,
                groups: self.lost,
                longest_ms: (status.cluster_time() - from).millis(),
                is_upper_bound: true,
            });
        }
        if to.is_some() {
            self.complete_at = Some(reported_at);
            self.lost = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unserved_period_does_not_include_a_move_of_the_clock() {
        let mut groups = ServedGroups::default();
        let mut status = Status {
            groups: 1,
            ..Status::default()
        };
        for (now_ms, offset_ms, served) in [(1_000, 0, 1), (3_000, 60_000, 0)] {
            let now = LocalTime::from_millis(now_ms);
            let cluster_time =
                |at| ClusterTime::from_offset(at, SignedDuration::from_millis(offset_ms));
            status.time = cluster_time(now).millis();
            status.served = served;
            groups.update(now, now, cluster_time, &mut status);
        }
        assert_eq!(status.outage.unwrap().longest_ms, 2_000);
    }
}
