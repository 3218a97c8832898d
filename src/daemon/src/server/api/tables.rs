//! `GET /v1/tables`: the leaseholder of each partition, as an index into the list of nodes. That is
//! compact enough for the dashboard to draw a map of all partitions.

use std::num::NonZeroUsize;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::{GroupId, ObjectId};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::server::api::batches::decoding_bytes;
use crate::server::api::paging::{Cursor, Moment};
use crate::server::api::{TableEntry, Tables, optional_text};
use crate::server::app::App;
use crate::server::extract::{ApiError, Json, Query};
use crate::view::View;

/// A page ends with the table that reaches this number of partitions.
const MAX_PAGE_PARTITIONS: usize = 250_000;

/// The regular expression for the parameter `after` in `/openapi.json`.
const CURSOR_PATTERN: &str = "^(table|zone)/-?[0-9]{1,9}(@[0-9]{1,19}@[0-9]{1,15})?$";

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListParameters {
    /// The value of `next` from the previous page, or a table after which a new listing begins.
    /// 404 if the store no longer has the revision of the previous page.
    #[serde(default, deserialize_with = "optional_text::deserialize")]
    #[schemars(with = "String", extend("pattern" = CURSOR_PATTERN, "examples" = ["table/7"]))]
    after: Option<Cursor<ObjectId>>,
    /// Maximum number of tables. A page also ends after about 250,000 partitions.
    limit: Option<NonZeroUsize>,
}

/// `GET /v1/tables`
pub(crate) async fn list(
    State(app): State<App>,
    Query(parameters): Query<ListParameters>,
) -> Result<Response, ApiError> {
    let Some(moment) = parameters.after.and_then(|cursor| cursor.moment) else {
        let read = move |view: &View| {
            let (moment, batch) = Moment::current(view);
            Ok(page(view, &batch, moment, &parameters))
        };
        return app.respond_json(read).await;
    };
    let respond = move |view: &View| {
        Ok(Json(page(view, &moment.leases(view)?, moment, &parameters)).into_response())
    };
    app.respond_large(decoding_bytes(&app.view), Box::new(respond))
        .await
}

fn page(view: &View, batch: &LeaseBatch, moment: Moment, parameters: &ListParameters) -> Tables {
    let objects = view.tables();
    let status = view.status();
    let limit = parameters.limit.map_or(usize::MAX, NonZeroUsize::get);
    let after = parameters
        .after
        .map(|cursor| (cursor.id.kind, cursor.id.id));
    let mut page = Tables {
        revision: moment.revision,
        nodes: status.nodes.iter().map(|node| node.name.clone()).collect(),
        tables: Vec::new(),
        next: None,
    };
    // Index in `page.nodes` of each node in the batch's dictionary.
    let dictionary = batch.dictionary();
    let nodes: Vec<_> = (0..dictionary.nodes().len() as u32)
        .map(|index| {
            // A node that has restarted does not hold its earlier leases.
            let (id, _) = dictionary.node(index);
            status.nodes.iter().position(|node| node.id == Some(id))
        })
        .collect();
    let mut partitions = 0;
    let mut remaining = objects.iter().filter(|(object, _)| Some(*object) > after);
    for ((kind, id), count) in remaining.by_ref() {
        let mut holders = vec![None; count as usize];
        let first = GroupId::first_of(kind, id);
        let rows = batch.rows().iter_from_group(first);
        for row in rows.take_while(|row| row.group().same_object(first)) {
            let state = row.state_at(batch.common_expiration(), moment.time);
            let node = nodes.get(row.holder() as usize).copied().flatten();
            if let Some(holder) = holders.get_mut(row.group().partition() as usize) {
                *holder = node.filter(|_| state.is_valid()).map(|node| node as u32);
            }
        }
        partitions += holders.len();
        page.tables.push(TableEntry { kind, id, holders });
        if partitions >= MAX_PAGE_PARTITIONS || page.tables.len() >= limit {
            break;
        }
    }
    if remaining.next().is_some() {
        page.next = page.tables.last().map(|table| {
            let id = ObjectId {
                kind: table.kind,
                id: table.id,
            };
            let moment = Some(moment);
            Cursor { id, moment }.to_string()
        });
    }
    page
}
