//! The daemon's clocks: cluster time at a chosen speed, cluster time over restarts, and steps of the wall clock.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, Instant, SystemTime};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::cluster::Cluster;
use crate::cluster::context::Micros;
use crate::metastorage::store::{Metastorage, StoreError, Transaction};

/// How fast cluster time passes.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Speed {
    /// Seconds of cluster time in a second of real time.
    Times(f64),
    /// As fast as the store completes calls.
    Max,
}

impl fmt::Display for Speed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Times(factor) => write!(f, "{factor}"),
            Self::Max => f.write_str("max"),
        }
    }
}

impl FromStr for Speed {
    type Err = SpeedError;

    fn from_str(text: &str) -> Result<Self, SpeedError> {
        if text == "max" {
            return Ok(Self::Max);
        }
        match text.parse::<f64>() {
            Ok(factor) if (0.01..=100_000.0).contains(&factor) => Ok(Self::Times(factor)),
            _ => Err(SpeedError(text.to_owned())),
        }
    }
}

/// A text that is not a speed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("`{0}` is not a speed: expected a factor from 0.01 to 100000, or max")]
pub struct SpeedError(String);

/// Maps real time to cluster time. It follows this machine's [`uptime`]: a step of the wall clock does not change
/// cluster time, but the time in which the machine was suspended counts.
#[derive(Debug)]
pub struct ScaledClock {
    started_at: u64,
    /// Cluster time when the uptime was `started_at`.
    start: Micros,
    speed: Speed,
}

impl ScaledClock {
    /// A clock that shows `time` now.
    pub fn new(time: Micros, speed: Speed) -> Self {
        Self {
            started_at: uptime(),
            start: time,
            speed,
        }
    }

    /// Cluster time; `None` at [`Speed::Max`], where it does not depend on real time.
    pub fn now(&self) -> Option<Micros> {
        match self.speed {
            Speed::Max => None,
            Speed::Times(factor) => {
                let elapsed = uptime().saturating_sub(self.started_at) as f64;
                Some(self.start + (elapsed * factor) as Micros)
            }
        }
    }

    /// Cluster time; at [`Speed::Max`] that of the cluster's latest event.
    pub fn cluster_time(&self, cluster: &Cluster) -> Micros {
        self.now().unwrap_or(cluster.now())
    }

    /// Real time until cluster time is `at`.
    pub fn time_until(&self, at: Micros) -> Duration {
        match self.speed {
            Speed::Max => Duration::ZERO,
            Speed::Times(factor) => {
                let due = at.saturating_sub(self.start) as f64 / factor;
                let due = self.started_at.saturating_add(due as u64);
                Duration::from_micros(due.saturating_sub(uptime()))
            }
        }
    }

    /// Real time since cluster time was `at`; `None` before that, and at [`Speed::Max`].
    pub fn time_since(&self, at: Micros) -> Option<Duration> {
        match self.speed {
            Speed::Max => None,
            Speed::Times(factor) => {
                let late = self.now()?.checked_sub(at)?;
                Some(Duration::from_micros(late).div_f64(factor))
            }
        }
    }

    /// Sets the clock to `time`.
    pub fn resync(&mut self, time: Micros) {
        *self = Self::new(time, self.speed);
    }
}

/// Store key of the persistent clock.
const KEY: &[u8] = b"cluster/clock";

/// Cluster time as an offset to this machine's uptime. It is kept in the store.
///
/// Nodes in other processes serve on while the driver's process is down, until their own clocks show the end of
/// their leases. So cluster time must not run ahead of real time over a restart, even if the wall clock was set
/// meanwhile.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PersistentClock {
    /// The boot of this machine to which the offset refers.
    #[serde(rename = "boot")]
    boot_id: String,
    /// Cluster time at that boot, microseconds since the Unix epoch.
    #[serde(rename = "start")]
    time_at_boot: Micros,
    /// Cluster time from which new leases are granted. Until then, nodes may hold leases that the store does not
    /// contain.
    #[serde(default)]
    grants_from: Micros,
}

impl PersistentClock {
    /// Cluster time.
    pub fn now(&self) -> Micros {
        self.time_at_boot + uptime()
    }

    /// Time until new leases are granted, microseconds.
    pub fn grant_delay(&self) -> Micros {
        self.grants_from.saturating_sub(self.now())
    }
}

/// Restores cluster time from the store, or starts it at the wall clock. `last_time` is the latest stored cluster
/// time, which the result is never before.
///
/// After a reboot, on another machine, or if the caller says so (`must_wait`), the store does not show until when nodes
/// use their leases. These end within `longest_lease` microseconds.
pub fn restore_clock(
    store: &dyn Metastorage,
    last_time: Option<Micros>,
    wall_clock: Micros,
    must_wait: bool,
    longest_lease: Micros,
) -> Result<PersistentClock, StoreError> {
    let boot_id = read_boot_id();
    let min_time = last_time.unwrap_or(0);
    let stored = store.get(KEY, None)?;
    let stored =
        stored.and_then(|entry| serde_json::from_slice::<PersistentClock>(&entry.value).ok());
    let stored = stored
        .filter(|clock| !boot_id.is_empty() && clock.boot_id == boot_id && clock.now() >= min_time);
    let mut clock = match stored {
        Some(clock) if !must_wait => return Ok(clock),
        Some(clock) => clock,
        None => PersistentClock {
            boot_id,
            time_at_boot: wall_clock.max(min_time).saturating_sub(uptime()),
            grants_from: 0,
        },
    };
    if last_time.is_some() {
        clock.grants_from = clock.grants_from.max(clock.now() + longest_lease);
    }
    let value = serde_json::to_vec(&clock).unwrap_or_default();
    store.invoke(Transaction::put(KEY, value))?;
    Ok(clock)
}

/// The kernel's id of the current boot; empty if the system has none.
fn read_boot_id() -> String {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
    id.map(|id| id.trim().to_owned()).unwrap_or_default()
}

/// Detects steps of the wall clock by comparison with this machine's uptime.
#[derive(Debug)]
pub struct ClockStepDetector {
    /// The wall clock minus the uptime, microseconds.
    offset: i64,
}

impl ClockStepDetector {
    /// Starts with the present offset.
    pub fn start() -> Self {
        let offset = wall_clock() as i64 - uptime() as i64;
        Self { offset }
    }

    /// The step of the wall clock since the last call in microseconds, if it is longer than `max_drift`. It is negative
    /// if the clock was set back.
    pub fn detect_step(&mut self, max_drift: Micros) -> Option<i64> {
        let before = std::mem::replace(self, Self::start());
        let step = self.offset - before.offset;
        (step.unsigned_abs() > max_drift).then_some(step)
    }
}

/// The wall clock, microseconds since the Unix epoch.
#[allow(clippy::disallowed_methods, reason = "the daemon runs in real time")]
pub fn wall_clock() -> Micros {
    let time = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    time.map(|time| time.as_micros() as Micros).unwrap_or(0)
}

/// The monotonic clock, for time-outs and durations in the daemon.
#[allow(clippy::disallowed_methods, reason = "the daemon runs in real time")]
pub fn monotonic() -> Instant {
    Instant::now()
}

/// Microseconds since this machine started, including the time in which it was suspended: leases expire during
/// that time.
#[cfg(target_os = "linux")]
pub fn uptime() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1_000
}

/// Microseconds since the first call, which returns 1. Whether it advances while the machine is suspended depends
/// on the system.
#[cfg(not(target_os = "linux"))]
pub fn uptime() -> u64 {
    static FIRST_CALL: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();
    1 + FIRST_CALL.get_or_init(monotonic).elapsed().as_micros() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metastorage::memory::MemoryStore;
    use crate::metastorage::store::Op;

    #[test]
    fn speed_is_a_factor_or_max() {
        assert_eq!("max".parse(), Ok(Speed::Max));
        assert_eq!("60".parse(), Ok(Speed::Times(60.0)));
        for bad in ["0", "-1", "fast", "NaN", "inf", "", "1e9"] {
            assert!(bad.parse::<Speed>().is_err(), "{bad}");
        }
    }

    const HOUR: Micros = 3_600_000_000;
    const WALL: Micros = 500_000 * HOUR;

    #[test]
    fn wall_clock_step_does_not_change_cluster_time() {
        let store = MemoryStore::new();
        let first = restore_clock(&store, None, WALL, false, HOUR).unwrap();
        assert_eq!(first.grant_delay(), 0);
        let now = first.now();
        assert!((WALL..WALL + HOUR).contains(&now), "{now}");
        for wall in [WALL + HOUR, WALL - HOUR] {
            let later = restore_clock(&store, Some(now), wall, false, HOUR).unwrap();
            assert_eq!(later, first);
        }
    }

    #[test]
    fn unknown_leases_delay_grants_after_a_reboot_or_a_restore() {
        let store = MemoryStore::new();
        let stored = br#"{"boot":"another","start":5}"#;
        let put = Op::Put(KEY.into(), stored.as_slice().into());
        store
            .invoke(Transaction {
                success: vec![put],
                ..Transaction::default()
            })
            .unwrap();
        let restore = |must_wait, longest_lease| {
            restore_clock(&store, Some(WALL + 1), WALL, must_wait, longest_lease).unwrap()
        };
        let is_about = |delay: Micros, expected: Micros| {
            assert!((expected - HOUR / 2..=expected).contains(&delay), "{delay}");
        };
        let rebooted = restore(false, HOUR);
        assert!(rebooted.now() > WALL);
        is_about(rebooted.grant_delay(), HOUR);
        // Another restart does not end the wait.
        assert_eq!(restore(false, 3 * HOUR), rebooted);
        is_about(restore(true, 3 * HOUR).grant_delay(), 3 * HOUR);
    }

    #[test]
    fn steps_are_reported_once_and_drift_is_not() {
        const SECOND: i64 = 1_000_000;
        let mut detector = ClockStepDetector::start();
        for (step, is_reported) in [
            (SECOND / 5, false),
            (60 * SECOND, true),
            (-60 * SECOND, true),
        ] {
            detector.offset -= step;
            let detected = detector.detect_step(500_000);
            assert_eq!(detected.is_some(), is_reported, "{step}: {detected:?}");
            assert!(detected.is_none_or(|it| it.signum() == step.signum()));
            assert_eq!(detector.detect_step(500_000), None);
        }
    }
}
