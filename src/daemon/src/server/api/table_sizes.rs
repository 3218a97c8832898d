//! `GET /v1/sizes/tables`: how much of one batch each table takes.

use std::cmp::Reverse;
use std::num::NonZeroUsize;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use leasehold_format::codec::breakdown::analyze_decoded;
use leasehold_format::codec::record::decode_record;
use leasehold_format::codec::{self, Format, naive_size};
use leasehold_format::model::ids::ObjectId;
use leasehold_metadata::records::{self, BATCH_KEY, StoredState};
use leasehold_metastorage::store::{Metastorage, Revision};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::server::api::batches::decoding_bytes;
use crate::server::api::query::StoreQuery;
use crate::server::app::App;
use crate::server::extract::{ApiError, Json, Query};
use crate::view::View;

/// The query of `GET /v1/sizes/tables`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TableSizesQuery {
    /// The batch that was current at this revision. Default: the latest.
    pub revision: Option<Revision>,
    /// List only this table or distribution zone, such as `table/7` or `zone/1`.
    #[schemars(with = "Option<String>")]
    pub table: Option<ObjectId>,
    /// List only this many of the largest. Default: all.
    pub limit: Option<NonZeroUsize>,
}

/// The parts of one batch. `tables`, `others`, `dictionary` and `header` add up to `batch`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TableSizes {
    /// The revision that stored the batch.
    pub revision: Revision,
    /// The variant of the compact format that the sizes refer to, such as `compact-v1`. No release
    /// of Ignite reads `compact-v2`.
    pub variant: String,
    /// The whole batch.
    pub batch: BatchPart,
    /// The header of the batch, with the numbers of tables and distribution zones.
    pub header: BatchPart,
    /// The dictionary of nodes. The naive format has none.
    pub dictionary: BatchPart,
    /// Number of tables and distribution zones that are not listed.
    pub other_tables: u64,
    /// The sum of the tables and distribution zones that are not listed.
    pub others: BatchPart,
    /// The tables and distribution zones, the largest in `compact` first.
    pub tables: Vec<TableSize>,
}

/// The part of a batch that belongs to one table or distribution zone.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TableSize {
    /// Its name, such as `table/7` or `zone/1`.
    #[schemars(with = "String")]
    pub table: ObjectId,
    /// Its size.
    #[serde(flatten)]
    pub size: BatchPart,
}

/// The size of a part of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct BatchPart {
    /// Number of leases.
    pub leases: u64,
    /// Size in the naive format, bytes. That format has no distribution zones, so they count as
    /// tables.
    pub naive_bytes: u64,
    /// Size in the compact format, bytes.
    pub compact_bytes: u64,
}

impl BatchPart {
    fn sum(tables: &[TableSize]) -> Self {
        let mut sum = Self::default();
        for table in tables {
            sum.leases += table.size.leases;
            sum.naive_bytes += table.size.naive_bytes;
            sum.compact_bytes += table.size.compact_bytes;
        }
        sum
    }
}

impl StoreQuery for TableSizesQuery {
    type Answer = TableSizes;

    fn path(&self) -> String {
        "/v1/sizes/tables".to_owned()
    }

    fn answer(&self, store: &dyn Metastorage) -> Result<TableSizes, ApiError> {
        let state = records::read(store, self.revision)?.ok_or_else(|| match self.revision {
            Some(revision) => {
                ApiError::not_found(format!("no batch had been stored at revision {revision}"))
            }
            None => ApiError::not_found("the cluster has stored no batch yet"),
        })?;
        let compact = read_as_compact(store, self.revision, &state)?;
        // A doubt about the holders of an imported batch does not affect its sizes.
        let breakdown = codec::decode_lenient(None, &compact)
            .and_then(|decoded| analyze_decoded(decoded, &compact))
            .map_err(|error| ApiError::internal(error.to_string()))?;
        let mut tables = Vec::new();
        for (table, size) in breakdown.objects() {
            let size = BatchPart {
                leases: size.leases as u64,
                naive_bytes: size.naive_bytes as u64,
                compact_bytes: size.compact_bytes as u64,
            };
            tables.push(TableSize { table, size });
        }
        let all = BatchPart::sum(&tables);
        let batch = BatchPart {
            leases: all.leases,
            naive_bytes: naive_size(&breakdown.decoded.batch) as u64,
            compact_bytes: compact.len() as u64,
        };
        let dictionary = BatchPart {
            compact_bytes: breakdown.dictionary_bytes() as u64,
            ..BatchPart::default()
        };
        let header = BatchPart {
            leases: 0,
            naive_bytes: batch.naive_bytes - all.naive_bytes,
            compact_bytes: batch.compact_bytes - all.compact_bytes - dictionary.compact_bytes,
        };

        let others;
        if let Some(wanted) = self.table {
            (tables, others) = tables.into_iter().partition(|size| size.table == wanted);
            if tables.is_empty() {
                let revision = state.revision;
                return Err(ApiError::not_found(format!(
                    "{wanted} has no lease in the batch of revision {revision}"
                )));
            }
        } else {
            tables.sort_by_key(|table| Reverse(table.size.compact_bytes));
            let limit = self.limit.map_or(usize::MAX, NonZeroUsize::get);
            others = tables.split_off(limit.min(tables.len()));
        }
        Ok(TableSizes {
            revision: state.revision,
            variant: breakdown.decoded.format.name().to_owned(),
            batch,
            header,
            dictionary,
            other_tables: others.len() as u64,
            others: BatchPart::sum(&others),
            tables,
        })
    }
}

/// Returns the batch in the compact format. If the batch was stored whole in that format, these are
/// the stored bytes, because encoding it again could choose another variant of the format, or order
/// the nodes differently than Ignite did.
fn read_as_compact(
    store: &dyn Metastorage,
    at: Option<Revision>,
    state: &StoredState,
) -> Result<Vec<u8>, ApiError> {
    if let Some(entry) = store.get(BATCH_KEY, at)?
        && entry.mod_revision == state.revision
        && let Ok(record) = decode_record(&entry.value)
        && record.format.is_compact()
    {
        return Ok(record.payload.to_vec());
    }
    let batch = state.batch().clone().normalized();
    codec::encode(Format::Compact.variant_for(&batch), &batch)
        .map_err(|error| ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, error.to_string()))
}

/// `GET /v1/sizes/tables`
pub(crate) async fn list(
    State(app): State<App>,
    Query(query): Query<TableSizesQuery>,
) -> Result<Response, ApiError> {
    let answer = move |view: &View| Ok(Json(query.answer(&**view.store())?).into_response());
    // The batch is decoded twice: from the store, and from the compact format.
    app.respond_large(2 * decoding_bytes(&app.view), Box::new(answer))
        .await
}
