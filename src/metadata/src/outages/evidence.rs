//! [`Evidence`]: what a driver has observed of the nodes, the store and itself. When partitions
//! stop being served, `lapses.rs` estimates from it since when, and `causes.rs` why.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use indexmap::IndexMap;
use leasehold_format::model::ids::{NodeId, NodeName};
use leasehold_format::model::lease::{AppliedLeases, NodeReport};
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_format::model::topology::Topology;
use leasehold_injected_bugs::inject;
use rustc_hash::FxBuildHasher;

use crate::catalog::rules::Rules;
use crate::catalog::timings::Timings;

/// Maximum number of changes of the driver's state that are kept.
const MAX_STATES: usize = 64;

/// A node that is not up is forgotten after this time.
const FORGET_NODE_AFTER: Duration = Duration::from_secs(600);

/// Nodes report at least this often.
pub(super) const MAX_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The activity of a driver at a tick. It explains why the driver has not renewed the leases.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DriverActivity {
    /// The driver is active, and the store has answered its last write.
    Working,
    /// The driver is a standby, or has just started.
    Inactive,
    /// The driver has missed ticks, because its process did not run.
    Paused,
    /// The driver is waiting for a reply of the store, to renew leases or to become active.
    WaitsForStore,
    /// The store has refused the request.
    RefusedByStore,
}

impl DriverActivity {
    pub(super) const fn is_due_to_store(self) -> bool {
        matches!(self, Self::WaitsForStore | Self::RefusedByStore)
    }
}

/// What is known of one incarnation of a node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NodeEvidence {
    /// When the node sent its last report.
    pub reported_at: Option<ClusterTime>,
    /// When the driver last learned which batch the node has applied. That can be before the
    /// node's first report.
    heard_at: Option<ClusterTime>,
    /// Time between its last two reports.
    pub report_interval: Duration,
    /// The usual age of the node's previous report at the moment when the next one arrives. A
    /// report that gets much older is overdue. The value rises at once, and falls slowly.
    usual_report_age: Duration,
    /// The newest batch that the node has reported.
    pub applied: Option<AppliedBatch>,
    /// Whether the node has shown that the cluster has had leases: it has applied a batch with
    /// leases, or has held leases that its present batch does not have.
    knows_leases: bool,
    /// Whether the node has announced that it is shutting down.
    pub is_leaving: bool,
    /// The last period in which the node's service was down.
    pub service_down: Option<ServiceDowntime>,
    /// Whether the node is in the topology, the set of nodes that the driver considers up.
    pub is_up: bool,
    left_at: Option<ClusterTime>,
    /// When it probably stopped reporting, before it last left the topology.
    silent_since: Option<ClusterTime>,
    /// When it last joined the topology.
    joined_at: ClusterTime,
    /// When another incarnation took its place.
    pub replaced_at: Option<ClusterTime>,
    /// Whether the incarnation that took its place runs in the same process, so that the node has
    /// only changed its id and has not restarted.
    pub is_replaced_in_process: bool,
    /// When its clock was last found wrong.
    pub wrong_clock_at: Option<ClusterTime>,
    /// When the driver last found the node stalled: it is up but does not serve, for example
    /// because renewals don't reach it.
    pub stalled_at: Option<ClusterTime>,
    /// Whether its leases count as expired until its next report, even if the stored ones are
    /// valid.
    pub has_missed_renewal: bool,
    /// When a new term may have made the node's expired leases stale, so that it does not serve
    /// them even if they are renewed. Its first reports after that time prove nothing, because
    /// they can arrive before its requests for new leases.
    pub stale_at: ClusterTime,
    /// The end of the last pause that was handled. A node repeats a pause in its reports for some
    /// seconds.
    pub paused_until: ClusterTime,
    /// The time of the node's last report before the driver's machine was last frozen, or seemed
    /// to be. A pause that the node reports later can't have begun before then.
    pub reported_before_freeze: ClusterTime,
    /// The node's last Done report: it has stopped using all leases that expired by this time.
    /// That also proves that it was still running when they expired.
    pub done_until: Option<ClusterTime>,
    /// When a batch last ended an outage by giving the node leases. Its reports don't show these
    /// leases until that batch has arrived.
    pub served_again_at: ClusterTime,
}

impl NodeEvidence {
    /// Whether the node has failed or restarted since its last report, or its next report is
    /// overdue.
    pub(super) fn has_stopped_reporting(&self, now: ClusterTime) -> bool {
        let is_gone =
            self.replaced_at.is_some() || (!self.is_leaving && self.left_at > self.reported_at);
        let max_age = (self.usual_report_age * 5 / 4).floor_millis();
        is_gone || self.reported_at.is_some_and(|time| time + max_age < now)
    }

    /// When the node left the topology, if it is still away or has left since `since`.
    pub(super) fn absence(&self, since: ClusterTime) -> Option<ClusterTime> {
        self.left_at.filter(|time| !self.is_up || *time >= since)
    }

    /// When the node fell silent, if it has rejoined so shortly before `time` that it could not
    /// report the reason yet. A node reports that its machine was frozen only after it has measured
    /// the driver's clock again.
    pub(super) fn unexplained_silence(&self, time: ClusterTime) -> Option<ClusterTime> {
        let has_just_returned =
            self.is_up && !self.is_leaving && time < self.joined_at + MAX_REPORT_INTERVAL / 2;
        self.silent_since
            .filter(|since| has_just_returned && self.paused_until <= *since)
    }

    /// When the service of a node that has stayed in the topology went down, if it was down at any
    /// time since `since`.
    pub(super) fn service_failure(&self, since: ClusterTime) -> Option<ClusterTime> {
        let down = self.service_down?;
        let is_recent = down.to.is_none_or(|to| to >= since);
        (is_recent && self.absence(since).is_none()).then_some(down.from.max(since))
    }
}

/// A period in which a node's service was down.
#[derive(Clone, Copy, Debug)]
pub(super) struct ServiceDowntime {
    pub from: ClusterTime,
    /// `None` while it lasts.
    pub to: Option<ClusterTime>,
}

/// A batch that a node has applied.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct AppliedBatch {
    pub time: ClusterTime,
    pub expiration: ClusterTime,
    /// Since when the node's leases have been renewed without a break: the time of the first in a
    /// series of reported batches, each of which was written before the leases of the previous one
    /// expired.
    pub renewed_since: ClusterTime,
}

/// The observations from which outages are explained. A driver collects them as it runs. The import
/// of a dump of Ignite has only the few that the batches show.
#[derive(Debug)]
pub struct Evidence {
    /// The timings by which leases are judged.
    pub timings: Timings,
    /// The rules of the cluster's model.
    pub rules: Rules,
    /// Time until a silent node leaves the topology, if that is known.
    pub detection: Option<Duration>,
    /// Whether the batches are those of a dump. Nothing is known of the nodes then.
    pub(super) is_dump: bool,
    /// When the store last seemed to have lost writes.
    pub(super) writes_lost_at: Option<ClusterTime>,
    /// When the contents of the store last proved that it has lost writes. The reports of nodes
    /// are no such proof, because they also differ from the stored leases after a driver's clock
    /// went back.
    pub(super) loss_proven_at: Option<ClusterTime>,
    pub(super) activated_at: Option<ClusterTime>,
    /// Sorted by id.
    nodes: IndexMap<NodeId, NodeEvidence, FxBuildHasher>,
    /// For each node that has left the topology and not returned, by name: the id that it had
    /// last.
    absent: BTreeMap<NodeName, NodeId>,
    /// The driver's latest activities, each with the time at which it began. It lasts until the
    /// next one begins.
    states: VecDeque<(ClusterTime, DriverActivity)>,
}

impl Evidence {
    pub(super) fn new(timings: Timings) -> Self {
        Self {
            timings,
            rules: Rules::default(),
            detection: None,
            is_dump: false,
            writes_lost_at: None,
            loss_proven_at: None,
            activated_at: None,
            nodes: IndexMap::default(),
            absent: BTreeMap::new(),
            states: VecDeque::from([(ClusterTime::ZERO, DriverActivity::Inactive)]),
        }
    }

    pub(super) fn node(&self, id: NodeId) -> NodeEvidence {
        self.nodes.get(&id).copied().unwrap_or_default()
    }

    pub(super) fn node_mut(&mut self, id: NodeId) -> &mut NodeEvidence {
        let index = self.nodes.get_index_of(&id).unwrap_or_else(|| {
            let (index, _) = self.nodes.insert_sorted(id, NodeEvidence::default());
            index
        });
        &mut self.nodes[index]
    }

    /// The last batch that each node has reported. A batch is left out if it expires too late for a
    /// renewal, because it then has the long expiration of offers.
    pub(super) fn reported_renewals(&self) -> impl Iterator<Item = AppliedBatch> {
        let max_validity = 2 * self.timings.lease_interval;
        let applied = self.nodes.values().filter_map(|node| node.applied);
        applied.filter(move |batch| batch.expiration < batch.time + max_validity)
    }

    /// Whether the reports show that the cluster has had leases. A batch alone does not show that,
    /// because a driver sends the nodes an empty one before it has stored any.
    pub(super) fn has_reported_leases(&self) -> bool {
        self.nodes.values().any(|node| node.knows_leases)
    }

    /// The latest expiration that any node has reported.
    pub(super) fn reported_expiration(&self) -> Option<ClusterTime> {
        // A batch without any lease has no expiration. It has ended the leases of its nodes, so its
        // own time counts instead.
        self.reported_renewals()
            .map(|batch| batch.expiration.max(batch.time))
            .max()
    }

    /// The nodes that are up, but have sent no report for so long that they count as unreachable.
    /// Each comes with the time at which the last renewal that it has confirmed expires. Nodes that
    /// are already known to have missed a renewal are left out.
    pub(super) fn silent_nodes(&self, now: ClusterTime) -> Vec<(NodeId, ClusterTime)> {
        let max_silence = self.timings.unreachable_after() + MAX_REPORT_INTERVAL;
        inject!(SilentTooEarly, let max_silence = MAX_REPORT_INTERVAL);
        let silent = self.nodes.iter().filter_map(|(id, node)| {
            let reported_at = node
                .reported_at
                .filter(|_| node.is_up && !node.has_missed_renewal)?;
            let applied = node.applied?;
            let confirmed_until = applied
                .expiration
                .min(applied.time + self.timings.lease_interval);
            let is_silent = now > reported_at + max_silence;
            is_silent.then_some((*id, confirmed_until))
        });
        silent.collect()
    }

    /// Records a report that was sent at `sent`. Returns when the node's previous report was sent,
    /// or `None` if this report was overtaken by a newer one and is ignored.
    pub(super) fn record_report(
        &mut self,
        report: &NodeReport,
        sent: ClusterTime,
        now: ClusterTime,
    ) -> Option<ClusterTime> {
        let node = self.node_mut(report.node);
        let previous = node.reported_at.unwrap_or(sent);
        node.report_interval = sent
            .checked_duration_since(previous)?
            .min(MAX_REPORT_INTERVAL);
        let age = (now - previous).min(2 * MAX_REPORT_INTERVAL);
        node.usual_report_age = age.max((node.usual_report_age * 7 / 8).floor_millis());
        node.reported_at = Some(sent);
        node.is_leaving |= report.is_leaving;
        node.done_until = report.done_until.map(|until| until.time());
        self.record_applied(report.node, &report.leases, now);
        Some(previous)
    }

    /// Records the batch that a node has applied. This needs no time from the node's clock, so the
    /// driver can record it even before it accepts the node's reports.
    pub fn record_applied(&mut self, node: NodeId, leases: &AppliedLeases, now: ClusterTime) {
        let node = self.node_mut(node);
        node.heard_at = Some(now);
        node.knows_leases |= leases.held_until.is_some()
            || leases
                .expiration
                .is_some_and(|until| until.time() > ClusterTime::ZERO);
        let applied = leases.batch_time.zip(leases.expiration);
        node.applied = applied.map(|(time, until)| AppliedBatch {
            time: time.time(),
            expiration: until.time(),
            renewed_since: match node.applied {
                Some(last) if (last.time..=last.expiration).contains(&time.time()) => {
                    last.renewed_since
                }
                _ => time.time(),
            },
        });
    }

    pub(super) fn record_topology(&mut self, old: &Topology, new: &Topology, now: ClusterTime) {
        for node in old.nodes().filter(|node| new.is_leaving(node)) {
            self.node_mut(node.id).is_leaving = true;
        }
        for node in old
            .nodes()
            .filter(|node| new.id_of(&node.name) != Some(node.id))
        {
            let known = self.node_mut(node.id);
            known.is_up = false;
            known.left_at = Some(now);
            known.silent_since = known
                .reported_at
                .map(|time| time + (known.report_interval / 2).floor_millis());
            known.replaced_at = None;
            self.absent.insert(node.name, node.id);
        }
        for node in new.nodes() {
            if let Some(previous) = self.absent.remove(&node.name).filter(|id| *id != node.id) {
                let replaced = self.node_mut(previous);
                replaced.replaced_at = Some(now);
                replaced.is_replaced_in_process = previous.is_same_process(node.id);
            }
            let known = self.node_mut(node.id);
            if !known.is_up {
                known.is_up = true;
                known.joined_at = now;
            }
        }
        let oldest = Some(now - FORGET_NODE_AFTER);
        self.nodes
            .retain(|_, node| node.is_up || node.left_at.max(node.heard_at) >= oldest);
        self.absent.retain(|_, id| self.nodes.contains_key(id));
    }

    /// Records that the clock of a node is wrong.
    pub fn record_wrong_clock(&mut self, node: NodeId, now: ClusterTime) {
        self.node_mut(node).wrong_clock_at = Some(now);
    }

    /// Records that the service of a node is down, or healthy again.
    pub fn record_service(&mut self, node: NodeId, is_down: bool, now: ClusterTime) {
        let period = &mut self.node_mut(node).service_down;
        if is_down {
            *period = Some(ServiceDowntime {
                from: now,
                to: None,
            });
        } else if let Some(period) = period {
            period.to = Some(now);
        }
    }

    /// Records that the driver's machine may have been frozen. Cluster time stands still during a
    /// freeze, whereas the nodes go on measuring durations.
    pub fn record_possible_freeze(&mut self) {
        for node in self.nodes.values_mut() {
            node.reported_before_freeze = node.reported_at.unwrap_or_default();
        }
    }

    /// Records that a node is stalled.
    pub fn record_stalled(&mut self, node: NodeId, now: ClusterTime) {
        self.node_mut(node).stalled_at = Some(now);
    }

    /// Records that the store lacks something that it is known to have had.
    pub fn record_proof_of_loss(&mut self, now: ClusterTime) {
        self.loss_proven_at = Some(now);
    }

    /// Records that the store has probably lost writes.
    pub fn record_lost_writes(&mut self, now: ClusterTime) {
        self.writes_lost_at = Some(now);
    }

    /// Records the driver's state from a time on.
    pub fn record_state(&mut self, state: DriverActivity, from: ClusterTime) {
        // The times must not descend, even if the clock has been set back.
        let last = self.states.back().copied();
        let from = last.map_or(from, |(since, _)| from.max(since));
        if last.is_none_or(|(_, last)| last != state) {
            if self.states.len() == MAX_STATES {
                self.states.pop_front();
            }
            self.states.push_back((from, state));
        }
    }

    /// The periods of the driver's states that overlap the time from `since` until `now`.
    pub(super) fn states(
        &self,
        since: ClusterTime,
        now: ClusterTime,
    ) -> impl Iterator<Item = (DriverActivity, ClusterTime, ClusterTime)> {
        let ends = self.states.iter().skip(1).map(|(from, _)| *from);
        let periods = self.states.iter().zip(ends.chain([now]));
        let periods = periods.map(|(&(from, state), to)| (state, from, to));
        periods.filter(move |(_, _, to)| *to > since)
    }

    /// Whether the store has refused a write since a time, or has not answered for a lease
    /// interval.
    pub(super) fn is_store_unavailable(&self, since: ClusterTime, now: ClusterTime) -> bool {
        self.states(since, now).any(|(state, from, to)| {
            let is_long = to - from > self.timings.lease_interval;
            state == DriverActivity::RefusedByStore || (state.is_due_to_store() && is_long)
        })
    }

    /// Whether the driver was unable to renew leases for a quarter of the time in which their
    /// renewal was due.
    pub(super) fn was_driver_hindered(&self, expiration: ClusterTime, now: ClusterTime) -> bool {
        let hindered =
            self.time_since_due(expiration, now, |state| state != DriverActivity::Working);
        4 * hindered >= self.timings.due_within()
    }

    /// When the renewal of leases with this expiration was due.
    pub(super) fn due_at(&self, expiration: ClusterTime) -> ClusterTime {
        expiration - self.timings.due_within()
    }

    /// How long the driver was in the matching states since the renewal of leases with this
    /// expiration was due.
    pub(super) fn time_since_due(
        &self,
        expiration: ClusterTime,
        now: ClusterTime,
        matches: impl Fn(DriverActivity) -> bool,
    ) -> Duration {
        let due = self.due_at(expiration);
        let periods = self.states(due, now).filter(|(state, ..)| matches(*state));
        periods.map(|(_, from, to)| to - from.max(due)).sum()
    }

    pub(super) fn has_just_lost_writes(&self, now: ClusterTime) -> bool {
        self.writes_lost_at
            .is_some_and(|at| at + self.timings.lease_interval > now)
    }

    /// How long before the expiration a node stops serving.
    pub(super) fn early_stop(&self) -> Duration {
        self.rules.early_stop(&self.timings)
    }
}
