//! [`StoreLatency`]: the value of `--store-latency`.

use std::path::Path;
use std::str::FromStr;

use serde_json::Value;

use crate::cli::input::{MAX_SETTINGS_BYTES, read_text};
use crate::cluster::context::{Micros, micros};
use crate::cluster::scenario::NetworkSettings;

const NAMES: [&str; 3] = ["p50", "p99", "max"];

/// The values of [`NAMES`], ascending.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct StoreLatency([Micros; 3]);

impl StoreLatency {
    pub(crate) fn apply(self, network: &mut NetworkSettings) {
        let [p50, p99, max] = self.0;
        (network.store_us, network.store_p99_us, network.store_max_us) =
            (p50, Some(p99), Some(max));
    }
}

/// Parses `20ms` or `p50=5ms,p99=200ms,max=1s`, or reads a report of `store-bench`.
impl FromStr for StoreLatency {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let [p50, p99, max] = match humantime::parse_duration(text) {
            Ok(latency) => [Some(micros(latency)); 3],
            Err(_) if text.contains('=') && !Path::new(text).exists() => parse_percentiles(text)?,
            Err(_) => read_report(text)?,
        };
        let p99 = p99.ok_or("p99 is missing: write for example p50=5ms,p99=200ms")?;
        let values = [p50.unwrap_or(p99), p99, max.unwrap_or(p99)];
        values
            .is_sorted()
            .then_some(Self(values))
            .ok_or_else(|| "p50, p99 and max must ascend".to_owned())
    }
}

fn parse_percentiles(text: &str) -> Result<[Option<Micros>; 3], String> {
    let mut values = [None; 3];
    for part in text.split(',') {
        let (name, value) = part.split_once('=').unwrap_or_default();
        let mut named = values.iter_mut().zip(NAMES);
        match (
            named.find(|(_, it)| *it == name),
            humantime::parse_duration(value),
        ) {
            (Some((slot @ None, _)), Ok(value)) => *slot = Some(micros(value)),
            _ => {
                return Err(format!(
                    "`{part}`: expected each of p50, p99 and max at most once, such as p99=200ms"
                ));
            }
        }
    }
    Ok(values)
}

fn read_report(file: &str) -> Result<[Option<Micros>; 3], String> {
    let text = read_text(Path::new(file), MAX_SETTINGS_BYTES).map_err(|error| {
        format!("it is no duration, such as 20ms, and can't be read as a file: {error}")
    })?;
    let report: Value = serde_json::from_str(&text).unwrap_or_default();
    let values = NAMES.map(|name| report["write_latency_us"][name].as_u64());
    match values.contains(&None) {
        true => Err(
            "the file has no `write_latency_us`: write it with `leasehold store-bench --json`"
                .to_owned(),
        ),
        false => Ok(values),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_percentiles_equal_p99() {
        assert_eq!("2ms".parse(), Ok(StoreLatency([2_000; 3])));
        assert_eq!(
            "p99=2ms,p50=5us".parse(),
            Ok(StoreLatency([5, 2_000, 2_000]))
        );
        for text in [
            "",
            "20",
            "p50=1s",
            "p90=1s",
            "p99=1s,p99=2s",
            "p50=2s,p99=1s",
            "Cargo.toml",
        ] {
            assert!(text.parse::<StoreLatency>().is_err(), "{text}");
        }
    }
}
