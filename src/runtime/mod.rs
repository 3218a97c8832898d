//! The daemon: runs a simulated cluster, a driver or a node in real time.
//!
//! * [`recovery`] opens the store, [`init`] creates a real cluster in it, [`start`] combines the stored cluster with the given settings, and [`resize`] changes
//!   its size;
//! * [`event_loop`] runs a [`state_machine`]: store calls go through [`store_client`], results are shown by
//!   `view_updater` and `outage_log`;
//! * [`driver`] is the state machine of `leasehold driver`, `simulated` that of `leasehold run`;
//! * [`view`] and [`metrics`] are what the server and the command line read, [`commands`] is how they change the
//!   cluster;
//! * [`format_sampler`] measures the present leases in three formats;
//! * [`node`] runs the node of `leasehold node`, [`node_client`] calls the HTTP API of such nodes;
//! * [`sockets`] connect drivers and nodes;
//! * [`http_client`] sends the HTTP requests of all commands, with or without [`tls`] and [`bearer`] tokens, whose
//!   files [`reload`] follows.

pub mod bearer;
pub mod clock;
pub mod commands;
pub mod driver;
pub mod event_loop;
pub mod format_sampler;
pub mod http_client;
pub mod init;
pub mod metrics;
pub mod node;
pub mod node_client;
mod outage_log;
pub mod recovery;
pub mod reload;
pub mod resize;
mod simulated;
pub mod sockets;
pub mod start;
pub mod state_machine;
pub mod store_client;
pub mod tls;
pub mod view;
mod view_updater;

use std::path::PathBuf;

use thiserror::Error;

use crate::metastorage::store::StoreError;
use crate::records::{ReadError, RecordError};
use crate::runtime::resize::ClusterMismatch;
use crate::sim::scenario::ScenarioError;

/// Why the daemon can't start, or has ended.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum DaemonError {
    /// The scenario is invalid.
    #[error(transparent)]
    Scenario(#[from] ScenarioError),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Stored leases can't be read. They are not overwritten.
    #[error("{0}; nothing was changed. For details run `leasehold verify`")]
    Record(#[from] RecordError),
    /// The data directory can't be created.
    #[error("can't create the data directory {}: {reason}", path.display())]
    Directory {
        /// The directory.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// The store has this number of leases, but no record of their tables.
    #[error(
        "the store has {0} leases, but no cluster record; nothing was changed. Restore a backup, give the --tables and --partitions of these leases, or add --change-cluster to replace them"
    )]
    RecordMissing(usize),
    /// The store has no cluster for a driver, or has one already.
    #[error("{0}")]
    Identity(String),
    /// Another process uses the store.
    #[error("{0}")]
    InUse(String),
    /// This build has no support for etcd.
    #[error(
        "this build of leasehold has no etcd support: build it with `cargo build --release \
         --features etcd` (which needs `protoc`, Debian's protobuf-compiler)"
    )]
    EtcdUnsupported,
    /// The stored cluster has other settings than the requested ones.
    #[error(transparent)]
    ClusterMismatch(#[from] ClusterMismatch),
    /// The leases can't be encoded in any format that is left to try.
    #[error("the leases can't be stored in the chosen format: {0}")]
    Unencodable(String),
    /// The driver has found stored data that it can't read and must not overwrite.
    #[error("the driver has stopped: {0}; nothing was changed")]
    Halted(String),
    /// No thread can be started.
    #[error("can't start a thread for store calls: {0}")]
    Thread(String),
    /// A write has failed, and the store must be opened again.
    #[error("the store has failed and nothing more is written: {0}")]
    StoreFailed(StoreError),
}

impl From<ReadError> for DaemonError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Store(error) => Self::Store(error),
            ReadError::Record(error) => Self::Record(error),
        }
    }
}
