//! Decides when a standby replaces the active driver, so that the leases are still renewed in time.
//! `election.rs` calls this code at each tick of a standby. There are two reasons for a takeover.
//!
//! **The active driver is silent.** A standby measures the time without heartbeats on its monotonic
//! clock, so steps of the wall clock have no influence. It may have missed heartbeats, because it
//! was paused or the store's watch lags. The store therefore checks again: it commits a takeover
//! only if no heartbeat was stored since the last one that the standby has seen.
//!
//! Heartbeats also stop while the store is down. A takeover would not help then, and would delay
//! new leases, because each new driver first waits for leases that the store may have lost. So when
//! heartbeats are late, a standby sends *probes*, which are writes that change nothing. It takes
//! over only after one has succeeded. If the store has refused the earlier ones, the active driver
//! also gets the time for another heartbeat.
//!
//! **The active driver is impaired.** The number of nodes with which a driver has contact is its
//! *reach*. If the active driver has contact with no replica of some group, it stores its reach
//! with its heartbeats. It stores a reach of 0 if the store's replies come too late to renew leases
//! in time. A standby takes over if its own reach has been larger for twice the takeover time, and
//! the store has answered its probes quickly. The new driver always has a larger reach than the old
//! one, so drivers with equal faults do not replace each other.
//!
//! With the default timings, the store counts as too slow for the active driver if its calls take
//! more than 2 s, or often get no reply. A standby that reaches no node never takes over.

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

/// A standby's observations of the active driver, from which it decides when to take over.
#[derive(Debug, Default)]
pub(crate) struct Takeover {
    /// Whether this driver is allowed to take over. That is forbidden while its clock is wrong, or
    /// while no node is up.
    pub is_allowed: bool,
    /// Whether the previous active driver is known to have ended, so that there is no need to wait
    /// for its heartbeats. This applies only to the next request for the epoch.
    pub has_previous_ended: bool,
    /// A random number that is stored with each takeover of this process, so that it can tell its
    /// own takeover from that of another standby in the same millisecond. `None` for a single
    /// driver.
    pub nonce: Option<NonZeroU64>,
    /// The epoch of the active driver, as far as this standby knows. It is 0 if the store has no
    /// epoch.
    pub epoch: Revision,
    /// The revision of the last heartbeat that this standby has seen. The store refuses a takeover
    /// from a silent driver if a heartbeat was stored after this revision.
    pub heartbeat: Revision,
    /// When this standby last saw a heartbeat or a new epoch. The active driver's silence is
    /// measured from here.
    pub heartbeat_seen_at: LocalTime,
    /// The last report in which the active driver has said that it has contact with too few nodes
    /// to keep all groups served. The report stays here after the fault has ended, so
    /// [`Self::impaired_reach`] checks its age.
    pub reached_by_active: Option<ReachReport>,
    /// How long the driver waits after its takeover is committed, before it reads the leases and
    /// becomes active.
    ///
    /// The delay ensures that the previous driver has had no write acknowledged for the takeover
    /// time when this one begins to work. If a restore later erases the takeover, that
    /// acknowledgement gap is the previous driver's only hint that another driver was active. So
    /// the delay is zero if the previous driver was already silent for the takeover time, and is
    /// the takeover time otherwise.
    pub activation_delay: Duration,
    /// Since when this standby has continuously had contact with more nodes than the active driver
    /// reports.
    reaches_more_since: Option<LocalTime>,
    /// The last time at which one of this standby's test writes to the store (a probe) was
    /// overdue. It shows that the standby has had trouble with the store too.
    probe_overdue_at: Option<LocalTime>,
    /// The standby does not replace a silent driver before this time, because the store has
    /// probably refused that driver's heartbeats.
    heartbeat_awaited_until: LocalTime,
    warned_at: Option<LocalTime>,
}

/// The active driver's report, in a heartbeat, that it reaches too few nodes to keep all groups
/// served. It reports 0 nodes if the store answers it too slowly.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReachReport {
    pub nodes: u32,
    /// When the standby last saw a heartbeat with this report.
    pub seen_at: LocalTime,
}

impl Takeover {
    /// Begins to observe the driver of this epoch. The time without heartbeats counts from `now`.
    pub(crate) fn follow(&mut self, epoch: Revision, now: LocalTime) {
        self.epoch = epoch;
        self.heartbeat_seen_at = now;
        self.reaches_more_since = None;
    }

    /// The number of nodes with which the active driver has contact. That driver only reports the
    /// number if it is too low to keep all groups served. `None` unless there was such a report
    /// within the last takeover time.
    pub(crate) fn impaired_reach(&self, now: LocalTime, timings: &Timings) -> Option<u32> {
        let ReachReport { nodes, seen_at } = self.reached_by_active?;
        (now < seen_at + timings.takeover).then_some(nodes)
    }

    /// Warns if a store call that has just succeeded took at least half of the takeover time. On
    /// such a slow store, heartbeats can arrive so late that a standby replaces a healthy driver.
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

    fn is_active_driver_silent(&self, now: LocalTime, timings: &Timings) -> bool {
        self.epoch == 0 || now >= self.heartbeat_seen_at + timings.takeover
    }

    /// Whether the standby should test the store with a probe, which is a write that changes
    /// nothing. It does so if it may soon take over: the active driver's heartbeats have almost
    /// timed out, or that driver reports that it reaches too few nodes.
    pub(crate) fn is_probe_due(&self, step: &Step<'_>) -> bool {
        let timings = &step.timings;
        let is_late = step.now + 3 * timings.tick / 2 >= self.heartbeat_seen_at + timings.takeover;
        (is_late && step.has_other_drivers()) || self.impaired_reach(step.now, timings).is_some()
    }

    /// Whether a store request of this standby has succeeded since the active driver's heartbeat
    /// became overdue. If not, the heartbeats may be missing only because the store is down, and a
    /// takeover would not help. The result is also true if no other driver can be active, because
    /// the store has no epoch or the cluster has only this driver.
    fn has_store_worked(&self, step: &Step<'_>) -> bool {
        let late_from = self.heartbeat_seen_at + step.timings.heartbeat;
        self.epoch == 0
            || !step.has_other_drivers()
            || step.store.last_success_sent_at >= Some(late_from)
    }

    /// Records that the store has refused a request, for example because it is full.
    ///
    /// The store has then refused the active driver's heartbeats too. It can recover at any time
    /// until the standby's next request, and the next heartbeat can follow an interval later. A
    /// takeover before then would replace a healthy driver. The standby allows for that only until
    /// one of its requests has succeeded, so that repeated refusals can't prevent a takeover. See
    /// the test `standby_lets_the_active_driver_write_first_after_refusals`.
    pub(crate) fn on_refused(&mut self, step: &Step<'_>) {
        if !self.has_store_worked(step) {
            self.heartbeat_awaited_until = step.now + step.timings.tick + step.timings.heartbeat;
        }
    }

    /// Tries to take over if the active driver has been silent for the takeover time, or has
    /// reached fewer nodes than this standby for long enough.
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

        if !self.is_allowed || step.store.role_request_sent_at().is_some() {
            return;
        }
        let has_previous_ended = std::mem::take(&mut self.has_previous_ended);
        let has_active_failed = self.is_active_driver_silent(now, &timings)
            && self.has_store_worked(step)
            && now >= self.heartbeat_awaited_until;
        if has_previous_ended || has_active_failed {
            // If the store has no epoch although the cluster has run before, the epoch's key may
            // have been deleted while another driver was active. That driver can have written a
            // moment ago. So this driver lets the takeover time pass before it becomes active, just
            // as it would wait that long for a silent driver.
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
            // The active driver is alive, but is cut off from nodes or has a slow link to the
            // store. It keeps sending heartbeats, so this takeover must succeed in spite of them.
            // But a new driver may only begin to work when the old one has stored nothing for the
            // takeover time. So this driver lets that time pass after the takeover, before it
            // becomes active. See the test
            // `standby_that_has_just_had_the_same_slow_store_does_not_take_over`.
            let active = report.nodes;
            step.emit(DriverEvent::ReachesMoreNodes { own, active });
            self.activation_delay = timings.takeover;
            self.request_epoch(None, step);
        }
    }

    /// Whether this standby has had contact with more nodes than the active driver for long enough
    /// to replace it. That normally takes twice the takeover time.
    fn has_reached_more_long_enough(
        &self,
        report: ReachReport,
        now: LocalTime,
        timings: &Timings,
    ) -> bool {
        let Some(since) = self.reaches_more_since else {
            return false;
        };
        // Only the time up to the active driver's last report counts, because that driver may have
        // recovered since.
        let reported_until = now.min(report.seen_at + timings.tick);
        // A report of 0 nodes means that the store is too slow for the active driver. If this
        // standby's own test writes to the store were overdue lately too, both drivers probably
        // have the same fault, and a takeover would only delay a renewal. So the standby waits two
        // more lease intervals. One would not be enough, because the active driver can keep
        // reporting a slow store for one lease interval after the fault has ended. See the test
        // `standby_that_has_just_had_the_same_slow_store_does_not_take_over`.
        let mut wait = 2 * timings.takeover;
        let has_same_fault = self
            .probe_overdue_at
            .is_some_and(|at| reported_until < at + timings.lease_interval + wait);
        if report.nodes == 0 && has_same_fault {
            wait += 2 * timings.lease_interval;
        }
        reported_until >= since + wait
    }

    /// Asks the store to make this driver the owner of the epoch. If `heartbeat` is the revision of
    /// the last known heartbeat, the store refuses the request if another one was stored since.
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

    /// Whether the store has refused a takeover only because this standby remembers an epoch that a
    /// restore has erased. `epoch` and `heartbeat` are the revisions that the store has now. The
    /// standby has missed no heartbeat in that case, so it can try again at once.
    pub(crate) fn has_only_wrong_epoch(&self, epoch: Revision, heartbeat: Revision) -> bool {
        self.epoch != epoch && heartbeat == self.heartbeat && heartbeat > epoch
    }
}

/// The number of nodes whose reports have recently arrived at this standby. The result is 0 if the
/// store answers the standby too slowly, because the standby could then renew no node's leases in
/// time.
fn own_reach(roster: &Roster, step: &Step<'_>) -> u32 {
    let timings = &step.timings;
    // An active driver reports a slow store if its requests take about half a lease interval. The
    // standby's limit for its own requests is one tick shorter. With equal limits, two equally slow
    // drivers could keep replacing each other.
    let max_age = timings
        .due_within()
        .saturating_sub(timings.tick)
        .max(2 * timings.tick);
    if !step.store.has_recent_success(step.now, max_age) {
        return 0;
    }
    // A standby takes over when it has had contact with more nodes for twice the takeover time. A
    // node's report counts as contact for less time than that, so a single report can't cause a
    // takeover. This matters after a pause of the standby, when it can get an old report of a node
    // that has crashed since. See the scenario `standby-counts-crashed-node`.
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
        assert!(standby.is_active_driver_silent(LocalTime::ZERO + timings.takeover, &timings));
    }
}
