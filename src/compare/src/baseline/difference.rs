//! [`Difference`]: one figure of one format, in the baseline and now, and what its change proves.
//!
//! Sizes are exact, so each change of a size is *real*. Of a time, the fastest round counts,
//! because other load only ever adds time. Its change is real only if it exceeds the *noise*.
//!
//! Up to five new processes measure again while a time is more than 2 % above the baseline, or
//! while they could remove a doubt. The idle process with the lowest sum of time and noise counts.
//! A time passes if both its fastest round and its lowest median are within the limit.
//!
//! A growth is believed only if three processes have measured it on an idle machine, and if it
//! shows in the median too. It must also exceed what programs on other cores can add through the
//! shared caches. `reading.rs` estimates that amount, and the noise.

use leasehold_metadata::reports::gate::Threshold;
use leasehold_text::numbers::{growth, percent};
use serde::Serialize;

use crate::baseline::entry::Figures;
use crate::baseline::reading::{MIN_NOISE, Reading};

/// A growth of a time is believed only if this many processes have seen it on an idle machine.
const MIN_IDLE_PROCESSES: usize = 3;

/// What is measured of each format.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Figure {
    /// The encoded size, in bytes.
    #[serde(rename = "bytes")]
    Size,
    /// The time to encode, in microseconds.
    #[serde(rename = "encode_us")]
    Encode,
    /// The time to decode, in microseconds.
    #[serde(rename = "decode_us")]
    Decode,
}

impl Figure {
    /// The words before the name of a format in a sentence.
    pub(super) const fn phrase(self) -> &'static str {
        match self {
            Self::Size => "size of",
            Self::Encode => "time to encode",
            Self::Decode => "time to decode",
        }
    }
}

/// Why two times can't be compared at all.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Obstacle {
    OtherProcessor,
    BusyBaseline,
    Busy,
}

/// How a change relates to a limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Finding {
    Within,
    Above,
    /// The figure may or may not have grown by more than the limit.
    TooNoisy,
    /// The fastest round or the median is above the limit, but chance or the load of the caches
    /// could explain that.
    Unconfirmed,
    Incomparable(Obstacle),
}

/// One figure of one format in both measurements. The amounts are bytes or microseconds.
pub struct Difference {
    /// The name of the codec, or of the series of deltas.
    pub format: String,
    /// What is compared.
    pub figure: Figure,
    /// The saved amount.
    pub baseline: f64,
    /// The new amount.
    pub value: f64,
    /// The largest change that says nothing about the format.
    pub noise: f64,
    /// The [drift](Reading::drift) for which `value` is corrected.
    pub(super) drift: f64,
    pub(super) obstacle: Option<Obstacle>,
    /// The part of `noise` that no new measurement can remove.
    noise_of_baseline: f64,
    /// The highest value that enough processes vouch for, in their medians too.
    confirmed: f64,
    /// The value if it had changed like the lowest median. The fastest round of one of several
    /// processes can be lucky enough to hide a growth, but its median can't.
    pub(super) by_lowest_median: f64,
}

impl Difference {
    pub(super) fn of_size(format: &str, baseline: &Figures, now: &Figures) -> Self {
        Self {
            format: format.to_owned(),
            figure: Figure::Size,
            baseline: baseline.bytes as f64,
            value: now.bytes as f64,
            noise: 0.0,
            drift: 0.0,
            obstacle: None,
            noise_of_baseline: 0.0,
            confirmed: now.bytes as f64,
            by_lowest_median: now.bytes as f64,
        }
    }

    /// Compares a time. `readings` has one for each process that has measured it now, and the
    /// result is `None` without any.
    pub(super) fn of_time(
        format: &str,
        figure: Figure,
        baseline: Reading,
        readings: &[Reading],
        limit: Option<Threshold>,
    ) -> Option<Self> {
        let noise_of = |now: &Reading| {
            let of_now = now.noise * now.min.min(baseline.min);
            let of_both = of_now.hypot(baseline.noise * baseline.min);
            of_both.max(MIN_NOISE * baseline.min)
        };
        // Each reading proves that the codec takes no longer than this.
        let upper_bound = |now: &Reading| now.min + noise_of(now);
        let best = readings.iter().min_by(|a, b| {
            let order = a.is_busy().cmp(&b.is_busy());
            order.then(upper_bound(a).total_cmp(&upper_bound(b)))
        })?;
        let witnesses = readings.iter().filter(|now| {
            let explained = noise_of(now).max(now.growth_from_caches(&baseline));
            now.was_busy == Some(false) && now.min > baseline.min + explained
        });
        let has_witnesses = witnesses.count() >= MIN_IDLE_PROCESSES;
        // One round of the baseline can have been lucky, for example in a short boost of the clock.
        // The medians don't show such a growth. They vary more, so they get some room.
        let by_median = baseline.min * (best.median / baseline.median + MIN_NOISE);
        let idle = readings.iter().filter(|now| !now.is_busy());
        let lowest_median = idle.map(|now| now.median).fold(best.median, f64::min);
        // Load only adds time, so one idle process can show that a time is within its limit.
        let needs_witnesses = may_have_grown(baseline.min, best.min)
            && limit.is_none_or(|limit| limit.is_exceeded_by(baseline.min, best.min));
        let lacks_idle_processes = best.is_busy()
            || (needs_witnesses && !has_witnesses && readings.iter().any(Reading::is_busy));
        Some(Self {
            format: format.to_owned(),
            figure,
            baseline: baseline.min,
            value: best.min,
            noise: noise_of(best),
            drift: best.drift,
            obstacle: if baseline.is_busy() {
                Some(Obstacle::BusyBaseline)
            } else {
                lacks_idle_processes.then_some(Obstacle::Busy)
            },
            noise_of_baseline: baseline.min * baseline.noise.max(MIN_NOISE),
            confirmed: best.min.min(if has_witnesses {
                by_median
            } else {
                baseline.min
            }),
            by_lowest_median: baseline.min * lowest_median / baseline.median,
        })
    }

    /// Whether the change is proven, and not just noise.
    pub fn is_real(&self) -> bool {
        let has_shrunk = self.value < self.baseline - self.noise;
        let has_grown = self.confirmed > self.baseline + self.noise;
        self.obstacle.is_none() && (has_shrunk || has_grown)
    }

    /// Whether the fastest round has grown by more than the noise. Only [`is_real`](Self::is_real)
    /// says whether that is confirmed.
    pub fn seems_to_have_grown(&self) -> bool {
        self.obstacle.is_none() && self.value > self.baseline + self.noise
    }

    /// Whether another process could show that this time is shorter than it seems, or could remove
    /// the doubt that keeps it from being judged by `limit`.
    pub(super) fn is_worth_measuring_again(&self, limit: Option<Threshold>) -> bool {
        if let Some(obstacle) = self.obstacle {
            return obstacle == Obstacle::Busy;
        }
        let is_in_doubt = limit.is_some_and(|limit| {
            self.judge(limit) != Finding::Within && !self.is_baseline_too_noisy(limit)
        });
        self.figure != Figure::Size && (may_have_grown(self.baseline, self.value) || is_in_doubt)
    }

    pub(super) fn is_baseline_too_noisy(&self, limit: Threshold) -> bool {
        limit.is_exceeded_by(self.baseline, self.baseline + self.noise_of_baseline)
    }

    pub(super) fn judge(&self, limit: Threshold) -> Finding {
        if let Some(obstacle) = self.obstacle {
            return Finding::Incomparable(obstacle);
        }
        let is_above = |value| limit.is_exceeded_by(self.baseline, value);
        // With more noise than the limit, only a time that has shrunk enough can pass.
        let could_hide_growth =
            is_above(self.baseline + self.noise) && is_above(self.value + self.noise);
        if self.is_real() && is_above(self.confirmed) {
            Finding::Above
        } else if self.seems_to_have_grown() && is_above(self.value) {
            Finding::Unconfirmed
        } else if could_hide_growth || is_above(self.value) {
            Finding::TooNoisy
        } else if is_above(self.by_lowest_median) {
            Finding::Unconfirmed
        } else {
            Finding::Within
        }
    }

    /// An amount in percent of the baseline. `None` if the baseline is 0.
    pub fn percent(&self, amount: f64) -> Option<f64> {
        (self.baseline > 0.0).then(|| 100.0 * amount / self.baseline)
    }

    /// The change in percent, with its sign.
    pub fn change_text(&self) -> String {
        growth(self.baseline, self.value)
    }

    /// The noise in percent. It is empty for a size, and `?` for times that can't be compared.
    pub fn noise_text(&self) -> String {
        match self.percent(self.noise) {
            _ if self.obstacle.is_some() => "?".to_owned(),
            Some(noise) if self.figure != Figure::Size => percent(noise),
            _ => String::new(),
        }
    }
}

fn may_have_grown(baseline: f64, time: f64) -> bool {
    time > baseline * (1.0 + MIN_NOISE)
}

#[cfg(test)]
mod tests {
    use super::Finding::{Above, Incomparable, TooNoisy, Unconfirmed, Within};
    use super::*;

    /// A reading of an idle machine, whose median is 3 % above the fastest round.
    fn idle(min: f64) -> Reading {
        Reading {
            min,
            median: 1.03 * min,
            noise: 0.005,
            drift: 0.0,
            unevenness: 0.0,
            was_busy: Some(false),
        }
    }

    fn busy(min: f64) -> Reading {
        Reading {
            was_busy: Some(true),
            ..idle(min)
        }
    }

    fn noisy(min: f64) -> Reading {
        Reading {
            noise: 0.1,
            ..idle(min)
        }
    }

    fn difference(baseline: Reading, readings: &[Reading], limit: Option<Threshold>) -> Difference {
        Difference::of_time("compact", Figure::Encode, baseline, readings, limit).unwrap()
    }

    fn judge(baseline: Reading, readings: &[Reading], limit: &str) -> Finding {
        let limit = Threshold::parse(limit).unwrap();
        difference(baseline, readings, Some(limit)).judge(limit)
    }

    #[test]
    fn growth_counts_only_if_three_idle_processes_have_it_and_none_lacks_it() {
        let judge = |readings: &[Reading]| judge(idle(100.0), readings, "3");
        let slow = idle(105.0);
        let unjudged = Reading {
            was_busy: None,
            ..slow
        };
        assert_eq!(judge(&[slow; 3]), Above);
        assert_eq!(judge(&[slow, slow, slow, idle(102.9)]), Within);
        assert_eq!(
            judge(&[slow, slow, busy(105.0)]),
            Incomparable(Obstacle::Busy)
        );
        assert_eq!(judge(&[slow, slow, unjudged]), Unconfirmed);
        assert_eq!(judge(&[slow, slow, noisy(105.0)]), Unconfirmed);
    }

    #[test]
    fn one_lucky_round_of_the_baseline_is_no_growth() {
        let lucky = Reading {
            min: 90.0,
            ..idle(100.0)
        };
        assert_eq!(judge(lucky, &[idle(100.0); 3], "5"), Unconfirmed);
        assert_eq!(judge(lucky, &[idle(110.0); 3], "5"), Above);
    }

    #[test]
    fn one_lucky_round_of_a_new_process_hides_no_growth() {
        let lucky = Reading {
            min: 101.0,
            ..idle(105.0)
        };
        let judge = |readings: &[Reading]| judge(idle(100.0), readings, "3");
        assert_eq!(judge(&[idle(105.0), lucky, busy(100.0)]), Unconfirmed);
        assert_eq!(judge(&[lucky, idle(102.0)]), Within);
        let limit = Threshold::parse("3").ok();
        assert!(difference(idle(100.0), &[lucky], limit).is_worth_measuring_again(limit));
    }

    #[test]
    fn growth_that_the_caches_explain_is_unconfirmed() {
        let reading = |min, spread: f64, unevenness| Reading {
            median: (1.0 + spread) * min,
            unevenness,
            ..idle(min)
        };
        for (spread, now, unevenness, expected) in [
            (0.2, 109.0, 0.0, Unconfirmed),
            (0.2, 111.0, 0.0, Above),
            (0.2, 125.0, 0.02, Unconfirmed),
            (0.2, 135.0, 0.02, Above),
            (0.04, 105.0, 0.0, Above),
            (0.04, 105.0, 0.02, Unconfirmed),
        ] {
            let readings = [reading(now, spread, unevenness); 3];
            let finding = judge(reading(100.0, spread, 0.0), &readings, "3");
            assert_eq!(finding, expected, "{spread} {now} {unevenness}");
        }
    }

    #[test]
    fn times_of_a_busy_machine_neither_pass_nor_fail() {
        for now in [50.0, 100.0, 200.0] {
            assert_eq!(
                judge(idle(100.0), &[busy(now); 3], "5"),
                Incomparable(Obstacle::Busy)
            );
            assert_eq!(
                judge(busy(100.0), &[idle(now); 3], "5"),
                Incomparable(Obstacle::BusyBaseline)
            );
        }
        let readings = [busy(150.0), idle(100.0)];
        assert_eq!(judge(idle(100.0), &readings, "5"), Within);
    }

    #[test]
    fn one_idle_process_within_the_limit_passes_however_busy_the_others_were() {
        let readings = [busy(150.0), idle(110.0), busy(150.0), busy(150.0)];
        assert_eq!(judge(idle(100.0), &readings, "20"), Within);
        assert_eq!(
            judge(idle(100.0), &readings, "5"),
            Incomparable(Obstacle::Busy)
        );
        let without_limit = difference(idle(100.0), &readings, None);
        assert_eq!(without_limit.obstacle, Some(Obstacle::Busy));
    }

    #[test]
    fn limit_below_the_noise_passes_only_a_time_that_has_shrunk() {
        let judge = |now| judge(idle(100.0), &[idle(now); 3], "0");
        assert_eq!(
            [97.0, 99.0, 101.0, 103.0].map(judge),
            [Within, TooNoisy, TooNoisy, Above]
        );
    }

    #[test]
    fn large_change_is_seen_through_any_noise() {
        let wild = |min| Reading {
            noise: 2.0,
            ..idle(min)
        };
        assert_eq!(judge(idle(100.0), &[wild(10.0)], "5"), Within);
        assert_eq!(judge(idle(100.0), &[wild(1000.0); 3], "5"), Above);
    }

    #[test]
    fn time_is_measured_again_only_if_that_can_help() {
        for (baseline, now, limit, expected) in [
            (idle(100.0), idle(101.0), "5", false),
            (idle(100.0), idle(103.0), "5", true),
            (idle(100.0), noisy(100.0), "5", true),
            (idle(100.0), noisy(100.0), "20", false),
            (noisy(100.0), idle(100.0), "5", false),
            (idle(100.0), busy(100.0), "5", true),
            (busy(100.0), idle(200.0), "5", false),
        ] {
            let threshold = Threshold::parse(limit).ok();
            let is_worth =
                difference(baseline, &[now], threshold).is_worth_measuring_again(threshold);
            assert_eq!(is_worth, expected, "{} {limit}", now.min);
        }
    }
}
