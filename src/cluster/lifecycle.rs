//! Starts, stops and upgrades of processes, and their membership in the cluster.

use std::sync::Arc;

use crate::cluster::Cluster;
use crate::cluster::context::{MICROS_PER_MILLI, Micros, micros};
use crate::cluster::event::{ClusterEvent, Event};
use crate::cluster::process::{REPORT_INTERVAL, node_index};
use crate::cluster::scenario::{Operation, Process, ProcessSelector};
use crate::model::ids::{Incarnation, NodeId};
use crate::model::topology::{Assignments, ReaderVersion};
use crate::placement::messages::Input;

impl Cluster {
    pub(super) fn start_node(&mut self, index: usize) {
        if self.nodes[index].id().is_some() {
            return;
        }
        if self.ctx.scenario.rules().elects_any_replica {
            // A leader is elected when it is looked up, which must happen while this node is still down.
            for group in self.catalog.groups().collect::<Vec<_>>() {
                self.leader(group);
            }
        }
        let id = self.ctx.draw_node_id();
        let node = &mut self.nodes[index];
        let incarnation = node.start(&self.ctx, id);
        if !node.uses_push() {
            node.join(&mut self.ctx, id);
        }
        self.ctx.emit(ClusterEvent::NodeUp(incarnation));
        if let Some(batch) = self.store.latest().cloned() {
            self.stream_to_node(index, batch);
        }
        self.step_connected_node(index, |_, _| {});
    }

    pub(super) fn stop_node(&mut self, index: usize) {
        let Some(id) = self.nodes[index].id() else {
            return;
        };

        let node = Process::Node(index);
        self.close_connections(node);
        self.network.reset_stream(node);
        self.nodes[index].stop(&mut self.ctx, id);
    }

    /// Adds a node to the topology, if it can be reached.
    pub(super) fn on_node_joined(&mut self, index: usize, id: NodeId) {
        let node = &mut self.nodes[index];
        if !node.on_joined(self.ctx.now, &self.network) {
            return;
        }
        let (name, reader_version) = (node.name.clone(), node.reader_version());
        let previous = self.topology.id_of(&name);
        let has_restarted = previous.is_some_and(|previous| previous != id);
        self.topology
            .add_node(Incarnation { name, id }, reader_version);
        self.publish_topology();
        if has_restarted {
            self.report_leaders();
        }
    }

    /// Removes a node from the topology. The groups that it led elect new leaders.
    pub(super) fn on_node_left(&mut self, index: usize, id: NodeId) {
        let node = &self.nodes[index];
        if self.topology.id_of(&node.name) == Some(id) {
            let name = node.name.clone();
            self.topology.remove_node(&name);
            self.publish_topology();
            self.report_leaders_after_election(&name);
        }
    }

    /// The groups that a node has led elect new leaders, which then report to the drivers.
    pub(super) fn report_leaders_after_election(&mut self, name: &str) {
        let node = node_index(&self.nodes, name).and_then(|index| self.nodes.get(index));
        let away_since = node
            .and_then(|node| node.away_since())
            .unwrap_or(self.ctx.now);
        let election = self.ctx.scenario.failures.election_ms * MICROS_PER_MILLI;
        self.ctx.schedule(
            self.ctx.now.max(away_since + election),
            Event::LeadersElected,
        );
    }

    /// A node is about to stop: it leaves the topology, and serves until its leases expire.
    pub(super) fn start_leaving(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.leaving_since = node.leaving_since.or(Some(self.ctx.now));
        if let Some(id) = node.id() {
            self.on_node_left(index, id);
        }
        self.step_connected_node(index, |node, _| node.leave());
    }

    /// Removes nodes from the topology that have been unreachable for too long. They join again, under the
    /// same id, when they can be reached.
    pub(super) fn check_membership(&mut self) {
        for index in 0..self.nodes.len() {
            let node = &mut self.nodes[index];
            let (Some(id), false) = (node.id(), node.uses_push()) else {
                continue;
            };
            let is_member = self.topology.id_of(&node.name) == Some(id);
            let (ctx, network) = (&mut self.ctx, &self.network);
            if node.check_membership(ctx, network, id, is_member) {
                self.on_node_left(index, id);
            }
        }
    }

    /// Sends the periodic reports of the nodes that watch the store.
    pub(super) fn send_node_reports(&mut self) {
        self.ctx
            .schedule(self.ctx.now + REPORT_INTERVAL, Event::NodeReports);
        for index in 0..self.nodes.len() {
            self.send_node_report(index);
        }
    }

    /// Sends a node's report to all drivers. A standby needs it to know whether it reaches the node.
    pub(super) fn send_node_report(&mut self, index: usize) {
        let Some(report) = self.nodes[index].report(self.ctx.now) else {
            return;
        };
        std::mem::swap(&mut self.ctx.rng, &mut self.report_rng);
        for (number, driver) in self.drivers.iter().enumerate() {
            if driver.is_active()
                || (driver.running.is_some() && self.ctx.scenario.rules().tracks_node_health)
            {
                let event = driver.event(Input::NodeReport(report));
                self.network.send(
                    &mut self.ctx,
                    Process::Node(index),
                    Process::Driver(number),
                    event,
                );
            }
        }
        std::mem::swap(&mut self.ctx.rng, &mut self.report_rng);
    }

    pub(super) fn start_driver(&mut self, index: usize, assignments: Arc<Assignments>) {
        self.network.reset_stream(Process::Driver(index));
        let driver = &mut self.drivers[index];

        driver.start(&self.ctx, assignments);
        // The topology has the driver's release before the driver starts its work, so that other drivers write
        // a format that it can read.
        let previous = self.topology.min_reader_version();
        (self.topology).add_driver(driver.name(), driver.reader_version);
        if self.topology.min_reader_version() != previous {
            self.publish_topology();
        }
        self.drivers[index].schedule_first_inputs(&mut self.ctx, &self.topology);
    }

    pub(super) fn stop_driver(&mut self, index: usize) {
        let Some(driver) = &self.drivers[index].running else {
            return;
        };
        self.stopped_traffic.merge(&driver.endpoint().counts());
        self.close_connections(Process::Driver(index));
        self.network.reset_stream(Process::Driver(index));
        self.drivers[index].stop(&mut self.ctx);
    }

    /// Stops a driver, and starts it again after its downtime.
    pub(super) fn restart_driver(&mut self, index: usize, downtime: Micros) {
        self.stop_driver(index);
        let up_at = self.ctx.now + downtime;
        self.ctx.schedule(up_at, Event::DriverUp(index));
    }

    /// Removes a driver from the topology, unless it has started again.
    pub(super) fn on_driver_left(&mut self, index: usize, generation: u64) {
        let driver = &self.drivers[index];
        if driver.running.is_some() || driver.generation != generation + 1 {
            return;
        }
        let previous = self.topology.min_reader_version();
        self.topology.remove_driver(&driver.name());
        if self.topology.min_reader_version() != previous {
            self.publish_topology();
        }
    }

    /// Schedules a restart of the nodes and then of the drivers, one after the other, with another release.
    ///
    /// Each waits until the previous process works again, and each driver also until another one could take
    /// over. If all drivers were down at once, none could store the leases in a format that the older release
    /// reads.
    pub(super) fn rolling_upgrade(&mut self, operation: &Operation, target: ProcessSelector) {
        let reader_version = operation.reader_version.unwrap_or_default();
        let downtime = micros(operation.down());
        let takeover = self.ctx.scenario.timings.takeover_ms * MICROS_PER_MILLI;
        let mut at = self.ctx.now;
        let nodes = (0..self.nodes.len()).map(|index| (Process::Node(index), Event::NodeUp(index)));
        let drivers =
            (0..self.drivers.len()).map(|index| (Process::Driver(index), Event::DriverUp(index)));
        for (process, restart) in nodes.chain(drivers) {
            if !target.covers(process) {
                continue;
            }
            let stop = Event::Upgraded {
                process,
                reader_version,
            };
            self.ctx.schedule(at, stop);
            self.ctx.schedule(at + downtime, restart);
            at += downtime + self.settling_time();
            if matches!(process, Process::Driver(_)) {
                at += takeover;
            }
        }
    }

    /// Stops a process whose next start is with another release.
    pub(super) fn upgrade(&mut self, process: Process, reader_version: ReaderVersion) {
        if self.healed_at.is_some() {
            return;
        }
        match process {
            Process::Node(index) => {
                self.stop_node(index);
                self.nodes[index].reader_version = reader_version;
            }
            Process::Driver(index) => {
                self.stop_driver(index);
                self.drivers[index].reader_version = reader_version;
            }
            Process::Store => {}
        }
    }

    /// Time after its start until a node may have been granted leases.
    pub(super) fn settling_time(&self) -> Micros {
        let scenario = &self.ctx.scenario;
        (scenario.failures.join_ms + 2 * scenario.timings.tick_ms) * MICROS_PER_MILLI
    }
}
