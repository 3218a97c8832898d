//! A simulated cluster: drivers, nodes, a store process, the network between them, and their
//! clocks.
//!
//! The cluster is deterministic and does no I/O. Time comes from an event queue, random numbers
//! from a seed. Its caller, the simulator or the daemon, has the stored data and runs the event
//! loop:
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
//! * `network`: link faults, delays of messages, ordered streams from the store;
//! * `connections`: connections between drivers and nodes that get their leases from a driver, not
//!   from the store;
//! * `leaders`: the leaders of the groups;
//! * `voters`: the nodes that run the store and the drivers, as in Ignite;
//! * `clients`: requests to the leaseholders;
//! * [`serving`] and [`outages`]: what the nodes really serve, and the outages that follow from it.
//!
//! The components share a `Context`. They own the rest of the state and don't use [`Cluster`],
//! whose methods are here and in seven more files: `routing` (messages between components),
//! `lifecycle` (start, stop, membership), [`operations`] (faults), `schedule` (their times),
//! `mistakes` (of operators), `commands` (to drivers) and `packets` (the ends of connections). A
//! [`Scenario`] describes a cluster and its operations.

#![deny(clippy::disallowed_types)]

mod clients;
mod commands;
mod connections;
pub(crate) mod context;
pub mod event;
mod leaders;
mod lifecycle;
mod mistakes;
pub(crate) mod network;
pub mod operations;
pub mod outages;
mod packets;
pub mod process;
pub(crate) mod queue;
mod routing;
mod schedule;
pub mod serving;
mod voters;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::election::Role;
use leasehold_driver::messages::{Input, LeaseWait};
use leasehold_driver::store_call::CallId;
use leasehold_driver::{Driver, DriverInput};
use leasehold_exchange::stats::{Peer, TrafficCounts};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::dictionary::DictionaryNode;
use leasehold_format::model::ids::{GroupId, NodeId, NodeName};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_format::model::topology::Topology;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::command::CommandId;
use leasehold_metadata::catalog::members::MemberStates;
use leasehold_metadata::outages::StoredOutages;
use leasehold_metadata::records::request::StoreReply;
use leasehold_metadata::records::watch::WatchedRevision;
use leasehold_metastorage::store::Revision;
use leasehold_node::replica;
use leasehold_scenario::{Process, ProcessNames, ProcessSelector, Progress, Scenario, holder_ids};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use crate::cluster::clients::Clients;
pub use crate::cluster::clients::{READ_COST, WRITE_COST};
use crate::cluster::connections::Connections;
use crate::cluster::context::Context;
use crate::cluster::event::{ClusterEvent, ClusterOutput, Event, WatchedBatch};
use crate::cluster::leaders::Leaders;
use crate::cluster::network::{MessageCounts, Network};
use crate::cluster::process::{
    Mailbox, NodeProcess, ProcessClock, SimulatedDriver, StoreProcess, node_index,
};
use crate::cluster::serving::{Guard, ServingState};
use crate::cluster::voters::Voters;

/// Mixed into the seed of a new cluster. Any value would work, but another one would change the
/// events of every seed.
const NEW_CLUSTER_SALT: u64 = 1_774_000_000_000_000;

/// Maximum number of events of one [`Cluster::step_until`].
const MAX_EVENTS_PER_STEP: usize = 64;

/// The drivers, nodes and network of a [`Simulation`](crate::Simulation).
pub struct Cluster {
    ctx: Context,
    /// Generator for node reports, so that they don't change other draws.
    report_rng: ChaCha8Rng,
    /// Generator for the delays of reads of the cluster record, so that they don't change other
    /// draws.
    poll_rng: ChaCha8Rng,
    /// Generator for the random targets of operations. Each operation seeds it with its position,
    /// so that it picks the same targets in a continued run. `None` in a checked simulation, which
    /// is never continued.
    target_rng: Option<ChaCha8Rng>,
    network: Network,
    store: StoreProcess,
    names: ProcessNames,
    nodes: Vec<NodeProcess>,
    drivers: Vec<SimulatedDriver>,
    connections: Connections,
    clients: Clients,
    /// The record at the start. A driver has it until it has read the stored one.
    first_catalog: Arc<Catalog>,
    /// The record of the driver that has last become active or stored a batch, and the index of
    /// that driver.
    catalog: Arc<Catalog>,
    writing_driver: usize,
    /// The longest lease interval so far. The operator knows it.
    longest_lease: Duration,
    leaders: Leaders,
    voters: Voters,
    command_ids: SplitMix64,
    /// The driver of each command without an answer.
    unanswered: BTreeMap<CommandId, usize>,
    moves_end_at: ClusterTime,
    serving: ServingState,
    /// Indexes of the nodes that have applied leases or stopped since `serving` was updated.
    changed_nodes: Vec<usize>,
    /// The drivers, and the nodes that watch the store, that the membership service considers up.
    topology: Topology,
    /// Traffic of drivers that have stopped.
    stopped_traffic: TrafficCounts,
    /// Time at which all faults have ended.
    healed_at: Option<ClusterTime>,
    /// Whether any driver has become active since the start.
    had_active_driver: bool,
    /// The state of the scenario's operations. Its time, its position and `had_active_driver` stay
    /// those of the start.
    progress: Progress,
    /// Number of changes of `progress`.
    progress_changes: u64,
}

// The caller takes and handles events in a loop, and carries out the outputs. It reports the
// results with `complete_store_call` and `schedule_watch_event`.
#[doc(hidden)]
impl Cluster {
    /// Starts the cluster of a valid scenario.
    pub(crate) fn new(scenario: Scenario, started_at: ClusterTime) -> Self {
        let leases = scenario
            .initial_state
            .as_ref()
            .map(|state| state.leases.clone());
        let catalog = Arc::new(scenario.catalog());
        let progress = Progress::new(&scenario, started_at);
        let leases = leases.unwrap_or_default();
        Self {
            target_rng: None,
            ..Self::restore(catalog, scenario, progress, &leases, false)
        }
    }

    /// Starts a cluster from what is stored, at the time and the position of `progress`. That
    /// progress must belong to the scenario. The holders of `leases` keep their ids. `is_resumed`
    /// says whether the cluster has run before.
    pub fn restore(
        catalog: Arc<Catalog>,
        scenario: Scenario,
        progress: Progress,
        leases: &LeaseBatch,
        is_resumed: bool,
    ) -> Self {
        let started_at = progress.time;
        // A new cluster draws the same numbers whenever it starts, so that its run can be repeated.
        // A resumed cluster must not draw the ids of its earlier run again.
        let salt = if is_resumed {
            started_at.micros()
        } else {
            NEW_CLUSTER_SALT
        };
        let mut ctx = Context::new(scenario, started_at, salt);
        // A continued run starts all processes again. That is no event of the simulated world, so
        // it must not let leases expire: the store and the network have no delays until a driver is
        // active, and the first driver does not wait for its predecessor.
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
            names,
            nodes,
            drivers,
            connections: Connections::default(),
            clients: Clients::new(scenario.seed, started_at, salt),
            leaders: if scenario.world_rules().nodes_watch_store {
                Leaders::of_holders(&catalog, leases)
            } else {
                Leaders::default()
            },
            first_catalog: catalog.clone(),
            catalog,
            writing_driver: 0,
            longest_lease: scenario.timings.lease_interval,
            command_ids: SplitMix64::new(scenario.seed ^ salt),
            unanswered: BTreeMap::new(),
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

    /// Starts all processes, and schedules the first periodic events and the operations.
    fn start(&mut self, ids: &BTreeMap<&NodeName, NodeId>) {
        for index in self.member_indexes() {
            let node = &mut self.nodes[index];
            if self.progress.crashed.contains(&node.name) {
                continue;
            }
            let drawn = self.ctx.draw_node_id();
            let id = ids.get(&node.name).copied().unwrap_or(drawn);
            let incarnation = node.start(&self.ctx, id, self.catalog.record().identity.id);
            if !node.uses_push() {
                self.topology.add_node(incarnation);
            }
        }
        let now = self.ctx.now;
        self.serving.add(self.catalog.groups(), now);
        for index in 0..self.drivers.len() {
            self.start_driver(index);
        }
        for index in 0..self.nodes.len() {
            self.step_connected_node(index, |_, _| {});
        }
        self.ctx.schedule(now, Event::SafeTime);
        if self.ctx.scenario.world_rules().nodes_watch_store {
            self.ctx.schedule(now, Event::NodeReports);
        }
        self.clients.schedule_requests(&mut self.ctx);
        self.start_operations();
    }

    /// Time of the next event. `None` if there is none.
    pub fn next_at(&self) -> Option<ClusterTime> {
        self.ctx.queue.next_at()
    }

    /// Cluster time when the next event is taken. It is later than [`next_at`](Self::next_at) if
    /// that has passed.
    pub(crate) fn next_event_time(&self) -> ClusterTime {
        self.next_at().map_or(self.now(), |at| at.max(self.now()))
    }

    /// Takes the next event, and moves cluster time to it. The caller passes the event to
    /// [`handle`](Self::handle). `None` if there is nothing to handle: the event waits until its
    /// process resumes, or it was for a process that has restarted since.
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

    /// Whether an event from the queue is handled at once. Events are expensive to copy, so this
    /// usual case only borrows them.
    #[inline(always)]
    fn is_deliverable(&mut self, event: &Event) -> bool {
        !matches!(event, Event::Resumed(_))
            && self.paused_mailbox(event).is_none()
            && self.is_current(event)
    }

    /// Takes an event that is not deliverable. It waits if its process is paused, and is dropped if
    /// that has restarted. At the end of a pause, returns the next event that has waited.
    fn defer_or_resume(&mut self, event: Event) -> Option<Event> {
        if let Event::Resumed(process) = event {
            return self.resume(process).filter(|event| self.is_current(event));
        }
        if let Some(mailbox) = self.paused_mailbox(&event) {
            mailbox.defer(event);
        }
        None
    }

    /// The mailbox of the process that an event is for, if that process is paused.
    #[inline]
    fn paused_mailbox(&mut self, event: &Event) -> Option<&mut Mailbox> {
        self.mailbox(event.process()?)
            .filter(|mailbox| mailbox.is_paused())
    }

    /// Handles an event from [`next_event`](Self::next_event). Returns the outputs in order.
    pub(crate) fn handle(&mut self, event: Event) -> Vec<ClusterOutput> {
        self.on_event(event);
        std::mem::take(&mut self.ctx.outputs)
    }

    /// Takes and handles the next event, and those that are due by a time, until one has an output
    /// that needs an action. The number of events is limited, so that the caller can do other work
    /// in between.
    ///
    /// These events are not added to the [hash of the trace](Self::trace_hash), which only a
    /// checked simulation reports.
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
                // The caller may want to see the state right after an operation, and at the start
                // and the end of an outage.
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

    /// Continues the outages that were stored before the start. Call it before
    /// [`on_stored_leases`](Self::on_stored_leases).
    pub fn on_stored_outages(&mut self, stored: StoredOutages) {
        let exists = |group| self.catalog.contains(group);
        self.serving.outages.resume(stored, exists);
    }

    /// Takes note of the leases that were stored before the start. If one has expired, no node has
    /// served its group since then. If its holder is not in the cluster any more, none does from
    /// now on. `is_continued` is false for the initial state of a scenario, whose time before the
    /// start does not count.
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
            // The new start interrupts a handover, which is no event of the simulated world. So the
            // group just waits for its next holder, as a group with an offered lease does.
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

    /// Takes the stored leases of the scenario's initial state. Nodes that watch the store have
    /// them at once.
    pub(crate) fn on_initial_leases(&mut self, event: &WatchedRevision) {
        let Some(batch) = self.store.on_watch(event) else {
            return;
        };
        self.on_stored_leases(&batch.update.batch, false);

        for (index, node) in self.nodes.iter().enumerate() {
            if let (Some(id), false) = (node.id(), node.uses_push()) {
                let batch = batch.clone();
                self.ctx
                    .schedule(self.ctx.now, Event::Watch { index, id, batch });
            }
        }
    }

    /// Moves cluster time forward without processing events.
    pub fn advance_to(&mut self, time: ClusterTime) {
        self.ctx.now = self.ctx.now.max(time);
    }

    /// Takes the reply to an executed [`StoreCall`](event::StoreCall). `duration` is the time that
    /// it took. Returns when the reply is sent and watchers may see the change.
    pub fn complete_store_call(
        &mut self,
        duration: Duration,
        call: CallId,
        reply: StoreReply,
    ) -> ClusterTime {
        self.store.complete(&mut self.ctx, duration, call, reply)
    }

    /// Takes note that a writer outside of the cluster has stored a revision. `duration` is the
    /// time that this took. Returns when watchers may see the change.
    pub(crate) fn complete_concurrent_write(
        &mut self,
        duration: Duration,
        revision: Revision,
    ) -> ClusterTime {
        self.store.occupy(&mut self.ctx, duration, Some(revision))
    }

    /// Schedules when watchers are sent a revision that the store's watch returned.
    pub fn schedule_watch_event(&mut self, at: ClusterTime, event: &WatchedRevision) {
        self.store.schedule_watch_event(&mut self.ctx, at, event);
    }

    fn on_event(&mut self, event: Event) {
        let may_change_serving = event.may_change_serving();
        let first_output = self.ctx.outputs.len();
        // The first takeover of a continued run is no event of the scenario, so it triggers no
        // operation.
        let may_trigger = self.had_active_driver || !self.progress.had_active_driver;
        match event {
            Event::Driver { index, input, .. } => {
                self.step_driver(index, DriverInput::Placement(input));
            }
            Event::NextSlice { index, .. } => self.step_driver(index, DriverInput::NextSlice),
            Event::Tick { index, .. } if self.ctx.now < self.drivers[index].next_tick_at => {}
            Event::Tick { index, .. } => {
                self.drivers[index].schedule_tick(&mut self.ctx);
                self.step_driver(index, DriverInput::Placement(Input::Tick));
            }
            Event::Request(call) => self.store.on_request(&mut self.ctx, call),
            Event::Replied { call, reply, .. } => {
                let is_poll = matches!(reply, StoreReply::Record(_) | StoreReply::Outages(None));
                self.send_with(is_poll, |cluster| {
                    cluster
                        .store
                        .on_reply(&mut cluster.ctx, &mut cluster.network, call, reply);
                });
            }
            Event::Synced { revision, .. } => self.store.on_sync(&self.ctx, revision),
            Event::WatchSent { event, .. } => self.on_watch(&event),
            Event::StoreUp => self.start_store(),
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
                self.nodes[index].on_batch(&mut self.ctx, &batch);
            }
            // Only clients that look up the primary of a later time wait for its content.
            Event::Progress { index, .. } => self.nodes[index].detect_pause(self.ctx.now),
            Event::Connection(event) => self.on_connection_event(event),
            Event::ClientRequests => self.on_client_requests(),
            Event::NodeReports => self.send_node_reports(),
            Event::SafeTime => self.on_safe_time(),
            Event::Operation(index) => self.run_scheduled_operation(index),
            Event::NodeUp(index) => self.start_node(index),
            Event::NodeDown(index) => {
                if self.healed_at.is_none() {
                    self.crash_node(index);
                }
            }
            Event::NodeLeaves {
                index,
                downtime,
                exchange_version,
            } => {
                if self.healed_at.is_none() {
                    self.shut_down_node(index, downtime, exchange_version);
                }
            }
            Event::Joined { index, id } => self.on_node_joined(index, id),
            Event::Left { index, id } => self.on_node_left(index, id),
            Event::DriverUp(index) => self.start_driver(index),
            Event::Upgraded {
                process,
                exchange_version,
            } => self.upgrade(process, exchange_version),
            // `next_event` has replaced it by an event that the process has held back.
            Event::Resumed(_) => {}
            Event::FaultExpired => {
                self.network.expire_faults(self.ctx.now);
                self.resume_streams();
            }
            Event::Command {
                index, id, command, ..
            } => self.step_driver(index, DriverInput::Command(id, *command)),
            Event::MemberChanged(index) if self.is_member(index) => self.start_node(index),
            Event::MemberChanged(index) => self.stop_node(index),
            Event::Heal => self.heal(),
        }
        if may_trigger {
            self.trigger_operations(first_output);
        }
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

    /// Lets requests wait while the store has no leader. Returns whether that has begun or ended.
    fn update_wait_for_store(&mut self) -> bool {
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

    /// Reports which groups are served again.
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

    fn have_leases_expired_without_driver(&self) -> bool {
        let is_away =
            |driver: &SimulatedDriver| driver.running.is_none() || driver.mailbox.is_paused();
        let has_expired = |watched: &WatchedBatch| {
            let mut expirations = watched.update.batch.expirations();
            expirations.any(|expiration| expiration.time() <= self.now())
        };
        self.drivers.iter().all(is_away) && self.watched_batch().is_some_and(has_expired)
    }

    /// Whether the process that an event is for has not restarted since the event was queued.
    #[inline]
    fn is_current(&self, event: &Event) -> bool {
        match event {
            Event::Driver {
                index, generation, ..
            }
            | Event::Tick { index, generation }
            | Event::NextSlice { index, generation }
            | Event::Command {
                index, generation, ..
            } => {
                let driver = self.drivers.get(*index);
                driver.is_some_and(|driver| {
                    driver.running.is_some() && driver.generation == *generation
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
            | Event::WatchSent { incarnation, .. } => self.store.is_incarnation(*incarnation),
            _ => true,
        }
    }

    fn mailbox(&mut self, process: Process) -> Option<&mut Mailbox> {
        match process {
            Process::Store => Some(&mut self.store.mailbox),
            Process::Driver(index) => self
                .drivers
                .get_mut(index)
                .map(|driver| &mut driver.mailbox),
            Process::Node(index) => self.nodes.get_mut(index).map(|node| &mut node.mailbox),
        }
    }

    /// Pauses a process. It handles events that arrive meanwhile when it resumes.
    fn pause(&mut self, process: Process, duration: Duration) {
        let until = self.ctx.now + duration;
        if let Some(mailbox) = self.mailbox(process) {
            mailbox.pause(until);
            self.ctx.schedule(until, Event::Resumed(process));
        }
    }

    /// The next event that a paused process has held back, if the pause has ended. Schedules the
    /// one after it.
    fn resume(&mut self, process: Process) -> Option<Event> {
        let now = self.ctx.now;
        let event = self.mailbox(process)?.resume(now);
        if event.is_some() || !self.mailbox(process)?.is_paused() {
            match process {
                Process::Node(index) => {
                    self.nodes[index].monotonic.resume(now);
                    self.nodes[index].connected(now);
                }
                Process::Driver(index) => self.drivers[index].monotonic.resume(now),
                Process::Store => {}
            }
        }
        match event {
            Some(_) => self.ctx.schedule(now, Event::Resumed(process)),
            None => self.update_serving(),
        }
        event
    }

    /// Ends the pauses of all processes.
    fn resume_all(&mut self) {
        let now = self.ctx.now;
        let drivers = (0..self.drivers.len()).map(Process::Driver);
        let nodes = (0..self.nodes.len()).map(Process::Node);
        for process in drivers.chain(nodes).chain([Process::Store]) {
            let mailbox = self.mailbox(process);
            if mailbox.is_some_and(|mailbox| mailbox.end_pause(now)) {
                self.ctx.schedule(now, Event::Resumed(process));
            }
        }
    }

    fn start_store(&mut self) {
        if self.store.start() {
            self.resume_streams();
        }
    }
}

impl Cluster {
    /// Time of the last event.
    pub fn now(&self) -> ClusterTime {
        self.ctx.now
    }

    /// Time at which the cluster started.
    pub fn started_at(&self) -> ClusterTime {
        self.ctx.started_at
    }

    /// The scenario, with the current settings.
    pub fn scenario(&self) -> &Scenario {
        &self.ctx.scenario
    }

    /// The scenario as it was at the start. `scale-timings` sets no shorter timings than it has.
    #[doc(hidden)]
    pub fn first_scenario(&self) -> &Scenario {
        &self.ctx.first_scenario
    }

    /// Hash of all events so far. Equal for equal seeds.
    pub fn trace_hash(&self) -> u64 {
        self.ctx.trace.value()
    }

    /// Number of groups that no node serves.
    pub fn unserved_count(&self) -> usize {
        self.serving.unserved_count()
    }
}

// What observers and the daemon read.
#[doc(hidden)]
impl Cluster {
    /// Name of a process.
    pub(crate) fn name_of(&self, process: Process) -> String {
        self.names.name(ProcessSelector::One(process))
    }

    /// Which nodes are draining or removed.
    pub fn member_states(&self) -> &MemberStates {
        self.catalog.members()
    }

    /// The groups whose lease a draining node keeps, because no other node can take it.
    pub fn kept_by(&self, node: &str) -> &[GroupId] {
        self.main_driver()
            .map_or(&[], |driver| driver.placement().kept_by(node))
    }

    /// Whether a node can take leases, as the active driver judges it.
    pub fn can_take_leases(&self, node: &str) -> bool {
        self.main_driver()
            .is_some_and(|driver| driver.placement().can_take_leases(node))
    }

    /// Time until leases move for even shares to a node that has returned.
    pub fn trusted_in(&self, node: &str) -> Option<Duration> {
        self.main_driver()?.placement().trusted_in(node)
    }

    /// All nodes: up, down or removed.
    pub fn nodes(&self) -> &[NodeProcess] {
        &self.nodes
    }

    /// The node with this name.
    pub(crate) fn node(&self, name: &str) -> Option<&NodeProcess> {
        self.nodes.get(node_index(&self.nodes, name)?)
    }

    /// Tables, zones and the replicas of their groups.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    /// Whether the [catalog](Self::catalog) is still that of an earlier generation.
    pub(crate) fn is_catalog_outdated(&self) -> bool {
        self.catalog.record().identity.generation < self.first_catalog.record().identity.generation
    }

    /// Which groups are served by a node.
    pub fn serving(&self) -> &ServingState {
        &self.serving
    }

    /// The nodes and drivers that are up: as the active driver sees them if nodes have connections,
    /// otherwise as the membership service does.
    pub(crate) fn topology(&self) -> &Topology {
        let driver = self
            .main_driver()
            .filter(|_| !self.ctx.scenario.world_rules().nodes_watch_store);
        driver.map_or(&self.topology, Driver::topology)
    }

    /// The last batch that the store has sent to its watchers.
    pub(crate) fn watched_batch(&self) -> Option<&WatchedBatch> {
        self.store.latest()
    }

    /// Role of each driver; `None` for a driver that is down.
    pub fn driver_roles(&self) -> impl Iterator<Item = Option<Role>> {
        self.drivers.iter().map(SimulatedDriver::role)
    }

    /// Whether a driver is paused or frozen.
    pub fn is_driver_paused(&self, index: usize) -> bool {
        let driver = self.drivers.get(index);
        driver.is_some_and(|driver| driver.mailbox.is_paused())
    }

    /// Whether a fault of the network keeps a process from its work: a driver can't talk to the
    /// store, or a node can't talk to the driver or to the store that sends it its leases.
    pub fn is_cut_off(&self, process: Process) -> bool {
        let is_cut =
            |other| self.network.is_cut(process, other) || self.network.is_cut(other, process);
        match process {
            Process::Node(_) => {
                let watches_store = self.scenario().world_rules().nodes_watch_store;
                is_cut(Process::Driver(self.writing_driver))
                    || (watches_store && is_cut(Process::Store))
            }
            Process::Driver(_) => is_cut(Process::Store),
            Process::Store => false,
        }
    }

    /// Number of groups without a live replica, as the active driver counts them.
    pub fn groups_without_candidate(&self) -> usize {
        self.main_driver()
            .map_or(0, |driver| driver.placement().groups_without_candidate())
    }

    /// The active driver's wait for leases that the store may have lost.
    pub fn lease_wait(&self) -> Option<LeaseWait> {
        self.main_driver()?.placement().lease_wait()
    }

    /// Number of groups.
    pub(crate) fn group_count(&self) -> u64 {
        self.catalog.tables().group_count()
    }

    /// Number of messages so far.
    pub(crate) fn message_counts(&self) -> MessageCounts {
        self.network.counts()
    }

    /// Traffic of the connections between drivers and nodes so far.
    pub fn exchange_counts(&self) -> TrafficCounts {
        let mut counts = self.stopped_traffic.clone();
        for driver in self
            .drivers
            .iter()
            .filter_map(|driver| driver.running.as_ref())
        {
            counts.merge(&driver.endpoint().counts());
        }
        counts
    }

    /// The nodes that have ever connected to the active driver.
    pub fn exchange_peers(&self) -> Vec<Peer> {
        let in_flight = |id| self.connections.in_flight(id, Process::Driver(0));
        self.main_driver()
            .map_or(Vec::new(), |driver| driver.endpoint().peers(in_flight))
    }

    /// Number of client requests that no node served.
    pub fn unserved_requests(&self) -> u64 {
        self.clients.unserved
    }

    /// The longest lease interval so far.
    pub(crate) fn longest_lease(&self) -> Duration {
        self.longest_lease
    }

    /// Time at which all faults have ended.
    pub(crate) fn healed_at(&self) -> Option<ClusterTime> {
        self.healed_at
    }

    /// The time that `slow-store` adds to each request at the moment.
    pub fn injected_store_delay(&self) -> Duration {
        self.store.injected_delay(self.now())
    }

    /// Whether an accepted lease ends as planned: it was denied, its holder is stopped, its replica
    /// has moved, or its group was dropped.
    pub fn is_planned_end(&self, lease: &Lease) -> bool {
        let holder = self.node(&lease.holder_name);
        !lease.prolongable
            || holder.is_some_and(|node| !node.expects_renewal(lease.group, &self.catalog))
    }

    /// The processes of the drivers, with the faults that were injected into them.
    pub(crate) fn drivers(&self) -> &[SimulatedDriver] {
        &self.drivers
    }

    /// The index of the node that a driver runs on, if it runs on one.
    pub(crate) fn host_of_driver(&self, driver: usize) -> Option<usize> {
        self.voters.host_of(driver)
    }

    /// Whether an injected fault still waits for a request, or for a point in the work of a driver.
    pub(crate) fn has_armed_faults(&self) -> bool {
        self.store.faults.is_armed()
            || self
                .drivers
                .iter()
                .any(|driver| driver.crash_trigger.is_some())
    }

    /// The network, with the faults of its links.
    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    /// The process of the store, with the faults that were injected into it.
    pub(crate) fn store_process(&self) -> &StoreProcess {
        &self.store
    }

    /// Sends a short request for a group to the node with this index. It has no effect on later
    /// events.
    pub(crate) fn request(&mut self, node: usize, group: GroupId) -> Option<Guard> {
        self.nodes
            .get_mut(node)?
            .request(self.ctx.now, group, false)
    }

    fn main_driver(&self) -> Option<&Driver> {
        self.drivers
            .get(self.active_or_first_driver()?)?
            .running
            .as_ref()
    }

    /// The first driver that considers itself active; if there is none, the first that is up.
    fn active_or_first_driver(&self) -> Option<usize> {
        let active = self.drivers.iter().position(SimulatedDriver::is_active);
        active.or_else(|| {
            self.drivers
                .iter()
                .position(|driver| driver.running.is_some())
        })
    }
}
