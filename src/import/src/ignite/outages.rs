//! Finds the outages in a dump of Ignite's metastorage, by feeding its batches to the outage
//! detector that a real driver uses.
//!
//! The detector must know when each batch was stored, but a dump only has the time at which it was
//! written, before its replication. Failed conditional writes (*invokes*) give a hint: while a
//! write is pending, Ignite's driver sends another one at each tick, which fails. So if failed
//! invokes follow a batch at each tick, the batch was not stored before the last of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::time::ClusterTime;
use leasehold_format::model::topology::Assignments;
use leasehold_metadata::catalog::limits::FixedLimits;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::outages::{
    DriverActivity, GroupState, Groups, OutageDetector, OutageRecord,
};
use leasehold_metadata::records::outages;
use leasehold_metastorage::store::{Metastorage, StoreError};

/// Collects the outages of a dump while the importer reads it.
pub(crate) struct DumpOutages {
    detector: OutageDetector,
    timings: Timings,
    /// The newest batch. It is passed to the detector only at the next batch or at the end of the
    /// dump, because failed writes that follow it can still show that it was stored later.
    last: Option<LastBatch>,
    /// The times of the batch that the detector has got last.
    previous: Option<BatchTimes>,
    /// Whether the dump has skipped revisions or had damaged lines since the newest batch, so that
    /// batches may be missing.
    has_missing_lines: bool,
    /// How often the leases seem to have expired in a part of the dump that lacks lines. These
    /// periods are not listed as outages, because the renewals may just be missing from the dump.
    pub unknown_periods: u64,
    /// The partitions whose list of replicas Ignite has deleted. They count as dropped, even if
    /// they still have a lease.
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
    times: BatchTimes,
    follows_missing_lines: bool,
}

impl DumpOutages {
    pub(crate) fn new() -> Self {
        Self {
            detector: OutageDetector::for_dump(),
            timings: Timings::default(),
            last: None,
            previous: None,
            has_missing_lines: false,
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
    pub(crate) fn mark_missing_lines(&mut self) {
        self.has_missing_lines = true;
    }

    /// Records a conditional write that has failed at `time`. If it follows the newest batch, or
    /// the previous such failure, within about a tick, that batch was still pending, so its
    /// `stored_at` moves forward.
    pub(crate) fn add_failed_invoke(&mut self, time: ClusterTime) {
        let max_distance = 3 * self.timings.tick / 2;
        if let Some(last) = &mut self.last
            && time <= last.times.stored_at + max_distance
        {
            last.times.stored_at = last.times.stored_at.max(time);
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
            times: BatchTimes {
                written_at,
                stored_at: written_at,
            },
            follows_missing_lines: std::mem::take(&mut self.has_missing_lines),
        });
    }

    fn complete_last(&mut self, assignments: &Assignments) {
        let Some(last) = self.last.take() else { return };
        let batch = &last.batch;
        let (written_at, stored_at) = (last.times.written_at, last.times.stored_at);
        let timings = &self.timings;
        let Some(previous) = self.previous.replace(last.times) else {
            return self.detector.load(batch, Some(written_at), written_at);
        };
        let is_late = written_at + timings.max_skew > previous.written_at + timings.lease_interval;
        // The batch seems late, but the dump lacks lines before it, and these may have had
        // renewals. So the detector starts afresh from this batch instead of recording an outage.
        if last.follows_missing_lines && is_late {
            self.unknown_periods += 1;
            self.detector.load(batch, Some(written_at), written_at);
        }
        let due = previous
            .stored_at
            .max(previous.written_at + timings.renewal_interval());
        let evidence = &mut self.detector.evidence;
        evidence.record_state(DriverActivity::Inactive, due.min(written_at));
        evidence.record_state(DriverActivity::WaitsForStore, written_at);
        evidence.record_state(DriverActivity::Working, stored_at);
        // Ignite removes a lease only when its partition is dropped, and keeps an expired lease
        // while no replica is up. So an expired lease in the batch means that the partition has no
        // replica.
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
        self.detector.on_batch(batch, written_at, stored_at, groups);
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
