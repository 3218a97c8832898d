//! Storage policy: the format of stored batches, and how long history is kept.

use leasehold_format::codec::Format;

use crate::catalog::limits::FixedLimits;

/// How batches are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StorageFormat {
    /// Format of whole batches.
    pub format: Format,
    /// A batch is stored whole if it would be the delta with this number. With 1 there are no deltas.
    pub snapshot_every: u32,
}

impl Default for StorageFormat {
    /// The smallest format, and a snapshot after 63 deltas.
    fn default() -> Self {
        Self {
            format: Format::Columnar,
            snapshot_every: 64,
        }
    }
}

impl StorageFormat {
    /// Returns the format for leases that `format` can't represent, such as those of 9 node ids
    /// under 8 names in `compact-v1`.
    pub fn substitute(self) -> Format {
        match self.format {
            Format::CompactV1 | Format::CompactV1TablesOnly => Format::CompactV2,
            format => format,
        }
    }
}

/// How long history is kept, in milliseconds of cluster time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RetentionConfig {
    /// Batches that a later one has replaced.
    pub batches_ms: u64,
    /// Single size records, before they are merged. They are kept at least as long as their batches.
    pub sizes_ms: u64,
    /// Interval at which expired history is deleted.
    pub cleanup_interval_ms: u64,
}

impl Default for RetentionConfig {
    /// 10 minutes for batches, 1 day for size records.
    fn default() -> Self {
        Self {
            batches_ms: 10 * 60 * 1000,
            sizes_ms: 24 * 60 * 60 * 1000,
            cleanup_interval_ms: FixedLimits::default().cleanup_interval_ms,
        }
    }
}

/// Decides when history expires. Times are milliseconds since the Unix epoch.
#[derive(Debug)]
pub struct Retention {
    /// For how long history is kept.
    pub config: RetentionConfig,
    next_check: u64,
}

/// History that has expired.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExpiredHistory {
    /// The batches that were replaced before this time.
    pub batches: u64,
    /// The size records written before this time are packed.
    pub size_keys: u64,
    /// The size records written before this time are merged.
    pub sizes: Option<u64>,
}

impl Retention {
    /// Starts with nothing expired.
    pub const fn new(config: RetentionConfig) -> Self {
        Self {
            config,
            next_check: 0,
        }
    }

    /// Returns the history that has expired, once in each cleanup interval.
    pub fn take_expired(&mut self, time: u64) -> Option<ExpiredHistory> {
        if time < self.next_check {
            return None;
        }
        let interval_ms = self.config.cleanup_interval_ms;
        self.next_check = time + interval_ms;
        // The revision of a batch is found by its size record, also to delete it at the next check.
        let rows_ms = self.config.batches_ms.saturating_add(interval_ms);
        Some(ExpiredHistory {
            batches: time.saturating_sub(self.config.batches_ms),
            size_keys: time.saturating_sub(rows_ms),
            sizes: time.checked_sub(self.config.sizes_ms.max(rows_ms)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_records_are_kept_longer_than_their_batches() {
        for (sizes_ms, expected) in [(500_000, 500_000), (0, 840_000)] {
            let mut retention = Retention::new(RetentionConfig {
                batches_ms: 100_000,
                sizes_ms,
                cleanup_interval_ms: 60_000,
            });
            let expired = retention.take_expired(1_000_000).unwrap();
            assert_eq!(expired.batches, 900_000);
            assert_eq!(expired.size_keys, 840_000);
            assert_eq!(expired.sizes, Some(expected));
            assert_eq!(retention.take_expired(1_059_999), None);
            assert!(retention.take_expired(1_060_000).is_some());
        }
    }
}
