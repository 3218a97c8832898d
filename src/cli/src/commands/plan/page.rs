//! The page of `plan --sweep --html`: the verdict, a heat map of the margins, a chart of the stored
//! bytes against the outage, and tables of the settings that are recommended or have a problem. A
//! *cell* is the forecast for one combination of the swept values.

use std::collections::BTreeSet;

use leasehold_format::model::time::{DurationExt, MICROSECOND, SignedDuration};
use leasehold_metadata::reports::gate::Outcome;
use leasehold_sim::plan::margin::{LapseCause, Verdict};
use leasehold_sim::plan::problem::Problem;
use leasehold_sim::plan::sweep::{Cell, Setting, Sweep};
use leasehold_text::duration::{in_seconds, seconds};
use maud::{Markup, html};

use crate::commands::plan::chart::{Dot, scatter_plot};
use crate::commands::plan::problems::{self, describe_lapse_causes};
use crate::commands::plan::report::lapse_share;
use crate::commands::plan::sweep::{
    OUTAGE_NOTE, TIGHT, errors, exceeds_any_limit, recommendation, value_text,
};
use crate::commands::plan::sweep_report::SweepReport;
use crate::commands::plan::verdict::describe_exceeded;
use crate::output::bytes;
use crate::output::page::{self, Banner, Page, join, row, section, table};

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
        use Problem::{Misread, NoRecovery, UnfitFormat, UnsafeDrift};

        let Some(verdict) = cell.verdict else {
            return Self::Invalid;
        };
        match (verdict, cell.problems.first()) {
            (Verdict::Lapses, _) => Self::Lapses,
            (_, Some(UnsafeDrift | Misread | UnfitFormat | NoRecovery)) => Self::Broken,
            (Verdict::MayLapse, _) => Self::MayLapse,
            (_, Some(_)) => Self::AtRisk,
            (Verdict::Tight, None) => Self::Tight,
            (Verdict::Safe, None) if cell.is_recommended => Self::Recommended,
            (Verdict::Safe, None) => Self::Safe,
        }
    }

    /// The CSS class, and the name in the legend.
    const fn class_and_name(self) -> (&'static str, &'static str) {
        match self {
            Self::Recommended => ("sensible", "Recommended"),
            Self::Safe => ("safe", "Safe"),
            Self::Tight => ("tight", "Tight"),
            Self::AtRisk => ("at-risk", "At risk"),
            Self::MayLapse => ("may-lapse", "Leases may lapse"),
            Self::Lapses => ("lapses", "Leases lapse"),
            Self::Broken => ("broken", "Not safe"),
            Self::Invalid => ("invalid", "Invalid"),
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
    let (banner, mut lines) = verdict(report);
    lines.push(report.assumptions());
    let page = Page {
        title: "leasehold plan",
        banner: Some(banner),
        warnings: &[],
        lines: &lines,
        styles: &[include_str!("page.css")],
        sections: &[
            heat_map(sweep, cells),
            chart(sweep, cells),
            choices(cells),
            problem_section(cells),
            settings_section(report),
        ],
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
    let headline = sentences.next().unwrap_or_default();
    let details = sentences.by_ref().take(problems.saturating_sub(1));
    let banner = Banner {
        id: "verdict",
        outcome,
        headline,
        details: details.collect(),
    };
    (banner, sentences.collect())
}

/// The legend explains only the colours that the heat map has.
fn legend(sweep: &Sweep, cells: &[Cell]) -> Markup {
    let mut entries = Vec::new();
    for rating in cells.iter().map(Rating::of).collect::<BTreeSet<_>>() {
        let (class, name) = rating.class_and_name();
        for meaning in rating.meanings(sweep, cells) {
            entries.push((class, format!("{name}: {meaning}.")));
        }
    }
    if cells.iter().any(is_recommended_despite_risk) {
        let text = "Framed: recommended, but at risk.";
        entries.push(("at-risk framed", text.to_owned()));
    }
    if exceeds_any_limit(cells) {
        let text = "Striped, or a point with a red ring: a limit is exceeded within a year, so the \
                    setting is not recommended.";
        entries.push(("exceeds", text.to_owned()));
    }
    page::legend(&entries)
}

/// The cluster's size, its settings, the notes on them, and the source of the figures.
fn settings_section(report: &SweepReport<'_>) -> Markup {
    let listed = &report.settings;
    let values = listed.settings.iter();
    let values = values.map(|setting| html! { span { (setting.text()) } });
    let text = html! {
        p id="settings" {
            (report.describe_cluster()) br;
            (join(values, " · ")) " (* means assumed)" br;
            @for note in &listed.notes { (note) br; }
            (report.sources())
        }
    };
    section("Settings", "", text)
}

fn heat_map(sweep: &Sweep, cells: &[Cell]) -> Markup {
    let columns = sweep.columns.as_ref();
    let name = columns.map_or("margin".to_owned(), |axis| label(axis.setting));
    let max_margin = cells
        .iter()
        .filter_map(|cell| cell.margin)
        .fold(MICROSECOND.into(), SignedDuration::max);
    let body = html! {
        div class="scroll" {
            table id="heat-map" {
                tr { th rowspan="2" { (label(sweep.rows.setting)) } th colspan=(sweep.width()) { (name) } }
                tr {
                    @for value in columns.iter().flat_map(|axis| &axis.values) {
                        th scope="col" { (value_text(*value)) }
                    }
                }
                @for (value, row) in sweep.rows.values.iter().zip(cells.chunks(sweep.width())) {
                    tr {
                        th scope="row" { (value_text(*value)) }
                        @for cell in row { (heat_map_cell(cell, max_margin)) }
                    }
                }
            }
        }
        (legend(sweep, cells))
    };
    let caption = "Each cell shows the margin in seconds. This is the time that is left on a lease \
                   when its renewal is stored, minus the allowed clock skew.";
    section("Margin of a renewal", caption, body)
}

/// A safe cell with `max_margin` has the strongest colour.
fn heat_map_cell(cell: &Cell, max_margin: SignedDuration) -> Markup {
    let margin = cell.margin.unwrap_or_default();
    let text = match cell.verdict {
        None => "–".to_owned(),
        Some(Verdict::Lapses) => lapse_share(cell.unserved_percent.unwrap_or(0.0)),
        Some(_) => format!("{:.2}", in_seconds(margin)),
    };
    let share = margin.positive_part().micros() as f64 / max_margin.micros() as f64;
    let style = format!("--shade:{:.0}%", 100.0 * share.sqrt());
    html! {
        td class=(classes(cell)) style=(style) title=(describe(cell)) {
            (text)
            @if let Some(problem) = named_problems(cell).next() { small { (problems::label(problem)) } }
        }
    }
}

/// Says what the points and the labels of the chart are, and what their setting changes.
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
        let setting = label(axis.setting);
        format!(" A line joins the points of one label, which differ in {setting}.")
    });
    format!(
        "Each point is a combination in which leases are renewed in time, and the cluster recovers \
         from a crash. The labels are {labels}.{columns} {effect}"
    )
}

/// The scatter plot, with a series of points for each row of the heat map.
fn chart(sweep: &Sweep, cells: &[Cell]) -> Markup {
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
    let title = "Stored bytes and the length of an outage";
    let caption = &caption(sweep);
    scatter_plot(title, caption, &series).unwrap_or_else(|| {
        let text = "No combination keeps its leases and serves all partitions after a crash.";
        section(title, caption, html! { p { (text) } })
    })
}

/// The section that lists the recommended combinations of settings.
fn choices(cells: &[Cell]) -> Markup {
    let has_risks = cells.iter().any(is_recommended_despite_risk);
    let recommended = cells.iter().filter(|cell| cell.is_recommended);
    let rows = recommended.map(|cell| {
        let mut row = figures(cell);
        if has_risks {
            row.push(describe_problems(cell));
        }
        row
    });
    let body = labelled_table("choices", rows.collect()).unwrap_or_else(|| {
        let reason = why_none_is_recommended(cells);
        table(Some("choices"), &[""; 0], [row([reason])])
    });
    let caption = format!(
        "The table shows the outage if the busiest node crashes at the worst moment. {OUTAGE_NOTE}"
    );
    section("Recommended settings", &caption, body)
}

fn why_none_is_recommended(cells: &[Cell]) -> &'static str {
    let has_short_detection = |cell: &Cell| cell.lapse_cause() == Some(LapseCause::ShortDetection);
    if cells.iter().any(|cell| cell.verdict == Some(Verdict::Safe)) {
        "Each combination with enough time to spare has a problem."
    } else if cells.iter().any(has_short_detection) {
        "No combination in these ranges can be recommended. Try a longer detection time."
    } else {
        "No combination in these ranges has enough time to spare. Try longer lease intervals."
    }
}

/// The section that lists the combinations with [problems](named_problems). Empty if there are
/// none.
fn problem_section(cells: &[Cell]) -> Markup {
    let rows: Vec<_> = cells
        .iter()
        .filter(|cell| named_problems(cell).next().is_some())
        .map(|cell| settings(cell).chain([describe_problems(cell)]).collect())
        .collect();
    let caption = "Each row begins with its worst problem.";
    labelled_table("problems", rows)
        .map(|table| section("Settings with a problem", caption, table))
        .unwrap_or_default()
}

/// The problems that the page names for a cell, with the worst first. Slow renewals are left out,
/// because the margin and the colour of the cell show them.
fn named_problems(cell: &Cell) -> impl Iterator<Item = Problem> {
    let problems = cell.problems.iter().copied();
    problems.filter(|problem| *problem != Problem::Lapse(LapseCause::SlowRenewals))
}

/// A table in which each row is a list of labels with their values. The labels of the first row are
/// the header. `None` without rows.
fn labelled_table(id: &str, rows: Vec<Vec<(String, String)>>) -> Option<Markup> {
    let header: Vec<_> = rows.first()?.iter().map(|(label, _)| label).collect();
    let values = |cells: &Vec<(String, String)>| row(cells.iter().map(|(_, value)| value));
    Some(table(Some(id), &header, rows.iter().map(values)))
}

/// The label and the value of each swept setting.
fn settings(cell: &Cell) -> impl Iterator<Item = (String, String)> {
    let point = cell.point.iter().rev();
    point.map(|(setting, value)| (label(*setting), value_text(*value)))
}

/// A label, and all problems of a cell.
fn describe_problems(cell: &Cell) -> (String, String) {
    let describe = |problem: &Problem| match (problem, &cell.exceeded_limit) {
        (Problem::ExceededLimit, Some(limit)) => format!("exceeds {}", describe_exceeded(limit)),
        _ => problems::label(*problem).to_owned(),
    };
    let mut texts: Vec<_> = cell.problems.iter().map(describe).collect();
    if texts.is_empty() {
        texts.push("none".to_owned());
    }
    ("problems".to_owned(), texts.join("; "))
}

/// The swept settings of one combination and its results, as pairs of a label and a formatted
/// value.
fn figures(cell: &Cell) -> Vec<(String, String)> {
    let outage = cell
        .node_outage
        .map_or("no end".to_owned(), |time| seconds(time, 2));
    let stored = cell.bytes_per_day.map(|size| bytes(size as f64));
    let results = [
        ("margin", cell.margin.map(|margin| seconds(margin, 2))),
        ("outage", cell.is_in_time().then_some(outage)),
        ("stored per day", stored),
    ];
    let known = results
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?)));
    settings(cell).chain(known).collect()
}

/// The tooltip of a cell or a point.
fn describe(cell: &Cell) -> String {
    let lines = figures(cell)
        .into_iter()
        .chain(cell.verdict.map(|_| describe_problems(cell)))
        .map(|(name, value)| format!("{name}: {value}\n"));
    let (_, rating) = Rating::of(cell).class_and_name();
    lines.collect::<String>() + rating
}

/// The CSS classes of a cell or a point.
fn classes(cell: &Cell) -> String {
    let (class, _) = Rating::of(cell).class_and_name();
    let mut classes = vec![class];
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
