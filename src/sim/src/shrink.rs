//! [`shrink`]: shortens a schedule of faults as long as it still violates the same invariant.
//!
//! This is delta debugging: Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing
//! Input" (2002). All candidates have the seed of the violation, so one number names the violation,
//! its file and its replay.
//!
//! The short schedule keeps each [assumption](crate::assumptions) that the original one has kept.
//! Otherwise a bug could be reported as the result of a forbidden fault, such as a restore that was
//! shortened too far.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_format::model::time::{DurationExt, MILLISECOND};
use leasehold_scenario::{Operation, Scenario};

use crate::assumptions::Assumptions;
use crate::campaign::{RunResult, StoreFactory, run, run_duration};
use crate::check::{Invariant, Violation};

/// A candidate runs this much longer than the best schedule needed for its violation.
const EXTRA_DURATION: Duration = Duration::from_secs(30);

/// Maximum number of events to simulate: a few minutes of computing time.
const MAX_EVENTS: u64 = 200_000_000;

/// The shortest schedule found.
#[derive(Clone, PartialEq, Debug)]
pub struct ShrinkResult {
    /// The schedule, with the duration that leads to the violation.
    pub scenario: Scenario,
    /// The result of its run.
    pub outcome: RunResult,
    /// Number of runs that the search took.
    pub runs: u32,
}

/// Shortens the schedule of a scenario in at most `max_runs` runs and until `stop` is set. `None`
/// if the scenario violates nothing or no store can be created.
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

struct Search<'a> {
    store_factory: StoreFactory,
    stop: &'a AtomicBool,
    events: u64,
    runs: u32,
    max_runs: u32,
    invariant: Invariant,
    /// The assumptions of the best run.
    assumptions: Assumptions,
    /// Simulated time from the start of the best run to its violation.
    violation_time: Duration,
    /// The duration of the first run. Some checks run at the end, so without this limit each
    /// candidate would be longer.
    max_duration: Duration,
    best: Scenario,
    /// The result of the best run.
    outcome: RunResult,
}

impl Search<'_> {
    fn is_over(&self) -> bool {
        let is_stopped = self.stop.load(Ordering::Relaxed);
        is_stopped || self.runs >= self.max_runs || self.events >= MAX_EVENTS
    }

    fn set_best(&mut self, mut scenario: Scenario, outcome: RunResult, violation: &Violation) {
        self.violation_time = violation.elapsed;
        // Whole seconds are easier to read in a scenario file.
        let end =
            Duration::from_secs(self.violation_time.as_secs() + 1).min(run_duration(&scenario));
        scenario.duration = Some(end);
        scenario.heal = scenario.heal.filter(|heal| *heal < end);
        self.best = scenario;
        self.outcome = outcome;
    }

    /// Runs a candidate. If it violates the same invariant and breaks no further assumption, it
    /// becomes the best schedule, and the result is true.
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
        if !assumptions.keeps_those_of(&self.assumptions) {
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

    /// Drops ranges of operations: first half of the schedule at once, finally single operations.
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

    /// Resets groups of settings to their defaults.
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

    /// Makes operations non-recurring, and halves their counts, durations and delays.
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
