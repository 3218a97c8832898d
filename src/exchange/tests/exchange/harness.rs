//! A driver endpoint and a node connection in one process, connected without a network.

use std::ops::RangeInclusive;
use std::time::Duration;

use leasehold_exchange::compression::CompressionLevel;
use leasehold_exchange::config::{BatchingConfig, ConnectionConfig};
use leasehold_exchange::driver_connection::StoredLeases;
use leasehold_exchange::endpoint::Endpoint;
use leasehold_exchange::message::{Hello, NodeMessage, Offer};
use leasehold_exchange::node_connection::{NodeConnection, NodeEvent};
use leasehold_exchange::packet::{SUPPORTED_VERSIONS, Version, VersionRange};
use leasehold_exchange::stats::Direction;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, GroupKind, Incarnation, NodeId};
use leasehold_format::model::lease::{
    GrantDecision, Lease, LeaseGranted, LeaseGrantedResponse, StopProlongation,
};
use leasehold_format::model::time::{ClusterTime, LocalTime};

/// The driver's id of the connection to the node.
pub(crate) const CONNECTION: u64 = 1;

/// All protocol versions of this release.
pub(crate) const VERSIONS: RangeInclusive<Version> =
    SUPPORTED_VERSIONS.min..=SUPPORTED_VERSIONS.max;

const START: LocalTime = LocalTime::from_millis(1_000);

pub(crate) fn at(physical: u64) -> HybridTimestamp {
    HybridTimestamp::new(physical, 0).unwrap()
}

pub(crate) fn incarnation(number: u64) -> Incarnation {
    Incarnation {
        name: format!("node{number}").into(),
        id: NodeId::from_halves(0x1234_5678_90AB_CDEF, number),
    }
}

/// Leases of partitions 0, 1, … of table 1. `holders` has the node number of each.
pub(crate) fn leases(holders: &[u64], expiration: u64) -> Vec<Lease> {
    let lease = |(partition, holder): (usize, &u64)| Lease {
        group: GroupId::new(GroupKind::Table, 1, partition as i64).unwrap(),
        holder_name: incarnation(*holder).name,
        holder_id: incarnation(*holder).id,
        start: at(1_000 * holder),
        expiration: at(expiration),
        accepted: true,
        prolongable: true,
        proposed_candidate: None,
    };
    holders.iter().enumerate().map(lease).collect()
}

pub(crate) fn stored(revision: u64, batch: LeaseBatch) -> StoredLeases {
    StoredLeases {
        term: 1,
        revision,
        time: at(revision * 1_000),
        batch,
    }
}

fn zone(partition: i64) -> GroupId {
    GroupId::new(GroupKind::Zone, -7, partition).unwrap()
}

/// Offers for partitions 0, 1 and 2 differ in their optional fields.
pub(crate) fn offer(partition: i64) -> Offer {
    Offer {
        lease: LeaseGranted {
            group: zone(partition),
            start: at(70_000),
            expiration: at(190_000),
            predecessor_expiration: (partition > 0).then(|| at(69_000)),
            force: partition == 2,
            sent: at(70_001),
        },
        leader: (partition != 1).then(|| incarnation(2).name),
    }
}

/// Accepts the offer for partition 0, and redirects the others to node 2.
pub(crate) fn offer_answer(partition: i64) -> LeaseGrantedResponse {
    LeaseGrantedResponse {
        group: zone(partition),
        start: at(70_000),
        node: incarnation(1).id,
        decision: match partition {
            0 => GrantDecision::Accepted,
            _ => GrantDecision::Redirect(incarnation(2).name),
        },
        sent: at(70_020),
    }
}

pub(crate) fn stop_prolongation(partition: i64) -> StopProlongation {
    StopProlongation {
        start: None,
        group: zone(partition),
        holder: incarnation(1).id,
        candidate: (partition > 0).then(|| incarnation(2).name),
    }
}

pub(crate) struct Harness {
    pub now: LocalTime,
    pub driver: Endpoint,
    pub node: NodeConnection,
    /// All delivered packets. `Sent` means sent by the driver.
    pub packets: Vec<(Direction, Vec<u8>)>,
    pub node_events: Vec<NodeEvent>,
    /// Messages that the driver has received.
    pub node_messages: Vec<NodeMessage>,
}

impl Harness {
    /// Connects node 1, which supports versions 0 to `max_version`, to a driver of this release.
    pub(crate) fn new(max_version: u8) -> Self {
        let node_versions = VersionRange {
            min: 0,
            max: max_version,
        };
        Self::connect(incarnation(1), SUPPORTED_VERSIONS, node_versions)
    }

    pub(crate) fn connect(
        node: Incarnation,
        driver_versions: VersionRange,
        node_versions: VersionRange,
    ) -> Self {
        let mut driver = Endpoint::new(ConnectionConfig {
            cluster: Default::default(),
            host: "here".into(),
            versions: driver_versions,
            batching: BatchingConfig {
                compression: CompressionLevel::High,
                ..BatchingConfig::default()
            },
            max_skew: Duration::from_millis(500),
            lease_interval: Duration::from_millis(5_000),
            catch_up: Duration::from_millis(20),
            heartbeat: Duration::from_millis(250),
        });
        driver.set_active(true);
        driver.add_connection(START, ClusterTime::ZERO, CONNECTION);
        let hello = Hello {
            service_address: None,
            availability_zone: None,
            highest_table: None,
            age: Duration::from_micros(1_000),
            cluster: None,
            node,
            host: "there".into(),
            versions: node_versions,
            address: Some("10.0.0.1:7118".into()),
        };
        Self {
            now: START,
            driver,
            node: NodeConnection::new(
                START,
                hello,
                &BatchingConfig::default(),
                Duration::from_secs(1),
            ),
            packets: Vec::new(),
            node_events: Vec::new(),
            node_messages: Vec::new(),
        }
    }

    /// Delivers packets in both directions until none is left.
    pub(crate) fn deliver_packets(&mut self) {
        let now = self.now;
        let time = ClusterTime::from_micros(7 * now.micros());
        loop {
            let mut idle = true;
            while let Some(bytes) = self.node.poll_transmit(now) {
                self.driver
                    .receive(now, CONNECTION, &bytes, &mut self.node_messages);
                self.packets.push((Direction::Received, bytes));
                idle = false;
            }
            while let Some(bytes) = self.driver.poll_transmit(now, time, CONNECTION) {
                self.node.receive(now, &bytes, &mut self.node_events);
                self.packets.push((Direction::Sent, bytes));
                idle = false;
            }
            if idle {
                return;
            }
        }
    }

    pub(crate) fn discard_packets(&mut self) {
        while self.node.poll_transmit(self.now).is_some() {}
        while self
            .driver
            .poll_transmit(self.now, ClusterTime::ZERO, CONNECTION)
            .is_some()
        {}
    }

    pub(crate) fn run_for_ms(&mut self, milliseconds: u64) {
        for _ in 0..milliseconds {
            self.now += Duration::from_millis(1);
            self.deliver_packets();
        }
    }

    /// Publishes stored leases, and returns the update that the node receives.
    pub(crate) fn publish(&mut self, revision: u64, batch: &LeaseBatch) -> Option<LeaseUpdate> {
        self.node_events.clear();
        self.driver.publish(stored(revision, batch.clone()));
        self.deliver_packets();
        self.node_events.iter().rev().find_map(|event| match event {
            NodeEvent::Leases(update, _) => Some(update.clone()),
            _ => None,
        })
    }
}
