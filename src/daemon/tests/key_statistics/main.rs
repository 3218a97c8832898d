//! Key statistics of nodes in processes of their own: the HTTP API of a node, and the driver's
//! polling.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may panic")]
#![allow(clippy::disallowed_methods, reason = "servers take real time")]

mod invalid_replies;
mod node_api;
mod polling;
mod test_node;
