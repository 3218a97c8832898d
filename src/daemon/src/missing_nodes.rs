//! [`MissingNodes`]: warns if partitions wait for nodes that may never return.
//!
//! The typical cause is a restored backup that lists nodes which were removed later. The driver
//! can't tell those from nodes that are restarting, so it keeps their replicas for `replace-after`.

use std::time::Duration;

use leasehold_format::model::ids::NodeName;
use tracing::warn;

use crate::status::{NodeState, Status};

/// Remembers the nodes of the last warning, so that it is logged once for the same nodes.
#[derive(Default)]
pub(crate) struct MissingNodes {
    reported: Vec<NodeName>,
}

impl MissingNodes {
    /// Warns if some partitions have no replica that is up. The nodes get one `lease_interval` from
    /// the start of the driver to connect.
    pub(crate) fn check(&mut self, status: &Status, lease_interval: Duration) {
        let is_starting = Duration::from_millis(status.elapsed_ms) < lease_interval;
        if status.without_candidate == 0 || is_starting {
            self.reported.clear();
            return;
        }
        let down = status
            .nodes
            .iter()
            .filter(|node| node.state == NodeState::Down);
        let names: Vec<_> = down.map(|node| node.name.clone()).collect();
        if names.iter().all(|name| self.reported.contains(name)) {
            return;
        }
        warn!(
            partitions = status.without_candidate,
            nodes = %names.join(","),
            "partitions wait for nodes that are down: start these nodes, or run `leasehold nodes remove NAME` for each one that is gone"
        );
        self.reported = names;
    }
}
