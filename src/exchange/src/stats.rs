//! Statistics: the nodes that have connected, and the traffic by node, packet kind and compression.

use std::collections::BTreeMap;

use leasehold_format::model::ids::{AvailabilityZone, NodeId, NodeName};
use leasehold_format::model::time::ClusterTime;

use crate::compression::{Compression, Locality};
use crate::packet::{PacketKind, Version, VersionRange};

/// A node that has connected at least once.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    /// Name of the node.
    pub name: NodeName,
    /// Id of the node at its latest connection. A restarted node has a new one.
    pub id: NodeId,
    /// Name of the machine on which the node runs.
    pub host: String,
    /// `HOST:PORT` of the node's HTTP server, if the node has reported it.
    pub address: Option<String>,
    /// The address at which clients reach the service that this node holds leases for, if it has
    /// reported one.
    pub service_address: Option<String>,
    /// The node's availability zone, if it has one.
    pub availability_zone: Option<AvailabilityZone>,
    /// The highest id of a table of which the node had had a lease when it connected.
    pub highest_table: Option<i32>,
    /// Whether the node runs on the driver's machine.
    pub locality: Locality,
    /// Negotiated protocol version.
    pub version: Option<Version>,
    /// Protocol versions that the node supports.
    pub supported_versions: VersionRange,
    /// Whether the node is connected.
    pub state: PeerState,
    /// Number of bytes that are queued or in flight to the node.
    pub queued_bytes: u64,
    /// Revision of the leases that were sent last; 0 if none were.
    pub sent_revision: u64,
    /// Number of connections so far.
    pub connections: u64,
}

impl Peer {
    /// Whether the node is connected now.
    pub const fn is_connected(&self) -> bool {
        matches!(self.state, PeerState::Connected(_))
    }
}

/// Whether a node is connected.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerState {
    /// Connected since this cluster time.
    Connected(ClusterTime),
    /// The latest connection was closed for this reason.
    Disconnected(String),
}

/// Direction of a packet.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Direction {
    /// To the peer.
    Sent,
    /// From the peer.
    Received,
}

impl Direction {
    /// Name in metrics and reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sent => "sent",
            Self::Received => "received",
        }
    }
}

/// The key of [`TrafficCounts`]: packets that agree in all these fields are counted together.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Label {
    /// Name of the peer.
    pub peer: NodeName,
    /// Whether the peer is on the same machine.
    pub locality: Locality,
    /// Whether the packets were sent or received.
    pub direction: Direction,
    /// Kind of the packets.
    pub kind: PacketKind,
    /// Compression of the bodies.
    pub compression: Compression,
}

/// Number and size of packets.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PacketStats {
    /// Number of packets.
    pub packets: u64,
    /// Size of the uncompressed bodies, bytes.
    pub raw_bytes: u64,
    /// The part of `raw_bytes` that was given to a compressor, even if its output was discarded.
    /// Only the sender counts it.
    pub compressor_input_bytes: u64,
    /// Size of the packets as sent, with headers, bytes.
    pub wire_bytes: u64,
}

impl PacketStats {
    /// One packet with these sizes.
    pub(crate) fn one(raw_bytes: usize, wire_bytes: usize) -> Self {
        Self {
            packets: 1,
            raw_bytes: raw_bytes as u64,
            compressor_input_bytes: 0,
            wire_bytes: wire_bytes as u64,
        }
    }

    /// Adds other counts.
    pub fn add(&mut self, other: &Self) {
        self.packets += other.packets;
        self.raw_bytes += other.raw_bytes;
        self.compressor_input_bytes += other.compressor_input_bytes;
        self.wire_bytes += other.wire_bytes;
    }

    /// The bytes that resulted from `compressor_input_bytes`, given the method with which all these
    /// packets were sent. For compressed packets it is their size on the wire. For uncompressed
    /// ones it is the input itself, because the compressor's output was discarded.
    pub const fn compressor_output_bytes(&self, compression: Compression) -> u64 {
        match compression {
            Compression::None => self.compressor_input_bytes,
            Compression::Lz4 | Compression::Zstd => self.wire_bytes,
        }
    }
}

/// Traffic of a process by label. Counts never decrease, also after a peer has disconnected.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TrafficCounts(BTreeMap<Label, PacketStats>);

impl TrafficCounts {
    /// Adds to the counts of a label.
    pub fn add(&mut self, label: Label, stats: &PacketStats) {
        self.0.entry(label).or_default().add(stats);
    }

    /// Adds all counts of another process or connection.
    pub fn merge(&mut self, other: &Self) {
        for (label, stats) in other.0.iter() {
            self.add(label.clone(), stats);
        }
    }

    /// Moves all counts of the peer `from` to the peer `to`, so that the totals stay the same.
    pub(crate) fn rename(&mut self, from: &NodeName, to: &NodeName) {
        for (mut label, stats) in std::mem::take(&mut self.0) {
            if label.peer == *from {
                label.peer = to.clone();
            }
            self.add(label, &stats);
        }
    }

    /// All counts, ordered by label.
    pub fn iter(&self) -> impl Iterator<Item = (&Label, &PacketStats)> {
        self.0.iter()
    }
}
