//! Records which operations of a scenario have really happened. An operation can be due after the
//! end of the run, wait for an event that never occurs, find its process down, or be refused. It
//! can also come so late that the run ends before its effect shows. A run then says nothing about
//! that operation, and `check` must not report success for it.

use std::collections::BTreeMap;

use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::ClusterTime;
use leasehold_scenario::Operation;

/// An operation of the scenario about which a run says nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MissedOperation {
    /// The operation.
    pub operation: Operation,
    /// Why it has not happened, as a clause such as "node2 is already down". `None` if it has
    /// begun, but too late for the run to show its effect.
    pub reason: Option<String>,
}

#[derive(Debug)]
enum Outcome {
    /// The operation has not happened, for this reason.
    Missed(String),
    /// The operation has happened, and any outage that it causes has begun by this time.
    ShowsBy(ClusterTime),
}

/// What has become of each operation that was due, by its index in the scenario. For an operation
/// that repeats, the first time that it happens counts.
#[derive(Debug, Default)]
pub(super) struct Outcomes {
    outcomes: BTreeMap<usize, Outcome>,
    /// For each driver, the `crash-driver` that waits for a point in the work of that driver.
    waiting_crashes: BTreeMap<usize, usize>,
    /// The latest `delete-keys` or `damage-key`. Only the owner of the stored data knows whether
    /// it has found a key.
    waiting_for_keys: Option<usize>,
    /// The node of each `drain-node` that can't move all leases.
    waiting_drains: BTreeMap<usize, NodeName>,
}

impl Outcomes {
    /// Records the time by which the effect of an operation shows, or why it has not happened.
    pub(super) fn record(&mut self, operation: usize, outcome: Result<ClusterTime, String>) {
        if !matches!(self.outcomes.get(&operation), Some(Outcome::ShowsBy(_))) {
            let outcome = outcome.map_or_else(Outcome::Missed, Outcome::ShowsBy);
            self.outcomes.insert(operation, outcome);
        }
    }

    pub(super) fn wait_for_crash(&mut self, driver: usize, operation: usize) {
        self.waiting_crashes.insert(driver, operation);
        self.record(
            operation,
            Err("the driver never reached that point".to_owned()),
        );
    }

    /// Records that a driver has crashed at the point for which an operation was waiting.
    pub(super) fn on_crash(&mut self, driver: usize, shows_by: ClusterTime) {
        if let Some(operation) = self.waiting_crashes.remove(&driver) {
            self.record(operation, Ok(shows_by));
        }
    }

    pub(super) fn wait_for_keys(&mut self, operation: usize) {
        self.waiting_for_keys = Some(operation);
        self.record(operation, Err("it found no key to change".to_owned()));
    }

    /// Records that an operation has deleted or damaged keys.
    pub(super) fn on_keys_lost(&mut self, shows_by: ClusterTime) {
        if let Some(operation) = self.waiting_for_keys.take() {
            self.record(operation, Ok(shows_by));
        }
    }

    pub(super) fn wait_for_drain(&mut self, operation: usize, node: NodeName) {
        let reason = format!("{node} keeps leases that no other node can take");
        self.record(operation, Err(reason));
        self.waiting_drains.insert(operation, node);
    }

    pub(super) fn take_waiting_drains(&mut self) -> BTreeMap<usize, NodeName> {
        std::mem::take(&mut self.waiting_drains)
    }

    /// The scenario's `operations` that have not happened, or have not shown their effect by `now`.
    pub(super) fn missed(
        &self,
        operations: &[Operation],
        now: ClusterTime,
    ) -> Vec<MissedOperation> {
        let mut missed = Vec::new();
        for (index, operation) in operations.iter().enumerate() {
            let reason = match self.outcomes.get(&index) {
                Some(Outcome::ShowsBy(time)) if *time <= now => continue,
                Some(Outcome::ShowsBy(_)) => None,
                Some(Outcome::Missed(reason)) => Some(reason.as_str()),
                None if operation.on.is_some() => Some("its event did not occur in time"),
                None => Some("the run or its faults ended before that time"),
            };
            missed.push(MissedOperation {
                operation: operation.clone(),
                reason: reason.map(str::to_owned),
            });
        }
        missed
    }
}
