//! Whether a driver's own clock is right, as its nodes measure it.
//!
//! A node compares each driver's clock with the one on which its leases expire. Without valid leases it compares it with
//! its own machine's clock. A driver's clock is **wrong** if more than half of its nodes find a difference above the
//! maximum skew. Such a driver does not become active, so it stores no wrong time.
//!
//! Cluster time never goes back, because fencing tokens must grow. It can therefore be ahead of all machines, for example
//! after `leasehold run --speed max`. It is behind them if their clocks were set forwards under an active driver. In both
//! cases a driver whose machine agrees with those of the nodes adds the difference.

use leasehold_exchange::message::HeartbeatStatus;
use leasehold_format::model::hlc::MAX_PHYSICAL;

/// Maximum difference between cluster time and a machine's clock, milliseconds.
const MAX_ADDED_MS: i64 = (MAX_PHYSICAL / 2).cast_signed();

/// The result of the comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ClockState {
    /// No node has measured the clock since it was last set.
    #[default]
    Unknown,
    /// It differs by at most the maximum skew.
    Right,
    /// It is ahead by at least this number of milliseconds; behind if the number is negative.
    Wrong(i64),
}

/// A driver's clock: that of its machine, plus the time by which cluster time is ahead of it.
#[derive(Debug, Default)]
pub(crate) struct DriverClock {
    /// Milliseconds; negative if cluster time is behind.
    pub added_ms: i64,
    pub state: ClockState,
    /// The latest time that is known to have been stored, from the store or from a node's report, milliseconds since the Unix epoch.
    pub stored_ms: u64,
}

impl DriverClock {
    /// Judges the clock, which shows `time_ms`. Changes `added_ms` if `may_change` and the machine's clock is right.
    pub(crate) fn update<'a>(
        &mut self,
        statuses: impl Iterator<Item = &'a HeartbeatStatus> + Clone,
        time_ms: u64,
        max_skew_ms: u64,
        may_change: bool,
    ) {
        let added_ms = self.added_ms;
        let of_machine =
            |status: &HeartbeatStatus| status.ahead_of_machine_ms.saturating_sub(added_ms);
        let of_cluster =
            |status: &HeartbeatStatus| status.ahead_of_cluster_ms.unwrap_or(of_machine(status));
        let machine = judge(statuses.clone().map(of_machine).collect(), max_skew_ms);
        self.state = match judge(statuses.map(of_cluster).collect(), max_skew_ms) {
            ClockState::Right if self.stored_ms > time_ms + max_skew_ms => {
                ClockState::Wrong(-(self.stored_ms - time_ms).cast_signed())
            }
            state => state,
        };
        if let (ClockState::Wrong(ahead_ms), ClockState::Right, true) =
            (self.state, machine, may_change)
        {
            self.added_ms = self
                .added_ms
                .saturating_sub(ahead_ms)
                .clamp(-MAX_ADDED_MS, MAX_ADDED_MS);
        }
    }
}

/// Wrong if more than half of the offsets are above the maximum skew. Then it has the smallest of these.
fn judge(mut offsets: Vec<i64>, max_skew_ms: u64) -> ClockState {
    offsets.sort_by_key(|offset| offset.unsigned_abs());
    match offsets.get(offsets.len().saturating_sub(1) / 2) {
        None => ClockState::Unknown,
        Some(offset) if offset.unsigned_abs() > max_skew_ms => ClockState::Wrong(*offset),
        Some(_) => ClockState::Right,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR_MS: i64 = 365 * 24 * 3_600_000;
    const NOW_MS: u64 = 1_800_000_000_000;

    fn update(clock: &mut DriverClock, offsets: &[(i64, Option<i64>)]) -> (ClockState, i64) {
        let status = |&(ahead_of_machine_ms, ahead_of_cluster_ms)| HeartbeatStatus {
            ahead_of_machine_ms,
            ahead_of_cluster_ms,
            ..HeartbeatStatus::default()
        };
        let statuses: Vec<_> = offsets.iter().map(status).collect();
        clock.update(
            statuses.iter(),
            NOW_MS.saturating_add_signed(clock.added_ms),
            500,
            true,
        );
        (clock.state, clock.added_ms)
    }

    #[test]
    fn most_nodes_decide() {
        let clock = &mut DriverClock::default();
        assert_eq!(update(clock, &[]), (ClockState::Unknown, 0));
        assert_eq!(
            update(clock, &[(0, None), (YEAR_MS, None)]),
            (ClockState::Right, 0)
        );
        assert_eq!(
            update(clock, &[(0, None), (YEAR_MS, None), (YEAR_MS, None)]),
            (ClockState::Wrong(YEAR_MS), 0)
        );
        assert_eq!(
            update(clock, &[(-900, Some(-900))]),
            (ClockState::Wrong(-900), 0)
        );
        // The machine of the node is wrong.
        assert_eq!(update(clock, &[(YEAR_MS, Some(3))]), (ClockState::Right, 0));
    }

    #[test]
    fn driver_keeps_cluster_time_after_all_machines_were_set_forwards() {
        let clock = &mut DriverClock::default();
        assert_eq!(
            update(clock, &[(0, Some(60_000))]),
            (ClockState::Wrong(60_000), -60_000)
        );
        assert_eq!(
            update(clock, &[(-60_000, Some(0))]),
            (ClockState::Right, -60_000)
        );
    }

    #[test]
    fn driver_on_a_right_machine_catches_up_with_cluster_time() {
        let clock = &mut DriverClock {
            stored_ms: NOW_MS + 60_000,
            ..DriverClock::default()
        };
        assert_eq!(
            update(clock, &[(0, None)]),
            (ClockState::Wrong(-60_000), 60_000)
        );
        assert_eq!(
            update(clock, &[(60_000, None)]),
            (ClockState::Right, 60_000)
        );
        assert_eq!(
            update(clock, &[(60_000, Some(-2_000))]),
            (ClockState::Wrong(-2_000), 62_000)
        );
    }
}
