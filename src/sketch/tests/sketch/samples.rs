//! Sample snapshots, and functions that encode and decode them.

use std::sync::Arc;

use leasehold_format::model::ids::{GroupId, GroupKind, Incarnation, NodeId, ObjectId};
use leasehold_format::model::lease::LoadReport;
use leasehold_sketch::encoding::{Decoder, Encoding, SketchError, chunks};
use leasehold_sketch::statistics::{KeySnapshot, KeyStatistics, StatisticsMode};

/// A snapshot of node 1 with these statistics and the costs of three groups.
pub(crate) fn snapshot(keys: KeyStatistics) -> Arc<KeySnapshot> {
    let groups = [
        (GroupKind::Table, -1, 0),
        (GroupKind::Table, 7, 3),
        (GroupKind::Zone, 1, 9),
    ];
    let groups = groups.map(|(kind, id, partition)| GroupId::new(kind, id, partition).unwrap());
    Arc::new(KeySnapshot {
        load: LoadReport {
            node: Incarnation {
                name: "node1".into(),
                id: NodeId::from_halves(1, 2),
            },
            window: 175_400_000,
            sequence: 3,
            costs: groups.into_iter().zip([u64::MAX, 120, 0]).collect(),
        },
        keys,
    })
}

/// Statistics of `tables` tables with `keys` keys each.
pub(crate) fn statistics(mode: StatisticsMode, tables: i32, keys: u64) -> KeyStatistics {
    let mut statistics = KeyStatistics::new(mode, 1 << 30);
    for table in 0..tables {
        for key in 0..keys {
            let text = format!("user{key:012}");
            statistics.add(ObjectId::table(table), text.as_bytes(), 1 + key % 3);
        }
    }
    statistics
}

pub(crate) fn encode(snapshot: &Arc<KeySnapshot>, encoding: Encoding) -> Vec<u8> {
    chunks(Arc::clone(snapshot), None, encoding)
        .flatten()
        .collect()
}

/// Decodes bytes that arrive in chunks of this size.
pub(crate) fn decode(
    bytes: &[u8],
    encoding: Encoding,
    chunk_size: usize,
) -> Result<KeySnapshot, SketchError> {
    let mut decoder = Decoder::new(encoding, 1 << 30);
    for chunk in bytes.chunks(chunk_size) {
        decoder.push(chunk)?;
    }
    decoder.finish()
}
