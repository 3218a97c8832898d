//! [`OutageDetector`]: finds the begin and the end of outages.
//!
//! An outage is opened when an accepted lease has expired, when a node reports that it did not serve, or when a holder has long
//! confirmed no renewal. Its start can be earlier than that. It ends when each of its groups has a valid lease again, or is dropped. Groups that
//! never had a lease are in no outage, unless their driver fails before they get one.
//!
//! All times are cluster time in milliseconds since the Unix epoch. A renewal of unchanged leases takes constant time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::{GroupMap, GroupSet};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeId};
use leasehold_format::model::lease::NodeReport;
use leasehold_format::model::row::Row;
use leasehold_format::model::topology::{Assignments, Topology};

use crate::catalog::rules::{Model, Rules};
use crate::catalog::timings::Timings;
use crate::outages::evidence::{
    Diagnosis, DriverState, Evidence, Lapse, MAX_REPORT_INTERVAL_MS, ServiceDowntime, StepSetting,
};
use crate::outages::outage::{Outage, OutageCause, OutageProgress, OutageRecord, StepKind};

/// A planned move of leases is an outage only if it takes longer than this, milliseconds.
pub const MAX_PLANNED_MOVE_MS: u64 = 1_000;

/// What a node reports counts only if it is at least this long after its last outage, milliseconds. Its clock can differ
/// from the driver's, and the batch that has ended the outage needs time to reach it. It shrinks with short leases.
const MIN_REPORTED_MS: u64 = 500;

/// Maximum number of changed outages that wait to be stored. The oldest one is dropped.
const MAX_UNSTORED: usize = 1_024;

/// Number of ended outages that a new one is compared with.
const MAX_LAST_ENDED: usize = 8;

/// Why a group has no valid lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GroupState {
    /// Its table or zone does not exist any more.
    Dropped,
    /// No node with a replica is up.
    WithoutReplica,
    /// Its new lease is offered, and the answer is missing.
    Offered,
    /// Any other reason.
    Other,
}

/// What the owner of a detector knows of the groups.
#[derive(Clone, Copy)]
pub struct Groups<'a> {
    /// The replicas of the groups, as far as they are known.
    pub assignments: &'a Assignments,
    /// The state of a group without a valid lease.
    pub state: &'a dyn Fn(GroupId) -> GroupState,
}

/// What the next driver needs of the stored outages.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StoredOutages {
    /// The highest number and the latest end.
    pub progress: OutageProgress,
    /// The outages that have not ended.
    pub open: Vec<OutageRecord>,
}

/// An outage that has not ended.
#[derive(Debug)]
struct OpenOutage {
    /// Its number is 0 while it is a planned move that is not late yet.
    record: OutageRecord,
    /// The groups that are still not served.
    waiting: GroupSet,
    /// The holders that its groups had.
    holders: BTreeSet<NodeId>,
    /// When the last of its groups lost its server.
    last_lapse: u64,
    obstacle: Option<Obstacle>,
    /// Whether nothing can change until the leases or the assignments do.
    is_idle: bool,
    is_changed: bool,
}

/// What keeps waiting groups from a new lease.
#[derive(Clone, Copy, Debug)]
struct Obstacle {
    cause: OutageCause,
    since: u64,
}

/// Finds outages in stored batches and in the observations of a driver.
#[derive(Debug)]
pub struct OutageDetector {
    evidence: Evidence,
    rules: Rules,
    /// The stored leases.
    batch: LeaseBatch,
    /// They were written at this time, or before.
    written_at: u64,
    /// `None` if they must be found again.
    expirations: Option<ServedExpirations>,
    /// If the store has lost the last renewals: the latest expiration that a node has reported.
    lost_until: Option<u64>,
    /// The groups whose accepted lease the store has lost. Their holders stop serving at the next batch.
    undone: Vec<GroupId>,
    /// The start of each lease that its holder has reported as stale, and the time of that report.
    stale: GroupMap<(HybridTimestamp, u64)>,
    open: Vec<OpenOutage>,
    /// The outages that have ended last, newest first.
    last_ended: VecDeque<Arc<OutageRecord>>,
    last_number: u64,
    last_end_ms: u64,
    /// The latest end of an outage that another driver has recorded.
    recorded_until: u64,
    /// The outages that have changed, by number.
    unstored: BTreeMap<u64, Arc<OutageRecord>>,
    /// Outages that have begun or changed since [`take_open_changes`](Self::take_open_changes).
    open_changes: Vec<Arc<OutageRecord>>,
}

/// The expirations of the accepted leases that are in no outage.
#[derive(Clone, Copy, Debug)]
struct ServedExpirations {
    /// Whether any of these leases has the common expiration.
    has_common: bool,
    /// The earliest of their own expirations.
    first_own: Option<u64>,
}

impl OutageDetector {
    /// A detector for a driver. It records observations at once, and outages after [`activate`](Self::activate).
    pub fn new(timings: Timings) -> Self {
        Self {
            evidence: Evidence::new(timings),
            rules: Rules::default(),
            batch: LeaseBatch::default(),
            written_at: 0,
            expirations: None,
            lost_until: None,
            undone: Vec::new(),
            stale: GroupMap::new(),
            open: Vec::new(),
            last_ended: VecDeque::new(),
            last_number: 0,
            last_end_ms: 0,
            recorded_until: 0,
            unstored: BTreeMap::new(),
            open_changes: Vec::new(),
        }
    }

    /// A detector for the batches of a dump of Apache Ignite 3.
    pub fn for_dump() -> Self {
        let mut detector = Self::new(Timings::default());
        detector.rules = Model::Ignite3.rules();
        detector.evidence.is_dump = true;
        detector
    }

    /// Sets the rules of another model.
    pub fn set_rules(&mut self, rules: Rules) {
        self.rules = rules;
    }

    /// Changes the timings.
    pub fn set_timings(&mut self, timings: Timings) {
        self.evidence.timings = timings;
    }

    /// Sets the time until a silent node leaves the topology. Timelines name it.
    pub fn set_detection(&mut self, detection_ms: u64) {
        self.evidence.detection_ms = Some(detection_ms);
    }

    // Observations

    /// Records what the driver does from a time on.
    pub fn record_state(&mut self, state: DriverState, from: u64) {
        self.evidence.record_state(state, from);
    }

    /// Records a change of the nodes that are up.
    pub fn record_topology(&mut self, old: &Topology, new: &Topology, now: u64) {
        self.evidence.record_topology(old, new, now);
        self.recheck();
    }

    /// Records that the clock of a node is wrong.
    pub fn record_wrong_clock(&mut self, node: NodeId, now: u64) {
        self.evidence.node_mut(node).wrong_clock_at = Some(now);
    }

    /// Records that the service of a node is down, or healthy again.
    pub fn record_service(&mut self, node: NodeId, is_down: bool, now: u64) {
        let period = &mut self.evidence.node_mut(node).service_down;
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
    pub fn record_stalled(&mut self, node: NodeId, now: u64) {
        self.evidence.node_mut(node).stalled_at = Some(now);
    }

    /// Records the begin of a term. Expired leases may be stale now, so their renewal ends no outage before the holder reports.
    pub fn record_term(&mut self, now: u64) {
        for (holder, expiration) in self.latest_expirations() {
            if expiration <= now && self.evidence.node(holder).knows_terms {
                let node = self.evidence.node_mut(holder);
                node.has_missed_renewal = true;
                node.stale_at = now;
            }
        }
    }

    /// Records that a node does not serve the lease of a group, because it is stale.
    pub fn record_stale(&mut self, group: GroupId, holder: NodeId, now: u64) {
        if let Some(row) = self
            .batch
            .get(group)
            .filter(|row| row.is_accepted() && self.batch.holder_id(row) == holder)
        {
            self.stale.get_or_insert_with(group, || (row.start(), now));
        }
    }

    /// Records that the store has lost writes.
    pub fn record_lost_writes(&mut self, now: u64) {
        self.evidence.writes_lost_at = Some(now);
    }

    /// Records that a node has accepted the new lease of a group.
    pub fn record_acceptance(&mut self, group: GroupId, now: u64) {
        let mut open = self.open.iter_mut();
        if let Some(outage) = open.find(|outage| outage.waiting.contains(&group))
            && outage.record.time_of(StepKind::Accepted).is_none()
        {
            let text = "first node caught up and accepted";
            let setting = Some(StepSetting::CatchUp);
            let step = self.evidence.step(now, StepKind::Accepted, text, setting);
            outage.record.add_step(step);
        }
    }

    /// Records that new leases wait, because nodes may hold leases that the driver does not know.
    pub fn record_wait(&mut self, now: u64) {
        let text = "new leases waited until any lost ones had expired";
        for outage in &mut self.open {
            let step = self.evidence.step(
                now,
                StepKind::WaitForLostLeases,
                text,
                Some(StepSetting::LeaseInterval),
            );
            outage.is_changed |= outage.record.add_step(step);
        }
    }

    /// Checks all open outages at the next [`update`](Self::update), because assignments or nodes have changed.
    pub fn recheck(&mut self) {
        self.open
            .iter_mut()
            .for_each(|outage| outage.is_idle = false);
    }

    /// Records a node's report. `groups` is `None` unless the driver is active.
    pub fn on_report(&mut self, report: &NodeReport, now: u64, groups: Option<Groups<'_>>) {
        // Times on a fast clock are moved back to the driver's.
        let sent = report.sent.physical().min(now);
        let (Some(previous), Some(groups)) = (self.evidence.record_report(report, sent), groups)
        else {
            return;
        };
        let id = report.node;
        let node = self.evidence.node(report.node);
        let mut recorded_until = node.recorded_until.max(self.recorded_until);
        let min_ms = self.evidence.timings.scaled(MIN_REPORTED_MS);
        if let Some(pause) = report.pause {
            let to = sent.saturating_sub(pause.ended_ms_ago);
            let from = to.saturating_sub(pause.duration_ms).max(recorded_until);
            if to >= from.saturating_add(min_ms) {
                self.record_pause(id, from, to, groups);
                recorded_until = to;
            }
        }
        let time = report.sent.physical();
        let early_stop = self.early_stop_ms();
        let stored = self.batch.common_expiration();
        let timings = &self.evidence.timings;
        let valid_until = report.leases.valid_until(stored, timings.lease_interval_ms);
        let expired_for =
            valid_until.and_then(|until| (time + early_stop).checked_sub(until.physical()));
        // Leases that no batch has renewed expire first on the clock that is ahead. That is no fault of its node.
        let ahead_ms = u64::from(valid_until >= Some(stored)) * timings.max_skew_ms;
        let is_renewed = stored.physical() > now + early_stop + ahead_ms;
        let is_new =
            !node.has_missed_renewal && sent >= recorded_until.max(node.served_again_at) + min_ms;
        match expired_for {
            Some(expired_for) if is_renewed && is_new => {
                // A clock that has stepped shows a time that has not passed.
                let from = sent
                    .saturating_sub(expired_for)
                    .max(previous.max(recorded_until));
                let is_missed = |expiration| expiration == stored || Some(expiration) > valid_until;
                let held = self.served_by(id, is_missed, groups);
                self.record_missed_renewal(id, from, held, StepKind::LeaseExpired);
            }
            None if node.has_missed_renewal && sent >= node.stale_at + min_ms / 2 => {
                self.evidence.node_mut(id).has_missed_renewal = false;
                self.recheck();
                // After a silence, the node has probably served only since its connection is back.
                let expired_at = previous.max(sent.saturating_sub(MAX_REPORT_INTERVAL_MS));
                self.update_open(expired_at.midpoint(sent), groups);
            }
            _ => {}
        }
    }

    fn record_pause(&mut self, id: NodeId, from: u64, to: u64, groups: Groups<'_>) {
        self.evidence.node_mut(id).recorded_until = to;
        let Some((holder, mut held)) = self.served_by(id, |_| true, groups) else {
            return;
        };
        // A node keeps reporting a pause for some seconds, in which it can get new leases.
        held.retain(|group| {
            self.batch
                .get(*group)
                .is_some_and(|row| row.start().physical() < to)
        });
        if held.is_empty() {
            return;
        }
        let text = format!("{} stopped running", holder.name);
        let diagnosis = Diagnosis {
            cause: OutageCause::NodePaused,
            from,
            at_least: false,
            steps: vec![self.evidence.step(from, StepKind::NodePaused, text, None)],
        };
        let mut outage = OpenOutage::new(&diagnosis, false);
        outage.add(diagnosis, from, holder, held);
        self.end(outage, to);
    }

    /// Opens an outage of the `held` groups of a node whose stored leases may be valid. `evidence` is the step that shows it.
    fn record_missed_renewal(
        &mut self,
        id: NodeId,
        from: u64,
        held: Option<(Incarnation, Vec<GroupId>)>,
        evidence: StepKind,
    ) {
        let node = self.evidence.node_mut(id);
        node.has_missed_renewal = true;
        let has_wrong_clock = node.wrong_clock_at >= Some(from);
        let Some((holder, held)) = held else {
            return;
        };
        let is_silent = evidence == StepKind::Unconfirmed;
        let text = if is_silent {
            format!("the last renewal that {} confirmed expired", holder.name)
        } else {
            format!("leases expired on {}", holder.name)
        };
        let setting = Some(StepSetting::LeaseInterval);
        let diagnosis = Diagnosis {
            cause: if has_wrong_clock {
                OutageCause::WrongClock
            } else {
                OutageCause::NodeStalled
            },
            from,
            at_least: is_silent,
            steps: vec![self.evidence.step(from, evidence, text, setting)],
        };
        self.interrupt(diagnosis, from, holder, held);
        self.publish_changes(from);
    }

    /// Opens an outage for each holder that is still in the topology, but has stopped to confirm renewals. The driver prolongs its
    /// leases if no other replica can take them, so they don't expire in the store.
    fn find_silent(&mut self, now: u64, groups: Groups<'_>) {
        if !self.rules.tracks_node_health {
            return;
        }
        for (id, confirmed_until) in self.evidence.silent_nodes(now) {
            let from = confirmed_until.max(self.recorded_until);
            let held = self.served_by(id, |_| true, groups);
            self.record_missed_renewal(id, from, held, StepKind::Unconfirmed);
        }
    }

    /// A node and its groups whose expiration matches and that are in no outage; `None` if there are none.
    fn served_by(
        &self,
        id: NodeId,
        matches: impl Fn(HybridTimestamp) -> bool,
        groups: Groups<'_>,
    ) -> Option<(Incarnation, Vec<GroupId>)> {
        let rows = self.served_rows(matches).filter(|row| {
            self.batch.holder_id(row) == id && (groups.state)(row.group()) != GroupState::Dropped
        });
        let rows: Vec<_> = rows.collect();
        let holder = self.batch.lease(rows.first()?).holder();
        Some((holder, rows.into_iter().map(Row::group).collect()))
    }

    // Batches

    /// The driver has become active, and continues the outages that an earlier one has stored. If it was not
    /// [deactivated](Self::deactivate) since the last call, it also keeps its own outages, and stores the lost ones again.
    pub fn activate(&mut self, stored: StoredOutages, now: u64) {
        self.evidence.activated_at = Some(now);
        self.last_number = self.last_number.max(stored.progress.number);
        for ended in self.last_ended.clone() {
            let number = ended.outage.number;
            if number > stored.progress.number
                || stored.open.iter().any(|open| open.outage.number == number)
            {
                self.enqueue(ended);
            }
        }
        for outage in &mut self.open {
            outage.is_changed = true;
        }
        self.last_end_ms = stored.progress.end_ms;
        self.recorded_until = stored.progress.end_ms;
        for mut record in stored.open {
            let number = record.outage.number;
            if self.unstored.contains_key(&number)
                || self
                    .open
                    .iter()
                    .any(|open| open.record.outage.number == number)
            {
                continue;
            }
            if std::mem::take(&mut record.is_preview) {
                self.evidence.diagnose_preview(&mut record, now);
            }
            let text = "a driver became active";
            let setting = Some(StepSetting::Takeover);
            record.add_step(
                self.evidence
                    .step(now, StepKind::DriverActive, text, setting),
            );
            self.last_number = self.last_number.max(number);
            self.open_changes.push(Arc::new(record.clone()));
            self.open.push(OpenOutage::from_record(record));
        }
    }

    /// The driver is no longer active. Outages that are not stored are left to the next one.
    pub fn deactivate(&mut self) {
        self.open.clear();
        self.unstored.clear();
        self.last_ended.clear();
        self.last_number = 0;
    }

    /// Takes leases that do not follow the previous ones: those that the driver has read from the store.
    pub fn load(&mut self, batch: &LeaseBatch, now: u64) {
        let is_undone = |old: &&Row| {
            batch
                .get(old.group())
                .is_none_or(|new| !new.is_accepted() && new.start() <= old.start())
        };
        let is_valid = |expiration: HybridTimestamp| expiration.physical() > now;
        self.undone = self
            .batch
            .accepted_expiring(is_valid)
            .filter(is_undone)
            .map(Row::group)
            .collect();
        self.batch = batch.clone();
        self.expirations = None;
        let stored = self.latest_expirations().into_values().max();
        let timings = self.evidence.timings;
        self.written_at =
            (stored.unwrap_or(0) + timings.tick_ms).saturating_sub(timings.lease_interval_ms);
        // Nodes that know later expirations have received batches that the store has lost.
        let is_known = self.has_just_lost_writes(now);
        let is_lost = |reported: &u64| match stored {
            Some(stored) => stored < now.min(*reported),
            None => batch.is_empty() || is_known || *reported > now,
        };
        self.lost_until = self.evidence.reported_expiration().filter(is_lost);
        self.recheck();
    }

    /// Opens an outage of the groups whose new lease the previous driver has not published. That driver may have ended
    /// before it stored their outage, or while their move was still on time. Call it after the first [`load`](Self::load)
    /// of an active driver.
    pub fn record_inherited_outage(&mut self, assignments: &Assignments, now: u64) {
        // The store may have lost the batch that has published these leases.
        if self.lost_until.is_some() || self.has_just_lost_writes(now) {
            return;
        }
        let offers: Vec<_> = self
            .batch
            .rows()
            .iter()
            .filter(|row| {
                !row.is_accepted()
                    && assignments.contains_key(&row.group())
                    && !self.is_waiting(row.group())
            })
            .collect();
        let offered_at = offers
            .iter()
            .map(|row| row.start().physical().min(now))
            .min();
        let mut groups: Vec<_> = offers.into_iter().map(Row::group).collect();
        // A lease is removed if no replica is up. Its group then moves to an outage of its own, which takes a second write.
        if self.last_number > 0 && !self.batch.is_empty() {
            groups.extend(
                assignments
                    .keys()
                    .copied()
                    .filter(|group| self.batch.get(*group).is_none() && !self.is_waiting(*group)),
            );
        }
        let mut steps = Vec::new();
        if let Some(time) = offered_at {
            let text = "the previous driver offered new leases";
            steps.push(self.evidence.step(time, StepKind::Offered, text, None));
        }
        let text = "a driver became active";
        let setting = Some(StepSetting::Takeover);
        steps.push(
            self.evidence
                .step(now, StepKind::DriverActive, text, setting),
        );
        let diagnosis = Diagnosis {
            cause: OutageCause::NoDriver,
            from: offered_at.unwrap_or(now),
            at_least: true,
            steps,
        };
        self.open_without_holder(diagnosis, groups);
    }

    /// Records that the cluster had an earlier generation. If the store has none of its leases, all groups are in an outage, also
    /// if no node has reported such a lease yet. Call it after [`load`](Self::load).
    pub fn record_earlier_generation(&mut self, now: u64) {
        if self.batch.is_empty() {
            self.lost_until.get_or_insert(now);
        }
    }

    fn has_just_lost_writes(&self, now: u64) -> bool {
        self.evidence
            .writes_lost_at
            .is_some_and(|at| at + self.evidence.timings.lease_interval_ms > now)
    }

    /// Takes a batch that was written at `written_at`, and is known to be stored at `now`.
    pub fn on_batch(&mut self, batch: &LeaseBatch, written_at: u64, now: u64, groups: Groups<'_>) {
        if let Some(until) = self.lost_until {
            self.interrupt_lost(until.min(now), groups);
        }
        if !self.undone.is_empty() {
            let undone = std::mem::take(&mut self.undone).into_iter();
            self.open_for_lost_writes(
                now,
                undone.filter(|group| groups.assignments.contains_key(group)),
            );
        }
        self.find_expired(now, groups);
        if !self.batch.shares_rows_with(batch) {
            // A lease can be replaced before it is known to have expired, if the store has lost its renewals.
            let pairs = self
                .batch
                .rows()
                .differences(batch.rows(), |old, new| old.start() == new.start());
            let replaced = pairs.filter_map(|(old, _)| {
                old.filter(|old| old.is_accepted() && !self.is_waiting(old.group()))
            });
            let lapses = self.group_by_lapse(replaced, now, groups);
            self.interrupt_lapsed(lapses, now);
            self.expirations = None;
            self.recheck();
        }
        self.batch = batch.clone();
        self.written_at = written_at;
        self.update_open(now, groups);
    }

    /// Finds the outages that have begun or ended by now.
    pub fn update(&mut self, now: u64, groups: Groups<'_>) {
        match self.lost_until {
            Some(until) if until <= now => self.interrupt_lost(until, groups),
            Some(_) => {}
            None => {
                self.find_expired(now, groups);
                self.find_silent(now, groups);
            }
        }
        self.update_open(now, groups);
    }

    /// The outage of leases that have expired so long ago that an active driver would have reported it. It has no number.
    pub fn preview(
        timings: Timings,
        rules: Rules,
        batch: &LeaseBatch,
        now: u64,
    ) -> Option<OutageRecord> {
        let assignments = &Assignments::new();
        let state = &|_| GroupState::Other;
        let mut detector = Self::new(timings);
        detector.rules = rules;
        detector.batch = batch.clone();
        let time = now.saturating_sub(2 * timings.tick_ms);
        detector.find_expired(time, Groups { assignments, state });
        let records = detector.open.into_iter().map(|outage| outage.record);
        Some(OutageRecord {
            is_preview: true,
            ..records.max_by_key(|record| record.outage.partitions)?
        })
    }

    fn early_stop_ms(&self) -> u64 {
        self.rules.early_stop_ms(&self.evidence.timings)
    }

    fn is_waiting(&self, group: GroupId) -> bool {
        self.open
            .iter()
            .any(|outage| outage.waiting.contains(&group))
    }

    /// The accepted leases whose expiration matches, and whose groups are in no outage.
    fn served_rows(&self, matches: impl Fn(HybridTimestamp) -> bool) -> impl Iterator<Item = &Row> {
        self.batch
            .accepted_expiring(matches)
            .filter(|row| !self.is_waiting(row.group()))
    }

    /// The expiration of a lease. Its holder knows a later one if it has batches that this driver has not seen stored,
    /// and that were written in time to renew the lease.
    fn expiration(&self, row: &Row) -> u64 {
        if let Some(&(start, at)) = self.stale.get(&row.group())
            && start == row.start()
        {
            return at;
        }
        let stored = row.expiration(self.batch.common_expiration()).physical();
        let applied = || self.evidence.node(self.batch.holder_id(row)).applied;
        match row.own_expiration().is_none().then(applied).flatten() {
            Some(batch) if batch.time > self.written_at && batch.renewed_since <= stored => {
                stored.max(batch.expiration)
            }
            _ => stored,
        }
    }

    fn find_expired(&mut self, now: u64, groups: Groups<'_>) {
        if !self.stale.is_empty() {
            self.stale.retain(|group, (start, _)| {
                self.batch
                    .get(*group)
                    .is_some_and(|row| row.start() == *start)
            });
            let new = self.stale.keys().filter(|group| !self.is_waiting(**group));
            let lapses =
                self.group_by_lapse(new.filter_map(|group| self.batch.get(*group)), now, groups);
            self.interrupt_lapsed(lapses, now);
        }
        let ServedExpirations {
            has_common,
            first_own,
        } = self.expirations.unwrap_or_else(|| {
            let common = self.batch.common_expiration();
            let own = self
                .served_rows(|expiration| expiration != common)
                .filter_map(Row::own_expiration);
            let has_common = self
                .served_rows(|expiration| expiration == common)
                .next()
                .is_some();
            ServedExpirations {
                has_common,
                first_own: own.min().map(HybridTimestamp::physical),
            }
        });
        self.expirations = Some(ServedExpirations {
            has_common,
            first_own,
        });
        let first = if has_common {
            earlier(first_own, self.batch.common_expiration().physical())
        } else {
            first_own
        };
        let horizon = now + self.early_stop_ms();
        if first.is_some_and(|first| first < horizon) {
            let expired = self.served_rows(|stored| stored.physical() < horizon);
            let expired = expired.filter(|row| self.expiration(row) < horizon);
            let lapses = self.group_by_lapse(expired, now, groups);
            self.interrupt_lapsed(lapses, now);
        }
    }

    /// Puts leases together that have lapsed at the same time and in the same way.
    fn group_by_lapse<'a>(
        &self,
        rows: impl Iterator<Item = &'a Row>,
        now: u64,
        groups: Groups<'_>,
    ) -> BTreeMap<Lapse, Vec<GroupId>> {
        let mut rows = rows
            .filter(|row| (groups.state)(row.group()) != GroupState::Dropped)
            .peekable();
        if rows.peek().is_none() {
            return BTreeMap::new();
        }
        let latest = self.latest_expirations();
        // By holder, own expiration, and whether the lease was given up.
        let mut similar = BTreeMap::<_, (&Row, Vec<_>)>::new();
        for row in rows {
            let (_, name) = self.batch.dictionary().node(row.holder());
            let assignment = groups.assignments.get(&row.group());
            let is_given_up = !row.is_prolongable()
                || assignment.is_some_and(|assignment| !assignment.has_replica_on(name));
            let key = (row.holder(), row.own_expiration(), is_given_up);
            similar
                .entry(key)
                .or_insert((row, Vec::new()))
                .1
                .push(row.group());
        }
        let last = latest.values().max();
        let mut lapses = BTreeMap::<_, Vec<_>>::new();
        for ((.., is_given_up), (row, groups)) in similar {
            let holder = self.batch.lease(row).holder();
            let expiration = self.expiration(row);
            let stored = row.expiration(self.batch.common_expiration()).physical();
            let lapse = Lapse {
                at: expiration.saturating_sub(self.early_stop_ms()).min(now),
                expiration,
                is_moved: is_given_up || latest.get(&holder.id) > Some(&stored),
                is_left_out: last > Some(&stored),
                holder,
            };
            lapses.entry(lapse).or_default().extend(groups);
        }
        lapses
    }

    /// The latest expiration of an accepted lease of each holder.
    fn latest_expirations(&self) -> BTreeMap<NodeId, u64> {
        let batch = &self.batch;
        let common = self.batch.common_expiration();
        let on_common = batch
            .holders_on_common()
            .map(|(holder, _)| (holder, common.physical()));
        let own = batch.own_expirations();
        let mut latest = BTreeMap::<_, u64>::new();
        for (holder, expiration) in
            on_common.chain(own.map(|(id, expiration, _)| (id, expiration.physical())))
        {
            let known = latest.entry(holder).or_default();
            *known = expiration.max(*known);
        }
        latest
    }

    fn interrupt_lapsed(&mut self, lapses: BTreeMap<Lapse, Vec<GroupId>>, now: u64) {
        for (lapse, groups) in lapses {
            let mut diagnosis = self.evidence.diagnose(&lapse, now);
            // A node can get leases after its crash, until that is detected. Other nodes have served those groups meanwhile.
            let starts = groups
                .iter()
                .filter_map(|group| Some(self.batch.get(*group)?.start().physical()));
            diagnosis.from = diagnosis.from.max(starts.min().unwrap_or(0).min(lapse.at));
            // An outage can seem to have ended, for example at the renewal of a stale lease. Its time must not count twice.
            for ended in &self.last_ended {
                if groups.iter().all(|group| ended.groups.contains(group)) {
                    diagnosis.from = diagnosis.from.max(ended.outage.to_ms.unwrap_or(0));
                }
            }
            self.interrupt(diagnosis, lapse.at, lapse.holder, groups);
        }
    }

    /// Opens an outage of all groups, because the store has lost their renewals.
    fn interrupt_lost(&mut self, from: u64, groups: Groups<'_>) {
        self.lost_until = None;
        self.open_for_lost_writes(from, groups.assignments.keys().copied());
    }

    fn open_for_lost_writes(&mut self, from: u64, groups: impl Iterator<Item = GroupId>) {
        self.expirations = None;
        let text = "the nodes' leases ended, and the store had lost their last renewals";
        let diagnosis = Diagnosis {
            cause: OutageCause::StoreLostWrites,
            from,
            at_least: false,
            steps: vec![self.evidence.step(from, StepKind::LeaseExpired, text, None)],
        };
        self.open_without_holder(
            diagnosis,
            groups.filter(|group| !self.is_waiting(*group)).collect(),
        );
    }

    /// Opens an outage of groups whose last holders are not known, if there are any.
    fn open_without_holder(&mut self, diagnosis: Diagnosis, groups: Vec<GroupId>) {
        if groups.is_empty() {
            return;
        }
        let mut outage = OpenOutage::new(&diagnosis, false);
        outage.add_diagnosis(diagnosis);
        outage.add_groups(groups);
        self.open.push(outage);
    }

    /// Adds groups to the outage with their cause that has begun at about their time, or opens one.
    fn interrupt(
        &mut self,
        diagnosis: Diagnosis,
        at: u64,
        holder: Incarnation,
        held: Vec<GroupId>,
    ) {
        // Each planned move has its own time limit.
        let max_distance = match diagnosis.cause {
            OutageCause::LeaseMoved => 0,
            _ => self.evidence.timings.lease_interval_ms,
        };
        let is_same = |open: &OpenOutage| {
            let cause = open.record.outage.cause;
            // `revise_cause` is about to give such an outage the new cause.
            let has_worsened =
                cause == OutageCause::StoreSlow && diagnosis.cause == OutageCause::StoreUnavailable;
            (cause == diagnosis.cause || has_worsened)
                && open.last_lapse.abs_diff(at) <= max_distance
        };
        let mut outage = match self.open.iter().position(is_same) {
            Some(index) => self.open.remove(index),
            None => OpenOutage::new(&diagnosis, self.evidence.is_dump),
        };
        outage.add(diagnosis, at, holder, held);
        self.open.push(outage);
        self.expirations = None;
    }

    /// Removes the groups that are served again from the open outages, and ends those without groups.
    fn update_open(&mut self, now: u64, groups: Groups<'_>) {
        if self.open.is_empty() {
            return;
        }
        let mut split = Vec::new();
        for mut outage in std::mem::take(&mut self.open) {
            outage.revise_cause(&self.evidence, now);
            if !outage.is_idle {
                if let Some(mut stranded) = outage.split_without_replica(groups) {
                    self.update_waiting(&mut stranded, now, groups);
                    split.push(stranded);
                }
                self.update_waiting(&mut outage, now, groups);
            }
            if outage.waiting.is_empty() {
                self.end(outage, now);
            } else {
                self.open.push(outage);
            }
        }
        self.open.append(&mut split);
        self.publish_changes(now);
    }

    fn update_waiting(&mut self, outage: &mut OpenOutage, now: u64, groups: Groups<'_>) {
        let (mut offer, mut obstacle, mut restarted) = (None, None, None);
        let mut new_holders = BTreeSet::new();
        let mut is_idle = true;
        let count = outage.waiting.len();
        let horizon = now + self.early_stop_ms();
        let is_node_lost = outage.record.outage.cause == OutageCause::NodeLost;
        outage.waiting.retain(|group| {
            if let Some(row) = self.batch.get(*group) {
                let (id, name) = self.batch.dictionary().node(row.holder());
                if !row.is_accepted() {
                    offer = offer.max(Some(row.start().physical()));
                } else if self.expiration(row) > horizon
                    && !self.evidence.node(id).has_missed_renewal
                {
                    new_holders.insert(id);
                    return false;
                }
                if is_node_lost
                    && !outage.holders.contains(&id)
                    && outage.record.outage.nodes.contains(name)
                {
                    restarted = Some(name.clone());
                }
            }
            let state = (groups.state)(*group);
            obstacle = obstacle.max(match state {
                GroupState::WithoutReplica => Some(OutageCause::NoReplica),
                GroupState::Offered => Some(OutageCause::OfferUnanswered),
                GroupState::Dropped | GroupState::Other => None,
            });
            is_idle &= state == GroupState::WithoutReplica;
            state != GroupState::Dropped
        });
        for holder in &new_holders {
            self.evidence.node_mut(*holder).served_again_at = now;
        }
        if outage.waiting.len() < count {
            self.expirations = None;
        }
        let unserved = outage.waiting.len() as u64;
        outage.is_changed |=
            std::mem::replace(&mut outage.record.outage.unserved, unserved) != unserved;
        outage.is_idle = is_idle;
        outage.obstacle = obstacle.map(|cause| match outage.obstacle {
            Some(before) if before.cause == cause => before,
            _ => Obstacle { cause, since: now },
        });
        let mut steps = Vec::new();
        let mut add_step = |time, kind, text: &str, setting| {
            steps.push(self.evidence.step(time, kind, text, setting));
        };
        let record = &mut outage.record;
        if let Some(name) = restarted
            && !outage.holders.is_empty()
        {
            record.outage.cause = OutageCause::NodeRestarted;
            let text = format!("{name} got leases under a new id");
            add_step(now, StepKind::NodeRestarted, &text, None);
        }
        let offered_at = record.time_of(StepKind::Offered);
        let skew_ms = self.evidence.timings.max_skew_ms;
        if let (Some(expiration), None) = (record.time_of(StepKind::LeaseExpired), offered_at) {
            // A prepared successor gets no offer.
            let has_successor = new_holders.iter().any(|id| !outage.holders.contains(id));
            if offer.is_some() || (has_successor && now >= expiration + skew_ms) {
                let time = (expiration + skew_ms).min(now);
                let text = "leases expired on every clock";
                add_step(time, StepKind::SkewOver, text, Some(StepSetting::MaxSkew));
            }
        }
        match (offer, offered_at) {
            (Some(start), None) => {
                let text = "new leases stored and offered";
                add_step(
                    start.max(now),
                    StepKind::Offered,
                    text,
                    Some(StepSetting::Tick),
                );
            }
            (Some(start), Some(first))
                if start > first + self.evidence.timings.lease_interval_ms =>
            {
                let is_unanswered = record.outage.cause == OutageCause::OfferUnanswered;
                let setting = is_unanswered.then_some(StepSetting::AcceptanceLimit);
                add_step(now, StepKind::OfferedAgain, "leases offered again", setting);
            }
            _ => {}
        }
        if obstacle == Some(OutageCause::NoReplica) {
            add_step(now, StepKind::NoReplica, "no replica was up", None);
        }
        if !new_holders.is_empty() && !outage.waiting.is_empty() {
            let text = "first partitions served again";
            add_step(now, StepKind::FirstServed, text, None);
        }
        for step in steps {
            outage.is_changed |= record.add_step(step);
        }
    }

    fn end(&mut self, mut outage: OpenOutage, now: u64) {
        let to = now.max(outage.record.outage.from_ms);
        for holder in &outage.holders {
            // If the holder has kept other leases meanwhile, what it reports about that time still counts for those.
            let is_kept = |row: &Row| {
                self.batch.holder_id(row) == *holder
                    && row.start().physical() < outage.record.outage.from_ms
                    && !outage.record.groups.contains(&row.group())
            };
            if !self
                .served_rows(|expiration| expiration.physical() > to)
                .any(is_kept)
            {
                let node = self.evidence.node_mut(*holder);
                node.recorded_until = node.recorded_until.max(to);
            }
        }
        if !outage.assign_number(&mut self.last_number, to) {
            return;
        }
        let mut record = outage.record;
        record.timeline.retain(|step| step.time_ms <= to);
        let text = "all partitions served again";
        record.add_step(self.evidence.step(to, StepKind::Served, text, None));
        record.outage.to_ms = Some(to);
        record.outage.unserved = 0;
        self.last_end_ms = self.last_end_ms.max(to);
        let record = Arc::new(record);
        self.last_ended.truncate(MAX_LAST_ENDED - 1);
        self.last_ended.push_front(record.clone());
        self.enqueue(record);
    }

    // Results

    fn publish_changes(&mut self, now: u64) {
        let mut changed = Vec::new();
        for outage in &mut self.open {
            if outage.assign_number(&mut self.last_number, now)
                && std::mem::take(&mut outage.is_changed)
            {
                changed.push(Arc::new(outage.record.clone()));
            }
        }
        for record in changed {
            self.open_changes.push(record.clone());
            self.enqueue(record);
        }
    }

    fn enqueue(&mut self, record: Arc<OutageRecord>) {
        self.unstored.insert(record.outage.number, record);
        if self.unstored.len() > MAX_UNSTORED {
            self.unstored.pop_first();
        }
    }

    /// The outages that have begun or changed since the last call, and have not ended.
    pub fn take_open_changes(&mut self) -> Vec<Arc<OutageRecord>> {
        std::mem::take(&mut self.open_changes)
    }

    /// Whether an outage has changed since it was last taken.
    pub fn has_unstored(&self) -> bool {
        !self.unstored.is_empty()
    }

    /// Takes the oldest outage that has changed since it was last taken.
    pub fn take_unstored(&mut self) -> Option<Arc<OutageRecord>> {
        self.unstored.pop_first().map(|(_, record)| record)
    }

    /// What to store with an outage at this time.
    pub fn progress(&self, time_ms: u64) -> OutageProgress {
        OutageProgress {
            number: self.last_number,
            end_ms: self.last_end_ms,
            time_ms,
        }
    }
}

fn earlier(known: Option<u64>, time: u64) -> Option<u64> {
    Some(known.map_or(time, |known| known.min(time)))
}

impl OpenOutage {
    /// An outage without groups.
    fn new(diagnosis: &Diagnosis, is_imported: bool) -> Self {
        Self::from_record(OutageRecord {
            outage: Outage {
                number: 0,
                from_ms: diagnosis.from,
                to_ms: None,
                partitions: 0,
                unserved: 0,
                nodes: Vec::new(),
                cause: diagnosis.cause,
                at_least: false,
            },
            timeline: Vec::new(),
            is_imported,
            is_preview: false,
            groups: Arc::default(),
        })
    }

    fn from_record(record: OutageRecord) -> Self {
        Self {
            waiting: GroupSet::clone(&record.groups),
            holders: BTreeSet::new(),
            last_lapse: record
                .time_of(StepKind::LeaseExpired)
                .unwrap_or(record.outage.from_ms),
            obstacle: None,
            is_idle: false,
            is_changed: false,
            record,
        }
    }

    /// Adds groups of one holder, which have lost their server at `at` or before.
    fn add(&mut self, diagnosis: Diagnosis, at: u64, holder: Incarnation, groups: Vec<GroupId>) {
        self.add_diagnosis(diagnosis);
        let nodes = &mut self.record.outage.nodes;
        if let Err(index) = nodes.binary_search(&holder.name) {
            nodes.insert(index, holder.name);
        }
        self.holders.insert(holder.id);
        self.last_lapse = at;
        self.add_groups(groups);
    }

    fn add_diagnosis(&mut self, diagnosis: Diagnosis) {
        let outage = &mut self.record.outage;
        outage.from_ms = outage.from_ms.min(diagnosis.from);
        outage.at_least |= diagnosis.at_least;
        for step in diagnosis.steps {
            self.record.add_step(step);
        }
    }

    fn add_groups(&mut self, groups: Vec<GroupId>) {
        Arc::make_mut(&mut self.record.groups).extend(groups.iter().copied());
        self.record.outage.partitions = self.record.groups.len() as u64;
        self.waiting.extend(groups);
        self.record.outage.unserved = self.waiting.len() as u64;
        self.is_idle = false;
        self.is_changed = true;
    }

    /// Moves the groups without a replica to an outage of their own, if the failed node also had groups that can fail over.
    fn split_without_replica(&mut self, groups: Groups<'_>) -> Option<Self> {
        use OutageCause::{NodeLost, NodeRestarted, NodeStopped};
        if !matches!(
            self.record.outage.cause,
            NodeLost | NodeRestarted | NodeStopped
        ) {
            return None;
        }
        let waiting = self.waiting.iter().copied();
        let stranded: Vec<_> = waiting
            .filter(|group| (groups.state)(*group) == GroupState::WithoutReplica)
            .collect();
        if stranded.is_empty() || stranded.len() == self.record.groups.len() {
            return None;
        }
        for group in &stranded {
            self.waiting.remove(group);
            Arc::make_mut(&mut self.record.groups).remove(group);
        }
        self.record.outage.partitions = self.record.groups.len() as u64;
        self.is_changed = true;

        let mut record = OutageRecord {
            groups: Arc::default(),
            ..self.record.clone()
        };
        record.outage.number = 0;
        record.outage.cause = OutageCause::NoReplica;
        record.timeline.retain(|step| {
            !matches!(
                step.step,
                StepKind::Offered | StepKind::Accepted | StepKind::FirstServed
            )
        });
        let mut split = Self {
            holders: self.holders.clone(),
            ..Self::from_record(record)
        };
        split.add_groups(stranded);
        Some(split)
    }

    /// Changes the cause if something else has made the outage long.
    fn revise_cause(&mut self, evidence: &Evidence, now: u64) {
        let outage = &mut self.record.outage;
        let is_long = |since: u64| now > since + evidence.timings.lease_interval_ms;
        let cause = match (outage.cause, self.obstacle) {
            (OutageCause::StoreSlow, _) if evidence.is_store_unavailable(outage.from_ms, now) => {
                OutageCause::StoreUnavailable
            }
            (_, Some(Obstacle { cause, since })) if is_long(since) => cause,
            (cause, _) => cause,
        };
        self.is_changed |= std::mem::replace(&mut outage.cause, cause) != cause;
    }

    /// Gives the outage the next number, unless it has one or is a planned move that is not late. Returns whether it has one.
    fn assign_number(&mut self, last_number: &mut u64, now: u64) -> bool {
        let outage = &mut self.record.outage;
        let is_planned =
            outage.cause.is_planned() && outage.duration_ms(now) <= MAX_PLANNED_MOVE_MS;
        if outage.number == 0 && !is_planned {
            *last_number = last_number.saturating_add(1);
            outage.number = *last_number;
        }
        outage.number > 0
    }
}
