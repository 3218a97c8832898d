//! [`WatchedLeases`]: finds the stored leases that have ended, and estimates when their holders
//! stopped serving. The detector asks it at each tick and at each new batch. A [`Lapse`] here is
//! any end of an accepted lease, even that of a holder that has crashed.
//!
//! A renewal of unchanged leases takes constant time.

use std::collections::BTreeMap;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeId};
use leasehold_format::model::row::Row;
use leasehold_format::model::time::{ClusterTime, DurationExt, MILLISECOND};
use leasehold_format::model::topology::Assignments;

use crate::outages::evidence::{Evidence, MAX_REPORT_INTERVAL};
use crate::outages::gaps::Gaps;

/// Why a group has no valid lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GroupState {
    /// Its table or zone does not exist any more.
    Dropped,
    /// No node with a replica is up.
    WithoutReplica,
    /// Its new lease is offered, and the answer is missing.
    Offered,
    /// Any other reason.
    Other,
}

/// The facts about the groups that the outage detector can't see in the leases. The driver or the
/// import passes them with each call.
#[derive(Clone, Copy)]
pub struct Groups<'a> {
    /// The replicas of the groups, as far as they are known.
    pub assignments: &'a Assignments,
    /// The state of a group without a valid lease.
    pub state: &'a dyn Fn(GroupId) -> GroupState,
}

impl Groups<'_> {
    pub(super) fn exists(&self, group: GroupId) -> bool {
        (self.state)(group) != GroupState::Dropped
    }
}

/// An accepted lease that is no longer served.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Lapse {
    /// From this time on the lease is certainly not served.
    pub at: ClusterTime,
    pub expiration: ClusterTime,
    pub renewed_at: ClusterTime,
    pub holder: Incarnation,
    /// Whether the lease seems to have ended on purpose: it was denied, its holder has no replica
    /// any more, or other leases of the same holder were renewed further.
    pub is_moved: bool,
    /// Whether a batch has renewed other leases, but not this one.
    pub is_left_out: bool,
}

impl Lapse {
    pub(super) fn follows_lost_writes(&self, evidence: &Evidence) -> bool {
        evidence.writes_lost_at >= Some(self.renewed_at)
    }

    /// Whether the holder can be blamed for the lapse, because the driver and the store were able
    /// to renew the lease. Otherwise missing reports say nothing about the holder.
    pub(super) fn concerns_holder(&self, evidence: &Evidence, now: ClusterTime) -> bool {
        !self.follows_lost_writes(evidence)
            && (self.is_left_out || !evidence.was_driver_hindered(self.expiration, now))
    }

    /// The time of the holder's last report, if the holder may have stopped serving then. That is
    /// the case if it was down or its lease was being moved, and no report shows that it was still
    /// running when the lease ended.
    fn last_sign_of_life(&self, evidence: &Evidence) -> Option<ClusterTime> {
        let node = evidence.node(self.holder.id);
        let is_ending = self.is_moved || !node.is_up || node.absence(self.renewed_at).is_some();
        let is_done = node.done_until >= Some(self.expiration);
        node.reported_at
            .filter(|time| is_ending && !is_done && *time < self.at)
    }

    /// Whether to wait before recording this lapse, because the holder's next report may still be
    /// on its way. That report would show that it has served until the lease ended. If the nodes
    /// watch the store, it can also show a renewal for which the driver has had no reply.
    pub(super) fn awaits_report(&self, evidence: &Evidence, now: ClusterTime) -> bool {
        let node = evidence.node(self.holder.id);
        let is_recent = |time: ClusterTime| now < time + node.report_interval + MAX_REPORT_INTERVAL;
        let last_report = if self.concerns_holder(evidence, now) {
            self.last_sign_of_life(evidence)
        } else {
            node.reported_at
                .filter(|time| evidence.rules.nodes_watch_store && *time < self.at)
        };
        (node.is_up || node.is_leaving) && last_report.is_some_and(is_recent)
    }

    /// Estimates when the holder stopped serving. For a holder that has failed, that is before its
    /// lease expired.
    pub(super) fn stopped_at(&self, evidence: &Evidence, now: ClusterTime) -> ClusterTime {
        if !self.concerns_holder(evidence, now) {
            return self.at;
        }
        let node = evidence.node(self.holder.id);
        let estimate = if let Some(time) = node.service_failure(self.renewed_at) {
            time
        } else if let Some(time) = node.unexplained_silence(self.at)
            && node.absence(self.renewed_at).is_some()
        {
            time
        } else if let Some(time) = self.last_sign_of_life(evidence)
            && node.has_stopped_reporting(now)
        {
            // The node has stopped at some time before its next report was due, so take the middle.
            time + (node.report_interval / 2).floor_millis()
        } else if let Some(left_at) = node.absence(self.renewed_at)
            && node.reported_at.is_none()
            && !node.is_leaving
        {
            // Without a report, it was silent at least for the detection time before it left.
            let silent = evidence.detection.filter(|_| node.replaced_at.is_none());
            left_at - silent.unwrap_or_default()
        } else {
            self.at
        };
        estimate.min(self.at)
    }
}

/// The last stored batch that the detector has seen, in which it looks for leases that have ended.
#[derive(Debug, Default)]
pub(super) struct WatchedLeases {
    batch: LeaseBatch,
    /// The batch was written at this time, or before.
    written_at: ClusterTime,
    /// A cache that saves reading all leases at each tick. `None` after the leases or the set of
    /// unserved groups have changed.
    expirations: Option<ServedExpirations>,
    stale: GroupMap<StaleLease>,
}

/// A lease that its holder does not serve, although it is stored as valid.
#[derive(Clone, Copy, Debug)]
struct StaleLease {
    start: HybridTimestamp,
    reported_at: ClusterTime,
}

/// The expirations of the accepted leases that are in no outage.
#[derive(Clone, Copy, Debug)]
struct ServedExpirations {
    /// Whether any of these leases has the common expiration.
    has_common: bool,
    /// The earliest of their own expirations.
    first_own: Option<ClusterTime>,
}

impl WatchedLeases {
    pub(super) fn batch(&self) -> &LeaseBatch {
        &self.batch
    }

    pub(super) fn set_batch(&mut self, batch: &LeaseBatch, written_at: ClusterTime) {
        if !self.batch.shares_rows_with(batch) {
            self.expirations = None;
            self.stale.retain(|group, stale| {
                batch
                    .get(*group)
                    .is_some_and(|row| row.start() == stale.start)
            });
        }
        self.batch = batch.clone();
        self.written_at = written_at;
    }

    /// Clears the cached expirations. Call it whenever a group has stopped being served, or is
    /// served again.
    pub(super) fn on_gaps_changed(&mut self) {
        self.expirations = None;
    }

    pub(super) fn record_stale(&mut self, group: GroupId, holder: NodeId, now: ClusterTime) {
        if let Some(row) = self.batch.get(group)
            && row.is_accepted()
            && self.batch.holder_id(row) == holder
        {
            self.stale.get_or_insert_with(group, || StaleLease {
                start: row.start(),
                reported_at: now,
            });
        }
    }

    /// The time until which the holder can serve a lease. It is later than the stored expiration if
    /// the holder has reported newer batches than this driver has seen, which renewed the lease in
    /// time. For a stale lease, it is when the holder reported that it does not serve it.
    pub(super) fn expiration(&self, row: &Row, evidence: &Evidence) -> ClusterTime {
        if let Some(stale) = self.stale.get(&row.group()) {
            return stale.reported_at;
        }
        let stored = row.expiration(self.batch.common_expiration()).time();
        let applied = || evidence.node(self.batch.holder_id(row)).applied;
        match row.own_expiration().is_none().then(applied).flatten() {
            Some(batch) if batch.time > self.written_at && batch.renewed_since <= stored => {
                stored.max(batch.expiration)
            }
            _ => stored,
        }
    }

    /// Detects a renewal that the store has lost: one that nodes have reported, and that was
    /// written between the present batch and `next_written_at`. Returns its expiration.
    pub(super) fn lost_renewal_before(
        &self,
        next_written_at: ClusterTime,
        evidence: &Evidence,
    ) -> Option<ClusterTime> {
        let between = self.written_at + MILLISECOND..next_written_at;
        let unseen = evidence
            .reported_renewals()
            .filter(|batch| between.contains(&batch.time));
        let reported = unseen.map(|batch| batch.expiration).max()?;
        let stored = self
            .batch
            .expirations()
            .fold(self.batch.common_expiration(), Ord::max)
            .time();
        (reported > stored).then_some(reported)
    }

    /// The accepted leases whose groups are in no outage, and whose stored expiration satisfies
    /// `matches`.
    pub(super) fn served_rows(
        &self,
        gaps: &Gaps,
        matches: impl Fn(HybridTimestamp) -> bool,
    ) -> impl Iterator<Item = &Row> {
        self.batch
            .accepted_expiring(matches)
            .filter(|row| gaps.is_served(row.group()))
    }

    /// The first stored expiration of a group that counts as served.
    fn first_expiration(&mut self, gaps: &Gaps) -> Option<ClusterTime> {
        let common = self.batch.common_expiration();
        let expirations = self.expirations.unwrap_or_else(|| {
            let own = self.served_rows(gaps, |expiration| expiration != common);
            let mut on_common = self.served_rows(gaps, |expiration| expiration == common);
            ServedExpirations {
                has_common: on_common.next().is_some(),
                first_own: own
                    .filter_map(Row::own_expiration)
                    .min()
                    .map(HybridTimestamp::time),
            }
        });
        self.expirations = Some(expirations);
        let common = expirations.has_common.then_some(common.time());
        common.into_iter().chain(expirations.first_own).min()
    }

    /// The stale or expired leases of groups that count as served.
    pub(super) fn find_expired(
        &mut self,
        gaps: &Gaps,
        evidence: &Evidence,
        now: ClusterTime,
        groups: Groups<'_>,
    ) -> BTreeMap<Lapse, Vec<GroupId>> {
        let horizon = now + evidence.early_stop();
        let has_expired = self
            .first_expiration(gaps)
            .is_some_and(|first| first < horizon);
        let stale = self.stale.keys().filter(|group| gaps.is_served(**group));
        let mut rows: Vec<_> = stale.filter_map(|group| self.batch.get(*group)).collect();
        if has_expired {
            let expired = self.served_rows(gaps, |stored| stored.time() < horizon);
            rows.extend(expired.filter(|row| self.expiration(row, evidence) < horizon));
        }
        self.group_by_lapse(rows, evidence, now, groups)
    }

    /// The leases of groups that count as served, and that the next batch replaces or removes.
    pub(super) fn find_replaced(
        &self,
        next: &LeaseBatch,
        gaps: &Gaps,
        evidence: &Evidence,
        now: ClusterTime,
        groups: Groups<'_>,
    ) -> BTreeMap<Lapse, Vec<GroupId>> {
        let pairs = self
            .batch
            .rows()
            .differences(next.rows(), |old, new| old.start() == new.start());
        let replaced = pairs
            .filter_map(|(old, _)| old)
            .filter(|old| old.is_accepted() && gaps.is_served(old.group()));
        self.group_by_lapse(replaced.collect(), evidence, now, groups)
    }

    /// Puts leases together that have lapsed at the same time and in the same way.
    fn group_by_lapse(
        &self,
        mut rows: Vec<&Row>,
        evidence: &Evidence,
        now: ClusterTime,
        groups: Groups<'_>,
    ) -> BTreeMap<Lapse, Vec<GroupId>> {
        rows.retain(|row| groups.exists(row.group()));
        if rows.is_empty() {
            return BTreeMap::new();
        }
        let latest = latest_expirations(&self.batch);
        // Leases lapse in the same way if they have the same holder and expiration, and agree in
        // being stale or given up.
        let mut similar = BTreeMap::<_, (&Row, Vec<_>)>::new();
        for row in rows {
            let (_, name) = self.batch.dictionary().node(row.holder());
            let assignment = groups.assignments.get(&row.group());
            let is_given_up = !row.is_prolongable()
                || assignment.is_some_and(|assignment| !assignment.has_replica_on(name));
            let is_stale = self.stale.contains_key(&row.group());
            let key = (row.holder(), row.own_expiration(), is_stale, is_given_up);
            similar
                .entry(key)
                .or_insert((row, Vec::new()))
                .1
                .push(row.group());
        }
        let last = latest.values().max();
        let mut lapses = BTreeMap::<_, Vec<_>>::new();
        for ((.., is_given_up), (row, groups)) in similar {
            let holder = self.batch.lease(row).holder();
            let expiration = self.expiration(row, evidence);
            let stored = row.expiration(self.batch.common_expiration()).time();
            let lapse = Lapse {
                at: (expiration - evidence.early_stop()).min(now),
                expiration,
                renewed_at: expiration - evidence.timings.lease_interval,
                is_moved: is_given_up || latest.get(&holder.id) > Some(&stored),
                is_left_out: last > Some(&stored),
                holder,
            };
            lapses.entry(lapse).or_default().extend(groups);
        }
        lapses
    }
}

/// The latest expiration of an accepted lease of each holder.
pub(super) fn latest_expirations(batch: &LeaseBatch) -> BTreeMap<NodeId, ClusterTime> {
    let mut latest = BTreeMap::<_, ClusterTime>::new();
    for (holder, expiration, _) in batch.accepted_counts() {
        let known = latest.entry(holder).or_default();
        *known = expiration.time().max(*known);
    }
    latest
}
