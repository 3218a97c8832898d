//! Estimates how many bytes a cluster without failures writes and keeps, at any time from now on.
//! The storage forecast is built on it, and `compare` and `run` use it for their estimates.
//!
//! It multiplies the number of writes of each kind by the size of their encoding.
//! `tests/cli/stored_bytes.rs` compares the result with what `leasehold run` stores.
//!
//! Size records also cause writes when they get old. When their batches are deleted, the size
//! records of each 10 minutes are rewritten as one value, a *pack*. Later, the pack is replaced by
//! a *bucket*, which has only their sums.

use std::time::Duration;

use leasehold_format::codec::{Format, naive_size};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_metadata::records::cluster::RECORD_KEY;
use leasehold_metadata::records::renewals::renewal_delta_bytes;
use leasehold_metadata::records::request::{RecordKind, WriteCause};
use leasehold_metadata::records::sizes::{ComparedFormats, MERGED_BUCKET, UnstoredLog};
use leasehold_metadata::records::{HEARTBEAT_BYTES, SizeRecord};
use leasehold_scenario::Scenario;

use crate::plan::batch_sizes::BatchSizes;
use crate::plan::rules::ForecastRules;
use crate::plan::writes::{DAY_SECONDS, WriteRates};

/// A cluster writes more bytes per second as its batches grow. To get the total for a period, the
/// period is divided into this many steps, and the bytes are computed separately for each step.
const STEPS: u32 = 200;

/// Old size records are combined into one stored value (a *pack*) for each 10 minutes, and each
/// pack is later replaced by its sums (a *bucket*). This is the number of packs per day, and so
/// also of buckets.
const PACKS_PER_DAY: f64 = DAY_SECONDS * 1e3 / MERGED_BUCKET.as_millis() as f64;

/// The typical bytes in which size records keep the times of the commits of 10 minutes.
const COMMIT_TIMES_BYTES: f64 = 165.0;

/// The typical bytes for the time and the revision of one size record in a *pack*, the stored value
/// that combines the old size records of 10 minutes.
const PACKED_SIZE_RECORD_BYTES: f64 = 5.0;

/// The typical fixed bytes of a *pack*, the stored value that combines the old size records of 10
/// minutes: its key, its header, three complete size records and the times of commits. The estimate
/// assumes that all other size records repeat the preceding one, so that the pack stores only their
/// time and revision.
const PACK_BYTES: f64 = 110.0 + COMMIT_TIMES_BYTES;

/// The typical bytes of a *bucket* with its key. A bucket is the stored value that keeps only the
/// sums and peaks of the size records of 10 minutes, and the times of their commits.
const BUCKET_BYTES: f64 = 270.0 + COMMIT_TIMES_BYTES;

/// The bytes that a cluster writes to its store during a period, split into the leases and
/// everything else.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Written {
    /// The bytes of the encoded snapshots and deltas, without their keys.
    pub records: f64,
    /// The bytes of everything else: the size records, the heartbeats, the cluster record, and the
    /// keys under which the batches are stored. This is 0 for Ignite, because it is not known what
    /// Ignite stores besides its batches.
    pub bookkeeping: f64,
}

impl Written {
    /// Estimates the bytes that a cluster with these leases writes in the next 24 hours, if it gets
    /// no new tables and its store keeps up with the renewals. Returns `None` if the format can't
    /// store the leases.
    pub fn in_next_day(
        scenario: &Scenario,
        leases: &LeaseBatch,
        storage: StorageFormat,
    ) -> Option<Self> {
        Self::within(
            Duration::from_secs_f64(DAY_SECONDS),
            scenario,
            leases,
            storage,
        )
    }

    /// Estimates the bytes that a cluster with these leases writes from now until `period` has
    /// passed, if it gets no new tables and its store keeps up with the renewals. Returns `None` if
    /// the format can't store the leases.
    pub fn within(
        period: Duration,
        scenario: &Scenario,
        leases: &LeaseBatch,
        storage: StorageFormat,
    ) -> Option<Self> {
        let sizes = BatchSizes::of(leases, storage.format)?;
        let rates = WriteRates::of_timings(scenario);
        let volume = Volume::new(scenario, leases, storage, &sizes, rates)?;
        Some(volume.written(0.0, period.as_secs_f64()))
    }

    /// All bytes that are written, for leases and for bookkeeping. `leasehold sizes` calls this
    /// figure "stored".
    pub fn total(self) -> f64 {
        self.records + self.bookkeeping
    }
}

/// The assumptions about new tables or zones: how many the cluster gets, and how many leases and
/// bytes each one adds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Growth {
    /// A number of tables that are assumed to be added all at once, today. It is 0 except while
    /// the forecast tries different values to find out how many tables fit within a limit.
    pub tables_at_once: f64,
    pub tables_per_day: f64,
    /// The mean number of leases of the present tables, which each new table is assumed to have
    /// too.
    pub leases_per_table: f64,
    /// The bytes that the leases of one new table take in a delta.
    pub delta_bytes_per_table: f64,
    /// The size of the cluster record, which is written again in full for each new table.
    pub cluster_record: ClusterRecordSize,
}

/// The size of the cluster record with its key, in bytes. The cluster record contains a list of its
/// recent versions, so it grows with each change until that list has its maximum length.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClusterRecordSize {
    now: f64,
    per_version: f64,
    max: f64,
}

impl ClusterRecordSize {
    pub(super) fn of(catalog: &Catalog) -> Self {
        let size = |catalog: &Catalog| (RECORD_KEY.len() + catalog.encoded().len()) as f64;
        let mut record = catalog.record().clone();
        let versions = record.limits.record_versions;
        let missing_versions = versions.saturating_sub(record.history.len());
        for _ in 0..versions {
            // Each entry in the cluster record's list of versions contains the id of the command
            // that made the version. Real ids are random 64-bit numbers, so `u64::MAX / 2` has a
            // typical number of digits.
            record.add_version(u64::MAX / 2, catalog.encoded());
        }
        let now = size(catalog);
        let max = size(&catalog.with_record(record));
        Self {
            now,
            per_version: (max - now).max(0.0) / missing_versions.max(1) as f64,
            max,
        }
    }

    fn after(self, versions: f64) -> f64 {
        (self.now + versions * self.per_version).min(self.max)
    }
}

/// Computes how many bytes a cluster writes and keeps with one format and layout. In its methods,
/// times are seconds from now, and sizes are bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Volume<'a> {
    scenario: &'a Scenario,
    storage: StorageFormat,
    sizes: &'a BatchSizes,
    rates: WriteRates,
    leases: f64,
    /// The size of a delta that renews the leases and changes nothing else. 0 if only snapshots
    /// are stored.
    delta_bytes: f64,
    /// The bytes that the transaction of a batch writes besides the encoded batch: the keys, the
    /// size record and the heartbeat. 0 for Ignite.
    pub transaction_bytes: f64,
    /// The length of one encoded size record, without its key.
    size_record_bytes: f64,
    pub growth: Growth,
}

impl<'a> Volume<'a> {
    /// Creates the estimate for a cluster that gets no new tables. To account for new tables, set
    /// the field `growth` afterwards. Returns `None` if the layout has deltas, but no delta can be
    /// encoded for these leases.
    pub(super) fn new(
        scenario: &'a Scenario,
        leases: &LeaseBatch,
        storage: StorageFormat,
        sizes: &'a BatchSizes,
        rates: WriteRates,
    ) -> Option<Self> {
        let mut volume = Self {
            scenario,
            storage,
            sizes,
            rates,
            leases: leases.len() as f64,
            delta_bytes: 0.0,
            transaction_bytes: 0.0,
            size_record_bytes: 0.0,
            growth: Growth::default(),
        };
        let mut kind = RecordKind::Full;
        if volume.has_deltas() {
            kind = RecordKind::Delta;
            volume.delta_bytes = renewal_delta_bytes(leases)? as f64;
        }
        if volume.has_bookkeeping() {
            let size_record =
                typical_size_record(leases, kind, storage.format, volume.renewal_bytes());
            volume.transaction_bytes = size_record.bookkeeping_bytes as f64;
            volume.size_record_bytes = size_record.encode().len() as f64;
        }
        Some(volume)
    }

    fn has_deltas(&self) -> bool {
        self.storage.snapshot_every > 1
    }

    fn has_bookkeeping(&self) -> bool {
        ForecastRules::of(self.scenario.model).stores_size_records
    }

    /// The mean size of the delta or whole batch that a renewal stores in the next 24 hours. In
    /// `compact`, new leases take fewer bytes for only a few seconds.
    pub(super) fn renewal_bytes(&self) -> f64 {
        if self.has_deltas() {
            return self.delta_bytes;
        }
        let times = (0..STEPS).map(|step| (f64::from(step) + 0.5) / f64::from(STEPS) * DAY_SECONDS);
        times.map(|time| self.snapshot_bytes(time)).sum::<f64>() / f64::from(STEPS)
    }

    /// How many tables the cluster has `time` seconds from now, in addition to its present ones.
    pub(super) fn added_tables(&self, time: f64) -> f64 {
        self.growth.tables_at_once + (self.growth.tables_per_day * time / DAY_SECONDS).floor()
    }

    pub(super) fn leases(&self, time: f64) -> f64 {
        self.leases + self.added_tables(time) * self.growth.leases_per_table
    }

    pub(super) fn snapshot_bytes(&self, time: f64) -> f64 {
        self.sizes.snapshot_bytes(time, self.added_tables(time))
    }

    /// The bytes that are written between `from` and `until`, which are seconds from now.
    pub(super) fn written(&self, from: f64, until: f64) -> Written {
        let step = (until - from) / f64::from(STEPS);
        let mut written = Written::default();
        for index in 0..STEPS {
            let time = from + (f64::from(index) + 0.5) * step;
            written.records += self.records_per_day(time) * step / DAY_SECONDS;
            written.bookkeeping += self.bookkeeping_per_day(time) * step / DAY_SECONDS;
        }
        written
    }

    /// The bytes that the store needs to keep every revision of the `period` seconds before `time`:
    /// all writes in that period, and the snapshot that precedes them. `time` is in seconds from
    /// now.
    pub(super) fn history_bytes(&self, time: f64, period: f64) -> f64 {
        let from = (time - period).max(0.0);
        self.written(from, time).total() + self.snapshot_bytes(from)
    }

    /// The size of the store `time` seconds from now, assuming that a history compaction is just
    /// about to run, so that the store is at its largest. It counts the revisions that have not
    /// been deleted yet, and the packs and buckets that hold the size records of deleted batches.
    pub(super) fn held_bytes(&self, time: f64) -> f64 {
        let cleanup_interval = self.scenario.limits.cleanup_interval.millis() as f64 / 1e3;
        let history = self.history_bytes(time, self.retain() + cleanup_interval);
        if !self.has_bookkeeping() {
            return history;
        }
        let packed = (time.min(self.retain_sizes()) - self.retain()).max(0.0);
        let merged = (time - self.retain_sizes()).max(0.0);
        let sizes = packed * self.pack_bytes_per_day() + merged * PACKS_PER_DAY * BUCKET_BYTES;
        history + sizes / DAY_SECONDS
    }

    fn retain(&self) -> f64 {
        self.scenario.store.retain.as_secs_f64()
    }

    fn retain_sizes(&self) -> f64 {
        let retain_sizes = self.scenario.store.retain_sizes.as_secs_f64();
        retain_sizes.max(self.retain())
    }

    fn records_per_day(&self, time: f64) -> f64 {
        let snapshot_bytes = self.snapshot_bytes(time);
        if !self.has_deltas() {
            return self.rates.batches * snapshot_bytes;
        }
        // Each new lease appears in two deltas: once when it is granted, and again when it is
        // stored as accepted.
        let changed_tables = 2.0 * self.growth.tables_per_day;
        // The driver writes a snapshot after `snapshot_every` deltas, or when the deltas since the
        // last snapshot have changed more leases than the batch has. `by_number` and `by_changes`
        // are the snapshots per day that each of these two rules causes.
        let by_number = self.rates.distinct_batches / f64::from(self.storage.snapshot_every);
        let by_changes = changed_tables * self.growth.leases_per_table / self.leases(time).max(1.0);
        let snapshots = by_number.max(by_changes).min(self.rates.batches);
        snapshots * snapshot_bytes
            + (self.rates.batches - snapshots) * self.delta_bytes
            + changed_tables * self.growth.delta_bytes_per_table
    }

    fn bookkeeping_per_day(&self, time: f64) -> f64 {
        if !self.has_bookkeeping() {
            return 0.0;
        }
        let rates = self.rates;
        let versions = rates.cluster_records * time / DAY_SECONDS;
        let mut bytes = rates.batches * self.transaction_bytes
            + PACKS_PER_DAY * COMMIT_TIMES_BYTES
            + rates.heartbeats * HEARTBEAT_BYTES as f64
            + rates.cluster_records * self.growth.cluster_record.after(versions);
        if time > self.retain() {
            bytes += self.pack_bytes_per_day();
        }
        if time > self.retain_sizes() {
            bytes += PACKS_PER_DAY * BUCKET_BYTES;
        }
        bytes
    }

    /// The bytes that the size records of one day take once they are old, and have been combined
    /// into one stored value (a *pack*) for each 10 minutes. A pack stores the time and the
    /// revision of every size record. It stores the rest of a size record only if that rest differs
    /// from the preceding size record's.
    fn pack_bytes_per_day(&self) -> f64 {
        PACKS_PER_DAY * PACK_BYTES
            + self.rates.batches * PACKED_SIZE_RECORD_BYTES
            + self.rates.distinct_batches * self.size_record_bytes
    }
}

/// Builds a size record like the one that is stored with a renewal, so that its own size can be
/// measured.
fn typical_size_record(
    leases: &LeaseBatch,
    kind: RecordKind,
    format: Format,
    record_bytes: f64,
) -> SizeRecord {
    let cause = WriteCause {
        renewal: true,
        ..WriteCause::default()
    };
    let naive_bytes = naive_size(leases) as u64;
    let mut size_record = SizeRecord::new(
        HybridTimestamp::MIN,
        cause,
        (kind, format),
        leases.len(),
        record_bytes as u64,
        naive_bytes,
    );
    // A size record also says how large the batch would be in other formats. Rough guesses are
    // enough here, because only their number of digits affects the length of the size record.
    let mut formats = ComparedFormats::default();
    formats[Format::Compact].bytes = Some(naive_bytes / 25);
    formats[Format::Columnar].bytes = Some(naive_bytes / 500);
    size_record.set_formats(formats);
    if kind == RecordKind::Full {
        // The size record of a whole batch also says what its delta would take. Any renewal will
        // do for that.
        let none = LeaseBatch::default();
        let log = UnstoredLog::new(&none, 1).after(&none, 2, u32::MAX);
        size_record.set_delta_position(log.position());
    }
    size_record
}
