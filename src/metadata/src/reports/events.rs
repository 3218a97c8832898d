//! [`Event`]: what a size record says has happened to some leases of its batch.
//!
//! `explanation.rs` chooses the event that explains a large batch. The simulator's checker compares
//! all events with what has really happened.

use std::fmt;

use leasehold_format::codec::Format;
use leasehold_text::numbers::{count, counted};

use crate::records::facts::{BatchFacts, EndReason, Ending};
use crate::records::sizes::row::SizeRecord;

/// Something that has happened to some leases, and takes space in their batch. It is displayed as a
/// sentence.
#[derive(Clone, Copy, Debug)]
pub struct Event<'a> {
    /// What has happened.
    pub kind: EventKind,
    /// To how many leases it has happened.
    pub leases: u64,
    /// Why these leases, or the ones that they replace, have ended.
    pub ending: Option<&'a Ending>,
    record: &'a SizeRecord,
}

/// The kinds of [`Event`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EventKind {
    /// The batch grants or publishes the first leases of new tables, or removes those of dropped
    /// ones.
    Tables {
        /// The number of new tables among those of the leases.
        created: u64,
        /// The number of dropped tables among them.
        dropped: u64,
    },
    /// The leases are not accepted yet.
    Offered,
    /// The batch replaces the leases, marks them to end, or removes them.
    Changed,
    /// The leases expire before the others.
    NotRenewed,
}

impl<'a> Event<'a> {
    /// The events of a batch.
    pub fn all_of(record: &'a SizeRecord) -> impl Iterator<Item = Self> {
        let facts = record.facts();
        let (created, dropped) = (facts.created_tables, facts.dropped_tables);
        let for_tables = if created > 0 || dropped > 0 {
            record.changed_for_tables
        } else {
            0
        };
        let changed = record.changed.saturating_sub(for_tables);
        let has_grant = record.has_cause("grant");
        let new_offers = if created > 0 && has_grant {
            for_tables
        } else {
            0
        };
        let offered = facts.unaccepted.saturating_sub(new_offers);
        let offered = match record.whole_format() {
            Some(_) => offered,
            // A delta does not repeat the offers of earlier ones.
            None if has_grant => offered.min(changed),
            None => 0,
        };
        let not_renewed = match record.whole_format() {
            // In `naive`, each lease has an expiration anyway.
            Some(Format::Naive) => facts.with_successor,
            // A delta does not repeat the leases that earlier ones have already left out.
            None if record.changed > 0 => facts.newly_not_renewed,
            _ => facts.not_renewed,
        };
        // Removed leases take space only in a delta.
        let only_removes = !record.is_delta() && record.only_removes();
        let unless_removed = |leases| if only_removes { 0 } else { leases };
        // Of two events with equally many leases, the later one is the more precise.
        let events = [
            (EventKind::Changed, unless_removed(changed)),
            (EventKind::Offered, offered),
            (
                EventKind::Tables { created, dropped },
                unless_removed(for_tables),
            ),
            (EventKind::NotRenewed, not_renewed),
        ];
        let events = events.into_iter().filter(|(_, leases)| *leases > 0);
        events.map(move |(kind, leases)| Self {
            kind,
            leases,
            ending: facts.ending.as_ref().filter(|ending| match kind {
                EventKind::Tables { .. } => false,
                EventKind::NotRenewed => true,
                // The most frequent of several reasons says nothing about a few of the leases.
                EventKind::Offered | EventKind::Changed => {
                    !ending.has_other_reasons || leases >= facts.not_renewed
                }
            }),
            record,
        })
    }

    fn describe_tables(&self, created: u64, dropped: u64) -> String {
        let record = self.record;
        let noun = table_noun(record.facts());
        let leases_were = |thing| were(self.leases, thing);
        if created == 0 {
            let tables_were = were(dropped, noun);
            return format!(
                "{} removed, after {tables_were} dropped",
                leases_were("lease")
            );
        }
        let tables_were = were(created, noun);
        if dropped > 0 {
            return format!(
                "{} changed, after {tables_were} created and {} dropped",
                leases_were("lease"),
                count(dropped)
            );
        }
        let state = match (record.has_cause("grant"), record.has_cause("publish")) {
            (true, false) => "not accepted yet",
            (true, true) if record.facts().unaccepted > 0 => "granted or accepted",
            _ => "accepted",
        };
        format!(
            "{} {state}, after {tables_were} created",
            leases_were("new lease")
        )
    }

    fn describe_change(&self) -> &'static str {
        let causes = ["grant", "publish", "deny", "remove"];
        match causes.map(|name| self.record.has_cause(name)) {
            // No lease has ended before, as in a listing. Some partitions may have had none.
            [true, true, false, false] if self.record.facts().ending.is_none() => {
                "replaced or added"
            }
            [true, _, false, false] => "replaced",
            [false, true, false, false] => "accepted",
            [false, false, true, false] => "marked to end",
            [false, false, false, true] => "removed",
            _ => "changed",
        }
    }
}

impl fmt::Display for Event<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let record = self.record;
        let leases_were = were(self.leases, "lease");
        let what = match self.kind {
            EventKind::Tables { created, dropped } => self.describe_tables(created, dropped),
            EventKind::Offered => format!("{} not accepted yet", were(self.leases, "new lease")),
            EventKind::Changed => format!("{leases_were} {}", self.describe_change()),
            EventKind::NotRenewed if record.whole_format() == Some(Format::Naive) => {
                format!("{leases_were} not renewed and needed a successor's name")
            }
            EventKind::NotRenewed => {
                format!("{leases_were} not renewed and needed a separate expiration")
            }
        };
        let is_start = record.is_startup
            && self.leases == record.changed_for_tables
            && matches!(self.kind, EventKind::Offered | EventKind::Changed);
        if is_start {
            write!(f, "{what}, because the cluster was starting.")
        } else {
            write!(f, "{what}{}.", because(self.ending))
        }
    }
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
        EndReason::WrongClock => format!("{nodes} seemed to have a wrong clock"),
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
