//! [`run`]: one checked run of a scenario. [`Campaign`]: runs of many seeds on several threads.

use std::any::Any;
use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use leasehold_metastorage::store::{CrashableStore, StoreError};
use leasehold_scenario::{Action, Expectation, Scenario};

use crate::check::{Budgets, Checker, Invariant, Omission, PartitionTime, Violation};
use crate::cluster::Cluster;
use crate::expectations::{ExpectationResult, RunTotals, evaluate};
use crate::measure::{MetricsCollector, RunMetrics};
use crate::observer::Observer;
use crate::simulation::{Simulation, SimulationError};

/// Creates an empty store for a run.
pub type StoreFactory = fn() -> Result<Arc<dyn CrashableStore>, StoreError>;

/// Default number of seeds of a scenario with random faults.
pub const DEFAULT_SEEDS: u64 = 600;

/// Duration of a run whose scenario sets neither `duration` nor `heal`.
const DEFAULT_DURATION: Duration = Duration::from_secs(600);

/// Time that a run continues after the cluster must have recovered.
const DURATION_AFTER_RECOVERY: Duration = Duration::from_secs(5);

/// Changes the simulated time of the runs. The end of all faults and the latest random fault keep
/// their distance to the end of the run.
///
/// # Errors
/// If the time is too short for the faults: a time that is long enough, in whole seconds.
pub fn set_run_duration(scenario: &mut Scenario, duration: Duration) -> Result<(), Duration> {
    let before = run_duration(scenario);
    let move_with_end = |time: Duration| time.saturating_add(duration).saturating_sub(before);
    let mut min = Duration::ZERO;
    if let Some(heal) = &mut scenario.heal {
        min = before.saturating_sub(*heal);
        *heal = move_with_end(*heal);
    }
    if let Some(swarm) = &mut scenario.swarm {
        min = before.saturating_sub(swarm.until) + swarm.from;
        swarm.until = move_with_end(swarm.until);
    }
    // Without a duration, a run ends when the cluster must have recovered.
    if scenario.heal.is_none() || scenario.duration.is_some() {
        scenario.duration = Some(duration);
    }
    if duration > min {
        Ok(())
    } else {
        Err(Duration::from_secs(min.as_secs() + 1))
    }
}

/// The result of one run.
#[derive(Clone, PartialEq, Debug)]
pub struct RunResult {
    /// Seed of the run.
    pub seed: u64,
    /// Hash of all events.
    pub trace_hash: u64,
    /// Number of events.
    pub events: u64,
    /// Simulated time.
    pub elapsed: Duration,
    /// Number of times that each operation was executed.
    pub operations: BTreeMap<Action, u64>,
    /// Number of checks of each invariant that could have failed.
    pub checks: BTreeMap<Invariant, u64>,
    /// For how much of the time with faults the checker has demanded service.
    pub partition_time: PartitionTime,
    /// What was not checked.
    pub omissions: Vec<Omission>,
    /// Measured values.
    pub measures: RunMetrics,
    /// The results of the scenario's expectations for this run alone.
    pub expectations: Vec<ExpectationResult>,
    /// The first violation, which ended the run.
    pub violation: Option<Violation>,
    /// Whether the run was stopped before its end.
    pub is_stopped_early: bool,
}

/// Simulated time of a run: the scenario's duration, or the time until the cluster must have
/// recovered from all faults.
pub fn run_duration(scenario: &Scenario) -> Duration {
    let recovered = scenario
        .heal
        .map(|heal| heal + Budgets::of(scenario).slow_recovery + DURATION_AFTER_RECOVERY);
    scenario.duration.or(recovered).unwrap_or(DEFAULT_DURATION)
}

/// Runs a scenario until its end, the first violation, or until `stop` is set. The faults of its
/// swarm must have been drawn already, by [`Scenario::for_seed`].
///
/// # Errors
/// If the store can't be created or watched. This is not a violation.
pub fn run(
    scenario: &Scenario,
    store_factory: StoreFactory,
    stop: &AtomicBool,
    mut observer: &mut dyn Observer,
) -> Result<RunResult, StoreError> {
    run_observed(scenario, store_factory, stop, &mut observer)
}

/// An observer that may also read the state of the checker.
pub(crate) trait CheckObserver {
    /// The receiver of the events.
    fn observer(&mut self) -> &mut dyn Observer;

    /// The checker has judged an event.
    fn after_checks(&mut self, _cluster: &Cluster, _checker: &Checker) {}
}

impl CheckObserver for &mut dyn Observer {
    fn observer(&mut self) -> &mut dyn Observer {
        *self
    }
}

/// Like [`run`], with an observer that reads the checker.
pub(crate) fn run_observed(
    scenario: &Scenario,
    store_factory: StoreFactory,
    stop: &AtomicBool,
    observer: &mut impl CheckObserver,
) -> Result<RunResult, StoreError> {
    let mut simulation = Simulation::new(scenario.clone(), store_factory()?)?;
    let mut checker = Checker::new(simulation.cluster());
    let mut metrics = MetricsCollector::default();
    let until = simulation.cluster().started_at() + run_duration(scenario);
    let has_ended = |simulation: &Simulation| {
        let next = simulation.cluster().next_at();
        next.is_none_or(|at| at > until)
    };
    let mut events = 0;
    let result = catch_unwind(AssertUnwindSafe(|| {
        while !has_ended(&simulation)
            && checker.violation().is_none()
            && !stop.load(Ordering::Relaxed)
        {
            simulation.step(&mut [&mut checker, &mut metrics, observer.observer()])?;
            observer.after_checks(simulation.cluster(), &checker);
            events += 1;
        }
        if has_ended(&simulation) {
            checker.audit(simulation.cluster(), simulation.store());
        }
        Ok::<_, SimulationError>(())
    }));
    let cluster = simulation.cluster();
    let elapsed = cluster.now() - cluster.started_at();
    match result {
        Ok(Ok(())) => {}
        Ok(Err(error)) => checker.fail(elapsed, &error.to_string()),
        Err(panic) => checker.fail(elapsed, &format!("panic: {}", panic_message(&*panic))),
    }
    let operations = std::mem::take(&mut metrics.operations);
    let measures = metrics.finish(cluster);
    let totals = [RunTotals::of(&measures, elapsed)];
    let mut expectations = evaluate(&scenario.expectations, &measures, &totals);
    for result in &mut expectations {
        result.worst_seed = Some(scenario.seed);
    }
    Ok(RunResult {
        seed: scenario.seed,
        trace_hash: cluster.trace_hash(),
        events,
        elapsed,
        operations,
        checks: checker.checks().collect(),
        partition_time: checker.partition_time(),
        omissions: checker.omissions(cluster),
        measures,
        expectations,
        is_stopped_early: !has_ended(&simulation) && checker.violation().is_none(),
        violation: checker.into_violation(),
    })
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    let owned = || panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(owned).unwrap_or("without a message")
}

/// Runs of many seeds of a scenario. The runs are independent, so the result does not depend on the
/// number of threads.
pub struct Campaign<'a> {
    /// The scenario. Each seed draws its own faults from the scenario's swarm.
    pub scenario: &'a Scenario,
    /// Creates the store of each run.
    pub store_factory: StoreFactory,
    /// Number of threads.
    pub jobs: usize,
    /// Ends the campaign when set. Unfinished runs are discarded.
    pub stop: &'a AtomicBool,
}

impl Campaign<'_> {
    /// Runs a range of seeds until one of them violates an invariant. Calls `should_continue` after
    /// each run; if it returns false, no other run is started.
    ///
    /// # Errors
    /// If the store of a run can't be created.
    pub fn run(
        &self,
        seeds: Range<u64>,
        mut should_continue: impl FnMut(&CampaignSummary) -> bool,
    ) -> Result<CampaignSummary, StoreError> {
        self.run_on_threads(seeds, &mut should_continue, None)
    }

    /// Like [`run`](Self::run), but continues after a violation. Passes each run with a violation
    /// to `on_violation`, in the order in which the runs end.
    ///
    /// # Errors
    /// If the store of a run can't be created.
    pub fn run_all(
        &self,
        seeds: Range<u64>,
        mut should_continue: impl FnMut(&CampaignSummary) -> bool,
        mut on_violation: impl FnMut(&RunResult),
    ) -> Result<CampaignSummary, StoreError> {
        self.run_on_threads(seeds, &mut should_continue, Some(&mut on_violation))
    }

    /// The work of [`run`](Self::run). It is not generic, so that it is compiled in this crate,
    /// with optimisation.
    fn run_on_threads(
        &self,
        seeds: Range<u64>,
        should_continue: &mut dyn FnMut(&CampaignSummary) -> bool,
        mut on_violation: Option<&mut dyn FnMut(&RunResult)>,
    ) -> Result<CampaignSummary, StoreError> {
        let stops_at_violation = on_violation.is_none();
        let next_seed = AtomicU64::new(seeds.start);
        let is_ending = AtomicBool::new(false);
        let mut summary = CampaignSummary::default();
        let (sender, results) = mpsc::channel();
        thread::scope(|scope| {
            for _ in 0..self.jobs.max(1) {
                let sender = sender.clone();
                let next_seed = &next_seed;
                let is_ending = &is_ending;
                scope.spawn(move || {
                    while !is_ending.load(Ordering::Relaxed) && !self.stop.load(Ordering::Relaxed) {
                        let seed = next_seed.fetch_add(1, Ordering::Relaxed);
                        if seed >= seeds.end {
                            break;
                        }
                        let result = self.run_seed(seed, &mut ());
                        let is_last =
                            |run: &RunResult| stops_at_violation && run.violation.is_some();
                        if result.as_ref().map_or(true, is_last) {
                            is_ending.store(true, Ordering::Relaxed);
                        }
                        let is_unfinished = result.as_ref().is_ok_and(|run| run.is_stopped_early);
                        if is_unfinished || sender.send(result).is_err() {
                            break;
                        }
                    }
                });
            }
            drop(sender);
            for result in results {
                let result = result?;
                if let Some(on_violation) = &mut on_violation
                    && result.violation.is_some()
                {
                    on_violation(&result);
                }
                summary.add(result);
                if !should_continue(&summary) {
                    is_ending.store(true, Ordering::Relaxed);
                }
            }
            Ok(summary)
        })
    }

    /// Runs one seed.
    ///
    /// # Errors
    /// If its store can't be created.
    pub fn run_seed(
        &self,
        seed: u64,
        observer: &mut dyn Observer,
    ) -> Result<RunResult, StoreError> {
        let scenario = self.scenario.for_seed(seed);
        run(&scenario, self.store_factory, self.stop, observer)
    }
}

/// The combined results of many runs.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct CampaignSummary {
    /// Number of runs.
    pub seeds: u64,
    /// Number of events.
    pub events: u64,
    /// Simulated time.
    pub elapsed: Duration,
    /// Combined hash of all traces. It does not depend on the order of the runs.
    pub trace_hash: u64,
    /// For each operation: the number of executions, and the number of runs with at least one.
    pub operations: BTreeMap<Action, (u64, u64)>,
    /// For each invariant: the number of checks that could have failed, and the number of runs
    /// with at least one.
    pub checks: BTreeMap<Invariant, (u64, u64)>,
    /// For how much of the time with faults the checker has demanded service.
    pub partition_time: PartitionTime,
    /// What was not checked, and in how many seeds.
    pub omissions: BTreeMap<Omission, u64>,
    /// Measured values.
    pub measures: RunMetrics,
    /// The totals of each run, by seed.
    pub totals: BTreeMap<u64, RunTotals>,
    /// For each limit of the scenario's expectations, the result of the run that was worst for it.
    pub worst_runs: Vec<ExpectationResult>,
    /// Of the runs with a violation, the one with the lowest seed.
    pub failed: Option<RunResult>,
}

impl CampaignSummary {
    /// Evaluates each limit of valid expectations for all runs together.
    pub fn evaluate(&self, expectations: &[Expectation]) -> Vec<ExpectationResult> {
        let totals: Vec<_> = self.totals.values().copied().collect();
        let mut results = evaluate(expectations, &self.measures, &totals);
        for result in &mut results {
            let worst = self
                .worst_runs
                .iter()
                .find(|run| run.has_same_limit(result));
            result.worst_seed = worst.and_then(|run| run.worst_seed);
        }
        results
    }

    /// Adds a run.
    pub fn add(&mut self, result: RunResult) {
        self.seeds += 1;
        self.events += result.events;
        for omission in &result.omissions {
            *self.omissions.entry(*omission).or_default() += 1;
        }
        self.partition_time.total += result.partition_time.total;
        self.partition_time.demanded += result.partition_time.demanded;
        self.elapsed += result.elapsed;
        let rotated = result.trace_hash.rotate_left((result.seed % 64) as u32);
        self.trace_hash = self.trace_hash.wrapping_add(rotated);
        for (action, count) in result.operations.iter() {
            let (times, runs) = self.operations.entry(*action).or_default();
            *times += count;
            *runs += 1;
        }
        for (invariant, count) in result.checks.iter() {
            let (times, runs) = self.checks.entry(*invariant).or_default();
            *times += count;
            *runs += u64::from(*count > 0);
        }
        self.measures.add(&result.measures);
        if self.seeds == 1 {
            self.measures.outages = result.measures.outages.clone();
            self.measures.recorded_outages = result.measures.recorded_outages.clone();
        } else {
            self.measures.outages.clear();
            self.measures.recorded_outages.clear();
        }
        let totals = RunTotals::of(&result.measures, result.elapsed);
        self.totals.insert(result.seed, totals);
        if self.worst_runs.is_empty() {
            self.worst_runs.clone_from(&result.expectations);
        }
        for (worst, new) in self.worst_runs.iter_mut().zip(&result.expectations) {
            if new.is_worse_than(worst) {
                *worst = *new;
            }
        }
        let is_first = |failed: &RunResult| result.seed < failed.seed;
        if result.violation.is_some() && self.failed.as_ref().is_none_or(is_first) {
            self.failed = Some(result);
        }
    }
}
