//! Carries packets between the drivers and nodes that have connections, as sockets do between
//! processes.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_driver::DriverInput;
use leasehold_exchange::endpoint::{ConnectionId, FULL_POLL_INTERVAL};
use leasehold_format::model::time::{ClusterTime, LocalTime, MILLISECOND, WallTime};
use leasehold_node::{Node, NodeOutput};
use leasehold_scenario::Process;

use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, ConnectionEvent, Event};
use crate::cluster::mistakes::follows_stray_driver;

impl Cluster {
    pub(super) fn on_connection_event(&mut self, event: ConnectionEvent) {
        match event {
            ConnectionEvent::NodeTimer { index } => self.step_connected_node(index, Node::tick),
            ConnectionEvent::DriverTimer { connection, driver } => {
                self.transmit_from_driver(driver, connection);
            }
            ConnectionEvent::Accepted { connection, driver } => {
                let at = Process::Driver(driver);
                if self.connections.ends(connection, at).is_some() {
                    self.step_driver(driver, DriverInput::Connected(connection, None));
                }
            }
            ConnectionEvent::Packet {
                connection,
                at,
                bytes,
            } => self.on_packet(connection, at, &bytes),
            ConnectionEvent::Retransmit { connection, to } => {
                self.connections
                    .retransmit(&mut self.ctx, &self.network, connection, to);
            }
            ConnectionEvent::Closed { connection, at } => self.close_connection(connection, at),
        }
    }

    fn on_packet(&mut self, id: ConnectionId, at: Process, bytes: &[u8]) {
        match self.connections.on_arrived(&self.ctx, id, at, bytes.len()) {
            Some(Process::Node(index)) => self.set_node_timer(index, self.ctx.now),
            Some(_) => self
                .connections
                .set_driver_timer(&mut self.ctx, id, ClusterTime::ZERO),
            None => {}
        }
        match (self.connections.ends(id, at), at) {
            (Some((node, driver)), Process::Node(_)) => {
                self.step_connected_node(node, |node, now| node.on_received(now, driver, bytes));
            }
            (Some((_, driver)), _) => self.step_driver(driver, DriverInput::Received(id, bytes)),
            (None, _) => {}
        }
    }

    /// Closes a connection at one end.
    fn close_connection(&mut self, id: ConnectionId, at: Process) {
        let Some((node, driver)) = self.connections.ends(id, at) else {
            return;
        };
        self.connections.close(&mut self.ctx, &self.network, id, at);
        match at {
            Process::Node(_) => {
                self.step_connected_node(node, |node, now| node.on_closed(now, driver));
            }
            _ => self.step_driver(driver, DriverInput::Closed(id)),
        }
    }

    /// Closes the connections of a process that stops.
    pub(super) fn close_connections(&mut self, process: Process) {
        for id in self.connections.at_process(process) {
            self.connections
                .close(&mut self.ctx, &self.network, id, process);
        }
    }

    /// Sends a driver's pending packets, as far as the connection takes them, and sets its timer.
    pub(super) fn transmit_from_driver(&mut self, index: usize, id: ConnectionId) {
        let at = Process::Driver(index);
        let clocks = self.drivers[index].clocks(self.ctx.now);
        let (Some(driver), Some(_)) = (
            &mut self.drivers[index].running,
            self.connections.ends(id, at),
        ) else {
            return;
        };
        let mut has_room = self.connections.has_room(&self.ctx, id, at);
        while has_room && let Some(bytes) = driver.poll_transmit(clocks, id) {
            self.connections
                .send(&mut self.ctx, &self.network, id, at, bytes);
            has_room = self.connections.has_room(&self.ctx, id, at);
        }
        if driver.must_close(clocks, id) {
            return self.close_connection(id, at);
        }
        let next_at = driver.endpoint().next_at(id).filter(|_| has_room);
        let next_at = next_at.map_or(self.ctx.now + FULL_POLL_INTERVAL, |at| {
            self.drivers[index].monotonic.time_of(at, self.ctx.now)
        });
        self.connections
            .set_driver_timer(&mut self.ctx, id, next_at);
    }

    /// Calls a method of a node with its local time, and carries out what follows. Does nothing for
    /// a node that is down or watches the store.
    pub(super) fn step_connected_node(
        &mut self,
        index: usize,
        call: impl FnOnce(&mut Node, LocalTime),
    ) {
        let at = Process::Node(index);
        let monotonic = self.nodes[index].monotonic;
        let wall_clock = self.nodes[index].clock.read(self.ctx.now);
        let Some((node, now)) = self.nodes[index].connected(self.ctx.now) else {
            return;
        };
        call(node, now);
        let has_left = node.has_left(now);
        if has_left {
            for (driver, bytes) in last_bytes(node, self.drivers.len(), now, wall_clock) {
                if let Some(id) = self.connections.at_node(index, driver) {
                    self.connections
                        .send(&mut self.ctx, &self.network, id, at, bytes);
                }
            }
        }
        let mut opened = Vec::new();
        while let Some(driver) = node.poll_connect(now) {
            let to = Process::Driver(driver);
            if self.drivers[driver].running.is_none()
                && self.ctx.now < self.drivers[driver].wrong_store_until
                && follows_stray_driver(&self.ctx, &self.first_catalog, node, now, driver)
            {
                self.ctx.emit(ClusterEvent::StrayDriverFollowed(index));
            }
            if self.drivers[driver].running.is_none()
                || self.network.is_cut(at, to)
                || self.network.is_cut(to, at)
            {
                node.on_closed(now, driver);
            } else {
                node.on_connected(now, driver, None);
                let connection = self.connections.open(index, driver);
                // A paused driver must not run until its pause ends, so it gets an event that waits
                // in its mailbox (`frozen-driver-accepts-nothing.toml`).
                if self.drivers[driver].mailbox.is_paused() {
                    let accepted = ConnectionEvent::Accepted { connection, driver };
                    self.ctx.schedule_on_connection(self.ctx.now, accepted);
                } else {
                    opened.push((driver, connection));
                }
            }
        }
        let mut next_at = LocalTime::MAX;
        for driver in 0..self.drivers.len() {
            let Some(id) = self.connections.at_node(index, driver) else {
                continue;
            };
            let mut has_room = self.connections.has_room(&self.ctx, id, at);
            while has_room && let Some(bytes) = node.poll_transmit(now, wall_clock, driver) {
                self.connections
                    .send(&mut self.ctx, &self.network, id, at, bytes);
                has_room = self.connections.has_room(&self.ctx, id, at);
            }
            if let Some(reason) = node.close_reason(driver) {
                self.ctx.emit(ClusterEvent::Disconnected(
                    node.incarnation().name.clone(),
                    reason.clone(),
                ));
                self.connections.close(&mut self.ctx, &self.network, id, at);
                node.on_closed(now, driver);
            }
            let transmit_at = node.next_transmit_at(driver).filter(|_| has_room);
            next_at = next_at.min(transmit_at.unwrap_or(now + FULL_POLL_INTERVAL));
        }
        let next_at = node.next_tick_at().map_or(next_at, |at| at.min(next_at));
        let outputs = node.take_outputs();
        let has_failed = node.failure().is_some();
        let given_up_id = node.end().is_none().then(|| node.incarnation().id);
        self.set_node_timer(index, monotonic.time_of(next_at, self.ctx.now));
        for (driver, id) in opened {
            self.step_driver(driver, DriverInput::Connected(id, None));
        }
        for output in outputs {
            self.on_connected_node_output(index, output);
        }
        // The node may have measured the time anew, and found that its leases are still valid.
        if self.serving.holds_expired_leases(index) {
            self.changed_nodes.push(index);
        }
        if has_left {
            self.stop_node(index);
        } else if has_failed {
            self.stop_node(index);
            self.nodes[index].has_failed = true;
            self.nodes[index].given_up_id = given_up_id;
            self.ctx.schedule(self.ctx.now, Event::NodeUp(index));
        }
    }

    /// Sets the timer of a node, unless it is due earlier.
    pub(super) fn set_node_timer(&mut self, index: usize, when: ClusterTime) {
        let when = when.max(self.ctx.now + MILLISECOND);
        let node = &mut self.nodes[index];
        if node.timer_at > when || node.timer_at <= self.ctx.now {
            node.timer_at = when;
            self.ctx
                .schedule_on_connection(when, ConnectionEvent::NodeTimer { index });
        }
    }

    fn on_connected_node_output(&mut self, index: usize, output: NodeOutput) {
        match output {
            NodeOutput::TermChanged => self.ctx.emit(ClusterEvent::TermChanged(index)),
            NodeOutput::Applied(update, changes) => {
                self.nodes[index].report_applied(&mut self.ctx, update, &changes);
                self.changed_nodes.push(index);
            }
            // A simulated replica gets ready by itself.
            NodeOutput::Preparing(_) => {}
            NodeOutput::Offered(offer) => self.ctx.emit(ClusterEvent::OfferReceived(index, offer)),
            NodeOutput::Answered(answer) => {
                self.ctx.emit(ClusterEvent::OfferAnswered(index, answer));
            }
            NodeOutput::Stop(stop) => self.ctx.emit(ClusterEvent::StopRequested(stop)),
            NodeOutput::Ready(ready) => self.ctx.emit(ClusterEvent::Ready(ready)),
            NodeOutput::Done(until) => {
                if let Some(id) = self.nodes[index].id() {
                    self.ctx.emit(ClusterEvent::Done(index, id, until));
                }
            }
            NodeOutput::Window(statistics) if self.ctx.scenario.load.requests > 0 => {
                self.report_load(index, Arc::from(statistics));
            }
            NodeOutput::Window(_) => {}
        }
    }
}

/// Ends a node that has left. Returns its last packets for each driver in one piece, as a socket
/// usually delivers them.
fn last_bytes(
    node: &mut Node,
    drivers: usize,
    now: LocalTime,
    wall_clock: WallTime,
) -> BTreeMap<usize, Vec<u8>> {
    let mut bytes = BTreeMap::<_, Vec<_>>::new();
    let mut transmit = |node: &mut Node| {
        for driver in 0..drivers {
            while let Some(packet) = node.poll_transmit(now, wall_clock, driver) {
                bytes.entry(driver).or_default().extend_from_slice(&packet);
            }
        }
    };
    transmit(node);
    node.close("the node has ended");
    transmit(node);
    bytes
}
