//! [`Roster`]: the nodes and replicas as a driver sees them, in any role.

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

/// Decides which nodes may hold leases. A method that changes this returns whether all leases must
/// be checked again.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    /// The nodes that are up.
    pub up: Topology,
    /// The nodes that are up and may hold leases, because they have no fast clock.
    pub topology: Topology,
    /// The replicas of all groups.
    pub assignments: Arc<Assignments>,
    /// Whether some groups have not got their [new replicas](crate::replica_scan) yet.
    pub has_outdated_replicas: bool,
    /// Wrong clocks, recent absences and reachability of the nodes.
    pub health: NodeHealth,
    /// Nodes that get only the leases that no other node can take.
    pub draining: BTreeSet<NodeName>,
    /// The nodes that have announced their end and still serve, each with the time from which it
    /// counts as gone unless it reports again.
    pub leaving: BTreeMap<NodeId, LocalTime>,
}

impl Roster {
    /// **Decides whether a node can take leases**: it is up, is not draining, and neither its
    /// clock, its connection nor its service keeps it from serving.
    ///
    /// New tables, removals, shares and the average load all go by this. Any other node gets a
    /// lease only if the group has no replica on such a node.
    pub(crate) fn can_take_leases(&self, name: &str) -> bool {
        self.topology.id_of(name).is_some_and(|id| {
            !self.draining.contains(name)
                && !self.health.is_stalled(id)
                && !self.health.has_wrong_clock(id)
        })
    }

    /// Whether a node has announced its end, but still serves, and has not restarted yet.
    pub(crate) fn is_leaving_and_serving(&self, node: &Incarnation) -> bool {
        self.leaving.contains_key(&node.id) && self.up.is_leaving(node)
    }

    /// Whether each group has a candidate that is not stalled.
    pub(crate) fn has_server_for_each_group(&self) -> bool {
        self.assignments
            .values()
            .all(|assignment| self.has_unstalled_candidate(assignment))
    }

    /// Whether a group has a candidate that is not stalled.
    pub(crate) fn has_unstalled_candidate(&self, assignment: &Assignment) -> bool {
        candidates(assignment, &self.topology)
            .filter_map(|name| self.topology.id_of(name))
            .any(|id| !self.health.is_stalled(id))
    }

    /// Whether a group has a candidate that [would serve](NodeHealth::can_serve) a new lease.
    pub(crate) fn has_serving_candidate(&self, assignment: &Assignment) -> bool {
        eligible_holders(assignment, self).any(|(_, id)| self.health.can_serve(id))
    }

    pub(crate) fn set_topology(&mut self, up: Topology, step: &mut Step<'_>) -> bool {
        let old = std::mem::replace(&mut self.up, up);
        let time = step.cluster_time();
        step.recorder.outages.record_topology(&old, &self.up, time);
        if step.rules.tracks_node_health {
            self.health.record_topology_change(&old, &self.up, step.now);
        }
        self.update_eligible(step)
    }

    pub(crate) fn set_service_down(
        &mut self,
        id: NodeId,
        is_down: bool,
        step: &mut Step<'_>,
    ) -> bool {
        let Some(node) = self.up.name_of(id).cloned() else {
            return false;
        };
        self.health.set_service_down(id, is_down);
        if !is_down {
            self.health.record_interruption(node.clone(), step.now);
        }
        step.recorder
            .outages
            .evidence
            .record_service(id, is_down, step.cluster_time());
        step.emit(DriverEvent::ServiceDown(node, is_down));
        true
    }

    /// Judges the clock of a node by its report.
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
        // A stalled holder keeps its leases if no other candidate can serve.
        self.update_eligible(step) || (is_new && self.health.has_stalled_nodes())
    }

    /// Forgets the clocks that have not been wrong for some time.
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

    /// Finds the nodes that have stalled or resumed. Only the active driver reports them.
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
        changed.iter().any(|(_, was_stalled)| *was_stalled)
            || (!changed.is_empty() && self.health.has_stalled_nodes())
    }

    fn update_eligible(&mut self, step: &Step<'_>) -> bool {
        let mut eligible = self.up.clone();
        self.health.remove_fast_clocks(&mut eligible, &step.timings);
        std::mem::replace(&mut self.topology, eligible) != self.topology
    }
}

/// The nodes that may hold the lease of a group: the voters of the stable assignment that are up.
/// If there are none, those of the pending assignment.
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

/// Whether a node that is up is one of the [`candidates`].
pub(crate) fn is_candidate(name: &str, assignment: &Assignment, topology: &Topology) -> bool {
    candidate_replicas(assignment, topology)
        .any(|replica| replica.is_voter && *replica.name == *name)
}

/// The [`candidates`] without a wrong clock.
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
