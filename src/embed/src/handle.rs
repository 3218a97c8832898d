//! Gives other threads access to a running node. The node's own thread (`runtime.rs`) and the
//! callers, such as HTTP handlers and `begin_request`, share the node through a mutex in a
//! [`NodeHandle`]. The node's thread has priority, so that requests can't delay a renewal.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use leasehold_exchange::packet::Version;
use leasehold_format::model::ids::{NodeId, NodeName};
use leasehold_format::model::time::LocalTime;
use leasehold_node::Node;
use leasehold_sketch::statistics::KeySnapshot;
use tokio::sync::{Notify, watch};

use crate::clock::{uptime, wall_clock};
use crate::events::{LeaseEventSender, LeaseEvents};

/// Maximum number of windows of 10 s whose key statistics are kept. There are several, so that a
/// client can repeat a failed request after the next window has ended.
const MAX_WINDOWS: usize = 3;

/// Access to a running node. Clones share it.
#[derive(Clone, Debug)]
pub struct NodeHandle(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    node: Mutex<Node>,
    /// Held by the node's thread while it waits for `node`. A mutex is not fair, so a series of
    /// calls could otherwise delay renewals for any time.
    priority: Mutex<()>,
    /// Wakes the node's thread.
    changed: Notify,
    /// The streams of events that the node's thread has not taken over yet.
    subscribers: Mutex<Vec<LeaseEventSender>>,
    summary: watch::Sender<NodeSummary>,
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
    /// Whether its service fails the health checks.
    pub is_service_down: bool,
    /// Whether it is going to end when its leases have expired.
    pub is_leaving: bool,
    /// Totals since the process started.
    pub totals: Totals,
    /// When the summary was made, as [`uptime`].
    pub updated_at: LocalTime,
}

/// Totals since the process started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Totals {
    /// Number of offers that the node has accepted.
    pub accepted: u64,
    /// Connections that a driver accepted.
    pub connections: u64,
    /// Bytes sent to all drivers.
    pub sent: u64,
    /// Bytes received from all drivers.
    pub received: u64,
}

impl NodeHandle {
    /// The handle of a node that has just started.
    pub fn new(node: Node) -> Self {
        let summary = NodeSummary {
            name: node.incarnation().name.clone(),
            id: node.incarnation().id,
            drivers: Vec::new(),
            error: None,
            serving: 0,
            is_service_down: node.is_service_down(),
            is_leaving: false,
            totals: Totals::default(),
            updated_at: uptime(),
        };
        Self(Arc::new(Shared {
            node: Mutex::new(node),
            priority: Mutex::new(()),
            changed: Notify::new(),
            subscribers: Mutex::default(),
            summary: watch::Sender::new(summary),
            windows: watch::Sender::default(),
        }))
    }

    /// The present status of the node.
    pub fn summary(&self) -> NodeSummary {
        self.0.summary.borrow().clone()
    }

    /// The channel of the status. The node's thread updates it at each turn.
    pub fn summaries(&self) -> &watch::Sender<NodeSummary> {
        &self.0.summary
    }

    /// The statistics of the latest windows, oldest first.
    pub fn windows(&self) -> Vec<Arc<KeySnapshot>> {
        self.0.windows.borrow().clone()
    }

    /// Adds the statistics of a window. Those of an earlier incarnation of the node are removed.
    pub fn add_window(&self, snapshot: KeySnapshot) {
        self.0.windows.send_modify(|windows| {
            windows.retain(|window| window.load.node == snapshot.load.node);
            windows.push(Arc::new(snapshot));
            let excess = windows.len().saturating_sub(MAX_WINDOWS);
            windows.drain(..excess);
        });
    }

    /// A new stream of events. It begins with the leases under which the node serves.
    pub fn subscribe(&self) -> LeaseEvents {
        let (sender, events) = LeaseEventSender::new();
        self.new_subscribers().push(sender);
        self.0.changed.notify_one();
        events
    }

    pub(crate) fn new_subscribers(&self) -> MutexGuard<'_, Vec<LeaseEventSender>> {
        self.0
            .subscribers
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a function with the node and its local time. The node handles no packet meanwhile.
    pub fn call<T>(&self, function: impl FnOnce(&mut Node, LocalTime) -> T) -> T {
        drop(self.0.priority.lock());
        let mut node = self.lock_node();
        let result = function(&mut node, uptime());
        if node.has_outputs() || node.is_leaving() {
            self.0.changed.notify_one();
        }
        result
    }

    /// Locks the node for the node's own thread, which gets the lock ahead of any later
    /// [`call`](Self::call).
    pub(crate) fn lock(&self) -> MutexGuard<'_, Node> {
        let _priority = self.0.priority.lock();
        self.lock_node()
    }

    fn lock_node(&self) -> MutexGuard<'_, Node> {
        let mut node = self.0.node.lock().unwrap_or_else(PoisonError::into_inner);
        node.on_wall_clock(uptime(), wall_clock());
        node
    }

    /// Waits until a [`call`](Self::call) has left work for the node's thread.
    pub(crate) async fn changed(&self) {
        self.0.changed.notified().await;
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use leasehold_exchange::config::BatchingConfig;
    use leasehold_exchange::packet::SUPPORTED_VERSIONS;
    use leasehold_format::model::ids::Incarnation;
    use leasehold_node::NodeConfig;

    use super::*;

    /// The configuration of a node with this number of drivers.
    pub(crate) fn node_config(drivers: usize) -> NodeConfig {
        NodeConfig {
            availability_zone: None,
            highest_table: None,
            cluster: None,
            host: "host".to_owned(),
            versions: SUPPORTED_VERSIONS,
            batching: BatchingConfig::default(),
            service: Default::default(),
            sample_every: 1,
            drivers,
        }
    }

    #[test]
    fn waiting_thread_of_the_node_runs_before_the_next_call() {
        let incarnation = Incarnation {
            name: "node1".into(),
            id: NodeId::from_halves(1, 1),
        };
        let handle = NodeHandle::new(Node::new(uptime(), incarnation, node_config(0), 0));
        // Repeat the test, because even without the priority lock some rounds would have the right
        // order by chance.
        for _ in 0..100 {
            let order = Mutex::new(Vec::new());
            std::thread::scope(|scope| {
                handle.call(|_, _| {
                    scope.spawn(|| {
                        let _node = handle.lock();
                        order.lock().unwrap().push("thread");
                    });
                    while handle.0.priority.try_lock().is_ok() {
                        std::thread::yield_now();
                    }
                });
                handle.call(|_, _| order.lock().unwrap().push("call"));
            });
            assert_eq!(order.into_inner().unwrap(), ["thread", "call"]);
        }
    }
}
