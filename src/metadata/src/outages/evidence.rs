//! [`Evidence`]: what a driver has observed of the nodes, the store and itself, and the cause that follows from it.
//!
//! All times are cluster time in milliseconds since the Unix epoch.

use std::collections::{BTreeMap, VecDeque};

use leasehold_format::model::ids::{Incarnation, NodeId, NodeName};
use leasehold_format::model::lease::NodeReport;
use leasehold_format::model::topology::Topology;
use leasehold_injected_bugs::{Bug, bug_enabled};

use crate::catalog::duration::millis_text;
use crate::catalog::rules::Model;
use crate::catalog::timings::Timings;
use crate::outages::outage::{OutageCause, OutageRecord, OutageStep, StepKind};

/// Maximum number of changes of the driver's state that are kept.
const MAX_STATES: usize = 64;

/// A node that is not up is forgotten after this time, milliseconds.
const FORGET_NODE_MS: u64 = 600_000;

/// Nodes report at least this often, milliseconds.
pub(super) const MAX_REPORT_INTERVAL_MS: u64 = 1_000;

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
    const fn is_due_to_store(self) -> bool {
        matches!(self, Self::WaitsForStore | Self::RefusedByStore)
    }
}

/// A setting that governs the time of a step.
#[derive(Clone, Copy, Debug)]
pub(super) enum StepSetting {
    Detection,
    LeaseInterval,
    MaxSkew,
    Takeover,
    Tick,
    CatchUp,
    AcceptanceLimit,
}

/// What is known of one incarnation of a node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NodeEvidence {
    /// When it sent its last report.
    reported_at: Option<u64>,
    /// Time between its last two reports.
    report_interval: u64,
    /// The newest batch that the node has reported.
    pub applied: Option<AppliedBatch>,
    /// Whether it has announced its end.
    is_leaving: bool,
    /// The last period in which the node's service was down.
    pub service_down: Option<ServiceDowntime>,
    /// Whether it is in the topology.
    is_up: bool,
    left_at: Option<u64>,
    /// When another incarnation took its place.
    replaced_at: Option<u64>,
    /// When its clock was last found wrong.
    pub wrong_clock_at: Option<u64>,
    /// When the driver last found it stalled.
    pub stalled_at: Option<u64>,
    /// Whether its leases count as expired until its next report, even if the stored ones are valid.
    pub has_missed_renewal: bool,
    /// Whether it gets its leases from drivers, not from a watch.
    pub knows_terms: bool,
    /// When its leases may have become stale. Its first reports can arrive before its requests for new ones.
    pub stale_at: u64,
    /// End of its last outage. Earlier times that it reports are recorded already.
    pub recorded_until: u64,
    /// When a batch last gave it leases of groups in an outage. Its reports lack them until that batch has arrived.
    pub served_again_at: u64,
}

/// A period in which a node's service was down. Times are in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServiceDowntime {
    pub from: u64,
    /// `None` while it lasts.
    pub to: Option<u64>,
}

/// A batch that a node has applied. Times are in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct AppliedBatch {
    pub time: u64,
    pub expiration: u64,
    /// The time of the earliest reported batch from which each later one was written before the leases had expired.
    pub renewed_since: u64,
}

/// The cause of an outage, and the observations that show it.
#[derive(Clone, Debug)]
pub(super) struct Diagnosis {
    pub cause: OutageCause,
    pub from: u64,
    /// Whether the outage may have begun before `from`.
    pub at_least: bool,
    pub steps: Vec<OutageStep>,
}

/// An accepted lease that is no longer served.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Lapse {
    /// From this time on it is certainly not served.
    pub at: u64,
    pub expiration: u64,
    pub holder: Incarnation,
    /// Whether its holder has given it up, or has no replica any more.
    pub is_moved: bool,
    /// Whether a batch has renewed other leases, but not this one.
    pub is_left_out: bool,
}

/// The observations of one driver, or those that a dump allows.
#[derive(Debug)]
pub(super) struct Evidence {
    pub timings: Timings,
    /// Time until a silent node leaves the topology, if that is known.
    pub detection_ms: Option<u64>,
    /// Whether the batches are those of a dump. Nothing is known of the nodes then.
    pub is_dump: bool,
    /// When the store was last found to have lost writes.
    pub writes_lost_at: Option<u64>,
    pub activated_at: Option<u64>,
    nodes: BTreeMap<NodeId, NodeEvidence>,
    /// The last id of each name that has left the topology.
    absent: BTreeMap<NodeName, NodeId>,
    /// Each state lasts from its time until that of the next one.
    states: VecDeque<(u64, DriverState)>,
}

impl Evidence {
    pub(crate) fn new(timings: Timings) -> Self {
        Self {
            timings,
            detection_ms: None,
            is_dump: false,
            writes_lost_at: None,
            activated_at: None,
            nodes: BTreeMap::new(),
            absent: BTreeMap::new(),
            states: VecDeque::from([(0, DriverState::Inactive)]),
        }
    }

    pub(crate) fn node(&self, id: NodeId) -> NodeEvidence {
        self.nodes.get(&id).copied().unwrap_or_default()
    }

    pub(crate) fn node_mut(&mut self, id: NodeId) -> &mut NodeEvidence {
        self.nodes.entry(id).or_default()
    }

    /// The latest expiration that any node has reported.
    pub(crate) fn reported_expiration(&self) -> Option<u64> {
        let applied = self.nodes.values().filter_map(|node| node.applied);
        // The expiration of a batch without accepted leases is far in the future.
        let max_ms = 2 * self.timings.lease_interval_ms;
        let renewals = applied.filter(|batch| batch.expiration < batch.time + max_ms);
        // A batch without any lease has no expiration, and has ended the leases of its nodes.
        renewals.map(|batch| batch.expiration.max(batch.time)).max()
    }

    /// The nodes that are up, and have sent no report for so long that they count as unreachable. With each, the time from which it
    /// has no confirmed lease that is in no outage. Nodes with a missed renewal are left out.
    pub(crate) fn silent_nodes(&self, now: u64) -> Vec<(NodeId, u64)> {
        let mut silent_ms = self.timings.unreachable_after_ms() + MAX_REPORT_INTERVAL_MS;
        if bug_enabled(Bug::SilentTooEarly) {
            silent_ms = MAX_REPORT_INTERVAL_MS;
        }
        let silent = self.nodes.iter().filter_map(|(id, node)| {
            let reported_at = node
                .reported_at
                .filter(|_| node.is_up && !node.has_missed_renewal)?;
            let applied = node.applied?;
            let confirmed_until = applied
                .expiration
                .min(applied.time + self.timings.lease_interval_ms);
            let is_silent = now > reported_at + silent_ms;
            is_silent.then(|| {
                (
                    *id,
                    confirmed_until
                        .max(node.recorded_until)
                        .max(node.served_again_at),
                )
            })
        });
        silent.collect()
    }

    /// Records a report that was sent at `sent`. Returns the time of the previous one, or `None` if this one is older.
    pub(crate) fn record_report(&mut self, report: &NodeReport, sent: u64) -> Option<u64> {
        let node = self.node_mut(report.node);
        let previous = node.reported_at.unwrap_or(sent);
        node.report_interval = sent.checked_sub(previous)?.min(MAX_REPORT_INTERVAL_MS);
        node.reported_at = Some(sent);
        node.is_leaving |= report.is_leaving;
        node.knows_terms = true;
        let applied = report.leases.batch_time.zip(report.leases.expiration);
        node.applied = applied.map(|(time, until)| AppliedBatch {
            time: time.physical(),
            expiration: until.physical(),
            renewed_since: match node.applied {
                Some(last) if (last.time..=last.expiration).contains(&time.physical()) => {
                    last.renewed_since
                }
                _ => time.physical(),
            },
        });
        Some(previous)
    }

    pub(crate) fn record_topology(&mut self, old: &Topology, new: &Topology, now: u64) {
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
            known.replaced_at = None;
            self.absent.insert(node.name, node.id);
        }
        for node in new.nodes() {
            if let Some(previous) = self.absent.remove(&node.name).filter(|id| *id != node.id) {
                self.node_mut(previous).replaced_at = Some(now);
            }
            self.node_mut(node.id).is_up = true;
        }
        let oldest = Some(now.saturating_sub(FORGET_NODE_MS));
        self.nodes
            .retain(|_, node| node.is_up || node.left_at.max(node.reported_at) >= oldest);
        self.absent.retain(|_, id| self.nodes.contains_key(id));
    }

    /// Records the driver's state from a time on.
    pub(crate) fn record_state(&mut self, state: DriverState, from: u64) {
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
    fn states(&self, since: u64, now: u64) -> impl Iterator<Item = (DriverState, u64, u64)> {
        let ends = self.states.iter().skip(1).map(|(from, _)| *from);
        let periods = self.states.iter().zip(ends.chain([now]));
        let periods = periods.map(|(&(from, state), to)| (state, from, to));
        periods.filter(move |(_, _, to)| *to > since)
    }

    /// Whether the store has refused a write since a time, or has not answered for a lease interval.
    pub(crate) fn is_store_unavailable(&self, since: u64, now: u64) -> bool {
        self.states(since, now).any(|(state, from, to)| {
            let is_long = to.saturating_sub(from) > self.timings.lease_interval_ms;
            state == DriverState::RefusedByStore || (state.is_due_to_store() && is_long)
        })
    }

    /// A step of a timeline.
    pub(crate) fn step(
        &self,
        time_ms: u64,
        step: StepKind,
        text: impl Into<String>,
        setting: Option<StepSetting>,
    ) -> OutageStep {
        OutageStep {
            time_ms,
            step,
            text: text.into(),
            setting: setting.and_then(|setting| self.describe(setting)),
        }
    }

    /// Name and value of a setting; for a dump, its name in Ignite.
    fn describe(&self, setting: StepSetting) -> Option<String> {
        let timings = &self.timings;
        let ignite = Model::Ignite3.configuration_keys();
        let (name, value, ignite) = match setting {
            StepSetting::Detection => ("detection", self.detection_ms, ignite.detection),
            StepSetting::LeaseInterval => {
                let value = Some(timings.lease_interval_ms);
                ("lease-interval", value, ignite.rest_of_lease)
            }
            StepSetting::MaxSkew => ("max-skew", Some(timings.max_skew_ms), ignite.skew),
            StepSetting::Takeover => ("takeover", Some(timings.takeover_ms), &[][..]),
            StepSetting::Tick => ("tick", Some(timings.tick_ms), ignite.negotiation),
            StepSetting::CatchUp => ("catch-up", None, &[][..]),
            StepSetting::AcceptanceLimit => {
                let value = Some(timings.acceptance_limit_ms);
                ("acceptance-limit", value, ignite.lost_offer)
            }
        };
        match value {
            _ if self.is_dump => ignite.first().map(|name| (*name).to_owned()),
            Some(value) => Some(format!("{name} = {}", millis_text(value))),
            None => Some(name.to_owned()),
        }
    }

    /// **Decides why a lease has lapsed.** If no batch was stored when it was due, the cause is whatever has kept the
    /// driver from that for the longest time. Otherwise the cause is its holder.
    pub(crate) fn diagnose(&self, lapse: &Lapse, now: u64) -> Diagnosis {
        let renewed_at = lapse
            .expiration
            .saturating_sub(self.timings.lease_interval_ms);
        let text = "last renewal";
        let mut diagnosis = Diagnosis {
            cause: OutageCause::Unknown,
            from: lapse.at,
            at_least: false,
            steps: vec![self.step(renewed_at, StepKind::LastRenewal, text, None)],
        };
        if lapse.expiration <= now || self.is_dump {
            let time = lapse.expiration;
            let setting = Some(StepSetting::LeaseInterval);
            let expired = self.step(time, StepKind::LeaseExpired, "leases expired", setting);
            diagnosis.steps.push(expired);
        }
        if self.writes_lost_at >= Some(renewed_at) {
            diagnosis.cause = OutageCause::StoreLostWrites;
        } else if lapse.is_left_out || !self.blame_driver(lapse.expiration, now, &mut diagnosis) {
            self.blame_holder(lapse, renewed_at, &mut diagnosis);
        }
        if diagnosis.cause.is_planned() {
            self.find_crash_before_end(lapse, &mut diagnosis);
        }
        if let Some(time) = self.activated_at.filter(|time| *time > renewed_at) {
            if diagnosis.cause.is_planned() && time > lapse.at {
                diagnosis.cause = OutageCause::NoDriver;
            }
            let text = "a driver became active";
            let setting = Some(StepSetting::Takeover);
            diagnosis
                .steps
                .push(self.step(time, StepKind::DriverActive, text, setting));
        }
        diagnosis
    }

    /// A holder serves and reports until its lease ends as planned. If its reports have stopped before, it has crashed, and
    /// the outage has started then.
    fn find_crash_before_end(&self, lapse: &Lapse, diagnosis: &mut Diagnosis) {
        let node = self.node(lapse.holder.id);
        let Some(time) = node
            .reported_at
            .filter(|time| time + node.report_interval + MAX_REPORT_INTERVAL_MS < lapse.at)
        else {
            return;
        };
        let text = format!("last report of {}", lapse.holder.name);
        diagnosis
            .steps
            .push(self.step(time, StepKind::LastReport, text, None));
        diagnosis.from = time + node.report_interval / 2;
        if diagnosis.cause == OutageCause::LeaseMoved {
            diagnosis.cause = OutageCause::NodeLost;
        }
    }

    /// Decides why all leases have expired, for an outage that was stored while no driver was active.
    pub(crate) fn diagnose_preview(&self, record: &mut OutageRecord, now: u64) {
        let mut diagnosis = Diagnosis {
            cause: record.outage.cause,
            from: record.outage.from_ms,
            at_least: false,
            steps: Vec::new(),
        };
        let expiration = record.time_of(StepKind::LeaseExpired);
        self.blame_driver(expiration.unwrap_or(diagnosis.from), now, &mut diagnosis);
        record.outage.cause = diagnosis.cause;
        for step in diagnosis.steps {
            record.add_step(step);
        }
    }

    /// Returns false if the driver has worked for most of the time in which the renewal was due.
    fn blame_driver(&self, expiration: u64, now: u64, diagnosis: &mut Diagnosis) -> bool {
        let due = expiration.saturating_sub(self.timings.due_within_ms());
        let (mut for_store, mut without_driver, mut steps) = (0, 0, Vec::new());
        for (state, from, to) in self.states(due, now) {
            let duration = to.saturating_sub(from.max(due));
            match state {
                DriverState::Working => {}
                DriverState::Inactive => without_driver += duration,
                DriverState::Paused => {
                    without_driver += duration;
                    let text = "the driver stopped working";
                    steps.push(self.step(from, StepKind::DriverPaused, text, None));
                }
                DriverState::WaitsForStore | DriverState::RefusedByStore => {
                    for_store += duration;
                    let text = "the driver began to wait for the store";
                    steps.push(self.step(from, StepKind::StoreWait, text, None));
                }
            }
        }
        if 4 * (for_store + without_driver) < self.timings.due_within_ms() {
            return false;
        }
        diagnosis.steps.append(&mut steps);
        // A standby waits for the takeover time before it sends the store a request.
        diagnosis.cause = if for_store + self.timings.takeover_ms.min(for_store) < without_driver {
            OutageCause::NoDriver
        } else if self.is_store_unavailable(due, now) {
            OutageCause::StoreUnavailable
        } else {
            OutageCause::StoreSlow
        };
        diagnosis.at_least = self.is_dump;
        true
    }

    fn blame_holder(&self, lapse: &Lapse, renewed_at: u64, diagnosis: &mut Diagnosis) {
        let node = self.node(lapse.holder.id);
        let name = &lapse.holder.name;
        let recent = |time: Option<u64>| time.filter(|time| *time >= renewed_at);
        let left_at = node
            .left_at
            .filter(|_| !node.is_up)
            .or(recent(node.left_at));
        let mut add_step = |time, kind, text: String, setting| {
            diagnosis.steps.push(self.step(time, kind, text, setting));
        };
        diagnosis.cause = if let Some(time) = left_at.filter(|_| node.is_leaving) {
            let text = format!("{name} announced its end");
            add_step(time, StepKind::NodeLeft, text, None);
            OutageCause::NodeStopped
        } else if let Some(ServiceDowntime { from, .. }) = node
            .service_down
            .filter(|down| down.to.is_none_or(|to| to >= renewed_at) && left_at.is_none())
        {
            diagnosis.from = from.max(renewed_at).min(lapse.at);
            diagnosis.at_least = true;
            add_step(
                diagnosis.from,
                StepKind::NodeStalled,
                format!("the service of {name} was down"),
                None,
            );
            OutageCause::ServiceDown
        } else if lapse.is_moved && left_at.is_none() && (node.is_up || self.is_dump) {
            OutageCause::LeaseMoved
        } else if left_at.is_some() || !node.is_up {
            if let Some(time) = node.reported_at.filter(|time| *time < lapse.at) {
                let text = format!("last report of {name}");
                add_step(time, StepKind::LastReport, text, None);
                // It has stopped before its next report was due.
                let is_silent =
                    Some(time) < left_at || time + 2 * MAX_REPORT_INTERVAL_MS < lapse.at;
                let stopped_at = (time + node.report_interval / 2).min(lapse.at);
                diagnosis.from = if is_silent { stopped_at } else { lapse.at };
            }
            // Without a report, it was silent at least for the detection time before it left.
            if let (None, Some(left_at)) = (node.reported_at, left_at) {
                let silent_ms = self.detection_ms.filter(|_| node.replaced_at.is_none());
                diagnosis.from = lapse.at.min(left_at.saturating_sub(silent_ms.unwrap_or(0)));
            }
            diagnosis.at_least = node.reported_at.is_none();
            match (node.replaced_at, left_at) {
                (Some(time), _) => {
                    let text = format!("{name} joined with a new id");
                    add_step(time, StepKind::NodeRestarted, text, None);
                }
                (None, Some(time)) => {
                    let text = format!("{name} left the cluster");
                    add_step(time, StepKind::NodeLeft, text, Some(StepSetting::Detection));
                }
                (None, None) => {
                    let due = lapse
                        .expiration
                        .saturating_sub(self.timings.due_within_ms());
                    let text = format!("leases of {name} not renewed: it had left");
                    add_step(due, StepKind::NodeLeft, text, Some(StepSetting::Detection));
                }
            }
            match node.replaced_at {
                Some(_) => OutageCause::NodeRestarted,
                None => OutageCause::NodeLost,
            }
        } else if let Some(time) = recent(node.wrong_clock_at) {
            let text = format!("the clock of {name} was wrong");
            add_step(time, StepKind::WrongClock, text, Some(StepSetting::MaxSkew));
            OutageCause::WrongClock
        } else if let Some(time) = recent(node.stalled_at) {
            let text = format!("{name} counted as stalled");
            add_step(time, StepKind::NodeStalled, text, None);
            OutageCause::NodeStalled
        } else {
            OutageCause::Unknown
        };
        // The node was up, but may have stopped serving long before the stored leases expired.
        diagnosis.at_least |= matches!(
            diagnosis.cause,
            OutageCause::WrongClock | OutageCause::NodeStalled | OutageCause::Unknown
        );
    }
}
