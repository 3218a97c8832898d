//! [`DumpOutages`]: finds the outages in the batches of a dump.
//!
//! The time of a batch in a dump is taken before its replication, so it does not show when the
//! batch was stored. But at each tick during a pending write, Ignite's driver sends another one,
//! which fails. So a batch was stored no earlier than the last of the failed invokes that follow it
//! at each tick.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::time::ClusterTime;
use leasehold_format::model::topology::Assignments;
use leasehold_metadata::catalog::limits::FixedLimits;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::outages::{DriverState, GroupState, Groups, OutageDetector, OutageRecord};
use leasehold_metadata::records::outages;
use leasehold_metastorage::store::{Metastorage, StoreError};

/// The outages of a dump.
pub(crate) struct DumpOutages {
    detector: OutageDetector,
    timings: Timings,
    /// The last batch. The detector gets it when no further failed invoke can follow.
    last: Option<LastBatch>,
    /// The batch before the last one.
    previous: Option<BatchTimes>,
    /// Whether batches may be missing after the last one.
    has_gap: bool,
    /// Number of times that leases expired where batches may be missing.
    pub unknown_periods: u64,
    /// The groups whose assignment was deleted.
    pub dropped: GroupSet,
    records: BTreeMap<u64, Arc<OutageRecord>>,
}

/// When a batch was written, and when it was stored.
#[derive(Clone, Copy, Debug)]
struct BatchTimes {
    written_at: ClusterTime,
    stored_at: ClusterTime,
}

struct LastBatch {
    batch: LeaseBatch,
    written_at: ClusterTime,
    stored_at: ClusterTime,
    follows_gap: bool,
}

impl DumpOutages {
    pub(crate) fn new() -> Self {
        Self {
            detector: OutageDetector::for_dump(),
            timings: Timings::default(),
            last: None,
            previous: None,
            has_gap: false,
            unknown_periods: 0,
            dropped: GroupSet::default(),
            records: BTreeMap::new(),
        }
    }

    /// Sets the timings that the dump has shown so far.
    pub(crate) fn set_timings(&mut self, timings: Timings) {
        self.timings = timings;
        self.detector.evidence.timings = timings;
    }

    /// Records that revisions are missing, or that a line is damaged.
    pub(crate) fn add_gap(&mut self) {
        self.has_gap = true;
    }

    /// Records a revision that has changed nothing.
    pub(crate) fn add_failed_invoke(&mut self, time: ClusterTime) {
        let max_distance = 3 * self.timings.tick / 2;
        if let Some(last) = &mut self.last
            && time <= last.stored_at + max_distance
        {
            last.stored_at = last.stored_at.max(time);
        }
    }

    pub(crate) fn add_batch(
        &mut self,
        batch: LeaseBatch,
        written_at: ClusterTime,
        assignments: &Assignments,
    ) {
        self.complete_last(assignments);
        self.last = Some(LastBatch {
            batch,
            written_at,
            stored_at: written_at,
            follows_gap: std::mem::take(&mut self.has_gap),
        });
    }

    fn complete_last(&mut self, assignments: &Assignments) {
        let Some(last) = self.last.take() else { return };
        let batch = &last.batch;
        let written_at = last.written_at;
        let timings = &self.timings;
        let previous = self.previous.replace(BatchTimes {
            written_at,
            stored_at: last.stored_at,
        });
        let Some(previous) = previous else {
            return self.detector.load(batch, Some(written_at), written_at);
        };
        let is_late = written_at + timings.max_skew > previous.written_at + timings.lease_interval;
        if last.follows_gap && is_late {
            self.unknown_periods += 1;
            self.detector.load(batch, Some(written_at), written_at);
        }
        let due = previous
            .stored_at
            .max(previous.written_at + timings.renewal_interval());
        self.detector
            .evidence
            .record_state(DriverState::Inactive, due.min(written_at));
        self.detector
            .evidence
            .record_state(DriverState::WaitsForStore, written_at);
        self.detector
            .evidence
            .record_state(DriverState::Working, last.stored_at);
        // Ignite removes a lease only when its group is dropped. It keeps an expired one while no
        // replica is up.
        let state = &|group| match batch.get(group) {
            Some(row) if !self.dropped.contains(&group) => {
                let expiration = row.expiration(batch.common_expiration()).time();
                if !row.is_accepted() {
                    GroupState::Offered
                } else if expiration + timings.max_skew < written_at {
                    GroupState::WithoutReplica
                } else {
                    GroupState::Other
                }
            }
            _ => GroupState::Dropped,
        };
        let groups = Groups { assignments, state };
        self.detector
            .on_batch(batch, written_at, last.stored_at, groups);
        self.detector.log.take_open_changes();
        while let Some(write) = self.detector.log.next_write(written_at) {
            self.detector.log.on_stored(&write);
            for record in write.records {
                self.records.insert(record.outage.number, record);
            }
            while self.records.len() > FixedLimits::default().kept_outages {
                self.records.pop_first();
            }
        }
    }

    /// Stores the outages. Returns their number.
    pub(crate) fn finish(
        &mut self,
        store: &dyn Metastorage,
        assignments: &Assignments,
    ) -> Result<u64, StoreError> {
        self.complete_last(assignments);
        let records: Vec<_> = std::mem::take(&mut self.records).into_values().collect();
        let progress = self.detector.log.progress(
            self.previous
                .map_or(ClusterTime::ZERO, |previous| previous.written_at),
        );
        outages::write_all(store, &records, progress)?;
        Ok(progress.number)
    }
}
