//! The loads that the nodes have reported, as the view keeps them for `/v1/hot` and the metrics.
//!
//! A node measures the cost of its client requests in *windows* of 10 s, and reports each window
//! after it has ended.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::ClusterTime;
use leasehold_sketch::statistics::KeySnapshot;

/// The latest known load of each node.
pub type NodeLoads = BTreeMap<NodeName, NodeLoad>;

/// The latest known load of a node.
#[derive(Clone, Debug)]
pub struct NodeLoad {
    /// The load of one window, by group and key.
    pub snapshot: Arc<KeySnapshot>,
    /// The cluster time at which this process received the snapshot.
    pub received_at: ClusterTime,
    /// Why the last attempt to fetch a newer snapshot has failed, if it has.
    pub error: Option<String>,
}

/// The latest load of each node. Once the cluster is idle, this also keeps the last loads that had
/// requests, so that `/v1/hot` can still show them.
#[derive(Debug, Default)]
pub(crate) struct LoadWindows {
    pub latest: Arc<NodeLoads>,
    /// The newest window in which any node had requests.
    window_with_requests: Option<u64>,
    /// A copy of `latest` from the last window that had requests. It is set when a later window
    /// without requests is reported, and cleared by new requests.
    pub before_idle: Option<Arc<NodeLoads>>,
}

impl LoadWindows {
    pub(crate) fn insert(&mut self, load: NodeLoad) {
        let report = &load.snapshot.load;
        let window = Some(report.window);
        if !report.costs.is_empty() && window >= self.window_with_requests {
            self.window_with_requests = window;
            self.before_idle = None;
        } else if self.window_with_requests.is_some() && window > self.window_with_requests {
            self.before_idle
                .get_or_insert_with(|| Arc::clone(&self.latest));
        }
        Arc::make_mut(&mut self.latest).insert(report.node.name.clone(), load);
    }
}
