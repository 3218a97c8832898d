//! Converts settings and operations from the format of scenario files into the types of the daemon.

use leasehold_daemon::commands::{InvalidOperation, OperationRequest};
use leasehold_daemon::settings::ProcessSettings;
use leasehold_metadata::catalog::command::{AdminCommand, RecordChange};
use leasehold_scenario::{Operation, Scenario};
use serde_json::{Map, Value, json};

/// The settings of a process that runs with this scenario.
pub fn process_settings(scenario: &Scenario) -> ProcessSettings {
    ProcessSettings {
        cluster: scenario.cluster_settings(),
        seed: scenario.seed,
        default_partitions: scenario.cluster.partitions,
        sample_every: scenario.load.sample_every,
        document: json!(scenario),
    }
}

/// Validates the body of `POST /v1/operations`: an operation without `at`.
///
/// # Errors
/// If a field is unknown, missing, or has the wrong type.
pub fn parse_operation(
    mut fields: Map<String, Value>,
) -> Result<OperationRequest, InvalidOperation> {
    fields.insert("at".to_owned(), "0s".into());
    let operation: Operation = serde_json::from_value(fields.clone().into())?;
    let command = match (operation.action.node_command(), &operation.node) {
        (Some(command), Some(name)) => {
            let change = RecordChange::Node(command, name.as_str().into());
            Some(AdminCommand::Change(change))
        }
        _ => None,
    };
    Ok(OperationRequest {
        description: operation.to_string(),
        action: operation.action.to_string(),
        is_fault: operation.action.is_fault(),
        command,
        fields,
    })
}
