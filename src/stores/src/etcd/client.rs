//! [`EtcdClient`], which makes the asynchronous requests behind `EtcdStore`. This file runs
//! transactions, such as each write of the leases, and converts errors. The reads are in `read.rs`,
//! and the compactions in `maintenance.rs`.
//!
//! A write can get lost when etcd's leader fails. To notice that early, the client sends a *probe*:
//! a second write that changes nothing. See [`EtcdClient::detect_lost_write`].

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use etcd_client::{
    Client, Compare, CompareOp, Error, GetOptions, KvClient, ResponseHeader, Txn, TxnOp,
};
use leasehold_metastorage::mvcc::Limits;
use leasehold_metastorage::notify::Deadline;
use leasehold_metastorage::store::{
    Bytes, Op, Outcome, Reason, ReasonKind, Revision, StoreError, Transaction,
};
use tokio::sync::OnceCell;
use tokio::time::timeout;

use crate::etcd::error::{LostWrite, RequestError};
use crate::etcd::members::{Members, RetryPolicy};
use crate::etcd::namespace::{Namespace, to_signed, to_unsigned};
use crate::etcd::transaction::{MAX_TXN_OPS, build_txn, parse_reply};
use crate::etcd::transport::{probe_request_limit, sleep};
use crate::etcd_options::EtcdOptions;

/// Approximate overhead in bytes of etcd's encoding for a transaction and for each of its parts.
const OVERHEAD_BYTES_PER_OP: usize = 32;

/// The slowest upload to etcd that is expected. It gives a large write more time before the write
/// is suspected to be lost.
const MIN_BYTES_PER_SECOND: usize = 128 << 10;

/// The connection to one etcd, which a store shares with its watches and background tasks.
pub(crate) struct EtcdClient {
    pub members: Members,
    pub namespace: Namespace,
    pub recent_writes: RecentWrites,
    /// The highest revision that this process has compacted.
    pub known_compacted: AtomicU64,
    /// Whether etcd has shown that the user may compact, and has refused no compaction since.
    pub has_compaction_permission: AtomicBool,
    /// The highest revision that [`observe_revision`](Self::observe_revision) has received.
    latest_revision: AtomicU64,
    /// A member is defragmented only if its database file is larger than this number of bytes.
    pub defragment_above: u64,
    /// When the sizes of the members' files are due to be checked. Locked during a check.
    pub next_size_check: tokio::sync::Mutex<Option<Deadline>>,
    /// etcd's limit for requests in bytes, once the client has tried to find it out.
    request_limit: OnceCell<Option<u64>>,
    /// How many probes were sent. A probe is a write without effect, by which
    /// [`detect_lost_write`](Self::detect_lost_write) finds out whether etcd answers newer writes.
    /// Probes are numbered from 1.
    sent_probes: AtomicU64,
    /// The number of the last probe (see `sent_probes`) that etcd has answered. It is locked while
    /// probes are sent, so that all pending writes wait for the same probes.
    answered_probe: tokio::sync::Mutex<u64>,
}

impl EtcdClient {
    /// Reads the TLS files, but does not connect yet.
    pub(crate) fn new(options: &EtcdOptions) -> Result<Self, StoreError> {
        Ok(Self {
            members: Members::new(options)?,
            namespace: Namespace::new(&options.address.prefix),
            recent_writes: RecentWrites::default(),
            known_compacted: AtomicU64::new(0),
            has_compaction_permission: AtomicBool::new(false),
            latest_revision: AtomicU64::new(0),
            defragment_above: options.defragment_above,
            next_size_check: tokio::sync::Mutex::default(),
            request_limit: OnceCell::new(),
            sent_probes: AtomicU64::new(0),
            answered_probe: tokio::sync::Mutex::default(),
        })
    }

    /// Finds out etcd's limit for requests, at the first call. Call it after etcd has replied.
    pub(crate) async fn learn_request_limit(&self) {
        self.request_limit
            .get_or_init(|| self.read_request_limit())
            .await;
    }

    async fn read_request_limit(&self) -> Option<u64> {
        let endpoint = self.members.get(self.members.current()).endpoint();
        let probe = probe_request_limit(&endpoint);
        // Some proxies never reply to this request. Four times the usual wait for a reply is enough
        // for a new connection and one request.
        timeout(self.members.hedge_delay() * 4, probe).await.ok()?
    }

    /// The size of the largest request that etcd accepted when this client connected, in bytes.
    /// `None` if the client could not find it out.
    pub(crate) fn request_limit(&self) -> Option<u64> {
        self.request_limit.get().copied().flatten()
    }

    /// The latest revision of etcd, which also counts the writes of other applications.
    pub(crate) async fn revision(&self) -> Result<Revision, StoreError> {
        let revision = self.probe_revision(None).await;
        revision.map_err(|error| self.read_error(error))
    }

    /// Checks that a revision is readable. Returns the latest revision.
    pub(crate) async fn probe_revision(
        &self,
        at: Option<Revision>,
    ) -> Result<Revision, RequestError> {
        let options = GetOptions::new().with_count_only();
        let options = options.with_revision(at.map_or(0, to_signed));
        let before = self.latest_revision();
        let reply = self.members.call(RetryPolicy::Repeatable, |client| {
            let key = self.namespace.with_prefix(b"");
            let options = options.clone();
            async move { kv_client(&client).get(key, Some(options)).await }
        });
        Ok(self.observe_revision(before, reply.await?.header()))
    }

    /// The highest revision that a reply has shown since etcd was last restored.
    pub(crate) fn latest_revision(&self) -> Revision {
        self.latest_revision.load(Ordering::Relaxed)
    }

    /// Returns the revision in the header of a reply, and updates
    /// [`latest_revision`](Self::latest_revision) with it. `before` is the value that
    /// `latest_revision` had when the request was sent.
    pub(crate) fn observe_revision(
        &self,
        before: Revision,
        header: Option<&ResponseHeader>,
    ) -> Revision {
        let revision = header.map_or(0, |header| to_unsigned(header.revision()));
        if revision < before {
            // Requests are linearizable, so the revision goes back only if etcd was restored from a
            // snapshot. Our recent writes may be gone then, and watches must not wait for them.
            self.latest_revision.store(revision, Ordering::Relaxed);
            self.recent_writes.clear();
        }
        self.latest_revision.fetch_max(revision, Ordering::Relaxed);
        revision
    }

    /// Runs a transaction. One that writes is sent again only if it was certainly not applied, and
    /// otherwise fails with [`StoreError::UnknownOutcome`].
    pub(crate) async fn invoke(&self, transaction: &Transaction) -> Result<Outcome, StoreError> {
        self.check(transaction)?;
        let policy = if transaction.is_read_only() {
            RetryPolicy::Repeatable
        } else {
            RetryPolicy::NonRepeatable
        };
        let before = self.latest_revision();
        let upload_time = transaction.size() as f64 / MIN_BYTES_PER_SECOND as f64;
        let upload_time = Duration::from_secs_f64(upload_time);
        let reply = self.members.call(policy, |client| {
            let txn = build_txn(&self.namespace, transaction);
            async move {
                let mut client = kv_client(&client);
                tokio::select! {
                    reply = client.txn(txn) => reply,
                    error = self.detect_lost_write(upload_time),
                        if policy == RetryPolicy::NonRepeatable => Err(error),
                }
            }
        });
        let reply = match reply.await {
            Ok(reply) => reply,
            Err(RequestError::UnknownOutcome(reason) | RequestError::LostWrite(reason))
                if policy == RetryPolicy::NonRepeatable =>
            {
                return Err(StoreError::UnknownOutcome(reason));
            }
            // etcd applies the write that reaches its quota, and still answers it with an error.
            // `StoreError::Full` would tell the caller that nothing was changed.
            Err(RequestError::NoSpace) if self.was_applied(transaction, before).await => {
                let reason = "etcd's database reached its quota with this write";
                return Err(StoreError::UnknownOutcome(Reason::new(
                    ReasonKind::Space,
                    reason,
                )));
            }
            Err(RequestError::TooLarge(mut limit)) => {
                // The error does not name the limit. Ask for it again, because the member may have
                // restarted with a lower limit since we connected.
                if limit.is_none() && self.request_limit().is_some() {
                    limit = self.read_request_limit().await;
                }
                let limit = limit.unwrap_or(transaction.size() as u64);
                return Err(too_large_error(transaction, limit));
            }
            Err(error) => return Err(self.read_error(error)),
        };
        let results = parse_reply(&self.namespace, transaction, &reply)?;
        let revision = self.observe_revision(before, reply.header());
        if !results.changed_keys.is_empty() {
            self.recent_writes.record(revision, results.changed_keys);
        }
        Ok(Outcome {
            succeeded: reply.succeeded(),
            revision,
            reads: results.reads,
        })
    }

    fn check(&self, transaction: &Transaction) -> Result<(), StoreError> {
        let conditions = transaction.conditions.len();
        if conditions > MAX_TXN_OPS {
            let reason = format!("{conditions} conditions exceed etcd's limit of {MAX_TXN_OPS}");
            return Err(StoreError::Invalid(Reason::new(
                ReasonKind::BadRequest,
                reason,
            )));
        }
        Limits::default().check(transaction)?;
        match self.request_limit() {
            Some(limit) if encoded_size(transaction) > limit => {
                Err(too_large_error(transaction, limit))
            }
            _ => Ok(()),
        }
    }

    /// Runs beside a write that has just been sent, and returns only if that write is probably
    /// lost. `upload_time` is the time that the write needs to reach etcd.
    ///
    /// A write gets lost if it is on its way to a leader that fails. etcd reports that only after 7
    /// s, when the leases have expired. But etcd processes writes in the order in which they
    /// arrive. So this function sends a probe, which is a second write that changes nothing. If the
    /// probe gets a reply and the first write does not, the first write is lost.
    async fn detect_lost_write(&self, upload_time: Duration) -> Error {
        sleep(self.members.hedge_delay() + upload_time).await;
        let sent_before = self.sent_probes.load(Ordering::Relaxed);
        let mut answered = self.answered_probe.lock().await;
        while *answered <= sent_before {
            let reply = self.members.call(RetryPolicy::Probe, |client| {
                let number = self.sent_probes.fetch_add(1, Ordering::Relaxed) + 1;
                let key = self.namespace.with_prefix(b"");
                // The condition is never true, so nothing is deleted. But a transaction that
                // contains a write always goes through the raft log, as a real write does.
                let never = Compare::version(key.clone(), CompareOp::Less, 0);
                let txn = Txn::new()
                    .when([never])
                    .and_then([TxnOp::delete(key, None)]);
                async move { kv_client(&client).txn(txn).await.map(|_| number) }
            });
            match reply.await {
                Ok(number) => *answered = number,
                Err(_) => sleep(self.members.hedge_delay()).await,
            }
        }
        drop(answered);
        // The reply to the probe may have overtaken the reply to the write, so wait a little
        // longer.
        sleep(self.members.hedge_delay() / 4).await;
        LostWrite.into()
    }

    /// Whether a transaction that etcd rejected may have been applied: one of its values was
    /// written after revision `before`.
    async fn was_applied(&self, transaction: &Transaction, before: Revision) -> bool {
        for op in transaction.success.iter().chain(&transaction.failure) {
            if let Op::Put(key, value) = op {
                // This read also raises `latest_revision`. Otherwise a later rejected transaction
                // with the same value would find this entry, and count as applied.
                match self.get(key, None).await {
                    Ok(Some(entry)) if entry.mod_revision > before && entry.value == *value => {
                        return true;
                    }
                    Ok(_) => {}
                    Err(_) => return true,
                }
            }
        }
        false
    }

    /// Converts the error of a request that changes nothing.
    pub(crate) fn read_error(&self, error: RequestError) -> StoreError {
        let no_reply = |reason: Reason| {
            let message = format!("etcd does not reply: {reason}");
            StoreError::Unavailable(reason.with_message(message))
        };
        match error {
            RequestError::Unreachable(reason) => {
                let members = (0..self.members.count()).map(|index| &*self.members.get(index).name);
                let members = members.collect::<Vec<_>>().join(", ");
                let message = format!("no connection to {members} ({reason})");
                no_reply(reason.with_message(message))
            }
            RequestError::NotReady(reason)
            | RequestError::UnknownOutcome(reason)
            | RequestError::LostWrite(reason) => no_reply(reason),
            RequestError::NoSpace => StoreError::Full(Reason::new(
                ReasonKind::Space,
                "etcd's database has reached its quota (--quota-backend-bytes). Compact it \
                 (`etcdctl compaction`), defragment each member (`etcdctl defrag`) or raise the \
                 quota, and then clear the alarm (`etcdctl alarm disarm`)",
            )),
            RequestError::Rejected(error) => error,
            RequestError::Compacted | RequestError::FutureRevision | RequestError::TooLarge(_) => {
                StoreError::Unavailable(Reason::new(
                    ReasonKind::Backend,
                    format!("unexpected error of etcd: {error:?}"),
                ))
            }
        }
    }

    /// Converts the error of a request that names the revision `wanted`.
    pub(crate) async fn revision_error(&self, error: RequestError, wanted: Revision) -> StoreError {
        let converted = match error {
            RequestError::Compacted => {
                let compacted = self.compacted_revision().await;
                compacted.map(|compacted| StoreError::Compacted { wanted, compacted })
            }
            RequestError::FutureRevision => {
                let revision = self.revision().await;
                revision.map(|revision| StoreError::FutureRevision { wanted, revision })
            }
            error => Err(self.read_error(error)),
        };
        converted.unwrap_or_else(|error| error)
    }
}

/// Approximate size of a transaction in bytes, as etcd encodes it.
fn encoded_size(transaction: &Transaction) -> u64 {
    let ops = transaction.success.len() + transaction.failure.len();
    let parts = 1 + transaction.conditions.len() + ops;
    (transaction.size() + OVERHEAD_BYTES_PER_OP * parts) as u64
}

/// The error for a transaction above etcd's limit for requests.
fn too_large_error(transaction: &Transaction, limit: u64) -> StoreError {
    StoreError::TooLarge {
        what: "a transaction",
        size: encoded_size(transaction).max(limit + 1),
        limit,
        hint: "; etcd's --max-request-bytes sets it, on each member",
    }
}

/// A client for etcd's key-value API that accepts replies of any size. The caller must limit how
/// much it reads.
pub(crate) fn kv_client(client: &Client) -> KvClient {
    client.kv_client().max_decoding_message_size(usize::MAX)
}

/// The last acknowledged writes of this process.
///
/// etcd acknowledges a write shortly before its watches deliver it. A caller that writes and then
/// polls a watch expects its own write, so the watch waits for the revisions recorded here.
#[derive(Debug, Default)]
pub(crate) struct RecentWrites(Mutex<VecDeque<(Revision, Vec<Bytes>)>>);

impl RecentWrites {
    /// Number of writes to remember. Callers poll their watches more often than this.
    const CAPACITY: usize = 256;

    fn record(&self, revision: Revision, keys: Vec<Bytes>) {
        let mut writes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if writes.len() >= Self::CAPACITY {
            writes.pop_front();
        }
        writes.push_back((revision, keys));
    }

    fn clear(&self) {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clear();
    }

    /// Whether a key with a prefix was written at revision `from` or later.
    pub(crate) fn has_write_since(&self, prefix: &[u8], from: Revision) -> bool {
        let writes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        writes.iter().any(|(revision, keys)| {
            *revision >= from && keys.iter().any(|key| key.starts_with(prefix))
        })
    }
}
