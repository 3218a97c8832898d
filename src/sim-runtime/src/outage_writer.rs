//! Stores the outages that the simulator measures during `leasehold run`, so that `leasehold
//! outages` can list them later. `SimulatedCluster` passes each changed outage to the
//! [`OutageWriter`], and lets it write before the event loop carries out the outputs of a step.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::outages::{OutageProgress, OutageRecord};
use leasehold_metadata::records::outages::{self, PRUNE_EVERY};
use leasehold_metastorage::store::{Metastorage, StoreError};

/// While an outage lasts, the present cluster time is stored again at intervals of the outage's
/// duration divided by this number. So a long outage needs few writes.
const STORE_AGAIN_DIVISOR: u32 = 64;

/// The shortest cluster time between two writes, unless an outage begins or ends.
const MIN_STORE_AGAIN: Duration = Duration::from_secs(1);

/// Keeps the stored outage log up to date. Only cluster time decides when it writes, so that a run
/// at full speed always stores the same bytes.
#[derive(Debug)]
pub(crate) struct OutageWriter {
    /// The highest number and the latest end of all outages, and the cluster time of the last
    /// attempt to write. It is stored with each write.
    progress: OutageProgress,
    /// The outages whose latest state the store lacks, by number.
    unstored: BTreeMap<u64, Arc<OutageRecord>>,
    /// Whether an outage has begun or ended since the last attempt to write.
    is_urgent: bool,
    /// The highest number of an outage when old ones were last deleted.
    pruned_at: u64,
}

impl OutageWriter {
    /// A writer that continues a stored log.
    pub(crate) fn new(progress: OutageProgress) -> Self {
        Self {
            progress,
            unstored: BTreeMap::new(),
            is_urgent: false,
            pruned_at: progress.number - progress.number % PRUNE_EVERY,
        }
    }

    /// Takes an outage that has begun, changed or ended.
    pub(crate) fn add(&mut self, record: Arc<OutageRecord>) {
        let outage = &record.outage;
        self.is_urgent |= outage.number > self.progress.number || outage.to.is_some();
        self.progress.number = self.progress.number.max(outage.number);
        self.progress.end = self.progress.end.max(outage.to.unwrap_or_default());
        self.unstored.insert(outage.number, record);
    }

    /// Number of outages whose latest state the store lacks.
    pub(crate) fn unstored_count(&self) -> u64 {
        self.unstored.len() as u64
    }

    /// Writes the changed outages and the present cluster time, if a write is due. `open_since` is
    /// the start of the oldest outage that is going on. At most `kept` ended outages are kept. May
    /// block.
    ///
    /// The time must be stored here because an outage can keep all batches from being stored. The
    /// next run would then continue at the time of the last batch, and make the outage shorter than
    /// it was shown.
    pub(crate) fn write_if_due(
        &mut self,
        store: &dyn Metastorage,
        now: ClusterTime,
        open_since: Option<ClusterTime>,
        has_stopped: bool,
        kept: usize,
    ) -> Result<(), StoreError> {
        if self.unstored.is_empty() && open_since.is_none() {
            return Ok(());
        }
        let duration = now - open_since.unwrap_or(now);
        let interval = (duration / STORE_AGAIN_DIVISOR).max(MIN_STORE_AGAIN);
        if !self.is_urgent && !has_stopped && now < self.progress.time + interval {
            return Ok(());
        }
        self.is_urgent = false;
        self.progress.time = now;
        let records: Vec<_> = self.unstored.values().cloned().collect();
        outages::overwrite(store, &records, self.progress)?;
        self.unstored.clear();
        if self.progress.number - self.pruned_at >= PRUNE_EVERY {
            outages::prune(store, kept)?;
            self.pruned_at = self.progress.number;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use leasehold_metadata::outages::OutageCause;
    use leasehold_metadata::records::outages::OutageFilter;
    use leasehold_metastorage::memory::MemoryStore;
    use leasehold_metastorage::mvcc::Limits;

    use super::*;

    fn ended(number: u64) -> Arc<OutageRecord> {
        let mut record = OutageRecord::new(OutageCause::NodeLost);
        record.outage.number = number;
        record.outage.to = Some(ClusterTime::from_millis(5));
        Arc::new(record)
    }

    fn stored_count(store: &MemoryStore) -> usize {
        let list = outages::list(store, &OutageFilter::default(), &[]).unwrap();
        list.outages.len()
    }

    #[test]
    fn outage_that_the_store_has_refused_is_written_later() {
        let refusing = MemoryStore::with_limits(Limits {
            max_operations: 1,
            ..Limits::default()
        });
        let now = ClusterTime::from_millis(5);
        let mut writer = OutageWriter::new(OutageProgress::default());
        writer.add(ended(1));
        assert!(
            writer
                .write_if_due(&refusing, now, None, false, 10)
                .is_err()
        );
        assert_eq!(writer.unstored_count(), 1);

        let store = MemoryStore::new();
        let later = now + MIN_STORE_AGAIN;
        writer.write_if_due(&store, later, None, false, 10).unwrap();
        assert_eq!((writer.unstored_count(), stored_count(&store)), (0, 1));
    }

    #[test]
    fn old_outages_are_deleted() {
        let store = MemoryStore::new();
        let now = ClusterTime::from_millis(5);
        let mut writer = OutageWriter::new(OutageProgress::default());
        for number in 1..=2 * PRUNE_EVERY {
            writer.add(ended(number));
            writer.write_if_due(&store, now, None, false, 10).unwrap();
        }
        assert_eq!(stored_count(&store), 10);
    }
}
