//! The connection to the measured etcd, and the parts that all strategies share.

use std::ops::Range;
use std::time::Duration;

use etcd_client::{Client, DeleteOptions, GetOptions, KeyValue, Txn, TxnOp};
use indicatif::ProgressBar;
use tokio::task::JoinSet;

use crate::cli::live;
use crate::cli::output::count;
use crate::cli::store_bench::measurement::{Abort, StopSignal};
use crate::metastorage::etcd::{EtcdStore, RawEtcd};
use crate::metastorage::etcd_options::EtcdOptions;
use crate::metastorage::store::{StoreError, prefix_end};

/// Part of all keys, after the prefix of the command line. Only these keys are removed, in case
/// another program starts to use the prefix.
const BENCH_PREFIX: &str = "store-bench";

/// Larger transactions could exceed the maximum size of a request.
const MAX_TXN_OPS: usize = 4096;

/// Keys per read request.
const PAGE_SIZE: i64 = 5000;

/// For requests that each need a raft proposal. Concurrent proposals share a sync of the log.
pub(crate) const MAX_REQUESTS_IN_FLIGHT: usize = 64;

/// Time until a write is in the database file: etcd commits every 100 ms.
pub(crate) const COMMIT_INTERVAL: Duration = Duration::from_millis(120);

/// See [`Session::settle`].
const SETTLE_WRITES: usize = 3;

/// For leases that are revoked immediately.
const SHORT_TTL_SECONDS: i64 = 60;

/// A connection to the measured etcd.
pub(crate) struct Session {
    pub store: EtcdStore,
    pub raw_etcd: RawEtcd,
    pub client: Client,
    pub stop: StopSignal,
    /// A status line on a terminal. Its prefix is the strategy, its message the current step.
    pub progress: ProgressBar,
    /// Maximum number of operations per transaction, as found out by [`Session::connect`].
    pub max_txn_ops: usize,
    /// Ids of etcd leases that [`Session::clean`] must revoke.
    granted_leases: Vec<Range<i64>>,
}

impl Session {
    /// Connects. Fails if there are keys with the prefix.
    pub async fn connect(mut options: EtcdOptions, stop: StopSignal) -> Result<Self, Abort> {
        let prefix = options.address.prefix.clone();
        options.address.prefix = format!("{prefix}/{BENCH_PREFIX}");
        let opened = tokio::task::block_in_place(|| EtcdStore::open_measured(&options));
        let (store, raw_etcd) = opened?;
        let client = raw_etcd.connect().await?;
        let all = GetOptions::new().with_prefix().with_count_only();
        let mut keys = client.kv_client();
        let found = raw_etcd
            .with_timeout(keys.get(format!("{prefix}/"), Some(all)))
            .await?;
        if found.count() > 0 {
            let keys = found.count();
            return Err(Abort::Failed(format!(
                "the prefix {prefix}/ is in use (keys: {keys}): choose another one, as in --store \
                 etcd://HOST:PORT/PREFIX. If an earlier store-bench was killed, remove its keys with \
                 `etcdctl del --prefix {prefix}/{BENCH_PREFIX}/`"
            )));
        }
        let mut session = Self {
            store,
            raw_etcd,
            client,
            stop,
            progress: live::progress_bar("{prefix}: {wide_msg}"),
            max_txn_ops: 0,
            granted_leases: Vec::new(),
        };
        session.max_txn_ops = session.find_max_txn_ops().await?;
        Ok(session)
    }

    /// Finds the maximum number of operations per transaction, by a binary search with reads.
    async fn find_max_txn_ops(&self) -> Result<usize, Abort> {
        let (mut accepted, mut rejected) = (1, MAX_TXN_OPS + 1);
        while rejected - accepted > 1 {
            let next = accepted.midpoint(rejected);
            match self.accepts_txn_ops(next).await? {
                true => accepted = next,
                false => rejected = next,
            }
        }
        Ok(accepted)
    }

    async fn accepts_txn_ops(&self, count: usize) -> Result<bool, Abort> {
        let options = GetOptions::new().with_count_only();
        let read = TxnOp::get(self.raw_etcd.with_prefix("none"), Some(options));
        let reads = Txn::new().and_then(vec![read; count]);
        match self
            .raw_etcd
            .with_timeout(self.client.kv_client().txn(reads))
            .await
        {
            Ok(_) => Ok(true),
            Err(StoreError::Invalid(why)) if why.contains("too many operations") => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Removes the effects of earlier writes on the next measurement, with a few small writes.
    ///
    /// - etcd counts the database pages that a write frees as free only after some further writes.
    /// - The write buffers for keys and for leases shrink only after a few writes without such
    ///   data. etcd 3.4 copies them at each keep-alive. After 25,000 grants this makes a keep-alive
    ///   more than 10 times as slow.
    pub async fn settle(&self) -> Result<(), Abort> {
        let (mut keys, mut leases) = (self.client.kv_client(), self.client.lease_client());
        for _ in 0..SETTLE_WRITES {
            let put = keys.put(self.raw_etcd.with_prefix("settle"), "", None);
            self.raw_etcd.with_timeout(put).await?;
            pause(COMMIT_INTERVAL).await;
        }
        for _ in 0..SETTLE_WRITES {
            let granted = self
                .raw_etcd
                .with_timeout(leases.grant(SHORT_TTL_SECONDS, None))
                .await?;
            self.raw_etcd.revoke(&self.client, granted.id()).await?;
            pause(COMMIT_INTERVAL).await;
        }
        Ok(())
    }

    /// Registers etcd leases for removal. Call it before they are granted: a response can get lost.
    pub fn register_leases(&mut self, leases: Range<i64>) {
        self.granted_leases.push(leases);
    }

    /// Reads all keys with a prefix.
    pub async fn read(&self, prefix: &str) -> Result<Vec<KeyValue>, Abort> {
        let mut client = self
            .client
            .kv_client()
            .max_decoding_message_size(usize::MAX);
        let prefix = self.raw_etcd.with_prefix(prefix);
        let end = prefix_end(&prefix).unwrap_or_default();
        let mut found: Vec<KeyValue> = Vec::new();
        loop {
            self.stop.check()?;
            let start = match found.last() {
                None => prefix.clone(),
                Some(last) => [last.key(), b"\0"].concat(),
            };
            let options = GetOptions::new()
                .with_range(end.clone())
                .with_limit(PAGE_SIZE);
            let response = client.get(start, Some(options));
            let mut response = self.raw_etcd.with_timeout(response).await?;
            found.extend(response.take_kvs());
            if !response.more() {
                return Ok(found);
            }
        }
    }

    /// Removes all written data: first the etcd leases with their keys, then all other keys.
    pub async fn clean(&mut self) -> Result<(), Abort> {
        self.progress.set_message("cleaning up");
        let leases = self.granted_leases.iter().cloned().flatten();
        // Signals must not interrupt this.
        let never_stop = StopSignal::default();
        let revoked = for_each(&never_stop, leases, MAX_REQUESTS_IN_FLIGHT, |lease| {
            let (raw_etcd, client) = (self.raw_etcd.clone(), self.client.clone());
            async move { Ok(raw_etcd.revoke(&client, lease).await?) }
        });
        revoked.await?;
        self.granted_leases.clear();
        let all = DeleteOptions::new().with_prefix();
        let mut keys = self.client.kv_client();
        let deleted = keys.delete(self.raw_etcd.with_prefix(""), Some(all));
        self.raw_etcd.with_timeout(deleted).await?;
        Ok(())
    }

    /// Shows how far a step of the strategy is.
    pub fn show_position(&self, step: &str, done: usize, total: usize) {
        let (done, total) = (count(done as u64), count(total as u64));
        self.progress
            .set_message(format!("{step} {done} of {total}"));
    }
}

#[allow(clippy::disallowed_methods, reason = "waits for etcd")]
pub(crate) async fn pause(time: Duration) {
    tokio::time::sleep(time).await;
}

/// Runs `work` for each item, at most `max_concurrent` at the same time.
///
/// Starts no more work after a failure or a signal. Returns when all started work has ended.
pub(crate) async fn for_each<T, F>(
    stop: &StopSignal,
    items: impl IntoIterator<Item = T>,
    max_concurrent: usize,
    work: impl Fn(T) -> F,
) -> Result<(), Abort>
where
    F: Future<Output = Result<(), Abort>> + Send + 'static,
{
    let mut items = items.into_iter();
    let (mut running, mut result) = (JoinSet::new(), Ok(()));
    loop {
        while running.len() < max_concurrent
            && result.is_ok()
            && let Some(item) = items.next()
        {
            result = stop.check();
            if result.is_ok() {
                running.spawn(work(item));
            }
        }
        match running.join_next().await {
            Some(done) => result = result.and(done.map_err(Abort::from).flatten()),
            None => return result,
        }
    }
}
