//! The [`Routes`] tell a transfer which node holds each partition, and how to reach that node. The
//! caller of this crate fetches them from a driver, and the transfer asks for new ones regularly,
//! because leases move.

use std::error::Error;
use std::sync::Arc;

use leasehold_exchange::packet::VersionRange;
use leasehold_format::model::ids::{NodeName, ObjectId};

/// Asks a driver for the present routes. May block.
pub type FetchRoutes = Arc<dyn Fn() -> Result<Routes, Box<dyn Error + Send + Sync>> + Send + Sync>;

/// What a driver knows about nodes and leaseholders.
pub struct Routes {
    /// The nodes that are connected to the driver, or have been.
    pub peers: Vec<Peer>,
    /// The leaseholders of all tables and zones.
    pub pages: Vec<HolderPage>,
}

/// A node that a driver knows.
pub struct Peer {
    /// The name of the node.
    pub name: NodeName,
    /// The host that the node runs on. Chunks to the same host are not compressed.
    pub host: String,
    /// The address of the node's HTTP server, if the driver knows one.
    pub address: Option<String>,
    /// The versions of the exchange that the node has announced.
    pub versions: VersionRange,
    /// Whether the node is connected to the driver now.
    pub is_connected: bool,
}

/// The leaseholders of some tables and zones.
pub struct HolderPage {
    /// The names of the holders.
    pub nodes: Vec<NodeName>,
    /// For each partition of a table or zone, the index of its holder in `nodes`.
    pub tables: Vec<(ObjectId, Vec<Option<u32>>)>,
}
