//! Charts with two logarithmic axes, as SVG files.

use std::ops::Range;
use std::path::{Path, PathBuf};

use leasehold_test_util::colours::light_rgb;
use plotters::coord::Shift;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

/// Width and height, pixels.
const PANEL_SIZE: (u32, u32) = (440, 520);

/// The height of a row of the legend, pixels.
const LEGEND_ROW_HEIGHT: i32 = 22;

/// The legend has two columns, and room for a series of each colour.
const LEGEND_ROWS: i32 = COLORS.len().div_ceil(2) as i32;

const FONT: &str = "sans-serif";

/// From the palette of Okabe and Ito, which colour-blind readers can tell apart.
const COLORS: [RGBColor; 6] = [
    RGBColor(0, 114, 178),
    RGBColor(213, 94, 0),
    RGBColor(0, 0, 0),
    RGBColor(204, 121, 167),
    RGBColor(0, 158, 115),
    RGBColor(86, 180, 233),
];

/// One pair of axes.
pub struct Panel<'a> {
    pub title: &'a str,
    pub x_title: &'a str,
    pub y_title: &'a str,
    pub series: Vec<Series>,
}

/// A line through points, or a single point.
pub struct Series {
    pub label: String,
    /// x and y, both above 0.
    pub points: Vec<(f64, f64)>,
}

impl Panel<'_> {
    /// The style of each series. A format has the colour that it has on the dashboard, and a hollow
    /// dot if it is compressed.
    fn styles(&self) -> impl Iterator<Item = ShapeStyle> {
        self.series.iter().zip(COLORS).map(|(series, other)| {
            let format = series.label.trim_end_matches("+zstd");
            let color =
                light_rgb(format).map_or(other, |[red, green, blue]| RGBColor(red, green, blue));
            ShapeStyle {
                color: color.into(),
                filled: format == series.label,
                stroke_width: 2,
            }
        })
    }
}

/// Draws panels side by side, with the same y axis, into a file in Cargo's target directory.
/// Returns its path.
pub fn write(file_name: &str, panels: &[Panel]) -> PathBuf {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name(file_name);
    let size = (PANEL_SIZE.0 * panels.len() as u32, PANEL_SIZE.1);
    let root = SVGBackend::new(&path, size).into_drawing_area();
    // Keeps the chart legible on a dark page.
    root.fill(&WHITE).unwrap();
    for (area, panel) in root.split_evenly((1, panels.len())).iter().zip(panels) {
        let chart_height = PANEL_SIZE.1 as i32 - LEGEND_ROWS * LEGEND_ROW_HEIGHT;
        let (chart, legend) = area.split_vertically(chart_height);
        draw(&chart, panel, panels);
        draw_legend(&legend, panel);
    }
    root.present().unwrap();
    path.clone()
}

fn draw(area: &DrawingArea<SVGBackend, Shift>, panel: &Panel, all: &[Panel]) {
    assert!(panel.series.len() <= COLORS.len());
    let points = || panel.series.iter().flat_map(|series| &series.points);
    let (x_range, x_labels) = decades(points().map(|point| point.0));
    let all_points = all
        .iter()
        .flat_map(|panel| &panel.series)
        .flat_map(|series| &series.points);
    let (y_range, y_labels) = decades(all_points.map(|point| point.1));
    let mut chart = ChartBuilder::on(area)
        .caption(panel.title, (FONT, 20))
        .margin(12)
        .margin_right(28)
        .x_label_area_size(44)
        .y_label_area_size(60)
        .build_cartesian_2d(x_range.log_scale(), y_range.log_scale())
        .unwrap();
    chart
        .configure_mesh()
        .x_desc(panel.x_title)
        .y_desc(panel.y_title)
        .x_labels(x_labels)
        .y_labels(y_labels)
        .x_label_formatter(&tick_label)
        .y_label_formatter(&tick_label)
        .label_style((FONT, 16))
        .bold_line_style(BLACK.mix(0.15))
        .light_line_style(BLACK.mix(0.05))
        .draw()
        .unwrap();
    for (series, style) in panel.series.iter().zip(panel.styles()) {
        let line = LineSeries::new(series.points.clone(), style);
        chart.draw_series(line.point_size(4)).unwrap();
    }
}

/// The labels stand below the chart, because they would overlap beside points that are close
/// together.
fn draw_legend(area: &DrawingArea<SVGBackend, Shift>, panel: &Panel) {
    let style = TextStyle::from((FONT, 17)).pos(Pos::new(HPos::Left, VPos::Center));
    for (index, (series, dot)) in (0..).zip(panel.series.iter().zip(panel.styles())) {
        let x = 76 + index / LEGEND_ROWS * 200;
        let y = 6 + index % LEGEND_ROWS * LEGEND_ROW_HEIGHT;
        area.draw(&Circle::new((x, y), 5, dot)).unwrap();
        area.draw_text(&series.label, &style, (x + 12, y)).unwrap();
    }
}

/// The powers of 10 around the values, and how many powers the range contains.
fn decades(values: impl Iterator<Item = f64> + Clone) -> (Range<f64>, usize) {
    let low = values.clone().fold(f64::MAX, f64::min).log10().floor();
    let high = values.fold(0.0, f64::max).log10().ceil().max(low + 1.0);
    // Without the margin, rounding can drop the first or the last label.
    let range = 10_f64.powf(low - 0.01)..10_f64.powf(high + 0.01);
    (range, (high - low) as usize + 1)
}

/// `0.1`, `100`, `10k` or `1M`.
fn tick_label(value: &f64) -> String {
    match *value as f32 {
        value @ 1e6.. => format!("{}M", value / 1e6),
        value @ 1e3.. => format!("{}k", value / 1e3),
        value => value.to_string(),
    }
}
