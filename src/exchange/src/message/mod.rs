//! Messages between drivers and nodes, and their layouts in packets.
//!
//! Messages of the handshake have a fixed layout. Leases, offers, answers and requests to stop a
//! renewal have two layouts: protocol version 0 writes one lease after another, and later versions
//! write one column for each field.

mod fields;
mod handshake;
mod leases;
mod negotiation;

use std::borrow::Cow;

use leasehold_format::codec::DecodeError;
use leasehold_format::model::ids::NodeId;
use leasehold_format::model::lease::{LeaseGrantedResponse, Prepare, Ready, StopProlongation};

use crate::compression::{Compression, CompressionLevel, Locality, compress_body, decompress_body};
pub use crate::message::fields::{MAX_ROWS_PER_PACKET, NAME_RULES, is_name};
use crate::message::handshake::read_close;
pub(crate) use crate::message::handshake::write_close;
pub use crate::message::handshake::{Dismissal, Heartbeat, HeartbeatStatus, Hello, Welcome};
pub use crate::message::leases::{LeasesMessage, SentLease};
pub use crate::message::negotiation::Offer;
use crate::message::negotiation::{
    read_lease_ids, read_offer_answers, read_offers, read_prepare, read_stop_prolongations,
};
pub(crate) use crate::message::negotiation::{
    write_lease_ids, write_offer_answers, write_offers, write_prepare, write_stop_prolongations,
};
use crate::packet::{
    HANDOVER_VERSION, HEADER_SIZE, Packet, PacketError, PacketKind, Version, encode_header,
};
use crate::stats::PacketStats;

/// A message from a driver to a node.
#[derive(Clone, PartialEq, Debug)]
pub enum DriverMessage {
    /// First message: the driver accepts the node.
    Welcome(Welcome),
    /// Keeps the connection alive and carries the cluster time.
    Heartbeat(Heartbeat),
    /// Stored leases that the node holds.
    Leases(LeasesMessage),
    /// Leases offered to the node.
    Offers(Vec<Offer>),
    /// Announces a handover: the node is the successor for these leases, and must catch up.
    Prepare(Prepare),
    /// Last message: the reason for closing the connection.
    Close(String, Option<Dismissal>),
}

/// A message from a node to a driver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NodeMessage {
    /// First message: the node's identity.
    Hello(Hello),
    /// Keeps the connection alive and requests the cluster time.
    Heartbeat(Heartbeat),
    /// Replies to offers.
    OfferAnswers(Vec<LeaseGrantedResponse>),
    /// The answer to [`DriverMessage::Prepare`].
    Ready(Ready),
    /// Leases that must not be prolonged.
    StopProlongations(Vec<StopProlongation>),
    /// The node is shutting down: it accepts no leases, and serves until those it holds expire.
    Leaving,
    /// Last message: the reason for closing the connection.
    Close(String),
}

/// How messages to one receiver are encoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PacketEncoding {
    /// Protocol version. Version 0 has no compression.
    pub version: Version,
    /// Compression if the receiver is remote.
    pub level: CompressionLevel,
    /// Whether the receiver is on the same machine.
    pub locality: Locality,
}

/// A message that is ready to be sent.
#[derive(Clone, Debug)]
pub struct Encoded {
    /// The bytes to send.
    pub bytes: Vec<u8>,
    /// The compression method that was actually used, which is none for a small body.
    pub compression: Compression,
    /// Sizes before and after compression.
    pub stats: PacketStats,
}

impl PacketEncoding {
    /// Makes a packet of an uncompressed body.
    ///
    /// # Errors
    /// If the body is too large.
    pub fn packet(self, kind: PacketKind, body: impl AsRef<[u8]>) -> Result<Encoded, PacketError> {
        let body = body.as_ref();
        let mut compression = Compression::None;
        let mut stats = PacketStats::one(body.len(), 0);
        // From version 1 on, a byte for the method of compression precedes the body.
        let mut bytes =
            Vec::with_capacity(HEADER_SIZE + usize::from(self.version > 0) + body.len());
        bytes.resize(HEADER_SIZE, 0);
        if self.version > 0 {
            let result = compress_body(self.level, self.locality, body, &mut bytes);
            compression = result.compression;
            stats.compressor_input_bytes = result.compressor_input_bytes as u64;
        } else {
            bytes.extend_from_slice(body);
        }
        let (header, stored_body) = bytes.split_at_mut(HEADER_SIZE);
        header.copy_from_slice(&encode_header(self.version, kind, stored_body)?);
        bytes.shrink_to_fit();
        stats.wire_bytes = bytes.len() as u64;
        Ok(Encoded {
            bytes,
            compression,
            stats,
        })
    }
}

/// The decompressed body of a packet.
pub struct Body<'a> {
    /// The protocol version of the packet.
    pub version: Version,
    /// What the packet contains.
    pub kind: PacketKind,
    /// How the body was compressed in the packet.
    pub compression: Compression,
    /// The body, uncompressed.
    pub bytes: Cow<'a, [u8]>,
}

impl<'a> Body<'a> {
    /// Decompresses the body of a received packet. Fails if it is damaged, or would expand to more
    /// than `limit` bytes.
    pub fn decode(packet: &'a Packet<impl AsRef<[u8]>>, limit: usize) -> Result<Self, PacketError> {
        let version = packet.version;
        let kind = packet.kind;
        let (compression, bytes) = if version == 0 || kind.has_fixed_layout() {
            (Compression::None, Cow::Borrowed(packet.body.as_ref()))
        } else {
            let body = decompress_body(packet.body.as_ref(), limit)?;
            (body.compression, body.raw)
        };
        Ok(Self {
            version,
            kind,
            compression,
            bytes,
        })
    }

    pub(crate) fn error(&self, error: DecodeError) -> PacketError {
        PacketError::Body {
            kind: self.kind,
            version: self.version,
            offset: error.offset,
            what: format!("{}: {}", error.field, error.kind),
        }
    }
}

impl DriverMessage {
    /// Decodes a message that a node has received from a driver.
    pub fn read(body: &Body<'_>) -> Result<Self, PacketError> {
        let (version, bytes) = (body.version, &*body.bytes);
        let message = match body.kind {
            PacketKind::Welcome => Welcome::read(bytes).map(Self::Welcome),
            PacketKind::Heartbeat => Heartbeat::read(bytes).map(Self::Heartbeat),
            PacketKind::Leases => LeasesMessage::read(version, bytes).map(Self::Leases),
            PacketKind::Offers => read_offers(version, bytes).map(Self::Offers),
            PacketKind::Prepare if version >= HANDOVER_VERSION => {
                read_prepare(bytes).map(Self::Prepare)
            }
            PacketKind::Close => {
                read_close(bytes).map(|(reason, dismissal)| Self::Close(reason, dismissal))
            }
            kind => return Err(PacketError::Unexpected(kind)),
        };
        message.map_err(|error| body.error(error))
    }
}

impl NodeMessage {
    /// Decodes a message that a driver has received. Most messages don't name their sender, so the
    /// caller passes it as `node`.
    pub(crate) fn read(body: &Body<'_>, node: NodeId) -> Result<Self, PacketError> {
        let (version, bytes) = (body.version, &*body.bytes);
        let message = match body.kind {
            PacketKind::Hello => Hello::read(bytes).map(Self::Hello),
            PacketKind::Heartbeat => Heartbeat::read(bytes).map(Self::Heartbeat),
            PacketKind::OfferAnswers => {
                read_offer_answers(version, bytes, node).map(Self::OfferAnswers)
            }
            PacketKind::StopProlongations => {
                read_stop_prolongations(version, bytes, node).map(Self::StopProlongations)
            }
            PacketKind::Ready if version >= HANDOVER_VERSION => {
                read_lease_ids(bytes, 0).map(|leases| {
                    let leases = leases.into();
                    Self::Ready(Ready { node, leases })
                })
            }
            PacketKind::Leaving => Ok(Self::Leaving),
            PacketKind::Close => read_close(bytes).map(|(reason, _)| Self::Close(reason)),
            kind => return Err(PacketError::Unexpected(kind)),
        };
        message.map_err(|error| body.error(error))
    }
}
