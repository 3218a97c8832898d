//! `leasehold compare --exchange`: bytes and times of the exchange by protocol version, compression and locality.

use leasehold_compare::exchange::{
    Entry, ExchangeError, KEYS, NODES, REQUESTS, TABLES, ZIPF_EXPONENT, compare_leases,
    compare_requests,
};
use leasehold_exchange::compression::{CompressionLevel, Locality};
use leasehold_exchange::message::PacketEncoding;
use leasehold_format::model::batch::LeaseBatch;
use serde_json::{Value, json};

use crate::formats::compare::times::{micros_json, print_results, with_progress};
use crate::output::{CommandError, Table, count, counted, print};

/// Prints the comparison. Without `all` or `json` it leaves out the leases, and the chunks without compression.
pub(super) fn run(batch: &LeaseBatch, all: bool, json: bool) -> Result<(), CommandError> {
    let mut requests = with_progress(compare_requests)?;
    let title = counted(REQUESTS as u64, "request");
    if !all && !json {
        requests.retain(|entry| entry.encoding.version == 0 || entry.wire_bytes < entry.raw_bytes);
        return print(&table(&title, &requests));
    }
    let leases = with_progress(|on_progress| compare_leases(batch, on_progress))?;
    if json {
        let list = |entries: &[Entry]| entries.iter().map(to_json).collect::<Vec<_>>();
        return print_results(json!({
            "leases": {"rows": batch.len(), "encodings": list(&leases)},
            "requests": {"rows": REQUESTS, "encodings": list(&requests)},
        }));
    }
    print(&format!(
        "{}\n{}\n\
         The leases are sent as after a new connection, when a node gets all its leases.\n\
         The requests are sent to {NODES} nodes, as `replay` sends them. They cover {TABLES} tables\n\
         and {} keys, in a Zipf distribution with the exponent {ZIPF_EXPONENT}.\n\
         Version 1 is not shown, because it encodes these rows as version 2 does.\n\
         The columns \"encode\" and \"decode\" show the fastest round, followed by the median.\n",
        table(&counted(batch.len() as u64, "lease"), &leases),
        table(&title, &requests),
        count(KEYS as u64),
    ))
}

fn name(entry: &Entry) -> String {
    let PacketEncoding {
        version,
        level,
        locality,
    } = entry.encoding;
    let detail = match (version, locality, level) {
        (0, ..) => "",
        (_, Locality::Local, _) => ", same host",
        (.., CompressionLevel::None) => ", none",
        (.., CompressionLevel::Fast) => ", fast (LZ4)",
        (.., CompressionLevel::High) => ", high (zstd)",
    };
    format!("version {version}{detail}")
}

fn to_json(entry: &Entry) -> Value {
    json!({
        "version": entry.encoding.version,
        "compression": entry.encoding.level,
        "locality": entry.encoding.locality.name(),
        "raw_bytes": entry.raw_bytes,
        "wire_bytes": entry.wire_bytes,
        "encode_us": micros_json(entry.encode),
        "decode_us": micros_json(entry.decode),
    })
}

fn table(title: &str, entries: &[Entry]) -> String {
    Table::of(entries)
        .left(title, name)
        .right("bytes", |entry| count(entry.wire_bytes))
        .time("encode µs", |entry| entry.encode)
        .time("decode µs", |entry| entry.decode)
        .text()
}

impl From<ExchangeError> for CommandError {
    fn from(error: ExchangeError) -> Self {
        Self::Failed(error.to_string())
    }
}
