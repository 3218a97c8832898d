//! The loads that the nodes have reported.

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
    /// When it arrived.
    pub received_at: ClusterTime,
    /// Why there is no newer one, if there should be.
    pub error: Option<String>,
}

/// The reported loads of the nodes.
#[derive(Debug, Default)]
pub(crate) struct LoadWindows {
    pub latest: Arc<NodeLoads>,
    /// The newest window in which any node had requests.
    window_with_requests: Option<u64>,
    /// `latest` as it was in that window, once a later window without requests is reported.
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
