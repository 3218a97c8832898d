//! Reads individual size records, whether they still have their own keys or are in a *pack*, one
//! value with the size records of up to 10 minutes. Size records that have been merged into sums
//! are only available through `report.rs`.

use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, MILLISECOND};
use leasehold_metastorage::store::{Entry, Metastorage, Range, StoreError};

use crate::records::keys::{RecordError, SIZE_PACK_PREFIX, SIZE_PREFIX, time_in_key, time_range};
use crate::records::read::ReadError;
use crate::records::sizes::bucket::{MERGED_BUCKET, bucket_start};
use crate::records::sizes::pack::unpack;
use crate::records::sizes::row::SizeRecord;

/// Number of size records, packs or buckets that are read at once.
const ENTRIES_PER_PAGE: usize = 2_000;

/// Number of packs that are read at once, if only some of their size records may be needed.
const PACKS_PER_PAGE: usize = 16;

/// [`read_last`] first searches only this far back, because etcd reads a whole range even to return
/// its last key.
const RECENT: Duration = Duration::from_secs(10 * 60);

/// Reads the size records written at `since` or later and before `until`, oldest first. With
/// `last`, only this number of the newest ones. May block.
///
/// # Errors
/// If the store can't be read or a size record is of a newer release. Damaged size records are left
/// out.
pub fn read(
    store: &dyn Metastorage,
    since: ClusterTime,
    until: Option<ClusterTime>,
    last: Option<usize>,
) -> Result<Vec<SizeRecord>, ReadError> {
    let mut range = time_range(SIZE_PREFIX, since, until);
    range.reverse = true;
    range.limit = last;
    let mut entries = store.range(&range)?;
    // Size records can be packed at any moment. Reading the packs second misses none of them, and
    // ending at the oldest key that was found returns none twice.
    if let Some(oldest) = entries.last() {
        range.end = Some(oldest.key.to_vec());
    }
    range.limit = last.map(|last| last.saturating_sub(entries.len()));
    entries.extend(read_packed(store, pack_range(since, until), &range)?);
    let size_records = entries
        .iter()
        .rev()
        .map(SizeRecord::from_entry)
        .filter_map(RecordError::skip_lost);
    Ok(size_records.collect::<Result<_, _>>()?)
}

/// Reads the newest size record written before `until`. May block.
///
/// # Errors
/// As [`read`].
pub fn read_last(
    store: &dyn Metastorage,
    until: ClusterTime,
) -> Result<Option<SizeRecord>, ReadError> {
    let recent = until - RECENT;
    match read(store, recent, Some(until), Some(1))?.pop() {
        None => Ok(read(store, ClusterTime::ZERO, Some(recent), Some(1))?.pop()),
        size_record => Ok(size_record),
    }
}

/// Reads about `limit` of the oldest size records written at `since` or later and before `until`.
/// Also returns the `since` of the next page, if there may be more size records. May block.
///
/// # Errors
/// As [`read`].
pub fn read_page(
    store: &dyn Metastorage,
    since: ClusterTime,
    until: Option<ClusterTime>,
    limit: usize,
) -> Result<(Vec<SizeRecord>, Option<ClusterTime>), ReadError> {
    let mut range = time_range(SIZE_PREFIX, since, until);
    range.limit = Some(limit + 1);
    let unpacked = store.range(&range)?;
    // Size records can be packed at any moment. Reading the packs second misses none of them, and
    // ending at the oldest key that was found returns none twice.
    if let Some(oldest) = unpacked.first() {
        range.end = Some(oldest.key.to_vec());
    }
    let mut entries = read_packed(store, pack_range(since, until), &range)?;
    entries.extend(unpacked);
    entries.truncate(limit + 1);
    let size_records = entries
        .iter()
        .map(SizeRecord::from_entry)
        .filter_map(RecordError::skip_lost);
    let mut size_records = size_records.collect::<Result<Vec<_>, _>>()?;
    let Some(next) = entries
        .get(limit)
        .and_then(|entry| time_in_key(SIZE_PREFIX, &entry.key))
    else {
        return Ok((size_records, None));
    };
    // The next page is given by a time in milliseconds, so all size records of one millisecond must
    // be on the same page.
    size_records.retain(|size_record| size_record.time < next);
    if size_records.is_empty() {
        let end = Some(next + MILLISECOND);
        Ok((read(store, next, end, None)?, end))
    } else {
        Ok((size_records, Some(next)))
    }
}

/// The range of the packs that can have size records from `since` until before `until`. The key of
/// a pack has the time of its last size record.
pub(super) fn pack_range(since: ClusterTime, until: Option<ClusterTime>) -> Range {
    let end = until.map(|until| bucket_start(until) + MERGED_BUCKET);
    time_range(SIZE_PACK_PREFIX, since, end)
}

/// The size records of a pack whose keys are in a range, oldest first.
pub(super) fn size_records_in_pack(pack: &Entry, range: &Range) -> Result<Vec<Entry>, RecordError> {
    let mut size_records = unpack(pack)?;
    size_records.retain(|size_record| {
        *size_record.key >= *range.start
            && range
                .end
                .as_ref()
                .is_none_or(|end| *size_record.key < **end)
    });
    Ok(size_records)
}

/// Reads the size records in the key range `size_records` out of the packs in the key range
/// `packs`. The result is what the store would have returned before they were packed. Damaged packs
/// are left out.
fn read_packed(
    store: &dyn Metastorage,
    mut packs: Range,
    size_records: &Range,
) -> Result<Vec<Entry>, ReadError> {
    let limit = size_records.limit.unwrap_or(usize::MAX);
    packs.reverse = size_records.reverse;
    packs.limit = Some(PACKS_PER_PAGE);
    let mut entries = Vec::new();
    while entries.len() < limit {
        let page = store.range(&packs)?;
        for pack in &page {
            let found = RecordError::skip_lost(size_records_in_pack(pack, size_records));
            let mut found = found.transpose()?.unwrap_or_default();
            if size_records.reverse {
                found.reverse();
            }
            entries.extend(found);
        }
        match page.last().filter(|_| page.len() == PACKS_PER_PAGE) {
            Some(last) if size_records.reverse => packs.end = Some(last.key.to_vec()),
            Some(last) => packs.start = [&*last.key, &[0]].concat(),
            None => break,
        }
    }
    entries.truncate(limit);
    Ok(entries)
}

/// Visits all entries of a range in ascending order, with one page of them in memory. May block.
pub(crate) fn for_each_entry<E: From<StoreError>>(
    store: &dyn Metastorage,
    mut range: Range,
    mut visit: impl FnMut(&Entry) -> Result<(), E>,
) -> Result<(), E> {
    range.limit = Some(ENTRIES_PER_PAGE);
    loop {
        let page = store.range(&range)?;
        page.iter().try_for_each(&mut visit)?;
        match page.last().filter(|_| page.len() == ENTRIES_PER_PAGE) {
            Some(last) => range.start = [&*last.key, &[0]].concat(),
            None => return Ok(()),
        }
    }
}
