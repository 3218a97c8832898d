//! [`Timings`]: the times of the lease protocol, and the constraints between them. [`Waits`] are
//! the three of them on which safety depends, from which a driver calculates how long to wait until
//! other leases have expired.

use std::time::Duration;

use leasehold_format::model::time::{
    DEFAULT_MAX_SKEW, DurationExt, MAX_DRIFT_PPM, MAX_LEASE_INTERVAL, MILLISECOND,
    MIN_LEASE_INTERVAL, SHORT_LEASE, SignedDuration, as_millis, scaled,
};
use leasehold_text::duration::duration_text as text;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::settings;

/// The highest maximum skew that works with the longest lease interval and the default tick.
const MAX_SKEW: Duration = Duration::from_millis(29_500);

settings! {
    /// Timings of the lease protocol.
    ///
    /// # Examples
    ///
    /// ```
    /// # use leasehold_metadata::catalog::timings as leasehold;
    /// use std::time::Duration;
    ///
    /// use leasehold::Timings;
    ///
    /// // Leases of 2 s, for clocks that differ by at most 100 ms.
    /// let timings = Timings::default()
    ///     .with_lease_interval(Duration::from_secs(2), Duration::from_millis(100));
    /// timings.validate()?;
    /// assert_eq!(timings.renewal_interval(), Duration::from_secs(1));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Timings in "timings" {
        /// Lifetime of a lease, renewed at half this interval. To renew the leases every second,
        /// use 2s together with --max-skew 150ms.
        #[millis = "lease_interval_ms"]
        lease_interval: Duration = Duration::from_secs(5) => key("lease-interval", Millis, Cluster);
        /// Interval at which the driver checks all leases.
        #[millis = "tick_ms"]
        tick: Duration = Duration::from_millis(500) => key("tick", Millis, Cluster);
        /// Maximum time between granting a lease and accepting it.
        #[millis = "acceptance_limit_ms"]
        acceptance_limit: Duration = Duration::from_secs(120) => key("acceptance-limit", Millis, Cluster);
        /// Maximum clock skew. No two clocks of the cluster may differ by more.
        #[millis = "max_skew_ms"]
        max_skew: Duration = DEFAULT_MAX_SKEW => key("max-skew", Millis, Cluster);
        /// Interval of the active driver's heartbeats, if other drivers may use the store.
        #[millis = "heartbeat_ms"]
        heartbeat: Duration = Duration::from_millis(500) => key("heartbeat", Millis, Cluster);
        /// Time without a heartbeat after which a standby driver takes over.
        #[millis = "takeover_ms"]
        takeover: Duration = Duration::from_millis(1_500) => key("takeover", Millis, Cluster);
        /// Interval at which an idle store sends its safe time to watchers. They have received all
        /// changes up to that time.
        #[millis = "safe_time_ms"]
        safe_time: Duration = Duration::from_millis(250) => key("safe-time", Millis, StoredWorld);
    }
}

impl Timings {
    /// Shortens a built-in time-out in proportion if the lease interval is very short, and rounds
    /// it up to a millisecond.
    #[inline]
    pub fn scaled(&self, time: Duration) -> Duration {
        scaled(time, self.lease_interval).ceil_millis()
    }

    /// The driver prolongs leases that expire within this time: half the lease interval, rounded
    /// down to a millisecond.
    #[inline]
    pub fn due_within(&self) -> Duration {
        (self.lease_interval / 2).floor_millis()
    }

    /// Time between two renewals while no lease changes: half the lease interval, rounded up to a
    /// whole number of ticks.
    #[inline]
    pub fn renewal_interval(&self) -> Duration {
        let wait = self.lease_interval - self.due_within();
        wait.next_multiple_of(self.tick)
    }

    /// Longest time between two heartbeats of the active driver. Without other drivers, those in
    /// its renewals suffice.
    #[inline]
    pub fn heartbeat_interval(&self, has_other_drivers: bool) -> Duration {
        if has_other_drivers {
            self.heartbeat
        } else {
            self.heartbeat.max(self.renewal_interval() + self.tick)
        }
    }

    /// Sets the lease interval and the maximum clock skew. Shortens ticks, heartbeats and the
    /// takeover time if they are too long for that interval. The result is valid if the interval is
    /// at least [`min_lease_interval`](Self::min_lease_interval).
    #[must_use]
    pub fn with_lease_interval(self, lease_interval: Duration, max_skew: Duration) -> Self {
        let max_tick = (lease_interval / 10).floor_millis();
        let tick = self.tick.min(max_tick);
        let max_takeover = (lease_interval / 2)
            .floor_millis()
            .saturating_sub(tick.saturating_add(max_skew));
        Self {
            lease_interval,
            max_skew,
            tick,
            heartbeat: self.heartbeat.min(max_tick),
            takeover: self.takeover.min(max_takeover),
            safe_time: self.safe_time.min((lease_interval / 8).floor_millis()),
            ..self
        }
    }

    /// A lease interval that is long enough for a maximum clock skew.
    pub fn min_lease_interval(max_skew: Duration) -> Duration {
        // `short` is enough if the tick is a tenth of the interval. `long` is enough once the tick
        // has reached 500 ms, where it stops growing with the interval.
        let short = max_skew
            .saturating_mul(5)
            .saturating_add(Duration::from_millis(1_250));
        let long = max_skew
            .saturating_mul(4)
            .saturating_add(Duration::from_secs(2));
        // Below 2 s, the time that is reserved for the store's reply is not 500 ms but a quarter of
        // the interval, so a third formula applies.
        let scaled = (max_skew.saturating_mul(40) / 3).ceil_millis();
        if scaled < SHORT_LEASE {
            scaled
                .next_multiple_of(Duration::from_millis(20))
                .max(MIN_LEASE_INTERVAL)
        } else {
            short.min(long)
        }
    }

    /// **The margin of a renewal**: the time from when it is stored until the first holder may stop
    /// serving. Negative if it is too late.
    ///
    /// `until_expiration` is the time from storing to the old expiration. A holder's clock may be
    /// ahead by the maximum skew, and the holder may stop `early_stop` before that.
    #[doc(hidden)]
    pub fn margin(&self, until_expiration: SignedDuration, early_stop: Duration) -> SignedDuration {
        until_expiration - self.max_skew - early_stop
    }

    /// A node is unreachable if none of its reports has arrived for this long. Nodes send one at
    /// least every second.
    #[inline]
    pub fn unreachable_after(&self) -> Duration {
        self.lease_interval.max(self.scaled(Duration::from_secs(5)))
    }

    /// Time after which a driver that can't read or store the leases stops its heartbeats.
    #[inline]
    pub fn stuck_after(&self) -> Duration {
        2 * self.lease_interval
    }

    /// Checks the constraints. The error contains the violated formula.
    pub fn validate(&self) -> Result<(), TimingsError> {
        self.validate_with(true)
    }

    /// Checks the constraints. Without `is_restricted`, accepts timings with which a late tick or a
    /// takeover costs the leases.
    #[doc(hidden)]
    pub fn validate_with(&self, is_restricted: bool) -> Result<(), TimingsError> {
        if is_restricted {
            self.check_common_rules(MIN_LEASE_INTERVAL)?;
            self.check_restricted_rules()
        } else {
            self.check_common_rules(SHORT_LEASE)?;
            self.check_unrestricted_rules()
        }
    }

    /// The rules of all models. `shortest` is the lower limit of the lease interval.
    fn check_common_rules(&self, shortest: Duration) -> Result<(), TimingsError> {
        let Self {
            lease_interval: interval,
            tick,
            acceptance_limit,
            max_skew: skew,
            heartbeat,
            takeover,
            safe_time,
        } = *self;
        // Timestamps and the store would round a fraction down, which is not safe for the skew.
        for (name, value) in [
            ("lease-interval", interval),
            ("tick", tick),
            ("acceptance-limit", acceptance_limit),
            ("max-skew", skew),
            ("heartbeat", heartbeat),
            ("takeover", takeover),
            ("safe-time", safe_time),
        ] {
            if value != value.floor_millis() {
                return Err(TimingsError(format!(
                    "{name} = {} must be a whole number of milliseconds",
                    text(value)
                )));
            }
        }
        let given = format!("lease-interval = {}", text(interval));
        check(
            interval >= shortest,
            format!(
                "{given} is below the lower limit: set it to at least {}",
                text(shortest)
            ),
        )?;
        check(
            interval <= MAX_LEASE_INTERVAL,
            format!(
                "{given} is above the upper limit: set it to at most {}",
                text(MAX_LEASE_INTERVAL)
            ),
        )?;
        for (name, value) in [
            ("tick", tick),
            ("heartbeat", heartbeat),
            ("safe-time", safe_time),
            ("max-skew", skew),
        ] {
            check(value >= MILLISECOND, format!("{name} must be at least 1ms"))?;
        }
        check(
            (Duration::from_secs(5)..=Duration::from_secs(3_600)).contains(&acceptance_limit),
            format!(
                "acceptance-limit = {} must be at least 5s and at most 1h",
                text(acceptance_limit)
            ),
        )?;
        let half = (interval / 2).floor_millis();
        // A node accepts a lease when the previous one has expired on every clock, and its own
        // clock may be slow.
        check(
            acceptance_limit > skew.saturating_mul(2) || skew >= half,
            format!(
                "acceptance-limit = {} must be above 2 x max-skew = {}: otherwise no node may accept a lease in time",
                text(acceptance_limit),
                text(skew.saturating_mul(2))
            ),
        )
    }

    /// The rules with which neither a late tick nor a takeover costs the leases.
    fn check_restricted_rules(&self) -> Result<(), TimingsError> {
        let given = format!("lease-interval = {}", text(self.lease_interval));
        // A lease is published after two writes, and a store that renews in time can take almost
        // half an interval for each.
        check(
            self.acceptance_limit >= self.lease_interval,
            format!(
                "acceptance-limit = {} must be at least {given}: otherwise a slow store lets all offers expire",
                text(self.acceptance_limit)
            ),
        )?;
        // If the lease interval is too short for the skew, the error says just that. The other
        // timings are derived from these two, so the violated formula would name values that the
        // user has not set.
        let given_skew = format!("max-skew = {}", text(self.max_skew));
        let result = self.check_margins().and_then(|()| self.check_takeover());
        result.map_err(|formula| match Self::min_lease_interval(self.max_skew) {
            min if min <= self.lease_interval => formula,
            min if min > MAX_LEASE_INTERVAL => TimingsError(format!(
                "{given_skew} must be at most {}, even with the longest lease-interval",
                text(MAX_SKEW)
            )),
            min => TimingsError(format!(
                "{given} must be at least {} with {given_skew}",
                text(min)
            )),
        })
    }

    /// Checks that a renewal and a takeover each fit into half of the lease interval.
    fn check_margins(&self) -> Result<(), TimingsError> {
        let allowance = self.scaled(Duration::from_millis(500));
        let min = self
            .tick
            .saturating_add(self.max_skew.saturating_mul(2))
            .saturating_add(allowance)
            .saturating_mul(2);
        check(
            self.lease_interval >= min,
            format!(
                "lease-interval = {} must be at least 2 x (tick + 2 x max-skew + {}) = {}",
                text(self.lease_interval),
                text(allowance),
                text(min)
            ),
        )?;
        let half = self.due_within();
        let sum = self
            .takeover
            .saturating_add(self.tick)
            .saturating_add(self.max_skew);
        check(
            sum <= half,
            format!(
                "takeover + tick + max-skew = {} must be at most lease-interval / 2 = {}",
                text(sum),
                text(half)
            ),
        )
    }

    /// The weaker rules of a model that does not restrict its timings.
    fn check_unrestricted_rules(&self) -> Result<(), TimingsError> {
        let half = self.due_within();
        check(
            self.tick.max(self.max_skew) < half,
            format!(
                "tick and max-skew must be below {}, half of lease-interval = {}",
                text(half),
                text(self.lease_interval)
            ),
        )?;
        check(
            self.takeover <= MAX_LEASE_INTERVAL,
            format!("takeover must be at most {}", text(MAX_LEASE_INTERVAL)),
        )?;
        self.check_takeover()
    }

    fn check_takeover(&self) -> Result<(), TimingsError> {
        // Heartbeats are sent at ticks, so one can be late by a tick.
        let min = self.tick.saturating_add(self.heartbeat);
        check(
            self.takeover >= min,
            format!(
                "takeover = {} must be at least tick + heartbeat = {}",
                text(self.takeover),
                text(min)
            ),
        )
    }
}

fn check(is_valid: bool, error: String) -> Result<(), TimingsError> {
    if is_valid {
        Ok(())
    } else {
        Err(TimingsError(error))
    }
}

/// The three timings on which safety depends: they say how long a driver must wait before it may
/// replace leases or another driver. The active driver stores them in `lease/waits`, because
/// another driver can have shorter ones in its settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Waits {
    /// The longest lease interval that a valid lease may have been given with.
    pub lease_interval: Duration,
    /// The largest maximum skew that a valid lease may have been given with.
    pub max_skew: Duration,
    /// The active driver relies on not being replaced within this time after a heartbeat.
    pub takeover: Duration,
}

impl Waits {
    /// The waits that these timings need.
    #[inline]
    pub const fn of(timings: Timings) -> Self {
        Self {
            lease_interval: timings.lease_interval,
            max_skew: timings.max_skew,
            takeover: timings.takeover,
        }
    }

    /// The larger value of each field; `self` if `other` is `None`.
    #[must_use]
    #[inline]
    pub fn max(self, other: Option<Self>) -> Self {
        let Some(other) = other else {
            return self;
        };
        Self {
            lease_interval: self.lease_interval.max(other.lease_interval),
            max_skew: self.max_skew.max(other.max_skew),
            takeover: self.takeover.max(other.takeover),
        }
    }

    /// How long a driver must wait until all leases that were stored before the wait have expired
    /// on every clock.
    ///
    /// The skew counts twice: the clock that set the expiration may be ahead, and the holder's
    /// clock may be behind.
    #[inline]
    pub fn expiry(self) -> Duration {
        let time = self.lease_interval + 2 * self.max_skew;
        time + measuring_error(time)
    }
}

/// By how much a driver can be wrong when it measures this time. Its monotonic clock drifts, and is
/// rounded down to a millisecond when it is read.
#[inline]
pub fn measuring_error(time: Duration) -> Duration {
    let drift_ms = time
        .millis()
        .saturating_mul(MAX_DRIFT_PPM)
        .div_ceil(1_000_000);
    Duration::from_millis(drift_ms) + MILLISECOND
}

/// The lease interval and the maximum skew from before one of them was lowered.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReplacedTimings {
    /// The longest lease interval that a valid lease may have.
    #[serde(rename = "lease_interval_ms", with = "as_millis")]
    pub lease_interval: Duration,
    /// The largest skew that a valid lease may have been given for.
    #[serde(rename = "max_skew_ms", with = "as_millis")]
    pub max_skew: Duration,
    /// The last version of the cluster record before the change. It distinguishes two changes that
    /// have replaced the same values.
    pub version: u64,
}

impl ReplacedTimings {
    /// The [`Waits`] that cover the leases which were given with these timings. The takeover time
    /// is 0, because no lease depends on it.
    pub const fn waits(self) -> Waits {
        Waits {
            lease_interval: self.lease_interval,
            max_skew: self.max_skew,
            takeover: Duration::ZERO,
        }
    }
}

/// The time after which the leases of an earlier generation have expired on every clock. `lease` is
/// their longest lease interval. Their maximum skew is not known, but was below a quarter of that.
///
/// The quarter can be rounded down, because that skew was a whole number of milliseconds. The extra
/// millisecond makes up for clock readings that are rounded down.
pub fn earlier_generation_wait(lease: Duration, max_skew: Duration) -> Duration {
    lease + (lease / 4).floor_millis() + 2 * max_skew + MILLISECOND
}

/// Records the progress of the wait for an earlier generation as a shorter lease interval. The wait
/// began with the interval `lease`, and has lasted for `waited`. [`earlier_generation_wait`] of the
/// result is the rest of that wait, or slightly more.
///
/// The wait contains five quarters of the interval, so only four fifths of `waited` are subtracted.
/// The fifth is rounded down to a millisecond, so that the result can be stored exactly and the
/// rest of the wait is never too short.
pub fn earlier_lease_left(lease: Duration, waited: Duration) -> Duration {
    lease.saturating_sub((waited / 5).floor_millis() * 4)
}

/// A violated constraint between timings.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct TimingsError(String);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fraction_of_a_millisecond_is_refused() {
        let timings = Timings {
            max_skew: Duration::from_micros(1_500),
            ..Timings::default()
        };
        assert_eq!(
            timings.validate().unwrap_err().to_string(),
            "max-skew = 1500us must be a whole number of milliseconds"
        );
    }

    #[test]
    fn defaults_have_the_maximum_takeover_time() {
        let timings = Timings::default();
        assert_eq!(timings.validate(), Ok(()));
        let later = Timings {
            takeover: Duration::from_millis(1_501),
            ..timings
        };
        assert!(later.validate().is_err());
    }

    #[test]
    fn other_timings_follow_the_lease_interval() {
        let default = Timings::default();
        assert_eq!(
            default.with_lease_interval(Duration::from_secs(5), Duration::from_millis(500)),
            default
        );
        assert_eq!(default.renewal_interval(), Duration::from_millis(2_500));
        for skew in [1, 50, 150, 151, 500, 749, 750, 751, 5_000, 20_000].map(Duration::from_millis)
        {
            let min = Timings::min_lease_interval(skew);
            for interval in [
                min,
                min + MILLISECOND,
                min + Duration::from_millis(999),
                Duration::from_secs(120),
            ] {
                let timings = default.with_lease_interval(interval, skew);
                assert_eq!(timings.validate(), Ok(()), "{timings:?}");
            }
        }
        assert_eq!(Timings::min_lease_interval(MAX_SKEW), MAX_LEASE_INTERVAL);
        let short = default.with_lease_interval(Duration::from_secs(3), Duration::from_millis(100));
        let times = [short.tick, short.heartbeat, short.takeover];
        assert_eq!(times, [300, 300, 1_100].map(Duration::from_millis));
    }

    #[test]
    fn acceptance_limit_is_at_least_the_lease_interval() {
        let with = |acceptance_limit| Timings {
            acceptance_limit,
            ..Timings::default()
                .with_lease_interval(Duration::from_secs(20), Duration::from_millis(500))
        };
        assert_eq!(with(Duration::from_secs(20)).validate(), Ok(()));
        assert!(with(Duration::from_millis(19_999)).validate().is_err());
        assert_eq!(with(Duration::from_secs(5)).validate_with(false), Ok(()));
    }

    #[test]
    fn error_contains_the_formula() {
        let timings = Timings {
            lease_interval: Duration::from_millis(3_999),
            ..Timings::default()
        };
        let message = timings.validate().unwrap_err().to_string();
        assert!(
            message.contains("2 x (tick + 2 x max-skew + 500ms) = 4s"),
            "{message}"
        );
    }
}
