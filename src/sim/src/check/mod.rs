//! The [`Checker`] verifies the invariants throughout a simulation, for the whole life of each
//! lease. It is an [`Observer`]: the simulation calls it at each event, and it passes the event on
//! to the checks in the modules below.
//!
//! The checker trusts neither drivers nor nodes. It sends requests as a client does, reads each
//! batch back from the store, records the messages that reach each process, and compares clocks
//! with *true time*. True time is the simulator's own clock, which no fault affects and no
//! simulated process can read.
//!
//! Checks that belong to no particular event run at each *sample*. A sample is the periodic event
//! `Event::SafeTime`, which occurs every 250 ms by default. An *audit* reads the whole store, and
//! runs much less often.
//!
//! | module | checks |
//! |---|---|
//! | `clients` | the guards that nodes give, and writes with their tokens |
//! | `availability` | each time in which a partition is not served, against the `fault_model`, which follows the injected `faults`. `fault_table` and `budgets` say how long an outage each fault may cause, and `allowances` keeps track of when these times end |
//! | `single_fault` | the tighter limits for a fault that overlaps no other. For example, a fault that is shorter than the margin must cost no lease |
//! | `liveness` | failovers, drains and new tables while a disturbance keeps repeating |
//! | `clocks` | each node's estimate of cluster time, and the times of batches, against the clocks of the drivers |
//! | `lost_leases` | that a driver waits for leases that the store may have lost, for example after none of its writes was acknowledged for a while |
//! | `quiet` | drains, moves, takeovers and renewals in a cluster without faults |
//! | `replicas` | which nodes have replicas; `downtime` checks when a node loses them |
//! | `stored` | each stored batch, and the leases that drivers send to nodes; contains the model of the store |
//! | `transitions` | the change of each lease from one batch to the next |
//! | `messages` | answers to offers; also records the messages of handovers, and requests not to renew a lease |
//! | `commands` | each stored cluster record, and the answers to commands |
//! | `tracker` | the order in which nodes see leases begin and end |
//! | `leadership` | takeovers and heartbeats |
//! | `batch_log` | each size record, and the choice between a snapshot and a delta |
//! | `causes` | the events with which `sizes` explains a batch |
//! | `write_volume` | writes that change nothing |
//! | `history` | compaction, the merging of size records, and `verify`; `size_queries` checks the answers of `sizes` |
//! | `outage_log` | the stored outages |
//! | `served_count` | the number of served partitions that a driver reports |

mod allowances;
mod availability;
mod batch_log;
mod budgets;
mod causes;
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

use std::time::Duration;

use leasehold_driver::messages::{DriverEvent, Input};
use leasehold_driver::store_call::StoreCall;
use leasehold_exchange::connection::CloseReason;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_metadata::catalog::rules::Rules;
use leasehold_metadata::records::request::{BatchWrite, RecordSwap, StoreReply, StoreRequest};
use leasehold_metastorage::store::{Bytes, Metastorage, Revision, WatchEvent};
use leasehold_scenario::{Action, Process};

use crate::check::availability::AvailabilityCheck;
pub use crate::check::availability::PartitionTime;
pub(crate) use crate::check::availability::{GroupOutage, OutageBudget};
use crate::check::batch_log::BatchLog;
pub use crate::check::budgets::Budgets;
use crate::check::causes::CauseCheck;
use crate::check::clients::ClientCheck;
use crate::check::clocks::{ClockCheck, check_physical_time};
use crate::check::commands::CommandCheck;
use crate::check::fault_model::FaultModel;
use crate::check::history::HistoryCheck;
use crate::check::leadership::{DriverRequest, LeadershipCheck};
use crate::check::liveness::LivenessCheck;
use crate::check::lost_leases::LostLeaseCheck;
use crate::check::messages::MessageLog;
use crate::check::outage_log::OutageLogCheck;
use crate::check::quiet::{QuietCheck, check_renewal, check_takeover};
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

/// The simulated time from the start of a run until its first [audit](Checker::audit). An audit
/// reads the whole store and is slow, so the later ones follow at twice this time, four times, and
/// so on.
const FIRST_AUDIT: Duration = Duration::from_secs(120);

/// Something that a run could not check, although a user would expect it to. Reports list these, so
/// that a run without a violation does not seem to prove more than it does.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Omission {
    /// Availability was not checked, because the scenario's store or network is so slow that
    /// renewals can be too late even without faults.
    SlowSettings,
    /// Partitions are unserved at the end of the run, but no driver is working, so the checker
    /// could not demand a recovery.
    NoDriver,
    /// An operation of the scenario has not run. Its field `on` names an event that triggers it,
    /// and that event never occurred.
    NoTrigger,
}

impl Omission {
    /// The text for a report, which says what was not checked and why.
    pub fn description(self) -> &'static str {
        match self {
            Self::SlowSettings => {
                "availability, because lease-interval or detection is too short for store-latency, network-delay and clock-skew"
            }
            Self::NoDriver => {
                "availability at the end, because each driver is down, is cut off, or has a wrong clock"
            }
            Self::NoTrigger => "an operation with `on`, because its event did not occur",
        }
    }
}

/// Verifies the invariants during one run of a simulation, and keeps the first violation.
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
    /// The highest revision that the store has reported in a reply or a watch event. A crash of
    /// the store must not lose any write up to this revision.
    acknowledged: Revision,
    leadership: LeadershipCheck,
    /// The takeover, heartbeat, batch or cluster record that the store is executing. The checker
    /// keeps it until the reply shows whether it was stored.
    call: Option<StoreCall>,
    quiet: QuietCheck,
    replicas: ReplicaCheck,
    commands: CommandCheck,
    fault_model: FaultModel,
    availability: AvailabilityCheck,
    single_fault: SingleFaultCheck,
    liveness: LivenessCheck,
    clocks: ClockCheck,
    lost_leases: LostLeaseCheck,
    /// The index of the driver that handles a reply of the store in the current event, if any.
    answered_driver: Option<usize>,
    batch_log: BatchLog,
    causes: CauseCheck,
    history: HistoryCheck,
    outage_log: OutageLogCheck,
    served_count: ServedCountCheck,
    write_volume: WriteVolumeCheck,
    /// When the next [audit](Self::audit) is due, as the time since the start of the run. `None`
    /// until the first event has been handled.
    next_audit: Option<Duration>,
    /// Whether the current event is `Event::SafeTime`, at which the periodic checks run.
    is_sample: bool,
    counts: CheckCounts,
    violation: Option<Violation>,
}

impl Checker {
    /// Creates the checker for a simulation that has not run yet. If the scenario starts with the
    /// leases of an existing cluster, the checker takes these leases to be correct.
    pub fn new(cluster: &Cluster) -> Self {
        let clients = ClientCheck::new(cluster);
        Self {
            history: HistoryCheck::new(clients.cluster_time_may_lag),
            outage_log: OutageLogCheck::new(cluster, clients.cluster_time_may_lag),
            rules: cluster.scenario().rules(),
            store_model: cluster
                .watched_batch()
                .map(StoreModel::with_snapshot)
                .unwrap_or_default(),
            clients,
            commands: CommandCheck::new(cluster),
            causes: CauseCheck::new(cluster),
            fault_model: FaultModel::new(cluster),
            ..Self::default()
        }
    }

    /// The first violation of the run, or `None` if all invariants have held so far.
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Consumes the checker, and returns the first violation of the run, if there was one.
    pub fn into_violation(self) -> Option<Violation> {
        self.violation
    }

    /// Lists each invariant with the number of times it was checked in a situation in which it
    /// could have failed. Invariants that don't apply to the simulated model are left out.
    pub fn checks(&self) -> impl Iterator<Item = (Invariant, u64)> {
        self.counts
            .counts()
            .filter(|(invariant, _)| invariant.exemption(self.rules).is_none())
    }

    /// How strict the check of availability was: the time since the first fault, summed over all
    /// partitions, and the part of that time in which an outage would have been a violation.
    pub(crate) fn partition_time(&self) -> PartitionTime {
        self.availability.partition_time
    }

    /// For how long the checker allows this outage of a partition to last. Call it only for an
    /// outage that is still going on, or that has ended in the last event.
    pub(crate) fn budget(&self, cluster: &Cluster, outage: GroupOutage) -> OutageBudget {
        self.availability.budget(cluster, &self.fault_model, outage)
    }

    /// Lists the checks that this run had to leave out. Call it at the end of the run.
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

    /// Records an error or a panic of the code under test as a violation of `no-failure`, unless
    /// the run already has a violation. `elapsed` is the simulated time since the start.
    pub fn fail(&mut self, elapsed: Duration, error: &str) {
        self.violation.get_or_insert_with(|| Violation {
            invariant: Invariant::NoFailure,
            elapsed,
            group: None,
            first: "the simulation was running".to_owned(),
            second: format!("it failed: {error}"),
        });
    }

    /// Reads the store as the commands `sizes`, `outages` and `verify` do, and checks their
    /// results. During a run, the checker calls this itself at growing intervals. Call it once more
    /// at the end of the run.
    pub fn audit(&mut self, cluster: &Cluster, store: &dyn Metastorage) {
        let batches = self.batch_log.batches();
        let result = self
            .history
            .audit(cluster, store, batches, &self.fault_model, &self.counts);
        self.record(cluster, result);
        let result = self.outage_log.audit(cluster, store, &self.fault_model);
        self.record(cluster, result);
    }

    /// Runs the periodic checks. Call it after `Event::SafeTime`, when the cluster has just updated
    /// its list of unserved partitions.
    fn check_sample(&mut self, cluster: &Cluster, store: &dyn Metastorage) -> CheckResult {
        self.clocks.check_estimates(cluster, &self.counts)?;
        let fault_model = &self.fault_model;
        self.liveness.check(cluster, fault_model, &self.counts)?;
        self.replicas.downtimes.check_due(cluster, fault_model)?;
        if let Some(stored) = &self.replicas.stored {
            LostLeaseCheck::check_progress(cluster, stored.record(), fault_model)?;
        }
        self.history
            .check_compacted(cluster, store, self.batch_log.batches(), fault_model)?;
        self.outage_log.check_complete(cluster, fault_model)?;
        self.served_count.check(cluster, fault_model, &self.counts)
    }

    /// Checks the outages that ended in the current event against their budgets. If this is the
    /// periodic event (`is_sample`), it also checks the outages that are still going on.
    fn check_availability(&mut self, cluster: &Cluster, is_sample: bool) -> CheckResult {
        self.availability.check_ended(cluster, &self.fault_model)?;
        if is_sample {
            self.fault_model.allow_generation_wait(cluster);
            self.availability
                .check_lasting(cluster, &self.fault_model, &self.counts)?;
        }
        Ok(())
    }

    /// Updates the checks after the store has lost acknowledged writes, because it was restored or
    /// because keys were deleted or damaged. They continue from what is left in the store.
    fn follow_lost_writes(&mut self, cluster: &Cluster, store: &dyn Metastorage) -> CheckResult {
        let revision = store.revision()?;
        self.acknowledged = self.acknowledged.min(revision);
        self.leadership.on_writes_lost(revision);
        self.store_model.on_writes_lost(cluster, store)?;
        self.tracker_log.on_writes_lost(cluster);
        self.commands.on_writes_lost(store)?;
        self.replicas.on_writes_lost();
        self.causes.on_writes_lost();
        self.outage_log.on_writes_lost();
        Ok(())
    }

    /// Passes the keys that a fault has just deleted or damaged to the checks that depend on them.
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

    /// Passes an event of the cluster to the checks that keep track of such events.
    fn notify_checks(&mut self, cluster: &Cluster, event: &ClusterEvent) {
        self.message_log
            .on_cluster_event(cluster, event, self.fault_model.faults.has_old_release);
        let result =
            self.single_fault
                .on_cluster_event(cluster, event, &self.fault_model, &self.counts);
        self.record(cluster, result);
        match event {
            // After an operation, the checks that expect an undisturbed cluster are suspended for a
            // while. The operation `timed-requests` is an exception, because it only sends requests
            // of clients and changes nothing in the cluster.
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
                // `clocks.on_active` checks that the driver has found no stored lease with too much
                // time left. The run's first active driver is exempt, because the scenario can
                // start with imported leases of any length.
                if self.lost_leases.has_had_active_driver {
                    let longest = &self.fault_model.timings;
                    let result = self.clocks.on_active(cluster, *driver, longest);
                    self.record(cluster, result);
                }
                self.lost_leases.on_active(cluster, *driver);
            }
            ClusterEvent::Driver(_, DriverEvent::UnknownVersionReplaced(version)) => {
                self.commands.on_warning(*version);
            }
            ClusterEvent::DriverDown(driver) => self.lost_leases.on_driver_down(*driver),
            ClusterEvent::TermChanged(node) => self.clients.on_term_changed(cluster, *node),
            ClusterEvent::NewGeneration => self.lost_leases.on_new_generation(cluster),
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
        self.causes.on_cluster_event(event);
        if let ClusterEvent::Driver(_, event) = event {
            self.batch_log.on_driver_event(event);
        }
    }

    /// Checks what a node or a driver has done in an event. Call it after
    /// [`notify_checks`](Self::notify_checks).
    fn verify_event(&mut self, cluster: &Cluster, event: &ClusterEvent) -> CheckResult {
        match event {
            ClusterEvent::LeasesApplied(index, id, update, changes) => {
                let node = (*index, *id);
                let counts = &self.counts;
                self.clients.on_applied(cluster, *index, *id, update);
                let awaited = self.lost_leases.on_applied(*id, update.time, changes);
                let received = self
                    .store_model
                    .check_received(cluster, *index, *id, update, counts);
                let ordered =
                    self.tracker_log
                        .on_changes(cluster, node, update.revision, changes, counts);
                received.and(awaited).and(ordered)
            }
            ClusterEvent::Driver(driver, DriverEvent::BatchStored { revision, .. }) => {
                self.store_model.on_acknowledged(*driver, *revision)
            }
            ClusterEvent::OfferAnswered(node, answer) => {
                let previous = self.store_model.last_accepted_lease(answer.group);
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
            // Unless a fault damages packets, a protocol error is a bug in the exchange. It is
            // reported here because the node connects again at once, so that it causes no outage
            // which another check would notice. The test
            // `corrupted_packets_are_detected_and_the_node_reconnects` reaches this.
            ClusterEvent::Disconnected(node, CloseReason::ProtocolError(error))
                if !cluster.has_any(&[Action::CorruptPackets]) =>
            {
                let first = "no packet was damaged";
                let second = format!("the connection of {node} has failed: {error}");
                check_failed(Invariant::NoFailure, None, first, second)
            }
            ClusterEvent::Done(node, _, until) => {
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
        }
    }

    /// Checks a request that the store has committed at `revision`, if it is a takeover, a
    /// heartbeat or a batch.
    fn check_committed(
        &mut self,
        cluster: &Cluster,
        call: &StoreCall,
        revision: Revision,
    ) -> CheckResult {
        let Some(request) = DriverRequest::of(call) else {
            return Ok(());
        };
        let driver = call.driver;
        let counts = &self.counts;
        let model = &mut self.fault_model;
        self.lost_leases
            .on_committed(cluster, call, &model.timings, &self.message_log, counts);
        let skew = model.timings.max_skew;
        let mut result =
            self.leadership
                .on_committed(cluster, (driver, request), revision, skew, counts);
        if matches!(request, DriverRequest::Takeover(_)) {
            // When a paused process resumes, that can cause a takeover before the next periodic
            // event has updated the checker's list of faults (`fault_model`). Without this
            // update, the checker would report a takeover in a cluster without faults.
            model.update_faults(cluster);
            result = result.and(check_takeover(cluster, driver, model, counts));
        }
        model.on_driver_write(cluster, driver);
        result
    }

    /// Keeps a failed check as the run's violation, unless there is an earlier violation or the
    /// invariant does not apply to the simulated model.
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
                input: Input::Reply(id, reply, _),
                ..
            } => {
                self.answered_driver = Some(*index);
                if matches!(reply, StoreReply::Committed(_) | StoreReply::Written { .. }) {
                    self.lost_leases.on_acknowledged(cluster, *index, *id);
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
        self.fault_model.on_request(cluster, call);
        let is_swap = matches!(call.request, StoreRequest::SwapRecord(_));
        self.call = (is_swap || DriverRequest::of(call).is_some()).then(|| call.clone());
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
            let longest = &self.fault_model.timings;
            let result = check_physical_time(cluster, call, write, longest, &self.counts);
            self.record(cluster, result);
            self.batch_log.on_write(write, true);
            let result = self
                .write_volume
                .on_write(cluster, write, &self.fault_model);
            self.record(cluster, result);
            let result = check_renewal(cluster, call, write, &self.fault_model, &self.counts);
            self.record(cluster, result);
        }
    }

    fn on_reply(&mut self, cluster: &Cluster, store: &dyn Metastorage, reply: &StoreReply) {
        if !matches!(reply, StoreReply::Written { .. }) {
            self.batch_log.on_refused();
        }
        let call = self.call.take();
        if let (Some(call), StoreReply::Committed(_)) = (&call, reply)
            && let StoreRequest::SwapRecord(RecordSwap { new, .. }) = &call.request
        {
            let result = self
                .replicas
                .on_record(cluster, call.driver, new, &self.fault_model);
            self.record(cluster, result);
            let result = self.commands.on_record(store, &self.counts);
            self.record(cluster, result);
        }
        let result = self.store_model.on_reply(store, reply, &self.counts);
        self.record(cluster, result);
        if let Some(call) = call
            && let StoreReply::Committed(revision) | StoreReply::Written { revision, .. } = reply
        {
            let result = self.check_committed(cluster, &call, *revision);
            self.record(cluster, result);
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
        let counts = &self.counts;
        let result = match self.batch_log.on_revision(cluster, event, counts) {
            Ok(Some((write, sizes))) => {
                self.causes
                    .on_batch(cluster, &write, &sizes, &self.fault_model, counts)
            }
            other => other.map(drop),
        };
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
        self.causes.on_writes_lost();
        self.history.truncate(kept);
        self.outage_log.truncate(cluster.now(), kept);
    }

    fn on_store_crash(&mut self, cluster: &Cluster, store: &dyn Metastorage, kept: Revision) {
        self.leadership.on_writes_lost(kept);
        let result = self.commands.on_writes_lost(store);
        self.record(cluster, result);
        self.counts.count(Invariant::NothingLost);
        let result = if kept < self.acknowledged {
            let first = format!("revision {} was acknowledged", self.acknowledged);
            let second = format!("after a crash the latest revision of the store is {kept}");
            check_failed(Invariant::NothingLost, None, first, second)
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
        self.notify_checks(cluster, event);
        let result = self.verify_event(cluster, event);
        self.record(cluster, result);
    }

    fn send_requests(&mut self, cluster: &mut Cluster) {
        let result = self.clients.send_requests(cluster, &self.counts);
        self.record(cluster, result);
    }

    fn after_step(&mut self, cluster: &Cluster, store: &dyn Metastorage) {
        self.counts.count(Invariant::NoFailure);
        self.message_log.record_waits(cluster);
        if let Some(driver) = self.answered_driver.take() {
            let result = self
                .lost_leases
                .check_confirmation(cluster, driver, &self.counts);
            self.record(cluster, result);
        }
        if self.next_audit.is_none() {
            let result = self.batch_log.add_initial(cluster, store);
            self.record(cluster, result);
        }
        let next_audit = *self.next_audit.get_or_insert(FIRST_AUDIT);
        let is_sample = std::mem::take(&mut self.is_sample);
        let may_faults_have_changed = self.fault_model.may_faults_have_changed;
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
