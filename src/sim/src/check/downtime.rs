//! Checks that the drivers give up on a dead node at the right time.
//!
//! When a node has been down for the setting `replace-after`, the active driver *replaces* it,
//! which moves its replicas to other nodes. Once no lease names the node, the driver *forgets* it.
//! The driver counts for how long each node has been down. It stores this *downtime* in the cluster
//! record, so that the next driver can continue the count.
//!
//! Drivers count only while they are active, and can't tell a node that is down from one that is
//! cut off. So the check can't know the exact count, and keeps two bounds for each node: the time
//! that the drivers must have counted, and the time that they can have counted. The stored
//! downtime must never be too high, because it decides when the node is replaced.

use std::time::Duration;

use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::{ClusterTime, DurationExt, MICROSECOND};
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::members::MemberState;
use leasehold_text::duration::duration_text;

use crate::check::fault_model::FaultModel;
use crate::check::violation::{CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;
use crate::cluster::process::NodeProcess;

/// A driver must store for how long a node has been down whenever that time has grown by this much,
/// or by 5 % if that is more.
const STORED_STEP: Duration = Duration::from_secs(10);

/// If a driver has lost contact with all nodes and then reaches one again, it gives the other nodes
/// this much time to reconnect before it moves their replicas away.
const RECONNECT: Duration = Duration::from_secs(10);

/// Checks that a node which is down loses its replicas after `replace-after`, neither earlier nor
/// later. This is a part of the invariant `replicas-kept`. All times are on the simulator's exact
/// clock.
#[derive(Debug, Default)]
pub(crate) struct DowntimeCheck {
    /// For each node, by its index, the least and the most time for which the drivers can consider
    /// it to have been down.
    nodes: Vec<Downtime>,
    updated_at: ClusterTime,
    /// Since when the active driver must have been measuring for how long nodes are down. A driver
    /// only has to do that while it has no fault and reaches at least one node of the cluster.
    /// `None` while that is not the case.
    counting_since: Option<ClusterTime>,
}

/// A lower and an upper bound of one node's *downtime*, which is the time for which the drivers
/// consider the node to have been down. When the downtime reaches the setting `replace-after`, the
/// driver *replaces* the node: it moves the node's replicas to other nodes.
#[derive(Clone, Copy, Debug, Default)]
struct Downtime {
    /// The downtime that the drivers must have counted for this node.
    at_least: Duration,
    /// The longest downtime that the drivers can have counted for this node. It is 0 if the active
    /// driver must know that the node is up.
    at_most: Duration,
    /// The highest value that `at_most` has had. `at_most` goes back to it after a restore,
    /// because the backup can contain the downtime that was stored then.
    highest: Duration,
    /// From this time on, the active driver must know that the node is up.
    known_up_at: ClusterTime,
    /// The last time at which the node was running, could still seem to be running to a driver, or
    /// was not in the cluster. `at_least` counts only time after this.
    up_at: ClusterTime,
    /// Since when the active driver must know that the node, or the service that runs on it, is
    /// down. `None` if both are up, or if a fault can keep the driver from noticing.
    known_down_since: Option<ClusterTime>,
    /// Whether the active driver can believe that the node is stopping. This becomes true when the
    /// node announces a planned stop or its service fails, and stays true until the driver must
    /// know that the node is up again. The driver is allowed to move the replicas of a stopping
    /// node away without waiting for `replace-after`, if a partition would otherwise have no
    /// running replica.
    is_stopping: bool,
    /// Whether `is_stopping` has ever been true. If so, it becomes true again after a restore,
    /// because the backup can be from the time of that stop.
    has_ever_stopped: bool,
}

impl DowntimeCheck {
    /// Widens the bounds of each node's downtime after the store has lost writes. A driver can then
    /// continue from any older cluster record, in which the stored downtime can be lower or higher.
    pub(crate) fn on_writes_lost(&mut self) {
        for downtime in &mut self.nodes {
            downtime.at_least = Duration::ZERO;
            downtime.at_most = downtime.highest;
            downtime.is_stopping = downtime.has_ever_stopped;
        }
    }

    /// Adds the time since the last call to the bounds of each node's downtime. Call it at each
    /// periodic `Event::SafeTime`, and whenever a fault may have started or ended.
    pub(crate) fn update(&mut self, cluster: &Cluster, fault_model: &FaultModel) {
        let now = cluster.now();
        let elapsed = now - std::mem::replace(&mut self.updated_at, now).max(cluster.started_at());
        let faults = &fault_model.faults;
        let budgets = &fault_model.budgets;
        let is_driver_undisturbed = fault_model
            .driver_undisturbed_since()
            .is_some_and(|since| now > since);
        let nodes = || cluster.nodes().iter().zip(&faults.nodes);
        // A driver that reaches no node of the cluster must assume that its own network has failed,
        // so it need not count that time as downtime of the nodes.
        let is_counting = fault_model
            .undisturbed_since()
            .is_some_and(|since| now > since)
            && nodes().any(|(node, faults)| {
                faults.works_with(fault_model.active)
                    && cluster.catalog().nodes().contains(&node.name)
            });
        let has_stopped_counting = self.counting_since.is_some() && !is_counting;
        self.counting_since = is_counting.then(|| self.counting_since.unwrap_or(now));
        // A paused driver reads a node's last heartbeats only when it continues, and can then
        // consider the node up long after its crash. See the scenario
        // `standby-counts-crashed-node`.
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

            // The upper bound, `at_most`, grows until `known_up_at`, because the active driver can
            // consider the node down until then. If a fault can have broken the connection between
            // the two, the node first needs time to reconnect.
            let is_cut_off_from_active = faults.links.iter().any(|(driver, _)| {
                *driver == fault_model.active || cluster.drivers()[*driver].is_active()
            });
            let reconnected_at = now + budgets.reconnect + budgets.detection;
            if is_cut_off_from_active || faults.is_paused || !is_driver_undisturbed {
                downtime.known_up_at = downtime.known_up_at.max(reconnected_at);
            } else if node.id().is_none() || !faults.works_with(fault_model.active) {
                let noticed_at = now + budgets.detection + 4 * budgets.request;
                downtime.known_up_at = downtime.known_up_at.max(noticed_at);
            }
            if now <= downtime.known_up_at {
                // `drift` is added because the driver measures the downtime with a clock that can
                // run fast. The bound grows by at least a microsecond, because 0 means that the
                // node is certainly up, and a node can stop and start again between two updates.
                // See the scenario `restart-between-samples`.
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
                downtime.known_down_since.get_or_insert(reconnected_at);
            } else {
                downtime.known_down_since = None;
            }

            // The lower bound, `at_least`, grows only while the driver must consider the node down.
            // A crashed node can still seem to be up, because its old heartbeats can arrive late
            // over a faulty link, or be read late by a paused driver.
            let may_seem_up = node.id().is_some() || !faults.links.is_empty() || is_driver_paused;
            let is_in_cluster = cluster
                .member_states()
                .get(&node.name)
                .is_some_and(may_hold_leases);
            if may_seem_up || !is_in_cluster {
                downtime.at_least = Duration::ZERO;
                downtime.up_at = now;
            } else if has_stopped_counting {
                // A fault has interrupted the driver's counting, and can lead to a takeover. The
                // next driver only knows the downtime that is in the cluster record, so the lower
                // bound falls to that value. See the scenario `replace-timer`.
                downtime.at_least = downtime.stored_at_least(cluster, fault_model);
            } else if self
                .counting_since
                .is_some_and(|since| now > since.max(downtime.up_at) + budgets.detection)
            {
                downtime.at_least += elapsed;
            }
        }
    }

    /// Checks a new cluster record against the `old` one. The new record must not replace a node
    /// (take its replicas away) or forget it (drop it from the cluster) before the node has been
    /// down for `replace-after`. Nor may it have a longer downtime than the drivers can have
    /// counted, or give replicas back to a node that is still down.
    pub(crate) fn on_record(&self, cluster: &Cluster, old: &Catalog, new: &Catalog) -> CheckResult {
        let limit = replace_after(cluster);
        for (node, downtime) in cluster.nodes().iter().zip(&self.nodes) {
            let name = &node.name;
            let stored = new.members().downtime(name);
            let is_overdue = limit.is_some_and(|limit| downtime.at_most >= limit);
            // `changed_state` is the node's new state, if it differs from the old one. Nodes that
            // were `Removing` are left out, because they lose their replicas by an operator's
            // command, and not because they have been down for too long.
            let changed_state = new
                .members()
                .get(name)
                .filter(|state| ![*state, MemberState::Removing].contains(&old.members().of(name)));
            let what = match changed_state {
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
                    let first = format!("{name} or its service is still down");
                    let second = "it gets its replicas back";
                    return check_failed(Invariant::ReplicasKept, None, first, second);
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

    /// Whether the driver is allowed to move the replicas of a node away without waiting for
    /// `replace-after`. It is allowed to if a planned stop or a failed service would leave some
    /// partition without a running replica, because no node could then take the lease. `downtime`
    /// belongs to the node that loses its replicas, which must be stopping or possibly down.
    fn is_needed_for_stop(
        &self,
        cluster: &Cluster,
        catalog: &Catalog,
        downtime: &Downtime,
    ) -> bool {
        // A node that is down but not stopping can lose its replicas early too. Otherwise the
        // driver could move a stopping node's partition to nodes that are all down. That is only
        // possible if more nodes are down than a partition has replicas, so `down` counts the nodes
        // that are possibly down. See the test
        // `last_replica_is_handed_on_at_a_stop_also_past_dead_nodes`.
        let of = |name: &NodeName| self.nodes.get(cluster.node(name)?.index);
        let members = catalog.nodes().iter().filter_map(of);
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
                let voters = assignment.stable.iter().filter(|replica| replica.is_voter);
                let all = assignment.stable.iter().chain(assignment.pending.iter());
                let mut voters = voters.filter_map(|replica| of(&replica.name));
                let mut all = all.filter_map(|replica| of(&replica.name));
                voters.all(|downtime| !downtime.at_most.is_zero())
                    && all.any(|downtime| downtime.is_stopping)
            })
    }

    /// Checks that the driver deals in time with each node that is down. It must store for how long
    /// the node has been down, move the node's replicas away after `replace-after`, and then drop
    /// the node from the cluster (*forget* it). It must also reset the stored downtime of a node
    /// that is up again.
    pub(crate) fn check_due(&self, cluster: &Cluster, fault_model: &FaultModel) -> CheckResult {
        let (Some(limit), Some(since)) = (replace_after(cluster), self.counting_since) else {
            return Ok(());
        };
        let budgets = &fault_model.budgets;
        let members = cluster.member_states();
        // A driver that has only just reached its first node may wait for the others to reconnect,
        // and then needs time to write the cluster record. Nothing is demanded until then.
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
                // The driver only drops a node from the cluster (forgets it) when no stored lease
                // names that node. So this is not demanded while a partition is unserved, because
                // that partition's expired lease can still name the node.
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
    /// The least downtime that the cluster record must contain for this node by now. It is less
    /// than `at_least`, because the driver stores the growing downtime only from time to time, and
    /// not beyond `replace-after`.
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

/// Whether a node in this state is allowed to hold leases. The checker deliberately repeats the
/// list of states instead of calling the driver's code, so that it would notice a mistake there.
pub(super) fn may_hold_leases(state: MemberState) -> bool {
    match state {
        MemberState::Member
        | MemberState::Draining
        | MemberState::Removing
        | MemberState::Replaced => true,
        MemberState::Joining | MemberState::Removed | MemberState::Forgotten => false,
    }
}
