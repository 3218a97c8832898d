//! [`ServingState`]: which groups are served by a node, and since when the others are not.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::model::batch::{HolderExpirations, LeaseBatch};
use leasehold_format::model::diff::{HeldLease, HolderChanges, LeaseChanges, diff};
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, NodeId};
use leasehold_format::model::row::Row;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::outages::MAX_PLANNED_MOVE;

use crate::cluster::outages::MeasuredOutages;

/// What a client gets from a node that serves its request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Guard {
    /// The fencing token.
    pub token: HybridTimestamp,
    /// Expiration of the lease.
    pub expiration: HybridTimestamp,
    /// The deadline in true time.
    pub deadline: ClusterTime,
}

/// The groups that no node serves.
///
/// A node serves a group while its process runs, it has received the accepted lease, and its clock
/// shows less than the lease's expiration. So a group is unserved from the moment at which its last
/// server stops, not only after the expiration of the lease.
#[derive(Debug, Default)]
pub struct ServingState {
    /// What each node could serve at the last update.
    nodes: Vec<KnownLeases>,
    unserved: GroupMap<Unserved>,
    /// Groups that had a valid lease when the cluster was started, by the expiration of that
    /// lease.
    resumed: BTreeMap<ClusterTime, Vec<GroupId>>,
    /// Number of times that a lease has expired on the clock of a running holder that expected its
    /// renewal.
    expiries: u64,
    /// Cluster time at which all groups were served for the first time.
    first_all_served_at: Option<ClusterTime>,
    /// Cluster time of the last update.
    updated_at: ClusterTime,
    /// The outages that the unserved groups are in.
    pub(crate) outages: MeasuredOutages,
    /// Groups that have just lost their server, by the time after which that counts as an outage.
    outage_due_after: BTreeMap<ClusterTime, Vec<GroupId>>,
    /// Until this cluster time, no node's clock passes the expiration of a lease.
    unexpired_until: ClusterTime,
    /// By how much a message can move the hybrid clock of a node.
    max_skew: Duration,
}

/// A group that no node serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Unserved {
    /// Since when.
    pub since: ClusterTime,
    /// Whether a node has served the group before.
    pub was_served: bool,
    /// The node that has served it last, if one has since the cluster was started.
    pub last_server: Option<LastServer>,
}

impl Unserved {
    /// The time after which this is an outage. A planned move may take a second. And a renewal that
    /// arrives at the instant of the expiration is in time.
    fn outage_after(&self) -> ClusterTime {
        if self.last_server.is_some_and(|server| server.is_planned) {
            self.since + MAX_PLANNED_MOVE
        } else {
            self.since
        }
    }
}

/// A node that has stopped serving a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LastServer {
    /// Index of the node.
    pub node: u16,
    /// Whether it has served until the expiration of a lease that was not to be renewed.
    pub is_planned: bool,
}

/// A node begins to serve a group that no node served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ServingStart {
    /// The group.
    pub group: GroupId,
    /// Time without a server.
    pub unserved_for: Duration,
    /// Whether a node has served the group before. Otherwise the time begins when the group was
    /// created.
    pub was_served: bool,
    /// As in [`Unserved`].
    pub last_server: Option<LastServer>,
}

/// The leases from which a node decides now what it serves.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeLeases<'a> {
    /// Time that the node's hybrid clock shows. In a model whose nodes stop
    /// serving some time before a lease expires, that time is added.
    pub clock: ClusterTime,
    /// Id of the node.
    pub id: NodeId,
    /// Number of updates that the node has applied.
    pub applied: u64,
    /// The changes of the last applied update.
    pub last_changes: &'a LeaseChanges,
    /// The leases that the node has received. May contain those of other nodes.
    pub batch: &'a LeaseBatch,
}

/// [`NodeLeases`] at the last update.
#[derive(Debug, Default)]
struct KnownLeases {
    /// Cluster time of that update.
    at: ClusterTime,
    clock: ClusterTime,
    /// `None` if the node could not serve.
    id: Option<NodeId>,
    applied: u64,
    batch: LeaseBatch,
    expirations: HolderExpirations,
}

impl KnownLeases {
    /// The node's clock in whole milliseconds, which is how the node compares it with expirations.
    fn physical(&self) -> ClusterTime {
        self.clock.floor_millis()
    }

    /// Whether the node has accepted the lease.
    fn holds(&self, row: &Row) -> bool {
        row.is_accepted() && Some(self.batch.holder_id(row)) == self.id
    }

    /// The node's leases whose expiration matches, each with that expiration.
    fn expiring(
        &self,
        matches: impl Fn(ClusterTime) -> bool + Copy,
    ) -> impl Iterator<Item = (&Row, ClusterTime)> {
        let common = self.batch.common_expiration();
        let matches_time = move |time: HybridTimestamp| matches(time.time());
        let rows = self
            .expirations()
            .any(matches)
            .then(|| self.batch.accepted_expiring(matches_time));
        let held = rows.into_iter().flatten().filter(|row| self.holds(row));
        held.map(move |row| (row, row.expiration(common).time()))
    }

    /// The expirations of the node's accepted leases.
    fn expirations(&self) -> impl Iterator<Item = ClusterTime> {
        self.expirations
            .in_batch(&self.batch)
            .map(HybridTimestamp::time)
    }

    /// Whether the node has a valid lease of the group.
    fn serves(&self, group: GroupId) -> bool {
        let common = self.batch.common_expiration();
        let row = self.batch.get(group).filter(|row| self.holds(row));
        row.is_some_and(|row| row.expiration(common).time() > self.physical())
    }

    /// Whether a lease of the node has got an earlier expiration.
    fn is_shortened_in(&self, node: &NodeLeases<'_>) -> bool {
        if self.batch.shares_rows_with(node.batch) {
            return false;
        }
        let first = node
            .batch
            .expirations_of(node.id)
            .in_batch(node.batch)
            .min();
        if first.is_none_or(|first| self.expirations().all(|old| old <= first.time())) {
            return false;
        }
        let [old, new] = [&self.batch, node.batch].map(LeaseBatch::accepted_with_own_expiration);
        let changed = old.differences(new, |a, b| a.own_expiration() == b.own_expiration());
        let expiration = |batch: &LeaseBatch, group| {
            Some(batch.get(group)?.expiration(batch.common_expiration()))
        };
        let own = changed.filter_map(|(old, new)| {
            old.filter(|row| self.holds(row))
                .or(new.filter(|row| node.batch.holder_id(row) == node.id))
        });
        own.map(Row::group).any(|group| {
            expiration(node.batch, group)
                .is_some_and(|new| Some(new) < expiration(&self.batch, group))
        })
    }

    fn served_count(&self) -> u64 {
        let served = self
            .batch
            .accepted_counts()
            .filter(|(holder, expiration, _)| {
                Some(*holder) == self.id && expiration.time() > self.physical()
            });
        served.map(|(.., count)| count as u64).sum()
    }

    fn set(&mut self, now: ClusterTime, node: Option<NodeLeases<'_>>) {
        let Some(node) = node else {
            if self.id.is_some() {
                *self = Self::default();
            }
            return;
        };
        if self.id != Some(node.id) || !self.batch.shares_rows_with(node.batch) {
            self.expirations = node.batch.expirations_of(node.id);
            self.batch = node.batch.clone();
        }
        self.batch
            .set_common_expiration(node.batch.common_expiration());
        self.at = now;
        self.clock = node.clock;
        self.id = Some(node.id);
        self.applied = node.applied;
    }

    /// Takes the present leases of the node. Appends the groups that it has stopped serving, each
    /// with the cluster time of that, and those that it may have begun to serve. Returns the number
    /// of leases that have expired on a running node although `expects_renewal`.
    fn update(
        &mut self,
        (last_update, now): (ClusterTime, ClusterTime),
        max_skew: Duration,
        (index, node): (usize, Option<NodeLeases<'_>>),
        (stopped, started): (
            &mut Vec<(GroupId, ClusterTime, LastServer)>,
            &mut Vec<GroupId>,
        ),
        expects_renewal: impl Fn(GroupId) -> bool,
    ) -> u64 {
        let server = |is_planned| LastServer {
            node: index as u16,
            is_planned,
        };
        let mut expiries = 0;
        let before = self.physical();
        let physical = node.map_or(ClusterTime::ZERO, |node| node.clock.floor_millis());
        // After a restore of the store, expirations can go back. That is not among the changes.
        let is_same = |node: &NodeLeases<'_>| {
            Some(node.id) == self.id
                && node.batch.common_expiration() >= self.batch.common_expiration()
                && !self.is_shortened_in(node)
        };
        let same = node.filter(is_same);
        for (row, expiration) in self.expiring(|expiration| {
            before < expiration && (same.is_none() || expiration <= physical)
        }) {
            // A node that has ended has no clock any more, so its last time counts, which may have
            // changed by the skew.
            let time = node.map_or(self.clock + (now - self.at) + max_skew, |node| node.clock);
            let is_planned =
                expiration <= time && !(row.is_prolongable() && expects_renewal(row.group()));
            expiries += u64::from(same.is_some() && !is_planned);
            let at = match node {
                // It served until its lease expired, at the latest.
                None => now.min(self.at + (expiration - self.clock)),
                // A hybrid clock jumps forward when a message has a later time.
                Some(_) => now - (time - expiration),
            };
            stopped.push((row.group(), at.max(last_update), server(is_planned)));
        }
        let Some(node) = same else {
            self.set(now, node);
            started.extend(
                self.expiring(|expiration| expiration > physical)
                    .map(|(row, _)| row.group()),
            );
            return expiries;
        };
        let applied = node.applied;
        if applied == self.applied && physical >= before {
            self.at = now;
            self.clock = node.clock;
            return expiries;
        }
        let changes = if applied == self.applied + 1 {
            node.last_changes.clone()
        } else {
            diff(&self.batch, node.batch).into()
        };
        let HolderChanges { old, new } = changes.of_holder(node.id);
        let is_valid = |lease: &&HeldLease| lease.expiration.time() > physical;
        for lease in old.iter().filter(is_valid) {
            // With the batch of another driver, the node drops the leases that have expired on its
            // previous clock. That clock may have been ahead by the skew.
            let is_prolongable = self.batch.get(lease.group).is_some_and(Row::is_prolongable);
            let is_planned = lease.expiration.time() <= node.clock + max_skew
                && !(is_prolongable && expects_renewal(lease.group));
            stopped.push((lease.group, now, server(is_planned)));
        }
        started.extend(new.iter().filter(is_valid).map(|lease| lease.group));
        // Leases can become valid again: by a late renewal, which is not among the changes, or by a
        // clock that was set back.
        let has_expired = |expiration: ClusterTime| expiration <= before.max(physical);
        let old = &self.batch;
        let common = self.batch.common_expiration();
        let is_common_valid_again =
            has_expired(common.time()) && node.batch.common_expiration().time() > physical;
        let expired: Vec<_> = if physical < before || is_common_valid_again {
            let rows = self.expiring(has_expired);
            rows.map(|(row, _)| row.group()).collect()
        } else if self.expirations().any(has_expired) {
            let is_same = |a: &Row, b: &Row| {
                a.own_expiration() == b.own_expiration() || a.start() != b.start()
            };
            let rows_of = if has_expired(common.time()) {
                LeaseBatch::rows
            } else {
                LeaseBatch::accepted_with_own_expiration
            };
            let rows = rows_of(old).differences(rows_of(node.batch), is_same);
            rows.filter_map(|(row, _)| row)
                .filter(|row| self.holds(row) && has_expired(row.expiration(common).time()))
                .map(Row::group)
                .collect()
        } else {
            Vec::new()
        };
        self.set(now, Some(node));
        started.extend(expired.into_iter().filter(|group| self.serves(*group)));
        expiries
    }
}

impl ServingState {
    pub(crate) fn new(max_skew: Duration) -> Self {
        Self {
            max_skew,
            ..Self::default()
        }
    }

    /// Whether an [`update`](Self::update) needs all nodes, not only those with new leases.
    pub(crate) fn may_have_expired(&self, now: ClusterTime) -> bool {
        now >= self.unexpired_until
    }

    /// Adds groups that were created.
    pub(crate) fn add(&mut self, groups: impl IntoIterator<Item = GroupId>, now: ClusterTime) {
        let unserved = Unserved {
            since: now,
            was_served: false,
            last_server: None,
        };
        // A restored record can bring back a group whose lease is still valid.
        let groups = groups
            .into_iter()
            .filter(|group| !self.nodes.iter().any(|node| node.serves(*group)));
        self.unserved.extend(groups.map(|group| (group, unserved)));
    }

    /// Removes groups that were dropped.
    pub(crate) fn remove(&mut self, groups: &[GroupId], now: ClusterTime) {
        for group in groups {
            self.unserved.remove(group);
            self.outages.on_served(*group, now);
        }
    }

    /// The groups that no node serves, ascending.
    pub fn unserved(&self) -> impl Iterator<Item = (GroupId, Unserved)> + '_ {
        self.unserved.iter().map(|(group, since)| (*group, *since))
    }

    /// Whether no node serves a group that exists.
    pub(crate) fn is_unserved(&self, group: GroupId) -> bool {
        self.unserved.contains_key(&group)
    }

    /// Since when no node has served a group. `None` if one does.
    pub(crate) fn unserved_since(&self, group: GroupId) -> Option<ClusterTime> {
        Some(self.unserved.get(&group)?.since)
    }

    /// When the last lease of a group has expired, if that was between the last update and `now`.
    pub(crate) fn expired_since_update(
        &self,
        group: GroupId,
        now: ClusterTime,
    ) -> Option<ClusterTime> {
        let servers = self.nodes.iter().filter(|node| node.serves(group));
        let ends = servers.filter_map(|node| {
            let expiration = node
                .batch
                .get(group)?
                .expiration(node.batch.common_expiration());
            Some(node.at + (expiration.time() - node.clock))
        });
        ends.max().filter(|end| *end <= now)
    }

    /// Number of times that a running node has stopped serving a group because no renewal had
    /// arrived.
    pub(crate) fn expiries(&self) -> u64 {
        self.expiries
    }

    /// Number of groups that no node serves.
    pub fn unserved_count(&self) -> usize {
        self.unserved.len()
    }

    /// Cluster time at which all groups were served for the first time.
    pub fn first_all_served_at(&self) -> Option<ClusterTime> {
        self.first_all_served_at
    }

    /// The outages that are going on or have just ended.
    pub fn outages(&self) -> &MeasuredOutages {
        &self.outages
    }

    /// Number of groups that the node with this index served at the last update.
    pub fn served_by(&self, node: usize) -> u64 {
        self.nodes.get(node).map_or(0, KnownLeases::served_count)
    }

    /// Whether the node with this index had accepted leases at the last update that had expired on
    /// its clock.
    pub(crate) fn holds_expired_leases(&self, node: usize) -> bool {
        !self.unserved.is_empty()
            && self.nodes.get(node).is_some_and(|node| {
                node.expirations()
                    .any(|expiration| expiration <= node.physical())
            })
    }

    /// Adds a group to an outage if it has been unserved for long enough. Returns whether it has.
    fn add_to_outage(&mut self, group: GroupId, unserved: Unserved, now: ClusterTime) -> bool {
        let is_outage = unserved.was_served && now > unserved.outage_after();
        if is_outage {
            let node = unserved.last_server.map(|server| server.node);
            self.outages.on_unserved(group, unserved.since, node);
        }
        is_outage
    }

    /// Adds the groups to outages that have now been unserved for long enough. Returns whether any
    /// group was due.
    pub(crate) fn add_due_groups_to_outages(&mut self, now: ClusterTime) -> bool {
        let mut was_any_due = false;
        while let Some(entry) = self.outage_due_after.first_entry()
            && now > *entry.key()
        {
            was_any_due = true;
            for group in entry.remove() {
                if let Some(unserved) = self.unserved.get(&group).copied() {
                    self.add_to_outage(group, unserved, now);
                }
            }
        }
        was_any_due
    }

    /// Takes note that no node has served a group since a time before the cluster was started.
    pub(crate) fn interrupt(&mut self, group: GroupId, since: ClusterTime) {
        let unserved = Unserved {
            since,
            was_served: true,
            last_server: None,
        };
        self.unserved.insert(group, unserved);
        self.outages.on_unserved(group, since, None);
    }

    /// Takes note that a group has a valid lease from before the cluster was started. If no node
    /// has served the group when that lease expires, the time since the start is an outage.
    pub(crate) fn expect_served_before(&mut self, group: GroupId, expiration: ClusterTime) {
        self.resumed.entry(expiration).or_default().push(group);
    }

    fn interrupt_unserved_resumed(&mut self, now: ClusterTime) {
        while let Some(entry) = self
            .resumed
            .first_entry()
            .filter(|entry| *entry.key() <= now)
        {
            for group in entry.remove() {
                if let Some(unserved) = self
                    .unserved
                    .get(&group)
                    .filter(|unserved| !unserved.was_served)
                {
                    self.interrupt(group, unserved.since);
                }
            }
        }
    }

    /// Compares the present leases of some nodes with those of their last update. `nodes` has their
    /// indexes, and `None` for a node that can't serve. Returns the groups that are served again,
    /// or for the first time. `exists` is whether a group
    /// exists. `expects_renewal` is false if the lease of the node with this index ends as planned.
    pub(crate) fn update<'a>(
        &mut self,
        now: ClusterTime,
        nodes: impl ExactSizeIterator<Item = (usize, Option<NodeLeases<'a>>)>,
        exists: impl Fn(GroupId) -> bool,
        expects_renewal: impl Fn(usize, GroupId) -> bool,
    ) -> Vec<ServingStart> {
        self.interrupt_unserved_resumed(now);
        self.add_due_groups_to_outages(now);
        let (mut stopped, mut started) = (Vec::new(), Vec::new());
        let last_update = std::mem::replace(&mut self.updated_at, now);
        if nodes.len() >= self.nodes.len() {
            self.unexpired_until = ClusterTime::MAX;
        }
        for (index, node) in nodes {
            if self.nodes.len() <= index {
                self.nodes.resize_with(index + 1, KnownLeases::default);
            }
            let known = &mut self.nodes[index];
            self.expiries += known.update(
                (last_update, now),
                self.max_skew,
                (index, node),
                (&mut stopped, &mut started),
                |group| expects_renewal(index, group),
            );
            let physical = known.physical();
            let valid = known
                .expirations()
                .filter(|expiration| *expiration > physical);
            if let Some(expiration) = valid.min() {
                let left = expiration - self.max_skew - known.clock;
                // A clock that drifts is less than twice as fast as cluster time.
                self.unexpired_until = self.unexpired_until.min(now + left / 2);
            }
        }
        let starts = self.apply(now, stopped, started, exists);
        if !starts.is_empty() && self.unserved.is_empty() {
            self.first_all_served_at.get_or_insert(now);
        }
        starts
    }

    /// Applies first all ends, then all starts: a lease may have been replaced since the last
    /// update.
    fn apply(
        &mut self,
        now: ClusterTime,
        stopped: Vec<(GroupId, ClusterTime, LastServer)>,
        started: Vec<GroupId>,
        exists: impl Fn(GroupId) -> bool,
    ) -> Vec<ServingStart> {
        for (group, at, server) in &stopped {
            self.unserved.get_or_insert_with(*group, || Unserved {
                since: *at,
                was_served: true,
                last_server: Some(*server),
            });
        }
        let mut starts = Vec::new();
        for group in started {
            let Some(unserved) = self.unserved.remove(&group) else {
                continue;
            };
            self.add_to_outage(group, unserved, now);
            self.outages.on_served(group, now);
            let unserved_for = now - unserved.since;
            // A lease that only changed was served all the time.
            if unserved.was_served && unserved_for.is_zero() {
                continue;
            }
            starts.push(ServingStart {
                group,
                unserved_for,
                was_served: unserved.was_served,
                last_server: unserved.last_server,
            });
        }
        for (group, ..) in stopped {
            let Some(unserved) = self.unserved.get(&group).copied() else {
                continue;
            };
            // With a wrong clock, two nodes can have served the group.
            if !exists(group) || self.nodes.iter().any(|node| node.serves(group)) {
                self.remove(&[group], now);
            } else if !self.add_to_outage(group, unserved, now) {
                let due = self.outage_due_after.entry(unserved.outage_after());
                due.or_default().push(group);
            }
        }
        starts
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::lease::Lease;
    use leasehold_format::model::time::{MICROSECOND, MILLISECOND};
    use leasehold_format::model::workload::Workload;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Two nodes that receive the leases of 25 groups, all held by the first.
    struct Nodes {
        state: ServingState,
        ids: [NodeId; 2],
        batch: LeaseBatch,
        /// Number of batches so far. It grows by 2, so that the changes are computed.
        applied: u64,
        /// Start of the test.
        start: ClusterTime,
    }

    impl Nodes {
        fn new() -> Self {
            let leases: Vec<Lease> = Workload::Steady.with_tables(1).owned_leases().collect();
            let ids = [1, 2].map(|half| NodeId::from_halves(half, half));
            let held = leases.into_iter().map(|lease| Lease {
                holder_id: ids[0],
                ..lease
            });
            let batch = LeaseBatch::from_leases(&held.collect::<Vec<_>>()).unwrap();
            let start = batch.common_expiration().time() - 5 * SECOND;
            let mut state = ServingState::default();
            state.add(batch.rows().iter().map(|row| row.group()), start);
            Self {
                state,
                ids,
                batch,
                applied: 2,
                start,
            }
        }

        /// Updates the state. Returns the number of groups that are served again, and how long the
        /// longest of them was not served, in seconds.
        fn update(&mut self, seconds: u32, is_up: [bool; 2]) -> (usize, f64) {
            let now = self.start + seconds * SECOND;
            let changes = LeaseChanges::default();
            let nodes = self.ids.iter().zip(is_up).map(|(id, is_up)| {
                let leases = NodeLeases {
                    clock: now,
                    id: *id,
                    applied: self.applied,
                    last_changes: &changes,
                    batch: &self.batch,
                };
                is_up.then_some(leases)
            });
            let starts = self
                .state
                .update(now, nodes.enumerate(), |_| true, |_, _| true);
            let longest = starts.iter().map(|start| start.unserved_for).max();
            (starts.len(), longest.unwrap_or_default().as_secs_f64())
        }

        /// The number of partitions of the present outage, and its start.
        fn outage(&mut self, seconds: u32) -> Option<(u64, ClusterTime)> {
            let now = self.start + seconds * SECOND;
            self.state.add_due_groups_to_outages(now);
            let outages = &mut self.state.outages;
            outages.take_changes(now, |_| None);
            let outage = outages.current_or_last()?;
            outage
                .to
                .is_none()
                .then_some((outage.partitions, outage.from))
        }

        fn prolong(&mut self) {
            let expiration = self.batch.common_expiration().plus(2_500 * MILLISECOND);
            self.batch.set_common_expiration(expiration);
            self.applied += 2;
        }

        /// Gives all leases to the second node.
        fn replace(&mut self, seconds: u32) {
            let start = HybridTimestamp::from_time(self.start + seconds * SECOND);
            let replaced = self.batch.owned_leases().map(|lease| Lease {
                holder_id: self.ids[1],
                start,
                expiration: start.plus(5 * SECOND),
                ..lease
            });
            self.batch = LeaseBatch::from_leases(&replaced.collect::<Vec<_>>()).unwrap();
            self.applied += 2;
        }
    }

    #[test]
    fn groups_are_unserved_from_the_crash_of_their_holder_until_the_next_one_serves() {
        let mut nodes = Nodes::new();
        assert_eq!(nodes.state.unserved_count(), 25);
        assert_eq!(nodes.update(1, [true; 2]), (25, 1.0));
        nodes.prolong();
        assert_eq!(nodes.update(2, [true; 2]), (0, 0.0));
        assert_eq!(nodes.update(3, [false, true]), (0, 0.0));
        assert_eq!(nodes.outage(5), Some((25, nodes.start + 3 * SECOND)));
        nodes.replace(9);
        assert_eq!(nodes.update(10, [false, true]), (25, 7.0));
        assert_eq!(nodes.outage(11), None);
    }

    #[test]
    fn a_lease_that_is_renewed_too_late_is_unserved_from_its_expiration() {
        let mut nodes = Nodes::new();
        nodes.update(0, [true; 2]);
        // The leases expire after 5 s.
        nodes.prolong();
        assert_eq!(nodes.update(7, [true; 2]), (25, 2.0));
        assert_eq!(nodes.update(8, [true; 2]), (0, 0.0));
        assert_eq!(nodes.state.unserved_count(), 25);
        let (_, unserved) = nodes.state.unserved().next().unwrap();
        assert_eq!(unserved.since, nodes.start + 7_500 * MILLISECOND);
    }

    #[test]
    fn a_renewal_at_the_instant_of_the_expiration_is_no_outage() {
        let mut nodes = Nodes::new();
        nodes.update(0, [true; 2]);
        nodes.update(5, [true; 2]);
        assert_eq!(nodes.state.unserved_count(), 25);
        nodes.prolong();
        nodes.update(5, [true; 2]);
        nodes.outage(6);
        assert_eq!(nodes.state.outages.current_or_last(), None);
    }

    #[test]
    fn a_lapse_below_a_millisecond_is_seen() {
        let mut nodes = Nodes::new();
        nodes.update(0, [true; 2]);
        nodes.prolong();
        nodes.start += 700 * MICROSECOND;
        assert_eq!(nodes.update(5, [true; 2]), (25, 0.0007));
    }

    #[test]
    fn a_lease_that_alone_is_renewed_too_late_is_served_again() {
        let mut nodes = Nodes::new();
        nodes.update(0, [true; 2]);
        let mut lease = nodes.batch.owned_leases().next().unwrap();
        // At first it has the common expiration, then an own one.
        for seconds in [6, 11] {
            assert_eq!(nodes.update(seconds, [true; 2]), (0, 0.0));
            lease.expiration = lease.expiration.plus(5 * SECOND);
            nodes
                .batch
                .apply(&BTreeMap::from([(lease.group, Some(lease.clone()))]));
            nodes.applied += 2;
            assert_eq!(nodes.update(seconds + 1, [true; 2]), (1, 2.0));
        }
    }

    #[test]
    fn groups_can_be_unserved_since_before_the_start() {
        let mut nodes = Nodes::new();
        for row in nodes.batch.rows() {
            nodes.state.interrupt(row.group(), nodes.start - 3 * SECOND);
        }
        assert_eq!(nodes.outage(0), Some((25, nodes.start - 3 * SECOND)));
        assert_eq!(nodes.update(1, [true; 2]), (25, 4.0));
        assert_eq!(nodes.outage(1), None);
    }

    #[test]
    fn an_outdated_lease_of_one_node_does_not_hide_the_server() {
        let mut nodes = Nodes::new();
        nodes.update(0, [true; 2]);
        let outdated = nodes.batch.clone();
        nodes.replace(6);
        nodes.update(6, [true; 2]);
        // The first node restarts its clock, and has the old leases again.
        let now = nodes.start + 7 * SECOND;
        let changes = LeaseChanges::default();
        let [old, new] =
            [(0, &outdated, 6), (1, &nodes.batch, nodes.applied)].map(|(index, batch, applied)| {
                Some(NodeLeases {
                    clock: now - 3 * SECOND * (1 - index as u32),
                    id: nodes.ids[index],
                    applied,
                    last_changes: &changes,
                    batch,
                })
            });
        nodes.state.update(
            now,
            [old, new].into_iter().enumerate(),
            |_| true,
            |_, _| true,
        );
        assert_eq!(nodes.update(8, [false, true]), (0, 0.0));
        assert_eq!(nodes.state.unserved_count(), 0);
    }
}
