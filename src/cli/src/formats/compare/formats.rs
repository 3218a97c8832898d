//! [`Comparison`]: the figures of `compare --all` for whole batches.
//!
//! It prints the sizes and times of all formats, and estimates how many bytes a cluster with this
//! batch would store in a day. `renewals.rs` does the same for deltas.

use leasehold_compare::codec::CodecTimes;
use leasehold_compare::formats::{FormatVariant, LeaseList};
use leasehold_compare::timing::Measurement;
use leasehold_format::codec::{Format, breakdown, naive_size};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::rules::Rules;
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_scenario::Scenario;
use leasehold_sim::plan::volume::Written;
use leasehold_text::numbers::size_ratio;
use leasehold_text::table::widest_that_fits;
use serde_json::{Value, json};

use crate::formats::compare::times::{micros_json, p99_text, result_json, with_rounds};
use crate::output::{Table, bytes, count, decimal, paragraph, rounded_time};

const LISTS_NOTE: &str = "\
The rows above encode from and decode to a batch, in which a lease refers to its
nodes by index. The rows below use a Vec of complete leases, in the order of the
input. To encode, they build a batch from the Vec, sort it if necessary, and
write it. To decode, they read a batch, build the Vec, and free both. A borrowed
lease only points to its names, whereas an owned one counts references to them.";

/// The measurements of one batch.
pub(super) struct Comparison {
    leases: usize,
    naive_bytes: usize,
    /// Estimated lower limit for the size of this batch.
    entropy_bytes: u64,
    writes_per_day: f64,
    /// What a cluster with these leases writes in the next day, in each measured format.
    next_day: Vec<(Format, Written)>,
    rules: Rules,
    /// The oldest variant of `compact` that can store the batch.
    compact: Format,
    times: CodecTimes,
}

impl Comparison {
    /// Adds the estimates for a cluster with this batch to the measured times.
    pub(crate) fn new(batch: &LeaseBatch, times: CodecTimes, scenario: &Scenario) -> Self {
        let mut next_day = Vec::new();
        for format in Format::ALL {
            let storage = StorageFormat {
                format,
                snapshot_every: 1,
            };
            // Skip a format that could not be measured, because the batch may be far too large in
            // it.
            if times.get(format.name()).is_some()
                && let Some(written) = Written::in_next_day(scenario, batch, storage)
            {
                next_day.push((format, written));
            }
        }
        Self {
            leases: batch.len(),
            naive_bytes: naive_size(batch),
            entropy_bytes: breakdown::estimate_size(batch),
            writes_per_day: writes_per_day(scenario),
            next_day,
            rules: scenario.model.rules(),
            compact: Format::Compact.variant_for(batch),
            times,
        }
    }

    /// Whether this is another compact format whose size differs from that of `compact` by at most
    /// a byte.
    fn is_like_compact(&self, format: Format) -> bool {
        let both = self
            .times
            .get(format.name())
            .zip(self.times.get(Format::Compact.name()));
        format.is_compact()
            && format != Format::Compact
            && format != self.compact
            && both.is_some_and(|(entry, compact)| entry.bytes.abs_diff(compact.bytes) <= 1)
    }

    fn per_lease(&self, entry: &Measurement) -> Option<f64> {
        (self.leases > 0).then(|| entry.bytes as f64 / self.leases as f64)
    }

    /// The bytes that a cluster would write in the next day in this variant. The estimate allows
    /// for the leases getting older, which makes a batch larger. The zstd variants have no such
    /// estimate, because no cluster stores them, so their batch is assumed to keep its present
    /// size.
    fn written(&self, variant: FormatVariant, entry: &Measurement) -> Written {
        let stored_format = match variant.format {
            Format::Compact => self.compact,
            format => format,
        };
        let mut formats = self.next_day.iter();
        let found = formats.find(|(format, _)| *format == stored_format);
        let mut written = found.map(|(_, written)| *written).unwrap_or_default();
        if variant.zstd {
            written.records = entry.bytes as f64 * self.writes_per_day;
        }
        written
    }

    fn stored_per_day(&self, variant: FormatVariant, entry: &Measurement) -> f64 {
        self.written(variant, entry).total()
    }

    /// Bytes that the driver sends to the store in a day.
    fn sent_per_day(&self, variant: FormatVariant, entry: &Measurement) -> f64 {
        let written = self.written(variant, entry);
        f64::from(self.rules.batches_per_request()) * written.records + written.bookkeeping
    }

    pub(crate) fn json(&self) -> Value {
        let variants = FormatVariant::all().into_iter();
        let formats: Vec<_> = variants
            .filter_map(|variant| self.variant_json(variant))
            .collect();
        let mut lists = Vec::new();
        for list in LeaseList::ALL {
            for format in Format::COMPARED {
                if let Some(result) = self.times.result_of(&list.codec_name(format)) {
                    let mut json = result_json(format.name(), result);
                    json["names"] = json!(list.name());
                    lists.push(json);
                }
            }
        }
        let figures = json!({
            "leases": self.leases,
            "naive_bytes": self.naive_bytes,
            "entropy_bytes": self.entropy_bytes,
            "copy_of_rows_us": micros_json(self.times.copy),
            "lease_lists": lists,
            "writes_per_day": self.writes_per_day,
            "formats": formats,
        });
        with_rounds(self.times.rounds, figures)
    }

    fn variant_json(&self, variant: FormatVariant) -> Option<Value> {
        let result = self.times.result_of(&variant.name())?;
        let mut json = result_json(&variant.name(), result);
        if variant.format == Format::Compact {
            json["variant"] = json!(self.compact.name());
        }
        if let Ok(entry) = result {
            json["bytes_per_lease"] = json!(self.per_lease(entry));
            json["ratio_to_naive"] = json!(entry.bytes as f64 / self.naive_bytes as f64);
            json["bytes_per_day"] = json!(self.stored_per_day(variant, entry).round() as u64);
            json["sent_bytes_per_day"] = json!(self.sent_per_day(variant, entry).round() as u64);
        }
        Some(json)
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
            notes += &format!(
                "These variants are within a byte of compact: {}.\n",
                merged.join(", ")
            );
        }
        let names = rows.iter().map(|(variant, _)| variant.name());
        let list_names = LeaseList::ALL
            .into_iter()
            .flat_map(|list| Format::COMPARED.map(|format| list.codec_name(format)));
        format!(
            "layout full: {} whole batches are stored in a day.\nThe variant of compact is {}.\n\n{}{notes}\
             The bytes per day are estimated as in `plan`, for leases that get older.\n\
             The rows with zstd assume that the batch keeps its present size.\n\
             The estimated entropy of the batch is {} bytes.\n\n{}\
             Just copying the leases in memory takes at least {} (median {}).\n\n{LISTS_NOTE}\n\n{}",
            decimal(self.writes_per_day, 0),
            self.compact,
            widest_that_fits(|is_wide| self.size_table(&rows, is_wide)),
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
            .filter_map(|name| self.times.get(&name).map(|entry| (name, entry)))
            .collect();
        let has_p99 = rows.iter().any(|(_, entry)| entry.encode.p99.is_some());
        Table::of(&rows)
            .left("\nformat", |(name, _)| name.clone())
            .right("encode\nmin", |(_, entry)| rounded_time(entry.encode.min))
            .right("\nmedian", |(_, entry)| rounded_time(entry.encode.median))
            .right("\np99", |(_, entry)| p99_text(entry.encode))
            .only_if(has_p99)
            .right("decode\nmin", |(_, entry)| rounded_time(entry.decode.min))
            .right("\nmedian", |(_, entry)| rounded_time(entry.decode.median))
            .right("\np99", |(_, entry)| p99_text(entry.decode))
            .only_if(has_p99)
            .text()
    }

    fn size_table(&self, rows: &[(FormatVariant, Measurement)], is_wide: bool) -> String {
        let sends_more = self.rules.sends_previous_batch;
        Table::of(rows)
            .left("format", |(variant, _)| variant.name())
            .right("bytes", |(_, entry)| count(entry.bytes as u64))
            .right("per lease", |(_, entry)| match self.per_lease(entry) {
                Some(bytes) => decimal(bytes, 2),
                None => "-".to_owned(),
            })
            .only_if(is_wide)
            .right("vs. naive", |(variant, entry)| {
                if *variant == FormatVariant::plain(Format::Naive) {
                    String::new()
                } else {
                    size_ratio(entry.bytes, self.naive_bytes)
                }
            })
            .right("stored\nper day", |(variant, entry)| {
                bytes(self.stored_per_day(*variant, entry))
            })
            .right("sent\nper day", |(variant, entry)| {
                bytes(self.sent_per_day(*variant, entry))
            })
            .only_if(sends_more)
            .text()
    }
}

/// Number of renewals in a day.
pub(super) fn writes_per_day(scenario: &Scenario) -> f64 {
    86_400_000.0 / scenario.timings.renewal_interval().millis() as f64
}

#[cfg(test)]
mod tests {
    use leasehold_compare::codec::CodecResult;
    use leasehold_compare::rounds::Rounds;
    use leasehold_compare::timing::Timing;
    use leasehold_metadata::catalog::rules::Model;

    use super::*;
    use crate::output::assert_fits_80_columns;

    /// A comparison with the largest figures that the command can show, to test the width of its
    /// tables.
    fn largest_comparison(model: Model) -> Comparison {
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
        let written = Written {
            records: 864_000.0 * entry.bytes as f64,
            bookkeeping: 0.0,
        };
        let variants = FormatVariant::all().into_iter();
        Comparison {
            leases: 4_000_000,
            naive_bytes: entry.bytes,
            entropy_bytes: entry.bytes as u64,
            writes_per_day: 864_000.0,
            next_day: Format::ALL.map(|format| (format, written)).into(),
            rules: model.rules(),
            compact: Format::CompactV1TablesOnly,
            times: CodecTimes {
                copy: time,
                rounds: Rounds::default(),
                results: variants
                    .map(|variant| CodecResult {
                        name: variant.name(),
                        result: Ok(entry),
                    })
                    .collect(),
            },
        }
    }

    #[test]
    fn model_decides_what_is_sent_with_a_batch() {
        for (model, copies) in [(Model::Leasehold, 1), (Model::Ignite3, 2)] {
            let comparison = largest_comparison(model);
            let naive = &comparison.json()["formats"][0];
            let stored = naive["bytes_per_day"].as_u64().unwrap();
            assert_eq!(naive["sent_bytes_per_day"], copies * stored);
            assert_eq!(comparison.text().contains(" sent"), copies > 1);
        }
    }

    #[test]
    fn compact_variant_has_its_own_rows_only_if_it_differs_by_more_than_a_byte() {
        let mut comparison = largest_comparison(Model::Leasehold);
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
        let mut comparison = largest_comparison(Model::Leasehold);
        assert!(comparison.text().contains("p99"));
        for codec in &mut comparison.times.results {
            let entry = codec.result.as_mut().unwrap();
            entry.encode.p99 = None;
            entry.decode.p99 = None;
        }
        assert!(!comparison.text().contains("p99"));
        assert!(comparison.json()["formats"][0]["encode_us"]["p99"].is_null());
    }

    #[test]
    fn tables_fit_80_columns() {
        for model in Model::ALL {
            assert_fits_80_columns(&largest_comparison(model).text());
        }
    }
}
