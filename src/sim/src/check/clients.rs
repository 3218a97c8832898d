//! Checks safety as a client sees it. After each event, [`ClientCheck`] asks the nodes for guards,
//! and writes with their fencing tokens to a simulated storage, which has one *register* for each
//! partition.
//!
//! A real client could keep a guard until its deadline. So a guard counts as in use until then,
//! unless its node stops, or reports with Done that it has stopped using the lease. Deadlines are
//! in *true time*, the simulator's own clock. No other node may give a guard for the partition
//! while one is in use.
//!
//! Asking all nodes about all partitions after each event would be too slow. An event of one node
//! can only change what that node serves, so the check asks that node, and then the previous
//! servers of the partitions that it serves. It also regularly asks all nodes about a *sample* of a
//! few partitions, whether they hold them or not. For a sample, the guards must also agree with a
//! node's own list of its leases, and the answer of `primary` must agree with the stored lease.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::{LeaseChanges, LeaseUpdate};
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, NodeId};
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_format::model::tracker::{Primary, primary, route};
use leasehold_metastorage::store::Revision;
use leasehold_node::replica::{self, Replica};
use leasehold_scenario::{Action, Operation, Process, ProcessSelector};

use crate::check::violation::{
    CheckCounts, CheckResult, Invariant, MAX_EXHAUSTIVE_LEASES, check_failed, describe_lease,
};
use crate::cluster::Cluster;
use crate::cluster::event::Event;
use crate::cluster::serving::Guard;
use crate::transcript::{format_clock, format_time};

/// How many partitions each periodic check asks all nodes about.
const GROUPS_PER_SAMPLE: usize = 3;

/// The error that the checker tolerates in a guard's deadline, which is rounded when it is
/// converted between clocks.
const ROUNDING: Duration = Duration::from_micros(10);

#[derive(Debug, Default)]
pub(crate) struct ClientCheck {
    /// What each node has received and reported, by its index.
    node_views: BTreeMap<usize, NodeView>,
    /// All partitions that have ever had a lease.
    groups: GroupSet,
    /// The lease changes of the last batch whose changed partitions were added to `groups`. Many
    /// nodes apply the same batch, and this saves adding its partitions again for each of them.
    added_changes: LeaseChanges,
    /// The last batch whose partitions were all added to `groups`, so that it is not added again
    /// for the next node.
    added_batch: LeaseBatch,
    scope: CheckedGroups,
    /// The index of the only node that the current event concerns. `None` if all nodes must be
    /// asked for guards.
    node: Option<usize>,
    /// At regular times, the checker asks all nodes for guards of a few partitions, and so works
    /// through all partitions in turn. This is the last partition that it has picked.
    last_sampled: Option<GroupId>,
    /// How often `check_list` has been called. That function checks one node per call, and uses
    /// this counter to take the nodes in turn.
    samples: usize,
    registers: GroupMap<Register>,
    /// Whether the current event is the periodic `Event::SafeTime`. The cluster updates its list
    /// of unserved partitions at that event, so only then can the guards be compared with that
    /// list.
    is_sample: bool,
    /// Whether the scenario can make cluster time fall behind the simulator's own clock, by
    /// freezing a driver or by giving several machines a wrong clock. A lease can then still be
    /// valid when the simulator's clock has passed its expiration, so the checks that compare the
    /// two clocks are skipped.
    pub cluster_time_may_lag: bool,
}

/// The simulated storage of a partition, which remembers the last write. Real storage would refuse
/// a write with a lower fencing token, so such a write is a violation.
#[derive(Clone, Copy, Debug)]
struct Register {
    /// The highest fencing token so far, with the latest deadline and the latest expiration of all
    /// guards that had this token.
    guard: Guard,
    /// Index of the node that has given the guards with the highest token.
    node: usize,
    node_id: NodeId,
    /// When the last write happened, on the simulator's own clock.
    written_at: ClusterTime,
    /// The time at which the clients' last request with the highest token ends, but no later than
    /// the deadline of its guard. Zero if no client has kept its guard beyond the moment of its
    /// write. It is a violation if another node serves before this time, even if `node` has sent
    /// Done for the lease.
    kept_until: ClusterTime,
}

/// What the checker knows about a node: its latest batch, and what it has done under its leases.
#[derive(Debug, Default)]
struct NodeView {
    id: Option<NodeId>,
    revision: Revision,
    batch: LeaseBatch,
    /// The node's last Done message: it has stopped using the leases that expire up to this time.
    done_until: Option<HybridTimestamp>,
    /// How far the node's estimate of cluster time was behind the simulator's clock when the node
    /// gave its last guard. The total time for which drivers were frozen is subtracted, because
    /// cluster time can rightly fall behind by that much.
    lag: Option<Duration>,
    /// The clients' requests to this node that keep their guard for a while, instead of ending at
    /// once. Each has its partition, its fencing token and the time at which it ends.
    requests: Vec<(GroupId, HybridTimestamp, ClusterTime)>,
    /// The fencing tokens of the node's leases that had already expired when the node learned of a
    /// new term. The node must never serve these leases again: another node can have had a later
    /// lease, which the store has lost.
    stale_tokens: GroupMap<HybridTimestamp>,
}

/// The partitions for which to request guards after the current event.
#[derive(Debug, Default)]
enum CheckedGroups {
    #[default]
    Nothing,
    Groups(Vec<GroupId>),
    Changes(LeaseChanges),
    All,
}

impl ClientCheck {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let scenario = cluster.scenario();
        let misleads_several = |operation: &Operation| {
            let target = operation.target.as_deref();
            operation.action == Action::WrongClock
                && !matches!(
                    scenario.all_process_names().select_or_all(target),
                    ProcessSelector::One(_)
                )
        };
        Self {
            cluster_time_may_lag: scenario.operations.iter().any(misleads_several)
                || scenario.has_any(&[Action::FreezeDriver]),
            ..Self::default()
        }
    }

    pub(crate) fn before_event(&mut self, cluster: &Cluster, event: &Event) {
        self.node = None;
        self.is_sample = matches!(event, Event::SafeTime);
        self.scope = match event {
            Event::Node { index, inputs, .. } => {
                self.node = Some(*index);
                CheckedGroups::Groups(inputs.iter().flat_map(replica::Input::groups).collect())
            }
            // A clock that steps or drifts can make any lease of its node valid or invalid, so
            // guards are requested for all partitions. See the test
            // `clock_steps_within_the_skew_cost_no_lease`.
            Event::Operation(index) => {
                let operation = cluster.scenario().operations.get(*index);
                match operation.map(|operation| operation.action) {
                    Some(Action::StepClock | Action::DriftClock) => CheckedGroups::All,
                    _ => CheckedGroups::Groups(self.next_sample()),
                }
            }
            Event::Heal => CheckedGroups::All,
            Event::SafeTime => CheckedGroups::Groups(self.next_sample()),
            _ => CheckedGroups::Nothing,
        };
        if self.groups.len() <= MAX_EXHAUSTIVE_LEASES
            && !matches!(self.scope, CheckedGroups::Nothing)
            && !self.is_sample
        {
            self.scope = CheckedGroups::All;
        }
    }

    /// Records which of a node's leases have already expired when it learns of a new term. The node
    /// must never serve these again, even if a later batch renews them.
    pub(crate) fn on_term_changed(&mut self, cluster: &Cluster, index: usize) {
        // The loop below finds expired leases by the simulator's clock. That is wrong if cluster
        // time can be behind that clock, for example after a driver was frozen, so in such
        // scenarios no lease is recorded as expired. See the scenario
        // `former-driver-keeps-later-time`.
        let view = self.node_views.get_mut(&index);
        let Some(view) = view.filter(|_| !self.cluster_time_may_lag) else {
            return;
        };
        let batch = &view.batch;
        for row in batch.rows() {
            let expiration = row.expiration(batch.common_expiration()).time();
            if row.is_accepted()
                && Some(batch.holder_id(row)) == view.id
                && expiration + ROUNDING < cluster.now()
            {
                view.stale_tokens.insert(row.group(), row.start());
            }
        }
    }

    /// Records the batch that a node has just applied, and chooses the partitions for which to
    /// request guards afterwards.
    pub(crate) fn on_applied(
        &mut self,
        cluster: &Cluster,
        index: usize,
        id: NodeId,
        update: &LeaseUpdate,
    ) {
        let view = self.node_views.entry(index).or_default();
        if view.id != Some(id) {
            *view = NodeView {
                id: Some(id),
                ..NodeView::default()
            };
        }

        let is_next = update.previous_revision == view.revision;
        // Usually it is enough to request guards for the partitions that the batch lists as
        // changed. But if the node's leases can have expired, a renewal makes all of them valid
        // again without listing any, so guards are then requested for all partitions.
        let physical = cluster.now() + cluster.first_scenario().clock_bound();
        let common = view.batch.common_expiration();
        let had_expired = common.time() <= physical && !view.batch.is_empty();
        view.revision = update.revision;
        view.batch = update.batch.clone();
        if !update.changes.is_empty() && !update.changes.is_shared_with(&self.added_changes) {
            self.groups.extend(update.changed_groups());
            self.added_changes = update.changes.clone();
        }
        if (!is_next || had_expired) && !update.batch.shares_rows_with(&self.added_batch) {
            self.groups
                .extend(update.batch.rows().iter().map(|row| row.group()));
            self.added_batch = update.batch.clone();
        }
        let is_only_change = matches!(self.scope, CheckedGroups::Nothing);
        self.node = Some(index).filter(|_| is_only_change || self.node == Some(index));
        self.scope = if is_only_change
            && is_next
            && !had_expired
            && self.groups.len() > MAX_EXHAUSTIVE_LEASES
        {
            CheckedGroups::Changes(update.changes.clone())
        } else {
            CheckedGroups::All
        };
    }

    /// Requests guards for the partitions that the last event may have affected, and writes with
    /// each guard that a node gives.
    pub(crate) fn send_requests(
        &mut self,
        cluster: &mut Cluster,
        counts: &CheckCounts,
    ) -> CheckResult {
        let groups = match mem::take(&mut self.scope) {
            CheckedGroups::Nothing => return Ok(()),
            CheckedGroups::Groups(groups) => groups,
            CheckedGroups::Changes(changes) => {
                changes.iter().filter_map(|change| change.group()).collect()
            }
            CheckedGroups::All => self.groups.iter().collect(),
        };
        if self.is_sample {
            self.check_list(cluster, &groups)?;
            check_primary(cluster, &groups, counts)?;
        }
        for group in groups {
            if let Some(node) = self.node {
                let Some(guard) = cluster.request(node, group) else {
                    continue;
                };
                // If another node was the last to serve this partition, it is asked for a guard
                // too, to find out whether both nodes serve. Its last recorded guard is not enough:
                // in a large cluster, the checker does not request a new guard after each renewal.
                // See the test
                // `checker_detects_two_servers_of_a_group_when_clocks_exceed_the_skew`.
                if let Some(previous) = self.registers.get(&group).map(|register| register.node)
                    && previous != node
                    && let Some(guard) = cluster.request(previous, group)
                {
                    self.write(cluster, previous, (group, guard), ClusterTime::ZERO, counts)?;
                }
                self.write(cluster, node, (group, guard), ClusterTime::ZERO, counts)?;
                continue;
            }

            let mut is_served = false;
            for node in 0..cluster.nodes().len() {
                if let Some(guard) = cluster.request(node, group) {
                    self.write(cluster, node, (group, guard), ClusterTime::ZERO, counts)?;
                    is_served = true;
                }
            }
            if self.is_sample
                && !is_served
                && cluster.catalog().contains(group)
                && !cluster.serving().is_unserved(group)
            {
                let first = format!("a node has a valid lease of {group}");
                let second = "no node gives a guard";
                return check_failed(Invariant::ServedInTime, Some(group), first, second);
            }
        }
        Ok(())
    }

    /// Checks that a node's own list of the partitions that it serves agrees with the guards that
    /// it gives, and with the number that it reports. Each call checks the next node in turn. Large
    /// clusters are skipped.
    fn check_list(&mut self, cluster: &mut Cluster, groups: &[GroupId]) -> CheckResult {
        self.samples += 1;
        let index = self.samples % cluster.nodes().len();
        if self.groups.len() > MAX_EXHAUSTIVE_LEASES {
            return Ok(());
        }
        let Some((listed, count)) = cluster.nodes()[index].listed_groups(cluster.now()) else {
            return Ok(());
        };
        let differing = groups
            .iter()
            .find(|group| listed.contains(group) != cluster.request(index, **group).is_some());
        let second = match differing {
            Some(group) => format!("its guards for {group} disagree"),
            None if count != listed.len() as u64 => format!("it counts {count}"),
            None => return Ok(()),
        };
        let first = format!(
            "{} lists {} leases",
            cluster.name_of(Process::Node(index)),
            listed.len()
        );
        check_failed(Invariant::RightToServe, differing.copied(), first, second)
    }

    /// Picks a few partitions for a spot check. Successive calls go through all partitions in turn.
    fn next_sample(&mut self) -> Vec<GroupId> {
        let groups: &mut dyn Iterator<Item = GroupId> = match self.last_sampled {
            Some(last) => &mut self
                .groups
                .iter_from(last)
                .filter(move |group| *group != last),
            None => &mut self.groups.iter(),
        };
        let sample: Vec<_> = groups.take(GROUPS_PER_SAMPLE).collect();
        self.last_sampled = sample.last().copied();
        sample
    }

    /// Checks a guard that the node with this index has given, and uses it for a write to the
    /// partition's simulated storage. The client keeps the guard until `kept_until`, which is zero
    /// for a request that ends at once.
    pub(crate) fn write(
        &mut self,
        cluster: &Cluster,
        index: usize,
        (group, guard): (GroupId, Guard),
        kept_until: ClusterTime,
        counts: &CheckCounts,
    ) -> CheckResult {
        let now = cluster.now();
        let Some(id) = cluster.nodes().get(index).and_then(|node| node.id()) else {
            return Ok(());
        };
        self.check_right_to_serve(cluster, (index, id), (group, guard), counts)?;
        if self.cluster_time_may_lag {
            self.check_lag(cluster, index, guard)?;
        }
        let new = Register {
            guard,
            node: index,
            node_id: id,
            written_at: now,
            kept_until: kept_until.min(guard.deadline),
        };
        if kept_until > now {
            let view = self.node_views.entry(index).or_default();
            view.requests.push((group, guard.token, kept_until));
        }
        let register = self.registers.get_or_insert_with(group, || new);
        let old = mem::replace(register, new);
        counts.count(Invariant::OneServer);
        if (old.node_id, old.guard.token) == (id, guard.token) {
            register.guard.deadline = guard.deadline.max(old.guard.deadline);
            register.guard.expiration = guard.expiration.max(old.guard.expiration);
            register.kept_until = new.kept_until.max(old.kept_until);
            return Ok(());
        }
        counts.count(Invariant::TokensGrow);
        counts.count(Invariant::NotFenced);
        self.check_succession(cluster, group, old, new)
    }

    /// Checks the guards that a node has given for the operation `timed-requests`, and writes to
    /// the simulated storage with each. The client keeps each guard in use until its deadline.
    pub(crate) fn on_timed_requests(
        &mut self,
        cluster: &Cluster,
        index: usize,
        guards: &[(GroupId, Guard)],
        counts: &CheckCounts,
    ) -> CheckResult {
        if let Some(view) = self.node_views.get_mut(&index) {
            view.requests.retain(|(.., end)| *end > cluster.now());
        }
        guards.iter().try_for_each(|&(group, guard)| {
            let end = guard.deadline - ROUNDING;
            self.write(cluster, index, (group, guard), end, counts)
        })
    }

    /// Checks a client's write to a partition whose fencing token or node differs from that of the
    /// previous write. The guard of the previous write must have ended. The new token, which is a
    /// timestamp, must be later than the previous token and than the time of the previous write.
    fn check_succession(
        &self,
        cluster: &Cluster,
        group: GroupId,
        old: Register,
        new: Register,
    ) -> CheckResult {
        let now = cluster.now();
        let guard = new.guard;
        let is_done = self
            .node_views
            .get(&old.node)
            .is_some_and(|view| view.done_until >= Some(old.guard.expiration));
        let valid_until = if is_done {
            old.kept_until
        } else {
            old.guard.deadline
        };
        let is_running =
            cluster.nodes().get(old.node).and_then(|node| node.id()) == Some(old.node_id);
        let is_old_guard_valid = is_running && now + ROUNDING < valid_until;
        // A fencing token is the start of its lease, which must come after the last write under the
        // previous lease. The token is in cluster time and `written_at` is on the simulator's
        // clock, so the comparison is skipped if cluster time can be behind.
        let is_early =
            !self.cluster_time_may_lag && guard.token.time() < old.written_at.floor_millis();
        let (invariant, when, time) = if is_old_guard_valid && old.node_id != new.node_id {
            (Invariant::OneServer, "valid until", valid_until)
        } else if is_old_guard_valid && guard.token > old.guard.token {
            (Invariant::NotFenced, "valid until", valid_until)
        } else if guard.token <= old.guard.token || is_early {
            (Invariant::TokensGrow, "at", old.written_at)
        } else {
            return Ok(());
        };
        let name = |index| cluster.name_of(Process::Node(index));
        let first = format!(
            "{} gave a guard with token {}, {when} {}",
            name(old.node),
            format_time(old.guard.token),
            format_clock(time)
        );
        let second = format!(
            "{} gave a guard with token {} at {}",
            name(new.node),
            format_time(guard.token),
            format_clock(now)
        );
        check_failed(invariant, Some(group), first, second)
    }

    /// Checks that a node's estimate of cluster time has not jumped back since the node gave its
    /// last guard. The checker accepts a jump by the time for which drivers were frozen, plus a
    /// tolerance of one lease interval and twice the maximum skew.
    fn check_lag(&mut self, cluster: &Cluster, index: usize, guard: Guard) -> CheckResult {
        let timings = &cluster.first_scenario().timings;
        // Cluster time stands still while the active driver is frozen. A node whose clock has kept
        // running must then follow the driver's clock back, so the length of all freezes is
        // subtracted. See the scenario `freeze-turns-node-time-back`.
        let drivers = cluster.drivers().iter();
        let frozen: Duration = drivers
            .map(|driver| driver.monotonic.frozen_for(cluster.now()))
            .sum();
        let lag = guard.deadline - (guard.expiration.time() + frozen);
        let last = self.node_views.entry(index).or_default().lag.replace(lag);
        match lag.saturating_sub(last.unwrap_or(lag)).floor_millis() {
            back if back > timings.lease_interval + 2 * timings.max_skew => check_failed(
                Invariant::RightTime,
                None,
                format!(
                    "{} has not restarted",
                    cluster.name_of(Process::Node(index))
                ),
                format!("its time has gone back by {} ms", back.millis()),
            ),
            _ => Ok(()),
        }
    }

    /// Checks a node's Done message, in which it promises never again to use the leases that expire
    /// up to `until`. All requests under such leases must have ended. Also, the node's time must
    /// stay at or after `until` even if its machine's clock steps back.
    pub(crate) fn on_done(
        &mut self,
        cluster: &Cluster,
        index: usize,
        until: HybridTimestamp,
        counts: &CheckCounts,
    ) -> CheckResult {
        let view = self.node_views.entry(index).or_default();
        view.done_until = Some(until);
        let Some((replica, _)) = cluster.replica(index) else {
            return Ok(());
        };
        counts.count(Invariant::FinalDone);
        view.requests.retain(|(.., end)| *end > cluster.now());
        let is_covered = |(group, token, _): &&(GroupId, HybridTimestamp, ClusterTime)| {
            // A request can still run under a lease that the node has stopped serving because of a
            // new term. `replica.batch()` leaves such leases out, so this looks in the batch as the
            // node received it. The scenario `renewal-after-shorter-timings` reaches this.
            view.batch.get(*group).is_some_and(|row| {
                row.start() == *token && row.expiration(view.batch.common_expiration()) <= until
            })
        };
        let group = view
            .requests
            .iter()
            .find(is_covered)
            .map(|(group, ..)| *group);
        let second = match group {
            Some(_) => "a request runs under such a lease",
            None if replica.time(ClusterTime::ZERO) < until => {
                "its clock shows less if the machine's clock steps back"
            }
            None => return Ok(()),
        };
        let first = format!(
            "{} was done with the leases that expire until {}",
            replica.incarnation().name,
            format_time(until)
        );
        check_failed(Invariant::FinalDone, group, first, second)
    }

    /// Checks that a node has the right to give this guard. The node's batch must contain an
    /// accepted lease that names the node, the lease must have started, and the guard's deadline
    /// must not be after the lease's expiration. If the lease had already expired when the node
    /// learned of a new term, it is stale, and gives no right to serve even after a renewal.
    fn check_right_to_serve(
        &self,
        cluster: &Cluster,
        (index, id): (usize, NodeId),
        (group, guard): (GroupId, Guard),
        counts: &CheckCounts,
    ) -> CheckResult {
        counts.count(Invariant::RightToServe);
        let view = self
            .node_views
            .get(&index)
            .filter(|view| view.id == Some(id));
        let row = view.and_then(|view| Some((&view.batch, view.batch.get(group)?)));
        let deadline = guard.deadline.max(cluster.now());
        // The deadline is on the simulator's own clock. If cluster time can be behind that clock,
        // as after a freeze of the driver, the deadline can rightly be after the expiration. See
        // the scenario `freeze-turns-node-time-back`.
        let is_valid = row.is_some_and(|(batch, row)| {
            let expiration = row.expiration(batch.common_expiration()).time();
            row.is_accepted()
                && (batch.holder_id(row), row.start()) == (id, guard.token)
                && (deadline <= expiration + ROUNDING || self.cluster_time_may_lag)
        });
        if !is_valid {
            let lease = row.map(|(batch, row)| batch.lease(row));
            let first = format!(
                "{} has received {}",
                cluster.name_of(Process::Node(index)),
                describe_lease(lease.as_ref())
            );
            let second = format!(
                "it gave a guard with token {}, valid until {}",
                format_time(guard.token),
                format_clock(deadline)
            );
            return check_failed(Invariant::RightToServe, Some(group), first, second);
        }
        if view.is_some_and(|view| view.stale_tokens.get(&group) == Some(&guard.token)) {
            let first = format!(
                "the lease of {} had expired when the term changed",
                cluster.name_of(Process::Node(index))
            );
            let second = format!(
                "it gave a guard with its token {} again at {}",
                format_time(guard.token),
                format_clock(cluster.now())
            );
            return check_failed(Invariant::RightToServe, Some(group), first, second);
        }
        let replica = cluster.replica(index);
        replica.map_or(Ok(()), |(replica, physical)| {
            check_start_and_route(replica, group, physical, counts)
        })
    }
}

/// Checks the function `primary`, which tells clients who holds a partition. For each of these
/// partitions, it must name a holder if and only if the stored lease is accepted and has more than
/// the maximum skew left, so that it is valid on every clock.
fn check_primary(cluster: &Cluster, groups: &[GroupId], counts: &CheckCounts) -> CheckResult {
    let Some(stored) = cluster.watched_batch() else {
        return Ok(());
    };
    let batch = &stored.batch;
    let skew = cluster.scenario().timings.max_skew;
    let now = cluster.now();
    let at = HybridTimestamp::from_time(now);
    for &group in groups {
        let row = batch.get(group);
        let is_valid = row.is_some_and(|row| {
            row.is_accepted() && row.expiration(batch.common_expiration()).time() > now + skew
        });
        let is_named = matches!(primary(batch, skew, None, group, at), Primary::Held(_));
        counts.count(Invariant::PrimaryKept);
        if is_named != is_valid {
            let lease = row.map(|row| batch.lease(row));
            let answer = if is_named { "that holder" } else { "no holder" };
            let first = format!(
                "the store has {}, and max-skew is {} ms",
                describe_lease(lease.as_ref()),
                skew.millis()
            );
            let second = format!("`primary` names {answer} for {}", format_time(at));
            return check_failed(Invariant::PrimaryKept, Some(group), first, second);
        }
    }
    Ok(())
}

/// Checks two things for a node that has given a guard. Its clock must have reached the start of
/// the lease. And the function `route`, which tells clients where to send a partition's requests,
/// must name this node.
fn check_start_and_route(
    replica: &Replica,
    group: GroupId,
    physical: ClusterTime,
    counts: &CheckCounts,
) -> CheckResult {
    let batch = replica.batch();
    let name = &replica.incarnation().name;
    let time = replica.time(physical);
    let fail = |invariant, first| {
        let second = format!(
            "{name} serves the partition at {} on its clock",
            format_time(time)
        );
        check_failed(invariant, Some(group), first, second)
    };
    if let Some(row) = batch.get(group).filter(|row| row.start() > time) {
        return fail(
            Invariant::RightToServe,
            format!("its lease starts at {}", format_time(row.start())),
        );
    }
    counts.count(Invariant::Routed);
    match route(batch, group, time) {
        Some(node) if node == name => Ok(()),
        node => fail(
            Invariant::Routed,
            format!("the look-up names {}", node.map_or("no node", |name| name)),
        ),
    }
}
