//! [`Compactor`]: compacts etcd's history in steps that its file has room for.
//!
//! etcd keeps the values of all users in the order of their revisions, and never changes a page in
//! place. To delete one of our small old values, it copies the page with all neighbours, which may
//! be large values of another application. The old page is free only after the commit. So one
//! compaction can double the file, and etcd refuses all writes once that reaches the quota. In
//! steps, each one reuses the pages that the previous one has freed. Some of them are too small for
//! that, so the file still grows a little, and the steps pause if it gets close to the quota.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::CompactionOptions;
use leasehold_metastorage::store::{Reason, ReasonKind, Revision, StoreError};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tracing::warn;

use crate::etcd::client::{EtcdClient, kv_client};
use crate::etcd::error::RequestError;
use crate::etcd::members::RetryPolicy;
use crate::etcd::namespace::{to_signed, to_unsigned};
use crate::etcd::transport::sleep;

/// How long a caller waits for the steps. They continue afterwards.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// Interval at which paused steps read the size of the file.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The number of values that etcd is assumed to copy for each revision. A page has up to four large
/// ones, and may be merged with the next page.
const COPIES_PER_REVISION: u64 = 8;

/// How much a step may copy in the worst case, however much room the file has. etcd takes no writes
/// while it copies.
const MAX_COPY_BYTES: u64 = 128 << 20;

/// etcd's default for `--max-request-bytes`.
const DEFAULT_REQUEST_BYTES: u64 = 1_536 << 10;

/// Runs the compactions of one client.
#[derive(Default)]
pub(crate) struct Compactor {
    /// Locked while steps are running.
    running: Arc<Mutex<()>>,
}

impl Compactor {
    /// Compacts the history of all users up to a revision. Without a known quota, that is a single
    /// step.
    pub(crate) async fn compact(
        &self,
        client: &Arc<EtcdClient>,
        revision: Revision,
        quota_bytes: Option<u64>,
    ) -> Result<(), StoreError> {
        let Some(quota_bytes) = quota_bytes else {
            return compact_at_once(client, revision).await;
        };
        let file = FileState::read(client, quota_bytes).await?;
        // etcd refuses a future revision, and nothing must be compacted then.
        if !file.needs_steps() || revision > client.revision().await? {
            return compact_at_once(client, revision).await;
        }
        let Ok(running) = Arc::clone(&self.running).try_lock_owned() else {
            return Err(not_finished());
        };
        let client = Arc::clone(client);
        let steps = tokio::spawn(async move {
            let _running = running;
            compact_in_steps(&client, revision, quota_bytes).await
        });
        match timeout(MAX_WAIT, steps).await {
            Ok(Ok(result)) => result,
            _ => Err(not_finished()),
        }
    }
}

async fn compact_in_steps(
    client: &Arc<EtcdClient>,
    revision: Revision,
    quota_bytes: u64,
) -> Result<(), StoreError> {
    let copied_per_revision = COPIES_PER_REVISION.saturating_mul(
        client
            .request_limit()
            .unwrap_or(DEFAULT_REQUEST_BYTES)
            .max(1),
    );
    let min_room_bytes = (copied_per_revision / 2).min(quota_bytes / 10);
    let mut compacted = client.compacted_revision().await?;
    let mut file = FileState::read(client, quota_bytes).await?;
    let mut new_revisions = 0;
    let mut may_pause = true;
    while compacted < revision && file.needs_steps() {
        // If the steps were slower than the writes of all users, the history itself would fill the
        // file.
        let step = (file.max_copy_bytes() / copied_per_revision)
            .max(2 * new_revisions)
            .max(1);
        compacted = compacted.saturating_add(step).min(revision);
        compact_and_wait(client, compacted).await?;
        let before = file;
        file = FileState::read(client, quota_bytes).await?;
        new_revisions = file.revision.saturating_sub(before.revision);
        let has_grown = file.room_bytes < before.room_bytes;
        if may_pause && has_grown && file.needs_steps() && file.room_bytes < min_room_bytes {
            let paused = file;
            file = pause(client, paused, quota_bytes).await?;
            // If the file grows without the steps too, only they can still keep it below the quota.
            may_pause = file.room_bytes > paused.room_bytes;
        }
    }
    compact_at_once(client, revision).await
}

/// Waits until the size of the file changes: it was defragmented, or new writes have used up its
/// free pages.
async fn pause(
    client: &EtcdClient,
    paused: FileState,
    quota_bytes: u64,
) -> Result<FileState, StoreError> {
    warn!(
        "history compaction is paused, because it makes etcd's file grow, and the file is only {} kB below its \
         quota: run `etcdctl defrag`, and delete other data or raise etcd's --quota-backend-bytes",
        paused.room_bytes / 1_000
    );
    loop {
        sleep(POLL_INTERVAL).await;
        let file = FileState::read(client, quota_bytes).await?;
        if file.room_bytes != paused.room_bytes {
            return Ok(file);
        }
    }
}

/// Returns when the current member has freed the pages. The request is not hedged, because a second
/// one would return at once.
async fn compact_and_wait(client: &EtcdClient, revision: Revision) -> Result<(), StoreError> {
    let member = client.members.get(client.members.current());
    let send = |connection| async move {
        let options = CompactionOptions::new().with_physical();
        kv_client(&connection)
            .compact(to_signed(revision), Some(options))
            .await
    };
    let request = async { member.call(&member.client().await?, send).await };
    match timeout(client.members.timeout(), request).await {
        Ok(Ok(_) | Err(RequestError::Compacted)) => Ok(()),
        Ok(Err(error)) => Err(client.revision_error(error, revision).await),
        Err(_) => Err(not_finished()),
    }
}

/// Compacts all that is left in one step, and then lets members with a mostly free file be
/// defragmented.
async fn compact_at_once(client: &Arc<EtcdClient>, revision: Revision) -> Result<(), StoreError> {
    client.compact(revision).await?;
    let client = Arc::clone(client);
    tokio::spawn(async move { client.defragment_if_due().await });
    Ok(())
}

fn not_finished() -> StoreError {
    StoreError::UnknownOutcome(Reason::new(
        ReasonKind::NoReply,
        "etcd is still compacting its history",
    ))
}

/// The database file of the current member.
#[derive(Clone, Copy)]
struct FileState {
    /// The size of the pages that are in use.
    used_bytes: u64,
    /// By how much the file can grow until it reaches the quota.
    room_bytes: u64,
    revision: Revision,
}

impl FileState {
    async fn read(client: &EtcdClient, quota_bytes: u64) -> Result<Self, StoreError> {
        let status = client
            .members
            .call(RetryPolicy::Repeatable, |client| async move {
                client.maintenance_client().status().await
            });
        let status = status.await.map_err(|error| client.read_error(error))?;
        // etcd also raises its alarm for a write that would reach the quota.
        let room_bytes = if status
            .errors()
            .iter()
            .any(|error| error.contains("NOSPACE"))
        {
            0
        } else {
            quota_bytes.saturating_sub(to_unsigned(status.db_size()))
        };
        Ok(Self {
            used_bytes: to_unsigned(status.raft_used_db_size()),
            room_bytes,
            revision: status
                .header()
                .map_or(0, |header| to_unsigned(header.revision())),
        })
    }

    /// How much etcd may copy in one step.
    fn max_copy_bytes(&self) -> u64 {
        self.room_bytes.min(MAX_COPY_BYTES)
    }

    /// Whether a copy of all pages would be more than half of what a step may copy. A file that has
    /// reached the quota needs no steps, because writes have stopped already.
    fn needs_steps(&self) -> bool {
        self.room_bytes > 0 && self.used_bytes > self.max_copy_bytes() / 2
    }
}
