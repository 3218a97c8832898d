//! The times in the ticket IGNITE-23496, which `compare` shows for the workload `reference`.
//!
//! That ticket of Apache Ignite replaced the format `naive` by `compact`. The workload `reference`
//! is fitted to the sizes in the ticket, so the times can be compared.

use leasehold_compare::codec::CodecTimes;
use leasehold_compare::formats::LeaseList;
use leasehold_format::codec::Format;
use serde::Serialize;

use crate::output::{count, decimal, table};

/// A result of the benchmark in IGNITE-23496. The times are means of JMH on the machine of the
/// ticket's author.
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

/// A table of the ticket's times with all their digits and of our medians for the same work, and
/// two lines of notes. The ticket's sizes are left out, because the batch is fitted to them.
pub(super) fn text(times: &CodecTimes) -> String {
    let mut rows = Vec::new();
    for result in TICKET {
        rows.push(vec![
            format!("{} in Java", result.format),
            format!("{} µs", count(result.encode_us)),
            format!("{} µs", count(result.decode_us)),
        ]);
    }
    if let Some(entry) = times.get(&LeaseList::Borrowed.codec_name(Format::Compact)) {
        rows.push(vec![
            "compact in leasehold, with lease objects".to_owned(),
            format!("{} µs", decimal(entry.encode.median * 1e6, 0)),
            format!("{} µs", decimal(entry.decode.median * 1e6, 0)),
        ]);
    }
    format!(
        "{}\
         Our times are medians of {} rounds, without a store. Java's are means from\n\
         another machine. We chose a shape and a seed that give the ticket's sizes.\n",
        table(&["compared with the ticket", "encode", "decode"], rows),
        times.rounds.count
    )
}
