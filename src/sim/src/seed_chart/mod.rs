//! Records one simulated run as a timeline, which `check --html` draws for a person who wants to
//! see why a seed has failed.
//!
//! A [`SeedChart`] has *bars* and lines of text. A bar is a period, such as a fault, an outage or a
//! lease, and is drawn in a horizontal *lane* of the chart. The lines come from the transcript, the
//! readable log of the run's events.
//!
//! The size of a chart is bounded, however long the run is. If a chart gets too large, it drops its
//! oldest bars. Of the lines, it keeps those at the end of the run, and those that were logged soon
//! after a fault or an outage.

mod bars;
mod events;
mod processes;
mod recorder;

use std::cell::Cell;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use leasehold_format::model::time::as_micros;
use leasehold_metastorage::store::StoreError;
use leasehold_scenario::Scenario;
use serde::Serialize;

use crate::campaign::{StoreFactory, run_observed};
pub use crate::seed_chart::bars::{Bar, BarKind};
use crate::seed_chart::events::EventLines;
use crate::seed_chart::recorder::ChartRecorder;
use crate::transcript::{Filter, Transcript};

/// The data for the timeline of one run. All times count from the start of the run, on the
/// simulator's true clock and not on the clock of any process.
#[derive(Debug, Serialize)]
pub struct SeedChart {
    /// When the run ended. That is earlier than planned if an invariant was violated.
    #[serde(with = "as_micros")]
    pub end: Duration,
    /// The names of the store, the drivers and the nodes.
    pub processes: Vec<String>,
    /// The periods to draw, such as faults, outages and leases, sorted by their start.
    pub bars: Vec<Bar>,
    /// If a run has too many bars, the oldest are dropped. No bar that ends after this time was
    /// dropped. It is zero if the chart has all bars.
    #[serde(with = "as_micros")]
    pub bars_complete_from: Duration,
    /// The events of the run as lines of text, in the order in which they happened.
    pub events: Vec<String>,
    /// The number of lines that the user's filter selects, but that were left out of `events` to
    /// limit the size of the chart.
    pub omitted_events: u64,
}

impl SeedChart {
    /// Whether the chart has all bars and events that its filter selects.
    pub fn is_complete(&self) -> bool {
        self.omitted_events == 0 && self.bars_complete_from.is_zero()
    }

    /// Runs a scenario as [`run`](crate::campaign::run) does, and records its chart. Returns `None`
    /// if `stop` has ended the run.
    ///
    /// `filter` selects the events to keep. If it names a partition, the chart also shows the
    /// leases and guards of that partition.
    ///
    /// # Errors
    /// If the store can't be created.
    pub fn record(
        scenario: &Scenario,
        store_factory: StoreFactory,
        filter: Filter,
        stop: &AtomicBool,
    ) -> Result<Option<Self>, StoreError> {
        let quiet_for = Cell::new(Duration::ZERO);
        let mut lines = EventLines::default();
        let mut add_line = |line: &str| lines.push(line, quiet_for.get());
        let mut recorder = ChartRecorder::new(
            &filter,
            Transcript::new(filter.clone(), &mut add_line),
            &quiet_for,
        );
        let result = run_observed(scenario, store_factory, stop, &mut recorder)?;
        if result.is_stopped_early {
            return Ok(None);
        }
        let (processes, bars) = recorder.finish(result.elapsed);
        let (events, omitted_events) = lines.finish();
        Ok(Some(Self {
            end: result.elapsed,
            processes,
            bars_complete_from: bars.complete_from,
            bars: bars.into_sorted(),
            events,
            omitted_events,
        }))
    }
}
