//! What a renewal of all leases costs on etcd: in one batch as leasehold stores them, with one key
//! per lease, and with etcd's own leases.
//!
//! ```sh
//! cargo bench --features etcd --bench store_designs      # needs etcd; -- --json for JSON
//! ```
//!
//! Each row has a new etcd server, and is one renewal. Bytes, CPU time and database growth come
//! from etcd's metrics. Bytes are those of gRPC messages, without the framing of HTTP/2. CPU time
//! has a resolution of 10 ms for all renewals of a row together.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a benchmark")]
#![allow(clippy::disallowed_methods, reason = "a real server takes real time")]

mod support;

use std::thread::sleep;
use std::time::{Duration, Instant};

use etcd_client::{Client, GetOptions, LeaseGrantOptions, PutOptions, Txn, TxnOp};
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use leasehold::{Format, LeaseBatch, Row, encode};
use leasehold_format::model::workload::RENEWAL_INTERVAL_MS;
use leasehold_metadata::records::renewals::{
    QuietRenewals, RenewalError, advance_expiration, make_batch,
};
use leasehold_test_util::etcd::Etcd;
use serde_json::{Value, json};
use support::{Options, median, number};
use tokio::runtime::Runtime;

const PREFIX: &str = "bench/store-bench";

/// etcd's default for `--max-txn-ops`.
const PUTS_PER_TRANSACTION: usize = 128;
const MAX_TRANSACTIONS_IN_FLIGHT: usize = 16;
const MAX_GRANTS_IN_FLIGHT: usize = 64;

/// etcd processes the keep-alives of one stream one after the other.
const KEEP_ALIVE_STREAMS: usize = 8;

/// As large as the ids that etcd chooses, which matters for the size of a message.
const FIRST_LEASE_ID: i64 = 1 << 61;

/// Long, because granting thousands of leases takes time. The cost of a renewal does not depend on
/// it.
const LEASE_TTL_SECONDS: i64 = 1800;

/// Time until a write is in the database file: etcd commits every 100 ms.
const COMMIT_INTERVAL: Duration = Duration::from_millis(120);

const RENEWALS_PER_DAY: f64 = 86_400_000.0 / RENEWAL_INTERVAL_MS as f64;

/// Titles, and digits after the decimal point.
const COLUMNS: [(&str, usize); 10] = [
    ("requests", 0),
    ("bytes sent", 0),
    ("received", 0),
    ("median ms", 2),
    ("max ms", 2),
    ("etcd CPU ms", 2),
    ("database bytes", 0),
    ("traffic MB/day", 0),
    ("etcd CPU s/day", 0),
    ("database MB/day", 0),
];

/// The values of [`COLUMNS`].
type Cost = [f64; COLUMNS.len()];

fn main() {
    let options = Options::from_args();
    let sizes: &[usize] = if options.test {
        &[210]
    } else {
        &[1000, 10_000, 25_000]
    };
    let (mut rows, mut json) = (Vec::new(), Vec::new());
    for &leases in sizes {
        let mut add = |design: &str, cost: Option<Cost>| {
            let mut row = vec![design.to_owned(), number(leases as f64, 0)];
            let mut object = json!({"design": design, "leases": leases});
            for (index, (title, digits)) in COLUMNS.into_iter().enumerate() {
                row.push(cost.map_or("-".to_owned(), |cost| number(cost[index], digits)));
                object[title] = json!(cost.map(|cost| cost[index]));
            }
            rows.push(row);
            json.push(object);
        };
        let start = || Server::start(options.test);
        let batch = make_batch(leases);
        for renewals in QuietRenewals::all(&batch) {
            add(&renewals.id_and_name().1, one_batch(&start(), renewals));
        }
        add("one key per lease", Some(keys(&start(), batch.clone())));
        let cost = etcd_leases(&start(), &batch, leases, |index, _| index);
        add("one etcd lease per partition", Some(cost));
        let holders = batch.dictionary().nodes().len();
        let cost = etcd_leases(&start(), &batch, holders, |_, row| row.holder() as usize);
        add("one etcd lease per holder", Some(cost));
    }
    let header = [&["design", "leases"][..], &COLUMNS.map(|(title, _)| title)].concat();
    options.print(&header, rows.into_iter(), &Value::Array(json));
}

/// `None` if the batch is larger than etcd's limit for requests.
fn one_batch(server: &Server, mut renewals: QuietRenewals) -> Option<Cost> {
    let store = server.etcd.open(PREFIX);
    match renewals.write_first(&store) {
        Err(RenewalError::Refused(_)) => return None,
        result => result.unwrap(),
    }
    let cost = server.measure(1, || _ = renewals.write_renewal(&store).unwrap());
    renewals.read_back(&store).unwrap();
    Some(cost)
}

/// Writes the key of each lease again at each renewal.
fn keys(server: &Server, mut batch: LeaseBatch) -> Cost {
    server.put_keys(&batch, |_, _| 0);
    let cost = server.measure(batch.len().div_ceil(PUTS_PER_TRANSACTION), || {
        advance_expiration(&mut batch);
        server.put_keys(&batch, |_, _| 0);
    });
    server.check_keys(&batch);
    cost
}

/// Attaches each key to one of `count` etcd leases. A renewal is a keep-alive for each of these,
/// without a write.
fn etcd_leases(
    server: &Server,
    batch: &LeaseBatch,
    count: usize,
    lease_of: fn(usize, &Row) -> usize,
) -> Cost {
    let ids: Vec<i64> = (FIRST_LEASE_ID..).take(count).collect();
    let leases = || server.client.lease_client();
    let grants = stream::iter(&ids).for_each_concurrent(MAX_GRANTS_IN_FLIGHT, async |id| {
        let options = LeaseGrantOptions::new().with_id(*id);
        leases()
            .grant(LEASE_TTL_SECONDS, Some(options))
            .await
            .unwrap();
    });
    server.runtime.block_on(grants);
    server.put_keys(batch, |index, row| ids[lease_of(index, row)]);
    let shares = ids.chunks(count.div_ceil(KEEP_ALIVE_STREAMS));
    let streams = shares.map(async |ids| (ids, leases().keep_alive(ids[0]).await.unwrap()));
    let mut streams = server.runtime.block_on(join_all(streams));
    let cost = server.measure(count, || {
        // Requests don't wait for responses, which arrive in the same order.
        let renewals = streams.iter_mut().map(async |(ids, (keeper, responses))| {
            let send = async {
                for id in *ids {
                    keeper.id = *id;
                    keeper.keep_alive().await.unwrap();
                }
            };
            let receive = async {
                for id in *ids {
                    let response = responses.message().await.unwrap().unwrap();
                    assert_eq!((response.id(), response.ttl()), (*id, LEASE_TTL_SECONDS));
                }
            };
            tokio::join!(send, receive);
        });
        server.runtime.block_on(join_all(renewals));
    });
    server.check_keys(batch);
    cost
}

/// The key of a lease, and the lease in as few bytes as possible.
fn key_and_value(batch: &LeaseBatch, row: &Row) -> (Vec<u8>, Vec<u8>) {
    let single = LeaseBatch::from_leases([&batch.lease(row)]).unwrap();
    let key = format!("{PREFIX}/lease/{}", row.group());
    (key.into(), encode(Format::CompactV2, &single).unwrap())
}

/// A new etcd server and a connection to it.
struct Server {
    client: Client,
    runtime: Runtime,
    etcd: Etcd,
    /// Of the renewals of a row.
    min_time: Duration,
}

impl Server {
    fn start(is_test: bool) -> Self {
        let (etcd, runtime) = (Etcd::start(&[]), Runtime::new().unwrap());
        etcd.wait_until_healthy(0);
        let client = runtime.block_on(Client::connect([etcd.endpoint(0)], None));
        Self {
            client: client.unwrap(),
            runtime,
            etcd,
            min_time: Duration::from_secs((!is_test).into()),
        }
    }

    /// Repeats a renewal, which takes `requests` requests.
    fn measure(&self, requests: usize, mut renew: impl FnMut()) -> Cost {
        const SENT: &str = "etcd_network_client_grpc_received_bytes_total";
        const RECEIVED: &str = "etcd_network_client_grpc_sent_bytes_total";
        const CPU: &str = "process_cpu_seconds_total";
        const DATABASE: &str = "etcd_mvcc_db_total_size_in_use_in_bytes";
        self.settle();
        let before = self.metrics();
        let (mut times, begin) = (Vec::new(), Instant::now());
        while times.len() < 10 || begin.elapsed() < self.min_time {
            let start = Instant::now();
            renew();
            times.push(start.elapsed().as_secs_f64() * 1e3);
        }
        sleep(COMMIT_INTERVAL);
        let after = self.metrics();
        self.settle();
        let mean = |after, name| (metric(after, name) - metric(&before, name)) / times.len() as f64;
        let [sent, received, cpu] = [SENT, RECEIVED, CPU].map(|name| mean(&after, name));
        let settled = self.metrics();
        let database = mean(&settled, DATABASE).max(0.0);
        assert!(sent > 0.0 && received > 0.0);
        [
            requests as f64,
            sent,
            received,
            // Sorts the times.
            median(&mut times),
            times[times.len() - 1],
            cpu * 1e3,
            database,
            (sent + received) * RENEWALS_PER_DAY / 1e6,
            cpu * RENEWALS_PER_DAY,
            database * RENEWALS_PER_DAY / 1e6,
        ]
    }

    fn metrics(&self) -> String {
        let reply = ureq::get(format!("http://{}/metrics", self.etcd.endpoint(0))).call();
        reply.unwrap().body_mut().read_to_string().unwrap()
    }

    /// Removes the effects of earlier writes on the next measurement, with a few small writes.
    ///
    /// - etcd counts the database pages that a write frees as free only after some further writes.
    /// - The write buffers for keys and for leases shrink only after a few writes without such
    ///   data. etcd 3.4 copies them at each keep-alive. After 25,000 grants this makes a keep-alive
    ///   more than 10 times as slow.
    fn settle(&self) {
        let mut client = self.client.clone();
        for _ in 0..3 {
            self.runtime
                .block_on(client.put("settle", "", None))
                .unwrap();
            sleep(COMMIT_INTERVAL);
        }
        for _ in 0..3 {
            let lease = self.runtime.block_on(client.lease_grant(60, None)).unwrap();
            self.runtime
                .block_on(client.lease_revoke(lease.id()))
                .unwrap();
            sleep(COMMIT_INTERVAL);
        }
    }

    /// Writes a key for each lease. Attaches it to the etcd lease `lease_of(index, row)`, or to
    /// none if that is 0.
    fn put_keys(&self, batch: &LeaseBatch, lease_of: impl Fn(usize, &Row) -> i64) {
        let puts = batch.rows().iter().enumerate().map(|(index, row)| {
            let (key, value) = key_and_value(batch, row);
            let options = PutOptions::new().with_lease(lease_of(index, row));
            TxnOp::put(key, value, Some(options))
        });
        let transactions = stream::iter(puts).chunks(PUTS_PER_TRANSACTION);
        let written = transactions.for_each_concurrent(MAX_TRANSACTIONS_IN_FLIGHT, async |puts| {
            let transaction = Txn::new().and_then(puts);
            self.client.kv_client().txn(transaction).await.unwrap();
        });
        self.runtime.block_on(written);
    }

    /// Compares the stored keys with the batch.
    fn check_keys(&self, batch: &LeaseBatch) {
        let rows = batch.rows().iter();
        let mut expected: Vec<_> = rows.map(|row| key_and_value(batch, row)).collect();
        expected.sort();
        let mut client = self
            .client
            .kv_client()
            .max_decoding_message_size(usize::MAX);
        let all = client.get(PREFIX, Some(GetOptions::new().with_prefix()));
        let stored = self.runtime.block_on(all).unwrap().take_kvs();
        assert!(
            stored
                .into_iter()
                .map(|entry| entry.into_key_value())
                .eq(expected)
        );
    }
}

/// The value of a metric without labels.
fn metric(page: &str, name: &str) -> f64 {
    let mut lines = page.lines().filter_map(|line| line.split_once(' '));
    let (_, value) = lines.find(|(found, _)| *found == name).expect(name);
    value.parse().unwrap()
}
