//! The replicas of many groups in a compact form for JSON.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::ids::GroupId;
use crate::model::topology::{Assignment, Replica};

/// Assignments of many groups. Each distinct set of replicas is stored once.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PackedAssignments {
    /// Whether groups that are not listed have been dropped.
    pub(crate) is_complete: bool,
    sets: Vec<Arc<[Replica]>>,
    /// Packed group ids, each with the indexes of its stable and pending sets; `None` for a dropped group.
    groups: Vec<(u64, Option<(usize, usize)>)>,
}

impl PackedAssignments {
    /// Packs the assignments of all groups, or of those that changed; `None` marks a dropped group.
    pub fn new<'a>(
        is_complete: bool,
        changes: impl IntoIterator<Item = (GroupId, Option<&'a Assignment>)>,
    ) -> Self {
        let mut known: BTreeMap<&'a Arc<[Replica]>, usize> = BTreeMap::new();
        let mut sets = Vec::new();
        let mut index = |set: &'a Arc<[Replica]>| {
            *known.entry(set).or_insert_with(|| {
                sets.push(Arc::clone(set));
                sets.len() - 1
            })
        };
        let pack = |(group, assignment): (GroupId, Option<&'a Assignment>)| {
            let sets = assignment.map(|it| (index(&it.stable), index(&it.pending)));
            (group.packed(), sets)
        };
        let groups = changes.into_iter().map(pack).collect();
        Self {
            is_complete,
            sets,
            groups,
        }
    }

    /// The changes as a driver takes them. Entries with invalid ids or indexes are skipped.
    pub fn changes(&self) -> Vec<(GroupId, Option<Assignment>)> {
        let set = |index: usize| self.sets.get(index).cloned();
        let change = |(packed, sets): &(u64, Option<(usize, usize)>)| {
            let group = GroupId::from_packed(*packed)?;
            let Some((stable, pending)) = *sets else {
                return Some((group, None));
            };
            let (stable, pending) = (set(stable)?, set(pending)?);
            Some((group, Some(Assignment { stable, pending })))
        };
        self.groups.iter().filter_map(change).collect()
    }
}
