//! Sample traffic between a driver and two nodes.

use std::time::Duration;

use leasehold_daemon::view::View;
use leasehold_exchange::compression::{Compression, Locality};
use leasehold_exchange::packet::{PacketKind, SUPPORTED_VERSIONS, VersionRange};
use leasehold_exchange::stats::{Direction, Label, PacketStats, Peer, PeerState, TrafficCounts};
use leasehold_format::model::ids::NodeId;
use leasehold_format::model::time::ClusterTime;

/// `node7`, connected from another machine, and `node8`, disconnected, on this machine.
pub fn peers(now: ClusterTime) -> Vec<Peer> {
    let connected = Peer {
        service_address: None,
        availability_zone: None,
        highest_table: None,
        name: "node7".into(),
        id: NodeId::from_halves(7, 1),
        host: "rack4.example".to_owned(),
        address: Some("10.4.0.7:7118".to_owned()),
        locality: Locality::Remote,
        version: Some(1),
        supported_versions: SUPPORTED_VERSIONS,
        state: PeerState::Connected(now - Duration::from_secs(90)),
        queued_bytes: 5_120,
        sent_revision: 164,
        connections: 3,
    };
    let disconnected = Peer {
        service_address: None,
        availability_zone: None,
        highest_table: None,
        name: "node8".into(),
        id: NodeId::from_halves(8, 1),
        host: "localhost".to_owned(),
        address: None,
        locality: Locality::Local,
        version: Some(0),
        supported_versions: VersionRange { min: 0, max: 0 },
        state: PeerState::Disconnected("nothing was heard for 3000 ms".to_owned()),
        queued_bytes: 0,
        sent_revision: 160,
        connections: 1,
    };
    vec![disconnected, connected]
}

/// The traffic after a number of equal rounds.
pub fn counts(rounds: u64) -> TrafficCounts {
    use Direction::{Received, Sent};
    use Locality::{Local, Remote};
    let mut counts = TrafficCounts::default();
    // The numbers: packets, raw bytes, bytes given to the compressor, bytes on the wire.
    for (peer, locality, direction, kind, compression, numbers) in [
        (
            "node7",
            Remote,
            Sent,
            PacketKind::Leases,
            Compression::Lz4,
            [2, 8_000, 8_000, 2_000],
        ),
        // Compression was tried for one of three packets, and did not reduce it.
        (
            "node7",
            Remote,
            Sent,
            PacketKind::Leases,
            Compression::None,
            [3, 500, 400, 551],
        ),
        (
            "node7",
            Remote,
            Sent,
            PacketKind::Heartbeat,
            Compression::None,
            [5, 45, 0, 130],
        ),
        // Metrics omit the compressor's input here: only the sender knows it.
        (
            "node7",
            Remote,
            Received,
            PacketKind::OfferAnswers,
            Compression::Zstd,
            [1, 900, 900, 300],
        ),
        (
            "node8",
            Local,
            Sent,
            PacketKind::Leases,
            Compression::None,
            [1, 700, 0, 717],
        ),
    ] {
        let label = Label {
            peer: peer.into(),
            locality,
            direction,
            kind,
            compression,
        };
        let [packets, raw, compressor_input, wire] = numbers.map(|number| rounds * number);
        let count = PacketStats {
            packets,
            raw_bytes: raw,
            compressor_input_bytes: compressor_input,
            wire_bytes: wire,
        };
        counts.add(label, &count);
    }
    counts
}

/// Sets the sample peers and traffic in a view.
pub fn show(view: &View, rounds: u64) {
    view.set_exchange(peers(view.status().cluster_time()), counts(rounds));
}
