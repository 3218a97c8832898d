//! The errors with which `init`, `driver` and `run` refuse to create or continue a cluster. Their
//! messages tell the operator what to do instead.

use leasehold_format::model::identity::ClusterId;
use leasehold_metastorage::store::{ReasonKind, StoreError};
use thiserror::Error;

use crate::catalog::error::SettingError;
use crate::records::compaction::Obstacle;
use crate::records::copy::PrefixError;
use crate::records::{ReadError, RecordError};
use crate::start::resize::ClusterMismatch;

/// Why a cluster can't be created or continued. Nothing was stored.
#[derive(Debug, Error)]
pub enum StartError {
    /// The settings are invalid.
    #[error(transparent)]
    Setting(#[from] SettingError),
    /// The stored cluster has other settings than the requested ones.
    #[error(transparent)]
    ClusterMismatch(#[from] ClusterMismatch),
    /// A driver was given the id of another cluster than the stored one.
    #[error("the store has cluster {stored}, not {given}: check --store, --data and --cluster-id")]
    WrongClusterId {
        /// The id of the stored cluster.
        stored: ClusterId,
        /// The id that the driver was given.
        given: ClusterId,
    },
    /// The store has this number of leases, but no cluster record that lists their tables.
    #[error(
        "the store has {0} leases, but no cluster record; nothing was changed. Restore a backup, give the --tables and --partitions of these leases, or add --change-cluster to replace them"
    )]
    RecordMissing(usize),
    /// A simulation was to continue a cluster of real processes.
    #[error(
        "the store has a cluster for real nodes, and a simulation would change its\n\
         time and its leases. Nothing was changed. Start `leasehold driver` with the same\n\
         --data, or give `run` another directory. To simulate a copy of this cluster, use\n\
         `leasehold backup`, and then `leasehold restore --new-cluster-id`"
    )]
    RealCluster,
    /// The store is not in the state that the command needs.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// Stored data can't be read. It is not overwritten.
    #[error("{0}; nothing was changed. For details run `leasehold verify`")]
    Record(RecordError),
    /// A newer release has written stored data that the start would have to replace.
    #[error("{0}\nUse the release that has written this data. Nothing was changed.")]
    Newer(String),
    /// The stored scenario of a simulation can't be read, for this reason.
    #[error(
        "the stored scenario is damaged ({0})\n\
         To continue the cluster without it, add --end-operations."
    )]
    DamagedScenario(String),
    /// The store has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl StartError {
    /// Whether the settings or flags are wrong, rather than the store.
    pub const fn is_usage(&self) -> bool {
        matches!(
            self,
            Self::Setting(_) | Self::ClusterMismatch(_) | Self::WrongClusterId { .. }
        )
    }

    /// Whether a shared store is in a state that passes, or that an operator can end without a
    /// restart of this process. For example, etcd is down, is full, or denies a permission.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Store(StoreError::Unavailable(reason)) => reason.kind() != ReasonKind::BadOptions,
            Self::Store(StoreError::Full(_) | StoreError::UnknownOutcome(_)) => true,
            _ => false,
        }
    }
}

/// The store has no cluster where a command needs one, or has one where it must not.
#[derive(Debug, Error)]
pub enum Refusal {
    /// A restore is running, or was interrupted.
    #[error("the store has an unfinished restore: run `leasehold restore` again")]
    UnfinishedRestore,
    /// A driver has found no cluster record.
    #[error(
        "the store has no cluster: check --store and --data, or give them to `leasehold init` to create the cluster"
    )]
    NoCluster,
    /// A driver has found a cluster that only a simulation has used.
    #[error(
        "the store has only a simulated cluster: check --store and --data, or create a real cluster in another place with `leasehold init`"
    )]
    OnlySimulated,
    /// `init` has found a simulation, and was not asked to convert it.
    #[error(
        "the store has a simulation; nothing was changed. Choose another place with --data or --store. To convert the simulation into a real cluster, which `run` can't continue, add --change-cluster"
    )]
    HasSimulation,
    /// `init` has found a cluster, and was not asked to change it.
    #[error(
        "the store has cluster {0} already; nothing was changed. To change its size or settings, add --change-cluster"
    )]
    AlreadyInitialized(ClusterId),
    /// `init` was to bring back a cluster, and has found another one.
    #[error("the store has cluster {stored}, not {given}; nothing was changed")]
    OtherCluster {
        /// The id of the stored cluster.
        stored: ClusterId,
        /// The id of the request.
        given: ClusterId,
    },
    /// `init` has found leases without a cluster record, and was not given their cluster's id.
    #[error(
        "the store has leases, but their cluster record is lost; nothing was changed. Bring the cluster back with --cluster-id, which is in the logs of its drivers and nodes"
    )]
    RecordLost,
    /// `init` was to change a cluster, and has found none.
    #[error(
        "the store has no cluster to change: check --store and --data, or remove --change-cluster"
    )]
    NothingToChange,
    /// A driver would not compact this etcd by itself, and the user has not said who does.
    #[error(
        "a driver would not compact the history of this etcd, because {0}. Without history compaction, etcd fills up and all leases stop.\n{remedy}. Nothing was changed.",
        remedy = .0.remedy()
    )]
    NoCompaction(Obstacle),
    /// The prefix in etcd can't be used for a new cluster.
    #[error(transparent)]
    Prefix(PrefixError),
}

impl From<RecordError> for StartError {
    fn from(error: RecordError) -> Self {
        if error.is_newer() {
            Self::Newer(error.to_string())
        } else {
            Self::Record(error)
        }
    }
}

impl From<ReadError> for StartError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Store(error) => Self::Store(error),
            ReadError::Record(error) => error.into(),
        }
    }
}

impl From<PrefixError> for StartError {
    fn from(error: PrefixError) -> Self {
        match error {
            PrefixError::Store(error) => Self::Store(error),
            error => Refusal::Prefix(error).into(),
        }
    }
}
