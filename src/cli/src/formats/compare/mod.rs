//! `leasehold compare`: compares size and speed of the formats on one batch.
//!
//! The batch is called the *subject* (see `subject.rs`). If a flag such as `--leases` has a list of
//! values, the command measures a batch for each value. Such a series is a *sweep*, and each of its
//! values is a *point*.
//!
//! The crate `leasehold-compare` does the measuring. This module chooses the report from the flags,
//! and its submodules format the results.

mod exchange;
mod formats;
mod generator;
mod page;
mod renewals;
mod results;
mod sketches;
mod steps;
mod subject;
mod sweep;
mod ticket;
mod times;
mod unused;

use std::path::PathBuf;

use clap::{Args, Command};
use leasehold_compare::codec::CodecTimes;
use leasehold_compare::formats::{FormatVariant, LeaseList, compared_codecs};
use leasehold_compare::overview::{COMPACT_V2_NOTE, Overview};
use leasehold_compare::subject::Subject;
use leasehold_format::codec::Format;
use leasehold_format::codec::breakdown::BatchProfile;
use leasehold_scenario::keys;
use serde_json::json;

use crate::args::user_settings::UserSettings;
use crate::basis::Basis;
use crate::formats::compare::formats::Comparison;
use crate::formats::compare::renewals::RenewalComparison;
use crate::formats::compare::results::Results;
use crate::formats::compare::steps::StepSizes;
use crate::formats::compare::subject::{SHAPE_SETTINGS, SubjectArgs};
use crate::formats::compare::sweep::Point;
use crate::formats::compare::ticket::TICKET;
use crate::formats::compare::times::{print_results, print_warnings, with_progress};
use crate::formats::compare::unused::Unused;
use crate::input::check_doubt;
use crate::live::progress_bar;
use crate::output::{CommandError, StatusLineGuard, print, print_json, print_message, warn};
use crate::output_file;

/// Benchmark size and speed of the formats (alias: bench)
///
/// The command encodes and decodes one batch of leases in each format, without a store. The
/// ratios compare the size and the median time with naive.
///
/// The default batch is the generated workload reference, which we fitted to the two sizes in
/// Apache Ignite's ticket IGNITE-23496. Flags such as --nodes and --age vary a generated workload.
/// The defaults below are those of reference. One of --leases, --nodes, --partitions and --age can
/// have a list of values, and each value gives a batch.
///
/// A CSV file needs the columns table,partition,holder, and can have start and expiration. Write a
/// time as 2026-03-20T09:30:00Z, or as seconds or milliseconds since 1970. Leases without a start
/// get their age from --age. docs/BENCHMARKS.md has the details, and explains how the times are
/// measured.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold compare                        25,000 generated leases
  leasehold compare --steps                what each step of the ticket saves
  leasehold compare --leases 1000,25000,1000000 --html growth.html
  leasehold compare --nodes 12 --age 30d   more nodes, and older leases
  leasehold compare --age 5s,1h,30d        how the size grows with the age
  leasehold compare leases.csv --all       your own leases, with bytes per day")]
pub(crate) struct Compare {
    #[command(flatten)]
    subject: SubjectArgs,
    /// Show what each step from naive to compact saves
    #[arg(long, conflicts_with_all = ["all", "exchange"])]
    steps: bool,
    /// Also show more formats, deltas and the bytes per day. With --exchange or --sketches, show
    /// all cases
    #[arg(long)]
    all: bool,
    /// With --all, the number of new leases in each delta [default: 0.1 % of the leases]
    #[arg(long, hide_short_help = true, value_name = "N")]
    changed: Option<usize>,
    /// Measure the protocol between drivers and nodes
    #[arg(long, conflicts_with = "sketches")]
    exchange: bool,
    /// Measure the two encodings of key statistics
    #[arg(long, conflicts_with_all = ["file", "data", "url", "workload", "steps", "leases"])]
    sketches: bool,
    /// Print JSON. Without --leases or a list, it includes everything that --all shows
    #[arg(long)]
    json: bool,
    /// Print CSV, with one line for each batch and format
    #[arg(long, conflicts_with = "json")]
    csv: bool,
    /// Also write a page with charts
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Let --html replace an existing file
    #[arg(long, hide_short_help = true, requires = "html")]
    force: bool,
    /// Also accept a batch of Ignite that lacks its distribution zones or leaves a holder open.
    /// The leases can then be wrong
    #[arg(long, hide_short_help = true, requires = "file")]
    lenient: bool,
}

/// The settings that the estimate of the bytes per day depends on. The report of `--all` lists
/// them.
const SETTINGS: &[&str] = &["model", "lease-interval", "tick", "snapshot-every"];

/// These settings give the number of heartbeats, which are a part of the bytes per day.
const HEARTBEAT_SETTINGS: &[&str] = &["drivers", "heartbeat"];

const MORE_FLAGS: &str =
    "Use --steps to see where the saving comes from, or --all for more figures.";

/// Replaces the help of the settings with what they mean for this command.
pub(crate) fn describe_settings(command: Command) -> Command {
    if command.get_name() != "compare" {
        return command;
    }
    command.mut_args(|flag| {
        let text = match flag.get_id().as_str() {
            "config" => "TOML file whose keys have the names of the flags",
            "tables" => "Number of tables, unless --leases sets it",
            "zones" => "Number of distribution zones",
            "nodes" => "Number of nodes. A list gives a batch for each number",
            "partitions" => "Partitions per table. A list gives a batch for each number",
            "model" => "With --all or --zones, the rules of the driver: leasehold or ignite-3",
            "drivers" => "With --all, the number of placement drivers",
            "lease-interval" => "With --all, the lifetime of a lease",
            "snapshot-every" => "With --all, store a snapshot instead of every Kth delta",
            _ => return flag,
        };
        let help = flag.get_help().map(ToString::to_string).unwrap_or_default();
        let (_, default) = help.split_at(help.find(" [default: ").unwrap_or(help.len()));
        let flag = flag.help(format!("{text}{default}"));
        if flag.get_value_delimiter().is_some() {
            flag.value_name("N,…")
        } else {
            flag
        }
    })
}

impl Compare {
    pub(crate) fn run(mut self, given: &UserSettings) -> Result<(), CommandError> {
        let mut unused = Unused::new(given);
        self.remove_unused(given, &mut unused)?;
        let points = self.subject.points(given)?;
        self.check_flags(given, &points)?;
        let given = &unused.warn();
        if self.subject.has_unused_credentials()? {
            warn("--token-file and the flags for TLS have no effect without --url");
        }
        let shows_all = self.all || self.json;
        if self.sketches {
            return sketches::run(self.all, self.json);
        }
        if self.exchange && !shows_all {
            return exchange::run_requests();
        }
        if !points.is_empty() && self.single_batch_flag().is_none() {
            return self.sweep(given, &points);
        }
        let (subject, basis) = self.load_subject(given, None)?;
        // Say on standard error that the start times of some leases are assumed. The other text
        // reports say that in their title.
        if subject.assumed_starts().is_some() && (self.exchange || !self.is_text()) {
            print_message(subject.assumed_starts_text().trim_end());
        }
        let leases = subject.batch().len();
        if let Some(changed) = self.changed
            && changed > leases
        {
            return Err(CommandError::Usage(format!(
                "--changed {changed} is above the number of leases: give at most {leases}"
            )));
        }
        if self.exchange {
            return exchange::run_all(subject.batch(), self.json);
        }
        if self.steps {
            return self.print_steps(&subject);
        }
        self.compare_formats(&subject, &basis, shows_all)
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
    fn single_batch_flag(&self) -> Option<&'static str> {
        self.other_report_flag().or(self.all.then_some("all"))
    }

    fn is_text(&self) -> bool {
        !self.json && !self.csv
    }

    /// Moves everything that is given, but has no effect on the chosen report, to `unused`.
    fn remove_unused(
        &mut self,
        given: &UserSettings,
        unused: &mut Unused<'_>,
    ) -> Result<(), CommandError> {
        self.choose_report(unused);
        let why_no_batch = if self.sketches {
            Some("with --sketches")
        } else if self.exchange && !self.all && !self.json {
            Some("on --exchange without --all")
        } else {
            None
        };
        let has_zones = self.subject.remove_unused(given, why_no_batch, unused)?;

        let is_sweep = !self.subject.points(given)?.is_empty();
        let why_no_bytes_per_day = match self.other_report_flag().or(self.csv.then_some("csv")) {
            Some(flag) => Some(format!("with --{flag}")),
            None if self.all || (self.json && !is_sweep) => None,
            None => Some("without --all".to_owned()),
        };
        if let Some(reason) = &why_no_bytes_per_day
            && self.changed.take().is_some()
        {
            unused.add("changed", reason);
        }
        for name in keys().map(|key| key.name) {
            // The model also decides whether a cluster with zones has leases for tables.
            let is_shape = SHAPE_SETTINGS.contains(&name) || (name == "model" && has_zones);
            if is_shape || !given.settings.is_given(name) {
                continue;
            }
            if !SETTINGS.contains(&name) && !HEARTBEAT_SETTINGS.contains(&name) {
                unused.add(name, "on compare");
            } else if let Some(reason) = &why_no_bytes_per_day {
                unused.add(name, reason);
            }
        }

        let command = Self::augment_args(Command::new("compare"));
        for name in &given.other_keys {
            let is_own = command
                .get_arguments()
                .any(|flag| flag.get_long() == Some(name));
            if !is_own && name != "scenario" {
                unused.add(name, "on compare");
            }
        }
        Ok(())
    }

    /// Keeps one kind of report and one output format, and notes the others as unused. clap refuses
    /// conflicting flags on the command line, but it does not see conflicts with the keys of a
    /// settings file.
    fn choose_report(&mut self, unused: &mut Unused<'_>) {
        let report = unused.choose(&[
            ("steps", self.steps),
            ("exchange", self.exchange),
            ("sketches", self.sketches),
        ]);
        self.exchange = report == Some("exchange");
        self.sketches = report == Some("sketches");
        let report = unused.choose(&[("steps", report == Some("steps")), ("all", self.all)]);
        self.steps = report == Some("steps");
        self.all = report == Some("all");
        let output = unused.choose(&[("json", self.json), ("csv", self.csv)]);
        self.json = output == Some("json");
        self.csv = output == Some("csv");
        if self.force && self.html.is_none() {
            unused.add("force", "without --html");
        }
    }

    /// Refuses flags that contradict each other.
    fn check_flags(&self, given: &UserSettings, points: &[Point]) -> Result<(), CommandError> {
        if let Some(report) = self.other_report_flag()
            && let Some(output) = first_given(&[("csv", self.csv), ("html", self.html.is_some())])
        {
            return Err(CommandError::Usage(format!(
                "--{output} cannot be used with --{report}: use --json to save that report"
            )));
        }
        if let [point, _, ..] = points
            && let Some(flag) = self.single_batch_flag()
        {
            return Err(CommandError::Usage(format!(
                "--{flag} is for one batch: give --{} only one value",
                point.flag()
            )));
        }
        if let Some(file) = &self.html {
            output_file::check(file, self.force, &given.files.except(&["html"]))?;
        }
        Ok(())
    }

    /// Loads the batch, and says what its figures would otherwise hide.
    fn load_subject(
        &self,
        given: &UserSettings,
        point: Option<Point>,
    ) -> Result<(Subject, Basis), CommandError> {
        let (subject, basis) = self.subject.load(given, point)?;
        check_doubt(subject.name(), subject.doubt(), self.lenient)?;
        // A report in text has this note below its table.
        if !self.is_text() && Format::Compact.variant_for(subject.batch()) == Format::CompactV2 {
            warn(COMPACT_V2_NOTE);
        }
        Ok((subject, basis))
    }

    /// Measures one batch after the other, so that only one is in memory.
    fn sweep(&self, given: &UserSettings, points: &[Point]) -> Result<(), CommandError> {
        let bar = progress_bar("{msg} {wide_bar} {percent:>3} %");
        bar.set_length(100);
        let status_line = StatusLineGuard::new(&bar);
        let mut results = Results::default();
        for (index, &point) in points.iter().enumerate() {
            let name = format!("{} {}", point.title(), point.text());
            bar.set_position(0);
            bar.set_message(format!("{} of {}: {name}", index + 1, points.len()));
            // Draw the new message at once. The bar limits how often it redraws, and with a large
            // batch the next update is seconds away.
            bar.force_draw();
            let (subject, _) = self.load_subject(given, Some(point))?;
            let batch = subject.batch();
            let on_progress = &mut |done| bar.set_position((done * 100.0) as u64);
            results.add(
                &subject,
                Some(point),
                CodecTimes::measure(batch, compared_codecs(batch), on_progress),
            );
        }
        drop(status_line);
        if self.csv {
            for note in results.age_note.iter().chain(&results.gaps_note) {
                print_message(note);
            }
        }

        // Each output is made even if the other one fails.
        let written = self.write_page(&results);
        let printed = if self.json {
            print_results(results.json())
        } else if self.csv {
            print(&results.csv())
        } else {
            print(&results.text())
        };
        let warned = print_warnings(&results.rounds(), self.is_text());
        written.and(printed).and(warned)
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
            None,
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
        let warned = print_warnings(&rounds, self.is_text());
        written.and(printed).and(warned)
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
            json["assumed_starts"] = json!(subject.assumed_starts());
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
            json["assumed_starts"] = json!(subject.assumed_starts());
            json["after_a_month"] = json!(subject.aged());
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

/// The default report. For the workload `reference`, it also quotes the times from Ignite's ticket
/// IGNITE-23496.
fn overview_text(subject: &Subject, times: &CodecTimes) -> String {
    let overview = Overview::new(subject, main_formats(times));
    if subject.is_reference() {
        overview.text_with(&ticket::text(times))
    } else {
        overview.text()
    }
}
