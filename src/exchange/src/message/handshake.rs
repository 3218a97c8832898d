//! Messages that open, keep alive and close a connection.
//!
//! Their layout is the same in all protocol versions. Newer releases may append fields, which older
//! ones ignore.

use std::time::Duration;

use leasehold_format::codec::DecodeError;
use leasehold_format::codec::reader::Reader;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::identity::{ClusterId, ClusterIdentity};
use leasehold_format::model::ids::{AvailabilityZone, Incarnation, NodeId};
use leasehold_format::model::lease::{AppliedLeases, NodeReport, Pause};
use leasehold_format::model::time::{ClusterTime, DurationExt, LocalTime, SignedDuration};

use crate::compression::CompressionLevel;
use crate::message::fields::{
    put_id, put_optional_timestamp, put_text, put_u64, read_id, read_optional_timestamp,
    read_plain_name, read_text,
};
use crate::packet::{Version, VersionRange};

/// Maximum length of the reason in a `Close` message; the rest is ignored.
const MAX_REASON_CHARS: usize = 500;

/// The encoding of `None` in [`HeartbeatStatus::ahead_of_cluster`].
const NO_OFFSET: i64 = i64::MIN;

/// The size of an encoded [`HeartbeatStatus`] up to and including `done_until`. A shorter status
/// does not have that optional field.
const STATUS_BYTES_WITH_DONE: usize = 12 * 8;

/// The value of the unused third field of an encoded [`Heartbeat`]. A reader skips that field.
const RESERVED: u64 = 0;

/// The bit for `is_service_down` in the flags at the end of an encoded [`HeartbeatStatus`].
const SERVICE_DOWN: u64 = 1;

/// The first message of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hello {
    /// Name and id of the node.
    pub node: Incarnation,
    /// Name of the machine on which the node runs. If the driver has the same one, packets are not
    /// compressed.
    pub host: String,
    /// Protocol versions that the node supports.
    pub versions: VersionRange,
    /// The cluster that the node follows, if it has one yet.
    pub cluster: Option<ClusterIdentity>,
    /// How long the node's process has been running. From this, a driver finds out which of two
    /// processes with the same name is newer.
    pub age: Duration,
    /// `HOST:PORT` of the node's HTTP server, if it has one.
    pub address: Option<String>,
    /// The address at which clients reach the service that this node holds leases for, if one is
    /// configured.
    pub service_address: Option<String>,
    /// The node's availability zone, if it has one.
    pub availability_zone: Option<AvailabilityZone>,
    /// The highest id of a table of which the node's process has had a lease. If the store has
    /// lost that table, the driver learns from this that the id is taken.
    pub highest_table: Option<i32>,
}

impl Hello {
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&[self.versions.min, self.versions.max]);
        put_id(out, self.node.id);
        put_text(out, &self.node.name);
        put_text(out, &self.host);
        put_u64(out, self.age.micros());
        out.push(self.cluster.is_some().into());
        if let Some(cluster) = self.cluster {
            put_cluster(out, cluster);
        }
        let texts = [
            self.address.as_deref(),
            self.service_address.as_deref(),
            self.availability_zone.as_deref(),
        ];
        let count = texts
            .iter()
            .rposition(|text| text.is_some() || self.highest_table.is_some())
            .map_or(0, |last| last + 1);
        for text in texts.into_iter().take(count) {
            put_text(out, text.unwrap_or_default());
        }
        if let Some(id) = self.highest_table {
            out.extend_from_slice(&id.to_le_bytes());
        }
    }

    pub(crate) fn read(bytes: &[u8]) -> Result<Self, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let [min, max] = reader.array("versions")?;
        Ok(Self {
            versions: VersionRange { min, max },
            node: Incarnation {
                id: read_id(reader)?,
                name: read_plain_name(reader, "name")?.into(),
            },
            host: read_plain_name(reader, "host")?.to_owned(),
            age: Duration::from_micros(reader.u64("age")?),
            cluster: match reader.u8("cluster")? {
                0 => None,
                _ => Some(read_cluster(reader)?),
            },
            address: read_appended(reader, "address")?,
            service_address: read_appended(reader, "address")?,
            availability_zone: read_appended(reader, "availability zone")?.map(Into::into),
            highest_table: match reader.rest() {
                [] => None,
                _ => Some(i32::from_le_bytes(reader.array("highest table")?)),
            },
        })
    }
}

/// Reads one of the optional texts at the end of a [`Hello`]. Returns `None` if the message ends
/// before it, or if the text is empty.
fn read_appended(
    reader: &mut Reader<'_>,
    field: &'static str,
) -> Result<Option<String>, DecodeError> {
    match reader.rest() {
        [] => Ok(None),
        [0, 0, ..] => read_text(reader, field).map(|_| None),
        _ => Ok(Some(read_plain_name(reader, field)?.to_owned())),
    }
}

/// The driver's reply to [`Hello`]. It is sent again when the driver's settings change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Welcome {
    /// Protocol version to use from now on.
    pub version: Version,
    /// Whether the driver and the node run on the same machine.
    pub local: bool,
    /// Maximum difference between two clocks of the cluster.
    pub max_skew: Duration,
    /// Maximum time that a simulated replica takes to catch up before it accepts a lease.
    pub catch_up: Duration,
    /// Interval between heartbeats of each side.
    pub heartbeat: Duration,
    /// Duration of a lease.
    pub lease_interval: Duration,
    /// Compression that the node is to use.
    pub compression: CompressionLevel,
    /// The driver's cluster.
    pub cluster: ClusterIdentity,
}

impl Welcome {
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&[self.version, self.local.into()]);
        for duration in [
            self.max_skew,
            self.catch_up,
            self.heartbeat,
            self.lease_interval,
        ] {
            put_u64(out, duration.millis());
        }
        out.push(self.compression as u8);
        put_cluster(out, self.cluster);
    }

    pub(crate) fn read(bytes: &[u8]) -> Result<Self, DecodeError> {
        let reader = &mut Reader::new(bytes);
        Ok(Self {
            version: reader.u8("version")?,
            local: reader.u8("local")? != 0,
            max_skew: Duration::from_millis(reader.u64("maximum skew")?),
            catch_up: Duration::from_millis(reader.u64("catch-up time")?),
            heartbeat: Duration::from_millis(reader.u64("heartbeat interval")?),
            lease_interval: Duration::from_millis(reader.u64("lease interval")?),
            // A newer release may name a level that this one does not have.
            compression: CompressionLevel::ALL
                .get(usize::from(reader.u8("compression")?))
                .copied()
                .unwrap_or_default(),
            cluster: read_cluster(reader)?,
        })
    }
}

fn put_cluster(out: &mut Vec<u8>, cluster: ClusterIdentity) {
    out.extend_from_slice(cluster.id.0.as_bytes());
    put_u64(out, cluster.generation);
}

fn read_cluster(reader: &mut Reader<'_>) -> Result<ClusterIdentity, DecodeError> {
    Ok(ClusterIdentity {
        id: ClusterId(uuid::Uuid::from_bytes(reader.array("cluster id")?)),
        generation: reader.u64("generation")?,
    })
}

/// Keeps a connection alive and synchronises the node's clock: the node sends its monotonic time,
/// and the driver returns it with the cluster time. So the node knows between which two moments of
/// its own clock the cluster time was read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Heartbeat {
    /// The node's monotonic clock when it requested the time; `None` if the driver sends a
    /// heartbeat without a request.
    pub requested_at: Option<LocalTime>,
    /// Cluster time. A node returns the latest time that it has
    /// received, which shows the driver that the node reads its packets.
    pub time: ClusterTime,
    /// The state of the node. `None` from a driver.
    pub status: Option<HeartbeatStatus>,
}

/// What a node sends to each driver with its heartbeats.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HeartbeatStatus {
    /// Time of sending on the node's clock. `None` if the driver's replies take so long that the
    /// node can't estimate the cluster time well enough to serve.
    pub sent: Option<HybridTimestamp>,
    /// The latest time of a driver's clock that the node has seen in an offer or a stored batch.
    pub last_driver_time: Option<HybridTimestamp>,
    /// When the latest offer that has reached the node was sent, on the driver's clock.
    pub last_offer_time: Option<HybridTimestamp>,
    /// The leases that the node has applied.
    pub leases: AppliedLeases,
    /// Number of groups that the node serves.
    pub served: u64,
    /// How far the driver's clock is ahead of the wall clock of the node's machine. The node can
    /// only measure a range for this offset, and reports the value in it that is nearest to 0.
    pub ahead_of_machine: SignedDuration,
    /// How far the receiving driver's clock is ahead of the clock on which the node's leases
    /// expire. `None` if the node has no valid batch.
    pub ahead_of_cluster: Option<SignedDuration>,
    /// A recent time in which the node's process did not run, if there was one.
    pub pause: Option<Pause>,
    /// The node's promise that it will never again act under a lease that expires at or before
    /// this time. It is sent from protocol version 2 on.
    pub done_until: Option<HybridTimestamp>,
    /// Whether the node's service fails its health checks.
    pub is_service_down: bool,
}

impl HeartbeatStatus {
    /// Converts the status to the report that the driver processes. `None` if `sent` is missing,
    /// because the node has no usable estimate of the cluster time.
    pub fn to_report(self, node: NodeId) -> Option<NodeReport> {
        Some(NodeReport {
            node,
            sent: self.sent?,
            last_driver_time: self.last_driver_time,
            last_offer_time: self.last_offer_time,
            leases: self.leases,
            is_leaving: false,
            pause: self.pause,
            done_until: self.done_until,
        })
    }

    fn write(&self, out: &mut Vec<u8>) {
        let AppliedLeases {
            batch_time,
            expiration,
            held_until,
        } = self.leases;
        for time in [
            self.sent,
            self.last_driver_time,
            self.last_offer_time,
            batch_time,
            expiration,
            held_until,
        ] {
            put_optional_timestamp(out, time);
        }
        put_u64(out, self.served);
        for offset in [
            self.ahead_of_machine.millis(),
            self.ahead_of_cluster
                .map_or(NO_OFFSET, SignedDuration::millis),
        ] {
            put_u64(out, offset.cast_unsigned());
        }
        if self.pause.is_some() || self.done_until.is_some() || self.is_service_down {
            put_u64(out, self.pause.map_or(0, |pause| pause.duration.millis()));
            put_u64(out, self.pause.map_or(0, |pause| pause.ended_ago.millis()));
        }
        if self.done_until.is_some() || self.is_service_down {
            put_optional_timestamp(out, self.done_until);
        }
        if self.is_service_down {
            put_u64(out, SERVICE_DOWN);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let has_done = reader.rest().len() >= STATUS_BYTES_WITH_DONE;
        let mut status = Self {
            sent: read_optional_timestamp(reader, "sent")?,
            last_driver_time: read_optional_timestamp(reader, "driver time")?,
            last_offer_time: read_optional_timestamp(reader, "offer time")?,
            leases: AppliedLeases {
                batch_time: read_optional_timestamp(reader, "batch time")?,
                expiration: read_optional_timestamp(reader, "expiration")?,
                held_until: read_optional_timestamp(reader, "held until")?,
            },
            served: reader.u64("served groups")?,
            ahead_of_machine: SignedDuration::from_millis(
                reader.u64("offset to the machine")?.cast_signed(),
            ),
            ahead_of_cluster: Some(reader.u64("offset to the cluster")?.cast_signed())
                .filter(|offset| *offset != NO_OFFSET)
                .map(SignedDuration::from_millis),
            pause: match reader.rest().len() {
                ..16 => None,
                _ => Some(Pause {
                    duration: Duration::from_millis(reader.u64("duration of the pause")?),
                    ended_ago: Duration::from_millis(reader.u64("end of the pause")?),
                })
                .filter(|pause| !pause.duration.is_zero()),
            },
            done_until: None,
            is_service_down: false,
        };
        if has_done {
            status.done_until = read_optional_timestamp(reader, "done until")?;
            status.is_service_down = reader
                .u64("flags")
                .is_ok_and(|flags| flags & SERVICE_DOWN != 0);
        }
        Ok(status)
    }
}

impl Heartbeat {
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        put_u64(out, self.requested_at.map_or(0, LocalTime::micros));
        put_u64(out, self.time.micros());
        put_u64(out, RESERVED);
        if let Some(status) = &self.status {
            status.write(out);
        }
    }

    pub(crate) fn read(bytes: &[u8]) -> Result<Self, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let requested_at = reader.u64("request time")?;
        let time = reader.u64("time")?;
        reader.u64("reserved field")?;
        Ok(Self {
            requested_at: (requested_at > 0).then_some(LocalTime::from_micros(requested_at)),
            time: ClusterTime::from_micros(time),
            status: match reader.rest() {
                [] => None,
                _ => Some(HeartbeatStatus::read(reader)?),
            },
        })
    }
}

/// Why a driver ends the process of a node. After any other `Close` the node connects again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Dismissal {
    /// A process that has started later uses the same node name.
    Superseded = 1,
    /// The node was removed while this process was running.
    Removed = 2,
    /// The node was removed before this process has connected.
    NotAMember = 3,
}

/// Appends the body of a `Close` message.
pub(crate) fn write_close(reason: &str, dismissal: Option<Dismissal>, out: &mut Vec<u8>) {
    put_text(out, reason);
    out.push(dismissal.map_or(0, |dismissal| dismissal as u8));
}

/// Reads the reason of a `Close` message. It appears in logs, so control characters become spaces.
pub(crate) fn read_close(bytes: &[u8]) -> Result<(String, Option<Dismissal>), DecodeError> {
    let reader = &mut Reader::new(bytes);
    let reason = read_text(reader, "reason")?.chars().take(MAX_REASON_CHARS);
    let reason = reason
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect();
    let mut all = [
        Dismissal::Superseded,
        Dismissal::Removed,
        Dismissal::NotAMember,
    ]
    .into_iter();
    Ok((
        reason,
        all.find(|dismissal| reader.rest().first() == Some(&(*dismissal as u8))),
    ))
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::ids::NodeId;

    use super::*;

    #[test]
    fn last_fields_of_hello_are_optional() {
        let mut hello = Hello {
            service_address: None,
            availability_zone: None,
            highest_table: None,
            age: Duration::from_secs(1),
            cluster: Some(ClusterIdentity::default()),
            node: Incarnation {
                id: NodeId::from_halves(1, 2),
                name: "node1".into(),
            },
            host: "host1".to_owned(),
            versions: VersionRange { min: 0, max: 0 },
            address: None,
        };
        let mut without = Vec::new();
        hello.write(&mut without);
        assert_eq!(Hello::read(&without).as_ref(), Ok(&hello));
        hello.address = Some("10.0.0.1:7118".to_owned());
        let mut with = Vec::new();
        hello.write(&mut with);
        assert!(with.starts_with(&without));
        assert_eq!(Hello::read(&with).as_ref(), Ok(&hello));
        assert!(Hello::read(&with[..with.len() - 1]).is_err());

        hello.highest_table = Some(0x0105);
        let mut with_table = Vec::new();
        hello.write(&mut with_table);
        assert_eq!(with_table, [&with[..], &[0, 0, 0, 0, 5, 1, 0, 0]].concat());
        assert_eq!(Hello::read(&with_table).as_ref(), Ok(&hello));
    }
}
