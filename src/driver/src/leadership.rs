//! [`Leadership`]: all state that only the active driver has. Stepping down drops it.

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

/// The ticks and heartbeats of a driver since it has taken the epoch.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tenure {
    pub last_tick: Option<Tick>,
    /// When the driver last sent a heartbeat, or a batch, which carries one.
    heartbeat_sent_at: Option<LocalTime>,
}

/// The clocks at a tick.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tick {
    pub now: LocalTime,
    pub time: HybridTimestamp,
}

impl Tenure {
    /// Sends a heartbeat if one is due. It does not wait for earlier replies, so that a slow store
    /// causes no takeover.
    pub(crate) fn send_heartbeat(
        &mut self,
        epoch: Epoch,
        time: HybridTimestamp,
        reached_nodes: Option<u32>,
        step: &mut Step<'_>,
    ) {
        let is_stuck = |since| step.now >= since + step.timings.stuck_after();
        let is_due = |sent_at| step.now >= sent_at + step.heartbeat_interval();
        if self.heartbeat_sent_at.is_none_or(is_due)
            && !step.store.undecided_since().is_some_and(is_stuck)
        {
            self.heartbeat_sent_at = Some(step.now);
            step.send_periodic(StoreRequest::Heartbeat {
                epoch,
                time,
                reached_nodes,
            });
        }
    }
}

/// The state of the active driver. If the ledger begins the [next term](crate::ledger::lost) in the
/// same epoch, that term continues with this state.
#[derive(Debug)]
pub(crate) struct Leadership {
    pub tenure: Tenure,
    pub leases: LeaseTable,
    pub writer: BatchWriter,
    pub offers: Offers,
    pub moves: Moves,
    /// Number of assigned groups without a candidate at the last tick.
    pub without_candidate: usize,
    /// See [`RenewalPlan::delayed_until`].
    delayed_until: Option<LocalTime>,
    wait_monitor: WaitMonitor,
    /// The last tick at which the driver sent no heartbeat because it was
    /// [stuck](BatchWriter::is_stuck).
    withheld_heartbeat_at: Option<LocalTime>,
    /// Whether no batch has been planned since the last tick. With a slow store, a write can be
    /// pending at every tick.
    are_grants_due: bool,
    /// See [`Renewals::since`].
    renewed_since: HybridTimestamp,
    /// Whether the store answers too late to renew leases in time.
    is_store_slow: bool,
    reach_check: Option<ReachCheck>,
    /// The last request that was sent before the machine's clock jumped.
    last_request_before_jump: RequestId,
}

/// Whether each group has a replica that is up and not stalled.
#[derive(Clone, Copy, Debug)]
struct ReachCheck {
    are_all_reached: bool,
    /// The value of [`LeaseTable::rechecks`] at which that was found.
    rechecks: u64,
}

impl Leadership {
    /// Begins with the leases that the driver has read in its own epoch.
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
        let mut term = Self {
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
            is_store_slow: false,
            reach_check: None,
            last_request_before_jump: 0,
        };
        term.moves.by_load = Balancer::new(*step.balance);
        term.on_loaded(&stored, time, roster, step);
        if step.unknown_leases.earlier_lease.is_some() {
            step.recorder.outages.record_earlier_generation(time.time());
        }
        step.recorder
            .outages
            .record_inherited_outage(&roster.assignments, time.time());
        term
    }

    /// Replaces the leases by those that a conflict in the driver's own epoch has shown.
    fn reload(&mut self, stored: &StoreContents, roster: &Roster, step: &mut Step<'_>) {
        step.in_force.on_read(stored.waits, step.now);
        step.update_timings(true);
        // The epoch is unchanged, so only the known holders can have leases that the store has
        // lost.
        let time = self.leases.ledger.load(
            stored,
            WaitReason::UnexpectedLeases,
            Duration::ZERO,
            &mut step.environment(),
        );
        self.on_loaded(stored, time, roster, step);
    }

    /// Continues from the stored leases that the ledger has taken at `time`, and offers those that
    /// are not accepted yet.
    fn on_loaded(
        &mut self,
        stored: &StoreContents,
        time: HybridTimestamp,
        roster: &Roster,
        step: &mut Step<'_>,
    ) {
        self.writer.load(stored, step.now);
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

    /// Whether no lease may be published, because the store may have lost some.
    pub(crate) fn is_waiting(&self) -> bool {
        self.leases.ledger.lost().wait.is_some()
    }

    /// Why new leases wait, if they do.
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

    /// Calls the ledger, and records the start of a term.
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

    /// Calls the detector with the time and with what the driver knows of the groups.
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

    // Ticks

    pub(crate) fn on_tick(&mut self, roster: &mut Roster, step: &mut Step<'_>) {
        let (now, timings, epoch) = (step.now, step.timings, self.epoch());
        self.check_store_latency(step);
        let time = self.with_ledger(step, Ledger::tick);
        let last_tick = self.tenure.last_tick.replace(Tick { now, time });
        let delay = last_tick.map_or(Duration::ZERO, |last| now - (last.now + timings.tick));
        self.offers.tick(time, delay, step);
        self.leases.ledger.forget_done();
        let is_slow = self.is_waiting() || self.is_store_slow || self.writer.has_failed();
        if let Some(sent_at) = self.writer.unstored_since() {
            self.moves.record_store_call(sent_at, step);
        }
        self.leases.end_misplaced(step.limits.wave_moves, roster);
        self.moves.tick(time, is_slow, &self.leases, roster, step);
        let has_sent_batch = self.renew(time, roster, step);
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

    /// Sends a heartbeat if one is due.
    fn send_heartbeat(&mut self, time: HybridTimestamp, roster: &Roster, step: &mut Step<'_>) {
        // Readers conclude from a heartbeat that all batches before its time are stored.
        let time = self.writer.unstored_batch_time().unwrap_or(time);
        let reached_nodes = self.reach_to_report(roster, step);
        self.tenure
            .send_heartbeat(self.epoch(), time, reached_nodes, step);
    }

    /// Handles a time for which the machine may have been frozen. Only a new write can show that no
    /// other driver has taken over meanwhile, so a heartbeat is sent at once.
    pub(crate) fn on_clock_jump(&mut self, length: Duration, roster: &Roster, step: &mut Step<'_>) {
        self.leases.ledger.add_unmeasured(length);
        self.last_request_before_jump = step.store.last_id();
        self.tenure.heartbeat_sent_at = None;
        self.send_heartbeat(step.next_time(), roster, step);
    }

    /// Judges the store by the replies to heartbeats and batches.
    fn check_store_latency(&mut self, step: &mut Step<'_>) {
        let pause = step.heartbeat_interval().saturating_sub(step.timings.tick);
        let max_age = step.timings.due_within() + pause;
        let is_slow = !step.store.has_recent_success(step.now, max_age)
            || self.wait_monitor.is_repeated(step.now, &step.timings);
        if !step.trusts_store() && self.is_store_slow != is_slow {
            self.is_store_slow = is_slow;
            step.emit(DriverEvent::StoreSlow(is_slow));
        }
    }

    /// The number of nodes that the driver reaches, if these are too few: some group has no replica
    /// on a node that serves, and the cluster has more nodes. With a slow store, renewals reach no
    /// node in time.
    fn reach_to_report(&mut self, roster: &Roster, step: &Step<'_>) -> Option<u32> {
        if !step.has_other_drivers() {
            return None;
        }
        let is_store_slow = self.is_store_slow;
        inject!(SlowDriverKept, let is_store_slow = false);
        if is_store_slow {
            return Some(0);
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

    // Batches

    /// Plans the next batch and sends it to the store. Returns false if there is nothing to write,
    /// or if the previous write is pending or has just failed.
    fn renew(&mut self, time: HybridTimestamp, roster: &Roster, step: &mut Step<'_>) -> bool {
        let last_tick = self.tenure.last_tick.map_or(time, |tick| tick.time);
        self.are_grants_due |= last_tick == time;
        if !self.writer.may_write(step.now) {
            return false;
        }
        self.with_ledger(step, Ledger::check_epoch);
        // Expired leases are not prolonged, so each of them needs a decision.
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
        // Only a stored batch ends the state in which the driver sends no heartbeats.
        let is_retry = self.writer.is_stuck(step.now, &step.timings);
        inject!(FailedWriteNotRepeated, let is_retry = false);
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
        self.offers.is_full = plan.is_full;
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
        let write = self.writer.begin(next, waits, plan, *step.format, step.now);
        self.tenure.heartbeat_sent_at = Some(step.now);
        step.send(StoreRequest::Write(write));
        true
    }

    /// Writes at once, not only at the next tick. After a pause of the driver, the overdue tick is
    /// handled first.
    pub(crate) fn renew_between_ticks(&mut self, roster: &Roster, step: &mut Step<'_>) {
        if self
            .tenure
            .last_tick
            .is_some_and(|tick| step.now < tick.now + step.timings.tick)
        {
            self.renew(step.next_time(), roster, step);
        }
    }

    /// Writes a batch without waiting for the next tick: at once, or after the pending write if
    /// there is one.
    pub(crate) fn renew_soon(&mut self, roster: &Roster, step: &mut Step<'_>) {
        self.writer.is_next_due = self.writer.is_pending();
        self.renew_between_ticks(roster, step);
    }

    /// Writes the requested denials before the next tick, if the rules say so.
    fn write_denials(&mut self, roster: &Roster, step: &mut Step<'_>) {
        if step.rules.writes_only_at_ticks && !self.moves.stops.is_empty() {
            self.renew(step.next_time(), roster, step);
        }
    }

    /// Publishes the accepted leases if the wait is over, unless answers are missing: the last one
    /// does that.
    fn publish_after_wait(&mut self, roster: &Roster, step: &mut Step<'_>) {
        if !self.is_waiting() && self.offers.are_all_answered() {
            self.renew_between_ticks(roster, step);
        }
    }

    // Replies of the store

    /// Records that the store has committed the heartbeat or the batch of a request.
    pub(crate) fn confirm_epoch(
        &mut self,
        id: RequestId,
        confirmation: EpochConfirmation,
        step: &mut Step<'_>,
    ) {
        self.moves.record_store_call(confirmation.sent_at, step);
        // A gap in which the driver has withheld its heartbeats does not show that replies are
        // lost.
        let previous = self.leases.ledger.lost().confirmation.sent_at;
        let was_silent = self.withheld_heartbeat_at >= Some(previous);
        let has_gap = self.with_ledger(step, |ledger, env| ledger.confirm_epoch(confirmation, env));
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

    /// Notices a restore by the revision of a heartbeat. Otherwise a driver without leases to renew
    /// would notice it only at its next grant, and would begin the wait for lost leases that late.
    pub(crate) fn on_heartbeat_stored(&mut self, revision: Revision, sent_at: LocalTime) {
        if sent_at > self.writer.stored_at && revision <= self.leases.ledger.revision() {
            self.writer.is_loss_suspected = true;
        }
    }

    /// Handles the final reply to a batch write. Returns the store's contents if the driver must
    /// step down: they have another epoch, or lack committed batches.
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
        // A request to stop prolongation outlasts a refused write, because its node may repeat it
        // only after the next batch. Ignite's driver makes a single attempt.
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
                return Some(stored);
            }
            StoreReply::Conflict(stored) => {
                step.emit(DriverEvent::WriteConflict);
                if stored.epoch != write.epoch {
                    return Some(stored);
                }
                self.reload(&stored, roster, step);
            }
            StoreReply::Unavailable(reason) => step.emit(DriverEvent::WriteFailed(reason)),
            StoreReply::Unencodable(reason) => {
                self.writer.on_too_large(write, step.now);
                step.emit(DriverEvent::BatchTooLarge(reason));
            }
            _ => {}
        }
        self.write_denials(roster, step);
        if std::mem::take(&mut self.writer.is_next_due) {
            self.renew_between_ticks(roster, step);
        }
        None
    }

    /// Offers the new leases of a committed batch.
    fn on_batch_stored(
        &mut self,
        write: &BatchWrite,
        plan: RenewalPlan,
        roster: &Roster,
        step: &mut Step<'_>,
    ) {
        if let Some(waits) = write.waits {
            step.in_force.on_committed(waits, step.now);
            // The next batch can follow within this step, and counts as one with the new lease
            // interval.
            step.update_timings(true);
            // New timings take several writes, and the settings can change during one.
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
        // The wait may have ended during this write, when no other could be sent.
        if plan.is_held_back {
            self.publish_after_wait(roster, step);
        }
    }

    // Messages of nodes

    pub(crate) fn on_stop(&mut self, stop: StopProlongation, roster: &Roster, step: &mut Step<'_>) {
        // A repeated request can arrive when the holder has got its new lease.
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

    /// Handles the Done of a report. A handover may have waited for it.
    pub(crate) fn on_done(&mut self, report: &NodeReport, roster: &Roster, step: &mut Step<'_>) {
        let Some(until) = report.done_until else {
            return;
        };
        let is_new = self.leases.ledger.record_done(report.node, until);
        if is_new && !self.moves.handovers.is_empty() {
            self.renew_soon(roster, step);
        }
    }

    /// Handles the leases of a report. They may end the wait.
    pub(crate) fn on_leases(&mut self, report: &NodeReport, roster: &Roster, step: &mut Step<'_>) {
        let was_waiting = self.is_waiting();
        let leases = &report.leases;
        let known_until = self.leases.ledger.lost().held_until;
        let is_first = self.with_ledger(step, |ledger, env| ledger.on_report(report, env));
        if let Some(until) = leases.held_until.filter(|until| *until > report.sent)
            && self.leases.ledger.lost().held_until > known_until
            && let Some(node) = roster.up.name_of(report.node)
        {
            let left_ms = (until.time() - report.sent.time()).millis();
            let text = format!("{node} holds leases that are not stored, for {left_ms} ms more");
            step.emit(DriverEvent::UnstoredLeases(text));
        }
        if is_first && self.delayed_until.is_some() {
            self.renew_soon(roster, step);
        } else if is_first && was_waiting {
            self.publish_after_wait(roster, step);
        }
    }

    /// The renewals of the steady leases. `None` if there are none, or if they have expired on some
    /// clock.
    pub(crate) fn renewals(&self, time: HybridTimestamp, timings: &Timings) -> Option<Renewals> {
        let expiration = self.leases.batch().common_expiration();
        let since = self.renewed_since;
        let is_valid = expiration.after(time, timings.max_skew);
        (is_valid && self.leases.steady_count() > 0).then_some(Renewals { expiration, since })
    }
}
