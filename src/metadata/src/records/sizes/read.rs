//! Reading single size rows. Times are milliseconds since the Unix epoch.

use leasehold_metastorage::store::{Entry, Metastorage, Range, StoreError};

use crate::records::keys::{RecordError, SIZE_PREFIX, time_in_key, time_range};
use crate::records::read::ReadError;
use crate::records::sizes::row::SizeRow;

/// Number of rows or buckets that are read at once.
const ENTRIES_PER_PAGE: usize = 2_000;

/// [`read_last`] searches this much time first, because etcd reads a whole range to reverse it.
const RECENT_MS: u64 = 10 * 60 * 1000;

/// Reads the size rows written at `since` or later and before `until`, oldest first. With `last`, only this number of
/// the newest ones. May block.
///
/// # Errors
/// If the store can't be read or a row is of another build. Damaged rows are left out.
pub fn read(
    store: &dyn Metastorage,
    since: u64,
    until: Option<u64>,
    last: Option<usize>,
) -> Result<Vec<SizeRow>, ReadError> {
    let mut range = time_range(SIZE_PREFIX, since, until);
    range.reverse = true;
    range.limit = last;
    let entries = store.range(&range)?;
    let rows = entries
        .iter()
        .rev()
        .map(SizeRow::from_entry)
        .filter_map(RecordError::skip_lost);
    Ok(rows.collect::<Result<_, _>>()?)
}

/// Reads the newest size row written before `until`. May block.
///
/// # Errors
/// As [`read`].
pub(crate) fn read_last(store: &dyn Metastorage, until: u64) -> Result<Option<SizeRow>, ReadError> {
    let recent = until.saturating_sub(RECENT_MS);
    match read(store, recent, Some(until), Some(1))?.pop() {
        None => Ok(read(store, 0, Some(recent), Some(1))?.pop()),
        row => Ok(row),
    }
}

/// Reads about `limit` of the oldest size rows written at `since` or later and before `until`. Also
/// returns the `since` of the next page, if there may be more rows. May block.
///
/// # Errors
/// As [`read`].
pub fn read_page(
    store: &dyn Metastorage,
    since: u64,
    until: Option<u64>,
    limit: usize,
) -> Result<(Vec<SizeRow>, Option<u64>), ReadError> {
    let mut range = time_range(SIZE_PREFIX, since, until);
    range.limit = Some(limit + 1);
    let entries = store.range(&range)?;
    let rows = entries
        .iter()
        .map(SizeRow::from_entry)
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
        Ok((read(store, next, Some(next + 1), None)?, Some(next + 1)))
    } else {
        Ok((rows, Some(next)))
    }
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
