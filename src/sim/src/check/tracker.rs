//! [`TrackerLog`]: checks that each node reports a lease as elected once, after the end of the
//! previous one.
//!
//! Nodes that have applied the same changes have the same history. They share it, and it is checked
//! once for all of them.

use std::collections::{BTreeMap, VecDeque};

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::LeaseChanges;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::NodeId;
use leasehold_format::model::lease::Lease;
use leasehold_format::model::time::ClusterTime;
use leasehold_format::model::tracker::{TrackerEvent, tracker_events};
use leasehold_metastorage::store::Revision;
use leasehold_scenario::Process;

use crate::check::violation::{CheckCounts, CheckFailure, CheckResult, Invariant};
use crate::cluster::Cluster;
use crate::transcript::format_time;

/// Number of checked steps that are kept for nodes that lag. A node that lags further gets a
/// history of its own.
const MAX_STEPS: usize = 16;

/// The lease of the last event of each group. It is accepted if that event was ELECTED.
type History = LeaseBatch;

/// Whether an event is ELECTED, and the start of its lease.
type EventKind = (bool, HybridTimestamp);

#[derive(Debug, Default)]
pub(crate) struct TrackerLog {
    nodes: BTreeMap<usize, TrackerState>,
    /// The history of a node that has just started.
    empty: History,
    /// The latest changes that were checked, each with the history before and after. Newest first.
    steps: VecDeque<(LeaseChanges, History, History)>,
    /// Leases that start until this time may have been lost and come back, as part of a backup.
    restored_until: ClusterTime,
}

#[derive(Debug)]
struct TrackerState {
    id: NodeId,
    /// Revision of the last event.
    revision: Revision,
    history: History,
}

impl TrackerLog {
    pub(crate) fn on_writes_lost(&mut self, cluster: &Cluster) {
        self.restored_until = cluster.now() + cluster.first_scenario().clock_bound();
    }

    /// Checks the events of the changes that a node has applied.
    pub(crate) fn on_changes(
        &mut self,
        cluster: &Cluster,
        (index, id): (usize, NodeId),
        revision: Revision,
        changes: &LeaseChanges,
        counts: &CheckCounts,
    ) -> CheckResult {
        if changes.is_empty() {
            return Ok(());
        }
        let node = self.nodes.get(&index).filter(|node| node.id == id);
        let (last_revision, before) =
            node.map_or((0, &self.empty), |node| (node.revision, &node.history));
        let has_gone_back = revision < last_revision && self.restored_until == ClusterTime::ZERO;
        let is_same_step = |(checked, history, _): &&(LeaseChanges, History, _)| {
            checked.is_shared_with(changes) && history.shares_rows_with(before) && !has_gone_back
        };
        let history = match self.steps.iter().find(is_same_step) {
            Some((.., after)) => after.clone(),
            None => {
                let events = tracker_events(revision, changes);
                let after = self.check_order(before, events, has_gone_back, counts);
                let after = after.map_err(|(last, event)| CheckFailure {
                    invariant: Invariant::ElectionsInOrder,
                    group: Some(event.group),
                    first: last.map_or(
                        "the node had reported no event of the partition".to_owned(),
                        |last| {
                            format!(
                                "the node had reported {}, and revision {last_revision}",
                                describe(last)
                            )
                        },
                    ),
                    second: format!(
                        "{} reported {} at revision {revision}",
                        cluster.name_of(Process::Node(index)),
                        describe(kind_of(&event))
                    ),
                })?;
                self.steps.truncate(MAX_STEPS - 1);
                self.steps
                    .push_front((changes.clone(), before.clone(), after.clone()));
                after
            }
        };
        if !history.shares_rows_with(before) {
            self.nodes.insert(
                index,
                TrackerState {
                    id,
                    revision,
                    history,
                },
            );
        }
        Ok(())
    }

    /// Returns the history after some events. Fails with the first one that is out of order, and
    /// the one before it.
    fn check_order(
        &self,
        history: &History,
        events: Vec<TrackerEvent>,
        has_gone_back: bool,
        counts: &CheckCounts,
    ) -> Result<History, (Option<EventKind>, Lease)> {
        let mut latest = GroupMap::<Option<Lease>>::new();
        for event in events {
            counts.count(Invariant::ElectionsInOrder);
            let accepted = matches!(event, TrackerEvent::Elected { .. });
            let (TrackerEvent::Elected { lease, .. } | TrackerEvent::Expired { lease, .. }) = event;
            let event = Lease { accepted, ..lease };
            let last = match latest.get(&event.group) {
                Some(last) => last.as_ref().map(kind_of),
                None => history
                    .get(event.group)
                    .map(|row| (row.is_accepted(), row.start())),
            };
            let is_restored = event.start.time() <= self.restored_until;
            if has_gone_back || !(is_restored || is_in_order(last, kind_of(&event))) {
                return Err((last, event));
            }
            latest.insert(event.group, Some(event));
        }
        let mut history = history.clone();
        history.edit(latest.iter());
        Ok(history)
    }
}

fn kind_of(event: &Lease) -> EventKind {
    (event.accepted, event.start)
}

/// Whether the `next` event of a group may follow its `last` one.
fn is_in_order(last: Option<EventKind>, (is_elected, start): EventKind) -> bool {
    match last {
        None => is_elected,
        Some((true, last)) => !is_elected && last == start,
        Some((false, last)) => is_elected && last < start,
    }
}

fn describe((is_elected, start): EventKind) -> String {
    let name = if is_elected { "ELECTED" } else { "EXPIRED" };
    format!("{name} for the lease from {}", format_time(start))
}
