//! [`DowntimeCheck`]: a node is replaced and forgotten when it has been down for `replace-after`,
//! not earlier and not later.
//!
//! Drivers count the downtime only while they are active, and can't tell a node that is down from
//! one that is cut off. So the check follows two bounds for each node: what drivers must have
//! counted, and what they can have counted.

use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, DurationExt, MICROSECOND};
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::duration::duration_text;
use leasehold_metadata::catalog::members::MemberState;

use crate::check::fault_model::FaultModel;
use crate::check::violation::{CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;
use crate::cluster::process::NodeProcess;

/// Drivers store a downtime in steps of at most this length, or of a twentieth of that downtime.
const STORED_STEP: Duration = Duration::from_secs(10);

/// A driver may wait this long for further nodes, after the first one has connected.
const RECONNECT: Duration = Duration::from_secs(10);

/// The part of the invariant `replicas-kept` that concerns nodes which are down. All times are true
/// time.
#[derive(Debug, Default)]
pub(crate) struct DowntimeCheck {
    /// By the index of a node.
    nodes: Vec<Downtime>,
    updated_at: ClusterTime,
    /// Since when some member has worked with an undisturbed driver.
    counting_since: Option<ClusterTime>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Downtime {
    /// The time that the drivers must have counted.
    at_least: Duration,
    /// The time that they can have counted. It is 0 if the active driver must know that the node
    /// is up.
    at_most: Duration,
    /// The highest `at_most` so far. A restore can bring it back.
    highest: Duration,
    /// From this time on, the active driver must know that the node is up.
    known_up_at: ClusterTime,
    /// When the node was last running.
    up_at: ClusterTime,
    /// Since when the active driver must know that the node or its service is down.
    known_down_since: Option<ClusterTime>,
    /// Whether it has announced its end, or its service has been down, since it was last known to
    /// be up.
    is_stopping: bool,
    has_ever_stopped: bool,
}

impl DowntimeCheck {
    /// Records that a driver may continue from an older cluster record.
    pub(crate) fn on_writes_lost(&mut self) {
        for downtime in &mut self.nodes {
            downtime.at_least = Duration::ZERO;
            downtime.at_most = downtime.highest;
            downtime.is_stopping = downtime.has_ever_stopped;
        }
    }

    /// Adds the time since the last call. Call it at the periodic event, and whenever a fault may
    /// have started or ended.
    pub(crate) fn update(&mut self, cluster: &Cluster, fault_model: &FaultModel) {
        let now = cluster.now();
        let elapsed = now - std::mem::replace(&mut self.updated_at, now).max(cluster.started_at());
        let faults = &fault_model.faults;
        let budgets = &fault_model.budgets;
        let is_driver_settled = fault_model
            .driver_undisturbed_since()
            .is_some_and(|since| now > since);
        let nodes = || cluster.nodes().iter().zip(&faults.nodes);
        let is_counting = fault_model
            .undisturbed_since()
            .is_some_and(|since| now > since)
            && nodes().any(|(node, faults)| {
                faults.works_with(fault_model.active)
                    && cluster.catalog().nodes().contains(&node.name)
            });
        let has_stopped_counting = self.counting_since.is_some() && !is_counting;
        self.counting_since = is_counting.then(|| self.counting_since.unwrap_or(now));
        // The heartbeats of a node can reach a paused driver long after its crash.
        let is_driver_paused = cluster
            .drivers()
            .iter()
            .any(|driver| driver.mailbox.is_paused());
        self.nodes
            .resize_with(cluster.nodes().len(), Downtime::default);
        for ((node, faults), downtime) in nodes().zip(&mut self.nodes) {
            let is_stopping = node.leaving_since.is_some() || faults.is_service_down;
            downtime.is_stopping |= is_stopping;
            downtime.has_ever_stopped |= is_stopping;
            if faults.links.iter().any(|(driver, _)| {
                *driver == fault_model.active || cluster.drivers()[*driver].is_active()
            }) || faults.is_paused
                || !is_driver_settled
            {
                downtime.known_up_at = downtime
                    .known_up_at
                    .max(now + budgets.reconnect + budgets.detection);
            } else if node.id().is_none() || !faults.works_with(fault_model.active) {
                downtime.known_up_at = downtime
                    .known_up_at
                    .max(now + budgets.detection + 4 * budgets.request);
            }
            if now <= downtime.known_up_at {
                // The driver's clock can be fast.
                let drift = elapsed.times(cluster.scenario().clocks.drift_ppm) / 1_000_000;
                downtime.at_most += (elapsed + drift).max(MICROSECOND);
                downtime.highest = downtime.highest.max(downtime.at_most);
            } else {
                downtime.at_most = Duration::ZERO;
                downtime.is_stopping = false;
            }
            if (node.id().is_none() || faults.is_service_down)
                && !faults.is_paused
                && is_counting
                && !is_driver_paused
            {
                downtime
                    .known_down_since
                    .get_or_insert(now + budgets.reconnect + budgets.detection);
            } else {
                downtime.known_down_since = None;
            }
            if node.id().is_some()
                || !faults.links.is_empty()
                || is_driver_paused
                || !cluster
                    .member_states()
                    .get(&node.name)
                    .is_some_and(may_hold_leases)
            {
                downtime.at_least = Duration::ZERO;
                downtime.up_at = now;
            } else if has_stopped_counting {
                downtime.at_least = downtime.stored_at_least(cluster, fault_model);
            } else if self
                .counting_since
                .is_some_and(|since| now > since.max(downtime.up_at) + budgets.detection)
            {
                downtime.at_least += elapsed;
            }
        }
    }

    /// Checks that a new cluster record counts, replaces, forgets and restores no node too early.
    pub(crate) fn on_record(&self, cluster: &Cluster, old: &Catalog, new: &Catalog) -> CheckResult {
        let limit = replace_after(cluster);
        for (node, downtime) in cluster.nodes().iter().zip(&self.nodes) {
            let name = &node.name;
            let stored = new.members().downtime(name);
            let is_overdue = limit.is_some_and(|limit| downtime.at_most >= limit);
            let what =
                match new.members().get(name).filter(|state| {
                    ![*state, MemberState::Removing].contains(&old.members().of(name))
                }) {
                    Some(MemberState::Replaced)
                        if !is_overdue && !self.is_needed_for_stop(cluster, old, downtime) =>
                    {
                        "it is replaced".to_owned()
                    }
                    Some(MemberState::Forgotten) if !is_overdue => "it is forgotten".to_owned(),
                    Some(MemberState::Member | MemberState::Draining)
                        if old.members().of(name) == MemberState::Replaced
                            && downtime
                                .known_down_since
                                .is_some_and(|since| since < cluster.now()) =>
                    {
                        return check_failed(
                            Invariant::ReplicasKept,
                            None,
                            format!("{name} or its service is still down"),
                            "it gets its replicas back",
                        );
                    }
                    _ if stored > old.members().downtime(name)
                        && stored > downtime.at_most.ceil_millis() =>
                    {
                        format!("the cluster record has {}", duration_text(stored))
                    }
                    _ => continue,
                };
            return failed(node, "at most", downtime.at_most, what);
        }
        Ok(())
    }

    /// Whether a node may be replaced at once: it may be down, and a stop may leave some group
    /// without a replica.
    fn is_needed_for_stop(
        &self,
        cluster: &Cluster,
        catalog: &Catalog,
        downtime: &Downtime,
    ) -> bool {
        // The other nodes that are down are replaced too, but only if a group could otherwise get
        // all its replicas on them.
        let members = catalog
            .nodes()
            .iter()
            .filter_map(|name| self.nodes.get(cluster.node(name)?.index));
        let down = members
            .filter(|downtime| !downtime.at_most.is_zero())
            .count();
        let is_affected = downtime.is_stopping
            || down > catalog.record().replicas as usize
            || cluster.scenario().initial_state.is_some();
        !downtime.at_most.is_zero()
            && is_affected
            && catalog.groups().any(|group| {
                let assignment = catalog.assignment(group);
                let of = |name| {
                    cluster
                        .node(name)
                        .and_then(|node| self.nodes.get(node.index))
                };
                let mut voters = assignment
                    .stable
                    .iter()
                    .filter(|replica| replica.is_voter)
                    .filter_map(|replica| of(&replica.name));
                let mut all = assignment
                    .stable
                    .iter()
                    .chain(assignment.pending.iter())
                    .filter_map(|replica| of(&replica.name));
                voters.all(|downtime| !downtime.at_most.is_zero())
                    && all.any(|downtime| downtime.is_stopping)
            })
    }

    /// Checks that no node is counted, replaced or forgotten too late.
    pub(crate) fn check_due(&self, cluster: &Cluster, fault_model: &FaultModel) -> CheckResult {
        let (Some(limit), Some(since)) = (replace_after(cluster), self.counting_since) else {
            return Ok(());
        };
        let budgets = &fault_model.budgets;
        let members = cluster.member_states();
        let counted_for =
            (cluster.now() - since).saturating_sub(RECONNECT.min(limit) + budgets.detection);
        if counted_for <= fault_model.record_write_time() {
            return Ok(());
        }
        for (node, downtime) in cluster.nodes().iter().zip(&self.nodes) {
            let stored = members.downtime(&node.name);
            let describe_stored = || format!("the cluster record has {}", duration_text(stored));
            let overdue_for = downtime.at_least.saturating_sub(limit).min(counted_for);
            let what = match members.of(&node.name) {
                MemberState::Member | MemberState::Draining
                    if downtime.at_most.is_zero() && !stored.is_zero() =>
                {
                    return failed(node, "at most", Duration::ZERO, describe_stored());
                }
                MemberState::Member | MemberState::Draining
                    if overdue_for > fault_model.record_write_time() =>
                {
                    "it still has replicas".to_owned()
                }
                MemberState::Replaced
                    if overdue_for > budgets.recovery && cluster.unserved_count() == 0 =>
                {
                    "it is not forgotten".to_owned()
                }
                _ if stored < downtime.stored_at_least(cluster, fault_model) => describe_stored(),
                _ => continue,
            };
            return failed(node, "at least", downtime.at_least, what);
        }
        Ok(())
    }
}

impl Downtime {
    /// The part of `at_least` that must be in the cluster record, from where the next driver
    /// continues.
    fn stored_at_least(&self, cluster: &Cluster, fault_model: &FaultModel) -> Duration {
        let limit = replace_after(cluster).unwrap_or_default();
        let step = STORED_STEP
            .min(limit / 4)
            .max((self.at_most / 20).floor_micros());
        self.at_least
            .saturating_sub(step + fault_model.record_write_time())
            .min(limit)
    }
}

fn replace_after(cluster: &Cluster) -> Option<Duration> {
    cluster.scenario().failures.replace_after
}

fn failed(node: &NodeProcess, bound: &str, downtime: Duration, what: String) -> CheckResult {
    let first = format!(
        "{} has been down or unreachable for {bound} {}",
        node.name,
        duration_text(downtime.floor_millis())
    );
    check_failed(Invariant::ReplicasKept, None, first, what)
}

/// Whether a node in this state may hold leases. The checker has its own list, so that it notices a
/// mistake in the driver's.
pub(super) fn may_hold_leases(state: MemberState) -> bool {
    match state {
        MemberState::Member
        | MemberState::Draining
        | MemberState::Removing
        | MemberState::Replaced => true,
        MemberState::Joining | MemberState::Removed | MemberState::Forgotten => false,
    }
}
