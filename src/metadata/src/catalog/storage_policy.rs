//! Storage policy: the format of stored batches, and how long history is kept.

use std::time::Duration;

use leasehold_format::codec::Format;
use leasehold_format::model::time::ClusterTime;

use crate::catalog::limits::FixedLimits;

/// How batches are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StorageFormat {
    /// Format of whole batches.
    pub format: Format,
    /// Number of batches from one snapshot to the next: the batch that would be the delta with
    /// this number is stored whole. With 1 there are no deltas.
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

/// Whether a batch with this number of `leases` is stored as a snapshot in the layout `delta`. As a
/// delta it would get the number `index`, and the deltas would then have `changed` leases in all.
///
/// A reader must apply all deltas since the last snapshot. So a new snapshot is due when there are
/// `snapshot_every` of them, or when they have changed more leases than the batch has. A delta that
/// only renews takes the place of the previous such delta, so renewals don't add up.
pub fn is_snapshot_due(snapshot_every: u32, index: u64, changed: usize, leases: usize) -> bool {
    index >= snapshot_every.into() || changed > leases
}

/// How long history is kept, in cluster time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RetentionConfig {
    /// How long a batch stays readable after a later one has replaced it.
    pub batches: Duration,
    /// How long individual size records are kept before only their sums remain. They are kept at
    /// least as long as their batches.
    pub sizes: Duration,
    /// Interval at which expired history is deleted.
    pub cleanup_interval: Duration,
}

impl Default for RetentionConfig {
    /// 10 minutes for batches, 1 day for size records.
    fn default() -> Self {
        Self {
            batches: Duration::from_secs(10 * 60),
            sizes: Duration::from_secs(24 * 60 * 60),
            cleanup_interval: FixedLimits::default().cleanup_interval,
        }
    }
}

/// Decides when history expires.
#[derive(Debug)]
pub struct Retention {
    /// For how long history is kept.
    pub config: RetentionConfig,
    next_check: ClusterTime,
}

/// History that has expired.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExpiredHistory {
    /// The batches that were replaced before this time can be compacted.
    pub batches: ClusterTime,
    /// The size records written before this time lose their own keys, and are packed into larger
    /// values.
    pub size_keys: ClusterTime,
    /// The size records written before this time are replaced by their sums. `None` if none can be
    /// that old.
    pub sizes: Option<ClusterTime>,
}

impl Retention {
    /// Starts with nothing expired.
    pub const fn new(config: RetentionConfig) -> Self {
        Self {
            config,
            next_check: ClusterTime::ZERO,
        }
    }

    /// Returns the history that has expired, once in each cleanup interval.
    pub fn take_expired(&mut self, time: ClusterTime) -> Option<ExpiredHistory> {
        if time < self.next_check {
            return None;
        }
        let interval = self.config.cleanup_interval;
        self.next_check = time + interval;
        // A size record must keep its key for one interval longer than its batch is kept, because
        // the next check uses it to find the revision to compact.
        let size_keys_kept_for = self.config.batches.saturating_add(interval);
        let sizes = self.config.sizes.max(size_keys_kept_for);
        Some(ExpiredHistory {
            batches: time - self.config.batches,
            size_keys: time - size_keys_kept_for,
            sizes: (time - ClusterTime::ZERO >= sizes).then(|| time - sizes),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_records_are_kept_longer_than_their_batches() {
        let at_ms = ClusterTime::from_millis;
        for (sizes, expected) in [
            (Duration::from_secs(500), at_ms(500_000)),
            (Duration::ZERO, at_ms(840_000)),
        ] {
            let mut retention = Retention::new(RetentionConfig {
                batches: Duration::from_secs(100),
                sizes,
                cleanup_interval: Duration::from_secs(60),
            });
            let expired = retention.take_expired(at_ms(1_000_000)).unwrap();
            assert_eq!(expired.batches, at_ms(900_000));
            assert_eq!(expired.size_keys, at_ms(840_000));
            assert_eq!(expired.sizes, Some(expected));
            assert_eq!(retention.take_expired(at_ms(1_059_999)), None);
            assert!(retention.take_expired(at_ms(1_060_000)).is_some());
        }
    }
}
