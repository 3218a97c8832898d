//! The [`Verdict`] of a campaign without a violation: whether everything was checked, and is in
//! order.
//!
//! The exit code of `leasehold check`, the first line of its report, its JSON and the title of its
//! page all come from the verdict, so they can't disagree.

use std::time::Duration;

use leasehold_format::model::ids::NodeName;
use leasehold_scenario::{Operation, Scenario, StoreMajority};

use crate::campaign::CampaignSummary;
use crate::check::{Budgets, Omission};
use crate::cluster::outcomes::MissedOperation;
use crate::expectations::ExpectationResult;

/// What is checked, besides the results of the runs.
pub struct Demands<'a> {
    /// The scenario of the runs, with its expectations.
    pub scenario: &'a Scenario,
    /// The operations that the user has chosen. Each of them must happen in at least one seed.
    /// Random faults and those of a built-in scenario may find no target.
    pub own_operations: &'a [Operation],
    /// Whether the check passes even if it has left something open.
    pub allows_unchecked: bool,
}

/// A question that the runs have left open.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Unchecked {
    /// A demanded operation has happened in no seed, or too late to show its effect.
    MissedOperation(MissedOperation),
    /// A demanded operation steps a clock by more than this bound of the simulated clocks.
    LimitedClockStep(Operation, Duration),
    /// The settings are so slow that no seed could check availability.
    Availability,
    /// This number of partitions was not served again before the end.
    Recovery(u64),
    /// The simulated nodes served a partition without a majority, which Ignite would not.
    GroupMajority,
    /// The store has kept its majority only if these nodes are its voters.
    AssumedVoters(Vec<NodeName>),
    /// Ignite would read wrong holders from a batch.
    Misread,
    /// A run ended during an outage that could have exceeded the limit of an expectation.
    OpenOutage,
}

/// The result of runs without a violation.
#[derive(Default)]
pub struct Verdict {
    /// The results of the scenario's expectations.
    pub expectations: Vec<ExpectationResult>,
    /// What the runs have left open, with the most important first. The entries about operations
    /// precede all others.
    pub unchecked: Vec<Unchecked>,
    allows_unchecked: bool,
}

impl Verdict {
    /// Judges the finished runs of `summary`.
    pub fn of(demands: &Demands<'_>, summary: &CampaignSummary) -> Self {
        if summary.seeds == 0 || summary.failed.is_some() {
            return Self::default();
        }
        let scenario = demands.scenario;
        let mut unchecked = missed_operations(demands, summary);
        let mut expectations = summary.evaluate(&scenario.expectations);
        // A limit that holds without the faults says nothing about the scenario.
        if !unchecked.is_empty() {
            for result in expectations.iter_mut().filter(|result| result.is_met) {
                result.is_met = false;
                result.is_inconclusive = true;
            }
        }
        if is_availability_unchecked(scenario, summary) {
            unchecked.push(Unchecked::Availability);
        }
        if !has_random_faults(scenario) {
            unchecked.extend(after_fixed_faults(scenario, summary));
        }
        if summary.measures.first_misread.is_some() {
            unchecked.push(Unchecked::Misread);
        }
        if unchecked.is_empty() && expectations.iter().any(|result| result.is_inconclusive) {
            unchecked.push(if summary.measures.has_lost_group_majority {
                Unchecked::GroupMajority
            } else {
                Unchecked::OpenOutage
            });
        }
        Self {
            expectations,
            unchecked,
            allows_unchecked: demands.allows_unchecked,
        }
    }

    /// Whether a measured value is outside its limit.
    pub fn has_failed_expectation(&self) -> bool {
        self.expectations.iter().any(ExpectationResult::is_failed)
    }

    /// Whether no expectation has failed, and nothing is left open unless that is allowed.
    pub fn has_passed(&self) -> bool {
        !self.has_failed_expectation() && (self.unchecked.is_empty() || self.allows_unchecked)
    }

    /// The first expectation that has failed, or else the first one that the runs have left open.
    pub fn first_unmet(&self) -> Option<&ExpectationResult> {
        let failed = self.expectations.iter().find(|result| result.is_failed());
        failed.or_else(|| self.expectations.iter().find(|result| !result.is_met))
    }
}

/// Whether the faults are drawn for each seed, or were drawn for a seed and then saved.
pub const fn has_random_faults(scenario: &Scenario) -> bool {
    scenario.swarm.is_some() || scenario.crash_at_heal
}

/// Whether the store has kept its majority. It is uncertain if the simulated store has, but a store
/// with other nodes as its voters could have lost it.
pub fn store_majority(scenario: &Scenario, summary: &CampaignSummary) -> StoreMajority {
    let by_number = scenario.store_majority(summary.measures.most_nodes_down);
    if summary.measures.has_lost_store_majority {
        StoreMajority::Lost
    } else if by_number == StoreMajority::Kept || scenario.known_voters().is_some() {
        StoreMajority::Kept
    } else {
        StoreMajority::Uncertain
    }
}

fn is_availability_unchecked(scenario: &Scenario, summary: &CampaignSummary) -> bool {
    let is_always_omitted = summary.omissions.get(&Omission::SlowSettings) == Some(&summary.seeds);
    // A swarm gives a few seeds slow settings on purpose, to test safety with them.
    let is_drawn =
        scenario.swarm.is_some() && summary.seeds == 1 && Budgets::of(scenario).can_renew;
    is_always_omitted && !is_drawn
}

/// The findings that only count if the faults are not random. Random faults often take down more
/// than a cluster can survive, and the invariants allow for that.
fn after_fixed_faults(scenario: &Scenario, summary: &CampaignSummary) -> Vec<Unchecked> {
    let mut unchecked = Vec::new();
    if summary.measures.open_outages > 0 {
        unchecked.push(Unchecked::Recovery(summary.measures.open_outages));
    }
    if summary.measures.has_lost_group_majority {
        unchecked.push(Unchecked::GroupMajority);
    }
    let has_assumed_voters = scenario.initial_state.is_some() && scenario.known_voters().is_none();
    if has_assumed_voters && store_majority(scenario, summary) == StoreMajority::Uncertain {
        unchecked.push(Unchecked::AssumedVoters(scenario.driver_hosts()));
    }
    unchecked
}

/// The demanded operations that have happened in no seed, or not as they were written.
fn missed_operations(demands: &Demands<'_>, summary: &CampaignSummary) -> Vec<Unchecked> {
    let scenario = demands.scenario;
    let find = |operation: &Operation| {
        let mut missed = summary.missed_operations.iter();
        missed.find(|missed| missed.operation == *operation)
    };
    let has_nothing_happened = scenario.swarm.is_none()
        && scenario
            .operations
            .iter()
            .all(|operation| find(operation).is_some());
    let demanded = if has_nothing_happened {
        &scenario.operations
    } else {
        demands.own_operations
    };
    let bound = scenario.clock_bound();
    let mut unchecked = Vec::new();
    for operation in demanded {
        if let Some(missed) = find(operation) {
            unchecked.push(Unchecked::MissedOperation(missed.clone()));
        } else if operation.steps_clock_beyond(bound) {
            unchecked.push(Unchecked::LimitedClockStep(operation.clone(), bound));
        }
    }
    unchecked
}
