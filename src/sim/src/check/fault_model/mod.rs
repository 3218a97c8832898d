//! [`FaultModel`]: follows the injected faults, and computes which outages they explain.
//!
//! The model has two steps:
//!
//! 1. It turns each start and end of an injected fault into a [`FaultEvent`]. What a process does
//!    or believes is no event.
//! 2. The table in `fault_table.rs` gives that event a budget, and says whether it may
//!    **interrupt** a served partition or only **delay** one that is waiting for a lease anyway.
//!    This opens an allowance, of one node or of the whole cluster.
//!
//! The checks compare what the cluster does with the allowances.

mod connections;
mod delays;
mod disturbance;
mod generation_wait;
mod scale;

use std::mem;
use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_driver::store_call::StoreCall;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::members::MemberState;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::records::cluster::RECORD_KEY;
use leasehold_metadata::records::request::StoreRequest;
use leasehold_metadata::records::{EPOCH_KEY, LEASE_PREFIX, SIZE_PREFIX, is_batch_key};
use leasehold_metastorage::store::{Bytes, Metastorage, Range, StoreError};
use leasehold_scenario::{Action, Operation, Process};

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

/// The faults that are in effect, and the effects of earlier faults that outlast them.
#[derive(Debug, Default)]
pub(crate) struct FaultModel {
    /// The faults that are in effect.
    pub faults: Faults,
    /// The budgets for the present timings and delays.
    pub budgets: Budgets,
    /// The longest timings that may be in force.
    pub timings: Timings,
    /// Index of the driver that has last written to the store. The others count as standbys.
    pub active: usize,
    /// Whether any fault was injected.
    pub has_faults: bool,
    pub allowances: Allowances,
    /// Whether the driver `active` runs and has the active role.
    is_active_working: bool,
    /// Whether the current event may have started or ended a fault.
    may_faults_have_changed: bool,
    /// `None` until an operation changes the timings.
    scale: Option<Scale>,
    delays: RecentDelays,
    /// Number of dropped acknowledgements that have got their allowance.
    dropped_acks: u64,
    connections: BrokenConnections,
    /// A fault may have kept the active driver from using the store, or another driver was active.
    driver_disturbance: Disturbance,
    /// A fault may have kept the reports of a running node from the active driver, or made their
    /// times wrong.
    report_disturbance: Disturbance,
    /// `None` until the cluster is brought back in a new generation.
    generation_wait: Option<GenerationWait>,
}

impl FaultModel {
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

    /// Since when no fault explains anything, apart from processes that are down. The time can be
    /// in the future. `None` while a partial fault lasts, or if the latency varies so much that
    /// heartbeats can be missed at any time.
    pub(crate) fn quiet_since(&self) -> Option<ClusterTime> {
        if self.faults.has_partial_faults() || !self.budgets.is_latency_steady {
            return None;
        }
        Some(self.allowances.end())
    }

    /// Since when the same driver has been active, and has reached the store and all running nodes.
    /// Nodes may have stopped and started meanwhile. `None` while that is not so.
    pub(crate) fn undisturbed_since(&self) -> Option<ClusterTime> {
        if self.is_driver_disturbed() || self.are_reports_disturbed() {
            return None;
        }
        Some(
            self.driver_disturbance
                .end()
                .max(self.report_disturbance.end()),
        )
    }

    /// Whether the driver has been [undisturbed](Self::undisturbed_since) since the last renewal
    /// before a time.
    pub(crate) fn was_undisturbed(&self, at: ClusterTime) -> bool {
        self.undisturbed_since()
            .is_some_and(|since| since + self.budgets.last_expiry < at)
    }

    /// Whether the reports of all running nodes have reached the active driver since the last
    /// renewal before a time.
    pub(crate) fn were_reports_reliable(&self, at: ClusterTime) -> bool {
        !self.are_reports_disturbed()
            && self.report_disturbance.end() + self.budgets.last_expiry < at
    }

    /// Since when the same driver has been active, and has reached the store. `None` while that is
    /// not so.
    pub(crate) fn driver_undisturbed_since(&self) -> Option<ClusterTime> {
        (!self.is_driver_disturbed()).then_some(self.driver_disturbance.end())
    }

    /// Since when the active driver must have stored the progress of its wait for an earlier
    /// generation.
    pub(crate) fn generation_wait_since(&self) -> Option<ClusterTime> {
        // Requests without a reply are repeated after half a lease interval at the latest.
        Some(self.generation_wait?.storable_since() + self.lease_interval() / 2)
    }

    /// The time in which a change of the cluster record must be stored: a driver reads and writes
    /// it, after an earlier change.
    pub(crate) fn record_write_time(&self) -> Duration {
        2 * self.timings.tick + 4 * self.budgets.request
    }

    /// Whether the current event may have started or ended a fault.
    pub(crate) fn may_faults_have_changed(&self) -> bool {
        self.may_faults_have_changed
    }

    /// Whether the node with this index works with the active driver, and is a member that is not
    /// draining.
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

    /// Whether a fault lasts that can keep the reports of a running node from a driver, or make
    /// their times wrong.
    pub(crate) fn are_reports_disturbed(&self) -> bool {
        self.faults.nodes.iter().any(|node| {
            !node.links.is_empty()
                || matches!(node.health, Unreliable | Blocked)
                || node.has_wrong_clock
        })
    }

    /// Records the disturbances that last, or have lasted until now.
    fn record_disturbances(&mut self, now: ClusterTime) {
        if self.is_driver_disturbed() {
            // Requests without a reply are repeated after half a lease interval at the latest.
            let until = now + self.lease_interval() / 2 + self.budgets.request;
            self.driver_disturbance.extend(until);
        }
        if self.are_reports_disturbed() {
            self.report_disturbance.extend(now + self.budgets.reconnect);
        }
    }

    /// Lets the wait for an earlier generation delay all partitions. Call it at the periodic event.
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
            self.allowances
                .cluster
                .extend(cluster.now() + self.budgets.recovery, Effect::Delays);
        }
    }

    /// Handles the start of a new generation, which has the first timings. Only its wait and the
    /// nodes that are still cut off have to do with the longer ones.
    fn on_new_generation(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        let longest = cluster.longest_lease();
        self.allowances
            .cluster
            .extend(now + self.budgets.last_expiry, Effect::Interrupts);
        if self.faults.has_partial_faults() || self.connections.may_be_broken(now) {
            self.allowances
                .cluster
                .extend(now + self.budgets.reconnect, Effect::Delays);
            self.report_disturbance.extend(now + self.budgets.reconnect);
        }
        if let Some(scale) = &mut self.scale {
            *scale = Scale::new(now, 100);
        }
        self.update_budgets(cluster);
        // The earlier maximum skew is not known, and can be a quarter of the lease interval.
        let total = (longest + longest / 4).saturating_sub(self.lease_interval());
        self.generation_wait = Some(GenerationWait::new(now, total));
    }

    // Step 1: from the events of the simulation to fault events.

    pub(crate) fn before_event(&mut self, cluster: &Cluster, event: &Event) {
        // An equal fault may have ended since the last comparison. The new one would then look like
        // no change.
        if self.has_faults && matches!(event, Event::Operation(_)) {
            self.update_faults(cluster);
        }
        // The command that changes the timings can fail, arrive late, or be lost with the store.
        if matches!(event, Event::SafeTime)
            && let Some(scale) = self.scale
            && scale.percent() != recorded_percent(cluster)
        {
            self.on_scale(cluster, recorded_percent(cluster));
        }
        self.may_faults_have_changed |= match event {
            // Some faults end without an event, and a clock can drift beyond the skew.
            Event::SafeTime => {
                self.has_faults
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
                // A driver that has started again within the same event does not appear as down in
                // `Faults`.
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
            // The next holder has to wait until the requests of this node have ended.
            ClusterEvent::LongRequests(node, _, end) => {
                if let Some(allowance) = self.allowances.nodes.get_mut(*node) {
                    allowance.extend(*end + self.budgets.grant, Effect::Delays);
                }
            }
            _ => {}
        }
    }

    /// Handles the operations that [`Faults`] does not show, because they are over at once.
    fn on_operation(&mut self, cluster: &Cluster, operation: &Operation) {
        let now = cluster.now();
        let scenario = cluster.first_scenario();
        self.has_faults |= operation.action.is_fault();
        match operation.action {
            Action::RestoreStore | Action::RecreateCluster => {
                self.allow(now, None, FaultEvent::WritesLost);
            }
            Action::ScaleTimings => self.on_scale(cluster, operation.percent()),
            Action::ConcurrentWrite => self.allow_repeated_write(now),
            // A renewal has to wait for the write of the denial.
            Action::Resign if scenario.rules().writes_only_at_ticks => {
                self.allow_repeated_write(now);
            }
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

    /// Handles keys that were deleted or damaged. The epoch and the last size record are conditions
    /// of the next write. No lease depends on older size records or on the record of outages.
    pub(crate) fn on_values_lost(
        &mut self,
        now: ClusterTime,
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

    /// Handles a change of the timings. It explains no outage, and only prolongs what faults
    /// explain.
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

    /// Follows the faults that the current event has started or ended.
    pub(crate) fn after_step(&mut self, cluster: &Cluster) {
        if mem::take(&mut self.may_faults_have_changed) {
            self.update_faults(cluster);
        }
        let dropped_acks = cluster.store_process().dropped_acks;
        if dropped_acks > self.dropped_acks {
            self.dropped_acks = dropped_acks;
            self.allow_repeated_write(cluster.now());
        }
    }

    /// Opens the allowances of the faults that have started or ended, and extends those of the
    /// faults that last.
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
            // If the store has just gone down, `allow_lasting_faults` allows the interruption.
            self.allow(now, None, FaultEvent::LatencyChanged);
        }
    }

    /// `was_quiet` is true if no other fault is in effect, and the cluster has recovered from all
    /// earlier ones.
    fn on_drivers_changed(&mut self, cluster: &Cluster, old: &Faults, was_quiet: bool) {
        let now = cluster.now();
        let has_standby = self.faults.drivers.contains(&DriverFaults::default());
        let can_replace_in_time = was_quiet && has_standby && self.budgets.can_renew_in_takeover;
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

    fn on_nodes_changed(&mut self, now: ClusterTime, old: &Faults) {
        // Until a node is added, it counts as one that has left.
        let not_added = NodeFaults {
            is_leaving: true,
            ..NodeFaults::default()
        };
        let was_any_up = old.nodes.iter().any(|node| node.works_with(self.active));
        for (index, new) in self.faults.nodes.clone().iter().enumerate() {
            let old = old.nodes.get(index).unwrap_or(&not_added);
            let must_reconnect = !new.is_paused && self.connections.take_paused(index);
            if old == new {
                continue;
            }
            let event = node_event(old, new, self.active, must_reconnect, was_any_up);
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
                // Any node can decide which driver is active, and how long that driver waits for
                // lost leases. So all partitions may be delayed. This also applies during the first
                // recovery, after the start of the cluster.
                self.allowances
                    .cluster
                    .extend(now + self.budgets.slow_recovery, Effect::Delays);
            }
        }
    }

    // Step 2: from fault events to allowances.

    /// Opens the allowance for a fault of a node, or of the cluster if `node` is `None`.
    fn allow(&mut self, now: ClusterTime, node: Option<usize>, event: FaultEvent) {
        if matches!(event, FaultEvent::WritesLost | FaultEvent::BookkeepingLost) {
            self.driver_disturbance.extend(now + self.budgets.recovery);
            // The store may have lost the progress of the wait.
            if let Some(wait) = &mut self.generation_wait {
                wait.restart(now);
            }
        }
        let tolerance = event.tolerance(&self.budgets);
        let has_partial_faults = self.faults.has_partial_faults();
        self.allowances
            .open(now, node, tolerance, &self.budgets, has_partial_faults);
    }

    /// Allows for a write that has to be repeated. Like a takeover, that delays a renewal.
    fn allow_repeated_write(&mut self, now: ClusterTime) {
        let event = if self.budgets.can_renew_in_takeover {
            FaultEvent::WriteRepeated
        } else {
            FaultEvent::WriteRepeatedSlowly
        };
        self.allow(now, None, event);
        self.allowances.takeover_until = now + self.lease_interval();
    }

    /// Allows the time to choose another next holder for the partitions that are unserved.
    fn allow_new_choice(&mut self, now: ClusterTime) {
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
        // A driver that gets no replies in time may still store renewals, which nodes that watch
        // the store receive.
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
        if let Some(quiet_since) = self.quiet_since()
            && let Some(scale) = &mut self.scale
        {
            scale.settle(now, quiet_since, self.budgets.recovery);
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
        // A release without handovers has to offer each next lease.
        if faults.has_old_release {
            let negotiation = self.budgets.grant + self.timings.max_skew;
            self.budgets.crash += negotiation;
            self.budgets.handover = negotiation;
        }
    }

    pub(crate) fn lease_interval(&self) -> Duration {
        self.timings.lease_interval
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
}

/// The fault event for a node whose faults have changed. If several have changed, the first that
/// applies counts.
///
/// `must_reconnect` is true if the node continues after a pause in which one of its links had a
/// fault.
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

/// Whether copies of a driver's heartbeats may reach the store after its death. A standby takes
/// them for new ones.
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
        assert_eq!(
            node_event(&old, &cut, 0, false, true),
            FaultEvent::StandbyLinkChanged
        );
        assert_eq!(
            node_event(&old, &cut, 1, false, true),
            FaultEvent::ActiveLinkChanged
        );
    }
}
