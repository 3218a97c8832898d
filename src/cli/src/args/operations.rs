//! `--do`: the operations that `run` and `check` add to a scenario.
//!
//! An operation is a fault or another action at a given time, such as `crash-node node2 at 30s`.
//! This module parses the operations, gives a time to those without one, and refuses those that
//! could have no effect.

use std::fmt::Display;
use std::time::Duration;

use clap::Args;
use leasehold_format::model::time::{DurationExt, MILLISECOND, SignedDuration};
use leasehold_scenario::{Action, Operation, Scenario};
use leasehold_sim::check::Budgets;
use leasehold_sim::first_renewal;
use leasehold_text::duration::short_duration;

use crate::output::{CommandError, warn};

/// The advice for an operation that would happen after the end of the run.
pub(crate) const EARLIER_OR_LONGER: &str = "give an earlier `at` or a longer --for";

/// The operations on the command line.
#[derive(Debug, Args)]
pub(crate) struct OperationArgs {
    /// Add a fault or another operation, such as 'pause-driver for 3s'. Write the action, its
    /// process and its settings as in a scenario file. Without `at`, it happens once the
    /// partitions are served. You can repeat the flag
    #[arg(long = "do", value_name = "OPERATION")]
    pub texts: Vec<String>,
}

impl OperationArgs {
    /// Appends the operations of `--do` to the scenario. An operation at or after `end` would never
    /// run, so it is refused with an error that ends with `advice`.
    pub(crate) fn add_to(
        &self,
        scenario: &mut Scenario,
        end: Duration,
        advice: &str,
    ) -> Result<(), CommandError> {
        let mut operations = Vec::new();
        // As in a scenario file, an operation can name a node that any other operation adds.
        let mut names = scenario.all_process_names();
        for text in &self.texts {
            let operation: Operation = text.parse().map_err(|error| invalid(text, error))?;
            if let (Action::AddNode, Some(node)) = (operation.action, &operation.node) {
                names.add_node(node);
            }
            operations.push((text, operation));
        }
        for (text, mut operation) in operations {
            operation
                .validate(&names)
                .map_err(|error| invalid(text, error))?;
            if !text.split_whitespace().any(|word| word == "at") {
                operation.at = default_time(scenario);
            }
            if operation.at >= end {
                let end = short_duration(end);
                let reason = format!(
                    "it is too late, because the operations of this run end at {end}: {advice}"
                );
                return Err(invalid(text, reason));
            }
            if let Some(reason) = why_ineffective(&operation, scenario) {
                return Err(invalid(text, reason));
            }
            scenario.operations.push(operation);
        }
        Ok(())
    }
}

/// The error for the value `text` of `--do`.
fn invalid(text: &str, reason: impl Display) -> CommandError {
    let reason = reason.to_string();
    // The flag already says where the mistake is.
    let reason = reason.trim_start_matches("operation: ");
    CommandError::Usage(format!("--do '{text}': {reason}"))
}

/// The time for an operation without `at`. It is late enough that all partitions are served by
/// then.
fn default_time(scenario: &Scenario) -> Duration {
    match scenario.initial_state {
        // A new cluster has no leases yet.
        None => Budgets::of(scenario)
            .recovery
            .next_multiple_of(Duration::from_secs(1)),
        // The cluster starts with leases, but a driver must become active first, and connected
        // nodes must confirm its term. So the operation waits for the second renewal.
        Some(_) => {
            let renewal = first_renewal(scenario) + scenario.timings.renewal_interval();
            // In the model of Ignite, a node that stops just before this renewal causes the
            // shortest possible outage. To avoid that best case, the operation comes just after the
            // renewal.
            if scenario.rules().nodes_watch_store {
                renewal + MILLISECOND
            } else {
                renewal
            }
        }
    }
}

/// Why an operation would change nothing if it were added to the schedule of a scenario.
fn why_ineffective(operation: &Operation, scenario: &Scenario) -> Option<&'static str> {
    let is_first = scenario.operations.is_empty() && scenario.swarm.is_none();
    let slows_clock = operation.action != Action::WrongClock
        && operation.step.map_or(
            operation.ppm.is_some_and(i64::is_negative),
            SignedDuration::is_negative,
        );
    if is_first && operation.action == Action::StartNode {
        Some("all nodes are up: put a `crash-node` before it")
    } else if is_first && slows_clock && scenario.clocks.max_offset.is_zero() {
        Some("a simulated clock is never behind true time: set the other clocks forward instead")
    } else {
        None
    }
}

/// Warns of each operation that happens only before `add-node` has started its node.
pub(crate) fn warn_of_operations_before_their_node(scenario: &Scenario) {
    let initial = scenario.process_names();
    for operation in &scenario.operations {
        let Some(node) = &operation.node else {
            continue;
        };
        let is_added_before = scenario.operations.iter().any(|other| {
            other.action == Action::AddNode
                && other.node == operation.node
                && other.at < operation.at
        });
        let may_exist = is_added_before || initial.node(node).is_ok();
        let may_happen_later = operation.every.is_some() || operation.on.is_some();
        if operation.action != Action::AddNode && !may_exist && !may_happen_later {
            warn(format!(
                "`{operation}` happens before {node} is added: give it a later `at`"
            ));
        }
    }
}
