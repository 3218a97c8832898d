//! Writing the assignments of a `columnar` batch, and choosing their [`Layout`].
//!
//! An assignment is a combination of holder, candidate and flags. In the joint layout, each
//! assignment needs its own bins, so the choice depends on their number:
//!
//! * With few assignments and few distinct starts, the layout is joint.
//! * If [`are_too_many`] finds far more assignments than can pay off, the layout is separate.
//! * Otherwise [`is_joint_smaller`] estimates both sizes from the counted keys.

use foldhash::HashMap;

use crate::codec::columnar::bins::{MAX_BINS, log2};
use crate::codec::columnar::column;
use crate::codec::columnar::counting::{KeyCounts, max_distinct};
use crate::codec::columnar::estimate::depends_on_holder;
use crate::codec::columnar::rans::BLOCK_SIZE;
use crate::codec::reader;
use crate::model::digest::mix;
use crate::model::row::Row;

/// With at most this many assignments (combinations of holder, candidate and flags), each can have
/// bins of its own, even if the starts of the leases are scattered.
pub(crate) const MAX_FEW_ASSIGNMENTS: usize = 24;

/// The estimated size of one entry in the table of assignments, in units of 1/256 bit. Like the
/// other costs in this file, it is fitted to batches of simulated clusters and to 2,000 random
/// batches.
const ASSIGNMENT_COST: u64 = 8 << 8;
/// The estimated size of an additional bin for a start that already has a bin with another
/// assignment, in units of 1/256 bit. The index of the assignment is not included.
const FURTHER_BIN_COST: u64 = 4 << 8;
/// The estimated loss for each bin that would be needed beyond [`MAX_BINS`], in units of 1/256 bit.
/// Its keys have to share another bin, and need raw bits that distinguish them.
const EXCESS_BIN_COST: u64 = 32 << 8;

/// Where the holder and the candidate of a lease are stored. A batch contains the number of its
/// layout.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Holder and candidate are part of the lease's assignment, which is encoded in one key with
    /// the start. This is smaller if the start predicts the holder.
    Joint = 0,
    /// Holders and candidates have a column each, so that an assignment consists only of flags.
    /// This needs fewer bins.
    Separate = 1,
}

impl Layout {
    /// Finds the distinct assignments that this layout would store for some counted pairs of
    /// assignment and start. If there are more than [`MAX_BINS`], counting stops and the result
    /// reports an overflow.
    fn assignments(self, pairs: &KeyCounts) -> KeyCounts {
        count_assignments(&pairs.distinct, MAX_BINS, move |((assignment, _), _)| {
            self.stored_assignment(*assignment)
        })
    }

    /// Reduces a row's assignment to what this layout stores in the table of assignments: all of it
    /// in the joint layout, and only the flags in the separate one.
    pub(crate) fn stored_assignment(self, assignment: u64) -> u64 {
        let (_, _, flags) = Row::unpack_assignment(assignment);
        match self {
            Self::Joint => assignment,
            Self::Separate => Row::pack_assignment((0, Row::NO_CANDIDATE, flags)),
        }
    }
}

/// Chooses the layout, and writes the assignments. For each distinct pair in `pairs`, returns the
/// index of its assignment in the written table.
///
/// `pairs` counts the pairs of assignment and start as the layout `counted` would store them.
/// Counts for the joint layout can also be used for the separate one, so only then is there still a
/// choice.
pub(crate) fn write(
    rows: &[Row],
    nodes: usize,
    pairs: &KeyCounts,
    counted: Layout,
    out: &mut Vec<u8>,
) -> Vec<u32> {
    let mut layout = counted;
    let mut assignments = layout.assignments(pairs);
    if layout == Layout::Joint && !suits_joint_layout(pairs, &assignments) {
        layout = Layout::Separate;
        assignments = layout.assignments(pairs);
    }
    write_table(&assignments, nodes, layout, out);
    if layout == Layout::Separate {
        write_indexes(rows, Row::holder, out);
        write_indexes(rows, |row| row.candidate().map_or(0, |name| name + 1), out);
    }
    assignments.indexes
}

/// Whether to choose the joint layout. It is faster to write and to read, so it is always chosen if
/// it needs few bins.
fn suits_joint_layout(pairs: &KeyCounts, assignments: &KeyCounts) -> bool {
    let leases = pairs.indexes.len();
    let are_bins_few = pairs.distinct.len() <= max_distinct(leases)
        && assignments.distinct.len() <= max_cheap_assignments(leases);
    are_bins_few || (!assignments.overflowed() && is_joint_smaller(pairs, assignments))
}

/// Whether holders, candidates and flags probably take fewer bytes in the joint layout. There an
/// assignment takes fewer bits because the start is known, but each start needs a bin for each of
/// its assignments.
fn is_joint_smaller(pairs: &KeyCounts, assignments: &KeyCounts) -> bool {
    // The leases are counted by the hash of their start. A few starts share a counter, which is
    // precise enough.
    let mut by_start = vec![0; (4 * pairs.distinct.len()).next_power_of_two()];
    let mask = by_start.len() - 1;
    let counter_of = |start: u64| mix(start) as usize & mask;
    let mut used_counters = 0;
    let mut by_assignment = vec![0; assignments.distinct.len()];
    for (((_, start), count), assignment) in pairs.distinct.iter().zip(&assignments.indexes) {
        used_counters += u64::from(by_start[counter_of(*start)] == 0);
        by_start[counter_of(*start)] += count;
        by_assignment[*assignment as usize] += count;
    }
    // The second term is the expected number of starts that found their counter in use.
    let starts = used_counters + used_counters.pow(2) / (2 * by_start.len() as u64);
    let bins = pairs.distinct.len() as u64;
    let leases = pairs.indexes.len() as u32;

    let mut joint_cost = bins.saturating_sub(starts) * FURTHER_BIN_COST
        + bins.saturating_sub(starts.max(MAX_BINS as u64)) * EXCESS_BIN_COST;
    for ((_, start), count) in &pairs.distinct {
        joint_cost += u64::from(*count) * symbol_cost(*count, by_start[counter_of(*start)]);
    }
    let mut by_field: [HashMap<u32, u32>; 3] = Default::default();
    for (((assignment, _), bins), count) in assignments.distinct.iter().zip(by_assignment) {
        joint_cost += ASSIGNMENT_COST + u64::from(*bins) * symbol_cost(count, leases);
        let (holder, candidate, flags) = Row::unpack_assignment(*assignment);
        for (counts, value) in by_field.iter_mut().zip([holder, candidate, flags.into()]) {
            *counts.entry(value).or_default() += count;
        }
    }
    let counts = by_field.iter().flat_map(HashMap::values);
    let separate_cost = counts
        .map(|count| u64::from(*count) * symbol_cost(*count, leases))
        .sum();
    joint_cost < separate_cost
}

/// The size of a symbol that occurs `count` times among `total` symbols, in units of 1/256 bit.
fn symbol_cost(count: u32, total: u32) -> u64 {
    (log2(total) - log2(count)).into()
}

/// Counts the distinct assignments among the first leases only, as a quick test for the joint
/// layout. The result reports an overflow if these leases already have more than
/// [`max_cheap_assignments`].
pub(crate) fn count_first(rows: &[Row]) -> KeyCounts {
    let max = max_cheap_assignments(rows.len());
    count_assignments(&rows[..rows.len().min(2 * max)], max, Row::assignment)
}

/// Whether the number of assignments exceeds [`max_joint_assignments`]. This can read all rows.
pub(crate) fn are_too_many(rows: &[Row], nodes: usize) -> bool {
    count_assignments(rows, max_joint_assignments(rows, nodes), Row::assignment).overflowed()
}

/// The largest number of distinct assignments for which the bins of the joint layout are only a
/// small part of the batch. Even if each assignment occurs with two starts, the distinct pairs stay
/// well below [`max_distinct`].
fn max_cheap_assignments(leases: usize) -> usize {
    (leases / 128).clamp(128, max_distinct(leases) / 4)
}

/// The largest number of distinct assignments for which the joint layout may still be smaller than
/// separate columns for holders and candidates.
fn max_joint_assignments(rows: &[Row], nodes: usize) -> usize {
    let start_and_state = |row: &Row| {
        let (_, candidate, flags) = row.raw_fields();
        row.physical_start() ^ Row::pack_assignment((0, candidate, flags))
    };
    // A small batch has too few leases of each holder to show a dependence.
    if rows.len() < BLOCK_SIZE || depends_on_holder(rows, nodes, start_and_state) {
        return MAX_BINS;
    }
    // A lease with a candidate is mostly not prolongable. The separate layout can't use that, and
    // loses a few bits for each such lease.
    let candidates = rows.iter().filter(|row| row.candidate().is_some()).count();
    (candidates / 2).clamp(MAX_FEW_ASSIGNMENTS, MAX_BINS)
}

/// Writes a column with an index into the dictionary for each row.
fn write_indexes(rows: &[Row], index: impl Fn(&Row) -> u32, out: &mut Vec<u8>) {
    let mut all_bits = 0;
    let low_halves = rows.iter().map(|row| {
        all_bits |= index(row);
        index(row) as u16
    });
    let low_halves: Vec<u16> = low_halves.collect();
    if all_bits <= u16::MAX.into() {
        column::write_small(&low_halves, out);
    } else {
        let indexes = rows.iter().map(|row| index(row).into());
        column::write(&indexes.collect::<Vec<_>>(), out);
    }
}

/// Counts the distinct assignments of items. The result has overflowed if there are more than
/// `max`.
fn count_assignments<T>(items: &[T], max: usize, assignment: impl Fn(&T) -> u64) -> KeyCounts {
    KeyCounts::exact(items, max, |item| (assignment(item), 0))
}

/// Writes the layout and the table of assignments: the combinations of holder, flags and candidate
/// that occur.
fn write_table(assignments: &KeyCounts, nodes: usize, layout: Layout, out: &mut Vec<u8>) {
    let nodes = nodes as u64;
    reader::put(out, layout as i64);
    let assignments = assignments
        .distinct
        .iter()
        .map(|((assignment, _), _)| Row::unpack_assignment(*assignment));
    reader::put(out, assignments.len() as i64);
    // A holder is stored as its distance from the node that follows the previous holder in the
    // dictionary. That distance is mostly 0.
    let mut expected = 0;
    let holders = assignments.clone().map(|(holder, ..)| {
        let holder = u64::from(holder);
        let step = (nodes + holder - expected) % nodes;
        expected = (holder + 1) % nodes;
        step
    });
    column::write(&holders.collect::<Vec<_>>(), out);
    let states = assignments
        .map(|(_, candidate, flags)| u64::from(candidate.wrapping_add(1)) << 2 | u64::from(flags));
    column::write(&states.collect::<Vec<_>>(), out);
}
