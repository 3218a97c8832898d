//! `GET /v1/sizes`: the sizes of the stored batches over time.

use std::num::NonZeroU64;

use axum::extract::State;
use axum::response::Response;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::records::sizes::{BucketWidth, ReportError, SizeReport};
use crate::server::app::App;
use crate::server::extract::{ApiError, Query};

const DEFAULT_BUCKETS: u64 = 100;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Parameters {
    /// Only batches written at this time or later.
    since: Option<u64>,
    /// Only batches written before this time.
    until: Option<u64>,
    /// Width of a bucket, milliseconds. At most 60,000 buckets may have batches.
    #[schemars(range(min = 1000))]
    by: Option<u64>,
    /// Without `by`: the server chooses a round width that gives at most this many buckets. Default: 100.
    max_buckets: Option<NonZeroU64>,
}

/// `GET /v1/sizes`
pub async fn report(
    State(app): State<App>,
    Query(parameters): Query<Parameters>,
) -> Result<Response, ApiError> {
    let (since, until) = (parameters.since.unwrap_or(0), parameters.until);
    if until.is_some_and(|until| since > until) {
        return Err(ApiError::bad_request("`since` must not be after `until`"));
    }
    let count = (parameters.max_buckets).map_or(DEFAULT_BUCKETS, NonZeroU64::get);
    let width = (parameters.by).map_or(BucketWidth::ForCount(count), BucketWidth::Millis);
    app.respond_json(move |view| {
        let _pin = view.history_pins().pin_briefly();
        SizeReport::read(&**view.store(), since, until, width).map_err(|error| match error {
            ReportError::Read(error) => error.into(),
            error => ApiError::bad_request(error.to_string()),
        })
    })
    .await
}
