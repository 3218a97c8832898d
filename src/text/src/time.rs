//! Formats points in time. All printed times are in UTC.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use leasehold_format::model::hlc::MAX_PHYSICAL;
use leasehold_format::model::time::ClusterTime;

use crate::duration::short_duration;

/// A time as UTC: `2026-03-20 09:46:40.123`.
pub fn utc(time: ClusterTime) -> String {
    let millis = time.millis();
    if millis > MAX_PHYSICAL {
        return format!("{millis} ms");
    }
    let time = UNIX_EPOCH + Duration::from_millis(millis);
    let text = humantime::format_rfc3339_millis(time).to_string();
    text.trim_end_matches('Z').replace('T', " ")
}

/// A time as UTC without fractions of a second: `2026-03-20 09:46:40`.
pub fn utc_seconds(time: ClusterTime) -> String {
    let text = utc(time);
    text.split('.').next().unwrap_or(&text).to_owned()
}

/// A time as RFC 3339: `2026-03-20T09:46:40.123Z`. A later time than a cluster can have
/// is shown as the latest one.
pub fn rfc3339(time: ClusterTime) -> impl fmt::Display {
    let millis = time.millis().min(MAX_PHYSICAL);
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(millis))
}

/// A time relative to `now`: `in 3s`, `12m 5s ago`.
pub fn relative_time(time: ClusterTime, now: ClusterTime) -> String {
    let mut distance = time.abs_diff(now);
    if distance.as_secs() > 0 {
        distance = Duration::from_secs(distance.as_secs());
    }
    let distance = short_duration(distance);
    if time > now {
        format!("in {distance}")
    } else {
        format!("{distance} ago")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utc_formats_extreme_values() {
        assert_eq!(
            utc(ClusterTime::from_millis(1_774_000_000_123)),
            "2026-03-20 09:46:40.123"
        );
        assert_eq!(
            utc(ClusterTime::from_millis(MAX_PHYSICAL)).len(),
            "6429-10-17 02:45:55.327".len()
        );
        assert_eq!(utc(ClusterTime::MAX), "18446744073709551 ms");
        assert_eq!(
            utc_seconds(ClusterTime::from_millis(1_774_000_000_123)),
            "2026-03-20 09:46:40"
        );
    }

    #[test]
    fn times_are_relative_to_the_given_clock() {
        for (time, text) in [
            (1_000_000, "0s ago"),
            (1_000_850, "in 850ms"),
            (1_003_850, "in 3s"),
            (274_100, "12m 5s ago"),
        ] {
            let [time, now] = [time, 1_000_000].map(ClusterTime::from_millis);
            assert_eq!(relative_time(time, now), text);
        }
    }
}
