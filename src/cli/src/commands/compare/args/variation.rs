//! [`Variation`]: applies flags such as `--tables`, `--nodes` and `--leases` to a generated
//! workload.
//!
//! A generated workload is a named set of parameters from which a batch of leases is generated,
//! without a simulation.

use std::time::Duration;

use leasehold_compare::generator::{Generator, Objects};
use leasehold_compare::subject::Subject;
use leasehold_compare::sweep::Point;
use leasehold_format::codec::samples::Sample;
use leasehold_input::json_lines::MAX_LEASES;
use leasehold_metadata::config::{ClusterShape, Settings};
use leasehold_text::duration::short_duration;

use crate::output::{CommandError, count, counted, wrapped_text};

/// What the user has chosen for a generated workload. Everything else stays as it is in that
/// workload.
pub(super) struct Variation<'a> {
    /// The size of the cluster. A field generally applies only if `given` says that the user has
    /// set it.
    pub cluster: ClusterShape,
    pub given: &'a Settings,
    pub age: Option<Duration>,
    /// The share of the leases that have changed recently, in percent.
    pub churn: Option<u64>,
    /// The exact number of leases.
    pub leases: Option<u32>,
    /// If a flag has a list of values, the value for which this batch is generated. The other
    /// fields already reflect it.
    pub point: Option<Point>,
}

impl Variation<'_> {
    /// Generates the batch of `sample`, whose own parameters are `original`.
    pub(crate) fn generate(
        &self,
        sample: Sample,
        original: Generator,
    ) -> Result<Subject, CommandError> {
        let varied = self.vary(original);
        let sized = match self.leases {
            Some(leases) => self.resize(varied, leases)?,
            None => varied,
        };
        if self.leases.is_none() && self.point.is_none() && varied == original {
            return Ok(Subject::workload(sample.name())?);
        }
        let leases = sized.tables.leases() + sized.zones.leases();
        if leases > MAX_LEASES {
            let [leases, limit] = [leases, MAX_LEASES].map(count);
            return Err(CommandError::Usage(format!(
                "the cluster has {leases} leases, above the limit of this command, {limit}"
            )));
        }
        let (name, description) = describe(sample, &original, &varied, self.point);
        Ok(Subject::generate(&name, &sized)?.with_description(description))
    }

    fn vary(&self, original: Generator) -> Generator {
        let cluster = &self.cluster;
        let mut varied = original;
        // With some models, `--zones` sets the number of tables to 0. That must apply although the
        // user has not given `tables`.
        let tables = if self.given.is_given("tables") || cluster.tables == 0 {
            cluster.tables
        } else {
            original.tables.count()
        };
        let partitions = if self.given.is_given("partitions") {
            cluster.partitions
        } else {
            original.tables.partitions()
        };
        varied.tables = Objects::new(tables, partitions);
        if cluster.zones > 0 {
            varied.zones = Objects::new(cluster.zones, cluster.zone_partitions);
        }
        if self.given.is_given("nodes") {
            varied.nodes = cluster.nodes;
        }
        varied.churn = self.churn.unwrap_or(original.churn);
        varied.age = self.age.or(original.age);
        varied
    }

    /// Gives the batch this number of leases. The zones keep their size, unless there are no
    /// tables.
    fn resize(&self, mut generator: Generator, leases: u32) -> Result<Generator, CommandError> {
        let in_zones = generator.zones.leases();
        if generator.tables.leases() == 0 && in_zones > 0 {
            generator.zones =
                self.resize_objects(generator.zones, "zones", "zone-partitions", leases)?;
        } else if in_zones < u64::from(leases) {
            let leases = leases - in_zones as u32;
            generator.tables =
                self.resize_objects(generator.tables, "tables", "partitions", leases)?;
        } else {
            return Err(CommandError::Usage(format!(
                "--leases {leases} leaves no lease for the tables: the distribution zones\nhave {}. Give more leases, or fewer zones",
                count(in_zones)
            )));
        }
        Ok(generator)
    }

    /// Resizes the tables or distribution zones in `objects` so that they have `leases` leases. It
    /// changes their number, or their partitions if the user has given their number. `count_key`
    /// and `partitions_key` are the names of these two settings.
    fn resize_objects(
        &self,
        objects: Objects,
        count_key: &str,
        partitions_key: &str,
        leases: u32,
    ) -> Result<Objects, CommandError> {
        if !self.given.is_given(count_key) {
            return Ok(objects.with_more_objects(leases));
        }
        if self.given.is_given(partitions_key) && objects.leases() != u64::from(leases) {
            return Err(CommandError::Usage(format!(
                "--leases, --{count_key} and --{partitions_key} all set the size: remove one"
            )));
        }
        if !(1..=leases).contains(&objects.count()) {
            return Err(CommandError::Usage(format!(
                "{} can't be spread over {} {count_key}: change --leases or --{count_key}",
                counted(leases.into(), "lease"),
                count(objects.count().into())
            )));
        }
        Ok(objects.with_more_partitions(leases))
    }
}

/// The name and the description of a generated batch. A flag with a list of values is left out, so
/// that all batches of the list get the same texts.
fn describe(
    sample: Sample,
    original: &Generator,
    varied: &Generator,
    point: Option<Point>,
) -> (String, String) {
    let description = format!("The generated workload {sample}");
    let mut changes = Vec::from(flags(varied));
    changes.retain(|flag| !flags(original).contains(flag));
    if let Some(point) = point {
        changes.retain(|flag| !flag.starts_with(&format!("--{} ", point.flag())));
    }
    if changes.is_empty() {
        return (sample.name().to_owned(), description);
    }
    let description = format!("{description}, with {}", changes.join(" "));
    (format!("{sample} (varied)"), wrapped_text(&description))
}

/// The flags that give these parameters.
fn flags(generator: &Generator) -> [String; 7] {
    let age = generator.age.map(short_duration);
    [
        format!("--tables {}", generator.tables.count()),
        format!("--partitions {}", generator.tables.partitions()),
        format!("--zones {}", generator.zones.count()),
        format!("--zone-partitions {}", generator.zones.partitions()),
        format!("--nodes {}", generator.nodes),
        age.map_or(String::new(), |age| format!("--age {age}")),
        format!("--churn {}", generator.churn),
    ]
}
