//! What `backup` and `restore` find in a backup while they copy it: its counts, and whether a
//! cluster can start from it.

use std::time::Duration;

use indicatif::ProgressBar;
use leasehold_metadata::catalog::error::UnreadableRecord;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metadata::records::newer::check_not_newer;
use leasehold_metadata::records::outages::ENDED_PREFIX;
use leasehold_metadata::records::{
    BATCH_KEY, DELTA_PREFIX, RecordError, SIZE_BUCKET_PREFIX, SIZE_PACK_PREFIX, SIZE_PREFIX,
    StoredState,
};
use leasehold_metadata::start::{Refusal, StartError, check_restore_finished};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Entry, Metastorage, Revision, Transaction};
use leasehold_scenario::check_stored_scenario;
use leasehold_stores::backup::BackupSummary;
use serde_json::{Value, json};
use thiserror::Error;

use crate::output::{self, count, counted, live};

/// The prefixes of the many keys that have no influence on whether a cluster can start.
const HISTORY_PREFIXES: [&[u8]; 4] = [
    SIZE_PREFIX,
    SIZE_PACK_PREFIX,
    SIZE_BUCKET_PREFIX,
    ENDED_PREFIX,
];

/// Keys between two updates of the progress line.
const KEYS_PER_UPDATE: u64 = 256;

/// Shows the progress of a backup or a restore. It also collects the stored snapshot and its
/// deltas and the other values that a start reads, so that it can check them at the end.
pub(crate) struct CopyProgress {
    bar: ProgressBar,
    keys: u64,
    bytes: u64,
    /// The stored snapshot of the leases, or `None` if none has been seen, followed by its deltas.
    leases: Vec<Option<Entry>>,
    state: Vec<Entry>,
}

impl CopyProgress {
    pub(crate) fn new() -> Self {
        let bar = live::progress_bar("{spinner} {msg}");
        bar.enable_steady_tick(Duration::from_millis(200));
        Self {
            bar,
            keys: 0,
            bytes: 0,
            leases: vec![None],
            state: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, revision: Revision, entry: &Entry) {
        self.keys += 1;
        self.bytes += (entry.key.len() + entry.value.len()) as u64;
        if *entry.key == *BATCH_KEY {
            self.leases = vec![Some(entry.clone())];
        } else if entry.key.starts_with(DELTA_PREFIX) {
            self.leases.push(Some(entry.clone()));
        } else if !HISTORY_PREFIXES
            .iter()
            .any(|prefix| entry.key.starts_with(prefix))
        {
            self.state.push(entry.clone());
        }
        if self.keys.is_multiple_of(KEYS_PER_UPDATE) {
            let keys = count(self.keys);
            let bytes = count(self.bytes);
            self.bar
                .set_message(format!("revision {revision}: {keys} keys, {bytes} bytes"));
        }
    }

    /// Clears the progress line and decodes the leases. Damaged leases are a warning.
    pub(crate) fn finish(self, summary: BackupSummary) -> Contents {
        self.bar.finish_and_clear();
        let leases = StoredState::from_entries(&self.leases)
            .map(|state| state.map_or(0, |state| state.delta_log.batch().len() as u64));
        if let Err(error) = &leases
            && error.is_loss()
        {
            output::warn(format!(
                "{error}: the backup contains the damaged data unchanged; `leasehold verify` \
                 lists all damage"
            ));
        }
        Contents {
            summary,
            leases,
            state: self.state,
        }
    }
}

/// Counts of the data in a backup.
pub(crate) struct Contents {
    summary: BackupSummary,
    /// The number of leases, or why they are unreadable.
    leases: Result<u64, RecordError>,
    /// The values that a start reads, apart from the leases.
    state: Vec<Entry>,
}

impl Contents {
    /// Checks that `driver` or `run` can start from the backup, with the readers that they use.
    /// Damaged leases are no obstacle, because a driver replaces them.
    pub(crate) fn check_is_usable(&self) -> Result<(), Unusable> {
        if let Err(error) = &self.leases
            && !error.is_loss()
        {
            return Err(Unusable::Other(error.to_string()));
        }
        let store = MemoryStore::new();
        for entry in &self.state {
            let put = Transaction::put(&entry.key, entry.value.to_vec());
            store.invoke(put).map_err(StartError::from)?;
        }
        check_restore_finished(&store)?;
        check_not_newer(&store).map_err(StartError::from)?;
        let catalog = read_catalog(&store).map_err(StartError::from)?;
        if !catalog
            .ok_or(Unusable::NoRecord)?
            .record()
            .is_for_real_processes()
        {
            check_stored_scenario(&store)?;
        }
        Ok(())
    }

    pub(crate) fn text(&self) -> String {
        let leases = self.leases.as_ref().map(|leases| counted(*leases, "lease"));
        format!(
            "revision {}: {}, {}, {}",
            self.summary.revision,
            counted(self.summary.keys, "key"),
            counted(self.summary.bytes, "byte"),
            leases.unwrap_or_else(|_| "unreadable leases".to_owned()),
        )
    }

    /// The counts as a JSON object. Its field `path_key` says where the data is, and has the value
    /// `path`.
    pub(crate) fn json(&self, path_key: &str, path: &str) -> Value {
        json!({
            "revision": self.summary.revision,
            "keys": self.summary.keys,
            "bytes": self.summary.bytes,
            "leases": self.leases.as_ref().ok(),
            path_key: path,
        })
    }
}

/// Why no cluster can start from a backup.
#[derive(Debug, Error)]
pub(crate) enum Unusable {
    #[error("it has no cluster record")]
    NoRecord,
    #[error("its cluster record is damaged")]
    DamagedRecord,
    #[error("its scenario is damaged")]
    DamagedScenario,
    #[error("it is only a part of a cluster, from an unfinished restore")]
    UnfinishedRestore,
    #[error("{0}")]
    Other(String),
}

impl Unusable {
    /// The command that makes a store with this fault usable again, if there is one.
    pub(crate) const fn repair(&self) -> Option<&'static str> {
        match self {
            Self::NoRecord | Self::DamagedRecord => Some("leasehold init --cluster-id ID"),
            Self::DamagedScenario => Some("leasehold run --end-operations"),
            Self::UnfinishedRestore | Self::Other(_) => None,
        }
    }
}

impl From<StartError> for Unusable {
    fn from(error: StartError) -> Self {
        match error {
            StartError::Record(RecordError::Cluster(UnreadableRecord::Damaged)) => {
                Self::DamagedRecord
            }
            StartError::DamagedScenario(_) => Self::DamagedScenario,
            StartError::Refused(Refusal::UnfinishedRestore) => Self::UnfinishedRestore,
            StartError::Newer(reason) => Self::Other(reason),
            error => Self::Other(error.to_string()),
        }
    }
}
