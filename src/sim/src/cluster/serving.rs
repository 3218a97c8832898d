//! Tracks which partitions are really served in a simulated cluster, and since when the others are
//! not. No driver can know this exactly, but the simulator can look into every node. The checker,
//! the metrics and the measured outages all judge availability by [`ServingState`].
//!
//! The cluster updates the state after each event that may change what a node serves. An update
//! compares each node's leases and clock with a copy from the previous update. Where it can, it
//! looks only at the leases that have changed or expired, because a cluster can have very many.
//!
//! The *server* of a partition is the node that serves it. *True time* is the exact time of the
//! simulator, as opposed to the clock of a node. Most leases of a batch share one expiration, the
//! *common expiration*, and the others have their *own*.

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

/// The guard that a simulated node gives for one request, with its deadline converted to the
/// simulator's true time, so that the guards of different nodes can be compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Guard {
    /// The fencing token, which is the start of the lease.
    pub token: HybridTimestamp,
    /// The expiration that the lease had when the guard was given, in cluster time.
    pub expiration: HybridTimestamp,
    /// When the request must be finished, in the simulator's true time rather than on the node's
    /// clock.
    pub deadline: ClusterTime,
}

/// Tracks the partitions that no node serves.
///
/// A node serves a partition while its process runs, it has received the accepted lease, and its
/// clock has not reached the expiration. So if the holder crashes, the partition is unserved at
/// once, although its lease is still valid.
#[derive(Debug, Default)]
pub struct ServingState {
    /// The leases and the clock that each node had at its last update, by the index of the node.
    nodes: Vec<KnownLeases>,
    unserved: GroupMap<Unserved>,
    /// The partitions that already had a valid lease in the store when the simulation started,
    /// grouped by the expiration of that lease. If no node has begun to serve such a partition
    /// when its lease expires, that counts as an outage.
    leased_at_start: BTreeMap<ClusterTime, Vec<GroupId>>,
    /// How many leases have lapsed: they expired on the clock of a running holder, although they
    /// should have been renewed.
    pub(crate) expiries: u64,
    first_all_served_at: Option<ClusterTime>,
    updated_at: ClusterTime,
    /// Combines the partitions that became unserved at about the same time into outages.
    pub(crate) outages: MeasuredOutages,
    /// Unserved partitions that don't count as an outage yet, for example because a handover is
    /// allowed to take a second. The key is the time after which they count as an outage if they
    /// are still unserved.
    outage_due_after: BTreeMap<ClusterTime, Vec<GroupId>>,
    /// No lease can expire on any node before the simulator's exact clock reaches this time. Until
    /// then, an update can skip the nodes that have received no new leases.
    unexpired_until: ClusterTime,
    /// The maximum skew of the scenario. A node's clock can jump forward by this much when the
    /// node receives a message with a later timestamp.
    max_skew: Duration,
}

/// Describes since when a partition is unserved, and which node served it before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Unserved {
    /// When the last node stopped serving the partition, by the simulator's exact clock. If no
    /// node has served the partition yet, this is when the partition was created or the simulation
    /// started.
    pub since: ClusterTime,
    /// Whether a node has served the partition before. The wait for the very first lease is not an
    /// outage.
    pub was_served: bool,
    /// The node that served the partition last. `None` if no node has served it since the
    /// simulation started.
    pub last_server: Option<LastServer>,
}

impl Unserved {
    /// The interruption counts as an outage if the partition is still unserved after this time. A
    /// planned move of the lease may take one second. Any other interruption is an outage as soon
    /// as it has lasted longer than zero.
    fn outage_after(&self) -> ClusterTime {
        if self.last_server.is_some_and(|server| server.is_planned) {
            self.since + MAX_PLANNED_MOVE
        } else {
            self.since
        }
    }
}

/// The node that served a partition before it became unserved, and whether it was meant to stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LastServer {
    /// The node's position in the cluster's list of nodes.
    pub node: u16,
    /// Whether the node stopped as planned, as in a handover: it served until the lease expired,
    /// and the lease was not meant to be renewed.
    pub is_planned: bool,
}

/// Reports that a node has begun to serve a partition that was unserved.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ServingStart {
    /// The partition that is served from now on.
    pub group: GroupId,
    /// For how long no node has served the partition.
    pub unserved_for: Duration,
    /// Whether a node has served the partition before. If not, `unserved_for` counts from the
    /// creation of the partition.
    pub was_served: bool,
    /// The node that served the partition before the interruption. `None` if no node has served it
    /// since the simulation started.
    pub last_server: Option<LastServer>,
}

/// A view of one running node with all that determines what it serves at this moment: its leases,
/// its id and its clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeLeases<'a> {
    /// The cluster time that the node compares with the expirations of its leases. In the model
    /// `ignite-3`, nodes stop serving one maximum skew before the expiration, which is simulated
    /// by adding the maximum skew to this clock.
    pub clock: ClusterTime,
    /// The node only serves the leases in `batch` that name this id as their holder.
    pub id: NodeId,
    /// How many batches the node has applied. If this count has grown by exactly one since the
    /// node was last looked at, `last_changes` lists all changes since then. Otherwise the old and
    /// the new batch must be compared.
    pub applied: u64,
    /// The leases that changed when the node applied its newest batch.
    pub last_changes: &'a LeaseChanges,
    /// The leases that the node has received. In the model `ignite-3`, they include the leases of
    /// all other nodes.
    pub batch: &'a LeaseBatch,
}

/// A copy of one node's leases and clock from the previous update. Comparing it with the current
/// [`NodeLeases`] shows which partitions the node has started or stopped serving.
#[derive(Debug, Default)]
struct KnownLeases {
    /// The simulator's true time at which this copy was taken. The node's own clock showed `clock`
    /// then.
    at: ClusterTime,
    clock: ClusterTime,
    /// `None` if the node could not serve at all, for example because it was down or paused.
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

    /// Whether the lease in `row` is accepted and belongs to this node. It may have expired.
    fn holds(&self, row: &Row) -> bool {
        row.is_accepted() && Some(self.batch.holder_id(row)) == self.id
    }

    /// Selects those of the node's accepted leases whose expiration satisfies `matches`. Returns
    /// each lease together with its expiration.
    fn expiring(
        &self,
        matches: impl Fn(ClusterTime) -> bool + Copy,
    ) -> impl Iterator<Item = (&Row, ClusterTime)> {
        let common = self.batch.common_expiration();
        let matches_time = move |time: HybridTimestamp| matches(time.time());
        // The node's leases have only a few distinct expirations. If none of them matches, which is
        // the usual case, skip the scan of the whole batch.
        let rows = self
            .expirations()
            .any(matches)
            .then(|| self.batch.accepted_expiring(matches_time));
        let held = rows.into_iter().flatten().filter(|row| self.holds(row));
        held.map(move |row| (row, row.expiration(common).time()))
    }

    /// The expirations that occur among the node's accepted leases. There are few, because most
    /// leases share one.
    fn expirations(&self) -> impl Iterator<Item = ClusterTime> {
        self.expirations
            .in_batch(&self.batch)
            .map(HybridTimestamp::time)
    }

    /// Whether the node had an accepted, unexpired lease for the partition at the last update.
    fn serves(&self, group: GroupId) -> bool {
        let common = self.batch.common_expiration();
        let row = self.batch.get(group).filter(|row| self.holds(row));
        row.is_some_and(|row| row.expiration(common).time() > self.physical())
    }

    /// Whether one of the node's leases expires earlier now (in `node`) than at the previous update
    /// (in `self`). Drivers never shorten a lease, but a restore of the store can bring an older
    /// expiration back.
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
        self.expirations.count(&self.batch, |expiration| {
            expiration.time() > self.physical()
        })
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

    /// Compares the node's current leases with the copy of them in `self`, adds the differences to
    /// `update`, and renews the copy. `node` is `None` if the node can't serve at the moment.
    fn update(
        &mut self,
        index: usize,
        node: Option<NodeLeases<'_>>,
        expects_renewal: impl Fn(GroupId) -> bool,
        update: &mut Update,
    ) {
        // Usually it is enough to look at the leases that have changed or expired. That fails if
        // the node has restarted, or if a restore of the store has moved expirations back, which
        // the node's list of changes does not show. In these cases, treat the node as if it had
        // stopped serving all its old leases, and begun to serve all that are valid now.
        let is_continuation = |node: &NodeLeases<'_>| {
            Some(node.id) == self.id
                && node.batch.common_expiration() >= self.batch.common_expiration()
                && !self.is_shortened_in(node)
        };
        let continued = node.filter(is_continuation);
        self.find_expired(index, node, continued, &expects_renewal, update);
        let Some(node) = continued else {
            self.set(update.now, node);
            let physical = self.physical();
            let valid = self.expiring(|expiration| expiration > physical);
            update.started.extend(valid.map(|(row, _)| row.group()));
            return;
        };
        if node.applied == self.applied && node.clock.floor_millis() >= self.physical() {
            self.at = update.now;
            self.clock = node.clock;
            return;
        }
        self.find_changed(index, &node, &expects_renewal, update);
        let expired = self.possibly_revived(&node);
        self.set(update.now, Some(node));
        let revived = expired.into_iter().filter(|group| self.serves(*group));
        update.started.extend(revived);
    }

    /// Adds to `update` the leases that have expired since this copy was taken. `continued` is
    /// `node` if the node goes on with the same leases. Otherwise all its old leases end.
    fn find_expired(
        &self,
        index: usize,
        node: Option<NodeLeases<'_>>,
        continued: Option<NodeLeases<'_>>,
        expects_renewal: impl Fn(GroupId) -> bool,
        update: &mut Update,
    ) {
        let Update { now, max_skew, .. } = *update;
        let previous_physical = self.physical();
        let physical = node.map_or(ClusterTime::ZERO, |node| node.clock.floor_millis());
        for (row, expiration) in self.expiring(|expiration| {
            previous_physical < expiration && (continued.is_none() || expiration <= physical)
        }) {
            // Find the time on the node's clock, to tell a planned expiration from an interruption.
            // If the node is down or paused, estimate that time from the last reading. Add the
            // maximum skew to the estimate, because a message can have moved the clock forward by
            // that much. An estimate that is too early would make a planned expiration look like an
            // interruption.
            let time = node.map_or(self.clock + (now - self.at) + max_skew, |node| node.clock);
            let is_planned =
                expiration <= time && !(row.is_prolongable() && expects_renewal(row.group()));
            // A node that has just gone down or been paused has served the partition until now, or
            // until the lease expired if that was earlier.
            let mut at = now.min(self.at + (expiration - self.clock));
            // If a running node's clock is 10 ms past the expiration, the node stopped serving
            // 10 ms ago, unless that clock has only just jumped forward. That happens when the node
            // gets its first batch from another driver. See the scenario
            // `renewal-arrives-with-a-faster-clock`.
            if node.is_some() {
                at = at.max(now - (time - expiration));
            }
            if let Some(NodeLeases { batch, .. }) = continued {
                let is_valid =
                    |row: &Row| row.expiration(batch.common_expiration()).time() > physical;
                let is_renewed_in_time = at == now && batch.get(row.group()).is_some_and(is_valid);
                update.expiries += u64::from(!is_planned && !is_renewed_in_time);
            }
            update.stop(row.group(), at.max(update.previous), index, is_planned);
        }
    }

    /// Adds to `update` the valid leases that the node has got, changed or dropped since this copy
    /// was taken.
    fn find_changed(
        &self,
        index: usize,
        node: &NodeLeases<'_>,
        expects_renewal: impl Fn(GroupId) -> bool,
        update: &mut Update,
    ) {
        let physical = node.clock.floor_millis();
        let changes = if node.applied == self.applied + 1 {
            node.last_changes.clone()
        } else {
            diff(&self.batch, node.batch).into()
        };
        let HolderChanges { old, new } = changes.of_holder(node.id);
        let is_valid = |lease: &&HeldLease| lease.expiration.time() > physical;
        for lease in old.iter().filter(is_valid) {
            // The node has dropped or changed a lease that has not expired on its clock. That can
            // still be a planned expiration: after a takeover, the node drops the leases that have
            // expired by the old driver's clock, which can be ahead of the new driver's clock by
            // the maximum skew. So treat a lease that expires within the maximum skew as expired.
            // See the scenario `denied-lease-expires-at-takeover`.
            let is_prolongable = self.batch.get(lease.group).is_some_and(Row::is_prolongable);
            let is_planned = lease.expiration.time() <= node.clock + update.max_skew
                && !(is_prolongable && expects_renewal(lease.group));
            update.stop(lease.group, update.now, index, is_planned);
        }
        let started = new.iter().filter(is_valid).map(|lease| lease.group);
        update.started.extend(started);
    }

    /// The partitions whose lease has expired in this copy, but may be valid again in `node`,
    /// because its renewal has arrived late or the node's clock was set back. The list of changes
    /// shows neither, so these partitions would otherwise seem to stay unserved.
    fn possibly_revived(&self, node: &NodeLeases<'_>) -> Vec<GroupId> {
        let previous_physical = self.physical();
        let physical = node.clock.floor_millis();
        let has_expired = |expiration: ClusterTime| expiration <= previous_physical.max(physical);
        let common = self.batch.common_expiration();
        let is_common_valid_again =
            has_expired(common.time()) && node.batch.common_expiration().time() > physical;
        if physical < previous_physical || is_common_valid_again {
            // The node's clock was set back, or a late renewal has moved the common expiration from
            // the past into the future. Either can make any expired lease valid again, so look at
            // all of them. See the test
            // `a_lease_that_is_renewed_too_late_is_unserved_from_its_expiration`.
            let rows = self.expiring(has_expired);
            rows.map(|(row, _)| row.group()).collect()
        } else if self.expirations().any(has_expired) {
            // Some leases have expired, and no renewal of the common expiration has revived them.
            // But a single lease can get a late renewal of its own. So look at the expired leases
            // whose individual expiration differs in the new batch. See the test
            // `a_lease_that_alone_is_renewed_too_late_is_served_again`.
            let is_not_renewed = |a: &Row, b: &Row| {
                a.own_expiration() == b.own_expiration() || a.start() != b.start()
            };
            let rows_of = if has_expired(common.time()) {
                LeaseBatch::rows
            } else {
                LeaseBatch::accepted_with_own_expiration
            };
            let rows = rows_of(&self.batch).differences(rows_of(node.batch), is_not_renewed);
            rows.filter_map(|(row, _)| row)
                .filter(|row| self.holds(row) && has_expired(row.expiration(common).time()))
                .map(Row::group)
                .collect()
        } else {
            Vec::new()
        }
    }
}

/// One update of the [`ServingState`], with what the nodes have stopped and started serving since
/// the previous one. If a lease has only changed, for example because it was denied, its partition
/// is in both lists.
#[derive(Default)]
struct Update {
    /// The true time of the previous update.
    previous: ClusterTime,
    now: ClusterTime,
    max_skew: Duration,
    stopped: Vec<(GroupId, Unserved)>,
    started: Vec<GroupId>,
    /// How many leases have expired on a running node, although they were meant to be renewed.
    expiries: u64,
}

impl Update {
    fn stop(&mut self, group: GroupId, since: ClusterTime, node: usize, is_planned: bool) {
        let node = node as u16;
        let unserved = Unserved {
            since,
            was_served: true,
            last_server: Some(LastServer { node, is_planned }),
        };
        self.stopped.push((group, unserved));
    }
}

impl ServingState {
    pub(crate) fn new(max_skew: Duration) -> Self {
        Self {
            max_skew,
            ..Self::default()
        }
    }

    /// Whether a lease may have expired on some node by `now`. If so, the next
    /// [`update`](Self::update) must look at all nodes, and not only at those that have received
    /// new leases.
    pub(crate) fn may_have_expired(&self, now: ClusterTime) -> bool {
        now >= self.unexpired_until
    }

    /// Begins to track new partitions. They are unserved from `now` until a node first serves them.
    pub(crate) fn add(&mut self, groups: impl IntoIterator<Item = GroupId>, now: ClusterTime) {
        let unserved = Unserved {
            since: now,
            was_served: false,
            last_server: None,
        };
        // Skip the partitions that a node is already serving. That happens if a restore of the
        // store brings back a dropped partition whose holder still has a valid lease. No update
        // would see a node *begin* to serve such a partition, so it would count as unserved for
        // ever.
        let groups = groups
            .into_iter()
            .filter(|group| !self.nodes.iter().any(|node| node.serves(*group)));
        self.unserved.extend(groups.map(|group| (group, unserved)));
    }

    /// Stops counting these partitions as unserved, for example because they were dropped. They
    /// also leave any outage that they are in.
    pub(crate) fn remove(&mut self, groups: &[GroupId], now: ClusterTime) {
        for group in groups {
            self.unserved.remove(group);
            self.outages.on_served(*group, now);
        }
    }

    /// The partitions that no node served at the last update, in ascending order.
    pub fn unserved(&self) -> impl Iterator<Item = (GroupId, Unserved)> + '_ {
        self.unserved.iter().map(|(group, since)| (*group, *since))
    }

    /// Whether the partition exists, but no node served it at the last update.
    pub(crate) fn is_unserved(&self, group: GroupId) -> bool {
        self.unserved.contains_key(&group)
    }

    /// Since when no node has served the partition. `None` if a node served it at the last update.
    pub(crate) fn unserved_since(&self, group: GroupId) -> Option<ClusterTime> {
        Some(self.unserved.get(&group)?.since)
    }

    /// For a partition that was served at the last update, returns the simulator's time at which
    /// its lease expired, if that has happened by `now`. The checker needs this to verify an outage
    /// that a driver records so quickly that no update has seen it yet.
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

    /// How many partitions no node served at the last update, including new ones that have never
    /// been served.
    pub fn unserved_count(&self) -> usize {
        self.unserved.len()
    }

    /// When all partitions were served for the first time, which ends the start-up of the cluster.
    /// `None` until then.
    pub fn first_all_served_at(&self) -> Option<ClusterTime> {
        self.first_all_served_at
    }

    /// The outages that are going on, or that ended in about the last minute.
    pub fn outages(&self) -> &MeasuredOutages {
        &self.outages
    }

    /// How many partitions the node with this index served at the last update.
    pub fn served_by(&self, node: usize) -> u64 {
        self.nodes.get(node).map_or(0, KnownLeases::served_count)
    }

    /// Whether some partition is unserved, and the node with this index had expired leases at the
    /// last update. The caller must then update this node even if it has received no new batch: the
    /// node can correct its clock backwards, which makes the leases valid again.
    pub(crate) fn holds_expired_leases(&self, node: usize) -> bool {
        !self.unserved.is_empty()
            && self.nodes.get(node).is_some_and(|node| {
                node.expirations()
                    .any(|expiration| expiration <= node.physical())
            })
    }

    /// Adds an unserved partition to an outage, and returns true. Does nothing and returns false if
    /// the partition has never been served, or has not been unserved for long enough yet.
    fn add_to_outage(&mut self, group: GroupId, unserved: Unserved, now: ClusterTime) -> bool {
        let is_outage = unserved.was_served && now > unserved.outage_after();
        if is_outage {
            let node = unserved.last_server.map(|server| server.node);
            self.outages.on_unserved(group, unserved.since, node);
        }
        is_outage
    }

    /// Adds to an outage each partition that is still unserved after its grace period, such as the
    /// second that a planned move may take. Returns whether any grace period has ended, in which
    /// case the outages may have changed.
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

    /// Puts a partition into an outage that began at `since`. This is for a simulation that starts
    /// from stored leases, and finds that the partition's lease has expired or has no running
    /// holder.
    pub(crate) fn interrupt(&mut self, group: GroupId, since: ClusterTime) {
        let unserved = Unserved {
            since,
            was_served: true,
            last_server: None,
        };
        self.unserved.insert(group, unserved);
        self.outages.on_unserved(group, since, None);
    }

    /// Records that a partition already has a valid lease in the store when the simulation starts.
    /// If no node begins to serve the partition before `expiration`, it counts as having been in an
    /// outage since the start of the simulation.
    pub(crate) fn expect_served_before(&mut self, group: GroupId, expiration: ClusterTime) {
        self.leased_at_start
            .entry(expiration)
            .or_default()
            .push(group);
    }

    /// Begins an outage for each partition that had a valid lease when the simulation started, if
    /// that lease has expired by `now` and no node has served the partition yet.
    fn interrupt_overdue_groups(&mut self, now: ClusterTime) {
        while let Some(entry) = self.leased_at_start.first_entry()
            && *entry.key() <= now
        {
            for group in entry.remove() {
                if let Some(unserved) = self.unserved.get(&group)
                    && !unserved.was_served
                {
                    self.interrupt(group, unserved.since);
                }
            }
        }
    }

    /// Finds out what the given nodes have started or stopped serving since their last update.
    /// Returns the partitions that are served again, or for the first time.
    ///
    /// `nodes` yields the index and the current leases of each node, with `None` for a node that
    /// can't serve. `exists` returns false for a dropped partition. `expects_renewal` takes the
    /// index of a node and a partition, and returns false if that node's lease is meant to end.
    pub(crate) fn update<'a>(
        &mut self,
        now: ClusterTime,
        nodes: impl ExactSizeIterator<Item = (usize, Option<NodeLeases<'a>>)>,
        exists: impl Fn(GroupId) -> bool,
        expects_renewal: impl Fn(usize, GroupId) -> bool,
    ) -> Vec<ServingStart> {
        self.interrupt_overdue_groups(now);
        self.add_due_groups_to_outages(now);
        let mut update = Update {
            previous: std::mem::replace(&mut self.updated_at, now),
            now,
            max_skew: self.max_skew,
            ..Update::default()
        };
        // If all nodes are being updated, forget the old value of `unexpired_until`. The loop below
        // computes it again from the leases of each node.
        if nodes.len() >= self.nodes.len() {
            self.unexpired_until = ClusterTime::MAX;
        }
        for (index, node) in nodes {
            if self.nodes.len() <= index {
                self.nodes.resize_with(index + 1, KnownLeases::default);
            }
            let known = &mut self.nodes[index];
            let expects_renewal = |group| expects_renewal(index, group);
            known.update(index, node, expects_renewal, &mut update);
            let physical = known.physical();
            let valid = known
                .expirations()
                .filter(|expiration| *expiration > physical);
            if let Some(expiration) = valid.min() {
                let left = expiration - self.max_skew - known.clock;
                // `left` is the time until the node's next lease expires, even if its clock jumps
                // forward by the maximum skew. The clock can also run fast, but never at double
                // speed, so no lease expires within half of `left`.
                self.unexpired_until = self.unexpired_until.min(now + left / 2);
            }
        }
        self.expiries += update.expiries;
        let starts = self.apply(update, exists);
        if !starts.is_empty() && self.unserved.is_empty() {
            self.first_all_served_at.get_or_insert(now);
        }
        starts
    }

    /// Updates the unserved partitions from the lists of those that nodes have stopped and started
    /// serving. Returns the partitions that are served again, or for the first time.
    ///
    /// All stops are applied before all starts. A partition whose lease was replaced since the last
    /// update is in both lists, and must end up as served.
    fn apply(&mut self, update: Update, exists: impl Fn(GroupId) -> bool) -> Vec<ServingStart> {
        let now = update.now;
        for (group, unserved) in &update.stopped {
            self.unserved.get_or_insert_with(*group, || *unserved);
        }
        let mut starts = Vec::new();
        for group in update.started {
            let Some(unserved) = self.unserved.remove(&group) else {
                continue;
            };
            self.add_to_outage(group, unserved, now);
            self.outages.on_served(group, now);
            let unserved_for = now - unserved.since;
            // The node stopped and began serving the partition at the same instant, for example
            // because only a field of its lease has changed. That is no interruption.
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
        for (group, _) in update.stopped {
            let Some(unserved) = self.unserved.get(&group).copied() else {
                continue;
            };
            // A node has stopped serving the partition, but in two cases that is no interruption.
            // The partition may have been dropped. Or a second node is serving it, because a wrong
            // clock has let both serve at once. See the test
            // `an_outdated_lease_of_one_node_does_not_hide_the_server`.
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

    /// Two nodes that both see the same batch with the leases of 25 partitions. At first, the first
    /// node holds all of them, and they expire 5 s after `start`.
    struct Nodes {
        state: ServingState,
        ids: [NodeId; 2],
        batch: LeaseBatch,
        /// The count of applied batches that the nodes report. The tests add 2 for each new batch.
        /// [`ServingState`] then believes that it has missed a batch and works out the changed
        /// leases itself, so the tests need not list them.
        applied: u64,
        /// The time from which the tests count their seconds.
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

        /// Updates the state at `seconds` after the start. Returns how many partitions are served
        /// again or for the first time, and the longest time for which one of them was unserved, in
        /// seconds.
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

        /// If an outage is going on at `seconds` after the start, returns how many partitions it
        /// affects and when it began.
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

        /// Replaces all leases with new ones for the second node, which begin at `seconds` after
        /// the start and last for 5 s.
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
        // This renewal extends the leases from 5 s to 7.5 s, but the nodes only see it at 7 s.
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
        // In the first round, the lease still shares its expiration with all others. In the second,
        // it has one of its own.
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
        // The first node's clock goes back by 3 s and it has its old leases again, so both nodes
        // serve the partitions. They must still count as served when the first node goes down.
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
