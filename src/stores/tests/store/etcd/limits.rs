//! The limits of etcd: request size, operations per transaction, and the size of the database.

use std::time::Duration;

use leasehold_metastorage::store::{Metastorage, Op, Range, StoreError};
use leasehold_stores::etcd_options::EtcdOptions;
use leasehold_test_util::etcd::{Etcd, put};
use leasehold_test_util::{eventually, wait_until};

use crate::contract::run;

const DEFAULT_LIMIT: u64 = 1_572_864;

#[test]
#[ignore = "needs etcd"]
fn request_limit_is_detected() {
    for (arguments, expected) in [
        (vec![], DEFAULT_LIMIT),
        (vec!["--max-request-bytes=3000000"], 3_000_000),
    ] {
        let etcd = Etcd::start(&arguments);
        let store = etcd.open("limit");
        assert_eq!(store.max_write_bytes(), expected);
        put(&store, "a", &vec![1; expected as usize - 200]).unwrap();
        // If `over` is 0, the value is just below the limit, but the whole request is above it.
        for over in [1_000_000, 0, 3_000_000] {
            let refused = put(&store, "a", &vec![2; expected as usize - 1 + over]);
            let Err(StoreError::TooLarge { size, limit, .. }) = &refused else {
                panic!("{refused:?}");
            };
            assert_eq!(*limit, expected);
            assert!(size > limit);
            assert!(
                refused
                    .unwrap_err()
                    .to_string()
                    .contains("--max-request-bytes")
            );
        }
        assert_eq!(store.get(b"a", None).unwrap().unwrap().version, 1);
    }
}

#[test]
#[ignore = "needs etcd"]
fn transactions_and_ranges_can_exceed_the_limits_of_one_request() {
    let etcd = Etcd::start(&[]);
    let store = etcd.open("long");
    let key = |number: usize| format!("{number:04}").into_bytes().into();
    // Each transaction exceeds etcd's limit of 128 operations. Reading all keys afterwards takes
    // several pages, and exceeds gRPC's default limit of 4 MB for a reply.
    for part in 0..3 {
        let value = vec![part; 1_000];
        let puts = (0..1_000)
            .map(|index| Op::Put(key(1_000 * usize::from(part) + index), value[..].into()));
        run(&store, puts.collect());
    }
    for part in 0..4 {
        put(&store, &format!("large/{part}"), &vec![part; 1_500_000]).unwrap();
    }
    let all = store.range(&Default::default()).unwrap();
    assert_eq!(all.len(), 3_004);
    assert!(all.is_sorted_by(|a, b| a.key < b.key));
    let outcome = run(&store, vec![Op::GetPrefix(b"".as_slice().into())]);
    let read: Vec<_> = outcome.reads.into_iter().flatten().collect();
    assert!(read == all);
    let reversed = Range {
        reverse: true,
        limit: Some(2_500),
        ..Default::default()
    };
    let reversed = store.range(&reversed).unwrap();
    assert!(reversed.iter().eq(all.iter().rev().take(2_500)));
    let deletes = (0..3_000).map(|number| Op::Delete(key(number)));
    run(&store, deletes.collect());
    assert_eq!(store.range(&Default::default()).unwrap().len(), 4);
}

#[test]
#[ignore = "needs etcd"]
fn full_database_is_readable_and_can_be_repaired() {
    let etcd = Etcd::start(&["--quota-backend-bytes=16777216"]);
    let store = etcd.open("quota");
    let full = eventually("the database fills up", || {
        match put(&store, "a", &[7; 1_000_000]) {
            // The write that fills the database may be executed.
            Ok(_) | Err(StoreError::UnknownOutcome(_)) => Err("not yet"),
            Err(error) => Ok(error),
        }
    });
    let StoreError::Full(instructions) = &full else {
        panic!("{full:?}");
    };
    assert!(
        instructions.message().contains("etcdctl alarm disarm"),
        "{instructions}"
    );
    // Reads and compactions work.
    assert!(store.get(b"a", None).unwrap().is_some());
    store.compact(store.revision().unwrap()).unwrap();
    assert!(matches!(put(&store, "a", b""), Err(StoreError::Full(_))));
    etcd.etcdctl(&["defrag"]);
    etcd.etcdctl(&["alarm", "disarm"]);
    put(&store, "a", b"").unwrap();
}

#[test]
#[ignore = "needs etcd"]
fn quota_usage_rises_with_writes_and_falls_after_a_compaction() {
    let etcd = Etcd::start(&["--quota-backend-bytes=16777216"]);
    let store = etcd.open("quota");
    let usage = || store.quota_usage().unwrap();
    assert_eq!(usage().quota_bytes, 16 << 20);
    assert!(!usage().needs_compaction());
    // The values are moderately small, because each commit of etcd copies the page with the newest
    // values. Copies of large values would fill the quota.
    for _ in 0..100 {
        put(&store, "a", &[7; 100_000]).unwrap();
    }
    wait_until("the usage rises", || usage().needs_compaction());
    let revision = store.revision().unwrap();
    eventually("all steps are done", || store.compact(revision));
    wait_until("the usage falls", || {
        put(&store, "b", b"").unwrap();
        !usage().needs_compaction()
    });
}

#[test]
#[ignore = "needs etcd"]
fn members_are_defragmented_after_a_compaction() {
    let etcd = Etcd::stable_cluster(3);
    let store = etcd.open_with(&EtcdOptions {
        defragment_above: 8 << 20,
        ..etcd.options("space")
    });
    let sizes = || -> Vec<u64> {
        let status = etcd.etcdctl(&["endpoint", "status", "--cluster", "--write-out=json"]);
        let status: serde_json::Value = serde_json::from_str(&status).unwrap();
        let members = status.as_array().unwrap().iter();
        members
            .map(|member| member["Status"]["dbSize"].as_u64().unwrap())
            .collect()
    };
    for _ in 0..20 {
        put(&store, "a", &vec![7; 1_000_000]).unwrap();
    }
    wait_until("the databases grow", || {
        sizes().iter().all(|size| *size > 16 << 20)
    });
    store.compact(store.revision().unwrap()).unwrap();
    // One member is defragmented at a time, so that writes always succeed.
    wait_until("the databases shrink", || {
        put(&store, "b", b"").unwrap();
        sizes().iter().all(|size| *size < 8 << 20)
    });
}

#[test]
#[ignore = "needs etcd"]
fn compaction_between_large_values_of_another_user_stays_below_the_quota() {
    let etcd = Etcd::start(&[
        "--quota-backend-bytes",
        "67108864",
        "--backend-batch-limit",
        "1",
    ]);
    let [ours, other] = ["ours", "other"].map(|prefix| etcd.open(prefix));
    for number in 0..38 {
        put(&other, &number.to_string(), &vec![7; 1_000_000]).unwrap();
        put(&ours, "heartbeat", b"").unwrap();
    }
    let revision = ours.revision().unwrap();
    eventually("the history is compacted", || ours.compact(revision));
    assert_eq!(ours.compacted_revision(), Ok(revision));
    // A physical compaction returns only when etcd has finished the earlier ones. The write after
    // it then shows that they have not filled the quota.
    let next = put(&ours, "heartbeat", b"").unwrap().revision;
    etcd.etcdctl(&["compaction", "--physical", &next.to_string()]);
    put(&ours, "heartbeat", b"").unwrap();
}

#[test]
#[ignore = "needs etcd"]
fn history_that_another_cluster_needs_is_retained_until_its_key_expires() {
    let etcd = Etcd::start(&[]);
    let [production, drill] = ["production", "drill"].map(|prefix| etcd.open(prefix));
    let hour = Duration::from_secs(3_600);
    etcd.etcdctl(&["put", "leasehold-retention:other", "1 x"]);
    assert_eq!(production.retain_history(5, hour), Ok(5));
    assert_eq!(drill.retain_history(20, hour), Ok(5));
    assert_eq!(production.retain_history(30, hour), Ok(20));
    assert_eq!(drill.retain_history(20, Duration::from_secs(1)), Ok(20));
    wait_until("the key expires", || {
        production.retain_history(30, hour) == Ok(30)
    });
    assert_eq!(etcd.etcdctl(&["get", "leasehold-retention:drill"]), "");
}
