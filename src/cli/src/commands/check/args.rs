//! The flags of `leasehold check`, and what follows directly from them.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgGroup, Args};
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::config::Origin;
use leasehold_scenario::{Action, Operation, Scenario, Source};
use leasehold_sim::campaign::{DEFAULT_SEEDS, run_duration};
use leasehold_sim::transcript::Filter;
use leasehold_sim::verdict::has_random_faults;
use leasehold_text::duration::{self, duration_text, short_duration};

use crate::args::cluster::ClusterArgs;
use crate::args::operations::OperationArgs;
use crate::args::shell::{flag, quoted};
use crate::args::user_settings::UserSettings;
use crate::commands::check::stores::SimulatedStore;
use crate::output::basis::Basis;
use crate::output::{CommandError, file};

/// Check under simulated faults that no lease is lost or held twice
///
/// The command simulates a cluster many times, as fast as possible. Each run has a seed, the number
/// from which all its random choices follow. After each event, the checker verifies the invariants:
/// rules such as "two nodes never serve the same partition at the same time".
///
/// At the first violation of an invariant, the checker removes the faults that are not needed to
/// cause it. It then explains the violation, saves a scenario file that replays it, and exits with
/// code 1. With --keep-going, it runs all seeds first, and then does this for each violation.
///
/// The exit code is also 1 if a measured value is outside the limits of an `[[expect]]` table in
/// the scenario, or if the check is incomplete: a fault that you asked for never happened, no
/// seed could check availability, or partitions were still not served at the end.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("view").args(["trace", "html"]).multiple(true)))]
#[command(group(ArgGroup::new("file").args(["save", "html"]).multiple(true)))]
#[command(after_help = "Examples:
  leasehold check                              600 seeds of the scenario swarm
  leasehold check --seeds 10000 --jobs 2       10,000 of them, on two threads
  leasehold check --keep-going                 lists all seeds with a violation
  leasehold check --all                        with all measurements
  leasehold check --for 1h --seeds 10          ten seeds of an hour each
  leasehold check --time-limit 10m             as many seeds as fit in that time
  leasehold check day                          a scenario with a fixed schedule
  leasehold check failover --histograms        the lengths of the outages
  leasehold check beyond-skew --html v.html    a violation on a time axis
  leasehold check --store sled                 on disk instead of in memory
  leasehold check --replay 17 --save 17.toml   saves the faults of seed 17
  leasehold check --replay 17 --trace --group table/1/0 --from 90s
  leasehold check --nodes 5 --lease-interval 10s
  leasehold check my.toml --json
  leasehold check --data mine --do 'crash-node node-2'
  leasehold check --url http://127.0.0.1:7117 --do 'crash-node a'
  leasehold check --do 'pause-driver for 3s at 1m every 61s'")]
pub(crate) struct Check {
    /// Scenario to simulate: a built-in name (see `leasehold scenarios`) or a file [default:
    /// swarm, or a cluster without other faults if you give --do or --config]
    pub scenario: Option<String>,
    #[command(flatten)]
    pub cluster: ClusterArgs,
    #[command(flatten)]
    pub operations: OperationArgs,
    /// Seeds to run: the first N, or a range. Seeds count from 0. The range A..B excludes B, and
    /// A..=B includes it [default: 600, or the scenario's seed if its faults are not random]
    #[arg(long, value_name = "N|A..B", value_parser = parse_seeds,
        conflicts_with_all = ["replay", "trace", "save"])]
    pub seeds: Option<Range<u64>>,
    /// Cluster time to simulate in each run, for example 90s or 1h. The scenario's faults end
    /// shortly before the run ends [default: the scenario's duration, or 10m]
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse)]
    pub run_for: Option<Duration>,
    /// Stop starting new runs after this much real time, for example 90s or 10m. Without --seeds,
    /// the command runs as many seeds as fit in this time
    #[arg(long, value_name = "DURATION", value_parser = duration::parse,
        conflicts_with = "replay")]
    pub time_limit: Option<Duration>,
    /// Continue after a violation, and report every seed that has one
    #[arg(long, conflicts_with = "replay")]
    pub keep_going: bool,
    /// Exit with code 0 even if the report says NOT CHECKED
    #[arg(long, hide_short_help = true)]
    pub allow_unchecked: bool,
    /// Number of threads [default: the number of CPU cores]
    #[arg(long, value_name = "N", conflicts_with = "replay",
        value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub jobs: Option<u16>,
    /// Store of the simulated clusters
    #[arg(long, hide_short_help = true, value_enum, default_value_t = SimulatedStore::Memory)]
    pub store: SimulatedStore,
    /// Run only this seed. Each replay has exactly the same events
    #[arg(long, value_name = "SEED")]
    pub replay: Option<u64>,
    /// Print a transcript with one line for each event. A "guard" in it is a node's permission to
    /// serve one request. In a time such as "1.000+1 s", the "+1" is a counter that orders the
    /// events within one millisecond
    #[arg(long, requires = "replay", conflicts_with = "json")]
    pub trace: bool,
    /// Also write an HTML page that shows one run on a time axis: the lowest seed with a
    /// violation, or else the worst seed of a failed expectation. If only one seed runs, the
    /// page is always written
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Limit the transcript to this partition, for example table/7/3 or zone/1/0. The HTML page
    /// shows the leases of this partition [default for the page: the partition of the violation or
    /// of the failed expectation, or else the one with the longest outage]
    #[arg(long, hide_short_help = true, value_name = "GROUP", requires = "view")]
    pub group: Option<GroupId>,
    /// Limit the transcript to this process, for example node2, driver1 or store
    #[arg(long, hide_short_help = true, value_name = "NODE", requires = "view")]
    pub node: Option<String>,
    /// Start the transcript or the page at this cluster time, for example 90s
    #[arg(long, hide_short_help = true, value_name = "TIME", requires = "view", value_parser = duration::parse)]
    pub from: Option<Duration>,
    /// End the transcript or the page before this cluster time
    #[arg(long, hide_short_help = true, value_name = "TIME", requires = "view", value_parser = duration::parse)]
    pub until: Option<Duration>,
    /// Also print the measurements, the recorded outages, the injected faults and the settings. A
    /// transcript or a page then includes routine events: ticks, heartbeats and idle progress
    #[arg(long)]
    pub all: bool,
    /// Save the schedule of the replayed seed as a scenario file
    #[arg(long, value_name = "FILE", requires = "replay")]
    pub save: Option<PathBuf>,
    /// Let --save or --html replace an existing file
    #[arg(long, hide_short_help = true, requires = "file")]
    pub force: bool,
    /// Maximum number of extra runs that search for a shorter list of faults after a violation.
    /// With 0, the list is not shortened
    #[arg(long, hide_short_help = true, value_name = "N", default_value_t = 2000)]
    pub shrink: u32,
    /// Also print histograms of the measured values
    #[arg(long, hide_short_help = true, conflicts_with_all = ["json", "trace"])]
    pub histograms: bool,
    /// Also print how often each invariant was checked on an event that could violate it
    #[arg(long, hide_short_help = true, conflicts_with_all = ["json", "trace"])]
    pub invariants: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[arg(skip)]
    pub given: UserSettings,
}

impl Check {
    /// Name or file of the scenario, or [`Source::UNNAMED`] if there are only the operations of
    /// `--do`.
    pub(super) fn scenario_name(&self) -> &str {
        let file = self.given.scenario.as_ref().or(self.given.config.as_ref());
        let name = file.map(String::as_str).or(self.default_scenario());
        name.unwrap_or(Source::UNNAMED)
    }

    /// Whether the user asks about a stored cluster or certain operations. The report then names
    /// the affected tables and zones.
    pub(super) fn is_what_if(&self) -> bool {
        self.cluster.flag().is_some() || !self.operations.texts.is_empty()
    }

    /// The scenario of a command line without a file and without operations.
    pub(super) fn default_scenario(&self) -> Option<&'static str> {
        let has_file = self.given.scenario.is_some() || self.given.config.is_some();
        (!has_file && self.operations.texts.is_empty()).then_some("swarm")
    }

    pub(super) fn seeds(&self, scenario: &Scenario) -> Range<u64> {
        match &self.seeds {
            Some(seeds) => seeds.clone(),
            None if self.time_limit.is_some() => 0..u64::MAX,
            None if scenario.swarm.is_some() => 0..DEFAULT_SEEDS,
            None => scenario.seed..scenario.seed.saturating_add(1),
        }
    }

    /// The seed, if exactly one runs.
    pub(super) fn only_seed(&self, scenario: &Scenario) -> Option<u64> {
        let seeds = self.seeds(scenario);
        self.replay
            .or((seeds.end - seeds.start == 1).then_some(seeds.start))
    }

    /// The operations that the user has chosen. `--do` adds its operations after the scenario's.
    pub(super) fn own_operations<'a>(&self, basis: &'a Basis) -> &'a [Operation] {
        let operations = &basis.scenario.operations;
        let is_saved_seed = basis.scenario.swarm.is_none() && has_random_faults(&basis.scenario);
        if is_saved_seed || basis.settings.origin("operation") == Origin::BuiltIn {
            &operations[operations.len().saturating_sub(self.operations.texts.len())..]
        } else {
            operations
        }
    }

    /// The command that prints the report of one seed.
    pub(super) fn seed_command(&self, seed: u64) -> String {
        let scenario = self.scenario.as_deref().or(self.default_scenario());
        let scenario = scenario.map_or(String::new(), |name| format!(" {}", quoted(name)));
        let mut flags = self.given.flags.clone();
        flags.extend(self.given.config.clone().map(|file| ("config", file)));
        flags.extend(self.cluster.flag());
        flags.extend(self.run_for.map(|time| ("for", duration_text(time))));
        for text in &self.operations.texts {
            flags.push(("do", text.clone()));
        }
        self.command(&scenario, &flags, seed)
    }

    /// The command that prints all events of a seed.
    pub(super) fn replay_command(&self, seed: u64) -> String {
        self.seed_command(seed) + " --trace"
    }

    /// The command that prints the report of a seed that was saved as a scenario file. It still
    /// selects an existing cluster, because its leases are not in that file.
    pub(super) fn file_command(&self, file: &Path, seed: u64) -> String {
        let mut flags = Vec::from_iter(self.cluster.flag());
        if !flags.is_empty() {
            let mut given = self.given.flags.iter();
            flags.extend(given.find(|(name, _)| *name == "replicas").cloned());
        }
        self.command(&format!(" {}", file.display()), &flags, seed)
    }

    /// `scenario` is empty, or begins with a space.
    fn command(&self, scenario: &str, flags: &[(&str, String)], seed: u64) -> String {
        let flags = flags.iter().map(|(name, value)| flag(name, value));
        let flags: String = flags.collect();
        let store = match self.store {
            SimulatedStore::Memory => "",
            SimulatedStore::Sled => " --store sled",
        };
        format!("leasehold check{scenario}{flags}{store} --replay {seed}")
    }

    /// Checks `--html` and the flags that filter its page. This is done before the runs, which can
    /// take long.
    pub(super) fn validate_page(&self, scenario: &Scenario) -> Result<(), CommandError> {
        let Some(file) = &self.html else {
            return Ok(());
        };
        let first = scenario.for_seed(self.replay.unwrap_or(self.seeds(scenario).start));
        self.filter(&first)?;
        if self.from.is_some_and(|from| from >= run_duration(&first)) {
            return Err(CommandError::Usage(format!(
                "--from must be before the end of the run, at {}",
                short_duration(run_duration(&first))
            )));
        }
        file::check(file, self.force, &self.given.files.except(&["html"]))?;
        // The scenario of a violation is saved later, under a name that is not known yet.
        if file.extension() == Some("toml".as_ref()) {
            return Err(CommandError::Usage(format!(
                "--html {} could replace a saved scenario: use a name that ends with .html",
                file.display()
            )));
        }
        Ok(())
    }

    /// Builds the filter for the transcript and the HTML page from `--group`, `--node`, `--from`
    /// and `--until`.
    pub(super) fn filter(&self, scenario: &Scenario) -> Result<Filter, CommandError> {
        let from = self.from.unwrap_or_default();
        if self.until.is_some_and(|until| from >= until) {
            return Err(CommandError::Usage(
                "--from must be before --until".to_owned(),
            ));
        }
        if let Some(group) = self.group.filter(|group| !may_exist(*group, scenario)) {
            return Err(CommandError::Usage(format!(
                "--group: the cluster has no {group}; tables count from 1, partitions from 0"
            )));
        }
        let select = |name: &String| scenario.all_process_names().select(name);
        let target = self.node.as_ref().map(select).transpose();
        Ok(Filter {
            group: self.group,
            target: target.map_err(|error| CommandError::Usage(error.to_string()))?,
            from: from.floor_micros(),
            until: self.until.map(Duration::floor_micros),
            include_routine: self.all,
        })
    }
}

/// Whether a group exists at the start, or an operation may create it.
fn may_exist(group: GroupId, scenario: &Scenario) -> bool {
    match scenario.objects().get(&(group.kind(), group.object())) {
        Some(partitions) => group.partition() < *partitions,
        None => scenario.has_any(&[Action::CreateTables]),
    }
}

/// Parses `N` (0 to N - 1), `A..B` (without B) or `A..=B` (with B).
fn parse_seeds(text: &str) -> Result<Range<u64>, String> {
    let number = |text: &str| {
        text.parse::<u64>().map_err(|_| {
            format!("`{text}` is not a number: write for example 1000, 7..20 or 7..=19")
        })
    };
    let (first, end) = match text.split_once("..") {
        None => (0, Some(number(text)?)),
        Some((first, last)) => match last.strip_prefix('=') {
            Some(last) => (number(first)?, number(last)?.checked_add(1)),
            None => (number(first)?, Some(number(last)?)),
        },
    };
    match end {
        Some(end) if end > first => Ok(first..end),
        Some(_) => Err("the range is empty".to_owned()),
        None => Err("the last seed is too large".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_seed_ranges() {
        assert_eq!(parse_seeds("3..7"), Ok(3..7));
        assert_eq!(parse_seeds("3..=7"), Ok(3..8));
        assert_eq!(parse_seeds("3"), Ok(0..3));
        for text in [
            "",
            "..",
            "7..3",
            "3..3",
            "a..4",
            "-1..4",
            "1...4",
            "0",
            "7..=18446744073709551615",
        ] {
            assert!(parse_seeds(text).is_err(), "{text}");
        }
    }
}
