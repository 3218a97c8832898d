//! The summary of `run --json`.

use std::time::Duration;

use leasehold_daemon::status::{CommitTimes, FormatSample, Status};
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::reports::summary::SizeSummary;
use serde::Serialize;

use crate::commands::run::continuation::Position;
use crate::commands::service::text::{Caveats, longest_outage};

/// How far a run has got. This is the whole summary if the scenario had ended before the run.
#[derive(Serialize)]
pub(crate) struct ProgressJson {
    elapsed_ms: u64,
    /// `None` if there is no scenario with an end.
    scenario: Option<ScenarioJson>,
}

#[derive(Serialize)]
struct ScenarioJson {
    position_ms: u64,
    duration_ms: u64,
    has_ended: bool,
}

impl ProgressJson {
    pub(crate) fn new(start: Position, elapsed_ms: u64) -> Self {
        let position = start.after(Duration::from_millis(elapsed_ms));
        let scenario = position.duration.map(|duration| ScenarioJson {
            position_ms: position.reached.millis(),
            duration_ms: duration.millis(),
            has_ended: position.has_ended(),
        });
        Self {
            elapsed_ms,
            scenario,
        }
    }
}

#[derive(Serialize)]
pub(super) struct SummaryJson {
    /// It has the fields of `summary` in `sizes --json`.
    stored: SizeSummary,
    #[serde(flatten)]
    progress: ProgressJson,
    real_us: u64,
    tables: u64,
    partitions: u64,
    served: u64,
    outages: u64,
    open_outages: u64,
    longest_outage_ms: u64,
    unstored_outages: u64,
    broken_assumptions: Vec<String>,
    lowest_margin_ms: Option<i64>,
    misread_batches: u64,
    format_sample: Option<FormatSample>,
    commit_times: Option<CommitTimes>,
}

impl SummaryJson {
    pub(super) fn new(
        status: Status,
        stored: SizeSummary,
        start: Position,
        caveats: &Caveats,
    ) -> Self {
        Self {
            stored,
            progress: ProgressJson::new(start, status.elapsed_ms),
            real_us: status.real_us,
            tables: status.tables,
            partitions: status.groups,
            served: status.served,
            outages: status.outages + status.open_outages,
            open_outages: status.open_outages,
            longest_outage_ms: longest_outage(&status).millis(),
            unstored_outages: caveats.unstored_outages,
            broken_assumptions: status.broken_assumptions,
            lowest_margin_ms: status.lowest_margin_ms,
            misread_batches: status.misread_batches,
            format_sample: status.format_sample,
            commit_times: status.commit_times,
        }
    }
}
