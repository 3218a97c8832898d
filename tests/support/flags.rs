//! Flags that the tests of several commands use.

/// A driver or a simulation with 25 leases on one node.
pub const SMALL_CLUSTER: &str = "--store memory --tables 1 --nodes 1 --listen 127.0.0.1:0";

/// For tests that read neither tolerances nor outages. With such a slow store leases lapse at once,
/// so `plan` finds the tolerances quickly and simulates no failure.
pub const SLOW_STORE: &str = "--store-latency=3s";
