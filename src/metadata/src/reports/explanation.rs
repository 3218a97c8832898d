//! [`ExplainedBatch`]: a batch with the reason, in plain words, why it is as large as it is.
//!
//! The words are made when a report is read, from the [`Event`]s of the size record, the size of
//! the usual batch and the outage log. An event is named only if it can explain why the batch is
//! larger than the usual one.

use leasehold_format::codec::Format;
use leasehold_format::model::time::{ClusterTime, as_millis};
use leasehold_text::numbers::counted;
use serde::{Deserialize, Serialize};

use crate::outages::Outage;
use crate::records::sizes::peaks::Peak;
use crate::records::sizes::row::SizeRecord;
use crate::reports::events::Event;

/// An event explains the size of a snapshot only if it concerns at least one in this many leases.
const MIN_SHARE_OF_SNAPSHOT: u64 = 100;

/// The most bytes that an event adds to a whole batch for each of its leases, besides the lease
/// itself. That is enough for an expiration of its own and a successor.
const MAX_BYTES_PER_LEASE: u64 = 8;

/// The most bytes that an event adds to a whole batch once, such as a new column in `columnar`.
const MAX_BYTES_PER_EVENT: u64 = 64;

/// One of the largest batches. If a release before 0.4.0 has merged its size record, only
/// `record_bytes` is known, and `time` is that of the first batch of its 10 minutes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct ExplainedBatch {
    /// The driver's clock at the write, milliseconds since the Unix epoch.
    #[serde(with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "u64"))]
    pub time: ClusterTime,
    /// Revision of the batch.
    pub revision: Option<u64>,
    /// Size of the snapshot or the delta, bytes. Batches are compared by this size.
    pub record_bytes: u64,
    /// `record_bytes` plus the bookkeeping since the previous batch.
    pub stored_bytes: Option<u64>,
    /// Number of leases.
    pub leases: Option<u64>,
    /// The number of the outage during which the batch was written.
    pub outage: Option<u64>,
    /// The operations of a simulation that were going on or had just ended, such as
    /// `rolling-restart`.
    pub operations: Vec<String>,
    /// Why the batch is larger than the median one, in whole sentences. The wording can change.
    pub explanation: String,
}

impl ExplainedBatch {
    /// Explains why a batch has more than `usual_bytes`. `outages` must be ordered by their start.
    pub(super) fn new(peak: &Peak, usual_bytes: u64, outages: &[Outage]) -> Self {
        let mut batch = Self {
            time: peak.time(),
            revision: None,
            record_bytes: peak.bytes(),
            stored_bytes: None,
            leases: None,
            outage: None,
            operations: Vec::new(),
            explanation: String::new(),
        };
        let Peak::Known(record) = peak else {
            batch.explanation = "An earlier release has merged the 10 minutes from this time, \
                                 and has kept only the size of their largest batch."
                .to_owned();
            return batch;
        };
        let excess = record.record_bytes.saturating_sub(usual_bytes);
        let event = main_event(record, excess).map(|event| event.to_string());
        let outage = outage_at(record.time, outages);
        batch.revision = Some(record.revision);
        batch.stored_bytes = Some(record.stored_bytes);
        batch.leases = Some(record.leases);
        batch.outage = outage.map(|outage| outage.number);
        if event.is_some() {
            batch.operations.clone_from(&record.facts.operations);
        }
        let sentences = [
            describe_form(record, excess, event.is_some()),
            event,
            outage.map(|outage| {
                format!(
                    "This was during outage {} ({}).",
                    outage.number, outage.cause
                )
            }),
            describe_operations(&batch.operations),
        ];
        batch.explanation = sentences
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join(" ");
        batch
    }
}

/// The outage that has begun last among those that last at `time`.
fn outage_at(time: ClusterTime, outages: &[Outage]) -> Option<&Outage> {
    let begun = &outages[..outages.partition_point(|outage| outage.from <= time)];
    begun.iter().rfind(|o| o.to.is_none_or(|to| time <= to))
}

/// Says how the batch was stored, if that explains its size or if nothing else does.
fn describe_form(record: &SizeRecord, excess: u64, has_event: bool) -> Option<String> {
    if excess == 0 {
        return Some("It has the usual size.".to_owned());
    }
    let leases = counted(record.leases, "lease");
    let Some(format) = record.whole_format() else {
        return (!has_event).then(|| "It is a delta for which no change is recorded.".to_owned());
    };
    let format = if format.is_compact() {
        Format::Compact
    } else {
        format
    };
    if record.facts.is_new_format {
        Some(format!("The format was changed to {format}."))
    } else if record.is_snapshot {
        Some(format!("It is a snapshot of {leases}, among deltas."))
    } else if has_event {
        // No event adds nearly as much to a batch as this format does.
        (format == Format::Naive).then(|| format!("It has {leases} in naive."))
    } else {
        let growth = match format {
            Format::Compact => "their number and their age",
            Format::Columnar => "their number and the variety of their starts and holders",
            _ => "their number",
        };
        Some(format!(
            "No event explains its size. It has {leases} in {format}, where the size grows with \
             {growth}."
        ))
    }
}

/// The event that concerns the most leases, if it explains why a batch has `excess` bytes more than
/// the usual one.
fn main_event(record: &SizeRecord, excess: u64) -> Option<Event<'_>> {
    let event = Event::all_of(record).max_by_key(|event| event.leases)?;
    let is_enough = if record.is_delta() {
        true
    } else if record.is_snapshot {
        event.leases >= record.leases / MIN_SHARE_OF_SNAPSHOT
    } else {
        let lease_bytes = record.record_bytes / record.leases.max(1);
        let most_bytes = lease_bytes
            .saturating_add(MAX_BYTES_PER_LEASE)
            .saturating_mul(event.leases);
        most_bytes.saturating_add(MAX_BYTES_PER_EVENT) >= excess / 2
    };
    (excess > 0 && is_enough).then_some(event)
}

fn describe_operations(operations: &[String]) -> Option<String> {
    match operations {
        [] => None,
        [operation] => Some(format!("Recent operation: {operation}.")),
        _ => Some(format!("Recent operations: {}.", operations.join(", "))),
    }
}
