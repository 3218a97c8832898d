//! How long a format takes to encode and decode a batch. Only some batches are timed, and each such
//! measurement is a *sample*. `TimeSamples` collects the samples of successive size records, and
//! calculates their medians for a report.

use leasehold_format::codec::DecodeError;
use leasehold_format::codec::reader::{self, Reader};
use leasehold_text::percentile;

/// Times are stored as whole tenths of a microsecond.
pub(super) const TIME_UNITS_PER_MICRO: f64 = 10.0;

/// With more samples, only an evenly spread part of them is kept. A cluster in real time reaches
/// this number after 45 days.
const MAX_SAMPLES: usize = 1 << 16;

/// The median time for a batch uses only samples whose size differs from that batch's by at most
/// this factor. Otherwise the many samples of a growing cluster would distort it, because a small
/// batch takes longer for each lease.
const MAX_SIZE_FACTOR: f64 = 2.0;

/// A median uses at least this many samples, even if they exceed [`MAX_SIZE_FACTOR`], so that one
/// slow sample never decides it alone.
const MIN_COUNTED_SAMPLES: usize = 2;

/// The smallest stored sample: one byte for the size of the batch, and the times to encode and to
/// decode.
const MIN_SAMPLE_BYTES: usize = 1 + 2 * size_of::<u32>();

/// Converts microseconds to the stored unit, tenths of a microsecond. 0 stands for `None`, so a
/// measured time is at least 1.
pub(super) fn encode_micros(micros: Option<f64>) -> u32 {
    micros.map_or(0, |micros| {
        ((micros * TIME_UNITS_PER_MICRO).round() as u32).max(1)
    })
}

/// The inverse of [`encode_micros`].
pub(super) fn decode_micros(units: u32) -> Option<f64> {
    (units > 0).then(|| f64::from(units) / TIME_UNITS_PER_MICRO)
}

/// The times of one batch, in the unit of [`encode_micros`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct TimeSample {
    /// The size of the batch in the naive format.
    naive_bytes: u64,
    encode_time: u32,
    decode_time: u32,
}

/// The samples of one format. A median can't be calculated from sums, so they are kept one by one.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct TimeSamples {
    kept: Vec<TimeSample>,
    /// The number of samples that were added.
    added: u64,
    /// One of each `2^halvings` added samples is kept. That holds for old and new ones alike, so
    /// that no period weighs more in a median than another.
    halvings: u32,
}

impl From<Vec<TimeSample>> for TimeSamples {
    fn from(kept: Vec<TimeSample>) -> Self {
        Self {
            added: kept.len() as u64,
            kept,
            halvings: 0,
        }
    }
}

impl TimeSamples {
    /// The sample of a size record, or none if it has no times.
    pub(crate) fn of(naive_bytes: u64, encode_us: Option<f64>, decode_us: Option<f64>) -> Self {
        if encode_us.is_none() {
            return Self::default();
        }
        Self::from(vec![TimeSample {
            naive_bytes,
            encode_time: encode_micros(encode_us),
            decode_time: encode_micros(decode_us),
        }])
    }

    pub(super) fn append(&mut self, later: &Self) {
        while self.halvings < later.halvings {
            self.halve();
        }
        let weight = 1 << later.halvings;
        for sample in &later.kept {
            if self.added % (1 << self.halvings) < weight {
                self.kept.push(*sample);
            }
            self.added += weight;
            if self.kept.len() > MAX_SAMPLES {
                self.halve();
            }
        }
    }

    fn halve(&mut self) {
        self.kept = self.kept.iter().step_by(2).copied().collect();
        self.halvings += 1;
    }

    /// The median times to encode and to decode a batch that has `naive_bytes` in the naive format,
    /// microseconds. Each sample is first scaled to that size.
    pub(super) fn medians(&self, naive_bytes: u64) -> [Option<f64>; 2] {
        let scale =
            |sample: &TimeSample| naive_bytes.max(1) as f64 / sample.naive_bytes.max(1) as f64;
        let factor = |sample: &TimeSample| scale(sample).max(scale(sample).recip());
        let mut samples = self.kept.clone();
        samples.sort_by(|a, b| factor(a).total_cmp(&factor(b)));
        let similar = samples.partition_point(|sample| factor(sample) <= MAX_SIZE_FACTOR);
        samples.truncate(similar.max(MIN_COUNTED_SAMPLES));
        let median = |time: fn(&TimeSample) -> u32| {
            let scaled = samples
                .iter()
                .filter_map(|sample| Some(decode_micros(time(sample))? * scale(sample)));
            decode_micros(encode_micros(percentile::median(scaled)))
        };
        [
            median(|sample| sample.encode_time),
            median(|sample| sample.decode_time),
        ]
    }

    /// Appends the samples to a stored bucket. Times have a fixed length, so that a simulation
    /// stores as many bytes on a slow machine as on a fast one.
    pub(super) fn encode(&self, value: &mut Vec<u8>) {
        reader::put(value, self.kept.len() as i64);
        for sample in &self.kept {
            reader::put(value, sample.naive_bytes as i64);
            value.extend(sample.encode_time.to_le_bytes());
            value.extend(sample.decode_time.to_le_bytes());
        }
    }

    /// The inverse of [`encode`](Self::encode).
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let count = reader.count("samples", 0..=MAX_SAMPLES as i64, MIN_SAMPLE_BYTES)?;
        let mut samples = Vec::with_capacity(count);
        for _ in 0..count {
            samples.push(TimeSample {
                naive_bytes: reader.varint("sampled bytes")? as u64,
                encode_time: u32::from_le_bytes(reader.array("encode time")?),
                decode_time: u32::from_le_bytes(reader.array("decode time")?),
            });
        }
        Ok(samples.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates one sample from each pair of a batch's naive size in bytes and a time in
    /// microseconds.
    fn samples(pairs: &[(u64, f64)]) -> TimeSamples {
        let mut samples = TimeSamples::default();
        for &(naive_bytes, micros) in pairs {
            samples.append(&TimeSamples::of(naive_bytes, Some(micros), Some(micros)));
        }
        samples
    }

    #[test]
    fn slow_sample_changes_no_median_if_there_is_another_sample() {
        assert_eq!(samples(&[]).medians(100), [None; 2]);
        for count in 2..6 {
            for slow in 0..count {
                let mut pairs = vec![(100, 3.0); count];
                pairs[slow].1 = 900.0;
                assert_eq!(samples(&pairs).medians(100), [Some(3.0); 2], "{pairs:?}");
            }
        }
    }

    #[test]
    fn samples_of_much_smaller_batches_count_only_if_they_are_needed() {
        let small = [(10, 1.0), (11, 1.1), (12, 1.2), (13, 1.3)];
        let mut grown = samples(&small);
        grown.append(&samples(&[(1_000, 9_000.0)]));
        assert_eq!(grown.medians(1_000), [Some(100.0); 2]);
        grown.append(&samples(&[(800, 16.0)]));
        assert_eq!(grown.medians(1_000), [Some(20.0); 2]);
    }

    #[test]
    fn early_samples_count_as_much_as_late_ones_although_their_number_is_limited() {
        // Samples that take 1, 2, 3, … µs have their median in the middle.
        let count = 5 * MAX_SAMPLES;
        let pairs: Vec<_> = (1..=count).map(|micros| (100, micros as f64)).collect();
        let (early, late) = pairs.split_at(MAX_SAMPLES / 2);
        let mut in_two_parts = samples(early);
        in_two_parts.append(&samples(late));
        for samples in [samples(&pairs), in_two_parts] {
            assert!(samples.kept.len() <= MAX_SAMPLES);
            let median = samples.medians(100)[0].unwrap();
            assert!((median - count as f64 / 2.0).abs() < 20.0, "{median}");
        }
    }
}
