//! The temporary server of a driver whose store has no cluster yet, or is unavailable. It answers
//! the health checks, and creates the cluster on `POST /v1/init`. All other requests get 503 with
//! the reason why the driver waits. Once the store has a cluster, this server ends and the driver
//! starts.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use leasehold_metadata::records::execute_request;
use leasehold_metadata::records::request::{StoreReply, StoreRequest};
use leasehold_metadata::start::{self, InitRequest, Initialized, StartError, find_cluster};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tracing::warn;

use crate::DaemonError;
use crate::clock::Speed;
use crate::environment::SystemEnvironment;
use crate::recovery::{self, StoreKind};
use crate::server::api::Health;
use crate::server::app::RequestMetrics;
use crate::server::auth::Access;
use crate::server::connections::serve_connections;
use crate::server::extract::{ApiError, Json};
use crate::server::layers::with_layers;
use crate::server::memory::MemoryBudget;
use crate::server::probes::Probe;
use crate::server::roles::AccessRole::{Admin, Anonymous};
use crate::server::route::{self, RouteMethod};
use crate::store_client::OpenStore;

/// Time between two attempts to read the cluster record.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone)]
struct Waiting {
    store: OpenStore,
    /// Why the driver waits.
    reason: watch::Sender<String>,
}

impl Waiting {
    fn reason(&self) -> String {
        format!("the driver waits, because {}", *self.reason.borrow())
    }
}

/// Opens a store like [`recovery::open`], but does not connect to an etcd yet, so that a driver can
/// wait for it.
///
/// # Errors
/// If the store can't be opened, or the options for etcd are invalid.
pub fn open_without_connecting(kind: &StoreKind, speed: Speed) -> Result<OpenStore, DaemonError> {
    #[cfg(feature = "etcd")]
    if let StoreKind::Etcd(options) = kind {
        let store = leasehold_stores::etcd::EtcdStore::new(options)?;
        return Ok(OpenStore::new(Arc::new(store)));
    }
    recovery::open(kind, speed)
}

/// Serves requests until the store has a cluster and accepts writes.
#[allow(clippy::disallowed_methods, reason = "it polls a real store")]
pub(crate) async fn serve_until_initialized(
    listener: TcpListener,
    access: Access,
    store: OpenStore,
    reason: String,
) {
    let state = Waiting {
        store,
        reason: watch::Sender::new(reason),
    };
    let unavailable =
        |State(waiting): State<Waiting>| async move { ApiError::unavailable(waiting.reason()) };
    let live = |probe: Probe| async move { probe.respond(&[]) };
    let ready = |State(waiting): State<Waiting>, probe: Probe| async move {
        probe.respond(&[("cluster", Some(waiting.reason()))])
    };
    let health =
        |State(waiting): State<Waiting>| async move { Health::new(Some(waiting.reason())) };
    let (routes, roles) = route::assemble(vec![
        RouteMethod::get("/", Anonymous, unavailable),
        RouteMethod::get("/healthz", Anonymous, health),
        RouteMethod::get("/livez", Anonymous, live),
        RouteMethod::get("/readyz", Anonymous, ready),
        RouteMethod::post("/v1/init", Admin, initialize),
    ]);
    let routes = routes.fallback(unavailable).with_state(state.clone());
    let tls = access.tls.clone();
    let router = with_layers(
        routes,
        roles,
        Arc::new(access),
        MemoryBudget::default(),
        RequestMetrics::default(),
    );
    let initialized = async {
        let check = |store: OpenStore| spawn_blocking(move || why_not_ready(&store));
        let mut changes = state.reason.subscribe();
        let mut logged = state.reason.borrow().clone();
        loop {
            let _ = tokio::time::timeout(POLL_INTERVAL, changes.changed()).await;
            let Ok(Some(why)) = check(state.store.clone()).await else {
                return;
            };
            if why != logged {
                warn!("the driver waits, because {why}");
                logged.clone_from(&why);
            }
            state.reason.send_if_modified(|reason| {
                *reason = why;
                false
            });
        }
    };
    serve_connections(listener, tls, router, Box::pin(initialized)).await;
}

/// Why a driver can't start on a store now. `None` if it can. May block.
fn why_not_ready(open: &OpenStore) -> Option<String> {
    if let Err(error) = find_cluster(&*open.store) {
        return Some(error.to_string());
    }
    if !open.store.is_shared() {
        return None;
    }
    // The start may have to store new settings, and an etcd with an alarm answers only reads.
    match execute_request(&*open.store, StoreRequest::Probe, None) {
        StoreReply::Unavailable(reason) | StoreReply::Unknown(reason) => Some(reason),
        _ => None,
    }
}

/// `POST /v1/init`
async fn initialize(
    State(state): State<Waiting>,
    Json(request): Json<InitRequest>,
) -> Result<(StatusCode, Json<Initialized>), ApiError> {
    let store = state.store.store;
    let is_shared = store.is_shared();
    let initialize = move || start::initialize(&*store, is_shared, &request, &SystemEnvironment);
    let result = spawn_blocking(initialize).await;
    match result.map_err(|_| ApiError::panicked())? {
        Ok(cluster) => {
            // Changing the reason also wakes `serve_until_initialized`, so that it finds the new
            // cluster at once.
            state.reason.send_replace("it is starting".to_owned());
            Ok((StatusCode::CREATED, Json(cluster)))
        }
        Err(error) if error.is_usage() => Err(ApiError::bad_request(error.to_string())),
        Err(StartError::Store(error)) => Err(ApiError::unavailable(error.to_string())),
        Err(error) => Err(ApiError::conflict(error.to_string())),
    }
}
