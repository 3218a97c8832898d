//! The report that `check` prints for a terminal.
//!
//! Without a violation, it sums up the campaign, which is the set of runs of one scenario with
//! different seeds. With a violation, it shows the faults and a timeline of the failed run.

use std::fmt::Write;
use std::time::Duration;

use leasehold_format::model::time::DurationExt;
use leasehold_scenario::{Action, Source, StoreMajority};
use leasehold_sim::campaign::CampaignSummary;
use leasehold_sim::check::{Invariant, Omission, Violation};
use leasehold_sim::explanation::TimelineEntry;
use leasehold_text::duration::{in_seconds, seconds, short_duration};

use crate::args::shell::wrapped_command;
use crate::commands::check::args::Check;
use crate::commands::check::report::{CampaignReport, ViolationReport, describe_failed_seed};
use crate::commands::check::{expectations, metrics, outages, verdict};
use crate::output::basis::SIMULATED;
use crate::output::{
    Table, count, counted, decimal, misread_warning, paragraph, wrapped_list, wrapped_text,
};

/// Maximum number of lines of a violation's report, without the [`GUARD_NOTE`].
const MAX_LINES: usize = 24;

/// Explains the words of a report that mentions guards.
const GUARD_NOTE: &str = "A guard is a node's permission to serve one request. Its fencing token is the\n\
     time at which the lease started. In a time such as \"1.000+1 s\", the \"+1\" is a\n\
     counter that orders the events within one millisecond.\n\n";

/// The lines of a violation's report that are reserved for the timeline, however many faults there
/// are to list.
const MIN_TIMELINE_LINES: usize = 5;

pub(crate) const NO_BROKEN_ASSUMPTION: &str =
    "The run breaks none of the protocol's assumptions about clocks or restores.";

impl ViolationReport {
    /// What has happened, the faults, the assumptions that they break, and a timeline.
    pub(crate) fn to_text(&self, args: &Check) -> String {
        let Some(violation) = self.violation() else {
            return String::new();
        };
        let shortened = if self.shrunk.is_some() {
            ", shortened to what leads to the violation"
        } else {
            ""
        };
        let head = describe_violation(violation) + "\n";
        let faults_title = format!("Faults of seed {}{shortened}:\n", self.result.seed);
        let broken = self.explanation.broken_assumptions().join("; ");
        let assumptions = if broken.is_empty() {
            NO_BROKEN_ASSUMPTION.to_owned()
        } else {
            wrapped_text(&format!(
                "The run breaks an assumption of the protocol: {broken}."
            ))
        };
        let subject = violation
            .group
            .map_or("the drivers".to_owned(), |group| group.to_string());
        let middle = format!("{assumptions}\n\nTimeline of {subject}:\n");
        let mut tail = match &self.scenario_file {
            Some(Err(why)) => wrapped_text(&format!("can't write the schedule: {why}")),
            _ => String::new(),
        };
        let command = wrapped_command(&self.replay_command(args));
        tail += &format!("\nTo see the events that led to the violation, run:\n{command}\n");

        let fixed_lines = [&head, &faults_title, &middle, &tail].map(|part| part.lines().count());
        let room = MAX_LINES.saturating_sub(fixed_lines.iter().sum());
        let max_faults = room.saturating_sub(MIN_TIMELINE_LINES);
        let faults = last_lines(self.explanation.operations.iter(), max_faults);
        let max_entries = room.saturating_sub(faults.lines().count());
        let entries = self.explanation.last_entries(max_entries);
        let timeline = last_lines(entries.iter(), entries.len());
        let note = if head.contains("guard") || timeline.contains("guard") {
            GUARD_NOTE
        } else {
            ""
        };
        format!("{head}{note}{faults_title}{faults}{middle}{timeline}{tail}")
    }
}

/// The last entries in at most `max` lines of 80 columns.
fn last_lines<'a>(entries: impl ExactSizeIterator<Item = &'a TimelineEntry>, max: usize) -> String {
    if entries.len() == 0 {
        return "  none\n".to_owned();
    }
    let mut text = String::new();
    let mut omitted = 0;
    if entries.len() > max {
        omitted = entries.len() - max + 1;
        text = format!("  ({omitted} earlier entries are only shown with --json)\n");
    }
    for entry in entries.skip(omitted) {
        let at = entry.elapsed;
        let what = &entry.text;
        let line = format!("{:>5}.{:03} s  {what}", at.as_secs(), at.subsec_millis());
        let _ = match line.chars().count() {
            ..=80 => writeln!(text, "{line}"),
            _ => writeln!(text, "{line:.79}…"),
        };
    }
    text
}

/// The report of `--keep-going`: each violation, and then a list of their seeds.
pub(crate) fn describe_all_violations(report: &CampaignReport<'_>) -> String {
    let mut text = String::new();
    for violation in &report.violations {
        let _ = writeln!(text, "{}", violation.to_text(report.args));
    }
    let reservation = if report.is_interrupted {
        " before the check was interrupted"
    } else {
        ""
    };
    text.push_str(&paragraph(&format!(
        "A violation was found in {} of {}{reservation}:",
        count(report.violations.len() as u64),
        counted(report.summary.seeds, "seed")
    )));
    for violation in &report.violations {
        let _ = writeln!(text, "  {}", describe_failed_seed(&violation.result));
    }
    let _ = write!(text, "\n{}", describe_extent(report));
    text
}

/// Below this number of faults per run, the report suggests trying more moments for the fault,
/// because the longest observed outage is probably not the longest possible one.
const MIN_FAULTS: u64 = 5;

const REPEAT_HINT: &str = "The same fault can cause a longer outage at another moment. To try many moments,\n\
     repeat it with `every = \"61s 900ms\"`.\n";

const PLAN_HINT: &str = "The same fault can cause a longer outage at another moment. To find the worst\n\
     moment, use `leasehold plan`.\n";

/// The first sentence of a report without a violation.
fn describe_result(report: &CampaignReport<'_>) -> String {
    let summary = &report.summary;
    if summary.seeds == 0 {
        return "The check was interrupted during the first run, so it has no result.".to_owned();
    }
    let reservation = if report.is_interrupted {
        " before the check was interrupted".to_owned()
    } else {
        verdict::reservation(&report.verdict).map_or(String::new(), |text| format!(", but {text}"))
    };
    let seeds = counted(summary.seeds, "seed");
    match report.args.scenario_name() {
        Source::UNNAMED => format!("No violation was found in {seeds}{reservation}."),
        name => format!("No violation was found in {seeds} of {name}{reservation}."),
    }
}

/// A sentence that says for what share of the time with faults the checker required partitions to
/// be served. Empty if there were no faults.
fn describe_required_service(summary: &CampaignSummary) -> String {
    let time = summary.partition_time;
    if time.total.is_zero() {
        return String::new();
    }
    let percent = time.demanded.millis() as f64 * 100.0 / time.total.millis() as f64;
    let percent = decimal(percent, 1);
    paragraph(&format!(
        "While faults were injected, the checker required the average partition to be served for \
         {percent} % of the time. For the rest of the time, a fault allowed an outage."
    ))
}

/// How much was simulated and tested.
fn describe_extent(report: &CampaignReport<'_>) -> String {
    let summary = &report.summary;
    let mut text = paragraph(&format!(
        "Simulated {} of cluster time with {} in {} s on {}.",
        short_duration(Duration::from_secs(summary.elapsed.as_secs())),
        counted(count_faults(summary), "fault"),
        decimal(report.elapsed.as_secs_f64(), 1),
        counted(report.jobs as u64, "thread"),
    ));
    let tested = summary.checks.values().filter(|(times, _)| *times > 0);
    let mut invariants = format!(
        "The events tested {} of the {} invariants.",
        tested.count(),
        Invariant::ALL.len()
    );
    if let exempt @ 1.. = report.exemptions().count() {
        let model = report.basis.scenario.model.name();
        let _ = write!(invariants, " {model} does not promise {exempt} of them.");
    }
    text += &paragraph(&invariants);
    let events = counted(summary.events, "event");
    let hash = summary.trace_hash;
    text + &format!("The trace of {events} has the hash {hash:016x}.\n")
}

/// The report of a campaign without a violation: the answer, and then the parts that the flags ask
/// for.
pub(crate) fn to_text(report: &CampaignReport<'_>) -> String {
    let summary = &report.summary;
    let mut text = describe_answer(report);
    let _ = write!(text, "\n{}", describe_extent(report));
    if report.args.all {
        text.push_str(&describe_details(report));
    }
    if report.args.invariants {
        let _ = write!(text, "\n{}", checks_table(summary));
    }
    if report.args.histograms {
        let histograms = metrics::histograms(&summary.measures);
        let _ = writeln!(text, "\n{}", histograms.trim_end());
    }
    if report.args.all {
        let _ = write!(text, "\n{}", report.basis.to_last_section(SIMULATED));
    } else {
        for note in report.basis.notes(SIMULATED) {
            let _ = writeln!(text, "{note}");
        }
        text.push_str("Use --all for the measurements, the faults and the assumed settings.\n");
    }
    text
}

/// The result, the outages, and everything that limits what the result means.
fn describe_answer(report: &CampaignReport<'_>) -> String {
    let summary = &report.summary;
    let mut text = paragraph(&describe_result(report));
    for unchecked in verdict::describe_unchecked(&report.verdict) {
        text += &wrapped_text(&format!("NOT CHECKED: {unchecked}"));
        text.push('\n');
    }
    text.extend(findings(report).into_iter().map(|finding| finding.text));
    if !report.has_random_schedule() && has_few_outages(summary) {
        text.push_str(if report.args.is_what_if() {
            PLAN_HINT
        } else {
            REPEAT_HINT
        });
    }
    let results = &report.verdict.expectations;
    if !results.is_empty() {
        let _ = write!(text, "\n{}", expectations::to_text(results));
        if summary.seeds > 1 {
            text.push_str(&expectations::describe_worst_seeds(results, |seed| {
                report.args.seed_command(seed)
            }));
        }
    }
    text
}

/// A part of the answer that follows the verdict. The terminal and the page show all of them.
pub(crate) struct Finding {
    /// Whether it reports a problem, or something that was not checked.
    pub is_warning: bool,
    /// Sentences in lines for a terminal, with a line break at the end.
    pub text: String,
}

/// The outages of runs without a violation, and what limits the meaning of their result.
pub(crate) fn findings(report: &CampaignReport<'_>) -> Vec<Finding> {
    let summary = &report.summary;
    if summary.seeds == 0 {
        return Vec::new();
    }
    let warning = |text| Finding {
        is_warning: true,
        text,
    };
    let note = |text| Finding {
        is_warning: false,
        text,
    };
    let mut findings = Vec::new();
    for (omission, seeds) in &summary.omissions {
        // With random faults, it is common that the event which triggers an operation never occurs.
        if *omission == Omission::NoTrigger && report.has_random_schedule() {
            continue;
        }
        findings.push(warning(paragraph(&format!(
            "In {}, the checker could not check {}.",
            counted(*seeds, "seed"),
            omission.description()
        ))));
    }
    let measures = &summary.measures;
    findings.push(note(metrics::describe_outages(measures)));
    if let Some(catalog) = report.catalog() {
        findings.push(note(metrics::describe_by_replicas(measures, catalog)));
    }
    if report.has_random_schedule() {
        findings.push(note(describe_required_service(summary)));
    } else {
        findings.push(warning(metrics::describe_surprises(measures)));
        if let Some(node) = report.basis.scenario.driver_hosts().first() {
            findings.push(note(paragraph(&format!(
                "The driver is assumed to start on {node}, and to fail with that node."
            ))));
        }
    }
    findings.push(warning(describe_store_majority(report)));
    findings.push(warning(describe_misread_batches(summary)));
    findings.retain(|finding| !finding.text.is_empty());
    findings
}

/// What `--all` adds. Each part begins with an empty line.
fn describe_details(report: &CampaignReport<'_>) -> String {
    let summary = &report.summary;
    if summary.seeds == 0 {
        return String::new();
    }
    let measures = &summary.measures;
    let mut text = String::new();
    if !report.has_random_schedule() && !summary.partition_time.total.is_zero() {
        let _ = write!(text, "\n{}", describe_required_service(summary));
    }
    text.push_str(&outages::to_text(summary));
    if report.args.is_what_if() {
        text.push_str(&metrics::describe_objects(measures, report.catalog()));
    }
    let _ = write!(text, "\n{}", metrics::to_text(measures));
    if let Some(first) = &measures.first_refusal
        && report.has_random_schedule()
    {
        text.push('\n');
        text += &paragraph(&format!("The first refusal was: {first}"));
    }
    for (title, is_fault) in [("Injected faults", true), ("Other operations", false)] {
        let operations = operation_counts(summary, |action| action.is_fault() == is_fault);
        if !operations.is_empty() {
            let _ = writeln!(text, "\n{title}:\n{operations}");
        }
    }
    let untested = summary.checks.iter().filter(|(_, (times, _))| *times == 0);
    let untested = wrapped_list(untested.map(|(invariant, _)| invariant.name().to_owned()));
    if !untested.is_empty() {
        text += "\nThese invariants were not tested, because no event could have violated them:\n";
        let _ = writeln!(text, "{untested}");
    }
    let exempt: Vec<_> = report.exemptions().collect();
    if !exempt.is_empty() {
        let title = format!("not promised by {}", report.basis.scenario.model.name());
        let table = Table::of(&exempt)
            .left(&title, |(name, _)| (*name).to_owned())
            .left("reason (none of them concerns safety)", |(_, reason)| {
                (*reason).to_owned()
            });
        let _ = write!(text, "\n{}", table.text());
    }
    text
}

/// A sentence if the store has stopped, or could have with other voters. Otherwise empty.
fn describe_store_majority(report: &CampaignReport<'_>) -> String {
    match report.store_majority() {
        StoreMajority::Kept => String::new(),
        StoreMajority::Uncertain => paragraph(
            "The store kept its majority, because its voters are assumed to be the first nodes, one \
             for each driver.",
        ),
        StoreMajority::Lost => {
            paragraph("The store lost the majority of its voters, and meanwhile renewed no lease.")
        }
    }
}

/// A warning if the runs stored a batch from which real Ignite nodes would read wrong holders.
/// Otherwise empty.
fn describe_misread_batches(summary: &CampaignSummary) -> String {
    let Some(first) = summary.measures.first_misread else {
        return String::new();
    };
    let batches = counted(summary.measures.misread_batches, "batch");
    let first = decimal(in_seconds(first), 1);
    misread_warning(&format!("{batches}, the first after {first} s")) + "\n"
}

/// Number of injected faults in all runs.
pub(crate) fn count_faults(summary: &CampaignSummary) -> u64 {
    let operations = summary.operations.iter();
    let faults = operations.filter(|(action, _)| action.is_fault());
    faults.map(|(_, (times, _))| times).sum()
}

/// Whether partitions were not served, but the runs had few faults.
fn has_few_outages(summary: &CampaignSummary) -> bool {
    summary.measures.unserved.count() > 0
        && !summary.operations.is_empty()
        && count_faults(summary) < MIN_FAULTS * summary.seeds
}

/// How often each of the selected operations was executed.
pub(crate) fn operation_counts(
    summary: &CampaignSummary,
    is_selected: impl Fn(Action) -> bool,
) -> String {
    let operations = summary.operations.iter();
    let selected = operations.filter(|(action, _)| is_selected(**action));
    wrapped_list(selected.map(|(action, (times, _))| format!("{action} {}", count(*times))))
}

/// How often each invariant was checked on an event that could violate it.
fn checks_table(summary: &CampaignSummary) -> String {
    let percent = |seeds: u64| seeds as f64 * 100.0 / summary.seeds.max(1) as f64;
    Table::of(&summary.checks.iter().collect::<Vec<_>>())
        .left("invariant", |(invariant, _)| invariant.name().to_owned())
        .right("times checked", |(_, (times, _))| count(*times))
        .right("seeds", |(_, (_, seeds))| count(*seeds))
        .right("% of seeds", |(_, (_, seeds))| decimal(percent(*seeds), 1))
        .text()
}

/// The violated invariant, with the group and the time.
pub(crate) fn violation_title(violation: &Violation) -> String {
    let time = seconds(violation.elapsed.floor_millis(), 3);
    match violation.group {
        Some(group) => format!("{} in {group} at {time}", violation.invariant),
        None => format!("{} at {time}", violation.invariant),
    }
}

/// The violated invariant, and the two events that contradict each other.
pub(crate) fn describe_violation(violation: &Violation) -> String {
    let Violation { first, second, .. } = violation;
    format!(
        "VIOLATION of {}\n{}\n{}\n",
        violation_title(violation),
        wrapped_text(&format!("{first}, but {second}.")),
        wrapped_text(&format!("The rule is: {}.", violation.invariant.rule()))
    )
}
