//! Encodes a batch as `columnar`.
//!
//! The leases are first divided into *runs* of consecutive partitions of one table or zone. Each
//! run has a *base*, a time to which the starts of its leases are relative. Either each run uses
//! its own earliest start, or all runs share the earliest start of the batch.

use std::cell::LazyCell;

use crate::codec::bits::{bit_length, zigzag};
use crate::codec::columnar::assignments::{self, Layout, MAX_FEW_ASSIGNMENTS};
use crate::codec::columnar::bins::{MAX_BINS, key};
use crate::codec::columnar::column;
use crate::codec::columnar::counting::KeyCounts;
use crate::codec::columnar::estimate::{
    depends_on_holder, estimate_cost, round_all, round_all_or_large, sample, sample_positions,
};
use crate::codec::columnar::header::{self, HEADER_SIZE};
use crate::codec::columnar::rans::BLOCK_SIZE;
use crate::codec::columnar::selection::select;
use crate::codec::columnar::{MAX_START_OFFSET, expirations, logicals};
use crate::codec::format::{DecodeLimits, EncodeError};
use crate::codec::{dictionary, reader};
use crate::model::batch::LeaseBatch;
use crate::model::hlc::HybridTimestamp;
use crate::model::row::Row;

/// Appends an encoded batch to `out`.
pub(crate) fn encode(batch: &LeaseBatch, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    let lease_count = batch.len();
    let limit = DecodeLimits::default().max_leases;
    if lease_count > limit {
        return Err(too_large("a number of leases", lease_count, limit));
    }
    let dictionary = batch.dictionary();
    dictionary::check_unique_ids(batch, (0..dictionary.nodes().len() as u32).collect())?;
    let start = out.len();
    out.resize(start + HEADER_SIZE, 0);
    reader::put(out, lease_count as i64);
    let common = batch.common_expiration();
    reader::put(out, common.physical() as i64);
    reader::put(out, common.logical().into());
    dictionary::write(dictionary, out)?;
    if lease_count > 0 {
        let rows = batch.rows().contiguous();
        Runs::of(&rows, common).write(&rows, common, dictionary.nodes().len(), out);
    }
    let size = out.len() - start;
    header::write(out, start).ok_or_else(|| too_large("a batch", size, u32::MAX as usize))
}

/// The runs of a batch, and what else the first pass over its rows finds. A run is the leases of
/// consecutive partitions of one table or zone.
#[derive(Default)]
struct Runs {
    /// The first group of each run.
    groups: Vec<u64>,
    /// The number of leases of each run, minus 1.
    run_lengths: Vec<u64>,
    /// For each run, the time to which its starts are stored relative. At first this is the run's
    /// earliest start, but `write_starts` may replace all of them by one shared time.
    bases: Vec<u64>,
    /// The positions of the leases with an own expiration.
    own_expirations: Vec<u32>,
    /// Whether any start has a logical part.
    has_start_logicals: bool,
}

impl Runs {
    #[inline(never)]
    fn of(mut rows: &[Row], common: HybridTimestamp) -> Self {
        let mut runs = Self::default();
        let mut start_bits = 0;
        let mut first_row = 0;
        while let Some(group) = rows.first().map(|row| row.group().packed()) {
            let mut earliest = u64::MAX;
            let mut expiration_bits = 0;
            let mut next = group;
            for row in rows {
                if row.group().packed() != next {
                    break;
                }
                earliest = row.packed_start().min(earliest);
                start_bits |= row.packed_start();
                expiration_bits |= row.own_expiration().map_or(0, HybridTimestamp::packed);
                next += 1;
            }
            let (run, rest) = rows.split_at((next - group) as usize);
            if expiration_bits != 0 {
                let is_own = |row: &Row| row.expiration(common) != common;
                select(run, first_row, is_own, &mut runs.own_expirations);
            }
            rows = rest;
            first_row += run.len() as u32;
            runs.groups.push(group);
            runs.run_lengths.push(next - group - 1);
            runs.bases.push(earliest >> 16);
        }
        runs.has_start_logicals = start_bits as u16 != 0;
        runs
    }

    /// Writes all columns.
    fn write(mut self, rows: &[Row], common: HybridTimestamp, nodes: usize, out: &mut Vec<u8>) {
        reader::put(out, self.groups.len() as i64);
        reader::put(out, self.groups.first().copied().unwrap_or_default() as i64);
        let distances = adjacent_pairs(&self.groups).map(|(previous, group)| group - previous - 1);
        column::write(&distances.collect::<Vec<_>>(), out);
        column::write(&self.run_lengths, out);
        self.write_starts(rows, nodes, out);
        expirations::write(rows, &self.own_expirations, common, out);
        if self.has_start_logicals {
            logicals::write(rows, out);
        } else {
            logicals::write_zeros(out);
        }
    }

    /// Chooses and writes the base of each run, which is the time that its starts are relative to,
    /// and then writes the leases.
    ///
    /// As a rule, all runs share one base if all starts are close together, and otherwise each has
    /// its own. For a batch of at least one block where that rule is doubtful, an estimate of both
    /// sizes decides.
    fn write_starts(&mut self, rows: &[Row], nodes: usize, out: &mut Vec<u8>) {
        let earliest = self.bases.iter().copied().min().unwrap_or_default();
        let all_within = |time| {
            rows.iter()
                .all(|row| row.physical_start() < earliest + time)
        };
        let mut is_shared = all_within(MAX_START_OFFSET);
        let are_runs_short = rows.len() < 8 * self.bases.len();
        let is_doubtful = rows.len() >= BLOCK_SIZE
            && if is_shared {
                self.runs_start_apart(rows, earliest)
            } else if are_runs_short {
                // With few leases in each run, storing a base for each run may cost more than it
                // saves.
                true
            } else {
                // If all leases are recent, many may have the same start. A base for each run would
                // turn those equal starts into different offsets, which compress worse.
                all_within(16 * MAX_START_OFFSET) && !self.runs_start_apart(rows, earliest)
            };
        if is_doubtful {
            is_shared = self.is_shared_base_smaller(rows, nodes, earliest);
        }
        if is_shared {
            self.bases.fill(earliest);
        }
        self.write_bases(earliest, out);
        self.write_leases(rows, nodes, out);
    }

    /// Whether the starts probably take fewer bytes with the base `earliest` for all runs than with
    /// their own bases.
    fn is_shared_base_smaller(&self, rows: &[Row], nodes: usize, earliest: u64) -> bool {
        // If the start depends on the holder, the real column encodes both together. The sampled
        // keys must then include the holder too.
        let has_holders = depends_on_holder(rows, nodes, Row::physical_start);
        let key_of = |row: &Row, base| {
            let class = if has_holders {
                row.holder() as usize % MAX_BINS
            } else {
                0
            };
            key(class, stored_start(row, base))
        };
        let mut shared = Vec::new();
        let mut own = Vec::new();
        let mut positions = sample_positions(rows.len()).peekable();
        let mut end = 0;
        for (run, base) in self.runs(rows) {
            end += run.len();
            while let Some(position) = positions.next_if(|position| *position < end) {
                shared.push(key_of(&rows[position], earliest));
                own.push(key_of(&rows[position], base));
            }
        }
        let (_, bases) = self.base_keys(earliest);
        let bases_cost = estimate_cost(sample(&bases), bases.len());
        estimate_cost(shared, rows.len()) <= estimate_cost(own, rows.len()) + bases_cost
    }

    /// Whether starts differ more between runs than within them, judged by the last lease of each
    /// run.
    fn runs_start_apart(&self, rows: &[Row], earliest: u64) -> bool {
        let between = self.bases.iter().map(|base| base - earliest);
        let within = self
            .runs(rows)
            .filter_map(|(run, base)| Some(run.last()?.physical_start() - base));
        between.sum::<u64>() > within.sum()
    }

    fn write_bases(&self, earliest: u64, out: &mut Vec<u8>) {
        let (first, keys) = self.base_keys(earliest);
        reader::put(out, first.map_or(-1, |first| first as i64));
        column::write(&keys, out);
    }

    /// The values for the column of bases. They are either the bases themselves, or the differences
    /// between neighbouring bases. In the second case, the first base is returned as well.
    fn base_keys(&self, earliest: u64) -> (Option<u64>, Vec<u64>) {
        let steps: Vec<u64> = adjacent_pairs(&self.bases)
            .map(|(previous, base)| zigzag(base as i64 - previous as i64))
            .collect();
        let step_bits: u32 = steps.iter().map(|step| bit_length(*step)).sum();
        let offsets = self.bases.iter().map(|base| base - earliest);
        let offset_bits: u32 = offsets.map(bit_length).sum();
        if step_bits < offset_bits {
            (self.bases.first().copied(), steps)
        } else {
            (None, self.bases.clone())
        }
    }

    /// Writes the table of assignments, then assignment and start of each lease as one key.
    fn write_leases(&self, rows: &[Row], nodes: usize, out: &mut Vec<u8>) {
        let starts = LazyCell::new(|| {
            let mut starts = Vec::with_capacity(rows.len());
            for (run, base) in self.runs(rows) {
                starts.extend(run.iter().map(move |row| stored_start(row, base)));
            }
            starts
        });
        let (layout, counts) = match self.count_joint_keys(rows, nodes, || &starts) {
            Some(counts) => (Layout::Joint, counts),
            None => (Layout::Separate, self.count_separate_keys(rows, || &starts)),
        };
        let classes = assignments::write(rows, nodes, &counts, layout, out);
        let keys = classes.iter().zip(&counts.distinct);
        let keys = keys.map(|(class, ((_, start), _))| key(*class as usize, *start));
        column::write_counted(&counts, keys, || &starts, out);
    }

    /// Counts the pairs of assignment and start. Gives up early if there are too many assignments
    /// for the joint layout.
    fn count_joint_keys<'a>(
        &self,
        rows: &[Row],
        nodes: usize,
        starts: impl Fn() -> &'a [u64],
    ) -> Option<KeyCounts> {
        let first_assignments = assignments::count_first(rows);
        let are_few = first_assignments.distinct.len() <= MAX_FEW_ASSIGNMENTS;
        let are_too_many = LazyCell::new(|| !are_few && assignments::are_too_many(rows, nodes));
        if first_assignments.overflowed() && *are_too_many {
            return None;
        }
        let add = |counts: &mut KeyCounts| self.add_pairs(rows, Row::assignment, counts);
        let round = |bits| {
            if are_few {
                round_all_or_large(starts(), bits)
            } else {
                round_all(starts(), bits)
            }
        };
        let mut counts = KeyCounts::of(rows.len(), add, round);
        if counts.overflowed() && *are_too_many {
            return None;
        }
        counts.finish(add);
        Some(counts)
    }

    /// Counts the pairs of flags and start.
    fn count_separate_keys<'a>(&self, rows: &[Row], starts: impl Fn() -> &'a [u64]) -> KeyCounts {
        let flags = |row: &Row| Layout::Separate.stored_assignment(row.assignment());
        let add = |counts: &mut KeyCounts| self.add_pairs(rows, flags, counts);
        let mut counts = KeyCounts::of(rows.len(), add, |bits| round_all_or_large(starts(), bits));
        counts.finish(add);
        counts
    }

    /// Adds the assignment and the stored start of each lease to `counts`.
    fn add_pairs(
        &self,
        rows: &[Row],
        assignment: impl Fn(&Row) -> u64 + Copy,
        counts: &mut KeyCounts,
    ) {
        for (run, base) in self.runs(rows) {
            counts.extend(run, move |row| (assignment(row), stored_start(row, base)));
        }
    }

    /// The rows and the base of each run.
    fn runs<'a>(&'a self, mut rows: &'a [Row]) -> impl Iterator<Item = (&'a [Row], u64)> {
        let runs = self.run_lengths.iter().zip(&self.bases);
        runs.map(move |(length, base)| {
            let (run, others) = rows.split_at(rows.len().min(*length as usize + 1));
            rows = others;
            (run, *base)
        })
    }
}

/// The start of a lease as stored, see [`MAX_START_OFFSET`].
#[inline(always)]
fn stored_start(row: &Row, base: u64) -> u64 {
    let offset = row.physical_start() - base;
    if offset < MAX_START_OFFSET {
        offset
    } else {
        row.physical_start()
    }
}

fn too_large(what: &'static str, size: usize, limit: usize) -> EncodeError {
    EncodeError::TooLarge {
        what,
        size: size as u64,
        limit: limit as u64,
    }
}

/// All pairs of neighbours.
fn adjacent_pairs(numbers: &[u64]) -> impl Iterator<Item = (u64, u64)> {
    numbers.iter().copied().zip(numbers.iter().skip(1).copied())
}
