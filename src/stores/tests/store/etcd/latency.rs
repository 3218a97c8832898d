//! Members with slow replies. The store works with the default time-outs, up to a latency of 4
//! seconds.

use std::time::Duration;

use leasehold_metastorage::store::{Metastorage, Watch};
use leasehold_stores::etcd::EtcdStore;
use leasehold_stores::etcd_options::EtcdOptions;
use leasehold_test_util::TIMEOUT;
use leasehold_test_util::etcd::{Etcd, put};
use leasehold_test_util::proxy::Proxy;

const LATENCIES: [Duration; 3] = [
    Duration::from_millis(720),
    Duration::from_millis(1_500),
    Duration::from_secs(4),
];

#[test]
#[ignore = "needs etcd"]
fn store_works_with_one_slow_member() {
    test_latencies(1);
}

#[test]
#[ignore = "needs etcd"]
fn store_works_with_three_slow_members() {
    test_latencies(3);
}

#[test]
#[ignore = "needs etcd"]
fn latency_jump_costs_no_connection() {
    let etcd = Etcd::start(&[]);
    let proxies = [Proxy::start(&etcd.endpoint(0))];
    let (store, mut watch) = open_and_watch(&etcd, &proxies);
    // New connections hang from here on, so the test fails if the store gives up its open ones when
    // the latency jumps.
    proxies[0].hold_new_connections();
    proxies[0].set_reply_delay(Duration::from_millis(1_400));
    assert_eq!(watch.next(Duration::from_secs(3)), Ok(None));
    store.revision().unwrap();
    assert_write_is_watched(&store, &mut *watch);
}

#[test]
#[ignore = "needs etcd"]
fn hanging_member_or_connection_is_replaced() {
    let etcd = Etcd::start(&[]);
    for (count, hang) in [
        (2, Proxy::drop_replies as fn(&Proxy)),
        (1, Proxy::hold_open_connections),
    ] {
        let proxies = (0..count).map(|_| Proxy::start(&etcd.endpoint(0)));
        let proxies: Vec<_> = proxies.collect();
        let (store, mut watch) = open_and_watch(&etcd, &proxies);
        hang(&proxies[0]);
        store.revision().unwrap();
        assert_write_is_watched(&store, &mut *watch);
    }
}

/// Opens a store through proxies, and a watch whose stream is open.
fn open_and_watch(etcd: &Etcd, proxies: &[Proxy]) -> (EtcdStore, Box<dyn Watch>) {
    let members: Vec<_> = proxies
        .iter()
        .map(|proxy| proxy.address.to_string())
        .collect();
    let address = format!("etcd://{}/jump", members.join(","));
    let store = etcd.open_with(&EtcdOptions {
        // Pings have this time-out too. It is longer than the test, so an unanswered ping never
        // closes a connection.
        timeout: TIMEOUT * 2,
        ..EtcdOptions::new(address.parse().unwrap())
    });
    let mut watch = store.watch(b"", store.revision().unwrap() + 1).unwrap();
    assert_write_is_watched(&store, &mut *watch);
    (store, watch)
}

fn assert_write_is_watched(store: &EtcdStore, watch: &mut dyn Watch) {
    let revision = put(store, "key", b"value").unwrap().revision;
    assert_eq!(watch.next(TIMEOUT).unwrap().unwrap().revision, revision);
}

fn test_latencies(count: usize) {
    let etcd = Etcd::stable_cluster(count);
    drop(etcd.open("warm"));
    std::thread::scope(|scope| {
        for latency in LATENCIES {
            let proxies = (0..count).map(|member| Proxy::start(&etcd.endpoint(member)));
            let proxies: Vec<_> = proxies.collect();
            scope.spawn(move || write_and_watch(&proxies, latency));
        }
    });
}

fn write_and_watch(proxies: &[Proxy], latency: Duration) {
    let set_latency = |latency| {
        for proxy in proxies.iter() {
            proxy.set_reply_delay(latency);
        }
    };
    set_latency(latency);
    let members: Vec<_> = proxies
        .iter()
        .map(|proxy| proxy.address.to_string())
        .collect();
    let prefix = latency.as_millis();
    let address = format!("etcd://{}/{prefix}", members.join(","));
    let store = EtcdStore::open(&EtcdOptions::new(address.parse().unwrap())).unwrap();
    let next = store.revision().unwrap() + 1;
    let mut watch = store.watch(b"", next).unwrap();
    // The latency changes in both directions while the store is open.
    let latencies = [latency, Duration::ZERO, Duration::ZERO, latency];
    for (version, latency) in (1..).zip(latencies) {
        set_latency(latency);
        let revision = put(&store, "key", b"value").unwrap().revision;
        let entry = store.get(b"key", None).unwrap().unwrap();
        // The value is written once, even if requests are repeated.
        assert_eq!((entry.version, entry.mod_revision), (version, revision));
        let event = watch.next(TIMEOUT).unwrap().unwrap();
        assert_eq!(event.revision, revision);
    }
}
