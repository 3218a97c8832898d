//! How many partitions a cluster can have, with its settings and its store.
//!
//! A change that exceeds a limit is refused before it is stored. The limits are estimates, so a
//! driver also handles a batch that is too large all the same (`writer.rs` of the driver).

use leasehold_format::codec::{Format, naive_row_size, naive_size};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::GroupKind;
use leasehold_format::model::time::DurationExt;
use leasehold_metastorage::store::{MAX_VALUE_BYTES, Metastorage};
use leasehold_text::duration::duration_text;
use leasehold_text::numbers::count;
use thiserror::Error;

use crate::catalog::Catalog;
use crate::catalog::error::SettingError;
use crate::catalog::record::ClusterKind;
use crate::catalog::storage_policy::StorageFormat;

/// The partitions that a driver process may have for each millisecond of the lease interval. Some
/// of its steps handle all partitions at once, for example when a node joins or a table is dropped,
/// and a renewal must wait for such a step.
const MAX_GROUPS_PER_MS: u64 = 125;

/// Maximum size of the node names of all leases of a batch together, megabytes.
const MAX_NAME_MEGABYTES: u64 = 256;

/// The node names of all leases of a batch take this number of megabytes, which is above the limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error(
    "the node names are too long.\nWritten out for each lease they take {} MB, but the limit is {} MB.\n\
     Use shorter names or fewer leases",
    count(*.0),
    MAX_NAME_MEGABYTES
)]
pub struct NamesTooLong(u64);

/// Checks a batch from another system. Most formats store a name once, but `naive` and lists of
/// leases repeat it for each lease, so a small file could fill the memory.
///
/// # Errors
/// If the repeated names take more than 256 MB.
pub fn check_name_bytes(batch: &LeaseBatch) -> Result<(), NamesTooLong> {
    let bytes = naive_size(batch) - batch.len() * naive_row_size(0, None);
    match bytes as u64 / 1_000_000 {
        ..=MAX_NAME_MEGABYTES => Ok(()),
        megabytes => Err(NamesTooLong(megabytes)),
    }
}

/// The most partitions that a driver process may have, however long the lease interval is. A busy
/// driver must also answer its nodes and standbys in time, and their time-outs don't grow with the
/// lease interval.
const MAX_GROUPS_OF_PROCESS: u64 = 2_000_000;

/// The size that a batch of a driver process may have for each millisecond of the lease interval,
/// bytes.
const MAX_BYTES_PER_MS: u64 = 8_000;

/// The size of the conditions, the size record and the other small parts of a batch's transaction,
/// bytes.
const TRANSACTION_BYTES: u64 = 2_000;

/// The size of the operation with which a snapshot deletes a delta, bytes.
const DELETION_BYTES: u64 = 64;

/// The size of a node in the dictionary of a batch, without its name, bytes.
const NODE_BYTES: u64 = 20;

/// Checks that the store and a driver can handle the cluster `new`. `old` is the cluster before the
/// change, or `None` if it is being created. A cluster that is above a limit already can still
/// start, and can be changed in any way that does not make that worse. May block.
///
/// # Errors
/// If the cluster has too many partitions. The error names the lowest limit, and how to raise it.
pub fn check_capacity(
    store: &dyn Metastorage,
    old: Option<&Catalog>,
    new: &Catalog,
) -> Result<(), SettingError> {
    let limit_of = |catalog: &Catalog| {
        let storage = catalog.settings().store.storage_format();
        // Asking etcd for its quota takes a request, so it is only done for the layout `full`, the
        // only one whose limit depends on the quota.
        let usage = match storage.snapshot_every {
            1 => store.quota_usage(),
            _ => None,
        };
        let deployment = Deployment {
            storage,
            write_bytes: store.max_write_bytes(),
            quota_bytes: usage.map(|usage| usage.quota_bytes),
            is_store_shared: store.is_shared(),
            is_real: catalog.record().kind == ClusterKind::Real,
        };
        lowest_limit(&deployment, catalog)
    };
    let groups = new.tables().group_count();
    if let Some(old) = old
        && groups <= old.tables().group_count()
    {
        let has_same_settings =
            old.settings() == new.settings() && old.record().kind == new.record().kind;
        if has_same_settings || limit_of(old).groups <= limit_of(new).groups {
            return Ok(());
        }
    }
    let limit = limit_of(new);
    if groups <= limit.groups {
        return Ok(());
    }
    Err(SettingError(format!(
        "the cluster would have {} partitions, but its limit is {}, because {}",
        count(groups),
        count(limit.groups),
        limit.reason
    )))
}

/// The most partitions that [`check_capacity`] allows a driver process, if it uses this format and
/// its store has these limits in bytes.
pub fn max_groups_of_driver(
    catalog: &Catalog,
    storage: StorageFormat,
    max_request_bytes: Option<u64>,
    quota_bytes: Option<u64>,
) -> u64 {
    let deployment = Deployment {
        storage,
        write_bytes: max_request_bytes
            .unwrap_or(u64::MAX)
            .min(MAX_VALUE_BYTES as u64),
        quota_bytes,
        is_store_shared: true,
        is_real: true,
    };
    lowest_limit(&deployment, catalog).groups
}

/// How and where the batches of a cluster are stored.
struct Deployment {
    storage: StorageFormat,
    /// The largest transaction that the store takes, bytes.
    write_bytes: u64,
    quota_bytes: Option<u64>,
    is_store_shared: bool,
    /// Whether the driver runs in real time.
    is_real: bool,
}

/// A maximum number of partitions.
struct Limit {
    groups: u64,
    /// What causes the limit, and how to raise it.
    reason: String,
}

impl Limit {
    fn lower_to(&mut self, groups: u64, reason: String) {
        if groups < self.groups {
            *self = Self { groups, reason };
        }
    }
}

fn lowest_limit(deployment: &Deployment, catalog: &Catalog) -> Limit {
    let settings = catalog.settings();
    let storage = deployment.storage;
    let format = storage.format;
    let write_bytes = deployment.write_bytes;
    let advice = if format != Format::Columnar {
        "use --format columnar"
    } else if deployment.is_store_shared {
        "raise etcd's --max-request-bytes on each member, and restart the drivers"
    } else {
        "use fewer partitions"
    };
    let mut limit = Limit {
        groups: groups_in(write_bytes, storage, catalog),
        reason: format!(
            "a {format} batch must fit into the {write_bytes} bytes that the store takes at once: {advice}"
        ),
    };
    if storage.snapshot_every == 1
        && let Some(quota_bytes) = deployment.quota_bytes
    {
        let batches = catalog
            .record()
            .limits
            .cleanup_interval
            .millis()
            .div_ceil(settings.timings.renewal_interval().millis());
        limit.lower_to(
            groups_in(quota_bytes / 3 / batches, storage, catalog),
            format!(
                "the batches of a minute must fit into a third of etcd's quota of {quota_bytes} bytes: use --layout delta"
            ),
        );
    }
    // These limits are about the speed of a real driver. In a simulation, cluster time stands still
    // while the driver computes.
    if deployment.is_real {
        let interval = settings.timings.lease_interval;
        let too_late = format!(
            "a driver would renew leases of {} too late",
            duration_text(interval)
        );
        limit.lower_to(
            MAX_GROUPS_OF_PROCESS,
            "a driver would answer its nodes too late: use fewer partitions".to_owned(),
        );
        limit.lower_to(
            MAX_GROUPS_PER_MS * interval.millis(),
            format!(
                "{too_late}: a longer --lease-interval allows up to {}",
                count(MAX_GROUPS_OF_PROCESS)
            ),
        );
        limit.lower_to(
            groups_in(MAX_BYTES_PER_MS * interval.millis(), storage, catalog),
            format!("{too_late} in the format {format}: use --format columnar"),
        );
    }
    limit
}

/// The number of leases whose whole batch fits into a transaction of this size.
///
/// The sizes are those after a long run, when the leases have different starts. docs/BENCHMARKS.md
/// has the measurements.
fn groups_in(transaction_bytes: u64, storage: StorageFormat, catalog: &Catalog) -> u64 {
    let names = catalog.nodes().iter().map(|name| name.len());
    let longest_name = names.max().unwrap_or(0);
    let tables = catalog.tables();
    let has_small_tables = 4 * tables.count(GroupKind::Table) > tables.group_count();
    let lease_bytes = match storage.format {
        Format::Naive => naive_row_size(longest_name, None) as u64,
        Format::Columnar => 2,
        // The compact formats store an id and a number of partitions for each table, which adds to
        // the size of a lease if the tables are small.
        _ if has_small_tables => 10,
        _ => 8,
    };
    let dictionary_bytes = catalog.nodes().len() as u64 * (NODE_BYTES + longest_name as u64);
    let deletion_bytes = u64::from(storage.snapshot_every) * DELETION_BYTES;
    transaction_bytes.saturating_sub(TRANSACTION_BYTES + dictionary_bytes + deletion_bytes)
        / lease_bytes
}
