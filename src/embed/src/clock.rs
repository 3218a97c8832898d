//! The clocks of this machine.

use std::time::{Instant, SystemTime};

use leasehold_format::model::time::Micros;

/// The wall clock, microseconds since the Unix epoch.
#[allow(clippy::disallowed_methods, reason = "real processes run in real time")]
pub fn wall_clock() -> Micros {
    let time = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    time.map(|time| time.as_micros() as Micros).unwrap_or(0)
}

/// The monotonic clock, for time-outs and durations.
#[allow(clippy::disallowed_methods, reason = "real processes run in real time")]
pub fn monotonic() -> Instant {
    Instant::now()
}

/// Microseconds since this machine started, including the time in which it was suspended: leases expire during
/// that time.
#[cfg(unix)]
pub fn uptime() -> u64 {
    use rustix::time::{ClockId, clock_gettime};

    #[cfg(target_os = "linux")]
    let clock = ClockId::Boottime;
    // On macOS this clock continues while the machine sleeps, but the clock of `Instant` stops.
    #[cfg(not(target_os = "linux"))]
    let clock = ClockId::Monotonic;
    let time = clock_gettime(clock);
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1_000
}

/// Microseconds since the first call, which returns 1. On Windows they include the time in which the machine was
/// suspended, because `Instant` reads the performance counter.
#[cfg(not(unix))]
pub fn uptime() -> u64 {
    static FIRST_CALL: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();
    1 + FIRST_CALL.get_or_init(monotonic).elapsed().as_micros() as u64
}
