//! Shows the progress of `check`, and lets a time limit or a signal end its runs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use leasehold_embed::clock::monotonic;
use leasehold_sim::campaign::CampaignSummary;
use leasehold_text::duration::{in_seconds, short_duration};

use crate::commands::check::text::{count_faults, operation_counts};
use crate::output::{CommandError, StatusLineGuard, count, counted, decimal, live, print_message};
use crate::signals::EndSignal;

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
            started_at: monotonic(),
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
        let speed = Duration::from_secs_f64(in_seconds(summary.elapsed) / seconds);
        format!(
            "{seeds} · {}/s · {} of cluster time per second · {}",
            decimal(summary.seeds as f64 / seconds, 1),
            short_duration(speed),
            counted(count_faults(summary), "fault"),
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

/// Lets a signal such as Ctrl-C stop the runs, so that `check` can still print its report. A second
/// signal ends the process at once.
#[derive(Default)]
pub(super) struct Interrupt {
    /// Tells the runs to stop. It is set by the first signal, and also if a transcript can't be
    /// written to standard output.
    pub is_set: AtomicBool,
    signal: OnceLock<EndSignal>,
}

impl Interrupt {
    pub(super) fn on_signal() -> Result<Arc<Self>, CommandError> {
        let interrupt = Arc::new(Self::default());
        let set = interrupt.clone();
        live::handle_signals(|mut signals| async move {
            let signal = signals.wait().await;
            print_message(&format!("{signal}, ending"));
            let _ = set.signal.set(signal);
            set.is_set.store(true, Ordering::Relaxed);
            signals.wait().await.exit()
        })?;
        Ok(interrupt)
    }

    pub(super) fn signal(&self) -> Option<EndSignal> {
        self.signal.get().copied()
    }
}
