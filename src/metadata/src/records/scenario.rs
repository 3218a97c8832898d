//! The keys in which `leasehold run` keeps its scenario. Their values are JSON with a checksum.
//!
//! They belong to the simulator and not to the cluster, so no driver reads them, and no size record
//! counts them.

use leasehold_metastorage::store::{Entry, Metastorage, Op, Reason, ReasonKind, StoreError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::json::from_json_without_loss;
use crate::records::checksum::with_checksum;
use crate::records::keys::{RecordError, checked};
use crate::records::read::ReadError;

/// Prefix of the keys of the scenario.
pub const SCENARIO_PREFIX: &[u8] = b"scenario/";
/// Key of the operations and the simulated world.
pub const DEFINITION_KEY: &[u8] = b"scenario/definition";
/// Key of the position in the scenario.
pub const PROGRESS_KEY: &[u8] = b"scenario/progress";

/// The operation that stores a value under one of the keys of the scenario.
///
/// # Errors
/// If the value has no form in JSON.
pub fn put(key: &[u8], value: &impl Serialize) -> Result<Op, StoreError> {
    let json = serde_json::to_vec(value).map_err(|error| {
        StoreError::Invalid(Reason::new(ReasonKind::BadRequest, error.to_string()))
    })?;
    Ok(Op::Put(key.into(), with_checksum(&json).into()))
}

/// Reads one of the keys of the scenario. Returns `None` if it is missing. May block.
///
/// # Errors
/// If the store fails, or the value is damaged or of a newer release.
pub fn read<T: DeserializeOwned>(
    store: &dyn Metastorage,
    key: &[u8],
) -> Result<Option<T>, ReadError> {
    let entry = store.get(key, None)?;
    Ok(entry.as_ref().map(decode).transpose()?)
}

/// Decodes the value of one of the keys of the scenario.
fn decode<T: DeserializeOwned>(entry: &Entry) -> Result<T, RecordError> {
    from_json_without_loss(checked("scenario", entry)?, &[])
        .map_err(|error| RecordError::unsupported("scenario", entry.mod_revision, error))
}
