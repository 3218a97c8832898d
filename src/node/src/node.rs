//! [`Node`]: a whole node process, without I/O.
//!
//! A node connects to all drivers and **follows** the one that has sent the newest leases: it
//! serves under these leases, and judges their expiration by that driver's [clock](crate::clock).
//! `leasehold node` connects it by sockets, the simulator by its network.
//!
//! The owner calls the `on_` methods and [`tick`](Node::tick). After each call it opens the
//! connections of [`poll_connect`](Node::poll_connect), sends the bytes of
//! [`poll_transmit`](Node::poll_transmit), closes the connections that have a
//! [`close_reason`](Node::close_reason), and takes the [outputs](Node::take_outputs).
//!
//! The clock of `now` never goes back, and advances while the process is stopped. Before other
//! calls, the owner passes the time of the machine to [`on_wall_clock`](Node::on_wall_clock).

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
use leasehold_format::model::ids::{AvailabilityZone, GroupId, Incarnation, NodeName};
use leasehold_format::model::lease::{
    Lease, LeaseGranted, LeaseGrantedResponse, Ready, Request, StopProlongation, window_at,
};
use leasehold_format::model::time::{
    ClusterTime, DurationExt, LocalTime, MICROSECOND, SHORT_LEASE, SignedDuration, WallTime, scaled,
};
use leasehold_sketch::statistics::KeySnapshot;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use crate::clock::{ClusterClock, WallClockSteps};
use crate::held_leases::{DriverTerm, DriverView, HeldLeases};
use crate::load_meter::LoadMeter;
use crate::pause::PauseDetector;
use crate::replica::{DelayedInputs, Input, Output, Replica};
use crate::service::{Readiness, Service, ServiceConfig};

/// Time until the node connects to a driver again.
const RECONNECT_DELAY: Duration = Duration::from_millis(250);

/// A handshake times out like a connection with the cluster's heartbeat interval. That interval may
/// have changed since the node was last connected, so the node keeps it within these limits.
const MIN_HANDSHAKE_HEARTBEAT: Duration = Duration::from_millis(50);
const MAX_HANDSHAKE_HEARTBEAT: Duration = Duration::from_secs(1);

/// The heartbeat interval that a node assumes at its start. It is that of the default settings.
const FIRST_HEARTBEAT: Duration = Duration::from_millis(250);

/// Shorter pauses of the process are not reported. It shrinks with short leases.
const MIN_PAUSE: Duration = Duration::from_secs(1);

/// For this time after its start, a node has no reason to prefer the cluster whose driver has
/// answered first.
const FIRST_CONTACT_TIME: Duration = Duration::from_secs(2);

/// Why the process of a node must end.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NodeEnd {
    /// It was removed from the cluster.
    Removed,
    /// The driver with this index refuses it for good, for this reason.
    Refused(usize, String),
    /// Its drivers are of these two clusters, and it was given no id.
    TwoClusters(ClusterId, ClusterId),
}

/// Settings of a node that all its incarnations share.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Name of its machine, which decides about compression.
    pub host: String,
    /// Its availability zone. The replicas of a partition are in as many different ones as
    /// possible.
    pub availability_zone: Option<AvailabilityZone>,
    /// Supported protocol versions.
    pub versions: VersionRange,
    /// Batching and compression of its packets.
    pub batching: BatchingConfig,
    /// The program that serves requests under its leases.
    pub service: ServiceConfig,
    /// Key statistics sample one of this many cost units.
    pub sample_every: u64,
    /// Number of drivers. Methods name a driver by its index.
    pub drivers: usize,
    /// The only cluster to follow. `None` for that of the first driver that answers.
    pub cluster: Option<ClusterIdentity>,
}

/// What a node has done. Only [`Preparing`](Self::Preparing) needs an action.
#[derive(Debug)]
pub enum NodeOutput {
    /// The leases that it applies next are the first of another driver or another term.
    TermChanged,
    /// It has received newer leases. The changes leave out stale ones.
    Applied(Arc<LeaseUpdate>, LeaseChanges),
    /// It has received an offer.
    Offered(LeaseGranted),
    /// It gets the leases of these groups after [`Node::on_ready`].
    Preparing(Vec<GroupId>),
    /// It has answered an offer.
    Answered(LeaseGrantedResponse),
    /// It is ready for the leases after some others.
    Ready(Ready),
    /// It is done with the leases that expire until this time.
    Done(HybridTimestamp),
    /// It requests that a lease is not prolonged.
    Stop(StopProlongation),
    /// A load window has ended.
    Window(Box<KeySnapshot>),
}

/// One incarnation of a node.
#[derive(Debug)]
pub struct Node {
    incarnation: Incarnation,
    config: NodeConfig,
    started_at: LocalTime,
    random: ChaCha8Rng,
    links: Vec<Link>,
    /// The heartbeat interval that a driver has last named.
    heartbeat: Option<Duration>,
    /// The interval to assume until then. It doubles after each time-out, because the network may
    /// be very slow.
    assumed_heartbeat: Duration,
    /// The cluster that the node follows, with the latest generation that it has seen.
    cluster: Option<ClusterIdentity>,
    end: Option<NodeEnd>,
    has_had_leases: bool,
    /// `None` until a driver has sent leases and its time.
    held: Option<HeldLeases>,
    load_meter: LoadMeter,
    service: Service,
    /// The load window that is being measured; `None` until cluster time is known.
    window: Option<u64>,
    is_leaving: bool,
    pauses: PauseDetector,
    wall_clock_steps: WallClockSteps,
    failure: Option<String>,
    outputs: Vec<NodeOutput>,
    /// Empty between calls. It is kept so that a heartbeat needs no allocation.
    received: Vec<NodeEvent>,
}

/// The node's link to one driver.
#[derive(Debug)]
enum Link {
    /// The node connects at this time.
    Closed(LocalTime),
    Connecting,
    Open(Box<OpenLink>),
}

#[derive(Debug)]
struct OpenLink {
    connection: NodeConnection,
    /// `None` until the driver has accepted the node.
    driver: Option<DriverView>,
    pending: Option<PendingLeases>,
}

/// Leases that the node has received, and can't apply until it has the time of their driver.
#[derive(Debug)]
struct PendingLeases {
    update: LeaseUpdate,
    term: u64,
}

/// Whether a node may judge its leases by the clock of a driver.
#[derive(Clone, Copy, Debug)]
enum ClockVerdict {
    Usable,
    /// The node needs another heartbeat of the driver to decide.
    Unknown,
    /// The clock is behind the node's by more than the maximum skew. On it, the node's leases would
    /// last too long.
    Behind {
        by: Duration,
    },
}

impl Node {
    /// A node that has just started. `seed` draws the times of [`Readiness::Simulated`].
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

    /// Name and id.
    #[inline]
    pub fn incarnation(&self) -> &Incarnation {
        &self.incarnation
    }

    /// What the node has done since the last call.
    #[inline]
    pub fn take_outputs(&mut self) -> Vec<NodeOutput> {
        std::mem::take(&mut self.outputs)
    }

    /// Whether [`take_outputs`](Self::take_outputs) has any.
    #[inline]
    pub fn has_outputs(&self) -> bool {
        !self.outputs.is_empty()
    }

    /// Why this incarnation can't continue. It serves nothing from then on, and the owner starts
    /// another one.
    #[inline]
    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// Why the process must end. The node serves nothing from then on.
    pub fn end(&self) -> Option<&NodeEnd> {
        self.end.as_ref()
    }

    /// The cluster that the node follows. Its next incarnation must follow it too.
    pub fn cluster(&self) -> Option<ClusterIdentity> {
        self.cluster
    }

    /// Time since the start. It includes the time for which the machine was frozen.
    fn age(&self, now: LocalTime) -> Duration {
        let in_cluster_time = self
            .held
            .as_ref()
            .and_then(|held| Some(held.serving_time(now)? - held.start_time));
        (now - self.started_at).max(in_cluster_time.unwrap_or(Duration::ZERO))
    }

    // Connections

    /// Decides whether the node may follow a driver. Closes the connections to all that it must not
    /// follow.
    fn admit(&mut self, now: LocalTime, driver: usize, offered: ClusterIdentity) -> bool {
        let own = self.cluster.unwrap_or(offered);
        if let Err(reason) = own.check_driver(offered) {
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

    fn on_dismissed(
        &mut self,
        now: LocalTime,
        driver: usize,
        dismissal: Dismissal,
        reason: String,
    ) {
        match dismissal {
            Dismissal::Superseded => self.set_end(NodeEnd::Refused(driver, reason)),
            // A removed node has no leases. So another driver is active, and has added it again.
            _ if self.served_count(now) > 0 => {}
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

    /// A driver to connect to. The result is [`on_connected`](Self::on_connected) or
    /// [`on_closed`](Self::on_closed).
    #[inline]
    pub fn poll_connect(&mut self, now: LocalTime) -> Option<usize> {
        let mut links = self.links.iter_mut().enumerate();
        let (driver, link) =
            links.find(|(_, link)| matches!(link, Link::Closed(at) if *at <= now))?;
        *link = Link::Connecting;
        Some(driver)
    }

    /// A connection is open. `address` is where the driver reaches the node's server, if it can.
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
        };
        let heartbeat = self
            .heartbeat
            .unwrap_or(self.assumed_heartbeat)
            .clamp(MIN_HANDSHAKE_HEARTBEAT, MAX_HANDSHAKE_HEARTBEAT);
        let mut connection = NodeConnection::new(now, hello, &self.config.batching, heartbeat);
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

    /// A connection is closed, or could not be opened. The leases stay valid until they expire.
    pub fn on_closed(&mut self, now: LocalTime, driver: usize) {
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

    /// Handles bytes from a driver.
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
                    // With a longer round trip, each renewal would arrive after the expiration that
                    // it prolongs.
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
                    // The time can confirm a freeze, which the next heartbeat should report.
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

    fn on_offers(&mut self, now: LocalTime, driver: usize, inputs: Vec<Input>) {
        let clock = self.link(driver).and_then(|link| link.driver);
        if let Some(held) = &mut self.held {
            held.offered_by = Some(driver);
            // A clock that is far behind makes the replica ignore all offers, and no batch may
            // follow before it answers.
            if let Some(DriverView { welcome, clock }) = clock.filter(|_| held.driver.is_none())
                && let Some((offered, own)) = clock.cluster_time(now).zip(held.time(now))
                && offered >= own + welcome.max_skew
            {
                held.clock.catch_up_with(clock, now);
            }
        }
        self.step_replica(now, inputs);
    }

    /// The next bytes for a driver. `wall_clock` is the time of the node's machine.
    /// The node tells the driver how far their clocks differ.
    pub fn poll_transmit(
        &mut self,
        now: LocalTime,
        wall_clock: WallTime,
        driver: usize,
    ) -> Option<Vec<u8>> {
        if self.link(driver)?.connection.is_heartbeat_due(now) {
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

    /// When [`poll_transmit`](Self::poll_transmit) may have bytes again if nothing else happens.
    #[inline]
    pub fn next_transmit_at(&self, driver: usize) -> Option<LocalTime> {
        Some(self.link(driver)?.connection.next_at())
    }

    /// Why a connection must be closed.
    #[inline]
    pub fn close_reason(&self, driver: usize) -> Option<&CloseReason> {
        self.link(driver)?.connection.close_reason()
    }

    /// The protocol version in use, once a driver has accepted the node.
    pub fn version(&self, driver: usize) -> Option<Version> {
        self.link(driver)?.connection.version()
    }

    /// Whether a driver's replies arrive early enough for the node to serve under its leases.
    pub fn has_time_of(&self, now: LocalTime, driver: usize) -> bool {
        let driver = self.link(driver).and_then(|link| link.driver.as_ref());
        driver.is_some_and(|DriverView { welcome, clock }| clock.is_current(now, welcome.heartbeat))
    }

    /// The driver that has sent the node's leases, while it is connected.
    pub fn followed_driver(&self) -> Option<usize> {
        self.held.as_ref()?.driver
    }

    /// The driver that has sent the node's leases, even if it is no longer connected.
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

    /// What the next heartbeat says about the node; `None` without the driver's time.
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
            // If leases have expired while the driver was frozen, the hybrid clock stays at their
            // expiration. That must not look like a fast clock (`freeze-outlasts-leases.toml`).
            if report.sent.time() > estimate + held.welcome.max_skew {
                report.sent = HybridTimestamp::from_time(estimate);
            }
            // A clock that has stood still must not look like a wrong one.
            let seen = report
                .last_driver_time
                .filter(|_| !held.clock.unmeasured().is_zero());
            status.sent = Some(report.sent).max(seen);
            status.last_driver_time = report.last_driver_time;
            status.last_offer_time = report.last_offer_time;
            status.leases = report.leases;
            // A driver applies Done to the expirations that it knows. A batch of another driver, or
            // one that the store has lost, may have given the same leases later expirations.
            if held.term.driver == driver && report.leases.held_until <= report.done_until {
                status.done_until = report.done_until;
            }
            if report.leases.expiration > status.sent {
                status.ahead_of_cluster = Some(clock.ahead_of(&held.clock)?.trunc_millis());
            }
        }
        Some(status)
    }

    // Time and leases

    /// Takes the time of the node's machine. If it has stepped forwards, the node counts the
    /// step as time that has passed, until its next heartbeat is answered.
    pub fn on_wall_clock(&mut self, now: LocalTime, wall_clock: WallTime) {
        let Some(step) = self.wall_clock_steps.observe(now, wall_clock) else {
            return;
        };
        for link in &mut self.links {
            if let Link::Open(link) = link
                && let Some(DriverView { welcome, clock }) = &mut link.driver
            {
                clock.add_unmeasured(step);
                if step.floor_millis() > welcome.max_skew {
                    // A request of this same instant would count as one from before the step.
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
        // The node follows its driver's clock even if that has fallen behind in a freeze. Its
        // leases expire on that clock, and a driver that was replaced meanwhile does not
        // tell its time (`freeze-without-leases.toml`).
        if let Some(held) = self
            .held
            .as_mut()
            .filter(|held| held.driver == Some(driver))
        {
            held.clock = *clock;
        }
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
            // The node can't follow this driver, so only a new incarnation can get leases from it.
            // If its batch is the newest, it is the active driver, whose clock will stay behind.
            // Waiting would then only let it renew leases that the node can't use
            // (`frozen-driver-renews-in-vain.toml`).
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

    /// Decides whether the node may judge its leases by the clock of a driver. If this is the first
    /// driver whose time is known, it first creates `held` with that clock.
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
        // After a step of the wall clock, only the next heartbeat shows whether another driver's
        // clock is behind.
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

    /// Applies the leases of a driver whose clock is usable, except the stale ones, and follows
    /// that driver. If the node has newer leases, it stops following that driver instead.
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
        // The driver repeats the applied leases on a new connection, and may have no reason for
        // another batch. Without its heartbeats, the node's clock would drift until it counts as
        // wrong.
        if held.replica.is_latest(&update) && held.term.driver == source.driver {
            held.follow(source.driver, view);
            return;
        }
        if !held.replica.is_newer(&update) {
            held.driver.take_if(|followed| *followed == source.driver);
            return;
        }
        let is_new_source = held.driver != Some(source.driver) || held.term != source;
        if held.term != source {
            self.outputs.push(NodeOutput::TermChanged);
        }

        // This must come before `follow`: it needs the previous driver, and the clock under which
        // the node has served so far.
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
        }
        self.outputs
            .push(NodeOutput::Applied(Arc::new(update), changes));
    }

    /// Ignores the inputs until the node follows a driver. The driver repeats its offers.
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
                // A node has no consensus groups: it leads the groups that it is offered.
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

    /// Sends Done at once, if leases have expired.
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

    /// Handles expired timers and time-outs.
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

    /// While the node follows a driver, its heartbeats make it run regularly.
    fn detect_pause(&mut self, now: LocalTime) {
        let followed = self.held.as_ref().filter(|held| held.driver.is_some());
        let max_gap = followed.map(|held| {
            let min = scaled(MIN_PAUSE, held.welcome.lease_interval).ceil_millis();
            held.welcome.heartbeat.saturating_mul(2).max(min)
        });
        self.pauses.on_run(now.floor_millis(), max_gap);
        if self.pauses.is_freeze_suspected()
            && let Some(held) = followed.filter(|held| held.clock.unmeasured().is_zero())
            && let Some(time) = held.time(now)
        {
            self.pauses.on_time_measured(now.floor_millis(), time);
        }
    }

    /// When [`tick`](Self::tick) or [`poll_connect`](Self::poll_connect) has something to do.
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

    // Serving

    /// The replica, which decides what the node serves, and cluster time, rounded down to a
    /// millisecond. `None` without leases.
    #[inline]
    pub fn replica(&self, now: LocalTime) -> Option<(&Replica, ClusterTime)> {
        let held = self.held.as_ref().filter(|_| self.failure.is_none())?;
        Some((&held.replica, held.serving_time(now)?))
    }

    /// The cluster time of [`replica`](Self::replica) before it is rounded down. `None` without
    /// leases.
    #[inline]
    pub fn exact_time(&self, now: LocalTime) -> Option<ClusterTime> {
        self.held.as_ref()?.exact_serving_time(now)
    }

    /// Serves a client's request. Returns false if the node may not serve its group.
    pub fn serve(&mut self, now: LocalTime, request: &Request) -> bool {
        self.serve_group(now, request.group, [(&request.key, request.cost)])
    }

    /// Serves requests to one group, each a key and a cost. Returns false if the node may not serve
    /// the group.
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

    /// Begins a request, if the node may serve its group. Returns the lease, and the local time at
    /// which it expires. The node is not done with the lease until
    /// [`end_request`](Self::end_request).
    pub fn begin_request(&mut self, now: LocalTime, group: GroupId) -> Option<(Lease, LocalTime)> {
        let held = self.held.as_mut().filter(|_| self.failure.is_none())?;
        let lease = held.replica.begin_request(group, held.serving_time(now)?)?;
        // The expiration is rounded down, so that the deadline is never too late.
        let expiration = lease.expiration.time();
        let deadline = held.clock.local_time(expiration - held.clock.unmeasured());
        Some((lease, deadline.unwrap_or(now)))
    }

    /// Begins a request that ends by itself at the returned time, for a service in another process.
    /// The node's estimate of cluster time can jump forwards, so without this request the node
    /// could be done before that time.
    pub fn begin_timed_request(
        &mut self,
        now: LocalTime,
        group: GroupId,
    ) -> Option<(Lease, LocalTime)> {
        let (lease, deadline) = self.begin_request(now, group)?;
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

    /// Whether the last health checks of the service have failed.
    pub fn is_service_down(&self) -> bool {
        self.service.is_down()
    }

    /// The service is ready for these groups of a [`NodeOutput::Preparing`]. Other groups are
    /// ignored.
    pub fn on_ready(&mut self, now: LocalTime, groups: &[GroupId]) {
        let inputs = self.service.release(groups);
        self.step_replica(now, inputs);
    }

    /// Ends a request.
    pub fn end_request(&mut self, now: LocalTime, group: GroupId) {
        if self
            .held
            .as_mut()
            .is_some_and(|held| held.replica.right.end_request(group))
        {
            self.finish_expired(now);
        }
    }

    /// The leases under which the node serves, ascending by group: all, or those after a group.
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

    /// The expiration of the leases that were prolonged last. `None` if the common expiration is
    /// too late for that: while most leases are only offered, it can be theirs.
    pub fn prolonged_until(&self, now: LocalTime) -> Option<HybridTimestamp> {
        let held = self.held.as_ref()?;
        let longest = held
            .welcome
            .lease_interval
            .saturating_add(held.welcome.max_skew);
        let common = held.replica.batch().common_expiration();
        (common.time() <= held.time(now)? + longest).then_some(common)
    }

    /// Number of these leases.
    pub fn served_count(&self, now: LocalTime) -> u64 {
        self.replica(now)
            .map_or(0, |(replica, time)| replica.served_count(time))
    }

    /// After a long stop, only the window in which it began and the latest one are closed.
    fn close_window(&mut self, now: LocalTime) {
        let Some(time) = self.held.as_ref().and_then(|held| held.time(now)) else {
            return;
        };
        let present = window_at(time);
        self.window.get_or_insert(present);
        while let Some(ended) = self.window.filter(|window| *window < present) {
            self.window = Some((ended + 1).max(present - 1));
            self.outputs.push(NodeOutput::Window(Box::new(
                self.load_meter.close_window(ended),
            )));
        }
    }

    /// Gives up the lease of a group, in favour of the candidate if there is one.
    pub fn resign(&mut self, now: LocalTime, group: GroupId, candidate: Option<NodeName>) {
        self.step_replica(now, vec![Input::Resign(group, candidate)]);
    }

    /// Prepares the end of the node: it gets no new leases, and those that it has are not
    /// prolonged.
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

    /// Whether the node may end: it is leaving, and done with all its leases.
    #[inline]
    pub fn has_left(&self, now: LocalTime) -> bool {
        self.is_leaving
            && self
                .replica(now)
                .is_none_or(|(replica, time)| replica.has_left(time))
    }

    /// Whether the node is going to end.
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
