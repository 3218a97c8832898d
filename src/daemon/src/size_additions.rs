//! The parts of a batch's size record that the driver does not know. The store client collects them
//! in the event loop, and adds them just before the write.

use std::sync::{Arc, Mutex, PoisonError};

use leasehold_format::model::time::{ClusterTime, MILLISECOND};
use leasehold_metadata::records::request::BatchWrite;
use leasehold_metadata::records::sizes::{
    self, CommitWindow, ComparedFormats, DeltaEstimator, DeltaPosition, SizeEstimator,
};
use leasehold_metadata::records::{SizeRecord, StoredState};
use leasehold_metastorage::store::{Metastorage, Revision};

/// Estimates the size of each batch in the formats and in the layout that are not stored.
#[derive(Default)]
pub(crate) struct Estimators {
    formats: SizeEstimator,
    deltas: DeltaEstimator,
}

/// What the next write needs of the last size record, in case another process has written that.
#[derive(Clone, Copy)]
pub(crate) struct LastSizeRecord {
    revision: Revision,
    position: Option<DeltaPosition>,
}

impl LastSizeRecord {
    pub(crate) const fn of(size_record: &SizeRecord) -> Self {
        Self {
            revision: size_record.revision,
            position: size_record.delta_position(),
        }
    }

    /// Reads the size record of `state`, whose last batch is not later than `time`. `None` after a
    /// delta, whose position is the stored one. A failure gives `None` too, because it only moves
    /// the estimated snapshots. May block.
    pub(crate) fn read(
        store: &dyn Metastorage,
        state: &StoredState,
        time: ClusterTime,
    ) -> Option<Self> {
        if state.delta_log.delta_index() > 0 {
            return None;
        }
        let size_record = sizes::read_last(store, time + MILLISECOND).ok()??;
        Some(Self::of(&size_record))
    }

    /// The position of the batch that `write` follows, if this is its size record.
    pub(crate) fn position_before(self, write: &BatchWrite) -> Option<DeltaPosition> {
        self.position
            .filter(|_| self.revision == write.previous_revision)
    }
}

/// What is added to the size record of one write.
pub(crate) struct SizeRecordAdditions {
    pub estimators: Arc<Mutex<Estimators>>,
    pub previous_position: Option<DeltaPosition>,
    pub snapshot_every: u32,
    pub times: Option<ComparedFormats>,
    pub commits: Option<Vec<CommitWindow>>,
    pub unrecorded_bytes: u64,
    pub is_startup: bool,
}

impl SizeRecordAdditions {
    /// Completes the size record of a write. After many changes, this encodes the whole batch in
    /// two formats.
    pub(crate) fn add_to(self, row: &mut SizeRecord, write: &BatchWrite) {
        let mut estimators = self
            .estimators
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let Estimators { formats, deltas } = &mut *estimators;
        // This is the first batch of an epoch. Another driver may have stored batches that the
        // estimator has not seen, so it must start afresh.
        if write.previous_time.is_none() {
            formats.reset();
        }
        let mut figures = formats.estimate(&write.batch, write.cause.changed());
        if let Some(times) = self.times {
            figures.set_times(times);
        }
        row.set_formats(figures);
        if let Some(position) = deltas.estimate(write, self.previous_position, self.snapshot_every)
        {
            row.set_delta_position(position);
        }
        if let Some(commits) = self.commits {
            row.set_commits(commits);
        }
        row.add_bookkeeping(self.unrecorded_bytes);
        row.is_startup = self.is_startup;
    }
}
