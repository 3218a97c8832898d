//! A list of the leases of any system, such as a CSV file. It becomes the only batch of a simulated
//! cluster with leasehold's own driver, because a list says nothing about the driver that gave
//! them.

use std::collections::BTreeSet;

use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::topology::Assignments;
use leasehold_metadata::catalog::ignite::IgniteCluster;
use leasehold_metadata::catalog::members::MAX_NODES;
use leasehold_metadata::catalog::record::ClusterRecord;
use leasehold_metadata::config::stored::to_stored;
use leasehold_text::numbers::count;

use crate::error::ImportError;
use crate::record::derive_shape;
use crate::writer::{MAX_BATCH_BYTES, Writer};

/// The most leases of an imported list. No forecast can have more, and the cluster record of three
/// million would not fit into the store.
const MAX_LIST_LEASES: usize = 2_000_000;

/// Stores the leases as a batch, and returns the record of a simulated cluster that starts with
/// them. The record has no id, because `driver` and `restore` would take a cluster with an id for a
/// real one.
pub(crate) fn import(
    leases: &LeaseBatch,
    writer: &mut Writer<'_>,
) -> Result<ClusterRecord, ImportError> {
    if leases.len() > MAX_LIST_LEASES {
        return Err(writer.error(format_args!(
            "more than {} leases, the limit of an import: import fewer tables. `leasehold \
             compare` measures the whole file",
            count(MAX_LIST_LEASES as u64)
        )));
    }
    let nodes: BTreeSet<_> = leases.leases().map(|lease| lease.holder_name).collect();
    if nodes.len() > MAX_NODES {
        return Err(writer.error(format_args!(
            "the leases have {} holders, but a cluster can have at most {} nodes: import fewer \
             of them. `leasehold compare` measures the whole file",
            count(nodes.len() as u64),
            count(MAX_NODES as u64)
        )));
    }
    let format = Format::Compact.variant_for(leases);
    let payload = codec::encode(format, leases).map_err(|error| writer.error(error))?;
    if payload.len() as u64 > MAX_BATCH_BYTES {
        let limit = MAX_BATCH_BYTES >> 20;
        return Err(writer.error(format_args!(
            "the batch would have more than {limit} MiB: import fewer tables"
        )));
    }
    let decoded =
        codec::decode_lenient(Some(format), &payload).map_err(|error| writer.error(error))?;
    let batch = decoded.batch.clone();
    writer.add_single_batch(&payload, decoded)?;
    let (mut record, settings) = derive_shape(
        &batch,
        &Assignments::new(),
        BTreeSet::new(),
        IgniteCluster::default(),
    );
    let config = settings.to_config().map_err(|error| writer.error(error))?;
    // An unknown retention would keep all history, but a list has none that is worth it.
    record.settings = to_stored(&config, &settings, |name| name != "retain");
    record.add_version(0, &[]);
    Ok(record)
}
