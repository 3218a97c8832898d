//! The measured strategies: one batch, one key per lease, and native etcd leases.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Instant;

use etcd_client::{
    LeaseClient, LeaseGrantOptions, LeaseKeepAliveStream, LeaseKeeper, LeaseTimeToLiveOptions,
    PutOptions, Txn, TxnOp,
};
use rand::TryRng;
use rand::rngs::SysRng;
use tokio::task::{JoinSet, block_in_place};

use crate::cli::store_bench::batch::{BatchStrategy, advance_expiration};
use crate::cli::store_bench::measurement::{Abort, StopSignal};
use crate::cli::store_bench::session::{MAX_REQUESTS_IN_FLIGHT, Session, for_each};
use crate::codec::{self, Format};
use crate::daemon::clock::monotonic as now;
use crate::metastorage::etcd::RawEtcd;
use crate::model::batch::{LeaseBatch, Row};

/// A way to store lease renewals.
pub(crate) trait Strategy {
    /// Its name in JSON, and in tables.
    fn names(&self) -> (String, String);

    /// Grants all leases. Not measured.
    async fn prepare(&mut self, session: &mut Session) -> Result<(), Abort>;

    /// Renews all leases. Returns the number of requests.
    async fn renew(&mut self, session: &Session) -> Result<u64, Abort>;

    /// Reads the leases back and compares them with the last renewal.
    async fn check(&mut self, session: &Session) -> Result<(), Abort>;
}

impl Strategy for BatchStrategy {
    fn names(&self) -> (String, String) {
        self.id_and_name()
    }

    async fn prepare(&mut self, session: &mut Session) -> Result<(), Abort> {
        session.stop.check()?;
        block_in_place(|| self.write_first(&session.store))
    }

    async fn renew(&mut self, session: &Session) -> Result<u64, Abort> {
        block_in_place(|| self.write_renewal(&session.store)).map(|_| 1)
    }

    async fn check(&mut self, session: &Session) -> Result<(), Abort> {
        block_in_place(|| self.read_back(&session.store))
    }
}

const MAX_TRANSACTIONS_IN_FLIGHT: usize = 16;

/// Prefix of the keys of [`KeyStrategy`] and [`EtcdLeaseStrategy`].
const LEASE_PREFIX: &str = "lease/";

/// One key per lease, written again at each renewal.
pub(crate) struct KeyStrategy {
    batch: LeaseBatch,
}

impl KeyStrategy {
    pub const fn new(batch: LeaseBatch) -> Self {
        Self { batch }
    }
}

impl Strategy for KeyStrategy {
    fn names(&self) -> (String, String) {
        ("keys".to_owned(), "one key per lease".to_owned())
    }

    async fn prepare(&mut self, session: &mut Session) -> Result<(), Abort> {
        put_keys(session, &self.batch, |_, _| 0).await.map(|_| ())
    }

    async fn renew(&mut self, session: &Session) -> Result<u64, Abort> {
        advance_expiration(&mut self.batch);
        put_keys(session, &self.batch, |_, _| 0).await
    }

    async fn check(&mut self, session: &Session) -> Result<(), Abort> {
        check_keys(session, &self.batch, |_, _| 0).await
    }
}

/// Encodes a single lease as compactly as possible.
fn encode_value(batch: &LeaseBatch, row: &Row) -> Result<Vec<u8>, Abort> {
    let failed = |why: &dyn std::fmt::Display| Abort::Failed(why.to_string());
    let single = LeaseBatch::from_leases([&batch.lease(row)]).map_err(|error| failed(&error))?;
    codec::encode(Format::CompactV2, &single).map_err(|error| failed(&error))
}

fn lease_key(raw_etcd: &RawEtcd, row: &Row) -> Vec<u8> {
    raw_etcd.with_prefix(&format!("{LEASE_PREFIX}{}", row.group()))
}

/// Writes all keys and attaches them to the etcd lease with the id `lease_of(row index, row)`, or
/// to none if that is 0. Returns the number of requests.
async fn put_keys(
    session: &Session,
    batch: &LeaseBatch,
    lease_of: impl Fn(usize, &Row) -> i64 + Send + Copy + 'static,
) -> Result<u64, Abort> {
    let max_ops = session.max_txn_ops;
    let starts = (0..batch.len()).step_by(max_ops);
    let requests = starts.len() as u64;
    let put_from = |start| {
        let (raw_etcd, mut client) = (session.raw_etcd.clone(), session.client.kv_client());
        let batch = batch.clone();
        async move {
            let rows = batch.rows().iter().enumerate();
            let puts = rows.skip(start).take(max_ops).map(|(index, row)| {
                let options = match lease_of(index, row) {
                    0 => None,
                    lease => Some(PutOptions::new().with_lease(lease)),
                };
                let (key, value) = (lease_key(&raw_etcd, row), encode_value(&batch, row)?);
                Ok(TxnOp::put(key, value, options))
            });
            let transaction = Txn::new().and_then(puts.collect::<Result<Vec<_>, Abort>>()?);
            raw_etcd.with_timeout(client.txn(transaction)).await?;
            Ok(())
        }
    };
    for_each(&session.stop, starts, MAX_TRANSACTIONS_IN_FLIGHT, put_from).await?;
    Ok(requests)
}

/// Reads all keys and compares them with the batch.
async fn check_keys(
    session: &Session,
    batch: &LeaseBatch,
    lease_of: impl Fn(usize, &Row) -> i64,
) -> Result<(), Abort> {
    let mut expected = BTreeMap::new();
    for (index, row) in batch.rows().iter().enumerate() {
        let stored = (encode_value(batch, row)?, lease_of(index, row));
        expected.insert(lease_key(&session.raw_etcd, row), stored);
    }
    let found = session.read(LEASE_PREFIX).await?;
    let matches = found.len() == expected.len()
        && found.iter().all(|found| {
            let expected = expected.get(found.key());
            expected.is_some_and(|(value, lease)| value == found.value() && *lease == found.lease())
        });
    match matches {
        true => Ok(()),
        false => Err(Abort::Failed(
            "the leases in etcd differ from the last renewal".to_owned(),
        )),
    }
}

/// Long, because granting thousands of leases takes time. The cost of a renewal does not depend on
/// it.
const LEASE_TTL_SECONDS: i64 = 1800;

/// Keep-alives of one stream are processed one after the other.
const KEEP_ALIVE_STREAMS: usize = 8;

/// What shares an etcd lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LeaseScope {
    /// One etcd lease per partition.
    Partition,
    /// One etcd lease per leaseholder. All its leases expire together.
    Holder,
}

/// Native etcd leases with one attached key per partition. A renewal is a keep-alive, without a
/// write.
pub(crate) struct EtcdLeaseStrategy {
    batch: LeaseBatch,
    scope: LeaseScope,
    /// Ids of the etcd leases.
    ids: Range<i64>,
    streams: Vec<KeepAliveStream>,
    renewed_at: Instant,
}

impl EtcdLeaseStrategy {
    pub fn new(batch: LeaseBatch, scope: LeaseScope) -> Self {
        Self {
            batch,
            scope,
            ids: 0..0,
            streams: Vec::new(),
            renewed_at: now(),
        }
    }

    /// Maps a row, with its index, to the id of its etcd lease.
    fn lease_of(&self) -> impl Fn(usize, &Row) -> i64 + Send + Copy + 'static {
        let (first, scope) = (self.ids.start, self.scope);
        move |index, row| match scope {
            LeaseScope::Partition => first + index as i64,
            LeaseScope::Holder => first + i64::from(row.holder()),
        }
    }

    /// Runs `work` for the id of each etcd lease, and shows the progress as `step`.
    async fn for_each_lease<F>(
        &self,
        session: &Session,
        step: &str,
        work: impl Fn(RawEtcd, LeaseClient, i64) -> F,
    ) -> Result<(), Abort>
    where
        F: Future<Output = Result<(), Abort>> + Send + 'static,
    {
        let work = |id| {
            session.show_position(step, (id - self.ids.start) as usize, self.count());
            work(session.raw_etcd.clone(), session.client.lease_client(), id)
        };
        let ids = self.ids.clone();
        for_each(&session.stop, ids, MAX_REQUESTS_IN_FLIGHT, work).await
    }

    fn count(&self) -> usize {
        usize::try_from(self.ids.end - self.ids.start).unwrap_or(0)
    }
}

impl Strategy for EtcdLeaseStrategy {
    fn names(&self) -> (String, String) {
        let (id, name) = match self.scope {
            LeaseScope::Partition => ("etcd-leases", "one etcd lease per partition"),
            LeaseScope::Holder => ("etcd-lease-per-holder", "one etcd lease per holder"),
        };
        (id.to_owned(), name.to_owned())
    }

    async fn prepare(&mut self, session: &mut Session) -> Result<(), Abort> {
        let count = match self.scope {
            LeaseScope::Partition => self.batch.len(),
            LeaseScope::Holder => self.batch.dictionary().nodes().len(),
        };
        // Random ids instead of ids from etcd: the leases can be revoked even if a response got
        // lost.
        let random = SysRng.try_next_u64();
        let first = random.map_err(|error| Abort::Failed(error.to_string()))? >> 2;
        self.ids = first as i64..first as i64 + count as i64;
        session.register_leases(self.ids.clone());
        self.for_each_lease(session, "granting", |raw_etcd, mut client, id| async move {
            let options = LeaseGrantOptions::new().with_id(id);
            let granted = client.grant(LEASE_TTL_SECONDS, Some(options));
            raw_etcd.with_timeout(granted).await?;
            Ok(())
        })
        .await?;
        session.progress.set_message("writing the keys");
        put_keys(session, &self.batch, self.lease_of()).await?;
        let share = self.count().div_ceil(KEEP_ALIVE_STREAMS);
        for start in self.ids.clone().step_by(share) {
            let ids = start..self.ids.end.min(start + share as i64);
            let mut client = session.client.lease_client();
            let (keeper, responses) = session
                .raw_etcd
                .with_timeout(client.keep_alive(start))
                .await?;
            self.streams.push(KeepAliveStream {
                raw_etcd: session.raw_etcd.clone(),
                keeper,
                responses,
                ids,
            });
        }
        Ok(())
    }

    async fn renew(&mut self, session: &Session) -> Result<u64, Abort> {
        self.renewed_at = now();
        let mut renewing = JoinSet::new();
        for stream in self.streams.drain(..) {
            renewing.spawn(stream.renew(session.stop.clone()));
        }
        while let Some(stream) = renewing.join_next().await {
            self.streams.push(stream??);
        }
        Ok(self.count() as u64)
    }

    async fn check(&mut self, session: &Session) -> Result<(), Abort> {
        check_keys(session, &self.batch, self.lease_of()).await?;
        let renewed_at = self.renewed_at;
        let check_ttl = move |raw_etcd: RawEtcd, mut client: LeaseClient, id| async move {
            let left = client.time_to_live(id, Some(LeaseTimeToLiveOptions::new()));
            let left = raw_etcd.with_timeout(left).await?.ttl();
            // etcd reports whole seconds.
            let elapsed = renewed_at.elapsed().as_secs() as i64 + 2;
            match left + elapsed >= LEASE_TTL_SECONDS {
                true => Ok(()),
                false => Err(Abort::Failed(format!(
                    "an etcd lease expires in {left} s although it was renewed"
                ))),
            }
        };
        self.for_each_lease(session, "reading back", check_ttl)
            .await
    }
}

/// A keep-alive stream for some of the etcd leases.
struct KeepAliveStream {
    raw_etcd: RawEtcd,
    keeper: LeaseKeeper,
    responses: LeaseKeepAliveStream,
    ids: Range<i64>,
}

impl KeepAliveStream {
    /// Renews all leases of the stream. Sends the requests without waiting for the responses, which
    /// arrive in the same order.
    async fn renew(mut self, stop: StopSignal) -> Result<Self, Abort> {
        let Self {
            raw_etcd,
            keeper,
            responses,
            ids,
        } = &mut self;
        let send = async {
            for id in ids.clone() {
                keeper.id = id;
                raw_etcd.with_timeout(keeper.keep_alive()).await?;
            }
            Ok::<_, Abort>(())
        };
        let receive = async {
            for id in ids.clone() {
                stop.check()?;
                let response = raw_etcd.with_timeout(responses.message()).await?;
                if !response.is_some_and(|it| it.id() == id && it.ttl() > 0) {
                    let why = "etcd did not renew a lease";
                    return Err(Abort::Failed(why.to_owned()));
                }
            }
            Ok(())
        };
        tokio::try_join!(send, receive)?;
        Ok(self)
    }
}
