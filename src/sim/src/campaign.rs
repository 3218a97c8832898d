//! Runs scenarios for `leasehold check`. [`run`] simulates one seed with the checker and the
//! metrics attached, until the scenario ends or an invariant is violated. A [`Campaign`] does that
//! for many seeds on several threads, and adds up their results in a [`CampaignSummary`].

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
use crate::cluster::outcomes::MissedOperation;
use crate::expectations::{ExpectationResult, RunTotals, evaluate};
use crate::measure::{MetricsCollector, RunMetrics};
use crate::observer::Observer;
use crate::simulation::{Simulation, SimulationError};
use crate::worst_moments::WorstMoments;

/// A function that creates an empty store. Each run calls it to get a store of its own.
pub type StoreFactory = fn() -> Result<Arc<dyn CrashableStore>, StoreError>;

/// How many seeds `leasehold check` runs for a scenario with random faults, unless the user asks
/// for another number.
pub const DEFAULT_SEEDS: u64 = 600;

/// The simulated time of a run whose scenario sets neither `duration` nor `heal`.
const DEFAULT_DURATION: Duration = Duration::from_secs(600);

/// After all faults have ended at `heal`, the cluster must recover by a deadline. A run continues
/// for this long beyond that deadline, so that the checker can see whether the cluster has
/// recovered.
const DURATION_AFTER_RECOVERY: Duration = Duration::from_secs(5);

/// Changes for how long a scenario runs. The time `heal` and the end of the period with random
/// faults move by the same amount, so the cluster has as much time to recover as before.
///
/// # Errors
/// If `duration` leaves no time for the faults, returns a duration in whole seconds that is long
/// enough.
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
    // A scenario that sets `heal` but no duration ends a fixed time after `heal`. Moving `heal`
    // above has already given such a scenario the requested length, so its duration stays unset.
    if scenario.heal.is_none() || scenario.duration.is_some() {
        scenario.duration = Some(duration);
    }
    if duration > min {
        Ok(())
    } else {
        Err(Duration::from_secs(min.as_secs() + 1))
    }
}

/// The outcome of simulating one seed of a scenario: what was checked, what was measured, and the
/// violation if there was one.
#[derive(Clone, PartialEq, Debug)]
pub struct RunResult {
    /// The seed with which this run can be repeated.
    pub seed: u64,
    /// A hash of all events of the run. The same scenario and seed always give the same hash.
    pub trace_hash: u64,
    /// How many events were simulated, such as ticks and the arrivals of messages.
    pub events: u64,
    /// The simulated time from the start of the run to its last event.
    pub elapsed: Duration,
    /// How often each kind of fault or other operation was executed.
    pub operations: BTreeMap<Action, u64>,
    /// How often each invariant was checked in a situation in which it could have failed. A count
    /// of 0 shows that the run has not tested the invariant.
    pub checks: BTreeMap<Invariant, u64>,
    /// Shows how much the run says about availability. It has the time from the first fault until
    /// `heal`, summed over all partitions, and the part of that time in which the checker would
    /// have tolerated no outage.
    pub partition_time: PartitionTime,
    /// The checks that this run had to skip, for example because no driver was working when the
    /// run ended. The report lists them, so that the user does not think they have passed.
    pub omissions: Vec<Omission>,
    /// The operations that have not happened in this run, or too late to show their effect. Random
    /// ones are included.
    pub missed_operations: Vec<MissedOperation>,
    /// The outages, renewal margins, writes and other metrics of the run.
    pub measures: RunMetrics,
    /// Whether this run, taken alone, has met each limit that the scenario sets, such as a limit
    /// on the length of outages.
    pub expectations: Vec<ExpectationResult>,
    /// The first violation, which ended the run.
    pub violation: Option<Violation>,
    /// Whether the caller's `stop` flag has ended the run before the scenario was over. This is
    /// false after a violation.
    pub is_stopped_early: bool,
}

/// For how much simulated time a scenario runs. If it sets no duration, it runs until shortly after
/// the cluster must have recovered from `heal`, or for ten minutes if it has no `heal` either.
pub fn run_duration(scenario: &Scenario) -> Duration {
    let recovered = scenario
        .heal
        .map(|heal| heal + Budgets::of(scenario).slow_recovery + DURATION_AFTER_RECOVERY);
    scenario.duration.or(recovered).unwrap_or(DEFAULT_DURATION)
}

/// Runs and checks a scenario until it ends, an invariant is violated, or `stop` is set. A panic
/// during the run is reported as a violation. If the scenario is a swarm, first call
/// [`Scenario::for_seed`], which draws its faults.
///
/// # Errors
/// Fails if the store can't be created or watched. That is a problem of the machine, not a
/// violation.
pub fn run(
    scenario: &Scenario,
    store_factory: StoreFactory,
    stop: &AtomicBool,
    mut observer: &mut dyn Observer,
) -> Result<RunResult, StoreError> {
    run_observed(scenario, store_factory, stop, &mut observer)
}

/// An observer that may also read the state of the checker. The chart of `check --html` is recorded
/// through this trait.
pub(crate) trait CheckObserver {
    /// Returns this value as an [`Observer`], so that it can be passed to `Simulation::step` and
    /// receive the events of the simulation.
    fn observer(&mut self) -> &mut dyn Observer;

    /// Called after each step of the simulation, when the checker has finished checking it.
    fn after_checks(&mut self, _cluster: &Cluster, _checker: &Checker) {}
}

impl CheckObserver for &mut dyn Observer {
    fn observer(&mut self) -> &mut dyn Observer {
        *self
    }
}

/// Runs and checks a scenario like [`run`], but lets the observer read the state of the checker
/// after each step.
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
        // The simulation could not continue, for example because it can't decode the stored leases.
        // Report that as a violation, like a panic, so that the user gets a seed with which to
        // replay it.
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
        missed_operations: cluster.missed_operations(),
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

/// Runs many seeds of one scenario in parallel. The runs are independent, so the result of each
/// seed does not depend on the number of threads.
pub struct Campaign<'a> {
    /// The scenario to run. If it is a swarm, each seed draws its own settings and faults from it.
    pub scenario: &'a Scenario,
    /// Called once for each seed, so that every run begins with an empty store of its own.
    pub store_factory: StoreFactory,
    /// How many seeds run at the same time, each on its own thread. 0 counts as 1.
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

    /// Implements both [`run`](Self::run) and [`run_all`](Self::run_all). Without `on_violation`,
    /// no further seed is started after a violation.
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

    /// Draws the faults for one seed, and runs it on the calling thread.
    ///
    /// # Errors
    /// If the store of the run can't be created.
    pub fn run_seed(
        &self,
        seed: u64,
        observer: &mut dyn Observer,
    ) -> Result<RunResult, StoreError> {
        let scenario = self.scenario.for_seed(seed);
        run(&scenario, self.store_factory, self.stop, observer)
    }
}

/// The results of many seeds of one scenario, added up for the report of `leasehold check`.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct CampaignSummary {
    /// How many runs the summary includes. Each run has its own seed.
    pub seeds: u64,
    /// How many events were simulated in all runs together.
    pub events: u64,
    /// The simulated time of all runs together.
    pub elapsed: Duration,
    /// A hash of all events of all runs. It does not depend on the order in which the runs finish.
    pub trace_hash: u64,
    /// For each kind of fault or other operation: how often it was executed, and in how many runs.
    pub operations: BTreeMap<Action, (u64, u64)>,
    /// For each invariant: how often it was checked in a situation in which it could have failed,
    /// and in how many runs.
    pub checks: BTreeMap<Invariant, (u64, u64)>,
    /// Shows how much the runs say about availability. It has the time from the first fault until
    /// `heal`, summed over all partitions and runs, and the part of that time in which the checker
    /// would have tolerated no outage.
    pub partition_time: PartitionTime,
    /// The checks that some runs could not make, each with the number of these runs.
    pub omissions: BTreeMap<Omission, u64>,
    /// The operations that all runs have missed, with the reasons of the lowest seed.
    pub missed_operations: Vec<MissedOperation>,
    /// The metrics of all runs together. They list the individual outages only if there is a
    /// single run.
    pub measures: RunMetrics,
    /// The totals of each run, such as its number of lapsed leases, by seed. They are not added
    /// up, because a scenario can set a limit such as "at most one lapse in 99% of the runs".
    pub totals: BTreeMap<u64, RunTotals>,
    /// For each limit that the scenario sets, such as one on the length of outages, the result of
    /// the run with the worst value.
    pub worst_runs: Vec<ExpectationResult>,
    /// Of the runs with a violation, the one with the lowest seed.
    pub failed: Option<RunResult>,
}

impl CampaignSummary {
    /// Checks the combined metrics of all runs against each limit in `expectations`, and names the
    /// worst seed for each limit. The expectations must come from a validated scenario.
    pub fn evaluate(&self, expectations: &[Expectation]) -> Vec<ExpectationResult> {
        let totals: Vec<_> = self.totals.values().copied().collect();
        let mut results = evaluate(expectations, &self.measures, &totals);
        for result in &mut results {
            let worst = self
                .worst_runs
                .iter()
                .find(|run| run.has_same_limit(result));
            result.worst_seed = worst.and_then(|run| run.worst_seed);
            result.worst_moment = worst.and_then(|run| run.worst_moment);
        }
        results
    }

    /// Adds the result of a finished run. All runs must be of the same scenario.
    pub fn add(&mut self, result: RunResult) {
        self.seeds += 1;
        self.events += result.events;
        for omission in &result.omissions {
            *self.omissions.entry(*omission).or_default() += 1;
        }
        let mut missed = result.missed_operations.clone();
        if self.seeds > 1 {
            let mut others = std::mem::take(&mut self.missed_operations);
            if self
                .totals
                .keys()
                .next()
                .is_some_and(|lowest| *lowest < result.seed)
            {
                std::mem::swap(&mut missed, &mut others);
            }
            missed.retain(|one| others.iter().any(|other| other.operation == one.operation));
        }
        self.missed_operations = missed;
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
            self.measures.worst_moments = result.measures.worst_moments;
        } else {
            self.measures.outages.clear();
            self.measures.recorded_outages.clear();
            self.measures.worst_moments = WorstMoments::default();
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
