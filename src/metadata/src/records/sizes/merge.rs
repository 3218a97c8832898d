//! Packing of old size records, and merging of old packs into stored buckets.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::model::time::ClusterTime;
use leasehold_injected_bugs::inject;
use leasehold_metastorage::store::{Condition, Entry, Metastorage, Op, StoreError, Transaction};

use crate::catalog::limits::FixedLimits;
use crate::records::checksum::with_checksum;
use crate::records::keys::{
    RecordError, SIZE_BUCKET_PREFIX, SIZE_PACK_PREFIX, SIZE_PREFIX, checked, size_bucket_key,
    size_pack_key, time_in_key, time_range,
};
use crate::records::sizes::pack::{self, PackedRow};
use crate::records::sizes::row::{SizeRecord, check_not_earlier};
use crate::records::sizes::sums::{BUCKET_TAG, SizeSums};

/// Width of a stored bucket. Buckets begin at its multiples.
pub const MERGED_BUCKET: Duration = Duration::from_secs(10 * 60);

/// How far back [`last_key_time`] searches.
const RECENT: Duration = MERGED_BUCKET.saturating_mul(6);

/// Start of the stored bucket that contains a time.
pub(super) fn bucket_start(time: ClusterTime) -> ClusterTime {
    time.floor_to(MERGED_BUCKET)
}

/// Decodes a stored bucket.
pub(crate) fn decode_bucket(entry: &Entry) -> Result<SizeSums, RecordError> {
    let invalid = |reason: &dyn ToString| {
        RecordError::invalid(
            "merged size records",
            entry.mod_revision,
            reason.to_string(),
        )
    };
    let value = checked("merged size records", entry)?;
    check_not_earlier("merged size records", entry, BUCKET_TAG)?;
    let sums = SizeSums::decode(value).map_err(|error| invalid(&error))?;
    let start = time_in_key(SIZE_BUCKET_PREFIX, &entry.key);
    let is_inside = |time| Some(bucket_start(time)) == start;
    if sums.batches == 0 || (is_inside(sums.first.time) && is_inside(sums.last.time)) {
        Ok(sums)
    } else {
        Err(invalid(&"the key has another time"))
    }
}

/// Returns the transaction that packs the oldest rows and merges the oldest packs, or `None` if
/// nothing is due. Rows are due when their period ends at `pack_before` or earlier, and packs at
/// `merge_before`. So a bucket is usually written once. May block.
///
/// The transaction fails if the oldest row or pack is gone. So repeated or concurrent merges count
/// no row twice. Values that can't be decoded are dropped, because they must not keep later rows
/// from being merged. Their bucket is then marked as incomplete.
pub(crate) fn merge_transaction(
    store: &dyn Metastorage,
    pack_before: ClusterTime,
    merge_before: ClusterTime,
    limits: &FixedLimits,
) -> Result<Option<Transaction>, StoreError> {
    let mut transaction = Transaction::default();
    let merge_until = merge_before.floor_to(limits.pack_period);
    let mut pack_until = pack_before.floor_to(limits.pack_period);
    // The next write of a batch has the newest row as a condition, so that row keeps its key for as
    // long as possible.
    let mut later_rows = time_range(SIZE_PREFIX, pack_until, None);
    later_rows.limit = Some(1);
    if store.range(&later_rows)?.is_empty() {
        pack_until = merge_until;
    }
    // A store keeps deleted keys until they are compacted. A range from 0 would pass over all of
    // them.
    let merged_until = last_key_time(store, SIZE_BUCKET_PREFIX, merge_until)?.unwrap_or_default();
    let packed_until = last_key_time(store, SIZE_PACK_PREFIX, pack_until)?.unwrap_or(merged_until);
    // Packs are read first. Otherwise a concurrent request could write a pack in between that this
    // one writes and deletes.
    merge_packs(store, merged_until, merge_until, limits, &mut transaction)?;
    pack_rows(store, packed_until, pack_until, limits, &mut transaction)?;
    Ok((!transaction.success.is_empty()).then_some(transaction))
}

/// Adds the operations that replace the oldest rows of a range by one pack for each 10 minutes.
fn pack_rows(
    store: &dyn Metastorage,
    since: ClusterTime,
    until: ClusterTime,
    limits: &FixedLimits,
    transaction: &mut Transaction,
) -> Result<(), StoreError> {
    let mut range = time_range(SIZE_PREFIX, since, Some(until));
    range.limit = Some(limits.packed_rows);
    let entries = store.range(&range)?;
    if let Some(first) = entries.first() {
        transaction
            .conditions
            .push(Condition::Value(first.key.clone(), first.value.clone()));
    }
    let mut packs = BTreeMap::<ClusterTime, Vec<PackedRow>>::new();
    for entry in entries {
        if let Some(row) = PackedRow::from_entry(&entry) {
            let start = bucket_start(row.time.time());
            if packs.len() == limits.merged_packs && !packs.contains_key(&start) {
                break;
            }
            packs.entry(start).or_default().push(row);
        }
        transaction.success.push(Op::Delete(entry.key));
    }
    for rows in packs.values() {
        if let Some(last) = rows.last() {
            let value = with_checksum(&pack::encode(rows));
            transaction
                .success
                .push(Op::Put(size_pack_key(last.time), value.into()));
        }
    }
    Ok(())
}

/// Adds the operations that replace the oldest packs of a range by their sums.
fn merge_packs(
    store: &dyn Metastorage,
    since: ClusterTime,
    until: ClusterTime,
    limits: &FixedLimits,
    transaction: &mut Transaction,
) -> Result<(), StoreError> {
    let mut range = time_range(SIZE_PACK_PREFIX, since, Some(until));
    range.limit = Some(limits.merged_packs);
    let packs = store.range(&range)?;
    if let Some(first) = packs.first() {
        transaction
            .conditions
            .push(Condition::Value(first.key.clone(), first.value.clone()));
    }
    let mut buckets = BTreeMap::<ClusterTime, SizeSums>::new();
    let mut add = |time: Option<ClusterTime>, sums: SizeSums| {
        if let Some(time) = time {
            buckets.entry(bucket_start(time)).or_default().append(&sums);
        }
    };
    for pack in packs {
        match pack::unpack(&pack) {
            Ok(entries) => {
                for entry in entries {
                    let sums = match SizeRecord::from_entry(&entry) {
                        Ok(row) => SizeSums::from(&row),
                        Err(_) => SizeSums::of_damaged(),
                    };
                    add(time_in_key(SIZE_PREFIX, &entry.key), sums);
                }
            }
            Err(_) => add(
                time_in_key(SIZE_PACK_PREFIX, &pack.key),
                SizeSums::of_damaged(),
            ),
        }
        transaction.success.push(Op::Delete(pack.key));
    }
    for (start, rows) in buckets {
        let key = size_bucket_key(start);
        let stored = store.get(&key, None)?;
        let revision = stored.as_ref().map_or(0, |entry| entry.mod_revision);
        let mut sums = match stored {
            Some(entry) => decode_bucket(&entry).unwrap_or_else(|_| SizeSums::of_damaged()),
            None => SizeSums::default(),
        };
        inject!(MergeOverwritesBucket, sums = SizeSums::default());
        sums.append(&rows);
        transaction
            .conditions
            .push(Condition::ModRevision(key.clone(), revision));
        transaction
            .success
            .push(Op::Put(key, with_checksum(&sums.encode()).into()));
    }
    Ok(())
}

/// The time in the key of the last pack or valid bucket, if that is shortly before `until`.
fn last_key_time(
    store: &dyn Metastorage,
    prefix: &[u8],
    until: ClusterTime,
) -> Result<Option<ClusterTime>, StoreError> {
    let mut range = time_range(prefix, until - RECENT, Some(until));
    range.reverse = true;
    range.limit = Some(1);
    let last = store.range(&range)?.pop();
    let valid = last.filter(|entry| prefix != SIZE_BUCKET_PREFIX || decode_bucket(entry).is_ok());
    Ok(valid.and_then(|entry| time_in_key(prefix, &entry.key)))
}
