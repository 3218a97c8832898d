//! `/metrics` of drivers and nodes: all metrics for Prometheus, in the OpenMetrics text format. The
//! counters and histograms of the event loop are kept in the view. The gauges are computed here for
//! each request.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;

use axum::Extension;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use leasehold_embed::handle::NodeSummary;
use leasehold_exchange::stats::Direction;
use leasehold_format::model::lease::LeaseState;
use leasehold_format::model::time::WallTime;
use leasehold_stores::sled::{disk_size, free_space};
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{EncodeGaugeValue, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};
use tracing_appender::non_blocking::ErrorCounter;

use crate::recovery::store_path;
use crate::server::api::load::node_costs;
use crate::server::api::{CountEntry, Formats, TrafficTotals};
use crate::server::app::App;
use crate::server::auth::Access;
use crate::server::extract::ApiError;
use crate::server::memory::Accounted;
use crate::status::FormatMeasurement;
use crate::view::{Exchange, View};

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

const STATES: [LeaseState; 4] = [
    LeaseState::Accepted,
    LeaseState::Waiting,
    LeaseState::Denied,
    LeaseState::Expired,
];

/// Counts the log lines that were dropped because standard error was not read fast enough. The
/// program sets it when it starts its log.
pub static DROPPED_LOG_LINES: OnceLock<ErrorCounter> = OnceLock::new();

/// `GET /metrics`
pub(crate) async fn metrics(State(app): State<App>) -> Result<Response, ApiError> {
    app.refresh_exchange().await;
    let format_sizes = app.format_sizes.clone();
    let requests = app.request_metrics.clone();
    let access = app.access.clone();
    let encode = move |view: &View| {
        respond(&access, |leasehold| {
            view.metrics().register(leasehold);
            requests.register(leasehold);
            register_leases(view, &format_sizes.measure_newest(view), leasehold);
            register_format_times(view, leasehold);
            register_exchange(&view.exchange(), leasehold);
            register_load(view, leasehold);
            register_store(view, leasehold);
        })
    };
    app.run_blocking_with(&app.metrics_permit, Box::new(encode))
        .await
}

/// Totals of the client requests to a node. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ClientRequestMetrics {
    /// Client requests that the node has served. Each request is one row of a chunk.
    pub served: Counter,
    /// Client requests that the node has refused, because it did not serve their partition.
    pub refused: Counter,
    /// Chunks that the node has received.
    pub chunks: Counter,
    /// Size of the received chunks before compression, bytes.
    pub raw_bytes: Counter,
    /// Size of the received chunks on the wire, bytes.
    pub wire_bytes: Counter,
}

/// `GET /metrics` of a node process.
pub(crate) fn node_metrics(
    node: &NodeSummary,
    requests: &ClientRequestMetrics,
    access: &Access,
) -> Result<Response, ApiError> {
    respond(access, |registry| {
        let help = "Partitions that this node serves";
        registry.register(
            "node_partitions_served",
            help,
            ConstGauge::new(node.serving),
        );
        let help = "1 if the checks of --service-health fail, else 0";
        registry.register("node_service_down", help, flag(node.is_service_down));
        let drivers = node.drivers.iter();
        let connected = drivers.map(|(url, version)| (url, u32::from(version.is_some())));
        let help = "1 if this node is connected to the driver, else 0";
        registry.register("node_connected", help, gauges("driver", connected));
        let help = "1 if this node can't get leases from any driver, else 0";
        registry.register("degraded", help, flag(node.error.is_some()));

        let mut counter = |name, help, value: u64| {
            registry.register(name, help, ConstCounter::new(value));
        };
        let help = "Leases that this node has accepted";
        counter("node_leases_accepted", help, node.totals.accepted);
        let help = "Connections that a driver has accepted";
        counter("node_connections", help, node.totals.connections);
        counter("node_sent_bytes", "Bytes sent to drivers", node.totals.sent);
        let help = "Bytes received from drivers";
        counter("node_received_bytes", help, node.totals.received);
        let help = "Client requests that this node has counted";
        counter("node_requests_served", help, requests.served.get());
        let help = "Client requests for partitions that this node did not serve";
        counter("node_requests_refused", help, requests.refused.get());
        let help = "Valid chunks of client requests";
        counter("node_chunks", help, requests.chunks.get());
        let help = "Bytes of the valid chunks without compression";
        counter("node_chunk_raw_bytes", help, requests.raw_bytes.get());
        let help = "Bytes of the valid chunks as received";
        counter("node_chunk_wire_bytes", help, requests.wire_bytes.get());
    })
}

/// Responds with the metrics that every process has, and those that `register` adds under the
/// prefix `leasehold`.
fn respond(access: &Access, register: impl FnOnce(&mut Registry)) -> Result<Response, ApiError> {
    let mut registry = Registry::default();
    register_process(&mut registry);
    let leasehold = registry.sub_registry_with_prefix("leasehold");
    let version = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
    leasehold.register("build", "Version of leasehold", version);
    let lines = DROPPED_LOG_LINES
        .get()
        .map_or(0, |counter| counter.dropped_lines() as u64);
    let help = "Log lines that were dropped because standard error was not read";
    leasehold.register("log_lines_dropped", help, ConstCounter::new(lines));
    let validities = [&access.tls, &access.store_tls]
        .into_iter()
        .flat_map(|tls| tls.validities());
    let expiries: BTreeMap<_, _> = validities
        .map(|validity| {
            let since_epoch = validity.until - WallTime::ZERO;
            (validity.file.display().to_string(), since_epoch.as_secs())
        })
        .collect();
    let help = "When a certificate in use expires, since the Unix epoch";
    leasehold.register_with_unit(
        "certificate_expiry_timestamp",
        help,
        Unit::Seconds,
        gauges("file", expiries),
    );
    register(leasehold);
    let mut text = String::new();
    encode(&mut text, &registry).map_err(|error| ApiError::internal(error.to_string()))?;
    // Metrics must be readable when the memory for responses is exhausted.
    Ok((Extension(Accounted), [(CONTENT_TYPE, OPEN_METRICS)], text).into_response())
}

fn flag(is_set: bool) -> ConstGauge<u64> {
    ConstGauge::new(is_set.into())
}

/// Gauges with one label. Without values the metric is omitted.
#[derive(Debug)]
struct Gauges<N>(Vec<([(&'static str, String); 1], N)>);

impl<N: EncodeGaugeValue> EncodeMetric for Gauges<N> {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        for (labels, value) in &self.0 {
            encoder.encode_family(labels)?.encode_gauge(value)?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

fn gauges<N>(
    label: &'static str,
    values: impl IntoIterator<Item = (impl ToString, N)>,
) -> Gauges<N> {
    let values = values.into_iter();
    Gauges(
        values
            .map(|(name, value)| ([(label, name.to_string())], value))
            .collect(),
    )
}

fn register_leases(view: &View, formats: &Formats, registry: &mut Registry) {
    let status = view.status();
    let mut states = STATES.map(|state| (state, 0_u64));
    if let Some(update) = view.leases() {
        for row in update.batch.rows() {
            let state = row.state_at(update.batch.common_expiration(), status.cluster_time());
            for (_, count) in states.iter_mut().filter(|(known, _)| *known == state) {
                *count += 1;
            }
        }
    }
    registry.register("leases", "Stored leases by state", gauges("state", states));
    let nodes = status.nodes.iter();
    let held = gauges("node", nodes.clone().map(|node| (&node.name, node.leases)));
    registry.register("leases_held", "Accepted leases by holder", held);
    let ahead = gauges(
        "node",
        nodes.map(|node| (&node.name, node.clock_ahead_ms / 1e3)),
    );
    let help = "Difference of the clock of a node's machine from cluster time";
    registry.register_with_unit("node_clock_ahead", help, Unit::Seconds, ahead);

    let mut gauge = |name, help, value: u64| registry.register(name, help, ConstGauge::new(value));
    gauge("partitions", "Partitions that need a lease", status.groups);
    let help = "Partitions that a node serves";
    gauge("partitions_served", help, status.served);
    let help = "Partitions with a valid lease whose holder does not report";
    gauge("partitions_unknown", help, status.unknown);
    let help = "Partitions without a replica that is up";
    gauge(
        "partitions_without_candidate",
        help,
        status.without_candidate,
    );
    let help = "Revision of the newest batch";
    gauge("batch_revision", help, status.revision);
    let help = "1 if /healthz reports an error, such as a failing store, else 0";
    registry.register("degraded", help, flag(status.error.is_some()));
    let help = "1 if etcd's history is not compacted, or too rarely, else 0";
    let is_overdue = status.compaction_warning.is_some();
    registry.register("history_not_compacted", help, flag(is_overdue));

    let sizes = formats.bytes.iter();
    let sizes = gauges(
        "format",
        sizes.filter_map(|(format, bytes)| Some((format, (*bytes)?))),
    );
    let help = "Size of the newest batch as a snapshot, by format";
    registry.register_with_unit("batch", help, Unit::Bytes, sizes);
    let entropy = ConstGauge::new(formats.entropy);
    let help = "Estimated entropy of the newest batch: about the smallest possible size";
    registry.register_with_unit("batch_entropy", help, Unit::Bytes, entropy);
}

/// The times of the latest format sample. Before the first one there are no series.
fn register_format_times(view: &View, registry: &mut Registry) {
    let sample = view.format_sample();
    let seconds = |micros: fn(&FormatMeasurement) -> Option<f64>| {
        let formats = sample.iter().flat_map(|sample| &sample.formats);
        let times = formats.filter_map(|format| Some((&format.format, micros(format)? / 1e6)));
        gauges("format", times)
    };
    let help = "Median time to encode a recent batch whole, by format";
    let times = seconds(|format| format.encode_us);
    registry.register_with_unit("batch_encode", help, Unit::Seconds, times);
    let help = "Median time to decode a recent batch whole, by format";
    let times = seconds(|format| format.decode_us);
    registry.register_with_unit("batch_decode", help, Unit::Seconds, times);
}

/// Traffic with node processes. Without node processes there are no series.
fn register_exchange(exchange: &Exchange, registry: &mut Registry) {
    let traffic: Vec<_> = exchange.counts.iter().map(CountEntry::from).collect();
    let counters = |value: fn(&TrafficTotals) -> u64, sent_only: bool| {
        let family = Family::<[(&'static str, String); 5], Counter>::default();
        for count in &traffic {
            if sent_only && count.direction != Direction::Sent.name() {
                continue;
            }
            let labels = [
                ("peer", count.peer.to_string()),
                ("locality", count.locality.clone()),
                ("direction", count.direction.clone()),
                ("kind", count.kind.clone()),
                ("method", count.method.clone()),
            ];
            family.get_or_create(&labels).inc_by(value(&count.traffic));
        }
        family
    };
    let packets = counters(|traffic| traffic.packets, false);
    registry.register("exchange_packets", "Packets to and from nodes", packets);
    let mut bytes =
        |name, help, family| registry.register_with_unit(name, help, Unit::Bytes, family);
    let raw = counters(|traffic| traffic.raw_bytes, false);
    bytes("exchange_raw", "Packet bodies before compression", raw);
    let input = counters(|traffic| traffic.compressor_bytes, true);
    bytes("exchange_compressor", "Input of the compressor", input);
    let output = counters(|traffic| traffic.compressed_bytes, true);
    let help = "Output of the compressor, or the input where compression did not help";
    bytes("exchange_compressed", help, output);
    let wire = counters(|traffic| traffic.wire_bytes, false);
    let help = "Packets on the wire, headers included";
    bytes("exchange_wire", help, wire);

    let peers = exchange.peers.iter();
    let connected = peers
        .clone()
        .map(|peer| (&peer.name, u32::from(peer.is_connected())));
    let help = "1 if the node is connected, 0 if it was connected before";
    registry.register("exchange_connected", help, gauges("peer", connected));
    let versions = peers.clone().filter(|peer| peer.is_connected());
    let versions = versions.filter_map(|peer| Some((&peer.name, u32::from(peer.version?))));
    let help = "Protocol version of the connection to a node";
    registry.register("exchange_version", help, gauges("peer", versions));
    let queued = gauges("peer", peers.map(|peer| (&peer.name, peer.queued_bytes)));
    let help = "Size of the send queue to a node";
    registry.register_with_unit("exchange_queued", help, Unit::Bytes, queued);
}

/// Load of the nodes. Before the first request there are no series.
fn register_load(view: &View, registry: &mut Registry) {
    let nodes = node_costs(&view.loads(), view.status());
    let costs = nodes
        .iter()
        .filter_map(|node| Some((&node.name, node.cost? as f64)));
    let help = "Cost of the requests to a node in its last window of 10 s";
    registry.register("node_load", help, gauges("node", costs));
    let ratios = nodes
        .iter()
        .filter_map(|node| Some((&node.name, node.times_average?)));
    let help = "Load of a node divided by the average of the nodes that can take leases";
    registry.register("node_load_to_average", help, gauges("node", ratios));
    let ages = nodes
        .iter()
        .filter_map(|node| Some((&node.name, node.age_ms? as f64 / 1e3)));
    let help = "Cluster time since the last load report of a node";
    registry.register_with_unit("node_load_age", help, Unit::Seconds, gauges("node", ages));
}

/// The request limit of the store, and its disk space if it has a directory that can be read.
fn register_store(view: &View, registry: &mut Registry) {
    let mut bytes_gauge = |name, help, bytes: u64| {
        registry.register_with_unit(name, help, Unit::Bytes, ConstGauge::new(bytes as f64));
    };
    let help = "Size of the largest request that the store accepts";
    bytes_gauge("store_request_limit", help, view.store().max_write_bytes());
    let Some(data) = view.status().data else {
        return;
    };
    let store = store_path(data.as_ref());
    if let Ok(bytes) = disk_size(&store) {
        bytes_gauge("store_disk", "Disk space that the store uses", bytes);
    }
    if let Ok(bytes) = free_space(&store) {
        bytes_gauge("store_free", "Free space on the store's disk", bytes);
    }
}

/// Memory, processor time and open files, under the names that all Prometheus exporters use.
#[cfg(target_os = "linux")]
fn register_process(registry: &mut Registry) {
    if let Some(bytes) = resident_bytes() {
        let help = "Resident memory";
        let memory = ConstGauge::new(bytes);
        registry.register_with_unit("process_resident_memory", help, Unit::Bytes, memory);
    }
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    let cpu = ConstCounter::new(time.tv_sec as f64 + time.tv_nsec as f64 / 1e9);
    registry.register_with_unit("process_cpu", "Processor time", Unit::Seconds, cpu);
    if let Ok(files) = std::fs::read_dir("/proc/self/fd") {
        // Don't count the descriptor that `read_dir` has opened for the listing.
        let files = ConstGauge::new(files.count().saturating_sub(1) as u64);
        registry.register("process_open_fds", "Open files and sockets", files);
    }
}

/// Resident memory of this process. The second number of `statm` counts its pages.
#[cfg(target_os = "linux")]
fn resident_bytes() -> Option<u64> {
    let sizes = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = sizes.split(' ').nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size() as u64)
}

#[cfg(not(target_os = "linux"))]
fn register_process(_: &mut Registry) {}
