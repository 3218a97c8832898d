//! [`StartError`].

use leasehold_daemon::DaemonError;
use leasehold_daemon::init::InitError;
use leasehold_metadata::records::copy::PrefixError;
use leasehold_metadata::records::{ReadError, RecordError};
use leasehold_metastorage::store::StoreError;
use leasehold_scenario::ScenarioError;
use thiserror::Error;

use crate::start::resize::ClusterMismatch;

/// Why a cluster can't be created or continued. Nothing was stored.
#[derive(Debug, Error)]
pub enum StartError {
    /// The settings are invalid.
    #[error(transparent)]
    Scenario(#[from] ScenarioError),
    /// The stored cluster has other settings than the requested ones.
    #[error(transparent)]
    ClusterMismatch(#[from] ClusterMismatch),
    /// The store has this number of leases, but no record of their tables.
    #[error(
        "the store has {0} leases, but no cluster record; nothing was changed. Restore a backup, give the --tables and --partitions of these leases, or add --change-cluster to replace them"
    )]
    RecordMissing(usize),
    /// A simulation was to continue a cluster whose real nodes may hold leases.
    #[error(
        "the store has a cluster of real nodes, and a simulation would\n\
         make their leases unsafe. Nothing was changed. Use `leasehold driver`, or\n\
         simulate a copy: `leasehold backup`, then `restore --new-cluster-id`"
    )]
    RealCluster,
    /// The store has failed, or has data that this process must not use.
    #[error(transparent)]
    Daemon(#[from] DaemonError),
}

impl From<StoreError> for StartError {
    fn from(error: StoreError) -> Self {
        Self::Daemon(error.into())
    }
}

impl From<RecordError> for StartError {
    fn from(error: RecordError) -> Self {
        Self::Daemon(error.into())
    }
}

impl From<ReadError> for StartError {
    fn from(error: ReadError) -> Self {
        Self::Daemon(error.into())
    }
}

impl From<StartError> for InitError {
    fn from(error: StartError) -> Self {
        let message = error.to_string();
        match error {
            StartError::Scenario(_) | StartError::ClusterMismatch(_) => Self::Invalid(message),
            StartError::Daemon(DaemonError::Store(_)) => Self::Unavailable(message),
            StartError::RecordMissing(_) | StartError::RealCluster | StartError::Daemon(_) => {
                Self::Refused(message)
            }
        }
    }
}

impl From<PrefixError> for StartError {
    fn from(error: PrefixError) -> Self {
        match error {
            PrefixError::Store(error) => error.into(),
            _ => DaemonError::Identity(error.to_string()).into(),
        }
    }
}
