//! [`Results`]: the measurements of one batch, or of one batch for each point of a sweep. The text,
//! the page, the CSV and the JSON are made from them.

use leasehold_compare::codec::CodecTimes;
use leasehold_compare::overview::Overview;
use leasehold_compare::rounds::Rounds;
use leasehold_compare::subject::Subject;
use leasehold_compare::sweep::Point;
use leasehold_compare::timing::Measurement;
use leasehold_format::codec::{Format, breakdown, naive_size};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_input::listing::ListingSummary;
use leasehold_metadata::catalog::assumed_ages::AssumedAges;

use crate::commands::compare::times::describe_rounds;
use crate::output::{count, counted};

/// The results of one batch, or of batches that differ in the value of one flag.
#[derive(Default)]
pub(super) struct Results {
    /// The name of the workload, file, directory or URL that the batches came from.
    pub name: String,
    pub description: String,
    /// A sentence on the partitions without a lease, if there are any.
    pub gaps_note: Option<String>,
    /// Sentences on how a listing was read, and on the leases whose start is assumed.
    pub listing_notes: Vec<String>,
    pub listing: Option<ListingSummary>,
    /// The measured batches, in ascending order of the value in which they differ.
    pub batches: Vec<MeasuredBatch>,
}

/// The results of one batch.
pub(super) struct MeasuredBatch {
    /// The value of the listed flag for this batch. If no flag has a list, this is the batch's
    /// number of leases.
    pub point: Point,
    pub overview: Overview,
    pub assumed_starts: Option<AssumedAges>,
    /// The checksum of the leases in a sweep.
    pub checksum: Option<String>,
}

impl MeasuredBatch {
    pub(crate) fn describe(&self) -> String {
        self.point.describe(self.overview.leases)
    }
}

impl Results {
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
        self.listing_notes = subject.listing().map_or(Vec::new(), ListingSummary::notes);
        self.listing_notes.extend(subject.ages_note());
        self.batches.push(MeasuredBatch {
            point: point.unwrap_or(Point::Leases(subject.batch().len() as u32)),
            overview: Overview::new(subject, times),
            assumed_starts: subject.assumed_ages(),
            checksum: point.map(|_| subject.checksum()),
        });
    }

    pub(crate) fn rounds(&self) -> Vec<Rounds> {
        let batches = self.batches.iter();
        batches.map(|batch| batch.overview.times.rounds).collect()
    }

    /// Sentences that say what the times are, and why a format is missing.
    pub(crate) fn notes(&self) -> Vec<String> {
        let rounds = describe_rounds(&self.rounds());
        let mut notes = vec![format!(
            "The times are medians of {rounds}, without a store."
        )];
        let of_batches = self.batches.iter().flat_map(|batch| &batch.overview.notes);
        for note in of_batches.chain(&self.gaps_note) {
            if !notes.contains(note) {
                notes.push(note.clone());
            }
        }
        notes
    }

    /// The point of the first batch, if the output needs a column for the points.
    pub(crate) fn extra_column(&self) -> Option<Point> {
        self.batches.first()?.point.unless_leases()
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
                cells.extend(batch.point.unless_leases().map(Point::text));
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
}

/// The figures that `--all` and `--json` show of the formats of one batch.
pub(super) struct Comparison {
    pub leases: usize,
    pub naive_bytes: usize,
    /// Estimated lower limit for the size of this batch.
    pub entropy_bytes: u64,
    /// The oldest variant of `compact` that can store the batch.
    pub compact: Format,
    pub times: CodecTimes,
}

impl Comparison {
    /// Adds the figures of the batch itself to the measured times.
    pub(crate) fn new(batch: &LeaseBatch, times: CodecTimes) -> Self {
        Self {
            leases: batch.len(),
            naive_bytes: naive_size(batch),
            entropy_bytes: breakdown::estimate_size(batch),
            compact: Format::Compact.variant_for(batch),
            times,
        }
    }

    pub(crate) fn per_lease(&self, entry: &Measurement) -> Option<f64> {
        (self.leases > 0).then(|| entry.bytes as f64 / self.leases as f64)
    }
}
