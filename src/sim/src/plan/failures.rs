//! [`Failure`]: a crash, a pause or a planned stop, and for how long partitions are not served
//! after it.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::as_millis;
use leasehold_scenario::{Action, StoreMajority};
use serde::Serialize;

use crate::SimulationError;
use crate::plan::experiment::{Counted, Experiment, Impact, Impacts};
use crate::plan::rules::ForecastRules;
use crate::plan::trial::Trial;

/// Time until a crashed driver runs again.
pub const DRIVER_DOWNTIME: Duration = Duration::from_secs(10);

/// What crashes, pauses or stops.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "failure", rename_all = "kebab-case")]
#[allow(missing_docs)] // The variants describe their fields.
pub enum Failure {
    /// These nodes crash at once. They stay down.
    Nodes { nodes: Vec<NodeName> },
    /// The active driver, while another one is on standby. If it runs on a node, only the
    /// partitions of other nodes count.
    DriverWithStandby,
    /// The only driver, with its node if it runs on one. It runs again after [`DRIVER_DOWNTIME`].
    OnlyDriver,
    /// These nodes are stopped in an orderly way. They stay down.
    PlannedStop { nodes: Vec<NodeName> },
    /// These nodes do not run for this time.
    Pause {
        nodes: Vec<NodeName>,
        #[serde(rename = "pause_ms", with = "as_millis")]
        pause: Duration,
    },
}

/// The shortest and the longest outage of some partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct OutageRange {
    /// At the best moment, with the shortest timers.
    pub best: Impact,
    /// At the worst moment, with the longest timers.
    pub worst: Impact,
}

/// The range of results of a failure.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct FailureCost {
    /// The failure.
    #[serde(flatten)]
    pub failure: Failure,
    /// The outage of the partitions that can fail over. If none of these is affected, that of the
    /// others.
    #[serde(flatten)]
    pub outage: OutageRange,
    /// The outage of those that can't fail over, if both kinds are affected.
    pub without_failover: Option<OutageRange>,
    /// The names of the tables and zones with partitions that can't fail over.
    pub objects_without_failover: Vec<String>,
    /// Number of partitions that keep a voter, but no majority. It depends on the model whether
    /// they can fail over.
    pub without_majority: usize,
    /// Number of partitions whose voters are all down.
    pub without_replica: usize,
    /// Whether the store can still write. The simulation stops it only if the majority is
    /// certainly lost.
    pub store_majority: StoreMajority,
}

impl Failure {
    /// Simulates the failure in the whole cluster, at its best and at its worst.
    ///
    /// # Errors
    /// If a simulation fails.
    pub fn cost(&self, trial: &Trial) -> Result<FailureCost, SimulationError> {
        let [fast, slow] = self.experiments(trial);
        let (mut best, worst) = slow.find_moments()?;
        if ForecastRules::of(trial.scenario.model).has_random_timers {
            best = fast.find_moments()?.0;
        }
        let best = fast.impacts(best)?;
        let worst = slow.impacts(worst)?;
        let catalog = &trial.state.catalog;
        let is_up = |name: &NodeName| !slow.nodes.contains(name);
        let assignments = || catalog.groups().map(|group| catalog.assignment(group));
        let stranded = catalog
            .groups()
            .filter(|group| !trial.can_fail_over(*group, &slow.nodes));
        let objects: BTreeSet<_> = stranded
            .map(|group| (group.kind(), group.object()))
            .collect();
        Ok(FailureCost {
            failure: self.clone(),
            outage: OutageRange {
                best: best.main,
                worst: worst.main,
            },
            without_failover: worst.without_failover.map(|worst| OutageRange {
                best: best.without_failover.unwrap_or(worst),
                worst,
            }),
            objects_without_failover: objects
                .into_iter()
                .map(|object| catalog.object_name(object))
                .collect(),
            without_majority: assignments()
                .filter(|assignment| assignment.has_only_minority(is_up))
                .count(),
            without_replica: assignments()
                .filter(|assignment| !assignment.has_voter(is_up))
                .count(),
            store_majority: slow.store_majority,
        })
    }

    /// Only the worst outages of [`cost`](Self::cost).
    pub(super) fn worst_impacts(&self, trial: &Trial) -> Result<Impacts, SimulationError> {
        let [_, slow] = self.experiments(trial);
        slow.impacts(slow.find_moments()?.1)
    }

    /// The experiments with the shortest and with the longest timers of the model.
    fn experiments(&self, trial: &Trial) -> [Experiment; 2] {
        let mut both = trial
            .with_extreme_elections()
            .map(|trial| self.experiment(trial));
        if ForecastRules::of(trial.scenario.model).has_random_timers {
            self.vary_detection(trial, &mut both);
        }
        both
    }

    fn experiment(&self, mut trial: Trial) -> Experiment {
        let (action, nodes, duration) = match self {
            Self::Nodes { nodes } => (Action::CrashNode, &nodes[..], None),
            Self::PlannedStop { nodes } => (Action::StopNode, &nodes[..], None),
            Self::Pause { nodes, pause } => (Action::PauseNode, &nodes[..], Some(*pause)),
            Self::DriverWithStandby | Self::OnlyDriver => {
                (Action::CrashDriver, &[][..], Some(DRIVER_DOWNTIME))
            }
        };
        let scenario = trial.whole_scenario();
        let drivers = trial.scenario.cluster.drivers;
        let (drivers, counted) = match self {
            Self::DriverWithStandby => (drivers.max(2), Counted::OfOtherNodes),
            Self::OnlyDriver => (1, Counted::All),
            _ => (drivers, Counted::All),
        };
        trial.scenario.cluster.drivers = drivers;
        // The busiest node may hold all leases.
        let hosts = scenario.driver_hosts();
        let driver_host = if nodes.is_empty() && !hosts.is_empty() {
            let busiest = trial.busiest_node();
            hosts.into_iter().min_by_key(|host| busiest.contains(host))
        } else {
            None
        };
        Experiment {
            driver_host,
            store_majority: scenario.store_majority_without(nodes),
            nodes: nodes.to_vec(),
            trial,
            action,
            duration,
            counted,
        }
    }

    /// Sets the shortest and the longest time until the nodes have left Ignite's topology.
    fn vary_detection(&self, trial: &Trial, [fast, slow]: &mut [Experiment; 2]) {
        let scenario = &trial.scenario;
        let timers = trial.state.catalog.record().ignite.timers;
        let [shortest, longest] = match self {
            Self::DriverWithStandby | Self::OnlyDriver => return,
            Self::PlannedStop { .. } => timers.stop_range(),
            Self::Nodes { .. } | Self::Pause { .. } => {
                timers.detection_range(scenario.cluster.nodes, scenario.failures.detection)
            }
        };
        let Self::Pause { nodes, pause } = self else {
            fast.leave_after(shortest);
            return slow.leave_after(longest);
        };
        // A node that has left does not join again. Without a majority of the voters, none leaves.
        let can_leave = slow.store_majority != StoreMajority::Lost;
        if can_leave && *pause >= longest {
            fast.leave_after(shortest);
        } else {
            fast.resume_after(*pause);
        }
        if can_leave && *pause >= shortest {
            return slow.leave_after(longest.min(*pause));
        }
        slow.resume_after(*pause + timers.resume());
        // At worst the node has the driver, and its leases expire during the election.
        if slow.store_majority == StoreMajority::Kept && scenario.cluster.drivers > 1 {
            slow.driver_host = nodes.first().cloned();
            slow.counted = Counted::OfDriverHost;
        }
    }
}
