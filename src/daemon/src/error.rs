//! The errors that keep the daemon from starting, or that end its event loop.

use std::path::PathBuf;

use leasehold_metadata::records::{ReadError, RecordError};
use leasehold_metastorage::store::StoreError;
use thiserror::Error;

/// Why the daemon can't start, or has ended.
#[derive(Debug, Error)]
pub enum DaemonError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Stored leases can't be read. They are not overwritten.
    #[error("{0}; nothing was changed. For details run `leasehold verify`")]
    Record(#[from] RecordError),
    /// The data directory can't be created.
    #[error("can't create the data directory {}: {reason}", path.display())]
    Directory {
        /// The path of the data directory.
        path: PathBuf,
        /// The error of the operating system, as text.
        reason: String,
    },
    /// Another process uses the store.
    #[error("{0}")]
    InUse(String),
    /// This build has no support for etcd.
    #[error(
        "this build of leasehold has no etcd support: build it with `cargo build --release \
         --features etcd` (which needs `protoc`, Debian's protobuf-compiler)"
    )]
    EtcdUnsupported,
    /// The driver has found stored data that it can't read and must not overwrite.
    #[error("the driver has stopped, and has changed nothing: {0}")]
    Halted(String),
    /// No thread can be started.
    #[error("can't start a thread for store calls: {0}")]
    Thread(String),
    /// A write has failed, and the store must be opened again.
    #[error("the store has failed and nothing more is written:\n{0}")]
    StoreFailed(#[source] StoreError),
}

impl From<ReadError> for DaemonError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Store(error) => Self::Store(error),
            ReadError::Record(error) => Self::Record(error),
        }
    }
}
