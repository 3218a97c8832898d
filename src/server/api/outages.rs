//! Outage routes: the list, and one outage with its timeline.

use axum::extract::State;
use axum::response::Response;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::model::ids::GroupSelection;
use crate::records::ReadError;
use crate::records::outages::{self, OutageFilter, OutageList};
use crate::server::api::{OutageDetails, optional_text};
use crate::server::app::App;
use crate::server::extract::{ApiError, NoParameters, Path, Query};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListParameters {
    /// Only outages that lasted at this time or later.
    since: Option<u64>,
    /// Only outages that began before this time.
    until: Option<u64>,
    /// Only outages of leases of this node.
    node: Option<String>,
    /// Only outages of this table, zone or partition.
    #[serde(default, deserialize_with = "optional_text::deserialize")]
    #[schemars(with = "String", extend("pattern" = "^(table|zone)/-?[0-9]{1,9}(/[0-9]{1,9})?$"))]
    group: Option<GroupSelection>,
}

/// `GET /v1/outages`
pub async fn list(
    State(app): State<App>,
    Query(parameters): Query<ListParameters>,
) -> Result<Response, ApiError> {
    app.respond_json(move |view| {
        let ListParameters {
            since,
            until,
            node,
            group,
        } = parameters;
        if until.is_some() && since > until {
            return Err(ApiError::bad_request("`since` must not be after `until`"));
        }
        let filter = OutageFilter {
            since: since.unwrap_or(0),
            until,
            node: node.map(Into::into),
            group,
        };
        let open = view.open_outages();
        match outages::list(&**view.store(), &filter, &open) {
            // The store may be the cause of the present outage.
            Err(ReadError::Store(error)) if !open.is_empty() => {
                let selected = open.iter().filter(|record| filter.matches(record));
                Ok(OutageList {
                    outages: selected.map(|record| record.outage.clone()).collect(),
                    deleted: 0,
                    error: Some(error.to_string()),
                })
            }
            list => Ok(list?),
        }
    })
    .await
}

/// `GET /v1/outages/{number}`
pub async fn get(
    State(app): State<App>,
    Path(number): Path<u64>,
    Query(NoParameters {}): Query<NoParameters>,
) -> Result<Response, ApiError> {
    app.respond_json(move |view| {
        let record = outages::get(&**view.store(), number, &view.open_outages())?;
        let record = record.ok_or_else(|| ApiError::not_found(OutageDetails::missing(number)))?;
        Ok(OutageDetails::from(record))
    })
    .await
}
