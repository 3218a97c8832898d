//! [`GroupOutage`]: the outage of a single group.

use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::ClusterTime;

use crate::cluster::Cluster;
use crate::cluster::serving::{LastServer, ServingStart};

/// A time in which no node serves a group. It lasts until now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupOutage {
    pub group: GroupId,
    pub since: ClusterTime,
    /// `None` if the group has never been served.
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

    /// The outages that last.
    pub(crate) fn lasting(cluster: &Cluster) -> impl Iterator<Item = Self> {
        cluster.serving().unserved().map(|(group, unserved)| Self {
            group,
            since: unserved.since,
            last_server: unserved.last_server,
        })
    }

    /// Whether the group has lost its server other than as planned.
    pub(crate) fn is_interruption(self) -> bool {
        self.last_server.is_some_and(|server| !server.is_planned)
    }

    /// The index of the last server.
    pub(super) fn server(self) -> Option<usize> {
        self.last_server.map(|server| server.node.into())
    }
}
