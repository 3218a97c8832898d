//! Starts, stops and upgrades of processes, and their membership in the cluster.

use std::sync::Arc;

use crate::cluster::Cluster;
use crate::cluster::context::{MICROS_PER_MILLI, Micros, micros};
use crate::cluster::event::{ClusterEvent, Event};
use crate::cluster::scenario::{Operation, Process, ProcessSelector};
use crate::model::ids::{Incarnation, NodeId};
use crate::model::topology::{Assignments, ReaderVersion};
use crate::placement::messages::Input;

/// Time between two reports of a node to the active drivers.
const NODE_REPORT_INTERVAL: Micros = 1_000 * MICROS_PER_MILLI;

impl Cluster {
    pub(super) fn start_node(&mut self, index: usize) {
        if self.nodes[index].running.is_some() || self.has_external_nodes() {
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
        node.join(&mut self.ctx, id);
        self.ctx.emit(ClusterEvent::NodeUp(incarnation));
        if let Some(batch) = self.store.latest().cloned() {
            self.stream_to_node(index, batch);
        }
        self.connect_to_drivers(index);
    }

    pub(super) fn stop_node(&mut self, index: usize) {
        let Some(id) = self.nodes[index].id() else {
            return;
        };
        if self.has_external_nodes() {
            return;
        }
        let node = Process::Node(index);
        (self.connections).close_all(&mut self.ctx, &self.network, node);
        self.network.reset_stream(node);
        self.nodes[index].stop(&mut self.ctx, id);
    }

    /// Adds a node to the topology, if it can be reached.
    pub(super) fn on_node_joined(&mut self, index: usize, id: NodeId) {
        let node = &mut self.nodes[index];
        if !node.on_joined(self.ctx.now, &self.network, &self.connections) {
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
            self.topology.remove_node(&node.name);
            let away_since = node.away_since().unwrap_or(self.ctx.now);
            self.publish_topology();
            let election = self.ctx.scenario.failures.election_ms * MICROS_PER_MILLI;
            let elected_at = self.ctx.now.max(away_since + election);
            self.ctx.schedule(elected_at, Event::LeadersElected);
        }
    }

    /// A node is about to stop: it leaves the topology, and serves until its leases expire.
    pub(super) fn start_leaving(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.leaving_since = node.leaving_since.or(Some(self.ctx.now));
        if let Some(id) = node.id() {
            self.on_node_left(index, id);
        }
    }

    /// Removes nodes from the topology that have been unreachable for too long. They join again, under the
    /// same id, when they can be reached.
    pub(super) fn check_membership(&mut self) {
        for index in 0..self.nodes.len() {
            let node = &mut self.nodes[index];
            let Some(id) = node.id() else { continue };
            let is_member = self.topology.id_of(&node.name) == Some(id);
            let (ctx, network) = (&mut self.ctx, &self.network);
            if node.check_membership(ctx, network, &self.connections, id, is_member) {
                self.on_node_left(index, id);
            }
        }
    }

    /// Sends the reports of all nodes to the active drivers.
    pub(super) fn send_node_reports(&mut self) {
        let next = self.ctx.now + NODE_REPORT_INTERVAL;
        self.ctx.schedule(next, Event::NodeReports);
        std::mem::swap(&mut self.ctx.rng, &mut self.report_rng);
        for index in 0..self.nodes.len() {
            let node = &self.nodes[index];
            let report = node.report(self.ctx.now, &self.network, &self.connections);
            if let Some(report) = report {
                self.send_to_active_drivers(index, Input::NodeReport(report));
            }
        }
        std::mem::swap(&mut self.ctx.rng, &mut self.report_rng);
    }

    pub(super) fn start_driver(&mut self, index: usize, assignments: Arc<Assignments>) {
        self.network.reset_stream(Process::Driver(index));
        let driver = &mut self.drivers[index];
        (self.connections).set_release(&self.ctx.scenario, index, driver.reader_version);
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
        if self.drivers[index].running.is_none() {
            return;
        }
        let (process, driver) = (Process::Driver(index), &mut self.drivers[index]);
        (self.connections).close_all(&mut self.ctx, &self.network, process);
        self.connections.reset_endpoint(index);
        self.network.reset_stream(process);
        driver.stop(&mut self.ctx);
        // The endpoint may also serve an active driver in another process.
        self.update_endpoint_role(index);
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
