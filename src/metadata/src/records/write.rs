//! Executes a driver's store requests, and encodes its batches. The daemon and the simulator both
//! call [`execute_request`], so every grant and renewal reaches the store through this file.
//! `commit.rs` has the conditions of the transactions.
//!
//! A *record* without a qualifier is an encoded batch here: a snapshot or a delta.

use std::time::Duration;

use leasehold_format::codec::delta::DeltaLog;
use leasehold_format::codec::record::encode_record;
use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::time::ClusterTime;
use leasehold_injected_bugs::inject;
use leasehold_metastorage::store::{
    Bytes, Condition, Entry, Metastorage, Op, Range, Revision, StoreError, Transaction,
};

use crate::catalog::limits::FixedLimits;
use crate::records::capacity::check_capacity;
use crate::records::checksum::with_checksum;
use crate::records::cluster::{RECORD_KEY, swap_record_if};
use crate::records::commit::{batch_conditions, epoch_conditions, takeover_conditions};
use crate::records::keys::{
    BATCH_KEY, DELTA_PREFIX, DONE_KEY, EPOCH_KEY, HEARTBEAT_KEY, PROBE_KEY, REACH_KEY, RecordError,
    SIZE_PREFIX, WAITS_KEY, decode_epoch, decode_time, decode_waits, delta_key, encode_done,
    encode_takeover, encode_time, encode_waits, find_damage, size_key, timestamp_in_key,
};
use crate::records::outages::{self, OUTAGE_PREFIX};
use crate::records::quota;
use crate::records::read::{ReadError, StoredState, read_entries};
use crate::records::request::{
    BatchWrite, Epoch, RecordKind, RecordSwap, StoreContents, StoreReply, StoreRequest,
};
use crate::records::retention::find_expired;
use crate::records::sizes::{self, SizeRecord};

/// How long before its common expiration a read looks for the size record of a batch. This is much
/// longer than a lease or an offer lasts, but keeps the read quick if a long history is retained.
const MAX_BATCH_LEAD: Duration = Duration::from_secs(60 * 60);

/// Executes a driver's request. For the write of a batch, the caller can pass the result of
/// [`encode`] as `encoded`, if it wants to time the encoding or to complete the size record. May
/// block.
pub fn execute_request(
    store: &dyn Metastorage,
    request: StoreRequest,
    encoded: Option<EncodedBatch>,
) -> StoreReply {
    let result = match request {
        StoreRequest::Read => {
            let transaction = Transaction {
                success: [
                    read_contents(),
                    outages::read_operations().into(),
                    vec![Op::Get(RECORD_KEY.into())],
                ]
                .concat(),
                ..Transaction::default()
            };
            store.invoke(transaction).and_then(|mut outcome| {
                let record = outcome.reads.pop().flatten();
                let mut reply = contents_reply(store, &outcome.reads, StoreReply::Read);
                if let StoreReply::Read(contents) = &mut reply {
                    contents.record = record.map(|entry| entry.value);
                    contents.time = read_later_batch_time(store, contents)?.or(contents.time);
                    let expiration = contents.delta_log.batch().common_expiration();
                    let earliest = HybridTimestamp::from_time(expiration.time() - MAX_BATCH_LEAD);
                    contents.batch_time = read_batch_time(store, contents, Some(earliest))?;
                }
                Ok(reply)
            })
        }
        StoreRequest::TakeEpoch {
            expected_epoch,
            heartbeat,
            id,
        } => {
            let conditions = takeover_conditions(expected_epoch, heartbeat);
            commit(
                store,
                conditions,
                vec![Op::Put(EPOCH_KEY.into(), encode_takeover(id))],
            )
        }
        StoreRequest::Heartbeat {
            epoch,
            time,
            reached_nodes,
        } => {
            let mut puts = vec![Op::Put(HEARTBEAT_KEY.into(), encode_time(time))];
            puts.extend(reached_nodes.map(|nodes| {
                Op::Put(REACH_KEY.into(), with_checksum(&nodes.to_be_bytes()).into())
            }));
            commit(store, epoch_conditions(epoch), puts)
        }
        StoreRequest::ReadRecord => store
            .get(RECORD_KEY, None)
            .map(|entry| StoreReply::Record(entry.map(|entry| entry.value))),
        StoreRequest::SwapRecord(swap) => replace_record(store, swap),
        StoreRequest::Probe => probe(store),
        StoreRequest::DeleteRemains(epoch) => delete_remains(store, epoch),
        StoreRequest::Write(write) => write_batch(store, &write, encoded),
        StoreRequest::WriteOutages { epoch, write } => {
            outages::write(store, &epoch_conditions(epoch), &write)
        }
        StoreRequest::CheckOutages(version) => {
            outages::read_if_changed(store, version).map(StoreReply::Outages)
        }
        StoreRequest::PruneOutages(kept) => outages::prune(store, kept).map(StoreReply::Committed),
        StoreRequest::Compact(revision) => store
            .compact(revision)
            .map(|()| StoreReply::Committed(revision)),
        StoreRequest::FindExpired(before) => find_expired(store, before).map(StoreReply::Expired),
        StoreRequest::MergeSizes {
            epoch,
            pack_before,
            merge_before,
            limits,
        } => merge_sizes(store, epoch, pack_before, merge_before, &limits),
    };
    result.unwrap_or_else(|error| match error {
        StoreError::UnknownOutcome(reason) => StoreReply::Unknown(reason.to_string()),
        StoreError::Damaged(_) => StoreReply::Unreadable(error.to_string()),
        _ => StoreReply::Unavailable(error.to_string()),
    })
}

/// Operations whose results [`contents_reply`] decodes.
fn read_contents() -> Vec<Op> {
    vec![
        Op::Get(EPOCH_KEY.into()),
        Op::Get(HEARTBEAT_KEY.into()),
        Op::Get(WAITS_KEY.into()),
        Op::Get(BATCH_KEY.into()),
        Op::GetPrefix(DELTA_PREFIX.into()),
    ]
}

/// Decodes the results of [`read_contents`], and wraps them with `reply`. If that fails, returns a
/// reply with the reason instead.
fn contents_reply(
    store: &dyn Metastorage,
    entries: &[Option<Entry>],
    reply: fn(Box<StoreContents>) -> StoreReply,
) -> StoreReply {
    match decode_contents(store, entries) {
        Ok(contents) => reply(contents.into()),
        Err(ReadError::Store(error)) => StoreReply::Unavailable(error.to_string()),
        Err(error) => StoreReply::Unreadable(error.to_string()),
    }
}

fn decode_contents(
    store: &dyn Metastorage,
    entries: &[Option<Entry>],
) -> Result<StoreContents, ReadError> {
    let is_outage = |entry: &Option<Entry>| {
        entry
            .as_ref()
            .is_some_and(|entry| entry.key.starts_with(OUTAGE_PREFIX))
    };
    let (outages, entries): (Vec<_>, Vec<_>) = entries.iter().cloned().partition(is_outage);
    let [epoch, heartbeat, waits, leases @ ..] = &entries[..] else {
        return Err(RecordError::MissingReads(entries.len()).into());
    };
    let revision = |entry: &Option<Entry>| entry.as_ref().map_or(0, |entry| entry.mod_revision);
    let (state, loss) = match StoredState::from_entries(leases) {
        // The leases may have been damaged only on their way from the store. They count as lost
        // only if a second read shows the same damage. Otherwise this request fails.
        Err(error @ RecordError::Invalid { .. })
            if StoredState::from_entries(&read_entries(store, None)?)
                .err()
                .as_ref()
                != Some(&error) =>
        {
            return Err(error.into());
        }
        Err(error) if error.is_loss() => {
            inject!(DeletedKeysHalt, return Err(error.into()));
            (None, Some(error.to_string()))
        }
        state => (state?, None),
    };
    Ok(StoreContents {
        epoch: epoch.as_ref().map(decode_epoch).unwrap_or_default(),
        loss,
        damage: entries
            .iter()
            .flatten()
            .find_map(find_damage)
            .map(|error| error.to_string()),
        outages: outages::decode_stored(store, &outages)?,
        record: None,
        revision: state.as_ref().map_or(0, |state| state.revision),
        batch_time: None,
        waits: waits.as_ref().and_then(|entry| decode_waits(entry).ok()),
        snapshot_format: state.as_ref().and_then(|state| state.snapshot_format),
        delta_log: state.map(|state| state.delta_log).unwrap_or_default(),
        heartbeat: revision(heartbeat),
        time: heartbeat.as_ref().and_then(|entry| decode_time(entry).ok()),
    })
}

/// Runs operations if the conditions hold. Otherwise returns the store's contents.
fn commit(
    store: &dyn Metastorage,
    conditions: Vec<Condition>,
    success: Vec<Op>,
) -> Result<StoreReply, StoreError> {
    let outcome = store.invoke(Transaction {
        conditions,
        success,
        failure: read_contents(),
    })?;
    Ok(if outcome.succeeded {
        StoreReply::Committed(outcome.revision)
    } else {
        contents_reply(store, &outcome.reads, StoreReply::Conflict)
    })
}

/// Finds out whether the store would accept a heartbeat, without changing anything.
fn probe(store: &dyn Metastorage) -> Result<StoreReply, StoreError> {
    let outcome = store.invoke(Transaction {
        conditions: Vec::new(),
        success: vec![Op::Delete(PROBE_KEY.into())],
        // This branch is never taken. But a full etcd accepts deletions, and refuses a transaction
        // with a put in either branch.
        failure: vec![Op::Put(PROBE_KEY.into(), Vec::new().into())],
    })?;
    Ok(StoreReply::Committed(outcome.revision))
}

/// Deletes the snapshot and the deltas if some of them are missing or damaged. A repeated request
/// deletes no new leases.
fn delete_remains(store: &dyn Metastorage, epoch: Epoch) -> Result<StoreReply, StoreError> {
    let entries = read_entries(store, None)?;
    let is_incomplete = StoredState::from_entries(&entries).is_err_and(|error| error.is_loss())
        && read_entries(store, None)? == entries;
    let snapshot = entries.first().and_then(Option::as_ref);
    let mut conditions = epoch_conditions(epoch);
    conditions.push(Condition::ModRevision(
        BATCH_KEY.into(),
        snapshot.map_or(0, |entry| entry.mod_revision),
    ));
    let remains = entries.into_iter().flatten().filter(|_| is_incomplete);
    commit(
        store,
        conditions,
        remains.map(|entry| Op::Delete(entry.key)).collect(),
    )
}

fn write_batch(
    store: &dyn Metastorage,
    write: &BatchWrite,
    encoded: Option<EncodedBatch>,
) -> Result<StoreReply, StoreError> {
    let encoded = match encoded.map_or_else(|| encode(write), Ok) {
        Ok(encoded) => encoded,
        Err(error) => return Ok(StoreReply::Unencodable(error.to_string())),
    };
    match store.invoke(write_transaction(write, &encoded)) {
        Ok(outcome) if outcome.succeeded => Ok(StoreReply::Written {
            revision: outcome.revision,
            delta_log: Box::new(encoded.delta_log(outcome.revision)),
        }),
        Ok(mut outcome) => {
            let own_size_record = outcome.reads.pop().flatten();
            let mut reply = contents_reply(store, &outcome.reads, StoreReply::Conflict);
            if let StoreReply::Conflict(stored) = &mut reply
                && stored.epoch == write.epoch
            {
                stored.batch_time = match own_size_record {
                    Some(size_record) if size_record.mod_revision == stored.revision => {
                        Some(write.time)
                    }
                    _ if stored.revision > write.previous_revision => {
                        read_batch_time(store, stored, write.previous_time)?
                    }
                    _ => read_batch_time(store, stored, None)?,
                };
            }
            Ok(reply)
        }
        Err(StoreError::TooLarge { limit, hint, .. }) => {
            let reason = describe_too_large(write, &encoded, limit, hint);
            Ok(StoreReply::Unencodable(reason))
        }
        // The store also limits the number of operations in a transaction. A snapshot can exceed
        // that limit, because it needs one for each delta that it deletes.
        Err(error @ StoreError::Invalid(_)) => Ok(StoreReply::Unencodable(error.to_string())),
        Err(error) => Err(error),
    }
}

fn write_transaction(write: &BatchWrite, encoded: &EncodedBatch) -> Transaction {
    let mut failure = read_contents();
    failure.push(Op::Get(size_key(write.time)));
    Transaction {
        conditions: batch_conditions(write),
        success: write_operations(write, encoded),
        failure,
    }
}

/// The operations that store a batch, its size record and a heartbeat. Without the conditions that
/// [`execute_request`] adds, they are only safe in a store that has no other writer.
pub fn write_operations(write: &BatchWrite, encoded: &EncodedBatch) -> Vec<Op> {
    let size_record = encoded.size_record.encode();
    let record = encoded.record.as_slice().into();
    let last_delta = write.delta_log.delta_index();
    let mut operations = Vec::new();
    if write.record_kind == RecordKind::Delta {
        let index = write.delta_log.next_index(&write.changed);
        operations.push(Op::Put(delta_key(index), record));
    } else {
        operations.push(Op::Put(BATCH_KEY.into(), record));
        inject!(DeltaOnWrongSnapshot, let last_delta = 0);
        operations.extend((1..=last_delta).map(|index| Op::Delete(delta_key(index))));
    }
    for (key, value) in done_and_waits(write) {
        operations.push(Op::Put(key.into(), value));
    }
    operations.push(Op::Put(size_key(write.time), size_record.into()));
    operations.push(Op::Put(HEARTBEAT_KEY.into(), encode_time(write.time)));
    operations
}

/// The keys and values that are stored with only some batches.
fn done_and_waits(write: &BatchWrite) -> Vec<(&'static [u8], Bytes)> {
    let mut values = Vec::new();
    if !write.done_until.is_empty() {
        values.push((DONE_KEY, encode_done(&write.done_until)));
        inject!(DoneNotStored, values.pop());
    }
    if let Some(waits) = write.waits {
        values.push((WAITS_KEY, encode_waits(waits)));
    }
    values
}

/// Reads the time of the last batch if it is not before the stored heartbeat. A new driver needs
/// the latest stored time to check its clock.
///
/// The heartbeat can be the older of the two, because a driver sends heartbeats from its takeover
/// on, before it has read the store. If that driver was frozen, they replace the stored time by an
/// earlier one. See the scenario `own-heartbeat-hides-last-batch`.
///
/// This read takes another call, for which an ordinary takeover has no time. So it is only made if
/// the heartbeat is from an epoch that has no batch yet, or if all leases had expired by the time
/// of the heartbeat. Otherwise the expiration of a valid lease shows a driver well enough how far
/// cluster time has come.
fn read_later_batch_time(
    store: &dyn Metastorage,
    contents: &StoreContents,
) -> Result<Option<HybridTimestamp>, StoreError> {
    let Some(heartbeat) = contents.time else {
        return Ok(None);
    };
    let epoch = contents.epoch.revision;
    let is_before_first_batch = contents.revision < epoch && epoch < contents.heartbeat;
    let last_expiration = contents.delta_log.batch().expirations().max();
    if !is_before_first_batch && last_expiration > Some(heartbeat) {
        return Ok(None);
    }
    let range = Range {
        start: size_key(heartbeat).to_vec(),
        limit: Some(1),
        reverse: true,
        ..Range::prefix(SIZE_PREFIX)
    };
    let size_record = store.range(&range)?.pop();
    Ok(size_record.and_then(|size_record| timestamp_in_key(SIZE_PREFIX, &size_record.key)))
}

/// The time of the last batch in `contents`, which is known not to be before `earliest`. `None` if
/// that batch is older than the epoch, as it is right after a takeover, or if its size record is
/// not the last one.
fn read_batch_time(
    store: &dyn Metastorage,
    contents: &StoreContents,
    earliest: Option<HybridTimestamp>,
) -> Result<Option<HybridTimestamp>, StoreError> {
    let revision = contents.revision;
    if revision <= contents.epoch.revision {
        return Ok(None);
    }
    let mut range = Range {
        limit: Some(1),
        reverse: true,
        ..Range::prefix(SIZE_PREFIX)
    };
    // The range is kept short if possible, because etcd sorts a whole range to read it backwards.
    if let Some(time) = earliest {
        range.start = size_key(time).to_vec();
    }
    let size_record = store
        .range(&range)?
        .pop()
        .filter(|size_record| size_record.mod_revision == revision);
    Ok(size_record.and_then(|size_record| timestamp_in_key(SIZE_PREFIX, &size_record.key)))
}

/// Replaces the cluster record, unless a command has made the cluster too large.
fn replace_record(store: &dyn Metastorage, swap: RecordSwap) -> Result<StoreReply, StoreError> {
    if let Some(old) = &swap.before_command
        && let Err(error) = check_capacity(store, Some(old), &swap.new)
    {
        return Ok(StoreReply::Unencodable(error.to_string()));
    }
    // A transaction has the old record and the new one. The last third is kept for other changes,
    // such as new nodes.
    let max_record_bytes = store.max_write_bytes() / 3;
    if swap.creates_tables() && swap.new.encoded().len() as u64 > max_record_bytes {
        return Ok(StoreReply::Unencodable(format!(
            "the cluster record would have more than {max_record_bytes} bytes: drop some tables"
        )));
    }
    quota::prepare_swap(store, swap.creates_tables())?;
    let conditions = swap.epoch.map(epoch_conditions).unwrap_or_default();
    swap_record_if(store, conditions, swap.expected, &swap.new)
}

fn merge_sizes(
    store: &dyn Metastorage,
    epoch: Epoch,
    pack_before: ClusterTime,
    merge_before: ClusterTime,
    limits: &FixedLimits,
) -> Result<StoreReply, StoreError> {
    let Some(mut transaction) = sizes::merge_transaction(store, pack_before, merge_before, limits)?
    else {
        return store.revision().map(StoreReply::Committed);
    };
    transaction.conditions.extend(epoch_conditions(epoch));
    Ok(StoreReply::Committed(store.invoke(transaction)?.revision))
}

/// A batch that is encoded as a snapshot or a delta, and ready to be stored.
#[derive(Clone, Debug)]
pub struct EncodedBatch {
    /// The size record that is stored with the batch. The caller may add to it before the write.
    pub size_record: SizeRecord,
    record: Vec<u8>,
    record_kind: RecordKind,
    /// Format of the encoded batch; for a delta, the format of snapshots.
    format: Format,
    /// The leases that are stored after the write. The revision of a new snapshot is not known
    /// yet.
    delta_log: DeltaLog,
}

/// Encodes a batch write. This is the expensive part of [`execute_request`].
///
/// # Errors
/// If the formats can't represent the leases, or a delta would have too many changes.
pub fn encode(write: &BatchWrite) -> Result<EncodedBatch, RecordError> {
    let mut batch = write.batch.clone();
    if write.record_kind == RecordKind::Delta {
        let (delta_log, record) = write
            .delta_log
            .make_or_replace_delta(batch, &write.changed)?;
        return Ok(EncodedBatch::new(write, record, write.format, delta_log));
    }
    // A reader decodes a snapshot in its normalized form, and applies later deltas to that. So the
    // writer must continue from the same form.
    batch.normalize_expirations();
    let written = batch.clone();
    batch.normalize_dictionary();
    let variant = write.format.variant_for(&batch);
    let (record, format) = match encode_full(&batch, variant) {
        Err(_) if write.substitute != write.format => {
            (encode_full(&batch, write.substitute)?, write.substitute)
        }
        record => (record?, variant),
    };
    let mut delta_log = DeltaLog::from_normalized(0, batch);
    if write.record_kind == RecordKind::Snapshot {
        delta_log = delta_log.continue_with(written, &write.delta_log);
    }
    Ok(EncodedBatch::new(write, record, format, delta_log))
}

fn encode_full(batch: &LeaseBatch, format: Format) -> Result<Vec<u8>, RecordError> {
    let payload = codec::encode(format, batch)?;
    Ok(encode_record(format, &payload)?)
}

impl EncodedBatch {
    fn new(write: &BatchWrite, record: Vec<u8>, format: Format, delta_log: DeltaLog) -> Self {
        let mut size_record = SizeRecord::of(write, format, record.len() as u64);
        for (key, value) in done_and_waits(write) {
            size_record.add_bookkeeping((key.len() + value.len()) as u64);
        }
        Self {
            size_record,
            record,
            record_kind: write.record_kind,
            format,
            delta_log,
        }
    }

    /// Size of the snapshot or delta with its header, bytes.
    pub fn bytes(&self) -> u64 {
        self.record.len() as u64
    }

    /// Returns the stored leases after the write at this revision.
    pub fn delta_log(self, revision: Revision) -> DeltaLog {
        match self.record_kind {
            RecordKind::Delta => self.delta_log,
            _ => self.delta_log.at_revision(revision),
        }
    }
}

/// Describes a batch that is too large for the store, and options that make it smaller.
fn describe_too_large(
    write: &BatchWrite,
    encoded: &EncodedBatch,
    limit: u64,
    hint: &str,
) -> String {
    // The size record in `encoded` also counts bytes of earlier transactions, to which this limit
    // does not apply.
    let size_record = SizeRecord::of(write, encoded.format, encoded.bytes());
    let mut text = format!(
        "the {} batch of {} bytes, {} leases, is above the store's limit of {limit} bytes a \
         transaction{hint}",
        size_record.format, size_record.record_bytes, size_record.leases
    );
    let is_delta = write.record_kind == RecordKind::Delta;
    let batch = write.batch.clone().normalized();
    let others = [Format::Compact, Format::Columnar].into_iter();
    let sizes = others.filter_map(|format| {
        let variant = format.variant_for(&batch);
        if !is_delta && variant == encoded.format {
            return None;
        }
        let bytes = encode_full(&batch, variant).ok()?.len() as u64;
        let is_below_limit = bytes + size_record.bookkeeping_bytes <= limit;
        is_below_limit.then(|| format!("{bytes} bytes in {format} (--format {format})"))
    });
    let sizes: Vec<_> = sizes.collect();
    if sizes.is_empty() {
        text.push_str(". No other format is small enough");
        return text;
    }
    text.push_str(&format!(". The same leases take {}", sizes.join(" and ")));
    if write.record_kind == RecordKind::Full {
        text.push_str(". Renewals are much smaller as deltas (--layout delta)");
    }
    text
}
