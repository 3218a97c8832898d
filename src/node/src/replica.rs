//! A node's part of the lease protocol: it answers offers, and reports to the drivers. Its `Right`
//! decides what it serves.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::diff::{LeaseChanges, LeaseUpdate};
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeName};
use leasehold_format::model::lease::{
    GrantDecision, Lease, LeaseGranted, LeaseGrantedResponse, LeaseId, NodeReport, Prepare, Ready,
    StopProlongation,
};
use leasehold_format::model::row::Row;
use leasehold_format::model::rows::near_partition_point;
use leasehold_format::model::time::{ClusterTime, MILLISECOND};
use leasehold_injected_bugs::inject;

use crate::right::Right;

/// Input of a replica.
#[derive(Clone, Debug)]
pub enum Input {
    /// The driver offers a lease.
    Offered {
        /// The offer.
        offer: LeaseGranted,
        /// The group's raft leader; `None` during an election.
        leader: Option<NodeName>,
    },
    /// The group's data is up to date, or an [`Output::Wait`] is over. With the start of the lease.
    CaughtUp(GroupId, HybridTimestamp),
    /// The driver has chosen this node for the next leases of some groups.
    Prepare(Prepare),
    /// The groups of an [`Output::Prepare`] are up to date.
    Prepared(Arc<[LeaseId]>),
    /// Give up the lease of a group, in favour of the candidate if there is one.
    Resign(GroupId, Option<NodeName>),
}

impl Input {
    /// The groups that the input is about.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> {
        let (one, list) = match self {
            Self::Offered { offer, .. } => (Some(offer.group), &[][..]),
            Self::CaughtUp(group, _) | Self::Resign(group, _) => (Some(*group), &[][..]),
            Self::Prepare(Prepare { leases, .. }) | Self::Prepared(leases) => (None, &leases[..]),
        };
        one.into_iter().chain(list.iter().map(|lease| lease.group))
    }
}

/// Output of a replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// Send the answer to the driver.
    Answer(LeaseGrantedResponse),
    /// Become the raft leader of the group.
    TakeLeadership(GroupId),
    /// Bring the group's data up to date, then input [`Input::CaughtUp`].
    CatchUp(GroupId, HybridTimestamp),
    /// Input [`Input::CaughtUp`] after this time.
    Wait(GroupId, HybridTimestamp, Duration),
    /// Bring the data of these leases' groups up to date, then input [`Input::Prepared`].
    Prepare(Arc<[LeaseId]>),
    /// Send the answer to the driver.
    Ready(Ready),
    /// Request from the driver that the lease is not prolonged.
    Stop(StopProlongation),
}

/// The inputs that follow from the outputs of a list of inputs, after a delay.
#[derive(Debug, Default)]
pub struct DelayedInputs {
    caught_up: Vec<Input>,
    /// By delay.
    waits: BTreeMap<Duration, Vec<Input>>,
}

impl DelayedInputs {
    /// Adds the input that an output asks for, if it asks for one.
    pub fn add(&mut self, output: Output) {
        match output {
            Output::CatchUp(group, start) => self.caught_up.push(Input::CaughtUp(group, start)),
            Output::Prepare(leases) => self.caught_up.push(Input::Prepared(leases)),
            Output::Wait(group, start, delay) => self
                .waits
                .entry(delay)
                .or_default()
                .push(Input::CaughtUp(group, start)),
            _ => {}
        }
    }

    /// The lists of inputs, each with its delay. All groups catch up together, in the time that
    /// `catch_up` returns.
    pub fn into_lists(
        self,
        catch_up: impl FnOnce() -> Duration,
    ) -> impl Iterator<Item = (Duration, Vec<Input>)> {
        let caught_up = (!self.caught_up.is_empty()).then(|| (catch_up(), self.caught_up));
        caught_up.into_iter().chain(self.waits)
    }
}

/// The lease protocol of one node, from its start until its process ends.
#[derive(Debug)]
pub struct Replica {
    /// What the node may serve. The replica dereferences to it.
    pub right: Right,
    incarnation: Incarnation,
    max_skew: Duration,
    /// Number of updates that were applied.
    applied_count: u64,
    /// The changes of the last applied update.
    last_changes: LeaseChanges,
    /// The latest time on a driver's clock that the node has seen.
    last_driver_time: Option<HybridTimestamp>,
    /// When the last offer that has arrived was sent.
    last_offer_time: Option<HybridTimestamp>,
    /// The latest offer of each group, until its lease is published or replaced. Declined offers
    /// are kept too, to recognise earlier ones that arrive late.
    offers: GroupMap<PendingOffer>,
    /// Whether the node has ever accepted a lease or been ready for one.
    has_agreed: bool,
    /// Once the node has announced its end: it does not end before this time.
    leaves_at: Option<HybridTimestamp>,
}

#[derive(Clone, Debug)]
struct PendingOffer {
    offer: LeaseGranted,
    state: OfferState,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum OfferState {
    /// The group's data is not up to date, or the previous lease may not have expired.
    CatchingUp,
    Accepted,
    /// This node did not lead the group. It may do so when the offer is repeated.
    Declined,
}

impl Replica {
    /// Creates the replica of a node that has just started.
    pub fn new(incarnation: Incarnation, max_skew: Duration) -> Self {
        Self {
            right: Right::new(incarnation.id, max_skew),
            incarnation,
            max_skew,
            applied_count: 0,
            last_changes: LeaseChanges::default(),
            last_driver_time: None,
            last_offer_time: None,
            offers: GroupMap::new(),
            has_agreed: false,
            leaves_at: None,
        }
    }

    /// Changes the maximum skew.
    pub(crate) fn set_max_skew(&mut self, max_skew: Duration) {
        self.max_skew = max_skew;
        self.right.clock.set_max_skew(max_skew);
    }

    /// The node's name and id.
    pub fn incarnation(&self) -> &Incarnation {
        &self.incarnation
    }

    /// Number of updates that were applied.
    pub fn applied_count(&self) -> u64 {
        self.applied_count
    }

    /// The changes of the last applied update.
    pub fn last_changes(&self) -> &LeaseChanges {
        &self.last_changes
    }

    /// Returns the report for the driver. `physical` is the node's estimate of cluster time.
    pub fn report(&self, physical: ClusterTime) -> NodeReport {
        NodeReport {
            node: self.incarnation.id,
            sent: self.time(physical),
            last_driver_time: self.last_driver_time,
            last_offer_time: self.last_offer_time,
            leases: self.applied_leases(),
            is_leaving: self.leaves_at.is_some(),
            pause: None,
            done_until: self.done_until(),
        }
    }

    /// Whether the node may serve a request to a group now. `physical` as for [`step`](Self::step).
    pub fn serves(&self, group: GroupId, physical: ClusterTime) -> bool {
        inject!(
            ServeFromGrant,
            if self.has_accepted(group, self.time(physical)) {
                return true;
            }
        );
        self.right.served_row(group, physical).is_some()
    }

    /// Number of the leases under which it may serve. It does not read the rows.
    pub(crate) fn served_count(&self, physical: ClusterTime) -> u64 {
        let time = self.time(physical);
        let valid = self
            .batch()
            .accepted_counts()
            .filter(|(id, expiration, _)| *id == self.incarnation.id && time < *expiration);
        valid.map(|(.., count)| count as u64).sum()
    }

    /// Begins a request, if the node may serve its group: see `Right::begin_request`.
    pub fn begin_request(&mut self, group: GroupId, physical: ClusterTime) -> Option<Lease> {
        inject!(
            ServeFromGrant,
            if self.has_accepted(group, self.time(physical)) {
                return Some(self.batch().lease(self.batch().get(group)?));
            }
        );
        self.right.begin_request(group, physical)
    }

    /// Announces the node's end. A lease that it has agreed to may still be stored, so it stays for
    /// a tenth of the lease interval at least.
    pub(crate) fn leave(&mut self, physical: ClusterTime, lease_interval: Duration) {
        let linger = if self.has_agreed {
            lease_interval / 10
        } else {
            Duration::ZERO
        };
        self.leaves_at
            .get_or_insert(self.time(physical).plus(linger));
    }

    /// Whether the node has announced its end, and is done with all leases.
    pub(crate) fn has_left(&self, physical: ClusterTime) -> bool {
        self.leaves_at.is_some_and(|at| at <= self.time(physical)) && self.is_done_with_all()
    }

    /// Only for the injected bug `ServeFromGrant`.
    fn has_accepted(&self, group: GroupId, time: HybridTimestamp) -> bool {
        self.offers.get(&group).is_some_and(|pending| {
            pending.state == OfferState::Accepted && time < pending.offer.expiration
        })
    }

    /// Handles an input and appends the outputs to `out`. `physical` is the node's estimate of
    /// cluster time.
    pub fn step(&mut self, physical: ClusterTime, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Offered { offer, leader } => self.on_offer(physical, offer, leader, out),
            Input::CaughtUp(group, start) => self.on_caught_up(physical, group, start, out),
            Input::Prepare(prepare) => {
                self.last_driver_time = self.last_driver_time.max(Some(prepare.sent));
                if !prepare.sent.after(self.time(physical), self.max_skew) {
                    out.push(Output::Prepare(prepare.leases));
                }
            }
            Input::Prepared(leases) if self.leaves_at.is_none() => {
                self.has_agreed = true;
                let node = self.incarnation.id;
                out.push(Output::Ready(Ready { node, leases }));
            }
            Input::Resign(group, candidate) if self.serves(group, physical) => {
                out.push(Output::Stop(StopProlongation {
                    group,
                    start: self.batch().get(group).map(Row::start),
                    holder: self.incarnation.id,
                    candidate: candidate.filter(|name| *name != self.incarnation.name),
                }));
            }
            Input::Prepared(_) | Input::Resign(..) => {}
        }
    }

    fn on_offer(
        &mut self,
        physical: ClusterTime,
        offer: LeaseGranted,
        leader: Option<NodeName>,
        out: &mut Vec<Output>,
    ) {
        self.last_driver_time = self.last_driver_time.max(Some(offer.sent));
        self.last_offer_time = self.last_offer_time.max(Some(offer.sent));
        if !self.right.clock.observe(physical, offer.sent) {
            return;
        }
        let (group, start) = (offer.group, offer.start);
        if let Some(known) = self.offers.get(&group) {
            if known.offer.start > start {
                return;
            }
            if known.offer.start == start {
                match known.state {
                    OfferState::CatchingUp => return,
                    OfferState::Accepted => {
                        self.send_answer(physical, group, start, GrantDecision::Accepted, out);
                        return;
                    }
                    OfferState::Declined => {}
                }
            }
        }
        // A repeated offer can arrive after its lease was published or replaced.
        let is_outdated =
            |row: &Row| row.start() > start || (row.start() == start && row.is_accepted());
        if self.batch().get(group).is_some_and(is_outdated) {
            return;
        }
        let is_leader = leader.as_ref() == Some(&self.incarnation.name);
        let state = if offer.force || is_leader {
            out.push(Output::CatchUp(group, start));
            OfferState::CatchingUp
        } else {
            // During an election there is no answer. The driver repeats the offer.
            if let Some(leader) = leader {
                let decision = GrantDecision::Redirect(leader);
                self.send_answer(physical, group, start, decision, out);
            }
            OfferState::Declined
        };
        self.offers.insert(group, PendingOffer { offer, state });
    }

    /// Accepts a lease, once the previous lease of the group has expired on every clock.
    fn on_caught_up(
        &mut self,
        physical: ClusterTime,
        group: GroupId,
        start: HybridTimestamp,
        out: &mut Vec<Output>,
    ) {
        let time = self.right.clock.now(physical);
        let Some(pending) = self.offers.get_mut(&group) else {
            return;
        };
        if pending.offer.start != start || pending.state != OfferState::CatchingUp {
            return;
        }
        if time >= pending.offer.expiration {
            self.offers.remove(&group);
            return;
        }
        let predecessor_expiration = pending.offer.predecessor_expiration;
        inject!(NoPredecessorWait, let predecessor_expiration = None);
        inject!(NoSkewWait, let predecessor_expiration = None);
        if let Some(expiration) = predecessor_expiration
            && !time.after(expiration, self.max_skew)
        {
            let expired_at = expiration.passed_on_all_clocks(self.max_skew);
            let wait = (expired_at.time() - time.time()).max(MILLISECOND);
            out.push(Output::Wait(group, start, wait));
            return;
        }
        pending.state = OfferState::Accepted;
        self.has_agreed = true;
        if pending.offer.force {
            out.push(Output::TakeLeadership(group));
        }
        self.send_answer(physical, group, start, GrantDecision::Accepted, out);
    }

    fn send_answer(
        &mut self,
        physical: ClusterTime,
        group: GroupId,
        start: HybridTimestamp,
        decision: GrantDecision,
        out: &mut Vec<Output>,
    ) {
        out.push(Output::Answer(LeaseGrantedResponse {
            group,
            start,
            node: self.incarnation.id,
            decision,
            sent: self.right.clock.now(physical),
        }));
    }

    /// Takes over newer leases: see `Right::apply`.
    pub fn apply(&mut self, update: &LeaseUpdate) -> LeaseChanges {
        let Some(changes) = self.right.apply(update) else {
            return LeaseChanges::default();
        };
        self.forget_ended_offers(&changes);
        self.last_driver_time = self.last_driver_time.max(Some(update.time));
        self.applied_count += 1;
        self.last_changes = changes.clone();
        changes
    }

    /// Forgets the offers whose lease was published, replaced or removed.
    fn forget_ended_offers(&mut self, changes: &LeaseChanges) {
        if self.offers.is_empty() || changes.is_empty() {
            return;
        }
        let mut changes = &changes[..];
        self.offers.retain(|group, PendingOffer { offer, .. }| {
            // The next change is often near, because both ascend.
            let before = near_partition_point(changes, |change| change.group() < Some(*group));
            changes = changes.split_at(before).1;
            let change = changes
                .first()
                .filter(|change| change.group() == Some(*group));
            change.is_none_or(|change| {
                let new = change.new.as_ref();
                new.is_some_and(|new| (new.start, new.accepted) <= (offer.start, false))
            })
        });
    }
}

impl Deref for Replica {
    type Target = Right;

    fn deref(&self) -> &Right {
        &self.right
    }
}
