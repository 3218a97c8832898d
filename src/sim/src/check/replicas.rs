//! Checks that the replicas of the partitions are placed on the right nodes (the invariant
//! `replicas-kept`).
//!
//! Only a node with a replica can get a lease, so the check of availability accepts an outage if
//! all replicas in the cluster record are down. A driver that left replicas on dead nodes would
//! pass that check. This module therefore compares the cluster record with the nodes that really
//! run. `downtime.rs` checks the exact time at which a dead node is replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::members::MemberState;
use leasehold_scenario::{Operation, Parameter};

use crate::check::Invariant;
use crate::check::availability::replicas_of;
use crate::check::downtime::{DowntimeCheck, may_hold_leases};
use crate::check::fault_model::FaultModel;
use crate::check::faults::{DriverFaults, Faults};
use crate::check::violation::{CheckCounts, CheckResult, check_failed};
use crate::cluster::Cluster;
use crate::cluster::process::NodeProcess;
use crate::transcript::format_clock;

#[derive(Debug, Default)]
pub(crate) struct ReplicaCheck {
    /// Since when the cluster has been left alone: no operation has run, no fault has begun or
    /// ended, and no fault has hindered the active driver.
    unchanged_since: ClusterTime,
    /// The faults at the last check, to notice when they change.
    faults: Faults,
    /// The time from which drivers can be expected to receive a node's announcement of its planned
    /// stop. It is the last start of a driver, or the end of the last fault that has a duration,
    /// whichever is later.
    connected_since: ClusterTime,
    checked_at: ClusterTime,
    pub downtimes: DowntimeCheck,
    has_lost_writes: bool,
    /// The last cluster record that a driver has stored.
    pub stored: Option<Arc<Catalog>>,
    /// The last cluster record that `check_spread` has looked at, so that it checks each one only
    /// once.
    spread_checked_for: Option<Arc<Catalog>>,
}

impl ReplicaCheck {
    pub(crate) fn on_operation(&mut self, now: ClusterTime, operation: &Operation) {
        self.unchanged_since = now;
        if operation.action.is_fault() && operation.action.takes(Parameter::For) {
            self.connected_since = self.connected_since.max(now + operation.duration());
        }
    }

    pub(crate) fn on_driver_up(&mut self, now: ClusterTime) {
        self.connected_since = self.connected_since.max(now);
    }

    pub(crate) fn on_writes_lost(&mut self) {
        self.downtimes.on_writes_lost();
        self.has_lost_writes = true;
    }

    /// Checks a cluster record that a driver has just stored. It must not mark a node as `Replaced`
    /// (its replicas move away) or as `Forgotten` before the node has been down for long enough. It
    /// also must not mark a node as `Removed` or `Forgotten` while the node has a stored lease.
    pub(crate) fn on_record(
        &mut self,
        cluster: &Cluster,
        driver: usize,
        new: &Arc<Catalog>,
        fault_model: &FaultModel,
    ) -> CheckResult {
        let old = self.stored.replace(new.clone());
        // The new cluster record is compared with the one from which the driver has derived it.
        // Normally that is the last stored one. After the store has lost writes it can be another,
        // so the driver's own copy is used. See the scenario `moved-replicas-after-restore`.
        let own = cluster.drivers()[driver]
            .running
            .as_ref()
            .filter(|_| self.has_lost_writes)
            .map(|driver| driver.catalog());
        let old = own.or(old.as_ref()).unwrap_or(cluster.catalog());
        self.downtimes.update(cluster, fault_model);
        self.downtimes.on_record(cluster, old, new)?;
        // The rest checks that a node with a stored lease is not removed or forgotten. That is
        // skipped once the store has lost writes, because a restore can bring back leases of a node
        // that has rightly been removed since. See the scenario `moved-replicas-after-restore`.
        let Some(stored) = cluster.watched_batch().filter(|_| !self.has_lost_writes) else {
            return Ok(());
        };
        let batch = &stored.batch;
        for (holder, _) in batch.lease_counts() {
            let name = batch.dictionary().name(holder.name);
            let state = new.members().of(name);
            if !may_hold_leases(state) && may_hold_leases(old.members().of(name)) {
                let first = format!("{name} has a stored lease");
                let second = format!("it is {}", state.name());
                return check_failed(Invariant::ReplicasKept, None, first, second);
            }
        }
        Ok(())
    }

    /// Checks that each partition has the full number of replicas, all on members of the cluster,
    /// and in as many availability zones as possible. Replicas that were imported from an existing
    /// cluster are exempt. Nothing is checked if the cluster has no availability zones and all
    /// replicas are placed by hash.
    fn check_spread(&mut self, cluster: &Cluster) -> CheckResult {
        let scenario = cluster.scenario();
        let catalog = cluster.catalog();
        let checked = self.spread_checked_for.replace(catalog.clone());
        if (scenario.availability_zones.is_empty() && catalog.record().pinned.is_empty())
            || !scenario.rules().spreads_replicas
            || checked.is_some_and(|checked| Arc::ptr_eq(&checked, catalog))
        {
            return Ok(());
        }
        // A node without an availability zone counts as a zone of its own.
        let zone_of = |node: &NodeName| scenario.availability_zone_of(node).ok_or(node.clone());
        let zones: BTreeMap<_, _> = catalog
            .nodes()
            .iter()
            .map(|node| (node, zone_of(node)))
            .collect();
        let available = zones.values().collect::<BTreeSet<_>>().len();
        for group in catalog.groups().filter(|group| {
            scenario.initial_state.is_none() || !catalog.record().pinned.contains_key(group)
        }) {
            let replicas = catalog.assignment(group).stable;
            let members: BTreeSet<_> = replicas
                .iter()
                .map(|replica| &replica.name)
                .filter(|name| zones.contains_key(name))
                .collect();
            let expected = zones.len().min(catalog.record().replicas as usize);
            if members.len() != expected || replicas.len() != expected {
                let first = format!("each partition must have {expected} replicas");
                let second = format!(
                    "{group} has {}, on {} members",
                    replicas.len(),
                    members.len()
                );
                return check_failed(Invariant::ReplicasKept, Some(group), first, second);
            }
            let used: BTreeSet<_> = replicas
                .iter()
                .map(|replica| zones.get(&replica.name))
                .collect();
            if used.len() < available.min(replicas.len()) {
                let first = format!("the nodes are in {available} availability zones");
                let second = format!(
                    "the {} replicas of {group} are in {}",
                    replicas.len(),
                    used.len()
                );
                return check_failed(Invariant::ReplicasKept, Some(group), first, second);
            }
        }
        Ok(())
    }

    /// Checks the placement of the replicas, at most once per tick. After the cluster has had the
    /// time to recover from all faults, each working node must have replicas. A node must have lost
    /// its replicas if it has been down for longer than the setting `replace-after`, or if its
    /// planned stop has left a partition without a running replica.
    pub(crate) fn check(
        &mut self,
        cluster: &Cluster,
        fault_model: &FaultModel,
        counts: &CheckCounts,
    ) -> CheckResult {
        let now = cluster.now();
        let faults = &fault_model.faults;
        let budgets = &fault_model.budgets;
        if now < self.checked_at + fault_model.timings.tick {
            return Ok(());
        }
        self.checked_at = now;
        self.check_spread(cluster)?;
        let is_impaired = fault_model.quiet_since().is_none()
            || faults.is_store_down
            || !budgets.can_renew
            || faults.driver(fault_model.active) != DriverFaults::default();
        if is_impaired || self.faults != *faults {
            self.unchanged_since = now;
            self.faults = faults.clone();
        }
        let since = self.unchanged_since;
        let states = cluster.member_states();
        let works = |node: &NodeProcess| {
            faults
                .nodes
                .get(node.index)
                .is_some_and(|faults| faults.works_with(fault_model.active))
                && states.of(&node.name) != MemberState::Removing
        };
        let Some(quiet_for) = now
            .checked_duration_since(since + budgets.slow_recovery)
            .filter(|_| cluster.nodes().iter().any(works))
        else {
            return Ok(());
        };
        counts.count(Invariant::ReplicasKept);
        let is_overdue = cluster
            .scenario()
            .failures
            .replace_after
            .is_some_and(|limit| quiet_for > limit);
        for node in cluster.nodes() {
            let is_last_replica = || {
                cluster.serving().unserved().any(|(group, _)| {
                    let replicas = replicas_of(cluster, group);
                    replicas.contains(&node.index)
                        && replicas
                            .iter()
                            .all(|index| cluster.nodes()[*index].id().is_none())
                })
            };
            let is_stop_known = node
                .leaving_since
                .is_some_and(|at| at > self.connected_since + budgets.slow_recovery);
            let what = match cluster.catalog().nodes().binary_search(&node.name).is_ok() {
                // The checker demands replicas for a running node only if the nodes' reports have
                // been reaching the driver for a while. For example, a node that was cut off when a
                // new generation began can take long to reconnect, because it notices its broken
                // connection only after the old generation's time-out for connections.
                false if works(node) && fault_model.were_reports_reliable(now) => {
                    "runs, and has no replicas"
                }
                true if node.id().is_none() && is_overdue => {
                    "is down for longer than replace-after, and has replicas"
                }
                true if is_stop_known && is_last_replica() => {
                    "has stopped, and is the last replica of a partition"
                }
                _ => continue,
            };
            let first = format!("there has been no fault since {}", format_clock(since));
            let second = format!("{} {what}", node.name);
            return check_failed(Invariant::ReplicasKept, None, first, second);
        }
        Ok(())
    }
}
