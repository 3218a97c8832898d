//! A [`Growth`] as an HTML page: charts of the size and the times, and the table.

use leasehold_compare::formats::{Entry, FormatVariant};

use crate::formats::compare::growth::report::{Growth, HEADER, Point};
use crate::output::{bytes, counted, rounded_time};
use crate::page::{Page, table_row, x_tick, x_title, y_tick};

/// A figure over the number of leases, with a line for each format.
struct Chart {
    title: &'static str,
    value: fn(&Entry) -> f64,
    /// Formats a value with its unit.
    label: fn(f64) -> String,
}

const CHARTS: [Chart; 3] = [
    Chart {
        title: "Size of a batch",
        value: |entry| entry.bytes as f64,
        label: bytes,
    },
    Chart {
        title: "Time to encode it",
        value: |entry| entry.encode.median,
        label: rounded_time,
    },
    Chart {
        title: "Time to decode it",
        value: |entry| entry.decode.median,
        label: rounded_time,
    },
];

pub(super) fn to_html(growth: &Growth) -> String {
    let mut lines = vec![
        growth.title(),
        growth.note() + " All axes are logarithmic, and lower is better.",
    ];
    if let Some(warning) = growth.busy_warning() {
        lines.push(format!("Warning: {warning}"));
    }
    let mut sections = String::new();
    for chart in CHARTS {
        sections += &chart.section(&growth.points);
    }
    let mut rows = table_row("th", &HEADER);
    for cells in growth.table_rows() {
        rows += &table_row("td", &cells);
    }
    sections += &format!(
        "<section>\n<h2>All figures</h2>\n<div class='scroll'><table class='figures'>\n{rows}</table></div>\n</section>\n"
    );
    let page = Page {
        title: "leasehold compare",
        lines: &lines,
        style: include_str!("page.css"),
        sections: &sections,
    };
    page.to_html()
}

impl Chart {
    fn section(&self, points: &[Point]) -> String {
        let x_axis = LogAxis::around(points.iter().map(|point| f64::from(point.leases)));
        let y_axis = LogAxis::around(points.iter().map(|point| (self.value)(&point.entry)));
        let mut svg = x_title("leases");
        for tick in x_axis.ticks() {
            svg += &x_tick(x_axis.percent(tick), &short_count(tick));
        }
        for tick in y_axis.ticks() {
            let label = (self.label)(tick).replace(".00 ", " ").replace(".0 ", " ");
            svg += &y_tick(100.0 - y_axis.percent(tick), &label);
        }
        let mut legend = String::new();
        for variant in FormatVariant::COMPARED {
            let name = variant.name();
            legend += &format!("<li data-format='{name}'><i></i>{name}</li>");
            svg += &format!("<g data-format='{name}'>\n");
            let mut previous = None;
            for point in points.iter().filter(|point| point.variant == variant) {
                let value = (self.value)(&point.entry);
                let x = x_axis.percent(point.leases.into());
                let y = 100.0 - y_axis.percent(value);
                if let Some((x1, y1)) = previous {
                    svg +=
                        &format!("<line x1='{x1:.2}%' y1='{y1:.2}%' x2='{x:.2}%' y2='{y:.2}%'/>");
                }
                svg += &format!(
                    "<circle cx='{x:.2}%' cy='{y:.2}%' r='4'><title>{name}, {}: {}</title></circle>\n",
                    counted(point.leases.into(), "lease"),
                    (self.label)(value),
                );
                previous = Some((x, y));
            }
            svg += "</g>\n";
        }
        let title = self.title;
        format!(
            "<section>\n<h2>{title}</h2>\n<ul>{legend}</ul>\n\
             <svg role='img' aria-label='{title}, by the number of leases'>{svg}</svg>\n</section>\n"
        )
    }
}

/// A logarithmic axis between two different powers of ten.
struct LogAxis {
    first_exponent: i32,
    last_exponent: i32,
}

impl LogAxis {
    /// The shortest axis that has all positive values. A coarse clock can measure a time of 0.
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

    fn ticks(&self) -> impl Iterator<Item = f64> {
        (self.first_exponent..=self.last_exponent).map(|exponent| 10_f64.powi(exponent))
    }

    /// The position of a value, 0 to 100.
    fn percent(&self, value: f64) -> f64 {
        let offset = value.log10() - f64::from(self.first_exponent);
        100.0 * offset.max(0.0) / f64::from(self.last_exponent - self.first_exponent)
    }
}

/// A power of ten in a form that fits a narrow chart: `100`, `10k`, `1M`.
fn short_count(number: f64) -> String {
    if number >= 1e6 {
        format!("{:.0}M", number / 1e6)
    } else if number >= 1e3 {
        format!("{:.0}k", number / 1e3)
    } else {
        format!("{number:.0}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axis_spans_whole_powers_of_ten() {
        let axis = LogAxis::around([25_000.0, 300.0, 1e6].into_iter());
        let labels: Vec<_> = axis.ticks().map(short_count).collect();
        assert_eq!(labels, ["100", "1k", "10k", "100k", "1M"]);
        assert_eq!(axis.percent(10_000.0).round(), 50.0);
    }

    #[test]
    fn single_value_and_zero_have_a_position() {
        for value in [0.0, 1.0, 100.0] {
            assert_eq!(LogAxis::around([value].into_iter()).percent(value), 0.0);
        }
    }
}
