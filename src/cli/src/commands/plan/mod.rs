//! `leasehold plan`: forecasts margins, outages and sizes of a cluster.
//!
//! The simulator crate computes the forecast from a `Trial`, which is the cluster in a state where
//! all leases are granted and no fault is active. This module builds a trial for each model, and
//! runs the simulations in parallel. With `--sweep` it does that for each combination of the values
//! of one or two settings, and calls each combination a *cell*.
//!
//! The flags are in `args.rs`. `verdict.rs` and `sweep_verdict.rs` write the opening sentences, and
//! `summary.rs` completes them to the short answer. The details of `--all` come from `text.rs`,
//! `side_by_side.rs` or `sweep.rs`.

pub(crate) mod args;
mod chart;
mod json;
mod page;
mod problems;
mod progress;
mod report;
mod settings;
mod side_by_side;
mod summary;
mod sweep;
mod sweep_report;
mod sweep_verdict;
mod text;
mod verdict;

use leasehold_embed::clock::wall_clock;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::config::Surroundings;
use leasehold_sim::plan::failures::Failure;
use leasehold_sim::plan::margin::Margin;
use leasehold_sim::plan::storage::StorageForecast;
use leasehold_sim::plan::sweep::{Cell, Point, Sweep, to_flags};
use leasehold_sim::plan::tolerances::Cause;
use leasehold_sim::plan::trial::Trial;

use crate::args::user_settings::UserSettings;
use crate::commands::plan::args::Plan;
use crate::commands::plan::json::{ModelsJson, ReportJson, SweepJson};
use crate::commands::plan::progress::simulate_all;
use crate::commands::plan::report::Report;
use crate::commands::plan::settings::ListedSettings;
use crate::commands::plan::sweep_report::SweepReport;
use crate::output::basis::{Basis, SIMULATED};
use crate::output::{self, CommandError, Context, count, file};

/// Maximum number of partitions. Each takes about 1 kB of memory.
const MAX_PARTITIONS: u64 = 2_000_000;

impl Plan {
    pub(crate) fn run(self, given: &UserSettings) -> Result<(), CommandError> {
        if let Some(file) = &self.html {
            file::check(file, self.force, &given.files.except(&["html"]))?;
        }
        let mut models = given.for_each_model()?;
        self.apply_sweep(&mut models)?;
        self.apply_leases(&mut models)?;
        let stored = self.cluster.load()?;
        if has_operations(given, &stored) {
            output::warn(
                "this forecast leaves out the operations of the scenario.\nTo include new tables, use --tables-per-day.",
            );
        }
        let bases = models.iter().map(|given| self.basis(&stored, given));
        let mut bases: Vec<_> = bases.collect::<Result<_, _>>()?;
        // If only the distribution zones have leases in one model, drop the tables in all models,
        // so that they are compared on the same leases.
        let has_only_zones = |basis: &Basis| basis.scenario.has_only_zone_leases();
        if bases.iter().any(has_only_zones) {
            for basis in &mut bases {
                basis.scenario.cluster.tables = 0;
            }
        }
        let trials: Vec<_> = bases.iter_mut().map(|basis| self.trial(basis)).collect();
        match (&self.sweep, &bases[..], &trials[..]) {
            (None, ..) => self.print_reports(&bases, &trials),
            (Some(sweep), [basis], [trial]) => self.print_sweep(basis, trial, sweep),
            _ => Err(CommandError::Usage(
                "--sweep takes one model: run it once for each".to_owned(),
            )),
        }
    }

    /// The cluster with the given settings and without faults, validated.
    fn basis(&self, stored: &Basis, given: &UserSettings) -> Result<Basis, CommandError> {
        let basis = self.without_faults(stored.with(&given.settings)?)?;
        basis.check_effects()?;
        let surroundings = match self.sweep {
            // With `--sweep`, a clock skew above `max-skew` does not fail the command. `trial_at`
            // marks the affected combinations as invalid instead.
            Some(_) => basis.scenario.surroundings(),
            None => surroundings_with_clocks(&basis),
        };
        given.check_timings(&basis.settings, surroundings)?;
        let scenario = &basis.scenario;
        scenario.validate().map_err(|error| given.error(error))?;
        match scenario.objects().into_values().map(u64::from).sum() {
            1..=MAX_PARTITIONS => Ok(basis),
            partitions => Err(CommandError::Usage(format!(
                "the cluster has {} partitions, but this command takes 1 to {}",
                count(partitions),
                count(MAX_PARTITIONS)
            ))),
        }
    }

    /// Removes the operations of a cluster, and gives it the zones of `--availability-zone`.
    fn without_faults(&self, mut basis: Basis) -> Result<Basis, CommandError> {
        let scenario = &mut basis.scenario;
        scenario.operations = Vec::new();
        scenario.swarm = None;
        if !self.availability_zone.is_empty() {
            scenario.availability_zones = self.given_zones(&scenario.process_names())?;
        }
        Ok(basis)
    }

    /// Builds the fault-free cluster from which the simulations start. It also writes the clock
    /// skew that the forecast assumes back into the scenario, so that the report lists that value.
    fn trial(&self, Basis { scenario, settings }: &mut Basis) -> Trial {
        let clock_skew = settings
            .is_given("clock-skew")
            .then_some(scenario.clocks.max_offset);
        let trial = Trial::new(scenario, clock_skew, self.age);
        scenario.clocks.max_offset = trial.clock_skew();
        trial
    }

    /// The cluster of one combination of a sweep. It is the same as if the values of that
    /// combination were flags.
    fn trial_at(&self, basis: &Basis, point: &Point) -> Result<Trial, CommandError> {
        let mut basis = self.without_faults(basis.with(&to_flags(point))?)?;
        let config = basis.scenario.config();
        config.validate_timings(surroundings_with_clocks(&basis))?;
        basis.scenario.validate()?;
        Ok(self.trial(&mut basis))
    }

    /// Prints the report of one model, or those of several side by side.
    fn print_reports(&self, bases: &[Basis], trials: &[Trial]) -> Result<(), CommandError> {
        let reports = bases.iter().zip(trials).map(|(basis, trial)| {
            self.report(basis, trial, Failure::all_for(trial, trials, self.pause))
        });
        match (&reports.collect::<Result<Vec<_>, _>>()?[..], self.json) {
            ([report], true) => output::print_json(&ReportJson::of(report)),
            ([report], false) if self.all => output::print(&text::of_report(report)),
            (reports, true) => {
                let models = reports.iter().map(ReportJson::of).collect();
                output::print_json(&ModelsJson { models })
            }
            (reports, false) if self.all => output::print(&side_by_side::to_text(reports)),
            (reports, false) => output::print(&summary::of_reports(reports)),
        }
    }

    fn report<'a>(
        &self,
        basis: &'a Basis,
        trial: &'a Trial,
        mut failures: Vec<Failure>,
    ) -> Result<Report<'a>, CommandError> {
        let capacity = self.capacity(&trial.scenario)?;
        let hour = trial.simulate_hour().context("simulation")?;
        let margin = Margin::of(trial, &hour).context("simulation")?;
        if margin.lapses_at_p99 {
            failures.clear();
        }
        let causes: &[Cause] = if self.all || self.json {
            &Cause::ALL
        } else {
            &[]
        };
        Ok(Report {
            basis,
            trial,
            now: match self.cluster.flag() {
                Some(_) => trial.state.time.time(),
                None => wall_clock().to_cluster_time().floor_millis(),
            },
            margin,
            tolerances: simulate_all(trial, "tolerances", causes, &|cause| {
                cause.find_tolerance(trial)
            })?,
            failures: simulate_all(trial, "failures", &failures, &|failure| failure.cost(trial))?,
            storage: StorageForecast::of(trial, &hour, capacity).context("simulation")?,
            settings: ListedSettings::new(self, basis, SIMULATED, capacity),
        })
    }

    fn print_sweep(&self, basis: &Basis, trial: &Trial, sweep: &Sweep) -> Result<(), CommandError> {
        let capacity = self.capacity(&trial.scenario)?;
        let forecast = |point: &Point| match self.trial_at(basis, point) {
            Ok(trial) => Cell::of(point, &trial, capacity),
            Err(error) => Ok(Cell::invalid(point, error.message())),
        };
        let mut cells = simulate_all(trial, "combinations", &sweep.points(), &forecast)?;
        sweep.recommend(&mut cells);
        let fixed = sweep::fixed_settings(basis, sweep)?;
        let report = SweepReport {
            basis,
            trial,
            capacity,
            sweep,
            cells,
            settings: ListedSettings::new(self, basis, &fixed, capacity),
            fixed,
        };
        // Each output is made even if the other one fails.
        let written = self.html.as_ref().map_or(Ok(()), |file| {
            file::write(file, page::to_html(&report).as_bytes(), self.force)
        });
        let printed = if self.json {
            output::print_json(&SweepJson::of(&report))
        } else if self.csv {
            output::print_with(|out| json::write_csv(out, &report))
        } else if self.all {
            output::print(&report.to_text())
        } else {
            output::print(&report.to_short_text())
        };
        written.and(printed)
    }
}

/// Whether a given scenario has operations, or the stored cluster runs a scenario.
fn has_operations(given: &UserSettings, stored: &Basis) -> bool {
    let state = stored.scenario.initial_state.as_ref();
    given.settings.is_given("operation")
        || state.is_some_and(|state| {
            state.catalog.record().settings.operations_from != ClusterTime::ZERO
        })
}

/// The conditions against which the timings are validated, including a given `clock-skew`. A
/// scenario of `check` may have clocks that differ by more than `max-skew`, but a forecast may not.
fn surroundings_with_clocks(basis: &Basis) -> Surroundings {
    let mut surroundings = basis.scenario.surroundings();
    if basis.settings.is_given("clock-skew") {
        surroundings.clock_skew = basis.scenario.clocks.max_offset;
    }
    surroundings
}
