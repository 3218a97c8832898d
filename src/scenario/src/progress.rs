//! The [`Progress`] that `leasehold run` stores, so that the next run can continue a scenario where
//! this one has stopped or was killed.
//!
//! A *position* is a point in the scenario: the cluster time for which the scenario has run so far,
//! in all runs together.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::{ClusterTime, DurationExt, MICROSECOND, as_micros};
use leasehold_metadata::catalog::command::{CommandId, RecordChange};
use leasehold_metadata::catalog::record::ClusterRecord;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{Operation, Scenario};

/// What a scenario has done, and what it does next. An operation is named by its index in the
/// scenario.
///
/// `leasehold run` stores the progress after an operation, before any effect of that operation
/// reaches the store. A crash loses only the latest writes, so the store never has an effect of an
/// operation that its progress still lists as upcoming.
///
/// A field needs `#[serde(default)]` if a progress of an earlier release can lack it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    /// For how much cluster time the scenario has run so far, in all runs together.
    #[serde(with = "as_micros")]
    pub position: Duration,
    /// The cluster time at that position.
    #[serde(with = "as_micros")]
    pub time: ClusterTime,
    /// For how long after `time` the position does not advance. A continued run uses this pause to
    /// get an active driver and renewed leases before its first operation.
    #[serde(with = "as_micros")]
    pub pause: Duration,
    /// Whether a driver has ever become active in this scenario.
    pub had_active_driver: bool,
    /// Whether the run has stopped in an orderly way, exactly at `position`. A run that was killed
    /// may have gone on, at most until its next operation.
    pub has_stopped: bool,
    /// Number of operations that have run, with all repetitions.
    pub executed: u64,
    /// Operations that name no node take the nodes in turn. This counts them, and so says which
    /// node is next.
    pub turns: usize,
    /// Number of operations with a fixed time that have never run, and are not in `upcoming`. They
    /// are the latest ones of the scenario. Counting them keeps the progress small, however long
    /// the scenario is.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unstarted: usize,
    /// The next run of each operation that has repeated or was triggered. Earlier releases list
    /// the first runs here too.
    pub upcoming: Vec<NextRun>,
    /// The operations that wait for an event (`on`), each with the position at which it begins to
    /// wait.
    pub waiting: Vec<NextRun>,
    /// The commands of operations that have no answer yet, oldest first.
    pub commands: Vec<SentCommand>,
    /// By the index of an operation, the position at which the effect of its latest run ends.
    /// `None` if the effect has no end, like a step of a clock.
    #[serde(with = "ends_as_micros")]
    pub ends: BTreeMap<usize, Option<Duration>>,
    /// The nodes that stay down after `crash-node`.
    pub crashed: BTreeSet<NodeName>,
    /// The nodes that have failed recently, so that the drivers don't yet move leases to them for
    /// balancing.
    #[serde(default)]
    pub distrusted: Vec<DistrustedNode>,
    /// The operations that were requested over HTTP, and that may still be going on.
    #[serde(default)]
    pub requested: Vec<RequestedOperation>,
}

/// A node that has failed recently. For some time, the drivers don't move leases to it for
/// balancing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DistrustedNode {
    /// Its name.
    pub name: NodeName,
    /// The position in the scenario from which the node may get such leases again.
    #[serde(with = "as_micros")]
    pub until: Duration,
}

/// An operation that was requested over HTTP, and so is not part of the scenario.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RequestedOperation {
    /// The operation as text.
    pub description: String,
    /// The position at which it is over. `None` if its effect has no end.
    #[serde(with = "as_micros")]
    pub end: Option<Duration>,
}

/// The next run of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NextRun {
    /// Index of the operation.
    pub operation: usize,
    /// The position at which it is due.
    #[serde(with = "as_micros")]
    pub position: Duration,
}

/// The command that an operation has sent to a driver.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SentCommand {
    /// Index of the operation.
    pub operation: usize,
    /// The id with which the cluster record lists the command, once it is stored.
    pub id: CommandId,
    /// What the command changes.
    pub change: RecordChange,
}

impl Progress {
    /// The progress of a scenario that starts at a cluster time.
    pub fn new(scenario: &Scenario, time: ClusterTime) -> Self {
        Self {
            time,
            unstarted: timed_first_runs(scenario).len(),
            waiting: first_runs(scenario, |operation| operation.on.is_some()).collect(),
            ..Self::default()
        }
    }

    /// The next run of each operation that has a time. Runs with the same position happen in this
    /// order.
    pub fn next_runs(&self, scenario: &Scenario) -> Vec<NextRun> {
        let mut runs = timed_first_runs(scenario);
        runs.drain(..runs.len().saturating_sub(self.unstarted));
        if let Some(heal) = scenario.heal {
            runs.retain(|next| next.position <= heal.floor_micros());
        }
        runs.extend(&self.upcoming);
        runs
    }

    /// Removes the next run of an operation, because that run is due now.
    pub fn remove_next_run(&mut self, operation: usize) {
        let mut listed = self.upcoming.iter();
        match listed.position(|next| next.operation == operation) {
            Some(index) => drop(self.upcoming.remove(index)),
            None => self.unstarted = self.unstarted.saturating_sub(1),
        }
    }

    /// The position at a cluster time that is not before [`time`](Self::time).
    pub fn position_at(&self, time: ClusterTime) -> Duration {
        let passed = (time - self.time).saturating_sub(self.pause);
        self.position.saturating_add(passed)
    }

    /// The cluster time at a position that is not before [`position`](Self::position).
    pub fn time_at(&self, position: Duration) -> ClusterTime {
        self.time + self.pause + position.saturating_sub(self.position)
    }

    /// The time from the position until the end of the scenario. `None` if the scenario has no
    /// `duration`.
    pub fn time_left(&self, scenario: &Scenario) -> Option<Duration> {
        Some(scenario.duration?.saturating_sub(self.position))
    }

    /// Whether the scenario has reached its `duration`.
    pub fn has_ended(&self, scenario: &Scenario) -> bool {
        self.time_left(scenario) == Some(Duration::ZERO)
    }

    /// Whether the scenario has all operations that this progress names.
    pub(crate) fn belongs_to(&self, scenario: &Scenario) -> bool {
        let next = self.upcoming.iter().chain(&self.waiting);
        next.map(|next| next.operation)
            .chain(self.commands.iter().map(|command| command.operation))
            .all(|index| index < scenario.operations.len())
            && self.unstarted <= timed_first_runs(scenario).len()
    }

    /// The operations that will run again, or for the first time.
    pub(crate) fn remaining(&self, scenario: &Scenario) -> Vec<Operation> {
        let timed = self.next_runs(scenario);
        let next = timed.iter().chain(&self.waiting);
        next.filter_map(|next| scenario.operations.get(next.operation).cloned())
            .collect()
    }

    /// Prepares a stored progress for a run that starts at `time`, the latest cluster time in the
    /// store.
    ///
    /// Returns the descriptions of the operations that were still going on. They end early, because
    /// the new run starts with new processes, links and clocks.
    pub(crate) fn continue_at(
        &mut self,
        time: ClusterTime,
        scenario: &Scenario,
        record: &ClusterRecord,
    ) -> Vec<String> {
        let heal = scenario.heal.map(Duration::floor_micros);
        if let Some(heal) = heal {
            // No operation runs after `heal`. Exactly at `heal`, the first run of an operation
            // still happens, but a repetition does not.
            let is_first = |next: &NextRun| {
                let operation = scenario.operations.get(next.operation);
                operation.is_some_and(|operation| operation.at.floor_micros() == next.position)
            };
            self.upcoming
                .retain(|next| next.position < heal || (next.position == heal && is_first(next)));
            if self.position >= heal {
                self.waiting.clear();
            }
        }
        let next_runs = self.next_runs(scenario);
        let first_due = next_runs.iter().map(|next| next.position).min();
        if !self.has_stopped {
            // The last run was killed, so we estimate its position from the stored time. That time
            // comes from a driver's clock, which can be ahead. But the run can't have passed its
            // next operation or `heal`, because it would have stored its progress there.
            let due = first_due.into_iter();
            let due = due.chain(heal.filter(|heal| *heal > self.position));
            self.position = due.fold(self.position_at(time), Duration::min);
        }
        self.time = time;
        self.has_stopped = false;
        // The new run needs some time until a driver is active and the nodes have their leases. If
        // an operation is due before that, the scenario pauses for the difference.
        let timings = &scenario.timings;
        let start = timings.takeover + timings.renewal_interval();
        let ready_at = self.position.saturating_add(start);
        self.pause = first_due.map_or(Duration::ZERO, |due| {
            ready_at.saturating_sub(due.max(self.position))
        });
        self.commands.retain(|command| {
            let mut versions = record.history.iter();
            !versions.any(|version| version.command == command.id)
        });
        self.crashed
            .retain(|name| record.members.get(name).is_some());
        let is_going_on = |end: Option<Duration>| end.is_none_or(|end| end > self.position);
        let scheduled = std::mem::take(&mut self.ends)
            .into_iter()
            .filter(|(_, end)| is_going_on(*end))
            .filter_map(|(index, _)| Some(scenario.operations.get(index)?.to_string()));
        let requested = std::mem::take(&mut self.requested)
            .into_iter()
            .filter(|operation| is_going_on(operation.end))
            .map(|operation| operation.description);
        scheduled.chain(requested).collect()
    }
}

/// The first run of each selected operation, in the order of the scenario.
fn first_runs(
    scenario: &Scenario,
    is_selected: fn(&Operation) -> bool,
) -> impl Iterator<Item = NextRun> {
    // If the cluster begins with leases, an operation at time 0 is delayed by a microsecond, so
    // that the nodes serve these leases first.
    let earliest = if scenario.initial_state.is_some() {
        MICROSECOND
    } else {
        Duration::ZERO
    };
    let operations = scenario.operations.iter().enumerate();
    operations
        .filter(move |(_, operation)| is_selected(operation))
        .map(move |(index, operation)| NextRun {
            operation: index,
            position: operation.at.floor_micros().max(earliest),
        })
}

/// The first run of each operation that waits for no event, in the order in which they happen.
fn timed_first_runs(scenario: &Scenario) -> Vec<NextRun> {
    let mut runs: Vec<_> = first_runs(scenario, |operation| operation.on.is_none()).collect();
    runs.sort_by_key(|next| next.position);
    runs
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}

/// The positions of [`Progress::ends`] as numbers of microseconds.
mod ends_as_micros {
    use super::*;

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<BTreeMap<usize, Option<Duration>>, D::Error> {
        let ends = BTreeMap::<usize, Option<u64>>::deserialize(from)?;
        Ok(ends
            .into_iter()
            .map(|(index, end)| (index, end.map(Duration::from_micros)))
            .collect())
    }

    pub(super) fn serialize<S: Serializer>(
        ends: &BTreeMap<usize, Option<Duration>>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        to.collect_map(
            ends.iter()
                .map(|(index, end)| (index, end.map(Duration::micros))),
        )
    }
}
