//! `GET /v1/sizes`: the sizes of the stored batches over time.

use std::num::NonZeroU64;

use axum::extract::State;
use axum::response::Response;
use leasehold_metadata::records::sizes::{BucketWidth, ReportError, SizeReport};
use leasehold_metastorage::store::Metastorage;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::server::api::query::{StoreQuery, check_time_range};
use crate::server::app::App;
use crate::server::extract::{ApiError, Query};

const DEFAULT_BUCKETS: u64 = 100;

/// The query of `GET /v1/sizes`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SizesQuery {
    /// Only batches written at this time or later.
    pub since: Option<u64>,
    /// Only batches written before this time.
    pub until: Option<u64>,
    /// Width of a bucket, milliseconds. At most 60,000 buckets may have batches.
    #[schemars(range(min = 1000))]
    pub by: Option<u64>,
    /// Without `by`: the server chooses a round width that gives at most this many buckets. Default: 100.
    pub max_buckets: Option<NonZeroU64>,
}

impl StoreQuery for SizesQuery {
    type Answer = SizeReport;

    fn path(&self) -> String {
        "/v1/sizes".to_owned()
    }

    fn answer(&self, store: &dyn Metastorage) -> Result<SizeReport, ApiError> {
        check_time_range(self.since, self.until)?;
        let count = self.max_buckets.map_or(DEFAULT_BUCKETS, NonZeroU64::get);
        let width = self
            .by
            .map_or(BucketWidth::ForCount(count), BucketWidth::Millis);
        let report = SizeReport::read(store, self.since.unwrap_or(0), self.until, width);
        report.map_err(|error| match error {
            ReportError::Read(error) => error.into(),
            error => ApiError::bad_request(error.to_string()),
        })
    }
}

/// `GET /v1/sizes`
pub(crate) async fn report(
    State(app): State<App>,
    Query(query): Query<SizesQuery>,
) -> Result<Response, ApiError> {
    app.respond_json(move |view| {
        let _pin = view.history_pins().pin_briefly();
        query.answer(&**view.store())
    })
    .await
}
