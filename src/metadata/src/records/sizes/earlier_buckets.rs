//! Reads the buckets of earlier releases.
//!
//! Versions 3 and 4 have the sums of the measured times instead of the single samples. The mean
//! time of such a bucket becomes one sample, for a batch of its mean size. These versions have no
//! peaks either, and neither has a bucket of version 5 from before release 0.4.0.
//! Before release 0.7.0, no bucket has sizes with deltas.

use leasehold_format::codec::DecodeError;
use leasehold_format::codec::reader::Reader;
use leasehold_format::codec::record::header_size;

use crate::records::sizes::bucket_numbers::{
    read_details, read_numbers, read_totals, running, sizes,
};
use crate::records::sizes::by_format::ByFormat;
use crate::records::sizes::formats::{Accuracy, LayoutBytes, scale};
use crate::records::sizes::layout::STORED_FORMATS;
use crate::records::sizes::peaks::{Peak, Peaks};
use crate::records::sizes::samples::{TIME_UNITS_PER_MICRO, TimeSamples};
use crate::records::sizes::seconds::Seconds;
use crate::records::sizes::size_counts::SizeCounts;
use crate::records::sizes::sums::{RunningSums, SizeSums};

/// Reads a bucket of version 3 after its first byte. That version does not say when a process was
/// starting, so all batches but the first count for the rates per day.
pub(super) fn read_version_3(reader: &mut Reader<'_>) -> Result<SizeSums, DecodeError> {
    let mut sums = SizeSums::default();
    read_totals(reader, &mut sums)?;
    read_details(reader, &mut sums)?;
    // The weight of a format is its number of samples.
    read_formats(reader, &mut sums, 1)?;
    sums.running = RunningSums {
        time: sums.last.time - sums.first.time,
        batches: sums.totals.batches.saturating_sub(1),
        stored_bytes: sums
            .totals
            .stored_bytes()
            .saturating_sub(sums.first.stored_bytes),
        naive_bytes: sums
            .totals
            .naive_bytes
            .saturating_sub(sums.first.naive_bytes),
        ..RunningSums::default()
    };
    Ok(sums)
}

/// Reads a bucket of version 4 after its first byte.
pub(super) fn read_version_4(reader: &mut Reader<'_>) -> Result<SizeSums, DecodeError> {
    let mut sums = SizeSums {
        first_is_startup: reader.u8("start flag")? != 0,
        ..SizeSums::default()
    };
    read_totals(reader, &mut sums)?;
    read_numbers(reader, running(&mut sums.running))?;
    read_details(reader, &mut sums)?;
    // The weight of a format is the size of its sampled batches in the naive format.
    let weight_of_batch = mean_naive_bytes(&sums);
    read_formats(reader, &mut sums, weight_of_batch)?;
    Ok(sums)
}

/// Reads the sizes of each format with the weight of its samples, and then the sums of the times
/// for each format that has samples. The mean batch has the weight `weight_of_batch`.
fn read_formats(
    reader: &mut Reader<'_>,
    sums: &mut SizeSums,
    weight_of_batch: u64,
) -> Result<(), DecodeError> {
    let mut weights = ByFormat::<u64>::default();
    for format in STORED_FORMATS {
        read_numbers(reader, sizes(&mut sums.formats[format]))?;
        weights[format] = reader.varint("weight of the samples")? as u64;
    }
    let naive_bytes = mean_naive_bytes(sums);
    for format in STORED_FORMATS {
        if weights[format] == 0 {
            continue;
        }
        let share = weight_of_batch as f64 / weights[format] as f64;
        let mean_micros = |sum: u64| (sum > 0).then_some(sum as f64 * share / TIME_UNITS_PER_MICRO);
        let encode_us = mean_micros(reader.u64("encode times")?);
        let decode_us = mean_micros(reader.u64("decode times")?);
        sums.formats[format].samples = TimeSamples::of(naive_bytes, encode_us, decode_us);
    }
    Ok(())
}

fn mean_naive_bytes(sums: &SizeSums) -> u64 {
    sums.totals.naive_bytes / sums.totals.batches.max(1)
}

/// The peaks that follow from the sums of a bucket. Each batch is assumed to have the mean size of
/// the whole batches or of the deltas. The busiest second has at least the largest batch. `None`
/// if the bucket has no batches.
pub(super) fn estimate_peaks(sums: &SizeSums) -> Option<Peaks> {
    let mut sizes = SizeCounts::default();
    sizes.is_estimate = true;
    let deltas = sums.totals.batches.saturating_sub(sums.whole.count);
    for (bytes, batches) in [
        (sums.whole.bytes, sums.whole.count),
        (sums.delta_bytes(), deltas),
    ] {
        sizes.add(bytes / batches.max(1), batches);
    }
    let (from, bytes) = (sums.first.time, sums.largest_bytes);
    (sums.totals.batches > 0).then(|| Peaks {
        largest: Peak::OnlySize { from, bytes },
        sizes,
        seconds: Seconds::of_batch(from, bytes),
        is_partly_unknown: true,
    })
}

/// Derives the sizes in both layouts from the other sums of a bucket. A single batch is assumed to
/// save as much as the mean one. The sizes with deltas are only known if the cluster has stored
/// deltas throughout.
pub(super) fn estimate_layouts(sums: &mut SizeSums) {
    if sums.totals.batches == 0 {
        return;
    }
    let mean_bookkeeping = sums.totals.bookkeeping_bytes / sums.totals.batches;
    sums.first.bookkeeping_bytes = mean_bookkeeping;
    sums.last.bookkeeping_bytes = mean_bookkeeping;
    sums.running.bookkeeping_bytes = mean_bookkeeping.saturating_mul(sums.running.batches);

    let snapshots = sums.whole.count;
    let deltas = sums.totals.batches.saturating_sub(snapshots);
    let [_, snapshot_bytes, ..] = sums.purposes;
    let has_layout_delta = deltas > 0 && snapshot_bytes == sums.whole.bytes;
    let delta_bytes = sums.delta_bytes();
    let mean_delta = delta_bytes / deltas.max(1);
    for (format, total) in sums.formats.iter_mut() {
        let mean_snapshot =
            (total.bytes.whole / sums.totals.batches).saturating_add(header_size(format) as u64);
        let (accuracy, snapshot_bytes) = if !has_layout_delta {
            (Accuracy::Unknown, 0)
        } else if total.stored_whole == snapshots {
            (Accuracy::Exact, sums.whole.bytes)
        } else if total.unknown_naive_bytes > 0 {
            (Accuracy::Unknown, 0)
        } else {
            (Accuracy::Estimate, mean_snapshot.saturating_mul(snapshots))
        };
        total.accuracy_with_deltas = accuracy;
        total.bytes.with_deltas = snapshot_bytes.saturating_add(delta_bytes);
        // The first batch of a cluster is a snapshot, which the rates per day must leave out.
        let first = if sums.first_is_startup && snapshots > 0 {
            snapshot_bytes / snapshots
        } else {
            mean_delta
        };
        let part = |naive_bytes, with_deltas| LayoutBytes {
            whole: scale(total.bytes.whole, naive_bytes, sums.totals.naive_bytes).unwrap_or(0),
            with_deltas,
        };
        let others = total.bytes.with_deltas.saturating_sub(first);
        sums.first.formats[format] = part(sums.first.naive_bytes, first);
        sums.last.formats[format] = part(sums.last.naive_bytes, mean_delta);
        sums.running.formats[format] = part(sums.running.naive_bytes, others);
    }
}
