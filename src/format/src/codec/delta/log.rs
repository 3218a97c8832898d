//! [`DeltaLog`] is the state of the leases after a snapshot and the deltas that follow it. The
//! driver uses it to create the next delta, and each reader of the store uses it to apply that
//! delta.

use std::sync::{Arc, OnceLock};

use crate::codec::bits::check_max;
use crate::codec::delta::dictionary::{LogDictionary, find_duplicate};
use crate::codec::delta::frame::{DeltaError, DeltaFrame, Header, Offsets};
use crate::codec::delta::rows::{RowChanges, RowEdit, millis_between, offset_timestamp};
use crate::codec::format::{DecodeError, EncodeError};
use crate::codec::reader::invalid;
use crate::injected::inject;
use crate::model::batch::LeaseBatch;
use crate::model::diff::{LeaseChange, differing_rows, to_changes};
use crate::model::digest::Digest;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::GroupId;
use crate::model::row::Row;

/// The state after some deltas on a snapshot. Clones share the leases.
///
/// Formats differ in what they keep of a batch besides its leases. A delta log normalizes the
/// snapshot, so that all writers and readers start from the same state: the common expiration is
/// the most frequent one, and the dictionary contains exactly what the leases use, in order of
/// first appearance. Deltas append to it.
///
/// # Example
///
/// A writer stores a snapshot, and then a delta that renews all leases and moves one. A reader
/// follows it:
///
/// ```
/// # use std::collections::BTreeMap;
/// # use leasehold_format::{DeltaLog, Format, HybridTimestamp, Incarnation, Lease, LeaseBatch};
/// # use leasehold_format::{NodeId, decode, encode};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node1 = Incarnation { name: "node1".into(), id: NodeId::from_halves(0, 1) };
/// let node2 = Incarnation { name: "node2".into(), id: NodeId::from_halves(0, 2) };
/// let start = HybridTimestamp::new(1_700_000_000_000, 0)?;
/// let expiration = start.plus_millis(5_000);
/// let (kept, moved) = ("table/1/0".parse()?, "table/1/1".parse()?);
/// let batch = LeaseBatch::from_leases(&[
///     Lease::new(kept, &node1, start, expiration),
///     Lease::new(moved, &node1, start, expiration),
/// ])?;
///
/// // Both logs start at the snapshot, which the store has at revision 7.
/// let snapshot = encode(Format::Columnar, &batch)?;
/// let writer = DeltaLog::new(7, batch);
/// let reader = DeltaLog::new(7, decode(&snapshot)?.batch);
///
/// // The writer changes a clone of its batch. It lists the moved lease, but not those that it
/// // only renews.
/// let renewed = expiration.plus_millis(2_500);
/// let new_lease = Lease::new(moved, &node2, expiration.plus_millis(500), renewed);
/// let mut next = writer.batch().clone();
/// next.set_common_expiration(renewed);
/// next.apply(&BTreeMap::from([(moved, Some(new_lease.clone()))]));
/// let (writer, frame) = writer.make_delta(next, &[moved])?;
///
/// let (reader, changes) = reader.apply(&frame)?;
/// assert_eq!(reader.batch(), writer.batch());
/// assert_eq!(changes.len(), 1);
/// assert_eq!(changes[0].new, Some(new_lease));
///
/// // A frame applies only to the state that it was made from.
/// assert!(reader.apply(&frame).is_err());
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct DeltaLog {
    snapshot_revision: u64,
    delta_index: u64,
    batch: LeaseBatch,
    /// Computed on first use: a delta log without deltas does not need it.
    digest: OnceLock<Digest>,
    dictionary: Arc<LogDictionary>,
    /// If the last delta has only moved the common expiration, this is the common expiration
    /// before it. It allows that delta to be undone and replaced.
    renewed_from: Option<HybridTimestamp>,
}

impl Default for DeltaLog {
    /// The state of an empty store: no leases, snapshot revision 0.
    fn default() -> Self {
        Self::new(0, LeaseBatch::default())
    }
}

impl DeltaLog {
    /// Starts at the snapshot that was stored at `snapshot_revision`. `batch` is the batch as
    /// written or as read.
    ///
    /// Takes O(n) time for n leases, and copies them if the batch is not normalized yet. That is
    /// rare: after a renewal most leases have the common expiration.
    pub fn new(snapshot_revision: u64, batch: LeaseBatch) -> Self {
        Self::from_normalized(snapshot_revision, batch.normalized())
    }

    /// Starts at a snapshot whose batch is normalized already.
    #[doc(hidden)]
    pub fn from_normalized(snapshot_revision: u64, batch: LeaseBatch) -> Self {
        let dictionary = LogDictionary::new(Arc::clone(batch.shared_dictionary()));
        Self {
            snapshot_revision,
            delta_index: 0,
            digest: OnceLock::new(),
            batch,
            dictionary: Arc::new(dictionary),
            renewed_from: None,
        }
    }

    /// Compares this log, which was read from the store, with an earlier one. Returns this log and
    /// the changed leases, as [`apply`](Self::apply) does. If the rows of both are equal, this log
    /// shares those of `old`. Its digest is derived from the digest of `old`.
    #[doc(hidden)]
    pub fn compare_with(mut self, old: &Self) -> (Self, Vec<LeaseChange>) {
        if self.batch.has_equal_rows(&old.batch) {
            self.batch = self.batch.reuse_rows_of(&old.batch);
        }
        let rows: Vec<_> = differing_rows(&old.batch, &self.batch).collect();
        if let Some(digest) = old.digest.get() {
            self.digest
                .get_or_init(|| digest.after(&old.batch, &self.batch, rows.iter().copied()));
        }
        let changes = to_changes(&old.batch, &self.batch, rows.into_iter());
        (self, changes)
    }

    /// Lets a writer that has just stored a snapshot keep using the batch that it has in memory, so
    /// that later batches still share rows with earlier ones.
    ///
    /// `self` is the log that starts at the new snapshot, and `old` is the log that it replaces.
    /// `written` is the writer's batch, which may differ from the snapshot only in its dictionary.
    #[must_use]
    #[doc(hidden)]
    pub fn continue_with(mut self, written: LeaseBatch, old: &Self) -> Self {
        let size = |batch: &LeaseBatch| {
            (
                batch.dictionary().nodes().len(),
                batch.dictionary().names().len(),
            )
        };
        // If the dictionary of `written` is larger, it has unused entries. The snapshot's batch is
        // kept in that case, because otherwise those entries would never be dropped.
        if size(&written) == size(&self.batch) {
            self.digest = old
                .digest()
                .after(&old.batch, &written, differing_rows(&old.batch, &written))
                .into();
            self.batch = written;
            self.debug_check_digest();
        }
        // The digest is computed now, so that the first delta is not slower than the others.
        self.digest();
        self
    }

    /// This log, with another revision of its snapshot.
    #[must_use]
    pub fn at_revision(self, snapshot_revision: u64) -> Self {
        Self {
            snapshot_revision,
            ..self
        }
    }

    /// This log, as if its leases were the result of this number of deltas.
    #[must_use]
    #[doc(hidden)]
    pub fn at_index(self, delta_index: u64) -> Self {
        Self {
            delta_index,
            renewed_from: None,
            ..self
        }
    }

    /// Revision of the snapshot.
    pub fn snapshot_revision(&self) -> u64 {
        self.snapshot_revision
    }

    /// Number of the last delta, 0 at the snapshot.
    pub fn delta_index(&self) -> u64 {
        self.delta_index
    }

    /// The leases.
    pub fn batch(&self) -> &LeaseBatch {
        &self.batch
    }

    /// The digest of the leases. At a snapshot the first call computes it from all rows.
    pub fn digest(&self) -> Digest {
        *self
            .digest
            .get_or_init(|| Digest::from_hashes(&self.dictionary.hashes, &self.batch))
    }

    /// The log as it was before its last delta, if that delta has only moved the common expiration.
    /// Otherwise `None`. Takes O(1) time.
    pub fn before_renewal(&self) -> Option<Self> {
        let common = self.renewed_from?;
        let digest = self
            .digest()
            .replace_common_expiration(self.batch.common_expiration(), common);
        let mut before = Self {
            delta_index: self.delta_index - 1,
            digest: digest.into(),
            renewed_from: None,
            ..self.clone()
        };
        before.batch.set_common_expiration(common);
        Some(before)
    }

    /// Whether the last delta has changed nothing but the common expiration.
    pub fn ends_with_renewal(&self) -> bool {
        self.renewed_from.is_some()
    }

    /// Number of the delta that [`make_or_replace_delta`](Self::make_or_replace_delta) creates for
    /// these groups.
    pub fn next_index(&self, changed: &[GroupId]) -> u64 {
        let replaces_last = changed.is_empty() && self.ends_with_renewal();
        self.delta_index.saturating_add((!replaces_last).into())
    }

    /// Like [`make_delta`](Self::make_delta), but if both the last delta and the new one only
    /// renew, the new one takes the place of the last. So renewals do not make the log longer.
    ///
    /// # Errors
    ///
    /// Those of [`make_delta`](Self::make_delta).
    pub fn make_or_replace_delta(
        &self,
        next: LeaseBatch,
        changed: &[GroupId],
    ) -> Result<(Self, Vec<u8>), EncodeError> {
        let before = self.before_renewal().filter(|_| changed.is_empty());
        before.as_ref().unwrap_or(self).make_delta(next, changed)
    }

    /// Creates the next delta, which leads to the batch `next`. Returns the log after the delta and
    /// the encoded frame.
    ///
    /// `next` must have been made from this log's [`batch`](Self::batch). `changed` contains all
    /// groups whose rows may differ (replaced, added, removed), ascending. All other rows must be
    /// unchanged; the common expiration may have moved.
    ///
    /// Takes O(c · log n) time for c changed groups among n leases, and O(1) if none changed. The
    /// first delta after a snapshot also computes the digest of all rows.
    ///
    /// # Errors
    ///
    /// If `changed` does not ascend or misses an added or removed group, if a changed row has the
    /// common expiration as its own, or if there are more than 2^24 replaced, added or removed
    /// leases. In the last case, write a snapshot instead. A replaced row that `changed` misses is
    /// detected only in debug builds.
    pub fn make_delta(
        &self,
        next: LeaseBatch,
        changed: &[GroupId],
    ) -> Result<(Self, Vec<u8>), EncodeError> {
        let Some(delta_index) = self.delta_index.checked_add(1) else {
            return Err(EncodeError::TooLarge {
                what: "a delta index",
                size: self.delta_index,
                limit: u64::MAX - 1,
            });
        };
        let changes = RowChanges::between(&self.batch, &next, changed, &self.dictionary.entries)?;
        let dictionary = self
            .dictionary
            .extended(&changes.new_names, &changes.new_nodes);
        let old_common = self.batch.common_expiration();
        let common = next.common_expiration();
        let digest = self
            .digest()
            .replace_common_expiration(old_common, common)
            .replace_term(
                dictionary.hash_rows(changes.old_rows()),
                dictionary.hash_rows(changes.new_rows()),
            );
        let (replaced, added) = changes.to_delta_leases(common);
        let delta = DeltaFrame {
            snapshot_revision: self.snapshot_revision,
            delta_index,
            common_change: millis_between(old_common, common),
            common_logical: common.logical(),
            digest,
            removed: changes.removed.iter().map(|(at, _)| *at).collect(),
            replaced,
            added,
            new_names: changes.new_names,
            new_nodes: changes.new_nodes,
            offsets: Offsets::default(),
        };
        let delta_log = self.successor(&delta, next, dictionary);
        delta_log.debug_check_digest();
        Ok((delta_log, delta.write()))
    }

    /// Checks in debug builds that `changed` contained all changes, if the batch is small.
    fn debug_check_digest(&self) {
        const MAX_CHECKED: usize = 10_000;
        debug_assert!(
            self.batch.len() > MAX_CHECKED || self.digest() == Digest::of(&self.batch),
            "a row changed, but its group is not in the list of changed groups"
        );
    }

    /// Applies the next frame of the log. Returns the log after the delta and the changed leases by
    /// group. As in [`diff`](crate::model::diff::diff), a lease that was only prolonged has not
    /// changed.
    ///
    /// Takes O(1) time if only the common expiration changes: both batches then share their rows.
    ///
    /// # Errors
    ///
    /// If the frame is invalid, is not the next one of this log, or was made from another state.
    pub fn apply(&self, frame: &[u8]) -> Result<(Self, Vec<LeaseChange>), DeltaError> {
        let header = Header::read(frame)?;
        self.check_is_next(&header.delta)?;
        let delta = header.read_body(frame, self.batch.len())?;
        let common = self.next_common_expiration(&delta)?;
        let old_common = self.batch.common_expiration();
        let digest = self.digest().replace_common_expiration(old_common, common);
        if delta.is_renewal_only() {
            check_digest(&delta, digest)?;
            let mut batch = self.batch.clone();
            batch.set_common_expiration(common);
            let delta_log = self.successor(&delta, batch, Arc::clone(&self.dictionary));
            return Ok((delta_log, Vec::new()));
        }
        let dictionary = self.extend_dictionary(&delta)?;
        let old = self.dictionary.adopt(&self.batch);
        let edit = RowEdit::new(old.rows(), &delta, &dictionary, common)?;
        check_digest(&delta, digest.replace_term(edit.old_hash, edit.new_hash))?;
        let mut batch = old.edited(Arc::clone(&dictionary.entries), &edit.edits);
        batch.set_common_expiration(common);
        let changes = edit.changes(&old, &batch);
        Ok((self.successor(&delta, batch, dictionary), changes))
    }

    fn check_is_next(&self, delta: &DeltaFrame) -> Result<(), DeltaError> {
        let is_same_snapshot = delta.snapshot_revision == self.snapshot_revision;
        inject!(DeltaOnWrongSnapshot, let is_same_snapshot = true);
        if !is_same_snapshot {
            return Err(DeltaError::WrongSnapshot {
                expected: self.snapshot_revision,
                found: delta.snapshot_revision,
            });
        }
        let expected = self.delta_index.saturating_add(1);
        if delta.delta_index != expected || self.delta_index == u64::MAX {
            return Err(DeltaError::WrongDeltaIndex {
                expected,
                found: delta.delta_index,
            });
        }
        Ok(())
    }

    fn next_common_expiration(&self, delta: &DeltaFrame) -> Result<HybridTimestamp, DecodeError> {
        let common = self.batch.common_expiration();
        offset_timestamp(common, delta.common_change, delta.common_logical).ok_or_else(|| {
            let what = "it would leave the range 0.1 to (2^47 - 1).65535";
            invalid(delta.offsets.common, "common expiration", what)
        })
    }

    /// Checks the delta's new dictionary entries and appends them.
    fn extend_dictionary(&self, delta: &DeltaFrame) -> Result<Arc<LogDictionary>, DecodeError> {
        let names = &delta.new_names;
        let nodes = &delta.new_nodes;
        if names.is_empty() && nodes.is_empty() {
            return Ok(Arc::clone(&self.dictionary));
        }
        let old = &self.dictionary.entries;
        let offset = delta.offsets.entries;
        if let Some(name) = find_duplicate(old.names().iter().chain(names)) {
            let what = format!("`{name}` is in the dictionary already");
            return Err(invalid(offset, "new name", what));
        }
        if let Some(node) = find_duplicate(old.nodes().iter().chain(nodes)) {
            let what = format!("{} is in the dictionary already", node.id);
            return Err(invalid(offset, "node id", what));
        }
        let name_count = (old.names().len() + names.len()) as u64;
        let node_count = (old.nodes().len() + nodes.len()) as u64;
        let max = Row::INDEX_LIMIT.into();
        check_max(offset, "name count", name_count, max)?;
        check_max(offset, "node count", node_count, max)?;
        if let Some(node) = nodes.iter().find(|node| u64::from(node.name) >= name_count) {
            let what = format!("{}, but there are only {name_count} names", node.name);
            return Err(invalid(offset, "name index of a node", what));
        }
        Ok(self.dictionary.extended(names, nodes))
    }

    /// The log after a delta.
    fn successor(
        &self,
        delta: &DeltaFrame,
        batch: LeaseBatch,
        dictionary: Arc<LogDictionary>,
    ) -> Self {
        Self {
            snapshot_revision: self.snapshot_revision,
            delta_index: delta.delta_index,
            batch,
            digest: delta.digest.into(),
            dictionary,
            renewed_from: delta
                .is_renewal_only()
                .then(|| self.batch.common_expiration()),
        }
    }
}

fn check_digest(delta: &DeltaFrame, computed: Digest) -> Result<(), DeltaError> {
    inject!(DeltaOnWrongSnapshot, return Ok(()));
    if delta.digest == computed {
        return Ok(());
    }
    Err(DeltaError::DigestMismatch {
        expected: delta.digest,
        computed,
    })
}
