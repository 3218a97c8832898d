//! Requests that need only the store, such as the list of leases. A command sends a [`StoreQuery`]
//! to the running process if there is one, and otherwise opens the store and answers the query
//! itself. Both ways use the same code, so they give the same answer.

use axum::extract::State;
use axum::response::Response;
use leasehold_metastorage::store::Metastorage;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::server::app::App;
use crate::server::extract::{ApiError, Query};

/// A request that a store alone can answer. Its route answers it, and so does a command that opens
/// the store itself. Its serialized fields are the query of the URL.
pub trait StoreQuery: Serialize {
    /// The body of the response.
    type Answer: DeserializeOwned;

    /// Path of the route.
    fn path(&self) -> String;

    /// Reads the answer. May block.
    fn answer(&self, store: &dyn Metastorage) -> Result<Self::Answer, ApiError>;
}

/// The handler of a route whose answer takes several reads of the store. No compaction deletes
/// history between them.
pub(crate) async fn respond<Q>(
    State(app): State<App>,
    Query(query): Query<Q>,
) -> Result<Response, ApiError>
where
    Q: StoreQuery<Answer: Serialize> + Send + 'static,
{
    app.respond_json(move |view| {
        let _pin = view.history_pins().pin(&**view.store())?;
        query.answer(&**view.store())
    })
    .await
}
