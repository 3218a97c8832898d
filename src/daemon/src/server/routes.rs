//! The table of all routes of `leasehold run` and `leasehold driver`. Each entry has the path, the
//! lowest role that may call it, the handler, and the description for `/openapi.json`.

use std::sync::{Arc, LazyLock};

use axum::extract::State;
use axum::http::Uri;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::map_response_with_state;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use leasehold_embed::embedded::Route;
use leasehold_embed::sockets::CONNECT_PATH;
use leasehold_metadata::catalog::command::NodeCommand;
use leasehold_metadata::records::outages::OutageList;
use leasehold_metadata::reports::sizes::SizeReport;
use leasehold_metadata::start::{InitRequest, Initialized};

use crate::server::api::{
    Accepted, Batches, CreatedTables, ExchangeStatus, Formats, Health, HotTableDetails, HotTables,
    LeaseDetails, Leases, NodeWindows, Nodes, OutageDetails, PrimaryLease, RenewalList, Tables,
    TimelineResponse, backup, batches, connect, leases, load, operations, outages, query, sizes,
    status, table_sizes, tables, time_range,
};
use crate::server::app::App;
use crate::server::extract::ApiError;
use crate::server::layers::{method_not_allowed, with_layers};
use crate::server::memory::Accounted;
use crate::server::openapi::Body;
use crate::server::probes::Probe;
use crate::server::roles::AccessRole::{Admin, Anonymous, Node, Reader};
use crate::server::route::{self, RouteMethod};
use crate::server::{dashboard, metrics};
use crate::view::View;

/// The description of the status 202 in `/openapi.json`.
const IN_PROGRESS: &str = "The change is in progress";

/// The router of `leasehold run` and `leasehold driver`.
pub(crate) fn router(app: App) -> Router {
    let (routes, roles) = route::assemble(route_methods());
    let routes = routes
        .fallback(not_found)
        .method_not_allowed_fallback(method_not_allowed)
        .with_state(app.clone());
    let routes = if app.view.store().defers_sync() {
        routes.layer(map_response_with_state(app.view, sync_store))
    } else {
        routes
    };
    with_layers(routes, roles, app.access, app.memory, app.request_metrics)
}

/// Syncs the store before a response is sent, so that a client sees nothing that a crash could
/// undo. Only a store that defers its syncs needs this.
async fn sync_store(
    State(view): State<Arc<View>>,
    response: Response,
) -> Result<Response, ApiError> {
    let synced = tokio::task::spawn_blocking(move || view.sync_store()).await;
    synced.map_err(|_| ApiError::panicked())??;
    Ok(response)
}

/// All routes, with their descriptions for `/openapi.json`.
pub(super) fn route_methods() -> Vec<RouteMethod<App>> {
    let groups = [
        ("Page", page()),
        ("Reading", reading()),
        ("Changing", changing()),
        ("Between processes", between_processes()),
    ];
    let groups = groups.into_iter().flat_map(|(tag, methods)| {
        let methods = methods.into_iter();
        methods.map(move |method| method.tag(tag))
    });
    groups.collect()
}

fn page() -> Vec<RouteMethod<App>> {
    vec![
        RouteMethod::get("/", Anonymous, dashboard::index)
            .summary("dashboard", "The dashboard")
            .media("HTML page", &["text/html"]),
        RouteMethod::get("/page/{file}", Anonymous, dashboard::asset)
            .summary("dashboardFile", "File of the dashboard")
            .media("The file", &["*/*"]),
    ]
}

fn reading() -> Vec<RouteMethod<App>> {
    vec![
        RouteMethod::get("/healthz", Anonymous, status::health)
            .summary("health", "Health check")
            .json::<Health>(200, "Healthy")
            .json::<Health>(503, "Degraded"),
        RouteMethod::get("/livez", Anonymous, status::live)
            .summary("live", "Whether the process works, or needs a restart")
            .query::<Probe>()
            .json::<Health>(200, "Alive")
            .json::<Health>(503, "The check `event_loop` fails"),
        RouteMethod::get("/readyz", Anonymous, status::ready)
            .summary("ready", "Whether the process can take nodes and commands")
            .query::<Probe>()
            .json::<Health>(200, "Ready, also as a standby and without nodes")
            .json::<Health>(503, "The check `event_loop` or `store` fails"),
        RouteMethod::get("/metrics", Reader, metrics::metrics)
            .summary("metrics", "Metrics for Prometheus")
            .media("OpenMetrics text format", &["application/openmetrics-text"]),
        RouteMethod::get("/openapi.json", Anonymous, open_api)
            .summary("openapi", "This document")
            .media("Success", &["application/json"]),
        RouteMethod::get("/v1/status", Reader, status::status)
            .summary("status", "Status of the server and the cluster")
            .returns::<status::StatusResponse>(),
        RouteMethod::get("/v1/scenario", Reader, status::scenario)
            .summary("scenario", "Scenario with the current settings")
            .details("The format is that of scenario files, see docs/SCENARIOS.md.")
            .media("Success", &["application/json"]),
        RouteMethod::get("/v1/nodes", Reader, status::nodes)
            .summary("nodes", "Nodes and placement drivers")
            .returns::<Nodes>(),
        RouteMethod::get("/v1/nodes/{node}/key-statistics", Reader, load::list_windows)
            .summary("keyStatistics", "Cost of a node's requests by table")
            .details("The response also has the size of the node's key statistics.")
            .returns::<NodeWindows>(),
        RouteMethod::get("/v1/nodes/{node}/key-statistics/{window}", Reader, load::get_window)
            .summary("keyStatisticsOfWindow", "Key statistics of a node")
            .details("Key statistics cover a window of 10 seconds. docs/FORMATS.md describes their encodings.")
            .query::<load::WindowParameters>()
            .media("Success", &["application/json", "application/octet-stream"]),
        RouteMethod::get("/v1/renewals", Reader, status::renewals)
            .summary("renewals", "Delay and remaining lease time of the last renewals")
            .query::<status::RenewalParameters>()
            .returns::<RenewalList>(),
        RouteMethod::get("/v1/outages", Reader, outages::list)
            .summary("outages", "When partitions were not served, and why")
            .details("The list includes the outages of earlier runs, of other drivers and of an imported history.")
            .query::<outages::OutagesQuery>()
            .returns::<OutageList>(),
        RouteMethod::get("/v1/outages/{number}", Reader, outages::get)
            .summary("outage", "Timeline and tables of an outage")
            .returns::<OutageDetails>(),
        RouteMethod::get("/v1/peers", Reader, status::peers)
            .summary("exchange", "Connected node processes, and the traffic with them")
            .returns::<ExchangeStatus>(),
        RouteMethod::get("/v1/formats", Reader, batches::formats)
            .summary("formats", "Size of the current leases in each format")
            .returns::<Formats>(),
        RouteMethod::get("/v1/events", Reader, status::events)
            .summary("events", "Event stream")
            .details(
                "Server-sent events: `granted`, `elected`, `denied`, `expired`, `stored`, `write-unconfirmed`, \
                 `driver-active`, `node-up`, `node-down`, `node-removed`, `settings-changed`, `operation`, `outage`, \
                 and `lagged` if the client has missed events. \
                 docs/HTTP.md describes the data of each event. The stream ends when the server shuts down.",
            )
            .media("Success", &["text/event-stream"]),
        RouteMethod::get("/v1/timeline", Reader, status::timeline)
            .summary("timeline", "Events and leases by holder of the last hour")
            .details(
                "The response covers an hour of cluster time, but nothing from before the server started. Events about single leases and about \
                 stored batches are left out.",
            )
            .returns::<TimelineResponse>(),
        // A backup only reads, but it needs an administrator because it delays history compaction.
        RouteMethod::get("/v1/backup", Admin, backup::backup)
            .summary("backup", "Backup of all keys at one revision")
            .details("docs/FORMATS.md describes the file. An interrupted backup lacks its end marker.")
            .media("Success", &["application/octet-stream"]),
        RouteMethod::get("/v1/sizes", Reader, query::respond::<sizes::SizesQuery>)
            .summary("sizes", "Sizes of the stored batches over time, in buckets")
            .query::<sizes::SizesQuery>()
            .returns::<SizeReport>(),
        RouteMethod::get("/v1/sizes/tables", Reader, table_sizes::list)
            .summary("tableSizes", "Size of each table in one batch, in the formats naive and compact")
            .query::<table_sizes::TableSizesQuery>()
            .returns::<table_sizes::TableSizes>(),
        RouteMethod::get("/v1/time-range", Reader, time_range::resolve)
            .summary("timeRange", "The times that `since` and `until` stand for")
            .query::<time_range::TimeRangeQuery>()
            .returns::<time_range::TimeRange>(),
        RouteMethod::get("/v1/batches", Reader, query::respond::<batches::BatchesQuery>)
            .summary("batches", "Sizes of the stored batches")
            .details("Size records that are older than `retain-sizes` are merged. `/v1/sizes` has their sums.")
            .query::<batches::BatchesQuery>()
            .returns::<Batches>(),
        RouteMethod::get("/v1/batches/{revision}", Reader, batches::get_batch)
            .summary("batch", "One stored batch")
            .query::<batches::BatchParameters>()
            .response(200, Body::shared("responses", "Batch")),
        RouteMethod::get("/v1/tables", Reader, tables::list)
            .summary("tables", "Leaseholder of each partition, as a number")
            .query::<tables::ListParameters>()
            .returns::<Tables>(),
        RouteMethod::get("/v1/hot", Reader, load::list_hot_tables)
            .summary("hot", "Load of the nodes, and the tables and keys with the highest load")
            .query::<load::HotTablesParameters>()
            .returns::<HotTables>(),
        RouteMethod::get("/v1/hot/{kind}/{object}", Reader, load::get_hot_table)
            .summary("hotTable", "Load of a table or distribution zone, and where to split it")
            .query::<load::HotTableParameters>()
            .returns::<HotTableDetails>(),
        RouteMethod::get("/v1/leases", Reader, leases::list)
            .summary("leases", "All leases, in pages")
            .query::<leases::LeasesQuery>()
            .returns::<Leases>(),
        RouteMethod::get("/v1/leases/{kind}/{object}/{partition}", Reader, leases::get_lease)
            .summary("lease", "Lease of a partition")
            .query::<leases::LeaseParameters>()
            .returns::<LeaseDetails>(),
        RouteMethod::get("/v1/primary/{kind}/{object}/{partition}", Reader, leases::get_primary)
            .summary("primary", "Primary of a partition")
            .details(
                "The lease that is valid at a time on every clock of the cluster. The response is 404 if there is none, or if it is \
                 not known yet.",
            )
            .query::<leases::PrimaryParameters>()
            .returns::<PrimaryLease>(),
        RouteMethod::get("/v1/route/{kind}/{object}/{partition}", Reader, leases::get_route)
            .summary("route", "Node to send the requests of a partition to")
            .details(
                "Unlike `/v1/primary` it also answers during a handover, but promises nothing: the node decides whether \
                 it serves. The response is 404 if the partition has no lease.",
            )
            .returns::<Route>(),
    ]
}

fn changing() -> Vec<RouteMethod<App>> {
    let release_path = "/v1/leases/{kind}/{object}/{partition}/stop";
    let node = |command| move |app, node| operations::change_node(command, app, node);
    vec![
        RouteMethod::post("/v1/operations", Admin, operations::run_operation)
            .summary("operate", "Run an operation, such as a fault or a restart")
            .request(Body::shared("requestBodies", "Operation"))
            .json::<Accepted>(202, IN_PROGRESS),
        RouteMethod::post("/v1/init", Admin, operations::refuse_init)
            .summary("init", "Create the cluster")
            .details("Use this when a driver is waiting on a store that has no cluster. Once the cluster exists, \
             the response is 409.")
            .body::<InitRequest>()
            .json::<Initialized>(201, "Cluster created")
            .response(409, Body::shared("responses", "Problem")),
        RouteMethod::post("/v1/tables", Admin, operations::create_tables)
            .summary("createTables", "Create tables")
            .details("The tables get the next free ids. A cluster has at most 16,777,216 partitions.")
            .body::<operations::NewTables>()
            .json::<CreatedTables>(201, "Tables created"),
        RouteMethod::delete("/v1/tables/{id}", Admin, operations::drop_table)
            .summary("dropTable", "Drop a table")
            .json::<Accepted>(202, IN_PROGRESS),
        RouteMethod::post(release_path, Admin, operations::release_lease)
            .summary("giveUp", "Release a lease")
            .details(
                "The holder requests that its lease is not renewed. It serves until the expiration. Then the \
                 candidate, if given, gets the next lease.",
            )
            .body::<operations::ReleaseLease>()
            .json::<Accepted>(202, IN_PROGRESS),
        RouteMethod::post("/v1/nodes/{node}/drain", Admin, node(NodeCommand::Drain))
            .summary("drainNode", "Move the leases of a node to other nodes")
            .details("The node keeps its replicas, and the leases that no other node can take. `/v1/nodes` shows the progress.")
            .json::<Accepted>(202, IN_PROGRESS),
        RouteMethod::post("/v1/nodes/{node}/resume", Admin, node(NodeCommand::Resume))
            .summary("resumeNode", "End the drain of a node")
            .json::<Accepted>(202, IN_PROGRESS),
        RouteMethod::put("/v1/nodes/{node}", Admin, node(NodeCommand::Add))
            .summary("addNode", "Add a node")
            .details("A simulated node starts at once. A node process gets replicas when it connects.")
            .json::<Accepted>(202, IN_PROGRESS),
        RouteMethod::delete("/v1/nodes/{node}", Admin, node(NodeCommand::Remove))
            .summary("removeNode", "Remove a node")
            .details("Its replicas and leases move to other nodes first. The response is 409 if the node is up \
             and no other node can take leases.")
            .json::<Accepted>(202, IN_PROGRESS),
        RouteMethod::post("/v1/snapshot", Admin, operations::request_snapshot)
            .summary("snapshot", "Store a full snapshot at the next tick")
            .json::<Accepted>(202, IN_PROGRESS),
        RouteMethod::patch("/v1/store", Admin, operations::update_store_settings)
            .summary("storeAs", "Change the store settings from the next tick on")
            .body::<operations::StoreSettingsPatch>()
            .json::<Accepted>(202, IN_PROGRESS),
    ]
}

fn between_processes() -> Vec<RouteMethod<App>> {
    vec![
        RouteMethod::get(CONNECT_PATH, Node, connect::connect)
            .summary("connectProcess", "Connect a node to a driver")
            .details(
                "`leasehold node` uses this route to connect to `leasehold driver`. Send `Connection: Upgrade` and \
                 `Upgrade: leasehold-exchange`. The connection becomes a stream of exchange packets in both \
                 directions.",
            )
            .response(101, Body::new(Some("Connected"), &[], None)),
    ]
}

async fn open_api() -> impl IntoResponse {
    // All responses share this text, so they need no memory of their own.
    static TEXT: LazyLock<String> = LazyLock::new(|| route::describe(route_methods()).to_json());
    let content_type = [(CONTENT_TYPE, "application/json")];
    (Extension(Accounted), content_type, TEXT.as_str())
}

async fn not_found(uri: Uri) -> ApiError {
    let path: String = uri.path().chars().take(200).collect();
    ApiError::not_found(format!("no route {path}: see /openapi.json"))
}
