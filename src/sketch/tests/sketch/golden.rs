//! Snapshots of version 1 equal the golden files. A driver reads snapshots from nodes of other
//! releases, so other bytes need a new version.
//!
//! Quantiles drop random keys, so new files differ each time that they are written.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Arc;

use leasehold_format::model::ids::ObjectId;
use leasehold_sketch::encoding::{Encoding, chunks};
use leasehold_sketch::key::RequestKey;
use leasehold_sketch::statistics::{KeySnapshot, KeyStatistics, StatisticsMode, TableStatistics};
use leasehold_test_util::golden::{documented_bytes, golden_file};

use crate::samples::{decode, encode, snapshot};

/// One table of each kind: with more keys than fit into the memory limit, with a single key, and
/// with too much weight for quantiles.
fn sample(mode: StatisticsMode) -> Arc<KeySnapshot> {
    let mut statistics = KeyStatistics::new(mode, 20_000);
    for key in 0..500_u64 {
        let text = format!("user{:04}", key * 7 % 1000);
        statistics.add(ObjectId::table(7), text.as_bytes(), 1 + key % 40);
    }
    statistics.add(ObjectId::table(8), b"", 1);
    for key in [b"b", b"a", b"c"] {
        statistics.add(ObjectId::table(9), key, 1 << 62);
    }
    snapshot(statistics)
}

/// Weight, least key and some quantiles of each table.
fn summary(snapshot: &KeySnapshot) -> String {
    let mut text = format!("weight {}\n", snapshot.keys.weight());
    for (table, statistics) in snapshot.keys.tables() {
        let weight = statistics.weight();
        write!(
            text,
            "{table} weight {weight} least {:?}",
            statistics.min_key()
        )
        .unwrap();
        if let TableStatistics::Quantiles(quantiles) = statistics {
            for key in ["user0250", "user0500", "user0750"] {
                let position = quantiles.position(&RequestKey::new(key.as_bytes()));
                write!(text, " {key} {position:.6}").unwrap();
            }
        }
        text.push('\n');
    }
    text
}

#[test]
fn snapshots_equal_the_golden_files() {
    for (mode, name) in [
        (StatisticsMode::Weight, "weight"),
        (StatisticsMode::Distinct, "distinct"),
    ] {
        let sample = sample(mode);
        let golden = |extension, current: &[u8]| {
            golden_file(&format!("tests/data/v1-{name}.{extension}"), current)
        };
        let binary = golden("bin", &encode(&sample, Encoding::Binary));
        let json = golden("json", &encode(&sample, Encoding::Json));
        let text = String::from_utf8(golden("txt", summary(&sample).as_bytes())).unwrap();
        for (bytes, encoding) in [(&binary, Encoding::Binary), (&json, Encoding::Json)] {
            let snapshot = Arc::new(decode(bytes, encoding, 1000).unwrap());
            assert_eq!(summary(&snapshot), text);
            assert!(
                encode(&snapshot, Encoding::Binary) == binary,
                "{name}, {encoding:?}"
            );
            assert!(
                encode(&snapshot, Encoding::Json) == json,
                "{name}, {encoding:?}"
            );
        }
    }
}

#[test]
fn documented_bytes_equal_the_encoded_snapshot() {
    let mut keys = KeyStatistics::new(StatisticsMode::Weight, 1 << 20);
    keys.add(ObjectId::table(7), b"user1", 1);
    let only = BTreeSet::from([ObjectId::table(7)]);
    let bytes = chunks(snapshot(keys), Some(only), Encoding::Binary).flatten();
    let bytes: Vec<u8> = bytes.collect();
    assert_eq!(documented_bytes("Key statistics, byte by byte"), bytes);
}
