//! [`SubjectArgs`]: the flags that select the batch of `compare`.
//!
//! The batch that is measured is called the *subject*. It comes from a file, a data directory, a
//! running instance, or a named workload that flags such as `--nodes` can vary.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use leasehold_compare::generator::Generator;
use leasehold_compare::subject::{REFERENCE, Subject, SubjectError};
use leasehold_compare::sweep::Point;
use leasehold_daemon::api_client::Client;
use leasehold_format::codec;
use leasehold_format::codec::samples::Sample;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_input::json_lines::MAX_LEASES;
use leasehold_metadata::catalog::settings::ClusterSettings;
use leasehold_metadata::config::{Origin, Settings};
use leasehold_scenario::{Scenario, key_named};
use serde_json::Value;

use crate::args::input_file::Input;
use crate::args::lease_file::{ColumnArgs, parse_age};
use crate::args::leases::parse_count;
use crate::args::source::{Source, open_data};
use crate::args::tls::TlsFileArgs;
use crate::args::user_settings::UserSettings;
use crate::commands::compare::args::unused::Unused;
use crate::commands::compare::args::variation::Variation;
use crate::output::basis::Basis;
use crate::output::{CommandError, Context, warn};

/// The settings that vary a generated batch.
pub(super) const SHAPE_SETTINGS: [&str; 5] =
    ["tables", "partitions", "zones", "zone-partitions", "nodes"];

/// Maximum number of values in a list. It is low because each value gives a batch that takes
/// seconds to measure.
const MAX_BATCHES: usize = 20;

/// Selects a batch.
#[derive(Debug, Args)]
pub(crate) struct SubjectArgs {
    /// A stored batch, the output of `leasehold decode`, a CSV, the listing of another database,
    /// or a data directory. `-` is standard input
    #[arg(value_name = "FILE|DIR", conflicts_with = "workload")]
    file: Option<PathBuf>,
    #[command(flatten)]
    columns: ColumnArgs,
    /// Measure the latest leases in this data directory
    #[arg(long, value_name = "DIR", conflicts_with_all = ["file", "workload"])]
    data: Option<PathBuf>,
    /// Measure the latest leases of the running instance at this URL
    #[arg(long, value_name = "URL", conflicts_with_all = ["file", "data", "workload"])]
    url: Option<String>,
    /// File with the token for --url
    #[arg(long, hide_short_help = true, value_name = "FILE", requires = "url")]
    token_file: Option<PathBuf>,
    /// Measure a named workload. Generated: reference, steady, churn, failover, large and ignite.
    /// From simulated clusters: run, pauses, forty-nodes, table-churn, restart-storm, creations,
    /// zones and month [default: reference]
    #[arg(long)]
    workload: Option<Sample>,
    /// Generate a batch for each of these numbers of leases. With --tables, the tables grow
    /// instead of their number
    #[arg(long, value_name = "N,…", value_delimiter = ',', value_parser = parse_leases,
          conflicts_with_all = ["file", "data", "url"])]
    leases: Vec<u32>,
    /// Give each generated lease a random age of up to this time. The same holds for the leases
    /// without a start in a file, where the default is 30d. A list gives a batch for each age
    /// [default: 5s]
    #[arg(long, hide_short_help = true, value_name = "DURATION,…", value_delimiter = ',',
          value_parser = parse_age)]
    age: Vec<Duration>,
    /// Percentage of generated leases that have changed recently [default: 0]
    #[arg(long, hide_short_help = true, value_name = "PERCENT", value_parser = clap::value_parser!(u64).range(0..=100))]
    churn: Option<u64>,
    #[command(flatten)]
    tls: TlsFileArgs,
    /// The leases of `file`. It is read only once, because it may be a pipe.
    #[arg(skip)]
    file_leases: Option<Subject>,
}

impl SubjectArgs {
    /// The values of the flag that has a list, ascending and without repetitions. Fails if several
    /// flags have a list. If none has one, the result is the single value of `--leases`, or empty.
    pub(crate) fn points(&self, given: &UserSettings) -> Result<Vec<Point>, CommandError> {
        let leases: Vec<_> = self.leases.iter().copied().map(Point::Leases).collect();
        let mut lists = vec![
            leases.clone(),
            list_of_setting(given, "nodes", Point::Nodes)?,
            list_of_setting(given, "partitions", Point::Partitions)?,
            self.age.iter().copied().map(Point::Age).collect(),
        ];
        lists.retain(|list| list.len() > 1);
        let flags: Vec<_> = lists.iter().filter_map(|list| list.first()).collect();
        if let [first, second, ..] = flags[..] {
            return Err(CommandError::Usage(format!(
                "--{} and --{} both have a list: give one of them a single value",
                first.flag(),
                second.flag()
            )));
        }
        let mut points = lists.pop().unwrap_or(leases);
        points.sort_unstable();
        points.dedup();
        if let Some(point) = points.get(MAX_BATCHES) {
            return Err(CommandError::Usage(format!(
                "--{} has {} values: give at most {MAX_BATCHES}",
                point.flag(),
                points.len()
            )));
        }
        Ok(points)
    }

    /// Chooses one source for the batch, and moves the flags and settings that have no effect on
    /// that source to `unused`. Returns whether the batch is generated and has distribution zones.
    ///
    /// If the chosen report needs no batch at all, `why_no_batch` has the reason for the warning.
    /// An input file is read here, because its content decides whether `--age` has an effect.
    pub(crate) fn remove_unused(
        &mut self,
        given: &UserSettings,
        why_no_batch: Option<&str>,
        is_lenient: bool,
        unused: &mut Unused<'_>,
    ) -> Result<bool, CommandError> {
        let has_leases = !self.leases.is_empty();
        // `--leases` selects a generated batch, so it overrides a cluster that a file names.
        let source = unused.choose(&[
            ("file", self.file.is_some()),
            ("leases", has_leases),
            ("url", self.url.is_some()),
            ("data", self.data.is_some()),
            ("workload", self.workload.is_some() && !has_leases),
        ]);
        self.url.take_if(|_| source != Some("url"));
        self.data.take_if(|_| source != Some("data"));
        let why_fixed = match source {
            Some("file") if self.directory().is_none() => Some("on a file".to_owned()),
            Some("file" | "url" | "data") => Some("on the leases of a cluster".to_owned()),
            _ if Generator::of(self.sample()).is_none() => {
                Some(format!("on the recorded workload {}", self.sample()))
            }
            _ => None,
        };

        if let Some(file) = &self.file
            && self.directory().is_none()
            && why_no_batch.is_none()
        {
            let input = Input::new(file.clone());
            self.file_leases = Some(read_file(&input, &self.columns, is_lenient)?);
        } else {
            self.columns.warn_if_given();
        }
        let file_leases = self.file_leases.as_ref();
        let file_needs_age = file_leases.and_then(Subject::assumed_ages).is_some();

        let mut shape = SHAPE_SETTINGS.to_vec();
        shape.retain(|name| given.settings.is_given(name));
        for (name, is_given) in [
            ("age", !self.age.is_empty() && !file_needs_age),
            ("churn", self.churn.is_some()),
            ("leases", has_leases),
        ] {
            if is_given {
                shape.push(name);
            }
        }
        if let Some(reason) = &why_fixed
            && let Some(flag) = shape.iter().find(|name| unused.is_flag(name))
        {
            if *flag == "age" && self.file_leases.is_some() {
                let why =
                    "--age has no effect on a file in which each lease has a start: remove it";
                return Err(CommandError::Usage(why.to_owned()));
            }
            return Err(CommandError::Usage(format!(
                "--{flag} has no effect {reason}:\nremove it, or choose a generated workload such as steady"
            )));
        }
        if let Some(reason) = why_no_batch {
            match source {
                Some("file") => warn(format_args!("the file or directory has no effect {reason}")),
                Some("leases") if self.workload.is_some() => shape.push("workload"),
                Some("leases") | None => {}
                Some(name) => shape.push(name),
            }
        }
        if let Some(reason) = why_no_batch.or(why_fixed.as_deref()) {
            if shape.contains(&"age") {
                self.age.clear();
            }
            for name in shape {
                unused.add(name, reason);
            }
            return Ok(false);
        }

        let cluster = given.settings.to_config()?.cluster;
        if cluster.tables == 0 && shape.contains(&"partitions") {
            unused.add("partitions", "without tables");
        }
        if cluster.zones == 0 && shape.contains(&"zone-partitions") {
            unused.add("zone-partitions", "without --zones");
        }
        Ok(cluster.zones > 0)
    }

    fn sample(&self) -> Sample {
        self.workload.unwrap_or(REFERENCE)
    }

    /// Whether there are flags for a connection, but no `--url`.
    pub(crate) fn has_unused_credentials(&self) -> Result<bool, CommandError> {
        Ok(self.url.is_none() && (self.token_file.is_some() || self.tls.files()?.is_some()))
    }

    /// The argument, if it is a directory.
    fn directory(&self) -> Option<&Path> {
        self.file
            .as_deref()
            .filter(|path| *path != Path::new("-") && path.is_dir())
    }

    /// Loads or generates the batch. Also returns the settings of its cluster, overridden by those
    /// that the user has given. If a flag has a list, `point` is the value to use.
    pub(crate) fn load(
        &self,
        given: &UserSettings,
        point: Option<Point>,
    ) -> Result<(Subject, Basis), CommandError> {
        let mut settings = given.settings.clone();
        let mut leases = self.leases.first().copied();
        let mut age = self.age.first().copied();
        match point {
            Some(Point::Leases(number)) => leases = Some(number),
            Some(Point::Age(value)) => age = Some(value),
            Some(point @ (Point::Nodes(number) | Point::Partitions(number))) => {
                settings.set(point.flag(), number, Origin::Flag);
            }
            None => {}
        }
        let (stored, basis) = self.read_cluster()?.unzip();
        let mut basis = basis.unwrap_or_default().with(&settings)?;
        basis.scenario.swarm = None;
        let variation = Variation {
            cluster: basis.scenario.cluster,
            given: &settings,
            age,
            churn: self.churn,
            leases,
            point,
        };
        let generator = Generator::of(self.sample()).filter(|_| self.file.is_none());
        // Only the leases matter, so the nodes and their clocks need not be valid for a simulation.
        let mut scenario = basis.scenario.clone();
        if stored.is_none() && generator.is_none() {
            scenario.cluster.tables = 0;
        }
        let defaults = Scenario::of_model(scenario.model, 1);
        scenario.timings = defaults.timings;
        scenario.failures = defaults.failures;
        scenario.operations.clear();
        scenario.initial_state = None;
        scenario.node_names.clear();
        scenario.availability_zones.clear();
        scenario.validate().map_err(|error| given.error(error))?;

        let subject = if let Some(stored) = stored {
            stored
        } else if let Some(file) = &self.file_leases {
            match age {
                Some(age) => file.with_age(age)?,
                None => file.clone(),
            }
        } else if let Some(generator) = generator {
            variation.generate(self.sample(), generator)?
        } else {
            Subject::workload(self.sample().name())?
        };
        Ok((subject, basis))
    }

    /// The latest batch and the settings of the cluster of `--url` or `--data`.
    fn read_cluster(&self) -> Result<Option<(Subject, Basis)>, CommandError> {
        let (name, source) = if let Some(url) = &self.url {
            let client = Client::new(url, self.token_file.as_deref(), &self.tls.load()?)?;
            (url.clone(), Source::Instance(client))
        } else if let Some(data) = self.directory().or(self.data.as_deref()) {
            (data.display().to_string(), open_data(data)?)
        } else {
            return Ok(None);
        };
        let assumed_ages = source.assumed_ages();
        let (batch, basis) = match source {
            Source::Instance(client) => (fetch_batch(&client)?, fetch_settings(&client)?),
            Source::Store(store) => {
                let basis = Basis::of_store(store, &name)?;
                let state = basis.scenario.initial_state.as_ref();
                let batch = state.map(|state| state.leases.clone());
                (batch.unwrap_or_default(), basis)
            }
        };
        // Normalize the batch. If it was built from deltas, its dictionary can still list nodes
        // without a lease, which would add to the measured size.
        let subject = Subject::new(&name, batch.normalized())?;
        Ok(Some((subject.imported_with(assumed_ages), basis)))
    }
}

/// The values of the flag `name`, each converted with `point`. Empty unless the flag has several
/// values.
fn list_of_setting(
    given: &UserSettings,
    name: &str,
    point: fn(u32) -> Point,
) -> Result<Vec<Point>, CommandError> {
    let values = given.flags.iter().filter(|(flag, _)| *flag == name);
    if values.clone().count() < 2 {
        return Ok(Vec::new());
    }
    let points = values.map(|(_, text)| {
        parse_count(text, u32::MAX.into())
            .map(point)
            .ok_or_else(|| {
                CommandError::Usage(format!("--{name} has `{text}`: write whole numbers from 1"))
            })
    });
    points.collect()
}

fn parse_leases(text: &str) -> Result<u32, String> {
    parse_count(text, MAX_LEASES).ok_or_else(|| {
        format!("expected numbers from 1 to {MAX_LEASES} without thousands separators, such as 1000,25000")
    })
}

fn read_file(
    input: &Input,
    columns: &ColumnArgs,
    is_lenient: bool,
) -> Result<Subject, CommandError> {
    let name = input.name();
    if name.starts_with("http://") || name.starts_with("https://") {
        return Err(CommandError::Usage(format!(
            "{name} is not a file: to measure a running cluster, use --url"
        )));
    }
    let file = columns.read_input(input, is_lenient)?;
    let subject = Subject::from_file(&name, file)?;
    for warning in subject.warnings() {
        warn(warning);
    }
    Ok(subject)
}

/// The latest batch of a running instance.
fn fetch_batch(client: &Client) -> Result<LeaseBatch, CommandError> {
    let response = client.stream("/v1/batches/latest?format=columnar")?;
    let bytes = client.read_body(response)?;
    Ok(codec::decode(&bytes).context(client.url())?.batch)
}

/// The settings that the drivers of a running instance follow.
fn fetch_settings(client: &Client) -> Result<Basis, CommandError> {
    let scenario: Value = client.get("/v1/scenario", &[])?;
    let mut settings = Settings::default();
    for key in ClusterSettings::keys().chain(key_named("model")) {
        if let Some(value) = key.read(&scenario) {
            key.check(&value).context(client.url())?;
            settings.set(key.name, value, Origin::Stored);
        }
    }
    Ok(Basis {
        settings,
        ..Basis::default()
    })
}

impl From<SubjectError> for CommandError {
    fn from(error: SubjectError) -> Self {
        Self::Failed(error.to_string())
    }
}
