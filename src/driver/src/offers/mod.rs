//! `Offers`: the negotiations about new leases, their flow control, and repetition of their offers.
//!
//! A new lease costs the driver, the store and the holder much more than a renewal, and a driver
//! writes only one batch at a time. So the number of offers **in flight** is limited, as a
//! transport protocol limits unacknowledged packets. An overloaded driver gets its ticks late: each
//! late tick halves the limit. While ticks are on time and groups wait, each tick raises it by a
//! quarter. Renewals and accepted leases are not limited.

pub mod negotiation;

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::{GrantDecision, LeaseGrantedResponse};
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::timings::Timings;

use crate::ledger::succession::Changes;
use crate::messages::{DriverEvent, Output};
use crate::offers::negotiation::Negotiation;
use crate::step::Step;
use crate::store_link::ResendTimer;

/// Late ticks don't lower the limit below this number of offers.
const MIN_LIMIT: usize = 1_000;

/// The limit grows to at most this multiple of its initial value.
const MAX_GROWTH: usize = 4;

/// Unanswered offers that were sent this many times are no longer in flight.
const MAX_SENT_IN_FLIGHT: u32 = 3;

/// Limits the offers in flight and repeats unanswered ones.
#[derive(Debug)]
pub struct Offers {
    /// Each belongs to a stored lease that is not accepted.
    pub negotiations: GroupMap<Negotiation>,
    /// Maximum number of offers in flight.
    limit: usize,
    initial_limit: usize,
    /// The unanswered offers of each stored batch.
    batches: Vec<OfferBatch>,
    /// Number of offers in flight.
    in_flight: usize,
    /// Whether groups had to wait for a grant since the last tick, because the limit was reached.
    pub is_full: bool,
}

/// The unanswered offers of one stored batch. They are repeated together.
#[derive(Debug)]
struct OfferBatch {
    /// Group and start of each lease.
    offers: Vec<(GroupId, HybridTimestamp)>,
    /// How often they were sent.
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
            is_full: false,
        }
    }

    /// Offers the unaccepted leases of a batch that was read from the store.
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

    /// Ends and begins the negotiations of a committed batch. Returns the groups to
    /// [`offer`](Self::offer).
    pub(crate) fn on_stored(&mut self, changes: &Changes, new: Vec<Negotiation>) -> Vec<GroupId> {
        for (group, change) in changes.leases().iter() {
            // The negotiation continues if only the expiration of its lease has changed.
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

    /// Whether there are negotiations, and all have their answer.
    pub(crate) fn are_all_answered(&self) -> bool {
        !self.negotiations.is_empty()
            && self
                .negotiations
                .values()
                .all(|negotiation| negotiation.answer.is_some())
    }

    /// Limits the offers in flight, and repeats unanswered offers.
    pub(crate) fn tick(&mut self, time: HybridTimestamp, delay: Duration, step: &mut Step<'_>) {
        self.update_limit(delay, &step.timings);
        self.resend_due(time, step);
    }

    /// Removes answered offers and adapts the limit. `delay` is the delay of this tick.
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
        // A short tick is often a few milliseconds late without any overload.
        let late = (timings.tick / 10).max(timings.due_within().min(Duration::from_secs(1)) / 20);
        if delay > late && had_offers {
            self.limit = (self.limit / 2).max(MIN_LIMIT.min(self.initial_limit));
        } else if delay <= late / 5 && self.is_full {
            self.limit = (self.limit + self.limit / 4).min(MAX_GROWTH * self.initial_limit);
        }
        self.is_full = false;
        let batches = self.batches.iter();
        let in_flight = batches.filter(|batch| batch.send_count < MAX_SENT_IN_FLIGHT);
        self.in_flight = in_flight.map(|batch| batch.offers.len()).sum();
    }

    /// Number of leases that may be granted now.
    pub(crate) fn available(&self) -> usize {
        self.limit.saturating_sub(self.in_flight)
    }

    /// Sends the offers of a stored batch.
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

    /// Records an answer. Returns whether it was the last one and no group waits for a grant.
    pub(crate) fn on_answer(&mut self, answer: &LeaseGrantedResponse, step: &mut Step<'_>) -> bool {
        if !self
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
        is_last && !self.is_full
    }

    /// Repeats unanswered offers. Batches of at most 1,000 offers are repeated at each tick, larger
    /// ones with pauses that double up to half the lease interval.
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

/// Sends each holder one list.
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
