//! The safety rules of a driver. The rest of the driver is policy: it decides which leases to
//! grant, renew or move, and asks this module for each change. Whatever the policy asks for, no
//! group is served by two nodes at the same time.
//!
//! [`Ledger`] holds the *committed* leases, which are those that the driver knows to be in the
//! store. Each step in the life of a lease, from the grant to the removal, takes the same path:
//!
//! 1. [`Ledger::draft`] returns a [`Draft`], which collects the changes for the next batch and
//!    refuses the unsafe ones.
//! 2. [`Ledger::next_batch`] turns the allowed changes into a batch that can be sent to the store.
//! 3. [`Ledger::on_write_reply`] makes that batch the committed one, once the store has it.
//!
//! Otherwise, the committed leases change only when they are read from the store again. [`lost`]
//! adds the rules for a store that has lost writes, and [`waits`] those for timings that change.
//!
//! # Times
//!
//! * A `LocalTime` is on this driver's monotonic clock. It measures waits, and for how long the
//!   store has acknowledged no write. It is never stored or sent. Subtracting a later time gives
//!   zero.
//! * A [`HybridTimestamp`] is cluster time in whole milliseconds, with a logical part that orders
//!   the events within a millisecond. Leases start and expire on that clock. Each process has its
//!   own reading of it, and "on every clock" means in all these readings, which are assumed to
//!   differ by at most the maximum skew.
//! * The monotonic clock can drift against cluster time, so each duration that is measured on it
//!   has a margin.
//!
//! Both clocks are rounded down to a millisecond when they are read, and
//! [`plus`](HybridTimestamp::plus) drops the logical part of a timestamp. That is harmless for a
//! new expiration, because all processes get the same value. But a wait must not end early, so
//! [`passed_on_all_clocks`](HybridTimestamp::passed_on_all_clocks) and [`Environment::wait_length`]
//! add a millisecond.

pub(crate) mod lost;
pub(crate) mod next_batch;
pub(crate) mod succession;
pub(crate) mod waits;

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::codec::delta::DeltaLog;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::NodeId;
use leasehold_format::model::lease::NodeReport;
use leasehold_format::model::row::Row;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::rules::Rules;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::records::request::{BatchWrite, Epoch, StoreContents, StoreReply};
use leasehold_metastorage::store::Revision;

use crate::ledger::lost::{Environment, EpochConfirmation, LostLeases, WaitReason};
use crate::ledger::next_batch::NextBatch;
use crate::ledger::succession::{Changes, Draft};

/// The epoch that this driver has begun, and what the driver knows of the last stored batch. Unlike
/// the rest of the [`Ledger`], this is kept if the driver has to step down and read the leases
/// again within the same epoch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnEpoch {
    pub epoch: Epoch,
    /// The timestamp of the newest committed batch. Until the first batch of the epoch, it is the
    /// time of the takeover. Nodes get this timestamp with their leases, and ignore a batch that
    /// is older than the one they have.
    pub batch_time: HybridTimestamp,
}

/// The leases that the active driver knows to be in the store, together with the facts that decide
/// when one of them may be replaced.
#[derive(Debug)]
pub(crate) struct Ledger {
    own: OwnEpoch,
    /// The revision at which the committed batch was stored, or 0 if the store has no batch.
    revision: Revision,
    /// The timestamp of the committed batch, if it was stored in this epoch. The next write only
    /// succeeds if the store still has this batch. Its revision alone would not prove that,
    /// because a restored store uses the same revisions again. See the scenario
    /// `revision-of-another-writer-reused`.
    stored_time: Option<HybridTimestamp>,
    /// The committed batch, and how it is stored as a snapshot and deltas.
    delta_log: DeltaLog,
    /// The groups whose lease must not be prolonged, because it is not accepted yet or was denied.
    /// With this set, a renewal can leave them out without reading all leases.
    unprolongable: GroupSet,
    /// The latest Done of each node. Done is a node's promise that it will never again serve under
    /// a lease that expires at or before this time, so a successor need not wait for the maximum
    /// skew.
    done_until: BTreeMap<NodeId, HybridTimestamp>,
    lost: LostLeases,
}

impl Ledger {
    /// Creates the ledger of a driver that has just become active, from the leases that it has
    /// read, and begins its first term. Also returns the present time.
    ///
    /// `unknown_for` is how long nodes that the driver has never heard of may still hold valid
    /// leases.
    pub(crate) fn open(
        own: OwnEpoch,
        lost: LostLeases,
        stored: &StoreContents,
        unknown_for: Duration,
        env: &mut Environment<'_>,
    ) -> (Self, HybridTimestamp) {
        let mut ledger = Self {
            own,
            revision: 0,
            stored_time: None,
            delta_log: DeltaLog::default(),
            unprolongable: GroupSet::default(),
            done_until: BTreeMap::new(),
            lost,
        };
        ledger.lost.short_gaps_from = env.now + env.wait_length;
        let time = ledger.load(stored, WaitReason::BecameActive, unknown_for, env);
        (ledger, time)
    }

    pub(crate) fn stored(&self) -> &DeltaLog {
        &self.delta_log
    }

    pub(crate) fn revision(&self) -> Revision {
        self.revision
    }

    pub(crate) fn own(&self) -> OwnEpoch {
        self.own
    }

    pub(crate) fn lost(&self) -> &LostLeases {
        &self.lost
    }

    /// Whether a batch was committed in the current term. A handover must wait until then, because
    /// a node refuses as stale any new lease that arrives in the first batch of a term.
    pub(crate) fn has_batch_in_term(&self) -> bool {
        self.own.batch_time.packed() >= self.lost.term
    }

    /// Replaces the committed leases by those that were read from the store, and begins a term.
    /// Returns the present time, which is not before any time in the store.
    ///
    /// `unknown_for` is how long nodes that the driver has never heard of may still hold valid
    /// leases. It is zero if only the holders that the driver knows can have any.
    pub(crate) fn load(
        &mut self,
        stored: &StoreContents,
        reason: WaitReason,
        unknown_for: Duration,
        env: &mut Environment<'_>,
    ) -> HybridTimestamp {
        debug_assert_eq!(stored.epoch, self.own.epoch);
        self.revision = stored.revision;
        self.stored_time = stored.batch_time;
        self.delta_log = stored.delta_log.clone();
        // The store can have a later batch than the driver knows of, for example if the network has
        // duplicated a write, and the store has refused one copy but stored the other. The nodes
        // must get that batch with the time at which it was written, not with the time of the batch
        // before it. The test `driver_adopts_the_batch_of_another_writer` reaches this.
        if let Some(time) = stored.batch_time {
            self.own.batch_time = self.own.batch_time.max(time);
        }
        let rows = stored.delta_log.batch().rows().iter();
        let unprolongable = rows.filter(|row| is_unprolongable(row));
        self.unprolongable = unprolongable.map(Row::group).collect();
        env.clock
            .restore(latest_stored_time(stored, env.timings.max_skew));
        let time = env.clock.now(env.physical);
        self.wait_for_lost_leases(reason, unknown_for, env);
        self.lost.holders = holders(stored.delta_log.batch()).collect();
        self.lost.replaced_expiration = None;
        time
    }

    /// Begins a term, because the nodes could hold leases that are missing from those that were
    /// just read from the store.
    fn wait_for_lost_leases(
        &mut self,
        reason: WaitReason,
        unknown_for: Duration,
        env: &mut Environment<'_>,
    ) {
        inject!(
            NoWaitAfterDeletion,
            if self.revision == 0 {
                return;
            }
        );
        inject!(
            NoWaitAfterRestore,
            if self.revision != 0 {
                return;
            }
        );
        self.lost.begin_term(reason, unknown_for, env);
    }

    /// Starts or ends the wait for lost leases if that is due, and returns a new timestamp for this
    /// tick.
    ///
    /// The timestamp is taken last, because the leases that are granted at this tick start at it. A
    /// lease can only be published if it starts after the moment at which the wait began or ran
    /// out.
    pub(crate) fn tick(&mut self, env: &mut Environment<'_>) -> HybridTimestamp {
        self.check_epoch(env);
        self.lost.end_wait_if_safe(env);
        env.clock.now(env.physical)
    }

    /// Makes new leases wait if the store has acknowledged no write for so long that another driver
    /// may have been active meanwhile. Call it before planning the next batch with
    /// [`draft`](Self::draft).
    pub(crate) fn check_epoch(&mut self, env: &mut Environment<'_>) {
        self.lost.check_epoch(Duration::ZERO, env);
    }

    /// Records that the store has acknowledged a write, which shows that this driver still had the
    /// epoch. Returns whether the write ends an acknowledgement gap, that is, a time without
    /// acknowledgements in which another driver may have taken over.
    pub(crate) fn confirm_epoch(
        &mut self,
        confirmation: EpochConfirmation,
        env: &mut Environment<'_>,
    ) -> bool {
        let between_requests = confirmation.sent_at - self.lost.confirmation.sent_at;
        let has_gap = self.lost.check_epoch(between_requests, env);
        let has_reconnected = confirmation.reconnects > self.lost.confirmation.reconnects;
        inject!(ReconnectIgnored, let has_reconnected = false);
        if has_reconnected && env.has_other_drivers {
            self.lost.on_reconnected(env);
        }
        self.lost.confirmation.advance(confirmation);
        has_gap
    }

    /// Records that the machine may have been frozen for `missed`, so that the monotonic clock has
    /// not measured this time. It is added to the time for which the store has acknowledged no
    /// write.
    pub(crate) fn add_unmeasured(&mut self, missed: Duration) {
        self.lost.unmeasured += missed;
    }

    /// Forgets the time that [`add_unmeasured`](Self::add_unmeasured) has recorded for a possible
    /// freeze. Call it when the store has acknowledged a write that was first sent after the
    /// freeze.
    pub(crate) fn clear_unmeasured(&mut self) {
        self.lost.unmeasured = Duration::ZERO;
    }

    /// Handles a node's report of the batch that it has applied. If that batch is later than any
    /// that the store could have lost, the report confirms that the node will never apply a lost
    /// batch. This can end the wait for lost leases.
    ///
    /// Returns true if the report is such a confirmation, and the driver was still waiting for it.
    pub(crate) fn on_report(&mut self, report: &NodeReport, env: &mut Environment<'_>) -> bool {
        let is_first = self.lost.record_report(report, env);
        if is_first {
            self.lost.end_wait_if_safe(env);
        }
        is_first
    }

    /// Records a node's Done: its promise never to serve again under a lease that expires at or
    /// before `until`. Returns whether the promise goes further than the node's previous one.
    pub(crate) fn record_done(&mut self, node: NodeId, until: HybridTimestamp) -> bool {
        let is_new = self.done_until.get(&node) < Some(&until);
        if is_new {
            self.done_until.insert(node, until);
        }
        is_new
    }

    /// Removes the nodes that hold no lease from `done_until`, so that the map does not grow with
    /// each restart of a node. No promise is lost for good, because a node repeats its Done in each
    /// report.
    pub(crate) fn forget_done(&mut self) {
        if !self.done_until.is_empty() {
            let kept = holders(self.delta_log.batch())
                .filter_map(|node| Some((node, *self.done_until.get(&node)?)));
            self.done_until = kept.collect();
        }
    }

    /// Starts to plan a batch with the timestamp `time`. The leases that it renews or publishes
    /// expire one lease interval after `last_tick`.
    pub(crate) fn draft<'a>(
        &'a self,
        time: HybridTimestamp,
        last_tick: HybridTimestamp,
        timings: &'a Timings,
        rules: Rules,
    ) -> Draft<'a> {
        debug_assert!(last_tick <= time && self.own.batch_time <= time);
        Draft {
            batch: self.delta_log.batch(),
            unprolongable: &self.unprolongable,
            done_until: &self.done_until,
            lost: &self.lost,
            timings,
            rules,
            time,
            renewed: last_tick.plus(timings.lease_interval),
            changes: Changes::default(),
        }
    }

    /// Applies the planned `changes` to a copy of the committed batch, and returns the result for
    /// the store. From this call on, the ledger assumes that nodes may get the new batch, because a
    /// write can be stored even if its reply is lost.
    pub(crate) fn next_batch(
        &mut self,
        changes: &Changes,
        time: HybridTimestamp,
        env: &Environment<'_>,
    ) -> NextBatch {
        let mut batch = self.delta_log.batch().clone();
        if let Some(common) = changes.common_expiration {
            batch.set_common_expiration(common);
        }
        batch.edit(changes.leases.iter());
        if !changes.leases.is_empty() {
            self.lost.holders = holders(self.delta_log.batch())
                .chain(holders(&batch))
                .collect();
        }
        self.lost.record_write(
            self.delta_log.batch(),
            &changes.leases,
            &self.done_until,
            time,
            env,
        );
        NextBatch {
            epoch: self.own.epoch,
            previous_revision: self.revision,
            previous_time: self.stored_time,
            delta_log: self.delta_log.clone(),
            batch,
            changed: changes.leases.keys().copied().collect(),
            done_until: changes.done_until.clone(),
            time,
        }
    }

    /// Handles the store's final reply to the write of a batch. Returns whether the write was
    /// stored, in which case its batch has become the committed one.
    pub(crate) fn on_write_reply(
        &mut self,
        write: &BatchWrite,
        reply: &StoreReply,
        env: &mut Environment<'_>,
    ) -> bool {
        debug_assert_eq!(write.previous_revision, self.revision, "two pending writes");
        match reply {
            StoreReply::Written {
                revision,
                delta_log,
            } => {
                self.stored_time = Some(write.time);
                self.revision = *revision;
                self.delta_log = (**delta_log).clone();
            }
            // The store has another batch or epoch than the write expected, so the caller loads the
            // stored leases or steps down.
            StoreReply::Conflict(_) => return false,
            _ => {
                // The write was refused, so the driver gives it up. A copy that the network has
                // duplicated may still be stored later. That is harmless: nodes get such a batch
                // only after a driver has loaded it, which begins a term, and in a new term they
                // keep only the leases that they are already serving. See the test
                // `stop_request_is_kept_if_its_write_is_refused`.
                self.lost.replaced_expiration = None;
                return false;
            }
        }
        self.own.batch_time = write.time;
        for group in &write.changed {
            let row = write.batch.get(*group);
            self.unprolongable
                .set(*group, row.is_some_and(is_unprolongable));
        }
        self.check_epoch(env);
        self.lost.replaced_expiration = None;
        true
    }
}

/// The latest time that the clock of some driver is known to have reached, judging by the timestamp
/// that drivers keep in the store and by the starts of the stored leases. A driver that loads these
/// leases moves its hybrid clock forward to this time, so that its timestamps are not earlier than
/// those of previous drivers.
pub(crate) fn latest_stored_time(stored: &StoreContents, max_skew: Duration) -> HybridTimestamp {
    // In a handover, a lease can get a start that is up to the maximum skew ahead of the driver's
    // clock. So a start only proves that a clock has shown the start minus the skew.
    let latest_start = stored.delta_log.batch().rows().iter().map(Row::start).max();
    let granted_at = latest_start.map(|start| HybridTimestamp::from_time(start.time() - max_skew));
    granted_at.max(stored.time).unwrap_or(HybridTimestamp::MIN)
}

fn holders(batch: &LeaseBatch) -> impl Iterator<Item = NodeId> {
    batch.lease_counts().map(|(node, _)| node.id)
}

fn is_unprolongable(row: &Row) -> bool {
    !(row.is_accepted() && row.is_prolongable())
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::batch::LeaseBatch;
    use leasehold_format::model::group_map::GroupMap;
    use leasehold_format::model::hlc::HybridClock;
    use leasehold_format::model::ids::{GroupId, GroupKind, Incarnation};
    use leasehold_format::model::lease::Lease;
    use leasehold_format::model::time::{ClusterTime, DEFAULT_MAX_SKEW, LocalTime};
    use leasehold_metadata::catalog::timings::Waits;

    use super::*;

    fn at(ms: u64) -> HybridTimestamp {
        HybridTimestamp::MIN.plus_millis(ms)
    }

    fn group(partition: i64) -> GroupId {
        GroupId::new(GroupKind::Table, 1, partition).unwrap()
    }

    fn node() -> Incarnation {
        Incarnation {
            name: "node1".into(),
            id: NodeId::from_halves(1, 1),
        }
    }

    fn environment<'a>(clock: &'a mut HybridClock, timings: &'a Timings) -> Environment<'a> {
        Environment {
            now: LocalTime::ZERO,
            physical: ClusterTime::from_millis(1),
            clock,
            timings,
            trusts_store: false,
            has_other_drivers: false,
            wait_length: Waits::of(*timings).expiry(),
        }
    }

    /// A ledger in which partitions 0 and 1 have accepted leases that expire at 5 s. The lease of
    /// partition 1 is denied. The ledger's wait for lost leases is over.
    fn ledger() -> Ledger {
        let lease = |partition| Lease {
            prolongable: partition == 0,
            ..Lease::new(group(partition), &node(), at(1), at(5_000))
        };
        ledger_with([0, 1].map(lease), at(5_000))
    }

    fn ledger_with(leases: [Lease; 2], common_expiration: HybridTimestamp) -> Ledger {
        let leases: GroupMap<_> = leases
            .into_iter()
            .map(|lease| (lease.group, Some(lease)))
            .collect();
        let mut batch = LeaseBatch::default();
        batch.set_common_expiration(common_expiration);
        batch.edit(leases.iter());
        let stored = StoreContents {
            delta_log: DeltaLog::new(1, batch),
            ..StoreContents::default()
        };
        let own = OwnEpoch {
            epoch: stored.epoch,
            batch_time: at(1),
        };
        let timings = Timings::default();
        let mut clock = HybridClock::new(DEFAULT_MAX_SKEW);
        let env = &mut environment(&mut clock, &timings);
        let lost = LostLeases::new(EpochConfirmation::default(), None);
        let (mut ledger, _) = Ledger::open(own, lost, &stored, Duration::ZERO, env);
        ledger.lost.short_gaps_from = LocalTime::ZERO;
        ledger.tick(env);
        assert!(ledger.lost().wait.is_none());
        ledger
    }

    #[test]
    fn lease_has_no_successor_until_it_has_expired_on_every_clock() {
        let ledger = ledger();
        let timings = Timings::default();
        let row = ledger.stored().batch().get(group(0)).unwrap();
        for (ms, is_allowed) in [(4_000, false), (5_499, false), (5_501, true)] {
            let mut draft = ledger.draft(at(ms), at(ms), &timings, Rules::default());
            assert_eq!(draft.grant(group(0), &node()).is_some(), is_allowed);
            assert_eq!(draft.hand_over(row, &node()), is_allowed);
            assert_eq!(draft.remove(row), is_allowed);
            assert!(!draft.publish(row));
        }
    }

    #[test]
    fn gap_soon_after_becoming_active_needs_the_whole_wait() {
        let timings = Timings::default();
        for (sent_at, is_long) in [(6_003, true), (6_004, false)] {
            let mut clock = HybridClock::new(DEFAULT_MAX_SKEW);
            let env = &mut environment(&mut clock, &timings);
            env.has_other_drivers = true;
            let lost = LostLeases::new(EpochConfirmation::default(), None);
            let stored = StoreContents::default();
            let (mut ledger, _) = Ledger::open(ledger().own(), lost, &stored, Duration::ZERO, env);

            let sent_at = LocalTime::from_millis(sent_at);
            ledger.lost.confirmation = EpochConfirmation {
                sent_at,
                answered_at: sent_at,
                ..EpochConfirmation::default()
            };
            env.now = sent_at + timings.takeover;
            ledger.check_epoch(env);
            let unknown_until = ledger.lost().wait.as_ref().unwrap().unknown_until;
            assert_eq!(unknown_until, is_long.then_some(env.now + env.wait_length));
        }
    }

    /// A snapshot stores the most frequent expiration as the common expiration of the batch. If
    /// most leases are only offered, that is their deadline for accepting, which is two minutes
    /// ahead. A renewal must not give such a late expiration to an accepted lease.
    #[test]
    fn renewal_does_not_give_an_accepted_lease_the_expiration_of_offers() {
        let offered = Lease {
            accepted: false,
            ..Lease::new(group(1), &node(), at(1), at(120_000))
        };
        let accepted = Lease::new(group(0), &node(), at(1), at(5_000));
        let ledger = ledger_with([accepted, offered], at(120_000));
        let timings = Timings::default();
        let mut draft = ledger.draft(at(3_000), at(3_000), &timings, Rules::default());
        let row = ledger.stored().batch().get(group(0)).unwrap();
        draft.prolong(&[row], &GroupSet::default());
        let changes = draft.finish();
        let renewed = changes.leases().get(&group(0)).unwrap().as_ref().unwrap();
        assert_eq!(renewed.expiration, at(8_000));
    }

    /// The driver sends a write that replaces a lease, and only afterwards notices an
    /// acknowledgement gap. During that gap, a standby could have taken over and prolonged the
    /// lease. (If the active driver's heartbeat was deleted from the store, the standby need not
    /// even have waited for the takeover time.) The write can't be taken back, so the driver must
    /// begin a term, unless the lease was denied and its holder had sent Done for it.
    #[test]
    fn gap_begins_a_term_if_the_pending_write_replaces_a_lease_that_may_have_been_prolonged() {
        // The lease of partition 0 is not denied, and that of partition 1 is. Both expire at 5,000
        // ms, so only in the last case is the holder done with a denied lease.
        for (partition, sent_at, done_until, begins_term) in [
            (0, 3_400, 0, true),
            (0, 4_200, 0, true),
            (1, 3_400, 0, true),
            (1, 4_200, 0, true),
            (1, 4_200, 4_999, true),
            (1, 4_200, 5_000, false),
        ] {
            let mut ledger = ledger();
            ledger.record_done(node().id, at(done_until));
            let timings = Timings::default();
            let mut clock = HybridClock::new(DEFAULT_MAX_SKEW);
            let env = &mut environment(&mut clock, &timings);
            env.has_other_drivers = true;
            env.now = LocalTime::from_millis(5_600);
            env.physical = ClusterTime::from_millis(5_600);
            ledger.lost.confirmation = EpochConfirmation {
                sent_at: LocalTime::from_millis(sent_at),
                answered_at: LocalTime::from_millis(4_400),
                ..EpochConfirmation::default()
            };
            let time = ledger.tick(env);
            let mut draft = ledger.draft(time, time, &timings, Rules::default());
            assert!(draft.hand_over(
                ledger.stored().batch().get(group(partition)).unwrap(),
                &node()
            ));
            let changes = draft.finish();
            ledger.next_batch(&changes, time, env);

            env.now = LocalTime::from_millis(7_000);
            env.physical = ClusterTime::from_millis(7_000);
            let confirmation = EpochConfirmation {
                sent_at: LocalTime::from_millis(5_600),
                answered_at: env.now,
                ..EpochConfirmation::default()
            };
            assert!(ledger.confirm_epoch(confirmation, env));
            assert_eq!(ledger.lost().wait.is_some(), begins_term);
        }
    }

    #[test]
    fn denied_and_expired_leases_are_not_prolonged_even_on_request() {
        let mut ledger = ledger();
        let timings = Timings::default();
        for (ms, expected) in [(4_000, [9_000, 5_000]), (5_000, [5_000, 5_000])] {
            let mut draft = ledger.draft(at(ms), at(ms), &timings, Rules::default());
            let rows: Vec<_> = ledger.stored().batch().rows().iter().collect();
            draft.prolong(&rows, &GroupSet::default());
            let changes = draft.finish();
            let mut clock = HybridClock::new(DEFAULT_MAX_SKEW);
            let env = environment(&mut clock, &timings);
            let batch = ledger.next_batch(&changes, at(ms), &env).batch;
            let expiration =
                |partition| batch.lease(batch.get(group(partition)).unwrap()).expiration;
            assert_eq!([0, 1].map(expiration), expected.map(at));
        }
    }
}
