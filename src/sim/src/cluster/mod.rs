//! A simulated cluster: drivers, nodes, a store process, the network between them, and their
//! clocks. The drivers and the nodes run the real protocol code, so a lease goes through its whole
//! life here, from the grant to the expiration. A [`Scenario`] describes the cluster, and its
//! *operations* inject faults and make the changes that an operator would make.
//!
//! The cluster is deterministic and does no I/O. Time comes from an event queue, and random numbers
//! come from a seed. The caller, which is a [`Simulation`](crate::Simulation) or the daemon of
//! `leasehold run`, has the stored data and runs the event loop:
//!
//! ```text
//!   next_event ─► handle ─► ClusterOutput::Store ─► metastorage ─► complete_store_call
//!                                                        │ watch
//!                                                        └───────► schedule_watch_event
//! ```
//!
//! [`Cluster`] gives each event to the component that it is for, and routes what the component
//! returns:
//!
//! * [`process`]: drivers, nodes and the store process, with their clocks and pauses;
//! * `network`: link faults, delays of messages, and ordered streams from the store;
//! * `connections`: the connections over which drivers send leases to nodes;
//! * `leaders`: which replica leads each group, as in Ignite;
//! * `voters`: the nodes that run the store and the drivers, as in Ignite;
//! * [`outcomes`]: which operations of the scenario have really happened;
//! * `ongoing`: which operations can still show in the leases;
//! * `clients`: requests to the leaseholders;
//! * [`serving`] and [`outages`]: what the nodes really serve, and the outages that follow from it.
//!
//! The components share a `Context`, which has the time, the random generator and the event queue.
//! Each component owns its other state, and none of them uses [`Cluster`]. The methods of
//! [`Cluster`] are in this file and in nine more:
//!
//! * `routing` passes the outputs of one process on to the others;
//! * `packets` moves bytes between the connections and the processes at their ends;
//! * `lifecycle` starts, stops and upgrades processes, and `pauses` pauses them;
//! * [`operations`] carries out the operations, and `schedule` decides when they run;
//! * `mistakes` simulates the mistakes of operators;
//! * `commands` sends an operator's commands to the drivers;
//! * `accessors` lets the caller and the observers read the state.
//!
//! A few words recur in all these files:
//!
//! * A *connected* node gets its leases from the drivers, as in the model `leasehold`. In the model
//!   `ignite-3`, a node *watches* the store instead, and a simulated *membership service* tells the
//!   drivers which nodes are up.
//! * The *catalog* is the cluster record (tables, members and settings), together with the replicas
//!   that follow from it.
//! * A *continued run* is a `leasehold run` that starts on the store of an earlier one.
//!
//! # Simplifications
//!
//! docs/SIMULATION.md has the main limits of the model. These are the smaller ones:
//!
//! * A replica has no data, so it just waits for a random time before it serves. A prepared
//!   successor serves at once.
//! * Nodes always know their cluster's id, and a driver that halts always starts again after 2 s.
//! * After a fault, a connection can stay broken until it times out, which the checker allows for.
//!
//! The model `ignite-3` has further simplifications:
//!
//! * Drivers learn which nodes are up from the store. While that stream is cut, they keep renewing
//!   the leases of crashed nodes.
//! * Each driver runs on a voter of the store, by default one of the first nodes. It crashes and
//!   pauses with that node, but has its own links and clock.
//! * The store answers nothing while it lacks a majority of its voters. A slow or lossy link does
//!   not cost a vote.
//! * No node serves while the store elects a leader, and the drivers don't record this as an
//!   outage.
//! * Among the replicas of a partition, a random one wins the election. No election ends in a tie.
//! * The small extra key that Ignite stores with each write is left out.

#![deny(clippy::disallowed_types)]

mod accessors;
mod clients;
mod commands;
mod connections;
pub(crate) mod context;
pub mod event;
mod leaders;
mod lifecycle;
mod mistakes;
pub(crate) mod network;
mod ongoing;
pub mod operations;
pub mod outages;
pub mod outcomes;
mod packets;
mod pauses;
pub mod process;
pub(crate) mod queue;
mod routing;
mod schedule;
pub mod serving;
mod voters;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::DriverInput;
use leasehold_driver::messages::Input;
use leasehold_driver::store_call::CallId;
use leasehold_exchange::stats::TrafficCounts;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::dictionary::DictionaryNode;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::ids::{NodeId, NodeName};
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_format::model::topology::Topology;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::command::CommandId;
use leasehold_metadata::outages::StoredOutages;
use leasehold_metadata::records::request::StoreReply;
use leasehold_metadata::records::watch::WatchedRevision;
use leasehold_metastorage::store::Revision;
use leasehold_node::replica;
use leasehold_scenario::{Process, ProcessNames, Progress, Scenario, holder_ids};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use crate::cluster::clients::Clients;
pub use crate::cluster::clients::{READ_COST, WRITE_COST};
use crate::cluster::connections::Connections;
use crate::cluster::context::Context;
use crate::cluster::event::{ClusterEvent, ClusterOutput, Event};
use crate::cluster::leaders::Leaders;
use crate::cluster::network::Network;
use crate::cluster::ongoing::OngoingOperations;
use crate::cluster::outcomes::Outcomes;
use crate::cluster::process::{NodeProcess, ProcessClock, SimulatedDriver, StoreProcess};
use crate::cluster::serving::ServingState;
use crate::cluster::voters::Voters;

/// A constant that is mixed into the scenario's seed when a cluster starts on an empty store. Its
/// value has no meaning, but if you change it, every seed gives different events.
const NEW_CLUSTER_SALT: u64 = 1_774_000_000_000_000;

/// Maximum number of events that one call of [`Cluster::step_until`] handles, so that the daemon
/// can do other work in between.
const MAX_EVENTS_PER_STEP: usize = 64;

/// A simulated cluster, with its drivers, its nodes, the process of the store, and the network
/// between them. A [`Simulation`](crate::Simulation) or the daemon of `leasehold run` lets it
/// handle one event after another.
pub struct Cluster {
    ctx: Context,
    /// Draws the delays and losses of the nodes' periodic reports. With a separate generator, the
    /// number of reports does not change any other random choice.
    report_rng: ChaCha8Rng,
    /// Draws the delays and losses of polls, which are the drivers' periodic reads of the cluster
    /// record and of the outage log. With a separate generator, the number of polls does not
    /// change any other random choice.
    poll_rng: ChaCha8Rng,
    /// Draws the groups and replicas that an operation acts on, for example the leases that
    /// `resign` gives up. It is seeded again for each operation, from the operation's time in the
    /// scenario. A `leasehold run` that was stopped and continued therefore picks the same targets
    /// as an uninterrupted one.
    ///
    /// `None` in a `Simulation`, which is never continued and draws these targets from `ctx.rng`.
    target_rng: Option<ChaCha8Rng>,
    network: Network,
    store: StoreProcess,
    names: ProcessNames,
    nodes: Vec<NodeProcess>,
    drivers: Vec<SimulatedDriver>,
    connections: Connections,
    clients: Clients,
    /// The tables, members and settings with which each driver starts, and which it uses until it
    /// has read the stored cluster record. Only `recreate-cluster` replaces them.
    first_catalog: Arc<Catalog>,
    /// The current tables, members and settings, as clients and observers see them. They are
    /// copied from a driver, usually the active one.
    catalog: Arc<Catalog>,
    /// The index of the driver that has most recently become active or stored a batch.
    writing_driver: usize,
    /// The longest lease interval that was configured in this run. The operation
    /// `recreate-cluster` uses it as an operator would use `restore --longest-lease`: to tell the
    /// new drivers how long the lost leases can still be valid.
    longest_lease: Duration,
    leaders: Leaders,
    voters: Voters,
    outcomes: Outcomes,
    ongoing: OngoingOperations,
    /// Draws the ids of the commands that the simulated operator sends.
    command_ids: SplitMix64,
    /// For each command that has no answer yet, the index of the driver to which it was sent.
    unanswered_commands: BTreeMap<CommandId, usize>,
    /// The time at which the simulator next tells the driver that all moving replicas have arrived
    /// at their new nodes. The operation `move-assignments` starts such moves.
    moves_end_at: ClusterTime,
    serving: ServingState,
    /// The indexes of the nodes that have received new leases or have stopped since the last
    /// update of the field `serving`. The next update finds out which groups they serve.
    changed_nodes: Vec<usize>,
    /// The nodes that are up according to the simulated membership service, which tells Ignite's
    /// drivers about them. Empty if the nodes have connections to the drivers instead.
    topology: Topology,
    /// The traffic between the nodes and all driver processes that have stopped. A driver loses
    /// its own counts when it stops, so they are added up here for the totals of the run.
    stopped_traffic: TrafficCounts,
    /// The time at which all faults and their delayed effects are over. `None` until the
    /// scenario's `heal`.
    healed_at: Option<ClusterTime>,
    /// Whether any driver has become active in this run. Earlier runs on the same store don't
    /// count.
    had_active_driver: bool,
    /// Records which operations of the scenario have run, and which come next. Its fields `time`,
    /// `position` and `had_active_driver` are not updated here: they keep their values from the
    /// start of this run. [`Self::progress`] returns a copy in which they are up to date.
    progress: Progress,
    /// Counts the changes of `progress`, so that `leasehold run` can tell when to store it again.
    progress_changes: u64,
}

// The caller takes and handles events in a loop, and carries out the outputs. It reports the
// results with `complete_store_call` and `schedule_watch_event`.
#[doc(hidden)]
impl Cluster {
    /// Starts a new cluster as the scenario describes it. The caller must have validated the
    /// scenario.
    pub(crate) fn new(scenario: Scenario, started_at: ClusterTime) -> Self {
        let state = scenario.initial_state.as_ref();
        let leases = state.map(|state| state.leases.clone()).unwrap_or_default();
        let catalog = Arc::new(scenario.catalog());
        let progress = Progress::new(&scenario, started_at);
        Self {
            target_rng: None,
            ..Self::restore(catalog, scenario, progress, &leases, false)
        }
    }

    /// Starts a cluster from its stored state. The scenario goes on at the point that `progress`
    /// has reached, so `progress` must belong to this scenario.
    ///
    /// The nodes that hold one of the `leases` keep their ids, so they can go on serving.
    /// `is_resumed` says whether the cluster has run on this store before.
    pub fn restore(
        catalog: Arc<Catalog>,
        scenario: Scenario,
        progress: Progress,
        leases: &LeaseBatch,
        is_resumed: bool,
    ) -> Self {
        let started_at = progress.time;
        // The *salt* is a number that is mixed into the scenario's seed. A new cluster gets a fixed
        // salt, so the same seed gives the same run at any start time. A cluster that continues an
        // earlier run uses its start time as the salt. With the fixed salt, it would draw the same
        // node ids and command ids as the earlier run.
        let salt = if is_resumed {
            started_at.micros()
        } else {
            NEW_CLUSTER_SALT
        };
        let mut ctx = Context::new(scenario, started_at, salt);
        // When `leasehold run` continues a stopped run, all processes start again. This restart is
        // not a fault of the scenario, so it must not let leases expire. The store and the network
        // therefore have no delays until a driver is active, and the first driver takes over
        // without waiting for its predecessor.
        if is_resumed {
            ctx.scenario.network.remove_delays();
        }
        let scenario = &ctx.scenario;
        let shape = scenario.cluster;
        let names = scenario.all_process_names();
        let max_offset = scenario.clocks.max_offset;
        let bound = scenario.clock_bound();
        let mut clock = || {
            let offset = Duration::from_millis(ctx.rng.random_range(0..=max_offset.millis()));
            ProcessClock::new(offset, bound)
        };
        let nodes: Vec<_> = names
            .nodes()
            .iter()
            .enumerate()
            .map(|(index, name)| NodeProcess::new(index, name.clone(), clock(), scenario))
            .collect();
        let drivers: Vec<_> = (0..shape.drivers as usize)
            .map(|index| SimulatedDriver::new(index, clock(), scenario))
            .collect();
        let drivers_and_nodes = (0..drivers.len())
            .map(Process::Driver)
            .chain((0..nodes.len()).map(Process::Node));
        let mut cluster = Self {
            report_rng: ChaCha8Rng::seed_from_u64(scenario.seed ^ salt),
            poll_rng: ChaCha8Rng::seed_from_u64(!scenario.seed),
            target_rng: Some(ChaCha8Rng::seed_from_u64(scenario.seed ^ salt)),
            network: Network::new(drivers_and_nodes),
            store: StoreProcess::default(),
            voters: Voters::new(scenario, &names),
            outcomes: Outcomes::default(),
            ongoing: OngoingOperations::default(),
            names,
            nodes,
            drivers,
            connections: Connections::default(),
            clients: Clients::new(scenario.seed, started_at, salt),
            leaders: if scenario.rules().nodes_watch_store {
                Leaders::of_holders(&catalog, leases)
            } else {
                Leaders::default()
            },
            first_catalog: catalog.clone(),
            catalog,
            writing_driver: 0,
            longest_lease: scenario.timings.lease_interval,
            command_ids: SplitMix64::new(scenario.seed ^ salt),
            unanswered_commands: BTreeMap::new(),
            moves_end_at: ClusterTime::ZERO,
            serving: ServingState::new(ctx.scenario.timings.max_skew),
            topology: Topology::default(),
            changed_nodes: Vec::new(),
            stopped_traffic: TrafficCounts::default(),
            healed_at: None,
            had_active_driver: false,
            progress,
            progress_changes: 0,
            ctx,
        };
        cluster.start(&holder_ids(leases));
        if is_resumed {
            cluster.continue_drivers();
        }
        cluster
    }

    /// Starts the drivers and the nodes, and schedules the first periodic events and the
    /// operations. Nodes that were removed, or that an earlier run has left crashed, stay down. A
    /// node that is listed in `ids` starts with that id, and any other node gets a random one.
    fn start(&mut self, ids: &BTreeMap<&NodeName, NodeId>) {
        for index in self.member_indexes() {
            let node = &mut self.nodes[index];
            if self.progress.crashed.contains(&node.name) {
                continue;
            }
            let drawn = self.ctx.draw_node_id();
            let id = ids.get(&node.name).copied().unwrap_or(drawn);
            let incarnation = node.start(&self.ctx, id, self.catalog.record().identity.id);
            if !node.uses_push {
                self.topology.add_node(incarnation);
            }
        }
        let now = self.ctx.now;
        self.serving.add(self.catalog.groups(), now);
        for index in 0..self.drivers.len() {
            self.start_driver(index);
        }
        for index in 0..self.nodes.len() {
            // The node gets no input here. The call only carries out what the new node asks for,
            // which is to connect to the drivers.
            self.step_connected_node(index, |_, _| {});
        }
        self.ctx.schedule(now, Event::SafeTime);
        if self.ctx.scenario.rules().nodes_watch_store {
            self.ctx.schedule(now, Event::NodeReports);
        }
        self.clients.schedule_requests(&mut self.ctx);
        self.start_operations();
    }

    /// The time for which the next event is scheduled. `None` if the queue is empty.
    pub fn next_at(&self) -> Option<ClusterTime> {
        self.ctx.queue.next_at()
    }

    /// The time at which the next event will be handled: its scheduled time, or now if that time
    /// has already passed or there is no event.
    pub(crate) fn next_event_time(&self) -> ClusterTime {
        self.next_at().map_or(self.now(), |at| at.max(self.now()))
    }

    /// Takes the next event from the queue, and moves cluster time to it. The caller passes the
    /// event to [`handle`](Self::handle).
    ///
    /// Returns `None` if there is nothing to handle: the queue is empty, the event has to wait for
    /// a paused process, or it was meant for a process that has stopped or restarted since.
    pub(crate) fn next_event(&mut self) -> Option<Event> {
        let (at, event) = self.ctx.queue.pop()?;
        self.ctx.now = self.ctx.now.max(at);
        self.ctx.trace.add_word(self.ctx.now.micros());
        event.digest(&mut self.ctx.trace);
        if self.is_deliverable(&event) {
            Some(event)
        } else {
            self.defer_or_resume(event)
        }
    }

    /// Whether an event from the queue can be handled at once, which is the usual case. This check
    /// is separate from [`Self::defer_or_resume`] so that it only borrows the event, which is
    /// expensive to move.
    #[inline(always)]
    fn is_deliverable(&mut self, event: &Event) -> bool {
        !matches!(event, Event::Resumed(_))
            && self.paused_mailbox(event).is_none()
            && self.is_current(event)
    }

    /// Handles an event from [`next_event`](Self::next_event). Returns the outputs in order.
    pub(crate) fn handle(&mut self, event: Event) -> Vec<ClusterOutput> {
        self.on_event(event);
        std::mem::take(&mut self.ctx.outputs)
    }

    /// Handles the next event, and then further events that are due by `time`. Returns their
    /// outputs in order.
    ///
    /// It stops early when an output needs an action from the caller, and after a limited number of
    /// events, so that the caller can do other work in between.
    ///
    /// These events are not added to the [hash of the trace](Self::trace_hash), because only a
    /// `Simulation` reports that hash.
    pub fn step_until(&mut self, time: ClusterTime) -> Vec<ClusterOutput> {
        for _ in 0..MAX_EVENTS_PER_STEP {
            let previous = self.ctx.outputs.len();
            let Some((at, event)) = self.ctx.queue.pop() else {
                break;
            };
            self.advance_to(at);
            if self.is_deliverable(&event) {
                self.on_event(event);
            } else if let Some(event) = self.defer_or_resume(event) {
                self.on_event(event);
            }
            let mut new = self.ctx.outputs.iter().skip(previous);
            let needs_action = new.any(|output| match output {
                // These two events need no action, but they also end the call. The caller can then
                // look at the cluster right after an operation has begun, and whenever an outage
                // begins, changes or ends.
                ClusterOutput::Event(event) => matches!(
                    event,
                    ClusterEvent::OperationExecuted(_) | ClusterEvent::Outage(_)
                ),
                _ => true,
            });
            if needs_action || self.next_at().is_none_or(|next| next > time) {
                break;
            }
        }
        std::mem::take(&mut self.ctx.outputs)
    }

    /// Passes in the outage log of an earlier run, so that this run continues the outages that are
    /// still open. Call it before [`on_stored_leases`](Self::on_stored_leases).
    pub fn on_stored_outages(&mut self, stored: StoredOutages) {
        let exists = |group| self.catalog.contains(group);
        self.serving.outages.resume(stored, exists);
    }

    /// Passes in the leases that were stored before this run started, so that the simulator can
    /// measure outages from the start. A group whose lease has expired counts as unserved since the
    /// expiration. A group whose holder is not running counts as unserved from now on.
    ///
    /// `is_continued` is true if an earlier run has stored the leases. It is false if they come
    /// from the initial state of a scenario, and then no time before the start counts as unserved.
    pub fn on_stored_leases(&mut self, batch: &LeaseBatch, is_continued: bool) {
        let count_from = if is_continued {
            ClusterTime::ZERO
        } else {
            self.now()
        };
        let common = batch.common_expiration();
        let is_up = |node: &DictionaryNode| {
            let process = self.node(batch.dictionary().name(node.name));
            process.is_some_and(|process| process.id() == Some(node.id))
        };
        let are_up: Vec<_> = batch.dictionary().nodes().iter().map(is_up).collect();
        let mut groups = self.catalog.groups().peekable();
        for row in batch.rows().iter().filter(|row| row.is_accepted()) {
            let expiration = row.expiration(common).time();
            let has_holder = are_up.get(row.holder() as usize) == Some(&true);
            while groups.next_if(|group| *group < row.group()).is_some() {}
            if groups.peek() != Some(&row.group()) {
                continue;
            }
            // The lease was denied although its holder is running, so the earlier run was stopped
            // in the middle of a handover. Stopping a run is not a fault of the scenario, so the
            // time until the next holder serves the group must not count as an outage.
            if is_continued && has_holder && !row.is_prolongable() {
                continue;
            }
            if expiration < self.now() || !has_holder {
                let since = expiration.min(self.now()).max(count_from);
                self.serving.interrupt(row.group(), since);
            } else {
                self.serving.expect_served_before(row.group(), expiration);
            }
        }
    }

    /// Passes in the revision that contains the leases of the scenario's initial state. Nodes that
    /// watch the store get these leases without a network delay, because the cluster is meant to be
    /// running already.
    pub(crate) fn on_initial_leases(&mut self, event: &WatchedRevision) {
        let Some(update) = self.store.on_watch(event) else {
            return;
        };
        self.on_stored_leases(&update.batch, false);

        for (index, node) in self.nodes.iter().enumerate() {
            if let Some(id) = node.watcher_id() {
                let batch = update.clone();
                self.ctx
                    .schedule(self.ctx.now, Event::Watch { index, id, batch });
            }
        }
    }

    /// Moves cluster time forward without processing events.
    pub fn advance_to(&mut self, time: ClusterTime) {
        self.ctx.now = self.ctx.now.max(time);
    }

    /// Passes in the reply to a [`StoreCall`](event::StoreCall) that the caller has executed, and
    /// the `duration` of that call. Returns the time at which the simulated store sends the reply.
    /// If the call was a write, the caller must not let watchers see it before that time.
    pub fn complete_store_call(
        &mut self,
        duration: Duration,
        call: CallId,
        reply: StoreReply,
    ) -> ClusterTime {
        self.store.complete(&mut self.ctx, duration, call, reply)
    }

    /// Tells the cluster that a writer which is not a driver has stored `revision`. The simulated
    /// store is then busy for its median latency. Returns the earliest time at which the store can
    /// send the revision to its watchers.
    pub(crate) fn complete_concurrent_write(&mut self, revision: Revision) -> ClusterTime {
        let latency = self.ctx.scenario.network.store_latency;
        self.store.occupy(&mut self.ctx, latency, Some(revision))
    }

    /// Passes in a revision that the caller has got from its watch of the store. The simulated
    /// store sends it to the drivers, and to the nodes that watch, at the time `at`.
    pub fn schedule_watch_event(&mut self, at: ClusterTime, event: &WatchedRevision) {
        self.store.schedule_watch_event(&mut self.ctx, at, event);
    }

    fn on_event(&mut self, event: Event) {
        let may_change_serving = event.may_change_serving();
        let first_output = self.ctx.outputs.len();
        // When `leasehold run` continues a stopped run, one of the restarted drivers has to take
        // over first. A scenario can have operations that run when a driver takes over. This first
        // takeover is not part of the scenario, so it must not trigger them.
        let may_trigger = self.had_active_driver || !self.progress.had_active_driver;
        match event {
            Event::Driver { index, input, .. } => {
                self.step_driver(index, DriverInput::Placement(input));
            }
            Event::NextSlice { index, .. } => self.step_driver(index, DriverInput::NextSlice),
            // This tick is out of date: after it was queued, the driver's next tick was rescheduled
            // for a later time, with an event of its own.
            Event::Tick { index, .. } if self.ctx.now < self.drivers[index].next_tick_at => {}
            Event::Tick { index, .. } => {
                self.drivers[index].schedule_tick(&mut self.ctx);
                self.step_driver(index, DriverInput::Placement(Input::Tick));
            }
            Event::Request(call) => self.store.on_request(&mut self.ctx, call),
            Event::Replied { call, reply, .. } => {
                let is_poll = matches!(reply, StoreReply::Record(_) | StoreReply::Outages(None));
                self.send_with_rng_for(is_poll, |cluster| {
                    cluster
                        .store
                        .on_reply(&mut cluster.ctx, &mut cluster.network, call, reply);
                });
            }
            Event::Synced { revision, .. } => self.store.on_sync(&self.ctx, revision),
            Event::WatchSent { event, .. } => self.on_watch(&event),
            Event::StoreUp => self.start_store(),
            // If the group's replicas had no Raft leader when this offer was sent, and the model
            // does not repeat offers, the node keeps the offer until the election is over.
            Event::Node { index, id, inputs } => match &inputs[..] {
                [
                    replica::Input::Offered {
                        offer,
                        leader: None,
                    },
                ] if !offer.force && !self.ctx.scenario.rules().repeats_offers => {
                    self.keep_offer_during_election(index, id, offer.clone());
                }
                _ => self.step_node(index, id, inputs),
            },
            Event::RequestsEnd { index, groups, .. } => self.end_requests(index, &groups),
            Event::Watch { index, batch, .. } => {
                self.changed_nodes.push(index);
                self.nodes[index].on_batch(&mut self.ctx, batch);
            }
            // The event says up to which time the node has received all batches. Only a client that
            // looks up the holder for a future time would need that, and no such client is
            // simulated. So the event only tells the node's pause detector that the process is
            // running.
            Event::Progress { index, .. } => self.nodes[index].detect_pause(self.ctx.now),
            Event::Connection(event) => self.on_connection_event(event),
            Event::ClientRequests => self.on_client_requests(),
            Event::NodeReports => self.send_node_reports(),
            Event::SafeTime => self.on_safe_time(),
            Event::Operation(index) => self.run_scheduled_operation(index),
            Event::NodeUp(index) => self.start_node(index),
            // Operations such as `upgrade` queue all their stops in advance. A stop that
            // comes after the scenario's `heal` is skipped, because all faults must have ended by
            // then.
            Event::NodeDown(_) | Event::NodeLeaves { .. } | Event::Upgraded { .. }
                if self.healed_at.is_some() => {}
            Event::NodeDown(index) => self.crash_node(index),
            Event::NodeLeaves {
                index,
                downtime,
                exchange_version,
            } => self.shut_down_node(index, downtime, exchange_version),
            Event::Joined { index, id } => self.on_node_joined(index, id),
            Event::Left { index, id } => self.on_node_left(index, id),
            Event::DriverUp(index) => self.start_driver(index),
            Event::Upgraded {
                process,
                exchange_version,
            } => self.upgrade(process, exchange_version),
            // This event never gets here, because `defer_or_resume` replaces it by an event from
            // the mailbox of the process.
            Event::Resumed(_) => {}
            Event::FaultExpired => {
                self.network.expire_faults(self.ctx.now);
                self.resume_streams();
            }
            Event::Command {
                index, id, command, ..
            } => self.step_driver(index, DriverInput::Command(id, *command)),
            Event::MemberChanged(index) if self.is_member(index) => self.start_node(index),
            Event::MemberChanged(index) => self.end_node_process(index),
            Event::Heal => self.heal(),
        }
        if may_trigger {
            self.trigger_operations(first_output);
        }
        // Finding out what all nodes serve is expensive, so after most events only the nodes that
        // have changed are looked at.
        let has_changes = !self.changed_nodes.is_empty();
        if self.update_wait_for_store()
            || may_change_serving
            || (has_changes && self.serving.may_have_expired(self.now()))
        {
            self.update_serving();
        } else if has_changes {
            self.update_serving_of_changed_nodes();
        } else if self.serving.add_due_groups_to_outages(self.ctx.now) {
            self.report_outages();
        }
    }

    /// Finds out for all nodes which groups they serve now, and reports the changes to observers.
    fn update_serving(&mut self) {
        self.update_wait_for_store();
        self.changed_nodes.clear();
        self.changed_nodes.extend(0..self.nodes.len());
        self.update_serving_of_changed_nodes();
    }

    fn update_serving_of_changed_nodes(&mut self) {
        let now = self.now();
        let nodes = self
            .changed_nodes
            .drain(..)
            .map(|index| (index, self.nodes[index].leases(now)));
        let exists = |group| self.catalog.contains(group);
        let expects_renewal = |index: usize, group| {
            let node = self.nodes.get(index);
            node.is_some_and(|node| node.expects_renewal(group, &self.catalog))
        };
        let starts = self.serving.update(now, nodes, exists, expects_renewal);
        if !starts.is_empty() {
            self.ctx.emit(ClusterEvent::ServingStarted(starts));
        }
        self.report_outages();
    }

    /// Reports the outages that have begun, changed or ended.
    fn report_outages(&mut self) {
        if self.serving.outages.is_any_open() && self.have_leases_expired_without_driver() {
            self.serving.outages.blame_missing_driver();
        }
        let name_of = |index| Some(self.nodes.get(usize::from(index))?.name.clone());
        for record in self.serving.outages.take_changes(self.ctx.now, name_of) {
            self.ctx.emit(ClusterEvent::Outage(record));
        }
    }

    /// Whether all drivers are down or paused, and a stored lease has expired. The cause of an
    /// outage is normally recorded by the active driver, so in this case the simulator has to set
    /// the cause itself.
    fn have_leases_expired_without_driver(&self) -> bool {
        let is_away =
            |driver: &SimulatedDriver| driver.running.is_none() || driver.mailbox.is_paused();
        let has_expired = |watched: &LeaseUpdate| {
            let mut expirations = watched.batch.expirations();
            expirations.any(|expiration| expiration.time() <= self.now())
        };
        self.drivers.iter().all(is_away) && self.watched_batch().is_some_and(has_expired)
    }

    /// Whether the process that an event is for has neither stopped nor restarted since the event
    /// was queued. Always true for an event that does not name a particular start of a process.
    #[inline]
    fn is_current(&self, event: &Event) -> bool {
        match event {
            Event::Driver {
                index, incarnation, ..
            }
            | Event::Tick { index, incarnation }
            | Event::NextSlice { index, incarnation }
            | Event::Command {
                index, incarnation, ..
            } => {
                let driver = self.drivers.get(*index);
                driver.is_some_and(|driver| {
                    driver.running.is_some() && driver.incarnation == *incarnation
                })
            }
            Event::Node { index, id, .. }
            | Event::RequestsEnd { index, id, .. }
            | Event::Watch { index, id, .. }
            | Event::Progress { index, id, .. }
            | Event::Joined { index, id } => {
                let node = self.nodes.get(*index);
                node.is_some_and(|node| node.id() == Some(*id))
            }
            Event::Replied { incarnation, .. }
            | Event::Synced { incarnation, .. }
            | Event::WatchSent { incarnation, .. } => self.store.incarnation == *incarnation,
            _ => true,
        }
    }

    fn start_store(&mut self) {
        if self.store.start() {
            self.resume_streams();
        }
    }
}
