//! The cluster of a data directory as the start of a scenario, for `--data` of `check`, `plan` and `compare`.

use std::path::Path;
use std::time::Duration;

use crate::cli::live;
use crate::cli::output::{CommandError, Context, warn};
use crate::cli::query::{LOCK_TIMEOUT, open_directory};
use crate::cluster::scenario::{Layout, Scenario};
use crate::codec::record::decode_record;
use crate::daemon::imported::ImportedCluster;
use crate::daemon::recovery::load_initial_state;
use crate::metastorage::store::Metastorage;
use crate::model::timings::{MAX_LEASE_INTERVAL_MS, MIN_LEASE_INTERVAL_MS, Timings};
use crate::placement::record::{BATCH_KEY, SizeRow, size_range};

/// Replaces the cluster of a scenario by that of a data directory, which is not changed. Format and layout are
/// replaced unless `scenario_text`, the scenario's file, sets them. Returns the [`imported_interval`].
///
/// Afterwards the caller must handle signals.
pub(crate) fn load(
    data: &Path,
    scenario: &mut Scenario,
    scenario_text: &str,
) -> Result<Option<Duration>, CommandError> {
    let store = open_directory(data, LOCK_TIMEOUT)?;
    if !load_initial_state(&*store, scenario)? {
        let why = "its latest revision has no leases: create a directory with `leasehold import` or `leasehold run`";
        return Err(CommandError::with_context(data.display(), why));
    }
    let imported = ImportedCluster::read(&*store)?;
    if !is_set(scenario_text, "store", "format")
        && let Some(snapshot) = store.get(BATCH_KEY, None)?
    {
        scenario.store.format = decode_record(&snapshot.value)
            .context(data.display())?
            .format;
    }
    if !is_set(scenario_text, "store", "layout") {
        scenario.store.layout = stored_layout(&*store)?;
    }
    drop(store);
    live::forget_temporary_files();
    Ok(imported.and_then(|imported| imported_interval(&imported, scenario_text)))
}

/// The lease interval of an imported cluster, as a default for `--lease-interval`. `None` if it is the usual one, or if
/// the scenario's file has its own.
pub(crate) fn imported_interval(
    imported: &ImportedCluster,
    scenario_text: &str,
) -> Option<Duration> {
    let interval = imported.lease_interval_ms?;
    if interval == Timings::default().lease_interval_ms
        || is_set(scenario_text, "timings", "lease_interval_ms")
    {
        return None;
    }
    if !(MIN_LEASE_INTERVAL_MS..=MAX_LEASE_INTERVAL_MS).contains(&interval) {
        warn(format_args!(
            "the imported lease interval of {interval} ms is not supported, and is ignored"
        ));
        return None;
    }
    Some(Duration::from_millis(interval))
}

/// The layout of the last batches.
fn stored_layout(store: &dyn Metastorage) -> Result<Layout, CommandError> {
    let mut last = size_range(None);
    (last.limit, last.reverse) = (Some(8), true);
    let is_delta = |entry| SizeRow::from_entry(entry).is_ok_and(|row| row.is_delta());
    Ok(match store.range(&last)?.iter().any(is_delta) {
        true => Layout::Delta,
        false => Layout::Full,
    })
}

fn is_set(scenario_text: &str, section: &str, key: &str) -> bool {
    let file: toml::Table = scenario_text.parse().unwrap_or_default();
    file.get(section)
        .is_some_and(|section| section.get(key).is_some())
}
