//! Finds the leases that differ between two batches, so that nodes and other watchers need not read
//! a whole batch at each revision. A lease that was only renewed does not count as changed.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use crate::model::batch::LeaseBatch;
use crate::model::dictionary::{Dictionary, DictionaryNode};
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, NodeId};
use crate::model::lease::Lease;
use crate::model::row::Row;
use crate::model::rows::RowPair;
use crate::model::time::ClusterTime;

/// One stored revision of the leases. It is decoded once and shared by all watchers.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct LeaseUpdate {
    /// Revision that stored the batch.
    pub revision: u64,
    /// Revision of the batch that `changes` starts from.
    pub previous_revision: u64,
    /// Time of the write on the driver's clock.
    pub time: HybridTimestamp,
    /// All leases at this revision.
    pub batch: LeaseBatch,
    /// Changes since the previous batch, ascending by group.
    pub changes: LeaseChanges,
}

impl LeaseUpdate {
    /// The groups of `changes`, ascending.
    pub fn changed_groups(&self) -> impl Iterator<Item = GroupId> {
        self.changes.iter().filter_map(LeaseChange::group)
    }
}

/// A group whose lease differs between two batches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaseChange {
    /// The lease in the old batch. `None` if the group had no lease.
    pub old: Option<Lease>,
    /// The lease in the new batch. `None` if it was removed.
    pub new: Option<Lease>,
}

impl LeaseChange {
    /// The group.
    pub fn group(&self) -> Option<GroupId> {
        Some(self.new.as_ref().or(self.old.as_ref())?.group)
    }
}

/// Changes, ascending by group. Clones share them, and each node finds its own without reading the
/// others.
#[derive(Clone, Debug, Default)]
#[doc(hidden)]
pub struct LeaseChanges(Arc<SharedChanges>);

#[derive(Debug, Default)]
struct SharedChanges {
    /// Set if the changes start from no leases at all, so that each lease of this batch is one
    /// change. `list` is then built only when it is first used, because it takes 160 bytes for
    /// each lease.
    first_batch: Option<LeaseBatch>,
    list: OnceLock<Vec<LeaseChange>>,
    by_holder: OnceLock<BTreeMap<NodeId, HolderChanges>>,
}

/// The accepted leases of one node among the changes, ascending by group.
#[derive(PartialEq, Debug, Default)]
#[doc(hidden)]
pub struct HolderChanges {
    /// The node's leases before the changes.
    pub old: Vec<HeldLease>,
    /// The node's leases after the changes.
    pub new: Vec<HeldLease>,
}

/// An accepted lease without its holder, for lists that belong to a single node.
#[derive(Clone, Copy, PartialEq, Debug)]
#[doc(hidden)]
pub struct HeldLease {
    /// The group.
    pub group: GroupId,
    /// The start of the lease.
    pub start: HybridTimestamp,
    /// The expiration of the lease.
    pub expiration: HybridTimestamp,
}

impl HeldLease {
    /// The lease of a row of a batch.
    pub fn of_row(row: &Row, batch: &LeaseBatch) -> Self {
        Self {
            group: row.group(),
            start: row.start(),
            expiration: row.expiration(batch.common_expiration()),
        }
    }

    fn of(lease: &Lease) -> Self {
        Self {
            group: lease.group,
            start: lease.start,
            expiration: lease.expiration,
        }
    }
}

impl LeaseChanges {
    /// The changes from no leases to those of a batch. O(1).
    pub fn all_of(batch: LeaseBatch) -> Self {
        Self(Arc::new(SharedChanges {
            first_batch: Some(batch),
            ..SharedChanges::default()
        }))
    }

    /// Number of changes.
    pub fn count(&self) -> usize {
        self.0
            .first_batch
            .as_ref()
            .map_or_else(|| self.len(), LeaseBatch::len)
    }

    /// The changes of a node's accepted leases.
    pub fn of_holder(&self, holder: NodeId) -> &HolderChanges {
        static NONE: HolderChanges = HolderChanges {
            old: Vec::new(),
            new: Vec::new(),
        };
        let by_holder = self.0.by_holder.get_or_init(|| self.group_by_holder());
        by_holder.get(&holder).unwrap_or(&NONE)
    }

    fn group_by_holder(&self) -> BTreeMap<NodeId, HolderChanges> {
        let mut by_holder = BTreeMap::<_, HolderChanges>::new();
        if let Some(batch) = &self.0.first_batch {
            for row in batch.rows().iter().filter(|row| row.is_accepted()) {
                let changes = by_holder.entry(batch.holder_id(row)).or_default();
                changes.new.push(HeldLease::of_row(row, batch));
            }
            return by_holder;
        }
        for LeaseChange { old, new } in self.iter() {
            if let Some(lease) = old.as_ref().filter(|lease| lease.accepted) {
                let changes = by_holder.entry(lease.holder_id).or_default();
                changes.old.push(HeldLease::of(lease));
            }
            if let Some(lease) = new.as_ref().filter(|lease| lease.accepted) {
                let changes = by_holder.entry(lease.holder_id).or_default();
                changes.new.push(HeldLease::of(lease));
            }
        }
        by_holder
    }

    /// Whether both values share the same changes in memory, because one is a clone of the other.
    pub fn is_shared_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl From<Vec<LeaseChange>> for LeaseChanges {
    fn from(list: Vec<LeaseChange>) -> Self {
        Self(Arc::new(SharedChanges {
            list: list.into(),
            ..SharedChanges::default()
        }))
    }
}

impl Deref for LeaseChanges {
    type Target = [LeaseChange];

    fn deref(&self) -> &[LeaseChange] {
        self.0.list.get_or_init(|| match &self.0.first_batch {
            Some(batch) => diff(&LeaseBatch::default(), batch),
            None => Vec::new(),
        })
    }
}

/// Returns the groups whose lease was added, removed, replaced, accepted or denied. A prolonged
/// lease has not changed. Does not read the rows that both batches share.
pub fn diff(old: &LeaseBatch, new: &LeaseBatch) -> Vec<LeaseChange> {
    if old.shares_rows_with(new) {
        return Vec::new();
    }
    to_changes(old, new, differing_rows(old, new))
}

/// The rows that differ between two batches, ascending by group. If a lease has the common
/// expiration in both batches, a change of that expiration does not count as a difference.
#[doc(hidden)]
pub fn differing_rows<'a>(
    old: &'a LeaseBatch,
    new: &'a LeaseBatch,
) -> impl Iterator<Item = RowPair<'a>> {
    let mapping = DictionaryMapping::new(old.dictionary(), new.dictionary());
    let is_same = move |a: &Row, b: &Row| {
        a.own_expiration() == b.own_expiration() && mapping.is_same_lease(a, b)
    };
    old.rows().differences(new.rows(), is_same)
}

/// Converts the result of [`differing_rows`] to changes. Leases that were only prolonged are left
/// out.
#[doc(hidden)]
pub fn to_changes<'a>(
    old: &LeaseBatch,
    new: &LeaseBatch,
    rows: impl Iterator<Item = RowPair<'a>>,
) -> Vec<LeaseChange> {
    let mapping = DictionaryMapping::new(old.dictionary(), new.dictionary());
    let changed = rows.filter(|(a, b)| a.zip(*b).is_none_or(|(a, b)| !mapping.is_same_lease(a, b)));
    let mut changes = Vec::with_capacity(old.len().abs_diff(new.len()));
    changes.extend(changed.map(|(a, b)| LeaseChange {
        old: a.map(|row| old.lease(row)),
        new: b.map(|row| new.lease(row)),
    }));
    changes
}

/// The earliest old expiration among the leases that the new batch prolongs. `None` if it prolongs
/// none.
#[doc(hidden)]
pub fn earliest_prolonged_expiration(
    old: &LeaseBatch,
    new: &LeaseBatch,
) -> Option<HybridTimestamp> {
    let common = old.common_expiration();
    let may_move = new.expirations().any(|expiration| expiration > common);
    let mut on_common = old.accepted_expiring(|expiration| may_move && expiration == common);
    let first = on_common.find(|row| is_prolonged(row, common, new));
    let own = old.accepted_with_own_expiration().iter();
    let prolonged = own
        .filter(|row| is_prolonged(row, common, new))
        .chain(first);
    prolonged.map(|row| row.expiration(common)).min()
}

/// Number of leases that the new batch prolongs although they had expired at `time`.
#[doc(hidden)]
pub fn count_prolonged_after_expiry(
    old: &LeaseBatch,
    new: &LeaseBatch,
    time: ClusterTime,
) -> usize {
    let expired = old.accepted_expiring(|expiration| expiration.time() <= time);
    expired
        .filter(|row| is_prolonged(row, old.common_expiration(), new))
        .count()
}

/// Whether the batch `new` has the same lease as the row `old`, accepted and with a later
/// expiration. `common` is the common expiration of the batch that `old` comes from.
fn is_prolonged(old: &Row, common: HybridTimestamp, new: &LeaseBatch) -> bool {
    new.get(old.group()).is_some_and(|row| {
        row.is_accepted()
            && row.start() == old.start()
            && row.expiration(new.common_expiration()) > old.expiration(common)
    })
}

/// Translates the indexes of an old batch's dictionary to those of a new batch's, so that rows of
/// both can be compared without comparing names.
struct DictionaryMapping {
    nodes: Vec<Option<u32>>,
    names: Vec<Option<u32>>,
}

impl DictionaryMapping {
    fn new(old: &Dictionary, new: &Dictionary) -> Self {
        let new_names: BTreeMap<_, u32> = new.names().iter().zip(0..).collect();
        let names: Vec<_> = old
            .names()
            .iter()
            .map(|name| new_names.get(name).copied())
            .collect();
        let new_nodes: BTreeMap<_, u32> = new.nodes().iter().copied().zip(0..).collect();
        let nodes = old.nodes().iter().map(|node| {
            let name = names.get(node.name as usize).copied().flatten()?;
            new_nodes.get(&DictionaryNode { name, ..*node }).copied()
        });
        Self {
            nodes: nodes.collect(),
            names,
        }
    }

    /// Whether two rows are the same lease. Their expirations may differ.
    #[inline]
    fn is_same_lease(&self, old: &Row, new: &Row) -> bool {
        let is_mapped = |mapping: &[Option<u32>], old: u32, new: u32| {
            mapping.get(old as usize).copied().flatten() == Some(new)
        };
        let same_candidate = match (old.candidate(), new.candidate()) {
            (Some(old), Some(new)) => is_mapped(&self.names, old, new),
            (old, new) => old == new,
        };
        old.packed_start() == new.packed_start()
            && old.is_accepted() == new.is_accepted()
            && old.is_prolongable() == new.is_prolongable()
            && is_mapped(&self.nodes, old.holder(), new.holder())
            && same_candidate
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::workload::Workload;

    #[test]
    fn diff_ignores_dictionary_order() {
        let batch = Workload::Churn.with_tables(4);
        let leases: Vec<Lease> = batch.owned_leases().collect();
        let reversed = LeaseBatch::from_leases(leases.iter().rev());
        let reversed = reversed.expect("the same leases");
        assert_eq!(diff(&batch, &reversed), []);

        let mut altered = leases.clone();
        altered[7].accepted ^= true;
        altered.remove(3);
        let altered = LeaseBatch::from_leases(&altered).expect("one lease less");
        let changes = diff(&batch, &altered);
        assert_eq!(changes.len(), 2);
        assert_eq!(
            (&changes[0].old, &changes[0].new),
            (&Some(leases[3].clone()), &None)
        );
        assert_eq!(changes[1].old, Some(leases[7].clone()));
        assert_eq!(diff(&altered, &batch).len(), 2);
    }

    #[test]
    fn changes_of_a_first_batch_are_those_from_an_empty_one() {
        for workload in [Workload::Steady, Workload::Churn] {
            let batch = workload.with_tables(4);
            let listed = LeaseChanges::from(diff(&LeaseBatch::default(), &batch));
            let first = LeaseChanges::all_of(batch.clone());
            assert_eq!(first.count(), listed.len());
            for node in batch.dictionary().nodes() {
                assert_eq!(first.of_holder(node.id), listed.of_holder(node.id));
            }
            assert!(first.0.list.get().is_none());
            assert_eq!(first[..], listed[..]);
        }
    }

    #[test]
    fn prolonged_leases_are_not_changes() {
        let batch = Workload::Steady.with_tables(2);
        let mut renewed = batch.clone();
        renewed.set_common_expiration(batch.common_expiration().plus_millis(2500));
        assert_eq!(diff(&batch, &renewed), []);
        let leases: Vec<Lease> = renewed.owned_leases().collect();
        let decoded = LeaseBatch::from_leases(&leases).expect("the same leases");
        assert_eq!(diff(&batch, &decoded), []);
    }

    #[test]
    fn earliest_expiration_of_prolonged_leases() {
        let batch = Workload::Steady.with_tables(2);
        let common = batch.common_expiration();
        let mut renewed = batch.clone();
        assert_eq!(earliest_prolonged_expiration(&batch, &renewed), None);
        renewed.set_common_expiration(common.plus_millis(2500));
        assert_eq!(
            earliest_prolonged_expiration(&batch, &renewed),
            Some(common)
        );
        // Most leases belong to a dead node and are not renewed. Their expiration becomes the
        // common one, so the renewed leases have own expirations.
        let mut leases: Vec<Lease> = batch.owned_leases().collect();
        for lease in &mut leases[..40] {
            lease.expiration = common.plus_millis(10);
        }
        let before = LeaseBatch::from_leases(&leases).unwrap();
        for lease in &mut leases[40..] {
            lease.expiration = common.plus_millis(2500);
        }
        let after = LeaseBatch::from_leases(&leases).unwrap();
        assert_ne!(before.common_expiration(), common);
        assert_eq!(earliest_prolonged_expiration(&before, &after), Some(common));
        // A lease that was not accepted before is not prolonged.
        leases[45].accepted = false;
        let waiting = LeaseBatch::from_leases(&leases[45..46]).unwrap();
        assert_eq!(earliest_prolonged_expiration(&waiting, &after), None);
    }
}
