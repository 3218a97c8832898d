//! Operations can add nodes and scale the timings, but the later operations of the same scenario
//! still refer to the cluster as it was at the start. So `leasehold run` stores that state as an
//! [`OriginalCluster`], for a later run that continues the scenario.

use std::time::Duration;

use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::as_millis;
use leasehold_metadata::catalog::timings::Timings;
use serde::{Deserialize, Serialize};

/// The nodes and timings at the start of a scenario, before any operation has changed them.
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
