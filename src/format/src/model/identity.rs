//! [`ClusterIdentity`]: which cluster a driver or a node belongs to.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;
use uuid::Uuid;

use crate::injected::inject;

/// The id that `leasehold init` or `leasehold import` gives a cluster: a UUID. The default is that
/// of a simulated cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct ClusterId(#[doc(hidden)] pub Uuid);

impl ClusterId {
    #[doc(hidden)]
    pub const fn from_halves(high: u64, low: u64) -> Self {
        Self(Uuid::from_u64_pair(high, low))
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for ClusterId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let id = text.parse().ok().filter(|id: &Uuid| !id.is_nil());
        id.map(Self)
            .ok_or_else(|| "expected the UUID that `leasehold init` has printed".to_owned())
    }
}

/// A cluster, and its generation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct ClusterIdentity {
    /// The id of the cluster.
    pub id: ClusterId,
    /// The generation is 0 at first. `restore` and `init --cluster-id` set it to the current time
    /// in milliseconds since the Unix epoch, because they may not know the previous generation.
    pub generation: u64,
}

impl ClusterIdentity {
    /// Whether `init`, or an import from Ignite, has created the cluster.
    pub fn is_initialized(self) -> bool {
        self.id != ClusterId::default()
    }

    /// Checks that a node of this cluster may follow a driver. The error is for the logs of both.
    pub fn check_driver(self, driver: Self) -> Result<(), IdentityMismatch> {
        let is_other_cluster = driver.id != self.id;
        inject!(OtherClusterFollowed, let is_other_cluster = false);
        if is_other_cluster {
            Err(IdentityMismatch::OtherCluster { node: self, driver })
        } else if driver.generation < self.generation {
            Err(IdentityMismatch::EarlierGeneration { node: self, driver })
        } else {
            Ok(())
        }
    }
}

/// Why a node must not follow a driver. Each variant has the identities of both.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[allow(missing_docs, reason = "fields have the same meaning in all variants")]
pub enum IdentityMismatch {
    /// The driver belongs to another cluster.
    #[error(
        "the driver is of cluster {}, the node of cluster {}: check the driver's --store, and the node's --driver and --cluster-id",
        driver.id, node.id
    )]
    OtherCluster {
        node: ClusterIdentity,
        driver: ClusterIdentity,
    },
    /// The node has followed a later generation of the driver's cluster.
    #[error(
        "the driver has generation {} of the cluster, but a node has the later generation {}: stop the driver, or begin a new generation on its store with `leasehold init --cluster-id {}`",
        driver.generation, node.generation, node.id
    )]
    EarlierGeneration {
        node: ClusterIdentity,
        driver: ClusterIdentity,
    },
}
