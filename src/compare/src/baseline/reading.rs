//! [`Reading`]: what one process has measured of a time, corrected for the speed of the machine,
//! and how far that can be trusted.
//!
//! The constants come from some hundred processes on idle and on shared virtual machines.

use leasehold_text::percentile::percentile;

use crate::baseline::entry::{Conditions, Entry, Micros};
use crate::formats::FormatVariant;

/// The least noise of a time, as a share. On an idle machine, the fastest round of most codecs
/// varies by about this much between processes.
pub(super) const MIN_NOISE: f64 = 0.02;

/// The share of a correction that can be wrong, because memory does not follow the clock of the
/// processor.
const NOISE_PER_DRIFT: f64 = 0.5;

/// If most formats have changed together and there is no fixed work to say why, this multiple of
/// their change is noise, but at most the whole time. No load of a machine explains more.
const NOISE_PER_UNEXPLAINED_CHANGE: f64 = 1.5;

/// On a core of its own, the median of the fixed work is at most this share above its fastest time.
const STEADY_SPREAD: f64 = 0.05;

/// A larger spread of the fixed work counts this many times, because a core that is shared all the
/// time shows only a little of it.
const NOISE_PER_SPREAD: f64 = 5.0;

/// A median counts as at most this share above the fastest round. The median of a codec that
/// depends on the caches can be much higher, although its fastest round repeats well.
const MAX_SPREAD_OF_ROUNDS: f64 = 0.15;

/// The fastest round can be luckier in one process than in any other, by up to this share of its
/// distance from the median.
const LUCK_OF_FASTEST_ROUND: f64 = 0.5;

/// Programs on other cores slow a codec through the shared caches, which the fixed work does not
/// use. They make the rounds of all codecs more uneven, and cost most to those whose rounds were
/// uneven before. For each percent of added unevenness, the fastest round can rise by half of its
/// distance from the median.
const RISE_PER_UNEVENNESS: f64 = 50.0;

/// One time of one process, in microseconds.
#[derive(Clone, Copy)]
pub(super) struct Reading {
    /// The fastest round, as it would have been on the machine of the baseline.
    pub min: f64,
    /// The median round, with the same correction.
    pub median: f64,
    /// The share of the time by which `min` can be wrong.
    pub noise: f64,
    /// The [share](Drift::share) for which the times are corrected.
    pub drift: f64,
    /// The [added unevenness](Drift::unevenness) of the process.
    pub unevenness: f64,
    /// `None` if the measurement was too short to tell.
    pub was_busy: Option<bool>,
}

impl Reading {
    pub(super) fn new(time: Micros, conditions: Conditions, drift: Drift) -> Self {
        // Another round could have been faster if there were few, and they were far apart.
        let of_rounds =
            spread(time).min(MAX_SPREAD_OF_ROUNDS) / (conditions.rounds.max(1) as f64).sqrt();
        let unsteadiness = conditions.fixed_work_us.map_or(0.0, spread) - STEADY_SPREAD;
        Self {
            min: time.min / (1.0 + drift.share),
            median: time.median / (1.0 + drift.share),
            noise: of_rounds
                .max(NOISE_PER_SPREAD * unsteadiness)
                .max(drift.noise),
            drift: drift.share,
            unevenness: drift.unevenness,
            was_busy: conditions.machine_was_busy,
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.was_busy == Some(true)
    }

    /// The largest growth since `baseline` that the state of the caches can explain, in
    /// microseconds.
    pub(super) fn growth_from_caches(&self, baseline: &Self) -> f64 {
        let share = LUCK_OF_FASTEST_ROUND + RISE_PER_UNEVENNESS * self.unevenness;
        share * (baseline.median - baseline.min)
    }
}

/// The share by which the median is above the fastest round.
fn spread(time: Micros) -> f64 {
    (time.median / time.min - 1.0).max(0.0)
}

/// How the speed of the whole machine has changed since the baseline.
#[derive(Clone, Copy, Default)]
pub(super) struct Drift {
    /// The share by which the machine was slower. It is negative if the machine was faster.
    share: f64,
    /// The share of a time that is uncertain because of the change.
    noise: f64,
    /// The share by which the medians of most formats have moved away from their fastest rounds.
    /// Slower code does not change it, because it slows all rounds alike. It is never negative.
    unevenness: f64,
}

impl Drift {
    /// A change counts only as far as the fixed work and most of the formats agree. The fixed work
    /// alone can change with the compiler, and all formats can really become slower together.
    pub(super) fn between(saved: &[Entry], now: &[Entry]) -> Self {
        let mut of_fixed_work = None;
        let mut times = Vec::new();
        for name in FormatVariant::COMPARED.map(FormatVariant::name) {
            let figures = |entries| Entry::find(entries, &name)?.figures;
            if let Some((before, now)) = figures(saved).zip(figures(now)) {
                times.extend([(before.encode, now.encode), (before.decode, now.decode)]);
                let fixed_work = before.conditions.fixed_work_us;
                of_fixed_work = fixed_work
                    .zip(now.conditions.fixed_work_us)
                    .map(|(before, now)| now.min / before.min - 1.0);
            }
        }
        let of_formats = median_change(&times, |time| time.min);
        let unevenness = median_change(&times, |time| time.median / time.min).max(0.0);
        let Some(of_fixed_work) = of_fixed_work else {
            return Self {
                share: 0.0,
                noise: (NOISE_PER_UNEXPLAINED_CHANGE * of_formats.abs()).min(1.0),
                unevenness,
            };
        };
        // The middle one of the three is the smaller change if both have the same sign.
        let mut shares = [0.0, of_fixed_work, of_formats];
        shares.sort_by(f64::total_cmp);
        let [_, share, _] = shares;
        // The times of a machine that is twice as fast are doubled, which is a correction of 100 %.
        let correction = share.abs() / (1.0 + share).min(1.0);
        Self {
            share,
            noise: NOISE_PER_DRIFT * correction,
            unevenness,
        }
    }
}

/// The median share by which a figure has changed, over pairs of a saved and a new time.
fn median_change(times: &[(Micros, Micros)], figure: fn(Micros) -> f64) -> f64 {
    let change = |&(before, now): &(Micros, Micros)| figure(now) / figure(before) - 1.0;
    let mut changes: Vec<_> = times.iter().map(change).collect();
    changes.sort_by(f64::total_cmp);
    percentile(&changes, 50).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::baseline::entry::Figures;

    fn micros(min: f64, median: f64) -> Micros {
        Micros { min, median }
    }

    /// The formats of the default table. `compact` and its variant have their own time.
    fn entries(fixed_work: f64, compact: f64, others: f64) -> Vec<Entry> {
        let entry = |name: String| {
            let time = if name.starts_with("compact") {
                compact
            } else {
                others
            };
            let figures = Figures {
                bytes: 1,
                encode: micros(time, time),
                decode: micros(time, time),
                conditions: Conditions {
                    fixed_work_us: Some(micros(fixed_work, fixed_work)),
                    ..Conditions::default()
                },
            };
            Entry {
                name,
                figures: Some(figures),
            }
        };
        FormatVariant::COMPARED
            .map(FormatVariant::name)
            .map(entry)
            .into()
    }

    #[test]
    fn machine_has_changed_only_as_far_as_the_fixed_work_and_most_formats_agree() {
        for (fixed_work, compact, others, percent) in [
            (110.0, 110.0, 110.0, 10.0),
            (110.0, 150.0, 108.0, 8.0),
            (90.0, 100.0, 85.0, -10.0),
            (100.0, 120.0, 120.0, 0.0),
            (110.0, 110.0, 100.0, 0.0),
            (90.0, 110.0, 110.0, 0.0),
        ] {
            let now = entries(fixed_work, compact, others);
            let drift = Drift::between(&entries(100.0, 100.0, 100.0), &now);
            let found = (100.0 * drift.share).round();
            assert_eq!(found, percent, "{fixed_work} {others}");
        }
    }

    #[test]
    fn only_higher_medians_of_most_formats_add_unevenness() {
        for (time, median_of_compact, median_of_others, percent) in [
            (100.0, 100.0, 103.0, 3.0),
            (100.0, 150.0, 100.0, 0.0),
            (200.0, 200.0, 200.0, 0.0),
        ] {
            let mut now = entries(100.0, time, time);
            for entry in &mut now {
                let figures = entry.figures.as_mut().unwrap();
                figures.encode.median = if entry.name.starts_with("compact") {
                    median_of_compact
                } else {
                    median_of_others
                };
                figures.decode.median = figures.encode.median;
            }
            let saved = entries(100.0, 100.0, 100.0);
            let added = Drift::between(&saved, &now).unevenness;
            assert_eq!((100.0 * added).round(), percent);
            assert_eq!(Drift::between(&now, &saved).unevenness, 0.0);
        }
    }

    #[test]
    fn common_change_is_noise_if_the_baseline_has_no_fixed_work() {
        let mut saved = entries(100.0, 100.0, 100.0);
        for figures in saved.iter_mut().flat_map(|entry| &mut entry.figures) {
            figures.conditions.fixed_work_us = None;
        }
        for (compact, others, noise) in [
            (150.0, 150.0, 0.75),
            (150.0, 100.0, 0.0),
            (900.0, 900.0, 1.0),
        ] {
            let drift = Drift::between(&saved, &entries(100.0, compact, others));
            assert_eq!((drift.share, drift.noise), (0.0, noise));
        }
    }

    #[test]
    fn noise_grows_with_few_rounds_a_shared_core_and_a_correction() {
        for (rounds, fixed_median, speed, percent) in [
            (100, 103.0, 100.0, 1.0),
            (4, 103.0, 100.0, 5.0),
            (100, 109.0, 100.0, 20.0),
            (100, 103.0, 92.0, 4.0),
            (100, 103.0, 50.0, 50.0),
            (100, 103.0, 200.0, 50.0),
        ] {
            let conditions = Conditions {
                rounds,
                fixed_work_us: Some(micros(100.0, fixed_median)),
                ..Conditions::default()
            };
            let drift =
                Drift::between(&entries(100.0, 100.0, 100.0), &entries(speed, speed, speed));
            let reading = Reading::new(micros(speed, 1.1 * speed), conditions, drift);
            let found = [reading.min, 100.0 * reading.noise].map(f64::round);
            assert_eq!(found, [100.0, percent]);
        }
    }
}
