//! [`ShareBalancer`]: chooses the leases that move because their holder is draining, or has more
//! than its share.
//!
//! It only chooses. A [handover](super::handover) moves each lease, so a bad choice costs time but
//! never safety.
//!
//! Leases move in **waves**; the next one is planned when the last has ended. For even shares a
//! lease moves only to a trusted node that has fewer leases of its table, and at least two less
//! either of that table or in all. So no table becomes less even, and the waves end. With few
//! replicas they can end before the shares are even.
//!
//! The **search** for such moves reads all leases several times. In a large cluster it is spread
//! over many ticks, so that it delays no renewal.

use std::collections::BTreeMap;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeId, NodeName, ObjectId};
use leasehold_format::model::lease::LeaseId;
use leasehold_format::model::row::Row;
use leasehold_metadata::catalog::rules::Rules;

use crate::leases::LeaseTable;
use crate::moves::handover::Handovers;
use crate::offers::negotiation::{Preference, Shares, choose_holder};
use crate::roster::{Roster, candidates};

/// Shares are even while they differ by at most one lease, or by this percentage of their average.
const TOLERANCE_PERCENT: usize = 2;

/// The shares of one table are even while they differ by at most this number, or by a quarter of
/// the smaller one.
const TABLE_TOLERANCE: usize = 2;

/// Number of passes over all tables for one rule about the totals: there are three rules within a
/// table, and each is first tried with the old leases only.
const PASSES: usize = 6;

/// A lease that moves, and its next holder.
pub(crate) type Move = (LeaseId, Incarnation);

/// Plans the waves.
#[derive(Debug, Default)]
pub(crate) struct ShareBalancer {
    settled: Option<SettledState>,
    /// For each draining node, the groups whose lease no other node could take. The lists are
    /// complete at the last wave.
    kept: BTreeMap<NodeName, Vec<GroupId>>,
    even_tables: EvenTables,
    /// The search that the next call continues.
    search: Option<Search>,
}

/// A search for moves that make the shares even.
#[derive(Debug)]
struct Search {
    /// The state at the start of the search.
    began_with: SettledState,
    /// Whether replicas or draining nodes have changed since then.
    is_outdated: bool,
    has_found_moves: bool,
    stage: Stage,
    /// The number of tables that this stage has visited, in all its passes.
    position: usize,
}

/// What a [`Search`] looks for. It goes on to the next stage only if it has found no move.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Moves from nodes above the average to nodes below it.
    TowardsAverage,
    /// Moves through other nodes, because the fullest and the emptiest nodes have no group in
    /// common.
    ThroughOthers,
    /// Moves that make single tables even.
    WithinTables,
}

/// The leases and the trusted nodes for which each table was last found even.
#[derive(Debug, Default)]
struct EvenTables {
    batch: LeaseBatch,
    trusted: Vec<NodeId>,
}

/// A state in which no lease was left to move.
#[derive(Debug)]
struct SettledState {
    batch: LeaseBatch,
    /// The nodes that could take leases, and the trusted ones.
    nodes: [Vec<NodeId>; 2],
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
    /// Maximum number of leases in the wave.
    pub max_moves: usize,
    /// The search pauses when it has read this number of leases.
    pub max_rows: usize,
}

impl ShareBalancer {
    /// Plans again at the next call, because replicas or draining nodes have changed.
    pub(crate) fn recheck(&mut self) {
        self.settled = None;
        self.kept.clear();
        if let Some(search) = &mut self.search {
            search.is_outdated = true;
        }
    }

    /// The groups whose lease a draining node keeps, because no other node can take it.
    pub(crate) fn kept_by(&self, node: &str) -> &[GroupId] {
        self.kept.get(node).map_or(&[], Vec::as_slice)
    }

    /// The moves of the next wave. Reads no lease while nothing changes.
    pub(crate) fn next_wave(&mut self, input: WaveInput<'_>) -> Vec<Move> {
        let batch = input.leases.batch();
        let roster = input.roster;
        let healthy = || {
            let up = roster.topology.iter().map(|(_, id)| id);
            up.filter(|node| roster.health.can_serve(*node))
        };
        let is_settled = |known: &SettledState| {
            let [known_healthy, known_trusted] = &known.nodes;
            known.batch.shares_rows_with(batch)
                && healthy().eq(known_healthy.iter().copied())
                && known_trusted == input.trusted
        };
        if self.settled.as_ref().is_some_and(is_settled) {
            return Vec::new();
        }
        let nodes = [healthy().collect(), input.trusted.to_vec()];
        self.settled = None;
        self.kept.clear();
        let unfinished = self
            .search
            .take()
            .filter(|search| search.began_with.nodes == nodes);
        let mut search = unfinished.unwrap_or_else(|| Search {
            began_with: SettledState {
                batch: batch.clone(),
                nodes,
            },
            is_outdated: false,
            has_found_moves: false,
            stage: Stage::TowardsAverage,
            position: 0,
        });
        if roster.draining.is_empty() && input.trusted.is_empty() {
            self.settled = Some(search.began_with);
            return Vec::new();
        }
        let mut shares = input.handovers.count_shares(input.leases, roster);
        let drained = self.drain(input, &mut shares);
        if !drained.is_empty() {
            return drained;
        }
        let mut wave = Wave::new(input, shares);
        if !input.trusted.is_empty() {
            self.continue_search(&mut search, &mut wave);
        }
        if wave.must_pause() {
            self.search = Some(search);
        } else if !search.has_found_moves && !search.is_outdated {
            self.settled = Some(search.began_with);
        }
        wave.moves.values().cloned().collect()
    }

    /// Adds moves to the wave until the search ends or must pause.
    fn continue_search(&mut self, search: &mut Search, wave: &mut Wave<'_>) {
        loop {
            if search.stage == Stage::WithinTables {
                self.even_tables(search, wave);
            } else {
                wave.even_totals(search);
            }
            search.has_found_moves |= !wave.moves.is_empty();
            if search.has_found_moves || wave.must_pause() {
                return;
            }
            search.position = 0;
            search.stage = match search.stage {
                Stage::TowardsAverage => Stage::ThroughOthers,
                Stage::ThroughOthers => Stage::WithinTables,
                Stage::WithinTables => {
                    self.even_tables.batch = search.began_with.batch.clone();
                    return;
                }
            };
        }
    }

    /// Reads only the tables that have changed, unless the trusted nodes have.
    fn even_tables(&mut self, search: &mut Search, wave: &mut Wave<'_>) {
        let trusted = wave.input.trusted;
        if self.even_tables.trusted != trusted {
            self.even_tables = EvenTables {
                batch: LeaseBatch::default(),
                trusted: trusted.to_vec(),
            };
        }
        let is_same =
            |old: &Row, new: &Row| old.id() == new.id() && old.is_accepted() == new.is_accepted();
        let known = self.even_tables.batch.rows();
        let changed = known.differences(search.began_with.batch.rows(), is_same);
        let mut tables: Vec<_> = changed.filter_map(|(_, row)| row.map(table_of)).collect();
        tables.dedup();
        let mut rows = Vec::new();
        for table in tables.into_iter().skip(search.position) {
            if wave.must_pause() || wave.is_full() {
                return;
            }
            rows.clear();
            rows.extend(wave.input.leases.rows_of(table).cloned());
            wave.even_table(&rows);
            search.position += 1;
        }
    }

    fn drain(&mut self, input: WaveInput<'_>, shares: &mut Shares) -> Vec<Move> {
        let batch = input.leases.batch();
        let roster = input.roster;
        let mut moves = Vec::new();
        if roster.draining.is_empty() {
            return moves;
        }
        for row in batch.rows() {
            let (holder, name) = batch.dictionary().node(row.holder());
            if !roster.draining.contains(name) || !input.is_movable(row) {
                continue;
            }
            input
                .handovers
                .select_table(shares, row.group(), input.leases, roster);
            let preference = Preference {
                shares: Some(shares),
                ..Preference::default()
            };
            let successor = roster
                .assignments
                .get(&row.group())
                .and_then(|assignment| {
                    choose_holder(
                        row.group(),
                        assignment,
                        roster,
                        preference,
                        Rules::default(),
                    )
                })
                .filter(|node| {
                    roster.can_take_leases(&node.name) && roster.health.can_serve(node.id)
                });
            match successor {
                None => self.kept.entry(name.clone()).or_default().push(row.group()),
                Some(_) if moves.len() == input.max_moves => break,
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
        !self.leases.dirty.contains(&row.group())
            && !self.leases.misplaced.contains(&row.group())
            && self.handovers.of(row).is_none()
    }

    /// The trusted candidates of a group.
    fn successors(&self, group: GroupId) -> impl Iterator<Item = (&NodeName, NodeId)> {
        let topology = &self.roster.topology;
        self.roster
            .assignments
            .get(&group)
            .into_iter()
            .flat_map(|assignment| candidates(assignment, topology))
            .filter_map(|name| Some((name, topology.id_of(name)?)))
            .filter(|(_, id)| self.trusted.binary_search(id).is_ok())
    }
}

fn table_of(row: &Row) -> ObjectId {
    row.group().into()
}

/// Shares with the moves of a wave.
///
/// Any move can fail. Each must be useful without the others, or the next wave would take it back.
/// So a holder's share counts only the leases that it gives, and a successor's only those that it
/// gets.
struct PlannedShares {
    of_holders: Shares,
    of_successors: Shares,
}

impl PlannedShares {
    fn new(shares: Shares) -> Self {
        Self {
            of_holders: shares.clone(),
            of_successors: shares,
        }
    }

    fn record_move(&mut self, from: NodeId, to: NodeId) {
        self.of_holders.transfer(Some(from), None);
        self.of_successors.transfer(None, Some(to));
    }

    fn allows(&self, rule: Rule<'_>, from: NodeId, to: NodeId) -> bool {
        rule(self.of_holders.of(from), self.of_successors.of(to))
    }

    /// The largest share of any node, and the smallest of these nodes.
    fn extremes(&self, successors: &[NodeId]) -> Option<(usize, usize)> {
        let min = successors
            .iter()
            .map(|node| self.of_successors.of(*node))
            .min()?;
        Some((*self.of_holders.counts.values().max()?, min))
    }
}

/// Whether a lease may move from a node with the first share to one with the second.
type Rule<'a> = &'a dyn Fn(usize, usize) -> bool;

/// The moves for even shares, while they are planned.
struct Wave<'a> {
    input: WaveInput<'a>,
    totals: PlannedShares,
    moves: GroupMap<Move>,
    /// Number of leases that the search has read for this wave.
    read_rows: usize,
}

impl<'a> Wave<'a> {
    fn new(input: WaveInput<'a>, shares: Shares) -> Self {
        Self {
            input,
            totals: PlannedShares::new(shares),
            moves: GroupMap::new(),
            read_rows: 0,
        }
    }

    fn is_full(&self) -> bool {
        self.moves.len() == self.input.max_moves
    }

    fn must_pause(&self) -> bool {
        self.read_rows >= self.input.max_rows
    }

    /// Plans the moves that make the numbers of all leases even.
    fn even_totals(&mut self, search: &mut Search) {
        let shares = &self.totals.of_holders;
        let trusted = self.input.trusted;
        let Some((max, min)) = self.totals.extremes(trusted) else {
            return;
        };
        // A node that is not trusted gets no leases, but gives up those above the average.
        let mut sum = trusted.iter().map(|node| shares.of(*node)).sum::<usize>();
        let mut nodes = trusted.len();
        for (node, count) in &shares.counts {
            if trusted.binary_search(node).is_err() && count * nodes > sum {
                sum += count;
                nodes += 1;
            }
        }
        let tolerance = (sum / nodes * TOLERANCE_PERCENT / 100).max(1);
        if max <= min + tolerance {
            return;
        }
        if search.stage == Stage::TowardsAverage {
            self.plan_totals(search, nodes, &towards_average(sum, nodes));
        } else {
            self.plan_totals(search, nodes, &|from, to| from > to + tolerance.div_ceil(4));
        }
    }

    /// Plans the moves that a rule for the totals allows, beginning with those that their tables
    /// need most.
    fn plan_totals(&mut self, search: &mut Search, nodes: usize, in_all: Rule<'_>) {
        let rows = self.input.leases.batch().rows().contiguous();
        let tables: Vec<_> = rows.chunk_by(|a, b| table_of(a) == table_of(b)).collect();
        let first_pass = search.position / tables.len().max(1);
        for pass in first_pass..PASSES {
            let only_old = pass % 2 == 0;
            if !self
                .totals
                .extremes(self.input.trusted)
                .is_some_and(|(max, min)| in_all(max, min))
            {
                return;
            }
            for rows in scattered(&tables).skip(search.position - pass * tables.len()) {
                if self.must_pause() || self.is_full() {
                    return;
                }
                search.position += 1;
                let in_table = |from, to| match pass / 2 {
                    0 => from > rows.len().div_ceil(nodes) && to < rows.len() / nodes,
                    1 => towards_average(rows.len(), nodes)(from, to),
                    _ => from > to,
                };
                if in_table(rows.len(), 0) {
                    self.plan(rows, only_old, in_all, &in_table);
                }
            }
        }
    }

    /// Plans the moves that make one table even, if it is not.
    fn even_table(&mut self, rows: &[Row]) {
        let is_uneven = |from, to: usize| from > to + TABLE_TOLERANCE.max(to / 4);
        self.read_rows += rows.len();
        if !is_uneven(rows.len(), 0) {
            return;
        }
        let shares = self.count(rows);
        if shares
            .of_holders
            .counts
            .values()
            .any(|count| is_uneven(*count, 0))
            && shares
                .extremes(self.input.trusted)
                .is_some_and(|(max, min)| is_uneven(max, min))
        {
            for only_old in [true, false] {
                self.plan(rows, only_old, &|_, _| true, &is_uneven);
            }
        }
    }

    /// Plans the moves of one table that both rules allow.
    fn plan(&mut self, rows: &[Row], only_old: bool, in_all: Rule<'_>, in_table: Rule<'_>) {
        let (input, mut table) = (self.input, None);
        self.read_rows += rows.len();
        for row in scattered(rows) {
            let group = row.group();
            let from = input.leases.holder(row);
            if self.is_full() {
                return;
            }
            if (only_old && row.start() > input.old_until)
                || !in_all(self.totals.of_holders.of(from), 0)
                || self.moves.contains_key(&group)
                || !input.is_movable(row)
            {
                continue;
            }
            let successors = input
                .successors(group)
                .filter(|(_, to)| *to != from && self.totals.allows(in_all, from, *to));
            let ranked = successors.filter_map(|(name, to)| {
                let table = table.get_or_insert_with(|| self.count(rows));
                table.allows(in_table, from, to).then(|| {
                    (
                        table.of_successors.of(to),
                        self.totals.of_successors.of(to),
                        name,
                        to,
                    )
                })
            });
            let Some((.., name, id)) = ranked.min() else {
                continue;
            };
            self.totals.record_move(from, id);
            for table_shares in table.iter_mut() {
                table_shares.record_move(from, id);
            }
            self.moves.insert(
                group,
                (
                    row.id(),
                    Incarnation {
                        name: name.clone(),
                        id,
                    },
                ),
            );
        }
    }

    /// The shares of one table.
    fn count(&self, rows: &[Row]) -> PlannedShares {
        let input = self.input;
        let leases = self.input.leases;
        let shares = input
            .handovers
            .count_table(rows.iter(), leases, input.roster);
        let mut shares = PlannedShares::new(shares);
        for row in rows {
            if let Some((_, to)) = self.moves.get(&row.group()) {
                shares.record_move(leases.holder(row), to.id);
            }
        }
        shares
    }
}

/// The rule for moves from above the average to below it, which needs the fewest.
fn towards_average(leases: usize, nodes: usize) -> impl Fn(usize, usize) -> bool {
    move |from, to| from > leases / nodes && to < leases.div_ceil(nodes) && from > to + 1
}

/// All items, in an order whose first part is spread evenly over the slice. Neighbouring partitions
/// often have similar load, so one node should not get a range of them.
fn scattered<T>(items: &[T]) -> impl Iterator<Item = &T> {
    fn gcd(a: usize, b: usize) -> usize {
        if b == 0 { a } else { gcd(b, a % b) }
    }
    // Steps of the golden ratio. They reach each index if they have no divisor in common with the
    // length.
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
