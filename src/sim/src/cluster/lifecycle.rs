//! Starts, stops and upgrades of processes, and their membership in the cluster.

use std::time::Duration;

use leasehold_driver::messages::Input;
use leasehold_exchange::packet::{SUPPORTED_VERSIONS, Version};
use leasehold_format::model::ids::{Incarnation, NodeId};
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::members::MemberState;
use leasehold_metadata::catalog::timings::Waits;
use leasehold_scenario::{Operation, Process, ProcessSelector};

use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, Event};
use crate::cluster::process::{PlannedRestart, report_interval};

impl Cluster {
    pub(super) fn start_node(&mut self, index: usize) {
        if self.nodes[index].id().is_some() || !self.is_member(index) {
            return;
        }
        if self.ctx.scenario.world_rules().elects_any_replica {
            // A leader is elected when it is looked up, which must happen while this node is still
            // down.
            for group in self.catalog.groups().collect::<Vec<_>>() {
                self.leader(group);
            }
        }
        if self.progress.crashed.remove(&self.nodes[index].name) {
            self.progress_changes += 1;
        }
        let mut id = self.ctx.draw_node_id();
        let node = &mut self.nodes[index];
        match node.given_up_id.take() {
            Some(previous) => id = previous.next_in_process(id.halves().1),
            None => node.restarted_at = Some(self.ctx.now),
        }
        let incarnation = node.start(&self.ctx, id, self.catalog.record().identity.id);
        if !node.uses_push() {
            node.join(&mut self.ctx, id);
        }
        self.ctx.emit(ClusterEvent::NodeUp(incarnation));
        if let Some(batch) = self.store.latest().cloned() {
            self.stream_to_node(index, batch);
        }
        self.step_connected_node(index, |_, _| {});
        if let Some(driver) = self.voters.driver_on(index) {
            self.start_driver(driver);
        }
    }

    /// Stops a node as an injected fault.
    pub(super) fn crash_node(&mut self, index: usize) {
        self.nodes[index].stops += u64::from(self.nodes[index].id().is_some());
        self.stop_node(index);
    }

    pub(super) fn stop_node(&mut self, index: usize) {
        let Some(id) = self.nodes[index].id() else {
            return;
        };

        let node = Process::Node(index);
        self.close_connections(node);
        self.network.reset_stream(node);
        self.nodes[index].stop(&mut self.ctx, id);
        self.changed_nodes.push(index);
        if let Some(driver) = self.voters.driver_on(index) {
            self.stop_driver(driver);
            self.drivers[driver].has_failed = false;
        }
    }

    /// Pauses a node as an injected fault, with the driver that runs on it.
    pub(super) fn pause_node(&mut self, index: usize, duration: Duration) {
        self.nodes[index].stops += 1;
        self.pause(Process::Node(index), duration);
        if let Some(driver) = self.voters.driver_on(index) {
            self.pause(Process::Driver(driver), duration);
        }
    }

    /// Adds a node to the topology, if it can be reached.
    pub(super) fn on_node_joined(&mut self, index: usize, id: NodeId) {
        let node = &mut self.nodes[index];
        if !node.on_joined(self.ctx.now, &self.network) {
            return;
        }
        let name = node.name.clone();
        self.topology.add_node(Incarnation { name, id });
        self.publish_topology();
    }

    /// Removes a node from the topology.
    pub(super) fn on_node_left(&mut self, index: usize, id: NodeId) {
        let node = &self.nodes[index];
        if self.topology.id_of(&node.name) == Some(id) {
            self.topology.remove_node(&node.name);
            self.publish_topology();
        }
    }

    /// A graceful restart, with another release if one is given. The node leaves the topology, and
    /// stops when it is done with its leases. If the model has no handover, it stops at once.
    pub(super) fn shut_down_node(
        &mut self,
        index: usize,
        downtime: Duration,
        exchange_version: Option<Version>,
    ) {
        let now = self.ctx.now;
        let node = &mut self.nodes[index];
        let exchange_version = exchange_version.unwrap_or(node.exchange_version);
        let Some(id) = node.id() else {
            node.exchange_version = exchange_version;
            return self.ctx.schedule(now + downtime, Event::NodeUp(index));
        };
        node.leaving_since = node.leaving_since.or(Some(now));
        node.restart = Some(PlannedRestart {
            downtime,
            exchange_version,
        });
        self.on_node_left(index, id);
        self.step_connected_node(index, |node, now| node.leave(now));
        if !self.ctx.scenario.rules().hands_over_leases {
            self.crash_node(index);
        }
    }

    /// Schedules the restart of a node as one of several. Returns when the next one may begin.
    pub(super) fn schedule_restart(
        &mut self,
        index: usize,
        at: ClusterTime,
        downtime: Duration,
        exchange_version: Option<Version>,
    ) -> ClusterTime {
        let timings = &self.ctx.scenario.timings;
        let mut next_at = at + downtime + self.settling_time();
        if self.ctx.scenario.rules().hands_over_leases {
            next_at += timings.lease_interval + timings.max_skew;
            self.ctx.schedule(
                at,
                Event::NodeLeaves {
                    index,
                    downtime,
                    exchange_version,
                },
            );
        } else if let Some(exchange_version) = exchange_version {
            let process = Process::Node(index);
            self.ctx.schedule(
                at,
                Event::Upgraded {
                    process,
                    exchange_version,
                },
            );
            self.ctx.schedule(at + downtime, Event::NodeUp(index));
        } else {
            self.restart_node(index, at - self.ctx.now, downtime);
        }
        next_at
    }

    /// Whether a node is part of the cluster.
    #[doc(hidden)]
    pub fn is_member(&self, index: usize) -> bool {
        let node = &self.nodes[index];
        // If the record has lost a node that runs, that node joins again.
        self.catalog
            .members()
            .get(&node.name)
            .map_or(node.id().is_some(), |state| state != MemberState::Removed)
    }

    /// Indexes of the nodes that are part of the cluster.
    pub(super) fn member_indexes(&self) -> Vec<usize> {
        (0..self.nodes.len())
            .filter(|index| self.is_member(*index))
            .collect()
    }

    /// Removes nodes from the topology that have been unreachable for too long. They join again,
    /// under the same id, when they can be reached.
    pub(super) fn check_membership(&mut self) {
        for index in 0..self.nodes.len() {
            let node = &mut self.nodes[index];
            let (Some(id), false) = (node.id(), node.uses_push()) else {
                continue;
            };
            let is_member = self.topology.id_of(&node.name) == Some(id);
            let ctx = &mut self.ctx;
            let network = &self.network;
            if node.check_membership(ctx, network, id, is_member) {
                self.on_node_left(index, id);
            }
        }
    }

    /// Sends the periodic reports of the nodes that watch the store.
    pub(super) fn send_node_reports(&mut self) {
        self.ctx.schedule(
            self.ctx.now + report_interval(&self.ctx.scenario),
            Event::NodeReports,
        );
        std::mem::swap(&mut self.ctx.rng, &mut self.report_rng);
        for index in 0..self.nodes.len() {
            if let Some(report) = self.nodes[index].report(self.ctx.now) {
                self.send_to_drivers(index, Input::NodeReport(report));
            }
        }
        std::mem::swap(&mut self.ctx.rng, &mut self.report_rng);
    }

    /// Starts a driver, unless it is up or its node is down.
    pub(super) fn start_driver(&mut self, index: usize) {
        let host = self.voters.host_of(index);
        if self.drivers[index].running.is_some()
            || host.is_some_and(|node| self.nodes[node].id().is_none())
        {
            return;
        }
        // The first voter wins the first election with every seed.
        let is_later = index > 0 && !self.had_active_driver && self.voters.host_of(0).is_some();
        let delay = u32::from(is_later) * 2 * self.ctx.scenario.network.max_request();
        self.network.reset_stream(Process::Driver(index));
        let driver = &mut self.drivers[index];
        driver.start(
            &self.ctx,
            self.first_catalog.clone(),
            !self.had_active_driver,
        );
        driver.schedule_first_inputs(&mut self.ctx, &self.topology, delay);
    }

    pub(super) fn stop_driver(&mut self, index: usize) {
        let Some(driver) = &self.drivers[index].running else {
            return;
        };
        self.stopped_traffic.merge(&driver.endpoint().counts());
        self.close_connections(Process::Driver(index));
        self.network.reset_stream(Process::Driver(index));
        self.drivers[index].stop(&mut self.ctx);
        self.fail_commands(index);
    }

    /// Stops a driver, and starts it again after its downtime.
    pub(super) fn restart_driver(&mut self, index: usize, downtime: Duration) {
        self.stop_driver(index);
        let up_at = self.ctx.now + downtime;
        self.ctx.schedule(up_at, Event::DriverUp(index));
    }

    /// Stops a driver and the node that it runs on, if there is one. Starts them again after the
    /// downtime.
    pub(super) fn restart_driver_with_host(&mut self, index: usize, downtime: Duration) {
        match self.voters.host_of(index) {
            Some(node) => self.restart_node(node, Duration::ZERO, downtime),
            None => self.restart_driver(index, downtime),
        }
    }

    /// Schedules a restart of the drivers and then of the nodes, one after the other, with another
    /// release. That is the order of docs/OPERATIONS.md.
    ///
    /// Each waits until the previous process works again, and each driver also until another one
    /// could take over. Returns when the last process works again.
    pub(super) fn rolling_upgrade(
        &mut self,
        operation: &Operation,
        target: ProcessSelector,
    ) -> ClusterTime {
        let exchange_version = operation.version.unwrap_or(SUPPORTED_VERSIONS.max);
        let downtime = operation.down();
        let timings = self.ctx.scenario.timings;
        let mut at = self.ctx.now;
        // The first node that stops after a driver has to outlast its wait for lost leases.
        let mut driver_wait = Duration::ZERO;
        for index in 0..self.drivers.len() {
            let process = Process::Driver(index);
            if target.covers(process) {
                self.ctx.schedule(
                    at,
                    Event::Upgraded {
                        process,
                        exchange_version,
                    },
                );
                self.ctx.schedule(at + downtime, Event::DriverUp(index));
                at = at + downtime + self.settling_time() + timings.takeover;
                driver_wait = Waits::of(timings).expiry();
            }
        }
        for index in self.member_indexes() {
            if target.covers(Process::Node(index)) {
                at = self.schedule_restart(index, at, downtime, Some(exchange_version));
                at += std::mem::take(&mut driver_wait);
            }
        }
        at
    }

    /// Stops a process whose next start is with another release.
    pub(super) fn upgrade(&mut self, process: Process, exchange_version: Version) {
        if self.healed_at.is_some() {
            return;
        }
        match process {
            Process::Node(index) => {
                self.crash_node(index);
                self.nodes[index].exchange_version = exchange_version;
            }
            Process::Driver(index) => {
                self.stop_driver(index);
                self.drivers[index].exchange_version = exchange_version;
            }
            Process::Store => {}
        }
    }

    /// Time after its start until a node may have been granted leases.
    pub(super) fn settling_time(&self) -> Duration {
        let scenario = &self.ctx.scenario;
        scenario.failures.join + 2 * scenario.timings.tick
    }
}
