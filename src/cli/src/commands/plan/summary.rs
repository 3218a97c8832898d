//! The answer of `plan` without `--all`: the verdict, and what it rests on.

use crate::commands::plan::report::{Report, describe_cluster};
use crate::commands::plan::verdict;
use crate::output::basis::{Basis, SIMULATED};

/// The height of a standard terminal, into which the answer should fit.
const MAX_LINES: usize = 24;

/// The verdict of one model, or those of several.
pub(crate) fn of_reports(reports: &[Report<'_>]) -> String {
    let sources = verdict::sources_of_reports(reports);
    if let [report] = reports {
        let answer = verdict::of_report(report).text();
        let settings = describe_cluster(report.trial) + &report.settings.to_short_text();
        return of_answer(&answer, &sources, report.basis, &settings, SIMULATED);
    }
    let mut text = verdict::of_models(reports);
    for report in reports {
        let answer = verdict::of_report(report).text();
        text += &format!("With the model {}:\n{answer}\n", report.model());
    }
    let has_assumptions = reports
        .iter()
        .any(|report| report.basis.assumes_any(SIMULATED));
    let ages = reports.first().and_then(|report| report.basis.ages_note());
    text + &sources + &last_lines(ages, has_assumptions)
}

/// Completes `answer` with the paragraph `sources`, which says where its figures come from.
/// `settings` describes the cluster and its main settings, and follows if it fits on the screen.
/// `names` are the settings that may be assumed, which excludes those that `--sweep` varies.
pub(crate) fn of_answer(
    answer: &str,
    sources: &str,
    basis: &Basis,
    settings: &str,
    names: &[&str],
) -> String {
    let last_lines = last_lines(basis.ages_note(), basis.assumes_any(names));
    let text = format!("{answer}\n{sources}\n{settings}\n{last_lines}");
    if text.lines().count() <= MAX_LINES {
        text
    } else {
        format!("{answer}\n{sources}{last_lines}")
    }
}

fn last_lines(ages_note: Option<String>, has_assumptions: bool) -> String {
    let last = if has_assumptions {
        "This forecast rests on assumed settings. Use --all to see them and the details.\n"
    } else {
        "Use --all to see the details.\n"
    };
    ages_note.map_or(last.to_owned(), |note| format!("{note}\n{last}"))
}
