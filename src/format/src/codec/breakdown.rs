//! Explains the size of an encoded batch, for reports that compare formats. [`analyze_sizes`]
//! counts how many bytes serve which purpose, and [`estimate_size`] estimates how few bytes the
//! same leases could take.

use std::collections::BTreeMap;

use crate::codec::columnar::{self, MAX_START_OFFSET};
use crate::codec::compact::{self, GAP, HAS_CANDIDATE, LOGICAL, OWN_EXPIRATION};
pub use crate::codec::format::Purpose;
use crate::codec::format::{DecodeError, Decoded, Format};
use crate::codec::reader::Reader;
use crate::codec::{decode_lenient, naive_row_size};
use crate::model::batch::LeaseBatch;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, GroupKind, ObjectId};
use crate::model::row::Row;

/// A decoded batch with the sizes of its parts.
#[derive(Debug, Clone)]
pub struct SizeBreakdown {
    /// The batch.
    pub decoded: Decoded,
    /// The number of bytes for each purpose that has any. The sum is the size of the batch.
    pub sizes: Vec<(Purpose, usize)>,
    /// Partitions without a lease, up to the highest partition with one in their table or zone.
    pub gaps: usize,
    /// For a compact batch: the bytes of each table and zone, with its id and its number of
    /// partitions. Otherwise empty.
    compact_objects: BTreeMap<ObjectId, usize>,
}

/// The part of a batch that belongs to one table or zone.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ObjectSize {
    /// Number of its leases.
    pub leases: usize,
    /// The bytes that its leases take in the `naive` format.
    pub naive_bytes: usize,
    /// The bytes that the table or zone takes in a compact format, including its id, its number of
    /// partitions and its gaps. 0 if the batch is in another format.
    pub compact_bytes: usize,
}

impl SizeBreakdown {
    /// The sizes of each table and zone.
    pub fn objects(&self) -> BTreeMap<ObjectId, ObjectSize> {
        let mut objects = BTreeMap::<ObjectId, ObjectSize>::new();
        for (object, bytes) in &self.compact_objects {
            objects.entry(*object).or_default().compact_bytes = *bytes;
        }
        let batch = &self.decoded.batch;
        let dictionary = batch.dictionary();
        for row in batch.rows().iter() {
            let (_, holder) = dictionary.node(row.holder());
            let candidate = row.candidate().map(|name| dictionary.name(name).len());
            let size = objects.entry(row.group().into()).or_default();
            size.leases += 1;
            size.naive_bytes += naive_row_size(holder.len(), candidate);
        }
        objects
    }

    /// The size of the dictionary of nodes, bytes.
    pub fn dictionary_bytes(&self) -> usize {
        let parts = self.sizes.iter();
        parts
            .filter(|(purpose, _)| matches!(purpose, Purpose::Names | Purpose::NodeIds))
            .map(|(_, bytes)| bytes)
            .sum()
    }
}

/// Decodes a batch and counts its bytes by purpose. Detects the format if none is given.
pub fn analyze_sizes(format: Option<Format>, bytes: &[u8]) -> Result<SizeBreakdown, DecodeError> {
    analyze_decoded(decode_lenient(format, bytes)?.without_doubt()?, bytes)
}

/// Counts the bytes of a batch by purpose. `decoded` is the result of decoding `bytes`.
pub fn analyze_decoded(decoded: Decoded, bytes: &[u8]) -> Result<SizeBreakdown, DecodeError> {
    let mut counter = SizeCounter {
        reader: Reader::new(bytes),
        counted: 0,
        sizes: BTreeMap::new(),
        compact_objects: BTreeMap::new(),
    };
    match decoded.format {
        Format::Naive => counter.count_naive()?,
        Format::Columnar => columnar::for_each_part(bytes, &mut |purpose, end| {
            counter.reader.seek(end);
            counter.add(purpose);
        })?,
        _ => counter.count_compact()?,
    }
    let sizes = counter.sizes.into_iter();
    Ok(SizeBreakdown {
        sizes: sizes.filter(|(_, size)| *size > 0).collect(),
        gaps: count_gaps(&decoded.batch),
        compact_objects: counter.compact_objects,
        decoded,
    })
}

/// The properties of a batch's leases on which its size depends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BatchProfile {
    /// Number of tables with a lease.
    pub tables: usize,
    /// Number of zones with a lease.
    pub zones: usize,
    /// Number of leases with a proposed candidate.
    pub candidates: usize,
    /// Number of leases that are not accepted.
    pub unaccepted: usize,
    /// Number of leases with an expiration of their own.
    pub own_expirations: usize,
    /// Time between the start of the oldest lease and that of the newest, in milliseconds.
    pub granted_within_ms: u64,
}

impl BatchProfile {
    /// Computes the profile, which reads all leases of the batch.
    pub fn of(batch: &LeaseBatch) -> Self {
        let mut profile = Self::default();
        let mut previous: Option<GroupId> = None;
        for row in batch.rows().iter() {
            let group = row.group();
            if previous.is_none_or(|previous| !previous.same_object(group)) {
                match group.kind() {
                    GroupKind::Table => profile.tables += 1,
                    GroupKind::Zone => profile.zones += 1,
                }
            }
            previous = Some(group);
            profile.candidates += usize::from(row.candidate().is_some());
            profile.unaccepted += usize::from(!row.is_accepted());
            profile.own_expirations += usize::from(row.own_expiration().is_some());
        }
        let starts = || batch.rows().iter().map(|row| row.start().physical());
        if let (Some(first), Some(last)) = (starts().min(), starts().max()) {
            profile.granted_within_ms = last - first;
        }
        profile
    }
}

/// Number of partitions without a lease, up to the highest partition with one in their table or
/// zone.
pub fn count_gaps(batch: &LeaseBatch) -> usize {
    let mut previous = None;
    let gaps = batch.rows().iter().map(|row| {
        let group = row.group();
        let before = previous
            .replace(group)
            .filter(|before| before.same_object(group));
        (group.partition() - before.map_or(0, |before| before.partition() + 1)) as usize
    });
    gaps.sum()
}

/// Reads a valid batch again and counts its bytes.
struct SizeCounter<'a> {
    reader: Reader<'a>,
    /// Number of bytes counted so far.
    counted: usize,
    sizes: BTreeMap<Purpose, usize>,
    compact_objects: BTreeMap<ObjectId, usize>,
}

impl SizeCounter<'_> {
    /// Counts the bytes that were read since the last call.
    fn add(&mut self, purpose: Purpose) {
        let end = self.reader.offset();
        *self.sizes.entry(purpose).or_default() += end - self.counted;
        self.counted = end;
    }

    fn varint(&mut self, purpose: Purpose) -> Result<i64, DecodeError> {
        let value = self.reader.varint(purpose.name())?;
        self.add(purpose);
        Ok(value)
    }

    fn skip(&mut self, len: usize, purpose: Purpose) -> Result<(), DecodeError> {
        self.reader.take(len, purpose.name())?;
        self.add(purpose);
        Ok(())
    }

    fn count_naive(&mut self) -> Result<(), DecodeError> {
        let count = self.reader.i32("lease count")?;
        self.add(Purpose::Header);
        for _ in 0..count {
            self.skip(2, Purpose::Flags)?;
            self.skip(8, Purpose::Starts)?;
            self.skip(8, Purpose::Expirations)?;
            for purpose in [
                Purpose::HolderNames,
                Purpose::HolderIds,
                Purpose::Candidates,
                Purpose::GroupIds,
            ] {
                let len = self.reader.i32(purpose.name())?;
                self.skip(len.max(0) as usize, purpose)?;
            }
        }
        Ok(())
    }

    fn count_compact(&mut self) -> Result<(), DecodeError> {
        let [version, ..] = self.reader.array::<4>("magic")?;
        for _ in 0..3 {
            self.varint(Purpose::Header)?;
        }
        let names = self.varint(Purpose::Names)?;
        for _ in 0..names {
            let len = self.varint(Purpose::Names)?;
            self.skip(len as usize, Purpose::Names)?;
        }
        let ids = self.varint(Purpose::NodeIds)?;
        for _ in 0..ids {
            self.skip(16, Purpose::NodeIds)?;
            self.varint(Purpose::NodeIds)?;
        }
        let packed = compact::is_packed(version, names as usize, ids as usize);
        for kind in [GroupKind::Table, GroupKind::Zone] {
            if self.reader.rest().is_empty() {
                break;
            }
            let mut id = 0_i32;
            for _ in 0..self.varint(Purpose::Counts)? {
                let start = self.counted;
                id = id.wrapping_add(self.varint(Purpose::ObjectIds)? as i32);
                for _ in 0..self.varint(Purpose::Counts)? {
                    self.count_compact_element(packed)?;
                }
                self.compact_objects
                    .insert(ObjectId { kind, id }, self.counted - start);
            }
        }
        Ok(())
    }

    fn count_compact_element(&mut self, packed: bool) -> Result<(), DecodeError> {
        let flags = self.reader.u8("flags")?;
        if flags == GAP {
            self.add(Purpose::Gaps);
            return Ok(());
        }
        self.add(Purpose::Flags);
        self.varint(Purpose::Nodes)?;
        if !packed && flags & HAS_CANDIDATE != 0 {
            self.varint(Purpose::Nodes)?;
        }
        if flags & OWN_EXPIRATION != 0 {
            self.varint(Purpose::Expirations)?;
            if flags & LOGICAL != 0 {
                self.varint(Purpose::Expirations)?;
            }
        }
        self.varint(Purpose::Durations)?;
        self.varint(Purpose::StartLogicals)?;
        Ok(())
    }
}

/// Bytes of a node id. The estimate assumes the same size for the header.
const ID_SIZE: usize = 16;

/// Estimates the information content of a batch in bytes, for comparison with the sizes of formats.
///
/// The estimate is the empirical entropy (Shannon, 1948) of one symbol per lease: holder,
/// candidate, flags and start. They are one symbol as they depend on each other: for example, all
/// leases of a restarted node are young. Starts are relative to the earliest start of their table
/// if they are less than 8,192 ms later, and otherwise to the earliest of the batch. If all starts
/// of the batch are that close, all are relative to the earliest one. The dictionary, the first
/// start of each table, own expirations and logical parts of starts are added; tables, partitions
/// and gaps are not. Logical parts count as their differences if that is smaller.
///
/// This is not a lower bound: a format that uses other relations between leases can be smaller. For
/// the synthetic workloads, the estimate is within 1 % of the entropy of their random numbers.
pub fn estimate_size(batch: &LeaseBatch) -> u64 {
    let dictionary = batch.dictionary();
    let names: usize = dictionary.names().iter().map(|name| name.len()).sum();
    let fixed = (ID_SIZE * (dictionary.nodes().len() + 1) + names) as f64;
    let rows = batch.rows().contiguous();
    let own_expirations = rows.iter().filter_map(Row::own_expiration);
    let own_expirations = own_expirations.map(HybridTimestamp::physical).collect();
    let logicals = rows.iter().map(|row| u64::from(row.logical_start()));
    let logicals = logicals.filter(|logical| *logical > 0).collect();
    let logical_bits = number_bits(logicals);
    let mut bits = lease_bits(&rows, true) + logical_bits;
    if logical_bits > 0.0 {
        let contexts: [fn(&Row) -> u64; 3] =
            [|_| 0, Row::physical_start, |row| row.holder().into()];
        let counters = contexts.map(|context| counter_bits(&rows, context));
        bits =
            bits.min(lease_bits(&rows, false) + counters.into_iter().fold(f64::INFINITY, f64::min));
    }
    bits += number_bits(own_expirations);
    (fixed + bits / 8.0).round() as u64
}

/// Estimates the bits for the logical parts of the starts, if each is stored as its difference from
/// the previous lease for which `context` returns the same value.
fn counter_bits(rows: &[Row], context: fn(&Row) -> u64) -> f64 {
    let mut latest = BTreeMap::new();
    let mut firsts = Vec::new();
    let mut steps = Vec::new();
    for row in rows {
        let logical = row.logical_start();
        match latest.insert(context(row), logical) {
            Some(previous) => steps.push(logical.wrapping_sub(previous).into()),
            None => firsts.push(logical.into()),
        }
    }
    number_bits(firsts) + number_bits(steps)
}

/// The fields of a lease without the values of its times.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LeaseClass {
    /// Holder, candidate and flags.
    assignment: u64,
    has_own_expiration: bool,
    has_start_logical: bool,
    /// Whether the lease started so soon after the earliest lease of its table that its start is
    /// counted relative to that one.
    is_near: bool,
}

/// Estimates the bits for the holders, candidates, flags and physical starts of all leases. If
/// `marks_logicals` is true, it includes the bits that say which starts have a logical part.
fn lease_bits(rows: &[Row], marks_logicals: bool) -> f64 {
    let earliest = |rows: &[Row]| rows.iter().map(Row::physical_start).min().unwrap_or(0);
    let origin = earliest(rows);
    let latest = rows.iter().map(Row::physical_start).max();
    let all_near = latest.is_some_and(|latest| latest - origin < MAX_START_OFFSET);
    let mut bases = Vec::new();
    let mut leases = Vec::with_capacity(rows.len());
    for table in rows.chunk_by(|a, b| a.group().same_object(b.group())) {
        let base = if all_near { origin } else { earliest(table) };
        bases.push(base);
        leases.extend(table.iter().map(|row| {
            let start = row.physical_start();
            let is_near = start - base < MAX_START_OFFSET;
            let class = LeaseClass {
                assignment: row.assignment(),
                has_own_expiration: row.own_expiration().is_some(),
                has_start_logical: marks_logicals && row.logical_start() > 0,
                is_near,
            };
            (class, start - if is_near { base } else { origin })
        }));
    }
    leases.sort_unstable();
    let classes = leases.chunk_by(|a, b| a.0 == b.0);
    let starts = classes
        .clone()
        .map(|class| number_bits(class.iter().map(|(_, start)| *start).collect()));
    // The differences between successive bases, with the sign as the lowest bit.
    let steps = bases.iter().zip(bases.iter().skip(1));
    let steps = steps.map(|(a, b)| a.abs_diff(*b) << 1 | u64::from(a > b));
    let steps = number_bits(steps.collect());
    entropy_bits(leases.len(), classes.map(<[_]>::len))
        + starts.sum::<f64>()
        + steps.min(number_bits(bases))
}

/// Bits of `total` symbols, given how often each distinct symbol occurs.
fn entropy_bits(total: usize, counts: impl Iterator<Item = usize>) -> f64 {
    let bits = |count| count as f64 * (total as f64 / count as f64).log2();
    counts.map(bits).sum()
}

/// Estimates the bits that some numbers need. It is the smaller of two sizes: a list of the
/// distinct numbers plus their entropy, or the same width for all numbers. The second is smaller if
/// most numbers are distinct.
fn number_bits(mut values: Vec<u64>) -> f64 {
    values.sort_unstable();
    let (Some(min), Some(max)) = (values.first(), values.last()) else {
        return 0.0;
    };
    let width = ((max - min) as f64 + 1.0).log2();
    let distinct = values.chunk_by(|a, b| a == b);
    let list = distinct.clone().count() as f64 * width;
    let entropy = entropy_bits(values.len(), distinct.map(<[_]>::len));
    (values.len() as f64 * width).min(list + entropy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::samples::Sample;

    /// Asserts that for all samples the ratio of the estimate to a recorded size is within a range.
    fn check(recorded: &str, size: &str, range: std::ops::Range<f64>) {
        let recorded: serde_json::Value = serde_json::from_str(recorded).unwrap();
        let mut checked = 0;
        for sample in Sample::ALL {
            let Some(recorded) = recorded[sample.name()][size].as_f64() else {
                continue;
            };
            let ratio = estimate_size(&sample.batch().unwrap()) as f64 / recorded;
            println!("{sample}: {ratio:.3}");
            assert!(range.contains(&ratio), "{sample}: {ratio:.3}");
            checked += 1;
        }
        assert!(checked > 4, "{size}: {checked}");
    }

    #[test]
    fn estimate_is_near_the_entropy_of_synthetic_workloads() {
        let recorded = include_str!("../../tests/data/workloads.json");
        check(recorded, "entropy_floor_bytes", 0.98..1.1);
    }

    #[test]
    fn estimate_is_below_the_smallest_sizes_of_live_batches() {
        let recorded = include_str!("../../samples/sizes.json");
        check(recorded, "best_known_bytes", 0.80..1.0);
    }

    #[test]
    fn estimate_of_a_counter_is_near_the_size_of_columnar() {
        let batch = Sample::Ignite.batch().unwrap();
        let size = crate::encode(Format::Columnar, &batch).unwrap().len() as f64;
        let ratio = estimate_size(&batch) as f64 / size;
        assert!((0.7..1.1).contains(&ratio), "{ratio:.3}");
    }

    #[test]
    fn estimate_of_an_empty_batch_is_the_header() {
        assert_eq!(estimate_size(&LeaseBatch::default()), ID_SIZE as u64);
    }
}
