//! [`GuardWatch`]: asks each node for a guard of one group, and finds the answers that have
//! changed.

use std::collections::BTreeMap;

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::ClusterTime;

use crate::cluster::Cluster;
use crate::cluster::serving::Guard;

#[derive(Debug, Default)]
pub(crate) struct GuardWatch {
    /// The last answer of each node that gives guards.
    answers: BTreeMap<usize, Answer>,
}

/// What distinguishes guards for a reader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Answer {
    token: HybridTimestamp,
    /// The latest deadline with this token, rounded down to a millisecond. `None` if it has
    /// passed.
    deadline: Option<ClusterTime>,
}

impl GuardWatch {
    /// The indexes of the nodes that answer otherwise than at the last call, each with its guard if
    /// it gives one.
    pub(crate) fn changes(
        &mut self,
        cluster: &mut Cluster,
        group: GroupId,
    ) -> Vec<(usize, Option<Guard>)> {
        let mut changes = Vec::new();
        for node in 0..cluster.nodes().len() {
            let guard = cluster.request(node, group);
            let new = guard.map(|guard| {
                let same = self
                    .answers
                    .get(&node)
                    .filter(|last| last.token == guard.token);
                let latest = same
                    .and_then(|last| last.deadline)
                    .max(Some(guard.deadline.floor_millis()));
                Answer {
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
