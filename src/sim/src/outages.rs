//! [`OutageScore`]: compares the outages that drivers have recorded with what the nodes really
//! served.
//!
//! The drivers know neither the injected faults nor what the nodes serve. The simulator knows both,
//! so it can judge whether an outage was recorded and, in a run with a single fault, whether its
//! cause fits that fault.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metadata::outages::{Outage, OutageCause, OutageDetector};
use leasehold_scenario::Action;

use crate::cluster::Cluster;
use crate::cluster::event::ClusterEvent;
use crate::cluster::serving::UnservedPeriod;

/// A period counts as long if a group was not served for more than this time.
const LONG: Duration = Duration::from_secs(1);

/// How well the recorded outages of one run or of many agree with the truth.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OutageScore {
    /// Number of periods in which a group was not served for more than a second.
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
        CrashDriver | WrongStore | RestartDriver | PauseDriver | FreezeDriver => &[NoDriver],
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
    periods: Vec<UnservedPeriod>,
    /// The driver that has become active last. A replaced one can't store what it finds.
    active_driver: usize,
    operations: Option<ExecutedOperations>,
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
            ClusterEvent::AllServed(period) => self.periods.push(*period),
            // The wait for a group's first server need not be recorded, but may be.
            ClusterEvent::ServingStarted(starts) => {
                let waits = starts.iter().filter(|start| !start.was_served);
                let longest = waits.map(|start| start.unserved_for).max();
                self.periods.extend(longest.map(|wait| UnservedPeriod {
                    from: cluster.now() - wait,
                    to: Some(cluster.now()),
                    groups: 0,
                    longest: Duration::ZERO,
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

    /// The recorded outages, and their score.
    pub(crate) fn finish(mut self, cluster: &Cluster) -> (Vec<Outage>, OutageScore) {
        let scenario = cluster.scenario();
        let now = cluster.now().floor_millis();
        let mut recorded: Vec<_> = self.recorded.into_values().collect();
        // A running instance shows this too, if no driver is left to record it.
        let is_unrecorded = cluster.serving().unserved_count() as u64 == cluster.group_count()
            && recorded.iter().all(|outage| outage.to.is_some());
        if let Some(watched) = cluster.watched_batch().filter(|_| is_unrecorded) {
            let batch = &watched.update.batch;
            let number = recorded.len() as u64 + 1;
            let record = OutageDetector::preview(scenario.timings, scenario.rules(), batch, now);
            recorded.extend(record.map(|record| Outage {
                number,
                ..record.outage
            }));
        }
        // The last period is judged only if there was time to detect it.
        let detection = scenario.failures.detection + 2 * scenario.timings.lease_interval;
        let present = cluster.serving().outage(cluster.now());
        self.periods.extend(present.map(|period| {
            if period.longest.floor_millis() > detection {
                period
            } else {
                UnservedPeriod {
                    longest: Duration::ZERO,
                    ..period
                }
            }
        }));
        // Drivers read the times on their own clocks.
        let skew = scenario.timings.max_skew;
        let overlap = |outage: &Outage, period: &UnservedPeriod| {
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
        for period in self.periods.iter().filter(|period| period.longest > LONG) {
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
            let mut periods = self.periods.iter();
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
