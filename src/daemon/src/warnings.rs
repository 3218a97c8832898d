//! The warnings that follow from a status. The terminal and the dashboard both show this list and
//! the status's `error`, so they give the same verdict.

use leasehold_metadata::catalog::rules::MISREAD_EXPLANATION;
use schemars::JsonSchema;
use serde::Serialize;

use crate::status::{DriverState, Status};

/// A problem besides the `error` of the status. The texts are for people, and can change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, JsonSchema)]
pub struct Warning {
    /// What is wrong, in one line.
    pub summary: String,
    /// Figures, the cause, or what to do.
    pub details: Option<String>,
    /// Whether partitions will stop being served unless the problem is solved at once.
    pub is_critical: bool,
}

impl Warning {
    fn new(summary: &str, details: impl Into<String>) -> Self {
        Self {
            summary: summary.to_owned(),
            details: Some(details.into()),
            is_critical: false,
        }
    }
}

/// The warnings of a status, the most urgent first.
pub fn warnings(status: &Status) -> Vec<Warning> {
    let mut warnings = Vec::from_iter(renewal_warning(status));
    if !status.broken_assumptions.is_empty() {
        warnings.push(Warning::new(
            "this run may be unsafe, because it broke an assumption of the protocol",
            status.broken_assumptions.join("; "),
        ));
    }
    if status.served < status.groups
        && let Some(wait) = &status.lease_wait
    {
        warnings.push(Warning {
            summary: wait.clone(),
            details: None,
            is_critical: false,
        });
    }
    if let Some(cause) = &status.compaction_warning {
        warnings.push(Warning::new(
            "etcd's history is not compacted, or too rarely",
            cause,
        ));
    }
    if status.misread_batches > 0 {
        warnings.push(Warning::new(
            "a batch was stored that Ignite would misread",
            MISREAD_EXPLANATION,
        ));
    }
    warnings
}

/// A warning if the leases are renewed too late, or not at all.
fn renewal_warning(status: &Status) -> Option<Warning> {
    if status.groups == 0 || status.leases == 0 {
        return None;
    }
    // A real driver lists only itself, so it can't tell whether another one is active.
    if status.command == "run" && !status.drivers.contains(&DriverState::Active) {
        return Some(Warning {
            is_critical: true,
            ..Warning::new("leases are not renewed", "no placement driver is active")
        });
    }
    if let Some(margin) = status.overdue_margin_ms {
        let details = if margin > 0 {
            format!("{margin} ms of margin are left")
        } else {
            "no margin is left".to_owned()
        };
        return Some(Warning::new("the renewal of the leases is late", details));
    }
    let had_no_margin = status.margin_ms.is_some_and(|margin| margin <= 0);
    had_no_margin.then(|| Warning::new("the last renewal was late", "it had no margin"))
}
