//! [`Runs`]: the two sides of a comparison, and the elapsed time in which they are compared.

use std::ops::Range;
use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, MILLISECOND};
use thiserror::Error;

use crate::reports::baseline::elapsed::describe_period;
use crate::reports::baseline::run::Run;
use crate::reports::baseline::stops::{Stop, jitter};

/// Long runs count as equally long if they differ by at most one part in this many.
const LENGTH_PRECISION: u32 = 1_000;

/// Why two runs can't be compared as the user has asked.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct ComparisonError(pub(super) String);

impl ComparisonError {
    /// The error for a range or a store without batches.
    pub fn no_batches() -> Self {
        Self("no batch is stored in this range, so there is nothing to compare".to_owned())
    }
}

/// A baseline, and the current run that is compared with it.
pub struct Runs {
    pub(super) baseline: Run,
    pub(super) current: Run,
    /// The time that should be compared: the range that the user gave, or all that either run has.
    pub(super) wanted: Range<Duration>,
    /// The part of `wanted` that both runs have.
    pub(super) common: Range<Duration>,
}

impl Runs {
    /// `since` and `until` are times of the `current` run.
    pub fn new(
        baseline: Run,
        current: Run,
        since: ClusterTime,
        until: Option<ClusterTime>,
    ) -> Result<Self, ComparisonError> {
        let (old, new) = (&baseline.period, &current.period);
        let from = current.elapsed(since);
        let to = match until {
            Some(until) => current.elapsed(until),
            None if from > new.start => new.end,
            None => new.end.max(old.end),
        };
        let selected = from.max(new.start)..to.min(new.end);
        if selected.is_empty() || !current.has_batches_in(&selected) {
            return Err(ComparisonError::no_batches());
        }
        let common = selected.start.max(old.start)..selected.end.min(old.end);
        if common.is_empty() {
            return Err(ComparisonError(format!(
                "the runs have no elapsed time in common: the baseline has {}, and this range has \
                 {}. Choose another range, or a longer baseline",
                describe_period(old),
                describe_period(&selected)
            )));
        }
        let mut runs = Self {
            wanted: from.max(old.start.min(new.start))..to,
            common,
            baseline,
            current,
        };
        runs.common = runs.align(runs.common.clone());
        // Two runs of the same length can end a moment apart, which must not divide the last sum.
        let last_end = runs.baseline.period.end.max(runs.current.period.end);
        let end = runs.common.end;
        let divides_sum = runs.named().iter().any(|(_, run)| run.next_edge(end) > end);
        if divides_sum && until.is_none() && last_end.saturating_sub(end) <= runs.negligible_time()
        {
            runs.common.end = last_end;
        }
        Ok(runs)
    }

    /// Both runs, with their names in a sentence.
    pub(super) const fn named(&self) -> [(&'static str, &Run); 2] {
        [
            ("the baseline", &self.baseline),
            ("this run", &self.current),
        ]
    }

    fn renewal_interval(&self) -> Duration {
        let of_baseline = self.baseline.renewal_interval;
        of_baseline.max(self.current.renewal_interval)
    }

    /// The time that one run may lack, and still count as equally long.
    pub(super) fn negligible_time(&self) -> Duration {
        let length = self.common.end.saturating_sub(self.common.start);
        jitter(self.renewal_interval()).max(length / LENGTH_PRECISION)
    }

    /// Widens a period a little if it has a batch of one run, but just misses the same batch of the
    /// other.
    pub(super) fn align(&self, period: Range<Duration>) -> Range<Duration> {
        let max_distance = self.renewal_interval() / 2;
        let is_partner = |batch: Duration, outside: Duration, inside: Option<Duration>| {
            let distance = batch.abs_diff(outside);
            distance < max_distance && inside.is_none_or(|inside| distance < batch.abs_diff(inside))
        };
        let mut aligned = period.clone();
        for (one, other) in [
            (&self.baseline, &self.current),
            (&self.current, &self.baseline),
        ] {
            if let Some(batch) = one.batch_from(period.start)
                && let Some(outside) = other.batch_before(period.start)
                && is_partner(batch, outside, other.batch_from(period.start))
            {
                aligned.start = outside;
            }
            if let Some(batch) = one.batch_before(period.end)
                && let Some(outside) = other.batch_from(period.end)
                && is_partner(batch, outside, other.batch_before(period.end))
            {
                aligned.end = outside + MILLISECOND;
            }
        }
        aligned
    }

    /// The names of the runs that can lack batches, because size records were damaged.
    pub fn damaged(&self) -> impl Iterator<Item = &'static str> {
        let runs = self.named().into_iter();
        runs.filter_map(|(name, run)| self.is_damaged(run).then_some(name))
    }

    /// Whether the time to compare can lack batches of `run`, because size records were damaged.
    pub(super) fn is_damaged(&self, run: &Run) -> bool {
        run.damaged.as_ref().is_some_and(|damaged| {
            damaged.start <= self.wanted.end + self.negligible_time()
                && self.wanted.start <= damaged.end
        })
    }

    /// For each run, the first and the longest stop in the common time that the other run lacks.
    pub(super) fn unmatched_stops(&self) -> Vec<(&'static str, &Stop)> {
        let [baseline, current] = self.named();
        let mut found = Vec::new();
        for ((name, run), (_, other)) in [(baseline, current), (current, baseline)] {
            let unmatched = run.stops.iter().filter(|stop| {
                stop.overlaps(&self.common)
                    && stop.is_noticeable(run.renewal_interval)
                    && !stop.has_match(&run.stops, &other.stops, jitter(self.renewal_interval()))
            });
            let unmatched: Vec<_> = unmatched.collect();
            let Some(&first) = unmatched.first() else {
                continue;
            };
            let longer = unmatched.iter().filter(|stop| stop.length > first.length);
            found.push((name, first));
            if let Some(&longest) = longer.max_by_key(|stop| stop.length) {
                found.push((name, longest));
            }
        }
        found
    }
}
