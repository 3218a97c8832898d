//! [`Compactor`] deletes old history from etcd when the driver asks for it. It does so in small
//! steps if a single compaction could make etcd's file outgrow the quota.
//!
//! etcd keeps the values of all applications in the order of their revisions, and never changes a
//! page in place. To delete one of our small old values, it copies the page with all its
//! neighbours, which may be large values of another application. The old page is free only after
//! the commit. So one compaction can double the file, and etcd refuses all writes once the file
//! reaches the quota.
//!
//! If the history is compacted in steps, each step reuses the pages that the previous step has
//! freed. Some freed pages are too small to be reused, so the file still grows a little. The steps
//! therefore pause if it gets close to the quota.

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

/// How long a caller waits for a compaction that runs in steps. After that it gets an error, and
/// the steps continue in the background.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// How often a paused compaction checks whether the size of etcd's file has changed.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How many neighbouring values etcd is assumed to copy when it deletes one revision. A page has up
/// to four large values, and may be merged with the next page.
const COPIES_PER_REVISION: u64 = 8;

/// The most bytes that one step of a compaction may make etcd copy, however much room its file has.
/// etcd accepts no writes while it copies.
const MAX_COPY_BYTES: u64 = 128 << 20;

/// etcd's default for `--max-request-bytes`.
const DEFAULT_REQUEST_BYTES: u64 = 1_536 << 10;

/// Compacts etcd's history, and ensures that a client runs only one stepwise compaction at a time.
#[derive(Default)]
pub(crate) struct Compactor {
    /// Locked while a background task compacts in steps.
    running: Arc<Mutex<()>>,
}

impl Compactor {
    /// Compacts the history of all applications in this etcd up to a revision. It does so in small
    /// steps if one compaction could make etcd's file outgrow `quota_bytes`, and at once if the
    /// quota is unknown.
    pub(crate) async fn compact(
        &self,
        client: &Arc<EtcdClient>,
        revision: Revision,
        quota_bytes: Option<u64>,
    ) -> Result<(), StoreError> {
        let Some(quota_bytes) = quota_bytes else {
            return compact_at_once(client, revision).await;
        };
        let file = match FileState::read(client, quota_bytes).await {
            // etcd 3.6.8 lets each user compact, but shows its status only to the role `root`.
            Err(error) if error.is_permission_denied() => {
                return compact_at_once(client, revision).await;
            }
            file => file?,
        };
        // A future revision must fail without compacting anything. etcd refuses it if it is sent at
        // once, whereas the first steps towards it would succeed.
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
        // A step covers at least twice as many revisions as were written during the previous step.
        // Otherwise the history could grow faster than it is deleted, and fill the file.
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
            // Pause again later only if this pause ended with a defragmentation. If the file grew
            // even during the pause, waiting does not help, and only compacting can keep it below
            // the quota.
            may_pause = file.room_bytes > paused.room_bytes;
        }
    }
    compact_at_once(client, revision).await
}

/// Pauses a compaction until the size of etcd's file changes. Then either an operator has
/// defragmented the file, or new writes have used up its free pages and made it grow.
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

/// Runs one step of a compaction, and returns when the current member has freed the pages. The
/// request is never repeated at another member, because a second request would be answered at once,
/// before the pages are free.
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
        Ok(Err(error)) => Err(client.compaction_error(error, revision).await),
        Err(_) => Err(not_finished()),
    }
}

/// Compacts up to `revision` with a single request. Afterwards, a background task defragments the
/// members whose file is mostly free.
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

/// How full the database file is on the member of etcd that currently gets our requests.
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
        // While etcd's NOSPACE alarm is raised, the file counts as full. It may be a little below
        // the quota, because etcd raises the alarm as soon as a write would reach the quota.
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

    /// How many bytes of pages one step of a compaction may make etcd copy.
    fn max_copy_bytes(&self) -> u64 {
        self.room_bytes.min(MAX_COPY_BYTES)
    }

    /// Whether a single compaction is too risky. At worst it copies all pages in use, and that is
    /// accepted up to half of [`max_copy_bytes`](Self::max_copy_bytes). A file that has reached the
    /// quota needs no steps, because writes have stopped already.
    fn needs_steps(&self) -> bool {
        self.room_bytes > 0 && self.used_bytes > self.max_copy_bytes() / 2
    }
}
