//! Whether a driver's own clock is right, as its nodes measure it.
//!
//! A node compares each driver's clock with the one on which its leases expire. Without valid
//! leases it compares it with its own machine's clock. A driver's clock is **wrong** if more than
//! half of its nodes find a difference above the maximum skew. Such a driver does not become
//! active, so it stores no wrong time.
//!
//! Cluster time never goes back, because fencing tokens must grow. It can therefore be ahead of all
//! machines, for example after `leasehold run --speed max`. It is behind them if their clocks were
//! set forwards under an active driver. In both cases a driver whose machine agrees with those of
//! the nodes adds the difference.

use std::time::Duration;

use leasehold_exchange::message::HeartbeatStatus;
use leasehold_format::model::hlc::{HybridTimestamp, MAX_PHYSICAL};
use leasehold_format::model::time::{ClusterTime, SignedDuration};

/// Maximum difference between cluster time and a machine's clock.
const MAX_ADDED: SignedDuration = SignedDuration::from_millis((MAX_PHYSICAL / 2).cast_signed());

/// The result of the comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ClockState {
    /// No node has measured the clock since it was last set.
    #[default]
    Unknown,
    /// It differs by at most the maximum skew.
    Right,
    /// It is ahead by at least this much; behind if the difference is negative.
    Wrong(SignedDuration),
}

/// A driver's clock: that of its machine, plus the time by which cluster time is ahead of it.
#[derive(Debug, Default)]
pub(crate) struct DriverClock {
    /// Negative if cluster time is behind.
    pub added: SignedDuration,
    pub state: ClockState,
    /// The latest time that is known to have been stored, from the store or from a node's report.
    stored: ClusterTime,
    /// The least by which the machine's clock has been ahead of the driver's since its last jump.
    machine_ahead: SignedDuration,
}

impl DriverClock {
    /// Records a time that is known to have been stored.
    pub(crate) fn record_stored(&mut self, timestamp: Option<HybridTimestamp>) {
        if let Some(timestamp) = timestamp {
            self.stored = self.stored.max(timestamp.time());
        }
    }

    /// Takes the time by which the machine's clock is ahead of the driver's. Returns its growth
    /// once that is above the maximum skew, so several short freezes add up.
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

    /// Judges the clock, which shows `time`. Changes `added` if `may_change` and the machine's
    /// clock is right. `max_round_trip` is the longest round trip with which a node measures the
    /// clock.
    pub(crate) fn update<'a>(
        &mut self,
        statuses: impl Iterator<Item = &'a HeartbeatStatus> + Clone,
        time: ClusterTime,
        max_skew: Duration,
        max_round_trip: Duration,
        may_change: bool,
    ) {
        let added = self.added;
        let of_machine = |status: &HeartbeatStatus| {
            machine_offset(status.ahead_of_machine, added, max_round_trip)
        };
        let of_cluster =
            |status: &HeartbeatStatus| status.ahead_of_cluster.unwrap_or(of_machine(status));
        let machine = judge(statuses.clone().map(of_machine).collect(), max_skew);
        self.state = match judge(statuses.map(of_cluster).collect(), max_skew) {
            ClockState::Right if self.stored > time + max_skew => {
                ClockState::Wrong(time.signed_duration_since(self.stored))
            }
            state => state,
        };
        if let (ClockState::Wrong(ahead), ClockState::Right, true) =
            (self.state, machine, may_change)
        {
            self.added = (added - ahead).clamp(-MAX_ADDED, MAX_ADDED);
        }
    }
}

/// How far the driver's machine is certainly ahead of a node's machine; negative if it is behind.
///
/// The node measures a clock that includes `added`, and reports the possible offset that is nearest
/// to 0. The true offset can be further from 0 by a round trip. Merely subtracting `added` would
/// count that network delay as an error of the machine.
fn machine_offset(
    reported: SignedDuration,
    added: SignedDuration,
    max_round_trip: Duration,
) -> SignedDuration {
    let offset = reported - added;
    if offset < SignedDuration::ZERO && reported >= SignedDuration::ZERO {
        (offset + max_round_trip).min(SignedDuration::ZERO)
    } else if offset > SignedDuration::ZERO && reported <= SignedDuration::ZERO {
        (offset - max_round_trip).max(SignedDuration::ZERO)
    } else {
        offset
    }
}

/// Wrong if more than half of the offsets are above the maximum skew. Then it has the smallest of
/// these.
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

    /// Returns the clock's state and the added time. All numbers are milliseconds.
    fn update_ms(clock: &mut DriverClock, offsets: &[(i64, Option<i64>)]) -> (ClockState, i64) {
        let status = |&(of_machine, of_cluster): &(i64, Option<i64>)| HeartbeatStatus {
            ahead_of_machine: SignedDuration::from_millis(of_machine),
            ahead_of_cluster: of_cluster.map(SignedDuration::from_millis),
            ..HeartbeatStatus::default()
        };
        let statuses: Vec<_> = offsets.iter().map(status).collect();
        clock.update(
            statuses.iter(),
            NOW + clock.added,
            DEFAULT_MAX_SKEW,
            MAX_ROUND_TRIP,
            true,
        );
        (clock.state, clock.added.millis())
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
        // The machine of the node is wrong.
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
                added: SignedDuration::from_millis(sign * 60_000),
                ..DriverClock::default()
            };
            let mut state = |reported: i64| update_ms(clock, &[(sign * reported, None)]).0;
            // The machines differ by the maximum skew, and a message takes 41 ms.
            assert_eq!(state(60_000 - 541), ClockState::Right);
            // No delay explains these reports.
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
