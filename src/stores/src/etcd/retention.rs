//! [`RetentionKeys`]: how the clusters in one etcd keep each other from compacting history that
//! they need.
//!
//! A compaction applies to all prefixes. So each cluster has one key outside its prefix, where all
//! others can find it. The value is the oldest revision that the cluster needs, as text. The key
//! has a lease of etcd, so that it expires whatever the clocks of the clusters show.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use etcd_client::{GetOptions, KeyValue, PutOptions};
use leasehold_metastorage::store::{Revision, StoreError};
use tracing::{info, warn};

use crate::etcd::client::{EtcdClient, kv_client};
use crate::etcd::error::RequestError;
use crate::etcd::members::RetryPolicy;
use crate::etcd::namespace::to_signed;

/// The key in which a cluster announces the history that it needs is this text, followed by the
/// cluster's prefix.
pub(crate) const KEY_PREFIX: &str = "leasehold-retention:";

/// Announces in a key of etcd how much history this cluster needs, and reads the announcements of
/// the other clusters.
pub(crate) struct RetentionKeys {
    own_key: String,
    has_logged_refusal: AtomicBool,
    has_logged_other_cluster: AtomicBool,
}

impl RetentionKeys {
    pub(crate) fn new(prefix: &str) -> Self {
        Self {
            own_key: format!("{KEY_PREFIX}{prefix}"),
            has_logged_refusal: AtomicBool::new(false),
            has_logged_other_cluster: AtomicBool::new(false),
        }
    }

    /// Stores that this cluster needs the history from a revision on. Returns the oldest revision
    /// that any cluster needs.
    pub(crate) async fn retain(
        &self,
        client: &EtcdClient,
        from: Revision,
        valid_for: Duration,
    ) -> Result<Revision, StoreError> {
        let entries = self.allow_refusal(client, read_all(client).await)?;
        let old = entries
            .iter()
            .find(|entry| entry.key() == self.own_key.as_bytes());
        self.allow_refusal(client, self.write(client, from, valid_for, old).await)?;
        let mut oldest = from;
        for entry in &entries {
            if entry.key() != self.own_key.as_bytes()
                && let Some(revision) = parse_revision(entry)
                && revision < oldest
            {
                oldest = revision;
                if !self.has_logged_other_cluster.swap(true, Ordering::Relaxed) {
                    let key = entry.key().escape_ascii();
                    info!(%key, "history is kept for longer than --retain, because another cluster in this etcd needs it");
                }
            }
        }
        Ok(oldest)
    }

    /// Turns a missing permission into an empty result and a warning. The driver carries on,
    /// because without any compaction the history would fill etcd.
    fn allow_refusal<T: Default>(
        &self,
        client: &EtcdClient,
        result: Result<T, RequestError>,
    ) -> Result<T, StoreError> {
        match result {
            Err(error) if error.is_permission_denied() => {
                if !self.has_logged_refusal.swap(true, Ordering::Relaxed) {
                    warn!(
                        "this driver can't agree with other clusters in this etcd on how much history to keep: give its \
                         etcd user the permission readwrite for the prefix `{KEY_PREFIX}`"
                    );
                }
                Ok(T::default())
            }
            result => result.map_err(|error| client.read_error(error)),
        }
    }

    /// Sets our retention key to `from`. `old` is that key before the write.
    async fn write(
        &self,
        client: &EtcdClient,
        from: Revision,
        valid_for: Duration,
        old: Option<&KeyValue>,
    ) -> Result<(), RequestError> {
        let members = &client.members;
        let grant = members.call(RetryPolicy::Repeatable, |client| async move {
            client
                .lease_client()
                .grant(to_signed(valid_for.as_secs()), None)
                .await
        });
        let lease = grant.await?.id();
        let write = members.call(RetryPolicy::Repeatable, |client| async move {
            let options = PutOptions::new().with_lease(lease);
            kv_client(&client)
                .put(self.own_key.as_str(), from.to_string(), Some(options))
                .await
        });
        write.await?;
        if let Some(old) = old {
            let revoke = members.call(RetryPolicy::Repeatable, |client| async move {
                // The old etcd lease may have just expired. That error is dropped here, or `call`
                // would keep retrying the request.
                let _ = client.lease_client().revoke(old.lease()).await;
                Ok(())
            });
            // A failure does no harm: the old etcd lease has no key any more, and expires by
            // itself.
            let _ = revoke.await;
        }
        Ok(())
    }
}

/// Reads the retention keys of all clusters.
async fn read_all(client: &EtcdClient) -> Result<Vec<KeyValue>, RequestError> {
    let read = client
        .members
        .call(RetryPolicy::Repeatable, |client| async move {
            kv_client(&client)
                .get(KEY_PREFIX, Some(GetOptions::new().with_prefix()))
                .await
        });
    Ok(read.await?.take_kvs())
}

fn parse_revision(entry: &KeyValue) -> Option<Revision> {
    entry.value_str().ok()?.parse().ok()
}
