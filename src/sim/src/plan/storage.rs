//! [`StorageForecast`]: the bytes that renewals store in each format, and when they reach a limit of the store.

use std::time::Duration;

use leasehold_format::codec::delta::DeltaLog;
use leasehold_format::codec::{self, Format, record};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::LeaseId;
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::row::Row;
use leasehold_metadata::catalog::settings::Layout;
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_metadata::records::sizes::PACKED_AND_MERGED_BYTES;
use leasehold_metadata::records::{HEARTBEAT_BYTES, SizeRecord};
use serde::Serialize;

use crate::measure::RunMetrics;
use crate::plan::rules::ForecastRules;
use crate::plan::trial::Trial;

/// Milliseconds of a day.
pub const DAY_MS: f64 = 86_400_000.0;

/// Days of a month.
const MONTH_DAYS: f64 = 30.0;

/// Leases are not assumed to get older than ten years.
const MAX_AGE_DAYS: f64 = 3_650.0;

/// Number of leases that are added to measure the size of a further table.
const ADDED_LEASES: usize = 100_000;

/// If the rate of new tables is unknown, they are this far apart: 100 a day.
const DEFAULT_TABLE_SPACING_MS: f64 = DAY_MS / 100.0;

/// Limits of the store, and the growth of the cluster.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Capacity {
    /// Maximum size of a request, bytes, if there is one.
    pub max_request_bytes: Option<u64>,
    /// Maximum size of all keys and values with their history, bytes, if there is one.
    pub quota_bytes: Option<u64>,
    /// Number of new tables or zones with leases of their own per day, more than 0. They are like the present ones.
    pub tables_per_day: Option<f64>,
}

/// What a cluster stores while no lease changes its holder.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct StorageForecast {
    /// The limits and the growth.
    #[serde(flatten)]
    pub capacity: Capacity,
    /// Number of renewals per day. A store that is too slow for all of them gets fewer.
    pub renewals_per_day: f64,
    /// Mean number of requests for one batch. A driver repeats a write while it is pending.
    pub requests_per_batch: f64,
    /// Keys, size records and heartbeats that are written with the batches, bytes per day.
    pub overhead_bytes_per_day: u64,
    /// The history of these, and of all other heartbeats, when the retention times have passed, bytes.
    pub overhead_bytes_retained: u64,
    /// The formats that can store the leases.
    pub formats: Vec<FormatCost>,
}

/// The size of the records in one format and layout.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct FormatCost {
    /// Name of the format.
    pub format: &'static str,
    /// The layout.
    pub layout: Layout,
    /// Whether the cluster uses both.
    pub is_chosen: bool,
    /// The record of a renewal, now.
    pub bytes_per_renewal: u64,
    /// In 24 hours.
    pub bytes_per_day: u64,
    /// What the driver sends in 24 hours, with conditions and repeated requests.
    pub sent_bytes_per_day: u64,
    /// What a further table or zone adds to a renewal.
    pub bytes_per_further_table: f64,
    /// In 30 days.
    pub bytes_per_month: u64,
    /// The history when the retention time has passed.
    pub bytes_retained: u64,
    /// When a snapshot exceeds the maximum size of a request.
    pub request_limit: Option<Crossing>,
    /// When the history, with its overhead, exceeds the quota.
    pub quota: Option<Crossing>,
}

/// When a limit is exceeded.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Crossing {
    /// Number of tables and zones that exceeds it. `None` if the present ones do.
    pub tables: Option<u64>,
    /// Days until then. `None` if that depends on new tables, and their rate is unknown.
    pub after_days: Option<f64>,
}

impl StorageForecast {
    /// The format and layout that the cluster uses. `None` if it can't store the leases.
    pub fn chosen(&self) -> Option<&FormatCost> {
        self.formats.iter().find(|cost| cost.is_chosen)
    }

    /// Encodes the leases in each format, also with more tables. Sizes beyond these are extrapolated linearly.
    /// `hour` is the result of [`Trial::simulate_hour`].
    pub fn of(trial: &Trial, hour: &RunMetrics, capacity: Capacity) -> Self {
        let rules = trial.scenario.rules();
        let requests_per_batch = hour.write_requests as f64 / hour.batches.max(1) as f64;
        let batches_per_request = f64::from(rules.batches_per_request());
        let leases = &trial.state.leases;
        let store = &trial.scenario.store;
        // The simulated hour can end before its last renewal is stored.
        let per_day = if 24.0 * ((hour.batches + 1) as f64) < renewals_per_day(trial) {
            24.0 * hour.batches as f64
        } else {
            renewals_per_day(trial)
        };
        let overhead = SizeRecord::bookkeeping_of_renewal(leases) as f64;
        // A single driver stores heartbeats only with its batches.
        let heartbeats =
            f64::from(trial.scenario.cluster.drivers > 1) * HEARTBEAT_BYTES as f64 * DAY_MS
                / trial.scenario.timings.heartbeat_ms as f64;
        let (overhead, packed, heartbeats) =
            if ForecastRules::of(trial.scenario.model).stores_size_records {
                (overhead, PACKED_AND_MERGED_BYTES as f64, heartbeats)
            } else {
                (0.0, 0.0, 0.0)
            };
        let retain = days(store.retain);
        let retain_sizes = days(store.retain_sizes.max(store.retain));
        let overhead_after = |days: f64| {
            ((overhead - packed) * per_day + heartbeats) * days.min(retain)
                + packed * per_day * days.min(retain_sizes)
        };
        let tables = trial.state.catalog.tables().iter().count() as u64;
        let spacing_ms = capacity
            .tables_per_day
            .map_or(DEFAULT_TABLE_SPACING_MS, |rate| DAY_MS / rate);
        let (grown, added_tables) = with_more_tables(leases, spacing_ms);

        let cost = |storage: StorageFormat| {
            let now = RecordSizes::of(leases, storage, 0.0)?;
            let later = RecordSizes::of(&grown, storage, 0.0)?;
            let written_in = |days| written_bytes(trial, storage, per_day, days);
            // The history also has the snapshot that its oldest delta applies to.
            let history = |sizes: RecordSizes, days: f64| {
                sizes.mean * per_day * days.min(retain) + sizes.snapshot
            };
            let crossing = |limit: u64, size: &dyn Fn(RecordSizes, f64) -> f64| {
                let present = size(now, f64::INFINITY);
                let limit = limit as f64;
                if present > limit {
                    let after_days = first_day(retain_sizes, |days| size(now, days) > limit);
                    return Crossing {
                        tables: None,
                        after_days: Some(after_days),
                    };
                }
                let per_table =
                    (size(later, f64::INFINITY) - present).max(1.0) / added_tables as f64;
                let more = ((limit - present) / per_table).floor() + 1.0;
                Crossing {
                    tables: Some(tables.saturating_add(more as u64)),
                    after_days: capacity.tables_per_day.map(|rate| more / rate),
                }
            };
            let bytes_per_day = written_in(1.0)?;
            Some(FormatCost {
                format: storage.format.name(),
                layout: if storage.snapshot_every > 1 {
                    Layout::Delta
                } else {
                    Layout::Full
                },
                is_chosen: storage == chosen(trial),
                bytes_per_renewal: now.mean.round() as u64,
                bytes_per_day,
                sent_bytes_per_day: (requests_per_batch
                    * batches_per_request
                    * bytes_per_day as f64) as u64,
                bytes_per_further_table: (later.mean - now.mean).max(0.0) / added_tables as f64,
                bytes_per_month: written_in(MONTH_DAYS)?,
                bytes_retained: written_in(retain)?.saturating_add(now.snapshot as u64),
                request_limit: capacity.max_request_bytes.map(|limit| {
                    crossing(limit, &|sizes, _| {
                        batches_per_request * sizes.snapshot + overhead
                    })
                }),
                quota: capacity.quota_bytes.map(|limit| {
                    crossing(limit, &|sizes, days| {
                        history(sizes, days) + overhead_after(days)
                    })
                }),
            })
        };
        let full = [
            Format::Naive,
            Format::CompactV1,
            Format::CompactV2,
            Format::Columnar,
        ];
        let mut formats = Vec::from(full.map(|format| StorageFormat {
            format,
            snapshot_every: 1,
        }));
        formats.push(StorageFormat {
            format: Format::Columnar,
            snapshot_every: store.snapshot_every,
        });
        if !formats.contains(&chosen(trial)) {
            formats.push(chosen(trial));
        }
        Self {
            capacity,
            requests_per_batch,
            renewals_per_day: per_day,
            overhead_bytes_per_day: (overhead * per_day) as u64,
            overhead_bytes_retained: overhead_after(f64::INFINITY) as u64,
            formats: formats.into_iter().filter_map(cost).collect(),
        }
    }
}

/// Size of a day's records in the cluster's format and layout. `None` if the format can't store the leases.
pub(super) fn bytes_per_day(trial: &Trial) -> Option<u64> {
    written_bytes(trial, chosen(trial), renewals_per_day(trial), 1.0)
}

/// Size of the records of the next days, from that in the middle of this time: the compact formats store the age of
/// each lease, which takes more bytes as it grows.
fn written_bytes(trial: &Trial, storage: StorageFormat, per_day: f64, days: f64) -> Option<u64> {
    let sizes = RecordSizes::of(&trial.state.leases, storage, days.min(MAX_AGE_DAYS) / 2.0)?;
    Some((sizes.mean * per_day * days) as u64)
}

fn chosen(trial: &Trial) -> StorageFormat {
    trial.scenario.store.storage_format()
}

fn renewals_per_day(trial: &Trial) -> f64 {
    DAY_MS / trial.scenario.timings.renewal_interval_ms() as f64
}

fn days(duration: Duration) -> f64 {
    duration.as_millis() as f64 / DAY_MS
}

/// The time, in days up to `max`, from which a condition holds.
fn first_day(max: f64, holds: impl Fn(f64) -> bool) -> f64 {
    let (mut low, mut high) = (0.0_f64, max);
    for _ in 0..f64::MANTISSA_DIGITS {
        let middle = low.midpoint(high);
        *(if holds(middle) { &mut high } else { &mut low }) = middle;
    }
    low
}

/// Bytes of records with their headers.
#[derive(Clone, Copy)]
struct RecordSizes {
    snapshot: f64,
    /// Of a renewal. In the layout `delta` none is a snapshot.
    mean: f64,
}

impl RecordSizes {
    /// The sizes after the leases have been renewed for some days. They must be [normalized](LeaseBatch::normalized).
    fn of(leases: &LeaseBatch, storage: StorageFormat, days: f64) -> Option<Self> {
        let after = |ms| {
            let mut renewed = leases.clone();
            renewed.set_common_expiration(leases.common_expiration().plus_millis(ms));
            renewed
        };
        let age_ms = (days * DAY_MS) as u64;
        // Encoding a million leases in the naive format would take 177 MB. It can't store zones.
        let payload = match storage.format {
            Format::Naive if leases.first_zone().is_none() => codec::naive_size(leases),
            format => codec::encode(format, &after(age_ms)).ok()?.len(),
        };
        let snapshot = (payload + record::header_size(storage.format)) as f64;
        let mean = match storage.snapshot_every {
            1 => snapshot,
            _ => renewal_delta_bytes(leases)? as f64,
        };
        Some(Self { snapshot, mean })
    }
}

/// Size of a delta that only renews, half a day after the last change of a lease. It contains that time.
pub fn renewal_delta_bytes(leases: &LeaseBatch) -> Option<usize> {
    let log = DeltaLog::new(1, leases.clone());
    let mut renewed = log.batch().clone();
    renewed.set_common_expiration(renewed.common_expiration().plus_millis(DAY_MS as u64 / 2));
    Some(log.make_delta(renewed, &[]).ok()?.1.len())
}

/// The leases after copies of the tables and zones were created, on average `spacing_ms` apart. Also returns
/// their number.
fn with_more_tables(batch: &LeaseBatch, spacing_ms: f64) -> (LeaseBatch, u64) {
    let all = batch.rows().contiguous();
    let objects: Vec<_> = all
        .chunk_by(|a, b| a.group().same_object(b.group()))
        .collect();
    let last_id = all
        .iter()
        .map(|row| row.group().object())
        .max()
        .unwrap_or(0);
    let mut grown = all.to_vec();
    // Each is copied equally often, as they can differ in size.
    let added = objects.len() * ADDED_LEASES.div_ceil(batch.len().max(1));
    let now = batch.common_expiration();
    let mut random = SplitMix64::new(1);
    for (rows, number) in objects.iter().cycle().take(added).zip(1..) {
        // Regular starts would take fewer bytes than those of a real cluster.
        let created = now.plus_millis(random.below((added as f64 * spacing_ms) as u64 + 1));
        let first_start = rows
            .iter()
            .map(|row| row.start().physical())
            .min()
            .unwrap_or(0);
        grown.extend(rows.iter().map(|row| {
            let (group, start) = (row.group(), row.start());
            let physical = created.physical() + (start.physical() - first_start);
            let first = GroupId::first_of(group.kind(), last_id.wrapping_add(number));
            row.with_id(LeaseId {
                group: first.with_partition(group.partition()),
                start: HybridTimestamp::new(physical, start.logical()).unwrap_or(start),
            })
        }));
    }
    let expiration = grown
        .iter()
        .map(Row::start)
        .max()
        .unwrap_or(now)
        .plus_millis(1);
    for row in &mut grown {
        *row = row.with_expiration(expiration, HybridTimestamp::MIN);
    }
    let grown = LeaseBatch::from_unsorted_rows(batch.dictionary().clone(), grown);
    (grown.unwrap_or_default().normalized(), added as u64)
}
