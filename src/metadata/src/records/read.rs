//! Reads the stored leases, which are a snapshot with its deltas applied, now or at an earlier
//! revision. A *record* here is one stored batch: a snapshot or a delta.

use leasehold_format::codec::delta::{DeltaError, DeltaLog};
use leasehold_format::codec::record::{RecordFormatError, decode_record};
use leasehold_format::codec::{DecodeError, Decoded, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::LeaseChange;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::Lease;
use leasehold_metastorage::store::{
    Entry, Metastorage, Op, Range, Revision, StoreError, Transaction,
};
use thiserror::Error;

use crate::records::keys::{
    BATCH_KEY, DELTA_PREFIX, HEARTBEAT_KEY, RecordError, SIZE_PREFIX, decode_time, delta_key,
    timestamp_in_key,
};

/// How often unreadable leases are read before they count as damaged in the store. The first
/// results may have been damaged in transit.
pub const MAX_READ_ATTEMPTS: u32 = 4;

/// The stored leases at one revision: a snapshot with its deltas applied.
#[derive(Clone, Debug, Default)]
pub struct StoredState {
    /// Revision of the last batch, snapshot or delta.
    pub revision: Revision,
    /// The leases, and the position of the next delta.
    pub delta_log: DeltaLog,
    /// Format of the snapshot; `None` in an empty store.
    pub snapshot_format: Option<Format>,
    /// Size of the last stored snapshot or delta, bytes.
    pub record_bytes: u64,
    /// Why the leases may differ from those that were written. Only a snapshot that was imported
    /// from Ignite can have such a doubt.
    pub doubt: Option<DecodeError>,
}

impl StoredState {
    /// The leases after all deltas have been applied.
    pub fn batch(&self) -> &LeaseBatch {
        self.delta_log.batch()
    }

    /// Decodes the snapshot and all deltas. Returns `None` if neither exists.
    ///
    /// # Errors
    /// If a value is not valid or a delta is missing.
    pub fn from_entries(entries: &[Option<Entry>]) -> Result<Option<Self>, RecordError> {
        let (snapshot, deltas) = match entries {
            [] => return Err(RecordError::MissingReads(0)),
            [None] => return Ok(None),
            [None, ..] => return Err(RecordError::MissingSnapshot),
            [Some(snapshot), deltas @ ..] => (snapshot, deltas),
        };
        let mut state = Self::from_snapshot(snapshot)?;
        for delta in deltas.iter().flatten() {
            state.apply_delta(delta)?;
        }
        Ok(Some(state))
    }

    /// Decodes a snapshot.
    ///
    /// # Errors
    /// If the value is not valid.
    pub fn from_snapshot(snapshot: &Entry) -> Result<Self, RecordError> {
        let decoded = decode_batch(snapshot)?;
        Ok(Self {
            revision: snapshot.mod_revision,
            delta_log: DeltaLog::new(snapshot.mod_revision, decoded.batch),
            snapshot_format: Some(decoded.format),
            record_bytes: snapshot.value.len() as u64,
            doubt: decoded.doubt,
        })
    }

    /// The lease of a group, with the revision of the last batch.
    pub fn lease(&self, group: GroupId) -> Option<(Revision, Lease)> {
        let batch = self.delta_log.batch();
        let row = batch.get(group)?;
        Some((self.revision, batch.lease(row)))
    }

    /// Applies the next delta, or a renewal that replaces the last one, and returns the changed
    /// leases.
    ///
    /// # Errors
    /// If the value is not valid or does not follow this state, which is unchanged then.
    pub fn apply_delta(&mut self, delta: &Entry) -> Result<Vec<LeaseChange>, RecordError> {
        let last = self.delta_log.delta_index();
        let revision = delta.mod_revision;
        let missing_delta = RecordError::MissingDelta {
            snapshot_revision: self.delta_log.snapshot_revision(),
            delta_index: last + 1,
        };
        let before = self
            .delta_log
            .before_renewal()
            .filter(|_| delta.key == delta_key(last));
        if before.is_none() && delta.key != delta_key(last + 1) {
            return Err(missing_delta);
        }
        let (delta_log, changes) = before
            .as_ref()
            .unwrap_or(&self.delta_log)
            .apply(&delta.value)
            .map_err(|error| match error {
                DeltaError::UnknownVersion(_) => RecordError::unsupported("delta", revision, error),
                _ => RecordError::invalid("delta", revision, error),
            })?;
        // A delta that overwrites the last one may only renew. Anything else means that writes were
        // missed, and `changes` would be relative to an earlier state than `self`.
        if before.is_some() && !delta_log.ends_with_renewal() {
            return Err(missing_delta);
        }
        self.delta_log = delta_log;
        self.revision = revision;
        self.record_bytes = delta.value.len() as u64;
        Ok(changes)
    }
}

/// Decodes the batch of a snapshot. An imported batch stays readable even if its bytes leave a
/// doubt.
///
/// # Errors
/// If the value is not valid.
pub fn decode_batch(snapshot: &Entry) -> Result<Decoded, RecordError> {
    let revision = snapshot.mod_revision;
    let record = decode_record(&snapshot.value).map_err(|error| match error {
        RecordFormatError::UnknownVersion(_) | RecordFormatError::UnknownFormat(_) => {
            RecordError::unsupported("batch", revision, error)
        }
        _ => RecordError::invalid("batch", revision, error),
    })?;
    record
        .decode_lenient()
        .map_err(|error| RecordError::unsupported("batch", revision, error))
}

/// Reads the time of the last heartbeat, now or at a revision. If the heartbeat is missing or
/// damaged, returns the time of the last batch. May block.
///
/// # Errors
/// If the store can't be read.
pub fn read_time(
    store: &dyn Metastorage,
    at: Option<Revision>,
) -> Result<Option<HybridTimestamp>, StoreError> {
    if let Some(Ok(time)) = store.get(HEARTBEAT_KEY, at)?.as_ref().map(decode_time) {
        return Ok(Some(time));
    }
    let last_size_record = store
        .range(&Range {
            at,
            limit: Some(1),
            reverse: true,
            ..Range::prefix(SIZE_PREFIX)
        })?
        .pop();
    Ok(last_size_record.and_then(|entry| timestamp_in_key(SIZE_PREFIX, &entry.key)))
}

/// Reads the leases, now or at a revision. Returns `None` if no batch is stored. May block.
///
/// # Errors
/// If the store can't be read, a value is not valid, or a delta is missing.
pub fn read(
    store: &dyn Metastorage,
    at: Option<Revision>,
) -> Result<Option<StoredState>, ReadError> {
    Ok(StoredState::from_entries(&read_entries(store, at)?)?)
}

/// Reads the snapshot and all deltas. The first result is the snapshot, or `None` if there is none.
pub(super) fn read_entries(
    store: &dyn Metastorage,
    at: Option<Revision>,
) -> Result<Vec<Option<Entry>>, StoreError> {
    let Some(revision) = at else {
        let reads = Transaction {
            success: vec![
                Op::Get(BATCH_KEY.into()),
                Op::GetPrefix(DELTA_PREFIX.into()),
            ],
            ..Transaction::default()
        };
        return Ok(store.invoke(reads)?.reads);
    };
    let mut entries = vec![store.get(BATCH_KEY, Some(revision))?];
    let deltas = store.range(&Range {
        at,
        ..Range::prefix(DELTA_PREFIX)
    })?;
    entries.extend(deltas.into_iter().map(Some));
    Ok(entries)
}

/// Why the stored leases can't be read.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ReadError {
    /// The store can't be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A stored value is not valid, or one is missing.
    #[error(transparent)]
    Record(#[from] RecordError),
}

/// The last stored batch in its encoded form, with the state that is needed to decode it.
#[derive(Clone, Debug)]
pub struct LastRecord {
    /// The record, a snapshot or a delta. It may be damaged.
    pub entry: Entry,
    /// The leases to which `entry` applies if it is a delta; `None` for a snapshot.
    pub previous_state: Option<StoredState>,
}

/// Reads the last snapshot or delta without decoding it, now or at a revision. Returns `None` if
/// there is none. May block.
///
/// # Errors
/// If the store can't be read, or the batches before that last one are damaged or missing.
pub fn read_last_record(
    store: &dyn Metastorage,
    at: Option<Revision>,
) -> Result<Option<LastRecord>, ReadError> {
    let mut entries = read_entries(store, at)?;
    let Some(Some(entry)) = entries.pop() else {
        return Ok(None);
    };
    let previous_state = if entries.is_empty() {
        None
    } else {
        StoredState::from_entries(&entries)?
    };
    Ok(Some(LastRecord {
        entry,
        previous_state,
    }))
}
