//! [`Checker`]: checks the invariants at every event of a simulation.
//!
//! The checker trusts neither drivers nor nodes. It sends requests as a client does, reads each
//! batch back from the store, records the messages that reach each process, and compares clocks
//! with true time.
//!
//! | module | checks |
//! |---|---|
//! | `clients` | the guards that nodes give, and writes with their tokens |
//! | `availability` | each time in which a partition is not served, against the `fault_model`, which follows the injected `faults`. `fault_table` and `budgets` say what each fault explains, and `allowances` until when |
//! | `single_fault` | the tighter limits of a fault that is alone, such as one within the margin of a renewal |
//! | `liveness` | failovers, drains and new tables while a disturbance keeps repeating |
//! | `clocks` | the estimates of nodes and the times of batches, against the clocks of the drivers |
//! | `lost_leases` | the gaps in a driver's writes, and the wait for leases that the store may have lost |
//! | `quiet` | drains, moves, takeovers and renewals in a cluster without faults |
//! | `replicas` | which nodes have replicas; `downtime` checks when a node loses them |
//! | `stored` | each stored batch, and the leases that drivers send to nodes; contains the model of the store |
//! | `transitions` | the change of each lease from one batch to the next |
//! | `messages` | answers to offers; records Ready, Done and requests not to prolong a lease |
//! | `commands` | each stored cluster record, and the answers to commands |
//! | `tracker` | the order in which nodes see leases begin and end |
//! | `leadership` | takeovers and heartbeats |
//! | `batch_log` | each size record, and the choice between a snapshot and a delta |
//! | `write_volume` | writes that change nothing |
//! | `history` | compaction, the merging of size records, and `verify`; `size_queries` checks the answers of `sizes` |
//! | `outage_log` | the stored outages |
//! | `served_count` | the number of served partitions that a driver reports |

mod allowances;
mod availability;
mod batch_log;
mod budgets;
mod clients;
mod clocks;
mod commands;
mod downtime;
mod fault_model;
mod fault_table;
mod faults;
mod history;
mod leadership;
mod liveness;
mod lost_leases;
mod messages;
mod outage_log;
mod quiet;
mod replicas;
mod served_count;
mod single_fault;
mod size_queries;
mod stored;
mod tracker;
mod transitions;
mod violation;
mod write_volume;

use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::messages::{DriverEvent, Input};
use leasehold_driver::store_call::StoreCall;
use leasehold_exchange::connection::CloseReason;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::rules::Rules;
use leasehold_metadata::records::request::{BatchWrite, RecordSwap, StoreReply, StoreRequest};
use leasehold_metastorage::store::{Bytes, Metastorage, Revision, WatchEvent};
use leasehold_scenario::{Action, Process};

use crate::check::availability::AvailabilityCheck;
pub use crate::check::availability::PartitionTime;
pub(crate) use crate::check::availability::{GroupOutage, OutageBudget};
use crate::check::batch_log::BatchLog;
pub use crate::check::budgets::Budgets;
use crate::check::clients::ClientCheck;
use crate::check::clocks::{ClockCheck, check_physical_time};
use crate::check::commands::CommandCheck;
use crate::check::fault_model::FaultModel;
use crate::check::history::HistoryCheck;
use crate::check::leadership::{DriverRequest, LeadershipCheck};
use crate::check::liveness::LivenessCheck;
use crate::check::lost_leases::WaitCheck;
use crate::check::messages::MessageLog;
use crate::check::outage_log::OutageLogCheck;
use crate::check::quiet::QuietCheck;
use crate::check::replicas::ReplicaCheck;
use crate::check::served_count::ServedCountCheck;
use crate::check::single_fault::SingleFaultCheck;
use crate::check::stored::StoreModel;
use crate::check::tracker::TrackerLog;
use crate::check::violation::{CheckCounts, CheckResult, check_failed};
pub use crate::check::violation::{Invariant, Violation};
use crate::check::write_volume::WriteVolumeCheck;
use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, Event};
use crate::observer::Observer;

/// Simulated time of the first [audit](Checker::audit). An audit reads the whole store, so each one
/// doubles that time.
const FIRST_AUDIT: Duration = Duration::from_secs(120);

/// What a run has not checked, although a user would expect it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Omission {
    /// Even without faults, renewals may be too late.
    SlowSettings,
    /// No driver works at the end.
    NoDriver,
    /// An operation has not run.
    NoTrigger,
}

impl Omission {
    /// What was not checked, and why.
    pub fn description(self) -> &'static str {
        match self {
            Self::SlowSettings => {
                "availability, because store-latency, network-delay and clock-skew leave too little time for renewals"
            }
            Self::NoDriver => {
                "availability at the end, because each driver is down, is cut off, or has a wrong clock"
            }
            Self::NoTrigger => "an operation with `on`, because its event did not occur",
        }
    }
}

/// The checker of one run. It keeps the first violation.
///
/// # Examples
///
/// ```
/// # mod leasehold {
/// #     pub use {leasehold_metastorage::memory::MemoryStore, leasehold_scenario::Scenario};
/// #     pub use leasehold_sim::{Simulation, check::Checker};
/// # }
/// use std::{sync::Arc, time::Duration};
/// use leasehold::{Checker, MemoryStore, Scenario, Simulation};
///
/// let scenario = Scenario::parse("[cluster]\ntables = 2\npartitions = 3")?;
/// let mut simulation = Simulation::new(scenario, Arc::new(MemoryStore::new()))?;
/// let mut checker = Checker::new(simulation.cluster());
/// simulation.run_for(Duration::from_secs(15), &mut checker)?;
/// checker.audit(simulation.cluster(), simulation.store());
/// assert_eq!(checker.violation(), None);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Default)]
pub struct Checker {
    rules: Rules,
    store_model: StoreModel,
    clients: ClientCheck,
    tracker_log: TrackerLog,
    message_log: MessageLog,
    /// Highest revision that the store has reported in a reply or a watch event.
    acknowledged: Revision,
    leadership: LeadershipCheck,
    request: Option<RunningRequest>,
    quiet: QuietCheck,
    replicas: ReplicaCheck,
    commands: CommandCheck,
    fault_model: FaultModel,
    availability: AvailabilityCheck,
    single_fault: SingleFaultCheck,
    liveness: LivenessCheck,
    clocks: ClockCheck,
    waits: WaitCheck,
    /// The index of the driver that handles a reply of the store in the current event.
    answered_driver: Option<usize>,
    batch_log: BatchLog,
    history: HistoryCheck,
    outage_log: OutageLogCheck,
    served_count: ServedCountCheck,
    write_volume: WriteVolumeCheck,
    /// Simulated time of the next audit. `None` before the first event.
    next_audit: Option<Duration>,
    /// Whether the current event is the periodic one.
    is_sample: bool,
    new_record: Option<NewRecord>,
    counts: CheckCounts,
    violation: Option<Violation>,
}

/// The cluster record that the store is about to write.
#[derive(Debug)]
struct NewRecord {
    /// Index of the driver that has sent it.
    driver: usize,
    catalog: Arc<Catalog>,
}

/// The request that the store is executing.
#[derive(Debug)]
struct RunningRequest {
    call: StoreCall,
    request: DriverRequest,
}

impl Checker {
    /// The checker of a simulation that has not begun. It accepts the leases of the initial state.
    pub fn new(cluster: &Cluster) -> Self {
        let clients = ClientCheck::new(cluster);
        Self {
            history: HistoryCheck::new(clients.may_time_lag),
            outage_log: OutageLogCheck::new(cluster, clients.may_time_lag),
            rules: cluster.scenario().rules(),
            store_model: cluster
                .watched_batch()
                .map(StoreModel::with_snapshot)
                .unwrap_or_default(),
            clients,
            commands: CommandCheck::new(cluster),
            fault_model: FaultModel::new(cluster),
            ..Self::default()
        }
    }

    /// The first violation.
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Converts the checker into the first violation.
    pub fn into_violation(self) -> Option<Violation> {
        self.violation
    }

    /// For each invariant that the model keeps, the number of checks that could have failed.
    pub fn checks(&self) -> impl Iterator<Item = (Invariant, u64)> {
        self.counts
            .counts()
            .filter(|(invariant, _)| invariant.exemption(self.rules).is_none())
    }

    /// For how much of the time with faults the checker has demanded service.
    pub(crate) fn partition_time(&self) -> PartitionTime {
        self.availability.partition_time
    }

    /// The budget of an outage that lasts, or that the last event has ended.
    pub(crate) fn budget(&self, cluster: &Cluster, outage: GroupOutage) -> OutageBudget {
        self.availability.budget(cluster, &self.fault_model, outage)
    }

    /// What the run has not checked. Call it at the end.
    pub(crate) fn omissions(&self, cluster: &Cluster) -> Vec<Omission> {
        let all = [
            (!Budgets::of(cluster.first_scenario()).can_renew).then_some(Omission::SlowSettings),
            (!self.fault_model.faults.has_driver() && cluster.unserved_count() > 0)
                .then_some(Omission::NoDriver),
            cluster
                .has_untriggered_operation()
                .then_some(Omission::NoTrigger),
        ];
        all.into_iter().flatten().collect()
    }

    /// Records an error or a panic of the code under test.
    pub fn fail(&mut self, elapsed: Duration, error: &str) {
        self.violation.get_or_insert_with(|| Violation {
            invariant: Invariant::NoFailure,
            elapsed,
            group: None,
            first: "the simulation was running".to_owned(),
            second: format!("it failed: {error}"),
        });
    }

    /// Reads the store as `sizes`, `outages` and `verify` do, and checks the results. The checker
    /// does that by itself at growing intervals. Call it once more at the end of a run.
    pub fn audit(&mut self, cluster: &Cluster, store: &dyn Metastorage) {
        let result = self.history.audit(
            cluster,
            store,
            self.batch_log.batches(),
            &self.fault_model,
            &self.counts,
        );
        self.record(cluster, result);
        let result = self.outage_log.audit(cluster, store, &self.fault_model);
        self.record(cluster, result);
    }

    /// The checks that run at the periodic event, when the cluster knows which groups are served.
    fn check_sample(&mut self, cluster: &Cluster, store: &dyn Metastorage) -> CheckResult {
        self.clocks.check_estimates(cluster, &self.counts)?;
        let fault_model = &self.fault_model;
        self.liveness.check(cluster, fault_model, &self.counts)?;
        self.replicas.downtimes.check_due(cluster, fault_model)?;
        if let Some(stored) = &self.replicas.stored {
            WaitCheck::check_progress(cluster, stored.record(), fault_model)?;
        }
        self.history
            .check_compacted(cluster, store, self.batch_log.batches(), fault_model)?;
        self.outage_log.check_complete(cluster, fault_model)?;
        self.served_count.check(cluster, fault_model, &self.counts)
    }

    /// Checks the outages that the event has ended. At the periodic event, also checks those that
    /// still last.
    fn check_availability(&mut self, cluster: &Cluster, is_sample: bool) -> CheckResult {
        self.availability.check_ended(cluster, &self.fault_model)?;
        if is_sample {
            self.fault_model.allow_generation_wait(cluster);
            self.availability
                .check_lasting(cluster, &self.fault_model, &self.counts)?;
        }
        Ok(())
    }

    fn follow_lost_writes(&mut self, cluster: &Cluster, store: &dyn Metastorage) -> CheckResult {
        let revision = store.revision()?;
        self.acknowledged = self.acknowledged.min(revision);
        self.leadership.on_writes_lost(revision);
        self.store_model.on_writes_lost(cluster, store)?;
        self.tracker_log.on_writes_lost(cluster);
        self.commands.on_writes_lost(store)?;
        self.replicas.on_writes_lost();
        self.outage_log.on_writes_lost();
        Ok(())
    }

    fn follow_lost_values(
        &mut self,
        cluster: &Cluster,
        store: &dyn Metastorage,
        keys: &[Bytes],
    ) -> CheckResult {
        self.fault_model
            .on_values_lost(cluster.now(), store, keys)?;
        let revision = store.revision()?;
        self.batch_log.on_values_lost(revision, keys);
        self.history.on_values_lost(store, revision, keys)?;
        self.outage_log.on_values_lost(keys);
        Ok(())
    }

    fn record(&mut self, cluster: &Cluster, result: CheckResult) {
        if let Err(failure) = result
            && failure.invariant.exemption(self.rules).is_none()
        {
            self.violation.get_or_insert_with(|| Violation {
                invariant: failure.invariant,
                elapsed: cluster.now() - cluster.started_at(),
                group: failure.group,
                first: failure.first,
                second: failure.second,
            });
        }
    }
}

impl Observer for Checker {
    fn before_event(&mut self, cluster: &Cluster, event: &Event) {
        self.is_sample = matches!(event, Event::SafeTime);
        self.message_log.before_event(event);
        let result = self
            .commands
            .before_event(cluster, event, &self.fault_model);
        self.record(cluster, result);
        self.clients.before_event(cluster, event);
        self.clocks.record_offsets(cluster);
        self.fault_model.before_event(cluster, event);
        match event {
            Event::Replied {
                reply: StoreReply::Committed(revision) | StoreReply::Written { revision, .. },
                ..
            } => {
                self.acknowledged = self.acknowledged.max(*revision);
            }
            Event::Driver {
                index,
                input: Input::Reply(id, reply),
                ..
            } => {
                self.answered_driver = Some(*index);
                if matches!(reply, StoreReply::Committed(_) | StoreReply::Written { .. }) {
                    self.waits.on_acknowledged(cluster, *index, *id);
                }
            }
            Event::Driver {
                input: Input::KeysDeleted,
                ..
            } => self.batch_log.on_deletion_seen(),
            Event::WatchSent { event, .. } => {
                self.acknowledged = self.acknowledged.max(event.revision);
                self.store_model.on_durable(self.acknowledged);
            }
            _ => {}
        }
    }

    fn on_request(&mut self, cluster: &Cluster, store: &dyn Metastorage, call: &StoreCall) {
        let result = self.store_model.on_request(store, call);
        self.record(cluster, result);
        self.commands.on_request(call);
        self.fault_model.on_request(cluster, call);
        self.new_record = match &call.request {
            StoreRequest::SwapRecord(RecordSwap { new, .. }) => Some(NewRecord {
                driver: call.driver,
                catalog: new.clone(),
            }),
            _ => None,
        };
        self.request = DriverRequest::of(call).map(|request| RunningRequest {
            call: call.clone(),
            request,
        });
        self.outage_log.on_request(&call.request);
        if let StoreRequest::Read = call.request {
            self.clocks.on_read(cluster, call.driver);
        }
        if let StoreRequest::Compact(revision) = call.request {
            let result = self.history.on_compact(
                cluster,
                revision,
                self.batch_log.batches(),
                &self.fault_model,
                &self.counts,
            );
            self.record(cluster, result);
        }
        if let StoreRequest::Write(write) = &call.request {
            let result = check_physical_time(
                cluster,
                call,
                write,
                &self.fault_model.timings,
                &self.counts,
            );
            self.record(cluster, result);
            self.batch_log.on_write(write, true);
            let result = self
                .write_volume
                .on_write(cluster, write, &self.fault_model);
            self.record(cluster, result);
            let result = self
                .quiet
                .on_write(cluster, call, write, &self.fault_model, &self.counts);
            self.record(cluster, result);
        }
    }

    fn on_reply(&mut self, cluster: &Cluster, store: &dyn Metastorage, reply: &StoreReply) {
        if !matches!(reply, StoreReply::Written { .. }) {
            self.batch_log.on_refused();
        }
        if let (Some(new), StoreReply::Committed(_)) = (self.new_record.take(), reply) {
            let result =
                self.replicas
                    .on_record(cluster, new.driver, &new.catalog, &self.fault_model);
            self.record(cluster, result);
        }
        let result = self.commands.on_reply(store, reply, &self.counts);
        self.record(cluster, result);
        let result = self.store_model.on_reply(store, reply, &self.counts);
        self.record(cluster, result);
        if let (
            Some(RunningRequest { call, request }),
            StoreReply::Committed(revision) | StoreReply::Written { revision, .. },
        ) = (self.request.take(), reply)
        {
            let driver = call.driver;
            self.waits
                .on_committed(cluster, &call, &self.fault_model.timings, &self.counts);
            let mut result = self.leadership.on_committed(
                cluster,
                (driver, request),
                *revision,
                self.fault_model.timings.max_skew,
                &self.counts,
            );
            if matches!(request, DriverRequest::Takeover(_)) {
                // The end of a pause can cause a takeover before the next periodic event shows it.
                self.fault_model.update_faults(cluster);
                result = result.and(self.quiet.on_takeover(
                    cluster,
                    driver,
                    &self.fault_model,
                    &self.counts,
                ));
            }
            self.record(cluster, result);
            self.fault_model.on_driver_write(cluster, driver);
        }
    }

    fn on_stored(&mut self, cluster: &Cluster, update: &LeaseUpdate) {
        self.store_model.longest_skew = self.fault_model.timings.max_skew;
        let result = self
            .store_model
            .on_stored(cluster, update, &self.message_log, &self.counts);
        self.record(cluster, result);
        let result = self.quiet.on_stored(
            cluster,
            update,
            &self.fault_model,
            &self.message_log,
            &self.counts,
        );
        self.record(cluster, result);
    }

    fn on_revision(&mut self, cluster: &Cluster, event: &WatchEvent) {
        self.history.on_revision(cluster.now(), event);
        let result = self
            .write_volume
            .on_revision(cluster, event, &self.fault_model);
        self.record(cluster, result);
        let result = self.batch_log.on_revision(cluster, event, &self.counts);
        self.record(cluster, result);
        let result = self
            .outage_log
            .on_revision(cluster, event, &self.fault_model, &self.counts);
        self.record(cluster, result);
    }

    fn on_concurrent_write(
        &mut self,
        cluster: &Cluster,
        store: &dyn Metastorage,
        write: &BatchWrite,
    ) {
        self.batch_log.on_write(write, false);
        match store.revision() {
            Ok(revision) => self.leadership.on_revision(revision),
            Err(error) => self.record(cluster, Err(error.into())),
        }
        let result = self.store_model.on_concurrent_write(store);
        self.record(cluster, result);
    }

    fn on_truncated(&mut self, cluster: &Cluster, kept: Revision) {
        self.batch_log.truncate(kept);
        self.history.truncate(kept);
        self.outage_log.truncate(cluster.now(), kept);
    }

    fn on_store_crash(&mut self, cluster: &Cluster, store: &dyn Metastorage, kept: Revision) {
        self.leadership.on_writes_lost(kept);
        let result = self.commands.on_writes_lost(store);
        self.record(cluster, result);
        self.counts.count(Invariant::NothingLost);
        let result = if kept < self.acknowledged {
            check_failed(
                Invariant::NothingLost,
                None,
                format!("revision {} was acknowledged", self.acknowledged),
                format!("after a crash the latest revision of the store is {kept}"),
            )
        } else {
            self.store_model.on_store_crash(store, kept)
        };
        self.record(cluster, result);
    }

    fn on_writes_lost(&mut self, cluster: &Cluster, store: &dyn Metastorage) {
        let result = self.follow_lost_writes(cluster, store);
        self.record(cluster, result);
    }

    fn on_values_lost(&mut self, cluster: &Cluster, store: &dyn Metastorage, keys: &[Bytes]) {
        let result = self.follow_lost_values(cluster, store, keys);
        self.record(cluster, result);
    }

    fn on_cluster_event(&mut self, cluster: &Cluster, event: &ClusterEvent) {
        self.message_log
            .on_cluster_event(cluster, event, self.fault_model.faults.has_old_release);
        let result =
            self.single_fault
                .on_cluster_event(cluster, event, &self.fault_model, &self.counts);
        self.record(cluster, result);
        match event {
            // Requests of clients change nothing in the cluster.
            ClusterEvent::OperationExecuted(operation)
                if operation.action != Action::TimedRequests =>
            {
                if operation.action == Action::WrongStore {
                    self.counts.count(Invariant::OneCluster);
                }
                self.replicas.on_operation(cluster.now(), operation);
                self.quiet.on_operation(cluster.now(), operation);
            }
            ClusterEvent::NodeDown(name) => {
                self.replicas.downtimes.update(cluster, &self.fault_model);
                self.quiet.on_node_down(cluster, name, &self.fault_model);
            }
            ClusterEvent::Driver(driver, DriverEvent::Active { epoch }) => {
                let result = self.leadership.on_active(cluster, *driver, *epoch);
                self.record(cluster, result);
                // The first driver can find imported leases of any length.
                if self.waits.has_had_active_driver {
                    let longest = &self.fault_model.timings;
                    let result = self.clocks.on_active(cluster, *driver, longest);
                    self.record(cluster, result);
                }
                self.waits.on_active(cluster, *driver);
            }
            ClusterEvent::DriverDown(driver) => self.waits.on_driver_down(*driver),
            ClusterEvent::TermChanged(node) => self.clients.on_term_changed(cluster, *node),
            ClusterEvent::NewGeneration => self.waits.on_new_generation(cluster),
            ClusterEvent::DriverUp(_) => {
                self.replicas.on_driver_up(cluster.now());
                self.quiet.on_driver_up();
            }
            ClusterEvent::MemberState(..)
            | ClusterEvent::ReplicasMoved
            | ClusterEvent::TablesCreated(_)
            | ClusterEvent::TablesDropped(_) => self.quiet.on_change(cluster.now()),
            _ => {}
        }
        self.fault_model.on_cluster_event(cluster, event);
        self.availability
            .on_cluster_event(cluster.now(), event, &self.fault_model);
        self.liveness.on_cluster_event(cluster, event);
        self.outage_log
            .on_cluster_event(cluster, event, &self.fault_model);
        self.served_count.on_cluster_event(cluster.now(), event);
        if let ClusterEvent::Driver(_, event) = event {
            self.batch_log.on_driver_event(event);
        }
        let result = match event {
            ClusterEvent::LeasesApplied(index, id, update, changes) => {
                let node = (*index, *id);
                let counts = &self.counts;
                self.clients.on_applied(cluster, *index, *id, update);
                let awaited = self.waits.on_applied(*id, update.time, changes);
                let received = self
                    .store_model
                    .check_received(cluster, *index, *id, update, counts);
                received.and(awaited).and(self.tracker_log.on_changes(
                    cluster,
                    node,
                    update.revision,
                    changes,
                    counts,
                ))
            }
            ClusterEvent::Driver(driver, DriverEvent::BatchStored { revision, .. }) => {
                self.store_model.on_acknowledged(*driver, *revision)
            }
            ClusterEvent::OfferAnswered(node, answer) => {
                let previous = self
                    .store_model
                    .last_accepted_lease(answer.group, answer.start);

                self.message_log
                    .on_answer(cluster, *node, answer, previous, &self.counts)
            }
            ClusterEvent::StrayDriverFollowed(node) => check_failed(
                Invariant::OneCluster,
                None,
                "a driver has the wrong store",
                format!("{} follows it", cluster.name_of(Process::Node(*node))),
            ),
            ClusterEvent::Answered(id, Ok(result)) => self.commands.on_acknowledged(*id, result),
            ClusterEvent::Answered(id, Err(error)) => self.commands.on_failed(*id, error),
            // The node connects again at once, so no budget would show this.
            ClusterEvent::Disconnected(node, CloseReason::ProtocolError(error))
                if !cluster.scenario().has_any(&[Action::CorruptPackets]) =>
            {
                check_failed(
                    Invariant::NoFailure,
                    None,
                    "no packet was damaged",
                    format!("the connection of {node} has failed: {error}"),
                )
            }
            ClusterEvent::Done(node, id, until) => {
                self.waits.on_done(*id, *until);
                self.clients.on_done(cluster, *node, *until, &self.counts)
            }
            ClusterEvent::TimedRequests(node, guards) => {
                self.clients
                    .on_timed_requests(cluster, *node, guards, &self.counts)
            }
            ClusterEvent::LongRequests(node, guards, end) => guards.iter().try_for_each(|guard| {
                self.clients
                    .write(cluster, *node, *guard, *end, &self.counts)
            }),
            _ => Ok(()),
        };
        self.record(cluster, result);
    }

    fn send_requests(&mut self, cluster: &mut Cluster) {
        let result = self.clients.send_requests(cluster, &self.counts);
        self.record(cluster, result);
    }

    fn after_step(&mut self, cluster: &Cluster, store: &dyn Metastorage) {
        self.counts.count(Invariant::NoFailure);
        if let Some(driver) = self.answered_driver.take() {
            let result = self.waits.check_confirmation(cluster, driver, &self.counts);
            self.record(cluster, result);
        }
        if self.next_audit.is_none() {
            let result = self.batch_log.add_initial(cluster, store);
            self.record(cluster, result);
        }
        let next_audit = *self.next_audit.get_or_insert(FIRST_AUDIT);
        let is_sample = std::mem::take(&mut self.is_sample);
        let may_faults_have_changed = self.fault_model.may_faults_have_changed();
        self.fault_model.after_step(cluster);
        let result = self.check_availability(cluster, is_sample);
        self.record(cluster, result);
        if is_sample || may_faults_have_changed {
            self.outage_log
                .follow_faults(cluster.now(), &self.fault_model);
            self.replicas.downtimes.update(cluster, &self.fault_model);
        }
        if is_sample {
            let result = self.check_sample(cluster, store);
            self.record(cluster, result);
            if cluster.now() - cluster.started_at() >= next_audit {
                self.next_audit = Some(2 * next_audit);
                self.audit(cluster, store);
            }
        }
        let result = self
            .replicas
            .check(cluster, &self.fault_model, &self.counts);
        self.record(cluster, result);
        let result = self
            .quiet
            .check_moves(cluster, &self.fault_model, &self.counts);
        self.record(cluster, result);
    }
}
