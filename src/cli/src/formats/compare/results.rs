//! [`Results`]: the measurements of one batch, or of one batch for each number of `--leases`, as
//! text, CSV and JSON.

use leasehold_compare::codec::{CodecResult, CodecTimes};
use leasehold_compare::overview::Overview;
use leasehold_compare::rounds::Rounds;
use leasehold_compare::subject::Subject;
use serde_json::{Value, json};

use crate::formats::compare::times::{describe_rounds, result_json, with_rounds};
use crate::output::{count, counted, paragraph, table};

/// The names of the columns of [`Results::table_rows`].
pub(super) const HEADER: [&str; 8] = [
    "format", "leases", "bytes", "smaller", "encode", "faster", "decode", "faster",
];

const CSV_HEADER: &str = "leases,format,bytes,encode_min_us,encode_median_us,encode_p99_us,\
    decode_min_us,decode_median_us,decode_p99_us,rounds,machine_was_busy,batch,error\n";

/// The results of batches that differ only in their size.
#[derive(Default)]
pub(super) struct Results {
    /// The workload, file, directory or URL.
    name: String,
    pub description: String,
    /// A sentence on the partitions without a lease, if there are any.
    pub gaps_note: Option<String>,
    /// Ascending by the number of leases.
    pub batches: Vec<Overview>,
}

impl Results {
    pub(crate) fn add(&mut self, subject: &Subject, times: CodecTimes) {
        self.name = subject.name().to_owned();
        self.description = subject.description().to_owned();
        self.gaps_note = subject.gaps().map(|gaps| {
            let partitions = counted(gaps.partitions as u64, "partition");
            if gaps.is_renumbered {
                format!("The partitions were renumbered from 0, to close gaps of {partitions}.")
            } else {
                format!("The figures include gaps of {partitions} without a lease.")
            }
        });
        self.batches.push(Overview::new(subject, times));
    }

    pub(crate) fn rounds(&self) -> Vec<Rounds> {
        self.batches
            .iter()
            .map(|batch| batch.times.rounds)
            .collect()
    }

    /// Sentences that say what the times and the ratios are, and why a format is missing.
    pub(crate) fn notes(&self) -> Vec<String> {
        let mut notes = vec![format!(
            "The times are medians of {}. The ratios are relative to naive.",
            describe_rounds(&self.rounds())
        )];
        for note in self
            .batches
            .iter()
            .flat_map(|batch| &batch.notes)
            .chain(&self.gaps_note)
        {
            if !notes.contains(note) {
                notes.push(note.clone());
            }
        }
        notes
    }

    /// A sentence on the saving of the largest batch after a month, if its leases are generated and
    /// young.
    pub(crate) fn aged_note(&self) -> Option<String> {
        let batch = self.batches.last()?;
        Some(format!(
            "For {} at an age of a month, compact is {}.",
            counted(batch.leases as u64, "lease"),
            batch.aged?.saving()
        ))
    }

    /// The cells below [`HEADER`]. An empty row separates the batches.
    pub(crate) fn table_rows(&self) -> Vec<Vec<String>> {
        let mut rows = Vec::new();
        for batch in &self.batches {
            if !rows.is_empty() {
                rows.push(Vec::new());
            }
            for row in batch.rows.iter().cloned() {
                rows.push(vec![
                    row.name,
                    count(batch.leases as u64),
                    row.bytes,
                    row.smaller,
                    row.encode.median,
                    row.encode.faster,
                    row.decode.median,
                    row.decode.faster,
                ]);
            }
        }
        rows
    }

    pub(crate) fn text(&self) -> String {
        let table = table(&HEADER, self.table_rows());
        let notes = self.aged_note().into_iter().chain(self.notes());
        let notes: String = notes.map(|note| paragraph(&note)).collect();
        format!("{}.\n\n{table}\n{notes}", self.description)
    }

    pub(crate) fn csv(&self) -> String {
        // A spreadsheet would take such a file name for a formula.
        let source = if self.name.starts_with(['=', '+', '-', '@', '\t', '\r']) {
            csv_field(&format!("./{}", self.name))
        } else {
            csv_field(&self.name)
        };
        let mut csv = CSV_HEADER.to_owned();
        for batch in &self.batches {
            let rounds = batch.times.rounds;
            let was_busy = rounds
                .was_busy()
                .map(|was_busy| was_busy.to_string())
                .unwrap_or_default();
            for CodecResult { name, result } in &batch.times.results {
                csv += &format!("{},{name},", batch.leases);
                match result {
                    Ok(measured) => {
                        csv += &measured.bytes.to_string();
                        for timing in [measured.encode, measured.decode] {
                            for seconds in [timing.min, timing.median, timing.p99] {
                                csv += &format!(",{:.3}", seconds * 1e6);
                            }
                        }
                        csv += &format!(",{},{was_busy},{source},\n", rounds.count);
                    }
                    Err(error) => {
                        csv += &format!(",,,,,,,,,{source},{}\n", csv_field(&error.to_string()));
                    }
                }
            }
        }
        csv
    }

    pub(crate) fn json(&self) -> Value {
        let mut results = Vec::new();
        for batch in &self.batches {
            for CodecResult { name, result } in &batch.times.results {
                let mut json = with_rounds(batch.times.rounds, result_json(name, result));
                json["leases"] = json!(batch.leases);
                results.push(json);
            }
        }
        json!({"batch": self.name, "results": results})
    }
}

/// Quotes a text if RFC 4180 requires it.
fn csv_field(text: &str) -> String {
    if text.contains([',', '"', '\n', '\r']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text.to_owned()
    }
}
