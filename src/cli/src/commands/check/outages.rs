//! What `check` prints of the outages: their list for one run, and for several runs how well the
//! drivers have recorded them.

use std::fmt::Write;

use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_sim::START_TIME;
use leasehold_sim::campaign::CampaignSummary;
use leasehold_sim::outages::{OutageScore, fits};

use crate::output::outage_table::outage_table;
use crate::output::{Table, count, counted, decimal, more_in_json, wrapped_text};

/// Number of outages of a single run that are printed.
const MAX_ROWS: usize = 10;

pub(crate) fn to_text(summary: &CampaignSummary) -> String {
    let outages = &summary.measures.outages;
    let score = &summary.measures.outage_score;
    if summary.seeds > 1 && score.recorded + score.long_periods > 0 {
        return format!(
            "\n{}\n{}",
            wrapped_text(&describe(score)),
            cause_table(score)
        );
    }
    if outages.is_empty() {
        return String::new();
    }
    let since_start =
        |time: ClusterTime| format!("{:.1} s", (time - START_TIME).millis() as f64 / 1e3);
    let (shown, others) = outages.split_at(outages.len().min(MAX_ROWS));
    let end = START_TIME + summary.elapsed.floor_millis();
    let table = outage_table(shown, ("began", &since_start), end);
    let text = format!("\nThe run had these outages:\n{table}");
    text + &more_in_json(others.len())
}

fn describe(score: &OutageScore) -> String {
    let percent = |part: u64, all: u64| decimal(100.0 * part as f64 / all.max(1) as f64, 1);
    let mut text = format!(
        "The drivers recorded {} in their own log.",
        counted(score.recorded, "outage")
    );
    if score.spurious > 0 {
        let _ = write!(
            text,
            " During {} of them, all partitions were in fact served.",
            count(score.spurious)
        );
    }
    if score.without_operation > 0 {
        let _ = write!(
            text,
            " {} ended before the first fault or other operation.",
            counted(score.without_operation, "outage")
        );
    }
    if score.long_periods > 0 {
        let _ = write!(
            text,
            " The log covers {} % of the outages of more than a second that the checker saw.",
            percent(score.listed, score.long_periods),
        );
    }
    if let (all @ 1.., fitting) = score.fitting() {
        let _ = write!(
            text,
            " In runs with a single operation, the recorded cause fits that operation for {} of {}.",
            count(fitting),
            counted(all, "outage")
        );
    }
    text
}

/// A table that shows which cause the drivers recorded for the outages that each kind of operation
/// led to. It counts only outages of more than a second, in runs with a single operation.
fn cause_table(score: &OutageScore) -> String {
    let rows: Vec<_> = score.causes.iter().collect();
    let by_action: Vec<_> = rows.chunk_by(|a, b| a.0.0 == b.0.0).collect();
    if by_action.is_empty() {
        return String::new();
    }
    let mut lines = Vec::new();
    for rows in by_action {
        let causes = rows.iter().map(|((action, cause), number)| match cause {
            Some(cause) if fits(*action, *cause) => format!("{cause} {number}"),
            Some(cause) => format!("{cause} {number} (!)"),
            None => format!("not recorded {number} (!)"),
        });
        let causes: Vec<_> = causes.collect();
        let names = rows.first().map(|((action, _), _)| action.name());
        let names = names.into_iter().chain(std::iter::repeat(""));
        lines.extend(names.zip(causes.chunks(2).map(|causes| causes.join(", "))));
    }
    let table = Table::of(&lines)
        .left("operation", |(name, _)| (*name).to_owned())
        .left(
            "outages by recorded cause; (!) marks a mismatch",
            |(_, causes)| causes.clone(),
        );
    format!("\n{}", table.text())
}
