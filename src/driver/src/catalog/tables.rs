//! [`Tables`]: the tables and zones of a cluster.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use leasehold_format::model::ids::{GroupId, GroupKind};
use serde::{Deserialize, Serialize};

use crate::catalog::command::AdminError;
use crate::catalog::error::InvalidRecord;

/// Maximum number of groups: the limit of the readers of batches.
pub const MAX_GROUPS: u64 = 16 * 1024 * 1024;

/// Tables and zones by kind and id, each with its number of partitions.
pub type Objects = BTreeMap<(GroupKind, i32), u32>;

/// The tables and zones. Each partition is a replication group.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Tables {
    /// Ascending.
    ranges: Vec<IdRange>,
    /// Id of the last table that was created; 0 if there was none. Ids are not used again.
    pub last_id: i32,
}

/// Tables or zones with consecutive ids and the same number of partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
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
        let new = (self.last_id + 1..=last).map(|id| ((GroupKind::Table, id), partitions));
        let objects = self.iter().chain(new).collect();
        self.set(&objects);
        Ok(())
    }

    pub(super) fn remove(&mut self, ids: &RangeInclusive<i32>) -> Result<(), AdminError> {
        let (dropped, kept): (Objects, Objects) = self
            .iter()
            .partition(|((kind, id), _)| *kind == GroupKind::Table && ids.contains(id));
        if dropped.is_empty() {
            return Err(AdminError::NotFound(format!(
                "there is no table {}",
                ids.start()
            )));
        }
        self.set(&kept);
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
