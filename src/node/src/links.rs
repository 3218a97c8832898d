//! [`Links`] keeps a node's connection to each driver, with the estimate of that driver's clock. It
//! also decides when to connect again, and how long a handshake may take.

use std::time::Duration;

use leasehold_exchange::connection::CloseReason;
use leasehold_exchange::message::Welcome;
use leasehold_exchange::node_connection::NodeConnection;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::time::{DurationExt, LocalTime, MICROSECOND, scaled};

use crate::clock::ClusterClock;
use crate::held_leases::DriverView;

/// How long the node waits before it connects again to a driver whose connection has closed or
/// failed. The delay shrinks in proportion if the leases are shorter than `SHORT_LEASE`.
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

/// The links of a node to all its drivers.
#[derive(Debug)]
pub(crate) struct Links {
    /// The connection to each driver, by the driver's index.
    links: Vec<Link>,
    /// The heartbeat interval from the last handshake with any driver, which sets the time-out of
    /// the next handshake. `None` until one has succeeded.
    heartbeat: Option<Duration>,
    /// The heartbeat interval that sets the time-out of a handshake while no driver has named the
    /// real one. It doubles after each time-out, because the network may be very slow.
    assumed_heartbeat: Duration,
}

/// The state of the node's connection to one driver.
#[derive(Debug)]
enum Link {
    /// There is no connection, and the node tries to open one at this time.
    Closed(LocalTime),
    Connecting,
    Open(Box<OpenLink>),
}

/// An open connection, with what the node has learned over it.
#[derive(Debug)]
pub(crate) struct OpenLink {
    pub connection: NodeConnection,
    /// The driver's settings and the estimate of its clock. `None` until the handshake has
    /// succeeded.
    pub driver: Option<DriverView>,
    pub pending: Option<PendingLeases>,
}

/// A batch that the node has received, but can't apply until the driver that sent it has also sent
/// its time. Without that time, the node can't tell when the leases expire.
#[derive(Debug)]
pub(crate) struct PendingLeases {
    pub update: LeaseUpdate,
    pub term: u64,
}

impl Links {
    /// Creates closed links, which are all due to be opened.
    pub(crate) fn new(now: LocalTime, drivers: usize) -> Self {
        Self {
            links: (0..drivers).map(|_| Link::Closed(now)).collect(),
            heartbeat: None,
            assumed_heartbeat: FIRST_HEARTBEAT,
        }
    }

    #[inline]
    pub(crate) fn get(&self, driver: usize) -> Option<&OpenLink> {
        match self.links.get(driver)? {
            Link::Open(link) => Some(link),
            _ => None,
        }
    }

    pub(crate) fn get_mut(&mut self, driver: usize) -> Option<&mut OpenLink> {
        match self.links.get_mut(driver)? {
            Link::Open(link) => Some(link),
            _ => None,
        }
    }

    pub(crate) fn view(&self, driver: usize) -> Option<DriverView> {
        self.get(driver)?.driver
    }

    fn iter_mut(&mut self) -> impl Iterator<Item = &mut OpenLink> {
        self.links.iter_mut().filter_map(|link| match link {
            Link::Open(link) => Some(&mut **link),
            _ => None,
        })
    }

    pub(crate) fn connections(&mut self) -> impl Iterator<Item = &mut NodeConnection> {
        self.iter_mut().map(|link| &mut link.connection)
    }

    pub(crate) fn request_heartbeats(&mut self, now: LocalTime) {
        self.connections()
            .for_each(|connection| connection.request_heartbeat(now));
    }

    /// When each closed link is due to be opened.
    pub(crate) fn reconnect_times(&self) -> impl Iterator<Item = LocalTime> {
        self.links.iter().filter_map(|link| match link {
            Link::Closed(at) => Some(*at),
            _ => None,
        })
    }

    /// Finds a closed link that is due, marks it as connecting, and returns its index.
    #[inline]
    pub(crate) fn poll_connect(&mut self, now: LocalTime) -> Option<usize> {
        let mut links = self.links.iter_mut().enumerate();
        let (driver, link) =
            links.find(|(_, link)| matches!(link, Link::Closed(at) if *at <= now))?;
        *link = Link::Connecting;
        Some(driver)
    }

    /// The heartbeat interval from which the time-out of the next handshake is computed.
    ///
    /// The connection can break during the handshake without any error at the node. To notice that
    /// as quickly as on an established connection, the handshake gets the same time-out. See the
    /// test `handshake_times_out_as_soon_as_an_established_connection`.
    pub(crate) fn handshake_heartbeat(&self) -> Duration {
        self.heartbeat
            .unwrap_or(self.assumed_heartbeat)
            .clamp(MIN_HANDSHAKE_HEARTBEAT, MAX_HANDSHAKE_HEARTBEAT)
    }

    pub(crate) fn open(&mut self, driver: usize, connection: NodeConnection) {
        if let Some(link) = self.links.get_mut(driver) {
            *link = Link::Open(Box::new(OpenLink {
                connection,
                driver: None,
                pending: None,
            }));
        }
    }

    /// Closes a link, and schedules the next attempt to connect.
    pub(crate) fn close(&mut self, now: LocalTime, driver: usize, lease_interval: Duration) {
        let reason = self
            .get(driver)
            .and_then(|link| link.connection.close_reason());
        // The connection has timed out, perhaps because the network is so slow that no handshake
        // can finish in time. Until a driver has named its heartbeat interval, `assumed_heartbeat`
        // sets that time-out, so the node would never connect unless it raised this value. The
        // scenario `stuck-handshake-1` reaches this.
        if matches!(reason, Some(CloseReason::IdleTimeout(_))) {
            self.assumed_heartbeat = self.assumed_heartbeat.saturating_mul(2);
        }
        if let Some(link) = self.links.get_mut(driver) {
            *link = Link::Closed(now + scaled(RECONNECT_DELAY, lease_interval));
        }
    }

    /// Keeps the settings that a driver has sent, in its handshake or after they have changed.
    pub(crate) fn on_welcome(&mut self, driver: usize, welcome: Welcome) {
        self.heartbeat = Some(welcome.heartbeat);
        let Some(link) = self.get_mut(driver) else {
            return;
        };
        // If the driver's reply to a heartbeat takes longer than this, the node ignores the time in
        // it. Leases are renewed when half of their interval is left, so on such a slow connection
        // each renewal would come too late anyway.
        let max_round_trip = welcome.lease_interval.max(welcome.max_skew) / 2;
        let mut clock = link
            .driver
            .map_or(ClusterClock::new(Duration::ZERO), |view| view.clock);
        clock.max_round_trip = max_round_trip.floor_millis();
        link.driver = Some(DriverView { welcome, clock });
    }

    /// Allows for a forward step of the wall clock in the estimate of each driver's clock.
    pub(crate) fn on_wall_clock_step(&mut self, now: LocalTime, step: Duration) {
        for link in self.iter_mut() {
            if let Some(DriverView { welcome, clock }) = &mut link.driver {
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
    }
}
