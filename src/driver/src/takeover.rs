//! [`Takeover`]: when a standby replaces the active driver.
//!
//! A standby measures the time without heartbeats on its monotonic clock, so steps of the wall
//! clock have no influence. It may have missed heartbeats, because it was paused or the store's
//! watch lags. The store therefore checks again: it commits a takeover only if no heartbeat was
//! stored since the last one that the standby has seen.
//!
//! A takeover begins with a wait for lost leases, so it should not follow an outage of the store. A
//! standby therefore sends probes when heartbeats are late, and takes over only after one has
//! succeeded.
//!
//! A driver that reaches no replica of some group stores with its heartbeats how many nodes it
//! reaches. It stores 0 if the store answers it too late to renew leases in time. A standby
//! replaces it if for twice the takeover time it has reached more nodes, and the store has answered
//! its probes quickly. Each such takeover raises the number, so drivers with equal faults do not
//! replace each other.

use std::num::NonZeroU64;
use std::time::Duration;

use leasehold_format::model::time::LocalTime;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::records::request::{StoreRequest, TakeoverId};
use leasehold_metastorage::store::Revision;

use crate::messages::DriverEvent;
use crate::roster::Roster;
use crate::step::Step;

/// Minimum time between two warnings about the latency of the store.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// What a standby knows of the active driver.
#[derive(Debug, Default)]
pub(crate) struct Takeover {
    /// Whether this driver may become active.
    pub is_allowed: bool,
    /// Whether the driver of the stored epoch is known to have ended. It holds for one request.
    pub has_previous_ended: bool,
    /// See [`TakeoverId::nonce`].
    pub nonce: Option<NonZeroU64>,
    /// The other driver's epoch; 0 if the store has none.
    pub epoch: Revision,
    /// Revision of the last known heartbeat.
    pub heartbeat: Revision,
    /// When another driver's heartbeat was last seen.
    pub heartbeat_seen_at: LocalTime,
    pub reached_by_active: Option<ReachReport>,
    /// Time from the reply to a takeover until the driver reads the leases. A driver that sends
    /// heartbeats may be replaced at any moment, and must find its epoch doubtful if a restore
    /// undoes that.
    pub activation_delay: Duration,
    /// Since when this standby reaches more nodes.
    reaches_more_since: Option<LocalTime>,
    /// When a probe of this standby was last overdue.
    probe_overdue_at: Option<LocalTime>,
    /// When this driver has last warned about the latency of the store.
    warned_at: Option<LocalTime>,
}

/// The number of nodes that the active driver reaches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReachReport {
    pub nodes: u32,
    /// When a heartbeat last had this number.
    pub seen_at: LocalTime,
}

impl Takeover {
    /// Begins to observe the driver of this epoch.
    pub(crate) fn follow(&mut self, epoch: Revision, now: LocalTime) {
        self.epoch = epoch;
        self.heartbeat_seen_at = now;
        self.reaches_more_since = None;
    }

    /// The number of nodes that the active driver reaches, if these are too few.
    pub(crate) fn impaired_reach(&self, now: LocalTime, timings: &Timings) -> Option<u32> {
        let ReachReport { nodes, seen_at } = self.reached_by_active?;
        (now < seen_at + timings.takeover).then_some(nodes)
    }

    /// Warns if a store call that has just succeeded took half of the takeover time. With longer
    /// calls, drivers can replace each other without any fault.
    pub(crate) fn check_latency(&mut self, sent_at: LocalTime, step: &mut Step<'_>) {
        let latency = step.now - sent_at;
        let takeover = step.timings.takeover;
        let is_due = self
            .warned_at
            .is_none_or(|at| step.now >= at + WARNING_INTERVAL);
        if step.has_other_drivers() && 2 * latency >= takeover && is_due {
            self.warned_at = Some(step.now);
            step.emit(DriverEvent::LatencyNearTakeover { latency, takeover });
        }
    }

    fn is_silent(&self, now: LocalTime, timings: &Timings) -> bool {
        self.epoch == 0 || now >= self.heartbeat_seen_at + timings.takeover
    }

    /// Whether to send a probe at this tick, because the active driver is impaired, or may count as
    /// silent at the next tick.
    pub(crate) fn is_probe_due(&self, step: &Step<'_>) -> bool {
        let timings = &step.timings;
        let is_late = step.now + 3 * timings.tick / 2 >= self.heartbeat_seen_at + timings.takeover;
        (is_late && step.has_other_drivers()) || self.impaired_reach(step.now, timings).is_some()
    }

    /// Whether the store has worked while the active driver was silent.
    fn has_store_worked(&self, step: &Step<'_>) -> bool {
        let late_from = self.heartbeat_seen_at + step.timings.heartbeat;
        self.epoch == 0
            || !step.has_other_drivers()
            || step.store.last_success_sent_at >= Some(late_from)
    }

    /// Requests the epoch if the active driver is silent, or reaches fewer nodes.
    pub(crate) fn request_if_due(&mut self, roster: &Roster, step: &mut Step<'_>) {
        let (now, timings) = (step.now, step.timings);
        let own = own_reach(roster, step);
        inject!(IsolatedDriverKept, let own = 0);
        if self
            .impaired_reach(now, &timings)
            .is_some_and(|active| active < own)
        {
            self.reaches_more_since.get_or_insert(now);
        } else {
            self.reaches_more_since = None;
        }
        if step.store.has_overdue_probe(now, timings.takeover) {
            self.probe_overdue_at = Some(now);
        }

        if !self.is_allowed || step.store.undecided_since().is_some() {
            return;
        }
        let has_previous_ended = std::mem::take(&mut self.has_previous_ended);
        if has_previous_ended || (self.is_silent(now, &timings) && self.has_store_worked(step)) {
            // If the epoch was deleted, its driver may have written a moment ago.
            let may_be_deleted =
                self.epoch == 0 && step.has_other_drivers() && !step.unknown_leases.is_new_cluster;
            inject!(MissingEpochTakenAtOnce, let may_be_deleted = false);
            self.activation_delay = if may_be_deleted {
                timings.takeover
            } else {
                Duration::ZERO
            };
            self.request_epoch(Some(self.heartbeat), step);
        } else if let Some(report) = self.reached_by_active
            && self.has_reached_more_long_enough(report, now, &timings)
        {
            let active = report.nodes;
            step.emit(DriverEvent::ReachesMoreNodes { own, active });
            self.activation_delay = timings.takeover;
            self.request_epoch(None, step);
        }
    }

    /// Whether this standby has reached more nodes than the active driver for long enough to
    /// replace it.
    fn has_reached_more_long_enough(
        &self,
        report: ReachReport,
        now: LocalTime,
        timings: &Timings,
    ) -> bool {
        let Some(since) = self.reaches_more_since else {
            return false;
        };
        // The reports must cover the whole time: the active driver may have recovered since the
        // last one.
        let reported_until = now.min(report.seen_at + timings.tick);
        // A standby that has the same fault may do no better, so it waits longer for the fault to
        // end. The active driver still reports the fault for a lease interval after its end.
        let mut wait = 2 * timings.takeover;
        let has_same_fault = self
            .probe_overdue_at
            .is_some_and(|at| reported_until < at + timings.lease_interval + wait);
        if report.nodes == 0 && has_same_fault {
            wait += 2 * timings.lease_interval;
        }
        reported_until >= since + wait
    }

    /// Requests the epoch. With the revision of a `heartbeat`, the store refuses the request if it
    /// has another heartbeat.
    fn request_epoch(&self, heartbeat: Option<Revision>, step: &mut Step<'_>) {
        let id = TakeoverId {
            time: step.next_time(),
            nonce: self.nonce,
        };
        step.send(StoreRequest::TakeEpoch {
            expected_epoch: self.epoch,
            heartbeat,
            id,
        });
    }

    /// Whether a takeover was refused only because this standby has an epoch from before a restore.
    /// The arguments are the stored revisions. The standby knew the last heartbeat, so it need not
    /// wait again.
    pub(crate) fn has_only_wrong_epoch(&self, epoch: Revision, heartbeat: Revision) -> bool {
        self.epoch != epoch && heartbeat == self.heartbeat && heartbeat > epoch
    }
}

/// The number of nodes that this standby reaches. It is 0 if the store answers the standby too
/// slowly.
fn own_reach(roster: &Roster, step: &Step<'_>) -> u32 {
    let timings = &step.timings;
    // A tick less than an active driver may take, so that equally slow drivers do not replace each
    // other.
    let max_age = timings
        .due_within()
        .saturating_sub(timings.tick)
        .max(2 * timings.tick);
    if !step.store.has_recent_success(step.now, max_age) {
        return 0;
    }
    // A single report must not outlast the wait for a takeover. After a pause, it can be from a
    // node that has crashed since.
    let within = (2 * timings.takeover)
        .saturating_sub(timings.tick)
        .min(timings.unreachable_after());
    roster.health.reached_nodes(within, timings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standby_with_an_epoch_from_before_a_restore_does_not_wait_twice() {
        let mut standby = Takeover::default();
        let timings = Timings::default();
        standby.follow(50, LocalTime::ZERO);
        standby.heartbeat = 20;
        assert!(
            !standby.has_only_wrong_epoch(7, 21),
            "it has missed a heartbeat"
        );
        assert!(standby.has_only_wrong_epoch(7, 20));
        assert!(standby.is_silent(LocalTime::ZERO + timings.takeover, &timings));
    }
}
