//! Key statistics of nodes in processes of their own: the HTTP API of a node, and the driver's polling.

mod invalid_replies;
mod node_api;
mod polling;
#[cfg(unix)]
mod processes;
mod test_node;
