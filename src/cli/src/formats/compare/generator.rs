//! [`Generator`]: makes a batch from flags such as `--tables`, `--nodes` and `--leases`.

use std::time::Duration;

use leasehold_compare::scaled::{fill_tables, spread_over_tables};
use leasehold_compare::subject::{MAX_LEASES, Subject};
use leasehold_compare::zones::with_zones;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::workload::WorkloadConfig;
use leasehold_metadata::config::{ClusterShape, Origin, Settings};

use crate::output::{CommandError, Context, count, counted, short_duration};

const DEFAULT_AGE: Duration = Duration::from_secs(10 * 86_400);
/// 50 years. The clock of the generator starts in 1970.
const MAX_AGE: Duration = Duration::from_secs(50 * 365 * 86_400);

/// The shape of a generated batch.
pub(super) struct Generator {
    tables: Objects,
    zones: Objects,
}

/// The tables or the distribution zones of a batch. Zones are generated as tables, and converted afterwards.
struct Objects {
    config: WorkloadConfig,
    /// The name of the setting for their number.
    count_key: &'static str,
    /// The name of the setting for the partitions of each.
    partitions_key: &'static str,
    has_count_flag: bool,
    has_partitions_flag: bool,
}

impl Generator {
    /// `churn` is in percent.
    pub(crate) fn new(
        cluster: &ClusterShape,
        given: &Settings,
        age: Option<Duration>,
        churn: Option<u64>,
    ) -> Result<Self, CommandError> {
        let age = age.unwrap_or(DEFAULT_AGE);
        if age > MAX_AGE {
            let message = "--age must be at most 50 years";
            return Err(CommandError::Usage(message.to_owned()));
        }
        let objects = |count_key, number, partitions_key, partitions| {
            let has_partitions_flag = given.origin(partitions_key) == Origin::Flag;
            if number == 0 && has_partitions_flag {
                return Err(CommandError::Usage(format!(
                    "--{partitions_key} has no effect without {count_key}: set --{count_key} to 1 or more"
                )));
            }
            Ok(Objects {
                config: WorkloadConfig {
                    tables: number,
                    partitions,
                    nodes: cluster.nodes,
                    age: age.as_millis() as u64,
                    start_spread: 1,
                    churn: churn.map(|percent| percent * 10),
                    ..WorkloadConfig::new(43)
                },
                count_key,
                partitions_key,
                has_count_flag: given.origin(count_key) == Origin::Flag,
                has_partitions_flag,
            })
        };
        Ok(Self {
            tables: objects("tables", cluster.tables, "partitions", cluster.partitions)?,
            zones: objects(
                "zones",
                cluster.zones,
                "zone-partitions",
                cluster.zone_partitions,
            )?,
        })
    }

    /// Generates the batch, with exactly this number of leases if one is given.
    pub(crate) fn generate(&self, leases: Option<u32>) -> Result<Subject, CommandError> {
        let mut description = "A generated batch".to_owned();
        let (mut batch, zones) = match leases {
            Some(leases) => {
                let nodes = counted(self.tables.config.nodes.into(), "node");
                let age = short_duration(Duration::from_millis(self.tables.config.age));
                description += &format!(" for {nodes}, with leases up to {age} old");
                self.resized(leases)?
            }
            None => self.as_configured()?,
        };
        if !zones.is_empty() {
            batch = with_zones(&batch, &zones).context("--zones")?;
        }
        Ok(Subject::new("generated", batch)?.with_description(description))
    }

    /// The leases of the tables, and those of the zones.
    fn as_configured(&self) -> Result<(LeaseBatch, LeaseBatch), CommandError> {
        let leases = self.tables.leases() + self.zones.leases();
        if leases > MAX_LEASES {
            let leases = count(leases);
            let limit = count(MAX_LEASES);
            return Err(CommandError::Usage(format!(
                "the cluster has {leases} leases, above the limit of this command, {limit}"
            )));
        }
        Ok((self.tables.config.generate(), self.zones.config.generate()))
    }

    /// The leases of the tables, and those of the zones. The zones keep their size, unless there are no tables.
    fn resized(&self, leases: u32) -> Result<(LeaseBatch, LeaseBatch), CommandError> {
        let in_zones = self.zones.leases();
        if self.tables.leases() == 0 && in_zones > 0 {
            return Ok((LeaseBatch::default(), self.zones.with_leases(leases)?));
        }
        if in_zones >= u64::from(leases) {
            return Err(CommandError::Usage(format!(
                "--leases {leases} leaves no lease for the tables: the distribution zones\nhave {}. Give more leases, or fewer zones",
                count(in_zones)
            )));
        }
        let tables = self.tables.with_leases(leases - in_zones as u32)?;
        Ok((tables, self.zones.config.generate()))
    }
}

impl Objects {
    fn leases(&self) -> u64 {
        u64::from(self.config.tables) * u64::from(self.config.partitions)
    }

    /// Changes the number of the objects, or their size if a flag sets their number.
    fn with_leases(&self, leases: u32) -> Result<LeaseBatch, CommandError> {
        let Self {
            config,
            count_key,
            partitions_key,
            ..
        } = self;
        if !self.has_count_flag {
            return Ok(fill_tables(config, leases));
        }
        if self.has_partitions_flag {
            return Err(CommandError::Usage(format!(
                "--leases, --{count_key} and --{partitions_key} all set the size: remove one"
            )));
        }
        if !(1..=leases).contains(&config.tables) {
            return Err(CommandError::Usage(format!(
                "{} can't be spread over {} {count_key}: change --leases or --{count_key}",
                counted(leases.into(), "lease"),
                count(config.tables.into())
            )));
        }
        Ok(spread_over_tables(config, leases))
    }
}
