//! Combines the unserved partitions of a simulated cluster into outages. `serving.rs` reports here
//! when a partition loses or regains its server. `leasehold run` stores the resulting outages, and
//! `leasehold check` prints them.
//!
//! The times and the partitions of an outage are *measured*: they come from what the nodes really
//! serve. The active driver also records each outage, as far as it can tell, and this file calls
//! that outage record an *estimate*. An estimate *explains* a measured outage by supplying its
//! cause and most steps of its timeline. It often arrives seconds after the start of the outage,
//! and sometimes after the end, so the cause is `unknown` at first.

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

/// A partition joins an ongoing outage if it became unserved within this time of the outage's
/// start. Some tolerance is needed, because the same expiration passes at slightly different times
/// on different nodes.
const MAX_START_SPREAD: Duration = Duration::from_millis(500);

/// A driver's record of an outage still matches a measured outage if the two are up to this far
/// apart in time. The driver's times are imprecise, because it learns many of them only from the
/// reports of nodes.
const MAX_ESTIMATE_ERROR: Duration = Duration::from_secs(1);

/// How long an outage is kept after its end, so that a late outage record of the driver can still
/// supply its cause.
const MAX_EXPLANATION_DELAY: Duration = Duration::from_secs(60);

/// The outages of a simulated cluster that are going on or have ended recently, as measured from
/// what the nodes really serve.
#[derive(Debug, Default)]
pub struct MeasuredOutages {
    by_number: BTreeMap<u64, MeasuredOutage>,
    last_number: u64,
    /// For each partition that is in an outage and still unserved, the number of that outage.
    outage_of_group: GroupMap<u64>,
    /// The numbers of the outages that have changed since the last call of
    /// [`take_changes`](Self::take_changes).
    changed: BTreeSet<u64>,
    last_ended: Option<Outage>,
    /// The index of the driver that became active most recently. The outage records of other
    /// drivers are ignored. A replaced driver does not see the renewals of the new one, so it
    /// reports outages that don't exist.
    active_driver: usize,
    /// The active driver's records of the outages that it considers to be still going on, by their
    /// numbers in the driver's log. They are kept in case the simulator measures the same outage
    /// only later, and then needs its cause.
    estimates: BTreeMap<u64, Estimate>,
}

#[derive(Debug)]
struct MeasuredOutage {
    record: OutageRecord,
    /// The partitions of this outage that are not served again yet. The outage ends when none is
    /// left.
    unserved_groups: GroupSet,
    /// The indexes of the nodes that served the partitions before the outage.
    servers: BTreeSet<u16>,
    /// The partition that was served again most recently. Once the outage has ended, this is the
    /// one that has determined its length.
    last_served: Option<GroupId>,
    first_served_at: Option<ClusterTime>,
    /// Identifies the driver's outage record from which this outage has copied its cause, by the
    /// record's number in the driver's log. `None` if no record of the active driver has matched
    /// yet.
    explained_by: Option<u64>,
    /// For how long this outage overlaps the driver's outage record that has supplied its cause.
    /// Another of the driver's records replaces the cause only if it overlaps at least as long.
    explanation_overlap: Duration,
}

/// An outage as the active driver has recorded it. Its times are on the driver's clock, and less
/// exact than the measured ones, but it has a cause.
#[derive(Debug)]
struct Estimate {
    record: Arc<OutageRecord>,
    /// How far the driver's clock was ahead of the simulator's true time when the driver reported
    /// the outage.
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
            unserved_groups: GroupSet::default(),
            servers: BTreeSet::new(),
            last_served: None,
            first_served_at: None,
            explained_by: None,
            explanation_overlap: Duration::ZERO,
        }
    }

    /// Returns the length of the time in which this measured outage overlaps the outage that the
    /// driver has recorded in `estimate`, plus [`MAX_ESTIMATE_ERROR`].
    ///
    /// Returns `None` if the driver's record is about another outage. That is assumed if the two
    /// outages are more than [`MAX_ESTIMATE_ERROR`] apart, or if the driver's record does not list
    /// the partition that stands for this outage. During the outage, that is the unserved partition
    /// with the lowest group id. After the outage, it is the partition that was the last to be
    /// served again.
    fn overlap(&self, estimate: &Estimate, now: ClusterTime) -> Option<Duration> {
        let slowest = self.unserved_groups.iter().next().or(self.last_served)?;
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

    /// Copies the cause and the timeline of an outage that the driver has recorded into this
    /// measured outage. Does nothing if the record is about another outage, or if the cause was
    /// already copied from a record that overlaps this outage for longer. Returns whether this
    /// outage has changed.
    fn explain(&mut self, estimate: &Estimate, now: ClusterTime) -> bool {
        let Some(overlap) = self.overlap(estimate, now) else {
            return false;
        };
        // After its machine was frozen, a driver only notices that its clock is wrong, and records
        // that as the cause, with wrong times. It also knows no exact times for a node's pause
        // during the freeze. Ignore these records, and keep the true cause: no driver was running.
        // The scenario `single-driver-sets-clock-back` reaches this.
        let estimated = &estimate.record.outage;
        let is_from_freeze = estimated.cause == OutageCause::WrongClock
            || (estimated.cause == OutageCause::NodePaused && estimated.at_least);
        if self.record.outage.cause == OutageCause::NoDriver && is_from_freeze {
            return false;
        }
        let number = Some(estimate.record.outage.number);
        if number != self.explained_by && overlap < self.explanation_overlap {
            return false;
        }
        self.explained_by = number;
        self.explanation_overlap = overlap;
        let before = self.record.clone();
        let record = &mut self.record;
        if estimated.cause != OutageCause::Unknown {
            record.outage.cause = estimated.cause;
        }
        // If the outage began before this simulation started, we have not seen which nodes served
        // the partitions. Take the nodes that the driver names instead. The test
        // `estimate_supplies_the_cause_but_not_the_times` reaches this.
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

    /// Writes the current measurements into the outage record, and ends the outage if all its
    /// partitions are served again. `name_of` returns the name of the node with an index.
    fn update_record(&mut self, now: ClusterTime, name_of: impl Fn(u16) -> Option<NodeName>) {
        let record = &mut self.record;
        let outage = &mut record.outage;
        outage.partitions = record.groups.len() as u64;
        outage.unserved = self.unserved_groups.len() as u64;
        outage
            .nodes
            .extend(self.servers.iter().copied().filter_map(name_of));
        outage.nodes.sort();
        outage.nodes.dedup();
        if self.unserved_groups.is_empty() {
            // Outage records store whole milliseconds. Round a shorter outage up to one
            // millisecond, so that its duration is not shown as zero.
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
        // Add the step "first partitions served again" only if that happened more than
        // `MAX_START_SPREAD` ago. If all partitions come back within milliseconds, the step would
        // only duplicate "all partitions served again".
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
    /// The oldest outage that is still going on, or else the one that ended last. `None` if there
    /// has been no outage.
    pub fn current_or_last(&self) -> Option<&Outage> {
        let outages = self.by_number.values().map(|known| &known.record.outage);
        outages
            .filter(|outage| outage.to.is_none())
            .min_by_key(|outage| outage.from)
            .or(self.last_ended.as_ref())
    }

    /// Continues the outage log that an earlier `leasehold run` has stored. Outages that had not
    /// ended go on, and their partitions count as unserved again, except those that were dropped.
    pub(crate) fn resume(&mut self, stored: StoredOutages, exists: impl Fn(GroupId) -> bool) {
        self.last_number = stored.progress.number;
        // If several outages list the same partition, it can only still be unserved in the newest
        // one. So go through them from the newest to the oldest.
        for record in stored.open.into_iter().rev() {
            let number = record.outage.number;
            let mut outage = MeasuredOutage::new(record);
            for group in outage.record.groups.iter() {
                if exists(group) && !self.outage_of_group.contains_key(&group) {
                    self.outage_of_group.insert(group, number);
                    outage.unserved_groups.insert(group);
                }
            }
            self.last_number = self.last_number.max(number);
            self.by_number.insert(number, outage);
            self.changed.insert(number);
        }
    }

    /// Adds a partition that has been unserved from the time `since` to an ongoing outage that
    /// began at about the same time, or else to a new outage. `server` is the index of the node
    /// that served it last. A partition that is already in an outage stays there.
    pub(crate) fn on_unserved(&mut self, group: GroupId, since: ClusterTime, server: Option<u16>) {
        if self.outage_of_group.contains_key(&group) {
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
        outage.unserved_groups.insert(group);
        outage.servers.extend(server);
        self.outage_of_group.insert(group, number);
        self.changed.insert(number);
    }

    /// Records that a partition is served again, or was dropped. If it was the last one of its
    /// outage, the next call of [`take_changes`](Self::take_changes) ends the outage.
    pub(crate) fn on_served(&mut self, group: GroupId, now: ClusterTime) {
        if let Some(number) = self.outage_of_group.remove(&group)
            && let Some(outage) = self.by_number.get_mut(&number)
        {
            outage.unserved_groups.remove(&group);
            outage.last_served = Some(group);
            outage.first_served_at.get_or_insert(now.floor_millis());
            self.changed.insert(number);
        }
    }

    /// Forgets the outage records of the previous driver when another one becomes active. The new
    /// driver will report the ongoing outages again.
    pub(crate) fn on_active_driver(&mut self, driver: usize) {
        self.active_driver = driver;
        self.estimates.clear();
        for outage in self.by_number.values_mut() {
            outage.explained_by = None;
        }
    }

    /// Uses an outage that a driver has recorded to supply the cause and the timeline of the
    /// measured outages that match it. `clock_ahead` is how far the driver's clock is ahead of true
    /// time. Returns the measured outages that have changed.
    pub(crate) fn on_estimate(
        &mut self,
        driver: usize,
        record: Arc<OutageRecord>,
        clock_ahead: SignedDuration,
        now: ClusterTime,
    ) -> Vec<Arc<OutageRecord>> {
        // A driver that was replaced without noticing believes that the leases expire, although the
        // new driver renews them. Its records would supply false causes. See the test
        // `estimate_supplies_the_cause_but_not_the_times`.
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

    /// Whether an outage is going on, which means that at least one of its partitions is still
    /// unserved.
    pub(crate) fn is_any_open(&self) -> bool {
        !self.outage_of_group.is_empty()
    }

    /// Sets the cause `no-driver` for all ongoing outages that have no cause yet. The cluster calls
    /// this when the stored leases have expired while no driver is running, because then there is
    /// no driver to supply a cause.
    pub(crate) fn blame_missing_driver(&mut self) {
        for (number, known) in &mut self.by_number {
            let outage = &mut known.record.outage;
            if outage.to.is_none() && outage.cause == OutageCause::Unknown {
                outage.cause = OutageCause::NoDriver;
                self.changed.insert(*number);
            }
        }
    }

    /// Ends the outages whose partitions are all served again. Returns the outages that have begun,
    /// changed or ended since the last call, ordered by their numbers. `name_of` returns the name
    /// of the node with an index.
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
        // These three records don't match the outage: the first is from a driver that is not
        // active, the second names another partition, and the third is too late.
        assert_eq!(explain(1, estimate(NoDriver, 0, 10_000, 13_000)), None);
        assert_eq!(explain(0, estimate(StoreSlow, 1, 10_000, 13_000)), None);
        assert_eq!(explain(0, estimate(StoreSlow, 0, 15_000, 16_000)), None);

        let outage = explain(0, estimate(NodeLost, 0, 6_500, 13_000)).unwrap();
        assert_eq!((outage.cause, outage.from), (NodeLost, at_ms(10_000)));
        assert_eq!(explain(0, estimate(NodePaused, 0, 12_900, 14_000)), None);
    }
}
