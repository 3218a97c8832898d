//! `Election`: the role of a driver, and the state that it has in that role.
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
//! A driver without standbys sends a heartbeat only if no renewal has carried one in time.
//!
//! A driver that has tried for two lease intervals to read or store the leases sends no more
//! heartbeats.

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

/// Role of a driver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// The driver has not read the store yet.
    Unknown,
    /// Another driver is active, or none is.
    Standby,
    /// The driver has taken the epoch and is reading the stored leases.
    Reading,
    /// The driver grants and renews leases.
    Active,
    /// The stored leases are unreadable, so the driver has stopped.
    Halted,
}

impl Role {
    /// Whether the driver grants and renews leases.
    pub const fn is_active(self) -> bool {
        matches!(self, Self::Active)
    }
}

/// A [`Role`] with its state.
#[derive(Debug, Default)]
enum State {
    #[default]
    Unknown,
    Standby,
    /// With the time from which the driver may read.
    Reading(OwnEpoch, Tenure, LocalTime),
    Active(Box<Leadership>),
    Halted,
}

/// Changes the role of a driver. Only a committed takeover leads to a [`Leadership`].
#[derive(Debug, Default)]
pub(crate) struct Election {
    state: State,
    pub takeover: Takeover,
    /// The latest expiration of the leases that this driver knew when it last stepped down.
    /// Imported leases can outlast a wait.
    last_known_expiration: Option<HybridTimestamp>,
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
        if self.is_read_due(step.now) && step.store.undecided_since().is_none() {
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

    /// Handles a time for which the machine may have been frozen.
    pub(crate) fn on_clock_jump(&mut self, length: Duration, roster: &Roster, step: &mut Step<'_>) {
        match &mut self.state {
            State::Active(leadership) => leadership.on_clock_jump(length, roster, step),
            // A pending read may be from before another takeover. The next tick sends a new one.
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
        // After a restore of the store, revisions are lower than the known ones.
        if let Some(heartbeat) = heartbeat {
            self.takeover.heartbeat = heartbeat;
            self.takeover.heartbeat_seen_at = step.now;
        }
        match (epoch, self.own_epoch()) {
            (Some(epoch), Some(own)) if epoch > own.revision => {
                self.takeover.follow(epoch, step.now);
                self.step_down(State::Standby, step);
            }
            // The new epoch may be the own one, whose reply is still on the way.
            (Some(epoch), None) if epoch != self.takeover.epoch => {
                self.takeover.follow(epoch, step.now);
            }
            _ => {}
        }
    }

    pub(crate) fn on_reply(
        &mut self,
        id: RequestId,
        reply: StoreReply,
        roster: &mut Roster,
        step: &mut Step<'_>,
    ) {
        let has_failed = matches!(reply, StoreReply::Unknown(_) | StoreReply::Unavailable(_));
        let Some(finished) = step.store.on_reply(id, reply, step.now, step.outputs) else {
            // Ignite's driver writes only at ticks.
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
            (StoreRequest::DeleteRemains(_), StoreReply::Committed(_)) => {
                step.send(StoreRequest::Read);
            }
            (request, StoreReply::Conflict(stored)) => {
                let epoch = stored.epoch.revision;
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

    /// Handles the store's commit of a takeover.
    fn on_epoch_taken(&mut self, revision: Revision, id: TakeoverId, step: &mut Step<'_>) {
        let is_read_due = self.acquire(revision, id, step.now);
        if is_read_due {
            step.send(StoreRequest::Read);
        }
    }

    /// Takes a committed epoch, if the driver is still a standby and has seen no later one. Returns
    /// whether to read the leases now.
    fn acquire(&mut self, revision: Revision, id: TakeoverId, now: LocalTime) -> bool {
        if self.role() != Role::Standby || self.takeover.epoch > revision {
            return false;
        }
        let own = OwnEpoch {
            epoch: Epoch {
                revision,
                takeover: Some(id),
            },
            batch_time: id.time,
            last_stored: None,
        };
        let read_at = now + self.takeover.activation_delay;
        self.state = State::Reading(own, Tenure::default(), read_at);
        self.is_read_due(now)
    }

    /// Handles the reply to a read that was first sent at `sent_at`.
    fn on_read(
        &mut self,
        stored: StoreContents,
        sent_at: LocalTime,
        roster: &mut Roster,
        step: &mut Step<'_>,
    ) {
        if let Some(damage) = &stored.damage {
            step.emit(DriverEvent::Damaged(damage.clone()));
        }
        match self.state {
            State::Reading(own, tenure, _) if own.epoch == stored.epoch => {
                if let Some(lag) = find_clock_lag(&stored, sent_at, step) {
                    step.emit(DriverEvent::ClockBehindLeases(lag));
                    return self.become_standby(&stored, step);
                }
                if let Some(missing) = stored.loss {
                    step.emit(DriverEvent::StateLost(missing));
                    return step.send(StoreRequest::DeleteRemains(own.epoch));
                }
                let epoch = own.epoch.revision;
                step.emit(DriverEvent::Active { epoch });
                let confirmation = step.store.last_confirmation;
                inject!(ReadConfirmsEpoch, let confirmation = EpochConfirmation {
                    sent_at: step.store.last_success_sent_at.unwrap_or_default(),
                    answered_at: step.now,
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

    /// The store has lost batches of this epoch.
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

    /// Another driver has the epoch, or the store has lost this driver's takeover.
    fn on_epoch_lost(&mut self, stored: &StoreContents, roster: &Roster, step: &mut Step<'_>) {
        if let Some(Epoch { revision, .. }) = self.own_epoch() {
            if stored.epoch.revision < revision {
                let text = format!("the takeover of revision {revision} is gone");
                step.emit(DriverEvent::StateLost(text));
            }
            self.step_down(State::Standby, step);
        }
        self.become_standby(stored, step);
        // If the epoch was deleted, waiting for the next tick could let the leases expire.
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

    /// Drops the [`Leadership`] and its requests.
    fn step_down(&mut self, next: State, step: &mut Step<'_>) {
        if let State::Active(leadership) = std::mem::replace(&mut self.state, next) {
            let last = leadership.leases.batch().expirations().max();
            self.last_known_expiration = self.last_known_expiration.max(last);
        }
        step.store.clear();

        // A driver that only reads the leases again keeps its outages, because their writes may
        // still be on their way.
        if self.role() != Role::Reading {
            step.recorder.deactivate();
        }
        step.emit(DriverEvent::SteppedDown);
    }
}

/// By how much the driver's clock is behind the `stored` leases, if that is too much to become
/// active. The nodes would follow that clock, so their leases could outlast the wait of the next
/// driver. `sent_at` is when the driver has requested the leases.
///
/// That happens if the driver was frozen, or if it has stamped its takeover and then adopted the
/// older time of its nodes (`single-driver-sets-clock-back.toml`). So a single driver needs this
/// check too. A driver that fails it tries again after the takeover time, and meanwhile
/// [catches up](crate::clock) with the stored times.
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
    // The next driver may have begun its wait while the reply was on its way.
    let clock_at_request = step.physical - (step.now - sent_at);
    // The heartbeat can't show this lag, because it may be deleted, or be this driver's own.
    let behind_leases = match stored.delta_log.batch().expirations().max() {
        // A new cluster has only imported leases, which can be longer than its lease interval.
        Some(expiration) if !step.unknown_leases.is_new_cluster => {
            expiration.time() - (clock_at_request + waits.lease_interval)
        }
        _ => Duration::ZERO,
    };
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
