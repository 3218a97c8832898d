//! Opens and closes a node's connections to the drivers, dispatches the messages that arrive on
//! them, and fills in the node's heartbeats.

use std::time::Duration;

use leasehold_exchange::connection::CloseReason;
use leasehold_exchange::message::{Dismissal, HeartbeatStatus, Hello};
use leasehold_exchange::node_connection::{NodeConnection, NodeEvent};
use leasehold_exchange::packet::Version;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::identity::ClusterIdentity;
use leasehold_format::model::time::{LocalTime, SHORT_LEASE, WallTime};

use crate::held_leases::DriverView;
use crate::node::{Node, NodeEnd};
use crate::replica::Input;

/// If a node that was given no cluster id meets drivers of two clusters within this time after its
/// start, it ends, because it is mere chance which of them has answered first. Later it stays with
/// its cluster, and only refuses the other driver.
const FIRST_CONTACT_TIME: Duration = Duration::from_secs(2);

impl Node {
    /// The index of a driver to which the caller should open a connection now, or `None` if no
    /// connection is due. The caller reports the result with [`on_connected`](Self::on_connected)
    /// or [`on_closed`](Self::on_closed).
    #[inline]
    pub fn poll_connect(&mut self, now: LocalTime) -> Option<usize> {
        self.links.poll_connect(now)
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
        let heartbeat = self.links.handshake_heartbeat();
        let mut connection = NodeConnection::new(now, hello, &self.config.batching, heartbeat);
        // The node began to leave before this connection was opened. The driver must learn that
        // too, or it could give the node new leases. See the test
        // `stopping_node_announces_its_end_to_a_driver_that_connects_later`.
        if self.is_leaving {
            connection.leave();
        }
        self.links.open(driver, connection);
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

    /// Records that the connection to a driver has closed, or could not be opened. The node
    /// connects again after a short delay, and its leases stay valid until they expire.
    pub fn on_closed(&mut self, now: LocalTime, driver: usize) {
        let interval = self
            .held
            .as_ref()
            .map_or(SHORT_LEASE, |held| held.welcome.lease_interval);
        self.links.close(now, driver, interval);
        if let Some(held) = &mut self.held {
            held.driver.take_if(|followed| *followed == driver);
        }
    }

    /// Handles the next bytes that have arrived on the connection to a driver. They need not be
    /// whole packets.
    pub fn on_received(&mut self, now: LocalTime, driver: usize, bytes: &[u8]) {
        self.detect_pause(now);
        let mut events = std::mem::take(&mut self.received);
        if let Some(link) = self.links.get_mut(driver) {
            link.connection.receive(now, bytes, &mut events);
        }
        for event in events.drain(..) {
            if let NodeEvent::Welcome(welcome) = &event
                && !self.admit(now, driver, welcome.cluster)
            {
                return;
            }
            if self.links.get(driver).is_none() || self.failure.is_some() {
                return;
            }
            match event {
                NodeEvent::Welcome(welcome) => {
                    self.links.on_welcome(driver, welcome);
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
            if let Some(link) = self.links.get_mut(driver) {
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
            for other in (0..self.config.drivers).filter(|other| *other != driver) {
                if let Some(link) = self.links.get_mut(other)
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

    /// Returns the next bytes to send to a driver, or `None` if there are none for now.
    /// `wall_clock` is the time of the node's machine. It is needed for the node's heartbeats,
    /// which tell the driver how far the driver's clock is from that wall clock.
    pub fn poll_transmit(
        &mut self,
        now: LocalTime,
        wall_clock: WallTime,
        driver: usize,
    ) -> Option<Vec<u8>> {
        if self.links.get(driver)?.connection.is_heartbeat_due(now) {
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
            self.links.get_mut(driver)?.connection.set_status(status);
        }
        self.links.get_mut(driver)?.connection.poll_transmit(now)
    }

    /// When the connection to a driver next needs attention if nothing else happens, because bytes
    /// are due or the connection times out. Call [`tick`](Self::tick) and
    /// [`poll_transmit`](Self::poll_transmit) then. `None` if there is no open connection.
    #[inline]
    pub fn next_transmit_at(&self, driver: usize) -> Option<LocalTime> {
        Some(self.links.get(driver)?.connection.next_at())
    }

    /// Why the caller must close the connection to a driver and call
    /// [`on_closed`](Self::on_closed). `None` while the connection is usable, or if there is none.
    #[inline]
    pub fn close_reason(&self, driver: usize) -> Option<&CloseReason> {
        self.links.get(driver)?.connection.close_reason()
    }

    /// The protocol version in use, once a driver has accepted the node.
    pub fn version(&self, driver: usize) -> Option<Version> {
        self.links.get(driver)?.connection.version()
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
            .links
            .view(driver)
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
}
