//! The reports of several models as one table, with a column for each.

use std::collections::BTreeSet;
use std::fmt::Write;

use leasehold_sim::plan::failures::OutageRange;

use crate::basis::SIMULATED;
use crate::output::{bytes, count, table};
use crate::plan::report::{
    Report, TERMS, WITHOUT_FAILOVER, configuration_keys, describe_cliff, misread_warning,
    model_notes, outage_terms, outage_time, percent,
};

/// The name of a row, and its value for one model.
type Row = (String, String);

pub(crate) fn to_text(reports: &[Report<'_>]) -> String {
    let mut text = section(reports, "settings (* assumed)", settings);
    let mut seen = BTreeSet::new();
    for note in reports
        .iter()
        .flat_map(|report| report.basis.notes(SIMULATED))
    {
        if seen.insert(note.clone()) {
            let _ = writeln!(text, "{note}");
        }
    }
    let mut outages = section(reports, "OUTAGE, with its terms at worst", |report| {
        outages(report, reports)
    });
    let (lapsing, simulated): (Vec<_>, Vec<_>) = reports
        .iter()
        .partition(|report| report.failures.is_empty());
    outages.extend(simulated.iter().map(|report| report.store_notes()));
    // The replicas are the same in all models.
    outages.extend(simulated.first().map(|report| report.failure_notes()));
    for report in lapsing {
        let _ = writeln!(
            outages,
            "Not simulated for {}: leases lapse without any failure.",
            name(report)
        );
    }
    let mut sections = vec![
        text,
        section(reports, "MARGIN", margin),
        section(reports, "CLIFFS: first lease lapses at", |report| {
            report.cliffs.iter().map(describe_cliff).collect()
        }),
        outages + &model_notes(reports),
    ];
    sections.extend(
        reports
            .iter()
            .map(|report| configuration_keys(report.trial)),
    );
    let mut stored = section(reports, "BYTES of batches", sizes);
    stored.extend(reports.iter().map(|report| misread_warning(report.trial)));
    sections.push(stored);
    sections.extend(
        reports
            .iter()
            .map(|report| format!("{}:\n{}", name(report), report.limits())),
    );
    sections.join("\n")
}

fn name(report: &Report<'_>) -> &'static str {
    report.trial.scenario.model.name()
}

/// One table. Each report has the same rows, or none. All sections have the same widths if their values fit.
fn section(reports: &[Report<'_>], title: &str, rows: impl Fn(&Report<'_>) -> Vec<Row>) -> String {
    let columns: Vec<_> = reports.iter().map(rows).collect();
    let labels = columns
        .iter()
        .find(|rows| !rows.is_empty())
        .into_iter()
        .flatten();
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
    let header: Vec<_> = [&*title]
        .into_iter()
        .chain(reports.iter().map(|report| name(report)))
        .collect();
    table(&header, lines)
}

fn settings(report: &Report<'_>) -> Vec<Row> {
    let mut rows = vec![(
        "leases".to_owned(),
        count(report.trial.state.leases.len() as u64),
    )];
    for (name, value) in report
        .basis
        .values(SIMULATED)
        .filter(|(name, _)| *name != "model")
    {
        // A row for each percentile.
        rows.extend(
            value
                .split(',')
                .map(|part| (name.to_owned(), part.to_owned())),
        );
    }
    rows
}

fn margin(report: &Report<'_>) -> Vec<Row> {
    let margin = &report.margin;
    let unserved = if margin.has_lapsed {
        percent(margin.unserved_percent)
    } else {
        "-".to_owned()
    };
    vec![
        (
            "of a renewal".to_owned(),
            format!("{:.3} s", margin.left_us as f64 / 1e6),
        ),
        ("not served in a simulated hour".to_owned(), unserved),
    ]
}

/// The rows of the failures. Partitions that can't fail over get one if they do in any of `all` reports.
fn outages(report: &Report<'_>, all: &[Report<'_>]) -> Vec<Row> {
    let mut rows = Vec::new();
    for (index, (name, cost)) in report.named_failures().enumerate() {
        rows.push((name, range(cost.outage)));
        let terms = TERMS.map(|term| format!("  {term}"));
        rows.extend(terms.into_iter().zip(outage_terms(&cost.outage.worst)));
        if all
            .iter()
            .filter_map(|report| report.failures.get(index))
            .any(|cost| cost.without_failover.is_some())
        {
            rows.push((
                WITHOUT_FAILOVER.to_owned(),
                cost.without_failover.map_or("-".to_owned(), range),
            ));
        }
    }
    rows
}

fn range(OutageRange { best, worst }: OutageRange) -> String {
    let shortest = best.unserved_us as f64 / 1e6;
    let longest = outage_time(worst.unserved_us);
    match (worst.lost, worst.unserved_us) {
        (1.., _) => "no end".to_owned(),
        (0, 0) => "none".to_owned(),
        _ if longest == outage_time(best.unserved_us) => longest,
        _ => format!("{shortest:.2} to {longest}"),
    }
}

fn sizes(report: &Report<'_>) -> Vec<Row> {
    let sizes = report.storage.chosen().into_iter().flat_map(|cost| {
        [
            ("stored by a renewal", cost.bytes_per_renewal),
            ("stored in the next day", cost.bytes_per_day),
            ("sent in the next day", cost.sent_bytes_per_day),
            ("history", cost.bytes_retained),
            (
                "size rows and heartbeats, a day",
                report.storage.overhead_bytes_per_day,
            ),
        ]
    });
    sizes
        .map(|(name, size)| (name.to_owned(), bytes(size as f64)))
        .collect()
}
