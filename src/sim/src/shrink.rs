//! Reduces a failed run to the few faults that matter. A random scenario has many faults, most of
//! which have nothing to do with the violation. `leasehold check` calls [`shrink`], which tries
//! simpler versions of the scenario (*candidates*), and keeps each one that still violates the same
//! invariant. The *schedule* is the scenario's list of faults and other operations.
//!
//! This is delta debugging: see Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing
//! Input" (2002). All candidates use the seed of the failed run, so that one number identifies the
//! violation, its saved file and its replay.
//!
//! A candidate must keep each [assumption](crate::assumptions) of the safety argument that the
//! original scenario has kept. Otherwise a real bug could be reported as the result of a forbidden
//! setting, such as a latency that varies too much for the takeover time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_format::model::time::{DurationExt, MILLISECOND};
use leasehold_scenario::{Operation, Scenario};

use crate::assumptions::Assumptions;
use crate::campaign::{RunResult, StoreFactory, run, run_duration};
use crate::check::{Invariant, Violation};

/// Removing a fault can delay the violation. So each attempt with a simplified scenario runs this
/// long beyond the time at which the violation has happened so far.
const EXTRA_DURATION: Duration = Duration::from_secs(30);

/// The search stops when its runs have simulated this many events in total, which takes a few
/// minutes of computing time.
const MAX_EVENTS: u64 = 200_000_000;

/// The simplest scenario that [`shrink`] has found to violate the same invariant as the original
/// one.
#[derive(Clone, PartialEq, Debug)]
pub struct ShrinkResult {
    /// The simplified scenario. Its duration is cut so that it ends within a second after the
    /// violation.
    pub scenario: Scenario,
    /// The result of running the simplified scenario, which includes the violation.
    pub outcome: RunResult,
    /// How many simplified scenarios the search has run, including those that it rejected.
    pub runs: u32,
}

/// Removes and simplifies the faults of a scenario for as long as it still violates the same
/// invariant. The search ends early after `max_runs` runs, or when `stop` is set. Returns `None` if
/// the scenario violates nothing, or if no store can be created.
pub fn shrink(
    scenario: &Scenario,
    store_factory: StoreFactory,
    max_runs: u32,
    stop: &AtomicBool,
) -> Option<ShrinkResult> {
    let mut assumptions = Assumptions::default();
    let outcome = run(scenario, store_factory, stop, &mut assumptions).ok()?;
    let violation = outcome.violation.clone()?;
    let mut search = Search {
        store_factory,
        stop,
        events: 0,
        runs: 0,
        max_runs,
        invariant: violation.invariant,
        assumptions,
        violation_time: Duration::ZERO,
        max_duration: run_duration(scenario),
        best: scenario.clone(),
        outcome: outcome.clone(),
    };
    search.set_best(scenario.clone(), outcome, &violation);
    search.drop_later_operations();
    loop {
        let before = search.best.clone();
        search.drop_operations();
        search.reset_settings();
        search.simplify_operations();
        if search.best == before || search.is_over() {
            break;
        }
    }
    Some(ShrinkResult {
        scenario: search.best,
        outcome: search.outcome,
        runs: search.runs,
    })
}

/// The state of the search. `best` is the simplest scenario so far that violates `invariant`.
struct Search<'a> {
    store_factory: StoreFactory,
    stop: &'a AtomicBool,
    events: u64,
    runs: u32,
    max_runs: u32,
    invariant: Invariant,
    /// The assumptions of the safety argument, such as "clocks agree", that the run of `best` has
    /// broken. A simpler scenario is rejected if it breaks any others.
    assumptions: Assumptions,
    /// The simulated time from the start of the run of `best` to its violation.
    violation_time: Duration,
    /// The duration of the original scenario. No simplified scenario runs for longer. Some
    /// violations are only found when a run ends, so without this limit each successful attempt
    /// would make the scenario longer by [`EXTRA_DURATION`].
    max_duration: Duration,
    best: Scenario,
    /// The result of running `best`.
    outcome: RunResult,
}

impl Search<'_> {
    fn is_over(&self) -> bool {
        let is_stopped = self.stop.load(Ordering::Relaxed);
        is_stopped || self.runs >= self.max_runs || self.events >= MAX_EVENTS
    }

    fn set_best(&mut self, mut scenario: Scenario, outcome: RunResult, violation: &Violation) {
        self.violation_time = violation.elapsed;
        // End the scenario at the next whole second after the violation, because a round duration
        // is easier to read in the saved file.
        let end =
            Duration::from_secs(self.violation_time.as_secs() + 1).min(run_duration(&scenario));
        scenario.duration = Some(end);
        scenario.heal = scenario.heal.filter(|heal| *heal < end);
        self.best = scenario;
        self.outcome = outcome;
    }

    /// Runs the simplified scenario `candidate`, and returns whether it has become the new `best`.
    /// To become `best`, the candidate must violate the same invariant, and must keep each
    /// assumption of the safety argument that `best` has kept.
    fn try_candidate(&mut self, mut candidate: Scenario) -> bool {
        if candidate.validate().is_err() || self.is_over() {
            return false;
        }
        self.runs += 1;
        candidate.duration = Some(self.max_duration.min(self.violation_time + EXTRA_DURATION));
        let mut assumptions = Assumptions::default();
        let Ok(outcome) = run(&candidate, self.store_factory, self.stop, &mut assumptions) else {
            return false;
        };
        self.events += outcome.events;
        // Simplifying has created a scenario in which leasehold promises no safety. A violation
        // would then not show the original bug. See the test
        // `shrinking_keeps_the_assumptions_of_the_schedule`.
        if !assumptions.breaks_no_more_than(&self.assumptions) {
            return false;
        }
        match outcome.violation.clone() {
            Some(violation) if violation.invariant == self.invariant => {
                self.assumptions = assumptions;
                self.set_best(candidate, outcome, &violation);
                true
            }
            _ => false,
        }
    }

    /// Drops the operations after the violation, which can't have caused it.
    fn drop_later_operations(&mut self) {
        let latest = self.violation_time;
        let mut candidate = self.best.clone();
        candidate
            .operations
            .retain(|operation| operation.at <= latest);
        if candidate.heal.is_some_and(|heal| heal > latest) {
            candidate.heal = None;
        }
        candidate.swarm = None;
        self.try_candidate(candidate);
    }

    /// Tries to remove consecutive operations from the scenario: first half of them at a time, then
    /// a quarter, and so on down to single operations.
    fn drop_operations(&mut self) {
        let mut size = self.best.operations.len().div_ceil(2);
        while size > 0 {
            let mut from = 0;
            while from < self.best.operations.len() {
                let mut candidate = self.best.clone();
                let end = (from + size).min(candidate.operations.len());
                candidate.operations.drain(from..end);
                if !self.try_candidate(candidate) {
                    from += size;
                }
            }
            size /= 2;
        }
    }

    /// Tries to reset the settings to their defaults, one section at a time, so that only the
    /// unusual settings that the violation needs remain.
    fn reset_settings(&mut self) {
        let default = Scenario::default();
        let changes: [fn(&mut Scenario, &Scenario); 9] = [
            |scenario, default| scenario.limits = default.limits,
            |scenario, _| scenario.clocks.drift_ppm = 0,
            |scenario, _| scenario.crash_at_heal = false,
            |scenario, default| scenario.network = default.network,
            |scenario, default| scenario.clocks.max_offset = default.clocks.max_offset,
            |scenario, default| scenario.failures = default.failures,
            |scenario, default| scenario.store = default.store,
            |scenario, default| {
                scenario.timings.acceptance_limit = default.timings.acceptance_limit;
            },
            |scenario, _| scenario.cluster.replicas = scenario.cluster.nodes.min(3),
        ];
        for change in changes {
            let mut candidate = self.best.clone();
            change(&mut candidate, &default);
            if candidate != self.best {
                self.try_candidate(candidate);
            }
        }
    }

    /// Tries to make each operation run only once, and to halve its count, its duration, its
    /// downtime and its delay, up to four times each.
    fn simplify_operations(&mut self) {
        let changes: [fn(&mut Operation); 5] = [
            |operation| operation.every = None,
            |operation| operation.count = operation.count.map(|count| (count / 2).max(1)),
            |operation| operation.duration = operation.duration.map(halve),
            |operation| operation.down = operation.down.map(halve),
            |operation| operation.delay = operation.delay.map(halve),
        ];
        for index in 0..self.best.operations.len() {
            for change in changes {
                for _ in 0..4 {
                    let mut candidate = self.best.clone();
                    if let Some(operation) = candidate.operations.get_mut(index) {
                        change(operation);
                    }
                    if candidate == self.best || !self.try_candidate(candidate) {
                        break;
                    }
                }
            }
        }
    }
}

fn halve(duration: Duration) -> Duration {
    (duration / 2).floor_millis().max(MILLISECOND)
}
