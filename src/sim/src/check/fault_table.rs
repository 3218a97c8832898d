//! Says what the availability check tolerates after each kind of fault.
//!
//! `FaultModel` turns the start and the end of each injected fault into a [`FaultEvent`]. The table
//! in this file gives that event a budget, and says whether it may interrupt partitions that are
//! being served. `budgets.rs` has the formula of each budget, and `fault_table.md` shows the table
//! with the default values.

use std::time::Duration;

use crate::check::budgets::Budgets;

/// The start or the end of an injected fault, or a direct consequence of one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(test, derive(strum::VariantArray))]
pub(crate) enum FaultEvent {
    /// A node crashes, or its pause starts.
    NodeCrashedOrPaused,
    /// A node continues after a pause. This event also occurs if a node was running but impaired,
    /// and that impairment ends or changes. An example of an impairment is a lossy link to the
    /// store in the model `ignite-3`.
    NodeResumed,
    /// A node starts, or stops as planned. Or the node's service, which is the program that uses
    /// its leases, begins or ceases to fail its health checks.
    ///
    /// In the model `ignite-3`, this event also occurs when a node's link to the store gets a
    /// fault. The event itself permits no interruptions, but `FaultModel::allow_lasting_faults`
    /// does for as long as that fault lasts.
    OtherNodeChange,
    /// A node starts or recovers while no other node is working. This needs a larger budget than
    /// [`OtherNodeChange`](Self::OtherNodeChange), because a driver can't become active until it
    /// reaches a node.
    FirstNodeStarted,
    /// A node's wall clock becomes wrong, or is corrected. The budget of this event only allows
    /// unserved partitions to wait longer for a lease. In addition, `FaultModel` allows the node to
    /// stop serving for [`Budgets::clock_step`].
    NodeClockChanged,
    /// A fault of the link between a node and the active driver starts or ends, or a node continues
    /// after a pause in which one of its links had a fault.
    ActiveLinkChanged,
    /// A fault of the link between a node and a standby starts or ends.
    StandbyLinkChanged,
    /// The active driver fails or recovers.
    ActiveDriverHealthChanged,
    /// The active driver fails, and a standby can take over before any lease expires. This requires
    /// a working standby, a fast store, and no other fault.
    ActiveDriverReplaceable,
    /// The active driver runs, but can't store batches or reads corrupted data. This event also
    /// occurs when a driver takes over although it has a fault itself, or because nodes were cut
    /// off.
    ActiveDriverImpaired,
    /// A standby fails or recovers, or a fault starts or ends on the watch through which any driver
    /// receives the store's changes.
    StandbyOrWatchChanged,
    /// The wall clock of a driver is set forwards, in a cluster with several drivers. To that
    /// driver, the jump looks as if its machine had been frozen for a while. Another driver could
    /// have taken over and granted leases in that time, so the driver is allowed to wait before it
    /// grants new ones.
    DriverClockJumped,
    /// A standby runs, but it reads corrupted data, or has a fault that would keep it from storing
    /// batches if it took over.
    StandbyImpaired,
    /// The store is down or too slow for renewals, or no driver works.
    StoreOrDriversDown,
    /// The latency of the store changes, or the store has just gone down. This event also occurs
    /// when handovers become slower or faster, because the first process with a protocol version
    /// that can't prepare a successor appears, or the last one is upgraded.
    LatencyChanged,
    /// The store loses leases, because a backup is restored, or because their keys are deleted or
    /// damaged.
    WritesLost,
    /// A fault deletes or damages a value that a running driver can store again: the cluster
    /// record, the driver's heartbeat, or the copy of the timings in `lease/waits`.
    BookkeepingLost,
    /// The driver has to repeat a write, for example because the reply was lost or the epoch was
    /// deleted. The store is fast enough for the renewal to be in time anyway.
    WriteRepeated,
    /// The driver has to repeat a write, and the store is so slow that leases may lapse meanwhile.
    WriteRepeatedSlowly,
}

/// The harm that the checker allows a fault to do to a partition. There is one exception: if
/// renewals can already be late when the fault comes, as during a takeover, `Allowances::open`
/// allows interruptions whatever the effect is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    /// The fault is allowed to interrupt partitions that are being served. For a fault of a node,
    /// this applies only to the partitions that this node serves.
    Interrupts,
    /// The fault must not interrupt a served partition. It is only allowed to prolong the wait of a
    /// partition that has no holder anyway.
    Delays,
}

/// The outages that the availability check accepts after a [`FaultEvent`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Tolerance {
    /// Each partition must be served again within this time after the event. If faults overlap,
    /// [`Budgets::slow_recovery`] applies instead.
    pub budget: Duration,
    pub effect: Effect,
}

impl FaultEvent {
    /// Looks up the budget of this event, and whether it may interrupt partitions. A test compares
    /// the result with the table in `fault_table.md`.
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
        let document = include_str!("fault_table.md");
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
