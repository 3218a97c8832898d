//! Finds out which assumptions of the safety argument a run has broken. leasehold only promises
//! safety under the assumptions that docs/ARCHITECTURE.md lists, for example that clocks agree
//! within the maximum skew. A scenario is free to break them, and a violation is then not
//! necessarily a bug.
//!
//! The report of a violation therefore names the broken assumptions, and the
//! [shrinker](crate::shrink) takes care to break no further ones. Some assumptions are judged only
//! by the kinds of faults and their order, so [`Assumptions`] can also name one that was in fact
//! kept.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::time::{DurationExt, MAX_DRIFT_PPM, SignedDuration};
use leasehold_metastorage::store::Metastorage;
use leasehold_scenario::assumptions::{may_hide_freeze, may_lose_cluster_time, may_lose_timings};
use leasehold_scenario::{Action, Operation};
use leasehold_text::duration::duration_text;

use crate::check::Budgets;
use crate::cluster::Cluster;
use crate::cluster::event::ClusterEvent;
use crate::observer::Observer;

/// An observer that follows the clocks and the faults of one run, to find out which assumptions of
/// the safety argument the run breaks.
#[derive(Debug, Default)]
pub struct Assumptions {
    /// The lowest and the highest offset from the simulator's exact time that any clock has had so
    /// far. Only the clocks that decide when leases expire count: those of active drivers, and
    /// those of nodes in the model `ignite-3`.
    clock_offsets: Option<OffsetRange>,
    max_skew: Duration,
    drift_ppm: u64,
    /// The faults and other operations that were executed so far. Only their actions and the
    /// processes that they name matter here, so each such combination is listed once.
    operations: Vec<Operation>,
    /// Whether a fault has frozen a machine, and the scenario also changes the wall clock of that
    /// machine. A process notices a freeze only by the jump of its wall clock, so it might then
    /// miss the freeze.
    has_hidden_freeze: bool,
    /// Whether the timings, such as the lease interval, were changed, and a later fault could have
    /// erased that change from the store.
    has_lost_timings: bool,
    /// Whether the run has both a fault that can put a driver's clock behind, and one that can
    /// make the store lose writes. Together, they could let a new lease start before a lost one.
    has_lost_cluster_time: bool,
    /// Whether the latency of the store and the network varies so much that a standby can miss
    /// heartbeats, and take over from a healthy driver.
    is_latency_unsteady: bool,
}

/// The assumptions that a simulation can break. All but the last are from the safety argument in
/// docs/ARCHITECTURE.md. The last one is only needed for availability.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Assumption {
    ClocksAgree,
    DriftIsSmall,
    FreezesAreVisible,
    TimingsAreKept,
    ClusterTimeIsKept,
    LatencyIsSteady,
}

/// The lowest and the highest offset from the simulator's true time among several clocks.
#[derive(Clone, Copy, Debug)]
struct OffsetRange {
    min: SignedDuration,
    max: SignedDuration,
}

impl Assumptions {
    /// Returns a message for the user about each assumption that the run has broken so far.
    pub fn broken(&self) -> Vec<String> {
        self.describe_broken().into_values().collect()
    }

    /// Whether each assumption that this run has broken was also broken by the `other` run.
    pub(crate) fn breaks_no_more_than(&self, other: &Self) -> bool {
        let broken_by_other = other.describe_broken();
        self.describe_broken()
            .keys()
            .all(|assumption| broken_by_other.contains_key(assumption))
    }

    fn describe_broken(&self) -> BTreeMap<Assumption, String> {
        let mut broken = BTreeMap::new();
        let spread = self.clock_offsets.map_or(Duration::ZERO, |range| {
            (range.max - range.min).unsigned_abs().floor_millis()
        });
        if spread > self.max_skew {
            let text = format!(
                "clocks differ by {}, more than max-skew = {}",
                duration_text(spread),
                duration_text(self.max_skew)
            );
            broken.insert(Assumption::ClocksAgree, text);
        }
        if self.drift_ppm > MAX_DRIFT_PPM {
            let text = format!(
                "clock-drift = {} is more than {MAX_DRIFT_PPM} ppm",
                self.drift_ppm
            );
            broken.insert(Assumption::DriftIsSmall, text);
        }
        if self.has_hidden_freeze {
            let text = "the wall clock of a frozen machine is changed";
            broken.insert(Assumption::FreezesAreVisible, text.to_owned());
        }
        if self.has_lost_timings {
            let text = "a driver may run on a store that has lost longer timings";
            broken.insert(Assumption::TimingsAreKept, text.to_owned());
        }
        if self.has_lost_cluster_time {
            let text = "the store loses writes while a driver's clock may be behind";
            broken.insert(Assumption::ClusterTimeIsKept, text.to_owned());
        }
        if self.is_latency_unsteady {
            let text = "the latency of store calls varies by more than the takeover time allows";
            broken.insert(Assumption::LatencyIsSteady, text.to_owned());
        }
        broken
    }

    fn on_operation(&mut self, cluster: &Cluster, operation: &Operation) {
        let scenario = cluster.scenario();
        // Compare the new operation with each earlier one, because their order matters. A change of
        // the timings, or a freeze of a driver, only breaks an assumption if the store loses writes
        // *afterwards*. See the test
        // `loss_before_a_freeze_or_a_change_of_timings_breaks_no_assumption`.
        for earlier_operation in &self.operations {
            self.has_lost_timings |= earlier_operation.action == Action::ScaleTimings
                && may_lose_timings([earlier_operation, operation]);
            // The fault `wrong-clock` also breaks an assumption if it comes after the store has
            // lost writes, because it can set the clocks back to before the timestamps of those
            // writes. A freeze can't do that. See the test
            // `each_excluded_combination_of_faults_is_named`.
            self.has_lost_cluster_time |= may_lose_cluster_time(earlier_operation, operation)
                || (operation.action == Action::WrongClock
                    && may_lose_cluster_time(operation, earlier_operation));
        }
        let is_similar = |earlier: &Operation| {
            earlier.action == operation.action
                && earlier.node == operation.node
                && earlier.target == operation.target
        };
        if !self.operations.iter().any(is_similar) {
            self.operations.push(operation.clone());
            let names = scenario.all_process_names();
            let mut others = scenario.operations.iter();
            self.has_hidden_freeze |= others.any(|other| may_hide_freeze(operation, other, &names));
        }
    }

    /// Records how far the clocks of the cluster are apart. This method must run after each step of
    /// the simulation, which happens by itself if `self` is passed to the simulation as an
    /// [`Observer`].
    pub fn check_clocks(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        let scenario = cluster.scenario();
        self.max_skew = scenario.timings.max_skew;
        self.drift_ppm = scenario.clocks.drift_ppm;

        // While a driver's machine is frozen, its cluster time stands still and falls behind. That
        // breaks no assumption. So in a scenario with freezes, compare the wall clocks of the
        // drivers' machines, which a freeze does not affect.
        let has_freeze = cluster.has_any(&[Action::FreezeDriver]);
        let active = cluster.drivers().iter().filter(|driver| driver.is_active());
        let drivers = active.filter_map(|driver| {
            if has_freeze {
                Some(driver.clock.ahead(now))
            } else {
                Some(driver.cluster_time(now)?.signed_duration_since(now))
            }
        });
        let watchers = if scenario.rules().nodes_watch_store {
            cluster.nodes()
        } else {
            &[]
        };
        for offset in drivers.chain(watchers.iter().map(|node| node.clock.ahead(now))) {
            let range = self.clock_offsets.get_or_insert(OffsetRange {
                min: offset,
                max: offset,
            });
            range.min = range.min.min(offset);
            range.max = range.max.max(offset);
        }
    }
}

impl Observer for Assumptions {
    fn on_cluster_event(&mut self, cluster: &Cluster, event: &ClusterEvent) {
        match event {
            ClusterEvent::OperationExecuted(operation) => self.on_operation(cluster, operation),
            ClusterEvent::Driver(_, DriverEvent::Active { .. }) => {
                self.is_latency_unsteady = !Budgets::of(cluster.first_scenario()).is_latency_steady;
            }
            _ => {}
        }
    }

    fn after_step(&mut self, cluster: &Cluster, _store: &dyn Metastorage) {
        self.check_clocks(cluster);
    }
}
