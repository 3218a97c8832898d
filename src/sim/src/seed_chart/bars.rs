//! [`Bar`]: a period in one lane of a chart. [`Bars`] collects them.

use std::collections::VecDeque;
use std::time::Duration;

use leasehold_format::model::time::as_micros;
use serde::Serialize;

/// Maximum size of the bars of a chart, in JSON.
const MAX_BYTES: usize = 2_000_000;

/// Size of a bar in JSON without its texts, at most.
const BAR_BYTES: usize = 110;

/// A period in which something holds. Times are in true time since the start of the run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Bar {
    /// What the bar shows.
    pub kind: BarKind,
    /// The name of its process. Empty for an operation or an outage.
    pub process: String,
    /// Its start.
    #[serde(with = "as_micros")]
    pub from: Duration,
    /// Its end. For a lease or a guard, that can be after the end of the run.
    #[serde(with = "as_micros")]
    pub to: Duration,
    /// Its description.
    pub text: String,
    /// The end of an outage's budget. `None` for other bars, and while faults leave no way to
    /// serve.
    #[serde(skip_serializing_if = "Option::is_none", with = "as_micros")]
    pub budget: Option<Duration>,
}

/// What a [`Bar`] shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum BarKind {
    /// An operation of the scenario.
    Operation,
    /// The role or the state of a process.
    Role,
    /// The injected faults that act on a process.
    Fault,
    /// Partitions that have lost their server at about the same time.
    Outage,
    /// An outage of the chart's group.
    GroupOutage,
    /// A stored lease of the group that is not accepted yet.
    Offer,
    /// An accepted lease of the group, from when it was stored until its expiration.
    Lease,
    /// The guards that a node has given for the group with one token, until the last of them ends.
    Guard,
}

/// The bars that have ended. If they are too many, the oldest are dropped.
#[derive(Debug)]
pub(super) struct Bars {
    /// Only bars that overlap this time are kept.
    from: Duration,
    until: Option<Duration>,
    bars: VecDeque<Bar>,
    bytes: usize,
    complete_from: Duration,
}

impl Bar {
    /// A bar without length.
    pub(super) fn new(kind: BarKind, process: String, at: Duration, text: String) -> Self {
        Self {
            kind,
            process,
            from: at,
            to: at,
            text,
            budget: None,
        }
    }

    fn bytes(&self) -> usize {
        BAR_BYTES + self.process.len() + self.text.len()
    }
}

impl Bars {
    pub(super) fn new(from: Duration, until: Option<Duration>) -> Self {
        Self {
            from,
            until,
            bars: VecDeque::new(),
            bytes: 0,
            complete_from: Duration::ZERO,
        }
    }

    pub(super) fn push(&mut self, bar: Bar) {
        if bar.to < self.from || self.until.is_some_and(|until| bar.from >= until) {
            return;
        }
        self.bytes += bar.bytes();
        self.bars.push_back(bar);
        while self.bytes > MAX_BYTES
            && let Some(oldest) = self.bars.pop_front()
        {
            self.bytes -= oldest.bytes();
            self.complete_from = self.complete_from.max(oldest.to);
        }
    }

    /// The latest end of a dropped bar.
    pub(super) fn complete_from(&self) -> Duration {
        self.complete_from
    }

    pub(super) fn into_sorted(self) -> Vec<Bar> {
        let mut bars = Vec::from(self.bars);
        bars.sort_by_key(|bar| bar.from);
        bars
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::time::MICROSECOND;

    use super::*;

    #[test]
    fn too_many_bars_lose_the_oldest() {
        let day = Duration::from_secs(86_400);
        let mut bars = Bars::new(Duration::ZERO, None);
        for at in (0..50_000).map(|index| day + index * MICROSECOND) {
            let bar = Bar::new(
                BarKind::GroupOutage,
                String::new(),
                at,
                "interrupted".to_owned(),
            );
            bars.push(Bar {
                budget: Some(at),
                ..bar
            });
        }
        let complete_from = bars.complete_from();
        let bars = bars.into_sorted();
        assert_eq!(bars[0].from, complete_from + MICROSECOND);
        assert!(serde_json::to_vec(&bars).unwrap().len() <= MAX_BYTES);
    }
}
