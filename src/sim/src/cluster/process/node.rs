//! A node of the cluster: its replica, its clock, and its state as a member.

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
use crate::cluster::event::{ClusterEvent, Event, WatchedBatch};
use crate::cluster::network::Network;
use crate::cluster::process::{Mailbox, MonotonicClock, ProcessClock, exact_local_time};
use crate::cluster::serving::{Guard, NodeLeases};

/// Time between two reports of a node that watches the store.
pub(crate) fn report_interval(scenario: &Scenario) -> Duration {
    scenario.timings.scaled(Duration::from_secs(1))
}

/// A node, up or down.
#[derive(Debug)]
pub struct NodeProcess {
    /// Its index among the nodes, from 0.
    pub index: usize,
    /// Name of the node. It stays the same over restarts.
    pub name: NodeName,
    /// The clock of the node's machine.
    pub clock: ProcessClock,
    pub(crate) monotonic: MonotonicClock,
    /// Number of crashes and pauses that were injected.
    pub(crate) stops: u64,
    /// Whether the process has ended itself and is about to start again.
    pub(crate) has_failed: bool,
    /// The id that the node has given up, until its process continues with the next one.
    pub(crate) given_up_id: Option<NodeId>,
    /// When its process has last started again.
    pub(crate) restarted_at: Option<ClusterTime>,
    pub(crate) service_fault: Option<ServiceFault>,
    running: Option<RunningNode>,
    /// The process that has stopped last. `zombie-node` lets it continue.
    pub(crate) previous: Option<Box<Node>>,
    /// Time at which the node's timer is due.
    pub(crate) timer_at: ClusterTime,
    pub(crate) mailbox: Mailbox,
    /// Whether requests wait, because the store has no leader. Ignite needs its safe time to look
    /// up a schema.
    pub(crate) waits_for_store: bool,
    /// Whether drivers send the node its leases. Otherwise it watches the store.
    uses_push: bool,
    /// Time before the expiration of a lease from which requests wait for its renewal.
    early_stop: Duration,
    report_interval: Duration,
    pub(crate) restart: Option<PlannedRestart>,
    /// Newest exchange version of the node's release.
    pub(crate) exchange_version: Version,
    down_since: Option<ClusterTime>,
    /// Time at which the node announced that it is about to stop.
    pub(crate) leaving_since: Option<ClusterTime>,
    /// Last time at which the membership service could reach the node.
    last_seen_at: ClusterTime,
    /// The membership service gets no heartbeats until this time.
    pub(crate) silent_until: ClusterTime,
    /// Whether a [`Event::Joined`] is scheduled.
    is_joining: bool,
}

/// The start that follows an announced stop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedRestart {
    pub downtime: Duration,
    /// The release with which the node starts.
    pub exchange_version: Version,
}

/// A period in which a node's service fails its health checks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServiceFault {
    pub end: ClusterTime,
    /// For this time after the end, leases can still end because of the fault.
    pub lease_interval: Duration,
}

/// State of a node that is up.
#[derive(Debug)]
enum RunningNode {
    /// It gets its leases from the drivers. This is the code of `leasehold node`.
    Connected(Box<Node>),
    /// It watches the store, as a node of Ignite does, and so knows all leases.
    Watching(Box<Watcher>),
}

#[derive(Debug)]
struct Watcher {
    replica: Replica,
    /// Counts the cost of client requests.
    meter: LoadMeter,
    pauses: PauseDetector,
}

impl NodeProcess {
    /// A node that is down.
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
            uses_push: !scenario.world_rules().nodes_watch_store,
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

    /// Id of the current incarnation, if the node is up.
    pub fn id(&self) -> Option<NodeId> {
        Some(match self.running.as_ref()? {
            RunningNode::Connected(node) => node.incarnation().id,
            RunningNode::Watching(watcher) => watcher.replica.incarnation().id,
        })
    }

    /// The replica, which decides what the node serves, and the time by which it decides.
    /// `None` if the node is down, or has not got leases from a driver yet.
    pub fn replica(&self, now: ClusterTime) -> Option<(&Replica, ClusterTime)> {
        match self.running.as_ref()? {
            RunningNode::Connected(node) => node.replica(self.monotonic.read(now)),
            RunningNode::Watching(watcher) => Some((&watcher.replica, self.physical(now))),
        }
    }

    /// The index of the driver that has sent the node's leases, and the node's estimate of its
    /// clock.
    pub(crate) fn estimate(&self, now: ClusterTime) -> Option<(usize, ClusterTime)> {
        let RunningNode::Connected(node) = self.running.as_ref()? else {
            return None;
        };
        node.last_driver()
            .zip(node.exact_time(self.monotonic.read(now)))
    }

    /// The node and its local time, if it is up and has connections to the drivers. It has read its
    /// wall clock, and checked its service.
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

    /// Begins a request to a group, and ends it at once unless `is_long`. `None` if the node gives
    /// no guard.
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

    /// The groups that the node lists as served, and the number that it reports. `None` unless it
    /// has connections and can answer.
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

    /// Time that the clock of the node's machine shows, as cluster time in whole milliseconds.
    pub fn physical(&self, now: ClusterTime) -> ClusterTime {
        self.clock.physical(now)
    }

    /// Whether drivers send the node its leases. Otherwise it watches the store.
    pub(crate) fn uses_push(&self) -> bool {
        self.uses_push
    }

    /// Whether the process is paused.
    pub fn is_paused(&self) -> bool {
        self.mailbox.is_paused()
    }

    /// Whether requests get an answer: the node is not paused, and does not wait for the store.
    pub fn can_answer(&self) -> bool {
        !self.is_paused() && !self.waits_for_store
    }

    /// Since when the node leads no groups, because it is down or about to stop.
    pub(crate) fn away_since(&self) -> Option<ClusterTime> {
        self.down_since.or(self.leaving_since)
    }

    /// Whether the node's lease of a group should be renewed. It ends as planned if the node is
    /// about to stop, its service is down, its replica has moved, or the group was dropped.
    pub(crate) fn expects_renewal(&self, group: GroupId, catalog: &Catalog) -> bool {
        self.leaving_since.is_none()
            && self.service_fault.is_none()
            && catalog.contains(group)
            && catalog.has_replica_on(group, &self.name)
    }

    /// The leases from which the node decides what it serves. `None` if it can't serve.
    pub(crate) fn leases(&self, now: ClusterTime) -> Option<NodeLeases<'_>> {
        let (replica, physical) = self.replica(now).filter(|_| self.can_answer())?;
        let exact = match self.running.as_ref()? {
            RunningNode::Connected(node) => node.exact_time(self.monotonic.read(now))?,
            RunningNode::Watching(_) => self.clock.read(now).to_cluster_time(),
        };
        let hybrid = exact.max(replica.time(physical).time());
        Some(NodeLeases {
            clock: hybrid + self.early_stop,
            id: replica.incarnation().id,
            applied: replica.applied_count(),
            last_changes: replica.last_changes(),
            batch: replica.batch(),
        })
    }

    /// Starts the node under an id, as with `--cluster-id`.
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
            RunningNode::Connected(Box::new(Node::new(
                self.monotonic.read(now),
                incarnation.clone(),
                config,
                id.halves().1,
            )))
        } else {
            let replica = Replica::new(incarnation.clone(), scenario.timings.max_skew);
            let meter = LoadMeter::new(incarnation.clone(), scenario.load.sample_every);
            RunningNode::Watching(Box::new(Watcher {
                replica,
                meter,
                pauses: PauseDetector::default(),
            }))
        });
        self.down_since = None;
        self.leaving_since = None;
        self.last_seen_at = now;
        self.has_failed = false;
        incarnation
    }

    /// Stops the node. Events that it has not handled are lost.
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
        if let Some(PlannedRestart {
            downtime,
            exchange_version,
        }) = self.restart.take()
        {
            self.exchange_version = exchange_version;
            ctx.schedule(ctx.now + downtime, Event::NodeUp(self.index));
        }
    }

    /// Schedules when the node joins the topology.
    pub(crate) fn join(&mut self, ctx: &mut Context, id: NodeId) {
        self.is_joining = true;
        let delay = ctx.scenario.failures.join;
        let joined = Event::Joined {
            index: self.index,
            id,
        };
        ctx.schedule(ctx.now + delay, joined);
    }

    /// The scheduled time to join the topology has come. Returns whether the node is reachable.
    pub(crate) fn on_joined(&mut self, now: ClusterTime, network: &Network) -> bool {
        self.is_joining = false;
        self.is_reachable(now, network)
    }

    /// Checks whether a node that is up can be reached, and lets it join the topology if it is no
    /// member. Returns whether a member has been unreachable for too long.
    pub(crate) fn check_membership(
        &mut self,
        ctx: &mut Context,
        network: &Network,
        id: NodeId,
        is_member: bool,
    ) -> bool {
        if self.is_reachable(ctx.now, network) {
            self.last_seen_at = ctx.now;
            if !is_member && !self.is_joining {
                self.join(ctx, id);
            }
            return false;
        }
        let detection = ctx.scenario.failures.detection;
        is_member && ctx.now - self.last_seen_at >= detection
    }

    /// Whether the membership service, which runs with the store, gets heartbeats of the node.
    fn is_reachable(&self, now: ClusterTime, network: &Network) -> bool {
        self.running.is_some()
            && !self.is_paused()
            && now >= self.silent_until
            && !network.is_cut(Process::Node(self.index), Process::Store)
    }

    /// The report of a node that watches the store, unless it is down or paused.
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

    /// Records that a node which watches the store runs.
    pub(crate) fn detect_pause(&mut self, now: ClusterTime) {
        let max_gap = Some(self.report_interval);
        if let Some(watcher) = self.watcher() {
            watcher
                .pauses
                .on_run(exact_local_time(now).floor_millis(), max_gap);
        }
    }

    /// The replica of a node that watches the store, and the time on the node's machine.
    pub(crate) fn watching(&mut self, now: ClusterTime) -> Option<(&mut Replica, ClusterTime)> {
        let physical = self.physical(now);
        Some((&mut self.watcher()?.replica, physical))
    }

    /// Gives a node a batch from the watch.
    pub(crate) fn on_batch(&mut self, ctx: &mut Context, batch: &WatchedBatch) {
        let Some(watcher) = self.watcher() else {
            return;
        };
        let is_newer = watcher.replica.is_newer(&batch.update);
        let changes = watcher.replica.apply(&batch.update);
        if is_newer {
            self.report_applied(ctx, batch.update.clone(), &changes);
        }
    }

    /// Tells observers that the node has applied leases.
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

    /// Serves a client's request. Returns false if the node holds no lease of the group, or is down
    /// or paused.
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

    /// Key statistics of a load window that has ended, if the node watches the store and runs.
    pub(crate) fn close_window(&mut self, window: u64) -> Option<KeySnapshot> {
        let is_paused = self.is_paused();
        self.watcher()
            .filter(|_| !is_paused)
            .map(|watcher| watcher.meter.close_window(window))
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
