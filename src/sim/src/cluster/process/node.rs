//! A node as a simulated process: the side of a lease that accepts offers and serves requests. This
//! file adds the machine's clocks, the starts and stops, and the faults that hit one node.
//!
//! There are two kinds of nodes, and the scenario's model chooses between them:
//!
//! * A *connected* node (model `leasehold`) is the real [`Node`]. It has connections to the
//!   drivers, which send it its leases. `cluster/packets.rs` carries its packets.
//! * A *watching* node (model `ignite-3`) gets all leases by watching the store. A simulated
//!   *membership service* tells the drivers which of these nodes are up, and that list is the
//!   *topology*.
//!
//! Both kinds contain a [`Replica`], which decides what the node may serve. Each parameter `now` is
//! the simulator's true time, not the reading of a node's clock.

use std::sync::Arc;
use std::time::Duration;

use leasehold_exchange::packet::Version;
use leasehold_format::model::diff::{LeaseChanges, LeaseUpdate};
use leasehold_format::model::identity::{ClusterId, ClusterIdentity};
use leasehold_format::model::ids::{GroupId, Incarnation, NodeId, NodeName};
use leasehold_format::model::lease::{NodeReport, Request};
use leasehold_format::model::time::{ClusterTime, LocalTime};
use leasehold_metadata::catalog::Catalog;
use leasehold_node::load_meter::LoadMeter;
use leasehold_node::pause::PauseDetector;
use leasehold_node::replica::Replica;
use leasehold_node::{Node, NodeConfig};
use leasehold_scenario::{Process, Scenario};
use leasehold_sketch::statistics::KeySnapshot;

use crate::cluster::context::Context;
use crate::cluster::event::{ClusterEvent, Event};
use crate::cluster::network::Network;
use crate::cluster::process::{Mailbox, MonotonicClock, ProcessClock, exact_local_time};
use crate::cluster::serving::{Guard, NodeLeases};

/// How often a node that watches the store (model `ignite-3`) sends its state to the drivers.
pub(crate) fn report_interval(scenario: &Scenario) -> Duration {
    scenario.timings.scaled(Duration::from_secs(1))
}

/// The simulated machine on which one node runs. The machine, its name and its clocks stay in place
/// when the node crashes and restarts.
#[derive(Debug)]
pub struct NodeProcess {
    /// The position in the cluster's list of nodes, from 0. Events name a node by this index.
    pub index: usize,
    /// The name of the node. Unlike the node's id, it stays the same after a restart.
    pub name: NodeName,
    /// The wall clock of the node's machine. Faults can make it jump, or run fast or slow.
    pub clock: ProcessClock,
    pub(crate) monotonic: MonotonicClock,
    /// How many crashes and pauses were injected into this node. The checker notices each new one
    /// by a change of this count.
    pub(crate) stops: u64,
    /// Whether the node has stopped by itself, for example because cluster time went back, and is
    /// about to start again with a new id. Unlike an injected crash, such a stop gives the cluster
    /// no budget for an outage.
    pub(crate) has_failed: bool,
    /// The old id of a node that has given up all its leases, and is about to continue with a new
    /// id in the same process. The new id shares its upper half with this one, which tells the
    /// drivers that the process has not restarted.
    pub(crate) given_up_id: Option<NodeId>,
    /// When the node's process last started. If a driver records a restart of this node as the
    /// cause of an outage, the checker uses this time to verify that claim.
    pub(crate) restarted_at: Option<ClusterTime>,
    pub(crate) service_fault: Option<ServiceFault>,
    running: Option<RunningNode>,
    /// The state that the node had when it last stopped. The fault `zombie-node` lets this old
    /// process connect to the drivers again.
    pub(crate) previous: Option<Box<Node>>,
    /// The simulator's time at which the node will next be woken by a timer event. It is
    /// remembered to avoid needless events: while this one is pending, a second one is only queued
    /// if the node must wake up earlier.
    pub(crate) timer_at: ClusterTime,
    pub(crate) mailbox: Mailbox,
    /// Whether the node answers no requests because the store has no leader. This only happens in
    /// the model `ignite-3`: for each request, Ignite looks up a schema, and that needs a current
    /// timestamp (the *safe time*) from the store's leader.
    pub(crate) waits_for_store: bool,
    /// Whether the drivers send the node its leases. Otherwise the node gets them by watching the
    /// store, as in Ignite.
    pub(crate) uses_push: bool,
    /// How long before the expiration the node stops serving a lease that has not been renewed.
    /// This is the maximum skew in the model `ignite-3`, and otherwise zero.
    early_stop: Duration,
    report_interval: Duration,
    pub(crate) restart: Option<PlannedRestart>,
    /// The newest version of the exchange protocol that the node supports. A simulated upgrade
    /// changes it.
    pub(crate) exchange_version: Version,
    down_since: Option<ClusterTime>,
    /// When the node began a graceful stop, or `None` if it is not stopping. A stopping node keeps
    /// running for a while, so that its leases can be handed over.
    pub(crate) leaving_since: Option<ClusterTime>,
    /// When the membership service, which tracks the live nodes in the model `ignite-3`, last
    /// reached this node. The service considers the node down once this is longer ago than the
    /// detection time.
    last_seen_at: ClusterTime,
    /// The end of a `leave-node` fault. Until then, the node keeps running, but the membership
    /// service of the model `ignite-3` gets no heartbeats from it.
    pub(crate) silent_until: ClusterTime,
    /// Whether an [`Event::Joined`] is queued for this node, so that no second one is needed.
    is_joining: bool,
}

/// How a node that is stopping gracefully will start again. The downtime counts from the moment at
/// which it really stops.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedRestart {
    pub downtime: Duration,
    /// The newest version of the exchange protocol that the node supports after the restart. It
    /// changes if the restart is an upgrade.
    pub exchange_version: Version,
}

/// A `fail-service` fault: the node runs, but the program for which it holds leases fails its
/// health checks until `end`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServiceFault {
    pub end: ClusterTime,
    /// For how long the fault is remembered after `end`. The driver does not renew the node's
    /// leases during the fault, so they can expire up to one lease interval later, and those
    /// expirations must not count as lapses.
    pub lease_interval: Duration,
}

/// The state that a node has only while it is up. The scenario's model chooses the variant.
#[derive(Debug)]
enum RunningNode {
    /// A node that has connections to the drivers, and gets its leases from them. This is the same
    /// code that `leasehold node` runs.
    Connected(Box<Node>),
    /// A node that watches the store, as in Ignite, and therefore knows the leases of all nodes.
    Watching(Box<Watcher>),
}

#[derive(Debug)]
struct Watcher {
    replica: Replica,
    /// Adds up the cost of the client requests that the node serves, for its load reports.
    meter: LoadMeter,
    pauses: PauseDetector,
}

impl NodeProcess {
    /// Creates the machine of a node. The node is down until [`start`](Self::start) is called.
    pub(crate) fn new(
        index: usize,
        name: NodeName,
        clock: ProcessClock,
        scenario: &Scenario,
    ) -> Self {
        Self {
            index,
            name,
            clock,
            running: None,
            previous: None,
            monotonic: MonotonicClock::new(scenario, index),
            stops: 0,
            has_failed: false,
            given_up_id: None,
            restarted_at: None,
            service_fault: None,
            timer_at: ClusterTime::ZERO,
            mailbox: Mailbox::default(),
            waits_for_store: false,
            uses_push: !scenario.rules().nodes_watch_store,
            report_interval: report_interval(scenario),
            restart: None,
            early_stop: scenario.rules().early_stop(&scenario.timings),
            exchange_version: scenario.cluster.exchange_version,
            down_since: Some(ClusterTime::ZERO),
            leaving_since: None,
            last_seen_at: ClusterTime::ZERO,
            silent_until: ClusterTime::ZERO,
            is_joining: false,
        }
    }

    /// The node's id, which changes at each start. `None` while the node is down.
    pub fn id(&self) -> Option<NodeId> {
        Some(match self.running.as_ref()? {
            RunningNode::Connected(node) => node.incarnation().id,
            RunningNode::Watching(watcher) => watcher.replica.incarnation().id,
        })
    }

    /// The part of the node that decides which leases it may serve, and the node's own reading of
    /// cluster time at the true time `now`. Returns `None` if the node is down, or has not received
    /// leases from a driver yet.
    pub fn replica(&self, now: ClusterTime) -> Option<(&Replica, ClusterTime)> {
        match self.running.as_ref()? {
            RunningNode::Connected(node) => node.replica(self.monotonic.read(now)),
            RunningNode::Watching(watcher) => Some((&watcher.replica, self.physical(now))),
        }
    }

    /// The index of the driver from which the node has its leases, and the node's estimate of that
    /// driver's clock. The checker verifies that the estimate is never behind the driver's clock.
    /// Returns `None` for a node that is down, has no leases yet, or belongs to the model
    /// `ignite-3`.
    pub(crate) fn estimate(&self, now: ClusterTime) -> Option<(usize, ClusterTime)> {
        let RunningNode::Connected(node) = self.running.as_ref()? else {
            return None;
        };
        node.last_driver()
            .zip(node.exact_time(self.monotonic.read(now)))
    }

    /// Returns the real [`Node`] and the reading of its monotonic clock, so that the caller can
    /// give it an input. Before that, this passes the node the time on its wall clock, and whether
    /// the program for which it holds leases is healthy. Returns `None` for a node that is down
    /// or belongs to the model `ignite-3`.
    pub(crate) fn connected(&mut self, now: ClusterTime) -> Option<(&mut Node, LocalTime)> {
        self.service_fault
            .take_if(|fault| now > fault.end + fault.lease_interval);
        let is_healthy = !self.is_service_down(now);
        let RunningNode::Connected(node) = self.running.as_mut()? else {
            return None;
        };
        let local = self.monotonic.read(now);
        node.on_wall_clock(local, self.clock.read(now));
        node.on_service_check(local, is_healthy);
        Some((node, local))
    }

    pub(crate) fn is_service_down(&self, now: ClusterTime) -> bool {
        self.service_fault.is_some_and(|fault| now < fault.end)
    }

    /// Asks the node for a guard for one partition, as a client request does, and returns `None` if
    /// the node refuses.
    ///
    /// The request ends at once, unless `is_long` is set: then the caller must end it later. A node
    /// that watches the store ignores `is_long`.
    pub(crate) fn request(
        &mut self,
        now: ClusterTime,
        group: GroupId,
        is_long: bool,
    ) -> Option<Guard> {
        let can_answer = self.can_answer();
        let (lease, deadline) = match self.running.as_mut().filter(|_| can_answer)? {
            RunningNode::Connected(node) => {
                let local = self.monotonic.read(now);
                let (lease, deadline) = node.begin_request(local, group)?;
                if !is_long {
                    node.end_request(local, group);
                }
                (lease, self.monotonic.time_of(deadline, now))
            }
            RunningNode::Watching(watcher) => {
                let lease = watcher
                    .replica
                    .begin_request(group, self.clock.physical(now))?;
                watcher.replica.right.end_request(group);
                let left = lease.expiration.time() - self.clock.read(now).to_cluster_time();
                (lease, now + left)
            }
        };
        Some(Guard {
            token: lease.start,
            expiration: lease.expiration,
            deadline,
        })
    }

    /// Asks the node which partitions it serves, and separately how many. The checker verifies both
    /// answers. Returns `None` for a node that can't answer requests, or that belongs to the model
    /// `ignite-3`.
    pub(crate) fn listed_groups(&self, now: ClusterTime) -> Option<(Vec<GroupId>, u64)> {
        let RunningNode::Connected(node) = self.running.as_ref().filter(|_| self.can_answer())?
        else {
            return None;
        };
        let local = self.monotonic.read(now);
        let groups = node.leases(local, None).map(|lease| lease.group).collect();
        Some((groups, node.served_count(local)))
    }

    fn watcher(&mut self) -> Option<&mut Watcher> {
        match self.running.as_mut()? {
            RunningNode::Connected(_) => None,
            RunningNode::Watching(watcher) => Some(watcher),
        }
    }

    /// The reading of the machine's wall clock at the true time `now`, as cluster time in whole
    /// milliseconds.
    pub fn physical(&self, now: ClusterTime) -> ClusterTime {
        self.clock.physical(now)
    }

    /// The node's id, if the node is up and watches the store.
    pub(crate) fn watcher_id(&self) -> Option<NodeId> {
        self.id().filter(|_| !self.uses_push)
    }

    /// Whether a `pause-node` or `freeze-node` fault keeps the node from handling events. The node
    /// still counts as up.
    pub fn is_paused(&self) -> bool {
        self.mailbox.is_paused()
    }

    /// Whether a running node would answer a request now. It does not while it is paused, or, in
    /// the model `ignite-3`, while the store has no leader.
    pub fn can_answer(&self) -> bool {
        !self.is_paused() && !self.waits_for_store
    }

    /// When the node went down or began a graceful stop, or `None` if it runs normally. The
    /// replicas of each partition have a leader, as in Raft. If that leader is on this node, the
    /// simulated election of a new one begins at this time.
    pub(crate) fn away_since(&self) -> Option<ClusterTime> {
        self.down_since.or(self.leaving_since)
    }

    /// Whether the driver is supposed to renew this node's lease of a partition, so that an
    /// expiration would be a lapse. The result is false if the node is stopping, if the program for
    /// which the node holds leases has failed its health checks, if the node's replica has moved
    /// away, or if the partition was dropped.
    pub(crate) fn expects_renewal(&self, group: GroupId, catalog: &Catalog) -> bool {
        self.leaving_since.is_none()
            && self.service_fault.is_none()
            && catalog.contains(group)
            && catalog.has_replica_on(group, &self.name)
    }

    /// The node's current leases and clock, from which `ServingState` works out which partitions
    /// are served. Returns `None` if the node can't serve at all, for example because it is down or
    /// paused.
    pub(crate) fn leases(&self, now: ClusterTime) -> Option<NodeLeases<'_>> {
        let (replica, physical) = self.replica(now).filter(|_| self.can_answer())?;
        let exact = match self.running.as_ref()? {
            RunningNode::Connected(node) => node.exact_time(self.monotonic.read(now))?,
            RunningNode::Watching(_) => self.clock.read(now).to_cluster_time(),
        };
        // A node compares expirations with `replica.time`. That is its own reading of cluster time
        // in whole milliseconds, unless the node has already seen or issued a later timestamp.
        // `exact` is the same reading with microseconds, but ignores such timestamps. Taking the
        // later of the two respects the timestamps and keeps the precision.
        let hybrid = exact.max(replica.time(physical).time());
        Some(NodeLeases {
            clock: hybrid + self.early_stop,
            id: replica.incarnation().id,
            applied: replica.applied_count(),
            last_changes: replica.last_changes(),
            batch: replica.batch(),
        })
    }

    /// Starts the node with the id `id`, and without leases. The node knows from the start which
    /// cluster it belongs to, like a real node that was given `--cluster-id`.
    pub(crate) fn start(&mut self, ctx: &Context, id: NodeId, cluster: ClusterId) -> Incarnation {
        let scenario = &ctx.scenario;
        let now = ctx.now;
        let incarnation = Incarnation {
            name: self.name.clone(),
            id,
        };
        self.running = Some(if self.uses_push {
            let config = NodeConfig {
                availability_zone: scenario.availability_zone_of(&self.name).cloned(),
                cluster: Some(ClusterIdentity {
                    id: cluster,
                    generation: 0,
                }),
                ..scenario.node_config(self.index, self.exchange_version)
            };
            let local = self.monotonic.read(now);
            let node = Node::new(local, incarnation.clone(), config, id.halves().1);
            RunningNode::Connected(Box::new(node))
        } else {
            RunningNode::Watching(Box::new(Watcher {
                replica: Replica::new(incarnation.clone(), scenario.timings.max_skew),
                meter: LoadMeter::new(incarnation.clone(), scenario.load.sample_every),
                pauses: PauseDetector::default(),
            }))
        });
        self.down_since = None;
        self.leaving_since = None;
        self.last_seen_at = now;
        self.has_failed = false;
        incarnation
    }

    /// Stops the node, which loses all events that it has not handled yet. If this completes a
    /// graceful restart, the next start is scheduled too.
    pub(crate) fn stop(&mut self, ctx: &mut Context, id: NodeId) {
        if let Some(RunningNode::Connected(node)) = self.running.take() {
            self.previous = Some(node);
        }
        self.timer_at = ClusterTime::ZERO;
        self.monotonic.resume(ctx.now);
        self.mailbox = Mailbox::default();
        self.down_since = Some(ctx.now);
        self.is_joining = false;
        ctx.emit(ClusterEvent::NodeDown(self.name.clone()));
        let detection = ctx.scenario.failures.detection;
        let left = Event::Left {
            index: self.index,
            id,
        };
        ctx.schedule(ctx.now + detection, left);
        if let Some(restart) = self.restart.take() {
            self.exchange_version = restart.exchange_version;
            ctx.schedule(ctx.now + restart.downtime, Event::NodeUp(self.index));
        }
    }

    /// Schedules the moment at which the membership service adds the node to the topology, its list
    /// of live nodes. Joining takes a time that the scenario sets.
    pub(crate) fn join(&mut self, ctx: &mut Context, id: NodeId) {
        self.is_joining = true;
        let delay = ctx.scenario.failures.join;
        let joined = Event::Joined {
            index: self.index,
            id,
        };
        ctx.schedule(ctx.now + delay, joined);
    }

    /// Completes a [`join`](Self::join) when its delay is over. Returns true if the node's
    /// heartbeats still reach the membership service, so that the caller should add the node to the
    /// topology.
    pub(crate) fn on_joined(&mut self, now: ClusterTime, network: &Network) -> bool {
        self.is_joining = false;
        self.is_reachable(now, network)
    }

    /// Runs the membership service's periodic check of a running node. `is_member` says whether the
    /// service lists the node as live. A node that is reachable but not listed begins to join
    /// again.
    ///
    /// Returns true if a listed node has been unreachable for the detection time, so that the
    /// caller must remove it from the list.
    pub(crate) fn check_membership(
        &mut self,
        ctx: &mut Context,
        network: &Network,
        id: NodeId,
        is_member: bool,
    ) -> bool {
        if self.is_reachable(ctx.now, network) {
            self.last_seen_at = ctx.now;
            // The node was removed from the topology while it was unreachable, and is reachable
            // again. It has not restarted, so nothing else would let it join. See the test
            // `node_that_leaves_the_topology_loses_its_leases_only_when_they_expire`.
            if !is_member && !self.is_joining {
                self.join(ctx, id);
            }
            return false;
        }
        let detection = ctx.scenario.failures.detection;
        is_member && ctx.now - self.last_seen_at >= detection
    }

    /// Whether the node's heartbeats reach the membership service. That service is simulated as a
    /// part of the store, so a cut link to the store stops them too.
    fn is_reachable(&self, now: ClusterTime, network: &Network) -> bool {
        self.running.is_some()
            && !self.is_paused()
            && now >= self.silent_until
            && !network.is_cut(Process::Node(self.index), Process::Store)
    }

    /// Builds the periodic report in which a node of the model `ignite-3` tells the drivers its
    /// state. Returns `None` if the node is down or paused. The result is always `None` in the
    /// model `leasehold`, whose nodes send their reports themselves.
    pub(crate) fn report(&mut self, now: ClusterTime) -> Option<NodeReport> {
        if self.is_paused() {
            return None;
        }
        self.detect_pause(now);
        let physical = self.physical(now);
        self.watcher().map(|watcher| NodeReport {
            pause: watcher.pauses.recent(exact_local_time(now).floor_millis()),
            ..watcher.replica.report(physical)
        })
    }

    /// Lets a node of the model `ignite-3` find out whether it has been paused. If the previous
    /// call was more than `report_interval` ago, the node takes the time in between for a pause,
    /// and mentions it in its reports to the drivers.
    pub(crate) fn detect_pause(&mut self, now: ClusterTime) {
        let max_gap = Some(self.report_interval);
        if let Some(watcher) = self.watcher() {
            watcher
                .pauses
                .on_run(exact_local_time(now).floor_millis(), max_gap);
        }
    }

    /// For a node of the model `ignite-3`, returns the part that decides which leases it serves,
    /// and the reading of its wall clock. Returns `None` for a node that is down or belongs to the
    /// model `leasehold`.
    pub(crate) fn watching(&mut self, now: ClusterTime) -> Option<(&mut Replica, ClusterTime)> {
        let physical = self.physical(now);
        Some((&mut self.watcher()?.replica, physical))
    }

    /// Applies a batch that the node has received from its watch of the store. Observers get an
    /// event only if the batch is newer than the one that the node had.
    pub(crate) fn on_batch(&mut self, ctx: &mut Context, update: Arc<LeaseUpdate>) {
        let Some(watcher) = self.watcher() else {
            return;
        };
        let is_newer = watcher.replica.is_newer(&update);
        let changes = watcher.replica.apply(&update);
        if is_newer {
            self.report_applied(ctx, update, &changes);
        }
    }

    /// Tells the observers that the node has applied a new batch, and which leases that has
    /// changed.
    pub(crate) fn report_applied(
        &self,
        ctx: &mut Context,
        update: Arc<LeaseUpdate>,
        changes: &LeaseChanges,
    ) {
        let Some(id) = self.id() else { return };
        ctx.trace.add_word(changes.count() as u64);
        let event = ClusterEvent::LeasesApplied(self.index, id, update, changes.clone());
        ctx.emit(event);
    }

    /// Serves a request of the simulated clients, and adds its cost to the node's load. Returns
    /// false if the node has no valid lease for the partition, or is down or paused.
    pub(crate) fn serve_request(&mut self, now: ClusterTime, request: &Request) -> bool {
        let physical = self.physical(now) + self.early_stop;
        let can_answer = self.can_answer();
        match self.running.as_mut().filter(|_| can_answer) {
            Some(RunningNode::Connected(node)) => node.serve(self.monotonic.read(now), request),
            Some(RunningNode::Watching(watcher))
                if watcher.replica.serves(request.group, physical) =>
            {
                watcher
                    .meter
                    .record(request.group, request.cost, || &request.key);
                true
            }
            _ => false,
        }
    }

    /// Ends a *window*, one of the periods over which load is measured, and returns the node's key
    /// statistics for that window. Returns `None` if the node is down or paused. The result is
    /// always `None` in the model `leasehold`, whose nodes end their windows themselves.
    pub(crate) fn close_window(&mut self, window: u64) -> Option<KeySnapshot> {
        let is_paused = self.is_paused();
        self.watcher()
            .filter(|_| !is_paused)
            .map(|watcher| watcher.meter.close_window(window))
    }
}

pub(crate) fn node_index(nodes: &[NodeProcess], name: &str) -> Option<usize> {
    // Most nodes are called `node1`, `node2` and so on, in that order. Try the index that the name
    // suggests first, and search all nodes only if that fails.
    let number = name
        .strip_prefix("node")
        .and_then(|number| number.parse::<usize>().ok());
    let mut indexes = number
        .map(|number| number.saturating_sub(1))
        .into_iter()
        .chain(0..nodes.len());
    indexes.find(|index| nodes.get(*index).is_some_and(|node| *node.name == *name))
}
