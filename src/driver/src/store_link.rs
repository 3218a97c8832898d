//! Keeps the driver's requests to the store until their outcome is known, and repeats them
//! meanwhile. Each grant, publication and renewal of a lease passes through here, and the driver
//! acts on it only after the final reply.
//!
//! A request stays pending until the store replies, however long that takes: a reply after a
//! time-out is still valid. Meanwhile the request is repeated under the same id, because the
//! request or its reply may be lost. Each such repetition is a *copy*. Repeating a write is safe,
//! because the store only accepts it if the stored state is the one that the driver expected. The
//! first copy that is stored changes that state, so no second copy succeeds, unless the store loses
//! the first.
//!
//! A reply only says what has happened to one copy. If an earlier copy was stored, the next one
//! conflicts, and the driver [finds its write](StoreRequest::find_in) in the returned contents. So
//! a request that was sent twice is repeated until the store commits it or reports a conflict. The
//! driver gives up a batch only if the store has refused its only copy, or if it is too large.
//!
//! While there is no reply at all, the pauses between the copies grow, because the store may still
//! be working on the request. A request that has failed is repeated without that back-off.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::model::time::{DurationExt, LocalTime};
use leasehold_injected_bugs::inject;
use leasehold_metadata::records::MAX_READ_ATTEMPTS;
use leasehold_metadata::records::request::{StoreReply, StoreRequest};

use crate::ledger::lost::EpochConfirmation;
use crate::messages::{DriverEvent, Output, Reconnects, RequestId};

/// The pending store requests of one driver.
#[derive(Debug, Default)]
pub(crate) struct StoreLink {
    last_id: RequestId,
    pending: BTreeMap<RequestId, PendingRequest>,
    /// When the newest successful request was first sent. The store has certainly worked at some
    /// moment since then.
    pub last_success_sent_at: Option<LocalTime>,
    /// When the driver's newest stored takeover, heartbeat or batch was sent and acknowledged. The
    /// driver had the epoch when that write was stored. The number of reconnects is that of the
    /// newest reply to any request.
    pub last_confirmation: EpochConfirmation,
    /// Whether the store's last reply said that it is full or can't be reached. Replies with an
    /// unknown outcome don't change this. If an outage begins meanwhile, the outage log names the
    /// store's refusal as its cause.
    pub is_refused: bool,
    /// The number of successive replies in which the stored leases could not be decoded. The
    /// driver gives up after `MAX_READ_ATTEMPTS` of them.
    read_failures: u32,
}

/// A request whose outcome is known, so that it is not repeated any more.
#[derive(Debug)]
pub(crate) struct FinishedRequest {
    pub request: StoreRequest,
    /// The store's reply. If that was a conflict with an earlier copy of the same request, this is
    /// the success that the store would have reported for that copy.
    pub reply: StoreReply,
    /// When the first copy of the request was sent. `None` unless the request has succeeded.
    pub success_sent_at: Option<LocalTime>,
    /// Set if the request has stored a takeover, a heartbeat or a batch. Such a write proves that
    /// the driver had the epoch at that moment.
    pub confirmation: Option<EpochConfirmation>,
}

#[derive(Debug)]
struct PendingRequest {
    request: StoreRequest,
    timer: ResendTimer,
    /// Limits immediate retries to one in each tick interval: if the request fails again before
    /// this time, it is repeated only at the next tick.
    retry_at: LocalTime,
    /// Whether the request was sent more than once. A refusal is then not final, because the store
    /// may still commit another copy.
    is_resent: bool,
}

impl PendingRequest {
    fn resend(&mut self, id: RequestId, out: &mut Vec<Output>) {
        self.is_resent = true;
        out.push(Output::Store(id, self.request.clone()));
    }

    /// Works out the outcome of the request from its final `reply`, which has arrived at `now`.
    fn finish(
        self,
        mut reply: StoreReply,
        now: LocalTime,
        reconnects: Reconnects,
    ) -> FinishedRequest {
        use StoreRequest::{Heartbeat, TakeEpoch, Write};

        let sent_at = self.timer.started_at;
        let mut answered_at = now;
        // The driver sends a write again if it gets no reply. If the first copy was stored, the
        // second one conflicts with it, although the request has succeeded. The first copy can have
        // been stored long ago, so this success counts from `sent_at`, and does not prove that the
        // driver has the epoch now. See the test
        // `driver_recognizes_its_write_after_a_lost_acknowledgement`.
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
        FinishedRequest {
            request: self.request,
            reply,
            success_sent_at: is_success.then_some(sent_at),
            confirmation: confirms_epoch.then_some(EpochConfirmation {
                sent_at,
                answered_at,
                reconnects,
            }),
        }
    }

    /// Whether the request is a heartbeat or a standby's probe of the store. These are never
    /// repeated, because the next one follows anyway.
    fn is_periodic(&self) -> bool {
        matches!(
            self.request,
            StoreRequest::Heartbeat { .. } | StoreRequest::Probe
        )
    }
}

impl StoreLink {
    pub(crate) fn last_id(&self) -> RequestId {
        self.last_id
    }

    /// Allocates the id for a new request. A request that only gets an id, and does not go through
    /// [`Self::send`], is never repeated.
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

    /// Looks at the pending requests that the driver needs in order to become a standby or active:
    /// a read of the store, a takeover, or the deletion of damaged leases. Returns when the oldest
    /// of them was first sent, or `None` if there is none.
    pub(crate) fn role_request_sent_at(&self) -> Option<LocalTime> {
        use StoreRequest::{DeleteRemains, Read, TakeEpoch};
        self.oldest_sent_at(|request| matches!(request, Read | TakeEpoch { .. } | DeleteRemains(_)))
    }

    /// Finds the oldest pending request that matches `filter`, and returns when its first copy was
    /// sent.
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

    /// Records how often the process has reconnected to the store. Call it before the reply that
    /// has brought this number is handled.
    pub(crate) fn record_reconnects(&mut self, reconnects: Reconnects) {
        let known = &mut self.last_confirmation.reconnects;
        *known = reconnects.max(*known);
    }

    /// Handles a reply, and returns the request if its outcome is now known. Returns `None` if the
    /// request stays pending, or if no request with this id is pending, as for a duplicate reply.
    pub(crate) fn on_reply(
        &mut self,
        id: RequestId,
        reply: StoreReply,
        now: LocalTime,
        out: &mut Vec<Output>,
    ) -> Option<FinishedRequest> {
        let pending = self.pending.get_mut(&id)?;
        let is_write = matches!(pending.request, StoreRequest::Write(_));
        // The call has timed out or lost its connection. The store may still execute it, and a late
        // reply still counts. See the test `reply_after_the_timeout_counts`.
        if let StoreReply::Unknown(reason) = reply {
            if is_write {
                out.push(Output::Event(DriverEvent::WriteUnknown(reason)));
            }
            return None;
        }
        self.is_refused = matches!(reply, StoreReply::Unavailable(_));
        match reply {
            // The stored leases can't be decoded. They may only have been damaged on their way from
            // the store, so the driver sends the request again before it gives up and halts. See
            // the test `driver_repeats_an_unreadable_read_three_times`.
            StoreReply::Unreadable(_) if self.read_failures + 1 < MAX_READ_ATTEMPTS => {
                self.read_failures += 1;
                pending.resend(id, out);
                return None;
            }
            // The store is full or can't be reached. The request stays pending, and will be
            // repeated. Only the write of a batch can be given up, because the driver then plans a
            // new batch. See the test
            // `outcome_of_each_kind_of_write_is_learned_from_any_two_attempts`.
            StoreReply::Unavailable(_) if !is_write => return None,
            // The store has refused one copy of the batch, but may still store another. If the
            // driver gave up now, it would miss that success, and its next write would conflict.
            // See the test `outcome_of_each_kind_of_write_is_learned_from_any_two_attempts`.
            StoreReply::Unavailable(reason) if pending.is_resent => {
                out.push(Output::Event(DriverEvent::WriteFailed(reason)));
                return None;
            }
            StoreReply::Read(_) | StoreReply::Conflict(_) => self.read_failures = 0,
            _ => {}
        }
        let reconnects = self.last_confirmation.reconnects;
        let finished = self.pending.remove(&id)?.finish(reply, now, reconnects);
        self.last_success_sent_at = self.last_success_sent_at.max(finished.success_sent_at);
        if let Some(confirmation) = finished.confirmation {
            self.last_confirmation.advance(confirmation);
        }
        Some(finished)
    }

    /// Repeats a pending request that has failed. The copy is sent at once, unless the last such
    /// retry was less than a tick ago. In that case it is sent at the next tick, so that a store
    /// which fails immediately is not flooded.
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

    /// Whether a probe, with which a standby tests the store, seems to be lost or stuck. That is so
    /// if it has had no reply for `max_age`, or if a request that was sent after it has already
    /// succeeded.
    pub(crate) fn has_overdue_probe(&self, now: LocalTime, max_age: Duration) -> bool {
        let oldest = self.oldest_sent_at(|request| matches!(request, StoreRequest::Probe));
        oldest.is_some_and(|sent_at| oldest < self.last_success_sent_at || now >= sent_at + max_age)
    }

    /// Stops repeating a request, and returns it. This is for callers that handle the reply
    /// themselves, without [`Self::on_reply`].
    pub(crate) fn finish(&mut self, id: RequestId) -> Option<StoreRequest> {
        self.pending.remove(&id).map(|pending| pending.request)
    }

    /// Drops all requests. Replies to them will be ignored.
    pub(crate) fn clear(&mut self) {
        self.pending.clear();
    }

    /// Repeats all requests whose timer is due. The pauses between the repetitions grow up to
    /// `max_pause`. A heartbeat or a standby's probe of the store is dropped instead, because a
    /// newer one follows anyway.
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
    /// Creates a timer that is first due after `pause`.
    pub(crate) fn new(now: LocalTime, pause: Duration) -> Self {
        Self {
            started_at: now,
            pause,
            due_at: now + pause,
        }
    }

    /// Creates a timer that is first due after half a tick interval. Timers are checked at ticks,
    /// so a message that is sent just before a tick is not repeated at that tick already.
    pub(crate) fn next_tick(now: LocalTime, tick: Duration) -> Self {
        Self {
            started_at: now,
            pause: tick,
            due_at: now + (tick / 2).floor_millis(),
        }
    }

    /// Returns whether the timer is due. If it is, restarts it with twice the previous pause, but
    /// at most `max_pause`.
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
