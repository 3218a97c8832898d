//! The reports of several models as one table, with a column for each.
//!
//! `plan --all` prints this if `--model` has several values.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::time::Duration;

use leasehold_sim::plan::failures::OutageRange;
use leasehold_text::duration::{in_seconds, seconds};

use crate::commands::plan::report::{Report, heading, lapse_share};
use crate::commands::plan::text::{
    MARGIN, OUTAGE_PARTS, OUTAGES, PART_NAMES, TOLERANCES, WITHOUT_FAILOVER, configuration_keys,
    describe_tolerance, model_notes, outage_parts, outage_time,
};
use crate::commands::plan::verdict;
use crate::output::basis::SIMULATED;
use crate::output::{bytes, count, paragraph, table};

/// The name of a row, and its value for one model.
type Row = (String, String);

pub(crate) fn to_text(reports: &[Report<'_>]) -> String {
    let mut sections = Vec::new();
    for report in reports {
        let title = format!("With the model {}", report.model());
        sections.push(heading(&title) + &verdict::of_report(report).text());
    }
    sections.push(verdict::sources_of_reports(reports));
    let assumptions = |report: &Report<'_>| verdict::assumptions(report.basis, SIMULATED);
    sections.extend(reports.iter().find_map(assumptions));
    sections.push(MARGIN.to_text() + &section(reports, "", margin));
    let tolerances = section(reports, "first lease lapses at", |report| {
        report.tolerances.iter().map(describe_tolerance).collect()
    });
    let notes: BTreeSet<_> = reports.iter().map(Report::tolerance_note).collect();
    sections.push(TOLERANCES.to_text() + &tolerances + &String::from_iter(notes));
    sections.extend(failure_sections(reports));
    sections.push(heading("Bytes stored") + &section(reports, "", sizes));
    for report in reports {
        let title = format!("When a limit is exceeded in {}", report.model());
        sections.push(heading(&title) + &report.limits());
    }
    sections.push(settings_section(reports));
    verdict::of_models(reports) + &sections.join("\n")
}

/// The outages, and how to read and shorten them. Empty if no failure was simulated.
fn failure_sections(reports: &[Report<'_>]) -> Vec<String> {
    let Some(simulated) = reports.iter().find(|report| !report.failures.is_empty()) else {
        return Vec::new();
    };
    let mut notes = paragraph(&format!(
        "The four rows below each failure are the parts of its longest outage. {}",
        OUTAGE_PARTS.introduction
    ));
    notes.extend(reports.iter().map(Report::store_notes));
    // These notes are about the placement of replicas, which is the same in all models, so they are
    // printed only once.
    notes.push_str(&simulated.failure_notes());
    let mut sections = vec![
        OUTAGES.to_text() + &section(reports, "failure", |report| outages(report, reports)),
        notes,
        model_notes(reports),
    ];
    for report in reports {
        sections.push(configuration_keys(report.trial));
    }
    sections
}

fn settings_section(reports: &[Report<'_>]) -> String {
    let mut text = section(reports, "Settings (* means assumed)", settings);
    let mut seen = BTreeSet::new();
    for note in reports.iter().flat_map(|report| &report.settings.notes) {
        if seen.insert(note) {
            let _ = writeln!(text, "{note}");
        }
    }
    text
}

/// A printed table with a column for each model. `rows` must return the same labels for every
/// report, or nothing. The columns have fixed widths if the values fit, so that successive tables
/// line up.
fn section(reports: &[Report<'_>], title: &str, rows: impl Fn(&Report<'_>) -> Vec<Row>) -> String {
    let columns: Vec<_> = reports.iter().map(rows).collect();
    let labels = columns.iter().find(|rows| !rows.is_empty());
    let labels = labels.into_iter().flatten();
    let lines = labels.enumerate().map(|(index, (label, _))| {
        let values = columns
            .iter()
            .map(|rows| rows.get(index).map_or("", |(_, value)| value));
        let values = values.map(|value| format!("{value:>20}"));
        [label.clone()].into_iter().chain(values).collect()
    });
    let widest = columns.iter().flatten().map(|(_, value)| value.len()).max();
    let title = if widest > Some(20) {
        title.to_owned()
    } else {
        format!("{title:32}")
    };
    let mut header = vec![&*title];
    header.extend(reports.iter().map(|report| report.model()));
    table(&header, lines)
}

fn settings(report: &Report<'_>) -> Vec<Row> {
    let leases = count(report.trial.state.leases.len() as u64);
    let mut rows = vec![("leases".to_owned(), leases)];
    let settings = report.settings.settings.iter();
    for setting in settings.filter(|setting| setting.name != "model") {
        // `store-latency` can have several percentiles, separated by commas. Each gets its own
        // line.
        for part in setting.value.split(',') {
            rows.push((setting.name.to_owned(), part.to_owned()));
        }
    }
    rows
}

fn margin(report: &Report<'_>) -> Vec<Row> {
    let margin = &report.margin;
    let unserved = if margin.has_lapsed {
        lapse_share(margin.unserved_percent)
    } else {
        "-".to_owned()
    };
    vec![
        ("margin of a renewal".to_owned(), seconds(margin.left, 3)),
        ("not served in a simulated hour".to_owned(), unserved),
    ]
}

/// The lines of the table of failures for one model. A failure gets a line for partitions that
/// can't fail over if any report in `all` has such partitions, so that all models have the same
/// lines.
fn outages(report: &Report<'_>, all: &[Report<'_>]) -> Vec<Row> {
    let mut rows = Vec::new();
    for (index, (name, cost)) in report.named_failures().enumerate() {
        rows.push((name, range(cost.outage)));
        let terms = PART_NAMES.map(|term| format!("  {term}"));
        rows.extend(terms.into_iter().zip(outage_parts(&cost.outage.worst)));
        let mut costs = all.iter().filter_map(|report| report.failures.get(index));
        if costs.any(|cost| cost.without_failover.is_some()) {
            let outage = cost.without_failover.map_or("-".to_owned(), range);
            rows.push((WITHOUT_FAILOVER.to_owned(), outage));
        }
    }
    rows
}

fn range(OutageRange { best, worst }: OutageRange) -> String {
    let shortest = in_seconds(best.unserved);
    let longest = outage_time(worst.unserved);
    match (worst.lost, worst.unserved) {
        (1.., _) => "no end".to_owned(),
        (0, Duration::ZERO) => "none".to_owned(),
        _ if longest == outage_time(best.unserved) => longest,
        _ => format!("{shortest:.2} to {longest}"),
    }
}

fn sizes(report: &Report<'_>) -> Vec<Row> {
    let Some(cost) = report.storage.chosen() else {
        return Vec::new();
    };
    let row = |name: &str, size: u64| (name.to_owned(), bytes(size as f64));
    let bookkeeping = cost.bookkeeping_bytes_per_day;
    vec![
        row("batch of a renewal", cost.bytes_per_renewal),
        row("stored in the next day", cost.bytes_per_day),
        row("  of that, keys and bookkeeping", bookkeeping),
        row("sent in the next day", cost.sent_bytes_per_day),
        row("kept as history", cost.bytes_retained),
    ]
}
