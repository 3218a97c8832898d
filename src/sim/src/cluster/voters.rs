//! Keeps track of the nodes that also run the store and a driver, for the model `ignite-3`.
//!
//! In Ignite, the store is a Raft group on some of the nodes, its *voters*, and the driver on the
//! store's leader is the active one. A driver therefore crashes and pauses with its node, and the
//! store has no leader until another driver takes over. Without a majority of its voters, the
//! store answers no request. In the model `leasehold`, the drivers are separate processes, and
//! there are no voters.

use leasehold_metastorage::store::Revision;
use leasehold_scenario::{Process, ProcessNames, Scenario, StoreMajority};

use crate::cluster::network::Network;
use crate::cluster::process::{NodeProcess, SimulatedDriver};

/// In Ignite, the store is a Raft group on some of the nodes, its *voters*, and each of them also
/// runs a driver. This records which node each driver runs on, and which of these nodes is the
/// store's Raft leader. Nodes and drivers are identified by their indexes.
#[derive(Debug)]
pub(super) struct Voters {
    /// The index of each driver's node. Empty if the drivers are separate processes.
    hosts: Vec<usize>,
    /// The driver with the newest epoch. Its node counts as the leader of the store.
    leader: Option<ElectedDriver>,
    /// Whether the store has been without a majority at any time of the run.
    pub has_lost_majority: bool,
}

/// A driver that has become active. The epoch must stay the first field, so that the derived
/// ordering makes the driver with the newest epoch the greatest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct ElectedDriver {
    epoch: Revision,
    index: usize,
    /// How often the driver's process had started or stopped when it became active. If the driver
    /// has a different count now, the process that became active has stopped.
    incarnation: u64,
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
            has_lost_majority: false,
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

    /// Records that a driver has become active with this epoch. A driver's report of its takeover
    /// can come late, when another driver has already replaced it. So the report is ignored if a
    /// newer epoch is known.
    pub(crate) fn on_active(&mut self, epoch: Revision, driver: usize, incarnation: u64) {
        self.leader = self.leader.max(Some(ElectedDriver {
            epoch,
            index: driver,
            incarnation,
        }));
    }

    /// Whether no voter reaches a majority of the voters. A voter is lost if its node is down or
    /// paused, or if the node or its driver is cut off from the store.
    pub(crate) fn is_majority_lost(
        &self,
        scenario: &Scenario,
        nodes: &[NodeProcess],
        network: &Network,
    ) -> bool {
        // A forecast of `plan` can move the drivers away from the voters, and then stalls the store
        // itself, by the same rule.
        if self.hosts.is_empty() || scenario.chosen_driver_hosts.is_some() {
            return false;
        }
        let working = self.hosts.iter().enumerate().filter(|&(driver, &host)| {
            nodes[host].id().is_some()
                && !nodes[host].is_paused()
                && !network.is_severed(Process::Node(host), Process::Store)
                && !network.is_severed(Process::Driver(driver), Process::Store)
        });
        let working = working.map(|(_, host)| Process::Node(*host));
        let voters = self.hosts.len();
        working.clone().all(|leader| {
            let is_reached =
                |voter: &Process| *voter == leader || !network.is_severed(leader, *voter);
            let lost = voters - working.clone().filter(is_reached).count();
            let rules = scenario.world_rules();
            rules.store_majority(voters as u32, voters as u32, lost) == StoreMajority::Lost
        })
    }

    /// Whether the store has no working leader: the leader's node has stopped or is paused, and no
    /// other driver has taken over yet. Always false if the drivers are separate processes.
    pub(crate) fn is_leader_away(&self, drivers: &[SimulatedDriver]) -> bool {
        self.leader.is_some_and(|leader| {
            let driver = self.host_of(leader.index).and(drivers.get(leader.index));
            driver.is_some_and(|driver| {
                driver.incarnation != leader.incarnation || driver.mailbox.is_paused()
            })
        })
    }
}
