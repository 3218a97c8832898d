//! Reading a `columnar` batch, all of it or only parts: [`decode`] and [`LeaseBatchView`].

use std::ops::Range;

use crate::codec::bits::unzigzag;
use crate::codec::columnar::MAX_START_OFFSET;
use crate::codec::columnar::bins::{MAX_BINS, class, number};
use crate::codec::columnar::column::{CHUNK_SIZE, Column};
use crate::codec::columnar::expirations::OwnExpirations;
use crate::codec::columnar::header::{self, HEADER_SIZE};
use crate::codec::columnar::logicals::LogicalParts;
use crate::codec::columnar::series::Series;
use crate::codec::dictionary;
use crate::codec::format::{DecodeError, DecodeErrorKind, DecodeLimits, Decoded, Format, Purpose};
use crate::codec::reader::{Reader, decode_error, invalid};
use crate::model::batch::LeaseBatch;
use crate::model::dictionary::Dictionary;
use crate::model::hlc::{HybridTimestamp, MAX_PHYSICAL};
use crate::model::ids::{GroupId, GroupKind};
use crate::model::lease::Lease;
use crate::model::row::Row;

/// Decodes a batch. Refuses a batch of more than `max_leases` leases.
pub(crate) fn decode(bytes: &[u8], max_leases: usize) -> Result<Decoded, DecodeError> {
    header::verify(bytes)?;
    decode_verified(bytes, max_leases)
}

/// Like [`decode`], for a batch whose checksum has been verified.
pub(crate) fn decode_verified(bytes: &[u8], max_leases: usize) -> Result<Decoded, DecodeError> {
    let view = LeaseBatchView::parse(bytes, max_leases, &mut |_, _| {})?;
    let rows = view.read(0..view.run_count, 0..view.lease_count())?;
    Ok(Decoded {
        batch: LeaseBatch::from_checked(view.common, view.dictionary, rows),
        format: Format::Columnar,
        has_zones_section: true,
        ambiguous_leases: 0,
        doubt: None,
    })
}

/// Calls `mark` with the purpose and the end offset of each part of a valid batch, in their order.
#[cfg(feature = "measure")]
pub(crate) fn for_each_part(
    bytes: &[u8],
    mark: &mut dyn FnMut(Purpose, usize),
) -> Result<(), DecodeError> {
    LeaseBatchView::parse(bytes, usize::MAX, mark).map(|_| ())
}

/// An encoded `columnar` batch that can be read in parts.
///
/// Opening a view verifies the checksum and locates the columns. A table, a group or a row can then
/// be read without decoding most of the others.
///
/// Only what is read is checked. An error elsewhere, or later in the same block of 4,096 keys,
/// stays undetected; [`decode`](crate::codec::decode) finds it.
///
/// # Examples
///
/// ```
/// use leasehold_format::codec::LeaseBatchView;
/// use leasehold_format::{Format, LeaseBatch, encode};
///
/// # use leasehold_format::{HybridTimestamp, Incarnation, Lease, NodeId};
/// # let holder = Incarnation { name: "node1".into(), id: NodeId::from_halves(1, 2) };
/// # let start = HybridTimestamp::new(1_700_000_000_000, 0)?;
/// # let lease = Lease::new("table/1/0".parse()?, &holder, start, start.plus_millis(5_000));
/// let bytes = encode(Format::Columnar, &LeaseBatch::from_leases([&lease])?)?;
/// let view = LeaseBatchView::open(&bytes)?;
/// let row = view.row(lease.group)?.ok_or("no lease")?;
/// assert_eq!(view.to_lease(&row), lease);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct LeaseBatchView<'a> {
    common: HybridTimestamp,
    dictionary: Dictionary,
    /// Number of runs. A run is a sequence of leases of consecutive partitions of one table or
    /// zone.
    run_count: usize,
    /// The first group of each run.
    groups: Series,
    /// The first row of each run, followed by the number of rows of the batch.
    rows: Series,
    /// The base of the first run if `bases` contains the differences between bases.
    first_base: Option<u64>,
    /// The start times to which the starts of each run are relative.
    bases: Column<'a>,
    /// The column of holders, which like `candidates` is empty if the assignments contain both.
    holders: Column<'a>,
    candidates: Column<'a>,
    /// Assignment and start of each lease.
    leases: Column<'a>,
    /// The decoded bins of `leases`.
    bins: Vec<LeaseBin>,
    expirations: OwnExpirations<'a>,
    start_logicals: LogicalParts<'a>,
}

/// A bin of the column of leases.
#[derive(Clone, Copy, Default, Debug)]
struct LeaseBin {
    /// Holder, flags and candidate.
    assignment: u64,
    /// The smallest start.
    start: u64,
    /// All ones if `start` is relative to the base of the lease's run, and 0 if it is absolute.
    base_mask: u64,
}

/// Leases of consecutive partitions of one table or zone.
#[derive(Clone, Debug)]
struct Run {
    first: GroupId,
    rows: Range<usize>,
}

impl<'a> LeaseBatchView<'a> {
    /// Opens an encoded batch.
    ///
    /// # Errors
    /// If the checksum does not match, if anything but the leases themselves is invalid, or if
    /// there are more leases than [`DecodeLimits::default`] allows.
    pub fn open(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        header::verify(bytes)?;
        Self::parse(bytes, DecodeLimits::default().max_leases, &mut |_, _| {})
    }

    /// Reads all fields except the contents of the columns, and locates the columns. Calls `mark`
    /// like [`for_each_part`].
    fn parse(
        bytes: &'a [u8],
        max_leases: usize,
        mark: &mut dyn FnMut(Purpose, usize),
    ) -> Result<Self, DecodeError> {
        let mut reader = Reader::at(bytes, HEADER_SIZE);
        let reader = &mut reader;
        let lease_count = reader.ranged("lease count", 0..=u32::MAX.into())? as usize;
        if lease_count > max_leases {
            let kind = DecodeErrorKind::TooManyLeases { limit: max_leases };
            return Err(decode_error(HEADER_SIZE, "lease count", kind));
        }
        let offset = reader.offset();
        let physical = reader.ranged("common expiration", 0..=MAX_PHYSICAL as i64)?;
        let logical = reader.ranged("common expiration", 0..=u16::MAX.into())?;
        let common = HybridTimestamp::new(physical as u64, logical as u16)
            .map_err(|error| invalid(offset, "common expiration", error.to_string()))?;
        mark(Purpose::Header, reader.offset());
        let names = dictionary::read_names(reader)?;
        mark(Purpose::Names, reader.offset());
        let dictionary = dictionary::read_nodes(reader, names)?;
        mark(Purpose::NodeIds, reader.offset());
        if lease_count > 0 && dictionary.nodes().is_empty() {
            let what = format!("{lease_count} leases, but no node that could hold them");
            return Err(invalid(HEADER_SIZE, "lease count", what));
        }

        // An empty batch ends here: all other numbers count as 0 and all columns are empty.
        let read_number = |reader: &mut Reader<'_>, field, range| match lease_count {
            0 => Ok(0),
            _ => reader.ranged(field, range),
        };
        let max_count = lease_count as i64;
        let run_count = read_number(reader, "run count", 1..=max_count)? as usize;
        let first_group = read_number(reader, "group ids", i64::MIN..=i64::MAX)? as u64;
        let distances = Column::find(reader, "group ids", run_count.saturating_sub(1), 1 << 16)?;
        let groups = Series::prefix_sums(first_group, &distances, 0..run_count, |key| {
            key.wrapping_add(1)
        })?;
        if !groups.is_ascending() {
            return Err(distances.error("the groups do not ascend"));
        }
        mark(Purpose::GroupIds, reader.offset());
        let run_lengths = Column::find(reader, "run lengths", run_count, 1)?;
        let rows = Series::prefix_sums(0, &run_lengths, 0..run_count + 1, |key| key + 1)?;
        let total = rows.get(run_count);
        if !rows.is_ascending() || total != lease_count as u64 {
            let what = format!("the runs have {total} leases, but the batch has {lease_count}");
            return Err(run_lengths.error(&what));
        }
        mark(Purpose::Counts, reader.offset());
        let first_base = read_number(reader, "start bases", -1..=MAX_PHYSICAL as i64)?;
        let first_base = u64::try_from(first_base).ok().filter(|_| lease_count > 0);
        let base_count = run_count - usize::from(first_base.is_some());
        let bases = Column::find(reader, "start bases", base_count, 1)?;
        mark(Purpose::StartBases, reader.offset());

        let separate_nodes = read_number(reader, "assignments", 0..=1)? == 1;
        let max_assignments = max_count.min(MAX_BINS as i64);
        let assignment_count = read_number(reader, "assignments", 1..=max_assignments)? as usize;
        let assignments = read_assignments(reader, assignment_count, &dictionary)?;
        let separate_count = if separate_nodes { lease_count } else { 0 };
        let holders = Column::find(reader, "holders", separate_count, 1)?;
        let candidates = Column::find(reader, "candidates", separate_count, 1)?;
        mark(Purpose::Assignments, reader.offset());
        let leases = Column::find(reader, "leases", lease_count, assignments.len())?;
        let mut bins = leases.bins().iter();
        if bins.any(|bin| number(bin.last()) > MAX_PHYSICAL) {
            return Err(leases.error("a start above 2^47 - 1 ms"));
        }
        let bins = leases.bins().iter().map(|bin| LeaseBin {
            assignment: assignments
                .get(class(bin.first))
                .copied()
                .unwrap_or_default(),
            start: number(bin.first),
            base_mask: base_mask(number(bin.first)),
        });
        let bins = bins.collect();
        mark(Purpose::Leases, reader.offset());

        let expirations = OwnExpirations::find(reader, lease_count)?;
        mark(Purpose::Expirations, reader.offset());
        let start_logicals = LogicalParts::find(reader, "start logicals", lease_count)?;
        mark(Purpose::StartLogicals, reader.offset());
        reader.finish("end")?;
        Ok(Self {
            common,
            dictionary,
            run_count,
            groups,
            rows,
            first_base,
            bases,
            holders,
            candidates,
            leases,
            bins,
            expirations,
            start_logicals,
        })
    }

    /// Number of leases.
    pub fn lease_count(&self) -> usize {
        self.leases.len()
    }

    /// The expiration of every lease without an own expiration.
    pub fn common_expiration(&self) -> HybridTimestamp {
        self.common
    }

    /// The dictionary to which the indexes of the rows refer.
    pub fn dictionary(&self) -> &Dictionary {
        &self.dictionary
    }

    /// The leases of a table or zone, ascending by partition.
    ///
    /// # Errors
    /// If the data that has to be read for this is invalid.
    pub fn leases_of(&self, kind: GroupKind, object: i32) -> Result<Vec<Lease>, DecodeError> {
        let first = GroupId::first_of(kind, object).packed();
        let last = first + u64::from(GroupId::MAX_PARTITION);
        let runs = self.groups.count_below(first)..self.groups.count_below(last + 1);
        let first_row = |run| self.rows.get(run) as usize;
        let rows = self.read(runs.clone(), first_row(runs.start)..first_row(runs.end))?;
        Ok(rows.iter().map(|row| self.to_lease(row)).collect())
    }

    /// The row of a group, or `None` if the group has no lease. The time grows with the number of
    /// leases that have an own expiration or a logical part that was not predicted.
    ///
    /// # Errors
    /// As [`leases_of`](Self::leases_of).
    pub fn row(&self, group: GroupId) -> Result<Option<Row>, DecodeError> {
        // The last run whose first group is not after `group`.
        let Some(run) = self.groups.count_below(group.packed() + 1).checked_sub(1) else {
            return Ok(None);
        };
        let found = self.runs(run..run + 1).next().flatten();
        let Run { first, rows } = found.ok_or_else(|| self.invalid_run())?;
        let distance = group.packed() - first.packed();
        if distance >= rows.len() as u64 {
            return Ok(None);
        }
        let row = rows.start + distance as usize;
        Ok(self.read(run..run + 1, row..row + 1)?.pop())
    }

    /// Converts a row of this batch to a self-contained lease.
    pub fn to_lease(&self, row: &Row) -> Lease {
        row.to_lease(&self.dictionary, self.common)
    }

    /// The runs in a range, with `None` for a run that overlaps the next one or exceeds the highest
    /// partition.
    #[inline]
    fn runs(&self, runs: Range<usize>) -> impl Iterator<Item = Option<Run>> {
        let start_of = |run| (self.groups.get(run), self.rows.get(run) as usize);
        let mut next = start_of(runs.start);
        runs.map(move |run| {
            let (group, row) = next;
            next = start_of(run + 1);
            let first = GroupId::from_packed(group)?;
            let len = (next.1 - row) as u64;
            let fits = u64::from(first.partition()) + len <= u64::from(GroupId::MAX_PARTITION) + 1;
            let is_last = run + 1 == self.run_count;
            let rows = row..next.1;
            (fits && (is_last || next.0 - group >= len)).then_some(Run { first, rows })
        })
    }

    /// The error for a run that [`runs`](Self::runs) returns as `None`.
    #[cold]
    fn invalid_run(&self) -> DecodeError {
        let what = "a run of leases overlaps the next one, or exceeds partition 2^31 - 2";
        self.leases.error(what)
    }

    /// Decodes the rows in a range. `runs` must be exactly the runs that contain them.
    fn read(&self, runs: Range<usize>, wanted: Range<usize>) -> Result<Vec<Row>, DecodeError> {
        if wanted.is_empty() {
            return Ok(Vec::new());
        }
        let first = self.start_logicals.first_needed(wanted.start);
        if first == wanted.start {
            return self.read_from_restart(runs, wanted);
        }
        let first_run = self.rows.count_below(first as u64 + 1) - 1;
        let mut rows = self.read_from_restart(first_run..runs.end, first..wanted.end)?;
        Ok(rows.split_off(wanted.start - first))
    }

    /// Does the work of [`read`](Self::read). `wanted` must begin at a row where the prediction of
    /// logical parts restarts, so that no earlier row is needed.
    fn read_from_restart(
        &self,
        runs: Range<usize>,
        wanted: Range<usize>,
    ) -> Result<Vec<Row>, DecodeError> {
        let bases = match self.first_base {
            None => Series::of(&self.bases, runs.clone())?,
            Some(first) => Series::prefix_sums(first, &self.bases, runs.clone(), |step| {
                unzigzag(step) as u64
            })?,
        };
        let mut rows = Vec::with_capacity(wanted.len().min(DecodeLimits::default().max_leases));
        let mut leases = self.leases.keys(wanted.start)?;
        let bins = self.bins.as_slice();
        let (mut symbols, mut offsets): (&[u16], &[u64]) = Default::default();
        // A start relative to a base can only be out of range if the base is near one of the
        // limits.
        let mut near_limit = false;
        for (run, base) in self.runs(runs).zip((0..).map(|run| bases.get(run))) {
            if base > MAX_PHYSICAL {
                return Err(self.bases.error("a start outside 0 to 2^47 - 1 ms"));
            }
            near_limit |= base == 0 || base > MAX_PHYSICAL - MAX_START_OFFSET;
            let run = run.ok_or_else(|| self.invalid_run())?;
            let before = wanted.start.saturating_sub(run.rows.start);
            let mut group = run.first.plus_partitions(before as u64);
            let mut left = run.rows.end.min(wanted.end) - run.rows.start - before;
            let bin = move |symbol: &u16| bins.get(*symbol as usize).copied().unwrap_or_default();
            while left > 0 {
                if symbols.is_empty() {
                    (symbols, offsets) = leases.next(usize::MAX)?;
                }
                let len = left.min(symbols.len());
                let (next, rest) = symbols.split_at(len);
                let bins = next.iter().map(bin);
                let mut next_group = group;
                let mut row = move |bin: LeaseBin, start| {
                    let group = next_group;
                    next_group = group.plus_partitions(1);
                    Row::from_assignment(group, start << 16, bin.assignment)
                };
                if offsets.is_empty() {
                    rows.extend(bins.map(move |bin| row(bin, (base & bin.base_mask) + bin.start)));
                } else {
                    rows.extend(bins.zip(offsets).map(move |(bin, offset)| {
                        // A bin can contain both relative and absolute starts.
                        let start = bin.start + offset;
                        row(bin, (base & base_mask(start)) + start)
                    }));
                    offsets = offsets.get(len..).unwrap_or_default();
                }
                symbols = rest;
                group = group.plus_partitions(len as u64);
                left -= len;
            }
        }
        if self.holders.len() > 0 {
            self.add_nodes(wanted.start, &mut rows)?;
        }
        self.expirations
            .add_to(wanted.start, &mut rows, self.common)?;
        self.start_logicals.add_to(wanted.start, &mut rows)?;
        let in_range = |row: &Row| row.packed_start() > 0 && row.physical_start() <= MAX_PHYSICAL;
        if near_limit && !rows.iter().all(in_range) {
            return Err(self.leases.error("a start outside 0.1 to (2^47 - 1).65535"));
        }
        Ok(rows)
    }

    /// Sets the holders and candidates of consecutive rows. `first` is the number of the first one.
    fn add_nodes(&self, first: usize, rows: &mut [Row]) -> Result<(), DecodeError> {
        let nodes = self.dictionary.nodes().len() as u64;
        let names = self.dictionary.names().len() as u64;
        let mut holders = self.holders.keys(first)?;
        let mut candidates = self.candidates.keys(first)?;
        let mut is_valid = true;
        // Both columns are read for some rows at a time, so that these rows stay in the cache.
        for rows in rows.chunks_mut(CHUNK_SIZE) {
            holders.for_each_with(rows, |row, holder| {
                is_valid &= holder < nodes;
                *row = row.reindexed(holder.min(nodes - 1) as u32, Row::NO_CANDIDATE);
            })?;
            if self.candidates.constant() != Some(0) {
                candidates.for_each_with(rows, |row, candidate| {
                    is_valid &= candidate <= names;
                    *row = row.reindexed(row.holder(), (candidate as u32).wrapping_sub(1));
                })?;
            }
        }
        if !is_valid {
            let what = "a node or a name that is not in the dictionary";
            return Err(self.holders.error(what));
        }
        Ok(())
    }
}

/// All ones if a stored start is relative to the base of its run, otherwise 0. A mask is faster
/// than a branch here: the two kinds of starts alternate at random, so that a CPU could not predict
/// the branch.
#[inline]
const fn base_mask(start: u64) -> u64 {
    ((start >= MAX_START_OFFSET) as u64).wrapping_sub(1)
}

/// Reads the table of assignments: the combinations of holder, flags and candidate that occur.
fn read_assignments(
    reader: &mut Reader<'_>,
    count: usize,
    dictionary: &Dictionary,
) -> Result<Vec<u64>, DecodeError> {
    const FIELD: &str = "assignments";
    let offset = reader.offset();
    let nodes = dictionary.nodes().len() as u64;
    let names = dictionary.names().len() as u64;
    let steps = Column::find(reader, FIELD, count, 1)?.read_all()?;
    let states = Column::find(reader, FIELD, count, 1)?.read_all()?;
    let mut expected = 0;
    let assignment = |(step, state): (u64, u64)| {
        let candidate = state >> 2;
        if step >= nodes || candidate > names {
            let what = "a node or a name that is not in the dictionary";
            return Err(invalid(offset, FIELD, what));
        }
        let holder = (expected + step) % nodes;
        expected = holder + 1;
        let words = (
            holder as u32,
            (candidate as u32).wrapping_sub(1),
            state as u8 & 3,
        );
        Ok(Row::pack_assignment(words))
    };
    steps.into_iter().zip(states).map(assignment).collect()
}
