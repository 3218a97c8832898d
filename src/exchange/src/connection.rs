//! The part of a connection that is the same for a driver and a node: it cuts received bytes into
//! packets, queues packets to send, schedules heartbeats, and detects time-outs.
//! [`driver_connection`](crate::driver_connection) and [`node_connection`](crate::node_connection)
//! each wrap it, and add the messages of their side.
//!
//! A connection is *draining* while it accepts no new packets but still sends those in its queue.

use std::collections::VecDeque;
use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, DurationExt, LocalTime, MILLISECOND};
use thiserror::Error;

use crate::compression::{Compression, CompressionLevel, Locality};
use crate::config::BatchingConfig;
use crate::message::{Body, Dismissal, Heartbeat, PacketEncoding, write_close};
use crate::packet::{
    HEADER_SIZE, MAX_BODY, PacketError, PacketKind, PacketReader, Version, VersionRange,
};
use crate::stats::{Direction, PacketStats};

/// The initial capacity of the buffer for a packet's body, in bytes. It is enough for a heartbeat,
/// which is the most frequent packet.
const INITIAL_BODY_CAPACITY: usize = 128;

/// A connection is closed after this number of heartbeat intervals without data.
const IDLE_TIMEOUT_HEARTBEATS: u32 = 20;

/// Maximum interval between heartbeats.
const MAX_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum size of a body before a version is negotiated, bytes.
const MAX_HANDSHAKE_SIZE: usize = 256 * 1024;

/// One side of a connection.
///
/// ```text
/// open ──close──► draining ──last packet taken──► closed
///   └───────┴─────────────cancel────────────────► closed
/// ```
#[derive(Debug)]
pub(crate) struct Connection {
    packet_reader: PacketReader,
    /// The received start of a packet whose end has not arrived yet.
    incomplete_packet: Vec<u8>,
    /// An empty buffer for the body of the next packet, so that a heartbeat needs no allocation
    /// for it.
    spare_body: Vec<u8>,
    /// Packets to send. Usually few: packets are produced only when the socket accepts more bytes.
    packets: VecDeque<Vec<u8>>,
    /// Set once the connection accepts no more packets.
    close_reason: Option<CloseReason>,
    /// The negotiated protocol version. `None` until the handshake is complete.
    pub version: Option<Version>,
    pub locality: Locality,
    pub compression_level: CompressionLevel,
    heartbeat_interval: Duration,
    /// The time after which a peer that sends or reads nothing is disconnected.
    timeout: Duration,
    next_heartbeat_at: LocalTime,
    pub last_received_at: LocalTime,
    /// The latest time from one of our heartbeats that the peer has echoed. It shows that the peer
    /// has read our packets up to that heartbeat. Only a driver uses it.
    peer_read: ClusterTime,
    /// When `peer_read` last advanced. The read time-out counts from this time.
    peer_read_at: LocalTime,
    /// The number and size of this connection's packets, by direction, kind and compression. There
    /// are only a few entries, so a list is enough for the lookup that each packet needs.
    pub traffic: Vec<((Direction, PacketKind, Compression), PacketStats)>,
}

impl Connection {
    pub(crate) fn new(
        now: LocalTime,
        versions: VersionRange,
        batching: &BatchingConfig,
        heartbeat: Duration,
    ) -> Self {
        // Packets of the handshake have version 0.
        let mut packet_reader = PacketReader::new(VersionRange { min: 0, ..versions });
        packet_reader.set_max_body(MAX_HANDSHAKE_SIZE);
        Self {
            packet_reader,
            incomplete_packet: Vec::new(),
            spare_body: Vec::new(),
            packets: VecDeque::new(),
            close_reason: None,
            version: None,
            locality: Locality::Remote,
            compression_level: batching.compression,
            heartbeat_interval: heartbeat,
            timeout: IDLE_TIMEOUT_HEARTBEATS * heartbeat,
            next_heartbeat_at: now,
            last_received_at: now,
            peer_read: ClusterTime::ZERO,
            peer_read_at: now,
            traffic: Vec::new(),
        }
    }

    /// Completes the handshake.
    pub(crate) fn set_version(&mut self, version: Version) {
        self.version = Some(version);
        self.packet_reader.set_max_body(MAX_BODY);
    }

    /// Changes the heartbeat interval, and with it the time-outs. They restart at `now`, because a
    /// shorter time-out could otherwise have passed already and would close a healthy connection.
    pub(crate) fn set_heartbeat_interval(&mut self, now: LocalTime, interval: Duration) {
        self.heartbeat_interval = interval.clamp(MILLISECOND, MAX_HEARTBEAT_INTERVAL);
        self.timeout = IDLE_TIMEOUT_HEARTBEATS * self.heartbeat_interval;
        self.last_received_at = now;
        self.peer_read_at = now;
        self.next_heartbeat_at = self.next_heartbeat_at.min(now);
    }

    /// Queues a packet whose uncompressed body is what `write` appends. Does nothing if the
    /// connection is closed or draining. Closes it if the body is too large.
    pub(crate) fn send(&mut self, kind: PacketKind, write: impl FnOnce(&mut Vec<u8>)) {
        if !self.is_open() {
            return;
        }
        let mut body = std::mem::take(&mut self.spare_body);
        body.reserve(INITIAL_BODY_CAPACITY);
        write(&mut body);
        let version = self.version.filter(|_| !kind.has_fixed_layout());
        let encoding = PacketEncoding {
            version: version.unwrap_or(0),
            level: self.compression_level,
            locality: self.locality,
        };
        match encoding.packet(kind, &body) {
            Ok(packet) => {
                self.count(Direction::Sent, kind, packet.compression, &packet.stats);
                self.packets.push_back(packet.bytes);
            }
            Err(error) => self.cancel(CloseReason::ProtocolError(error.to_string())),
        }
        if body.capacity() <= INITIAL_BODY_CAPACITY {
            body.clear();
            self.spare_body = body;
        }
    }

    fn count(
        &mut self,
        direction: Direction,
        kind: PacketKind,
        compression: Compression,
        stats: &PacketStats,
    ) {
        let label = (direction, kind, compression);
        match self.traffic.iter_mut().find(|(known, _)| *known == label) {
            Some((_, sum)) => sum.add(stats),
            None => self.traffic.push((label, *stats)),
        }
    }

    /// Removes the next packet to send.
    #[inline]
    pub(crate) fn next_packet(&mut self) -> Option<Vec<u8>> {
        self.packets.pop_front()
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        self.packets.iter().map(Vec::len).sum()
    }

    /// Whether the connection still accepts new packets, which means that it is neither draining
    /// nor closed.
    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.close_reason.is_none()
    }

    /// Why the connection is closed; `None` while it is open or draining.
    #[inline]
    pub(crate) fn close_reason(&self) -> Option<&CloseReason> {
        let reason = self.close_reason.as_ref();
        reason.filter(|_| self.packets.is_empty())
    }

    /// Sends `message` to the peer, and closes the connection once all queued packets are sent.
    pub(crate) fn close(&mut self, message: &str, reason: CloseReason) {
        self.close_with(message, None, reason);
    }

    /// Closes the connection once all queued packets are sent. The last packet carries `message`
    /// and `dismissal`, which, if it is set, tells a node not to connect again.
    pub(crate) fn close_with(
        &mut self,
        message: &str,
        dismissal: Option<Dismissal>,
        reason: CloseReason,
    ) {
        self.send(PacketKind::Close, |out| {
            write_close(message, dismissal, out);
        });
        self.close_reason.get_or_insert(reason);
    }

    /// Closes the connection without sending the queued packets.
    pub(crate) fn cancel(&mut self, reason: CloseReason) {
        if self.close_reason().is_none() {
            self.close_reason = Some(reason);
            self.packets.clear();
        }
    }

    /// Processes received bytes: calls `handle` for each packet. Any error closes the connection,
    /// because the rest of the stream cannot be trusted.
    pub(crate) fn receive(
        &mut self,
        now: LocalTime,
        bytes: &[u8],
        handle: impl FnMut(&mut Self, &Body<'_>) -> Result<(), PacketError>,
    ) {
        self.last_received_at = now;
        if self.incomplete_packet.is_empty() {
            // Most packets arrive whole, and need no copy.
            self.incomplete_packet = self.handle_packets(bytes, handle).to_vec();
        } else {
            let mut incomplete = std::mem::take(&mut self.incomplete_packet);
            incomplete.extend_from_slice(bytes);
            let left = self.handle_packets(&incomplete, handle).len();
            incomplete.drain(..incomplete.len() - left);
            self.incomplete_packet = incomplete;
        }
    }

    /// Handles the complete packets at the start of some bytes. Returns the rest, or nothing if the
    /// connection is closed.
    fn handle_packets<'a>(
        &mut self,
        mut bytes: &'a [u8],
        mut handle: impl FnMut(&mut Self, &Body<'_>) -> Result<(), PacketError>,
    ) -> &'a [u8] {
        while self.is_open() && !bytes.is_empty() {
            let handled = match self.packet_reader.first_packet_of(bytes) {
                Ok(None) => return bytes,
                Ok(Some(packet)) => Body::decode(&packet, MAX_BODY).and_then(|body| {
                    bytes = bytes
                        .get(HEADER_SIZE + packet.body.len()..)
                        .unwrap_or_default();
                    let stats = PacketStats::one(body.bytes.len(), HEADER_SIZE + packet.body.len());
                    self.count(Direction::Received, packet.kind, body.compression, &stats);
                    handle(self, &body)
                }),
                Err(error) => Err(error),
            };
            if let Err(error) = handled {
                let error = error.to_string();
                let reason = CloseReason::ProtocolError(error.clone());
                match self.version {
                    None => self.close(&error, reason),
                    Some(_) => self.cancel(reason),
                }
            }
        }
        &[]
    }

    /// Records that the peer has read everything that was sent until `time`.
    pub(crate) fn record_peer_read(&mut self, now: LocalTime, time: ClusterTime) {
        if time > self.peer_read {
            self.peer_read = time;
            self.peer_read_at = now;
        }
    }

    /// Closes the connection if the peer has not confirmed for too long that it reads our packets.
    /// The idle time-out misses this fault if the peer keeps sending.
    #[inline]
    pub(crate) fn check_read_timeout(&mut self, now: LocalTime) {
        if self.version.is_some() && now >= self.peer_read_at + self.timeout {
            let elapsed = now - self.peer_read_at;
            self.cancel(CloseReason::ReadTimeout(elapsed.floor_millis()));
        }
    }

    /// Closes the connection if nothing was received for too long.
    #[inline]
    pub(crate) fn check_idle_timeout(&mut self, now: LocalTime) {
        if now >= self.idle_timeout_at() {
            let elapsed = now - self.last_received_at;
            self.cancel(CloseReason::IdleTimeout(elapsed.floor_millis()));
        }
    }

    fn idle_timeout_at(&self) -> LocalTime {
        self.last_received_at + self.timeout
    }

    /// Makes the next heartbeat due.
    pub(crate) fn request_heartbeat(&mut self, now: LocalTime) {
        self.next_heartbeat_at = now;
    }

    #[inline]
    pub(crate) fn heartbeat_due(&self, now: LocalTime) -> bool {
        now >= self.next_heartbeat_at && self.is_open()
    }

    /// Sends a heartbeat. The next one is due after `intervals` heartbeat intervals.
    pub(crate) fn send_heartbeat(&mut self, now: LocalTime, heartbeat: Heartbeat, intervals: u32) {
        self.next_heartbeat_at = now + intervals * self.heartbeat_interval;
        self.send(PacketKind::Heartbeat, |out| heartbeat.write(out));
    }

    /// When the next heartbeat or the idle time-out is due. Heartbeats begin after the handshake.
    #[inline]
    pub(crate) fn next_at(&self) -> LocalTime {
        if self.version.is_some() {
            self.next_heartbeat_at.min(self.idle_timeout_at())
        } else {
            self.idle_timeout_at()
        }
    }
}

/// Why a connection was closed.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Error)]
pub enum CloseReason {
    /// This side has sent everything and closed the connection.
    #[error("all data was sent")]
    Done,
    /// This side rejected the peer.
    #[error("rejected: {0}")]
    Refused(String),
    /// The peer closed the connection with this message.
    #[error("closed by the peer: {0}")]
    ByPeer(String),
    /// The transport connection was lost.
    #[error("connection lost")]
    Lost,
    /// Nothing was received for this time.
    #[error("no data received for {} ms", .0.as_millis())]
    IdleTimeout(Duration),
    /// The peer has not read anything for this time.
    #[error("the peer has not read any data for {} ms", .0.as_millis())]
    ReadTimeout(Duration),
    /// A packet could not be read or queued.
    #[error("{0}")]
    ProtocolError(String),
    /// The same node has opened another connection.
    #[error("replaced by a newer connection of the node")]
    Replaced,
    /// The driver's clock was set to another time. The node must connect again, because it
    /// estimates that clock once more for each new connection.
    #[error("the driver has set its clock")]
    ClockSet,
}

/// Collects offers, answers or stop requests (the *rows* of a packet) for one receiver, until they
/// fill a packet or the oldest has waited for `max_delay`.
#[derive(Debug)]
pub(crate) struct Batcher<T> {
    rows: Vec<T>,
    /// When the oldest row was added.
    since: LocalTime,
    rows_per_packet: u64,
    max_rows: usize,
    max_delay: Duration,
}

impl<T> Batcher<T> {
    pub(crate) fn new(config: &BatchingConfig) -> Self {
        Self {
            rows: Vec::new(),
            since: LocalTime::ZERO,
            rows_per_packet: config.rows_per_packet(),
            max_rows: config.max_rows,
            max_delay: config.flush,
        }
    }

    pub(crate) fn push(&mut self, now: LocalTime, row: T) {
        if self.rows.is_empty() {
            self.since = now;
        }
        self.rows.push(row);
    }

    /// When the rows must be sent; `None` if there are none.
    pub(crate) fn due_at(&self) -> Option<LocalTime> {
        match self.rows.len() as u64 {
            0 => None,
            rows if rows >= self.rows_per_packet => Some(self.since),
            _ => Some(self.since + self.max_delay),
        }
    }

    /// Removes the rows of the next packet if they are due.
    pub(crate) fn take_due(&mut self, now: LocalTime) -> Option<Vec<T>> {
        if self.due_at()? > now {
            return None;
        }
        let rest = self.rows.split_off(self.rows.len().min(self.max_rows));
        Some(std::mem::replace(&mut self.rows, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection() -> Connection {
        let versions = VersionRange { min: 0, max: 1 };
        let mut connection = Connection::new(
            LocalTime::ZERO,
            versions,
            &BatchingConfig::default(),
            Duration::from_secs(1),
        );
        connection.send(PacketKind::Leaving, |_| {});
        connection
    }

    #[test]
    fn cancelled_connection_discards_packets_and_keeps_its_reason() {
        let mut connection = connection();
        connection.cancel(CloseReason::Lost);
        assert_eq!(connection.next_packet(), None);
        connection.cancel(CloseReason::Replaced);
        connection.close("the end", CloseReason::Done);
        assert_eq!(connection.close_reason(), Some(&CloseReason::Lost));
        assert_eq!(connection.next_packet(), None);
    }

    #[test]
    fn closed_connection_sends_its_last_packets() {
        let mut connection = connection();
        connection.close("the end", CloseReason::Done);
        connection.send(PacketKind::Leaving, |_| {});
        for _ in 0..2 {
            assert_eq!(connection.close_reason(), None);
            assert!(connection.next_packet().is_some());
        }
        assert_eq!(connection.next_packet(), None);
        assert_eq!(connection.close_reason(), Some(&CloseReason::Done));
    }
}
