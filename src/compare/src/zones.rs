//! Adds zones to a generated batch. The generator of workloads makes only tables.

use leasehold_format::model::batch::{BatchError, LeaseBatch};
use leasehold_format::model::ids::{GroupId, GroupKind};

/// A batch with the leases of `tables`, and with a zone for each table of `zones`.
pub fn with_zones(tables: &LeaseBatch, zones: &LeaseBatch) -> Result<LeaseBatch, BatchError> {
    let mut leases: Vec<_> = zones.leases().collect();
    for lease in &mut leases {
        lease.group = GroupId::first_of(GroupKind::Zone, lease.group.object())
            .with_partition(lease.group.partition());
    }
    leases.extend(tables.leases());
    LeaseBatch::from_leases(&leases)
}
