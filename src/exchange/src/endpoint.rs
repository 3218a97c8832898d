//! All connections of a driver's process to nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::model::identity::{ClusterIdentity, IdentityMismatch};
use leasehold_format::model::ids::{NodeId, NodeName};
use leasehold_format::model::lease::Prepare;
use leasehold_format::model::time::{ClusterTime, LocalTime, SignedDuration};
use leasehold_injected_bugs::inject;
use thiserror::Error;

use crate::config::ConnectionConfig;
use crate::connection::CloseReason;
use crate::driver_connection::{DriverConnection, PublishedLeases, StoredLeases};
use crate::message::{Dismissal, Hello, NodeMessage, Offer};
use crate::stats::{Label, Peer, PeerState, TrafficCounts};

/// Time after which a sender whose connection is full checks its time-outs.
pub const FULL_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Number of processes that are remembered for each name.
const MAX_PROCESSES: usize = 4;
/// Time in which a running node opens a lost connection again.
const RECONNECT_TIME: Duration = Duration::from_secs(1);
/// For this time after a node of a later generation has tried to connect, all nodes are refused.
const LATER_GENERATION_TIME: Duration = Duration::from_secs(10);
/// The traffic of nodes without a handshake, and of forgotten ones, counts under this name.
const UNKNOWN_PEER: &str = "unknown";

/// Identifies a connection of a process. Ids are not reused.
pub type ConnectionId = u64;

/// All connections of a driver's process.
///
/// The owner calls [`poll_transmit`](Self::poll_transmit) for a connection whenever that can take
/// more bytes: after each other call, and at [`next_at`](Self::next_at).
#[derive(Debug)]
pub struct Endpoint {
    config: ConnectionConfig,
    /// Whether leases are sent: only the active driver does so.
    active: bool,
    /// Whether requests for the time wait, because the driver's clock may have stood still.
    is_time_withheld: bool,
    latest: Option<PublishedLeases>,
    connections: BTreeMap<ConnectionId, DriverConnection>,
    /// Traffic of connections that were removed.
    closed_counts: TrafficCounts,
    /// The nodes that have connected and are not forgotten.
    peers: BTreeMap<NodeName, Peer>,
    /// The latest processes of each node, ordered by their start.
    processes: BTreeMap<NodeName, Vec<ConnectedProcess>>,
    later_generation: Option<LaterGeneration>,
}

/// A later generation of the cluster than that of this driver.
#[derive(Debug)]
struct LaterGeneration {
    generation: u64,
    /// A node that follows it.
    node: NodeName,
    /// When that node has last connected.
    connected_at: LocalTime,
}

/// A process that has connected.
#[derive(Clone, Copy, Debug)]
struct ConnectedProcess {
    id: NodeId,
    /// The opening of its first connection, minus the age in its `Hello`. A `Hello` that arrives
    /// late does not make it younger. It counts from the origin of the driver's local clock, and
    /// is negative if the process is older than that.
    started_at: SignedDuration,
    /// When its last connection was lost, plus the time in which it connects again if it runs.
    reconnects_by: LocalTime,
}

impl Endpoint {
    /// An inactive endpoint without connections.
    pub fn new(config: ConnectionConfig) -> Self {
        Self {
            config,
            active: false,
            is_time_withheld: false,
            latest: None,
            connections: BTreeMap::new(),
            closed_counts: TrafficCounts::default(),
            peers: BTreeMap::new(),
            processes: BTreeMap::new(),
            later_generation: None,
        }
    }

    /// Its settings.
    pub fn config(&self) -> &ConnectionConfig {
        &self.config
    }

    /// Changes the settings, and sends changed times to the connected nodes. Returns whether there
    /// are any such times.
    pub fn reconfigure(&mut self, now: LocalTime, config: ConnectionConfig) -> bool {
        let times = |settings: &ConnectionConfig| {
            [
                settings.max_skew,
                settings.lease_interval,
                settings.catch_up,
                settings.heartbeat,
            ]
        };
        let is_changed =
            times(&config) != times(&self.config) || config.cluster != self.config.cluster;
        if is_changed {
            self.connections
                .values_mut()
                .for_each(|connection| connection.reconfigure(now, &config));
        }
        self.config = config;
        is_changed
    }

    /// Sets whether leases are sent. Returns whether the endpoint was inactive and is active now.
    pub fn set_active(&mut self, active: bool) -> bool {
        let was_active = std::mem::replace(&mut self.active, active);
        active && !was_active
    }

    /// Records that the driver's local clock may have stood still for this time. The known
    /// processes are then older than that clock says. Otherwise a node that has restarted meanwhile
    /// could seem older than its dead predecessor, and would be dismissed.
    pub fn add_unmeasured(&mut self, missed: Duration) {
        for process in self.processes.values_mut().flatten() {
            process.started_at = process.started_at - missed;
        }
    }

    /// Sets whether the nodes' requests for the time wait. Returns whether that has just ended.
    pub fn set_time_withheld(&mut self, is_withheld: bool) -> bool {
        let was_withheld = std::mem::replace(&mut self.is_time_withheld, is_withheld);
        was_withheld && !is_withheld
    }

    /// Sets the leases to send. They must be stored already. Returns false for leases that are not
    /// newer, and ignores them.
    pub fn publish(&mut self, leases: StoredLeases) -> bool {
        let previous = self.latest.as_ref().map(|latest| &latest.stored);
        let is_newer = leases.is_newer_than(previous);
        if is_newer {
            let previous = previous.map(|previous| previous.batch.clone());
            self.latest = Some(PublishedLeases::new(leases, previous));
        }
        is_newer
    }

    /// Adds a connection that a node has opened. `time` is only shown in reports.
    pub fn add_connection(&mut self, now: LocalTime, time: ClusterTime, id: ConnectionId) {
        let connection = DriverConnection::new(now, time, &self.config);
        self.connections.insert(id, connection);
    }

    /// Accepts only a node with one of these names on a connection.
    pub fn set_allowed_names(&mut self, id: ConnectionId, names: Vec<String>) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.allowed_names = Some(names);
        }
    }

    /// The node at the other end of a connection that is open, after the handshake.
    #[inline]
    pub fn peer(&self, id: ConnectionId) -> Option<&Hello> {
        self.connections
            .get(&id)
            .filter(|connection| connection.inner.is_open())?
            .peer
            .as_ref()
    }

    /// The process that has connected last under a name, unless the node is forgotten.
    #[inline]
    pub fn last_peer(&self, name: &str) -> Option<&Peer> {
        self.peers.get(name)
    }

    /// Sends the node a reason, and closes its connection.
    pub fn refuse(&mut self, id: ConnectionId, reason: &str) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection
                .inner
                .close(reason, CloseReason::Refused(reason.to_owned()));
        }
    }

    /// Closes the connections of all nodes, because the driver's clock was set. A node estimates
    /// that clock anew for each connection.
    pub fn on_clock_set(&mut self) {
        for connection in self.connections.values_mut() {
            if connection.peer.is_some() {
                connection.inner.cancel(CloseReason::ClockSet);
            }
        }
    }

    /// Ends the process of a removed node, if it has connected by a time. `member` is the process
    /// that was in the cluster. Returns its connection.
    pub fn dismiss_removed(
        &mut self,
        name: &NodeName,
        member: Option<NodeId>,
        connected_by: LocalTime,
    ) -> Option<ConnectionId> {
        let node = self.peers.get(name)?.id;
        let (id, connection) = self
            .connection_to(node)
            .filter(|(_, connection)| connection.opened_at <= connected_by)?;
        let dismissal = if member == Some(node) {
            Dismissal::Removed
        } else {
            Dismissal::NotAMember
        };
        let reason = format!(
            "`{name}` was removed from the cluster: `leasehold nodes add {name}` adds it again"
        );
        connection.inner.close_with(
            &reason,
            Some(dismissal),
            CloseReason::Refused(reason.clone()),
        );
        Some(id)
    }

    /// Forgets a node, unless it is connected. Returns whether it is not.
    pub fn forget(&mut self, name: &NodeName) -> bool {
        if self.peers.contains_key(name)
            && self
                .connections
                .values()
                .all(|connection| connection.name() != Some(name))
        {
            self.peers.remove(name);
            self.processes.remove(name);
            self.closed_counts.rename(name, &UNKNOWN_PEER.into());
        }
        !self.peers.contains_key(name)
    }

    /// Checks that no node has a later generation of the cluster. Otherwise all nodes are refused:
    /// those that don't know of that generation must not get renewals.
    ///
    /// # Errors
    /// With the message for the operator.
    #[inline]
    pub fn check_generation(&self) -> Result<(), OutdatedDriver> {
        let Some(LaterGeneration {
            generation, node, ..
        }) = &self.later_generation
        else {
            return Ok(());
        };
        let later = ClusterIdentity {
            generation: *generation,
            ..self.config.cluster
        };
        later
            .check_driver(self.config.cluster)
            .map_err(|mismatch| OutdatedDriver {
                node: node.clone(),
                mismatch,
            })
    }

    /// Processes received bytes, and appends the node's messages to `messages`. When a node
    /// completes the handshake, its earlier connections are closed.
    pub fn receive(
        &mut self,
        now: LocalTime,
        id: ConnectionId,
        bytes: &[u8],
        messages: &mut Vec<NodeMessage>,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let was_known = connection.peer.is_some();
        connection.receive(now, bytes, &self.config, messages);
        if !was_known && let Some(peer) = connection.to_peer() {
            let age = connection
                .peer
                .as_ref()
                .map_or(Duration::ZERO, |hello| hello.age);
            let started_at = connection.opened_at.signed_duration_since(LocalTime::ZERO) - age;
            self.later_generation
                .take_if(|later| now >= later.connected_at + LATER_GENERATION_TIME);
            if connection.generation > self.config.cluster.generation {
                self.later_generation = Some(LaterGeneration {
                    generation: connection.generation,
                    node: peer.name.clone(),
                    connected_at: now,
                });
            }
            match self.check_generation().map_err(|error| error.to_string()) {
                Ok(()) => self.register(now, id, peer, started_at),
                Err(reason) => self.connections.values_mut().for_each(|connection| {
                    connection
                        .inner
                        .close(&reason, CloseReason::Refused(reason.clone()));
                }),
            }
        }
    }

    /// Of the processes with one name, keeps the one that has started last. Only the active driver
    /// ends the others, because drivers can disagree about two that have started at the same time.
    fn register(
        &mut self,
        now: LocalTime,
        id: ConnectionId,
        mut peer: Peer,
        started_at: SignedDuration,
    ) {
        let message = format!("another process is `{}` now", peer.name);
        let dismissal = self.active.then_some(Dismissal::Superseded);
        let processes = self.processes.entry(peer.name.clone()).or_default();
        if processes.iter().all(|process| process.id != peer.id) {
            processes.drain(..processes.len().saturating_sub(MAX_PROCESSES - 1));
            processes.push(ConnectedProcess {
                id: peer.id,
                started_at,
                reconnects_by: LocalTime::ZERO,
            });
            processes.sort_by_key(|process| process.started_at);
        }
        let successors = || {
            processes.iter().rev().take_while(|process| {
                inject!(ZombieEndsSuccessor, return false);
                process.id != peer.id
            })
        };
        let has_connected_successor = successors().any(|process| {
            self.connections
                .values()
                .any(|connection| connection.is_node(process.id) && connection.inner.is_open())
        });
        if has_connected_successor || successors().any(|process| now < process.reconnects_by) {
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.inner.close_with(
                    &message,
                    dismissal.filter(|_| has_connected_successor),
                    CloseReason::Replaced,
                );
                // It tries again until it is dismissed. That is not a disconnection of the node.
                connection.peer = None;
            }
            return;
        }
        let earlier = self.peers.get(&peer.name);
        peer.connections = 1 + earlier.map_or(0, |earlier| earlier.connections);
        for (other, connection) in self.connections.iter_mut() {
            if *other == id || connection.name() != Some(&peer.name) {
                continue;
            }
            let connection_of_same_process = connection.is_node(peer.id);
            let inner = &mut connection.inner;
            if connection_of_same_process {
                inner.cancel(CloseReason::Replaced);
            } else {
                inner.close_with(&message, dismissal, CloseReason::Replaced);
            }
        }
        self.peers.insert(peer.name.clone(), peer);
    }

    /// Offers leases to a node. Returns the connection to use, or `None` if the node is not
    /// connected.
    pub fn offer(
        &mut self,
        now: LocalTime,
        node: NodeId,
        offers: impl IntoIterator<Item = Offer>,
    ) -> Option<ConnectionId> {
        let (id, connection) = self.connection_to(node)?;
        offers
            .into_iter()
            .for_each(|offer| connection.offer(now, offer));
        Some(id)
    }

    /// Prepares a node for leases. Returns the connection to use, or `None` if the node is not
    /// connected.
    pub fn prepare(&mut self, node: NodeId, prepare: Prepare) -> Option<ConnectionId> {
        let (id, connection) = self.connection_to(node)?;
        connection.prepare(prepare);
        Some(id)
    }

    fn connection_to(&mut self, node: NodeId) -> Option<(ConnectionId, &mut DriverConnection)> {
        let mut connections = self
            .connections
            .iter_mut()
            .map(|(id, connection)| (*id, connection));
        connections.find(|(_, connection)| connection.is_node(node) && connection.inner.is_open())
    }

    /// Returns the next bytes to send on a connection, if any.
    #[inline]
    pub fn poll_transmit(
        &mut self,
        now: LocalTime,
        time: ClusterTime,
        id: ConnectionId,
    ) -> Option<Vec<u8>> {
        let connection = self.connections.get_mut(&id)?;
        let latest = self.latest.as_ref().filter(|_| self.active);
        connection.fill_queue(now, time, self.is_time_withheld, latest);
        connection.inner.next_packet()
    }

    /// Closes a connection if the node has sent or read nothing for too long.
    #[inline]
    pub fn check_timeouts(&mut self, now: LocalTime, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.inner.check_idle_timeout(now);
            connection.inner.check_read_timeout(now);
        }
    }

    /// When [`poll_transmit`](Self::poll_transmit) must be called again if nothing else happens.
    #[inline]
    pub fn next_at(&self, id: ConnectionId) -> Option<LocalTime> {
        self.connections.get(&id).map(DriverConnection::next_at)
    }

    /// Why a connection was closed, if it was.
    #[inline]
    pub fn close_reason(&self, id: ConnectionId) -> Option<&CloseReason> {
        self.connections.get(&id)?.inner.close_reason()
    }

    /// Removes a connection. Returns the node, if it is known, and why the connection was closed.
    pub fn remove_connection(&mut self, id: ConnectionId) -> Option<(Option<Hello>, CloseReason)> {
        let mut connection = self.connections.remove(&id)?;
        add_traffic(&connection, &mut self.closed_counts);
        connection.inner.cancel(CloseReason::Lost);
        let reason = connection.inner.close_reason().cloned();
        let reason = reason.unwrap_or(CloseReason::Lost);
        let peer = connection.name().and_then(|name| self.peers.get_mut(name));
        // A replaced connection says nothing about the state of the node.
        if let Some(peer) = peer.filter(|_| reason != CloseReason::Replaced) {
            peer.state = PeerState::Disconnected(reason.to_string());
            let mut processes = self.processes.get_mut(&peer.name).into_iter().flatten();
            if let Some(process) = processes.find(|process| connection.is_node(process.id)) {
                process.reconnects_by = connection.inner.last_received_at + RECONNECT_TIME;
            }
        }
        Some((connection.peer, reason))
    }

    /// Ids of all connections.
    pub fn connections(&self) -> impl Iterator<Item = ConnectionId> + '_ {
        self.connections.keys().copied()
    }

    /// All nodes that have ever connected. `in_flight` returns the number of bytes that were taken
    /// from a connection's queue but have not arrived.
    pub fn peers(&self, in_flight: impl Fn(ConnectionId) -> usize) -> Vec<Peer> {
        let mut peers = self.peers.clone();
        for (id, connection) in self.connections.iter() {
            let peer = connection.name().and_then(|name| peers.get_mut(name));
            if let Some(peer) = peer.filter(|peer| connection.is_node(peer.id)) {
                let queued_bytes = connection.inner.queued_bytes();
                peer.queued_bytes = (queued_bytes + in_flight(*id)) as u64;
                let last_sent = connection.last_sent.as_ref();
                peer.sent_revision = last_sent.map_or(0, |leases| leases.revision);
            }
        }
        peers.into_values().collect()
    }

    /// Traffic of all connections, including removed ones.
    pub fn counts(&self) -> TrafficCounts {
        let mut counts = self.closed_counts.clone();
        for connection in self.connections.values() {
            add_traffic(connection, &mut counts);
        }
        counts
    }
}

fn add_traffic(connection: &DriverConnection, counts: &mut TrafficCounts) {
    let unknown = || NodeName::from(UNKNOWN_PEER);
    let peer = connection.name().cloned().unwrap_or_else(unknown);
    for ((direction, kind, compression), stats) in connection.inner.traffic.iter() {
        let label = Label {
            peer: peer.clone(),
            locality: connection.inner.locality,
            direction: *direction,
            kind: *kind,
            compression: *compression,
        };
        counts.add(label, stats);
    }
}

/// A node follows a later generation of the cluster than this driver has. The driver then refuses
/// all nodes.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("all nodes are refused because of `{node}`: {mismatch}")]
pub struct OutdatedDriver {
    node: NodeName,
    mismatch: IdentityMismatch,
}
