//! HTTP server of a node process: its leases, client requests and their key statistics, health and metrics.

use std::future::pending;
use std::num::NonZeroUsize;
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{StatusCode, Uri};
use axum::middleware::from_fn_with_state;
use axum::response::Response;
use axum::routing::{get, post};
use serde::Deserialize;
use tokio::net::TcpListener;

use crate::exchange::chunk::{Chunk, ChunkError, ChunkReply, MAX_CHUNK_BYTES};
use crate::exchange::packet::{BINARY_STATISTICS_VERSION, PacketError, VersionRange};
use crate::model::ids::GroupId;
use crate::runtime::node::handle::NodeHandle;
use crate::runtime::node::statistics::{KEY_STATISTICS, LEASES, REQUESTS, ServedLeases, Windows};
use crate::runtime::view::stall_error;
use crate::server::api::load::WindowParameters;
use crate::server::api::{Health, optional_text};
use crate::server::app::RequestMetrics;
use crate::server::auth::Access;
use crate::server::connections::serve_connections;
use crate::server::extract::{ApiError, Json, NoParameters, NumberOrLatest, Path, Query};
use crate::server::memory::{self, MemoryBudget};
use crate::server::metrics::{self, ClientRequestMetrics};
use crate::server::probes::Probe;
use crate::server::routes::with_layers;

/// Client requests that are served at once. The node handles no packet meanwhile.
const MAX_REQUESTS_PER_CALL: usize = 512;

/// Maximum number of leases in a response.
const MAX_LEASES: usize = 10_000;

/// What the server of a node gives access to.
#[derive(Clone, Debug)]
pub struct NodeService {
    /// The node.
    pub node: NodeHandle,
    /// Authentication and permissions.
    pub access: Access,
    /// Protocol versions of the node. With only version 0, chunks and key statistics are JSON.
    pub versions: VersionRange,
    /// Totals for `/metrics`.
    pub requests: ClientRequestMetrics,
}

/// Serves requests until the future is dropped.
pub async fn serve(listener: TcpListener, service: NodeService) {
    let access = Arc::new(service.access.clone());
    let memory = MemoryBudget::default();
    let account_body = from_fn_with_state((memory.clone(), MAX_CHUNK_BYTES), memory::account_body);
    let requests = post(requests)
        .layer(DefaultBodyLimit::max(MAX_CHUNK_BYTES))
        .layer(account_body);
    let routes = Router::new()
        .route("/healthz", get(health))
        .route("/livez", get(live))
        .route("/readyz", get(ready))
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
        "no route {path}: this is a node, with the routes /healthz, /livez, /readyz, /metrics, {LEASES}, {KEY_STATISTICS} and {REQUESTS}"
    ))
}

async fn health(State(service): State<NodeService>) -> Health {
    let node = service.node.summary();
    let stall = stall_error(node.updated_at);
    Health {
        served: stall.is_none().then_some(node.serving),
        ..Health::new(stall.or(node.error))
    }
}

async fn live(State(service): State<NodeService>, probe: Probe) -> Response {
    probe.respond(&[("event_loop", stall_error(service.node.summary().updated_at))])
}

async fn ready(State(service): State<NodeService>, probe: Probe) -> Response {
    let node = service.node.summary();
    probe.respond(&[
        ("event_loop", stall_error(node.updated_at)),
        ("leases", node.error),
    ])
}

async fn metrics(State(service): State<NodeService>) -> Result<Response, ApiError> {
    metrics::node_metrics(&service.node.summary(), &service.requests, &service.access)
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
    if service.versions.max < BINARY_STATISTICS_VERSION {
        parameters.encoding.clear();
    }
    parameters.respond(&service.node.windows(), window)
}

async fn requests(
    State(service): State<NodeService>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Json<ChunkReply>, ApiError> {
    let body = body.map_err(|error| ApiError::new(error.status(), error.body_text()))?;
    let (chunk, stats) = Chunk::decode(&body, service.versions).map_err(|error| {
        let status = match error {
            ChunkError::Packet(PacketError::UnsupportedVersion { .. }) => {
                StatusCode::UNSUPPORTED_MEDIA_TYPE
            }
            _ => StatusCode::BAD_REQUEST,
        };
        ApiError::new(status, format!("request body: {error}"))
    })?;
    let mut refused = Vec::new();
    for (group, rows) in chunk.runs(MAX_REQUESTS_PER_CALL) {
        let requests = rows
            .clone()
            .map(|row| chunk.row(row))
            .map(|row| (row.key, row.cost));
        if !service
            .node
            .call(|node, now| node.serve_group(now, group, requests))
        {
            refused.extend(rows);
        }
    }
    let (reply, totals) = (ChunkReply::new(chunk.len(), refused), &service.requests);
    totals.served.inc_by(reply.served as u64);
    totals.refused.inc_by(reply.unserved as u64);
    totals.chunks.inc();
    totals.raw_bytes.inc_by(stats.raw_bytes);
    totals.wire_bytes.inc_by(stats.wire_bytes);
    Ok(Json(reply))
}
