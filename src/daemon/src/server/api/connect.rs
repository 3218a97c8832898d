//! `GET /v1/exchange/connect`, with which a node process connects to a driver. The HTTP connection
//! is upgraded to a stream of packets, and handed to the event loop. All offers and leases of that
//! node then travel over it.

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::header::{CONNECTION, UPGRADE};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use leasehold_embed::sockets::{PROTOCOL, Socket};
use tracing::debug;

use crate::commands::{Command, DriverCommand};
use crate::server::app::App;
use crate::server::auth::Permission;
use crate::server::extract::{ApiError, NoParameters, PeerAddress, Query};

const UPGRADE_HEADERS: [(HeaderName, &str); 2] = [(CONNECTION, "upgrade"), (UPGRADE, PROTOCOL)];

/// Upgrades the connection to a stream of exchange packets in both directions.
pub(crate) async fn connect(
    State(app): State<App>,
    Extension(PeerAddress(peer)): Extension<PeerAddress>,
    Extension(permission): Extension<Permission>,
    Query(NoParameters {}): Query<NoParameters>,
    mut request: Request,
) -> Result<Response, ApiError> {
    let Some(commands) = app.commands.filter(|_| app.view.settings().is_real_driver) else {
        return Err(ApiError::conflict(
            "the nodes of `leasehold run` are simulated: connect node processes to `leasehold driver`",
        ));
    };
    let upgrade = request.extensions_mut().remove::<OnUpgrade>();
    let Some(upgrade) = upgrade.filter(|_| is_exchange_upgrade(request.headers())) else {
        let detail = format!("send `Connection: Upgrade` and `Upgrade: {PROTOCOL}`");
        let error = ApiError::new(StatusCode::UPGRADE_REQUIRED, detail);
        return Ok((UPGRADE_HEADERS, error).into_response());
    };
    let permit = app.node_permits.try_acquire_owned();
    let permit = permit.map_err(|_| ApiError::unavailable("too many nodes are connected"))?;
    tokio::spawn(async move {
        match upgrade.await {
            Ok(upgraded) => {
                let (id, (socket, transfer)) = (commands.next_connection_id(), Socket::new());
                let post = |command| {
                    commands.send(Command::Driver(command));
                };
                let names = permission.node_names.clone();
                post(DriverCommand::Connected(id, socket, peer, names));
                let on_event = |event| post(DriverCommand::Socket(id, event));
                tokio::select! {
                    () = transfer.run(TokioIo::new(upgraded), &on_event) => {}
                    () = permission.revoked() => post(DriverCommand::Revoked(id)),
                }
            }
            Err(error) => debug!(%error, "node disconnected during the upgrade"),
        }
        drop(permit);
    });
    Ok((StatusCode::SWITCHING_PROTOCOLS, UPGRADE_HEADERS).into_response())
}

fn is_exchange_upgrade(headers: &HeaderMap) -> bool {
    let values = headers.get_all(UPGRADE).iter();
    let values = values.filter_map(|value| value.to_str().ok());
    let mut protocols = values.flat_map(|value| value.split(','));
    protocols.any(|protocol| protocol.trim().eq_ignore_ascii_case(PROTOCOL))
}
