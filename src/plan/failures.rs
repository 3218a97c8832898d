//! [`Failure`]: a crash or a planned stop, and for how long partitions are not served after it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use crate::catalog::rules::StoreMajority;
use crate::model::ids::{GroupId, GroupKind, NodeName};
use crate::model::topology::Assignment;
use crate::plan::trial::{EndedOutages, Trial, operation};
use crate::sim::SimulationError;
use crate::sim::check::Budgets;
use crate::sim::cluster::context::{MICROS_PER_MILLI, Micros};
use crate::sim::scenario::{Action, Operation};

/// Time until a crashed driver runs again.
pub const DRIVER_DOWNTIME: Duration = Duration::from_secs(10);

/// A stopped node or store stays down for longer than any simulated failure.
const STOP_DOWNTIME: Duration = Duration::from_secs(86_400);

/// Each round of the search for the worst moment divides its time into this many steps.
const STEPS_PER_ROUND: u64 = 16;

/// What crashes or stops.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "failure", content = "nodes", rename_all = "kebab-case")]
pub enum Failure {
    /// These nodes at once. They stay down.
    Nodes(Vec<NodeName>),
    /// The active driver, while another one is on standby.
    DriverWithStandby,
    /// The only driver. It runs again after [`DRIVER_DOWNTIME`].
    OnlyDriver,
    /// These nodes are stopped in an orderly way. They stay down.
    PlannedStop(Vec<NodeName>),
}

/// The parts of one partition's time without a server, in their order, microseconds. They add up to that time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct OutageTerms {
    /// Until the node has left the topology, or until a driver is active again. Without another replica, until the node is replaced.
    pub detection: Micros,
    /// Until the lease has expired.
    pub rest_of_lease: Micros,
    /// Until it has expired on every clock. Includes the time by which a running holder stops too early.
    pub skew: Micros,
    /// Until a node serves the partition: ticks, offers and writes.
    pub negotiation: Micros,
}

/// The result of a failure at one moment. Times are microseconds, and do not include `lost` partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Impact {
    /// Time from the last renewal until the failure.
    pub after_renewal_us: Micros,
    /// Number of partitions that were not served for some time.
    pub affected: usize,
    /// Number of those that were not served again.
    pub lost: usize,
    /// The longest time without a server of one partition.
    pub unserved_us: Micros,
    /// The parts of that time.
    pub terms_us: OutageTerms,
    /// Time from the failure until all partitions were served again. `None` if some are lost.
    pub all_back_us: Option<Micros>,
    /// The same for the partitions of the [`largest_object`].
    pub largest_back_us: Option<Micros>,
}

/// The range of results of a failure.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct FailureCost {
    /// The failure.
    #[serde(flatten)]
    pub failure: Failure,
    /// At the moment with the shortest outage.
    pub best: Impact,
    /// At the moment with the longest one.
    pub worst: Impact,
    /// Number of partitions that keep a voter, but no majority. The simulation has no consensus and serves them.
    pub without_majority: usize,
    /// Number of partitions whose replicas are all down.
    pub without_replica: usize,
    /// Whether the store can still write. The simulation stops it only if the majority is certainly lost.
    pub store_majority: StoreMajority,
}

impl Failure {
    /// The nodes that stay down.
    fn nodes(&self) -> &[NodeName] {
        match self {
            Self::Nodes(nodes) | Self::PlannedStop(nodes) => nodes,
            Self::DriverWithStandby | Self::OnlyDriver => &[],
        }
    }

    /// Simulates the failure in the whole cluster, at its best and at its worst moment.
    ///
    /// # Errors
    /// If a simulation fails.
    pub fn cost(&self, trial: &Trial) -> Result<FailureCost, SimulationError> {
        let (best, worst) = self.find_moments(trial)?;
        let is_up = |name: &NodeName| !self.nodes().contains(name);
        let assignments = trial.state.catalog.assignments();
        let assignments = || assignments.values();
        let has_replica = |it: &Assignment| it.stable.iter().any(|replica| is_up(&replica.name));
        Ok(FailureCost {
            failure: self.clone(),
            best: self.whole_impact(trial, best)?,
            worst: self.whole_impact(trial, worst)?,
            without_majority: assignments()
                .filter(|it| it.has_only_minority(is_up))
                .count(),
            without_replica: assignments().filter(|it| !has_replica(it)).count(),
            store_majority: trial.scenario.store_majority(self.nodes().len()),
        })
    }

    /// Only the worst case of [`cost`](Self::cost).
    pub(super) fn worst_impact(&self, trial: &Trial) -> Result<Impact, SimulationError> {
        self.whole_impact(trial, self.find_moments(trial)?.1)
    }

    /// The impact on the whole cluster. If the failure of a driver costs a reduced cluster no lease, it costs none at all.
    fn whole_impact(&self, trial: &Trial, moment: Micros) -> Result<Impact, SimulationError> {
        if self.nodes().is_empty() {
            let impact = self.impact(&trial.reduced(), moment)?;
            if impact.affected == 0 {
                return Ok(impact);
            }
        }
        self.impact(trial, moment)
    }

    /// The best and the worst time after a renewal, to the millisecond.
    ///
    /// The outage is a sawtooth function of this time: it jumps up where the failure begins to affect another renewal.
    /// So both moments are next to the worst one of a coarse grid.
    fn find_moments(&self, trial: &Trial) -> Result<(Micros, Micros), SimulationError> {
        let (mut reduced, interval) = (trial.reduced(), trial.renewal_interval());
        // A replacement does not depend on the moment, and takes long to simulate.
        reduced.scenario.failures.replace_after_ms = None;
        let failure = match self {
            Self::Nodes(_) => Self::Nodes(busiest_node(&reduced)),
            Self::PlannedStop(_) => Self::PlannedStop(busiest_node(&reduced)),
            driver => driver.clone(),
        };
        // Each is the time without a server, the time until all is back, and the moment.
        let (mut best, mut worst) = ((Micros::MAX, None, 0), (0, None, 0));
        let (mut from, mut step) = (0, interval / STEPS_PER_ROUND);
        loop {
            for moment in (0..=STEPS_PER_ROUND).map(|index| (from + index * step) % interval) {
                let impact = failure.impact(&reduced, moment)?;
                let result = (impact.unserved_us, impact.all_back_us, moment);
                (best, worst) = (best.min(result), worst.max(result));
            }
            if step <= MICROS_PER_MILLI {
                return Ok((best.2, worst.2));
            }
            (from, step) = (worst.2 + interval - step, 2 * step / STEPS_PER_ROUND);
        }
    }

    /// Splits the longest outage of a run in which this failure happened `at` microseconds after the start.
    fn split_outage(&self, trial: &Trial, at: Micros, outages: &EndedOutages) -> OutageTerms {
        let Some((group, from)) = outages.longest_from else {
            return OutageTerms::default();
        };
        let scenario = &trial.scenario;
        // A driver allows a heartbeat to be late by its interval.
        let late_ms = u64::from(!scenario.rules().nodes_watch_store)
            * scenario.cluster_settings().connection_heartbeat_ms();
        let has_replica = trial
            .state
            .catalog
            .assignment(group)
            .stable
            .iter()
            .any(|it| !self.nodes().contains(&it.name));
        let replaced_ms = scenario
            .failures
            .replace_after_ms
            .filter(|_| !has_replica)
            .unwrap_or(0);
        let detected = match self {
            Self::Nodes(_) => {
                at + (scenario.failures.detection_ms + late_ms + replaced_ms) * MICROS_PER_MILLI
            }
            Self::PlannedStop(_) => at,
            Self::DriverWithStandby | Self::OnlyDriver => outages.driver_active_at,
        };
        let (mut counted_until, end) = (from, from + outages.longest);
        let mut until = |time: Micros| {
            let term = time.min(end).saturating_sub(counted_until);
            counted_until += term;
            term
        };
        // A lease that was prolonged too late has no expiration to wait for.
        let replaced = outages.expirations.iter().rfind(|(it, _)| *it == group);
        let expiration = replaced.map(|(_, expiration)| *expiration);
        let skew = scenario.timings.max_skew_ms * MICROS_PER_MILLI;
        let is_holder_down = from <= at;
        // A handover does not wait for the skew.
        let skew_over = expiration
            .map(|time| time + skew)
            .filter(|time| *time <= end);
        OutageTerms {
            detection: until(detected),
            rest_of_lease: until(expiration.filter(|_| is_holder_down).unwrap_or(0)),
            skew: until(skew_over.unwrap_or(0)),
            negotiation: until(end),
        }
    }

    /// Simulates the failure at a time after a renewal.
    ///
    /// # Errors
    /// If the simulation fails.
    pub fn impact(
        &self,
        trial: &Trial,
        after_renewal_us: Micros,
    ) -> Result<Impact, SimulationError> {
        let mut trial = trial.clone().with_constant_delays();
        let at = trial.steady_from() + after_renewal_us;
        let crash_node = |name: &NodeName| Operation {
            node: Some(name.to_string()),
            ..operation(at, Action::CrashNode)
        };
        let stop_node = |name| Operation {
            action: Action::StopNode,
            down: Some(STOP_DOWNTIME),
            ..crash_node(name)
        };
        let crash_driver = Operation {
            down: Some(DRIVER_DOWNTIME),
            ..operation(at, Action::CrashDriver)
        };
        let (drivers, faults) = (trial.scenario.cluster.drivers, vec![crash_driver]);
        let (drivers, mut faults) = match self {
            Self::Nodes(names) => (drivers, names.iter().map(crash_node).collect()),
            Self::DriverWithStandby => (drivers.max(2), faults),
            Self::OnlyDriver => (1, faults),
            Self::PlannedStop(names) => (drivers, names.iter().map(stop_node).collect()),
        };
        trial.scenario.cluster.drivers = drivers;
        if trial.scenario.store_majority(self.nodes().len()) == StoreMajority::Lost {
            faults.push(Operation {
                duration: Some(STOP_DOWNTIME),
                ..operation(at, Action::StallStore)
            });
        }

        let (mut simulation, mut outages) = (trial.start(faults)?, EndedOutages::default());
        let recovery = Duration::from_micros(Budgets::of(&trial.scenario).recovery);
        simulation.run_for(
            Duration::from_micros(at) + DRIVER_DOWNTIME + recovery,
            &mut outages,
        )?;
        if let Some(after_ms) = trial.scenario.failures.replace_after_ms
            && simulation.cluster().groups_without_candidate() > 0
        {
            simulation.run_for(Duration::from_millis(after_ms), &mut outages)?;
        }
        // The driver grants very many leases in several batches.
        let mut recovered = None;
        while simulation.cluster().unserved_count() > 0 && recovered != Some(outages.groups.len()) {
            recovered = Some(outages.groups.len());
            simulation.run_for(recovery, &mut outages)?;
        }

        let unserved = simulation.cluster().serving().unserved();
        let lost: Vec<_> = unserved.filter(|(_, it)| it.was_served).collect();
        for (group, _) in &lost {
            outages.groups.remove(group);
        }
        let last_back = |is_selected: &dyn Fn(GroupId) -> bool| {
            let back = outages.groups.iter().filter(|(it, _)| is_selected(**it));
            let last = back.map(|(_, time)| time.saturating_sub(at)).max();
            (!lost.iter().any(|(it, _)| is_selected(*it))).then_some(last.unwrap_or(0))
        };
        let largest = largest_object(&trial);
        Ok(Impact {
            after_renewal_us,
            affected: outages.groups.len() + lost.len(),
            lost: lost.len(),
            unserved_us: outages.longest,
            terms_us: self.split_outage(&trial, at, &outages),
            all_back_us: last_back(&|_| true),
            largest_back_us: last_back(&|group| Some((group.kind(), group.object())) == largest),
        })
    }
}

/// The node with the most leases, as a list for a [`Failure`].
pub fn busiest_node(trial: &Trial) -> Vec<NodeName> {
    let (leases, mut counts) = (&trial.state.leases, BTreeMap::<_, usize>::new());
    for (node, count) in leases.lease_counts() {
        *counts
            .entry(leases.dictionary().name(node.name))
            .or_default() += count;
    }
    let busiest = counts.into_iter().min_by_key(|(_, count)| Reverse(*count));
    busiest.map(|(name, _)| name.clone()).into_iter().collect()
}

/// The table or zone with the most partitions. Of equal ones the last, which gets its leases last.
pub fn largest_object(trial: &Trial) -> Option<(GroupKind, i32)> {
    let largest = trial
        .state
        .catalog
        .tables()
        .iter()
        .max_by_key(|(_, partitions)| *partitions);
    largest.map(|(object, _)| object)
}
