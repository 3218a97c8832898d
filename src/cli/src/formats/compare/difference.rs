//! [`Difference`]: one figure of one format, in the baseline and now, and what its change proves.
//!
//! Sizes are exact, so each change of a size is *real*. Of a time, the fastest round counts,
//! because other load only ever adds time. Its change is real only if it exceeds the *noise*.

use crate::args::threshold::Threshold;
use crate::formats::compare::entry::{Conditions, Figures, Micros};
use crate::output::{count, decimal, rounded_micros};

/// The least noise of a time, as a share. On an idle machine, the fastest round of most codecs
/// varies by about this much between processes.
const MIN_NOISE: f64 = 0.02;

/// If the time of the fixed work has changed, a codec's time can have changed by up to this many
/// times as much, because a codec also depends on the caches.
const NOISE_PER_DRIFT: f64 = 3.0;

/// A growth of a time is believed only if this many processes have seen it on an idle machine.
const MIN_IDLE_PROCESSES: usize = 3;

/// What is measured of each format.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Figure {
    Size,
    Encode,
    Decode,
}

impl Figure {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Size => "bytes",
            Self::Encode => "encode",
            Self::Decode => "decode",
        }
    }

    /// The name in JSON.
    pub(super) const fn field(self) -> &'static str {
        match self {
            Self::Size => "bytes",
            Self::Encode => "encode_us",
            Self::Decode => "decode_us",
        }
    }

    /// The words before the name of a format in a sentence.
    pub(super) const fn phrase(self) -> &'static str {
        match self {
            Self::Size => "size of",
            Self::Encode => "time to encode",
            Self::Decode => "time to decode",
        }
    }

    /// Formats a number of bytes, or a time in microseconds.
    pub(super) fn text(self, value: f64) -> String {
        match self {
            Self::Size => count(value as u64),
            Self::Encode | Self::Decode => rounded_micros(value),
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
pub(super) struct Difference {
    pub format: String,
    pub figure: Figure,
    pub baseline: f64,
    pub value: f64,
    /// The largest change that says nothing about the format.
    pub noise: f64,
    /// The share by which the fixed work takes longer than in the baseline. It is negative if the
    /// machine has become faster.
    pub drift: f64,
    pub obstacle: Option<Obstacle>,
    /// Whether enough processes have measured `value` that a growth can be believed.
    is_confirmed: bool,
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
            is_confirmed: true,
        }
    }

    /// Compares the times to encode and to decode. `processes` has the figures of each process that
    /// has measured the format now, and must not be empty.
    pub(super) fn of_times(format: &str, baseline: &Figures, processes: &[Figures]) -> [Self; 2] {
        let saved = baseline.conditions;
        let (busy, idle): (Vec<&Figures>, Vec<_>) =
            processes.iter().partition(|now| now.conditions.was_busy());
        let judged = idle
            .iter()
            .filter(|now| now.conditions.machine_was_busy.is_some());
        let is_confirmed = judged.count() >= MIN_IDLE_PROCESSES;
        let usable = if idle.is_empty() { &busy } else { &idle };
        let least = |figure: &dyn Fn(&Figures) -> Option<f64>| {
            usable.iter().filter_map(|now| figure(now)).reduce(f64::min)
        };
        let fixed_work = least(&|now| now.conditions.fixed_work_us);
        let drift = match saved.fixed_work_us.zip(fixed_work) {
            Some((before, now)) if before > 0.0 => now / before - 1.0,
            _ => 0.0,
        };
        let of_time = |figure, time: fn(&Figures) -> Micros| {
            let before = time(baseline).min;
            let value = least(&|now| Some(time(now).min)).unwrap_or_default();
            let lacks_idle_processes =
                idle.is_empty() || (may_have_grown(before, value) && !is_confirmed);
            let obstacle = if saved.was_busy() {
                Some(Obstacle::BusyBaseline)
            } else {
                (lacks_idle_processes && !busy.is_empty()).then_some(Obstacle::Busy)
            };
            let spread = uncertainty(time(baseline), saved)
                + least(&|now| Some(uncertainty(time(now), now.conditions))).unwrap_or_default();
            Self {
                format: format.to_owned(),
                figure,
                baseline: before,
                value,
                noise: spread.max(before * MIN_NOISE.max(NOISE_PER_DRIFT * drift.abs())),
                drift,
                obstacle,
                is_confirmed,
            }
        };
        [
            of_time(Figure::Encode, |figures| figures.encode),
            of_time(Figure::Decode, |figures| figures.decode),
        ]
    }

    pub(super) fn is_real(&self) -> bool {
        let change = self.value - self.baseline;
        self.obstacle.is_none() && change.abs() > self.noise && (change < 0.0 || self.is_confirmed)
    }

    /// Whether this is a time that another process could show to be shorter than it seems.
    pub(super) fn is_worth_measuring_again(&self) -> bool {
        match self.obstacle {
            None => self.figure != Figure::Size && may_have_grown(self.baseline, self.value),
            Some(obstacle) => obstacle == Obstacle::Busy,
        }
    }

    /// Whether a change of the machine's speed is the largest part of the noise.
    pub(super) fn is_dominated_by_drift(&self) -> bool {
        self.noise <= self.baseline * (NOISE_PER_DRIFT * self.drift.abs())
    }

    pub(super) fn judge(&self, limit: Threshold) -> Finding {
        if let Some(obstacle) = self.obstacle {
            return Finding::Incomparable(obstacle);
        }
        let is_above = |value| limit.is_exceeded_by(self.baseline, value);
        // The same codec on the machine of the baseline.
        let corrected = self.value / (1.0 + self.drift);
        if self.is_real() && is_above(self.value.min(corrected)) {
            return Finding::Above;
        }
        // With more noise than the limit, only a time that has shrunk enough can pass.
        let could_hide_growth =
            is_above(self.baseline + self.noise) && is_above(self.value + self.noise);
        if could_hide_growth || is_above(self.value.max(corrected)) {
            Finding::TooNoisy
        } else {
            Finding::Within
        }
    }

    /// An amount in percent of the baseline. `None` if the baseline is 0.
    pub(super) fn percent(&self, amount: f64) -> Option<f64> {
        (self.baseline > 0.0).then(|| 100.0 * amount / self.baseline)
    }

    pub(super) fn change_text(&self) -> String {
        let change = self.value - self.baseline;
        let sign = if change < 0.0 { '-' } else { '+' };
        match self.percent(change.abs()) {
            None => "-".to_owned(),
            Some(0.0) => "0 %".to_owned(),
            Some(percent @ ..0.1) if self.figure == Figure::Size => format!("{sign}{percent:.3} %"),
            Some(percent) => format!("{sign}{}", percent_text(percent)),
        }
    }

    pub(super) fn noise_text(&self) -> String {
        match self.percent(self.noise) {
            _ if self.obstacle.is_some() => "?".to_owned(),
            Some(percent) if self.figure != Figure::Size => percent_text(percent),
            _ => String::new(),
        }
    }

    /// The word for a real change, or an empty text.
    pub(super) fn word(&self) -> &'static str {
        match (self.figure, self.value > self.baseline) {
            _ if !self.is_real() => "",
            (Figure::Size, true) => "LARGER",
            (Figure::Size, false) => "smaller",
            (_, true) => "SLOWER",
            (_, false) => "faster",
        }
    }
}

pub(super) fn percent_text(percent: f64) -> String {
    format!("{} %", decimal(percent, usize::from(percent < 9.95)))
}

fn may_have_grown(baseline: f64, time: f64) -> bool {
    time > baseline * (1.0 + MIN_NOISE)
}

/// About how much faster than the fastest round another one could have been. That is little if the
/// median is close to the fastest round, or if there were many rounds.
fn uncertainty(time: Micros, conditions: Conditions) -> f64 {
    (time.median - time.min).max(0.0) / (conditions.rounds.max(1) as f64).sqrt()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 100 rounds on an idle machine, whose median is 3 % above the fastest.
    fn idle(min: f64) -> Figures {
        let time = Micros {
            min,
            median: 1.03 * min,
        };
        Figures {
            bytes: 100,
            encode: time,
            decode: time,
            conditions: Conditions {
                rounds: 100,
                machine_was_busy: Some(false),
                times_include_page_faults: false,
                fixed_work_us: Some(20.0),
            },
        }
    }

    fn with(min: f64, change: impl Fn(&mut Figures)) -> Figures {
        let mut figures = idle(min);
        change(&mut figures);
        figures
    }

    fn busy(min: f64) -> Figures {
        with(min, |figures| {
            figures.conditions.machine_was_busy = Some(true);
        })
    }

    fn judge(baseline: Figures, processes: &[Figures], limit: &str) -> Finding {
        let [encode, _] = Difference::of_times("compact", &baseline, processes);
        encode.judge(Threshold::parse(limit).unwrap())
    }

    #[test]
    fn growth_counts_only_if_three_idle_processes_have_it_and_none_lacks_it() {
        let judge = |processes: &[Figures]| judge(idle(100.0), processes, "3");
        let slow = idle(105.0);
        let unjudged = with(105.0, |now| now.conditions.machine_was_busy = None);
        assert_eq!(judge(&[slow; 3]), Finding::Above);
        assert_eq!(judge(&[slow, slow, slow, idle(102.9)]), Finding::Within);
        assert_eq!(
            judge(&[slow, slow, busy(105.0)]),
            Finding::Incomparable(Obstacle::Busy)
        );
        assert_eq!(judge(&[slow, slow, unjudged]), Finding::TooNoisy);
    }

    #[test]
    fn times_of_a_busy_machine_neither_pass_nor_fail() {
        for now in [50.0, 100.0, 200.0] {
            assert_eq!(
                judge(idle(100.0), &[busy(now); 3], "5"),
                Finding::Incomparable(Obstacle::Busy)
            );
            assert_eq!(
                judge(busy(100.0), &[idle(now); 3], "5"),
                Finding::Incomparable(Obstacle::BusyBaseline)
            );
        }
        let processes = [busy(150.0), idle(100.0)];
        assert_eq!(judge(idle(100.0), &processes, "5"), Finding::Within);
    }

    #[test]
    fn limit_below_the_noise_passes_only_a_time_that_has_shrunk() {
        let judge = |now| judge(idle(100.0), &[idle(now); 3], "0");
        assert_eq!(
            [97.0, 99.0, 101.0, 103.0].map(judge),
            [
                Finding::Within,
                Finding::TooNoisy,
                Finding::TooNoisy,
                Finding::Above
            ]
        );
    }

    #[test]
    fn few_uneven_rounds_have_more_noise() {
        let uneven = |rounds| {
            with(100.0, |figures| {
                figures.encode.median = 120.0;
                figures.conditions.rounds = rounds;
            })
        };
        assert_eq!(judge(uneven(5), &[idle(100.0)], "5"), Finding::TooNoisy);
        assert_eq!(judge(uneven(100), &[idle(100.0)], "5"), Finding::Within);
    }

    #[test]
    fn speed_of_the_whole_machine_neither_causes_nor_hides_a_growth() {
        for (fixed_work, now, limit, expected) in [
            (22.0, 115.0, "5", Finding::TooNoisy),
            (22.0, 150.0, "5", Finding::Above),
            (18.0, 100.0, "5", Finding::TooNoisy),
            (21.0, 105.0, "20", Finding::Within),
            (21.0, 122.0, "20", Finding::TooNoisy),
            (19.0, 118.0, "20", Finding::TooNoisy),
        ] {
            let now = with(now, |now| now.conditions.fixed_work_us = Some(fixed_work));
            assert_eq!(
                judge(idle(100.0), &[now; 3], limit),
                expected,
                "{fixed_work}"
            );
        }
    }
}
