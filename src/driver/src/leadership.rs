//! The work of the active driver, which takes each lease from its grant to its end. [`Leadership`]
//! owns all state that only the active driver has, so stepping down simply drops it.
//!
//! At each tick, and when a node's message makes it urgent, [`Leadership::write_next_batch`] plans
//! the next batch and sends it to the store. That one batch has all grants, publications, renewals
//! and denials that are due. When the store's reply arrives in [`Leadership::on_write_reply`], the
//! new leases are offered to their nodes.
//!
//! The *ledger* keeps the stored leases and enforces the safety rules. It also decides on the *wait
//! for lost leases*: if the store may have lost writes, the driver keeps renewing, but publishes no
//! new lease until any lost one has expired. One reason to suspect that is an *acknowledgement
//! gap*, a time in which the store acknowledged no write of this driver. The *waits* in a batch are
//! something else: they are the stored timings that tell each driver how long it has to wait.

use std::time::Duration;

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::lease::{NodeReport, StopProlongation};
use leasehold_format::model::time::{ClusterTime, DurationExt, LocalTime};
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::outages::{GroupState, Groups, OutageDetector};
use leasehold_metadata::records::request::{
    BatchWrite, Epoch, StoreContents, StoreReply, StoreRequest, WriteCause,
};
use leasehold_metastorage::store::Revision;

use crate::leases::LeaseTable;
use crate::ledger::lost::{Environment, EpochConfirmation, LostLeases, WaitReason};
use crate::ledger::{Ledger, OwnEpoch};
use crate::messages::{DriverEvent, LeaseWait, RequestId};
use crate::moves::Moves;
use crate::moves::balance::Balancer;
use crate::offers::Offers;
use crate::renewal::{RenewalPlan, RenewalPlanner};
use crate::roster::Roster;
use crate::roster::health::Renewals;
use crate::step::Step;
use crate::wait_monitor::WaitMonitor;
use crate::writer::BatchWriter;

/// The driver's ticks and heartbeats in its epoch. This is separate from
/// [`Leadership`], because a driver must send heartbeats while it is still reading the leases.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tenure {
    pub last_tick: Option<Tick>,
    /// When the driver last sent a heartbeat, or a batch, which carries one.
    heartbeat_sent_at: Option<LocalTime>,
    /// Whether the store answers too late to renew leases in time.
    is_store_slow: bool,
}

/// The time of a tick, on the monotonic clock and on the hybrid clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tick {
    pub now: LocalTime,
    pub time: HybridTimestamp,
}

impl Tenure {
    /// Sends a heartbeat to the store if one is due, even if earlier heartbeats are still
    /// unanswered. Otherwise a slow store would space the heartbeats out so much that a standby
    /// takes over.
    ///
    /// If the store is slow, the heartbeat reports 0 instead of `reached_nodes`, because renewals
    /// reach no node in time. A standby may have a faster link. See the test
    /// `slow_store_is_still_reported_while_the_leases_are_read_again`.
    pub(crate) fn send_heartbeat(
        &mut self,
        epoch: Epoch,
        time: HybridTimestamp,
        reached_nodes: Option<u32>,
        step: &mut Step<'_>,
    ) {
        // A driver that has the epoch but can't read the leases renews nothing. It stops its
        // heartbeats after a while, so that a standby takes over. See the scenario
        // `read-without-reply`.
        let is_stuck = |since| step.now >= since + step.timings.stuck_after();
        let is_due = |sent_at| step.now >= sent_at + step.heartbeat_interval();
        if self.heartbeat_sent_at.is_none_or(is_due)
            && !step.store.role_request_sent_at().is_some_and(is_stuck)
        {
            self.heartbeat_sent_at = Some(step.now);
            let is_slow = self.is_store_slow && step.has_other_drivers();
            inject!(SlowDriverKept, let is_slow = false);
            let reached_nodes = if is_slow { Some(0) } else { reached_nodes };
            step.send_periodic(StoreRequest::Heartbeat {
                epoch,
                time,
                reached_nodes,
            });
        }
    }
}

/// The state of the active driver. It lasts until the driver steps down or has to read the leases
/// again, so it can span several [terms](crate::ledger::lost).
#[derive(Debug)]
pub(crate) struct Leadership {
    pub tenure: Tenure,
    pub leases: LeaseTable,
    pub writer: BatchWriter,
    pub offers: Offers,
    pub moves: Moves,
    /// The number of groups for which no node could take a lease, when the last batch was planned.
    pub without_candidate: usize,
    /// Set while the driver delays the replacement of an expired lease after a short
    /// acknowledgement gap. During that gap, another driver could have taken over and renewed the
    /// lease. The value is the latest time at which the delay ends.
    delayed_until: Option<LocalTime>,
    wait_monitor: WaitMonitor,
    /// The last tick at which the driver sent no heartbeat on purpose, because it had been unable
    /// to store a batch for two lease intervals.
    withheld_heartbeat_at: Option<LocalTime>,
    /// Whether the next batch is allowed to grant leases to groups that have none. Each tick sets
    /// this, and planning a batch clears it. It outlasts the tick because on a slow store, a write
    /// can be pending at every tick, so that all batches are planned between ticks.
    are_grants_due: bool,
    /// Since when the driver has renewed the stored leases without letting them expire. If a node
    /// reports expired leases, the driver only counts that against the node once the first of
    /// these renewals has had time to reach it.
    renewed_since: HybridTimestamp,
    reach_check: Option<ReachCheck>,
    /// The id of the last store request that was sent before the machine's clock jumped forwards.
    /// The machine may have been frozen then, and another driver may have taken over. So only the
    /// success of a later request proves that this driver still has the epoch.
    last_request_before_jump: RequestId,
}

/// The cached answer to the question whether each group has a replica on a node that is up and gets
/// its renewals. Computing it takes a pass over all groups.
#[derive(Clone, Copy, Debug)]
struct ReachCheck {
    are_all_reached: bool,
    /// The value of [`LeaseTable::rechecks`] when the answer was computed. That counter grows when
    /// leases, replicas or nodes change, which makes the answer outdated.
    rechecks: u64,
}

impl Leadership {
    /// Makes a driver active, with the `stored` leases that it has read after taking the epoch.
    /// This begins its first term, and the wait for leases that the store may have lost.
    pub(crate) fn open(
        tenure: Tenure,
        own: OwnEpoch,
        lost: LostLeases,
        mut stored: StoreContents,
        roster: &Roster,
        step: &mut Step<'_>,
    ) -> Self {
        let outages = std::mem::take(&mut stored.outages);
        step.recorder.outages.activate(outages, step.cluster_time());
        step.in_force.on_read(stored.waits, step.now);
        step.update_timings(true);
        let unknown_for = step.unknown_leases_expire_in();
        let (ledger, time) = Ledger::open(own, lost, &stored, unknown_for, &mut step.environment());
        let mut leadership = Self {
            tenure,
            leases: LeaseTable::new(ledger, step.rules),
            writer: BatchWriter::default(),
            offers: Offers::new(step.limits.offers_in_flight),
            moves: Moves::default(),
            without_candidate: 0,
            delayed_until: None,
            wait_monitor: WaitMonitor::default(),
            withheld_heartbeat_at: None,
            are_grants_due: false,
            renewed_since: HybridTimestamp::MIN,
            reach_check: None,
            last_request_before_jump: 0,
        };
        leadership.moves.by_load = Balancer::new(*step.balance);
        leadership.on_loaded(&stored, time, roster, step);
        if step.unknown_leases.earlier_lease.is_some() {
            step.recorder.outages.record_earlier_generation(time.time());
        }
        step.recorder
            .outages
            .record_inherited_outage(&roster.assignments, time.time());
        leadership
    }

    /// Replaces the driver's leases by the `stored` ones, after a write has conflicted with an
    /// unexpected batch although the driver still has the epoch.
    fn reload(&mut self, stored: &StoreContents, roster: &Roster, step: &mut Step<'_>) {
        step.in_force.on_read(stored.waits, step.now);
        step.update_timings(true);
        // The epoch is unchanged, so no other driver has granted leases. Only holders that this
        // driver knows can have leases that the store has lost, and there is no need to wait for
        // unknown ones.
        let time = self.leases.ledger.load(
            stored,
            WaitReason::UnexpectedLeases,
            Duration::ZERO,
            &mut step.environment(),
        );
        self.on_loaded(stored, time, roster, step);
    }

    /// Updates the rest of the driver after the ledger has loaded the `stored` leases at `time`.
    /// The leases that are not accepted yet are offered again.
    fn on_loaded(
        &mut self,
        stored: &StoreContents,
        time: HybridTimestamp,
        roster: &Roster,
        step: &mut Step<'_>,
    ) {
        self.writer.load(stored, roster, step.now);
        self.leases.recheck_all(roster);
        let written_at = stored.batch_time.map(HybridTimestamp::time);
        step.recorder
            .outages
            .load(self.leases.batch(), written_at, time.time());
        if stored.revision == 0 {
            step.recorder.outages.record_missing_batch(time.time());
        }
        step.recorder.outages.record_term(time.time());
        self.offers.load(self.leases.batch(), time, step);
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.leases.ledger.own().epoch
    }

    /// Whether the driver is waiting for leases that the store may have lost. It publishes no new
    /// lease meanwhile.
    pub(crate) fn is_waiting(&self) -> bool {
        self.leases.ledger.lost().wait.is_some()
    }

    /// Why new leases are held back, and for how long at most. `None` if they are not.
    pub(crate) fn lease_wait(&self, now: LocalTime) -> Option<LeaseWait> {
        let (reason, ends_at) = match &self.leases.ledger.lost().wait {
            Some(wait) => (wait.reason, wait.ends_at),
            None => (WaitReason::Gap, self.delayed_until?),
        };
        Some(LeaseWait {
            reason,
            remaining: ends_at - now,
        })
    }

    /// Runs `call` on the ledger, which keeps the stored leases. If the call begins a new term,
    /// this also notifies the outage detector. The detector needs that, because a lease that has
    /// lapsed across a change of the term is stale, and its partition stays unserved even after
    /// a renewal.
    fn with_ledger<T>(
        &mut self,
        step: &mut Step<'_>,
        call: impl FnOnce(&mut Ledger, &mut Environment<'_>) -> T,
    ) -> T {
        let term = self.leases.ledger.lost().term;
        let result = call(&mut self.leases.ledger, &mut step.environment());
        if self.leases.ledger.lost().term != term {
            step.recorder.outages.record_term(step.cluster_time());
        }
        result
    }

    /// Runs `call` with three arguments: the outage detector, the present time, and a way to look
    /// up why a group is not served. For example, the group has no replica that is up, or its offer
    /// is unanswered.
    pub(crate) fn with_outages(
        &self,
        roster: &Roster,
        step: &mut Step<'_>,
        call: impl FnOnce(&mut OutageDetector, ClusterTime, Groups<'_>),
    ) {
        let time = step.cluster_time();
        let assignments = &*roster.assignments;
        let state = &|group| match self.offers.negotiations.get(&group) {
            _ if !assignments.contains_key(&group) => GroupState::Dropped,
            _ if self.leases.without_candidate.contains(&group) => GroupState::WithoutReplica,
            Some(negotiation) if negotiation.answer.is_none() => GroupState::Offered,
            _ => GroupState::Other,
        };
        let groups = Groups { assignments, state };
        call(&mut step.recorder.outages, time, groups);
    }

    // The periodic work: ticks and heartbeats.

    /// Does the active driver's periodic work: repeats unanswered offers, chooses leases to move,
    /// and writes a batch or else a heartbeat. From time to time it also has the store delete
    /// batches and merge size records that are older than their retention time.
    pub(crate) fn on_tick(&mut self, roster: &mut Roster, step: &mut Step<'_>) {
        let (now, timings, epoch) = (step.now, step.timings, self.epoch());
        self.check_store_latency(step);
        let time = self.with_ledger(step, Ledger::tick);
        let last_tick = self.tenure.last_tick.replace(Tick { now, time });
        let delay = last_tick.map_or(Duration::ZERO, |last| now - (last.now + timings.tick));
        self.offers.tick(time, delay, step);
        // During a long pause of the driver, a node may have crashed or restarted after it had
        // agreed to take a lease. Publishing that lease would leave its partition unserved for
        // another lease interval. See the scenario `acceptance-from-before-a-pause`.
        if delay > timings.lease_interval && step.rules.repeats_offers {
            self.offers.ask_again(self.leases.batch(), time, step);
            self.moves.handovers.remove_successors(|_| true);
        }
        self.leases.ledger.forget_done();
        let is_slow = self.is_waiting() || self.tenure.is_store_slow || self.writer.has_failed();
        if let Some(sent_at) = self.writer.unstored_since() {
            self.moves.record_store_call(sent_at, step);
        }
        self.leases.end_misplaced(step.limits.wave_moves, roster);
        self.moves.tick(time, is_slow, &self.leases, roster, step);
        let has_sent_batch = self.write_next_batch(time, roster, step);
        // The driver has been unable to store a batch for two lease intervals. It stops its
        // heartbeats, so that a standby takes over, which may have more success. See the test
        // `driver_that_stores_heartbeats_but_no_batches_is_replaced`.
        if self.writer.is_stuck(now, &timings) {
            self.withheld_heartbeat_at = Some(now);
        } else if !has_sent_batch {
            self.send_heartbeat(time, roster, step);
        }
        for request in step
            .recorder
            .expire_history(epoch, time.time(), step.limits)
        {
            step.send_once(request);
        }
    }

    fn send_heartbeat(&mut self, time: HybridTimestamp, roster: &Roster, step: &mut Step<'_>) {
        // A process that watches the store concludes from a heartbeat that all batches with earlier
        // timestamps are already stored. That is not so while a batch is pending, or while a late
        // copy of a refused batch can still be stored. The heartbeat then gets the timestamp of
        // that batch instead of the present time. See the scenario `refused-batch-stored-later`.
        let time = self.writer.unstored_batch_time().unwrap_or(time);
        let reached_nodes = self.reach_to_report(roster, step);
        self.tenure
            .send_heartbeat(self.epoch(), time, reached_nodes, step);
    }

    /// Handles a forward jump of the machine's clock by `length`. The machine may have been frozen
    /// for that long. Only a new write can show that no other driver has taken over meanwhile, so a
    /// heartbeat is sent at once.
    pub(crate) fn on_clock_jump(&mut self, length: Duration, roster: &Roster, step: &mut Step<'_>) {
        self.leases.ledger.add_unmeasured(length);
        self.last_request_before_jump = step.store.last_id();
        self.tenure.heartbeat_sent_at = None;
        self.send_heartbeat(step.next_time(), roster, step);
    }

    /// Updates `is_store_slow`. The store is slow if no request of about the last half lease
    /// interval has succeeded, or if its replies are lost again and again.
    fn check_store_latency(&mut self, step: &mut Step<'_>) {
        // A driver without standbys does not send a request at every tick. Its last successful
        // request can therefore be older by `pause`, although the store is fast.
        let pause = step.heartbeat_interval().saturating_sub(step.timings.tick);
        let max_age = step.timings.due_within() + pause;
        let is_slow = !step.store.has_recent_success(step.now, max_age)
            || self.wait_monitor.has_repeated_gaps(step.now, &step.timings);
        if !step.trusts_store() && self.tenure.is_store_slow != is_slow {
            self.tenure.is_store_slow = is_slow;
            step.emit(DriverEvent::StoreSlow(is_slow));
        }
    }

    /// The number of nodes with which this driver has contact, if its next heartbeat should report
    /// that number. A standby that has contact with more nodes then takes over.
    ///
    /// Returns `None` if a takeover is not wanted: the driver has no standby, has contact with all
    /// nodes, or has contact with a working replica of each group.
    fn reach_to_report(&mut self, roster: &Roster, step: &Step<'_>) -> Option<u32> {
        if !step.has_other_drivers() {
            return None;
        }
        let reached = roster
            .health
            .reached_nodes(step.timings.unreachable_after(), &step.timings);
        if reached as usize >= step.processes.nodes {
            return None;
        }
        let rechecks = self.leases.rechecks;
        self.reach_check.take_if(|check| check.rechecks != rechecks);
        let check = self.reach_check.get_or_insert_with(|| ReachCheck {
            are_all_reached: roster.has_server_for_each_group(),
            rechecks,
        });
        (!check.are_all_reached).then_some(reached)
    }

    // Planning the next batch, and sending it to the store.

    /// Plans the next batch and sends it to the store. Besides renewals, the batch has all grants,
    /// publications and denials that are due.
    ///
    /// Returns false if there is nothing to write, or if the previous write is pending or has just
    /// failed.
    fn write_next_batch(
        &mut self,
        time: HybridTimestamp,
        roster: &Roster,
        step: &mut Step<'_>,
    ) -> bool {
        let last_tick = self.tenure.last_tick.map_or(time, |tick| tick.time);
        self.are_grants_due |= last_tick == time;
        if !self.writer.may_write(step.now) {
            return false;
        }
        self.with_ledger(step, Ledger::check_epoch);
        // The renewal is too late, for example because the driver was paused. An expired lease
        // can't be prolonged, so even the leases that only needed a renewal must now be replaced
        // one by one. See the test
        // `leases_that_expired_during_a_driver_pause_are_granted_again_to_their_holders`.
        if self.leases.steady_count() > 0 && self.leases.batch().common_expiration() <= time {
            self.leases.mark_all_dirty();
        }
        inject!(DownAsDone, {
            let batch = self.leases.batch().clone();
            for (node, _) in batch
                .lease_counts()
                .filter(|held| !roster.topology.is_alive(held.0.id))
            {
                self.leases
                    .ledger
                    .record_done(node.id, time.passed_on_all_clocks(step.timings.max_skew));
            }
        });
        // A driver whose writes keep failing sends no heartbeats until it has stored a batch again.
        // So it must keep trying, even if no lease needs a change.
        let is_retry = self.writer.is_stuck(step.now, &step.timings);
        inject!(FailedWriteNotRepeated, let is_retry = false);
        // Changed timings take effect only when a batch has stored them in the key `lease/waits`.
        // So a batch is written for that, even if no lease needs a change.
        let are_waits_due = !step.trusts_store() && step.in_force.is_write_due();
        let must_write = is_retry || are_waits_due || self.writer.is_loss_suspected;
        let are_grants_due = std::mem::take(&mut self.are_grants_due);
        let ledger = &self.leases.ledger;
        let wait = ledger.lost().wait.as_ref();
        let has_unknown_holders = wait.is_some_and(|wait| wait.unknown_until.is_some());

        let mut plan = RenewalPlanner {
            leases: &self.leases,
            roster,
            offers: &self.offers,
            moves: &self.moves,
            draft: ledger.draft(time, last_tick, &step.timings, step.rules),
            has_even_shares: step.has_even_shares,
            are_grants_deferred: has_unknown_holders,
            is_term_batch_due: wait.is_some_and(|wait| {
                (step.has_other_drivers() || !has_unknown_holders)
                    && wait.confirmations.is_batch_due(time)
            }),
            timings: &step.timings,
            rules: step.rules,
            are_grants_due,
            may_add_groups: !self.writer.has_only_deltas(),
            max_changes: self.writer.max_changes(),
            is_write_forced: must_write || self.writer.snapshot_requested,
            time,
            last_tick,
        }
        .plan();
        plan.cause.confirmation |= must_write && plan.cause == WriteCause::default();
        plan.cause.snapshot = self.writer.snapshot_requested;
        self.delayed_until = plan.delayed_until;
        if (plan.is_held_back || plan.delayed_until.is_some())
            && let Some(wait) = self.lease_wait(step.now)
        {
            self.wait_monitor.report(wait, ledger.lost(), time, step);
        }
        self.offers.is_offer_limit_reached = plan.is_offer_limit_reached;
        self.without_candidate = plan.without_candidate;
        self.moves
            .stops
            .retain(|group, _| plan.stopped.binary_search(group).is_ok());
        if plan.cause == WriteCause::default() {
            return false;
        }
        let next = self
            .leases
            .ledger
            .next_batch(&plan.changes, time, &step.environment());
        let needs_waits = are_waits_due || plan.cause.snapshot || !self.writer.has_stored_waits;
        let waits = (needs_waits && !step.trusts_store()).then(|| step.in_force.to_store());
        let write = self
            .writer
            .begin(next, waits, plan, *step.format, roster, step.now);
        self.tenure.heartbeat_sent_at = Some(step.now);
        step.send(StoreRequest::Write(write));
        true
    }

    /// Writes a batch now if there is something to write, instead of leaving that to the next tick.
    ///
    /// Does nothing if a tick is overdue, as after a pause of the driver. Expirations are counted
    /// from the time of the last tick, so the leases in this batch would have too little time left.
    /// The overdue tick writes the batch instead.
    pub(crate) fn write_between_ticks(&mut self, roster: &Roster, step: &mut Step<'_>) {
        if self
            .tenure
            .last_tick
            .is_some_and(|tick| step.now < tick.now + step.timings.tick)
        {
            self.write_next_batch(step.next_time(), roster, step);
        }
    }

    /// Writes a batch without waiting for the next tick: at once, or after the pending write if
    /// there is one.
    pub(crate) fn write_soon(&mut self, roster: &Roster, step: &mut Step<'_>) {
        self.writer.is_next_due = self.writer.is_pending();
        self.write_between_ticks(roster, step);
    }

    /// In the model `ignite-3`, writes a batch at once if holders have asked that their leases are
    /// not prolonged. Ignite does so too, although it writes all other changes only at ticks.
    fn write_denials(&mut self, roster: &Roster, step: &mut Step<'_>) {
        if step.rules.writes_only_at_ticks && !self.moves.stops.is_empty() {
            self.write_next_batch(step.next_time(), roster, step);
        }
    }

    /// Publishes at once the offers that nodes have accepted, if the driver has finished waiting
    /// for leases that the store may have lost. If some offers are still unanswered, this function
    /// does nothing, because the driver writes a batch anyway when the last answer arrives.
    fn publish_after_wait(&mut self, roster: &Roster, step: &mut Step<'_>) {
        if !self.is_waiting() && self.offers.are_all_answered() {
            self.write_between_ticks(roster, step);
        }
    }

    // Handling the store's replies to heartbeats and batches.

    /// Records that the store has committed a heartbeat or a batch, which proves that the driver
    /// had the epoch at that moment. If the previous committed write is so long ago that a standby
    /// could have taken over in between, the ledger holds back new leases.
    pub(crate) fn confirm_epoch(
        &mut self,
        id: RequestId,
        confirmation: EpochConfirmation,
        step: &mut Step<'_>,
    ) {
        self.moves.record_store_call(confirmation.sent_at, step);
        // A driver that can't store batches stops its heartbeats on purpose, and so causes an
        // acknowledgement gap itself. That gap is not counted as a sign of lost replies. Otherwise
        // the driver would report a slow store just when the store has recovered. See the test
        // `withheld_heartbeats_do_not_count_as_lost_replies`.
        let previous = self.leases.ledger.lost().confirmation.sent_at;
        let was_silent = self.withheld_heartbeat_at >= Some(previous);
        let has_gap = self.with_ledger(step, |ledger, env| ledger.confirm_epoch(confirmation, env));
        // After a jump of the machine's clock, the driver suspects that it was frozen and replaced.
        // Only a write that was sent after the jump can end that suspicion.
        if id > self.last_request_before_jump {
            self.leases.ledger.clear_unmeasured();
        }
        if has_gap && !was_silent {
            let batch = self.leases.batch();
            let mut valid = batch.accepted_expiring(|expiration| expiration > step.time());
            let have_leases_expired = !batch.is_empty() && valid.next().is_none();
            self.wait_monitor
                .record_gap(step.now, have_leases_expired, &step.timings);
        }
    }

    /// Checks the revision at which a heartbeat was stored, to notice that the store was restored
    /// from a backup. Without this check, a driver that has no leases to renew would notice the
    /// restore only at its next grant. That grant would then be delayed by the whole wait for
    /// leases that the store may have lost.
    pub(crate) fn on_heartbeat_stored(&mut self, revision: Revision, sent_at: LocalTime) {
        // The heartbeat was sent after the last batch was stored, but has no higher revision. So
        // the revisions have gone back, and the next tick writes a batch to find out what is lost.
        // See the test `revision_of_a_heartbeat_reveals_a_restore_before_the_next_renewal`.
        if sent_at > self.writer.stored_at && revision <= self.leases.ledger.revision() {
            self.writer.is_loss_suspected = true;
        }
    }

    /// Handles the final reply to a batch write. Returns the store's contents if the driver must
    /// step down, because the store has another epoch or has lost committed batches.
    pub(crate) fn on_write_reply(
        &mut self,
        write: &BatchWrite,
        reply: StoreReply,
        roster: &Roster,
        step: &mut Step<'_>,
    ) -> Option<Box<StoreContents>> {
        let plan = self.writer.take_pending()?;
        let renewals = self.renewals(step.time(), &step.timings);
        let is_committed = self.with_ledger(step, |ledger, env| {
            ledger.on_write_reply(write, &reply, env)
        });
        // `moves.stops` has the holders' requests not to prolong their leases. If the store has
        // refused the batch that denies these leases, the requests are kept for the next batch,
        // because a node might not repeat its request before then. The model `ignite-3` makes only
        // one attempt. See the test `stop_request_is_kept_if_its_write_is_refused`.
        let is_refused = matches!(
            reply,
            StoreReply::Unavailable(_) | StoreReply::Unencodable(_)
        );
        if !is_refused || step.rules.writes_only_at_ticks {
            for group in &plan.stopped {
                self.moves.stops.remove(group);
            }
        }
        if !is_committed {
            self.writer.on_failed(&plan, step.now, &step.timings);
        }
        match reply {
            _ if is_committed => {
                self.renewed_since = renewals.map_or(step.time(), |renewals| renewals.since);
                self.on_batch_stored(write, plan, roster, step);
            }
            StoreReply::Conflict(stored)
                if stored.revision < write.previous_revision || stored.loss.is_some() =>
            {
                // The store has lost batches that it had committed, by a restore or because keys
                // were deleted or damaged. See the test
                // `revision_of_a_heartbeat_reveals_a_restore_before_the_next_renewal`.
                return Some(stored);
            }
            StoreReply::Conflict(stored) => {
                step.emit(DriverEvent::WriteConflict);
                // Another driver has taken over, or the stored epoch was deleted. Either way, this
                // driver must step down. See the test `deleted_epoch_interrupts_no_partition`.
                if stored.epoch != write.epoch {
                    return Some(stored);
                }
                // The driver still has the epoch, but the store has a batch that it did not expect:
                // one from another writer, or a late copy of a write that was refused. See the test
                // `driver_adopts_the_stored_batch_after_a_conflict_and_grants_again`.
                self.reload(&stored, roster, step);
            }
            // The store is full or can't be reached, and has not stored the batch. The driver plans
            // a new one after a pause. See the test
            // `failed_writes_are_repeated_with_a_bounded_back_off`.
            StoreReply::Unavailable(reason) => step.emit(DriverEvent::WriteFailed(reason)),
            StoreReply::Unencodable(reason) => {
                // The batch is too large for the store or for its format. The renewals must go on,
                // so the writer makes the next write smaller, for example a delta instead of a
                // snapshot. See the test
                // `leases_without_room_for_a_snapshot_outlast_a_takeover_and_can_be_dropped`.
                self.writer.on_too_large(write, step.now);
                step.emit(DriverEvent::BatchTooLarge(reason));
            }
            _ => {}
        }
        self.write_denials(roster, step);
        if std::mem::take(&mut self.writer.is_next_due) {
            self.write_between_ticks(roster, step);
        }
        None
    }

    /// Updates the driver's state after the store has committed a batch, and offers the newly
    /// granted leases to their nodes.
    fn on_batch_stored(
        &mut self,
        write: &BatchWrite,
        plan: RenewalPlan,
        roster: &Roster,
        step: &mut Step<'_>,
    ) {
        if let Some(waits) = write.waits {
            step.in_force.on_committed(waits, step.now);
            // New timings may have taken effect with this commit. The next batch can follow within
            // this step, and must already use the new lease interval.
            step.update_timings(true);
            // The stored timings can still differ from the settings, because a change takes several
            // writes, or because an operator has changed the settings again. The next batch then
            // follows at once, without waiting for a tick.
            self.writer.is_next_due |= step.in_force.is_write_due();
        }
        self.writer
            .on_stored(write, self.leases.ledger.stored(), step.now);
        self.leases.recheck_written(write, roster);
        let granted = self.offers.on_stored(&plan.changes, plan.negotiations);
        self.with_outages(roster, step, |outages, time, groups| {
            outages.on_batch(self.leases.batch(), write.time.time(), time, groups);
        });
        self.offers.offer(&granted, step.next_time(), step);
        step.emit(DriverEvent::BatchStored {
            revision: self.leases.ledger.revision(),
            cause: write.cause,
        });
        // This batch has left out new leases, because the driver was waiting for leases that the
        // store may have lost. If that wait has ended while the write was pending, the new leases
        // can be published now.
        if plan.is_held_back {
            self.publish_after_wait(roster, step);
        }
    }

    // Handling the requests and reports of nodes.

    /// Handles a holder's request not to prolong its lease. The next batch denies that lease.
    pub(crate) fn on_stop(&mut self, stop: StopProlongation, roster: &Roster, step: &mut Step<'_>) {
        // A holder that names itself as the successor has a stale lease, and wants a new one. The
        // group is reported to the outage detector as unserved, although its stored lease looks
        // valid. A late request that refers to an earlier lease of the group does not count. See
        // the test `stale_leases_are_replaced_and_recorded_as_an_outage`.
        let stored_start = self.leases.batch().get(stop.group).map(|row| row.start());
        let is_current = stop.start.is_none() || stop.start == stored_start;
        if is_current
            && stop.candidate.is_some()
            && stop.candidate.as_ref() == roster.up.name_of(stop.holder)
        {
            step.recorder
                .outages
                .record_stale(stop.group, stop.holder, step.cluster_time());
        }
        self.moves.stops.insert(stop.group, stop);
        self.write_denials(roster, step);
    }

    /// Handles the Done in a node's report, which is its promise never to use its expired leases
    /// again. A handover may have waited for that promise, so the next batch is written at once.
    pub(crate) fn on_done(&mut self, report: &NodeReport, roster: &Roster, step: &mut Step<'_>) {
        let Some(until) = report.done_until else {
            return;
        };
        let is_new = self.leases.ledger.record_done(report.node, until);
        if is_new && !self.moves.handovers.is_empty() {
            self.write_soon(roster, step);
        }
    }

    /// Handles the part of a node's report that says which batch the node has, and whether it holds
    /// leases that this batch lacks.
    ///
    /// While the driver waits for leases that the store may have lost, the report of a new batch
    /// can end that wait early. The report of a lease that the batch lacks makes the wait longer,
    /// or begins one.
    pub(crate) fn on_leases(&mut self, report: &NodeReport, roster: &Roster, step: &mut Step<'_>) {
        let was_waiting = self.is_waiting();
        let leases = &report.leases;
        let known_until = self.leases.ledger.lost().held_until;
        let is_first = self.with_ledger(step, |ledger, env| ledger.on_report(report, env));
        // The node still holds leases that the stored batch lacks, so the driver must hold back new
        // leases until those have expired. An event tells the operator why. See the test
        // `lost_lease_that_a_node_reports_prolongs_the_wait`.
        if let Some(until) = leases.held_until.filter(|until| *until > report.sent)
            && self.leases.ledger.lost().held_until > known_until
            && let Some(node) = roster.up.name_of(report.node)
        {
            let left_ms = (until.time() - report.sent.time()).millis();
            let text = format!("{node} holds leases that are not stored, for {left_ms} ms more");
            step.emit(DriverEvent::UnstoredLeases(text));
        }
        // This holder has just reported a batch that is newer than any that the store can have
        // lost, so it won't use a lost lease. New leases that were delayed until this report are
        // written at once, instead of at the next tick. See the test
        // `after_a_short_pause_a_lease_is_replaced_when_its_holder_has_confirmed`.
        if is_first && self.delayed_until.is_some() {
            self.write_soon(roster, step);
        } else if is_first && was_waiting {
            self.publish_after_wait(roster, step);
        }
    }

    /// Returns the common expiration of the leases, and since when they have been renewed without a
    /// lapse. The driver compares a node's report with this, to find out whether renewals reach
    /// that node.
    ///
    /// Returns `None` if there are no steady leases, or if they have already expired on some clock.
    /// It is then not the node's fault if it reports expired leases.
    pub(crate) fn renewals(&self, time: HybridTimestamp, timings: &Timings) -> Option<Renewals> {
        let expiration = self.leases.batch().common_expiration();
        let since = self.renewed_since;
        let is_valid = expiration.after(time, timings.max_skew);
        (is_valid && self.leases.steady_count() > 0).then_some(Renewals { expiration, since })
    }
}
