//! Batch routes: sizes of the stored batches, one batch in a chosen format, and its size in all
//! formats.

use std::num::NonZeroUsize;
use std::str::FromStr;
use std::sync::Arc;

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};
use leasehold_format::codec::{self, Format, UnknownFormat};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::time::ClusterTime;
use leasehold_input::time::PastTime;
use leasehold_metadata::records::{self, BATCH_KEY, DELTA_PREFIX, sizes};
use leasehold_metadata::reports::sizes::summarize;
use leasehold_metastorage::store::{Entry, Metastorage, Range, Revision, StoreError};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::server::api::query::StoreQuery;
use crate::server::api::time_range::resolve_time_range;
use crate::server::api::{Batches, Formats, optional_text};
use crate::server::app::App;
use crate::server::extract::{ApiError, Json, NumberOrLatest, Path, Query};
use crate::server::memory;
use crate::view::View;

const DEFAULT_ROWS: usize = 100;
/// Maximum number of size records in a response.
pub const MAX_ROWS: usize = 10_000;

/// The response header with the revision at which the returned batch was stored.
const REVISION_HEADER: HeaderName = HeaderName::from_static("leasehold-revision");

/// The response header that says why the leases of an imported batch can be wrong.
const DOUBT_HEADER: HeaderName = HeaderName::from_static("leasehold-doubt");

/// Memory for a decoded batch, bytes per lease.
const BYTES_PER_ROW: usize = 64;

/// Memory for a batch in its largest format, bytes per lease.
const BYTES_PER_LEASE: usize = 256;

/// Number of leases (one line each) in each piece of a streamed response body.
const LINES_PER_CHUNK: usize = 16;

/// The query of `GET /v1/batches`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BatchesQuery {
    /// Returns this number of the newest size records, at most 10,000. Without `since`, the
    /// default is 100.
    pub last: Option<NonZeroUsize>,
    /// Only size records written at this time or later. Without `last`, the response has the
    /// oldest 10,000 of them. The time has the same forms as in `/v1/sizes`.
    pub since: Option<PastTime>,
    /// Only size records written before this time.
    pub until: Option<PastTime>,
}

impl StoreQuery for BatchesQuery {
    type Answer = Batches;

    fn path(&self) -> String {
        "/v1/batches".to_owned()
    }

    /// With `since` but no `last`, the size records are the oldest ones from that time on.
    /// Otherwise they are the newest ones.
    fn answer(&self, store: &dyn Metastorage) -> Result<Batches, ApiError> {
        let (since, until) = resolve_time_range(store, self.since, self.until)?;
        let (rows, next) = if let (Some(since), None) = (since, self.last) {
            sizes::read_page(store, since, until, MAX_ROWS)?
        } else {
            let since = since.unwrap_or(ClusterTime::ZERO);
            let last = self.last.map_or(DEFAULT_ROWS, NonZeroUsize::get);
            let rows = sizes::read(store, since, until, Some(last.min(MAX_ROWS)))?;
            (rows, None)
        };
        Ok(Batches {
            summary: summarize(store, &rows)?,
            rows,
            next: next.map(ClusterTime::millis),
        })
    }
}

/// `GET /v1/formats`
pub(crate) async fn formats(State(app): State<App>) -> Result<Json<Arc<Formats>>, ApiError> {
    let format_sizes = Arc::clone(&app.format_sizes);
    let measure = move |view: &View| Ok(Json(format_sizes.measure_newest(view)));
    app.run_blocking(Box::new(measure)).await
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct BatchParameters {
    /// With `json`, the response has one line of JSON for each lease. With `stored`, it is the
    /// snapshot or the delta as it was stored. With the name of a format, it has all leases in
    /// that format.
    #[serde(default, deserialize_with = "optional_text::deserialize")]
    #[schemars(with = "String", extend("enum" = BatchEncoding::names(), "default" = "json"))]
    format: Option<BatchEncoding>,
    /// Returns the delta with this number instead of the last one. The number 0 selects the
    /// snapshot. Implies `format=stored`.
    index: Option<u16>,
}

/// Encoding of a batch in a response.
#[derive(Clone, Copy)]
enum BatchEncoding {
    /// One JSON object per lease and line.
    JsonLines,
    /// The bytes of the snapshot or the delta, exactly as they were stored.
    Stored,
    /// All leases in one of the formats.
    Format(Format),
}

impl BatchEncoding {
    fn names() -> Vec<&'static str> {
        let formats = Format::NAMED.map(Format::name);
        ["json", "stored"].into_iter().chain(formats).collect()
    }
}

impl FromStr for BatchEncoding {
    type Err = UnknownFormat;

    fn from_str(text: &str) -> Result<Self, UnknownFormat> {
        match text {
            "json" => Ok(Self::JsonLines),
            "stored" => Ok(Self::Stored),
            format => format.parse().map(Self::Format),
        }
    }
}

/// `GET /v1/batches/{revision}`: the batch that was current at a revision, or the latest one.
pub(crate) async fn get_batch(
    State(app): State<App>,
    Path(NumberOrLatest(revision)): Path<NumberOrLatest>,
    Query(parameters): Query<BatchParameters>,
) -> Result<Response, ApiError> {
    let encoding = parameters.format.unwrap_or(match parameters.index {
        Some(_) => BatchEncoding::Stored,
        None => BatchEncoding::JsonLines,
    });
    let index = parameters.index;
    if index.is_some() && !matches!(encoding, BatchEncoding::Stored) {
        return Err(ApiError::bad_request("`index` requires format=stored"));
    }
    let newest = app.view.leases();
    let leases = newest.as_ref().map_or(0, |newest| newest.batch.len());
    let bytes = match (encoding, newest) {
        // The newest batch is in the view already and all responses share it, so this response
        // needs no memory of its own.
        (BatchEncoding::JsonLines, Some(newest)) if revision.is_none() => {
            return Ok(lines_response(newest.revision, newest.batch.clone()));
        }
        (BatchEncoding::JsonLines, _) => BYTES_PER_ROW * leases,
        (BatchEncoding::Stored | BatchEncoding::Format(_), _) => BYTES_PER_LEASE * leases,
    };
    let read = move |view: &View| read_batch(view, revision, encoding, index);
    app.respond_large(bytes, Box::new(read)).await
}

/// The memory that it takes to decode all leases of a revision, bytes.
pub(super) fn decoding_bytes(view: &View) -> usize {
    BYTES_PER_ROW * view.leases().map_or(0, |update| update.batch.len())
}

fn read_batch(
    view: &View,
    at: Option<Revision>,
    encoding: BatchEncoding,
    index: Option<u16>,
) -> Result<Response, ApiError> {
    let store = &**view.store();
    let not_found = || match (at, index) {
        (None, None) => ApiError::not_found("the cluster has stored no batch yet"),
        _ => ApiError::not_found("no batch was stored at this revision"),
    };
    if let BatchEncoding::Stored = encoding {
        let record = match index {
            None => read_newest_record(store, at)?,
            Some(0) => store.get(BATCH_KEY, at)?,
            Some(index) => store.get(&records::delta_key(index.into()), at)?,
        };
        let record = record.ok_or_else(not_found)?;
        return Ok(binary_response(record.mod_revision, record.value.to_vec()));
    }
    let state = records::read(store, at)?.ok_or_else(not_found)?;
    let batch = state.delta_log.batch();
    let response = if let BatchEncoding::Format(format) = encoding {
        let bytes = codec::encode(format, batch)
            .map_err(|error| ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, error.to_string()))?;
        binary_response(state.revision, bytes)
    } else {
        lines_response(state.revision, batch.clone())
    };
    let doubt = state.doubt.map(|doubt| [(DOUBT_HEADER, doubt.to_string())]);
    Ok((doubt, response).into_response())
}

/// Reads the snapshot or delta that was written last, up to the revision `at`, without decoding it.
fn read_newest_record(
    store: &dyn Metastorage,
    at: Option<Revision>,
) -> Result<Option<Entry>, StoreError> {
    let mut range = Range::prefix(DELTA_PREFIX);
    range.at = at;
    range.limit = Some(1);
    range.reverse = true;
    let delta = store.range(&range)?.pop();
    let snapshot = store.get(BATCH_KEY, at)?;
    let records = delta.into_iter().chain(snapshot);
    Ok(records.max_by_key(|record| record.mod_revision))
}

fn lines_response(revision: Revision, batch: LeaseBatch) -> Response {
    let chunks = (0..batch.len()).step_by(LINES_PER_CHUNK).map(move |first| {
        let mut lines = Vec::new();
        for lease in batch.leases_from(first).take(LINES_PER_CHUNK) {
            serde_json::to_writer(&mut lines, &lease)?;
            lines.push(b'\n');
        }
        serde_json::Result::Ok(lines)
    });
    batch_response(revision, "application/x-ndjson", memory::stream(chunks))
}

fn binary_response(revision: Revision, bytes: Vec<u8>) -> Response {
    batch_response(revision, "application/octet-stream", bytes)
}

fn batch_response(revision: Revision, content_type: &str, body: impl IntoResponse) -> Response {
    let headers = [
        (CONTENT_TYPE, content_type.to_owned()),
        (REVISION_HEADER, revision.to_string()),
    ];
    (headers, body).into_response()
}
