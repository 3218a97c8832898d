//! [`UnrecordedBytes`]: what was stored between batches, until a size record includes it.

use leasehold_metastorage::store::{Revision, WatchEvent};

use crate::records::keys::{LEASE_PREFIX, SIZE_PREFIX};
use crate::records::request::BatchWrite;
use crate::records::scenario::SCENARIO_PREFIX;
use crate::records::sizes::row::SizeRecord;

/// Counts the stored bytes that no size record includes yet: heartbeats, outage records, the
/// cluster record, and packed or merged size records. The next size record reports them as
/// bookkeeping.
///
/// The count is all bytes that a watch of all keys has delivered, minus the bytes that the size
/// records among them report. Each driver watches the writes of all drivers, so the count is right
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
                && let Ok(size_record) = SizeRecord::from_entry(entry)
            {
                recorded = size_record.stored_bytes.saturating_add(recorded);
            }
        }
        // A size record can include writes from before this watch began, so it can report more
        // bytes than were counted.
        self.bytes = self.bytes.saturating_sub(recorded);
        self.revision = event.revision;
        event
            .changes
            .retain(|change| change.key.starts_with(LEASE_PREFIX));
        (!event.changes.is_empty()).then_some(event)
    }

    /// The bytes to add to the size record of this write. Returns 0 if the watch has not delivered
    /// the previous batch yet, because that batch's size record may include the counted bytes
    /// already. Any rest goes into a later size record.
    pub const fn for_write(&self, write: &BatchWrite) -> u64 {
        if write.previous_revision <= self.revision {
            self.bytes
        } else {
            0
        }
    }
}
