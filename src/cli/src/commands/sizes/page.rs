//! The page of `sizes --html`: the largest batches, the outages, and charts of the sizes and the
//! commits over time. It has no script, so a tooltip shows the figures of a bucket.

use std::fmt::Write;
use std::time::Duration;

use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::duration::duration_text;
use leasehold_metadata::reports::sizes::{SizeBucket, SizeReport};

use crate::commands::sizes::notes::Notes;
use crate::commands::sizes::outages::PageOutages;
use crate::commands::sizes::peaks::{self, LIST_HEADER, size};
use crate::commands::sizes::text::{self, bucket_width};
use crate::commands::sizes::time_axis::TimeAxis;
use crate::output::format_table::FormatTable;
use crate::output::marks::explain_marks;
use crate::output::page::axis::Axis;
use crate::output::page::{Page, escape, section, table_row, y_tick};
use crate::output::stored_text::describe_stored;
use crate::output::{bytes, rounded_micros, utc_seconds};

/// The number of buckets in a chart, unless `--by` gives their width.
pub(super) const MAX_BUCKETS: u64 = 200;

/// The number of listed batches, unless `--largest` gives it.
pub(super) const LISTED_BATCHES: usize = 10;

/// The most steps between the ticks of a vertical axis.
pub(super) const MAX_STEPS: f64 = 5.0;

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
        let timeline = Timeline {
            axis,
            by: report.by,
            outage_marks: outages
                .as_ref()
                .map(|outages| outages.marks(axis))
                .unwrap_or_default(),
        };
        let mut lines = vec![
            describe_stored(summary, "in all").replace('\n', ". ") + ".",
            format!(
                "The batches are from {} to {}. All times are UTC.",
                utc_seconds(axis.first),
                utc_seconds(axis.last)
            ),
        ];
        lines.extend(summary.largest.as_ref().map(peaks::describe_largest));
        lines.extend(peaks::describe_distribution(summary));
        lines.extend(peaks::describe_busiest_second(summary));
        lines.extend(self.notes.describe_outages());
        lines.extend(self.notes.import.iter().cloned());
        let mut sections = [
            format_table(report),
            batch_chart(report, &timeline),
            stored_chart(report, &timeline),
            commit_chart(report, &timeline),
            list(report, self.listed),
        ]
        .concat();
        lines.extend(explain_marks(&format!("{} {sections}", lines.join(" "))));
        sections.extend(outages.as_ref().map(PageOutages::section));
        let page = Page {
            title: &format!("leasehold sizes: {}", self.name),
            banner: None,
            warnings: &Vec::from_iter(report.damaged.map(text::describe_damage)),
            lines: &lines,
            style: include_str!("page.css"),
            sections: &sections,
        };
        page.to_html()
    }
}

fn batch_chart(report: &SizeReport, timeline: &Timeline) -> String {
    let largest = report.summary.largest.as_ref();
    let top = largest.map_or(0, |batch| batch.record_bytes);
    let mut chart = Chart::new(timeline, top as f64, bytes);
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
        "{} Point at a dot to read why that batch was the largest.",
        describe_widths(report)
    );
    let legend = [
        ("peak", "The largest batch of all"),
        ("dot", "The largest batch of a bucket"),
        ("bar", "The mean batch of a bucket"),
    ];
    section("wide", "Size of a batch", &caption, &chart.finish(&legend))
}

fn stored_chart(report: &SizeReport, timeline: &Timeline) -> String {
    // Merged buckets can be wider than the others, so the bars show a rate.
    let value = |bucket: &SizeBucket| {
        let width = bucket_width(bucket).max(report.by);
        bucket.stored_bytes as f64 * report.by.div_duration_f64(width)
    };
    let top = report.buckets.iter().map(value).fold(0.0, f64::max);
    let mut chart = Chart::new(timeline, top, bytes);
    for bucket in &report.buckets {
        let (stored, naive) = (size(bucket.stored_bytes), size(bucket.naive_bytes));
        chart.add_bar(
            bucket,
            value(bucket),
            &format!("{stored} stored, {naive} in naive"),
        );
    }
    let by = duration_text(report.by);
    let mut caption = format!(
        "All keys and values that were written per {by}. The first and the last bucket can be \
         incomplete."
    );
    if text::describe_wider_buckets(report).is_some() {
        let _ = write!(caption, " A wider bucket shows its mean per {by}.");
    }
    section("wide", "Stored bytes", &caption, &chart.finish(&[]))
}

/// Says how much time the buckets span.
fn describe_widths(report: &SizeReport) -> String {
    let by = duration_text(report.by);
    match text::describe_wider_buckets(report) {
        Some(note)
            if report
                .buckets
                .iter()
                .any(|bucket| bucket_width(bucket) <= report.by) =>
        {
            format!("{note} The later buckets span {by}.")
        }
        Some(note) => note,
        None => format!("Each bucket spans {by}."),
    }
}

fn commit_chart(report: &SizeReport, timeline: &Timeline) -> String {
    const TITLE: &str = "Time of a commit";
    let Some(all) = report.summary.commits else {
        return section(
            "wide",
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
    let mut chart = Chart::new(timeline, highest.fold(0.0, f64::max), rounded_micros);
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
        "wide",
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

/// What the charts of a page have in common.
struct Timeline {
    axis: TimeAxis,
    /// The width of the buckets, unless their sizes are merged.
    by: Duration,
    /// The SVG of the outages.
    outage_marks: String,
}

/// An SVG chart of values over time, while it is drawn.
struct Chart<'a> {
    timeline: &'a Timeline,
    value_axis: Axis,
    /// The axes and the bars.
    svg: String,
    /// The dots, which are drawn last so that no outage covers them.
    dots: String,
    /// The width of the widest bucket that has a bar.
    widest: Duration,
}

impl<'a> Chart<'a> {
    /// Draws the axes for values up to `highest`.
    fn new(timeline: &'a Timeline, highest: f64, label: fn(f64) -> String) -> Self {
        let mut chart = Self {
            timeline,
            value_axis: Axis::between(0.0, highest.max(MAX_STEPS), MAX_STEPS),
            svg: format!("<svg role='img'>{}", timeline.axis.ticks()),
            dots: String::new(),
            widest: Duration::ZERO,
        };
        for tick in chart.value_axis.ticks() {
            let label = if tick == 0.0 {
                "0".to_owned()
            } else {
                label(tick).replace(".00", "")
            };
            chart.svg += &y_tick(chart.height(tick), &label);
        }
        chart
    }

    /// The position of a value, in percent from the top.
    fn height(&self, value: f64) -> f64 {
        100.0 - 100.0 * self.value_axis.share(value)
    }

    fn add_bar(&mut self, bucket: &SizeBucket, value: f64, tooltip: &str) {
        let x = self.timeline.axis.position(bucket.from);
        let width = self.timeline.axis.position(bucket.to) - x;
        let y = self.height(value);
        let span = bucket_width(bucket);
        self.widest = self.widest.max(span);
        let class = if span > self.timeline.by {
            "bar merged"
        } else {
            "bar"
        };
        let _ = writeln!(
            self.svg,
            "<rect class='{class}' x='{x:.3}%' y='{y:.2}%' width='{width:.3}%' height='{:.2}%' \
             shape-rendering='crispEdges'><title>The {} from {}: {}</title></rect>",
            100.0 - y,
            duration_text(span),
            utc_seconds(bucket.from),
            escape(tooltip)
        );
    }

    fn add_dot(&mut self, class: &str, time: ClusterTime, value: f64, tooltip: &str) {
        let radius = if class == "peak" { 5 } else { 3 };
        let _ = writeln!(
            self.dots,
            "<circle class='{class}' cx='{:.3}%' cy='{:.2}%' r='{radius}'><title>{}</title></circle>",
            self.timeline.axis.position(time),
            self.height(value),
            escape(tooltip)
        );
    }

    /// Returns the chart with a legend. `legend` has a class and a text for each kind of value.
    fn finish(self, legend: &[(&str, &str)]) -> String {
        let day_lines = self.timeline.axis.day_lines();
        let outages = &self.timeline.outage_marks;
        let merged = format!("A merged bucket of {}", duration_text(self.widest));
        let mut legend = legend.to_vec();
        if self.widest > self.timeline.by {
            legend.push(("merged", &merged));
        }
        if !outages.is_empty() {
            legend.push(("outage", "An outage"));
        }
        let entries = legend
            .iter()
            .map(|(class, text)| format!("<li><i class='{class}'></i>{text}</li>\n"));
        format!(
            "{}{day_lines}{outages}{}</svg>\n<ul>{}</ul>\n",
            self.svg,
            self.dots,
            entries.collect::<String>()
        )
    }
}
