//! The placement driver is the part of a driver process that decides about leases. It is a state
//! machine that turns ticks, replies of the store and messages of nodes into store requests and
//! offers. It knows nothing of connections, which [`Driver`](crate::Driver) adds.
//!
//! This file owns the state, answers questions about it, and passes each input to the part that
//! handles it. The state is split by lifetime. A `Step` lasts for one input, and a `Leadership`
//! while the driver is active. The other parts last as long as the process, for example the
//! `Roster`, which knows the nodes and their replicas.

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
use leasehold_metadata::outages::{DriverActivity, OutageDetector};
use leasehold_metadata::records::request::{Epoch, StoreReply, StoreRequest};
use leasehold_metastorage::store::Revision;

use crate::election::{Election, Role};
use crate::injected;
use crate::leadership::Leadership;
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
    /// The timings of the lease protocol. They must pass [`Timings::validate`], because the driver
    /// does not check them.
    pub timings: Timings,
    /// The rules of the cluster's model. They decide whether the driver waits for leases that the
    /// store may have lost.
    pub rules: Rules,
    /// Whether leases are balanced by count, by load or not at all, and the limits for moving
    /// them.
    pub balance: BalanceConfig,
    /// How long old batches and size records stay in the store before the driver deletes or merges
    /// them.
    pub retention: RetentionConfig,
    /// How many leases are offered and moved at a time, and how many outages are kept.
    pub limits: FixedLimits,
    /// How long a node must be silent before it counts as down. The caller detects silent nodes,
    /// and reports them with [`Input::Topology`]. The placement driver only uses this time to
    /// explain outages, and to estimate when a node that has announced its stop is gone.
    pub detection: Duration,
    /// Number of nodes in the cluster record, whether they are up or not.
    pub nodes: usize,
    /// Whether the cluster has other drivers on the same store. If so, this driver sends frequent
    /// heartbeats, and holds back new leases whenever another driver could have taken over
    /// unnoticed.
    pub has_other_drivers: bool,
    /// The longest lease interval of the cluster's previous generation, while nodes can still hold
    /// leases from it. A driver that becomes active waits until those leases have expired.
    pub earlier_lease: Option<Duration>,
    /// The previous lease interval and maximum skew, if one of them was lowered and leases with
    /// the old values may still be valid. They come from the cluster record.
    pub replaced_timings: Option<ReplacedTimings>,
}

/// The state machine that grants, renews and moves leases. Several placement drivers can share one
/// store, which accepts the writes of only one of them at a time.
///
/// The caller passes each input to [`step`](Self::step) and carries out the outputs.
/// `tests/driver/harness.rs` shows how.
#[derive(Debug)]
pub struct PlacementDriver {
    /// The timings that apply at the moment. After an operator has changed the timings, these
    /// differ from the ones in `config` for some time.
    in_force: TimingsInForce,
    config: PlacementConfig,
    format: StorageFormat,
    /// Whether the cluster has not run before, so that no node can hold a lease.
    is_new_cluster: bool,
    /// The clock readings of the last step. Methods that are called between two steps use them as
    /// the present time.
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

    /// Sets which nodes have a replica of each group. Call it before [`Input::Start`]. Later
    /// changes are passed as [`Input::Assignments`].
    pub fn set_assignments(&mut self, assignments: Arc<Assignments>) {
        self.roster.assignments = assignments;
    }

    /// The replicas of all groups. After a change of the nodes, some groups can still have their
    /// old replicas here, because the new ones are computed over several steps.
    pub(crate) fn assignments(&self) -> &Assignments {
        &self.roster.assignments
    }

    /// Sets whether the driver is still computing new replicas for some groups. Until it has
    /// finished, it starts no moves of leases for a drain or for balance by count.
    pub(crate) fn set_replica_scan_running(&mut self, is_running: bool) {
        self.roster.has_outdated_replicas = is_running;
    }

    /// Changes the settings, whether the driver is active or not. An active driver first stores new
    /// timings with a batch, and only then uses them. So a driver that takes over later knows how
    /// long the existing leases can last.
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

    /// The timings that the driver uses at the moment. After [`reconfigure`](Self::reconfigure), it
    /// can take some time until they equal the new settings. The caller must pass [`Input::Tick`]
    /// at the tick interval of these timings.
    pub fn timings(&self) -> Timings {
        self.in_force.timings(self.role().is_active())
    }

    /// The largest lag of the driver's clock that is harmless, for example after its machine was
    /// frozen. With a larger lag, the driver distrusts its clock. The value is the maximum skew.
    /// While that setting is being changed, it is the smaller of the driver's own value and the
    /// stored one.
    pub(crate) fn tolerated_lag(&self) -> Duration {
        self.in_force.tolerated_lag()
    }

    /// The time between two ticks. It is cheaper to get than all [`timings`](Self::timings).
    pub fn tick_interval(&self) -> Duration {
        self.in_force.tick_interval()
    }

    /// The longest lease interval that a valid lease can have. After the interval was shortened,
    /// this stays the old value until the old leases have expired.
    pub fn longest_lease(&self) -> Duration {
        self.in_force.waits().lease_interval
    }

    /// Sets whether the cluster has never had an active driver. The flag is cleared when this
    /// driver becomes active.
    pub(crate) fn set_new_cluster(&mut self, is_new: bool) {
        self.is_new_cluster = is_new;
    }

    /// Until `time`, no lease moves to `node` just to give all nodes equally many leases. Call it
    /// for a node that has failed recently.
    pub(crate) fn distrust_until(&mut self, node: NodeName, time: LocalTime) {
        self.roster.health.distrust_until(node, time);
    }

    /// Lets this driver take over without first waiting for the previous driver's heartbeats to
    /// time out. It applies only to the first attempt.
    pub(crate) fn take_over_at_once(&mut self) {
        self.election.takeover.has_previous_ended = true;
    }

    /// Sets a number that is unique to this process. It is stored with each takeover, so that the
    /// driver can tell its own takeover from that of another driver in the same millisecond.
    pub fn set_nonce(&mut self, nonce: NonZeroU64) {
        self.election.takeover.nonce = self.config.has_other_drivers.then_some(nonce);
    }

    /// Allows or forbids the driver to become active. The caller must forbid it while the driver's
    /// clock is wrong. This has no effect on a driver that is already active.
    pub fn set_may_take_over(&mut self, may_take_over: bool) {
        self.election.takeover.is_allowed = may_take_over;
    }

    /// Returns the driver's term, and the revision, the timestamp and the leases of the last stored
    /// batch. `None` unless the driver is active.
    pub fn stored_leases(&self) -> Option<(u64, Revision, HybridTimestamp, &LeaseBatch)> {
        let ledger = &self.election.leadership()?.leases.ledger;
        let term = ledger.lost().term;
        let time = ledger.own().batch_time;
        Some((term, ledger.revision(), time, ledger.stored().batch()))
    }

    /// Records a node's heartbeat that can't be handled as a full [`NodeReport`], because the
    /// driver is not sure of its own clock. The node counts as reachable and healthy.
    pub(crate) fn record_heartbeat(&mut self, node: NodeId, leases: &AppliedLeases) {
        self.recorder
            .outages
            .evidence
            .record_applied(node, leases, self.clocks.physical);
        self.roster
            .health
            .record_progress(node, Some(true), self.clocks.monotonic);
    }

    /// Handles the heartbeat of a node that does not know cluster time, because its messages take
    /// too long for it to measure the driver's clock.
    ///
    /// If the node's leases have expired on the driver's clock, the driver records that renewals
    /// don't reach the node. But valid leases are not recorded as a sign that the node is healthy,
    /// because a node that doesn't know the time can't serve even those.
    pub(crate) fn record_leases_without_time(&mut self, node: NodeId, leases: &AppliedLeases) {
        let time = self.clock.peek(self.clocks.physical);
        let renewals = self
            .election
            .leadership()
            .and_then(|leadership| leadership.renewals(time, &self.timings()));
        if has_valid_leases(
            leases,
            time,
            renewals,
            &timings_with_longest_lease(&self.in_force),
        ) == Some(false)
        {
            self.roster
                .health
                .record_progress(node, Some(false), self.clocks.monotonic);
        }
    }

    /// Whether a node is up, but has reported that the application behind it fails its health
    /// checks.
    pub(crate) fn is_service_down(&self, node: NodeId) -> bool {
        self.roster.health.is_service_down(node)
    }

    /// Whether a node can take leases: it is up and not draining, its clock is right, the driver's
    /// messages reach it, and the application behind it passes its health checks. A standby can
    /// answer this too.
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

    /// Whether the driver is active, a standby, or between these roles.
    pub fn role(&self) -> Role {
        self.election.role()
    }

    /// The number of groups for which no node could take a lease at the last tick, for example
    /// because all their replicas are down. It is 0 unless the driver is active.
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

    /// How much longer the driver waits before it moves leases back to a node that has returned
    /// after a failure or a stop. The delay applies only to the moves that give all nodes equally
    /// many leases. `None` if there is no such delay, or if this driver is not active.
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

    /// Whether all leases have expired that were granted or renewed with the `replaced` timings,
    /// which an operator has lowered since. The cluster record then no longer needs to list those
    /// timings. It is false unless the driver is active.
    pub(crate) fn has_outlasted(&self, replaced: ReplacedTimings) -> bool {
        self.knows_all_leases() && self.in_force.has_outlasted(replaced)
    }

    /// The driver's epoch, if it is active.
    pub(crate) fn active_epoch(&self) -> Option<Epoch> {
        self.election.leadership().map(Leadership::epoch)
    }

    /// Whether the driver is active, suspects that its machine was frozen, and has not stored a
    /// write since. Its clock may then be behind, and another driver may have replaced it.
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

    /// Tells the outage detector that the machine may have been frozen, so that cluster time has
    /// stood still.
    pub(crate) fn record_possible_freeze(&mut self) {
        self.recorder.outages.evidence.record_possible_freeze();
    }

    /// Resets the hybrid clock of a standby that has set its clock back to match cluster time.
    /// Without the reset, the hybrid clock would keep its later time, because it never goes back.
    /// The standby reads the stored timestamps again when it takes over.
    ///
    /// This matters for a driver that was active before, and has been replaced. Cluster time
    /// follows the clock of the active driver, so it stands still while that driver's machine is
    /// frozen. It can then be far behind the timestamps that the replaced driver has issued.
    /// Without the reset, the replaced driver would store such a timestamp at its next takeover,
    /// and all leases would expire at once. See the scenario `former-driver-keeps-later-time`.
    pub(crate) fn on_clock_set_back(&mut self) {
        inject!(UnstoredTimeKept, return);
        // The hybrid clock is not reset while a request such as a takeover is pending. The takeover
        // already has its timestamp, and the batches after it need later ones.
        if self.role() == Role::Standby && self.store.role_request_sent_at().is_none() {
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

    /// Why the active driver holds back new leases, and for how long. `None` if it does not, or if
    /// this driver is not active.
    pub fn lease_wait(&self) -> Option<LeaseWait> {
        self.election
            .leadership()?
            .lease_wait(self.clocks.monotonic)
    }

    /// When the active driver sent the last write that the store has acknowledged, and when the
    /// acknowledgement arrived. From these times, the driver decides whether a standby could have
    /// taken over since. They are public so that the simulator's checker can verify them. `None`
    /// unless the driver is active.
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

    /// The number of leases that the driver has offered but not published yet. It is 0 unless the
    /// driver is active.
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
        self.recorder.outages.evidence.timings = timings_with_longest_lease(&self.in_force);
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
        // The tick interval has changed. The driver counts in ticks how long each node has been
        // silent, and it takes a late tick for a pause of its own process. Both would be misjudged
        // with the new interval, so both measurements start again. The test
        // `new_timings_take_effect_and_interrupt_nothing` reaches this.
        if self.tick_interval() != tick {
            self.roster.health.reset_ticks();
            self.recorder.ticked_at = None;
        }
    }

    fn has_even_shares(&self) -> bool {
        self.config.balance.by == BalancePolicy::Count && self.config.rules.hands_over_leases
    }
}

/// The current timings, but with the longest lease interval that a valid lease can have. The driver
/// uses them to check the leases that a node reports, because those leases can be from before an
/// operator shortened the interval.
fn timings_with_longest_lease(in_force: &TimingsInForce) -> Timings {
    Timings {
        lease_interval: in_force.waits().lease_interval,
        ..in_force.timings(false)
    }
}

/// Borrows the parts of a [`PlacementDriver`] for one step, and passes the input to those parts
/// that must handle it.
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
            // The driver has asked the store which revisions are older than the retention time for
            // batches. It now requests a history compaction, which deletes them.
            (Input::Reply(_, StoreReply::Expired(Some(revision)), _), Some(_)) => {
                step.send_once(StoreRequest::Compact(revision));
            }
            (Input::Reply(id, reply, reconnects), _) => {
                step.store.record_reconnects(reconnects);
                self.on_reply(id, reply);
            }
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
            // The remaining inputs matter only to the active driver.
            (_, None) => {}
            // Keys with lease data were deleted or damaged in the store. So the next tick writes a
            // snapshot. That write either replaces these keys, or fails with a conflict whose reply
            // shows what the store has lost. See the test `deleted_epoch_interrupts_no_partition`.
            (Input::KeysDeleted, Some(leadership)) => leadership.writer.snapshot_requested = true,
            (Input::Ready(ready), Some(leadership)) => {
                let is_new = leadership.moves.handovers.record_ready(&ready);
                if leadership.moves.handovers.are_more_choices_due() {
                    leadership
                        .moves
                        .prepare_more(&leadership.leases, roster, step);
                } else if is_new {
                    leadership.write_soon(roster, step);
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

    /// Applies a change to the driver's view of the nodes. If `change` returns true, a node may
    /// have become fit or unfit to hold leases, so all leases are checked again.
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
        // Ignite's driver sends a pending write again at each tick. In leasehold, the pauses
        // between the copies grow up to half the lease interval.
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
        // The driver compares the answer's timestamp with its own clock, but never advances its
        // hybrid clock to it, because a node's estimate of the time can be ahead of all drivers.
        // With that later time, the driver would take the leases of other nodes for expired, and
        // would replace them while those nodes still serve.
        if answer.sent.time() > step.physical + step.timings.max_skew {
            // The node's clock is too far ahead, so its answer is ignored, and the next tick grants
            // the lease to another node. See the test
            // `acceptance_from_a_node_with_a_wrong_clock_counts_as_declined`.
            let ahead = answer.sent.time().signed_duration_since(step.physical);
            return self
                .change_roster(|roster, step| roster.on_wrong_clock(answer.node, ahead, step));
        }
        inject!(AnswerPullsClock, step.clock.restore(answer.sent));
        if let Some(leadership) = self.election.leadership_mut()
            && leadership.offers.on_answer(answer, step)
        {
            leadership.write_between_ticks(self.roster, step);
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
            &timings_with_longest_lease(step.in_force),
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

    /// Finds the outages that have begun or ended since the last tick. It first records whether the
    /// driver is working or waiting for the store, so that the outage log can name a slow or full
    /// store as the cause.
    fn detect_outages(&mut self) {
        let step = &mut self.step;
        let leadership = self.election.leadership();
        let unstored_since = leadership.and_then(|leadership| leadership.writer.unstored_since());
        let state = match unstored_since.or(step.store.role_request_sent_at()) {
            Some(since) if step.store.is_refused => (DriverActivity::RefusedByStore, since),
            Some(since) => (DriverActivity::WaitsForStore, since),
            None if leadership.is_some() => (DriverActivity::Working, step.now),
            None => (DriverActivity::Inactive, step.now),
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

    /// Emits an event for each ongoing outage that has changed. The active driver also writes the
    /// changed outage records to the store.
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
