//! The default report of `compare`: the formats against `naive`, and the times in the ticket.

use leasehold_compare::formats::{Entry, FormatVariant};
use leasehold_format::codec::Format;
use leasehold_text::numbers::{against_naive, factor};
use serde::Serialize;

use crate::formats::compare::formats::{COMPACT_V2_NOTE, Comparison};
use crate::formats::compare::ratios::Ratios;
use crate::formats::compare::subject::Subject;
use crate::output::{count, decimal, rounded_time, table, wrapped_text};

/// A result of the benchmark in IGNITE-23496. The times are means of JMH on the machine of the ticket's author.
#[derive(Clone, Copy, Serialize)]
pub(super) struct TicketResult {
    format: &'static str,
    encode_us: u64,
    decode_us: u64,
}

/// The results before and after the ticket's change.
pub(super) const TICKET: [TicketResult; 2] = [
    TicketResult {
        format: Format::Naive.name(),
        encode_us: 21_362,
        decode_us: 68_862,
    },
    TicketResult {
        format: Format::Compact.name(),
        encode_us: 4_019,
        decode_us: 1_321,
    },
];

const FITTED_NOTE: &str = "\
The ticket lists no leases, so we chose the shape and the seed of this batch to
give its two sizes. Older leases save less, as --workload steady shows.";

/// Follows the number of rounds on its line.
const TICKET_NOTE: &str = "\
Java's are the means
that the ticket's author measured on another machine. They include sorting and
building lease objects, as the last row does. leasehold's naive is faster than
Java's because it copies the bytes that are the same in every object.";

const HEADER: [&str; 9] = [
    "\nformat",
    "\nbytes",
    "\nsmaller",
    "encode\nmedian",
    "\np99",
    "\nfaster",
    "decode\nmedian",
    "\np99",
    "\nfaster",
];

/// The title, the result, the tables and the notes below them.
pub(super) fn text(subject: &Subject, comparison: &Comparison) -> String {
    let naive_bytes = comparison.naive_bytes as u64;
    let mut rows = Vec::new();
    let mut notes = Vec::new();
    for variant in FormatVariant::COMPARED {
        match comparison.result_of(variant) {
            Some(Ok(entry)) => rows.push(row(variant, entry, comparison)),
            Some(Err(_)) if variant.zstd => {}
            Some(Err(_))
                if variant.format == Format::Naive && subject.batch.first_zone().is_some() =>
            {
                rows.push(vec![variant.name(), count(naive_bytes)]);
                notes.push(
                    "naive can't store distribution zones, so its size counts them as tables."
                        .to_owned(),
                );
            }
            Some(Err(error)) => notes.push(format!("{}: {error}", variant.name())),
            None => {}
        }
    }
    if comparison.compact == Format::CompactV2 {
        notes.push(COMPACT_V2_NOTE.to_owned());
    }

    let mut text = subject.title();
    if let Some(compact) = comparison.entry_of(Format::Compact) {
        let result = against_naive(compact.bytes as u64, naive_bytes);
        text += &format!("compact is {result}.\n");
    }
    text += &format!("\n{}\n", table(&HEADER, rows));
    let rounds = comparison.rounds.count;
    if subject.is_reference {
        text += &ticket_table(comparison);
        text += &format!(
            "\n{FITTED_NOTE}\nleasehold's times are from {rounds} rounds, without a store. {TICKET_NOTE}\n"
        );
    } else {
        text += &format!("The times are from {rounds} rounds, without a store.\n");
    }
    for note in notes {
        text += &wrapped_text(&note);
        text.push('\n');
    }
    text
}

/// The cells below [`HEADER`].
fn row(variant: FormatVariant, entry: &Entry, comparison: &Comparison) -> Vec<String> {
    let ratios = match comparison.entry_of(Format::Naive) {
        Some(naive) => Ratios::of(variant, entry, naive),
        None => Ratios {
            size: factor(comparison.naive_bytes as f64 / entry.bytes as f64),
            ..Ratios::default()
        },
    };
    vec![
        variant.name(),
        count(entry.bytes as u64),
        ratios.size,
        rounded_time(entry.encode.median),
        rounded_time(entry.encode.p99),
        ratios.encode,
        rounded_time(entry.decode.median),
        rounded_time(entry.decode.p99),
        ratios.decode,
    ]
}

/// The ticket's times with all their digits, and our medians for the same work. Its sizes are left out, because the
/// batch is fitted to them.
fn ticket_table(comparison: &Comparison) -> String {
    let mut rows = Vec::new();
    for result in TICKET {
        rows.push(vec![
            format!("{} in Java", result.format),
            format!("{} µs", count(result.encode_us)),
            format!("{} µs", count(result.decode_us)),
        ]);
    }
    if let Some(entry) = &comparison.with_objects {
        rows.push(vec![
            "compact in leasehold, with lease objects".to_owned(),
            format!("{} µs", decimal(entry.encode.median * 1e6, 0)),
            format!("{} µs", decimal(entry.decode.median * 1e6, 0)),
        ]);
    }
    table(&["compared with the ticket", "encode", "decode"], rows)
}

#[cfg(test)]
mod tests {
    use leasehold_metadata::catalog::rules::Model;

    use super::*;
    use crate::formats::compare::formats::tests::largest_comparison;
    use crate::output::assert_fits_80_columns;

    #[test]
    fn largest_figures_fit_80_columns() {
        let subject = Subject::of_workload("restart-storm".parse().unwrap()).unwrap();
        let comparison = largest_comparison(Model::Leasehold);
        assert_fits_80_columns(&text(&subject, &comparison));
    }
}
