//! The combinations of faults that the safety argument excludes.
//!
//! docs/ARCHITECTURE.md lists the assumptions. Random schedules avoid these combinations, and the
//! report of a violation names them.

use crate::operation::{Action, Operation};
use crate::process::{ProcessNames, ProcessSelector};

/// Whether `freeze` freezes a machine whose wall clock the operation `other` may change. Only the
/// wall clock reveals a freeze, so if it is wrong too, the machine may not notice that its leases
/// have expired.
pub fn may_hide_freeze(freeze: &Operation, other: &Operation, names: &ProcessNames) -> bool {
    use Action::{DriftClock, FreezeDriver, FreezeNode, StepClock, WrongClock};

    if !matches!(other.action, StepClock | DriftClock | WrongClock) {
        return false;
    }
    let changed = names.select_or_all(other.target.as_deref());
    match (freeze.action, names.select_or_all(freeze.node.as_deref())) {
        (FreezeNode, ProcessSelector::One(node)) => changed.covers(node),
        (FreezeNode, _) => true,
        (FreezeDriver, _) => changed.kind() != ProcessSelector::Nodes,
        _ => false,
    }
}

/// Whether the operation `lag` can put the drivers' clocks behind, while the operation `loss` can
/// make the store lose writes. A driver notices that its clock is behind by comparing it with the
/// stored times, so the two together can go unnoticed.
pub fn may_lose_cluster_time(lag: &Operation, loss: &Operation) -> bool {
    use Action::*;

    let are_all_clocks_wrong = lag.action == WrongClock && lag.target.is_none();
    (are_all_clocks_wrong || lag.action == FreezeDriver)
        && matches!(
            loss.action,
            RestoreStore | DeleteKeys | DamageKey | ConcurrentWrite | RecreateCluster
        )
}

/// Whether the store may lose a change of the timings.
pub fn may_lose_timings<'a>(operations: impl IntoIterator<Item = &'a Operation>) -> bool {
    use Action::*;

    let mut are_timings_changed = false;
    let mut is_record_lost = false;
    for operation in operations {
        match operation.action {
            ScaleTimings => are_timings_changed = true,
            RestoreStore => is_record_lost = true,
            DeleteKeys | DamageKey if operation.prefix() == "cluster/" => is_record_lost = true,
            _ => {}
        }
    }
    are_timings_changed && is_record_lost
}

/// Whether the operation may restart a driver. A restarted driver knows only the timings in the
/// store, so it can't repair them if the store has lost a change.
pub(crate) fn may_restart_driver(operation: &Operation) -> bool {
    use Action::*;

    matches!(
        operation.action,
        CrashDriver | RestartDriver | Upgrade | CorruptReads | WrongStore
    )
}
