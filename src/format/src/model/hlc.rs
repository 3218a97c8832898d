//! The hybrid logical clock (Kulkarni et al., "Logical Physical Clocks", 2014), whose timestamps
//! are the starts and expirations of leases. A timestamp has a *physical part*, which is a time in
//! milliseconds, and a *logical part*, which orders the timestamps within one millisecond.

use std::fmt;
use std::num::NonZeroU64;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::model::time::{ClusterTime, DurationExt, MILLISECOND};

/// Largest physical part of a timestamp, in milliseconds: 2^47 − 1.
pub const MAX_PHYSICAL: u64 = (1 << 47) - 1;

const LOGICAL_BITS: u32 = 16;

/// A timestamp of 48 bits of physical time (milliseconds since the Unix epoch) and a 16-bit logical
/// counter.
///
/// Packed as in Ignite 3: `physical << 16 | logical`. It is never 0, so `Option<HybridTimestamp>`
/// takes 8 bytes too.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use leasehold_format::HybridTimestamp;
///
/// let expiration = HybridTimestamp::new(1_700_000_000_000, 0)?;
/// let now = expiration.plus(Duration::from_millis(300));
/// assert!(expiration < now);
/// // If clocks can differ by 500 ms, the expiration has not yet passed on all of them.
/// assert!(!expiration.before(now, Duration::from_millis(500)));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(try_from = "Parts", into = "Parts")]
pub struct HybridTimestamp(NonZeroU64);

impl HybridTimestamp {
    /// The smallest timestamp: physical 0, logical 1.
    pub const MIN: Self = Self(NonZeroU64::MIN);

    /// A timestamp from its parts. `physical` is in milliseconds, at most 2^47 − 1. Fails if both
    /// parts are 0.
    #[inline]
    pub const fn new(physical: u64, logical: u16) -> Result<Self, TimestampError> {
        if physical > MAX_PHYSICAL {
            return Err(TimestampError::PhysicalOutOfRange(physical));
        }
        Self::from_packed(physical << LOGICAL_BITS | logical as u64)
    }

    /// Checks and converts the packed form.
    #[inline]
    pub const fn from_packed(packed: u64) -> Result<Self, TimestampError> {
        let physical = packed >> LOGICAL_BITS;
        if physical > MAX_PHYSICAL {
            return Err(TimestampError::PhysicalOutOfRange(physical));
        }
        match NonZeroU64::new(packed) {
            Some(value) => Ok(Self(value)),
            None => Err(TimestampError::Zero),
        }
    }

    /// Converts a packed form that the caller has checked. Converts 0 to [`MIN`](Self::MIN).
    #[inline]
    #[doc(hidden)]
    pub const fn from_checked(packed: u64) -> Self {
        debug_assert!(packed >> LOGICAL_BITS <= MAX_PHYSICAL);
        match NonZeroU64::new(packed) {
            Some(value) => Self(value),
            None => Self::MIN,
        }
    }

    /// The packed form, `physical << 16 | logical`.
    #[inline]
    pub const fn packed(self) -> u64 {
        self.0.get()
    }

    /// Physical part, milliseconds since the Unix epoch.
    #[inline]
    pub const fn physical(self) -> u64 {
        self.0.get() >> LOGICAL_BITS
    }

    /// The timestamp of a cluster time, rounded down to a millisecond and limited to the valid
    /// range.
    #[inline]
    pub const fn from_time(time: ClusterTime) -> Self {
        from_physical(time.millis())
    }

    /// The physical part as a time. Dropping the logical part rounds down, so an expiration has not
    /// passed before this time.
    #[inline]
    pub const fn time(self) -> ClusterTime {
        ClusterTime::from_millis(self.physical())
    }

    /// The first time at which a clock shows at least this timestamp. A logical part rounds up to
    /// the next millisecond, so an expiration has passed at this time.
    #[inline]
    pub const fn reached_at(self) -> ClusterTime {
        ClusterTime::from_millis(self.physical() + (self.logical() > 0) as u64)
    }

    /// Logical part.
    #[inline]
    pub const fn logical(self) -> u16 {
        (self.0.get() & 0xFFFF) as u16
    }

    /// The next timestamp. The largest one returns itself.
    #[must_use]
    pub const fn tick(self) -> Self {
        match Self::from_packed(self.0.get() + 1) {
            Ok(next) => next,
            Err(_) => self,
        }
    }

    /// Adds to the physical part, at most up to 2^47 − 1, and sets the logical part to 0.
    #[must_use]
    #[inline]
    pub const fn plus_millis(self, milliseconds: u64) -> Self {
        from_physical(self.physical().saturating_add(milliseconds))
    }

    /// Adds the whole milliseconds of a duration, like [`plus_millis`](Self::plus_millis).
    #[must_use]
    #[inline]
    pub fn plus(self, duration: Duration) -> Self {
        self.plus_millis(duration.millis())
    }

    /// The time from which this timestamp has passed on all clocks, if they differ by at most
    /// `max_skew`.
    ///
    /// The result is one millisecond later than the sum, because the addition drops the logical
    /// part, and because clocks are rounded down when they are read.
    #[must_use]
    #[inline]
    pub fn passed_on_all_clocks(self, max_skew: Duration) -> Self {
        self.plus(max_skew).plus(MILLISECOND)
    }

    /// Whether this is earlier than `other` on all clocks, if they differ by at most `max_skew`.
    #[inline]
    pub fn before(self, other: Self, max_skew: Duration) -> bool {
        self.time() + max_skew < other.time()
    }

    /// Whether this is later than `other` on all clocks; see [`before`](Self::before).
    #[inline]
    pub fn after(self, other: Self, max_skew: Duration) -> bool {
        other.before(self, max_skew)
    }
}

impl fmt::Debug for HybridTimestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.physical(), self.logical())
    }
}

impl fmt::Display for HybridTimestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The JSON shape of a timestamp.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Parts {
    /// Milliseconds since the Unix epoch.
    physical: u64,
    /// Orders times with the same physical part.
    logical: u16,
}

impl From<HybridTimestamp> for Parts {
    fn from(timestamp: HybridTimestamp) -> Self {
        Self {
            physical: timestamp.physical(),
            logical: timestamp.logical(),
        }
    }
}

impl TryFrom<Parts> for HybridTimestamp {
    type Error = TimestampError;

    fn try_from(parts: Parts) -> Result<Self, TimestampError> {
        Self::new(parts.physical, parts.logical)
    }
}

/// Why a number is not a timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TimestampError {
    /// Physical part above [`MAX_PHYSICAL`].
    #[error("physical time {0} ms is above the limit 2^47 - 1")]
    PhysicalOutOfRange(u64),
    /// Both parts are 0, which stands for "none".
    #[error("a timestamp of 0 means \"none\" and can't be used here")]
    Zero,
}

/// The hybrid logical clock of a node or driver. It never goes back, even if the physical clock
/// does.
///
/// Callers pass the physical clock as an argument, which is their reading of cluster time.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct HybridClock {
    last: Option<HybridTimestamp>,
    max_skew: Duration,
}

impl HybridClock {
    /// A clock that has issued no timestamp. `max_skew` is the maximum difference between physical
    /// clocks of the cluster.
    pub const fn new(max_skew: Duration) -> Self {
        Self {
            last: None,
            max_skew,
        }
    }

    /// Changes the maximum skew.
    #[inline]
    pub fn set_max_skew(&mut self, max_skew: Duration) {
        self.max_skew = max_skew;
    }

    /// Issues a timestamp: `max(physical, last + 1)`.
    #[inline]
    pub fn now(&mut self, physical: ClusterTime) -> HybridTimestamp {
        let reading = HybridTimestamp::from_time(physical);
        let issued = match self.last {
            Some(last) if last >= reading => last.tick(),
            _ => reading,
        };
        self.last = Some(issued);
        issued
    }

    /// A lower bound of what [`now`](Self::now) would return. Issues no timestamp.
    #[inline]
    pub fn peek(&self, physical: ClusterTime) -> HybridTimestamp {
        let reading = HybridTimestamp::from_time(physical);
        self.last.map_or(reading, |last| last.max(reading))
    }

    /// Moves the clock forward to a timestamp from another process. Returns false, without a
    /// change, if the timestamp is ahead of the own physical clock by more than the maximum skew.
    #[must_use]
    pub fn observe(&mut self, physical: ClusterTime, received: HybridTimestamp) -> bool {
        let is_valid = received.time() <= physical + self.max_skew;
        if is_valid {
            self.restore(received);
        }
        is_valid
    }

    /// Moves the clock forward to a timestamp from the store, such as the start of a lease. The
    /// skew is not checked, as a process of this cluster issued it.
    #[inline]
    pub fn restore(&mut self, stored: HybridTimestamp) {
        self.last = self.last.max(Some(stored));
    }
}

/// The timestamp of a physical time, clamped to the valid range.
#[inline]
const fn from_physical(physical: u64) -> HybridTimestamp {
    let physical = if physical > MAX_PHYSICAL {
        MAX_PHYSICAL
    } else {
        physical
    };
    HybridTimestamp::from_checked(physical << LOGICAL_BITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SKEW: Duration = Duration::from_millis(500);

    fn at(physical: u64, logical: u16) -> HybridTimestamp {
        HybridTimestamp::new(physical, logical).unwrap()
    }

    #[test]
    fn zero_and_too_large_timestamps_are_refused() {
        assert_eq!(HybridTimestamp::new(0, 0), Err(TimestampError::Zero));
        assert!(HybridTimestamp::new(MAX_PHYSICAL, u16::MAX).is_ok());
        assert_eq!(
            HybridTimestamp::new(MAX_PHYSICAL + 1, 0),
            Err(TimestampError::PhysicalOutOfRange(MAX_PHYSICAL + 1))
        );
        assert_eq!(HybridTimestamp::MIN, at(0, 1));
    }

    #[test]
    fn tick_carries_and_saturates() {
        assert_eq!(at(7, u16::MAX).tick(), at(8, 0));
        assert_eq!(
            at(MAX_PHYSICAL, u16::MAX).tick(),
            at(MAX_PHYSICAL, u16::MAX)
        );
    }

    #[test]
    fn times_within_the_skew_are_not_ordered() {
        let (a, b) = (at(1000, 5), at(1500, 0));
        assert!(!a.before(b, SKEW));
        assert!(a.before(at(1501, 0), SKEW));
        assert!(!b.after(a, SKEW));
        assert!(at(1501, 0).after(a, SKEW));
        assert_eq!(a.passed_on_all_clocks(SKEW), at(1501, 0));
    }

    #[test]
    fn clock_never_goes_back() {
        let mut clock = HybridClock::new(SKEW);
        assert_eq!(clock.now(ClusterTime::from_millis(1000)), at(1000, 0));
        assert_eq!(clock.now(ClusterTime::from_millis(1000)), at(1000, 1));
        assert_eq!(clock.now(ClusterTime::from_millis(400)), at(1000, 2));
        assert_eq!(clock.now(ClusterTime::from_millis(1001)), at(1001, 0));
    }

    #[test]
    fn observe_rejects_more_than_the_skew() {
        let mut clock = HybridClock::new(SKEW);
        assert!(clock.observe(ClusterTime::from_millis(1000), at(1500, 3)));
        assert_eq!(clock.now(ClusterTime::from_millis(1000)), at(1500, 4));
        assert!(!clock.observe(ClusterTime::from_millis(1000), at(1501, 0)));
        assert_eq!(clock.now(ClusterTime::from_millis(1000)), at(1500, 5));
        clock.restore(at(9000, 0));
        assert_eq!(clock.now(ClusterTime::from_millis(1000)), at(9000, 1));
    }
}
