//! [`OutageLog`]: numbers the outages, and decides which of them to write to the store.
//!
//! The stored log has a version. Each write names the version that it follows, and raises it. So a
//! delayed write changes nothing, and a store that has lost writes has another version than the
//! driver expects. The driver then [reconciles](OutageLog::reconcile) the store with its memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_format::model::time::ClusterTime;

use crate::outages::outage::{MAX_PLANNED_MOVE, OutageProgress, OutageRecord, StepKind};

/// Maximum number of ended outages that wait to be stored. The oldest one is dropped.
const MAX_UNSTORED: usize = 1_024;

/// Number of ended outages that stay in memory after they were stored, in case the store loses
/// them.
const MAX_REMEMBERED: usize = 16;

/// Maximum number of outages in one write. They all stay in memory, in case the store loses it.
const MAX_OUTAGES_PER_WRITE: usize = MAX_REMEMBERED;

/// Maximum number of groups in a write of several outages. It keeps the request small enough for
/// etcd.
const MAX_GROUPS_PER_WRITE: usize = 100_000;

/// The part of the stored outage log that a driver needs in order to continue it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StoredOutages {
    /// The highest number, the latest end and the version.
    pub progress: OutageProgress,
    /// The outages that have not ended.
    pub open: Vec<OutageRecord>,
}

/// A write of outages that have begun, changed or ended.
#[derive(Clone, Debug)]
pub struct OutageWrite {
    /// The version that the stored log must have.
    pub previous_version: u64,
    /// The outages, ascending by number.
    pub records: Vec<Arc<OutageRecord>>,
    /// The new value of `outage/last`, with the version that the log has after this write.
    pub progress: OutageProgress,
}

/// The open outages and the last ended ones, as the store should have them.
#[derive(Debug, Default)]
pub struct OutageLog {
    /// The outages by their number.
    entries: BTreeMap<u64, Entry>,
    /// The highest outage number, the latest end, and the highest version of the log that this
    /// driver has written or read.
    progress: OutageProgress,
    /// The version that the store is expected to have.
    stored_version: u64,
    open_changes: Vec<Arc<OutageRecord>>,
}

#[derive(Debug)]
struct Entry {
    record: Arc<OutageRecord>,
    /// The version whose write has stored the record. `None` if the record must be written.
    stored_in: Option<u64>,
    /// Whether the record was ever stored, even if the store has lost it since.
    was_stored: bool,
}

impl Entry {
    fn has_ended(&self) -> bool {
        self.record.outage.to.is_some()
    }
}

impl OutageLog {
    /// Updates the log with the present state of an outage, and gives the outage a number if it has
    /// none. A planned move of leases is left out until it has taken longer than
    /// [`MAX_PLANNED_MOVE`].
    pub(super) fn put(&mut self, record: &mut OutageRecord, now: ClusterTime) {
        let is_planned = record.is_planned();
        let outage = &mut record.outage;
        if outage.number == 0 {
            if is_planned && outage.duration(now) <= MAX_PLANNED_MOVE {
                return;
            }
            self.progress.number = self.progress.number.saturating_add(1);
            outage.number = self.progress.number;
        }
        let number = outage.number;
        let is_same = |known: &Entry| {
            known.record.outage == record.outage && step_count(&known.record) == step_count(record)
        };
        if self.entries.get(&number).is_some_and(is_same) {
            return;
        }
        let record = Arc::new(record.clone());
        match record.outage.to {
            Some(to) => self.progress.end = self.progress.end.max(to),
            None => self.open_changes.push(record.clone()),
        }
        let entry = Entry {
            record,
            stored_in: None,
            was_stored: false,
        };
        self.entries.insert(number, entry);
        if self.entries.len() > MAX_UNSTORED
            && let Some((&oldest, _)) = self.entries.iter().find(|(_, entry)| entry.has_ended())
        {
            self.entries.remove(&oldest);
        }
    }

    /// Compares the log with the `stored` one, and marks the outages that the store has lost to be
    /// written again. Returns the stored open outages that are not in memory.
    pub(super) fn reconcile(&mut self, stored: StoredOutages) -> Vec<OutageRecord> {
        let StoredOutages { progress, mut open } = stored;
        self.stored_version = progress.version;
        self.progress.version = self.progress.version.max(progress.version);
        self.progress.end = self.progress.end.max(progress.end);
        let numbers = open.iter().map(|record| record.outage.number);
        self.progress.number = numbers.fold(self.progress.number.max(progress.number), u64::max);
        for entry in self.entries.values_mut() {
            entry
                .stored_in
                .take_if(|version| *version > progress.version);
            if !entry.has_ended() {
                self.open_changes.push(entry.record.clone());
            }
        }
        open.retain(|record| !self.entries.contains_key(&record.outage.number));
        open
    }

    /// The outages that have begun or changed since the last call, and have not ended.
    pub fn take_open_changes(&mut self) -> Vec<Arc<OutageRecord>> {
        std::mem::take(&mut self.open_changes)
    }

    /// Returns the next write, with the oldest outages that the store does not have yet, or `None`
    /// if it has all. Call it only while no such write is pending.
    pub fn next_write(&mut self, time: ClusterTime) -> Option<OutageWrite> {
        let unstored = self
            .entries
            .values()
            .filter(|entry| entry.stored_in.is_none());
        let mut records = Vec::new();
        let mut groups = 0;
        for entry in unstored.take(MAX_OUTAGES_PER_WRITE) {
            groups += entry.record.groups.len();
            if groups > MAX_GROUPS_PER_WRITE && !records.is_empty() {
                break;
            }
            records.push(entry.record.clone());
        }
        if records.is_empty() {
            return None;
        }
        self.progress.version = self.progress.version.wrapping_add(1);
        Some(OutageWrite {
            previous_version: self.stored_version,
            records,
            progress: self.progress(time),
        })
    }

    /// Records that a write is stored. Returns the outages whose end it has stored for the first
    /// time.
    pub fn on_stored(&mut self, write: &OutageWrite) -> Vec<Arc<OutageRecord>> {
        self.stored_version = write.progress.version;
        let mut newly_ended = Vec::new();
        for record in &write.records {
            let entry = self.entries.get_mut(&record.outage.number);
            // The outage may have changed during the write.
            let Some(entry) = entry.filter(|entry| Arc::ptr_eq(&entry.record, record)) else {
                continue;
            };
            if entry.has_ended() && !entry.was_stored {
                newly_ended.push(record.clone());
            }
            entry.stored_in = Some(write.progress.version);
            entry.was_stored = true;
            self.forget_oldest_if_full();
        }
        newly_ended
    }

    fn forget_oldest_if_full(&mut self) {
        let ended = self.entries.iter().filter(|(_, entry)| entry.has_ended());
        let stored = ended.filter_map(|(number, entry)| Some((entry.stored_in?, *number)));
        if stored.clone().count() > MAX_REMEMBERED
            && let Some((_, oldest)) = stored.min()
        {
            self.entries.remove(&oldest);
        }
    }

    /// The version that the stored log should have. `None` if no outage is in memory, so that none
    /// could be stored again.
    pub fn expected_version(&self) -> Option<u64> {
        (!self.entries.is_empty()).then_some(self.stored_version)
    }

    /// The value of `outage/last` for a write at this time.
    pub fn progress(&self, time: ClusterTime) -> OutageProgress {
        OutageProgress {
            time,
            ..self.progress
        }
    }
}

/// Counts the steps of the timeline for which an outage record is written again. An accepted offer
/// is left out, because the next batch changes the outage anyway.
fn step_count(record: &OutageRecord) -> usize {
    let steps = record.timeline.iter();
    steps.filter(|step| step.step != StepKind::Accepted).count()
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::ids::{GroupId, GroupKind};

    use super::*;
    use crate::outages::outage::OutageCause;

    /// Acknowledges all writes that the log has to make. Returns the number of each written outage,
    /// and whether its end was stored for the first time.
    fn flush(log: &mut OutageLog) -> Vec<(u64, bool)> {
        let mut written = Vec::new();
        while let Some(write) = log.next_write(at_ms(0)) {
            let newly_ended = log.on_stored(&write);
            for record in &write.records {
                written.push((record.outage.number, newly_ended.contains(record)));
            }
        }
        written
    }

    fn at_ms(millis: u64) -> ClusterTime {
        ClusterTime::from_millis(millis)
    }

    fn ended() -> OutageRecord {
        let mut record = OutageRecord::new(OutageCause::NodeLost);
        record.outage.to = Some(at_ms(5));
        record
    }

    #[test]
    fn planned_move_is_written_once_it_is_late() {
        let mut log = OutageLog::default();
        let mut record = OutageRecord::new(OutageCause::LeaseMoved);
        for (now, writes) in [(1_000, 0), (1_001, 1), (2_000, 0)] {
            log.put(&mut record, at_ms(now));
            assert_eq!(flush(&mut log).len(), writes, "{now}");
        }
    }

    #[test]
    fn outage_that_ends_during_its_write_is_written_again() {
        let mut log = OutageLog::default();
        let mut record = OutageRecord::new(OutageCause::NodeLost);
        log.put(&mut record, at_ms(0));
        let write = log.next_write(at_ms(0)).unwrap();
        record.outage.to = Some(at_ms(5));
        log.put(&mut record, at_ms(5));
        assert!(log.on_stored(&write).is_empty());
        assert_eq!(flush(&mut log), [(1, true)]);
    }

    #[test]
    fn exactly_the_lost_writes_are_repeated() {
        for kept in 0..=3 {
            let mut log = OutageLog::default();
            for _ in 0..3 {
                log.put(&mut ended(), at_ms(5));
                flush(&mut log);
            }
            let mut stored = StoredOutages::default();
            stored.progress.version = kept;
            log.reconcile(stored);
            let lost: Vec<_> = (kept + 1..=3).map(|number| (number, false)).collect();
            assert_eq!(flush(&mut log), lost);
        }
    }

    #[test]
    fn waiting_outages_share_a_write_of_limited_size() {
        for (groups, expected) in [(20, 16), (25_000, 4), (100_001, 1)] {
            let group = |index: i32| {
                GroupId::new(GroupKind::Table, index / 100, i64::from(index % 100)).unwrap()
            };
            let mut record = ended();
            record.groups = Arc::new((0..groups).map(group).collect());
            let mut log = OutageLog::default();
            for _ in 0..20 {
                log.put(&mut record.clone(), at_ms(5));
            }
            assert_eq!(log.next_write(at_ms(5)).unwrap().records.len(), expected);
            assert_eq!(flush(&mut log).len(), 20);
        }
    }

    #[test]
    fn memory_is_bounded_and_keeps_open_outages() {
        let mut log = OutageLog::default();
        log.put(&mut OutageRecord::new(OutageCause::NoReplica), at_ms(0));
        for _ in 0..2 * MAX_UNSTORED {
            log.put(&mut ended(), at_ms(5));
        }
        assert_eq!(flush(&mut log).len(), MAX_UNSTORED);
        assert_eq!(log.entries.len(), MAX_REMEMBERED + 1);
        assert!(log.entries.contains_key(&1));
    }
}
