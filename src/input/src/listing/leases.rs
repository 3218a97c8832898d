//! [`Listing`] makes leases of the rows. It fills in what a lease needs but a listing lacks, such
//! as node ids and times.

use std::io::BufRead;
use std::time::Duration;

use leasehold_format::model::batch::{BatchError, LeaseBatch, most_frequent};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeId, shorten};
use leasehold_format::model::lease::LeaseRef;
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metadata::catalog::assumed_ages::AssumedAges;
use leasehold_metadata::catalog::timings::Timings;

use crate::listing::columns::Column;
use crate::listing::columns::ColumnNames;
use crate::listing::error::ListingError;
use crate::listing::row::Row;
use crate::listing::row_counts::MissingRows;
use crate::listing::rows::Rows;
use crate::listing::scan::{Scanned, scan};
use crate::listing::summary::{LeftOut, ListingSummary};

/// The latest start in a listing without any time. It is fixed, so that the sizes are the same on
/// each day.
pub(super) const ASSUMED_NOW: ClusterTime = ClusterTime::from_millis(1_774_000_000_000);

/// How to read a listing.
#[derive(Clone, Debug, Default)]
pub struct ReadOptions {
    /// The names that the user has chosen for the columns.
    pub columns: ColumnNames,
    /// Whether a listing that says that it lacks rows gives a warning instead of an error.
    pub is_lenient: bool,
    /// Whether all partitions may lack a holder, as they can at some time of a history.
    pub allows_outage: bool,
}

/// The leases of a listing. All of them are accepted and prolongable.
#[derive(Debug)]
pub struct Listing {
    pub(super) rows: Rows,
    summary: ListingSummary,
    warnings: Vec<String>,
}

impl Listing {
    /// Reads a listing in UTF-8. It stops at the first lease above the limit.
    pub fn read(input: &mut dyn BufRead, options: &ReadOptions) -> Result<Self, ListingError> {
        let Scanned {
            first_header: header,
            mut rows,
            mut left_out,
            missing_rows,
        } = scan(input, &options.columns)?;
        let mut warnings = Vec::new();
        if let Some(MissingRows { line: number, why }) = missing_rows {
            if !options.is_lenient {
                let why = format!(
                    "{why}: export the whole listing. To accept the rows that are there, add --lenient"
                );
                return Err(ListingError::Line { number, why });
            }
            warnings.push(ListingError::Line { number, why }.to_string());
        }
        rows.check_first()?;
        rows.times.finish(&mut rows.rows)?;
        left_out.repeated = rows.remove_repeated()?;
        let summary = ListingSummary {
            columns: header.used_names(),
            left_out,
            start_unit: rows.times.unit_of_starts(&rows.rows),
        };
        let is_outage = options.allows_outage && !rows.vacant.is_empty();
        if rows.rows.is_empty() && !is_outage {
            return Err(if left_out == LeftOut::default() {
                ListingError::NoLeases
            } else {
                ListingError::AllLeftOut(summary.notes().join(" "))
            });
        }
        if let Some(unit) = summary.start_unit {
            spread_starts(&mut rows.rows, unit);
        }

        if header.positions.of(Column::Start).is_some()
            && header.positions.of(Column::Expiration).is_none()
        {
            warnings.push("no column `expiration`, so all leases expire together".to_owned());
        }
        for (noun, names) in [("tables", &rows.keys.tables), ("holders", &rows.holders)] {
            if let Some([first, second]) = names.find_similar().map(|names| names.map(shorten)) {
                warnings.push(format!(
                    "`{first}` and `{second}` count as two {noun}, although they differ only in letter case or spelling"
                ));
            }
        }
        Ok(Self {
            rows,
            summary,
            warnings,
        })
    }

    /// How the listing was read.
    pub const fn summary(&self) -> &ListingSummary {
        &self.summary
    }

    /// What may be a mistake in the listing.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// What [`to_batch`](Self::to_batch) assumes. `None` if each lease has a start.
    pub fn assumed_ages(&self, max_age: Duration) -> Option<AssumedAges> {
        let rows = self.rows.rows.iter();
        let leases = rows.filter(|row| row.start.is_none()).count() as u64;
        (leases > 0).then_some(AssumedAges { leases, max_age })
    }

    /// The batch in which each lease without a start has a random age of up to `max_age`. These
    /// ages are the same in each call.
    pub fn to_batch(&self, max_age: Duration) -> Result<LeaseBatch, BatchError> {
        self.to_batch_of(self.rows.groups(), max_age)
    }

    /// Like [`to_batch`](Self::to_batch), with the group of each row from `groups`.
    pub(super) fn to_batch_of(
        &self,
        groups: impl Iterator<Item = GroupId>,
        max_age: Duration,
    ) -> Result<LeaseBatch, BatchError> {
        let holders = (0..).zip(self.rows.holders.iter());
        let holders: Vec<_> = holders.map(|(i, name)| made_up_holder(i, name)).collect();
        let missing = MissingTimes::of(&self.rows.rows);
        let mut random = SplitMix64::new(0);
        LeaseBatch::from_leases(self.rows.rows.iter().zip(groups).map(|(row, group)| {
            let holder = &holders[row.holder as usize];
            let start = row.start.unwrap_or_else(|| {
                let age = random.below(max_age.millis().saturating_add(1));
                earlier(latest_start(row).unwrap_or(missing.start), age)
            });
            LeaseRef {
                group,
                holder_name: &holder.name,
                holder_id: holder.id,
                start,
                expiration: row.expiration.unwrap_or(missing.expiration),
                accepted: true,
                prolongable: true,
                proposed_candidate: None,
            }
        }))
    }
}

/// A holder with a node id that follows from the `index` of its name.
pub(super) fn made_up_holder(index: u32, name: &str) -> Incarnation {
    let mut random = SplitMix64::new(index.into());
    Incarnation {
        name: name.into(),
        id: NodeId::from_halves(random.next(), random.next()),
    }
}

/// Moves each start to a random time within the `unit` to which it was cut. Round times would take
/// far fewer bytes than real ones.
fn spread_starts(rows: &mut [Row], unit: Duration) {
    let mut random = SplitMix64::new(1);
    for row in rows {
        let Some(start) = row.start else { continue };
        // An expiration that is equal to the start was cut as well.
        if row.expiration == Some(start) {
            row.expiration = Some(start.plus(unit));
        }
        let room = row.expiration.map_or(unit, |expiration| {
            unit.min(expiration.time() - start.time())
        });
        row.start = Some(start.plus_millis(random.below(room.millis())));
    }
}

/// The times for the rows that have none.
struct MissingTimes {
    /// The latest start of the other leases. A random age is subtracted from it.
    start: HybridTimestamp,
    /// The most frequent expiration of the listing. If there is none, or if one of these leases
    /// would then expire before it starts, it is one lease interval after the latest of their
    /// starts.
    expiration: HybridTimestamp,
}

impl MissingTimes {
    fn of(rows: &[Row]) -> Self {
        let start = rows.iter().filter_map(latest_start).max();
        let start = start.unwrap_or(HybridTimestamp::from_time(ASSUMED_NOW));
        let without_expiration = rows.iter().filter(|row| row.expiration.is_none());
        let starts = without_expiration.map(|row| row.start.unwrap_or(start));
        let latest = starts.max().unwrap_or(start);
        let expiration = match most_frequent(rows.iter().filter_map(|row| row.expiration)) {
            Some((common, _)) if common >= latest => common,
            _ => latest.plus(Timings::default().lease_interval),
        };
        Self { start, expiration }
    }
}

/// The start of a row, or else the latest one that is plausible: one default lease interval before
/// its expiration.
fn latest_start(row: &Row) -> Option<HybridTimestamp> {
    let interval = Timings::default().lease_interval;
    row.start
        .or_else(|| Some(earlier(row.expiration?, interval.millis())))
}

/// Subtracts `millis` from a time, but stops at the smallest valid timestamp.
fn earlier(time: HybridTimestamp, millis: u64) -> HybridTimestamp {
    HybridTimestamp::new(time.physical().saturating_sub(millis).max(1), 0)
        .map_or(time, |earlier| earlier.min(time))
}
