//! A node's part of the negotiation of leases. [`Replica`] answers the driver's offers, prepares
//! for handovers, and applies the batches that the driver sends. Whether the node may then serve is
//! decided in `right.rs`.
//!
//! One `Replica` handles all groups of its node. It assumes that the replicas of each group form a
//! raft group, as in Apache Ignite. A node accepts an offer only if it is the group's leader, or if
//! the offer is *forced*, which means that the driver tells the node to accept anyway and to become
//! the leader. Before it accepts, the node must also *catch up*, that is, bring its copy of the
//! group's data up to date.
//!
//! `Replica` does not copy data or change the raft leader itself. It asks its caller to do so with
//! an [`Output`], and learns from a later [`Input`] that the node has caught up.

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

/// An event that [`Replica::step`] handles: a message from the driver, the end of some work that
/// the replica has asked for, or the wish to give up a lease.
#[derive(Clone, Debug)]
pub enum Input {
    /// The driver offers a lease.
    Offered {
        /// The offered lease. The node must accept it before the offer's expiration.
        offer: LeaseGranted,
        /// The leader of the raft group that the partition's replicas form, or `None` during an
        /// election. The node only accepts if it is this leader, or if the driver has set `force`
        /// in the offer.
        leader: Option<NodeName>,
    },
    /// An [`Output::CatchUp`] has brought the group's data up to date, or an [`Output::Wait`] is
    /// over. The timestamp is the start of the offered lease, copied from that output.
    CaughtUp(GroupId, HybridTimestamp),
    /// The driver plans to hand the leases of some groups over to this node, and asks it to get
    /// ready.
    Prepare(Prepare),
    /// The data that an [`Output::Prepare`] has asked for is up to date. The leases are copied from
    /// that output.
    Prepared(Arc<[LeaseId]>),
    /// The node wants to give up its lease of a group. It can name another node as the candidate
    /// for the next lease.
    Resign(GroupId, Option<NodeName>),
}

impl Input {
    /// The groups that the input is about: one for an offer, and possibly many for a handover.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> {
        let (one, list) = match self {
            Self::Offered { offer, .. } => (Some(offer.group), &[][..]),
            Self::CaughtUp(group, _) | Self::Resign(group, _) => (Some(*group), &[][..]),
            Self::Prepare(Prepare { leases, .. }) | Self::Prepared(leases) => (None, &leases[..]),
        };
        one.into_iter().chain(list.iter().map(|lease| lease.group))
    }
}

/// Something that the caller of [`Replica::step`] must do for the replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// Send the driver this answer to an offer, which accepts the lease or names the group's leader
    /// instead.
    Answer(LeaseGrantedResponse),
    /// Make this node the raft leader of the group, because it has accepted an offer that the
    /// driver has forced on it.
    TakeLeadership(GroupId),
    /// Bring the group's data up to date for the offered lease with this start. Then pass the group
    /// and the start back in an [`Input::CaughtUp`].
    CatchUp(GroupId, HybridTimestamp),
    /// The offered lease with this start can't be accepted yet, because the group's previous lease
    /// may still be valid. After the duration, pass the group and the start back in an
    /// [`Input::CaughtUp`].
    Wait(GroupId, HybridTimestamp, Duration),
    /// These leases of other nodes are going to be handed over to this one. Bring the data of their
    /// groups up to date, and then pass the leases back in an [`Input::Prepared`].
    Prepare(Arc<[LeaseId]>),
    /// Tell the driver that this node is ready for the handover of these leases.
    Ready(Ready),
    /// Ask the driver to stop prolonging this lease of the node.
    Stop(StopProlongation),
}

/// Collects the outputs in which a replica asks to catch up or to wait, and turns them into the
/// inputs that report the end of that work. The caller gives these inputs to the replica after a
/// delay.
#[derive(Debug, Default)]
pub struct DelayedInputs {
    /// The inputs that are due when the data of their groups is up to date.
    caught_up: Vec<Input>,
    /// The inputs that end an [`Output::Wait`], grouped by the length of that wait.
    waits: BTreeMap<Duration, Vec<Input>>,
}

impl DelayedInputs {
    /// Remembers the input with which the replica expects `output` to be answered. Outputs that
    /// need no answer, such as messages to the driver, are ignored.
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

    /// Returns the collected inputs in lists, each with the delay after which the replica should
    /// get that list. All groups that have to bring their data up to date are in one list.
    /// `catch_up` returns the delay of that list, and is not called if there are no such groups.
    pub fn into_lists(
        self,
        catch_up: impl FnOnce() -> Duration,
    ) -> impl Iterator<Item = (Duration, Vec<Input>)> {
        let caught_up = (!self.caught_up.is_empty()).then(|| (catch_up(), self.caught_up));
        caught_up.into_iter().chain(self.waits)
    }
}

/// The part of a node that answers offers and applies the driver's batches, for all of the node's
/// groups. It lives as long as one incarnation of the node.
#[derive(Debug)]
pub struct Replica {
    /// Has the node's leases, and decides what it may serve. Its methods can be called directly on
    /// the replica, through `Deref`.
    pub right: Right,
    incarnation: Incarnation,
    max_skew: Duration,
    applied_count: u64,
    last_changes: LeaseChanges,
    /// The latest timestamp of a driver that the node has seen in a message or a batch. The node
    /// reports it together with its own time. If its own time is much earlier, the driver
    /// concludes that the node's clock is slow.
    last_driver_time: Option<HybridTimestamp>,
    /// When the driver sent the latest offer that has reached the node. It is a field of the
    /// node's reports, but the driver does not use it.
    last_offer_time: Option<HybridTimestamp>,
    /// The latest offer of each group, until its lease is published or replaced. Declined offers
    /// are kept too, to recognise earlier ones that arrive late.
    offers: GroupMap<PendingOffer>,
    /// Whether the node has ever accepted an offer or reported that it is ready for a handover. If
    /// so, a lease could be on its way to the node, so [`leave`](Self::leave) makes the node stay
    /// a little longer.
    has_agreed_to_lease: bool,
    /// The earliest time at which a leaving node is allowed to end its process. `None` until
    /// [`leave`](Self::leave) is called.
    leaves_at: Option<HybridTimestamp>,
}

#[derive(Clone, Debug)]
struct PendingOffer {
    offer: LeaseGranted,
    state: OfferState,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum OfferState {
    /// The node is going to accept the offer, but still waits for the group's data to be up to
    /// date, or for the previous lease to expire on every clock.
    CatchingUp,
    Accepted,
    /// The node has not accepted the offer, because it was not the group's raft leader. It decides
    /// again if the offer is repeated, because it may be the leader by then.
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
            has_agreed_to_lease: false,
            leaves_at: None,
        }
    }

    pub(crate) fn set_max_skew(&mut self, max_skew: Duration) {
        self.max_skew = max_skew;
        self.right.clock.set_max_skew(max_skew);
    }

    /// The node's name, and the id that it has until it restarts. Only leases with this id are its
    /// own.
    pub fn incarnation(&self) -> &Incarnation {
        &self.incarnation
    }

    /// How many batches the node has applied. From this number, the simulator can tell whether the
    /// node's leases have changed since it last looked.
    pub fn applied_count(&self) -> u64 {
        self.applied_count
    }

    /// The differences between the node's newest batch and the one that it had before.
    pub fn last_changes(&self) -> &LeaseChanges {
        &self.last_changes
    }

    /// The report with which the node tells the drivers about its clock and its leases. `physical`
    /// is the node's estimate of cluster time. The field `pause` is left empty, because only the
    /// caller knows when the process was last paused.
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

    /// Whether the node may serve a request to a group now. `physical` is the node's estimate of
    /// cluster time.
    pub fn serves(&self, group: GroupId, physical: ClusterTime) -> bool {
        inject!(
            ServeFromGrant,
            if self.has_accepted(group, self.time(physical)) {
                return true;
            }
        );
        self.right.served_row(group, physical).is_some()
    }

    /// The number of leases under which the node may serve now.
    pub(crate) fn served_count(&self, physical: ClusterTime) -> u64 {
        self.right.served_count(physical)
    }

    /// Begins a request if the node may serve its group, and returns the lease. Until the caller
    /// ends the request with `end_request`, the node does not report that it is done with that
    /// lease.
    pub fn begin_request(&mut self, group: GroupId, physical: ClusterTime) -> Option<Lease> {
        inject!(
            ServeFromGrant,
            if self.has_accepted(group, self.time(physical)) {
                return Some(self.batch().lease(self.batch().get(group)?));
            }
        );
        self.right.begin_request(group, physical)
    }

    /// Records that the node is leaving the cluster. If it has ever agreed to take a lease, the
    /// driver may be storing such a lease just now. So the node then stays for at least a tenth of
    /// the lease interval, in which that lease can arrive.
    pub(crate) fn leave(&mut self, physical: ClusterTime, lease_interval: Duration) {
        let linger = if self.has_agreed_to_lease {
            lease_interval / 10
        } else {
            Duration::ZERO
        };
        self.leaves_at
            .get_or_insert(self.time(physical).plus(linger));
    }

    /// Whether a leaving node may end: it has stayed for as long as [`leave`](Self::leave) demands,
    /// all its leases have expired, and no request is running.
    pub(crate) fn has_left(&self, physical: ClusterTime) -> bool {
        self.leaves_at.is_some_and(|at| at <= self.time(physical)) && self.is_done_with_all()
    }

    /// Whether the node has accepted an unexpired offer for the group. That gives it no right to
    /// serve, so only the injected bug `ServeFromGrant` calls this.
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
                // If the Prepare's timestamp is ahead of the node's clock by more than the maximum
                // skew, one of the two clocks is wrong. The node then ignores the Prepare, as it
                // would ignore an offer.
                if !prepare.sent.after(self.time(physical), self.max_skew) {
                    out.push(Output::Prepare(prepare.leases));
                }
            }
            Input::Prepared(leases) if self.leaves_at.is_none() => {
                self.has_agreed_to_lease = true;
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
        // The offer's timestamp is ahead of the node's clock by more than the maximum skew, so one
        // of the two clocks is wrong. The node then can't judge the times of the lease, and does
        // not answer. See the test
        // `expired_offer_and_offer_from_a_clock_beyond_the_skew_are_ignored`.
        if !self.right.clock.observe(physical, offer.sent) {
            return;
        }
        let (group, start) = (offer.group, offer.start);
        if let Some(known) = self.offers.get(&group) {
            // This offer arrives late: the node already has a newer one for the group. See the test
            // `offer_older_than_a_declined_one_is_ignored`.
            if known.offer.start > start {
                return;
            }
            if known.offer.start == start {
                match known.state {
                    OfferState::CatchingUp => return,
                    // The driver has repeated an offer that the node has already accepted. The
                    // first answer could have been lost, so the node sends it again. See the test
                    // `leader_accepts_an_offer_after_it_has_caught_up`.
                    OfferState::Accepted => {
                        self.send_answer(physical, group, start, GrantDecision::Accepted, out);
                        return;
                    }
                    OfferState::Declined => {}
                }
            }
        }
        // A repeated offer can arrive after its lease was published or replaced, when the node has
        // already forgotten the offer. It must not start the negotiation again. See the test
        // `offers_older_than_a_known_lease_or_offer_are_ignored`.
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
            // The node declines by naming the group's leader. While the group is electing one, it
            // does not answer at all, and the driver repeats the offer later.
            if let Some(leader) = leader {
                let decision = GrantDecision::Redirect(leader);
                self.send_answer(physical, group, start, decision, out);
            }
            OfferState::Declined
        };
        self.offers.insert(group, PendingOffer { offer, state });
    }

    /// Accepts the offered lease with this `start`, now that the group's data is up to date. If the
    /// group's previous lease has not expired on every clock yet, this outputs an [`Output::Wait`]
    /// instead, and is called again when that wait is over.
    fn on_caught_up(
        &mut self,
        physical: ClusterTime,
        group: GroupId,
        start: HybridTimestamp,
        out: &mut Vec<Output>,
    ) {
        let time = self.right.clock.now(physical);
        // While the node was catching up, a batch can have replaced or removed the offered lease,
        // so that there is no offer left to accept. The scenario `late-request-for-stale-lease`
        // reaches this.
        let Some(pending) = self.offers.get_mut(&group) else {
            return;
        };
        // The catching up or the wait that has just ended can have been for an earlier offer of the
        // group, or for an offer that the node has already answered. There is then nothing to
        // accept.
        if pending.offer.start != start || pending.state != OfferState::CatchingUp {
            return;
        }
        // Catching up has taken so long that the offer has expired, and the driver would not
        // publish the lease any more. See the test
        // `expired_offer_and_offer_from_a_clock_beyond_the_skew_are_ignored`.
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
        self.has_agreed_to_lease = true;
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

    /// Replaces the node's batch by the one in `update`, and returns the differences between the
    /// two. An update that is not newer than the node's batch is ignored, and gives no differences.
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
            // The offers and the changes are both sorted by group, so the search continues where
            // the previous one has ended, and usually finds its change close by.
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
