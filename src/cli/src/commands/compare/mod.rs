//! `leasehold compare`: compares size and speed of the formats on one batch.
//!
//! The batch is called the *subject*. If a flag such as `--leases` has a list of values, the
//! command measures a batch for each value. Such a series is a *sweep*, and each of its values is a
//! *point*.
//!
//! The crate `compare` does the measuring, and compares the figures with a baseline. This file
//! chooses the report from the [`args`], and `text`, `json`, `csv` and `page` format it. What
//! several of them show is in `results`, `best`, `differences`, `ticket` and `times`.

pub(crate) mod args;
mod best;
mod csv;
mod differences;
mod json;
pub(crate) mod new_process;
mod page;
mod results;
mod text;
mod ticket;
mod times;

use leasehold_compare::baseline::differences::Differences;
use leasehold_compare::baseline::entry::Entry;
use leasehold_compare::baseline::job::{Deltas, Job};
use leasehold_compare::codec::CodecTimes;
use leasehold_compare::exchange::{ExchangeError, compare_leases, compare_requests};
use leasehold_compare::formats::{LeaseList, all_codecs, compared_codecs};
use leasehold_compare::overview::COMPACT_V2_NOTE;
use leasehold_compare::renewals::{DeltaSeries, RenewalComparison};
use leasehold_compare::rounds::Rounds;
use leasehold_compare::sketches;
use leasehold_compare::steps::StepSizes;
use leasehold_compare::subject::Subject;
use leasehold_compare::sweep::Point;
use leasehold_format::codec::Format;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_sketch::benchmark::SketchSample;

use crate::args::input_file::check_doubt;
use crate::args::user_settings::UserSettings;
use crate::commands::compare::args::{Compare, read_baseline};
use crate::commands::compare::results::{Comparison, Results};
use crate::commands::compare::times::{main_formats, print_warnings, with_progress};
use crate::output::basis::Basis;
use crate::output::live::progress_bar;
use crate::output::{
    CommandError, Context, StatusLineGuard, file, gate, print, print_json, print_message,
    print_with, warn, wrapped_text,
};

impl Compare {
    pub(crate) fn run(mut self, given: &UserSettings) -> Result<(), CommandError> {
        let (given, points) = self.resolve(given)?;
        let given = &given;
        if self.sketches {
            return self.compare_sketches();
        }
        let baseline = self.baseline.as_deref().map(read_baseline).transpose()?;
        let differences =
            baseline.map(|baseline| Differences::new(baseline, self.fail_above, self.all));
        if !points.is_empty() && self.single_batch_flag().is_none() {
            return self.sweep(given, &points, differences);
        }
        let (subject, basis) = self.load_subject(given, None)?;
        // The other text reports say in their title how a listing was read.
        let notes = subject.listing_text();
        if (self.exchange || !self.is_text()) && !notes.is_empty() {
            print_message(notes.trim_end());
        }
        let leases = subject.batch().len();
        if let Some(changed) = self.changed
            && changed > leases
        {
            return Err(CommandError::Usage(format!(
                "--changed {changed} is above the number of leases: give at most {leases}"
            )));
        }
        if self.exchange {
            return self.compare_exchange(subject.batch());
        }
        if self.steps {
            return self.print_steps(&subject);
        }
        self.compare_formats(&subject, basis.scenario.store.snapshot_every, differences)
    }

    /// Loads the batch, and says what its figures would otherwise hide.
    fn load_subject(
        &self,
        given: &UserSettings,
        point: Option<Point>,
    ) -> Result<(Subject, Basis), CommandError> {
        let (subject, basis) = self.subject.load(given, point)?;
        check_doubt(subject.name(), subject.doubt(), self.lenient)?;
        // A report in text has this note below its table.
        if !self.is_text() && Format::Compact.variant_for(subject.batch()) == Format::CompactV2 {
            warn(COMPACT_V2_NOTE);
        }
        Ok((subject, basis))
    }

    /// Measures one batch after the other, so that only one is in memory.
    fn sweep(
        &self,
        given: &UserSettings,
        points: &[Point],
        mut differences: Option<Differences>,
    ) -> Result<(), CommandError> {
        let bar = progress_bar("{msg} {wide_bar} {percent:>3} %");
        bar.set_length(100);
        let status_line = StatusLineGuard::new(&bar);
        let mut results = Results::default();
        for (index, &point) in points.iter().enumerate() {
            let name = format!("{} {}", point.title(), point.text());
            bar.set_position(0);
            bar.set_message(format!("{} of {}: {name}", index + 1, points.len()));
            // Draw the new message at once. The bar limits how often it redraws, and with a large
            // batch the next update is seconds away.
            bar.force_draw();
            let (subject, _) = self.load_subject(given, Some(point))?;
            let batch = subject.batch();
            let saved = saved_entries(differences.as_ref(), &subject, Some(point))?;
            let on_progress = &mut |done| bar.set_position((done * 100.0) as u64);
            let times =
                CodecTimes::measure(batch, compared_codecs(batch), self.rounds, on_progress);
            if let Some(differences) = &mut differences {
                let job = Job {
                    has_all_codecs: false,
                    deltas: None,
                    rounds: self.rounds,
                };
                let now = Entry::of_codecs(&times);
                let runner = new_process::runner(job, batch);
                differences.add(batch.len(), Some(point), &saved, now, runner)?;
            }
            results.add(&subject, Some(point), times);
        }
        drop(status_line);
        if self.csv {
            for note in results.listing_notes.iter().chain(&results.gaps_note) {
                print_message(&wrapped_text(note));
            }
        }

        let printed = if self.json {
            json::print_times(json::Sweep::of(&results), differences.as_ref())
        } else if self.csv {
            print_with(|out| csv::write(out, &results))
        } else if let Some(differences) = &differences {
            let changes = differences::text(differences);
            print(&format!("{}.\n{changes}", results.description))
        } else {
            print(&text::of_sweep(&results, self.rounds))
        };
        self.finish(&results, &results.rounds(), differences.as_ref(), printed)
    }

    fn compare_formats(
        &self,
        subject: &Subject,
        snapshot_every: u32,
        mut differences: Option<Differences>,
    ) -> Result<(), CommandError> {
        let saved = saved_entries(differences.as_ref(), subject, None)?;
        let times = measure(subject, self.measures_all(), self.rounds);
        let mut rounds = vec![times.rounds];
        let mut results = Results::default();
        let shown = if self.all {
            times.clone()
        } else {
            main_formats(&times)
        };
        results.add(subject, None, shown);

        let printed = if self.csv {
            if let Some(note) = &results.gaps_note {
                print_message(note);
            }
            print_with(|out| csv::write(out, &results))
        } else if self.measures_all() {
            let batch = subject.batch();
            let changed = self.changed.unwrap_or(batch.len().div_ceil(1000));
            let renewals = with_progress(|on_progress| {
                RenewalComparison::measure(batch, changed, snapshot_every, self.rounds, on_progress)
            });
            rounds.extend(renewals.rounds());
            if let Some(differences) = &mut differences {
                let now = [Entry::of_codecs(&times), Entry::of_renewals(&renewals)].concat();
                let job = Job {
                    has_all_codecs: true,
                    deltas: self.all.then_some(Deltas {
                        changed,
                        snapshot_every,
                    }),
                    rounds: self.rounds,
                };
                let runner = new_process::runner(job, batch);
                differences.add(batch.len(), None, &saved, now, runner)?;
            }
            self.print_all(subject, times, &renewals, differences.as_ref())
        } else {
            // All deltas that change no lease are alike, so one after the snapshot is enough.
            let delta = with_progress(|on_progress| {
                DeltaSeries::measure(subject.batch(), 0, 2, self.rounds, on_progress)
            });
            rounds.extend(delta.iter().map(|series| series.rounds));
            print(&text::of_batch(subject, &times, &delta, self.rounds))
        };
        self.finish(&results, &rounds, differences.as_ref(), printed)
    }

    fn print_all(
        &self,
        subject: &Subject,
        times: CodecTimes,
        renewals: &RenewalComparison,
        differences: Option<&Differences>,
    ) -> Result<(), CommandError> {
        let comparison = Comparison::new(subject.batch(), times);
        if self.json {
            let report = json::Batch::new(subject, &comparison, renewals);
            json::print_times(report, differences)
        } else if let Some(differences) = differences {
            print(&(subject.title() + &differences::text(differences)))
        } else {
            print(&text::of_all(subject, &comparison, renewals))
        }
    }

    /// Ends a report of the formats, whose printing had the result `printed`: prints the warnings,
    /// writes the page, and lets the gate decide the exit code.
    fn finish(
        &self,
        results: &Results,
        rounds: &[Rounds],
        differences: Option<&Differences>,
        printed: Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        // Each output is made even if another one fails.
        let warned = print_warnings(rounds, self.is_text());
        let written = self.html.as_ref().map_or(Ok(()), |file| {
            let page = page::to_html(results, rounds, differences);
            file::write(file, page.as_bytes(), self.force)
        });
        let verdict = differences.and_then(Differences::verdict);
        // Without a gate, times that can't be compared with the baseline only get a warning.
        if let (Some(differences), None) = (differences, &verdict) {
            for obstacle in differences.describe_obstacles() {
                warn(format_args!("the times can't be compared.\n{obstacle}"));
            }
        }
        gate::finish(verdict.as_ref(), written.and(printed).and(warned))
    }

    fn print_steps(&self, subject: &Subject) -> Result<(), CommandError> {
        let sizes = with_progress(|on_progress| StepSizes::measure(subject.batch(), on_progress));
        let sizes = sizes.context(subject.name())?;
        if self.json {
            return print_json(&json::Steps::new(subject, &sizes));
        }
        let table = text::steps::text(&sizes);
        let gaps = subject.gaps_text();
        print(&format!("{}\n{table}{gaps}", subject.title()))
    }

    /// Prints the comparison of the leases and of the requests.
    fn compare_exchange(&self, batch: &LeaseBatch) -> Result<(), CommandError> {
        let requests = with_progress(|on_progress| compare_requests(self.rounds, on_progress))?;
        let leases = with_progress(|on_progress| compare_leases(batch, self.rounds, on_progress))?;
        if self.json {
            json::print_times(json::Exchange::new(batch.len(), &leases, &requests), None)?;
        } else {
            let report = text::of_exchange(batch.len(), &leases, &requests, self.rounds, self.all);
            print(&report)?;
        }
        print_warnings(&[leases.rounds, requests.rounds], !self.json)
    }

    /// Measures both encodings on the first sample of key statistics, or on every sample with
    /// `--all` or `--json`.
    fn compare_sketches(&self) -> Result<(), CommandError> {
        let mut entries = Vec::new();
        for sample in SketchSample::all() {
            let pair =
                with_progress(|on_progress| sketches::compare(sample, self.rounds, on_progress));
            let pair = pair.map_err(|error| CommandError::Failed(error.to_string()))?;
            if !self.json {
                let separator = if entries.is_empty() { "" } else { "\n" };
                let table = text::of_sketches(&pair, self.rounds);
                print(&format!("{separator}{table}"))?;
            }
            entries.extend(pair);
            if !self.all && !self.json {
                break;
            }
        }
        if self.json {
            json::print_times(json::Sketches::of(&entries), None)?;
        }
        let rounds: Vec<_> = entries.iter().map(|entry| entry.rounds).collect();
        print_warnings(&rounds, !self.json)
    }
}

/// What the baseline has of this batch. Call it before measuring, so that a wrong baseline is
/// refused at once.
fn saved_entries(
    differences: Option<&Differences>,
    subject: &Subject,
    point: Option<Point>,
) -> Result<Vec<Entry>, CommandError> {
    let Some(differences) = differences else {
        return Ok(Vec::new());
    };
    let entries = differences.baseline.entries(subject, point);
    entries.map_err(|mismatch| CommandError::Usage(mismatch.to_string()))
}

/// Measures the codecs of the default report, or those of `--all`.
fn measure(subject: &Subject, shows_all: bool, rounds: Option<u32>) -> CodecTimes {
    let batch = subject.batch();
    let mut codecs = if shows_all {
        all_codecs(batch)
    } else {
        compared_codecs(batch)
    };
    if !shows_all && subject.is_reference() {
        codecs.extend(LeaseList::Borrowed.codecs(&[Format::Compact], batch));
    }
    with_progress(|on_progress| CodecTimes::measure(batch, codecs, rounds, on_progress))
}

impl From<ExchangeError> for CommandError {
    fn from(error: ExchangeError) -> Self {
        Self::Failed(error.to_string())
    }
}
