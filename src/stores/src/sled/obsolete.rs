//! [`ObsoleteRows`]: a slice of compacted history, which is deleted at once.

use ::sled::IVec;
use leasehold_metastorage::mvcc;
use leasehold_metastorage::store::{Revision, StoreError};

use crate::sled::chunks::ChunkedValue;
use crate::sled::rows::{self, Rows, StoredValue};

/// The rows of some consecutive compacted revisions that no read can reach.
#[derive(Debug, Default)]
pub(crate) struct ObsoleteRows {
    /// Versions and events.
    pub rows: Vec<IVec>,
    /// The large values of these versions.
    pub large_values: Vec<ChunkedValue>,
    /// Number of all these rows, chunks and spacers included.
    pub row_count: usize,
    /// The sum of the [`rows::version_bytes`] of the versions.
    pub version_bytes: u64,
    /// Whether later compacted revisions have rows too.
    pub has_more: bool,
}

impl ObsoleteRows {
    /// Finds the oldest ones, until `max_rows` are read or found. The last revision is included whole.
    pub(crate) fn find(
        rows: &Rows<'_>,
        compacted: Revision,
        max_rows: usize,
    ) -> Result<Self, StoreError> {
        let mut obsolete = Self::default();
        let Some(oldest) = rows.first_event(false)? else {
            return Ok(obsolete);
        };
        for revision in oldest..=compacted {
            if obsolete.row_count.max(rows.0.rows_read.get()) >= max_rows {
                obsolete.has_more = true;
                break;
            }
            for (key, version) in mvcc::superseded_versions(rows, revision)? {
                if let Some(StoredValue::Chunked(chunked)) = version.value {
                    obsolete.large_values.push(chunked);
                    obsolete.row_count += chunked.row_count() as usize;
                }
                obsolete.version_bytes += rows::version_bytes(&key, &version);
                obsolete.add(rows::version_row(&key, version.mod_revision).into());
            }
            for (row, _) in rows.event_rows(revision)? {
                obsolete.add(row);
            }
        }
        Ok(obsolete)
    }

    fn add(&mut self, row: IVec) {
        self.rows.push(row);
        self.row_count += 1;
    }
}
