//! Runs the drivers, and the nodes that watch the store, and passes their outputs on to the
//! processes that they are for.
//!
//! A driver's requests go to the store from here, and stored revisions come back to the watchers.
//! In the model `ignite-3`, the offers and their answers also pass through here, as single
//! messages. In the model `leasehold` they travel over connections instead, see `packets.rs`.

use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::election::Role;
use leasehold_driver::messages::{DriverEvent, Input, Output};
use leasehold_driver::{DriverInput, DriverOutput};
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, NodeId, NodeName};
use leasehold_format::model::lease::LeaseGranted;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_format::model::tracker::route;
use leasehold_metadata::records::request::StoreRequest;
use leasehold_metadata::records::watch::WatchedRevision;
use leasehold_metastorage::store::Revision;
use leasehold_node::replica::{self, DelayedInputs};
use leasehold_scenario::Process;
use leasehold_sketch::statistics::KeySnapshot;
use rand::RngExt;

use crate::cluster::Cluster;
use crate::cluster::context::Context;
use crate::cluster::event::{ClusterEvent, ClusterOutput, Event};
use crate::cluster::process::{NodeProcess, node_index};

/// A driver halts if it can't read the stored leases. This is the time until the simulator starts
/// it again. It matches `RestartSec` of the systemd units in docs/OPERATIONS.md.
const RESTART_DELAY: Duration = Duration::from_secs(2);

impl Cluster {
    /// Gives a driver an input, and carries out its outputs.
    pub(super) fn step_driver(&mut self, index: usize, input: DriverInput<'_>) {
        let mut step = self.drivers[index].step(&self.ctx, input);
        for output in step.outputs.drain(..) {
            match output {
                DriverOutput::Placement(output) => self.on_driver_output(index, output),
                DriverOutput::Transmit(id) => self.transmit_from_driver(index, id),
                DriverOutput::Topology(topology) => {
                    self.ctx.emit(ClusterEvent::Topology(index, topology));
                }
                DriverOutput::NodeUp(_) | DriverOutput::NodeDown(_) => {}
                DriverOutput::Catalog => {
                    // This driver has a new catalog (tables, nodes and settings). Drivers can
                    // disagree about the catalog, so the simulator updates its own copy from only
                    // one driver. It prefers `writing_driver`, the driver that last became active
                    // or stored a batch. If `writing_driver` is not active any more, the simulator
                    // follows the first active driver. If no driver is active, it follows the first
                    // running driver.
                    let is_followed = if self.drivers[self.writing_driver].is_active() {
                        index == self.writing_driver
                    } else {
                        Some(index) == self.active_or_first_driver()
                    };
                    if is_followed {
                        self.adopt_catalog(index);
                    }
                }
                DriverOutput::Answer(id, answer) => self.on_answer(id, answer),
                DriverOutput::SliceDue => self.drivers[index].schedule_slice(&mut self.ctx),
                DriverOutput::TickDue => {
                    self.drivers[index].schedule_tick_after(&mut self.ctx, Duration::ZERO);
                }
                DriverOutput::Disconnected(node, reason) => {
                    self.ctx.emit(ClusterEvent::Disconnected(node, reason));
                }
                DriverOutput::Clock(state) => {
                    self.ctx.emit(ClusterEvent::DriverClock(index, state));
                }
                DriverOutput::ClockMoved(added) => {
                    self.ctx.emit(ClusterEvent::DriverClockMoved(index, added));
                }
            }
        }
        self.drivers[index].spare_outputs = step.outputs;
        if let Some(downtime) = step.crash {
            // A `crash-driver` fault was waiting for this point in the driver's work. See the test
            // `standby_replaces_a_driver_that_crashes_at_any_step_of_a_write`.
            self.outcomes.on_crash(index, self.fault_shows_by());
            self.restart_driver_with_host(index, downtime);
        } else if matches!(self.drivers[index].role(), Some(Role::Halted)) {
            // The driver has halted because it can't read the stored leases. A real process would
            // exit, and its service manager would start it again. See the test
            // `drivers_halt_and_overwrite_nothing_if_all_reads_are_corrupted`.
            self.restart_driver(index, RESTART_DELAY);
            self.drivers[index].has_failed = true;
        }
    }

    /// Calls `send`, which sends a driver's request to the store, or the store's reply. `is_poll`
    /// says that the request is a driver's periodic read of the cluster record or of the outage
    /// log. The network delay then comes from a separate random generator, so that the number of
    /// these reads changes no other random choice.
    pub(super) fn send_with_rng_for(&mut self, is_poll: bool, send: impl FnOnce(&mut Self)) {
        if !is_poll {
            return send(self);
        }
        std::mem::swap(&mut self.ctx.rng, &mut self.poll_rng);
        send(self);
        std::mem::swap(&mut self.ctx.rng, &mut self.poll_rng);
    }

    fn on_driver_output(&mut self, index: usize, output: Output) {
        match output {
            Output::Store(id, request) => {
                let is_poll = matches!(
                    request,
                    StoreRequest::ReadRecord | StoreRequest::CheckOutages(_)
                );
                self.send_with_rng_for(is_poll, |cluster| {
                    let driver = &mut cluster.drivers[index];
                    driver.send_request(&mut cluster.ctx, &mut cluster.network, id, request);
                });
            }
            Output::Offers(id, offers) => self.offer_leases(index, id, offers),
            // The driver normally sends Prepare as a packet on its connection to the successor. It
            // only returns the message here if that node has no connection, so the message is
            // dropped.
            Output::Prepare(..) => {}
            Output::Event(event) => {
                // A replaced driver can get a very late reply to a read or a batch from before the
                // last takeover. If the cluster followed that driver, it would miss the commands
                // that the active one executes. See the scenario `late-reply-to-replaced-driver`.
                let is_writing_driver = match event {
                    DriverEvent::Active { epoch } => epoch >= self.store.epoch(),
                    DriverEvent::BatchStored { revision, .. } => revision > self.store.epoch(),
                    _ => false,
                };
                if is_writing_driver {
                    self.writing_driver = index;
                    self.adopt_catalog(index);
                }
                if let DriverEvent::Active { epoch } = event {
                    self.voters
                        .on_active(epoch, index, self.drivers[index].incarnation);
                    let is_takeover = std::mem::replace(&mut self.had_active_driver, true);
                    self.progress_changes += 1;
                    // When `leasehold run` continues an earlier run, it starts without network
                    // delays, so that a driver can take over before any lease expires. A driver is
                    // active at this point, so restore the network delays of the scenario.
                    self.ctx.scenario.network = self.ctx.first_scenario.network;
                    for driver in self
                        .drivers
                        .iter_mut()
                        .flat_map(|driver| &mut driver.running)
                    {
                        driver.set_new_cluster(false);
                    }
                    // In Ignite, a driver looks for leases to grant or renew as soon as it has
                    // taken over, so its next tick is due at once.
                    if is_takeover && self.ctx.scenario.rules().store_elects_driver {
                        self.drivers[index].schedule_tick_after(&mut self.ctx, Duration::ZERO);
                    }
                }
                self.explain_outages(index, &event);
                self.ctx.emit(ClusterEvent::Driver(index, event));
            }
        }
    }

    /// Uses the events of a driver to find the causes of the outages that the simulator measures.
    /// The simulator knows exactly when groups were unserved, but not why, so it takes the cause
    /// from the outage records of the active driver.
    fn explain_outages(&mut self, index: usize, event: &DriverEvent) {
        let now = self.ctx.now;
        let outages = &mut self.serving.outages;
        match event {
            DriverEvent::Active { .. } => outages.on_active_driver(index),
            DriverEvent::Outage(estimate) => {
                let driver_time = self.drivers[index].cluster_time(now).unwrap_or(now);
                let ahead = driver_time.signed_duration_since(now);
                for record in outages.on_estimate(index, estimate.clone(), ahead, now) {
                    self.ctx.emit(ClusterEvent::Outage(record));
                }
            }
            _ => {}
        }
    }

    /// Sends offers to a node that watches the store, each in a separate message. They are dropped
    /// if no such node is up under this id.
    fn offer_leases(&mut self, driver: usize, id: NodeId, offers: Vec<LeaseGranted>) {
        let is_receiver = |node: &NodeProcess| node.watcher_id() == Some(id);
        let Some(index) = self.nodes.iter().position(is_receiver) else {
            return;
        };
        let from = Process::Driver(driver);
        let to = Process::Node(index);
        for offer in offers {
            let leader = self.leader(offer.group);
            let inputs = vec![replica::Input::Offered { offer, leader }];
            self.network
                .send(&mut self.ctx, from, to, Event::Node { index, id, inputs });
        }
    }

    /// Handles an offer that was sent while the group's replicas had no Raft leader. Ignite's
    /// driver sends an offer only once, so the receiving node keeps the offer until the election is
    /// over. To simulate that, the offer is queued again until the group has a leader, or until no
    /// election is running any more.
    pub(super) fn keep_offer_during_election(
        &mut self,
        index: usize,
        id: NodeId,
        offer: LeaseGranted,
    ) {
        let election = self.ctx.scenario.failures.election;
        let leader = self.leader(offer.group);
        let ends = self
            .nodes
            .iter()
            .filter_map(|node| Some(node.away_since()? + election));
        let next_end = ends
            .filter(|end| leader.is_none() && *end > self.ctx.now)
            .min();
        let inputs = vec![replica::Input::Offered { offer, leader }];
        match next_end {
            Some(end) => self.ctx.schedule(end, Event::Node { index, id, inputs }),
            None => self.step_node(index, id, inputs),
        }
    }

    /// Gives inputs to a node that watches the store, and carries out the node's outputs. If the
    /// node has connections to the drivers instead, all inputs but `Resign` (the order to give up a
    /// lease) are ignored, because such a node gets its offers in packets.
    pub(super) fn step_node(&mut self, index: usize, id: NodeId, inputs: Vec<replica::Input>) {
        let mut outputs = Vec::new();
        for input in inputs {
            match (self.nodes[index].watching(self.ctx.now), input) {
                (Some((replica, physical)), input) => replica.step(physical, input, &mut outputs),
                (None, replica::Input::Resign(group, candidate)) => {
                    self.step_connected_node(index, |node, now| node.resign(now, group, candidate));
                }
                (None, _) => {}
            }
        }
        let mut answers = Vec::new();
        let mut delayed = DelayedInputs::default();
        for output in outputs {
            match output {
                replica::Output::Answer(answer) => {
                    self.ctx
                        .emit(ClusterEvent::OfferAnswered(index, answer.clone()));
                    answers.push(answer);
                }
                replica::Output::Stop(stop) => {
                    self.ctx.emit(ClusterEvent::StopRequested(stop.clone()));
                    self.send_to_drivers(index, Input::StopProlongation(stop));
                }
                replica::Output::TakeLeadership(group) => {
                    let name = self.nodes[index].name.clone();
                    self.leaders.set(group, name);
                }
                other => delayed.add(other),
            }
        }
        if !answers.is_empty() {
            self.send_to_drivers(index, Input::Answers(answers));
        }
        let node = Process::Node(index);
        let now = self.ctx.now;
        let max_catch_up = self.ctx.scenario.failures.catch_up;
        let draw = |ctx: &mut Context| {
            Duration::from_micros(ctx.rng.random_range(0..=max_catch_up.micros()))
        };
        let catch_up = || self.network.shared_delay(&mut self.ctx, (node, node), draw);
        for (delay, inputs) in delayed.into_lists(catch_up).collect::<Vec<_>>() {
            self.ctx
                .schedule(now + delay, Event::Node { index, id, inputs });
        }
    }

    /// Sends a message from a node to every driver that considers itself active.
    ///
    /// If the drivers run on nodes, as in Ignite, the nodes' periodic reports also go to the
    /// standbys. A standby that takes over after the active driver's node has failed needs that
    /// node's reports to know when it failed.
    pub(super) fn send_to_drivers(&mut self, node: usize, input: Input) {
        for (index, driver) in self.drivers.iter().enumerate() {
            let is_voter = driver.running.is_some() && self.voters.host_of(index).is_some();
            if driver.is_active() || (is_voter && matches!(input, Input::NodeReport(_))) {
                let from = Process::Node(node);
                let to = Process::Driver(index);
                let event = driver.event(input.clone());
                self.network.send(&mut self.ctx, from, to, event);
            }
        }
    }

    /// Sends an event to a process in the ordered stream that the store has to that process. The
    /// event is news from the store, or a change of the topology. `revision` is the revision of the
    /// store that the event reports, if it reports one.
    fn stream(&mut self, to: Process, revision: Option<Revision>, event: Event) {
        let is_store_up = self.store.is_up();
        self.network
            .stream(&mut self.ctx, is_store_up, to, revision, event);
    }

    /// Sends an input to all drivers that are up, in their ordered streams from the store.
    pub(super) fn stream_to_drivers(&mut self, revision: Option<Revision>, input: &Input) {
        for index in 0..self.drivers.len() {
            let driver = &self.drivers[index];
            if driver.running.is_some() {
                let event = driver.event(input.clone());
                self.stream(Process::Driver(index), revision, event);
            }
        }
    }

    /// Sends a stored batch to a node in its ordered stream, if the node is up and watches the
    /// store.
    pub(super) fn stream_to_node(&mut self, index: usize, batch: Arc<LeaseUpdate>) {
        if let Some(id) = self.nodes[index].watcher_id() {
            let revision = Some(batch.revision);
            let event = Event::Watch { index, id, batch };
            self.stream(Process::Node(index), revision, event);
        }
    }

    /// Sends the watch events that were held back while the store was down or a link was blocked.
    pub(super) fn resume_streams(&mut self) {
        if !self.store.is_up() {
            return;
        }
        let store = &self.store;
        // If history compaction has deleted revisions that a watcher has not received yet, the
        // watcher gets the current state instead: a node gets the latest batch, and a driver gets
        // the epoch. See the test `watchers_behind_a_compaction_reread_the_leases`.
        let reread = |to| match to {
            Process::Store => None,
            Process::Node(index) => Some(Event::Watch {
                index,
                id: self.nodes.get(index)?.id()?,
                batch: store.latest.clone()?,
            }),
            Process::Driver(index) => Some(self.drivers.get(index)?.event(Input::Observed {
                epoch: Some(store.epoch()),
                heartbeat: None,
                reached_nodes: None,
                waits: None,
            })),
        };
        self.network
            .resume_streams(&mut self.ctx, store.compacted_revision, reread);
    }

    pub(super) fn publish_topology(&mut self) {
        self.stream_to_drivers(None, &Input::Topology(self.topology.clone().into()));
    }

    /// Sends a stored revision to all watchers.
    pub(super) fn on_watch(&mut self, event: &WatchedRevision) {
        let batch = self.store.on_watch(event);

        for input in Input::from_watch(event) {
            self.stream_to_drivers(Some(event.revision), &input);
        }
        let Some(batch) = batch else { return };
        for index in 0..self.nodes.len() {
            self.stream_to_node(index, batch.clone());
        }
    }

    /// Does the periodic work of [`Event::SafeTime`], and schedules the next such event. It checks
    /// which nodes are reachable, and completes the moves of replicas between nodes. If the store
    /// is idle, each node that watches the store also gets a message that it has received all
    /// batches up to now.
    pub(super) fn on_safe_time(&mut self) {
        let interval = self.ctx.scenario.timings.safe_time;
        self.ctx.schedule(self.ctx.now + interval, Event::SafeTime);
        self.check_membership();
        self.finish_moves();
        self.review_drains();
        let time = HybridTimestamp::new(self.ctx.now.millis(), 0);
        let (Ok(time), true) = (time, self.store.is_idle(self.ctx.now)) else {
            return;
        };
        for index in 0..self.nodes.len() {
            if let Some(id) = self.nodes[index].watcher_id() {
                let event = Event::Progress { index, id, time };
                self.stream(Process::Node(index), None, event);
            }
        }
    }

    /// Sends a round of client requests, each to the holder that the latest stored batch names.
    /// Nodes add up their load in periods of fixed length, called windows. If a window has just
    /// ended, the nodes first report their load in that window.
    pub(super) fn on_client_requests(&mut self) {
        self.clients.schedule_requests(&mut self.ctx);
        if let Some(window) = self.clients.close_window(self.ctx.now) {
            for index in 0..self.nodes.len() {
                match self.nodes[index].close_window(window) {
                    Some(statistics) => self.report_load(index, Arc::new(statistics)),
                    // A node with connections to the drivers reports the load of the ended window
                    // by itself. It only has to be woken for that.
                    None => self.set_node_timer(index, self.ctx.now),
                }
            }
        }
        let time = HybridTimestamp::from_time(self.ctx.now);
        for request in self.clients.draw_requests(&self.ctx, self.catalog.tables()) {
            let batch = self.watched_batch().map(|latest| &latest.batch);
            let node = batch.and_then(|batch| route(batch, request.group, time));
            let index = node.and_then(|name| node_index(&self.nodes, name));
            let is_served =
                index.is_some_and(|index| self.nodes[index].serve_request(self.ctx.now, &request));
            self.clients.unserved += u64::from(!is_served);
        }
    }

    /// Passes a node's key statistics to the caller of the cluster, and sends the load in them to
    /// the active drivers.
    pub(super) fn report_load(&mut self, index: usize, statistics: Arc<KeySnapshot>) {
        let report = statistics.load.clone();
        self.ctx.outputs.push(ClusterOutput::Load(statistics));
        self.send_to_drivers(index, Input::Load(report));
    }

    /// The node whose replica is the Raft leader of a group. `None` during an election, and if all
    /// nodes with a replica are down or about to stop.
    pub(super) fn leader(&mut self, group: GroupId) -> Option<NodeName> {
        let away_since = |name: &str| match node_index(&self.nodes, name) {
            Some(index) => self.nodes[index].away_since(),
            None => Some(ClusterTime::ZERO),
        };
        self.leaders
            .get(&self.ctx, &self.catalog, group, away_since)
    }
}
