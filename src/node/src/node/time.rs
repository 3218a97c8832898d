//! Keeps a node's estimates of the drivers' clocks up to date, and notices pauses and freezes.
//!
//! Cluster time stands still while the active driver is frozen. A node that has counted on
//! meanwhile follows the driver's clock back, and keeps its leases. Its timestamps never go back,
//! so an expiration with which it is done stays in the past. If the node has lost the connection,
//! it can't tell the freeze from a clock that was set back, and starts again without leases.

use std::time::Duration;

use leasehold_exchange::message::Heartbeat;
use leasehold_format::model::time::{DurationExt, LocalTime, WallTime, scaled};

use crate::held_leases::DriverView;
use crate::links::PendingLeases;
use crate::node::Node;

/// The shortest pause of its process that a node reports to the drivers. The limit shrinks in
/// proportion if the leases are shorter than `SHORT_LEASE`.
const MIN_PAUSE: Duration = Duration::from_secs(1);

impl Node {
    /// Takes a reading of the machine's wall clock. Call it before the other methods.
    ///
    /// If the wall clock has jumped ahead of the monotonic clock, the machine may have been frozen.
    /// The node then assumes that this time has passed, and stops serving the leases that would
    /// have expired, until a driver answers its next heartbeat.
    pub fn on_wall_clock(&mut self, now: LocalTime, wall_clock: WallTime) {
        let Some(step) = self.wall_clock_steps.observe(now, wall_clock) else {
            return;
        };
        self.links.on_wall_clock_step(now, step);
        if let Some(held) = &mut self.held {
            held.clock.add_unmeasured(step);
            if let Some(time) = held.time(now) {
                self.pauses
                    .on_wall_clock_step(now.floor_millis(), time, step.floor_millis());
            }
        }
    }

    /// Uses a driver's reply to a heartbeat to update the estimate of that driver's clock. Then
    /// handles the leases that were waiting for that estimate.
    pub(super) fn on_time(&mut self, now: LocalTime, driver: usize, heartbeat: &Heartbeat) {
        let Some(requested_at) = heartbeat.requested_at else {
            return;
        };
        let had_time = self.has_time_of(now, driver);
        let Some(link) = self.links.get_mut(driver) else {
            return;
        };
        let Some(DriverView { clock, .. }) = &mut link.driver else {
            return;
        };
        let unmeasured = self.wall_clock_steps.since(requested_at);
        if !clock.add_sample(requested_at, heartbeat.time, now, unmeasured) {
            return;
        }
        // The node adopts the new estimate even if the driver's clock has fallen behind, because
        // the driver was frozen. That is safe: the leases expire on that clock, and a driver that
        // was replaced during its freeze does not tell its time. If the node kept its later time,
        // the driver would conclude that the node's clock is fast, and grant it no lease. See the
        // scenario `freeze-without-leases`.
        if let Some(held) = self
            .held
            .as_mut()
            .filter(|held| held.driver == Some(driver))
        {
            held.clock = *clock;
        }
        // Without a recent estimate of this driver's clock, the node has sent heartbeats without a
        // timestamp, from which the driver concludes that the node can't serve. Send one with a
        // timestamp at once.
        if !had_time {
            link.connection.request_heartbeat(now);
        }
        if let Some(PendingLeases { update, term }) = link.pending.take() {
            self.on_leases(now, driver, update, term);
        }
    }

    /// Whether the node has a recent estimate of a driver's clock. It has none if the driver is not
    /// connected or does not answer heartbeats, or if the replies take so long that the node
    /// ignores them (normally more than half of the lease interval).
    pub fn has_time_of(&self, now: LocalTime, driver: usize) -> bool {
        let driver = self.links.get(driver).and_then(|link| link.driver.as_ref());
        driver.is_some_and(|DriverView { welcome, clock }| clock.is_current(now, welcome.heartbeat))
    }

    /// Tells the pause detector that the process is running. A long time between two calls counts
    /// as a pause only while the node follows a driver, because only then do heartbeats make it run
    /// regularly.
    ///
    /// If the node suspects that its machine was frozen, this also checks the suspicion as soon as
    /// the driver has sent its time.
    pub(super) fn detect_pause(&mut self, now: LocalTime) {
        let followed = self.held.as_ref().filter(|held| held.driver.is_some());
        let max_interval = followed.map(|held| {
            let min = scaled(MIN_PAUSE, held.welcome.lease_interval).ceil_millis();
            held.welcome.heartbeat.saturating_mul(2).max(min)
        });
        self.pauses.on_run(now.floor_millis(), max_interval);
        if self.pauses.is_freeze_suspected()
            && let Some(held) = followed.filter(|held| held.clock.unmeasured().is_zero())
            && let Some(time) = held.time(now)
        {
            self.pauses.on_time_measured(now.floor_millis(), time);
        }
    }
}
