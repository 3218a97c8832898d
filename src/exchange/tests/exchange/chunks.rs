//! Chunks of client requests: their bytes, limits and errors.

use leasehold_exchange::chunk::Chunk;
use leasehold_exchange::compression::{Compression, CompressionLevel, Locality};
use leasehold_exchange::message::PacketEncoding;
use leasehold_exchange::packet::{PacketKind, SUPPORTED_VERSIONS, VersionRange};
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::Request;
use leasehold_test_util::golden::documented_bytes;
use proptest::prelude::*;

use crate::harness::VERSIONS;

/// The offset of the columns in an uncompressed chunk: 16 bytes of packet header, and one for the
/// compression method.
const BEFORE_COLUMNS: usize = 17;

pub(crate) fn remote(version: u8, level: CompressionLevel) -> PacketEncoding {
    PacketEncoding {
        version,
        level,
        locality: Locality::Remote,
    }
}

fn example() -> Chunk {
    let rows = [("table/7/3", "user42", 2), ("zone/1/0", "é", 1)];
    Chunk::from_iter(rows.map(|(group, key, cost)| Request {
        group: group.parse().unwrap(),
        key,
        cost,
    }))
}

#[test]
fn bytes_are_those_of_the_documentation() {
    let encode = |version| {
        example()
            .encode(remote(version, CompressionLevel::Fast))
            .unwrap()
            .bytes
    };
    assert_eq!(
        String::from_utf8(encode(0)).unwrap(),
        r#"[{"group":"table/7/3","key":"user42","cost":2},{"group":"zone/1/0","key":"é","cost":1}]"#
    );
    assert_eq!(
        hex::encode(encode(2)),
        hex::encode(documented_bytes("Example of a chunk"))
    );
    assert_eq!(encode(1)[BEFORE_COLUMNS..], encode(2)[BEFORE_COLUMNS..]);
}

#[test]
fn only_chunks_to_other_hosts_are_compressed() {
    let example = example();
    let chunk: Chunk = (0..500).flat_map(|_| example.rows()).collect();
    for (level, method) in CompressionLevel::ALL.into_iter().zip(Compression::ALL) {
        for (locality, method) in [
            (Locality::Remote, method),
            (Locality::Local, Compression::None),
        ] {
            let encoded = chunk
                .encode(PacketEncoding {
                    version: 2,
                    level,
                    locality,
                })
                .unwrap();
            assert_eq!(encoded.bytes[BEFORE_COLUMNS - 1], method as u8);
        }
    }
}

#[test]
fn errors_say_what_is_wrong_and_where() {
    let valid = example()
        .encode(remote(2, CompressionLevel::None))
        .unwrap()
        .bytes;
    let packet = |version, kind, body: &[u8]| {
        remote(version, CompressionLevel::High)
            .packet(kind, body)
            .unwrap()
            .bytes
    };
    let body = &valid[BEFORE_COLUMNS..];
    let changed = |at: usize, bytes: &[u8]| {
        let mut body = body.to_vec();
        body[at..][..bytes.len()].copy_from_slice(bytes);
        packet(2, PacketKind::Chunk, &body)
    };
    for (bytes, expected) in [
        (
            valid[..30].to_vec(),
            "its 30 bytes are not exactly one packet",
        ),
        (valid.repeat(2), "not exactly one packet"),
        (
            packet(3, PacketKind::Chunk, body),
            "version 3 is not supported",
        ),
        (packet(0, PacketKind::Chunk, body), "unexpected packet"),
        (
            packet(2, PacketKind::Leases, body),
            "unexpected packet of kind `leases`",
        ),
        (
            packet(2, PacketKind::Chunk, &vec![0; 2 << 20]),
            "2097152 bytes exceeds the limit of 1048576",
        ),
        (
            changed(7, &[2]),
            "byte 2 of the body: column: expected `zone` of type 1, found `zone` of type 2",
        ),
        (changed(1, &[2]), "rows of a part"),
        // The keys together are UTF-8, but the first one ends within a character.
        (changed(body.len() - 3, "éa".as_bytes()), "key: not UTF-8"),
        (br#"[{"group":"table/7","key":""}]"#.to_vec(), "row 0: "),
    ] {
        let error = Chunk::decode(&bytes, SUPPORTED_VERSIONS)
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert!(Chunk::decode(&valid, VersionRange { min: 0, max: 0 }).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_rows_are_read_as_written(
        rows in prop::collection::vec((any::<u64>(), "(?s).{0,9}", any::<u64>()), 0..40),
        count in 0..3_000_usize,
        version in VERSIONS,
        level in prop::sample::select(&CompressionLevel::ALL[..]),
    ) {
        let rows = rows.iter().cycle().take(count).filter_map(|(group, key, cost)| {
            Some(Request { group: GroupId::from_packed(*group)?, key: &**key, cost: *cost })
        });
        let encoded = rows.clone().collect::<Chunk>().encode(remote(version, level)).unwrap();
        let (chunk, stats) = Chunk::decode(&encoded.bytes, SUPPORTED_VERSIONS).unwrap();
        prop_assert!(chunk.rows().eq(rows));
        prop_assert_eq!(stats.raw_bytes, encoded.stats.raw_bytes);
    }
}
