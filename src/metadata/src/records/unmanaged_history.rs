//! [`UnmanagedHistory`]: the facts from which a driver that does not compact its store can tell
//! whether something else does.

use leasehold_format::model::time::ClusterTime;
use leasehold_metastorage::store::{Metastorage, QuotaUsage, Revision, StoreError};

use crate::catalog::settings::HistoryCompaction;
use crate::records::compaction::{Obstacle, find_obstacle, read_intact_catalog};
use crate::records::retention::expired_revision;

/// The history of a store that this driver does not compact.
#[derive(Clone, Debug)]
pub struct UnmanagedHistory {
    /// Who should compact, according to the cluster record.
    pub setting: HistoryCompaction,
    /// Why this driver does not compact.
    pub obstacle: Obstacle,
    /// The highest revision that any user of the store has compacted.
    pub compacted: Revision,
    /// Whether the store still has batches that are older than `retain`.
    pub has_expired_batches: bool,
    /// How full the store is, if it says so.
    pub usage: Option<QuotaUsage>,
}

impl UnmanagedHistory {
    /// Reads the state of the history at the time `now`. `None` if this driver compacts the store,
    /// or if the cluster record is lost. May block.
    ///
    /// # Errors
    /// If the store can't be read.
    pub fn read(store: &dyn Metastorage, now: ClusterTime) -> Result<Option<Self>, StoreError> {
        let Some(catalog) = read_intact_catalog(store)? else {
            return Ok(None);
        };
        let setting = catalog.settings().store.history_compaction;
        let Some(obstacle) = find_obstacle(store, setting)? else {
            return Ok(None);
        };
        let expired = expired_revision(store, now - catalog.retention().batches)?;
        let compacted = store.compacted_revision()?;
        Ok(Some(Self {
            setting,
            obstacle,
            compacted,
            has_expired_batches: expired.is_some_and(|expired| expired > compacted),
            usage: store.quota_usage(),
        }))
    }
}
