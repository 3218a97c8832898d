//! [`Tables`]: the tables and zones of a cluster.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use leasehold_format::model::ids::{GroupId, GroupKind};
use leasehold_format::model::time::WallTime;
use serde::{Deserialize, Serialize};

use crate::catalog::command::AdminError;
use crate::catalog::error::InvalidRecord;

/// Maximum number of groups: the limit of the readers of batches.
pub const MAX_GROUPS: u64 = 16 * 1024 * 1024;

/// A restore skips at least this many ids, and fewer than twice as many. So the ids last for more
/// than 100 restores in a row.
const MIN_SKIPPED_IDS: u64 = 10_000_000;

/// A restore that is a millisecond later than another one skips this many more ids.
const SKIPPED_IDS_PER_MILLISECOND: u64 = 4;

/// Tables and zones by kind and id, each with its number of partitions.
pub type Objects = BTreeMap<(GroupKind, i32), u32>;

/// The tables and zones. Each partition is a replication group.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(into = "StoredTables", try_from = "StoredTables")]
pub struct Tables {
    /// Ascending by kind and id, without overlaps.
    ranges: Vec<IdRange>,
    /// New tables and zones get ids above this one, so that no id is used again. It is the id of
    /// the last table that was created, unless ids were skipped since.
    pub last_id: i32,
}

/// Tables or zones with consecutive ids and the same number of partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct IdRange {
    kind: GroupKind,
    first: i32,
    last: i32,
    partitions: u32,
}

impl IdRange {
    fn len(&self) -> u64 {
        u64::from(self.last.abs_diff(self.first)) + 1
    }
}

/// [`Tables`] in the cluster record.
#[derive(Debug, Serialize, Deserialize)]
struct StoredTables {
    ranges: Vec<StoredRange>,
    last_id: i32,
}

/// The stored form of an [`IdRange`]. Each command stores the whole cluster record, and a cluster
/// can have thousands of ranges. So only the first range of each kind has the names of its fields,
/// and the others have a short form of an eighth of that size.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum StoredRange {
    /// A range of the same kind as the previous one. The numbers are the unused ids between the two
    /// ranges, the ids in this range, and the partitions of each table or zone.
    Short(u32, u32, u32),
    Named(IdRange),
}

impl From<Tables> for StoredTables {
    fn from(tables: Tables) -> Self {
        let mut ranges = Vec::new();
        let mut previous: Option<IdRange> = None;
        for range in tables.ranges {
            ranges.push(match previous {
                Some(previous) if previous.kind == range.kind => {
                    let unused_ids = range.first.abs_diff(previous.last) - 1;
                    StoredRange::Short(unused_ids, range.len() as u32, range.partitions)
                }
                _ => StoredRange::Named(range),
            });
            previous = Some(range);
        }
        Self {
            ranges,
            last_id: tables.last_id,
        }
    }
}

impl TryFrom<StoredTables> for Tables {
    type Error = &'static str;

    fn try_from(stored: StoredTables) -> Result<Self, Self::Error> {
        let to_id = |id: i64| i32::try_from(id).map_err(|_| "an id is out of range");
        let mut ranges: Vec<IdRange> = Vec::new();
        for range in stored.ranges {
            ranges.push(match range {
                StoredRange::Named(range) => range,
                StoredRange::Short(unused_ids, count, partitions) => {
                    let previous = ranges.last().ok_or("the first range has no kind")?;
                    let first = i64::from(previous.last) + 1 + i64::from(unused_ids);
                    IdRange {
                        kind: previous.kind,
                        first: to_id(first)?,
                        last: to_id(first + i64::from(count) - 1)?,
                        partitions,
                    }
                }
            });
        }
        Ok(Self {
            ranges,
            last_id: stored.last_id,
        })
    }
}

impl Tables {
    /// Replaces all tables and zones.
    pub fn set(&mut self, objects: &Objects) {
        self.ranges.clear();
        for (&(kind, id), &partitions) in objects {
            if kind == GroupKind::Table {
                self.last_id = self.last_id.max(id);
            }
            match self.ranges.last_mut() {
                Some(range)
                    if (range.kind, range.partitions) == (kind, partitions)
                        && range.last + 1 == id =>
                {
                    range.last = id;
                }
                _ => self.ranges.push(IdRange {
                    kind,
                    first: id,
                    last: id,
                    partitions,
                }),
            }
        }
    }

    /// The highest id that a table or a zone has, or is known to have had.
    pub fn highest_id(&self) -> i32 {
        let ids = self.ranges.iter().map(|range| range.last);
        ids.fold(self.last_id, i32::max)
    }

    /// Skips the ids that the cluster may have given out after this copy of its tables was made. A
    /// service keeps its data under those ids, so a new table must not get one.
    ///
    /// A backup can be restored twice, and the first restored cluster gives out ids too. So the
    /// number of skipped ids grows with `time`, the time of the restore, and wraps around about
    /// every 40 minutes. If two restores are hours apart and each creates 1,000 tables, the
    /// calculated chance that they share an id is 1 in 5,000.
    pub fn skip_ids(&mut self, time: WallTime) {
        let moved = time.millis().wrapping_mul(SKIPPED_IDS_PER_MILLISECOND);
        let skipped = MIN_SKIPPED_IDS + moved % MIN_SKIPPED_IDS;
        self.last_id = self.highest_id().saturating_add(skipped as i32);
    }

    /// Skips the id of a table that the store has lost, and the ids of the tables that may have
    /// been created after it.
    pub fn skip_lost_ids(&mut self, lost: i32) {
        let skipped = lost.saturating_add(MIN_SKIPPED_IDS as i32);
        self.last_id = self.last_id.max(skipped);
    }

    /// Kind, id and number of partitions of each, ascending.
    pub fn iter(&self) -> impl Iterator<Item = ((GroupKind, i32), u32)> {
        self.ranges.iter().flat_map(|range| {
            (range.first..=range.last).map(|id| ((range.kind, id), range.partitions))
        })
    }

    /// Ids and partitions of the tables or of the zones, ascending.
    pub fn of_kind(&self, kind: GroupKind) -> impl Iterator<Item = (i32, u32)> {
        self.iter().filter_map(move |((own_kind, id), partitions)| {
            (own_kind == kind).then_some((id, partitions))
        })
    }

    /// Number of tables or of zones.
    pub fn count(&self, kind: GroupKind) -> u64 {
        self.ranges
            .iter()
            .filter(|range| range.kind == kind)
            .map(IdRange::len)
            .sum()
    }

    /// Number of groups.
    pub fn group_count(&self) -> u64 {
        self.ranges
            .iter()
            .map(|range| range.len() * u64::from(range.partitions))
            .fold(0, u64::saturating_add)
    }

    /// Number of partitions of a table or zone; 0 if it does not exist.
    #[inline]
    pub fn partitions(&self, object: (GroupKind, i32)) -> u32 {
        let range = self.ranges.get(
            self.ranges
                .partition_point(|range| (range.kind, range.last) < object),
        );
        range
            .filter(|range| (range.kind, range.first) <= object)
            .map_or(0, |range| range.partitions)
    }

    /// Whether a group exists.
    #[inline]
    pub fn contains(&self, group: GroupId) -> bool {
        group.partition() < self.partitions((group.kind(), group.object()))
    }

    /// The groups that `other` does not have, ascending.
    pub fn groups_not_in(&self, other: Option<&Self>) -> impl Iterator<Item = GroupId> {
        self.iter().flat_map(move |((kind, id), partitions)| {
            let common = other.map_or(0, |tables| tables.partitions((kind, id)));
            (common..partitions)
                .map(move |partition| GroupId::first_of(kind, id).with_partition(partition))
        })
    }

    pub(super) fn create(&mut self, tables: u32, partitions: u32) -> Result<(), AdminError> {
        let invalid = |reason: String| Err(AdminError::Invalid(reason));
        if tables == 0 || partitions == 0 {
            return invalid(format!(
                "tables = {tables}, partitions = {partitions}: both must be at least 1"
            ));
        }
        let groups = self.group_count() + u64::from(tables) * u64::from(partitions);
        if groups > MAX_GROUPS {
            return invalid(format!(
                "the cluster would have {groups} partitions, but a batch holds at most {MAX_GROUPS}"
            ));
        }
        let Some(last) = self.last_id.checked_add_unsigned(tables) else {
            return invalid(format!("table ids end at {}", i32::MAX));
        };
        let end = self
            .ranges
            .partition_point(|range| range.kind == GroupKind::Table);
        match self.ranges[..end].last_mut() {
            Some(range) if range.partitions == partitions && range.last == self.last_id => {
                range.last = last;
            }
            _ => {
                let range = IdRange {
                    kind: GroupKind::Table,
                    first: self.last_id + 1,
                    last,
                    partitions,
                };
                self.ranges.insert(end, range);
            }
        }
        self.last_id = last;
        Ok(())
    }

    pub(super) fn remove(&mut self, ids: &RangeInclusive<i32>) -> Result<(), AdminError> {
        let mut kept = Vec::new();
        for &range in &self.ranges {
            let first_dropped = range.first.max(*ids.start());
            let last_dropped = range.last.min(*ids.end());
            if range.kind != GroupKind::Table || first_dropped > last_dropped {
                kept.push(range);
                continue;
            }
            if range.first < first_dropped {
                kept.push(IdRange {
                    last: first_dropped - 1,
                    ..range
                });
            }
            if last_dropped < range.last {
                kept.push(IdRange {
                    first: last_dropped + 1,
                    ..range
                });
            }
        }
        if kept == self.ranges {
            return Err(AdminError::NotFound(format!(
                "there is no table {}",
                ids.start()
            )));
        }
        self.ranges = kept;
        Ok(())
    }

    /// Checks decoded tables.
    pub(super) fn validate(&self) -> Result<(), InvalidRecord> {
        let groups = self.group_count();
        if groups > MAX_GROUPS {
            return Err(InvalidRecord(format!(
                "it has {groups} partitions, the maximum is {MAX_GROUPS}"
            )));
        }
        let is_valid = |range: &IdRange| {
            range.first <= range.last
                && range.partitions > 0
                && (range.kind == GroupKind::Zone || range.last <= self.last_id)
        };
        if self.ranges.iter().all(is_valid)
            && self
                .ranges
                .is_sorted_by(|a, b| (a.kind, a.last) < (b.kind, b.first))
        {
            Ok(())
        } else {
            Err(InvalidRecord(
                "its tables are empty or not in ascending order".to_owned(),
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::prelude::*;

    use super::*;

    fn decode(json: &str) -> Result<Tables, String> {
        let tables: Tables = serde_json::from_str(json).map_err(|error| error.to_string())?;
        tables.validate().map_err(|error| error.to_string())?;
        Ok(tables)
    }

    #[test]
    fn later_ranges_are_stored_as_three_numbers() {
        let mut tables = Tables::default();
        for number in 0..64 {
            tables.create(1, 1 + number % 2).unwrap();
        }
        tables.create(1_000, 25).unwrap();
        tables.remove(&(75..=94)).unwrap();
        let json = serde_json::to_string(&tables).unwrap();
        let end = r#"[0,1,2],[0,10,25],[20,970,25]],"last_id":1064}"#;
        assert!(json.ends_with(end), "{json}");
        assert_eq!(decode(&json), Ok(tables));
    }

    #[test]
    fn invalid_ranges_are_refused() {
        let first = r#"{"kind":"zone","first":1,"last":5,"partitions":1}"#;
        for (ranges, expected) in [
            ("[0,1,1]".to_owned(), "no kind"),
            (format!("{first},[4294967295,1,1]"), "out of range"),
            (format!("{first},[0,4294967295,1]"), "out of range"),
            (format!("{first},[0,0,1]"), "empty"),
        ] {
            let error = decode(&format!(r#"{{"ranges":[{ranges}],"last_id":0}}"#)).unwrap_err();
            assert!(error.contains(expected), "{ranges}: {error}");
        }
    }

    proptest! {
        #[test]
        fn tables_round_trip(
            objects in btree_map((any::<bool>(), prop_oneof![-5..200, any::<i32>()]), 1..3_u32, 0..300),
        ) {
            let kind = |is_zone| if is_zone { GroupKind::Zone } else { GroupKind::Table };
            let objects = objects.into_iter().map(|((is_zone, id), partitions)| ((kind(is_zone), id), partitions));
            let mut tables = Tables::default();
            tables.set(&objects.collect());
            prop_assert_eq!(decode(&serde_json::to_string(&tables).unwrap()), Ok(tables));
        }
    }

    #[test]
    fn created_and_dropped_tables_have_the_fewest_ranges() {
        let mut objects = Objects::from([((GroupKind::Zone, 3), 5)]);
        let mut tables = Tables::default();
        tables.set(&objects);
        for (partitions, dropped) in [(5, 3..=3), (5, 8..=99), (5, 0..=1), (2, 6..=14)] {
            let first = tables.last_id + 1;
            objects.extend((first..first + 4).map(|id| ((GroupKind::Table, id), partitions)));
            objects.retain(|(kind, id), _| *kind == GroupKind::Zone || !dropped.contains(id));
            tables.create(4, partitions).unwrap();
            tables.remove(&dropped).unwrap();
            assert!(tables.remove(&dropped).is_err());
            let mut expected = tables.clone();
            expected.set(&objects);
            assert_eq!(tables, expected);
        }
    }
}
