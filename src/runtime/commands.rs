//! The queue of commands to the event loop.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::info;

use crate::catalog::command::{AdminError, Answer};
use crate::exchange::endpoint::ConnectionId;
use crate::model::lease::LoadReport;
use crate::runtime::sockets::{Socket, SocketEvent};
use crate::runtime::store_client::StoreEvent;
use crate::sim::cluster::operations::AdminRequest;

/// Time-out for the result of an admin command.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(10);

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
}

/// An input of a driver's process that a simulated cluster does not have.
#[derive(Debug)]
pub enum DriverCommand {
    /// A node has connected from an address. With a client certificate, its name must be one of these.
    Connected(ConnectionId, Socket, IpAddr, Option<Vec<String>>),
    /// An event of the socket of a node.
    Socket(ConnectionId, SocketEvent),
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
    pub fn send(&self, command: Command) -> bool {
        self.sender.send(command).is_ok()
    }

    /// Ends the event loop.
    pub fn stop(&self) {
        self.send(Command::Stop);
    }

    /// The number of a new connection.
    pub fn next_connection_id(&self) -> ConnectionId {
        1 + self.last_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Executes an admin command and waits for its result.
    ///
    /// # Errors
    /// If the command was refused, the event loop has ended, or there is no result within 10 s.
    pub async fn execute(&self, command: AdminRequest) -> Answer {
        let (sender, result) = oneshot::channel();
        let text = command.to_string();
        self.send(Command::Admin(command, sender));
        let result = match timeout(ADMIN_TIMEOUT, result).await {
            Ok(Ok(result)) => result,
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
