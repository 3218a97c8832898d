//! Checks the order in which each node sees leases begin and end (the invariant
//! `elections-in-order`).
//!
//! As in Apache Ignite, a node's *tracker* turns each batch into events: ELECTED when a lease has
//! been accepted, and EXPIRED when it has been replaced or removed. For each partition, these
//! events must alternate, and each elected lease must start later than the previous one.
//!
//! Nodes that watch the store all apply the same changes. To save time, the events of a batch are
//! checked for the first such node, and the result is reused for the others.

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

/// The capacity of the cache `TrackerLog::steps`. A step is one batch's changes to the leases, for
/// which the checker has verified that leases begin and end in the right order. A node that applies
/// the same batch later reuses that result, unless it lags by more than this many steps.
const MAX_STEPS: usize = 16;

/// For each partition, the last event that a node has seen: a lease has begun (ELECTED) or has
/// ended (EXPIRED). The type `LeaseBatch` is reused for this. It holds the lease of each event,
/// marked as accepted for ELECTED and as not accepted for EXPIRED.
type History = LeaseBatch;

/// Identifies an event that a node sees. The flag is `true` if a lease has begun (ELECTED) and
/// `false` if it has ended (EXPIRED). The timestamp is the start of that lease.
type EventKind = (bool, HybridTimestamp);

#[derive(Debug, Default)]
pub(crate) struct TrackerLog {
    nodes: BTreeMap<usize, NodeHistory>,
    /// The `History` of a node that has just started, and has seen no lease begin or end yet.
    empty: History,
    /// A cache of the latest results of `check_order`, newest first. Each entry has one batch's
    /// changes to the leases, and a node's `History` before and after these changes. Another node
    /// that applies the same changes to the same `History` needs no check of its own.
    steps: VecDeque<(LeaseChanges, History, History)>,
    /// The latest start that a lease can have if it was granted before the store last lost writes.
    /// A restore can bring such a lease back after it has ended, so the checker accepts its
    /// ELECTED and EXPIRED events in any order. Zero if no writes were lost.
    restored_until: ClusterTime,
}

#[derive(Debug)]
struct NodeHistory {
    id: NodeId,
    /// The revision of the last batch with which this node saw a lease begin or end.
    revision: Revision,
    history: History,
}

impl TrackerLog {
    pub(crate) fn on_writes_lost(&mut self, cluster: &Cluster) {
        self.restored_until = cluster.now() + cluster.first_scenario().clock_bound();
    }

    /// Checks that the batch which a node has just applied makes leases begin (ELECTED) and end
    /// (EXPIRED) in the right order. `changes` are the leases that this batch has changed.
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
        // A node must apply batches in the order of their revisions. This is not checked once the
        // store has lost writes, because a restored store uses old revisions again.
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
            let node = NodeHistory {
                id,
                revision,
                history,
            };
            self.nodes.insert(index, node);
        }
        Ok(())
    }

    /// Checks that each of the ELECTED and EXPIRED `events` can follow the previous event of its
    /// partition, and returns `history` updated with them. If an event is out of order, the error
    /// has the partition's previous event and the lease of the offending event.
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
            // A restore can bring back a lease whose end the node has already reported, so the
            // order is not checked for leases from before the restore. See the scenario
            // `old-offer-in-backup`.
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

/// Whether an event is allowed to follow the `last` event of its partition. ELECTED (a lease
/// begins) and EXPIRED (that lease ends) must alternate, and each lease must start later than the
/// previous one.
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
