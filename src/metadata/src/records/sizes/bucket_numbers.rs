//! The groups of varints from which each version of a stored bucket is made. One list serves both
//! to write and to read a group, so the two orders can't differ.

use std::time::Duration;

use leasehold_format::codec::reader::{self, Reader};
use leasehold_format::codec::{DecodeError, Format};
use leasehold_format::model::time::{ClusterTime, DurationExt};

use crate::records::sizes::formats::{Accuracy, FormatSums};
use crate::records::sizes::layout::STORED_FORMATS;
use crate::records::sizes::sums::{RunningSums, SizeSums};

/// Reads the [`details`], and the number of batches that were stored whole in each format.
pub(super) fn read_details(
    reader: &mut Reader<'_>,
    sums: &mut SizeSums,
) -> Result<(), DecodeError> {
    read_numbers(reader, details(sums))?;
    for format in STORED_FORMATS {
        sums.formats[format].stored_whole = reader.varint("sums")? as u64;
    }
    Ok(())
}

pub(super) fn read_totals(reader: &mut Reader<'_>, sums: &mut SizeSums) -> Result<(), DecodeError> {
    let mut delta_bytes = 0;
    read_numbers(reader, totals(sums, &mut delta_bytes))?;
    sums.totals.record_bytes = sums.whole.bytes.saturating_add(delta_bytes);
    Ok(())
}

pub(super) fn put_totals(value: &mut Vec<u8>, sums: &mut SizeSums) {
    let mut delta_bytes = sums.delta_bytes();
    put_numbers(value, totals(sums, &mut delta_bytes));
}

/// The first numbers of a bucket, in their stored order.
fn totals<'a>(sums: &'a mut SizeSums, delta_bytes: &'a mut u64) -> [&'a mut dyn StoredNumber; 13] {
    [
        &mut sums.totals.batches,
        &mut sums.max_leases,
        &mut sums.largest_bytes,
        &mut sums.totals.naive_bytes,
        &mut sums.totals.bookkeeping_bytes,
        delta_bytes,
        &mut sums.whole.count,
        &mut sums.whole.bytes,
        &mut sums.renewals.count,
        &mut sums.renewals.bytes,
        &mut sums.renewals.first,
        &mut sums.renewals.last,
        &mut sums.longest_renewal_gap,
    ]
}

/// The numbers behind the rates per day, in their stored order.
pub(crate) fn running(sums: &mut RunningSums) -> [&mut dyn StoredNumber; 4] {
    [
        &mut sums.time,
        &mut sums.batches,
        &mut sums.stored_bytes,
        &mut sums.naive_bytes,
    ]
}

/// The bytes by purpose, and the values of the first and the last batch, in their stored order.
pub(super) fn details(sums: &mut SizeSums) -> [&mut dyn StoredNumber; 16] {
    let [renewals, snapshots, holder_changes, tables] = &mut sums.purposes;
    let [first_whole_leases, first_whole_bytes] = &mut sums.whole.first;
    let [last_whole_leases, last_whole_bytes] = &mut sums.whole.last;
    [
        renewals,
        snapshots,
        holder_changes,
        tables,
        &mut sums.first.time,
        &mut sums.first.leases,
        &mut sums.first.stored_bytes,
        &mut sums.first.naive_bytes,
        &mut sums.last.time,
        &mut sums.last.leases,
        &mut sums.last.stored_bytes,
        &mut sums.last.naive_bytes,
        first_whole_leases,
        first_whole_bytes,
        last_whole_leases,
        last_whole_bytes,
    ]
}

/// The sizes in one format, in their stored order.
pub(super) fn sizes(sums: &mut FormatSums) -> [&mut dyn StoredNumber; 3] {
    [
        &mut sums.bytes.whole,
        &mut sums.unknown_naive_bytes,
        &mut sums.estimates,
    ]
}

/// The bookkeeping of the first batch, of the last one, and behind the rates per day.
pub(super) fn bookkeeping(sums: &mut SizeSums) -> [&mut dyn StoredNumber; 5] {
    [
        &mut sums.first.bookkeeping_bytes,
        &mut sums.first.other_bytes,
        &mut sums.last.bookkeeping_bytes,
        &mut sums.last.other_bytes,
        &mut sums.running.bookkeeping_bytes,
    ]
}

/// The sizes of one format in both layouts that [`sizes`] lacks, in their stored order.
pub(super) fn layouts(sums: &mut SizeSums, format: Format) -> [&mut dyn StoredNumber; 8] {
    let total = &mut sums.formats[format];
    let first = &mut sums.first.formats[format];
    let last = &mut sums.last.formats[format];
    let running = &mut sums.running.formats[format];
    [
        &mut total.accuracy_with_deltas,
        &mut total.bytes.with_deltas,
        &mut first.whole,
        &mut first.with_deltas,
        &mut last.whole,
        &mut last.with_deltas,
        &mut running.whole,
        &mut running.with_deltas,
    ]
}

pub(super) fn put_numbers<const N: usize>(
    value: &mut Vec<u8>,
    numbers: [&mut dyn StoredNumber; N],
) {
    for number in numbers {
        reader::put(value, number.get() as i64);
    }
}

pub(super) fn read_numbers<const N: usize>(
    reader: &mut Reader<'_>,
    numbers: [&mut dyn StoredNumber; N],
) -> Result<(), DecodeError> {
    for number in numbers {
        number.set(reader.varint("sums")? as u64);
    }
    Ok(())
}

/// A field of a stored bucket. Times and durations are stored in milliseconds.
pub(super) trait StoredNumber {
    fn get(&self) -> u64;
    fn set(&mut self, number: u64);
}

impl StoredNumber for u64 {
    fn get(&self) -> u64 {
        *self
    }

    fn set(&mut self, number: u64) {
        *self = number;
    }
}

impl StoredNumber for Accuracy {
    fn get(&self) -> u64 {
        *self as u64
    }

    fn set(&mut self, number: u64) {
        *self = match number {
            0 => Self::Exact,
            1 => Self::Estimate,
            _ => Self::Unknown,
        };
    }
}

impl StoredNumber for Duration {
    fn get(&self) -> u64 {
        self.millis()
    }

    fn set(&mut self, number: u64) {
        *self = Self::from_millis(number);
    }
}

impl StoredNumber for ClusterTime {
    fn get(&self) -> u64 {
        self.millis()
    }

    fn set(&mut self, number: u64) {
        *self = Self::from_millis(number.min(Self::MAX.millis()));
    }
}
