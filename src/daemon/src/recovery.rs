//! The first steps of the daemon: opening the store, and writing the instance file.
//!
//! The *instance file* is `instance.json` in the data directory. It names the process that runs on
//! the directory and its URL, so that a command with the same `--data` can ask that process instead
//! of opening the locked store.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use leasehold_embed::tls::{Tls, TlsFiles};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::StoreError;
#[cfg(feature = "etcd")]
use leasehold_stores::etcd::EtcdStore;
use leasehold_stores::etcd_options::EtcdOptions;
use leasehold_stores::files::{NewDirectories, file_id, give_to_owner_of_parent};
use leasehold_stores::links::{may_read_for, open_regular};
use leasehold_stores::sled::{SledOptions, SledStore};
use serde::{Deserialize, Serialize};

use crate::DaemonError;
use crate::clock::Speed;
use crate::store_client::OpenStore;

/// The kind and place of a store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StoreKind {
    /// sled, in this data directory.
    Sled(PathBuf),
    /// In memory, until the process ends.
    Memory,
    /// An etcd cluster, which several drivers can share.
    Etcd(Box<EtcdOptions>),
}

impl StoreKind {
    /// Loads the certificate files for etcd and keeps reloading them, only so that the log and the
    /// metrics can report their expiry. `None` if there are no such files, or they can't be loaded.
    pub fn certificates(&self) -> Option<Tls> {
        let Self::Etcd(options) = self else {
            return None;
        };
        // A certificate may come from a pipe, which can be read only once. The client of etcd needs
        // that one read.
        if ![&options.cacert, &options.cert, &options.key]
            .into_iter()
            .flatten()
            .all(|file| file.is_file())
        {
            return None;
        }
        let files = TlsFiles {
            trusted_ca: options.cacert.clone().or(options.cert.clone())?,
            identity: options.cert.clone().zip(options.key.clone()),
        };
        Tls::load(&files, false).ok()
    }
}

impl std::fmt::Display for StoreKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Sled(data) => write!(f, "the directory {}", data.display()),
            Self::Memory => f.write_str("memory"),
            Self::Etcd(options) => write!(f, "{}", options.address),
        }
    }
}

/// How long sled's threads may keep the lock of a store that this process has closed.
const REOPEN_TIMEOUT: Duration = Duration::from_secs(20);

/// Opens a store, and creates it if it does not exist. At full speed, sled [defers
/// syncs](SledOptions::defer_sync).
///
/// # Errors
/// If the store can't be opened, is in use, or holds leases that this build can't read.
pub fn open(kind: &StoreKind, speed: Speed) -> Result<OpenStore, DaemonError> {
    match kind {
        StoreKind::Memory => Ok(OpenStore::new(Arc::new(MemoryStore::new()))),
        #[cfg(feature = "etcd")]
        StoreKind::Etcd(options) => Ok(OpenStore::new(Arc::new(EtcdStore::open(options)?))),
        #[cfg(not(feature = "etcd"))]
        StoreKind::Etcd(_) => Err(DaemonError::EtcdUnsupported),
        StoreKind::Sled(data) => {
            let _directories = create_directory(data)?;
            let is_new = !store_path(data).exists();
            let store = open_sled(data, sled_options(speed))?;
            if is_new {
                give_to_owner_of_parent(&store_path(data));
            }
            Ok(store)
        }
    }
}

/// Creates a data directory, if it is missing.
///
/// # Errors
/// If it can't be created.
pub fn create_directory(data: &Path) -> Result<NewDirectories, DaemonError> {
    NewDirectories::create(data).map_err(|error| DaemonError::Directory {
        path: data.to_owned(),
        reason: error.to_string(),
    })
}

/// Closes the store of a data directory, replaces its file with a smaller one, and opens it again.
/// This is separate from [`open`], because a command may still be refused after it has opened the
/// store. `store` must have no clones.
///
/// # Errors
/// If the store can't be opened again, for example because another process has opened it meanwhile.
pub fn defragment(store: OpenStore, data: &Path, speed: Speed) -> Result<OpenStore, DaemonError> {
    drop(store);
    let options = SledOptions {
        defragment: true,
        lock_timeout: REOPEN_TIMEOUT,
        ..sled_options(speed)
    };
    open_sled(data, options)
}

fn sled_options(speed: Speed) -> SledOptions {
    SledOptions {
        defragment: false,
        log_small_commits: true,
        defer_sync: speed == Speed::Max,
        ..SledOptions::create_if_missing()
    }
}

fn open_sled(data: &Path, options: SledOptions) -> Result<OpenStore, DaemonError> {
    match SledStore::open(store_path(data), options) {
        Ok(sled) => Ok(OpenStore::of_sled(Arc::new(sled))),
        Err(StoreError::Locked(reason)) => {
            Err(DaemonError::InUse(in_use_message(data, reason.to_string())))
        }
        Err(error) => Err(error.into()),
    }
}

fn in_use_message(data: &Path, reason: String) -> String {
    match Instance::read(data) {
        Some(Instance { pid, url, .. }) => format!(
            "{} is in use by process {pid}, which listens on {url}: stop it, or choose another \
             directory with --data",
            data.display()
        ),
        None => reason,
    }
}

/// Name of the instance file in a data directory.
pub const INSTANCE_FILE: &str = "instance.json";

/// Maximum number of bytes that are read of an instance file.
const MAX_INSTANCE_BYTES: u64 = 1 << 20;

/// Path of the store in a data directory.
pub fn store_path(data: &Path) -> PathBuf {
    data.join("store")
}

/// The process that runs on a data directory. Commands find it by the instance file, which remains
/// if the process is killed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Instance {
    /// A random number that the process has drawn at its start. Commands send it with each
    /// request, so that another process at the same URL refuses them.
    pub id: String,
    /// The [`file_id`] of the data directory. It reveals an instance file that was copied from
    /// another directory.
    pub directory: String,
    /// Process id.
    pub pid: u32,
    /// URL of its server, such as `http://127.0.0.1:7117`.
    pub url: String,
    /// File with the token for its server, if it needs one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// TLS files of its server, if it has TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsFiles>,
}

impl Instance {
    /// Reads the instance file, if there is a valid one that was written for this directory. Its
    /// process may have ended.
    pub fn read(data: &Path) -> Option<Self> {
        let file = open_regular(&data.join(INSTANCE_FILE), File::options().read(true)).ok()?;
        let source = file.metadata().ok()?;
        let text = BufReader::new(file.take(MAX_INSTANCE_BYTES));
        let mut instance: Self = serde_json::from_reader(text).ok()?;
        // The owner of the instance file chooses both the URL and the token file. Ignore a token
        // file that this owner may not read, or a command of another user would send that user's
        // secret to the owner's URL.
        instance
            .token_file
            .take_if(|path| !may_read_for(&source, path));
        (instance.directory == file_id(data).ok()?).then_some(instance)
    }

    /// Writes the instance file. Until it is complete, [`read`](Self::read) finds none.
    pub fn write(&self, data: &Path) -> io::Result<()> {
        let mut text = serde_json::to_vec(self)?;
        text.push(b'\n');
        // A killed process of another user may have left its instance file. Create a new file
        // instead of overwriting that one, because `read` trusts the file according to its owner.
        Self::remove(data);
        let mut file = File::create_new(data.join(INSTANCE_FILE))?;
        file.write_all(&text).inspect_err(|_| Self::remove(data))
    }

    /// Deletes the instance file.
    pub fn remove(data: &Path) {
        let _ = fs::remove_file(data.join(INSTANCE_FILE));
    }
}
