//! Finds the revision up to which the store's history can be compacted, for
//! `StoreRequest::FindExpired`.
//!
//! The retention is set as a time, and the size records translate that into a revision. History
//! compaction affects the whole store, so clusters that share an etcd *announce* to each other how
//! much history they need.

use std::time::Duration;

use leasehold_format::model::time::ClusterTime;
use leasehold_injected_bugs::inject;
use leasehold_metastorage::store::{Metastorage, Revision, StoreError};

use crate::catalog::Catalog;
use crate::records::cluster::RECORD_KEY;
use crate::records::compaction::find_obstacle;
use crate::records::read::ReadError;
use crate::records::{quota, sizes};

/// The longest time for which a cluster without an active driver keeps others from compacting.
const MAX_RETAINED: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// The revision to compact if this cluster needs no batch that was replaced before a time. It is
/// earlier if another cluster in the store keeps more history, and later if the store is short of
/// space. Nothing expires by age in a store that this driver must not compact.
pub(super) fn find_expired(
    store: &dyn Metastorage,
    before: ClusterTime,
) -> Result<Option<Revision>, StoreError> {
    let by_size = quota::revision_to_compact(store, store.quota_usage())?;
    let mut by_age = expired_revision(store, before)?;
    if store.is_shared() {
        by_age = match limit_in_shared_store(store, by_age) {
            Ok(limit) => by_age.min(limit),
            // A full store refuses the write by which this cluster announces the history that it
            // needs. The compaction that frees space must go ahead anyway.
            Err(_) if by_size.is_some() => None,
            Err(error) => return Err(error),
        };
    }
    inject!(HistoryNotCompacted, by_age = None);
    Ok(by_age.max(by_size))
}

/// The newest revision that can be compacted so that the last batch before the time `before` stays
/// readable. `None` if no size record of such a batch can be read.
pub(crate) fn expired_revision(
    store: &dyn Metastorage,
    before: ClusterTime,
) -> Result<Option<Revision>, StoreError> {
    match sizes::read_last(store, before) {
        Ok(size_record) => {
            Ok(size_record.map(|size_record| size_record.revision.saturating_sub(1)))
        }
        Err(ReadError::Store(error)) => Err(error),
        // This size record can't be read. Nothing is compacted for its age until a later request
        // finds a newer one.
        Err(_) => Ok(None),
    }
}

/// Tells the other clusters in a shared store which history this one needs: from the revision
/// `expired` on, or all since its creation if that is `None`. Returns the oldest revision that any
/// cluster needs. Returns `None` if this driver must not compact, or while the cluster record is
/// lost.
fn limit_in_shared_store(
    store: &dyn Metastorage,
    expired: Option<Revision>,
) -> Result<Option<Revision>, StoreError> {
    let Some(record) = store.get(RECORD_KEY, None)? else {
        return Ok(None);
    };
    let Ok(catalog) = Catalog::decode(record.value) else {
        return Ok(None);
    };
    // The announcement must end by itself in case the drivers stop. After the retention time, the
    // cluster then needs none of its history.
    let valid_for = catalog.retention().batches.min(MAX_RETAINED)
        + 2 * catalog.record().limits.cleanup_interval;
    let from = expired.unwrap_or(record.create_revision);
    // Even a driver that does not compact announces its needs, because another cluster may compact.
    let oldest_needed = store.retain_history(from, valid_for)?;
    let obstacle = find_obstacle(store, catalog.settings().store.history_compaction)?;
    Ok(obstacle.is_none().then_some(oldest_needed))
}
