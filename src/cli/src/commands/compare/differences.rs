//! The report of `compare --baseline`: a table of the changes for each batch, and notes.

use std::ops::Range;

use leasehold_compare::baseline::difference::{Difference, Figure};
use leasehold_compare::baseline::differences::Differences;
use leasehold_metadata::reports::gate::Verdict;
use leasehold_text::duration::rounded_micros;
use leasehold_text::numbers::percent;
use leasehold_text::wrap::paragraphs;
use maud::{Markup, html};

use crate::output::{Table, count, counted, escape_control, page, paragraph};

const TIMES_NOTE: &str = "Each time is that of the fastest round. Its change is real only if it \
    exceeds the noise.";

const UNSURE_NOTE: &str =
    "A growth is unsure if chance, or other programs that share the caches, could explain it.";

const HEADER: [&str; 7] = ["format", "", "baseline", "now", "change", "noise", ""];

/// The columns that a terminal aligns right.
const NUMBER_COLUMNS: Range<usize> = 2..6;

fn origin(differences: &Differences) -> String {
    let saved = &differences.baseline;
    let (file, version, date) = (&saved.file, &saved.version, &saved.date);
    let origin =
        format!("The baseline is {file}, which version {version:.40} wrote at {date:.40}.");
    escape_control(&origin).into_owned()
}

/// Says by how much the times are corrected.
fn describe_drift(drift: f64) -> String {
    format!(
        "The whole machine was up to {} {} than for the baseline, and the new times are corrected for that.",
        percent(100.0 * drift.abs()),
        if drift > 0.0 { "slower" } else { "faster" }
    )
}

/// The sentences below the tables.
fn notes(differences: &Differences) -> Vec<String> {
    let mut notes = Vec::new();
    for batch in &differences.batches {
        notes.extend(batch.describe_failed().chain(batch.describe_missing()));
    }
    let changed = |is_size: bool, noun: &str| {
        let rows = differences.rows().filter(|row| row.is_real());
        let rows = rows.filter(|row| (row.figure == Figure::Size) == is_size);
        match rows.count() {
            0 => format!("no {noun} has"),
            1 => format!("1 {noun} has"),
            number => format!("{} have", counted(number as u64, noun)),
        }
    };
    let sizes = format!("Since the baseline, {} changed", changed(true, "size"));
    if differences.has_compared_times() {
        notes.push(TIMES_NOTE.to_owned());
        if differences.rows().any(is_unsure) {
            notes.push(UNSURE_NOTE.to_owned());
        }
        notes.extend(differences.drift().map(describe_drift));
        let times = changed(false, "time");
        notes.push(format!("{sizes}, and {times} really changed."));
    } else {
        notes.push(format!("{sizes}. The times were not compared."));
    }
    notes
}

/// A table for each batch, and then the result.
pub(super) fn text(differences: &Differences) -> String {
    let mut text = paragraph(&origin(differences)) + "\n";
    for batch in &differences.batches {
        if let Some(point) = batch.point {
            text += &format!("{}:\n", point.describe(batch.leases));
        }
        let rows: Vec<_> = batch.rows.iter().map(cells).collect();
        let mut table = Table::of(&rows);
        for (index, title) in HEADER.into_iter().enumerate() {
            let is_number = NUMBER_COLUMNS.contains(&index);
            table = table.column(title, is_number, move |cells| cells[index].clone());
        }
        text += &format!("{}\n", table.text());
    }
    text += &paragraphs(&notes(differences));
    text.extend(differences.verdict().as_ref().map(Verdict::text));
    text
}

/// The section of a page that has the same as [`text`], apart from the verdict.
pub(super) fn html(differences: &Differences) -> Markup {
    let mut sentences = vec![origin(differences)];
    sentences.extend(notes(differences));
    sentences.extend(differences.describe_obstacles());
    html! {
        section id="baseline" {
            h2 { "Changes since the baseline" }
            p { (sentences.join(" ")) }
            @for batch in &differences.batches {
                @if let Some(point) = batch.point { h3 { (point.describe(batch.leases)) } }
                (page::table(None, &HEADER, batch.rows.iter().map(cells).map(page::row)))
            }
        }
    }
}

/// The cells below [`HEADER`], in the terminal and on the page.
fn cells(row: &Difference) -> [String; 7] {
    let (format, figure) = match row.figure {
        Figure::Size => (row.format.as_str(), "bytes"),
        Figure::Encode => ("", "encode"),
        Figure::Decode => ("", "decode"),
    };
    [
        format.to_owned(),
        figure.to_owned(),
        amount(row.figure, row.baseline),
        amount(row.figure, row.value),
        row.change_text(),
        row.noise_text(),
        word_for_change(row).to_owned(),
    ]
}

/// Formats a number of bytes, or a time in microseconds.
fn amount(figure: Figure, value: f64) -> String {
    match figure {
        Figure::Size => count(value as u64),
        Figure::Encode | Figure::Decode => rounded_micros(value),
    }
}

fn is_unsure(row: &Difference) -> bool {
    row.seems_to_have_grown() && !row.is_real()
}

/// The word for a change above the noise, or an empty text.
fn word_for_change(row: &Difference) -> &'static str {
    match (row.figure, row.value > row.baseline) {
        _ if is_unsure(row) => "unsure",
        _ if !row.is_real() => "",
        (Figure::Size, true) => "LARGER",
        (Figure::Size, false) => "smaller",
        (_, true) => "SLOWER",
        (_, false) => "faster",
    }
}
