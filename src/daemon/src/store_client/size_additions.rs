//! The parts of a batch's size record that the driver does not know. The store client collects them
//! in the event loop, and adds them just before the write.
//!
//! The times of commits are stored about once a minute, and above `--speed 25` at least every 10
//! minutes of cluster time. Up to that speed, a commit is also stored with the next batch if it
//! took twice as long as any before it.

use std::sync::Arc;

use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::time::{ClusterTime, MILLISECOND};
use leasehold_metadata::records::request::BatchWrite;
use leasehold_metadata::records::sizes::{
    self, CommitWindow, ComparedFormats, DeltaEstimator, DeltaPosition, MERGED_BUCKET,
    PendingCommits, SizeEstimator, UnrecordedBytes,
};
use leasehold_metadata::records::{SizeRecord, StoredState};
use leasehold_metastorage::store::{Metastorage, Revision};
use parking_lot::Mutex;

use crate::sample_recorder::SampleRecorder;
use crate::store_client::batch_matcher::WriteStats;

/// Collects what the next size records need.
pub(super) struct SizeRecorder {
    samples: SampleRecorder,
    /// Estimating can take long, so it runs on the threads of the calls that write a batch.
    estimators: Arc<Mutex<Estimators>>,
    /// The size record of the latest batch that this process knows.
    last_size_record: Option<LastSizeRecord>,
    /// Whether this process has stored a renewal. Until then, its size records are marked as part
    /// of the start-up.
    has_renewed: bool,
    /// The times of the commits that no stored size record has yet.
    commits: PendingCommits,
    /// The stored bytes that no size record includes yet. The watch counts them.
    unrecorded: Arc<Mutex<UnrecordedBytes>>,
}

impl SizeRecorder {
    /// `leases` are those that were stored at the start. May block.
    pub(super) fn new(
        store: &dyn Metastorage,
        leases: Option<(&StoredState, &Arc<LeaseUpdate>)>,
        samples: SampleRecorder,
        unrecorded: Arc<Mutex<UnrecordedBytes>>,
    ) -> Self {
        Self {
            samples,
            estimators: Arc::default(),
            last_size_record: leases
                .and_then(|(state, update)| LastSizeRecord::read(store, state, update.time.time())),
            has_renewed: false,
            commits: PendingCommits::default(),
            unrecorded,
        }
    }

    /// What to add to the size record of `write`. `is_near_end` says that it may be the last batch
    /// of this process.
    pub(super) fn additions_for(
        &mut self,
        write: &BatchWrite,
        snapshot_every: u32,
        is_near_end: bool,
    ) -> SizeRecordAdditions {
        let times = self.samples.times_for(write);
        // A size record that equals the one before it takes almost no space in a pack. So the times
        // of commits go into one that differs anyway: one with a sample, or the first of a pack.
        let pack_of = |time: ClusterTime| time.floor_to(MERGED_BUCKET);
        let begins_pack = self.commits.oldest().map(pack_of) < Some(pack_of(write.time.time()));
        // In real time, the slowest commit is stored at once, because the process can be stopped
        // long before the next sample. A fast simulation must store the same bytes on any machine.
        let has_peak = self.samples.is_in_real_time() && self.commits.has_new_peak();
        let are_commits_due = times.is_some() || begins_pack || is_near_end || has_peak;
        let previous = self.last_size_record;
        SizeRecordAdditions {
            estimators: Arc::clone(&self.estimators),
            previous_position: previous.and_then(|last| last.position_before(write)),
            snapshot_every,
            times,
            commits: are_commits_due.then(|| self.commits.windows()),
            unrecorded_bytes: self.unrecorded.lock().for_write(write),
            is_startup: !self.has_renewed,
        }
    }

    /// Notes a batch that this process has stored.
    pub(super) fn on_written(&mut self, write: &WriteStats) {
        self.has_renewed |= write.is_renewal;
        self.on_size_record(&write.row);
        self.commits.remove(write.row.commits());
        self.commits.add(write.row.time, write.store_time);
    }

    /// Notes the size record of the latest batch, which any process may have stored.
    pub(super) fn on_size_record(&mut self, row: &SizeRecord) {
        self.last_size_record = Some(LastSizeRecord::of(row));
    }
}

/// Estimates the size of each batch in the formats and in the layout that are not stored.
#[derive(Default)]
struct Estimators {
    formats: SizeEstimator,
    deltas: DeltaEstimator,
}

/// What the next write needs of the last size record, in case another process has written that.
#[derive(Clone, Copy)]
struct LastSizeRecord {
    revision: Revision,
    position: Option<DeltaPosition>,
}

impl LastSizeRecord {
    const fn of(size_record: &SizeRecord) -> Self {
        Self {
            revision: size_record.revision,
            position: size_record.delta_position(),
        }
    }

    /// Reads the size record of `state`, whose last batch is not later than `time`. `None` after a
    /// delta, whose position is the stored one. A failure gives `None` too, because it only moves
    /// the estimated snapshots. May block.
    fn read(store: &dyn Metastorage, state: &StoredState, time: ClusterTime) -> Option<Self> {
        if state.delta_log.delta_index() > 0 {
            return None;
        }
        let size_record = sizes::read_last(store, time + MILLISECOND).ok()??;
        Some(Self::of(&size_record))
    }

    /// The position of the batch that `write` follows, if this is its size record.
    fn position_before(self, write: &BatchWrite) -> Option<DeltaPosition> {
        self.position
            .filter(|_| self.revision == write.previous_revision)
    }
}

/// What is added to the size record of one write.
pub(super) struct SizeRecordAdditions {
    estimators: Arc<Mutex<Estimators>>,
    previous_position: Option<DeltaPosition>,
    snapshot_every: u32,
    times: Option<ComparedFormats>,
    commits: Option<Vec<CommitWindow>>,
    unrecorded_bytes: u64,
    is_startup: bool,
}

impl SizeRecordAdditions {
    /// Completes the size record of a write. After many changes, this encodes the whole batch in
    /// two formats.
    pub(super) fn add_to(self, row: &mut SizeRecord, write: &BatchWrite) {
        let mut estimators = self.estimators.lock();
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
