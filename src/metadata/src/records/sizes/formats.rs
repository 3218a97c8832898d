//! [`ComparedFormats`]: the sizes and times of batches in `naive`, `compact` and `columnar`,
//! both whole and with deltas, whichever of them is stored.

use serde::{Deserialize, Serialize};

use crate::records::sizes::by_format::ByFormat;
use crate::records::sizes::samples::TimeSamples;

/// The sizes and times of one or more batches in each format.
pub type ComparedFormats = ByFormat<FormatFigures>;

/// The size and the times of one or more batches in one format. The sizes leave out keys and
/// bookkeeping.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct FormatFigures {
    /// Size of all batches if each is stored whole, bytes, without the header that the store adds.
    /// Null if it is not known, for example before the first sample.
    pub bytes: Option<u64>,
    /// Whether the size is estimated from samples. It is exact for batches that were stored whole
    /// in this format.
    pub is_estimate: bool,
    /// Size of all snapshots and deltas in the layout `delta`, bytes, with their headers. Null if
    /// it is not known, as for the batches that releases before 0.7.0 have stored whole.
    pub bytes_with_deltas: Option<u64>,
    /// Whether `bytes_with_deltas` is an estimate. It is exact for batches that were stored so.
    #[serde(default)]
    pub is_estimate_with_deltas: bool,
    /// `bytes` for a day at the mean rate. Only a summary with a `rate_period_ms` has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_day: Option<f64>,
    /// `bytes_with_deltas` for a day at the mean rate. Only a summary with a `rate_period_ms` has
    /// it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_day_with_deltas: Option<f64>,
    /// Time to encode the average batch, microseconds, without a store. It is the median of the
    /// samples, scaled to the size of that batch. Absent if there is no sample.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encode_us: Option<f64>,
    /// Time to decode the average batch, microseconds. It is calculated like `encode_us`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decode_us: Option<f64>,
}

impl ComparedFormats {
    /// Whether the time to encode was measured for any format.
    pub fn has_times(&self) -> bool {
        self.iter().any(|(_, figures)| figures.encode_us.is_some())
    }

    /// Copies the encoding and decoding times from `sample`, and leaves the sizes unchanged.
    pub fn set_times(&mut self, sample: Self) {
        for (format, figures) in self.iter_mut() {
            figures.encode_us = sample[format].encode_us;
            figures.decode_us = sample[format].decode_us;
        }
    }
}

#[cfg(feature = "schemars")]
impl schemars::JsonSchema for ComparedFormats {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "ComparedFormats".into()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        let properties = ByFormat::from_fn(|_| generator.subschema_for::<FormatFigures>());
        let names: Vec<_> = properties.iter().map(|(format, _)| format.name()).collect();
        schemars::json_schema!({
            "description": "The sizes and times of one or more batches in each format, both whole and with deltas. The size of whole batches in `naive` is never an estimate.",
            "type": "object",
            "properties": properties,
            "required": names,
        })
    }
}

/// `number` times `numerator` divided by `denominator`; `None` if the denominator is 0.
pub(super) fn scale(number: u64, numerator: u64, denominator: u64) -> Option<u64> {
    let scaled = (u128::from(number) * u128::from(numerator)).checked_div(denominator.into())?;
    Some(u64::try_from(scaled).unwrap_or(u64::MAX))
}

/// The bytes of one or more batches in one format, for both layouts. Unknown sizes count as 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct LayoutBytes {
    pub whole: u64,
    pub with_deltas: u64,
}

impl LayoutBytes {
    pub(crate) fn of(figures: FormatFigures) -> Self {
        Self {
            whole: figures.bytes.unwrap_or(0),
            with_deltas: figures.bytes_with_deltas.unwrap_or(0),
        }
    }

    pub(super) const fn append(&mut self, later: Self) {
        self.whole = self.whole.saturating_add(later.whole);
        self.with_deltas = self.with_deltas.saturating_add(later.with_deltas);
    }
}

/// How well a sum is known. It is only as good as its worst part. The numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) enum Accuracy {
    #[default]
    Exact = 0,
    Estimate = 1,
    Unknown = 2,
}

/// The sums of the [`FormatFigures`] of size records, for one format.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct FormatSums {
    /// Number of batches that were stored whole in this format.
    pub stored_whole: u64,
    /// The sums of the sizes that are known or estimated.
    pub bytes: LayoutBytes,
    pub accuracy_with_deltas: Accuracy,
    /// The size in the naive format of the batches that have no size in this format.
    pub unknown_naive_bytes: u64,
    /// Number of batches whose size in this format is only an estimate.
    pub estimates: u64,
    /// The measured times to encode and decode. Only some size records have such a sample.
    pub samples: TimeSamples,
}

impl FormatSums {
    /// The sums of one batch, which has `naive_bytes` in the naive format.
    pub(crate) fn of(figures: FormatFigures, naive_bytes: u64) -> Self {
        Self {
            stored_whole: 0,
            bytes: LayoutBytes::of(figures),
            accuracy_with_deltas: match figures.bytes_with_deltas {
                None => Accuracy::Unknown,
                Some(_) if figures.is_estimate_with_deltas => Accuracy::Estimate,
                Some(_) => Accuracy::Exact,
            },
            unknown_naive_bytes: if figures.bytes.is_some() {
                0
            } else {
                naive_bytes
            },
            estimates: figures.is_estimate.into(),
            samples: TimeSamples::of(naive_bytes, figures.encode_us, figures.decode_us),
        }
    }

    pub(super) fn append(&mut self, later: &Self) {
        self.stored_whole = self.stored_whole.saturating_add(later.stored_whole);
        self.bytes.append(later.bytes);
        self.accuracy_with_deltas = self.accuracy_with_deltas.max(later.accuracy_with_deltas);
        self.unknown_naive_bytes = self
            .unknown_naive_bytes
            .saturating_add(later.unknown_naive_bytes);
        self.estimates = self.estimates.saturating_add(later.estimates);
        self.samples.append(&later.samples);
    }

    /// Completes `bytes`, which are a part of these sums, for the batches without a size. Those are
    /// assumed to save as much as the others. All batches have `naive_bytes` in the naive format.
    pub(crate) fn with_unknown(&self, bytes: u64, naive_bytes: u64) -> Option<u64> {
        let known_naive_bytes = naive_bytes.saturating_sub(self.unknown_naive_bytes);
        scale(bytes, naive_bytes, known_naive_bytes)
    }

    /// The figures of a number of `batches` that have `naive_bytes` in the naive format together.
    pub(super) fn figures(&self, batches: u64, naive_bytes: u64) -> FormatFigures {
        let bytes = self.with_unknown(self.bytes.whole, naive_bytes);
        let [encode_us, decode_us] = self.samples.medians(naive_bytes / batches.max(1));
        FormatFigures {
            bytes,
            is_estimate: bytes.is_some() && (self.estimates > 0 || self.unknown_naive_bytes > 0),
            bytes_with_deltas: (self.accuracy_with_deltas != Accuracy::Unknown)
                .then_some(self.bytes.with_deltas),
            is_estimate_with_deltas: self.accuracy_with_deltas == Accuracy::Estimate,
            encode_us,
            decode_us,
            ..FormatFigures::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_without_figures_is_estimated_in_proportion_to_its_naive_size() {
        let exact = FormatFigures {
            bytes: Some(10),
            bytes_with_deltas: Some(3),
            encode_us: Some(1.5),
            decode_us: Some(2.5),
            ..FormatFigures::default()
        };
        let mut sums = FormatSums::of(exact, 100);
        assert_eq!(sums.figures(1, 100), exact);

        let unknown = FormatSums::of(FormatFigures::default(), 300);
        assert_eq!(unknown.figures(1, 300), FormatFigures::default());
        sums.append(&unknown);
        let expected = FormatFigures {
            bytes: Some(40),
            is_estimate: true,
            encode_us: Some(3.0),
            decode_us: Some(5.0),
            ..FormatFigures::default()
        };
        assert_eq!(sums.figures(2, 400), expected);
    }
}
