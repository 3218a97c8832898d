//! The bytes of each stored value. Users' stores have these bytes, so every later release must read
//! them.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use leasehold_format::codec::Format;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::NodeId;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_metadata::catalog::timings::Waits;
use leasehold_metadata::outages::{
    OutageCause, OutageProgress, OutageRecord, OutageStep, StepKind,
};
use leasehold_metadata::records::request::{
    BatchWrite, Epoch, RecordKind, StoreRequest, TakeoverId, WriteCause,
};
use leasehold_metadata::records::sizes::{FormatFigures, SizeSums, StoredBucket, UnstoredLog};
use leasehold_metadata::records::{SizeRecord, execute_request, outages, read, size_key};
use leasehold_metadata::reports::summary::SizeSummary;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Metastorage, Range};

use crate::sizes::pack_and_merge;
use crate::support::{NOW, catalog, put, real_cluster};

const ADVICE: &str = "A stored layout has changed. Keep a reader for the old bytes, add test data, \
    and make sure that earlier releases keep or refuse the new ones. See \"Stored data\" in \
    docs/CONTRIBUTING.md";

const MINUTE: Duration = Duration::from_secs(60);

/// A size record in which all numbers differ.
fn size_record(minutes: u32, kind: RecordKind) -> SizeRecord {
    let time = HybridTimestamp::from_time(NOW + minutes * MINUTE);
    let cause = WriteCause {
        renewal: true,
        granted: 30 + minutes,
        for_tables: 20,
        ..WriteCause::default()
    };
    let number = u64::from(minutes);
    let leases = 1_000 + minutes as usize;
    let record = (kind, Format::CompactV1);
    let mut record = SizeRecord::new(
        time,
        cause,
        record,
        leases,
        5_000 + number,
        170_000 + number,
    );
    let figures = [1, 2, 3].map(|index| FormatFigures {
        bytes: Some(700 * index + number),
        is_estimate: true,
        encode_us: Some(index as f64 + 0.5),
        decode_us: Some(index as f64 * 10.0),
        ..FormatFigures::default()
    });
    record.set_formats(figures.into());
    if kind == RecordKind::Full {
        let none = LeaseBatch::default();
        let log = UnstoredLog::new(&none, 300).after(&none, 301, 64);
        record.set_delta_position(log.position());
    }
    record.add_bookkeeping(88);
    record.is_startup = minutes == 0;
    record
}

/// A store with one value of each kind.
fn complete_store() -> MemoryStore {
    let (store, _) = real_cluster();
    let kinds = [RecordKind::Full, RecordKind::Delta, RecordKind::Snapshot];
    for (minutes, kind) in (0..30).step_by(3).zip(kinds.into_iter().cycle()) {
        let record = size_record(minutes, kind);
        let key = size_key(HybridTimestamp::from_time(record.time));
        put(&store, &key, &record.encode());
    }
    for _ in 0..2 {
        pack_and_merge(&store, NOW + 20 * MINUTE, NOW + 10 * MINUTE);
    }

    let time = HybridTimestamp::from_time(NOW + 40 * MINUTE);
    let id = TakeoverId {
        time,
        nonce: NonZeroU64::new(7),
    };
    let takeover = StoreRequest::TakeEpoch {
        expected_epoch: 0,
        heartbeat: None,
        id,
    };
    execute_request(&store, takeover, None);
    let epoch = Epoch {
        revision: store.revision().unwrap(),
        takeover: Some(id),
    };
    let stored = read(&store, None).unwrap().unwrap();
    let write = BatchWrite {
        epoch,
        done_until: [(NodeId::from_halves(1, 2), time)].into(),
        waits: Some(Waits::of(catalog(&store).settings().timings)),
        delta_log: stored.delta_log.clone(),
        ..BatchWrite::first(stored.batch().clone(), StorageFormat::default(), time)
    };
    execute_request(&store, StoreRequest::Write(Box::new(write)), None);
    let heartbeat = StoreRequest::Heartbeat {
        epoch,
        time: time.tick(),
        reached_nodes: Some(2),
    };
    execute_request(&store, heartbeat, None);

    let mut outage = OutageRecord::new(OutageCause::NodeLost);
    outage.outage.number = 1;
    outage.outage.from = NOW;
    outage.outage.nodes = vec!["a".into()];
    outage.groups = Arc::new(catalog(&store).groups().collect());
    outage.add_step(OutageStep {
        time: NOW,
        step: StepKind::NodeLeft,
        text: "a left".to_owned(),
        setting: None,
    });
    let progress = OutageProgress {
        number: 1,
        end: NOW,
        time: NOW + MINUTE,
        version: 2,
    };
    outages::overwrite(&store, &[Arc::new(outage)], progress).unwrap();
    store
}

#[test]
fn each_value_has_known_bytes() {
    let store = complete_store();
    let entries = store.range(&Range::default()).unwrap();
    let lines = entries.iter().map(|entry| {
        let value = match std::str::from_utf8(&entry.value) {
            Ok(json) if json.starts_with('{') => json.to_owned(),
            _ => hex::encode(&entry.value),
        };
        format!("{} {value}\n", entry.key.escape_ascii())
    });
    let actual: String = lines.collect();
    let expected = include_str!("../data/stored-values.txt");
    assert!(actual == expected, "{ADVICE}\n{actual}");
}

#[test]
fn record_that_needs_a_release_has_an_envelope() {
    let wrapped = catalog(&real_cluster().0);
    let mut record = wrapped.record().clone();
    record.needs = None;
    let plain = Catalog::new(record);
    let after_checksum = |catalog: &Catalog| catalog.encoded()[20..].to_vec();
    let head = br#""needs":"0.2.0","identity":"needs leasehold 0.2.0 or newer","record":{"#;
    let expected = [head, &after_checksum(&plain)[..], b"}"].concat();
    assert!(after_checksum(&wrapped) == expected, "{ADVICE}");
    for catalog in [plain, wrapped] {
        assert_eq!(Catalog::decode(catalog.encoded().clone()), Ok(catalog));
    }
}

/// Both buckets were written by an earlier release, and the figures are those that it printed.
#[test]
fn earlier_buckets_keep_their_figures() {
    let version_3 = "03f3010bdd01b3fe19909a0101f301ba9303f201e69103a981cd9eae34a5bdf19eae34c513e18c\
        0301aa03b103a981cd9eae340992028d0ba5bdf19eae340ba002ef0d09c9010bd70101f30101b3\
        fe19010108fef802010108c7a70301f301083f0000000000000086000000000000005000000000\
        000000ae000000000000001002000000000000eb00000000000000";
    let version_4 = "0400f2010bdd0199e417b4960101f201998703f101c58503b8efcc9eae34b4abf19eae34c513fd\
        bb24f101bb9b048dd917e983030101b103b8efcc9eae340992028d0bb4abf19eae340ba002ef0d\
        09c9010bd70101f2010199e41701018361ebec0201018361dd8e0301f201836144000000000000\
        0085000000000000005900000000000000bb000000000000003902000000000000040100000000\
        0000";
    let times_3 = [[0.9, 1.9], [1.1, 2.4], [7.5, 3.3]];
    let times_4 = [[0.8, 1.7], [1.1, 2.4], [7.4, 3.3]];
    for (value, counts, sizes, times) in [
        (
            version_3,
            [242, 71_368, 10_280_515],
            [425_778, 48_253, 54_214],
            times_3,
        ),
        (
            version_4,
            [241, 69_323, 9_984_803],
            [389_656, 46_698, 51_036],
            times_4,
        ),
    ] {
        let value = hex::decode(value).unwrap();
        let bucket = StoredBucket::decode(&value).unwrap();
        let summary = SizeSummary::new(&bucket.sums, &[]);
        let per_day = summary.stored_bytes_per_day.unwrap() as u64;
        assert_eq!([summary.rows, summary.stored_bytes, per_day], counts);
        for (index, (format, figures)) in summary.formats.iter().enumerate() {
            assert_eq!(figures.bytes, Some(sizes[index]), "{format}");
            // Those releases have rounded down to a tenth of a microsecond.
            let measured = [figures.encode_us, figures.decode_us].map(Option::unwrap);
            for (measured, printed) in measured.into_iter().zip(times[index]) {
                assert!((0.0..0.11).contains(&(measured - printed)), "{figures:?}");
            }
        }
        assert_eq!(StoredBucket::decode(&bucket.clone().encode()), Ok(bucket));
        for length in 0..value.len() {
            assert!(StoredBucket::decode(&value[..length]).is_err(), "{length}");
        }
    }
}

/// The bucket has a snapshot of 12,000 bytes and nine deltas of 30. It is read without its last
/// field, as an earlier release would have written it.
#[test]
fn sizes_with_deltas_are_derived_from_an_earlier_bucket_with_deltas() {
    let records: Vec<_> = (0..10)
        .map(|second| {
            let (kind, bytes) = match second {
                0 => (RecordKind::Snapshot, 12_000),
                _ => (RecordKind::Delta, 30),
            };
            let time = HybridTimestamp::from_time(NOW + Duration::from_secs(second));
            let kind = (kind, Format::Columnar);
            SizeRecord::new(time, WriteCause::default(), kind, 1_000, bytes, 177_000)
        })
        .collect();
    let value = StoredBucket::from(SizeSums::of(&records)).encode();
    let mut shorter = (0..value.len()).rev();
    let earlier = shorter.find_map(|length| StoredBucket::decode(&value[..length]).ok());
    let formats = SizeSummary::new(&earlier.unwrap().sums, &[]).formats;
    let with_deltas = Format::COMPARED.map(|format| formats[format].bytes_with_deltas);
    assert_eq!(with_deltas, [Some(177_014 + 270), None, Some(12_270)]);
    assert!(!formats[Format::Columnar].is_estimate_with_deltas);
}
