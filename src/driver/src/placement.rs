//! The placement driver: a state machine that turns inputs into store requests and offers.
//!
//! Its state is split by lifetime. A `Step` lasts for one input, and a `Leadership` while the
//! driver is active. The other parts last as long as the process.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::{HybridClock, HybridTimestamp};
use leasehold_format::model::ids::{GroupId, NodeId, NodeName};
use leasehold_format::model::lease::{AppliedLeases, LeaseGrantedResponse, NodeReport};
use leasehold_format::model::time::LocalTime;
use leasehold_format::model::topology::{Assignment, Assignments};
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::limits::FixedLimits;
use leasehold_metadata::catalog::members::Availability;
use leasehold_metadata::catalog::rules::Rules;
use leasehold_metadata::catalog::settings::{BalanceConfig, BalancePolicy};
use leasehold_metadata::catalog::storage_policy::{RetentionConfig, StorageFormat};
use leasehold_metadata::catalog::timings::{ReplacedTimings, Timings};
use leasehold_metadata::outages::{DriverState, OutageDetector};
use leasehold_metadata::records::request::{StoreReply, StoreRequest};
use leasehold_metastorage::store::Revision;

use crate::election::{Election, Role};
use crate::injected;
use crate::ledger::lost::EpochConfirmation;
use crate::ledger::waits::TimingsInForce;
use crate::messages::{ClockReadings, DriverEvent, Input, LeaseWait, Output, RequestId};
use crate::moves::balance::Balancer;
use crate::recorder::Recorder;
use crate::roster::Roster;
use crate::roster::health::has_valid_leases;
use crate::step::{ClusterProcesses, Step, UnknownLeases};
use crate::store_link::StoreLink;
use crate::takeover::ReachReport;

/// The settings of a placement driver, and what it must know about its cluster. There is no
/// default, because the safety rules depend on these values.
#[derive(Clone, Copy, Debug)]
pub struct PlacementConfig {
    /// The timings of the lease protocol. They must be valid.
    pub timings: Timings,
    /// The rules of the cluster's model. They decide whether the driver waits for leases that the
    /// store may have lost.
    pub rules: Rules,
    /// Which leases move for balance.
    pub balance: BalanceConfig,
    /// How long history is kept.
    pub retention: RetentionConfig,
    /// How many leases are offered and moved at a time, and how many outages are kept.
    pub limits: FixedLimits,
    /// Time until a silent node leaves the topology. The timelines of outages name it.
    pub detection: Duration,
    /// Number of nodes in the cluster record, whether they are up or not.
    pub nodes: usize,
    /// Whether other drivers may use the store.
    pub has_other_drivers: bool,
    /// The longest lease interval of an earlier generation whose leases may still be valid.
    pub earlier_lease: Option<Duration>,
    /// The longer timings that the cluster record has kept.
    pub replaced_timings: Option<ReplacedTimings>,
}

/// A placement driver. Any node can run one; the store accepts writes of at most one at a time.
///
/// The owner passes each input to [`step`](Self::step) and carries out the outputs.
/// tests/driver/harness.rs shows how.
#[derive(Debug)]
pub struct PlacementDriver {
    in_force: TimingsInForce,
    config: PlacementConfig,
    format: StorageFormat,
    /// Whether the cluster has not run before, so that no node can hold a lease.
    is_new_cluster: bool,
    /// The clocks at the last step.
    clocks: ClockReadings,
    clock: HybridClock,
    election: Election,
    roster: Roster,
    store: StoreLink,
    recorder: Recorder,
}

impl PlacementDriver {
    /// Creates a driver. It can become active only after
    /// [`set_may_take_over`](Self::set_may_take_over).
    pub fn new(config: PlacementConfig, format: StorageFormat) -> Self {
        let mut driver = Self {
            in_force: TimingsInForce::new(config.timings),
            config,
            format,
            is_new_cluster: false,
            clocks: ClockReadings::default(),
            clock: HybridClock::new(config.timings.max_skew),
            election: Election::default(),
            roster: Roster::default(),
            store: StoreLink::default(),
            recorder: Recorder::new(config.timings, config.retention),
        };
        driver.configure_recorder();
        driver
    }

    /// Sets the assignments of all groups. Call it before [`Input::Start`].
    pub fn set_assignments(&mut self, assignments: Arc<Assignments>) {
        self.roster.assignments = assignments;
    }

    /// The replicas of all groups, as far as the driver has applied their changes.
    pub(crate) fn assignments(&self) -> &Assignments {
        &self.roster.assignments
    }

    /// Sets whether more changes of replicas will follow. Meanwhile no move begins for a drain or
    /// for even shares.
    pub(crate) fn set_replica_scan_running(&mut self, is_running: bool) {
        self.roster.has_outdated_replicas = is_running;
    }

    /// Changes the settings, in any role. An active driver takes the timings when it has stored a
    /// batch for them.
    pub fn reconfigure(&mut self, config: PlacementConfig) {
        let is_balance_changed = config.balance != self.config.balance;
        self.config = config;
        self.in_force.request(config.timings);
        self.configure_recorder();
        if is_balance_changed && let Some(leadership) = self.election.leadership_mut() {
            leadership.moves.by_load = Balancer::new(config.balance);
            leadership.moves.by_share.recheck();
        }
    }

    fn configure_recorder(&mut self) {
        self.recorder.outages.evidence.rules = self.config.rules;
        self.recorder.outages.evidence.detection = Some(self.config.detection);
        self.recorder.retention.config = self.config.retention;
    }

    /// The timings in force. After a change they differ from the settings for some time. Ticks must
    /// follow these.
    pub fn timings(&self) -> Timings {
        self.in_force.timings(self.role().is_active())
    }

    /// See [`TimingsInForce::tolerated_lag`].
    pub(crate) fn tolerated_lag(&self) -> Duration {
        self.in_force.tolerated_lag()
    }

    /// The time between two ticks. It is cheaper to get than all [`timings`](Self::timings).
    pub fn tick_interval(&self) -> Duration {
        self.in_force.tick_interval()
    }

    /// The longest lease interval that a valid lease can have.
    pub fn longest_lease(&self) -> Duration {
        self.in_force.waits().lease_interval
    }

    /// Sets whether the cluster has not run before. That ends when this driver becomes active.
    pub(crate) fn set_new_cluster(&mut self, is_new: bool) {
        self.is_new_cluster = is_new;
    }

    /// See [`Driver::distrust_until`](crate::Driver::distrust_until).
    pub(crate) fn distrust_until(&mut self, node: NodeName, time: LocalTime) {
        self.roster.health.distrust_until(node, time);
    }

    /// Lets the first takeover skip the wait for heartbeats.
    pub(crate) fn take_over_at_once(&mut self) {
        self.election.takeover.has_previous_ended = true;
    }

    /// Sets the number by which this driver tells its takeovers from those of others.
    pub fn set_nonce(&mut self, nonce: NonZeroU64) {
        self.election.takeover.nonce = self.config.has_other_drivers.then_some(nonce);
    }

    /// Sets whether the driver may become active, which it must not with a wrong clock. An active
    /// driver stays so.
    pub fn set_may_take_over(&mut self, may_take_over: bool) {
        self.election.takeover.is_allowed = may_take_over;
    }

    /// While the driver is active: its term, and the stored leases with their revision and their
    /// time.
    pub fn stored_leases(&self) -> Option<(u64, Revision, HybridTimestamp, &LeaseBatch)> {
        let ledger = &self.election.leadership()?.leases.ledger;
        let term = ledger.lost().term;
        let time = ledger.own().batch_time;
        Some((term, ledger.revision(), time, ledger.stored().batch()))
    }

    /// Records that a node is up which sends no [`NodeReport`].
    pub(crate) fn record_heartbeat(&mut self, node: NodeId, leases: &AppliedLeases) {
        self.recorder
            .outages
            .evidence
            .record_applied(node, leases, self.clocks.physical);
        self.roster
            .health
            .record_progress(node, Some(true), self.clocks.monotonic);
    }

    /// Records the leases of a node whose round trip is too long to know the time. Only expired
    /// ones count.
    pub(crate) fn record_leases_without_time(&mut self, node: NodeId, leases: &AppliedLeases) {
        let time = self.clock.peek(self.clocks.physical);
        let renewals = self
            .election
            .leadership()
            .and_then(|leadership| leadership.renewals(time, &self.timings()));
        if has_valid_leases(leases, time, renewals, &longest(&self.in_force)) == Some(false) {
            self.roster
                .health
                .record_progress(node, Some(false), self.clocks.monotonic);
        }
    }

    /// Whether a node is up, and has reported that its service is down.
    pub(crate) fn is_service_down(&self, node: NodeId) -> bool {
        self.roster.health.is_service_down(node)
    }

    /// Whether a node can take leases: it is up, is not draining, and neither its clock, its
    /// connection nor its service keeps it from serving. A standby knows that too.
    pub fn can_take_leases(&self, node: &str) -> bool {
        self.roster.can_take_leases(node)
    }

    /// Whether a node is up, and whether it [can take leases](Self::can_take_leases).
    pub(crate) fn availability(&self, node: &str) -> Availability {
        if self.can_take_leases(node) {
            Availability::TakesLeases
        } else if self.roster.up.id_of(node).is_some() {
            Availability::Up
        } else {
            Availability::Down
        }
    }

    /// The driver's role.
    pub fn role(&self) -> Role {
        self.election.role()
    }

    /// Number of assigned groups without a candidate at the last tick.
    pub fn groups_without_candidate(&self) -> usize {
        self.election
            .leadership()
            .map_or(0, |leadership| leadership.without_candidate)
    }

    /// The groups whose lease a draining node keeps, because no other node can take it. Only the
    /// active driver knows them.
    pub fn kept_by(&self, node: &str) -> &[GroupId] {
        self.election
            .leadership()
            .map_or(&[], |leadership| leadership.moves.by_share.kept_by(node))
    }

    /// Time until leases move for even shares to a node that has returned. Only the active driver
    /// knows it.
    pub fn trusted_in(&self, node: &str) -> Option<Duration> {
        let is_known = self.role().is_active() && self.roster.up.id_of(node).is_some();
        let trusted_at = self.roster.health.trusted_at(node, &self.timings());
        let left = trusted_at - self.clocks.monotonic;
        (is_known && self.has_even_shares() && !left.is_zero()).then_some(left)
    }

    /// Whether the driver is active, and no longer waits for leases that the store may have lost.
    pub(crate) fn knows_all_leases(&self) -> bool {
        self.election
            .leadership()
            .is_some_and(|leadership| !leadership.is_waiting())
    }

    /// Whether all leases of these timings have expired. Only the active driver can know that.
    pub(crate) fn has_outlasted(&self, replaced: ReplacedTimings) -> bool {
        self.knows_all_leases() && self.in_force.has_outlasted(replaced)
    }

    /// Whether the active driver has stored no write since its machine may have been frozen.
    pub(crate) fn has_unmeasured_time(&self) -> bool {
        self.election
            .leadership()
            .is_some_and(|leadership| !leadership.leases.ledger.lost().unmeasured.is_zero())
    }

    /// Whether the driver is active, but has stored nothing for so long that another driver may
    /// have taken over and granted leases.
    pub(crate) fn may_be_replaced(&self) -> bool {
        let Some(leadership) = self.election.leadership() else {
            return false;
        };
        let lost = leadership.leases.ledger.lost();
        self.config.has_other_drivers
            && self.config.rules.waits_for_lost_leases
            && lost.has_long_gap(self.clocks.monotonic, &self.timings())
    }

    /// Lets the timestamps of a standby follow its clock, which has been set back. Like a driver
    /// that has restarted, it learns the stored times again when it takes over.
    ///
    /// A replaced driver can have issued later timestamps than any stored one, if its successor was
    /// frozen. Its next takeover would store such a time, and all leases would expire at once
    /// (`former-driver-keeps-later-time.toml`).
    pub(crate) fn on_clock_set_back(&mut self) {
        inject!(UnstoredTimeKept, return);
        // A pending takeover already has its timestamp, and the batches after it need later ones.
        if self.role() == Role::Standby && self.store.undecided_since().is_none() {
            self.clock = HybridClock::new(self.timings().max_skew);
        }
    }

    /// Whether a node certainly holds no lease. Only the active driver can know that.
    pub fn holds_no_lease(&self, node: &NodeName) -> bool {
        self.election.leadership().is_some_and(|leadership| {
            let batch = leadership.leases.batch();
            !leadership.is_waiting()
                && batch
                    .lease_counts()
                    .all(|(holder, _)| batch.dictionary().name(holder.name) != node)
                && !leadership.writer.has_pending_lease_of(node)
        })
    }

    /// The active driver's wait for leases that the store may have lost.
    pub fn lease_wait(&self) -> Option<LeaseWait> {
        self.election
            .leadership()?
            .lease_wait(self.clocks.monotonic)
    }

    /// The write from which the active driver measures a gap.
    pub fn epoch_confirmation(&self) -> Option<EpochConfirmation> {
        Some(
            self.election
                .leadership()?
                .leases
                .ledger
                .lost()
                .confirmation,
        )
    }

    /// Number of negotiations about new leases.
    pub fn negotiation_count(&self) -> usize {
        self.election
            .leadership()
            .map_or(0, |leadership| leadership.offers.negotiations.len())
    }

    /// Handles one input and appends the outputs to `out`.
    pub fn step(&mut self, clocks: ClockReadings, input: Input, out: &mut Vec<Output>) {
        self.clocks = clocks;
        let tick = self.tick_interval();
        let config = &self.config;
        let stores_waits = self.role().is_active() && config.rules.waits_for_lost_leases;
        self.in_force.advance(clocks.monotonic, stores_waits);
        self.in_force
            .follow_record(config.replaced_timings, clocks.monotonic);
        let timings = self.timings();
        self.clock.set_max_skew(timings.max_skew);
        self.recorder.outages.evidence.timings = longest(&self.in_force);
        let step = Step {
            now: clocks.monotonic,
            physical: clocks.physical,
            has_even_shares: self.has_even_shares(),
            clock: &mut self.clock,
            timings,
            detection: config.detection,
            in_force: &mut self.in_force,
            rules: config.rules,
            balance: &config.balance,
            limits: &config.limits,
            format: &mut self.format,
            processes: ClusterProcesses {
                nodes: config.nodes,
                has_other_drivers: config.has_other_drivers,
            },
            unknown_leases: UnknownLeases {
                is_new_cluster: self.is_new_cluster,
                earlier_lease: config.earlier_lease,
            },
            store: &mut self.store,
            recorder: &mut self.recorder,
            outputs: out,
        };
        let mut dispatcher = Dispatcher {
            election: &mut self.election,
            roster: &mut self.roster,
            step,
        };
        dispatcher.handle(input);
        dispatcher.store_outages();
        self.is_new_cluster &= !self.role().is_active();
        if self.tick_interval() != tick {
            self.roster.health.reset_ticks();
            self.recorder.ticked_at = None;
        }
    }

    fn has_even_shares(&self) -> bool {
        self.config.balance.by == BalancePolicy::Count && self.config.rules.hands_over_leases
    }
}

/// The timings by which to judge leases that may be from before a change.
fn longest(in_force: &TimingsInForce) -> Timings {
    Timings {
        lease_interval: in_force.waits().lease_interval,
        ..in_force.timings(false)
    }
}

/// Passes one input to the parts that it concerns.
struct Dispatcher<'a> {
    election: &'a mut Election,
    roster: &'a mut Roster,
    step: Step<'a>,
}

impl Dispatcher<'_> {
    fn handle(&mut self, input: Input) {
        let roster = &mut *self.roster;
        let step = &mut self.step;
        match (input, self.election.leadership_mut()) {
            (Input::Start, _) => step.send(StoreRequest::Read),
            (Input::Tick, _) => self.on_tick(),
            (Input::ClockJumped(length), _) => self.election.on_clock_jump(length, roster, step),
            (Input::Reply(_, StoreReply::Expired(Some(revision))), Some(_)) => {
                step.send_once(StoreRequest::Compact(revision));
            }
            (Input::Reply(id, reply), _) => self.on_reply(id, reply),
            (
                Input::Observed {
                    epoch,
                    heartbeat,
                    reached_nodes,
                    waits,
                },
                _,
            ) => {
                if let Some(nodes) = reached_nodes {
                    self.election.takeover.reached_by_active = Some(ReachReport {
                        nodes,
                        seen_at: step.now,
                    });
                }
                self.election.observe(epoch, heartbeat, step);
                if let (Some(waits), None) = (waits, self.election.leadership()) {
                    step.in_force.on_watched(waits);
                }
            }
            (Input::Topology(up), _) => {
                self.change_roster(|roster, step| roster.set_topology(*up, step));
            }
            (Input::Assignments(changes), _) => self.on_assignments(changes),
            (Input::Draining(nodes), leadership) => {
                if let Some(leadership) = leadership {
                    let is_new =
                        |name: &NodeName| nodes.contains(name) && !roster.draining.contains(name);
                    leadership.moves.handovers.remove_successors(is_new);
                    leadership.moves.by_share.recheck();
                }
                roster.draining = nodes;
            }
            (Input::Answers(answers), _) => {
                for answer in answers.iter() {
                    self.on_answer(answer);
                }
            }
            (Input::ServiceDown(node, is_down), _) => {
                self.change_roster(|roster, step| roster.set_service_down(node, is_down, step));
            }
            (Input::NodeReport(report), _) => self.on_node_report(&report),
            (Input::SetStorageFormat(format), leadership) => {
                *step.format = format;
                if let Some(leadership) = leadership {
                    leadership.writer.snapshot_requested = true;
                }
            }
            (_, None) => {}
            (Input::KeysDeleted, Some(leadership)) => leadership.writer.snapshot_requested = true,
            (Input::Ready(ready), Some(leadership)) => {
                let is_new = leadership.moves.handovers.record_ready(&ready);
                if leadership.moves.handovers.are_more_choices_due() {
                    leadership
                        .moves
                        .prepare_more(&leadership.leases, roster, step);
                } else if is_new {
                    leadership.renew_soon(roster, step);
                }
            }
            (Input::Load(report), Some(leadership)) => {
                leadership.moves.by_load.record(step.now, report);
            }
            (Input::StopProlongation(stop), Some(leadership)) => {
                leadership.on_stop(stop, roster, step);
            }
        }
    }

    fn change_roster(&mut self, change: impl FnOnce(&mut Roster, &mut Step<'_>) -> bool) {
        if change(self.roster, &mut self.step)
            && let Some(leadership) = self.election.leadership_mut()
        {
            leadership.leases.recheck_all(self.roster);
        }
    }

    fn on_tick(&mut self) {
        self.detect_outages();
        let step = &mut self.step;
        let is_active = self.election.role().is_active();
        let max_pause = if step.rules.sends_previous_batch {
            step.timings.tick
        } else {
            step.timings.due_within()
        };
        step.store.resend_due(step.now, max_pause, step.outputs);
        self.roster.leaving.retain(|_, gone_at| step.now < *gone_at);
        self.change_roster(Roster::expire_wrong_clocks);
        self.change_roster(|roster, step| roster.update_stalled(is_active, step));
        self.election.on_tick(self.roster, &mut self.step);
    }

    fn on_reply(&mut self, id: RequestId, reply: StoreReply) {
        let step = &mut self.step;
        inject!(UnknownOutcomeAsCommitted, let reply = injected::assume_committed(id, reply, step));
        inject!(UpdateDropped, let reply = injected::keep_own_batch(id, reply, step));
        inject!(LateReplyDropped, injected::send_again(id, &reply, step));
        if step.recorder.has_sent(id, step.store) {
            let time = step.cluster_time();
            step.recorder
                .on_reply(id, reply, time, step.limits, step.store, step.outputs);
        } else {
            self.election.on_reply(id, reply, self.roster, step);
        }
    }

    fn on_assignments(&mut self, changes: Vec<(GroupId, Option<Assignment>)>) {
        let assignments = Arc::make_mut(&mut self.roster.assignments);
        let groups: Vec<_> = changes.iter().map(|(group, _)| *group).collect();
        for (group, change) in changes {
            match change {
                Some(assignment) => assignments.insert(group, assignment),
                None => assignments.remove(&group),
            };
        }
        if let Some(leadership) = self.election.leadership_mut() {
            leadership.leases.recheck(&groups, self.roster);
            leadership
                .leases
                .end_misplaced(self.step.limits.wave_moves, self.roster);
            leadership.moves.by_share.recheck();
            self.step.recorder.outages.recheck();
        }
    }

    fn on_answer(&mut self, answer: &LeaseGrantedResponse) {
        let step = &mut self.step;
        // The answer does not move the hybrid clock. A node's estimate can be ahead of all drivers,
        // and the leases of other nodes would expire too early on that clock.
        if answer.sent.time() > step.physical + step.timings.max_skew {
            // The node counts as one that has declined: the next tick grants the lease to another.
            let ahead = answer.sent.time().signed_duration_since(step.physical);
            return self
                .change_roster(|roster, step| roster.on_wrong_clock(answer.node, ahead, step));
        }
        inject!(AnswerPullsClock, step.clock.restore(answer.sent));
        if let Some(leadership) = self.election.leadership_mut()
            && leadership.offers.on_answer(answer, step)
        {
            leadership.renew_between_ticks(self.roster, step);
        }
    }

    fn on_node_report(&mut self, report: &NodeReport) {
        let roster = &mut *self.roster;
        let step = &mut self.step;
        let renewals = self.election.leadership_mut().and_then(|leadership| {
            leadership.on_done(report, roster, step);
            leadership.renewals(step.time(), &step.timings)
        });
        let is_valid = has_valid_leases(
            &report.leases,
            report.sent,
            renewals,
            &longest(step.in_force),
        );
        roster
            .health
            .record_progress(report.node, is_valid, step.now);
        if report.is_leaving && is_valid != Some(false) {
            roster
                .leaving
                .insert(report.node, step.now + step.detection);
        }
        if let Some(leadership) = self.election.leadership_mut() {
            leadership.on_leases(report, roster, step);
        }
        self.change_roster(|roster, step| roster.check_clock(report, step));
        let step = &mut self.step;
        match self.election.leadership() {
            Some(leadership) => {
                leadership.with_outages(self.roster, step, |outages, time, groups| {
                    outages.on_report(report, time, Some(groups));
                });
            }
            None => step
                .recorder
                .outages
                .on_report(report, step.cluster_time(), None),
        }
    }

    /// Records what the driver has done since the last tick, and finds the outages that have begun
    /// or ended.
    fn detect_outages(&mut self) {
        let step = &mut self.step;
        let leadership = self.election.leadership();
        let unstored_since = leadership.and_then(|leadership| leadership.writer.unstored_since());
        let state = match unstored_since.or(step.store.undecided_since()) {
            Some(since) if step.store.is_refused => (DriverState::RefusedByStore, since),
            Some(since) => (DriverState::WaitsForStore, since),
            None if leadership.is_some() => (DriverState::Working, step.now),
            None => (DriverState::Inactive, step.now),
        };
        if step
            .recorder
            .tick(step.now, step.cluster_time(), step.timings.tick, state)
            && let Some(leadership) = leadership
        {
            leadership.with_outages(self.roster, step, OutageDetector::update);
            step.recorder
                .check_store(step.now, step.store, step.outputs);
        }
    }

    /// Reports open outages, and stores the changed ones.
    fn store_outages(&mut self) {
        let step = &mut self.step;
        for record in step.recorder.outages.log.take_open_changes() {
            step.emit(DriverEvent::Outage(record));
        }
        if let Some(leadership) = self.election.leadership()
            && let Some(write) =
                step.recorder
                    .next_write(leadership.epoch(), step.cluster_time(), step.store)
        {
            step.send(write);
        }
    }
}
