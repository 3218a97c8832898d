//! Encoding a batch as `columnar`.

use std::cell::LazyCell;

use crate::codec::bits::{bit_length, zigzag};
use crate::codec::columnar::bins::MAX_BINS;
use crate::codec::columnar::column::{
    key, {self},
};
use crate::codec::columnar::counting::{KeyCounts, max_distinct};
use crate::codec::columnar::header::{
    HEADER_SIZE, {self},
};
use crate::codec::columnar::rans::BLOCK_SIZE;
use crate::codec::columnar::{HAS_EXPIRATION, HAS_START_LOGICAL, MAX_START_OFFSET};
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
        Columns::of(&rows, common).write(&rows, dictionary.nodes().len(), out);
    }
    let size = out.len() - start;
    header::write(out, start).ok_or_else(|| too_large("a batch", size, u32::MAX as usize))
}

/// The keys of all columns except assignments and starts, which [`write_leases`](Self::write_leases) derives
/// from the rows.
#[derive(Default)]
struct Columns {
    /// The first group of each run.
    groups: Vec<u64>,
    /// The number of leases of each run, minus 1.
    run_lengths: Vec<u64>,
    /// The earliest start of each run.
    bases: Vec<u64>,
    /// The keys of the special leases: those with an own expiration, or with a logical part in their start. The class of a
    /// key says which of the two a lease has. Its number is the count of rows since the previous special lease.
    specials: Vec<u64>,
    expirations: Vec<u64>,
    logicals: Vec<u64>,
}

impl Columns {
    #[inline(never)]
    fn of(mut rows: &[Row], common: HybridTimestamp) -> Self {
        let mut columns = Self::default();
        let (mut first_row, mut next_after_special) = (0, 0);
        while let Some(group) = rows.first().map(|row| row.group().packed()) {
            let (mut earliest, mut special, mut next) = (u64::MAX, 0, group);
            for row in rows {
                if row.group().packed() != next {
                    break;
                }
                earliest = row.packed_start().min(earliest);
                special |= row.special_bits();
                next += 1;
            }
            let run;
            (run, rows) = rows.split_at((next - group) as usize);
            columns.groups.push(group);
            columns.run_lengths.push(run.len() as u64 - 1);
            columns.bases.push(earliest >> 16);
            if special != 0 {
                columns.add_specials(first_row, run, common, &mut next_after_special);
            }
            first_row += run.len() as u64;
        }
        columns
    }

    /// Adds the special leases of a run that begins at row `first`. `next_after_special` is the row after the
    /// previous special lease.
    fn add_specials(
        &mut self,
        first: u64,
        run: &[Row],
        common: HybridTimestamp,
        next_after_special: &mut u64,
    ) {
        for (index, row) in (first..).zip(run) {
            let mut class = 0;
            if let Some(expiration) = row.own_expiration().filter(|own| *own != common) {
                class |= HAS_EXPIRATION;
                self.expirations.push(expiration.physical());
                self.logicals.push(expiration.logical().into());
            }
            if row.logical_start() > 0 {
                class |= HAS_START_LOGICAL;
                self.logicals.push(row.logical_start().into());
            }
            if class != 0 {
                self.specials.push(key(class, index - *next_after_special));
                *next_after_special = index + 1;
            }
        }
    }

    fn write(mut self, rows: &[Row], nodes: usize, out: &mut Vec<u8>) {
        reader::put(out, self.groups.len() as i64);
        reader::put(out, self.groups.first().copied().unwrap_or_default() as i64);
        let distances = adjacent_pairs(&self.groups).map(|(previous, group)| group - previous - 1);
        column::write(&distances.collect::<Vec<_>>(), out);
        column::write(&self.run_lengths, out);
        self.write_starts(rows, nodes, out);
        reader::put(out, self.specials.len() as i64);
        reader::put(out, self.expirations.len() as i64);
        reader::put(out, (self.logicals.len() - self.expirations.len()) as i64);
        for column in [&self.specials, &self.expirations, &self.logicals] {
            column::write(column, out);
        }
    }

    /// Writes the bases of the runs, then the leases. All runs share one base if all starts are near it. If that rule may
    /// have chosen the larger layout and the leases fill a block, both layouts are written, and the smaller one is kept.
    fn write_starts(&mut self, rows: &[Row], nodes: usize, out: &mut Vec<u8>) {
        let earliest = self.bases.iter().copied().min().unwrap_or_default();
        let all_within = |time| {
            rows.iter()
                .all(|row| row.physical_start() < earliest + time)
        };
        let is_shared = all_within(MAX_START_OFFSET);
        let is_doubtful = rows.len() >= BLOCK_SIZE
            && if is_shared {
                self.runs_start_apart(rows, earliest)
            } else if rows.len() < 8 * self.bases.len() {
                // Own bases cost much in short runs.
                true
            } else {
                // In a young batch, own bases can turn equal starts into different offsets.
                all_within(16 * MAX_START_OFFSET) && !self.runs_start_apart(rows, earliest)
            };
        let mut other_bases = vec![earliest; self.bases.len()];
        if is_shared {
            std::mem::swap(&mut self.bases, &mut other_bases);
        }
        let begin = out.len();
        self.write_bases(earliest, out);
        self.write_leases(rows, nodes, out);
        if is_doubtful && other_bases != self.bases {
            self.bases = other_bases;
            column::replace_if_smaller(out, begin, |other| {
                self.write_bases(earliest, other);
                self.write_leases(rows, nodes, other);
            });
        }
    }

    /// Whether starts differ more between runs than within them, judged by the last lease of each run.
    fn runs_start_apart(&self, rows: &[Row], earliest: u64) -> bool {
        let between = self.bases.iter().map(|base| base - earliest);
        let within = self
            .runs(rows)
            .filter_map(|(run, base)| Some(run.last()?.physical_start() - base));
        between.sum::<u64>() > within.sum()
    }

    /// Writes the bases of all runs, either as they are or as the differences between neighbours.
    fn write_bases(&self, earliest: u64, out: &mut Vec<u8>) {
        let steps: Vec<u64> = adjacent_pairs(&self.bases)
            .map(|(previous, base)| zigzag(base as i64 - previous as i64))
            .collect();
        let step_bits: u32 = steps.iter().map(|step| bit_length(*step)).sum();
        let offsets = self.bases.iter().map(|base| base - earliest);
        let offset_bits: u32 = offsets.map(bit_length).sum();
        match self.bases.first() {
            Some(first) if step_bits < offset_bits => {
                reader::put(out, *first as i64);
                column::write(&steps, out);
            }
            _ => {
                reader::put(out, -1);
                column::write(&self.bases, out);
            }
        }
    }

    /// Writes the table of assignments, then assignment and start of each lease as one key.
    ///
    /// Each assignment needs its own bins. With many assignments or many distinct starts, separate columns for
    /// holders and candidates can be smaller. Then both layouts are written, and the smaller one is kept.
    fn write_leases(&self, rows: &[Row], nodes: usize, out: &mut Vec<u8>) {
        let starts = LazyCell::new(|| {
            let mut starts = Vec::with_capacity(rows.len());
            for (run, base) in self.runs(rows) {
                starts.extend(run.iter().map(move |row| stored_start(row, base)));
            }
            starts
        });
        let counts = self.count_pairs(rows);
        let max = max_cheap_assignments(rows.len());
        let assignments = count_assignments(&counts.distinct, max, |((key, _), _)| *key);
        if assignments.overflowed() || counts.is_too_coarse(|| &starts) {
            let layouts =
                [false, true].map(|separate| encode_leases(rows, &starts, nodes, separate));
            let smaller = layouts.into_iter().flatten().min_by_key(Vec::len);
            return out.extend(smaller.unwrap_or_default());
        }
        write_assignments(&assignments, nodes as u64, false, out);
        let keys = assignments.indexes.iter().zip(&counts.distinct);
        let keys = keys.map(|(class, ((_, start), _))| key((*class).into(), *start));
        column::write_counted(&counts, keys, || &starts, out);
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

    /// Counts the distinct pairs of assignment and start.
    fn count_pairs(&self, rows: &[Row]) -> KeyCounts {
        KeyCounts::of(rows.len(), max_distinct(rows.len()), |counts| {
            for (run, base) in self.runs(rows) {
                counts.extend(run, move |row| (row.assignment(), stored_start(row, base)));
            }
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

/// The number of assignments up to which their bins are a small part of the batch. The counting table then has room for a
/// relative and an absolute start of each assignment.
fn max_cheap_assignments(leases: usize) -> usize {
    (leases / 128).clamp(128, max_distinct(leases) / 4)
}

/// Encodes assignments and stored starts, with or without `separate` columns for holders and candidates.
/// Returns `None` if there are too many assignments. With separate columns there are at most 4.
fn encode_leases(rows: &[Row], starts: &[u64], nodes: usize, separate: bool) -> Option<Vec<u8>> {
    let assignments = count_assignments(rows, MAX_BINS, |row| {
        if separate {
            row.reindexed(0, Row::NO_CANDIDATE).assignment()
        } else {
            row.assignment()
        }
    });
    if assignments.overflowed() {
        return None;
    }
    let mut out = Vec::new();
    write_assignments(&assignments, nodes as u64, separate, &mut out);
    let keys = assignments.indexes.iter().zip(starts);
    let keys = keys.map(|(class, start)| key((*class).into(), *start));
    if separate {
        let holders = rows.iter().map(|row| row.holder().into());
        column::write(&holders.collect::<Vec<_>>(), &mut out);
        let candidates = rows
            .iter()
            .map(|row| row.raw_fields().1.wrapping_add(1).into());
        column::write(&candidates.collect::<Vec<_>>(), &mut out);
        column::write(&keys.collect::<Vec<_>>(), &mut out);
    } else {
        column::write_sorted(&keys.collect::<Vec<_>>(), &mut out);
    }
    Some(out)
}

/// Counts the distinct assignments of items. The result has overflowed if there are more than `max`.
fn count_assignments<T>(items: &[T], max: usize, assignment: impl Fn(&T) -> u64) -> KeyCounts {
    KeyCounts::of(items.len(), max, |counts| {
        counts.extend(items, |item| (assignment(item), 0));
    })
}

/// Writes the layout and the table of assignments: the combinations of holder, flags and candidate that occur.
fn write_assignments(assignments: &KeyCounts, nodes: u64, separate: bool, out: &mut Vec<u8>) {
    reader::put(out, separate.into());
    let assignments = assignments
        .distinct
        .iter()
        .map(|((assignment, _), _)| Row::unpack_assignment(*assignment));
    reader::put(out, assignments.len() as i64);
    // Most holders are the node after the previous holder. Their step is 0.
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
