//! The message with which a driver publishes stored leases to their holder. It has either all
//! leases of that node, or the changes since an earlier revision. A node serves only by the leases
//! that it has received in this message.

use leasehold_format::codec::DecodeError;
use leasehold_format::codec::reader::{Reader, invalid};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeName};
use leasehold_format::model::lease::LeaseRef;
use leasehold_format::model::row::Row;

use crate::message::fields::{
    ColumnReader, ColumnWriter, put_id, put_name, put_text, put_u64, read_flags, read_group,
    read_id, read_name, read_records, read_text, read_timestamp,
};
use crate::packet::Version;

/// Message flag: the message has all leases of the node.
const FULL: u8 = 1;
/// Message flag: another message for the same revision follows.
const MORE: u8 = 2;

/// Lease flag: the holder has accepted the lease.
const ACCEPTED: u8 = 1;
/// Lease flag: the driver may renew the lease.
const PROLONGABLE: u8 = 2;
/// Lease flag, from version 1 on: the node no longer holds a lease of the group.
const GONE: u8 = 4;

/// Leases that the receiver holds at a stored revision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeasesMessage {
    /// The driver's term. It changes whenever the store may have lost writes.
    pub term: u64,
    /// Revision at which the leases were stored.
    pub revision: u64,
    /// The revision to which `changes` apply, or `None` if they are all leases of the node.
    pub previous: Option<u64>,
    /// Whether another message for the same revision follows.
    pub more: bool,
    /// When the leases were stored, by the driver's clock.
    pub time: HybridTimestamp,
    /// Expiration of all leases that have no expiration of their own.
    pub common_expiration: HybridTimestamp,
    /// New and changed leases, and `None` for groups whose lease the receiver no longer holds.
    pub changes: Vec<(GroupId, Option<SentLease>)>,
}

/// A lease in a [`LeasesMessage`]. It names no holder, because a node is only sent its own leases.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SentLease {
    start: HybridTimestamp,
    expiration: HybridTimestamp,
    /// [`ACCEPTED`] and [`PROLONGABLE`].
    flags: u8,
    proposed_candidate: Option<NodeName>,
}

impl SentLease {
    /// The lease in a row of this batch.
    pub fn of(row: &Row, batch: &LeaseBatch) -> Self {
        let name = |index| batch.dictionary().name(index).clone();
        Self {
            start: row.start(),
            expiration: row.expiration(batch.common_expiration()),
            flags: (u8::from(row.is_accepted()) * ACCEPTED)
                | (u8::from(row.is_prolongable()) * PROLONGABLE),
            proposed_candidate: row.candidate().map(name),
        }
    }

    /// The complete lease of a group, as `holder` has received it.
    pub(crate) fn held_by<'a>(&'a self, holder: &'a Incarnation, group: GroupId) -> LeaseRef<'a> {
        LeaseRef {
            group,
            holder_name: &holder.name,
            holder_id: holder.id,
            start: self.start,
            expiration: self.expiration,
            accepted: self.flags & ACCEPTED != 0,
            prolongable: self.flags & PROLONGABLE != 0,
            proposed_candidate: self.proposed_candidate.as_deref(),
        }
    }
}

impl LeasesMessage {
    /// Appends the encoded message for the node `holder`. Protocol version 0 can't express changes,
    /// so for that version the message must list all leases of the node.
    pub fn write(&self, version: Version, holder: &Incarnation, out: &mut Vec<u8>) {
        let full = u8::from(self.previous.is_none()) * FULL;
        out.push(full | (u8::from(self.more) * MORE));
        put_u64(out, self.term);
        put_u64(out, self.revision);
        put_u64(out, self.previous.unwrap_or(0));
        put_u64(out, self.time.packed());
        put_u64(out, self.common_expiration.packed());
        if version == 0 {
            for (group, lease) in &self.changes {
                let Some(lease) = lease else { continue };
                put_u64(out, group.packed());
                put_text(out, &holder.name);
                put_id(out, holder.id);
                put_u64(out, lease.start.packed());
                put_u64(out, lease.expiration.packed());
                out.push(lease.flags);
                put_name(out, lease.proposed_candidate.as_ref());
            }
            return;
        }
        // A renewal usually has no changes, and columns without rows have no bytes.
        if self.changes.is_empty() {
            return;
        }
        let leases = || self.changes.iter().map(|(_, lease)| lease.as_ref());
        let own_expiration =
            |lease: &SentLease| Some(lease.expiration).filter(|own| *own != self.common_expiration);
        ColumnWriter::new(out, self.changes.iter().map(|(group, _)| *group))
            .flags(leases().map(|lease| lease.map_or(GONE, |lease| lease.flags)))
            .optional_times(leases().map(|lease| Some(lease?.start)))
            .optional_times(leases().map(|lease| own_expiration(lease?)))
            .names(leases().map(|lease| lease?.proposed_candidate.as_ref()))
            .finish(out);
    }

    pub(crate) fn read(version: Version, bytes: &[u8]) -> Result<Self, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let flags = read_flags(reader, FULL | MORE)?;
        let term = reader.u64("term")?;
        let revision = reader.u64("revision")?;
        let previous = reader.u64("previous revision")?;
        let time = read_timestamp(reader, "time")?;
        let common_expiration = read_timestamp(reader, "common expiration")?;
        let changes = match version {
            _ if reader.rest().is_empty() => Vec::new(),
            0 => read_records(reader.rest(), read_record)?,
            _ => read_columns(bytes, reader.offset(), common_expiration)?,
        };
        Ok(Self {
            term,
            revision,
            previous: (flags & FULL == 0).then_some(previous),
            more: flags & MORE != 0,
            time,
            common_expiration,
            changes,
        })
    }
}

fn read_record(reader: &mut Reader<'_>) -> Result<(GroupId, Option<SentLease>), DecodeError> {
    let group = read_group(reader)?;
    // Version 0 repeats the name and the id of the receiver for each lease.
    read_text(reader, "holder")?;
    read_id(reader)?;
    let lease = SentLease {
        start: read_timestamp(reader, "start")?,
        expiration: read_timestamp(reader, "expiration")?,
        flags: read_flags(reader, ACCEPTED | PROLONGABLE)?,
        proposed_candidate: read_name(reader, "candidate")?,
    };
    Ok((group, Some(lease)))
}

fn read_columns(
    bytes: &[u8],
    offset: usize,
    common_expiration: HybridTimestamp,
) -> Result<Vec<(GroupId, Option<SentLease>)>, DecodeError> {
    let (mut columns, groups) = ColumnReader::new(bytes, offset)?;
    let flags = columns.flags(ACCEPTED | PROLONGABLE | GONE)?;
    let starts = columns.optional_times("start")?;
    let expirations = columns.optional_times("expiration")?;
    let candidates = columns.names("candidate")?;
    columns.finish()?;
    let rows = groups.iter().zip(&flags).zip(&starts);
    let lacks_start =
        |((_, flags), start): &((_, &u8), &Option<_>)| *flags & GONE == 0 && start.is_none();
    if let Some(((group, _), _)) = rows.clone().find(lacks_start) {
        return Err(invalid(offset, "start", format!("missing for {group}")));
    }
    let rows = rows.zip(&expirations).zip(&candidates);
    let changes = rows.map(|((((group, flags), start), expiration), candidate)| {
        let lease = start.filter(|_| flags & GONE == 0).map(|start| SentLease {
            start,
            expiration: expiration.unwrap_or(common_expiration),
            flags: *flags,
            proposed_candidate: candidate.clone(),
        });
        (*group, lease)
    });
    Ok(changes.collect())
}
