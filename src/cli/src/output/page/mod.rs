//! [`Page`]: a report as one HTML file, and the sections, tables and legends that it consists of.
//!
//! `check`, `plan`, `sizes` and `compare` use it for `--html`. All HTML comes from [`maud`], which
//! escapes each text and attribute.

pub(crate) mod axis;
pub(crate) mod chart;

use leasehold_metadata::reports::gate::{Outcome, Verdict};
use maud::{DOCTYPE, Markup, PreEscaped, Render, html};

use crate::output::printed_warnings;

/// The page of `--html`.
#[derive(Default)]
pub(crate) struct Page<'a> {
    pub title: &'a str,
    pub banner: Option<Banner>,
    /// The warnings that are part of the report. The page adds those that the command has printed
    /// to standard error.
    pub warnings: &'a [String],
    /// The text below the warnings.
    pub lines: &'a [String],
    /// Style sheets in addition to `page.css`. They are not escaped, so they must be constants.
    pub styles: &'a [&'static str],
    pub sections: &'a [Markup],
}

/// The verdict of a page, which comes before everything else.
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
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (self.title) }
                link rel="icon" href="data:,";
                style { (PreEscaped(include_str!("page.css"))) (PreEscaped(self.styles.join("\n"))) }
                h1 { (self.title) }
                @if let Some(banner) = &self.banner { (banner) }
                (self.warning_box())
                p { (join(self.lines, html! { br; })) }
                main { @for section in self.sections { (section) } }
            }
        };
        page.into_string()
    }

    /// Each different warning once. Empty if there are none.
    fn warning_box(&self) -> Markup {
        let mut warnings = Vec::new();
        for warning in self.warnings.iter().cloned().chain(printed_warnings::all()) {
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
        html! {
            @if !warnings.is_empty() {
                div id="warnings" class="undecided" {
                    @for warning in warnings { p { strong { "Warning:" } " " (warning) } }
                }
            }
        }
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
}

impl Render for Banner {
    fn render(&self) -> Markup {
        let class = match self.outcome {
            Outcome::Passed => "passed",
            Outcome::Failed => "failed",
            Outcome::Undecided => "undecided",
        };
        html! {
            div id=(self.id) class=(class) {
                strong { (self.headline) }
                @for detail in &self.details { p { (detail) } }
            }
        }
    }
}

/// A section of a page. The caption can be empty.
pub(crate) fn section(title: &str, caption: &str, body: Markup) -> Markup {
    html! {
        section {
            h2 { (title) }
            @if !caption.is_empty() { p { (caption) } }
            (body)
        }
    }
}

/// A table of figures, which scrolls sideways on a narrow screen. The header can be empty.
pub(crate) fn table(
    id: Option<&str>,
    header: &[impl Render],
    rows: impl IntoIterator<Item = Markup>,
) -> Markup {
    html! {
        div class="scroll" {
            table id=[id] class="figures" {
                @if !header.is_empty() { tr { @for name in header { th { (name) } } } }
                @for row in rows { (row) }
            }
        }
    }
}

/// A row of a [`table`].
pub(crate) fn row(cells: impl IntoIterator<Item: Render>) -> Markup {
    html! { tr { @for cell in cells { td { (cell) } } } }
}

/// A list that explains colours. Each entry has the CSS class of a colour, and its meaning.
pub(crate) fn legend(entries: &[(impl Render, impl Render)]) -> Markup {
    html! { ul { @for (class, meaning) in entries { li { i class=(class) {} (meaning) } } } }
}

/// The parts, with a separator between each two of them.
pub(crate) fn join(parts: impl IntoIterator<Item: Render>, separator: impl Render) -> Markup {
    html! {
        @for (index, part) in parts.into_iter().enumerate() {
            @if index > 0 { (separator) }
            (part)
        }
    }
}
