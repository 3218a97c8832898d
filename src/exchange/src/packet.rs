//! Packets: the header around every message, its checksums, and the protocol versions.
//!
//! The header is the same in all versions. Numbers are little-endian.
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 2 | magic `89 58` |
//! | 2 | 1 | version of the body's layout |
//! | 3 | 1 | kind |
//! | 4 | 4 | length of the body |
//! | 8 | 4 | CRC-32 of the body |
//! | 12 | 4 | CRC-32 of bytes 0 to 11 |
//! | 16 | | body |
//!
//! The header has its own checksum, so that a corrupted length cannot make the reader wait for
//! bytes that never arrive.

use std::fmt;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use leasehold_injected_bugs::inject;
use thiserror::Error;

/// The first bytes of each packet. No JSON text begins with them.
pub(crate) const MAGIC: [u8; 2] = *b"\x89X";

/// Size of the header in bytes.
pub(crate) const HEADER_SIZE: usize = 16;

/// Maximum size of a body in bytes, both as sent and after decompression: 64 MiB.
pub const MAX_BODY: usize = 64 << 20;

/// What a packet contains. The value is the code in the header.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum PacketKind {
    /// Node → driver, first packet: the node's identity and protocol versions.
    Hello = 0,
    /// Driver → node, first packet: the protocol version to use, and settings.
    Welcome = 1,
    /// Both directions: keeps the connection alive. The driver's heartbeats carry the cluster time.
    Heartbeat = 2,
    /// Both directions, last packet: the reason for closing the connection.
    Close = 3,
    /// Driver → node: stored leases that the node holds.
    Leases = 4,
    /// Driver → node: offered leases.
    Offers = 5,
    /// Node → driver: replies to offers.
    OfferAnswers = 6,
    /// Node → driver: leases that must not be prolonged.
    StopProlongations = 7,
    /// Node → driver: the node is shutting down. It serves until its leases expire.
    Leaving = 8,
    /// Client → node, as the body of an HTTP request: client requests in columns.
    Chunk = 9,
    /// A reserved code that this release never sends. It must not be reused, because earlier
    /// releases gave it a meaning.
    Messages = 10,
    /// Driver → node: announces a handover in which the node is the successor for some leases.
    Prepare = 11,
    /// Node → driver: the answer to `Prepare`. The node has caught up, and can take over the listed
    /// leases.
    Ready = 12,
}

impl PacketKind {
    /// All kinds, in the order of their codes.
    pub const ALL: [Self; 13] = [
        Self::Hello,
        Self::Welcome,
        Self::Heartbeat,
        Self::Close,
        Self::Leases,
        Self::Offers,
        Self::OfferAnswers,
        Self::StopProlongations,
        Self::Leaving,
        Self::Chunk,
        Self::Messages,
        Self::Prepare,
        Self::Ready,
    ];

    /// Name in metrics and reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Hello => "hello",
            Self::Welcome => "welcome",
            Self::Heartbeat => "beat",
            Self::Close => "end",
            Self::Leases => "leases",
            Self::Offers => "offers",
            Self::OfferAnswers => "answers",
            Self::StopProlongations => "stops",
            Self::Leaving => "leaving",
            Self::Chunk => "chunk",
            Self::Messages => "messages",
            Self::Prepare => "prepare",
            Self::Ready => "ready",
        }
    }

    /// Whether packets of this kind always use the layout of version 0, because they may be sent
    /// before a version is negotiated.
    pub(crate) const fn has_fixed_layout(self) -> bool {
        matches!(self, Self::Hello | Self::Welcome | Self::Close)
    }
}

impl fmt::Display for PacketKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A received packet whose checksums are correct.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Packet<B = Bytes> {
    /// Version of the body's layout.
    pub version: Version,
    /// What the body contains.
    pub kind: PacketKind,
    /// The body as it was sent.
    pub body: B,
}

/// Why a packet cannot be read. The connection must be closed after any of these errors.
///
/// The text is sent to the peer in a `Close` packet. In simulations the bytes of packets are part
/// of the trace hash, so changing the text of `Magic` or `Checksum` changes the hashes of runs with
/// damaged packets.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum PacketError {
    /// The bytes do not begin with the magic number.
    #[error("no exchange packet: it begins with {0:02x}{1:02x} instead of 8958")]
    Magic(u8, u8),
    /// The version is not supported.
    #[error("packet version {found} is not supported, only {supported}: upgrade {}", older(*.found, *.supported))]
    UnsupportedVersion {
        /// Version of the packet.
        found: Version,
        /// Versions that this side accepts.
        supported: VersionRange,
    },
    /// The kind is unknown.
    #[error("unknown packet kind {0}: the peer runs a newer release, upgrade this side")]
    UnknownKind(u8),
    /// The header or the body was damaged in transit.
    #[error(
        "a damaged packet: the {part} has the checksum {computed:08x}, but {stored:08x} was sent"
    )]
    Checksum {
        /// `header` or `body`.
        part: &'static str,
        /// Checksum in the packet.
        stored: u32,
        /// Checksum of the received bytes.
        computed: u32,
    },
    /// The body is too large.
    #[error("a packet body of {size} bytes exceeds the limit of {limit}")]
    TooLarge {
        /// Size in bytes, as sent or after decompression.
        size: u64,
        /// Current limit in bytes.
        limit: usize,
    },
    /// The compression method is unknown.
    #[error(
        "unknown compression method {0:#04x}: the peer runs a newer release, upgrade this side"
    )]
    UnknownCompression(u8),
    /// The body cannot be decompressed.
    #[error("cannot decompress the packet body: {0}")]
    Decompression(&'static str),
    /// The peer must not send packets of this kind.
    #[error("unexpected packet of kind `{0}`")]
    Unexpected(PacketKind),
    /// The body is not valid.
    #[error("invalid `{kind}` packet of version {version}: byte {offset} of the body: {what}")]
    Body {
        /// Kind of the packet.
        kind: PacketKind,
        /// Version of the packet.
        version: Version,
        /// Offset of the error in the decompressed body.
        offset: usize,
        /// The field and what is wrong with it.
        what: String,
    },
}

const fn older(found: Version, supported: VersionRange) -> &'static str {
    if found > supported.max {
        "this side"
    } else {
        "the peer"
    }
}

/// Appends a packet to `out`.
///
/// # Errors
/// If the body exceeds [`MAX_BODY`].
pub fn encode_packet(
    version: Version,
    kind: PacketKind,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), PacketError> {
    let header = encode_header(version, kind, body)?;
    out.reserve(HEADER_SIZE + body.len());
    out.extend_from_slice(&header);
    out.extend_from_slice(body);
    Ok(())
}

/// The header of a packet with this body. Fails if the body exceeds [`MAX_BODY`].
pub(crate) fn encode_header(
    version: Version,
    kind: PacketKind,
    body: &[u8],
) -> Result<[u8; HEADER_SIZE], PacketError> {
    check_size(body.len(), MAX_BODY)?;
    let mut header = [0; HEADER_SIZE];
    let (checked, checksum) = header.split_at_mut(HEADER_SIZE - 4);
    let mut fields = &mut *checked;
    fields.put_slice(&MAGIC);
    fields.put_u8(version);
    fields.put_u8(kind as u8);
    fields.put_u32_le(body.len() as u32);
    fields.put_u32_le(crc32fast::hash(body));
    checksum.copy_from_slice(&crc32fast::hash(checked).to_le_bytes());
    Ok(header)
}

/// Fails if a body of `size` bytes exceeds the limit.
pub(crate) fn check_size(size: usize, limit: usize) -> Result<(), PacketError> {
    if size <= limit {
        Ok(())
    } else {
        Err(PacketError::TooLarge {
            size: size as u64,
            limit,
        })
    }
}

/// Reassembles packets from a byte stream. It buffers only bytes that have arrived.
#[derive(Debug)]
pub struct PacketReader {
    buffer: BytesMut,
    versions: VersionRange,
    max_body: usize,
}

impl Default for PacketReader {
    fn default() -> Self {
        Self::new(SUPPORTED_VERSIONS)
    }
}

impl PacketReader {
    /// A reader that accepts these versions and bodies of up to [`MAX_BODY`] bytes.
    pub(crate) fn new(versions: VersionRange) -> Self {
        Self {
            buffer: BytesMut::new(),
            versions,
            max_body: MAX_BODY,
        }
    }

    pub(crate) fn set_max_body(&mut self, bytes: usize) {
        self.max_body = bytes;
    }

    /// Adds received bytes.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next packet, or `None` if it is not complete yet.
    ///
    /// # Errors
    /// If the bytes are not a valid packet. The rest of the stream is unusable then.
    pub fn next_packet(&mut self) -> Result<Option<Packet>, PacketError> {
        let Some(Packet {
            version,
            kind,
            body,
        }) = self.first_packet_of(&self.buffer)?
        else {
            return Ok(None);
        };
        let size = body.len();
        self.buffer.advance(HEADER_SIZE);
        let body = self.buffer.split_to(size).freeze();
        Ok(Some(Packet {
            version,
            kind,
            body,
        }))
    }

    /// Checks the packet at the start of some bytes, and returns it without a copy. `None` if it is
    /// not complete.
    pub(crate) fn first_packet_of<'a>(
        &self,
        bytes: &'a [u8],
    ) -> Result<Option<Packet<&'a [u8]>>, PacketError> {
        if let Some(&[first, second]) = bytes.first_chunk::<2>()
            && [first, second] != MAGIC
        {
            return Err(PacketError::Magic(first, second));
        }
        let Some((header, rest)) = bytes.split_first_chunk::<HEADER_SIZE>() else {
            return Ok(None);
        };
        let (checked, mut header_checksum) = header.split_at(HEADER_SIZE - 4);
        verify("header", header_checksum.get_u32_le(), checked)?;
        let mut fields = checked;
        fields.advance(MAGIC.len());
        let version = fields.get_u8();
        let kind = fields.get_u8();
        let size = fields.get_u32_le() as usize;
        let body_checksum = fields.get_u32_le();
        check_size(size, self.max_body)?;
        if !self.versions.contains(version) {
            return Err(PacketError::UnsupportedVersion {
                found: version,
                supported: self.versions,
            });
        }
        let known = PacketKind::ALL.get(usize::from(kind));
        let kind = *known.ok_or(PacketError::UnknownKind(kind))?;
        let Some(body) = rest.get(..size) else {
            return Ok(None);
        };
        verify("body", body_checksum, body)?;
        Ok(Some(Packet {
            version,
            kind,
            body,
        }))
    }
}

fn verify(part: &'static str, stored: u32, bytes: &[u8]) -> Result<(), PacketError> {
    let computed = crc32fast::hash(bytes);
    inject!(DamagedPacketAccepted, return Ok(()));
    if stored == computed {
        return Ok(());
    }
    Err(PacketError::Checksum {
        part,
        stored,
        computed,
    })
}

/// Version of the protocol between a driver and a node. Both sides use the newest version that they
/// have in common until the connection ends. Every packet carries its version.
///
/// * 0: each update lists all leases of the node one after another, uncompressed
/// * 1: updates have only the changes, in columns with optional compression
/// * 2: adds what a handover needs: the packets `Prepare` and `Ready`, and `done_until` in
///   heartbeats. A request not to prolong a lease also names the start of that lease
///
/// `tests/data/` has the bytes of each version. They must not change: a new layout needs a new
/// version.
pub type Version = u8;

/// From this version on nodes can send key statistics in binary form; older ones send JSON.
pub const BINARY_STATISTICS_VERSION: Version = 1;

/// From this version on nodes take part in handovers.
pub const HANDOVER_VERSION: Version = 2;

/// Versions supported by this release.
pub const SUPPORTED_VERSIONS: VersionRange = VersionRange { min: 0, max: 2 };

/// An inclusive range of protocol versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VersionRange {
    /// The oldest version.
    pub min: Version,
    /// The newest version.
    pub max: Version,
}

impl VersionRange {
    /// Whether the range contains a version.
    pub const fn contains(self, version: Version) -> bool {
        self.min <= version && version <= self.max
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self { min, max } if min == max => write!(f, "{min}"),
            Self { min, max } => write!(f, "{min} to {max}"),
        }
    }
}

/// A node and its peer have no protocol version in common.
///
/// The text is sent to the node in a `Close` packet and is part of trace hashes, see
/// [`PacketError`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error(
    "the {role} speaks exchange versions {peer}, the node {node}: upgrade the {}",
    self.older()
)]
pub struct IncompatibleVersions {
    /// What the peer is: `driver` or `client`.
    pub role: &'static str,
    /// Versions of the peer.
    pub peer: VersionRange,
    /// Versions of the node.
    pub node: VersionRange,
}

impl IncompatibleVersions {
    const fn older(&self) -> &'static str {
        if self.peer.max < self.node.min {
            self.role
        } else {
            "node"
        }
    }
}

/// Returns the newest version that both a node and its peer support. `role` names the peer in the
/// error.
///
/// # Errors
/// If there is none.
pub fn negotiate(
    role: &'static str,
    peer: VersionRange,
    node: VersionRange,
) -> Result<Version, IncompatibleVersions> {
    let version = peer.max.min(node.max);
    if version < peer.min.max(node.min) {
        return Err(IncompatibleVersions { role, peer, node });
    }
    Ok(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet() -> Vec<u8> {
        let mut out = Vec::new();
        encode_packet(1, PacketKind::Leases, b"a body", &mut out).unwrap();
        out
    }

    fn read(bytes: &[u8]) -> Result<Option<Packet>, PacketError> {
        let mut reader = PacketReader::default();
        reader.feed(bytes);
        reader.next_packet()
    }

    #[test]
    fn packets_are_reassembled_from_fragments_of_any_size() {
        let stream = [packet(), packet()].concat();
        for size in 1..stream.len() {
            let mut reader = PacketReader::default();
            let mut found = 0;
            for fragment in stream.chunks(size) {
                reader.feed(fragment);
                while let Some(packet) = reader.next_packet().unwrap() {
                    assert_eq!((packet.version, packet.kind), (1, PacketKind::Leases));
                    assert_eq!(&packet.body[..], b"a body");
                    found += 1;
                }
            }
            assert_eq!(found, 2, "fragments of {size} bytes");
        }
    }

    #[test]
    fn any_flipped_bit_is_an_error() {
        let sound = packet();
        for bit in 0..8 * sound.len() {
            let mut damaged = sound.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(read(&damaged).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn unknown_versions_kinds_and_sizes_are_reported() {
        let read_header = |version, kind| {
            let mut out = vec![0x89, b'X', version, kind, 0, 0, 0, 0, 0, 0, 0, 0];
            out.extend_from_slice(&crc32fast::hash(&out).to_le_bytes());
            read(&out).unwrap_err()
        };
        assert_eq!(
            read_header(9, 0).to_string(),
            "packet version 9 is not supported, only 0 to 2: upgrade this side"
        );
        assert_eq!(read_header(0, 99), PacketError::UnknownKind(99));
        assert_eq!(read(b"GET / HTTP"), Err(PacketError::Magic(b'G', b'E')));
        let body = vec![0; MAX_BODY + 1];
        let error = encode_packet(1, PacketKind::Leases, &body, &mut Vec::new());
        let size = body.len() as u64;
        let limit = MAX_BODY;
        assert_eq!(error, Err(PacketError::TooLarge { size, limit }));
    }

    const fn range(min: Version, max: Version) -> VersionRange {
        VersionRange { min, max }
    }

    #[test]
    fn newest_common_version_is_negotiated() {
        assert_eq!(negotiate("driver", range(0, 1), range(0, 1)), Ok(1));
        assert_eq!(negotiate("driver", range(0, 0), range(0, 1)), Ok(0));
        assert_eq!(negotiate("driver", range(1, 4), range(2, 3)), Ok(3));
    }

    #[test]
    fn incompatible_versions_name_the_side_to_upgrade() {
        for (driver, node, text) in [
            (
                range(2, 3),
                range(0, 1),
                "2 to 3, the node 0 to 1: upgrade the node",
            ),
            (
                range(0, 0),
                range(1, 1),
                "0, the node 1: upgrade the driver",
            ),
        ] {
            let error = negotiate("driver", driver, node).unwrap_err().to_string();
            assert_eq!(error, format!("the driver speaks exchange versions {text}"));
        }
    }
}
