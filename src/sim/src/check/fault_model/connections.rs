//! [`BrokenConnections`]: connections can stay broken after their links work again.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_format::model::time::ClusterTime;

use crate::check::allowances::prolong_if_open;

/// The connections between nodes and drivers that faults of links may have broken.
#[derive(Debug, Default)]
pub(super) struct BrokenConnections {
    /// Until this time, a takeover may be due to a connection that the fault of a link has broken.
    reconnected_at: ClusterTime,
    /// The paused nodes that may have a broken connection. Its time-out starts only when the node
    /// continues.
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

    /// Gives the nodes that are still reconnecting the budget of longer timings.
    pub(super) fn prolong(&mut self, now: ClusterTime, budget: Duration) {
        prolong_if_open(&mut self.reconnected_at, now, budget);
    }

    /// Records that a link of a paused node has changed.
    pub(super) fn add_paused(&mut self, node: usize) {
        self.paused.insert(node);
    }

    /// Forgets the pause of a node that runs. Returns whether the node may have to reconnect.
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
