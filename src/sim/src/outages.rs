//! [`OutageScore`]: compares the outages that drivers have recorded with what the nodes really
//! served.
//!
//! The drivers know neither the injected faults nor what the nodes serve. The simulator knows both,
//! so it can judge whether an outage was recorded and, in a run with a single fault, whether its
//! cause fits that fault.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::outages::{Outage, OutageCause};
use leasehold_scenario::Action;

use crate::cluster::Cluster;
use crate::cluster::event::ClusterEvent;
use crate::cluster::process::SimulatedDriver;

/// An outage counts as long if it has lasted for more than this time.
pub(crate) const LONG: Duration = Duration::from_secs(1);

/// How well the recorded outages of one run or of many agree with the truth.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OutageScore {
    /// Number of measured outages of more than a second. An outage that is still going on counts
    /// only if a driver has had the time to record it.
    pub long_periods: u64,
    /// Number of those that a recorded outage overlaps.
    pub listed: u64,
    /// Number of recorded outages.
    pub recorded: u64,
    /// Number of those during which all groups were served.
    pub spurious: u64,
    /// Number of those that ended before the first operation of their run.
    pub without_operation: u64,
    /// For runs with a single operation: the number of long periods by that operation and by the
    /// recorded cause. The cause is `None` if the period is not listed.
    pub causes: BTreeMap<(Action, Option<OutageCause>), u64>,
}

impl OutageScore {
    /// Adds the values of other runs.
    pub(crate) fn add(&mut self, other: &Self) {
        self.long_periods += other.long_periods;
        self.listed += other.listed;
        self.recorded += other.recorded;
        self.spurious += other.spurious;
        self.without_operation += other.without_operation;
        for (key, count) in other.causes.iter() {
            *self.causes.entry(*key).or_default() += count;
        }
    }

    /// The number of listed periods in [`causes`](Self::causes), and the number of those whose
    /// cause fits the operation.
    pub fn fitting(&self) -> (u64, u64) {
        let listed = self
            .causes
            .iter()
            .filter_map(|((fault, cause), n)| Some((*fault, (*cause)?, *n)));
        listed.fold((0, 0), |(all, fitting), (action, cause, count)| {
            (
                all + count,
                fitting + count * u64::from(fits(action, cause)),
            )
        })
    }
}

/// Whether an operation explains an outage with this cause.
pub fn fits(action: Action, cause: OutageCause) -> bool {
    use Action::*;
    use OutageCause::*;
    let causes: &[_] = match action {
        CrashNode => &[NodeLost, NoReplica],
        RestartNode | RestartStorm => &[NodeLost, NodeRestarted, NoReplica],
        // Without handovers, each node crashes.
        RollingRestart => &[NodeStopped, NodeLost, NodeRestarted, NoReplica],
        Upgrade => &[NodeStopped, NodeLost, NodeRestarted, NoReplica, NoDriver],
        StopNode => &[NodeStopped, NoReplica],
        PauseNode | FreezeNode => &[NodePaused, NodeLost, NoReplica],
        FailService => &[ServiceDown],
        LeaveNode => &[NodeLost, NoReplica],
        SlowNode => &[NodeStalled, NodeLost, NoReplica],
        LagWatch | CutWatch => &[NodeStalled],
        // A fault of links affects a node, a driver or the store.
        Cut | Partition | Drop | Reorder | SlowLink | Clog | CorruptPackets => &[
            NodeLost,
            NodeStalled,
            OfferUnanswered,
            NoReplica,
            StoreSlow,
            StoreUnavailable,
            NoDriver,
        ],
        Action::WrongClock | StepClock | DriftClock => &[OutageCause::WrongClock],
        SlowStore => &[StoreSlow, StoreUnavailable],
        // A driver can't tell a store that is away for some seconds from a slow one.
        CrashStore | StallStore | BlockBatches | DropAck | CorruptReads => {
            &[StoreUnavailable, StoreSlow]
        }
        FillStore => &[StoreUnavailable],
        RecreateCluster => &[StoreLostWrites, NoDriver],
        RestoreStore => &[StoreLostWrites, StoreUnavailable, StoreSlow],
        DeleteKeys => &[StoreLostWrites],
        DamageKey => &[StoreLostWrites, NoDriver],
        CrashDriver | WrongStore | RestartDriver | PauseDriver => &[NoDriver],
        // The clock of a frozen driver is behind afterwards.
        FreezeDriver => &[NoDriver, OutageCause::WrongClock],
        MoveAssignments | Resign | Hotspot | ScaleTimings | ConcurrentWrite | DrainNode
        | ResumeNode | AddNode | RemoveNode => &[LeaseMoved],
        StartNode | CreateTables | DropTables => &[LeaseMoved],
        Duplicate | CompactHistory | ZombieNode | LongRequests | TimedRequests => &[],
    };
    causes.contains(&cause)
}

/// Collects the recorded and the true outages of a run.
#[derive(Debug, Default)]
pub(crate) struct OutageComparison {
    recorded: BTreeMap<u64, Outage>,
    measured: BTreeMap<u64, Outage>,
    /// The times in which any group was not served. Unlike the measured outages, they include
    /// planned moves and the wait for a group's first server, which a driver may also record.
    unserved: Vec<Period>,
    /// The driver that has become active last. A replaced one can't store what it finds.
    active_driver: usize,
    operations: Option<ExecutedOperations>,
}

#[derive(Clone, Copy, Debug)]
struct Period {
    from: ClusterTime,
    /// `None` while it lasts.
    to: Option<ClusterTime>,
}

impl Period {
    fn of(outage: &Outage) -> Self {
        Self {
            from: outage.from,
            to: outage.to,
        }
    }
}

/// The operations of a run.
#[derive(Clone, Copy, Debug)]
struct ExecutedOperations {
    first_action: Action,
    first_at: ClusterTime,
    count: usize,
}

impl OutageComparison {
    pub(crate) fn on_cluster_event(&mut self, cluster: &Cluster, event: &ClusterEvent) {
        match event {
            ClusterEvent::Outage(record) => {
                self.measured
                    .insert(record.outage.number, record.outage.clone());
            }
            ClusterEvent::ServingStarted(starts) => {
                let longest = starts.iter().map(|start| start.unserved_for).max();
                self.unserved.extend(longest.map(|wait| Period {
                    from: cluster.now() - wait,
                    to: Some(cluster.now()),
                }));
            }
            ClusterEvent::Driver(index, DriverEvent::Active { .. }) => {
                // The driver reports the open outages that are stored.
                self.recorded.retain(|_, outage| outage.to.is_some());
                self.active_driver = *index;
            }
            ClusterEvent::Driver(index, DriverEvent::Outage(record))
                if *index == self.active_driver || record.outage.to.is_some() =>
            {
                self.recorded
                    .insert(record.outage.number, record.outage.clone());
            }
            ClusterEvent::OperationExecuted(operation) => {
                // A driver that runs on a node fails with it.
                let action = match (
                    operation.action,
                    cluster.scenario().world_rules().store_runs_on_nodes,
                ) {
                    (Action::CrashDriver | Action::RestartDriver, true) => Action::RestartNode,
                    (Action::PauseDriver, true) => Action::PauseNode,
                    (action, _) => action,
                };
                let first = ExecutedOperations {
                    first_action: action,
                    first_at: cluster.now().floor_millis(),
                    count: 0,
                };
                self.operations.get_or_insert(first).count += 1;
            }
            _ => {}
        }
    }

    /// The measured outages, ascending by number.
    pub(crate) fn measured(&self) -> Vec<Outage> {
        self.measured.values().cloned().collect()
    }

    /// The recorded outages, and their score.
    pub(crate) fn finish(mut self, cluster: &Cluster) -> (Vec<Outage>, OutageScore) {
        let scenario = cluster.scenario();
        let now = cluster.now().floor_millis();
        let recorded: Vec<_> = self.recorded.into_values().collect();
        self.unserved.extend(self.measured.values().map(Period::of));
        let detection = scenario.failures.detection + 2 * scenario.timings.lease_interval;
        let has_active_driver = cluster.drivers().iter().any(SimulatedDriver::is_active);
        let must_be_recorded = |outage: &&Outage| match outage.to {
            Some(_) => outage.duration(now) > LONG,
            None => has_active_driver && outage.duration(now) > detection.max(LONG),
        };
        // Drivers read the times on their own clocks.
        let skew = scenario.timings.max_skew;
        let overlap = |outage: &Outage, period: &Period| {
            let to = outage.to.unwrap_or(ClusterTime::MAX) + skew;
            let to = to.min(
                period
                    .to
                    .map_or(ClusterTime::MAX, ClusterTime::floor_millis),
            );
            to.checked_duration_since((outage.from - skew).max(period.from.floor_millis()))
        };
        let mut score = OutageScore {
            recorded: recorded.len() as u64,
            ..OutageScore::default()
        };
        for measured in self.measured.values().filter(must_be_recorded) {
            let period = &Period::of(measured);
            let overlaps = recorded
                .iter()
                .filter_map(|outage| Some((overlap(outage, period)?, outage.cause)));
            let cause = overlaps.max().map(|(_, cause)| cause);
            score.long_periods += 1;
            score.listed += u64::from(cause.is_some());
            // A process can crash when the faults end, which is a second cause.
            if let Some(ExecutedOperations {
                first_action: action,
                count: 1,
                ..
            }) = self.operations
                && cluster
                    .healed_at()
                    .is_none_or(|healed_at| period.from < healed_at)
            {
                *score.causes.entry((action, cause)).or_default() += 1;
            }
        }
        // A process can crash when the faults end, without an operation.
        let healed_at = cluster.healed_at().map(ClusterTime::floor_millis);
        let first_operation = self
            .operations
            .map(|operations| operations.first_at)
            .or(healed_at);
        for outage in &recorded {
            let mut periods = self.unserved.iter();
            if !periods.any(|period| overlap(outage, period).is_some()) {
                score.spurious += 1;
            }
            let has_ended_before = |time| outage.to.is_some_and(|end| end < time);
            if first_operation.is_none_or(has_ended_before) {
                score.without_operation += 1;
            }
        }
        (recorded, score)
    }
}
