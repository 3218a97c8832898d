//! [`SeedChart`]: one run as bars and events on a time axis. `check --html` draws it.
//!
//! A chart has a bounded size, however long the run is. It keeps the latest bars, and the events
//! that follow faults and outages most closely.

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

/// What happened in one run. Times are in true time since its start.
#[derive(Debug, Serialize)]
pub struct SeedChart {
    /// The end of the run. A violation ends it.
    #[serde(with = "as_micros")]
    pub end: Duration,
    /// The names of the store, the drivers and the nodes.
    pub processes: Vec<String>,
    /// The bars, ascending by their start.
    pub bars: Vec<Bar>,
    /// Bars that end before this time may be left out.
    #[serde(with = "as_micros")]
    pub bars_complete_from: Duration,
    /// Lines of the transcript, in their order.
    pub events: Vec<String>,
    /// Number of lines that the filter selects, but that are left out.
    pub omitted_events: u64,
}

impl SeedChart {
    /// Runs a scenario as [`run`](crate::campaign::run) does. `filter` selects the events, and the
    /// group whose leases and guards the chart has. Returns `None` if `stop` has ended the run.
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
            bars_complete_from: bars.complete_from(),
            bars: bars.into_sorted(),
            events,
            omitted_events,
        }))
    }
}
