//! [`Faults`]: which parts of the cluster work, judged only by the faults that were injected.

use std::time::Duration;

use leasehold_exchange::packet::HANDOVER_VERSION;
use leasehold_format::model::time::{DurationExt, SignedDuration};
use leasehold_metadata::catalog::timings::Timings;
use leasehold_scenario::Process;

use crate::cluster::Cluster;
use crate::cluster::network::FaultKind;

/// The state of a process or a link, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) enum Health {
    #[default]
    Working,
    /// The process or link loses or delays some messages, so it can fail again at any moment.
    Unreliable,
    /// The process or link can't do its work, but other processes still get messages from it.
    Blocked,
    /// Other processes get no messages from it.
    Down,
}

use Health::{Blocked, Down, Unreliable, Working};

/// The faults that are in effect.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Faults {
    pub is_store_down: bool,
    /// What faults add to each request of the store.
    pub store_delay: Duration,
    /// The longest delay that faults add to a link that still works.
    pub link_delay: Duration,
    /// Whether a process has a release without handovers.
    pub has_old_release: bool,
    /// The sum of the errors that faults add to the clocks of the drivers' machines.
    pub driver_clock_errors: SignedDuration,
    pub drivers: Vec<DriverFaults>,
    pub nodes: Vec<NodeFaults>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct DriverFaults {
    /// The worse of the health of the process and that of its link to the store.
    pub health: Health,
    /// Whether the driver's watch is cut or late. The driver then misses new tables, and the
    /// reports of other drivers.
    pub is_watch_late: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct NodeFaults {
    /// The health of the process, or that of its link to the store if it needs one.
    pub health: Health,
    /// The node's links that don't work, each with the index of its driver.
    pub links: Vec<(usize, Health)>,
    /// How often the node has crashed or was paused.
    pub stops: u64,
    pub is_paused: bool,
    pub is_service_down: bool,
    /// Whether the node is stopping as planned, has stopped as planned, or was removed.
    pub is_leaving: bool,
    /// The error that a fault adds to the node's wall clock.
    pub clock_error: SignedDuration,
    /// Whether the node's clock is ahead by more than the skew, or has an injected error that not
    /// all nodes have.
    pub has_wrong_clock: bool,
}

impl NodeFaults {
    pub(crate) fn link(&self, driver: usize) -> Health {
        let link = self.links.iter().find(|(index, _)| *index == driver);
        link.map_or(Working, |(_, health)| *health)
    }

    /// Whether the node can get a new lease from the driver with this index.
    pub(crate) fn works_with(&self, driver: usize) -> bool {
        self.health.max(self.link(driver)) == Working
            && !self.is_leaving
            && !self.has_wrong_clock
            && !self.is_service_down
    }
}

impl Faults {
    /// The faults that are in effect in a cluster now. `longest` has the longest timings that may
    /// be in force.
    pub(crate) fn of(cluster: &Cluster, longest: &Timings) -> Self {
        let now = cluster.now();
        let scenario = cluster.first_scenario();
        let drivers = cluster.drivers();
        let network = cluster.network();
        let store = cluster.store_process();
        let max_delay = scenario.timings.tick.min(scenario.failures.detection) / 8;
        // The delay from which a link counts as blocked. A driver with a shorter delay still sends
        // some leases before they expire.
        let blocking_delay = |from| match from {
            Process::Driver(_) => longest.lease_interval,
            _ => (longest.lease_interval / 2).floor_millis() + longest.tick,
        };
        let mut link_delay = Duration::ZERO;
        // The health of a link. `is_stream` is true for a connection, which keeps the order of its
        // messages.
        let mut link = |from, to, is_stream: bool| {
            let (mut health, mut delay, mut jitter) = (Working, Duration::ZERO, Duration::ZERO);
            for kind in network
                .effects_on(from, to, now)
                .chain(network.effects_on(to, from, now))
            {
                match kind {
                    FaultKind::Cut | FaultKind::Clog => {
                        return if network.is_cut(from, to) {
                            Down
                        } else {
                            Blocked
                        };
                    }
                    FaultKind::Lose(_) => health = Unreliable,
                    FaultKind::Corrupt(_) if is_stream => health = Unreliable,
                    FaultKind::Slow(extra) => delay += extra,
                    FaultKind::Reorder(extra) if !is_stream => jitter += extra,
                    _ => {}
                }
            }
            if delay > blocking_delay(from) {
                return Blocked;
            } else if delay + jitter > max_delay {
                return Unreliable;
            }
            link_delay = link_delay.max(delay + jitter);
            health
        };
        let is_watch_late = |to| {
            network
                .effects_on(Process::Store, to, now)
                .any(|kind| matches!(kind, FaultKind::CutWatch | FaultKind::LagWatch(_)))
        };
        let is_beyond_skew =
            |ahead: SignedDuration| ahead.unsigned_abs() > scenario.timings.max_skew;
        let errors = cluster.nodes().iter().map(|node| node.clock.error(now));
        let first_error = errors.clone().next().unwrap_or_default();
        let usual_error = if errors.len() > 1 && errors.clone().all(|error| error == first_error) {
            first_error
        } else {
            SignedDuration::ZERO
        };

        let mut faults = Self {
            is_store_down: !store.accepts_writes(now),
            store_delay: store.injected_delay(now),
            has_old_release: scenario.exchange.max_version < HANDOVER_VERSION,
            ..Self::default()
        };
        for (index, driver) in drivers.iter().enumerate() {
            let has_wrong_clock = driver.clock_error != SignedDuration::ZERO
                && driver.clock.error(now) != usual_error;
            let health = if (driver.running.is_none() && !driver.has_failed)
                || driver.mailbox.is_paused()
                || has_wrong_clock
            {
                Down
            } else if now < driver.blocked_until {
                Blocked
            } else if is_beyond_skew(driver.clock.ahead(now)) {
                Unreliable
            } else {
                Working
            };
            faults.driver_clock_errors = faults.driver_clock_errors + driver.clock.error(now);
            faults.has_old_release |= driver.exchange_version < HANDOVER_VERSION;
            faults.drivers.push(DriverFaults {
                health: health.max(link(Process::Driver(index), Process::Store, false)),
                is_watch_late: is_watch_late(Process::Driver(index)),
            });
        }
        for node in cluster.nodes() {
            let process = Process::Node(node.index);
            let is_ahead = is_beyond_skew(node.clock.ahead(now));
            let is_leaving = node.leaving_since.is_some() || !cluster.is_member(node.index);
            let health =
                if (node.id().is_none() && !node.has_failed && !is_leaving) || node.is_paused() {
                    Down
                } else if node.uses_push() {
                    Working
                } else if now < node.silent_until {
                    Blocked
                } else if is_ahead || is_watch_late(process) {
                    Unreliable
                } else {
                    link(process, Process::Store, true).min(Blocked)
                };
            let links = (0..drivers.len()).map(|driver| {
                (
                    driver,
                    link(process, Process::Driver(driver), node.uses_push()),
                )
            });
            faults.has_old_release |= node.exchange_version < HANDOVER_VERSION;
            faults.nodes.push(NodeFaults {
                health,
                links: links.filter(|(_, health)| *health != Working).collect(),
                stops: node.stops,
                is_paused: node.is_paused(),
                is_service_down: node.is_service_down(now),
                is_leaving,
                clock_error: node.clock.error(now),
                has_wrong_clock: is_ahead || node.clock.error(now) != usual_error,
            });
        }
        Self {
            link_delay,
            ..faults
        }
    }

    pub(crate) fn driver(&self, index: usize) -> DriverFaults {
        self.drivers.get(index).copied().unwrap_or_default()
    }

    /// Whether any driver works.
    pub(crate) fn has_driver(&self) -> bool {
        self.drivers.iter().any(|driver| driver.health == Working)
    }

    /// Whether a **partial** fault lasts: one that does not simply keep a process down, such as a
    /// lossy link or blocked writes.
    pub(crate) fn has_partial_faults(&self) -> bool {
        let is_partial = |health| matches!(health, Unreliable | Blocked);
        self.drivers
            .iter()
            .any(|driver| is_partial(driver.health) || driver.is_watch_late)
            || self
                .nodes
                .iter()
                .any(|node| is_partial(node.health) || !node.links.is_empty())
    }

    /// Whether a working driver reaches one of these replicas, and no driver that does not may be
    /// active instead.
    ///
    /// Only one driver is active. If the drivers reach different nodes, some groups can be left
    /// without a server.
    pub(crate) fn can_serve(&self, replicas: &[usize]) -> bool {
        let reaches = |driver| {
            replicas
                .iter()
                .filter_map(|index| self.nodes.get(*index))
                .any(|node| node.works_with(driver))
        };
        let nodes = || {
            self.nodes
                .iter()
                .filter(|node| node.health != Down && !node.is_leaving)
        };
        let reached = |driver| {
            nodes()
                .filter(|node| node.health.max(node.link(driver)) == Working)
                .count()
        };
        let heard = |driver| nodes().filter(|node| node.link(driver) != Down).count();
        let mut drivers =
            (0..self.drivers.len()).filter(|index| self.driver(*index).health < Blocked);
        let others = drivers.clone();
        drivers.any(|driver| {
            self.driver(driver) == DriverFaults::default()
                && reaches(driver)
                && others
                    .clone()
                    .all(|other| reaches(other) || heard(other) < reached(driver))
        })
    }
}
