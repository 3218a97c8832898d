//! A slow store, with the default timings and in real time. Leases are renewed as long as a write
//! takes no longer than 1.5 s.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use leasehold_daemon::clock::Speed;
use leasehold_daemon::recovery::{StoreKind, open};
use leasehold_daemon::store_client::OpenStore;
use leasehold_metastorage::faulty::FaultyStore;
use leasehold_test_util::wait_until;

use crate::event_loop::run;
use crate::support::live::Live;
use crate::support::stall::repeat_if_stalled;

const SCENARIO: &str = "[cluster]\ntables = 10\npartitions = 20";
const LEASES: u64 = 200;

/// Asserts that no lease expires during three renewals while each call of the store takes 1.5 s.
fn assert_renewed_with_latency(kind: &StoreKind) {
    let store = open(kind, Speed::Times(1.0)).unwrap();
    let live = Live::impaired(store, SCENARIO, |store| {
        store.with_faults("latency=1500ms".parse().unwrap(), 1)
    });
    live.until_held();
    let renewals = live.server.view.status().renewals + 3;
    live.until("the leases are renewed", |view| {
        let status = view.status();
        assert_eq!((status.accepted, status.expired), (LEASES, 0), "{status:?}");
        status.renewals >= renewals
    });
    for renewal in live.server.view.renewals(3) {
        // The clocks are equal, so the 500 ms for their skew are left too.
        assert!(renewal.margin_ms > -500, "{renewal:?}");
        assert!(renewal.store_us >= 1_500_000, "{renewal:?}");
    }
}

#[test]
#[ignore = "slow"]
fn slow_memory_store_costs_no_lease() {
    repeat_if_stalled(|| assert_renewed_with_latency(&StoreKind::Memory));
}

#[test]
#[ignore = "slow"]
fn slow_disk_costs_no_lease() {
    repeat_if_stalled(|| {
        let folder = tempfile::tempdir().unwrap();
        assert_renewed_with_latency(&StoreKind::Sled(folder.path().join("data")));
    });
}

/// Each call puts the simulation 48 s behind the clock, while a renewal has only 30 s. For the
/// simulated nodes the call takes 200 ms, and a stall of the machine can add some seconds.
#[test]
fn simulation_that_is_behind_its_speed_counts_no_lease_as_expired() {
    let speed = Speed::Times(240.0);
    let store = open(&StoreKind::Memory, speed).unwrap();
    let scenario = format!("{SCENARIO}\n[timings]\nlease-interval = '60s'");
    let live = Live::start_with(store, &scenario, speed, |store| {
        store.with_faults("latency=200ms".parse().unwrap(), 1)
    });
    live.until("the leases are renewed", |view| view.status().renewals >= 5);
    let status = live.server.view.status();
    assert_eq!((status.outages, status.expired), (0, 0), "{status:?}");
    assert!(status.margin_ms > Some(0), "{status:?}");
}

#[test]
fn run_at_full_speed_makes_the_same_writes_on_a_slower_machine() {
    let stall = "[[operation]]\nat = '10s'\ndo = 'stall-store'\nfor = '20s'";
    let [fast, slow] = ["latency=1ms", "latency=30ms"].map(|latency| {
        let store = open(&StoreKind::Memory, Speed::Max).unwrap();
        let store = store.with_faults(latency.parse().unwrap(), 1);
        let status = run(&store, &format!("{SCENARIO}\n{stall}"), Speed::Max, 45);
        assert_eq!(status.outages, 1);
        (status.revision, status.longest_outage_ms)
    });
    assert_eq!(fast, slow);
}

/// After 30 minutes, the active driver is cut off and replaced. The store then refuses the outage
/// that it has recorded.
#[test]
fn run_at_full_speed_does_not_wait_for_the_write_of_a_replaced_driver() {
    let store = open(&StoreKind::Memory, Speed::Max).unwrap();
    let live = Live::start_with(
        store,
        include_str!("../../sims/day.toml"),
        Speed::Max,
        |store| store,
    );
    // Each minute has its own time-out, so a slow machine only has to make progress.
    for minutes in 1..=31 {
        live.until(&format!("{minutes} minutes have passed"), |view| {
            view.status().elapsed_ms > minutes * 60_000
        });
    }
}

#[test]
fn operation_that_slows_the_store_also_delays_the_nodes() {
    let store = open(&StoreKind::Memory, Speed::Times(1.0)).unwrap();
    let slow = "[[operation]]\nat = '2s'\ndo = 'slow-store'\ndelay = '3s'\nfor = '3s'";
    let live = Live::impaired(store, &format!("{SCENARIO}\n{slow}"), |store| store);
    live.until("the leases have lapsed", |view| view.status().outages > 0);
}

#[test]
#[ignore = "slow"]
fn cluster_that_never_serves_is_degraded() {
    let store = open(&StoreKind::Memory, Speed::Times(1.0)).unwrap();
    let live = Live::impaired(store, SCENARIO, |store| {
        store.with_faults("latency=6s".parse().unwrap(), 1)
    });
    live.until("three lease intervals have passed", |view| {
        view.status().elapsed_ms > 15_000
    });
    let status = live.server.view.status();
    assert!(status.served == 0 && status.error.is_some(), "{status:?}");
}

/// Current latency of each call.
static LATENCY_MS: AtomicU64 = AtomicU64::new(0);

fn with_variable_latency(store: OpenStore) -> OpenStore {
    let faults = "latency=1ms".parse().unwrap();
    let sleep = |_| std::thread::sleep(Duration::from_millis(LATENCY_MS.load(Ordering::Relaxed)));
    let faulty = FaultyStore::new(store.store, faults, 1, |_| false, sleep);
    OpenStore {
        store: Arc::new(faulty),
        ..store
    }
}

#[test]
#[ignore = "slow"]
fn expired_leases_are_served_again_after_each_slow_write() {
    let store = open(&StoreKind::Memory, Speed::Times(1.0)).unwrap();
    let live = Live::impaired(store, SCENARIO, with_variable_latency);
    live.until_held();
    LATENCY_MS.store(3_000, Ordering::Relaxed);
    let renewals = live.server.view.status().renewals;
    // The first write may have started before the latency changed.
    live.until("a slow write serves the leases", |view| {
        let status = view.status();
        status.renewals >= renewals + 2 && status.accepted == LEASES
    });
    LATENCY_MS.store(0, Ordering::Relaxed);
    // The next write may have started before the latency changed.
    live.until("a slow write and a fast one", |view| {
        view.status().renewals >= renewals + 4
    });
    let expired = live.server.view.status().expired;
    live.until("the leases are renewed", |view| {
        let status = view.status();
        assert_eq!((status.accepted, status.expired), (LEASES, expired));
        status.renewals >= renewals + 5
    });
}

#[test]
fn health_fails_while_the_event_loop_stands_still() {
    let store = open(&StoreKind::Memory, Speed::Times(1.0)).unwrap();
    let live = Live::start_with(store, SCENARIO, Speed::Times(2.0), |store| {
        store.with_faults("latency=6s".parse().unwrap(), 1)
    });
    let request = || ureq::get(format!("{}/healthz", live.server.url)).config();
    wait_until("the health check fails", || {
        let response = request()
            .http_status_as_error(false)
            .build()
            .call()
            .unwrap();
        response.status() == 503
            && response
                .into_body()
                .read_to_string()
                .unwrap()
                .contains("stood still")
    });
}
