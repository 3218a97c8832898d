//! The largest batches, percentiles, busiest seconds and commit times of a report, before and after
//! their size records are merged.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::codec::Format;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::records::checksum::with_checksum;
use leasehold_metadata::records::facts::{BatchFacts, EndReason, Ending};
use leasehold_metadata::records::request::{RecordKind, WriteCause};
use leasehold_metadata::records::sizes::{self, MERGED_BUCKET, PendingCommits, StoredBucket};
use leasehold_metadata::records::{SIZE_BUCKET_PREFIX, SizeRecord, size_key};
use leasehold_metadata::reports::sizes::{BucketWidth, SizeReport, SizeRequest};
use leasehold_metadata::reports::summary::SizeSummary;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Metastorage, Range};
use proptest::prelude::*;

use crate::sizes::{START, merge, renewal, store_of};
use crate::support::put;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

fn batch(
    time: ClusterTime,
    kind: (RecordKind, Format),
    cause: WriteCause,
    bytes: u64,
) -> SizeRecord {
    SizeRecord::new(
        HybridTimestamp::from_time(time),
        cause,
        kind,
        30_000,
        bytes,
        1,
    )
}

fn report(store: &MemoryStore, largest: usize) -> SizeReport {
    let all = SizeRequest::between(ClusterTime::ZERO, None);
    SizeReport::read(store, SizeRequest { largest, ..all }).unwrap()
}

/// Batches that often share their second or their size.
fn bursts() -> impl Strategy<Value = Vec<SizeRecord>> {
    let gap = prop_oneof![8 => 1..700_u64, 1 => 1..90_000_u64];
    let bytes = prop_oneof![20..24_u64, 1..1_000_000_u64];
    prop::collection::vec((gap, bytes), 1..300).prop_map(|batches| {
        let mut time = START;
        let kind = (RecordKind::Delta, Format::Columnar);
        let batches = batches.into_iter().map(|(gap, bytes)| {
            time += Duration::from_millis(gap);
            batch(time, kind, WriteCause::default(), bytes)
        });
        batches.collect()
    })
}

proptest! {
    #[test]
    fn peaks_are_those_of_the_single_batches(batches in bursts(), merged_minutes in 0..40_u32) {
        let mut by_size: Vec<_> = batches.iter().map(|batch| (batch.record_bytes, batch.time)).collect();
        by_size.sort_by_key(|(bytes, _)| u64::MAX - bytes);
        let mut seconds = BTreeMap::<u64, u64>::new();
        for batch in &batches {
            *seconds.entry(batch.time.millis() / 1_000).or_default() += batch.stored_bytes;
        }
        let most = *seconds.values().max().unwrap();
        let busiest = seconds.into_iter().find(|(_, bytes)| *bytes == most).unwrap();
        let count = by_size.len();
        let median = by_size[count / 2].0;
        let p99 = (count >= 100).then(|| by_size[count / 100].0);

        let store = store_of(batches);
        let before = report(&store, 7);
        let listed: Vec<_> = before.largest.iter().map(|batch| (batch.record_bytes, batch.time)).collect();
        prop_assert_eq!(&listed, &by_size[..count.min(7)]);
        prop_assert!(!before.summary.percentiles_are_estimates);
        merge(&store, START + merged_minutes * MINUTE);
        for summary in [before.summary, report(&store, 0).summary] {
            prop_assert_eq!(summary.largest.as_ref(), before.largest.first());
            let second = summary.busiest_second.unwrap();
            prop_assert_eq!((second.time.millis() / 1_000, second.stored_bytes), busiest);
            prop_assert_eq!(summary.p99_bytes.is_some(), p99.is_some());
            for (shown, truth) in [(summary.median_bytes, Some(median)), (summary.p99_bytes, p99)] {
                let (shown, truth) = (shown.unwrap_or(0), truth.unwrap_or(0));
                let tolerance = if summary.percentiles_are_estimates { truth / 100 } else { 0 };
                prop_assert!(shown.abs_diff(truth) <= tolerance, "{} for {}", shown, truth);
            }
        }
    }
}

/// A renewal every 10 s for 40 minutes. Each commit takes 1 ms, except for one of 3 s at 19m 50s.
fn store_with_a_slow_commit() -> MemoryStore {
    let mut pending = PendingCommits::default();
    store_of((0..240).map(|index| {
        let mut size_record = renewal(START + 10 * index * SECOND);
        if index % 60 == 0 {
            size_record.set_commits(pending.windows());
            pending.remove(size_record.commits());
        }
        let millis = if index == 119 { 3_000 } else { 1 };
        pending.add(size_record.time, Duration::from_millis(millis));
        size_record
    }))
}

#[test]
fn slow_commit_is_in_the_bucket_of_its_batch_although_a_later_one_stores_it() {
    let store = store_with_a_slow_commit();
    let slowest = |until: Option<u32>| {
        let until = until.map(|minutes| START + minutes * MINUTE);
        let width = BucketWidth::Fixed(MERGED_BUCKET);
        let request = SizeRequest {
            width,
            ..SizeRequest::between(START, until)
        };
        let buckets = SizeReport::read(&store, request).unwrap().buckets;
        let commits = buckets.into_iter().map(|bucket| bucket.commits?.slowest_us);
        commits.collect::<Vec<_>>()
    };
    for merged_minutes in [0, 20, 30] {
        merge(&store, START + merged_minutes * MINUTE);
        assert_eq!(slowest(None), [Some(1e3), Some(3e6), Some(1e3), None]);
        assert_eq!(slowest(Some(20)), [Some(1e3), Some(3e6)]);
        assert_eq!(slowest(Some(10)), [Some(1e3)]);
    }
}

fn ending(reason: EndReason, other_nodes: u64) -> Option<Ending> {
    Some(Ending {
        reason,
        node: "node2".to_owned(),
        other_nodes,
        has_other_reasons: other_nodes > 0,
    })
}

#[test]
fn explanation_names_the_event_that_takes_the_most_space() {
    let compact = (RecordKind::Full, Format::CompactV1);
    let naive = (RecordKind::Full, Format::Naive);
    let snapshot = (RecordKind::Snapshot, Format::Columnar);
    let delta = (RecordKind::Delta, Format::Columnar);
    let renewal = WriteCause {
        renewal: true,
        ..WriteCause::default()
    };
    let new_table = WriteCause {
        granted: 25,
        for_tables: 25,
        ..renewal
    };
    let crash = BatchFacts {
        not_renewed: 9_000,
        ending: ending(EndReason::Down, 0),
        ..BatchFacts::default()
    };
    let creation = BatchFacts {
        unaccepted: 25,
        created_tables: 1,
        ..BatchFacts::default()
    };
    let both = BatchFacts {
        unaccepted: 25,
        created_tables: 1,
        ..crash.clone()
    };
    let drain = BatchFacts {
        ending: ending(EndReason::Draining, 2),
        ..BatchFacts::default()
    };
    let created = "25 new leases were not accepted yet, after 1 table was created.";
    let crashed =
        "9,000 leases were not renewed and needed a separate expiration, because node2 was down.";
    for (kind, cause, facts, expected) in [
        (compact, new_table, creation.clone(), created),
        (compact, new_table, both.clone(), crashed),
        (
            naive,
            new_table,
            both.clone(),
            &format!("It has 30,000 leases in naive. {created}"),
        ),
        (delta, new_table, both.clone(), created),
        (
            delta,
            new_table,
            BatchFacts {
                newly_not_renewed: 9_000,
                ..both
            },
            crashed,
        ),
        (delta, renewal, crash, crashed),
        (
            snapshot,
            new_table,
            creation,
            "It is a snapshot of 30,000 leases, among deltas.",
        ),
        (
            delta,
            WriteCause {
                handed_over: 70,
                ..renewal
            },
            drain,
            "70 leases were replaced, mostly because node2 and 2 other nodes were being drained.",
        ),
        (
            naive,
            renewal,
            BatchFacts {
                is_new_format: true,
                ..BatchFacts::default()
            },
            "The format was changed to naive.",
        ),
    ] {
        let mut size_record = batch(START, kind, cause, USUAL_BYTES + 200);
        size_record.set_facts(facts);
        assert_eq!(explain_among_usual(size_record), expected);
    }
}

const USUAL_BYTES: u64 = 150_000;

/// The explanation of the largest batch, after merging this one with two usual ones.
fn explain_among_usual(size_record: SizeRecord) -> String {
    let kind = (RecordKind::Full, Format::CompactV1);
    let usual = |seconds| {
        batch(
            START + seconds * SECOND,
            kind,
            WriteCause::default(),
            USUAL_BYTES,
        )
    };
    let store = store_of([size_record, usual(1), usual(2)]);
    merge(&store, ClusterTime::MAX);
    report(&store, 1).largest.remove(0).explanation
}

#[test]
fn event_is_named_only_if_it_explains_the_difference_from_the_usual_batch() {
    let explain = |bytes, unaccepted: u32| {
        let cause = WriteCause {
            granted: unaccepted,
            for_tables: 25,
            ..WriteCause::default()
        };
        let mut size_record = batch(START, (RecordKind::Full, Format::CompactV1), cause, bytes);
        size_record.set_facts(BatchFacts {
            unaccepted: unaccepted.into(),
            created_tables: 1,
            ..BatchFacts::default()
        });
        explain_among_usual(size_record)
    };
    assert_eq!(explain(USUAL_BYTES, 25), "It has the usual size.");
    assert!(explain(USUAL_BYTES + 200, 25).ends_with("after 1 table was created."));
    assert!(explain(2 * USUAL_BYTES, 25).starts_with("No event explains its size."));
    assert_eq!(
        explain(USUAL_BYTES + 5_000, 2_525),
        "2,500 new leases were not accepted yet."
    );
}

/// A size record with both added fields, in which all numbers differ.
fn complete_size_record() -> SizeRecord {
    let mut size_record = renewal(START + 2 * MINUTE);
    size_record.set_facts(BatchFacts {
        unaccepted: 1,
        not_renewed: 2,
        newly_not_renewed: 3,
        with_successor: 4,
        created_tables: 5,
        dropped_tables: 6,
        are_zones: true,
        is_new_format: false,
        ending: ending(EndReason::Stopping, 7),
        operations: vec!["resign".to_owned()],
    });
    let mut pending = PendingCommits::default();
    for (seconds, micros) in [(61, 10), (62, 30), (63, 20)] {
        pending.add(START + seconds * SECOND, Duration::from_micros(micros));
    }
    size_record.set_commits(pending.windows());
    size_record
}

#[test]
fn added_fields_have_known_bytes() {
    let advice = "a stored layout has changed: see \"Stored data\" in docs/CONTRIBUTING.md";
    let mut size_record = complete_size_record();
    assert_eq!(
        hex::encode(size_record.encode()),
        "04010065010118a58a0101010102170d0203040506070308066e6f6465320772657369676e0311f9cc0304d0\
         07e803c80000002c0100006d40eba2",
        "{advice}"
    );
    let store = store_of([size_record.clone()]);
    size_record.revision = 1;
    assert_eq!(
        sizes::read(&store, START, None, None).unwrap(),
        [size_record]
    );
    merge(&store, ClusterTime::MAX);
    let buckets = store.range(&Range::prefix(SIZE_BUCKET_PREFIX)).unwrap();
    assert_eq!(
        hex::encode(&buckets[0].value),
        "0500026518a58a017c1801010218c189b2c4d033c189b2c4d033010101010118010101c189b2c4d03365\
         9301a58a01c189b2c4d033659301a58a0101010101010101a58a01010101a58a010101a58a0101010101\
         023e04021802c1a9079301c1a9079301c1a9079301c1a907027c04010065010118a58a0101010102170d\
         0203040506070308066e6f6465320772657369676e0311f9cc0304d007e803c80000002c01000004227c\
         017c01010118a58a0118a58a0118010101180118011801010118011801180101bc4d08eb",
        "{advice}"
    );
}

#[test]
fn field_with_a_reason_of_a_newer_release_is_kept() {
    let size_record = complete_size_record();
    let value = size_record.encode();
    let mut content = value[..value.len() - 4].to_vec();
    let name = content
        .windows(5)
        .position(|part| part == b"node2")
        .unwrap();
    content[name - 3] = 99;
    let store = MemoryStore::new();
    let key = size_key(HybridTimestamp::from_time(size_record.time));
    put(&store, &key, &with_checksum(&content));
    merge(&store, ClusterTime::MAX);
    assert_eq!(report(&store, 0).merged, None);
    let kept = sizes::read(&store, START, None, None).unwrap();
    assert_eq!(kept[0].encode(), with_checksum(&content));
}

/// The bucket is that of the test `each_value_has_known_bytes` of release 0.3.0.
#[test]
fn bucket_without_peaks_gives_its_largest_size_and_marks_the_rest() {
    let value = hex::decode(
        "050105f2079227d3c029f7058c2704a87505b39c0181a0f1c2b134e19a92c3b134a1fe0ae1fa2004e679\
        c3901f018f27c02fe64581a0f1c2b134e907c42891b00ae19a92c3b134f207cd289ab00ae9078927f207\
        9227010401d3c0290101f97f0102e34101050591b00a0f0000006400000094b00a0f0000006400000097\
        b00a0f000000640000009ab00a0f000000640000000591b00a19000000c800000094b00a19000000c800\
        000097b00a19000000c80000009ab00a19000000c80000000591b00a230000002c01000094b00a230000\
        002c01000097b00a230000002c0100009ab00a230000002c010000",
    )
    .unwrap();
    let bucket = StoredBucket::decode(&value).unwrap();
    let summary = SizeSummary::new(&bucket.sums, &[]);
    let largest = summary.largest.unwrap();
    assert_eq!((largest.record_bytes, largest.revision), (5_009, None));
    assert_eq!(Some(largest.time), summary.first_time);
    assert!(summary.percentiles_are_estimates);
    assert!(summary.busiest_second.unwrap().is_lower_bound);
}
