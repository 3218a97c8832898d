//! [`SubjectArgs`]: the flags that select the batch of `compare`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use leasehold_compare::scaled::{PARTITIONS_PER_TABLE, with_leases};
use leasehold_compare::subject::{MAX_LEASES, REFERENCE, Subject, SubjectError};
use leasehold_format::codec::samples::Sample;
use leasehold_format::codec::{self};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::time::MILLISECOND;
use leasehold_format::model::workload::Workload;
use leasehold_metadata::catalog::settings::ClusterSettings;
use leasehold_metadata::config::{Origin, Settings};
use leasehold_scenario::{Scenario, key_named};
use serde_json::Value;

use crate::args::given::Given;
use crate::args::leases::parse_count;
use crate::args::tls::TlsFileArgs;
use crate::basis::Basis;
use crate::formats::compare::generator::Generator;
use crate::input::{Input, refuse_delta_or_backup};
use crate::live;
use crate::output::{CommandError, Context, warn};
use crate::query::{Client, Source, open_data};

/// The flags that describe the cluster of a generated batch.
pub(super) const GENERATOR_FLAGS: [&str; 9] = [
    "tables",
    "partitions",
    "zones",
    "zone-partitions",
    "nodes",
    "replicas",
    "drivers",
    "age",
    "churn",
];

/// The settings that change a generated batch.
const SIZE_SETTINGS: [&str; 5] = ["tables", "partitions", "zones", "zone-partitions", "nodes"];

/// Each batch of `--leases` takes seconds to measure.
const MAX_BATCHES: usize = 20;

/// Selects a batch.
#[derive(Debug, Args)]
pub(super) struct SubjectArgs {
    /// A stored batch, the JSON lines of `leasehold decode`, a CSV, or a data directory as with --data. `-` is standard
    /// input
    #[arg(value_name = "FILE|DIR", conflicts_with = "workload", conflicts_with_all = GENERATOR_FLAGS)]
    file: Option<PathBuf>,
    /// Measure the latest leases in this data directory. An instance may be running on it
    #[arg(long, value_name = "DIR",
          conflicts_with_all = ["file", "workload"], conflicts_with_all = GENERATOR_FLAGS)]
    data: Option<PathBuf>,
    /// Measure the latest leases of the running instance at this URL
    #[arg(long, value_name = "URL",
          conflicts_with_all = ["file", "data", "workload"], conflicts_with_all = GENERATOR_FLAGS)]
    url: Option<String>,
    /// File with the token for this instance
    #[arg(long, hide_short_help = true, value_name = "FILE", requires = "url")]
    token_file: Option<PathBuf>,
    /// Measure a named workload. These are generated: reference (fitted to the sizes in IGNITE-23496), steady,
    /// churn, failover, large and ignite. These were taken from simulated clusters: run, pauses, forty-nodes,
    /// table-churn, restart-storm, creations, zones and month
    #[arg(long, conflicts_with_all = GENERATOR_FLAGS)]
    workload: Option<Sample>,
    /// Generate a batch for each of these numbers of leases: up to 20 numbers from 1 to 4000000. The batches are those
    /// of --workload. With a flag such as --nodes, they resemble those of `leasehold run` instead. With --tables, the
    /// tables grow instead of their number
    #[arg(long, value_name = "N,…", value_delimiter = ',', value_parser = parse_leases,
          conflicts_with_all = ["file", "data", "url"])]
    leases: Vec<u32>,
    /// Maximum age of the tables in a generated batch [default: 10d]
    #[arg(long, hide_short_help = true, value_name = "DURATION", value_parser = humantime::parse_duration)]
    age: Option<Duration>,
    /// Percentage of recently changed leases in a generated batch [default: 0]
    #[arg(long, hide_short_help = true, value_name = "PERCENT", value_parser = clap::value_parser!(u64).range(0..=100))]
    churn: Option<u64>,
    #[command(flatten)]
    tls: TlsFileArgs,
}

impl SubjectArgs {
    /// The numbers of `--leases`, ascending and without repetitions.
    pub(crate) fn lease_counts(&self) -> Result<Vec<u32>, CommandError> {
        let leases: BTreeSet<_> = self.leases.iter().copied().collect();
        if leases.len() > MAX_BATCHES {
            return Err(CommandError::Usage(format!(
                "--leases has {} numbers: give at most {MAX_BATCHES}",
                leases.len()
            )));
        }
        Ok(leases.into_iter().collect())
    }

    pub(crate) fn has_workload(&self) -> bool {
        self.workload.is_some()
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

    /// Returns the batch, and the settings of its cluster below the given ones. `leases` is one of the
    /// [`lease_counts`](Self::lease_counts).
    pub(crate) fn load(
        &self,
        given: &Given,
        leases: Option<u32>,
    ) -> Result<(Subject, Basis), CommandError> {
        // A settings file may name a cluster or a workload although the command line describes another batch.
        let has_shape_flag = SIZE_SETTINGS
            .iter()
            .any(|name| given.settings.origin(name) == Origin::Flag);
        let has_batch = self.directory().is_none()
            && (self.file.is_some() || self.workload.is_some() || leases.is_some());
        let cluster = if has_batch || has_shape_flag {
            None
        } else {
            self.read_cluster()?
        };
        let (stored, basis) = cluster.unzip();
        let mut basis = basis.unwrap_or_default().with(&given.settings)?;
        basis.scenario.swarm = None;
        let shape = basis.scenario.cluster;
        if has_batch {
            basis.scenario.cluster.tables = 0;
        }
        // Of the timings, only these two matter: they give the number of renewals per day.
        let timings = &mut basis.scenario.timings;
        timings.tick = timings.tick.max(MILLISECOND);
        if timings.lease_interval.is_zero() {
            return Err(given.error("lease-interval must be at least 1ms"));
        }
        // Only the leases matter, so the nodes and their clocks need not be valid for a simulation.
        let mut scenario = basis.scenario.clone();
        let defaults = Scenario::of_model(scenario.model, 1);
        scenario.timings = defaults.timings;
        scenario.failures = defaults.failures;
        scenario.operations.clear();
        scenario.initial_state = None;
        scenario.node_names.clear();
        scenario.availability_zones.clear();
        scenario.validate().map_err(|error| given.error(error))?;

        let has_history = self.age.is_some() || self.churn.is_some();
        let is_named =
            stored.is_some() || self.file.is_some() || (self.workload.is_some() && !has_shape_flag);
        if has_history && is_named {
            warn("--age and --churn have no effect on a workload, a file or a cluster");
        }
        let has_shape = has_history
            || SIZE_SETTINGS
                .iter()
                .any(|name| given.settings.is_given(name));
        let subject = if let Some(stored) = stored {
            stored
        } else if let Some(file) = &self.file {
            read_file(&Input::new(file.clone()))?
        } else if has_shape && !is_named {
            Generator::new(&shape, &given.settings, self.age, self.churn)?.generate(leases)?
        } else {
            load_workload(self.workload.unwrap_or(REFERENCE), leases)?
        };
        Ok((subject, basis))
    }

    /// The latest batch and the settings of the cluster of `--url` or `--data`.
    fn read_cluster(&self) -> Result<Option<(Subject, Basis)>, CommandError> {
        let (name, source) = if let Some(url) = &self.url
            && self.file.is_none()
        {
            let client = Client::new(url, self.token_file.as_deref(), &self.tls.load()?)?;
            (url.clone(), Source::Instance(client))
        } else if let Some(data) = self.directory().or(self.data.as_deref()) {
            (data.display().to_string(), open_data(data)?)
        } else {
            return Ok(None);
        };
        let (batch, basis) = match source {
            Source::Instance(client) => (fetch_batch(&client)?, fetch_settings(&client)?),
            Source::Store(store) => {
                let basis = Basis::of_store(store, &name)?;
                let state = basis.scenario.initial_state.as_ref();
                (
                    state.map(|state| state.leases.clone()).unwrap_or_default(),
                    basis,
                )
            }
        };
        live::abort_on_signal()?;
        // After deltas, the dictionary can have nodes that a whole batch would leave out.
        Ok(Some((Subject::new(&name, batch.normalized())?, basis)))
    }
}

fn parse_leases(text: &str) -> Result<u32, String> {
    parse_count(text, MAX_LEASES).ok_or_else(|| {
        format!("expected numbers from 1 to {MAX_LEASES} without thousands separators, such as 1000,25000")
    })
}

fn read_file(input: &Input) -> Result<Subject, CommandError> {
    let name = input.name();
    if name.starts_with("http://") || name.starts_with("https://") {
        return Err(CommandError::Usage(format!(
            "{name} is not a file: to measure a running cluster, use --url"
        )));
    }
    let bytes = input.read()?;
    refuse_delta_or_backup(&name, &bytes)?;
    let subject = Subject::parse(&name, &bytes)?;
    if let Some(warning) = subject.warning() {
        warn(warning);
    }
    Ok(subject)
}

/// A workload with this number of leases, or else in its usual size.
fn load_workload(sample: Sample, leases: Option<u32>) -> Result<Subject, CommandError> {
    let Some(leases) = leases else {
        return Ok(Subject::workload(sample.name())?);
    };
    let Sample::Synthetic(workload) = sample else {
        let names = Workload::ALL.map(Workload::name).join(", ");
        return Err(CommandError::Usage(format!(
            "the workload {sample} has a fixed size: with --leases, choose one of {names}"
        )));
    };
    let subject = Subject::new(workload.name(), with_leases(workload, leases))?;
    Ok(subject.with_description(format!(
        "The generated workload {workload}, in tables of {PARTITIONS_PER_TABLE} partitions"
    )))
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
