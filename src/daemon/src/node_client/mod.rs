//! Clients of the HTTP API of node processes.
//!
//! * `client` sends requests to the connected nodes;
//! * [`poller`] fetches the load of all nodes after each window.
//!
//! No decision about a lease waits for them.

pub(crate) mod client;
pub mod poller;

pub use crate::node_client::client::NodeDirectory;
