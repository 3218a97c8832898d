//! [`OpenOutage`]: the cause and the timeline of an outage, while its groups get new leases. The
//! detector updates it at each tick and batch. The times and the groups of the outage are in its
//! [`Span`], and the groups that are still unserved are said to *wait*.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_format::model::ids::{GroupId, Incarnation, NodeId, NodeName};
use leasehold_format::model::time::ClusterTime;

use crate::outages::causes::{Diagnosis, StepSetting};
use crate::outages::evidence::Evidence;
use crate::outages::gaps::Span;
use crate::outages::lapses::{GroupState, Groups, WatchedLeases, latest_expirations};
use crate::outages::outage::{OutageCause, OutageRecord, StepKind};

/// How far the unserved groups of an outage have got on their way to a new lease.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    /// The groups that have a valid lease again, or were dropped.
    pub ended: Vec<GroupId>,
    /// The holders of those valid leases.
    pub new_holders: BTreeSet<NodeId>,
    /// Number of groups of which no replica is up.
    stranded: usize,
    /// The start of the latest offer.
    offered_at: Option<ClusterTime>,
    obstacle: Option<OutageCause>,
    /// The name of a failed holder that has restarted, and has got an offer or a lease under its
    /// new id.
    restarted: Option<NodeName>,
}

/// An outage that has not ended.
#[derive(Clone, Debug)]
pub(super) struct OpenOutage {
    /// The outage record. Its number is 0 until the log lists it. Its times and groups are copied
    /// from the outage's [`Span`].
    pub record: OutageRecord,
    /// Whether nothing can change until the leases or the assignments do.
    pub is_idle: bool,
    /// The holders that its groups had, as far as this driver has seen them.
    holders: BTreeSet<Incarnation>,
    /// When the most recently added groups stopped being served.
    last_lapse: ClusterTime,
    obstacle: Option<Obstacle>,
}

/// The reason why unserved groups have not got a new lease yet. If it lasts longer than a lease
/// interval, it becomes the cause of the outage.
#[derive(Clone, Copy, Debug)]
struct Obstacle {
    cause: OutageCause,
    since: ClusterTime,
}

impl OpenOutage {
    pub(super) fn new(record: OutageRecord) -> Self {
        Self {
            is_idle: false,
            holders: BTreeSet::new(),
            last_lapse: record
                .time_of(StepKind::LeaseExpired)
                .unwrap_or(record.outage.from),
            obstacle: None,
            record,
        }
    }

    /// Continues a stored outage. If a simulation has measured its start, its end is still only an
    /// estimate.
    pub(super) fn resume(mut record: OutageRecord, evidence: &Evidence, now: ClusterTime) -> Self {
        record.outage.is_measured = false;
        record.add_step(evidence.activation_step(now));
        Self::new(record)
    }

    /// Whether newly unserved groups with this diagnosis belong to this outage: they have the same
    /// cause, at about the same time.
    pub(super) fn is_similar(&self, diagnosis: &Diagnosis, evidence: &Evidence) -> bool {
        let holder = diagnosis.holder.as_ref();
        let is_same_holder = holder.is_some_and(|holder| self.holders.contains(holder));
        let max_distance = match diagnosis.cause {
            OutageCause::NodeLost if is_same_holder => max_spread_of_lapses(evidence),
            // A planned move counts as an outage only if it takes too long, so moves at different
            // times must not be added up.
            OutageCause::LeaseMoved => Duration::ZERO,
            _ => evidence.timings.lease_interval,
        };
        let cause = self.record.outage.cause;
        // `revise_cause` is about to give such an outage the new cause.
        let has_worsened =
            cause == OutageCause::StoreSlow && diagnosis.cause == OutageCause::StoreUnavailable;
        (cause == diagnosis.cause || has_worsened)
            && self.last_lapse.abs_diff(diagnosis.lapsed_at) <= max_distance
    }

    /// Adds the diagnosis of groups that have joined the outage.
    pub(super) fn add(&mut self, diagnosis: Diagnosis) {
        self.is_idle = false;
        self.last_lapse = diagnosis.lapsed_at;
        self.record.outage.at_least |= diagnosis.at_least;
        for step in diagnosis.steps {
            self.record.add_step(step);
        }
        if let Some(holder) = diagnosis.holder {
            self.holders.insert(holder.clone());
            let nodes = &mut self.record.outage.nodes;
            if let Err(index) = nodes.binary_search(&holder.name) {
                nodes.insert(index, holder.name);
            }
        }
    }

    /// The groups of a failed node that can't fail over, because none of their replicas is up.
    pub(super) fn find_stranded(&self, span: &Span, groups: Groups<'_>) -> Vec<GroupId> {
        use OutageCause::{NodeLost, NodeRestarted, NodeStopped};
        let cause = self.record.outage.cause;
        if self.is_idle || !matches!(cause, NodeLost | NodeRestarted | NodeStopped) {
            return Vec::new();
        }
        let waiting = span.waiting.iter();
        waiting
            .filter(|group| (groups.state)(*group) == GroupState::WithoutReplica)
            .collect()
    }

    /// A copy of this outage with the cause `NoReplica`, for the [groups that can't fail
    /// over](Self::find_stranded).
    pub(super) fn of_stranded(&self) -> Self {
        use StepKind::{Accepted, FirstServed, Offered};
        let mut stranded = self.clone();
        stranded.obstacle = None;
        let record = &mut stranded.record;
        record.outage.number = 0;
        record.outage.cause = OutageCause::NoReplica;
        record
            .timeline
            .retain(|step| !matches!(step.step, Offered | Accepted | FirstServed));
        stranded
    }

    /// Finds out which unserved groups of the outage have a valid lease again, and what keeps the
    /// others from getting one.
    pub(super) fn inspect(
        &self,
        span: &Span,
        leases: &WatchedLeases,
        evidence: &Evidence,
        now: ClusterTime,
        groups: Groups<'_>,
    ) -> Recovery {
        let mut found = Recovery::default();
        let horizon = now + evidence.early_stop();
        let is_node_lost = self.record.outage.cause == OutageCause::NodeLost;
        for group in span.waiting.iter() {
            if let Some(row) = leases.batch().get(group) {
                let (id, name) = leases.batch().dictionary().node(row.holder());
                if !row.is_accepted() {
                    found.offered_at = found.offered_at.max(Some(row.start().time()));
                } else if leases.expiration(row, evidence) > horizon
                    && !evidence.node(id).has_missed_renewal
                {
                    found.new_holders.insert(id);
                    found.ended.push(group);
                    continue;
                }
                if is_node_lost && self.has_restarted(name, id) {
                    found.restarted = Some(name.clone());
                }
            }
            match (groups.state)(group) {
                GroupState::Dropped => found.ended.push(group),
                GroupState::WithoutReplica => {
                    found.stranded += 1;
                    found.obstacle = Some(OutageCause::NoReplica);
                }
                GroupState::Offered => {
                    found.obstacle.get_or_insert(OutageCause::OfferUnanswered);
                }
                GroupState::Other => {}
            }
        }
        found
    }

    /// Whether a node is a lost holder that now runs in another process, under this id.
    fn has_restarted(&self, name: &NodeName, id: NodeId) -> bool {
        let mut earlier = self.holders.iter().filter(|holder| holder.name == *name);
        earlier.clone().next().is_some() && earlier.all(|holder| !holder.id.is_same_process(id))
    }

    /// Adds the steps that `found` shows to the timeline. Call it before the groups in
    /// `found.ended` are marked as served in `span`.
    pub(super) fn describe(
        &mut self,
        found: &Recovery,
        span: &Span,
        evidence: &Evidence,
        now: ClusterTime,
    ) {
        let unserved = span.waiting.len() - found.ended.len();
        self.is_idle = found.stranded == unserved;
        self.obstacle = found.obstacle.map(|cause| match self.obstacle {
            Some(before) if before.cause == cause => before,
            _ => Obstacle { cause, since: now },
        });
        let record = &mut self.record;
        if found.restarted.is_some() {
            record.outage.cause = OutageCause::NodeRestarted;
        }
        let is_unanswered = record.outage.cause == OutageCause::OfferUnanswered;
        let expired_at = record.time_of(StepKind::LeaseExpired);
        let first_offer = record.time_of(StepKind::Offered);
        let mut add_step = |time, kind, text: &str, setting| {
            record.add_step(evidence.step(time, kind, text, setting));
        };
        if let Some(name) = &found.restarted {
            let text = format!("{name} got leases under a new id");
            add_step(now, StepKind::NodeRestarted, &text, None);
        }
        if let (Some(expiration), None) = (expired_at, first_offer) {
            let time = expiration + evidence.timings.max_skew;
            // In a handover, the successor gets an accepted lease at once, so no offer shows that
            // the wait for the skew is over.
            let has_successor = found
                .new_holders
                .iter()
                .any(|id| self.holders.iter().all(|old| old.id != *id));
            if found.offered_at.is_some() || (has_successor && now >= time) {
                let text = "leases expired on every clock";
                let setting = Some(StepSetting::MaxSkew);
                add_step(time.min(now), StepKind::SkewOver, text, setting);
            }
        }
        match (found.offered_at, first_offer) {
            (Some(start), None) => {
                let text = "new leases stored and offered";
                let setting = Some(StepSetting::Tick);
                add_step(start.max(now), StepKind::Offered, text, setting);
            }
            (Some(start), Some(first)) if start > first + evidence.timings.lease_interval => {
                let setting = is_unanswered.then_some(StepSetting::AcceptanceLimit);
                add_step(now, StepKind::OfferedAgain, "leases offered again", setting);
            }
            _ => {}
        }
        if found.stranded > 0 {
            add_step(now, StepKind::NoReplica, "no replica was up", None);
        }
        if !found.new_holders.is_empty() && unserved > 0 {
            let text = "first partitions served again";
            add_step(now, StepKind::FirstServed, text, None);
        }
    }

    pub(super) fn record_acceptance(&mut self, evidence: &Evidence, now: ClusterTime) {
        if self.record.time_of(StepKind::Accepted).is_none() {
            let text = "first node caught up and accepted";
            let step = evidence.step(now, StepKind::Accepted, text, Some(StepSetting::CatchUp));
            self.record.add_step(step);
        }
    }

    pub(super) fn record_wait(
        &mut self,
        evidence: &Evidence,
        now: ClusterTime,
        setting: StepSetting,
    ) {
        let text = "new leases waited until any lost ones had expired";
        let step = evidence.step(now, StepKind::WaitForLostLeases, text, Some(setting));
        self.record.add_step(step);
    }

    /// Changes the cause if something else has made the outage long.
    pub(super) fn revise_cause(&mut self, span: &Span, evidence: &Evidence, now: ClusterTime) {
        let outage = &mut self.record.outage;
        let is_long = |since: ClusterTime| now > since + evidence.timings.lease_interval;
        outage.cause = match (outage.cause, self.obstacle) {
            (OutageCause::StoreSlow, _) if evidence.is_store_unavailable(span.from, now) => {
                OutageCause::StoreUnavailable
            }
            (_, Some(Obstacle { cause, since })) if is_long(since) => cause,
            (cause, _) => cause,
        };
    }

    /// Whether a lost holder has further leases that are about to expire. Their groups belong to
    /// this outage too. For example, the leases that were being moved expire before the others.
    fn awaits_lapse(&self, leases: &WatchedLeases, evidence: &Evidence, now: ClusterTime) -> bool {
        if self.record.outage.cause != OutageCause::NodeLost
            || now > self.last_lapse + max_spread_of_lapses(evidence)
        {
            return false;
        }
        let expirations = latest_expirations(leases.batch());
        self.holders.iter().any(|holder| {
            evidence.node(holder.id).has_stopped_reporting(now)
                && expirations.get(&holder.id) >= Some(&now)
        })
    }

    /// Copies the times and the groups of the span into the record. The outage ends if no group
    /// waits, and no further one is about to join it.
    pub(super) fn follow(
        &mut self,
        span: &Span,
        leases: &WatchedLeases,
        evidence: &Evidence,
        now: ClusterTime,
    ) {
        let has_ended = span.waiting.is_empty() && !self.awaits_lapse(leases, evidence, now);
        let record = &mut self.record;
        record.is_imported |= evidence.is_dump;
        record.groups = span.groups.clone();
        record.outage.from = span.from;
        record.outage.partitions = span.groups.len() as u64;
        record.outage.unserved = span.waiting.len() as u64;
        if has_ended {
            let to = span.served_at.unwrap_or(now).max(span.from);
            record.outage.to = Some(to);
            record.timeline.retain(|step| step.time <= to);
            let text = "all partitions served again";
            record.add_step(evidence.step(to, StepKind::Served, text, None));
        }
    }
}

/// The longest time between the lapses of a lost node that count as one outage. Its first leases
/// can expire at once, and the others can still be renewed before the driver notices the loss.
fn max_spread_of_lapses(evidence: &Evidence) -> Duration {
    2 * evidence.timings.lease_interval
}
