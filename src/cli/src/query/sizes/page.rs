//! The page of `sizes --html`: the largest batches, and charts of the sizes and the commits over
//! time. It has no script, so a tooltip shows the figures of a bucket.

use std::fmt::Write;

use leasehold_format::model::time::{ClusterTime, DurationExt, MILLISECOND};
use leasehold_metadata::catalog::assumed_ages::AssumedAges;
use leasehold_metadata::catalog::duration::duration_text;
use leasehold_metadata::records::sizes::{SizeBucket, SizeReport};

use crate::axis::Axis;
use crate::format_table::FormatTable;
use crate::marks::explain_marks;
use crate::output::{bytes, rounded_micros, utc_seconds};
use crate::page::{Page, escape, table_row, y_tick};
use crate::query::sizes::peaks::{self, LIST_HEADER, size};
use crate::query::sizes::text;
use crate::stored_text::describe_stored;

/// The number of buckets in a chart, unless `--by` gives their width.
pub(super) const MAX_BUCKETS: u64 = 200;

/// The number of listed batches, unless `--largest` gives it.
pub(super) const LISTED_BATCHES: usize = 10;

/// The most steps between the ticks of a vertical axis.
pub(super) const MAX_STEPS: f64 = 5.0;

/// Makes the page of a report that has at least one batch, and lists up to `listed` of them.
pub(super) fn to_html(report: &SizeReport, listed: usize, ages: Option<AssumedAges>) -> String {
    let summary = &report.summary;
    let time_axis = TimeAxis::of(report);
    let mut lines = vec![
        describe_stored(summary, "in all").replace('\n', ". ") + ".",
        format!(
            "The batches are from {} to {}. All times are UTC.",
            utc_seconds(time_axis.first),
            utc_seconds(time_axis.last)
        ),
    ];
    lines.extend(summary.largest.as_ref().map(peaks::describe_largest));
    lines.extend(peaks::describe_distribution(summary));
    lines.extend(peaks::describe_busiest_second(summary));
    lines.extend(ages.map(|ages| ages.to_string()));
    lines.extend(
        report
            .damaged
            .map(|range| format!("Incomplete: {}.", text::describe_damage(range))),
    );
    let sections = [
        format_table(report),
        batch_chart(report, time_axis),
        stored_chart(report, time_axis),
        commit_chart(report, time_axis),
        list(report, listed),
    ]
    .concat();
    lines.extend(explain_marks(&format!("{} {sections}", lines.join(" "))));
    let page = Page {
        title: "leasehold sizes",
        banner: None,
        warnings: &[],
        lines: &lines,
        style: include_str!("page.css"),
        sections: &sections,
    };
    page.to_html()
}

pub(super) fn section(class: &str, title: &str, caption: &str, body: &str) -> String {
    let caption = escape(caption);
    format!("<section class='{class}'>\n<h2>{title}</h2>\n<p>{caption}</p>\n{body}</section>\n")
}

fn batch_chart(report: &SizeReport, time_axis: TimeAxis) -> String {
    let largest = report.summary.largest.as_ref();
    let top = largest.map_or(0, |batch| batch.record_bytes);
    let mut chart = Chart::new(time_axis, top as f64, bytes);
    for bucket in &report.buckets {
        let mean = bucket.record_bytes / bucket.batches.max(1);
        chart.add_bar(
            bucket,
            mean as f64,
            &format!("the mean batch has {}", size(mean)),
        );
    }
    let others = report
        .buckets
        .iter()
        .filter_map(|bucket| bucket.largest.as_ref());
    let dots = others.map(|batch| ("dot", batch));
    for (class, batch) in dots.chain(largest.map(|batch| ("peak", batch))) {
        let tooltip = peaks::describe_largest(batch);
        chart.add_dot(class, batch.time, batch.record_bytes as f64, &tooltip);
    }
    let caption = format!(
        "Each bucket spans {}. Point at a dot to read why that batch was the largest.",
        duration_text(report.by)
    );
    let legend = [
        ("peak", "The largest batch of all"),
        ("dot", "The largest batch of a bucket"),
        ("bar", "The mean batch of a bucket"),
    ];
    section("", "Size of a batch", &caption, &chart.finish(&legend))
}

fn stored_chart(report: &SizeReport, time_axis: TimeAxis) -> String {
    // Merged buckets can be wider than the others, so the bars show a rate.
    let value = |bucket: &SizeBucket| {
        let width = (bucket.to - bucket.from).max(report.by);
        bucket.stored_bytes as f64 * report.by.div_duration_f64(width)
    };
    let top = report.buckets.iter().map(value).fold(0.0, f64::max);
    let mut chart = Chart::new(time_axis, top, bytes);
    for bucket in &report.buckets {
        let (stored, naive) = (size(bucket.stored_bytes), size(bucket.naive_bytes));
        chart.add_bar(
            bucket,
            value(bucket),
            &format!("{stored} stored, {naive} in naive"),
        );
    }
    let caption = format!(
        "All keys and values that were written in {}. The first and the last bucket can be \
         incomplete.",
        duration_text(report.by)
    );
    section("", "Stored bytes", &caption, &chart.finish(&[]))
}

fn commit_chart(report: &SizeReport, time_axis: TimeAxis) -> String {
    const TITLE: &str = "Time of a commit";
    let Some(all) = report.summary.commits else {
        return section(
            "",
            TITLE,
            "No times of commits are stored for this range.",
            "",
        );
    };
    let buckets = report.buckets.iter();
    let buckets = buckets.filter_map(|bucket| Some((bucket, bucket.commits?)));
    let highest = buckets
        .clone()
        .flat_map(|(_, commits)| [commits.slowest_us, commits.median_us])
        .flatten();
    let mut chart = Chart::new(time_axis, highest.fold(0.0, f64::max), rounded_micros);
    for (bucket, commits) in buckets {
        let tooltip = peaks::describe_commits(commits);
        if let Some(micros) = commits.median_us {
            chart.add_bar(bucket, micros, &tooltip);
        }
        if let Some((time, micros)) = commits.slowest_time.zip(commits.slowest_us) {
            chart.add_dot("dot", time, micros, &tooltip);
        }
    }
    let legend = [
        ("dot", "The slowest commit of a bucket"),
        ("bar", "The median commit of a bucket"),
    ];
    section(
        "",
        TITLE,
        &peaks::describe_commits(all),
        &chart.finish(&legend),
    )
}

fn format_table(report: &SizeReport) -> String {
    let table = FormatTable {
        summary: &report.summary,
        latest: None,
    };
    let header = [
        "",
        "whole",
        "with deltas",
        "whole per day",
        "with deltas per day",
        "encode",
        "decode",
    ];
    let mut html = "<div class='scroll'><table id='formats' class='figures'>\n".to_owned();
    html += &table_row("th", &header);
    for row in table.rows() {
        let cells = [
            row.name,
            &row.whole,
            &row.with_deltas,
            &row.whole_per_day,
            &row.with_deltas_per_day,
            &row.encode,
            &row.decode,
        ];
        html += &table_row("td", &cells);
    }
    html += "</table></div>\n";
    let caption = format!(
        "{} {}",
        table.describe_deltas(),
        table.describe_method(true)
    );
    section("wide", "Formats", &caption, &html)
}

fn list(report: &SizeReport, listed: usize) -> String {
    let mut html = "<div class='scroll'><table id='largest' class='figures'>\n".to_owned();
    html += &table_row("th", &LIST_HEADER);
    for batch in &report.largest {
        html += &table_row("td", &peaks::list_cells(batch, &report.summary));
        let (columns, explanation) = (LIST_HEADER.len(), escape(&batch.explanation));
        let _ = writeln!(
            html,
            "<tr class='why'><td colspan='{columns}'>{explanation}</td></tr>"
        );
    }
    html += "</table></div>\n";
    let caption = peaks::describe_gaps_in_list(report, listed).unwrap_or_default();
    section("wide", "Largest batches", &caption, &html)
}

/// The times of the first and the last batch, which are the ends of the horizontal axis.
#[derive(Clone, Copy)]
struct TimeAxis {
    first: ClusterTime,
    last: ClusterTime,
}

impl TimeAxis {
    fn of(report: &SizeReport) -> Self {
        Self {
            first: report.summary.first_time.unwrap_or_default(),
            last: report.summary.last_time.unwrap_or_default(),
        }
    }

    /// The position of a time, in percent from the left.
    fn position(self, time: ClusterTime) -> f64 {
        let length = (self.last - self.first + MILLISECOND).millis() as f64;
        (100.0 * (time - self.first).millis() as f64 / length).min(100.0)
    }
}

/// An SVG chart of values over time, while it is drawn.
struct Chart {
    time_axis: TimeAxis,
    value_axis: Axis,
    svg: String,
}

impl Chart {
    /// Draws the axes for values up to `highest`.
    fn new(time_axis: TimeAxis, highest: f64, label: fn(f64) -> String) -> Self {
        let mut chart = Self {
            time_axis,
            value_axis: Axis::between(0.0, highest.max(MAX_STEPS), MAX_STEPS),
            svg: "<svg role='img'>".to_owned(),
        };
        for tick in chart.value_axis.ticks() {
            let label = if tick == 0.0 {
                "0".to_owned()
            } else {
                label(tick).replace(".00", "")
            };
            chart.svg += &y_tick(chart.height(tick), &label);
        }
        for (class, x, time) in [("first", 0, time_axis.first), ("last", 100, time_axis.last)] {
            let time = utc_seconds(time);
            for (line, part) in (1..).zip(time.split(' ')) {
                let dy = 17 * line;
                let _ = writeln!(
                    chart.svg,
                    "<text class='{class}' x='{x}%' y='100%' dy='{dy}'>{part}</text>"
                );
            }
        }
        chart
    }

    /// The position of a value, in percent from the top.
    fn height(&self, value: f64) -> f64 {
        100.0 - 100.0 * self.value_axis.share(value)
    }

    fn add_bar(&mut self, bucket: &SizeBucket, value: f64, tooltip: &str) {
        let x = self.time_axis.position(bucket.from);
        let width = self.time_axis.position(bucket.to) - x;
        let y = self.height(value);
        let _ = writeln!(
            self.svg,
            "<rect class='bar' x='{x:.3}%' y='{y:.2}%' width='{width:.3}%' height='{:.2}%' \
             shape-rendering='crispEdges'><title>From {}: {}</title></rect>",
            100.0 - y,
            utc_seconds(bucket.from),
            escape(tooltip)
        );
    }

    fn add_dot(&mut self, class: &str, time: ClusterTime, value: f64, tooltip: &str) {
        let radius = if class == "peak" { 5 } else { 3 };
        let _ = writeln!(
            self.svg,
            "<circle class='{class}' cx='{:.3}%' cy='{:.2}%' r='{radius}'><title>{}</title></circle>",
            self.time_axis.position(time),
            self.height(value),
            escape(tooltip)
        );
    }

    /// Returns the chart with a legend, which has a class and a text for each entry.
    fn finish(self, legend: &[(&str, &str)]) -> String {
        let entries = legend
            .iter()
            .map(|(class, text)| format!("<li><i class='{class}'></i>{text}</li>\n"));
        format!(
            "{}</svg>\n<ul>{}</ul>\n",
            self.svg,
            entries.collect::<String>()
        )
    }
}
