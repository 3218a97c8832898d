//! What `check` prints while it simulates: the progress of the seeds, or with `--trace` the
//! transcript of one run, which has a line for each event. This module also repeats a failed run to
//! collect the timeline for its report.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use leasehold_format::model::time::DurationExt;
use leasehold_scenario::Scenario;
use leasehold_sim::campaign::{Campaign, CampaignSummary, RunResult, StoreFactory, run};
use leasehold_sim::explanation::Explanation;
use leasehold_sim::transcript::{Filter, Transcript};

use crate::commands::check::report::{describe_violation, operation_counts};
use crate::output::{
    CommandError, StatusLineGuard, count, counted, decimal, live, print_message, short_duration,
    stdout,
};

/// Interval of progress lines if standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Interval of redrawing on a terminal.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

/// Shows on standard error how many seeds have run, and keeps track of `--time-limit`.
pub(crate) struct Progress {
    /// The number of seeds to run. `None` if only `--time-limit` ends the check.
    total_seeds: Option<u64>,
    time_limit: Option<Duration>,
    started_at: Instant,
    last_shown: Duration,
    bar: ProgressBar,
    _status_line: StatusLineGuard,
}

impl Progress {
    pub(crate) fn start(total_seeds: Option<u64>, time_limit: Option<Duration>) -> Self {
        let bar = live::progress_bar("{wide_msg}\n{prefix}");
        Self {
            total_seeds,
            time_limit,
            started_at: now(),
            last_shown: Duration::ZERO,
            _status_line: StatusLineGuard::new(&bar),
            bar,
        }
    }

    /// Shows the progress, at most once per interval.
    pub(crate) fn show(&mut self, summary: &CampaignSummary) {
        let elapsed = self.started_at.elapsed();
        let interval = if self.bar.is_hidden() {
            LINE_INTERVAL
        } else {
            REDRAW_INTERVAL
        };
        if elapsed < self.last_shown + interval {
            return;
        }
        self.last_shown = elapsed;
        let line = self.line(summary, elapsed);
        if self.bar.is_hidden() {
            print_message(&line);
        } else {
            self.bar.set_message(line);
            self.bar.set_prefix(operation_counts(summary, |_| true));
        }
    }

    fn line(&self, summary: &CampaignSummary, elapsed: Duration) -> String {
        let seconds = elapsed.as_secs_f64().max(1e-3);
        let seeds = match self.total_seeds {
            Some(total) => format!("{}/{}", count(summary.seeds), counted(total, "seed")),
            None => counted(summary.seeds, "seed"),
        };
        let faults: u64 = summary
            .operations
            .iter()
            .filter(|(action, _)| action.is_fault())
            .map(|(_, (times, _))| times)
            .sum();
        let speed = Duration::from_secs_f64(summary.elapsed.micros() as f64 / 1e6 / seconds);
        format!(
            "{seeds} · {}/s · {} of cluster time per second · {}",
            decimal(summary.seeds as f64 / seconds, 1),
            short_duration(speed),
            counted(faults, "fault"),
        )
    }

    pub(crate) fn is_time_up(&self) -> bool {
        self.time_limit
            .is_some_and(|limit| self.started_at.elapsed() >= limit)
    }

    /// Clears the progress. Returns the elapsed real time.
    pub(crate) fn finish(&self) -> Duration {
        self.bar.finish_and_clear();
        self.started_at.elapsed()
    }
}

#[allow(clippy::disallowed_methods, reason = "progress is in real time")]
fn now() -> Instant {
    Instant::now()
}

/// Runs a seed and prints its events.
pub(crate) fn print_transcript(
    campaign: &Campaign<'_>,
    seed: u64,
    filter: Filter,
) -> Result<RunResult, CommandError> {
    let mut out = stdout();
    let mut failed = None;
    let mut write_line = |line: &str| {
        if failed.is_none() {
            failed = writeln!(out, "{line}").err();
            // Stop the run if the write has failed, because the rest of the transcript could not be
            // printed either.
            campaign.stop.fetch_or(failed.is_some(), Ordering::Relaxed);
        }
    };
    let mut transcript = Transcript::new(filter, &mut write_line);
    let result = campaign.run_seed(seed, &mut transcript)?;
    let end = match &result.violation {
        Some(violation) => describe_violation(violation),
        None => format!(
            "trace {:016x}: {} events\n",
            result.trace_hash, result.events
        ),
    };
    let flushed = out.write_all(end.as_bytes()).and_then(|()| out.flush());
    match failed.or(flushed.err()) {
        Some(error) => Err(CommandError::from_output_error(error)),
        None => Ok(result),
    }
}

/// Repeats the run of a violation, and collects what explains it.
pub(crate) fn explain(scenario: &Scenario, store: StoreFactory, result: &RunResult) -> Explanation {
    let mut explanation = Explanation::new(
        result
            .violation
            .as_ref()
            .and_then(|violation| violation.group),
    );
    // If the store can't be created, the report has no timeline.
    let _ = run(scenario, store, &AtomicBool::new(false), &mut explanation);
    explanation
}
