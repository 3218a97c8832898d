//! The page of `plan --sweep --html`: a heat map of the margins, a chart of the stored bytes
//! against the outage, and a table of the recommended settings. A *cell* is the forecast for one
//! combination of the swept values. `page.html` is the template of the sections.

use std::fmt::Write;

use leasehold_format::model::time::{DurationExt, MICROSECOND, SignedDuration};
use leasehold_sim::plan::margin::Verdict;
use leasehold_sim::plan::sweep::{Cell, Setting, Sweep};

use crate::output::bytes;
use crate::page::{Page, escape, table_row, x_tick, x_title, y_tick};
use crate::plan::report::{in_seconds, percent, short_time};
use crate::plan::sweep::{errors, recommendation};
use crate::plan::verdict::TIGHT;

/// Minimum vertical distance between two labels of lease intervals in the chart, in percent of its
/// height.
const LABEL_DISTANCE: f64 = 4.0;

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
    let parts = [
        ("{tight}", TIGHT.to_owned()),
        ("{sensible}", recommendation(sweep).to_owned()),
        ("{errors}", errors.collect()),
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
        let _ = write!(html, "<th scope='col'>{}</th>", short_time(*value));
    }
    let max_margin = cells
        .iter()
        .filter_map(|cell| cell.margin)
        .fold(MICROSECOND.into(), SignedDuration::max);
    for (value, row) in sweep.rows.values.iter().zip(cells.chunks(sweep.width())) {
        let _ = write!(
            html,
            "</tr>\n<tr><th scope='row'>{}</th>",
            short_time(*value)
        );
        for cell in row {
            let margin = cell.margin.unwrap_or_default();
            let text = match cell.verdict {
                None => "–".to_owned(),
                Some(Verdict::Lapses) => escape(&percent(cell.unserved_percent.unwrap_or(0.0))),
                Some(_) => format!("{:.1}", in_seconds(margin)),
            };
            let share = margin.positive_part().micros() as f64 / max_margin.micros() as f64;
            let shade = 100.0 * share.sqrt();
            let _ = write!(
                html,
                "<td class='{}' style='--shade:{shade:.0}%' title='{}'>{text}</td>",
                class(cell),
                describe(cell)
            );
        }
    }
    html + "</tr>"
}

/// An SVG scatter plot with a point for each combination of settings. It shows the bytes stored per
/// day against the outage after the crash of a node.
fn chart(sweep: &Sweep, cells: &[Cell]) -> String {
    let values = |cell: &Cell| Some((in_seconds(cell.node_outage?), cell.bytes_per_day? as f64));
    let Some((outage, size)) = cells
        .iter()
        .filter_map(values)
        .reduce(|a, b| (a.0.max(b.0), a.1.max(b.1)))
    else {
        return "<p>No combination keeps its leases and serves all partitions after a crash.</p>"
            .to_owned();
    };
    // The axes extend beyond the largest values, to leave room for the labels.
    let (width, height) = (1.2 * outage, 1.1 * size);
    let position =
        |cell: &Cell| values(cell).map(|(x, y)| (100.0 * x / width, 100.0 - 100.0 * y / height));
    let mut svg =
        "<svg role='img' aria-label='Bytes per day, plotted against the outage after a node crashes'>"
            .to_owned();
    for tick in ticks(width) {
        svg += &x_tick(100.0 * tick / width, &format!("{tick} s"));
    }
    for tick in ticks(height) {
        let size = bytes(tick).replace(".00", "");
        svg += &y_tick(100.0 - 100.0 * tick / height, &size);
    }
    let mut last_label = f64::MIN;
    let rows = sweep.rows.values.iter().zip(cells.chunks(sweep.width()));
    for (value, row) in rows.filter(|_| sweep.rows.setting == Setting::LeaseInterval) {
        if let Some((x, y)) = row
            .iter()
            .filter_map(position)
            .max_by(|a, b| a.0.total_cmp(&b.0))
            && y >= last_label + LABEL_DISTANCE
        {
            last_label = y;
            let _ = writeln!(
                svg,
                "<text class='row' x='{x:.2}%' y='{y:.2}%' dx='12' dy='4'>{}</text>",
                short_time(*value)
            );
        }
    }
    let mut points: Vec<_> = cells
        .iter()
        .filter_map(|cell| Some((cell, position(cell)?)))
        .collect();
    points.sort_by_key(|(cell, _)| cell.is_recommended);
    for (cell, (x, y)) in points {
        let _ = writeln!(
            svg,
            "<circle class='{}' cx='{x:.2}%' cy='{y:.2}%' r='5.5'><title>{}</title></circle>",
            class(cell),
            describe(cell)
        );
    }
    svg += &x_title("outage after a node crashes");
    svg + "<text class='y-axis' x='-8' y='-8'>per day</text></svg>"
}

/// At most six round values from 0 to `max`.
fn ticks(max: f64) -> impl Iterator<Item = f64> {
    let power = 10_f64.powf((max / 6.0).max(1.0).log10().floor());
    let step = [1.0, 2.0, 5.0]
        .into_iter()
        .find(|factor| 6.0 * factor * power > max)
        .unwrap_or(10.0)
        * power;
    (0..6)
        .map(move |index| f64::from(index) * step)
        .filter(move |tick| *tick <= max)
}

/// The HTML rows of the table that lists the recommended combinations of settings.
fn choices(cells: &[Cell]) -> String {
    let mut html = String::new();
    for cell in cells.iter().filter(|cell| cell.is_recommended) {
        let (names, values): (Vec<_>, Vec<_>) = figures(cell).into_iter().unzip();
        if html.is_empty() {
            html += &table_row("th", &names);
        }
        html += &table_row("td", &values);
    }
    if html.is_empty() {
        html.push_str("<tr><td>No combination in these ranges has enough time to spare. Try longer lease intervals.</td></tr>");
    }
    html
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
            cell.node_outage
                .map(|time| format!("{:.1} s", in_seconds(time))),
        ),
        (
            "stored per day",
            cell.bytes_per_day.map(|size| bytes(size as f64)),
        ),
    ];
    let settings = cell
        .point
        .iter()
        .rev()
        .map(|(setting, value)| (label(*setting), short_time(*value)));
    settings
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
        .map(|(name, value)| format!("{name}: {value}\n"));
    let verdict = if cell.is_recommended {
        "recommended"
    } else {
        class(cell)
    };
    lines.collect::<String>() + verdict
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
