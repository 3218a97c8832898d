//! The safety rules of a driver. They import no policy: whatever the rest of the driver chooses, no
//! group gets two servers.
//!
//! `Ledger` has the committed leases. They change only through a `succession::Draft` whose write
//! the store has committed, or when they are read from the store again.
//!
//! # Times
//!
//! * A `LocalTime` is on this driver's monotonic clock. It measures waits and gaps, and is never
//!   stored or sent. Subtracting a later time gives zero.
//! * A [`HybridTimestamp`] is cluster time in whole milliseconds, with a logical part that orders
//!   the events within a millisecond. Leases start and expire on that clock. Each process has its
//!   own reading of it, and "on every clock" means in all these readings, which are assumed to
//!   differ by at most the maximum skew.
//! * The monotonic clock can drift against cluster time, so waits and gaps have a margin.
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

/// An epoch of this driver, and what the driver has written in it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnEpoch {
    pub epoch: Epoch,
    /// Time of the newest committed batch, or of the takeover.
    pub batch_time: HybridTimestamp,
    /// The last batch, according to the store's last reply to a write.
    pub last_stored: Option<LastBatch>,
}

/// The last batch in the store.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastBatch {
    pub revision: Revision,
    pub time: HybridTimestamp,
}

/// The committed leases of the active driver, and what decides about their successors.
#[derive(Debug)]
pub(crate) struct Ledger {
    own: OwnEpoch,
    /// Revision of the last batch; 0 if there is none.
    revision: Revision,
    delta_log: DeltaLog,
    /// The groups whose lease is unaccepted or denied.
    unprolongable: GroupSet,
    /// Each node's promise never to act again under an expiration up to this time.
    done_until: BTreeMap<NodeId, HybridTimestamp>,
    lost: LostLeases,
}

impl Ledger {
    /// Creates a ledger with the stored leases, and begins its first term. See [`load`](Self::load)
    /// for `unknown_for` and for the returned time.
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

    /// Whether a batch was committed in the current term.
    pub(crate) fn has_batch_in_term(&self) -> bool {
        self.own.batch_time.packed() >= self.lost.term
    }

    /// Takes leases that were read from the store, and begins a term. Any process may hold other
    /// leases for `unknown_for`. Returns the present time.
    pub(crate) fn load(
        &mut self,
        stored: &StoreContents,
        reason: WaitReason,
        unknown_for: Duration,
        env: &mut Environment<'_>,
    ) -> HybridTimestamp {
        debug_assert_eq!(stored.epoch, self.own.epoch);
        self.revision = stored.revision;
        self.delta_log = stored.delta_log.clone();
        // A write that was refused may have been stored after all. The nodes must get that batch
        // with its own time.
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

    /// Begins a term, because the leases that were just loaded may not be all that the nodes hold.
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

    /// Starts or ends the wait for lost leases if that is due, and returns the time of this tick.
    /// That time is drawn last, because new leases must start after the start and the end of a
    /// wait.
    pub(crate) fn tick(&mut self, env: &mut Environment<'_>) -> HybridTimestamp {
        self.check_epoch(env);
        self.lost.end_wait_if_safe(env);
        env.clock.now(env.physical)
    }

    /// Makes new leases wait if another driver may have been active. Call it before
    /// [`draft`](Self::draft).
    pub(crate) fn check_epoch(&mut self, env: &mut Environment<'_>) {
        self.lost.check_epoch(Duration::ZERO, env);
    }

    /// Records a stored write. Returns whether it ends a gap.
    pub(crate) fn confirm_epoch(
        &mut self,
        confirmation: EpochConfirmation,
        env: &mut Environment<'_>,
    ) -> bool {
        let between_requests = confirmation.sent_at - self.lost.confirmation.sent_at;
        let has_gap = self.lost.check_epoch(between_requests, env);
        self.lost.confirmation.advance(confirmation);
        has_gap
    }

    /// Records that the monotonic clock may have stood still for this time. That counts as a gap.
    pub(crate) fn add_unmeasured(&mut self, missed: Duration) {
        self.lost.unmeasured += missed;
    }

    /// Forgets the unmeasured time. Call it when a write has confirmed the epoch that was first
    /// sent after that time.
    pub(crate) fn clear_unmeasured(&mut self) {
        self.lost.unmeasured = Duration::ZERO;
    }

    /// Records the leases that a node reports. Returns whether it is the node's first confirmation,
    /// which may end the wait.
    pub(crate) fn on_report(&mut self, report: &NodeReport, env: &mut Environment<'_>) -> bool {
        let is_first = self.lost.record_report(report, env);
        if is_first {
            self.lost.end_wait_if_safe(env);
        }
        is_first
    }

    /// Records a node's Done. Returns whether it is new.
    pub(crate) fn record_done(&mut self, node: NodeId, until: HybridTimestamp) -> bool {
        let is_new = self.done_until.get(&node) < Some(&until);
        if is_new {
            self.done_until.insert(node, until);
        }
        is_new
    }

    /// Forgets the Done of nodes that hold no lease any more. A node repeats it in each report.
    pub(crate) fn forget_done(&mut self) {
        if !self.done_until.is_empty() {
            let kept = holders(self.delta_log.batch())
                .filter_map(|node| Some((node, *self.done_until.get(&node)?)));
            self.done_until = kept.collect();
        }
    }

    /// Starts to plan the batch of `time`. Its renewed leases expire one lease interval after
    /// `last_tick`.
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

    /// Returns the batch with the changes of a draft. From now on the ledger assumes that nodes may
    /// get this batch.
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
        let previous = self
            .own
            .last_stored
            .filter(|stored| stored.revision == self.revision);
        NextBatch {
            epoch: self.own.epoch,
            previous_revision: self.revision,
            previous_time: previous.map(|stored| stored.time),
            delta_log: self.delta_log.clone(),
            batch,
            changed: changes.leases.keys().copied().collect(),
            done_until: changes.done_until.clone(),
            time,
        }
    }

    /// Handles the final reply to a write. Returns whether the write is committed.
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
                self.own.last_stored = Some(LastBatch {
                    revision: *revision,
                    time: write.time,
                });
                self.revision = *revision;
                self.delta_log = (**delta_log).clone();
            }
            StoreReply::Conflict(stored) => {
                self.own.last_stored = stored.batch_time.map(|time| LastBatch {
                    revision: stored.revision,
                    time,
                });
                return false;
            }
            _ => {
                // The network may have duplicated the write. But nodes get that batch only after a
                // driver has loaded it, which begins a term. So it gives them no lease that they
                // are not serving.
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

/// The latest time that the clock of some driver has shown, according to the store.
pub(crate) fn latest_stored_time(stored: &StoreContents, max_skew: Duration) -> HybridTimestamp {
    // The start of a lease that was handed over can be ahead of all drivers by the skew.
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

    /// Two accepted leases on the common expiration of 5 s. The second one is denied. The wait for
    /// lost leases is over.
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
            last_stored: None,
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
            };
            env.now = sent_at + timings.takeover;
            ledger.check_epoch(env);
            let unknown_until = ledger.lost().wait.as_ref().unwrap().unknown_until;
            assert_eq!(unknown_until, is_long.then_some(env.now + env.wait_length));
        }
    }

    /// A snapshot takes the most frequent expiration as the common one, even that of offers.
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

    /// A standby may have taken over and prolonged the lease before the driver sees a gap. If the
    /// heartbeat was deleted, it need not even have waited for the takeover time.
    #[test]
    fn gap_begins_a_term_if_the_pending_write_replaces_a_lease_that_may_have_been_prolonged() {
        // The lease of partition 1 is denied.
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
