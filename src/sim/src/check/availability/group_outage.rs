//! Describes the outage of a single partition, in the form in which the checks judge it.
//!
//! The checks look at an outage periodically while it lasts, and once more at the moment when it
//! ends. [`GroupOutage`] serves for both cases.

use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::ClusterTime;

use crate::cluster::Cluster;
use crate::cluster::serving::{LastServer, ServingStart};

/// The time from `since` until now, in which no node has served a partition. The outage may be
/// ending just now, or may go on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupOutage {
    pub group: GroupId,
    pub since: ClusterTime,
    /// The node that served the partition before the outage. `None` if no node has served it since
    /// the cluster was started.
    pub last_server: Option<LastServer>,
}

impl GroupOutage {
    /// The outage that ends now, because a node starts to serve.
    pub(crate) fn ended_by(start: &ServingStart, now: ClusterTime) -> Self {
        Self {
            group: start.group,
            since: now - start.unserved_for,
            last_server: start.last_server,
        }
    }

    /// The outages of all partitions that are unserved now.
    pub(crate) fn lasting(cluster: &Cluster) -> impl Iterator<Item = Self> {
        cluster.serving().unserved().map(|(group, unserved)| Self {
            group,
            since: unserved.since,
            last_server: unserved.last_server,
        })
    }

    /// Whether the partition has lost its server unexpectedly, for example by a crash or a lapse.
    /// This is false for a planned move, and for a partition that is waiting for its first lease.
    pub(crate) fn is_interruption(self) -> bool {
        self.last_server.is_some_and(|server| !server.is_planned)
    }

    /// The index of the node that served the partition before the outage.
    pub(super) fn server(self) -> Option<usize> {
        self.last_server.map(|server| server.node.into())
    }
}
