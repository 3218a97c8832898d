//! `GET /v1/sizes`: the sizes of the stored batches over time.

use std::num::{NonZeroU64, NonZeroUsize};
use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_input::time::PastTime;
use leasehold_metadata::catalog::duration::parse_millis;
use leasehold_metadata::catalog::error::SettingError;
use leasehold_metadata::reports::sizes::{
    BucketWidth, MIN_BUCKET, ReportError, SizeReport, SizeRequest,
};
use leasehold_metastorage::store::Metastorage;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::server::api::query::StoreQuery;
use crate::server::api::time_range::resolve_time_range;
use crate::server::extract::ApiError;

const DEFAULT_BUCKETS: u64 = 100;

/// Maximum length of the list of the largest batches.
pub const MAX_LARGEST: usize = 10_000;

/// The query of `GET /v1/sizes`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SizesQuery {
    /// Only batches written at this time or later: a duration before the newest batch such as
    /// `1h`, a time in UTC such as `2026-03-20T09:46`, or Unix milliseconds.
    pub since: Option<PastTime>,
    /// Only batches written before this time, which is given like `since`.
    pub until: Option<PastTime>,
    /// Width of a bucket, at least a second: a duration such as `10m`, or milliseconds. At most
    /// 60,000 buckets may have batches.
    pub by: Option<String>,
    /// Without `by`: the server chooses a round width that gives at most this many buckets.
    /// Default: 100.
    pub max_buckets: Option<NonZeroU64>,
    /// Also lists this number of the largest batches, at most 10,000.
    #[schemars(range(max = MAX_LARGEST))]
    pub largest: Option<NonZeroUsize>,
}

impl StoreQuery for SizesQuery {
    type Answer = SizeReport;

    fn path(&self) -> String {
        "/v1/sizes".to_owned()
    }

    fn answer(&self, store: &dyn Metastorage) -> Result<SizeReport, ApiError> {
        let buckets = self.max_buckets.map_or(DEFAULT_BUCKETS, NonZeroU64::get);
        let invalid = |error| ApiError::bad_request(format!("by: {error}"));
        let width = match &self.by {
            Some(text) => BucketWidth::Fixed(match text.parse() {
                Ok(millis) => Duration::from_millis(millis),
                Err(_) => parse_width(text).map_err(invalid)?,
            }),
            None => BucketWidth::ForCount(buckets),
        };
        let largest = self.largest.map_or(0, NonZeroUsize::get);
        if largest > MAX_LARGEST {
            return Err(ApiError::bad_request(
                "largest: at most 10,000 batches are listed",
            ));
        }
        let (since, until) = resolve_time_range(store, self.since, self.until)?;
        let request = SizeRequest {
            since: since.unwrap_or(ClusterTime::ZERO),
            until,
            width,
            largest,
        };
        Ok(SizeReport::read(store, request)?)
    }
}

impl From<ReportError> for ApiError {
    fn from(error: ReportError) -> Self {
        match error {
            ReportError::Read(error) => error.into(),
            error => Self::bad_request(error.to_string()),
        }
    }
}

/// Parses the width of a bucket, such as `10m`.
///
/// # Errors
/// If the text is no duration, less than a second, or months or years.
pub fn parse_width(text: &str) -> Result<Duration, SettingError> {
    // The parser of durations gives months and years these average lengths. A width that is a
    // multiple of one of them was probably written in that unit.
    const MONTH: Duration = Duration::from_secs(2_630_016);
    const YEAR: Duration = Duration::from_secs(31_557_600);
    let width = parse_millis(text)?;
    let is_multiple_of = |unit: Duration| width.millis().is_multiple_of(unit.millis());
    if width < MIN_BUCKET {
        Err(SettingError(ReportError::TooNarrow.to_string()))
    } else if is_multiple_of(MONTH) || is_multiple_of(YEAR) {
        Err(SettingError(
            "months and years differ in length: use days, such as 30d".to_owned(),
        ))
    } else {
        Ok(width)
    }
}
