//! Runs one seed again: to print its transcript, to find the faults that cause its violation, or to
//! draw its page. This module also saves the scenario file that replays a seed.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_scenario::Scenario;
use leasehold_sim::campaign::{Campaign, CampaignSummary, RunResult, StoreFactory, run};
use leasehold_sim::explanation::Explanation;
use leasehold_sim::seed_chart::{BarKind, SeedChart};
use leasehold_sim::shrink::shrink;
use leasehold_sim::transcript::{Filter, Transcript};

use crate::commands::check::args::Check;
use crate::commands::check::failure::Failure;
use crate::commands::check::page::SeedPage;
use crate::commands::check::progress::{Interrupt, Progress};
use crate::commands::check::report::{
    CampaignReport, ViolationReport, violation_file_stem, violation_scenario,
};
use crate::commands::check::text::describe_violation;
use crate::output::basis::Basis;
use crate::output::{CommandError, Context, file, print_message, stdout, warn};

/// If a run is too long for its page, the page shows this much before and after a failure.
const TIME_AROUND_FAILURE: Duration = Duration::from_secs(60);

impl Check {
    /// Runs the seed of `--replay`, and prints its transcript if `--trace` is given.
    pub(super) fn replay<'a>(
        &'a self,
        basis: &'a Basis,
        seed: u64,
        interrupt: &Interrupt,
    ) -> Result<CampaignReport<'a>, CommandError> {
        let drawn = basis.scenario.for_seed(seed);
        let campaign = Campaign {
            scenario: &basis.scenario,
            store_factory: self.store.factory(),
            jobs: 1,
            stop: &interrupt.is_set,
        };
        let progress = Progress::start(Some(1), None);
        let result = if self.trace {
            print_transcript(&campaign, seed, self.filter(&drawn)?)?
        } else {
            campaign.run_seed(seed, &mut ())?
        };
        let mut summary = CampaignSummary::default();
        if !result.is_stopped_early {
            summary.add(result.clone());
        }
        let elapsed = progress.finish();
        let is_interrupted = interrupt.signal().is_some();
        let mut report = CampaignReport::new(self, basis, summary, 1, elapsed, is_interrupted);
        if result.violation.is_some() {
            report.violations.push(ViolationReport {
                explanation: explain(&drawn, self.store.factory(), &result),
                result,
                shrunk: None,
                scenario_file: None,
            });
        }
        Ok(report)
    }

    /// Writes the schedule of a seed as a scenario file.
    pub(super) fn save_seed(
        &self,
        scenario: &Scenario,
        seed: u64,
        file: &Path,
    ) -> Result<(), CommandError> {
        // With `--force`, the saved file may overwrite the scenario file from which it was
        // generated.
        let inputs = self.given.files.except(&["save", "scenario"]);
        file::check(file, self.force, &inputs)?;
        let text = scenario.for_seed(seed).to_toml().context(file.display())?;
        file::write(file, text.as_bytes(), self.force)
    }

    /// Removes the faults that are not needed to cause a violation, saves the result as a scenario
    /// file, and runs it again to collect the timeline for the report.
    pub(super) fn investigate(
        &self,
        scenario: &Scenario,
        result: RunResult,
        stop: &AtomicBool,
    ) -> ViolationReport {
        let drawn = scenario.for_seed(result.seed);

        let shrunk = if self.shrink > 0 {
            print_message(&format!(
                "seed {} violates an invariant: searching for the faults that cause it",
                result.seed
            ));
            shrink(&drawn, self.store.factory(), self.shrink, stop)
        } else {
            None
        };
        let shortest = shrunk.as_ref().map_or(&drawn, |shrunk| &shrunk.scenario);
        let outcome = shrunk.as_ref().map_or(&result, |shrunk| &shrunk.outcome);
        ViolationReport {
            scenario_file: Some(save_violation(shortest, &result)),
            explanation: explain(shortest, self.store.factory(), outcome),
            result,
            shrunk,
        }
    }

    /// If `--html` is given, runs the worst seed again to record its events, and writes the page.
    /// After a violation it runs the shortened list of faults, so that the page shows the same
    /// run as the report.
    pub(super) fn write_page(
        &self,
        report: &CampaignReport<'_>,
        interrupt: &Interrupt,
    ) -> Result<(), CommandError> {
        let Some(file) = &self.html else {
            return Ok(());
        };
        let found = report.violations.first();
        let unmet = report.verdict.first_unmet();
        let seed = found
            .map(|found| found.result.seed)
            .or_else(|| unmet?.worst_seed)
            .or(self.only_seed(&report.basis.scenario));
        let Some(seed) = seed else {
            warn("no page is written, because no seed has failed: choose one with --replay");
            return Ok(());
        };
        let failure = Failure::of(&report.verdict);
        let drawn = report.basis.scenario.for_seed(seed);
        let mut filter = self.filter(&drawn)?;
        let affected = match found {
            Some(found) => found.violation().and_then(|violation| violation.group),
            None => unmet
                .and_then(|result| result.worst_moment?.group)
                .or(report.summary.measures.worst_moments.most_affected_group()),
        };
        filter.group = filter
            .group
            .or(affected)
            .or_else(|| drawn.catalog().groups().next());
        let shrunk = found.and_then(|found| found.shrunk.as_ref());
        let scenario = shrunk.map_or(&drawn, |shrunk| &shrunk.scenario);
        if interrupt.signal().is_none() {
            print_message(&format!("running seed {seed} again to draw it"));
        }
        let store = self.store.factory();
        let record =
            |filter: &Filter| SeedChart::record(scenario, store, filter.clone(), &interrupt.is_set);
        let mut chart = record(&filter)?;
        // The chart of a long run leaves out early bars and events, which can be those of the
        // failure. See the test `page_of_a_long_run_keeps_an_early_failure`.
        if let Some(Failure { moment, .. }) = failure
            && chart.as_ref().is_some_and(|chart| !chart.is_complete())
            && self.from.is_none()
            && self.until.is_none()
        {
            filter.from = moment.from.saturating_sub(TIME_AROUND_FAILURE);
            filter.until = Some(moment.to.saturating_add(TIME_AROUND_FAILURE));
            chart = record(&filter)?;
        }
        let Some(chart) = chart else {
            warn("no page is written, because the run was interrupted");
            return Ok(());
        };
        let mut kinds = chart.bars.iter().map(|bar| &bar.kind);
        if let Some(group) = self.group
            && !kinds.any(|kind| matches!(kind, BarKind::Lease | BarKind::GroupOutage))
        {
            warn(format!(
                "{group} does not exist in the time that the page shows"
            ));
        }
        let page = SeedPage {
            report,
            scenario,
            filter: &filter,
            chart: &chart,
            failure,
        };
        file::write(file, page.to_html().as_bytes(), self.force)?;
        print_message(&format!("wrote {}", file.display()));
        Ok(())
    }
}

/// Runs a seed and prints its events.
fn print_transcript(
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
fn explain(scenario: &Scenario, store: StoreFactory, result: &RunResult) -> Explanation {
    let violation = result.violation.as_ref();
    let mut explanation = Explanation::new(violation.and_then(|violation| violation.group));
    // If the store can't be created, the report has no timeline.
    let _ = run(scenario, store, &AtomicBool::new(false), &mut explanation);
    explanation
}

/// Writes the schedule of a violation as a scenario file in the current directory. Existing files
/// are kept: the new file gets a number.
fn save_violation(scenario: &Scenario, result: &RunResult) -> Result<PathBuf, String> {
    let text = violation_scenario(scenario, result)?;
    let name = violation_file_stem(result);
    let numbered = (2..1000).map(|number| format!("{name}.{number}.toml"));
    for file in [format!("{name}.toml")].into_iter().chain(numbered) {
        let path = PathBuf::from(&file);
        // An earlier run may have found the same violation.
        if path.is_file() && std::fs::read_to_string(&path).is_ok_and(|existing| existing == text) {
            return Ok(path);
        }
        if !path.exists() && !path.is_symlink() {
            let written = file::write(&path, text.as_bytes(), false);
            return written.map(|()| path).map_err(CommandError::message);
        }
    }
    Err(format!(
        "{name}.toml and 998 numbered files exist already: delete some"
    ))
}
