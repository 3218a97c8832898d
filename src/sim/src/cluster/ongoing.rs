//! Remembers which operations can still show in the leases, so that the size record of an unusual
//! batch can name them.

use leasehold_format::model::time::ClusterTime;
use leasehold_scenario::Action;

use crate::cluster::context::Context;

/// The number of lease intervals for which an operation counts as ongoing after its end. In that
/// time, the driver detects a crash, the leases expire, and their successors are stored.
const INTERVALS_AFTER_END: u32 = 3;

/// The kinds of operations that have run, each with the time until which it counts as ongoing. The
/// one that has started last is at the end.
#[derive(Debug, Default)]
pub(super) struct OngoingOperations(Vec<(Action, ClusterTime)>);

impl OngoingOperations {
    /// Adds an operation that starts now, and whose own effect lasts until `end`.
    pub(super) fn add(&mut self, ctx: &Context, action: Action, end: ClusterTime) {
        let mut until = end + INTERVALS_AFTER_END * ctx.scenario.timings.lease_interval;
        if let Some(index) = self.0.iter().position(|(known, _)| *known == action) {
            let (_, earlier_until) = self.0.remove(index);
            until = until.max(earlier_until);
        }
        self.0.push((action, until));
    }

    /// The operations that are ongoing at the time `now`, newest first.
    pub(super) fn at(&self, now: ClusterTime) -> impl Iterator<Item = Action> {
        let ongoing = self.0.iter().rev().filter(move |(_, until)| now <= *until);
        ongoing.map(|(action, _)| *action)
    }
}
