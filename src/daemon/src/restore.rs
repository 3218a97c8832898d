//! The steps of a restore, and the check of a backup's contents.
//!
//! [`restore`] has the steps in their order. It builds the new store in a temporary directory, so
//! that a damaged backup or an interruption leaves nothing behind. The rules for the cluster record
//! are in `metadata/start/restore.rs`, and the bytes of a backup in `stores/backup.rs`.

use std::io;
use std::path::Path;
use std::time::Duration;

use leasehold_format::model::identity::ClusterId;
use leasehold_metadata::catalog::error::UnreadableRecord;
use leasehold_metadata::catalog::settings::HistoryCompaction;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metadata::records::copy::{PrefixError, check_not_nested, copy_cluster};
use leasehold_metadata::records::newer::check_not_newer;
use leasehold_metadata::records::outages::ENDED_PREFIX;
use leasehold_metadata::records::{
    BATCH_KEY, DELTA_PREFIX, ReadError, RecordError, SIZE_BUCKET_PREFIX, SIZE_PACK_PREFIX,
    SIZE_PREFIX, StoredState,
};
use leasehold_metadata::start::{
    Confirmation, LongestLeaseTooShort, Refusal, RestorePlan, StartError, check_restore_finished,
    with_history_compaction,
};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Entry, Metastorage, Revision, StoreError, Transaction};
use leasehold_stores::backup::{BackupReadError, BackupReader, BackupSummary};
use leasehold_stores::sled;
use leasehold_stores::temporary::TemporaryDirectory;
use serde::Serialize;
use thiserror::Error;

use crate::data_directory::{NewDataDirectory, PathError};
use crate::environment::SystemEnvironment;
use crate::temporaries::Temporaries;

/// The prefixes of the many keys that have no influence on whether a cluster can start.
const HISTORY_PREFIXES: [&[u8]; 4] = [
    SIZE_PREFIX,
    SIZE_PACK_PREFIX,
    SIZE_BUCKET_PREFIX,
    ENDED_PREFIX,
];

/// Where a backup is restored.
#[derive(Clone, Copy)]
pub enum Target<'a> {
    /// A data directory that is empty, or does not exist yet.
    Directory(&'a Path),
    /// An empty prefix of an etcd, and the setting for who deletes its old history.
    Etcd(&'a dyn Metastorage, HistoryCompaction),
}

/// The result of a restore.
pub struct Restored {
    /// What the backup has contained.
    pub contents: Contents,
    /// The cluster record and the identity that the restored cluster has got.
    pub plan: RestorePlan,
}

/// Restores a backup. For `longest_lease` and `confirm`, see [`RestorePlan::new`]. May block.
///
/// # Errors
/// If a step fails. No data directory is left then, except with [`RestoreError::NeedsRepair`].
pub fn restore<E>(
    backup: BackupReader<'_>,
    target: Target<'_>,
    mut check: ContentsCheck<'_>,
    longest_lease: Option<Duration>,
    confirm: impl FnOnce(ClusterId) -> Result<Confirmation, E>,
) -> Result<Restored, RestoreError<E>> {
    let observer = check.observer;
    let warn = |warning| observer.on_warning(warning);

    // 1. Create a store under a temporary name. A restore into etcd needs one too, so that a
    //    damaged backup writes nothing there.
    let temporary;
    let directory = match target {
        Target::Directory(data) => NewDataDirectory::prepare(data)?,
        Target::Etcd(etcd, _) => {
            check_not_nested(etcd)?;
            temporary = create_temporary_directory().map_err(RestoreError::Temporary)?;
            NewDataDirectory::prepare(&temporary.path().join("data"))?
        }
    };
    let store = directory.create_store(false)?;

    // 2. Copy the keys of the backup into that store.
    let loaded = store.load_backup(backup, |entry, copied| check.add(copied.revision, entry));
    let (store, summary) = loaded.map_err(|error| match error {
        sled::RestoreError::Backup(error) => RestoreError::Backup(error),
        sled::RestoreError::Store(error) => RestoreError::Store(error),
    })?;

    // 3. Check that a cluster can start from these keys.
    let contents = check.finish(summary);
    if let Some(why) = contents.unusable {
        let (Some(command), Target::Directory(_)) = (why.repair(), target) else {
            return Err(why.into());
        };
        // The user may have no other backup, and this one still has the sizes and the outages.
        drop(store);
        directory.finish(warn)?;
        return Err(RestoreError::NeedsRepair(why, command));
    }

    // 4. Begin a new generation of a real cluster, or give it a new id.
    let backed_up = read_catalog(&store)?.ok_or(Unusable::NoRecord)?;
    let confirm = |id| confirm(id).map_err(RestoreError::NotConfirmed);
    let plan = RestorePlan::new(backed_up, longest_lease, &SystemEnvironment, confirm)?;

    // 5. Give the store its final name, or copy it into etcd, with the new cluster record.
    match target {
        Target::Directory(_) => {
            plan.commit(&store)?;
            drop(store);
            directory.finish(warn)?;
        }
        Target::Etcd(etcd, compaction) => {
            let catalog = with_history_compaction(plan.catalog(), compaction, etcd)?;
            copy_cluster(&store, &catalog, etcd)?;
        }
    }
    Ok(Restored { contents, plan })
}

/// Creates a directory that is removed on drop, and also if a signal ends the process.
fn create_temporary_directory() -> io::Result<TemporaryDirectory> {
    let mut temporaries = Temporaries::lock();
    let directory = TemporaryDirectory::create("leasehold-restore-")?;
    temporaries.add(directory.path(), None);
    Ok(directory)
}

/// Why a restore has failed. `E` is the error of the operator's confirmation.
#[derive(Debug, Error)]
pub enum RestoreError<E> {
    /// The backup can't be read.
    #[error(transparent)]
    Backup(BackupReadError),
    /// The cluster record of the backup can't be read.
    #[error(transparent)]
    Record(#[from] ReadError),
    /// No cluster can start from the backup, so nothing is restored.
    #[error("no cluster can start from this backup: {0}")]
    Unusable(#[from] Unusable),
    /// The data directory is restored, but a cluster can start only after this command has repaired
    /// it.
    #[error("its keys are restored, but no cluster can start from them, because {0}")]
    NeedsRepair(Unusable, &'static str),
    /// There is no place for a temporary directory.
    #[error(transparent)]
    Temporary(io::Error),
    /// The data directory can't be created.
    #[error(transparent)]
    Directory(#[from] PathError),
    /// The new store has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The prefix of the etcd can't be used.
    #[error(transparent)]
    Etcd(#[from] PrefixError),
    /// It is not settled who deletes old history from the etcd.
    #[error(transparent)]
    Compaction(#[from] StartError),
    /// The backup has longer leases than the operator has said.
    #[error(transparent)]
    LongestLease(#[from] LongestLeaseTooShort),
    /// The operator has not confirmed that the old drivers are stopped.
    #[error("not confirmed")]
    NotConfirmed(E),
}

/// Shows the operator how a backup is being copied.
pub trait CopyObserver {
    /// Called after each key, with the totals so far.
    fn on_progress(&self, copied: BackupSummary);
    /// Called when all keys are copied, before any warning.
    fn on_copied(&self);
    /// Reports a problem that does not end the copying.
    fn on_warning(&self, warning: String);
}

/// Checks that `leasehold run` can read the scenario in a store. The caller provides this function,
/// because the daemon does not depend on the simulator.
pub type CheckScenario = fn(&dyn Metastorage) -> Result<(), StartError>;

/// Collects the values that a start reads while a backup is written or read, and checks them at the
/// end.
pub struct ContentsCheck<'a> {
    observer: &'a dyn CopyObserver,
    check_scenario: CheckScenario,
    copied: BackupSummary,
    /// The stored snapshot of the leases, or `None` if none has been seen, followed by its deltas.
    leases: Vec<Option<Entry>>,
    /// The values that a start reads, apart from the leases.
    state: Vec<Entry>,
}

impl<'a> ContentsCheck<'a> {
    /// Begins a check that reports its progress to `observer`.
    pub fn new(observer: &'a dyn CopyObserver, check_scenario: CheckScenario) -> Self {
        Self {
            observer,
            check_scenario,
            copied: BackupSummary::default(),
            leases: vec![None],
            state: Vec::new(),
        }
    }

    /// Reads a whole backup, and checks it.
    pub fn read(mut self, mut backup: BackupReader<'_>) -> Result<Contents, BackupReadError> {
        while let Some(entry) = backup.next()? {
            self.add(backup.revision(), &entry);
        }
        Ok(self.finish(backup.summary()))
    }

    /// Adds the next key of the backup, whose revision is `revision`.
    pub fn add(&mut self, revision: Revision, entry: &Entry) {
        let is_below = |prefix: &[u8]| entry.key.starts_with(prefix);
        if *entry.key == *BATCH_KEY {
            self.leases = vec![Some(entry.clone())];
        } else if is_below(DELTA_PREFIX) {
            self.leases.push(Some(entry.clone()));
        } else if !HISTORY_PREFIXES.into_iter().any(is_below) {
            self.state.push(entry.clone());
        }
        self.copied.revision = revision;
        self.copied.add(entry);
        self.observer.on_progress(self.copied);
    }

    /// Decodes the leases, and checks that a cluster can start. Damaged leases are only a warning,
    /// because a driver replaces them.
    pub fn finish(self, summary: BackupSummary) -> Contents {
        self.observer.on_copied();
        let leases = StoredState::from_entries(&self.leases)
            .map(|state| state.map_or(0, |state| state.delta_log.batch().len() as u64));
        let unusable = match &leases {
            Ok(_) => self.check_state().err(),
            Err(error) if error.is_loss() => {
                self.observer.on_warning(format!(
                    "{error}: the backup contains the damaged data unchanged; `leasehold verify` \
                     lists all damage"
                ));
                self.check_state().err()
            }
            Err(error) => Some(Unusable::Other(error.to_string())),
        };
        Contents {
            revision: summary.revision,
            keys: summary.keys,
            bytes: summary.bytes,
            leases: leases.ok(),
            unusable,
        }
    }

    /// Checks that `driver` or `run` can start from the values, with the readers that they use.
    fn check_state(&self) -> Result<(), Unusable> {
        let store = MemoryStore::new();
        for entry in &self.state {
            let put = Transaction::put(&entry.key, entry.value.to_vec());
            store.invoke(put).map_err(StartError::from)?;
        }
        check_restore_finished(&store)?;
        check_not_newer(&store).map_err(StartError::from)?;
        let catalog = read_catalog(&store).map_err(StartError::from)?;
        let catalog = catalog.ok_or(Unusable::NoRecord)?;
        if !catalog.record().is_for_real_processes() {
            (self.check_scenario)(&store)?;
        }
        Ok(())
    }
}

/// What a [`ContentsCheck`] has found in a backup.
#[derive(Debug, Serialize)]
pub struct Contents {
    /// The revision at which the keys were read.
    pub revision: Revision,
    /// Number of keys.
    pub keys: u64,
    /// Total size of the keys and values.
    pub bytes: u64,
    /// Number of leases. `None` if they are unreadable.
    pub leases: Option<u64>,
    /// Why no cluster can start from the backup. `None` if one can.
    #[serde(skip)]
    pub unusable: Option<Unusable>,
}

/// Why no cluster can start from a backup.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Unusable {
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
    pub const fn repair(&self) -> Option<&'static str> {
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
