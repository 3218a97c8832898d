//! The report of `compare --baseline`: a table of the changes for each batch, and notes.

use leasehold_compare::baseline::difference::{Difference, Figure};
use leasehold_compare::baseline::differences::Differences;
use leasehold_compare::baseline::saved::Baseline;
use leasehold_metadata::reports::gate::Verdict;
use leasehold_text::duration::rounded_micros;
use leasehold_text::numbers::percent;
use maud::{Markup, html};

use crate::output::{Table, count, counted, escape_control, page, paragraph};

const TIMES_NOTE: &str = "Each time is that of the fastest round. Its change is real only if it \
    exceeds the noise.";

fn origin(differences: &Differences) -> String {
    let Baseline {
        file,
        version,
        date,
        ..
    } = &differences.baseline;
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
        match rows
            .filter(|row| (row.figure == Figure::Size) == is_size)
            .count()
        {
            0 => format!("no {noun} has"),
            1 => format!("1 {noun} has"),
            number => format!("{} have", counted(number as u64, noun)),
        }
    };
    let sizes = format!("Since the baseline, {} changed", changed(true, "size"));
    if differences.has_compared_times() {
        notes.push(TIMES_NOTE.to_owned());
        notes.extend(differences.drift().map(describe_drift));
        notes.push(format!(
            "{sizes}, and {} really changed.",
            changed(false, "time")
        ));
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
        let mut table = Table::of(&batch.rows);
        for column in COLUMNS {
            table = if column.is_number {
                table.right(column.title, column.cell)
            } else {
                table.left(column.title, column.cell)
            };
        }
        text += &format!("{}\n", table.text());
    }
    text.extend(notes(differences).iter().map(|note| paragraph(note)));
    text.extend(differences.verdict().as_ref().map(Verdict::text));
    text
}

/// The section of a page that has the same as [`text`], apart from the verdict.
pub(super) fn html(differences: &Differences) -> Markup {
    let mut sentences = vec![origin(differences)];
    sentences.extend(notes(differences));
    sentences.extend(differences.describe_obstacles());
    let header = COLUMNS.map(|column| column.title);
    let row = |row| page::row(COLUMNS.map(|column| (column.cell)(row)));
    html! {
        section id="baseline" {
            h2 { "Changes since the baseline" }
            p { (sentences.join(" ")) }
            @for batch in &differences.batches {
                @if let Some(point) = batch.point { h3 { (point.describe(batch.leases)) } }
                (page::table(None, &header, batch.rows.iter().map(row)))
            }
        }
    }
}

/// A column of the table, in the terminal and on the page.
struct Column {
    title: &'static str,
    is_number: bool,
    cell: fn(&Difference) -> String,
}

const COLUMNS: [Column; 7] = {
    const fn word(title: &'static str, cell: fn(&Difference) -> String) -> Column {
        Column {
            title,
            is_number: false,
            cell,
        }
    }
    const fn number(title: &'static str, cell: fn(&Difference) -> String) -> Column {
        Column {
            title,
            is_number: true,
            cell,
        }
    }
    [
        word("format", |row| match row.figure {
            Figure::Size => row.format.clone(),
            Figure::Encode | Figure::Decode => String::new(),
        }),
        word("", figure_name),
        number("baseline", |row| amount(row.figure, row.baseline)),
        number("now", |row| amount(row.figure, row.value)),
        number("change", Difference::change_text),
        number("noise", Difference::noise_text),
        word("", |row| word_for_change(row).to_owned()),
    ]
};

fn figure_name(row: &Difference) -> String {
    let name = match row.figure {
        Figure::Size => "bytes",
        Figure::Encode => "encode",
        Figure::Decode => "decode",
    };
    name.to_owned()
}

/// Formats a number of bytes, or a time in microseconds.
fn amount(figure: Figure, value: f64) -> String {
    match figure {
        Figure::Size => count(value as u64),
        Figure::Encode | Figure::Decode => rounded_micros(value),
    }
}

/// The word for a real change, or an empty text.
fn word_for_change(row: &Difference) -> &'static str {
    match (row.figure, row.value > row.baseline) {
        _ if !row.is_real() => "",
        (Figure::Size, true) => "LARGER",
        (Figure::Size, false) => "smaller",
        (_, true) => "SLOWER",
        (_, false) => "faster",
    }
}
