//! Encoded batches equal the golden files.

use leasehold_format::codec::{self, Format, LeaseBatchView};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::{HybridTimestamp, MAX_PHYSICAL};
use leasehold_format::model::ids::{GroupId, GroupKind, NodeId};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::shape::{Logicals, Shape};
use leasehold_format::model::workload::Workload;
use leasehold_test_util::golden::{documented_bytes, golden_file};

fn at(physical: u64, logical: u16) -> HybridTimestamp {
    HybridTimestamp::new(physical, logical).unwrap()
}

fn lease(kind: GroupKind, object: i32, partition: u32) -> Lease {
    Lease {
        group: GroupId::first_of(kind, object).with_partition(partition),
        holder_name: "node1".into(),
        holder_id: NodeId::from_halves(0x1234_5678_90AB_CDEF, 0xFEDC_BA09_8765_4321),
        start: at(1_704_067_200_000, 0),
        expiration: at(1_704_067_205_000, 0),
        accepted: true,
        prolongable: true,
        proposed_candidate: None,
    }
}

fn of_node_2(lease: Lease) -> Lease {
    Lease {
        holder_name: "node2".into(),
        holder_id: NodeId::from_halves(0xFEDC_BA09_8765_4321, 0x1234_5678_90AB_CDEF),
        ..lease
    }
}

/// The batch that docs/FORMATS.md explains byte by byte.
fn small() -> LeaseBatch {
    let candidate = Lease {
        prolongable: false,
        proposed_candidate: Some("node2".into()),
        ..lease(GroupKind::Table, 1, 0)
    };
    let own = Lease {
        start: at(1_704_067_200_100, 0),
        expiration: at(1_704_067_205_100, 0),
        accepted: false,
        ..of_node_2(lease(GroupKind::Table, 1, 1))
    };
    let young = Lease {
        start: at(1_704_067_200_007, 3),
        ..lease(GroupKind::Table, 4, 0)
    };
    let zone = lease(GroupKind::Zone, 1, 1);
    LeaseBatch::from_leases(&[candidate, own, young, zone]).unwrap()
}

/// Missing partitions, zones, and ids and times at their limits.
fn odd() -> LeaseBatch {
    let mut leases = Vec::new();
    for kind in [GroupKind::Table, GroupKind::Zone] {
        for object in [i32::MIN, -7, 0, 9, i32::MAX] {
            for partition in [0, 3, 4, GroupId::MAX_PARTITION] {
                let regular = lease(kind, object, partition);
                leases.push(match (object, partition) {
                    (0, 3) => Lease {
                        start: HybridTimestamp::MIN,
                        ..of_node_2(regular)
                    },
                    (9, 4) => Lease {
                        start: at(MAX_PHYSICAL, u16::MAX),
                        expiration: at(MAX_PHYSICAL, u16::MAX),
                        ..regular
                    },
                    (-7, 0) => Lease {
                        accepted: false,
                        proposed_candidate: Some("\0😀".into()),
                        ..regular
                    },
                    _ => regular,
                });
            }
        }
    }
    LeaseBatch::from_leases(&leases).unwrap()
}

/// Logical parts that are predicted, in starts and in own expirations.
fn ignite() -> LeaseBatch {
    let shape = Shape {
        tables: 12,
        own_expirations: 20,
        expiration_logicals: Logicals::RandomSteps(2),
        ..Shape::IGNITE
    };
    shape.generate()
}

fn samples() -> Vec<(String, LeaseBatch)> {
    let mut samples = vec![
        ("empty".to_owned(), LeaseBatch::default()),
        ("small".to_owned(), small()),
        ("odd".to_owned(), odd()),
        ("ignite".to_owned(), ignite()),
    ];
    for workload in Workload::ALL {
        samples.push((workload.to_string(), workload.with_tables(12)));
    }
    samples
}

/// The golden file of a sample. `batch` is what it should contain.
fn golden(name: &str, batch: &LeaseBatch) -> Vec<u8> {
    let written = codec::encode(Format::Columnar, batch).unwrap();
    golden_file(&format!("tests/data/columnar/v3-{name}.bin"), &written)
}

#[test]
fn batches_equal_the_golden_files() {
    for (name, batch) in samples() {
        let bytes = golden(&name, &batch);
        let decoded = codec::decode(&bytes).unwrap();
        assert_eq!(decoded.batch, batch, "{name}");
        assert_eq!(decoded.batch.dictionary(), batch.dictionary(), "{name}");
        let view = LeaseBatchView::open(&bytes).unwrap();
        for row in batch.rows() {
            assert_eq!(view.row(row.group()).unwrap(), Some(*row), "{name}");
        }
        let written = codec::encode(Format::Columnar, &batch).unwrap();
        assert_eq!(written, bytes, "{name}");
    }
}

#[test]
fn documented_bytes_equal_the_golden_file() {
    let bytes = documented_bytes("A batch in columns, byte by byte");
    assert_eq!(bytes, golden("small", &small()));
}
