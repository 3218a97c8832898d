//! `leasehold compare --exchange`: bytes and times of the exchange by protocol version, compression
//! and locality.

use leasehold_compare::exchange::{
    ExchangeError, ExchangeTimes, KEYS, NODES, REQUESTS, TABLES, ZIPF_EXPONENT, compare_leases,
    compare_requests,
};
use leasehold_compare::table::{TableRow, format_table};
use leasehold_exchange::compression::{CompressionLevel, Locality};
use leasehold_exchange::message::PacketEncoding;
use leasehold_format::model::batch::LeaseBatch;
use serde_json::{Value, json};

use crate::commands::compare::times::{
    micros_json, percentiles_text, print_results, print_warnings, with_progress, with_rounds,
};
use crate::output::{CommandError, count, counted, print};

/// Prints the short report of `--exchange`, which covers only client requests. Version 0 is the
/// baseline, and other encodings are shown only if their compression saves bytes.
pub(super) fn run_requests(rounds: Option<u32>) -> Result<(), CommandError> {
    let mut requests = with_progress(|on_progress| compare_requests(rounds, on_progress))?;
    requests.entries.retain(|entry| {
        entry.encoding.version == 0 || (entry.measured.bytes as u64) < entry.raw_bytes
    });
    print(&text(
        &counted(REQUESTS as u64, "request"),
        &requests,
        rounds,
    ))?;
    print_warnings(&[requests.rounds], true)
}

/// Prints the comparison of the leases and of the requests, in all encodings.
pub(super) fn run_all(
    batch: &LeaseBatch,
    rounds: Option<u32>,
    json: bool,
) -> Result<(), CommandError> {
    let requests = with_progress(|on_progress| compare_requests(rounds, on_progress))?;
    let title = counted(REQUESTS as u64, "request");
    let leases = with_progress(|on_progress| compare_leases(batch, rounds, on_progress))?;
    if json {
        print_results(json!({
            "leases": to_json(batch.len(), &leases),
            "requests": to_json(REQUESTS, &requests),
        }))?;
    } else {
        print(&format!(
            "{}\n{}\n\
             The leases are sent as after a new connection, when a node gets all its leases.\n\
             The requests are sent to {NODES} nodes, as `replay` sends them. They cover {TABLES} tables\n\
             and {} keys, in a Zipf distribution with the exponent {ZIPF_EXPONENT}.\n\
             Version 1 is not shown, because it encodes these rows as version 2 does.\n\
             The compression \"fast\" uses lz4, and \"high\" uses zstd, except on the same host.\n",
            text(&counted(batch.len() as u64, "lease"), &leases, rounds),
            text(&title, &requests, rounds),
            count(KEYS as u64),
        ))?;
    }
    print_warnings(&[leases.rounds, requests.rounds], !json)
}

fn name(encoding: PacketEncoding) -> String {
    let detail = match (encoding.locality, encoding.level) {
        (Locality::Local, _) => " same host",
        (_, CompressionLevel::None) => "",
        (_, CompressionLevel::Fast) => "+lz4",
        (_, CompressionLevel::High) => "+zstd",
    };
    format!("v{}{detail}", encoding.version)
}

fn to_json(rows: usize, times: &ExchangeTimes) -> Value {
    let encodings = times.entries.iter().map(|entry| {
        json!({
            "version": entry.encoding.version,
            "compression": entry.encoding.level,
            "locality": entry.encoding.locality.name(),
            "raw_bytes": entry.raw_bytes,
            "wire_bytes": entry.measured.bytes,
            "encode_us": micros_json(entry.measured.encode),
            "decode_us": micros_json(entry.measured.decode),
        })
    });
    with_rounds(
        times.rounds,
        json!({"rows": rows, "encodings": encodings.collect::<Value>()}),
    )
}

fn text(title: &str, times: &ExchangeTimes, rounds: Option<u32>) -> String {
    let entries = times.entries.iter();
    let measured: Vec<_> = entries
        .map(|entry| (name(entry.encoding), entry.measured))
        .collect();
    format!(
        "{title}:\n{}The times are medians of {} rounds, without a network.\n{}",
        format_table("version", "v0", &TableRow::against_first(measured.clone())),
        times.rounds.count,
        percentiles_text(rounds, "version", &measured)
    )
}

impl From<ExchangeError> for CommandError {
    fn from(error: ExchangeError) -> Self {
        Self::Failed(error.to_string())
    }
}
