//! The counters and histograms that the event loop updates while it runs. `server/metrics.rs`
//! serves them at `/metrics` for Prometheus, together with the gauges that it computes for each
//! request.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

/// The only label of a family: its name and value.
pub(crate) type Label = [(&'static str, &'static str); 1];

/// Buckets of `margin`, seconds. With the default timings it is just below 2 s.
const MARGIN_BUCKETS: [f64; 13] = [
    0.0, 0.25, 0.5, 0.75, 1.0, 1.25, 1.5, 1.75, 1.9, 2.0, 5.0, 10.0, 30.0,
];

/// Buckets of `outages`, seconds. By default a node's leases are served again after about 8 s.
const OUTAGE_BUCKETS: [f64; 12] = [
    0.01, 0.1, 0.5, 1.0, 2.5, 5.0, 7.5, 10.0, 15.0, 30.0, 60.0, 300.0,
];

/// Buckets of `lateness`, seconds.
const LATENESS_BUCKETS: [f64; 11] = [
    0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.25, 2.5, 5.0,
];

/// Buckets of `lag`, seconds.
const LAG_BUCKETS: [f64; 9] = [0.0001, 0.0005, 0.001, 0.005, 0.01, 0.05, 0.25, 1.0, 5.0];

/// Buckets of `encode_time` and `decode_time`, seconds: 1, 1.5, 2, 3, 4, 6 µs and so on, up to
/// about 4 s. The steps are small, so that a quantile shows when a codec has become slower by half.
fn codec_buckets() -> impl Iterator<Item = f64> {
    let powers = (0..22).map(|exponent| f64::from(1_u32 << exponent));
    let micros = powers.flat_map(|power| [1.5 * power, 2.0 * power]);
    std::iter::once(1.0)
        .chain(micros)
        .map(|micros| micros / 1e6)
}

/// Counters and histograms. Clones share them. Histograms are in seconds of real time, unless they
/// say cluster time.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// Leases granted.
    pub granted: Counter,
    /// Leases that began to move for balance or a drain.
    pub moved: Counter,
    /// Client requests to groups without a leaseholder.
    pub unserved: Counter,
    /// Cluster time for which a group was not served, once it is served again.
    pub outages: Histogram,
    /// Stored renewals.
    pub renewals: Counter,
    /// Accepted leases that expired, except those that ended as planned.
    pub expired: Counter,
    /// Offers of new leases, by result: `accepted`, `redirected`, `cancelled`.
    pub negotiations: Family<Label, Counter>,
    /// Batch writes by result: `committed`, `conflict`, `unknown`, `failed`.
    pub writes: Family<Label, Counter>,
    /// The counter of `writes` with the result `committed`.
    pub committed_writes: Counter,
    /// Bytes of all stored keys and values, by form: `snapshot`, `delta` or `bookkeeping`.
    stored_bytes: Family<Label, Counter>,
    /// The counter of `stored_bytes` for whole batches.
    pub snapshot_bytes: Counter,
    /// The counter of `stored_bytes` for deltas.
    pub delta_bytes: Counter,
    /// The counter of `stored_bytes` for all that is no batch, such as heartbeats and size
    /// records.
    pub bookkeeping_bytes: Counter,
    /// Bytes that the stored batches would have taken in the naive format.
    pub naive_bytes: Counter,
    /// Bytes of the latest stored snapshot or delta.
    pub last_bytes: Gauge,
    /// Bytes of the largest recent snapshot or delta.
    pub largest_bytes: Gauge,
    /// Time to encode a batch and its checksum.
    pub encode_time: Histogram,
    /// Time of the store to write and sync a batch.
    pub store_time: Histogram,
    /// Time to check and decode a batch from the watch and to compare it with the previous one.
    pub decode_time: Histogram,
    /// Time from the store's reply to a batch write until the watch has delivered the batch.
    pub watch_latency: Histogram,
    /// The time that was left on the leases when their renewal was stored, minus the maximum skew.
    pub margin: Histogram,
    /// Cluster time from when a renewal was due until it was stored.
    pub lateness: Histogram,
    /// Delay of the event loop: time from when an event was due until it was handled.
    pub lag: Histogram,
    /// How often this machine's wall clock has jumped by more than the maximum skew.
    pub clock_steps: Counter,
    /// Seconds of cluster time in a second of real time; 0 at full speed.
    pub speed: Gauge<f64, AtomicU64>,
}

impl Default for Metrics {
    fn default() -> Self {
        // From 1 µs to 4 s.
        let duration = || Histogram::new(exponential_buckets(1e-6, 4.0, 12));
        let stored_bytes = Family::<Label, Counter>::default();
        let of_form = |form| stored_bytes.get_or_create(&[("form", form)]).clone();
        let writes = Family::<Label, Counter>::default();
        let committed_writes = writes.get_or_create(&[("result", "committed")]).clone();
        Self {
            granted: Counter::default(),
            moved: Counter::default(),
            unserved: Counter::default(),
            outages: Histogram::new(OUTAGE_BUCKETS),
            renewals: Counter::default(),
            expired: Counter::default(),
            negotiations: Family::default(),
            writes,
            committed_writes,
            snapshot_bytes: of_form("snapshot"),
            delta_bytes: of_form("delta"),
            bookkeeping_bytes: of_form("bookkeeping"),
            stored_bytes,
            naive_bytes: Counter::default(),
            last_bytes: Gauge::default(),
            largest_bytes: Gauge::default(),
            encode_time: Histogram::new(codec_buckets()),
            store_time: duration(),
            decode_time: Histogram::new(codec_buckets()),
            watch_latency: duration(),
            margin: Histogram::new(MARGIN_BUCKETS),
            lateness: Histogram::new(LATENESS_BUCKETS),
            lag: Histogram::new(LAG_BUCKETS),

            clock_steps: Counter::default(),
            speed: Gauge::default(),
        }
    }
}

impl Metrics {
    /// Registers all metrics. Every label value is present from the start, so that rates begin at
    /// zero.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let mut counter = |name, help, counter: &Counter| {
            registry.register(name, help, counter.clone());
        };
        counter("leases_granted", "Leases granted", &self.granted);
        let help = "Leases that began to move for balance or a drain";
        counter("leases_moved", help, &self.moved);
        let help = "Client requests to partitions without a leaseholder";
        counter("requests_unserved", help, &self.unserved);
        counter("renewals", "Stored renewals", &self.renewals);
        let help = "Accepted leases that expired, except those that ended as planned";
        counter("leases_expired", help, &self.expired);
        let help = "Steps of this machine's clock by more than the maximum skew";
        counter("clock_steps", help, &self.clock_steps);

        let mut by_result = |name, help, results: &[_], family: &Family<Label, Counter>| {
            for result in results {
                drop(family.get_or_create(&[("result", *result)]));
            }
            registry.register(name, help, family.clone());
        };
        let help = "Offers of new leases, by result";
        let results = ["accepted", "redirected", "cancelled"];
        by_result("negotiations", help, &results, &self.negotiations);
        let help = "Compare-and-set writes of batches";
        let results = ["committed", "conflict", "unknown", "failed"];
        by_result("batch_writes", help, &results, &self.writes);
        let help = "Seconds of cluster time in a second of real time; 0 at full speed";
        registry.register("speed", help, self.speed.clone());

        let help = "Size of all stored keys and values: snapshots, deltas and bookkeeping";
        registry.register_with_unit("stored", help, Unit::Bytes, self.stored_bytes.clone());
        let help = "Size that the stored batches would have in the naive format";
        registry.register_with_unit("naive", help, Unit::Bytes, self.naive_bytes.clone());
        let help = "Size of the latest stored snapshot or delta";
        registry.register_with_unit("last_record", help, Unit::Bytes, self.last_bytes.clone());
        let help = "Size of the largest record of the last 10 to 20 minutes, or of the latest snapshot if that is larger";
        registry.register_with_unit(
            "largest_record",
            help,
            Unit::Bytes,
            self.largest_bytes.clone(),
        );

        let mut seconds = |name, help, histogram: &Histogram| {
            registry.register_with_unit(name, help, Unit::Seconds, histogram.clone());
        };
        let help = "Time to encode a batch and its checksum";
        seconds("encode", help, &self.encode_time);
        let help = "Time to write and sync a batch";
        seconds("store_write", help, &self.store_time);
        let help = "Time to check and decode a batch and to compare it with the previous one";
        seconds("decode", help, &self.decode_time);
        let help = "Time from the reply to a batch write until the watch has delivered the batch";
        seconds("watch", help, &self.watch_latency);
        let help =
            "Cluster time for which no node served a partition, counted when it is served again";
        seconds("partition_outage", help, &self.outages);
        let help =
            "Time left on the leases when their renewal was stored, minus the maximum clock skew";
        seconds("renewal_margin", help, &self.margin);
        let help = "Cluster time from when a renewal was due until it was stored";
        seconds("renewal_lateness", help, &self.lateness);
        let help = "Time from when an event was due until it was handled";
        seconds("loop_lag", help, &self.lag);
    }
}

pub(crate) fn observe(histogram: &Histogram, time: Duration) {
    histogram.observe(time.as_secs_f64());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codec_buckets_have_small_steps_and_include_the_powers_of_4() {
        let buckets: Vec<_> = codec_buckets().collect();
        for pair in buckets.windows(2) {
            assert!((1.3..1.501).contains(&(pair[1] / pair[0])), "{pair:?}");
            assert!(pair[1].to_string().len() <= 9, "{pair:?}");
        }
        // Queries can name these bounds in the label `le`.
        for bound in exponential_buckets(1e-6, 4.0, 12) {
            assert!(buckets.contains(&bound), "{bound}");
        }
    }
}
