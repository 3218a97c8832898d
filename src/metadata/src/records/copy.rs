//! Copies a cluster into a store that chooses its own revisions, as when a backup is restored into
//! etcd.
//!
//! Deltas and size records depend on their revisions, so they can't be copied as they are. The
//! leases become one snapshot, and the size records are merged into their sums. The cluster record
//! is written last, because drivers wait until it exists.

use leasehold_format::model::time::ClusterTime;
use leasehold_metastorage::store::{
    Bytes, Condition, Metastorage, Op, Range, Reason, ReasonKind, StoreError, Transaction,
};
use thiserror::Error;

use crate::catalog::Catalog;
use crate::catalog::limits::FixedLimits;
use crate::records::cluster::RECORD_KEY;
pub use crate::records::keys::COPY_KEY;
use crate::records::keys::{HEARTBEAT_KEY, LEASE_PREFIX, SIZE_PACK_PREFIX, WAITS_KEY, decode_time};
use crate::records::read::{ReadError, read};
use crate::records::request::{BatchWrite, StoreReply, StoreRequest};
use crate::records::sizes::{SizeEstimator, UnstoredLog, merge_transaction};
use crate::records::write::{encode, execute_request};

/// Maximum number of keys that one transaction copies or deletes. etcd allows 128 operations.
const MAX_KEYS: usize = 100;
/// Size of the values at which a transaction is complete. etcd allows 1.5 MiB.
const MAX_BYTES: usize = 256 << 10;

/// Checks that a store is not inside or around the prefix of another cluster. Backups and deletions
/// of the outer cluster would include the keys of the inner one. May block.
///
/// # Errors
/// If it is, or if the store fails.
pub fn check_not_nested(store: &dyn Metastorage) -> Result<(), PrefixError> {
    match store.find_nested_prefix(&[RECORD_KEY, COPY_KEY])? {
        Some(prefix) => Err(PrefixError::Nested(prefix)),
        None => Ok(()),
    }
}

/// Repeats [`check_not_nested`] after the first write to an empty prefix, and takes that write back
/// if the prefix is nested. Of two processes that write to nested prefixes at once, at least one
/// sees the key of the other. May block.
///
/// # Errors
/// If the prefix is nested, or the store fails. After such a failure the write may remain, so the
/// error is an unknown outcome.
pub fn confirm_not_nested(
    store: &dyn Metastorage,
    key: &[u8],
    value: &Bytes,
) -> Result<(), PrefixError> {
    let outcome_unknown = |error: StoreError| {
        let reason = Reason::new(ReasonKind::Backend, error.to_string());
        StoreError::UnknownOutcome(reason.with_source(error))
    };
    match check_not_nested(store) {
        Err(nested @ PrefixError::Nested(_)) => {
            let undo = Transaction {
                conditions: vec![Condition::Value(key.into(), value.clone())],
                success: vec![Op::Delete(key.into())],
                ..Transaction::default()
            };
            store.invoke(undo).map_err(outcome_unknown)?;
            Err(nested)
        }
        Err(PrefixError::Store(error)) => Err(outcome_unknown(error).into()),
        result => result,
    }
}

/// Why a cluster was not written to a prefix.
#[derive(Debug, Error)]
pub enum PrefixError {
    /// Another cluster uses this prefix, which contains the chosen prefix or is contained in it.
    #[error(
        "the prefix {0} has another cluster\nOne prefix must not be inside the other: choose another. Nothing was changed."
    )]
    Nested(String),
    /// The prefix has keys that are not those of an unfinished copy.
    #[error("the prefix has keys already: choose an empty one")]
    NotEmpty,
    /// The source has size records that this release can't merge without loss.
    #[error(
        "the backup has size records of a newer release: restore it with that release, or into a data directory. Nothing was changed."
    )]
    NewerSizes,
    /// A condition of a write has failed.
    #[error("another process writes to the prefix")]
    ConcurrentWrite,
    /// A store has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Copies the cluster in `source` to `target`, with `catalog` as its cluster record. An unfinished
/// copy in `target` is replaced. `source` is changed too: its size records are merged. May block.
///
/// # Errors
/// If a store fails, `source` has size records of a newer release, or `target` has other keys or is
/// nested with the prefix of another cluster.
pub fn copy_cluster(
    source: &dyn Metastorage,
    catalog: &Catalog,
    target: &dyn Metastorage,
) -> Result<(), PrefixError> {
    let page = Range {
        limit: Some(MAX_KEYS),
        ..Range::default()
    };
    if target.get(COPY_KEY, None)?.is_none() && !target.range(&page)?.is_empty() {
        return Err(PrefixError::NotEmpty);
    }
    merge_all_sizes(source)?;
    let id = Bytes::from(crc32fast::hash(catalog.encoded()).to_be_bytes());
    let write = |own: Option<&Bytes>, success| {
        let mut conditions = vec![Condition::Absent(RECORD_KEY.into())];
        conditions.extend(own.map(|id| Condition::Value(COPY_KEY.into(), id.clone())));
        let outcome = target.invoke(Transaction {
            conditions,
            success,
            ..Transaction::default()
        })?;
        outcome
            .succeeded
            .then_some(())
            .ok_or(PrefixError::ConcurrentWrite)
    };
    write(None, vec![Op::Put(COPY_KEY.into(), id.clone())])?;
    confirm_not_nested(target, COPY_KEY, &id)?;
    while let entries = target.range(&page)?
        && entries.len() > 1
    {
        let keys = entries.into_iter().map(|entry| entry.key);
        write(
            Some(&id),
            keys.filter(|key| **key != *COPY_KEY)
                .map(Op::Delete)
                .collect(),
        )?;
    }

    let (mut puts, mut bytes) = (Vec::new(), 0);
    for entry in source.range(&Range::default())? {
        if *entry.key == *RECORD_KEY
            || (entry.key.starts_with(LEASE_PREFIX)
                && ![WAITS_KEY, HEARTBEAT_KEY].contains(&&*entry.key))
        {
            continue;
        }
        bytes += entry.value.len();
        puts.push(Op::Put(entry.key, entry.value));
        if puts.len() == MAX_KEYS || bytes >= MAX_BYTES {
            write(Some(&id), std::mem::take(&mut puts))?;
            bytes = 0;
        }
    }
    write(Some(&id), puts)?;

    let state = match read(source, None) {
        Ok(state) => state,
        Err(ReadError::Store(error)) => return Err(error.into()),
        // Damaged leases are left out of the copy. The next driver grants new ones.
        Err(ReadError::Record(_)) => None,
    };
    let time = source
        .get(HEARTBEAT_KEY, None)?
        .and_then(|entry| decode_time(&entry).ok());
    if let (Some(state), Some(time)) = (state, time) {
        let batch = BatchWrite::first(
            state.batch().clone(),
            catalog.settings().store.storage_format(),
            time.tick(),
        );
        let encoded = encode(&batch).ok().map(|mut encoded| {
            let size_record = &mut encoded.size_record;
            size_record.set_formats(SizeEstimator::default().estimate(&batch.batch, 0));
            size_record.set_delta_position(UnstoredLog::new(&batch.batch, 0).position());
            encoded
        });
        match execute_request(target, StoreRequest::Write(Box::new(batch)), encoded) {
            StoreReply::Written { .. } => {}
            StoreReply::Unencodable(reason)
            | StoreReply::Unavailable(reason)
            | StoreReply::Unknown(reason) => {
                return Err(StoreError::Unavailable(Reason::new(
                    ReasonKind::IncompleteCopy,
                    reason,
                ))
                .into());
            }
            _ => return Err(PrefixError::ConcurrentWrite),
        }
    }
    write(
        Some(&id),
        vec![
            Op::Delete(COPY_KEY.into()),
            Op::Put(RECORD_KEY.into(), catalog.encoded().clone()),
        ],
    )
}

/// Replaces all size records and packs by their sums.
fn merge_all_sizes(store: &dyn Metastorage) -> Result<(), PrefixError> {
    let limits = FixedLimits::default();
    while let Some(merge) = merge_transaction(store, ClusterTime::MAX, ClusterTime::MAX, &limits)? {
        store.invoke(merge)?;
    }
    let first_pack = Range {
        limit: Some(1),
        ..Range::prefix(SIZE_PACK_PREFIX)
    };
    if store.range(&first_pack)?.is_empty() {
        Ok(())
    } else {
        Err(PrefixError::NewerSizes)
    }
}
