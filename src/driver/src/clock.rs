//! Judges whether a driver's own clock is right, and corrects it if that is possible. Leases start
//! and expire on the clock of the active driver, so this check comes before a driver may grant or
//! renew any.
//!
//! The nodes do the measuring, and report the result in their heartbeats. A node compares each
//! driver's clock with the clock on which its leases expire. If it has no valid leases, it compares
//! the driver's clock with that of its own machine. A driver's clock is **wrong** if more than half
//! of its nodes find a difference above the maximum skew. Such a driver does not become active, so
//! it stores no wrong time. However, a node can't detect an error below its network delay.
//!
//! Cluster time never goes back, because fencing tokens must grow. It can therefore be ahead of all
//! machines, for example after `leasehold run --speed max`. It is behind them if their clocks were
//! set forwards under an active driver. In both cases, a driver whose machine agrees with the
//! machines of the nodes adds the difference to its clock. That difference is called the
//! **correction**.
//!
//! Changes of the clocks have these effects, with the default timings:
//!
//! * If all wall clocks are changed together, cluster time continues, because a driver reads its
//!   wall clock only at its start. A driver that starts later learns the correction from the nodes.
//!   The check of its clock then tolerates up to half a lease interval more.
//! * If a node's clock jumps forward, the node assumes that it was paused, and can stop serving for
//!   about a quarter of a second.
//! * If a driver's clock jumps forward by more than the maximum skew, a driver on etcd assumes the
//!   same. After a jump of about a second, new leases wait for 6 s.
//! * If the active driver's machine is frozen and no standby replaces it, cluster time stays behind
//!   by that time. The nodes keep their leases, unless these have expired or their connections have
//!   broken.

use std::time::Duration;

use leasehold_exchange::message::HeartbeatStatus;
use leasehold_format::model::hlc::{HybridTimestamp, MAX_PHYSICAL};
use leasehold_format::model::time::{ClusterTime, LocalTime, SignedDuration};

/// The largest offset, in either direction, that a driver adds to its wall clock to get cluster
/// time. It is half of the range of a timestamp.
const MAX_CORRECTION: SignedDuration =
    SignedDuration::from_millis((MAX_PHYSICAL / 2).cast_signed());

/// Whether a driver's clock agrees with cluster time, according to the measurements of its nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ClockState {
    /// No node has measured the driver's clock since the driver has started, or since that clock
    /// was last set or corrected.
    #[default]
    Unknown,
    /// At least half of the nodes find that the clock differs from cluster time by at most the
    /// maximum skew.
    Right,
    /// The clock is ahead of cluster time by at least this much, or behind if the value is
    /// negative. The driver must not become active.
    Wrong(SignedDuration),
}

/// The correction that turns the wall clock of a driver into cluster time, and what the driver
/// knows about the accuracy of the result.
#[derive(Debug, Default)]
pub(crate) struct DriverClock {
    /// The driver adds this time to its wall clock to get cluster time. It is negative if cluster
    /// time is behind the wall clock.
    pub correction: SignedDuration,
    pub state: ClockState,
    /// The latest timestamp that any driver is known to have written to the store. This driver has
    /// read it there, or a node has reported it.
    stored: ClusterTime,
    /// The smallest value of "the machine's clock minus the driver's wall clock" since the last
    /// jump of the machine's clock. [`Self::detect_jump`] reports the next jump when that
    /// difference has grown too far above this value.
    machine_ahead: SignedDuration,
    /// Set for a while after the driver's clock was set or corrected. Nodes measure that clock and
    /// report the result in their heartbeats, and during this time their results can still be from
    /// before the change.
    step: Option<ClockStep>,
    /// Whether [`Self::take_change`] has last returned that the clock is wrong.
    is_reported_wrong: bool,
}

/// Notes that the driver's clock was recently set or corrected (it has *stepped*). The driver
/// learns from the nodes' measurements whether its clock is right, so it needs new measurements
/// now.
#[derive(Clone, Copy, Debug)]
struct ClockStep {
    /// From this time on, each heartbeat of a node has a measurement of the driver's clock that
    /// was taken after that clock was changed.
    measured_from: LocalTime,
    /// Whether the driver closed its connections when its clock was changed. Nodes measure the
    /// driver's clock anew when they reconnect, so the driver then need not wait until
    /// `measured_from`.
    has_closed_connections: bool,
}

impl DriverClock {
    /// Records a timestamp that some driver has written to the store. A clock that is behind it by
    /// more than the maximum skew counts as wrong.
    pub(crate) fn record_stored(&mut self, timestamp: Option<HybridTimestamp>) {
        if let Some(timestamp) = timestamp {
            self.stored = self.stored.max(timestamp.time());
        }
    }

    /// Returns by how much the machine's clock has jumped forwards, if that is more than
    /// `max_skew`. Smaller jumps add up until they reach that limit.
    ///
    /// `ahead` is the present lead of the machine's clock over the driver's wall clock. The driver
    /// advances its wall clock with the monotonic clock, which can stand still while the machine is
    /// frozen. So a freeze shows as a growth of `ahead`.
    pub(crate) fn detect_jump(
        &mut self,
        ahead: SignedDuration,
        max_skew: Duration,
    ) -> Option<Duration> {
        let jump = (ahead - self.machine_ahead).positive_part();
        let has_jumped = jump > max_skew;
        if has_jumped || ahead < self.machine_ahead {
            self.machine_ahead = ahead;
        }
        has_jumped.then_some(jump)
    }

    /// Records that the clock was set or corrected. [`ClockStep`] describes the arguments.
    pub(crate) fn on_set(&mut self, measured_from: LocalTime, has_closed_connections: bool) {
        self.step = Some(ClockStep {
            measured_from,
            has_closed_connections,
        });
        self.state = ClockState::Unknown;
    }

    /// Whether the nodes' measurements are from after the last change of the clock. `are_current`
    /// says whether most nodes have sent a heartbeat since then.
    pub(crate) fn is_measured(&mut self, now: LocalTime, are_current: impl Fn() -> bool) -> bool {
        self.step.take_if(|step| now >= step.measured_from);
        self.step
            .is_none_or(|step| step.has_closed_connections && are_current())
    }

    /// Returns the state if the clock has become wrong, or right again, since the last call.
    pub(crate) fn take_change(&mut self) -> Option<ClockState> {
        let is_wrong = matches!(self.state, ClockState::Wrong(_));
        if self.state == ClockState::Unknown || is_wrong == self.is_reported_wrong {
            return None;
        }
        self.is_reported_wrong = is_wrong;
        Some(self.state)
    }

    /// Decides whether the driver's clock is right, and sets `state`. Each of the `statuses` comes
    /// from a node's heartbeat, and has that node's measurement of the driver's clock. `time` is
    /// the driver's present reading of cluster time, and `max_round_trip` is the longest time that
    /// a measurement can have taken.
    ///
    /// The driver's clock can differ from cluster time although its machine agrees with the
    /// machines of the nodes. In that case, and if `may_correct` is set, this function changes
    /// `correction` to remove the difference.
    pub(crate) fn update<'a>(
        &mut self,
        statuses: impl Iterator<Item = &'a HeartbeatStatus> + Clone,
        time: ClusterTime,
        max_skew: Duration,
        max_round_trip: Duration,
        may_correct: bool,
    ) {
        let correction = self.correction;
        let of_machine = |status: &HeartbeatStatus| {
            machine_offset(status.ahead_of_machine, correction, max_round_trip)
        };
        let of_cluster =
            |status: &HeartbeatStatus| status.ahead_of_cluster.unwrap_or(of_machine(status));
        let machine = judge(statuses.clone().map(of_machine).collect(), max_skew);
        self.state = match judge(statuses.map(of_cluster).collect(), max_skew) {
            // The nodes find the driver's clock right, but the store has later timestamps. That
            // happens if cluster time is ahead of all machines, for example after a fast
            // simulation. A node without a valid lease can't notice that, because it compares the
            // driver's clock with that of its own machine. See the test
            // `driver_on_a_right_machine_catches_up_with_cluster_time`.
            ClockState::Right if self.stored > time + max_skew => {
                ClockState::Wrong(time.signed_duration_since(self.stored))
            }
            state => state,
        };
        // The machines agree with each other, and only cluster time differs from them. Without a
        // correction, no driver could become active. See the test
        // `driver_keeps_cluster_time_after_all_machines_were_set_forwards`.
        if let (ClockState::Wrong(ahead), ClockState::Right, true) =
            (self.state, machine, may_correct)
        {
            self.correction = (correction - ahead).clamp(-MAX_CORRECTION, MAX_CORRECTION);
        }
    }
}

/// Returns by how much the clock of the driver's machine is at least ahead of the clock of a node's
/// machine. The result is negative if the driver's machine is behind.
///
/// `reported` is how far the node has found the driver's clock to be ahead. That includes the
/// `correction`, which the driver adds to its machine's clock, so it is subtracted here. The node
/// can only measure to within one round trip, and reports the possible value that is nearest to 0.
/// This function allows for that, so that network delay does not count as an error of the machine's
/// clock.
fn machine_offset(
    reported: SignedDuration,
    correction: SignedDuration,
    max_round_trip: Duration,
) -> SignedDuration {
    let offset = reported - correction;
    // The node has reported less than the correction. Up to a round trip of that shortfall can be
    // network delay, so it is not counted. The second branch does the same for a negative
    // correction. See the test `network_delay_does_not_make_a_corrected_clock_wrong`.
    if offset < SignedDuration::ZERO && reported >= SignedDuration::ZERO {
        (offset + max_round_trip).min(SignedDuration::ZERO)
    } else if offset > SignedDuration::ZERO && reported <= SignedDuration::ZERO {
        (offset - max_round_trip).max(SignedDuration::ZERO)
    } else {
        offset
    }
}

/// Judges the driver's clock by the `offsets` from it that the nodes have measured. The clock is
/// wrong only if more than half of the offsets are above the maximum skew.
fn judge(mut offsets: Vec<SignedDuration>, max_skew: Duration) -> ClockState {
    offsets.sort_by_key(|offset| offset.unsigned_abs());
    match offsets.get(offsets.len().saturating_sub(1) / 2) {
        None => ClockState::Unknown,
        Some(offset) if offset.unsigned_abs() > max_skew => ClockState::Wrong(*offset),
        Some(_) => ClockState::Right,
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::time::DEFAULT_MAX_SKEW;

    use super::*;

    const YEAR_MS: i64 = 365 * 24 * 3_600_000;
    const MAX_ROUND_TRIP: Duration = Duration::from_millis(2_500);
    const NOW: ClusterTime = ClusterTime::from_millis(1_800_000_000_000);

    /// Gives the driver's clock one measurement from each node, and returns the clock's new state
    /// and correction. Each pair says how far the driver is ahead of the node's machine, and of
    /// cluster time as that node knows it. All numbers are milliseconds.
    fn update_ms(clock: &mut DriverClock, offsets: &[(i64, Option<i64>)]) -> (ClockState, i64) {
        let status = |&(of_machine, of_cluster): &(i64, Option<i64>)| HeartbeatStatus {
            ahead_of_machine: SignedDuration::from_millis(of_machine),
            ahead_of_cluster: of_cluster.map(SignedDuration::from_millis),
            ..HeartbeatStatus::default()
        };
        let statuses: Vec<_> = offsets.iter().map(status).collect();
        clock.update(
            statuses.iter(),
            NOW + clock.correction,
            DEFAULT_MAX_SKEW,
            MAX_ROUND_TRIP,
            true,
        );
        (clock.state, clock.correction.millis())
    }

    fn wrong_by_ms(ahead: i64) -> ClockState {
        ClockState::Wrong(SignedDuration::from_millis(ahead))
    }

    #[test]
    fn short_freezes_add_up_to_a_jump_but_errors_of_reading_do_not() {
        let mut clock = DriverClock::default();
        let jumps = [300, 0, 300, 600, 600, -9_000, -8_000].map(|ahead_ms| {
            let jump = clock.detect_jump(SignedDuration::from_millis(ahead_ms), DEFAULT_MAX_SKEW);
            jump.unwrap_or_default().as_millis()
        });
        assert_eq!(jumps, [0, 0, 0, 600, 0, 0, 1_000]);
    }

    #[test]
    fn most_nodes_decide() {
        let clock = &mut DriverClock::default();
        assert_eq!(update_ms(clock, &[]), (ClockState::Unknown, 0));
        assert_eq!(
            update_ms(clock, &[(0, None), (YEAR_MS, None)]),
            (ClockState::Right, 0)
        );
        assert_eq!(
            update_ms(clock, &[(0, None), (YEAR_MS, None), (YEAR_MS, None)]),
            (wrong_by_ms(YEAR_MS), 0)
        );
        assert_eq!(
            update_ms(clock, &[(-900, Some(-900))]),
            (wrong_by_ms(-900), 0)
        );
        // The node's machine is off by a year, but the driver is within 3 ms of cluster time as
        // that node knows it. Only this second comparison counts.
        assert_eq!(
            update_ms(clock, &[(YEAR_MS, Some(3))]),
            (ClockState::Right, 0)
        );
    }

    #[test]
    fn driver_keeps_cluster_time_after_all_machines_were_set_forwards() {
        let clock = &mut DriverClock::default();
        assert_eq!(
            update_ms(clock, &[(0, Some(60_000))]),
            (wrong_by_ms(60_000), -60_000)
        );
        assert_eq!(
            update_ms(clock, &[(-60_000, Some(0))]),
            (ClockState::Right, -60_000)
        );
    }

    #[test]
    fn network_delay_does_not_make_a_corrected_clock_wrong() {
        for sign in [1, -1] {
            let clock = &mut DriverClock {
                correction: SignedDuration::from_millis(sign * 60_000),
                ..DriverClock::default()
            };
            let mut state = |reported: i64| update_ms(clock, &[(sign * reported, None)]).0;
            // The report is 541 ms below the correction. The clock is still right, because 500 ms
            // of that are within the maximum skew, and 41 ms can be network delay.
            assert_eq!(state(60_000 - 541), ClockState::Right);
            // Network delay can only bring a report closer to 0, and by at most 2.5 s. So it can't
            // explain the next two reports.
            assert_eq!(state(60_000 + 541), wrong_by_ms(sign * 541));
            assert_eq!(state(60_000 - 3_041), wrong_by_ms(sign * -541));
        }
    }

    #[test]
    fn driver_on_a_right_machine_catches_up_with_cluster_time() {
        let clock = &mut DriverClock {
            stored: NOW + Duration::from_secs(60),
            ..DriverClock::default()
        };
        assert_eq!(
            update_ms(clock, &[(0, None)]),
            (wrong_by_ms(-60_000), 60_000)
        );
        assert_eq!(
            update_ms(clock, &[(60_000, None)]),
            (ClockState::Right, 60_000)
        );
        assert_eq!(
            update_ms(clock, &[(60_000, Some(-2_000))]),
            (wrong_by_ms(-2_000), 62_000)
        );
    }
}
