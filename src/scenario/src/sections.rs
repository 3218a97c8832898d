//! The sections of a scenario file that describe the simulated world: `[network]`, `[load]` and
//! `[clocks]`. This file also has helpers for the errors of all sections, which check ranges and
//! suggest the nearest valid name.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

use leasehold_format::model::time::{DurationExt, SignedDuration, as_micros};
use leasehold_metadata::catalog::duration::parse_millis;
use leasehold_metadata::catalog::error::plain_message;
use leasehold_metadata::catalog::setting::to_lowercase;
use leasehold_metadata::settings;
use leasehold_text::duration::duration_text;
use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};

use crate::error::ScenarioError;
use crate::suggestion::did_you_mean;

/// Time until a lost or held-back part of a simulated stream is sent again.
pub const RETRANSMIT_DELAY: Duration = Duration::from_millis(200);

/// Maximum delay of a message or of a store request.
const MAX_DELAY: Duration = Duration::from_secs(15);

/// Why a table, such as that of an operation, can't be deserialized.
pub(crate) struct TableError {
    /// The key whose name or value is wrong. `None` if a key is missing.
    pub key: Option<String>,
    pub reason: String,
}

/// Deserializes a table. Unlike serde, it also finds the key of an error.
pub(crate) fn from_table<T: DeserializeOwned>(table: &Map<String, Value>) -> Result<T, TableError> {
    let parse = |table: Map<_, _>| {
        serde_json::from_value::<T>(table.into()).map_err(|error| error.to_string())
    };
    parse(table.clone()).map_err(|reason| {
        let fails_alone = |(key, value): &(&String, &Value)| {
            let alone = Map::from_iter([((*key).clone(), (*value).clone())]);
            !reason.starts_with("missing field") && parse(alone).is_err_and(|other| other == reason)
        };
        TableError {
            key: table.iter().find(fails_alone).map(|(key, _)| key.clone()),
            reason: plain_message(&reason) + &nearest_name_hint(&reason),
        }
    })
}

/// Deserializes the name of a variant, which may be written in any letter case.
pub(crate) fn in_any_case<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    deserializer: D,
) -> Result<T, D::Error> {
    let name = to_lowercase(&Value::deserialize(deserializer)?);
    serde_json::from_value(name).map_err(D::Error::custom)
}

/// Extends serde's message about an unknown name: returns a hint at the nearest valid one.
fn nearest_name_hint(message: &str) -> String {
    let mut quoted = message.split('`').skip(1).step_by(2);
    let is_unknown = message.starts_with("unknown field") || message.starts_with("unknown variant");
    let (true, Some(given)) = (is_unknown, quoted.next()) else {
        return String::new();
    };
    did_you_mean("\n", given, quoted)
}

pub(crate) fn check_range<T: PartialOrd + Display>(
    name: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<(), ScenarioError> {
    if range.contains(&value) {
        return Ok(());
    }
    let (min, max) = range.into_inner();
    let reason = format!("{name} = {value} is outside {min}..={max}");
    Err(ScenarioError::Invalid(reason))
}

pub(crate) fn check_time(
    name: &str,
    time: Duration,
    range: RangeInclusive<Duration>,
) -> Result<(), ScenarioError> {
    if range.contains(&time) {
        return Ok(());
    }
    let [time, min, max] = [time, *range.start(), *range.end()].map(duration_text);
    Err(ScenarioError::Invalid(format!(
        "{name} = {time} must be from {min} to {max}"
    )))
}

settings! {
    /// Delays of messages and of store requests.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct NetworkSettings in "network" {
        /// Delay of a message, one way, or a range.
        ///
        /// Minimum delay of a message.
        #[serde(rename = "min_us", with = "as_micros")]
        min_delay: Duration = Duration::from_micros(200)
            => key("network-delay", Range, World).fields(&["min_us", "max_us"]);
        /// Maximum delay of a message. Delays are uniformly distributed.
        #[serde(rename = "max_us", with = "as_micros")]
        max_delay: Duration = Duration::from_millis(2);
        /// Time of a write: 20ms, or p50=5ms,p99=200ms,max=1s, or a file from `store-bench --json`.
        ///
        /// Time that a simulated store needs for a request. The median if the time varies.
        #[serde(rename = "store_us", with = "as_micros")]
        store_latency: Duration = Duration::from_millis(1)
            => key("store-latency", Percentiles, World).fields(&["store_us", "store_p99_us", "store_max_us"]);
        /// The 99th percentile of this time. By default `store_latency`.
        #[serde(rename = "store_p99_us", with = "as_micros", skip_serializing_if = "Option::is_none")]
        store_p99: Option<Duration> = None;
        /// The maximum of this time. By default `store_p99`.
        #[serde(rename = "store_max_us", with = "as_micros", skip_serializing_if = "Option::is_none")]
        store_max: Option<Duration> = None;
        /// Time-out of a store request. After it the outcome is unknown, but a late reply still
        /// counts.
        #[millis = "timeout_ms"]
        timeout: Duration = Duration::from_secs(1) => key("store-timeout", Millis, World).range(1, 600_000);
    }
}

impl NetworkSettings {
    /// Maximum time from a store request to its reply without faults.
    pub fn max_request(&self) -> Duration {
        2 * self.max_delay + self.store_max()
    }

    /// The 99th percentile of the store's latency.
    pub fn store_p99(&self) -> Duration {
        self.store_p99.unwrap_or(self.store_latency)
    }

    /// The maximum of the store's latency.
    pub fn store_max(&self) -> Duration {
        self.store_max.unwrap_or(self.store_p99())
    }

    /// Gives all requests to the store the same latency.
    pub fn set_store_latency(&mut self, latency: Duration) {
        self.store_latency = latency;
        self.store_p99 = None;
        self.store_max = None;
    }

    /// Makes each request to the store slower by `latency`. Half of the requests get a further
    /// random delay of up to `max_delay`.
    pub fn slow_down_store(&mut self, latency: Duration, max_delay: Duration) {
        if self.store_p99.is_some() || self.store_max.is_some() || !max_delay.is_zero() {
            self.store_max = Some(self.store_max() + latency + max_delay);
            self.store_p99 = Some(self.store_p99() + latency + max_delay);
        }
        self.store_latency += latency;
    }

    /// Whether a request to the store can take longer than by default.
    pub fn has_slow_store(&self) -> bool {
        self.store_max() > Self::default().store_latency
    }

    /// Lets messages and requests to the store take no time.
    pub fn remove_delays(&mut self) {
        self.min_delay = Duration::ZERO;
        self.max_delay = Duration::ZERO;
        self.set_store_latency(Duration::ZERO);
    }

    /// Draws the store's latency. Half of all requests take the median. The others are uniformly
    /// distributed between the given percentiles, so they are slower than those of most real
    /// stores.
    pub fn draw_store_latency(&self, rng: &mut ChaCha8Rng) -> Duration {
        let (min, max) = match rng.random_range(0..100) {
            ..50 => return self.store_latency,
            50..99 => (self.store_latency, self.store_p99()),
            _ => (self.store_p99(), self.store_max()),
        };
        Duration::from_micros(rng.random_range(min.micros()..=max.micros()))
    }

    /// Checks the ranges of the delays.
    pub fn validate(&self) -> Result<(), ScenarioError> {
        check_time("network-delay", self.max_delay, Duration::ZERO..=MAX_DELAY)?;
        check_time(
            "the minimum of network-delay",
            self.min_delay,
            Duration::ZERO..=self.max_delay,
        )?;
        let p99 = self.store_p99();
        let max = self.store_max();
        check_time("store-latency", max, Duration::ZERO..=MAX_DELAY)?;
        check_time("p99 of store-latency", p99, self.store_latency..=max)
    }
}

settings! {
    /// Requests of simulated clients. Each table's keys are divided into ranges, one for each
    /// partition.
    #[derive(Clone, Copy, PartialEq, Debug)]
    pub struct Load in "load" {
        /// Simulated client requests per second of cluster time. `leasehold hot` shows their cost.
        requests: u32 = 0 => key("requests", Number, Workload).range(0, 1_000_000);
        /// Number of keys of each table.
        keys: u64 = 1_000_000 => key("load-keys", Number, Workload).range(1, 1_000_000_000_000);
        /// Exponent of the Zipf distribution of tables and keys. With 0 all are requested equally
        /// often.
        skew: f64 = 0.8 => key("load-skew", Number, Workload).range(0, 4);
        /// Key statistics sample one of this many cost units.
        sample_every: u64 = 10 => key("load-sample-every", Number, Workload).range(1, 1_000_000);
    }
}

settings! {
    /// Clocks of nodes and drivers.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Clocks in "clocks" {
        /// Largest actual difference between the clocks.
        #[millis = "max_offset_ms"]
        max_offset: Duration = Duration::ZERO => key("clock-skew", Millis, World).range(0, 3_600_000);
        /// Maximum offset of a clock whatever happens to it. The default is the protocol's
        /// `max_skew`; with a larger offset leases are not safe.
        #[millis = "bound_ms"]
        #[serde(skip_serializing_if = "Option::is_none")]
        bound: Option<Duration> = None => key("clock-bound", Millis, Workload).range(0, 3_600_000);
        /// The monotonic clock of each process is fast or slow by this rate, parts per million.
        drift_ppm: u64 = 0 => key("clock-drift", Number, World).range(0, 100_000);
    }
}

/// An optional time as text with a sign, for example `-500ms`.
pub(crate) mod signed_millis {
    use super::*;

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<SignedDuration>, D::Error> {
        let text = String::deserialize(from)?;
        let parse = |text| {
            parse_millis(text)
                .map(SignedDuration::from)
                .map_err(D::Error::custom)
        };
        Ok(Some(match text.strip_prefix('-') {
            Some(length) => -parse(length)?,
            None => parse(&text)?,
        }))
    }

    pub(crate) fn serialize<S: Serializer>(
        value: &Option<SignedDuration>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        value
            .map(|time| format!("{}ms", time.millis()))
            .serialize(to)
    }
}
