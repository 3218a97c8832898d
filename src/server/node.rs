//! HTTP server of a node process: its leases, client requests and their key statistics, health and metrics.

use std::future::pending;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::Uri;
use axum::middleware::from_fn_with_state;
use axum::response::Response;
use axum::routing::{get, post};
use serde::Deserialize;
use tokio::net::TcpListener;

use crate::daemon::clock::uptime;
use crate::daemon::node::handle::NodeHandle;
use crate::daemon::node::statistics::{
    ClientRequest, KEY_STATISTICS, LEASES, REQUESTS, ServeResult, ServedLeases, Windows,
};
use crate::daemon::view::MAX_STALL;
use crate::model::ids::GroupId;
use crate::model::lease::Request;
use crate::server::api::load::WindowParameters;
use crate::server::api::{Health, optional_text};
use crate::server::app::RequestMetrics;
use crate::server::auth::Access;
use crate::server::connections::serve_connections;
use crate::server::extract::{ApiError, Json, NoParameters, NumberOrLatest, Path, Query};
use crate::server::memory::{self, MemoryBudget};
use crate::server::metrics;
use crate::server::routes::with_layers;

/// Largest body of client requests, bytes: about 10,000 requests, which do not delay lease renewals.
const MAX_BODY_BYTES: usize = 1024 * 1024;

/// Maximum number of leases in a response.
const MAX_LEASES: usize = 10_000;

/// What the server of a node gives access to.
#[derive(Clone, Debug)]
pub struct NodeService {
    /// The node.
    pub node: NodeHandle,
    /// Authentication and permissions.
    pub access: Access,
    /// Whether key statistics can be requested in the binary encoding. False emulates older releases.
    pub supports_binary: bool,
}

/// Serves requests until the future is dropped.
pub async fn serve(listener: TcpListener, mut service: NodeService) {
    // Client requests do not change the cluster, so they need no permission.
    service.access.allow_faults = true;
    let access = Arc::new(service.access.clone());
    let memory = MemoryBudget::default();
    let account_body = from_fn_with_state((memory.clone(), MAX_BODY_BYTES), memory::account_body);
    let requests = post(requests)
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .layer(account_body);
    let routes = Router::new()
        .route("/healthz", get(health))
        .route("/metrics", get(metrics))
        .route(LEASES, get(leases))
        .route(KEY_STATISTICS, get(windows))
        .route(&format!("{KEY_STATISTICS}/{{window}}"), get(window))
        .route(REQUESTS, requests)
        .fallback(not_found)
        .with_state(service);
    let tls = access.tls.clone();
    let router = with_layers(routes, access, memory, RequestMetrics::default());
    serve_connections(listener, tls, router, pending()).await;
}

async fn not_found(uri: Uri) -> ApiError {
    let path: String = uri.path().chars().take(200).collect();
    ApiError::not_found(format!(
        "no route {path}: this is a node, with the routes /healthz, /metrics, {LEASES}, {KEY_STATISTICS} and {REQUESTS}"
    ))
}

async fn health(State(service): State<NodeService>) -> Health {
    let node = service.node.summary();
    let silence = Duration::from_micros(uptime().saturating_sub(node.updated_at));
    let stall = (silence > MAX_STALL)
        .then(|| format!("the event loop has stood still for {} s", silence.as_secs()));
    Health {
        served: stall.is_none().then_some(node.serving),
        ..Health::new(stall.or(node.error))
    }
}

async fn metrics(State(service): State<NodeService>) -> Result<Response, ApiError> {
    metrics::node_metrics(&service.node.summary())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LeaseParameters {
    #[serde(default, deserialize_with = "optional_text::deserialize")]
    after: Option<GroupId>,
    limit: Option<NonZeroUsize>,
}

async fn leases(
    State(service): State<NodeService>,
    Query(LeaseParameters { after, limit }): Query<LeaseParameters>,
) -> Result<Json<ServedLeases>, ApiError> {
    let limit = limit.map_or(MAX_LEASES, NonZeroUsize::get).min(MAX_LEASES);
    let page = service.node.call(|node, now| {
        let mut served = node.leases(now, after);
        let leases: Vec<_> = served.by_ref().take(limit).collect();
        ServedLeases {
            node: node.incarnation().clone(),
            time: node.replica(now).map(|(_, time)| time),
            next: served
                .next()
                .and(leases.last())
                .map(|lease| lease.group.to_string()),
            leases,
        }
    });
    Ok(Json(page))
}

async fn windows(
    State(service): State<NodeService>,
    Query(NoParameters {}): Query<NoParameters>,
) -> Json<Windows> {
    Json(Windows::of(&service.node.windows()))
}

async fn window(
    State(service): State<NodeService>,
    Path(window): Path<NumberOrLatest>,
    Query(mut parameters): Query<WindowParameters>,
) -> Result<Response, ApiError> {
    if !service.supports_binary {
        parameters.encoding.clear();
    }
    parameters.respond(&service.node.windows(), window)
}

async fn requests(
    State(service): State<NodeService>,
    Json(requests): Json<Vec<ClientRequest>>,
) -> Result<Json<ServeResult>, ApiError> {
    let requests = requests.into_iter().map(Request::try_from);
    let requests = requests.collect::<Result<Vec<_>, _>>();
    let requests = requests.map_err(|error| ApiError::bad_request(error.to_string()))?;
    let result = service.node.call(|node, now| {
        let served = requests
            .iter()
            .filter(|request| node.serve(now, request))
            .count() as u64;
        ServeResult {
            served,
            unserved: requests.len() as u64 - served,
        }
    });
    Ok(Json(result))
}
