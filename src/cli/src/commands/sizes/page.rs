//! The page of `sizes --html`: the largest batches, the outages, and charts of the sizes and the
//! commits over time. It has no script, so a tooltip shows the figures of a bucket.
//!
//! Merged sizes can't be shown in buckets of less than 10 minutes. Such wider buckets get another
//! colour, and their stored bytes are scaled to the width of the others.

use std::time::Duration;

use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::reports::sizes::{SizeBucket, SizeReport};
use leasehold_text::duration::{duration_text, rounded_micros};
use maud::{Markup, Render, html};

use crate::commands::sizes::notes::Notes;
use crate::commands::sizes::outages::PageOutages;
use crate::commands::sizes::peaks::{self, LIST_HEADER, size};
use crate::commands::sizes::text::{self, bucket_width};
use crate::commands::sizes::time_axis::TimeAxis;
use crate::output::format_table::FormatTable;
use crate::output::marks::explain_marks;
use crate::output::page::axis::Axis;
use crate::output::page::chart::{Chart, Position, Tick, bar, circle};
use crate::output::page::{self, Page, row, section, table};
use crate::output::stored_text::describe_stored;
use crate::output::{bytes, utc_seconds};

/// The number of buckets in a chart, unless `--by` gives their width.
pub(super) const MAX_BUCKETS: u64 = 200;

/// The number of listed batches, unless `--largest` gives it.
pub(super) const LISTED_BATCHES: u64 = 10;

/// The most steps between the ticks of a vertical axis.
const MAX_STEPS: f64 = 5.0;

/// The page of a report that has at least one batch.
pub(super) struct SizesPage<'a> {
    /// The data directory or the address of the run.
    pub name: &'a str,
    pub report: &'a SizeReport,
    pub notes: &'a Notes,
    /// The cluster's latest time, if it is known.
    pub now: Option<ClusterTime>,
    /// The most batches in the list of the largest ones.
    pub listed: usize,
}

impl SizesPage<'_> {
    pub(super) fn to_html(&self) -> String {
        let report = self.report;
        let summary = &report.summary;
        let axis = TimeAxis {
            first: summary.first_time.unwrap_or_default(),
            last: summary.last_time.unwrap_or_default(),
        };
        let outages = self.notes.outages.as_ref().ok().map(|list| PageOutages {
            list,
            now: self.now.unwrap_or(axis.last),
        });
        let outage_marks = outages.iter().flat_map(|list| list.marks(axis)).collect();
        let timeline = Timeline {
            axis,
            by: report.by,
            outage_marks,
        };
        let [first, last] = [axis.first, axis.last].map(utc_seconds);
        let mut lines = vec![
            describe_stored(summary, "in all").replace('\n', ". ") + ".",
            format!("The batches are from {first} to {last}. All times are UTC."),
        ];
        lines.extend(summary.largest.as_ref().map(peaks::describe_largest));
        lines.extend(peaks::describe_distribution(summary));
        lines.extend(peaks::describe_busiest_second(summary));
        lines.extend(self.notes.describe_outages());
        lines.extend(self.notes.import.iter().cloned());
        let mut sections = vec![
            format_table(report),
            batch_chart(report, &timeline),
            stored_chart(report, &timeline),
            commit_chart(report, &timeline),
            list(report, self.listed),
        ];
        let shown = html! { (lines.join(" ")) @for section in &sections { (section) } };
        lines.extend(explain_marks(&shown.into_string()));
        sections.extend(outages.as_ref().map(PageOutages::section));
        let page = Page {
            title: &format!("leasehold sizes: {}", self.name),
            banner: None,
            warnings: &Vec::from_iter(report.damaged.map(text::describe_damage)),
            lines: &lines,
            styles: &[include_str!("page.css")],
            sections: &sections,
        };
        page.to_html()
    }
}

fn batch_chart(report: &SizeReport, timeline: &Timeline) -> Markup {
    let largest = report.summary.largest.as_ref();
    let top = largest.map_or(0, |batch| batch.record_bytes);
    let mut chart = TimeChart::new(timeline, top as f64, bytes);
    for bucket in &report.buckets {
        let mean = bucket.record_bytes / bucket.batches.max(1);
        let tooltip = format!("the mean batch has {}", size(mean));
        chart.add_bar(bucket, mean as f64, &tooltip);
    }
    let others = report.buckets.iter().flat_map(|bucket| &bucket.largest);
    let dots = others.map(|batch| ("dot", batch));
    for (class, batch) in dots.chain(largest.map(|batch| ("peak", batch))) {
        let tooltip = peaks::describe_largest(batch);
        chart.add_dot(class, batch.time, batch.record_bytes as f64, &tooltip);
    }
    let caption =
        describe_widths(report) + " Point at a dot to read why that batch was the largest.";
    let legend = [
        ("peak", "The largest batch of all"),
        ("dot", "The largest batch of a bucket"),
        ("bar", "The mean batch of a bucket"),
    ];
    chart.finish("Size of a batch", &caption, &legend)
}

fn stored_chart(report: &SizeReport, timeline: &Timeline) -> Markup {
    // Merged buckets can be wider than the others, so the bars show a rate.
    let value = |bucket: &SizeBucket| {
        let width = bucket_width(bucket).max(report.by);
        bucket.stored_bytes as f64 * report.by.div_duration_f64(width)
    };
    let top = report.buckets.iter().map(value).fold(0.0, f64::max);
    let mut chart = TimeChart::new(timeline, top, bytes);
    for bucket in &report.buckets {
        let (stored, naive) = (size(bucket.stored_bytes), size(bucket.naive_bytes));
        let tooltip = format!("{stored} stored, {naive} in naive");
        chart.add_bar(bucket, value(bucket), &tooltip);
    }
    let by = duration_text(report.by);
    let mut caption = format!(
        "All keys and values that were written per {by}. The first and the last bucket can be \
         incomplete."
    );
    if text::describe_wider_buckets(report).is_some() {
        caption += &format!(" A wider bucket shows its mean per {by}.");
    }
    chart.finish("Stored bytes", &caption, &[])
}

/// Says how much time the buckets span.
fn describe_widths(report: &SizeReport) -> String {
    let by = duration_text(report.by);
    let is_narrow = |bucket| bucket_width(bucket) <= report.by;
    match text::describe_wider_buckets(report) {
        Some(note) if report.buckets.iter().any(is_narrow) => {
            format!("{note} The later buckets span {by}.")
        }
        Some(note) => note,
        None => format!("Each bucket spans {by}."),
    }
}

fn commit_chart(report: &SizeReport, timeline: &Timeline) -> Markup {
    const TITLE: &str = "Time of a commit";
    let Some(all) = report.summary.commits else {
        let caption = "No times of commits are stored for this range.";
        return section(TITLE, caption, Markup::default());
    };
    let buckets = report.buckets.iter();
    let buckets = buckets.filter_map(|bucket| Some((bucket, bucket.commits?)));
    let highest = buckets
        .clone()
        .flat_map(|(_, commits)| [commits.slowest_us, commits.median_us])
        .flatten();
    let mut chart = TimeChart::new(timeline, highest.fold(0.0, f64::max), rounded_micros);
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
    chart.finish(TITLE, &peaks::describe_commits(all), &legend)
}

fn format_table(report: &SizeReport) -> Markup {
    let formats = FormatTable {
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
    let rows = formats.rows().into_iter().map(|format| {
        row([
            format.name,
            &format.whole,
            &format.with_deltas,
            &format.whole_per_day,
            &format.with_deltas_per_day,
            &format.encode,
            &format.decode,
        ])
    });
    let caption = [formats.describe_deltas(), formats.describe_method(true)].join(" ");
    section("Formats", &caption, table(Some("formats"), &header, rows))
}

fn list(report: &SizeReport, listed: usize) -> Markup {
    let rows = report.largest.iter().map(|batch| {
        html! {
            (row(peaks::list_cells(batch, &report.summary)))
            tr class="why" { td colspan=(LIST_HEADER.len()) { (batch.explanation) } }
        }
    });
    let caption = peaks::describe_gaps_in_list(report, listed).unwrap_or_default();
    let list = table(Some("largest"), &LIST_HEADER, rows);
    section("Largest batches", &caption, list)
}

/// The vertical axis for values from 0 to `highest`. Its ticks are whole numbers.
pub(super) fn value_axis(highest: f64) -> Axis {
    Axis::between(0.0, highest.max(MAX_STEPS), MAX_STEPS)
}

/// What the charts of a page have in common.
struct Timeline {
    axis: TimeAxis,
    /// The width of the buckets, unless their sizes are merged.
    by: Duration,
    outage_marks: Vec<Markup>,
}

/// Collects the marks of a chart of values over time.
struct TimeChart<'a> {
    timeline: &'a Timeline,
    value_axis: Axis,
    /// Formats a value with its unit.
    label: fn(f64) -> String,
    bars: Vec<Markup>,
    dots: Vec<Markup>,
    /// The width of the widest bucket that has a bar.
    widest: Duration,
}

impl<'a> TimeChart<'a> {
    /// An empty chart for values up to `highest`.
    fn new(timeline: &'a Timeline, highest: f64, label: fn(f64) -> String) -> Self {
        Self {
            timeline,
            value_axis: value_axis(highest),
            label,
            bars: Vec::new(),
            dots: Vec::new(),
            widest: Duration::ZERO,
        }
    }

    fn position(&self, time: ClusterTime, value: f64) -> Position {
        Position {
            x: self.timeline.axis.position(time),
            y: self.value_axis.depth(value),
        }
    }

    fn add_bar(&mut self, bucket: &SizeBucket, value: f64, tooltip: &str) {
        let top_left = self.position(bucket.from, value);
        let width = self.timeline.axis.position(bucket.to) - top_left.x;
        let span = bucket_width(bucket);
        self.widest = self.widest.max(span);
        let is_merged = span > self.timeline.by;
        let class = if is_merged { "bar merged" } else { "bar" };
        let from = utc_seconds(bucket.from);
        let tooltip = format!("The {} from {from}: {tooltip}", duration_text(span));
        self.bars.push(bar(class, top_left, width, &tooltip));
    }

    fn add_dot(&mut self, class: &str, time: ClusterTime, value: f64, tooltip: &str) {
        let radius = if class == "peak" { 5.0 } else { 3.0 };
        let centre = self.position(time, value);
        self.dots.push(circle(class, centre, radius, tooltip));
    }

    /// The section with the chart. `legend` has a class and a text for each kind of value.
    fn finish(self, title: &str, caption: &str, legend: &[(&str, &str)]) -> Markup {
        let Timeline { axis, by, .. } = *self.timeline;
        let outages = self.timeline.outage_marks.clone();
        let merged = format!("A merged bucket of {}", duration_text(self.widest));
        let mut legend = legend.to_vec();
        if self.widest > by {
            legend.push(("merged", &merged));
        }
        if !outages.is_empty() {
            legend.push(("outage", "An outage"));
        }
        let y_ticks = self.value_axis.ticks().map(|tick| {
            let label = if tick == 0.0 {
                "0".to_owned()
            } else {
                (self.label)(tick).replace(".00", "")
            };
            Tick::new(self.value_axis.depth(tick), label)
        });
        // Smoothed edges would show a seam between two bars.
        let bars = html! { g shape-rendering="crispEdges" { @for bar in self.bars { (bar) } } };
        let chart = Chart {
            title,
            caption,
            x_ticks: axis.ticks(),
            y_ticks: y_ticks.collect(),
            // The dots come last, so that no outage covers them.
            marks: [vec![bars], axis.day_lines(), outages, self.dots].concat(),
            legend: page::legend(&legend),
            ..Chart::default()
        };
        chart.render()
    }
}
