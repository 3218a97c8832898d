//! [`BatchFacts`]: what is unusual about a batch, and so can make it larger than its neighbours.
//!
//! The facts are stored in the size record of the batch, because they must outlive the batch.
//! `reports/events.rs` turns them into sentences.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use leasehold_format::codec::DecodeError;
use leasehold_format::codec::reader::{self, Reader, invalid};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::{GroupKind, ObjectId};
use leasehold_format::model::row::Row;

/// What is unusual about a batch. A batch that only renews all leases has the default value.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BatchFacts {
    /// Number of leases that their nodes have not accepted yet.
    pub unaccepted: u64,
    /// Number of accepted leases that expire before the others, because they were not renewed.
    pub not_renewed: u64,
    /// By how many `not_renewed` has grown since the previous batch.
    pub newly_not_renewed: u64,
    /// How many of the leases that were not renewed name a successor.
    pub with_successor: u64,
    /// Number of new tables whose first leases this batch grants or publishes.
    pub created_tables: u64,
    /// Number of dropped tables whose leases this batch removes.
    pub dropped_tables: u64,
    /// Whether the created or dropped tables are distribution zones.
    pub are_zones: bool,
    /// Whether the previous whole batch had another format.
    pub is_new_format: bool,
    /// Why leases are not renewed. A batch that replaces most such leases keeps the value of the
    /// batch before it.
    pub ending: Option<Ending>,
    /// The operations of a simulation that were going on or had just ended, such as
    /// `rolling-restart`.
    pub operations: Vec<String>,
}

/// The new and the dropped tables whose leases a batch changes.
#[derive(Clone, Debug, Default)]
pub struct TableChanges {
    /// The tables whose first leases the batch grants or publishes.
    pub created: BTreeSet<ObjectId>,
    /// The dropped tables whose leases the batch removes.
    pub dropped: BTreeSet<ObjectId>,
}

/// The most frequent reason for which the leases of a batch are not renewed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ending {
    /// The reason.
    pub reason: EndReason,
    /// The name of the node that has the most leases with this reason.
    pub node: String,
    /// Number of further nodes that have such leases.
    pub other_nodes: u64,
    /// Whether some leases have another reason, among them any that the batch replaces.
    pub has_other_reasons: bool,
}

/// Why a lease is not renewed. The numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EndReason {
    /// The batch does not show a reason, for example because it was imported.
    Unknown = 0,
    /// The holder has crashed or can't be reached.
    Down = 1,
    /// The holder runs in a new process.
    Restarted = 2,
    /// The holder has announced that it stops.
    Stopping = 3,
    /// The holder is being drained.
    Draining = 4,
    /// The clock of the holder is wrong, or slow messages make it seem so.
    WrongClock = 5,
    /// The holder is up, but does not serve.
    Stalled = 6,
    /// The holder or an operator has given the lease up.
    Released = 7,
    /// The driver moves the lease, to balance the nodes.
    Balancing = 8,
    /// The holder has no replica of the partition any more.
    ReplicaMoved = 9,
    /// The table of the lease has been dropped.
    TableDropped = 10,
}

impl EndReason {
    const ALL: [Self; 11] = [
        Self::Unknown,
        Self::Down,
        Self::Restarted,
        Self::Stopping,
        Self::Draining,
        Self::WrongClock,
        Self::Stalled,
        Self::Released,
        Self::Balancing,
        Self::ReplicaMoved,
        Self::TableDropped,
    ];
}

/// The bits in the first byte of the stored facts.
const ZONES_FLAG: u8 = 1;
const NEW_FORMAT_FLAG: u8 = 2;
const ENDING_FLAG: u8 = 4;
const OTHER_REASONS_FLAG: u8 = 8;

impl BatchFacts {
    /// Finds the facts of `batch`. `self` has the facts of the batch before it.
    ///
    /// `reason_of` says why a lease of `batch` was not renewed. The time that this takes depends on
    /// the number of nodes and of unusual leases, and not on the size of the batch.
    pub fn next(
        &self,
        batch: &LeaseBatch,
        tables: &TableChanges,
        reason_of: impl FnMut(&Row) -> EndReason,
    ) -> Self {
        let accepted: usize = batch.accepted_counts().map(|(_, _, count)| count).sum();
        let mut changed_tables = tables.created.iter().chain(&tables.dropped);
        let mut facts = Self {
            unaccepted: batch.len().saturating_sub(accepted) as u64,
            created_tables: tables.created.len() as u64,
            dropped_tables: tables.dropped.len() as u64,
            are_zones: changed_tables.any(|table| table.kind == GroupKind::Zone),
            ..Self::default()
        };
        facts.count_not_renewed(batch, reason_of);
        facts.newly_not_renewed = facts.not_renewed.saturating_sub(self.not_renewed);
        facts.explain_replaced(self);
        facts
    }

    /// Makes `ending` describe the leases that this batch replaces, if they are most of those that
    /// the `previous` batch has not renewed.
    fn explain_replaced(&mut self, previous: &Self) {
        let Some(earlier) = &previous.ending else {
            return;
        };
        let replaced = previous.not_renewed.saturating_sub(self.not_renewed);
        if replaced.max(previous.unaccepted) > self.not_renewed {
            // If some leases remain, the replaced ones can be those with any of several reasons.
            let is_known = self.not_renewed == 0 || !earlier.has_other_reasons;
            self.ending = is_known.then(|| earlier.clone());
        } else if let Some(ending) = self.ending.as_mut().filter(|_| replaced > 0) {
            ending.has_other_reasons |= earlier.has_other_reasons;
        }
    }

    fn count_not_renewed(
        &mut self,
        batch: &LeaseBatch,
        mut reason_of: impl FnMut(&Row) -> EndReason,
    ) {
        let latest = batch.expirations().max();
        let mut by_reason = BTreeMap::<EndReason, BTreeMap<u32, u64>>::new();
        for row in batch.accepted_expiring(|expiration| Some(expiration) < latest) {
            self.not_renewed += 1;
            self.with_successor += u64::from(row.candidate().is_some());
            let by_holder = by_reason.entry(reason_of(row)).or_default();
            *by_holder.entry(row.holder()).or_default() += 1;
        }
        let most_frequent = by_reason
            .iter()
            .max_by_key(|(_, by_holder)| by_holder.values().sum::<u64>());
        let Some((reason, by_holder)) = most_frequent else {
            return;
        };
        let holders = by_holder
            .iter()
            .map(|(holder, count)| (Reverse(count), batch.dictionary().node(*holder).1));
        self.ending = holders.min().map(|(_, node)| Ending {
            reason: *reason,
            node: node.to_string(),
            other_nodes: by_holder.len() as u64 - 1,
            has_other_reasons: by_reason.len() > 1,
        });
    }

    /// The stored bytes. A text is a varint for its length, followed by UTF-8.
    ///
    /// 1. A byte of flags. 1 says that the tables are distribution zones, and 2 that the format has
    ///    changed. 4 says that a reason follows, and 8 that some leases have other reasons.
    /// 2. Six varints count the leases that are not accepted, those that were not renewed, the
    ///    growth of that number since the previous batch, those of them that name a successor, the
    ///    created tables and the dropped tables.
    /// 3. If there is a reason for which leases were not renewed, it is a byte with a code of the
    ///    Rust type `EndReason`. A varint counts the other nodes that it concerns, and a text names
    ///    the node with the most such leases.
    /// 4. The remaining texts name operations of a simulation.
    pub(super) fn encode(&self) -> Vec<u8> {
        let has_other_reasons = self.ending.as_ref().is_some_and(|e| e.has_other_reasons);
        let mut flags = 0;
        for (flag, is_set) in [
            (ZONES_FLAG, self.are_zones),
            (NEW_FORMAT_FLAG, self.is_new_format),
            (ENDING_FLAG, self.ending.is_some()),
            (OTHER_REASONS_FLAG, has_other_reasons),
        ] {
            if is_set {
                flags |= flag;
            }
        }
        let mut out = vec![flags];
        for number in [
            self.unaccepted,
            self.not_renewed,
            self.newly_not_renewed,
            self.with_successor,
            self.created_tables,
            self.dropped_tables,
        ] {
            reader::put(&mut out, number as i64);
        }
        if let Some(ending) = &self.ending {
            out.push(ending.reason as u8);
            reader::put(&mut out, ending.other_nodes as i64);
            put_text(&mut out, &ending.node);
        }
        for operation in &self.operations {
            put_text(&mut out, operation);
        }
        out
    }

    /// The inverse of [`encode`](Self::encode). It reads all remaining bytes.
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let flags = reader.u8("flags")?;
        if flags & !(ZONES_FLAG | NEW_FORMAT_FLAG | ENDING_FLAG | OTHER_REASONS_FLAG) != 0 {
            return Err(invalid(0, "flags", "some are unknown"));
        }
        let mut number = |field| reader.varint(field).map(|number| number as u64);
        let mut facts = Self {
            unaccepted: number("unaccepted leases")?,
            not_renewed: number("leases that were not renewed")?,
            newly_not_renewed: number("leases that were newly not renewed")?,
            with_successor: number("leases with a successor")?,
            created_tables: number("created tables")?,
            dropped_tables: number("dropped tables")?,
            are_zones: flags & ZONES_FLAG != 0,
            is_new_format: flags & NEW_FORMAT_FLAG != 0,
            ending: None,
            operations: Vec::new(),
        };
        if flags & ENDING_FLAG != 0 {
            let offset = reader.offset();
            let code = reader.u8("reason")?;
            let mut reasons = EndReason::ALL.into_iter();
            let reason = reasons.find(|reason| *reason as u8 == code);
            facts.ending = Some(Ending {
                reason: reason.ok_or_else(|| invalid(offset, "reason", "it is unknown"))?,
                other_nodes: reader.varint("other nodes")? as u64,
                node: read_text(reader, "node")?,
                has_other_reasons: flags & OTHER_REASONS_FLAG != 0,
            });
        }
        while !reader.rest().is_empty() {
            facts.operations.push(read_text(reader, "operation")?);
        }
        Ok(facts)
    }
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    reader::put(out, text.len() as i64);
    out.extend_from_slice(text.as_bytes());
}

fn read_text(reader: &mut Reader<'_>, field: &'static str) -> Result<String, DecodeError> {
    let offset = reader.offset();
    let length = reader.count(field, 0..=i64::MAX, 1)?;
    let text = str::from_utf8(reader.take(length, field)?);
    Ok(text
        .map_err(|error| invalid(offset, field, error.to_string()))?
        .to_owned())
}
