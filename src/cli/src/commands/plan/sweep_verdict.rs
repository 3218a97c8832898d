//! The sentences with which `plan --sweep` begins. They count the combinations of settings, called
//! *cases*, that have each problem, and name them.

use std::collections::BTreeSet;

use leasehold_sim::plan::margin::{LapseCause, Verdict};
use leasehold_sim::plan::problem::Problem;
use leasehold_sim::plan::sweep::{Cell, Setting, Sweep, Value};
use leasehold_sim::plan::trial::Trial;
use leasehold_text::duration::rounded_duration;

use crate::commands::plan::problems;
use crate::commands::plan::sweep::{noun, value_text};
use crate::commands::plan::verdict::{
    Severity, Statement, Statements, describe_limit, has_broken, renewed_in_time,
    stored_in_next_day,
};
use crate::output::{bytes, counted};

/// The verdict on a sweep. `trial` is the cluster with its own settings, before the swept values
/// replace them.
pub(super) fn of_sweep(trial: &Trial, sweep: &Sweep, cells: &[Cell]) -> Statements {
    let problems: BTreeSet<_> = cells.iter().flat_map(|cell| &cell.problems).collect();
    let problems: Vec<_> = problems
        .into_iter()
        .flat_map(|problem| describe_problem(*problem, sweep, cells))
        .collect();
    let mut statements = vec![count_verdicts(cells, has_broken(&problems))];
    statements.extend(problems);
    statements.extend(shortest_interval(sweep, cells).map(Statement::normal));
    statements.extend(node_crashes(cells));
    let sizes = cells.iter().filter_map(|cell| cell.bytes_per_day);
    if let Some(mut amount) = range(sizes, |size| bytes(size as f64)) {
        let lapses = |cell: &Cell| cell.verdict == Some(Verdict::Lapses);
        if cells.iter().any(lapses) {
            amount += " or more";
        }
        statements.push(Statement::normal(stored_in_next_day(trial, &amount)));
    }
    Statements::sorted(statements)
}

fn describe_problem(problem: Problem, sweep: &Sweep, cells: &[Cell]) -> Vec<Statement> {
    let severity = match problem {
        // Slow renewals are the expected cause, and `count_verdicts` has counted their cases.
        Problem::Lapse(LapseCause::SlowRenewals) => return Vec::new(),
        Problem::ExceededLimit => return exceeded_limits(sweep, cells),
        Problem::UnsafeDrift | Problem::Misread | Problem::UnfitFormat => Severity::Broken,
        _ => Severity::AtRisk,
    };
    let mut cells = cells.to_vec();
    // A crash is only simulated if leases are renewed in time.
    if matches!(
        problem,
        Problem::NoRecovery | Problem::NoFailover | Problem::UncertainStore
    ) {
        cells.retain(Cell::is_in_time);
    }
    let cases = describe_cases(sweep, &cells, &|cell| cell.problems.contains(&problem));
    let text = format!("In {cases}, {}.", problems::describe(problem));
    vec![Statement::new(severity, text)]
}

/// In which cases a limit is exceeded, now or later.
fn exceeded_limits(sweep: &Sweep, cells: &[Cell]) -> Vec<Statement> {
    let mut statements = Vec::new();
    for (severity, exceeded) in [
        (Severity::Broken, "ALREADY exceeded"),
        (Severity::AtRisk, "EXCEEDED within a year"),
    ] {
        let crossing = |cell: &Cell| {
            cell.exceeded_limit
                .filter(|crossing| crossing.is_already_exceeded() == (severity == Severity::Broken))
        };
        if let Some(first) = cells.iter().find_map(crossing) {
            let text = format!(
                "In {}, a limit is {exceeded}, such as the {}.",
                describe_cases(sweep, cells, &|cell| crossing(cell).is_some()),
                describe_limit(&first)
            );
            statements.push(Statement::new(severity, text));
        }
    }
    statements
}

/// The number of the selected cases. Their values follow if one setting tells them from the other
/// valid cases: `2 cases (nodes = 1 or 2)`.
fn describe_cases(sweep: &Sweep, cells: &[Cell], is_selected: &dyn Fn(&Cell) -> bool) -> String {
    let (selected, others): (Vec<_>, Vec<_>) = cells
        .iter()
        .filter(|cell| cell.verdict.is_some())
        .partition(|cell| is_selected(cell));
    let number = counted(selected.len() as u64, "case");
    match sweep.separate(&selected, &others) {
        Some((axis, values)) if !others.is_empty() => {
            let values = describe_values(&values, &axis.values);
            format!("{number} ({} = {values})", axis.setting.name())
        }
        _ => number,
    }
}

/// Some of the values of an axis: `1 or 2`, or `1 to 5` for more neighbours.
fn describe_values(values: &[Value], all: &[Value]) -> String {
    let texts: Vec<_> = values.iter().copied().map(value_text).collect();
    match texts.as_slice() {
        [first, _, .., last] if all.windows(values.len()).any(|window| window == values) => {
            format!("{first} to {last}")
        }
        _ => texts.join(" or "),
    }
}

/// How many cases of a sweep have each verdict.
fn count_verdicts(cells: &[Cell], is_broken: bool) -> Statement {
    let number = |verdict| cells.iter().filter(|cell| cell.verdict == verdict).count();
    let tight = number(Some(Verdict::Tight));
    let in_time = number(Some(Verdict::Safe)) + tight;
    let total = cells.len();
    let problems = [
        (Some(Verdict::Lapses), "Leases are NOT renewed in time"),
        (Some(Verdict::MayLapse), "Leases may NOT be renewed in time"),
        (None, "The settings are invalid"),
    ];
    let mut sentences = Vec::new();
    for (verdict, problem) in problems {
        if let cases @ 1.. = number(verdict) {
            sentences.push(format!("{problem} in {cases} of the {total} cases."));
        }
    }
    let severity = if sentences.is_empty() {
        Severity::Normal
    } else {
        Severity::AtRisk
    };
    if in_time > 0 {
        let start = renewed_in_time(is_broken);
        let mut text = format!("{start} in {in_time} of the {total} cases");
        if tight > 0 {
            text += &format!(", but that is tight in {tight}");
        }
        sentences.push(text + ".");
    }
    Statement::new(severity, sentences.join(" "))
}

/// Statements on the outage after the crash of the busiest node, in the cases in which it ends.
fn node_crashes(cells: &[Cell]) -> Vec<Statement> {
    let mut statements = Vec::new();
    let outages = cells.iter().filter_map(|cell| cell.node_outage);
    if let Some(time) = range(outages, rounded_duration) {
        let is_endless = |cell: &Cell| cell.problems.contains(&Problem::NoRecovery);
        let condition = if cells.iter().any(is_endless) {
            " and the cluster recovers"
        } else {
            ""
        };
        statements.push(Statement::normal(format!(
            "If the busiest node crashes{condition}, the longest outage lasts {time}."
        )));
    }
    let without_failover = cells.iter().filter_map(|cell| cell.without_failover).max();
    if let Some(partitions @ 1..) = without_failover {
        statements.push(Statement::risk(format!(
            "If the busiest node crashes, {} can't fail over to another node. The outages below \
             leave them out.",
            counted(partitions as u64, "partition")
        )));
    }
    statements
}

/// The smallest and the largest value, or only one if both have the same text. `None` without
/// values.
fn range<T: Ord>(values: impl Iterator<Item = T> + Clone, text: fn(T) -> String) -> Option<String> {
    let min = text(values.clone().min()?);
    let max = text(values.max()?);
    if min == max {
        return Some(max);
    }
    Some(format!("{min} to {max}"))
}

/// A sentence that names the shortest swept lease interval that can be recommended at every value
/// of the other swept setting. `None` if the lease interval is not swept.
fn shortest_interval(sweep: &Sweep, cells: &[Cell]) -> Option<String> {
    if sweep.rows.setting != Setting::LeaseInterval {
        return None;
    }
    let scope = sweep.columns.as_ref().map_or(String::new(), |axis| {
        format!(" at every {} that was tried", noun(axis.setting))
    });
    let shortest = |is_good| sweep.first_good_row(cells, is_good);
    let suitable = shortest(Cell::is_suitable);
    let condition = if suitable == shortest(|cell| cell.verdict == Some(Verdict::Safe)) {
        ""
    } else if suitable
        == shortest(|cell| cell.verdict == Some(Verdict::Safe) && cell.exceeded_limit.is_none())
    {
        " and no exceeded limit"
    } else {
        " and no serious problem"
    };
    Some(match suitable {
        Some(interval) => format!(
            "Of these lease intervals, {} is the shortest with enough time to spare{condition}{scope}.",
            value_text(interval)
        ),
        None => {
            format!("None of these lease intervals has enough time to spare{condition}{scope}.")
        }
    })
}
