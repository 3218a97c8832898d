//! The output of `leasehold compare --json`. Users save it as a baseline, which
//! `compare/baseline/saved.rs` reads.

use std::time::SystemTime;

use leasehold_compare::baseline::difference::Figure;
use leasehold_compare::baseline::differences::Differences;
use leasehold_compare::baseline::entry::{Conditions, processor};
use leasehold_compare::codec::{CodecErrorKind, CodecResult};
use leasehold_compare::exchange::{ExchangeTimes, REQUESTS};
use leasehold_compare::formats::{FormatVariant, LeaseList};
use leasehold_compare::gaps::Gaps;
use leasehold_compare::renewals::{DeltaSeries, RenewalComparison};
use leasehold_compare::sketches::Entry;
use leasehold_compare::steps::StepSizes;
use leasehold_compare::subject::{AgedSizes, Subject};
use leasehold_compare::sweep::Point;
use leasehold_compare::timing::{Measurement, Timing};
use leasehold_exchange::compression::CompressionLevel;
use leasehold_exchange::packet::Version;
use leasehold_format::codec::Format;
use leasehold_format::codec::breakdown::BatchProfile;
use leasehold_input::listing::ListingSummary;
use leasehold_metadata::catalog::assumed_ages::AssumedAges;
use leasehold_metadata::reports::gate::Verdict;
use serde::Serialize;

use crate::build_info;
use crate::commands::compare::results::{Comparison, Results};
use crate::commands::compare::ticket::{TICKET, TicketResult};
use crate::output::{CommandError, print_json};

/// A report with times. It says which program has measured them, when and where.
#[derive(Serialize)]
struct Report<'a, T> {
    version: &'static str,
    commit: &'static str,
    date: String,
    processor: String,
    #[serde(flatten)]
    results: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    baseline: Option<Baseline<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    gate: Option<Verdict>,
}

/// Prints measured times, with their differences from the baseline if there is one.
#[allow(clippy::disallowed_methods, reason = "the date of a measurement")]
pub(super) fn print_times(
    results: impl Serialize,
    differences: Option<&Differences>,
) -> Result<(), CommandError> {
    print_json(&Report {
        version: env!("CARGO_PKG_VERSION"),
        commit: build_info::commit(),
        date: humantime::format_rfc3339_seconds(SystemTime::now()).to_string(),
        processor: processor(),
        results,
        baseline: differences.map(Baseline::of),
        gate: differences.and_then(Differences::verdict),
    })
}

/// A time in microseconds.
#[derive(Serialize)]
struct Micros {
    min: f64,
    median: f64,
    p99: Option<f64>,
}

impl From<Timing> for Micros {
    fn from(timing: Timing) -> Self {
        Self {
            min: timing.min * 1e6,
            median: timing.median * 1e6,
            p99: timing.p99.map(|seconds| seconds * 1e6),
        }
    }
}

/// The figures of a format, or why it has none.
#[derive(Serialize)]
#[serde(untagged)]
enum FormatResult {
    Measured {
        format: String,
        bytes: usize,
        encode_us: Micros,
        decode_us: Micros,
    },
    Failed {
        format: String,
        error: String,
    },
}

impl FormatResult {
    fn new(format: String, result: &Result<Measurement, CodecErrorKind>) -> Self {
        match result {
            Ok(measured) => Self::Measured {
                format,
                bytes: measured.bytes,
                encode_us: measured.encode.into(),
                decode_us: measured.decode.into(),
            },
            Err(error) => Self::Failed {
                format,
                error: error.to_string(),
            },
        }
    }
}

/// Where a single batch comes from, and what was assumed about it.
#[derive(Serialize)]
struct Origin<'a> {
    batch: &'a str,
    gaps: Option<&'a Gaps>,
    assumed_starts: Option<AssumedAges>,
    listing: Option<&'a ListingSummary>,
}

impl<'a> Origin<'a> {
    fn of(subject: &'a Subject) -> Self {
        Self {
            batch: subject.name(),
            gaps: subject.gaps(),
            assumed_starts: subject.assumed_ages(),
            listing: subject.listing(),
        }
    }
}

/// The report of a single batch.
#[derive(Serialize)]
pub(super) struct Batch<'a> {
    #[serde(flatten)]
    origin: Origin<'a>,
    description: &'a str,
    leases_checksum: String,
    granted_within_ms: u64,
    #[serde(flatten)]
    formats: Formats,
    delta: Deltas,
    after_a_month: Option<AgedSizes>,
    is_fitted_to_ticket: bool,
    ticket: Option<[TicketResult; 2]>,
}

impl<'a> Batch<'a> {
    pub(super) fn new(
        subject: &'a Subject,
        comparison: &Comparison,
        renewals: &RenewalComparison,
    ) -> Self {
        Self {
            origin: Origin::of(subject),
            description: subject.description(),
            leases_checksum: subject.checksum(),
            granted_within_ms: BatchProfile::of(subject.batch()).granted_within_ms,
            formats: Formats::of(comparison),
            delta: Deltas::of(renewals),
            after_a_month: subject.aged(),
            is_fitted_to_ticket: subject.is_reference(),
            ticket: subject.is_reference().then_some(TICKET),
        }
    }
}

#[derive(Serialize)]
pub(super) struct Formats {
    leases: usize,
    naive_bytes: usize,
    entropy_bytes: u64,
    #[serde(flatten)]
    conditions: Conditions,
    copy_of_rows_us: Micros,
    formats: Vec<VariantResult>,
    lease_lists: Vec<ListResult>,
}

#[derive(Serialize)]
struct VariantResult {
    #[serde(flatten)]
    result: FormatResult,
    /// The variant that `compact` stands for. The other formats lack this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    variant: Option<&'static str>,
    #[serde(flatten)]
    ratios: Option<Ratios>,
}

#[derive(Serialize)]
struct Ratios {
    bytes_per_lease: Option<f64>,
    ratio_to_naive: f64,
}

#[derive(Serialize)]
struct ListResult {
    #[serde(flatten)]
    result: FormatResult,
    names: &'static str,
}

impl Formats {
    pub(super) fn of(comparison: &Comparison) -> Self {
        let times = &comparison.times;
        let formats = FormatVariant::all().into_iter().filter_map(|variant| {
            let result = times.result_of(&variant.name())?;
            Some(VariantResult {
                result: FormatResult::new(variant.name(), result),
                variant: (variant.format == Format::Compact).then(|| comparison.compact.name()),
                ratios: result.as_ref().ok().map(|measured| Ratios {
                    bytes_per_lease: comparison.per_lease(measured),
                    ratio_to_naive: measured.bytes as f64 / comparison.naive_bytes as f64,
                }),
            })
        });
        let mut lease_lists = Vec::new();
        for list in LeaseList::ALL {
            for format in Format::COMPARED {
                if let Some(result) = times.result_of(&list.codec_name(format)) {
                    lease_lists.push(ListResult {
                        result: FormatResult::new(format.name().to_owned(), result),
                        names: list.name(),
                    });
                }
            }
        }
        Self {
            leases: comparison.leases,
            naive_bytes: comparison.naive_bytes,
            entropy_bytes: comparison.entropy_bytes,
            conditions: Conditions::of(times.rounds),
            copy_of_rows_us: times.copy.into(),
            formats: formats.collect(),
            lease_lists,
        }
    }
}

#[derive(Serialize)]
#[serde(untagged)]
enum Deltas {
    Measured {
        snapshot_format: &'static str,
        snapshot_every: u32,
        renewals: Vec<Series>,
    },
    Failed {
        error: String,
    },
}

#[derive(Serialize)]
struct Series {
    changed: usize,
    snapshot_bytes: usize,
    mean_delta_bytes: f64,
    mean_renewal_bytes: f64,
    make_us: Micros,
    apply_us: Micros,
    #[serde(flatten)]
    conditions: Conditions,
}

impl Deltas {
    fn of(renewals: &RenewalComparison) -> Self {
        let figures = |series: &DeltaSeries| Series {
            changed: series.changed,
            snapshot_bytes: series.snapshot_bytes,
            mean_delta_bytes: series.mean_delta_bytes,
            mean_renewal_bytes: series.mean_renewal_bytes,
            make_us: series.make.into(),
            apply_us: series.apply.into(),
            conditions: Conditions::of(series.rounds),
        };
        match &renewals.series {
            Ok(series) => Self::Measured {
                snapshot_format: Format::Columnar.name(),
                snapshot_every: renewals.snapshot_every,
                renewals: series.iter().map(figures).collect(),
            },
            Err(error) => Self::Failed {
                error: error.to_string(),
            },
        }
    }
}

/// The report of `--leases`, or of a flag with a list.
#[derive(Serialize)]
pub(super) struct Sweep<'a> {
    batch: &'a str,
    description: &'a str,
    listing: Option<&'a ListingSummary>,
    results: Vec<SweepResult<'a>>,
}

#[derive(Serialize)]
struct SweepResult<'a> {
    #[serde(flatten)]
    point: Option<Point>,
    leases: usize,
    leases_checksum: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    assumed_starts: Option<AssumedAges>,
    #[serde(flatten)]
    result: FormatResult,
    #[serde(flatten)]
    conditions: Conditions,
}

impl<'a> Sweep<'a> {
    pub(super) fn of(sweep: &'a Results) -> Self {
        let mut results = Vec::new();
        for batch in &sweep.batches {
            for CodecResult { name, result } in &batch.overview.times.results {
                results.push(SweepResult {
                    point: batch.point.unless_leases(),
                    leases: batch.overview.leases,
                    leases_checksum: batch.checksum.as_deref(),
                    assumed_starts: batch.assumed_starts,
                    result: FormatResult::new(name.clone(), result),
                    conditions: Conditions::of(batch.overview.times.rounds),
                });
            }
        }
        Self {
            batch: &sweep.name,
            description: &sweep.description,
            listing: sweep.listing.as_ref(),
            results,
        }
    }
}

#[derive(Serialize)]
struct Baseline<'a> {
    file: &'a str,
    version: &'a str,
    date: &'a str,
    processor: &'a str,
    differences: Vec<Difference<'a>>,
}

#[derive(Serialize)]
struct Difference<'a> {
    #[serde(flatten)]
    point: Option<Point>,
    leases: usize,
    format: &'a str,
    figure: Figure,
    baseline: f64,
    value: f64,
    change_percent: Option<f64>,
    noise_percent: Option<f64>,
    is_real: bool,
    exceeds_threshold: bool,
}

impl<'a> Baseline<'a> {
    fn of(differences: &'a Differences) -> Self {
        let mut rows = Vec::new();
        for batch in &differences.batches {
            rows.extend(batch.rows.iter().map(|row| Difference {
                point: batch.point.and_then(Point::unless_leases),
                leases: batch.leases,
                format: &row.format,
                figure: row.figure,
                baseline: row.baseline,
                value: row.value,
                change_percent: row.percent(row.value - row.baseline),
                noise_percent: row.percent(row.noise),
                is_real: row.is_real(),
                exceeds_threshold: differences.exceeds_limit(row),
            }));
        }
        let saved = &differences.baseline;
        Self {
            file: &saved.file,
            version: &saved.version,
            date: &saved.date,
            processor: &saved.processor,
            differences: rows,
        }
    }
}

/// The report of `--steps`.
#[derive(Serialize)]
pub(super) struct Steps<'a> {
    #[serde(flatten)]
    origin: Origin<'a>,
    leases: usize,
    naive_bytes: usize,
    steps: Vec<Step>,
    compact_bytes: usize,
    compact_variant: &'static str,
    columnar_bytes: usize,
    delta_bytes: Option<usize>,
}

#[derive(Serialize)]
struct Step {
    number: Option<u32>,
    step: &'static str,
    bytes: usize,
    saved_bytes: i64,
    bytes_without: usize,
}

impl<'a> Steps<'a> {
    pub(super) fn new(subject: &'a Subject, sizes: &StepSizes) -> Self {
        let steps = sizes.steps.iter().map(|size| Step {
            number: size.step.number(),
            step: size.step.name(),
            bytes: size.after,
            saved_bytes: size.saved(),
            bytes_without: size.without,
        });
        Self {
            origin: Origin::of(subject),
            leases: sizes.leases,
            naive_bytes: sizes.naive,
            steps: steps.collect(),
            compact_bytes: sizes.compact(),
            compact_variant: sizes.variant.name(),
            columnar_bytes: sizes.columnar,
            delta_bytes: sizes.delta,
        }
    }
}

/// The report of `--exchange`.
#[derive(Serialize)]
pub(super) struct Exchange {
    leases: Traffic,
    requests: Traffic,
}

#[derive(Serialize)]
struct Traffic {
    rows: usize,
    #[serde(flatten)]
    conditions: Conditions,
    encodings: Vec<Encoding>,
}

#[derive(Serialize)]
struct Encoding {
    version: Version,
    compression: CompressionLevel,
    locality: &'static str,
    raw_bytes: u64,
    wire_bytes: usize,
    encode_us: Micros,
    decode_us: Micros,
}

impl Exchange {
    pub(super) fn new(
        lease_count: usize,
        leases: &ExchangeTimes,
        requests: &ExchangeTimes,
    ) -> Self {
        let traffic = |rows, times: &ExchangeTimes| {
            let encodings = times.entries.iter().map(|entry| Encoding {
                version: entry.encoding.version,
                compression: entry.encoding.level,
                locality: entry.encoding.locality.name(),
                raw_bytes: entry.raw_bytes,
                wire_bytes: entry.measured.bytes,
                encode_us: entry.measured.encode.into(),
                decode_us: entry.measured.decode.into(),
            });
            Traffic {
                rows,
                conditions: Conditions::of(times.rounds),
                encodings: encodings.collect(),
            }
        };
        Self {
            leases: traffic(lease_count, leases),
            requests: traffic(REQUESTS, requests),
        }
    }
}

/// The report of `--sketches`.
#[derive(Serialize)]
pub(super) struct Sketches {
    sketches: Vec<Sketch>,
}

#[derive(Serialize)]
struct Sketch {
    statistics: &'static str,
    tables: usize,
    keys: usize,
    encoding: &'static str,
    bytes: usize,
    ratio_to_json: f64,
    encode_us: Micros,
    decode_us: Micros,
    #[serde(flatten)]
    conditions: Conditions,
}

impl Sketches {
    pub(super) fn of(entries: &[Entry]) -> Self {
        let sketches = entries.iter().map(|entry| Sketch {
            statistics: entry.sample.kind(),
            tables: entry.sample.tables,
            keys: entry.sample.keys,
            encoding: entry.encoding,
            bytes: entry.measured.bytes,
            ratio_to_json: entry.ratio_to_json,
            encode_us: entry.measured.encode.into(),
            decode_us: entry.measured.decode.into(),
            conditions: Conditions::of(entry.rounds),
        });
        Self {
            sketches: sketches.collect(),
        }
    }
}
