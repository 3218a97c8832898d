//! `NodeHandle`: access to a running node for its server and for the live line.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot, watch};

use crate::exchange::packet::Version;
use crate::model::ids::{NodeId, NodeName};
use crate::node::Node;
use crate::sketch::statistics::KeySnapshot;

/// Maximum number of windows whose statistics are kept, so that a client that fails can fetch the last one again.
const MAX_WINDOWS: usize = 3;

/// Maximum number of queued calls. Senders wait while the queue is full.
const MAX_QUEUED_CALLS: usize = 4;

/// A function that runs on the node's thread, with its local time.
pub type Call = Box<dyn FnOnce(&mut Node, u64) + Send>;

/// Access to a running node. Clones share it.
#[derive(Clone, Debug)]
pub struct NodeHandle {
    summary: watch::Receiver<NodeSummary>,
    calls: mpsc::Sender<Call>,
    windows: watch::Receiver<Vec<Arc<KeySnapshot>>>,
}

/// The node's side of its handles.
#[derive(Debug)]
pub struct NodeServer {
    /// The present status of the node.
    pub summary: watch::Sender<NodeSummary>,
    /// The calls of its handles.
    pub calls: mpsc::Receiver<Call>,
    /// The statistics of the latest windows, oldest first.
    windows: watch::Sender<Vec<Arc<KeySnapshot>>>,
}

/// The status of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeSummary {
    /// Name of the node.
    pub name: NodeName,
    /// Its present id.
    pub id: NodeId,
    /// The URL of each driver, and the protocol version in use; `None` without a connection.
    pub drivers: Vec<(String, Option<Version>)>,
    /// Why the node can't get leases, if it can't.
    pub error: Option<String>,
    /// Number of groups that it may serve.
    pub serving: u64,
    /// Whether it is going to end when its leases have expired.
    pub is_leaving: bool,
    /// Totals since the process started.
    pub totals: Totals,
    /// When the summary was made, as [`uptime`](crate::daemon::clock::uptime).
    pub updated_at: u64,
}

/// Totals since the process started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Totals {
    /// Accepted leases.
    pub accepted: u64,
    /// Connections that a driver accepted.
    pub connections: u64,
    /// Bytes sent.
    pub sent: u64,
    /// Bytes received.
    pub received: u64,
}

/// Both sides for a new node.
pub fn pair(summary: NodeSummary) -> (NodeServer, NodeHandle) {
    let (sender, receiver) = mpsc::channel(MAX_QUEUED_CALLS);
    let (summary, watched_summary) = watch::channel(summary);
    let (windows, watched_windows) = watch::channel(Vec::new());
    let server = NodeServer {
        summary,
        calls: receiver,
        windows,
    };
    (
        server,
        NodeHandle {
            summary: watched_summary,
            calls: sender,
            windows: watched_windows,
        },
    )
}

impl NodeHandle {
    /// The present status of the node.
    pub fn summary(&self) -> NodeSummary {
        self.summary.borrow().clone()
    }

    /// The statistics of the latest windows, oldest first.
    pub fn windows(&self) -> Vec<Arc<KeySnapshot>> {
        self.windows.borrow().clone()
    }

    /// Runs a function with the node and its local time. `None` if the node has ended.
    pub async fn call<T: Send + 'static>(
        &self,
        function: impl FnOnce(&mut Node, u64) -> T + Send + 'static,
    ) -> Option<T> {
        let (reply, result) = oneshot::channel();
        // The receiver may be gone.
        let call: Call = Box::new(move |node, now| drop(reply.send(function(node, now))));
        self.calls.send(call).await.ok()?;
        result.await.ok()
    }
}

impl NodeServer {
    /// Adds the statistics of a window. Those of an earlier incarnation of the node are removed.
    pub fn add_window(&self, snapshot: KeySnapshot) {
        self.windows.send_modify(|windows| {
            windows.retain(|window| window.load.node == snapshot.load.node);
            windows.push(Arc::new(snapshot));
            let excess = windows.len().saturating_sub(MAX_WINDOWS);
            windows.drain(..excess);
        });
    }
}
