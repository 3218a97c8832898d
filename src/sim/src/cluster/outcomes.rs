//! Records which operations of a scenario have really happened. An operation can be due after the
//! end of the run, wait for an event that never occurs, find its process down, or be refused. A run
//! then says nothing about that operation, and `check` must not report success for it.

use std::collections::BTreeMap;

use leasehold_scenario::Operation;

/// An operation of the scenario that has not happened in a run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MissedOperation {
    /// The operation.
    pub operation: Operation,
    /// Why it has not happened, as a clause such as "node2 is already down".
    pub reason: String,
}

/// What has become of each operation that was due, by its index in the scenario. An operation that
/// repeats has happened if it did so at least once.
#[derive(Debug, Default)]
pub(super) struct Outcomes {
    /// `None` for an operation that has happened, and otherwise the latest reason why it has not.
    reasons: BTreeMap<usize, Option<String>>,
    /// For each driver, the `crash-driver` that waits for a point in the work of that driver.
    waiting_crashes: BTreeMap<usize, usize>,
}

impl Outcomes {
    pub(super) fn record(&mut self, operation: usize, outcome: Result<(), String>) {
        if self.reasons.get(&operation) != Some(&None) {
            self.reasons.insert(operation, outcome.err());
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
    pub(super) fn on_crash(&mut self, driver: usize) {
        if let Some(operation) = self.waiting_crashes.remove(&driver) {
            self.record(operation, Ok(()));
        }
    }

    /// Those of the scenario's `operations` that have not happened so far.
    pub(super) fn missed(&self, operations: &[Operation]) -> Vec<MissedOperation> {
        let mut missed = Vec::new();
        for (index, operation) in operations.iter().enumerate() {
            let reason = match self.reasons.get(&index) {
                Some(None) => continue,
                Some(Some(reason)) => reason,
                None if operation.on.is_some() => "its event did not occur in time",
                None => "the run or its faults ended before that time",
            };
            missed.push(MissedOperation {
                operation: operation.clone(),
                reason: reason.to_owned(),
            });
        }
        missed
    }
}
