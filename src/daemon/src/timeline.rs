//! The recent history that `GET /v1/timeline` returns for the dashboard: the events of the last
//! hour, and how many leases each node has served over time. It is kept only in memory, in the
//! view.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::{ClusterTime, as_millis};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::live_event::LiveEvent;
use crate::status::{NodeStatus, Status};

/// Period of the [`Timeline`], in cluster time.
const TIMELINE_PERIOD: Duration = Duration::from_secs(3_600);

/// Maximum number of events in the timeline.
const MAX_TIMELINE_EVENTS: usize = 1_000;

/// Minimum time between two [`HolderCounts`], in cluster time, except at the end of an outage.
const HOLDER_COUNTS_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of lease counts (one for each node) in all [`HolderCounts`] together. Up to 138
/// nodes, that is enough for an entry in every second of the hour.
const MAX_HOLDER_VALUES: usize = 500_000;

/// The events and the leases by holder of the last hour of cluster time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Timeline {
    /// Cluster time at which each event was published, and the event. Oldest first.
    pub events: VecDeque<(ClusterTime, Arc<LiveEvent>)>,
    /// The leases of each node over time, oldest first. The first entry can be older than an hour,
    /// because its counts apply until the time of the second entry.
    pub holders: VecDeque<HolderCounts>,
    /// The names of the nodes, in the order of the counts in each entry of `holders`.
    pub nodes: Vec<NodeName>,
    /// The number of names at the start of `nodes` that belong to the cluster. The other nodes
    /// have been removed.
    members: usize,
}

/// Number of leases of each node, from a time until that of the next entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct HolderCounts {
    /// Cluster time, milliseconds since the Unix epoch.
    #[serde(with = "as_millis")]
    #[schemars(with = "u64")]
    pub time: ClusterTime,
    /// Partitions that should have a lease.
    pub groups: u64,
    /// Leases under which each node serves. 0 while the node is down or paused.
    pub leases: Vec<u64>,
}

impl HolderCounts {
    fn is_all_served(&self) -> bool {
        self.leases.iter().sum::<u64>() >= self.groups
    }
}

impl Timeline {
    pub(crate) fn add_event(&mut self, time: ClusterTime, event: Arc<LiveEvent>) {
        // While the store refuses writes, each attempt fails for the same reason. Keep only the
        // first such event, so that the repetitions don't push out all others.
        let last = self.events.back().and_then(|(_, last)| last.write_error());
        if last.is_some() && last == event.write_error() {
            return;
        }
        if self.events.len() == MAX_TIMELINE_EVENTS {
            self.events.pop_front();
        }
        self.events.push_back((time, event));
    }

    pub(crate) fn update(&mut self, status: &Status) {
        let start = status.cluster_time() - TIMELINE_PERIOD;
        while self.events.front().is_some_and(|(time, _)| *time < start) {
            self.events.pop_front();
        }
        let names = status.nodes.iter().map(|node| &node.name);
        if !names.eq(self.nodes.iter().take(self.members)) {
            self.arrange_nodes(status);
        }
        // Cluster time goes back if this driver's clock was fast and has been corrected. Drop the
        // entries that are then in the future.
        while self
            .holders
            .back()
            .is_some_and(|last| last.time > status.cluster_time())
        {
            self.holders.pop_back();
        }
        let max_holders = MAX_HOLDER_VALUES / self.nodes.len().max(1);
        let mut has_dropped_entries = false;
        while self
            .holders
            .get(1)
            .is_some_and(|second| second.time <= start)
            || self.holders.len() > max_holders
        {
            self.holders.pop_front();
            has_dropped_entries = true;
        }
        if has_dropped_entries && self.nodes.len() > self.members {
            self.arrange_nodes(status);
        }
        let mut leases: Vec<_> = status
            .nodes
            .iter()
            .map(NodeStatus::serving_leases)
            .collect();
        leases.resize(self.nodes.len(), 0);
        let counts = HolderCounts {
            time: status.cluster_time(),
            groups: status.groups,
            leases,
        };
        let is_new = self.holders.back().is_none_or(|last| {
            let is_equal = last.groups == counts.groups && last.leases == counts.leases;
            let is_due = counts.time >= last.time + HOLDER_COUNTS_INTERVAL;
            // The end of an outage is recorded at once. Otherwise a short outage would seem to last
            // for the whole `HOLDER_COUNTS_INTERVAL`.
            let is_recovered = !last.is_all_served() && counts.is_all_served();
            !is_equal && (is_due || is_recovered)
        });
        if is_new {
            self.holders.push_back(counts);
        }
    }

    /// Orders the counts of all entries like the nodes of the status, with 0 for a new node. A
    /// removed node stays at the end for as long as an entry has leases of it, because these
    /// partitions would otherwise seem not to have been served.
    fn arrange_nodes(&mut self, status: &Status) {
        let earlier = std::mem::take(&mut self.nodes);
        self.nodes
            .extend(status.nodes.iter().map(|node| node.name.clone()));
        self.members = self.nodes.len();
        for (index, name) in earlier.iter().enumerate() {
            let has_leases = |counts: &HolderCounts| counts.leases[index] > 0;
            if !self.nodes.contains(name) && self.holders.iter().any(has_leases) {
                self.nodes.push(name.clone());
            }
        }
        if self.nodes == earlier {
            return;
        }
        let index_of = |name| earlier.iter().position(|other| other == name);
        let indexes: Vec<_> = self.nodes.iter().map(index_of).collect();
        for counts in &mut self.holders {
            let leases = indexes
                .iter()
                .map(|index| index.map_or(0, |index| counts.leases[index]));
            counts.leases = leases.collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeline_continues_after_the_clock_was_set_back() {
        let mut timeline = Timeline::default();
        for time in [90_000, 10_000] {
            timeline.update(&Status {
                time,
                ..Status::default()
            });
        }
        let holders = timeline.holders;
        assert_eq!(holders.len(), 1);
        assert_eq!(holders[0].time, ClusterTime::from_millis(10_000));
    }
}
