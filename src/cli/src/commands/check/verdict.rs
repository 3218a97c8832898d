//! The [`Verdict`] of a check without a violation: whether everything was checked, and is in order.
//!
//! The exit code, the first line of the report, the JSON and the title of the HTML page all come
//! from it, so they can't disagree.

use leasehold_scenario::{Operation, Scenario, StoreMajority};
use leasehold_sim::campaign::CampaignSummary;
use leasehold_sim::check::{Budgets, Omission};
use leasehold_sim::expectations::ExpectationResult;
use leasehold_sim_runtime::steps_clock_beyond;

use crate::commands::check::expectations;
use crate::output::{CommandError, counted, first_names, short_duration, wrapped_text};

/// The most operations that the verdict names one by one.
const MAX_NAMED_OPERATIONS: usize = 5;

/// What is checked, besides the results of the runs.
pub(crate) struct Demands<'a> {
    pub scenario: &'a Scenario,
    /// The operations that the user has chosen. Each of them must happen in at least one seed.
    /// Random faults and those of a built-in scenario may find no target.
    pub own_operations: &'a [Operation],
    /// Whether the check passes even if it has left something open.
    pub allows_unchecked: bool,
}

/// The result of runs without a violation.
#[derive(Default)]
pub(crate) struct Verdict {
    /// The results of the scenario's expectations.
    pub expectations: Vec<ExpectationResult>,
    /// What the runs have left open, each as a sentence with its remedy.
    pub unchecked: Vec<String>,
    /// A short text for the most important entry of `unchecked`, for a title.
    unchecked_title: Option<&'static str>,
    allows_unchecked: bool,
}

impl Verdict {
    /// Judges the finished runs of `summary`.
    pub(crate) fn of(demands: &Demands<'_>, summary: &CampaignSummary) -> Self {
        let mut verdict = Self {
            allows_unchecked: demands.allows_unchecked,
            ..Self::default()
        };
        if summary.seeds == 0 || summary.failed.is_some() {
            return verdict;
        }
        let scenario = demands.scenario;
        let missed = missed_operations(demands, summary);
        verdict.expectations = summary.evaluate(&scenario.expectations);
        // A limit that holds without the faults says nothing about the scenario.
        if !missed.is_empty() {
            for result in verdict
                .expectations
                .iter_mut()
                .filter(|result| result.is_met)
            {
                result.is_met = false;
                result.is_inconclusive = true;
            }
        }
        for text in missed {
            verdict.add(NOT_CHECKED, text);
        }
        verdict.check_availability(scenario, summary);
        if !has_random_faults(scenario) {
            verdict.check_fixed_faults(scenario, summary);
        }
        if summary.measures.first_misread.is_some() {
            let text = "Ignite would read wrong holders from a batch, and what follows from that \
                        is not simulated.";
            verdict.add("Ignite would MISREAD a batch", text.to_owned());
        }
        if verdict.unchecked.is_empty()
            && verdict
                .expectations
                .iter()
                .any(|result| result.is_inconclusive)
        {
            let text = if summary.measures.has_lost_group_majority {
                GROUP_MAJORITY
            } else {
                "A run ended during an outage, which could have exceeded the limit for `unserved`."
            };
            verdict.add(NOT_CHECKED, text.to_owned());
        }
        verdict
    }

    fn add(&mut self, title: &'static str, text: String) {
        self.unchecked_title.get_or_insert(title);
        self.unchecked.push(text);
    }

    fn check_availability(&mut self, scenario: &Scenario, summary: &CampaignSummary) {
        let is_always_omitted =
            summary.omissions.get(&Omission::SlowSettings) == Some(&summary.seeds);
        // A swarm gives a few seeds slow settings on purpose, to test safety with them.
        let is_drawn =
            scenario.swarm.is_some() && summary.seeds == 1 && Budgets::of(scenario).can_renew;
        if is_always_omitted && !is_drawn {
            let text = "No seed could check availability: use a longer lease-interval or \
                        detection, or a faster store or network.";
            self.add(NOT_CHECKED, text.to_owned());
        }
    }

    /// Adds the findings that only count if the faults are not random. Random faults often take
    /// down more than a cluster can survive, and the invariants allow for that.
    fn check_fixed_faults(&mut self, scenario: &Scenario, summary: &CampaignSummary) {
        let measures = &summary.measures;
        if measures.open_outages > 0 {
            let text = format!(
                "No recovery was seen for {}. If the cluster can recover, simulate it for longer, \
                 or end the faults earlier with `heal`.",
                counted(measures.open_outages, "partition")
            );
            self.add("partitions ended NOT SERVED", text);
        }
        if measures.has_lost_group_majority {
            self.add(NOT_CHECKED, GROUP_MAJORITY.to_owned());
        }
        let has_assumed_voters =
            scenario.initial_state.is_some() && scenario.known_voters().is_none();
        if has_assumed_voters && store_majority(scenario, summary) == StoreMajority::Uncertain {
            let hosts: Vec<_> = scenario
                .driver_hosts()
                .iter()
                .map(ToString::to_string)
                .collect();
            let text = format!(
                "The store kept its majority only if its voters are as assumed ({}). `leasehold \
                 import --ignite` reads the real ones.",
                first_names(&hosts)
            );
            self.add("the real store can STOP", text);
        }
    }

    /// Whether a measured value is outside its limit.
    pub(crate) fn has_failed_expectation(&self) -> bool {
        self.expectations.iter().any(ExpectationResult::is_failed)
    }

    /// The most important reason why the result is not good, for a title.
    pub(crate) fn reservation(&self) -> Option<&'static str> {
        if self.has_failed_expectation() {
            Some("an expectation is NOT MET")
        } else {
            self.unchecked_title
        }
    }

    /// Whether the exit code is 0.
    pub(crate) fn has_passed(&self) -> bool {
        !self.has_failed_expectation() && (self.unchecked.is_empty() || self.allows_unchecked)
    }

    /// A paragraph for each thing that the runs have left open.
    pub(crate) fn describe_unchecked(&self) -> String {
        let paragraphs = self.unchecked.iter();
        paragraphs
            .map(|text| wrapped_text(&format!("NOT CHECKED: {text}")) + "\n")
            .collect()
    }

    pub(crate) fn to_result(&self) -> Result<(), CommandError> {
        expectations::to_result(&self.expectations)?;
        match self.unchecked.first() {
            Some(first) if !self.has_passed() => Err(CommandError::Failed(format!(
                "the check is incomplete. {first} To accept that, add --allow-unchecked"
            ))),
            _ => Ok(()),
        }
    }
}

const NOT_CHECKED: &str = "a part was NOT CHECKED";

const GROUP_MAJORITY: &str = "A partition lost the majority of its replicas. The simulated nodes \
    served it, but Ignite would not: `leasehold plan` gives the length of that outage.";

/// Whether the faults are drawn for each seed, or were drawn for a seed and then saved.
pub(crate) const fn has_random_faults(scenario: &Scenario) -> bool {
    scenario.swarm.is_some() || scenario.crash_at_heal
}

/// Whether the store has kept its majority. It is uncertain if the simulated store has, but a store
/// with other nodes as its voters could have lost it.
pub(crate) fn store_majority(scenario: &Scenario, summary: &CampaignSummary) -> StoreMajority {
    let by_number = scenario.store_majority(summary.measures.most_nodes_down);
    if summary.measures.has_lost_store_majority {
        StoreMajority::Lost
    } else if by_number == StoreMajority::Kept || scenario.known_voters().is_some() {
        StoreMajority::Kept
    } else {
        StoreMajority::Uncertain
    }
}

/// A sentence for each demanded operation that has happened in no seed, or not as it was written.
fn missed_operations(demands: &Demands<'_>, summary: &CampaignSummary) -> Vec<String> {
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
    let mut texts = Vec::new();
    for operation in demanded {
        if let Some(missed) = find(operation) {
            texts.push(match &missed.reason {
                Some(reason) => format!("`{operation}` never happened: {reason}."),
                None => format!(
                    "The run ended too soon after `{operation}` to show its effect: simulate for \
                     longer."
                ),
            });
        } else if steps_clock_beyond(operation, bound) {
            texts.push(format!(
                "`{operation}` moved the clock by at most {}: set `clock-bound` in a scenario.",
                short_duration(bound)
            ));
        }
    }
    if let more @ 2.. = texts.len().saturating_sub(MAX_NAMED_OPERATIONS) {
        texts.truncate(MAX_NAMED_OPERATIONS);
        texts.push(format!(
            "The same goes for {} more.",
            counted(more as u64, "operation")
        ));
    }
    texts
}
