//! The page of `plan --sweep --html`: a heat map of the margins, a chart of the stored bytes
//! against the outage, and tables of the settings that are recommended or exceed a limit. A *cell*
//! is the forecast for one combination of the swept values. `page.html` is the template of the
//! sections.

use std::fmt::Write;

use leasehold_format::model::time::{DurationExt, MICROSECOND, SignedDuration};
use leasehold_sim::plan::margin::Verdict;
use leasehold_sim::plan::sweep::{Cell, Setting, Sweep};

use crate::output::bytes;
use crate::page::{Page, escape, table_row};
use crate::plan::chart::{self, Dot};
use crate::plan::report::{in_seconds, percent};
use crate::plan::sweep::{TIGHT, errors, recommendation, value_text};
use crate::plan::verdict::describe_exceeded;

const LIMIT_LEGEND: &str = "<li><i class='exceeds'></i>Striped, or a point with a red ring: a limit is exceeded within a year, so the setting is not recommended.</li>";

pub(crate) fn to_html(
    verdict: &[String],
    settings: &[String],
    sweep: &Sweep,
    cells: &[Cell],
) -> String {
    let errors = errors(cells).into_iter().map(|error| {
        format!(
            "<li><i class='invalid'></i>Invalid: {}.</li>",
            escape(error)
        )
    });
    let settings: Vec<_> = settings.iter().map(|line| escape(line)).collect();
    let exceeding: Vec<_> = cells
        .iter()
        .filter(|cell| cell.exceeded_limit.is_some())
        .collect();
    let limit_legend = if exceeding.is_empty() {
        ""
    } else {
        LIMIT_LEGEND
    };
    let parts = [
        ("{tight}", TIGHT.to_owned()),
        ("{sensible}", recommendation(sweep)),
        ("{limit legend}", limit_legend.to_owned()),
        ("{errors}", errors.collect()),
        ("{caption}", caption(sweep)),
        ("{limits}", limits(&exceeding)),
        ("{heat map}", heat_map(sweep, cells)),
        ("{chart}", chart(sweep, cells)),
        ("{choices}", choices(cells)),
        ("{settings}", settings.join("<br>")),
    ];
    let sections = parts.iter().fold(
        include_str!("page.html").to_owned(),
        |page, (name, part)| page.replace(name, part),
    );
    let page = Page {
        title: "leasehold plan",
        verdict: None,
        lines: verdict,
        style: include_str!("page.css"),
        sections: &sections,
    };
    page.to_html()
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
            let text = match cell.verdict {
                None => "–".to_owned(),
                Some(Verdict::Lapses) => escape(&percent(cell.unserved_percent.unwrap_or(0.0))),
                Some(_) => format!("{:.2}", in_seconds(margin)),
            };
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
    let recommended: Vec<_> = cells
        .iter()
        .filter(|cell| cell.is_recommended)
        .map(figures)
        .collect();
    if !recommended.is_empty() {
        return table_rows(recommended);
    }
    let reason = if cells.iter().any(|cell| cell.verdict == Some(Verdict::Safe)) {
        "Each combination with enough time to spare exceeds a limit, or does not recover from a crash."
    } else {
        "No combination in these ranges has enough time to spare. Try longer lease intervals."
    };
    table_row("td", &[reason])
}

/// The section that lists the combinations which exceed a limit. Empty if there are none.
fn limits(exceeding: &[&Cell]) -> String {
    if exceeding.is_empty() {
        return String::new();
    }
    let rows = exceeding
        .iter()
        .map(|cell| settings(cell).chain(exceeded_limit(cell)).collect());
    format!(
        "<section>\n<h2>Settings that exceed a limit</h2>\n<p>The table shows the first limit that each combination exceeds within a year.</p>\n\
         <div class='scroll'><table id='limits' class='figures'>\n{}</table></div>\n</section>",
        table_rows(rows.collect())
    )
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

fn exceeded_limit(cell: &Cell) -> Option<(String, String)> {
    Some((
        "exceeds".to_owned(),
        describe_exceeded(cell.exceeded_limit.as_ref()?),
    ))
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

fn describe(cell: &Cell) -> String {
    let lines = figures(cell)
        .into_iter()
        .chain(exceeded_limit(cell))
        .map(|(name, value)| format!("{name}: {value}\n"));
    let verdict = if cell.is_recommended {
        "recommended"
    } else {
        class(cell)
    };
    lines.collect::<String>() + verdict
}

/// The CSS classes of a cell or a point.
fn classes(cell: &Cell) -> String {
    let limit = if cell.exceeded_limit.is_some() {
        " exceeds"
    } else {
        ""
    };
    format!("{}{limit}", class(cell))
}

fn class(cell: &Cell) -> &'static str {
    match cell.verdict {
        _ if cell.is_recommended => "sensible",
        None => "invalid",
        Some(Verdict::Lapses) => "lapses",
        Some(Verdict::MayLapse) => "may-lapse",
        Some(Verdict::Tight) => "tight",
        Some(Verdict::Safe) => "safe",
    }
}

fn label(setting: Setting) -> String {
    setting.name().replace('-', " ")
}
