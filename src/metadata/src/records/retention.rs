//! Finds the history that can be compacted.

use std::time::Duration;

use leasehold_format::model::time::ClusterTime;
use leasehold_injected_bugs::inject;
use leasehold_metastorage::store::{Metastorage, Revision, StoreError};

use crate::catalog::Catalog;
use crate::records::cluster::RECORD_KEY;
use crate::records::read::ReadError;
use crate::records::{quota, sizes};

/// The longest time for which a cluster without an active driver keeps others from compacting.
const MAX_RETAINED: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// The revision to compact if this cluster needs no batch that was replaced before a time. It is
/// earlier if another cluster in the store keeps more history, and later if the store is short of
/// space.
pub(super) fn find_expired(
    store: &dyn Metastorage,
    before: ClusterTime,
) -> Result<Option<Revision>, StoreError> {
    let by_size = quota::revision_to_compact(store, store.quota_usage())?;
    let mut by_age = expired_revision(store, before)?;
    if store.is_shared() {
        by_age = match retain_history(store, by_age) {
            Ok(oldest_needed) => by_age.min(oldest_needed),
            // A store that has reached its quota takes no announcement.
            Err(_) if by_size.is_some() => None,
            Err(error) => return Err(error),
        };
    }
    inject!(HistoryNotCompacted, by_age = None);
    Ok(by_age.max(by_size))
}

/// The revision before that of the last batch before a time.
pub(crate) fn expired_revision(
    store: &dyn Metastorage,
    before: ClusterTime,
) -> Result<Option<Revision>, StoreError> {
    match sizes::read_last(store, before) {
        Ok(row) => Ok(row.map(|row| row.revision.saturating_sub(1))),
        Err(ReadError::Store(error)) => Err(error),
        // The next request finds a later row.
        Err(_) => Ok(None),
    }
}

/// Announces the history that this cluster needs: that from `expired` on, or all since its
/// creation. Returns the oldest revision that any cluster needs, or `None` while the cluster record
/// is lost.
fn retain_history(
    store: &dyn Metastorage,
    expired: Option<Revision>,
) -> Result<Option<Revision>, StoreError> {
    let Some(record) = store.get(RECORD_KEY, None)? else {
        return Ok(None);
    };
    let Ok(catalog) = Catalog::decode(record.value) else {
        return Ok(None);
    };
    // If the drivers stop now, all history has expired after the retention time.
    let valid_for = catalog.retention().batches.min(MAX_RETAINED)
        + 2 * catalog.record().limits.cleanup_interval;
    let from = expired.unwrap_or(record.create_revision);
    store.retain_history(from, valid_for).map(Some)
}
