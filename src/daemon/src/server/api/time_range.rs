//! Which times the parameters `since` and `until` of any route stand for. `GET /v1/time-range`
//! tells the dashboard, so that it reads the times in its address as the commands do.

use axum::extract::State;
use axum::response::Response;
use leasehold_format::model::time::ClusterTime;
use leasehold_input::time::PastTime;
use leasehold_metadata::records::sizes;
use leasehold_metadata::reports::sizes::{ReportError, SizeReport, SizeRequest};
use leasehold_metastorage::store::Metastorage;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::server::app::App;
use crate::server::extract::{ApiError, Query};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct TimeRangeQuery {
    /// Start of the range. The time has the same forms as in `/v1/sizes`.
    since: Option<PastTime>,
    /// End of the range, which is given like `since`.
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
fn newest_time(store: &dyn Metastorage) -> Result<ClusterTime, ReportError> {
    if let Some(row) = sizes::read(store, ClusterTime::ZERO, None, Some(1))?.pop() {
        return Ok(row.time);
    }
    let merged = SizeReport::read(store, SizeRequest::between(ClusterTime::ZERO, None))?;
    Ok(merged.summary.last_time.unwrap_or(ClusterTime::ZERO))
}
