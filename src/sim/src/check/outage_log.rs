//! [`OutageLogCheck`]: compares the stored outages with the times in which partitions were really
//! not served.
//!
//! A driver knows only the stored leases and the reports that reach it. So the limits depend on
//! whether a fault has disturbed these. docs/SIMULATION.md states them for users.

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

/// Shorter outages need not be recorded.
const MIN_RECORDED: Duration = Duration::from_secs(1);

/// Number of the latest stored outages that a new one is compared with.
const COMPARED_OUTAGES: usize = 16;

/// Checks the invariant `outages-recorded`. All times are true time.
#[derive(Debug, Default)]
pub(crate) struct OutageLogCheck {
    /// One of this many groups is followed.
    sample_every: u64,
    /// The lease interval at the start. No later one is shorter.
    shortest_lease: Duration,
    /// The past periods in which each of the followed groups was not served.
    periods: GroupMap<Vec<Period>>,
    /// The periods that the log must list, once its driver has had the time to store them.
    expected: VecDeque<(GroupId, Period)>,
    /// The outages that the store is about to write.
    pending: Vec<Arc<OutageRecord>>,
    /// Each version of each outage that the store has written, by the outage's number.
    written: BTreeMap<u64, Vec<WrittenOutage>>,
    /// When a driver has last become active, or the store has lost writes. Outages before that may
    /// be lost.
    recorded_since: ClusterTime,
    /// When a partition has last got a server, or was dropped.
    served_at: ClusterTime,
    /// When operations ran.
    operations: Vec<ClusterTime>,
    /// The times in which faults have disturbed the reports of nodes, or have shortly before.
    unreliable_reports: Vec<Period>,
    /// When the store has lost revisions.
    truncations: Vec<ClusterTime>,
    /// When a driver has last missed the reply to a batch.
    unanswered_write_at: ClusterTime,
    /// Whether a fault may have left the store without leases, and no partition has got a server
    /// since.
    may_lack_leases: bool,
    /// Whether the active driver has begun on such a store, and may take the cluster for a new
    /// one.
    may_seem_new: bool,
    /// Whether a fault has made the store lose any acknowledged write.
    has_lost_writes: bool,
    /// Whether a fault has deleted or damaged stored outages.
    is_damaged: bool,
    /// Whether the times of drivers can't be compared with true time.
    may_time_lag: bool,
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
    fn of(record: &OutageRecord, now: ClusterTime) -> Self {
        Self {
            from: record.outage.from,
            to: record.outage.to.unwrap_or(now),
        }
    }

    fn is_near(self, other: Self, distance: Duration) -> bool {
        self.from <= other.to + distance && other.from <= self.to + distance
    }
}

impl std::fmt::Display for Period {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "from {} to {}",
            format_clock(self.from),
            format_clock(self.to)
        )
    }
}

impl OutageLogCheck {
    pub(crate) fn new(cluster: &Cluster, may_time_lag: bool) -> Self {
        Self {
            // An odd number selects other partitions in each table.
            sample_every: (cluster.group_count() / MAX_EXHAUSTIVE_LEASES as u64) | 1,
            may_time_lag,
            shortest_lease: cluster.scenario().timings.lease_interval,
            ..Self::default()
        }
    }

    fn follows(&self, group: GroupId) -> bool {
        group.packed().is_multiple_of(self.sample_every) && !self.may_time_lag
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
                self.on_memory_lost(now);
                let knows_of_past = cluster.drivers()[*index]
                    .running
                    .as_ref()
                    .is_some_and(|driver| driver.catalog().record().earlier_lease.is_some());
                let are_leases_forgotten =
                    !self.periods.is_empty() && are_all_leases_gone(cluster, *index);
                self.may_seem_new =
                    (self.may_lack_leases || are_leases_forgotten) && !knows_of_past;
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
                self.may_lack_leases = false;
                self.served_at = now;
                for start in starts {
                    if !self.follows(start.group) {
                        continue;
                    }
                    let period = Period {
                        from: now - start.unserved_for,
                        to: now,
                    };
                    self.periods.get_or_default(start.group).push(period);
                    let spans_takeover = period.from <= self.recorded_since;
                    // Nodes of Ignite don't answer during an election, although their leases are
                    // valid.
                    let is_election =
                        spans_takeover && cluster.scenario().world_rules().store_runs_on_nodes;
                    if start.last_server.is_some()
                        && !is_election
                        && (self.is_observable(period, fault_model)
                            || self.was_noticed(start.group, period, fault_model))
                    {
                        self.expected.push_back((start.group, period));
                    }
                }
            }
            _ => {}
        }
    }

    /// Whether the active driver must have noticed an outage.
    fn is_observable(&self, period: Period, fault_model: &FaultModel) -> bool {
        let budgets = &fault_model.budgets;

        if self.has_single_cause(period, fault_model)
            && fault_model.were_reports_reliable(period.from)
        {
            period.to - period.from > MIN_RECORDED + 2 * budgets.observation
        } else if self.may_seem_new && period.from <= self.recorded_since + budgets.last_expiry {
            false
        } else {
            // A new driver needs the time of a lease to learn from the nodes what they hold.
            let from = period.from.max(self.recorded_since + budgets.last_expiry);
            period.to > from + max_unnoticed(fault_model)
        }
    }

    /// Whether the start of an outage with a single cause is stored already. Its end must then be
    /// right too.
    fn was_noticed(&self, group: GroupId, period: Period, fault_model: &FaultModel) -> bool {
        let has_same_start = |written: &WrittenOutage| {
            Period::of(&written.record, period.to)
                .from
                .abs_diff(period.from)
                <= fault_model.budgets.observation
                && written.record.groups.contains(&group)
        };
        period.to - period.from > MIN_RECORDED
            && self.has_single_cause(period, fault_model)
            && self
                .latest()
                .rev()
                .take(COMPARED_OUTAGES)
                .any(has_same_start)
    }

    /// Whether at most one operation has run during an outage, or within a recovery before it.
    fn has_single_cause(&self, period: Period, fault_model: &FaultModel) -> bool {
        let count_until = |time: ClusterTime| self.operations.partition_point(|at| *at <= time);
        count_until(period.to) <= count_until(period.from - fault_model.budgets.recovery) + 1
    }

    /// Whether the recorded times of an outage must be the true ones.
    fn is_exact(&self, period: Period, fault_model: &FaultModel) -> bool {
        self.has_single_cause(period, fault_model) && fault_model.was_undisturbed(period.from)
    }

    /// By how much the recorded times of an outage can differ from the true ones. For example, a
    /// node with a slow link takes the driver's clock to be ahead by up to half a lease interval.
    fn max_shift(&self, period: Period, fault_model: &FaultModel) -> Duration {
        let observation = fault_model.budgets.observation;
        if self.is_exact(period, fault_model) {
            observation
        } else {
            observation + fault_model.timings.lease_interval / 2
        }
    }

    /// Whether a driver could not know that partitions were served:
    ///
    /// * their leases were expired on its clock for no longer than clocks may differ;
    /// * or the reports of nodes have been disturbed for so long that the confirmed leases may have
    ///   expired;
    /// * or another driver may have renewed them, whose takeover the store has lost;
    /// * or nodes that watch the store have got a renewal whose reply was lost, and have not
    ///   reported that yet.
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
        let is_long = |period: &Period| {
            period.is_near(recorded, Duration::ZERO)
                && period.from + self.shortest_lease / 2 <= noticed_at
        };
        let is_near = |at: &ClusterTime| {
            (recorded.from - fault_model.budgets.last_expiry..=noticed_at).contains(at)
        };
        let is_within_skew =
            !record.outage.at_least && recorded.to <= recorded.from + fault_model.timings.max_skew;
        let is_before_next_report = cluster.scenario().world_rules().nodes_watch_store
            && self.unanswered_write_at + self.shortest_lease >= recorded.from
            && recorded.to
                <= recorded.from + fault_model.budgets.observation + fault_model.timings.tick;
        is_within_skew
            || is_before_next_report
            || self.unreliable_reports.iter().any(is_long)
            || self.truncations.iter().any(is_near)
    }

    /// Records whether the reports of nodes are disturbed. Call it at the periodic event, and
    /// whenever a fault may have started.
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

    fn on_memory_lost(&mut self, now: ClusterTime) {
        self.recorded_since = now;
        self.expected.clear();
    }

    pub(crate) fn on_writes_lost(&mut self) {
        self.has_lost_writes = true;
    }

    pub(crate) fn on_values_lost(&mut self, keys: &[Bytes]) {
        self.is_damaged |= keys.iter().any(|key| key.starts_with(b"outage/"));
        self.may_lack_leases |= keys.iter().any(|key| key.starts_with(LEASE_PREFIX));
        self.pending.clear();
    }

    /// Records that the store has lost all revisions after `kept`.
    pub(crate) fn truncate(&mut self, now: ClusterTime, kept: Revision) {
        self.on_memory_lost(now);
        self.truncations.push(now);
        self.may_lack_leases = true;
        self.written.retain(|_, versions| {
            versions.retain(|version| version.revision <= kept);
            !versions.is_empty()
        });
    }

    /// Records the outages of the request that the store is about to execute.
    pub(crate) fn on_request(&mut self, request: &StoreRequest) {
        self.pending = match request {
            StoreRequest::WriteOutages { write, .. } => write.records.clone(),
            _ => Vec::new(),
        };
    }

    /// Checks the outages that the store has written.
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

    /// Checks that an outage is not blamed on lost writes or on a restart that did not happen.
    /// These two causes send an operator to look for a failure, so `unknown` would be better.
    fn check_cause(
        &self,
        cluster: &Cluster,
        record: &OutageRecord,
        fault_model: &FaultModel,
    ) -> CheckResult {
        let outage = &record.outage;
        let earliest_restart = if self.may_time_lag {
            ClusterTime::ZERO
        } else {
            outage.from - fault_model.budgets.recovery
        };
        let has_restarted = |name: &NodeName| {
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

    /// Checks that each partition of an ended outage was not served, and that the outage is not
    /// longer than the true one.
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
        if let Some(other) = self
            .latest()
            .rev()
            .take(COMPARED_OUTAGES)
            .map(|written| &*written.record)
            .find(is_repeated)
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
            if !self.follows(group) || !cluster.catalog().contains(group) {
                has_all_groups = false;
                continue;
            }
            let present = cluster
                .serving()
                .unserved_since(group)
                .or_else(|| cluster.serving().expired_since_update(group, now))
                .map(|from| Period { from, to: now });
            let past = self.periods.get(&group).into_iter().flatten().copied();
            let mut near = past
                .chain(present)
                .filter(|period| period.is_near(recorded, distance));
            let Some(first) = near.next() else {
                if self.is_unverifiable(cluster, record, recorded, fault_model) {
                    return Ok(());
                }
                return fail(Some(group), format!("{group} was served all that time"));
            };
            let all = actual.get_or_insert(first);
            all.from = all.from.min(first.from);
            all.to = all.to.max(near.next_back().unwrap_or(first).to);
        }
        // The simulator counts a node whose service is down as serving, and the log does not.
        match actual.filter(|_| {
            has_all_groups
                && outage.cause != OutageCause::ServiceDown
                && self.is_exact(recorded, fault_model)
        }) {
            Some(actual)
                if recorded.from + budgets.observation < actual.from
                    || recorded.to > actual.to + budgets.observation =>
            {
                fail(None, format!("their outage only lasted {actual}"))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the true outages are stored, and that the stored ones end, when the driver has
    /// had the time for that.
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
            let records = self.latest().map(|written| &written.record);
            let mut listed = records
                .filter(|record| {
                    Period::of(record, now).is_near(period, self.max_shift(period, fault_model))
                        && record.groups.contains(&group)
                })
                .map(|record| (Period::of(record, now), record.outage.at_least));
            let is_exact = self.is_exact(period, fault_model);
            // A further fault can hit the next holder, which then seems to serve.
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
            if cluster.catalog().contains(group) && !self.is_damaged {
                return check_failed(
                    Invariant::OutagesRecorded,
                    Some(group),
                    format!("no node has served {group} {period}"),
                    what,
                );
            }
        }
        Ok(())
    }

    /// The last stored version of each outage, ascending by number.
    fn latest(&self) -> impl DoubleEndedIterator<Item = &WrittenOutage> + Clone {
        self.written.values().filter_map(|versions| versions.last())
    }

    /// Checks that `outages` lists what was written, except the oldest outages above the limit, and
    /// that none stays open.
    pub(crate) fn audit(
        &self,
        cluster: &Cluster,
        store: &dyn Metastorage,
        fault_model: &FaultModel,
    ) -> CheckResult {
        if self.is_damaged {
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
        let is_settled = |at: ClusterTime| {
            fault_model
                .undisturbed_since()
                .is_some_and(|since| cluster.now() > since.max(at) + fault_model.budgets.recovery)
        };
        // Number of newer outages that have ended, and of those that have ended without a fault
        // since.
        let mut newer = 0;
        let mut newer_undisturbed = 0;
        for WrittenOutage { record, at, .. } in self.latest().rev() {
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
                    if is_open && cluster.unserved_count() == 0 && is_settled(self.served_at) =>
                {
                    return fail(
                        format!(
                            "all partitions have been served since {}",
                            format_clock(self.served_at)
                        ),
                        &format!("outage {number} has not ended"),
                    );
                }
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
                if is_settled(*at) && fault_model.was_undisturbed(*at) {
                    newer_undisturbed += 1;
                }
            }
        }
        Ok(())
    }
}

/// Whether a driver that has just become active has found no batch, and no node has a lease either.
fn are_all_leases_gone(cluster: &Cluster, driver: usize) -> bool {
    let running = cluster.drivers()[driver].running.as_ref();
    let stored = running.and_then(|driver| driver.placement().stored_leases());
    let mut replicas = cluster
        .nodes()
        .iter()
        .filter_map(|node| node.replica(cluster.now()));
    stored.is_some_and(|(_, revision, ..)| revision == 0)
        && replicas.all(|(replica, _)| replica.batch().is_empty())
}

/// For how long a driver can take a partition for served while faults keep the reports of its
/// holder away.
fn max_unnoticed(fault_model: &FaultModel) -> Duration {
    let budgets = &fault_model.budgets;
    budgets.silence + budgets.last_expiry + 2 * budgets.observation
}
