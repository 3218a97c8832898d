//! `leasehold compare`: compares size and speed of the formats on one batch.

mod exchange;
mod formats;
mod generator;
mod page;
mod renewals;
mod results;
mod sketches;
mod steps;
mod subject;
mod ticket;
mod times;

use std::path::PathBuf;

use clap::Args;
use leasehold_compare::codec::CodecTimes;
use leasehold_compare::formats::{FormatVariant, LeaseList, compared_codecs};
use leasehold_compare::overview::Overview;
use leasehold_compare::subject::Subject;
use leasehold_format::codec::Format;
use leasehold_format::codec::breakdown::BatchProfile;
use leasehold_metadata::config::Origin;
use serde_json::json;

use crate::args::given::Given;
use crate::basis::Basis;
use crate::formats::compare::formats::Comparison;
use crate::formats::compare::renewals::RenewalComparison;
use crate::formats::compare::results::Results;
use crate::formats::compare::steps::StepSizes;
use crate::formats::compare::subject::{GENERATOR_FLAGS, SubjectArgs};
use crate::formats::compare::ticket::TICKET;
use crate::formats::compare::times::{print_results, warn_if_busy, with_progress};
use crate::live::progress_bar;
use crate::output::{
    CommandError, StatusLineGuard, counted, print, print_json, print_message, warn,
};
use crate::output_file;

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
/// Each format must first decode its own bytes to the same leases. To measure a format of your own beside them, use
/// the module leasehold::compare of the Rust library.
///
/// The formats are measured in turn, over many rounds. With fewer than 100 rounds, p99 is the slowest round. The
/// command warns you if the machine was too busy for reliable times.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold compare                        25,000 generated leases
  leasehold compare --steps                what each step of the ticket saves
  leasehold compare --leases 1000,25000,1000000 --html growth.html
  leasehold compare mine --html mine.html  the leases in a data directory
  leasehold compare --all                  zstd, deltas and bytes per day
  leasehold compare --leases 100,10000 --workload steady --csv
  leasehold compare --leases 1000,25000 --nodes 12
  leasehold compare --url http://127.0.0.1:7117
  leasehold compare batch.bin --csv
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
    /// Also show each format with zstd, the minimum times, lists of leases, deltas, and the bytes per day. This is
    /// implied by --changed, --lease-interval and --snapshot-every, and without --leases by --model. With --exchange or
    /// --sketches, it shows all cases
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
    #[arg(long, conflicts_with_all = ["file", "data", "url", "workload", "changed", "steps", "max-skew", "leases", "config"],
          conflicts_with_all = GENERATOR_FLAGS, conflicts_with_all = ["model", "lease-interval", "snapshot-every"])]
    sketches: bool,
    /// Print JSON. Without --leases, it includes everything that --all shows, and takes as long
    #[arg(long)]
    json: bool,
    /// Print CSV, with one line for each batch and format. For a single batch, --all adds lines for more formats
    #[arg(long, conflicts_with_all = ["json", "changed", "snapshot-every", "lease-interval"])]
    csv: bool,
    /// Also write a page with charts of the main formats: bars for one batch, or lines for several --leases
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Let --html replace an existing file
    #[arg(long, hide_short_help = true, requires = "html")]
    force: bool,
}

/// The settings on which the bytes per day rest.
const SETTINGS: &[&str] = &["model", "lease-interval", "tick", "snapshot-every"];

const MORE_FLAGS: &str =
    "Use --steps to see where the saving comes from, or --all for more figures.";

impl Compare {
    pub(crate) fn run(self, given: &Given) -> Result<(), CommandError> {
        let lease_counts = self.subject.lease_counts()?;
        self.check_flags(given, &lease_counts)?;
        if self.sketches {
            return sketches::run(self.all, self.json);
        }
        if self.shows_growth(given, &lease_counts) {
            return self.compare_sizes(given, &lease_counts);
        }
        let (subject, basis) = self.subject.load(given, lease_counts.first().copied())?;
        let leases = subject.batch().len();
        if let Some(changed) = self.changed
            && changed > leases
        {
            return Err(CommandError::Usage(format!(
                "--changed {changed} is above the number of leases: give at most {leases}"
            )));
        }
        if self.exchange {
            let has_batch = self.subject.has_workload() || !subject.is_reference();
            return exchange::run(subject.batch(), self.all || has_batch, self.json);
        }
        if self.steps {
            return self.print_steps(&subject);
        }
        let is_given = |name: &&str| given.settings.is_given(name);
        let implies_all = self.json || self.changed.is_some() || SETTINGS.iter().any(is_given);
        self.compare_formats(&subject, &basis, self.all || (implies_all && !self.csv))
    }

    /// The name of the flag that selects another report than the comparison of the formats.
    fn other_report_flag(&self) -> Option<&'static str> {
        first_given(&[
            ("steps", self.steps),
            ("exchange", self.exchange),
            ("sketches", self.sketches),
        ])
    }

    /// The name of a given flag whose report describes only one batch.
    fn single_batch_flag(&self, given: &Given) -> Option<&'static str> {
        self.other_report_flag().or(first_given(&[
            ("all", self.all),
            ("changed", self.changed.is_some()),
            ("lease-interval", is_flag(given, "lease-interval")),
            ("snapshot-every", is_flag(given, "snapshot-every")),
        ]))
    }

    fn shows_growth(&self, given: &Given, lease_counts: &[u32]) -> bool {
        !lease_counts.is_empty() && self.single_batch_flag(given).is_none()
    }

    /// Refuses flags that contradict each other, and warns of those that have no effect.
    fn check_flags(&self, given: &Given, lease_counts: &[u32]) -> Result<(), CommandError> {
        if let Some(report) = self.other_report_flag()
            && let Some(output) = first_given(&[("csv", self.csv), ("html", self.html.is_some())])
        {
            return Err(CommandError::Usage(format!(
                "--{output} cannot be used with --{report}: use --json to save that report"
            )));
        }
        if lease_counts.len() > 1
            && let Some(flag) = self.single_batch_flag(given)
        {
            return Err(CommandError::Usage(format!(
                "--{flag} is for one batch: give --leases only one number"
            )));
        }
        if let Some(file) = &self.html {
            output_file::check(file, self.force, &given.files.except(&["html"]))?;
        }

        // These flags are accepted so that the description of a cluster can be copied from another command.
        for name in ["replicas", "drivers", "max-skew"] {
            if is_flag(given, name) {
                warn(format_args!("--{name} does not change the batch"));
            }
        }
        // The model decides the bytes per day, and whether a cluster with zones also has leases for tables.
        let omits_bytes_per_day = self.csv
            || self.other_report_flag().is_some()
            || self.shows_growth(given, lease_counts);
        if is_flag(given, "model") && omits_bytes_per_day && !given.settings.is_given("zones") {
            warn("--model does not change this report");
        }
        if self.subject.has_unused_credentials()? {
            warn("--token-file and the flags for TLS have no effect without --url");
        }
        Ok(())
    }

    /// Measures one batch after the other, so that only one is in memory.
    fn compare_sizes(&self, given: &Given, lease_counts: &[u32]) -> Result<(), CommandError> {
        let bar = progress_bar("{msg} {wide_bar} {percent:>3} %");
        bar.set_length(100);
        let status_line = StatusLineGuard::new(&bar);
        let mut results = Results::default();
        for (index, &leases) in lease_counts.iter().enumerate() {
            let name = counted(leases.into(), "lease");
            bar.set_position(0);
            bar.set_message(format!("{} of {}: {name}", index + 1, lease_counts.len()));
            // The bar limits its rate of drawing, and the first round of a large batch is seconds away.
            bar.force_draw();
            let (subject, _) = self.subject.load(given, Some(leases))?;
            let batch = subject.batch();
            let on_progress = &mut |done| bar.set_position((done * 100.0) as u64);
            results.add(
                &subject,
                CodecTimes::measure(batch, compared_codecs(batch), on_progress),
            );
        }
        drop(status_line);

        // Each output is made even if the other one fails.
        let written = self.write_page(&results);
        let printed = if self.json {
            print_results(results.json())
        } else if self.csv {
            print(&results.csv())
        } else {
            print(&results.text())
        };
        warn_if_busy(&results.rounds());
        written.and(printed)
    }

    fn compare_formats(
        &self,
        subject: &Subject,
        basis: &Basis,
        shows_all: bool,
    ) -> Result<(), CommandError> {
        let times = measure(subject, shows_all);
        let mut rounds = vec![times.rounds];
        let mut results = Results::default();
        results.add(
            subject,
            if self.all {
                times.clone()
            } else {
                main_formats(&times)
            },
        );

        // Each output is made even if the other one fails.
        let written = self.write_page(&results);
        let printed = if self.csv {
            if let Some(note) = &results.gaps_note {
                print_message(note);
            }
            print(&results.csv())
        } else if shows_all {
            let changed = self.changed.unwrap_or(subject.batch().len().div_ceil(1000));
            let renewals = RenewalComparison::measure(subject.batch(), changed, &basis.scenario);
            rounds.extend(renewals.rounds());
            self.print_all(subject, basis, &times, &renewals)
        } else {
            let overview = overview_text(subject, &times);
            print(&format!("{overview}{MORE_FLAGS}\n{}", subject.gaps_text()))
        };
        warn_if_busy(&rounds);
        written.and(printed)
    }

    fn write_page(&self, results: &Results) -> Result<(), CommandError> {
        match &self.html {
            Some(file) => output_file::write(file, page::to_html(results).as_bytes(), self.force),
            None => Ok(()),
        }
    }

    fn print_steps(&self, subject: &Subject) -> Result<(), CommandError> {
        let sizes = StepSizes::measure(subject)?;
        if self.json {
            let mut json = sizes.json();
            json["batch"] = json!(subject.name());
            json["gaps"] = json!(subject.gaps());
            return print_json(&json);
        }
        let gaps = subject.gaps_text();
        print(&format!("{}\n{}{gaps}", subject.title(), sizes.text()))
    }

    fn print_all(
        &self,
        subject: &Subject,
        basis: &Basis,
        times: &CodecTimes,
        renewals: &RenewalComparison,
    ) -> Result<(), CommandError> {
        let comparison = Comparison::new(subject.batch(), times.clone(), &basis.scenario);
        if self.json {
            let mut json = comparison.json();
            json["batch"] = json!(subject.name());
            json["granted_within_ms"] = json!(BatchProfile::of(subject.batch()).granted_within_ms);
            json["delta"] = renewals.json();
            json["gaps"] = json!(subject.gaps());
            json["is_fitted_to_ticket"] = json!(subject.is_reference());
            json["ticket"] = json!(subject.is_reference().then_some(TICKET));
            return print_results(basis.add_to_json(SETTINGS, json));
        }
        print(&format!(
            "{}{}\n{}\n{}{}",
            basis.to_text(SETTINGS),
            overview_text(subject, times),
            comparison.text(),
            renewals.text(),
            subject.gaps_text()
        ))
    }
}

/// Whether a setting is given on the command line.
fn is_flag(given: &Given, name: &str) -> bool {
    given.settings.origin(name) == Origin::Flag
}

/// The name of the first flag that is given.
fn first_given(flags: &[(&'static str, bool)]) -> Option<&'static str> {
    let (name, _) = flags.iter().find(|(_, is_given)| *is_given)?;
    Some(name)
}

/// Measures the codecs of the default report, or those of `--all`.
fn measure(subject: &Subject, shows_all: bool) -> CodecTimes {
    let batch = subject.batch();
    let mut codecs = Vec::new();
    if shows_all {
        for variant in FormatVariant::all() {
            codecs.push(variant.codec(batch));
        }
        for list in LeaseList::ALL {
            codecs.extend(list.codecs(&Format::COMPARED, batch));
        }
    } else {
        codecs.extend(compared_codecs(batch));
        if subject.is_reference() {
            codecs.extend(LeaseList::Borrowed.codecs(&[Format::Compact], batch));
        }
    }
    with_progress(|on_progress| CodecTimes::measure(batch, codecs, on_progress))
}

/// The results of the formats in the default table.
fn main_formats(times: &CodecTimes) -> CodecTimes {
    let names = FormatVariant::COMPARED.map(FormatVariant::name);
    let mut times = times.clone();
    times.results.retain(|codec| names.contains(&codec.name));
    times
}

/// The default report. For the workload `reference`, it quotes the ticket.
fn overview_text(subject: &Subject, times: &CodecTimes) -> String {
    let overview = Overview::new(subject, main_formats(times));
    if subject.is_reference() {
        overview.text_with(&ticket::text(times))
    } else {
        overview.text()
    }
}
