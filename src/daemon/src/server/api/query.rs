//! Requests that need only the store, such as the list of leases. A command sends a [`StoreQuery`]
//! to the running process if there is one, and otherwise opens the store and answers the query
//! itself. Both ways use the same code, so they give the same answer.

use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::records::sizes::{self, ReportError, SizeReport, SizeRequest};
use leasehold_metastorage::store::Metastorage;
use leasehold_text::time::PastTime;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::server::extract::ApiError;

/// A request that a store alone can answer. Its route answers it, and so does a command that opens
/// the store itself. Its serialized fields are the query of the URL.
pub trait StoreQuery: Serialize {
    /// The body of the response.
    type Answer: DeserializeOwned;

    /// Path of the route.
    fn path(&self) -> String;

    /// Reads the answer. May block.
    fn answer(&self, store: &dyn Metastorage) -> Result<Self::Answer, ApiError>;
}

/// The absolute times of the parameters `since` and `until`. Reads the store only if one of them is
/// a duration.
pub(super) fn resolve_time_range(
    store: &dyn Metastorage,
    since: Option<PastTime>,
    until: Option<PastTime>,
) -> Result<(Option<ClusterTime>, Option<ClusterTime>), ApiError> {
    let is_relative = |time| matches!(time, Some(PastTime::Ago(_)));
    let newest = if is_relative(since) || is_relative(until) {
        newest_time(store)?
    } else {
        ClusterTime::ZERO
    };
    let since = since.map(|time| time.resolve(newest));
    let until = until.map(|time| time.resolve(newest));
    if until.is_some() && since > until {
        return Err(ApiError::bad_request("`since` must not be after `until`"));
    }
    Ok((since, until))
}

/// Time of the newest batch, or the Unix epoch if there is none.
pub(super) fn newest_time(store: &dyn Metastorage) -> Result<ClusterTime, ReportError> {
    if let Some(row) = sizes::read(store, ClusterTime::ZERO, None, Some(1))?.pop() {
        return Ok(row.time);
    }
    let merged = SizeReport::read(store, SizeRequest::between(ClusterTime::ZERO, None))?;
    Ok(merged.summary.last_time.unwrap_or(ClusterTime::ZERO))
}
