//! Connections between drivers and nodes, which exchange the packets of [`crate::exchange`].
//!
//! ```text
//!   driver ─ Endpoint ══ NetworkConnection ══ NodeConnection ─ simulated node
//!                    ╚══ NetworkConnection ══ cluster outputs ─ node in another process
//! ```
//!
//! A connection delivers packets in order until it is closed. Each direction takes a bounded number of bytes
//! at a time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use rand::RngExt;

use crate::cluster::context::{Context, MICROS_PER_MILLI, Micros};
use crate::cluster::event::{ClusterEvent, ClusterOutput, ConnectionEvent, Event, WatchedBatch};
use crate::cluster::network::{Network, RETRANSMIT_DELAY};
use crate::cluster::scenario::{Process, Scenario};
use crate::exchange::config::ConnectionConfig;
use crate::exchange::connection::CloseReason;
use crate::exchange::driver_connection::StoredLeases;
use crate::exchange::endpoint::{ConnectionId, Endpoint};
use crate::exchange::message::{Hello, NodeMessage, Offer};
use crate::exchange::node_connection::{NodeConnection, NodeEvent};
use crate::exchange::packet::{SUPPORTED_VERSIONS, VersionRange};
use crate::exchange::stats::{Peer, TrafficCounts};
use crate::model::ids::{Incarnation, NodeId};
use crate::model::topology::ReaderVersion;
use crate::placement::replica;

/// Time until a node that could not connect to a driver, or lost the connection, tries again.
const RECONNECT_DELAY: Micros = 250_000;

/// All connections, with both ends.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    /// The drivers' ends, by index of the driver. There is one even if all drivers are in other processes.
    endpoints: Vec<Endpoint>,
    /// The simulated nodes' ends, by index of the node and of the driver.
    node_ends: BTreeMap<(usize, usize), (ConnectionId, NodeConnection)>,
    connections: BTreeMap<ConnectionId, NetworkConnection>,
    /// Closed connections to nodes in other processes. See [`take_lost`](Self::take_lost).
    lost: Vec<ConnectionId>,
    last_id: ConnectionId,
    /// Counts of endpoints whose driver has stopped.
    closed_counts: TrafficCounts,
    /// Latest cluster time that the daemon reported. It may be ahead of the last event. Nodes in other
    /// processes set their clocks by it.
    reported_time: Micros,
}

/// The network's side of a connection.
#[derive(Debug)]
struct NetworkConnection {
    driver: usize,
    /// Index and id of the simulated node; `None` for a node in another process.
    node: Option<(usize, NodeId)>,
    to_node: Channel,
    to_driver: Channel,
}

/// One direction of a connection.
#[derive(Debug, Default)]
struct Channel {
    /// Arrival time of the last packet that was sent.
    last_arrival: Micros,
    /// Number of bytes that were sent and have not arrived.
    in_flight: usize,
    /// Packets that wait until the link works.
    waiting: VecDeque<Bytes>,
    /// Time at which the sender's timer is due.
    flush_at: Option<Micros>,
    /// Whether the receiver has closed the connection.
    is_closed: bool,
}

impl NetworkConnection {
    fn new(driver: usize, node: Option<(usize, NodeId)>) -> Self {
        Self {
            driver,
            node,
            to_node: Channel::default(),
            to_driver: Channel::default(),
        }
    }

    fn channel(&mut self, to: Process) -> &mut Channel {
        match to {
            Process::Driver(_) => &mut self.to_driver,
            _ => &mut self.to_node,
        }
    }

    /// The process at the other end. A node in another process has no index.
    fn peer(&self, process: Process) -> Process {
        match process {
            Process::Driver(_) => Process::Node(self.node.map_or(usize::MAX, |(index, _)| index)),
            _ => Process::Driver(self.driver),
        }
    }
}

impl Connections {
    pub fn new(scenario: &Scenario) -> Self {
        let endpoint = |driver| {
            let config = connection_config(scenario, driver, scenario.cluster.reader_version);
            Endpoint::new(config)
        };
        let drivers = scenario.cluster.drivers.max(1) as usize;
        Self {
            endpoints: (0..drivers).map(endpoint).collect(),
            ..Self::default()
        }
    }

    /// Traffic of all connections so far.
    pub fn counts(&self) -> TrafficCounts {
        let mut counts = self.closed_counts.clone();
        for endpoint in &self.endpoints {
            counts.merge(&endpoint.counts());
        }
        counts
    }

    /// The nodes that have ever connected to the active driver, or to the first one if none is active.
    pub fn peers(&self) -> Vec<Peer> {
        let active = self.endpoints.iter().find(|endpoint| endpoint.is_active());
        let in_flight = |id| {
            let connection = self.connections.get(&id);
            connection.map_or(0, |connection| connection.to_node.in_flight)
        };
        let endpoint = active.or(self.endpoints.first());
        endpoint.map_or(Vec::new(), |endpoint| endpoint.peers(in_flight))
    }

    /// Since when a node in another process has sent nothing; `None` if it has sent something recently.
    pub fn silent_since(&self, now: Micros, id: ConnectionId) -> Option<Micros> {
        let endpoint = &self.endpoints[0];
        let timeout = 2 * endpoint.config().heartbeat_ms * MICROS_PER_MILLI;
        match endpoint.last_received_at(id) {
            // The connection has just been closed.
            None => Some(now),
            Some(at) => (now >= at + timeout).then_some(at),
        }
    }

    /// Connects a simulated node to a driver. If the driver can't be reached, schedules another attempt.
    pub fn connect(
        &mut self,
        ctx: &mut Context,
        network: &Network,
        index: usize,
        hello: Hello,
        driver: usize,
        is_driver_up: bool,
    ) {
        if self.node_ends.contains_key(&(index, driver)) {
            return;
        }
        let (node, id) = (Process::Node(index), hello.node.id);
        let to = Process::Driver(driver);
        if !is_driver_up || network.is_cut(node, to) || network.is_cut(to, node) {
            let connect = ConnectionEvent::Connect { index, id, driver };
            return schedule(ctx, ctx.now + RECONNECT_DELAY, connect);
        }
        self.last_id += 1;
        let end = NodeConnection::new(ctx.now, hello, &ctx.scenario.exchange.batching_config());
        (self.node_ends).insert((index, driver), (self.last_id, end));
        let connection = NetworkConnection::new(driver, Some((index, id)));
        self.connections.insert(self.last_id, connection);
        self.endpoints[driver].add_connection(ctx.now, self.last_id);
        self.flush(ctx, network, self.last_id, node);
    }

    /// Adds a connection to a node in another process.
    pub fn add_external(&mut self, ctx: &mut Context, network: &Network, id: ConnectionId) {
        self.connections.insert(id, NetworkConnection::new(0, None));
        self.endpoints[0].add_connection(ctx.now, id);
        self.flush(ctx, network, id, Process::Driver(0));
    }

    /// Sets the latest cluster time, which may be ahead of the last event.
    pub fn set_reported_time(&mut self, time: Micros) {
        self.reported_time = self.reported_time.max(time);
    }

    /// Whether the node at the other end is in another process.
    pub fn is_external(&self, id: ConnectionId) -> bool {
        (self.connections.get(&id)).is_some_and(|connection| connection.node.is_none())
    }

    /// Index of the simulated node at the other end.
    pub fn simulated_node(&self, id: ConnectionId) -> Option<usize> {
        let (index, _) = self.connections.get(&id)?.node?;
        Some(index)
    }

    /// Takes the timer of one end as expired.
    pub fn on_timer(
        &mut self,
        ctx: &mut Context,
        network: &Network,
        id: ConnectionId,
        at: Process,
    ) {
        if let Some(connection) = self.connections.get_mut(&id) {
            let peer = connection.peer(at);
            let channel = connection.channel(peer);
            channel.flush_at = channel.flush_at.filter(|due| *due > ctx.now);
        }
        self.flush(ctx, network, id, at);
    }

    /// A packet arrives at one end. Returns the messages in it if that is a driver's end. The caller handles
    /// them and then calls [`flush`](Self::flush).
    pub fn receive(
        &mut self,
        ctx: &mut Context,
        id: ConnectionId,
        at: Process,
        bytes: &[u8],
    ) -> Vec<NodeMessage> {
        let mut messages = Vec::new();
        let Some(connection) = self.connections.get_mut(&id) else {
            return messages;
        };
        let (driver, node, sender) = (connection.driver, connection.node, connection.peer(at));
        let channel = connection.channel(at);
        let was_full = channel.in_flight >= ctx.scenario.exchange.queue_bytes as usize;
        channel.in_flight = channel.in_flight.saturating_sub(bytes.len());
        if was_full {
            self.schedule_flush(ctx, id, sender, ctx.now);
        }
        match (at, node) {
            (Process::Node(_), Some((index, node_id))) => {
                let mut events = Vec::new();
                if let Some(end) = self.node_end(index, driver, id) {
                    end.receive(ctx.now, bytes, &mut events);
                }
                for event in events {
                    schedule_node_event(ctx, index, node_id, event);
                }
            }
            _ => self.endpoints[driver].receive(ctx.now, id, bytes, &mut messages),
        }
        messages
    }

    /// Takes note that a node in another process has been sent this number of bytes.
    pub fn on_external_sent(&mut self, id: ConnectionId, bytes: usize) {
        if let Some(connection) = self.connections.get_mut(&id) {
            let in_flight = &mut connection.to_node.in_flight;
            *in_flight = in_flight.saturating_sub(bytes);
        }
    }

    /// Sends the pending packets of one end, as far as the connection takes them, and sets its timer.
    pub fn flush(&mut self, ctx: &mut Context, network: &Network, id: ConnectionId, at: Process) {
        let Some(connection) = self.connections.get(&id) else {
            return;
        };
        let (driver, to) = (connection.driver, connection.peer(at));
        let time = ctx.now.max(self.reported_time);
        while self.has_room(ctx, id, to) {
            let packet = match at {
                Process::Node(index) => {
                    let end = self.node_end(index, driver, id);
                    end.and_then(|end| end.poll_transmit(ctx.now))
                }
                _ => self.endpoints[driver].poll_transmit(ctx.now, time, id),
            };
            match packet {
                Some(bytes) => self.send_packet(ctx, network, id, at, bytes),
                None => break,
            }
        }
        let has_room = self.has_room(ctx, id, to);
        let (close_reason, next_at) = match at {
            Process::Node(index) => match self.node_end(index, driver, id) {
                Some(end) => (end.close_reason().cloned(), Some(end.next_at())),
                None => return,
            },
            _ => {
                let endpoint = &mut self.endpoints[driver];
                endpoint.check_timeouts(ctx.now, id);
                (endpoint.close_reason(id).cloned(), endpoint.next_at(id))
            }
        };
        match (close_reason, next_at) {
            (Some(reason), _) => self.close(ctx, network, id, at, reason),
            (None, Some(next_at)) if has_room => self.schedule_flush(ctx, id, at, next_at),
            // `receive` schedules an earlier flush when there is room. This one checks the time-outs.
            (None, Some(_)) => self.schedule_flush(ctx, id, at, ctx.now + RECONNECT_DELAY),
            (None, None) => {}
        }
    }

    /// Gives a driver's endpoint the leases that are stored now.
    pub fn publish(
        &mut self,
        ctx: &mut Context,
        network: &Network,
        driver: usize,
        leases: StoredLeases,
    ) {
        self.endpoints[driver].publish(leases);
        self.flush_all(ctx, network, driver);
    }

    /// Sets whether a driver's endpoint sends leases to its nodes.
    pub fn set_active(
        &mut self,
        ctx: &mut Context,
        network: &Network,
        driver: usize,
        active: bool,
    ) {
        let endpoint = self.endpoints.get_mut(driver);
        if endpoint.is_some_and(|endpoint| endpoint.set_active(active)) {
            self.flush_all(ctx, network, driver);
        }
    }

    /// Number of endpoints: one for each driver, and at least one.
    pub fn endpoint_count(&self) -> usize {
        self.endpoints.len()
    }

    /// Sends an offered lease from a driver to a node.
    pub fn send_offer(&mut self, ctx: &mut Context, driver: usize, to: NodeId, offer: Offer) {
        let endpoint = &mut self.endpoints[driver];
        if let Some(id) = endpoint.offer(ctx.now, to, offer)
            && let Some(next_at) = endpoint.next_at(id)
        {
            self.schedule_flush(ctx, id, Process::Driver(driver), next_at);
        }
    }

    /// Queues a message on all connections of a simulated node, and sends it.
    pub fn send_to_drivers(
        &mut self,
        ctx: &mut Context,
        network: &Network,
        index: usize,
        enqueue: impl Fn(Micros, &mut NodeConnection),
    ) {
        let mut ids = Vec::new();
        for (_, (id, end)) in self.node_ends.range_mut((index, 0)..(index + 1, 0)) {
            enqueue(ctx.now, end);
            ids.push(*id);
        }
        for id in ids {
            self.flush(ctx, network, id, Process::Node(index));
        }
    }

    /// Closes all connections of a simulated process that stops. Nodes connect again.
    pub fn close_all(&mut self, ctx: &mut Context, network: &Network, process: Process) {
        let is_end = |connection: &NetworkConnection| match process {
            Process::Node(index) => connection.node.is_some_and(|(node, _)| node == index),
            Process::Driver(driver) => connection.driver == driver,
            Process::Store => false,
        };
        let connections = self.connections.iter().filter(|(_, it)| is_end(it));
        let ids: Vec<_> = connections.map(|(id, _)| *id).collect();
        for id in ids {
            self.close(ctx, network, id, process, CloseReason::Lost);
        }
    }

    /// Replaces the endpoint of a driver that has stopped.
    pub fn reset_endpoint(&mut self, driver: usize) {
        let endpoint = &mut self.endpoints[driver];
        let config = endpoint.config().clone();
        let stopped = std::mem::replace(endpoint, Endpoint::new(config));
        self.closed_counts.merge(&stopped.counts());
    }

    /// Sets the release of a driver that starts. New connections use its packet versions.
    pub fn set_release(
        &mut self,
        scenario: &Scenario,
        driver: usize,
        reader_version: ReaderVersion,
    ) {
        let config = connection_config(scenario, driver, reader_version);
        self.endpoints[driver].set_config(config);
    }

    /// Removes one end of a connection. A node connects to the driver again.
    pub fn remove_end(&mut self, ctx: &mut Context, id: ConnectionId, at: Process) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let (driver, node) = (connection.driver, connection.node);
        connection.channel(at).is_closed = true;
        if connection.to_node.is_closed && connection.to_driver.is_closed {
            self.connections.remove(&id);
        }
        match (at, node) {
            (Process::Node(_), Some((index, node_id))) => {
                if self.node_end(index, driver, id).is_some() {
                    self.node_ends.remove(&(index, driver));
                    let connect = ConnectionEvent::Connect {
                        index,
                        id: node_id,
                        driver,
                    };
                    schedule(ctx, ctx.now + RECONNECT_DELAY, connect);
                }
            }
            _ => {
                self.endpoints[driver].remove_connection(id);
            }
        }
    }

    /// Removes a closed connection to a node in another process.
    pub fn remove_external(&mut self, ctx: &mut Context, id: ConnectionId) {
        self.connections.remove(&id);
        let removed = self.endpoints[0].remove_connection(id);
        if let Some((Some(hello), reason)) = removed {
            ctx.emit(ClusterEvent::Disconnected(hello.node.name, reason));
        }
        self.lost.push(id);
    }

    /// Connections to nodes in other processes that were closed since the last call.
    pub fn take_lost(&mut self) -> Vec<ConnectionId> {
        std::mem::take(&mut self.lost)
    }

    /// Sends blocked packets again, until one is blocked again.
    pub fn retransmit(
        &mut self,
        ctx: &mut Context,
        network: &Network,
        id: ConnectionId,
        to: Process,
    ) {
        while let Some(connection) = self.connections.get_mut(&id) {
            let from = connection.peer(to);
            let Some(bytes) = connection.channel(to).waiting.pop_front() else {
                return;
            };
            if !connection.transmit(ctx, network, id, from, bytes) {
                return;
            }
        }
    }

    fn flush_all(&mut self, ctx: &mut Context, network: &Network, driver: usize) {
        let ids: Vec<_> = self.endpoints[driver].connections().collect();
        for id in ids {
            self.flush(ctx, network, id, Process::Driver(driver));
        }
    }

    /// Closes a connection at one end. The other end detects it unless the link is cut.
    fn close(
        &mut self,
        ctx: &mut Context,
        network: &Network,
        id: ConnectionId,
        at: Process,
        reason: CloseReason,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        if connection.node.is_none() {
            ctx.outputs.push(ClusterOutput::Close(id));
            return self.remove_external(ctx, id);
        }
        let peer = connection.peer(at);
        let channel = connection.channel(peer);
        ctx.emit(ClusterEvent::Disconnected(at.to_string().into(), reason));
        if channel.waiting.is_empty() && !network.is_cut(at, peer) {
            let detected_at = channel.last_arrival.max(ctx.now + ctx.draw_delay());
            let closed = ConnectionEvent::Closed {
                connection: id,
                at: peer,
            };
            schedule(ctx, detected_at, closed);
        }
        self.remove_end(ctx, id, at);
    }

    /// A simulated node's end, unless the node has another connection to that driver by now.
    fn node_end(
        &mut self,
        index: usize,
        driver: usize,
        id: ConnectionId,
    ) -> Option<&mut NodeConnection> {
        let (connection, end) = self.node_ends.get_mut(&(index, driver))?;
        (*connection == id).then_some(end)
    }

    fn has_room(&mut self, ctx: &Context, id: ConnectionId, to: Process) -> bool {
        let max = ctx.scenario.exchange.queue_bytes as usize;
        let connection = self.connections.get_mut(&id);
        connection.is_some_and(|connection| connection.channel(to).in_flight < max)
    }

    fn send_packet(
        &mut self,
        ctx: &mut Context,
        network: &Network,
        id: ConnectionId,
        from: Process,
        bytes: Bytes,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let is_external = connection.node.is_none();
        let to = connection.peer(from);
        let channel = connection.channel(to);
        channel.in_flight += bytes.len();
        if is_external {
            ctx.outputs.push(ClusterOutput::Transmit(id, bytes));
        } else if !channel.waiting.is_empty() {
            channel.waiting.push_back(bytes);
        } else {
            connection.transmit(ctx, network, id, from, bytes);
        }
    }

    /// Sets the timer of one end, unless it is due earlier.
    fn schedule_flush(&mut self, ctx: &mut Context, id: ConnectionId, at: Process, when: Micros) {
        let when = when.max(ctx.now + MICROS_PER_MILLI);
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let peer = connection.peer(at);
        let channel = connection.channel(peer);
        if channel.flush_at.is_none_or(|due| due > when) {
            channel.flush_at = Some(when);
            schedule(ctx, when, ConnectionEvent::Flush { connection: id, at });
        }
    }
}

impl NetworkConnection {
    /// Puts a packet on the network. If the link is blocked, the packet waits, and the result is false.
    fn transmit(
        &mut self,
        ctx: &mut Context,
        network: &Network,
        id: ConnectionId,
        from: Process,
        mut bytes: Bytes,
    ) -> bool {
        let to = self.peer(from);
        let channel = self.channel(to);
        let Some(delay) = network.draw_stream_delay(from, to, &mut ctx.rng) else {
            channel.waiting.push_front(bytes);
            let retransmit = ConnectionEvent::Retransmit { connection: id, to };
            schedule(ctx, ctx.now + RETRANSMIT_DELAY, retransmit);
            return false;
        };
        if network.draw_corruption(from, to, &mut ctx.rng) {
            bytes = corrupt_packet(ctx, &bytes);
        }
        let at = ctx.now + ctx.draw_delay() + delay;
        channel.last_arrival = channel.last_arrival.max(at);
        let packet = ConnectionEvent::Packet {
            connection: id,
            at: to,
            bytes,
        };
        schedule(ctx, channel.last_arrival, packet);
        true
    }
}

fn schedule(ctx: &mut Context, at: Micros, event: ConnectionEvent) {
    ctx.schedule(at, Event::Connection(event));
}

/// Queues what a driver has sent as events for the simulated node.
fn schedule_node_event(ctx: &mut Context, index: usize, id: NodeId, event: NodeEvent) {
    match event {
        NodeEvent::Leases(update) => {
            let batch = WatchedBatch {
                update: Arc::new(update),
                required_version: ReaderVersion::CompactV1,
            };
            ctx.schedule(ctx.now, Event::Watch { index, id, batch });
        }
        NodeEvent::Offers(offers) => {
            for Offer { lease, leader } in offers {
                let offer = lease;
                let input = replica::Input::Offered { offer, leader };
                ctx.schedule(ctx.now, Event::Node { index, id, input });
            }
        }
        NodeEvent::Welcome(_) | NodeEvent::Time(_) => {}
    }
}

/// Flips a bit, or truncates the packet.
fn corrupt_packet(ctx: &mut Context, bytes: &Bytes) -> Bytes {
    let mut bytes = bytes.to_vec();
    let at = ctx.rng.random_range(0..8 * bytes.len().max(1));
    if ctx.rng.random_range(0..8) == 0 {
        bytes.truncate(at / 8);
    } else if let Some(byte) = bytes.get_mut(at / 8) {
        *byte ^= 1 << (at % 8);
    }
    bytes.into()
}

/// The first message of a simulated node on a connection.
pub(crate) fn hello(index: usize, node: Incarnation, reader_version: ReaderVersion) -> Hello {
    Hello {
        node,
        host: host(index),
        versions: protocol_versions(reader_version),
        address: None,
    }
}

fn connection_config(
    scenario: &Scenario,
    driver: usize,
    reader_version: ReaderVersion,
) -> ConnectionConfig {
    let exchange = &scenario.exchange;
    let versions = protocol_versions(reader_version);
    ConnectionConfig {
        nodes: scenario.process_names().nodes().iter().cloned().collect(),
        host: exchange.host.clone().unwrap_or_else(|| host(driver)),
        versions: VersionRange {
            min: versions.min.max(exchange.min_version),
            max: versions.max.min(exchange.max_version),
        },
        batching: exchange.batching_config(),
        max_skew_ms: scenario.timings.max_skew_ms,
        catch_up_ms: scenario.failures.catch_up_ms,
        heartbeat_ms: (scenario.failures.detection_ms / 4).max(1),
    }
}

/// Host name of a process. Driver and node with the same index share a host.
fn host(index: usize) -> String {
    format!("host{}", index + 1)
}

/// Packet versions of a release. Version 1 came with the columnar format.
fn protocol_versions(reader_version: ReaderVersion) -> VersionRange {
    let has_columns = reader_version >= ReaderVersion::Columnar;
    VersionRange {
        max: u8::from(has_columns).min(SUPPORTED_VERSIONS.max),
        ..SUPPORTED_VERSIONS
    }
}
