//! Simulated connections between a [`Driver`](leasehold_driver::Driver) and a
//! [`Node`](leasehold_node::Node).
//!
//! A connection delivers packets in order until it is closed. Each direction takes a bounded number
//! of bytes at a time.

use std::collections::{BTreeMap, VecDeque};

use leasehold_exchange::endpoint::ConnectionId;
use leasehold_format::model::time::{ClusterTime, MILLISECOND};
use leasehold_scenario::{Process, RETRANSMIT_DELAY};
use rand::RngExt;

use crate::cluster::context::Context;
use crate::cluster::event::ConnectionEvent;
use crate::cluster::network::Network;

/// All connections.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    connections: BTreeMap<ConnectionId, Connection>,
    /// The connections that are open at the node's end, by index of the node and of the driver.
    at_nodes: BTreeMap<(usize, usize), ConnectionId>,
    last_id: ConnectionId,
}

#[derive(Debug)]
struct Connection {
    driver: usize,
    node: usize,
    to_node: Channel,
    to_driver: Channel,
    /// Time at which the driver's timer is due.
    timer_at: Option<ClusterTime>,
}

/// One direction of a connection.
#[derive(Debug, Default)]
struct Channel {
    /// Arrival time of the last packet that was sent.
    last_arrival: ClusterTime,
    /// Number of bytes that were sent and have not arrived.
    in_flight: usize,
    /// Packets that wait until the link works.
    waiting: VecDeque<Vec<u8>>,
    /// Whether the sender has had no room while the link was blocked. It continues when the next
    /// packet arrives.
    was_full_while_blocked: bool,
    /// Whether the receiver has closed the connection.
    is_closed: bool,
}

impl Channel {
    fn has_room(&self, ctx: &Context) -> bool {
        let scenario = &ctx.scenario;
        self.in_flight < scenario.exchange.queue_bytes as usize
            && scenario
                .limits
                .blocked_packets
                .is_none_or(|max| self.waiting.len() < max)
    }
}

impl Connections {
    /// Opens a connection from a node to a driver.
    pub(crate) fn open(&mut self, node: usize, driver: usize) -> ConnectionId {
        self.last_id += 1;
        let connection = Connection {
            driver,
            node,
            to_node: Channel::default(),
            to_driver: Channel::default(),
            timer_at: None,
        };
        self.connections.insert(self.last_id, connection);
        self.at_nodes.insert((node, driver), self.last_id);
        self.last_id
    }

    /// An id for a connection that is not on the network.
    pub(crate) fn unused_id(&mut self) -> ConnectionId {
        self.last_id += 1;
        self.last_id
    }

    /// The connection that a node has to a driver.
    pub(crate) fn at_node(&self, node: usize, driver: usize) -> Option<ConnectionId> {
        self.at_nodes.get(&(node, driver)).copied()
    }

    /// Indexes of the node and of the driver, if the connection is open at this end.
    pub(crate) fn ends(&self, id: ConnectionId, at: Process) -> Option<(usize, usize)> {
        let connection = self
            .connections
            .get(&id)
            .filter(|connection| !connection.channel(at).is_closed)?;
        Some((connection.node, connection.driver))
    }

    /// The connections that are open at a process.
    pub(crate) fn at_process(&self, process: Process) -> Vec<ConnectionId> {
        let is_end = |connection: &Connection| {
            [
                Process::Node(connection.node),
                Process::Driver(connection.driver),
            ]
            .contains(&process)
                && !connection.channel(process).is_closed
        };
        self.connections
            .iter()
            .filter(|(_, connection)| is_end(connection))
            .map(|(id, _)| *id)
            .collect()
    }

    /// Number of bytes that one end has sent and that have not arrived.
    pub(crate) fn in_flight(&self, id: ConnectionId, from: Process) -> usize {
        self.connections.get(&id).map_or(0, |connection| {
            connection.channel(connection.peer(from)).in_flight
        })
    }

    /// Whether a connection takes more bytes from one end.
    pub(crate) fn has_room(&self, ctx: &Context, id: ConnectionId, from: Process) -> bool {
        self.connections
            .get(&id)
            .is_none_or(|connection| connection.channel(connection.peer(from)).has_room(ctx))
    }

    pub(crate) fn send(
        &mut self,
        ctx: &mut Context,
        network: &Network,
        id: ConnectionId,
        from: Process,
        bytes: Vec<u8>,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let channel = connection.channel_mut(connection.peer(from));
        channel.in_flight += bytes.len();
        if channel.waiting.is_empty() {
            connection.transmit(ctx, network, id, from, bytes);
        } else {
            channel.waiting.push_back(bytes);
        }
    }

    /// Takes note that bytes have arrived at one end. Returns the other end if it had to wait for
    /// that.
    pub(crate) fn on_arrived(
        &mut self,
        ctx: &Context,
        id: ConnectionId,
        at: Process,
        bytes: usize,
    ) -> Option<Process> {
        let connection = self.connections.get_mut(&id)?;
        let channel = connection.channel_mut(at);
        let was_full =
            std::mem::take(&mut channel.was_full_while_blocked) || !channel.has_room(ctx);
        channel.in_flight = channel.in_flight.saturating_sub(bytes);
        was_full.then(|| connection.peer(at))
    }

    /// Sends blocked packets again, until one is blocked again.
    pub(crate) fn retransmit(
        &mut self,
        ctx: &mut Context,
        network: &Network,
        id: ConnectionId,
        to: Process,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let channel = connection.channel_mut(to);
        channel.was_full_while_blocked |= !channel.has_room(ctx);
        while let Some(bytes) = connection.channel_mut(to).waiting.pop_front() {
            if !connection.transmit(ctx, network, id, connection.peer(to), bytes) {
                return;
            }
        }
    }

    /// Closes a connection at one end. The other end detects it unless the link is cut.
    pub(crate) fn close(
        &mut self,
        ctx: &mut Context,
        network: &Network,
        id: ConnectionId,
        at: Process,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        if let Process::Node(_) = at {
            self.at_nodes.remove(&(connection.node, connection.driver));
        }
        connection.channel_mut(at).is_closed = true;
        let peer = connection.peer(at);
        let channel = connection.channel(peer);
        if channel.is_closed {
            self.connections.remove(&id);
        } else if channel.waiting.is_empty() && !network.is_cut(at, peer) {
            let detected_at = channel.last_arrival.max(ctx.now + ctx.draw_delay());
            ctx.schedule_on_connection(
                detected_at,
                ConnectionEvent::Closed {
                    connection: id,
                    at: peer,
                },
            );
        }
    }

    /// Sets the timer of the driver's end, unless it is due earlier.
    pub(crate) fn set_driver_timer(
        &mut self,
        ctx: &mut Context,
        id: ConnectionId,
        when: ClusterTime,
    ) {
        let when = when.max(ctx.now + MILLISECOND);
        if let Some(connection) = self.connections.get_mut(&id)
            && connection
                .timer_at
                .is_none_or(|due| due > when || due <= ctx.now)
        {
            connection.timer_at = Some(when);
            ctx.schedule_on_connection(
                when,
                ConnectionEvent::DriverTimer {
                    connection: id,
                    driver: connection.driver,
                },
            );
        }
    }
}

impl Connection {
    fn channel(&self, to: Process) -> &Channel {
        match to {
            Process::Driver(_) => &self.to_driver,
            _ => &self.to_node,
        }
    }

    fn channel_mut(&mut self, to: Process) -> &mut Channel {
        match to {
            Process::Driver(_) => &mut self.to_driver,
            _ => &mut self.to_node,
        }
    }

    /// The process at the other end.
    fn peer(&self, process: Process) -> Process {
        match process {
            Process::Driver(_) => Process::Node(self.node),
            _ => Process::Driver(self.driver),
        }
    }

    /// Puts a packet on the network. If the link is blocked, the packet waits, and the result is
    /// false.
    fn transmit(
        &mut self,
        ctx: &mut Context,
        network: &Network,
        id: ConnectionId,
        from: Process,
        mut bytes: Vec<u8>,
    ) -> bool {
        let to = self.peer(from);
        let channel = self.channel_mut(to);
        let Some(delay) = network.draw_stream_delay(from, to, &mut ctx.rng) else {
            channel.waiting.push_front(bytes);
            ctx.schedule_on_connection(
                ctx.now + RETRANSMIT_DELAY,
                ConnectionEvent::Retransmit { connection: id, to },
            );
            return false;
        };
        if network.draw_corruption(from, to, &mut ctx.rng) {
            corrupt_packet(ctx, &mut bytes);
        }
        channel.last_arrival = channel.last_arrival.max(ctx.now + ctx.draw_delay() + delay);
        ctx.schedule_on_connection(
            channel.last_arrival,
            ConnectionEvent::Packet {
                connection: id,
                at: to,
                bytes,
            },
        );
        true
    }
}

/// Flips a bit, or truncates the packet.
fn corrupt_packet(ctx: &mut Context, bytes: &mut Vec<u8>) {
    let at = ctx.rng.random_range(0..8 * bytes.len().max(1));
    if ctx.rng.random_range(0..8) == 0 {
        bytes.truncate(at / 8);
    } else if let Some(byte) = bytes.get_mut(at / 8) {
        *byte ^= 1 << (at % 8);
    }
}
