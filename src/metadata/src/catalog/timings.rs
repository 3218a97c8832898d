//! Timings of the lease protocol and the constraints between them.

use leasehold_format::model::time::{
    DEFAULT_MAX_SKEW_MS, MAX_LEASE_INTERVAL_MS, MIN_LEASE_INTERVAL_MS, SHORT_LEASE_MS, scaled,
};
use thiserror::Error;

use crate::catalog::duration::millis_text as text;
use crate::settings;

/// The highest maximum skew that works with the longest lease interval and the default tick, milliseconds.
const MAX_SKEW_MS: u64 = (MAX_LEASE_INTERVAL_MS - 2_000) / 4;

settings! {
    /// Timings of the lease protocol, in milliseconds.
    ///
    /// # Examples
    ///
    /// ```
    /// # use leasehold_metadata::catalog::timings as leasehold;
    /// use leasehold::Timings;
    ///
    /// // Leases of 2 s, for clocks that differ by at most 100 ms.
    /// let timings = Timings::default().with_lease_interval(2_000, 100);
    /// timings.validate()?;
    /// assert_eq!(timings.renewal_interval_ms(), 1_000);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Timings in "timings" {
        /// Lifetime of a lease, renewed at half this interval. To renew the leases every second, use 2s together with
        /// --max-skew 150ms.
        lease_interval_ms: u64 = 5_000 => key("lease-interval", Millis, Cluster);
        /// Interval at which the driver checks all leases.
        tick_ms: u64 = 500 => key("tick", Millis, Cluster);
        /// Maximum time between granting a lease and accepting it.
        acceptance_limit_ms: u64 = 120_000 => key("acceptance-limit", Millis, Cluster);
        /// Maximum clock skew. No two clocks of the cluster may differ by more.
        max_skew_ms: u64 = DEFAULT_MAX_SKEW_MS => key("max-skew", Millis, Cluster);
        /// Interval of the active driver's heartbeats, if other drivers may use the store.
        heartbeat_ms: u64 = 500 => key("heartbeat", Millis, Cluster);
        /// Time without a heartbeat after which a standby driver takes over.
        takeover_ms: u64 = 1_500 => key("takeover", Millis, Cluster);
        /// Interval at which an idle store sends its safe time to watchers. They have received all
        /// changes up to that time.
        safe_time_ms: u64 = 250 => key("safe-time", Millis, StoredWorld);
    }
}

impl Timings {
    /// A fixed time, scaled to the lease interval.
    #[inline]
    pub fn scaled(&self, time: u64) -> u64 {
        scaled(time, self.lease_interval_ms)
    }

    /// The driver prolongs leases that expire within this time: half the lease interval.
    #[inline]
    pub const fn due_within_ms(&self) -> u64 {
        self.lease_interval_ms / 2
    }

    /// Time between two renewals of steady leases: until the first tick at which they are due.
    pub const fn renewal_interval_ms(&self) -> u64 {
        let wait = self.lease_interval_ms - self.due_within_ms();
        wait.next_multiple_of(self.tick_ms)
    }

    /// Longest time between two heartbeats of the active driver. Without other drivers, those in its renewals suffice.
    #[inline]
    pub fn heartbeat_interval_ms(&self, has_other_drivers: bool) -> u64 {
        if has_other_drivers {
            self.heartbeat_ms
        } else {
            self.heartbeat_ms
                .max(self.renewal_interval_ms() + self.tick_ms)
        }
    }

    /// Sets the lease interval and the maximum clock skew. Shortens ticks, heartbeats and the takeover
    /// time if they are too long for that interval. The result is valid if the interval is at least
    /// [`min_lease_interval_ms`](Self::min_lease_interval_ms).
    #[must_use]
    pub fn with_lease_interval(self, lease_interval_ms: u64, max_skew_ms: u64) -> Self {
        let max_tick_ms = lease_interval_ms / 10;
        let tick_ms = self.tick_ms.min(max_tick_ms);
        let max_takeover_ms =
            (lease_interval_ms / 2).saturating_sub(tick_ms.saturating_add(max_skew_ms));
        Self {
            lease_interval_ms,
            max_skew_ms,
            tick_ms,
            heartbeat_ms: self.heartbeat_ms.min(max_tick_ms),
            takeover_ms: self.takeover_ms.min(max_takeover_ms),
            safe_time_ms: self.safe_time_ms.min(lease_interval_ms / 8),
            ..self
        }
    }

    /// A lease interval that is long enough for a maximum clock skew.
    pub fn min_lease_interval_ms(max_skew_ms: u64) -> u64 {
        // The second one is for ticks of 500 ms, which a longer interval does not make longer.
        let short = max_skew_ms.saturating_mul(5).saturating_add(1_250);
        let long = max_skew_ms.saturating_mul(4).saturating_add(2_000);
        // Below 2 s the allowance for the store is a quarter of the interval.
        let scaled = max_skew_ms.saturating_mul(40).div_ceil(3);
        if scaled < SHORT_LEASE_MS {
            scaled.next_multiple_of(20).max(MIN_LEASE_INTERVAL_MS)
        } else {
            short.min(long)
        }
    }

    /// **The margin of a renewal**: the time from when it is stored until the first holder may stop serving,
    /// microseconds. Negative if it is too late.
    ///
    /// `until_expiration_us` is the time from storing to the old expiration. A holder's clock may be ahead by the maximum
    /// skew, and the holder may stop `early_stop_ms` before that.
    #[doc(hidden)]
    pub fn margin_us(&self, until_expiration_us: i64, early_stop_ms: u64) -> i64 {
        let early_ms = self.max_skew_ms.saturating_add(early_stop_ms);
        until_expiration_us.saturating_sub_unsigned(early_ms.saturating_mul(1_000))
    }

    /// A node is unreachable if none of its reports has arrived for this long. Nodes send one at least every second.
    #[inline]
    pub fn unreachable_after_ms(&self) -> u64 {
        self.lease_interval_ms.max(self.scaled(5_000))
    }

    /// Time after which a driver that can't read or store the leases stops its heartbeats, milliseconds.
    pub const fn stuck_after_ms(&self) -> u64 {
        2 * self.lease_interval_ms
    }

    /// Checks the constraints. The error contains the violated formula.
    pub fn validate(&self) -> Result<(), TimingsError> {
        self.validate_with(true)
    }

    /// Checks the constraints. Without `is_restricted`, accepts timings with which a late tick or a takeover costs the
    /// leases.
    #[doc(hidden)]
    pub fn validate_with(&self, is_restricted: bool) -> Result<(), TimingsError> {
        let Self {
            lease_interval_ms: interval,
            tick_ms: tick,
            acceptance_limit_ms: acceptance_limit,
            max_skew_ms: skew,
            heartbeat_ms: heartbeat,
            takeover_ms: takeover,
            safe_time_ms: safe_time,
        } = *self;
        let check = |is_valid: bool, error: String| {
            if is_valid {
                Ok(())
            } else {
                Err(TimingsError(error))
            }
        };
        let (shortest, longest) = if is_restricted {
            (MIN_LEASE_INTERVAL_MS, MAX_LEASE_INTERVAL_MS)
        } else {
            (SHORT_LEASE_MS, MAX_LEASE_INTERVAL_MS)
        };
        let given = format!("lease-interval = {}", text(interval));
        check(
            interval >= shortest,
            format!(
                "{given} is below the lower limit: set it to at least {}",
                text(shortest)
            ),
        )?;
        check(
            interval <= longest,
            format!(
                "{given} is above the upper limit: set it to at most {}",
                text(longest)
            ),
        )?;
        for (name, value) in [
            ("tick", tick),
            ("heartbeat", heartbeat),
            ("safe-time", safe_time),
            ("max-skew", skew),
        ] {
            check(value > 0, format!("{name} must be at least 1ms"))?;
        }
        check(
            (5_000..=3_600_000).contains(&acceptance_limit),
            format!(
                "acceptance-limit = {} must be at least 5s and at most 1h",
                text(acceptance_limit)
            ),
        )?;
        // A node accepts a lease when the previous one has expired on every clock, and its own clock may be slow.
        check(
            acceptance_limit > skew.saturating_mul(2) || skew >= interval / 2,
            format!(
                "acceptance-limit = {} must be above 2 x max-skew = {}: otherwise no node may accept a lease in time",
                text(acceptance_limit),
                text(skew.saturating_mul(2))
            ),
        )?;
        // A lease is published after two writes, and a store that renews in time can take almost half an interval for each.
        check(
            acceptance_limit >= interval || !is_restricted,
            format!(
                "acceptance-limit = {} must be at least {given}: otherwise a slow store lets all offers expire",
                text(acceptance_limit)
            ),
        )?;
        if !is_restricted {
            check(
                tick.max(skew) < interval / 2,
                format!(
                    "tick and max-skew must be below {}, half of {given}",
                    text(interval / 2)
                ),
            )?;
            check(
                takeover <= longest,
                format!("takeover must be at most {}", text(longest)),
            )?;
        }
        // The other timings follow these two, so a formula would name values that the user has not set.
        let given_skew = format!("max-skew = {}", text(skew));
        let check = |is_valid, formula| {
            let error = match Self::min_lease_interval_ms(skew) {
                min if min <= interval || !is_restricted => formula,
                min if min > longest => format!(
                    "{given_skew} must be at most {}, even with the longest lease-interval",
                    text(MAX_SKEW_MS)
                ),
                min => format!("{given} must be at least {} with {given_skew}", text(min)),
            };
            check(is_valid, error)
        };
        let allowance = self.scaled(500);
        let min = tick
            .saturating_add(skew.saturating_mul(2))
            .saturating_add(allowance)
            .saturating_mul(2);
        check(
            interval >= min || !is_restricted,
            format!(
                "{given} must be at least 2 x (tick + 2 x max-skew + {}) = {}",
                text(allowance),
                text(min)
            ),
        )?;
        let sum = takeover.saturating_add(tick).saturating_add(skew);
        let half = interval / 2;
        check(
            sum <= half || !is_restricted,
            format!(
                "takeover + tick + max-skew = {} must be at most lease-interval / 2 = {}",
                text(sum),
                text(half)
            ),
        )?;
        // Heartbeats are sent at ticks, so one can be late by a tick.
        let min = tick.saturating_add(heartbeat);
        check(
            takeover >= min,
            format!(
                "takeover = {} must be at least tick + heartbeat = {}",
                text(takeover),
                text(min)
            ),
        )
    }
}

/// The timings on which safety depends, milliseconds. Drivers store them, because their settings can differ.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Waits {
    /// No valid lease is longer.
    pub lease_interval_ms: u64,
    /// No valid lease was given for a larger skew.
    pub max_skew_ms: u64,
    /// The active driver relies on not being replaced within this time after a heartbeat.
    pub takeover_ms: u64,
}

impl Waits {
    /// The waits that these timings need.
    #[inline]
    pub const fn of(timings: Timings) -> Self {
        Self {
            lease_interval_ms: timings.lease_interval_ms,
            max_skew_ms: timings.max_skew_ms,
            takeover_ms: timings.takeover_ms,
        }
    }

    /// The larger value of each.
    #[must_use]
    #[inline]
    pub fn max(self, other: Option<Self>) -> Self {
        let other = other.unwrap_or_default();
        Self {
            lease_interval_ms: self.lease_interval_ms.max(other.lease_interval_ms),
            max_skew_ms: self.max_skew_ms.max(other.max_skew_ms),
            takeover_ms: self.takeover_ms.max(other.takeover_ms),
        }
    }

    /// After this time, each lease that was stored before it has expired on every clock.
    pub const fn expiry_ms(self) -> u64 {
        self.lease_interval_ms + 2 * self.max_skew_ms + 1
    }
}

/// The time after which the leases of an earlier generation have expired on every clock, milliseconds. `lease_ms` is their longest
/// lease interval. Their maximum skew is not known, but was below a quarter of that.
pub const fn earlier_generation_wait_ms(lease_ms: u64, max_skew_ms: u64) -> u64 {
    lease_ms + lease_ms / 4 + 2 * max_skew_ms + 1
}

/// The lease interval for which [`earlier_generation_wait_ms`] is the rest of a wait that has lasted for `waited_ms`, or
/// slightly more. `lease_ms` is the interval with which that wait began.
pub const fn earlier_lease_left_ms(lease_ms: u64, waited_ms: u64) -> u64 {
    lease_ms.saturating_sub(waited_ms / 5 * 4)
}

/// A violated constraint between timings.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct TimingsError(String);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_have_the_maximum_takeover_time() {
        let timings = Timings::default();
        assert_eq!(timings.validate(), Ok(()));
        let later = Timings {
            takeover_ms: 1_501,
            ..timings
        };
        assert!(later.validate().is_err());
    }

    #[test]
    fn other_timings_follow_the_lease_interval() {
        let default = Timings::default();
        assert_eq!(default.with_lease_interval(5_000, 500), default);
        assert_eq!(default.renewal_interval_ms(), 2_500);
        for skew in [1, 50, 150, 151, 500, 749, 750, 751, 5_000, 20_000] {
            let min = Timings::min_lease_interval_ms(skew);
            for interval in [min, min + 1, min + 999, 120_000] {
                let timings = default.with_lease_interval(interval, skew);
                assert_eq!(timings.validate(), Ok(()), "{timings:?}");
            }
        }
        assert_eq!(
            Timings::min_lease_interval_ms(MAX_SKEW_MS),
            MAX_LEASE_INTERVAL_MS
        );
        let short = default.with_lease_interval(3_000, 100);
        let times = (short.tick_ms, short.heartbeat_ms, short.takeover_ms);
        assert_eq!(times, (300, 300, 1_100));
    }

    #[test]
    fn acceptance_limit_is_at_least_the_lease_interval() {
        let with = |acceptance_limit_ms| Timings {
            acceptance_limit_ms,
            ..Timings::default().with_lease_interval(20_000, 500)
        };
        assert_eq!(with(20_000).validate(), Ok(()));
        assert!(with(19_999).validate().is_err());
        assert_eq!(with(5_000).validate_with(false), Ok(()));
    }

    #[test]
    fn error_contains_the_formula() {
        let timings = Timings {
            lease_interval_ms: 3_999,
            ..Timings::default()
        };
        let message = timings.validate().unwrap_err().to_string();
        assert!(
            message.contains("2 x (tick + 2 x max-skew + 500ms) = 4s"),
            "{message}"
        );
    }
}
