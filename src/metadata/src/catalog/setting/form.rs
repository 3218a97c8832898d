//! [`Form`]: converts between a value as people write it and the fields of serialized settings.

use std::time::Duration;

use leasehold_format::model::time::DurationExt;
use leasehold_text::duration::duration_text;
use serde_json::Value;

use crate::catalog::duration::{parse_duration, parse_micros, parse_millis};
use crate::catalog::error::SettingError;

const NEVER: &str = "never";

/// How the value of a setting is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    /// The value is written exactly as its field is serialized.
    Plain,
    /// One of a fixed set of names, or a list of them, in any letter case.
    Name,
    /// A number, also in quotes.
    Number,
    /// `4MiB`, or a number of bytes.
    Size,
    /// `10m`, for a field that is serialized as text.
    Time,
    /// `10s`, for a field serialized in milliseconds.
    Millis,
    /// `10s` or `never`, for an optional field serialized in milliseconds.
    MillisOrNever,
    /// `2ms` or `200us..2ms`, for two fields serialized in microseconds.
    Range,
    /// `20ms` or `p50=5ms,p99=200ms,max=1s`, for three fields serialized in microseconds.
    Percentiles,
}

impl Form {
    /// Converts a value as people write it into the values of its serialized fields.
    pub(crate) fn parse(self, value: &Value) -> Result<Vec<Value>, SettingError> {
        let text = &to_text(value);
        let number = text.parse().map(Value::Number);
        let micros = |text| parse_micros(text).map(|time| Value::from(time.micros()));
        Ok(match self {
            Self::Plain => vec![value.clone()],
            Self::Name => vec![to_lowercase(value)],
            Self::Number => {
                vec![number.map_err(|_| SettingError(format!("`{text}` is not a number")))?]
            }
            Self::Size => vec![number.or_else(|_| parse_bytes(text).map(Value::from))?],
            Self::Time => vec![duration_text(parse_duration(text)?).into()],
            Self::Millis => vec![parse_millis(text)?.millis().into()],
            Self::MillisOrNever if text.eq_ignore_ascii_case(NEVER) => vec![Value::Null],
            Self::MillisOrNever => Self::Millis
                .parse(value)
                .map_err(|why| SettingError(format!("{why}. You can also write `{NEVER}`")))?,
            Self::Range => {
                let (min, max) = text.split_once("..").unwrap_or((text, text));
                vec![micros(min)?, micros(max)?]
            }
            Self::Percentiles if text.contains('=') => parse_percentiles(text)?
                .map(|time| time.micros().into())
                .into(),
            Self::Percentiles => vec![micros(text)?, Value::Null, Value::Null],
        })
    }

    /// Converts serialized fields into the value as people write it. `None` if they are not set.
    pub(crate) fn write(self, fields: &[&Value]) -> Option<Value> {
        let Some(&first) = fields.first().filter(|field| !field.is_null()) else {
            return (self == Self::MillisOrNever).then(|| NEVER.into());
        };
        let time = |index: usize| {
            let micros = fields.get(index)?.as_u64()?;
            Some(duration_text(Duration::from_micros(micros)))
        };
        let text = match self {
            Self::Plain | Self::Name | Self::Number | Self::Size => return Some(first.clone()),
            Self::Time => duration_text(parse_duration(first.as_str()?).ok()?),
            Self::Millis | Self::MillisOrNever => {
                duration_text(Duration::from_millis(first.as_u64()?))
            }
            Self::Range if time(0) == time(1) => time(0)?,
            Self::Range => format!("{}..{}", time(0)?, time(1)?),
            Self::Percentiles => match time(2).or(time(1)) {
                Some(max) => format!("p50={},p99={},max={max}", time(0)?, time(1).or(time(0))?),
                None => time(0)?,
            },
        };
        Some(text.into())
    }
}

/// A JSON value as it is typed on the command line, so a string has no quotes.
pub fn to_text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// A name or a list of names in lower case. Other values stay as they are.
pub fn to_lowercase(value: &Value) -> Value {
    match value {
        Value::String(name) => name.to_lowercase().into(),
        Value::Array(names) => names.iter().map(to_lowercase).collect(),
        other => other.clone(),
    }
}

fn parse_percentiles(text: &str) -> Result<[Duration; 3], SettingError> {
    let (mut p50, mut p99, mut max) = (None, None, None);
    for part in text.split(',') {
        match part.trim().split_once('=') {
            Some(("p50", time)) if p50.is_none() => p50 = Some(parse_micros(time)?),
            Some(("p99", time)) if p99.is_none() => p99 = Some(parse_micros(time)?),
            Some(("max", time)) if max.is_none() => max = Some(parse_micros(time)?),
            _ => {
                return Err(SettingError(format!(
                    "`{part}`: expected each of p50, p99 and max at most once, such as p99=200ms"
                )));
            }
        }
    }
    let p99 = p99.ok_or(SettingError(
        "p99 is missing: write for example p50=5ms,p99=200ms".to_owned(),
    ))?;
    let values = [p50.unwrap_or(p99), p99, max.unwrap_or(p99)];
    if values.is_sorted() {
        Ok(values)
    } else {
        Err(SettingError("p50, p99 and max must ascend".to_owned()))
    }
}

/// Parses a size such as `50MB` or `1.5MiB`.
///
/// # Errors
/// If the text is no size.
pub fn parse_bytes(text: &str) -> Result<u64, SettingError> {
    parse_size::parse_size(text).map_err(|_| {
        SettingError(format!(
            "`{text}` is not a size: write for example 50MB or 1.5MiB"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_percentiles_equal_p99() {
        assert_eq!(
            parse_percentiles("p99=2ms,p50=5us"),
            Ok([5, 2_000, 2_000].map(Duration::from_micros))
        );
        for text in [
            "",
            "20",
            "p50=1s",
            "p90=1s",
            "p99=1s,p99=2s",
            "p50=2s,p99=1s",
        ] {
            assert!(Form::Percentiles.parse(&text.into()).is_err(), "{text}");
        }
    }
}
