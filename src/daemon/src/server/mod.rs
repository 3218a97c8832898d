//! HTTP server of `leasehold run` and `leasehold driver`, and of a node process ([`node`]).
//!
//! Handlers read the cluster from the [`View`](crate::view::View) and change it through the
//! [`CommandQueue`](crate::commands::CommandQueue). docs/HTTP.md describes the routes for people,
//! `/openapi.json` for programs.
//!
//! * `routes.rs`, [`node`] and [`waiting`] each declare the routes of one server, with the role
//!   that each route needs. `route.rs` makes the router and the description of such a list;
//! * `layers.rs` puts [`auth`], the limits and the metrics around a router;
//! * [`api`] has the handlers of a driver, and the types of their responses.

pub mod api;
mod app;
pub mod auth;
mod connections;
pub mod dashboard;
pub mod extract;
mod layers;
mod memory;
pub mod metrics;
pub mod node;
mod openapi;
mod origin;
mod peer_user;
mod probes;
mod roles;
mod route;
mod routes;
mod sidecar;
pub mod waiting;

use std::sync::Arc;

use leasehold_embed::BoxFuture;
use tokio::net::TcpListener;
use tokio::time::timeout;

pub use crate::server::app::Service;
use crate::server::app::{App, MAX_NODE_CONNECTIONS, ShutdownSignal};
use crate::server::connections::{SHUTDOWN_TIMEOUT, serve_connections};

/// Serves requests until `shutdown` completes. Then closes event streams, and waits briefly
/// for other requests. The event loop should have ended, because it closes the connections to
/// nodes.
pub async fn serve(listener: TcpListener, service: Service, shutdown: BoxFuture<'static, ()>) {
    let (stop, signal) = ShutdownSignal::new();
    let tls = service.access.tls.clone();
    let app = App::new(service, signal);
    let node_permits = Arc::clone(&app.node_permits);
    let shutdown = async {
        shutdown.await;
        let _ = stop.send(true);
    };
    serve_connections(listener, tls, routes::router(app), Box::pin(shutdown)).await;
    // Give the connections to nodes some time to send their last packets. Each one holds a permit
    // until it is closed.
    let all_closed = node_permits.acquire_many(MAX_NODE_CONNECTIONS as u32);
    let _ = timeout(SHUTDOWN_TIMEOUT, all_closed).await;
}
