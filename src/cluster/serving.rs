//! [`ServingState`]: which groups are served by a node, and since when the others are not.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::cluster::queue::{MICROS_PER_MILLI, Micros};
use crate::metastorage::store::Revision;
use crate::model::batch::{LeaseBatch, Row};
use crate::model::diff::{LeaseChange, LeaseUpdate, diff};
use crate::model::ids::{GroupId, NodeId};
use crate::model::lease::Lease;

/// The groups that no node serves.
///
/// A node serves a group while its process runs, it has received the accepted lease, and its clock shows less
/// than the lease's expiration. So a group is unserved from the moment at which its last server stops, not only
/// after the expiration of the lease.
#[derive(Debug, Default)]
pub struct ServingState {
    /// What each node could serve at the last update.
    nodes: Vec<KnownLeases>,
    unserved: BTreeMap<GroupId, Unserved>,
    /// Groups that had a valid lease when the cluster was started, by the expiration of that lease.
    resumed: BTreeMap<Micros, Vec<GroupId>>,
    /// Number of unserved groups that a node has served before.
    interrupted: usize,
    /// Number of times that a lease has expired on the clock of a running holder that expected its renewal.
    expiries: u64,
    /// Cluster time of the last update.
    updated_at: Micros,
    /// The present outage, if there is one. `longest` does not include groups that are still unserved.
    outage: Option<UnservedPeriod>,
    /// Groups that were unserved during the present outage.
    affected: BTreeSet<GroupId>,
    /// The own expirations in the batch that was received last. Many nodes receive the same one.
    own_expirations: (LeaseBatch, Arc<[u64]>),
}

/// A group that no node serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Unserved {
    /// Since when, cluster time in microseconds.
    pub since: Micros,
    /// Whether a node has served the group before.
    pub was_served: bool,
}

/// A node begins to serve a group that no node served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ServingStart {
    /// The group.
    pub group: GroupId,
    /// Time without a server, microseconds.
    pub unserved_for: Micros,
    /// Whether a node has served the group before. Otherwise the time begins when the group was created.
    pub was_served: bool,
}

/// A period in which at least one group was unserved that had been served before. Cluster time, microseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnservedPeriod {
    /// When the first group lost its server.
    pub from: Micros,
    /// When all groups were served again; `None` while the outage lasts.
    pub to: Option<Micros>,
    /// Number of groups that were unserved for some time.
    pub groups: usize,
    /// The longest time without a server of one group.
    pub longest: Micros,
}

/// The leases from which a node decides now what it serves.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeLeases<'a> {
    /// Time that the node's hybrid clock shows, milliseconds since the Unix epoch. If the node stops serving
    /// before a lease expires, that much later.
    pub physical: u64,
    /// Id of the node.
    pub id: NodeId,
    /// Revision of the batch.
    pub revision: Revision,
    /// The leases that the node has received. May contain those of other nodes.
    pub batch: &'a LeaseBatch,
}

/// [`NodeLeases`] at the last update.
#[derive(Debug, Default)]
struct KnownLeases {
    physical: u64,
    /// `None` if the node could not serve.
    id: Option<NodeId>,
    revision: Revision,
    batch: LeaseBatch,
    /// The own expirations of accepted leases in the batch, ascending, milliseconds.
    own_expirations: Arc<[u64]>,
}

impl KnownLeases {
    /// Whether the node has accepted the lease.
    fn holds(&self, row: &Row) -> bool {
        row.is_accepted() && Some(self.batch.dictionary().node(row.holder()).0) == self.id
    }

    /// Group and expiration (milliseconds) of each valid lease of the node.
    fn valid(&self) -> impl Iterator<Item = (GroupId, u64)> {
        let common = self.batch.common_expiration();
        let expiration = move |row: &Row| row.expiration(common).physical();
        let rows = self.batch.rows().iter();
        let valid = rows.filter(move |row| expiration(row) > self.physical && self.holds(row));
        valid.map(move |row| (row.group(), expiration(row)))
    }

    /// Whether the node has a valid lease of the group.
    fn serves(&self, group: GroupId) -> bool {
        let common = self.batch.common_expiration();
        let row = self.batch.get(group).filter(|row| self.holds(row));
        row.is_some_and(|row| row.expiration(common).physical() > self.physical)
    }

    /// Whether the node's clock passes the expiration of a lease on its way to `physical`.
    fn passes_expiration(&self, physical: u64) -> bool {
        let common = self.batch.common_expiration().physical();
        let passed = |time| {
            let own = self.own_expirations.partition_point(|own| *own <= time);
            (own, common <= time)
        };
        passed(self.physical) != passed(physical)
    }
}

impl ServingState {
    /// Adds groups that were created.
    pub(crate) fn add(&mut self, groups: impl IntoIterator<Item = GroupId>, now: Micros) {
        let unserved = Unserved {
            since: now,
            was_served: false,
        };
        (self.unserved).extend(groups.into_iter().map(|group| (group, unserved)));
    }

    /// Removes groups that were dropped. Returns the outage if this has ended it.
    pub(crate) fn remove(&mut self, groups: &[GroupId], now: Micros) -> Option<UnservedPeriod> {
        for group in groups {
            self.start_serving(*group);
        }
        self.end_outage(now)
    }

    /// The groups that no node serves, ascending.
    pub fn unserved(&self) -> impl Iterator<Item = (GroupId, Unserved)> + '_ {
        self.unserved.iter().map(|(group, since)| (*group, *since))
    }

    /// Number of times that a running node has stopped serving a group because no renewal had arrived.
    pub fn expiries(&self) -> u64 {
        self.expiries
    }

    /// Number of groups that no node serves.
    pub fn unserved_count(&self) -> usize {
        self.unserved.len()
    }

    /// The present outage, if there is one.
    pub fn outage(&self, now: Micros) -> Option<UnservedPeriod> {
        let outage = self.outage?;
        let interrupted = self.unserved.values().filter(|group| group.was_served);
        let since = interrupted.map(|group| group.since).min().unwrap_or(now);
        Some(UnservedPeriod {
            longest: outage.longest.max(now.saturating_sub(since)),
            ..outage
        })
    }

    fn start_serving(&mut self, group: GroupId) -> Option<Unserved> {
        let unserved = self.unserved.remove(&group)?;
        self.interrupted -= usize::from(unserved.was_served);
        Some(unserved)
    }

    fn stop_serving(&mut self, group: GroupId, at: Micros) {
        self.unserved.entry(group).or_insert_with(|| {
            self.interrupted += 1;
            Unserved {
                since: at,
                was_served: true,
            }
        });
    }

    /// Adds a group to the present outage. It was unserved from `since` on, for at least `duration`.
    fn add_to_outage(&mut self, group: GroupId, since: Micros, duration: Micros) {
        let outage = self.outage.get_or_insert(UnservedPeriod {
            from: since,
            to: None,
            groups: 0,
            longest: 0,
        });
        outage.from = outage.from.min(since);
        outage.longest = outage.longest.max(duration);
        self.affected.insert(group);
        outage.groups = self.affected.len();
    }

    /// Ends the present outage if all groups are served that were served before.
    fn end_outage(&mut self, now: Micros) -> Option<UnservedPeriod> {
        if self.interrupted > 0 {
            return None;
        }
        self.affected.clear();
        let outage = self.outage.take()?;
        Some(UnservedPeriod {
            to: Some(now),
            ..outage
        })
    }

    /// Takes note that no node has served a group since a time before the cluster was started.
    pub(crate) fn interrupt(&mut self, group: GroupId, since: Micros) {
        self.start_serving(group);
        self.stop_serving(group, since);
        self.add_to_outage(group, since, 0);
    }

    /// Takes note that a group has a valid lease from before the cluster was started. If no node has served the group
    /// when that lease expires, the time since the start is an outage.
    pub(crate) fn expect_served_before(&mut self, group: GroupId, expiration: Micros) {
        self.resumed.entry(expiration).or_default().push(group);
    }

    fn interrupt_unserved_resumed(&mut self, now: Micros) {
        while let Some(entry) = self.resumed.first_entry().filter(|it| *it.key() <= now) {
            for group in entry.remove() {
                if let Some(unserved) = self.unserved.get(&group).filter(|it| !it.was_served) {
                    self.interrupt(group, unserved.since);
                }
            }
        }
    }

    /// Compares the present leases of all nodes with those of the last update. `nodes` has `None` for a node that
    /// can't serve. Returns the groups that are served again, or for the first time, and the
    /// outage that this has ended. `latest` is the latest stored revision, and `exists` whether a group exists.
    /// `expects_renewal` is false if the lease of the node with this index ends as planned.
    pub(crate) fn update<'a>(
        &mut self,
        now: Micros,
        nodes: impl Iterator<Item = Option<NodeLeases<'a>>>,
        latest: Option<&LeaseUpdate>,
        exists: impl Fn(GroupId) -> bool,
        expects_renewal: impl Fn(usize, GroupId) -> bool,
    ) -> (Vec<ServingStart>, Option<UnservedPeriod>) {
        self.interrupt_unserved_resumed(now);
        let (mut stopped, mut started) = (Vec::new(), Vec::new());
        let last_update = std::mem::replace(&mut self.updated_at, now);

        for (index, node) in nodes.enumerate() {
            if self.nodes.len() == index {
                self.nodes.push(KnownLeases::default());
            }
            let known = &self.nodes[index];
            let (id, physical) = (node.map(|node| node.id), node.map_or(0, |it| it.physical));
            // After a restore of the store, the common expiration can go back. That is not among the changes.
            let is_restored = node
                .is_some_and(|it| it.batch.common_expiration() < known.batch.common_expiration());
            let is_same = id == known.id && !is_restored;
            let passes_expiration = is_same && known.passes_expiration(physical);
            if is_same && !passes_expiration && node.is_none_or(|it| it.revision == known.revision)
            {
                continue;
            }
            let stop = |(group, expiration): (GroupId, u64)| {
                if node.is_none() {
                    // It served until its lease expired, at the latest.
                    let left = expiration.saturating_sub(known.physical) * MICROS_PER_MILLI;
                    return (group, now.min(last_update + left));
                }
                let expired_for = physical.saturating_sub(expiration) * MICROS_PER_MILLI;
                // A hybrid clock jumps forward when a message has a later time.
                (group, now.saturating_sub(expired_for).max(last_update))
            };
            if !is_same || passes_expiration {
                let valid = known.valid();
                let ended = valid.filter(|(_, expiration)| !is_same || *expiration <= physical);
                for (group, expiration) in ended {
                    let is_prolongable = known.batch.get(group).is_some_and(Row::is_prolongable);
                    self.expiries +=
                        u64::from(is_same && is_prolongable && expects_renewal(index, group));
                    stopped.push(stop((group, expiration)));
                }
            }
            let common = known.batch.common_expiration().physical();
            let had_expired =
                (known.own_expirations.first()).map_or(common, |own| common.min(*own)) <= physical;
            let changes = match &node {
                Some(node) if is_same => changes_since(known, node, latest),
                _ => Cow::default(),
            };
            let held = |lease: &&Lease| {
                let is_valid = lease.expiration.physical() > physical;
                lease.accepted && is_valid && Some(lease.holder_id) == id
            };
            let old = changes.iter().filter_map(|it| it.old.as_ref());
            stopped.extend(old.filter(held).map(|lease| (lease.group, now)));

            self.set_known(index, node);
            let known = &self.nodes[index];
            // Leases can become valid again: by a late renewal, which is not among the changes, or by a clock that was
            // set back.
            if !is_same || passes_expiration || had_expired {
                started.extend(known.valid().map(|(group, _)| group));
            } else {
                let new = changes.iter().filter_map(|it| it.new.as_ref());
                started.extend(new.filter(held).map(|lease| lease.group));
            }
        }
        let starts = self.apply(now, stopped, started, exists);
        (starts, self.end_outage(now))
    }

    fn set_known(&mut self, index: usize, node: Option<NodeLeases<'_>>) {
        let known = &mut self.nodes[index];
        let Some(node) = node else {
            *known = KnownLeases::default();
            return;
        };
        if !known.batch.shares_rows_with(node.batch) {
            let (batch, own_expirations) = &mut self.own_expirations;
            if !batch.shares_rows_with(node.batch) {
                let accepted = node.batch.rows().iter().filter(|row| row.is_accepted());
                let own = accepted.filter_map(Row::own_expiration);
                let own: BTreeSet<_> = own.map(|expiration| expiration.physical()).collect();
                (*batch, *own_expirations) = (node.batch.clone(), own.into_iter().collect());
            }
            known.own_expirations = own_expirations.clone();
        }
        known.batch = node.batch.clone();
        (known.physical, known.id, known.revision) = (node.physical, Some(node.id), node.revision);
    }

    /// Applies first all ends, then all starts: a lease may have been replaced since the last update.
    fn apply(
        &mut self,
        now: Micros,
        stopped: Vec<(GroupId, Micros)>,
        started: Vec<GroupId>,
        exists: impl Fn(GroupId) -> bool,
    ) -> Vec<ServingStart> {
        for (group, at) in &stopped {
            self.stop_serving(*group, *at);
        }
        let mut starts = Vec::new();
        for group in started {
            let Some(Unserved { since, was_served }) = self.start_serving(group) else {
                continue;
            };
            let unserved_for = now.saturating_sub(since);
            // A lease that only changed was served all the time.
            if was_served && unserved_for == 0 {
                continue;
            }
            if was_served {
                self.add_to_outage(group, since, unserved_for);
            }
            starts.push(ServingStart {
                group,
                unserved_for,
                was_served,
            });
        }
        for (group, at) in stopped {
            // With a wrong clock, two nodes can have served the group.
            if !exists(group) || self.nodes.iter().any(|node| node.serves(group)) {
                self.start_serving(group);
            } else if self.unserved.contains_key(&group) {
                self.add_to_outage(group, at, 0);
            }
        }
        starts
    }
}

/// The changes of a node's leases since the last update.
fn changes_since<'a>(
    known: &KnownLeases,
    node: &NodeLeases<'_>,
    latest: Option<&'a LeaseUpdate>,
) -> Cow<'a, [LeaseChange]> {
    let is_next = |update: &&LeaseUpdate| {
        (update.previous_revision, update.revision) == (known.revision, node.revision)
            && update.batch.shares_rows_with(node.batch)
    };
    match latest.filter(is_next) {
        Some(update) => Cow::Borrowed(&*update.changes),
        None => Cow::Owned(diff(&known.batch, node.batch)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::hlc::HybridTimestamp;
    use crate::model::workload::Workload;

    const SECOND: Micros = 1_000_000;

    /// Two nodes that receive the leases of 25 groups, all held by the first.
    struct Nodes {
        state: ServingState,
        ids: [NodeId; 2],
        batch: LeaseBatch,
        revision: Revision,
        /// Start of the test, microseconds.
        start: Micros,
    }

    impl Nodes {
        fn new() -> Self {
            let leases: Vec<Lease> = Workload::Steady.with_tables(1).leases().collect();
            let ids = [1, 2].map(|half| NodeId::from_halves(half, half));
            let held = leases.into_iter().map(|lease| Lease {
                holder_id: ids[0],
                ..lease
            });
            let batch = LeaseBatch::from_leases(&held.collect::<Vec<_>>()).unwrap();
            let start = batch.common_expiration().physical() * MICROS_PER_MILLI - 5 * SECOND;
            let mut state = ServingState::default();
            state.add(batch.rows().iter().map(|row| row.group()), start);
            Self {
                state,
                ids,
                batch,
                revision: 1,
                start,
            }
        }

        /// Updates the state. Returns the number of groups that are served again, and how long the longest of
        /// them was not served, in seconds.
        fn update(&mut self, seconds: u64, is_up: [bool; 2]) -> (usize, f64) {
            let now = self.start + seconds * SECOND;
            let nodes = self.ids.iter().zip(is_up).map(|(id, is_up)| {
                let leases = NodeLeases {
                    physical: now / MICROS_PER_MILLI,
                    id: *id,
                    revision: self.revision,
                    batch: &self.batch,
                };
                is_up.then_some(leases)
            });
            let (starts, _) = self.state.update(now, nodes, None, |_| true, |_, _| true);
            let longest = starts.iter().map(|start| start.unserved_for).max();
            (starts.len(), longest.unwrap_or(0) as f64 / 1e6)
        }

        fn prolong(&mut self) {
            let expiration = self.batch.common_expiration().plus_millis(2_500);
            self.batch.set_common_expiration(expiration);
            self.revision += 1;
        }

        /// Gives all leases to the second node.
        fn replace(&mut self, seconds: u64) {
            let start = (self.start + seconds * SECOND) / MICROS_PER_MILLI;
            let replaced = self.batch.leases().map(|lease| Lease {
                holder_id: self.ids[1],
                start: HybridTimestamp::new(start, 0).unwrap(),
                expiration: HybridTimestamp::new(start + 5_000, 0).unwrap(),
                ..lease
            });
            self.batch = LeaseBatch::from_leases(&replaced.collect::<Vec<_>>()).unwrap();
            self.revision += 1;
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
        let outage = nodes.state.outage(nodes.start + 5 * SECOND).unwrap();
        assert_eq!((outage.groups, outage.longest), (25, 2 * SECOND));
        nodes.replace(9);
        assert_eq!(nodes.update(10, [false, true]), (25, 7.0));
        assert_eq!(nodes.state.outage(nodes.start + 11 * SECOND), None);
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
        assert_eq!(unserved.since, nodes.start + 7_500_000);
    }

    #[test]
    fn groups_can_be_unserved_since_before_the_start() {
        let mut nodes = Nodes::new();
        for row in nodes.batch.rows() {
            nodes.state.interrupt(row.group(), nodes.start - 3 * SECOND);
        }
        let outage = nodes.state.outage(nodes.start).unwrap();
        assert_eq!((outage.groups, outage.longest), (25, 3 * SECOND));
        assert_eq!(nodes.update(1, [true; 2]), (25, 4.0));
        assert_eq!(nodes.state.outage(nodes.start + SECOND), None);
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
        let [old, new] = [(0, &outdated, 3), (1, &nodes.batch, nodes.revision)].map(
            |(index, batch, revision)| {
                Some(NodeLeases {
                    physical: now / MICROS_PER_MILLI - 3_000 * (1 - index as u64),
                    id: nodes.ids[index],
                    revision,
                    batch,
                })
            },
        );
        (nodes.state).update(now, [old, new].into_iter(), None, |_| true, |_, _| true);
        assert_eq!(nodes.update(8, [false, true]), (0, 0.0));
        assert_eq!(nodes.state.unserved_count(), 0);
    }
}
