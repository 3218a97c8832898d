//! Handles the messages of nodes, and tells the placement driver which nodes are up.

use leasehold_exchange::connection::CloseReason;
use leasehold_exchange::endpoint::{ConnectionId, Endpoint};
use leasehold_exchange::message::{Heartbeat, NodeMessage};
use leasehold_format::model::ids::Incarnation;
use leasehold_format::model::time::LocalTime;
use leasehold_metadata::catalog::members::{MAX_NODES, MemberState};

use crate::clock::ClockState;
use crate::driver::{Driver, DriverClocks, DriverOutput};
use crate::messages::Input;

impl Driver {
    pub(super) fn on_connected(
        &mut self,
        clocks: DriverClocks,
        id: ConnectionId,
        allowed_names: Option<Vec<String>>,
    ) {
        let time = self.cluster_time(clocks.wall_clock);
        self.endpoint.add_connection(clocks.monotonic, time, id);
        if let Some(names) = allowed_names {
            self.endpoint.set_allowed_names(id, names);
        }
        self.ready_connections.push(id);
    }

    pub(super) fn on_received(
        &mut self,
        clocks: DriverClocks,
        id: ConnectionId,
        bytes: &[u8],
        out: &mut Vec<DriverOutput>,
    ) {
        let node_of = |endpoint: &Endpoint| Some(endpoint.peer(id)?.node.clone());
        let known = node_of(&self.endpoint);
        let mut messages = std::mem::take(&mut self.received);
        self.endpoint
            .receive(clocks.monotonic, id, bytes, &mut messages);
        self.ready_connections.push(id);
        // A node knows a later generation of the cluster, so this driver runs on an outdated store.
        // The endpoint refuses all nodes then, and each connection has to send that refusal. See
        // the test `driver_refuses_all_nodes_only_while_one_of_a_later_generation_connects`.
        if self.endpoint.check_generation().is_err() {
            self.ready_connections.extend(self.endpoint.connections());
        }
        // The received messages are handled even if the last of them has closed the connection. A
        // stopping node sends its Done just before it closes, and the handover of its leases waits
        // for that Done.
        let Some(node) = known.or_else(|| node_of(&self.endpoint)) else {
            return;
        };
        for message in messages.drain(..) {
            match message {
                // A new node has connected, but the driver already knows as many nodes as a cluster
                // can have.
                NodeMessage::Hello(_)
                    if self.members().len() >= MAX_NODES
                        && !self.members().contains_key(&node.name) =>
                {
                    return self
                        .endpoint
                        .refuse(id, &format!("a cluster has at most {MAX_NODES} nodes"));
                }
                // If this node was already connected, the endpoint has just closed its old
                // connection, which has no peer any more. The caller only checks whether to close a
                // socket after a `DriverOutput::Transmit`, so each connection without a peer gets
                // one.
                NodeMessage::Hello(_) => self.ready_connections.extend(
                    self.endpoint
                        .connections()
                        .filter(|id| self.endpoint.peer(*id).is_none()),
                ),
                // Several heartbeats have arrived together, and an earlier one has made the driver
                // correct its clock. This heartbeat is ignored. It has a measurement of the
                // driver's clock from before the correction, which would be mistaken for a new one.
                NodeMessage::Heartbeat(_)
                    if matches!(self.endpoint.close_reason(id), Some(CloseReason::ClockSet)) => {}
                NodeMessage::Heartbeat(heartbeat) => {
                    self.on_heartbeat(clocks, &node, &heartbeat, out);
                }
                NodeMessage::OfferAnswers(answers) => {
                    self.step_placement(clocks, Input::Answers(answers), out);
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
        self.received = messages;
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
        // An operator has removed this node from the cluster, but its process is still connected.
        // Its heartbeats must not make it count as up again. The scenario
        // `lapse-below-a-millisecond` reaches this.
        if self.catalog.members().of(&node.name) == MemberState::Removed {
            return;
        }
        // Nodes only get batches that were stored. So cluster time has reached the timestamp of
        // this node's batch, even if the store has lost that batch since. If the driver's clock is
        // far behind that timestamp, it is wrong.
        self.clock.record_stored(status.leases.batch_time);
        let is_leaving = self
            .membership
            .record_heartbeat(clocks.monotonic, node, status);
        self.report_membership(clocks, out);
        if status.is_service_down != self.placement.is_service_down(node.id) {
            self.step_placement(
                clocks,
                Input::ServiceDown(node.id, status.is_service_down),
                out,
            );
            self.review_members(clocks);
        }
        // With an `Input::NodeReport`, the placement driver compares the node's clock with its own.
        // A standby whose own clock may be wrong would blame the node for the difference, so such a
        // standby only records that the node is alive.
        let can_judge = self.clock.state == ClockState::Right || self.placement.role().is_active();
        match status.to_report(node.id) {
            Some(mut report) if can_judge => {
                report.is_leaving = is_leaving;
                self.step_placement(clocks, Input::NodeReport(report), out);
            }
            _ if status.sent.is_some() => self.placement.record_heartbeat(node.id, &status.leases),
            _ => self
                .placement
                .record_leases_without_time(node.id, &status.leases),
        }
    }

    /// Drops what the driver knows of nodes that the cluster record lists as removed, or as
    /// forgotten after a long downtime. If a removed node is still connected, the active driver
    /// tells its process to end.
    pub(super) fn drop_former_members(&mut self, now: LocalTime) {
        // An operator may have added a removed node again through another driver, and this driver
        // may not have read that change yet. So it only tells a removed node to end if the node
        // connected before the last read of the cluster record.
        let read_at = if self.config.has_other_drivers {
            self.record.read_at
        } else {
            now
        };
        for (name, state) in self.catalog.members().iter() {
            if !matches!(state, MemberState::Removed | MemberState::Forgotten) {
                continue;
            }
            let member = self.members().get(name).copied();
            if state == MemberState::Removed {
                if self.placement.role().is_active() {
                    self.ready_connections.extend(self.endpoint.dismiss_removed(
                        name,
                        member.map(|member| member.id),
                        read_at,
                    ));
                }
                self.membership.remove(now, name);
            }
            if member.is_none_or(|member| !member.is_up) && self.endpoint.forget(name) {
                self.membership.remove(now, name);
            }
        }
    }

    /// Outputs the nodes that have come up or gone down since the last call, and gives the
    /// placement driver the new topology.
    pub(super) fn report_membership(&mut self, clocks: DriverClocks, out: &mut Vec<DriverOutput>) {
        let changes = self.membership.take_changes();
        if !changes.is_empty() {
            out.extend(changes.into_iter().map(|(node, is_up)| {
                if is_up {
                    DriverOutput::NodeUp(node)
                } else {
                    DriverOutput::NodeDown(node)
                }
            }));
            self.update_topology(clocks, out);
            self.poll_record(clocks.coarse_now());
        }
    }

    pub(super) fn update_topology(&mut self, clocks: DriverClocks, out: &mut Vec<DriverOutput>) {
        self.topology = self.watchers.clone();
        for (name, member) in self.membership.members().iter() {
            let (name, id) = (name.clone(), member.id);
            if member.is_up {
                self.topology.add_node(Incarnation { name, id });
            } else if member.is_leaving {
                self.topology.set_leaving(Incarnation { name, id });
            }
        }
        out.push(DriverOutput::Topology(self.topology.clone()));
        self.check_clock(clocks, out);
        self.step_placement(clocks, Input::Topology(self.topology.clone().into()), out);
        self.review_members(clocks);
    }
}
