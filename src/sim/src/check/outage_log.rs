//! Compares the outage log, which the drivers write, with the times in which partitions were really
//! not served. This is the invariant `outages-recorded`.
//!
//! The comparison goes both ways. Each stored outage must have happened (`check_ended`), and each
//! real outage that is long enough must be stored (`check_complete`). In addition, `audit` checks
//! that `leasehold outages` would show what the drivers wrote.
//!
//! A driver knows only the stored leases and the reports that reach it from the nodes. So the check
//! is strict after a single fault, and much more tolerant if faults have disturbed the driver or
//! the reports. With the default timings, the log must meet these conditions:
//!
//! * Each listed partition must really have been unserved, within 3 s of the listed time. No outage
//!   may be listed twice.
//! * After a single fault that does not disturb the nodes' reports, each outage longer than 2 s
//!   must be listed. After other faults, each outage longer than 12.5 s must be listed.
//! * After a single fault, an undisturbed driver must record the start and the end to within 0.5 s.
//!   If the driver was disturbed, the recorded end may be up to 3 s too early.
//! * No outage may be blamed on lost writes if the store has lost none, or on a restart if none of
//!   its nodes has just restarted. Other causes are compared with the fault only in runs with a
//!   single fault.
//!
//! The checker makes exceptions for what a driver can't know. An outage may be missing if it ended
//! just before the driver failed, or within 19 s after a takeover or a loss of writes. It may also
//! be missing if the store lost all leases.
//!
//! The log may list an outage that did not happen if that outage is no longer than `max-skew`. It
//! may also do so just after a loss of writes, or if the nodes' reports were disturbed for at least
//! half a lease interval. In the model `ignite-3`, a lost or late reply to a renewal may be listed
//! as an outage.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::ids::{GroupId, NodeName};
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::outages::{OutageCause, OutageRecord};
use leasehold_metadata::records::LEASE_PREFIX;
use leasehold_metadata::records::outages::{self, OutageFilter, PRUNE_EVERY};
use leasehold_metadata::records::request::StoreRequest;
use leasehold_metastorage::store::{Bytes, Metastorage, Revision, WatchEvent};
use leasehold_scenario::Action;

use crate::check::fault_model::FaultModel;
use crate::check::violation::{
    CheckCounts, CheckResult, Invariant, MAX_EXHAUSTIVE_LEASES, check_failed,
};
use crate::cluster::Cluster;
use crate::cluster::event::ClusterEvent;
use crate::transcript::format_clock;

/// A driver need not record an outage that is shorter than this, because it can fall between two
/// reports of a node.
const MIN_RECORDED: Duration = Duration::from_secs(1);

/// When the check searches the log for a duplicate of an outage record, or for the record of an
/// outage that has just ended, it reads only this many of the newest outage records.
const COMPARED_OUTAGES: usize = 16;

/// Checks the invariant `outages-recorded`: the drivers' outage log must agree with the outages
/// that really happened. All times are on the simulator's exact clock.
#[derive(Debug, Default)]
pub(crate) struct OutageLogCheck {
    /// The check compares the outages of only one in this many partitions with the log, which
    /// saves work in a large cluster. The value is 1 in a small cluster.
    sample_every: u64,
    /// The lease interval at the start of the run. `scale-timings` never sets a shorter one.
    shortest_lease: Duration,
    /// For each sampled partition, the real outages that have ended.
    periods: GroupMap<Vec<Period>>,
    /// The real outages that the log must list as soon as the driver has had the time to store
    /// them, oldest first.
    expected: VecDeque<(GroupId, Period)>,
    /// The outage records in the request that the store is executing. They move to `written` if
    /// the write succeeds.
    pending: Vec<Arc<OutageRecord>>,
    /// All versions of each outage record that the store has written, by the number of the outage.
    /// A restore can bring an older version back.
    written: BTreeMap<u64, Vec<WrittenOutage>>,
    /// The last time at which a driver became active, or the store lost revisions. Outages from
    /// before that time may be missing from the log.
    complete_since: ClusterTime,
    /// The last time at which a real outage may have ended, because a node began to serve a
    /// partition, or because tables were dropped.
    served_at: ClusterTime,
    /// The times at which the scenario has run an operation, such as a crash, or has reached
    /// `heal`, ascending. If at most one of these times is near an outage, that outage has a
    /// single cause and is checked more strictly.
    operations: Vec<ClusterTime>,
    /// The periods in which a fault may have kept the nodes' reports from the driver. Each one
    /// includes the time for the nodes to reconnect after the fault.
    unreliable_reports: Vec<Period>,
    /// The times at which the store has lost its newest revisions, by a crash or a restore.
    truncations: Vec<ClusterTime>,
    /// The last time at which a driver could not tell whether the store had written its batch.
    unanswered_write_at: ClusterTime,
    /// Whether the store may have no leases at all. This becomes true when a fault deletes leases
    /// or erases revisions, and false when a node starts to serve a partition.
    store_may_lack_leases: bool,
    /// Whether the active driver may have found no trace of earlier leases when it became active.
    /// It then takes the cluster for a new one, and records no outage for the time until it has
    /// granted the first leases.
    driver_may_assume_new_cluster: bool,
    /// Whether a fault has made the store lose any acknowledged write.
    has_lost_writes: bool,
    /// Whether a fault has deleted or damaged outage records. The log then need not be complete
    /// for the rest of the run.
    is_log_damaged: bool,
    /// Whether the scenario can make cluster time fall behind the simulator's clock, for example
    /// by freezing a driver. The times in the log then can't be compared with those of the real
    /// outages.
    cluster_time_may_lag: bool,
}

#[derive(Clone, Copy, Debug)]
struct Period {
    from: ClusterTime,
    to: ClusterTime,
}

#[derive(Debug)]
struct WrittenOutage {
    revision: Revision,
    at: ClusterTime,
    record: Arc<OutageRecord>,
}

impl Period {
    /// The period that an outage record lists. An outage that has not ended counts until `now`.
    fn of(record: &OutageRecord, now: ClusterTime) -> Self {
        Self {
            from: record.outage.from,
            to: record.outage.to.unwrap_or(now),
        }
    }

    /// Whether two periods overlap, or are at most `distance` apart.
    fn is_near(self, other: Self, distance: Duration) -> bool {
        self.from <= other.to + distance && other.from <= self.to + distance
    }
}

impl std::fmt::Display for Period {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [from, to] = [self.from, self.to].map(format_clock);
        write!(f, "from {from} to {to}")
    }
}

impl OutageLogCheck {
    pub(crate) fn new(cluster: &Cluster, cluster_time_may_lag: bool) -> Self {
        Self {
            // `| 1` makes the number odd. Otherwise the sample could contain the same partition
            // numbers in every table.
            sample_every: (cluster.group_count() / MAX_EXHAUSTIVE_LEASES as u64) | 1,
            cluster_time_may_lag,
            shortest_lease: cluster.scenario().timings.lease_interval,
            ..Self::default()
        }
    }

    /// Whether the real outages of this partition are compared with the outage log. This is false
    /// for all partitions if the cluster's clocks can fall behind the simulator's clock, because
    /// the times can't be compared then.
    fn is_sampled(&self, group: GroupId) -> bool {
        group.packed().is_multiple_of(self.sample_every) && !self.cluster_time_may_lag
    }

    pub(crate) fn on_cluster_event(
        &mut self,
        cluster: &Cluster,
        event: &ClusterEvent,
        fault_model: &FaultModel,
    ) {
        let now = cluster.now();
        match event {
            ClusterEvent::Driver(index, DriverEvent::Active { .. }) => {
                self.forget_expected_outages(now);
                let knows_earlier_generation = cluster.drivers()[*index]
                    .running
                    .as_ref()
                    .is_some_and(|driver| driver.catalog().record().earlier_lease.is_some());
                // If the store and all nodes have lost the leases, a new driver can't know that the
                // cluster has run before, unless the cluster record mentions an earlier generation.
                // `periods` is not empty if the cluster has in fact served partitions.
                let are_leases_forgotten =
                    !self.periods.is_empty() && are_all_leases_gone(cluster, *index);
                self.driver_may_assume_new_cluster = (self.store_may_lack_leases
                    || are_leases_forgotten)
                    && !knows_earlier_generation;
            }
            ClusterEvent::Driver(_, DriverEvent::WriteUnknown(_)) => self.unanswered_write_at = now,
            ClusterEvent::OperationExecuted(operation)
                if operation.action != Action::TimedRequests =>
            {
                self.operations.push(now);
            }
            ClusterEvent::Healed => self.operations.push(now),
            ClusterEvent::TablesDropped(_) => self.served_at = now,
            ClusterEvent::ServingStarted(starts) => {
                self.store_may_lack_leases = false;
                self.served_at = now;
                for start in starts {
                    if !self.is_sampled(start.group) {
                        continue;
                    }
                    let period = Period {
                        from: now - start.unserved_for,
                        to: now,
                    };
                    self.periods.get_or_default(start.group).push(period);
                    let spans_takeover = period.from <= self.complete_since;
                    // In the model `ignite-3`, no node answers requests while the store elects a
                    // leader. The leases stay valid, so the drivers don't record that time as an
                    // outage.
                    let is_election =
                        spans_takeover && cluster.scenario().world_rules().store_runs_on_nodes;
                    if start.last_server.is_some()
                        && !is_election
                        && (self.must_be_noticed(period, fault_model)
                            || self.was_noticed(start.group, period, fault_model))
                    {
                        self.expected.push_back((start.group, period));
                    }
                }
            }
            _ => {}
        }
    }

    /// Whether a real outage was so long that the active driver must have noticed it. After a
    /// single fault, the driver must notice any outage of more than about 2 s. If there were
    /// several faults, or a fault has kept the nodes' reports from the driver, the outage must be
    /// much longer.
    fn must_be_noticed(&self, period: Period, fault_model: &FaultModel) -> bool {
        let budgets = &fault_model.budgets;

        if self.has_single_cause(period, fault_model)
            && fault_model.were_reports_reliable(period.from)
        {
            period.to - period.from > MIN_RECORDED + 2 * budgets.observation
        } else if self.driver_may_assume_new_cluster
            && period.from <= self.complete_since + budgets.last_expiry
        {
            // The store may have lost all leases, so that the driver took the cluster for a new
            // one. The time before the first leases of a new cluster is no outage, so the driver
            // need not record it.
            false
        } else {
            // A driver that has just become active, or whose store has lost writes, needs about a
            // lease interval to learn from the nodes which leases they hold. So only the part of
            // the outage after that time counts towards its length.
            let from = period.from.max(self.complete_since + budgets.last_expiry);
            period.to > from + max_unnoticed(fault_model)
        }
    }

    /// Whether the driver has already stored the start of a real outage that has a single cause.
    /// The driver has then evidently noticed the outage, so it must record the right end too, even
    /// if the outage was short enough to be missed.
    fn was_noticed(&self, group: GroupId, period: Period, fault_model: &FaultModel) -> bool {
        let has_same_start = |record: &OutageRecord| {
            record.outage.from.abs_diff(period.from) <= fault_model.budgets.observation
                && record.groups.contains(&group)
        };
        period.to - period.from > MIN_RECORDED
            && self.has_single_cause(period, fault_model)
            && self.newest_records().any(has_same_start)
    }

    /// Whether at most one operation of the scenario can have caused an outage. An operation counts
    /// if it ran during the outage, or so shortly before that the cluster could still be
    /// recovering.
    fn has_single_cause(&self, period: Period, fault_model: &FaultModel) -> bool {
        let count_until = |time: ClusterTime| self.operations.partition_point(|at| *at <= time);
        count_until(period.to) <= count_until(period.from - fault_model.budgets.recovery) + 1
    }

    /// Whether the driver had all it needs to record the real start and end of an outage. The
    /// outage must have a single cause, and the driver must have stayed active and reached the
    /// store and all running nodes.
    fn is_exact(&self, period: Period, fault_model: &FaultModel) -> bool {
        self.has_single_cause(period, fault_model) && fault_model.was_undisturbed(period.from)
    }

    /// By how much the checker lets the recorded times of an outage differ from the real ones.
    /// After several faults, or after a fault of the driver or the network, it allows half a lease
    /// interval more. For example, a node with a slow link can estimate the driver's clock too high
    /// by that much, and so stops serving before the driver expects it.
    fn max_shift(&self, period: Period, fault_model: &FaultModel) -> Duration {
        let observation = fault_model.budgets.observation;
        if self.is_exact(period, fault_model) {
            observation
        } else {
            observation + fault_model.timings.lease_interval / 2
        }
    }

    /// Whether a driver may have had good reason to record an outage, although the partitions were
    /// served. There are four such cases:
    ///
    /// * The outage is no longer than the maximum skew. The leases may have expired on the driver's
    ///   clock, but not on the holder's.
    /// * In the model `ignite-3`, the reply to a renewal was lost. The nodes got the renewal from
    ///   the store, and the driver learns that only from their next reports.
    /// * A fault has kept the nodes' reports from the driver for at least half a lease interval.
    ///   The driver then can't know that its renewals have reached the nodes.
    /// * The store has just lost revisions. These may have contained renewals by another driver, of
    ///   which this driver knows nothing.
    fn is_unverifiable(
        &self,
        cluster: &Cluster,
        record: &OutageRecord,
        recorded: Period,
        fault_model: &FaultModel,
    ) -> bool {
        let first = self
            .written
            .get(&record.outage.number)
            .and_then(|versions| versions.first());
        let noticed_at = first.map_or(recorded.to, |written| written.at);
        let is_long_disturbance = |period: &Period| {
            period.is_near(recorded, Duration::ZERO)
                && period.from + self.shortest_lease / 2 <= noticed_at
        };
        let is_around_outage = |at: &ClusterTime| {
            (recorded.from - fault_model.budgets.last_expiry..=noticed_at).contains(at)
        };
        let is_within_skew =
            !record.outage.at_least && recorded.to <= recorded.from + fault_model.timings.max_skew;
        let is_before_next_report = cluster.scenario().rules().nodes_watch_store
            && self.unanswered_write_at + self.shortest_lease >= recorded.from
            && recorded.to
                <= recorded.from + fault_model.budgets.observation + fault_model.timings.tick;
        is_within_skew
            || is_before_next_report
            || self.unreliable_reports.iter().any(is_long_disturbance)
            || self.truncations.iter().any(is_around_outage)
    }

    /// If a fault can currently prevent the nodes' reports from reaching the driver, adds the
    /// present time and the time for the recovery to the periods in `unreliable_reports`. Call it
    /// at each periodic `Event::SafeTime`, and whenever a fault may have started.
    pub(crate) fn follow_faults(&mut self, now: ClusterTime, fault_model: &FaultModel) {
        if !fault_model.are_reports_disturbed() {
            return;
        }
        let to = now + fault_model.budgets.reconnect + fault_model.budgets.last_expiry;
        match self.unreliable_reports.last_mut() {
            Some(last) if last.to >= now => last.to = last.to.max(to),
            _ => self.unreliable_reports.push(Period { from: now, to }),
        }
    }

    /// Stops demanding that the log lists the outages that have ended so far. This is necessary
    /// after a takeover, because the new driver does not know which outages its predecessor had yet
    /// to store, and after a restore, which erases the newest outage records.
    fn forget_expected_outages(&mut self, now: ClusterTime) {
        self.complete_since = now;
        self.expected.clear();
    }

    pub(crate) fn on_writes_lost(&mut self) {
        self.has_lost_writes = true;
    }

    pub(crate) fn on_values_lost(&mut self, keys: &[Bytes]) {
        self.is_log_damaged |= keys.iter().any(|key| key.starts_with(b"outage/"));
        self.store_may_lack_leases |= keys.iter().any(|key| key.starts_with(LEASE_PREFIX));
        self.pending.clear();
    }

    /// Records that the store has lost all revisions after `kept`.
    pub(crate) fn truncate(&mut self, now: ClusterTime, kept: Revision) {
        self.forget_expected_outages(now);
        self.truncations.push(now);
        self.store_may_lack_leases = true;
        self.written.retain(|_, versions| {
            versions.retain(|version| version.revision <= kept);
            !versions.is_empty()
        });
    }

    /// Remembers the outage records in a request that the store is about to execute. If the store
    /// writes them, `on_revision` checks them.
    pub(crate) fn on_request(&mut self, request: &StoreRequest) {
        self.pending = match request {
            StoreRequest::WriteOutages { write, .. } => write.records.clone(),
            _ => Vec::new(),
        };
    }

    /// Checks the outage records that a new revision of the store has written, if there are any.
    pub(crate) fn on_revision(
        &mut self,
        cluster: &Cluster,
        event: &WatchEvent,
        fault_model: &FaultModel,
        counts: &CheckCounts,
    ) -> CheckResult {
        let records = std::mem::take(&mut self.pending);
        let mut keys = event.changes.iter().map(|change| &change.key);
        if !keys.any(|key| key.starts_with(b"outage/")) {
            return Ok(());
        }
        for record in records {
            self.written
                .entry(record.outage.number)
                .or_default()
                .push(WrittenOutage {
                    revision: event.revision,
                    at: cluster.now(),
                    record: record.clone(),
                });
            self.check_cause(cluster, &record, fault_model)?;
            if record.outage.to.is_some() {
                counts.count(Invariant::OutagesRecorded);
                self.check_ended(cluster, &record, fault_model)?;
            }
        }
        Ok(())
    }

    /// The times in which a sampled partition was really not served, oldest first.
    fn real_outages(
        &self,
        cluster: &Cluster,
        group: GroupId,
    ) -> impl DoubleEndedIterator<Item = Period> {
        let now = cluster.now();
        // The simulator only notices expirations from time to time, so a driver can store a short
        // outage before the simulator has seen it. See the scenario `outage-between-two-samples`.
        let present = cluster
            .serving()
            .unserved_since(group)
            .or_else(|| cluster.serving().expired_since_update(group, now))
            .map(|from| Period { from, to: now });
        let past = self.periods.get(&group).into_iter().flatten().copied();
        past.chain(present)
    }

    /// When an outage has really started. That can be long before the recorded start, if an earlier
    /// driver has not noticed the outage. See the scenario `restart-that-the-first-driver-missed`.
    fn real_start(&self, cluster: &Cluster, record: &OutageRecord) -> ClusterTime {
        let recorded = Period::of(record, cluster.now());
        record
            .groups
            .iter()
            .flat_map(|group| self.real_outages(cluster, group))
            .filter(|period| period.is_near(recorded, Duration::ZERO))
            .map(|period| period.from)
            .fold(recorded.from, ClusterTime::min)
    }

    /// Checks that an outage is not blamed on lost writes or on a restart that did not happen.
    /// Either cause would make an operator search for a failure in vain, so a driver that is not
    /// sure must record the cause `unknown`.
    fn check_cause(
        &self,
        cluster: &Cluster,
        record: &OutageRecord,
        fault_model: &FaultModel,
    ) -> CheckResult {
        let outage = &record.outage;
        // Normally the node must have restarted shortly before the outage or later. But if the
        // cluster's clocks can fall behind the simulator's clock, the recorded start of the outage
        // can't be compared with the time of the restart, so a restart at any time is accepted.
        let has_restarted = |name: &NodeName| {
            let earliest_restart = if self.cluster_time_may_lag {
                ClusterTime::ZERO
            } else {
                self.real_start(cluster, record) - fault_model.budgets.recovery
            };
            let node = cluster.node(name);
            node.is_some_and(|node| node.restarted_at >= Some(earliest_restart))
        };
        let truth = match outage.cause {
            OutageCause::StoreLostWrites if !self.has_lost_writes => "the store has lost no write",
            OutageCause::NodeRestarted if !outage.nodes.iter().any(has_restarted) => {
                "none of its nodes has restarted"
            }
            _ => return Ok(()),
        };
        let listed = format!("outage {} has the cause {}", outage.number, outage.cause);
        check_failed(Invariant::OutagesRecorded, None, listed, truth)
    }

    /// Checks the record of an outage that has ended. Each partition in it must really have been
    /// unserved, no other record may list the same outage, and the recorded outage must not be
    /// longer than the real one.
    fn check_ended(
        &self,
        cluster: &Cluster,
        record: &OutageRecord,
        fault_model: &FaultModel,
    ) -> CheckResult {
        let now = cluster.now();
        let recorded = Period::of(record, now);
        let budgets = &fault_model.budgets;
        let outage = &record.outage;
        let fail = |group, truth: String| {
            let listed = format!(
                "outage {} ({}) lists {} partitions {recorded}",
                outage.number, outage.cause, outage.partitions
            );
            check_failed(Invariant::OutagesRecorded, group, listed, truth)
        };
        if outage.partitions != record.groups.len() as u64 {
            return fail(None, format!("it has {}", record.groups.len()));
        }
        // Only a cluster that continues from an existing state can have an outage that started
        // before the simulation.
        if recorded.from < cluster.started_at() && cluster.scenario().initial_state.is_none() {
            return fail(None, "the cluster has started later".to_owned());
        }
        let is_repeated = |other: &&OutageRecord| {
            let period = Period::of(other, now);
            other.outage.number != outage.number
                && other.outage.cause == outage.cause
                && other.outage.to.is_some()
                && other.groups == record.groups
                && period.to.min(recorded.to)
                    > period.from.max(recorded.from) + MIN_RECORDED.max(budgets.observation)
        };
        if let Some(other) = self.newest_records().find(is_repeated)
            && !self.is_unverifiable(cluster, record, recorded, fault_model)
        {
            return fail(
                None,
                format!("outage {} lists them already", other.outage.number),
            );
        }
        let distance = self.max_shift(recorded, fault_model);
        let mut actual: Option<Period> = None;
        let mut has_all_groups = true;
        for group in record.groups.iter() {
            // The real outages are not known for a partition outside the sample, or of a dropped
            // table. That partition may have been the first or the last of the outage, so the total
            // length can't be checked either.
            if !self.is_sampled(group) || !cluster.catalog().contains(group) {
                has_all_groups = false;
                continue;
            }
            let mut near = self
                .real_outages(cluster, group)
                .filter(|period| period.is_near(recorded, distance));
            let Some(first) = near.next() else {
                // The partition was served during the whole recorded outage. That is a violation,
                // unless a fault has kept the driver from knowing it. The scenario
                // `short-gap-hides-renewal` reaches this.
                if self.is_unverifiable(cluster, record, recorded, fault_model) {
                    return Ok(());
                }
                return fail(Some(group), format!("{group} was served all that time"));
            };
            let all = actual.get_or_insert(first);
            all.from = all.from.min(first.from);
            all.to = all.to.max(near.next_back().unwrap_or(first).to);
        }
        // The recorded outage must not be longer than the real one. This is only checked if the
        // driver could know the exact times. It is also skipped if the program that uses a node
        // (its service) was down, because the log counts that time as an outage, whereas the
        // simulator counts the node as serving.
        if let Some(actual) = actual
            && has_all_groups
            && outage.cause != OutageCause::ServiceDown
            && self.is_exact(recorded, fault_model)
            && (recorded.from + budgets.observation < actual.from
                || recorded.to > actual.to + budgets.observation)
        {
            return fail(None, format!("their outage only lasted {actual}"));
        }
        Ok(())
    }

    /// Checks that the log lists each real outage in `expected`, and that the record neither starts
    /// too late nor ends too early. An outage is only checked once the active driver has had enough
    /// time without faults to store it.
    pub(crate) fn check_complete(
        &mut self,
        cluster: &Cluster,
        fault_model: &FaultModel,
    ) -> CheckResult {
        let now = cluster.now();
        let budgets = &fault_model.budgets;
        let Some(since) = fault_model.undisturbed_since() else {
            return Ok(());
        };
        while let Some(&(group, period)) = self.expected.front()
            && now > since.max(period.to) + budgets.recovery
        {
            self.expected.pop_front();
            let records = self.latest_versions().map(|written| &written.record);
            let mut listed = records
                .filter(|record| {
                    Period::of(record, now).is_near(period, self.max_shift(period, fault_model))
                        && record.groups.contains(&group)
                })
                .map(|record| (Period::of(record, now), record.outage.at_least));
            let is_exact = self.is_exact(period, fault_model);
            // With several faults, the next holder can fail just as it gets its lease, so that the
            // real outage goes on. The driver believes that the partition is served until it
            // notices that the holder sends no reports. So the recorded outage can end much earlier
            // than the real one.
            let max_early_end = if self.has_single_cause(period, fault_model) {
                self.max_shift(period, fault_model)
            } else {
                max_unnoticed(fault_model)
            };
            let what = if listed.clone().next().is_none() {
                "no stored outage covers this time"
            } else if is_exact
                && listed.clone().all(|(listed, at_least)| {
                    listed.from > period.from + budgets.observation && !at_least
                })
            {
                "the stored outage starts later"
            } else if listed.all(|(listed, _)| listed.to + max_early_end < period.to) {
                "the stored outage ends earlier"
            } else {
                continue;
            };
            // Nothing is demanded for a partition whose table has been dropped since, or if a fault
            // may have destroyed the outage record.
            if cluster.catalog().contains(group) && !self.is_log_damaged {
                let first = format!("no node has served {group} {period}");
                return check_failed(Invariant::OutagesRecorded, Some(group), first, what);
            }
        }
        Ok(())
    }

    /// The last stored version of each outage record, ascending by the number of the outage.
    fn latest_versions(&self) -> impl DoubleEndedIterator<Item = &WrittenOutage> + Clone {
        self.written.values().filter_map(|versions| versions.last())
    }

    /// The last stored versions of the [`COMPARED_OUTAGES`] newest outage records, newest first.
    fn newest_records(&self) -> impl Iterator<Item = &OutageRecord> {
        let newest = self.latest_versions().rev().take(COMPARED_OUTAGES);
        newest.map(|written| &*written.record)
    }

    /// Reads the outage log as `leasehold outages` does, and compares it with the records that the
    /// drivers have written. The newest `kept_outages` records must all be there, and the driver
    /// must delete older ones in time. Once all partitions have been served for a while, every
    /// recorded outage must have an end.
    pub(crate) fn audit(
        &self,
        cluster: &Cluster,
        store: &dyn Metastorage,
        fault_model: &FaultModel,
    ) -> CheckResult {
        // A fault has deleted or damaged outage records, so the log can't match what the drivers
        // wrote. See the test `removed_leases_return_after_a_takeover_without_the_outage_log`.
        if self.is_log_damaged {
            return Ok(());
        }
        let fail = |first: String, second: &str| {
            check_failed(Invariant::OutagesRecorded, None, first, second)
        };
        let list = outages::list(store, &OutageFilter::default(), &[])?;
        let listed: BTreeMap<_, _> = list
            .outages
            .iter()
            .map(|outage| (outage.number, outage))
            .collect();
        let kept = cluster.scenario().limits.kept_outages;
        // Whether the active driver has had enough time without faults after `at` to bring the log
        // up to date.
        let has_had_time_since = |at: ClusterTime| {
            fault_model
                .undisturbed_since()
                .is_some_and(|since| cluster.now() > since.max(at) + fault_model.budgets.recovery)
        };
        // The loop goes from the newest outage to the oldest. `newer` is the number of ended
        // outages that are newer than the current one, and decides whether the current one must
        // still be in the log. `newer_undisturbed` decides whether it must have been deleted. It
        // counts only the outages since which the driver has had enough time without faults to
        // delete old records.
        let mut newer = 0;
        let mut newer_undisturbed = 0;
        for WrittenOutage { record, at, .. } in self.latest_versions().rev() {
            let number = record.outage.number;
            let written = || format!("outage {number} was stored at {}", format_clock(*at));
            let is_open = record.outage.to.is_none();
            match listed.get(&number) {
                None if is_open || newer < kept => {
                    return fail(written(), "`outages` does not list it");
                }
                None => {}
                Some(outage)
                    if **outage != record.outage
                        || outages::get(store, number, &[])?.as_ref() != Some(record) =>
                {
                    return fail(
                        written(),
                        "`outages` shows other times, steps or partitions",
                    );
                }
                Some(_)
                    if is_open
                        && cluster.unserved_count() == 0
                        && has_had_time_since(self.served_at) =>
                {
                    return fail(
                        format!(
                            "all partitions have been served since {}",
                            format_clock(self.served_at)
                        ),
                        &format!("outage {number} has not ended"),
                    );
                }
                // The driver does not delete old records after each outage, but only after up to
                // `PRUNE_EVERY` new ones. So the log is allowed to have that many more than `kept`.
                Some(_)
                    if !is_open && newer_undisturbed >= kept + kept.min(PRUNE_EVERY as usize) =>
                {
                    return fail(
                        written(),
                        "it is still kept, although it is above the limit",
                    );
                }
                Some(_) => {}
            }
            if !is_open {
                newer += 1;
                if has_had_time_since(*at) && fault_model.was_undisturbed(*at) {
                    newer_undisturbed += 1;
                }
            }
        }
        Ok(())
    }
}

/// Whether no trace of the leases is left: the driver with this index has found no batch in the
/// store, and no running node has a lease either. Call it when that driver becomes active.
fn are_all_leases_gone(cluster: &Cluster, driver: usize) -> bool {
    let running = cluster.drivers()[driver].running.as_ref();
    let stored = running.and_then(|driver| driver.placement().stored_leases());
    stored.is_some_and(|(_, revision, ..)| revision == 0)
        && cluster.node_batches().all(|batch| batch.is_empty())
}

/// For how long a driver can wrongly consider a partition served, if faults keep the holder's
/// reports from reaching it.
fn max_unnoticed(fault_model: &FaultModel) -> Duration {
    let budgets = &fault_model.budgets;
    budgets.silence + budgets.last_expiry + 2 * budgets.observation
}
