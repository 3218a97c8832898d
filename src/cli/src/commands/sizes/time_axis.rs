//! [`TimeAxis`]: the horizontal axis of the charts of `sizes --html`.

use leasehold_format::model::time::{ClusterTime, DurationExt, MILLISECOND};
use maud::Markup;

use crate::output::page::chart::{Position, Tick, line};
use crate::output::utc_seconds;

const SECOND_MS: u64 = 1_000;
const MINUTE_MS: u64 = 60 * SECOND_MS;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;

/// The distances between two ticks, as a unit and its multiples. Twice each distance below a day
/// divides a day, so that a midnight is never one of the ticks whose label a narrow screen hides.
const STEPS_MS: [(u64, &[u64]); 4] = [
    (SECOND_MS, &[1, 2, 5, 10, 15, 30]),
    (MINUTE_MS, &[1, 2, 5, 10, 15, 30]),
    (HOUR_MS, &[1, 2, 3, 6, 12]),
    (DAY_MS, &[1, 2, 4, 7, 14]),
];

/// The most steps into which the ticks divide the axis. Every second label then fits on a phone.
pub(super) const MAX_TIME_STEPS: u64 = 7;

/// A longer axis has no line for each day, because the lines would cover the chart.
const MAX_DAY_LINES: u64 = 62;

/// An axis from the time of the first batch to that of the last.
#[derive(Clone, Copy)]
pub(super) struct TimeAxis {
    pub first: ClusterTime,
    pub last: ClusterTime,
}

impl TimeAxis {
    fn length_ms(self) -> u64 {
        (self.last - self.first + MILLISECOND).millis()
    }

    /// The position of a time, in percent from the left. A time outside of the axis is at its end.
    pub(super) fn position(self, time: ClusterTime) -> f64 {
        let share = (time - self.first).millis() as f64 / self.length_ms() as f64;
        // With more decimals than the SVG has, rounding would leave gaps between the bars.
        (share.min(1.0) * 100_000.0).round() / 1_000.0
    }

    /// The times on the axis that are multiples of `step_ms`.
    fn multiples(self, step_ms: u64) -> impl Iterator<Item = ClusterTime> {
        let indexes = self.first.millis().div_ceil(step_ms)..=self.last.millis() / step_ms;
        indexes.map(move |index| ClusterTime::from_millis(index * step_ms))
    }

    /// A line at each midnight.
    pub(super) fn day_lines(self) -> Vec<Markup> {
        if self.length_ms() > MAX_DAY_LINES * DAY_MS {
            return Vec::new();
        }
        let lines = self.multiples(DAY_MS).map(|midnight| {
            let x = self.position(midnight);
            line("day", Position { x, y: 0.0 }, Position { x, y: 100.0 })
        });
        lines.collect()
    }

    /// The ticks at round times.
    pub(super) fn ticks(self) -> Vec<Tick> {
        let shortest = self.length_ms().div_ceil(MAX_TIME_STEPS);
        let step = STEPS_MS
            .into_iter()
            .flat_map(|(unit, multiples)| multiples.iter().map(move |multiple| multiple * unit))
            .find(|step| *step >= shortest)
            .unwrap_or_else(|| shortest.next_multiple_of(DAY_MS));
        let is_major = |time: &ClusterTime| time.millis().is_multiple_of(2 * step);
        let Some(first_major) = self.multiples(step).find(is_major) else {
            return vec![tick(0.0, label(self.first, step, true), true)];
        };
        let ticks = self.multiples(step).map(|time| {
            let has_date = time == first_major || time.millis().is_multiple_of(DAY_MS);
            let label = label(time, step, has_date);
            tick(self.position(time), label, is_major(&time))
        });
        ticks.collect()
    }
}

/// The lines of a label: the time of day unless the steps are whole days, and then the date.
fn label(time: ClusterTime, step_ms: u64, has_date: bool) -> String {
    let text = utc_seconds(time);
    let (date, time_of_day) = text.split_once(' ').unwrap_or_default();
    let mut lines = Vec::new();
    if step_ms < MINUTE_MS {
        lines.push(time_of_day);
    } else if step_ms < DAY_MS {
        lines.extend(time_of_day.get(.."09:46".len()));
    }
    if has_date {
        lines.push(date);
    }
    lines.join("\n")
}

/// A tick of a time axis. A narrow screen shows only the labels of the major ticks.
pub(super) fn tick(position: f64, label: String, is_major: bool) -> Tick {
    Tick {
        position,
        label,
        class: Some(if is_major { "time" } else { "time minor" }),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn axis_of_any_length_has_a_date_and_few_ticks() {
        let first = ClusterTime::from_millis(1_774_000_000_123);
        for length in (0..40).map(|exponent| (1 << exponent) - 1) {
            let last = first + Duration::from_millis(length);
            let ticks = TimeAxis { first, last }.ticks();
            let labels: Vec<_> = ticks.into_iter().map(|tick| tick.label).collect();
            assert!(labels.concat().contains('-'), "{labels:?}");
            assert!(labels.len() as u64 <= MAX_TIME_STEPS, "{labels:?}");
        }
    }
}
