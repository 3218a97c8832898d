//! [`QuotaMonitor`] finds out how much of etcd's quota is used. etcd refuses all writes at its
//! quota, including renewals, so the driver deletes history early when etcd fills up.
//!
//! A member reports the size of its database in its status. Since etcd 3.6 the status has the quota
//! too. With older versions, the quota is read from the member's `/metrics` page. That page also
//! has the sizes, for a user who may not read the status.

use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use leasehold_metastorage::notify::Deadline;
use leasehold_metastorage::store::QuotaUsage;
use parking_lot::Mutex;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::transport::Endpoint;
use tracing::warn;

use crate::etcd::client::EtcdClient;
use crate::etcd::members::RetryPolicy;
use crate::etcd::namespace::to_unsigned;
use crate::etcd::transport::{block_on, runtime, send};

/// The names of the metrics for the quota, the bytes in use, and the size of the file.
const QUOTA_METRIC: &str = "etcd_server_quota_backend_bytes";
const USED_METRIC: &str = "etcd_mvcc_db_total_size_in_use_in_bytes";
const FILE_METRIC: &str = "etcd_mvcc_db_total_size_in_bytes";

/// Maximum size of the metrics, bytes. They usually have 150 kB.
const MAX_METRICS_BYTES: usize = 8 << 20;

/// Time-out for reading the metrics.
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);

/// Minimum time between two readings of the metrics, and between two warnings that etcd is filling
/// up.
const INTERVAL: Duration = Duration::from_secs(50);

/// Reads the usage of one etcd, and warns if it is high or unknown.
#[derive(Default)]
pub(crate) struct QuotaMonitor(Mutex<State>);

#[derive(Default)]
struct State {
    /// The last quota that the metrics have shown, bytes.
    quota_bytes: Option<u64>,
    next_reading: Option<Deadline>,
    next_warning: Option<Deadline>,
    has_warned_of_unknown_usage: bool,
}

/// What a member reports about its database.
struct Sizes {
    usage: QuotaUsage,
    file_bytes: u64,
}

impl QuotaMonitor {
    /// Asks the member of etcd that currently gets our requests how much of its quota is used, and
    /// warns if that is a lot. `None` if the member does not report it. Blocks.
    pub(crate) fn read(&self, client: &EtcdClient) -> Option<QuotaUsage> {
        let status = client
            .members
            .call(RetryPolicy::Repeatable, |client| async move {
                client.maintenance_client().status().await
            });
        let status = block_on(async { status.await.map_err(|error| client.read_error(error)) });
        let mut state = self.0.lock();
        let Sizes { usage, file_bytes } = match status {
            Ok(status) => Sizes {
                usage: QuotaUsage {
                    used_bytes: to_unsigned(status.raft_used_db_size()),
                    quota_bytes: match to_unsigned(status.db_size_quota()) {
                        0 => state.quota_in_metrics(client)?,
                        quota_bytes => quota_bytes,
                    },
                },
                file_bytes: to_unsigned(status.db_size()),
            },
            Err(error) if error.is_permission_denied() => {
                let sizes = sizes_in_metrics(client);
                if sizes.is_none() {
                    state.warn_of_unknown_usage("the etcd user needs the role `root` to read it");
                }
                sizes?
            }
            Err(error) => {
                state.warn_of_unknown_usage(&error.to_string());
                return None;
            }
        };
        let quota_bytes = usage.quota_bytes;
        // etcd compares the quota with its file, which also has free pages and shrinks only by a
        // defragmentation.
        let is_file_nearly_full = file_bytes > quota_bytes / 10 * 9;
        if (usage.needs_compaction() || is_file_nearly_full)
            && restart_if_due(&mut state.next_warning)
        {
            if usage.needs_compaction() {
                warn!(
                    "etcd uses {usage}, so a driver that can compact may delete even the recent history of all \
                     applications: keep less history, use --layout delta, delete other data, or raise etcd's \
                     --quota-backend-bytes"
                );
            }
            if is_file_nearly_full {
                warn!(
                    "etcd's file has {} MB, and no lease is renewed once it reaches the quota: run `etcdctl defrag`, \
                     or raise etcd's --quota-backend-bytes",
                    file_bytes / 1_000_000
                );
            }
        }
        Some(usage)
    }
}

impl State {
    fn quota_in_metrics(&mut self, client: &EtcdClient) -> Option<u64> {
        if restart_if_due(&mut self.next_reading) {
            let quota =
                read_metrics(client).and_then(|metrics| parse_bytes(&metrics, QUOTA_METRIC));
            self.quota_bytes = quota.or(self.quota_bytes);
        }
        if self.quota_bytes.is_none() {
            self.warn_of_unknown_usage("/metrics at its client address shows no quota");
        }
        self.quota_bytes
    }

    fn warn_of_unknown_usage(&mut self, reason: &str) {
        if !self.has_warned_of_unknown_usage {
            warn!(
                "while it is unknown how full etcd is, no history is deleted to make room: {reason}"
            );
        }
        self.has_warned_of_unknown_usage = true;
    }
}

/// Returns whether a deadline has passed or is not set, and then sets it to [`INTERVAL`] from now.
fn restart_if_due(deadline: &mut Option<Deadline>) -> bool {
    let is_due = deadline
        .as_ref()
        .is_none_or(|deadline| deadline.remaining().is_zero());
    if is_due {
        *deadline = Some(Deadline::new(INTERVAL));
    }
    is_due
}

fn sizes_in_metrics(client: &EtcdClient) -> Option<Sizes> {
    let metrics = read_metrics(client)?;
    Some(Sizes {
        usage: QuotaUsage {
            used_bytes: parse_bytes(&metrics, USED_METRIC)?,
            quota_bytes: parse_bytes(&metrics, QUOTA_METRIC)?,
        },
        file_bytes: parse_bytes(&metrics, FILE_METRIC)?,
    })
}

/// Reads the metrics of the member that currently gets our requests.
fn read_metrics(client: &EtcdClient) -> Option<String> {
    let endpoint = &client.members.get(client.members.current()).endpoint();
    let uri = endpoint.uri().to_string();
    let uri = format!("{}/metrics", uri.trim_end_matches('/'));
    if endpoint.uri().scheme_str() == Some("https") {
        let read = async { timeout(METRICS_TIMEOUT, get_with_tls(endpoint, uri)).await };
        return runtime().ok()?.block_on(read).ok()?;
    }
    // Without TLS, etcd treats every HTTP/2 connection as gRPC. So the metrics need an HTTP/1
    // client.
    let request = ureq::get(uri)
        .config()
        .proxy(None)
        .timeout_global(Some(METRICS_TIMEOUT))
        .build();
    let mut body = request.call().ok()?.into_body();
    let body = body.with_config().limit(MAX_METRICS_BYTES as u64);
    body.read_to_string().ok()
}

async fn get_with_tls(endpoint: &Endpoint, uri: String) -> Option<String> {
    let request = Request::get(uri).body(Body::empty()).ok()?;
    let body = send(endpoint, request).await.ok()?.into_body();
    let body = Limited::new(body, MAX_METRICS_BYTES).collect().await.ok()?;
    String::from_utf8(body.to_bytes().into()).ok()
}

/// The value of a metric. `None` if it is not positive, as for the quota of an etcd that has none.
fn parse_bytes(metrics: &str, name: &str) -> Option<u64> {
    let mut lines = metrics.lines();
    let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    let bytes: f64 = value.parse().ok()?;
    (bytes >= 1.0).then_some(bytes as u64)
}
