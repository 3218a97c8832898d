//! Chooses the leases that move because their holder is draining, or has more leases than the other
//! nodes. This is also how a node gets leases back after a crash.
//!
//! The **share** of a node is the number of leases that it holds, either in all or of one table.
//! This file only chooses the leases. A [handover](super::handover) moves each of them, so a bad
//! choice costs time but never safety.
//!
//! Leases move in **waves**, and the next wave is planned when the last one has ended. Drains come
//! first. To even out the shares, a lease moves only to a **trusted** node, which is a healthy one
//! that has not failed or restarted recently. That node must have fewer leases of the lease's table
//! than the holder, and at least two fewer either of that table or in all. So no table becomes less
//! even, and the waves come to an end. If groups have few replicas, they can end before the shares
//! are even.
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

/// The nodes count as balanced while their numbers of leases differ by at most one, or by at most
/// this percentage of the average.
const TOLERANCE_PERCENT: usize = 2;

/// A table counts as balanced while the numbers of its leases on any two nodes differ by at most
/// this much, or by at most a quarter of the smaller number.
const TABLE_TOLERANCE: usize = 2;

/// The number of times that [`Wave::plan_totals`] goes through all tables. It has three rules, from
/// strict to loose, for how much a move must improve the balance of its own table. It tries each
/// rule twice: first only with leases that have not moved recently, and then with all.
const PASSES: usize = 6;

/// A lease that moves, and its next holder.
pub(crate) type Move = (LeaseId, Incarnation);

/// Plans the waves of moves that drain nodes, and that give all nodes about the same number of
/// leases.
#[derive(Debug, Default)]
pub(crate) struct ShareBalancer {
    /// The state of the cluster in which a search has last found nothing to move. No further
    /// search begins while the cluster stays in that state.
    nothing_to_move_in: Option<SearchedState>,
    /// For each draining node, the groups whose lease no other node could take. The planning stops
    /// when a wave is full, so these lists are complete only once the drain has reached its last
    /// wave.
    kept: BTreeMap<NodeName, Vec<GroupId>>,
    even_tables: EvenTables,
    /// A search that has paused to keep the tick short. The next call of
    /// [`next_wave`](Self::next_wave) continues it.
    search: Option<Search>,
}

/// The progress of a search for moves that even out the nodes' numbers of leases. In a large
/// cluster it takes several ticks.
#[derive(Debug)]
struct Search {
    /// The leases and the nodes at the start of the search.
    began_with: SearchedState,
    /// Whether replicas or draining nodes have changed during the search. Another search must then
    /// follow, even if this one finds nothing.
    is_outdated: bool,
    has_found_moves: bool,
    stage: Stage,
    /// The number of tables that the current stage has looked at, summed over all its passes. A
    /// paused search continues from here.
    position: usize,
}

/// The kind of move that a [`Search`] is looking for. The search goes on to the next stage only if
/// it has found no move.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Moves from nodes with more leases than the average to nodes with fewer.
    TowardsAverage,
    /// Moves from any node to one with clearly fewer leases. This helps if the node with the most
    /// leases shares no group with the node that has the fewest: the first gives leases to a third
    /// node, and that one gives others to the second.
    ThroughOthers,
    /// Moves that spread the leases of a single table evenly over the nodes.
    WithinTables,
}

/// Remembers a `batch` in which the leases of each table were spread as evenly as possible, and the
/// nodes that were allowed to get leases then (`trusted`). While those nodes stay the same, the
/// next search for uneven tables reads only the tables that have changed since `batch`.
#[derive(Debug, Default)]
struct EvenTables {
    batch: LeaseBatch,
    trusted: Vec<NodeId>,
}

/// The leases and the nodes at the time of a search for leases to move. If the search has found
/// none, no other search is needed until the leases or the nodes change.
#[derive(Debug)]
struct SearchedState {
    batch: LeaseBatch,
    /// The nodes that were able to serve a new lease.
    healthy: Vec<NodeId>,
    /// The nodes that were allowed to get leases for balance, because they were healthy and had
    /// not failed or restarted recently.
    trusted: Vec<NodeId>,
}

/// The state of the driver, and the limits, from which the next wave of moves is planned.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaveInput<'a> {
    pub leases: &'a LeaseTable,
    pub roster: &'a Roster,
    pub handovers: &'a Handovers,
    /// The nodes that may get leases for balance, in ascending order. They are healthy, and have
    /// not failed or restarted recently. Empty if only drains may move leases at the moment.
    pub trusted: &'a [NodeId],
    /// A lease that started by this time counts as old. Old leases move first, so that the same
    /// group is not interrupted again and again.
    pub old_until: HybridTimestamp,
    /// Maximum number of leases in the wave.
    pub max_moves: usize,
    /// When the search for leases to move has read this many leases, it pauses until the next
    /// tick.
    pub max_leases_read: usize,
}

impl ShareBalancer {
    /// Makes the next call of [`next_wave`](Self::next_wave) search for leases to move, even if no
    /// lease has changed. Call it when the replicas, the draining nodes or the balance settings
    /// have changed.
    pub(crate) fn recheck(&mut self) {
        self.nothing_to_move_in = None;
        self.kept.clear();
        // A paused search is continued rather than begun again, so that frequent changes can't keep
        // it from finishing. Another search follows it. The test
        // `a_drain_ends_although_replicas_keep_changing` reaches this.
        if let Some(search) = &mut self.search {
            search.is_outdated = true;
        }
    }

    /// The groups whose lease a draining node keeps, because no other node can take it.
    pub(crate) fn kept_by(&self, node: &str) -> &[GroupId] {
        self.kept.get(node).map_or(&[], Vec::as_slice)
    }

    /// Returns the moves of the next wave: those of a drain if there are any, and otherwise those
    /// that even out the nodes' numbers of leases. Once there is nothing to move, a call reads no
    /// lease until the leases or the nodes change.
    pub(crate) fn next_wave(&mut self, input: WaveInput<'_>) -> Vec<Move> {
        let batch = input.leases.batch();
        let roster = input.roster;
        let healthy = || {
            let up = roster.topology.iter().map(|(_, id)| id);
            up.filter(|node| roster.health.can_serve(*node))
        };
        let has_same_nodes = |known: &SearchedState| {
            healthy().eq(known.healthy.iter().copied()) && known.trusted == input.trusted
        };
        let is_unchanged =
            |known: &SearchedState| known.batch.shares_rows_with(batch) && has_same_nodes(known);
        if self.nothing_to_move_in.as_ref().is_some_and(is_unchanged) {
            return Vec::new();
        }
        self.nothing_to_move_in = None;
        self.kept.clear();
        let unfinished = self
            .search
            .take()
            .filter(|search| has_same_nodes(&search.began_with));
        let mut search = unfinished.unwrap_or_else(|| Search {
            began_with: SearchedState {
                batch: batch.clone(),
                healthy: healthy().collect(),
                trusted: input.trusted.to_vec(),
            },
            is_outdated: false,
            has_found_moves: false,
            stage: Stage::TowardsAverage,
            position: 0,
        });
        if roster.draining.is_empty() && input.trusted.is_empty() {
            self.nothing_to_move_in = Some(search.began_with);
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
            self.nothing_to_move_in = Some(search.began_with);
        }
        wave.moves.values().cloned().collect()
    }

    /// Runs the stages of the search until one finds moves, all are finished, or the search has
    /// read as many leases as one tick allows.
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

    /// Plans moves for the tables whose leases are spread unevenly over the nodes. Tables that were
    /// even at the last search and have not changed are skipped, unless the set of nodes that may
    /// get leases has changed.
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

    /// Returns the next wave of moves away from draining nodes, and notes in `kept` the leases that
    /// no other node can take.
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
    /// Whether a lease may be chosen for a move. It must be one that is simply being renewed, and
    /// not already on its way to another node.
    fn is_movable(&self, row: &Row) -> bool {
        !self.leases.dirty.contains(&row.group())
            && !self.leases.misplaced.contains(&row.group())
            && self.handovers.of(row).is_none()
    }

    /// The nodes to which the lease of a group may move for balance. They have a voting replica of
    /// the group, and are in `trusted`, the list of healthy nodes that have not failed or restarted
    /// recently.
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

/// The number of leases of each node while the moves of a wave are being planned.
///
/// Any move can fail, so each must improve the balance even if the others don't happen. That is why
/// there are two cautious counts. Whether a node has too many leases is judged as if it got none
/// from this wave. Whether it has too few is judged as if it gave none away.
struct PlannedShares {
    /// The leases of each node, less those that the wave takes from it.
    of_holders: Shares,
    /// The leases of each node, plus those that the wave gives to it.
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

    fn allows(&self, rule: MoveRule<'_>, from: NodeId, to: NodeId) -> bool {
        rule(self.of_holders.of(from), self.of_successors.of(to))
    }

    /// Returns the largest number of leases that any holder has, and the smallest number that one
    /// of the `successors` has.
    fn extremes(&self, successors: &[NodeId]) -> Option<(usize, usize)> {
        let min = successors
            .iter()
            .map(|node| self.of_successors.of(*node))
            .min()?;
        Some((*self.of_holders.counts.values().max()?, min))
    }
}

/// A condition for a move. Its arguments are the numbers of leases of the holder and of the
/// successor, and it returns whether a lease may move between them.
type MoveRule<'a> = &'a dyn Fn(usize, usize) -> bool;

/// A wave of moves that even out the nodes' numbers of leases, while it is being planned.
struct Wave<'a> {
    input: WaveInput<'a>,
    /// The number of leases of each node, over all tables.
    totals: PlannedShares,
    moves: GroupMap<Move>,
    /// The number of leases that the search has read at this tick.
    leases_read: usize,
}

impl<'a> Wave<'a> {
    fn new(input: WaveInput<'a>, mut shares: Shares) -> Self {
        // The average in `even_totals` depends on the order of the nodes.
        shares.counts.sort_unstable_keys();
        Self {
            input,
            totals: PlannedShares::new(shares),
            moves: GroupMap::new(),
            leases_read: 0,
        }
    }

    fn is_full(&self) -> bool {
        self.moves.len() == self.input.max_moves
    }

    fn must_pause(&self) -> bool {
        self.leases_read >= self.input.max_leases_read
    }

    /// Plans moves that even out the nodes' total numbers of leases. It plans none if these totals
    /// differ by at most one, or by at most [`TOLERANCE_PERCENT`] percent of the average.
    fn even_totals(&mut self, search: &mut Search) {
        let shares = &self.totals.of_holders;
        let trusted = self.input.trusted;
        let Some((max, min)) = self.totals.extremes(trusted) else {
            return;
        };
        // The average number of leases is taken over the nodes that are allowed to get leases
        // (`trusted`). Any other node is included only if it has more than the average, because its
        // excess will go to the trusted nodes.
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

    /// Plans moves that even out the nodes' total numbers of leases, as far as `total_rule` allows.
    /// It passes through all tables several times. The early passes take only moves that also
    /// correct a clear imbalance within the lease's own table. The last passes take any move that
    /// does not make that table less even.
    fn plan_totals(&mut self, search: &mut Search, nodes: usize, total_rule: MoveRule<'_>) {
        let rows = self.input.leases.batch().rows().contiguous();
        let tables: Vec<_> = rows.chunk_by(|a, b| table_of(a) == table_of(b)).collect();
        let first_pass = search.position / tables.len().max(1);
        for pass in first_pass..PASSES {
            let only_old = pass % 2 == 0;
            if !self
                .totals
                .extremes(self.input.trusted)
                .is_some_and(|(max, min)| total_rule(max, min))
            {
                return;
            }
            for rows in scattered(&tables).skip(search.position - pass * tables.len()) {
                if self.must_pause() || self.is_full() {
                    return;
                }
                search.position += 1;
                // `from` and `to` are the numbers of this table's leases on the holder and on the
                // successor. Suppose that the average is 3.5. The first rule then allows a move
                // from at least 5 to at most 2. The second allows one from at least 4 to at most 3,
                // if they differ by two or more. The third allows any move to a node with fewer.
                let table_rule = |from, to| match pass / 2 {
                    0 => from > rows.len().div_ceil(nodes) && to < rows.len() / nodes,
                    1 => towards_average(rows.len(), nodes)(from, to),
                    _ => from > to,
                };
                // A table with very few leases is skipped: `table_rule` would allow no move even if
                // one node had all of them.
                if table_rule(rows.len(), 0) {
                    self.plan(rows, only_old, total_rule, &table_rule);
                }
            }
        }
    }

    /// Plans moves that spread the leases of one table, `rows`, evenly over the nodes, unless the
    /// table is already within [`TABLE_TOLERANCE`].
    fn even_table(&mut self, rows: &[Row]) {
        let is_uneven = |from, to: usize| from > to + TABLE_TOLERANCE.max(to / 4);
        self.leases_read += rows.len();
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

    /// Plans moves for the leases of one table, `rows`. A move must be allowed by `total_rule`,
    /// which compares how many leases the holder and the successor have in all, and by
    /// `table_rule`, which compares how many they have of this table. With `only_old`, leases that
    /// started recently are not moved.
    fn plan(
        &mut self,
        rows: &[Row],
        only_old: bool,
        total_rule: MoveRule<'_>,
        table_rule: MoveRule<'_>,
    ) {
        let (input, mut table) = (self.input, None);
        self.leases_read += rows.len();
        for row in scattered(rows) {
            let group = row.group();
            let from = input.leases.holder(row);
            if self.is_full() {
                return;
            }
            if (only_old && row.start() > input.old_until)
                || !total_rule(self.totals.of_holders.of(from), 0)
                || self.moves.contains_key(&group)
                || !input.is_movable(row)
            {
                continue;
            }
            let successors = input
                .successors(group)
                .filter(|(_, to)| *to != from && self.totals.allows(total_rule, from, *to));
            let ranked = successors.filter_map(|(name, to)| {
                let table = table.get_or_insert_with(|| self.count(rows));
                table.allows(table_rule, from, to).then(|| {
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

    /// Counts how many of the leases in `rows` each node has, including the moves that this wave
    /// has planned so far.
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

/// The condition that allows a move only from a node with more leases than the average to one with
/// fewer. It reaches the balance with the fewest moves.
fn towards_average(leases: usize, nodes: usize) -> impl Fn(usize, usize) -> bool {
    move |from, to| from > leases / nodes && to < leases.div_ceil(nodes) && from > to + 1
}

/// Returns all items, in an order that jumps around so that the first few are spread over the whole
/// list. Neighbouring partitions often have similar load, so one node should not get a range of
/// them.
fn scattered<T>(items: &[T]) -> impl Iterator<Item = &T> {
    fn gcd(a: usize, b: usize) -> usize {
        if b == 0 { a } else { gcd(b, a % b) }
    }
    // Steps of about 0.618 times the length (the golden ratio) spread most evenly. They reach each
    // index exactly once if the step and the length have no common divisor.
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
