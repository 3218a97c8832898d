//! [`Node`] is a whole node process, without I/O. It handles the connections to the drivers, and
//! passes their offers, leases and times to the parts that accept a lease and serve under it.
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

use std::sync::Arc;
use std::time::Duration;

use leasehold_exchange::config::BatchingConfig;
use leasehold_exchange::connection::CloseReason;
use leasehold_exchange::message::{Dismissal, Heartbeat, HeartbeatStatus, Hello};
use leasehold_exchange::node_connection::{NodeConnection, NodeEvent};
use leasehold_exchange::packet::{Version, VersionRange};
use leasehold_format::model::diff::{LeaseChanges, LeaseUpdate};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::identity::{ClusterId, ClusterIdentity};
use leasehold_format::model::ids::{AvailabilityZone, GroupId, GroupKind, Incarnation, NodeName};
use leasehold_format::model::lease::{
    Lease, LeaseGranted, LeaseGrantedResponse, Ready, Request, StopProlongation, window_at,
};
use leasehold_format::model::row::Row;
use leasehold_format::model::time::{
    ClusterTime, DurationExt, LocalTime, MICROSECOND, SHORT_LEASE, SignedDuration, WallTime, scaled,
};
use leasehold_injected_bugs::inject;
use leasehold_sketch::statistics::KeySnapshot;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use crate::clock::{ClusterClock, WallClockSteps};
use crate::held_leases::{DriverTerm, DriverView, HeldLeases};
use crate::load_meter::LoadMeter;
use crate::pause::PauseDetector;
use crate::replica::{DelayedInputs, Input, Output, Replica};
use crate::service::{Readiness, Service, ServiceConfig};

/// How long the node waits before it connects again to a driver whose connection has closed or
/// failed. The delay shrinks in proportion if the leases are shorter than [`SHORT_LEASE`].
const RECONNECT_DELAY: Duration = Duration::from_millis(250);

/// A handshake's time-out is computed from the heartbeat interval that a driver has last sent to
/// the node. The setting could have changed since then, so the node does not trust an extreme
/// value, and uses at least this interval.
const MIN_HANDSHAKE_HEARTBEAT: Duration = Duration::from_millis(50);
/// The upper limit of the heartbeat interval from which the time-out of a handshake is computed.
const MAX_HANDSHAKE_HEARTBEAT: Duration = Duration::from_secs(1);

/// The heartbeat interval that a node assumes until a driver has sent the real one. It
/// determines the time-out of the first handshake.
const FIRST_HEARTBEAT: Duration = Duration::from_millis(250);

/// The shortest pause of its process that a node reports to the drivers. The limit shrinks in
/// proportion if the leases are shorter than [`SHORT_LEASE`].
const MIN_PAUSE: Duration = Duration::from_secs(1);

/// If a node that was given no cluster id meets drivers of two clusters within this time after its
/// start, it ends, because it is mere chance which of them has answered first. Later it stays with
/// its cluster, and only refuses the other driver.
const FIRST_CONTACT_TIME: Duration = Duration::from_secs(2);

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
    /// and then call [`Node::on_ready`]. This only happens with [`Readiness::Confirmed`].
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
    /// The connection to each driver, by the driver's index.
    links: Vec<Link>,
    /// The heartbeat interval from the last handshake with any driver, which sets the time-out of
    /// the next handshake. `None` until one has succeeded.
    heartbeat: Option<Duration>,
    /// The heartbeat interval that sets the time-out of a handshake while no driver has named the
    /// real one. It doubles after each time-out, because the network may be very slow.
    assumed_heartbeat: Duration,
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

/// The state of the node's connection to one driver.
#[derive(Debug)]
enum Link {
    /// There is no connection, and the node tries to open one at this time.
    Closed(LocalTime),
    Connecting,
    Open(Box<OpenLink>),
}

#[derive(Debug)]
struct OpenLink {
    connection: NodeConnection,
    /// The driver's settings and the estimate of its clock. `None` until the handshake has
    /// succeeded.
    driver: Option<DriverView>,
    pending: Option<PendingLeases>,
}

/// A batch that the node has received, but can't apply until the driver that sent it has also sent
/// its time. Without that time, the node can't tell when the leases expire.
#[derive(Debug)]
struct PendingLeases {
    update: LeaseUpdate,
    term: u64,
}

/// Whether it is safe for a node to take a driver's batch, and to judge by that driver's clock from
/// then on when its leases expire.
#[derive(Clone, Copy, Debug)]
enum ClockVerdict {
    Usable,
    /// The node has no time from this driver yet, or none since its own wall clock has jumped. It
    /// must wait for the driver's next heartbeat.
    Unknown,
    /// The driver's clock is behind the cluster time that the node has used so far, by more than
    /// the maximum skew. On that clock, the node's leases would last too long.
    Behind {
        by: Duration,
    },
}

impl Node {
    /// Creates a node that has just started, and has no connections or leases yet. `seed` is only
    /// used for the random delays of [`Readiness::Simulated`].
    pub fn new(now: LocalTime, incarnation: Incarnation, config: NodeConfig, seed: u64) -> Self {
        Self {
            service: Service::new(&config.service),
            load_meter: LoadMeter::new(incarnation.clone(), config.sample_every),
            links: (0..config.drivers).map(|_| Link::Closed(now)).collect(),
            heartbeat: None,
            assumed_heartbeat: FIRST_HEARTBEAT,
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

    /// How long this node has been running. A driver uses it to decide which of two processes with
    /// the same name has started later.
    ///
    /// The monotonic clock misses the time for which the machine was frozen, so the age in cluster
    /// time counts if that is larger.
    fn age(&self, now: LocalTime) -> Duration {
        let in_cluster_time = self
            .held
            .as_ref()
            .and_then(|held| Some(held.serving_time(now)? - held.start_time));
        (now - self.started_at).max(in_cluster_time.unwrap_or(Duration::ZERO))
    }

    // The following methods open and close the connections to the drivers, and exchange bytes on
    // them.

    /// Checks the cluster that a driver has named in its handshake. Returns false and closes the
    /// connection if that is another cluster than the node's, or an earlier generation of it.
    /// Otherwise the node adopts the driver's cluster and generation.
    fn admit(&mut self, now: LocalTime, driver: usize, offered: ClusterIdentity) -> bool {
        let own = self.cluster.unwrap_or(offered);
        if let Err(reason) = own.check_driver(offered) {
            // The node has just started with drivers of two clusters, and its configuration does
            // not say which one is right. It ends, rather than join the one that happened to answer
            // first. See the test `node_that_starts_with_drivers_of_two_clusters_ends`.
            if own.id != offered.id
                && self.config.cluster.is_none()
                && now < self.started_at + FIRST_CONTACT_TIME
            {
                self.set_end(NodeEnd::TwoClusters(own.id, offered.id));
            }
            if let Some(link) = open_link(&mut self.links, driver) {
                link.connection.refuse(reason.to_string());
            }
            return false;
        }
        self.cluster = Some(offered);
        // An operator has begun a new generation, for example by restoring a backup. The node must
        // not take leases from the drivers that still run on the old store, so it disconnects from
        // them. See the test
        // `driver_refuses_all_nodes_only_while_one_of_a_later_generation_connects`.
        if offered.generation > own.generation {
            for other in (0..self.links.len()).filter(|other| *other != driver) {
                if let Some(link) = open_link(&mut self.links, other)
                    && let Some(DriverView { welcome, .. }) = link.driver
                    && let Err(reason) = offered.check_driver(welcome.cluster)
                {
                    link.connection.refuse(reason.to_string());
                }
            }
        }
        true
    }

    /// Handles a driver's notice that this process must end, because a newer process has its name
    /// or because the node is not a member of the cluster.
    fn on_dismissed(
        &mut self,
        now: LocalTime,
        driver: usize,
        dismissal: Dismissal,
        reason: String,
    ) {
        match dismissal {
            Dismissal::Superseded => self.set_end(NodeEnd::Refused(driver, reason)),
            // The driver says that the node is not in the cluster, but the node is serving, which a
            // removed node would not be. So the notice is out of date, and is ignored: another
            // driver is active, and has added the node again.
            _ if self.served_count(now) > 0 => {}
            // The node is not a member and has never had a lease, so it ends with an error. If it
            // has had leases, it was a member and was removed while it was disconnected, which the
            // next arm treats as a normal end.
            Dismissal::NotAMember if !self.has_had_leases => {
                self.set_end(NodeEnd::Refused(driver, reason));
            }
            _ => self.set_end(NodeEnd::Removed),
        }
    }

    fn set_end(&mut self, end: NodeEnd) {
        self.end = Some(end);
        self.failure = Some("the process must end".to_owned());
    }

    /// The index of a driver to which the caller should open a connection now, or `None` if no
    /// connection is due. The caller reports the result with [`on_connected`](Self::on_connected)
    /// or [`on_closed`](Self::on_closed).
    #[inline]
    pub fn poll_connect(&mut self, now: LocalTime) -> Option<usize> {
        let mut links = self.links.iter_mut().enumerate();
        let (driver, link) =
            links.find(|(_, link)| matches!(link, Link::Closed(at) if *at <= now))?;
        *link = Link::Connecting;
        Some(driver)
    }

    /// Begins the handshake on a connection that the caller has opened to a driver. `address` is
    /// the `HOST:PORT` of the node's HTTP server, if it has one that the driver can reach.
    pub fn on_connected(&mut self, now: LocalTime, driver: usize, address: Option<String>) {
        let hello = Hello {
            node: self.incarnation.clone(),
            host: self.config.host.clone(),
            versions: self.config.versions,
            cluster: self.cluster,
            age: self.age(now),
            address,
            service_address: self.config.service.address.clone(),
            availability_zone: self.config.availability_zone.clone(),
            highest_table: self.config.highest_table,
        };
        // The connection can break during the handshake without any error at the node. To notice
        // that as quickly as on an established connection, the handshake gets the same
        // time-out, which depends on the heartbeat interval. See the test
        // `handshake_times_out_as_soon_as_an_established_connection`.
        let heartbeat = self
            .heartbeat
            .unwrap_or(self.assumed_heartbeat)
            .clamp(MIN_HANDSHAKE_HEARTBEAT, MAX_HANDSHAKE_HEARTBEAT);
        let mut connection = NodeConnection::new(now, hello, &self.config.batching, heartbeat);
        // The node began to leave before this connection was opened. The driver must learn that
        // too, or it could give the node new leases. See the test
        // `stopping_node_announces_its_end_to_a_driver_that_connects_later`.
        if self.is_leaving {
            connection.leave();
        }
        if let Some(link) = self.links.get_mut(driver) {
            *link = Link::Open(Box::new(OpenLink {
                connection,
                driver: None,
                pending: None,
            }));
        }
    }

    /// Records that the connection to a driver has closed, or could not be opened. The node
    /// connects again after a short delay, and its leases stay valid until they expire.
    pub fn on_closed(&mut self, now: LocalTime, driver: usize) {
        // The connection has timed out, perhaps because the network is so slow that no handshake
        // can finish in time. Until a driver has named its heartbeat interval, `assumed_heartbeat`
        // sets that time-out, so the node would never connect unless it raised this value. The
        // scenario `stuck-handshake-1` reaches this.
        if matches!(self.close_reason(driver), Some(CloseReason::IdleTimeout(_))) {
            self.assumed_heartbeat = self.assumed_heartbeat.saturating_mul(2);
        }
        let interval = self
            .held
            .as_ref()
            .map_or(SHORT_LEASE, |held| held.welcome.lease_interval);
        if let Some(link) = self.links.get_mut(driver) {
            *link = Link::Closed(now + scaled(RECONNECT_DELAY, interval));
        }
        if let Some(held) = &mut self.held {
            held.driver.take_if(|followed| *followed == driver);
        }
    }

    /// Handles the next bytes that have arrived on the connection to a driver. They need not be
    /// whole packets.
    pub fn on_received(&mut self, now: LocalTime, driver: usize, bytes: &[u8]) {
        self.detect_pause(now);
        let mut events = std::mem::take(&mut self.received);
        if let Some(link) = open_link(&mut self.links, driver) {
            link.connection.receive(now, bytes, &mut events);
        }
        for event in events.drain(..) {
            if let NodeEvent::Welcome(welcome) = &event
                && !self.admit(now, driver, welcome.cluster)
            {
                return;
            }
            let Some(link) = open_link(&mut self.links, driver).filter(|_| self.failure.is_none())
            else {
                return;
            };
            match event {
                NodeEvent::Welcome(welcome) => {
                    self.heartbeat = Some(welcome.heartbeat);
                    // If the driver's reply to a heartbeat takes longer than this, the node ignores
                    // the time in it. Leases are renewed when half of their interval is left, so on
                    // such a slow connection each renewal would come too late anyway.
                    let max_round_trip = welcome.lease_interval.max(welcome.max_skew) / 2;
                    let mut clock = link
                        .driver
                        .map_or(ClusterClock::new(Duration::ZERO), |view| view.clock);
                    clock.max_round_trip = max_round_trip.floor_millis();
                    link.driver = Some(DriverView { welcome, clock });
                    if let Some(held) = self
                        .held
                        .as_mut()
                        .filter(|held| held.driver == Some(driver))
                    {
                        held.set_welcome(welcome);
                        self.detect_pause(now);
                    }
                }
                NodeEvent::Dismissed(dismissal, reason) => {
                    self.on_dismissed(now, driver, dismissal, reason);
                }
                NodeEvent::Time(heartbeat) => {
                    self.on_time(now, driver, &heartbeat);
                    // If the wall clock has jumped, the driver's time shows whether the machine was
                    // frozen. Decide that now, so that the node's next heartbeat can report the
                    // freeze.
                    if self.pauses.is_freeze_suspected() {
                        self.detect_pause(now);
                    }
                }
                NodeEvent::Leases(update, term) => self.on_leases(now, driver, update, term),
                NodeEvent::Offers(offers) => {
                    let offers = offers.into_iter().map(|offer| Input::Offered {
                        offer: offer.lease,
                        leader: offer.leader,
                    });
                    self.on_offers(now, driver, offers.collect());
                }
                NodeEvent::Prepare(prepare) => {
                    self.on_offers(now, driver, vec![Input::Prepare(prepare)]);
                }
            }
        }
        self.received = events;
        self.finish_expired(now);
    }

    /// Passes a driver's offers, or its request to prepare for a handover, to the node's
    /// [`Replica`], which is the state machine that answers them. The answers go to that driver.
    fn on_offers(&mut self, now: LocalTime, driver: usize, inputs: Vec<Input>) {
        let clock = self.link(driver).and_then(|link| link.driver);
        if let Some(held) = &mut self.held {
            held.offered_by = Some(driver);
            // `held.driver` is the driver whose heartbeats correct `held.clock`. While there is
            // none, that clock can be far behind after a freeze of the machine. The node would then
            // ignore these offers, because their timestamps seem to be in the future. The next
            // batch would correct the clock, but the driver might write none until an offer is
            // answered. So the node takes the clock of the offering driver now.
            if let Some(DriverView { welcome, clock }) = clock.filter(|_| held.driver.is_none())
                && let Some((offered, own)) = clock.cluster_time(now).zip(held.time(now))
                && offered >= own + welcome.max_skew
            {
                held.clock.catch_up_with(clock, now);
            }
        }
        self.step_replica(now, inputs);
    }

    /// Returns the next bytes to send to a driver, or `None` if there are none for now.
    /// `wall_clock` is the time of the node's machine. It is needed for the node's heartbeats,
    /// which tell the driver how far the driver's clock is from that wall clock.
    pub fn poll_transmit(
        &mut self,
        now: LocalTime,
        wall_clock: WallTime,
        driver: usize,
    ) -> Option<Vec<u8>> {
        if self.link(driver)?.connection.is_heartbeat_due(now) {
            // Without a recent time of this driver, the node can say nothing that depends on a
            // clock. It still reports which leases it has applied, and whether its service is down.
            let status = self
                .status(now, wall_clock, driver)
                .unwrap_or_else(|| HeartbeatStatus {
                    leases: self
                        .replica(now)
                        .map(|(replica, time)| replica.report(time).leases)
                        .unwrap_or_default(),
                    is_service_down: self.service.is_down(),
                    ..HeartbeatStatus::default()
                });
            open_link(&mut self.links, driver)?
                .connection
                .set_status(status);
        }
        open_link(&mut self.links, driver)?
            .connection
            .poll_transmit(now)
    }

    /// When the connection to a driver next needs attention if nothing else happens, because bytes
    /// are due or the connection times out. Call [`tick`](Self::tick) and
    /// [`poll_transmit`](Self::poll_transmit) then. `None` if there is no open connection.
    #[inline]
    pub fn next_transmit_at(&self, driver: usize) -> Option<LocalTime> {
        Some(self.link(driver)?.connection.next_at())
    }

    /// Why the caller must close the connection to a driver and call
    /// [`on_closed`](Self::on_closed). `None` while the connection is usable, or if there is none.
    #[inline]
    pub fn close_reason(&self, driver: usize) -> Option<&CloseReason> {
        self.link(driver)?.connection.close_reason()
    }

    /// The protocol version in use, once a driver has accepted the node.
    pub fn version(&self, driver: usize) -> Option<Version> {
        self.link(driver)?.connection.version()
    }

    /// Whether the node has a recent estimate of a driver's clock. It has none if the driver is not
    /// connected or does not answer heartbeats, or if the replies take so long that the node
    /// ignores them (normally more than half of the lease interval).
    pub fn has_time_of(&self, now: LocalTime, driver: usize) -> bool {
        let driver = self.link(driver).and_then(|link| link.driver.as_ref());
        driver.is_some_and(|DriverView { welcome, clock }| clock.is_current(now, welcome.heartbeat))
    }

    /// The index of the driver that has sent the node's leases. `None` before the first batch,
    /// after that driver's connection has closed, and after that driver has sent an older batch
    /// than the node already had.
    pub fn followed_driver(&self) -> Option<usize> {
        self.held.as_ref()?.driver
    }

    /// The index of the driver that has sent the node's leases, even if its connection has closed
    /// since. `None` before the first batch.
    pub fn last_driver(&self) -> Option<usize> {
        Some(self.held.as_ref()?.term.driver)
    }

    #[inline]
    fn link(&self, driver: usize) -> Option<&OpenLink> {
        match self.links.get(driver)? {
            Link::Open(link) => Some(link),
            _ => None,
        }
    }

    fn connections(&mut self) -> impl Iterator<Item = &mut NodeConnection> {
        self.links.iter_mut().filter_map(|link| match link {
            Link::Open(link) => Some(&mut link.connection),
            _ => None,
        })
    }

    /// The status that the node's next heartbeat reports to a driver. `None` if the node has no
    /// recent estimate of that driver's clock, because much of the status depends on it.
    fn status(
        &self,
        now: LocalTime,
        wall_clock: WallTime,
        driver: usize,
    ) -> Option<HeartbeatStatus> {
        let DriverView { clock, .. } = self
            .link(driver)?
            .driver
            .filter(|_| self.has_time_of(now, driver))?;
        let mut status = HeartbeatStatus {
            sent: HybridTimestamp::new(clock.cluster_time(now)?.millis(), 0).ok(),
            served: self.served_count(now),
            ahead_of_machine: clock.ahead_of_wall_clock(wall_clock, now)?.trunc_millis(),
            pause: self.pauses.recent(now.floor_millis()),
            is_service_down: self.service.is_down(),
            ..HeartbeatStatus::default()
        };
        if let Some(held) = self.held.as_ref().filter(|_| self.failure.is_none()) {
            let estimate = held.time(now)?;
            let mut report = held.replica.report(estimate);
            // The report's timestamp comes from the node's hybrid clock, which never goes back
            // behind the expiration of a lease for which the node has sent Done. If leases have
            // expired while the driver was frozen, that timestamp is far ahead of the driver's
            // clock, which has stood still. The driver would conclude that the node's clock is
            // fast, and give it no leases. So the node reports its estimate of the driver's clock
            // instead. See the scenario `freeze-outlasts-leases`.
            if report.sent.time() > estimate + held.welcome.max_skew {
                report.sent = HybridTimestamp::from_time(estimate);
            }
            // After a freeze of the node's machine, the node's estimate of cluster time is behind
            // until the driver has answered a heartbeat. Meanwhile the node reports at least the
            // latest timestamp that it has seen from a driver. Otherwise the driver would conclude
            // that the node's clock is slow.
            let seen = report
                .last_driver_time
                .filter(|_| !held.clock.unmeasured().is_zero());
            status.sent = Some(report.sent).max(seen);
            status.last_driver_time = report.last_driver_time;
            status.last_offer_time = report.last_offer_time;
            status.leases = report.leases;
            // `done_until` is the node's promise never again to use a lease that expires by that
            // time. A driver that gets it replaces a lease at once if the expiration that the
            // driver knows is not later. This is unsafe if the node has got a later expiration for
            // the same lease, from another driver or in a batch that the store has lost. So the
            // node sends `done_until` only to the driver of its current batch. It also waits until
            // `done_until` has reached `held_until`, which is the latest expiration that a lease
            // had before a batch removed or shortened it. See the test
            // `done_goes_only_to_the_driver_of_the_last_batch_and_not_while_leases_are_lost`.
            if held.term.driver == driver && report.leases.held_until <= report.done_until {
                status.done_until = report.done_until;
            }
            // While the node's batch has not expired, the clock of the driver that sent it counts
            // as cluster time. The node tells each driver, including the standbys, how far that
            // driver's own clock is ahead of cluster time.
            if report.leases.expiration > status.sent {
                status.ahead_of_cluster = Some(clock.ahead_of(&held.clock)?.trunc_millis());
            }
        }
        Some(status)
    }

    // The following methods keep the node's estimate of cluster time and its leases up to date.

    /// Takes a reading of the machine's wall clock. Call it before the other methods.
    ///
    /// If the wall clock has jumped ahead of the monotonic clock, the machine may have been frozen.
    /// The node then assumes that this time has passed, and stops serving the leases that would
    /// have expired, until a driver answers its next heartbeat.
    pub fn on_wall_clock(&mut self, now: LocalTime, wall_clock: WallTime) {
        let Some(step) = self.wall_clock_steps.observe(now, wall_clock) else {
            return;
        };
        for link in &mut self.links {
            if let Link::Open(link) = link
                && let Some(DriverView { welcome, clock }) = &mut link.driver
            {
                clock.add_unmeasured(step);
                // The node assumes that the step was a freeze, and so large a freeze can make its
                // leases expire. But perhaps the wall clock was only set, so the node asks the
                // driver for its time at once to find out. See the test
                // `step_of_a_nodes_wall_clock_costs_at_most_a_heartbeat_interval`.
                if step.floor_millis() > welcome.max_skew {
                    // The request is a microsecond later than the step, because one with the same
                    // local time would count as sent before the step.
                    link.connection.request_heartbeat(now + MICROSECOND);
                }
            }
        }
        if let Some(held) = &mut self.held {
            held.clock.add_unmeasured(step);
            if let Some(time) = held.time(now) {
                self.pauses
                    .on_wall_clock_step(now.floor_millis(), time, step.floor_millis());
            }
        }
    }

    /// Uses a driver's reply to a heartbeat to update the estimate of that driver's clock. Then
    /// handles the leases that were waiting for that estimate.
    fn on_time(&mut self, now: LocalTime, driver: usize, heartbeat: &Heartbeat) {
        let Some(requested_at) = heartbeat.requested_at else {
            return;
        };
        let had_time = self.has_time_of(now, driver);
        let Some(link) = open_link(&mut self.links, driver) else {
            return;
        };
        let Some(DriverView { clock, .. }) = &mut link.driver else {
            return;
        };
        let unmeasured = self.wall_clock_steps.since(requested_at);
        if !clock.add_sample(requested_at, heartbeat.time, now, unmeasured) {
            return;
        }
        // The node adopts the new estimate even if the driver's clock has fallen behind, because
        // the driver was frozen. That is safe: the leases expire on that clock, and a driver that
        // was replaced during its freeze does not tell its time. If the node kept its later time,
        // the driver would conclude that the node's clock is fast, and grant it no lease. See the
        // scenario `freeze-without-leases`.
        if let Some(held) = self
            .held
            .as_mut()
            .filter(|held| held.driver == Some(driver))
        {
            held.clock = *clock;
        }
        // Without a recent estimate of this driver's clock, the node has sent heartbeats without a
        // timestamp, from which the driver concludes that the node can't serve. Send one with a
        // timestamp at once.
        if !had_time {
            link.connection.request_heartbeat(now);
        }
        if let Some(PendingLeases { update, term }) = link.pending.take() {
            self.on_leases(now, driver, update, term);
        }
    }

    /// Handles leases from a driver. If they are the newest ones, the node applies them and follows
    /// that driver.
    fn on_leases(&mut self, now: LocalTime, driver: usize, update: LeaseUpdate, term: u64) {
        let Some(view) = self.link(driver).and_then(|link| link.driver) else {
            return;
        };
        let source = DriverTerm { driver, term };
        match self.compare_clocks(source, view) {
            ClockVerdict::Usable => self.apply_if_newest(now, source, view, update),
            ClockVerdict::Unknown => {
                if let Some(link) = open_link(&mut self.links, driver) {
                    link.pending = Some(PendingLeases { update, term });
                }
            }
            // This driver's clock is so far behind that the node can't take its batches. Only a
            // restart with a new id and without leases can mend that. The node fails, and so
            // restarts, if it serves nothing anyway, or if this batch is newer than its own. A
            // newer batch shows that the sender is the active driver, which would otherwise keep
            // renewing leases that the node can't use. See the test
            // `node_restarts_when_cluster_time_goes_back`. See the scenario
            // `frozen-driver-renews-in-vain`.
            ClockVerdict::Behind { by } => {
                let is_newest = self
                    .held
                    .as_ref()
                    .is_some_and(|held| held.replica.is_newer(&update));
                if is_newest || self.served_count(now) == 0 {
                    self.failure = Some(format!("cluster time went back by {} ms", by.millis()));
                }
            }
        }
    }

    /// Decides whether it is safe for the node to switch to the clock of the driver that has just
    /// sent a batch. It is not if that clock is more than the maximum skew behind the one that the
    /// node has used so far, because the node's leases would then last too long.
    ///
    /// For the very first batch, this also creates `held`, with the sender's clock.
    fn compare_clocks(&mut self, source: DriverTerm, view: DriverView) -> ClockVerdict {
        let Some(start_time) = view.clock.cluster_time(self.started_at) else {
            return ClockVerdict::Unknown;
        };
        let held = self.held.get_or_insert_with(|| {
            HeldLeases::new(
                self.incarnation.clone(),
                start_time,
                source,
                view,
                self.is_leaving,
            )
        });
        // The node's wall clock has jumped, so the node could have been frozen, and its estimates
        // of the drivers' clocks are too uncertain to compare. It must not switch to this driver's
        // clock until the next heartbeat shows whether that clock is behind. The scenario
        // `frozen-driver-and-node` reaches this.
        let unmeasured = view.clock.unmeasured().floor_millis();
        if held.driver != Some(source.driver) && unmeasured > view.welcome.max_skew {
            return ClockVerdict::Unknown;
        }
        let behind = held
            .clock
            .ahead_of(&view.clock)
            .unwrap_or(SignedDuration::ZERO);
        let by = behind.positive_part().floor_millis();
        if by > held.welcome.max_skew.max(view.welcome.max_skew) {
            return ClockVerdict::Behind { by };
        }
        ClockVerdict::Usable
    }

    /// Applies a driver's batch if it is newer than the node's, and follows that driver from then
    /// on. [Stale](crate::stale) leases are left out. If the batch is older, the node stops
    /// following that driver instead.
    ///
    /// The caller must have checked that the driver's clock is not too far behind.
    fn apply_if_newest(
        &mut self,
        now: LocalTime,
        source: DriverTerm,
        view: DriverView,
        update: LeaseUpdate,
    ) {
        let (Some(held), Some(link)) = (&mut self.held, open_link(&mut self.links, source.driver))
        else {
            return;
        };
        // After a reconnection, the driver sends the batch that the node already has, and might not
        // write another for a long time. The node must follow the driver again all the same.
        // Otherwise no heartbeat would correct `held.clock`, which would drift until the driver
        // concludes that the node's clock is wrong.
        let is_repeated = held.replica.is_latest(&update) && held.term.driver == source.driver;
        inject!(RepeatedBatchIgnored, let is_repeated = false);
        if is_repeated {
            held.follow(source.driver, view);
            return;
        }
        // The node already has a newer batch, so this one is late, or comes from a driver that was
        // replaced. The node must use neither the batch nor that driver's clock. See the test
        // `node_follows_the_newest_leases_and_ignores_a_late_batch`.
        if !held.replica.is_newer(&update) {
            held.driver.take_if(|followed| *followed == source.driver);
            return;
        }
        let is_new_source = held.driver != Some(source.driver) || held.term != source;
        if held.term != source {
            self.outputs.push(NodeOutput::TermChanged);
        }

        // `enter_term` must come before `follow`, which overwrites `held.driver` and `held.clock`.
        // `enter_term` needs their old values, for example to find out which leases the node is
        // serving.
        let (usable, must_stop) = held.enter_term(now, source, &update);
        for lease in must_stop {
            let stop = StopProlongation::of_stale(lease, &self.incarnation);
            self.outputs.push(NodeOutput::Stop(stop.clone()));
            link.connection.stop_prolongation(now, stop);
        }

        held.follow(source.driver, view);
        let changes = held.replica.apply(&usable);
        self.has_had_leases |= !update.batch.is_empty();
        if is_new_source || !changes.is_empty() {
            link.connection.request_heartbeat(now);
            let highest = &mut self.config.highest_table;
            let known = GroupId::first_of(GroupKind::Table, highest.unwrap_or(i32::MIN));
            let groups = update.batch.rows().iter_from_group(known).map(Row::group);
            let tables = groups.take_while(|group| group.kind() == GroupKind::Table);
            *highest = tables.last().map(GroupId::object).or(*highest);
        }
        self.outputs
            .push(NodeOutput::Applied(Arc::new(update), changes));
    }

    /// Gives inputs to the node's [`Replica`], the state machine that answers offers and prepares
    /// for handovers. Then sends the resulting messages to the drivers, and sets timers for the
    /// work that takes time.
    ///
    /// The inputs are dropped if the node has not got a batch and a driver's time yet. That is
    /// harmless for offers, because the driver repeats them.
    fn step_replica(&mut self, now: LocalTime, inputs: Vec<Input>) {
        let Some(held) = &mut self.held else {
            return;
        };
        let Some(time) = held.time(now) else { return };
        let mut outputs = Vec::new();
        for input in inputs {
            if let Input::Offered { offer, .. } = &input {
                self.outputs.push(NodeOutput::Offered(offer.clone()));
            }
            held.replica.step(time, input, &mut outputs);
        }
        let readiness = self.config.service.readiness;
        if readiness == Readiness::Confirmed {
            let groups = self.service.hold_back(&mut outputs);
            if !groups.is_empty() {
                self.outputs.push(NodeOutput::Preparing(groups));
            }
        }
        let mut delayed = DelayedInputs::default();
        for output in outputs {
            let driver = match output {
                Output::Stop(_) => held.driver,
                _ => held.offered_by,
            };
            let link = driver.and_then(|driver| open_link(&mut self.links, driver));
            let connection = link.map(|link| &mut link.connection);
            match output {
                Output::Answer(answer) => {
                    self.outputs.push(NodeOutput::Answered(answer.clone()));
                    if let Some(connection) = connection {
                        connection.answer_offer(now, answer);
                    }
                }
                Output::Ready(ready) => {
                    if let Some(connection) = connection {
                        connection.ready(&ready.leases);
                    }
                    self.outputs.push(NodeOutput::Ready(ready));
                }
                Output::Stop(stop) => {
                    self.outputs.push(NodeOutput::Stop(stop.clone()));
                    if let Some(connection) = connection {
                        connection.stop_prolongation(now, stop);
                    }
                }
                // The other outputs ask to catch up or to wait, and become timers. `TakeLeadership`
                // is dropped, because this node runs no raft groups.
                other => delayed.add(other),
            }
        }
        let max_catch_up = match readiness {
            Readiness::Simulated => held.welcome.catch_up,
            Readiness::Immediate | Readiness::Confirmed => Duration::ZERO,
        };
        let draw_catch_up =
            || Duration::from_micros(self.random.random_range(0..=max_catch_up.micros()));
        for (delay, inputs) in delayed.into_lists(draw_catch_up) {
            held.timer_count += 1;
            held.timers.insert((now + delay, held.timer_count), inputs);
        }
    }

    /// If leases have expired and no request runs under them, promises the drivers that the node is
    /// done with these leases. The promise goes out in a heartbeat at once, because a handover may
    /// be waiting for it.
    fn finish_expired(&mut self, now: LocalTime) {
        let done_until = self.held.as_mut().and_then(|held| {
            let time = held.time(now)?;
            held.replica
                .right
                .finish_expired(time, |group| held.stale.contains(group))
        });
        if let Some(until) = done_until {
            self.connections()
                .for_each(|connection| connection.request_heartbeat(now));
            self.outputs.push(NodeOutput::Done(until));
        }
    }

    /// Does the work that is due at `now`, such as time-outs of connections, delayed answers to
    /// offers and the expiration of leases. Call it at the latest when
    /// [`next_tick_at`](Self::next_tick_at) is reached, or the
    /// [`next_transmit_at`](Self::next_transmit_at) of any driver.
    pub fn tick(&mut self, now: LocalTime) {
        self.detect_pause(now);
        self.connections()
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

    /// Tells the pause detector that the process is running. A long time between two calls counts
    /// as a pause only while the node follows a driver, because only then do heartbeats make it run
    /// regularly.
    ///
    /// If the node suspects that its machine was frozen, this also checks the suspicion as soon as
    /// the driver has sent its time.
    fn detect_pause(&mut self, now: LocalTime) {
        let followed = self.held.as_ref().filter(|held| held.driver.is_some());
        let max_interval = followed.map(|held| {
            let min = scaled(MIN_PAUSE, held.welcome.lease_interval).ceil_millis();
            held.welcome.heartbeat.saturating_mul(2).max(min)
        });
        self.pauses.on_run(now.floor_millis(), max_interval);
        if self.pauses.is_freeze_suspected()
            && let Some(held) = followed.filter(|held| held.clock.unmeasured().is_zero())
            && let Some(time) = held.time(now)
        {
            self.pauses.on_time_measured(now.floor_millis(), time);
        }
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
        let reconnects = self.links.iter().filter_map(|link| match link {
            Link::Closed(at) => Some(*at),
            _ => None,
        });
        let expiration = self.held.as_ref().and_then(|held| {
            let time = held.replica.next_expiration()?.reached_at();
            held.clock.local_time(time)
        });
        reconnects
            .chain(timer.map(|((at, _), _)| *at))
            .chain(expiration)
            .chain(self.service.next_request_end())
            .min()
    }

    // The following methods are for the code that serves requests under the node's leases.

    /// Returns the [`Replica`], which is the part of the node that decides which groups it serves,
    /// and the cluster time to pass to the methods of that `Replica`. This time is the node's
    /// estimate, rounded down to a millisecond. `None` before the first batch, and after a
    /// [`failure`](Self::failure).
    #[inline]
    pub fn replica(&self, now: LocalTime) -> Option<(&Replica, ClusterTime)> {
        let held = self.held.as_ref().filter(|_| self.failure.is_none())?;
        Some((&held.replica, held.serving_time(now)?))
    }

    /// The estimate of cluster time by which the node decides what it serves, to the microsecond.
    /// The simulator checks that it is never behind the driver's clock. `None` before the first
    /// batch.
    #[inline]
    pub fn exact_time(&self, now: LocalTime) -> Option<ClusterTime> {
        self.held.as_ref()?.exact_serving_time(now)
    }

    /// Checks that the node may serve a client's request, and counts the request towards the node's
    /// load. Returns false, and counts nothing, if the node may not serve the request's group.
    pub fn serve(&mut self, now: LocalTime, request: &Request) -> bool {
        self.serve_group(now, request.group, [(&request.key, request.cost)])
    }

    /// Checks that the node may serve a group, and counts several requests to it towards the node's
    /// load. Each request is given as its key and its cost. Returns false, and counts nothing, if
    /// the node may not serve the group.
    pub fn serve_group(
        &mut self,
        now: LocalTime,
        group: GroupId,
        requests: impl IntoIterator<Item = (impl AsRef<[u8]>, u64)>,
    ) -> bool {
        self.close_window(now);
        let is_served = self
            .replica(now)
            .is_some_and(|(replica, time)| replica.serves(group, time));
        if is_served {
            for (key, cost) in requests {
                self.load_meter.record(group, cost, || key);
            }
        }
        is_served
    }

    /// Begins a request if the node may serve its group. Returns the lease, and the local time at
    /// which it expires, which is the deadline of the request.
    ///
    /// Until [`end_request`](Self::end_request), the node does not tell the drivers that it is done
    /// with the lease, so no successor can start early.
    pub fn begin_request(&mut self, now: LocalTime, group: GroupId) -> Option<(Lease, LocalTime)> {
        let held = self.held.as_mut().filter(|_| self.failure.is_none())?;
        let lease = held.replica.begin_request(group, held.serving_time(now)?)?;
        // The deadline must never be too late. So the expiration is rounded down, and the time for
        // which the machine may have been frozen counts as used up.
        let expiration = lease.expiration.time();
        let deadline = held.clock.local_time(expiration - held.clock.unmeasured());
        Some((lease, deadline.unwrap_or(now)))
    }

    /// Like [`begin_request`](Self::begin_request), but the request ends by itself at the returned
    /// deadline. This is for a service in another process, which does not report the end of its
    /// requests.
    ///
    /// The request must count as running, because the node's estimate of cluster time can jump
    /// forwards and make the lease expire before the deadline. The node would otherwise send Done
    /// for the lease while the service is still serving under it.
    pub fn begin_timed_request(
        &mut self,
        now: LocalTime,
        group: GroupId,
    ) -> Option<(Lease, LocalTime)> {
        let (lease, deadline) = self.begin_request(now, group)?;
        // `tick` ends only one timed request per group. If the group already has one,
        // `extend_request` has moved its end to this deadline, so the request that was just begun
        // is ended again. Otherwise it would count as running forever.
        if self.service.extend_request(group, deadline) {
            self.end_request(now, group);
        }
        Some((lease, deadline))
    }

    /// Takes the result of a health check of the service. While the service is down, the node keeps
    /// only the leases that no other replica can take.
    #[inline]
    pub fn on_service_check(&mut self, now: LocalTime, is_healthy: bool) {
        if self.service.record_check(is_healthy) {
            self.connections()
                .for_each(|connection| connection.request_heartbeat(now));
        }
    }

    /// Whether the service has failed its last two health checks, or has health checks and has not
    /// passed one yet.
    pub fn is_service_down(&self) -> bool {
        self.service.is_down()
    }

    /// Tells the node that its service is ready for these groups, so that it can accept their
    /// offers or agree to their handovers. Groups that no [`NodeOutput::Preparing`] has named are
    /// ignored.
    pub fn on_ready(&mut self, now: LocalTime, groups: &[GroupId]) {
        let inputs = self.service.release(groups);
        self.step_replica(now, inputs);
    }

    /// Ends a request that [`begin_request`](Self::begin_request) has begun. If it was the last one
    /// under an expired lease, the node tells the drivers that it is done with that lease.
    pub fn end_request(&mut self, now: LocalTime, group: GroupId) {
        if self
            .held
            .as_mut()
            .is_some_and(|held| held.replica.right.end_request(group))
        {
            self.finish_expired(now);
        }
    }

    /// The leases under which the node may serve now, in ascending order of their groups. With
    /// `after`, the list begins after that group, so that a caller can read it in pages.
    pub fn leases(&self, now: LocalTime, after: Option<GroupId>) -> impl Iterator<Item = Lease> {
        self.replica(now)
            .into_iter()
            .flat_map(move |(replica, time)| {
                let rows = replica
                    .served_rows(time)
                    .skip_while(move |row| Some(row.group()) <= after);
                rows.map(|row| replica.batch().lease(row))
            })
    }

    /// The expiration that the last renewal has given to the node's leases. A lease that expires
    /// earlier was left out of that renewal, so it is ending.
    ///
    /// This is the common expiration of the node's batch. The result is `None` before the first
    /// batch, and if the common expiration is too far ahead to come from a renewal. That happens
    /// when most leases are only offered, because it is then their deadline for accepting.
    pub fn prolonged_until(&self, now: LocalTime) -> Option<HybridTimestamp> {
        let held = self.held.as_ref()?;
        let longest = held
            .welcome
            .lease_interval
            .saturating_add(held.welcome.max_skew);
        let common = held.replica.batch().common_expiration();
        (common.time() <= held.time(now)? + longest).then_some(common)
    }

    /// The number of leases under which the node may serve now. This is much cheaper than counting
    /// [`leases`](Self::leases).
    pub fn served_count(&self, now: LocalTime) -> u64 {
        self.replica(now)
            .map_or(0, |(replica, time)| replica.served_count(time))
    }

    /// The node measures its load in *windows*, which are fixed periods of cluster time. If the
    /// current window is over, this outputs its load and begins the next one.
    fn close_window(&mut self, now: LocalTime) {
        let Some(time) = self.held.as_ref().and_then(|held| held.time(now)) else {
            return;
        };
        let present = window_at(time);
        self.window.get_or_insert(present);
        while let Some(ended) = self.window.filter(|window| *window < present) {
            // Many load windows can end during a long pause of the process. Only the first and the
            // last of them are reported, because no request was served in the others. See the test
            // `load_windows_count_served_requests_only`.
            self.window = Some((ended + 1).max(present - 1));
            self.outputs.push(NodeOutput::Window(Box::new(
                self.load_meter.close_window(ended),
            )));
        }
    }

    /// Asks the driver to stop prolonging the node's lease of a group, and proposes `candidate` as
    /// the next holder. The node still serves the group until the lease expires. Does nothing if it
    /// is not serving the group.
    pub fn resign(&mut self, now: LocalTime, group: GroupId, candidate: Option<NodeName>) {
        self.step_replica(now, vec![Input::Resign(group, candidate)]);
    }

    /// Tells the drivers that the node is about to end, so that they give it no new leases and move
    /// its leases to other nodes. The node keeps serving them until they expire. Its process may
    /// end once [`has_left`](Self::has_left) is true.
    pub fn leave(&mut self, now: LocalTime) {
        if !std::mem::replace(&mut self.is_leaving, true) {
            self.connections().for_each(NodeConnection::leave);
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
        self.connections()
            .for_each(|connection| connection.finish(reason));
    }
}

fn open_link(links: &mut [Link], driver: usize) -> Option<&mut OpenLink> {
    match links.get_mut(driver)? {
        Link::Open(link) => Some(link),
        _ => None,
    }
}
