//! Keeps a store below its quota, at which it would refuse renewals.
//!
//! History is usually compacted by age. If it grows fast, or is kept for long, the quota comes
//! first. So the usage is checked once a minute, and before each change of the cluster record.
//!
//! A full etcd stops all its applications. So close to the quota, even a driver that otherwise
//! leaves the history alone (see `compaction.rs`) compacts it, if etcd allows that.

use leasehold_metastorage::store::{
    Metastorage, QuotaUsage, Reason, ReasonKind, Revision, StoreError,
};

use crate::records::compaction::{find_obstacle, read_intact_catalog};
use crate::records::keys::{BATCH_KEY, HEARTBEAT_KEY};

/// If the store is short of space, returns the revision up to which its history must be compacted,
/// whatever its age. Only the revisions since the last heartbeat stay, because watchers may not
/// have received them yet.
pub(super) fn revision_to_compact(
    store: &dyn Metastorage,
    usage: Option<QuotaUsage>,
) -> Result<Option<Revision>, StoreError> {
    let Some(usage) = usage.filter(|usage| usage.needs_compaction()) else {
        return Ok(None);
    };
    if store.is_shared() && !usage.is_nearly_full() && can_leave_to_others(store, usage)? {
        return Ok(None);
    }
    let heartbeat = store.get(HEARTBEAT_KEY, None)?;
    Ok(heartbeat.map(|entry| entry.mod_revision.saturating_sub(1)))
}

/// Whether this driver is not responsible for history compaction, and its renewals can't make the
/// store nearly full before the next check. Each renewal is assumed to store a snapshot.
fn can_leave_to_others(store: &dyn Metastorage, usage: QuotaUsage) -> Result<bool, StoreError> {
    // Without the cluster record, it is unknown whether the driver is responsible.
    let Some(catalog) = read_intact_catalog(store)? else {
        return Ok(true);
    };
    let settings = catalog.settings();
    if find_obstacle(store, settings.store.history_compaction)?.is_none() {
        return Ok(false);
    }
    let snapshot = store.get(BATCH_KEY, None)?;
    let snapshot_bytes = snapshot.map_or(0, |entry| entry.value.len());
    let until_next_check = catalog.record().limits.cleanup_interval;
    let renewals = until_next_check.div_duration_f64(settings.timings.lease_interval / 2);
    let growth_bytes = (renewals * snapshot_bytes as f64) as u64;
    let expected = QuotaUsage {
        used_bytes: usage.used_bytes.saturating_add(growth_bytes),
        ..usage
    };
    Ok(!expected.is_nearly_full())
}

/// Compacts the history if that is needed before a new cluster record is stored.
///
/// # Errors
/// [`StoreError::Full`] if the record creates tables and the store has too little space for them.
/// Any error of reading the heartbeat.
pub(super) fn prepare_swap(
    store: &dyn Metastorage,
    creates_tables: bool,
) -> Result<(), StoreError> {
    let Some(usage) = store.quota_usage() else {
        return Ok(());
    };
    if let Some(revision) = revision_to_compact(store, Some(usage))? {
        // A new node may depend on the new cluster record, so a failed compaction must not keep it
        // from being stored.
        let _ = store.compact(revision);
    }
    if creates_tables && usage.is_nearly_full() {
        return Err(StoreError::Full(Reason::new(
            ReasonKind::Space,
            format!(
                "the store uses {usage}, and keeps the rest for renewals (raise the quota, or delete other data)"
            ),
        )));
    }
    Ok(())
}
