//! Keeps old size records from filling the store. The active driver requests this regularly, with
//! `StoreRequest::MergeSizes`.
//!
//! *Packing* puts the size records of 10 minutes into one value, without loss. *Merging* later
//! replaces such packs by a *bucket*, which has only the sums of these 10 minutes.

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
use crate::records::sizes::pack::{self, PackedSizeRecord};
use crate::records::sizes::row::{SizeRecord, check_not_earlier};
use crate::records::sizes::sums::{BUCKET_TAG, SizeSums};

/// The time span of a stored bucket, the value that has the sums of old size records. Buckets begin
/// at multiples of this time.
pub const MERGED_BUCKET: Duration = Duration::from_secs(10 * 60);

/// How far back [`last_key_time`] searches.
const RECENT: Duration = MERGED_BUCKET.saturating_mul(6);

/// Rounds a time down to the start of its 10 minutes, for which old size records are stored
/// together.
pub(super) fn bucket_start(time: ClusterTime) -> ClusterTime {
    time.floor_to(MERGED_BUCKET)
}

/// Decodes a stored bucket, which has the sums of the old size records of 10 minutes. Fails also if
/// the times in the sums are outside the 10 minutes of the key.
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

/// Returns the transaction that puts the oldest size records into packs, and replaces the oldest
/// packs by their sums (buckets). Returns `None` if nothing is due. May block.
///
/// Both limits are rounded down to a multiple of `limits.pack_period`, so that a bucket is usually
/// written only once. Size records before `pack_before` are packed, and packs before `merge_before`
/// are merged.
///
/// The transaction fails if the oldest size record or pack is gone, so repeated or concurrent
/// merges count nothing twice. Values that can't be decoded are dropped, because they must not keep
/// later ones from being merged. Their bucket is then marked as incomplete.
pub(crate) fn merge_transaction(
    store: &dyn Metastorage,
    pack_before: ClusterTime,
    merge_before: ClusterTime,
    limits: &FixedLimits,
) -> Result<Option<Transaction>, StoreError> {
    let mut transaction = Transaction::default();
    let merge_until = merge_before.floor_to(limits.pack_period);
    let mut pack_until = pack_before.floor_to(limits.pack_period);
    // The next write of a batch has the key of the newest size record as a condition. So if packing
    // would delete that key, it is put off until the size records are due for merging.
    let mut later_size_records = time_range(SIZE_PREFIX, pack_until, None);
    later_size_records.limit = Some(1);
    if store.range(&later_size_records)?.is_empty() {
        pack_until = merge_until;
    }
    // A store keeps deleted keys until they are compacted, and a read from time 0 would have to
    // skip all of them. So the reads begin where the previous request has ended.
    let merged_until = last_key_time(store, SIZE_BUCKET_PREFIX, merge_until)?.unwrap_or_default();
    let packed_until = last_key_time(store, SIZE_PACK_PREFIX, pack_until)?.unwrap_or(merged_until);
    // Packs are read before size records. In the other order, a concurrent request could pack the
    // same size records between the two reads, and this transaction would then both write and
    // delete that pack.
    merge_packs(store, merged_until, merge_until, limits, &mut transaction)?;
    pack_size_records(store, packed_until, pack_until, limits, &mut transaction)?;
    Ok((!transaction.success.is_empty()).then_some(transaction))
}

/// Adds the operations that replace the oldest size records of a range by one pack for each 10
/// minutes.
fn pack_size_records(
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
    let mut packs = BTreeMap::<ClusterTime, Vec<PackedSizeRecord>>::new();
    for entry in entries {
        if let Some(size_record) = PackedSizeRecord::from_entry(&entry) {
            let start = bucket_start(size_record.time.time());
            if packs.len() == limits.merged_packs && !packs.contains_key(&start) {
                break;
            }
            packs.entry(start).or_default().push(size_record);
        }
        transaction.success.push(Op::Delete(entry.key));
    }
    for size_records in packs.values() {
        if let Some(last) = size_records.last() {
            let value = with_checksum(&pack::encode(size_records));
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
                        Ok(size_record) => SizeSums::from(&size_record),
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
    for (start, size_records) in buckets {
        let key = size_bucket_key(start);
        let stored = store.get(&key, None)?;
        let revision = stored.as_ref().map_or(0, |entry| entry.mod_revision);
        let mut sums = match stored {
            Some(entry) => decode_bucket(&entry).unwrap_or_else(|_| SizeSums::of_damaged()),
            None => SizeSums::default(),
        };
        inject!(MergeOverwritesBucket, sums = SizeSums::default());
        sums.append(&size_records);
        transaction
            .conditions
            .push(Condition::ModRevision(key.clone(), revision));
        transaction
            .success
            .push(Op::Put(key, with_checksum(&sums.encode()).into()));
    }
    Ok(())
}

/// Finds how far packing or merging has come: the time in the last key with `prefix` before
/// `until`. `None` if there is no such key within [`RECENT`], or if it is a damaged bucket.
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
