//! The flags of `leasehold compare`, and the rules for combining them.

mod subject;
mod unused;
mod variation;

use std::path::{Path, PathBuf};

use clap::{Args, Command};
use leasehold_compare::baseline::saved::Baseline;
use leasehold_compare::sweep::Point;
use leasehold_compare::timing::MIN_ROUNDS;
use leasehold_metadata::reports::gate::Limits;
use leasehold_scenario::keys;

use crate::args::baseline;
use crate::args::input_file::Input;
use crate::args::user_settings::UserSettings;
use crate::commands::compare::args::subject::{SHAPE_SETTINGS, SubjectArgs};
use crate::commands::compare::args::unused::Unused;
use crate::output::{CommandError, file, warn};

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
    pub(super) subject: SubjectArgs,
    /// Show what each step from naive to compact saves
    #[arg(long, conflicts_with_all = ["all", "exchange"])]
    pub(super) steps: bool,
    /// Also show more formats, and deltas. With --exchange or --sketches, show
    /// all cases
    #[arg(long)]
    pub(super) all: bool,
    /// With --all, the number of new leases in each delta [default: 0.1 % of the leases]
    #[arg(long, hide_short_help = true, value_name = "N")]
    pub(super) changed: Option<usize>,
    /// Measure the packets with leases and requests that nodes receive
    #[arg(long, conflicts_with = "sketches")]
    pub(super) exchange: bool,
    /// Measure the two encodings of key statistics
    #[arg(long, conflicts_with_all = ["file", "data", "url", "workload", "steps", "leases"])]
    pub(super) sketches: bool,
    /// Measure exactly N rounds, however long that takes. With 100 or more, also show the 99th
    /// percentiles [default: as many as fit into a few seconds]
    #[arg(long, hide_short_help = true, value_name = "N", value_parser = clap::value_parser!(u32).range(i64::from(MIN_ROUNDS)..=MAX_ROUNDS))]
    pub(super) rounds: Option<u32>,
    /// Show what has changed since this saved output of --json. The batch must have the same
    /// leases as then
    #[arg(long, value_name = "FILE")]
    pub(super) baseline: Option<PathBuf>,
    /// Exit with code 1 if a size or a time has grown by more than this since --baseline, and with
    /// code 2 if the command can't tell. size=0%,time=20% gives each its own limit, and size=0%
    /// checks only the sizes
    #[arg(long, hide_short_help = true, value_name = "PERCENT", value_parser = Limits::parse, allow_hyphen_values = true, requires = "baseline")]
    pub(super) fail_above: Option<Limits>,
    /// Print JSON. Without --leases or a list, it includes everything that --all shows
    #[arg(long)]
    pub(super) json: bool,
    /// Print CSV, with one line for each batch and format
    #[arg(long, conflicts_with = "json")]
    pub(super) csv: bool,
    /// Also write a page with charts
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,
    /// Let --html replace an existing file
    #[arg(long, hide_short_help = true, requires = "html")]
    pub(super) force: bool,
    /// Also accept a listing that lacks rows, or a batch of Ignite that lacks its distribution
    /// zones or has ambiguous holders. The leases can then be wrong
    #[arg(long, hide_short_help = true, requires = "file")]
    pub(super) lenient: bool,
}

/// The highest `--rounds`. Each round keeps a sample of each codec in memory.
const MAX_ROUNDS: i64 = 100_000;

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

    /// Refuses flags that contradict each other, and warns of those that have no effect. Returns
    /// the settings that remain, and the points of the sweep, if there is one.
    pub(super) fn resolve(
        &mut self,
        given: &UserSettings,
    ) -> Result<(UserSettings, Vec<Point>), CommandError> {
        let mut unused = Unused::new(given);
        self.remove_unused(given, &mut unused)?;
        let points = self.subject.points(given)?;
        self.check_flags(given, &points)?;
        let given = unused.warn();
        if self.subject.has_unused_credentials()? {
            warn("--token-file and the flags for TLS have no effect without --url");
        }
        Ok((given, points))
    }

    /// The flags that select another report than the comparison of the formats.
    fn report_flags(&self) -> [(&'static str, bool); 3] {
        [
            ("steps", self.steps),
            ("exchange", self.exchange),
            ("sketches", self.sketches),
        ]
    }

    fn other_report_flag(&self) -> Option<&'static str> {
        first_given(&self.report_flags())
    }

    /// The name of a given flag whose report describes only one batch.
    pub(super) fn single_batch_flag(&self) -> Option<&'static str> {
        self.other_report_flag().or(self.all.then_some("all"))
    }

    /// Whether the report of a single batch measures all codecs and the deltas. The times of a
    /// codec depend on the others with which it takes turns, so `--baseline` measures the same ones
    /// as the `--json` that it reads.
    pub(super) fn measures_all(&self) -> bool {
        self.all || self.json || self.baseline.is_some()
    }

    pub(super) fn is_text(&self) -> bool {
        !self.json && !self.csv
    }

    /// Moves everything that is given, but has no effect on the chosen report, to `unused`.
    fn remove_unused(
        &mut self,
        given: &UserSettings,
        unused: &mut Unused<'_>,
    ) -> Result<(), CommandError> {
        self.choose_report(unused);
        let why_no_batch = self.sketches.then_some("with --sketches");
        let has_zones = self
            .subject
            .remove_unused(given, why_no_batch, self.lenient, unused)?;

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
            let mut flags = command.get_arguments();
            let is_own = flags.any(|flag| flag.get_long() == Some(name));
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
        let report = unused.choose(&self.report_flags());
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
}

/// The name of the first flag that is given.
fn first_given(flags: &[(&'static str, bool)]) -> Option<&'static str> {
    let (name, _) = flags.iter().find(|(_, is_given)| *is_given)?;
    Some(name)
}

/// Reads a file, or standard input for `-`.
pub(super) fn read_baseline(path: &Path) -> Result<Baseline, CommandError> {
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
