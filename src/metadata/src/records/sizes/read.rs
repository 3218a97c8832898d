//! Reading single size records, packed or not.

use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, MILLISECOND};
use leasehold_metastorage::store::{Entry, Metastorage, Range, StoreError};

use crate::records::keys::{RecordError, SIZE_PACK_PREFIX, SIZE_PREFIX, time_in_key, time_range};
use crate::records::read::ReadError;
use crate::records::sizes::merge::{MERGED_BUCKET, bucket_start};
use crate::records::sizes::pack::unpack;
use crate::records::sizes::row::SizeRecord;

/// Number of rows, packs or buckets that are read at once.
const ENTRIES_PER_PAGE: usize = 2_000;

/// Number of packs that are read at once, if only some of their rows may be needed.
const PACKS_PER_PAGE: usize = 16;

/// [`read_last`] searches this much time first, because etcd reads a whole range to reverse it.
const RECENT: Duration = Duration::from_secs(10 * 60);

/// Reads the size records written at `since` or later and before `until`, oldest first. With
/// `last`, only this number of the newest ones. May block.
///
/// # Errors
/// If the store can't be read or a row is of another build. Damaged rows are left out.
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
    // Rows move from their keys into packs, so packs are read second, up to the oldest key.
    if let Some(oldest) = entries.last() {
        range.end = Some(oldest.key.to_vec());
    }
    range.limit = last.map(|last| last.saturating_sub(entries.len()));
    entries.extend(read_packed(store, pack_range(since, until), &range)?);
    let rows = entries
        .iter()
        .rev()
        .map(SizeRecord::from_entry)
        .filter_map(RecordError::skip_lost);
    Ok(rows.collect::<Result<_, _>>()?)
}

/// Reads the newest size record written before `until`. May block.
///
/// # Errors
/// As [`read`].
pub(crate) fn read_last(
    store: &dyn Metastorage,
    until: ClusterTime,
) -> Result<Option<SizeRecord>, ReadError> {
    let recent = until - RECENT;
    match read(store, recent, Some(until), Some(1))?.pop() {
        None => Ok(read(store, ClusterTime::ZERO, Some(recent), Some(1))?.pop()),
        row => Ok(row),
    }
}

/// Reads about `limit` of the oldest size records written at `since` or later and before `until`.
/// Also returns the `since` of the next page, if there may be more rows. May block.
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
    // Rows move from their keys into packs, so packs are read second, up to the oldest key.
    if let Some(oldest) = unpacked.first() {
        range.end = Some(oldest.key.to_vec());
    }
    let mut entries = read_packed(store, pack_range(since, until), &range)?;
    entries.extend(unpacked);
    entries.truncate(limit + 1);
    let rows = entries
        .iter()
        .map(SizeRecord::from_entry)
        .filter_map(RecordError::skip_lost);
    let mut rows = rows.collect::<Result<Vec<_>, _>>()?;
    let Some(next) = entries
        .get(limit)
        .and_then(|entry| time_in_key(SIZE_PREFIX, &entry.key))
    else {
        return Ok((rows, None));
    };
    // Rows of one millisecond are never split between two pages.
    rows.retain(|row| row.time < next);
    if rows.is_empty() {
        let end = Some(next + MILLISECOND);
        Ok((read(store, next, end, None)?, end))
    } else {
        Ok((rows, Some(next)))
    }
}

/// The range of the packs that can have rows from `since` until before `until`. The key of a pack
/// has the time of its last row.
pub(super) fn pack_range(since: ClusterTime, until: Option<ClusterTime>) -> Range {
    let end = until.map(|until| bucket_start(until) + MERGED_BUCKET);
    time_range(SIZE_PACK_PREFIX, since, end)
}

/// The rows of a pack whose keys are in a range, oldest first.
pub(super) fn rows_in_pack(pack: &Entry, range: &Range) -> Result<Vec<Entry>, RecordError> {
    let mut rows = unpack(pack)?;
    rows.retain(|row| {
        *row.key >= *range.start && range.end.as_ref().is_none_or(|end| *row.key < **end)
    });
    Ok(rows)
}

/// Reads a range of rows from some packs, as a store would return it if the rows still had their
/// keys. Damaged packs are left out.
fn read_packed(
    store: &dyn Metastorage,
    mut packs: Range,
    rows: &Range,
) -> Result<Vec<Entry>, StoreError> {
    let limit = rows.limit.unwrap_or(usize::MAX);
    packs.reverse = rows.reverse;
    packs.limit = Some(PACKS_PER_PAGE);
    let mut entries = Vec::new();
    while entries.len() < limit {
        let page = store.range(&packs)?;
        for pack in &page {
            let mut found = rows_in_pack(pack, rows).unwrap_or_default();
            if rows.reverse {
                found.reverse();
            }
            entries.extend(found);
        }
        match page.last().filter(|_| page.len() == PACKS_PER_PAGE) {
            Some(last) if rows.reverse => packs.end = Some(last.key.to_vec()),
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
