//! Finds out which processes and links work at one moment.
//!
//! [`Faults`] goes only by the faults that the scenario has injected, and not by what drivers and
//! nodes believe or do. Otherwise a bug that makes a driver halt would justify its own outage.
//! `FaultModel` compares successive values of `Faults` to see which faults have started or ended.

use std::time::Duration;

use leasehold_exchange::packet::HANDOVER_VERSION;
use leasehold_format::model::time::{DurationExt, SignedDuration};
use leasehold_metadata::catalog::timings::Timings;
use leasehold_scenario::Process;

use crate::cluster::Cluster;
use crate::cluster::network::FaultKind;
use crate::cluster::process::{NodeProcess, SimulatedDriver};

/// How well a process or a link works. The variants are ordered from best to worst, so `max` gives
/// the worse of two.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) enum Health {
    #[default]
    Working,
    /// The process or link loses or delays some messages, so it can fail again at any moment.
    Unreliable,
    /// The process or link can't do its work, but other processes can still get some messages from
    /// it. Examples are a driver whose batches don't reach the store, and a very slow link.
    Blocked,
    /// No messages come from the process, or get through the link.
    Down,
}

use Health::{Blocked, Down, Unreliable, Working};

/// The injected faults that affect the store, each driver and each node at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Faults {
    pub is_store_down: bool,
    /// The delay that faults add to each request to the store.
    pub store_delay: Duration,
    /// The longest delay that faults add to a link that still works.
    pub link_delay: Duration,
    /// Whether some process is limited to a version of the exchange protocol that has no
    /// handovers.
    pub has_old_release: bool,
    /// The sum of the errors that faults add to the wall clocks of the drivers' machines. If the
    /// sum grows, one of these clocks has been set forwards.
    pub driver_clock_errors: SignedDuration,
    pub drivers: Vec<DriverFaults>,
    pub nodes: Vec<NodeFaults>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct DriverFaults {
    /// The health of the driver's process or of its link to the store, whichever is worse.
    pub health: Health,
    /// Whether the watch through which the driver receives the store's changes is cut or delayed.
    /// The driver then does not learn in time of new tables, or of what other drivers have stored,
    /// such as their heartbeats.
    pub is_watch_late: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct NodeFaults {
    /// The health of the node's process. In the model `ignite-3`, nodes watch the store, so their
    /// link to the store counts too.
    pub health: Health,
    /// The faulty links between the node and drivers, each with the index of its driver.
    pub links: Vec<(usize, Health)>,
    /// How often the node has crashed or was paused. The count reveals a crash even if the node is
    /// already running again.
    pub stops: u64,
    pub is_paused: bool,
    pub is_service_down: bool,
    /// Whether the node is stopping as planned, has stopped as planned, or was removed.
    pub is_leaving: bool,
    /// The error that a fault adds to the node's wall clock.
    pub clock_error: SignedDuration,
    /// Whether the node's clock is off by more than the maximum skew, or has an injected error
    /// that the other nodes don't share.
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
    /// Collects the faults that affect a cluster now. The timings can change during a run, so
    /// `longest` has the longest ones that any process may still be using.
    pub(crate) fn of(cluster: &Cluster, longest: &Timings) -> Self {
        let now = cluster.now();
        let store = cluster.store_process();
        let mut scan = FaultScan::new(cluster, longest);
        let mut faults = Self {
            is_store_down: !store.accepts_writes(now),
            store_delay: store.injected_delay(now),
            has_old_release: cluster.first_scenario().exchange.max_version < HANDOVER_VERSION,
            ..Self::default()
        };
        for (index, driver) in cluster.drivers().iter().enumerate() {
            faults.driver_clock_errors = faults.driver_clock_errors + driver.clock.error(now);
            faults.has_old_release |= driver.exchange_version < HANDOVER_VERSION;
            faults.drivers.push(scan.driver(index, driver));
        }
        for node in cluster.nodes() {
            faults.has_old_release |= node.exchange_version < HANDOVER_VERSION;
            faults.nodes.push(scan.node(node));
        }
        faults.link_delay = scan.link_delay;
        faults
    }

    pub(crate) fn driver(&self, index: usize) -> DriverFaults {
        self.drivers.get(index).copied().unwrap_or_default()
    }

    /// Whether at least one driver runs without a fault, and has a working link to the store.
    pub(crate) fn has_driver(&self) -> bool {
        self.drivers.iter().any(|driver| driver.health == Working)
    }

    /// Whether some process has a *partial* fault, which disturbs the process without simply
    /// stopping it. Examples are a lossy link and blocked writes. The cluster can detect such
    /// faults only by time-outs, so they get the largest budget.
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

    /// Whether the cluster can be expected to serve a partition whose replicas are on the nodes
    /// with these indexes.
    ///
    /// It is not enough that some working driver reaches a replica, because only one driver is
    /// active, and a standby only takes over if it reaches more nodes in total. So each other
    /// driver that could be active must also reach a replica, or must reach fewer nodes.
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
        // `min_reached` and `max_reached` are the bounds of the number of nodes that a driver
        // considers reachable. It certainly counts the working nodes with a working link to it, and
        // possibly any other node from which some messages still arrive.
        let min_reached = |driver| {
            nodes()
                .filter(|node| node.health.max(node.link(driver)) == Working)
                .count()
        };
        let max_reached = |driver| nodes().filter(|node| node.link(driver) != Down).count();
        let mut drivers =
            (0..self.drivers.len()).filter(|index| self.driver(*index).health < Blocked);
        let others = drivers.clone();
        drivers.any(|driver| {
            self.driver(driver) == DriverFaults::default()
                && reaches(driver)
                && others
                    .clone()
                    .all(|other| reaches(other) || max_reached(other) < min_reached(driver))
        })
    }
}

/// Judges the health of the links, drivers and nodes of a cluster, for [`Faults::of`].
struct FaultScan<'a> {
    cluster: &'a Cluster,
    longest: &'a Timings,
    /// A link still counts as working if faults delay a round trip by at most this time.
    max_delay: Duration,
    /// The error that the wall clocks of all nodes share, or zero.
    usual_error: SignedDuration,
    /// The longest delay of the working links that were judged so far.
    link_delay: Duration,
}

impl<'a> FaultScan<'a> {
    fn new(cluster: &'a Cluster, longest: &'a Timings) -> Self {
        let now = cluster.now();
        let scenario = cluster.first_scenario();
        let errors = cluster.nodes().iter().map(|node| node.clock.error(now));
        let first_error = errors.clone().next().unwrap_or_default();
        // If the wall clocks of all nodes have the same error, they still agree with each other, so
        // the cluster must keep working. Only a clock with another error counts as wrong. See the
        // scenario `wrong-clocks-at-restart`.
        let usual_error = if errors.len() > 1 && errors.clone().all(|error| error == first_error) {
            first_error
        } else {
            SignedDuration::ZERO
        };
        Self {
            cluster,
            longest,
            max_delay: scenario.timings.tick.min(scenario.failures.detection) / 8,
            usual_error,
            link_delay: Duration::ZERO,
        }
    }

    /// Judges the link between two processes by the faults in both directions. `is_stream` is true
    /// for a connection, which keeps its messages in order but can be broken by a corrupted packet.
    fn link(&mut self, from: Process, to: Process, is_stream: bool) -> Health {
        let (now, network) = (self.cluster.now(), self.cluster.network());
        let (mut health, mut delay, mut jitter) = (Working, Duration::ZERO, Duration::ZERO);
        for kind in network
            .effects_on(from, to, now)
            .chain(network.effects_on(to, from, now))
        {
            match kind {
                FaultKind::Cut | FaultKind::Clog if network.is_cut(from, to) => return Down,
                FaultKind::Cut | FaultKind::Clog => return Blocked,
                FaultKind::Lose(_) => health = Unreliable,
                // A corrupted packet breaks the connection, and the node has to reconnect. See the
                // test `corrupted_packets_are_detected_and_the_node_reconnects`.
                FaultKind::Corrupt(_) if is_stream => health = Unreliable,
                FaultKind::Slow(extra) => delay += extra,
                FaultKind::Reorder(extra) if !is_stream => jitter += extra,
                _ => {}
            }
        }
        // A link with a longer delay than this counts as `Blocked`, and not merely as `Unreliable`.
        // The limit is higher for a driver's link to the store. With a delay of up to a lease
        // interval, a driver still gets some renewals to the nodes in time, so partitions are
        // served and interrupted again and again. See the scenario
        // `slow-driver-and-isolated-standby`.
        let blocking_delay = match from {
            Process::Driver(_) => self.longest.lease_interval,
            _ => (self.longest.lease_interval / 2).floor_millis() + self.longest.tick,
        };
        if delay > blocking_delay {
            return Blocked;
        } else if delay + jitter > self.max_delay {
            return Unreliable;
        }
        self.link_delay = self.link_delay.max(delay + jitter);
        health
    }

    fn driver(&mut self, index: usize, driver: &SimulatedDriver) -> DriverFaults {
        let now = self.cluster.now();
        let has_wrong_clock = driver.clock_error != SignedDuration::ZERO
            && driver.clock.error(now) != self.usual_error;
        // A driver that has halted by itself (`has_failed`) does not count as down, because no
        // injected fault explains that, and so it must not get a budget. A driver that has read its
        // time from a wrong wall clock counts as down although it runs, because the checker does
        // not demand that such a driver becomes active.
        let health = if (driver.running.is_none() && !driver.has_failed)
            || driver.mailbox.is_paused()
            || has_wrong_clock
        {
            Down
        } else if now < driver.blocked_until {
            Blocked
        } else if self.is_beyond_skew(driver.clock.ahead(now)) {
            // The driver's clock is off by more than the maximum skew, which the cluster is not
            // designed for. The test
            // `checker_detects_two_servers_of_a_group_when_clocks_exceed_the_skew` reaches this.
            Unreliable
        } else {
            Working
        };
        DriverFaults {
            health: health.max(self.link(Process::Driver(index), Process::Store, false)),
            is_watch_late: self.is_watch_late(Process::Driver(index)),
        }
    }

    fn node(&mut self, node: &NodeProcess) -> NodeFaults {
        let now = self.cluster.now();
        let process = Process::Node(node.index);
        let is_ahead = self.is_beyond_skew(node.clock.ahead(now));
        let is_leaving = node.leaving_since.is_some() || !self.cluster.is_member(node.index);
        // A node that has halted by itself (`has_failed`) or has stopped as planned does not count
        // as down, so that it gets no budget for a crash. If the drivers send a running node its
        // leases (`uses_push`), only its links to them matter, which are judged below. The
        // remaining branches are for nodes of the model `ignite-3`, which read their leases from
        // the store.
        let health = if (node.id().is_none() && !node.has_failed && !is_leaving) || node.is_paused()
        {
            Down
        } else if node.uses_push {
            Working
        } else if now < node.silent_until {
            // With the fault `leave-node`, the node runs, but Ignite's membership service gets no
            // heartbeats from it. See the test
            // `node_that_leaves_the_topology_loses_its_leases_only_when_they_expire`.
            Blocked
        } else if is_ahead || self.is_watch_late(process) {
            Unreliable
        } else {
            self.link(process, Process::Store, true).min(Blocked)
        };
        let links = (0..self.cluster.drivers().len()).map(|driver| {
            let health = self.link(process, Process::Driver(driver), node.uses_push);
            (driver, health)
        });
        NodeFaults {
            health,
            links: links.filter(|(_, health)| *health != Working).collect(),
            stops: node.stops,
            is_paused: node.is_paused(),
            is_service_down: node.is_service_down(now),
            is_leaving,
            clock_error: node.clock.error(now),
            has_wrong_clock: is_ahead || node.clock.error(now) != self.usual_error,
        }
    }

    fn is_watch_late(&self, process: Process) -> bool {
        let network = self.cluster.network();
        let mut effects = network.effects_on(Process::Store, process, self.cluster.now());
        effects.any(|kind| matches!(kind, FaultKind::CutWatch | FaultKind::LagWatch(_)))
    }

    fn is_beyond_skew(&self, ahead: SignedDuration) -> bool {
        ahead.unsigned_abs() > self.cluster.first_scenario().timings.max_skew
    }
}
