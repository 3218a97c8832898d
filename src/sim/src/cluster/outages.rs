//! [`MeasuredOutages`]: the outages that really happen in a simulated cluster. `run` stores them,
//! and `check` reports them.
//!
//! The times and the partitions come from what the nodes serve. The cause and most steps of the
//! timeline come from the active driver, which records its own estimate of each outage. That
//! estimate often arrives seconds after the start, and sometimes after the end, so the cause is
//! `unknown` at first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::ids::{GroupId, NodeName};
use leasehold_format::model::time::{ClusterTime, MILLISECOND, SignedDuration};
use leasehold_metadata::outages::{
    Outage, OutageCause, OutageRecord, OutageStep, StepKind, StoredOutages,
};

/// Groups that lose their server at most this long after the start of an outage belong to that
/// outage. Nodes don't stop at exactly the same time when their leases expire.
const MAX_START_SPREAD: Duration = Duration::from_millis(500);

/// An estimate can explain an outage that it misses by up to this time, because the driver knows
/// many times only from the reports of nodes.
const MAX_ESTIMATE_ERROR: Duration = Duration::from_secs(1);

/// An outage that has ended can still get an explanation for this long.
const MAX_EXPLANATION_DELAY: Duration = Duration::from_secs(60);

/// The outages that are going on, and those that have just ended.
#[derive(Debug, Default)]
pub struct MeasuredOutages {
    by_number: BTreeMap<u64, MeasuredOutage>,
    last_number: u64,
    /// For each group that is not served yet, the number of its outage.
    waits_in: GroupMap<u64>,
    /// The numbers of the outages that have changed since [`take_changes`](Self::take_changes).
    changed: BTreeSet<u64>,
    last_ended: Option<Outage>,
    /// The driver that has become active last. A replaced driver sees its leases expire although
    /// they are served, so its estimates are ignored.
    active_driver: usize,
    /// The open estimates of that driver, by the numbers in its own log.
    estimates: BTreeMap<u64, Estimate>,
}

#[derive(Debug)]
struct MeasuredOutage {
    record: OutageRecord,
    waiting: GroupSet,
    /// Indexes of the nodes that have served the groups last.
    servers: BTreeSet<u16>,
    /// The group that was served again last.
    last_served: Option<GroupId>,
    first_served_at: Option<ClusterTime>,
    /// The number of the active driver's estimate that explains the outage.
    explained_by: Option<u64>,
    /// For how long the estimate that explains the outage overlaps it.
    explained_for: Duration,
}

/// An outage as the driver has recorded it.
#[derive(Debug)]
struct Estimate {
    record: Arc<OutageRecord>,
    /// How far the driver's clock was ahead of true time.
    clock_ahead: SignedDuration,
}

impl Estimate {
    fn true_time(&self, time: ClusterTime) -> ClusterTime {
        (time + -self.clock_ahead).floor_millis()
    }
}

impl MeasuredOutage {
    fn new(record: OutageRecord) -> Self {
        Self {
            record,
            waiting: GroupSet::default(),
            servers: BTreeSet::new(),
            last_served: None,
            first_served_at: None,
            explained_by: None,
            explained_for: Duration::ZERO,
        }
    }

    /// For how long an estimate overlaps this outage. `None` if it is about another outage. The
    /// estimate must list the group that has waited longest, because that group determines the
    /// length.
    fn overlap(&self, estimate: &Estimate, now: ClusterTime) -> Option<Duration> {
        let slowest = self.waiting.iter().next().or(self.last_served)?;
        if !estimate.record.groups.contains(&slowest) {
            return None;
        }
        let measured = &self.record.outage;
        let estimated = &estimate.record.outage;
        let from = measured.from.max(estimate.true_time(estimated.from));
        let estimated_to = estimated.to.map_or(now, |to| estimate.true_time(to));
        let to = measured.to.unwrap_or(now).min(estimated_to);
        (to + MAX_ESTIMATE_ERROR).checked_duration_since(from)
    }

    /// Takes the cause and the steps of an estimate, unless another one has overlapped this outage
    /// for longer. Returns whether that has changed the record.
    fn explain(&mut self, estimate: &Estimate, now: ClusterTime) -> bool {
        let Some(overlap) = self.overlap(estimate, now) else {
            return false;
        };
        // A driver that was frozen sees only that its clock is wrong, and its times are wrong too.
        if self.record.outage.cause == OutageCause::NoDriver
            && estimate.record.outage.cause == OutageCause::WrongClock
        {
            return false;
        }
        let number = Some(estimate.record.outage.number);
        if number != self.explained_by && overlap < self.explained_for {
            return false;
        }
        self.explained_by = number;
        self.explained_for = overlap;
        let before = self.record.clone();
        let record = &mut self.record;
        let estimated = &estimate.record.outage;
        if estimated.cause != OutageCause::Unknown {
            record.outage.cause = estimated.cause;
        }
        // The servers of an earlier run are not known.
        if record.outage.nodes.is_empty() {
            record.outage.nodes.clone_from(&estimated.nodes);
        }
        for step in &estimate.record.timeline {
            let time = estimate.true_time(step.time);
            let is_measured = matches!(
                step.step,
                StepKind::ServingStopped | StepKind::FirstServed | StepKind::Served
            );
            if !is_measured && record.outage.to.is_none_or(|to| time <= to) {
                record.add_step(OutageStep {
                    time,
                    ..step.clone()
                });
            }
        }
        record.outage != before.outage || record.timeline != before.timeline
    }

    /// Writes the measurements into the record, and ends the outage if no group waits.
    fn update_record(&mut self, now: ClusterTime, name_of: impl Fn(u16) -> Option<NodeName>) {
        let record = &mut self.record;
        let outage = &mut record.outage;
        outage.partitions = record.groups.len() as u64;
        outage.unserved = self.waiting.len() as u64;
        outage
            .nodes
            .extend(self.servers.iter().copied().filter_map(name_of));
        outage.nodes.sort();
        outage.nodes.dedup();
        if self.waiting.is_empty() {
            // An outage of some microseconds must not seem to have no duration.
            outage.to = Some(now.floor_millis().max(outage.from + MILLISECOND));
        }
        let (from, to) = (outage.from, outage.to);
        let mut add_step = |time, step, text: &str| {
            record.timeline.retain(|other| other.step != step);
            record.add_step(OutageStep {
                time,
                step,
                text: text.to_owned(),
                setting: None,
            });
        };
        add_step(from, StepKind::ServingStopped, "serving stopped");
        // All groups of a batch reach their nodes within milliseconds, which is worth no step.
        if let Some(time) = self.first_served_at
            && time + MAX_START_SPREAD < now
        {
            add_step(time, StepKind::FirstServed, "first partitions served again");
        }
        if let Some(to) = to {
            add_step(to, StepKind::Served, "all partitions served again");
            record.timeline.retain(|step| step.time <= to);
        }
    }
}

impl MeasuredOutages {
    /// The oldest outage that is going on. If there is none, the one that has ended last.
    pub fn current_or_last(&self) -> Option<&Outage> {
        let outages = self.by_number.values().map(|known| &known.record.outage);
        outages
            .filter(|outage| outage.to.is_none())
            .min_by_key(|outage| outage.from)
            .or(self.last_ended.as_ref())
    }

    /// Continues the log of an earlier run. The groups of its open outages wait again, if they
    /// still exist.
    pub(crate) fn resume(&mut self, stored: StoredOutages, exists: impl Fn(GroupId) -> bool) {
        self.last_number = stored.progress.number;
        // A group that several outages list can only be waiting in the newest.
        for record in stored.open.into_iter().rev() {
            let number = record.outage.number;
            let mut outage = MeasuredOutage::new(record);
            for group in outage.record.groups.iter() {
                if exists(group) && !self.waits_in.contains_key(&group) {
                    self.waits_in.insert(group, number);
                    outage.waiting.insert(group);
                }
            }
            self.last_number = self.last_number.max(number);
            self.by_number.insert(number, outage);
            self.changed.insert(number);
        }
    }

    /// Records that no node has served a group since a time. `server` is the index of the node that
    /// has served it last. A group that is in an outage already stays there.
    pub(crate) fn on_unserved(&mut self, group: GroupId, since: ClusterTime, server: Option<u16>) {
        if self.waits_in.contains_key(&group) {
            return;
        }
        let since = since.floor_millis();
        let mut outages = self.by_number.values().map(|known| &known.record.outage);
        let similar = outages
            .rfind(|outage| outage.to.is_none() && outage.from.abs_diff(since) <= MAX_START_SPREAD);
        let number = match similar {
            Some(outage) => outage.number,
            None => self.last_number.saturating_add(1),
        };
        self.last_number = self.last_number.max(number);
        let outage = self.by_number.entry(number).or_insert_with(|| {
            let mut record = OutageRecord::new(OutageCause::Unknown);
            record.outage.number = number;
            record.outage.from = since;
            record.outage.is_measured = true;
            MeasuredOutage::new(record)
        });
        outage.record.outage.from = outage.record.outage.from.min(since);
        Arc::make_mut(&mut outage.record.groups).insert(group);
        outage.waiting.insert(group);
        outage.servers.extend(server);
        self.waits_in.insert(group, number);
        self.changed.insert(number);
    }

    /// Records that a group has a server again, or was dropped.
    pub(crate) fn on_served(&mut self, group: GroupId, now: ClusterTime) {
        if let Some(number) = self.waits_in.remove(&group)
            && let Some(outage) = self.by_number.get_mut(&number)
        {
            outage.waiting.remove(&group);
            outage.last_served = Some(group);
            outage.first_served_at.get_or_insert(now.floor_millis());
            self.changed.insert(number);
        }
    }

    /// A driver has become active, and reports all its open estimates anew.
    pub(crate) fn on_active_driver(&mut self, driver: usize) {
        self.active_driver = driver;
        self.estimates.clear();
        for outage in self.by_number.values_mut() {
            outage.explained_by = None;
        }
    }

    /// Takes an outage that a driver has recorded, on a clock that is ahead of true time by
    /// `clock_ahead`. Returns the outages whose explanation has changed.
    pub(crate) fn on_estimate(
        &mut self,
        driver: usize,
        record: Arc<OutageRecord>,
        clock_ahead: SignedDuration,
        now: ClusterTime,
    ) -> Vec<Arc<OutageRecord>> {
        if driver != self.active_driver {
            return Vec::new();
        }
        let Outage { number, to, .. } = record.outage;
        let estimate = Estimate {
            record,
            clock_ahead,
        };
        let mut explained = Vec::new();
        for outage in self.by_number.values_mut() {
            if outage.explain(&estimate, now) {
                explained.push(Arc::new(outage.record.clone()));
            }
        }
        match to {
            Some(_) => self.estimates.remove(&number),
            None => self.estimates.insert(number, estimate),
        };
        explained
    }

    /// Whether any group is in an outage.
    pub(crate) fn is_any_open(&self) -> bool {
        !self.waits_in.is_empty()
    }

    /// Gives the open outages without a cause the cause `no-driver`. Call it when the stored leases
    /// have expired while no driver runs, because no driver can then record that.
    pub(crate) fn blame_missing_driver(&mut self) {
        for (number, known) in &mut self.by_number {
            let outage = &mut known.record.outage;
            if outage.to.is_none() && outage.cause == OutageCause::Unknown {
                outage.cause = OutageCause::NoDriver;
                self.changed.insert(*number);
            }
        }
    }

    /// Ends the outages in which no group waits. Returns the outages that have begun, changed or
    /// ended since the last call, ascending by number.
    pub(crate) fn take_changes(
        &mut self,
        now: ClusterTime,
        name_of: impl Fn(u16) -> Option<NodeName>,
    ) -> Vec<Arc<OutageRecord>> {
        if self.changed.is_empty() {
            return Vec::new();
        }
        let mut changes = Vec::new();
        for number in std::mem::take(&mut self.changed) {
            let Some(outage) = self.by_number.get_mut(&number) else {
                continue;
            };
            outage.update_record(now, &name_of);
            for estimate in self.estimates.values() {
                outage.explain(estimate, now);
            }
            if outage.record.outage.to.is_some() {
                self.last_ended = Some(outage.record.outage.clone());
            }
            changes.push(Arc::new(outage.record.clone()));
        }
        self.by_number.retain(|_, known| {
            let to = known.record.outage.to;
            to.is_none_or(|to| now <= to + MAX_EXPLANATION_DELAY)
        });
        changes
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::ids::GroupKind;

    use super::*;

    fn group(partition: i64) -> GroupId {
        GroupId::new(GroupKind::Table, 1, partition).unwrap()
    }

    fn at_ms(millis: u64) -> ClusterTime {
        ClusterTime::from_millis(millis)
    }

    /// The number, the start, the end and the number of partitions of each changed outage.
    fn changes(outages: &mut MeasuredOutages, now_ms: u64) -> Vec<(u64, u64, Option<u64>, u64)> {
        let records = outages.take_changes(at_ms(now_ms), |_| None);
        let outages = records.iter().map(|record| &record.outage);
        outages
            .map(|outage| {
                let to = outage.to.map(ClusterTime::millis);
                (outage.number, outage.from.millis(), to, outage.partitions)
            })
            .collect()
    }

    fn estimate(cause: OutageCause, partition: i64, from_ms: u64, to_ms: u64) -> Arc<OutageRecord> {
        let mut record = OutageRecord::new(cause);
        record.outage.number = from_ms;
        record.outage.from = at_ms(from_ms);
        record.outage.to = Some(at_ms(to_ms));
        record.groups = Arc::new([group(partition)].into_iter().collect());
        Arc::new(record)
    }

    #[test]
    fn later_loss_is_an_outage_of_its_own() {
        let mut outages = MeasuredOutages::default();
        outages.on_unserved(group(0), at_ms(10_003), None);
        outages.on_unserved(group(1), at_ms(10_000), None);
        outages.on_unserved(group(2), at_ms(14_000), None);
        let begun = [(1, 10_000, None, 2), (2, 14_000, None, 1)];
        assert_eq!(changes(&mut outages, 14_000), begun);

        outages.on_served(group(0), at_ms(16_000));
        outages.on_served(group(1), at_ms(16_000));
        let ended = [(1, 10_000, Some(16_000), 2)];
        assert_eq!(changes(&mut outages, 16_000), ended);
        assert_eq!(outages.current_or_last().unwrap().number, 2);
    }

    #[test]
    fn estimate_supplies_the_cause_but_not_the_times() {
        use OutageCause::{NoDriver, NodeLost, NodePaused, StoreSlow};

        let mut outages = MeasuredOutages::default();
        outages.on_unserved(group(0), at_ms(10_000), None);
        outages.on_served(group(0), at_ms(13_000));
        changes(&mut outages, 13_000);
        let mut explain = |driver, estimate| {
            let explained =
                outages.on_estimate(driver, estimate, SignedDuration::ZERO, at_ms(20_000));
            explained.first().map(|record| record.outage.clone())
        };
        // These are of another driver, of another group, and of another time.
        assert_eq!(explain(1, estimate(NoDriver, 0, 10_000, 13_000)), None);
        assert_eq!(explain(0, estimate(StoreSlow, 1, 10_000, 13_000)), None);
        assert_eq!(explain(0, estimate(StoreSlow, 0, 15_000, 16_000)), None);

        let outage = explain(0, estimate(NodeLost, 0, 6_500, 13_000)).unwrap();
        assert_eq!((outage.cause, outage.from), (NodeLost, at_ms(10_000)));
        assert_eq!(explain(0, estimate(NodePaused, 0, 12_900, 14_000)), None);
    }
}
