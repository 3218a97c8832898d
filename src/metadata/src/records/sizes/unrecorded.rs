//! [`UnrecordedBytes`]: what was stored between batches, until a size record includes it.

use leasehold_metastorage::store::{Revision, WatchEvent};

use crate::records::keys::{LEASE_PREFIX, SIZE_PREFIX};
use crate::records::request::BatchWrite;
use crate::records::scenario::SCENARIO_PREFIX;
use crate::records::sizes::row::SizeRecord;

/// The bytes that a watch of all keys has delivered, minus the bytes that the size records among
/// them account for.
///
/// These are heartbeats, outages, the cluster record, and rewritten old sizes. The next size record
/// has them as bookkeeping. Each driver watches the writes of all drivers, so the count is right
/// after a takeover or a lost acknowledgement too. The keys of a scenario don't count, because a
/// real cluster would not write them.
#[derive(Clone, Copy, Debug, Default)]
pub struct UnrecordedBytes {
    bytes: u64,
    /// The last revision that was counted.
    revision: Revision,
}

impl UnrecordedBytes {
    /// Counts the writes after a revision.
    pub const fn after(revision: Revision) -> Self {
        Self { bytes: 0, revision }
    }

    /// Counts the next event of a watch of all keys. Returns the part for the decoder of leases:
    /// the changes of keys that begin with [`LEASE_PREFIX`], if there are any.
    pub fn count(&mut self, mut event: WatchEvent) -> Option<WatchEvent> {
        let mut recorded = 0;
        for entry in event
            .changes
            .iter()
            .filter_map(|change| change.entry.as_ref())
            .filter(|entry| !entry.key.starts_with(SCENARIO_PREFIX))
        {
            self.bytes += (entry.key.len() + entry.value.len()) as u64;
            if entry.key.starts_with(SIZE_PREFIX)
                && let Ok(row) = SizeRecord::from_entry(entry)
            {
                recorded = row.stored_bytes.saturating_add(recorded);
            }
        }
        // A row can include writes from before this watch began.
        self.bytes = self.bytes.saturating_sub(recorded);
        self.revision = event.revision;
        event
            .changes
            .retain(|change| change.key.starts_with(LEASE_PREFIX));
        (!event.changes.is_empty()).then_some(event)
    }

    /// The bytes for the size record of this write. If the watch has not delivered the previous
    /// batch yet, the row of that batch may include them already, so they are left to a later row.
    pub const fn for_write(&self, write: &BatchWrite) -> u64 {
        if write.previous_revision <= self.revision {
            self.bytes
        } else {
            0
        }
    }
}
