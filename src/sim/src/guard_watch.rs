//! Follows which nodes give guards for one partition, and so would really serve it. Two observers
//! use this: the transcript, which prints the events of a run, and the explanation of a violation.
//! After each event, they ask every node for a guard. Printing all answers would repeat the same
//! lines over and over, so [`GuardWatch`] returns only the answers that have changed.

use std::collections::BTreeMap;

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::ClusterTime;

use crate::cluster::Cluster;
use crate::cluster::serving::Guard;

#[derive(Debug, Default)]
pub(crate) struct GuardWatch {
    /// The most recent guard of each node, by the node's index. A node that refused the last
    /// request has no entry.
    answers: BTreeMap<usize, GuardSummary>,
}

/// The parts of a guard that are compared to decide whether it deserves a new line in a transcript.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct GuardSummary {
    token: HybridTimestamp,
    /// The latest deadline among the node's guards with this token. It is rounded down to a
    /// millisecond, so that tiny variations don't count as a change. `None` if the deadline of the
    /// newest guard has already passed.
    deadline: Option<ClusterTime>,
}

impl GuardWatch {
    /// Asks every node for a guard for the partition. Returns the index of each node whose answer
    /// has changed since the last call, with its guard, or with `None` if it has stopped giving
    /// guards.
    pub(crate) fn changes(
        &mut self,
        cluster: &mut Cluster,
        group: GroupId,
    ) -> Vec<(usize, Option<Guard>)> {
        let mut changes = Vec::new();
        for node in 0..cluster.nodes().len() {
            let guard = cluster.request(node, group);
            let new = guard.map(|guard| {
                let last_with_same_token = self
                    .answers
                    .get(&node)
                    .filter(|last| last.token == guard.token);
                let latest = last_with_same_token
                    .and_then(|last| last.deadline)
                    .max(Some(guard.deadline.floor_millis()));
                GuardSummary {
                    token: guard.token,
                    deadline: latest.filter(|_| guard.deadline > cluster.now()),
                }
            });
            let old = match new {
                Some(answer) => self.answers.insert(node, answer),
                None => self.answers.remove(&node),
            };
            if old != new {
                changes.push((node, guard));
            }
        }
        changes
    }
}
