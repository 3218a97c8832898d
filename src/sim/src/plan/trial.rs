//! [`Trial`]: a cluster in its steady state, and simulated runs of it with faults.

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
use leasehold_format::model::time::{ClusterTime, DurationExt};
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

/// Length of runs whose result depends on random delays or losses.
pub(super) const HOUR: Duration = Duration::from_secs(3_600);

/// Number of nodes of a [reduced](Trial::reduced) cluster, and its maximum number of drivers.
const REDUCED_PROCESSES: u32 = 3;

/// Number of its partitions: enough for each node to hold some.
const REDUCED_PARTITIONS: u32 = 24;

/// A cluster in which each partition has an accepted lease, with its store, network and clocks.
#[derive(Clone, Debug)]
pub struct Trial {
    /// The settings. They have no operations or clients. Drivers run alone, unless a failure puts
    /// one on a node.
    pub scenario: Scenario,
    /// Tables, replicas and leases. The batch is in the form that is stored.
    pub state: Arc<InitialState>,
    /// Whether the replicas are those of a stored cluster. Otherwise they are drawn.
    pub has_known_replicas: bool,
    /// How far the clocks of the nodes are ahead, unless the model's default is assumed.
    clock_skew: Option<Duration>,
}

impl Trial {
    /// The cluster of a valid scenario. Tables without stored leases were created within the last
    /// `age`.
    pub fn new(scenario: &Scenario, clock_skew: Option<Duration>, age: Duration) -> Self {
        Self {
            state: Arc::new(steady_state(scenario, age)),
            has_known_replicas: scenario
                .initial_state
                .as_ref()
                .is_some_and(|state| !state.catalog.record().has_assumed_replicas),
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
                // A move for even shares would count as a lapse.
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

    /// How far the clocks of the nodes are ahead of those of the drivers.
    pub fn clock_skew(&self) -> Duration {
        let scenario = &self.scenario;
        self.clock_skew.unwrap_or(
            if scenario
                .model
                .defaults(scenario.cluster.nodes)
                .assumes_equal_clocks
            {
                Duration::ZERO
            } else {
                scenario.timings.max_skew
            },
        )
    }

    /// A small cluster with the same settings. All steady leases are renewed by one write, so the
    /// moment at which they lapse does not depend on their number.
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

    /// This trial with the maximum delay for each message, and the store's p99 for each request.
    pub(super) fn with_constant_delays(mut self) -> Self {
        let network = &mut self.scenario.network;
        network.min_delay = network.max_delay;
        network.set_store_latency(network.store_p99());
        self
    }

    /// This trial with equal clocks.
    pub(super) fn without_clock_skew(self) -> Self {
        Self {
            clock_skew: Some(Duration::ZERO),
            ..self
        }
    }

    /// This trial with the shortest and with the longest elections of its model.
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

    /// The settings with the state, and with the drivers where the model has them.
    pub(super) fn whole_scenario(&self) -> Scenario {
        Scenario {
            initial_state: Some(self.state.clone()),
            chosen_driver_hosts: None,
            ..self.scenario.clone()
        }
    }

    /// The node that holds the lease of a group.
    pub(super) fn holder(&self, group: GroupId) -> Option<&NodeName> {
        let leases = &self.state.leases;
        Some(leases.dictionary().node(leases.get(group)?.holder()).1)
    }

    /// Whether a group can be served while these nodes are down, without new replicas.
    pub(super) fn can_fail_over(&self, group: GroupId, down: &[NodeName]) -> bool {
        let assignment = self.state.catalog.assignment(group);
        let is_up = |name: &NodeName| !down.contains(name);
        assignment.has_voter(is_up)
            && !(ForecastRules::of(self.scenario.model).needs_group_majority
                && assignment.has_only_minority(is_up))
    }

    /// The node whose failure moves the most leases, as a list for a failure. One without which the
    /// store stops comes last.
    pub fn busiest_node(&self) -> Vec<NodeName> {
        let mut counts = BTreeMap::<_, (usize, usize)>::new();
        for (group, holder) in self
            .state
            .catalog
            .groups()
            .filter_map(|group| Some((group, self.holder(group)?)))
        {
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

    /// The table or zone with the most partitions, if possible one that can fail over. Of equal
    /// ones the last, which gets its leases last.
    pub fn largest_object(&self) -> Option<(GroupKind, i32)> {
        let largest = self
            .state
            .catalog
            .tables()
            .iter()
            .max_by_key(|((kind, id), partitions)| {
                let group = GroupId::first_of(*kind, *id);
                (
                    self.can_fail_over(group, self.holder(group).cloned().as_slice()),
                    *partitions,
                )
            });
        largest.map(|(object, _)| object)
    }

    /// The number of nodes whose restart can lead to a batch that the real nodes of the model
    /// misread. Each must get a lease while its old id still has one. 0 if the present batch is
    /// misread, and `None` if one restart of each node is not enough, or if the cluster has too
    /// many names for that fault.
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

    /// Time between two renewals.
    pub(super) fn renewal_interval(&self) -> Duration {
        self.scenario.timings.renewal_interval()
    }

    /// Time of the second renewal, counted from the start. From then on the start has no effect.
    pub fn steady_from(&self) -> Duration {
        first_renewal(&self.scenario) + self.renewal_interval()
    }

    /// Starts a run with these faults.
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
            // The format changes no simulated time, and deltas are the fastest to compute.
            store: StoreSettings::of_real_cluster(),
            ..self.scenario.clone()
        };
        Ok(Simulation::new(scenario, MemoryStore::new_crashable()?)?)
    }

    /// Simulates an hour without faults, with few leases and the whole distribution of the store's
    /// latency.
    ///
    /// # Errors
    /// If the simulation fails.
    pub fn simulate_hour(&self) -> Result<RunMetrics, SimulationError> {
        let mut simulation = self.reduced().start(Vec::new())?;
        let mut collector = MetricsCollector::default();
        simulation.run_for(HOUR, &mut collector)?;
        Ok(collector.finish(simulation.cluster()))
    }

    /// Whether a lease lapses within `duration` after the cluster is steady.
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

/// An operation that sets clocks forward.
pub(super) fn step_clocks(target: &str, at: Duration, step: Duration) -> Operation {
    Operation {
        target: Some(target.to_owned()),
        step: Some(step.into()),
        ..Operation::new(at, Action::StepClock)
    }
}

/// The times without a server of one group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EndedOutage {
    /// The longest one.
    pub longest: Duration,
    /// When that began, since the start.
    pub longest_from: Duration,
    /// When the last one ended, since the start.
    pub back_at: Duration,
}

/// An observer that records the groups that are served again.
#[derive(Debug, Default)]
pub(super) struct EndedOutages {
    /// The outage of each of them.
    pub groups: GroupMap<EndedOutage>,
    /// Expirations of the accepted leases that were replaced, in that order, counted from the
    /// start.
    pub expirations: Vec<(GroupId, Duration)>,
    /// When a driver last became active, counted from the start.
    pub driver_active_at: Duration,
    /// Number of simulated events.
    #[cfg(test)]
    pub events: u64,
}

impl EndedOutages {
    /// Lets the outages that have ended after `time` end later by `delay`.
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
            let new = new
                .as_ref()
                .filter(|lease| lease.accepted)
                .map(|lease| lease.start);
            if let Some(old) = old
                .as_ref()
                .filter(|lease| lease.accepted && Some(lease.start) != new)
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

/// The state in which all handovers are complete. Stored leases keep their start, and their holder
/// if it is a voter.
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
    let starts: BTreeMap<_, _> = state
        .catalog
        .tables()
        .iter()
        .map(|(object, _)| {
            (
                object,
                now - Duration::from_millis(random.below(max_age.millis() + 1)),
            )
        })
        .collect();
    let expiration = state.time.plus(scenario.timings.lease_interval);
    let holders = choose_holders(scenario, &assignments, &state.leases);
    let leases = holders.iter().filter_map(|(group, name)| {
        let stored = state.leases.get(*group).map(|row| state.leases.lease(row));
        let holder = Incarnation {
            name: NodeName::clone(name),
            id: *ids.get(*name)?,
        };
        let created = HybridTimestamp::from_time(*starts.get(&(group.kind(), group.object()))?);
        Some(Lease::new(
            *group,
            &holder,
            stored.map_or(created, |row| row.start),
            expiration,
        ))
    });
    #[expect(clippy::expect_used, reason = "the groups are the keys of a map")]
    let leases =
        LeaseBatch::from_leases(&leases.collect::<Vec<_>>()).expect("the groups are distinct");
    state.leases = leases;
    state
}

/// The holder of each group, as the driver of the model chooses it. A stored holder stays if it is
/// a voter.
fn choose_holders<'a>(
    scenario: &Scenario,
    assignments: &'a Assignments,
    stored: &LeaseBatch,
) -> GroupMap<&'a NodeName> {
    let mut holders = GroupMap::<&NodeName>::new();
    let mut shares = BTreeMap::<&NodeName, usize>::new();
    let is_even = scenario.balance.by == BalancePolicy::Count;
    let is_hashed = !scenario.world_rules().nodes_watch_store;
    // The second pass stands for the moves that even out the first choices.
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
