//! [`Chart`]: the frame of each SVG chart in a page, and the shapes that are drawn in it.
//!
//! Positions are percentages of the chart, so that its text keeps its size on a narrow screen.

use maud::{Markup, Render, html};

use crate::output::page::section;

/// The distance between the lines of a label below the chart, in pixels.
const LINE_HEIGHT: u32 = 17;

/// A chart with its heading. It renders as a section of a page.
#[derive(Default)]
pub(crate) struct Chart<'a> {
    pub title: &'a str,
    pub caption: &'a str,
    /// What a screen reader says in place of the drawing.
    pub description: Option<&'a str>,
    pub x_title: Option<&'a str>,
    pub y_title: Option<&'a str>,
    pub x_ticks: Vec<Tick>,
    pub y_ticks: Vec<Tick>,
    /// The SVG elements that show the data. Later ones cover earlier ones.
    pub marks: Vec<Markup>,
    pub legend: Markup,
}

impl Render for Chart<'_> {
    fn render(&self) -> Markup {
        // Maud does not close an element that ends with `;`, so each SVG element needs its braces.
        let body = html! {
            svg role="img" aria-label=[self.description] {
                @for tick in &self.x_ticks {
                    @let x = length(tick.position);
                    line x1=(x) x2=(x) y2="100%" {}
                    @for (number, line) in (1..).zip(tick.label.lines()) {
                        text class=[tick.class] x=(x) y="100%" dy=(LINE_HEIGHT * number) { (line) }
                    }
                }
                @for tick in &self.y_ticks {
                    @let y = length(tick.position);
                    line y1=(y) y2=(y) x2="100%" {}
                    text class="y-axis" x="-8" y=(y) dy="4" { (tick.label) }
                }
                @for mark in &self.marks { (mark) }
                @if let Some(title) = self.x_title { text x="50%" y="100%" dy="42" { (title) } }
                @if let Some(title) = self.y_title { text class="y-axis" x="-8" y="-16" { (title) } }
            }
            (self.legend)
        };
        section(self.title, self.caption, body)
    }
}

/// A grid line with its label.
pub(crate) struct Tick {
    /// In percent from the left or from the top.
    pub position: f64,
    /// A label below the chart can have several lines, and a CSS class.
    pub label: String,
    pub class: Option<&'static str>,
}

impl Tick {
    pub(crate) const fn new(position: f64, label: String) -> Self {
        Self {
            position,
            label,
            class: None,
        }
    }
}

/// A place in a chart, in percent from the left and from the top.
#[derive(Clone, Copy)]
pub(crate) struct Position {
    pub x: f64,
    pub y: f64,
}

pub(crate) fn line(class: &str, from: Position, to: Position) -> Markup {
    let [x1, y1, x2, y2] = [from.x, from.y, to.x, to.y].map(length);
    html! { line class=(class) x1=(x1) y1=(y1) x2=(x2) y2=(y2) {} }
}

/// `radius` is in pixels.
pub(crate) fn circle(class: &str, centre: Position, radius: f64, tooltip: &str) -> Markup {
    let [x, y] = [centre.x, centre.y].map(length);
    html! { circle class=(class) cx=(x) cy=(y) r=(radius) { title { (tooltip) } } }
}

/// A rectangle that stands on the horizontal axis.
pub(crate) fn bar(class: &str, top_left: Position, width: f64, tooltip: &str) -> Markup {
    let [x, y, width, height] = [top_left.x, top_left.y, width, 100.0 - top_left.y].map(length);
    html! { rect class=(class) x=(x) y=(y) width=(width) height=(height) { title { (tooltip) } } }
}

/// A text on the height of `anchor`. Its class decides on which side of `anchor` it is.
pub(crate) fn label(class: &str, anchor: Position, text: &str) -> Markup {
    html! { text class=(class) x=(length(anchor.x)) y=(length(anchor.y)) dy="4" { (text) } }
}

/// The value of an SVG attribute, for a length in percent of the chart.
fn length(percent: f64) -> String {
    format!("{percent:.3}%")
}
