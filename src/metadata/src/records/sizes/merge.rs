//! Keeps old size records from filling the store. The active driver requests this regularly, with
//! `StoreRequest::MergeSizes`.
//!
//! *Packing* puts the size records of 10 minutes into one value, without loss. *Merging* later
//! replaces such packs by a *bucket*, which has only the sums of these 10 minutes.

use std::collections::{BTreeMap, btree_map};
use std::time::Duration;

use leasehold_format::model::time::ClusterTime;
use leasehold_injected_bugs::inject;
use leasehold_metastorage::store::{
    Condition, Entry, Metastorage, Op, Revision, StoreError, Transaction,
};

use crate::catalog::limits::FixedLimits;
use crate::records::checksum::with_checksum;
use crate::records::keys::{
    SIZE_BUCKET_PREFIX, SIZE_PACK_PREFIX, SIZE_PREFIX, size_bucket_key, size_pack_key, time_in_key,
    time_range,
};
use crate::records::sizes::bucket::{MERGED_BUCKET, StoredBucket, bucket_start};
use crate::records::sizes::pack::{self, PackedSizeRecord};
use crate::records::sizes::row::SizeRecord;
use crate::records::sizes::sums::SizeSums;

/// How far back [`last_key_time`] searches.
const RECENT: Duration = MERGED_BUCKET.saturating_mul(6);

/// Returns the transaction that puts the oldest size records into packs, and replaces the oldest
/// packs by their sums (buckets). Returns `None` if nothing is due. May block.
///
/// Both limits are rounded down to a multiple of `limits.pack_period`, so that a bucket is usually
/// written only once. Size records before `pack_before` are packed, and packs before `merge_before`
/// are merged.
///
/// The transaction fails if the oldest size record or pack is gone, so repeated or concurrent
/// merges count nothing twice. Damaged values are dropped, because they must not keep
/// later ones from being merged. Their bucket is then marked as incomplete.
///
/// Merging stops at a version or a field of a newer release, because the sums would lose it. That
/// pack and all later ones stay as they are, until the newer release returns.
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
    let mut buckets = BTreeMap::new();
    for pack in packs {
        if let Some(start) = time_in_key(SIZE_PACK_PREFIX, &pack.key).map(bucket_start) {
            let Some(size_records) = read_pack(&pack, start) else {
                break;
            };
            let growing = match buckets.entry(start) {
                btree_map::Entry::Occupied(growing) => growing.into_mut(),
                btree_map::Entry::Vacant(place) => match GrowingBucket::read(store, start)? {
                    Some(growing) => place.insert(growing),
                    None => break,
                },
            };
            for size_record in size_records {
                match size_record {
                    Some(size_record) => growing.bucket.add(&size_record),
                    None => growing.bucket.sums.is_incomplete = true,
                }
            }
        }
        transaction.success.push(Op::Delete(pack.key));
    }
    for (start, GrowingBucket { revision, bucket }) in buckets {
        let key = size_bucket_key(start);
        let value = with_checksum(&bucket.encode());
        transaction
            .conditions
            .push(Condition::ModRevision(key.clone(), revision));
        transaction.success.push(Op::Put(key, value.into()));
    }
    Ok(())
}

/// Reads a pack of the 10 minutes from `start`. An element that is `None` stands for damaged size
/// records. Returns `None` if their sums would lose something that a newer release has written.
fn read_pack(pack: &Entry, start: ClusterTime) -> Option<Vec<Option<SizeRecord>>> {
    let entries = match pack::unpack(pack) {
        Ok(entries) => entries,
        Err(error) => return error.is_loss().then(|| vec![None]),
    };
    let mut size_records = Vec::with_capacity(entries.len());
    for entry in entries {
        size_records.push(match SizeRecord::from_entry(&entry) {
            Ok(size_record) if !size_record.added.is_empty() => return None,
            Ok(size_record) => Some(size_record).filter(|r| bucket_start(r.time) == start),
            Err(error) if error.is_loss() => None,
            Err(_) => return None,
        });
    }
    Some(size_records)
}

/// A bucket to which a merge adds packs.
struct GrowingBucket {
    /// The revision of the stored bucket, or 0 if there is none yet.
    revision: Revision,
    bucket: StoredBucket,
}

impl GrowingBucket {
    /// Reads what has been merged so far of the 10 minutes from `start`. Returns `None` if a new
    /// value would lose something that a newer release has written.
    fn read(store: &dyn Metastorage, start: ClusterTime) -> Result<Option<Self>, StoreError> {
        let stored = store.get(&size_bucket_key(start), None)?;
        let revision = stored.as_ref().map_or(0, |entry| entry.mod_revision);
        inject!(MergeOverwritesBucket, let stored = None::<Entry>);
        let bucket = match stored.as_ref().map(StoredBucket::from_entry) {
            None => Some(StoredBucket::default()),
            Some(Ok(bucket)) => bucket.added.is_empty().then_some(bucket),
            Some(Err(error)) => error.is_loss().then(|| SizeSums::of_damaged().into()),
        };
        Ok(bucket.map(|bucket| Self { revision, bucket }))
    }
}

/// Finds how far packing or merging has come: the time in the last key with `prefix` before
/// `until`. `None` if there is no such key within [`RECENT`], or if it is a bucket that can't be
/// read.
fn last_key_time(
    store: &dyn Metastorage,
    prefix: &[u8],
    until: ClusterTime,
) -> Result<Option<ClusterTime>, StoreError> {
    let mut range = time_range(prefix, until - RECENT, Some(until));
    range.reverse = true;
    range.limit = Some(1);
    let last = store.range(&range)?.pop();
    let valid = last
        .filter(|entry| prefix != SIZE_BUCKET_PREFIX || StoredBucket::from_entry(entry).is_ok());
    Ok(valid.and_then(|entry| time_in_key(prefix, &entry.key)))
}
