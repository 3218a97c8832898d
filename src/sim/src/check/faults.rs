//! [`Faults`]: which parts of the cluster work, judged only by the faults that were injected.

use leasehold_driver::catalog::timings::Timings;
use leasehold_exchange::packet::HANDOVER_VERSION;
use leasehold_format::model::time::{MICROS_PER_MILLI, Micros};
use leasehold_scenario::Process;

use crate::cluster::Cluster;
use crate::cluster::network::FaultKind;

/// The state of a process or a link, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) enum Health {
    #[default]
    Working,
    /// It loses or delays some messages, so it can fail again at any moment.
    Unreliable,
    /// It can't do its work, but others still get messages from it.
    Blocked,
    /// Others get no messages from it.
    Down,
}

use Health::{Blocked, Down, Unreliable, Working};

/// The faults that are in effect.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Faults {
    pub is_store_down: bool,
    /// What faults add to each request of the store.
    pub store_delay: Micros,
    /// The longest delay that faults add to a link that still works.
    pub link_delay: Micros,
    /// Whether a process has a release without handovers.
    pub has_old_release: bool,
    pub drivers: Vec<DriverFaults>,
    pub nodes: Vec<NodeFaults>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct DriverFaults {
    /// Of the process and its link to the store.
    pub health: Health,
    /// Whether its watch is cut or late. It then misses new tables, and the reports of other drivers.
    pub is_watch_late: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct NodeFaults {
    /// Of the process, and of its link to the store if it needs one.
    pub health: Health,
    /// Its links that don't work, by driver.
    pub links: Vec<(usize, Health)>,
    /// How often it has crashed or was paused.
    pub stops: u64,
    pub is_paused: bool,
    pub is_service_down: bool,
    /// Whether it is stopping as planned, has stopped so, or was removed.
    pub is_leaving: bool,
    /// Error of its wall clock, and whether most nodes have another.
    pub clock: (i64, bool),
}

impl NodeFaults {
    pub(crate) fn link(&self, driver: usize) -> Health {
        let link = self.links.iter().find(|(it, _)| *it == driver);
        link.map_or(Working, |(_, health)| *health)
    }

    /// Whether it can get a new lease from a driver.
    pub(crate) fn works_with(&self, driver: usize) -> bool {
        self.health.max(self.link(driver)) == Working
            && !self.is_leaving
            && !self.clock.1
            && !self.is_service_down
    }
}

impl Faults {
    /// `longest` has the longest timings that may be in force.
    pub(crate) fn of(cluster: &Cluster, longest: &Timings) -> Self {
        let (now, scenario, (drivers, network, store)) = (
            cluster.now(),
            cluster.first_scenario(),
            cluster.environment(),
        );
        let max_delay =
            scenario.timings.tick_ms.min(scenario.failures.detection_ms) * MICROS_PER_MILLI / 8;
        // A driver with a shorter delay still sends some leases before they expire.
        let blocking_delay = |from| {
            MICROS_PER_MILLI
                * match from {
                    Process::Driver(_) => longest.lease_interval_ms,
                    _ => longest.lease_interval_ms / 2 + longest.tick_ms,
                }
        };
        let mut link_delay = 0;
        // A stream keeps the order of its messages.
        let mut link = |from, to, is_stream: bool| {
            let (mut health, mut delay, mut jitter) = (Working, 0, 0);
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
                .any(|it| matches!(it, FaultKind::CutWatch | FaultKind::LagWatch(_)))
        };
        let is_beyond_skew =
            |ahead: i64| ahead.unsigned_abs() > scenario.timings.max_skew_ms * MICROS_PER_MILLI;
        let errors = cluster.nodes().iter().map(|it| it.clock.error(now));
        let first_error = errors.clone().next().unwrap_or(0);
        let usual_error = if errors.len() > 1 && errors.clone().all(|it| it == first_error) {
            first_error
        } else {
            0
        };

        let mut faults = Self {
            is_store_down: !store.accepts_writes(now),
            store_delay: store.injected_delay(now),
            has_old_release: scenario.exchange.max_version < HANDOVER_VERSION,
            ..Self::default()
        };
        for (index, driver) in drivers.iter().enumerate() {
            let has_wrong_clock = driver.clock_error != 0 && driver.clock.error(now) != usual_error;
            let health = match () {
                () if (driver.running.is_none() && !driver.has_failed)
                    || driver.mailbox.is_paused()
                    || has_wrong_clock =>
                {
                    Down
                }
                () if now < driver.blocked_until => Blocked,
                () if is_beyond_skew(driver.clock.ahead(now)) => Unreliable,
                () => Working,
            };
            faults.has_old_release |= driver.exchange_version < HANDOVER_VERSION;
            faults.drivers.push(DriverFaults {
                health: health.max(link(Process::Driver(index), Process::Store, false)),
                is_watch_late: is_watch_late(Process::Driver(index)),
            });
        }
        for node in cluster.nodes() {
            let (process, is_ahead) = (
                Process::Node(node.index),
                is_beyond_skew(node.clock.ahead(now)),
            );
            let is_leaving = node.leaving_since.is_some() || !cluster.is_member(node.index);
            let health = match () {
                () if (node.id().is_none() && !node.has_failed && !is_leaving)
                    || node.is_paused() =>
                {
                    Down
                }
                () if node.uses_push() => Working,
                () if now < node.silent_until => Blocked,
                () if is_ahead || is_watch_late(process) => Unreliable,
                () => link(process, Process::Store, true).min(Blocked),
            };
            let links = (0..drivers.len())
                .map(|it| (it, link(process, Process::Driver(it), node.uses_push())));
            faults.has_old_release |= node.exchange_version < HANDOVER_VERSION;
            faults.nodes.push(NodeFaults {
                health,
                links: links.filter(|(_, health)| *health != Working).collect(),
                stops: node.stops,
                is_paused: node.is_paused(),
                is_service_down: node.is_service_down(now),
                is_leaving,
                clock: (
                    node.clock.error(now),
                    is_ahead || node.clock.error(now) != usual_error,
                ),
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
        self.drivers.iter().any(|it| it.health == Working)
    }

    /// Whether a fault lasts that does more than keep a process down.
    pub(crate) fn has_partial_faults(&self) -> bool {
        let is_partial = |health| matches!(health, Unreliable | Blocked);
        self.drivers
            .iter()
            .any(|it| is_partial(it.health) || it.is_watch_late)
            || self
                .nodes
                .iter()
                .any(|it| is_partial(it.health) || !it.links.is_empty())
    }

    /// Whether a working driver reaches one of these replicas, and no driver that does not may be active instead.
    ///
    /// Only one driver is active. If the drivers reach different nodes, some groups can be left without a server.
    pub(crate) fn can_serve(&self, replicas: &[usize]) -> bool {
        let reaches = |driver| {
            replicas
                .iter()
                .filter_map(|it| self.nodes.get(*it))
                .any(|it| it.works_with(driver))
        };
        let nodes = || {
            self.nodes
                .iter()
                .filter(|it| it.health != Down && !it.is_leaving)
        };
        let reached = |driver| {
            nodes()
                .filter(|it| it.health.max(it.link(driver)) == Working)
                .count()
        };
        let heard = |driver| nodes().filter(|it| it.link(driver) != Down).count();
        let mut drivers = (0..self.drivers.len()).filter(|it| self.driver(*it).health < Blocked);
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
