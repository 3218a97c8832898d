//! [`ExplainedBatch`]: a batch with the reason, in plain words, why it is as large as it is.
//!
//! The words are made when a report is read, from the [`BatchFacts`] in the size record and from
//! the outage log. They don't depend on any other size record, so merging does not change them.

use leasehold_format::codec::Format;
use leasehold_format::model::time::{ClusterTime, as_millis};
use serde::{Deserialize, Serialize};

use crate::counted::{count, counted};
use crate::outages::Outage;
use crate::records::facts::{BatchFacts, EndReason, Ending};
use crate::records::sizes::peaks::Peak;
use crate::records::sizes::row::SizeRecord;

/// An event explains the size of a snapshot only if it concerns at least one in this many leases.
const MIN_SHARE_OF_SNAPSHOT: u64 = 100;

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
    /// Why the batch is larger than its neighbours, in whole sentences. The wording can change.
    pub explanation: String,
}

impl ExplainedBatch {
    /// Explains a batch. `outages` must be ordered by their start.
    pub(super) fn new(peak: &Peak, outages: &[Outage]) -> Self {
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
        let event = main_event(record);
        let outage = outage_at(record.time, outages);
        batch.revision = Some(record.revision);
        batch.stored_bytes = Some(record.stored_bytes);
        batch.leases = Some(record.leases);
        batch.outage = outage.map(|outage| outage.number);
        if event.is_some() {
            batch.operations.clone_from(&record.facts.operations);
        }
        let sentences = [
            describe_form(record, event.is_some()),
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
fn describe_form(record: &SizeRecord, has_event: bool) -> Option<String> {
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
            "No event is recorded for it. It has {leases} in {format}, where the size grows with \
             {growth}."
        ))
    }
}

/// Something that has happened to some leases of a batch.
struct Event {
    leases: u64,
    sentence: String,
}

/// Describes the event that concerns the most leases, among those that take space in the batch.
fn main_event(record: &SizeRecord) -> Option<String> {
    let events = [
        new_tables(record),
        dropped_tables(record),
        holder_changes(record),
        not_renewed(record),
    ];
    let event = events
        .into_iter()
        .flatten()
        .max_by_key(|event| event.leases)?;
    let is_minor = record.is_snapshot && event.leases < record.leases / MIN_SHARE_OF_SNAPSHOT;
    (!is_minor).then_some(event.sentence)
}

fn new_tables(record: &SizeRecord) -> Option<Event> {
    let facts = &record.facts;
    if facts.created_tables == 0 {
        return None;
    }
    let (leases, state) = match (facts.unaccepted, record.changed_for_tables) {
        (0, 0) => return None,
        (0, accepted) => (accepted, "accepted"),
        (unaccepted, _) => (unaccepted, "not accepted yet"),
    };
    let leases_were = were(leases, "new lease");
    let tables_were = were(facts.created_tables, table_noun(facts));
    let sentence = if record.is_startup && leases == record.leases {
        format!("{leases_were} {state}, because the cluster was starting.")
    } else {
        format!("{leases_were} {state}, after {tables_were} created.")
    };
    Some(Event { leases, sentence })
}

fn dropped_tables(record: &SizeRecord) -> Option<Event> {
    let (facts, leases) = (&record.facts, record.changed_for_tables);
    if leases == 0 || facts.created_tables > 0 {
        return None;
    }
    let sentence = if facts.dropped_tables > 0 {
        let tables_were = were(facts.dropped_tables, table_noun(facts));
        format!(
            "{} removed, after {tables_were} dropped.",
            were(leases, "lease")
        )
    } else {
        // The size records of earlier releases have no facts.
        format!(
            "{} of new or dropped tables changed.",
            counted(leases, "lease")
        )
    };
    Some(Event { leases, sentence })
}

fn holder_changes(record: &SizeRecord) -> Option<Event> {
    let facts = &record.facts;
    let changed = record.changed.saturating_sub(record.changed_for_tables);
    let has_cause = |name| record.cause.split('+').any(|cause| cause == name);
    let is_offered = facts.unaccepted > 0 && facts.created_tables == 0;
    let (leases, start) = if is_offered {
        let leases = facts.unaccepted;
        (
            leases,
            format!("{} not accepted yet", were(leases, "new lease")),
        )
    } else if changed == 0 {
        return None;
    } else {
        let is_replacing = has_cause("grant") || has_cause("publish");
        let verb = match (is_replacing, has_cause("deny"), has_cause("remove")) {
            (true, false, false) => "replaced",
            (false, true, false) => "marked to end",
            (false, false, true) => "removed",
            _ => "changed",
        };
        (changed, format!("{} {verb}", were(changed, "lease")))
    };
    // The most frequent of several reasons says nothing about a few of the leases.
    let ending = facts.ending.as_ref();
    let ending = ending.filter(|ending| !ending.has_other_reasons || leases >= facts.not_renewed);
    let sentence = format!("{start}{}.", because(ending));
    Some(Event { leases, sentence })
}

fn not_renewed(record: &SizeRecord) -> Option<Event> {
    let facts = &record.facts;
    let because = because(facts.ending.as_ref());
    let (leases, addition) = match record.whole_format() {
        // In `naive`, each lease has an expiration anyway.
        Some(Format::Naive) => (facts.with_successor, "a successor's name"),
        // A delta does not repeat the leases that earlier ones have already left out.
        None if record.changed > 0 => (facts.newly_not_renewed, "a separate expiration"),
        _ => (facts.not_renewed, "a separate expiration"),
    };
    let leases_were = were(leases, "lease");
    let sentence = format!("{leases_were} not renewed and needed {addition}{because}.");
    (leases > 0).then_some(Event { leases, sentence })
}

/// A clause that says why leases end, with its comma. It is empty if the reason is unknown.
fn because(ending: Option<&Ending>) -> String {
    let Some(ending) = ending else {
        return String::new();
    };
    let (nodes, was) = match ending.other_nodes {
        0 => (ending.node.clone(), "was"),
        others => {
            let others = counted(others, "other node");
            (format!("{} and {others}", ending.node), "were")
        }
    };
    let reason = match ending.reason {
        EndReason::Unknown => return String::new(),
        EndReason::Down => format!("{nodes} {was} down"),
        EndReason::Restarted => format!("{nodes} had restarted"),
        EndReason::Stopping => format!("{nodes} {was} stopping"),
        EndReason::Draining => format!("{nodes} {was} being drained"),
        EndReason::WrongClock => format!("{nodes} had a wrong clock"),
        EndReason::Stalled => format!("{nodes} {was} up but not serving"),
        EndReason::Released => format!("{nodes} {was} giving up leases"),
        EndReason::Balancing => format!("the driver was moving leases off {nodes} for balance"),
        EndReason::ReplicaMoved => format!("replicas had moved away from {nodes}"),
        EndReason::TableDropped => "tables had been dropped".to_owned(),
    };
    let mostly = if ending.has_other_reasons {
        "mostly "
    } else {
        ""
    };
    format!(", {mostly}because {reason}")
}

fn describe_operations(operations: &[String]) -> Option<String> {
    match operations {
        [] => None,
        [operation] => Some(format!("Recent operation: {operation}.")),
        _ => Some(format!("Recent operations: {}.", operations.join(", "))),
    }
}

const fn table_noun(facts: &BatchFacts) -> &'static str {
    if facts.are_zones {
        "distribution zone"
    } else {
        "table"
    }
}

/// A number of things with the verb for it: `1 lease was`, `5,000 leases were`.
fn were(number: u64, thing: &str) -> String {
    match number {
        1 => format!("1 {thing} was"),
        _ => format!("{} {thing}s were", count(number)),
    }
}
