//! The node's side of a connection to a driver. It begins the handshake, turns the driver's packets
//! into [`NodeEvent`]s, and sends the node's heartbeats and answers. Because the driver sends only
//! changes, it also keeps a copy of the leases that the node holds.

use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::{LeaseUpdate, diff};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation};
use leasehold_format::model::lease::{LeaseGrantedResponse, LeaseId, Prepare, StopProlongation};
use leasehold_format::model::time::{ClusterTime, LocalTime};

use crate::compression::Locality;
use crate::config::BatchingConfig;
use crate::connection::{Batcher, CloseReason, Connection};
use crate::message::{
    Dismissal, DriverMessage, Heartbeat, HeartbeatStatus, Hello, LeasesMessage, Offer, SentLease,
    Welcome, write_lease_ids, write_offer_answers, write_stop_prolongations,
};
use crate::packet::{HANDOVER_VERSION, PacketKind, Version};

/// Something that the driver has sent, as [`NodeConnection::receive`] passes it on to the node.
#[derive(Clone, Debug)]
pub enum NodeEvent {
    /// The driver has accepted the node, or has other settings now.
    Welcome(Welcome),
    /// The cluster time, and when the node requested it.
    Time(Heartbeat),
    /// The node's leases at a stored revision, and the driver's term in which they were stored.
    /// Only these leases allow the node to serve; an offer does not.
    Leases(LeaseUpdate, u64),
    /// Leases offered to the node.
    Offers(Vec<Offer>),
    /// A handover is announced: the node is the successor for these leases, and must catch up.
    Prepare(Prepare),
    /// The driver tells this process not to connect again. The text explains why.
    Dismissed(Dismissal, String),
}

/// The node's side of a connection.
///
/// It does no I/O. After calling any other method, and at the time [`next_at`](Self::next_at), call
/// [`poll_transmit`](Self::poll_transmit) until it returns `None`.
#[derive(Debug)]
pub struct NodeConnection {
    inner: Connection,
    hello: Hello,
    replica: LeaseReplica,
    offer_answers: Batcher<LeaseGrantedResponse>,
    stops: Batcher<StopProlongation>,
    /// The latest cluster time that the driver has sent.
    cluster_time: ClusterTime,
    /// The status of the node, for the next heartbeats.
    status: Option<HeartbeatStatus>,
}

impl NodeConnection {
    /// The state of a connection that has just been opened. Until the driver sends its own setting,
    /// the connection times out like one with a heartbeat interval of `heartbeat`.
    pub fn new(
        now: LocalTime,
        hello: Hello,
        batching: &BatchingConfig,
        heartbeat: Duration,
    ) -> Self {
        let mut inner = Connection::new(now, hello.versions, batching, heartbeat);
        inner.send(PacketKind::Hello, |out| hello.write(out));
        Self {
            inner,
            replica: LeaseReplica::default(),
            hello,
            offer_answers: Batcher::new(batching),
            stops: Batcher::new(batching),
            cluster_time: ClusterTime::ZERO,
            status: None,
        }
    }

    /// Processes received bytes, and appends what the node must process to `events`.
    pub fn receive(&mut self, now: LocalTime, bytes: &[u8], events: &mut Vec<NodeEvent>) {
        let replica = &mut self.replica;
        let hello = &self.hello;
        let cluster_time = &mut self.cluster_time;
        self.inner.receive(now, bytes, |connection, body| {
            let mut cancel = |reason| connection.cancel(reason);
            match DriverMessage::read(body)? {
                DriverMessage::Welcome(welcome) => {
                    let version = welcome.version;
                    let versions = hello.versions;
                    if !versions.contains(version) {
                        cancel(CloseReason::ProtocolError(format!(
                            "the driver chose version {version}, but the node supports {versions}"
                        )));
                        return Ok(());
                    }
                    connection.set_version(welcome.version);
                    connection.set_heartbeat_interval(now, welcome.heartbeat);
                    connection.compression_level = welcome.compression;
                    if welcome.local {
                        connection.locality = Locality::Local;
                    }
                    events.push(NodeEvent::Welcome(welcome));
                }
                DriverMessage::Heartbeat(heartbeat) => {
                    *cluster_time = heartbeat.time;
                    events.push(NodeEvent::Time(heartbeat));
                }
                DriverMessage::Offers(offers) => events.push(NodeEvent::Offers(offers)),
                DriverMessage::Prepare(prepare) => events.push(NodeEvent::Prepare(prepare)),
                DriverMessage::Leases(message) => {
                    match (message.term, replica.apply(message, &hello.node)) {
                        (term, Ok(update)) => {
                            events.extend(update.map(|update| NodeEvent::Leases(update, term)));
                        }
                        (_, Err(error)) => cancel(CloseReason::ProtocolError(error)),
                    }
                }
                DriverMessage::Close(reason, dismissal) => {
                    events.extend(
                        dismissal.map(|dismissal| NodeEvent::Dismissed(dismissal, reason.clone())),
                    );
                    cancel(CloseReason::ByPeer(reason));
                }
            }
            Ok(())
        });
    }

    /// Whether the next [`poll_transmit`](Self::poll_transmit) sends a heartbeat.
    #[inline]
    pub fn is_heartbeat_due(&self, now: LocalTime) -> bool {
        self.version().is_some() && self.inner.heartbeat_due(now)
    }

    /// Sends the next heartbeat at once.
    pub fn request_heartbeat(&mut self, now: LocalTime) {
        self.inner.request_heartbeat(now);
    }

    /// Sets what heartbeats say about the node.
    #[inline]
    pub fn set_status(&mut self, mut status: HeartbeatStatus) {
        status
            .done_until
            .take_if(|_| self.version() < Some(HANDOVER_VERSION));
        self.status = Some(status);
    }

    /// Replies to an offer.
    pub fn answer_offer(&mut self, now: LocalTime, answer: LeaseGrantedResponse) {
        self.offer_answers.push(now, answer);
    }

    /// Answers a [`Prepare`] that came over this connection: the node has caught up, and is ready
    /// to take over these leases.
    pub fn ready(&mut self, leases: &[LeaseId]) {
        if self.version() >= Some(HANDOVER_VERSION) {
            self.inner
                .send(PacketKind::Ready, |out| write_lease_ids(leases, out));
        }
    }

    /// Asks the driver not to prolong a lease.
    pub fn stop_prolongation(&mut self, now: LocalTime, stop: StopProlongation) {
        self.stops.push(now, stop);
    }

    /// Announces that the node is shutting down: it gets no more leases, and those that it holds
    /// are not prolonged.
    pub fn leave(&mut self) {
        self.inner.send(PacketKind::Leaving, |_| {});
    }

    /// Closes the connection with a message to the driver, after everything else is sent.
    pub fn finish(&mut self, message: &str) {
        self.inner.close(message, CloseReason::Done);
    }

    /// Closes the connection at once, because the node must not follow this driver.
    pub fn refuse(&mut self, reason: String) {
        self.inner.cancel(CloseReason::Refused(reason));
    }

    /// Closes the connection if nothing was received for too long.
    /// [`poll_transmit`](Self::poll_transmit) does that too, so call this only while the socket can
    /// take no more bytes.
    #[inline]
    pub fn check_timeouts(&mut self, now: LocalTime) {
        self.inner.check_idle_timeout(now);
    }

    /// Returns the next bytes to send, if any.
    pub fn poll_transmit(&mut self, now: LocalTime) -> Option<Vec<u8>> {
        self.inner.check_idle_timeout(now);
        if let Some(version) = self.inner.version {
            if self.inner.heartbeat_due(now) {
                let heartbeat = Heartbeat {
                    requested_at: Some(now),
                    time: self.cluster_time,
                    status: self.status,
                };
                self.inner.send_heartbeat(now, heartbeat, 1);
            }
            if let Some(answers) = self.offer_answers.take_due(now) {
                let write = |out: &mut Vec<u8>| write_offer_answers(version, &answers, out);
                self.inner.send(PacketKind::OfferAnswers, write);
            }
            if let Some(stops) = self.stops.take_due(now) {
                let write = |out: &mut Vec<u8>| write_stop_prolongations(version, &stops, out);
                self.inner.send(PacketKind::StopProlongations, write);
            }
        }
        self.inner.next_packet()
    }

    /// When [`poll_transmit`](Self::poll_transmit) must be called again if nothing else happens.
    #[inline]
    pub fn next_at(&self) -> LocalTime {
        let batches = [self.offer_answers.due_at(), self.stops.due_at()];
        batches
            .into_iter()
            .flatten()
            .fold(self.inner.next_at(), LocalTime::min)
    }

    /// The negotiated protocol version, once it is known.
    pub fn version(&self) -> Option<Version> {
        self.inner.version
    }

    /// Why the connection was closed, if it was.
    #[inline]
    pub fn close_reason(&self) -> Option<&CloseReason> {
        self.inner.close_reason()
    }
}

/// The node's copy of its leases, kept up to date by the driver's messages. Each connection has its
/// own copy, because changes apply to what was sent on the same connection.
#[derive(Debug, Default)]
struct LeaseReplica {
    time: Option<HybridTimestamp>,
    revision: u64,
    batch: LeaseBatch,
    /// Changes of a revision whose last message has not arrived yet.
    pending_changes: Vec<(GroupId, Option<SentLease>)>,
}

impl LeaseReplica {
    /// Applies a message. Returns the new leases when the last message of a revision has arrived.
    /// Ignores revisions that are not newer than the current one.
    ///
    /// # Errors
    /// If the changes apply to another revision than the current one.
    fn apply(
        &mut self,
        message: LeasesMessage,
        node: &Incarnation,
    ) -> Result<Option<LeaseUpdate>, String> {
        if (Some(message.time), message.revision) <= (self.time, self.revision) {
            return Ok(None);
        }
        if let Some(previous) = message.previous
            && previous != self.revision
        {
            return Err(format!(
                "received changes from revision {previous} to {}, but the node has revision {}",
                message.revision, self.revision
            ));
        }
        self.pending_changes.extend(message.changes);
        if message.more {
            return Ok(None);
        }
        let mut batch = match message.previous {
            Some(_) => self.batch.clone(),
            None => LeaseBatch::default(),
        };
        batch.set_common_expiration(message.common_expiration);
        // The protocol allows the rows in any order. If a group has several, the last one counts.
        let mut changes = std::mem::take(&mut self.pending_changes);
        changes.reverse();
        changes.sort_by_key(|(group, _)| *group);
        changes.dedup_by_key(|(group, _)| *group);
        batch.edit_borrowed(changes.iter().map(|(group, lease)| {
            (
                *group,
                lease.as_ref().map(|lease| lease.held_by(node, *group)),
            )
        }));
        let update = LeaseUpdate {
            revision: message.revision,
            previous_revision: self.revision,
            time: message.time,
            changes: diff(&self.batch, &batch).into(),
            batch: batch.clone(),
        };
        self.time = Some(message.time);
        self.revision = message.revision;
        self.batch = batch;
        Ok(Some(update))
    }
}
