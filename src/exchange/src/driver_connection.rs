//! The driver's side of a connection to one node. It answers the node's handshake, and then carries
//! offers and published leases to the node. The [`Endpoint`](crate::endpoint::Endpoint) has one for
//! each connection.
//!
//! Leases are encoded only when the connection can take them, as the changes from the state that
//! was sent last to the latest stored state. So a slow node never has more than one update in its
//! queue, and later gets a single update with everything that it has missed.

use std::sync::OnceLock;
use std::vec;

use indexmap::IndexMap;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::{differing_rows, to_changes};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, NodeId, NodeName};
use leasehold_format::model::lease::Prepare;
use leasehold_format::model::row::Row;
use leasehold_format::model::time::{ClusterTime, LocalTime};
use leasehold_injected_bugs::inject;
use rustc_hash::FxBuildHasher;

use crate::compression::Locality;
use crate::config::ConnectionConfig;
use crate::connection::{Batcher, CloseReason, Connection};
use crate::message::{
    Heartbeat, Hello, LeasesMessage, NodeMessage, Offer, SentLease, Welcome, write_offers,
    write_prepare,
};
use crate::packet::{HANDOVER_VERSION, PacketKind, Version, negotiate};
use crate::stats::{Peer, PeerState};

#[derive(Debug)]
pub(crate) struct DriverConnection {
    pub inner: Connection,
    /// The node, once it has sent a valid `Hello`.
    pub peer: Option<Hello>,
    /// When the connection was opened, on the monotonic clock.
    pub opened_at: LocalTime,
    /// When the connection was opened, in cluster time. It is only shown in reports.
    connected_since: ClusterTime,
    /// The generation of the driver's cluster that the node follows.
    pub generation: u64,
    /// The node names that the client's token and certificate allow it to use. `None` allows any
    /// name.
    pub allowed_names: Option<Vec<String>>,
    /// The leases that were sent last.
    pub last_sent: Option<StoredLeases>,
    unsent: Option<UnsentUpdate>,
    offers: Batcher<Offer>,
    /// Maximum number of leases in a packet.
    max_rows: usize,
    /// The [`Prepare`] message that waits to be sent. A newer one replaces it, because each lists
    /// all leases that the node is not yet ready to take over.
    prepare: Option<Prepare>,
    /// Set while a node's request for the cluster time is unanswered. It is the `requested_at` of
    /// that heartbeat, which the reply must echo.
    pending_time_request: Option<LocalTime>,
}

/// A group in which a node's lease has changed, and its new row, or `None` if the node no longer
/// holds a lease of the group.
type RowChange = (GroupId, Option<Row>);

/// An update of the leases that is being sent in several messages.
#[derive(Debug)]
struct UnsentUpdate {
    /// The message that was sent last. It is reused for the next packet, with other `changes`.
    message: LeasesMessage,
    /// The batch that the rows in `changes` belong to.
    batch: LeaseBatch,
    /// The changes that are still to be sent.
    changes: vec::IntoIter<RowChange>,
}

impl DriverConnection {
    pub(crate) fn new(now: LocalTime, time: ClusterTime, config: &ConnectionConfig) -> Self {
        let versions = config.versions;
        let batching = &config.batching;
        Self {
            inner: Connection::new(now, versions, batching, config.heartbeat),
            peer: None,
            opened_at: now,
            connected_since: time,
            generation: 0,
            allowed_names: None,
            last_sent: None,
            unsent: None,
            offers: Batcher::new(batching),
            max_rows: batching.max_rows,
            prepare: None,
            pending_time_request: None,
        }
    }

    /// Processes received bytes, and appends the node's messages to `messages`.
    pub(crate) fn receive(
        &mut self,
        now: LocalTime,
        bytes: &[u8],
        config: &ConnectionConfig,
        messages: &mut Vec<NodeMessage>,
    ) {
        let peer = &mut self.peer;
        let pending_time_request = &mut self.pending_time_request;
        self.inner.receive(now, bytes, |connection, body| {
            let node = peer.as_ref().map(|hello| hello.node.id);
            let message = NodeMessage::read(body, node.unwrap_or(NodeId::from_halves(0, 0)))?;
            match &message {
                NodeMessage::Hello(hello) if node.is_none() => {
                    match accept(connection, hello, config, self.allowed_names.as_deref()) {
                        Ok(()) => {
                            self.generation = hello.cluster.map_or(0, |cluster| cluster.generation);
                            *peer = Some(hello.clone());
                        }
                        Err(reason) => {
                            reject(connection, &reason);
                            return Ok(());
                        }
                    }
                }
                NodeMessage::Close(reason) => {
                    let reason = CloseReason::ByPeer(reason.clone());
                    connection.cancel(reason);
                    return Ok(());
                }
                _ if node.is_none() => {
                    reject(connection, "expected a `hello` packet first");
                    return Ok(());
                }
                NodeMessage::Hello(_) => {
                    reject(connection, "unexpected second `hello` packet");
                    return Ok(());
                }
                NodeMessage::Heartbeat(heartbeat) => {
                    *pending_time_request = heartbeat.requested_at;
                    connection.record_peer_read(now, heartbeat.time);
                }
                _ => {}
            }
            messages.push(message);
            Ok(())
        });
    }

    /// Applies changed settings, and sends them to the node in another `Welcome` if the handshake
    /// is complete.
    pub(crate) fn reconfigure(&mut self, now: LocalTime, config: &ConnectionConfig) {
        self.inner.set_heartbeat_interval(now, config.heartbeat);
        if let Some(version) = self.inner.version {
            send_welcome(&mut self.inner, version, config);
        }
    }

    /// Name of the node, once it is known.
    pub(crate) fn name(&self) -> Option<&NodeName> {
        self.peer.as_ref().map(|hello| &hello.node.name)
    }

    /// Whether the peer is this incarnation of a node.
    pub(crate) fn is_node(&self, node: NodeId) -> bool {
        self.peer
            .as_ref()
            .is_some_and(|hello| hello.node.id == node)
    }

    /// Describes the node for reports, once it is known.
    pub(crate) fn to_peer(&self) -> Option<Peer> {
        let hello = self.peer.as_ref()?;
        Some(Peer {
            name: hello.node.name.clone(),
            id: hello.node.id,
            host: hello.host.clone(),
            address: hello.address.clone(),
            service_address: hello.service_address.clone(),
            availability_zone: hello.availability_zone.clone(),
            highest_table: hello.highest_table,
            locality: self.inner.locality,
            version: self.inner.version,
            supported_versions: hello.versions,
            state: PeerState::Connected(self.connected_since),
            queued_bytes: 0,
            sent_revision: 0,
            connections: 0,
        })
    }

    /// Queues an offer, to be sent in one packet with other offers.
    pub(crate) fn offer(&mut self, now: LocalTime, offer: Offer) {
        self.offers.push(now, offer);
    }

    /// Queues a [`Prepare`] message. Drops it if the negotiated protocol version has no handovers.
    pub(crate) fn prepare(&mut self, prepare: Prepare) {
        self.prepare = Some(prepare).filter(|_| self.inner.version >= Some(HANDOVER_VERSION));
    }

    /// If the send queue is empty, fills it with everything that is due. `latest` has the leases to
    /// publish.
    pub(crate) fn fill_queue(
        &mut self,
        now: LocalTime,
        time: ClusterTime,
        is_time_withheld: bool,
        latest: Option<&PublishedLeases>,
    ) {
        self.inner.check_idle_timeout(now);
        if self.inner.queued_bytes() > 0 || !self.inner.is_open() {
            return;
        }
        let (Some(hello), Some(version)) = (&self.peer, self.inner.version) else {
            return;
        };
        // A node takes the time only from a heartbeat that answers its request. So to withhold the
        // time, it is enough to leave the request unanswered, and ordinary heartbeats can go on.
        let requested_at = self.pending_time_request.take_if(|_| !is_time_withheld);
        if requested_at.is_some() || self.inner.heartbeat_due(now) {
            // A node requests the time once in each interval, and the reply serves as the driver's
            // heartbeat. Waiting for two intervals after a reply avoids an extra heartbeat just
            // before the next request.
            let intervals = if requested_at.is_some() { 2 } else { 1 };
            let heartbeat = Heartbeat {
                requested_at,
                time,
                status: None,
            };
            self.inner.send_heartbeat(now, heartbeat, intervals);
        }
        if let Some(offers) = self.offers.take_due(now) {
            self.inner.send(PacketKind::Offers, |out| {
                write_offers(version, &offers, out);
            });
        }
        if let Some(Prepare { leases, sent }) = self.prepare.take() {
            for leases in leases.chunks(self.max_rows) {
                self.inner
                    .send(PacketKind::Prepare, |out| write_prepare(sent, leases, out));
            }
        }
        let last_sent = self.last_sent.as_ref();
        if self.unsent.is_none()
            && let Some(latest) = latest.filter(|latest| latest.stored.is_newer_than(last_sent))
        {
            // Messages of version 0 always have all leases.
            let previous = last_sent.filter(|_| version > 0);
            let message = latest.stored.to_message(previous);
            let changes = latest.changes_for(hello.node.id, previous);
            self.unsent = Some(UnsentUpdate {
                message,
                batch: latest.stored.batch.clone(),
                changes: changes.into_iter(),
            });
            self.last_sent = Some(latest.stored.clone());
        }
        if let Some(UnsentUpdate {
            message,
            batch,
            changes,
        }) = &mut self.unsent
        {
            let with_lease =
                |(group, row): RowChange| (group, row.map(|row| SentLease::of(&row, batch)));
            message.changes = changes.take(self.max_rows).map(with_lease).collect();
            message.more = changes.len() > 0;
            let write = |out: &mut Vec<u8>| message.write(version, &hello.node, out);
            self.inner.send(PacketKind::Leases, write);
            if !message.more {
                self.unsent = None;
            }
        }
    }

    /// When [`fill_queue`](Self::fill_queue) must be called again if nothing else happens.
    #[inline]
    pub(crate) fn next_at(&self) -> LocalTime {
        let next_at = self.inner.next_at();
        self.offers
            .due_at()
            .map_or(next_at, |due_at| due_at.min(next_at))
    }
}

/// Completes the handshake with a node, or returns the reason for rejecting it.
fn accept(
    connection: &mut Connection,
    hello: &Hello,
    config: &ConnectionConfig,
    allowed_names: Option<&[String]>,
) -> Result<(), String> {
    let name = &hello.node.name;
    if let Some(names) =
        allowed_names.filter(|names| !names.iter().any(|allowed| **allowed == **name))
    {
        return Err(match names {
            [] => "the client's token and certificate have no node name in common".to_owned(),
            names => format!(
                "the client's token or certificate is for {}, not for `{name}`",
                names.join(", ")
            ),
        });
    }
    let version = negotiate("driver", config.versions, hello.versions)
        .map_err(|incompatible| incompatible.to_string())?;
    if hello.host == config.host {
        connection.locality = Locality::Local;
    }
    send_welcome(connection, version, config);
    connection.set_version(version);
    // A node of another cluster is rejected only after the `Welcome`, so that it learns which
    // cluster this driver belongs to. A node of the same cluster with a later generation is handled
    // by `Endpoint::receive`.
    hello
        .cluster
        .filter(|cluster| cluster.id != config.cluster.id)
        .map_or(Ok(()), |cluster| cluster.check_driver(config.cluster))
        .map_err(|error| error.to_string())
}

fn reject(connection: &mut Connection, reason: &str) {
    connection.close(reason, CloseReason::Refused(reason.to_owned()));
}

/// Leases that are stored, and may therefore be sent to nodes.
#[derive(Clone, Debug)]
pub struct StoredLeases {
    /// The driver's term. It changes whenever the store may have lost writes.
    pub term: u64,
    /// Revision at which the leases were stored.
    pub revision: u64,
    /// When the leases were stored, by the driver's clock.
    pub time: HybridTimestamp,
    /// The whole batch. Each node is sent only the leases that it holds.
    pub batch: LeaseBatch,
}

impl StoredLeases {
    /// Whether these leases were stored after `other`, or there is no `other`. The time is compared
    /// before the revision, because a store that was restored from a backup uses revision numbers
    /// again.
    pub(crate) fn is_newer_than(&self, other: Option<&Self>) -> bool {
        other.is_none_or(|other| (self.time, self.revision) > (other.time, other.revision))
    }

    /// Builds the message for these leases, without its `changes`. The caller fills them with the
    /// changes since `previous`, or with all leases of the node if `previous` is `None`.
    fn to_message(&self, previous: Option<&Self>) -> LeasesMessage {
        LeasesMessage {
            term: self.term,
            revision: self.revision,
            previous: previous.map(|previous| previous.revision),
            more: false,
            time: self.time,
            common_expiration: self.batch.common_expiration(),
            changes: Vec::new(),
        }
    }
}

/// The latest stored leases, and their changes since the previous ones. Most nodes have received
/// the previous leases, so the changes are computed once for all nodes.
#[derive(Debug)]
pub(crate) struct PublishedLeases {
    pub stored: StoredLeases,
    previous: Option<LeaseBatch>,
    /// The changes of each node since `previous`, ascending by group. They are computed when the
    /// first node needs them.
    changes: OnceLock<IndexMap<NodeId, Vec<RowChange>, FxBuildHasher>>,
}

impl PublishedLeases {
    pub(crate) fn new(stored: StoredLeases, previous: Option<LeaseBatch>) -> Self {
        Self {
            stored,
            previous,
            changes: OnceLock::new(),
        }
    }

    /// The changes of a node's leases since `last_sent`. If nothing was sent yet, these are all
    /// leases that the node holds.
    fn changes_for(&self, node: NodeId, last_sent: Option<&StoredLeases>) -> Vec<RowChange> {
        let nothing = LeaseBatch::default();
        let sent = last_sent.map_or(&nothing, |last_sent| &last_sent.batch);
        // A slow node may have skipped batches. The changes must start from the batch that it was
        // sent, not from the previous one, or it would miss the changes in between.
        inject!(OnlyLastChangesSent, let sent = last_sent.and(self.previous.as_ref()).unwrap_or(sent));
        let new = &self.stored.batch;
        if sent.shares_rows_with(new) {
            return Vec::new();
        }
        if self
            .previous
            .as_ref()
            .is_some_and(|previous| previous.shares_rows_with(sent))
        {
            let by_node = self.changes.get_or_init(|| {
                let mut by_node = IndexMap::<_, Vec<_>, _>::default();
                for (node, change) in changed_rows(sent, new) {
                    by_node.entry(node).or_default().push(change);
                }
                by_node
            });
            return by_node.get(&node).cloned().unwrap_or_default();
        }
        let changes = changed_rows(sent, new).filter(|(holder, _)| *holder == node);
        changes.map(|(_, change)| change).collect()
    }
}

/// Returns the changes between two batches, ascending by group, each with the node that it affects.
/// A group that has moved is listed for both nodes. A lease that has the common expiration in both
/// batches has not changed.
fn changed_rows<'a>(
    old: &'a LeaseBatch,
    new: &'a LeaseBatch,
) -> impl Iterator<Item = (NodeId, RowChange)> {
    differing_rows(old, new).flat_map(move |(old_row, new_row)| {
        inject!(
            ExpirationNotSent,
            if to_changes(old, new, [(old_row, new_row)].into_iter()).is_empty() {
                return None.into_iter().chain(None);
            }
        );
        let added = new_row.map(|row| (new.holder_id(row), (row.group(), Some(*row))));
        let removed = old_row.map(|row| (old.holder_id(row), (row.group(), None)));
        let removed = removed.filter(|(old, _)| added.is_none_or(|(new, _)| new != *old));
        removed.into_iter().chain(added)
    })
}

fn send_welcome(connection: &mut Connection, version: Version, config: &ConnectionConfig) {
    let welcome = Welcome {
        version,
        local: connection.locality == Locality::Local,
        max_skew: config.max_skew,
        catch_up: config.catch_up,
        heartbeat: config.heartbeat,
        lease_interval: config.lease_interval,
        compression: config.batching.compression,
        cluster: config.cluster,
    };
    connection.send(PacketKind::Welcome, |out| welcome.write(out));
}
