//! Which nodes may hold the lease of which group.
//!
//! The [`Roster`] combines the nodes that are up, their [health], and the replicas of each group.
//! Every decision to grant, renew or move a lease reads it. A standby keeps its roster up to date
//! too, so that it can take over at any time.
//!
//! A **candidate** of a group is a node that is up and has a *voter* of that group, which is a
//! replica that takes part in the group's consensus. A node is **stalled** if it is up but does not
//! serve, for example because renewals don't reach it. When a node crashes,
//! [`Roster::set_topology`] takes it out of the candidates, and so its leases are not renewed any
//! more.

pub(crate) mod health;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use leasehold_format::model::ids::{Incarnation, NodeId, NodeName};
use leasehold_format::model::lease::NodeReport;
use leasehold_format::model::time::{LocalTime, SignedDuration};
use leasehold_format::model::topology::{AssignedReplica, Assignment, Assignments, Topology};
use leasehold_injected_bugs::inject;

use crate::messages::DriverEvent;
use crate::roster::health::{NodeHealth, clock_error};
use crate::step::Step;

/// The nodes and the replicas as a driver sees them, from which it decides who may hold a lease.
///
/// The methods that change the roster return true if the change can affect which leases are
/// renewed. The caller must then check all leases again.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    /// All nodes that are up, whatever their health.
    pub up: Topology,
    /// The nodes whose leases may be renewed: those in `up`, except for any whose clock is
    /// confirmed to be too far ahead.
    pub topology: Topology,
    /// The replicas of all groups.
    pub assignments: Arc<Assignments>,
    /// Whether the members have changed, and the [scan](crate::replica_scan) that updates
    /// `assignments` is still running.
    pub has_outdated_replicas: bool,
    /// Which nodes have a wrong clock, have recently crashed, or are up without serving.
    pub health: NodeHealth,
    /// The nodes that are being drained. They keep or get only the leases that no other node can
    /// take.
    pub draining: BTreeSet<NodeName>,
    /// The nodes that have announced that they are stopping, but still serve. Each report of such
    /// a node extends its entry by the detection time, and the value is the time at which the
    /// entry expires.
    pub leaving: BTreeMap<NodeId, LocalTime>,
}

impl Roster {
    /// **Decides whether a node can take leases**: it is up and not draining, its clock is right,
    /// renewals and reports get through between it and the driver, and the program that answers its
    /// requests is running.
    ///
    /// The driver uses this test when it places the replicas of a new table or of a removed node,
    /// and when it balances leases by count or by load. A node that fails the test gets a lease
    /// only if no replica of the group is on a node that passes it.
    pub(crate) fn can_take_leases(&self, name: &str) -> bool {
        self.topology.id_of(name).is_some_and(|id| {
            !self.draining.contains(name)
                && !self.health.is_stalled(id)
                && !self.health.has_wrong_clock(id)
        })
    }

    /// Whether a node has announced that it is stopping, but still reports valid leases and has not
    /// restarted yet.
    pub(crate) fn is_leaving_and_serving(&self, node: &Incarnation) -> bool {
        self.leaving.contains_key(&node.id) && self.up.is_leaving(node)
    }

    /// Whether every group has a voting replica on a node that is up and not stalled. A node is
    /// [stalled](NodeHealth::is_stalled) if it does not serve although it is up, for example
    /// because renewals don't reach it. This method reads all groups.
    pub(crate) fn has_server_for_each_group(&self) -> bool {
        self.assignments
            .values()
            .all(|assignment| self.has_unstalled_candidate(assignment))
    }

    /// Whether a group has a voting replica on a node that is up and not stalled. A node is
    /// [stalled](NodeHealth::is_stalled) if the driver has confirmed that it does not serve, for
    /// example because renewals don't reach it.
    ///
    /// Unlike [`has_serving_candidate`](Self::has_serving_candidate), this also counts a node whose
    /// stall is not confirmed yet, or whose clock is slow.
    pub(crate) fn has_unstalled_candidate(&self, assignment: &Assignment) -> bool {
        candidates(assignment, &self.topology)
            .filter_map(|name| self.topology.id_of(name))
            .any(|id| !self.health.is_stalled(id))
    }

    /// Whether a group has a voting replica on a node that is up and [would
    /// serve](NodeHealth::can_serve) a new lease.
    pub(crate) fn has_serving_candidate(&self, assignment: &Assignment) -> bool {
        eligible_holders(assignment, self).any(|(_, id)| self.health.can_serve(id))
    }

    /// Replaces the set of nodes that are up, for example after a crash was detected. Returns
    /// whether all leases must be checked again.
    pub(crate) fn set_topology(&mut self, up: Topology, step: &mut Step<'_>) -> bool {
        let old = std::mem::replace(&mut self.up, up);
        let time = step.cluster_time();
        step.recorder.outages.record_topology(&old, &self.up, time);
        if step.rules.tracks_node_health {
            self.health.record_topology_change(&old, &self.up, step.now);
        }
        self.update_eligible(step)
    }

    /// Records that a node has reported its service (the program that answers requests under its
    /// leases) as down, or as up again. Returns whether all leases must be checked again.
    pub(crate) fn set_service_down(
        &mut self,
        id: NodeId,
        is_down: bool,
        step: &mut Step<'_>,
    ) -> bool {
        // The message can come from a node that does not count as up, whose health is not tracked.
        // The test `leases_leave_a_node_while_its_service_is_down` reaches this.
        let Some(node) = self.up.name_of(id).cloned() else {
            return false;
        };
        self.health.set_service_down(id, is_down);
        if !is_down {
            self.health.back_off_moves_to(node.clone(), step.now);
        }
        step.recorder
            .outages
            .evidence
            .record_service(id, is_down, step.cluster_time());
        step.emit(DriverEvent::ServiceDown(node, is_down));
        true
    }

    /// Compares the timestamps in a node's report with the driver's clock, and records whether the
    /// node's clock is right or wrong. Returns whether all leases must be checked again.
    pub(crate) fn check_clock(&mut self, report: &NodeReport, step: &mut Step<'_>) -> bool {
        match clock_error(report, step.physical, step.timings.max_skew) {
            Some(ahead) => self.on_wrong_clock(report.node, ahead, step),
            None => {
                self.health
                    .record_correct_clock(report.node, step.now, &step.timings)
                    && self.update_eligible(step)
            }
        }
    }

    /// Records that a message has shown a node's clock to be off by more than the maximum skew.
    /// `ahead` is negative for a slow clock. Returns whether all leases must be checked again.
    pub(crate) fn on_wrong_clock(
        &mut self,
        id: NodeId,
        ahead: SignedDuration,
        step: &mut Step<'_>,
    ) -> bool {
        inject!(WrongClockIgnored, return false);
        if !step.rules.tracks_node_health {
            return false;
        }
        let Some(node) = self.up.name_of(id).cloned() else {
            return false;
        };
        step.recorder
            .outages
            .evidence
            .record_wrong_clock(id, step.cluster_time());
        let is_new = self.health.record_wrong_clock(id, ahead, step.now);
        if is_new {
            step.emit(DriverEvent::WrongClock { node, ahead });
        }
        // A holder that is stalled (up, but not serving) keeps its leases if no other replica can
        // serve. This node may have been the last one that could, so the leases must be checked
        // again even if the topology is unchanged. See the test
        // `holder_whose_service_is_down_keeps_its_lease_when_all_other_clocks_become_slow`.
        self.update_eligible(step) || (is_new && self.health.has_stalled_nodes())
    }

    /// Lets nodes get leases again whose clocks have not been wrong for some time. Call it at each
    /// tick. Returns whether all leases must be checked again.
    pub(crate) fn expire_wrong_clocks(&mut self, step: &mut Step<'_>) -> bool {
        let corrected = self.health.expire(step.now, &step.timings);
        if corrected.is_empty() {
            return false;
        }
        for node in self.up.nodes().filter(|node| corrected.contains(&node.id)) {
            step.emit(DriverEvent::ClockCorrected(node.name));
        }
        self.update_eligible(step) || self.health.has_stalled_nodes()
    }

    /// Finds the nodes that have stalled (they are up, but don't serve) or have recovered from a
    /// stall. Only the active driver emits events for them. Call it at each tick. Returns whether
    /// all leases must be checked again.
    pub(crate) fn update_stalled(&mut self, is_active: bool, step: &mut Step<'_>) -> bool {
        if !step.rules.tracks_node_health {
            return false;
        }
        let changed = self.health.update_progress(step.now, &step.timings);
        for &(id, was_stalled) in changed
            .iter()
            .filter(|(id, _)| is_active && !self.health.is_service_down(*id))
        {
            match (self.up.name_of(id), was_stalled, self.health.is_stalled(id)) {
                (Some(node), false, true) => {
                    step.recorder
                        .outages
                        .evidence
                        .record_stalled(id, step.cluster_time());
                    step.emit(DriverEvent::Stalled(node.clone()));
                }
                (Some(node), true, false) => step.emit(DriverEvent::Resumed(node.clone())),
                _ => {}
            }
        }
        let has_any_recovered = changed.iter().any(|(_, was_stalled)| *was_stalled);
        // A stalled holder keeps its leases only while no other replica can serve. So while any
        // node is stalled, a change in the health of any other node can affect which leases are
        // renewed.
        has_any_recovered || (!changed.is_empty() && self.health.has_stalled_nodes())
    }

    /// Sets `topology` to the nodes that are up, without those whose clock is confirmed to be fast.
    /// Returns whether `topology` has changed.
    fn update_eligible(&mut self, step: &Step<'_>) -> bool {
        let mut eligible = self.up.clone();
        self.health.remove_fast_clocks(&mut eligible, &step.timings);
        std::mem::replace(&mut self.topology, eligible) != self.topology
    }
}

/// The nodes that may hold the lease of a group: those that are up and have a voting replica of it.
/// While the group's replicas are being moved, the old ones are `stable` and the new ones are
/// `pending`. The new ones count only if none of the old ones is up.
pub(crate) fn candidates<'a>(
    assignment: &'a Assignment,
    topology: &'a Topology,
) -> impl Iterator<Item = &'a NodeName> {
    let replicas = candidate_replicas(assignment, topology);
    replicas
        .filter(|replica| is_voter_up(replica, topology))
        .map(|replica| &replica.name)
}

fn candidate_replicas<'a>(
    assignment: &'a Assignment,
    topology: &Topology,
) -> std::slice::Iter<'a, AssignedReplica> {
    let Assignment { stable, pending } = assignment;
    if pending.is_empty() || stable.iter().any(|replica| is_voter_up(replica, topology)) {
        stable.iter()
    } else {
        pending.iter()
    }
}

fn is_voter_up(replica: &AssignedReplica, topology: &Topology) -> bool {
    replica.is_voter && topology.id_of(&replica.name).is_some()
}

/// Whether a node has a voting replica that makes it one of the [`candidates`] for a group's lease.
/// The caller must know that the node is up, because that is not checked.
pub(crate) fn is_candidate(name: &str, assignment: &Assignment, topology: &Topology) -> bool {
    candidate_replicas(assignment, topology)
        .any(|replica| replica.is_voter && *replica.name == *name)
}

/// The nodes that may get a new lease of a group: those that are up, have a voting replica of it,
/// and whose clock is not wrong.
pub(crate) fn eligible_holders<'a>(
    assignment: &'a Assignment,
    roster: &'a Roster,
) -> impl Iterator<Item = (&'a NodeName, NodeId)> {
    let voters =
        candidate_replicas(assignment, &roster.topology).filter(|replica| replica.is_voter);
    let up =
        voters.filter_map(|replica| Some((&replica.name, roster.topology.id_of(&replica.name)?)));
    up.filter(|(_, id)| !roster.health.has_wrong_clock(*id))
}
