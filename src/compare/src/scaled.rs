//! Generates a workload with any number of leases. The generator of workloads makes only whole tables.

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::workload::Workload;

/// The size of the tables of [`Workload::with_tables`].
pub const PARTITIONS_PER_TABLE: u32 = 25;

/// A batch with exactly this number of leases. Its last table can have fewer partitions than the others.
pub fn with_leases(workload: Workload, leases: u32) -> LeaseBatch {
    let batch = workload.with_tables(leases.div_ceil(PARTITIONS_PER_TABLE));
    let rows = batch.rows().iter().take(leases as usize).copied().collect();
    LeaseBatch::from_checked(batch.common_expiration(), batch.dictionary().clone(), rows)
}
