//! The bars of a chart. A [`Bar`] is a period on the timeline of a run, such as a fault or a lease.
//! [`Bars`] collects the finished ones, and limits their total size.

use std::collections::VecDeque;
use std::time::Duration;

use leasehold_format::model::time::as_micros;
use serde::Serialize;

/// The maximum number of bytes that all bars of a chart may take in JSON.
const MAX_BYTES: usize = 2_000_000;

/// An upper bound for the bytes of one bar in JSON, not counting its fields `process` and `text`.
const BAR_BYTES: usize = 110;

/// A period on the timeline of a run, such as a fault, an outage or a lease. Times count from the
/// start of the run, on the simulator's true clock.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Bar {
    /// The kind of period, which determines where and how the bar is drawn.
    pub kind: BarKind,
    /// The name of the process to which the bar belongs. Empty for an operation or an outage.
    pub process: String,
    /// When the period begins, counted from the start of the run.
    #[serde(with = "as_micros")]
    pub from: Duration,
    /// When the period ends. For a lease or a guard, this can be after the end of the run.
    #[serde(with = "as_micros")]
    pub to: Duration,
    /// The label for the reader of the chart, such as "standby" or "3 partitions interrupted".
    pub text: String,
    /// For an outage, the time by which the checker requires it to end. If no fault explains the
    /// outage, this is the time at which it began. `None` for other kinds of bar, and for an
    /// outage that is allowed to go on because the partition has no working driver, store or
    /// replica.
    #[serde(skip_serializing_if = "Option::is_none", with = "as_micros")]
    pub budget: Option<Duration>,
}

/// The kinds of period that a [`Bar`] can show. The *selected partition* is the one that the
/// chart's filter names.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum BarKind {
    /// An operation that the scenario has executed, such as the injection of a fault, or the end of
    /// all faults at `heal`.
    Operation,
    /// A period in which a process has one role or state, such as "active", "standby" or "down".
    Role,
    /// A period in which injected faults act on a process. A new bar begins whenever one of these
    /// faults starts or ends.
    Fault,
    /// The common outage of all partitions that have stopped being served at about the same time.
    Outage,
    /// An outage of the one partition that the chart's filter selects.
    GroupOutage,
    /// A lease that is stored but not accepted yet. It is shown only for the partition that the
    /// chart's filter selects.
    Offer,
    /// An accepted lease of the selected partition, from when it was stored as accepted until its
    /// expiration.
    Lease,
    /// The period in which a node has given out guards with one fencing token for the selected
    /// partition. It lasts until the last of these guards ends.
    Guard,
}

/// Collects the finished bars of a chart. When they exceed [`MAX_BYTES`], the oldest are dropped.
#[derive(Debug)]
pub(super) struct Bars {
    /// The start of the time range that the user wants to see. Only bars that overlap the range
    /// from `from` to `until` are kept.
    from: Duration,
    until: Option<Duration>,
    bars: VecDeque<Bar>,
    bytes: usize,
    /// The time from which the chart is complete. Old bars are dropped when the chart gets too
    /// large, and this is the latest end of any dropped bar. Zero if none was dropped.
    pub complete_from: Duration,
}

impl Bar {
    /// Creates a bar that begins and ends at `at`. The caller can extend it by setting `to`.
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
            let text = "interrupted".to_owned();
            let mut bar = Bar::new(BarKind::GroupOutage, String::new(), at, text);
            bar.budget = Some(at);
            bars.push(bar);
        }
        let complete_from = bars.complete_from;
        let bars = bars.into_sorted();
        assert_eq!(bars[0].from, complete_from + MICROSECOND);
        assert!(serde_json::to_vec(&bars).unwrap().len() <= MAX_BYTES);
    }
}
