//! [`Ratios`]: how a format compares with `naive`.

use leasehold_compare::formats::{Entry, FormatVariant};
use leasehold_format::codec::Format;
use leasehold_text::numbers::factor;

/// The texts of the columns `smaller` and `faster`. They are empty for `naive` itself.
#[derive(Default)]
pub(super) struct Ratios {
    pub size: String,
    pub encode: String,
    pub decode: String,
}

impl Ratios {
    /// Compares the sizes and the median times.
    pub(crate) fn of(variant: FormatVariant, entry: &Entry, naive: &Entry) -> Self {
        if variant == FormatVariant::plain(Format::Naive) {
            return Self::default();
        }
        Self {
            size: factor(naive.bytes as f64 / entry.bytes as f64),
            encode: factor(naive.encode.median / entry.encode.median),
            decode: factor(naive.decode.median / entry.decode.median),
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_compare::timing::Timing;

    use super::*;

    #[test]
    fn ratios_compare_medians_and_are_below_1_for_a_slower_format() {
        let timing = |median| Timing {
            min: 1.0,
            median,
            p99: 100.0,
        };
        let entry = |bytes, encode, decode| Entry {
            bytes,
            encode: timing(encode),
            decode: timing(decode),
        };
        let compact = FormatVariant::plain(Format::Compact);
        let ratios = Ratios::of(compact, &entry(10, 8.0, 2.0), &entry(370, 4.0, 9.0));
        assert_eq!(
            [ratios.size, ratios.encode, ratios.decode],
            ["37×", "0.50×", "4.5×"]
        );
    }
}
