//! Snapshots survive both encodings, in full or limited to some tables.

use std::collections::BTreeSet;
use std::sync::Arc;

use leasehold_format::model::ids::ObjectId;
use leasehold_sketch::encoding::{Encoding, chunks};
use leasehold_sketch::statistics::{KeyStatistics, StatisticsMode};

use crate::samples::{decode, encode, snapshot, statistics};

#[test]
fn snapshot_round_trips_in_chunks_of_any_size() {
    for mode in [StatisticsMode::Weight, StatisticsMode::Distinct] {
        for (tables, keys) in [(0, 0), (1, 1), (3, 5000), (200, 20)] {
            let sent = snapshot(statistics(mode, tables, keys));
            for encoding in Encoding::ALL {
                let bytes = encode(&sent, encoding);
                for chunk_size in [7, 64 * 1024, usize::MAX] {
                    let received = Arc::new(decode(&bytes, encoding, chunk_size).unwrap());
                    assert_eq!(received.load, sent.load);
                    assert_eq!(received.keys.untracked(), sent.keys.untracked());
                    assert_eq!(encode(&received, encoding), bytes);
                }
            }
        }
    }
}

#[test]
fn snapshot_can_be_limited_to_some_tables() {
    let sent = snapshot(statistics(StatisticsMode::Weight, 10, 100));
    let only = BTreeSet::from([ObjectId::table(7), ObjectId::table(3), ObjectId::table(99)]);
    for encoding in Encoding::ALL {
        let bytes: Vec<u8> = chunks(Arc::clone(&sent), Some(only.clone()), encoding)
            .flatten()
            .collect();
        let received = decode(&bytes, encoding, 100).unwrap();
        let tables = received.keys.tables().keys().map(ToString::to_string);
        assert_eq!(tables.collect::<Vec<_>>(), ["table/3", "table/7"]);
        let costs = &received.load.costs;
        let costs = costs.iter().map(|(group, _)| group.to_string());
        assert_eq!(costs.collect::<Vec<_>>(), ["table/7/3"]);
    }
}

#[test]
fn untracked_weight_is_only_in_full_snapshots() {
    let mut keys = KeyStatistics::new(StatisticsMode::Weight, 60);
    (0..10).for_each(|table| keys.add(ObjectId::table(table), b"a key", 5));
    let sent = snapshot(keys);
    assert!(sent.keys.untracked() > 0);
    for encoding in Encoding::ALL {
        let untracked = |only| {
            let bytes = chunks(Arc::clone(&sent), only, encoding).flatten();
            decode(&bytes.collect::<Vec<u8>>(), encoding, 100)
                .unwrap()
                .keys
                .untracked()
        };
        assert_eq!(untracked(None), sent.keys.untracked());
        assert_eq!(untracked(Some(BTreeSet::from([ObjectId::table(0)]))), 0);
    }
}

#[test]
fn encoding_is_selected_by_content_type() {
    let parse = Encoding::from_content_type;
    assert_eq!(
        parse("Application/JSON; charset=utf-8"),
        Some(Encoding::Json)
    );
    assert_eq!(parse("application/octet-stream"), Some(Encoding::Binary));
    assert_eq!(parse("text/html"), None);
}

#[test]
fn json_of_a_snapshot_without_keys() {
    let sent = snapshot(KeyStatistics::new(StatisticsMode::Distinct, 0));
    let json = String::from_utf8(encode(&sent, Encoding::Json)).unwrap();
    assert_eq!(
        json,
        "{\"node\":{\"name\":\"node1\",\"id\":\"00000000-0000-0001-0000-000000000002\"},\
         \"window\":175400000,\"sequence\":3,\"collects\":\"distinct\",\"untracked\":0,\
         \"costs\":{\"table/-1/0\":18446744073709551615,\"table/7/3\":120,\"zone/1/9\":0},\
         \"tables\":{}}"
    );
}
