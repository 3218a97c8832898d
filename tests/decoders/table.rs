//! The decoders with their samples.

use std::ops::RangeInclusive;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use leasehold_exchange::chunk::Chunk;
use leasehold_exchange::compression::{CompressionLevel, Locality};
use leasehold_exchange::message::PacketEncoding;
use leasehold_exchange::packet::{PacketReader, SUPPORTED_VERSIONS, Version, encode_packet};
use leasehold_format::codec::delta::update_checksum;
use leasehold_format::codec::{
    self, DecodeLimits, DeltaError, DeltaFrame, DeltaLog, EncodeError, Format, LeaseBatchView,
    record,
};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::digest::Digest;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::Request;
use leasehold_format::model::row::Row;
use leasehold_format::model::workload::Workload;
use leasehold_metadata::records::checksum::with_checksum;
use leasehold_metadata::records::facts::{BatchFacts, EndReason, Ending};
use leasehold_metadata::records::request::{RecordKind, WriteCause};
use leasehold_metadata::records::sizes::pack::{self, PackedSizeRecord};
use leasehold_metadata::records::sizes::{
    FormatFigures, PendingCommits, SizeSums, StoredBucket, UnstoredLog,
};
use leasehold_metadata::records::{SizeRecord, size_key};
use leasehold_metadata::reports::summary::SizeSummary;
use leasehold_metastorage::store::Entry;
use leasehold_sketch::encoding::Encoding;
use leasehold_sketch::statistics::{KeyStatistics, StatisticsMode};
use leasehold_test_util::vectors::vectors;

use crate::sketch_samples;

/// The versions of the exchange in which a chunk is a packet. In version 0 it is JSON.
const BINARY_CHUNK_VERSIONS: RangeInclusive<Version> = 1..=SUPPORTED_VERSIONS.max;

pub struct Decoder {
    pub name: &'static str,
    /// Valid inputs of at most a few hundred bytes, as the encoder writes them.
    pub samples: Vec<Vec<u8>>,
    /// Decodes bytes, checks the value and encodes it again. `None` if the bytes are refused.
    pub reencode: fn(&[u8]) -> Option<Vec<u8>>,
    /// Corrects checksum and length of a changed input. `None` if the format has no checksum.
    pub correct_checksum: Option<fn(&mut [u8])>,
    /// At least this many of 10,000 randomly changed samples are accepted.
    pub min_accepted: usize,
}

pub fn decoders() -> Vec<Decoder> {
    let batch = |name, format, reencode| Decoder {
        name,
        samples: batches(format),
        reencode,
        correct_checksum: None,
        min_accepted: 100,
    };
    vec![
        Decoder {
            name: "size record",
            samples: size_records().iter().map(size_record_content).collect(),
            reencode: reencode_size_record,
            correct_checksum: None,
            min_accepted: 100,
        },
        Decoder {
            name: "size bucket",
            samples: vec![StoredBucket::from(SizeSums::of(&size_records())).encode()],
            reencode: reencode_size_bucket,
            correct_checksum: None,
            min_accepted: 100,
        },
        Decoder {
            name: "packed size records",
            samples: vec![size_pack()],
            reencode: |bytes| Some(pack::encode(&pack::decode(bytes).ok()?)),
            correct_checksum: None,
            min_accepted: 100,
        },
        batch("naive", Format::Naive, |bytes| {
            reencode_batch(Format::Naive, bytes)
        }),
        batch(
            "compact-v1-tables-only",
            Format::CompactV1TablesOnly,
            |bytes| reencode_batch(Format::CompactV1TablesOnly, bytes),
        ),
        batch("compact-v1", Format::CompactV1, |bytes| {
            reencode_batch(Format::CompactV1, bytes)
        }),
        batch("compact-v2", Format::CompactV2, |bytes| {
            reencode_batch(Format::CompactV2, bytes)
        }),
        Decoder {
            correct_checksum: Some(|bytes| correct_header(bytes, 5, 0)),
            ..batch("columnar", Format::Columnar, reencode_columnar)
        },
        Decoder {
            name: "stored record",
            samples: [Format::Naive, Format::CompactV2]
                .into_iter()
                .flat_map(|format| {
                    let batches = batches(format).into_iter().take(2);
                    batches.map(move |payload| record::encode_record(format, &payload).unwrap())
                })
                .collect(),
            reencode: reencode_record,
            correct_checksum: Some(|bytes| correct_header(bytes, 6, 14)),
            min_accepted: 100,
        },
        Decoder {
            name: "delta frame",
            samples: deltas(),
            reencode: reencode_delta,
            correct_checksum: Some(correct_delta),
            min_accepted: 100,
        },
        Decoder {
            name: "key statistics, binary",
            samples: key_statistics(Encoding::Binary),
            reencode: |bytes| reencode_statistics(Encoding::Binary, bytes),
            correct_checksum: Some(|bytes| {
                if let Some((body, checksum)) = bytes.split_last_chunk_mut::<4>() {
                    *checksum = crc32fast::hash(body).to_be_bytes();
                }
            }),
            min_accepted: 100,
        },
        Decoder {
            name: "key statistics, JSON",
            samples: key_statistics(Encoding::Json),
            reencode: |bytes| reencode_statistics(Encoding::Json, bytes),
            correct_checksum: None,
            min_accepted: 10,
        },
        Decoder {
            name: "exchange packet",
            samples: packets(),
            reencode: reencode_packet,
            correct_checksum: Some(correct_packet),
            min_accepted: 100,
        },
        chunks::<0>("chunk, JSON", 0..=0),
        chunks::<0>("chunk", BINARY_CHUNK_VERSIONS),
        chunks::<1>("chunk, LZ4", BINARY_CHUNK_VERSIONS),
        chunks::<2>("chunk, Zstandard", BINARY_CHUNK_VERSIONS),
    ]
}

/// Corrects a header: fields, length (4 bytes, without `uncounted`), CRC-32 of everything else.
fn correct_header(bytes: &mut [u8], length_offset: usize, uncounted: usize) {
    let checksum_offset = length_offset + 4;
    if bytes.len() < checksum_offset + 4 {
        return;
    }
    let length = bytes.len().saturating_sub(uncounted) as u32;
    bytes[length_offset..checksum_offset].copy_from_slice(&length.to_le_bytes());
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&bytes[..checksum_offset]);
    hasher.update(&bytes[checksum_offset + 4..]);
    let checksum = hasher.finalize().to_le_bytes();
    bytes[checksum_offset..checksum_offset + 4].copy_from_slice(&checksum);
}

fn batches(format: Format) -> Vec<Vec<u8>> {
    if format == Format::Columnar {
        let names = ["small", "odd", "steady"];
        return names
            .map(|name| read_data(&format!("src/format/tests/data/columnar/v3-{name}.bin")))
            .into();
    }
    const NAMES: [&str; 5] = [
        "single_candidate_other",
        "hole_middle",
        "uncommon_expiration_logical",
        "table_and_zone",
        "name_utf8_4_bytes",
    ];
    let vectors = vectors().into_iter();
    let chosen = vectors.filter(|vector| NAMES.contains(&vector.name.as_str()));
    chosen.filter_map(|vector| vector.bytes(format)).collect()
}

fn read_data(path: &str) -> Vec<u8> {
    std::fs::read(format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn reencode_batch(format: Format, bytes: &[u8]) -> Option<Vec<u8>> {
    let limits = DecodeLimits { max_leases: 10_000 };
    let decoded = match codec::decode_with(bytes, limits) {
        Ok(decoded) => decoded,
        Err(error) => {
            assert!(error.offset <= bytes.len(), "{error}");
            return None;
        }
    };
    // Without its section for zones, a batch in compact-v1 is a valid one of an older release.
    if decoded.format != format {
        return None;
    }
    let (rows, common) = (decoded.batch.rows(), decoded.batch.common_expiration());
    assert!(rows.iter().is_sorted_by(|a, b| a.group() < b.group()));
    assert!(rows.iter().all(|row| row.own_expiration() != Some(common)));
    match codec::encode(format, &decoded.batch) {
        // Ignite writes such batches, but they are ambiguous.
        Err(EncodeError::TooManyIdsForV1 { .. }) => None,
        encoded => Some(encoded.unwrap()),
    }
}

/// Also checks that a view reads the same leases.
fn reencode_columnar(bytes: &[u8]) -> Option<Vec<u8>> {
    let encoded = reencode_batch(Format::Columnar, bytes)?;
    let (batch, view) = (
        codec::decode(bytes).unwrap().batch,
        LeaseBatchView::open(bytes).unwrap(),
    );
    for rows in batch
        .rows()
        .contiguous()
        .chunk_by(|a, b| a.group().same_object(b.group()))
    {
        let group = rows[0].group();
        let leases: Vec<_> = rows.iter().map(|row| batch.lease(row)).collect();
        assert_eq!(
            view.leases_of(group.kind(), group.object()).unwrap(),
            leases
        );
        assert_eq!(view.row(group).unwrap(), Some(rows[0]));
    }
    Some(encoded)
}

fn reencode_record(bytes: &[u8]) -> Option<Vec<u8>> {
    let record = record::decode_record(bytes).ok()?;
    let payload = reencode_batch(record.format, record.payload)?;
    Some(record::encode_record(record.format, &payload).unwrap())
}

/// The state that the delta frames apply to.
static SNAPSHOT: LazyLock<DeltaLog> =
    LazyLock::new(|| DeltaLog::new(123_456, Workload::Churn.with_tables(4)));

/// Frames that lead from the snapshot to the states after the golden frames, one after another.
fn deltas() -> Vec<Vec<u8>> {
    let mut state = SNAPSHOT.clone();
    let names = ["quiet", "grants", "answers", "objects"];
    let frames = names.map(|name| {
        let golden = read_data(&format!("src/format/tests/data/delta/v1-{name}.bin"));
        (state, _) = state.apply(&golden).unwrap();
        encode_delta(state.batch())
    });
    frames.into()
}

fn encode_delta(next: &LeaseBatch) -> Vec<u8> {
    let rows = SNAPSHOT.batch().rows().iter().chain(next.rows());
    let mut groups: Vec<GroupId> = rows.map(Row::group).collect();
    groups.sort_unstable();
    groups.dedup();
    groups.retain(|group| SNAPSHOT.batch().get(*group) != next.get(*group));
    SNAPSHOT.make_delta(next.clone(), &groups).unwrap().1
}

fn reencode_delta(bytes: &[u8]) -> Option<Vec<u8>> {
    // Also without a state to apply it to.
    let readable = DeltaFrame::read(bytes).is_ok();
    let (next, _) = SNAPSHOT.apply(bytes).ok()?;
    assert!(readable);
    let rows = next.batch().rows();
    assert!(rows.iter().is_sorted_by(|a, b| a.group() < b.group()));
    assert_eq!(Digest::of(next.batch()), next.digest());
    Some(encode_delta(next.batch()))
}

/// Corrects the digest as well.
fn correct_delta(bytes: &mut [u8]) {
    update_checksum(bytes);
    if let Err(DeltaError::DigestMismatch { expected, computed }) = SNAPSHOT.apply(bytes) {
        let expected = expected.bits().to_le_bytes();
        let at = bytes
            .windows(8)
            .position(|window| window == expected)
            .unwrap();
        bytes[at..at + 8].copy_from_slice(&computed.bits().to_le_bytes());
        update_checksum(bytes);
    }
}

fn key_statistics(encoding: Encoding) -> Vec<Vec<u8>> {
    let modes = [StatisticsMode::Weight, StatisticsMode::Distinct];
    let with_keys = modes.map(|mode| {
        let statistics = sketch_samples::statistics(mode, 2, 5);
        sketch_samples::snapshot(statistics)
    });
    let without_keys = [
        ("weight", "quantiles", "AgEPAQAECAA="),
        ("distinct", "distinct", "Aw=="),
    ];
    let without_keys = without_keys.map(|(mode, kind, keys)| {
        let json = format!(
            r#"{{"node":{{"name":"","id":"00000000-0000-0000-0000-000000000000"}},"window":0,"sequence":1,
            "collects":"{mode}","untracked":0,"costs":{{}},"tables":{{"table/7":{{"type":"{kind}","keys":"{keys}"}}}}}}"#
        );
        Arc::new(sketch_samples::decode(json.as_bytes(), Encoding::Json, 100).unwrap())
    });
    let all = with_keys.iter().chain(&without_keys);
    all.map(|snapshot| sketch_samples::encode(snapshot, encoding))
        .collect()
}

/// Also checks that the statistics can be merged and extended.
fn reencode_statistics(encoding: Encoding, bytes: &[u8]) -> Option<Vec<u8>> {
    let decoded = Arc::new(sketch_samples::decode(bytes, encoding, 100).ok()?);
    let mut all = KeyStatistics::new(decoded.keys.mode(), 100_000);
    (0..3).for_each(|_| all.merge(&decoded.keys));
    for table in decoded.keys.tables().keys() {
        (0..40).for_each(|key| all.add(*table, &[key], 1 << key));
    }
    sketch_samples::encode(&sketch_samples::snapshot(all), encoding);
    Some(sketch_samples::encode(&decoded, encoding))
}

/// A packet of each kind and version.
fn packets() -> Vec<Vec<u8>> {
    let transcripts = (SUPPORTED_VERSIONS.min..=SUPPORTED_VERSIONS.max)
        .map(|version| read_data(&format!("src/exchange/tests/data/version-{version}.txt")));
    let text = String::from_utf8(transcripts.flatten().collect()).unwrap();
    let packets = text
        .lines()
        .map(|line| line.split(' ').next_back().unwrap());
    packets.map(|packet| hex::decode(packet).unwrap()).collect()
}

fn reencode_packet(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut reader = PacketReader::default();
    reader.feed(bytes);
    let packet = reader.next_packet().ok()??;
    let mut encoded = Vec::new();
    encode_packet(packet.version, packet.kind, &packet.body, &mut encoded).unwrap();
    // What follows the packet is the beginning of the next one.
    (encoded.len() == bytes.len()).then_some(encoded)
}

/// `LEVEL` is an index into [`CompressionLevel::ALL`].
fn chunks<const LEVEL: usize>(name: &'static str, versions: RangeInclusive<Version>) -> Decoder {
    fn encode(chunk: &Chunk, version: u8, level: usize) -> Vec<u8> {
        let (level, locality) = (CompressionLevel::ALL[level], Locality::Remote);
        chunk
            .encode(PacketEncoding {
                version,
                level,
                locality,
            })
            .unwrap()
            .bytes
    }
    let row = |group: &str, key, cost| Request {
        group: group.parse().unwrap(),
        key,
        cost,
    };
    let is_binary = *versions.start() > 0;
    // Enough rows for two parts, and enough bytes to be compressed.
    let repeated = vec![
        row("table/1/0", if LEVEL > 0 { "a" } else { "" }, 1);
        if is_binary { 1024 } else { 0 }
    ];
    let others = [
        row("table/7/3", "user42", 2),
        row("zone/-1/0", "é\"", u64::MAX),
    ];
    let samples = [
        Chunk::from_iter(others.clone()),
        repeated.into_iter().chain(others).collect(),
    ];
    Decoder {
        name,
        samples: versions
            .flat_map(|version| {
                samples
                    .each_ref()
                    .map(|chunk| encode(chunk, version, LEVEL))
            })
            .collect(),
        reencode: |bytes| {
            let (chunk, _) = Chunk::decode(bytes, SUPPORTED_VERSIONS).ok()?;
            Some(encode(&chunk, chunk_version(bytes), LEVEL))
        },
        correct_checksum: is_binary.then_some(correct_packet),
        min_accepted: 50,
    }
}

/// The version of a valid chunk. JSON has no packet header, and is version 0.
fn chunk_version(bytes: &[u8]) -> Version {
    let mut reader = PacketReader::default();
    reader.feed(bytes);
    match reader.next_packet() {
        Ok(Some(packet)) => packet.version,
        _ => 0,
    }
}

fn correct_packet(bytes: &mut [u8]) {
    let Some((header, body)) = bytes.split_first_chunk_mut::<16>() else {
        return;
    };
    header[4..8].copy_from_slice(&(body.len() as u32).to_le_bytes());
    header[8..12].copy_from_slice(&crc32fast::hash(body).to_le_bytes());
    let checksum = crc32fast::hash(&header[..12]);
    header[12..].copy_from_slice(&checksum.to_le_bytes());
}

fn size_records() -> [SizeRecord; 3] {
    let cause = WriteCause {
        renewal: true,
        granted: 300,
        for_tables: 200,
        ..WriteCause::default()
    };
    let time = HybridTimestamp::new(1_774_000_000_000, 0).unwrap();
    [RecordKind::Full, RecordKind::Snapshot, RecordKind::Delta].map(|kind| {
        let mut row = SizeRecord::new(
            time,
            cause,
            (kind, Format::Columnar),
            25_000,
            5_250,
            4_425_004,
        );
        let time = (kind == RecordKind::Delta).then_some(123.4);
        let figures = FormatFigures {
            bytes: Some(152_085),
            is_estimate: true,
            encode_us: time,
            decode_us: time,
            ..FormatFigures::default()
        };
        row.set_formats([figures; 3].into());
        if kind == RecordKind::Full {
            let none = LeaseBatch::default();
            row.set_delta_position(
                UnstoredLog::new(&none, 300)
                    .after(&none, 301, 64)
                    .position(),
            );
        }
        if kind == RecordKind::Snapshot {
            row.set_facts(BatchFacts {
                not_renewed: 9_000,
                ending: Some(Ending {
                    reason: EndReason::Down,
                    node: "node2".to_owned(),
                    other_nodes: 1,
                    has_other_reasons: true,
                }),
                operations: vec!["crash-node".to_owned()],
                ..BatchFacts::default()
            });
            let mut commits = PendingCommits::default();
            commits.add(row.time - Duration::from_secs(5), Duration::from_millis(3));
            row.set_commits(commits.windows());
        }
        row
    })
}

fn size_pack() -> Vec<u8> {
    let [full, _, delta] = size_records();
    let rows = [(1, &full), (2, &delta), (3, &delta)].map(|(revision, row)| PackedSizeRecord {
        time: HybridTimestamp::new(row.time.millis() + 2_500 * revision, 0).unwrap(),
        revision,
        value: row.encode().into(),
    });
    pack::encode(&rows)
}

fn reencode_size_record(bytes: &[u8]) -> Option<Vec<u8>> {
    let entry = Entry {
        key: size_key(HybridTimestamp::new(1_774_000_000_000, 0).unwrap()),
        value: with_checksum(bytes).into(),
        create_revision: 1,
        mod_revision: 1,
        version: 1,
    };
    let row = SizeRecord::from_entry(&entry).ok()?;
    SizeSummary::of(&[row.clone(), row.clone()]);
    Some(size_record_content(&row))
}

/// The value without its checksum.
fn size_record_content(row: &SizeRecord) -> Vec<u8> {
    row.encode().split_last_chunk::<4>().unwrap().0.to_vec()
}

fn reencode_size_bucket(bytes: &[u8]) -> Option<Vec<u8>> {
    let bucket = StoredBucket::decode(bytes).ok()?;
    let mut twice = bucket.sums.clone();
    twice.append(&bucket.sums);
    assert!(SizeSummary::new(&twice, &[]).rows > 0);
    Some(bucket.encode())
}
