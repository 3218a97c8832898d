//! The flags `--since` and `--until`, with which `sizes` and `outages` select a range of cluster
//! time.

use clap::Args;
use leasehold_format::model::time::ClusterTime;
use leasehold_input::time::PastTime;

use crate::output::{CommandError, utc};

/// Selects a range of cluster time.
#[derive(Debug, Args)]
pub(crate) struct TimeRangeArgs {
    /// Start of the range: a duration before the newest stored time (90s, 1h, 2d), a time in UTC
    /// (2026-03-20, "2026-03-20 09:46", RFC 3339), or Unix milliseconds
    #[arg(long, value_name = "TIME")]
    since: Option<PastTime>,
    /// End of the range (exclusive), in the same forms as --since
    #[arg(long, value_name = "TIME")]
    until: Option<PastTime>,
}

impl TimeRangeArgs {
    /// Whether neither end is given.
    pub(crate) const fn is_unlimited(&self) -> bool {
        self.since.is_none() && self.until.is_none()
    }

    pub(crate) const fn has_end(&self) -> bool {
        self.until.is_some()
    }

    /// Returns the start (inclusive) and the end (exclusive) of the range. A value such as `2h`
    /// counts back from `newest`. Fails if the range is empty.
    pub(crate) fn resolve(
        &self,
        newest: ClusterTime,
    ) -> Result<(ClusterTime, Option<ClusterTime>), CommandError> {
        let since = self.since.map(|time| time.resolve(newest));
        let until = self.until.map(|time| time.resolve(newest));
        let is_empty = match (self.since, self.until) {
            // Compare the durations themselves. If nothing is stored, both resolve to the time 0,
            // and a valid range would seem empty.
            (Some(PastTime::Ago(since)), Some(PastTime::Ago(until))) => since <= until,
            _ => since
                .zip(until)
                .is_some_and(|(since, until)| since >= until),
        };
        let since = since.unwrap_or(ClusterTime::ZERO);
        match until {
            Some(until) if is_empty => Err(CommandError::Usage(format!(
                "the range is empty: --since ({} UTC) must be before --until ({} UTC). Durations \
                 count back from the newest stored time, as in --since 2h --until 1h",
                utc(since),
                utc(until)
            ))),
            _ => Ok((since, until)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn range_must_not_be_empty() {
        let ago_ms = |millis| PastTime::Ago(Duration::from_millis(millis));
        let at_ms = |millis| PastTime::At(ClusterTime::from_millis(millis));
        let resolve = |since, until| {
            let range = TimeRangeArgs { since, until };
            let (since, until) = range.resolve(ClusterTime::from_millis(100)).ok()?;
            Some((since.millis(), until.map(ClusterTime::millis)))
        };
        assert_eq!(resolve(None, None), Some((0, None)));
        assert_eq!(
            resolve(Some(ago_ms(30)), Some(ago_ms(10))),
            Some((70, Some(90)))
        );
        assert_eq!(resolve(None, Some(at_ms(5))), Some((0, Some(5))));
        assert_eq!(resolve(Some(ago_ms(10)), Some(ago_ms(30))), None);
        assert_eq!(resolve(Some(at_ms(90)), Some(ago_ms(10))), None);
    }
}
