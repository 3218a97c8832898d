//! A node's part of the lease protocol: it accepts leases and serves groups.
//!
//! A node may serve a group only while the newest revision that it has applied contains an
//! *accepted* lease with the node's id, and the node's clock shows less than the expiration. Its
//! answer "accepted" alone gives it no right to serve.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::injected_bugs::{Bug, bug_enabled};
use crate::model::batch::{LeaseBatch, Row};
use crate::model::diff::{LeaseChange, LeaseUpdate, diff};
use crate::model::hlc::{HybridClock, HybridTimestamp};
use crate::model::ids::{GroupId, Incarnation, NodeName};
use crate::model::lease::{
    AppliedLeases, GrantDecision, Lease, LeaseGranted, LeaseGrantedResponse, NodeReport,
    StopProlongation,
};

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
    /// Give up the lease of a group, in favour of the candidate if there is one.
    Resign(GroupId, Option<NodeName>),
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
    /// Input [`Input::CaughtUp`] after this number of milliseconds.
    Wait(GroupId, HybridTimestamp, u64),
    /// Request from the driver that the lease is not prolonged.
    Stop(StopProlongation),
}

/// The lease protocol of one node, from its start until its process ends.
#[derive(Debug)]
pub struct Replica {
    incarnation: Incarnation,
    max_skew: u64,
    clock: HybridClock,
    revision: u64,
    batch: LeaseBatch,
    /// Time of that batch.
    batch_time: Option<HybridTimestamp>,
    /// Whether an update was ignored since that batch.
    has_ignored_update: bool,
    /// See [`AppliedLeases::held_until`].
    held_until: Option<HybridTimestamp>,
    /// The latest time on a driver's clock that the node has seen.
    last_driver_time: Option<HybridTimestamp>,
    /// When the last offer that has arrived was sent.
    last_offer_time: Option<HybridTimestamp>,
    /// The latest offer of each group, until its lease is published or replaced. Declined offers are
    /// kept too, to recognise earlier ones that arrive late.
    offers: BTreeMap<GroupId, PendingOffer>,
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
    /// Creates the replica of a node that has just started. `max_skew` in milliseconds.
    pub fn new(incarnation: Incarnation, max_skew: u64) -> Self {
        Self {
            incarnation,
            max_skew,
            clock: HybridClock::new(max_skew),
            revision: 0,
            batch: LeaseBatch::default(),
            batch_time: None,
            has_ignored_update: false,
            held_until: None,
            last_driver_time: None,
            last_offer_time: None,
            offers: BTreeMap::new(),
        }
    }

    /// Records that an earlier incarnation may have served until this time.
    pub fn set_start_time(&mut self, time: HybridTimestamp) {
        self.held_until = self.held_until.max(Some(time));
    }

    /// The node's name and id.
    pub fn incarnation(&self) -> &Incarnation {
        &self.incarnation
    }

    /// The newest revision that the node has applied.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The leases of that revision.
    pub fn batch(&self) -> &LeaseBatch {
        &self.batch
    }

    /// Time that the node's hybrid clock shows. `physical` as for [`step`](Self::step).
    pub fn time(&self, physical: u64) -> HybridTimestamp {
        self.clock.peek(physical)
    }

    /// Returns the report for the driver. `physical` is the node's physical clock, milliseconds.
    pub fn report(&self, physical: u64) -> NodeReport {
        NodeReport {
            node: self.incarnation.id,
            sent: self.clock.peek(physical),
            last_driver_time: self.last_driver_time,
            last_offer_time: self.last_offer_time,
            leases: AppliedLeases {
                batch_time: self.batch_time,
                expiration: self.batch_time.map(|_| self.batch.common_expiration()),
                held_until: self.held_until,
                is_from_watch: true,
            },
            is_leaving: false,
            pause: None,
        }
    }

    /// Whether the node may serve a request to a group now. `physical` as for [`step`](Self::step).
    pub fn serves(&self, group: GroupId, physical: u64) -> bool {
        let time = self.clock.peek(physical);
        let row = self.batch.get(group);
        row.is_some_and(|row| self.may_serve(row, time))
            || (bug_enabled(Bug::ServeFromGrant) && self.has_accepted(group, time))
    }

    /// The leases under which the node may serve now.
    pub fn served_rows(&self, physical: u64) -> impl Iterator<Item = &Row> {
        let time = self.clock.peek(physical);
        self.batch
            .rows()
            .iter()
            .filter(move |row| self.may_serve(row, time))
    }

    fn may_serve(&self, row: &Row, time: HybridTimestamp) -> bool {
        let (holder, _) = self.batch.dictionary().node(row.holder());
        let expiration = row.expiration(self.batch.common_expiration());
        let is_unexpired = time < expiration || bug_enabled(Bug::ServeExpired);
        row.is_accepted() && holder == self.incarnation.id && is_unexpired
    }

    /// Only for [`Bug::ServeFromGrant`].
    fn has_accepted(&self, group: GroupId, time: HybridTimestamp) -> bool {
        self.offers.get(&group).is_some_and(|pending| {
            pending.state == OfferState::Accepted && time < pending.offer.expiration
        })
    }

    /// Handles an input and appends the outputs to `out`. `physical` is the node's clock, ms.
    pub fn step(&mut self, physical: u64, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Offered { offer, leader } => self.on_offer(physical, offer, leader, out),
            Input::CaughtUp(group, start) => self.on_caught_up(physical, group, start, out),
            Input::Resign(group, candidate) if self.serves(group, physical) => {
                let holder = self.incarnation.id;
                out.push(Output::Stop(StopProlongation {
                    group,
                    holder,
                    candidate,
                }));
            }
            Input::Resign(..) => {}
        }
    }

    fn on_offer(
        &mut self,
        physical: u64,
        offer: LeaseGranted,
        leader: Option<NodeName>,
        out: &mut Vec<Output>,
    ) {
        self.last_driver_time = self.last_driver_time.max(Some(offer.sent));
        self.last_offer_time = self.last_offer_time.max(Some(offer.sent));
        if !self.clock.observe(physical, offer.sent) {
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
        if self.batch.get(group).is_some_and(is_outdated) {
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
        physical: u64,
        group: GroupId,
        start: HybridTimestamp,
        out: &mut Vec<Output>,
    ) {
        let time = self.clock.now(physical);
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
        if let Some(expiration) = pending.offer.predecessor_expiration
            && !time.after(expiration, self.max_skew)
            && !bug_enabled(Bug::NoPredecessorWait)
            && !bug_enabled(Bug::NoSkewWait)
        {
            let expired_at = expiration.physical() + self.max_skew + 1;
            let wait = expired_at.saturating_sub(time.physical()).max(1);
            out.push(Output::Wait(group, start, wait));
            return;
        }
        pending.state = OfferState::Accepted;
        if pending.offer.force {
            out.push(Output::TakeLeadership(group));
        }
        self.send_answer(physical, group, start, GrantDecision::Accepted, out);
    }

    fn send_answer(
        &mut self,
        physical: u64,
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
            sent: self.clock.now(physical),
        }));
    }

    /// Whether an update is newer than the applied one. Its time decides: a restored store uses revisions again.
    pub fn is_newer(&self, update: &LeaseUpdate) -> bool {
        (Some(update.time), update.revision) > (self.batch_time, self.revision)
    }

    /// Takes over newer leases. Returns the changes since those that the node has applied last: none if the update is
    /// not newer.
    pub fn apply(&mut self, update: &LeaseUpdate) -> Arc<[LeaseChange]> {
        if !self.is_newer(update) {
            self.has_ignored_update = true;
            return Arc::default();
        }
        let is_next = (update.previous_revision == self.revision && !self.has_ignored_update)
            || bug_enabled(Bug::MissedRevisionsNotCompared);
        let changes = match is_next {
            true => Arc::clone(&update.changes),
            false => diff(&self.batch, &update.batch).into(),
        };
        let held_until =
            match is_next && update.batch.common_expiration() >= self.batch.common_expiration() {
                true => self.latest_lost(
                    changes.iter().filter_map(|change| change.old.clone()),
                    update,
                ),
                false => self.latest_lost(self.batch.leases(), update),
            };
        self.held_until = self.held_until.max(held_until);
        for change in changes.iter() {
            let Some(lease) = change.new.as_ref().or(change.old.as_ref()) else {
                continue;
            };
            // The offer is over if its lease was published, replaced or removed.
            let is_over = |offer: &LeaseGranted| {
                change.new.is_none()
                    || lease.start > offer.start
                    || (lease.start == offer.start && lease.accepted)
            };
            let pending = self.offers.get(&lease.group);
            if pending.is_some_and(|pending| is_over(&pending.offer)) {
                self.offers.remove(&lease.group);
            }
        }
        self.last_driver_time = self.last_driver_time.max(Some(update.time));
        self.revision = update.revision;
        self.batch = update.batch.clone();
        (self.batch_time, self.has_ignored_update) = (Some(update.time), false);
        changes
    }

    /// The latest expiration of those of the node's leases that an update ends early. Only a store that has lost writes
    /// does that.
    fn latest_lost(
        &self,
        leases: impl Iterator<Item = Lease>,
        update: &LeaseUpdate,
    ) -> Option<HybridTimestamp> {
        let is_kept = |lease: &Lease| {
            update.batch.get(lease.group).is_some_and(|row| {
                row.is_accepted()
                    && row.start() == lease.start
                    && row.expiration(update.batch.common_expiration()) >= lease.expiration
            })
        };
        let held = leases.filter(|lease| lease.accepted && lease.holder_id == self.incarnation.id);
        let lost = held.filter(|lease| lease.expiration > update.time && !is_kept(lease));
        lost.map(|lease| lease.expiration).max()
    }
}
