//! Generates a workload with any number of leases. The generator of workloads makes only whole tables.

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::workload::{Workload, WorkloadConfig};

/// The size of the tables of [`Workload::with_tables`].
pub const PARTITIONS_PER_TABLE: u32 = 25;

/// A batch with exactly this number of leases. Its last table can have fewer partitions than the others.
pub fn with_leases(workload: Workload, leases: u32) -> LeaseBatch {
    first_leases(
        &workload.with_tables(leases.div_ceil(PARTITIONS_PER_TABLE)),
        leases,
    )
}

/// A batch with exactly this number of leases, in tables of the configured size. The last table can be smaller.
pub fn fill_tables(config: &WorkloadConfig, leases: u32) -> LeaseBatch {
    let partitions = config.partitions.min(leases).max(1);
    let config = WorkloadConfig {
        tables: leases.div_ceil(partitions),
        partitions,
        ..config.clone()
    };
    first_leases(&config.generate(), leases)
}

/// A batch with exactly this number of leases, in the configured number of tables. Their sizes differ by at most 1.
pub fn spread_over_tables(config: &WorkloadConfig, leases: u32) -> LeaseBatch {
    let tables = config.tables.max(1);
    let config = WorkloadConfig {
        tables,
        partitions: leases.div_ceil(tables),
        ..config.clone()
    };
    let batch = config.generate();
    // The leases are dealt to the tables in turn. Tables count from 1, and partitions from 0.
    let rows = batch.rows().iter().filter(|row| {
        let group = row.group();
        group.partition() * tables + group.object() as u32 <= leases
    });
    LeaseBatch::from_checked(
        batch.common_expiration(),
        batch.dictionary().clone(),
        rows.copied().collect(),
    )
}

fn first_leases(batch: &LeaseBatch, leases: u32) -> LeaseBatch {
    let rows = batch.rows().iter().take(leases as usize).copied().collect();
    LeaseBatch::from_checked(batch.common_expiration(), batch.dictionary().clone(), rows)
}
