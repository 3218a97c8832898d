//! [`Failure`]: a crash of nodes or of a driver, and for how long partitions are not served after it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use crate::cluster::context::{MICROS_PER_MILLI, Micros};
use crate::cluster::scenario::{Action, Operation};
use crate::model::ids::{GroupKind, NodeName};

use crate::plan::trial::{EndedOutages, Trial, operation};
use crate::sim::SimulationError;
use crate::sim::check::liveness_bound;

/// Time until a crashed driver runs again.
pub const DRIVER_DOWNTIME: Duration = Duration::from_secs(10);

/// Each round of the search for the worst moment divides its time into this many steps.
const STEPS_PER_ROUND: u64 = 16;

/// What crashes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "failure", content = "nodes", rename_all = "kebab-case")]
pub enum Failure {
    /// These nodes at once. They stay down.
    Nodes(Vec<NodeName>),
    /// The active driver, while another one is on standby.
    DriverWithStandby,
    /// The only driver. It runs again after [`DRIVER_DOWNTIME`].
    OnlyDriver,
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
}

impl Failure {
    /// The crash of the node with the most leases.
    pub fn of_busiest_node(trial: &Trial) -> Self {
        let (leases, mut counts) = (&trial.state.leases, BTreeMap::new());
        for row in leases.rows() {
            *counts
                .entry(leases.dictionary().node(row.holder()).1)
                .or_insert(0_usize) += 1;
        }
        let busiest = counts.into_iter().min_by_key(|(_, count)| Reverse(*count));
        Self::Nodes(busiest.map(|(name, _)| name.clone()).into_iter().collect())
    }

    /// Simulates the failure in the whole cluster, at its best and at its worst moment.
    ///
    /// # Errors
    /// If a simulation fails.
    pub fn cost(&self, trial: &Trial) -> Result<FailureCost, SimulationError> {
        let (best, worst) = self.find_moments(trial)?;
        let is_up =
            |name: &NodeName| !matches!(self, Self::Nodes(crashed) if crashed.contains(name));
        let assignments = trial.state.assignments.values();
        Ok(FailureCost {
            failure: self.clone(),
            best: self.impact(trial, best)?,
            worst: self.impact(trial, worst)?,
            without_majority: assignments.filter(|it| it.has_only_minority(is_up)).count(),
        })
    }

    /// Only the worst case of [`cost`](Self::cost).
    pub(super) fn worst_impact(&self, trial: &Trial) -> Result<Impact, SimulationError> {
        self.impact(trial, self.find_moments(trial)?.1)
    }

    /// The best and the worst time after a renewal, to the millisecond.
    ///
    /// The outage is a sawtooth function of this time: it jumps up where the failure begins to affect another renewal.
    /// So both moments are next to the worst one of a coarse grid.
    fn find_moments(&self, trial: &Trial) -> Result<(Micros, Micros), SimulationError> {
        let (reduced, interval) = (trial.reduced(), trial.renewal_interval());
        let failure = match self {
            Self::Nodes(_) => Self::of_busiest_node(&reduced),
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
        let crash_driver = Operation {
            down: Some(DRIVER_DOWNTIME),
            ..operation(at, Action::CrashDriver)
        };
        let (drivers, faults) = (trial.scenario.cluster.drivers, vec![crash_driver]);
        let (drivers, faults) = match self {
            Self::Nodes(names) => (drivers, names.iter().map(crash_node).collect()),
            Self::DriverWithStandby => (drivers.max(2), faults),
            Self::OnlyDriver => (1, faults),
        };
        trial.scenario.cluster.drivers = drivers;

        let (mut simulation, mut outages) = (trial.start(faults)?, EndedOutages::default());
        let recovery = Duration::from_micros(liveness_bound(&trial.scenario));
        simulation.run_for(
            Duration::from_micros(at) + DRIVER_DOWNTIME + recovery,
            &mut outages,
        )?;
        // The driver grants very many leases in several batches.
        let mut recovered = None;
        while simulation.cluster().serving().unserved_count() > 0
            && recovered != Some(outages.groups.len())
        {
            recovered = Some(outages.groups.len());
            simulation.run_for(recovery, &mut outages)?;
        }

        let back = outages
            .groups
            .iter()
            .map(|(group, time)| (*group, Some(time.saturating_sub(at))));
        let unserved = simulation.cluster().serving().unserved();
        let lost = unserved
            .filter(|(_, it)| it.was_served)
            .map(|(group, _)| (group, None));
        let groups: BTreeMap<_, _> = back.chain(lost).collect();
        let largest = largest_object(&trial);
        let mut of_largest = groups
            .iter()
            .filter(|(group, _)| Some((group.kind(), group.object())) == largest);
        Ok(Impact {
            after_renewal_us,
            affected: groups.len(),
            lost: groups.values().filter(|back| back.is_none()).count(),
            unserved_us: outages.longest,
            all_back_us: groups
                .values()
                .try_fold(0, |last, back| Some((*back)?.max(last))),
            largest_back_us: of_largest.try_fold(0, |last, (_, back)| Some((*back)?.max(last))),
        })
    }
}

/// The table or zone with the most partitions. Of equal ones the last, which gets its leases last.
pub fn largest_object(trial: &Trial) -> Option<(GroupKind, i32)> {
    let largest = trial
        .state
        .objects
        .iter()
        .max_by_key(|(_, partitions)| **partitions);
    largest.map(|(object, _)| *object)
}
