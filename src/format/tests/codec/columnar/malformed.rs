//! Malformed batches are rejected with the offset of the error. `tests/decoders` covers random
//! damage.

use leasehold_format::codec::record::{self, RecordFormatError};
use leasehold_format::codec::{
    self, DecodeError, DecodeErrorKind, DecodeLimits, Format, LeaseBatchView,
};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::lease::Lease;
use leasehold_format::model::workload::Workload;

use crate::columnar::update_header;

fn encoded_churn() -> Vec<u8> {
    codec::encode(Format::Columnar, &Workload::Churn.with_tables(6)).unwrap()
}

/// Leases of one table that differ only in their partition. They take no bytes each.
fn uniform_leases(leases: u32) -> LeaseBatch {
    let lease = Workload::Steady
        .with_tables(1)
        .owned_leases()
        .next()
        .unwrap();
    let leases: Vec<Lease> = (0..leases)
        .map(|partition| Lease {
            group: lease.group.with_partition(partition),
            ..lease.clone()
        })
        .collect();
    LeaseBatch::from_leases(&leases).unwrap()
}

#[test]
fn record_error_names_the_problem() {
    let bytes = encoded_churn();
    let changed = |at: usize, byte: u8| {
        let mut bytes = bytes.clone();
        bytes[at] = byte;
        bytes
    };
    let len = bytes.len() as u64;
    assert!(matches!(
        record::decode_record(&changed(9, !bytes[9])),
        Err(RecordFormatError::Checksum { .. })
    ));
    let mut other_version = changed(4, 2);
    assert!(matches!(
        record::decode_record(&other_version),
        Err(RecordFormatError::Checksum { .. })
    ));
    let checksum = crc32fast::hash(&[&other_version[..9], &other_version[13..]].concat());
    other_version[9..13].copy_from_slice(&checksum.to_le_bytes());
    assert_eq!(
        record::decode_record(&other_version),
        Err(RecordFormatError::UnknownVersion(2))
    );
    assert_eq!(
        record::decode_record(&changed(0, 0)),
        Err(RecordFormatError::NotARecord)
    );
    let shorter = &bytes[..bytes.len() - 1];
    assert_eq!(
        record::decode_record(shorter),
        Err(RecordFormatError::Length {
            expected: len,
            found: shorter.len()
        })
    );
    let error = codec::decode(&other_version).unwrap_err();
    assert_eq!((error.offset, error.field), (4, "version"));
}

#[test]
fn lease_limit_is_checked_before_leases_are_decoded() {
    let bytes = codec::encode(Format::Columnar, &uniform_leases(1000)).unwrap();
    assert!(bytes.len() < 100, "{} bytes", bytes.len());
    let with = |max_leases| codec::decode_with(&bytes, DecodeLimits { max_leases });
    assert_eq!(with(1000).unwrap().batch, uniform_leases(1000));
    let limit = 999;
    let error = DecodeError {
        offset: 13,
        field: "lease count",
        kind: DecodeErrorKind::TooManyLeases { limit },
    };
    assert_eq!(with(limit).unwrap_err(), error);
}

/// Replaces bytes that occur exactly once.
fn replace_once(bytes: &[u8], from: &[u8], to: &[u8]) -> Vec<u8> {
    let mut places = bytes.windows(from.len()).enumerate();
    let (at, _) = places.find(|(_, window)| *window == from).unwrap();
    assert!(!places.any(|(_, window)| window == from), "ambiguous");
    let mut bytes = bytes.to_vec();
    bytes.splice(at..at + from.len(), to.iter().copied());
    update_header(&mut bytes);
    bytes
}

#[test]
fn wrong_lease_count_is_rejected() {
    let bytes = codec::encode(Format::Columnar, &uniform_leases(1000)).unwrap();
    let lease_count = [0xE9, 0x07];
    let rest = bytes.strip_prefix(&bytes[..13]).unwrap();
    assert!(rest.starts_with(&lease_count));
    for (count, message) in [
        // Counts are stored plus one: these are 2^24 + 1 and 2^32 - 1.
        (&[0x82, 0x80, 0x80, 0x08][..], "limit of this reader"),
        (&[0x80, 0x80, 0x80, 0x80, 0x10][..], "limit of this reader"),
        (&[0x81, 0x80, 0x80, 0x80, 0x10][..], "outside"),
        (&[0x00][..], "outside"),
        (
            &[0xEA, 0x07][..],
            "the runs have 1000 leases, but the batch has 1001",
        ),
        (
            &[0xE8, 0x07][..],
            "the runs have 1000 leases, but the batch has 999",
        ),
    ] {
        let mut bad = bytes.clone();
        bad.splice(13..15, count.iter().copied());
        update_header(&mut bad);
        let error = codec::decode(&bad).unwrap_err();
        assert!(error.to_string().contains(message), "{error}");
    }
}

/// Tries every value of every byte. Returns the offsets at which another value encodes the same
/// batch, and the number of rejected values.
fn redundant_bytes(bytes: &[u8]) -> (Vec<usize>, usize) {
    let original = codec::decode(bytes).unwrap().batch;
    let (mut redundant, mut rejected) = (Vec::new(), 0);
    for at in 13..bytes.len() {
        for byte in (0..=u8::MAX).filter(|byte| *byte != bytes[at]) {
            let mut other = bytes.to_vec();
            other[at] = byte;
            update_header(&mut other);
            match codec::decode(&other) {
                Ok(decoded) => {
                    let dictionary = decoded.batch.dictionary() == original.dictionary();
                    if dictionary && decoded.batch == original && redundant.last() != Some(&at) {
                        redundant.push(at);
                    }
                }
                Err(error) => {
                    assert!(error.offset <= bytes.len(), "{error}");
                    rejected += 1;
                }
            }
        }
    }
    (redundant, rejected)
}

/// Changing any byte should give an error or a different batch. The few exceptions are bins that
/// are wider than their keys need, other codes for the same bin, and unused assignments and bins.
#[test]
#[ignore = "slow"]
fn encoding_has_few_redundant_bytes() {
    let data = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/columnar/");
    let found = ["small", "odd", "churn", "failover", "ignite"].map(|name| {
        let (redundant, rejected) =
            redundant_bytes(&std::fs::read(format!("{data}v3-{name}.bin")).unwrap());
        (name, redundant, rejected)
    });
    let expected = [
        ("small", vec![106, 119, 128, 145, 159], 21_069),
        ("odd", vec![175, 231, 233, 235, 241], 45_296),
        ("churn", vec![190], 71_491),
        ("failover", vec![166, 169], 60_569),
        ("ignite", vec![120, 413, 423], 58_705),
    ];
    assert_eq!(found.as_slice(), expected);
}

/// The encoded distance between two runs of leases is 2^64 - 1.
#[test]
fn overflowing_distance_is_rejected() {
    let mut bytes = hex::decode(
        "894c48430351000000a363781b03898fc892cc3101020261020000000000000000000000000000000001038180\
         8080808080804061000000230000000000401b00831500000101021b330143479c010101",
    )
    .unwrap();
    update_header(&mut bytes);
    assert_eq!(codec::decode(&bytes).unwrap_err().field, "group ids");
    assert!(LeaseBatchView::open(&bytes).is_err());
}

#[test]
fn duplicate_or_invalid_dictionary_entry_is_rejected() {
    let bytes = std::fs::read(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/data/columnar/v3-small.bin"
    ))
    .unwrap();
    let bad = replace_once(&bytes, b"node2", b"node1");
    assert_eq!(codec::decode(&bad).unwrap_err().field, "name");
    let first = 0x1234_5678_90AB_CDEFu64.to_le_bytes();
    let second = 0xFEDC_BA09_8765_4321u64.to_le_bytes();
    let id = |a: [u8; 8], b: [u8; 8]| [a, b].concat();
    let bad = replace_once(&bytes, &id(second, first), &id(first, second));
    assert_eq!(codec::decode(&bad).unwrap_err().field, "node id");
    let bad = replace_once(&bytes, b"node2", b"nod\xFF2");
    let error = codec::decode(&bad).unwrap_err();
    assert_eq!(error.field, "name");
    assert_eq!(bad[error.offset], 0xFF);
}
