//! The rows of a delta: [`RowChanges`] finds them when a frame is made, [`RowEdit`] applies them to
//! a state.

use crate::codec::delta::columns::{DeltaLease, Grant, MAX_CHANGES, OwnExpiration};
use crate::codec::delta::dictionary::{LogDictionary, MAX_NAME_SIZE, Reindexer};
use crate::codec::delta::frame::DeltaFrame;
use crate::codec::format::{DecodeError, EncodeError};
use crate::codec::reader::invalid;
use crate::model::batch::{LeaseBatch, most_frequent};
use crate::model::dictionary::{Dictionary, DictionaryBuilder, DictionaryNode};
use crate::model::diff::LeaseChange;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, NodeName};
use crate::model::row::Row;
use crate::model::rows::Rows;

/// Leases of a frame, each with its position or group.
type DeltaLeases<Key> = Vec<(Key, DeltaLease)>;

/// The rows that differ between two batches. They contain indexes into the dictionary of the log,
/// which includes the new entries.
#[derive(Default)]
pub(crate) struct RowChanges {
    /// Position in the old batch and old row.
    pub(crate) removed: Vec<(u32, Row)>,
    /// Position in the old batch, old row and new row.
    replaced: Vec<(u32, Row, Row)>,
    added: Vec<Row>,
    pub(crate) new_names: Vec<NodeName>,
    pub(crate) new_nodes: Vec<DictionaryNode>,
}

impl RowChanges {
    /// Compares the rows of the `changed` groups. `dictionary` is that of the log.
    pub(crate) fn between(
        old: &LeaseBatch,
        new: &LeaseBatch,
        changed: &[GroupId],
        dictionary: &Dictionary,
    ) -> Result<Self, EncodeError> {
        if let Some(pair) = changed.windows(2).find(|pair| pair[0] >= pair[1]) {
            return Err(EncodeError::ChangesNotAscending { group: pair[1] });
        }
        let mut changes = Self::default();
        if !changed.is_empty() {
            changes.collect(old, new, changed, dictionary)?;
        }
        changes.check(old, new)?;
        Ok(changes)
    }

    fn collect(
        &mut self,
        old: &LeaseBatch,
        new: &LeaseBatch,
        changed: &[GroupId],
        dictionary: &Dictionary,
    ) -> Result<(), EncodeError> {
        let common = new.common_expiration();
        let mut entries = DictionaryBuilder::from_dictionary(dictionary.clone());
        let mut old_indexes = Reindexer::new(old.dictionary());
        let mut new_indexes = Reindexer::new(new.dictionary());
        self.replaced.reserve(changed.len().min(old.len()));
        for group in changed {
            let found = old.rows().search(*group);
            let position = found.map_or_else(|position| position, |(position, _)| position);
            let old_row = found
                .ok()
                .map(|(_, row)| (position as u32, old_indexes.reindex(row, &mut entries)));
            // If `changed` is complete, only the changes so far can have moved the row.
            let new_row = new
                .rows()
                .get(position + self.added.len() - self.removed.len())
                .filter(|row| row.group() == *group)
                .or_else(|| new.get(*group))
                .map(|row| new_indexes.reindex(row, &mut entries));
            if new_row.is_some_and(|row| row.own_expiration() == Some(common)) {
                return Err(EncodeError::OwnExpirationIsCommon { group: *group });
            }
            match (old_row, new_row) {
                (None, None) => {}
                (Some(removed), None) => self.removed.push(removed),
                (None, Some(row)) => self.added.push(row),
                (Some((_, old)), Some(new)) if old == new => {}
                (Some((position, old)), Some(new)) => self.replaced.push((position, old, new)),
            }
        }
        let entries = entries.finish();
        let new_names = entries.names().iter().skip(dictionary.names().len());
        let new_nodes = entries.nodes().iter().skip(dictionary.nodes().len());
        self.new_names = new_names.cloned().collect();
        self.new_nodes = new_nodes.copied().collect();
        Ok(())
    }

    /// Checks that the changes are complete and that a frame can contain them.
    fn check(&self, old: &LeaseBatch, new: &LeaseBatch) -> Result<(), EncodeError> {
        let expected = old.len() - self.removed.len() + self.added.len();
        let found = new.len();
        if found != expected {
            return Err(EncodeError::UnlistedChange { expected, found });
        }
        let too_large = |what, size: usize, limit: usize| EncodeError::TooLarge {
            what,
            size: size as u64,
            limit: limit as u64,
        };
        let counts = [self.removed.len(), self.replaced.len(), self.added.len()];
        if let Some(count) = counts.into_iter().find(|count| *count > MAX_CHANGES) {
            return Err(too_large("a number of changes", count, MAX_CHANGES));
        }
        let lengths = self.new_names.iter().map(|name| name.len());
        match lengths.max().filter(|length| *length > MAX_NAME_SIZE) {
            Some(length) => Err(too_large("a node name", length, MAX_NAME_SIZE)),
            None => Ok(()),
        }
    }

    /// All replaced and removed rows.
    pub(crate) fn old_rows(&self) -> impl Iterator<Item = &Row> {
        let replaced = self.replaced.iter().map(|(_, old, _)| old);
        replaced.chain(self.removed.iter().map(|(_, row)| row))
    }

    /// All replacing and added rows.
    pub(crate) fn new_rows(&self) -> impl Iterator<Item = &Row> + Clone {
        let replaced = self.replaced.iter().map(|(_, _, new)| new);
        replaced.chain(&self.added)
    }

    /// Converts the replaced and the added rows to the form in which a frame stores them. Their
    /// times become relative to `common`, the common expiration after the delta.
    pub(crate) fn to_delta_leases(
        &self,
        common: HybridTimestamp,
    ) -> (DeltaLeases<u32>, DeltaLeases<GroupId>) {
        let duration = frame_duration(self.new_rows());
        let replaced = self.replaced.iter().map(|(position, old, new)| {
            let same_grant =
                old.packed_start() == new.packed_start() && old.holder() == new.holder();
            (*position, to_delta_lease(new, same_grant, duration, common))
        });
        let added = self.added.iter();
        let added = added.map(|row| (row.group(), to_delta_lease(row, false, duration, common)));
        (replaced.collect(), added.collect())
    }
}

fn to_delta_lease(
    row: &Row,
    same_grant: bool,
    frame_duration: Option<i64>,
    common: HybridTimestamp,
) -> DeltaLease {
    let grant = Grant {
        holder: row.holder(),
        start_offset: millis_between(common, row.start()),
        start_logical: row.start().logical(),
    };
    let expiration = match (row.own_expiration(), duration_of(row)) {
        (None, _) => OwnExpiration::Common,
        (Some(_), Some(millis)) if Some(millis) == frame_duration => {
            OwnExpiration::AfterStart(millis)
        }
        (Some(own), _) => OwnExpiration::At {
            offset: millis_between(common, own),
            logical: own.logical(),
        },
    };
    DeltaLease {
        grant: (!same_grant).then_some(grant),
        expiration,
        accepted: row.is_accepted(),
        prolongable: row.is_prolongable(),
        candidate: row.candidate(),
    }
}

/// The duration that a frame uses for [`OwnExpiration::AfterStart`]: the most frequent time from a
/// start to an expiration. `None` if more leases share an expiration than share a duration.
fn frame_duration<'a>(rows: impl Iterator<Item = &'a Row> + Clone) -> Option<i64> {
    let (duration, count) = most_frequent(rows.clone().filter_map(duration_of))?;
    let (_, expiration_count) = most_frequent(rows.filter_map(Row::own_expiration))?;
    (count >= expiration_count).then_some(duration)
}

/// Milliseconds from the start to the own expiration of a lease. `None` if
/// [`OwnExpiration::AfterStart`] cannot express the expiration.
fn duration_of(row: &Row) -> Option<i64> {
    let own = row.own_expiration().filter(|own| own.logical() == 0)?;
    Some(millis_between(row.start(), own)).filter(|duration| *duration >= 0)
}

/// Milliseconds between the physical parts of two timestamps.
pub(crate) fn millis_between(from: HybridTimestamp, to: HybridTimestamp) -> i64 {
    to.physical() as i64 - from.physical() as i64
}

/// The timestamp `millis` after the physical part of `from`. `None` if it is out of range.
pub(crate) fn offset_timestamp(
    from: HybridTimestamp,
    millis: i64,
    logical: u16,
) -> Option<HybridTimestamp> {
    let physical = from.physical().checked_add_signed(millis)?;
    HybridTimestamp::new(physical, logical).ok()
}

/// The changes that a frame makes to the rows of a state.
pub(crate) struct RowEdit {
    /// The new row of each group, ascending. `None` removes a row.
    pub(crate) edits: Vec<(GroupId, Option<Row>)>,
    /// Sum of the hashes of the replaced and removed rows, for the digest.
    pub(crate) old_hash: u64,
    /// Sum of the hashes of the replacing and added rows.
    pub(crate) new_hash: u64,
}

impl RowEdit {
    /// Checks the leases of a frame and converts them to rows. `dictionary` contains the new
    /// entries of the frame, `common` is the new common expiration.
    pub(crate) fn new(
        old_rows: &Rows,
        delta: &DeltaFrame,
        dictionary: &LogDictionary,
        common: HybridTimestamp,
    ) -> Result<Self, DecodeError> {
        let offsets = &delta.offsets;
        let row_at = |position: u32, offset, field| {
            old_rows.get(position as usize).ok_or_else(|| {
                let what = format!("{position}, but there are only {} leases", old_rows.len());
                invalid(offset, field, what)
            })
        };
        let to_row = |group, lease: &DeltaLease, old: Option<&Row>| {
            if !dictionary.has_entries_of(lease) {
                let what = "an index that is not in the dictionary";
                return Err(invalid(offsets.leases, "holder or candidate", what));
            }
            resolve_row(group, lease, old, common).ok_or_else(|| {
                let what = "out of range, or the own expiration is the common one";
                invalid(offsets.leases, "start or own expiration", what)
            })
        };
        let count = delta.removed.len() + delta.replaced.len() + delta.added.len();
        let mut old_hash = 0u64;
        let mut edits = Vec::with_capacity(count);
        for position in &delta.removed {
            let old = row_at(*position, offsets.removed, "removed position")?;
            old_hash = old_hash.wrapping_add(dictionary.hashes.hash_row(old));
            edits.push((old.group(), None));
        }
        for (position, lease) in &delta.replaced {
            let old = row_at(*position, offsets.replaced, "replaced position")?;
            old_hash = old_hash.wrapping_add(dictionary.hashes.hash_row(old));
            edits.push((old.group(), Some(to_row(old.group(), lease, Some(old))?)));
        }
        for (group, lease) in &delta.added {
            if old_rows.search(*group).is_ok() {
                let what = format!("{group} has a lease already");
                return Err(invalid(offsets.added, "added group", what));
            }
            edits.push((*group, Some(to_row(*group, lease, None)?)));
        }
        // A stable sort merges the three ascending sequences in linear time.
        edits.sort_by_key(|(group, _)| *group);
        Ok(Self {
            new_hash: dictionary.hash_rows(edits.iter().filter_map(|(_, row)| row.as_ref())),
            old_hash,
            edits,
        })
    }

    /// The changed leases, ascending by group. Leases that were only prolonged are left out. Both
    /// batches must have the dictionary of the log.
    pub(crate) fn changes(&self, old: &LeaseBatch, new: &LeaseBatch) -> Vec<LeaseChange> {
        let mut changes = Vec::with_capacity(self.edits.len());
        for (group, new_row) in &self.edits {
            let old_row = old.get(*group);
            let new_row = new_row.as_ref();
            let lease = |row: &Row| (row.packed_start(), row.assignment());
            if old_row.map(lease) != new_row.map(lease) {
                changes.push(LeaseChange {
                    old: old_row.map(|row| old.lease(row)),
                    new: new_row.map(|row| new.lease(row)),
                });
            }
        }
        changes
    }
}

/// Converts a lease of a frame to a row. `old` is the row that it replaces. Returns `None` if a
/// time is out of range, or if the own expiration is the common one.
fn resolve_row(
    group: GroupId,
    lease: &DeltaLease,
    old: Option<&Row>,
    common: HybridTimestamp,
) -> Option<Row> {
    let (holder, start) = match &lease.grant {
        Some(grant) => {
            let start = offset_timestamp(common, grant.start_offset, grant.start_logical)?;
            (grant.holder, start)
        }
        None => (old?.holder(), old?.start()),
    };
    let own = match lease.expiration {
        OwnExpiration::Common => None,
        OwnExpiration::AfterStart(millis) => Some(offset_timestamp(start, millis, 0)?),
        OwnExpiration::At { offset, logical } => Some(offset_timestamp(common, offset, logical)?),
    };
    if own == Some(common) {
        return None;
    }
    Some(Row::new(
        group,
        start,
        own,
        holder,
        lease.candidate,
        lease.accepted,
        lease.prolongable,
    ))
}
