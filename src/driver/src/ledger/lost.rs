//! The driver's rules for a store that may have lost writes. They decide when a lease must not be
//! published or replaced, although the stored leases would allow it.
//!
//! A store that was restored from a backup, or whose keys were deleted, has lost leases under which
//! nodes still serve. It can also accept an old write that prolongs a lease which was replaced
//! meanwhile. A driver can see neither in the store. So whenever it can't be sure that it knows
//! every write, it begins a new **term**. Each batch for a node names its term. Unlike the epoch, a
//! term is not stored, and one epoch can have many terms.
//!
//! An **acknowledgement gap** is a time in which the store has acknowledged no write of this
//! driver, and which is long enough for a standby to take over. A restore may have erased that
//! takeover, so the driver can't rule it out afterwards. The gap is **long** if the other driver
//! could also have finished its own wait and published leases, and **short** otherwise.
//!
//! A restore also breaks all connections to the store. So if a reply arrives over a new connection,
//! a takeover may have been erased, however short the gap was.
//!
//! A holder **confirms** by reporting that it has applied a batch of this driver which is later
//! than any lost one. It ignores the lost batches from then on.
//!
//! 1. **A node takes into another term only the leases that it is serving.** These have had no
//!    successor. It does not serve the other accepted leases of that batch, which are *stale*, and
//!    asks for new ones (`stale.rs` of the node).
//! 2. **A driver begins a term with a wait**, in which it prolongs leases, but publishes no new
//!    one. The wait lasts for the lease interval and twice the maximum skew, and until each lost
//!    lease that a node reports meanwhile has expired.
//! 3. **The wait can end earlier only for a driver that has stayed active without a long gap.** By
//!    rule 2, no other driver can have published a lease. So it suffices that the known holders
//!    confirm.
//! 4. **A driver that has reconnected to the store begins a term.**
//! 5. **A short gap on an unbroken connection begins no term.** By rules 1 and 2, another driver
//!    can only have prolonged leases that nodes were serving during the gap. Such a lease gets no
//!    successor until its holder has confirmed, or until a whole wait has passed. A lease that had
//!    expired before the gap is not delayed, so repeated gaps can't block a failover. This rule
//!    only matters if a proxy keeps the driver's connection open while the store behind it is
//!    restored.
//!
//! Rule 5 has two exceptions. If the pending write already replaces a lease that may have been
//! prolonged, the driver does begin a term. And a gap counts as long if it begins soon after the
//! driver has become active, or if the machine may have been frozen.
//!
//! A new lease starts after the wait, so fencing tokens still grow. This crate's
//! `tests/lost_writes_model.rs` checks the rules for gaps exhaustively. docs/ARCHITECTURE.md has
//! the safety argument and its assumptions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::{HybridClock, HybridTimestamp};
use leasehold_format::model::ids::NodeId;
use leasehold_format::model::lease::{Lease, NodeReport};
use leasehold_format::model::row::Row;
use leasehold_format::model::time::{ClusterTime, LocalTime};
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::timings::{Timings, measuring_error};

/// The clocks and settings that the driver passes to the safety rules with each call. The rules can
/// see nothing else of the driver, which keeps them independent of its policy.
#[derive(Debug)]
pub(crate) struct Environment<'a> {
    /// The driver's monotonic clock, rounded down to a millisecond. It measures waits, and for how
    /// long the store has acknowledged no write.
    pub now: LocalTime,
    /// The driver's reading of cluster time, rounded down to a millisecond. This reading can jump
    /// backwards, so the safety rules never use it directly, but take their timestamps from
    /// `clock`.
    pub physical: ClusterTime,
    /// Turns `physical` into timestamps, which only grow. Starts and expirations of leases are
    /// compared with these.
    pub clock: &'a mut HybridClock,
    pub timings: &'a Timings,
    /// How long the driver must wait until any lease that the store may have lost has expired: the
    /// lease interval, twice the maximum skew, and the error of measuring that time. While these
    /// settings are being [changed](crate::ledger::waits), the larger of the old and the new
    /// values count.
    pub wait_length: Duration,
    /// Whether the store is assumed never to lose a write, as in the model `ignite-3`. The driver
    /// then begins no terms, and never waits for lost leases.
    pub trusts_store: bool,
    pub has_other_drivers: bool,
}

/// Why a driver suspects that nodes hold leases which the store does not have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitReason {
    /// The driver has just become active, so it can't know whether the store still has all leases
    /// that earlier drivers have granted.
    BecameActive,
    /// The driver has seen a sign of lost writes. Either the store had another batch than the one
    /// that the driver wrote last, or a node has reported that a lease which it got in an earlier
    /// batch is missing from its newest batch, although that lease can still be valid.
    UnexpectedLeases,
    /// The store has acknowledged none of the driver's writes for so long that another driver may
    /// have been active meanwhile.
    Gap,
    /// The store has answered over a new connection, so it may have been restored from a backup.
    Reconnected,
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::BecameActive => "the driver has just become active",
            Self::UnexpectedLeases => "the store may have lost writes",
            Self::Gap => "writes to the store were interrupted",
            Self::Reconnected => "the driver has reconnected to the store",
        })
    }
}

/// Protects against leases that nodes still hold although the store has lost them. It decides when
/// a term begins, and for how long new leases must wait.
#[derive(Debug)]
pub(crate) struct LostLeases {
    /// Identifies the current term. It is the timestamp at which the term began, packed into a
    /// number, so a later term has a larger one.
    pub term: u64,
    /// The wait for lost leases with which the current term has begun, or `None` once it is over.
    /// No lease may be published during the wait.
    pub wait: Option<Wait>,
    /// When the driver sent the last write that the store has acknowledged, and when that
    /// acknowledgement arrived. The driver measures from these times whether a standby could have
    /// taken over since.
    pub confirmation: EpochConfirmation,
    /// For how long the machine may have been frozen since the last acknowledged write was sent.
    /// The monotonic clock misses such a time, so it is added to what that clock has measured.
    pub unmeasured: Duration,
    /// The time at which the driver has been active for [`Environment::wait_length`]. If the last
    /// acknowledged write was sent before this time, even a short acknowledgement gap is treated
    /// like a long one, and begins a new term.
    ///
    /// The rule for short gaps assumes that another driver can only have prolonged leases that
    /// this driver knows. That need not be true so soon after a takeover. The network can still
    /// deliver a copy of a batch that the store had lost, and another driver can find its leases
    /// in the store. And a restore can give the epoch back to the previous driver, until a late
    /// copy of this driver's takeover is stored again.
    pub short_gaps_from: LocalTime,
    /// The time at which the driver has had its present connection to the store for
    /// [`Environment::wait_length`]. Until then, it can't rule out that another driver has had the
    /// epoch recently.
    connection_settled_at: LocalTime,
    /// The latest time at which a lease that the store has lost may still be valid. The wait does
    /// not end before this time, and only a lease that starts after it can be published.
    pub held_until: Option<HybridTimestamp>,
    /// The nodes that have a lease in the committed batch, or in the last batch that was sent to
    /// the store. The wait for lost leases can only end early when each of these nodes has
    /// reported that it has applied a new batch.
    pub holders: BTreeSet<NodeId>,
    /// The latest expiration of the accepted leases that the pending write replaces or removes, or
    /// `None` if there are none. A denied lease doesn't count if its holder has sent Done for it.
    ///
    /// After sending the write, the driver can find that a standby could have taken over before
    /// this expiration. That standby could have prolonged a lease which the write replaces, so the
    /// driver must then begin a term.
    pub replaced_expiration: Option<HybridTimestamp>,
    /// The recent times in which the store acknowledged no write, and in which another driver may
    /// have prolonged leases, oldest first. Each is kept while it can still delay the successor of
    /// a lease.
    short_gaps: Vec<ShortGap>,
}

/// The times of a takeover, a heartbeat or a batch that the store has committed. Such a write
/// confirms that the driver still had its epoch, and keeps the standbys from taking over for
/// another takeover time. Other requests, such as reads, don't count, because the standbys ignore
/// them.
#[derive(Clone, Copy, Debug, Default)]
pub struct EpochConfirmation {
    /// When the driver first sent the write. The write can't have been stored before this time,
    /// whichever of its copies was stored.
    pub sent_at: LocalTime,
    /// When the store's acknowledgement arrived. If the driver got none, and has only found the
    /// write in the store later, this equals `sent_at`, because the write may have been stored
    /// long before.
    pub answered_at: LocalTime,
    /// How often the driver had reconnected to the store when the acknowledgement arrived.
    pub reconnects: Reconnects,
}

/// Counts the connections to the store over which a driver's process has got replies. Only the
/// growth of this number matters. It must grow before the first reply of a restarted store reaches
/// the driver, and may also grow without a restart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Reconnects(pub u64);

impl EpochConfirmation {
    /// Moves all values forward to those of another committed write. They never move back, because
    /// the replies of the store can arrive in any order.
    pub(crate) fn advance(&mut self, other: Self) {
        self.sent_at = self.sent_at.max(other.sent_at);
        self.answered_at = self.answered_at.max(other.answered_at);
        self.reconnects = self.reconnects.max(other.reconnects);
    }
}

/// Shortens `time` by the measuring errors of two drivers. When another driver has measured `time`
/// on its monotonic clock, this driver has measured at least the result on its own.
fn minus_measuring_errors(time: Duration) -> Duration {
    time.saturating_sub(2 * measuring_error(time))
}

/// The wait at the start of a term. The driver publishes no lease during it, so that the leases
/// which the store may have lost can expire first.
#[derive(Debug)]
pub(crate) struct Wait {
    pub reason: WaitReason,
    began_at: LocalTime,
    /// When the wait normally ends. It can end earlier if all holders report that they have
    /// applied a new batch, and later if a node reports a lost lease that is valid for longer.
    pub ends_at: LocalTime,
    /// Until this time, nodes that the driver has never heard of may hold valid leases, so the
    /// confirmations of the known holders can't end the wait. `None` if only known holders can
    /// have leases.
    pub unknown_until: Option<LocalTime>,
    pub confirmations: Confirmations,
}

/// A time in which the store acknowledged no write of this driver. It was long enough for another
/// driver to take over and prolong leases, but too short for that driver to publish a new one.
#[derive(Debug)]
struct ShortGap {
    /// When the driver sent the last write that was acknowledged before this gap.
    began_at: LocalTime,
    /// When the store's first acknowledgement after this gap arrived. While the gap still lasts,
    /// this is the time at which the driver has last checked for a gap.
    ended_at: LocalTime,
    /// How long after `ended_at` a lease can still be valid that another driver has prolonged
    /// during this gap.
    wait_length: Duration,
    /// The earliest time that another driver's clock can have shown at `began_at`. During this
    /// gap, that driver could have prolonged any lease that expires after this time. The other
    /// leases had already expired on its clock.
    valid_after: HybridTimestamp,
    confirmations: Confirmations,
}

/// Tracks which holders may still use a batch that the store has lost.
///
/// A node ignores each batch that is older than the last one it has applied. So a holder *confirms*
/// that it will use no lost batch by reporting a batch of this driver that is later than all lost
/// ones.
#[derive(Debug)]
pub(crate) struct Confirmations {
    /// Each lost batch has a timestamp before this one, even if it came from a driver whose clock
    /// was ahead by the maximum skew.
    lost_before: HybridTimestamp,
    /// The timestamps of the batches that this driver has sent to the store from `lost_before` on.
    /// A holder confirms by reporting one of them.
    batches: Vec<HybridTimestamp>,
    /// The holders that have not reported any of `batches` yet.
    unconfirmed: BTreeSet<NodeId>,
}

impl Confirmations {
    /// Whether the driver should write a batch with the timestamp `time`, so that the holders have
    /// one to confirm. That is so if `time` is later than all lost batches, and the driver has not
    /// written such a batch yet.
    pub(crate) fn is_batch_due(&self, time: HybridTimestamp) -> bool {
        self.batches.is_empty() && time >= self.lost_before
    }

    fn record_batch(&mut self, time: HybridTimestamp) {
        // A lost batch of another driver may still be on its way to a node, and the node ignores it
        // only if it has applied a later one. So a batch that may be earlier than a lost one is
        // useless as a confirmation. See the test
        // `only_an_own_batch_that_is_later_than_all_lost_ones_counts_as_a_confirmation`.
        if time >= self.lost_before {
            self.batches.push(time);
        }
    }

    /// Records that a node has applied the batch with the timestamp `time`. Returns true if that
    /// batch counts as a confirmation, and the node's confirmation was still missing.
    fn record_applied(&mut self, node: NodeId, time: HybridTimestamp) -> bool {
        self.batches.contains(&time) && self.unconfirmed.remove(&node)
    }
}

impl ShortGap {
    /// Whether another driver may have prolonged the lease in `row` during this acknowledgement
    /// gap, so that its holder could serve for longer than the committed `batch` says. Once the
    /// holder has confirmed a later batch, the answer is no.
    fn may_have_prolonged(&self, row: &Row, batch: &LeaseBatch) -> bool {
        row.is_accepted()
            && row.expiration(batch.common_expiration()) > self.valid_after
            && self
                .confirmations
                .unconfirmed
                .contains(&batch.holder_id(row))
    }
}

impl LostLeases {
    /// Creates the state of a driver that has just become active. The driver has no term until
    /// `Ledger::open` begins the first one.
    ///
    /// `confirmation` says when the last acknowledged write was sent and answered. If this driver
    /// was active before, `held_until` is the time at which all leases that it knew then have
    /// expired on every clock.
    pub(crate) fn new(
        confirmation: EpochConfirmation,
        held_until: Option<HybridTimestamp>,
    ) -> Self {
        Self {
            term: 0,
            wait: None,
            confirmation,
            unmeasured: Duration::ZERO,
            short_gaps_from: LocalTime::ZERO,
            connection_settled_at: LocalTime::ZERO,
            held_until,
            holders: BTreeSet::new(),
            replaced_expiration: None,
            short_gaps: Vec::new(),
        }
    }

    /// Begins a term, and with it the wait for lost leases.
    ///
    /// `unknown_for` is how long nodes that the driver has never heard of may still hold valid
    /// leases. If it is zero, only the known holders can have any, and the wait may end as soon as
    /// they have all reported that they have applied a new batch.
    pub(crate) fn begin_term(
        &mut self,
        reason: WaitReason,
        unknown_for: Duration,
        env: &mut Environment<'_>,
    ) {
        if env.trusts_store {
            return;
        }
        let time = env.clock.now(env.physical);
        self.term = time.packed();
        self.held_until = self.held_until.max(Some(time));
        let mut wait = Wait {
            reason,
            began_at: env.now,
            ends_at: env.now + env.wait_length.max(unknown_for),
            unknown_until: (!unknown_for.is_zero()).then_some(env.now + unknown_for),
            confirmations: self.new_confirmations(time, env),
        };
        // The wait of the previous term is not over, so the lost leases for which it was begun can
        // still be valid. The new wait must therefore not end earlier than that one would have. See
        // the test `short_pause_restarts_the_wait_after_a_takeover`.
        if let Some(previous) = self.wait.take() {
            wait.ends_at = wait.ends_at.max(previous.ends_at);
            wait.unknown_until = wait.unknown_until.max(previous.unknown_until);
            wait.confirmations
                .unconfirmed
                .extend(previous.confirmations.unconfirmed);
        }
        self.wait = Some(wait);
    }

    /// Returns a [`Confirmations`] in which each known holder has yet to report a batch that is
    /// later than the lost ones. `time` is the present: any batch that was written until then could
    /// be lost.
    fn new_confirmations(&self, time: HybridTimestamp, env: &Environment<'_>) -> Confirmations {
        Confirmations {
            lost_before: time.passed_on_all_clocks(env.timings.max_skew),
            batches: Vec::new(),
            unconfirmed: self.holders.clone(),
        }
    }

    /// Whether the driver is in a long acknowledgement gap: its last acknowledged write was sent at
    /// least the takeover time plus one lease interval ago. By then, another driver may have taken
    /// over, ended its own wait and published leases.
    pub(crate) fn has_long_gap(&self, now: LocalTime, timings: &Timings) -> bool {
        let since_sent = (now - self.confirmation.sent_at) + self.unmeasured;
        since_sent >= minus_measuring_errors(timings.takeover + timings.lease_interval)
    }

    /// Looks for an acknowledgement gap, and makes new leases wait if there is one. Returns whether
    /// it has found one.
    ///
    /// There is a gap if the store has acknowledged no write for the takeover time. A standby may
    /// have taken over meanwhile, and a restore may have erased that takeover.
    ///
    /// When an acknowledgement has just arrived, `between_requests` is the time from sending the
    /// previous acknowledged write to sending this one. Otherwise it is zero. That time counts too,
    /// because delayed replies can arrive close together although their writes were stored far
    /// apart.
    pub(crate) fn check_epoch(
        &mut self,
        between_requests: Duration,
        env: &mut Environment<'_>,
    ) -> bool {
        if !env.has_other_drivers {
            return false;
        }
        // The store's reply to a write from before a restore can arrive late, when the store is
        // already offline, and make the acknowledgement gap seem shorter than it is. So a long gap
        // is measured from the sending of the write, and counts even if the last reply is recent.
        // See the test `long_gap_counts_from_the_sending_of_the_last_stored_write`.
        let is_long = self.has_long_gap(env.now, env.timings);
        let gap = between_requests.max(env.now - self.confirmation.answered_at);
        if !is_long && gap + self.unmeasured < minus_measuring_errors(env.timings.takeover) {
            return false;
        }
        // Soon after this driver has become active, the network can still deliver copies of writes
        // that the store had lost. Another driver could then prolong leases that this one does not
        // know. So even a short acknowledgement gap begins a term then, with the whole wait for
        // lost leases. See the test `gap_soon_after_becoming_active_needs_the_whole_wait`.
        let is_early = self.confirmation.sent_at < self.short_gaps_from;
        inject!(EarlyGapIsShort, let is_early = false);
        // After a freeze of the machine, the driver's clock can be behind, so its new batches can
        // have earlier timestamps than lost ones. A holder that reports such a batch could still
        // apply a lost one. So an acknowledgement gap with a possible freeze never counts as short.
        // See the test `jump_of_the_clock_counts_as_a_gap`.
        let is_short = !is_long && !is_early && self.unmeasured.is_zero();
        inject!(LongGapConfirmed, let is_short = true);
        if is_short {
            self.record_short_gap(env);
        } else {
            self.begin_term(WaitReason::Gap, env.wait_length, env);
        }
        true
    }

    /// Begins a term, because the store has acknowledged a write over a new connection. The store
    /// may have been restored since the previous acknowledgement, which would have erased another
    /// driver's takeover.
    pub(crate) fn on_reconnected(&mut self, env: &mut Environment<'_>) {
        // Another driver may have taken over right after the last acknowledged write, because a
        // restore or a deletion can fake the silence for which a standby waits. But that driver has
        // published no lease before the end of its own wait, which is the lease interval and twice
        // the maximum skew. One skew is subtracted for a freeze that this driver has not noticed.
        let since_sent = env.now - self.confirmation.sent_at;
        let may_have_published =
            since_sent >= minus_measuring_errors(env.timings.lease_interval + env.timings.max_skew);
        // A driver that has had the epoch recently could have got it back from the restore, and
        // would not have made the whole wait. See the test
        // `second_reconnect_in_a_row_needs_the_whole_wait`.
        let is_early =
            self.confirmation.sent_at < self.short_gaps_from.max(self.connection_settled_at);
        let may_have_unknown_holders = may_have_published || is_early || !self.unmeasured.is_zero();
        let unknown_for = if may_have_unknown_holders {
            env.wait_length
        } else {
            Duration::ZERO
        };
        self.begin_term(WaitReason::Reconnected, unknown_for, env);
        self.connection_settled_at = env.now + env.wait_length;
    }

    /// Records a short acknowledgement gap, from the sending of the last acknowledged write until
    /// now. Another driver may have prolonged the leases that were valid in that time, so their
    /// successors are delayed.
    fn record_short_gap(&mut self, env: &mut Environment<'_>) {
        inject!(ShortGapIgnored, return);
        inject!(
            ShortGapBeginsTerm,
            return self.begin_term(WaitReason::Gap, Duration::ZERO, env)
        );
        let time = env.clock.peek(env.physical);
        let began_at = self.confirmation.sent_at;
        // The other driver's clock may be behind by the maximum skew, so it may have prolonged
        // leases that had already expired on this driver's clock.
        let length = (env.now - began_at) + env.timings.max_skew;
        // Dropping the logical part of the timestamp rounds it down. That is safe, because more
        // leases then count as possibly prolonged.
        let valid_after =
            HybridTimestamp::from_time(time.time() - (length + measuring_error(length)));
        // The pending write already replaces a lease that the other driver may have prolonged, so
        // it is too late to delay the successor. A new term keeps the new holder from serving it.
        // See the test
        // `gap_begins_a_term_if_the_pending_write_replaces_a_lease_that_may_have_been_prolonged`.
        if self.replaced_expiration > Some(valid_after) {
            return self.begin_term(WaitReason::Gap, Duration::ZERO, env);
        }
        let mut gap = ShortGap {
            began_at,
            ended_at: env.now,
            wait_length: env.wait_length,
            valid_after,
            confirmations: self.new_confirmations(time, env),
        };
        // While the store stays silent, each tick finds the same acknowledgement gap again. Keep
        // only one entry for it, with the longer delay and the earlier `valid_after`. The test
        // `after_a_short_pause_a_holder_that_does_not_confirm_costs_one_whole_wait` reaches this.
        if let Some(known) = self.short_gaps.pop_if(|known| known.began_at == began_at) {
            gap.wait_length = gap.wait_length.max(known.wait_length);
            gap.valid_after = gap.valid_after.min(known.valid_after);
        }
        self.short_gaps.push(gap);
    }

    /// Until when the lease in `row` must not be replaced, because another driver may have
    /// prolonged it while the store acknowledged no write of this one (a [`ShortGap`]). `None` if
    /// there is no such delay.
    ///
    /// The delay ends earlier than this if the holder reports that it has applied a new batch, and
    /// later if the lease interval or the maximum skew is raised meanwhile.
    pub(crate) fn delayed_until(&self, row: &Row, batch: &LeaseBatch) -> Option<LocalTime> {
        self.short_gaps
            .iter()
            .filter(|gap| gap.may_have_prolonged(row, batch))
            .map(|gap| gap.ended_at + gap.wait_length)
            .max()
    }

    /// Whether the driver should write a batch with the timestamp `time`, so that leases can be
    /// replaced sooner after a short acknowledgement gap (a [`ShortGap`]). A lease that was valid
    /// in such a gap gets no successor until its holder has applied a batch from after the gap, or
    /// until [`Environment::wait_length`] has passed.
    pub(crate) fn is_batch_due_after_gap(&self, time: HybridTimestamp) -> bool {
        self.short_gaps
            .iter()
            .any(|gap| gap.confirmations.is_batch_due(time))
    }

    /// Records that the driver is about to send the store a batch with the timestamp `time`, which
    /// makes `changes` to the `committed` one. A holder that later reports this batch can thereby
    /// confirm that it uses no lost one. This also sets
    /// [`replaced_expiration`](Self::replaced_expiration) to the latest expiration of the leases
    /// that the batch replaces.
    ///
    /// `done_until` says up to which expiration each node has promised never to serve again.
    pub(crate) fn record_write(
        &mut self,
        committed: &LeaseBatch,
        changes: &GroupMap<Option<Lease>>,
        done_until: &BTreeMap<NodeId, HybridTimestamp>,
        time: HybridTimestamp,
        env: &Environment<'_>,
    ) {
        for confirmations in self.all_confirmations() {
            confirmations.record_batch(time);
        }
        if !env.has_other_drivers {
            return;
        }
        let expirations = changes.iter().filter_map(|(group, new)| {
            let old = committed.get(*group).filter(|old| old.is_accepted())?;
            let is_replaced = new.as_ref().is_none_or(|new| new.start != old.start());
            let expiration = old.expiration(committed.common_expiration());
            // A denial alone does not rule out a renewal: the store can lose the denial, and
            // another driver then prolongs the lease. So a denied lease is left out of
            // `replaced_expiration` only if its holder has also sent Done for it. That holder has
            // stopped serving, and would refuse the prolonged lease as stale, because it arrives in
            // another driver's term.
            let is_done = done_until.get(&committed.holder_id(old)) >= Some(&expiration);
            inject!(DenialTrusted, let is_done = true);
            let is_released = !old.is_prolongable() && is_done;
            (is_replaced && !is_released).then_some(expiration)
        });
        self.replaced_expiration = expirations.max();
    }

    fn all_confirmations(&mut self) -> impl Iterator<Item = &mut Confirmations> {
        let of_term = self.wait.iter_mut().map(|wait| &mut wait.confirmations);
        of_term.chain(self.short_gaps.iter_mut().map(|gap| &mut gap.confirmations))
    }

    /// Whether a granted lease starts so early that it could overlap a lease that the store has
    /// lost. Such a lease can't be published, and must be granted again with a later start. The
    /// answer is always false during the wait for lost leases, when no lease is published anyway.
    pub(crate) fn is_too_early(&self, start: HybridTimestamp) -> bool {
        self.wait.is_none() && Some(start) <= self.held_until
    }

    /// Handles a node's report, which names the batch that the node has applied, and says until
    /// when it has held leases that this batch lacks. Returns true if the driver was still waiting
    /// for this node to confirm a batch that is later than all lost ones, and the report does so.
    pub(crate) fn record_report(&mut self, report: &NodeReport, env: &mut Environment<'_>) -> bool {
        let leases = &report.leases;
        let Some(batch_time) = leases.batch_time else {
            return false;
        };
        let skew = env.timings.max_skew;
        let held_until = leases
            .held_until
            .map(|until| until.passed_on_all_clocks(skew));
        // A node sets `held_until` whenever one of its leases vanishes from its batch, even in an
        // ordinary handover. So `held_until` is a sign of a lost write only if the node has not
        // sent Done for that lease, and the lease can still be valid on some clock. See the test
        // `handover_after_a_short_pause_is_not_taken_for_a_lost_write`.
        let holds_lost_lease = leases.held_until > report.done_until
            && held_until >= Some(env.clock.peek(env.physical));
        // After a short acknowledgement gap, the node reports a valid lease that its batch lacks,
        // so writes were really lost. The same report could confirm the batch, and allow a
        // successor while the lost lease is still valid. So the driver begins a term, whose wait
        // lasts until that lease has expired. See the test
        // `lost_lease_that_a_node_reports_after_a_short_pause_is_awaited`.
        if holds_lost_lease && self.wait.is_none() && !self.short_gaps.is_empty() {
            self.begin_term(WaitReason::UnexpectedLeases, Duration::ZERO, env);
        }
        if self.wait.is_some() {
            self.held_until = self.held_until.max(held_until);
        }
        let mut is_first = false;
        for confirmations in self.all_confirmations() {
            is_first |= confirmations.record_applied(report.node, batch_time);
        }
        is_first
    }

    /// Ends the wait for lost leases if none of them can be valid any more. Also forgets each
    /// [`ShortGap`] whose delay has passed, or whose holders have all reported that they have
    /// applied a new batch.
    pub(crate) fn end_wait_if_safe(&mut self, env: &mut Environment<'_>) {
        // If the lease interval or the maximum skew has been raised, another driver could have
        // given leases under the larger values before this driver learned of them. So the delays
        // after short gaps and the wait for lost leases are extended to the present `wait_length`.
        self.short_gaps.retain_mut(|gap| {
            gap.wait_length = gap.wait_length.max(env.wait_length);
            env.now < gap.ended_at + gap.wait_length && !gap.confirmations.unconfirmed.is_empty()
        });
        let Some(wait) = &mut self.wait else {
            return;
        };
        let extension = (wait.began_at + env.wait_length) - wait.ends_at;
        wait.ends_at += extension;
        wait.unknown_until = wait.unknown_until.map(|until| until + extension);
        let time = env.clock.now(env.physical);
        // A node may have reported a lost lease that lasts longer than the wait, for example one
        // from a time with a longer lease interval. See the test
        // `lost_lease_that_a_node_reports_prolongs_the_wait`.
        if Some(time) <= self.held_until {
            return;
        }
        let is_over = env.now >= wait.ends_at;
        let have_unknown_leases_expired = wait.unknown_until.is_some_and(|until| env.now >= until);
        if have_unknown_leases_expired {
            wait.unknown_until = None;
        }
        // The time for which the driver had to allow for unreported lost leases has run out. Such a
        // lease could have been valid until this moment, so only leases that start later can be
        // published.
        if is_over || have_unknown_leases_expired {
            self.held_until = Some(time);
        }
        let is_confirmed =
            wait.unknown_until.is_none() && wait.confirmations.unconfirmed.is_empty();
        if is_over || is_confirmed {
            self.wait = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::time::DEFAULT_MAX_SKEW;
    use leasehold_metadata::catalog::timings::Waits;

    use super::*;

    #[test]
    fn wait_for_unknown_holders_lasts_the_lease_interval_and_twice_the_skew() {
        let env = &mut Environment {
            now: LocalTime::ZERO,
            physical: ClusterTime::ZERO,
            clock: &mut HybridClock::new(DEFAULT_MAX_SKEW),
            timings: &Timings::default(),
            wait_length: Waits::of(Timings::default()).expiry(),
            trusts_store: false,
            has_other_drivers: true,
        };
        let mut lost = LostLeases::new(EpochConfirmation::default(), None);
        lost.begin_term(WaitReason::BecameActive, env.wait_length, env);
        for (now, is_over) in [(6_003, false), (6_004, true)] {
            env.now = LocalTime::from_millis(now);
            env.physical = ClusterTime::from_millis(now);
            lost.end_wait_if_safe(env);
            assert_eq!(lost.wait.is_none(), is_over);
        }
        let time = |ms| HybridTimestamp::MIN.plus_millis(ms);
        assert!(lost.is_too_early(time(6_004)) && !lost.is_too_early(time(6_005)));
    }
}
