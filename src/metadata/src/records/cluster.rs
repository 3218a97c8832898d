//! Reads and replaces the [`ClusterRecord`](crate::catalog::record::ClusterRecord), the one stored
//! value that has the cluster's id, tables, nodes and settings. A [`Catalog`] is this record in
//! decoded form.

use leasehold_injected_bugs::inject;
use leasehold_metastorage::store::{Bytes, Condition, Metastorage, Op, StoreError, Transaction};

use crate::catalog::Catalog;
use crate::records::keys::RecordError;
use crate::records::read::ReadError;
use crate::records::request::StoreReply;

/// Key of the cluster record, which has the cluster's id, tables, nodes and settings.
pub const RECORD_KEY: &[u8] = b"cluster/identity";

/// Reads and decodes the cluster record; `None` if the store has none. May block.
///
/// # Errors
/// If the store fails, or the cluster record can't be decoded.
pub fn read_catalog(store: &dyn Metastorage) -> Result<Option<Catalog>, ReadError> {
    let catalog = store
        .get(RECORD_KEY, None)?
        .map(|entry| Catalog::decode(entry.value));
    Ok(catalog.transpose().map_err(RecordError::Cluster)?)
}

/// Stores a new cluster record if the stored one still has the value `expected`, where `None` means
/// that there is none. Returns [`StoreReply::Committed`], or else [`StoreReply::Record`] with the
/// stored value. It compares values and not revisions, because a restored store uses revisions
/// again. May block.
///
/// # Errors
/// If the store fails.
pub fn swap_record(
    store: &dyn Metastorage,
    expected: Option<Bytes>,
    new: &Catalog,
) -> Result<StoreReply, StoreError> {
    swap_record_if(store, Vec::new(), expected, new)
}

/// Works like [`swap_record`], but stores the record only if the further `conditions` hold too.
pub(super) fn swap_record_if(
    store: &dyn Metastorage,
    conditions: Vec<Condition>,
    expected: Option<Bytes>,
    new: &Catalog,
) -> Result<StoreReply, StoreError> {
    let mut transaction = Transaction::put(RECORD_KEY, new.encoded().to_vec());
    transaction.conditions = conditions;
    transaction.failure.push(Op::Get(RECORD_KEY.into()));
    transaction.conditions.push(match expected {
        Some(value) => Condition::Value(RECORD_KEY.into(), value),
        None => Condition::Absent(RECORD_KEY.into()),
    });
    inject!(RecordWithoutCondition, transaction.conditions.pop());
    let mut outcome = store.invoke(transaction)?;
    Ok(if outcome.succeeded {
        StoreReply::Committed(outcome.revision)
    } else {
        StoreReply::Record(outcome.reads.pop().flatten().map(|entry| entry.value))
    })
}
