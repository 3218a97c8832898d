//! Storage policy: the format of stored batches, and how long history is kept.
//!
//! Nodes and standby drivers report what their releases can read. The driver stores batches in the
//! newest format that all of them can read, up to the preferred one. If an older node joins, the
//! driver stores the leases in an older format first and offers leases to that node then. etcd
//! chooses its cluster version in the same way: it is the lowest version of all members.

use std::collections::VecDeque;

use crate::codec::Format;
use crate::metastorage::store::Revision;
use crate::model::hlc::HybridTimestamp;
use crate::model::topology::ReaderVersion;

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
    /// Returns the newest storage format up to this one that a reader can read.
    #[must_use]
    pub fn for_reader(self, reader: ReaderVersion) -> Self {
        if reader >= ReaderVersion::Deltas {
            return self;
        }
        let format = match reader {
            _ if required_version_for(self.format) <= reader => self.format,
            ReaderVersion::CompactV1 => Format::CompactV1,
            _ => Format::CompactV2,
        };
        Self {
            format,
            snapshot_every: 1,
        }
    }

    /// Returns the format for leases that `format` can't represent, such as those of 9 node ids
    /// under 8 names in `compact-v1`.
    pub fn substitute(self, reader: ReaderVersion) -> Format {
        match self.format {
            Format::CompactV1 | Format::CompactV1TablesOnly
                if reader >= ReaderVersion::CompactV2 =>
            {
                Format::CompactV2
            }
            Format::CompactV1 | Format::CompactV1TablesOnly => Format::Naive,
            format => format,
        }
    }
}

/// Returns what a reader must support to read a whole batch in this format.
pub fn required_version_for(format: Format) -> ReaderVersion {
    match format {
        Format::Naive | Format::CompactV1TablesOnly | Format::CompactV1 => ReaderVersion::CompactV1,
        Format::CompactV2 => ReaderVersion::CompactV2,
        Format::Columnar => ReaderVersion::Columnar,
    }
}

/// How long history is kept, in milliseconds of cluster time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RetentionConfig {
    /// Batches that a later one has replaced.
    pub batches_ms: u64,
    /// Size rows.
    pub sizes_ms: u64,
}

impl Default for RetentionConfig {
    /// 10 minutes for batches, 30 days for size rows.
    fn default() -> Self {
        Self {
            batches_ms: 10 * 60 * 1000,
            sizes_ms: 30 * 24 * 60 * 60 * 1000,
        }
    }
}

/// Interval at which expired history is deleted, milliseconds.
const CHECK_INTERVAL_MS: u64 = 30_000;

/// Finds expired history. It remembers the time of some revisions, about 64 for the retention time.
#[derive(Debug)]
pub(crate) struct Retention {
    config: RetentionConfig,
    /// Time and revision of some stored batches, ascending.
    marks: VecDeque<(u64, Revision)>,
    next_check: u64,
}

/// History that can be deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ExpiredHistory {
    /// All batches up to this revision.
    pub batches: Option<Revision>,
    /// All size rows written before this time.
    pub sizes: Option<HybridTimestamp>,
}

impl Retention {
    /// Batches stored before this call are kept until a full retention time has passed.
    pub fn new(config: RetentionConfig) -> Self {
        Self {
            config,
            marks: VecDeque::new(),
            next_check: 0,
        }
    }

    /// Records a stored batch.
    pub fn record_batch(&mut self, time: HybridTimestamp, revision: Revision) {
        let spacing = (self.config.batches_ms / 64).min(CHECK_INTERVAL_MS);
        let time = time.physical();
        if (self.marks.back()).is_none_or(|(last, _)| time >= last + spacing) {
            self.marks.push_back((time, revision));
        }
    }

    /// Returns the history that has expired, once every 30 seconds.
    pub fn take_expired(&mut self, time: HybridTimestamp) -> Option<ExpiredHistory> {
        let time = time.physical();
        if time < self.next_check {
            return None;
        }
        self.next_check = time + CHECK_INTERVAL_MS;
        let horizon = time.saturating_sub(self.config.batches_ms);
        let mut batches = None;
        // The batch of a mark was the current one until the next mark at the latest.
        while let (Some((_, revision)), Some((replaced_at, _))) =
            (self.marks.front(), self.marks.get(1))
            && *replaced_at <= horizon
        {
            batches = Some(*revision);
            self.marks.pop_front();
        }
        let sizes = time.checked_sub(self.config.sizes_ms);
        let sizes = sizes.and_then(|before| HybridTimestamp::new(before, 0).ok());
        Some(ExpiredHistory { batches, sizes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn storage_format_is_readable_and_not_newer_than_preferred() {
        for format in Format::ALL {
            for snapshot_every in [1, 64] {
                let preferred = StorageFormat {
                    format,
                    snapshot_every,
                };
                for reader in ReaderVersion::ALL {
                    let chosen = preferred.for_reader(reader);
                    let required = required_version_for(chosen.format);
                    assert!(required <= reader);
                    assert!(required <= required_version_for(format));
                    assert!(required_version_for(chosen.substitute(reader)) <= reader);
                    assert!(chosen.snapshot_every == 1 || reader == ReaderVersion::Deltas);
                    if reader == ReaderVersion::Deltas {
                        assert_eq!(chosen, preferred);
                    }
                }
            }
        }
    }

    #[test]
    fn history_is_kept_for_the_retention_time() {
        let at = |seconds: u64| HybridTimestamp::new(1_000_000 + seconds * 1000, 0).unwrap();
        let mut retention = Retention::new(RetentionConfig {
            batches_ms: 60_000,
            sizes_ms: 100_000,
        });
        let mut deleted = 0;
        for second in 0..300 {
            retention.record_batch(at(second), second + 1);
            if let Some(expired) = retention.take_expired(at(second)) {
                deleted = expired.batches.unwrap_or(deleted);
                // Revision n was replaced at second n.
                let age = second.saturating_sub(deleted);
                assert!(
                    deleted == 0 || age >= 59,
                    "{deleted} was replaced {age} s ago"
                );
                let sizes = expired.sizes.map(HybridTimestamp::physical);
                assert_eq!(sizes, Some(at(second).physical() - 100_000));
            }
        }
        assert!(deleted > 200, "{deleted}");
    }
}
