//! [`Comparison`]: the size of one batch in several formats, and the times to encode and to decode it.

use leasehold_compare::formats::{Entry, FormatTimes, FormatVariant, VariantError};
use leasehold_compare::rounds::Rounds;
use leasehold_compare::timing::Timing;
use leasehold_format::codec::{Format, breakdown, naive_size};
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::rules::Rules;
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_scenario::Scenario;
use leasehold_sim::plan::volume::Written;
use leasehold_text::numbers::factor;
use serde_json::{Value, json};

use crate::formats::compare::subject::Subject;
use crate::formats::compare::times::{micros_json, widest_that_fits, with_progress};
use crate::output::{Table, bytes, count, decimal, rounded_time, wrapped_text};

/// For reports on a batch that needs `compact-v2`.
pub(super) const COMPACT_V2_NOTE: &str = "compact is compact-v2 here, a proposed fix that no release of Ignite has. The batch has \
     more than 8 node ids under at most 8 names, which Ignite 3.1.0 misreads.";

/// The measurements of one batch.
pub(super) struct Comparison {
    pub leases: usize,
    pub naive_bytes: usize,
    /// Estimated lower limit for the size of this batch.
    pub entropy_bytes: u64,
    pub writes_per_day: f64,
    /// What a cluster with these leases writes in the next day, in each measured format.
    pub next_day: Vec<(Format, Written)>,
    pub rules: Rules,
    /// The oldest variant of `compact` that can store the batch.
    pub compact: Format,
    /// One copy of the rows.
    pub copy: Timing,
    pub rounds: Rounds,
    /// For the workload `reference`: `compact` from a list of `Lease` values and back to one, as in Java.
    pub with_objects: Option<Entry>,
    /// Each variant with its result, or why it can't store the batch.
    pub entries: Vec<(FormatVariant, Result<Entry, VariantError>)>,
}

impl Comparison {
    /// A variant with zstd must follow the same format without it.
    pub(crate) fn measure(
        subject: &Subject,
        variants: Vec<FormatVariant>,
        scenario: &Scenario,
    ) -> Self {
        let batch = &subject.batch;
        let compact = Format::Compact.variant_for(batch);
        let objects_format = subject.is_reference.then_some(compact);
        let FormatTimes {
            copy,
            rounds,
            with_objects,
            entries,
        } = with_progress(|on_progress| {
            FormatTimes::measure(batch, variants, objects_format, on_progress)
        });
        let mut next_day = Vec::new();
        // A format without a result may be far too large for this batch.
        for (variant, _) in entries
            .iter()
            .filter(|(variant, result)| !variant.zstd && result.is_ok())
        {
            let storage = StorageFormat {
                format: variant.format,
                snapshot_every: 1,
            };
            if let Some(written) = Written::in_next_day(scenario, batch, storage) {
                next_day.push((variant.format, written));
            }
        }
        Self {
            leases: batch.len(),
            naive_bytes: naive_size(batch),
            entropy_bytes: breakdown::estimate_size(batch),
            writes_per_day: writes_per_day(scenario),
            next_day,
            rules: scenario.model.rules(),
            compact,
            copy,
            rounds,
            with_objects,
            entries,
        }
    }

    /// The result of a variant. `compact` also finds the format that it stands for. `None` if it was not measured.
    pub(crate) fn result_of(&self, variant: FormatVariant) -> Option<&Result<Entry, VariantError>> {
        let mut entries = self.entries.iter();
        let (_, result) = entries
            .find(|(measured, _)| *measured == variant || self.shown_as(*measured) == variant)?;
        Some(result)
    }

    /// The entry of a format without zstd. `None` if it was not measured, or can't store the batch.
    pub(crate) fn entry_of(&self, format: Format) -> Option<&Entry> {
        self.result_of(FormatVariant::plain(format))?.as_ref().ok()
    }

    /// The variant as reports name it. The compact format that was chosen for this batch is called just `compact`.
    fn shown_as(&self, mut variant: FormatVariant) -> FormatVariant {
        if variant.format == self.compact {
            variant.format = Format::Compact;
        }
        variant
    }

    /// Whether this is another compact format whose size differs from that of `compact` by at most a byte.
    fn is_like_compact(&self, format: Format) -> bool {
        let both = self.entry_of(format).zip(self.entry_of(self.compact));
        format.is_compact()
            && format != self.compact
            && both.is_some_and(|(entry, compact)| entry.bytes.abs_diff(compact.bytes) <= 1)
    }

    fn per_lease(&self, entry: &Entry) -> Option<f64> {
        (self.leases > 0).then(|| entry.bytes as f64 / self.leases as f64)
    }

    /// What a cluster writes in the next day, during which its leases get older. No cluster stores compressed batches, so
    /// those keep their present size.
    fn written(&self, variant: FormatVariant, entry: &Entry) -> Written {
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

    fn stored_per_day(&self, variant: FormatVariant, entry: &Entry) -> f64 {
        self.written(variant, entry).total()
    }

    /// Bytes that the driver sends to the store in a day.
    fn sent_per_day(&self, variant: FormatVariant, entry: &Entry) -> f64 {
        let written = self.written(variant, entry);
        f64::from(self.rules.batches_per_request()) * written.records + written.bookkeeping
    }

    pub(crate) fn json(&self) -> Value {
        let entries = self.entries.iter();
        let mut formats: Vec<_> = entries
            .map(|(variant, result)| self.result_json(*variant, result))
            .collect();
        if let Some(result) = self.result_of(FormatVariant::plain(Format::Compact)) {
            let mut compact = self.result_json(FormatVariant::plain(Format::Compact), result);
            compact["variant"] = json!(self.compact.name());
            formats.push(compact);
        }
        let with_objects = self.with_objects.map(|entry| {
            json!({
                "encode_us": micros_json(entry.encode),
                "decode_us": micros_json(entry.decode),
            })
        });
        json!({
            "leases": self.leases,
            "naive_bytes": self.naive_bytes,
            "entropy_bytes": self.entropy_bytes,
            "rounds": self.rounds.count,
            "machine_was_busy": self.rounds.interference.is_some(),
            "copy_of_rows_us": micros_json(self.copy),
            "compact_with_objects": with_objects,
            "writes_per_day": self.writes_per_day,
            "formats": formats,
        })
    }

    fn result_json(&self, variant: FormatVariant, result: &Result<Entry, VariantError>) -> Value {
        let name = variant.name();
        match result {
            Ok(entry) => json!({
                "format": name,
                "bytes": entry.bytes,
                "bytes_per_lease": self.per_lease(entry),
                "ratio_to_naive": entry.bytes as f64 / self.naive_bytes as f64,
                "encode_us": micros_json(entry.encode),
                "decode_us": micros_json(entry.decode),
                "bytes_per_day": self.stored_per_day(variant, entry).round() as u64,
                "sent_bytes_per_day": self.sent_per_day(variant, entry).round() as u64,
            }),
            Err(error) => json!({"format": name, "error": error.to_string()}),
        }
    }

    /// The tables of the sizes and the times of all variants.
    pub(crate) fn text(&self) -> String {
        let mut rows = Vec::new();
        let mut notes = String::new();
        for (variant, result) in &self.entries {
            match result {
                Ok(_) if self.is_like_compact(variant.format) => {}
                Ok(entry) => rows.push((self.shown_as(*variant), *entry)),
                Err(_) if variant.zstd => {}
                Err(error) => {
                    notes += &wrapped_text(&format!("{}: {error}", variant.name()));
                    notes.push('\n');
                }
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
        let times = Table::of(&rows)
            .left("\nformat", |(variant, _)| variant.name())
            .right("encode\nmin", |(_, entry)| rounded_time(entry.encode.min))
            .right("\nmedian", |(_, entry)| rounded_time(entry.encode.median))
            .right("\np99", |(_, entry)| rounded_time(entry.encode.p99))
            .right("decode\nmin", |(_, entry)| rounded_time(entry.decode.min))
            .right("\nmedian", |(_, entry)| rounded_time(entry.decode.median))
            .right("\np99", |(_, entry)| rounded_time(entry.decode.p99));
        format!(
            "layout full: {} whole batches are stored in a day.\nThe variant of compact is {}.\n\n{}{notes}\
             The bytes per day are estimated as in `plan`, for leases that get older.\n\
             The estimated entropy of the batch is {} bytes.\n\n{}\
             Just copying the leases in memory takes at least {} (median {}).\n",
            decimal(self.writes_per_day, 0),
            self.compact,
            widest_that_fits(|is_wide| self.size_table(&rows, is_wide)),
            count(self.entropy_bytes),
            times.text(),
            rounded_time(self.copy.min),
            rounded_time(self.copy.median),
        )
    }

    fn size_table(&self, rows: &[(FormatVariant, Entry)], is_wide: bool) -> String {
        let sends_more = self.rules.sends_previous_batch;
        Table::of(rows)
            .left("format", |(variant, _)| variant.name())
            .right("bytes", |(_, entry)| count(entry.bytes as u64))
            .right("per lease", |(_, entry)| match self.per_lease(entry) {
                Some(bytes) => decimal(bytes, 2),
                None => "-".to_owned(),
            })
            .only_if(is_wide)
            .right("smaller", |(_, entry)| {
                factor(self.naive_bytes as f64 / entry.bytes as f64)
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
pub(super) mod tests {
    use leasehold_metadata::catalog::rules::Model;

    use super::*;
    use crate::output::assert_fits_80_columns;

    /// The largest figures that the command can show.
    pub(crate) fn largest_comparison(model: Model) -> Comparison {
        let time = Timing {
            min: 0.9,
            median: 1.9,
            p99: 2.9,
        };
        let entry = Entry {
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
            copy: time,
            rounds: Rounds::default(),
            with_objects: None,
            entries: variants.map(|variant| (variant, Ok(entry))).collect(),
        }
    }

    #[test]
    fn model_decides_what_is_sent_with_a_batch() {
        for (model, copies) in [(Model::Leasehold, 1), (Model::Ignite3, 2)] {
            let comparison = largest_comparison(model);
            let naive = &comparison.json()["formats"][0];
            let stored = naive["bytes_per_day"].as_u64().unwrap();
            assert_eq!(naive["sent_bytes_per_day"], copies * stored);
            assert_eq!(comparison.text().contains("sent"), copies > 1);
        }
    }

    #[test]
    fn compact_variant_has_its_own_rows_only_if_it_differs_by_more_than_a_byte() {
        let mut comparison = largest_comparison(Model::Leasehold);
        for (variant, result) in &mut comparison.entries {
            result.as_mut().unwrap().bytes += match variant.format {
                Format::CompactV1 => 1,
                Format::CompactV2 => 2,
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
    fn tables_fit_80_columns() {
        for model in Model::ALL {
            assert_fits_80_columns(&largest_comparison(model).text());
        }
    }
}
