//! `leasehold compare`: compares size and speed of the formats on one batch.
//!
//! The batch is called the *subject* (see `subject.rs`). If a flag such as `--leases` has a list of
//! values, the command measures a batch for each value. Such a series is a *sweep*, and each of its
//! values is a *point*.
//!
//! The crate `leasehold-compare` does the measuring. This module chooses the report from the flags,
//! and its submodules format the results.

mod best;
mod differences;
mod exchange;
mod formats;
mod generator;
pub(crate) mod new_process;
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

use std::path::{Path, PathBuf};

use clap::{Args, Command};
use leasehold_compare::baseline::differences::Differences;
use leasehold_compare::baseline::entry::Entry;
use leasehold_compare::baseline::job::{Deltas, Job};
use leasehold_compare::baseline::saved::{Baseline, Mismatch};
use leasehold_compare::codec::CodecTimes;
use leasehold_compare::formats::{FormatVariant, LeaseList, all_codecs, compared_codecs};
use leasehold_compare::overview::{COMPACT_V2_NOTE, Overview};
use leasehold_compare::renewals::RenewalComparison;
use leasehold_compare::rounds::Rounds;
use leasehold_compare::steps::StepSizes;
use leasehold_compare::subject::Subject;
use leasehold_compare::sweep::Point;
use leasehold_compare::timing::MIN_ROUNDS;
use leasehold_format::codec::Format;
use leasehold_format::codec::breakdown::BatchProfile;
use leasehold_metadata::reports::gate::Limits;
use leasehold_scenario::keys;
use serde_json::{Value, json};

use crate::args::baseline;
use crate::args::input_file::{Input, check_doubt};
use crate::args::user_settings::UserSettings;
use crate::commands::compare::formats::Comparison;
use crate::commands::compare::renewals::plain_renewal;
use crate::commands::compare::results::Results;
use crate::commands::compare::subject::{SHAPE_SETTINGS, SubjectArgs};
use crate::commands::compare::ticket::TICKET;
use crate::commands::compare::times::{
    measurements, percentiles_text, print_results, print_warnings, with_progress,
};
use crate::commands::compare::unused::Unused;
use crate::output::basis::Basis;
use crate::output::live::progress_bar;
use crate::output::{
    CommandError, Context, StatusLineGuard, file, gate, print, print_json, print_message, warn,
    wrapped_text,
};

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
/// FILE can be a CSV with the columns table,partition,holder, and optionally start and expiration.
/// It can also be what CockroachDB, TiDB, Elasticsearch, kubectl or Kafka print about their ranges,
/// shards or leases. Leases without a start get their age from --age. docs/COMPARE.md has the
/// details, and explains how the times are measured. For the bytes that a cluster stores in a day,
/// use `leasehold plan`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold compare                        25,000 generated leases
  leasehold compare --steps                what each step of the ticket saves
  leasehold compare --leases 1000,25000,1000000 --html growth.html
  leasehold compare --nodes 12 --age 30d   more nodes, and older leases
  leasehold compare --age 5s,1h,30d        how the size grows with the age
  leasehold compare leases.csv --all       your own leases, in more formats
  leasehold compare --leases 1000000 --rounds 100
  leasehold compare --json > before.json
  leasehold compare --baseline before.json --fail-above size=0%,time=5%")]
pub(crate) struct Compare {
    #[command(flatten)]
    subject: SubjectArgs,
    /// Show what each step from naive to compact saves
    #[arg(long, conflicts_with_all = ["all", "exchange"])]
    steps: bool,
    /// Also show more formats, and deltas. With --exchange or --sketches, show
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
    /// Measure exactly N rounds, however long that takes. With 100 or more, also show the 99th
    /// percentiles [default: as many as fit into a few seconds]
    #[arg(long, hide_short_help = true, value_name = "N", value_parser = clap::value_parser!(u32).range(i64::from(MIN_ROUNDS)..=MAX_ROUNDS))]
    rounds: Option<u32>,
    /// Show what has changed since this saved output of --json. The batch must have the same
    /// leases as then
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Exit with code 1 if a size or a time has grown by more than this since --baseline, and with
    /// code 2 if the command can't tell. size=0%,time=20% gives each its own limit, and size=0%
    /// checks only the sizes
    #[arg(long, hide_short_help = true, value_name = "PERCENT", value_parser = Limits::parse, allow_hyphen_values = true, requires = "baseline")]
    fail_above: Option<Limits>,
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

/// The highest `--rounds`. Each round keeps a sample of each codec in memory.
const MAX_ROUNDS: i64 = 100_000;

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
            "model" => "With --zones, the rules of the driver: leasehold or ignite-3",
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
    pub(crate) const fn is_gate(&self) -> bool {
        self.fail_above.is_some()
    }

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
            return sketches::run(self.all, self.rounds, self.json);
        }
        if self.exchange && !shows_all {
            return exchange::run_requests(self.rounds);
        }
        let baseline = self.baseline.as_deref().map(read_baseline).transpose()?;
        let differences =
            baseline.map(|baseline| Differences::new(baseline, self.fail_above, self.all));
        if !points.is_empty() && self.single_batch_flag().is_none() {
            return self.sweep(given, &points, differences);
        }
        let (subject, basis) = self.load_subject(given, None)?;
        // The other text reports say in their title how a listing was read.
        if self.exchange || !self.is_text() {
            print_listing_notes(&subject);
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
            return exchange::run_all(subject.batch(), self.rounds, self.json);
        }
        if self.steps {
            return self.print_steps(&subject);
        }
        self.compare_formats(&subject, basis.scenario.store.snapshot_every, differences)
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

    /// Whether the report of a single batch measures all codecs and the deltas. The times of a
    /// codec depend on the others with which it takes turns, so `--baseline` measures the same ones
    /// as the `--json` that it reads.
    fn measures_all(&self) -> bool {
        self.all || self.json || self.baseline.is_some()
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
        let why_no_deltas = match self.other_report_flag().or(self.csv.then_some("csv")) {
            Some(flag) => Some(format!("with --{flag}")),
            None if self.all || (self.measures_all() && !is_sweep) => None,
            None => Some("without --all".to_owned()),
        };
        if let Some(reason) = &why_no_deltas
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
            match (name, &why_no_deltas) {
                ("snapshot-every", None) => {}
                ("snapshot-every", Some(reason)) => unused.add(name, reason),
                ("model", _) => unused.add(name, "without generated zones"),
                _ => unused.add(name, "on compare"),
            }
        }
        if self.steps && self.rounds.is_some() {
            unused.add("rounds", "with --steps");
        }
        if self.fail_above.is_some() && self.baseline.is_none() {
            unused.add("fail-above", "without --baseline");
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
        if self.baseline.is_some()
            && let Some(flag) = self.other_report_flag().or(self.csv.then_some("csv"))
        {
            return Err(CommandError::Usage(format!(
                "--baseline cannot be used with --{flag}: it compares the formats, as text or with --json"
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
            file::check(file, self.force, &given.files.except(&["html"]))?;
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
    fn sweep(
        &self,
        given: &UserSettings,
        points: &[Point],
        mut differences: Option<Differences>,
    ) -> Result<(), CommandError> {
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
            let saved = differences
                .as_ref()
                .map(|differences| differences.baseline.entries(&subject, Some(point)));
            let saved = saved.transpose()?.unwrap_or_default();
            let on_progress = &mut |done| bar.set_position((done * 100.0) as u64);
            let times =
                CodecTimes::measure(batch, compared_codecs(batch), self.rounds, on_progress);
            if let Some(differences) = &mut differences {
                let job = Job {
                    has_all_codecs: false,
                    deltas: None,
                    rounds: self.rounds,
                };
                let now = Entry::of_codecs(&times);
                differences.add(
                    batch.len(),
                    Some(point),
                    &saved,
                    now,
                    new_process::runner(job, batch),
                )?;
            }
            results.add(&subject, Some(point), times);
        }
        drop(status_line);
        if self.csv {
            for note in results.listing_notes.iter().chain(&results.gaps_note) {
                print_message(&wrapped_text(note));
            }
        }

        let printed = if self.json {
            print_results(with_differences(results.json(), differences.as_ref()))
        } else if self.csv {
            print(&results.csv())
        } else if let Some(differences) = &differences {
            print(&format!(
                "{}.\n{}",
                results.description,
                differences::text(differences)
            ))
        } else {
            print(&results.text(self.rounds))
        };
        let rounds = results.rounds();
        let warned = print_warnings(&rounds, self.is_text());
        // Each output is made even if the other one fails.
        let written = self.write_page(&results, &rounds, differences.as_ref());
        finish(differences.as_ref(), written.and(printed).and(warned))
    }

    fn compare_formats(
        &self,
        subject: &Subject,
        snapshot_every: u32,
        mut differences: Option<Differences>,
    ) -> Result<(), CommandError> {
        let saved = differences
            .as_ref()
            .map(|differences| differences.baseline.entries(subject, None));
        let saved = saved.transpose()?.unwrap_or_default();
        let times = measure(subject, self.measures_all(), self.rounds);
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

        let printed = if self.csv {
            if let Some(note) = &results.gaps_note {
                print_message(note);
            }
            print(&results.csv())
        } else if self.measures_all() {
            let batch = subject.batch();
            let changed = self.changed.unwrap_or(batch.len().div_ceil(1000));
            let renewals = with_progress(|on_progress| {
                RenewalComparison::measure(batch, changed, snapshot_every, self.rounds, on_progress)
            });
            rounds.extend(renewals.rounds());
            if let Some(differences) = &mut differences {
                let now = [Entry::of_codecs(&times), Entry::of_renewals(&renewals)].concat();
                let job = Job {
                    has_all_codecs: true,
                    deltas: self.all.then_some(Deltas {
                        changed,
                        snapshot_every,
                    }),
                    rounds: self.rounds,
                };
                differences.add(
                    batch.len(),
                    None,
                    &saved,
                    now,
                    new_process::runner(job, batch),
                )?;
            }
            self.print_all(subject, &times, &renewals, differences.as_ref())
        } else {
            let (delta, delta_rounds) = plain_renewal(subject.batch(), self.rounds);
            rounds.extend(delta_rounds);
            let overview = overview_text(subject, &times, &delta);
            let percentiles =
                percentiles_text(self.rounds, "format", &measurements(&main_formats(&times)));
            print(&format!(
                "{overview}{MORE_FLAGS}\n{percentiles}{}",
                subject.gaps_text()
            ))
        };
        let warned = print_warnings(&rounds, self.is_text());
        // Each output is made even if the other one fails.
        let written = self.write_page(&results, &rounds, differences.as_ref());
        finish(differences.as_ref(), written.and(printed).and(warned))
    }

    fn write_page(
        &self,
        results: &Results,
        rounds: &[Rounds],
        differences: Option<&Differences>,
    ) -> Result<(), CommandError> {
        let Some(file) = &self.html else {
            return Ok(());
        };
        file::write(
            file,
            page::to_html(results, rounds, differences).as_bytes(),
            self.force,
        )
    }

    fn print_steps(&self, subject: &Subject) -> Result<(), CommandError> {
        let sizes = with_progress(|on_progress| StepSizes::measure(subject.batch(), on_progress));
        let sizes = sizes.context(subject.name())?;
        if self.json {
            let mut json = steps::json(&sizes);
            json["batch"] = json!(subject.name());
            json["gaps"] = json!(subject.gaps());
            json["assumed_starts"] = json!(subject.assumed_ages());
            json["listing"] = json!(subject.listing());
            return print_json(&json);
        }
        let gaps = subject.gaps_text();
        print(&format!(
            "{}\n{}{gaps}",
            subject.title(),
            steps::text(&sizes)
        ))
    }

    fn print_all(
        &self,
        subject: &Subject,
        times: &CodecTimes,
        renewals: &RenewalComparison,
        differences: Option<&Differences>,
    ) -> Result<(), CommandError> {
        let comparison = Comparison::new(subject.batch(), times.clone());
        if self.json {
            let mut json = comparison.json();
            json["batch"] = json!(subject.name());
            json["description"] = json!(subject.description());
            json["leases_checksum"] = json!(subject.checksum());
            json["granted_within_ms"] = json!(BatchProfile::of(subject.batch()).granted_within_ms);
            json["delta"] = renewals::json(renewals);
            json["gaps"] = json!(subject.gaps());
            json["assumed_starts"] = json!(subject.assumed_ages());
            json["listing"] = json!(subject.listing());
            json["after_a_month"] = json!(subject.aged());
            json["is_fitted_to_ticket"] = json!(subject.is_reference());
            json["ticket"] = json!(subject.is_reference().then_some(TICKET));
            return print_results(with_differences(json, differences));
        }
        if let Some(differences) = differences {
            return print(&format!(
                "{}{}",
                subject.title(),
                differences::text(differences)
            ));
        }
        print(&format!(
            "{}\n{}\n{}{}",
            overview_text(subject, times, ""),
            comparison.text(),
            renewals::text(renewals),
            subject.gaps_text()
        ))
    }
}

/// Reads a file, or standard input for `-`.
fn read_baseline(path: &Path) -> Result<Baseline, CommandError> {
    let file = Input::new(path.to_owned()).name();
    let refuse = |why: &str| {
        CommandError::Usage(format!(
            "--baseline {file} is not a saved comparison of the formats ({why}): save one with `leasehold compare --json`, without --steps, --exchange or --sketches"
        ))
    };
    let mut baseline = baseline::read(path, Baseline::parse, refuse)?;
    if let Some(defect) = baseline.defect() {
        return Err(refuse(defect));
    }
    baseline.file = file;
    Ok(baseline)
}

impl From<Mismatch> for CommandError {
    fn from(error: Mismatch) -> Self {
        Self::Usage(error.to_string())
    }
}

/// Adds the fields `baseline` and `gate` to a JSON report, if their flags are given.
fn with_differences(mut report: Value, differences: Option<&Differences>) -> Value {
    if let Some(differences) = differences {
        report["baseline"] = differences::json(differences);
        if let Some(verdict) = differences.verdict() {
            report["gate"] = json!(verdict);
        }
    }
    report
}

/// Ends a report whose writing had the result `output`. Without a gate, times that can't be
/// compared with the baseline only get a warning.
fn finish(
    differences: Option<&Differences>,
    output: Result<(), CommandError>,
) -> Result<(), CommandError> {
    let verdict = differences.and_then(Differences::verdict);
    if verdict.is_none() {
        for obstacle in differences
            .into_iter()
            .flat_map(Differences::describe_obstacles)
        {
            warn(format_args!("the times can't be compared.\n{obstacle}"));
        }
    }
    gate::finish(verdict.as_ref(), output)
}

/// The name of the first flag that is given.
fn first_given(flags: &[(&'static str, bool)]) -> Option<&'static str> {
    let (name, _) = flags.iter().find(|(_, is_given)| *is_given)?;
    Some(name)
}

/// Measures the codecs of the default report, or those of `--all`.
fn measure(subject: &Subject, shows_all: bool, rounds: Option<u32>) -> CodecTimes {
    let batch = subject.batch();
    let mut codecs = if shows_all {
        all_codecs(batch)
    } else {
        compared_codecs(batch)
    };
    if !shows_all && subject.is_reference() {
        codecs.extend(LeaseList::Borrowed.codecs(&[Format::Compact], batch));
    }
    with_progress(|on_progress| CodecTimes::measure(batch, codecs, rounds, on_progress))
}

/// The results of the formats in the default table.
fn main_formats(times: &CodecTimes) -> CodecTimes {
    let names = FormatVariant::COMPARED.map(FormatVariant::name);
    let mut times = times.clone();
    times.results.retain(|codec| names.contains(&codec.name));
    times
}

/// The default report, with the line `delta` below its table. For the workload `reference`, it also
/// quotes the times from Ignite's ticket IGNITE-23496.
fn overview_text(subject: &Subject, times: &CodecTimes, delta: &str) -> String {
    let overview = Overview::new(subject, main_formats(times));
    if subject.is_reference() {
        overview.text_with(&format!("{delta}\n{}", ticket::text(times)))
    } else {
        overview.text_with(&format!("{delta}\n{}", overview.method()))
    }
}

/// Says on standard error how a listing was read, and which of its times are assumed.
fn print_listing_notes(subject: &Subject) {
    let text = subject.listing_text();
    if !text.is_empty() {
        print_message(text.trim_end());
    }
}
