//! [`Subject`]: the batch that `compare` measures, and the flags that select it.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use leasehold_compare::csv_leases;
use leasehold_compare::gaps::Gaps;
use leasehold_compare::zones::with_zones;
use leasehold_format::bom::strip_bom;
use leasehold_format::codec::breakdown::BatchProfile;
use leasehold_format::codec::samples::Sample;
use leasehold_format::codec::{self};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::time::MILLISECOND;
use leasehold_format::model::workload::{Workload, WorkloadConfig};
use leasehold_metadata::catalog::settings::ClusterSettings;
use leasehold_metadata::config::ClusterShape;
use leasehold_metadata::config::{Origin, Settings};
use leasehold_metadata::records::capacity::check_name_bytes;
use leasehold_scenario::{Scenario, key_named};
use leasehold_text::json_lines;
use serde_json::Value;

use crate::args::given::Given;
use crate::args::tls::TlsFileArgs;
use crate::basis::Basis;
use crate::input::{Input, Payload};
use crate::live;
use crate::output::{CommandError, Context, count, counted, short_duration, wrapped_text};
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

/// The default batch, which is fitted to the sizes in IGNITE-23496.
const REFERENCE: Sample = Sample::Synthetic(Workload::Reference);

pub(super) const MAX_LEASES: u64 = 4_000_000;
const DEFAULT_AGE: Duration = Duration::from_secs(10 * 86_400);
/// 50 years. The clock of the generator starts in 1970.
const MAX_AGE: Duration = Duration::from_secs(50 * 365 * 86_400);

/// Selects a batch.
#[derive(Debug, Args)]
pub(super) struct SubjectArgs {
    /// File with a stored batch, the JSON lines of `leasehold decode`, or a CSV. `-` is standard input
    #[arg(conflicts_with = "workload", conflicts_with_all = GENERATOR_FLAGS)]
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
    /// table-churn, restart-storm, creations and zones
    #[arg(long, conflicts_with_all = GENERATOR_FLAGS)]
    workload: Option<Sample>,
    /// Maximum age of the tables in a generated batch [default: 10d]
    #[arg(long, hide_short_help = true, value_name = "DURATION", value_parser = humantime::parse_duration)]
    age: Option<Duration>,
    /// Percentage of recently changed leases in a generated batch [default: 0]
    #[arg(long, hide_short_help = true, value_name = "PERCENT", value_parser = clap::value_parser!(u64).range(0..=100))]
    churn: Option<u64>,
    #[command(flatten)]
    tls: TlsFileArgs,
}

/// A batch and its origin.
pub(super) struct Subject {
    /// Its file, directory, URL or workload.
    pub name: String,
    pub batch: LeaseBatch,
    /// Whether it is the workload `reference`.
    pub is_reference: bool,
    /// The gaps between the partitions of the given batch, if it has any.
    pub gaps: Option<Gaps>,
}

impl SubjectArgs {
    /// The workload of `--workload`, or else `reference`.
    pub(crate) fn workload(&self) -> Sample {
        self.workload.unwrap_or(REFERENCE)
    }

    /// Returns the batch, and the settings of its cluster below the given ones.
    pub(crate) fn load(&self, given: &Given) -> Result<(Subject, Basis), CommandError> {
        // A settings file may name a cluster although the command line names a batch.
        let has_batch = self.file.is_some() || self.workload.is_some();
        let cluster = if has_batch {
            None
        } else {
            self.read_cluster()?
        };
        let (stored, basis) = cluster.unzip();
        let mut basis = basis.unwrap_or_default().with(&given.settings)?;
        basis.scenario.swarm = None;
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

        let is_generated = self.age.is_some()
            || self.churn.is_some()
            || SIZE_SETTINGS
                .iter()
                .any(|name| given.settings.is_given(name));
        let subject = match (stored, &self.file, self.workload) {
            (Some(stored), ..) => stored,
            (None, Some(file), _) => Subject::read(&Input::new(file.clone()))?,
            (None, None, None) if is_generated => Subject::new(
                "A generated batch".to_owned(),
                self.generate(&scenario.cluster)?,
            )?,
            (None, None, _) => Subject::of_workload(self.workload())?,
        };
        Ok((subject, basis))
    }

    /// The latest batch and the settings of the cluster of `--url` or `--data`.
    fn read_cluster(&self) -> Result<Option<(Subject, Basis)>, CommandError> {
        let (name, source) = if let Some(url) = &self.url {
            let client = Client::new(url, self.token_file.as_deref(), &self.tls.load()?)?;
            (url.clone(), Source::Instance(client))
        } else if let Some(data) = &self.data {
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
        Ok(Some((Subject::new(name, batch.normalized())?, basis)))
    }

    fn generate(&self, cluster: &ClusterShape) -> Result<LeaseBatch, CommandError> {
        let age = self.age.unwrap_or(DEFAULT_AGE);
        if age > MAX_AGE {
            let message = "--age must be at most 50 years";
            return Err(CommandError::Usage(message.to_owned()));
        }
        let config = WorkloadConfig {
            tables: cluster.tables,
            partitions: cluster.partitions,
            nodes: cluster.nodes,
            age: age.as_millis() as u64,
            start_spread: 1,
            churn: self.churn.map(|percent| percent * 10),
            ..WorkloadConfig::new(43)
        };
        let zones = WorkloadConfig {
            tables: cluster.zones,
            partitions: cluster.zone_partitions,
            ..config.clone()
        };
        let leases = cluster.objects().into_values().map(u64::from).sum();
        if leases > MAX_LEASES {
            let leases = count(leases);
            let limit = count(MAX_LEASES);
            return Err(CommandError::Usage(format!(
                "the cluster has {leases} leases, above the limit of this command, {limit}"
            )));
        }
        let tables = config.generate();
        if cluster.zones == 0 {
            return Ok(tables);
        }
        with_zones(&tables, &zones.generate()).context("--zones")
    }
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

impl Subject {
    /// Refuses a batch with too many leases, or with names that are too long for its number of leases.
    fn new(name: String, batch: LeaseBatch) -> Result<Self, CommandError> {
        if batch.len() as u64 > MAX_LEASES {
            let leases = count(batch.len() as u64);
            let limit = count(MAX_LEASES);
            let why = format!("{leases} leases are above the limit of this command, {limit}");
            return Err(CommandError::with_context(name, why));
        }
        check_name_bytes(&batch).context(&name)?;
        Ok(Self {
            name,
            gaps: Gaps::of(&batch),
            batch,
            is_reference: false,
        })
    }

    /// Reads a stored batch, JSON lines or a CSV.
    fn read(input: &Input) -> Result<Self, CommandError> {
        let bytes = input.read()?;
        let text = csv_leases::to_utf8(&bytes);
        // Each stored form has a version or a length in its first bytes.
        let is_binary = |byte: &u8| byte.is_ascii_control() && !byte.is_ascii_whitespace();
        if text.iter().take(64).any(is_binary) {
            let payload = Payload::new(input.name(), bytes, None)?;
            return Self::new(input.name(), payload.decode(false)?.batch);
        }
        let text = strip_bom(&text);
        if matches!(text.trim_ascii_start().first(), Some(b'{' | b'[')) {
            return Self::new(input.name(), json_lines::parse(text).context(input.name())?);
        }
        // A CSV comes from another system, whose numbers often count through the whole cluster. Their gaps would hide
        // what the formats save.
        let mut batch = csv_leases::parse(text).context(input.name())?;
        let gaps = Gaps::remove_from(&mut batch);
        Ok(Self {
            gaps,
            ..Self::new(input.name(), batch)?
        })
    }

    pub(crate) fn of_workload(workload: Sample) -> Result<Self, CommandError> {
        let is_reference = workload == REFERENCE;
        let name = match workload {
            REFERENCE => {
                format!(
                    "The workload {workload}, generated and fitted to the sizes in IGNITE-23496"
                )
            }
            Sample::Live(_) => format!("The workload {workload}, from a simulated cluster"),
            _ => format!("The workload {workload}, generated"),
        };
        let batch = workload.batch().context(workload)?;
        Ok(Self {
            is_reference,
            ..Self::new(name, batch)?
        })
    }

    /// The lines with which a report begins: the name, and the size of the cluster.
    pub(crate) fn title(&self) -> String {
        let profile = BatchProfile::of(&self.batch);
        let mut parts = vec![counted(self.batch.len() as u64, "lease")];
        for (number, noun) in [(profile.tables, "table"), (profile.zones, "zone")] {
            if number > 0 {
                parts.push(counted(number as u64, noun));
            }
        }
        let names: BTreeSet<_> = self
            .batch
            .lease_counts()
            .map(|(node, _)| node.name)
            .collect();
        parts.push(counted(names.len() as u64, "node"));
        parts.push(match profile.granted_within_ms {
            0 => "granted at once".to_owned(),
            time => format!(
                "granted within {}",
                short_duration(Duration::from_secs(time.div_ceil(1_000)))
            ),
        });
        format!("{}:\n{}\n", self.name, wrapped_text(&parts.join(", ")))
    }

    /// Time between the start of the oldest lease and that of the newest. The more starts differ, the
    /// larger is the batch.
    pub(crate) fn granted_within_ms(&self) -> u64 {
        BatchProfile::of(&self.batch).granted_within_ms
    }
}
