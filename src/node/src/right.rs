//! [`Right`]: the safety rule of a node.
//!
//! A node may serve a group only while the newest batch that it has applied contains an
//! *accepted* lease with the node's id, and the node's clock shows less than the expiration. Its
//! answer "accepted" alone gives it no right to serve.
//!
//! When a lease has expired and no request runs under it, the node is **done** with it: see
//! [`Right::finish_expired`].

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

/// A node's right to serve. In all methods, `physical` is the node's estimate of cluster time (see
/// `clock.rs`).
///
/// A [`HybridTimestamp`] is a cluster time too, in whole milliseconds and with a counter. The
/// node's hybrid clock shows `physical`, or a later timestamp that it has seen before. It rounds
/// `physical` down, which does not make a lease last longer, because a driver gives an accepted
/// lease an expiration of whole milliseconds.
#[derive(Debug)]
pub struct Right {
    id: NodeId,
    pub(crate) clock: HybridClock,
    revision: u64,
    batch: LeaseBatch,
    /// The time at which `batch` was written.
    batch_time: Option<HybridTimestamp>,
    /// Whether the changes in the next update may differ from those since `batch`.
    must_compare: bool,
    /// See [`AppliedLeases::held_until`].
    held_until: Option<HybridTimestamp>,
    /// The expirations of the accepted leases of this node.
    expirations: HolderExpirations,
    /// The latest of these expirations that [`finish_expired`](Self::finish_expired) has found
    /// passed.
    expired_until: Option<HybridTimestamp>,
    done_until: Option<HybridTimestamp>,
    /// Number of running requests of each group.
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
            expired_until: None,
            done_until: None,
            requests: GroupMap::new(),
        }
    }

    /// The newest batch that the node has applied.
    pub fn batch(&self) -> &LeaseBatch {
        &self.batch
    }

    /// Time that the node's hybrid clock shows.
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

    /// Begins a request, if the node may serve its group. Returns the lease. The node is not done
    /// with that lease until [`end_request`](Self::end_request), or until the driver has removed
    /// it.
    pub(crate) fn begin_request(&mut self, group: GroupId, physical: ClusterTime) -> Option<Lease> {
        let lease = self.batch.lease(self.served_row(group, physical)?);
        *self.requests.get_or_insert_with(group, || 0) += 1;
        inject!(AnyBug, return Some(lease));
        debug_assert!(Some(lease.expiration) > self.done_until);
        Some(lease)
    }

    /// Ends a request. Returns true if the node has expired leases with which it is not done yet,
    /// because of requests.
    pub fn end_request(&mut self, group: GroupId) -> bool {
        match self.requests.get_mut(&group) {
            Some(count @ 2..) => *count -= 1,
            _ => {
                self.requests.remove(&group);
            }
        }
        self.expired_until > self.done_until
    }

    /// When [`finish_expired`](Self::finish_expired) must be called next.
    pub(crate) fn next_expiration(&self) -> Option<HybridTimestamp> {
        self.expirations()
            .filter(|expiration| Some(*expiration) > self.expired_until)
            .min()
    }

    fn expirations(&self) -> impl Iterator<Item = HybridTimestamp> {
        self.expirations.in_batch(&self.batch)
    }

    /// Makes the node **done** with the leases that have expired, unless a request runs under one
    /// of them. Returns a new [`done_until`](Self::done_until), which the drivers must get at once.
    /// Call it at [`next_expiration`](Self::next_expiration), after new leases, and after the end
    /// of a request.
    ///
    /// `is_stale` says whether a group has a stale lease. The node's batch lacks such a lease, but
    /// the driver still has it, and would apply Done to it.
    pub(crate) fn finish_expired(
        &mut self,
        physical: ClusterTime,
        is_stale: impl Fn(GroupId) -> bool,
    ) -> Option<HybridTimestamp> {
        let time = self.clock.peek(physical);
        let expired = self
            .expirations()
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
                None => is_stale(*group),
            });
        inject!(DoneWhileServing, let is_in_use = false);
        if is_in_use {
            return None;
        }
        self.done_until = Some(expired);
        inject!(DoneNotRemembered, return self.done_until);
        // These leases must stay expired if the machine's clock steps back.
        self.clock.restore(expired);
        self.done_until
    }

    /// The node's promise to the drivers: it will never again act under an expiration up to this
    /// time.
    pub(crate) fn done_until(&self) -> Option<HybridTimestamp> {
        self.done_until
    }

    pub(crate) fn is_done_with_all(&self) -> bool {
        self.requests.is_empty() && self.expirations().max() <= self.done_until
    }

    /// The report about the applied leases that a driver needs before it ends its wait for lost
    /// leases.
    pub(crate) fn applied_leases(&self) -> AppliedLeases {
        let common = self.batch_time.map(|_| self.batch.common_expiration());
        AppliedLeases {
            batch_time: self.batch_time,
            expiration: common.max(self.expirations().max()),
            held_until: self.held_until,
        }
    }

    /// Whether an update is newer than the applied one. Its time decides: a restored store uses
    /// revisions again.
    pub fn is_newer(&self, update: &LeaseUpdate) -> bool {
        (Some(update.time), update.revision) > (self.batch_time, self.revision)
    }

    /// Whether an update is the one that was applied last.
    pub(crate) fn is_latest(&self, update: &LeaseUpdate) -> bool {
        (Some(update.time), update.revision) == (self.batch_time, self.revision)
    }

    /// Makes [`apply`](Self::apply) compare all leases of the next update, instead of using the
    /// changes in that update.
    pub(crate) fn compare_next_update(&mut self) {
        self.must_compare = true;
    }

    /// Applies newer leases. Returns the changes since those that the node has applied last: `None`
    /// if the update is not newer.
    pub(crate) fn apply(&mut self, update: &LeaseUpdate) -> Option<LeaseChanges> {
        if !self.is_newer(update) {
            self.must_compare = true;
            return None;
        }
        let is_next = update.previous_revision == self.revision && !self.must_compare;
        inject!(MissedRevisionsNotCompared, let is_next = true);
        let changes = if is_next {
            update.changes.clone()
        } else {
            diff(&self.batch, &update.batch).into()
        };
        let id = self.id;
        let is_continued =
            is_next && update.batch.common_expiration() >= self.batch.common_expiration();
        let held_until = if is_continued {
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

    /// Collects the expirations of the node's leases, and moves the clock to the latest start of a
    /// new one: an earlier time belongs to the previous holder.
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

    /// The latest expiration among the `held` leases that an update removes or shortens. Their
    /// successors must start later.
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
