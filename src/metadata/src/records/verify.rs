//! Offline verification of a whole store: values, history, and size records.
//!
//! Nothing is written. After damage, verification continues with the next revision or key.

use std::ops::RangeInclusive;
use std::time::Duration;

use leasehold_format::codec::delta::DeltaFrame;
use leasehold_format::codec::naive_size;
use leasehold_format::codec::record::decode_record;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::time::ClusterTime;
use leasehold_injected_bugs::inject;
use leasehold_metastorage::store::{Entry, Metastorage, Range, Revision, StoreError, WatchEvent};
use serde::Serialize;

use crate::catalog::Catalog;
use crate::catalog::error::UnreadableRecord;
use crate::records::cluster::{RECORD_KEY, read_catalog};
use crate::records::history::HistoryChecker;
use crate::records::keys::{
    BATCH_KEY, DELTA_PREFIX, DONE_KEY, EPOCH_KEY, HEARTBEAT_KEY, REACH_KEY, RecordError,
    SIZE_BUCKET_PREFIX, SIZE_PACK_PREFIX, SIZE_PREFIX, WAITS_KEY, checked, decode_done,
    find_damage, is_batch_key,
};
use crate::records::outages::{self, OUTAGE_PREFIX};
use crate::records::read::{ReadError, StoredState, read};
use crate::records::scenario::SCENARIO_PREFIX;
use crate::records::sizes::{DELTA_FORMAT, SizeRecord, StoredBucket, for_each_entry, pack};

/// Maximum number of findings in a report. Further ones are only counted.
const MAX_LISTED_FINDINGS: usize = 1_000;

/// Result of a verification.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct VerifyReport {
    /// Revision of the store.
    pub revision: Revision,
    /// The history up to this revision is compacted.
    pub compacted: Revision,
    /// Number of batches read.
    pub batches: u64,
    /// Number of the batches read that were stored as deltas.
    pub deltas: u64,
    /// Number of deltas whose leases can't be checked, because an earlier batch is damaged.
    pub unchecked: u64,
    /// Number of size records read.
    pub size_records: u64,
    /// Number of buckets read. A bucket has the sums of the old size records of 10 minutes.
    pub size_buckets: u64,
    /// Whether further size records were not read, because reading ended at a damaged one.
    pub has_unread_size_records: bool,
    /// Number of findings.
    pub damaged: u64,
    /// The first 1,000 findings.
    pub damage: Vec<Finding>,
}

/// A damaged or missing value, or a broken rule.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Finding {
    /// Revision, if known.
    pub revision: Option<Revision>,
    /// Key, if known.
    pub key: Option<String>,
    /// What is wrong.
    pub what: String,
}

/// Reads and checks everything in a store that has no writer. `max_skew` is the minimum time
/// between successive accepted leases of a group. May block.
///
/// # Errors
/// If the store can't be read for another reason than damage, or has a value of a newer release.
/// Only that release can say whether such a store is damaged.
pub fn verify(store: &dyn Metastorage, max_skew: Duration) -> Result<VerifyReport, ReadError> {
    // If the cluster record is damaged, the checks below report that.
    let catalog = read_catalog(store).ok().flatten();
    let listings = catalog.and_then(|catalog| catalog.record().listings);
    let mut verifier = Verifier {
        store,
        rules_hold_from: listings.map_or(0, |listings| listings.last_revision),
        history_checker: HistoryChecker::new(max_skew),
        done_known_from: 0,
        state: None,
        sized: None,
        newer: None,
        report: VerifyReport {
            revision: store.revision()?,
            compacted: store.compacted_revision()?,
            ..VerifyReport::default()
        },
    };
    let compacted_batches = verifier.check_compacted()?;
    verifier.check_history()?;
    verifier.check_latest()?;
    verifier.check_sizes(compacted_batches)?;
    match verifier.newer {
        Some(error) => Err(error.into()),
        None => Ok(verifier.report),
    }
}

struct Verifier<'a> {
    store: &'a dyn Metastorage,
    history_checker: HistoryChecker,
    /// The batches before this revision show the listings of another system. That system has not
    /// waited for the expirations that the import has added, so its leases seem to overlap.
    rules_hold_from: Revision,
    /// For batches before this revision, history compaction may have deleted the Done reports that
    /// allowed their leases to start without the wait for the maximum skew.
    done_known_from: Revision,
    /// The leases after the last batch; `None` if they are unknown because of damage.
    state: Option<StoredState>,
    /// The last batch whose naive size was computed, and that size. A renewal does not change it.
    sized: Option<(LeaseBatch, usize)>,
    /// The error of the first value that a newer release has written.
    newer: Option<RecordError>,
    report: VerifyReport,
}

/// A valid batch.
struct CheckedBatch {
    entry: Entry,
    batch: LeaseBatch,
}

impl Verifier<'_> {
    /// Checks the values that were written in compacted revisions but are still stored. Returns the
    /// valid batches among them.
    fn check_compacted(&mut self) -> Result<Vec<CheckedBatch>, StoreError> {
        let revision = self.report.revision;
        let compacted = self.report.compacted;
        let first = (compacted < revision).then(|| compacted.saturating_add(1));
        self.done_known_from = match self.store.get(DONE_KEY, first) {
            Ok(done) => done.map_or(0, |entry| entry.mod_revision),
            // `check_values` below reads the key again, and reports the error.
            Err(_) => compacted.saturating_add(1),
        };
        self.check_values(first, 0..=compacted, None)
    }

    /// Reads cluster record, epoch, heartbeat, snapshot and deltas as they were at a revision.
    /// Checks those that were written in the range `written`, and returns the valid batches among
    /// them. `damaged` is the revision of unreadable values, if known.
    fn check_values(
        &mut self,
        at: Option<Revision>,
        written: RangeInclusive<Revision>,
        damaged: Option<Revision>,
    ) -> Result<Vec<CheckedBatch>, StoreError> {
        let mut batches = Vec::new();
        for key in [
            RECORD_KEY,
            EPOCH_KEY,
            HEARTBEAT_KEY,
            REACH_KEY,
            DONE_KEY,
            WAITS_KEY,
            BATCH_KEY,
            DELTA_PREFIX,
            OUTAGE_PREFIX,
            SCENARIO_PREFIX,
        ] {
            let entries = if key.ends_with(b"/") {
                self.store.range(&Range {
                    at,
                    ..Range::prefix(key)
                })
            } else {
                let entry = self.store.get(key, at);
                entry.map(|entry| entry.into_iter().collect())
            };
            match entries {
                Ok(entries) => {
                    let entries = entries.iter();
                    for entry in entries.filter(|entry| written.contains(&entry.mod_revision)) {
                        batches.extend(self.check_value(entry));
                    }
                }
                Err(StoreError::Damaged(what)) => {
                    self.add_damage(damaged, Some(key), what.message().to_owned());
                    if is_batch_key(key) {
                        self.state = None;
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(batches)
    }

    /// Checks all revisions that are not compacted.
    fn check_history(&mut self) -> Result<(), StoreError> {
        let last = self.report.revision;
        let mut next = self.report.compacted.saturating_add(1);
        let mut watch = self.store.watch(b"", next)?;
        while next <= last {
            match watch.next(Duration::ZERO) {
                Ok(None) => break,
                Ok(Some(event)) => {
                    self.check_no_revision_missing(next, event.revision);
                    next = event.revision.saturating_add(1);
                    self.check_event(&event);
                }
                Err(StoreError::Damaged(what)) => {
                    // Other values of this revision may be readable.
                    let findings = self.report.damaged;
                    self.check_values(Some(next), next..=next, Some(next))?;
                    if self.report.damaged == findings {
                        self.add_finding(Some(next), None, what.message().to_owned());
                    }
                    next = next.saturating_add(1);
                    watch = self.store.watch(b"", next)?;
                }
                Err(error) => return Err(error),
            }
        }
        self.check_no_revision_missing(next, last.saturating_add(1));
        Ok(())
    }

    /// Checks that no revision is missing from `from` until before `to`. In a shared store, the
    /// missing ones are those of other users.
    fn check_no_revision_missing(&mut self, from: Revision, to: Revision) {
        if from < to && !self.store.is_shared() {
            let what = format!("the changes of revisions {from} to {} are missing", to - 1);
            self.add_finding(Some(from), None, what);
        }
    }

    /// Checks the changes of one revision, and that a batch and its size record were written
    /// together.
    fn check_event(&mut self, event: &WatchEvent) {
        let revision = Some(event.revision);
        let mut size_record = None;
        let mut batch = None;
        let entries = event
            .changes
            .iter()
            .filter_map(|change| change.entry.as_ref());
        // `lease/done` is read first, because its reports allow the batch of the same revision to
        // replace leases early.
        let (done, others): (Vec<_>, Vec<_>) = entries.partition(|entry| *entry.key == *DONE_KEY);
        for entry in done.into_iter().chain(others) {
            if entry.key.starts_with(SIZE_PREFIX) {
                size_record = size_record.or(Some(entry));
            }
            if entry.mod_revision != event.revision {
                let what = format!(
                    "the value of this revision is missing; the last one before has revision {}",
                    entry.mod_revision
                );
                self.add_finding(revision, Some(&entry.key), what);
                continue;
            }
            let checked = self.check_value(entry);
            if is_batch_key(&entry.key) {
                batch = Some((entry, checked));
            }
        }
        match (size_record, batch) {
            (None, Some((batch, _))) => self.add_missing_size_record(batch),
            (Some(size_record), None) => {
                let what = "the size record has no batch".to_owned();
                self.add_finding(revision, Some(&size_record.key), what);
            }
            (Some(size_record), Some((_, Some(checked)))) => {
                self.check_batch_size(&checked, size_record);
            }
            _ => {}
        }
    }

    /// Checks a value, and a batch against the previous ones. Returns a valid batch.
    fn check_value(&mut self, entry: &Entry) -> Option<CheckedBatch> {
        let key = &*entry.key;
        let revision = Some(entry.mod_revision);
        if !is_batch_key(key) {
            if key.starts_with(OUTAGE_PREFIX)
                && let Err(error) = outages::check(entry)
            {
                self.add_error(entry, &error);
            }
            if key.starts_with(SCENARIO_PREFIX)
                && let Err(error) = checked("scenario", entry)
            {
                self.add_error(entry, &error);
            }
            if key == RECORD_KEY
                && let Err(error) = Catalog::decode(entry.value.clone())
            {
                let error = match error {
                    UnreadableRecord::Damaged => {
                        let reason = "its checksum is missing or wrong";
                        RecordError::invalid("cluster record", entry.mod_revision, reason)
                    }
                    newer => newer.into(),
                };
                self.add_error(entry, &error);
            }
            if let Some(error) = find_damage(entry) {
                self.add_error(entry, &error);
            }
            if key == DONE_KEY {
                inject!(VerifyIgnoresDone, return None);
                self.history_checker
                    .record_done(decode_done(entry).unwrap_or_default());
            }
            return None;
        }
        self.report.batches += 1;
        match self.decode_batch(entry) {
            Ok(state) => self.state = state,
            Err(error) => {
                // The leases are unknown until the next snapshot.
                self.state = None;
                self.add_error(entry, &error);
            }
        }
        let batch = self.state.as_ref()?.delta_log.batch().clone();
        let is_done_known = entry.mod_revision >= self.done_known_from;
        if entry.mod_revision >= self.rules_hold_from {
            for violation in self.history_checker.check(&batch, is_done_known) {
                self.add_finding(revision, Some(key), violation);
            }
        }
        Some(CheckedBatch {
            entry: entry.clone(),
            batch,
        })
    }

    /// Decodes a snapshot or delta. Returns `None` for a delta that can't be applied because an
    /// earlier batch is damaged.
    fn decode_batch(&mut self, entry: &Entry) -> Result<Option<StoredState>, RecordError> {
        if *entry.key == *BATCH_KEY {
            return StoredState::from_snapshot(entry).map(Some);
        }
        self.report.deltas += 1;
        let Some(mut state) = self.state.take() else {
            self.report.unchecked += 1;
            DeltaFrame::read(&entry.value)
                .map_err(|error| RecordError::invalid("delta", entry.mod_revision, error))?;
            return Ok(None);
        };
        state.apply_delta(entry)?;
        Ok(Some(state))
    }

    /// Compares a valid size record with its batch.
    fn check_batch_size(&mut self, checked: &CheckedBatch, size_record: &Entry) {
        let Ok(decoded) = SizeRecord::from_entry(size_record) else {
            return;
        };
        let batch = &checked.batch;
        let record = &checked.entry.value;
        let format = match decode_record(record) {
            Ok(record) => record.format.name(),
            Err(_) => DELTA_FORMAT,
        };
        self.sized
            .take_if(|(sized, _)| !sized.shares_rows_with(batch));
        let (_, naive_bytes) = self
            .sized
            .get_or_insert_with(|| (batch.clone(), naive_size(batch)));
        let fields = [
            (
                "leases",
                decoded.leases.to_string(),
                batch.len().to_string(),
            ),
            (
                "record_bytes",
                decoded.record_bytes.to_string(),
                record.len().to_string(),
            ),
            (
                "naive_bytes",
                decoded.naive_bytes.to_string(),
                naive_bytes.to_string(),
            ),
            ("format", decoded.format, format.to_owned()),
        ];
        for (field, recorded, actual) in fields {
            if recorded != actual {
                let what =
                    format!("the size record has {field} = {recorded}, but the batch has {actual}");
                self.add_finding(
                    Some(checked.entry.mod_revision),
                    Some(&size_record.key),
                    what,
                );
            }
        }
    }

    /// Checks that the current leases can be read.
    fn check_latest(&mut self) -> Result<(), StoreError> {
        match read(self.store, None) {
            Ok(_) => {}
            Err(ReadError::Store(StoreError::Damaged(what))) => {
                self.add_damage(None, None, what.message().to_owned());
            }
            Err(ReadError::Store(error)) => return Err(error),
            Err(ReadError::Record(error)) if error.is_newer() => {
                self.newer.get_or_insert(error);
            }
            Err(error) => self.add_finding(None, None, error.to_string()),
        }
        Ok(())
    }

    /// Checks all size records, most of which are older than the history, and the buckets of merged
    /// ones.
    fn check_sizes(&mut self, mut batches: Vec<CheckedBatch>) -> Result<(), StoreError> {
        let mut merged_until = None;
        self.check_each(SIZE_BUCKET_PREFIX, |verifier, entry| {
            verifier.report.size_buckets += 1;
            match StoredBucket::from_entry(entry) {
                Ok(bucket) => merged_until = merged_until.max(Some(bucket.sums.last_time())),
                Err(error) => verifier.add_error(entry, &error),
            }
        })?;
        let mut last_revision = 0;
        let mut first_revision = None;
        let mut check_next_size_record = |verifier: &mut Self, entry: &Entry| {
            verifier.report.size_records += 1;
            verifier.check_size_record(entry, last_revision, merged_until);
            last_revision = entry.mod_revision;
            first_revision = first_revision.or(Some(last_revision));
            let is_same = |batch: &CheckedBatch| batch.entry.mod_revision == last_revision;
            if let Some(position) = batches.iter().position(is_same) {
                let batch = batches.remove(position);
                verifier.check_batch_size(&batch, entry);
            }
        };
        self.check_each(SIZE_PACK_PREFIX, |verifier, entry| {
            match pack::unpack(entry) {
                Ok(entries) => {
                    for unpacked in &entries {
                        check_next_size_record(verifier, unpacked);
                    }
                }
                Err(error) => verifier.add_error(entry, &error),
            }
        })?;
        self.check_each(SIZE_PREFIX, check_next_size_record)?;
        if self.report.has_unread_size_records {
            return Ok(());
        }
        // A batch without a size record is a finding only if an older size record still exists, or
        // if none was ever merged. Otherwise its size record may have been merged or deleted.
        for batch in batches {
            let revision = batch.entry.mod_revision;
            if first_revision.map_or(merged_until.is_none(), |first| first < revision) {
                self.add_missing_size_record(&batch.entry);
            }
        }
        Ok(())
    }

    /// Checks the size records, the packs or the buckets, up to the first damaged page.
    fn check_each(
        &mut self,
        prefix: &[u8],
        mut check: impl FnMut(&mut Self, &Entry),
    ) -> Result<(), StoreError> {
        let result = for_each_entry(self.store, Range::prefix(prefix), |entry| {
            check(self, entry);
            Ok(())
        });
        let Err(StoreError::Damaged(what)) = result else {
            return result;
        };
        self.add_finding(None, Some(prefix), what.message().to_owned());
        self.report.has_unread_size_records = true;
        Ok(())
    }

    fn check_size_record(
        &mut self,
        entry: &Entry,
        last_revision: Revision,
        merged_until: Option<ClusterTime>,
    ) {
        let decoded = match SizeRecord::from_entry(entry) {
            Ok(decoded) => decoded,
            Err(error) => return self.add_error(entry, &error),
        };
        if Some(decoded.time) < merged_until {
            let what = "the size record is older than merged ones, so it may count twice";
            self.add_invalid(entry, what.to_owned());
        }
        if entry.mod_revision <= last_revision {
            let what = format!(
                "the size record has a later time than that of revision {last_revision}, but not a later \
                 revision"
            );
            self.add_invalid(entry, what);
        }
    }

    /// Adds the error of a value that can't be decoded.
    fn add_error(&mut self, entry: &Entry, error: &RecordError) {
        if error.is_newer() {
            self.newer.get_or_insert_with(|| error.clone());
        } else {
            self.add_invalid(entry, error.to_string());
        }
    }

    fn add_invalid(&mut self, entry: &Entry, what: String) {
        self.add_finding(Some(entry.mod_revision), Some(&entry.key), what);
    }

    fn add_missing_size_record(&mut self, batch: &Entry) {
        let what = "the batch has no size record".to_owned();
        self.add_finding(Some(batch.mod_revision), Some(&batch.key), what);
    }

    /// Adds damage that the store has reported, unless the same message is listed already. One
    /// damaged row of the store makes later revisions unreadable too.
    fn add_damage(&mut self, revision: Option<Revision>, key: Option<&[u8]>, what: String) {
        if self.report.damage.iter().all(|known| known.what != what) {
            self.add_finding(revision, key, what);
        }
    }

    /// Adds a finding, or completes a known one that lacks its revision.
    fn add_finding(&mut self, revision: Option<Revision>, key: Option<&[u8]>, what: String) {
        let key = key.map(|key| key.escape_ascii().to_string());
        let is_same = |known: &&mut Finding| {
            known.what == what && (known.revision.is_none() || revision.is_none())
        };
        if let Some(known) = self.report.damage.iter_mut().find(is_same) {
            known.revision = known.revision.or(revision);
            known.key = known.key.take().or(key);
            return;
        }
        self.report.damaged += 1;
        if self.report.damage.len() < MAX_LISTED_FINDINGS {
            self.report.damage.push(Finding {
                revision,
                key,
                what,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::codec::record::encode_record;
    use leasehold_format::codec::{Format, encode, naive_size};
    use leasehold_format::model::hlc::HybridTimestamp;
    use leasehold_format::model::time::DEFAULT_MAX_SKEW;
    use leasehold_metastorage::memory::MemoryStore;
    use leasehold_metastorage::store::{Op, Transaction};

    use super::*;
    use crate::records::keys::size_key;
    use crate::records::request::{RecordKind, WriteCause};

    const FORMAT: Format = Format::CompactV2;

    /// An empty batch, encoded as a snapshot.
    fn record() -> Vec<u8> {
        let payload = encode(FORMAT, &LeaseBatch::default()).unwrap();
        encode_record(FORMAT, &payload).unwrap()
    }

    fn size_record(time: u64) -> SizeRecord {
        let time = HybridTimestamp::new(time, 0).unwrap();
        let naive_bytes = naive_size(&LeaseBatch::default()) as u64;
        let kind = (RecordKind::Full, FORMAT);
        SizeRecord::new(
            time,
            WriteCause::default(),
            kind,
            0,
            record().len() as u64,
            naive_bytes,
        )
    }

    fn put_size_record(size_record: &SizeRecord) -> Op {
        let time = HybridTimestamp::from_time(size_record.time);
        Op::Put(size_key(time), size_record.encode().into())
    }

    fn put_batch(record: &[u8]) -> Op {
        Op::Put(BATCH_KEY.into(), record.into())
    }

    fn commit(store: &MemoryStore, operations: Vec<Op>) {
        let transaction = Transaction {
            success: operations,
            ..Transaction::default()
        };
        store.invoke(transaction).unwrap();
    }

    /// Batches with size records at revisions and times 1 to 10.
    fn ten_batches() -> MemoryStore {
        let store = MemoryStore::new();
        for time in 1..=10 {
            commit(
                &store,
                vec![put_batch(&record()), put_size_record(&size_record(time))],
            );
        }
        store
    }

    fn findings(store: &MemoryStore) -> Vec<(Option<Revision>, String)> {
        let report = verify(store, DEFAULT_MAX_SKEW).unwrap();
        assert_eq!(report.damaged, report.damage.len() as u64);
        let findings = report.damage.into_iter();
        findings
            .map(|finding| (finding.revision, finding.what))
            .collect()
    }

    #[test]
    fn valid_store_has_no_findings() {
        assert_eq!(findings(&MemoryStore::new()), []);
        let store = ten_batches();
        for (compacted, batches) in [(0, 10), (7, 3), (10, 1)] {
            store.compact(compacted).unwrap();
            let report = verify(&store, DEFAULT_MAX_SKEW).unwrap();
            assert_eq!((report.batches, report.size_records), (batches, 10));
            assert_eq!(report.damage, []);
        }
    }

    #[test]
    fn verification_goes_on_after_damaged_batch() {
        let store = ten_batches();
        let mut damaged = record();
        *damaged.last_mut().unwrap() ^= 1;
        commit(
            &store,
            vec![put_batch(&damaged), put_size_record(&size_record(11))],
        );
        commit(&store, vec![put_batch(&record())]);
        let findings = findings(&store);
        assert_eq!(findings.len(), 2);
        assert_eq!(findings[0].0, Some(11));
        assert!(findings[0].1.contains("checksum"), "{findings:?}");
        assert_eq!(
            findings[1],
            (Some(12), "the batch has no size record".to_owned())
        );
    }

    #[test]
    fn wrong_size_records_are_found() {
        let store = ten_batches();
        let mut wrong = size_record(11);
        wrong.leases = 3;
        commit(&store, vec![put_batch(&record()), put_size_record(&wrong)]);
        commit(&store, vec![put_size_record(&size_record(20))]);
        let time = HybridTimestamp::new(13, 0).unwrap();
        let invalid = Op::Put(size_key(time), (*b"{").into());
        commit(&store, vec![invalid]);
        commit(
            &store,
            vec![put_batch(&record()), put_size_record(&size_record(15))],
        );
        let findings = findings(&store);
        let expected = [
            (11, "the size record has leases = 3, but the batch has 0"),
            (12, "the size record has no batch"),
            (13, "the size record has no batch"),
            (13, "size record of revision 13:"),
            (
                12,
                "the size record has a later time than that of revision 14",
            ),
        ];
        assert_eq!(findings.len(), expected.len(), "{findings:?}");
        for ((revision, what), expected) in findings.iter().zip(expected) {
            assert_eq!(*revision, Some(expected.0), "{what}");
            assert!(what.starts_with(expected.1), "{what}");
        }
    }

    #[test]
    fn compacted_batch_without_size_record_is_found() {
        let store = ten_batches();
        commit(&store, vec![put_batch(&record())]);
        store.compact(11).unwrap();
        let expected = (Some(11), "the batch has no size record".to_owned());
        assert_eq!(findings(&store), [expected]);
    }
}
