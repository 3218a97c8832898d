//! `Volume`: an estimate of all keys and values that a cluster without failures writes, at any time
//! from now on.
//!
//! It multiplies the numbers of writes with the sizes of their encodings.
//! `tests/cli/stored_bytes.rs` compares the result with what `leasehold run` stores.

use std::time::Duration;

use leasehold_format::codec::{Format, naive_size};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_metadata::records::cluster::RECORD_KEY;
use leasehold_metadata::records::request::{RecordKind, WriteCause};
use leasehold_metadata::records::sizes::{ComparedFormats, MERGED_BUCKET};
use leasehold_metadata::records::{HEARTBEAT_BYTES, SizeRecord};
use leasehold_scenario::Scenario;

use crate::plan::batch_sizes::{BatchSizes, renewal_delta_bytes};
use crate::plan::rules::ForecastRules;
use crate::plan::writes::{DAY_SECONDS, WriteRates};

/// Number of times at which the rate of writing is computed, to add it up for a period.
const STEPS: u32 = 200;

/// Number of packs of size records in a day, and later of the buckets that they are merged into.
const PACKS_PER_DAY: f64 = DAY_SECONDS * 1e3 / MERGED_BUCKET.as_millis() as f64;

/// Typical size of the time and the revision of a size record in a pack, bytes.
const PACKED_ROW_BYTES: f64 = 5.0;

/// Typical size of the rest of a pack, bytes: its key, its header, and the values of the three size
/// records that differ from the one before.
const PACK_BYTES: f64 = 110.0;

/// Typical size of a bucket with its key, bytes.
const BUCKET_BYTES: f64 = 150.0;

/// The bytes that are written in some time.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Written {
    /// Snapshots and deltas.
    pub records: f64,
    /// Their keys, size records, heartbeats and the cluster record. 0 for Ignite, whose other data
    /// is not known.
    pub bookkeeping: f64,
}

impl Written {
    /// What a cluster with these leases writes in the next 24 hours, if it does not grow and its
    /// store keeps up with the renewals. `None` if the format can't store the leases.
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

    /// What a cluster with these leases writes from now until `period` has passed, with the
    /// assumptions of [`in_next_day`](Self::in_next_day). `None` if the format can't store the
    /// leases.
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

    /// All bytes, which `leasehold sizes` calls stored.
    pub fn total(self) -> f64 {
        self.records + self.bookkeeping
    }
}

/// How a cluster gets more tables or zones.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Growth {
    /// Number of further tables that it has from the start.
    pub tables_at_once: f64,
    /// Number of tables that are created in a day.
    pub tables_per_day: f64,
    /// Mean number of leases of a table.
    pub leases_per_table: f64,
    /// Size of the leases of a new table in a delta, bytes.
    pub delta_bytes_per_table: f64,
    /// The cluster record, which is written whole for each new table.
    pub cluster_record: ClusterRecordSize,
}

/// The size of the cluster record with its key, bytes. It grows with its list of versions, until
/// that list is full.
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
            // The ids of commands are random, so they have about as many digits as this one.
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

/// The writes of a cluster in one format and layout. Times are seconds from now, and sizes are
/// bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Volume<'a> {
    scenario: &'a Scenario,
    storage: StorageFormat,
    sizes: &'a BatchSizes,
    rates: WriteRates,
    leases: f64,
    /// The size of a delta that only renews.
    delta_bytes: f64,
    /// The size of the other keys and values in the transaction of a batch. 0 if the model has
    /// none.
    pub transaction_bytes: f64,
    /// The size of the value of a size record.
    size_record_bytes: f64,
    pub growth: Growth,
}

impl<'a> Volume<'a> {
    /// The writes of a cluster that does not grow. `None` if the leases can't be stored as deltas.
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
            let row = size_record(leases, kind, storage.format, volume.renewal_bytes());
            volume.transaction_bytes = row.bookkeeping_bytes as f64;
            volume.size_record_bytes = row.encode().len() as f64;
        }
        Some(volume)
    }

    fn has_deltas(&self) -> bool {
        self.storage.snapshot_every > 1
    }

    fn has_bookkeeping(&self) -> bool {
        ForecastRules::of(self.scenario.model).stores_size_records
    }

    /// The size of the record of a renewal, now.
    pub(super) fn renewal_bytes(&self) -> f64 {
        if self.has_deltas() {
            self.delta_bytes
        } else {
            self.snapshot_bytes(0.0)
        }
    }

    /// The number of tables that the cluster has at a time, in addition to the present ones.
    pub(super) fn added_tables(&self, time: f64) -> f64 {
        self.growth.tables_at_once + (self.growth.tables_per_day * time / DAY_SECONDS).floor()
    }

    /// The number of leases at a time.
    pub(super) fn leases(&self, time: f64) -> f64 {
        self.leases + self.added_tables(time) * self.growth.leases_per_table
    }

    /// The size of a whole batch at a time.
    pub(super) fn snapshot_bytes(&self, time: f64) -> f64 {
        self.sizes.snapshot_bytes(time, self.added_tables(time))
    }

    /// What is written between two times.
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

    /// The writes of the `period` before a time, and the snapshot that they begin with.
    pub(super) fn history_bytes(&self, time: f64, period: f64) -> f64 {
        let from = (time - period).max(0.0);
        self.written(from, time).total() + self.snapshot_bytes(from)
    }

    /// The most that the store holds at a time: the history just before its next deletion, and the
    /// sizes of older batches.
    pub(super) fn held_bytes(&self, time: f64) -> f64 {
        let cleanup_interval = self.scenario.limits.cleanup_interval.millis() as f64 / 1e3;
        let history = self.history_bytes(time, self.retain() + cleanup_interval);
        if !self.has_bookkeeping() {
            return history;
        }
        let packed = (time.min(self.retain_sizes()) - self.retain()).max(0.0);
        let merged = (time - self.retain_sizes()).max(0.0);
        let sizes = packed * self.packs_per_day() + merged * PACKS_PER_DAY * BUCKET_BYTES;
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
        // Each new lease is in two deltas: it is granted, and then published.
        let changed_tables = 2.0 * self.growth.tables_per_day;
        // The driver writes a snapshot if there are too many deltas, or if they have changed more
        // leases than there are.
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
            + rates.heartbeats * HEARTBEAT_BYTES as f64
            + rates.cluster_records * self.growth.cluster_record.after(versions);
        if time > self.retain() {
            bytes += self.packs_per_day();
        }
        if time > self.retain_sizes() {
            bytes += PACKS_PER_DAY * BUCKET_BYTES;
        }
        bytes
    }

    /// The size of the packs of a day. A pack has the value of a size record only if it differs
    /// from the one before.
    fn packs_per_day(&self) -> f64 {
        PACKS_PER_DAY * PACK_BYTES
            + self.rates.batches * PACKED_ROW_BYTES
            + self.rates.distinct_batches * self.size_record_bytes
    }
}

/// The size record of a renewal.
fn size_record(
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
    let mut row = SizeRecord::new(
        HybridTimestamp::MIN,
        cause,
        (kind, format),
        leases.len(),
        record_bytes as u64,
        naive_bytes,
    );
    // Only the number of digits of these sizes matters.
    let mut formats = ComparedFormats::default();
    formats.compact.bytes = Some(naive_bytes / 25);
    formats.columnar.bytes = Some(naive_bytes / 500);
    row.set_formats(formats);
    row
}
