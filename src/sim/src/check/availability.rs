//! [`AvailabilityCheck`]: a partition may be unserved only while the injected faults leave no working driver, store and replica
//! for it, plus the budget of those faults.
//!
//! The check has three steps:
//!
//! 1. It turns each start and end of an injected fault into a [`FaultEvent`]. What a process does or believes is no event.
//! 2. The table in `fault_table.rs` gives that event a budget, and says whether it may **interrupt** a served partition or
//!    only **delay** one that is waiting for a lease anyway. This opens an allowance, of one node or of the whole cluster.
//! 3. [`check_outage`](AvailabilityCheck::check_outage) compares each time without a server with the allowances.

use std::collections::BTreeSet;
use std::mem;

use leasehold_driver::messages::DriverEvent;
use leasehold_driver::store_call::StoreCall;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::{MICROS_PER_MILLI, Micros};
use leasehold_metadata::catalog::members::MemberState;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::records::cluster::RECORD_KEY;
use leasehold_metadata::records::request::StoreRequest;
use leasehold_metadata::records::{EPOCH_KEY, LEASE_PREFIX, SIZE_PREFIX, is_batch_key};
use leasehold_metastorage::store::{Bytes, Metastorage, Range, StoreError};
use leasehold_scenario::{Action, Operation, Process};
use serde::Serialize;

use crate::check::allowances::{Allowance, Allowances, prolong_if_open};
use crate::check::budgets::Budgets;
use crate::check::fault_table::{Effect, FaultEvent};
use crate::check::faults::Health::{Blocked, Down, Unreliable, Working};
use crate::check::faults::{DriverFaults, Faults, NodeFaults};
use crate::check::violation::{
    CheckCounts, CheckResult, Invariant, check_failed, format_true_time,
};
use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, Event};
use crate::cluster::network::FaultKind;
use crate::cluster::serving::{LastServer, ServingStart};

/// Time of all partitions between the first fault and the end of all faults, milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct PartitionTime {
    /// The whole time.
    pub total_ms: u64,
    /// The part in which an interruption would have been a violation.
    pub demanded_ms: u64,
}

/// Checks the invariant `served-in-time`.
#[derive(Debug, Default)]
pub(crate) struct AvailabilityCheck {
    /// The faults that are in effect.
    pub faults: Faults,
    /// The budgets for the present timings and delays.
    pub budgets: Budgets,
    /// The longest timings that may be in force.
    pub timings: Timings,
    /// Index of the driver that has last written to the store. The others count as standbys.
    pub active: usize,
    pub partition_time: PartitionTime,
    /// Whether the driver `active` runs and has the active role.
    is_active_working: bool,
    allowances: Allowances,
    history: FaultHistory,
    /// The groups whose holder has lost its replica, and when their lease ends at the latest. The replica may return too late.
    unassigned: GroupMap<Micros>,
    /// The start of each lease whose holder had no replica at the last search. Such a lease can be renewed until its wave begins.
    misplaced: GroupMap<HybridTimestamp>,
    /// While a partial fault lasts, the outages of a group at successive renewals count as one.
    repeated: GroupMap<RepeatedOutage>,
    pending: PendingWork,
}

/// The effects of earlier faults that outlast those faults.
#[derive(Debug, Default)]
struct FaultHistory {
    /// Whether any fault was injected.
    has_faults: bool,
    have_replicas_moved: bool,
    has_timed_requests: bool,
    /// `None` until an operation changes the timings.
    scale: Option<Scale>,
    delays: RecentDelays,
    /// The highest rate at which a wall clock has run fast. A node can't distinguish that from many short freezes.
    drift_ppm: u64,
    /// Number of acknowledgements that the store has yet to drop. When it falls, one was dropped.
    acks_to_drop: u32,
    /// Until this time, a takeover may be due to a connection that the fault of a link has broken.
    reconnected_at: Micros,
    /// The paused nodes that may have a broken connection. Its time-out starts only when the node continues.
    paused_while_cut_off: BTreeSet<usize>,
    /// Until this time, a fault may have kept the active driver from using the store, or another driver was active.
    driver_disturbed_until: Micros,
    /// Until this time, a fault may have kept the reports of a running node from the active driver, or made their times wrong.
    reports_disturbed_until: Micros,
    /// `None` until the cluster is brought back in a new generation.
    generation_wait: Option<GenerationWait>,
}

/// The part of the wait for an earlier generation that exceeds the usual wait for lost leases.
#[derive(Clone, Copy, Debug)]
struct GenerationWait {
    total: Micros,
    /// The time that is left. It decreases while a driver is active.
    left: Micros,
    /// The time that was left when the active driver could last store its progress. The next driver continues from there.
    stored_left: Micros,
    /// Since when the same driver has been able to store its progress.
    storable_since: Micros,
}

/// The timings that `scale-timings` has set, as a percentage of those at the start.
#[derive(Clone, Copy, Debug)]
struct Scale {
    percent: u32,
    changed_at: Micros,
    /// The highest percentage under which leases or waits may still last.
    highest: u32,
}

/// The longest delays that faults have recently added. Delayed requests can still be on their way after the fault.
#[derive(Clone, Copy, Debug, Default)]
struct RecentDelays {
    store: Micros,
    link: Micros,
    /// The budgets include these delays until this time.
    until: Micros,
}

/// What the check must do after the current event.
#[derive(Debug, Default)]
struct PendingWork {
    /// Whether the event may have started or ended a fault.
    may_faults_have_changed: bool,
    /// Whether the event may have changed the replicas of a group.
    may_replicas_have_moved: bool,
    /// Whether it is the periodic event, at which all unserved groups are checked.
    is_sample_due: bool,
    /// The outages that the event has ended.
    ended: Vec<GroupOutage>,
}

/// A time in which no node serves a group. It lasts until now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupOutage {
    pub group: GroupId,
    pub since: Micros,
    /// `None` if the group has never been served.
    pub last_server: Option<LastServer>,
}

impl GroupOutage {
    /// The outage that ends now, because a node starts to serve.
    pub(crate) fn ended_by(start: &ServingStart, now: Micros) -> Self {
        Self {
            group: start.group,
            since: now - start.unserved_for,
            last_server: start.last_server,
        }
    }

    /// The outages that last.
    pub(crate) fn lasting(cluster: &Cluster) -> impl Iterator<Item = Self> {
        cluster.serving().unserved().map(|(group, unserved)| Self {
            group,
            since: unserved.since,
            last_server: unserved.last_server,
        })
    }

    /// Whether the group has lost its server other than as planned.
    pub(crate) fn is_interruption(self) -> bool {
        self.last_server.is_some_and(|server| !server.is_planned)
    }

    /// The index of the last server.
    fn server(self) -> Option<usize> {
        self.last_server.map(|server| server.node.into())
    }
}

/// What the faults so far allow for an outage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OutageBudget {
    /// No fault explains its start.
    Unexplained,
    /// It must end by this time.
    Until(Micros),
    /// Its deadline has passed, but the faults leave no working driver, store and replica.
    Suspended,
}

/// Successive outages of one group that count as one.
#[derive(Clone, Copy, Debug, Default)]
struct RepeatedOutage {
    /// The start of the first outage.
    from: Micros,
    /// The end of the last outage so far.
    to: Micros,
}

impl AvailabilityCheck {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let scenario = cluster.first_scenario();
        let budgets = Budgets::of(scenario);
        Self {
            faults: Faults::of(cluster, &scenario.timings),
            timings: scenario.timings,
            budgets,
            allowances: Allowances::at_start(cluster.now(), cluster.nodes().len(), &budgets),
            ..Self::default()
        }
    }

    /// Since when no fault explains anything, apart from processes that are down. The time can be in the future. `None` while
    /// a partial fault lasts, or if the latency varies so much that heartbeats can be missed at any time.
    pub(crate) fn quiet_since(&self) -> Option<Micros> {
        if self.faults.has_partial_faults() || !self.budgets.is_latency_steady {
            return None;
        }
        Some(self.allowances.end())
    }

    /// Since when the same driver has been active, and has reached the store and all running nodes. Nodes may have stopped
    /// and started meanwhile. `None` while that is not so.
    pub(crate) fn undisturbed_since(&self) -> Option<Micros> {
        if self.is_driver_disturbed() || self.are_reports_disturbed() {
            return None;
        }
        Some(
            self.history
                .driver_disturbed_until
                .max(self.history.reports_disturbed_until),
        )
    }

    /// Whether the driver has been [undisturbed](Self::undisturbed_since) since the last renewal before a time.
    pub(crate) fn was_undisturbed(&self, at: Micros) -> bool {
        self.undisturbed_since()
            .is_some_and(|since| since + self.budgets.last_expiry < at)
    }

    /// Whether the reports of all running nodes have reached the active driver since the last renewal before a time.
    pub(crate) fn were_reports_reliable(&self, at: Micros) -> bool {
        !self.are_reports_disturbed()
            && self.history.reports_disturbed_until + self.budgets.last_expiry < at
    }

    /// Since when the same driver has been active, and has reached the store. `None` while that is not so.
    pub(crate) fn driver_undisturbed_since(&self) -> Option<Micros> {
        (!self.is_driver_disturbed()).then_some(self.history.driver_disturbed_until)
    }

    /// Since when the active driver must have stored the progress of its wait for an earlier generation.
    pub(crate) fn generation_wait_since(&self) -> Option<Micros> {
        // Requests without a reply are repeated after half a lease interval at the latest.
        Some(self.history.generation_wait?.storable_since + self.lease_interval() / 2)
    }

    /// The time in which a change of the cluster record must be stored: a driver reads and writes it, after an earlier change.
    pub(crate) fn record_write_time(&self) -> Micros {
        2 * self.timings.tick_ms * MICROS_PER_MILLI + 4 * self.budgets.request
    }

    /// Whether the current event may have started or ended a fault.
    pub(crate) fn may_faults_have_changed(&self) -> bool {
        self.pending.may_faults_have_changed
    }

    /// Whether the node with this index works with the active driver, and is a member that is not draining.
    pub(crate) fn can_take_leases(&self, cluster: &Cluster, index: usize) -> bool {
        let (Some(faults), Some(node)) = (self.faults.nodes.get(index), cluster.nodes().get(index))
        else {
            return false;
        };
        faults.works_with(self.active)
            && cluster.member_states().of(&node.name) == MemberState::Member
    }

    fn is_driver_disturbed(&self) -> bool {
        !self.is_active_working
            || self.faults.is_store_down
            || !self.budgets.can_renew
            || self.faults.driver(self.active) != DriverFaults::default()
    }

    /// Whether a fault lasts that can keep the reports of a running node from a driver, or make their times wrong.
    pub(crate) fn are_reports_disturbed(&self) -> bool {
        self.faults.nodes.iter().any(|node| {
            !node.links.is_empty()
                || matches!(node.health, Unreliable | Blocked)
                || node.has_wrong_clock
        })
    }

    /// Records the disturbances that last, or have lasted until now.
    fn record_disturbances(&mut self, now: Micros) {
        if self.is_driver_disturbed() {
            // Requests without a reply are repeated after half a lease interval at the latest.
            let until = now + self.lease_interval() / 2 + self.budgets.request;
            self.disturb_driver(until);
        }
        if self.are_reports_disturbed() {
            self.disturb_reports(now + self.budgets.reconnect);
        }
    }

    fn disturb_driver(&mut self, until: Micros) {
        self.history.driver_disturbed_until = self.history.driver_disturbed_until.max(until);
    }

    fn disturb_reports(&mut self, until: Micros) {
        self.history.reports_disturbed_until = self.history.reports_disturbed_until.max(until);
    }

    /// Lets the wait for an earlier generation delay all partitions. Call it at the periodic event.
    fn allow_generation_wait(&mut self, cluster: &Cluster) {
        let can_store = !self.is_driver_disturbed();
        let Some(wait) = &mut self.history.generation_wait else {
            return;
        };
        if can_store {
            wait.stored_left = wait.left;
        } else {
            wait.storable_since = cluster.now();
        }
        if self.is_active_working {
            wait.left = wait
                .left
                .saturating_sub(cluster.scenario().timings.safe_time_ms * MICROS_PER_MILLI);
        }
        if wait.left == 0 {
            return;
        }
        self.allowances
            .cluster
            .extend(cluster.now() + self.budgets.recovery, Effect::Delays);
    }

    /// Handles the start of a new generation, which has the first timings. Only its wait and the nodes that are still cut
    /// off have to do with the longer ones.
    fn on_new_generation(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        let longest = cluster.longest_lease_ms() * MICROS_PER_MILLI;
        self.allowances
            .cluster
            .extend(now + self.budgets.last_expiry, Effect::Interrupts);
        if self.faults.has_partial_faults() || now < self.history.reconnected_at {
            self.allowances
                .cluster
                .extend(now + self.budgets.reconnect, Effect::Delays);
            self.disturb_reports(now + self.budgets.reconnect);
        }
        if let Some(scale) = &mut self.history.scale {
            *scale = Scale {
                percent: 100,
                changed_at: now,
                highest: 100,
            };
        }
        self.update_budgets(cluster);
        // The earlier maximum skew is not known, and can be a quarter of the lease interval.
        let total = (longest + longest / 4).saturating_sub(self.lease_interval());
        self.history.generation_wait = Some(GenerationWait {
            total,
            left: total,
            stored_left: total,
            storable_since: now,
        });
    }

    // Step 1: from the events of the simulation to fault events.

    pub(crate) fn before_event(&mut self, cluster: &Cluster, event: &Event) {
        // An equal fault may have ended since the last comparison. The new one would then look like no change.
        if self.history.has_faults && matches!(event, Event::Operation(_)) {
            self.update_faults(cluster);
        }
        self.pending.is_sample_due = matches!(event, Event::SafeTime);
        // The command that changes the timings can fail, arrive late, or be lost with the store.
        if self.pending.is_sample_due
            && let Some(scale) = self.history.scale
            && scale.percent != recorded_percent(cluster)
        {
            self.on_scale(cluster, recorded_percent(cluster));
        }
        self.pending.may_faults_have_changed |= match event {
            // Some faults end without an event, and a clock can drift beyond the skew.
            Event::SafeTime => {
                self.history.has_faults
                    || self.faults.has_old_release
                    || self
                        .history
                        .scale
                        .is_some_and(|scale| scale.percent < scale.highest)
                    || !self.budgets.can_renew
                    || self.faults.has_partial_faults()
            }
            Event::Request(_) => self.history.acks_to_drop > 0,
            Event::Operation(_)
            | Event::FaultExpired
            | Event::NodeLeaves { .. }
            | Event::StoreUp
            | Event::Heal => true,
            _ => false,
        };
    }

    /// Handles a request that arrives at the store.
    pub(crate) fn on_request(&mut self, cluster: &Cluster, call: &StoreCall) {
        if call.corruption_seed.is_some() && matches!(call.request, StoreRequest::Read) {
            let event = if call.driver == self.active {
                FaultEvent::ActiveDriverImpaired
            } else {
                FaultEvent::StandbyImpaired
            };
            self.allow(cluster.now(), None, event);
        }
    }

    /// Handles a write of a driver that the store has accepted.
    pub(crate) fn on_driver_write(&mut self, cluster: &Cluster, driver: usize) {
        if driver == self.active {
            return;
        }
        self.active = driver;
        let now = cluster.now();
        self.is_active_working = false;
        self.record_disturbances(now);
        // After a restore, the store can accept the writes of an earlier driver again.
        self.is_active_working = cluster.drivers()[driver].is_active();
        // Broken connections can make a takeover necessary although the links work again.
        let is_cut_off = |index: usize, _: &NodeFaults| {
            now < self.history.reconnected_at && now < self.allowances.of_node(index).delays_until
        };
        if self.faults.driver(driver).health != Working
            || self.may_need_other_driver(cluster, is_cut_off)
        {
            self.allow(now, None, FaultEvent::ActiveDriverImpaired);
        }
    }

    pub(crate) fn on_cluster_event(&mut self, cluster: &Cluster, event: &ClusterEvent) {
        let now = cluster.now();
        self.history.have_replicas_moved |= matches!(event, ClusterEvent::ReplicasMoved);
        let have_replicas_moved = self.history.have_replicas_moved;
        match event {
            ClusterEvent::OperationExecuted(operation) => self.on_operation(cluster, operation),
            ClusterEvent::NewGeneration => self.on_new_generation(cluster),
            ClusterEvent::Driver(driver, DriverEvent::Active { .. }) if *driver == self.active => {
                self.record_disturbances(now);
                self.is_active_working = true;
                if let Some(wait) = &mut self.history.generation_wait {
                    wait.left = wait.stored_left;
                    wait.storable_since = now;
                }
            }
            ClusterEvent::Driver(driver, DriverEvent::SteppedDown) if *driver == self.active => {
                self.is_active_working = false;
            }
            ClusterEvent::NodeUp(_) | ClusterEvent::NodeDown(_) | ClusterEvent::DriverUp(_) => {
                self.pending.may_faults_have_changed = true;
                // A pending replica holds a lease only while no stable one is up.
                self.pending.may_replicas_have_moved |= have_replicas_moved;
            }
            ClusterEvent::DriverDown(driver) => {
                self.is_active_working &= *driver != self.active;
                self.pending.may_faults_have_changed = true;
                // A driver that has started again within the same event does not appear as down in `Faults`.
                let is_running = cluster.driver_roles().nth(*driver).flatten().is_some();
                if is_running && *driver == self.active {
                    self.allow(now, None, FaultEvent::ActiveDriverHealthChanged);
                } else if is_running {
                    self.allow(now, None, FaultEvent::StandbyOrWatchChanged);
                }
            }
            ClusterEvent::MemberState(..) | ClusterEvent::ReplicasMoved | ClusterEvent::Healed => {
                self.pending.may_replicas_have_moved = true;
                self.pending.may_faults_have_changed = true;
                self.allow_new_choice(now);
            }
            // If the store loses the command, the tables come back, but their leases have been denied.
            ClusterEvent::TablesDropped(_) => self.pending.may_replicas_have_moved = true,
            // The next holder has to wait until the requests of this node have ended.
            ClusterEvent::LongRequests(node, _, end) => {
                if let Some(allowance) = self.allowances.nodes.get_mut(*node) {
                    allowance.extend(*end + self.budgets.grant, Effect::Delays);
                }
            }
            ClusterEvent::ServingStarted(starts) => {
                // A holder can lose its replica while its lease is on the way.
                self.pending.may_replicas_have_moved |=
                    now < self.allowances.cluster.delays_until && have_replicas_moved;
                self.pending
                    .ended
                    .extend(starts.iter().map(|start| GroupOutage::ended_by(start, now)));
            }
            _ => {}
        }
    }

    /// Handles the operations that [`Faults`] does not show, because they are over at once.
    fn on_operation(&mut self, cluster: &Cluster, operation: &Operation) {
        let now = cluster.now();
        let scenario = cluster.first_scenario();
        self.history.has_faults |= operation.action.is_fault();
        match operation.action {
            Action::RestoreStore | Action::RecreateCluster => {
                self.allow(now, None, FaultEvent::WritesLost);
            }
            Action::ScaleTimings => self.on_scale(cluster, operation.percent()),
            Action::ConcurrentWrite => self.allow_repeated_write(now),
            Action::TimedRequests => self.history.has_timed_requests = true,
            // A renewal has to wait for the write of the denial.
            Action::Resign if scenario.rules().writes_only_at_ticks => {
                self.allow_repeated_write(now);
            }
            Action::DriftClock => {
                let ppm = operation.ppm().max(0).unsigned_abs();
                self.history.drift_ppm = self.history.drift_ppm.max(ppm);
            }
            Action::StepClock => {
                self.disturb_reports(now + self.budgets.clock_step);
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

    /// Handles keys that were deleted or damaged. The epoch and the last size record are conditions of the next write. No lease
    /// depends on older size records or on the record of outages.
    pub(crate) fn on_values_lost(
        &mut self,
        now: Micros,
        store: &dyn Metastorage,
        keys: &[Bytes],
    ) -> CheckResult {
        if keys.iter().any(|key| is_batch_key(key)) {
            self.allow(now, None, FaultEvent::WritesLost);
        } else if keys.iter().any(|key| **key == *EPOCH_KEY) || has_last_size_record(store, keys)? {
            self.allow_repeated_write(now);
        } else if keys
            .iter()
            .any(|key| key.starts_with(LEASE_PREFIX) || **key == *RECORD_KEY)
        {
            self.allow(now, None, FaultEvent::BookkeepingLost);
        }
        Ok(())
    }

    /// Handles a change of the timings. It explains no outage, and only prolongs what faults explain.
    fn on_scale(&mut self, cluster: &Cluster, percent: u32) {
        let now = cluster.now();
        let highest = self.history.scale.map_or(0, |scale| scale.highest);
        self.history.scale = Some(Scale {
            percent,
            changed_at: now,
            highest: highest.max(percent),
        });
        self.update_budgets(cluster);
        self.allowances.prolong(now, &self.budgets);
        prolong_if_open(
            &mut self.history.reconnected_at,
            now,
            self.budgets.reconnect,
        );
    }

    /// Opens the allowances of the faults that have started or ended, and extends those of the faults that last.
    pub(crate) fn update_faults(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        self.record_disturbances(now);
        let old = mem::replace(&mut self.faults, Faults::of(cluster, &self.timings));
        self.update_budgets(cluster);
        self.allowances
            .nodes
            .resize(self.faults.nodes.len(), Allowance::default());

        let acks_to_drop = cluster.store_process().faults.dropped_acks;
        if acks_to_drop < self.history.acks_to_drop {
            self.allow_repeated_write(now);
        }
        self.history.acks_to_drop = acks_to_drop;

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

    fn on_store_changed(&mut self, now: Micros, old: &Faults) {
        let new = &self.faults;
        let has_changed = old.is_store_down != new.is_store_down
            || old.store_delay != new.store_delay
            || old.has_old_release != new.has_old_release;
        if has_changed && old.is_store_down {
            self.allow(now, None, FaultEvent::StoreOrDriversDown);
        } else if has_changed {
            // If the store has just gone down, `allow_lasting_faults` allows the interruption.
            self.allow(now, None, FaultEvent::LatencyChanged);
        }
    }

    /// `was_quiet` is true if no other fault is in effect, and the cluster has recovered from all earlier ones.
    fn on_drivers_changed(&mut self, cluster: &Cluster, old: &Faults, was_quiet: bool) {
        let now = cluster.now();
        let has_standby = self.faults.drivers.contains(&DriverFaults::default());
        let can_replace_in_time = was_quiet && has_standby && self.budgets.can_renew_in_takeover;
        for (index, before) in old.drivers.iter().enumerate() {
            let driver = self.faults.driver(index);
            if driver == *before {
                continue;
            }
            let is_active_hit = index == self.active && before.health != driver.health;
            let event = match (is_active_hit, driver.health) {
                (true, Blocked) => FaultEvent::ActiveDriverImpaired,
                (true, Down) if can_replace_in_time && !has_late_heartbeats(cluster, index) => {
                    FaultEvent::ActiveDriverReplaceable
                }
                (true, _) => FaultEvent::ActiveDriverHealthChanged,
                (false, Blocked) => FaultEvent::StandbyImpaired,
                (false, _) => FaultEvent::StandbyOrWatchChanged,
            };
            self.allow(now, None, event);
            if is_active_hit {
                self.allowances.takeover_until = now + self.lease_interval();
            }
        }
    }

    fn on_nodes_changed(&mut self, now: Micros, old: &Faults) {
        // Until a node is added, it counts as one that has left.
        let not_added = NodeFaults {
            is_leaving: true,
            ..NodeFaults::default()
        };
        let was_any_up = old.nodes.iter().any(|node| node.works_with(self.active));
        for (index, new) in self.faults.nodes.clone().iter().enumerate() {
            let old = old.nodes.get(index).unwrap_or(&not_added);
            let must_reconnect = !new.is_paused && self.history.paused_while_cut_off.remove(&index);
            if old == new {
                continue;
            }
            let event = node_event(old, new, self.active, must_reconnect, was_any_up);
            if event == FaultEvent::NodeClockChanged {
                self.disturb_reports(now + self.budgets.clock_step);
                self.allowances.nodes[index]
                    .extend(now + self.budgets.clock_step, Effect::Interrupts);
            }
            self.allow(now, Some(index), event);

            let have_links_changed = old.links != new.links;
            if have_links_changed || must_reconnect {
                self.history.reconnected_at = now + self.budgets.reconnect;
            }
            if must_reconnect {
                self.disturb_reports(now + self.budgets.reconnect);
            }
            if have_links_changed && new.is_paused {
                self.history.paused_while_cut_off.insert(index);
            }
            if have_links_changed
                || self.faults.has_partial_faults()
                || now < self.allowances.cluster.delays_until
            {
                // Any node can decide which driver is active, and how long that driver waits for lost leases. So all partitions
                // may be delayed. This also applies during the first recovery, after the start of the cluster.
                self.allowances
                    .cluster
                    .extend(now + self.budgets.slow_recovery, Effect::Delays);
            }
        }
    }

    // Step 2: from fault events to allowances.

    /// Opens the allowance for a fault of a node, or of the cluster if `node` is `None`.
    fn allow(&mut self, now: Micros, node: Option<usize>, event: FaultEvent) {
        if matches!(event, FaultEvent::WritesLost | FaultEvent::BookkeepingLost) {
            self.disturb_driver(now + self.budgets.recovery);
            // The store may have lost the progress of the wait.
            if let Some(wait) = &mut self.history.generation_wait {
                wait.left = wait.total;
                wait.stored_left = wait.total;
                wait.storable_since = now;
            }
        }
        let tolerance = event.tolerance(&self.budgets);
        let has_partial_faults = self.faults.has_partial_faults();
        self.allowances
            .open(now, node, tolerance, &self.budgets, has_partial_faults);
    }

    /// Allows for a write that has to be repeated. Like a takeover, that delays a renewal.
    fn allow_repeated_write(&mut self, now: Micros) {
        let event = if self.budgets.can_renew_in_takeover {
            FaultEvent::WriteRepeated
        } else {
            FaultEvent::WriteRepeatedSlowly
        };
        self.allow(now, None, event);
        self.allowances.takeover_until = now + self.lease_interval();
    }

    /// Allows the time to choose another next holder for the partitions that are unserved.
    fn allow_new_choice(&mut self, now: Micros) {
        let budget = if self.faults.has_partial_faults() || now < self.allowances.recovering_until {
            self.budgets.slow_recovery
        } else {
            2 * self.budgets.grant
        };
        self.allowances.cluster.extend(now + budget, Effect::Delays);
    }

    /// Allows interruptions for as long as a fault can prevent renewals.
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
        // A driver that gets no replies in time may still store renewals, which nodes that watch the store receive.
        let do_nodes_watch = cluster.first_scenario().world_rules().nodes_watch_store;
        let health = self.faults.driver(self.active).health;
        let is_driver_unreliable = health == Unreliable || (health == Blocked && do_nodes_watch);
        let is_cut_off = |_, node: &NodeFaults| node.link(self.active) != Working;
        if is_driver_unreliable || self.may_need_other_driver(cluster, is_cut_off) {
            let allowance = &mut self.allowances.cluster;
            allowance.interrupts_until = allowance.interrupts_until.max(last_expiry);
        }
    }

    /// Computes the budgets for the longest timings and delays that may be in force.
    fn update_budgets(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        let first = cluster.first_scenario();
        // Leases and waits of longer timings have ended after a recovery without faults.
        if let Some(quiet_since) = self.quiet_since()
            && let Some(scale) = &mut self.history.scale
            && now.saturating_sub(quiet_since.max(scale.changed_at)) > self.budgets.recovery
        {
            scale.highest = scale.percent;
        }
        let longer_scale = self.history.scale.filter(|scale| scale.highest > 100);
        let longer = longer_scale.map(|scale| first.scaled(scale.highest));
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
        let delays = &mut self.history.delays;
        if now > delays.until {
            delays.store = 0;
            delays.link = 0;
        }
        if faults.store_delay + faults.link_delay > 0 {
            delays.store = delays.store.max(faults.store_delay);
            delays.link = delays.link.max(faults.link_delay);
            delays.until = now + 2 * current.request;
        }
        self.budgets = if now > delays.until {
            current
        } else {
            budgets_with(delays.store, delays.link)
        };
        // A release without handovers has to offer each next lease.
        if faults.has_old_release {
            let negotiation = self.budgets.grant + self.timings.max_skew_ms * MICROS_PER_MILLI;
            self.budgets.crash += negotiation;
            self.budgets.handover = negotiation;
        }
    }

    fn lease_interval(&self) -> Micros {
        self.timings.lease_interval_ms * MICROS_PER_MILLI
    }

    /// Whether nodes are cut off, so that the active driver may reach no replica of some group.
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

    // Step 3: outages against the allowances.

    /// Checks the outages that the event has ended. At the periodic event, also checks those that still last.
    pub(crate) fn after_step(&mut self, cluster: &Cluster, counts: &CheckCounts) -> CheckResult {
        if mem::take(&mut self.pending.may_faults_have_changed) {
            self.update_faults(cluster);
        }
        if mem::take(&mut self.pending.may_replicas_have_moved) {
            self.find_unassigned(cluster);
        }
        if !self.pending.ended.is_empty() {
            let ended = mem::take(&mut self.pending.ended);
            self.check_outages(cluster, ended.into_iter())?;
        }
        if !mem::take(&mut self.pending.is_sample_due) {
            return Ok(());
        }
        self.allow_generation_wait(cluster);
        let demanded = self.demanded_groups(cluster);
        if demanded > 0 {
            counts.count(Invariant::ServedInTime);
        }
        if self.history.has_faults && cluster.healed_at().is_none() {
            let interval_ms = cluster.first_scenario().timings.safe_time_ms;
            self.partition_time.total_ms += cluster.group_count() * interval_ms;
            self.partition_time.demanded_ms += demanded * interval_ms;
        }
        self.check_outages(cluster, GroupOutage::lasting(cluster))
    }

    /// Records the groups whose server has no replica of them any more, or has had none until now.
    fn find_unassigned(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        let were_misplaced = mem::take(&mut self.misplaced);
        for node in cluster.nodes() {
            let Some((replica, time)) = node.replica(now) else {
                continue;
            };
            for row in replica.served_rows(time) {
                let is_misplaced = !cluster.catalog().contains(row.group())
                    || !replicas_of(cluster, row.group()).contains(&node.index);
                if is_misplaced {
                    self.misplaced.insert(row.group(), row.start());
                }
                if is_misplaced || were_misplaced.get(&row.group()) == Some(&row.start()) {
                    self.unassigned
                        .insert(row.group(), now + self.budgets.last_expiry);
                }
            }
        }
    }

    /// Number of groups that are served, and that no fault may interrupt now.
    fn demanded_groups(&self, cluster: &Cluster) -> u64 {
        let now = cluster.now();
        if now <= self.allowances.cluster.interrupts_until {
            return 0;
        }
        let mut excused = cluster.unserved_count();
        for (allowance, node) in self.allowances.nodes.iter().zip(cluster.nodes()) {
            if now <= allowance.interrupts_until
                && !node.is_paused()
                && let Some((replica, time)) = node.replica(now)
            {
                excused += replica.served_rows(time).count();
            }
        }
        cluster.group_count().saturating_sub(excused as u64)
    }

    fn check_outages(
        &mut self,
        cluster: &Cluster,
        outages: impl Iterator<Item = GroupOutage>,
    ) -> CheckResult {
        let has_partial_faults = self.faults.has_partial_faults();
        for outage in outages {
            self.check_outage(cluster, outage, has_partial_faults)?;
        }
        Ok(())
    }

    /// An outage is a violation if nothing explains its start, or if it lasts beyond its deadline although a driver, the store
    /// and a replica work.
    fn check_outage(
        &mut self,
        cluster: &Cluster,
        outage: GroupOutage,
        has_partial_faults: bool,
    ) -> CheckResult {
        let GroupOutage { group, since, .. } = outage;
        let now = cluster.now();
        let first = if outage.is_interruption() && has_partial_faults {
            self.merge_repeated(group, since, now)
        } else {
            since
        };
        // Finding the replicas is slow, and most outages are within their budget without the faults of those.
        if self.is_explained(outage) && now <= self.deadline(outage, first, has_partial_faults, &[])
        {
            return Ok(());
        }
        let why = match self.budget(cluster, outage) {
            OutageBudget::Unexplained => {
                "no injected fault explains an interruption at that time".to_owned()
            }
            OutageBudget::Until(deadline) if now > deadline => format!(
                "a driver, the store and a replica were working, and the time allowed for recovery ended at {}",
                format_true_time(deadline)
            ),
            _ => return Ok(()),
        };
        let from = format_true_time(first);
        let to = format_true_time(now);
        let what = if first < since {
            format!("{group} was interrupted at each renewal from {from} to {to}")
        } else {
            format!("no node has served {group} from {from} to {to}")
        };
        check_failed(Invariant::ServedInTime, Some(group), what, why)
    }

    /// The budget of an outage that lasts, or has just ended.
    pub(crate) fn budget(&self, cluster: &Cluster, outage: GroupOutage) -> OutageBudget {
        let replicas = replicas_of(cluster, outage.group);
        if !self.is_explained(outage)
            && outage.server().is_some_and(|node| replicas.contains(&node))
        {
            return OutageBudget::Unexplained;
        }
        let has_partial_faults = self.faults.has_partial_faults();
        let repeated = self.repeated.get(&outage.group).filter(|repeated| {
            outage.is_interruption() && has_partial_faults && repeated.to >= outage.since
        });
        let first = repeated.map_or(outage.since, |repeated| repeated.from);
        let deadline = self.deadline(outage, first, has_partial_faults, &replicas);
        if cluster.now() <= deadline || self.can_serve(cluster, &replicas) {
            OutageBudget::Until(deadline)
        } else {
            OutageBudget::Suspended
        }
    }

    fn is_explained(&self, outage: GroupOutage) -> bool {
        let of_server = outage
            .server()
            .map_or(0, |node| self.allowances.of_node(node).interrupts_until);
        !outage.is_interruption()
            || self.unassigned.get(&outage.group) >= Some(&outage.since)
            || outage.since <= of_server.max(self.allowances.cluster.interrupts_until)
    }

    /// The end of the budget of an outage that counts from `first`. The fault of any of `replicas` may delay the next lease.
    fn deadline(
        &self,
        outage: GroupOutage,
        first: Micros,
        has_partial_faults: bool,
        replicas: &[usize],
    ) -> Micros {
        let own = first + self.own_budget(outage, has_partial_faults);
        let nodes = replicas.iter().copied().chain(outage.server());
        nodes
            .map(|node| self.allowances.of_node(node).delays_until)
            .fold(own.max(self.allowances.cluster.delays_until), Micros::max)
    }

    /// Joins an outage with the previous one of its group, if less than half a lease interval lies between them. Returns the
    /// start of the first one.
    fn merge_repeated(&mut self, group: GroupId, since: Micros, now: Micros) -> Micros {
        let max_gap = self.lease_interval() / 2;
        let repeated = self.repeated.get_or_default(group);
        if since >= repeated.to + max_gap {
            repeated.from = since;
        }
        repeated.to = now;
        repeated.from
    }

    /// For how long an outage may last without any allowance.
    fn own_budget(&self, outage: GroupOutage, has_partial_faults: bool) -> Micros {
        if has_partial_faults || !self.budgets.is_latency_steady {
            self.budgets.slow_recovery
        } else if outage.last_server.is_none() {
            self.budgets.grant
        } else {
            // A node whose wall clock runs fast stops serving a little earlier.
            let mut drifting = 2 * self.budgets.clock_step;
            // The deadline of a timed request does not follow a cluster time that runs fast.
            if self.history.has_timed_requests {
                drifting += self.lease_interval();
            }
            let drift = drifting * self.history.drift_ppm / 1_000_000;
            self.budgets.handover + drift
        }
    }

    /// Whether the faults leave a working driver, store and replica for a group with these replicas.
    fn can_serve(&self, cluster: &Cluster, replicas: &[usize]) -> bool {
        // Ignite's driver offers leases to any node in the topology, also to one that it does not reach.
        let avoids_faulty_nodes = cluster.scenario().rules().tracks_node_health;
        (avoids_faulty_nodes || !self.faults.has_partial_faults())
            && !self.faults.driver(self.active).is_watch_late
            && self.faults.can_serve(replicas)
    }
}

/// The fault event for a node whose faults have changed. If several have changed, the first that applies counts.
///
/// `must_reconnect` is true if the node continues after a pause in which one of its links had a fault.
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
        FaultEvent::FirstNodeStarted
    } else {
        FaultEvent::OtherNodeChange
    }
}

/// Whether one of the keys is that of the size record of the last stored batch.
fn has_last_size_record(store: &dyn Metastorage, keys: &[Bytes]) -> Result<bool, StoreError> {
    let last_row = Range {
        limit: Some(1),
        reverse: true,
        ..Range::prefix(SIZE_PREFIX)
    };
    let rows = store.range(&last_row)?;
    Ok(rows.iter().any(|row| keys.contains(&row.key)))
}

/// Whether copies of a driver's heartbeats may reach the store after its death. A standby takes them for new ones.
fn has_late_heartbeats(cluster: &Cluster, driver: usize) -> bool {
    cluster
        .network()
        .effects_on(Process::Driver(driver), Process::Store, cluster.now())
        .any(|kind| matches!(kind, FaultKind::Duplicate(_)))
}

/// Indexes of the nodes that may hold the lease of a group.
pub(super) fn replicas_of(cluster: &Cluster, group: GroupId) -> Vec<usize> {
    let replicas = cluster.catalog().assignment(group).stable;
    let voters = replicas.iter().filter(|replica| replica.is_voter);
    voters
        .filter_map(|replica| Some(cluster.node(&replica.name)?.index))
        .collect()
}

/// The longest lease interval in the record of any driver, as a percentage of the interval at the start.
fn recorded_percent(cluster: &Cluster) -> u32 {
    let drivers = cluster
        .drivers()
        .iter()
        .filter_map(|process| process.running.as_ref());
    let intervals = drivers.map(|driver| driver.catalog().settings().timings.lease_interval_ms);
    // Until a driver of a new generation is active, the scenario still has the timings of the earlier one.
    let scenario = if cluster.is_catalog_outdated() {
        cluster.first_scenario()
    } else {
        cluster.scenario()
    };
    let longest = intervals.fold(scenario.timings.lease_interval_ms, u64::max);
    (100 * longest).div_ceil(cluster.first_scenario().timings.lease_interval_ms) as u32
}
