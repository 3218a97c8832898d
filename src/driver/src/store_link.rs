//! Store requests without a reply, and when they are sent again.
//!
//! A request stays pending until the store replies, however long that takes: a reply after a
//! time-out is still valid. Meanwhile the request is repeated under the same id, because the
//! request or its reply may be lost. Repeating a write is safe: its conditions hold at most once,
//! unless the store loses that write.
//!
//! A reply only says what has happened to one copy. If an earlier copy was stored, the next one
//! conflicts, and the driver [finds its write](StoreRequest::find_in) in the returned contents. So
//! a request that was sent twice is repeated until the store commits it or reports a conflict.
//!
//! The back-off is for a store that may still be working on the request. It does not apply to one
//! that has failed.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::model::time::{DurationExt, LocalTime};
use leasehold_injected_bugs::inject;
use leasehold_metadata::records::MAX_READ_ATTEMPTS;
use leasehold_metadata::records::request::{StoreReply, StoreRequest};

use crate::ledger::lost::EpochConfirmation;
use crate::messages::{DriverEvent, Output, RequestId};

/// The pending store requests of one driver.
#[derive(Debug, Default)]
pub(crate) struct StoreLink {
    last_id: RequestId,
    pending: BTreeMap<RequestId, PendingRequest>,
    /// When the newest request that has succeeded was first sent.
    pub last_success_sent_at: Option<LocalTime>,
    /// The newest takeover, heartbeat or batch that is known to be stored.
    pub last_confirmation: EpochConfirmation,
    /// Whether the last reply was a refusal.
    pub is_refused: bool,
    /// Number of successive replies with unreadable contents.
    read_failures: u32,
}

/// A request that has its final reply.
#[derive(Debug)]
pub(crate) struct Finished {
    pub request: StoreRequest,
    /// The reply, or the lost reply to an earlier copy that was stored.
    pub reply: StoreReply,
    /// When it was first sent, if it has succeeded.
    pub success_sent_at: Option<LocalTime>,
    /// Set if it is a takeover, a heartbeat or a batch, and was stored.
    pub confirmation: Option<EpochConfirmation>,
}

#[derive(Debug)]
struct PendingRequest {
    request: StoreRequest,
    timer: ResendTimer,
    /// A failure before this time is repeated only at the next tick.
    retry_at: LocalTime,
    /// Whether more than one copy was sent.
    is_resent: bool,
}

impl PendingRequest {
    fn resend(&mut self, id: RequestId, out: &mut Vec<Output>) {
        self.is_resent = true;
        out.push(Output::Store(id, self.request.clone()));
    }

    /// Ends the request with a final reply that has arrived now.
    fn finish(self, mut reply: StoreReply, now: LocalTime) -> Finished {
        use StoreRequest::{Heartbeat, TakeEpoch, Write};

        let sent_at = self.timer.started_at;
        let mut answered_at = now;
        if let StoreReply::Conflict(stored) = &reply
            && let Some(lost_reply) = self.request.find_in(stored)
        {
            reply = lost_reply;
            answered_at = sent_at;
            inject!(ConflictConfirmsEpoch, answered_at = now);
        }
        let is_success = matches!(
            reply,
            StoreReply::Committed(_) | StoreReply::Written { .. } | StoreReply::Read(_)
        );
        let confirms_epoch =
            is_success && matches!(self.request, TakeEpoch { .. } | Heartbeat { .. } | Write(_));
        Finished {
            request: self.request,
            reply,
            success_sent_at: is_success.then_some(sent_at),
            confirmation: confirms_epoch.then_some(EpochConfirmation {
                sent_at,
                answered_at,
            }),
        }
    }

    /// Whether later requests of its kind follow anyway.
    fn is_periodic(&self) -> bool {
        matches!(
            self.request,
            StoreRequest::Heartbeat { .. } | StoreRequest::Probe
        )
    }
}

impl StoreLink {
    /// The id of the last request.
    pub(crate) fn last_id(&self) -> RequestId {
        self.last_id
    }

    /// Returns the id for a request that is sent once and whose reply is ignored.
    pub(crate) fn next_id(&mut self) -> RequestId {
        self.last_id += 1;
        self.last_id
    }

    /// Sends a request. [`resend_due`](Self::resend_due) repeats it when `timer` is due.
    pub(crate) fn send(
        &mut self,
        request: StoreRequest,
        timer: ResendTimer,
        out: &mut Vec<Output>,
    ) {
        let id = self.next_id();
        out.push(Output::Store(id, request.clone()));
        self.pending.insert(
            id,
            PendingRequest {
                request,
                timer,
                retry_at: LocalTime::ZERO,
                is_resent: false,
            },
        );
    }

    pub(crate) fn get(&self, id: RequestId) -> Option<&StoreRequest> {
        self.pending.get(&id).map(|pending| &pending.request)
    }

    /// Since when a request is pending whose reply decides about the driver's role.
    pub(crate) fn undecided_since(&self) -> Option<LocalTime> {
        use StoreRequest::{DeleteRemains, Read, TakeEpoch};
        self.oldest_sent_at(|request| matches!(request, Read | TakeEpoch { .. } | DeleteRemains(_)))
    }

    /// When the oldest pending request was first sent for which `filter` is true.
    pub(crate) fn oldest_sent_at(
        &self,
        filter: impl Fn(&StoreRequest) -> bool,
    ) -> Option<LocalTime> {
        let mut pending = self.pending.values();
        Some(
            pending
                .find(|pending| filter(&pending.request))?
                .timer
                .started_at,
        )
    }

    /// Handles a reply. Returns `None` if its request stays pending, and is repeated.
    pub(crate) fn on_reply(
        &mut self,
        id: RequestId,
        reply: StoreReply,
        now: LocalTime,
        out: &mut Vec<Output>,
    ) -> Option<Finished> {
        let pending = self.pending.get_mut(&id)?;
        let is_write = matches!(pending.request, StoreRequest::Write(_));
        if let StoreReply::Unknown(reason) = reply {
            if is_write {
                out.push(Output::Event(DriverEvent::WriteUnknown(reason)));
            }
            return None;
        }
        self.is_refused = matches!(reply, StoreReply::Unavailable(_));
        match reply {
            // The contents may have been damaged in transit.
            StoreReply::Unreadable(_) if self.read_failures + 1 < MAX_READ_ATTEMPTS => {
                self.read_failures += 1;
                pending.resend(id, out);
                return None;
            }
            StoreReply::Unavailable(_) if !is_write => return None,
            StoreReply::Unavailable(reason) if pending.is_resent => {
                out.push(Output::Event(DriverEvent::WriteFailed(reason)));
                return None;
            }
            StoreReply::Read(_) | StoreReply::Conflict(_) => self.read_failures = 0,
            _ => {}
        }
        let finished = self.pending.remove(&id)?.finish(reply, now);
        self.last_success_sent_at = self.last_success_sent_at.max(finished.success_sent_at);
        if let Some(confirmation) = finished.confirmation {
            self.last_confirmation.advance(confirmation);
        }
        Some(finished)
    }

    /// Repeats a pending request that has failed: at once, or at the next tick if that was done
    /// less than a tick ago.
    pub(crate) fn retry(
        &mut self,
        id: RequestId,
        now: LocalTime,
        tick: Duration,
        out: &mut Vec<Output>,
    ) {
        let Some(pending) = self
            .pending
            .get_mut(&id)
            .filter(|pending| !pending.is_periodic())
        else {
            return;
        };
        if now >= pending.retry_at {
            pending.retry_at = now + tick;
            pending.resend(id, out);
        } else {
            pending.timer.due_at = now;
        }
    }

    /// Whether a request has succeeded that was sent less than `max_age` ago.
    pub(crate) fn has_recent_success(&self, now: LocalTime, max_age: Duration) -> bool {
        self.last_success_sent_at
            .is_some_and(|sent_at| now < sent_at + max_age)
    }

    /// Whether a recent probe has no reply, although a later request has succeeded or `max_age` has
    /// passed.
    pub(crate) fn has_overdue_probe(&self, now: LocalTime, max_age: Duration) -> bool {
        let oldest = self.oldest_sent_at(|request| matches!(request, StoreRequest::Probe));
        oldest.is_some_and(|sent_at| oldest < self.last_success_sent_at || now >= sent_at + max_age)
    }

    /// Removes a request that has its reply.
    pub(crate) fn finish(&mut self, id: RequestId) -> Option<StoreRequest> {
        self.pending.remove(&id).map(|pending| pending.request)
    }

    /// Drops all requests. Replies to them will be ignored.
    pub(crate) fn clear(&mut self) {
        self.pending.clear();
    }

    /// Repeats all requests whose timer is due, with pauses of at most `max_pause`.
    /// Heartbeats and probes are dropped instead.
    pub(crate) fn resend_due(
        &mut self,
        now: LocalTime,
        max_pause: Duration,
        out: &mut Vec<Output>,
    ) {
        self.pending.retain(|id, pending| {
            let is_due = pending.timer.restart_if_due(now, max_pause);
            if is_due && !pending.is_periodic() {
                pending.resend(*id, out);
            }
            !(is_due && pending.is_periodic())
        });
    }
}

/// Back-off timer of an unanswered message. Each pause is twice as long as the one before, so that
/// a slow receiver is not flooded.
#[derive(Debug)]
pub(crate) struct ResendTimer {
    started_at: LocalTime,
    pause: Duration,
    due_at: LocalTime,
}

impl ResendTimer {
    /// Due after `pause`.
    pub(crate) fn new(now: LocalTime, pause: Duration) -> Self {
        Self {
            started_at: now,
            pause,
            due_at: now + pause,
        }
    }

    /// Due at the first tick that is at least half a tick interval away.
    pub(crate) fn next_tick(now: LocalTime, tick: Duration) -> Self {
        Self {
            started_at: now,
            pause: tick,
            due_at: now + (tick / 2).floor_millis(),
        }
    }

    /// Returns whether the timer is due, and restarts it then with up to twice the pause.
    pub(crate) fn restart_if_due(&mut self, now: LocalTime, max_pause: Duration) -> bool {
        let is_due = now >= self.due_at;
        if is_due {
            self.pause = (2 * self.pause).min(max_pause);
            self.due_at = now + self.pause;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST_PAUSE: Duration = Duration::from_millis(500);
    const MAX_PAUSE: Duration = Duration::from_millis(2_500);

    #[test]
    fn resend_pauses_double_up_to_the_maximum() {
        let mut requests = StoreLink::default();
        let mut out = Vec::new();
        requests.send(
            StoreRequest::Read,
            ResendTimer::new(LocalTime::ZERO, FIRST_PAUSE),
            &mut out,
        );
        let mut sent_at = vec![0];
        out.clear();
        for now in (500..=10_000).step_by(500) {
            requests.resend_due(LocalTime::from_millis(now), MAX_PAUSE, &mut out);
            sent_at.extend(out.drain(..).map(|_| now));
        }
        assert_eq!(sent_at, [0, 500, 1_500, 3_500, 6_000, 8_500]);
    }

    #[test]
    fn finished_request_is_not_sent_again() {
        let mut requests = StoreLink::default();
        let mut out = Vec::new();
        requests.send(
            StoreRequest::Read,
            ResendTimer::new(LocalTime::ZERO, FIRST_PAUSE),
            &mut out,
        );
        assert!(matches!(requests.finish(1), Some(StoreRequest::Read)));
        assert!(requests.finish(1).is_none());
        out.clear();
        requests.resend_due(LocalTime::from_millis(1_000), MAX_PAUSE, &mut out);
        assert!(out.is_empty());
    }
}
