//! [`Evidence`]: what a driver has observed of the nodes, the store and itself.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use leasehold_format::model::ids::{NodeId, NodeName};
use leasehold_format::model::lease::{AppliedLeases, NodeReport};
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_format::model::topology::Topology;
use leasehold_injected_bugs::inject;

use crate::catalog::rules::Rules;
use crate::catalog::timings::Timings;

/// Maximum number of changes of the driver's state that are kept.
const MAX_STATES: usize = 64;

/// A node that is not up is forgotten after this time.
const FORGET_NODE_AFTER: Duration = Duration::from_secs(600);

/// Nodes report at least this often.
pub(super) const MAX_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// What a driver does at a tick, as far as that can explain a missing renewal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DriverState {
    /// It is active, and the store has answered its last write.
    Working,
    /// It is a standby, or has just started.
    Inactive,
    /// Its ticks are missing.
    Paused,
    /// It waits for the store, to renew leases or to become active.
    WaitsForStore,
    /// The store has refused the request.
    RefusedByStore,
}

impl DriverState {
    pub(super) const fn is_due_to_store(self) -> bool {
        matches!(self, Self::WaitsForStore | Self::RefusedByStore)
    }
}

/// What is known of one incarnation of a node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NodeEvidence {
    /// When it sent its last report.
    pub reported_at: Option<ClusterTime>,
    /// When it last named the batch that it has applied.
    heard_at: Option<ClusterTime>,
    /// Time between its last two reports.
    pub report_interval: Duration,
    /// How old its last report has lately been when the next one arrived. It follows a rise at
    /// once, and a fall slowly.
    usual_report_age: Duration,
    /// The newest batch that the node has reported.
    pub applied: Option<AppliedBatch>,
    /// Whether it has reported a batch with leases, or leases that its batch lacks.
    knows_leases: bool,
    /// Whether it has announced its end.
    pub is_leaving: bool,
    /// The last period in which the node's service was down.
    pub service_down: Option<ServiceDowntime>,
    /// Whether it is in the topology.
    pub is_up: bool,
    left_at: Option<ClusterTime>,
    /// When it probably stopped reporting, before it last left the topology.
    silent_since: Option<ClusterTime>,
    /// When it last joined the topology.
    joined_at: ClusterTime,
    /// When another incarnation took its place.
    pub replaced_at: Option<ClusterTime>,
    /// Whether that incarnation runs in the same process, so that the node has not restarted.
    pub is_replaced_in_process: bool,
    /// When its clock was last found wrong.
    pub wrong_clock_at: Option<ClusterTime>,
    /// When the driver last found it stalled.
    pub stalled_at: Option<ClusterTime>,
    /// Whether its leases count as expired until its next report, even if the stored ones are
    /// valid.
    pub has_missed_renewal: bool,
    /// When its leases may have become stale. Its first reports can arrive before its requests for
    /// new ones.
    pub stale_at: ClusterTime,
    /// The end of the last pause that was handled. A node repeats a pause in its reports for some
    /// seconds.
    pub paused_until: ClusterTime,
    /// Its Done: it has outlived the leases that expire until this time.
    pub done_until: Option<ClusterTime>,
    /// When a batch last gave it leases of groups in an outage. Its reports lack them until that
    /// batch has arrived.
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

    /// When the node fell silent, if it came back too shortly before `time` to say why. A node
    /// reports that its machine was frozen only after it has measured the time again.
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
    /// The time of the earliest reported batch from which each later one was written before the
    /// leases had expired.
    pub renewed_since: ClusterTime,
}

/// The observations of one driver, or those that a dump allows.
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
    /// When the store itself has last shown such a loss. The reports of nodes prove none: they
    /// also differ from the stored leases after a driver's clock went back.
    pub(super) loss_proven_at: Option<ClusterTime>,
    pub(super) activated_at: Option<ClusterTime>,
    nodes: BTreeMap<NodeId, NodeEvidence>,
    /// The last id of each name that has left the topology.
    absent: BTreeMap<NodeName, NodeId>,
    /// Each state lasts from its time until that of the next one.
    states: VecDeque<(ClusterTime, DriverState)>,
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
            nodes: BTreeMap::new(),
            absent: BTreeMap::new(),
            states: VecDeque::from([(ClusterTime::ZERO, DriverState::Inactive)]),
        }
    }

    pub(super) fn node(&self, id: NodeId) -> NodeEvidence {
        self.nodes.get(&id).copied().unwrap_or_default()
    }

    pub(super) fn node_mut(&mut self, id: NodeId) -> &mut NodeEvidence {
        self.nodes.entry(id).or_default()
    }

    /// The last batch that each node has reported, unless its expiration is that of offers, which
    /// is far in the future.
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
        // A batch without any lease has no expiration, and has ended the leases of its nodes.
        self.reported_renewals()
            .map(|batch| batch.expiration.max(batch.time))
            .max()
    }

    /// The nodes that are up, and have sent no report for so long that they count as unreachable.
    /// With each, the time from which it has no confirmed lease. Nodes with a missed renewal are
    /// left out.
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

    /// Records a report that was sent at `sent`. Returns the time of the previous one, or `None` if
    /// this one is older.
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

    /// Records the batch that a node has applied. That needs no clock, so it is known before the
    /// node's first report counts.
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
    pub fn record_state(&mut self, state: DriverState, from: ClusterTime) {
        // The clock may have been set back.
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
    ) -> impl Iterator<Item = (DriverState, ClusterTime, ClusterTime)> {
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
            state == DriverState::RefusedByStore || (state.is_due_to_store() && is_long)
        })
    }

    /// Whether the driver was unable to renew leases for a quarter of the time in which their
    /// renewal was due.
    pub(super) fn was_driver_hindered(&self, expiration: ClusterTime, now: ClusterTime) -> bool {
        let hindered = self.time_since_due(expiration, now, |state| state != DriverState::Working);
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
        matches: impl Fn(DriverState) -> bool,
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
