//! A batch of this process is reported twice: by the reply to its write, which has its size and
//! timing, and by the watch, which has its leases. [`BatchMatcher`] matches the two by revision.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::records::SizeRecord;
use leasehold_metastorage::store::Revision;

/// Size and timing of a batch write.
#[derive(Debug)]
pub(crate) struct WriteStats {
    /// The size record. Its revision is 0 if the batch was not stored.
    pub row: SizeRecord,
    /// Whether the batch is a renewal.
    pub is_renewal: bool,
    /// How long encoding took; zero if another process wrote the batch.
    pub encode_time: Duration,
    /// How long the store took; zero if another process wrote the batch.
    pub store_time: Duration,
    /// Whether `store_time` includes a delay of a simulated store.
    pub has_simulated_delay: bool,
    /// When the reply arrived. `None` if another process wrote the
    /// batch, or the reply was lost.
    pub stored_at: Option<ReplyTime>,
}

/// The time at which a reply of the store arrived, in real time and in cluster time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplyTime {
    pub real: Instant,
    pub cluster: ClusterTime,
}

impl WriteStats {
    /// Adds the cluster time by which a simulation has delayed the write.
    pub(crate) fn add_simulated_delay(&mut self, delay: Duration) {
        self.store_time += delay;
        self.has_simulated_delay |= !delay.is_zero();
    }

    pub(crate) fn is_stored(&self) -> bool {
        self.row.revision > 0
    }
}

/// A batch from the watch.
#[derive(Debug)]
pub(crate) struct ReceivedBatch {
    pub update: Arc<LeaseUpdate>,
    /// The batch that the watch delivered before this one, or that was stored at the start.
    pub previous: Option<Arc<LeaseUpdate>>,
    /// When the watch delivered it.
    pub time: ClusterTime,
}

/// A batch from the watch, with the size and timing of its write.
pub(crate) type StoredBatch = (WriteStats, ReceivedBatch);

/// Returns each batch once, when both its write and its event of the watch have arrived, in either
/// order.
pub(super) struct BatchMatcher {
    /// The latest batch from the watch.
    latest_batch: Option<Arc<LeaseUpdate>>,
    /// Batches that this process has stored and that the watch has not delivered yet.
    unmatched_writes: BTreeMap<Revision, WriteStats>,
    /// Batches from the watch whose [`WriteStats`] are not known yet.
    unmatched_batches: BTreeMap<Revision, ReceivedBatch>,
}

impl BatchMatcher {
    /// `latest_batch` is the batch that was stored at the start.
    pub(super) const fn new(latest_batch: Option<Arc<LeaseUpdate>>) -> Self {
        Self {
            latest_batch,
            unmatched_writes: BTreeMap::new(),
            unmatched_batches: BTreeMap::new(),
        }
    }

    /// Takes a write that this process has stored.
    pub(super) fn on_write(&mut self, write: WriteStats) -> Option<StoredBatch> {
        let revision = write.row.revision;
        if let Some(batch) = self.unmatched_batches.remove(&revision) {
            return Some((write, batch));
        }
        self.unmatched_writes.insert(revision, write);
        None
    }

    /// Takes a batch that the watch has delivered at `time`.
    pub(super) fn on_batch(
        &mut self,
        update: &Arc<LeaseUpdate>,
        time: ClusterTime,
    ) -> Option<StoredBatch> {
        let batch = ReceivedBatch {
            update: update.clone(),
            previous: self.latest_batch.replace(update.clone()),
            time,
        };
        // The watch delivers revisions in order. If an earlier write is still unmatched, the watch
        // has skipped it and will never deliver it, so forget it.
        self.unmatched_writes
            .retain(|revision, _| *revision >= update.revision);
        if let Some(write) = self.unmatched_writes.remove(&update.revision) {
            return Some((write, batch));
        }
        self.unmatched_batches.insert(update.revision, batch);
        None
    }

    /// Takes the stored size record of a batch whose write this process does not know. Without a
    /// size record, the batch is dropped.
    pub(super) fn on_size_record(
        &mut self,
        revision: Revision,
        row: Option<Box<SizeRecord>>,
    ) -> Option<StoredBatch> {
        let batch = self.unmatched_batches.remove(&revision)?;
        let row = *row?;
        let write = WriteStats {
            is_renewal: row.is_renewal(),
            row,
            encode_time: Duration::ZERO,
            store_time: Duration::ZERO,
            has_simulated_delay: false,
            stored_at: None,
        };
        Some((write, batch))
    }

    /// The batches from the watch whose write is not known yet.
    pub(super) fn unmatched(&self) -> Vec<Arc<LeaseUpdate>> {
        let batches = self.unmatched_batches.values();
        batches.map(|batch| batch.update.clone()).collect()
    }
}
