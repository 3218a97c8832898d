//! A node's part of the lease protocol: it accepts leases and serves groups.
//!
//! A node may serve a group only while the newest revision that it has applied contains an
//! *accepted* lease with the node's id, and the node's clock shows less than the expiration. Its
//! answer "accepted" alone gives it no right to serve.
//!
//! When a lease has expired and no request runs under it, the node is **done** with it: see [`Replica::finish_expired`].

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::injected_bugs::{Bug, bug_enabled};
use crate::model::batch::{HolderExpirations, LeaseBatch};
use crate::model::diff::{HeldLease, LeaseChanges, LeaseUpdate, diff};
use crate::model::group_map::GroupMap;
use crate::model::hlc::{HybridClock, HybridTimestamp};
use crate::model::ids::{GroupId, Incarnation, NodeName};
use crate::model::lease::{
    AppliedLeases, GrantDecision, Lease, LeaseGranted, LeaseGrantedResponse, LeaseId, NodeReport,
    Prepare, Ready, StopProlongation,
};
use crate::model::row::Row;
use crate::model::rows::near_partition_point;
use crate::model::timings::MICROS_PER_MILLI;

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
    /// Input [`Input::CaughtUp`] after this number of milliseconds.
    Wait(GroupId, HybridTimestamp, u64),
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
    /// By delay in milliseconds.
    waits: BTreeMap<u64, Vec<Input>>,
}

impl DelayedInputs {
    /// Adds the input that an output asks for, if it asks for one.
    pub fn add(&mut self, output: Output) {
        match output {
            Output::CatchUp(group, start) => self.caught_up.push(Input::CaughtUp(group, start)),
            Output::Prepare(leases) => self.caught_up.push(Input::Prepared(leases)),
            Output::Wait(group, start, delay_ms) => {
                (self.waits.entry(delay_ms).or_default()).push(Input::CaughtUp(group, start))
            }
            _ => {}
        }
    }

    /// The lists of inputs, each with its delay in microseconds. All groups catch up together, in the time that `catch_up` returns.
    pub fn into_lists(
        self,
        catch_up: impl FnOnce() -> u64,
    ) -> impl Iterator<Item = (u64, Vec<Input>)> {
        let caught_up = (!self.caught_up.is_empty()).then(|| (catch_up(), self.caught_up));
        let waits = self.waits.into_iter();
        (caught_up.into_iter())
            .chain(waits.map(|(ms, inputs)| (ms.saturating_mul(MICROS_PER_MILLI), inputs)))
    }
}

/// The lease protocol of one node, from its start until its process ends.
#[derive(Debug)]
pub struct Replica {
    incarnation: Incarnation,
    max_skew: u64,
    clock: HybridClock,
    revision: u64,
    batch: LeaseBatch,
    /// Number of updates that were applied, and the changes of the last one.
    applied: (u64, LeaseChanges),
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
    offers: GroupMap<PendingOffer>,
    /// The expirations of the accepted leases of this node.
    expirations: HolderExpirations,
    /// The latest of them that [`finish_expired`](Self::finish_expired) has found passed.
    expired_until: Option<HybridTimestamp>,
    /// See [`NodeReport::done_until`].
    done_until: Option<HybridTimestamp>,
    /// Number of running requests of each group.
    requests: GroupMap<usize>,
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
    /// Creates the replica of a node that has just started. `max_skew` in milliseconds.
    pub fn new(incarnation: Incarnation, max_skew: u64) -> Self {
        Self {
            incarnation,
            max_skew,
            clock: HybridClock::new(max_skew),
            revision: 0,
            batch: LeaseBatch::default(),
            applied: Default::default(),
            batch_time: None,
            has_ignored_update: false,
            held_until: None,
            last_driver_time: None,
            last_offer_time: None,
            offers: GroupMap::new(),
            expirations: HolderExpirations::default(),
            expired_until: None,
            done_until: None,
            requests: GroupMap::new(),
            has_agreed: false,
            leaves_at: None,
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

    /// Number of updates that the node has applied, and what the last one has changed.
    pub(crate) fn applied(&self) -> (u64, &LeaseChanges) {
        (self.applied.0, &self.applied.1)
    }

    /// Time that the node's hybrid clock shows. `physical` as for [`step`](Self::step).
    pub fn time(&self, physical: u64) -> HybridTimestamp {
        self.clock.peek(physical)
    }

    /// Returns the report for the driver. `physical` is the node's physical clock, milliseconds.
    pub fn report(&self, physical: u64) -> NodeReport {
        let common = self.batch_time.map(|_| self.batch.common_expiration());
        NodeReport {
            node: self.incarnation.id,
            sent: self.clock.peek(physical),
            last_driver_time: self.last_driver_time,
            last_offer_time: self.last_offer_time,
            leases: AppliedLeases {
                batch_time: self.batch_time,
                expiration: common.max(self.expirations().max()),
                held_until: self.held_until,
                is_from_watch: true,
            },
            is_leaving: self.leaves_at.is_some(),
            pause: None,
            done_until: self.done_until,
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

    /// Number of these leases. It does not read the rows.
    pub fn served_count(&self, physical: u64) -> u64 {
        let (time, batch) = (self.clock.peek(physical), &self.batch);
        let on_common = batch
            .holders_on_common()
            .map(|(id, counts)| (id, batch.common_expiration(), counts.on_common));
        let valid = on_common
            .chain(batch.own_expirations())
            .filter(|(id, expiration, _)| *id == self.incarnation.id && time < *expiration);
        valid.map(|(.., count)| count as u64).sum()
    }

    fn may_serve(&self, row: &Row, time: HybridTimestamp) -> bool {
        let (holder, _) = self.batch.dictionary().node(row.holder());
        let expiration = row.expiration(self.batch.common_expiration());
        let is_unexpired = time < expiration || bug_enabled(Bug::ServeExpired);
        let is_released = bug_enabled(Bug::EarlyRelease) && !row.is_prolongable();
        row.is_accepted() && holder == self.incarnation.id && is_unexpired && !is_released
    }

    /// Begins a request, if the node may serve its group. Returns the lease. The node is not done with that lease until
    /// [`end_request`](Self::end_request).
    pub fn begin_request(&mut self, group: GroupId, physical: u64) -> Option<Lease> {
        let row = (self.batch.get(group)).filter(|_| self.serves(group, physical))?;
        *self.requests.get_or_insert_with(group, || 0) += 1;
        Some(self.batch.lease(row))
    }

    /// Ends a request. Returns whether Done has waited for requests.
    pub fn end_request(&mut self, group: GroupId) -> bool {
        match self.requests.get_mut(&group) {
            Some(count @ 2..) => *count -= 1,
            _ => {
                self.requests.remove(&group);
            }
        }
        self.expired_until > self.done_until
    }

    /// When [`finish_expired`](Self::finish_expired) must be called next.
    pub fn next_expiration(&self) -> Option<HybridTimestamp> {
        (self
            .expirations()
            .filter(|it| Some(*it) > self.expired_until))
        .min()
    }

    fn expirations(&self) -> impl Iterator<Item = HybridTimestamp> {
        self.expirations.in_batch(&self.batch)
    }

    /// Makes the node **done** with the leases that have expired, unless a request runs under one of them. Returns a new
    /// [`NodeReport::done_until`], which the drivers must get at once. Call it at [`next_expiration`](Self::next_expiration), after
    /// new leases, and after the end of a request.
    pub fn finish_expired(&mut self, physical: u64) -> Option<HybridTimestamp> {
        let time = self.clock.peek(physical);
        let expired = self.expirations().filter(|it| *it <= time).max();
        self.expired_until = expired;
        let expired = expired.filter(|it| Some(*it) > self.done_until)?;
        let common = self.batch.common_expiration();
        let mut in_use = self
            .requests
            .keys()
            .filter_map(|group| self.batch.get(*group));
        if in_use.any(|row| row.expiration(common) <= expired)
            && !bug_enabled(Bug::DoneWhileServing)
        {
            return None;
        }
        // These leases must stay expired if the machine's clock steps back.
        if !bug_enabled(Bug::DoneNotRemembered) {
            self.clock.restore(expired);
        }
        self.done_until = Some(expired);
        self.done_until
    }

    /// Announces the node's end. A lease that it has agreed to may still be stored, so it stays for a tenth of the lease
    /// interval at least.
    pub fn leave(&mut self, physical: u64, lease_interval_ms: u64) {
        let linger_ms = u64::from(self.has_agreed) * lease_interval_ms / 10;
        (self.leaves_at).get_or_insert(self.clock.peek(physical).plus_millis(linger_ms));
    }

    /// Whether the node has announced its end, and is done with all leases.
    pub fn has_left(&self, physical: u64) -> bool {
        self.leaves_at
            .is_some_and(|at| at <= self.clock.peek(physical))
            && self.requests.is_empty()
            && self.expirations().max() <= self.done_until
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
            Input::Prepare(prepare) => {
                self.last_driver_time = self.last_driver_time.max(Some(prepare.sent));
                if !prepare.sent.after(self.clock.peek(physical), self.max_skew) {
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
                    start: self.batch.get(group).map(Row::start),
                    holder: self.incarnation.id,
                    candidate: candidate.filter(|it| *it != self.incarnation.name),
                }));
            }
            Input::Prepared(_) | Input::Resign(..) => {}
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
        (pending.state, self.has_agreed) = (OfferState::Accepted, true);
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

    /// Whether an update is the one that was applied last.
    pub fn is_latest(&self, update: &LeaseUpdate) -> bool {
        (Some(update.time), update.revision) == (self.batch_time, self.revision)
    }

    /// Takes over newer leases. Returns the changes since those that the node has applied last: none if the update is
    /// not newer.
    pub fn apply(&mut self, update: &LeaseUpdate) -> LeaseChanges {
        if !self.is_newer(update) {
            self.has_ignored_update = true;
            return LeaseChanges::default();
        }
        let is_next = (update.previous_revision == self.revision && !self.has_ignored_update)
            || bug_enabled(Bug::MissedRevisionsNotCompared);
        let changes = match is_next {
            true => update.changes.clone(),
            false => diff(&self.batch, &update.batch).into(),
        };
        let id = self.incarnation.id;
        let is_continued =
            is_next && update.batch.common_expiration() >= self.batch.common_expiration();
        let held_until = if is_continued {
            self.latest_lost(changes.of_holder(id).old.iter().copied(), update)
        } else {
            let rows = self.batch.rows().iter();
            let held = rows.filter(|row| row.is_accepted() && self.batch.holder_id(row) == id);
            self.latest_lost(held.map(|row| HeldLease::of_row(row, &self.batch)), update)
        };
        self.held_until = self.held_until.max(held_until);
        self.forget_ended_offers(&changes);
        self.last_driver_time = self.last_driver_time.max(Some(update.time));
        self.revision = update.revision;
        let has_new_rows = !self.batch.shares_rows_with(&update.batch);
        self.batch = update.batch.clone();
        if has_new_rows {
            self.read_own_leases(&changes);
        }
        self.applied = (self.applied.0 + 1, changes.clone());
        (self.batch_time, self.has_ignored_update) = (Some(update.time), false);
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
            let change = changes.first().filter(|it| it.group() == Some(*group));
            change.is_none_or(|change| {
                let new = change.new.as_ref();
                new.is_some_and(|new| (new.start, new.accepted) <= (offer.start, false))
            })
        });
    }

    /// Collects the expirations of the node's leases, and moves the clock to the latest start of a new one: an earlier time
    /// belongs to the previous holder.
    fn read_own_leases(&mut self, changes: &LeaseChanges) {
        let id = self.incarnation.id;
        self.expirations = self.batch.expirations_of(id);
        let latest_start = changes.of_holder(id).new.iter().map(|it| it.start).max();
        if let Some(start) = latest_start.filter(|_| !bug_enabled(Bug::ClockNotMovedToStart)) {
            self.clock.restore(start);
        }
    }

    /// The latest expiration of those of the node's leases that an update removes or shortens. Their successors must start later.
    fn latest_lost(
        &self,
        held: impl Iterator<Item = HeldLease>,
        update: &LeaseUpdate,
    ) -> Option<HybridTimestamp> {
        let lost = held.filter(|lease| {
            let is_kept = |row: &Row| {
                row.is_accepted()
                    && row.start() == lease.start
                    && row.expiration(update.batch.common_expiration()) >= lease.expiration
            };
            !update.batch.get(lease.group).is_some_and(is_kept)
        });
        lost.map(|lease| lease.expiration).max()
    }
}
