//! Simulated TCP connections between a [`Driver`](leasehold_driver::Driver) and a
//! [`Node`](leasehold_node::Node). They carry the offers, the answers, the leases and the
//! heartbeats as encoded packets. This file only transports the bytes, and `packets.rs` passes them
//! to the processes.
//!
//! A connection delivers packets in order until it is closed. As with a socket buffer, only a
//! limited number of bytes can be under way in each direction, and a sender has to wait when there
//! is no *room* for more. Each end is closed separately, so one process can still use a connection
//! that the other has closed.

use std::collections::VecDeque;

use indexmap::IndexMap;
use leasehold_exchange::endpoint::ConnectionId;
use leasehold_format::model::time::{ClusterTime, MILLISECOND};
use leasehold_scenario::{Process, RETRANSMIT_DELAY};
use rand::RngExt;
use rustc_hash::FxBuildHasher;

use crate::cluster::context::Context;
use crate::cluster::event::ConnectionEvent;
use crate::cluster::network::Network;

/// All connections between nodes and drivers that are still open at one end or at both.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    connections: IndexMap<ConnectionId, Connection, FxBuildHasher>,
    /// The connections that are open at the node's end, by index of the node and of the driver.
    at_nodes: IndexMap<(usize, usize), ConnectionId, FxBuildHasher>,
    last_id: ConnectionId,
}

#[derive(Debug)]
struct Connection {
    driver: usize,
    node: usize,
    to_node: Channel,
    to_driver: Channel,
    /// The time of the latest [`ConnectionEvent::DriverTimer`] that was scheduled for this
    /// connection.
    timer_at: Option<ClusterTime>,
}

/// One direction of a connection.
#[derive(Debug, Default)]
struct Channel {
    /// The arrival time of the last packet that was sent. Later packets don't arrive before it,
    /// which keeps them in order.
    last_arrival: ClusterTime,
    /// Number of bytes that were sent and have not arrived.
    in_flight: usize,
    /// Packets that could not be sent because a fault blocks the network link. They are sent in
    /// this order once the link works again.
    waiting: VecDeque<Vec<u8>>,
    /// Whether the sender must be woken when the next packet arrives, even if the channel has room
    /// by then.
    ///
    /// A sender stops sending when too many of its packets are in `waiting`. Once the link works
    /// again, [`Connections::retransmit`] empties `waiting` without involving the sender. It sets
    /// this flag if the channel had no room before, so that the sender learns that it can go on.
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
        let id = self.unused_id();
        let connection = Connection {
            driver,
            node,
            to_node: Channel::default(),
            to_driver: Channel::default(),
            timer_at: None,
        };
        self.connections.insert(id, connection);
        self.at_nodes.insert((node, driver), id);
        id
    }

    /// Reserves an id for a connection whose bytes bypass the simulated network. The `zombie-node`
    /// fault uses such a connection.
    pub(crate) fn unused_id(&mut self) -> ConnectionId {
        self.last_id += 1;
        self.last_id
    }

    /// The connection from a node to a driver, unless the node has closed it.
    pub(crate) fn at_node(&self, node: usize, driver: usize) -> Option<ConnectionId> {
        self.at_nodes.get(&(node, driver)).copied()
    }

    /// Returns the indexes of a connection's node and driver, or `None` if the process `at` has
    /// closed its end.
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
            let ends = [
                Process::Node(connection.node),
                Process::Driver(connection.driver),
            ];
            ends.contains(&process) && !connection.channel(process).is_closed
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

    /// Whether the connection can take another packet from the process `from`. It can't if too many
    /// bytes from that process have not arrived yet, or if too many of its packets wait for a
    /// blocked link.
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

    /// Records that `bytes` bytes have arrived at the process `at`. If the process at the other end
    /// had to stop sending because the connection was full, returns that process. The caller must
    /// wake it, so that it goes on sending.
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

    /// Tries again to send the packets that wait for a blocked link. If the link is still blocked,
    /// another attempt is scheduled.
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

    /// Closes the end of a connection at the process `at`. The process at the other end notices
    /// this after it has received the packets that are under way. If a fault blocks the link, or
    /// earlier packets still wait to be sent again, that process never gets the close, and has to
    /// rely on its own time-out.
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
            self.at_nodes
                .swap_remove(&(connection.node, connection.driver));
        }
        connection.channel_mut(at).is_closed = true;
        let peer = connection.peer(at);
        let channel = connection.channel(peer);
        if channel.is_closed {
            self.connections.shift_remove(&id);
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

    /// Wakes the driver at the time `when`, to send packets on this connection and check its
    /// time-outs. Does nothing if the driver will be woken earlier anyway. The timer is at least a
    /// millisecond away, so that simulated time always advances.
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

    /// Schedules the arrival of a packet. Returns false if the link is blocked, in which case the
    /// packet waits for the next attempt.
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
            // The link is blocked, for example by a `cut`. As in TCP, the packet is not lost: it
            // stays first in line and is sent again. See the test
            // `short_connection_loss_costs_no_lease_and_long_loss_times_out_on_both_sides`.
            channel.waiting.push_front(bytes);
            ctx.schedule_on_connection(
                ctx.now + RETRANSMIT_DELAY,
                ConnectionEvent::Retransmit { connection: id, to },
            );
            return false;
        };
        if network.draw_corruption(from, to, &mut ctx.rng) {
            // A `corrupt-packets` fault hits this packet, and the receiver has to detect the
            // damage. See the test `corrupted_packets_are_detected_and_the_node_reconnects`.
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

/// Damages a packet for the `corrupt-packets` fault. In 7 of 8 cases one bit is flipped, and
/// otherwise the packet is cut short.
fn corrupt_packet(ctx: &mut Context, bytes: &mut Vec<u8>) {
    let at = ctx.rng.random_range(0..8 * bytes.len().max(1));
    if ctx.rng.random_range(0..8) == 0 {
        bytes.truncate(at / 8);
    } else if let Some(byte) = bytes.get_mut(at / 8) {
        *byte ^= 1 << (at % 8);
    }
}
