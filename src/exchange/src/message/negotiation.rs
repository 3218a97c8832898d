//! The layouts of the messages that begin and end a lease. The driver sends offers, which the node
//! answers. Before a handover, the driver sends `Prepare` to the successor, which answers `Ready`.
//! With a *stop*, a holder asks the driver not to renew a lease.

use leasehold_format::codec::DecodeError;
use leasehold_format::codec::reader::Reader;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{NodeId, NodeName};
use leasehold_format::model::lease::{
    GrantDecision, LeaseGranted, LeaseGrantedResponse, LeaseId, Prepare, StopProlongation,
};

use crate::message::fields::{
    ColumnReader, ColumnWriter, put_name, put_optional_timestamp, put_u64, read_flags, read_group,
    read_name, read_optional_timestamp, read_records, read_timestamp,
};
use crate::packet::{HANDOVER_VERSION, Version};

/// Offer flag: the node must accept the lease even if it does not lead the group.
const FORCE: u8 = 1;

/// A lease offered to a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Offer {
    /// The group and the times of the offered lease.
    pub lease: LeaseGranted,
    /// The group's consensus leader, or `None` during an election. This release always names the
    /// receiver.
    pub leader: Option<NodeName>,
}

pub(crate) fn write_offers(version: Version, offers: &[Offer], out: &mut Vec<u8>) {
    let flags = |offer: &Offer| if offer.lease.force { FORCE } else { 0 };
    if version == 0 {
        for offer in offers {
            let lease = &offer.lease;
            put_u64(out, lease.group.packed());
            put_u64(out, lease.start.packed());
            put_u64(out, lease.expiration.packed());
            put_optional_timestamp(out, lease.predecessor_expiration);
            put_u64(out, lease.sent.packed());
            out.push(flags(offer));
            put_name(out, offer.leader.as_ref());
        }
        return;
    }
    let leases = || offers.iter().map(|offer| &offer.lease);
    ColumnWriter::new(out, leases().map(|lease| lease.group))
        .times(leases().map(|lease| lease.start))
        .times(leases().map(|lease| lease.expiration))
        .optional_times(leases().map(|lease| lease.predecessor_expiration))
        .times(leases().map(|lease| lease.sent))
        .flags(offers.iter().map(flags))
        .names(offers.iter().map(|offer| offer.leader.as_ref()))
        .finish(out);
}

pub(crate) fn read_offers(version: Version, bytes: &[u8]) -> Result<Vec<Offer>, DecodeError> {
    if version == 0 {
        return read_records(bytes, |reader| {
            let lease = LeaseGranted {
                group: read_group(reader)?,
                start: read_timestamp(reader, "start")?,
                expiration: read_timestamp(reader, "expiration")?,
                predecessor_expiration: read_optional_timestamp(reader, "predecessor")?,
                sent: read_timestamp(reader, "sent")?,
                force: read_flags(reader, FORCE)? == FORCE,
            };
            let leader = read_name(reader, "leader")?;
            Ok(Offer { lease, leader })
        });
    }
    let (mut columns, groups) = ColumnReader::new(bytes, 0)?;
    let starts = columns.times("start")?;
    let expirations = columns.times("expiration")?;
    let predecessors = columns.optional_times("predecessor")?;
    let sent = columns.times("sent")?;
    let flags = columns.flags(FORCE)?;
    let leaders = columns.names("leader")?;
    columns.finish()?;
    let times = starts.iter().zip(expirations).zip(predecessors).zip(sent);
    let rows = groups.iter().zip(times).zip(flags).zip(leaders);
    let offers = rows.map(|(((group, times), flags), leader)| {
        let (((start, expiration), predecessor_expiration), sent) = times;
        let lease = LeaseGranted {
            group: *group,
            start: *start,
            expiration,
            predecessor_expiration,
            force: flags == FORCE,
            sent,
        };
        Offer { lease, leader }
    });
    Ok(offers.collect())
}

pub(crate) fn write_offer_answers(
    version: Version,
    answers: &[LeaseGrantedResponse],
    out: &mut Vec<u8>,
) {
    fn redirect(answer: &LeaseGrantedResponse) -> Option<&NodeName> {
        match &answer.decision {
            GrantDecision::Accepted => None,
            GrantDecision::Redirect(leader) => Some(leader),
        }
    }
    if version == 0 {
        for answer in answers {
            put_u64(out, answer.group.packed());
            put_u64(out, answer.start.packed());
            put_u64(out, answer.sent.packed());
            put_name(out, redirect(answer));
        }
        return;
    }
    ColumnWriter::new(out, answers.iter().map(|answer| answer.group))
        .times(answers.iter().map(|answer| answer.start))
        .times(answers.iter().map(|answer| answer.sent))
        .names(answers.iter().map(redirect))
        .finish(out);
}

pub(crate) fn read_offer_answers(
    version: Version,
    bytes: &[u8],
    node: NodeId,
) -> Result<Vec<LeaseGrantedResponse>, DecodeError> {
    let decision =
        |redirect: Option<_>| redirect.map_or(GrantDecision::Accepted, GrantDecision::Redirect);
    if version == 0 {
        return read_records(bytes, |reader| {
            Ok(LeaseGrantedResponse {
                group: read_group(reader)?,
                start: read_timestamp(reader, "start")?,
                node,
                sent: read_timestamp(reader, "sent")?,
                decision: decision(read_name(reader, "redirect")?),
            })
        });
    }
    let (mut columns, groups) = ColumnReader::new(bytes, 0)?;
    let starts = columns.times("start")?;
    let sent = columns.times("sent")?;
    let redirects = columns.names("redirect")?;
    columns.finish()?;
    let rows = groups.into_iter().zip(starts).zip(sent).zip(redirects);
    let answers = rows.map(|(((group, start), sent), redirect)| LeaseGrantedResponse {
        group,
        start,
        node,
        decision: decision(redirect),
        sent,
    });
    Ok(answers.collect())
}

pub(crate) fn write_stop_prolongations(
    version: Version,
    stops: &[StopProlongation],
    out: &mut Vec<u8>,
) {
    if version == 0 {
        for stop in stops {
            put_u64(out, stop.group.packed());
            put_name(out, stop.candidate.as_ref());
        }
        return;
    }
    let mut columns = ColumnWriter::new(out, stops.iter().map(|stop| stop.group))
        .names(stops.iter().map(|stop| stop.candidate.as_ref()));
    if version >= HANDOVER_VERSION {
        columns = columns.optional_times(stops.iter().map(|stop| stop.start));
    }
    columns.finish(out);
}

pub(crate) fn read_stop_prolongations(
    version: Version,
    bytes: &[u8],
    holder: NodeId,
) -> Result<Vec<StopProlongation>, DecodeError> {
    if version == 0 {
        return read_records(bytes, |reader| {
            Ok(StopProlongation {
                group: read_group(reader)?,
                start: None,
                holder,
                candidate: read_name(reader, "candidate")?,
            })
        });
    }
    let (mut columns, groups) = ColumnReader::new(bytes, 0)?;
    let candidates = columns.names("candidate")?;
    let starts = if version >= HANDOVER_VERSION {
        columns.optional_times("start")?
    } else {
        vec![None; groups.len()]
    };
    columns.finish()?;
    let rows = groups.into_iter().zip(starts).zip(candidates);
    let stops = rows.map(|((group, start), candidate)| StopProlongation {
        group,
        start,
        holder,
        candidate,
    });
    Ok(stops.collect())
}

pub(crate) fn write_prepare(sent: HybridTimestamp, leases: &[LeaseId], out: &mut Vec<u8>) {
    put_u64(out, sent.packed());
    write_lease_ids(leases, out);
}

pub(crate) fn read_prepare(bytes: &[u8]) -> Result<Prepare, DecodeError> {
    let reader = &mut Reader::new(bytes);
    Ok(Prepare {
        sent: read_timestamp(reader, "sent")?,
        leases: read_lease_ids(bytes, reader.offset())?.into(),
    })
}

pub(crate) fn write_lease_ids(leases: &[LeaseId], out: &mut Vec<u8>) {
    ColumnWriter::new(out, leases.iter().map(|lease| lease.group))
        .times(leases.iter().map(|lease| lease.start))
        .finish(out);
}

pub(crate) fn read_lease_ids(bytes: &[u8], offset: usize) -> Result<Vec<LeaseId>, DecodeError> {
    let (mut columns, groups) = ColumnReader::new(bytes, offset)?;
    let starts = columns.times("start")?;
    columns.finish()?;
    let rows = groups.into_iter().zip(starts);
    Ok(rows
        .map(|(group, start)| LeaseId { group, start })
        .collect())
}
