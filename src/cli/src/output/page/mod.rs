//! [`Page`]: a report as one HTML file, and the parts of its charts and tables.
//!
//! Positions in a chart are percentages, so that its text keeps its size on a narrow screen.
//!
//! `check`, `plan`, `sizes` and `compare` use it for `--html`.

pub(crate) mod axis;

use leasehold_metadata::reports::gate::{Outcome, Verdict};

use crate::output::printed_warnings;

/// The page of `--html`.
pub(crate) struct Page<'a> {
    pub title: &'a str,
    pub banner: Option<Banner>,
    /// The warnings that are part of the report. The page adds those that the command has printed
    /// to standard error.
    pub warnings: &'a [String],
    /// Plain text below the warnings.
    pub lines: &'a [String],
    /// CSS in addition to `page.css`.
    pub style: &'a str,
    /// The `section` elements.
    pub sections: &'a str,
}

/// The verdict of a page, which comes before everything else. Its texts are plain.
pub(crate) struct Banner {
    /// The `id` of the element.
    pub id: &'static str,
    /// Decides the colour.
    pub outcome: Outcome,
    pub headline: String,
    pub details: Vec<String>,
}

impl Page<'_> {
    pub(crate) fn to_html(&self) -> String {
        let lines: Vec<_> = self.lines.iter().map(|line| escape(line)).collect();
        format!(
            include_str!("page.html"),
            title = escape(self.title),
            common_style = include_str!("page.css"),
            style = self.style,
            banner = self
                .banner
                .as_ref()
                .map(Banner::to_html)
                .unwrap_or_default(),
            warnings = self.warning_box(),
            lines = lines.join("<br>"),
            sections = self.sections,
        )
    }

    /// Each different warning once. Empty if there are none.
    fn warning_box(&self) -> String {
        let mut paragraphs = Vec::new();
        for warning in self.warnings.iter().chain(&printed_warnings::all()) {
            let paragraph = format!("<p><strong>Warning:</strong> {}</p>\n", escape(warning));
            if !paragraphs.contains(&paragraph) {
                paragraphs.push(paragraph);
            }
        }
        if paragraphs.is_empty() {
            return String::new();
        }
        format!(
            "<div id='warnings' class='undecided'>\n{}</div>\n",
            paragraphs.concat()
        )
    }
}

impl Banner {
    /// The result of `--fail-above`.
    pub(crate) fn of_gate(verdict: &Verdict) -> Self {
        Self {
            id: "gate",
            outcome: verdict.outcome,
            headline: verdict.headline().to_owned(),
            details: verdict.reasons().map(str::to_owned).collect(),
        }
    }

    fn to_html(&self) -> String {
        let class = match self.outcome {
            Outcome::Passed => "passed",
            Outcome::Failed => "failed",
            Outcome::Undecided => "undecided",
        };
        let details = self
            .details
            .iter()
            .map(|detail| format!("<p>{}</p>\n", escape(detail)));
        format!(
            "<div id='{}' class='{class}'>\n<strong>{}</strong>\n{}</div>\n",
            self.id,
            escape(&self.headline),
            details.collect::<String>()
        )
    }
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

/// A section with a title, a caption in plain text, and the HTML of its body.
pub(crate) fn section(class: &str, title: &str, caption: &str, body: &str) -> String {
    let caption = escape(caption);
    format!("<section class='{class}'>\n<h2>{title}</h2>\n<p>{caption}</p>\n{body}</section>\n")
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
