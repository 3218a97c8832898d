//! [`Settings::check_timings`]: refuses timings that don't work, and names values that do.

use std::fmt::Write;
use std::time::Duration;

use leasehold_format::model::time::{
    DEFAULT_MAX_SKEW, DurationExt, MAX_LEASE_INTERVAL, MILLISECOND, MIN_LEASE_INTERVAL, SHORT_LEASE,
};
use leasehold_text::duration::duration_text;
use serde_json::json;

use crate::catalog::error::SettingError;
use crate::catalog::setting::{Key, check_ranges};
use crate::catalog::timings::Timings;
use crate::config::{ClusterConfig, Origin, Settings};

/// Shortest detection time of a driver process.
const MIN_PROCESS_DETECTION: Duration = Duration::from_millis(100);

/// The times that have a flag. All others can only be set in a file.
const FLAGS: [&str; 4] = ["lease-interval", "max-skew", "detection", "replace-after"];

/// A longer reason is split after its colon, so that it fits in 80 columns after `error: `.
const MAX_REASON_WIDTH: usize = 73;

/// The properties of the network, the clocks and the processes that the timings of a cluster must
/// allow for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Surroundings {
    /// Whether drivers and nodes are real processes.
    pub is_real: bool,
    /// The difference between the longest and the shortest delay of a simulated message.
    pub delay_range: Duration,
    /// The difference between the clocks that `max-skew` must cover.
    pub clock_skew: Duration,
}

impl Surroundings {
    /// Real processes, whose network and clocks are unknown.
    pub const REAL: Self = Self {
        is_real: true,
        delay_range: Duration::ZERO,
        clock_skew: Duration::ZERO,
    };

    /// The longest time between the arrivals of two heartbeats without any fault. The takeover time
    /// must be longer, or a standby would replace a healthy driver.
    fn max_time_between_heartbeats(self, timings: &Timings) -> Duration {
        let interval = timings.heartbeat.next_multiple_of(timings.tick);
        interval + (2 * self.delay_range).floor_millis()
    }
}

/// A setting and its new value, as on the command line.
type Change = (&'static str, String);

impl ClusterConfig {
    /// Checks all times of this configuration.
    ///
    /// # Errors
    /// If one is outside its range, or does not fit the others or the surroundings.
    pub fn validate_timings(&self, surroundings: Surroundings) -> Result<(), SettingError> {
        let timings = &self.timings;
        check_ranges(Self::keys().filter(|key| key.is_millis()), self)?;
        self.cluster_settings().validate_timings()?;
        let gap = surroundings.max_time_between_heartbeats(timings);
        let reason = if self.needs_heartbeats_in_time() && timings.takeover <= gap {
            format!(
                "takeover = {} must be above {}: with this heartbeat and network-delay, drivers would replace each other",
                duration_text(timings.takeover),
                duration_text(gap)
            )
        } else if surroundings.is_real && self.failures.detection < MIN_PROCESS_DETECTION {
            format!(
                "`detection` must be at least {} for real processes: their heartbeats can be that late",
                duration_text(MIN_PROCESS_DETECTION)
            )
        } else if timings.max_skew < surroundings.clock_skew {
            format!(
                "clock-skew = {} must be at most max-skew = {}: otherwise two nodes can serve the same partition",
                duration_text(surroundings.clock_skew),
                duration_text(timings.max_skew)
            )
        } else {
            return Ok(());
        };
        Err(SettingError(reason))
    }

    /// Whether a late heartbeat would let a standby take over, in a model that must avoid this.
    fn needs_heartbeats_in_time(&self) -> bool {
        self.cluster.drivers > 1 && self.model.rules().restricts_timings
    }

    /// This configuration with a lease interval and a maximum skew, and with other times that suit
    /// them. `None` if the two don't work together.
    fn with_timings(
        &self,
        interval: Duration,
        skew: Duration,
        surroundings: Surroundings,
    ) -> Option<Self> {
        let rules = self.model.rules();
        let mut timings = Timings {
            lease_interval: interval,
            max_skew: skew,
            ..Timings::default()
        };
        if rules.restricts_timings {
            timings = timings.with_lease_interval(interval, skew);
        }
        if self.needs_heartbeats_in_time() {
            let min = surroundings.max_time_between_heartbeats(&timings) + MILLISECOND;
            timings.takeover = timings
                .takeover
                .max(min.next_multiple_of(Duration::from_millis(10)));
        }
        timings.validate_with(rules.restricts_timings).ok()?;

        let mut fields = json!(Self {
            timings,
            ..self.clone()
        });
        for key in Self::keys().filter(|key| key.is_millis()) {
            key.clamp(&mut fields);
        }
        let mut config: Self = serde_json::from_value(fields).ok()?;
        let failures = &mut config.failures;
        if surroundings.is_real {
            failures.detection = failures.detection.max(MIN_PROCESS_DETECTION);
        }
        if !rules.hands_over_leases {
            failures.replace_after = None;
        }
        Some(config)
    }
}

impl Settings {
    /// Checks all times of these settings.
    ///
    /// # Errors
    /// If a value has the wrong type, or the times are not valid. The error then lists flags, and
    /// if necessary lines for a settings file, with which all times are valid.
    pub fn check_timings(&self, surroundings: Surroundings) -> Result<(), SettingError> {
        let config = self.to_config()?;
        let Err(SettingError(mut text)) = config.validate_timings(surroundings) else {
            return Ok(());
        };
        if text.len() > MAX_REASON_WIDTH {
            text = text.replacen(": ", ":\n", 1);
        }
        let advisor = Advisor {
            settings: self,
            config,
            surroundings,
        };
        for (index, changes) in advisor.alternatives().iter().enumerate() {
            let lead = if index == 0 { "This works" } else { "Or this" };
            let _ = write!(text, "\n{lead}:{}", describe(changes));
        }
        Err(SettingError(text))
    }
}

/// Searches for the changes that make invalid times valid. It tries each proposal on the settings,
/// because the times that the user has not set follow the others.
struct Advisor<'a> {
    settings: &'a Settings,
    /// The invalid configuration of `settings`.
    config: ClusterConfig,
    surroundings: Surroundings,
}

impl Advisor<'_> {
    /// One proposal if the lease interval and the maximum skew work together. Otherwise one with a
    /// lower skew, and one with a longer interval, as far as they exist.
    fn alternatives(&self) -> Vec<Vec<Change>> {
        let timings = &self.config.timings;
        let shortest = if self.config.model.rules().restricts_timings {
            MIN_LEASE_INTERVAL
        } else {
            SHORT_LEASE
        };
        let interval = timings.lease_interval.clamp(shortest, MAX_LEASE_INTERVAL);
        let min_skew = self.surroundings.clock_skew;
        let skew = match timings.max_skew {
            Duration::ZERO => DEFAULT_MAX_SKEW.max(min_skew),
            given => given.max(min_skew),
        };
        if let Some(changes) = self.propose(interval, skew) {
            return vec![changes];
        }

        let with_lower_skew = |interval| {
            let lower = round_times().rev().filter(|lower| *lower < skew);
            lower
                .map(|lower| lower.max(min_skew))
                .find_map(|lower| self.propose(interval, lower))
        };
        let mut longer: Vec<_> = round_times().collect();
        longer.push(Timings::min_lease_interval(skew));
        longer.retain(|longer| (interval..=MAX_LEASE_INTERVAL).contains(longer));
        longer.sort_unstable();

        let mut alternatives = Vec::from_iter(with_lower_skew(interval));
        alternatives.extend(longer.iter().find_map(|longer| self.propose(*longer, skew)));
        if alternatives.is_empty() {
            alternatives.extend(longer.into_iter().find_map(with_lower_skew));
        }
        alternatives
    }

    /// The changes for this lease interval and maximum skew, with as few other changes as possible.
    fn propose(&self, interval: Duration, skew: Duration) -> Option<Vec<Change>> {
        let target = self
            .config
            .with_timings(interval, skew, self.surroundings)?;
        let target = json!(target);
        let change = |key: &'static Key| (key.name, key.text(&target));
        let (mut changes, others): (Vec<_>, Vec<_>) = ClusterConfig::keys()
            .filter(|key| key.is_millis())
            .map(change)
            .partition(|(name, _)| ["lease-interval", "max-skew"].contains(name));
        let timings = &self.config.timings;
        if timings.lease_interval == interval && timings.max_skew == skew {
            changes.clear();
        }
        if self.accepts(&changes) {
            return Some(changes);
        }
        changes.extend(others.iter().cloned());
        if !self.accepts(&changes) {
            return None;
        }
        for other in &others {
            let mut fewer = changes.clone();
            fewer.retain(|change| change != other);
            if self.accepts(&fewer) {
                changes = fewer;
            }
        }
        Some(changes)
    }

    /// Whether the times are valid if the user makes these changes.
    fn accepts(&self, changes: &[Change]) -> bool {
        let mut layer = Settings::default();
        for (name, value) in changes {
            let origin = if FLAGS.contains(name) {
                Origin::Flag
            } else if self.settings.origin(name) >= Origin::File {
                self.settings.origin(name)
            } else {
                Origin::Config
            };
            layer.set(name, value.as_str(), origin);
        }
        let mut settings = self.settings.clone();
        let config = settings
            .add_layer(&layer)
            .and_then(|()| settings.to_config());
        config.is_ok_and(|config| config.validate_timings(self.surroundings).is_ok())
    }
}

/// Times that are easy to type, ascending from 1 ms to the longest lease interval.
fn round_times() -> impl DoubleEndedIterator<Item = Duration> {
    let multiples = [1, 10, 100, 1_000]
        .into_iter()
        .flat_map(|factor| [10, 15, 20, 25, 30, 40, 50, 60, 75].map(|time| time * factor));
    [1, 2, 5]
        .into_iter()
        .chain(multiples)
        .map(Duration::from_millis)
        .chain([Duration::from_secs(90), MAX_LEASE_INTERVAL])
}

/// The flags on one line, and a line for each setting of a file.
fn describe(changes: &[Change]) -> String {
    let mut flags = String::new();
    let mut lines = String::new();
    for (name, value) in changes {
        let _ = if FLAGS.contains(name) {
            write!(flags, " --{name} {value}")
        } else {
            write!(lines, "\n  {name} = \"{value}\"")
        };
    }
    if !flags.is_empty() {
        flags.insert_str(0, "\n ");
    }
    if !lines.is_empty() {
        lines.insert_str(0, "\n  # in the settings file (--config):");
    }
    flags + &lines
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::random::SplitMix64;

    use super::*;

    fn flags(values: &[(&str, &str)]) -> Settings {
        let mut settings = Settings::default();
        for (name, value) in values {
            settings.set(name, *value, Origin::Flag);
        }
        settings
    }

    /// The settings after a user has followed one proposal of an error.
    fn follow(settings: &Settings, proposal: &str) -> Settings {
        let mut settings = settings.clone();
        for line in proposal.lines().map(str::trim) {
            if let Some((name, value)) = line.split_once(" = ") {
                settings.set(name, value.trim_matches('"'), Origin::Config);
            } else if line.starts_with("--") {
                let words: Vec<_> = line.split(' ').collect();
                for flag in words.chunks(2) {
                    settings.set(&flag[0][2..], flag[1], Origin::Flag);
                }
            }
        }
        settings
    }

    #[test]
    fn short_interval_gets_a_lower_skew_or_a_longer_interval() {
        let error = flags(&[("lease-interval", "2s")]).check_timings(Surroundings::default());
        assert_eq!(
            error.unwrap_err().0,
            "lease-interval = 2s must be at least 3750ms with max-skew = 500ms\n\
             This works:\n  --lease-interval 2s --max-skew 150ms\n\
             Or this:\n  --lease-interval 3750ms --max-skew 500ms"
        );
    }

    #[test]
    fn every_refusal_names_values_that_are_accepted() {
        const TIMES_MS: [u64; 14] = [
            0, 1, 40, 100, 499, 700, 1_000, 1_999, 3_000, 7_000, 31_000, 120_000, 700_000,
            90_000_000,
        ];
        let mut refusals = 0;
        for seed in 0..300 {
            let mut random = SplitMix64::new(seed);
            let mut settings = Settings::default();
            for key in ClusterConfig::keys().filter(|key| key.is_millis()) {
                let is_flag = FLAGS.contains(&key.name);
                if random.below(if is_flag { 2 } else { 8 }) == 0 {
                    let time = Duration::from_millis(TIMES_MS[random.below(14) as usize]);
                    let origins = [Origin::Stored, Origin::File, Origin::Config, Origin::Flag];
                    let origin = origins[random.below(3 + u64::from(is_flag)) as usize];
                    settings.set(key.name, duration_text(time), origin);
                }
            }
            settings.set("drivers", 1 + random.below(2), Origin::Flag);
            if random.below(4) == 0 {
                settings.set("model", "ignite-3", Origin::Flag);
            }
            let surroundings = Surroundings {
                is_real: random.below(3) == 0,
                delay_range: [0, 1_800, 900_000, 15_000_000].map(Duration::from_micros)
                    [random.below(4) as usize],
                clock_skew: [0, 0, 333, 4_000].map(Duration::from_millis)[random.below(4) as usize],
            };
            let Err(SettingError(error)) = settings.check_timings(surroundings) else {
                continue;
            };
            refusals += 1;
            let (_, advice) = error.split_once("This works:").expect(&error);
            assert!(error.lines().all(|line| line.len() <= 80), "{error}");
            for proposal in advice.split("Or this:") {
                let result = follow(&settings, proposal).check_timings(surroundings);
                assert_eq!(result, Ok(()), "seed {seed}: {error}");
            }
        }
        assert!(refusals > 200, "{refusals}");
    }
}
