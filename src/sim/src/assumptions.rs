//! [`Assumptions`]: finds the assumptions of the safety argument that a run breaks.
//!
//! docs/ARCHITECTURE.md lists them.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::time::{DurationExt, MAX_DRIFT_PPM, SignedDuration};
use leasehold_metadata::catalog::duration::duration_text;
use leasehold_metadata::catalog::timings::Waits;
use leasehold_metastorage::store::Metastorage;
use leasehold_scenario::assumptions::{may_hide_freeze, may_lose_cluster_time, may_lose_timings};
use leasehold_scenario::{Action, Operation};

use crate::check::Budgets;
use crate::cluster::Cluster;
use crate::cluster::event::ClusterEvent;
use crate::observer::Observer;

/// Follows the clocks and the operations of one run.
#[derive(Debug, Default)]
pub struct Assumptions {
    /// The offsets of the clocks on which leases have expired.
    offsets: Option<OffsetRange>,
    max_skew: Duration,
    drift_ppm: u64,
    /// The operations that were executed. One that repeats is listed once.
    operations: Vec<Operation>,
    /// Describes the first restore that was too short.
    short_restore: Option<String>,
    has_hidden_freeze: bool,
    has_lost_timings: bool,
    has_lost_cluster_time: bool,
    is_latency_unsteady: bool,
}

/// The assumptions that a simulation can break, in the order of the safety argument. The last one
/// is only needed for availability.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Assumption {
    ClocksAgree,
    DriftIsSmall,
    FreezesAreVisible,
    RestoresAreLong,
    TimingsAreKept,
    ClusterTimeIsKept,
    LatencyIsSteady,
}

/// The lowest and the highest offset of several clocks.
#[derive(Clone, Copy, Debug)]
struct OffsetRange {
    min: SignedDuration,
    max: SignedDuration,
}

impl Assumptions {
    /// Describes each assumption that the run has broken.
    pub fn broken(&self) -> Vec<String> {
        self.describe_broken().into_values().collect()
    }

    /// Whether this run has kept each assumption that the `other` run has kept.
    pub(crate) fn keeps_those_of(&self, other: &Self) -> bool {
        let broken_by_other = other.describe_broken();
        self.describe_broken()
            .keys()
            .all(|assumption| broken_by_other.contains_key(assumption))
    }

    fn describe_broken(&self) -> BTreeMap<Assumption, String> {
        let mut broken = BTreeMap::new();
        let spread = self.offsets.map_or(Duration::ZERO, |range| {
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
        if let Some(text) = &self.short_restore {
            broken.insert(Assumption::RestoresAreLong, text.clone());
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
        for earlier in &self.operations {
            self.has_lost_timings |=
                earlier.action == Action::ScaleTimings && may_lose_timings([earlier, operation]);
            // Unlike a freeze, setting the clocks back can also take them behind an earlier loss.
            self.has_lost_cluster_time |= may_lose_cluster_time(earlier, operation)
                || (operation.action == Action::WrongClock
                    && may_lose_cluster_time(operation, earlier));
        }
        if !self.operations.contains(operation) {
            self.operations.push(operation.clone());
            let names = scenario.all_process_names();
            let mut others = scenario.operations.iter();
            self.has_hidden_freeze |= others.any(|other| may_hide_freeze(operation, other, &names));
        }
        if operation.action == Action::RestoreStore && cluster.drivers().len() > 1 {
            self.check_restore(cluster, operation.down());
        }
    }

    fn check_restore(&mut self, cluster: &Cluster, downtime: Duration) {
        // During a change of the timings, a driver may still use the earlier ones.
        let mut longest = Waits::of(cluster.scenario().timings);
        for driver in cluster.drivers().iter().flat_map(|driver| &driver.running) {
            longest = longest.max(Some(Waits::of(driver.placement().timings())));
        }
        let needed = longest.takeover + longest.lease_interval + longest.max_skew;
        if downtime < needed && self.short_restore.is_none() {
            self.short_restore = Some(format!(
                "a restored store is offline for {}, less than takeover + lease-interval + max-skew = {}",
                duration_text(downtime),
                duration_text(needed)
            ));
        }
    }

    /// Looks at the clocks of the cluster. Call it after each step.
    pub fn check_clocks(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        let scenario = cluster.scenario();
        self.max_skew = scenario.timings.max_skew;
        self.drift_ppm = scenario.clocks.drift_ppm;

        // A freeze puts cluster time behind without breaking an assumption.
        let has_freeze = scenario.has_any(&[Action::FreezeDriver]);
        let active = cluster.drivers().iter().filter(|driver| driver.is_active());
        let drivers = active.filter_map(|driver| {
            if has_freeze {
                Some(driver.clock.ahead(now))
            } else {
                Some(driver.cluster_time(now)?.signed_duration_since(now))
            }
        });
        let watchers = cluster.nodes().iter().filter(|node| !node.uses_push());
        for offset in drivers.chain(watchers.map(|node| node.clock.ahead(now))) {
            let range = self.offsets.get_or_insert(OffsetRange {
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
