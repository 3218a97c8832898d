//! [`Results`] as an HTML page: charts of the size and the times, and the table.

use leasehold_compare::baseline::differences::Differences;
use leasehold_compare::formats::{FormatVariant, LeaseList};
use leasehold_compare::overview::Overview;
use leasehold_compare::rounds::Rounds;
use leasehold_compare::sweep::Point;
use leasehold_format::codec::Format;
use leasehold_text::duration::rounded_time;
use maud::{Markup, Render, html};

use crate::commands::compare::best::describe_best;
use crate::commands::compare::differences;
use crate::commands::compare::results::{MeasuredBatch, Results};
use crate::commands::compare::times::page_fault_warning;
use crate::output::bytes;
use crate::output::page::chart::{Chart, Position, Tick, circle, line};
use crate::output::page::{Banner, Page, legend, row, section, table};

const LISTS_NOTE: &str = "The rows marked borrowed or owned begin and end with a list of complete leases, which borrow or \
    own their names.";

/// The smallest distance between two labels of the horizontal axis, percent of its length.
const MIN_LABEL_DISTANCE: f64 = 14.0;

/// A figure in which the formats are compared, such as the size. Its chart has bars if one batch
/// was measured, and lines if a flag had a list of values.
struct Metric {
    title: &'static str,
    /// The figure of the format with this name. `None` if the format can't store the batch.
    value: fn(&Overview, &str) -> Option<f64>,
    /// Formats a value with its unit.
    label: fn(f64) -> String,
}

const METRICS: [Metric; 3] = [
    Metric {
        title: "Size of a batch",
        value: size,
        label: bytes,
    },
    Metric {
        title: "Time to encode it",
        value: |batch, name| Some(batch.times.get(name)?.encode.median),
        label: rounded_time,
    },
    Metric {
        title: "Time to decode it",
        value: |batch, name| Some(batch.times.get(name)?.decode.median),
        label: rounded_time,
    },
];

fn size(batch: &Overview, name: &str) -> Option<f64> {
    if name == Format::Naive.name() {
        return Some(batch.naive_bytes as f64);
    }
    Some(batch.times.get(name)?.bytes as f64)
}

/// The page of the results. With a baseline, the verdict and the changes come first. `rounds` has
/// all measurements of the command, including those that only the terminal shows.
pub(super) fn to_html(
    results: &Results,
    rounds: &[Rounds],
    differences: Option<&Differences>,
) -> String {
    let mut lines = Vec::new();
    if let [MeasuredBatch { overview, .. }] = results.batches.as_slice() {
        lines.push(format!("{}:", overview.description));
        lines.extend(overview.facts.iter().cloned());
        lines.extend(describe_best(&results.batches));
    } else {
        let scale = "All axes are logarithmic, and lower is better.";
        lines.push(format!("{}. {scale}", results.description));
        lines.extend(describe_best(&results.batches));
        lines.extend(results.listing_notes.iter().cloned());
    }
    lines.extend(results.notes());
    let list_row = LeaseList::Borrowed.codec_name(Format::Compact);
    let has_lists = |batch: &MeasuredBatch| batch.overview.times.result_of(&list_row).is_some();
    if results.batches.iter().any(has_lists) {
        lines.push(LISTS_NOTE.to_owned());
    }
    // A report in text has this warning on standard output, so the page can't take it from standard
    // error like the others.
    let warnings = Vec::from_iter(page_fault_warning(rounds).map(str::to_owned));
    let mut sections = Vec::from_iter(differences.map(differences::html));
    sections.extend(METRICS.map(|metric| match results.batches.as_slice() {
        [batch] => metric.bars(&batch.overview),
        batches => metric.lines(batches),
    }));
    let rows = results.table_rows().into_iter().map(row);
    let figures = table(None, &results.table_header(), rows);
    sections.push(section("All figures", "", figures));
    let verdict = differences.and_then(Differences::verdict);
    let page = Page {
        title: "leasehold compare",
        banner: verdict.as_ref().map(Banner::of_gate),
        warnings: &warnings,
        lines: &lines,
        styles: &[include_str!("page.css")],
        sections: &sections,
    };
    page.to_html()
}

impl Metric {
    /// The figures of all formats that can store the batch.
    fn values(&self, batch: &Overview) -> impl Iterator<Item = f64> + Clone {
        let variants = FormatVariant::COMPARED.into_iter();
        variants.filter_map(|variant| (self.value)(batch, &variant.name()))
    }

    fn bars(&self, batch: &Overview) -> Markup {
        // Start above 0 to avoid dividing by zero, because a coarse clock can measure every time as
        // 0.
        let longest = self.values(batch).fold(f64::MIN_POSITIVE, f64::max);
        let bars = html! {
            table class="bars" {
                @for name in FormatVariant::COMPARED.map(FormatVariant::name) {
                    tr {
                        th scope="row" { (name) }
                        @if let Some(value) = (self.value)(batch, &name) {
                            @let width = format!("width: {:.2}%", 100.0 * value / longest);
                            td { ((self.label)(value)) } td { i class=(name) style=(width) {} }
                        } @else {
                            td { "–" } td {}
                        }
                    }
                }
            }
        };
        section(self.title, "", bars)
    }

    fn lines(&self, batches: &[MeasuredBatch]) -> Markup {
        let points: Vec<_> = batches.iter().map(|batch| batch.point).collect();
        let x_axis = LogAxis::of_points(&points);
        let overviews = batches.iter().map(|batch| &batch.overview);
        let y_axis = LogAxis::around(overviews.flat_map(|overview| self.values(overview)));
        let x_title = points.first().map_or("", |point| point.title());
        let mut x_ticks: Vec<Tick> = Vec::new();
        for point in points {
            let x = x_axis.percent(point.number() as f64);
            let previous = x_ticks.last();
            if previous.is_none_or(|tick| x >= tick.position + MIN_LABEL_DISTANCE) {
                x_ticks.push(Tick::new(x, short_label(point)));
            }
        }
        let y_ticks = y_axis.ticks().map(|tick| {
            let label = (self.label)(tick).replace(".00 ", " ").replace(".0 ", " ");
            Tick::new(100.0 - y_axis.percent(tick), label)
        });
        let mut marks = Vec::new();
        let mut drawn = Vec::new();
        for name in FormatVariant::COMPARED.map(FormatVariant::name) {
            let mut previous = None;
            for batch in batches {
                let Some(value) = (self.value)(&batch.overview, &name) else {
                    continue;
                };
                let position = Position {
                    x: x_axis.percent(batch.point.number() as f64),
                    y: 100.0 - y_axis.percent(value),
                };
                let tooltip = format!("{name}, {}: {}", batch.describe(), (self.label)(value));
                marks.extend(previous.map(|previous| line(&name, previous, position)));
                marks.push(circle(&name, position, 4.0, &tooltip));
                previous = Some(position);
            }
            if previous.is_some() {
                drawn.push((name.clone(), name));
            }
        }
        let chart = Chart {
            title: self.title,
            description: Some(&format!("{}, by {x_title}", self.title)),
            x_title: Some(x_title),
            x_ticks,
            y_ticks: y_ticks.collect(),
            marks,
            legend: legend(&drawn),
            ..Chart::default()
        };
        chart.render()
    }
}

/// A logarithmic axis between two different powers of ten.
struct LogAxis {
    first_exponent: i32,
    last_exponent: i32,
}

impl LogAxis {
    /// The shortest axis that covers all positive values. Zeros, which a coarse clock can measure,
    /// have no logarithm and are ignored.
    fn around(values: impl Iterator<Item = f64> + Clone) -> Self {
        let exponents = values.filter(|value| *value > 0.0).map(f64::log10);
        let lowest = exponents.clone().reduce(f64::min).unwrap_or_default();
        let highest = exponents.fold(lowest, f64::max);
        let first_exponent = lowest.floor() as i32;
        Self {
            first_exponent,
            last_exponent: (highest.ceil() as i32).max(first_exponent + 1),
        }
    }

    /// The axis for the points of a sweep. An age of 0 has no logarithm, so the axis gets one more
    /// power of ten, and that age is drawn at its start.
    fn of_points(points: &[Point]) -> Self {
        let mut axis = Self::around(points.iter().map(|point| point.number() as f64));
        if points.iter().any(|point| point.number() == 0) {
            axis.first_exponent -= 1;
        }
        axis
    }

    fn ticks(&self) -> impl Iterator<Item = f64> {
        (self.first_exponent..=self.last_exponent).map(|exponent| 10_f64.powi(exponent))
    }

    /// The position of a value, 0 to 100.
    fn percent(&self, value: f64) -> f64 {
        let offset = value.log10() - f64::from(self.first_exponent);
        100.0 * offset.max(0.0) / f64::from(self.last_exponent - self.first_exponent)
    }
}

/// A point in a form that fits a narrow chart: `100`, `25k`, `1M`, `30d`.
fn short_label(point: Point) -> String {
    let number = point.number() as f64;
    if matches!(point, Point::Age(_)) || number < 1e3 {
        point.text()
    } else if number < 1e6 {
        format!("{}k", number / 1e3)
    } else {
        format!("{}M", number / 1e6)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn axis_spans_whole_powers_of_ten() {
        let axis = LogAxis::around([25_000.0, 300.0, 1e6].into_iter());
        let label = |tick: f64| short_label(Point::Leases(tick as u32));
        let labels: Vec<_> = axis.ticks().map(label).collect();
        assert_eq!(labels, ["100", "1k", "10k", "100k", "1M"]);
        assert_eq!(axis.percent(10_000.0).round(), 50.0);
    }

    #[test]
    fn age_of_zero_has_a_position_of_its_own() {
        let ages = [0, 1, 10].map(|seconds| Point::Age(Duration::from_secs(seconds)));
        let axis = LogAxis::of_points(&ages);
        let positions = ages.map(|age| axis.percent(age.number() as f64).round());
        assert_eq!(positions, [0.0, 50.0, 100.0]);
    }

    #[test]
    fn single_value_and_zero_have_a_position() {
        for value in [0.0, 1.0, 100.0] {
            assert_eq!(LogAxis::around([value].into_iter()).percent(value), 0.0);
        }
    }
}
