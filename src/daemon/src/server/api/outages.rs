//! Outage routes: the list, and one outage with its timeline.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use leasehold_format::model::ids::GroupSelection;
use leasehold_format::model::time::ClusterTime;
use leasehold_input::time::PastTime;
use leasehold_metadata::outages::OutageRecord;
use leasehold_metadata::records::ReadError;
use leasehold_metadata::records::outages::{self, OutageFilter, OutageList};
use leasehold_metastorage::store::Metastorage;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::server::api::query::StoreQuery;
use crate::server::api::time_range::resolve_time_range;
use crate::server::api::{OutageDetails, optional_text};
use crate::server::app::App;
use crate::server::extract::{ApiError, NoParameters, Path, Query};

/// The query of `GET /v1/outages`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OutagesQuery {
    /// Only outages that lasted at this time or later.
    /// The time has the same forms as in `/v1/sizes`.
    pub since: Option<PastTime>,
    /// Only outages that began before this time.
    pub until: Option<PastTime>,
    /// Only outages of leases of this node.
    pub node: Option<String>,
    /// Only outages of this table, distribution zone or partition.
    #[serde(default, with = "optional_text")]
    #[schemars(with = "String", extend("pattern" = "^(table|zone)/-?[0-9]{1,9}(/[0-9]{1,9})?$"))]
    pub group: Option<GroupSelection>,
}

impl OutagesQuery {
    fn filter(&self, store: &dyn Metastorage) -> Result<OutageFilter, ApiError> {
        let (since, until) = resolve_time_range(store, self.since, self.until)?;
        Ok(OutageFilter {
            since: since.unwrap_or(ClusterTime::ZERO),
            until,
            node: self.node.as_deref().map(Into::into),
            group: self.group,
        })
    }
}

impl StoreQuery for OutagesQuery {
    type Answer = OutageList;

    fn path(&self) -> String {
        "/v1/outages".to_owned()
    }

    fn answer(&self, store: &dyn Metastorage) -> Result<OutageList, ApiError> {
        Ok(outages::list(store, &self.filter(store)?, &[])?)
    }
}

/// `GET /v1/outages`
pub(crate) async fn list(
    State(app): State<App>,
    Query(query): Query<OutagesQuery>,
) -> Result<Response, ApiError> {
    app.respond_json(move |view| {
        let filter = query.filter(&**view.store())?;
        let open = view.open_outages();
        match outages::list(&**view.store(), &filter, &open) {
            // The store can't be read, which may be the very cause of the present outage. So still
            // list the open outages that this process knows, together with the error.
            Err(ReadError::Store(error)) if !open.is_empty() => {
                let selected = open.iter().filter(|record| filter.matches(record));
                Ok(OutageList {
                    outages: selected.map(|record| record.outage.clone()).collect(),
                    deleted: 0,
                    error: Some(error.to_string()),
                    note: None,
                })
            }
            list => Ok(list?),
        }
    })
    .await
}

/// A query for one outage.
#[derive(Serialize)]
pub struct OutageQuery {
    /// The number of the outage.
    #[serde(skip)]
    pub number: u64,
}

impl StoreQuery for OutageQuery {
    type Answer = OutageDetails;

    fn path(&self) -> String {
        format!("/v1/outages/{}", self.number)
    }

    fn answer(&self, store: &dyn Metastorage) -> Result<OutageDetails, ApiError> {
        details(store, self.number, &[])
    }
}

fn details(
    store: &dyn Metastorage,
    number: u64,
    open: &[Arc<OutageRecord>],
) -> Result<OutageDetails, ApiError> {
    let missing =
        format!("outage {number} is not stored: `leasehold outages` lists those that are");
    let record = outages::get(store, number, open)?;
    Ok(record.ok_or(ApiError::not_found(missing))?.into())
}

/// `GET /v1/outages/{number}`
pub(crate) async fn get(
    State(app): State<App>,
    Path(number): Path<u64>,
    Query(NoParameters {}): Query<NoParameters>,
) -> Result<Response, ApiError> {
    app.respond_json(move |view| details(&**view.store(), number, &view.open_outages()))
        .await
}
