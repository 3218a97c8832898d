//! The start of a real driver on an open store.
//!
//! `leasehold driver` calls the methods of [`DriverLaunch`] in their order. If one fails with
//! [`LaunchError::NotYet`], the command calls [`wait_for_cluster`] and goes on afterwards.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use leasehold_exchange::packet::{BINARY_STATISTICS_VERSION, VersionRange};
use leasehold_format::model::identity::ClusterId;
use leasehold_metadata::config::Settings;
use leasehold_metadata::start::{
    InitRequest, Start, StartError, Started, find_cluster, initialize, plan_driver, start_driver,
};
use leasehold_metastorage::store::Metastorage;
use tokio::net::TcpListener;

use crate::commands::CommandQueue;
use crate::driver::DriverRuntime;
use crate::environment::SystemEnvironment;
use crate::node_client::NodeDirectory;
use crate::node_client::poller::{PollingConfig, StatisticsPoller};
use crate::server::auth::Access;
use crate::server::waiting::serve_until_initialized;
use crate::state_machine::Recovered;
use crate::store_client::OpenStore;
use crate::view::View;

/// What the operator has chosen for the start of a driver.
pub struct DriverLaunch<'a> {
    /// The settings that replace the stored ones.
    pub settings: &'a Settings,
    /// The id that the stored cluster must have.
    pub cluster_id: Option<ClusterId>,
    /// Whether the store is in memory, so that the driver creates its cluster itself.
    pub is_in_memory: bool,
}

/// Why a driver does not start.
#[derive(Debug)]
pub enum LaunchError {
    /// The driver should wait, because the reason can go away.
    NotYet(StartError),
    /// Waiting would not help.
    Failed(StartError),
}

impl DriverLaunch<'_> {
    /// Checks that the store has a cluster, after creating it in memory if need be. May block.
    pub fn find_cluster(&self, open: &OpenStore) -> Result<(), LaunchError> {
        let store = &*open.store;
        if self.is_in_memory {
            let request = InitRequest {
                settings: self.settings.config_values(),
                ..InitRequest::default()
            };
            initialize(store, store.is_shared(), &request, &SystemEnvironment)
                .map_err(LaunchError::Failed)?;
        }
        find_cluster(store).map_err(|error| match error {
            StartError::Refused(_) => LaunchError::NotYet(error),
            // Another driver may repair an unreadable cluster record.
            StartError::Record(_) if store.is_shared() => LaunchError::NotYet(error),
            error => LaunchError::of_store(open, error),
        })
    }

    /// Validates the settings against the stored cluster, and changes nothing. May block.
    pub fn plan(&self, store: &dyn Metastorage) -> Result<Start, StartError> {
        plan_driver(store, self.settings, self.cluster_id, &SystemEnvironment)
    }

    /// Stores the settings that have changed, and reads the leases. May block.
    pub fn start(&self, open: &OpenStore) -> Result<Started, LaunchError> {
        let store = &*open.store;
        let (settings, id) = (self.settings, self.cluster_id);
        start_driver(store, store.is_shared(), settings, id, &SystemEnvironment)
            .map_err(|error| LaunchError::of_store(open, error))
    }

    /// Creates the state machine of a driver on the machine `host`, which offers these `versions`
    /// of the exchange protocol.
    pub fn recover(
        &self,
        open: &OpenStore,
        mut started: Started,
        host: String,
        versions: VersionRange,
    ) -> Recovered<DriverRuntime> {
        started.config.exchange.min_version = versions.min;
        started.config.exchange.max_version = versions.max;
        DriverRuntime::recover(started, host, open.store.is_shared(), self.is_in_memory)
    }
}

impl LaunchError {
    /// Lets a driver wait for an etcd that is unavailable.
    fn of_store(open: &OpenStore, error: StartError) -> Self {
        if open.store.is_shared() && error.is_temporary() {
            Self::NotYet(error)
        } else {
            Self::Failed(error)
        }
    }
}

/// Serves `/v1/init` and the health checks until the store has a cluster and accepts writes.
/// Returns false if `limit` has passed before that.
#[allow(clippy::disallowed_methods, reason = "it waits for an operator")]
pub async fn wait_for_cluster(
    listener: &TcpListener,
    access: &Access,
    store: &OpenStore,
    reason: &StartError,
    limit: Option<Duration>,
) -> io::Result<bool> {
    // The driver's own server needs the socket afterwards.
    let socket = socket2::SockRef::from(listener).try_clone()?;
    let listener = TcpListener::from_std(socket.into())?;
    let waiting =
        serve_until_initialized(listener, access.clone(), store.clone(), reason.to_string());
    let limit = limit.unwrap_or(Duration::MAX);
    Ok(tokio::time::timeout(limit, waiting).await.is_ok())
}

/// The task that fetches the load statistics of the nodes for a driver with these `versions`.
pub fn statistics_poller(
    view: Arc<View>,
    commands: CommandQueue,
    access: &Access,
    versions: VersionRange,
) -> StatisticsPoller {
    let nodes = NodeDirectory::new(view, access.token.as_ref(), &access.tls);
    let config = PollingConfig {
        use_binary: versions.max >= BINARY_STATISTICS_VERSION,
        ..PollingConfig::default()
    };
    StatisticsPoller::new(nodes, commands, config)
}
