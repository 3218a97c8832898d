//! [`OutageDetector`]: decides from the observations of a driver when partitions stop being served,
//! and when they are served again. The driver passes it each stored batch and each report of a
//! node. No decision about a lease depends on the result.
//!
//! A group is *lost* when one of the [symptoms](Symptom) shows that it is not served. That begins
//! its *gap*, the unserved time, which ends when the group has a valid lease again or is dropped.
//! Groups that never had a lease are in no outage, unless their driver fails before they get one.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeId};
use leasehold_format::model::lease::{NodeReport, Pause};
use leasehold_format::model::row::Row;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_format::model::topology::{Assignments, Topology};

use crate::catalog::rules::Model;
use crate::catalog::timings::Timings;
use crate::outages::causes::{StepSetting, Symptom};
use crate::outages::evidence::{Evidence, MAX_REPORT_INTERVAL};
use crate::outages::gaps::{Gaps, SpanId};
use crate::outages::lapses::{Groups, Lapse, WatchedLeases, latest_expirations};
use crate::outages::log::{OutageLog, StoredOutages};
use crate::outages::outage::OutageRecord;
use crate::outages::recovery::OpenOutage;

/// A node's report of expired leases or of a pause begins a new outage only if it concerns a time
/// at least this long after the node's last outage. The node's clock can differ from the driver's,
/// and the batch that has ended that outage needs time to reach it. The time is scaled down for
/// short lease intervals.
const MIN_REPORTED: Duration = Duration::from_millis(500);

/// Finds outages in stored batches and in the observations of a driver.
#[derive(Debug)]
pub struct OutageDetector {
    /// The observations that explain outages. A driver collects them even while it is a standby.
    pub evidence: Evidence,
    /// The outages that were found.
    pub log: OutageLog,
    leases: WatchedLeases,
    gaps: Gaps,
    /// The cause and the timeline of each outage that has not ended. Its times and groups are in
    /// `gaps`, under the same id.
    open: BTreeMap<SpanId, OpenOutage>,
    /// If the store has lost the last renewals: the latest expiration that a node has reported.
    lost_until: Option<ClusterTime>,
    /// Whether the driver has found no batch in the store, and can't tell yet if the cluster is
    /// new or the store has lost its leases.
    may_have_lost_leases: bool,
    /// The groups whose accepted lease the store has lost. Their holders stop serving at the next
    /// batch.
    undone: Vec<GroupId>,
    /// The latest end of an outage that another driver has recorded. What nodes report about
    /// earlier times is ignored.
    recorded_until: ClusterTime,
}

impl OutageDetector {
    /// A detector for a driver. It records observations at once, and outages after
    /// [`activate`](Self::activate).
    pub fn new(timings: Timings) -> Self {
        Self {
            evidence: Evidence::new(timings),
            log: OutageLog::default(),
            leases: WatchedLeases::default(),
            gaps: Gaps::default(),
            open: BTreeMap::new(),
            lost_until: None,
            may_have_lost_leases: false,
            undone: Vec::new(),
            recorded_until: ClusterTime::ZERO,
        }
    }

    /// A detector for the batches of a dump of Apache Ignite 3.
    pub fn for_dump() -> Self {
        let mut detector = Self::new(Timings::default());
        detector.evidence.rules = Model::Ignite3.rules();
        detector.evidence.is_dump = true;
        detector
    }

    // Groups stop being served, or are served again

    /// Records that these groups have not been served since `at`. They join an open outage with a
    /// similar cause, or begin a new one.
    fn lost(
        &mut self,
        groups: &[GroupId],
        at: ClusterTime,
        symptom: Symptom<'_>,
        now: ClusterTime,
    ) {
        let diagnosis = self.evidence.diagnose(symptom, at, now);
        let similar: Vec<_> = self
            .open
            .iter()
            .filter(|(_, outage)| outage.is_similar(&diagnosis, &self.evidence))
            .map(|(id, _)| *id)
            .collect();
        for id in self.gaps.lost(groups, at, &similar) {
            let new = || OpenOutage::new(OutageRecord::new(diagnosis.cause));
            self.open
                .entry(id)
                .or_insert_with(new)
                .add(diagnosis.clone());
            self.leases.on_gaps_changed();
        }
    }

    fn served(&mut self, groups: &[GroupId], at: ClusterTime) {
        if !groups.is_empty() {
            self.gaps.served(groups, at);
            self.leases.on_gaps_changed();
        }
    }

    /// Passes the outages to the log, and closes those that have ended.
    fn publish(&mut self, now: ClusterTime) {
        self.open.retain(|id, outage| {
            let Some(span) = self.gaps.span(*id) else {
                return false;
            };
            outage.follow(span, &self.leases, &self.evidence, now);
            self.log.put(&mut outage.record, now);
            let has_ended = outage.record.outage.to.is_some();
            if has_ended {
                self.gaps.close(*id);
            }
            !has_ended
        });
    }

    // Observations

    /// Records a change of the nodes that are up.
    pub fn record_topology(&mut self, old: &Topology, new: &Topology, now: ClusterTime) {
        self.evidence.record_topology(old, new, now);
        self.recheck();
    }

    /// Records the start of a term. A node does not serve a lease that had expired by then even if
    /// it is renewed (the lease is *stale*). So the renewal of such leases ends no outage until
    /// their holder reports that it serves.
    pub fn record_term(&mut self, now: ClusterTime) {
        for (holder, expiration) in latest_expirations(self.leases.batch()) {
            if expiration <= now && self.evidence.node(holder).reported_at.is_some() {
                let node = self.evidence.node_mut(holder);
                node.has_missed_renewal = true;
                node.stale_at = now;
            }
        }
    }

    /// Records that a node does not serve its stored lease of a group, because that lease is stale:
    /// the node was not serving it when a new term began.
    pub fn record_stale(&mut self, group: GroupId, holder: NodeId, now: ClusterTime) {
        self.leases.record_stale(group, holder, now);
    }

    /// Records that a node has accepted the new lease of a group.
    pub fn record_acceptance(&mut self, group: GroupId, now: ClusterTime) {
        if let Some(id) = self.gaps.waits_in(group)
            && let Some(outage) = self.open.get_mut(&id)
        {
            outage.record_acceptance(&self.evidence, now);
        }
    }

    /// Records that new leases wait, because nodes may hold leases that the driver does not know.
    /// In a new generation of the cluster, `--longest-lease` has set the length of that wait.
    pub fn record_wait(&mut self, now: ClusterTime, is_new_generation: bool) {
        let setting = if is_new_generation {
            StepSetting::LongestLease
        } else {
            StepSetting::LeaseInterval
        };
        for outage in self.open.values_mut() {
            outage.record_wait(&self.evidence, now, setting);
        }
    }

    /// Checks all open outages at the next [`update`](Self::update), because assignments or nodes
    /// have changed.
    pub fn recheck(&mut self) {
        for outage in self.open.values_mut() {
            outage.is_idle = false;
        }
    }

    // Reports of nodes

    /// Records a node's report. Only the active driver passes `groups`, and then the report can
    /// also begin or end an outage.
    pub fn on_report(&mut self, report: &NodeReport, now: ClusterTime, groups: Option<Groups<'_>>) {
        // A node whose clock is ahead can report a time that is still in the driver's future.
        let sent = report.sent.time().min(now);
        let previous = self.evidence.record_report(report, sent, now);
        let (Some(previous), Some(groups)) = (previous, groups) else {
            return;
        };
        // The driver found an empty store, but this node has held leases, so the store has lost
        // them. The reported expiration can be that of a much older lease, so the outage starts no
        // earlier than this driver became active.
        if self.may_have_lost_leases
            && let Some(held_until) = report.leases.held_until
        {
            self.may_have_lost_leases = false;
            self.evidence.record_proof_of_loss(now);
            self.lost_until = Some(held_until.time().min(now)).max(self.evidence.activated_at);
        }
        let id = report.node;
        if let Some(pause) = report.pause {
            self.on_pause(id, pause, sent, groups);
        }
        let node = self.evidence.node(id);
        let recorded_until = node.paused_until.max(self.recorded_until);
        let min_reported = self.evidence.timings.scaled(MIN_REPORTED);
        let time = report.sent.time();
        let early_stop = self.evidence.early_stop();
        let stored = self.leases.batch().common_expiration();
        let timings = &self.evidence.timings;
        let valid_until = report.leases.valid_until(stored, timings.lease_interval);
        let expired_for =
            valid_until.and_then(|until| (time + early_stop).checked_duration_since(until.time()));
        // If the node has the latest stored renewal, its leases may only have expired first because
        // its clock is ahead. The node has then missed nothing.
        let ahead = if valid_until >= Some(stored) {
            timings.max_skew
        } else {
            Duration::ZERO
        };
        let is_renewed = stored.time() > now + early_stop + ahead;
        let is_new = !node.has_missed_renewal
            && sent >= recorded_until.max(node.served_again_at) + min_reported;
        // A delayed report does not end the node's outage if its leases have expired on the way, or
        // if it was sent before the node could notice that they are stale.
        let is_current = sent >= node.stale_at + (min_reported / 2).floor_millis()
            && valid_until.is_none_or(|until| until.time() > now);
        match expired_for {
            Some(expired_for) if is_renewed && is_new => {
                // If the node's clock has jumped forward, `expired_for` includes time that has not
                // really passed. So the outage starts no earlier than the node's previous report.
                let from = (sent - expired_for).max(previous.max(recorded_until));
                let is_missed = |row: &Row| {
                    row.own_expiration()
                        .is_none_or(|own| Some(own) > valid_until)
                };
                self.evidence.node_mut(id).has_missed_renewal = true;
                if let Some((holder, held)) = self.served_by(id, is_missed, groups) {
                    self.lost(&held, from, Symptom::MissedRenewal(&holder), now);
                    self.publish(now);
                }
            }
            None if node.has_missed_renewal && is_current => {
                self.evidence.node_mut(id).has_missed_renewal = false;
                self.recheck();
                // The node serves again since some time between its last two reports, so take the
                // middle. After a long silence, it has probably served only since its connection
                // came back, within the last report interval.
                let expired_at = previous.max(sent - MAX_REPORT_INTERVAL);
                let midpoint = expired_at + (sent - expired_at) / 2;
                self.find_served(midpoint.floor_millis(), now, groups);
            }
            _ => {}
        }
    }

    fn on_pause(&mut self, id: NodeId, pause: Pause, sent: ClusterTime, groups: Groups<'_>) {
        let mut to = sent - pause.ended_ago;
        let min_reported = self.evidence.timings.scaled(MIN_REPORTED);
        let node = self.evidence.node_mut(id);
        let recorded_until = node.paused_until.max(self.recorded_until);
        let mut from = (to - pause.duration).max(recorded_until);
        let mut latest_start = to - min_reported;
        if from > latest_start {
            return;
        }
        // The node has measured its pause while the driver was frozen and cluster time stood still.
        // Counting back from now would date the pause before a report of the running node. The log
        // gets the part of the pause that fits between that report and now.
        let is_cut_short = from + min_reported < node.reported_before_freeze;
        if is_cut_short {
            from = node.reported_before_freeze.min(sent);
            to = sent.min(from + pause.duration);
            latest_start = from;
        }
        node.paused_until = to;
        // The nodes have newer leases than the store, so the stored holder of a group may not be
        // the one that serves it. See the scenario `pause-after-lost-deltas`.
        if self.lost_until.is_some() {
            return;
        }
        // Leases that the node has got only after the pause were not affected by it.
        let was_held = |row: &Row| {
            row.start().time() < to && self.gaps.served_since(row.group()) <= Some(latest_start)
        };
        if let Some((holder, held)) = self.served_by(id, was_held, groups) {
            let symptom = if is_cut_short {
                Symptom::PausedDuringFreeze(&holder, pause.duration)
            } else {
                Symptom::Paused(&holder)
            };
            self.lost(&held, from, symptom, sent);
            self.served(&held, to);
            self.publish(sent);
        }
    }

    /// Finds the holders that are still in the topology, but have stopped confirming renewals. The
    /// driver prolongs their leases if no other replica can take them, so these don't expire in the
    /// store.
    fn find_silent(&mut self, now: ClusterTime, groups: Groups<'_>) {
        if !self.evidence.rules.tracks_node_health {
            return;
        }
        for (id, confirmed_until) in self.evidence.silent_nodes(now) {
            self.evidence.node_mut(id).has_missed_renewal = true;
            if let Some((holder, held)) = self.served_by(id, |_| true, groups) {
                let from = confirmed_until.max(self.recorded_until);
                self.lost(&held, from, Symptom::Silent(&holder), now);
            }
        }
    }

    /// Returns the node `id`, and those of its groups that are in no outage and whose lease
    /// satisfies `matches`. `None` if there are no such groups. Reads all leases.
    fn served_by(
        &self,
        id: NodeId,
        matches: impl Fn(&Row) -> bool,
        groups: Groups<'_>,
    ) -> Option<(Incarnation, Vec<GroupId>)> {
        let batch = self.leases.batch();
        let mut rows = self
            .leases
            .served_rows(&self.gaps, |_| true)
            .filter(|row| batch.holder_id(row) == id && matches(row) && groups.exists(row.group()))
            .peekable();
        let holder = batch.lease(rows.peek()?).holder();
        Some((holder, rows.map(Row::group).collect()))
    }

    // Changes of the driver's role

    /// Starts recording outages, because the driver has become active and has read the `stored`
    /// ones. The outages in memory are kept, unless the detector was
    /// [deactivated](Self::deactivate) since the last call.
    pub fn activate(&mut self, stored: StoredOutages, now: ClusterTime) {
        self.evidence.activated_at = Some(now);
        self.recorded_until = stored.progress.end;
        self.reconcile(stored, now);
    }

    /// Compares the outages in memory with the stored ones. Outages that the store has lost are
    /// written again. Open outages that only the store has, for example those of the previous
    /// driver, are continued.
    pub fn reconcile(&mut self, stored: StoredOutages, now: ClusterTime) {
        // The newest outage comes first. If several outages list a group, it can only be still
        // unserved in the newest.
        for record in self.log.reconcile(stored).into_iter().rev() {
            let id = self.gaps.resume(record.groups.clone(), record.outage.from);
            let mut outage = OpenOutage::resume(record, &self.evidence, now);
            self.log.put(&mut outage.record, now);
            self.open.insert(id, outage);
            self.leases.on_gaps_changed();
        }
    }

    /// The driver is no longer active. Outages that are not stored are left to the next one.
    pub fn deactivate(&mut self) {
        self.open.clear();
        self.gaps = Gaps::default();
        self.log = OutageLog::default();
        self.leases.on_gaps_changed();
    }

    /// Takes leases that do not follow the previous ones: those that the driver has read from the
    /// store. `written_at` is the time of their batch, if the store has it.
    pub fn load(&mut self, batch: &LeaseBatch, written_at: Option<ClusterTime>, now: ClusterTime) {
        let is_undone = |old: &&Row| {
            batch
                .get(old.group())
                .is_none_or(|new| !new.is_accepted() && new.start() <= old.start())
        };
        let is_valid = |expiration: HybridTimestamp| expiration.time() > now;
        self.undone = self
            .leases
            .batch()
            .accepted_expiring(is_valid)
            .filter(is_undone)
            .map(Row::group)
            .collect();
        let stored = batch.expirations().max().map(HybridTimestamp::time);
        let timings = self.evidence.timings;
        let renewed_by = stored.unwrap_or_default() + timings.tick - timings.lease_interval;
        self.leases
            .set_batch(batch, written_at.unwrap_or(renewed_by));
        // If nodes have reported later expirations than the store has, they may have received
        // batches that the store has lost.
        let is_known = self.evidence.has_just_lost_writes(now);
        let is_lost = |reported: &ClusterTime| match stored {
            Some(stored) => stored < now.min(*reported),
            None => is_known || *reported > now,
        };
        self.lost_until = self.evidence.reported_expiration().filter(is_lost);
        self.may_have_lost_leases = false;
        self.recheck();
    }

    /// Opens an outage of the groups whose new lease the previous driver has not published. That
    /// driver may have ended before it stored their outage, or while their move was still on time.
    /// Call it after the first [`load`](Self::load) of an active driver.
    pub fn record_inherited_outage(&mut self, assignments: &Assignments, now: ClusterTime) {
        // The store may have lost the batch that has published these leases.
        if self.lost_until.is_some() || self.evidence.has_just_lost_writes(now) {
            return;
        }
        let batch = self.leases.batch();
        let mut groups = Vec::new();
        let mut from = now;
        for row in batch.rows().iter().filter(|row| !row.is_accepted()) {
            if assignments.contains_key(&row.group()) && self.gaps.is_served(row.group()) {
                groups.push(row.group());
                from = from.min(row.start().time());
            }
        }
        let has_offers = !groups.is_empty();
        // A group without any lease may also be in an outage that was never stored. The previous
        // driver removes a lease if no replica is up, and needs a second write to record the outage
        // of that group.
        let may_lack_outage = if batch.is_empty() {
            self.open.is_empty() && self.evidence.reported_expiration().is_some()
        } else {
            self.log.progress(now).number > 0
        };
        if may_lack_outage {
            let assigned = assignments.keys();
            groups.extend(assigned.filter(|group| batch.get(**group).is_none()));
        }
        self.lost(&groups, from, Symptom::Inherited { has_offers }, now);
    }

    /// Records that the store has no batch at all, not even an empty one. If a node has reported
    /// leases, or does so later, the store has lost them. The same is true if the driver has just
    /// seen a loss, such as a damaged batch. Call it after [`load`](Self::load).
    pub fn record_missing_batch(&mut self, now: ClusterTime) {
        if self.evidence.has_reported_leases() {
            self.evidence.record_proof_of_loss(now);
            self.lost_until = self.evidence.reported_expiration();
        } else if self.evidence.has_just_lost_writes(now) {
            // All holders have restarted or are out of reach, so no report may ever show the loss.
            // See the scenario `damaged-leases-without-a-witness`.
            self.lost_until = Some(now);
        } else {
            self.may_have_lost_leases = true;
        }
    }

    /// Records that the cluster had an earlier generation. If the store has none of its leases, all
    /// groups are in an outage, also if no node has reported such a lease yet. Call it after
    /// [`load`](Self::load).
    pub fn record_earlier_generation(&mut self, now: ClusterTime) {
        if self.leases.batch().is_empty() {
            self.evidence.record_proof_of_loss(now);
            self.lost_until = self.evidence.reported_expiration().or(Some(now));
        }
    }

    // Batches and ticks

    /// Takes a batch that was written at `written_at`, and is known to be stored at `now`.
    pub fn on_batch(
        &mut self,
        batch: &LeaseBatch,
        written_at: ClusterTime,
        now: ClusterTime,
        groups: Groups<'_>,
    ) {
        if self.may_have_lost_leases && batch.rows().iter().any(Row::is_accepted) {
            self.may_have_lost_leases = false;
        }
        self.end_lost_leases(now, groups);
        if !self.undone.is_empty() {
            let mut undone = std::mem::take(&mut self.undone);
            undone.retain(|group| groups.assignments.contains_key(group));
            self.lost(&undone, now, Symptom::LostWrites, now);
        }
        self.find_expired(now, groups);
        if let Some(until) = self.leases.lost_renewal_before(written_at, &self.evidence) {
            // The nodes now drop the leases of the lost batches. These can include tables that this
            // driver has never granted.
            let is_valid = |row: &Row| {
                row.is_accepted() && row.expiration(batch.common_expiration()).time() > now
            };
            let assigned = groups.assignments.keys().copied();
            let dropped: Vec<_> = assigned
                .filter(|group| !batch.get(*group).is_some_and(is_valid))
                .collect();
            self.lost(&dropped, until.min(now), Symptom::LostWrites, now);
        }
        if !self.leases.batch().shares_rows_with(batch) {
            let replaced =
                self.leases
                    .find_replaced(batch, &self.gaps, &self.evidence, now, groups);
            for (lapse, held) in replaced {
                self.on_lapse(&lapse, &held, now);
            }
            self.recheck();
        }
        self.leases.set_batch(batch, written_at);
        self.find_served(now, now, groups);
    }

    /// Finds the outages that have begun or ended by now.
    pub fn update(&mut self, now: ClusterTime, groups: Groups<'_>) {
        // A cluster without groups has lost nothing, whatever leases its nodes once had.
        if groups.assignments.is_empty() {
            self.may_have_lost_leases = false;
        }
        match self.lost_until {
            Some(until) if until <= now => self.end_lost_leases(now, groups),
            Some(_) => {}
            None => {
                self.find_expired(now, groups);
                self.find_silent(now, groups);
            }
        }
        self.find_served(now, now, groups);
        self.gaps.forget_old(now);
    }

    /// If the nodes hold leases that the store has lost, begins an outage of all groups. It is
    /// called when these leases expire, or when the next batch replaces them.
    fn end_lost_leases(&mut self, now: ClusterTime, groups: Groups<'_>) {
        if let Some(until) = self.lost_until.take() {
            let all: Vec<_> = groups.assignments.keys().copied().collect();
            self.lost(&all, until.min(now), Symptom::LostWrites, now);
        }
    }

    fn find_expired(&mut self, now: ClusterTime, groups: Groups<'_>) {
        let expired = self
            .leases
            .find_expired(&self.gaps, &self.evidence, now, groups);
        for (lapse, held) in expired {
            if !lapse.awaits_report(&self.evidence, now) {
                self.on_lapse(&lapse, &held, now);
            }
        }
    }

    fn on_lapse(&mut self, lapse: &Lapse, held: &[GroupId], now: ClusterTime) {
        // A crashed node can still get leases until its crash is detected. Other nodes have served
        // those groups until then, so their outage does not start before the grant.
        let rows = held
            .iter()
            .filter_map(|group| self.leases.batch().get(*group));
        let granted_at = rows
            .map(|row| row.start().time())
            .fold(lapse.at, ClusterTime::min);
        let from = lapse.stopped_at(&self.evidence, now).max(granted_at);
        self.lost(held, from, Symptom::Lapsed(lapse), now);
    }

    /// Marks the groups that have a valid lease `now` as served again, and passes all changed
    /// outages to the log. `served_at` is when their service resumed, which a node's report can
    /// show to be before `now`.
    fn find_served(&mut self, served_at: ClusterTime, now: ClusterTime, groups: Groups<'_>) {
        if self.open.is_empty() {
            return;
        }
        self.split_stranded(groups);
        let mut ended = Vec::new();
        let mut new_holders = Vec::new();
        for (id, outage) in &mut self.open {
            let Some(span) = self.gaps.span(*id) else {
                continue;
            };
            outage.revise_cause(span, &self.evidence, now);
            if !outage.is_idle {
                let found = outage.inspect(span, &self.leases, &self.evidence, now, groups);
                outage.describe(&found, span, &self.evidence, now);
                ended.extend(found.ended);
                new_holders.extend(found.new_holders);
            }
        }
        for holder in new_holders {
            self.evidence.node_mut(holder).served_again_at = served_at;
        }
        self.served(&ended, served_at);
        self.publish(now);
    }

    /// Gives the groups without a replica an outage of their own, if their node also had groups
    /// that can fail over.
    fn split_stranded(&mut self, groups: Groups<'_>) {
        let mut split = Vec::new();
        for (id, outage) in &self.open {
            let Some(span) = self.gaps.span(*id) else {
                continue;
            };
            let stranded = outage.find_stranded(span, groups);
            if let Some(new) = self.gaps.split(*id, &stranded) {
                split.push((new, outage.of_stranded()));
            }
        }
        self.open.extend(split);
    }
}
