//! Lets the daemon's event loop run a simulated cluster, for `leasehold run`.
//!
//! [`SimulatedCluster`] wraps the simulator's `Cluster` as a `StateMachine`. It passes the drivers'
//! store requests on to the real store, and translates the simulator's events into those of the
//! daemon. It also stores what the next run needs to continue: the *definition* (the scenario that
//! was started), the *progress* (how far the run has come in it), and the measured outages.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use leasehold_daemon::commands::{AdminRequest, DriverCommand, InvalidOperation, OperationRequest};
use leasehold_daemon::event::{DaemonEvent, DaemonOutput, LocalClusterEvent};
use leasehold_daemon::settings::ProcessSettings;
use leasehold_daemon::state_machine::{LeasesByHolder, Recovered, StateMachine, driver_state};
use leasehold_daemon::status::{
    DriverState, KeptLeases, NodeState, NodeStatus, Status, UnservedPeriod,
};
use leasehold_daemon::view::View;
use leasehold_driver::messages::{DriverEvent, Reconnects};
use leasehold_driver::store_call::{CallId, StoreCall};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::lease::Lease;
use leasehold_format::model::time::{ClusterTime, DurationExt, LocalTime, SignedDuration};
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::change::CatalogChange;
use leasehold_metadata::catalog::command::{AdminError, CommandId};
use leasehold_metadata::catalog::record::ClusterKind;
use leasehold_metadata::catalog::settings::ClusterSettings;
use leasehold_metadata::outages::{OutageCause, OutageProgress};
use leasehold_metadata::records::facts::BatchFacts;
use leasehold_metadata::records::outages;
use leasehold_metadata::records::request::{BatchWrite, StoreReply, StoreRequest};
use leasehold_metadata::records::scenario::{self, DEFINITION_KEY, PROGRESS_KEY};
use leasehold_metadata::records::watch::WatchedRevision;
use leasehold_metadata::start::{Environment, StartError};
use leasehold_metastorage::store::{Metastorage, StoreError, Transaction};
use leasehold_scenario::{Definition, Operation, Process, Progress, Scenario, SimulationStart};
use leasehold_sim::Observer;
use leasehold_sim::assumptions::Assumptions;
use leasehold_sim::cluster::Cluster;
use leasehold_sim::cluster::event::{ClusterEvent, ClusterOutput};
use leasehold_sim::cluster::operations::ClusterRequest;
use leasehold_sim::cluster::process::NodeProcess;
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use serde_json::json;
use tracing::debug;

use crate::outage_writer::OutageWriter;

/// A size record names at most this many operations, so that it stays small.
const MAX_NAMED_OPERATIONS: usize = 4;

/// The settings of a process that runs with this scenario.
pub fn process_settings(scenario: &Scenario) -> ProcessSettings {
    ProcessSettings {
        is_real_driver: false,
        cluster: scenario.cluster_settings(),
        seed: scenario.seed,
        default_partitions: scenario.cluster.partitions,
        sample_every: scenario.load.sample_every,
        document: json!(scenario),
    }
}

/// A simulated cluster that the daemon runs in real time, on a real store.
pub struct SimulatedCluster {
    cluster: Cluster,
    /// The scenario from which `settings` was made.
    shown_scenario: Scenario,
    settings: Arc<ProcessSettings>,
    /// Draws the latency of the simulated store.
    latency_rng: ChaCha8Rng,
    /// Indexes of the nodes that have started with the cluster.
    first_nodes: BTreeSet<usize>,
    /// The definition of the scenario, as long as it is not in the store. The first write of the
    /// progress stores it too.
    unstored_definition: Option<Definition>,
    /// Whether this run stores its position in the scenario. A run without a scenario and with the
    /// simulator's default settings need not, until an operation is requested over HTTP.
    keeps_progress: bool,
    /// The value of [`Cluster::progress_changes`] when the progress was last stored, or `None`
    /// before the first write.
    stored_changes: Option<u64>,
    assumptions: Assumptions,
    outage_writer: OutageWriter,
}

impl SimulatedCluster {
    /// Stores the changes that `plan` needs, and creates the simulated cluster from the stored
    /// leases. Returns `None` if another process has changed the cluster record since the start was
    /// planned. May block.
    ///
    /// # Errors
    /// If the cluster record or the scenario can't be stored.
    pub fn start(
        plan: SimulationStart,
        store: &dyn Metastorage,
        environment: &dyn Environment,
    ) -> Result<Option<Recovered<Self>>, StartError> {
        let time = plan.start.time;
        let keeps_progress = plan.must_store_definition();
        let Some(started) = plan.start.commit(store, environment)? else {
            return Ok(None);
        };
        let update = started.leases.to_update();
        // Simulated nodes take their ids from the stored leases. They must not take the ids of real
        // nodes, because those processes may still be running.
        let has_real_nodes = started.catalog.record().kind == ClusterKind::Real;
        let leases = match &update {
            Some(update) if !has_real_nodes => update.batch.clone(),
            _ => LeaseBatch::default(),
        };
        let catalog = started.catalog.clone();
        // A store can have lost its cluster record, and still have leases.
        let is_resumed = started.is_resumed || update.is_some();
        let mut cluster =
            Cluster::restore(catalog, plan.scenario, plan.progress, &leases, is_resumed);
        let stored_outages = outages::read_stored(store)?;
        let outage_progress = stored_outages.progress;
        cluster.on_stored_outages(stored_outages);
        if let Some(update) = &update {
            let event = WatchedRevision {
                revision: update.revision,
                update: Some(update.clone()),
                ..WatchedRevision::default()
            };
            cluster.schedule_watch_event(time, &event);
            cluster.on_stored_leases(&update.batch, true);
        }
        let has_scenario = plan.definition.source.is_some();
        let mut machine = Self::new(cluster, plan.definition, keeps_progress, outage_progress);
        // Only a run with a scenario must store it before it starts. Other runs skip this write, so
        // that they can start even while the disk is full.
        if has_scenario {
            machine.store_progress(store, false)?;
        }
        Ok(Some(Recovered::new(machine, started, update)))
    }

    fn new(
        cluster: Cluster,
        definition: Definition,
        keeps_progress: bool,
        outage_progress: OutageProgress,
    ) -> Self {
        let scenario = cluster.scenario();
        let running = cluster.nodes().iter().filter(|node| node.id().is_some());
        Self {
            shown_scenario: scenario.clone(),
            settings: Arc::new(process_settings(scenario)),
            latency_rng: ChaCha8Rng::seed_from_u64(scenario.seed),
            first_nodes: running.map(|node| node.index).collect(),
            unstored_definition: Some(definition),
            keeps_progress,
            stored_changes: None,
            assumptions: Assumptions::default(),
            outage_writer: OutageWriter::new(outage_progress),
            cluster,
        }
    }

    /// Parses the operation of an HTTP request. It refuses a clock step beyond the scenario's
    /// `clock-bound`, because the simulation would silently shorten that step.
    fn parse_requested(&self, request: OperationRequest) -> Result<Box<Operation>, String> {
        let operation: Box<Operation> = serde_json::from_value(request.fields.into())
            .map_err(|error| InvalidOperation::from(error).to_string())?;
        let bound = self.cluster.scenario().clock_bound();
        if operation.steps_clock_beyond(bound) {
            return Err(format!(
                "clocks stay within {} ms: for a larger step, use `wrong-clock`, or set `clock-bound` in a scenario",
                bound.millis()
            ));
        }
        Ok(operation)
    }

    /// Adds the ongoing operations to the facts of a batch that is more than a plain renewal.
    fn name_operations(&self, write: &mut BatchWrite) {
        if write.facts != BatchFacts::default() || write.cause.changed() > 0 {
            let ongoing = self.cluster.ongoing_operations().take(MAX_NAMED_OPERATIONS);
            write.facts.operations = ongoing.map(|action| action.name().to_owned()).collect();
        }
    }

    /// Translates the outputs of a step of the cluster for the daemon. It also notes the measured
    /// outages, and whether the step has broken an assumption of the safety argument.
    fn finish_step(&mut self, outputs: Vec<ClusterOutput>) -> Vec<DaemonOutput> {
        let mut translated = Vec::new();
        for mut output in outputs {
            if let ClusterOutput::Store(call) = &mut output
                && let StoreRequest::Write(write) = &mut call.request
            {
                self.name_operations(write);
            }
            match &output {
                ClusterOutput::Event(event) => {
                    self.assumptions.on_cluster_event(&self.cluster, event);
                    if let ClusterEvent::Outage(record) = event {
                        self.outage_writer.add(record.clone());
                    }
                }
                ClusterOutput::Store(call) if self.answer_outage_call(call) => continue,
                _ => {}
            }
            translated.extend(translate_output(output));
        }
        self.assumptions.check_clocks(&self.cluster);
        translated
    }

    /// Answers a simulated driver's request to write, prune or check the outage log, without
    /// sending it to the store. In a simulation, the stored log has the outages that the simulator
    /// measures, not the drivers' estimates. Returns false for any other request.
    fn answer_outage_call(&mut self, call: &StoreCall) -> bool {
        let reply = match call.request {
            StoreRequest::WriteOutages { .. } | StoreRequest::PruneOutages(_) => {
                StoreReply::Committed(0)
            }
            StoreRequest::CheckOutages(_) => StoreReply::Outages(None),
            _ => return false,
        };
        let latency = self.draw_store_latency();
        self.cluster
            .complete_store_call(latency, call.call_id(), reply);
        true
    }

    fn node_status(&self, node: &NodeProcess, held: &LeasesByHolder) -> NodeStatus {
        let cluster = &self.cluster;
        let ahead = node.clock.ahead(cluster.now());
        let state = match node.id() {
            None => NodeState::Down,
            Some(_) if node.is_paused() => NodeState::Paused,
            Some(_) if cluster.is_cut_off(Process::Node(node.index)) => NodeState::CutOff,
            Some(_) if ahead.unsigned_abs() > cluster.scenario().timings.max_skew => {
                NodeState::WrongClock
            }
            Some(_) => NodeState::Up,
        };
        // A paused node serves nothing, but it still holds its leases.
        let leases = match node.id() {
            Some(id) if node.is_paused() => held.get(&id).copied().unwrap_or(0),
            _ => cluster.serving().served_by(node.index),
        };
        let members = cluster.member_states();
        NodeStatus {
            name: node.name.clone(),
            id: node.id(),
            state,
            membership: members.of(&node.name),
            can_take_leases: cluster.can_take_leases(&node.name),
            availability_zone: members.availability_zone(&node.name).cloned(),
            kept: KeptLeases::of(cluster.kept_by(&node.name)),
            trusted_in_ms: cluster.trusted_in(&node.name).map(Duration::millis),
            leases,
            starts: u64::from(self.first_nodes.contains(&node.index)),
            clock_ahead_ms: ahead.micros() as f64 / 1e3,
        }
    }

    fn driver_states(&self) -> Vec<DriverState> {
        let roles = self.cluster.driver_roles().enumerate();
        roles
            .map(|(index, role)| match role {
                Some(_) if self.cluster.is_driver_paused(index) => DriverState::Paused,
                Some(_) if self.cluster.is_cut_off(Process::Driver(index)) => DriverState::CutOff,
                _ => driver_state(role),
            })
            .collect()
    }

    /// The simulator's cluster, for reading its state.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }
}

impl StateMachine for SimulatedCluster {
    fn is_simulated(&self) -> bool {
        true
    }

    fn first_all_served_at(&self) -> Option<LocalTime> {
        self.cluster.serving().first_all_served_at().map(loop_time)
    }

    fn store_progress(
        &mut self,
        store: &dyn Metastorage,
        has_stopped: bool,
    ) -> Result<(), StoreError> {
        let changes = self.cluster.progress_changes();
        if !self.keeps_progress || (!has_stopped && self.stored_changes == Some(changes)) {
            return Ok(());
        }
        let progress = Progress {
            has_stopped,
            ..self.cluster.progress()
        };
        let mut writes = vec![scenario::put(PROGRESS_KEY, &progress)?];
        if let Some(definition) = &self.unstored_definition {
            writes.push(scenario::put(DEFINITION_KEY, definition)?);
        }
        store.invoke(Transaction {
            success: writes,
            ..Transaction::default()
        })?;
        self.unstored_definition = None;
        self.stored_changes = Some(changes);
        Ok(())
    }

    fn store_outages(
        &mut self,
        store: &dyn Metastorage,
        has_stopped: bool,
    ) -> Result<(), StoreError> {
        let outage = self.cluster.serving().outages().current_or_last();
        let open = outage.filter(|outage| outage.to.is_none());
        self.outage_writer.write_if_due(
            store,
            self.cluster.now().floor_millis(),
            open.map(|outage| outage.from),
            has_stopped,
            self.cluster.scenario().limits.kept_outages,
        )
    }

    fn unstored_outages(&self) -> Option<u64> {
        Some(self.outage_writer.unstored_count())
    }

    fn has_slow_store(&self) -> bool {
        self.cluster.first_scenario().network.has_slow_store()
    }

    fn broken_assumptions(&self) -> Vec<String> {
        self.assumptions.broken()
    }

    fn injected_store_delay(&self) -> Duration {
        self.cluster.injected_store_delay()
    }

    fn simulated_wait(&self, call: &StoreCall) -> Duration {
        let wait = self.cluster.now() - call.sent_at;
        // The usual delay of a simulated message is no fault, and would hide the measured time.
        if wait > self.cluster.scenario().network.max_delay {
            wait
        } else {
            Duration::ZERO
        }
    }

    fn draw_store_latency(&mut self) -> Duration {
        let network = &self.cluster.scenario().network;
        network.draw_store_latency(&mut self.latency_rng)
    }

    fn cluster_settings(&self) -> ClusterSettings {
        self.cluster.scenario().cluster_settings()
    }

    fn process_settings(&mut self) -> Arc<ProcessSettings> {
        if self.shown_scenario != *self.cluster.scenario() {
            self.shown_scenario = self.cluster.scenario().clone();
            self.settings = Arc::new(process_settings(&self.shown_scenario));
        }
        self.settings.clone()
    }

    fn margin(&self, until_expiration: SignedDuration) -> SignedDuration {
        self.cluster.scenario().margin(until_expiration)
    }

    fn catalog(&self) -> &Arc<Catalog> {
        self.cluster.catalog()
    }

    fn started_at(&self) -> LocalTime {
        loop_time(self.cluster.started_at())
    }

    fn now(&self) -> LocalTime {
        loop_time(self.cluster.now())
    }

    fn cluster_time(&self, at: LocalTime) -> ClusterTime {
        true_time(at).floor_millis()
    }

    fn next_at(&self) -> Option<LocalTime> {
        self.cluster.next_at().map(loop_time)
    }

    fn advance_to(&mut self, time: LocalTime) {
        self.cluster.advance_to(true_time(time));
    }

    fn step_until(&mut self, time: LocalTime) -> Vec<DaemonOutput> {
        let outputs = self.cluster.step_until(true_time(time));
        self.finish_step(outputs)
    }

    fn complete_store_call(
        &mut self,
        duration: Duration,
        call: CallId,
        mut reply: StoreReply,
        _: Reconnects,
    ) -> LocalTime {
        // A driver that becomes active continues the open outages that it reads from the store.
        // Hide those that have no cause yet, so that the driver detects them itself. Otherwise they
        // would never get a cause.
        if let StoreReply::Read(stored) = &mut reply {
            let open = &mut stored.outages.open;
            open.retain(|record| record.outage.cause != OutageCause::Unknown);
        }
        loop_time(self.cluster.complete_store_call(duration, call, reply))
    }

    fn on_watched(&mut self, at: LocalTime, event: &WatchedRevision) {
        self.cluster.schedule_watch_event(true_time(at), event);
    }

    /// No process can connect to a simulated cluster.
    fn on_command(&mut self, _: LocalTime, _: DriverCommand) {}

    fn execute(
        &mut self,
        at: LocalTime,
        id: CommandId,
        request: AdminRequest,
    ) -> Vec<DaemonOutput> {
        let request = match request {
            AdminRequest::Command(command) => ClusterRequest::Command(command),
            AdminRequest::Operation(operation) => {
                self.keeps_progress = true;
                match self.parse_requested(*operation) {
                    Ok(operation) => ClusterRequest::Operation(operation),
                    Err(reason) => {
                        return vec![DaemonOutput::Answer(id, Err(AdminError::Invalid(reason)))];
                    }
                }
            }
        };
        let outputs = self.cluster.execute(true_time(at), id, request);
        self.finish_step(outputs)
    }

    fn is_planned_end(&self, lease: &Lease) -> bool {
        self.cluster.is_planned_end(lease)
    }

    fn write_status(&mut self, status: &mut Status, held: &LeasesByHolder) -> Option<LocalTime> {
        status.nodes = self
            .cluster
            .nodes()
            .iter()
            .filter(|node| self.cluster.is_member(node.index))
            .map(|node| self.node_status(node, held))
            .collect();
        status.drivers = self.driver_states();
        status.without_candidate = self.cluster.groups_without_candidate() as u64;
        status.lease_wait = self.cluster.lease_wait().map(|wait| wait.to_string());
        status.served = status.groups - self.cluster.serving().unserved_count() as u64;
        let outage = self.cluster.serving().outages().current_or_last();
        status.outage = outage.map(|outage| UnservedPeriod {
            from: outage.from.millis(),
            to: outage.to.map(ClusterTime::millis),
            groups: outage.partitions,
            longest_ms: outage.duration(self.cluster.now()).millis(),
            is_upper_bound: false,
        });
        let (_, unserved) = self.cluster.serving().unserved().next()?;
        Some(loop_time(unserved.since))
    }

    fn write_exchange(&self, view: &View) {
        let unserved = &view.metrics().unserved;
        let total = self.cluster.unserved_requests();
        unserved.inc_by(total.saturating_sub(unserved.get()));
        if !self.cluster.scenario().rules().nodes_watch_store {
            view.set_exchange(
                self.cluster.exchange_peers(),
                self.cluster.exchange_counts(),
            );
        }
    }
}

/// The time of the event loop at a true time of the simulation. The event loop drives the
/// simulation, so the two clocks are equal.
const fn loop_time(time: ClusterTime) -> LocalTime {
    LocalTime::from_micros(time.micros())
}

/// The true time of the simulation at a time of the event loop. This is the inverse of
/// [`loop_time`].
const fn true_time(time: LocalTime) -> ClusterTime {
    ClusterTime::from_micros(time.micros())
}

fn translate_output(output: ClusterOutput) -> Option<DaemonOutput> {
    match output {
        ClusterOutput::Store(call) => Some(DaemonOutput::Store(call)),
        ClusterOutput::Load(snapshot) => Some(DaemonOutput::Load(snapshot)),
        ClusterOutput::Event(ClusterEvent::Answered(id, answer)) => {
            Some(DaemonOutput::Answer(id, answer))
        }
        ClusterOutput::Event(event) => translate_event(event).map(DaemonOutput::Event),
        // These faults need a simulated store. They don't occur here, because `leasehold run`
        // refuses a scenario that has them.
        ClusterOutput::StoreCrashed(_)
        | ClusterOutput::ConcurrentWrite(_)
        | ClusterOutput::RestoreStore(_)
        | ClusterOutput::DeleteKeys(_)
        | ClusterOutput::DamageKey(..)
        | ClusterOutput::Compact(_) => None,
    }
}

/// The event for the daemon. `None` for the events that only the checker and transcripts use.
fn translate_event(event: ClusterEvent) -> Option<DaemonEvent> {
    use DaemonEvent::{Catalog, Local};

    Some(match event {
        // The measured outages replace the estimates of the drivers.
        ClusterEvent::Driver(_, DriverEvent::Outage(_)) => return None,
        ClusterEvent::Driver(driver, event) => DaemonEvent::Driver { driver, event },
        ClusterEvent::DriverClock(driver, state) => DaemonEvent::DriverClock { driver, state },
        ClusterEvent::DriverClockMoved(driver, added) => {
            DaemonEvent::DriverClockMoved { driver, added }
        }
        ClusterEvent::NodeUp(node) => DaemonEvent::NodeUp(node),
        ClusterEvent::NodeDown(name) => DaemonEvent::NodeDown(name),
        ClusterEvent::Disconnected(name, reason) => DaemonEvent::Disconnected(name, reason),

        ClusterEvent::MemberState(name, state) => Catalog(CatalogChange::MemberState(name, state)),
        ClusterEvent::TablesCreated(groups) => Catalog(CatalogChange::TablesCreated(groups)),
        ClusterEvent::TablesDropped(groups) => Catalog(CatalogChange::TablesDropped(groups)),
        ClusterEvent::ReplicasMoved => Catalog(CatalogChange::ReplicasMoved),
        ClusterEvent::SettingsChanged(values) => Catalog(CatalogChange::Settings(values)),

        ClusterEvent::DriverUp(driver) => Local(LocalClusterEvent::DriverUp(driver)),
        ClusterEvent::DriverDown(driver) => Local(LocalClusterEvent::DriverDown(driver)),
        ClusterEvent::OperationExecuted(operation) => Local(LocalClusterEvent::OperationExecuted {
            description: operation.to_string(),
            is_fault: operation.action.is_fault(),
        }),
        ClusterEvent::OperationRefused(reason) => {
            Local(LocalClusterEvent::OperationRefused(reason))
        }
        ClusterEvent::Healed => Local(LocalClusterEvent::Healed),
        ClusterEvent::ServingStarted(starts) => {
            let interrupted = starts.iter().filter(|start| start.was_served);
            let times = interrupted.map(|start| start.unserved_for);
            Local(LocalClusterEvent::ServingStarted(times.collect()))
        }
        ClusterEvent::Outage(record) => Local(LocalClusterEvent::Outage(record)),
        ClusterEvent::WatchResynced(process) => {
            Local(LocalClusterEvent::WatchResynced(process.to_string()))
        }

        // There is one of these for each lease: too many for the log.
        ClusterEvent::OfferAnswered(..)
        | ClusterEvent::OfferReceived(..)
        | ClusterEvent::Ready(_)
        | ClusterEvent::TermChanged(_)
        | ClusterEvent::LeasesApplied(..) => return None,
        event => {
            debug!(?event, "cluster event");
            return None;
        }
    })
}
