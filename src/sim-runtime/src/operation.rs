//! Parses the body of `POST /v1/operations`, which has the format of an operation in a scenario
//! file. The daemon does not know that format, so it is given [`parse_operation`] as a function.

use leasehold_daemon::commands::{InvalidOperation, OperationRequest};
use leasehold_metadata::catalog::command::{AdminCommand, RecordChange};
use leasehold_scenario::Operation;
use serde_json::{Map, Value};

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
