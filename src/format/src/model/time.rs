//! The times of the three clocks of a process, and the limits of time that nodes, drivers and
//! stores share.
//!
//! | type | clock | purpose |
//! |---|---|---|
//! | [`LocalTime`] | the monotonic clock of one process | time-outs and waits |
//! | [`WallTime`] | the wall clock of one machine, which can be wrong and can be set | the source of a driver's cluster time |
//! | [`ClusterTime`] | the clock on which leases start and expire | all times that are stored |
//!
//! A length of time is a [`Duration`], or a [`SignedDuration`] if it can be negative.
//!
//! ```
//! # use std::time::Duration;
//! # use leasehold_format::model::time::{ClusterTime, LocalTime};
//! let expiration = ClusterTime::from_millis(1_000) + Duration::from_secs(5);
//! assert!(ClusterTime::from_micros(5_999_999) < expiration);
//! ```
//!
//! The times of two clocks can't be compared:
//!
//! ```compile_fail,E0308
//! # use std::time::Duration;
//! # use leasehold_format::model::time::{ClusterTime, LocalTime};
//! # let expiration = ClusterTime::from_millis(1_000) + Duration::from_secs(5);
//! assert!(LocalTime::from_micros(5_999_999) < expiration);
//! ```
//!
//! A number without a unit can't be added to a time:
//!
//! ```compile_fail,E0277
//! # use leasehold_format::model::time::ClusterTime;
//! let expiration = ClusterTime::from_millis(1_000) + 5_000;
//! ```

use std::ops::{Add, AddAssign, Neg, Sub, SubAssign};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const MICROS_PER_MILLI: u64 = 1_000;
const MICROS_PER_SECOND: u64 = 1_000_000;

/// One millisecond, which is the resolution of timestamps and of the protocol's settings.
pub const MILLISECOND: Duration = Duration::from_millis(1);

/// One microsecond, which is the resolution of the clocks.
pub const MICROSECOND: Duration = Duration::from_micros(1);

/// Maximum drift of a monotonic clock against a driver's cluster time, parts per million.
pub const MAX_DRIFT_PPM: u64 = 500;

/// The shortest lease interval.
pub const MIN_LEASE_INTERVAL: Duration = Duration::from_millis(500);

/// Leases below this interval are **short**: the fixed times of the protocol shrink with them.
pub const SHORT_LEASE: Duration = Duration::from_secs(2);

/// The longest lease interval.
pub const MAX_LEASE_INTERVAL: Duration = Duration::from_secs(120);

/// The maximum clock skew of a cluster that does not set one.
pub const DEFAULT_MAX_SKEW: Duration = Duration::from_millis(500);

/// Scales a fixed time of the protocol to the lease interval. The time is unchanged for leases of
/// at least [`SHORT_LEASE`], and shorter in proportion below. The result is rounded up to a
/// microsecond.
#[inline]
pub fn scaled(time: Duration, lease_interval: Duration) -> Duration {
    if lease_interval >= SHORT_LEASE {
        return time;
    }
    let interval = lease_interval.max(MIN_LEASE_INTERVAL);
    let product = time.micros().saturating_mul(interval.millis());
    Duration::from_micros(product.div_ceil(SHORT_LEASE.millis()))
}

/// Defines the type for the times of one clock.
macro_rules! time_of_clock {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        ///
        /// It has a resolution of one microsecond. Its arithmetic saturates, so a time from another
        /// process can't cause a panic. As with `Instant`, subtracting a later time gives a
        /// duration of zero.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
        pub struct $name(u64);

        impl $name {
            /// The origin of the clock, which is the earliest time.
            pub const ZERO: Self = Self(0);

            /// The latest time.
            pub const MAX: Self = Self(u64::MAX);

            /// The time that is this many microseconds after the origin.
            #[inline]
            pub const fn from_micros(micros: u64) -> Self {
                Self(micros)
            }

            /// The time that is this many milliseconds after the origin.
            #[inline]
            pub const fn from_millis(millis: u64) -> Self {
                Self(millis.saturating_mul(MICROS_PER_MILLI))
            }

            /// Microseconds since the origin.
            #[inline]
            pub const fn micros(self) -> u64 {
                self.0
            }

            /// Whole milliseconds since the origin.
            #[inline]
            pub const fn millis(self) -> u64 {
                self.0 / MICROS_PER_MILLI
            }

            /// Rounds down to a whole millisecond.
            #[must_use]
            #[inline]
            pub const fn floor_millis(self) -> Self {
                Self(self.0 - self.0 % MICROS_PER_MILLI)
            }

            /// Rounds up to a whole millisecond.
            #[must_use]
            #[inline]
            pub const fn ceil_millis(self) -> Self {
                Self::from_millis(self.0.div_ceil(MICROS_PER_MILLI))
            }

            /// Rounds down to a multiple of `step` since the origin. The step must be at least a
            /// microsecond.
            #[must_use]
            #[inline]
            pub fn floor_to(self, step: Duration) -> Self {
                Self(self.0 - self.0 % step.micros())
            }

            /// The time since `earlier`, or `None` if that is later.
            #[inline]
            pub fn checked_duration_since(self, earlier: Self) -> Option<Duration> {
                self.0.checked_sub(earlier.0).map(Duration::from_micros)
            }

            /// The time since `other`, which is negative if that is later.
            #[inline]
            pub fn signed_duration_since(self, other: Self) -> SignedDuration {
                SignedDuration::between(other.0, self.0)
            }

            /// The time from the earlier of two times to the later one.
            #[inline]
            pub const fn abs_diff(self, other: Self) -> Duration {
                Duration::from_micros(self.0.abs_diff(other.0))
            }
        }

        impl Add<Duration> for $name {
            type Output = Self;

            #[inline]
            fn add(self, duration: Duration) -> Self {
                Self(self.0.saturating_add(duration.micros()))
            }
        }

        impl Add<SignedDuration> for $name {
            type Output = Self;

            #[inline]
            fn add(self, duration: SignedDuration) -> Self {
                Self(self.0.saturating_add_signed(duration.0))
            }
        }

        impl AddAssign<Duration> for $name {
            #[inline]
            fn add_assign(&mut self, duration: Duration) {
                *self = *self + duration;
            }
        }

        impl Sub<Duration> for $name {
            type Output = Self;

            #[inline]
            fn sub(self, duration: Duration) -> Self {
                Self(self.0.saturating_sub(duration.micros()))
            }
        }

        impl SubAssign<Duration> for $name {
            #[inline]
            fn sub_assign(&mut self, duration: Duration) {
                *self = *self - duration;
            }
        }

        impl Sub for $name {
            type Output = Duration;

            #[inline]
            fn sub(self, earlier: Self) -> Duration {
                Duration::from_micros(self.0.saturating_sub(earlier.0))
            }
        }
    };
}

time_of_clock! {
    /// A time on the monotonic clock of one process. That clock never goes back, and its origin has
    /// no meaning.
    LocalTime
}

time_of_clock! {
    /// A time on the wall clock of one machine, whose origin is the Unix epoch. That clock can be
    /// wrong, and can be set forwards and backwards.
    WallTime
}

time_of_clock! {
    /// A time on the clock on which leases start and expire. Its origin is the Unix epoch.
    ///
    /// A driver derives cluster time from its wall clock, and a node estimates it from a driver's
    /// heartbeats. The readings of two correct processes differ by at most the maximum skew.
    ClusterTime
}

impl WallTime {
    /// Cluster time for a process that trusts its wall clock.
    #[inline]
    pub const fn to_cluster_time(self) -> ClusterTime {
        ClusterTime(self.0)
    }

    /// This time minus the local time at the same moment. The offset changes when the wall clock is
    /// set.
    #[inline]
    pub fn offset_from(self, local: LocalTime) -> SignedDuration {
        SignedDuration::between(local.0, self.0)
    }

    /// The wall clock at a local time, given the [offset](Self::offset_from) between the two
    /// clocks.
    #[inline]
    pub const fn from_offset(local: LocalTime, offset: SignedDuration) -> Self {
        Self(local.0.saturating_add_signed(offset.0))
    }
}

impl ClusterTime {
    /// This time minus the local time at the same moment.
    #[inline]
    pub fn offset_from(self, local: LocalTime) -> SignedDuration {
        SignedDuration::between(local.0, self.0)
    }

    /// Cluster time at a local time, given the [offset](Self::offset_from) between the two clocks.
    #[inline]
    pub const fn from_offset(local: LocalTime, offset: SignedDuration) -> Self {
        Self(local.0.saturating_add_signed(offset.0))
    }
}

/// A length of time that can be negative, such as the offset between two clocks. It has a
/// resolution of one microsecond, and its arithmetic saturates.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SignedDuration(i64);

impl SignedDuration {
    /// No time.
    pub const ZERO: Self = Self(0);

    /// This many microseconds.
    #[inline]
    pub const fn from_micros(micros: i64) -> Self {
        Self(micros)
    }

    /// This many milliseconds.
    #[inline]
    pub const fn from_millis(millis: i64) -> Self {
        Self(millis.saturating_mul(MICROS_PER_MILLI.cast_signed()))
    }

    #[inline]
    fn between(from_micros: u64, to_micros: u64) -> Self {
        match (i64::try_from(from_micros), i64::try_from(to_micros)) {
            (Ok(from), Ok(to)) => Self(to - from),
            _ => {
                let exact = i128::from(to_micros) - i128::from(from_micros);
                Self(exact.clamp(i64::MIN.into(), i64::MAX.into()) as i64)
            }
        }
    }

    /// The number of microseconds.
    #[inline]
    pub const fn micros(self) -> i64 {
        self.0
    }

    /// The number of milliseconds, rounded towards zero.
    #[inline]
    pub const fn millis(self) -> i64 {
        self.0 / MICROS_PER_MILLI.cast_signed()
    }

    /// Rounds towards zero, to a whole millisecond.
    #[must_use]
    #[inline]
    pub const fn trunc_millis(self) -> Self {
        Self::from_millis(self.millis())
    }

    /// Whether it is below zero.
    #[inline]
    pub const fn is_negative(self) -> bool {
        self.0 < 0
    }

    /// Whether it is above zero.
    #[inline]
    pub const fn is_positive(self) -> bool {
        self.0 > 0
    }

    /// The length without its sign.
    #[inline]
    pub const fn unsigned_abs(self) -> Duration {
        Duration::from_micros(self.0.unsigned_abs())
    }

    /// The length if it is positive, and otherwise zero.
    #[inline]
    pub fn positive_part(self) -> Duration {
        self.max(Self::ZERO).unsigned_abs()
    }
}

impl From<Duration> for SignedDuration {
    #[inline]
    fn from(duration: Duration) -> Self {
        Self::between(0, duration.micros())
    }
}

impl<T: Into<Self>> Add<T> for SignedDuration {
    type Output = Self;

    #[inline]
    fn add(self, other: T) -> Self {
        Self(self.0.saturating_add(other.into().0))
    }
}

impl<T: Into<Self>> Sub<T> for SignedDuration {
    type Output = Self;

    #[inline]
    fn sub(self, other: T) -> Self {
        Self(self.0.saturating_sub(other.into().0))
    }
}

impl Neg for SignedDuration {
    type Output = Self;

    #[inline]
    fn neg(self) -> Self {
        Self(self.0.saturating_neg())
    }
}

/// Gives a [`Duration`] the conversions and roundings that times have.
pub trait DurationExt {
    /// The number of whole microseconds, or `u64::MAX` for more than about 584,000 years.
    fn micros(self) -> u64;

    /// The number of whole milliseconds, at most `u64::MAX`.
    fn millis(self) -> u64;

    /// Rounds down to a whole microsecond.
    #[must_use]
    fn floor_micros(self) -> Self;

    /// Rounds down to a whole millisecond.
    #[must_use]
    fn floor_millis(self) -> Self;

    /// Rounds up to a whole millisecond.
    #[must_use]
    fn ceil_millis(self) -> Self;

    /// Rounds up to a multiple of `step`, which must be at least a microsecond.
    #[must_use]
    fn next_multiple_of(self, step: Self) -> Self;

    /// Multiplies by a count that need not fit into a `u32`. The result has whole microseconds, and
    /// saturates.
    #[must_use]
    fn times(self, count: u64) -> Self;
}

impl DurationExt for Duration {
    #[inline]
    fn micros(self) -> u64 {
        // Each addition to a time calls this, so it avoids the 128-bit arithmetic of `as_micros`.
        if self.as_secs() >= u64::MAX / MICROS_PER_SECOND {
            return u64::MAX;
        }
        self.as_secs() * MICROS_PER_SECOND + u64::from(self.subsec_micros())
    }

    #[inline]
    fn millis(self) -> u64 {
        u64::try_from(self.as_millis()).unwrap_or(u64::MAX)
    }

    #[inline]
    fn floor_micros(self) -> Self {
        Self::new(self.as_secs(), self.subsec_micros() * 1_000)
    }

    #[inline]
    fn floor_millis(self) -> Self {
        Self::new(self.as_secs(), self.subsec_millis() * 1_000_000)
    }

    #[inline]
    fn ceil_millis(self) -> Self {
        let floor = self.floor_millis();
        if floor == self {
            self
        } else {
            floor.saturating_add(MILLISECOND)
        }
    }

    #[inline]
    fn next_multiple_of(self, step: Self) -> Self {
        step.times(self.micros().div_ceil(step.micros()))
    }

    #[inline]
    fn times(self, count: u64) -> Self {
        Self::from_micros(self.micros().saturating_mul(count))
    }
}

/// Defines a module for `#[serde(with = "…")]`. Times don't implement `Serialize`, so that each
/// field has to name its unit.
macro_rules! serde_unit {
    ($(#[$doc:meta])* $module:ident, $to:ident, $from:ident) => {
        $(#[$doc])*
        pub mod $module {
            use super::*;

            /// A time or a duration, which may be optional.
            pub trait Field: Copy {
                /// The serialized type.
                type Number: Serialize + DeserializeOwned;

                /// Converts to the serialized type, and drops any fraction.
                fn to_number(self) -> Self::Number;

                /// Converts from the serialized type.
                fn from_number(number: Self::Number) -> Self;
            }

            serde_unit!(impl Duration as u64, $to, $from);
            serde_unit!(impl ClusterTime as u64, $to, $from);
            serde_unit!(impl SignedDuration as i64, $to, $from);

            impl<T: Field> Field for Option<T> {
                type Number = Option<T::Number>;

                fn to_number(self) -> Self::Number {
                    self.map(T::to_number)
                }

                fn from_number(number: Self::Number) -> Self {
                    number.map(T::from_number)
                }
            }

            /// Writes a field as a number.
            pub fn serialize<T: Field, S: Serializer>(field: &T, to: S) -> Result<S::Ok, S::Error> {
                field.to_number().serialize(to)
            }

            /// Reads a field from a number.
            pub fn deserialize<'de, T: Field, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
                T::Number::deserialize(from).map(T::from_number)
            }
        }
    };
    (impl $type:ty as $number:ty, $to:ident, $from:ident) => {
        impl Field for $type {
            type Number = $number;

            fn to_number(self) -> $number {
                self.$to()
            }

            fn from_number(number: $number) -> Self {
                Self::$from(number)
            }
        }
    };
}

serde_unit! {
    /// Serializes a field as whole milliseconds: `#[serde(rename = "wait_ms", with =
    /// "as_millis")]`.
    as_millis, millis, from_millis
}

serde_unit! {
    /// Serializes a field as whole microseconds: `#[serde(rename = "wait_us", with =
    /// "as_micros")]`.
    as_micros, micros, from_micros
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arithmetic_saturates() {
        let early = LocalTime::from_millis(1);
        let late = LocalTime::from_millis(3);
        assert_eq!(late - early, 2 * MILLISECOND);
        assert_eq!(early - late, Duration::ZERO);
        assert_eq!(early.checked_duration_since(late), None);
        assert_eq!(
            early.signed_duration_since(late),
            SignedDuration::from_millis(-2)
        );
        assert_eq!(early + Duration::MAX, LocalTime::MAX);
        assert_eq!(early - Duration::MAX, LocalTime::ZERO);
        assert_eq!(
            LocalTime::from_millis(u64::MAX).ceil_millis(),
            LocalTime::MAX
        );
        assert_eq!(ClusterTime::MAX.offset_from(early).micros(), i64::MAX);
        let lowest = SignedDuration::from_millis(i64::MIN);
        assert_eq!(lowest - Duration::MAX, lowest);
        assert_eq!((-lowest).micros(), i64::MAX);
        assert_eq!(early + lowest, LocalTime::ZERO);
    }

    #[test]
    fn rounding_keeps_whole_milliseconds() {
        for (micros, floor, ceil) in [(0, 0, 0), (1, 0, 1), (999_999, 999, 1_000), (2_000, 2, 2)] {
            let time = ClusterTime::from_micros(micros);
            assert_eq!(time.floor_millis(), ClusterTime::from_millis(floor));
            assert_eq!(time.floor_to(MILLISECOND), time.floor_millis());
            assert_eq!(time.ceil_millis(), ClusterTime::from_millis(ceil));
            let duration = Duration::from_micros(micros);
            assert_eq!(duration.floor_millis(), Duration::from_millis(floor));
            assert_eq!(duration.ceil_millis(), Duration::from_millis(ceil));
            assert_eq!(
                duration.next_multiple_of(MILLISECOND),
                duration.ceil_millis()
            );
            let negative = -SignedDuration::from(duration);
            assert_eq!(
                negative.trunc_millis().unsigned_abs(),
                duration.floor_millis()
            );
        }
    }

    #[test]
    fn fixed_times_shrink_only_with_short_leases() {
        let time = Duration::from_millis(250);
        assert_eq!(scaled(time, MAX_LEASE_INTERVAL), time);
        assert_eq!(scaled(time, SHORT_LEASE / 2), time / 2);
        assert_eq!(scaled(time, Duration::ZERO), time / 4);
        assert_eq!(scaled(MICROSECOND, MIN_LEASE_INTERVAL), MICROSECOND);
    }

    #[test]
    fn fields_are_serialized_in_their_unit() {
        #[derive(PartialEq, Debug, Serialize, Deserialize)]
        struct Fields(
            #[serde(with = "as_millis")] ClusterTime,
            #[serde(with = "as_millis")] Option<Duration>,
            #[serde(with = "as_micros")] Option<SignedDuration>,
        );

        let fields = Fields(
            ClusterTime::from_millis(7),
            None,
            Some(SignedDuration::from_millis(-2)),
        );
        let json = serde_json::to_string(&fields).unwrap();
        assert_eq!(json, "[7,null,-2000]");
        assert_eq!(serde_json::from_str::<Fields>(&json).unwrap(), fields);
    }
}
