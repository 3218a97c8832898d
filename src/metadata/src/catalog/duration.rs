//! Durations as they are written in settings.

use std::time::Duration;

use leasehold_format::model::ids::shorten;
use leasehold_format::model::time::DurationExt;
use leasehold_text::duration::{self, InvalidDuration, duration_text};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serializer};

use crate::catalog::error::SettingError;

/// The longest time that a setting may add to cluster time.
pub const MAX_DURATION: Duration = Duration::from_secs(10_000 * 86_400);

/// Parses a duration such as `2500ms` or `1m 30s`.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, SettingError> {
    duration::parse(text).map_err(|error| {
        let text = shorten(text);
        SettingError(match error {
            InvalidDuration::Malformed => format!(
                "`{text}` is not a duration: write for example \"2500ms\", \"10m\" or \"30d\""
            ),
            InvalidDuration::OutOfRange => format!("`{text}`: {error}"),
        })
    })
}

/// Parses a duration that must be a whole number of milliseconds.
pub fn parse_millis(text: &str) -> Result<Duration, SettingError> {
    match parse_micros(text)? {
        time if time.floor_millis() == time => Ok(time),
        _ => Err(SettingError(format!(
            "`{text}` is not a whole number of milliseconds"
        ))),
    }
}

/// Parses a duration and rounds it down to a microsecond. It is limited, so that sums of such times
/// don't overflow.
pub(crate) fn parse_micros(text: &str) -> Result<Duration, SettingError> {
    match parse_duration(text)? {
        time if time <= MAX_DURATION => Ok(time.floor_micros()),
        _ => Err(SettingError(format!(
            "`{text}` is longer than {}",
            duration_text(MAX_DURATION)
        ))),
    }
}

/// Durations as text, for example `2500ms` or `10m`.
pub mod text {
    use super::*;

    /// Parses a text such as `10m`.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        let text = String::deserialize(from)?;
        parse_duration(&text).map_err(D::Error::custom)
    }

    /// Writes a text such as `10m`.
    pub fn serialize<S: Serializer>(value: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&humantime::format_duration(*value))
    }
}

/// Optional durations as text.
pub mod optional_text {
    use super::*;

    /// Parses a text such as `10m`.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
        text::deserialize(from).map(Some)
    }

    /// Writes a text such as `10m`.
    pub fn serialize<S: Serializer>(value: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
        match value {
            Some(value) => text::serialize(value, to),
            None => to.serialize_none(),
        }
    }
}
