//! Reads a *listing*: the leases of another system, as a CSV or as that system's tools print them.
//!
//! No system has a parser of its own. `columns.rs` has the names that they use,
//! [`layout`](crate::layout) the three ways to cut a line into fields, and `scan.rs` the rules for
//! lines that are no leases. This module fills in what a lease needs but a listing lacks, such as
//! node ids and times.

mod columns;
mod error;
mod header;
mod lines;
mod row;
mod rows;
mod scan;
mod summary;
#[cfg(test)]
mod tests;
mod times;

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
pub use crate::listing::columns::{ColumnNames, InvalidColumnNames};
pub use crate::listing::error::ListingError;
use crate::listing::row::Row;
use crate::listing::rows::Rows;
use crate::listing::scan::Scanner;
pub use crate::listing::summary::{LeftOut, ListingSummary};

/// The latest start in a listing without any time. It is fixed, so that the sizes are the same on
/// each day.
const ASSUMED_NOW: ClusterTime = ClusterTime::from_millis(1_774_000_000_000);

/// The leases of a listing. All of them are accepted and prolongable.
#[derive(Clone, Debug)]
pub struct Listing {
    entries: Vec<Entry>,
    /// Each holder has a made-up node id.
    holders: Vec<Incarnation>,
    summary: ListingSummary,
    warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    group: GroupId,
    start: HybridTimestamp,
    expiration: HybridTimestamp,
    holder: u32,
    /// Whether the listing gives the start. If not, `start` is the latest possible one, and
    /// `to_batch` moves it back by a random age.
    has_start: bool,
}

impl Listing {
    /// Reads a listing in UTF-8. It stops at the first lease above the limit.
    pub fn read(input: &mut dyn BufRead, columns: &ColumnNames) -> Result<Self, ListingError> {
        let Scanner {
            first_header: header,
            mut rows,
            mut left_out,
            mut warnings,
            ..
        } = Scanner::read(input, columns)?;
        rows.times.finish(&mut rows.rows)?;
        left_out.repeated = rows.remove_repeated()?;
        let summary = ListingSummary {
            columns: header.used_names(),
            left_out,
            start_unit: rows.times.unit_of_starts(&rows.rows),
        };
        if rows.rows.is_empty() {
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
        for (noun, names) in [("tables", &rows.tables), ("holders", &rows.holders)] {
            if let Some([first, second]) = names.find_similar().map(|names| names.map(shorten)) {
                warnings.push(format!(
                    "`{first}` and `{second}` count as two {noun}, although they differ only in letter case or spelling"
                ));
            }
        }
        let holders = rows.holders.iter().zip(0..).map(|(name, index)| {
            let mut random = SplitMix64::new(index);
            Incarnation {
                name: name.into(),
                id: NodeId::from_halves(random.next(), random.next()),
            }
        });
        Ok(Self {
            entries: to_entries(&rows),
            holders: holders.collect(),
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
        let leases = self.entries.iter().filter(|entry| !entry.has_start).count() as u64;
        (leases > 0).then_some(AssumedAges { leases, max_age })
    }

    /// The batch in which each lease without a start has a random age of up to `max_age`. These
    /// ages are the same in each call.
    pub fn to_batch(&self, max_age: Duration) -> Result<LeaseBatch, BatchError> {
        let mut random = SplitMix64::new(0);
        LeaseBatch::from_leases(self.entries.iter().map(|entry| {
            let holder = &self.holders[entry.holder as usize];
            let age = if entry.has_start {
                0
            } else {
                random.below(max_age.millis().saturating_add(1))
            };
            LeaseRef {
                group: entry.group,
                holder_name: &holder.name,
                holder_id: holder.id,
                start: earlier(entry.start, age),
                expiration: entry.expiration,
                accepted: true,
                prolongable: true,
                proposed_candidate: None,
            }
        }))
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

/// Fills in the times that the rows don't have.
///
/// A lease without a start is assumed to start one default lease interval before its expiration. If
/// it has no expiration either, it gets the latest start of the other leases.
///
/// The leases without an expiration all get the most frequent expiration of the listing. If there
/// is none, or if one of these leases would then expire before it starts, they expire one lease
/// interval after the latest of their starts.
fn to_entries(rows: &Rows) -> Vec<Entry> {
    let interval = Timings::default().lease_interval;
    let known_start = |row: &Row| {
        row.start
            .or_else(|| Some(earlier(row.expiration?, interval.millis())))
    };
    let now = rows.rows.iter().filter_map(known_start).max();
    let now = now.unwrap_or(HybridTimestamp::from_time(ASSUMED_NOW));
    let start_of = |row: &Row| known_start(row).unwrap_or(now);

    let without_expiration = rows.rows.iter().filter(|row| row.expiration.is_none());
    let latest_start = without_expiration.map(start_of).max().unwrap_or(now);
    let common = match most_frequent(rows.rows.iter().filter_map(|row| row.expiration)) {
        Some((common, _)) if common >= latest_start => common,
        _ => latest_start.plus(interval),
    };
    let entry = |(row, group): (&Row, GroupId)| Entry {
        group,
        start: start_of(row),
        expiration: row.expiration.unwrap_or(common),
        holder: row.holder,
        has_start: row.start.is_some(),
    };
    rows.rows.iter().zip(rows.groups()).map(entry).collect()
}

/// Subtracts `millis` from a time, but stops at the smallest valid timestamp.
fn earlier(time: HybridTimestamp, millis: u64) -> HybridTimestamp {
    HybridTimestamp::new(time.physical().saturating_sub(millis).max(1), 0)
        .map_or(time, |earlier| earlier.min(time))
}
