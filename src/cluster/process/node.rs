//! A node of the cluster: its replica, its clock, and its state as a member.

use crate::cluster::catalog::Catalog;
use crate::cluster::connections::Connections;
use crate::cluster::context::{Context, MICROS_PER_MILLI, Micros};
use crate::cluster::event::{ClusterEvent, Event, WatchedBatch};
use crate::cluster::network::Network;
use crate::cluster::process::{Mailbox, ProcessClock};
use crate::cluster::scenario::{Process, Scenario};
use crate::cluster::serving::NodeLeases;
use crate::exchange::endpoint::ConnectionId;
use crate::model::diff::LeaseUpdate;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, Incarnation, NodeId, NodeName};
use crate::model::lease::{NodeReport, Request};
use crate::model::topology::ReaderVersion;
use crate::placement::load_meter::LoadMeter;
use crate::placement::replica::{self, Replica};
use crate::placement::tracker::tracker_events;
use crate::sketch::statistics::KeySnapshot;

/// A node, up or down. It runs in the simulation or in another process.
#[derive(Debug)]
pub struct NodeProcess {
    pub(crate) index: usize,
    /// Name of the node. It stays the same over restarts.
    pub name: NodeName,
    /// The node's clock.
    pub clock: ProcessClock,
    /// State of a simulated node that is up.
    pub running: Option<RunningNode>,
    /// Id and connection of a node that is up in another process.
    pub(crate) external: Option<(NodeId, ConnectionId)>,
    pub(crate) mailbox: Mailbox,
    /// Whether drivers send the node its leases. Otherwise it watches the store.
    uses_push: bool,
    /// Time before the expiration of a lease from which requests wait for its renewal, milliseconds.
    early_stop_ms: u64,
    /// What the node's release can read.
    pub(crate) reader_version: ReaderVersion,
    down_since: Option<Micros>,
    /// Time at which the node announced that it is about to stop.
    pub(crate) leaving_since: Option<Micros>,
    /// Last time at which the membership service could reach the node.
    last_seen_at: Micros,
    /// The membership service gets no heartbeats until this time.
    pub(crate) silent_until: Micros,
    /// Whether a [`Event::Joined`] is scheduled.
    is_joining: bool,
}

/// State of a simulated node that is up.
#[derive(Debug)]
pub struct RunningNode {
    /// Answers offers, and decides whether the node may serve a group. Knows all leases, or only
    /// the node's own if drivers send them.
    pub replica: Replica,
    /// Counts the cost of client requests.
    pub(crate) meter: LoadMeter,
}

impl NodeProcess {
    /// A node that is down.
    pub(crate) fn new(
        index: usize,
        name: NodeName,
        clock: ProcessClock,
        scenario: &Scenario,
    ) -> Self {
        let exchange = &scenario.exchange;
        Self {
            index,
            name,
            clock,
            running: None,
            external: None,
            mailbox: Mailbox::default(),
            uses_push: exchange.external_nodes || index < exchange.nodes as usize,
            early_stop_ms: scenario.rules().early_stop_ms(&scenario.timings),
            reader_version: scenario.cluster.reader_version,
            down_since: Some(0),
            leaving_since: None,
            last_seen_at: 0,
            silent_until: 0,
            is_joining: false,
        }
    }

    /// Id of the current incarnation, if the node is up.
    pub fn id(&self) -> Option<NodeId> {
        let running = self.running.as_ref();
        let simulated = running.map(|running| running.replica.incarnation().id);
        simulated.or(self.external.map(|(id, _)| id))
    }

    /// Time that the node's clock shows, milliseconds since the Unix epoch.
    pub fn physical(&self, now: Micros) -> u64 {
        self.clock.physical(now)
    }

    /// What the node can read in the store. A node that does not read there never limits the format.
    pub fn reader_version(&self) -> ReaderVersion {
        match self.uses_push {
            true => ReaderVersion::default(),
            false => self.reader_version,
        }
    }

    /// Whether drivers send the node its leases. Otherwise it watches the store.
    pub fn uses_push(&self) -> bool {
        self.uses_push
    }

    /// Whether the process is paused.
    pub fn is_paused(&self) -> bool {
        self.mailbox.is_paused()
    }

    /// Since when the node leads no groups, because it is down or about to stop.
    pub(crate) fn away_since(&self) -> Option<Micros> {
        self.down_since.or(self.leaving_since)
    }

    /// Whether the node's lease of a group should be renewed. It ends as planned if the node is about to stop, its
    /// replica has moved, or the group was dropped.
    pub(crate) fn expects_renewal(&self, group: GroupId, catalog: &Catalog) -> bool {
        self.leaving_since.is_none()
            && catalog.contains(group)
            && catalog.assignment(group).has_replica_on(&self.name)
    }

    /// The leases from which the node decides what it serves, or since when it can't serve, because it is down or
    /// paused. A node in another process is assumed to have the latest ones while it sends something.
    pub(crate) fn leases<'a>(
        &'a self,
        now: Micros,
        connections: &Connections,
        latest: Option<&'a LeaseUpdate>,
    ) -> Result<NodeLeases<'a>, Micros> {
        let physical = self.physical(now);
        if let Some((id, connection)) = self.external {
            if let Some(since) = connections.silent_since(now, connection) {
                return Err(since);
            }
            let latest = latest.ok_or(now)?;
            return Ok(NodeLeases {
                physical,
                id,
                revision: latest.revision,
                batch: &latest.batch,
            });
        }
        let running = self.running.as_ref().filter(|_| !self.is_paused());
        let replica = &running.ok_or(now)?.replica;
        Ok(NodeLeases {
            physical: replica.time(physical).physical() + self.early_stop_ms,
            id: replica.incarnation().id,
            revision: replica.revision(),
            batch: replica.batch(),
        })
    }

    /// State of the simulated node if this incarnation is up.
    pub(crate) fn incarnation(&mut self, id: NodeId) -> Option<&mut RunningNode> {
        let running = self.running.as_mut();
        running.filter(|running| running.replica.incarnation().id == id)
    }

    /// Starts a simulated node under an id.
    pub(crate) fn start(&mut self, ctx: &Context, id: NodeId) -> Incarnation {
        let scenario = &ctx.scenario;
        let max_skew_ms = scenario.timings.max_skew_ms;
        let incarnation = Incarnation {
            name: self.name.clone(),
            id,
        };
        self.running = Some(RunningNode {
            replica: Replica::new(incarnation.clone(), max_skew_ms),
            meter: LoadMeter::new(incarnation.clone(), scenario.load.sample_every),
        });
        self.set_up(ctx.now);
        incarnation
    }

    /// Takes note that a process connected as this node. Returns the connection that it replaces.
    pub(crate) fn connected(
        &mut self,
        ctx: &mut Context,
        id: NodeId,
        connection: ConnectionId,
    ) -> Option<ConnectionId> {
        let previous = self.external.replace((id, connection));
        self.set_up(ctx.now);
        if previous.is_none_or(|(previous, _)| previous != id) {
            self.join(ctx, id);
        }
        previous.map(|(_, connection)| connection)
    }

    /// Stops the node. Events that it has not handled are lost.
    pub(crate) fn stop(&mut self, ctx: &mut Context, id: NodeId) {
        self.running = None;
        self.external = None;
        self.mailbox = Mailbox::default();
        self.down_since = Some(ctx.now);
        self.is_joining = false;
        ctx.emit(ClusterEvent::NodeDown(self.name.clone()));
        let detection = ctx.scenario.failures.detection_ms * MICROS_PER_MILLI;
        let left = Event::Left {
            index: self.index,
            id,
        };
        ctx.schedule(ctx.now + detection, left);
    }

    fn set_up(&mut self, now: Micros) {
        self.down_since = None;
        self.leaving_since = None;
        self.last_seen_at = now;
    }

    /// Schedules when the node joins the topology.
    pub(crate) fn join(&mut self, ctx: &mut Context, id: NodeId) {
        self.is_joining = true;
        let delay = ctx.scenario.failures.join_ms * MICROS_PER_MILLI;
        let joined = Event::Joined {
            index: self.index,
            id,
        };
        ctx.schedule(ctx.now + delay, joined);
    }

    /// The scheduled time to join the topology has come. Returns whether the node is reachable.
    pub(crate) fn on_joined(
        &mut self,
        now: Micros,
        network: &Network,
        connections: &Connections,
    ) -> bool {
        self.is_joining = false;
        self.is_reachable(now, network, connections)
    }

    /// Checks whether a node that is up can be reached, and lets it join the topology if it is no member.
    /// Returns whether a member has been unreachable for too long.
    pub(crate) fn check_membership(
        &mut self,
        ctx: &mut Context,
        network: &Network,
        connections: &Connections,
        id: NodeId,
        is_member: bool,
    ) -> bool {
        if self.is_reachable(ctx.now, network, connections) {
            self.last_seen_at = ctx.now;
            if !is_member && !self.is_joining {
                self.join(ctx, id);
            }
            return false;
        }
        let detection = ctx.scenario.failures.detection_ms * MICROS_PER_MILLI;
        is_member && ctx.now - self.last_seen_at >= detection
    }

    /// Whether the membership service, which runs with the store, gets heartbeats of the node.
    fn is_reachable(&self, now: Micros, network: &Network, connections: &Connections) -> bool {
        if self.leaving_since.is_some() {
            return false;
        }
        if let Some((_, connection)) = self.external {
            return connections.silent_since(now, connection).is_none();
        }
        self.running.is_some()
            && !self.is_paused()
            && now >= self.silent_until
            && !network.is_cut(Process::Node(self.index), Process::Store)
    }

    /// The periodic report to the active drivers, unless the node is down or paused.
    pub(crate) fn report(
        &self,
        now: Micros,
        network: &Network,
        connections: &Connections,
    ) -> Option<NodeReport> {
        if let Some((node, _)) = self.external {
            if !self.is_reachable(now, network, connections) {
                return None;
            }
            // A live connection delivers all offers, and the process takes its time from the driver.
            let time = HybridTimestamp::new(now / MICROS_PER_MILLI, 0).ok()?;
            return Some(NodeReport {
                node,
                sent: time,
                last_driver_time: None,
                last_offer_time: Some(time),
            });
        }
        let running = self.running.as_ref().filter(|_| !self.is_paused())?;
        Some(running.replica.report(self.physical(now)))
    }

    /// Gives an input to the replica of an incarnation; returns its outputs.
    pub(crate) fn step(
        &mut self,
        now: Micros,
        id: NodeId,
        input: replica::Input,
    ) -> Vec<replica::Output> {
        let physical = self.physical(now);
        let mut outputs = Vec::new();
        if let Some(running) = self.incarnation(id) {
            running.replica.step(physical, input, &mut outputs);
        }
        outputs
    }

    /// Gives an incarnation a batch. The node ignores it if its release can't read it.
    pub(crate) fn on_batch(&mut self, ctx: &mut Context, id: NodeId, batch: &WatchedBatch) {
        let (index, reader_version) = (self.index, self.reader_version);
        let Some(running) = self.incarnation(id) else {
            return;
        };
        let revision = batch.update.revision;
        if batch.required_version > reader_version {
            ctx.emit(ClusterEvent::UnreadableBatch(index, revision));
            return;
        }
        let events = tracker_events(revision, &running.replica.apply(&batch.update));
        for event in &events {
            ctx.trace.add_word(event.lease().group.packed());
        }
        if !events.is_empty() {
            ctx.emit(ClusterEvent::TrackerEvents(index, id, events));
        }
    }

    /// Serves a client's request. Returns false if the node holds no lease of the group, or is down or paused.
    pub(crate) fn serve_request(&mut self, now: Micros, request: &Request) -> bool {
        let physical = self.physical(now) + self.early_stop_ms;
        let running = self.running.as_mut().filter(|_| !self.mailbox.is_paused());
        let Some(running) = running.filter(|it| it.replica.serves(request.group, physical)) else {
            return false;
        };
        (running.meter).record(request.group, request.cost, || &request.key);
        true
    }

    /// Key statistics of a load window that has ended. `None` if the node is down or paused.
    pub(crate) fn close_window(&mut self, window: u64) -> Option<KeySnapshot> {
        let running = self.running.as_mut().filter(|_| !self.mailbox.is_paused());
        running.map(|running| running.meter.close_window(window))
    }
}

/// Index of a node, by name.
pub(crate) fn node_index(nodes: &[NodeProcess], name: &str) -> Option<usize> {
    // Numbered nodes are found without a search.
    let number = name
        .strip_prefix("node")
        .and_then(|number| number.parse::<usize>().ok());
    let mut indexes = number
        .map(|number| number.saturating_sub(1))
        .into_iter()
        .chain(0..nodes.len());
    indexes.find(|index| nodes.get(*index).is_some_and(|node| *node.name == *name))
}
