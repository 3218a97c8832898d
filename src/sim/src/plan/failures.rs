//! Forecasts for how long partitions are not served after a crash, a pause or a planned stop.
//!
//! The length of an outage depends on when the [`Failure`] happens between two renewals. In the
//! model `ignite-3`, it also depends on random timers for detection and elections. So each failure
//! becomes two experiments (see [`experiment`](super::experiment)), one with the shortest timers
//! and one with the longest, and the result is a range.
//!
//! A partition can *fail over* if the replicas that are still up are enough to serve it.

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

/// In the forecast of a driver's crash, the driver is started again after this time.
pub const DRIVER_DOWNTIME: Duration = Duration::from_secs(10);

/// The length of a pause, if the user has not chosen one.
const DEFAULT_PAUSE: Duration = Duration::from_secs(10);

/// A failure for which `plan` forecasts the outage.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "failure", rename_all = "kebab-case")]
#[allow(missing_docs)] // The variants describe their fields.
pub enum Failure {
    /// These nodes crash at once. They stay down.
    Nodes { nodes: Vec<NodeName> },
    /// The active driver crashes, and a standby takes over. If the driver runs on a node, as in
    /// Ignite, that node crashes too, but the forecast covers only the partitions that other nodes
    /// hold.
    DriverWithStandby,
    /// The driver crashes, has no standby, and is started again after [`DRIVER_DOWNTIME`]. If the
    /// driver runs on a node, as in Ignite, that node is down for the same time.
    OnlyDriver,
    /// These nodes are stopped in an orderly way. They stay down.
    PlannedStop { nodes: Vec<NodeName> },
    /// The processes of these nodes stand still for the time `pause`, and then continue.
    Pause {
        nodes: Vec<NodeName>,
        #[serde(rename = "pause_ms", with = "as_millis")]
        pause: Duration,
    },
}

/// The best and the worst case of the outage that a failure causes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct OutageRange {
    /// The outage if the failure happens at the best moment between two renewals, and detection
    /// and elections are as fast as they can be.
    pub best: Impact,
    /// The outage if the failure happens at the worst moment between two renewals, and detection
    /// and elections take their longest times.
    pub worst: Impact,
}

/// The forecast for one failure: how long its outage lasts, and which partitions can't fail over to
/// another replica.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct FailureCost {
    /// The failure that was simulated. In JSON, its fields appear directly in this object.
    #[serde(flatten)]
    pub failure: Failure,
    /// The outage of the partitions that can fail over to another replica. If the failure
    /// interrupts no such partition, this field has the outage of the partitions that can't fail
    /// over instead.
    #[serde(flatten)]
    pub outage: OutageRange,
    /// The outage of the partitions that can't fail over. `None` unless the failure affects both
    /// partitions that can fail over and partitions that can't.
    pub without_failover: Option<OutageRange>,
    /// The names of the tables and zones with partitions that can't fail over.
    pub objects_without_failover: Vec<String>,
    /// The number of partitions that have lost the majority of their voting replicas, but not all
    /// of them. (Only a voting replica can get a lease.) These partitions can fail over in the
    /// model `leasehold`, but not in `ignite-3`.
    pub without_majority: usize,
    /// The number of partitions for which no running node can take the lease, because all their
    /// voting replicas are on the failed nodes.
    pub without_replica: usize,
    /// Whether the store can still write after the failure. In Ignite, the store runs on some of
    /// the nodes, and needs a majority of those. If it is unknown whether the failed nodes are
    /// among them, the outages are simulated with a working store.
    pub store_majority: StoreMajority,
}

impl FailureCost {
    /// The longest outage that ends, whether or not its partition can fail over.
    #[doc(hidden)]
    pub fn longest_outage(&self) -> Duration {
        let stranded = self.without_failover.map(|range| range.worst.unserved);
        self.outage.worst.unserved.max(stranded.unwrap_or_default())
    }

    /// The number of partitions that are not served again.
    #[doc(hidden)]
    pub fn lost_partitions(&self) -> usize {
        self.outage.worst.lost + self.without_failover.map_or(0, |range| range.worst.lost)
    }
}

impl Failure {
    /// The failures to simulate for `trial`: crashes of the busiest node, of each availability zone
    /// and of the driver, a planned stop, and possibly a pause. `all` has the trials of all
    /// compared models, which get the same kinds of failures so that their reports line up.
    #[doc(hidden)]
    pub fn all_for(trial: &Trial, all: &[Trial], pause: Option<Duration>) -> Vec<Self> {
        let node = trial.busiest_node();
        let mut failures = vec![Self::Nodes {
            nodes: node.clone(),
        }];
        let zones = &trial.scenario.availability_zones;
        for nodes in zones.values().filter(|nodes| !nodes.is_empty()) {
            failures.push(Self::Nodes {
                nodes: nodes.clone(),
            });
        }
        let may_have_standby = |trial: &Trial| {
            trial.scenario.can_replace_driver() || !trial.scenario.world_rules().store_runs_on_nodes
        };
        if all.iter().any(may_have_standby) {
            failures.push(Self::DriverWithStandby);
        }
        let has_single_driver = all.iter().any(|trial| !trial.scenario.can_replace_driver());
        if has_single_driver {
            failures.push(Self::OnlyDriver);
        }
        failures.push(Self::PlannedStop {
            nodes: node.clone(),
        });
        let shows_pause = all
            .iter()
            .any(|trial| ForecastRules::of(trial.scenario.model).has_random_timers);
        let pause = pause.or(shows_pause.then_some(DEFAULT_PAUSE));
        failures.extend(pause.map(|pause| Self::Pause { nodes: node, pause }));
        failures.dedup();
        failures
    }

    /// Searches for the best and the worst moment of the failure, and simulates it at both moments
    /// in the cluster of `trial`.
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

    /// Simulates the failure only at its worst moment, and with the longest times for detection and
    /// elections. This is faster than [`cost`](Self::cost), and is enough for `plan --sweep`, which
    /// does not print the best case.
    pub(super) fn worst_impacts(&self, trial: &Trial) -> Result<Impacts, SimulationError> {
        let [_, slow] = self.experiments(trial);
        slow.impacts(slow.find_moments()?.1)
    }

    /// Returns two experiments for this failure: the first with the shortest times for detection
    /// and elections that the model has, and the second with the longest. They are equal if the
    /// model has no random timers.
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
        // If drivers run on nodes, the crash of the driver also takes its node down, and the
        // forecast is about the partitions of the other nodes. So avoid putting the driver on the
        // node with the most leases: if that node holds all of them, no partition would be left to
        // measure.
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

    /// Gives `fast` the shortest and `slow` the longest time that Ignite needs to remove the failed
    /// nodes from its topology, the list of live nodes. For a pause, it also decides whether the
    /// nodes are removed at all, or resume first.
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
        // If a pause outlasts the detection time, Ignite removes the node from its topology, and
        // the node does not join again. Such a pause is therefore simulated as a crash. The
        // exception is a pause that takes down the majority of the store's nodes, because Ignite
        // can't remove any node then.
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
        // In the worst case, the active driver runs on the paused node, so the node's leases expire
        // while a new driver is being elected.
        if slow.store_majority == StoreMajority::Kept && scenario.cluster.drivers > 1 {
            slow.driver_host = nodes.first().cloned();
            slow.counted = Counted::OfDriverHost;
        }
    }
}
