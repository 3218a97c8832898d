//! Integer columns in a bit stream. Delta frames and exchange packets consist of them.
//!
//! The writer chooses the encoding that takes the fewest bits. `columnar` has its own column format
//! ([`columnar`](crate::codec::columnar)), which is closer to the entropy, but whose table of bins
//! is too large for short columns.

use std::hint::select_unpredictable;

use crate::codec::bits::{BitReader, BitWriter, bit_length, index_width, number_length, zigzag};
use crate::codec::format::DecodeError;
use crate::codec::reader::invalid;

// A column starts with a code for its encoding. The codes from 0 up to this one mean a *frame of
// reference*: each value is stored as its difference from the smallest value, and the code is the
// number of bits of each difference.
const MAX_FRAME: u64 = 64;
/// The encoding that stores the differences between neighbours, minus the smallest of these
/// differences.
const DELTA: u64 = 65;
/// The encoding that stores a column of the distinct values, then an index into that column for
/// each value.
const DICTIONARY: u64 = 66;
/// The encoding that is a frame of reference with the differences divided by their greatest common
/// divisor.
const SCALED: u64 = 67;
/// The encoding for runs of equal values: a column of their lengths minus 1, then a column of their
/// values.
const RUNS: u64 = 68;

/// Maximum number of distinct values in a [`DICTIONARY`].
const MAX_DISTINCT: usize = 16;

/// The writer does not try a [`DICTIONARY`] for values of up to this width.
const MAX_PLAIN_WIDTH: u32 = 4;

/// The writer does not try [`SCALED`] for fewer values.
const MIN_SCALED_COUNT: usize = 8;

/// An integer type that a column can have. Columns calculate with wrapping 64-bit arithmetic.
pub trait Int: Copy + Eq {
    /// The value as a 64-bit integer.
    fn widen(self) -> i64;
    /// Converts a 64-bit integer by keeping its lowest bits.
    fn narrow(wide: i64) -> Self;
}

macro_rules! ints {
    ($($int:ty)*) => {$(
        impl Int for $int {
            #[inline]
            fn widen(self) -> i64 {
                self as i64
            }
            #[inline]
            fn narrow(wide: i64) -> Self {
                wide as Self
            }
        }
    )*};
}
ints!(u8 u16 i32 u32 i64);

/// Appends a column. An empty column takes no bits. The number of values is not stored.
pub(crate) fn write<T: Int>(bits: &mut BitWriter, values: &[T]) {
    write_column(bits, values, true);
}

/// Like `write`, for values that are not in a slice.
pub fn write_from<T: Int>(bits: &mut BitWriter, values: impl Iterator<Item = T>) {
    write(bits, &values.collect::<Vec<T>>());
}

/// Reads a column of `count` values. The caller must limit `count`, because equal values take no
/// bits.
pub fn read<T: Int>(
    bits: &mut BitReader<'_>,
    count: usize,
    field: &'static str,
) -> Result<Vec<T>, DecodeError> {
    read_column(bits, count, field, true)
}

/// The properties of a column from which the writer estimates the size of each encoding. The column
/// has at least two different values.
struct ColumnStatistics {
    first: i64,
    min: i64,
    max: i64,
    /// Smallest and largest difference between neighbours.
    min_step: i64,
    max_step: i64,
    /// Number of runs of equal values.
    runs: usize,
    /// Length of the longest run minus 1.
    longest_run: usize,
}

impl ColumnStatistics {
    fn of<T: Int>(values: &[T], first: i64) -> Self {
        let mut statistics = Self {
            first,
            min: first,
            max: first,
            min_step: i64::MAX,
            max_step: i64::MIN,
            runs: 1,
            longest_run: 0,
        };
        let (mut previous, mut run) = (first, 0);
        for value in values.iter().skip(1) {
            let value = value.widen();
            let step = value.wrapping_sub(previous);
            previous = value;
            statistics.min = statistics.min.min(value);
            statistics.max = statistics.max.max(value);
            statistics.min_step = statistics.min_step.min(step);
            statistics.max_step = statistics.max_step.max(step);
            run = if step == 0 { run + 1 } else { 0 };
            statistics.runs += usize::from(step != 0);
            statistics.longest_run = statistics.longest_run.max(run);
        }
        statistics
    }

    const fn range(&self) -> u64 {
        self.max.wrapping_sub(self.min) as u64
    }

    /// Bits per value of the encoding [`DELTA`].
    const fn step_width(&self) -> u32 {
        bit_length(self.max_step.wrapping_sub(self.min_step) as u64)
    }
}

/// Writes a column in the encoding with the smallest estimated size. A column within a dictionary
/// or within runs has `nested_allowed` = false, and then uses neither of those two encodings.
fn write_column<T: Int>(bits: &mut BitWriter, values: &[T], nested_allowed: bool) {
    let Some(first) = values.first() else {
        return;
    };
    let count = values.len();
    // Many columns, such as the flags, usually have one value. That is a frame of width 0.
    if values[1..] == values[..count - 1] {
        bits.write_number(0);
        return bits.write_signed(first.widen());
    }
    let statistics = ColumnStatistics::of(values, first.widen());
    let width = bit_length(statistics.range());
    let step_width = statistics.step_width();
    let signed_size = |value| number_length(zigzag(value)) as usize;
    // Estimated sizes in bits. The constants stand for the fields at the start of each encoding.
    let base_size = signed_size(statistics.min);
    let frame_size = base_size + count * width as usize;
    let delta_size = 11
        + signed_size(statistics.first)
        + signed_size(statistics.min_step)
        + (count - 1) * step_width as usize;
    let flat_size = frame_size.min(delta_size);
    let flat_width = width.min(step_width);
    if nested_allowed && flat_width > 0 {
        let run_width = flat_width + bit_length(statistics.longest_run as u64);
        let runs_size = base_size + statistics.runs * run_width as usize + 32;
        let distinct = if flat_width > MAX_PLAIN_WIDTH {
            distinct_values(values)
        } else {
            None
        };
        let dictionary_size = distinct.as_ref().map_or(usize::MAX, |distinct| {
            let index = index_width(distinct.len() as u64);
            base_size + distinct.len() * width as usize + count * index as usize + 16
        });
        if runs_size < flat_size.min(dictionary_size) {
            return write_runs(bits, values, statistics.runs);
        }
        if let Some(distinct) = distinct.filter(|_| dictionary_size < flat_size) {
            return write_dictionary(bits, values, &distinct);
        }
    }
    if delta_size < frame_size {
        write_delta(bits, values, &statistics);
    } else {
        write_frame(bits, values, &statistics);
    }
}

fn write_delta<T: Int>(bits: &mut BitWriter, values: &[T], statistics: &ColumnStatistics) {
    let step_width = statistics.step_width();
    bits.write_number(DELTA);
    bits.write_signed(statistics.first);
    bits.write_signed(statistics.min_step);
    bits.write_number(step_width.into());
    let pairs = values.iter().zip(values.iter().skip(1));
    let steps = pairs.map(|(previous, value)| {
        let step = value.widen().wrapping_sub(previous.widen());
        step.wrapping_sub(statistics.min_step) as u64
    });
    bits.write_packed(steps, step_width);
}

/// Writes a frame of reference, scaled if the differences have a common divisor.
fn write_frame<T: Int>(bits: &mut BitWriter, values: &[T], statistics: &ColumnStatistics) {
    let range = statistics.range();
    let offsets = values
        .iter()
        .map(|value| value.widen().wrapping_sub(statistics.min) as u64);
    let divisor = match values.len() {
        MIN_SCALED_COUNT.. => common_divisor(offsets.clone(), range),
        _ => 1,
    };
    let width = bit_length(range / divisor);
    if divisor == 1 {
        bits.write_number(width.into());
        bits.write_signed(statistics.min);
        return bits.write_packed(offsets, width);
    }
    bits.write_number(SCALED);
    bits.write_signed(statistics.min);
    bits.write_number(divisor);
    bits.write_number(width.into());
    match u32::try_from(range) {
        // 32-bit divisions are much faster.
        Ok(_) => bits.write_packed(
            offsets.map(|offset| u64::from(offset as u32 / divisor as u32)),
            width,
        ),
        Err(_) => bits.write_packed(offsets.map(|offset| offset / divisor), width),
    }
}

/// The greatest common divisor of all offsets. `range` is the largest of them.
fn common_divisor(offsets: impl Iterator<Item = u64>, range: u64) -> u64 {
    let mut divisor = range;
    for offset in offsets {
        let is_multiple = match (u32::try_from(offset), u32::try_from(divisor)) {
            (Ok(offset), Ok(divisor)) => offset.is_multiple_of(divisor),
            _ => offset.is_multiple_of(divisor),
        };
        if !is_multiple {
            let mut rest = offset;
            while rest != 0 {
                (divisor, rest) = (rest, divisor % rest);
            }
            if divisor == 1 {
                break;
            }
        }
    }
    divisor
}

fn write_runs<T: Int>(bits: &mut BitWriter, values: &[T], runs: usize) {
    let mut lengths = vec![0u32; runs];
    let mut run_values = vec![values[0]; runs];
    // Each value overwrites the entries of its run, because a branch at the end of a short run
    // would mostly be mispredicted.
    let (mut run, mut length) = (0, 0);
    for (previous, value) in values.iter().zip(&values[1..]) {
        run += usize::from(previous != value);
        length = select_unpredictable(previous == value, length + 1, 0);
        lengths[run] = length;
        run_values[run] = *value;
    }
    bits.write_number(RUNS);
    bits.write_number(lengths.len() as u64);
    write_column(bits, &lengths, false);
    write_column(bits, &run_values, false);
}

/// The distinct values in order of first appearance, or `None` if there are more than
/// [`MAX_DISTINCT`].
fn distinct_values<T: Int>(values: &[T]) -> Option<Vec<T>> {
    let mut distinct = Vec::with_capacity(MAX_DISTINCT);
    for value in values {
        if !distinct.contains(value) {
            if distinct.len() == MAX_DISTINCT {
                return None;
            }
            distinct.push(*value);
        }
    }
    Some(distinct)
}

#[expect(clippy::expect_used, reason = "`distinct` was collected from `values`")]
fn write_dictionary<T: Int>(bits: &mut BitWriter, values: &[T], distinct: &[T]) {
    bits.write_number(DICTIONARY);
    bits.write_number(distinct.len() as u64);
    write_column(bits, distinct, false);
    let indexes = values.iter().map(|value| {
        let index = distinct.iter().position(|entry| entry == value);
        index.expect("the dictionary has each value") as u64
    });
    bits.write_packed(indexes, index_width(distinct.len() as u64));
}

fn read_column<T: Int>(
    bits: &mut BitReader<'_>,
    count: usize,
    field: &'static str,
    nested_allowed: bool,
) -> Result<Vec<T>, DecodeError> {
    if count == 0 {
        return Ok(Vec::new());
    }
    let offset = bits.offset();
    let encoding = bits.ranged(RUNS, field)?;
    match encoding {
        DICTIONARY if nested_allowed => return read_dictionary(bits, count, field),
        RUNS if nested_allowed => return read_runs(bits, count, field),
        DICTIONARY | RUNS => {
            let what = "a dictionary or runs within a dictionary or runs";
            return Err(invalid(offset, field, what));
        }
        _ => {}
    }
    let base = bits.signed(field)?;
    let factor = match encoding {
        DELTA => bits.signed(field)?,
        SCALED => bits.number(field)? as i64,
        _ => 1,
    };
    let width = match encoding {
        0..=MAX_FRAME => encoding,
        _ => bits.ranged(64, field)?,
    };
    let width = width as u32;
    let mut all_fit = true;
    let mut narrow = |wide: i64| {
        let value = T::narrow(wide);
        all_fit &= value.widen() == wide;
        value
    };
    let values: Vec<T> = if encoding == DELTA {
        let steps = bits.packed(count - 1, width, field)?;
        let mut values = Vec::with_capacity(count);
        values.push(narrow(base));
        let mut value = base;
        values.extend(steps.map(|step| {
            value = value.wrapping_add(factor.wrapping_add(step as i64));
            narrow(value)
        }));
        values
    } else if width == 0 {
        vec![narrow(base); count]
    } else {
        let offsets = bits.packed(count, width, field)?;
        let values = offsets.map(|offset| {
            let offset = (offset as i64).wrapping_mul(factor);
            narrow(base.wrapping_add(offset))
        });
        values.collect()
    };
    if all_fit {
        return Ok(values);
    }
    let what = "a value is outside the column's type";
    Err(invalid(offset, field, what))
}

fn read_runs<T: Int>(
    bits: &mut BitReader<'_>,
    count: usize,
    field: &'static str,
) -> Result<Vec<T>, DecodeError> {
    let offset = bits.offset();
    let runs = bits.ranged(count as u64, field)? as usize;
    let lengths: Vec<u32> = read_column(bits, runs, field, false)?;
    let run_values: Vec<T> = read_column(bits, runs, field, false)?;
    let total: u64 = lengths.iter().map(|length| u64::from(*length) + 1).sum();
    if total != count as u64 {
        let what = format!("the runs have {total} values, but the column has {count}");
        return Err(invalid(offset, field, what));
    }
    let mut values = Vec::with_capacity(count);
    for (length, value) in lengths.iter().zip(run_values) {
        values.resize(values.len() + *length as usize + 1, value);
    }
    Ok(values)
}

fn read_dictionary<T: Int>(
    bits: &mut BitReader<'_>,
    count: usize,
    field: &'static str,
) -> Result<Vec<T>, DecodeError> {
    let offset = bits.offset();
    let entries = bits.ranged(MAX_DISTINCT as u64, field)? as usize;
    let distinct: Vec<T> = read_column(bits, entries, field, false)?;
    let indexes = bits.packed(count, index_width(entries as u64), field)?;
    let values = indexes.map(|index| distinct.get(index as usize).copied());
    let values: Option<Vec<T>> = values.collect();
    values.ok_or_else(|| {
        let what = format!("an index above the {entries} distinct values");
        invalid(offset, field, what)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes and reads a column. Returns its size in bytes.
    fn round_trip(values: &[i64]) -> usize {
        let mut bits = BitWriter::default();
        // A column may start within a byte.
        bits.write_bit(true);
        write(&mut bits, values);
        let bytes = bits.finish();
        let mut bits = BitReader::at(&bytes, 0);
        assert_eq!(bits.bit("first"), Ok(true));
        assert_eq!(read(&mut bits, values.len(), "values"), Ok(values.to_vec()));
        assert_eq!(bits.finish(), Ok(()));
        bytes.len()
    }

    #[test]
    fn every_encoding_is_small_and_round_trips() {
        let column = |value: fn(i64) -> i64| (0..64).map(value).collect::<Vec<i64>>();
        assert_eq!(round_trip(&[]), 1);
        assert_eq!(round_trip(&[0; 1000]), 1);
        assert!(round_trip(&column(|row| row * 29 % 64 - 9)) < 52);
        assert!(round_trip(&column(|row| 1000 * row + row % 3)) < 22);
        assert!(round_trip(&column(|row| row * 37 % 50 * 1000)) < 54);
        assert!(round_trip(&column(|row| row / 16 * 6007 % 9001)) < 16);
        let few = [i64::MIN, 0x1234_5678_90AB_CDEF, i64::MAX, 0];
        let picked: Vec<i64> = (0..64).map(|row| few[row * 5 % 3]).collect();
        assert!(round_trip(&picked) < 64);
        for values in [&few[..], &few[..1], &few[2..], &[i64::MAX, i64::MIN]] {
            assert!(round_trip(values) < 48);
        }
        assert!(round_trip(&column(|row| row.wrapping_mul(row) << 52 ^ row)) < 530);
    }

    #[test]
    fn values_outside_the_type_are_refused() {
        let mut bits = BitWriter::default();
        write(&mut bits, &[255, 256]);
        let bytes = bits.finish();
        assert!(read::<u8>(&mut BitReader::at(&bytes, 0), 2, "values").is_err());
        assert!(read::<u16>(&mut BitReader::at(&bytes, 0), 2, "values").is_ok());
    }
}
