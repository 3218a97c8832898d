//! Size rows: how many bytes each stored batch took, and sums of them.

use serde::{Deserialize, Serialize};

use crate::codec::Format;
use crate::codec::naive_size;
use crate::metastorage::store::{Entry, Metastorage, Range, Revision};
use crate::model::batch::LeaseBatch;
use crate::model::hlc::{HybridTimestamp, MAX_PHYSICAL};
use crate::placement::messages::{BatchWrite, RecordKind};
use crate::placement::record::keys::{
    BATCH_KEY, HEARTBEAT_KEY, RecordError, delta_key, size_key, size_range,
};
use crate::placement::record::read::ReadError;

/// The `format` of a delta's size row.
pub(crate) const DELTA_FORMAT: &str = "delta";

/// Size of one stored batch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "program", derive(schemars::JsonSchema))]
pub struct SizeRow {
    /// Revision of the batch; 0 until it is stored. Not part of the stored value.
    #[serde(default, skip_serializing_if = "is_unknown")]
    pub revision: Revision,
    /// The driver's clock at the write, milliseconds since the Unix epoch.
    pub time: u64,
    /// Reasons for the write: `renewal`, `grant`, `publish`, `deny`, `remove`, `fallback`,
    /// `snapshot`, joined by `+`.
    pub cause: String,
    /// Number of leases.
    pub leases: u64,
    /// Number of leases that changed other than by being prolonged.
    pub changed: u64,
    /// Format of a whole batch, or `delta`.
    pub format: String,
    /// Size of the stored record, bytes.
    pub stored_bytes: u64,
    /// Size of the whole batch in the naive format, bytes.
    pub naive_bytes: u64,
}

fn is_unknown(revision: &Revision) -> bool {
    *revision == 0
}

impl SizeRow {
    /// Creates the row of a write. `format` is that of whole batches.
    pub fn of(write: &BatchWrite, format: Format, stored_bytes: u64) -> Self {
        let format = match write.record_kind {
            RecordKind::Full | RecordKind::Snapshot => format.name(),
            RecordKind::Delta => DELTA_FORMAT,
        };
        Self {
            revision: 0,
            time: write.time.physical(),
            cause: write.cause.to_string(),
            leases: write.batch.len() as u64,
            changed: u64::from(write.cause.changed()),
            format: format.to_owned(),
            stored_bytes,
            naive_bytes: write.naive_bytes,
        }
    }

    /// Whether the batch was stored as a delta.
    pub fn is_delta(&self) -> bool {
        self.format == DELTA_FORMAT
    }

    /// Bytes stored besides the record: this row, the heartbeat, and all three keys.
    pub fn overhead_bytes(&self) -> u64 {
        let record_key = match self.is_delta() {
            true => delta_key(0).len(),
            false => BATCH_KEY.len(),
        };
        let value = Self {
            revision: 0,
            ..self.clone()
        };
        let value = serde_json::to_vec(&value).map_or(0, |value| value.len());
        let keys = record_key + size_key(HybridTimestamp::MIN).len() + HEARTBEAT_KEY.len();
        (keys + value + size_of::<u64>()) as u64
    }

    /// The row of a delta that only renews these leases, to estimate its [overhead](Self::overhead_bytes).
    pub(crate) fn of_renewal(batch: &LeaseBatch) -> Self {
        Self {
            revision: 0,
            time: batch.common_expiration().physical(),
            cause: "renewal".to_owned(),
            leases: batch.len() as u64,
            changed: 0,
            format: DELTA_FORMAT.to_owned(),
            stored_bytes: 0,
            naive_bytes: naive_size(batch) as u64,
        }
    }

    /// Decodes a stored row.
    ///
    /// # Errors
    /// If the value is not valid.
    pub fn from_entry(entry: &Entry) -> Result<Self, RecordError> {
        let row: Self = serde_json::from_slice(&entry.value)
            .map_err(|error| RecordError::invalid("size row", entry.mod_revision, error))?;
        Ok(Self {
            revision: entry.mod_revision,
            ..row
        })
    }
}

/// Reads the size rows written at `since` or later and before `until`, milliseconds since the Unix
/// epoch, oldest first. With `last`, only this number of the newest ones. May block.
///
/// # Errors
/// If the store can't be read or a row is not valid.
pub fn read(
    store: &dyn Metastorage,
    since: u64,
    until: Option<u64>,
    last: Option<usize>,
) -> Result<Vec<SizeRow>, ReadError> {
    let mut range = time_range(since, until);
    range.reverse = true;
    range.limit = last;
    let entries = store.range(&range)?;
    let rows = entries.iter().rev().map(SizeRow::from_entry);
    Ok(rows.collect::<Result<_, _>>()?)
}

/// Reads about `limit` of the oldest size rows written at `since` or later and before `until`. Also
/// returns the `since` of the next page, if there are more rows. May block.
///
/// # Errors
/// As [`read`].
pub fn read_page(
    store: &dyn Metastorage,
    since: u64,
    until: Option<u64>,
    limit: usize,
) -> Result<(Vec<SizeRow>, Option<u64>), ReadError> {
    let mut range = time_range(since, until);
    range.limit = Some(limit + 1);
    let entries = store.range(&range)?;
    let rows = entries.iter().map(SizeRow::from_entry);
    let mut rows = rows.collect::<Result<Vec<_>, _>>()?;
    let next = rows.get(limit).map(|row| row.time);
    if let Some(next) = next {
        // Rows of one millisecond are never split between two pages.
        rows.retain(|row| row.time < next);
    }
    Ok((rows, next))
}

fn time_range(since: u64, until: Option<u64>) -> Range {
    let timestamp = |time: u64| {
        let time = HybridTimestamp::new(time.min(MAX_PHYSICAL), 0);
        time.unwrap_or(HybridTimestamp::MIN)
    };
    let mut range = size_range(Some(timestamp(since)));
    if let Some(until) = until {
        range.end = Some(size_key(timestamp(until)).to_vec());
    }
    range
}

/// Reads the size rows of the last `span_ms` milliseconds before the newest row. May block.
///
/// # Errors
/// As [`read`].
pub fn read_span(store: &dyn Metastorage, span_ms: u64) -> Result<Vec<SizeRow>, ReadError> {
    let newest = read(store, 0, None, Some(1))?;
    let newest_time = newest.first().map_or(0, |row| row.time);
    read(store, newest_time.saturating_sub(span_ms), None, None)
}

/// Sums of some size rows. Unknown values are null.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "program", derive(schemars::JsonSchema))]
pub struct SizeSummary {
    /// Number of rows, one per stored batch.
    pub rows: u64,
    /// Number of batches that prolonged leases.
    pub renewals: u64,
    /// Time of the first row, milliseconds since the Unix epoch.
    pub first_time: Option<u64>,
    /// Time of the last row, milliseconds since the Unix epoch.
    pub last_time: Option<u64>,
    /// Longest time between two successive renewals, milliseconds.
    pub longest_renewal_gap_ms: Option<u64>,
    /// Size of all records, bytes.
    pub stored_bytes: u64,
    /// Number of whole batches.
    pub snapshots: u64,
    /// Size of their records, bytes.
    pub snapshot_bytes: u64,
    /// Number of deltas.
    pub deltas: u64,
    /// Size of their records, bytes.
    pub delta_bytes: u64,
    /// Size of everything stored in addition to the records, bytes: keys, size rows and heartbeats.
    pub bookkeeping_bytes: u64,
    /// Size of all batches in the naive format, bytes.
    pub naive_bytes: u64,
    /// Average size of the record of a renewal, bytes.
    pub mean_renewal_bytes: Option<f64>,
    /// Average size of a record, bytes.
    pub mean_stored_bytes: Option<f64>,
    /// `naive_bytes` divided by `stored_bytes`.
    pub ratio: Option<f64>,
    /// Period of the rates per day, milliseconds: the time from the first row to the last. Null if that is less than a
    /// minute, as are the rates.
    pub rate_period_ms: Option<u64>,
    /// Number of batches per day.
    pub batches_per_day: Option<f64>,
    /// Size of their records, bytes.
    pub stored_bytes_per_day: Option<f64>,
    /// The same in the naive format.
    pub naive_bytes_per_day: Option<f64>,
}

const MS_PER_DAY: f64 = 86_400_000.0;

/// Shortest period for the rates per day, milliseconds. A few seconds say nothing about a day.
const MIN_RATE_PERIOD_MS: u64 = 60_000;

impl SizeSummary {
    /// Sums up rows in ascending order of time.
    pub fn of(rows: &[SizeRow]) -> Self {
        let mut summary = Self::default();
        let mut last_renewal = None;
        let mut renewal_bytes: u64 = 0;
        for row in rows {
            summary.first_time = summary.first_time.or(Some(row.time));
            summary.rows += 1;
            summary.last_time = Some(row.time);
            summary.stored_bytes = summary.stored_bytes.saturating_add(row.stored_bytes);
            summary.naive_bytes = summary.naive_bytes.saturating_add(row.naive_bytes);
            let (count, bytes) = match row.is_delta() {
                true => (&mut summary.deltas, &mut summary.delta_bytes),
                false => (&mut summary.snapshots, &mut summary.snapshot_bytes),
            };
            *count += 1;
            *bytes = bytes.saturating_add(row.stored_bytes);
            summary.bookkeeping_bytes += row.overhead_bytes();
            if row.cause.split('+').any(|cause| cause == "renewal") {
                renewal_bytes = renewal_bytes.saturating_add(row.stored_bytes);
                summary.renewals += 1;
                let gap = last_renewal.map(|last| row.time.saturating_sub(last));
                summary.longest_renewal_gap_ms = summary.longest_renewal_gap_ms.max(gap);
                last_renewal = Some(row.time);
            }
        }
        summary.mean_stored_bytes = divide(summary.stored_bytes, summary.rows);
        summary.mean_renewal_bytes = divide(renewal_bytes, summary.renewals);
        summary.ratio = divide(summary.naive_bytes, summary.stored_bytes);
        summary.set_daily_rates(rows);
        summary
    }

    /// Scales the sums to a day. The first row only marks the start: N rows span N - 1 intervals.
    fn set_daily_rates(&mut self, rows: &[SizeRow]) {
        let [first, .., last] = rows else { return };
        let period = Some(last.time.saturating_sub(first.time));
        let period = period.filter(|period| *period >= MIN_RATE_PERIOD_MS);
        let per_day = |total| Some(divide(total, period?)? * MS_PER_DAY);
        self.rate_period_ms = period;
        self.batches_per_day = per_day(self.rows - 1);
        self.stored_bytes_per_day = per_day(self.stored_bytes - first.stored_bytes);
        self.naive_bytes_per_day = per_day(self.naive_bytes - first.naive_bytes);
    }
}

/// `None` if `b` is 0.
fn divide(a: u64, b: u64) -> Option<f64> {
    (b > 0).then(|| a as f64 / b as f64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metastorage::memory::MemoryStore;
    use crate::metastorage::store::{Op, Transaction};

    fn row(time: u64, cause: &str, stored_bytes: u64) -> SizeRow {
        SizeRow {
            revision: time,
            time,
            cause: cause.to_owned(),
            leases: 3,
            changed: 0,
            format: "compact-v2".to_owned(),
            stored_bytes,
            naive_bytes: stored_bytes.saturating_mul(10),
        }
    }

    #[test]
    fn summary_without_period_has_no_daily_rates() {
        assert_eq!(SizeSummary::of(&[]), SizeSummary::default());
        let one = SizeSummary::of(&[row(7, "grant", 100)]);
        assert_eq!(one.mean_stored_bytes, Some(100.0));
        assert_eq!(one.stored_bytes_per_day, None);
    }

    #[test]
    fn summary_counts_renewals_with_other_causes() {
        let rows = [
            row(1_000, "renewal", 100),
            row(2_000, "grant", 100),
            row(3_500, "renewal+deny", 100),
            row(4_000, "publish", 100),
            row(65_000, "renewal", 200),
        ];
        let summary = SizeSummary::of(&rows);
        assert_eq!((summary.rows, summary.renewals), (5, 3));
        assert_eq!(summary.longest_renewal_gap_ms, Some(61_500));
        assert_eq!((summary.stored_bytes, summary.naive_bytes), (600, 6_000));
        assert_eq!(summary.ratio, Some(10.0));
        let per_day = summary.stored_bytes_per_day.unwrap();
        let expected = 500.0 / 64_000.0 * MS_PER_DAY;
        assert!((per_day - expected).abs() < 1.0, "{per_day}");
    }

    #[test]
    fn summary_of_extreme_rows_does_not_overflow() {
        let rows = [row(9, "renewal", u64::MAX), row(3, "renewal", u64::MAX)];
        let summary = SizeSummary::of(&rows);
        assert_eq!(summary.longest_renewal_gap_ms, Some(0));
        assert_eq!(summary.stored_bytes_per_day, None);
    }

    fn put(store: &MemoryStore, time: HybridTimestamp, row: &SizeRow) {
        let value = serde_json::to_vec(row).unwrap();
        let transaction = Transaction {
            success: vec![Op::Put(size_key(time), value.into())],
            ..Transaction::default()
        };
        store.invoke(transaction).unwrap();
    }

    #[test]
    fn pages_contain_every_row_once() {
        let store = MemoryStore::new();
        // The two rows of millisecond 20 are at another position of the page with each limit.
        for (physical, logical) in [(10, 0), (20, 0), (20, 1), (30, 0), (40, 0), (50, 0)] {
            let time = HybridTimestamp::new(physical, logical).unwrap();
            put(&store, time, &row(physical, "renewal", 1));
        }
        let all = read(&store, 0, None, None).unwrap();
        assert_eq!(all.len(), 6);
        for limit in 2..8 {
            let (mut rows, mut next) = read_page(&store, 0, None, limit).unwrap();
            while let Some(since) = next {
                let page = read_page(&store, since, None, limit).unwrap();
                assert!(!page.0.is_empty());
                rows.extend(page.0);
                next = page.1;
            }
            assert_eq!(rows, all, "limit {limit}");
        }
    }
}
