//! [`AvailabilityCheck`]: a partition may be unserved only while the injected faults leave no working driver, store and replica
//! for it, plus the [budget](Budgets) of those faults.
//!
//! Each begin and end of a fault opens an [`Allowance`], of one node or of the whole cluster. A fault that hits the store, the
//! active driver or a partition's server may **interrupt** that partition. Any other fault may only **delay** a partition that
//! is waiting for a lease anyway. What a process does or believes opens none.

use std::collections::BTreeSet;
use std::mem;

use leasehold_driver::catalog::timings::Timings;
use leasehold_driver::records::request::StoreRequest;
use leasehold_driver::store_call::StoreCall;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::{MICROS_PER_MILLI, Micros};
use leasehold_scenario::{Action, Operation, Process};
use serde::Serialize;

use crate::check::budgets::Budgets;
use crate::check::faults::Health::{Blocked, Down, Unreliable, Working};
use crate::check::faults::{DriverFaults, Faults, NodeFaults};
use crate::check::violation::{
    CheckCounts, CheckResult, Invariant, check_failed, format_true_time,
};
use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, Event};
use crate::cluster::network::FaultKind;
use crate::cluster::serving::LastServer;

/// Time of all partitions between the first fault and the end of all faults, milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct PartitionTime {
    /// All of it.
    pub total_ms: u64,
    /// The part in which an interruption would have been a violation.
    pub demanded_ms: u64,
}

/// What the faults so far explain, in true time.
#[derive(Clone, Copy, Debug, Default)]
struct Allowance {
    /// An outage may begin until this time.
    interrupts_until: Micros,
    /// An outage may last until this time.
    delays_until: Micros,
}

impl Allowance {
    fn extend(&mut self, until: Micros, interrupts: bool) {
        self.delays_until = self.delays_until.max(until);
        if interrupts {
            self.interrupts_until = self.interrupts_until.max(until);
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct AvailabilityCheck {
    pub faults: Faults,
    pub budgets: Budgets,
    /// The longest timings that may be in force.
    pub timings: Timings,
    /// `None` until they change.
    scale: Option<Scale>,
    /// The driver that has last written to the store. Faults of other drivers interrupt nothing.
    pub active: usize,
    pub partition_time: PartitionTime,
    cluster: Allowance,
    nodes: Vec<Allowance>,
    /// Until this time, the cluster may recover from faults and be vulnerable to further ones. With the node if all were its own.
    recovering: (Micros, Option<usize>),
    /// Until this time, a takeover may be using up the margin of the leases.
    takeover_until: Micros,
    /// The longest recent delays of the store and of a link, and until when they count.
    delays: (Micros, Micros, Micros),
    /// Whether the current event has changed the assignments.
    have_replicas_moved: bool,
    /// The groups whose holder has lost its replica, and when their lease ends at the latest. The replica may return too late.
    unassigned: GroupMap<Micros>,
    dropped_acks: u32,
    /// Until this time, a takeover may be due to a connection that a link's fault has broken.
    reconnected_at: Micros,
    /// The paused nodes that may have such a connection. Its time-out begins only when they continue.
    paused_while_cut_off: BTreeSet<usize>,
    /// The highest rate at which a wall clock has run fast. A node can't tell that from many short freezes.
    drift_ppm: u64,
    has_begun_faults: bool,
    /// Whether the current event may begin or end a fault, and whether it is the periodic one.
    may_change: bool,
    is_sample_due: bool,
    /// The outages that the current event has ended.
    ended: Vec<Outage>,
    /// While a partial fault lasts, the outages of a group at successive renewals count as one. Its begin and its end so far.
    repeated: GroupMap<(Micros, Micros)>,
}

/// What `scale-timings` has set.
#[derive(Clone, Copy, Debug)]
struct Scale {
    percent: u32,
    changed_at: Micros,
    /// The highest percentage under which leases or waits may still last.
    highest: u32,
}

/// A group, since when it is unserved, and its last server.
type Outage = (GroupId, Micros, Option<LastServer>);

impl AvailabilityCheck {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let mut check = Self {
            faults: Faults::of(cluster, &cluster.first_scenario().timings),
            timings: cluster.first_scenario().timings,
            budgets: Budgets::of(cluster.first_scenario()),
            ..Self::default()
        };
        check
            .nodes
            .resize(cluster.nodes().len(), Allowance::default());
        check
            .cluster
            .extend(cluster.now() + check.budgets.recovery, false);
        check.takeover_until = cluster.now() + 2 * check.budgets.grant;
        check.recovering.0 = check.takeover_until;
        check
    }

    /// Since when no fault explains anything, apart from processes that are down. It can be in the future.
    pub(crate) fn quiet_since(&self) -> Micros {
        if self.faults.has_partial_faults() || !self.budgets.is_latency_steady {
            return Micros::MAX;
        }
        let all = self.nodes.iter().chain([&self.cluster]);
        all.map(|it| it.delays_until.max(it.interrupts_until))
            .max()
            .unwrap_or(0)
    }

    pub(crate) fn before_event(&mut self, cluster: &Cluster, event: &Event) {
        // An equal fault may have ended since the last comparison. This one would then look like no change.
        if self.has_begun_faults && matches!(event, Event::Operation(_)) {
            self.update_faults(cluster);
        }
        self.is_sample_due = matches!(event, Event::SafeTime);
        // A command can fail, arrive late, or be lost with the store.
        if let Some(scale) = self.scale.filter(|_| self.is_sample_due)
            && scale.percent != recorded_percent(cluster)
        {
            self.on_scale(cluster, recorded_percent(cluster));
        }
        self.may_change |= match event {
            // Some faults end without an event, and a clock can drift beyond the skew.
            Event::SafeTime => {
                self.has_begun_faults
                    || self.faults.has_old_release
                    || self.scale.is_some_and(|it| it.percent < it.highest)
                    || !self.budgets.can_renew
                    || self.faults.has_partial_faults()
            }
            Event::Request(_) => self.dropped_acks > 0,
            Event::Operation(_)
            | Event::FaultExpired
            | Event::NodeLeaves { .. }
            | Event::StoreUp
            | Event::Heal => true,
            _ => false,
        };
    }

    pub(crate) fn on_request(&mut self, cluster: &Cluster, call: &StoreCall) {
        if call.corruption_seed.is_some() && matches!(call.request, StoreRequest::Read) {
            self.allow(
                cluster.now(),
                None,
                self.budgets.slow_recovery,
                call.driver == self.active,
            );
        }
    }

    /// The store has accepted a write of a driver.
    pub(crate) fn on_driver_write(&mut self, cluster: &Cluster, driver: usize) {
        let now = cluster.now();
        let is_new = mem::replace(&mut self.active, driver) != driver;
        // Broken connections can make a takeover necessary although the links work again.
        let is_cut_off = |index: usize, _: &_| {
            now < self.reconnected_at
                && self
                    .nodes
                    .get(index)
                    .is_some_and(|it| now < it.delays_until)
        };
        if is_new
            && (self.faults.driver(driver).health != Working
                || self.may_need_other_driver(cluster, is_cut_off))
        {
            self.allow(now, None, self.budgets.slow_recovery, true);
        }
    }

    pub(crate) fn on_cluster_event(&mut self, cluster: &Cluster, event: &ClusterEvent) {
        let now = cluster.now();
        match event {
            ClusterEvent::OperationExecuted(operation) => self.on_operation(cluster, operation),
            ClusterEvent::NodeUp(_) | ClusterEvent::NodeDown(_) | ClusterEvent::DriverUp(_) => {
                self.may_change = true;
                // A pending replica holds a lease only while no stable one is up.
                self.have_replicas_moved |= cluster.scenario().has_any(&[Action::MoveAssignments]);
            }
            ClusterEvent::DriverDown(driver) => {
                self.may_change = true;
                // It has started again within the same event.
                if cluster.driver_roles().nth(*driver).flatten().is_some() {
                    self.allow(now, None, self.budgets.recovery, *driver == self.active);
                }
            }
            ClusterEvent::MemberState(..) | ClusterEvent::ReplicasMoved | ClusterEvent::Healed => {
                self.have_replicas_moved = true;
                self.may_change = true;
                self.allow_new_choice(now);
            }
            ClusterEvent::LongRequests(node, _, end) => {
                let last_expiration = *end + self.budgets.grant;
                self.nodes
                    .get_mut(*node)
                    .into_iter()
                    .for_each(|it| it.extend(last_expiration, false));
            }
            ClusterEvent::ServingStarted(starts) => {
                // A holder can lose its replica while its lease is on the way.
                self.have_replicas_moved |= now < self.cluster.delays_until
                    && cluster.scenario().has_any(&[Action::MoveAssignments]);
                self.ended.extend(
                    starts
                        .iter()
                        .map(|it| (it.group, now - it.unserved_for, it.last_server)),
                );
            }
            _ => {}
        }
    }

    /// Handles the operations that [`Faults`] does not show, because they are over at once.
    fn on_operation(&mut self, cluster: &Cluster, operation: &Operation) {
        let (now, scenario, budgets) = (cluster.now(), cluster.first_scenario(), self.budgets);
        self.has_begun_faults |= operation.action.is_fault();
        match operation.action {
            // No lease depends on the record of outages.
            Action::DeleteKeys | Action::DamageKey if operation.prefix() == "outage/" => {}
            Action::RestoreStore
            | Action::DeleteKeys
            | Action::DamageKey
            | Action::RecreateCluster => self.allow(now, None, budgets.recovery, true),
            Action::ScaleTimings => self.on_scale(cluster, operation.percent()),
            Action::ConcurrentWrite => self.allow_lost_write(cluster),
            // A renewal has to wait for the write of the denial.
            Action::Resign if scenario.rules().writes_only_at_ticks => {
                self.allow_lost_write(cluster)
            }

            Action::DriftClock => {
                self.drift_ppm = self.drift_ppm.max(operation.ppm().max(0).unsigned_abs())
            }
            Action::StepClock => {
                let target = scenario
                    .all_process_names()
                    .select_or_all(operation.target.as_deref());
                for (_, node) in self
                    .nodes
                    .iter_mut()
                    .enumerate()
                    .filter(|(it, _)| target.covers(Process::Node(*it)))
                {
                    node.extend(now + budgets.clock_step, true);
                }
                self.allow_new_choice(now);
            }
            _ => {}
        }
    }

    /// New timings explain no outage. They only prolong what faults explain.
    fn on_scale(&mut self, cluster: &Cluster, percent: u32) {
        let (now, highest) = (cluster.now(), self.scale.map_or(0, |it| it.highest));
        self.scale = Some(Scale {
            percent,
            changed_at: now,
            highest: highest.max(percent),
        });
        self.update_budgets(cluster);
        let prolong = |until: &mut Micros, budget: Micros| {
            if *until >= now {
                *until = (now + budget).max(*until);
            }
        };
        for allowance in self.nodes.iter_mut().chain([&mut self.cluster]) {
            prolong(&mut allowance.interrupts_until, self.budgets.last_expiry);
            prolong(&mut allowance.delays_until, self.budgets.slow_recovery);
        }
        prolong(&mut self.recovering.0, self.budgets.slow_recovery);
        prolong(&mut self.reconnected_at, self.budgets.reconnect);
    }

    /// A write has to be repeated. With a fast store the leases outlast that once.
    fn allow_lost_write(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        self.allow(
            now,
            None,
            self.budgets.recovery,
            !self.budgets.can_renew_in_takeover,
        );
        self.takeover_until = now + self.timings.lease_interval_ms * MICROS_PER_MILLI;
    }

    /// The next holder of a partition that is unserved may have to be chosen again.
    fn allow_new_choice(&mut self, now: Micros) {
        match self.faults.has_partial_faults() || now < self.recovering.0 {
            true => self.cluster.extend(now + self.budgets.slow_recovery, false),
            false => self.cluster.extend(now + 2 * self.budgets.grant, false),
        }
    }

    /// Opens the allowance of a fault of a node, or of the cluster.
    fn allow(&mut self, now: Micros, node: Option<usize>, budget: Micros, interrupts: bool) {
        let overlaps = self.faults.has_partial_faults()
            || (now < self.recovering.0 && self.recovering.1 != node);
        let until = now
            + if overlaps {
                self.budgets.slow_recovery
            } else {
                budget
            };
        self.recovering = (self.recovering.0.max(until), node.filter(|_| !overlaps));
        if now < self.takeover_until {
            self.cluster.extend(now + self.budgets.last_expiry, true);
            self.cluster.extend(now + self.budgets.recovery, false);
        }
        let allowance = node.and_then(|it| self.nodes.get_mut(it));
        let allowance = allowance.unwrap_or(&mut self.cluster);
        allowance.extend(now + budget.min(self.budgets.last_expiry), interrupts);
        allowance.extend(until, false);
    }

    /// Opens the allowances of the faults that have begun or ended, and extends those of the faults that last.
    fn update_faults(&mut self, cluster: &Cluster) {
        let (now, old) = (
            cluster.now(),
            mem::replace(&mut self.faults, Faults::of(cluster, &self.timings)),
        );
        self.update_budgets(cluster);
        let budgets = self.budgets;
        self.nodes
            .resize(self.faults.nodes.len(), Allowance::default());
        let dropped_acks = cluster.environment().2.faults.dropped_acks;
        if mem::replace(&mut self.dropped_acks, dropped_acks) > dropped_acks {
            self.allow_lost_write(cluster);
        }
        if old != self.faults {
            self.on_change(cluster, &old);
        }

        if self.faults.is_store_down || !budgets.can_renew || !self.faults.has_driver() {
            self.allow(now, None, budgets.recovery, true);
        }
        for (node, allowance) in self.faults.nodes.iter().zip(&mut self.nodes) {
            if matches!(node.health, Unreliable | Blocked) || node.link(self.active) != Working {
                allowance.interrupts_until = now + budgets.last_expiry;
            }
        }
        // A driver that gets no replies in time may still store renewals, which nodes that watch the store receive.
        let (health, scenario) = (
            self.faults.driver(self.active).health,
            cluster.first_scenario(),
        );
        if self.may_need_other_driver(cluster, |_, node| node.link(self.active) != Working)
            || health == Unreliable
            || (health == Blocked && scenario.rules().nodes_watch_store)
        {
            self.cluster.interrupts_until =
                self.cluster.interrupts_until.max(now + budgets.last_expiry);
        }
    }

    fn update_budgets(&mut self, cluster: &Cluster) {
        let (now, faults) = (cluster.now(), &self.faults);
        let quiet_since = self.quiet_since();
        if let Some(scale) = &mut self.scale
            && now.saturating_sub(quiet_since.max(scale.changed_at)) > self.budgets.recovery
        {
            scale.highest = scale.percent;
        }
        let scaled = self
            .scale
            .filter(|it| it.highest > 100)
            .map(|it| cluster.first_scenario().scaled(it.highest));
        self.timings = scaled.as_ref().unwrap_or(cluster.first_scenario()).timings;
        let budgets = |store, link| {
            let of = |scenario| Budgets::new(scenario, cluster.group_count(), store, link);
            let first = of(cluster.first_scenario());
            scaled.as_ref().map_or(first, |it| first.or_longer(of(it)))
        };
        let current = budgets(faults.store_delay, faults.link_delay);
        let (store, link, until) = &mut self.delays;
        if now > *until {
            (*store, *link) = (0, 0);
        }
        if faults.store_delay + faults.link_delay > 0 {
            (*store, *link) = (faults.store_delay.max(*store), faults.link_delay.max(*link));
            *until = now + 2 * current.request;
        }
        self.budgets = if now > *until {
            current
        } else {
            budgets(*store, *link)
        };
        if faults.has_old_release {
            let longer = self.budgets.grant + self.timings.max_skew_ms * MICROS_PER_MILLI;
            self.budgets.crash += longer;
            self.budgets.handover = longer;
        }
    }

    /// Whether nodes are cut off, so that the active driver may reach no replica of some group.
    fn may_need_other_driver(
        &self,
        cluster: &Cluster,
        is_cut_off: impl Fn(usize, &NodeFaults) -> bool,
    ) -> bool {
        let nodes = || self.faults.nodes.iter().enumerate();
        let missing =
            nodes().filter(|(index, it)| is_cut_off(*index, it) || !it.works_with(self.active));
        self.faults.drivers.len() > 1
            && nodes().any(|(index, it)| is_cut_off(index, it))
            && missing.count() >= cluster.scenario().cluster.replicas as usize
    }

    fn on_change(&mut self, cluster: &Cluster, old: &Faults) {
        let (now, budgets, new) = (cluster.now(), self.budgets, self.faults.clone());
        let was_quiet =
            now >= self.recovering.0 && !old.has_partial_faults() && !new.has_partial_faults();
        if (old.is_store_down, old.store_delay, old.has_old_release)
            != (new.is_store_down, new.store_delay, new.has_old_release)
        {
            self.allow(now, None, budgets.recovery, old.is_store_down);
        }
        for (index, (old, driver)) in old
            .drivers
            .iter()
            .zip(&new.drivers)
            .enumerate()
            .filter(|(_, (old, new))| old != new)
        {
            let is_hit = index == self.active && old.health != driver.health;
            let has_standby = new.drivers.contains(&DriverFaults::default());
            let is_replaced_in_time = driver.health == Down
                && was_quiet
                && has_standby
                && budgets.can_renew_in_takeover
                && !has_late_heartbeats(cluster, index);
            let budget = if driver.health == Blocked {
                budgets.slow_recovery
            } else {
                budgets.recovery
            };
            self.allow(now, None, budget, is_hit && !is_replaced_in_time);

            if is_hit {
                self.takeover_until = now + self.timings.lease_interval_ms * MICROS_PER_MILLI;
            }
        }
        let added = NodeFaults {
            is_leaving: true,
            ..NodeFaults::default()
        };
        let was_any_up = old.nodes.iter().any(|it| it.works_with(self.active));
        for (index, new) in new.nodes.iter().enumerate() {
            let old = old.nodes.get(index).unwrap_or(&added);
            let must_reconnect = !new.is_paused && self.paused_while_cut_off.remove(&index);
            let (budget, interrupts) = match () {
                () if old == new => continue,
                () if old.links != new.links => (
                    budgets.slow_recovery,
                    old.link(self.active) != new.link(self.active) || old.stops != new.stops,
                ),
                () if must_reconnect => (budgets.slow_recovery, true),
                () if old.stops != new.stops => (budgets.crash, true),
                () if old.is_paused || matches!(old.health, Unreliable | Blocked) => {
                    (budgets.recovery, true)
                }
                () if old.clock != new.clock => {
                    self.nodes[index].extend(now + budgets.clock_step, true);
                    (budgets.recovery, false)
                }
                // A driver without nodes does not become active.
                () if !was_any_up => (budgets.recovery, false),
                () => (
                    2 * budgets.grant + cluster.scenario().failures.join_ms * MICROS_PER_MILLI,
                    false,
                ),
            };
            self.allow(now, Some(index), budget, interrupts);
            if old.links != new.links || must_reconnect {
                self.reconnected_at = now + budgets.reconnect;
            }
            if new.is_paused && old.links != new.links {
                self.paused_while_cut_off.insert(index);
            }
            if old.links != new.links
                || self.faults.has_partial_faults()
                || now < self.cluster.delays_until
            {
                // Any node can decide which driver is active, and how long that waits for lost leases.
                self.cluster.extend(now + budgets.slow_recovery, false);
            }
        }
    }

    pub(crate) fn after_step(&mut self, cluster: &Cluster, counts: &CheckCounts) -> CheckResult {
        if mem::take(&mut self.may_change) {
            self.update_faults(cluster);
        }
        if mem::take(&mut self.have_replicas_moved) {
            self.find_unassigned(cluster);
        }
        if !self.ended.is_empty() {
            let ended = mem::take(&mut self.ended);
            self.check_outages(cluster, ended.into_iter())?;
        }
        if !mem::take(&mut self.is_sample_due) {
            return Ok(());
        }
        let demanded = self.demanded_groups(cluster);
        if demanded > 0 {
            counts.count(Invariant::ServedInTime);
        }
        if self.has_begun_faults && cluster.healed_at().is_none() {
            let interval_ms = cluster.first_scenario().timings.safe_time_ms;
            self.partition_time.total_ms += cluster.group_count() * interval_ms;
            self.partition_time.demanded_ms += demanded * interval_ms;
        }
        self.check_outages(
            cluster,
            cluster
                .serving()
                .unserved()
                .map(|(group, it)| (group, it.since, it.last_server)),
        )
    }

    fn find_unassigned(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        for node in cluster.nodes() {
            let served = node
                .replica(now)
                .into_iter()
                .flat_map(|(it, time)| it.served_rows(time));
            let lost =
                served.filter(|row| !replicas_of(cluster, row.group()).contains(&node.index));
            self.unassigned
                .extend(lost.map(|row| (row.group(), now + self.budgets.last_expiry)));
        }
    }

    /// Number of groups that are served, and that no fault may interrupt now.
    fn demanded_groups(&self, cluster: &Cluster) -> u64 {
        let now = cluster.now();
        if now <= self.cluster.interrupts_until {
            return 0;
        }
        let nodes = self
            .nodes
            .iter()
            .zip(cluster.nodes())
            .filter(|(it, node)| now <= it.interrupts_until && !node.is_paused());
        let excused: usize = nodes
            .filter_map(|(_, node)| node.replica(now))
            .map(|(it, time)| it.served_rows(time).count())
            .sum();
        cluster
            .group_count()
            .saturating_sub((cluster.unserved_count() + excused) as u64)
    }

    fn check_outages(
        &mut self,
        cluster: &Cluster,
        outages: impl Iterator<Item = Outage>,
    ) -> CheckResult {
        let now = cluster.now();
        let is_impaired = self.faults.has_partial_faults();
        let max_gap = self.timings.lease_interval_ms * MICROS_PER_MILLI / 2;
        for (group, since, server) in outages {
            let allowance = server
                .and_then(|it| self.nodes.get(usize::from(it.node)))
                .copied()
                .unwrap_or_default();
            let is_explained = server.is_none_or(|it| it.is_planned)
                || self.unassigned.get(&group) >= Some(&since)
                || since
                    <= allowance
                        .interrupts_until
                        .max(self.cluster.interrupts_until);
            let mut first = since;
            if is_impaired && server.is_some_and(|it| !it.is_planned) {
                let (begin, end) = self.repeated.get_or_default(group);
                first = if since < *end + max_gap {
                    *begin
                } else {
                    since
                };
                (*begin, *end) = (first, now);
            }
            let budget = match server {
                _ if is_impaired || !self.budgets.is_latency_steady => self.budgets.slow_recovery,
                None => self.budgets.grant,
                Some(_) => {
                    self.budgets.handover + 2 * self.budgets.clock_step * self.drift_ppm / 1_000_000
                }
            };
            let until = (first + budget)
                .max(allowance.delays_until)
                .max(self.cluster.delays_until);
            if is_explained && now <= until {
                continue;
            }
            let replicas = replicas_of(cluster, group);
            let until = replicas
                .iter()
                .filter_map(|it| self.nodes.get(*it))
                .fold(until, |until, it| until.max(it.delays_until));
            let why =
                if !is_explained && server.is_some_and(|it| replicas.contains(&it.node.into())) {
                    "no injected fault explains an interruption at that time".to_owned()
                } else if now > until && self.can_serve(cluster, &replicas) {
                    format!(
                        "a driver, the store and a replica work, and its budget ended at {}",
                        format_true_time(until)
                    )
                } else {
                    continue;
                };
            let (from, to) = (format_true_time(first), format_true_time(now));
            let what = match first < since {
                true => format!("{group} was interrupted at each renewal from {from} to {to}"),
                false => format!("no node has served {group} from {from} to {to}"),
            };
            return check_failed(Invariant::ServedInTime, Some(group), what, why);
        }
        Ok(())
    }

    fn can_serve(&self, cluster: &Cluster, replicas: &[usize]) -> bool {
        // Ignite's driver keeps to any node in the topology.
        let is_promised =
            cluster.scenario().rules().tracks_node_health || !self.faults.has_partial_faults();
        is_promised
            && !self.faults.driver(self.active).is_watch_late
            && self.faults.can_serve(replicas)
    }
}

/// Whether copies of a driver's heartbeats may reach the store after its death. A standby takes them for new ones.
fn has_late_heartbeats(cluster: &Cluster, driver: usize) -> bool {
    let (_, network, _) = cluster.environment();
    network
        .effects_on(Process::Driver(driver), Process::Store, cluster.now())
        .any(|it| matches!(it, FaultKind::Duplicate(_)))
}

/// Indexes of the nodes that may hold the lease of a group.
pub(super) fn replicas_of(cluster: &Cluster, group: GroupId) -> Vec<usize> {
    let replicas = cluster.catalog().assignment(group).stable;
    let voters = replicas.iter().filter(|it| it.is_voter);
    voters
        .filter_map(|it| Some(cluster.node(&it.name)?.index))
        .collect()
}

/// The longest lease interval in the record of any driver, as a percentage of that at the start.
fn recorded_percent(cluster: &Cluster) -> u32 {
    let drivers = (cluster.environment().0.iter()).filter_map(|it| it.running.as_ref());
    let intervals = drivers.map(|it| it.catalog().settings().timings.lease_interval_ms);
    let longest = intervals.fold(cluster.scenario().timings.lease_interval_ms, u64::max);
    (100 * longest).div_ceil(cluster.first_scenario().timings.lease_interval_ms) as u32
}
