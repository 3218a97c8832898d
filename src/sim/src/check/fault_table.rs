//! The table of the availability check: for each kind of [`FaultEvent`], its budget, and whether it
//! may interrupt a partition.
//!
//! `budgets.rs` has the formula of each budget. docs/SIMULATION.md shows this table with the
//! default values.

use std::time::Duration;

use crate::check::budgets::Budgets;

/// The start or the end of an injected fault, or a direct consequence of one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(test, derive(strum::VariantArray))]
pub(crate) enum FaultEvent {
    /// A node crashes, or its pause starts.
    NodeCrashedOrPaused,
    /// The pause of a node ends, or a fault that has made it unreliable or blocked ends or changes.
    NodeResumed,
    /// Any other change of a node: it starts, stops as planned, or its service fails or recovers.
    /// If the node watches the store, also the start of a fault of that link, which may interrupt
    /// for as long as it lasts.
    OtherNodeChange,
    /// An [`OtherNodeChange`](Self::OtherNodeChange) while no node has worked. A driver without
    /// nodes has not become active.
    FirstNodeStarted,
    /// The error of a node's wall clock changes. The step itself may interrupt for
    /// [`Budgets::clock_step`].
    NodeClockChanged,
    /// A fault of the link between a node and the active driver starts or ends, or a node continues
    /// after a pause in which one of its links had a fault.
    ActiveLinkChanged,
    /// A fault of the link between a node and a standby starts or ends.
    StandbyLinkChanged,
    /// The active driver fails or recovers.
    ActiveDriverHealthChanged,
    /// The active driver dies while a standby works, the store is fast, and no other fault is in
    /// effect.
    ActiveDriverReplaceable,
    /// The writes of the active driver are blocked or its read is corrupted, or a fault makes a
    /// takeover necessary.
    ActiveDriverImpaired,
    /// A standby fails or recovers, or the watch of any driver does.
    StandbyOrWatchChanged,
    /// The wall clock of one of several drivers is set forwards. It can't tell that from a freeze.
    DriverClockJumped,
    /// The writes of a standby are blocked, or its read is corrupted.
    StandbyImpaired,
    /// The store is down or too slow for renewals, or no driver works.
    StoreOrDriversDown,
    /// The latency of the store changes, also because it goes down, or a release without handovers
    /// starts or ends.
    LatencyChanged,
    /// The store loses leases: by a restore, or because their keys are deleted or damaged.
    WritesLost,
    /// A value is deleted or damaged that a running driver stores again: the cluster record, its
    /// heartbeat or its waits.
    BookkeepingLost,
    /// A write has to be repeated, also after a loss of the epoch, and the store is so fast that
    /// the leases outlast that.
    WriteRepeated,
    /// A write has to be repeated on a slower store.
    WriteRepeatedSlowly,
}

/// What a fault may do to a partition. While a takeover is in progress, any fault may interrupt:
/// see `Allowances::open`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    /// It may interrupt a partition that is served. The fault of a node may interrupt only the
    /// partitions that it serves.
    Interrupts,
    /// It may only delay a partition that is waiting for a lease anyway.
    Delays,
}

/// What the check tolerates after a [`FaultEvent`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Tolerance {
    /// The time after which each partition must be served again. If faults overlap, it is
    /// [`Budgets::slow_recovery`] instead.
    pub budget: Duration,
    pub effect: Effect,
}

impl FaultEvent {
    /// The row of the table for this event.
    pub(crate) fn tolerance(self, budgets: &Budgets) -> Tolerance {
        use Effect::{Delays, Interrupts};

        let (budget, effect) = match self {
            Self::NodeCrashedOrPaused => (budgets.crash, Interrupts),
            Self::NodeResumed => (budgets.recovery, Interrupts),
            Self::OtherNodeChange => (budgets.membership_change, Delays),
            Self::FirstNodeStarted => (budgets.recovery, Delays),
            Self::NodeClockChanged => (budgets.recovery, Delays),
            Self::ActiveLinkChanged => (budgets.slow_recovery, Interrupts),
            Self::StandbyLinkChanged => (budgets.slow_recovery, Delays),
            Self::ActiveDriverHealthChanged => (budgets.recovery, Interrupts),
            Self::ActiveDriverReplaceable => (budgets.recovery, Delays),
            Self::ActiveDriverImpaired => (budgets.slow_recovery, Interrupts),
            Self::StandbyOrWatchChanged => (budgets.recovery, Delays),
            Self::DriverClockJumped => (budgets.lost_leases + budgets.grant, Delays),
            Self::StandbyImpaired => (budgets.slow_recovery, Delays),
            Self::StoreOrDriversDown => (budgets.recovery, Interrupts),
            Self::LatencyChanged => (budgets.recovery, Delays),
            Self::WritesLost => (budgets.recovery, Interrupts),
            Self::BookkeepingLost => (budgets.recovery, Delays),
            Self::WriteRepeated => (budgets.recovery, Delays),
            Self::WriteRepeatedSlowly => (budgets.recovery, Interrupts),
        };
        Tolerance { budget, effect }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_scenario::Scenario;
    use strum::VariantArray;

    use super::*;

    #[test]
    fn table_of_the_documentation_is_that_of_the_check() {
        let document = include_str!("../../../../docs/SIMULATION.md");
        let budgets = Budgets::of(&Scenario::default());
        for event in FaultEvent::VARIANTS {
            let Tolerance { budget, effect } = event.tolerance(&budgets);
            let interrupts = if effect == Effect::Interrupts {
                "yes"
            } else {
                "no"
            };
            let row = format!(
                "| {:.1} s | {interrupts} | `{event:?}` |",
                budget.as_micros() as f64 / 1e6
            );
            assert!(document.contains(&row), "{row}");
        }
    }
}
