//! Load balancing: chooses leases to move from busy nodes to nodes with less load. It runs only
//! with the setting `balance = load`.
//!
//! ```text
//! LoadReport ─► Balancer ─ plan, once a window ─► some moves each tick ─► handover
//! ```
//!
//! For each **window** of 10 s, every node reports the **cost** of the requests that it has served
//! for each group. The **load** of a node is the sum of the costs of its leases.
//!
//! The balancer only chooses the leases, and a [handover](super::handover) moves them. So a bad
//! decision costs time, but never gives a group two holders.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeName};
use leasehold_format::model::lease::{LoadReport, WINDOW, window_start};
use leasehold_format::model::time::{DurationExt, LocalTime};
use leasehold_metadata::catalog::settings::{BalanceConfig, BalancePolicy};

use crate::leases::LeaseTable;
use crate::moves::shares::Move;
use crate::roster::{Roster, candidates, is_candidate};

/// All nodes report their load for the same windows of 10 s. When the first report for a window has
/// arrived, the balancer waits at most this long for those of the other nodes.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// A load report is dropped when it is this many windows (of 10 s) older than the newest one. Its
/// node then neither loses nor gets leases for balance.
const MAX_REPORT_AGE: u64 = 3;

/// Decides which leases move to other nodes because of their load.
#[derive(Debug, Default)]
pub(crate) struct Balancer {
    config: BalanceConfig,
    /// The latest report of each node.
    reports: BTreeMap<NodeName, LoadReport>,
    costs: GroupCosts,
    /// Nodes report their load for windows of 10 s. This is when the first report for the newest
    /// window arrived, or `None` once the moves for that window are planned.
    first_report_at: Option<LocalTime>,
    /// Whether the load was uneven when moves were last planned. Balancing begins when a node's
    /// load is `begin_percent` above the average, and continues until no node is more than the
    /// lower `end_percent` above it.
    is_balancing: bool,
    /// The planned moves that have not begun.
    moves: VecDeque<PlannedMove>,
}

#[derive(Debug)]
struct PlannedMove {
    group: GroupId,
    from: NodeName,
    to: NodeName,
}

/// The load and the leases that a node would have after the moves that are planned so far.
#[derive(Debug, Default)]
struct PlannedNode {
    load: u64,
    /// The leases that are allowed to move away from the node, each as its cost (the load that it
    /// causes) and its group. They are sorted by ascending cost before moves are chosen.
    leases: Vec<(u64, GroupId)>,
    /// Whether the planning has given up on this node, because it has no lease whose move would
    /// improve the balance.
    is_stuck: bool,
}

impl Balancer {
    pub(crate) fn new(config: BalanceConfig) -> Self {
        Self {
            config,
            ..Self::default()
        }
    }

    /// Keeps a node's load report, unless a newer one of that node has already arrived.
    pub(crate) fn record(&mut self, now: LocalTime, report: LoadReport) {
        if self.config.by != BalancePolicy::Load {
            return;
        }
        let is_newer = |known: &LoadReport| {
            let is_same_node = known.node.id == report.node.id;
            report.window > known.window || (is_same_node && report.sequence > known.sequence)
        };
        if !self.reports.get(&report.node.name).is_none_or(is_newer) {
            return;
        }
        if self
            .newest_window()
            .is_none_or(|newest| report.window > newest)
        {
            self.first_report_at = Some(now);
        }
        self.reports.insert(report.node.name.clone(), report);
    }

    fn newest_window(&self) -> Option<u64> {
        self.reports.values().map(|report| report.window).max()
    }

    /// Returns the moves that begin at this tick, at most `config.max_moves`. Nodes report their
    /// load every 10 s. When a new round of reports is in, this first plans the moves for all ticks
    /// until the next round.
    pub(crate) fn next_moves(
        &mut self,
        now: LocalTime,
        time: HybridTimestamp,
        tick: Duration,
        leases: &LeaseTable,
        roster: &Roster,
    ) -> Vec<Move> {
        if self
            .first_report_at
            .is_some_and(|at| self.is_ready_to_plan(at, now, roster))
        {
            self.first_report_at = None;
            self.update_costs(leases.batch());
            let ticks_per_window = (WINDOW.millis() / tick.millis().max(1)).max(1);
            let max_moves = u64::from(self.config.max_moves) * ticks_per_window;
            let moves = self.plan_moves(time, max_moves as usize, leases, roster);
            self.is_balancing = moves.is_some();
            self.moves = moves.unwrap_or_default();
        }
        let mut moves = Vec::new();
        while moves.len() < self.config.max_moves as usize
            && let Some(next) = self.moves.pop_front()
        {
            moves.extend(check_move(next, leases, roster));
        }
        moves
    }

    /// Whether all nodes that are up have sent their load report for the newest window of 10 s, or
    /// the missing ones have had [`REPORT_TIMEOUT`] to do so.
    fn is_ready_to_plan(
        &self,
        first_report_at: LocalTime,
        now: LocalTime,
        roster: &Roster,
    ) -> bool {
        let newest = self.newest_window();
        let have_all_reported = roster.topology.nodes().all(|node| {
            let report = self.reports.get(&node.name);
            report.is_some_and(|report| Some(report.window) == newest)
        });
        have_all_reported || now >= first_report_at + REPORT_TIMEOUT
    }

    fn update_costs(&mut self, batch: &LeaseBatch) {
        let newest = self.newest_window().unwrap_or(0);
        self.reports
            .retain(|_, report| report.window + MAX_REPORT_AGE > newest);
        let reports = self.reports.values();
        let reports: Vec<_> = reports.filter(|report| report.window == newest).collect();
        self.costs.update(newest, &reports, batch);
    }

    /// Plans at most `max_moves` moves, each from the node that has the most load at that point.
    /// Returns `None` if the load is even enough, or too low to judge.
    fn plan_moves(
        &self,
        time: HybridTimestamp,
        max_moves: usize,
        leases: &LeaseTable,
        roster: &Roster,
    ) -> Option<VecDeque<PlannedMove>> {
        let config = &self.config;
        let mut nodes = self.node_loads(time, leases, roster);
        let total: u128 = nodes.values().map(|node| u128::from(node.load)).sum();
        // The average is taken over the nodes that can take leases, because they must also carry
        // the load of the others, such as a draining node.
        let takers = nodes.keys().filter(|name| roster.can_take_leases(name));
        let count = takers.count() as u128;
        if count < 2 || total < count * u128::from(config.min_load) * u128::from(COST_SCALE) {
            return None;
        }
        // Whether a load is more than `percent` above the average.
        let is_above = |load: u64, percent: u32| {
            u128::from(load) * count * 100 > total * (100 + u128::from(percent))
        };
        let max_load = nodes.values().map(|node| node.load).max().unwrap_or(0);
        let threshold = if self.is_balancing {
            config.end_percent
        } else {
            config.begin_percent
        };
        if !is_above(max_load, threshold) {
            return None;
        }
        // A lease with less than a thousandth of the average load is not worth a move.
        let min_cost = total / (1_000 * count);
        let min_cost = u64::try_from(min_cost).unwrap_or(u64::MAX).max(1);
        for node in nodes.values_mut() {
            node.leases.retain(|(cost, _)| *cost >= min_cost);
            node.leases.sort_unstable();
        }
        let mut moves = VecDeque::new();
        while moves.len() < max_moves {
            let movable = nodes.iter().filter(|(_, node)| !node.is_stuck);
            let Some((from, node)) = movable
                .max_by_key(|(_, node)| node.load)
                .filter(|(_, node)| is_above(node.load, config.end_percent))
            else {
                break;
            };
            let from = from.clone();
            let best = best_move(&nodes, &from, node, roster);
            let Some(node) = nodes.get_mut(&from) else {
                break;
            };
            let Some((index, to)) = best else {
                node.is_stuck = true;
                continue;
            };
            let (cost, group) = node.leases.remove(index);
            node.load -= cost;
            if let Some(node) = nodes.get_mut(&to) {
                node.load += cost;
            }
            moves.push_back(PlannedMove { group, from, to });
        }
        Some(moves)
    }

    /// Returns the load and the movable leases of each node that is up and has recently sent a load
    /// report.
    fn node_loads(
        &self,
        time: HybridTimestamp,
        leases: &LeaseTable,
        roster: &Roster,
    ) -> BTreeMap<NodeName, PlannedNode> {
        let reported = roster.topology.nodes().filter(|node| {
            let report = self.reports.get(&node.name);
            report.is_some_and(|report| report.node.id == node.id)
        });
        let mut nodes: BTreeMap<NodeName, PlannedNode> = reported
            .map(|node| (node.name, PlannedNode::default()))
            .collect();
        let batch = leases.batch();
        for (group, cost) in self.costs.0.iter() {
            let Some(row) = batch.get(*group) else {
                continue;
            };
            let (_, holder) = batch.dictionary().node(row.holder());
            // A lease that is already moving counts for its next holder.
            let next = row.candidate().filter(|_| !row.is_prolongable());
            let holder = next.map_or(holder, |next| batch.dictionary().name(next));
            if let Some(node) = nodes.get_mut(holder) {
                node.load = node.load.saturating_add(*cost);
                let is_cooled_down = row.start().plus(self.config.cooldown) <= time;
                if row.is_accepted() && row.is_prolongable() && is_cooled_down {
                    node.leases.push((*cost, *group));
                }
            }
        }
        nodes
    }
}

/// Chooses a lease to move away from the node `from`. Returns its index in `node.leases`, and its
/// next holder. The *cost* of a lease is the load that moves with it.
///
/// The first choice is the most costly lease after whose move the next holder has no more load than
/// `from`. If there is none, it is the lease after whose move the next holder has the least load.
/// That load must be below the present load of `from` by at least a quarter of the lease's cost.
fn best_move(
    nodes: &BTreeMap<NodeName, PlannedNode>,
    from: &NodeName,
    node: &PlannedNode,
    roster: &Roster,
) -> Option<(usize, NodeName)> {
    let mut best: Option<(u64, usize, &NodeName)> = None;
    for (index, (cost, group)) in node.leases.iter().enumerate().rev() {
        let Some((load, to)) = least_loaded(nodes, from, *group, roster) else {
            continue;
        };
        let load_left = node.load - cost;
        let next_load = load.saturating_add(*cost);
        if next_load <= load_left {
            return Some((index, to.clone()));
        }
        // Moving a lease that has most of the load would only make another node the busiest one.
        // See the test `lease_with_most_of_the_load_stays_and_other_leases_move`.
        let gain = node.load.saturating_sub(next_load);
        if gain >= cost / 4 && best.is_none_or(|(min_load, _, _)| next_load < min_load) {
            best = Some((next_load, index, to));
        }
    }
    best.map(|(_, index, to)| (index, to.clone()))
}

/// Among the nodes with a replica of `group`, other than `from`, returns the one with the least
/// load, together with that load. Nodes that can't take leases or have recently been down are left
/// out.
fn least_loaded<'a>(
    nodes: &BTreeMap<NodeName, PlannedNode>,
    from: &NodeName,
    group: GroupId,
    roster: &'a Roster,
) -> Option<(u64, &'a NodeName)> {
    let others = candidates(roster.assignments.get(&group)?, &roster.topology).filter(|name| {
        *name != from && roster.can_take_leases(name) && roster.health.absences(name, false) == 0
    });
    let loads = others.filter_map(|name| Some((nodes.get(name)?.load, name)));
    loads.min()
}

/// Returns the move if it is still possible. It was planned up to 10 s ago, so the lease or the
/// nodes may have changed since.
fn check_move(planned: PlannedMove, leases: &LeaseTable, roster: &Roster) -> Option<Move> {
    let row = leases.batch().get(planned.group)?;
    let (_, holder) = leases.batch().dictionary().node(row.holder());
    let assignment = roster.assignments.get(&planned.group)?;
    let is_possible = row.is_accepted()
        && row.is_prolongable()
        && *holder == planned.from
        && is_candidate(&planned.to, assignment, &roster.topology);
    let id = roster.topology.id_of(&planned.to)?;
    let name = planned.to;
    is_possible.then(|| (row.id(), Incarnation { name, id }))
}

/// The estimated cost of each group, which is the load that its requests cause in a window of 10 s.
/// The values are multiplied by [`COST_SCALE`].
///
/// The cost of a group with few requests varies randomly, so its estimate is an average of several
/// windows. For a group with many requests only the last window counts, because the group may have
/// become busy just now.
#[derive(Debug, Default)]
struct GroupCosts(GroupMap<u64>);

/// The load that nodes report for each group is multiplied by this factor, so that the moving
/// average of a small load is not rounded down to 0.
const COST_SCALE: u64 = 1_024;

/// In the moving average of the load that a group causes, the previous estimate counts this many
/// times as much as the newest report.
const HISTORY_WEIGHT: u64 = 3;

/// The load that a group causes is smoothed by a moving average only if it is at most this many
/// thousandths of the load of an average node. For a busier group, only the newest report counts.
const MAX_AVERAGED_PERMILLE: u64 = 5;

impl GroupCosts {
    /// Updates the estimated cost of each group from the nodes' load reports for one window of 10
    /// s. If a group's holder has sent no report, the group keeps its old estimate.
    fn update(&mut self, window: u64, reports: &[&LoadReport], batch: &LeaseBatch) {
        let mut new_costs: GroupMap<u64> = GroupMap::new();
        // If a lease has moved during the window, both of its holders report a part of the cost.
        for (group, cost) in reports.iter().flat_map(|report| report.costs.iter()) {
            let sum = new_costs.get_or_default(*group);
            *sum = sum.saturating_add(cost.saturating_mul(COST_SCALE));
        }
        let total: u128 = new_costs.values().map(|cost| u128::from(*cost)).sum();
        let average = total / (reports.len().max(1) as u128);
        let max_averaged = average * u128::from(MAX_AVERAGED_PERMILLE) / 1_000;
        let max_averaged = u64::try_from(max_averaged).unwrap_or(u64::MAX);
        let has_reported: Vec<bool> = batch
            .dictionary()
            .nodes()
            .iter()
            .map(|node| reports.iter().any(|report| report.node.id == node.id))
            .collect();

        let start = window_start(window);
        let old_costs = std::mem::take(&mut self.0);
        for row in batch.rows() {
            let new = new_costs.get(&row.group());
            let has_reported = has_reported.get(row.holder() as usize) == Some(&true);
            let is_known = new.is_some() || has_reported;
            let new = new.copied().unwrap_or(0);
            let old = old_costs.get(&row.group()).copied().unwrap_or(0);
            // If the holder's report is missing, the group's cost is unknown rather than zero, so
            // the old estimate stays. The test
            // `node_without_a_load_report_neither_loses_nor_gets_leases` reaches this.
            let cost = if !is_known {
                old
            } else if row.start().time() > start {
                // The lease started during or after the reported window of 10 s. So the group may
                // have been unserved for a part of that window, and the reported cost may be too
                // low. The test `lease_with_most_of_the_load_stays_and_other_leases_move` reaches
                // this.
                old.max(new)
            } else if old.max(new) > max_averaged {
                new
            } else {
                (old * HISTORY_WEIGHT + new) / (HISTORY_WEIGHT + 1)
            };
            if cost > 0 {
                self.0.insert(row.group(), cost);
            }
        }
    }
}
