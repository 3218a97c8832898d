//! Merging of old size rows into stored buckets.

use std::collections::BTreeMap;

use leasehold_metastorage::store::{Condition, Entry, Metastorage, Op, StoreError, Transaction};

use crate::records::checksum::with_checksum;
use crate::records::keys::{
    RecordError, SIZE_BUCKET_PREFIX, SIZE_PREFIX, checked, size_bucket_key, time_in_key, time_range,
};
use crate::records::sizes::row::SizeRow;
use crate::records::sizes::sums::SizeSums;

/// Width of a stored bucket, milliseconds. Buckets begin at its multiples.
pub const MERGED_BUCKET_MS: u64 = 10 * 60 * 1000;

/// Maximum number of rows in one transaction. Stores allow 4,096 operations.
const MAX_MERGED_ROWS: usize = 2_000;

/// Maximum number of buckets in one transaction. Each needs a condition, and etcd allows 128.
const MAX_WRITTEN_BUCKETS: usize = 100;

/// A merge looks for the last bucket within this time before the rows that it keeps, milliseconds.
const RECENT_BUCKETS_MS: u64 = 6 * MERGED_BUCKET_MS;

/// Start of the stored bucket that contains a time.
pub(super) const fn bucket_start(time: u64) -> u64 {
    time - time % MERGED_BUCKET_MS
}

/// Decodes a stored bucket.
pub(crate) fn decode_bucket(entry: &Entry) -> Result<SizeSums, RecordError> {
    let invalid = |reason: &dyn ToString| {
        RecordError::invalid("merged size rows", entry.mod_revision, reason.to_string())
    };
    let sums =
        SizeSums::decode(checked("merged size rows", entry)?).map_err(|error| invalid(&error))?;
    let start = time_in_key(SIZE_BUCKET_PREFIX, &entry.key);
    let is_inside = |time| Some(bucket_start(time)) == start;
    if is_inside(sums.first.time) && is_inside(sums.last.time) {
        Ok(sums)
    } else {
        Err(invalid(&"the key has another time"))
    }
}

/// Returns the transaction that replaces the oldest rows by their buckets, or `None` if no row is due. Rows are due
/// when their bucket ends at `before` or earlier, so a bucket is usually written once. May block.
///
/// Each merge begins with the oldest row, and fails if that row is gone. So repeated or concurrent merges count no row
/// twice. Values that can't be decoded are dropped: they must not keep later rows from being merged.
pub(crate) fn merge_transaction(
    store: &dyn Metastorage,
    before: u64,
) -> Result<Option<Transaction>, StoreError> {
    let until = bucket_start(before);
    let mut range = time_range(SIZE_PREFIX, merged_until(store, until)?, Some(until));
    range.limit = Some(MAX_MERGED_ROWS);
    let entries = store.range(&range)?;
    let Some(first) = entries.first() else {
        return Ok(None);
    };
    let mut transaction = Transaction {
        conditions: vec![Condition::Value(first.key.clone(), first.value.clone())],
        ..Transaction::default()
    };
    let mut buckets = BTreeMap::<u64, SizeSums>::new();
    for entry in &entries {
        if let Ok(row) = SizeRow::from_entry(entry) {
            let start = bucket_start(row.time);
            if buckets.len() == MAX_WRITTEN_BUCKETS && !buckets.contains_key(&start) {
                break;
            }
            buckets.entry(start).or_default().append(&(&row).into());
        }
        transaction.success.push(Op::Delete(entry.key.clone()));
    }
    for (start, rows) in buckets {
        let key = size_bucket_key(start);
        let stored = store.get(&key, None)?;
        let revision = stored.as_ref().map_or(0, |entry| entry.mod_revision);
        let stored = stored.and_then(|entry| decode_bucket(&entry).ok());
        let mut sums = stored.unwrap_or_default();
        sums.append(&rows);
        transaction
            .conditions
            .push(Condition::ModRevision(key.clone(), revision));
        transaction
            .success
            .push(Op::Put(key, with_checksum(&sums.encode()).into()));
    }
    Ok(Some(transaction))
}

/// A time before which all rows are merged: the start of the last bucket, if that is shortly before `until`, or else 0.
///
/// A store keeps deleted keys until they are compacted. A range from 0 would pass over all rows that were merged within the
/// retention time.
fn merged_until(store: &dyn Metastorage, until: u64) -> Result<u64, StoreError> {
    let since = until.saturating_sub(RECENT_BUCKETS_MS);
    let mut range = time_range(SIZE_BUCKET_PREFIX, since, Some(until));
    range.reverse = true;
    range.limit = Some(1);
    let last = store.range(&range)?.pop();
    let sums = last.and_then(|entry| decode_bucket(&entry).ok());
    Ok(sums.map_or(0, |sums| bucket_start(sums.first.time)))
}
