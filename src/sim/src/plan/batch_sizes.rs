//! Predicts the size of an encoded batch on a later day, for the storage forecast.
//!
//! A batch grows for two reasons. The cluster can get more tables. And the format `compact` and its
//! variants store the *age* of each lease, the time from its start to its expiration, as a varint
//! that needs more bytes the longer the lease is renewed. `BatchSizes` measures a batch as it is
//! and with added tables, and extrapolates from these two sizes.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_format::codec::reader::varint_len;
use leasehold_format::codec::{self, Format, record};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::LeaseId;
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::row::Row;
use leasehold_format::model::time::{DurationExt, MILLISECOND};

use crate::plan::writes::DAY_SECONDS;

/// At least this many leases are added to a batch to measure how many bytes one more table takes.
const ADDED_LEASES: usize = 100_000;

/// To measure how a batch grows, made-up tables are added to it. If the user has not said how many
/// tables are created per day, their creation times are spread randomly over this many days.
const DEFAULT_GROWTH_DAYS: f64 = 365.0;

/// The format `compact` and its variants store the age of each lease (its expiration minus its
/// start, in milliseconds) as a varint. The forecast assumes that this varint never takes more than
/// this many bytes.
const MAX_AGE_BYTES: u32 = 7;

/// The figures from which the size of a snapshot in one format is computed, for any later time and
/// number of tables. Sizes are in bytes, and include the header of the stored value.
///
/// The format `compact` and its variants store the age of each lease (its expiration minus its
/// start). The ages take more bytes as time passes, so they are counted separately.
#[derive(Clone, Debug)]
pub(super) struct BatchSizes {
    /// The size of the present batch, without the bytes that store the ages of its leases. This
    /// part does not grow as time passes.
    fixed_bytes: f64,
    /// The present age of each lease, in ascending order. Empty for `naive` and `columnar`, which
    /// don't store ages.
    ages: Vec<Duration>,
    /// The bytes that each new table adds to a snapshot, without the bytes for the ages of its
    /// leases.
    pub table_bytes: f64,
    /// How many stored lease ages each new table adds to a snapshot. A compact format stores one
    /// for each lease of the table, and the other formats store none.
    ages_per_table: f64,
}

impl BatchSizes {
    /// Measures the size of these leases in a format. Returns `None` if the format can't store
    /// them.
    pub(super) fn of(leases: &LeaseBatch, format: Format) -> Option<Self> {
        // The size in the naive format is computed without encoding the batch, because the encoding
        // of a million leases would take 177 MB of memory. The exception is a batch with leases of
        // distribution zones, which the naive format can't store: it goes to the encoder, whose
        // error makes this function return `None`.
        let payload = match format {
            Format::Naive if leases.first_zone().is_none() => codec::naive_size(leases),
            format => codec::encode(format.variant_for(leases), leases)
                .ok()?
                .len(),
        };
        let mut ages = Vec::new();
        if format.is_compact() {
            let common = leases.common_expiration();
            ages.extend(
                leases
                    .rows()
                    .iter()
                    .map(|row| row.expiration(common).time() - row.start().time()),
            );
            ages.sort_unstable();
        }
        let mut sizes = Self {
            fixed_bytes: (payload + record::header_size(format)) as f64,
            ages,
            table_bytes: 0.0,
            ages_per_table: 0.0,
        };
        sizes.fixed_bytes -= sizes.age_bytes(0.0);
        Some(sizes)
    }

    /// Measures how many bytes a new table adds, by comparing the present size with the size of
    /// `grown`. Sizes for other numbers of tables are then extrapolated linearly. Returns `None` if
    /// the format can't store the grown batch.
    pub(super) fn with_growth(self, grown: &GrownLeases, format: Format) -> Option<Self> {
        let later = Self::of(&grown.leases, format)?;
        let added_ages = later.ages.len().saturating_sub(self.ages.len());
        Some(Self {
            table_bytes: (later.fixed_bytes - self.fixed_bytes).max(0.0) / grown.added_tables,
            ages_per_table: added_ages as f64 / grown.added_tables,
            ..self
        })
    }

    /// The size of a snapshot `seconds` from now, if `added_tables` new tables were created at a
    /// constant rate during that time.
    pub(super) fn snapshot_bytes(&self, seconds: f64, added_tables: f64) -> f64 {
        let mean_age_bytes: f64 = (0..MAX_AGE_BYTES)
            .map(|bytes| {
                let shortest_ms = 128_f64.powi(bytes as i32) - 1.0;
                // The leases of the added tables are between 0 and `seconds` old, evenly spread.
                // This is the fraction of them whose age needs more than `bytes` bytes as a varint.
                // The sum of these fractions is the mean length of an age.
                (1.0 - shortest_ms / (seconds * 1e3).max(1.0)).max(0.0)
            })
            .sum();
        let table_bytes = self.table_bytes + self.ages_per_table * mean_age_bytes;
        self.fixed_bytes + self.age_bytes(seconds) + added_tables * table_bytes
    }

    /// How many bytes a compact format will need, `seconds` from now, to store the age of each
    /// present lease (its expiration minus its start) as a varint.
    fn age_bytes(&self, seconds: f64) -> f64 {
        let length = |age: Duration| varint_len((age.millis() as f64 + seconds * 1e3) as i64);
        let longer_than = |bytes: u32| {
            let shorter = self
                .ages
                .partition_point(|age| length(*age) <= bytes as usize);
            self.ages.len() - shorter
        };
        (0..MAX_AGE_BYTES).map(longer_than).sum::<usize>() as f64
    }
}

/// A batch as it would be after the cluster has grown: the present leases, and the leases of many
/// new tables that are copies of the present tables and zones.
pub(super) struct GrownLeases {
    leases: LeaseBatch,
    added_tables: f64,
}

impl GrownLeases {
    /// Adds copies of the tables in `batch`. With `tables_per_day`, the copies are created at
    /// regular intervals, and otherwise at random times. The leases of a copy start at the first
    /// tick after its creation.
    pub(super) fn new(batch: &LeaseBatch, tables_per_day: Option<f64>, tick: Duration) -> Self {
        let all = batch.rows().contiguous();
        let objects: Vec<_> = all
            .chunk_by(|a, b| a.group().same_object(b.group()))
            .collect();
        let used_ids: BTreeSet<_> = objects
            .iter()
            .map(|rows| rows[0].group().object())
            .collect();
        let mut id = used_ids.last().copied().unwrap_or(0);
        let mut grown = all.to_vec();
        // Copy each table equally often, so that the added tables have the same mean number of
        // leases as the present ones.
        let added = objects.len() * ADDED_LEASES.div_ceil(batch.len().max(1));
        let now = batch.common_expiration();
        let mut random = SplitMix64::new(1);
        for (rows, number) in objects.iter().cycle().take(added).zip(1..) {
            let after = Duration::from_millis(match tables_per_day {
                Some(rate) => (f64::from(number) * DAY_SECONDS * 1e3 / rate) as u64,
                None => random.below((DEFAULT_GROWTH_DAYS * DAY_SECONDS * 1e3) as u64),
            });
            let start = now.plus(after.next_multiple_of(tick));
            // If a table already has the highest possible id, the new ids wrap around and could
            // collide with existing ones, which would make the batch invalid. See the test
            // `added_tables_get_unused_ids_after_the_highest_id`.
            id = id.wrapping_add(1);
            while used_ids.contains(&id) {
                id = id.wrapping_add(1);
            }
            grown.extend(rows.iter().map(|row| {
                let first = GroupId::first_of(row.group().kind(), id);
                let group = first.with_partition(row.group().partition());
                row.with_id(LeaseId { group, start })
            }));
        }
        let last_start = grown.iter().map(Row::start).max().unwrap_or(now);
        for row in &mut grown {
            *row = row.with_expiration(last_start.plus(MILLISECOND), HybridTimestamp::MIN);
        }
        #[expect(clippy::expect_used, reason = "each added table has an unused id")]
        let grown =
            LeaseBatch::from_unsorted_rows(HybridTimestamp::MIN, batch.dictionary().clone(), grown)
                .expect("the groups are distinct");
        Self {
            leases: grown.normalized(),
            added_tables: added.max(1) as f64,
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::ids::GroupKind;
    use leasehold_format::model::workload::Workload;

    use super::*;

    #[test]
    fn added_tables_get_unused_ids_after_the_highest_id() {
        let mut leases: Vec<_> = Workload::Steady
            .with_tables(1)
            .owned_leases()
            .take(2)
            .collect();
        leases[0].group = GroupId::first_of(GroupKind::Table, i32::MIN);
        leases[1].group = GroupId::first_of(GroupKind::Table, i32::MAX);
        let grown = GrownLeases::new(
            &LeaseBatch::from_leases(&leases).unwrap(),
            None,
            Duration::from_millis(500),
        );
        assert_eq!(grown.leases.len(), 2 + grown.added_tables as usize);
    }

    #[test]
    fn size_of_older_leases_is_that_of_their_encoding() {
        let leases = Workload::Steady.with_tables(40).normalized();
        for format in [Format::CompactV1, Format::CompactV2, Format::Columnar] {
            let sizes = BatchSizes::of(&leases, format).unwrap();
            for seconds in [0, 3_600, 3 * 86_400, 390 * 86_400, 4_000 * 86_400] {
                let mut older = leases.clone();
                older.set_common_expiration(
                    leases
                        .common_expiration()
                        .plus(Duration::from_secs(seconds)),
                );
                let encoded = codec::encode(format, &older).unwrap().len();
                assert_eq!(
                    sizes.snapshot_bytes(seconds as f64, 0.0),
                    (encoded + record::header_size(format)) as f64,
                    "{format} after {seconds} s"
                );
            }
        }
    }
}
