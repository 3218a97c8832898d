//! Changes from one batch to the next.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use crate::model::batch::LeaseBatch;
use crate::model::dictionary::{Dictionary, Node};
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, NodeId};
use crate::model::lease::Lease;
use crate::model::row::Row;
use crate::model::rows::RowPair;

/// One stored revision of the leases. It is decoded once and shared by all watchers.
#[derive(Clone, Debug)]
pub struct LeaseUpdate {
    /// Revision that stored the batch.
    pub revision: u64,
    /// Revision of the batch that `changes` starts from.
    pub previous_revision: u64,
    /// Time of the write on the driver's clock.
    pub time: HybridTimestamp,
    /// The batch.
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
    /// The lease before.
    pub old: Option<Lease>,
    /// The lease after.
    pub new: Option<Lease>,
}

impl LeaseChange {
    /// The group.
    pub fn group(&self) -> Option<GroupId> {
        Some(self.new.as_ref().or(self.old.as_ref())?.group)
    }
}

/// Changes, ascending by group. Clones share them, and each node finds its own without reading the others.
#[derive(Clone, Debug, Default)]
pub struct LeaseChanges(Arc<SharedChanges>);

#[derive(Debug, Default)]
struct SharedChanges {
    list: Vec<LeaseChange>,
    /// Positions of the changes in which a node has an accepted lease, before or after.
    by_holder: OnceLock<BTreeMap<NodeId, Vec<u32>>>,
    has_offers: OnceLock<bool>,
}

impl LeaseChanges {
    /// The changes of a node's accepted leases.
    pub(crate) fn of_holder(&self, holder: NodeId) -> impl Iterator<Item = &LeaseChange> {
        let by_holder = self.0.by_holder.get_or_init(|| {
            let mut by_holder = BTreeMap::<_, Vec<_>>::new();
            for (position, change) in (0..).zip(self.iter()) {
                let holder =
                    |it: &Option<Lease>| Some(it.as_ref().filter(|it| it.accepted)?.holder_id);
                let (old, new) = (holder(&change.old), holder(&change.new));
                for holder in old.into_iter().chain(new.filter(|_| new != old)) {
                    by_holder.entry(holder).or_default().push(position);
                }
            }
            by_holder
        });
        let positions = by_holder.get(&holder).into_iter().flatten();
        positions.filter_map(|position| self.get(*position as usize))
    }

    /// Whether a new or changed lease is not accepted.
    pub(crate) fn has_offers(&self) -> bool {
        let is_offer = |it: &LeaseChange| it.new.as_ref().is_some_and(|lease| !lease.accepted);
        *self.0.has_offers.get_or_init(|| self.iter().any(is_offer))
    }

    /// Whether one is a clone of the other.
    pub(crate) fn is_shared_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl From<Vec<LeaseChange>> for LeaseChanges {
    fn from(list: Vec<LeaseChange>) -> Self {
        Self(Arc::new(SharedChanges {
            list,
            ..SharedChanges::default()
        }))
    }
}

impl Deref for LeaseChanges {
    type Target = [LeaseChange];

    fn deref(&self) -> &[LeaseChange] {
        &self.0.list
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

/// The rows that differ between two batches, ascending by group. A lease that has the common expiration in both does not.
pub(crate) fn differing_rows<'a>(
    old: &'a LeaseBatch,
    new: &'a LeaseBatch,
) -> impl Iterator<Item = RowPair<'a>> {
    let mapping = DictionaryMapping::new(old.dictionary(), new.dictionary());
    let is_same = move |a: &Row, b: &Row| {
        a.own_expiration() == b.own_expiration() && mapping.is_same_lease(a, b)
    };
    old.rows().differences(new.rows(), is_same)
}

/// The changes among [`differing_rows`].
pub(crate) fn to_changes<'a>(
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

/// Number of leases that the new batch prolongs although they had expired at `time` (milliseconds).
pub fn count_prolonged_after_expiry(old: &LeaseBatch, new: &LeaseBatch, time: u64) -> usize {
    let expired = old.accepted_expiring(|expiration| expiration.physical() <= time);
    (expired.filter(|row| is_prolonged(row, old.common_expiration(), new))).count()
}

/// Whether the new batch prolongs an accepted lease of a batch with this common expiration.
fn is_prolonged(old: &Row, common: HybridTimestamp, new: &LeaseBatch) -> bool {
    new.get(old.group()).is_some_and(|row| {
        row.is_accepted()
            && row.start() == old.start()
            && row.expiration(new.common_expiration()) > old.expiration(common)
    })
}

/// Indexes in a new dictionary by indexes in an old one, for comparing rows without comparing
/// names.
struct DictionaryMapping {
    nodes: Vec<Option<u32>>,
    names: Vec<Option<u32>>,
}

impl DictionaryMapping {
    fn new(old: &Dictionary, new: &Dictionary) -> Self {
        let new_names: BTreeMap<_, u32> = new.names().iter().zip(0..).collect();
        let names: Vec<_> = (old.names().iter())
            .map(|name| new_names.get(name).copied())
            .collect();
        let new_nodes: BTreeMap<_, u32> = new.nodes().iter().copied().zip(0..).collect();
        let nodes = old.nodes().iter().map(|node| {
            let name = names.get(node.name as usize).copied().flatten()?;
            new_nodes.get(&Node { name, ..*node }).copied()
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
        let leases: Vec<Lease> = batch.leases().collect();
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
    fn prolonged_leases_are_not_changes() {
        let batch = Workload::Steady.with_tables(2);
        let mut renewed = batch.clone();
        renewed.set_common_expiration(batch.common_expiration().plus_millis(2500));
        assert_eq!(diff(&batch, &renewed), []);
        let leases: Vec<Lease> = renewed.leases().collect();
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
        // Most leases belong to a dead node, so the prolonged ones are not on the common
        // expiration.
        let mut leases: Vec<Lease> = batch.leases().collect();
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
