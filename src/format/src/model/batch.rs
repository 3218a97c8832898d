//! [`LeaseBatch`] holds all leases of a cluster at one revision. The driver edits and stores a
//! batch at each renewal, and the formats encode and decode it.
//!
//! A *row* is one lease in its compact form. Leases that are renewed together share the batch's
//! *common expiration*, and any other lease has an *own expiration* in its row.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::Hash;
use std::sync::Arc;

use foldhash::{HashMap, HashMapExt};
use thiserror::Error;

use crate::model::dictionary::{Dictionary, DictionaryBuilder, DictionaryNode, UsedEntries};
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, GroupKind, NodeId};
use crate::model::lease::{Lease, LeaseRef};
use crate::model::row::Row;
use crate::model::row_builder::RowBuilder;
use crate::model::rows::{HolderCounts, Rows};

/// Leases sorted by group, at most one for each group.
///
/// Rows take 32 bytes and refer to nodes by index into a dictionary. The common expiration is
/// stored once, so renewing a million leases is one assignment. Cloning a batch shares its rows,
/// and a changed batch shares those that are not near a change.
///
/// # Examples
///
/// ```
/// use leasehold_format::{HybridTimestamp, Incarnation, Lease, LeaseBatch, NodeId};
///
/// let holder = Incarnation { name: "node1".into(), id: NodeId::from_halves(1, 2) };
/// let start = HybridTimestamp::new(1_700_000_000_000, 0)?;
/// let lease = Lease::new("table/1/0".parse()?, &holder, start, start.plus_millis(5_000));
/// let mut batch = LeaseBatch::from_leases([&lease])?;
///
/// // One call renews all leases that share the common expiration.
/// let renewed = start.plus_millis(7_500);
/// batch.set_common_expiration(renewed);
/// let row = batch.get(lease.group).ok_or("no lease")?;
/// assert_eq!(batch.lease(row).expiration, renewed);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct LeaseBatch {
    common: HybridTimestamp,
    dictionary: Arc<Dictionary>,
    rows: Arc<Rows>,
    /// Positions of the rows in the order in which the leases were given. `None` if that is the
    /// order of the rows.
    arrival_order: Option<Arc<[u32]>>,
}

impl Default for LeaseBatch {
    fn default() -> Self {
        Self::from_checked(HybridTimestamp::MIN, Dictionary::default(), Vec::new())
    }
}

impl LeaseBatch {
    /// Builds a batch from leases in any order. They can be [`LeaseRef`] values, or references to
    /// those or to owned leases.
    ///
    /// The dictionary follows the order of the leases. The most frequent expiration becomes the
    /// common one, or the earliest of equally frequent ones. Fails if two leases have the same
    /// group.
    pub fn from_leases<'a>(
        leases: impl IntoIterator<Item: Into<LeaseRef<'a>>>,
    ) -> Result<Self, BatchError> {
        let mut builder = RowBuilder::new();
        // The first expiration is a guess for the common one, which is usually right.
        let mut first_expiration = None;
        let rows = leases.into_iter().map(|lease| {
            let lease = lease.into();
            let common = *first_expiration.get_or_insert(lease.expiration);
            builder.build(lease, common)
        });
        let rows = rows.collect();
        let common = first_expiration.unwrap_or(HybridTimestamp::MIN);
        Self::from_unsorted_rows(common, builder.finish(), rows)
    }

    /// Builds a batch from rows in any order. `common` is the expiration of the rows without an own
    /// one. If it is not the most frequent one, all rows are rewritten.
    #[doc(hidden)]
    pub fn from_unsorted_rows(
        mut common: HybridTimestamp,
        dictionary: Dictionary,
        mut rows: Vec<Row>,
    ) -> Result<Self, BatchError> {
        let mut arrival_order = None;
        if !rows.is_sorted_by(|a, b| a.group() < b.group()) {
            arrival_order = Some(sort_by_group(&mut rows)?.into());
        }
        let own_expirations = rows.iter().filter_map(Row::own_expiration).count();
        // If more than half of the rows have the common expiration, no other one can be more
        // frequent.
        if 2 * own_expirations >= rows.len() {
            let old = common;
            common = most_frequent(rows.iter().map(|row| row.expiration(old)))
                .map_or(HybridTimestamp::MIN, |(common, _)| common);
            for row in &mut rows {
                *row = row.with_expiration(row.expiration(old), common);
            }
        }
        Ok(Self {
            arrival_order,
            ..Self::from_checked(common, dictionary, rows)
        })
    }

    /// Builds a batch from rows that the caller has checked: strictly ascending by group, indexes
    /// within the dictionary, no own expiration equal to the common one.
    #[doc(hidden)]
    pub fn from_checked(common: HybridTimestamp, dictionary: Dictionary, rows: Vec<Row>) -> Self {
        debug_assert!(rows.iter().all(|row| row.own_expiration() != Some(common)));
        debug_assert!(rows.is_sorted_by(|a, b| a.group() < b.group()));
        Self {
            common,
            dictionary: Arc::new(dictionary),
            rows: Arc::new(rows.into()),
            arrival_order: None,
        }
    }

    /// Returns a copy of this batch with `edits` applied, which must ascend by group. The copy uses
    /// `dictionary`, which must begin with all entries of this batch's dictionary, so that
    /// unchanged rows stay valid.
    pub(crate) fn edited(
        &self,
        dictionary: Arc<Dictionary>,
        edits: &[(GroupId, Option<Row>)],
    ) -> Self {
        Self {
            common: self.common,
            dictionary,
            rows: match edits {
                [] => Arc::clone(&self.rows),
                _ => Arc::new(self.rows.edited(edits)),
            },
            arrival_order: None,
        }
    }

    /// The dictionary, for sharing with another batch.
    pub(crate) fn shared_dictionary(&self) -> &Arc<Dictionary> {
        &self.dictionary
    }

    /// Number of leases.
    #[inline]
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether there is no lease.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The rows, ascending by group.
    #[inline]
    pub fn rows(&self) -> &Rows {
        &self.rows
    }

    /// The expiration of all rows without an own one.
    #[inline]
    pub fn common_expiration(&self) -> HybridTimestamp {
        self.common
    }

    /// The nodes that the rows refer to by index.
    #[inline]
    pub fn dictionary(&self) -> &Dictionary {
        &self.dictionary
    }

    /// Whether both batches share the same rows in memory, so that at most the common expiration
    /// differs. O(1).
    #[inline]
    #[doc(hidden)]
    pub fn shares_rows_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.rows, &other.rows) && Arc::ptr_eq(&self.dictionary, &other.dictionary)
    }

    /// Whether both batches have equal rows and dictionaries, so that at most the common expiration
    /// differs. O(1) if they share them, otherwise O(n).
    #[doc(hidden)]
    pub fn has_equal_rows(&self, other: &Self) -> bool {
        self.shares_rows_with(other)
            || (self.dictionary == other.dictionary && self.rows == other.rows)
    }

    /// Shares the rows of another batch, which must [be equal](Self::has_equal_rows), and frees its
    /// own copy.
    #[must_use]
    pub(crate) fn reuse_rows_of(mut self, other: &Self) -> Self {
        debug_assert!(self.has_equal_rows(other));
        self.rows = Arc::clone(&other.rows);
        self.dictionary = Arc::clone(&other.dictionary);
        self
    }

    /// The row of a group.
    #[inline]
    pub fn get(&self, group: GroupId) -> Option<&Row> {
        self.rows.search(group).ok().map(|(_, row)| row)
    }

    /// The first lease of a zone. Zones come after all tables.
    #[doc(hidden)]
    pub fn first_zone(&self) -> Option<&Row> {
        self.rows
            .iter_from_group(GroupId::first_of(GroupKind::Zone, i32::MIN))
            .next()
    }

    /// Id of the holder of a row of this batch.
    #[inline]
    pub fn holder_id(&self, row: &Row) -> NodeId {
        self.dictionary.node(row.holder()).0
    }

    /// The nodes that hold leases, each with the number of its leases, accepted or not.
    #[doc(hidden)]
    pub fn lease_counts(&self) -> impl Iterator<Item = (&DictionaryNode, usize)> {
        let counts = self
            .rows
            .summary()
            .holders
            .iter()
            .map(|holder| holder.leases);
        self.dictionary
            .nodes()
            .iter()
            .zip(counts)
            .filter(|(_, count)| *count > 0)
    }

    /// The expirations of the accepted leases. They are in no order and can repeat.
    #[doc(hidden)]
    pub fn expirations(&self) -> impl Iterator<Item = HybridTimestamp> {
        let common = self.holders_on_common().next().map(|_| self.common);
        let own = self.own_expirations().map(|(_, expiration, _)| expiration);
        common.into_iter().chain(own)
    }

    /// The expirations of accepted leases that don't use the common one. Each item is a holder, an
    /// expiration, and the number of that holder's leases with this expiration.
    #[doc(hidden)]
    #[inline]
    pub fn own_expirations(&self) -> impl Iterator<Item = (NodeId, HybridTimestamp, usize)> {
        let counts = self.rows.summary().own_expirations.iter();
        counts.map(|((holder, own), count)| (self.dictionary.node(*holder).0, *own, *count))
    }

    /// The numbers of accepted leases by holder and expiration, without reading any row.
    #[doc(hidden)]
    pub fn accepted_counts(&self) -> impl Iterator<Item = (NodeId, HybridTimestamp, usize)> {
        let on_common = self
            .holders_on_common()
            .map(|(holder, counts)| (holder, self.common_expiration(), counts.on_common));
        on_common.chain(self.own_expirations())
    }

    /// The expirations of the accepted leases of one node.
    #[doc(hidden)]
    pub fn expirations_of(&self, holder: NodeId) -> HolderExpirations {
        let own = self.own_expirations().filter(|(id, ..)| *id == holder);
        let on_common = self.holders_on_common().filter(|(id, _)| *id == holder);
        HolderExpirations {
            on_common: on_common.map(|(_, counts)| counts.on_common).sum(),
            own: own
                .map(|(_, expiration, count)| (expiration, count))
                .collect(),
        }
    }

    /// The holders of accepted leases with the common expiration, each with the numbers of its
    /// leases.
    #[doc(hidden)]
    #[inline]
    pub fn holders_on_common(&self) -> impl Iterator<Item = (NodeId, &HolderCounts)> {
        let holders = self
            .dictionary
            .nodes()
            .iter()
            .zip(&self.rows.summary().holders);
        let holders = holders.filter(|(_, counts)| counts.on_common > 0);
        holders.map(|(node, counts)| (node.id, counts))
    }

    /// The accepted leases that have an own expiration, ascending by group.
    #[doc(hidden)]
    pub fn accepted_with_own_expiration(&self) -> &Rows {
        &self.rows.summary().with_own_expiration
    }

    /// The accepted leases whose expiration satisfies a predicate, ascending by group. This reads
    /// all rows only if the common expiration satisfies it.
    #[doc(hidden)]
    pub fn accepted_expiring(
        &self,
        matches: impl Fn(HybridTimestamp) -> bool,
    ) -> impl Iterator<Item = &Row> {
        let rows = if matches(self.common) && self.holders_on_common().next().is_some() {
            self.rows.iter()
        } else if self.own_expirations().any(|(_, own, _)| matches(own)) {
            self.accepted_with_own_expiration().iter()
        } else {
            self.rows.iter_from(self.len())
        };
        rows.filter(move |row| row.is_accepted() && matches(row.expiration(self.common)))
    }

    /// The rows in the order in which the leases were given to [`from_leases`](Self::from_leases)
    /// or stored in a `naive` batch; otherwise by group.
    pub fn rows_in_arrival_order(&self) -> impl Iterator<Item = &Row> {
        let order = self.arrival_order.as_deref();
        let by_group = order.is_none().then(|| self.rows.iter());
        let positions = order.unwrap_or_default().iter();
        let by_arrival = positions.map(|position| &self.rows[*position as usize]);
        by_group.into_iter().flatten().chain(by_arrival)
    }

    /// The rows in the order of [`rows_in_arrival_order`](Self::rows_in_arrival_order), from index
    /// `first` on. The iterator is built from a range of indexes, so that `collect` knows its exact
    /// length and need not check the capacity for each item.
    #[inline]
    fn rows_from(&self, first: usize) -> impl ExactSizeIterator<Item = &Row> {
        let rows = self.rows();
        let order = self.arrival_order.as_deref();
        let undivided = rows.as_slice().unwrap_or_default();
        (first..rows.len()).map(move |arrival| {
            let position = order.map_or(arrival, |order| order[arrival] as usize);
            undivided.get(position).unwrap_or_else(|| &rows[position])
        })
    }

    /// The owned form of a row of this batch.
    #[inline]
    pub fn lease(&self, row: &Row) -> Lease {
        row.to_lease(&self.dictionary, self.common)
    }

    /// All leases, in [arrival order](Self::rows_in_arrival_order). They borrow their names from
    /// the batch.
    #[inline]
    pub fn leases(&self) -> impl ExactSizeIterator<Item = LeaseRef<'_>> {
        self.leases_from(0)
    }

    /// The leases in arrival order, without the first `first` ones. Skipping is O(1).
    #[inline]
    pub fn leases_from(&self, first: usize) -> impl ExactSizeIterator<Item = LeaseRef<'_>> {
        let dictionary = self.dictionary();
        let common = self.common;
        self.rows_from(first)
            .map(move |row| row.to_lease_ref(dictionary, common))
    }

    /// All leases in arrival order, as values that can outlive the batch. This is slower than
    /// [`leases`](Self::leases), because it counts the references to each name.
    #[inline]
    pub fn owned_leases(&self) -> impl ExactSizeIterator<Item = Lease> {
        self.rows_from(0).map(|row| self.lease(row))
    }

    /// Sets the expiration of all rows without an own one. O(1).
    ///
    /// If the own expiration of a row equals the new common one, call [`apply`](Self::apply) for
    /// that row afterwards.
    pub fn set_common_expiration(&mut self, common: HybridTimestamp) {
        self.common = common;
    }

    /// Replaces and adds (`Some`) or removes (`None`) leases. Afterwards the dictionary has the
    /// used entries only, in order of first use.
    pub fn apply(&mut self, changes: &BTreeMap<GroupId, Option<Lease>>) {
        if !changes.is_empty() {
            self.edit(changes.iter());
            self.normalize_dictionary();
        }
    }

    /// Like [`apply`](Self::apply) for changes that ascend by group, but the dictionary only grows.
    /// So no other row changes.
    #[doc(hidden)]
    pub fn edit<'a>(&mut self, changes: impl Iterator<Item = (&'a GroupId, &'a Option<Lease>)>) {
        self.edit_borrowed(changes.map(|(group, lease)| (*group, lease.as_ref().map(Into::into))));
    }

    /// Like [`edit`](Self::edit), for leases that borrow their names.
    #[doc(hidden)]
    pub fn edit_borrowed<'a>(
        &mut self,
        changes: impl Iterator<Item = (GroupId, Option<LeaseRef<'a>>)>,
    ) {
        let mut changes = changes.peekable();
        if changes.peek().is_none() {
            return;
        }
        let mut dictionary =
            DictionaryBuilder::from_dictionary(Dictionary::clone(&self.dictionary));
        let mut to_row = |lease| Row::of(lease, self.common, &mut dictionary);
        let edits = changes.map(|(group, lease)| (group, lease.map(&mut to_row)));
        let edits: Vec<_> = edits.collect();
        *self = self.edited(Arc::new(dictionary.finish()), &edits);
    }

    /// This batch in the form that a [delta log](crate::codec::delta) requires: in the order of
    /// groups, with the most frequent expiration as the common one, and with only the used
    /// dictionary entries, in order of first use.
    #[must_use]
    #[doc(hidden)]
    pub fn normalized(mut self) -> Self {
        self.normalize_expirations();
        self.normalize_dictionary();
        self
    }

    /// Makes the most frequent expiration the common one (the earliest of equally frequent ones),
    /// and removes own expirations that equal it. Forgets the arrival order.
    #[doc(hidden)]
    pub fn normalize_expirations(&mut self) {
        self.arrival_order = None;
        if self.rows.are_known_to_be_on_common() {
            return;
        }
        let old = self.common;
        let (mut on_common, mut is_own_common) = (0, false);
        self.rows.iter().for_each(|row| {
            on_common += usize::from(row.expiration(old) == old);
            is_own_common |= row.own_expiration() == Some(old);
        });
        let common = if 2 * on_common > self.rows.len() {
            old
        } else {
            let all = self.rows.iter().map(|row| row.expiration(old));
            most_frequent(all).map_or(HybridTimestamp::MIN, |(common, _)| common)
        };
        if common != old || is_own_common {
            self.common = common;
            self.map_rows(|row| row.with_expiration(row.expiration(old), common));
        }
    }

    fn map_rows(&mut self, map: impl Fn(&Row) -> Row) {
        self.rows = Arc::new(self.rows.iter().map(map).collect::<Vec<_>>().into());
    }

    /// Removes unused entries from the dictionary and sorts the others by first use.
    #[doc(hidden)]
    pub fn normalize_dictionary(&mut self) {
        let old = self.clone();
        let used = old.used_entries();
        if used.is_whole_dictionary() {
            return;
        }
        self.map_rows(|row| {
            let candidate = row.candidate().map(|name| used.name(name));
            row.reindexed(
                used.node(row.holder()),
                candidate.unwrap_or(Row::NO_CANDIDATE),
            )
        });
        self.dictionary = Arc::new(used.build_dictionary());
    }

    /// The dictionary entries that the rows use.
    pub(crate) fn used_entries(&self) -> UsedEntries<'_> {
        let rows = self.rows.iter();
        UsedEntries::new(
            &self.dictionary,
            rows.map(|row| (row.holder(), row.candidate())),
        )
    }
}

impl PartialEq for LeaseBatch {
    /// Whether both hold the same leases. Dictionaries and arrival orders may differ.
    fn eq(&self, other: &Self) -> bool {
        let same = |(a, b): (&Row, &Row)| {
            a.id() == b.id()
                && a.expiration(self.common) == b.expiration(other.common)
                && a.is_accepted() == b.is_accepted()
                && a.is_prolongable() == b.is_prolongable()
                && self.dictionary.node(a.holder()) == other.dictionary.node(b.holder())
                && a.candidate().map(|index| self.dictionary.name(index))
                    == b.candidate().map(|index| other.dictionary.name(index))
        };
        self.len() == other.len() && self.rows.iter().zip(other.rows.iter()).all(same)
    }
}

/// Sorts rows by group. Returns the new position of each row, in their old order.
fn sort_by_group(rows: &mut Vec<Row>) -> Result<Vec<u32>, BatchError> {
    let mut groups: Vec<(GroupId, u32)> = rows.iter().map(Row::group).zip(0..).collect();
    groups.sort_unstable_by_key(|(group, _)| *group);
    if let Some(pair) = groups.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return Err(BatchError::DuplicateGroup(pair[0].0));
    }
    let mut positions = vec![0; rows.len()];
    for (position, (_, arrival)) in (0..).zip(&groups) {
        positions[*arrival as usize] = position;
    }
    *rows = groups
        .iter()
        .map(|(_, arrival)| rows[*arrival as usize])
        .collect();
    Ok(positions)
}

/// The expirations of one node's accepted leases. The common expiration is only noted as being in
/// use, so this value can be reused for later batches that differ in nothing but the common
/// expiration.
#[derive(Debug, Default)]
#[doc(hidden)]
pub struct HolderExpirations {
    /// Number of leases with the common expiration.
    on_common: usize,
    /// The other expirations, each with the number of its leases.
    own: Vec<(HybridTimestamp, usize)>,
}

impl HolderExpirations {
    /// Lists the expirations in no particular order, taking the common one from `batch`. That batch
    /// must [share its rows](LeaseBatch::shares_rows_with) with the one from which this value was
    /// made.
    #[inline]
    pub fn in_batch(&self, batch: &LeaseBatch) -> impl Iterator<Item = HybridTimestamp> + use<'_> {
        self.counts(batch).map(|(expiration, _)| expiration)
    }

    /// The number of leases whose expiration satisfies a predicate. `batch` has the same meaning as
    /// for [`in_batch`](Self::in_batch).
    #[inline]
    pub fn count(&self, batch: &LeaseBatch, matches: impl Fn(HybridTimestamp) -> bool) -> u64 {
        let matching = self
            .counts(batch)
            .filter(|(expiration, _)| matches(*expiration));
        matching.map(|(_, count)| count as u64).sum()
    }

    #[inline]
    fn counts(
        &self,
        batch: &LeaseBatch,
    ) -> impl Iterator<Item = (HybridTimestamp, usize)> + use<'_> {
        let common = (self.on_common > 0).then_some((batch.common, self.on_common));
        common.into_iter().chain(self.own.iter().copied())
    }
}

/// The most frequent value and its count. Of equally frequent ones, the smallest.
#[doc(hidden)]
pub fn most_frequent<T: Ord + Copy + Hash>(values: impl Iterator<Item = T>) -> Option<(T, usize)> {
    // Equal values mostly follow each other, so there are few runs to add up.
    let mut runs: Vec<(T, usize)> = Vec::new();
    values.for_each(|value| match runs.last_mut() {
        Some((last, count)) if *last == value => *count += 1,
        _ => runs.push((value, 1)),
    });
    longest_total(runs)
}

/// Adds up the lengths of each value's runs, and returns the value with the largest sum. This is
/// separate from [`most_frequent`] so that it is not compiled again for each type of iterator.
fn longest_total<T: Ord + Copy + Hash>(runs: Vec<(T, usize)>) -> Option<(T, usize)> {
    let mut totals = HashMap::with_capacity(runs.len());
    for (value, count) in runs {
        *totals.entry(value).or_default() += count;
    }
    totals
        .into_iter()
        .max_by_key(|(value, total)| (*total, Reverse(*value)))
}

/// Why leases can't form a batch.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BatchError {
    /// Two leases have the same group.
    #[error("{0} has two leases, but a batch holds at most one lease for each partition")]
    DuplicateGroup(GroupId),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ids::Incarnation;

    fn ts(physical: u64) -> HybridTimestamp {
        HybridTimestamp::new(physical, 0).unwrap()
    }

    fn lease(object: i32, holder: &str, expiration: u64) -> Lease {
        let holder = Incarnation {
            name: holder.into(),
            id: NodeId::from_halves(1, holder.len() as u64),
        };
        let group = GroupId::first_of(GroupKind::Table, object);
        Lease::new(group, &holder, ts(5), ts(expiration))
    }

    #[test]
    fn row_takes_32_bytes() {
        assert_eq!(size_of::<Row>(), 32);
    }

    #[test]
    fn batch_is_sorted_and_keeps_the_arrival_order() {
        let leases = [lease(3, "c", 9), lease(1, "aa", 8), lease(2, "c", 9)];
        let batch = LeaseBatch::from_leases(&leases).unwrap();
        assert_eq!(batch.common_expiration(), ts(9));
        assert!(batch.rows().iter().is_sorted_by_key(Row::group));
        assert_eq!(batch.leases().collect::<Vec<_>>(), leases);
        let names: Vec<_> = batch.dictionary().names().iter().map(|n| &**n).collect();
        assert_eq!(names, ["c", "aa"], "the dictionary is in arrival order");
        assert_eq!(batch.lease(batch.get(leases[1].group).unwrap()), leases[1]);
    }

    #[test]
    fn borrowed_leases_equal_the_owned_ones_and_build_the_same_batch() {
        let mut leases: Vec<_> = (0..40).map(|table| lease(table * 7 % 40, "a", 9)).collect();
        leases[0].expiration = ts(8);
        leases[1].proposed_candidate = Some("b".into());
        leases[2].accepted = false;
        leases[3].prolongable = false;
        let mut batch = LeaseBatch::from_leases(&leases).unwrap();
        assert_eq!(batch.common_expiration(), ts(9));
        assert!(batch.leases().map(LeaseRef::to_lease).eq(leases.clone()));
        let borrowed: Vec<_> = batch.leases().collect();
        assert_eq!(
            serde_json::to_string(&borrowed).unwrap(),
            serde_json::to_string(&leases).unwrap()
        );
        assert!(
            LeaseBatch::from_leases(&borrowed)
                .unwrap()
                .owned_leases()
                .eq(leases.clone())
        );

        // An edit divides the rows into chunks, and forgets the arrival order.
        batch.apply(&BTreeMap::from([(leases.remove(9).group, None)]));
        leases.sort_by_key(|lease| lease.group);
        for first in 0..45 {
            assert!(
                batch
                    .leases_from(first)
                    .eq(leases.iter().skip(first).cloned())
            );
        }
    }

    #[test]
    fn earliest_of_equally_frequent_expirations_is_common() {
        let leases = [lease(1, "a", 9), lease(2, "a", 8)];
        let batch = LeaseBatch::from_leases(&leases).unwrap();
        assert_eq!(batch.common_expiration(), ts(8));
    }

    #[test]
    fn most_frequent_value_counts_all_its_runs() {
        assert_eq!(most_frequent([2, 1, 1, 2, 3, 2].into_iter()), Some((2, 3)));
        assert_eq!(most_frequent([2, 2, 1, 3, 1].into_iter()), Some((1, 2)));
    }

    #[test]
    fn two_leases_of_a_group_are_refused() {
        let twice = [lease(1, "a", 9), lease(2, "a", 8), lease(1, "b", 9)];
        assert_eq!(
            LeaseBatch::from_leases(&twice),
            Err(BatchError::DuplicateGroup(twice[0].group))
        );
        assert!(LeaseBatch::from_leases([&twice[0], &twice[2]]).is_err());
    }

    #[test]
    fn apply_changes_leases_and_normalizes_the_dictionary() {
        let leases = [lease(1, "a", 9), lease(3, "bb", 9), lease(5, "a", 9)];
        let mut batch = LeaseBatch::from_leases(&leases).unwrap();
        let shared = batch.clone();
        let granted = |object, holder| {
            let lease = Lease {
                proposed_candidate: Some("candidate".into()),
                ..lease(object, holder, 77)
            };
            (lease.group, Some(lease))
        };
        let removed = (leases[1].group, None);
        let changes = BTreeMap::from([granted(0, "ccc"), removed, granted(5, "dddd")]);
        batch.apply(&changes);
        let holders: Vec<_> = batch.leases().map(|l| l.holder_name.to_string()).collect();
        assert_eq!(holders, ["ccc", "a", "dddd"]);
        let names: Vec<_> = batch.dictionary().names().iter().map(|n| &**n).collect();
        assert_eq!(names, ["ccc", "candidate", "a", "dddd"]);
        assert_eq!(batch.leases().next().unwrap().expiration, ts(77));
        assert_eq!(shared.leases().collect::<Vec<_>>(), leases, "copy on write");
    }

    #[test]
    fn renewal_shares_the_rows() {
        let batch = LeaseBatch::from_leases(&[lease(1, "a", 9)]).unwrap();
        let mut renewed = batch.clone();
        renewed.set_common_expiration(ts(14));
        assert!(renewed.shares_rows_with(&batch));
        assert_eq!(renewed.leases().next().unwrap().expiration, ts(14));
        assert_ne!(renewed, batch);
    }
}
