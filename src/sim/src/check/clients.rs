//! [`ClientCheck`]: take request guards at the nodes, and write with their tokens to a fenced
//! register for each group.
//!
//! A client could keep any guard until its deadline. So a guard counts as valid until then, in true
//! time, unless its node ends, or reports Done while no request runs.
//!
//! An event of one node changes only what that node serves. So that node is asked first, and the
//! previous servers about the groups that it serves. All nodes are also asked regularly about a few
//! groups, whether they hold them or not. For these groups, the guards must also agree with a
//! node's list of its leases, and the answer of `primary` with the stored lease.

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
use leasehold_scenario::{Action, Process, ProcessSelector};

use crate::check::violation::{
    CheckCounts, CheckResult, Invariant, MAX_EXHAUSTIVE_LEASES, check_failed, describe_lease,
};
use crate::cluster::Cluster;
use crate::cluster::event::Event;
use crate::cluster::serving::Guard;
use crate::transcript::{format_clock, format_time};

/// Number of groups in each sample.
const GROUPS_PER_SAMPLE: usize = 3;

/// Deadlines are converted between clocks, and may be late by this rounding error.
const ROUNDING: Duration = Duration::from_micros(10);

#[derive(Debug, Default)]
pub(crate) struct ClientCheck {
    node_views: BTreeMap<usize, NodeView>,
    /// All groups that have ever had a lease.
    groups: GroupSet,
    /// The last changes and the last batch whose groups were added to `groups`. Many nodes receive
    /// the same ones.
    added_changes: LeaseChanges,
    added_batch: LeaseBatch,
    scope: CheckedGroups,
    /// The node that the current event is for, if it concerns no other.
    node: Option<usize>,
    /// Last group of the previous sample.
    last_sampled: Option<GroupId>,
    /// Number of samples so far.
    samples: usize,
    registers: GroupMap<Register>,
    /// Whether the event is the periodic one, after which the cluster knows which groups are
    /// served.
    is_sample: bool,
    /// Whether cluster time may fall behind true time, because a driver is frozen, or because
    /// drivers have only wrong clocks to go by.
    pub may_time_lag: bool,
}

/// The simulated storage of a group. It refuses a write with a token below the highest one that it
/// has seen.
#[derive(Clone, Copy, Debug)]
struct Register {
    /// The highest token, with the latest deadline and expiration of its guards.
    guard: Guard,
    /// Index of the node that has given the guards with the highest token.
    node: usize,
    node_id: NodeId,
    /// True time of the last write.
    written_at: ClusterTime,
    /// End of the longest request under the highest token, or the deadline of its guard if that is
    /// earlier. Done does not end such a request.
    kept_until: ClusterTime,
}

/// The latest batch that a node has received.
#[derive(Debug, Default)]
struct NodeView {
    id: Option<NodeId>,
    revision: Revision,
    batch: LeaseBatch,
    done_until: Option<HybridTimestamp>,
    /// How far the node's time was behind true time when it gave its last guard.
    lag: Option<Duration>,
    /// Group, token and end of each long request that the node has started.
    requests: Vec<(GroupId, HybridTimestamp, ClusterTime)>,
    /// The tokens of the node's leases that had expired when a term changed. The store may have
    /// lost a successor of such a lease.
    stale_tokens: GroupMap<HybridTimestamp>,
}

/// What to check after the current event.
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
        let mut wrong = scenario
            .operations
            .iter()
            .filter(|operation| operation.action == Action::WrongClock);
        let is_all = |target| {
            !matches!(
                scenario.all_process_names().select_or_all(target),
                ProcessSelector::One(_)
            )
        };
        Self {
            may_time_lag: wrong.any(|operation| is_all(operation.target.as_deref()))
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
            // A clock that steps or drifts may change which nodes serve.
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

    /// Records the leases that a node must not serve again, because they have expired before its
    /// new term.
    pub(crate) fn on_term_changed(&mut self, cluster: &Cluster, index: usize) {
        let Some(view) = self
            .node_views
            .get_mut(&index)
            .filter(|_| !self.may_time_lag)
        else {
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

    /// Updates the view of a node that has applied a batch.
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
        // If the leases had expired on the node's clock, all of them may become valid again.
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

    /// Sends requests for the groups that the last event concerned.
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
                // In a large cluster the register does not have the latest deadline of the previous
                // server.
                let previous = self
                    .registers
                    .get(&group)
                    .map(|register| register.node)
                    .filter(|other| *other != node);
                if let Some(previous) = previous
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
                return check_failed(
                    Invariant::ServedInTime,
                    Some(group),
                    format!("a node has a valid lease of {group}"),
                    "no node gives a guard",
                );
            }
        }
        Ok(())
    }

    /// Checks that one node lists and counts the groups for which it gives guards. Each call takes
    /// the next node.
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

    /// The next few groups to check although no event concerns them. Each call returns other ones.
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

    /// Writes to a group's register with a guard of the node with this index. The client keeps the
    /// guard until a time.
    pub(crate) fn write(
        &mut self,
        cluster: &Cluster,
        index: usize,
        (group, guard): (GroupId, Guard),
        kept_until: ClusterTime,
        counts: &CheckCounts,
    ) -> CheckResult {
        let (now, Some(id)) = (
            cluster.now(),
            cluster.nodes().get(index).and_then(|node| node.id()),
        ) else {
            return Ok(());
        };
        self.check_right(cluster, (index, id), (group, guard), counts)?;
        if self.may_time_lag {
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
            self.node_views.entry(index).or_default().requests.push((
                group,
                guard.token,
                kept_until,
            ));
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

    /// Writes with the guards of requests that end by themselves, at their deadlines.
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

    /// Checks a write with another token or of another node than the last one: the last guard has
    /// ended, and the token is later.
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
        // A token is the start of its lease, and no clock is behind true time. So it must not be
        // before the last write.
        let is_early = !self.may_time_lag && guard.token.time() < old.written_at.floor_millis();
        let (invariant, when, time) = match is_old_guard_valid {
            true if old.node_id != new.node_id => {
                (Invariant::OneServer, "valid until", valid_until)
            }
            true if guard.token > old.guard.token => {
                (Invariant::NotFenced, "valid until", valid_until)
            }
            _ if guard.token <= old.guard.token || is_early => {
                (Invariant::TokensGrow, "at", old.written_at)
            }
            _ => return Ok(()),
        };
        let name = |index| cluster.name_of(Process::Node(index));
        check_failed(
            invariant,
            Some(group),
            format!(
                "{} gave a guard with token {}, {when} {}",
                name(old.node),
                format_time(old.guard.token),
                format_clock(time)
            ),
            format!(
                "{} gave a guard with token {} at {}",
                name(new.node),
                format_time(guard.token),
                format_clock(now)
            ),
        )
    }

    /// Checks that a node's time has not gone back since its last guard, by more than it can
    /// measure and than the drivers have lost in freezes.
    fn check_lag(&mut self, cluster: &Cluster, index: usize, guard: Guard) -> CheckResult {
        let timings = &cluster.first_scenario().timings;
        // Cluster time stands still while the active driver is frozen. A node must follow that
        // clock, also if it has counted on meanwhile (`freeze-turns-node-time-back.toml`).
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

    /// Checks a node's report that it is done with the leases that expire until a time.
    pub(crate) fn on_done(
        &mut self,
        cluster: &Cluster,
        index: usize,
        until: HybridTimestamp,
        counts: &CheckCounts,
    ) -> CheckResult {
        let view = self.node_views.entry(index).or_default();
        view.done_until = Some(until);
        let Some((replica, _)) = cluster
            .nodes()
            .get(index)
            .and_then(|node| node.replica(cluster.now()))
        else {
            return Ok(());
        };
        counts.count(Invariant::FinalDone);
        view.requests.retain(|(.., end)| *end > cluster.now());
        let is_covered = |(group, token, _): &&(GroupId, HybridTimestamp, ClusterTime)| {
            // The received batch also has the stale leases, which the replica does not see.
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

    /// Checks that a node has received the lease of a guard, that the lease is not stale, and that
    /// the guard does not outlast it on the slowest clock.
    fn check_right(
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
        let is_valid = row.is_some_and(|(batch, row)| {
            let expiration = row.expiration(batch.common_expiration()).time();
            row.is_accepted()
                && (batch.holder_id(row), row.start()) == (id, guard.token)
                && (deadline <= expiration + ROUNDING || self.may_time_lag)
        });
        if !is_valid {
            let lease = row.map(|(batch, row)| batch.lease(row));
            return check_failed(
                Invariant::RightToServe,
                Some(group),
                format!(
                    "{} has received {}",
                    cluster.name_of(Process::Node(index)),
                    describe_lease(lease.as_ref())
                ),
                format!(
                    "it gave a guard with token {}, valid until {}",
                    format_time(guard.token),
                    format_clock(deadline)
                ),
            );
        }
        if view.is_some_and(|view| view.stale_tokens.get(&group) == Some(&guard.token)) {
            return check_failed(
                Invariant::RightToServe,
                Some(group),
                format!(
                    "the lease of {} had expired when the term changed",
                    cluster.name_of(Process::Node(index))
                ),
                format!(
                    "it gave a guard with its token {} again at {}",
                    format_time(guard.token),
                    format_clock(cluster.now())
                ),
            );
        }
        let replica = cluster
            .nodes()
            .get(index)
            .and_then(|node| node.replica(cluster.now()));
        replica.map_or(Ok(()), |(replica, physical)| {
            check_start_and_route(replica, group, physical, counts)
        })
    }
}

/// Checks that `primary` names the holder of a stored lease exactly if that lease is valid on a
/// clock that is ahead by the skew.
fn check_primary(cluster: &Cluster, groups: &[GroupId], counts: &CheckCounts) -> CheckResult {
    let Some(stored) = cluster.watched_batch() else {
        return Ok(());
    };
    let batch = &stored.update.batch;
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
            return check_failed(
                Invariant::PrimaryKept,
                Some(group),
                format!(
                    "the store has {}, and max-skew is {} ms",
                    describe_lease(lease.as_ref()),
                    skew.millis()
                ),
                format!("`primary` names {answer} for {}", format_time(at)),
            );
        }
    }
    Ok(())
}

/// Checks that the clock of a node that serves a group has reached the lease's start, and that
/// requests find the node.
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
