//! Starts, stops and upgrades nodes and drivers. A node that crashes leaves its leases to expire. A
//! node that is stopped as planned hands them over first, if the model has handovers.
//!
//! For the model `ignite-3`, this file also simulates the *membership service*. It notices after a
//! delay that a node has started or is unreachable, and sends the drivers the *topology*, which is
//! the list of the nodes that are up. In the model `leasehold`, the drivers find that out from
//! their connections.
//!
//! In `ignite-3`, the store also stops and starts with the nodes that are its voters.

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
    /// Starts a node under a new id, with the driver that runs on it, if any. Does nothing if the
    /// node is up or was removed from the cluster.
    pub(super) fn start_node(&mut self, index: usize) {
        if self.nodes[index].id().is_some() || !self.is_member(index) {
            return;
        }
        if self.ctx.scenario.world_rules().elects_any_replica {
            // The simulator only replaces the Raft leader of a group when `leader` is called for
            // that group while the leader is away. So call it for all groups while this node is
            // still down. Otherwise the node would go on leading its groups as if it had never been
            // away.
            for group in self.catalog.groups().collect::<Vec<_>>() {
                self.leader(group);
            }
        }
        if self.progress.crashed.remove(&self.nodes[index].name) {
            self.progress_changes += 1;
        }
        let mut id = self.ctx.draw_node_id();
        let node = &mut self.nodes[index];
        // A node that can't continue under its id, for example because cluster time went back,
        // gives up its leases and takes a new id while its process keeps running. The new id then
        // shares one half with the old id, so drivers can tell that the process has not restarted.
        // The scenario `single-driver-sets-clock-back` reaches this.
        match node.given_up_id.take() {
            Some(previous) => id = previous.next_in_process(id.halves().1),
            None => node.restarted_at = Some(self.ctx.now),
        }
        let incarnation = node.start(&self.ctx, id, self.catalog.record().identity.id);
        if !node.uses_push {
            node.join(&mut self.ctx, id);
        }
        self.ctx.emit(ClusterEvent::NodeUp(incarnation));
        if let Some(batch) = self.store.latest.clone() {
            self.stream_to_node(index, batch);
        }
        self.step_connected_node(index, |_, _| {});
        if let Some(driver) = self.voters.driver_on(index) {
            self.start_driver(driver);
        }
    }

    /// Stops a node at once, and counts that as an injected fault. `check/fault_model/mod.rs`
    /// notices that the node's counter `stops` has grown, and then allows an outage within the
    /// budget of a crash.
    pub(super) fn crash_node(&mut self, index: usize) {
        self.nodes[index].stops += u64::from(self.nodes[index].id().is_some());
        self.end_node_process(index);
    }

    /// Stops a node at once, with the driver that runs on it, if any. Unlike [`Self::crash_node`],
    /// this does not count as an injected fault.
    pub(super) fn end_node_process(&mut self, index: usize) {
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

    /// Tells the drivers that a node is up, unless the node has become unreachable since it
    /// started. This simulates Ignite's membership service, from which the drivers of the model
    /// `ignite-3` get their topology.
    pub(super) fn on_node_joined(&mut self, index: usize, id: NodeId) {
        let node = &mut self.nodes[index];
        if !node.on_joined(self.ctx.now, &self.network) {
            return;
        }
        let name = node.name.clone();
        self.topology.add_node(Incarnation { name, id });
        self.publish_topology();
    }

    /// Tells the drivers that a node is down, as Ignite's membership service would. Does nothing if
    /// that service does not list the node under this id, for example because the node has already
    /// joined again under a new one.
    pub(super) fn on_node_left(&mut self, index: usize, id: NodeId) {
        let node = &self.nodes[index];
        if self.topology.id_of(&node.name) == Some(id) {
            self.topology.remove_node(&node.name);
            self.publish_topology();
        }
    }

    /// Begins a planned restart of a node. The node announces its stop, and keeps running until its
    /// leases have expired and its requests have ended. If the model has no handover, the node
    /// stops at once.
    ///
    /// The node starts again `downtime` after it has stopped. If `exchange_version` is given, the
    /// restarted node supports the exchange up to that version.
    pub(super) fn shut_down_node(
        &mut self,
        index: usize,
        downtime: Duration,
        exchange_version: Option<Version>,
    ) {
        let now = self.ctx.now;
        let node = &mut self.nodes[index];
        let exchange_version = exchange_version.unwrap_or(node.exchange_version);
        // If a fault has already stopped the node, there is nothing to shut down, so only the
        // node's next start is scheduled. The scenario `stalled-node-chosen-again` reaches this.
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

    /// Schedules the restart of one node in a rolling restart or upgrade, at the time `at`. Returns
    /// the time at which the node should be working again, so that the next node may stop.
    pub(super) fn schedule_restart(
        &mut self,
        index: usize,
        at: ClusterTime,
        downtime: Duration,
        exchange_version: Option<Version>,
    ) -> ClusterTime {
        let timings = &self.ctx.scenario.timings;
        let mut next_at = at + downtime + self.startup_time();
        if self.ctx.scenario.rules().hands_over_leases {
            // After announcing its stop, the node keeps running until its leases have expired, so
            // its downtime begins that much later.
            next_at += timings.lease_interval + timings.max_skew;
            let leaves = Event::NodeLeaves {
                index,
                downtime,
                exchange_version,
            };
            self.ctx.schedule(at, leaves);
        } else if let Some(exchange_version) = exchange_version {
            self.schedule_upgrade(Process::Node(index), at, exchange_version);
            self.ctx.schedule(at + downtime, Event::NodeUp(index));
        } else {
            self.restart_node(index, at - self.ctx.now, downtime);
        }
        next_at
    }

    /// Whether the node with this index belongs to the cluster, whether it is up or down. A node
    /// that was removed does not.
    #[doc(hidden)]
    pub fn is_member(&self, index: usize) -> bool {
        let node = &self.nodes[index];
        // If the store has lost the write that added this node, the cluster record does not list
        // the node. A node that is running will join the cluster again, so it still counts as a
        // member.
        self.catalog
            .members()
            .get(&node.name)
            .map_or(node.id().is_some(), |state| state != MemberState::Removed)
    }

    pub(super) fn member_indexes(&self) -> Vec<usize> {
        (0..self.nodes.len())
            .filter(|index| self.is_member(*index))
            .collect()
    }

    /// Simulates how Ignite's membership service, which tells the drivers which nodes are up,
    /// detects failures. This only concerns nodes that watch the store. A node that has been
    /// unreachable for the detection time is removed from the topology. It joins again under the
    /// same id once it is reachable.
    pub(super) fn check_membership(&mut self) {
        for index in 0..self.nodes.len() {
            let node = &mut self.nodes[index];
            let Some(id) = node.watcher_id() else {
                continue;
            };
            let is_member = self.topology.id_of(&node.name) == Some(id);
            if node.check_membership(&mut self.ctx, &self.network, id, is_member) {
                self.on_node_left(index, id);
            }
        }
    }

    /// Lets each node that watches the store send its periodic report to the drivers, and schedules
    /// the next round. The network delays of the reports come from a separate random generator, so
    /// the reports change no other random choice.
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
        // If the drivers run on nodes, as in Ignite, the simulation should always begin with driver
        // 0 as the active one, whatever the seed. The other drivers therefore begin to read the
        // store a little later, so that driver 0 wins the race for the first epoch.
        let drivers_run_on_nodes = self.voters.host_of(0).is_some();
        let starts_later = index > 0 && !self.had_active_driver && drivers_run_on_nodes;
        let delay = u32::from(starts_later) * 2 * self.ctx.scenario.network.max_request();
        self.network.reset_stream(Process::Driver(index));
        let driver = &mut self.drivers[index];
        let is_new_cluster = !self.had_active_driver;
        driver.start(&self.ctx, self.first_catalog.clone(), is_new_cluster);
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

    /// Schedules a rolling upgrade of the processes in `target`. They restart one at a time, first
    /// the drivers and then the nodes, which is the order that docs/OPERATIONS.md recommends.
    ///
    /// Each process is scheduled to stop at the time at which the previous one should work again.
    /// If the previous one is a driver, the takeover time is added. Returns the time at which the
    /// last process should work again.
    pub(super) fn rolling_upgrade(
        &mut self,
        operation: &Operation,
        target: ProcessSelector,
    ) -> ClusterTime {
        let exchange_version = operation.version.unwrap_or(SUPPORTED_VERSIONS.max);
        let downtime = operation.down();
        let timings = self.ctx.scenario.timings;
        let mut at = self.ctx.now;
        // A driver that has just taken over lets no node serve a new lease until all leases that
        // the store might have lost have expired. The first node that is upgraded after the drivers
        // can't hand over its leases during that wait, so it stops late. The second node is
        // therefore delayed by the same wait. See the scenario `upgrade-costs-nothing`.
        let mut driver_wait = Duration::ZERO;
        for index in 0..self.drivers.len() {
            let process = Process::Driver(index);
            if target.covers(process) {
                self.schedule_upgrade(process, at, exchange_version);
                self.ctx.schedule(at + downtime, Event::DriverUp(index));
                at = at + downtime + self.startup_time() + timings.takeover;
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

    fn schedule_upgrade(&mut self, process: Process, at: ClusterTime, exchange_version: Version) {
        let upgraded = Event::Upgraded {
            process,
            exchange_version,
        };
        self.ctx.schedule(at, upgraded);
    }

    /// Stops a process for an upgrade. From its next start on, it supports the exchange up to
    /// `exchange_version`.
    pub(super) fn upgrade(&mut self, process: Process, exchange_version: Version) {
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

    /// The time that a process needs after its start to work again: a node has to join the cluster,
    /// and the driver needs two ticks to grant it leases.
    pub(super) fn startup_time(&self) -> Duration {
        let scenario = &self.ctx.scenario;
        scenario.failures.join + 2 * scenario.timings.tick
    }

    /// In Ignite, the store is a Raft group, and nodes hold back client requests while that group
    /// has no leader. This starts or ends that wait on all nodes, and returns whether it did
    /// either. It also stalls the store for as long as that has no majority. In the model
    /// `leasehold`, nodes never wait for the store.
    pub(super) fn update_wait_for_store(&mut self) -> bool {
        let is_majority_lost = self.is_store_majority_lost();
        self.voters.has_lost_majority |= is_majority_lost;
        if self.store.mailbox.hold(is_majority_lost) {
            self.pause(Process::Store, Duration::ZERO);
        }
        let must_wait = self.voters.is_leader_away(&self.drivers);
        let has_changed = self
            .nodes
            .first()
            .is_some_and(|node| node.waits_for_store != must_wait);
        if has_changed {
            self.nodes
                .iter_mut()
                .for_each(|node| node.waits_for_store = must_wait);
        }
        has_changed
    }

    /// Whether the store runs on the nodes, and lacks a majority of its voters now.
    pub(crate) fn is_store_majority_lost(&self) -> bool {
        self.voters
            .is_majority_lost(&self.ctx.scenario, &self.nodes, &self.network)
    }

    /// Whether the store has lacked a majority of its voters at any time of the run.
    pub(crate) fn has_lost_store_majority(&self) -> bool {
        self.voters.has_lost_majority
    }

    /// The index of the node that a driver runs on, if it runs on one.
    pub(crate) fn host_of_driver(&self, driver: usize) -> Option<usize> {
        self.voters.host_of(driver)
    }
}
