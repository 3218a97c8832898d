//! Notices that a driver was paused or frozen, or that its clock is wrong, and keeps such a clock
//! from the nodes. [`crate::clock`] judges the measurements.

use leasehold_format::model::time::{DurationExt, SignedDuration};
use leasehold_injected_bugs::inject;

use crate::clock::ClockState;
use crate::driver::{Driver, DriverClocks, DriverOutput};
use crate::messages::Input;

impl Driver {
    /// Compares the clocks with those of the previous step, to notice that the process was paused
    /// or that its wall clock was set.
    pub(super) fn detect_pause_or_clock_step(&mut self, clocks: DriverClocks) {
        let Some(last) = self.clocks.replace(clocks) else {
            return;
        };
        let elapsed = clocks.monotonic - last.monotonic;
        // A running driver gets some input at least this often: either a tick, or the heartbeat of
        // a node.
        let half_detection = (self.settings().failures.detection / 2).floor_millis();
        let longest_idle = self.placement.tick_interval().min(half_detection);
        // The process was paused, and could not receive heartbeats. That time must not count as
        // silence of the nodes, or they would all seem to be down. See the scenario
        // `pause-below-a-tick`.
        if elapsed > longest_idle {
            self.membership.discount_pause(elapsed - longest_idle);
        }
        let expected = last.wall_clock + elapsed;
        // The wall clock has not simply advanced with the monotonic clock. The caller has read the
        // machine's clock again, for example after an operator has corrected it.
        if clocks.wall_clock != expected
            && clocks.wall_clock.abs_diff(expected) > self.placement.tolerated_lag()
        {
            self.on_clock_set(clocks);
            // `correction` is the offset that the driver adds to its wall clock to get cluster
            // time. It was computed for the old reading of the wall clock, and would be wrong for
            // the new one. The scenario `clock-corrected-during-read` reaches this.
            if !self.placement.role().is_active() {
                self.clock.correction = SignedDuration::ZERO;
            }
        }
    }

    /// Notices that the machine may have been frozen, for example as a suspended virtual machine.
    /// The sign of that is a forward jump of the machine's clock, although an operator can also
    /// have set that clock.
    ///
    /// After a freeze, the driver's own clock is behind, because it advances with the monotonic
    /// clock. A node that was frozen too would adopt that old time, and would serve leases that
    /// another driver has replaced meanwhile. So after a jump, an active driver does not tell its
    /// nodes the time until it has stored a new write, which proves that it is still the active
    /// one. A standby closes its connections, which makes the nodes stop following its clock.
    pub(super) fn check_for_freeze(&mut self, clocks: DriverClocks, out: &mut Vec<DriverOutput>) {
        inject!(FrozenDriverGivesTime, return);
        let ahead = clocks
            .machine_clock
            .signed_duration_since(clocks.wall_clock);
        let tolerated = self.placement.tolerated_lag();
        let Some(jump) = self.clock.detect_jump(ahead, tolerated) else {
            return;
        };
        self.endpoint.add_unmeasured(jump);
        self.placement.record_possible_freeze();
        // A single driver can't have been replaced during a freeze, because it locks the store
        // until its process ends.
        if self.config.has_other_drivers {
            self.step_placement(clocks, Input::ClockJumped(jump), out);
            // A node can still follow the clock of a standby that was active earlier. If both were
            // frozen, the standby must not confirm the node's old time. See the scenario
            // `frozen-standby-and-node`.
            if !self.placement.role().is_active() {
                self.on_clock_set(clocks);
            }
        }
    }

    /// Nodes ask the driver what the cluster time is. This function makes the connections leave
    /// such requests unanswered while the active driver suspects that its machine was frozen,
    /// because its clock could be behind. The answers resume when the driver has stored a new
    /// write, which proves that no other driver has taken over.
    pub(super) fn update_withheld_time(&mut self, clocks: DriverClocks) {
        let has_ended = self
            .endpoint
            .set_time_withheld(self.placement.has_unmeasured_time());
        // The driver has stored a write after the suspected freeze, so it was not replaced. The
        // connections can now send the answers that they have held back. The scenario
        // `freeze-outlasts-leases` reaches this.
        if has_ended && self.placement.role().is_active() {
            self.ready_connections.extend(self.endpoint.connections());
        } else if has_ended {
            // The driver has stepped down after a suspected freeze, so another driver has probably
            // taken over, and this one's clock may really be behind. It closes the connections, so
            // that nodes which have asked for the time don't get that old time. See the test
            // `standby_replaces_a_frozen_driver_without_the_loss_of_a_lease`.
            self.on_clock_set(clocks);
        }
    }

    /// Discards the nodes' measurements of the driver's clock, because that clock was set or
    /// corrected. The driver can't become active until new measurements show that its clock is
    /// right.
    ///
    /// A node's heartbeat does not say how old its measurement is. Only after about half a lease
    /// interval is the measurement certainly a new one, and the leases could expire during such a
    /// delay. So a driver that is not active closes its connections, which makes the nodes
    /// reconnect and measure again at once.
    fn on_clock_set(&mut self, clocks: DriverClocks) {
        // After this delay, each heartbeat has a new measurement of the driver's clock. A node
        // measures with a request and a reply, and ignores replies that take more than half the
        // lease interval. It then reports the result in its next heartbeat.
        let delay = self.placement.timings().due_within() + self.settings().connection_heartbeat();
        let closes_connections = !self.placement.role().is_active();
        if closes_connections {
            self.endpoint.on_clock_set();
            self.ready_connections.extend(self.endpoint.connections());
        }
        self.membership.on_clock_set();
        self.clock
            .on_set(clocks.monotonic + delay, closes_connections);
    }

    /// Judges the driver's own clock by the measurements of the nodes, and corrects it if possible.
    /// It also allows or forbids a takeover: the driver is only allowed to become active if its
    /// clock is right and at least one node is up.
    pub(super) fn check_clock(&mut self, clocks: DriverClocks, out: &mut Vec<DriverOutput>) {
        if self.trusts_store() {
            self.placement.set_may_take_over(true);
            return;
        }
        let are_current = || self.membership.are_most_statuses_current();
        let is_measured = self.clock.is_measured(clocks.monotonic, are_current);
        let members = self.membership.members().values();
        let has_statuses = members.clone().any(|member| member.status.is_some());
        let statuses = members
            .filter(|member| is_measured && !member.is_status_outdated)
            .filter_map(|member| member.status.as_ref());
        let time = self.cluster_time(clocks.wall_clock).floor_millis();
        let old_correction = self.clock.correction;
        let may_correct = !self.placement.role().is_active();
        self.clock.update(
            statuses,
            time,
            self.placement.timings().max_skew,
            self.placement.timings().due_within(),
            may_correct,
        );
        if self.clock.correction < old_correction {
            self.placement.on_clock_set_back();
        }
        if self.clock.correction != old_correction {
            self.on_clock_set(clocks);
            out.push(DriverOutput::ClockMoved(self.clock.correction));
        }
        if let Some(state) = self.clock.take_change() {
            out.push(DriverOutput::Clock(state));
        }
        // Only connected nodes measure the driver's clock. If there is no measurement because all
        // nodes watch the store instead, the clock counts as right.
        let is_right = self.clock.state == ClockState::Right || !has_statuses;
        self.placement
            .set_may_take_over(is_right && !self.topology.is_empty());
    }
}
