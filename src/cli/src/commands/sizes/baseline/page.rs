//! The page of `sizes --baseline --html`: the verdict, and then the totals and the intervals of
//! both runs.

use std::fmt::Write;
use std::path::Path;

use leasehold_metadata::reports::baseline::Comparison;
use leasehold_metadata::reports::baseline::elapsed::{change, describe_period, elapsed_text};
use leasehold_metadata::reports::baseline::spans::Figures;

use crate::commands::sizes::baseline::text::{self, Cell, ESTIMATE_NOTE, TOTALS_HEADER};
use crate::commands::sizes::page::MAX_STEPS;
use crate::commands::sizes::time_axis::{MAX_TIME_STEPS, tick};
use crate::output::bytes;
use crate::output::page::axis::Axis;
use crate::output::page::{Banner, Page, section, table_row, y_tick};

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
        let mut row = vec![elapsed_text(interval.from)];
        for cell in [text::stored, text::largest] {
            let (old, new) = (cell(&interval.baseline), cell(&interval.current));
            row.extend([old.text(), new.text(), change(old.value, new.value)]);
        }
        row
    });
    let totals = table("totals", &TOTALS_HEADER, text::total_rows(comparison));
    let intervals = table("intervals", &INTERVALS_HEADER, intervals.collect());
    let caption = "The times count from the first batch of each run.";
    let sections = [
        section("wide", "Totals", "", &totals),
        chart(comparison, "Stored bytes", text::stored),
        chart(comparison, "Largest batch", text::largest),
        section("wide", "Intervals", caption, &intervals),
    ]
    .concat();
    let mut lines = vec![text::headline(comparison)];
    if sections.contains('≈') {
        lines.push(ESTIMATE_NOTE.to_owned());
    }
    let page = Page {
        title: &format!("leasehold sizes: {name}, against {}", baseline.display()),
        banner: comparison.gate.as_ref().map(Banner::of_gate),
        warnings: &[],
        lines: &lines,
        style: include_str!("../page.css"),
        sections: &sections,
    };
    page.to_html()
}

fn table(id: &str, header: &[&str], rows: Vec<Vec<String>>) -> String {
    let rows: String = rows.iter().map(|row| table_row("td", row)).collect();
    let header = table_row("th", header);
    format!("<div class='scroll'><table id='{id}' class='figures'>\n{header}{rows}</table></div>\n")
}

/// A chart with two bars for each interval, one for each run.
fn chart(comparison: &Comparison, title: &str, cell: fn(&Figures) -> Cell) -> String {
    let intervals = &comparison.intervals;
    let values = intervals.iter().flat_map(|interval| {
        [
            cell(&interval.baseline).value,
            cell(&interval.current).value,
        ]
    });
    let highest = values.flatten().max().unwrap_or(0) as f64;
    let axis = Axis::between(0.0, highest.max(MAX_STEPS), MAX_STEPS);
    let mut svg = "<svg role='img'>".to_owned();
    for tick in axis.ticks() {
        let label = bytes(tick).replace(".00", "");
        svg += &y_tick(100.0 - 100.0 * axis.share(tick), &label);
    }
    let step = 100.0 / intervals.len() as f64;
    let intervals_per_tick = intervals.len().div_ceil(MAX_TIME_STEPS as usize).max(1);
    let ticks = intervals.iter().enumerate().step_by(intervals_per_tick);
    for (number, (index, interval)) in ticks.enumerate() {
        let class = if number % 2 == 0 { "" } else { "minor" };
        svg += &tick(index as f64 * step, class, &[elapsed_text(interval.from)]);
    }
    for (index, interval) in intervals.iter().enumerate() {
        let period = describe_period(&(interval.from..interval.to));
        for (class, name, offset, figures) in [
            ("bar", "The baseline", 0.1, &interval.baseline),
            ("dot", "This run", 0.5, &interval.current),
        ] {
            let cell = cell(figures);
            let height = 100.0 * axis.share(cell.value.unwrap_or(0) as f64);
            let _ = writeln!(
                svg,
                "<rect class='{class}' x='{:.3}%' y='{:.2}%' width='{:.3}%' height='{height:.2}%'>\
                 <title>{name} from {period}: {}</title></rect>",
                (index as f64 + offset) * step,
                100.0 - height,
                0.4 * step,
                cell.text()
            );
        }
    }
    svg += "</svg>\n<ul><li><i class='bar'></i>The baseline</li>\n\
            <li><i class='dot'></i>This run</li></ul>\n";
    let caption = "Each interval has a bar for each run. The last interval can be shorter.";
    section("wide", title, caption, &svg)
}
