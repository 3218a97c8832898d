//! The methods through which observers, the daemon and users of the library read a [`Cluster`].

use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::Driver;
use leasehold_driver::election::Role;
use leasehold_driver::messages::LeaseWait;
use leasehold_exchange::stats::{Peer, TrafficCounts};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::ids::{GroupId, NodeId};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::time::ClusterTime;
use leasehold_format::model::topology::Topology;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::members::MemberStates;
use leasehold_node::replica::Replica;
use leasehold_scenario::{Process, ProcessSelector, Scenario};

use crate::cluster::Cluster;
use crate::cluster::network::Network;
use crate::cluster::process::{NodeProcess, SimulatedDriver, StoreProcess, node_index};
use crate::cluster::serving::{Guard, ServingState};

impl Cluster {
    /// The current simulated time. It is the true time, from which the clock of each process can
    /// differ.
    pub fn now(&self) -> ClusterTime {
        self.ctx.now
    }

    /// The simulated time at which this run started.
    pub fn started_at(&self) -> ClusterTime {
        self.ctx.started_at
    }

    /// The scenario, with the current settings.
    pub fn scenario(&self) -> &Scenario {
        &self.ctx.scenario
    }

    /// The scenario as it was at the start, without later changes of its settings. Its timings,
    /// such as the lease interval, are the shortest of the run, because the operation
    /// `scale-timings` never sets shorter ones.
    #[doc(hidden)]
    pub fn first_scenario(&self) -> &Scenario {
        &self.ctx.first_scenario
    }

    /// A hash of all events that a [`Simulation`](crate::Simulation) has handled so far. Two runs
    /// of the same scenario with the same seed have the same hash.
    pub fn trace_hash(&self) -> u64 {
        self.ctx.trace.value()
    }

    /// The number of partitions that no node serves at the moment.
    pub fn unserved_count(&self) -> usize {
        self.serving.unserved_count()
    }
}

#[doc(hidden)]
impl Cluster {
    /// The name by which scenarios and reports refer to a process, such as `node2` or `driver1`.
    pub(crate) fn name_of(&self, process: Process) -> String {
        self.names.name(ProcessSelector::One(process))
    }

    /// Which nodes are draining or removed.
    pub fn member_states(&self) -> &MemberStates {
        self.catalog.members()
    }

    /// The groups whose lease a draining node keeps, because no other node can take it.
    pub fn kept_by(&self, node: &str) -> &[GroupId] {
        self.main_driver()
            .map_or(&[], |driver| driver.placement().kept_by(node))
    }

    /// Whether a node can take leases, as the active driver judges it.
    pub fn can_take_leases(&self, node: &str) -> bool {
        self.main_driver()
            .is_some_and(|driver| driver.placement().can_take_leases(node))
    }

    /// When a node has returned after a failure or a stop, the active driver waits for a while
    /// before it moves leases to that node to balance the numbers of leases. Returns the time that
    /// is left of that wait, or `None` if the driver is not waiting.
    pub fn trusted_in(&self, node: &str) -> Option<Duration> {
        self.main_driver()?.placement().trusted_in(node)
    }

    /// All nodes: up, down or removed.
    pub fn nodes(&self) -> &[NodeProcess] {
        &self.nodes
    }

    pub(crate) fn node(&self, name: &str) -> Option<&NodeProcess> {
        self.nodes.get(node_index(&self.nodes, name)?)
    }

    pub(crate) fn node_with_id(&self, id: NodeId) -> Option<&NodeProcess> {
        self.nodes.iter().find(|node| node.id() == Some(id))
    }

    /// The result of [`NodeProcess::replica`] for the node with this index, at the current time.
    pub(crate) fn replica(&self, node: usize) -> Option<(&Replica, ClusterTime)> {
        self.nodes.get(node)?.replica(self.now())
    }

    /// The leases of each running node that has received any.
    pub(crate) fn node_batches(&self) -> impl Iterator<Item = &LeaseBatch> {
        (0..self.nodes.len()).filter_map(|node| Some(self.replica(node)?.0.batch()))
    }

    /// The cluster's current tables, members and settings, and the replicas of each group.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    /// Whether the cluster was created again with a new generation, but [`Self::catalog`] still
    /// describes the previous generation. That lasts until the simulator copies the catalog of a
    /// driver that belongs to the new generation.
    pub(crate) fn is_catalog_outdated(&self) -> bool {
        self.catalog.record().identity.generation < self.first_catalog.record().identity.generation
    }

    /// The simulator's record of which groups the nodes really serve, and of the outages that it
    /// has measured.
    pub fn serving(&self) -> &ServingState {
        &self.serving
    }

    /// The nodes that are up. If they are connected to the drivers, this is the view of the active
    /// driver. If they watch the store, it is the view of the simulated membership service.
    pub(crate) fn topology(&self) -> &Topology {
        let driver = self
            .main_driver()
            .filter(|_| !self.ctx.scenario.rules().nodes_watch_store);
        driver.map_or(&self.topology, Driver::topology)
    }

    /// The last batch that the store has sent to its watchers.
    pub(crate) fn watched_batch(&self) -> Option<&LeaseUpdate> {
        self.store.latest.as_deref()
    }

    /// Role of each driver; `None` for a driver that is down.
    pub fn driver_roles(&self) -> impl Iterator<Item = Option<Role>> {
        self.drivers.iter().map(SimulatedDriver::role)
    }

    /// Whether the driver with this index is paused. The cause can be a `pause-driver` or
    /// `freeze-driver` fault, or a pause of the node on which the driver runs.
    pub fn is_driver_paused(&self, index: usize) -> bool {
        let driver = self.drivers.get(index);
        driver.is_some_and(|driver| driver.mailbox.is_paused())
    }

    /// Whether a fault of the network keeps a process from doing its work. A driver is cut off if
    /// its link to the store is blocked in either direction. A node is cut off if that is true of
    /// its link to the driver that was active last. A node that watches the store is also cut off
    /// if its link to the store is blocked.
    pub fn is_cut_off(&self, process: Process) -> bool {
        let is_cut =
            |other| self.network.is_cut(process, other) || self.network.is_cut(other, process);
        match process {
            Process::Node(_) => {
                let watches_store = self.scenario().rules().nodes_watch_store;
                is_cut(Process::Driver(self.writing_driver))
                    || (watches_store && is_cut(Process::Store))
            }
            Process::Driver(_) => is_cut(Process::Store),
            Process::Store => false,
        }
    }

    /// The number of groups for which the active driver has found no node that could take the
    /// lease, for example because all their replicas are down.
    pub fn groups_without_candidate(&self) -> usize {
        self.main_driver()
            .map_or(0, |driver| driver.placement().groups_without_candidate())
    }

    /// An active driver that can't rule out that the store has lost leases holds back new leases
    /// until the lost ones have expired. Returns the reason for that wait and the time that is left
    /// of it, or `None` if the driver is not waiting.
    pub fn lease_wait(&self) -> Option<LeaseWait> {
        self.main_driver()?.placement().lease_wait()
    }

    pub(crate) fn group_count(&self) -> u64 {
        self.catalog.tables().group_count()
    }

    /// Traffic of the connections between drivers and nodes so far.
    pub fn exchange_counts(&self) -> TrafficCounts {
        let mut counts = self.stopped_traffic.clone();
        for driver in self.running_drivers() {
            counts.merge(&driver.endpoint().counts());
        }
        counts
    }

    /// The nodes that have ever connected to the active driver.
    pub fn exchange_peers(&self) -> Vec<Peer> {
        let in_flight = |id| self.connections.in_flight(id, Process::Driver(0));
        self.main_driver()
            .map_or(Vec::new(), |driver| driver.endpoint().peers(in_flight))
    }

    /// Number of client requests that no node served.
    pub fn unserved_requests(&self) -> u64 {
        self.clients.unserved
    }

    /// The longest lease interval that was configured at any time in this run.
    pub(crate) fn longest_lease(&self) -> Duration {
        self.longest_lease
    }

    /// The time at which all faults and their delayed effects are over, or `None` before the
    /// scenario's `heal`. It can be later than the `heal`, and so in the future, if the store was
    /// still working on slow requests then, or if delayed watch events were still on their way.
    pub(crate) fn healed_at(&self) -> Option<ClusterTime> {
        self.healed_at
    }

    /// The time that `slow-store` adds to each request at the moment.
    pub fn injected_store_delay(&self) -> Duration {
        self.store.injected_delay(self.now())
    }

    /// Whether an accepted lease is meant to expire instead of being renewed. That is so if the
    /// lease was denied, if its group was dropped, or if its holder has announced a stop, has lost
    /// its replica of the group, or reports that the service which it runs is down.
    pub fn is_planned_end(&self, lease: &Lease) -> bool {
        let holder = self.node(&lease.holder_name);
        !lease.prolongable
            || holder.is_some_and(|node| !node.expects_renewal(lease.group, &self.catalog))
    }

    /// The processes of the drivers, with the faults that were injected into them.
    pub(crate) fn drivers(&self) -> &[SimulatedDriver] {
        &self.drivers
    }

    pub(crate) fn running_drivers(&self) -> impl Iterator<Item = &Driver> {
        self.drivers
            .iter()
            .filter_map(|driver| driver.running.as_ref())
    }

    /// Whether a fault was injected but has not struck yet. For example, `drop-ack` waits for the
    /// next batch write, and `crash-driver` can wait for a certain step of the driver.
    pub(crate) fn has_armed_faults(&self) -> bool {
        let is_armed = |driver: &SimulatedDriver| driver.crash_trigger.is_some();
        self.store.faults.is_armed() || self.drivers.iter().any(is_armed)
    }

    /// The network, with the faults of its links.
    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    /// The process of the store, with the faults that were injected into it.
    pub(crate) fn store_process(&self) -> &StoreProcess {
        &self.store
    }

    /// Asks the node with this index for a guard, as a client would, and ends the request at once.
    /// Returns `None` if the node does not serve the group. The call has no effect on later events,
    /// so an observer can make it at any time.
    pub(crate) fn request(&mut self, node: usize, group: GroupId) -> Option<Guard> {
        self.nodes
            .get_mut(node)?
            .request(self.ctx.now, group, false)
    }

    /// The driver whose view is shown to observers: the active one, or else the first one that is
    /// up.
    fn main_driver(&self) -> Option<&Driver> {
        let index = self.active_or_first_driver()?;
        self.drivers[index].running.as_ref()
    }

    /// The first driver that considers itself active; if there is none, the first that is up.
    pub(super) fn active_or_first_driver(&self) -> Option<usize> {
        let active = self.drivers.iter().position(SimulatedDriver::is_active);
        active.or_else(|| self.driver_roles().position(|role| role.is_some()))
    }
}
