//! The page of `plan --sweep --html`: the verdict, a heat map of the margins, a chart of the stored
//! bytes against the outage, and tables of the settings that are recommended or have a problem. A
//! *cell* is the forecast for one combination of the swept values. `page.html` is the template of
//! the sections.

use std::collections::BTreeSet;
use std::fmt::Write;

use leasehold_format::model::time::{DurationExt, MICROSECOND, SignedDuration};
use leasehold_metadata::reports::gate::Outcome;
use leasehold_sim::plan::margin::{LapseCause, Verdict};
use leasehold_sim::plan::problem::Problem;
use leasehold_sim::plan::sweep::{Cell, Setting, Sweep};

use crate::commands::plan::chart::{self, Dot};
use crate::commands::plan::problems::{self, describe_lapse_causes};
use crate::commands::plan::report::{in_seconds, percent};
use crate::commands::plan::sweep::{OUTAGE_NOTE, TIGHT, errors, recommendation, value_text};
use crate::commands::plan::sweep_report::SweepReport;
use crate::commands::plan::verdict::describe_exceeded;
use crate::output::bytes;
use crate::output::page::{Banner, Page, escape, table_row};

/// The colour of a cell or a point. The legend has this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rating {
    Recommended,
    Safe,
    Tight,
    AtRisk,
    MayLapse,
    Lapses,
    /// The cluster is unsafe, can't store its leases, or never recovers from a crash.
    Broken,
    Invalid,
}

impl Rating {
    /// Only a cell without any problem is safe or recommended.
    fn of(cell: &Cell) -> Self {
        let Some(verdict) = cell.verdict else {
            return Self::Invalid;
        };
        match (verdict, cell.problems.first()) {
            (Verdict::Lapses, _) => Self::Lapses,
            (
                _,
                Some(
                    Problem::UnsafeDrift
                    | Problem::Misread
                    | Problem::UnfitFormat
                    | Problem::NoRecovery,
                ),
            ) => Self::Broken,
            (Verdict::MayLapse, _) => Self::MayLapse,
            (_, Some(_)) => Self::AtRisk,
            (Verdict::Tight, None) => Self::Tight,
            (Verdict::Safe, None) if cell.is_recommended => Self::Recommended,
            (Verdict::Safe, None) => Self::Safe,
        }
    }

    const fn class(self) -> &'static str {
        match self {
            Self::Recommended => "sensible",
            Self::Safe => "safe",
            Self::Tight => "tight",
            Self::AtRisk => "at-risk",
            Self::MayLapse => "may-lapse",
            Self::Lapses => "lapses",
            Self::Broken => "broken",
            Self::Invalid => "invalid",
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Recommended => "Recommended",
            Self::Safe => "Safe",
            Self::Tight => "Tight",
            Self::AtRisk => "At risk",
            Self::MayLapse => "Leases may lapse",
            Self::Lapses => "Leases lapse",
            Self::Broken => "Not safe",
            Self::Invalid => "Invalid",
        }
    }

    /// What the rating means in this sweep, without a full stop. The legend has an entry for each
    /// text.
    fn meanings(self, sweep: &Sweep, cells: &[Cell]) -> Vec<String> {
        let causes = |verdict| describe_lapse_causes(cells, verdict).unwrap_or_default();
        match self {
            Self::Recommended => vec![recommendation(sweep)],
            Self::Safe => {
                vec!["renewals have enough time to spare, and no problem was found".to_owned()]
            }
            Self::Tight => vec![TIGHT.to_owned()],
            Self::AtRisk => vec![
                "leases are renewed in time, but the cluster has the problem that the cell names"
                    .to_owned(),
            ],
            Self::MayLapse => vec![causes(Verdict::MayLapse)],
            Self::Lapses => vec![format!(
                "{}. The cell shows for how much of the time partitions are not served",
                causes(Verdict::Lapses)
            )],
            Self::Broken => {
                let cells = cells.iter().filter(|cell| Self::of(cell) == self);
                let worst: BTreeSet<_> = cells.filter_map(|cell| cell.problems.first()).collect();
                worst.into_iter().copied().map(problems::describe).collect()
            }
            Self::Invalid => errors(cells).into_iter().cloned().collect(),
        }
    }
}

pub(crate) fn to_html(report: &SweepReport<'_>) -> String {
    let sweep = report.sweep;
    let cells = &report.cells;
    let sections = format!(
        include_str!("page.html"),
        heat_map = heat_map(sweep, cells),
        legend = legend(sweep, cells),
        caption = caption(sweep),
        chart = chart(sweep, cells),
        outage_note = OUTAGE_NOTE,
        choices = choices(cells),
        problems = problem_section(cells),
        settings = settings_text(report),
    );
    let (banner, mut lines) = verdict(report);
    lines.push(report.assumptions());
    let page = Page {
        title: "leasehold plan",
        banner: Some(banner),
        warnings: &[],
        lines: &lines,
        style: include_str!("page.css"),
        sections: &sections,
    };
    page.to_html()
}

/// Divides the statements of the verdict into a banner and the lines below it. The banner has the
/// first statement, and all that report a problem.
fn verdict(report: &SweepReport<'_>) -> (Banner, Vec<String>) {
    let statements = report.statements();
    let problems = statements.problems().len();
    let is_tight = |cell: &Cell| cell.verdict == Some(Verdict::Tight);
    let outcome = if problems > 0 {
        Outcome::Failed
    } else if report.cells.iter().any(is_tight) {
        Outcome::Undecided
    } else {
        Outcome::Passed
    };
    let mut sentences = statements.sentences().map(str::to_owned);
    let banner = Banner {
        id: "verdict",
        outcome,
        headline: sentences.next().unwrap_or_default(),
        details: sentences
            .by_ref()
            .take(problems.saturating_sub(1))
            .collect(),
    };
    (banner, sentences.collect())
}

/// The items of the legend. It explains only the colours that the heat map has.
fn legend(sweep: &Sweep, cells: &[Cell]) -> String {
    let item =
        |class: &str, text: &str| format!("<li><i class='{class}'></i>{}.</li>\n", escape(text));
    let mut html = String::new();
    for rating in cells.iter().map(Rating::of).collect::<BTreeSet<_>>() {
        for meaning in rating.meanings(sweep, cells) {
            html += &item(rating.class(), &format!("{}: {meaning}", rating.name()));
        }
    }
    if cells.iter().any(is_recommended_despite_risk) {
        html += &item("at-risk framed", "Framed: recommended, but at risk");
    }
    if cells.iter().any(|cell| cell.exceeded_limit.is_some()) {
        let text = "Striped, or a point with a red ring: a limit is exceeded within a year, so the \
                    setting is not recommended";
        html += &item("exceeds", text);
    }
    html
}

/// The HTML of the cluster's size, its settings, the notes on them, and the source of the figures.
fn settings_text(report: &SweepReport<'_>) -> String {
    let listed = &report.settings;
    let values: Vec<_> = listed
        .settings
        .iter()
        .map(|setting| format!("<span>{}</span>", escape(&setting.text())))
        .collect();
    let mut lines = vec![
        escape(&report.describe_cluster()),
        values.join(" · ") + " (* means assumed)",
    ];
    lines.extend(listed.notes.iter().map(|note| escape(note)));
    lines.push(escape(&report.sources()));
    lines.join("<br>")
}

fn heat_map(sweep: &Sweep, cells: &[Cell]) -> String {
    let mut html = format!("<tr><th rowspan='2'>{}</th>", label(sweep.rows.setting));
    let name = sweep
        .columns
        .as_ref()
        .map_or("margin".to_owned(), |axis| label(axis.setting));
    let _ = write!(
        html,
        "<th colspan='{}'>{name}</th></tr>\n<tr>",
        sweep.width()
    );
    for value in sweep.columns.iter().flat_map(|axis| &axis.values) {
        let _ = write!(html, "<th scope='col'>{}</th>", value_text(*value));
    }
    let max_margin = cells
        .iter()
        .filter_map(|cell| cell.margin)
        .fold(MICROSECOND.into(), SignedDuration::max);
    for (value, row) in sweep.rows.values.iter().zip(cells.chunks(sweep.width())) {
        let _ = write!(
            html,
            "</tr>\n<tr><th scope='row'>{}</th>",
            value_text(*value)
        );
        for cell in row {
            let margin = cell.margin.unwrap_or_default();
            let mut text = match cell.verdict {
                None => "–".to_owned(),
                Some(Verdict::Lapses) => escape(&percent(cell.unserved_percent.unwrap_or(0.0))),
                Some(_) => format!("{:.2}", in_seconds(margin)),
            };
            if let Some(problem) = named_problems(cell).next() {
                let _ = write!(text, "<small>{}</small>", problems::label(problem));
            }
            let share = margin.positive_part().micros() as f64 / max_margin.micros() as f64;
            let shade = 100.0 * share.sqrt();
            let _ = write!(
                html,
                "<td class='{}' style='--shade:{shade:.0}%' title=\"{}\">{text}</td>",
                classes(cell),
                describe(cell)
            );
        }
    }
    html + "</tr>"
}

/// Says what the labels of the chart are, and what their setting changes.
fn caption(sweep: &Sweep) -> String {
    let (labels, effect) = match sweep.rows.setting {
        Setting::LeaseInterval => (
            "lease intervals",
            "Longer leases need fewer writes, but take longer to replace after a crash.",
        ),
        Setting::MaxSkew => (
            "values of max-skew",
            "After a lease has expired, the driver waits for that long before it grants the next one.",
        ),
        Setting::StoreLatency => (
            "latencies of the store",
            "After a crash, the new leases must be stored before a node can serve them.",
        ),
        Setting::NetworkDelay => (
            "network delays",
            "After a crash, each new lease takes several messages.",
        ),
        Setting::Detection => (
            "detection times",
            "The sooner a crash is detected, the sooner the leases of that node are no longer renewed.",
        ),
        Setting::Nodes => (
            "numbers of nodes",
            "With more nodes, a crash affects fewer partitions.",
        ),
        Setting::Tables => (
            "numbers of tables",
            "With more tables, a whole batch is larger, and a crash affects more partitions.",
        ),
    };
    let columns = sweep.columns.as_ref().map_or(String::new(), |axis| {
        format!(
            " A line joins the points of one label, which differ in {}.",
            label(axis.setting)
        )
    });
    format!("The labels are {labels}.{columns} {effect}")
}

/// The scatter plot, with a series of points for each row of the heat map.
fn chart(sweep: &Sweep, cells: &[Cell]) -> String {
    let dot = |cell: &Cell| {
        Some(Dot {
            outage: in_seconds(cell.node_outage?),
            bytes: cell.bytes_per_day? as f64,
            class: classes(cell),
            tooltip: describe(cell),
            is_on_top: cell.is_recommended,
        })
    };
    let rows = sweep.rows.values.iter().zip(cells.chunks(sweep.width()));
    let series: Vec<_> = rows
        .map(|(value, row)| (value_text(*value), row.iter().filter_map(dot).collect()))
        .collect();
    chart::to_svg(&series).unwrap_or_else(|| {
        "<p>No combination keeps its leases and serves all partitions after a crash.</p>".to_owned()
    })
}

/// The HTML rows of the table that lists the recommended combinations of settings.
fn choices(cells: &[Cell]) -> String {
    let has_risks = cells.iter().any(is_recommended_despite_risk);
    let row = |cell: &Cell| {
        let mut row = figures(cell);
        if has_risks {
            row.push(describe_problems(cell));
        }
        row
    };
    let recommended: Vec<_> = cells
        .iter()
        .filter(|cell| cell.is_recommended)
        .map(row)
        .collect();
    if !recommended.is_empty() {
        return table_rows(recommended);
    }
    let reason = if cells.iter().any(|cell| cell.verdict == Some(Verdict::Safe)) {
        "Each combination with enough time to spare has a problem."
    } else if cells
        .iter()
        .any(|cell| cell.lapse_cause() == Some(LapseCause::ShortDetection))
    {
        "No combination in these ranges can be recommended. Try a longer detection time."
    } else {
        "No combination in these ranges has enough time to spare. Try longer lease intervals."
    };
    table_row("td", &[reason])
}

/// The section that lists the combinations with [problems](named_problems). Empty if there are
/// none.
fn problem_section(cells: &[Cell]) -> String {
    let rows: Vec<_> = cells
        .iter()
        .filter(|cell| named_problems(cell).next().is_some())
        .map(|cell| settings(cell).chain([describe_problems(cell)]).collect())
        .collect();
    if rows.is_empty() {
        return String::new();
    }
    format!(
        "<section>\n<h2>Settings with a problem</h2>\n\
         <p>Each row begins with its worst problem.</p>\n\
         <div class='scroll'><table id='problems' class='figures'>\n{}</table></div>\n</section>",
        table_rows(rows)
    )
}

/// The problems that the page names for a cell, with the worst first. Slow renewals are left out,
/// because the margin and the colour of the cell show them.
fn named_problems(cell: &Cell) -> impl Iterator<Item = Problem> {
    let problems = cell.problems.iter().copied();
    problems.filter(|problem| *problem != Problem::Lapse(LapseCause::SlowRenewals))
}

/// The HTML rows of a table. Each row is a list of labels with their values, and the labels of the
/// first one are the header.
fn table_rows(rows: Vec<Vec<(String, String)>>) -> String {
    let mut html = String::new();
    for row in rows {
        let (names, values): (Vec<_>, Vec<_>) = row.into_iter().unzip();
        if html.is_empty() {
            html += &table_row("th", &names);
        }
        html += &table_row("td", &values);
    }
    html
}

/// The label and the value of each swept setting.
fn settings(cell: &Cell) -> impl Iterator<Item = (String, String)> {
    let point = cell.point.iter().rev();
    point.map(|(setting, value)| (label(*setting), value_text(*value)))
}

/// A label, and all problems of a cell.
fn describe_problems(cell: &Cell) -> (String, String) {
    let texts: Vec<_> = cell
        .problems
        .iter()
        .map(|problem| match (problem, &cell.exceeded_limit) {
            (Problem::ExceededLimit, Some(crossing)) => {
                format!("exceeds {}", describe_exceeded(crossing))
            }
            _ => problems::label(*problem).to_owned(),
        })
        .collect();
    let text = if texts.is_empty() {
        "none".to_owned()
    } else {
        texts.join("; ")
    };
    ("problems".to_owned(), text)
}

/// The swept settings of one combination and its results, as pairs of a label and a formatted
/// value.
fn figures(cell: &Cell) -> Vec<(String, String)> {
    let results = [
        (
            "margin",
            cell.margin.map(|time| format!("{:.2} s", in_seconds(time))),
        ),
        (
            "outage",
            Some(cell.node_outage.map_or("no end".to_owned(), |time| {
                format!("{:.2} s", in_seconds(time))
            }))
            .filter(|_| cell.is_in_time()),
        ),
        (
            "stored per day",
            cell.bytes_per_day.map(|size| bytes(size as f64)),
        ),
    ];
    settings(cell)
        .chain(
            results
                .into_iter()
                .filter_map(|(name, value)| Some((name.to_owned(), value?))),
        )
        .collect()
}

/// The tooltip of a cell or a point. It has no text from the user, so it is safe in an attribute.
fn describe(cell: &Cell) -> String {
    let lines = figures(cell)
        .into_iter()
        .chain(cell.verdict.map(|_| describe_problems(cell)))
        .map(|(name, value)| format!("{name}: {value}\n"));
    lines.collect::<String>() + Rating::of(cell).name()
}

/// The CSS classes of a cell or a point.
fn classes(cell: &Cell) -> String {
    let mut classes = vec![Rating::of(cell).class()];
    if is_recommended_despite_risk(cell) {
        classes.push("framed");
    }
    if cell.exceeded_limit.is_some() {
        classes.push("exceeds");
    }
    classes.join(" ")
}

fn is_recommended_despite_risk(cell: &Cell) -> bool {
    cell.is_recommended && !cell.problems.is_empty()
}

fn label(setting: Setting) -> String {
    setting.name().replace('-', " ")
}
