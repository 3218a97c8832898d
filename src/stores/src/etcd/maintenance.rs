//! The requests of [`EtcdClient`] that concern old history: finding out what is compacted,
//! compacting, and defragmenting, which returns the freed space to the file system. `compaction.rs`
//! decides how much to compact at a time.

use std::sync::atomic::Ordering;
use std::time::Duration;

use etcd_client::{Error, WatchOptions};
use leasehold_metastorage::notify::Deadline;
use leasehold_metastorage::store::{Reason, ReasonKind, Revision, StoreError};
use tokio::time::timeout;
use tracing::{info, warn};

use crate::etcd::client::{EtcdClient, kv_client};
use crate::etcd::error::RequestError;
use crate::etcd::members::RetryPolicy;
use crate::etcd::namespace::{to_signed, to_unsigned};
use crate::etcd::transport::sleep;

/// Minimum time between two checks of whether the members need a defragmentation.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Time that etcd needs to free space after it has acknowledged a compaction.
const COMPACTION_DELAY: Duration = Duration::from_secs(2);
/// How long to wait for the defragmentation of one member. The member continues with it after this
/// time-out.
const DEFRAGMENT_TIMEOUT: Duration = Duration::from_secs(120);

impl EtcdClient {
    /// The highest revision that any application has compacted, or 0. etcd has no request for this
    /// number, but reports it when it cancels a watch that starts below it.
    pub(crate) async fn compacted_revision(&self) -> Result<Revision, StoreError> {
        // etcd refuses reads below the compacted revision. So if revision 1 is readable, no history
        // has been deleted, and the watch below would never be cancelled.
        if self.is_readable(1).await? {
            return Ok(0);
        }
        let compacted = self
            .members
            .call(RetryPolicy::Repeatable, |client| async move {
                let options = WatchOptions::new().with_start_revision(1);
                let key = self.namespace.with_prefix(b"");
                let mut watch = client.watch_client().watch(key, Some(options)).await?;
                while let Some(reply) = watch.message().await? {
                    if reply.compact_revision() > 0 {
                        return Ok(to_unsigned(reply.compact_revision()));
                    }
                }
                Err(Error::WatchError("the stream has ended".to_owned()))
            });
        compacted.await.map_err(|error| self.read_error(error))
    }

    /// Checks that the changes of a revision, which may be in the future, are not compacted.
    pub(crate) async fn check_has_changes(&self, revision: Revision) -> Result<(), StoreError> {
        if self.is_readable(revision.saturating_sub(1).max(1)).await? {
            Ok(())
        } else {
            Err(self.revision_error(RequestError::Compacted, revision).await)
        }
    }

    async fn is_readable(&self, at: Revision) -> Result<bool, StoreError> {
        match self.probe_revision(Some(at)).await {
            Ok(_) | Err(RequestError::FutureRevision) => Ok(true),
            Err(RequestError::Compacted) => Ok(false),
            Err(error) => Err(self.read_error(error)),
        }
    }

    /// Compacts the history of all users of this etcd.
    pub(crate) async fn compact(&self, revision: Revision) -> Result<(), StoreError> {
        if revision == 0 {
            return Ok(());
        }
        let compacted = self
            .members
            .call(RetryPolicy::Repeatable, |client| async move {
                kv_client(&client).compact(to_signed(revision), None).await
            });
        match compacted.await {
            Ok(_) | Err(RequestError::Compacted) => {
                self.known_compacted.fetch_max(revision, Ordering::Relaxed);
                Ok(())
            }
            Err(error) => Err(self.compaction_error(error, revision).await),
        }
    }

    /// Whether the user may compact. Since 3.4.42, 3.5.28 and 3.6.9, etcd allows that only to the
    /// role `root`.
    pub(crate) async fn may_compact(&self) -> Result<bool, StoreError> {
        // etcd logs a warning for the request below, so it is not repeated without need.
        if self.has_compaction_permission.load(Ordering::Relaxed) {
            return Ok(true);
        }
        // This revision never exists, so nothing is deleted. etcd checks the permission first.
        match self.compact(Revision::MAX).await {
            Ok(()) | Err(StoreError::FutureRevision { .. }) => {
                self.has_compaction_permission
                    .store(true, Ordering::Relaxed);
                Ok(true)
            }
            Err(error) if error.is_permission_denied() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Converts the error of a compaction up to `revision`, and takes note of a missing permission.
    pub(crate) async fn compaction_error(
        &self,
        error: RequestError,
        revision: Revision,
    ) -> StoreError {
        if !error.is_permission_denied() {
            return self.revision_error(error, revision).await;
        }
        self.has_compaction_permission
            .store(false, Ordering::Relaxed);
        StoreError::Unavailable(Reason::new(
            ReasonKind::PermissionDenied,
            "etcd lets only a user with the role `root` compact its history",
        ))
    }

    /// Defragments members whose file is mostly free, unless they were checked recently. Called
    /// after a compaction. etcd reuses the space that a compaction frees, but its file only shrinks
    /// when it is defragmented.
    ///
    /// A member processes no requests while it is defragmented. So this is done rarely and to one
    /// member at a time, and our requests go to the next member meanwhile.
    pub(crate) async fn defragment_if_due(&self) {
        let Ok(mut next_check) = self.next_size_check.try_lock() else {
            return;
        };
        let next = next_check.as_ref();
        if next.is_some_and(|deadline| !deadline.remaining().is_zero()) {
            return;
        }
        sleep(COMPACTION_DELAY).await;
        // The member that currently gets our requests is defragmented last.
        let count = self.members.count();
        let current = self.members.current();
        for step in 1..=count {
            let index = (current + step) % count;
            if let Err(reason) = self.defragment(index).await {
                let name = &self.members.get(index).name;
                warn!(
                    "{name} was not defragmented, its file may stay larger than needed: {reason}"
                );
            }
        }
        *next_check = Some(Deadline::new(CHECK_INTERVAL));
    }

    async fn defragment(&self, index: usize) -> Result<(), String> {
        let describe = |error| self.read_error(error).to_string();
        let member = self.members.get(index);
        let status = async {
            let client = member.client().await?;
            // Read a key first, which logs in again if this member does not accept the token.
            // Asking for the status would not reveal an invalid token.
            let read = |client| async move {
                kv_client(&client)
                    .get(self.namespace.with_prefix(b""), None)
                    .await
            };
            member.call(&client, read).await?;
            let status = client.etcd.maintenance_client().status().await?;
            Ok::<_, RequestError>((client.etcd, status))
        };
        let status = timeout(self.members.timeout(), status).await;
        let status = status.map_err(|_| "no answer".to_owned())?;
        let (mut client, status) = match status {
            // The member is a learner, or has no leader. The next check covers it.
            Err(RequestError::NotReady(_)) => return Ok(()),
            status => status.map_err(describe)?,
        };
        let size = to_unsigned(status.db_size());
        let in_use = to_unsigned(status.raft_used_db_size());
        if !should_defragment(size, in_use, self.defragment_above) {
            return Ok(());
        }
        self.members.switch_from(index);
        let result = timeout(DEFRAGMENT_TIMEOUT, client.defragment()).await;
        let result = result.map_err(|_| {
            let limit = DEFRAGMENT_TIMEOUT.as_secs();
            format!("it is not finished after {limit} s")
        })?;
        match result.map_err(RequestError::from) {
            Ok(_) => {}
            Err(error) if error.is_permission_denied() => {
                return Err("that needs the role `root`, so run `etcdctl defrag`".to_owned());
            }
            Err(error) => return Err(describe(error)),
        }
        info!(
            "{} was defragmented, its file had {size} bytes",
            member.name
        );
        Ok(())
    }
}

/// Whether a member's file is larger than `min_file_bytes` and less than half in use. Old releases
/// of etcd always report 0 bytes in use, so 0 counts as unknown, and such a member is left alone.
pub const fn should_defragment(size: u64, in_use: u64, min_file_bytes: u64) -> bool {
    size > min_file_bytes && in_use > 0 && in_use < size / 2
}
