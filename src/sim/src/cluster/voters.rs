//! [`Voters`]: the nodes that run the store and the drivers, in a model in which these are no
//! processes of their own.

use leasehold_metastorage::store::Revision;
use leasehold_scenario::{ProcessNames, Scenario};

use crate::cluster::process::SimulatedDriver;

/// The node of each driver, and the store's leader among them. Nodes and drivers are indexes.
#[derive(Debug)]
pub(super) struct Voters {
    hosts: Vec<usize>,
    /// The driver that was elected last.
    leader: Option<ElectedDriver>,
}

/// A driver that has become active. Later epochs compare greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct ElectedDriver {
    epoch: Revision,
    index: usize,
    generation: u64,
}

impl Voters {
    pub(crate) fn new(scenario: &Scenario, names: &ProcessNames) -> Self {
        let hosts = scenario.driver_hosts();
        Self {
            hosts: hosts
                .iter()
                .filter_map(|name| names.node(name).ok())
                .collect(),
            leader: None,
        }
    }

    /// The node that a driver runs on.
    pub(crate) fn host_of(&self, driver: usize) -> Option<usize> {
        self.hosts.get(driver).copied()
    }

    /// The driver that runs on a node.
    pub(crate) fn driver_on(&self, node: usize) -> Option<usize> {
        self.hosts.iter().position(|host| *host == node)
    }

    /// A driver has become active. It may have been replaced already.
    pub(crate) fn on_active(&mut self, epoch: Revision, driver: usize, generation: u64) {
        self.leader = self.leader.max(Some(ElectedDriver {
            epoch,
            index: driver,
            generation,
        }));
    }

    /// Whether the node of the leader has stopped or is paused, and no other leader was elected
    /// since.
    pub(crate) fn is_leader_away(&self, drivers: &[SimulatedDriver]) -> bool {
        self.leader.is_some_and(
            |ElectedDriver {
                 index, generation, ..
             }| {
                let driver = self.host_of(index).and(drivers.get(index));
                driver.is_some_and(|driver| {
                    driver.generation != generation || driver.mailbox.is_paused()
                })
            },
        )
    }
}
