//! Size records, their merging into buckets, and reports from both.

use std::sync::Barrier;
use std::time::Duration;

use leasehold_format::codec::Format;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::time::{ClusterTime, DEFAULT_MAX_SKEW, DurationExt};
use leasehold_metadata::records::checksum::with_checksum;
use leasehold_metadata::records::request::{RecordKind, StoreReply, StoreRequest, WriteCause};
use leasehold_metadata::records::sizes::{
    self, FormatFigures, MERGED_BUCKET, SizeSums, StoredBucket,
};
use leasehold_metadata::records::verify::verify;
use leasehold_metadata::records::{
    SIZE_BUCKET_PREFIX, SIZE_PACK_PREFIX, SIZE_PREFIX, SizeRecord, execute_request, size_key,
};
use leasehold_metadata::reports::sizes::{
    BucketWidth, DamagedRange, MAX_BUCKETS, ReportError, SizeReport, SizeRequest,
};
use leasehold_metadata::reports::summary::SizeSummary;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Entry, Metastorage, Op, Range, Transaction};
use proptest::prelude::*;

/// The time of the first batch in the tests. It is midnight, so that intervals of any round width
/// begin there.
pub const START: ClusterTime = ClusterTime::from_millis(1_773_964_800_000);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

fn ts(time: ClusterTime) -> HybridTimestamp {
    HybridTimestamp::from_time(time)
}

fn size_record(
    time: ClusterTime,
    cause: WriteCause,
    kind: RecordKind,
    leases: usize,
    bytes: u64,
) -> SizeRecord {
    let record = (kind, Format::CompactV2);
    SizeRecord::new(ts(time), cause, record, leases, bytes, 177 * leases as u64)
}

pub fn renewal(time: ClusterTime) -> SizeRecord {
    let cause = WriteCause {
        renewal: true,
        ..WriteCause::default()
    };
    size_record(time, cause, RecordKind::Delta, 100, 23)
}

fn put(store: &MemoryStore, key: &[u8], value: Vec<u8>) {
    store.invoke(Transaction::put(key, value)).unwrap();
}

pub fn store_of(size_records: impl IntoIterator<Item = SizeRecord>) -> MemoryStore {
    let store = MemoryStore::new();
    for size_record in size_records {
        put(
            &store,
            &size_key(ts(size_record.time)),
            size_record.encode(),
        );
    }
    store
}

/// A store with the size records of `count` renewals, the first at [`START`] and then one after
/// each `interval`.
pub fn renewals(count: u32, interval: Duration) -> MemoryStore {
    store_of((0..count).map(|index| renewal(START + index * interval)))
}

/// Replaces the size records before a time by their sums. That takes two requests: the first packs
/// the size records, and the second merges these packs.
pub fn merge(store: &MemoryStore, before: ClusterTime) {
    pack_and_merge(store, before, before);
    pack_and_merge(store, before, before);
}

pub fn pack_and_merge(store: &MemoryStore, pack_before: ClusterTime, merge_before: ClusterTime) {
    let request = StoreRequest::MergeSizes {
        limits: Box::default(),
        epoch: Default::default(),
        pack_before,
        merge_before,
    };
    let reply = execute_request(store, request, None);
    assert!(matches!(reply, StoreReply::Committed(_)), "{reply:?}");
}

/// A report that also lists the largest batch.
fn read_report(
    store: &MemoryStore,
    since: ClusterTime,
    until: Option<ClusterTime>,
    width: BucketWidth,
) -> Result<SizeReport, ReportError> {
    SizeReport::read(
        store,
        SizeRequest {
            since,
            until,
            width,
            largest: 1,
        },
    )
}

fn report(store: &MemoryStore, by: Duration) -> SizeReport {
    read_report(store, ClusterTime::ZERO, None, BucketWidth::Fixed(by)).unwrap()
}

fn single_size_records(store: &MemoryStore) -> Vec<SizeRecord> {
    sizes::read(store, ClusterTime::ZERO, None, None).unwrap()
}

fn stored_buckets(store: &MemoryStore) -> Vec<Entry> {
    store.range(&Range::prefix(SIZE_BUCKET_PREFIX)).unwrap()
}

fn time_between(from: ClusterTime, to: ClusterTime) -> impl Strategy<Value = ClusterTime> {
    (from.millis()..to.millis()).prop_map(ClusterTime::from_millis)
}

fn arbitrary_size_records() -> impl Strategy<Value = Vec<SizeRecord>> {
    let kinds = vec![RecordKind::Full, RecordKind::Snapshot, RecordKind::Delta];
    let values = (
        1..7 * MINUTE.millis(),
        (any::<bool>(), 0..3_u32, 0..3_u32),
        prop::sample::select(kinds),
        0..1_000_usize,
        1..100_000_u64,
    );
    prop::collection::vec(values, 0..60).prop_map(|values| {
        let mut time = START;
        let size_records = values.into_iter().map(|(gap, cause, kind, leases, bytes)| {
            let (renewal, for_tables, denied) = cause;
            let cause = WriteCause {
                renewal,
                granted: for_tables,
                for_tables,
                denied,
                ..WriteCause::default()
            };
            time += Duration::from_millis(gap);
            let mut size_record = size_record(time, cause, kind, leases, bytes);
            let time = (bytes % 3 == 0).then_some(bytes as f64 / 10.0);
            let figures = FormatFigures {
                bytes: (bytes % 4 != 0).then_some(bytes / 2),
                is_estimate: true,
                encode_us: time,
                decode_us: time,
                ..FormatFigures::default()
            };
            size_record.set_formats([figures; 3].into());
            size_record.add_bookkeeping(gap % 200);
            size_record.is_startup = gap % 5 == 0;
            size_record
        });
        size_records.collect()
    })
}

proptest! {
    #[test]
    fn sums_of_any_split_equal_those_of_the_rows(
        size_records in arbitrary_size_records(),
        part in 1..9_usize,
    ) {
        let mut sums = SizeSums::default();
        for size_records in size_records.chunks(part) {
            let value = StoredBucket::from(SizeSums::of(size_records)).encode();
            sums.append(&StoredBucket::decode(&value).unwrap().sums);
        }
        prop_assert_eq!(&sums, &SizeSums::of(&size_records));

        let summary = SizeSummary::new(&sums, &[]);
        let stored: u64 = size_records.iter().map(|size_record| size_record.stored_bytes).sum();
        let parts = summary.bytes_by_purpose;
        prop_assert_eq!(summary.stored_bytes, stored);
        prop_assert_eq!(parts.renewals + parts.snapshots + parts.holder_changes + parts.tables + parts.bookkeeping, stored);
        let renewals: Vec<_> = size_records.iter().filter(|size| size.is_renewal()).collect();
        let gaps = renewals.windows(2).map(|pair| pair[1].time - pair[0].time);
        prop_assert_eq!(summary.longest_renewal_gap, gaps.max());
        let ends = [summary.first, summary.last].map(|end| Some(end?.leases));
        let first_and_last = [size_records.first(), size_records.last()];
        prop_assert_eq!(ends, first_and_last.map(|size| Some(size?.leases)));
    }

    #[test]
    fn merging_changes_no_report(
        size_records in arbitrary_size_records(),
        times in prop::collection::vec(time_between(START, START + 4 * HOUR), 1..4),
    ) {
        let store = store_of(size_records.clone());
        let before = report(&store, HOUR);
        let numbered = size_records.iter().zip(1..).map(|(size_record, revision)| {
            let mut numbered = size_record.clone();
            numbered.revision = revision;
            numbered
        });
        prop_assert_eq!(&before.summary, &SizeSummary::of(&numbered.collect::<Vec<_>>()));
        for time in times {
            merge(&store, time);
            let after = report(&store, HOUR);
            let merged = after.merged.map_or(0, |merged| merged.batches);
            prop_assert_eq!(merged as usize + single_size_records(&store).len(), size_records.len());
            prop_assert_eq!(&SizeReport { merged: None, ..after }, &before);
        }
        for by in [MINUTE, 7 * MINUTE, 15 * MINUTE] {
            let buckets = report(&store, by).buckets;
            prop_assert!(buckets.is_sorted_by(|one, next| one.to <= next.from));
            for bucket in buckets {
                let inside = size_records
                    .iter()
                    .filter(|size| (bucket.from..bucket.to).contains(&size.time));
                prop_assert_eq!(bucket.batches, inside.clone().count() as u64);
                prop_assert_eq!(Some(bucket.largest_bytes), inside.map(|size| size.record_bytes).max());
            }
        }
    }

    #[test]
    fn packing_changes_no_row_and_no_report(
        size_records in arbitrary_size_records(),
        pack_before in time_between(START, START + 4 * HOUR),
        since in time_between(START - HOUR, START + 2 * HOUR),
        length in (1..5 * HOUR.millis()).prop_map(Duration::from_millis),
        limit in 1..70_usize,
    ) {
        let store = store_of(size_records);
        let until = Some(since + length);
        let read = || (
            single_size_records(&store),
            sizes::read(&store, since, until, Some(limit)).unwrap(),
            sizes::read_page(&store, since, until, limit).unwrap(),
            read_report(&store, since, until, BucketWidth::Fixed(MINUTE)).unwrap(),
        );
        let before = read();
        pack_and_merge(&store, pack_before, ClusterTime::ZERO);
        prop_assert_eq!(read(), before);
    }

    #[test]
    fn chosen_width_gives_the_buckets_of_that_width(
        size_records in arbitrary_size_records(),
        count in 1..40_u64,
    ) {
        let store = store_of(size_records);
        merge(&store, START + HOUR.times(count % 2));
        let chosen = read_report(&store, ClusterTime::ZERO, None, BucketWidth::ForCount(count)).unwrap();
        prop_assert!(chosen.buckets.len() as u64 <= count);
        prop_assert_eq!(&chosen, &report(&store, chosen.by));
    }
}

#[test]
fn stored_row_has_known_bytes() {
    let cause = WriteCause {
        renewal: true,
        granted: 3,
        for_tables: 2,
        ..WriteCause::default()
    };
    let mut written = size_record(START, cause, RecordKind::Snapshot, 200, 300);
    let figures = FormatFigures {
        bytes: Some(50),
        is_estimate: true,
        encode_us: Some(1.5),
        decode_us: Some(25.6),
        ..FormatFigures::default()
    };
    written.set_formats([figures; 3].into());
    written.add_bookkeeping(88);
    assert_eq!(
        hex::encode(written.encode()),
        "048384c9010403ad02c994025901330f000000000100000f000000000100000f0000000001000003c2cc8a"
    );
    written.revision = 1;
    assert_eq!(
        single_size_records(&store_of([written.clone()])),
        [written.clone()]
    );
    // Three keys, the size record, the heartbeat, and the added bytes.
    assert_eq!(written.bookkeeping_bytes, 11 + 22 + 10 + 43 + 12 + 88);
    assert_eq!(written.stored_bytes, 300 + written.bookkeeping_bytes);
    assert!(
        !written.formats[Format::Compact].is_estimate
            && written.formats[Format::Columnar].is_estimate
    );
}

#[test]
fn slow_sample_changes_no_time_before_or_after_it_is_merged() {
    let times = [900.0, 3.0, 2.0, 4.0, 3.0].into_iter().zip(0..);
    let store = store_of(times.map(|(micros, index)| {
        let time = START + 4 * MINUTE * index;
        let mut size_record = size_record(time, WriteCause::default(), RecordKind::Full, 200, 300);
        let figures = FormatFigures {
            encode_us: Some(micros),
            decode_us: Some(micros),
            ..FormatFigures::default()
        };
        size_record.set_formats([figures; 3].into());
        size_record
    }));
    let before = report(&store, MERGED_BUCKET);
    assert_eq!(before.summary.formats[Format::Naive].encode_us, Some(3.0));
    assert_eq!(
        before.buckets[0].formats[Format::Compact].decode_us,
        Some(3.0)
    );
    merge(&store, START + HOUR);
    let after = report(&store, MERGED_BUCKET);
    assert_eq!(after.merged.unwrap().batches, 5);
    assert_eq!(
        (after.summary, after.buckets),
        (before.summary, before.buckets)
    );
}

#[test]
fn rows_of_ten_minutes_become_one_key_but_the_newest_row_keeps_its_key() {
    let store = renewals(25, MINUTE);
    let keys = || {
        [Range::prefix(SIZE_PREFIX), Range::prefix(SIZE_PACK_PREFIX)]
            .map(|range| store.range(&range).unwrap().len())
    };
    pack_and_merge(&store, START + 22 * MINUTE, ClusterTime::ZERO);
    assert_eq!(keys(), [5, 2]);
    pack_and_merge(&store, START + HOUR, ClusterTime::ZERO);
    assert_eq!(keys(), [5, 2]);
}

#[test]
fn damaged_pack_is_reported_and_costs_only_its_rows() {
    let store = renewals(25, MINUTE);
    pack_and_merge(&store, START + 22 * MINUTE, ClusterTime::ZERO);
    let pack = store
        .range(&Range::prefix(SIZE_PACK_PREFIX))
        .unwrap()
        .remove(0);
    put(&store, &pack.key, pack.value[1..].to_vec());
    store.compact(store.revision().unwrap()).unwrap();
    let verified = verify(&store, DEFAULT_MAX_SKEW).unwrap();
    assert_eq!((verified.damaged, verified.size_records), (1, 15));
    assert_eq!(single_size_records(&store).len(), 15);
    merge(&store, START + HOUR);
    assert_eq!(report(&store, HOUR).merged.unwrap().batches, 15);
}

/// Overwrites the second of the keys that begin with `prefix`.
fn damage_second(store: &MemoryStore, prefix: &[u8], value: &[u8]) {
    let entry = store.range(&Range::prefix(prefix)).unwrap().remove(1);
    put(store, &entry.key, value.to_vec());
}

#[test]
fn report_names_damage_before_and_after_it_is_packed_and_merged() {
    let second_bucket = DamagedRange {
        from: START + MERGED_BUCKET,
        to: START + 2 * MERGED_BUCKET,
    };
    let pack: fn(&MemoryStore) = |store| pack_and_merge(store, START + 35 * MINUTE, START);
    let merge_all: fn(&MemoryStore) = |store| merge(store, START + HOUR);
    let steps = [
        (SIZE_PREFIX, pack),
        (SIZE_PACK_PREFIX, merge_all),
        (SIZE_BUCKET_PREFIX, merge_all),
    ];
    for damaged_step in 0..steps.len() {
        for value in [&[][..], &[7; 20], &[7; 200]] {
            let store = renewals(5, MERGED_BUCKET);
            let assert_is_reported = || {
                let all = report(&store, HOUR);
                assert_eq!((all.summary.rows, all.damaged), (4, Some(second_bucket)));
                for (since, until) in [(START, Some(second_bucket.from)), (second_bucket.to, None)]
                {
                    let part = read_report(&store, since, until, BucketWidth::Fixed(HOUR));
                    assert_eq!(part.unwrap().damaged, None);
                }
            };
            for (step, (prefix, advance)) in steps.iter().enumerate() {
                if step == damaged_step {
                    assert_eq!(report(&store, HOUR).damaged, None);
                    damage_second(&store, prefix, value);
                    assert_is_reported();
                }
                advance(&store);
                if step >= damaged_step {
                    assert_is_reported();
                }
            }
        }
    }
}

#[test]
fn damaged_bucket_stays_incomplete_when_more_rows_are_merged_into_it() {
    let store = renewals(15, MINUTE);
    merge(&store, START + HOUR);
    damage_second(&store, SIZE_BUCKET_PREFIX, b"damaged");
    let late = renewal(START + 16 * MINUTE);
    put(&store, &size_key(ts(late.time)), late.encode());
    merge(&store, START + HOUR);
    let report = report(&store, HOUR);
    assert_eq!(report.merged.unwrap().batches, 11);
    assert_eq!(report.damaged.unwrap().from, START + MERGED_BUCKET);
}

#[test]
fn repeated_and_concurrent_merges_count_each_row_once() {
    // More size records, and more buckets, than one transaction has.
    for (count, interval) in [(5_000, Duration::from_millis(100)), (250, MERGED_BUCKET)] {
        let store = renewals(count, interval);
        let before = report(&store, HOUR);
        let barrier = Barrier::new(3);
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    for _ in 0..6 {
                        barrier.wait();
                        merge(&store, START + 100 * HOUR);
                    }
                });
            }
        });
        assert_eq!(single_size_records(&store), []);
        let after = report(&store, HOUR);
        assert_eq!(
            (after.buckets, after.summary),
            (before.buckets, before.summary)
        );
    }
}

#[test]
fn merge_does_not_read_the_keys_before_the_last_bucket() {
    let store = renewals(60, MINUTE);
    merge(&store, START + 30 * MINUTE);
    // No driver would write a size record this old. It stands in for the deleted keys at the start
    // of the range: the merge must not read that far back, so it leaves this one alone.
    put(&store, &size_key(ts(START)), renewal(START).encode());
    merge(&store, START + 40 * MINUTE);
    let times: Vec<_> = single_size_records(&store)
        .iter()
        .map(|size_record| size_record.time)
        .collect();
    assert_eq!(times[..2], [START, START + 40 * MINUTE]);
}

#[test]
fn range_that_ends_inside_merged_rows_says_what_it_covers() {
    let store = renewals(60, MINUTE);
    merge(&store, START + 35 * MINUTE);
    assert_eq!(single_size_records(&store)[0].time, START + 30 * MINUTE);
    let covered = |since: u32, until: u32| {
        let (since, until) = (START + since * MINUTE, START + until * MINUTE);
        let width = BucketWidth::Fixed(MINUTE);
        let report = read_report(&store, since, Some(until), width).unwrap();
        let minute = |time: ClusterTime| (time - START).as_secs() / 60;
        let merged = report
            .merged
            .map(|merged| (minute(merged.first_time), minute(merged.last_time)));
        (report.summary.rows, merged)
    };
    assert_eq!(covered(10, 20), (10, Some((10, 19))));
    assert_eq!(covered(15, 21), (20, Some((10, 29))));
    assert_eq!(covered(25, 33), (13, Some((20, 29))));
    assert_eq!(covered(31, 33), (2, None));
}

#[test]
fn too_narrow_and_too_many_buckets_are_refused() {
    let store = MemoryStore::new();
    let value = renewal(START).encode();
    let times: Vec<_> = (0..=MAX_BUCKETS)
        .map(|index| START + Duration::from_secs(index))
        .collect();
    for times in times.chunks(4_000) {
        let put = |time: &ClusterTime| Op::Put(size_key(ts(*time)), value.clone().into());
        let transaction = Transaction {
            success: times.iter().map(put).collect(),
            ..Transaction::default()
        };
        store.invoke(transaction).unwrap();
    }
    let read = |by| read_report(&store, ClusterTime::ZERO, None, BucketWidth::Fixed(by));
    assert!(matches!(read(Duration::ZERO), Err(ReportError::TooNarrow)));
    assert!(matches!(
        read(Duration::from_secs(1)),
        Err(ReportError::TooManyBuckets)
    ));
    assert_eq!(
        read(Duration::MAX).unwrap().buckets[0].batches,
        times.len() as u64
    );
}

#[test]
fn invalid_values_are_reported_and_do_not_stop_merging() {
    let store = renewals(30, MINUTE);
    merge(&store, START + 10 * MINUTE);
    // These size records were written without batches. `verify` would report that in the history,
    // so the history is compacted first.
    store.compact(store.revision().unwrap()).unwrap();
    assert_eq!(verify(&store, DEFAULT_MAX_SKEW).unwrap().damage, []);
    let first = stored_buckets(&store).remove(0);
    let later_key = [SIZE_BUCKET_PREFIX, &size_key(ts(START + 10 * MINUTE))[6..]].concat();
    put(&store, &later_key, first.value.to_vec());
    put(
        &store,
        &size_key(ts(START + MINUTE)),
        renewal(START).encode(),
    );
    put(
        &store,
        &size_key(ts(START + 15 * MINUTE)),
        with_checksum(&[4, 0, 0]),
    );
    store.compact(store.revision().unwrap()).unwrap();

    let findings = format!("{:?}", verify(&store, DEFAULT_MAX_SKEW).unwrap().damage);
    for expected in ["the key has another time", "may count twice", "leases"] {
        assert!(findings.contains(expected), "{findings}");
    }
    let read = || SizeReport::read(&store, SizeRequest::between(ClusterTime::ZERO, None));
    assert_eq!(read().unwrap().summary.rows, 30);
    merge(&store, START + HOUR);
    assert_eq!(report(&store, HOUR).summary.rows, 30);
}

#[test]
fn pages_contain_every_row_once() {
    let store = MemoryStore::new();
    // The size records of millisecond 20 are at another position of the page with each limit, or
    // fill it.
    for (physical, logical) in [(10, 0), (20, 0), (20, 1), (20, 2), (30, 0), (40, 0)] {
        let time = HybridTimestamp::new(physical, logical).unwrap();
        put(&store, &size_key(time), renewal(time.time()).encode());
    }
    assert_eq!(store.range(&Range::prefix(SIZE_PREFIX)).unwrap().len(), 6);
    for limit in 1..8 {
        let (mut size_records, mut next) = (Vec::new(), Some(ClusterTime::ZERO));
        while let Some(since) = next {
            let page = sizes::read_page(&store, since, None, limit).unwrap();
            assert!(!page.0.is_empty());
            size_records.extend(page.0);
            next = page.1;
        }
        assert_eq!(size_records, single_size_records(&store), "limit {limit}");
    }
}
