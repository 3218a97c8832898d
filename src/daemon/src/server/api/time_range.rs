//! `GET /v1/time-range`: which times `since` and `until` stand for. The dashboard asks this, so
//! that it reads the times in its address as the commands do.

use axum::extract::State;
use axum::response::Response;
use leasehold_format::model::time::ClusterTime;
use leasehold_text::time::PastTime;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::server::api::optional_text;
use crate::server::api::query::{newest_time, resolve_time_range};
use crate::server::app::App;
use crate::server::extract::{ApiError, Query};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct TimeRangeQuery {
    /// Start of the range. The time has the same forms as in `/v1/sizes`.
    #[serde(default, deserialize_with = "optional_text::deserialize")]
    #[schemars(with = "Option<String>")]
    since: Option<PastTime>,
    /// End of the range, which is given like `since`.
    #[serde(default, deserialize_with = "optional_text::deserialize")]
    #[schemars(with = "Option<String>")]
    until: Option<PastTime>,
}

/// A range of cluster time, in milliseconds since the Unix epoch.
#[derive(Serialize, JsonSchema)]
pub(crate) struct TimeRange {
    /// Its start. Null if `since` is not given.
    since_ms: Option<u64>,
    /// The time before which it ends. Null if `until` is not given.
    until_ms: Option<u64>,
    /// Whether new batches leave the range as it is: neither end is a duration, and a batch has
    /// been stored at or after its end.
    is_final: bool,
}

/// `GET /v1/time-range`
pub(crate) async fn resolve(
    State(app): State<App>,
    Query(query): Query<TimeRangeQuery>,
) -> Result<Response, ApiError> {
    app.respond_json(move |view| {
        let store = &**view.store();
        let (since, until) = resolve_time_range(store, query.since, query.until)?;
        let is_final = match (query.since, query.until) {
            (None | Some(PastTime::At(_)), Some(PastTime::At(end))) => end <= newest_time(store)?,
            _ => false,
        };
        Ok(TimeRange {
            since_ms: since.map(ClusterTime::millis),
            until_ms: until.map(ClusterTime::millis),
            is_final,
        })
    })
    .await
}
