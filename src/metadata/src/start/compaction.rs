//! Makes sure that a cluster does not begin in an etcd whose history no one compacts.

use leasehold_metastorage::store::Metastorage;
use serde_json::json;

use crate::catalog::Catalog;
use crate::catalog::settings::HistoryCompaction;
use crate::records::compaction::{Obstacle, find_obstacle};
use crate::start::error::{Refusal, StartError};

/// Checks that a driver would compact the store by itself, or that the user has said who does.
pub(super) fn check_compaction(
    store: &dyn Metastorage,
    setting: HistoryCompaction,
) -> Result<(), StartError> {
    if setting.is_auto()
        && let Some(obstacle) = find_obstacle(store, setting)?
    {
        return Err(Refusal::NoCompaction(obstacle).into());
    }
    Ok(())
}

/// Returns a note if the drivers are to compact, but could not do so as the present etcd user. That
/// is no error, because they may log in as another one. If etcd does not tell, there is no note.
pub(super) fn describe_obstacle(
    store: &dyn Metastorage,
    setting: HistoryCompaction,
) -> Option<String> {
    match find_obstacle(store, setting).ok()?? {
        Obstacle::External => None,
        obstacle => Some(format!(
            "a driver with this etcd user would not compact the history, because {obstacle}. {}",
            obstacle.remedy()
        )),
    }
}

/// The cluster record of a backup, for the etcd `target`. `setting` replaces the one in the backup,
/// which may have been chosen for another etcd. May block.
///
/// # Errors
/// If the store fails, or if `setting` is `auto` and a driver would not compact the store.
pub fn with_history_compaction(
    catalog: &Catalog,
    setting: HistoryCompaction,
    target: &dyn Metastorage,
) -> Result<Catalog, StartError> {
    check_compaction(target, setting)?;
    let mut record = catalog.record().clone();
    let chosen = &mut record.settings.chosen;
    if setting.is_auto() {
        chosen.remove(HistoryCompaction::KEY);
    } else {
        chosen.insert(HistoryCompaction::KEY.to_owned(), json!(setting));
    }
    record.exclude_lossy_releases();
    Ok(Catalog::new(record))
}
