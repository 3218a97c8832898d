//! The starting point of every forecast: a [`Trial`] is a cluster in its *steady state*, in which
//! each partition has an accepted lease and the driver only renews. The other modules of `plan`
//! start simulations from it, add faults, and observe the outages.
//!
//! The leases are computed directly instead of being granted in a simulation. Where the number of
//! leases does not matter, the forecasts use a *reduced* trial, which has the same timings but only
//! a few nodes and partitions.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_driver::offers::negotiation::hash;
use leasehold_format::codec::MAX_PACKED;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::{LeaseChange, LeaseUpdate};
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, GroupKind, Incarnation, NodeId, NodeName};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::time::{ClusterTime, DurationExt, MAX_DRIFT_PPM};
use leasehold_format::model::topology::Assignments;
use leasehold_metadata::catalog::ignite::election_range;
use leasehold_metadata::catalog::settings::{BalanceConfig, BalancePolicy, StoreSettings};
use leasehold_metadata::config::ClusterShape;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_scenario::{
    Action, Clocks, InitialState, Operation, Scenario, StoreMajority, holder_ids,
};

use crate::cluster::Cluster;
use crate::cluster::event::ClusterEvent;
use crate::measure::{MetricsCollector, RunMetrics};
use crate::plan::rules::ForecastRules;
use crate::{Observer, START_TIME, Simulation, SimulationError, first_renewal};

/// For how long a forecast simulates a cluster when the result depends on chance, such as on random
/// delays or random losses of messages.
pub(super) const HOUR: Duration = Duration::from_secs(3_600);

/// The number of nodes in the small cluster of [`Trial::reduced`], and also its maximum number of
/// drivers.
const REDUCED_PROCESSES: u32 = 3;

/// The number of partitions in the small cluster of [`Trial::reduced`]. It is large enough for each
/// node to hold some leases.
const REDUCED_PARTITIONS: u32 = 24;

/// The description of a cluster in which each partition already has an accepted lease. Each
/// simulation of a forecast starts from such a cluster.
#[derive(Clone, Debug)]
pub struct Trial {
    /// The settings of the cluster, its store and its network, without any faults or client load.
    /// In this scenario the drivers are processes of their own, even for Ignite. Only the forecast
    /// of a failure may put one on a node.
    pub scenario: Scenario,
    /// The tables, replicas and leases with which each simulation starts. The storage forecast
    /// also encodes these leases to measure the size of a batch.
    pub state: Arc<InitialState>,
    /// Whether the placement of the replicas was read from an existing cluster. Otherwise the
    /// forecast has assumed a placement, and the real cluster may have another.
    pub has_known_replicas: bool,
    /// Whether the clocks of the real cluster drift by more than the protocol allows. The clocks
    /// in `scenario` don't drift.
    pub has_unsafe_drift: bool,
    /// How far the clocks of the nodes are ahead of the drivers' clocks. `None` if the user gave
    /// no value, so that the model's default applies.
    clock_skew: Option<Duration>,
}

impl Trial {
    /// Builds the cluster that a scenario describes, and gives each partition an accepted lease.
    /// The scenario must be valid.
    ///
    /// `clock_skew` says how far the nodes' clocks are ahead of the drivers' clocks, or is `None`
    /// for the model's default. If the scenario does not already contain a lease for a partition,
    /// it gets one that started at a random time, at most `age` ago.
    pub fn new(scenario: &Scenario, clock_skew: Option<Duration>, age: Duration) -> Self {
        Self {
            state: Arc::new(steady_state(scenario, age)),
            has_known_replicas: scenario
                .initial_state
                .as_ref()
                .is_some_and(|state| !state.catalog.record().has_assumed_replicas),
            has_unsafe_drift: scenario.clocks.drift_ppm > MAX_DRIFT_PPM,
            scenario: Scenario {
                node_names: scenario.node_names.clone(),
                availability_zones: scenario.availability_zones.clone(),
                model: scenario.model,
                chosen_driver_hosts: Some(Vec::new()),
                seed: scenario.seed,
                cluster: scenario.cluster,
                timings: scenario.timings,
                store: scenario.store,
                network: scenario.network,
                exchange: scenario.exchange.clone(),
                failures: scenario.failures,
                // Balancing is off, because moving a lease interrupts its partition for a moment,
                // and the forecast would take that interruption for a lapse.
                balance: BalanceConfig {
                    by: BalancePolicy::Off,
                    ..BalanceConfig::default()
                },
                clocks: Clocks {
                    drift_ppm: 0,
                    max_offset: clock_skew.unwrap_or_default(),
                    bound: None,
                },
                ..Scenario::default()
            },
            clock_skew,
        }
    }

    /// How far the clocks of the nodes are ahead of the drivers' clocks in this trial. Unless the
    /// user gave a value, it is zero or the maximum skew, depending on the model.
    pub fn clock_skew(&self) -> Duration {
        let scenario = &self.scenario;
        let defaults = scenario.model.defaults(scenario.cluster.nodes);
        match self.clock_skew {
            Some(skew) => skew,
            None if defaults.assumes_equal_clocks => Duration::ZERO,
            None => scenario.timings.max_skew,
        }
    }

    /// Returns a small cluster with the same timings, which is quick to simulate. One write renews
    /// all leases, so the time at which they lapse does not depend on how many there are.
    pub(super) fn reduced(&self) -> Self {
        let mut scenario = self.scenario.clone();
        scenario.seed = Scenario::default().seed;
        scenario.node_names.clear();
        scenario.availability_zones.clear();
        scenario.cluster = ClusterShape {
            tables: 1,
            partitions: REDUCED_PARTITIONS,
            zones: 0,
            nodes: REDUCED_PROCESSES,
            replicas: REDUCED_PROCESSES,
            drivers: scenario.cluster.drivers.min(REDUCED_PROCESSES),
            ..scenario.cluster
        };
        Self::new(&scenario, self.clock_skew, Duration::ZERO)
    }

    /// Removes the randomness from the delays: every message takes the maximum network delay, and
    /// every store request takes the 99th percentile of the store's latency.
    pub(super) fn with_constant_delays(mut self) -> Self {
        let network = &mut self.scenario.network;
        network.min_delay = network.max_delay;
        network.set_store_latency(network.store_p99());
        self
    }

    pub(super) fn without_clock_skew(self) -> Self {
        Self {
            clock_skew: Some(Duration::ZERO),
            ..self
        }
    }

    /// Returns two copies of this trial. In the first, the takeover by a standby and the election
    /// of a partition's leader take the shortest time that the model allows, and in the second the
    /// longest. The copies are equal if the model has no random timers.
    pub(super) fn with_extreme_elections(&self) -> [Self; 2] {
        [0, 1].map(|end| {
            let mut trial = self.clone();
            let Scenario {
                timings, failures, ..
            } = &mut trial.scenario;
            if ForecastRules::of(self.scenario.model).has_random_timers {
                timings.takeover = election_range(timings.takeover)[end];
                failures.election = election_range(failures.election)[end];
            }
            trial
        })
    }

    /// Returns a complete description of the cluster that is being forecast. Callers use it to ask,
    /// for example, whether the store survives the failure of certain nodes.
    ///
    /// The field `scenario` can't answer that, because it lacks the tables and leases of `state`,
    /// and makes each driver a process of its own. In the returned scenario, the drivers run where
    /// the model puts them, which in `ignite-3` is on nodes.
    pub(super) fn whole_scenario(&self) -> Scenario {
        Scenario {
            initial_state: Some(self.state.clone()),
            chosen_driver_hosts: None,
            ..self.scenario.clone()
        }
    }

    /// The node that holds the lease of a partition at the start of each run.
    pub(super) fn holder(&self, group: GroupId) -> Option<&NodeName> {
        let leases = &self.state.leases;
        Some(leases.dictionary().node(leases.get(group)?.holder()).1)
    }

    /// Whether the remaining replicas of a partition can serve it while the nodes in `down` are
    /// down. That takes one voting replica, or in Ignite a majority of them.
    pub(super) fn can_fail_over(&self, group: GroupId, down: &[NodeName]) -> bool {
        let assignment = self.state.catalog.assignment(group);
        let is_up = |name: &NodeName| !down.contains(name);
        assignment.has_voter(is_up)
            && !(self.scenario.world_rules().needs_group_majority
                && assignment.has_only_minority(is_up))
    }

    /// Returns the node whose failure moves the most leases to other nodes. In Ignite, the store
    /// runs on nodes, and a node without which the store would stop is chosen only if no other node
    /// holds leases.
    ///
    /// The result is a list so that it can be put directly into a
    /// [`Failure`](super::failures::Failure). It has one name, or none if the cluster has no
    /// leases.
    pub fn busiest_node(&self) -> Vec<NodeName> {
        let mut counts = BTreeMap::<_, (usize, usize)>::new();
        for group in self.state.catalog.groups() {
            let Some(holder) = self.holder(group) else {
                continue;
            };
            let node = std::slice::from_ref(holder);
            let (moved, all) = counts.entry(node).or_default();
            *moved += usize::from(self.can_fail_over(group, node));
            *all += 1;
        }
        let scenario = self.whole_scenario();
        let stops_store = |node| scenario.store_majority_without(node) == StoreMajority::Lost;
        let busiest = counts
            .into_iter()
            .min_by_key(|(node, counts)| (stops_store(node), Reverse(*counts)));
        busiest.map_or(Vec::new(), |(node, _)| node.to_vec())
    }

    /// Returns the kind and id of the table or zone with the most partitions. Tables whose
    /// partitions can't fail over to another replica are considered only if there are no others.
    /// Among equally large tables it returns the one with the highest id, which is the worst case,
    /// because the driver grants its leases last.
    pub fn largest_object(&self) -> Option<(GroupKind, i32)> {
        let objects = self.state.catalog.tables().iter();
        let largest = objects.max_by_key(|((kind, id), partitions)| {
            let group = GroupId::first_of(*kind, *id);
            let holder = self.holder(group).cloned();
            (self.can_fail_over(group, holder.as_slice()), *partitions)
        });
        largest.map(|(object, _)| object)
    }

    /// How many nodes must restart before the cluster can hit Ignite's bug IGNITE-28013, in which
    /// nodes read wrong holders from a batch that has more than 8 node ids under at most 8 names.
    ///
    /// A restart adds an id to the batch if the node gets a new lease while its old id still has
    /// one. Returns 0 if the present batch is already misread. Returns `None` if the model does not
    /// have the bug, if the cluster has more than 8 nodes or too few leases, or if one restart of
    /// each node is not enough.
    pub fn restarts_until_misread(&self) -> Option<u32> {
        let rules = self.scenario.rules();
        if rules.misreads(&self.state.leases) {
            return Some(0);
        }
        let nodes = self.scenario.cluster.nodes;
        let restarts = (MAX_PACKED as u32).checked_sub(nodes)? + 1;
        let has_leases = self.state.leases.len() > MAX_PACKED;
        (rules.misreads_many_ids && has_leases && restarts <= nodes).then_some(restarts)
    }

    pub(super) fn renewal_interval(&self) -> Duration {
        self.scenario.timings.renewal_interval()
    }

    /// The time from the start of a run until its second renewal. By then, the start of the
    /// simulated processes has no effect any more, so the forecasts inject their faults from this
    /// time on.
    pub fn steady_from(&self) -> Duration {
        first_renewal(&self.scenario) + self.renewal_interval()
    }

    /// Creates a simulation of this cluster on a store in memory, in which `operations` are
    /// scheduled.
    pub(super) fn start(
        &self,
        mut operations: Vec<Operation>,
    ) -> Result<Simulation, SimulationError> {
        operations.push(step_clocks("nodes", Duration::ZERO, self.clock_skew()));
        let scenario = Scenario {
            operations,
            initial_state: Some(self.state.clone()),
            clocks: Clocks {
                drift_ppm: 0,
                max_offset: Duration::ZERO,
                bound: Some(self.scenario.timings.lease_interval),
            },
            // The storage format does not affect any simulated time, so choose the settings that
            // are quickest to simulate. The defaults of a real cluster are the quickest, because
            // with them the driver mostly encodes small deltas.
            store: StoreSettings::of_real_cluster(),
            ..self.scenario.clone()
        };
        Ok(Simulation::new(scenario, MemoryStore::new_crashable()?)?)
    }

    /// Simulates an hour without faults, in a small cluster with the same timings. The delays of
    /// the store and the network are random, so the run also meets the rare slow writes.
    ///
    /// # Errors
    /// If the simulation fails.
    pub fn simulate_hour(&self) -> Result<RunMetrics, SimulationError> {
        let mut simulation = self.reduced().start(Vec::new())?;
        let mut collector = MetricsCollector::default();
        simulation.run_for(HOUR, &mut collector)?;
        Ok(collector.finish(simulation.cluster()))
    }

    /// Runs the cluster with these faults, and returns whether any partition stops being served.
    /// The run ends at the first interruption, or `duration` after
    /// [`steady_from`](Self::steady_from).
    pub(super) fn lapses(
        &self,
        faults: Vec<Operation>,
        duration: Duration,
    ) -> Result<bool, SimulationError> {
        let mut simulation = self.start(faults)?;
        let mut outages = EndedOutages::default();
        let end = START_TIME + self.steady_from() + duration;
        let is_interrupted = |cluster: &Cluster| cluster.serving().outages().is_any_open();
        while outages.groups.is_empty()
            && !is_interrupted(simulation.cluster())
            && simulation.cluster().now() < end
        {
            simulation.step(&mut [&mut outages])?;
        }
        Ok(!outages.groups.is_empty() || simulation.cluster().unserved_count() > 0)
    }
}

/// Creates an operation that sets the clocks of `target`, such as `node1` or `nodes`, forward by
/// `step`.
pub(super) fn step_clocks(target: &str, at: Duration, step: Duration) -> Operation {
    Operation {
        target: Some(target.to_owned()),
        step: Some(step.into()),
        ..Operation::new(at, Action::StepClock)
    }
}

/// A summary of the outages that one partition has had in a run. All of them have ended.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EndedOutage {
    /// The length of the partition's longest outage.
    pub longest: Duration,
    /// When the longest outage began, counted from the start of the run.
    pub longest_from: Duration,
    /// When the partition's last outage ended, counted from the start of the run.
    pub back_at: Duration,
}

/// An observer that records each outage of a partition when it ends. It also records when leases
/// expired and when a driver became active, so that a forecast can say how much of an outage was
/// spent waiting for each of these.
#[derive(Debug, Default)]
pub(super) struct EndedOutages {
    /// The partitions that were interrupted and then served again, with their outages.
    pub groups: GroupMap<EndedOutage>,
    /// The partition and the expiration of each accepted lease that was replaced or removed, in
    /// the order in which that happened. Expirations are counted from the start of the run.
    pub expirations: Vec<(GroupId, Duration)>,
    /// When a driver last became active, counted from the start of the run.
    pub driver_active_at: Duration,
    /// The number of events that the simulation has processed. The test
    /// `long_wait_for_a_replacement_takes_no_more_events` uses it to check that the simulation
    /// does not get longer if a dead node is replaced after a day instead of after five minutes.
    #[cfg(test)]
    pub events: u64,
}

impl EndedOutages {
    /// Makes each outage that ended after `time` longer by `delay`. To save work, the simulation of
    /// a failure replaces dead nodes `delay` earlier than the real cluster would. This function
    /// adds the skipped wait to the outages afterwards.
    pub(super) fn extend_after(&mut self, time: Duration, delay: Duration) {
        let groups: Vec<_> = self.groups.keys().copied().collect();
        for group in groups {
            if let Some(outage) = self.groups.get_mut(&group)
                && outage.back_at > time
            {
                outage.back_at = outage.back_at.saturating_add(delay);
                outage.longest = outage.longest.saturating_add(delay);
            }
        }
    }
}

impl Observer for EndedOutages {
    #[cfg(test)]
    fn before_event(&mut self, _cluster: &Cluster, _event: &crate::cluster::event::Event) {
        self.events += 1;
    }

    fn on_stored(&mut self, cluster: &Cluster, update: &LeaseUpdate) {
        for LeaseChange { old, new } in update.changes.iter() {
            if let Some(old) = old.as_ref().filter(|old| old.accepted)
                && new
                    .as_ref()
                    .is_none_or(|new| !new.accepted || new.start != old.start)
            {
                let expiration = old.expiration.time();
                self.expirations
                    .push((old.group, expiration - cluster.started_at()));
            }
        }
    }

    fn on_cluster_event(&mut self, cluster: &Cluster, event: &ClusterEvent) {
        let now = cluster.now() - cluster.started_at();
        match event {
            ClusterEvent::Driver(_, DriverEvent::Active { .. }) => self.driver_active_at = now,
            ClusterEvent::ServingStarted(starts) => {
                for start in starts.iter().filter(|start| start.was_served) {
                    let outage = self.groups.get_or_default(start.group);
                    outage.back_at = now;
                    if start.unserved_for > outage.longest {
                        outage.longest = start.unserved_for;
                        outage.longest_from = now.saturating_sub(start.unserved_for);
                    }
                }
            }
            _ => {}
        }
    }
}

/// Builds the state in which each partition has an accepted lease, and no handover is in progress.
///
/// If the scenario already contains a lease for a partition, that lease keeps its start time. It
/// also keeps its holder, if that node has a voting replica. Each other partition gets a random
/// start time, at most `age` ago.
fn steady_state(scenario: &Scenario, age: Duration) -> InitialState {
    let names = scenario.process_names().nodes().to_vec();
    let mut random = SplitMix64::new(scenario.seed);
    let mut state = scenario
        .initial_state
        .as_deref()
        .cloned()
        .unwrap_or_else(|| InitialState {
            catalog: Arc::new(scenario.catalog()),
            leases: LeaseBatch::default(),
            time: HybridTimestamp::from_time(START_TIME),
        });
    let mut ids = holder_ids(&state.leases);
    for name in &names {
        ids.entry(name)
            .or_insert_with(|| NodeId::from_halves(random.next(), random.next()));
    }
    let assignments = state.catalog.assignments();

    let now = state.time.time();
    let max_age = age.min(now - ClusterTime::ZERO);
    let expiration = state.time.plus(scenario.timings.lease_interval);
    let holders = choose_holders(scenario, &assignments, &state.leases);
    let leases = holders.iter().filter_map(|(group, name)| {
        let holder = Incarnation {
            name: NodeName::clone(name),
            id: *ids.get(*name)?,
        };
        let age = Duration::from_millis(random.below(max_age.millis() + 1));
        let created = HybridTimestamp::from_time(now - age);
        let start = state.leases.get(*group).map_or(created, |row| row.start());
        Some(Lease::new(*group, &holder, start, expiration))
    });
    #[expect(clippy::expect_used, reason = "the groups are the keys of a map")]
    let leases =
        LeaseBatch::from_leases(&leases.collect::<Vec<_>>()).expect("the groups are distinct");
    state.leases = leases;
    state
}

/// Chooses a holder for each partition in the way in which the model's driver would. The holder of
/// a lease in `stored` is kept if it has a voting replica of the partition.
fn choose_holders<'a>(
    scenario: &Scenario,
    assignments: &'a Assignments,
    stored: &LeaseBatch,
) -> GroupMap<&'a NodeName> {
    let mut holders = GroupMap::<&NodeName>::new();
    let mut shares = BTreeMap::<&NodeName, usize>::new();
    let is_even = scenario.balance.by == BalancePolicy::Count;
    let is_hashed = !scenario.rules().nodes_watch_store;
    // If the driver balances the number of leases per node, go through the partitions twice. The
    // second pass knows how many leases each node got in the first, and reassigns leases as the
    // driver's balancing would.
    for _ in 0..=u8::from(is_even) {
        for (group, assignment) in assignments.iter() {
            let kept = stored
                .get(*group)
                .map(|row| stored.dictionary().node(row.holder()).1);
            let previous = holders.get(group).copied();
            if let Some(share) = previous.and_then(|name| shares.get_mut(name)) {
                *share -= 1;
            }
            let voters = assignment.stable.iter().filter(|replica| replica.is_voter);
            let holder = voters.map(|replica| &replica.name).min_by_key(|name| {
                (
                    Some(*name) != kept,
                    is_even.then(|| shares.get(name).copied().unwrap_or(0)),
                    Some(*name) != previous,
                    is_hashed.then(|| hash(name, *group)),
                )
            });
            if let Some(holder) = holder {
                *shares.entry(holder).or_default() += 1;
                holders.insert(*group, holder);
            }
        }
    }
    holders
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_of_a_reduced_cluster_holds_leases() {
        let trial = Trial::new(&Scenario::default(), None, Duration::ZERO).reduced();
        assert_eq!(
            trial.state.leases.dictionary().nodes().len(),
            REDUCED_PROCESSES as usize
        );
    }
}
