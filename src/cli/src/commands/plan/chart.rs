//! The scatter plot on the page of `plan --sweep`: the bytes that are stored per day, against the
//! outage after the crash of a node.
//!
//! A swept setting can change either figure very little or not at all, so the axes fit the values,
//! and the labels move aside until they cover nothing. Positions are in percent of the chart.

use maud::{Markup, Render};

use crate::output::page::axis::Axis;
use crate::output::page::chart::{self, Chart, Position, Tick};

/// The size of the chart on a phone, in pixels. Labels that don't overlap there don't overlap on a
/// wider screen either.
const NARROW_WIDTH: f64 = 240.0;
const HEIGHT: f64 = 352.0;

/// The room for a character of a label, and the radius of a point with its ring, in pixels.
const CHARACTER_WIDTH: f64 = 8.0;
const LINE_HEIGHT: f64 = 17.0;
const RADIUS: f64 = 7.0;

/// A label is at most this many lines above or below its point. If it has no room there, it is left
/// out.
const MAX_LABEL_LINES: i32 = 10;

/// The most steps into which the ticks divide the values of each axis. Labels side by side need
/// more room than those above each other.
const MAX_X_STEPS: f64 = 3.0;
const MAX_Y_STEPS: f64 = 7.0;

/// One combination of settings.
pub(super) struct Dot {
    /// Seconds.
    pub outage: f64,
    pub bytes: f64,
    pub class: String,
    pub tooltip: String,
    /// Whether it is drawn over the other points.
    pub is_on_top: bool,
}

/// A chart of series of points, each with its label. `None` if there is no point.
pub(super) fn scatter_plot(
    title: &str,
    caption: &str,
    series: &[(String, Vec<Dot>)],
) -> Option<Markup> {
    let mut dots: Vec<_> = series.iter().flat_map(|(_, dots)| dots).collect();
    dots.sort_by_key(|dot| dot.is_on_top);
    let x_axis = Axis::around(dots.iter().map(|dot| dot.outage), MAX_X_STEPS)?;
    let y_axis = Axis::around(dots.iter().map(|dot| dot.bytes), MAX_Y_STEPS)?;
    let position = |dot: &Dot| Position {
        x: x_axis.percent(dot.outage),
        y: 100.0 - y_axis.percent(dot.bytes),
    };

    let (unit_bytes, unit) = byte_unit(y_axis.to);
    let x_tick = |tick| Tick::new(x_axis.percent(tick), x_axis.label(tick, 1.0, "s"));
    let y_tick = |tick| {
        let label = y_axis.label(tick, unit_bytes, unit);
        Tick::new(100.0 - y_axis.percent(tick), label)
    };

    let mut used: Vec<_> = dots.iter().map(|dot| Area::of_dot(position(dot))).collect();
    let mut marks = Vec::new();
    let mut labels = Vec::new();
    for (label, dots) in series {
        let positions: Vec<_> = dots.iter().map(position).collect();
        for (from, to) in positions.iter().zip(positions.iter().skip(1)) {
            marks.push(chart::line("series", *from, *to));
        }
        let Some(rightmost) = positions.into_iter().max_by(|a, b| a.x.total_cmp(&b.x)) else {
            continue;
        };
        if let Some(LabelPlace { anchor, area }) = LabelPlace::find(rightmost, label, &used) {
            used.push(area);
            marks.push(chart::line("leader", rightmost, anchor));
            let is_before = anchor.x < rightmost.x;
            let class = if is_before { "row before" } else { "row" };
            labels.push(chart::label(class, anchor, label));
        }
    }
    for dot in dots {
        marks.push(chart::circle(&dot.class, position(dot), 5.5, &dot.tooltip));
    }
    marks.extend(labels);
    let chart = Chart {
        title,
        caption,
        description: Some("Bytes per day, plotted against the outage after a node crashes"),
        x_title: Some("outage after a node crashes"),
        y_title: Some("per day"),
        x_ticks: x_axis.ticks().map(x_tick).collect(),
        y_ticks: y_axis.ticks().map(y_tick).collect(),
        marks,
        ..Chart::default()
    };
    Some(chart.render())
}

/// The largest unit that is at most this number of bytes: its size, and its name.
fn byte_unit(bytes: f64) -> (f64, &'static str) {
    let sizes = [1e15, 1e12, 1e9, 1e6, 1e3].into_iter();
    let mut units = sizes.zip(["PB", "TB", "GB", "MB", "kB"]);
    let unit = units.find(|(size, _)| *size <= bytes);
    unit.unwrap_or((1.0, "bytes"))
}

/// A rectangle that a point or a label covers on a phone, in pixels.
#[derive(Clone, Copy)]
struct Area {
    left: f64,
    top: f64,
    width: f64,
    height: f64,
}

impl Area {
    fn of_dot(centre: Position) -> Self {
        Self {
            left: centre.x * NARROW_WIDTH / 100.0 - RADIUS,
            top: centre.y * HEIGHT / 100.0 - RADIUS,
            width: 2.0 * RADIUS,
            height: 2.0 * RADIUS,
        }
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.left < other.left + other.width
            && other.left < self.left + self.width
            && self.top < other.top + other.height
            && other.top < self.top + self.height
    }

    fn is_in_chart(&self) -> bool {
        self.left >= 0.0
            && self.left + self.width <= NARROW_WIDTH
            && self.top >= 0.0
            && self.top + self.height <= HEIGHT
    }
}

/// Where a label is written.
struct LabelPlace {
    /// The end of the label that is nearest to its point.
    anchor: Position,
    area: Area,
}

impl LabelPlace {
    /// The nearest place beside `dot` that overlaps none of the `used` areas.
    fn find(dot: Position, label: &str, used: &[Area]) -> Option<Self> {
        let width = label.chars().count() as f64 * CHARACTER_WIDTH;
        for lines in (0..=MAX_LABEL_LINES).flat_map(|lines| [-lines, lines]) {
            for offset in [RADIUS + 1.0, -RADIUS - 1.0] {
                let x = dot.x * NARROW_WIDTH / 100.0 + offset;
                // One more pixel for each line keeps stacked labels apart.
                let y = dot.y * HEIGHT / 100.0 + f64::from(lines) * (LINE_HEIGHT + 1.0);
                let area = Area {
                    left: if offset < 0.0 { x - width } else { x },
                    top: y - LINE_HEIGHT / 2.0,
                    width,
                    height: LINE_HEIGHT,
                };
                if area.is_in_chart() && !used.iter().any(|other| other.overlaps(&area)) {
                    let anchor = Position {
                        x: 100.0 * x / NARROW_WIDTH,
                        y: 100.0 * y / HEIGHT,
                    };
                    return Some(Self { anchor, area });
                }
            }
        }
        None
    }
}
