//! The message with which a driver publishes stored leases to their holder. It has either all
//! leases of that node, or the changes since an earlier revision. A node serves only by the leases
//! that it has received in this message.

use leasehold_format::codec::DecodeError;
use leasehold_format::codec::reader::{Reader, invalid};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation};
use leasehold_format::model::lease::Lease;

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
    pub changes: Vec<(GroupId, Option<Lease>)>,
}

impl LeasesMessage {
    /// Appends the encoded message. Protocol version 0 can't express changes, so for that version
    /// the message must list all leases of the node.
    pub fn write(&self, version: Version, out: &mut Vec<u8>) {
        let full = u8::from(self.previous.is_none()) * FULL;
        out.push(full | (u8::from(self.more) * MORE));
        put_u64(out, self.term);
        put_u64(out, self.revision);
        put_u64(out, self.previous.unwrap_or(0));
        put_u64(out, self.time.packed());
        put_u64(out, self.common_expiration.packed());
        let leases = || self.changes.iter().map(|(_, lease)| lease.as_ref());
        let flags = |lease: &Lease| {
            (u8::from(lease.accepted) * ACCEPTED) | (u8::from(lease.prolongable) * PROLONGABLE)
        };
        if version == 0 {
            for lease in leases().flatten() {
                put_u64(out, lease.group.packed());
                put_text(out, &lease.holder_name);
                put_id(out, lease.holder_id);
                put_u64(out, lease.start.packed());
                put_u64(out, lease.expiration.packed());
                out.push(flags(lease));
                put_name(out, lease.proposed_candidate.as_ref());
            }
            return;
        }
        // A renewal usually has no changes, and columns without rows have no bytes.
        if self.changes.is_empty() {
            return;
        }
        let own_expiration =
            |lease: &Lease| Some(lease.expiration).filter(|own| *own != self.common_expiration);
        ColumnWriter::new(out, self.changes.iter().map(|(group, _)| *group))
            .flags(leases().map(|lease| lease.map_or(GONE, flags)))
            .optional_times(leases().map(|lease| Some(lease?.start)))
            .optional_times(leases().map(|lease| own_expiration(lease?)))
            .names(leases().map(|lease| lease?.proposed_candidate.as_ref()))
            .finish(out);
    }

    /// Decodes a message that the node `holder` has received. All its leases get that node as their
    /// holder.
    pub(crate) fn read(
        version: Version,
        bytes: &[u8],
        holder: &Incarnation,
    ) -> Result<Self, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let flags = read_flags(reader, FULL | MORE)?;
        let term = reader.u64("term")?;
        let revision = reader.u64("revision")?;
        let previous = reader.u64("previous revision")?;
        let time = read_timestamp(reader, "time")?;
        let common_expiration = read_timestamp(reader, "common expiration")?;
        let changes = match version {
            _ if reader.rest().is_empty() => Vec::new(),
            0 => read_records(reader.rest(), |reader| read_record(reader, holder))?,
            _ => read_columns(bytes, reader.offset(), holder, common_expiration)?,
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

fn read_record(
    reader: &mut Reader<'_>,
    holder: &Incarnation,
) -> Result<(GroupId, Option<Lease>), DecodeError> {
    let group = read_group(reader)?;
    // Version 0 repeats the holder's name and id for each lease. They are skipped, because a node
    // is only sent its own leases.
    read_text(reader, "holder")?;
    read_id(reader)?;
    let start = read_timestamp(reader, "start")?;
    let expiration = read_timestamp(reader, "expiration")?;
    let flags = read_flags(reader, ACCEPTED | PROLONGABLE)?;
    let lease = Lease {
        group,
        holder_name: holder.name.clone(),
        holder_id: holder.id,
        start,
        expiration,
        accepted: flags & ACCEPTED != 0,
        prolongable: flags & PROLONGABLE != 0,
        proposed_candidate: read_name(reader, "candidate")?,
    };
    Ok((group, Some(lease)))
}

fn read_columns(
    bytes: &[u8],
    offset: usize,
    holder: &Incarnation,
    common_expiration: HybridTimestamp,
) -> Result<Vec<(GroupId, Option<Lease>)>, DecodeError> {
    let (mut columns, groups) = ColumnReader::new(bytes, offset)?;
    let flags = columns.flags(ACCEPTED | PROLONGABLE | GONE)?;
    let starts = columns.optional_times("start")?;
    let expirations = columns.optional_times("expiration")?;
    let candidates = columns.names("candidate")?;
    columns.finish()?;
    let mut changes = Vec::with_capacity(groups.len());
    let rows = groups.into_iter().zip(flags).zip(starts).zip(expirations);
    for ((((group, flags), start), expiration), proposed_candidate) in rows.zip(candidates) {
        let lease = match start {
            _ if flags & GONE != 0 => None,
            None => return Err(invalid(offset, "start", format!("missing for {group}"))),
            Some(start) => Some(Lease {
                group,
                holder_name: holder.name.clone(),
                holder_id: holder.id,
                start,
                expiration: expiration.unwrap_or(common_expiration),
                accepted: flags & ACCEPTED != 0,
                prolongable: flags & PROLONGABLE != 0,
                proposed_candidate,
            }),
        };
        changes.push((group, lease));
    }
    Ok(changes)
}
