//! Does for simulated drivers and nodes what the socket code does for real ones. It opens and
//! closes connections, passes arriving bytes to the state machines, takes the packets that they
//! want to send, and sets their timers.
//!
//! In the model `leasehold`, every offer, answer and renewal between a driver and a node passes
//! through here. `connections.rs` simulates the way from one end to the other.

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
        // If the sender has stopped sending because the connection was full, for example behind a
        // blocked link, wake it as soon as possible. See the scenario `update-blocked-halfway`.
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

    /// Closes the end of a connection at the process `at`, and tells that process about it.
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

    /// Sends the packets that a driver has for one connection, until the connection is full. Then
    /// closes the connection if the driver asks for that, or else sets the timer for the next call.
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

    /// Runs `call` on a node, with the time of the node's monotonic clock, and then does everything
    /// that the node asks for. This function opens the node's connections, sends its packets, sets
    /// its timer, reports its events, and stops the node if it has finished a planned stop or has
    /// failed.
    ///
    /// Does nothing if the node is down, or if it watches the store instead of having connections.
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
            for (driver, bytes) in close_and_take_packets(node, self.drivers.len(), now, wall_clock)
            {
                if let Some(id) = self.connections.at_node(index, driver) {
                    self.connections
                        .send(&mut self.ctx, &self.network, id, at, bytes);
                }
            }
        }
        let mut opened = Vec::new();
        while let Some(driver) = node.poll_connect(now) {
            let to = Process::Driver(driver);
            // During a `wrong-store` fault, a driver of another cluster or generation answers at
            // this address. The node must reject it, and the checker reports a violation if it does
            // not. See the test `cluster_recovers_from_a_wrong_store_and_in_a_new_generation`.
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
                // A node can connect to a paused driver, but the driver must not handle the
                // connection before its pause ends, or it could send a heartbeat while it is
                // paused. So the new connection is queued as an event, which waits until the driver
                // resumes. See the scenario `frozen-driver-accepts-nothing`.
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
        // After its wall clock has jumped forward, a node treats its leases as expired until it has
        // measured the driver's time again. If `call` has completed that measurement, the node
        // serves again, although it has no new leases. So mark the node for an update of `serving`,
        // or the outage would seem to last until the next periodic update. See the test
        // `step_of_a_clock_interrupts_a_node_only_until_it_has_measured_the_time`.
        if self.serving.holds_expired_leases(index) {
            self.changed_nodes.push(index);
        }
        if has_left {
            self.end_node_process(index);
        } else if has_failed {
            // The node can't continue under its id, for example because cluster time went back. It
            // starts again at once with a new id. If the failure is one after which the whole
            // process must exit (`Node::end` returns `Some`), this counts as a restart of the
            // process. Otherwise `given_up_id` records that the same process goes on. See the
            // scenario `single-driver-sets-clock-back`.
            self.end_node_process(index);
            self.nodes[index].has_failed = true;
            self.nodes[index].given_up_id = given_up_id;
            self.ctx.schedule(self.ctx.now, Event::NodeUp(index));
        }
    }

    /// Wakes a node at the time `when`, unless it will be woken earlier anyway. The timer is at
    /// least a millisecond away, so that simulated time always advances.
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
            // The node is the successor in a handover, and a real program would now prepare to
            // serve these groups. In the simulation there is nothing to prepare, and the node sends
            // Ready by itself.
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

/// Closes a node that has finished a planned stop. Returns the last bytes that the node sends to
/// each driver, keyed by the driver's index. The packets for one driver are joined into one piece,
/// because a real socket usually delivers them together.
fn close_and_take_packets(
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
