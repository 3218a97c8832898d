//! Remembers that connections can stay broken after a network fault has ended.
//!
//! A node only finds out by a time-out that its connection to a driver is dead. Until then, the
//! cluster behaves as if the link were still cut, so `FaultModel` must still accept takeovers and
//! outages.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_format::model::time::ClusterTime;

use crate::check::allowances::prolong_if_open;

/// The connections between nodes and drivers that a network fault may have broken, and that may not
/// have timed out yet.
#[derive(Debug, Default)]
pub(super) struct BrokenConnections {
    /// By this time, all running nodes must have replaced their broken connections. Until then,
    /// the checker accepts a takeover, because the active driver can seem to be cut off from the
    /// nodes.
    reconnected_at: ClusterTime,
    /// The indexes of the paused nodes that may have a broken connection. The time-out of such a
    /// connection starts only when its node continues.
    paused: BTreeSet<usize>,
}

impl BrokenConnections {
    pub(super) fn may_be_broken(&self, now: ClusterTime) -> bool {
        now < self.reconnected_at
    }

    /// Sets the time by which all running nodes must have replaced their connections.
    pub(super) fn reconnect_by(&mut self, deadline: ClusterTime) {
        self.reconnected_at = deadline;
    }

    /// Gives the nodes at least `budget` from now to reconnect, unless their time is already over.
    /// Call it when the timings change, because the time-outs may have become longer.
    pub(super) fn prolong(&mut self, now: ClusterTime, budget: Duration) {
        prolong_if_open(&mut self.reconnected_at, now, budget);
    }

    /// Records that a network fault has started or ended on a link of a paused node.
    pub(super) fn add_paused(&mut self, node: usize) {
        self.paused.insert(node);
    }

    /// Returns whether a running node may have to reconnect, because one of its links had a fault
    /// while it was paused. Returns true only once for each pause.
    pub(super) fn take_paused(&mut self, node: usize) -> bool {
        self.paused.remove(&node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_timings_affect_only_connections_that_are_still_broken() {
        let at_us = ClusterTime::from_micros;
        let us = Duration::from_micros;
        let mut connections = BrokenConnections::default();
        connections.reconnect_by(at_us(10));
        connections.prolong(at_us(5), us(20));
        assert!(connections.may_be_broken(at_us(24)));
        connections.prolong(at_us(26), us(20));
        assert!(!connections.may_be_broken(at_us(26)));
    }
}
