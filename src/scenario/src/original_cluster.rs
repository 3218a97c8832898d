//! [`OriginalCluster`]: the cluster at the start of a scenario that a later run continues.

use std::time::Duration;

use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::as_millis;
use leasehold_metadata::catalog::timings::Timings;
use serde::{Deserialize, Serialize};

/// What the operations of a scenario refer to, as it was before they changed it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OriginalCluster {
    /// The nodes, in the order in which operations choose them.
    pub nodes: Vec<NodeName>,
    /// The timings that `scale-timings` multiplies.
    pub timings: Timings,
    /// The detection time that `scale-timings` multiplies.
    #[serde(rename = "detection_ms", with = "as_millis")]
    pub detection: Duration,
}
