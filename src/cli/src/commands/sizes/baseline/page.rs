//! The page of `sizes --baseline --html`: the verdict, and then the totals and the intervals of
//! both runs.

use std::path::Path;

use leasehold_metadata::reports::baseline::Comparison;
use leasehold_metadata::reports::baseline::elapsed::{change, describe_period};
use leasehold_metadata::reports::baseline::spans::Figures;
use leasehold_text::duration::elapsed_text;
use maud::{Markup, Render};

use crate::commands::sizes::baseline::text::{self, Cell, ESTIMATE_NOTE, TOTALS_HEADER};
use crate::commands::sizes::page::value_axis;
use crate::commands::sizes::time_axis::{MAX_TIME_STEPS, tick};
use crate::output::bytes;
use crate::output::page::chart::{Chart, Position, Tick, bar};
use crate::output::page::{Banner, Page, legend, row, section, table};

const INTERVALS_HEADER: [&str; 7] = [
    "from",
    "stored in baseline",
    "in this run",
    "change",
    "largest in baseline",
    "in this run",
    "change",
];

/// `name` is the data directory or the address of this run.
pub(crate) fn to_html(comparison: &Comparison, name: &str, baseline: &Path) -> String {
    let intervals = comparison.intervals.iter().map(|interval| {
        let mut cells = vec![elapsed_text(interval.from)];
        for cell in [text::stored, text::largest] {
            let (old, new) = (cell(&interval.baseline), cell(&interval.current));
            cells.extend([old.text(), new.text(), change(old.value, new.value)]);
        }
        row(cells)
    });
    let intervals = table(Some("intervals"), &INTERVALS_HEADER, intervals);
    let totals = text::total_rows(comparison).into_iter().map(row);
    let caption = "The times count from the first batch of each run.";
    let sections = [
        section("Totals", "", table(Some("totals"), &TOTALS_HEADER, totals)),
        chart(comparison, "Stored bytes", text::stored),
        chart(comparison, "Largest batch", text::largest),
        section("Intervals", caption, intervals),
    ];
    let mut lines = vec![text::headline(comparison)];
    if sections.iter().any(|section| section.0.contains('≈')) {
        lines.push(ESTIMATE_NOTE.to_owned());
    }
    let page = Page {
        title: &format!("leasehold sizes: {name}, against {}", baseline.display()),
        banner: comparison.gate.as_ref().map(Banner::of_gate),
        warnings: &[],
        lines: &lines,
        styles: &[include_str!("../page.css")],
        sections: &sections,
    };
    page.to_html()
}

/// A chart with two bars for each interval, one for each run.
fn chart(comparison: &Comparison, title: &str, cell: fn(&Figures) -> Cell) -> Markup {
    let intervals = &comparison.intervals;
    let figures = intervals
        .iter()
        .flat_map(|interval| [&interval.baseline, &interval.current]);
    let highest = figures.filter_map(|figures| cell(figures).value).max();
    let axis = value_axis(highest.unwrap_or(0) as f64);
    let y_tick = |tick| Tick::new(axis.depth(tick), bytes(tick).replace(".00", ""));
    let step = 100.0 / intervals.len() as f64;
    let intervals_per_tick = intervals.len().div_ceil(MAX_TIME_STEPS as usize).max(1);
    let ticks = intervals.iter().enumerate().step_by(intervals_per_tick);
    let x_ticks = ticks.enumerate().map(|(number, (index, interval))| {
        let label = elapsed_text(interval.from);
        tick(index as f64 * step, label, number % 2 == 0)
    });
    let mut marks = Vec::new();
    for (index, interval) in intervals.iter().enumerate() {
        let period = describe_period(&(interval.from..interval.to));
        for (class, name, offset, figures) in [
            ("bar", "The baseline", 0.1, &interval.baseline),
            ("dot", "This run", 0.5, &interval.current),
        ] {
            let cell = cell(figures);
            let x = (index as f64 + offset) * step;
            let y = axis.depth(cell.value.unwrap_or(0) as f64);
            let tooltip = format!("{name} from {period}: {}", cell.text());
            marks.push(bar(class, Position { x, y }, 0.4 * step, &tooltip));
        }
    }
    let chart = Chart {
        title,
        caption: "Each interval has a bar for each run. The last interval can be shorter.",
        x_ticks: x_ticks.collect(),
        y_ticks: axis.ticks().map(y_tick).collect(),
        marks,
        legend: legend(&[("bar", "The baseline"), ("dot", "This run")]),
        ..Chart::default()
    };
    chart.render()
}
