//! All leases of a cluster at one revision.

use std::collections::BTreeMap;
use std::sync::Arc;

use thiserror::Error;

use crate::model::dictionary::{Dictionary, DictionaryBuilder, UsedEntries};
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::GroupId;
use crate::model::lease::{Lease, LeaseId, LeaseState};

/// Leases sorted by group, at most one for each group.
///
/// Rows take 32 bytes and refer to nodes by index into a dictionary. The common expiration is
/// stored once, so renewing a million leases is one assignment. Cloning a batch shares its rows.
#[derive(Clone, Debug)]
pub struct LeaseBatch {
    common: HybridTimestamp,
    dictionary: Arc<Dictionary>,
    rows: Arc<Vec<Row>>,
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
    /// Builds a batch from leases in any order, which the dictionary follows. The most frequent
    /// expiration becomes the common one, the earliest of equally frequent ones.
    pub fn from_leases<'a>(
        leases: impl IntoIterator<Item = &'a Lease>,
    ) -> Result<Self, BatchError> {
        let leases = leases.into_iter();
        let mut dictionary = DictionaryBuilder::default();
        let mut rows = Vec::with_capacity(leases.size_hint().0);
        for lease in leases {
            rows.push(Row::of(lease, None, &mut dictionary));
        }
        Self::from_unsorted_rows(dictionary.finish(), rows)
    }

    /// Builds a batch from rows in any order, each with an own expiration.
    pub(crate) fn from_unsorted_rows(
        dictionary: Dictionary,
        mut rows: Vec<Row>,
    ) -> Result<Self, BatchError> {
        let mut arrival_order = None;
        if !rows.is_sorted_by_key(Row::group) {
            let mut by_group: Vec<u32> = (0..rows.len() as u32).collect();
            by_group.sort_by_key(|arrival| rows[*arrival as usize].group);
            let mut order = vec![0; rows.len()];
            for (position, arrival) in by_group.iter().enumerate() {
                order[*arrival as usize] = position as u32;
            }
            rows = (by_group.iter())
                .map(|arrival| rows[*arrival as usize])
                .collect();
            arrival_order = Some(order.into());
        }
        if let Some(pair) = rows.windows(2).find(|pair| pair[0].group == pair[1].group) {
            return Err(BatchError::DuplicateGroup(pair[0].group));
        }
        let common = most_frequent(rows.iter().filter_map(|row| row.expiration))
            .map_or(HybridTimestamp::MIN, |(common, _)| common);
        for row in &mut rows {
            row.expiration = row.expiration.filter(|own| *own != common);
        }
        Ok(Self {
            arrival_order,
            ..Self::from_checked(common, dictionary, rows)
        })
    }

    /// Builds a batch from rows that the caller has checked: strictly ascending by group, indexes
    /// within the dictionary, no own expiration equal to the common one.
    pub(crate) fn from_checked(
        common: HybridTimestamp,
        dictionary: Dictionary,
        rows: Vec<Row>,
    ) -> Self {
        debug_assert!(rows.iter().all(|row| row.expiration != Some(common)));
        Self::from_shared(common, Arc::new(dictionary), Arc::new(rows))
    }

    /// Like [`from_checked`](Self::from_checked), with parts that other batches share.
    pub(crate) fn from_shared(
        common: HybridTimestamp,
        dictionary: Arc<Dictionary>,
        rows: Arc<Vec<Row>>,
    ) -> Self {
        debug_assert!(rows.is_sorted_by(|a, b| a.group < b.group));
        Self {
            common,
            dictionary,
            rows,
            arrival_order: None,
        }
    }

    /// The rows, for sharing with another batch.
    pub(crate) fn shared_rows(&self) -> &Arc<Vec<Row>> {
        &self.rows
    }

    /// The dictionary, for sharing with another batch.
    pub(crate) fn shared_dictionary(&self) -> &Arc<Dictionary> {
        &self.dictionary
    }

    /// Number of leases.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether there is no lease.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The rows, ascending by group.
    #[inline]
    pub fn rows(&self) -> &[Row] {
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
    pub fn shares_rows_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.rows, &other.rows) && Arc::ptr_eq(&self.dictionary, &other.dictionary)
    }

    /// Whether both batches have equal rows and dictionaries, so that at most the common expiration
    /// differs. O(1) if they share them, otherwise O(n).
    pub fn has_equal_rows(&self, other: &Self) -> bool {
        self.shares_rows_with(other)
            || (self.dictionary == other.dictionary && self.rows == other.rows)
    }

    /// Shares the rows of another batch, which must [be equal](Self::has_equal_rows), and frees its
    /// own copy.
    #[must_use]
    pub fn reuse_rows_of(mut self, other: &Self) -> Self {
        debug_assert!(self.has_equal_rows(other));
        self.rows = Arc::clone(&other.rows);
        self.dictionary = Arc::clone(&other.dictionary);
        self
    }

    /// The row of a group.
    pub fn get(&self, group: GroupId) -> Option<&Row> {
        let position = self.rows.binary_search_by_key(&group, Row::group).ok()?;
        self.rows.get(position)
    }

    /// The rows in the order in which the leases were given to [`from_leases`](Self::from_leases)
    /// or stored in a `naive` batch; otherwise by group.
    pub fn rows_in_arrival_order(&self) -> impl Iterator<Item = &Row> {
        self.rows_from(0)
    }

    fn rows_from(&self, first: usize) -> impl Iterator<Item = &Row> {
        let order = self.arrival_order.as_deref();
        (first..self.rows.len()).map(move |arrival| {
            let position = order.map_or(arrival, |order| order[arrival] as usize);
            &self.rows[position]
        })
    }

    /// The self-contained form of a row of this batch.
    pub fn lease(&self, row: &Row) -> Lease {
        row.to_lease(&self.dictionary, self.common)
    }

    /// All leases, in arrival order.
    pub fn leases(&self) -> impl Iterator<Item = Lease> + '_ {
        self.leases_from(0)
    }

    /// The leases in arrival order, without the first `first` ones. Skipping is O(1).
    pub fn leases_from(&self, first: usize) -> impl Iterator<Item = Lease> + '_ {
        self.rows_from(first).map(|row| self.lease(row))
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
        if changes.is_empty() {
            return;
        }
        let mut dictionary =
            DictionaryBuilder::from_dictionary(Dictionary::clone(&self.dictionary));
        let mut rows = Vec::with_capacity(self.rows.len() + changes.len());
        let mut rest = self.rows.as_slice();
        for (group, lease) in changes {
            let (unchanged, after) = rest.split_at(rest.partition_point(|row| row.group < *group));
            rows.extend_from_slice(unchanged);
            rest = match after {
                [row, after @ ..] if row.group == *group => after,
                _ => after,
            };
            let lease = lease.as_ref();
            rows.extend(lease.map(|lease| Row::of(lease, Some(self.common), &mut dictionary)));
        }
        rows.extend_from_slice(rest);
        self.rows = Arc::new(rows);
        self.dictionary = Arc::new(dictionary.finish());
        self.arrival_order = None;
        self.normalize_dictionary();
    }

    /// The same leases in the form that a [delta log](crate::codec::delta) requires: in the order of
    /// groups, with the most frequent expiration as the common one, and with the used dictionary
    /// entries only, in order of first use.
    #[must_use]
    pub(crate) fn normalized(mut self) -> Self {
        self.arrival_order = None;
        self.normalize_expirations();
        self.normalize_dictionary();
        self
    }

    /// Makes the most frequent expiration the common one (the earliest of equally frequent ones),
    /// and removes own expirations that equal it.
    fn normalize_expirations(&mut self) {
        let old = self.common;
        let on_common = self.rows.iter().filter(|row| row.expiration(old) == old);
        let common = if 2 * on_common.count() > self.rows.len() {
            old
        } else {
            let all = self.rows.iter().map(|row| row.expiration(old));
            most_frequent(all).map_or(HybridTimestamp::MIN, |(common, _)| common)
        };
        if common == old && self.rows.iter().all(|row| row.expiration != Some(old)) {
            return;
        }
        self.common = common;
        for row in Arc::make_mut(&mut self.rows) {
            row.expiration = Some(row.expiration(old)).filter(|own| *own != common);
        }
    }

    /// Removes unused entries from the dictionary and sorts the others by first use.
    fn normalize_dictionary(&mut self) {
        let used = self.used_entries();
        if used.is_whole_dictionary() {
            return;
        }
        let dictionary = used.build_dictionary();
        let rows = self.rows.iter().map(|row| {
            let candidate = row.candidate().map(|name| used.name(name));
            row.reindexed(
                used.node(row.holder()),
                candidate.unwrap_or(Row::NO_CANDIDATE),
            )
        });
        self.rows = Arc::new(rows.collect());
        self.dictionary = Arc::new(dictionary);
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
            a.group == b.group
                && a.start == b.start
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

/// One lease of a [`LeaseBatch`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Row {
    group: GroupId,
    /// The packed start.
    start: u64,
    /// `None` if it is the common one.
    expiration: Option<HybridTimestamp>,
    /// Bits 0 to 29: index of the holder. Bit 30: accepted. Bit 31: prolongable. Bits 32 to 63:
    /// name index of the candidate, or [`NO_CANDIDATE`](Self::NO_CANDIDATE).
    assignment: u64,
}

const FLAGS_SHIFT: u32 = 30;
const ACCEPTED: u64 = 1 << FLAGS_SHIFT;
const PROLONGABLE: u64 = 2 << FLAGS_SHIFT;

impl Row {
    /// Group and start of the lease.
    pub fn id(&self) -> LeaseId {
        let (group, start) = (self.group(), self.start());
        LeaseId { group, start }
    }

    /// Indexes of holders and candidates are below this.
    pub const INDEX_LIMIT: u32 = 1 << FLAGS_SHIFT;

    /// Stands for the index of a candidate if there is none.
    pub(crate) const NO_CANDIDATE: u32 = u32::MAX;

    /// `expiration` is `None` if it is the common one of the batch.
    #[inline]
    pub(crate) fn new(
        group: GroupId,
        start: HybridTimestamp,
        expiration: Option<HybridTimestamp>,
        holder: u32,
        candidate: Option<u32>,
        accepted: bool,
        prolongable: bool,
    ) -> Self {
        debug_assert!(holder < Self::INDEX_LIMIT);
        let flags = u8::from(accepted) | u8::from(prolongable) << 1;
        let candidate = candidate.unwrap_or(Self::NO_CANDIDATE);
        Self {
            group,
            start: start.packed(),
            expiration,
            assignment: Self::pack_assignment((holder, candidate, flags)),
        }
    }

    /// The row of a lease in a batch with this common expiration. Adds its names and nodes to the
    /// dictionary.
    pub(crate) fn of(
        lease: &Lease,
        common: Option<HybridTimestamp>,
        dictionary: &mut DictionaryBuilder,
    ) -> Self {
        let holder = dictionary.intern_node(lease.holder_id, &lease.holder_name);
        let candidate = lease.proposed_candidate.as_ref();
        Self::new(
            lease.group,
            lease.start,
            Some(lease.expiration).filter(|own| Some(*own) != common),
            holder,
            candidate.map(|name| dictionary.intern_name(name)),
            lease.accepted,
            lease.prolongable,
        )
    }

    /// A row with the common expiration, from the packed start and what
    /// [`assignment`](Self::assignment) returns.
    #[inline]
    pub(crate) fn from_assignment(group: GroupId, start: u64, assignment: u64) -> Self {
        Self {
            group,
            start,
            expiration: None,
            assignment,
        }
    }

    /// Holder, candidate and flags in one number, for comparing and copying.
    #[inline]
    pub(crate) fn assignment(&self) -> u64 {
        self.assignment
    }

    /// Packs the [`raw_fields`](Self::raw_fields) of a row into its
    /// [`assignment`](Self::assignment).
    #[inline]
    pub(crate) const fn pack_assignment((holder, candidate, flags): (u32, u32, u8)) -> u64 {
        (candidate as u64) << 32 | (flags as u64) << FLAGS_SHIFT | holder as u64
    }

    /// The inverse of [`pack_assignment`](Self::pack_assignment).
    #[inline]
    pub(crate) const fn unpack_assignment(assignment: u64) -> (u32, u32, u8) {
        let holder = assignment as u32 & (Self::INDEX_LIMIT - 1);
        let flags = assignment as u32 >> FLAGS_SHIFT;
        (holder, (assignment >> 32) as u32, flags as u8)
    }

    /// Index of the holder, index of the candidate or [`NO_CANDIDATE`](Self::NO_CANDIDATE), and
    /// flags: bit 0 accepted, bit 1 prolongable.
    #[inline]
    pub(crate) fn raw_fields(&self) -> (u32, u32, u8) {
        Self::unpack_assignment(self.assignment)
    }

    /// The same lease with other indexes of its holder and its candidate, or
    /// [`NO_CANDIDATE`](Self::NO_CANDIDATE).
    #[inline]
    pub(crate) fn reindexed(self, holder: u32, candidate: u32) -> Self {
        debug_assert!(holder < Self::INDEX_LIMIT);
        let (_, _, flags) = self.raw_fields();
        Self {
            assignment: Self::pack_assignment((holder, candidate, flags)),
            ..self
        }
    }

    /// Not 0 if the lease has an own expiration or a start with a logical part.
    #[inline]
    pub(crate) fn special_bits(&self) -> u64 {
        self.expiration.map_or(0, HybridTimestamp::packed) | self.start & 0xFFFF
    }

    /// Sets the logical part of a start that has none, and the own expiration.
    pub(crate) fn set_special(&mut self, start_logical: u16, expiration: Option<HybridTimestamp>) {
        self.start |= u64::from(start_logical);
        self.expiration = expiration;
    }

    /// The packed start.
    #[inline]
    pub(crate) fn packed_start(&self) -> u64 {
        self.start
    }

    /// Physical part of the start.
    #[inline]
    pub(crate) fn physical_start(&self) -> u64 {
        self.start >> 16
    }

    /// Logical part of the start.
    #[inline]
    pub(crate) fn logical_start(&self) -> u16 {
        self.start as u16
    }

    /// The self-contained form, given the batch's dictionary and common expiration.
    pub(crate) fn to_lease(self, dictionary: &Dictionary, common: HybridTimestamp) -> Lease {
        let (holder_id, holder_name) = dictionary.node(self.holder());
        Lease {
            group: self.group,
            holder_name: holder_name.clone(),
            holder_id,
            start: self.start(),
            expiration: self.expiration(common),
            accepted: self.is_accepted(),
            prolongable: self.is_prolongable(),
            proposed_candidate: self.candidate().map(|index| dictionary.name(index).clone()),
        }
    }

    /// The replication group.
    #[inline]
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Start of the lease, its fencing token.
    #[inline]
    pub fn start(&self) -> HybridTimestamp {
        HybridTimestamp::from_checked(self.start)
    }

    /// The own expiration. `None` if it is the common one.
    #[inline]
    pub fn own_expiration(&self) -> Option<HybridTimestamp> {
        self.expiration
    }

    /// The expiration, given the batch's common one.
    #[inline]
    pub fn expiration(&self, common: HybridTimestamp) -> HybridTimestamp {
        self.expiration.unwrap_or(common)
    }

    /// The lease's state at a time, milliseconds since the Unix epoch, given the batch's common
    /// expiration.
    pub fn state_at(&self, common: HybridTimestamp, time: u64) -> LeaseState {
        let expiration = self.expiration(common);
        LeaseState::of(expiration, self.is_accepted(), self.is_prolongable(), time)
    }

    /// Index of the holder among the nodes of the dictionary.
    #[inline]
    pub fn holder(&self) -> u32 {
        self.raw_fields().0
    }

    /// Index of the proposed candidate among the names of the dictionary.
    #[inline]
    pub fn candidate(&self) -> Option<u32> {
        let (_, candidate, _) = self.raw_fields();
        (candidate != Self::NO_CANDIDATE).then_some(candidate)
    }

    /// Whether the holder has accepted the lease.
    #[inline]
    pub fn is_accepted(&self) -> bool {
        self.assignment & ACCEPTED != 0
    }

    /// Whether the driver may prolong the lease.
    #[inline]
    pub fn is_prolongable(&self) -> bool {
        self.assignment & PROLONGABLE != 0
    }
}

/// The most frequent value and its count. Of equally frequent ones, the smallest.
pub(crate) fn most_frequent<T: Ord + Copy>(values: impl Iterator<Item = T>) -> Option<(T, usize)> {
    let mut values: Vec<T> = values.collect();
    values.sort_unstable();
    let runs = values.chunk_by(|a, b| a == b);
    let longest = runs.reduce(|best, run| if run.len() > best.len() { run } else { best })?;
    Some((*longest.first()?, longest.len()))
}

/// Why leases can't form a batch.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BatchError {
    /// Two leases have the same group.
    #[error("group {0} has two leases: a batch holds at most one lease of a group")]
    DuplicateGroup(GroupId),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ids::{GroupKind, Incarnation, NodeId};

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
        assert!(batch.rows().is_sorted_by_key(Row::group));
        assert_eq!(batch.leases().collect::<Vec<_>>(), leases);
        let names: Vec<_> = batch.dictionary().names().iter().map(|n| &**n).collect();
        assert_eq!(names, ["c", "aa"], "the dictionary is in arrival order");
        assert_eq!(batch.lease(batch.get(leases[1].group).unwrap()), leases[1]);
    }

    #[test]
    fn earliest_of_equally_frequent_expirations_is_common() {
        let leases = [lease(1, "a", 9), lease(2, "a", 8)];
        let batch = LeaseBatch::from_leases(&leases).unwrap();
        assert_eq!(batch.common_expiration(), ts(8));
    }

    #[test]
    fn two_leases_of_a_group_are_refused() {
        let twice = [lease(1, "a", 9), lease(2, "a", 8), lease(1, "b", 9)];
        assert_eq!(
            LeaseBatch::from_leases(&twice),
            Err(BatchError::DuplicateGroup(twice[0].group))
        );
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
        assert_eq!(batch.lease(&batch.rows()[0]).expiration, ts(77));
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
