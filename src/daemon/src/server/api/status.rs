//! Status routes: the instance, its nodes and their traffic, renewals, and the event stream.

use std::num::NonZeroUsize;
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::sse::{Event, KeepAlive};
use axum::response::{IntoResponse, Response, Sse};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::BroadcastStream;
use tokio_stream::wrappers::errors::BroadcastStreamRecvError;

use crate::server::api::{ExchangeStatus, Health, Nodes, RenewalList, TimelineResponse};
use crate::server::app::App;
use crate::server::auth::Permission;
use crate::server::connections::ConnectionSlot;
use crate::server::extract::{ApiError, Json, NoParameters, Query};
use crate::server::probes::Probe;
use crate::status::Status;
use crate::warnings::{Warning, warnings};

/// Number of renewals that `GET /v1/renewals` returns without `last`.
const DEFAULT_RENEWALS: usize = 100;

/// The status of the daemon. Counts and totals start with the process.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Status")]
pub(crate) struct StatusResponse {
    #[serde(flatten)]
    status: Status,
    /// The problems besides `error` that the terminal and the dashboard show, the most urgent
    /// first.
    warnings: Vec<Warning>,
}

/// `GET /v1/status`
pub(crate) async fn status(State(app): State<App>) -> Json<StatusResponse> {
    let status = app.view.status();
    let warnings = warnings(&status);
    Json(StatusResponse { status, warnings })
}

/// `GET /healthz`
pub(crate) async fn health(State(app): State<App>) -> Health {
    let status = app.view.status();
    Health {
        served: Some(status.served),
        groups: Some(status.groups),
        ..Health::new(status.error)
    }
}

/// `GET /livez`
pub(crate) async fn live(State(app): State<App>, probe: Probe) -> Response {
    probe.respond(&[("event_loop", app.view.stall())])
}

/// `GET /readyz`. A driver is ready even without nodes, because a deployment may let nodes reach a
/// driver only once it is ready.
pub(crate) async fn ready(State(app): State<App>, probe: Probe) -> Response {
    probe.respond(&[
        ("event_loop", app.view.stall()),
        ("store", app.view.status().store_error),
    ])
}

impl IntoResponse for Health {
    /// 200, or 503 with an error.
    fn into_response(self) -> Response {
        let code = match self.error {
            None => StatusCode::OK,
            Some(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        (code, Json(self)).into_response()
    }
}

/// `GET /v1/nodes`
pub(crate) async fn nodes(State(app): State<App>) -> Json<Nodes> {
    let status = app.view.status();
    Json(Nodes {
        time: status.time,
        nodes: status.nodes,
        drivers: status.drivers,
        lease_wait: status.lease_wait,
    })
}

/// `GET /v1/peers`
pub(crate) async fn peers(State(app): State<App>) -> Json<ExchangeStatus> {
    app.refresh_exchange().await;
    let time = app.view.status().cluster_time();
    Json(ExchangeStatus::new(time, &app.view.exchange()))
}

/// `GET /v1/scenario`
pub(crate) async fn scenario(State(app): State<App>) -> Json<Value> {
    Json(app.view.settings().document.clone())
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RenewalParameters {
    /// Number of renewals. The server keeps the last 1,440.
    #[schemars(extend("default" = DEFAULT_RENEWALS))]
    last: Option<NonZeroUsize>,
}

/// `GET /v1/renewals`
pub(crate) async fn renewals(
    State(app): State<App>,
    Query(parameters): Query<RenewalParameters>,
) -> Json<RenewalList> {
    let last = parameters.last.map_or(DEFAULT_RENEWALS, NonZeroUsize::get);
    let renewals = app.view.renewals(last);
    Json(RenewalList { renewals })
}

/// `GET /v1/timeline`
pub(crate) async fn timeline(
    State(app): State<App>,
    Query(NoParameters {}): Query<NoParameters>,
) -> Result<Response, ApiError> {
    app.respond_json(|view| {
        let timeline = view.timeline();
        Ok(TimelineResponse {
            events: timeline
                .events
                .into_iter()
                .map(|(_, event)| event)
                .collect(),
            nodes: timeline.nodes,
            holders: timeline.holders.into(),
        })
    })
    .await
}

/// Data of the event `lagged`: the client has read too slowly and missed `lost` events.
#[derive(Serialize)]
struct Lagged {
    event: &'static str,
    lost: u64,
}

/// `GET /v1/events`: server-sent events until the client disconnects or the server shuts down.
pub(crate) async fn events(
    State(app): State<App>,
    Extension(slot): Extension<ConnectionSlot>,
    Extension(permission): Extension<Permission>,
    Query(NoParameters {}): Query<NoParameters>,
) -> Result<impl IntoResponse, ApiError> {
    let permit = Arc::clone(&app.stream_permits).try_acquire_owned();
    let permit = permit
        .map_err(|_| ApiError::unavailable("too many event streams are open: close one first"))?;
    // Subscribes before the response begins, so that the client gets all events after its head.
    let events = BroadcastStream::new(app.view.subscribe());
    let mut id = 0_u64;
    let events = events.map(move |event| {
        let _permit = &permit;
        let sse = match event {
            Ok(event) => {
                id += 1;
                Event::default().event(event.name()).json_data(&*event)
            }
            Err(BroadcastStreamRecvError::Lagged(lost)) => {
                // Ids count missed events too.
                id += lost;
                let event = "lagged";
                Event::default()
                    .event(event)
                    .json_data(Lagged { event, lost })
            }
        };
        sse.map(|sse| sse.id(id.to_string()))
    });
    let events = Sse::new(app.shutdown.end_stream(permission.limit(events)));
    Ok((slot.release(), events.keep_alive(KeepAlive::default())))
}
