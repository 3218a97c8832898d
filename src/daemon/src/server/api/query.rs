//! [`StoreQuery`]: the requests that routes and commands answer with the same code.

use leasehold_format::model::time::ClusterTime;
use leasehold_metastorage::store::Metastorage;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::server::extract::ApiError;

/// A request that a store alone can answer. Its route answers it, and so does a command that opens the store itself.
/// Its serialized fields are the query of the URL.
pub trait StoreQuery: Serialize {
    /// The body of the response.
    type Answer: DeserializeOwned;

    /// Path of the route.
    fn path(&self) -> String;

    /// Reads the answer. May block.
    fn answer(&self, store: &dyn Metastorage) -> Result<Self::Answer, ApiError>;

    /// Parses the body of the response. This default is compiled in the crate of the commands, without optimisation, so a query
    /// with many rows has its own.
    fn parse_answer(body: &[u8]) -> serde_json::Result<Self::Answer> {
        serde_json::from_slice(body)
    }
}

pub(super) fn check_time_range(
    since: Option<ClusterTime>,
    until: Option<ClusterTime>,
) -> Result<(), ApiError> {
    if until.is_some() && since > until {
        Err(ApiError::bad_request("`since` must not be after `until`"))
    } else {
        Ok(())
    }
}
