//! Scores the drivers' outage log against what the nodes really served. The `MetricsCollector` does
//! this for each run, and `leasehold check` prints the resulting [`OutageScore`].
//!
//! A *recorded* outage is one that a driver has found, with no more information than it would have
//! in a real cluster. A *measured* outage is one that has really happened (see
//! `cluster/outages.rs`). The simulator also knows the injected faults. So it can judge whether
//! each outage was recorded and, in a run with a single fault, whether the recorded cause fits that
//! fault.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::outages::{Outage, OutageCause};
use leasehold_scenario::Action;
use serde::{Serialize, Serializer};

use crate::cluster::Cluster;
use crate::cluster::event::ClusterEvent;
use crate::cluster::process::SimulatedDriver;

/// An outage counts as long if it lasts for more than this time. The score only expects drivers to
/// record the long ones.
pub(crate) const LONG: Duration = Duration::from_secs(1);

/// How well the outages that the drivers have recorded agree with those that really happened, in
/// one run or in many.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct OutageScore {
    /// How many outages of more than a second have really happened. One that is still going on at
    /// the end counts only if a driver has had enough time to record it.
    pub long_periods: u64,
    /// How many of the real outages in `long_periods` overlap an outage that a driver has
    /// recorded.
    pub listed: u64,
    /// How many outages the drivers have recorded, whether they really happened or not.
    pub recorded: u64,
    /// How many recorded outages are false alarms, because all partitions were served at that
    /// time.
    pub spurious: u64,
    /// How many recorded outages no fault can explain, because they ended before the first
    /// operation of the scenario, or because the run had no operation.
    pub without_operation: u64,
    /// Counts the real outages of more than a second by the fault that was injected and the cause
    /// that the driver has recorded. The cause is `None` if the driver has missed the outage. Only
    /// runs with a single operation count, because only there the true cause is certain.
    #[serde(serialize_with = "causes_as_list")]
    pub causes: CauseCounts,
}

type CauseCounts = BTreeMap<(Action, Option<OutageCause>), u64>;

fn causes_as_list<S: Serializer>(causes: &CauseCounts, to: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Entry {
        operation: Action,
        cause: Option<OutageCause>,
        fits: bool,
        periods: u64,
    }
    to.collect_seq(causes.iter().map(|(&(operation, cause), &periods)| Entry {
        operation,
        cause,
        fits: cause.is_some_and(|cause| fits(operation, cause)),
        periods,
    }))
}

impl OutageScore {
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

    /// Returns how many of the outages in [`causes`](Self::causes) a driver has recorded, and for
    /// how many of these the recorded cause fits the injected fault.
    pub fn fitting(&self) -> (u64, u64) {
        let mut all = 0;
        let mut fitting = 0;
        for (&(action, cause), count) in &self.causes {
            if let Some(cause) = cause {
                all += count;
                fitting += count * u64::from(fits(action, cause));
            }
        }
        (all, fitting)
    }
}

/// Whether `cause` is a correct diagnosis for an outage that the fault `action` has led to. A
/// driver only sees symptoms, and different faults can look alike, so several diagnoses count as
/// correct for most faults.
pub fn fits(action: Action, cause: OutageCause) -> bool {
    use Action::*;
    use OutageCause::*;
    let causes: &[_] = match action {
        CrashNode => &[NodeLost, NoReplica],
        RestartNode | RestartStorm => &[NodeLost, NodeRestarted, NoReplica],
        // The causes of a crash fit too: in a model without handovers, a rolling restart simply
        // crashes each node in turn.
        RollingRestart => &[NodeStopped, NodeLost, NodeRestarted, NoReplica],
        Upgrade => &[NodeStopped, NodeLost, NodeRestarted, NoReplica, NoDriver],
        StopNode => &[NodeStopped, NoReplica],
        PauseNode | FreezeNode => &[NodePaused, NodeLost, NoReplica],
        FailService => &[ServiceDown],
        LeaveNode => &[NodeLost, NoReplica],
        SlowNode => &[NodeStalled, NodeLost, NoReplica],
        LagWatch | CutWatch => &[NodeStalled],
        // Depending on the link that it hits, a network fault looks like a failure of a node, of
        // the store or of the driver.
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
        // A driver can't tell a store that is down for a few seconds from a slow one.
        CrashStore | StallStore | BlockBatches | DropAck | CorruptReads => {
            &[StoreUnavailable, StoreSlow]
        }
        FillStore => &[StoreUnavailable],
        RecreateCluster => &[StoreLostWrites, NoDriver],
        RestoreStore => &[StoreLostWrites, StoreUnavailable, StoreSlow],
        DeleteKeys => &[StoreLostWrites],
        DamageKey => &[StoreLostWrites, NoDriver],
        CrashDriver | WrongStore | RestartDriver | PauseDriver => &[NoDriver],
        // After its machine was frozen, a driver finds that its clock is behind. So `WrongClock` is
        // a fair diagnosis too.
        FreezeDriver => &[NoDriver, OutageCause::WrongClock],
        MoveAssignments | Resign | Hotspot | ScaleTimings | ConcurrentWrite | DrainNode
        | ResumeNode | AddNode | RemoveNode | StartNode | CreateTables | DropTables => {
            &[LeaseMoved]
        }
        Duplicate | CompactHistory | ZombieNode | LongRequests | TimedRequests => &[],
    };
    causes.contains(&cause)
}

/// Collects the outages that the drivers record and those that really happen during a run, each by
/// its number, so that they can be compared at the end.
#[derive(Debug, Default)]
pub(crate) struct OutageComparison {
    recorded: BTreeMap<u64, Outage>,
    measured: BTreeMap<u64, Outage>,
    /// The periods in which any partition was unserved, including planned moves and the time
    /// before a partition's first lease, which are not in `measured`. An outage that a driver
    /// records during such a period does not count as a false alarm.
    unserved: Vec<Period>,
    /// The index of the driver that became active most recently. Ongoing outages that other
    /// drivers report are ignored, because a replaced driver can't store them.
    active_driver: usize,
    operations: Option<ExecutedOperations>,
}

#[derive(Clone, Copy, Debug)]
struct Period {
    from: ClusterTime,
    /// `None` if the period has not ended yet.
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

/// The first operation (a fault or an operator's action) that a run has executed, and the number of
/// all executed operations.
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
                // Forget the ongoing outages that the previous driver has reported, because it may
                // have failed before storing them. The new driver will report again those that it
                // finds in the store.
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
                // In the model `ignite-3`, each driver runs on a node. A fault of the driver hits
                // that node too, so it counts as a fault of the node.
                let runs_on_node = cluster.scenario().world_rules().store_runs_on_nodes;
                let action = match operation.action {
                    Action::CrashDriver | Action::RestartDriver if runs_on_node => {
                        Action::RestartNode
                    }
                    Action::PauseDriver if runs_on_node => Action::PauseNode,
                    action => action,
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

    /// The outages that have really happened, ordered by their numbers.
    pub(crate) fn measured(&self) -> Vec<Outage> {
        self.measured.values().cloned().collect()
    }

    /// Compares the recorded outages with the real ones at the end of a run. Returns the outages
    /// that the drivers have recorded, and their score.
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
        // A recorded outage has times of the driver's clock, so extend it by the maximum skew at
        // both ends before comparing it with true times.
        let skew = scenario.timings.max_skew;
        let overlap = |outage: &Outage, period: &Period| {
            let to = outage.to.unwrap_or(ClusterTime::MAX) + skew;
            let to = period.to.map_or(to, |end| to.min(end.floor_millis()));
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
            // The true cause is only certain if the run has executed exactly one operation. A swarm
            // can inject one more crash at `heal`, which is not counted as an operation, so leave
            // out the outages that begin at or after `heal`.
            if let Some(operations) = self.operations
                && operations.count == 1
                && cluster.healed_at().is_none_or(|at| period.from < at)
            {
                let action = operations.first_action;
                *score.causes.entry((action, cause)).or_default() += 1;
            }
        }
        // Find the time of the first fault. In a run without operations, that is `heal`, because a
        // swarm can still crash a process at that moment.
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
