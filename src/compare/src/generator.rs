//! Generates the batches that `leasehold compare` measures. A [`Generator`] starts with the
//! parameters of a named workload, and the user can then change the size, the age of the leases, or
//! the *churn*, which is the share of recently changed leases.

use std::time::Duration;

use leasehold_format::codec::samples::Sample;
use leasehold_format::model::batch::{BatchError, LeaseBatch};
use leasehold_format::model::ids::{GroupId, GroupKind};
use leasehold_format::model::shape::{Shape, Starts};
use leasehold_format::model::time::DurationExt;
use leasehold_format::model::workload::{Workload, WorkloadConfig};

/// The parameters of a generated batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Generator {
    /// The named workload that supplies all settings which are not fields of this struct. `None`
    /// stands for the workload `ignite`, which is generated from `Shape::IGNITE`.
    workload: Option<Workload>,
    /// How many tables the batch has, and how many partitions each has.
    pub tables: Objects,
    /// How many distribution zones the batch has, and how many partitions each has.
    pub zones: Objects,
    /// The number of nodes, at least 1.
    pub nodes: u32,
    /// Gives each lease a random age of up to this time, which is at most 50 years. With `None`,
    /// the leases have the ages of the named workload, where those of a table start together.
    pub age: Option<Duration>,
    /// The percentage of recently changed leases.
    pub churn: u64,
}

/// The number and the size of the *objects* of a batch, which are either its tables or its
/// distribution zones.
///
/// The workloads can only generate objects of equal size. To reach an exact number of leases, the
/// surplus ones are removed afterwards.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Objects {
    count: u32,
    partitions: u32,
    /// The number of surplus leases that are removed from the last object.
    cut_from_end: u32,
    /// The number of objects, at the end of the batch, that lack their last partition.
    shortened: u32,
}

impl Objects {
    /// This number of objects, which all have the same number of partitions.
    pub const fn new(count: u32, partitions: u32) -> Self {
        Self {
            count,
            partitions,
            cut_from_end: 0,
            shortened: 0,
        }
    }

    /// Changes the number of objects so that they have exactly `leases` partitions in all. The
    /// objects keep their size, but the last one can be smaller.
    pub fn with_more_objects(self, leases: u32) -> Self {
        let partitions = self.partitions.min(leases).max(1);
        let count = leases.div_ceil(partitions);
        Self {
            cut_from_end: count * partitions - leases,
            ..Self::new(count, partitions)
        }
    }

    /// Keeps the number of objects, and resizes them so that they have exactly `leases` partitions
    /// in all. Their sizes differ by at most 1.
    pub fn with_more_partitions(self, leases: u32) -> Self {
        let count = self.count.max(1);
        let partitions = leases.div_ceil(count);
        Self {
            shortened: count * partitions - leases,
            ..Self::new(count, partitions)
        }
    }

    /// The number of tables or zones.
    pub const fn count(self) -> u32 {
        self.count
    }

    /// The number of partitions of the largest object.
    pub const fn partitions(self) -> u32 {
        self.partitions
    }

    /// The number of leases of all objects.
    pub fn leases(self) -> u64 {
        u64::from(self.count) * u64::from(self.partitions)
            - u64::from(self.cut_from_end + self.shortened)
    }

    /// Removes the surplus leases from a batch of whole objects.
    fn trim(self, batch: LeaseBatch) -> LeaseBatch {
        if batch.len() as u64 == self.leases() {
            return batch;
        }
        // Objects count from 1, and partitions from 0.
        let rows = batch.rows().iter().filter(|row| {
            let group = row.group();
            group.object() as u32 <= self.count - self.shortened
                || group.partition() + 1 < self.partitions
        });
        LeaseBatch::from_checked(
            batch.common_expiration(),
            batch.dictionary().clone(),
            rows.take(self.leases() as usize).copied().collect(),
        )
    }
}

impl Generator {
    /// The parameters of a named workload. `None` if it was taken from a simulated cluster.
    pub fn of(sample: Sample) -> Option<Self> {
        let zones = Objects::new(0, 0);
        match sample {
            Sample::Synthetic(workload) => {
                let config = workload.config();
                Some(Self {
                    workload: Some(workload),
                    tables: Objects::new(config.tables, config.partitions),
                    zones,
                    nodes: config.nodes,
                    age: config
                        .is_like_reference
                        .then(|| Duration::from_millis(config.age)),
                    churn: config.churn.unwrap_or(0) / 10,
                })
            }
            Sample::Ignite => Some(Self {
                workload: None,
                tables: Objects::new(Shape::IGNITE.tables, Shape::IGNITE.partitions),
                zones,
                nodes: Shape::IGNITE.nodes,
                age: None,
                churn: Shape::IGNITE.moved,
            }),
            Sample::Live(_) => None,
        }
    }

    /// The age of the oldest leases.
    pub fn max_age(&self) -> Duration {
        let named = self.workload.map(Workload::config);
        let own = named.map_or(Shape::IGNITE.age, |config| config.age);
        self.age.unwrap_or(Duration::from_millis(own))
    }

    /// Generates a batch with these parameters. Equal parameters give equal batches.
    pub fn generate(&self) -> Result<LeaseBatch, BatchError> {
        let tables = self.generate_tables(self.tables);
        if self.zones.leases() == 0 {
            return Ok(tables);
        }
        // The workloads have only tables, so the zones are generated as tables and then converted.
        let zones = self.generate_tables(self.zones);
        let mut leases: Vec<_> = zones.leases().collect();
        for lease in &mut leases {
            lease.group = GroupId::first_of(GroupKind::Zone, lease.group.object())
                .with_partition(lease.group.partition());
        }
        leases.extend(tables.leases());
        LeaseBatch::from_leases(&leases)
    }

    fn generate_tables(&self, objects: Objects) -> LeaseBatch {
        let age = self.max_age().millis();
        let batch = match self.workload {
            Some(workload) => WorkloadConfig {
                tables: objects.count,
                partitions: objects.partitions,
                nodes: self.nodes,
                age,
                start_spread: self.age.map_or(workload.config().start_spread, |_| age),
                churn: (self.churn > 0).then_some(10 * self.churn),
                ..workload.config()
            }
            .generate(),
            None => Shape {
                tables: objects.count,
                partitions: objects.partitions,
                nodes: self.nodes,
                age,
                starts: self
                    .age
                    .map_or(Shape::IGNITE.starts, |_| Starts::Independent),
                moved: self.churn,
                ..Shape::IGNITE
            }
            .generate(),
        };
        objects.trim(batch)
    }
}
