//! [`Page`]: a report as one HTML file, and the parts of its charts and tables.
//!
//! Positions in a chart are percentages, so that its text keeps its size on a narrow screen.
//!
//! `check`, `plan` and `compare` use it for `--html`.

use crate::gate::{Outcome, Verdict};

/// The page of `--html`.
pub(crate) struct Page<'a> {
    pub title: &'a str,
    /// The result of `--fail-above`, which comes before everything else.
    pub verdict: Option<&'a Verdict>,
    /// Plain text below the title.
    pub lines: &'a [String],
    /// CSS in addition to `page.css`.
    pub style: &'a str,
    /// The `section` elements.
    pub sections: &'a str,
}

impl Page<'_> {
    pub(crate) fn to_html(&self) -> String {
        let lines: Vec<_> = self.lines.iter().map(|line| escape(line)).collect();
        format!(
            include_str!("page.html"),
            title = escape(self.title),
            common_style = include_str!("page.css"),
            style = self.style,
            verdict = self.verdict.map(verdict_box).unwrap_or_default(),
            lines = lines.join("<br>"),
            sections = self.sections,
        )
    }
}

fn verdict_box(verdict: &Verdict) -> String {
    let class = match verdict.outcome {
        Outcome::Passed => "passed",
        Outcome::Failed => "failed",
        Outcome::Undecided => "undecided",
    };
    let reasons = verdict
        .reasons()
        .map(|reason| format!("<p>{}</p>\n", escape(reason)));
    format!(
        "<div id='gate' class='{class}'>\n<strong>{}</strong>\n{}</div>\n",
        verdict.headline(),
        reasons.collect::<String>()
    )
}

/// A vertical grid line with its label. `x` is in percent from the left.
pub(crate) fn x_tick(x: f64, label: &str) -> String {
    format!(
        "<line x1='{x:.2}%' x2='{x:.2}%' y2='100%'/><text x='{x:.2}%' y='100%' dy='18'>{label}</text>\n"
    )
}

/// A horizontal grid line with its label. `y` is in percent from the top.
pub(crate) fn y_tick(y: f64, label: &str) -> String {
    format!(
        "<line y1='{y:.2}%' y2='{y:.2}%' x2='100%'/><text class='y-axis' x='-8' y='{y:.2}%' dy='4'>{label}</text>\n"
    )
}

/// The title below the horizontal axis.
pub(crate) fn x_title(title: &str) -> String {
    format!("<text x='50%' y='100%' dy='42'>{title}</text>")
}

/// A row of a table. `tag` is `th` or `td`, and the cells are plain text.
pub(crate) fn table_row(tag: &str, cells: &[impl AsRef<str>]) -> String {
    let cells = cells
        .iter()
        .map(|cell| format!("<{tag}>{}</{tag}>", escape(cell.as_ref())));
    format!("<tr>{}</tr>\n", cells.collect::<String>())
}

/// Escapes the text of an element. The result is not safe in an attribute.
pub(crate) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
