//! The [`Endpoint`] holds all connections of a driver's process to nodes. The driver gives it
//! offers and stored leases to send, and gets the nodes' messages from it.
//!
//! It also decides which process may use a node's name. After a restart, the old process may still
//! be running. The process that started last keeps the name, and the others are *dismissed*, which
//! tells them not to connect again.

use std::collections::BTreeMap;
use std::time::Duration;

use indexmap::IndexMap;
use leasehold_format::model::identity::{ClusterIdentity, IdentityMismatch};
use leasehold_format::model::ids::{NodeId, NodeName};
use leasehold_format::model::lease::Prepare;
use leasehold_format::model::time::{ClusterTime, LocalTime, SignedDuration};
use leasehold_injected_bugs::inject;
use rustc_hash::FxBuildHasher;
use thiserror::Error;

use crate::config::ConnectionConfig;
use crate::connection::CloseReason;
use crate::driver_connection::{DriverConnection, PublishedLeases, StoredLeases};
use crate::message::{Dismissal, Hello, NodeMessage, Offer};
use crate::stats::{Label, Peer, PeerState, TrafficCounts};

/// How often a sender must check the time-outs of a connection while that connection can take no
/// more bytes.
pub const FULL_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How many of the processes that have connected under one node name are remembered, in order to
/// recognize an old process that connects again.
const MAX_PROCESSES: usize = 4;
/// Time in which a running node opens a lost connection again.
const RECONNECT_TIME: Duration = Duration::from_secs(1);
/// For this time after a node of a later generation has tried to connect, all nodes are refused.
const LATER_GENERATION_TIME: Duration = Duration::from_secs(10);
/// The peer name in traffic statistics for connections without a completed handshake, and for nodes
/// that [`Endpoint::forget`] has removed.
const UNKNOWN_PEER: &str = "unknown";

/// Identifies a connection of a process. Ids are not reused.
pub type ConnectionId = u64;

/// All connections of a driver's process.
///
/// The endpoint does no I/O. While a socket can take more bytes, its owner must call
/// [`poll_transmit`](Self::poll_transmit) after calling any other method, and at the time
/// [`next_at`](Self::next_at).
#[derive(Debug)]
pub struct Endpoint {
    config: ConnectionConfig,
    /// Whether leases are sent: only the active driver does so.
    active: bool,
    /// Whether the nodes' requests for the cluster time are left unanswered for now. The driver
    /// sets this while its clock may have stood still, for example in a frozen machine.
    is_time_withheld: bool,
    latest: Option<PublishedLeases>,
    connections: IndexMap<ConnectionId, DriverConnection, FxBuildHasher>,
    /// Traffic of connections that were removed.
    closed_counts: TrafficCounts,
    /// Each node that has connected, even if it is disconnected now, until
    /// [`forget`](Self::forget) removes it.
    peers: BTreeMap<NodeName, Peer>,
    /// The latest processes of each node, ordered by their start.
    processes: BTreeMap<NodeName, Vec<ConnectedProcess>>,
    later_generation: Option<LaterGeneration>,
}

/// Evidence that this driver runs on an outdated store: a node has connected that follows a later
/// generation of the cluster.
#[derive(Debug)]
struct LaterGeneration {
    generation: u64,
    /// The node that has reported the later generation.
    node: NodeName,
    /// When `node` last connected. The evidence is dropped at the first handshake that comes
    /// [`LATER_GENERATION_TIME`] or more after this.
    connected_at: LocalTime,
}

/// A process that has connected under a node's name. It is remembered to decide which of several
/// processes with that name has started last.
#[derive(Clone, Copy, Debug)]
struct ConnectedProcess {
    id: NodeId,
    /// When the process started, relative to the origin of the driver's local clock. It is
    /// negative if the process is older than that origin.
    ///
    /// It is the time at which the first connection was opened, minus the age that the process
    /// states in its `Hello`. The arrival of the `Hello` is not used, because a delay would make
    /// the process seem younger.
    started_at: SignedDuration,
    /// If the process has lost its connection but still runs, it will have connected again by this
    /// time. Until then, an older process can't take its name.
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
            connections: IndexMap::default(),
            closed_counts: TrafficCounts::default(),
            peers: BTreeMap::new(),
            processes: BTreeMap::new(),
            later_generation: None,
        }
    }

    /// The current settings, which apply to all connections.
    pub fn config(&self) -> &ConnectionConfig {
        &self.config
    }

    /// Changes the settings. If one of the timings or the cluster's identity has changed, this
    /// queues a new `Welcome` for each connected node and returns true.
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

    /// Records that the driver's local clock may have stood still for the time `missed`, and moves
    /// the start of each known process back by that time. Otherwise a node that has restarted
    /// meanwhile could seem older than its dead predecessor, and would be dismissed.
    pub fn add_unmeasured(&mut self, missed: Duration) {
        for process in self.processes.values_mut().flatten() {
            process.started_at = process.started_at - missed;
        }
    }

    /// Sets whether the nodes' requests for the cluster time are left unanswered, because the
    /// driver can't trust its clock. Returns true if this call ends the withholding, so that
    /// waiting requests can be answered.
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

    /// The process that was last accepted under a node name, even if it has disconnected since.
    /// `None` if there was none, or after [`forget`](Self::forget).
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

    /// Tells the process of a node that was removed from the cluster not to connect again, and
    /// closes its connection. Returns that connection, or `None` if the node has none that was
    /// opened by the time `connected_by`.
    ///
    /// `member` is the id that the node had when it was removed. Any other process gets the answer
    /// that it is not a member.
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

    /// Removes all that is known about a node, unless it still has a connection. Its traffic is
    /// then counted under the name `unknown`. Returns true if the node is unknown afterwards.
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

    /// Checks that no node has reported a later generation of the cluster than this driver's. If
    /// one has, this driver runs on an outdated store and refuses all nodes, because even nodes
    /// that don't know of the later generation must not get renewals from it.
    ///
    /// # Errors
    /// If there is such a node. The error has the message for the operator.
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

    /// Registers a node that has completed its handshake. If several processes use its name, the
    /// one that has started last keeps its connection, and the others are closed.
    ///
    /// Only the active driver also dismisses the others for good. Two drivers can disagree about
    /// processes that started at nearly the same time, and could otherwise dismiss both.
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
        // An old process of the node still runs and has connected again, although a newer one has
        // the name. Accepting it would disconnect the newer process. It is dismissed for good only
        // if the newer process is connected, because that one may have died. See the test
        // `replaced_process_does_not_replace_its_successor`.
        if has_connected_successor || successors().any(|process| now < process.reconnects_by) {
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.inner.close_with(
                    &message,
                    dismissal.filter(|_| has_connected_successor),
                    CloseReason::Replaced,
                );
                // The old process keeps connecting until it is dismissed. Without a peer, the end
                // of this connection is not reported as a disconnection of the node.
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

    /// Tells a node that it is the successor in the handover of some leases, so that it catches up.
    /// Returns the connection to use, or `None` if the node is not connected.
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
        let mut connection = self.connections.shift_remove(&id)?;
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

    /// All nodes that have connected and were not [forgotten](Self::forget). For a connection,
    /// `in_flight` must return the number of bytes that were taken from its queue but have not
    /// arrived.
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
