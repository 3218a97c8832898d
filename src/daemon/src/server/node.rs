//! HTTP server of a node process: its leases, client requests and their key statistics, health and
//! metrics.

use std::future::pending;
use std::num::NonZeroUsize;
use std::sync::{Arc, LazyLock};

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{DefaultBodyLimit, FromRef, State};
use axum::handler::Handler;
use axum::http::{StatusCode, Uri};
use axum::middleware::from_fn_with_state;
use axum::response::Response;
use leasehold_embed::embedded::{EmbeddedNode, Route};
use leasehold_embed::handle::NodeHandle;
use leasehold_embed::statistics::{KEY_STATISTICS, LEASES, REQUESTS, ServedLeases, Windows};
use leasehold_exchange::chunk::{Chunk, ChunkError, ChunkReply, MAX_CHUNK_BYTES};
use leasehold_exchange::packet::{BINARY_STATISTICS_VERSION, PacketError, VersionRange};
use leasehold_format::model::ids::GroupId;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::net::TcpListener;

use crate::server::api::load::WindowParameters;
use crate::server::api::{Health, optional_text};
use crate::server::app::RequestMetrics;
use crate::server::auth::Access;
use crate::server::connections::serve_connections;
use crate::server::extract::{ApiError, Json, NoParameters, NumberOrLatest, Path, Query};
use crate::server::layers::{method_not_allowed, with_layers};
use crate::server::memory::{self, MemoryBudget};
use crate::server::metrics::{self, ClientRequestMetrics};
use crate::server::openapi::{Body, Document};
use crate::server::probes::Probe;
use crate::server::roles::AccessRole::{Anonymous, Node, Reader};
use crate::server::route::{self, RouteMethod};
use crate::server::sidecar::{self, HeldLease};
use crate::view::stall_error;

/// Maximum number of client requests that are counted under one lock of the node. The node handles
/// no packet while it is locked.
const MAX_REQUESTS_PER_CALL: usize = 512;

/// Maximum number of leases in a response.
const MAX_LEASES: usize = 10_000;

/// Everything that the caller of [`serve`] provides to the HTTP server of a node.
#[derive(Clone, Debug)]
pub struct NodeService {
    /// The running node, which handlers lock for each call.
    pub node: NodeHandle,
    /// The [`EmbeddedNode`] behind `node`, through which `/v1/route` asks a driver for the
    /// holder of a partition. `None` if the node has no drivers.
    pub embedded: Option<EmbeddedNode>,
    /// Authentication and permissions.
    pub access: Access,
    /// Protocol versions of the node. With only version 0, chunks and key statistics are JSON.
    pub versions: VersionRange,
    /// Totals for `/metrics`.
    pub requests: ClientRequestMetrics,
}

impl FromRef<NodeService> for NodeHandle {
    fn from_ref(service: &NodeService) -> Self {
        service.node.clone()
    }
}

impl FromRef<NodeService> for Option<EmbeddedNode> {
    fn from_ref(service: &NodeService) -> Self {
        service.embedded.clone()
    }
}

/// Serves requests until the future is dropped.
pub async fn serve(listener: TcpListener, service: NodeService) {
    let access = Arc::new(service.access.clone());
    let memory = MemoryBudget::default();
    let (routes, roles) = route::assemble(route_methods(&memory));
    let routes = routes
        .fallback(not_found)
        .method_not_allowed_fallback(method_not_allowed)
        .with_state(service);
    let tls = access.tls.clone();
    let router = with_layers(routes, roles, access, memory, RequestMetrics::default());
    serve_connections(listener, tls, router, Box::pin(pending())).await;
}

/// All routes, with their descriptions for `/openapi.json`.
fn route_methods(memory: &MemoryBudget) -> Vec<RouteMethod<NodeService>> {
    let account_body = from_fn_with_state((memory.clone(), MAX_CHUNK_BYTES), memory::account_body);
    let requests = requests
        .layer(DefaultBodyLimit::max(MAX_CHUNK_BYTES))
        .layer(account_body);
    vec![
        RouteMethod::get("/v1/leases/{kind}/{object}/{partition}", Reader, sidecar::lease)
            .summary("lease", "Fencing token and remaining time of a partition")
            .details("The response is 404 if this node may not serve the partition now.")
            .returns::<HeldLease>(),
        RouteMethod::get("/v1/route/{kind}/{object}/{partition}", Reader, sidecar::route)
            .summary("route", "Node and advertised address for a partition")
            .details("The node asks a driver. The response is 404 if the partition has no lease.")
            .returns::<Route>(),
        RouteMethod::get("/v1/events", Reader, sidecar::events)
            .summary("events", "Changes of the leases of this node")
            .details("Server-sent events `acquired`, `ending` and `ended`. Their data is JSON: `event`, and `leases` with the `group` and \
                 the `token` of each. A stream begins with the leases under which the node serves. Events give no right to serve.")
            .media("Success", &["text/event-stream"]),
        RouteMethod::get("/healthz", Anonymous, health)
            .summary("health", "Health check")
            .json::<Health>(200, "Healthy")
            .json::<Health>(503, "Degraded"),
        RouteMethod::get("/livez", Anonymous, live)
            .summary("live", "Whether the process works, or needs a restart")
            .query::<Probe>()
            .json::<Health>(200, "Alive")
            .json::<Health>(503, "A check fails"),
        RouteMethod::get("/readyz", Anonymous, ready)
            .summary("ready", "Whether the node can get leases")
            .query::<Probe>()
            .json::<Health>(200, "Ready")
            .json::<Health>(503, "A check fails"),
        RouteMethod::get("/metrics", Reader, metrics)
            .summary("metrics", "Metrics for Prometheus")
            .media("OpenMetrics text format", &["application/openmetrics-text"]),
        RouteMethod::get("/openapi.json", Anonymous, open_api)
            .summary("openapi", "This document")
            .media("Success", &["application/json"]),
        RouteMethod::get(LEASES, Reader, leases)
            .summary("leases", "Leases under which the node serves, in pages")
            .query::<LeaseParameters>()
            .returns::<ServedLeases>(),
        RouteMethod::get(KEY_STATISTICS, Reader, windows)
            .summary("keyStatistics", "Cost of the requests by table")
            .returns::<Windows>(),
        RouteMethod::get("/v1/key-statistics/{window}", Reader, window)
            .summary("keyStatisticsOfWindow", "Key statistics of 10 seconds")
            .query::<WindowParameters>()
            .media("Success", &["application/json", "application/octet-stream"]),
        // A reader may not send client requests, because the load that they add can make the driver
        // move leases.
        RouteMethod::post(REQUESTS, Node, requests)
            .summary("requests", "Count client requests")
            .details(
                "A list of objects with `group`, `key` and `cost`, or a chunk as described in docs/FORMATS.md.",
            )
            .request(Body::new(None, &["application/json", "application/octet-stream"], None))
            .returns::<ChunkReply>(),
    ]
}

async fn not_found(uri: Uri) -> ApiError {
    let path: String = uri.path().chars().take(200).collect();
    ApiError::not_found(format!(
        "no route {path}: this is a node, see /openapi.json"
    ))
}

async fn open_api() -> Json<&'static Document> {
    static DOCUMENT: LazyLock<Document> = LazyLock::new(|| {
        let mut document = route::describe(route_methods(&MemoryBudget::default()));
        document.info.title = "leasehold node".to_owned();
        document.info.description =
            "The leases of one node, for the service that runs next to it.".to_owned();
        // The base document is shared with drivers. Remove the parts that only their routes use.
        document.tags.clear();
        let components = &mut document.components;
        components.request_bodies.clear();
        components.responses.remove("Batch");
        components.parameters.retain(|name, _| {
            let segment = format!("{{{name}}}");
            document.paths.keys().any(|path| path.contains(&segment))
        });
        document
    });
    Json(&DOCUMENT)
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

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct LeaseParameters {
    /// Returns the leases after this partition.
    #[schemars(with = "String")]
    #[serde(default, deserialize_with = "optional_text::deserialize")]
    after: Option<GroupId>,
    /// Number of leases per page, at most 10,000.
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
            time: node.replica(now).map(|(_, time)| time.millis()),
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
    let reply = ChunkReply::new(chunk.len(), refused);
    let totals = &service.requests;
    totals.served.inc_by(reply.served as u64);
    totals.refused.inc_by(reply.unserved as u64);
    totals.chunks.inc();
    totals.raw_bytes.inc_by(stats.raw_bytes);
    totals.wire_bytes.inc_by(stats.wire_bytes);
    Ok(Json(reply))
}
