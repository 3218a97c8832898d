//! [`Failure`]: the moment of a run at which the page of `check --html` opens if an expectation is
//! not met.

use leasehold_format::model::time::DurationExt;
use leasehold_scenario::{Limit, Measure};
use leasehold_sim::expectations::ExpectationResult;
use leasehold_sim::verdict::Verdict;
use leasehold_sim::worst_moments::Moment;
use leasehold_text::duration::{precise_duration, seconds};
use serde::Serialize;

use crate::commands::check::expectations;

/// An expectation that is not met, and the worst moment of its worst seed.
#[derive(Clone, Copy)]
pub(crate) struct Failure<'a> {
    result: &'a ExpectationResult,
    pub moment: Moment,
}

/// The data from which `page.js` marks a failure. Times are in microseconds.
#[derive(Serialize)]
pub(crate) struct FailureMark {
    from: u64,
    to: u64,
    /// The place of the red line. For an outage, it is the time by which the outage had to end.
    limit: u64,
    label: String,
}

impl<'a> Failure<'a> {
    /// `None` if all expectations are met, or if no single moment is to blame.
    pub(crate) fn of(verdict: &'a Verdict) -> Option<Self> {
        let result = verdict.first_unmet().filter(|result| result.is_failed())?;
        Some(Self {
            result,
            moment: result.worst_moment?,
        })
    }

    /// What has happened at that moment, as a noun.
    const fn name(&self) -> &'static str {
        match self.result.measure {
            Measure::Unserved => "longest outage",
            Measure::Margin => "smallest margin",
            Measure::Expiries => "first lapse",
            Measure::Moves => "first move",
            Measure::BytesPerDay => "worst moment",
        }
    }

    /// The sentence above the chart.
    pub(crate) fn describe(&self) -> String {
        let Moment { group, from, to } = self.moment;
        let partition = group.map_or(String::new(), |group| format!(" in {group}"));
        let [start, end] = [from, to].map(|time| seconds(time.floor_millis(), 3));
        let time = if from == to {
            format!("at {start}")
        } else {
            let length = precise_duration(self.moment.length());
            format!("from {start} to {end}, which is {length}")
        };
        format!("The {} of this seed is{partition} {time}.", self.name())
    }

    pub(crate) fn mark(self) -> FailureMark {
        let Moment { from, to, .. } = self.moment;
        let limit_text = format!("limit: {}", expectations::limit(self.result));
        let (limit, label) = match (self.result.measure, self.result.limit) {
            (Measure::Unserved, Limit::AtMost(max)) => {
                (from.micros().saturating_add(max), limit_text)
            }
            _ => (from.micros(), format!("{}, {limit_text}", self.name())),
        };
        FailureMark {
            from: from.micros(),
            to: to.micros(),
            limit,
            label,
        }
    }
}
