//! The queue through which other threads reach the event loop.
//!
//! The event loop owns the driver or the simulated cluster, and runs on one thread. HTTP handlers,
//! the sockets of nodes and the threads for store calls each send it a [`Command`] through a clone
//! of the [`CommandQueue`].

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use leasehold_embed::sockets::{Socket, SocketEvent};
use leasehold_exchange::endpoint::ConnectionId;
use leasehold_format::model::lease::LoadReport;
use leasehold_metadata::catalog::command::{AdminCommand, AdminError, Answer};
use serde_json::{Map, Value};
use thiserror::Error;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::info;

use crate::store_client::StoreEvent;

/// Time-out for the result of an admin command.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long an HTTP request waits for the event loop to copy the present traffic counts into the
/// view.
const EXCHANGE_TIMEOUT: Duration = Duration::from_millis(500);

/// A request of an administrator.
#[derive(Debug)]
pub enum AdminRequest {
    /// A command to the driver.
    Command(AdminCommand),
    /// The request of `POST /v1/operations`.
    Operation(Box<OperationRequest>),
}

impl fmt::Display for AdminRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(command) => command.fmt(f),
            Self::Operation(operation) => f.write_str(&operation.description),
        }
    }
}

/// A valid operation in the format of scenario files, such as a fault or the drain of a node.
#[derive(Debug)]
pub struct OperationRequest {
    /// The whole operation as text.
    pub description: String,
    /// The name of the operation's action, such as `stop-node`.
    pub action: String,
    /// Whether the action is a fault.
    pub is_fault: bool,
    /// The equivalent command to a driver, if there is one. A real driver refuses an operation
    /// without such a command.
    pub command: Option<AdminCommand>,
    /// The JSON fields of the operation, from which a simulated cluster parses and executes it.
    pub fields: Map<String, Value>,
}

/// Why the fields of an operation are invalid.
#[derive(Debug, Error)]
#[error("invalid operation: {0}")]
pub struct InvalidOperation(#[from] serde_json::Error);

/// Validates the JSON fields of an operation. The caller supplies this function, because the format
/// belongs to scenario files and the daemon does not depend on the simulator.
pub type OperationParser = fn(Map<String, Value>) -> Result<OperationRequest, InvalidOperation>;

/// Receives the result of an admin command.
pub type AdminReply = oneshot::Sender<Answer>;

/// A command to the event loop, or an event that it has to handle.
#[derive(Debug)]
pub enum Command {
    /// End the event loop.
    Stop,
    /// Execute an admin command and send the result.
    Admin(AdminRequest, AdminReply),
    /// An input for a real driver, such as bytes from the socket of a node.
    Driver(DriverCommand),
    /// The result of a store call, or an event of the watch.
    Store(StoreEvent),
    /// Copy the present peers and traffic counts of the exchange into the view, and then reply.
    ShowExchange(oneshot::Sender<()>),
}

/// An input that reaches a real driver from its nodes. A simulated cluster ignores these inputs.
#[derive(Debug)]
pub enum DriverCommand {
    /// A node has connected from this IP address. The last field lists the node names under which
    /// its token or certificate may join. `None` allows any name.
    Connected(ConnectionId, Socket, IpAddr, Option<Vec<String>>),
    /// An event of the socket of a node.
    Socket(ConnectionId, SocketEvent),
    /// The token or the certificate of a connection is no longer valid.
    Revoked(ConnectionId),
    /// The load that a node has measured in one window of 10 s. The statistics poller has fetched
    /// it.
    Load(LoadReport),
}

/// The sending side of the queue. Clones share the queue.
#[derive(Clone, Debug)]
pub struct CommandQueue {
    sender: Sender<Command>,
    last_id: Arc<AtomicU64>,
}

/// Creates a queue; the event loop gets the receiver.
pub fn queue() -> (CommandQueue, Receiver<Command>) {
    let (sender, receiver) = channel();
    let queue = CommandQueue {
        sender,
        last_id: Arc::default(),
    };
    (queue, receiver)
}

impl CommandQueue {
    /// Sends a command. Returns false if the event loop has ended.
    pub(crate) fn send(&self, command: Command) -> bool {
        self.sender.send(command).is_ok()
    }

    /// Asks the event loop to end, without waiting for that.
    pub fn stop(&self) {
        self.send(Command::Stop);
    }

    /// Returns an id that no other connection of this process has.
    pub(crate) fn next_connection_id(&self) -> ConnectionId {
        1 + self.last_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Asks the event loop to copy the present traffic counts of the exchange into the view, and
    /// waits for that. If the event loop is busy or has ended, this gives up and the view keeps the
    /// older counts, so that `/metrics` still answers.
    pub(crate) async fn refresh_exchange(&self) {
        let (sender, shown) = oneshot::channel();
        self.send(Command::ShowExchange(sender));
        let _ = timeout(EXCHANGE_TIMEOUT, shown).await;
    }

    /// Executes an admin command and waits for its result.
    ///
    /// # Errors
    /// If the command was refused, the event loop has ended, or there is no result within 10 s.
    pub(crate) async fn execute(&self, command: AdminRequest) -> Answer {
        let (sender, result) = oneshot::channel();
        let text = command.to_string();
        let is_sent = self.send(Command::Admin(command, sender));
        let result = match timeout(ADMIN_TIMEOUT, result).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) if is_sent => Err(AdminError::outcome_unknown("the cluster has stopped")),
            Ok(Err(_)) => Err(AdminError::Unavailable(
                "the cluster has stopped".to_owned(),
            )),
            Err(_) => Err(AdminError::outcome_unknown(&format!(
                "the store has not answered within {ADMIN_TIMEOUT:?}"
            ))),
        };
        match &result {
            Ok(_) => info!(command = %text, "admin command executed"),
            Err(error) => info!(command = %text, %error, "admin command failed"),
        }
        result
    }
}
