//! Sends the offers of new leases, repeats them until they are answered, and limits their number.
//!
//! This is the step between granting and publishing a lease. When a batch with new leases is
//! stored, `Offers` sends each to its node and records the answer. `renewal.rs` then publishes the
//! lease, or grants another one. [`negotiation`] has the state of a single offer, and the choice of
//! its node.
//!
//! A new lease costs the driver, the store and the holder much more than a renewal, and a driver
//! writes only one batch at a time. So the number of offers **in flight** (sent, but not answered)
//! is limited, as a transport protocol limits unacknowledged packets. A late tick shows that the
//! driver is overloaded, and halves the limit. While ticks are on time and groups are waiting, each
//! tick raises it by a quarter. Renewing and publishing leases is never limited.

pub mod negotiation;

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::{GrantDecision, LeaseGrantedResponse};
use leasehold_format::model::time::ClusterTime;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::timings::Timings;

use crate::ledger::succession::Changes;
use crate::messages::{DriverEvent, Output};
use crate::offers::negotiation::Negotiation;
use crate::step::Step;
use crate::store_link::ResendTimer;

/// An overloaded driver lowers its limit of unanswered offers, but not below this number.
const MIN_LIMIT: usize = 1_000;

/// The limit of unanswered offers grows to at most this multiple of its initial value.
const MAX_GROWTH: usize = 4;

/// The driver limits the number of unanswered offers. An offer stops counting against that limit
/// when it has been sent this many times, so that a silent node can't block all grants. The offer
/// is still repeated.
const MAX_SENT_IN_FLIGHT: u32 = 3;

/// The open offers of the active driver. It repeats them until they are answered, and limits how
/// many may be unanswered (*in flight*) at a time.
#[derive(Debug)]
pub struct Offers {
    /// One negotiation for each lease that is stored but not yet published.
    pub negotiations: GroupMap<Negotiation>,
    /// The maximum number of unanswered offers. It adapts to the load of the driver.
    limit: usize,
    initial_limit: usize,
    /// The unanswered offers, grouped by the batch that granted their leases.
    batches: Vec<OfferBatch>,
    /// The number of unanswered offers that count against `limit`.
    in_flight: usize,
    /// Whether a group has had to wait for its grant since the last tick, because too many offers
    /// were unanswered.
    pub is_offer_limit_reached: bool,
    /// Answers that were sent before this time are ignored. See [`Self::ask_again`].
    answers_from: ClusterTime,
}

/// The unanswered offers of one stored batch. They are repeated together.
#[derive(Debug)]
struct OfferBatch {
    /// The group and the start of each offered lease.
    offers: Vec<(GroupId, HybridTimestamp)>,
    /// How many times these offers have been sent, including the first time.
    send_count: u32,
    timer: ResendTimer,
}

impl Offers {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            negotiations: GroupMap::new(),
            limit,
            initial_limit: limit,
            batches: Vec::new(),
            in_flight: 0,
            is_offer_limit_reached: false,
            answers_from: ClusterTime::ZERO,
        }
    }

    /// Continues from a batch that was read from the store, after a takeover or a write conflict.
    /// It drops the negotiations whose lease is not in that batch, and sends an offer for each
    /// unaccepted lease that has no answer yet. See the test
    /// `negotiations_of_leases_that_are_no_longer_stored_end`.
    pub(crate) fn load(&mut self, batch: &LeaseBatch, time: HybridTimestamp, step: &mut Step<'_>) {
        self.negotiations.retain(|group, negotiation| {
            let row = batch.get(*group);
            row.is_some_and(|row| !row.is_accepted() && row.start() == negotiation.offer.start)
        });
        let mut unanswered = Vec::new();
        for row in batch.rows().iter().filter(|row| !row.is_accepted()) {
            let new = || Negotiation::of_stored(&batch.lease(row));
            let negotiation = self.negotiations.get_or_insert_with(row.group(), new);
            if negotiation.answer.is_none() {
                unanswered.push(row.group());
            }
        }
        self.batches = Vec::new();
        self.in_flight = 0;
        self.offer(&unanswered, time, step);
    }

    /// Forgets all answers, ignores those that are still queued, and repeats the offers of the
    /// stored `batch`. This is for a driver that has been paused, and so can't know whether the
    /// nodes that have answered are still running.
    pub(crate) fn ask_again(
        &mut self,
        batch: &LeaseBatch,
        time: HybridTimestamp,
        step: &mut Step<'_>,
    ) {
        self.answers_from = time.time() - step.timings.max_skew;
        self.negotiations.retain(|_, negotiation| {
            negotiation.answer = None;
            true
        });
        self.load(batch, time, step);
    }

    /// Call it when a batch is committed. It ends the negotiations whose lease the batch has
    /// published, replaced or removed, and begins the `new` ones. Returns the groups of the new
    /// negotiations, whose offers the caller must send with [`offer`](Self::offer).
    pub(crate) fn on_stored(&mut self, changes: &Changes, new: Vec<Negotiation>) -> Vec<GroupId> {
        for (group, change) in changes.leases().iter() {
            // A batch can also rewrite an unaccepted lease without replacing it, for example to
            // give it an expiration of its own. Its negotiation then continues.
            let both = change.as_ref().zip(self.negotiations.get(group));
            if both.is_none_or(|(lease, negotiation)| {
                lease.accepted || lease.start != negotiation.offer.start
            }) {
                self.negotiations.remove(group);
            }
        }
        let begin = |negotiation: Negotiation| {
            let group = negotiation.offer.group;
            self.negotiations.insert(group, negotiation);
            group
        };
        new.into_iter().map(begin).collect()
    }

    /// Whether at least one lease is on offer, and the nodes have answered all offers.
    pub(crate) fn are_all_answered(&self) -> bool {
        !self.negotiations.is_empty()
            && self
                .negotiations
                .values()
                .all(|negotiation| negotiation.answer.is_some())
    }

    /// Adapts the limit of unanswered offers, and repeats the offers that are due. `delay` says how
    /// late this tick is.
    pub(crate) fn tick(&mut self, time: HybridTimestamp, delay: Duration, step: &mut Step<'_>) {
        self.update_limit(delay, &step.timings);
        self.resend_due(time, step);
    }

    /// Removes the offers that are answered or replaced, and adapts the limit of unanswered offers
    /// to the driver's load. That load is judged by `delay`, which says how late this tick is.
    fn update_limit(&mut self, delay: Duration, timings: &Timings) {
        let had_offers = !self.batches.is_empty();
        self.batches.retain_mut(|batch| {
            batch.offers.retain(|(group, start)| {
                let negotiation = self.negotiations.get(group);
                negotiation.is_some_and(|negotiation| {
                    negotiation.offer.start == *start && negotiation.answer.is_none()
                })
            });
            !batch.offers.is_empty()
        });
        // A tick counts as late if it is delayed by more than a tenth of the tick interval. But
        // timers are often a few milliseconds late without any overload. So the threshold is at
        // least a fortieth of the lease interval or 50 ms, whichever is less.
        let late = (timings.tick / 10).max(timings.due_within().min(Duration::from_secs(1)) / 20);
        if delay > late && had_offers {
            // The offers keep the driver so busy that its ticks are late. Fewer offers are allowed,
            // before the renewals become late too. See the test `new_leases_do_not_delay_renewals`.
            self.limit = (self.limit / 2).max(MIN_LIMIT.min(self.initial_limit));
        } else if delay <= late / 5 && self.is_offer_limit_reached {
            self.limit = (self.limit + self.limit / 4).min(MAX_GROWTH * self.initial_limit);
        }
        self.is_offer_limit_reached = false;
        let batches = self.batches.iter();
        // An offer stops counting against the limit when it has been sent several times without an
        // answer. Otherwise a single silent node could use up the limit, and block the grants to
        // all other nodes. See the test `silent_candidate_does_not_delay_leases_of_other_nodes`.
        let in_flight = batches.filter(|batch| batch.send_count < MAX_SENT_IN_FLIGHT);
        self.in_flight = in_flight.map(|batch| batch.offers.len()).sum();
    }

    /// The number of leases that may be granted now without exceeding the limit of unanswered
    /// offers.
    pub(crate) fn available(&self) -> usize {
        self.limit.saturating_sub(self.in_flight)
    }

    /// Sends the offers of these groups for the first time, and starts the timer that repeats them.
    /// Their leases must be stored already.
    pub(crate) fn offer(&mut self, groups: &[GroupId], time: HybridTimestamp, step: &mut Step<'_>) {
        let negotiations = &self.negotiations;
        let with_start = |group: &GroupId| Some((*group, negotiations.get(group)?.offer.start));
        let offers: Vec<_> = groups.iter().filter_map(with_start).collect();
        send_offers(&offers, time, negotiations, step.outputs);
        if !offers.is_empty() {
            self.in_flight += offers.len();
            self.batches.push(OfferBatch {
                offers,
                send_count: 1,
                timer: ResendTimer::next_tick(step.now, step.timings.tick),
            });
        }
    }

    /// Records a node's answer to an offer. Returns true if that was the last outstanding answer
    /// and no group is waiting for a grant. The driver then writes the next batch at once, instead
    /// of at the next tick.
    pub(crate) fn on_answer(&mut self, answer: &LeaseGrantedResponse, step: &mut Step<'_>) -> bool {
        if answer.sent.time() < self.answers_from
            || !self
                .negotiations
                .get_mut(&answer.group)
                .is_some_and(|negotiation| negotiation.apply_answer(answer))
        {
            return false;
        }
        let time = step.cluster_time();
        match answer.decision {
            GrantDecision::Accepted => step.recorder.outages.record_acceptance(answer.group, time),
            _ => step.emit(DriverEvent::Redirected(answer.group)),
        }
        let is_last = self.in_flight == 1;
        self.in_flight = self.in_flight.saturating_sub(1);
        is_last && !self.is_offer_limit_reached
    }

    /// Repeats the unanswered offers, because an offer or its answer may have been lost. If a batch
    /// has at most 1,000 of them, they are repeated at each tick. For a larger batch, the pauses
    /// double up to half the lease interval.
    fn resend_due(&mut self, time: HybridTimestamp, step: &mut Step<'_>) {
        let (now, timings) = (step.now, step.timings);
        inject!(OfferSentOnce, return);
        if !step.rules.repeats_offers {
            return;
        }
        for batch in &mut self.batches {
            let max_pause = if batch.offers.len() <= MIN_LIMIT {
                timings.tick
            } else {
                timings.due_within()
            };
            if !batch.timer.restart_if_due(now, max_pause) {
                continue;
            }
            batch.send_count += 1;
            send_offers(&batch.offers, time, &self.negotiations, step.outputs);
        }
    }
}

/// Sends the offers, as one message for each node.
fn send_offers(
    offers: &[(GroupId, HybridTimestamp)],
    time: HybridTimestamp,
    negotiations: &GroupMap<Negotiation>,
    out: &mut Vec<Output>,
) {
    let mut lists = BTreeMap::<_, Vec<_>>::new();
    for negotiation in offers
        .iter()
        .filter_map(|(group, _)| negotiations.get(group))
    {
        let list = lists.entry(negotiation.holder.id).or_default();
        list.push(negotiation.offer_at(time));
    }
    out.extend(
        lists
            .into_iter()
            .map(|(holder, list)| Output::Offers(holder, list)),
    );
}
