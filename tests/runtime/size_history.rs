//! The history of sizes against the store itself: its sum is what a watch sees, and its estimates
//! are near the real sizes.

use std::sync::Arc;
use std::time::Duration;

use leasehold_daemon::clock::Speed;
use leasehold_daemon::commands;
use leasehold_format::codec::{self, Format};
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::records::{self, sizes};
use leasehold_metadata::reports::sizes::{BucketWidth, SizeReport, SizeRequest};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Metastorage, Revision, Watch};
use leasehold_stores::sled::{SledOptions, SledStore};
use leasehold_test_util::eventually;

use crate::event_loop::{event_loop, open_store, run};

/// Three drivers store heartbeats between the batches. The operations add an outage, a takeover, a
/// handover and a new record.
const BUSY: &str = "
    operation = [
        { at = '10s', do = 'restart-node' },
        { at = '30s', do = 'restart-driver' },
        { at = '45s', do = 'create-tables' },
    ]
    [cluster]
    tables = 2
    drivers = 3
    [store]
    retain = '2m'
    retain-sizes = '2m'";

/// Adds up the keys and values that a watch of the whole store delivers.
struct WatchedBytes {
    watch: Box<dyn Watch>,
    revision: Revision,
    bytes: u64,
}

impl WatchedBytes {
    fn new(store: &dyn Metastorage) -> Self {
        Self {
            watch: store.watch(b"", store.revision().unwrap() + 1).unwrap(),
            revision: 0,
            bytes: 0,
        }
    }

    fn up_to(&mut self, revision: Revision) -> u64 {
        while self.revision < revision {
            let event = self.watch.next(Duration::from_secs(30)).unwrap().unwrap();
            self.revision = event.revision;
            for entry in event.changes.into_iter().filter_map(|change| change.entry) {
                self.bytes += (entry.key.len() + entry.value.len()) as u64;
            }
        }
        self.bytes
    }
}

fn report(store: &dyn Metastorage, by: Duration) -> SizeReport {
    SizeReport::read(
        store,
        SizeRequest {
            width: BucketWidth::Fixed(by),
            ..SizeRequest::between(ClusterTime::ZERO, None)
        },
    )
    .unwrap()
}

const HOUR: Duration = Duration::from_secs(3_600);

/// Each run is shorter than the retention, so that the watch is read before its history is
/// compacted.
fn assert_stored_is_what_a_watch_sees(store: Arc<dyn Metastorage>) {
    let mut watched = WatchedBytes::new(&*store);
    for _ in 0..9 {
        run(&open_store(store.clone()), BUSY, Speed::Max, 109);
        let last_batch = records::read(&*store, None).unwrap().unwrap().revision;
        assert_eq!(
            report(&*store, HOUR).summary.stored_bytes,
            watched.up_to(last_batch)
        );
    }
    assert!(report(&*store, HOUR).merged.is_some());
}

#[test]
fn stored_bytes_are_what_a_watch_of_sled_sees() {
    let folder = tempfile::tempdir().unwrap();
    let options = SledOptions {
        defer_sync: true,
        ..SledOptions::create_if_missing()
    };
    assert_stored_is_what_a_watch_sees(Arc::new(SledStore::open(folder.path(), options).unwrap()));
}

#[cfg(feature = "etcd")]
#[test]
#[ignore = "needs etcd"]
fn stored_bytes_are_what_a_watch_of_etcd_sees() {
    let etcd = leasehold_test_util::etcd::Etcd::start(&[]);
    assert_stored_is_what_a_watch_sees(Arc::new(etcd.open("full-speed")));
    assert_stored_catches_up_in_real_time(Arc::new(etcd.open("real-time")));
}

#[test]
fn stored_bytes_catch_up_with_the_watch_in_real_time() {
    assert_stored_catches_up_in_real_time(Arc::new(MemoryStore::new()));
}

/// In real time the watch has its own thread. A row can then miss a write just before its batch,
/// which a later row includes.
fn assert_stored_catches_up_in_real_time(store: Arc<dyn Metastorage>) {
    let mut watched = WatchedBytes::new(&*store);
    let (mut event_loop, _) = event_loop(&open_store(store.clone()), BUSY, Speed::Times(1.0), None);
    let (queue, commands) = commands::queue();
    event_loop.start_store_threads(&queue).unwrap();
    let thread = std::thread::spawn(move || event_loop.run(&commands));
    eventually("the rows up to a renewal have all bytes", || {
        let rows = sizes::read(&*store, ClusterTime::ZERO, None, None).unwrap();
        let last = rows
            .last()
            .filter(|row| row.cause == "renewal")
            .ok_or("no renewal")?;
        let stored: u64 = rows.iter().map(|row| row.stored_bytes).sum();
        let seen = watched.up_to(last.revision);
        assert!(stored <= seen, "{stored} of {seen} bytes");
        (stored == seen).then_some(()).ok_or("bytes are missing")
    });
    queue.stop();
    thread.join().unwrap().unwrap();
}

#[test]
fn each_hour_at_full_speed_has_a_sample_also_when_it_is_merged() {
    let store = Arc::new(MemoryStore::new());
    let scenario = "[cluster]\ntables = 1\n[timings]\nlease-interval = '1m'\n[store]\nformat = 'columnar'\nretain-sizes = '1h'";
    run(
        &open_store(store.clone()),
        scenario,
        Speed::Max,
        4 * HOUR.as_secs(),
    );
    let report = report(&*store, HOUR);
    assert!(report.merged.is_some() && report.buckets.len() >= 4);
    for bucket in report.buckets {
        for (_, figures) in bucket.formats.iter() {
            assert!(
                figures.bytes.is_some()
                    && figures.encode_us.is_some()
                    && figures.decode_us.is_some(),
                "{bucket:?}"
            );
        }
        assert!(
            bucket.formats[Format::Compact].is_estimate
                && !bucket.formats[Format::Naive].is_estimate
        );
    }
}

/// Runs a scenario of 5 minutes, and compares the estimates of each batch with its real sizes.
fn assert_each_estimate_is_near(operations: &str, cluster: &str) {
    let store = Arc::new(MemoryStore::new());
    let scenario = format!("operation = [{operations}]\nretain = '1h'\n{cluster}");
    run(&open_store(store.clone()), &scenario, Speed::Max, 300);
    for row in sizes::read(&*store, ClusterTime::ZERO, None, None).unwrap() {
        let state = records::read(&*store, Some(row.revision)).unwrap().unwrap();
        let whole = state.batch().clone().normalized();
        for (format, figures) in row.formats.iter() {
            let real = codec::encode(format, &whole).unwrap().len();
            let error = figures.bytes.unwrap() as f64 / real as f64 - 1.0;
            assert!(error.abs() <= 0.1, "{scenario}\n{format}: {real}, {row:?}");
        }
    }
}

#[test]
fn each_estimate_is_near_while_a_cluster_grows_in_each_batch() {
    let growth = "{ at = '1s', every = '2s', do = 'create-tables' }";
    assert_each_estimate_is_near(growth, "tables = 1");
}

#[test]
fn each_estimate_is_near_while_a_cluster_shrinks() {
    let drops = "{ at = '20s', every = '5s', do = 'drop-tables' }";
    assert_each_estimate_is_near(drops, "tables = 60");
}

#[test]
fn each_estimate_is_near_during_faults() {
    let faults = "{ at = '30s', every = '50s', do = 'restart-node' },
        { at = '2m', do = 'restart-driver' },
        { at = '3m', do = 'stall-store', for = '20s' },
        { at = '4m', do = 'crash-node' }";
    for cluster in ["replicas = 1", "drivers = 2\nbalance = 'count'"] {
        assert_each_estimate_is_near(faults, &format!("tables = 60\n{cluster}"));
    }
}

#[test]
fn times_are_sampled_again_when_a_cluster_has_grown() {
    let store = Arc::new(MemoryStore::new());
    let scenario = "tables = 1\noperation = [{ at = '1s', every = '2s', do = 'create-tables' }]";
    run(&open_store(store.clone()), scenario, Speed::Max, 300);
    let mut sampled = 0;
    for row in sizes::read(&*store, ClusterTime::ZERO, None, None).unwrap() {
        if row.formats.has_times() {
            sampled = row.leases;
        }
        assert!(row.leases - sampled <= row.leases / 10, "{row:?}");
    }
}

#[test]
fn estimates_are_near_the_sizes_of_the_encoded_batches() {
    let store = Arc::new(MemoryStore::new());
    let scenario = "operation = [{ at = '2m', do = 'restart-node' }, { at = '5m', do = 'create-tables', count = 20 }]
        [cluster]
        tables = 20";
    let status = run(&open_store(store.clone()), scenario, Speed::Max, 540);
    let rows = sizes::read(&*store, ClusterTime::ZERO, None, None).unwrap();
    let summary = report(&*store, HOUR).summary;
    assert_eq!(status.total_stored_bytes, summary.stored_bytes);
    for (format, figures) in summary.formats.iter() {
        let mut encoded = 0;
        for row in &rows {
            let state = records::read(&*store, Some(row.revision)).unwrap().unwrap();
            encoded += codec::encode(format, state.batch()).unwrap().len();
        }
        let error = figures.bytes.unwrap() as f64 / encoded as f64 - 1.0;
        let allowed = if figures.is_estimate { 0.05 } else { 0.0 };
        assert!(error.abs() <= allowed, "{format}: {error}");
    }

    // All partitions are served soon after the first leases. The next renewal, 2.5 s later, must
    // not count as that time.
    let time_of = |cause| rows.iter().find(|row| row.cause == cause).unwrap().time;
    let granted_for = time_of("publish") - time_of("grant");
    let served_after = Duration::from_millis(status.first_all_served.unwrap().elapsed_ms);
    assert!((granted_for..granted_for + Duration::from_millis(1_100)).contains(&served_after));
}
