//! Follows the injected faults, and works out which outages they explain.
//!
//! The `Checker` passes each event of the simulation to the [`FaultModel`], which works in two
//! steps:
//!
//! 1. It turns each start and end of an injected fault into a [`FaultEvent`]. What a process does
//!    or believes is never such an event, so a bug can't justify its own outage.
//! 2. The table in `fault_table.rs` gives that event a budget, and says whether it may
//!    **interrupt** a served partition or only **delay** one that is waiting for a lease anyway.
//!    The result is an *allowance*: the deadlines until which outages may start and last, for the
//!    partitions of one node or for the whole cluster.
//!
//! The model reports no violations itself. The availability check compares the outages with the
//! allowances, and other checks ask the model how strict they may be. They use two further terms.
//! The cluster is *quiet* when all allowances have ended, and no running process has a fault. The
//! active driver is *undisturbed* while it stays active, and reaches the store and all running
//! nodes.
//!
//! With the default settings, the checker allows more than the table in these cases:
//!
//! * The budget is 24.7 s if faults overlap, or while a running process is disturbed, for example
//!   by a link that loses messages.
//! * A fault may interrupt all partitions if renewals may already be late, or if the active driver
//!   is cut off from many nodes. The same applies in the first 3.2 s of a run.
//! * A fault of the link to one node may delay new leases by 24.7 s in the whole cluster.
//! * After a jump of its wall clock, a node may stop serving for 0.5 s.
//! * After `recreate-cluster`, the driver may wait until the leases of the old cluster have
//!   expired.
//! * In the model `ignite-3`, the largest budget grows by `acceptance-limit`, because a lost offer
//!   is not repeated.

mod connections;
mod delays;
mod disturbance;
mod generation_wait;
mod scale;

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_driver::store_call::StoreCall;
use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::members::MemberState;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::records::cluster::RECORD_KEY;
use leasehold_metadata::records::request::StoreRequest;
use leasehold_metadata::records::{EPOCH_KEY, LEASE_PREFIX, SIZE_PREFIX, is_batch_key};
use leasehold_metastorage::store::{Bytes, Metastorage, Range, StoreError};
use leasehold_scenario::{Action, Operation, Process, Scenario};

use crate::check::allowances::{Allowance, Allowances};
use crate::check::budgets::Budgets;
use crate::check::fault_model::connections::BrokenConnections;
use crate::check::fault_model::delays::RecentDelays;
use crate::check::fault_model::disturbance::Disturbance;
use crate::check::fault_model::generation_wait::GenerationWait;
use crate::check::fault_model::scale::{Scale, recorded_percent};
use crate::check::fault_table::{Effect, FaultEvent};
use crate::check::faults::Health::{Blocked, Down, Unreliable, Working};
use crate::check::faults::{DriverFaults, Faults, NodeFaults};
use crate::check::violation::CheckResult;
use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, Event};
use crate::cluster::network::FaultKind;

/// The checker's knowledge of the injected faults: which ones are in effect now, and until when
/// earlier ones can still explain outages or takeovers.
#[derive(Debug, Default)]
pub(crate) struct FaultModel {
    /// The first scenario of the run, with only one operation of each action. The budgets depend
    /// on no more than that, and they are computed again after each operation.
    scenario: Scenario,
    /// The faults that were in effect at the last call of `update_faults`.
    pub faults: Faults,
    /// The budgets for the present timings and delays.
    pub budgets: Budgets,
    /// The longest timings that any process may still be using. After `scale-timings` has
    /// shortened the timings, this field keeps the old values until all leases and time-outs with
    /// those values have ended.
    pub timings: Timings,
    /// Index of the driver whose write the store has accepted last. The model treats all other
    /// drivers as standbys, even if they consider themselves active.
    pub active: usize,
    /// Whether any fault has been injected since the start of the run, even if it has ended.
    pub has_faults: bool,
    pub allowances: Allowances,
    /// Whether the driver with the index `active` is running, and considers itself active.
    is_active_working: bool,
    /// Whether the current event may have started or ended a fault. `after_step` resets it.
    pub may_faults_have_changed: bool,
    /// The timings that the operation `scale-timings` has set, as a percentage of the initial
    /// ones. `None` until that operation is first executed.
    scale: Option<Scale>,
    delays: RecentDelays,
    /// The store's count of the writes whose request or reply the fault `drop-ack` has dropped, as
    /// of the last event. If the count grows, a driver has to repeat a write.
    dropped_acks: u64,
    connections: BrokenConnections,
    /// Until when a fault may have kept the active driver from using the store. A takeover counts
    /// as such a fault.
    driver_disturbance: Disturbance,
    /// Until when a fault may have kept the reports of a running node from reaching the active
    /// driver, or may have made the times in them wrong.
    report_disturbance: Disturbance,
    /// Counts down the time for which the drivers of a new generation wait for the leases of the
    /// earlier generation to expire. `None` until the operation `recreate-cluster` begins a new
    /// generation.
    generation_wait: Option<GenerationWait>,
}

impl FaultModel {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let mut scenario = cluster.first_scenario().clone();
        let mut actions = BTreeSet::new();
        scenario
            .operations
            .retain(|operation| actions.insert(operation.action));
        let budgets = Budgets::of(&scenario);
        Self {
            faults: Faults::of(cluster, &scenario.timings),
            timings: scenario.timings,
            budgets,
            allowances: Allowances::at_start(cluster.now(), cluster.nodes().len(), &budgets),
            scenario,
            ..Self::default()
        }
    }

    /// The time from which the cluster must have recovered from all faults so far, so that no
    /// further outage or takeover has a reason. Crashed processes may still be down. The time can
    /// be in the future.
    ///
    /// `None` while a running process is disturbed, for example by a lossy link, or if the latency
    /// varies so much that a standby can miss heartbeats at any time.
    pub(crate) fn quiet_since(&self) -> Option<ClusterTime> {
        if self.faults.has_partial_faults() || !self.budgets.is_latency_steady {
            return None;
        }
        Some(self.allowances.end())
    }

    /// Since when the same driver has been active without interruption, and has been able to reach
    /// the store and all running nodes. Nodes that stop or start don't reset this time. `None`
    /// while no driver is active, or a fault keeps it from reaching the store or a node. The time
    /// can be in the future, because the effects of a fault outlast it.
    pub(crate) fn undisturbed_since(&self) -> Option<ClusterTime> {
        if self.is_driver_disturbed() || self.are_reports_disturbed() {
            return None;
        }
        let driver_end = self.driver_disturbance.end();
        Some(driver_end.max(self.report_disturbance.end()))
    }

    /// Whether one driver has stayed active and has reached the store and all running nodes, from
    /// about one lease interval before `at` until now. The driver then knows everything about the
    /// leases that were valid at `at`.
    pub(crate) fn was_undisturbed(&self, at: ClusterTime) -> bool {
        self.undisturbed_since()
            .is_some_and(|since| since + self.budgets.last_expiry < at)
    }

    /// Whether the reports of all running nodes have reached the active driver, from about one
    /// lease interval before `at` until now.
    pub(crate) fn were_reports_reliable(&self, at: ClusterTime) -> bool {
        !self.are_reports_disturbed()
            && self.report_disturbance.end() + self.budgets.last_expiry < at
    }

    /// Since when the same driver has been active without interruption and has been able to use the
    /// store, whether or not it reaches the nodes. `None` while there is no such driver. The time
    /// can be in the future, because the effects of a fault outlast it.
    pub(crate) fn driver_undisturbed_since(&self) -> Option<ClusterTime> {
        (!self.is_driver_disturbed()).then_some(self.driver_disturbance.end())
    }

    /// The driver of a new generation first waits until the leases of the earlier generation have
    /// expired, and regularly stores the remaining time in the cluster record. Returns since when
    /// no fault has kept the active driver from storing that time, or `None` if no new generation
    /// has begun.
    pub(crate) fn generation_wait_since(&self) -> Option<ClusterTime> {
        // The last fault can have lost a request to the store, and the driver only repeats that
        // request after up to half a lease interval.
        Some(self.generation_wait?.storable_since + self.lease_interval() / 2)
    }

    /// The time within which a driver must store a change of the cluster record that is due. The
    /// driver may have to finish an earlier change first, and each change takes a tick, a read and
    /// a write.
    pub(crate) fn record_write_time(&self) -> Duration {
        2 * self.timings.tick + 4 * self.budgets.request
    }

    /// Whether the cluster has had the time to recover from all faults before `now`.
    pub(crate) fn is_quiet(&self, now: ClusterTime) -> bool {
        self.quiet_since().is_some_and(|since| since < now)
    }

    /// Whether the active driver could give a new lease to the node with this index. The node must
    /// have no fault, and must be a member that is not draining.
    pub(crate) fn can_take_leases(&self, cluster: &Cluster, index: usize) -> bool {
        let (Some(faults), Some(node)) = (self.faults.nodes.get(index), cluster.nodes().get(index))
        else {
            return false;
        };
        faults.works_with(self.active)
            && cluster.member_states().of(&node.name) == MemberState::Member
    }

    /// Whether the node with this name is stopping as planned, has stopped so, or was removed.
    pub(crate) fn is_leaving(&self, cluster: &Cluster, name: &NodeName) -> bool {
        let mut nodes = cluster.nodes().iter().zip(&self.faults.nodes);
        nodes.any(|(node, faults)| node.name == *name && faults.is_leaving)
    }

    fn is_driver_disturbed(&self) -> bool {
        !self.is_active_working
            || self.faults.is_store_down
            || !self.budgets.can_renew
            || self.faults.driver(self.active) != DriverFaults::default()
    }

    /// Whether a fault is in effect that can keep the reports of a running node from reaching a
    /// driver, or can make the timestamps in these reports wrong.
    pub(crate) fn are_reports_disturbed(&self) -> bool {
        self.faults.nodes.iter().any(|node| {
            !node.links.is_empty()
                || matches!(node.health, Unreliable | Blocked)
                || node.has_wrong_clock
        })
    }

    /// Extends `driver_disturbance` while a fault keeps the active driver from using the store, and
    /// `report_disturbance` while a fault disturbs the nodes' reports. Each is extended by the time
    /// that the cluster needs to get back to normal if the fault ends now.
    fn record_disturbances(&mut self, now: ClusterTime) {
        if self.is_driver_disturbed() {
            // If the fault has lost a request to the store, the driver repeats it within half a
            // lease interval, and then needs a round trip for the reply.
            let until = now + self.lease_interval() / 2 + self.budgets.request;
            self.driver_disturbance.extend(until);
        }
        if self.are_reports_disturbed() {
            self.report_disturbance.extend(now + self.budgets.reconnect);
        }
    }

    /// Permits all partitions to stay unserved while the driver of a new generation waits for the
    /// leases of the earlier one. Call it at each periodic `Event::SafeTime`, because each call
    /// counts one such period of the wait.
    pub(crate) fn allow_generation_wait(&mut self, cluster: &Cluster) {
        let can_store = !self.is_driver_disturbed();
        let Some(wait) = &mut self.generation_wait else {
            return;
        };
        if can_store {
            wait.store_progress();
        } else {
            wait.on_store_unreachable(cluster.now());
        }
        if self.is_active_working {
            wait.advance(cluster.scenario().timings.safe_time);
        }
        if !wait.is_over() {
            self.allow_delays(cluster.now() + self.budgets.recovery);
        }
    }

    /// Handles the start of a new generation, in which the cluster has its initial timings again.
    /// If the earlier generation had longer timings, its leases and connections outlast the new
    /// budgets, so this function allows the extra time for them.
    fn on_new_generation(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        let longest = cluster.longest_lease();
        self.allowances
            .cluster
            .extend(now + self.budgets.last_expiry, Effect::Interrupts);
        // A node that is cut off does not learn of the new generation, so it detects its broken
        // connection only after the earlier generation's time-out, which can be longer. Its
        // deadline for reconnecting is therefore set here, while `budgets` still has the old
        // timings. See the scenario `new-generation-unknown-node`.
        if self.faults.has_partial_faults() || self.connections.may_be_broken(now) {
            self.allow_delays(now + self.budgets.reconnect);
            self.report_disturbance.extend(now + self.budgets.reconnect);
        }
        if let Some(scale) = &mut self.scale {
            *scale = Scale::new(now, 100);
        }
        self.update_budgets(cluster);
        // The new driver waits for the longest lease interval of the earlier generation, plus a
        // quarter of that interval in place of the earlier maximum skew, which it does not know.
        // One new lease interval is subtracted, because the usual budgets already allow that much
        // waiting.
        let total = (longest + longest / 4).saturating_sub(self.lease_interval());
        self.generation_wait = Some(GenerationWait::new(now, total));
    }

    // The following methods find the starts and ends of faults in the events of the simulation, and
    // turn them into `FaultEvent`s.

    pub(crate) fn before_event(&mut self, cluster: &Cluster, event: &Event) {
        // Some faults simply run out, and no event marks their end. So the model looks at the
        // faults before each operation. Otherwise, if the operation starts the same fault again,
        // the model would see no change, and would give the new fault no budget. See the scenario
        // `fault-begins-again`.
        if self.has_faults && matches!(event, Event::Operation(_)) {
            self.update_faults(cluster);
        }
        // The operation `scale-timings` sends a command to change the settings, but that command
        // can fail, arrive late, or be erased by a restore. So the model regularly adopts the
        // timings that the drivers really have.
        if matches!(event, Event::SafeTime)
            && let Some(scale) = self.scale
            && scale.percent != recorded_percent(cluster)
        {
            self.on_scale(cluster, recorded_percent(cluster));
        }
        self.may_faults_have_changed |= match event {
            // Some faults end without an event, and a clock can slowly drift beyond the maximum
            // skew. Only this periodic event reveals such changes. The store can be down without
            // any fault, after the planned stop of a voter. See the test
            // `store_of_ignite_stops_however_it_loses_its_majority`.
            Event::SafeTime => {
                self.has_faults
                    || self.faults.is_store_down
                    || self.faults.has_old_release
                    || self.scale.is_some_and(Scale::is_shrinking)
                    || !self.budgets.can_renew
                    || self.faults.has_partial_faults()
            }
            Event::Operation(_)
            | Event::FaultExpired
            | Event::NodeLeaves { .. }
            | Event::StoreUp
            | Event::Heal => true,
            _ => false,
        };
    }

    /// Looks at a request that arrives at the store. If the fault `corrupt-reads` is going to
    /// corrupt the reply, the driver gets a budget for recovering from that.
    pub(crate) fn on_request(&mut self, cluster: &Cluster, call: &StoreCall) {
        // A driver that gets a corrupted reply has to read again, and halts if all its reads are
        // corrupted. See the tests `corrupted_reads_are_repeated_and_cost_no_lease` and
        // `drivers_halt_and_overwrite_nothing_if_all_reads_are_corrupted`.
        if call.corruption_seed.is_some() && matches!(call.request, StoreRequest::Read) {
            let event = if call.driver == self.active {
                FaultEvent::ActiveDriverImpaired
            } else {
                FaultEvent::StandbyImpaired
            };
            self.allow(cluster.now(), None, event);
        }
    }

    /// Handles a write that the store has accepted from a driver. If the previous write came from
    /// another driver, the model counts this as a takeover.
    pub(crate) fn on_driver_write(&mut self, cluster: &Cluster, driver: usize) {
        if driver == self.active {
            return;
        }
        self.active = driver;
        let now = cluster.now();
        // The new driver lacks some of its predecessor's knowledge, such as the outages that were
        // not stored yet, so the checks must be tolerant for a while. Clearing the flag for a
        // moment makes `record_disturbances` treat the takeover like a fault of the driver.
        self.is_active_working = false;
        self.record_disturbances(now);
        // Normally the new driver becomes active only after the store has accepted its first write,
        // and `DriverEvent::Active` then sets `is_active_working`. But after a restore, the store
        // can accept the writes of a replaced driver that still considers itself active. No such
        // event follows in that case, so the flag is set here.
        self.is_active_working = cluster.drivers()[driver].is_active();
        // A takeover normally gets no budget of its own. It does get one if the new driver has a
        // fault, or if the takeover may be due to connections that are still broken although their
        // links work again. See the scenario `broken-connections`.
        let is_cut_off = |index: usize, _: &NodeFaults| {
            self.connections.may_be_broken(now) && now < self.allowances.of_node(index).delays_until
        };
        if self.faults.driver(driver).health != Working
            || self.may_need_other_driver(cluster, is_cut_off)
        {
            self.allow(now, None, FaultEvent::ActiveDriverImpaired);
        }
    }

    pub(crate) fn on_cluster_event(&mut self, cluster: &Cluster, event: &ClusterEvent) {
        let now = cluster.now();
        match event {
            ClusterEvent::OperationExecuted(operation) => self.on_operation(cluster, operation),
            ClusterEvent::NewGeneration => self.on_new_generation(cluster),
            ClusterEvent::Driver(driver, DriverEvent::Active { .. }) if *driver == self.active => {
                self.record_disturbances(now);
                self.is_active_working = true;
                if let Some(wait) = &mut self.generation_wait {
                    wait.on_driver_active(now);
                }
            }
            ClusterEvent::Driver(driver, DriverEvent::SteppedDown) if *driver == self.active => {
                self.is_active_working = false;
            }
            ClusterEvent::NodeUp(_) | ClusterEvent::NodeDown(_) | ClusterEvent::DriverUp(_) => {
                self.may_faults_have_changed = true;
            }
            ClusterEvent::DriverDown(driver) => {
                self.is_active_working &= *driver != self.active;
                self.may_faults_have_changed = true;
                // If the driver has started again within the same event, `Faults` never shows it as
                // down. The crash must then get its budget here.
                let is_running = cluster.driver_roles().nth(*driver).flatten().is_some();
                if is_running && *driver == self.active {
                    self.allow(now, None, FaultEvent::ActiveDriverHealthChanged);
                } else if is_running {
                    self.allow(now, None, FaultEvent::StandbyOrWatchChanged);
                }
            }
            ClusterEvent::MemberState(..) | ClusterEvent::ReplicasMoved | ClusterEvent::Healed => {
                self.may_faults_have_changed = true;
                self.allow_new_choice(now);
            }
            // Clients have started requests on this node that run until `end`. No other node can
            // serve these partitions before then, so their next leases are allowed to be that late.
            // See the test `a_running_request_delays_the_handover_until_the_skew_has_passed`.
            ClusterEvent::LongRequests(node, _, end) => {
                if let Some(allowance) = self.allowances.nodes.get_mut(*node) {
                    allowance.extend(*end + self.budgets.grant, Effect::Delays);
                }
            }
            _ => {}
        }
    }

    /// Handles operations that have no duration, such as a restore of the store. [`Faults`] only
    /// shows faults that last, so these would otherwise get no budget.
    fn on_operation(&mut self, cluster: &Cluster, operation: &Operation) {
        let now = cluster.now();
        let scenario = cluster.first_scenario();
        self.has_faults |= operation.action.is_fault();
        match operation.action {
            Action::RestoreStore => {
                if let Some(scale) = &mut self.scale {
                    scale.on_restore(now, now - operation.age());
                    self.update_budgets(cluster);
                }
                self.allow(now, None, FaultEvent::WritesLost);
            }
            Action::RecreateCluster => self.allow(now, None, FaultEvent::WritesLost),
            Action::ScaleTimings => self.on_scale(cluster, operation.percent()),
            // Another writer has stored a batch, so the driver's next write gets a conflict and has
            // to be repeated. See the test `driver_adopts_the_batch_of_another_writer`.
            Action::ConcurrentWrite => self.allow_repeated_write(now),
            // In the model `ignite-3`, the driver stores a denial in an extra write that renews no
            // lease. The next renewal may have to wait for that write.
            Action::Resign if scenario.rules().writes_only_at_ticks => {
                self.allow_repeated_write(now);
            }
            // When its wall clock jumps, a node must assume that its machine was frozen. The node
            // is therefore allowed to stop serving until it has the driver's time again. Meanwhile,
            // the timestamps in its reports can be wrong. See the test
            // `clock_steps_within_the_skew_cost_no_lease`.
            Action::StepClock => {
                self.report_disturbance
                    .extend(now + self.budgets.clock_step);
                let names = scenario.all_process_names();
                let target = names.select_or_all(operation.target.as_deref());
                for (index, allowance) in self.allowances.nodes.iter_mut().enumerate() {
                    if target.covers(Process::Node(index)) {
                        allowance.extend(now + self.budgets.clock_step, Effect::Interrupts);
                    }
                }
                self.allow_new_choice(now);
            }
            _ => {}
        }
    }

    /// Gives a budget to a fault that has deleted or damaged the values of these keys in the store.
    /// The budget depends on what was lost: leases, a value that the next write of a batch depends
    /// on, or a value that the driver can simply store again. Losing older size records or the
    /// outage log affects no lease, so it gets no budget.
    pub(crate) fn on_values_lost(
        &mut self,
        now: ClusterTime,
        store: &dyn Metastorage,
        keys: &[Bytes],
    ) -> CheckResult {
        if keys.iter().any(|key| is_batch_key(key)) {
            self.allow(now, None, FaultEvent::WritesLost);
        } else if keys.iter().any(|key| **key == *EPOCH_KEY) || has_last_size_record(store, keys)? {
            // The next write of a batch is conditional on the epoch and on the last size record, so
            // it fails and has to be repeated. See the scenario `deleted-epoch-taken-late-1`.
            self.allow_repeated_write(now);
        } else if keys
            .iter()
            .any(|key| key.starts_with(LEASE_PREFIX) || **key == *RECORD_KEY)
        {
            self.allow(now, None, FaultEvent::BookkeepingLost);
        }
        Ok(())
    }

    /// Handles a change of the timings to `percent` of their initial values. Such a change must not
    /// cause an outage, so it gets no budget. But a recovery from earlier faults may take longer
    /// with the new timings.
    fn on_scale(&mut self, cluster: &Cluster, percent: u32) {
        let now = cluster.now();
        match &mut self.scale {
            Some(scale) => scale.set(now, percent),
            None => self.scale = Some(Scale::new(now, percent)),
        }
        self.update_budgets(cluster);
        self.allowances.prolong(now, &self.budgets);
        self.connections.prolong(now, self.budgets.reconnect);
    }

    /// Gives budgets to the faults that the current event has started or ended. Call it after each
    /// event.
    pub(crate) fn after_step(&mut self, cluster: &Cluster) {
        if mem::take(&mut self.may_faults_have_changed) {
            self.update_faults(cluster);
        }
        let dropped_acks = cluster.store_process().dropped_acks;
        // The fault `drop-ack` has dropped a write or its reply, so the driver has to repeat that
        // write. See the test `lost_acknowledgements_cost_no_lease`.
        if dropped_acks > self.dropped_acks {
            self.dropped_acks = dropped_acks;
            self.allow_repeated_write(cluster.now());
        }
    }

    /// Compares the present faults with those of the last call. Each fault that has started or
    /// ended gets its budget, and faults that still prevent renewals get more time.
    pub(crate) fn update_faults(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        self.record_disturbances(now);
        let old = mem::replace(&mut self.faults, Faults::of(cluster, &self.timings));
        self.update_budgets(cluster);
        self.allowances
            .nodes
            .resize(self.faults.nodes.len(), Allowance::default());

        if old != self.faults {
            let was_quiet = now >= self.allowances.recovering_until
                && !old.has_partial_faults()
                && !self.faults.has_partial_faults();
            self.on_store_changed(now, &old);
            self.on_drivers_changed(cluster, &old, was_quiet);
            self.on_nodes_changed(now, &old);
        }
        self.allow_lasting_faults(cluster);
    }

    fn on_store_changed(&mut self, now: ClusterTime, old: &Faults) {
        let new = &self.faults;
        let has_changed = old.is_store_down != new.is_store_down
            || old.store_delay != new.store_delay
            || old.has_old_release != new.has_old_release;
        if has_changed && old.is_store_down {
            self.allow(now, None, FaultEvent::StoreOrDriversDown);
        } else if has_changed {
            // `LatencyChanged` only allows new leases to be late. If the store has just gone down,
            // served partitions can lapse too, which `allow_lasting_faults` permits.
            self.allow(now, None, FaultEvent::LatencyChanged);
        }
    }

    /// Gives a budget to each driver whose faults differ from those in `old`. `was_quiet` is true
    /// if the cluster has recovered from all earlier faults, and no running process is disturbed.
    fn on_drivers_changed(&mut self, cluster: &Cluster, old: &Faults, was_quiet: bool) {
        let now = cluster.now();
        let has_standby = self.faults.drivers.contains(&DriverFaults::default());
        let can_replace_in_time = was_quiet && has_standby && self.budgets.can_renew_in_takeover;
        // The wall clock of a driver was set forwards. That driver must assume that it was frozen,
        // and that another driver has taken over meanwhile, so its new leases are allowed to be
        // late. The test `each_excluded_combination_of_faults_is_named` reaches this.
        if self.faults.driver_clock_errors > old.driver_clock_errors && old.drivers.len() > 1 {
            self.allow(now, None, FaultEvent::DriverClockJumped);
        }
        for (index, before) in old.drivers.iter().enumerate() {
            let driver = self.faults.driver(index);
            if driver == *before {
                continue;
            }
            let is_active_hit = index == self.active && before.health != driver.health;
            let event = match (is_active_hit, driver.health) {
                (true, Blocked) => FaultEvent::ActiveDriverImpaired,
                // In a healthy cluster, a standby must take over before any lease lapses. See the
                // scenario `takeover-costs-nothing`.
                (true, Down) if can_replace_in_time && !has_late_heartbeats(cluster, index) => {
                    FaultEvent::ActiveDriverReplaceable
                }
                (true, _) => FaultEvent::ActiveDriverHealthChanged,
                (false, Blocked) => FaultEvent::StandbyImpaired,
                (false, _) => FaultEvent::StandbyOrWatchChanged,
            };
            self.allow(now, None, event);
            if is_active_hit {
                self.allowances.margin_used_until = now + self.lease_interval();
            }
        }
    }

    fn on_nodes_changed(&mut self, now: ClusterTime, old: &Faults) {
        // A node that has just been added to the cluster has no entry in `old`. It is compared with
        // `not_added` instead, so that it gets the same budget as a node that returns after a
        // planned stop.
        let not_added = NodeFaults {
            is_leaving: true,
            ..NodeFaults::default()
        };
        let was_any_up = old.nodes.iter().any(|node| node.works_with(self.active));
        for (index, new) in self.faults.nodes.clone().iter().enumerate() {
            let old = old.nodes.get(index).unwrap_or(&not_added);
            // A paused node can't notice that a network fault has broken its connection. The
            // time-out starts only when the node continues, which can be long after the fault. See
            // the scenario `connection-broken-during-pause`.
            let must_reconnect = !new.is_paused && self.connections.take_paused(index);
            if old == new {
                continue;
            }
            let event = node_event(old, new, self.active, must_reconnect, was_any_up);
            // When its wall clock jumps, a node must assume that its machine was frozen. The node
            // is therefore allowed to stop serving until it has the driver's time again. See the
            // test `step_of_a_nodes_wall_clock_costs_at_most_a_heartbeat_interval`.
            if event == FaultEvent::NodeClockChanged {
                self.report_disturbance
                    .extend(now + self.budgets.clock_step);
                self.allowances.nodes[index]
                    .extend(now + self.budgets.clock_step, Effect::Interrupts);
            }
            self.allow(now, Some(index), event);

            let have_links_changed = old.links != new.links;
            if have_links_changed || must_reconnect {
                self.connections.reconnect_by(now + self.budgets.reconnect);
            }
            // The driver gets no reports from this node until it has reconnected. See the scenario
            // `downtime-while-last-node-reconnects`.
            if must_reconnect {
                self.report_disturbance.extend(now + self.budgets.reconnect);
            }
            if have_links_changed && new.is_paused {
                self.connections.add_paused(index);
            }
            if have_links_changed
                || self.faults.has_partial_faults()
                || now < self.allowances.cluster.delays_until
            {
                // A fault of a node normally delays only the partitions of which it has a replica.
                // But during network faults, or while the cluster is starting or recovering, the
                // new leases of all partitions are allowed to be late. One reachable node more or
                // less can then cause a takeover, or change how long the driver waits for leases
                // that the store may have lost.
                self.allow_delays(now + self.budgets.slow_recovery);
            }
        }
    }

    // The following methods turn `FaultEvent`s into the deadlines until which outages are
    // permitted.

    /// Permits the outages that `event` may cause according to `fault_table.rs`. `node` is the node
    /// that has the fault, or `None` for a driver or the store.
    fn allow(&mut self, now: ClusterTime, node: Option<usize>, event: FaultEvent) {
        if matches!(event, FaultEvent::WritesLost | FaultEvent::BookkeepingLost) {
            self.driver_disturbance.extend(now + self.budgets.recovery);
            // The cluster record says for how long the drivers have already waited for the leases
            // of an earlier generation. The store can have lost that value, so the drivers are
            // allowed to start the wait again. The test
            // `cluster_recovers_from_a_wrong_store_and_in_a_new_generation` reaches this.
            if let Some(wait) = &mut self.generation_wait {
                wait.restart(now);
            }
        }
        let tolerance = event.tolerance(&self.budgets);
        let has_partial_faults = self.faults.has_partial_faults();
        self.allowances
            .open(now, node, tolerance, &self.budgets, has_partial_faults);
    }

    /// Gives a budget to a fault that makes the driver repeat a write. Like a takeover, the
    /// repetition uses up the margin of a renewal, so any further fault within a lease interval may
    /// make leases lapse.
    fn allow_repeated_write(&mut self, now: ClusterTime) {
        let event = if self.budgets.can_renew_in_takeover {
            FaultEvent::WriteRepeated
        } else {
            // The store or the network is so slow that the repeated write can come too late for a
            // renewal. The scenario `lapse-below-a-millisecond` reaches this.
            FaultEvent::WriteRepeatedSlowly
        };
        self.allow(now, None, event);
        self.allowances.margin_used_until = now + self.lease_interval();
    }

    /// Gives the unserved partitions more time, after a change that can make the driver choose
    /// other holders for them, such as a drain or a move of replicas. This permits no new
    /// interruption.
    fn allow_new_choice(&mut self, now: ClusterTime) {
        let budget = if self.faults.has_partial_faults() || now < self.allowances.recovering_until {
            self.budgets.slow_recovery
        } else {
            2 * self.budgets.grant
        };
        self.allow_delays(now + budget);
    }

    /// Lets all unserved partitions stay unserved until this time.
    fn allow_delays(&mut self, until: ClusterTime) {
        self.allowances.cluster.extend(until, Effect::Delays);
    }

    /// Permits interruptions for as long as a fault is in effect that can prevent renewals, such as
    /// a store that is down. It is called regularly, and each call moves the deadlines further
    /// ahead, so they can't pass before the fault has ended.
    fn allow_lasting_faults(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        let last_expiry = now + self.budgets.last_expiry;
        if self.faults.is_store_down || !self.budgets.can_renew || !self.faults.has_driver() {
            self.allow(now, None, FaultEvent::StoreOrDriversDown);
        }
        for (node, allowance) in self.faults.nodes.iter().zip(&mut self.allowances.nodes) {
            if matches!(node.health, Unreliable | Blocked) || node.link(self.active) != Working {
                allowance.interrupts_until = last_expiry;
            }
        }
        // If only some of the active driver's renewals arrive in time, any partition can be served
        // and interrupted again and again, so new interruptions stay permitted.
        //
        // In the model `ignite-3`, such interruptions are also possible while the driver is
        // `Blocked`, for example because it gets no replies from the store in time. The store can
        // still execute that driver's renewals, and the nodes read them directly from the store.
        let do_nodes_watch = cluster.first_scenario().rules().nodes_watch_store;
        let health = self.faults.driver(self.active).health;
        let is_driver_unreliable = health == Unreliable || (health == Blocked && do_nodes_watch);
        let is_cut_off = |_, node: &NodeFaults| node.link(self.active) != Working;
        if is_driver_unreliable || self.may_need_other_driver(cluster, is_cut_off) {
            let allowance = &mut self.allowances.cluster;
            allowance.interrupts_until = allowance.interrupts_until.max(last_expiry);
        }
    }

    /// Computes the budgets for the longest timings that may still be in use, and for the delays of
    /// the present and recent faults.
    fn update_budgets(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        let first = &self.scenario;
        if let Some(quiet_since) = self.quiet_since()
            && let Some(scale) = &mut self.scale
        {
            scale.forget_expired_timings(now, quiet_since, self.budgets.recovery);
        }
        let longer = self
            .scale
            .and_then(Scale::longer_percent)
            .map(|percent| first.scaled(percent));
        self.timings = longer.as_ref().unwrap_or(first).timings;

        let budgets_with = |store_delay, link_delay| {
            let of =
                |scenario| Budgets::new(scenario, cluster.group_count(), store_delay, link_delay);
            match &longer {
                Some(longer) => of(first).or_longer(of(longer)),
                None => of(first),
            }
        };
        let faults = &self.faults;
        let current = budgets_with(faults.store_delay, faults.link_delay);
        self.delays.update(now, faults, current.request);
        self.budgets = match self.delays.at(now) {
            Some(delays) => budgets_with(delays.store, delays.link),
            None => current,
        };
        // A process with an old version of the protocol does not know the messages of a handover.
        // So each move takes longer: the driver waits until the old lease has been expired for the
        // maximum skew, and then offers the next lease like any new one.
        if faults.has_old_release {
            let negotiation = self.budgets.grant + self.timings.max_skew;
            self.budgets.crash += negotiation;
            self.budgets.handover = negotiation;
        }
    }

    pub(crate) fn lease_interval(&self) -> Duration {
        self.timings.lease_interval
    }

    /// Whether a takeover can be necessary, because the active driver possibly reaches no replica
    /// of some partition. That requires a standby, and a node for which `is_cut_off` is true. In
    /// addition, the number of nodes that are cut off or faulty must be at least the number of
    /// replicas per partition.
    fn may_need_other_driver(
        &self,
        cluster: &Cluster,
        is_cut_off: impl Fn(usize, &NodeFaults) -> bool,
    ) -> bool {
        let nodes = || self.faults.nodes.iter().enumerate();
        let missing = nodes()
            .filter(|(index, node)| is_cut_off(*index, node) || !node.works_with(self.active));
        self.faults.drivers.len() > 1
            && nodes().any(|(index, node)| is_cut_off(index, node))
            && missing.count() >= cluster.scenario().cluster.replicas as usize
    }
}

/// Chooses the event for a node whose faults have changed from `old` to `new`. If several things
/// have changed at once, the first matching branch decides.
///
/// `must_reconnect` is true if the node continues after a pause in which one of its links had a
/// fault. `was_any_up` is true if any node was working before the change.
fn node_event(
    old: &NodeFaults,
    new: &NodeFaults,
    active_driver: usize,
    must_reconnect: bool,
    was_any_up: bool,
) -> FaultEvent {
    let has_stopped = old.stops != new.stops;
    if old.links != new.links {
        if has_stopped || old.link(active_driver) != new.link(active_driver) {
            FaultEvent::ActiveLinkChanged
        } else {
            FaultEvent::StandbyLinkChanged
        }
    } else if must_reconnect {
        FaultEvent::ActiveLinkChanged
    } else if has_stopped {
        FaultEvent::NodeCrashedOrPaused
    } else if old.is_paused || matches!(old.health, Unreliable | Blocked) {
        FaultEvent::NodeResumed
    } else if old.clock_error != new.clock_error || old.has_wrong_clock != new.has_wrong_clock {
        FaultEvent::NodeClockChanged
    } else if !was_any_up {
        // All nodes were down, and a driver can't become active until it reaches one, so the
        // recovery takes longer. See the test
        // `nodes_with_new_names_replace_a_cluster_that_has_long_been_down`.
        FaultEvent::FirstNodeStarted
    } else {
        FaultEvent::OtherNodeChange
    }
}

/// Whether `keys` includes the key of the size record that was stored with the last batch.
fn has_last_size_record(store: &dyn Metastorage, keys: &[Bytes]) -> Result<bool, StoreError> {
    let last_row = Range {
        limit: Some(1),
        reverse: true,
        ..Range::prefix(SIZE_PREFIX)
    };
    let rows = store.range(&last_row)?;
    Ok(rows.iter().any(|row| keys.contains(&row.key)))
}

/// Whether the network duplicates a driver's requests, so that copies of its heartbeats can reach
/// the store after the driver has failed. A standby takes the copies for new heartbeats, and may
/// take over too late for the next renewal. See the scenario `late-copies-of-heartbeats`.
fn has_late_heartbeats(cluster: &Cluster, driver: usize) -> bool {
    cluster
        .network()
        .effects_on(Process::Driver(driver), Process::Store, cluster.now())
        .any(|kind| matches!(kind, FaultKind::Duplicate(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_link_to_the_active_driver_counts_as_active() {
        let old = NodeFaults::default();
        let cut = NodeFaults {
            links: vec![(1, Down)],
            ..NodeFaults::default()
        };
        let event = |active_driver| node_event(&old, &cut, active_driver, false, true);
        assert_eq!(event(0), FaultEvent::StandbyLinkChanged);
        assert_eq!(event(1), FaultEvent::ActiveLinkChanged);
    }
}
