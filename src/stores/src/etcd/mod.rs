//! [`EtcdStore`], a metastorage in etcd, for drivers that run in several processes. Other
//! applications may use the same etcd. The revisions are etcd's own and count their changes too, so
//! ours are not consecutive.
//!
//! The store is a blocking wrapper around the asynchronous client in `client.rs`. Requests go
//! through `members.rs`, which chooses a member of etcd and retries.

mod client;
mod compaction;
mod error;
mod foreign_keys;
mod login;
mod maintenance;
mod member;
mod members;
mod namespace;
mod quota;
mod read;
mod reconnects;
mod retention;
mod transaction;
mod transport;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use leasehold_metastorage::store::{
    Entry, MAX_VALUE_BYTES, Metastorage, Outcome, QuotaUsage, Range, Revision, StoreError,
    Transaction, Watch,
};

use crate::etcd::client::EtcdClient;
use crate::etcd::compaction::Compactor;
pub use crate::etcd::error::RequestError;
pub use crate::etcd::maintenance::should_defragment;
use crate::etcd::quota::QuotaMonitor;
use crate::etcd::retention::RetentionKeys;
use crate::etcd::transport::block_on;
use crate::etcd::watch::EtcdWatch;
use crate::etcd_options::EtcdOptions;

/// A store in etcd. Its methods block the thread until etcd replies or [`EtcdOptions::timeout`] has
/// passed. Some methods make a second request to find the reason of an error, and can then take
/// longer. All methods panic in an asynchronous task, except inside `block_in_place` or
/// `spawn_blocking`.
pub struct EtcdStore {
    client: Arc<EtcdClient>,
    quota: QuotaMonitor,
    compactor: Compactor,
    retention: RetentionKeys,
}

impl EtcdStore {
    /// Connects to etcd.
    ///
    /// # Errors
    /// If etcd does not reply or rejects the user, or if a TLS file is invalid.
    pub fn open(options: &EtcdOptions) -> Result<Self, StoreError> {
        let store = Self::new(options)?;
        store.revision()?;
        Ok(store)
    }

    /// Creates a store that connects with its first request, for a process that waits for etcd.
    /// [`max_write_bytes`](Self::max_write_bytes) allows for etcd's limit only after a call of
    /// [`revision`](Self::revision) has succeeded.
    ///
    /// # Errors
    /// If a TLS file is invalid.
    pub fn new(options: &EtcdOptions) -> Result<Self, StoreError> {
        Ok(Self {
            client: Arc::new(EtcdClient::new(options)?),
            quota: QuotaMonitor::default(),
            compactor: Compactor::default(),
            retention: RetentionKeys::new(&options.address.prefix),
        })
    }
}

impl Metastorage for EtcdStore {
    fn revision(&self) -> Result<Revision, StoreError> {
        block_on(async {
            let revision = self.client.revision().await?;
            self.client.learn_request_limit().await;
            Ok(revision)
        })
    }

    fn reconnects(&self) -> u64 {
        self.client.members.connections.newest_with_reply()
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn set_lease_interval(&self, lease_interval: Duration) {
        self.client.members.set_lease_interval(lease_interval);
    }

    fn compacted_revision(&self) -> Result<Revision, StoreError> {
        block_on(self.client.compacted_revision())
    }

    fn get(&self, key: &[u8], at: Option<Revision>) -> Result<Option<Entry>, StoreError> {
        block_on(self.client.get(key, at))
    }

    fn range(&self, range: &Range) -> Result<Vec<Entry>, StoreError> {
        block_on(self.client.range(range))
    }

    fn invoke(&self, transaction: Transaction) -> Result<Outcome, StoreError> {
        block_on(self.client.invoke(&transaction))
    }

    fn watch(&self, prefix: &[u8], from: Revision) -> Result<Box<dyn Watch>, StoreError> {
        Ok(Box::new(EtcdWatch::new(&self.client, prefix, from)?))
    }

    fn compact(&self, revision: Revision) -> Result<(), StoreError> {
        let quota_bytes = self.quota_usage().map(|usage| usage.quota_bytes);
        block_on(self.compactor.compact(&self.client, revision, quota_bytes))
    }

    fn retain_history(&self, from: Revision, valid_for: Duration) -> Result<Revision, StoreError> {
        block_on(self.retention.retain(&self.client, from, valid_for))
    }

    fn max_write_bytes(&self) -> u64 {
        let own_limit = MAX_VALUE_BYTES as u64;
        self.client
            .request_limit()
            .map_or(own_limit, |limit| limit.min(own_limit))
    }

    fn quota_usage(&self) -> Option<QuotaUsage> {
        self.quota.read(&self.client)
    }

    fn find_nested_prefix(&self, keys: &[&[u8]]) -> Result<Option<String>, StoreError> {
        let prefix = block_on(self.client.find_nested_prefix(keys))?;
        Ok(prefix.map(|prefix| String::from_utf8_lossy(&prefix).into_owned()))
    }

    fn find_foreign_key(
        &self,
        markers: &[&[u8]],
        directories: &[&[u8]],
    ) -> Result<Option<String>, StoreError> {
        block_on(foreign_keys::find(&self.client, markers, directories))
    }

    fn may_compact(&self) -> Result<bool, StoreError> {
        block_on(self.client.may_compact())
    }
}
