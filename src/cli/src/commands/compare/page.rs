//! [`Results`] as an HTML page: charts of the size and the times, and the table.

use leasehold_compare::baseline::differences::Differences;
use leasehold_compare::formats::{FormatVariant, LeaseList};
use leasehold_compare::overview::Overview;
use leasehold_compare::rounds::Rounds;
use leasehold_compare::sweep::Point;
use leasehold_format::codec::Format;

use crate::commands::compare::differences;
use crate::commands::compare::results::{MeasuredBatch, Results};
use crate::commands::compare::times::page_fault_warning;
use crate::output::page::{Banner, Page, table_row, x_tick, x_title, y_tick};
use crate::output::{bytes, rounded_time};

const LISTS_NOTE: &str = "The rows marked borrowed or owned begin and end with a list of complete leases, which borrow or \
    own their names.";

/// The smallest distance between two labels of the horizontal axis, percent of its length.
const MIN_LABEL_DISTANCE: f64 = 14.0;

/// A chart that compares the formats in one figure, such as the size. It has bars if one batch was
/// measured, and lines if a flag had a list of values.
struct Chart {
    title: &'static str,
    /// The figure of the format with this name. `None` if the format can't store the batch.
    value: fn(&Overview, &str) -> Option<f64>,
    /// Formats a value with its unit.
    label: fn(f64) -> String,
}

const CHARTS: [Chart; 3] = [
    Chart {
        title: "Size of a batch",
        value: size,
        label: bytes,
    },
    Chart {
        title: "Time to encode it",
        value: |batch, name| Some(batch.times.get(name)?.encode.median),
        label: rounded_time,
    },
    Chart {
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
    let mut lines = match results.batches.as_slice() {
        [MeasuredBatch { overview, .. }] => {
            let mut lines = vec![format!("{}:", overview.description)];
            lines.extend(overview.facts.iter().cloned());
            lines
        }
        _ => vec![format!(
            "{}. All axes are logarithmic, and lower is better.",
            results.description
        )],
    };
    lines.extend(results.describe_best());
    if results.batches.len() > 1 {
        lines.extend(results.listing_notes.iter().cloned());
    }
    lines.extend(results.notes());
    let list_row = LeaseList::Borrowed.codec_name(Format::Compact);
    if results
        .batches
        .iter()
        .any(|batch| batch.overview.times.result_of(&list_row).is_some())
    {
        lines.push(LISTS_NOTE.to_owned());
    }
    // A report in text has this warning on standard output, so the page can't take it from standard
    // error like the others.
    let warnings = Vec::from_iter(page_fault_warning(rounds).map(str::to_owned));
    let mut sections = differences.map(differences::html).unwrap_or_default();
    for chart in CHARTS {
        let drawing = match results.batches.as_slice() {
            [batch] => chart.bars(&batch.overview),
            batches => chart.lines(batches),
        };
        sections += &format!(
            "<section>\n<h2>{}</h2>\n{drawing}\n</section>\n",
            chart.title
        );
    }
    let mut rows = table_row("th", &results.table_header());
    for cells in results.table_rows() {
        rows += &table_row("td", &cells);
    }
    sections += &format!(
        "<section>\n<h2>All figures</h2>\n<div class='scroll'><table class='figures'>\n{rows}</table></div>\n</section>\n"
    );
    let verdict = differences.and_then(Differences::verdict);
    let page = Page {
        title: "leasehold compare",
        banner: verdict.as_ref().map(Banner::of_gate),
        warnings: &warnings,
        lines: &lines,
        style: include_str!("page.css"),
        sections: &sections,
    };
    page.to_html()
}

impl Chart {
    /// The figures of all formats that can store the batch.
    fn values(&self, batch: &Overview) -> Vec<f64> {
        let variants = FormatVariant::COMPARED.into_iter();
        variants
            .filter_map(|variant| (self.value)(batch, &variant.name()))
            .collect()
    }

    fn bars(&self, batch: &Overview) -> String {
        // Start above 0 to avoid dividing by zero, because a coarse clock can measure every time as
        // 0.
        let longest = self
            .values(batch)
            .into_iter()
            .fold(f64::MIN_POSITIVE, f64::max);
        let mut rows = String::new();
        for name in FormatVariant::COMPARED.map(FormatVariant::name) {
            let cells = match (self.value)(batch, &name) {
                Some(value) => format!(
                    "<td>{}</td><td><i style='width: {:.2}%'></i></td>",
                    (self.label)(value),
                    100.0 * value / longest
                ),
                None => "<td>–</td><td></td>".to_owned(),
            };
            rows += &format!("<tr data-format='{name}'><th scope='row'>{name}</th>{cells}</tr>\n");
        }
        format!("<table class='bars'>\n{rows}</table>")
    }

    fn lines(&self, batches: &[MeasuredBatch]) -> String {
        let points: Vec<_> = batches.iter().map(|batch| batch.point).collect();
        let x_axis = LogAxis::of_points(&points);
        let y_axis = LogAxis::around(
            batches
                .iter()
                .flat_map(|batch| self.values(&batch.overview)),
        );
        let x_name = points.first().map_or("", |point| point.title());
        let mut svg = x_title(x_name);
        let mut last_label = f64::MIN;
        for point in points {
            let x = x_axis.percent(point.number() as f64);
            if x >= last_label + MIN_LABEL_DISTANCE {
                last_label = x;
                svg += &x_tick(x, &short_label(point));
            }
        }
        for tick in y_axis.ticks() {
            let label = (self.label)(tick).replace(".00 ", " ").replace(".0 ", " ");
            svg += &y_tick(100.0 - y_axis.percent(tick), &label);
        }
        let mut legend = String::new();
        for variant in FormatVariant::COMPARED {
            let name = variant.name();
            svg += &format!("<g data-format='{name}'>\n");
            let mut previous = None;
            for batch in batches {
                let Some(value) = (self.value)(&batch.overview, &name) else {
                    continue;
                };
                let x = x_axis.percent(batch.point.number() as f64);
                let y = 100.0 - y_axis.percent(value);
                if let Some((x1, y1)) = previous {
                    svg +=
                        &format!("<line x1='{x1:.2}%' y1='{y1:.2}%' x2='{x:.2}%' y2='{y:.2}%'/>");
                }
                svg += &format!(
                    "<circle cx='{x:.2}%' cy='{y:.2}%' r='4'><title>{name}, {}: {}</title></circle>\n",
                    batch.describe(),
                    (self.label)(value),
                );
                previous = Some((x, y));
            }
            svg += "</g>\n";
            if previous.is_some() {
                legend += &format!("<li data-format='{name}'><i></i>{name}</li>");
            }
        }
        let title = self.title;
        format!(
            "<ul>{legend}</ul>\n\
             <svg role='img' aria-label='{title}, by {x_name}'>{svg}</svg>"
        )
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
        let labels: Vec<_> = axis
            .ticks()
            .map(|tick| short_label(Point::Leases(tick as u32)))
            .collect();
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
