//! Units of time, and the limits of the lease interval that nodes, drivers and stores share.

use std::time::Duration;

/// Cluster time in microseconds since the Unix epoch. Process clocks may be ahead of it.
pub type Micros = u64;

/// Microseconds in a millisecond.
pub const MICROS_PER_MILLI: u64 = 1_000;

/// Converts a duration to microseconds. The result is small enough to be added to any cluster time.
#[inline]
pub fn micros(duration: Duration) -> Micros {
    duration.as_micros().min(u128::from(Micros::MAX / 4)) as Micros
}

/// Maximum drift between a node's monotonic clock and a driver's clock, parts per million.
pub const MAX_DRIFT_PPM: u64 = 500;

/// Shortest lease interval, milliseconds.
pub const MIN_LEASE_INTERVAL_MS: u64 = 500;

/// Leases below this interval are **short**: the fixed times of the protocol shrink with them. Milliseconds.
pub const SHORT_LEASE_MS: u64 = 2_000;

/// Scales a time of the protocol to the lease interval. The time is unchanged for leases of at least [`SHORT_LEASE_MS`],
/// and shorter in proportion below. It can have any unit.
#[inline]
pub fn scaled(time: u64, lease_interval_ms: u64) -> u64 {
    let interval_ms = lease_interval_ms.clamp(MIN_LEASE_INTERVAL_MS, SHORT_LEASE_MS);
    time.saturating_mul(interval_ms).div_ceil(SHORT_LEASE_MS)
}

/// Longest lease interval, milliseconds.
pub const MAX_LEASE_INTERVAL_MS: u64 = 120_000;

/// The maximum clock skew of a cluster that does not set one, milliseconds.
pub const DEFAULT_MAX_SKEW_MS: u64 = 500;
