//! Checks availability while faults last: renewals, offers to reachable nodes, and takeovers.
//!
//! Some faults must not cost a lease: a slow store, failures of other nodes, new tables. The check
//! waits only until the drivers have had enough time since the last fault that does prevent
//! renewals.

use std::collections::VecDeque;
use std::mem;

use crate::cluster::Cluster;
use crate::cluster::context::{MICROS_PER_MILLI, Micros};
use crate::cluster::event::{ClusterEvent, Event, StoreCall};
use crate::cluster::members::MemberState;
use crate::cluster::network::LinkState;
use crate::cluster::process::NodeProcess;
use crate::cluster::scenario::{Action, Process, Scenario};
use crate::model::batch::LeaseBatch;
use crate::model::diff::LeaseUpdate;
use crate::model::ids::{Incarnation, NodeId, NodeName};
use crate::model::sorted::{SortedMap, SortedSet};
use crate::model::topology::Topology;
use crate::placement::messages::{DriverEvent, StoreReply, StoreRequest};
use crate::placement::negotiation::{candidates, is_candidate};
use crate::placement::rules::Rules;
use crate::sim::check::liveness::recovery_time;
use crate::sim::check::messages::MessageLog;
use crate::sim::check::violation::{
    CheckCounts, CheckResult, Invariant, check_failed, describe_lease,
};
use crate::sim::transcript::format_clock;

/// Time that drivers have to detect a wrong clock of a node, microseconds.
const CLOCK_DETECTION_TIME: Micros = 5_000_000;

/// A node is unreliable if it has left the topology [`MAX_ABSENCES`] times within this time,
/// microseconds.
const ABSENCE_WINDOW: Micros = 60_000_000;
const MAX_ABSENCES: usize = 3;

/// Maximum delay of a message after the end of a network fault, microseconds.
const MAX_MESSAGE_DELAY: Micros = 10_000_000;

/// Additional latency of the store that costs no lease, microseconds; `None` if the timings leave
/// none.
///
/// A driver renews all leases at the first tick after half of the lease interval, or earlier with
/// any other batch. Watchers must receive the new batch before the leases expire on the fastest
/// clock. This leaves interval / 2 - tick - skew for the request and the store.
fn tolerated_delay(scenario: &Scenario) -> Option<Micros> {
    let (timings, network) = (&scenario.timings, &scenario.network);
    let late = timings.tick_ms + timings.max_skew_ms;
    let spare = MICROS_PER_MILLI * timings.due_within_ms().checked_sub(late)?;
    spare.checked_sub(network.max_us + network.store_max_us())
}

/// Time until another driver takes over from one whose batches are not stored, microseconds. The
/// first driver gives up its epoch after two lease intervals.
fn handover_time(scenario: &Scenario) -> Micros {
    let timings = &scenario.timings;
    MICROS_PER_MILLI * (2 * timings.lease_interval_ms + timings.takeover_ms + 2 * timings.tick_ms)
}

/// A value, and the true time since when it has not changed.
#[derive(Debug, Default)]
struct Since<T> {
    value: T,
    at: Micros,
}

impl<T: PartialEq> Since<T> {
    fn update(&mut self, value: T, now: Micros) {
        if self.value != value {
            *self = Self { value, at: now };
        }
    }

    /// Whether this has been the value since `at`.
    fn was(&self, value: T, at: Micros) -> bool {
        self.value == value && self.at <= at
    }
}

/// The recent faults of a node.
#[derive(Debug, Default)]
struct NodeHistory {
    /// Id in the topology.
    id: Option<NodeId>,
    /// The same id, while the node is up under it and its clock is correct.
    healthy_id: Since<Option<NodeId>>,
    has_wrong_clock: Since<bool>,
    is_draining: Since<bool>,
    /// When the node left the topology without an announcement, latest first.
    absences: VecDeque<Micros>,
    /// The active driver, and the state of the link between it and the node.
    link: Since<Option<(usize, LinkState)>>,
    /// Whether nothing keeps the node from serving, if the right driver is active.
    can_serve: Since<bool>,
}

impl NodeHistory {
    fn is_healthy_since(&self, id: NodeId, at: Micros) -> bool {
        self.healthy_id.was(Some(id), at)
    }

    /// Whether the link to the active driver has been in this state since `at`.
    fn has_link_since(&self, at: Micros, state: LinkState) -> bool {
        let link = &self.link;
        link.at <= at && link.value.is_some_and(|(_, current)| current == state)
    }

    /// Whether drivers must have detected that the node is unreliable.
    fn is_unreliable(&self, now: Micros) -> bool {
        let window_start = now.saturating_sub(ABSENCE_WINDOW);
        let absences = self.absences.iter().filter(|at| **at > window_start);
        let detection_start = now.saturating_sub(CLOCK_DETECTION_TIME);
        self.has_wrong_clock.was(true, detection_start) || absences.count() >= MAX_ABSENCES
    }
}

#[derive(Debug, Default)]
pub(crate) struct AvailabilityCheck {
    /// Last time at which a fault prevented renewals.
    disturbed_at: Micros,
    /// Whether the batches of the active driver are blocked.
    is_blocked: Since<bool>,
    /// Last time at which a fault began or ended, or a process started or stopped.
    changed_at: Micros,
    /// Last time at which a driver may have started.
    driver_started_at: Micros,
    /// Last time at which a message between any processes could be lost or delayed.
    impaired_at: Micros,
    nodes: Vec<NodeHistory>,
    /// For each driver: its last topology, and the nodes that it has lost or not reached since its start. A fault of one
    /// link is not in the cluster's topology, but that driver rightly counts it against the node.
    lost_by_driver: SortedMap<usize, (Topology, SortedSet<NodeName>)>,
    /// The earliest expiration of the leases that are to be prolonged in the latest batch that watchers
    /// were sent, milliseconds.
    earliest_expiration: Option<u64>,
    /// Last time at which an epoch, a heartbeat or a batch was stored.
    heartbeat_at: Option<Micros>,
    /// Last time at which the store has lost acknowledged writes.
    restored_at: Option<Micros>,
    /// The driver whose request the store is executing, and whether the request replaces another
    /// driver's epoch.
    request: Option<(usize, bool)>,
    /// Whether the current event may begin or end a fault, or change the topology.
    may_disturb: bool,
}

/// The earliest expiration of the leases that are to be prolonged, milliseconds.
fn earliest_expiration(batch: &LeaseBatch) -> Option<u64> {
    let has_common =
        (batch.holders_on_common()).any(|(_, counts)| counts.prolongable_on_common > 0);
    let own = batch.accepted_with_own_expiration().iter();
    let own = own
        .filter(|row| row.is_prolongable())
        .filter_map(|row| row.own_expiration());
    Some(
        own.chain(has_common.then(|| batch.common_expiration()))
            .min()?
            .physical(),
    )
}

impl AvailabilityCheck {
    pub fn before_event(
        &mut self,
        cluster: &Cluster,
        event: &Event,
        counts: &CheckCounts,
    ) -> CheckResult {
        let now = cluster.now();
        self.may_disturb = matches!(
            event,
            Event::SafeTime
                | Event::Joined { .. }
                | Event::Left { .. }
                | Event::NodeUp(_)
                | Event::NodeDown(_)
                | Event::NodeLeaves { .. }
                | Event::Operation(_)
                | Event::Heal
                | Event::Upgraded { .. }
        );
        if matches!(
            event,
            Event::Operation(_)
                | Event::FaultExpired
                | Event::NodeUp(_)
                | Event::NodeDown(_)
                | Event::NodeLeaves { .. }
        ) {
            self.changed_at = now;
        }
        if let Event::DriverUp(driver) = event {
            self.lost_by_driver.remove(driver);
        }
        match event {
            Event::WatchSent { event, .. } => {
                let Some(update) = &event.update else {
                    return Ok(());
                };
                let result = self.check_renewals(cluster, counts);
                self.earliest_expiration = earliest_expiration(&update.batch);
                result
            }
            Event::SafeTime => {
                self.check_renewals(cluster, counts)?;
                self.check_offers(cluster, counts)?;
                self.check_served(cluster, counts)
            }
            // The leaseholder may have no replica any more.
            Event::ReplicasMoved(_) => {
                self.disturbed_at = now;
                Ok(())
            }
            Event::Heal | Event::DriverUp(_) | Event::Upgraded { .. } => {
                (self.disturbed_at, self.driver_started_at) = (now, now);
                Ok(())
            }
            Event::Operation(index) => {
                let operation = cluster.scenario().operations.get(*index);
                if operation
                    .is_some_and(|operation| disturbs(operation.action, cluster.scenario().rules()))
                {
                    self.disturbed_at = now;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    pub fn on_cluster_event(&mut self, event: &ClusterEvent) {
        match event {
            ClusterEvent::Topology(driver, new) => {
                let (old, lost) = self.lost_by_driver.get_or_default(*driver);
                let is_lost = |it: &Incarnation| !new.is_leaving(it) && !new.is_alive(it.id);
                lost.extend(old.nodes().filter(is_lost).map(|node| node.name));
                old.clone_from(new);
            }
            ClusterEvent::Driver(driver, DriverEvent::Unreachable(node)) => {
                let (_, lost) = self.lost_by_driver.get_or_default(*driver);
                lost.insert(node.clone());
            }
            _ => {}
        }
    }

    /// Updates the times of faults. Faults begin only at events that set `may_disturb`, and such an
    /// event occurs at least every `safe_time_ms`.
    pub fn after_step(&mut self, cluster: &Cluster) {
        if !mem::take(&mut self.may_disturb) {
            return;
        }
        self.update_nodes(cluster);
        let (now, scenario) = (cluster.now(), cluster.scenario());
        let tolerated = tolerated_delay(scenario);
        if !tolerated.is_some_and(|delay| cluster.can_renew(delay)) {
            self.disturbed_at = now;
        }
        if cluster.has_link_faults() {
            self.impaired_at = now;
        }
        self.is_blocked
            .update(cluster.is_active_driver_blocked(), now);
        if self.is_blocked.value && now < self.is_blocked.at + handover_time(scenario) {
            self.disturbed_at = now;
        }
    }

    fn update_nodes(&mut self, cluster: &Cluster) {
        let (now, topology) = (cluster.now(), cluster.topology());
        let skew = cluster.scenario().timings.max_skew_ms;
        self.nodes
            .resize_with(cluster.nodes().len(), NodeHistory::default);
        for (index, (node, history)) in cluster.nodes().iter().zip(&mut self.nodes).enumerate() {
            (history.link).update(cluster.link_to_active_driver(index), now);
            let is_wrong = node.physical(now).saturating_sub(now / MICROS_PER_MILLI) > skew;
            let id = topology.id_of(&node.name);
            let is_undisturbed = !is_wrong && cluster.is_node_undisturbed(index);
            let has_link = matches!(history.link.value, Some((_, LinkState::Up)));
            history.can_serve.update(
                is_undisturbed && (has_link || cluster.has_better_driver(index)),
                now,
            );
            // A driver that tracks the health of nodes takes the leases from one that can't serve.
            let is_kept =
                !cluster.scenario().rules().tracks_node_health || (is_undisturbed && has_link);
            let healthy = id.filter(|id| node.id() == Some(*id) && !is_wrong && is_kept);
            let previous = mem::replace(&mut history.id, id);
            let is_draining = cluster.member_states().of(&node.name) != MemberState::Member;
            history.is_draining.update(is_draining, now);
            if previous.is_some() && previous != id && node.leaving_since.is_none() {
                history.absences.truncate(MAX_ABSENCES - 1);
                history.absences.push_front(now);
            }
            history.healthy_id.update(healthy, now);
            history.has_wrong_clock.update(is_wrong, now);
        }
    }

    fn history_of<'a>(
        &self,
        cluster: &'a Cluster,
        name: &str,
    ) -> Option<(&'a NodeProcess, &NodeHistory)> {
        let node = cluster.node(name)?;
        Some((node, self.nodes.get(node.index)?))
    }

    /// Checks that no lease that is to be prolonged has expired on the fastest clock.
    fn check_renewals(&self, cluster: &Cluster, counts: &CheckCounts) -> CheckResult {
        let (now, scenario) = (cluster.now(), cluster.scenario());
        let (Some(watched), Some(earliest), Some(delay)) = (
            cluster.watched_batch(),
            self.earliest_expiration,
            tolerated_delay(scenario),
        ) else {
            return Ok(());
        };
        let since = now.saturating_sub(recovery_time(scenario, delay));
        if self.disturbed_at.max(cluster.started_at()) > since {
            return Ok(());
        }
        counts.count(Invariant::RenewedInTime);
        let fastest_clock = now / MICROS_PER_MILLI + scenario.timings.max_skew_ms;
        if fastest_clock < earliest {
            return Ok(());
        }
        let batch = &watched.update.batch;
        let is_healthy = |(id, name): (NodeId, &NodeName)| {
            (self.history_of(cluster, name)).is_some_and(|(_, it)| it.is_healthy_since(id, since))
        };
        let expired = batch
            .accepted_expiring(|it| it.physical() <= fastest_clock)
            .find(|row| {
                let group = row.group();
                let (id, name) = batch.dictionary().node(row.holder());
                row.is_prolongable()
                    && is_healthy((id, name))
                    && cluster.catalog().contains(group)
                    && cluster.topology().id_of(name).is_some()
                    && is_candidate(
                        name,
                        &cluster.catalog().assignment(group),
                        cluster.topology(),
                    )
            });
        let Some(row) = expired else {
            return Ok(());
        };
        check_failed(
            Invariant::RenewedInTime,
            Some(row.group()),
            format!(
                "no fault has prevented renewals since {}",
                format_clock(self.disturbed_at / MICROS_PER_MILLI)
            ),
            format!(
                "at {} the store still contained {}",
                format_clock(now / MICROS_PER_MILLI),
                describe_lease(Some(&batch.lease(row)))
            ),
        )
    }

    /// Checks that an offer to an unreachable node is replaced in time by one to a reachable
    /// replica.
    fn check_offers(&self, cluster: &Cluster, counts: &CheckCounts) -> CheckResult {
        let (now, scenario) = (cluster.now(), cluster.scenario());
        let (Some(watched), Some(delay)) = (cluster.watched_batch(), tolerated_delay(scenario))
        else {
            return Ok(());
        };
        let detection = MICROS_PER_MILLI * scenario.timings.unreachable_after_ms();
        let since = now.saturating_sub(detection + recovery_time(scenario, delay));
        let (mut reachable, mut unreachable) = (Vec::new(), Vec::new());
        for (node, history) in cluster.nodes().iter().zip(&self.nodes) {
            let Some(id) = node.id() else {
                continue;
            };
            if history.has_link_since(since, LinkState::Down) {
                unreachable.push(id);
            } else if history.has_link_since(since, LinkState::Up)
                && history.is_healthy_since(id, since)
            {
                reachable.push(&node.name);
            }
        }
        if unreachable.is_empty() || self.disturbed_at.max(cluster.started_at()) > since {
            return Ok(());
        }
        let batch = &watched.update.batch;
        let offered = batch.rows().iter().filter(|row| {
            let (holder, _) = batch.dictionary().node(row.holder());
            !row.is_accepted()
                && unreachable.contains(&holder)
                && cluster.catalog().contains(row.group())
        });
        if !reachable.is_empty() {
            counts.count(Invariant::ReachableHolder);
        }
        for row in offered {
            if row.start().physical() > since / MICROS_PER_MILLI {
                continue;
            }
            let assignment = cluster.catalog().assignment(row.group());
            let mut candidates = candidates(&assignment, cluster.topology());
            if let Some(better) = candidates.find(|name| reachable.contains(name)) {
                return check_failed(
                    Invariant::ReachableHolder,
                    Some(row.group()),
                    format!("the active driver could reach {better}, not the holder"),
                    format!(
                        "at {} the store still contained {}",
                        format_clock(now / MICROS_PER_MILLI),
                        describe_lease(Some(&batch.lease(row)))
                    ),
                );
            }
        }
        Ok(())
    }

    /// Checks that a group is served if one of its replicas has been able to serve for the bound.
    fn check_served(&self, cluster: &Cluster, counts: &CheckCounts) -> CheckResult {
        let (now, scenario) = (cluster.now(), cluster.scenario());
        let Some(delay) = tolerated_delay(scenario) else {
            return Ok(());
        };
        // The time to find that a holder can't serve, and that for the next lease.
        let detection = MICROS_PER_MILLI
            * (scenario.timings.lease_interval_ms + scenario.timings.unreachable_after_ms());
        let since = now.saturating_sub(detection + recovery_time(scenario, delay));
        if self
            .disturbed_at
            .max(self.changed_at)
            .max(cluster.started_at())
            > since
        {
            return Ok(());
        }
        if cluster.has_link_faults() {
            counts.count(Invariant::ServedInTime);
        }
        let can_serve = |name: &&NodeName| {
            (self.history_of(cluster, name)).is_some_and(|(_, it)| it.can_serve.was(true, since))
        };
        for (group, unserved) in cluster
            .serving()
            .unserved()
            .filter(|(_, it)| it.since <= since)
        {
            let replicas = cluster.catalog().assignment(group).stable;
            let mut voters = replicas
                .iter()
                .filter(|replica| replica.is_voter)
                .map(|replica| &replica.name);
            if let Some(replica) = voters.find(can_serve) {
                return check_failed(
                    Invariant::ServedInTime,
                    Some(group),
                    format!(
                        "a driver, the store and {replica} could work together since {}",
                        format_clock(since / MICROS_PER_MILLI)
                    ),
                    format!(
                        "no node has served the group from {} to {}",
                        format_clock(unserved.since / MICROS_PER_MILLI),
                        format_clock(now / MICROS_PER_MILLI)
                    ),
                );
            }
        }
        Ok(())
    }

    /// Checks that new leases go to reliable nodes, unless the previous holder has proposed its
    /// successor.
    pub fn on_stored(
        &self,
        cluster: &Cluster,
        update: &LeaseUpdate,
        message_log: &MessageLog,
        counts: &CheckCounts,
    ) -> CheckResult {
        let now = cluster.now();
        let window_start = now.saturating_sub(ABSENCE_WINDOW);
        // A driver that has started since may have missed earlier absences.
        let is_informed = self.disturbed_at.max(self.impaired_at) + MAX_MESSAGE_DELAY <= now;
        if self.driver_started_at > window_start || !is_informed {
            return Ok(());
        }
        let unreliable = (cluster.nodes().iter().zip(&self.nodes))
            .filter(|(_, history)| history.is_unreliable(now))
            .filter_map(|(node, _)| node.id());
        let unreliable: Vec<NodeId> = unreliable.collect();
        if unreliable.is_empty() {
            return Ok(());
        }
        let is_reliable = |name: &NodeName| {
            self.history_of(cluster, name)
                .is_some_and(|(node, history)| {
                    let id = node.id();
                    let is_healthy =
                        id.is_some_and(|id| history.is_healthy_since(id, window_start));
                    is_healthy
                        && history.absences.is_empty()
                        && !(self.lost_by_driver.values()).any(|(_, lost)| lost.contains(name))
                        && history.is_draining.was(false, window_start)
                })
        };
        for change in update.changes.iter() {
            let (Some(new), old) = (&change.new, &change.old) else {
                continue;
            };
            let is_proposed = old
                .as_ref()
                .is_some_and(|old| !old.prolongable && message_log.is_stop_requested(old));
            let is_new = old.as_ref().is_none_or(|old| old.start != new.start);
            if is_proposed || !is_new {
                continue;
            }
            let assignment = cluster.catalog().assignment(new.group);
            let Some(better) =
                candidates(&assignment, cluster.topology()).find(|name| is_reliable(name))
            else {
                continue;
            };
            counts.count(Invariant::ReliableHolder);
            if unreliable.contains(&new.holder_id) {
                return check_failed(
                    Invariant::ReliableHolder,
                    Some(new.group),
                    format!(
                        "{} had a wrong clock or left the topology {MAX_ABSENCES} times within a minute, \
                         and {better} was reliable",
                        new.holder_name
                    ),
                    format!("a driver stored {}", describe_lease(Some(new))),
                );
            }
        }
        Ok(())
    }

    pub fn on_request(&mut self, cluster: &Cluster, call: &StoreCall) {
        // On a slow store, a takeover costs leases.
        if matches!(
            call.request,
            StoreRequest::TakeEpoch {
                heartbeat: None,
                ..
            }
        ) {
            self.disturbed_at = cluster.now();
        }
        self.request = match call.request {
            StoreRequest::TakeEpoch {
                expected_epoch,
                heartbeat,
                ..
            } => Some((call.driver, expected_epoch > 0 && heartbeat.is_some())),
            StoreRequest::Write(_) | StoreRequest::Heartbeat { .. } => Some((call.driver, false)),
            _ => None,
        };
    }

    /// Checks that a driver has taken over only after the takeover time without a heartbeat.
    pub fn on_reply(
        &mut self,
        cluster: &Cluster,
        reply: &StoreReply,
        counts: &CheckCounts,
    ) -> CheckResult {
        let stored = matches!(reply, StoreReply::Committed(_) | StoreReply::Written { .. });
        let Some((driver, is_takeover)) = self.request.take().filter(|_| stored) else {
            return Ok(());
        };
        let now = cluster.now();
        let last = self.heartbeat_at.replace(now);
        // After a restore, a heartbeat can have the revision of a lost one that a standby has seen.
        let is_restored = self.restored_at.is_some_and(|at| {
            at.max(self.impaired_at).max(self.disturbed_at) + MAX_MESSAGE_DELAY > now
        });
        let (true, Some(last)) = (is_takeover && !is_restored, last) else {
            return Ok(());
        };
        counts.count(Invariant::HealthyDriverKept);
        let takeover = cluster.scenario().takeover_ms();
        // Drivers measure time in whole milliseconds.
        if now + MICROS_PER_MILLI >= last + takeover * MICROS_PER_MILLI {
            return Ok(());
        }
        check_failed(
            Invariant::HealthyDriverKept,
            None,
            format!(
                "a heartbeat was stored at {}",
                format_clock(last / MICROS_PER_MILLI)
            ),
            format!(
                "{} took over at {}",
                Process::Driver(driver),
                format_clock(now / MICROS_PER_MILLI)
            ),
        )
    }

    /// The store may have lost heartbeats.
    pub fn on_store_crash(&mut self) {
        self.heartbeat_at = None;
    }

    pub fn on_writes_lost(&mut self, now: Micros) {
        (self.heartbeat_at, self.restored_at) = (None, Some(now));
    }
}

/// Whether an operation may prevent renewals although the cluster reports no fault afterwards.
fn disturbs(action: Action, rules: Rules) -> bool {
    // A renewal has to wait for the write of a denial.
    (action == Action::Resign && rules.writes_only_at_ticks)
        || matches!(
            action,
            Action::ConcurrentWrite
                | Action::DeleteKeys
                | Action::RestoreStore
                | Action::Compact
                | Action::MoveAssignments
                | Action::AddNode
                | Action::RemoveNode
                | Action::ResumeNode
                | Action::CrashDriver
                | Action::RestartDriver
                | Action::Upgrade
        )
}
