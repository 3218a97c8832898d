//! `leasehold compare`: compares size and speed of the formats on one batch.

mod exchange;
mod formats;
mod gaps;
mod growth;
mod overview;
mod ratios;
mod renewals;
mod sketches;
mod steps;
mod subject;
mod times;

use clap::Args;
use leasehold_compare::formats::FormatVariant;
use serde_json::json;

use crate::args::given::Given;
use crate::basis::Basis;
use crate::formats::compare::formats::Comparison;
use crate::formats::compare::gaps::describe_gaps;
use crate::formats::compare::growth::GrowthArgs;
use crate::formats::compare::overview::TICKET;
use crate::formats::compare::renewals::RenewalComparison;
use crate::formats::compare::steps::StepSizes;
use crate::formats::compare::subject::{GENERATOR_FLAGS, Subject, SubjectArgs};
use crate::formats::compare::times::{print_results, warn_if_busy};
use crate::output::{CommandError, print, print_json};

/// Benchmark size and speed of the formats (alias: bench)
///
/// The command encodes and decodes one batch of leases in each format. It uses no store, so the times are those of
/// the codecs alone.
///
/// Without arguments, it generates the workload reference, and also quotes the times from Apache Ignite's ticket
/// IGNITE-23496. That ticket gives counts and two sizes, but no leases. We chose the shape and the seed of reference
/// so that it has these two sizes, so the match is no evidence that the formats are right.
///
/// You can instead measure a file, a named workload, or the latest batch of a cluster. If you give a size such as
/// --tables, the command generates a batch like that of `leasehold run`: the tables were created one after the
/// other, and the leases of a table start together. --replicas, --drivers and --max-skew do not change the batch.
///
/// A CSV file needs the columns table,partition,holder,start,expiration, and may have a header. Tables and holders
/// can be names or numbers. Write a time as 2026-03-20T09:30:00Z, or as seconds or milliseconds since 1970. A lease
/// whose expiration is empty or NULL gets the common expiration of the batch. If the partition numbers have gaps,
/// the partitions of each table are renumbered from 0. Commas, semicolons, tabs or | can separate the fields. With a
/// header, further columns are ignored.
///
/// In the report, compact means the oldest variant of that format that can store the batch, and +zstd means that
/// the bytes are also compressed with zstd at level 1. The columns "smaller" and "faster" compare the size and the
/// median time with naive, so a figure below 1× is worse than naive.
///
/// The formats are measured in turn, over many rounds. With fewer than 100 rounds, p99 is the slowest round. The
/// command warns you if the machine was too busy for reliable times.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold compare                        25,000 generated leases
  leasehold compare --steps                what each step of the ticket saves
  leasehold compare --leases 1000,25000,1000000 --html growth.html
  leasehold compare --data mine            the leases of a cluster
  leasehold compare --all                  zstd, deltas and bytes per day
  leasehold compare --leases 100,10000 --workload steady --csv
  leasehold compare --url http://127.0.0.1:7117
  leasehold compare batch.bin
  leasehold compare leases.csv --steps
  leasehold compare --exchange
  leasehold compare --sketches
  leasehold compare --workload pauses
  leasehold compare --workload steady --changed 250 --snapshot-every 32
  leasehold compare --tables 200 --partitions 64 --nodes 12 --age 30d --churn 2
  leasehold compare --lease-interval 20s   longer leases are renewed less often")]
pub(crate) struct Compare {
    #[command(flatten)]
    subject: SubjectArgs,
    /// Show what each step from naive to compact saves, and what it costs to leave it out
    #[arg(long, conflicts_with_all = ["all", "exchange", "changed", "snapshot-every", "lease-interval"])]
    steps: bool,
    /// Also show each format with zstd, the minimum times, deltas, and the bytes per day. This is implied by
    /// --changed, --lease-interval, --model and --snapshot-every. With --exchange or --sketches, it shows all cases
    #[arg(long)]
    all: bool,
    /// Number of leases that are newly granted in each renewal, for the measurement of deltas [default: 0.1 % of
    /// the leases]
    #[arg(long, hide_short_help = true, value_name = "N")]
    changed: Option<usize>,
    /// Measure the exchange, the protocol between drivers and nodes, in each version and compression. The data are
    /// generated client requests. With --all or a given batch, leases are measured too
    #[arg(long, conflicts_with_all = ["sketches", "snapshot-every", "changed", "lease-interval"])]
    exchange: bool,
    /// Measure the two encodings of key statistics: the binary one (octet) and JSON
    #[arg(long, conflicts_with_all = ["file", "data", "url", "workload", "changed", "steps", "max-skew"],
          conflicts_with_all = GENERATOR_FLAGS, conflicts_with_all = ["model", "lease-interval", "snapshot-every"])]
    sketches: bool,
    /// Print JSON, which includes everything that --all shows
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    growth: GrowthArgs,
}

/// The settings on which the bytes per day rest.
const SETTINGS: &[&str] = &["model", "lease-interval", "tick", "snapshot-every"];

const MORE_FLAGS: &str =
    "Use --steps to see where the saving comes from, or --all for more figures.";

impl Compare {
    pub(crate) fn run(self, given: &Given) -> Result<(), CommandError> {
        if self.growth.is_requested() {
            return self
                .growth
                .run(self.subject.workload(), self.json, &given.files);
        }
        if self.sketches {
            return sketches::run(self.all, self.json);
        }
        let (subject, basis) = self.subject.load(given)?;
        if self.exchange {
            return exchange::run(&subject.batch, self.all || !subject.is_reference, self.json);
        }
        if self.steps {
            return self.print_steps(&subject);
        }
        if self.json {
            return self.print_json(&subject, &basis);
        }
        let is_given = |name: &&str| given.settings.is_given(name);
        let shows_all = self.all || self.changed.is_some() || SETTINGS.iter().any(is_given);
        if shows_all {
            return self.print_all(&subject, &basis);
        }
        let comparison =
            Comparison::measure(&subject, FormatVariant::COMPARED.into(), &basis.scenario);
        let overview = overview::text(&subject, &comparison);
        print(&format!("{overview}{MORE_FLAGS}\n{}", gaps_text(&subject)))?;
        warn_if_busy(comparison.rounds);
        Ok(())
    }

    fn print_steps(&self, subject: &Subject) -> Result<(), CommandError> {
        let sizes = StepSizes::measure(subject)?;
        if self.json {
            let mut json = sizes.json();
            json["batch"] = json!(subject.name);
            json["gaps"] = json!(subject.gaps);
            return print_json(&json);
        }
        let gaps = gaps_text(subject);
        print(&format!("{}\n{}{gaps}", subject.title(), sizes.text()))
    }

    fn print_json(&self, subject: &Subject, basis: &Basis) -> Result<(), CommandError> {
        let (comparison, renewals) = self.measure_all(subject, basis);
        let mut json = comparison.json();
        json["batch"] = json!(subject.name);
        json["granted_within_ms"] = json!(subject.granted_within_ms());
        json["delta"] = renewals.json();
        json["gaps"] = json!(subject.gaps);
        json["is_fitted_to_ticket"] = json!(subject.is_reference);
        json["ticket"] = json!(subject.is_reference.then_some(TICKET));
        print_results(basis.add_to_json(SETTINGS, json))?;
        warn_if_busy(comparison.rounds);
        Ok(())
    }

    fn print_all(&self, subject: &Subject, basis: &Basis) -> Result<(), CommandError> {
        let (comparison, renewals) = self.measure_all(subject, basis);
        print(&format!(
            "{}{}\n{}\n{}{}",
            basis.to_text(SETTINGS),
            overview::text(subject, &comparison),
            comparison.text(),
            renewals.text(),
            gaps_text(subject)
        ))?;
        warn_if_busy(comparison.rounds);
        Ok(())
    }

    fn measure_all(&self, subject: &Subject, basis: &Basis) -> (Comparison, RenewalComparison) {
        let changed = self.changed.unwrap_or(subject.batch.len().div_ceil(1000));
        (
            Comparison::measure(subject, FormatVariant::all(), &basis.scenario),
            RenewalComparison::measure(&subject.batch, changed, &basis.scenario),
        )
    }
}

/// Empty for a batch without gaps.
fn gaps_text(subject: &Subject) -> String {
    subject.gaps.as_ref().map(describe_gaps).unwrap_or_default()
}
