//! [`ShareBalancer`]: chooses the leases that move because their holder is draining, or has more than its share.
//!
//! It only chooses. A [handover](super::handover) moves each lease, so a bad choice costs time but never safety.
//!
//! Leases move in **waves**; the next one is planned when the last has ended. For even shares a lease moves only to a
//! trusted node that has at least two leases less, so the waves end. With few replicas they can end before the shares are
//! even.

use std::collections::BTreeMap;

use crate::catalog::rules::Rules;
use crate::driver::leases::LeaseTable;
use crate::driver::moves::handover::Handovers;
use crate::driver::offers::negotiation::{Preference, Shares, choose_holder};
use crate::driver::roster::{Roster, candidates};
use crate::model::batch::LeaseBatch;
use crate::model::group_map::GroupMap;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, Incarnation, NodeId, NodeName};
use crate::model::lease::LeaseId;
use crate::model::row::Row;

/// Maximum number of leases in a wave. They are replaced in one write, whose time grows with their number.
const MAX_WAVE: usize = 25_000;

/// Shares are even while they differ by at most one lease, or by this percentage of their average.
const TOLERANCE_PERCENT: usize = 2;

/// A lease that moves, and its next holder.
pub(crate) type Move = (LeaseId, Incarnation);

/// Plans the waves.
#[derive(Debug, Default)]
pub(crate) struct ShareBalancer {
    /// The leases, the nodes that could take leases, and the trusted ones, for which nothing was left to move.
    settled: Option<(LeaseBatch, [Vec<NodeId>; 2])>,
    /// For each draining node, the groups whose lease no other node could take then.
    kept: BTreeMap<NodeName, Vec<GroupId>>,
}

/// What a wave is planned from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaveInput<'a> {
    pub leases: &'a LeaseTable,
    pub roster: &'a Roster,
    pub handovers: &'a Handovers,
    /// The nodes that may get leases for even shares, ascending. Empty if only drains move leases.
    pub trusted: &'a [NodeId],
    /// Leases with a later start move last.
    pub old_until: HybridTimestamp,
}

impl ShareBalancer {
    /// Plans again at the next call, because replicas or draining nodes have changed.
    pub fn recheck(&mut self) {
        self.settled = None;
    }

    /// The groups whose lease a draining node keeps, because no other node can take it.
    pub fn kept_by(&self, node: &str) -> &[GroupId] {
        self.kept.get(node).map_or(&[], Vec::as_slice)
    }

    /// The moves of the next wave. Reads no lease while nothing changes.
    pub fn next_wave(&mut self, input: WaveInput<'_>) -> Vec<Move> {
        let (batch, roster) = (input.leases.batch(), input.roster);
        let up = roster.topology.nodes().map(|node| node.id);
        let healthy = up.filter(|node| roster.health.can_serve(*node));
        let nodes = [healthy.collect(), input.trusted.to_vec()];
        let is_settled =
            |known: &(LeaseBatch, _)| known.0.shares_rows_with(batch) && known.1 == nodes;
        if self.settled.as_ref().is_some_and(is_settled) {
            return Vec::new();
        }
        self.kept.clear();
        let mut moves = Vec::new();
        if !roster.draining.is_empty() || !input.trusted.is_empty() {
            let mut shares = input.handovers.count_shares(input.leases, roster);
            moves = self.drain(input, &mut shares);
            if moves.is_empty() {
                moves = even_out(input, &shares);
            }
        }
        self.settled = (moves.is_empty()).then(|| (batch.clone(), nodes));
        moves
    }

    fn drain(&mut self, input: WaveInput<'_>, shares: &mut Shares) -> Vec<Move> {
        let (batch, roster) = (input.leases.batch(), input.roster);
        let mut moves = Vec::new();
        if roster.draining.is_empty() {
            return moves;
        }
        for row in batch.rows() {
            let (holder, name) = batch.dictionary().node(row.holder());
            if !roster.draining.contains(name) || !input.is_movable(row) {
                continue;
            }
            let preference = Preference {
                shares: Some(shares),
                ..Preference::default()
            };
            let successor = (roster.assignments.get(&row.group()))
                .and_then(|it| choose_holder(row.group(), it, roster, preference, Rules::default()))
                .filter(|it| !roster.draining.contains(&it.name) && roster.health.can_serve(it.id));
            match successor {
                None => self.kept.entry(name.clone()).or_default().push(row.group()),
                Some(_) if moves.len() == MAX_WAVE => {}
                Some(successor) => {
                    shares.transfer(Some(holder), Some(successor.id));
                    moves.push((row.id(), successor));
                }
            }
        }
        moves
    }
}

impl WaveInput<'_> {
    fn is_movable(&self, row: &Row) -> bool {
        !self.leases.dirty.contains(&row.group()) && self.handovers.of(row).is_none()
    }

    /// The trusted candidate of a group with the smallest share.
    fn emptiest(&self, group: GroupId, shares: &Shares) -> Option<Incarnation> {
        let topology = &self.roster.topology;
        let nodes = candidates(self.roster.assignments.get(&group)?, topology)
            .filter_map(|name| Some((name, topology.id_of(name)?)))
            .filter(|(_, id)| self.trusted.binary_search(id).is_ok());
        let (name, id) = nodes.min_by_key(|(_, id)| shares.of(*id))?;
        let name = name.clone();
        Some(Incarnation { name, id })
    }
}

fn even_out(input: WaveInput<'_>, shares: &Shares) -> Vec<Move> {
    let trusted = input.trusted.iter().map(|node| shares.of(*node));
    let (Some(min), Some(&max)) = (trusted.clone().min(), shares.counts.values().max()) else {
        return Vec::new();
    };
    // A node that is not trusted gets no leases, but gives up those above the average.
    let (mut sum, mut nodes) = (trusted.sum::<usize>(), input.trusted.len());
    for (node, count) in &shares.counts {
        if input.trusted.binary_search(node).is_err() && count * nodes > sum {
            (sum, nodes) = (sum + count, nodes + 1);
        }
    }
    let (floor, ceiling) = (sum / nodes, sum.div_ceil(nodes));
    let tolerance = (floor * TOLERANCE_PERCENT / 100).max(1);
    if max <= min + tolerance {
        return Vec::new();
    }
    let (rows, mut moves) = (input.leases.batch().rows().contiguous(), GroupMap::new());
    // Any move can fail. Each must be useful without the others, or the next wave would take it back. So a holder's share
    // counts only the leases that it gives, and a successor's only those that it gets.
    let (mut after_giving, mut after_getting) = (shares.clone(), shares.clone());
    let mut pass = |only_old: bool, may_move: &dyn Fn(usize, usize) -> bool| {
        for row in scattered(&rows) {
            let holder = input.leases.holder(row);
            let from = after_giving.of(holder);
            if may_move(from, min)
                && (!only_old || row.start() <= input.old_until)
                && moves.len() < MAX_WAVE
                && !moves.contains_key(&row.group())
                && input.is_movable(row)
                && let Some(to) = input.emptiest(row.group(), &after_getting)
                && may_move(from, after_getting.of(to.id))
            {
                after_giving.transfer(Some(holder), None);
                after_getting.transfer(None, Some(to.id));
                moves.insert(row.group(), (row.id(), to));
            }
        }
        moves.len()
    };
    // From above the average to below it, which needs the fewest moves.
    let is_direct = |from, to| from > floor && to < ceiling && from > to + 1;
    pass(true, &is_direct);
    if pass(false, &is_direct) == 0 {
        // The fullest and the emptiest nodes have no group in common, so leases move through the others.
        pass(false, &|from, to| from > to + tolerance.div_ceil(4));
    }
    moves.values().cloned().collect()
}

/// All items, in an order whose first part is spread evenly over the slice. In the order of the rows, a node that returns
/// would get all partitions of the first tables, and none of the others.
fn scattered<T>(items: &[T]) -> impl Iterator<Item = &T> {
    fn gcd(a: usize, b: usize) -> usize {
        if b == 0 { a } else { gcd(b, a % b) }
    }
    // Steps of the golden ratio. They reach each index if they have no divisor in common with the length.
    let length = items.len();
    let step = (length * 618 / 1_000..).find(|step| gcd(*step, length) == 1);
    let next = move |index: &usize| (index + step?).checked_rem(length);
    let indexes = std::iter::successors(Some(0), next).take(length);
    indexes.filter_map(|index| items.get(index))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scattered_order_has_each_item_once() {
        for length in 0..200 {
            let items: Vec<_> = (0..length).collect();
            let mut order: Vec<_> = scattered(&items).copied().collect();
            order.sort_unstable();
            assert_eq!(order, items);
        }
    }
}
