//! What `check` prints of the outages: their list for one run, and for several runs how well the
//! drivers have recorded them.

use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_sim::START_TIME;
use leasehold_sim::campaign::CampaignSummary;
use leasehold_sim::outages::{OutageScore, fits};
use leasehold_text::duration::seconds;

use crate::output::outage_table::outage_table;
use crate::output::{Table, count, counted, decimal, more_in_json, wrapped_text};

/// Number of outages of a single run that are printed.
const MAX_ROWS: usize = 10;

pub(crate) fn to_text(summary: &CampaignSummary) -> String {
    let outages = &summary.measures.outages;
    let score = &summary.measures.outage_score;
    if summary.seeds > 1 && score.recorded + score.long_periods > 0 {
        let description = wrapped_text(&describe(score));
        return format!("\n{description}\n{}", cause_table(score));
    }
    if outages.is_empty() {
        return String::new();
    }
    let since_start = |time: ClusterTime| seconds((time - START_TIME).floor_millis(), 1);
    let (shown, others) = outages.split_at(outages.len().min(MAX_ROWS));
    let end = START_TIME + summary.elapsed.floor_millis();
    let table = outage_table(shown, ("began", &since_start), end);
    let text = format!("\nThe run had these outages:\n{table}");
    text + &more_in_json(others.len())
}

fn describe(score: &OutageScore) -> String {
    let recorded = counted(score.recorded, "outage");
    let mut text = format!("The drivers recorded {recorded} in their own log.");
    if score.spurious > 0 {
        let spurious = count(score.spurious);
        text += &format!(" During {spurious} of them, all partitions were in fact served.");
    }
    if score.without_operation > 0 {
        let outages = counted(score.without_operation, "outage");
        text += &format!(" {outages} ended before the first fault or other operation.");
    }
    if score.long_periods > 0 {
        text += &format!(
            " The log covers {} % of the outages of more than a second that the checker saw.",
            decimal(100.0 * score.listed as f64 / score.long_periods as f64, 1),
        );
    }
    if let (all @ 1.., fitting) = score.fitting() {
        text += &format!(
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
    if rows.is_empty() {
        return String::new();
    }
    let mut lines = Vec::new();
    for rows in rows.chunk_by(|a, b| a.0.0 == b.0.0) {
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
    let header = "outages by recorded cause; (!) marks a mismatch";
    let table = Table::of(&lines)
        .left("operation", |(name, _)| (*name).to_owned())
        .left(header, |(_, causes)| causes.clone());
    format!("\n{}", table.text())
}
