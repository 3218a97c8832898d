//! [`Node`] is a whole node process, without I/O. This file has its state, its timers and its end.
//! Each submodule adds the methods for one job.
//!
//! A node connects to all drivers and **follows** the one that has sent the newest leases: it
//! serves under these leases, and judges their expiration by that driver's [clock](crate::clock).
//! An **incarnation** is one life of a node with one id. If it can't continue, another one starts
//! without leases.
//!
//! The **owner** is the code that runs the node: `leasehold node` connects it by sockets, the
//! simulator by its network. The owner calls the `on_` methods and [`tick`](Node::tick). After each
//! call it opens the connections of [`poll_connect`](Node::poll_connect), sends the bytes of
//! [`poll_transmit`](Node::poll_transmit), closes the connections that have a
//! [`close_reason`](Node::close_reason), and takes the [outputs](Node::take_outputs).
//!
//! The argument `now` must come from a monotonic clock that also advances while the process is
//! stopped. Before other calls, the owner passes the time of the machine to
//! [`on_wall_clock`](Node::on_wall_clock), so that the node notices if the whole machine was
//! frozen.

mod batches;
mod connections;
mod offers;
mod requests;
mod time;

use std::sync::Arc;

use leasehold_exchange::config::BatchingConfig;
use leasehold_exchange::node_connection::{NodeConnection, NodeEvent};
use leasehold_exchange::packet::VersionRange;
use leasehold_format::model::diff::{LeaseChanges, LeaseUpdate};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::identity::{ClusterId, ClusterIdentity};
use leasehold_format::model::ids::{AvailabilityZone, GroupId, Incarnation};
use leasehold_format::model::lease::{LeaseGranted, LeaseGrantedResponse, Ready, StopProlongation};
use leasehold_format::model::time::LocalTime;
use leasehold_sketch::statistics::KeySnapshot;
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;

use crate::clock::WallClockSteps;
use crate::held_leases::HeldLeases;
use crate::links::Links;
use crate::load_meter::LoadMeter;
use crate::pause::PauseDetector;
use crate::service::{Service, ServiceConfig};

/// Why the process of a node must end. Unlike after other failures, starting again with a new id
/// would not help.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NodeEnd {
    /// The node was removed from the cluster while it was running. This is a normal end, not an
    /// error.
    Removed,
    /// The driver with this index has refused the node for good, and has given this reason. Either
    /// a newer process has the node's name, or the node is not a member of the cluster.
    Refused(usize, String),
    /// The node's drivers belong to these two different clusters, and its settings don't say which
    /// cluster to follow.
    TwoClusters(ClusterId, ClusterId),
}

/// The settings of a node. If the node has to start again with a new id, it gets the same ones,
/// except that `cluster` and `highest_table` then have what it has learned.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The name of the node's machine. A driver compares it with the name of the driver's machine,
    /// and chooses the compression depending on whether the two are the same.
    pub host: String,
    /// The availability zone of the node, if it has one. The driver spreads the replicas of each
    /// partition over as many zones as possible.
    pub availability_zone: Option<AvailabilityZone>,
    /// The versions of the exchange protocol that the node offers in its handshake. The driver
    /// chooses one of them.
    pub versions: VersionRange,
    /// How the node collects its messages into packets, and compresses them.
    pub batching: BatchingConfig,
    /// Settings about the program that answers requests under the node's leases, such as its
    /// address.
    pub service: ServiceConfig,
    /// How sparsely keys are sampled for the key statistics. The key of a request is sampled with
    /// the probability `cost / sample_every`, where `cost` is the amount of work that the caller
    /// states for the request.
    pub sample_every: u64,
    /// The number of drivers to which the node connects. The methods of [`Node`] identify a driver
    /// by an index below this number.
    pub drivers: usize,
    /// The only cluster whose drivers the node accepts. With `None`, it joins the cluster of the
    /// first driver that answers.
    pub cluster: Option<ClusterIdentity>,
    /// The highest id of a table of which the node's process has had a lease.
    pub highest_table: Option<i32>,
}

/// An event in a node, which the program that runs it can log or check. Only
/// [`Preparing`](Self::Preparing) needs a reaction, because the node sends its messages to the
/// drivers itself.
#[derive(Debug)]
pub enum NodeOutput {
    /// The next batch that the node applies comes from another driver or another term than its last
    /// one. The node keeps only the leases that it is serving at this moment.
    TermChanged,
    /// The node has applied a newer batch. The first field is that batch as the driver has sent it.
    /// The second has the differences from the node's previous batch, without the stale leases,
    /// which the node refuses to serve.
    Applied(Arc<LeaseUpdate>, LeaseChanges),
    /// A driver has offered the node this lease. The answer, if there is one, follows as
    /// [`Answered`](Self::Answered).
    Offered(LeaseGranted),
    /// The node is about to get the leases of these groups. Its service must get ready for them,
    /// and then call [`Node::on_ready`]. This only happens with
    /// [`Readiness::Confirmed`](crate::service::Readiness::Confirmed).
    Preparing(Vec<GroupId>),
    /// The node has accepted an offer, or has declined it. A node that declines names a better
    /// holder: the node that is the raft leader of the group's replicas.
    Answered(LeaseGrantedResponse),
    /// The node has reported to the driver that it is ready to succeed the holders of these leases
    /// in a handover.
    Ready(Ready),
    /// The node has promised never to serve again under a lease that expires at or before this
    /// time.
    Done(HybridTimestamp),
    /// The node has asked the driver to stop prolonging one of its leases, because it gives the
    /// lease up or must not serve it.
    Stop(StopProlongation),
    /// One of the periods in which the node measures its load has ended. These are the costs and
    /// the key statistics of its requests in that period.
    Window(Box<KeySnapshot>),
}

/// A node as a state machine without I/O, from its start until it ends or fails. A node that starts
/// again is a new `Node` with a new id, and has none of the old leases.
#[derive(Debug)]
pub struct Node {
    incarnation: Incarnation,
    config: NodeConfig,
    started_at: LocalTime,
    random: ChaCha8Rng,
    links: Links,
    /// The cluster that the node follows, with the latest generation that it has seen.
    cluster: Option<ClusterIdentity>,
    end: Option<NodeEnd>,
    /// Whether a driver has ever sent this node a lease, which shows that it was a member of the
    /// cluster.
    has_had_leases: bool,
    /// The node's leases, and the clock on which they expire. `None` until a driver has sent both
    /// a batch and its time.
    held: Option<HeldLeases>,
    load_meter: LoadMeter,
    service: Service,
    /// The number of the period of cluster time whose load `load_meter` is measuring. `None` until
    /// the node knows cluster time.
    window: Option<u64>,
    is_leaving: bool,
    pauses: PauseDetector,
    wall_clock_steps: WallClockSteps,
    /// Why this incarnation can't continue. Once it is set, the node serves nothing.
    failure: Option<String>,
    outputs: Vec<NodeOutput>,
    /// A buffer for the events of one call of `on_received`. It is empty between calls, and is
    /// only kept so that receiving a heartbeat needs no allocation.
    received: Vec<NodeEvent>,
}

impl Node {
    /// Creates a node that has just started, and has no connections or leases yet. `seed` is only
    /// used for the random delays of
    /// [`Readiness::Simulated`](crate::service::Readiness::Simulated).
    pub fn new(now: LocalTime, incarnation: Incarnation, config: NodeConfig, seed: u64) -> Self {
        Self {
            service: Service::new(&config.service),
            load_meter: LoadMeter::new(incarnation.clone(), config.sample_every),
            links: Links::new(now, config.drivers),
            cluster: config.cluster,
            end: None,
            has_had_leases: false,
            incarnation,
            config,
            started_at: now,
            random: ChaCha8Rng::seed_from_u64(seed),
            held: None,
            window: None,
            is_leaving: false,
            pauses: PauseDetector::default(),
            wall_clock_steps: WallClockSteps::default(),
            failure: None,
            outputs: Vec::new(),
            received: Vec::new(),
        }
    }

    /// The node's name, and the id that it has until it restarts. Only leases with this id are its
    /// own.
    #[inline]
    pub fn incarnation(&self) -> &Incarnation {
        &self.incarnation
    }

    /// Removes and returns the node's events since the last call, oldest first.
    #[inline]
    pub fn take_outputs(&mut self) -> Vec<NodeOutput> {
        std::mem::take(&mut self.outputs)
    }

    /// Whether [`take_outputs`](Self::take_outputs) would return any events.
    #[inline]
    pub fn has_outputs(&self) -> bool {
        !self.outputs.is_empty()
    }

    /// Why this `Node` can't continue, or `None` while it can. After a failure it serves nothing.
    /// The caller then replaces it by a `Node` with a new id, unless [`end`](Self::end) says that
    /// the process must end.
    #[inline]
    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// Why the process must end, or `None` while it may continue. Once this is set, the node serves
    /// nothing.
    pub fn end(&self) -> Option<&NodeEnd> {
        self.end.as_ref()
    }

    /// The cluster that the node belongs to, or `None` if it has none yet. If the node starts again
    /// after a [`failure`](Self::failure), pass this on in [`NodeConfig::cluster`], so that it
    /// can't join another cluster or an earlier generation.
    pub fn cluster(&self) -> Option<ClusterIdentity> {
        self.cluster
    }

    /// The highest id of a table of which the node's process has had a lease. If the node starts
    /// again, pass this on in [`NodeConfig::highest_table`].
    pub fn highest_table(&self) -> Option<i32> {
        self.config.highest_table
    }

    /// Does the work that is due at `now`, such as time-outs of connections, delayed answers to
    /// offers and the expiration of leases. Call it at the latest when
    /// [`next_tick_at`](Self::next_tick_at) is reached, or the
    /// [`next_transmit_at`](Self::next_transmit_at) of any driver.
    pub fn tick(&mut self, now: LocalTime) {
        self.detect_pause(now);
        self.links
            .connections()
            .for_each(|connection| connection.check_timeouts(now));
        while let Some(inputs) = self.held.as_mut().and_then(|held| held.next_due(now)) {
            self.step_replica(now, inputs);
        }
        while let Some(group) = self.service.take_ended_request(now)
            && let Some(held) = &mut self.held
        {
            held.replica.right.end_request(group);
        }
        self.finish_expired(now);
        self.close_window(now);
    }

    /// The next time at which [`tick`](Self::tick) or [`poll_connect`](Self::poll_connect) has
    /// something to do, or `None` if nothing is scheduled. Any other call on the node can change
    /// this time. It leaves out the time-outs of connections, which are in
    /// [`next_transmit_at`](Self::next_transmit_at).
    pub fn next_tick_at(&self) -> Option<LocalTime> {
        let timer = self
            .held
            .as_ref()
            .and_then(|held| held.timers.iter().next());
        let expiration = self.held.as_ref().and_then(|held| {
            let time = held.replica.next_expiration()?.reached_at();
            held.clock.local_time(time)
        });
        self.links
            .reconnect_times()
            .chain(timer.map(|((at, _), _)| *at))
            .chain(expiration)
            .chain(self.service.next_request_end())
            .min()
    }

    /// Tells the drivers that the node is about to end, so that they give it no new leases and move
    /// its leases to other nodes. The node keeps serving them until they expire. Its process may
    /// end once [`has_left`](Self::has_left) is true.
    pub fn leave(&mut self, now: LocalTime) {
        if !std::mem::replace(&mut self.is_leaving, true) {
            self.links.connections().for_each(NodeConnection::leave);
        }
        if let Some(held) = &mut self.held
            && let Some(time) = held.time(now)
        {
            held.replica.leave(time, held.welcome.lease_interval);
        }
    }

    /// Whether the process may end without interrupting any group: the node is
    /// [leaving](Self::leave), all its leases have expired, and no request is running.
    #[inline]
    pub fn has_left(&self, now: LocalTime) -> bool {
        self.is_leaving
            && self
                .replica(now)
                .is_none_or(|(replica, time)| replica.has_left(time))
    }

    /// Whether [`leave`](Self::leave) or [`close`](Self::close) was called. A leaving node may
    /// still be serving.
    pub fn is_leaving(&self) -> bool {
        self.is_leaving
    }

    /// Stops serving, and closes all connections after their queued packets are sent. The drivers
    /// get the reason.
    pub fn close(&mut self, reason: &str) {
        self.is_leaving = true;
        self.failure = Some(reason.to_owned());
        self.links
            .connections()
            .for_each(|connection| connection.finish(reason));
    }
}
