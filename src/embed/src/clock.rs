//! Reads the real clocks of this machine, for drivers, nodes and commands. Leases are timed with
//! [`uptime`], which is never set and keeps counting while the machine is suspended.

use std::time::{Duration, Instant, SystemTime};

use leasehold_format::model::time::{LocalTime, WallTime};

/// The time of this machine's wall clock, which can jump when the clock is set.
#[allow(clippy::disallowed_methods, reason = "real processes run in real time")]
pub fn wall_clock() -> WallTime {
    let time = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    WallTime::ZERO + time.unwrap_or_default()
}

/// The wall clock, rounded down to a second. The times in a certificate are whole seconds, and it
/// is still valid during the last one.
pub fn certificate_clock() -> WallTime {
    wall_clock().floor_to(Duration::from_secs(1))
}

/// The monotonic clock, for time-outs and durations.
#[allow(clippy::disallowed_methods, reason = "real processes run in real time")]
pub fn monotonic() -> Instant {
    Instant::now()
}

/// The time since this machine started, including the time in which it was suspended: leases expire
/// during that time.
#[cfg(unix)]
pub fn uptime() -> LocalTime {
    use rustix::time::{ClockId, clock_gettime};

    #[cfg(target_os = "linux")]
    let clock = ClockId::Boottime;
    // On macOS this clock continues while the machine sleeps, but the clock of `Instant` stops.
    #[cfg(not(target_os = "linux"))]
    let clock = ClockId::Monotonic;
    let time = clock_gettime(clock);
    LocalTime::ZERO + Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// The time since the first call, which returns 1 µs. On Windows it includes the time in which the
/// machine was suspended, because `Instant` reads the performance counter.
#[cfg(not(unix))]
pub fn uptime() -> LocalTime {
    static FIRST_CALL: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();
    LocalTime::from_micros(1) + FIRST_CALL.get_or_init(monotonic).elapsed()
}
