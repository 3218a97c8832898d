//! Visits the sizes of a range of time in all three stages: stored buckets, packs, and size records
//! that still have their own keys.

use leasehold_format::model::time::ClusterTime;
use leasehold_metastorage::store::{Entry, Metastorage, Range, Revision, StoreError};

use crate::records::keys::{
    RecordError, SIZE_BUCKET_PREFIX, SIZE_PACK_PREFIX, SIZE_PREFIX, time_in_key, time_range,
};
use crate::records::sizes::bucket::{StoredBucket, bucket_start};
use crate::records::sizes::read::{for_each_entry, pack_range, size_records_in_pack};
use crate::records::sizes::row::SizeRecord;

/// What the store has about one or more successive batches.
pub(crate) enum Part<'a> {
    /// The merged size records of 10 minutes. Some or all of them can be outside the range.
    Merged(&'a StoredBucket),
    Single(&'a SizeRecord),
    /// Size records of the 10 minutes from this time are lost.
    Damaged(ClusterTime),
    /// A value of a newer release.
    Unreadable(RecordError),
}

/// Visits the parts from `since` until before `until`, oldest first. Reads in pages at the revision
/// `at`, which must not be compacted meanwhile. May block.
pub(crate) fn for_each_part<E: From<StoreError>>(
    store: &dyn Metastorage,
    at: Revision,
    since: ClusterTime,
    until: Option<ClusterTime>,
    mut visit: impl FnMut(Part<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let pinned = |range| Range {
        at: Some(at),
        ..range
    };
    let buckets = pinned(time_range(SIZE_BUCKET_PREFIX, bucket_start(since), until));
    for_each_entry(store, buckets, |entry| {
        match StoredBucket::from_entry(entry) {
            Ok(bucket) => {
                if bucket.sums.is_incomplete {
                    visit_damage(SIZE_BUCKET_PREFIX, entry, &mut visit)?;
                }
                visit(Part::Merged(&bucket))
            }
            Err(error) => visit_error(SIZE_BUCKET_PREFIX, entry, error, &mut visit),
        }
    })?;
    let size_records = pinned(time_range(SIZE_PREFIX, since, until));
    for_each_entry(
        store,
        pinned(pack_range(since, until)),
        |pack| match size_records_in_pack(pack, &size_records) {
            Ok(entries) => entries
                .iter()
                .try_for_each(|entry| visit_size_record(entry, &mut visit)),
            Err(error) => visit_error(SIZE_PACK_PREFIX, pack, error, &mut visit),
        },
    )?;
    for_each_entry(store, size_records, |entry| {
        visit_size_record(entry, &mut visit)
    })
}

fn visit_size_record<E>(
    entry: &Entry,
    visit: &mut impl FnMut(Part<'_>) -> Result<(), E>,
) -> Result<(), E> {
    match SizeRecord::from_entry(entry) {
        Ok(size_record) => visit(Part::Single(&size_record)),
        Err(error) => visit_error(SIZE_PREFIX, entry, error, visit),
    }
}

fn visit_error<E>(
    prefix: &[u8],
    entry: &Entry,
    error: RecordError,
    visit: &mut impl FnMut(Part<'_>) -> Result<(), E>,
) -> Result<(), E> {
    if error.is_loss() {
        visit_damage(prefix, entry, visit)
    } else {
        visit(Part::Unreadable(error))
    }
}

fn visit_damage<E>(
    prefix: &[u8],
    entry: &Entry,
    visit: &mut impl FnMut(Part<'_>) -> Result<(), E>,
) -> Result<(), E> {
    match time_in_key(prefix, &entry.key) {
        Some(time) => visit(Part::Damaged(bucket_start(time))),
        None => Ok(()),
    }
}

/// The time of the oldest batch whose size is stored. `None` if there is none, or if the oldest
/// value can't be read. May block.
pub(crate) fn first_time(
    store: &dyn Metastorage,
    at: Revision,
) -> Result<Option<ClusterTime>, StoreError> {
    let first = |prefix| {
        let range = Range {
            at: Some(at),
            limit: Some(1),
            ..Range::prefix(prefix)
        };
        store.range(&range).map(|mut entries| entries.pop())
    };
    if let Some(entry) = first(SIZE_BUCKET_PREFIX)? {
        let sums = StoredBucket::from_entry(&entry).ok().map(|b| b.sums);
        return Ok(sums
            .filter(|sums| sums.totals.batches > 0)
            .map(|sums| sums.first.time));
    }
    let entry = match first(SIZE_PACK_PREFIX)? {
        Some(pack) => size_records_in_pack(&pack, &Range::prefix(SIZE_PREFIX))
            .ok()
            .and_then(|entries| entries.into_iter().next()),
        None => first(SIZE_PREFIX)?,
    };
    Ok(entry.and_then(|entry| time_in_key(SIZE_PREFIX, &entry.key)))
}
