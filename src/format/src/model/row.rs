//! A [`Row`] is one lease as a batch keeps it in memory, in 32 bytes. It has indexes into the
//! batch's dictionary instead of names and ids, and it has an *own expiration* only if that differs
//! from the batch's common one.

use std::hint::select_unpredictable;

use crate::model::dictionary::{Dictionary, DictionaryBuilder};
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::GroupId;
use crate::model::lease::{Lease, LeaseId, LeaseRef, LeaseState};
use crate::model::time::ClusterTime;

/// One lease of a [`LeaseBatch`](crate::LeaseBatch).
///
/// # Examples
///
/// ```
/// use leasehold_format::LeaseBatch;
///
/// # use leasehold_format::{HybridTimestamp, Incarnation, Lease, NodeId};
/// # let holder = Incarnation { name: "node1".into(), id: NodeId::from_halves(1, 2) };
/// # let start = HybridTimestamp::new(1_700_000_000_000, 0)?;
/// # let lease = Lease::new("table/1/0".parse()?, &holder, start, start.plus_millis(5_000));
/// let batch = LeaseBatch::from_leases([&lease])?;
/// let row = batch.get(lease.group).ok_or("no lease")?;
/// assert_eq!(row.start(), lease.start);
/// // The holder is in the dictionary of the batch.
/// assert_eq!(batch.holder_id(row), lease.holder_id);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Row {
    group: GroupId,
    /// The start of the lease, as [`HybridTimestamp::packed`] returns it.
    start: u64,
    /// The expiration. `None` if it is the common one of the batch.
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
    #[inline]
    pub fn id(&self) -> LeaseId {
        let (group, start) = (self.group(), self.start());
        LeaseId { group, start }
    }

    /// Indexes of holders and candidates are below this.
    pub(crate) const INDEX_LIMIT: u32 = 1 << FLAGS_SHIFT;

    /// Stands for the index of a candidate if there is none.
    pub(crate) const NO_CANDIDATE: u32 = u32::MAX;

    /// A row from its fields. `expiration` is `None` if it is the common one of the batch.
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
    #[inline]
    pub(crate) fn of(
        lease: LeaseRef<'_>,
        common: HybridTimestamp,
        dictionary: &mut DictionaryBuilder,
    ) -> Self {
        let holder = dictionary.intern_node(lease.holder_id, lease.holder_name);
        Self::new(
            lease.group,
            lease.start,
            Some(lease.expiration).filter(|own| *own != common),
            holder,
            lease
                .proposed_candidate
                .map(|name| dictionary.intern_name(name)),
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

    /// This row with other indexes of its holder and its candidate. `candidate` can be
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

    /// This row with another expiration, in a batch with the expiration `common`.
    #[inline]
    #[doc(hidden)]
    pub fn with_expiration(self, expiration: HybridTimestamp, common: HybridTimestamp) -> Self {
        Self {
            expiration: (expiration != common).then_some(expiration),
            ..self
        }
    }

    /// This row with another group or start.
    #[doc(hidden)]
    pub fn with_id(self, LeaseId { group, start }: LeaseId) -> Self {
        Self {
            group,
            start: start.packed(),
            ..self
        }
    }

    #[inline]
    pub(crate) fn set_logical_start(&mut self, logical: u16) {
        self.start = self.start & !0xFFFF | u64::from(logical);
    }

    /// Sets the own expiration, which must not be the common one.
    #[inline]
    pub(crate) fn set_own_expiration(&mut self, expiration: Option<HybridTimestamp>) {
        self.expiration = expiration;
    }

    #[inline]
    pub(crate) fn packed_start(&self) -> u64 {
        self.start
    }

    #[inline]
    pub(crate) fn physical_start(&self) -> u64 {
        self.start >> 16
    }

    #[inline]
    pub(crate) fn logical_start(&self) -> u16 {
        self.start as u16
    }

    /// The complete lease with borrowed names, given the batch's dictionary and common expiration.
    #[inline]
    pub(crate) fn to_lease_ref(
        self,
        dictionary: &Dictionary,
        common: HybridTimestamp,
    ) -> LeaseRef<'_> {
        let (holder_id, holder_name) = dictionary.node(self.holder());
        // A branch on whether there is a candidate would often be mispredicted. So a name is read
        // in any case.
        let has_candidate = self.candidate().is_some();
        let (_, candidate, _) = self.raw_fields();
        let name = dictionary.name(select_unpredictable(has_candidate, candidate, 0));
        LeaseRef {
            group: self.group,
            holder_name,
            holder_id,
            start: self.start(),
            expiration: self.expiration(common),
            accepted: self.is_accepted(),
            prolongable: self.is_prolongable(),
            proposed_candidate: select_unpredictable(has_candidate, Some(name), None),
        }
    }

    /// The owned lease, given the batch's dictionary and common expiration.
    #[inline]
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

    /// The lease's state at a time, given the batch's common expiration.
    #[inline]
    pub fn state_at(&self, common: HybridTimestamp, time: ClusterTime) -> LeaseState {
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
