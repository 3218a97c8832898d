//! [`Results`]: the measurements of one batch, or of one batch for each point of a sweep, as
//! text, CSV and JSON.

use leasehold_compare::codec::{CodecResult, CodecTimes};
use leasehold_compare::overview::Overview;
use leasehold_compare::rounds::Rounds;
use leasehold_compare::subject::Subject;
use leasehold_compare::sweep::Point;
use leasehold_input::listing::ListingSummary;
use leasehold_metadata::catalog::assumed_ages::AssumedAges;
use serde_json::{Value, json};

use crate::commands::compare::best::describe_best;
use crate::commands::compare::times::{
    describe_rounds, measurements, percentiles_text, result_json, with_rounds,
};
use crate::output::{count, counted, paragraph};

const CSV_HEADER: &str = "leases,format,bytes,encode_min_us,encode_median_us,encode_p99_us,\
    decode_min_us,decode_median_us,decode_p99_us,rounds,machine_was_busy,batch,error\n";

/// The results of one batch, or of batches that differ in the value of one flag.
#[derive(Default)]
pub(super) struct Results {
    /// The name of the workload, file, directory or URL that the batches came from.
    name: String,
    pub description: String,
    /// A sentence on the partitions without a lease, if there are any.
    pub gaps_note: Option<String>,
    /// Sentences on how a listing was read, and on the leases whose start is assumed.
    pub listing_notes: Vec<String>,
    listing: Option<ListingSummary>,
    /// The measured batches, in ascending order of the value in which they differ.
    pub batches: Vec<MeasuredBatch>,
}

/// The results of one batch.
pub(super) struct MeasuredBatch {
    /// The value of the listed flag for this batch. If no flag has a list, this is the batch's
    /// number of leases.
    pub point: Point,
    pub overview: Overview,
    assumed_starts: Option<AssumedAges>,
    /// The checksum of the leases in a sweep.
    checksum: Option<String>,
}

impl MeasuredBatch {
    pub(crate) fn describe(&self) -> String {
        self.point.describe(self.overview.leases)
    }

    /// The value that distinguishes this batch, if the output needs an extra column for it. `None`
    /// for a number of leases, which always has a column.
    fn extra_column(&self) -> Option<Point> {
        Some(self.point).filter(|point| !matches!(point, Point::Leases(_)))
    }
}

impl Results {
    /// The sentences that name the best formats.
    pub(crate) fn describe_best(&self) -> Vec<String> {
        let batches = self
            .batches
            .iter()
            .map(|batch| (batch.point, &batch.overview));
        describe_best(&batches.collect::<Vec<_>>())
    }

    pub(crate) fn add(&mut self, subject: &Subject, point: Option<Point>, times: CodecTimes) {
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
        self.listing = subject.listing().cloned();
        self.listing_notes = subject
            .listing()
            .map(ListingSummary::notes)
            .unwrap_or_default();
        self.listing_notes.extend(subject.ages_note());
        self.batches.push(MeasuredBatch {
            point: point.unwrap_or(Point::Leases(subject.batch().len() as u32)),
            overview: Overview::new(subject, times),
            assumed_starts: subject.assumed_ages(),
            checksum: point.map(|_| subject.checksum()),
        });
    }

    pub(crate) fn rounds(&self) -> Vec<Rounds> {
        self.batches
            .iter()
            .map(|batch| batch.overview.times.rounds)
            .collect()
    }

    /// Sentences that say what the times are, and why a format is missing.
    pub(crate) fn notes(&self) -> Vec<String> {
        let mut notes = vec![format!(
            "The times are medians of {}, without a store.",
            describe_rounds(&self.rounds())
        )];
        for note in self
            .batches
            .iter()
            .flat_map(|batch| &batch.overview.notes)
            .chain(&self.gaps_note)
        {
            if !notes.contains(note) {
                notes.push(note.clone());
            }
        }
        notes
    }

    fn extra_column(&self) -> Option<Point> {
        self.batches.first()?.extra_column()
    }

    /// The names of the columns of [`table_rows`](Self::table_rows).
    pub(crate) fn table_header(&self) -> Vec<&'static str> {
        let mut header = vec!["format"];
        header.extend(self.extra_column().map(Point::title));
        header.push("leases");
        for figure in ["bytes", "encode", "decode"] {
            header.extend([figure, "vs. naive"]);
        }
        header
    }

    /// The cells of one table for all batches. An empty row separates the batches.
    pub(crate) fn table_rows(&self) -> Vec<Vec<String>> {
        let mut rows = Vec::new();
        for batch in &self.batches {
            if !rows.is_empty() {
                rows.push(Vec::new());
            }
            for row in batch.overview.rows.iter().cloned() {
                let mut cells = vec![row.name];
                cells.extend(batch.extra_column().map(Point::text));
                cells.extend([
                    count(batch.overview.leases as u64),
                    row.bytes,
                    row.size_ratio,
                    row.encode.median,
                    row.encode.ratio,
                    row.decode.median,
                    row.decode.ratio,
                ]);
                rows.push(cells);
            }
        }
        rows
    }

    /// The text report. Each batch gets its own table, because one table with an extra column to
    /// tell the batches apart would not fit into 80 columns.
    /// `rounds` is the value of `--rounds`.
    pub(crate) fn text(&self, rounds: Option<u32>) -> String {
        let mut text = format!("{}.\n\n", self.description);
        for batch in &self.batches {
            let overview = &batch.overview;
            let percentiles = percentiles_text(rounds, "format", &measurements(&overview.times));
            text += &format!("{}:\n{}{percentiles}\n", batch.describe(), overview.table());
        }
        let notes = self.listing_notes.iter().cloned().chain(self.notes());
        for sentence in notes.chain(self.describe_best()) {
            text += &paragraph(&sentence);
        }
        text
    }

    pub(crate) fn csv(&self) -> String {
        // A spreadsheet would take such a file name for a formula.
        let source = if self.name.starts_with(['=', '+', '-', '@', '\t', '\r']) {
            csv_field(&format!("./{}", self.name))
        } else {
            csv_field(&self.name)
        };
        let mut csv = match self.extra_column() {
            Some(point) => format!("{},{CSV_HEADER}", point.field()),
            None => CSV_HEADER.to_owned(),
        };
        for batch in &self.batches {
            let rounds = batch.overview.times.rounds;
            let was_busy = rounds
                .was_busy()
                .map(|was_busy| was_busy.to_string())
                .unwrap_or_default();
            for CodecResult { name, result } in &batch.overview.times.results {
                if let Some(point) = batch.extra_column() {
                    csv += &format!("{},", point.number());
                }
                csv += &format!("{},{name},", batch.overview.leases);
                match result {
                    Ok(measured) => {
                        csv += &measured.bytes.to_string();
                        for timing in [measured.encode, measured.decode] {
                            for seconds in [Some(timing.min), Some(timing.median), timing.p99] {
                                csv.push(',');
                                if let Some(seconds) = seconds {
                                    csv += &format!("{:.3}", seconds * 1e6);
                                }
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
            for CodecResult { name, result } in &batch.overview.times.results {
                let mut json = with_rounds(batch.overview.times.rounds, result_json(name, result));
                json["leases"] = json!(batch.overview.leases);
                json["leases_checksum"] = json!(batch.checksum);
                if let Some(point) = batch.extra_column() {
                    json[point.field()] = json!(point.number());
                }
                if let Some(assumed) = &batch.assumed_starts {
                    json["assumed_starts"] = json!(assumed);
                }
                results.push(json);
            }
        }
        json!({"batch": self.name, "description": self.description, "listing": self.listing, "results": results})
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
