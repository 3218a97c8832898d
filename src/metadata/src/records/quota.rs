//! Keeps a store below its quota, at which it would refuse renewals.
//!
//! History is usually compacted by age. If it grows fast, or is kept for long, the quota comes
//! first. So the usage is checked once a minute, and before each change of the cluster record.

use leasehold_metastorage::store::{
    Metastorage, QuotaUsage, Reason, ReasonKind, Revision, StoreError,
};

use crate::records::keys::HEARTBEAT_KEY;

/// If the store is short of space, returns the revision up to which its history must be compacted,
/// whatever its age. Only the revisions since the last heartbeat stay, because watchers may not
/// have received them yet.
pub(super) fn revision_to_compact(
    store: &dyn Metastorage,
    usage: Option<QuotaUsage>,
) -> Result<Option<Revision>, StoreError> {
    if !usage.is_some_and(QuotaUsage::needs_compaction) {
        return Ok(None);
    }
    let heartbeat = store.get(HEARTBEAT_KEY, None)?;
    Ok(heartbeat.map(|entry| entry.mod_revision.saturating_sub(1)))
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
