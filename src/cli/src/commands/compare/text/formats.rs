//! The tables of `compare --all` with the sizes and times of whole batches in all formats.

use leasehold_compare::formats::{FormatVariant, LeaseList};
use leasehold_compare::timing::Measurement;
use leasehold_format::codec::Format;
use leasehold_text::duration::rounded_time;
use leasehold_text::numbers::size_ratio;

use crate::commands::compare::results::Comparison;
use crate::commands::compare::times::time_table;
use crate::output::{Table, count, decimal, paragraph};

const LISTS_NOTE: &str = "\
The rows above encode from and decode to a batch, in which a lease refers to its
nodes by index. The rows below use a Vec of complete leases, in the order of the
input. To encode, they build a batch from the Vec, sort it if necessary, and
write it. To decode, they read a batch, build the Vec, and free both. A borrowed
lease only points to its names, whereas an owned one counts references to them.";

impl Comparison {
    /// Whether this is another compact format whose size differs from that of `compact` by at most
    /// a byte.
    fn is_like_compact(&self, format: Format) -> bool {
        let entry = |format: Format| self.times.get(format.name());
        let both = entry(format).zip(entry(Format::Compact));
        format.is_compact()
            && format != Format::Compact
            && format != self.compact
            && both.is_some_and(|(entry, compact)| entry.bytes.abs_diff(compact.bytes) <= 1)
    }

    /// The tables of the sizes and the times of all variants.
    pub(crate) fn text(&self) -> String {
        let mut rows = Vec::new();
        let mut notes = String::new();
        for variant in FormatVariant::all() {
            if variant.format == self.compact || self.is_like_compact(variant.format) {
                continue;
            }
            if let Some(entry) = self.times.get(&variant.name()) {
                rows.push((variant, *entry));
            }
        }
        for codec in &self.times.results {
            if let Some(note) = self.times.describe_failure(&codec.name) {
                notes += &paragraph(&note);
            }
        }
        let merged = Format::ALL
            .into_iter()
            .filter(|format| self.is_like_compact(*format));
        let merged: Vec<_> = merged.map(Format::name).collect();
        if !merged.is_empty() {
            let names = merged.join(", ");
            notes += &format!("These variants are within a byte of compact: {names}.\n");
        }
        let names = rows.iter().map(|(variant, _)| variant.name());
        let list_names = LeaseList::ALL
            .into_iter()
            .flat_map(|list| Format::COMPARED.map(|format| list.codec_name(format)));
        format!(
            "layout full: each renewal stores a whole batch.\nThe variant of compact is {}.\n\n{}{notes}\
             The estimated entropy of the batch is {} bytes.\n\n{}\
             Just copying the leases in memory takes at least {} (median {}).\n\n{LISTS_NOTE}\n\n{}",
            self.compact,
            self.size_table(&rows),
            count(self.entropy_bytes),
            self.time_table(names),
            rounded_time(self.times.copy.min),
            rounded_time(self.times.copy.median),
            self.time_table(list_names),
        )
    }

    /// The times of the codecs with these names.
    fn time_table(&self, names: impl Iterator<Item = String>) -> String {
        let rows: Vec<_> = names
            .filter_map(|name| self.times.get(&name).map(|entry| (name, *entry)))
            .collect();
        time_table("format", &rows)
    }

    fn size_table(&self, rows: &[(FormatVariant, Measurement)]) -> String {
        Table::of(rows)
            .left("format", |(variant, _)| variant.name())
            .right("bytes", |(_, entry)| count(entry.bytes as u64))
            .right("per lease", |(_, entry)| match self.per_lease(entry) {
                Some(bytes) => decimal(bytes, 2),
                None => "-".to_owned(),
            })
            .right("vs. naive", |(variant, entry)| {
                if *variant == FormatVariant::plain(Format::Naive) {
                    String::new()
                } else {
                    size_ratio(entry.bytes, self.naive_bytes)
                }
            })
            .text()
    }
}

#[cfg(test)]
mod tests {
    use leasehold_compare::codec::{CodecResult, CodecTimes};
    use leasehold_compare::rounds::Rounds;
    use leasehold_compare::timing::Timing;
    use serde_json::json;

    use super::*;
    use crate::commands::compare::json::Formats;
    use crate::output::assert_fits_80_columns;

    /// A comparison with the largest figures that the command can show, to test the width of its
    /// tables.
    fn largest_comparison() -> Comparison {
        let time = Timing {
            min: 0.9,
            median: 1.9,
            p99: Some(2.9),
        };
        let entry = Measurement {
            bytes: 711_680_764,
            encode: time,
            decode: time,
        };
        let result = |variant: FormatVariant| CodecResult {
            name: variant.name(),
            result: Ok(entry),
        };
        Comparison {
            leases: 4_000_000,
            naive_bytes: entry.bytes,
            entropy_bytes: entry.bytes as u64,
            compact: Format::CompactV1TablesOnly,
            times: CodecTimes {
                copy: time,
                rounds: Rounds::default(),
                results: FormatVariant::all().into_iter().map(result).collect(),
            },
        }
    }

    #[test]
    fn compact_variant_has_its_own_rows_only_if_it_differs_by_more_than_a_byte() {
        let mut comparison = largest_comparison();
        for CodecResult { name, result } in &mut comparison.times.results {
            result.as_mut().unwrap().bytes += match name.as_str() {
                "compact-v1" => 1,
                "compact-v2" => 2,
                _ => 0,
            };
        }
        let text = comparison.text();
        let rows = |name: &str| text.matches(&format!("\n{name}")).count();
        let names = [
            "compact ",
            "compact+zstd",
            "compact-v1",
            "compact-v2 ",
            "columnar ",
        ];
        assert_eq!(names.map(rows), [2, 2, 0, 2, 2], "{text}");
        assert_fits_80_columns(&text);
    }

    #[test]
    fn few_rounds_give_no_p99() {
        let mut comparison = largest_comparison();
        assert!(comparison.text().contains("p99"));
        for codec in &mut comparison.times.results {
            let entry = codec.result.as_mut().unwrap();
            entry.encode.p99 = None;
            entry.decode.p99 = None;
        }
        assert!(!comparison.text().contains("p99"));
        assert!(json!(Formats::of(&comparison))["formats"][0]["encode_us"]["p99"].is_null());
    }

    #[test]
    fn tables_fit_80_columns() {
        assert_fits_80_columns(&largest_comparison().text());
    }
}
