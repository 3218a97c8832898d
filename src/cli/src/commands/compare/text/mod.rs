//! The reports of `leasehold compare` for a terminal. The longer tables have their own files.

mod formats;
mod renewals;
pub(super) mod steps;

use leasehold_compare::codec::CodecTimes;
use leasehold_compare::exchange::{ExchangeTimes, KEYS, NODES, REQUESTS, TABLES, ZIPF_EXPONENT};
use leasehold_compare::overview::Overview;
use leasehold_compare::renewals::{DeltaSeries, RenewalComparison, SeriesError};
use leasehold_compare::sketches::Entry;
use leasehold_compare::subject::Subject;
use leasehold_compare::table::{TableRow, format_table};
use leasehold_exchange::compression::{CompressionLevel, Locality};
use leasehold_exchange::message::PacketEncoding;

use crate::commands::compare::best::describe_best;
use crate::commands::compare::results::{Comparison, Results};
use crate::commands::compare::ticket;
use crate::commands::compare::times::{main_formats, measurements, percentiles_text};
use crate::output::{count, counted, paragraph};

const MORE_FLAGS: &str =
    "Use --steps to see where the saving comes from, or --all for more figures.";

/// The default report. `rounds` is the value of `--rounds`.
pub(super) fn of_batch(
    subject: &Subject,
    times: &CodecTimes,
    delta: &Result<DeltaSeries, SeriesError>,
    rounds: Option<u32>,
) -> String {
    let overview = overview_text(subject, times, &renewals::plain_renewal(delta));
    let percentiles = percentiles_text(rounds, "format", &measurements(&main_formats(times)));
    let gaps = subject.gaps_text();
    format!("{overview}{MORE_FLAGS}\n{percentiles}{gaps}")
}

/// The report of `--all`.
pub(super) fn of_all(
    subject: &Subject,
    comparison: &Comparison,
    deltas: &RenewalComparison,
) -> String {
    format!(
        "{}\n{}\n{}{}",
        overview_text(subject, &comparison.times, ""),
        comparison.text(),
        renewals::text(deltas),
        subject.gaps_text()
    )
}

/// The title and the main table, with the line `delta` below it. For the workload `reference`, it
/// also quotes the times from Ignite's ticket IGNITE-23496.
fn overview_text(subject: &Subject, times: &CodecTimes, delta: &str) -> String {
    let overview = Overview::new(subject, main_formats(times));
    if subject.is_reference() {
        overview.text_with(&format!("{delta}\n{}", ticket::text(times)))
    } else {
        overview.text_with(&format!("{delta}\n{}", overview.method()))
    }
}

/// The report of a sweep. Each batch gets its own table, because one table with an extra column to
/// tell the batches apart would not fit into 80 columns.
/// `rounds` is the value of `--rounds`.
pub(super) fn of_sweep(results: &Results, rounds: Option<u32>) -> String {
    let mut text = format!("{}.\n\n", results.description);
    for batch in &results.batches {
        let overview = &batch.overview;
        let percentiles = percentiles_text(rounds, "format", &measurements(&overview.times));
        text += &format!("{}:\n{}{percentiles}\n", batch.describe(), overview.table());
    }
    let notes = results.listing_notes.iter().cloned().chain(results.notes());
    for sentence in notes.chain(describe_best(&results.batches)) {
        text += &paragraph(&sentence);
    }
    text
}

/// The report of `--exchange`, for a batch with `lease_count` leases. With `all`, it includes the
/// packets for the same host, and says how the traffic is made.
pub(super) fn of_exchange(
    lease_count: usize,
    leases: &ExchangeTimes,
    requests: &ExchangeTimes,
    rounds: Option<u32>,
    all: bool,
) -> String {
    let mut text = format!(
        "{}\n{}",
        exchange_table(&counted(lease_count as u64, "lease"), leases, rounds, all),
        exchange_table(&counted(REQUESTS as u64, "request"), requests, rounds, all),
    );
    text += "\nThe leases are sent as after a new connection, when a node gets all its leases.\n";
    if all {
        text += &format!(
            "The requests are sent to {NODES} nodes, as `replay` sends them. They cover {TABLES} tables\n\
             and {} keys, in a Zipf distribution with the exponent {ZIPF_EXPONENT}.\n\
             Version 1 is not shown, because it encodes these rows as version 2 does.\n\
             The compression \"fast\" uses lz4, and \"high\" uses zstd, except on the same host.\n",
            count(KEYS as u64),
        );
    }
    text
}

fn exchange_table(title: &str, times: &ExchangeTimes, rounds: Option<u32>, all: bool) -> String {
    let entries = times.entries.iter();
    let entries = entries.filter(|entry| all || entry.encoding.locality == Locality::Remote);
    let measured: Vec<_> = entries
        .map(|entry| (encoding_name(entry.encoding), entry.measured))
        .collect();
    format!(
        "{title}:\n{}The times are medians of {} rounds, without a network.\n{}",
        format_table("version", "v0", &TableRow::against_first(measured.clone())),
        times.rounds.count,
        percentiles_text(rounds, "version", &measured)
    )
}

fn encoding_name(encoding: PacketEncoding) -> String {
    let detail = match (encoding.locality, encoding.level) {
        (Locality::Local, _) => " same host",
        (_, CompressionLevel::None) => "",
        (_, CompressionLevel::Fast) => "+lz4",
        (_, CompressionLevel::High) => "+zstd",
    };
    format!("v{}{detail}", encoding.version)
}

/// The table for one sample of `--sketches`.
pub(super) fn of_sketches(pair: &[Entry; 2], given_rounds: Option<u32>) -> String {
    let [Entry { sample, rounds, .. }, _] = pair;
    let measure = |entry: &Entry| (entry.encoding.to_owned(), entry.measured);
    let measured = pair.each_ref().map(measure);
    let rows = TableRow::against_first(measured.clone());
    format!(
        "{} in {} ({}):\n{}The times are medians of {} rounds, without a network.\n{}",
        counted(sample.keys as u64, "key"),
        counted(sample.tables as u64, "table"),
        sample.kind(),
        format_table("encoding", "json", &rows),
        rounds.count,
        percentiles_text(given_rounds, "encoding", &measured)
    )
}
