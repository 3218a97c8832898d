//! The safety rule of a node: [`Right`] decides whether the node may serve a group. In the life of
//! a lease, it covers the time from the arrival of the published lease until its expiration.
//!
//! A node may serve a group only while the newest batch that it has applied contains an *accepted*
//! lease with the node's id, and the node's clock shows less than the expiration. Its answer
//! "accepted" alone gives it no right to serve.
//!
//! When a lease has expired and no request runs under it, the node is **done** with it, and
//! promises never to serve under it again. The driver can then hand the group over without waiting
//! for the maximum skew. See [`Right::finish_expired`].
//!
//! A [`Row`] is one lease as a batch keeps it in memory.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_format::model::batch::{HolderExpirations, LeaseBatch};
use leasehold_format::model::diff::{HeldLease, LeaseChanges, LeaseUpdate, diff};
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::{HybridClock, HybridTimestamp};
use leasehold_format::model::ids::{GroupId, NodeId};
use leasehold_format::model::lease::{AppliedLeases, Lease};
use leasehold_format::model::row::Row;
use leasehold_format::model::time::ClusterTime;
use leasehold_injected_bugs::inject;

/// Holds a node's newest batch, and decides from it which groups the node may serve. In all
/// methods, `physical` is the node's estimate of cluster time (see `clock.rs`).
///
/// Expirations are compared with the node's *hybrid clock*. That clock shows the later of
/// `physical` and the latest [`HybridTimestamp`] that the node has seen or issued. A timestamp has
/// whole milliseconds, so `physical` is rounded down. That does not make a lease last longer,
/// because a driver gives an accepted lease an expiration of whole milliseconds.
#[derive(Debug)]
pub struct Right {
    id: NodeId,
    pub(crate) clock: HybridClock,
    /// The revision at which `batch` was stored.
    revision: u64,
    batch: LeaseBatch,
    /// When the driver wrote `batch`. `None` until the node has applied its first one.
    batch_time: Option<HybridTimestamp>,
    /// Whether the next update must be compared with `batch` lease by lease. An update lists its
    /// changes since the sender's previous batch, and that list is of no use if `batch` is a
    /// different one.
    must_compare: bool,
    /// The latest expiration of the node's leases that a later batch has removed or shortened.
    /// Requests that began under such a lease can run until this time. The node reports it, so
    /// that a driver whose store has lost the lease does not let a successor start earlier.
    held_until: Option<HybridTimestamp>,
    /// A summary of when the node's accepted leases expire, so that finding the next expiration
    /// does not read all leases.
    expirations: HolderExpirations,
    /// When the node's [stale](crate::stale) leases expire. They are not in `batch`, and the node
    /// never serves them. But the driver still has them, and needs to know that the node is done
    /// with them.
    pub(crate) stale_expirations: BTreeSet<HybridTimestamp>,
    /// The latest expiration of the node's leases that had passed at the last call of
    /// [`finish_expired`](Self::finish_expired). It is later than `done_until` while a request
    /// still runs under an expired lease.
    expired_until: Option<HybridTimestamp>,
    /// The node has promised never to serve again under a lease that expires at or before this
    /// time.
    done_until: Option<HybridTimestamp>,
    /// The number of running requests for each group that has any. They keep the node from
    /// reporting that it is done with the group's lease.
    requests: GroupMap<usize>,
}

impl Right {
    pub(crate) fn new(id: NodeId, max_skew: Duration) -> Self {
        Self {
            id,
            clock: HybridClock::new(max_skew),
            revision: 0,
            batch: LeaseBatch::default(),
            batch_time: None,
            must_compare: false,
            held_until: None,
            expirations: HolderExpirations::default(),
            stale_expirations: BTreeSet::new(),
            expired_until: None,
            done_until: None,
            requests: GroupMap::new(),
        }
    }

    /// The newest batch that the node has applied, which is empty before the first one. It can
    /// contain leases that the node may not serve, such as expired or unaccepted ones.
    pub fn batch(&self) -> &LeaseBatch {
        &self.batch
    }

    /// The number of leases under which the node may serve now. This is cheap, because it does not
    /// look at each lease.
    pub(crate) fn served_count(&self, physical: ClusterTime) -> u64 {
        let time = self.time(physical);
        self.expirations
            .count(&self.batch, |expiration| time < expiration)
    }

    /// The time with which the node compares expirations. It is `physical`, the node's estimate of
    /// cluster time, unless the node has already seen or issued a later timestamp.
    #[inline]
    pub fn time(&self, physical: ClusterTime) -> HybridTimestamp {
        self.clock.peek(physical)
    }

    /// The leases under which the node may serve now.
    pub fn served_rows(&self, physical: ClusterTime) -> impl Iterator<Item = &Row> {
        let time = self.clock.peek(physical);
        self.batch
            .rows()
            .iter()
            .filter(move |row| self.may_serve(row, time))
    }

    /// The lease under which the node may serve a group now.
    pub(crate) fn served_row(&self, group: GroupId, physical: ClusterTime) -> Option<&Row> {
        self.batch
            .get(group)
            .filter(|row| self.may_serve(row, self.time(physical)))
    }

    fn may_serve(&self, row: &Row, time: HybridTimestamp) -> bool {
        let (holder, _) = self.batch.dictionary().node(row.holder());
        let expiration = row.expiration(self.batch.common_expiration());
        if !row.is_accepted() || holder != self.id {
            return false;
        }
        inject!(ServeExpired, return true);
        inject!(
            EarlyRelease,
            if !row.is_prolongable() {
                return false;
            }
        );
        time < expiration
    }

    /// Begins a request if the node may serve its group, and returns the lease. The node does not
    /// report that it is done with that lease before [`end_request`](Self::end_request), unless the
    /// driver has removed the lease meanwhile.
    pub(crate) fn begin_request(&mut self, group: GroupId, physical: ClusterTime) -> Option<Lease> {
        let lease = self.batch.lease(self.served_row(group, physical)?);
        *self.requests.get_or_insert_with(group, || 0) += 1;
        inject!(AnyBug, return Some(lease));
        debug_assert!(Some(lease.expiration) > self.done_until);
        Some(lease)
    }

    /// Ends a request that `begin_request` has begun. Returns true if running requests have so far
    /// kept the node from reporting that it is done with an expired lease. The caller should then
    /// try `finish_expired` again.
    pub fn end_request(&mut self, group: GroupId) -> bool {
        match self.requests.get_mut(&group) {
            Some(count @ 2..) => *count -= 1,
            _ => {
                self.requests.remove(&group);
            }
        }
        self.expired_until > self.done_until
    }

    /// The next expiration of one of the node's leases, which is when
    /// [`finish_expired`](Self::finish_expired) must be called again. `None` if all have expired.
    pub(crate) fn next_expiration(&self) -> Option<HybridTimestamp> {
        self.expirations_with_stale()
            .filter(|expiration| Some(*expiration) > self.expired_until)
            .min()
    }

    fn expirations(&self) -> impl Iterator<Item = HybridTimestamp> {
        self.expirations.in_batch(&self.batch)
    }

    /// The expirations at which the node must report Done, including those of its stale leases.
    ///
    /// If a driver replaces a lease without Done, and the store is slow to acknowledge that write,
    /// the driver must begin a new term. That makes the new lease stale too, so with a store that
    /// keeps failing the group would never be served again. See the test
    /// `node_with_only_stale_leases_is_done_when_they_expire`. See the scenario
    /// `stale-lease-replaced-by-a-stale-one`.
    fn expirations_with_stale(&self) -> impl Iterator<Item = HybridTimestamp> {
        self.expirations()
            .chain(self.stale_expirations.iter().copied())
    }

    /// Makes the node **done** with the leases that have expired, which is a promise never to serve
    /// under them again. The promise is put off while a request runs under one of them. Returns the
    /// new [`done_until`](Self::done_until) if it has advanced. The drivers should get it at
    /// once, because a handover may be waiting for it.
    ///
    /// Call it at [`next_expiration`](Self::next_expiration), after applying a batch, and after the
    /// end of a request.
    ///
    /// `is_stale` says whether a group has a [stale](crate::stale) lease, which is a stored lease
    /// that the node refuses to serve and has removed from its own batch.
    pub(crate) fn finish_expired(
        &mut self,
        physical: ClusterTime,
        is_stale: impl Fn(GroupId) -> bool,
    ) -> Option<HybridTimestamp> {
        let time = self.clock.peek(physical);
        let expired = self
            .expirations_with_stale()
            .filter(|expiration| *expiration <= time)
            .max();
        self.expired_until = expired;
        let expired = expired.filter(|expiration| Some(*expiration) > self.done_until)?;
        let common = self.batch.common_expiration();
        let is_in_use = self
            .requests
            .keys()
            .any(|group| match self.batch.get(*group) {
                Some(row) => row.expiration(common) <= expired,
                // If the group's lease is stale, the request began before it became so. The node
                // has removed that lease from its own batch, but the driver still has it, and would
                // take a Done as permission to replace it while the request runs. See the test
                // `request_under_a_stale_lease_delays_done`.
                None => is_stale(*group),
            });
        inject!(DoneWhileServing, let is_in_use = false);
        if is_in_use {
            return None;
        }
        self.done_until = Some(expired);
        inject!(DoneNotRemembered, return self.done_until);
        // The node's estimate of cluster time can step back. Moving the hybrid clock to the
        // expiration keeps these leases expired even then, as the node has promised.
        self.clock.restore(expired);
        self.done_until
    }

    /// The node's promise to the drivers, called Done: it will never again serve under a lease that
    /// expires at or before this time. `None` until one of its leases has expired.
    pub(crate) fn done_until(&self) -> Option<HybridTimestamp> {
        self.done_until
    }

    pub(crate) fn is_done_with_all(&self) -> bool {
        self.requests.is_empty() && self.expirations().max() <= self.done_until
    }

    /// The part of the node's report that says which batch it has applied, and until when it has
    /// held leases that this batch lacks. A driver needs both in order to wait for the leases that
    /// the store may have lost.
    pub(crate) fn applied_leases(&self) -> AppliedLeases {
        let common = self.batch_time.map(|_| self.batch.common_expiration());
        AppliedLeases {
            batch_time: self.batch_time,
            expiration: common.max(self.expirations().max()),
            held_until: self.held_until,
        }
    }

    /// Whether an update is newer than the last one that the node has applied. The times of the two
    /// batches are compared before their revisions, because a restored store uses the same
    /// revisions again.
    pub fn is_newer(&self, update: &LeaseUpdate) -> bool {
        (Some(update.time), update.revision) > (self.batch_time, self.revision)
    }

    /// Whether an update repeats the batch that the node has applied last, as a driver does after
    /// the node has reconnected.
    pub(crate) fn is_latest(&self, update: &LeaseUpdate) -> bool {
        (Some(update.time), update.revision) == (self.batch_time, self.revision)
    }

    /// Makes [`apply`](Self::apply) compare all leases of the next update, instead of using the
    /// changes in that update.
    pub(crate) fn compare_next_update(&mut self) {
        self.must_compare = true;
    }

    /// Replaces the node's batch by the one in `update`, and returns the differences between the
    /// two. Returns `None` and keeps the batch if the update is not newer.
    pub(crate) fn apply(&mut self, update: &LeaseUpdate) -> Option<LeaseChanges> {
        if !self.is_newer(update) {
            // A late or repeated update is ignored. The next update may list its changes relative
            // to this ignored one, so that list can't be trusted. See the test
            // `replica_serves_only_with_a_stored_accepted_lease`.
            self.must_compare = true;
            return None;
        }
        // If the node has missed a batch, the changes in the update are incomplete, and the two
        // batches must be compared. See the test
        // `changes_since_a_missed_revision_are_found_by_comparison`.
        let is_next = update.previous_revision == self.revision && !self.must_compare;
        inject!(MissedRevisionsNotCompared, let is_next = true);
        let changes = if is_next {
            update.changes.clone()
        } else {
            diff(&self.batch, &update.batch).into()
        };
        let id = self.id;
        // Usually only the changed leases can have been removed or shortened. But a restored store
        // can have an earlier common expiration, which shortens leases without listing them as
        // changed, so the node then looks at all its leases. See the scenario
        // `hole-guard-deadline`.
        let are_only_changes_affected =
            is_next && update.batch.common_expiration() >= self.batch.common_expiration();
        let held_until = if are_only_changes_affected {
            self.latest_lost(changes.of_holder(id).old.iter().copied(), update)
        } else {
            let rows = self.batch.rows().iter();
            let held = rows.filter(|row| row.is_accepted() && self.batch.holder_id(row) == id);
            self.latest_lost(held.map(|row| HeldLease::of_row(row, &self.batch)), update)
        };
        self.held_until = self.held_until.max(held_until);
        self.revision = update.revision;
        let has_new_rows = !self.batch.shares_rows_with(&update.batch);
        self.batch = update.batch.clone();
        if has_new_rows {
            self.read_own_leases(&changes);
        }
        self.batch_time = Some(update.time);
        self.must_compare = false;
        Some(changes)
    }

    /// Collects the expirations of the node's leases from the new batch, and moves the node's
    /// hybrid clock forward to the latest start of a new lease. Without that move, the node could
    /// serve under a lease while its clock shows a time before the lease's start, at which the
    /// previous holder's lease was still valid.
    fn read_own_leases(&mut self, changes: &LeaseChanges) {
        let id = self.id;
        self.expirations = self.batch.expirations_of(id);
        let latest_start = changes
            .of_holder(id)
            .new
            .iter()
            .map(|lease| lease.start)
            .max();
        inject!(ClockNotMovedToStart, return);
        if let Some(start) = latest_start {
            self.clock.restore(start);
        }
    }

    /// The latest expiration among the `held` leases that `update` removes, replaces or shortens.
    /// Requests that began under such a lease can run until that time, so a successor must not
    /// start before it.
    fn latest_lost(
        &self,
        held: impl Iterator<Item = HeldLease>,
        update: &LeaseUpdate,
    ) -> Option<HybridTimestamp> {
        let lost = held.filter(|lease| {
            let is_kept = |row: &Row| {
                row.is_accepted()
                    && row.start() == lease.start
                    && row.expiration(update.batch.common_expiration()) >= lease.expiration
            };
            !update.batch.get(lease.group).is_some_and(is_kept)
        });
        lost.map(|lease| lease.expiration).max()
    }
}
