//! [`Difference`]: one figure of one format, in the baseline and now, and what its change proves.
//!
//! Sizes are exact, so each change of a size is *real*. Of a time, the fastest round counts,
//! because other load only ever adds time. Its change is real only if it exceeds the *noise*.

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
        }
    }

    /// Compares a time. `readings` has one for each process that has measured it now, and the
    /// result is `None` without any.
    pub(super) fn of_time(
        format: &str,
        figure: Figure,
        baseline: Reading,
        readings: &[Reading],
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
        let witnesses = readings
            .iter()
            .filter(|now| now.was_busy == Some(false) && now.min > baseline.min + noise_of(now));
        let has_witnesses = witnesses.count() >= MIN_IDLE_PROCESSES;
        // One round of the baseline can have been lucky, for example in a short boost of the clock.
        // The medians don't show such a growth. They vary more, so they get some room.
        let by_median = baseline.min * (best.median / baseline.median + MIN_NOISE);
        let lacks_idle_processes = best.is_busy()
            || (may_have_grown(baseline.min, best.min)
                && !has_witnesses
                && readings.iter().any(Reading::is_busy));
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
        })
    }

    /// Whether the change is proven, and not just noise.
    pub fn is_real(&self) -> bool {
        let has_shrunk = self.value < self.baseline - self.noise;
        let has_grown = self.confirmed > self.baseline + self.noise;
        self.obstacle.is_none() && (has_shrunk || has_grown)
    }

    /// Whether another process could show that this time is shorter than it seems, or could remove
    /// the noise that keeps it from being judged by `limit`.
    pub(super) fn is_worth_measuring_again(&self, limit: Option<Threshold>) -> bool {
        if let Some(obstacle) = self.obstacle {
            return obstacle == Obstacle::Busy;
        }
        let is_too_noisy = limit.is_some_and(|limit| {
            self.judge(limit) == Finding::TooNoisy && !self.is_baseline_too_noisy(limit)
        });
        self.figure != Figure::Size && (may_have_grown(self.baseline, self.value) || is_too_noisy)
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
        } else if could_hide_growth || is_above(self.value) {
            Finding::TooNoisy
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
    use super::Finding::{Above, Incomparable, TooNoisy, Within};
    use super::*;

    /// A reading of an idle machine, whose median is 3 % above the fastest round.
    fn idle(min: f64) -> Reading {
        Reading {
            min,
            median: 1.03 * min,
            noise: 0.005,
            drift: 0.0,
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

    fn difference(baseline: Reading, readings: &[Reading]) -> Difference {
        Difference::of_time("compact", Figure::Encode, baseline, readings).unwrap()
    }

    fn judge(baseline: Reading, readings: &[Reading], limit: &str) -> Finding {
        difference(baseline, readings).judge(Threshold::parse(limit).unwrap())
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
        assert_eq!(judge(&[slow, slow, unjudged]), TooNoisy);
        assert_eq!(judge(&[slow, slow, noisy(105.0)]), TooNoisy);
    }

    #[test]
    fn one_lucky_round_of_the_baseline_is_no_growth() {
        let lucky = Reading {
            min: 90.0,
            ..idle(100.0)
        };
        assert_eq!(judge(lucky, &[idle(100.0); 3], "5"), TooNoisy);
        assert_eq!(judge(lucky, &[idle(110.0); 3], "5"), Above);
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
            let is_worth =
                difference(baseline, &[now]).is_worth_measuring_again(Threshold::parse(limit).ok());
            assert_eq!(is_worth, expected, "{} {limit}", now.min);
        }
    }
}
