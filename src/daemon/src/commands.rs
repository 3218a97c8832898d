//! The queue of commands to the event loop.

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

/// How long a request waits for the event loop to show the present traffic.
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
    /// The name of its action.
    pub action: String,
    /// Whether the action is a fault.
    pub is_fault: bool,
    /// The command to a driver that has the same effect. Real processes can execute only such
    /// operations.
    pub command: Option<AdminCommand>,
    /// The fields of the operation, for a state machine that executes it itself.
    pub fields: Map<String, Value>,
}

/// Why the fields of an operation are invalid.
#[derive(Debug, Error)]
#[error("invalid operation: {0}")]
pub struct InvalidOperation(#[from] serde_json::Error);

/// Validates the fields of an operation. The daemon does not know their format.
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
    /// An input of a driver's process.
    Driver(DriverCommand),
    /// The result of a store call, or an event of the watch.
    Store(StoreEvent),
    /// Bring the exchange in the view up to date, and reply then.
    ShowExchange(oneshot::Sender<()>),
}

/// An input of a driver's process that a simulated cluster does not have.
#[derive(Debug)]
pub enum DriverCommand {
    /// A node has connected from an address. If its credentials limit its name, that must be one of
    /// these.
    Connected(ConnectionId, Socket, IpAddr, Option<Vec<String>>),
    /// An event of the socket of a node.
    Socket(ConnectionId, SocketEvent),
    /// The token or the certificate of a connection is no longer valid.
    Revoked(ConnectionId),
    /// The load of a node in one window.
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

    /// Ends the event loop.
    pub fn stop(&self) {
        self.send(Command::Stop);
    }

    /// The number of a new connection.
    pub(crate) fn next_connection_id(&self) -> ConnectionId {
        1 + self.last_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Waits until the view has the present traffic of the exchange. If the event loop is busy or
    /// has ended, the view keeps the earlier traffic, so that `/metrics` still answers.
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
