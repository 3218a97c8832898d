//! [`RecentPeak`]: the size of the largest recent batch, for an alert before a batch no longer fits
//! into a request. Prometheus reads the size of the latest batch too rarely to see a short peak.

use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::records::SizeRecord;
use leasehold_metadata::records::sizes::MERGED_BUCKET;

/// The largest batches of the present and of the previous 10 minutes.
#[derive(Debug, Default)]
pub(crate) struct RecentPeak {
    /// The start of the present 10 minutes.
    period: ClusterTime,
    present_bytes: u64,
    previous_bytes: u64,
    /// The size of the latest whole batch. It counts however old it is, because a cluster with
    /// deltas can go for days without a snapshot, and the next one must fit too.
    whole_bytes: u64,
}

impl RecentPeak {
    /// Adds the newest batch, and returns the size of the peak in bytes.
    pub(crate) fn add(&mut self, row: &SizeRecord) -> u64 {
        let period = row.time.floor_to(MERGED_BUCKET);
        if period > self.period {
            self.period = period;
            self.previous_bytes = std::mem::take(&mut self.present_bytes);
        }
        self.present_bytes = self.present_bytes.max(row.record_bytes);
        if !row.is_delta() {
            self.whole_bytes = row.record_bytes;
        }
        self.present_bytes
            .max(self.previous_bytes)
            .max(self.whole_bytes)
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::codec::Format;
    use leasehold_format::model::hlc::HybridTimestamp;
    use leasehold_metadata::records::request::{RecordKind, WriteCause};

    use super::*;

    #[test]
    fn peak_lasts_for_ten_minutes_and_a_snapshot_until_the_next() {
        let mut peak = RecentPeak::default();
        let mut add = |minute: u64, kind, bytes| {
            let time = HybridTimestamp::new(minute * 60_000, 0).unwrap();
            let kind = (kind, Format::Columnar);
            peak.add(&SizeRecord::new(
                time,
                WriteCause::default(),
                kind,
                1,
                bytes,
                1,
            ))
        };
        assert_eq!(add(1, RecordKind::Snapshot, 500), 500);
        assert_eq!(add(9, RecordKind::Delta, 900), 900);
        assert_eq!(add(19, RecordKind::Delta, 20), 900);
        assert_eq!(add(20, RecordKind::Delta, 20), 500);
        assert_eq!(add(30, RecordKind::Snapshot, 300), 300);
    }
}
