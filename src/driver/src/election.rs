//! Decides whether a driver is active or a standby. Only the active driver grants and renews
//! leases, so this comes before all other work. The ticks and the store's replies arrive here
//! first, and are passed on to the code of the current role.
//!
//! ```text
//! Unknown ─read─► Standby ─no heartbeat for `takeover`──► takes the epoch ─► Reading ─► Active
//!                    ▲                                                          │         │
//!                    └──────────────── another driver takes the epoch ◄─────────┴─────────┘
//! ```
//!
//! The **epoch** is the revision at which a driver last wrote the key `lease/epoch`. The active
//! driver writes under the condition that the epoch is unchanged, so a replaced driver can't write.
//!
//! The driver that has the epoch stores heartbeats, to keep the standbys from taking over. Each
//! batch contains one, so a driver without standbys sends a separate heartbeat only if it has not
//! written a batch for some time. A driver that has tried in vain for two lease intervals to read
//! or store the leases stops its heartbeats, so that a standby replaces it.

use std::time::Duration;

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::time::LocalTime;
use leasehold_injected_bugs::inject;
use leasehold_metadata::records::request::{
    Epoch, StoreContents, StoreReply, StoreRequest, TakeoverId,
};
use leasehold_metastorage::store::Revision;

use crate::leadership::{Leadership, Tenure, Tick};
use crate::ledger::lost::{EpochConfirmation, LostLeases};
use crate::ledger::{OwnEpoch, latest_stored_time};
use crate::messages::{DriverEvent, RequestId};
use crate::roster::Roster;
use crate::step::Step;
use crate::takeover::Takeover;

/// How far a driver is on its way to granting and renewing leases. Each driver starts as `Unknown`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// The driver has not read the store yet.
    Unknown,
    /// The driver watches the heartbeats of the active driver, and is ready to take over if they
    /// stop.
    Standby,
    /// The driver has taken the epoch and is reading the stored leases.
    Reading,
    /// The driver grants and renews leases.
    Active,
    /// The stored leases are unreadable, so the driver has stopped.
    Halted,
}

impl Role {
    /// Whether the driver grants and renews leases. That is not so yet while it is `Reading`,
    /// although it has the epoch then.
    pub const fn is_active(self) -> bool {
        matches!(self, Self::Active)
    }
}

/// The driver's [`Role`], together with the data that exists only in that role.
#[derive(Debug, Default)]
enum State {
    #[default]
    Unknown,
    Standby,
    /// The driver has the epoch, but has not got the stored leases yet. The last field is the
    /// earliest time at which it may read them.
    Reading(OwnEpoch, Tenure, LocalTime),
    Active(Box<Leadership>),
    Halted,
}

/// The state machine for the role of a driver. It creates a [`Leadership`], the state of an active
/// driver, only after the store has committed this driver's takeover.
#[derive(Debug, Default)]
pub(crate) struct Election {
    state: State,
    pub takeover: Takeover,
    /// The latest expiration of the leases that this driver knew when it last stepped down. If the
    /// driver becomes active again, it publishes no new lease before that time, in case the store
    /// has lost those leases. The usual wait after a takeover can be too short for that, because
    /// leases that were imported from Ignite can last longer than the lease interval.
    last_known_expiration: Option<HybridTimestamp>,
    /// Describes the missing or damaged key that the last read of the leases has found. The driver
    /// reports that loss only if the next read confirms it.
    suspected_loss: Option<String>,
}

impl Election {
    pub(crate) fn role(&self) -> Role {
        match self.state {
            State::Unknown => Role::Unknown,
            State::Standby => Role::Standby,
            State::Reading(..) => Role::Reading,
            State::Active(_) => Role::Active,
            State::Halted => Role::Halted,
        }
    }

    pub(crate) fn leadership(&self) -> Option<&Leadership> {
        match &self.state {
            State::Active(leadership) => Some(leadership),
            _ => None,
        }
    }

    pub(crate) fn leadership_mut(&mut self) -> Option<&mut Leadership> {
        match &mut self.state {
            State::Active(leadership) => Some(leadership),
            _ => None,
        }
    }

    fn own_epoch(&self) -> Option<Epoch> {
        match &self.state {
            State::Reading(own, ..) => Some(own.epoch),
            _ => self.leadership().map(Leadership::epoch),
        }
    }

    fn is_read_due(&self, now: LocalTime) -> bool {
        match self.state {
            State::Reading(.., read_at) => now >= read_at,
            _ => self.role() == Role::Unknown,
        }
    }

    pub(crate) fn on_tick(&mut self, roster: &mut Roster, step: &mut Step<'_>) {
        if self.is_read_due(step.now) && step.store.role_request_sent_at().is_none() {
            step.send(StoreRequest::Read);
        }
        match &mut self.state {
            State::Standby => {
                if self.takeover.is_probe_due(step) {
                    step.send_periodic(StoreRequest::Probe);
                }
                self.takeover.request_if_due(roster, step);
            }
            State::Reading(own, tenure, _) => {
                let time = step.next_time();
                tenure.last_tick = Some(Tick {
                    now: step.now,
                    time,
                });
                tenure.send_heartbeat(own.epoch, time, None, step);
            }
            State::Active(leadership) => leadership.on_tick(roster, step),
            State::Unknown | State::Halted => {}
        }
    }

    /// Handles a forward jump of the machine's clock by `length`. The machine may have been frozen
    /// for that long, and another driver may have taken over meanwhile.
    pub(crate) fn on_clock_jump(&mut self, length: Duration, roster: &Roster, step: &mut Step<'_>) {
        match &mut self.state {
            State::Active(leadership) => leadership.on_clock_jump(length, roster, step),
            // The store may have answered the pending read before the freeze, so its reply would
            // not show a takeover during the freeze. The read is dropped, and the next tick sends a
            // new one. See the test `read_from_before_a_jump_of_the_clock_makes_no_driver_active`.
            State::Reading(..) => step.store.clear(),
            State::Unknown | State::Standby | State::Halted => {}
        }
    }

    /// Handles a new epoch or heartbeat that the store's watch has delivered.
    pub(crate) fn observe(
        &mut self,
        epoch: Option<Revision>,
        heartbeat: Option<Revision>,
        step: &mut Step<'_>,
    ) {
        // Any heartbeat counts, even one with a lower revision than the last, because revisions go
        // back when the store is restored. The deletion of the heartbeat counts too, or the store
        // would refuse the next takeover. See the scenario `heartbeat-and-epoch-lost`.
        if let Some(heartbeat) = heartbeat {
            self.takeover.heartbeat = heartbeat;
            self.takeover.heartbeat_seen_at = step.now;
        }
        match (epoch, self.own_epoch()) {
            // Another driver has taken over from this one. See the test
            // `replaced_driver_reports_no_groups_without_candidate`.
            (Some(epoch), Some(own)) if epoch > own.revision => {
                self.takeover.follow(epoch, step.now);
                self.step_down(State::Standby, step);
            }
            // Some driver has taken over, and this standby watches its heartbeats from now on. The
            // new epoch can also be this standby's own, if the store's watch is faster than the
            // reply to its takeover. So a pending takeover request is not dropped here. See the
            // test `driver_becomes_active_if_the_watch_reports_its_epoch_before_the_reply`.
            (Some(epoch), None) if epoch != self.takeover.epoch => {
                self.takeover.follow(epoch, step.now);
            }
            _ => {}
        }
    }

    /// Handles the store's reply to a read, a takeover, a heartbeat or a batch, and changes the
    /// driver's role if the reply requires it.
    pub(crate) fn on_reply(
        &mut self,
        id: RequestId,
        reply: StoreReply,
        roster: &mut Roster,
        step: &mut Step<'_>,
    ) {
        let has_failed = matches!(reply, StoreReply::Unknown(_) | StoreReply::Unavailable(_));
        if matches!(reply, StoreReply::Unavailable(_)) {
            self.takeover.on_refused(step);
        }
        let Some(finished) = step.store.on_reply(id, reply, step.now, step.outputs) else {
            // The outcome of the request is still unknown. If the reply was an error, the request
            // is sent again without the usual growing pause, because a renewal may be urgent. Only
            // the model `ignite-3` waits for the next tick. See the test
            // `lost_write_is_repeated_at_once_and_then_at_each_tick`.
            if has_failed && !step.rules.sends_previous_batch {
                step.store
                    .retry(id, step.now, step.timings.tick, step.outputs);
            }
            return;
        };
        if let Some(sent_at) = finished.success_sent_at {
            self.takeover.check_latency(sent_at, step);
        }
        if let (Some(leadership), Some(confirmation)) =
            (self.leadership_mut(), finished.confirmation)
        {
            leadership.confirm_epoch(id, confirmation, step);
            if let (StoreRequest::Heartbeat { .. }, StoreReply::Committed(revision)) =
                (&finished.request, &finished.reply)
            {
                leadership.on_heartbeat_stored(*revision, confirmation.sent_at);
            }
        }
        match (finished.request, finished.reply) {
            // Several attempts have returned leases that this driver can't decode, perhaps those of
            // a newer release. It halts, so that it does not overwrite them. See the test
            // `driver_halts_and_overwrites_nothing_after_four_unreadable_replies`.
            (_, StoreReply::Unreadable(reason)) => {
                self.step_down(State::Halted, step);
                step.emit(DriverEvent::Halted(reason));
            }
            (StoreRequest::Write(write), reply) => {
                let Some(leadership) = self.leadership_mut() else {
                    return;
                };
                match leadership.on_write_reply(&write, reply, roster, step) {
                    Some(stored) if stored.epoch == write.epoch => self.read_again(&stored, step),
                    Some(stored) => self.on_epoch_lost(&stored, roster, step),
                    None => {}
                }
            }
            (StoreRequest::Read, StoreReply::Read(stored)) => {
                let sent_at = finished.success_sent_at.unwrap_or_default();
                self.on_read(*stored, sent_at, roster, step);
            }
            (StoreRequest::TakeEpoch { id, .. }, StoreReply::Committed(epoch)) => {
                self.on_epoch_taken(epoch, id, step);
            }
            // The stored batch had a missing or damaged part, so `on_read` has asked the store to
            // delete the rest of it. That is done now, and the next read can make the driver
            // active. See the test `damage_ends_no_driver_and_only_that_of_the_leases_costs_any`.
            (StoreRequest::DeleteRemains(_), StoreReply::Committed(_)) => {
                step.send(StoreRequest::Read);
            }
            (request, StoreReply::Conflict(stored)) => {
                let epoch = stored.epoch.revision;
                // The store has refused the takeover, because the standby expected an epoch that a
                // restore has erased. No new heartbeat was stored, so the active driver is still
                // silent. The standby therefore tries again at once, and expects the epoch that the
                // store has now. See the test
                // `standby_with_an_epoch_from_before_a_restore_takes_over_without_a_second_delay`.
                if matches!(request, StoreRequest::TakeEpoch { .. })
                    && self.role() == Role::Standby
                    && self.takeover.has_only_wrong_epoch(epoch, stored.heartbeat)
                {
                    self.takeover.epoch = epoch;
                    return self.takeover.request_if_due(roster, step);
                }
                self.on_epoch_lost(&stored, roster, step);
            }
            _ => {}
        }
    }

    fn on_epoch_taken(&mut self, revision: Revision, id: TakeoverId, step: &mut Step<'_>) {
        let is_read_due = self.acquire(revision, id, step.now);
        if is_read_due {
            step.send(StoreRequest::Read);
        }
    }

    /// Changes to the role `Reading`, after the store has committed this driver's takeover at
    /// `revision`. Returns whether the driver should read the leases at once.
    fn acquire(&mut self, revision: Revision, id: TakeoverId, now: LocalTime) -> bool {
        // The reply to the takeover is outdated, for example because the store's watch has already
        // shown a later takeover by another driver. This driver must not act as if it had the
        // epoch.
        if self.role() != Role::Standby || self.takeover.epoch > revision {
            return false;
        }
        let own = OwnEpoch {
            epoch: Epoch {
                revision,
                takeover: Some(id),
            },
            batch_time: id.time,
        };
        let read_at = now + self.takeover.activation_delay;
        self.state = State::Reading(own, Tenure::default(), read_at);
        self.is_read_due(now)
    }

    /// Handles the reply to a read of the store. `sent_at` is when the driver first sent that read.
    /// If the stored epoch is the one that this driver has taken, the driver normally becomes
    /// active. Otherwise it becomes a standby.
    fn on_read(
        &mut self,
        stored: StoreContents,
        sent_at: LocalTime,
        roster: &mut Roster,
        step: &mut Step<'_>,
    ) {
        // The stored epoch, heartbeat or timings are damaged. The driver only warns the operator,
        // because the active driver writes these keys again. See the test
        // `damage_ends_no_driver_and_only_that_of_the_leases_costs_any`.
        if let Some(damage) = &stored.damage {
            step.emit(DriverEvent::Damaged(damage.clone()));
        }
        // If the leases were damaged only on their way from the store, `DeleteRemains` has found
        // them intact and has kept them. Then nothing is lost, and no outage may be blamed on the
        // store. See the test `loss_is_reported_only_if_the_next_read_has_no_leases`.
        if let Some(loss) = self.suspected_loss.take()
            && stored.loss.is_none()
            && stored.revision == 0
        {
            step.emit(DriverEvent::StateLost(loss));
        }
        match self.state {
            State::Reading(own, tenure, _) if own.epoch == stored.epoch => {
                // The driver's clock is too far behind the stored timestamps, for example after its
                // machine was frozen. The driver becomes a standby again, and makes another attempt
                // after the takeover time. See the test
                // `driver_whose_clock_is_behind_the_stored_leases_does_not_become_active`.
                if let Some(lag) = find_clock_lag(&stored, sent_at, step) {
                    step.emit(DriverEvent::ClockBehindLeases(lag));
                    return self.become_standby(&stored, step);
                }
                // The snapshot or a delta is missing or damaged, so the leases can't be decoded.
                // The driver deletes the rest of the batch and starts without leases. That is safe,
                // because after each takeover it waits until any lease that the store has lost has
                // expired. See the test
                // `damage_ends_no_driver_and_only_that_of_the_leases_costs_any`.
                if let Some(missing) = stored.loss {
                    step.emit(DriverEvent::Damaged(missing.clone()));
                    self.suspected_loss = Some(missing);
                    return step.send(StoreRequest::DeleteRemains(own.epoch));
                }
                let epoch = own.epoch.revision;
                step.emit(DriverEvent::Active { epoch });
                let confirmation = step.store.last_confirmation;
                inject!(ReadConfirmsEpoch, let confirmation = EpochConfirmation {
                    sent_at: step.store.last_success_sent_at.unwrap_or_default(),
                    answered_at: step.now,
                    ..confirmation
                });
                let held_until = self
                    .last_known_expiration
                    .map(|expiration| expiration.passed_on_all_clocks(step.timings.max_skew));
                let lost = LostLeases::new(confirmation, held_until);
                let leadership = Leadership::open(tenure, own, lost, stored, roster, step);
                self.state = State::Active(Box::new(leadership));
            }
            State::Active(_) => {}
            _ => {
                if let Some(time) = stored.time {
                    step.clock.restore(time);
                }
                self.become_standby(&stored, step);
                self.takeover.request_if_due(roster, step);
            }
        }
    }

    /// Handles a store that has lost batches of the active driver, but still has that driver's
    /// epoch. The driver drops its leases and reads the store again. As after a takeover, it then
    /// publishes no new lease until the lost ones have expired.
    fn read_again(&mut self, stored: &StoreContents, step: &mut Step<'_>) {
        let Some(leadership) = self.leadership() else {
            return;
        };
        let ledger = &leadership.leases.ledger;
        let mut tenure = leadership.tenure;
        let written = ledger.revision();
        let stored = stored.revision;
        if stored < written {
            step.emit(DriverEvent::StateLost(format!(
            "the batch of revision {written} is gone, the newest readable one has revision {stored}"
        )));
        }
        tenure.last_tick = None;
        self.step_down(State::Reading(ledger.own(), tenure, step.now), step);
        step.send(StoreRequest::Read);
    }

    /// Makes the driver a standby, after the store has refused a write with a conflict. There are
    /// three causes: another driver has taken over, the store has lost this driver's takeover, or
    /// this driver has tried to take over although the active one has just stored a heartbeat.
    fn on_epoch_lost(&mut self, stored: &StoreContents, roster: &Roster, step: &mut Step<'_>) {
        if let Some(Epoch { revision, .. }) = self.own_epoch() {
            // Epochs only grow, so a lower one shows that the store was restored or the key was
            // deleted. See the test `deleted_epoch_interrupts_no_partition`.
            if stored.epoch.revision < revision {
                let text = format!("the takeover of revision {revision} is gone");
                step.emit(DriverEvent::StateLost(text));
            }
            self.step_down(State::Standby, step);
        }
        self.become_standby(stored, step);
        // If the epoch was deleted, no driver is active now. This driver requests a new epoch at
        // once, because the leases could expire if it waited for the next tick. See the test
        // `deleted_epoch_interrupts_no_partition`.
        self.takeover.request_if_due(roster, step);
    }

    fn become_standby(&mut self, stored: &StoreContents, step: &mut Step<'_>) {
        step.in_force.on_read(stored.waits, step.now);
        step.update_timings(false);
        self.state = State::Standby;
        step.recorder.deactivate();
        self.takeover.heartbeat = stored.heartbeat;
        self.takeover.follow(stored.epoch.revision, step.now);
    }

    /// Changes to the state `next`, and drops the state of the active driver together with all
    /// pending store requests.
    fn step_down(&mut self, next: State, step: &mut Step<'_>) {
        if let State::Active(leadership) = std::mem::replace(&mut self.state, next) {
            let last = leadership.leases.batch().expirations().max();
            self.last_known_expiration = self.last_known_expiration.max(last);
        }
        step.store.clear();
        self.suspected_loss = None;

        // In the role `Reading`, the driver still has the epoch, and will be active again after one
        // read. It remembers the ongoing outages in that case, because the writes of their outage
        // records can still be on their way to the store.
        if self.role() != Role::Reading {
            step.recorder.deactivate();
        }
        step.emit(DriverEvent::SteppedDown);
    }
}

/// Returns by how much the driver's clock is behind the timestamps in the store, or `None` if the
/// lag is small enough for the driver to become active. `sent_at` is when the driver requested the
/// `stored` contents.
///
/// Nodes follow the clock of the active driver. If that clock is behind, their leases last longer
/// than the lease interval, and the next driver would not wait long enough for them to expire.
///
/// A clock can be behind because the machine was frozen. It can also be behind because the driver
/// has stored its takeover, and has then set its clock back to the time of its nodes. That needs no
/// other driver, so a single driver makes this check too. See the scenario
/// `single-driver-sets-clock-back`.
///
/// A driver that fails the check tries again after the takeover time, and meanwhile [corrects its
/// clock](crate::clock).
fn find_clock_lag(stored: &StoreContents, sent_at: LocalTime, step: &Step<'_>) -> Option<Duration> {
    inject!(ActiveWithOldClock, return None);
    inject!(
        SingleDriverTrustsClock,
        if !step.has_other_drivers() {
            return None;
        }
    );
    if step.trusts_store() {
        return None;
    }
    let waits = stored.waits.unwrap_or(step.in_force.waits());
    // The clock is judged as it was when the read was sent. While a slow reply is on its way, the
    // clock can catch up with the stored times, although another driver has taken over meanwhile.
    // See the scenario `late-read-old-clock`.
    let clock_at_request = step.physical - (step.now - sent_at);
    // If a stored lease has more than a lease interval left, it was renewed by a driver whose clock
    // is ahead of this one's. The timestamp of the stored heartbeat does not always reveal that,
    // because the heartbeat can have been deleted, or overwritten by this driver. See the scenario
    // `own-heartbeat-hides-old-clock`.
    let behind_leases = match stored.delta_log.batch().expirations().max() {
        // The expirations are not checked in a cluster that has never run. Any leases there were
        // imported from Ignite, and can be longer than the lease interval although no clock is
        // wrong.
        Some(expiration) if !step.unknown_leases.is_new_cluster => {
            expiration.time() - (clock_at_request + waits.lease_interval)
        }
        _ => Duration::ZERO,
    };
    // Timestamps never go back, so the driver's next batch would get at least the latest timestamp
    // that the driver has issued or that is stored. The driver's clock must not be far behind that
    // timestamp either.
    let next_batch_time = step
        .time()
        .max(latest_stored_time(stored, step.timings.max_skew));
    let lag = behind_leases.max(next_batch_time.time() - step.physical);
    (lag > step.in_force.tolerated_lag().min(waits.max_skew)).then_some(lag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn activation_delay_counts_from_the_reply_to_the_takeover() {
        let mut standby = Election {
            state: State::Standby,
            ..Election::default()
        };
        standby.takeover.activation_delay = Duration::from_millis(1_500);
        let at_ms = LocalTime::from_millis;
        let id = TakeoverId {
            time: HybridTimestamp::MIN,
            nonce: None,
        };
        assert!(!standby.acquire(3, id, at_ms(100)));
        assert!(!standby.is_read_due(at_ms(1_599)) && standby.is_read_due(at_ms(1_600)));
    }
}
