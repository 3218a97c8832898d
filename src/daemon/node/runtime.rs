//! `NodeRuntime`: runs a node with its socket, its timers and its log.

use std::collections::BTreeSet;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use rand::TryRng;
use rand::rngs::SysRng;
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::daemon::clock::uptime;
use crate::daemon::http_client::{HttpClient, HttpError, ServerUrl, UpgradedConnection};
use crate::daemon::node::address::reachable_address;
use crate::daemon::node::handle::{
    self, NodeHandle, NodeServer, NodeSummary, RequestBatch, Totals,
};
use crate::daemon::node::state::{NodeConfig, NodeState};
use crate::daemon::sockets::{CONNECT_PATH, PROTOCOL};
use crate::daemon::tls::Tls;
use crate::exchange::connection::CloseReason;
use crate::retry::Backoff;

/// How often the number of served groups is updated, microseconds.
const POLL_INTERVAL: u64 = 1_000_000;

/// The same while the node waits for its last lease to expire.
const LEAVING_POLL_INTERVAL: u64 = 50_000;

/// Time-out for the connection to the driver.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Time-out for the last packets, microseconds.
const CLOSE_TIMEOUT: u64 = 1_000_000;

/// Maximum number of bytes that are read at once.
const READ_BUFFER_SIZE: usize = 64 * 1024;

/// Why a node has ended.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum NodeError {
    /// The driver refuses the node.
    #[error("the driver at {0} refuses this node: {1}")]
    Refused(String, String),
}

/// A node that is connected to the driver, or tries to connect.
pub struct NodeRuntime {
    config: NodeConfig,
    driver: ServerUrl,
    client: HttpClient,
    /// Address of the node's server.
    listen_address: SocketAddr,
    state: NodeState,
    /// Resolves when the node must end.
    leave_signal: oneshot::Receiver<()>,
    server: NodeServer,
    /// Errors since the latest connection. Each is logged once.
    logged_errors: BTreeSet<String>,
    /// When the number of served groups was updated.
    polled_at: u64,
    /// When that number was logged, and its value.
    last_logged: (u64, usize),
    /// Leases accepted by earlier incarnations.
    accepted_before: u64,
}

impl NodeRuntime {
    /// A node whose server listens at `listen_address`. After `leave_signal` it ends when its leases have expired.
    /// `token` is the one that the driver's server may require.
    pub fn new(
        config: NodeConfig,
        driver: ServerUrl,
        token: Option<&str>,
        tls: &Tls,
        listen_address: SocketAddr,
        leave_signal: oneshot::Receiver<()>,
    ) -> (Self, NodeHandle) {
        let state = NodeState::new(&config, random_seed());
        let (server, handle) = handle::pair(NodeSummary {
            name: config.name.clone(),
            id: state.incarnation().id,
            driver: driver.to_string(),
            version: None,
            serving: 0,
            is_leaving: false,
            totals: Totals::default(),
        });
        let runtime = Self {
            config,
            driver,
            client: HttpClient::new(token, tls, CONNECT_TIMEOUT),
            listen_address,
            state,
            leave_signal,
            server,
            logged_errors: BTreeSet::new(),
            polled_at: 0,
            last_logged: (0, 0),
            accepted_before: 0,
        };
        (runtime, handle)
    }

    /// Runs until the node has left the cluster. Connects again whenever the connection is lost.
    ///
    /// # Errors
    /// If the driver refuses the node at the first connection, or replaces it by another process.
    pub async fn run(mut self) -> Result<(), NodeError> {
        let mut backoff = Backoff::to_connect();
        loop {
            let (client, driver) = (self.client.clone(), self.driver.clone());
            let connect = async move {
                let connection = client.upgrade(&driver, CONNECT_PATH, PROTOCOL).await;
                connection.map_err(HttpError::with_token_hint)
            };
            match self.run_until(connect).await {
                None => return Ok(()),
                Some(Ok(connection)) => {
                    let (was_accepted, reason) = self.run_connection(connection).await;
                    if was_accepted {
                        backoff.reset();
                    }
                    match reason {
                        CloseReason::Done => return Ok(()),
                        CloseReason::ByPeer(why) if was_accepted => {
                            return Err(self.refused_error(why));
                        }
                        CloseReason::ByPeer(why) => self.on_refused(why)?,
                        // The failure of the node is logged below.
                        CloseReason::Cancelled(_) => {}
                        reason => self.log_connection_error(&reason.to_string()),
                    }
                }
                Some(Err(error)) if error.is_temporary() => {
                    self.log_connection_error(&error.to_string());
                }
                Some(Err(error)) => self.on_refused(error.to_string())?,
            }
            if let Some(why) = self.state.failure() {
                warn!("{why}: the node restarts without leases");
                if self.state.is_leaving() {
                    return Ok(());
                }
                self.accepted_before += self.state.accepted();
                self.state = NodeState::new(&self.config, random_seed());
            }
            #[allow(clippy::disallowed_methods, reason = "a node runs in real time")]
            let delay = sleep(backoff.next_delay());
            if self.run_until(delay).await.is_none() {
                return Ok(());
            }
        }
    }

    /// Waits for a future while the node keeps serving; `None` if the node has left the cluster before.
    #[allow(clippy::disallowed_methods, reason = "a node runs in real time")]
    async fn run_until<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
        let mut future = pin!(future);
        loop {
            let wait = self.tick();
            if self.has_left() {
                return None;
            }
            tokio::select! {
                output = &mut future => return Some(output),
                () = sleep(wait) => {}
                Some(batch) = self.server.next() => self.serve(batch),
                _ = &mut self.leave_signal, if !self.state.is_leaving() => self.state.leave(),
            }
        }
    }

    /// Runs a connection until it is closed. Returns whether the driver has accepted the node, and why the connection
    /// was closed: `Done` if the node has left the cluster.
    #[allow(clippy::disallowed_methods, reason = "a node runs in real time")]
    async fn run_connection(
        &mut self,
        (stream, addresses): UpgradedConnection,
    ) -> (bool, CloseReason) {
        let address = self.advertised_address(addresses.local_addr(), addresses.remote_addr());
        let (mut reader, mut writer) = tokio::io::split(stream);
        let (mut received, mut outgoing) = (BytesMut::new(), Bytes::new());
        let mut left_at = None;
        self.state.on_connected(uptime(), address);
        let reason = loop {
            let mut wait = self.tick();
            let now = uptime();
            if left_at.is_none() && self.has_left() {
                self.state.close("the node has ended");
                left_at = Some(now);
            }
            if outgoing.is_empty() {
                outgoing = self.state.transmit(now).unwrap_or_default();
            }
            if let Some(why) = self.state.failure() {
                break CloseReason::Cancelled(why.to_owned());
            }
            if let Some(reason) = self.state.close_reason().filter(|_| outgoing.is_empty()) {
                break reason.clone();
            }
            if left_at.is_some_and(|at| now > at + CLOSE_TIMEOUT) {
                break CloseReason::Done;
            }
            if outgoing.is_empty() {
                wait = wait.min(time_until(self.state.next_send_at(), now));
            }
            received.reserve(READ_BUFFER_SIZE);
            tokio::select! {
                read = reader.read_buf(&mut received) => match read {
                    Ok(0) | Err(_) => break CloseReason::Lost,
                    Ok(bytes) => {
                        self.update_totals(|totals| totals.received += bytes as u64);
                        self.state.on_received(uptime(), &received.split());
                        self.update_version();
                    }
                },
                written = write_or_flush(&mut writer, &mut outgoing) => {
                    match written {
                        Ok(0) | Err(_) => break CloseReason::Lost,
                        Ok(bytes) => self.update_totals(|totals| totals.sent += bytes as u64),
                    }
                }
                () = sleep(wait) => {}
                Some(batch) = self.server.next() => self.serve(batch),
                _ = &mut self.leave_signal, if !self.state.is_leaving() => self.state.leave(),
            }
        };
        let was_accepted = self.state.version().is_some();
        self.state.on_disconnected();
        self.update_version();
        // With TLS this writes, so it may block.
        let _ = tokio::time::timeout(Duration::from_millis(100), writer.shutdown()).await;
        match left_at {
            Some(_) => (was_accepted, CloseReason::Done),
            None => (was_accepted, reason),
        }
    }

    /// The address at which the driver reaches the node's server. `local` and `remote` are those of the connection.
    fn advertised_address(&mut self, local: SocketAddr, remote: SocketAddr) -> Option<String> {
        let listen = self.listen_address;
        let address = reachable_address(local, remote, listen);
        if address.is_none() && self.logged_errors.insert(listen.to_string()) {
            warn!(
                "the driver is on another machine and can't reach {listen} to fetch the load of this node: \
                 choose an address with --listen"
            );
        }
        address.map(|address| address.to_string())
    }

    fn serve(&mut self, batch: RequestBatch) {
        let result = self.state.serve(uptime(), &batch.requests);
        // The receiver may be gone.
        let _ = batch.reply.send(result);
    }

    /// Handles timers and updates the summary. Returns how long to wait until the next call.
    fn tick(&mut self) -> Duration {
        let now = uptime();
        self.state.tick(now);
        while let Some(snapshot) = self.state.next_window(now) {
            self.server.add_window(snapshot);
        }
        let interval = match self.state.is_leaving() {
            true => LEAVING_POLL_INTERVAL,
            false => POLL_INTERVAL,
        };
        if now >= self.polled_at + interval {
            self.polled_at = now;
            self.update_summary(now);
        }
        let poll_at = Some(self.polled_at + interval);
        time_until(self.state.next_at(), now).min(time_until(poll_at, now))
    }

    fn update_summary(&mut self, now: u64) {
        let serving = self.state.serving(now);
        let (logged_at, logged) = self.last_logged;
        let is_last = serving == 0 && self.state.is_leaving();
        if serving != logged && (is_last || now >= logged_at + POLL_INTERVAL) {
            self.last_logged = (now, serving);
            info!(groups = serving, "serving");
        }
        let accepted = self.accepted_before + self.state.accepted();
        let (id, is_leaving) = (self.state.incarnation().id, self.state.is_leaving());
        self.server.summary.send_modify(|summary| {
            (summary.id, summary.serving, summary.is_leaving) = (id, serving, is_leaving);
            summary.totals.accepted = accepted;
        });
    }

    /// Whether the node has been asked to leave and all its leases have expired.
    fn has_left(&mut self) -> bool {
        let now = uptime();
        let has_left = self.state.is_leaving() && self.state.serving(now) == 0;
        if has_left {
            self.update_summary(now);
        }
        has_left
    }

    fn update_version(&mut self) {
        let version = self.state.version();
        if version == self.server.summary.borrow().version {
            return;
        }
        if let Some(version) = version {
            let (driver, id) = (&self.driver, self.state.incarnation().id);
            info!(%driver, version, %id, "connected");
            self.logged_errors.clear();
            self.update_totals(|totals| totals.connections += 1);
        }
        (self.server.summary).send_modify(|summary| summary.version = version);
    }

    fn update_totals(&self, update: impl FnOnce(&mut Totals)) {
        (self.server.summary).send_modify(|summary| update(&mut summary.totals));
    }

    /// Handles a refused connection. A node that was accepted before tries again, because drivers change.
    fn on_refused(&mut self, why: String) -> Result<(), NodeError> {
        if self.server.summary.borrow().totals.connections == 0 {
            return Err(self.refused_error(why));
        }
        self.log_connection_error(&format!("it refuses this node: {why}"));
        Ok(())
    }

    fn refused_error(&self, why: String) -> NodeError {
        NodeError::Refused(self.driver.to_string(), why)
    }

    fn log_connection_error(&mut self, why: &str) {
        if self.logged_errors.insert(why.to_owned()) {
            let driver = &self.driver;
            warn!("no connection to the driver at {driver}: {why}");
        }
    }
}

fn time_until(at: Option<u64>, now: u64) -> Duration {
    at.map_or(Duration::MAX, |at| {
        Duration::from_micros(at.saturating_sub(now))
    })
}

/// A random number from the system, different in each process.
pub fn random_seed() -> u64 {
    SysRng.try_next_u64().unwrap_or_else(|_| uptime())
}

/// Writes a part of `outgoing`. If that is empty, sends the bytes that TLS has buffered, and then stays pending.
async fn write_or_flush(
    writer: &mut (impl AsyncWriteExt + Unpin),
    outgoing: &mut Bytes,
) -> std::io::Result<usize> {
    if !outgoing.has_remaining() {
        writer.flush().await?;
        return std::future::pending().await;
    }
    writer.write_buf(outgoing).await
}
