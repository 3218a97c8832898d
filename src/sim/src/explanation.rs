//! Collects the story of a failed run for the report of `leasehold check`. Only the violation shows
//! which partition is of interest. So the command then runs the same seed a second time, with an
//! [`Explanation`] as the observer that follows this partition.
//!
//! The explanation lists the executed faults, the assumptions of the safety argument that they
//! break, and a short timeline. The timeline shows what happened to the drivers and nodes, to the
//! partition's stored lease, and to the guards that nodes gave for it.

use std::collections::VecDeque;
use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::Lease;
use leasehold_format::model::time::as_micros;
use leasehold_metastorage::store::Metastorage;
use leasehold_scenario::Process;
use serde::Serialize;

use crate::assumptions::Assumptions;
use crate::check::Violation;
use crate::cluster::Cluster;
use crate::cluster::event::ClusterEvent;
use crate::guard_watch::GuardWatch;
use crate::observer::Observer;
use crate::transcript::{describe_guard, format_time};

/// The timeline keeps at most this many entries, and drops the oldest ones to make room.
const MAX_ENTRIES: usize = 25;

/// The report of a violation suggests a command that prints a transcript. That transcript begins at
/// least this long before the violation.
const MIN_TRANSCRIPT_TIME: Duration = Duration::from_secs(10);

/// One line in the report of a violation: an executed fault, or an event of the timeline.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct TimelineEntry {
    /// When the event happened, in simulated time since the start of the run.
    #[serde(rename = "elapsed_us", with = "as_micros")]
    pub elapsed: Duration,
    /// The text of the line, such as "driver1 becomes active".
    pub text: String,
    #[serde(skip)]
    kind: EntryKind,
}

/// Marks the entries that repeat all the time, renewals and guards, so that a new one can replace
/// its predecessor in the timeline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum EntryKind {
    Renewal,
    /// A node has given a guard. The fields are the index of the node and the fencing token.
    Guard(usize, HybridTimestamp),
    Other,
}

/// An observer that collects the faults of a run and the last events before its violation, for the
/// report of that violation.
#[derive(Debug, Default)]
pub struct Explanation {
    /// The faults and other operations that were executed, each with its time. An operation that
    /// repeats is listed only at its first time.
    pub operations: Vec<TimelineEntry>,
    /// The most recent events of the processes and of the chosen partition, oldest first. Of
    /// several renewals in a row, only the last is kept.
    pub timeline: VecDeque<TimelineEntry>,
    group: Option<GroupId>,
    lease: Option<Lease>,
    guards: GuardWatch,
    assumptions: Assumptions,
}

impl Explanation {
    /// Creates an explanation that follows the lease and the guards of the partition `group`. With
    /// `None`, the timeline only has events such as takeovers, crashes and lost writes.
    pub fn new(group: Option<GroupId>) -> Self {
        Self {
            group,
            ..Self::default()
        }
    }

    /// leasehold guarantees safety only under certain assumptions, for example that clocks agree
    /// within the maximum skew. This returns a message for each such assumption that the run has
    /// broken. If the list is not empty, the run's violation is not necessarily a bug.
    pub fn broken_assumptions(&self) -> Vec<String> {
        self.assumptions.broken()
    }

    /// Returns a copy of the timeline that is shortened to `count` entries. The last two entries
    /// about guards are always kept, even if that exceeds `count`, because a violation can be about
    /// a guard that was given long before.
    pub fn last_entries(&self, count: usize) -> VecDeque<TimelineEntry> {
        let mut entries = self.timeline.clone();
        shorten(&mut entries, count);
        entries
    }

    /// The time since the start of the run at which a transcript should begin, in order to show
    /// what has led to the violation. That is 10 s before the violation, or earlier if needed to
    /// include the last two guards.
    pub fn relevant_from(&self, violation: &Violation) -> Duration {
        let guards = self.last_entries(0);
        let recent = violation.elapsed.saturating_sub(MIN_TRANSCRIPT_TIME);
        guards
            .front()
            .map_or(recent, |guard| guard.elapsed.min(recent))
    }

    fn add(&mut self, cluster: &Cluster, text: String) {
        self.add_or_replace(cluster, text, EntryKind::Other);
    }

    /// Appends an entry to the timeline.
    ///
    /// Renewals and guards are so frequent that they would push out all other entries. So a renewal
    /// replaces the previous renewal, and a guard replaces the previous guard with the same node
    /// and token. An entry is never replaced once an event of kind `Other` has followed it.
    fn add_or_replace(&mut self, cluster: &Cluster, text: String, kind: EntryKind) {
        let mut routine = self
            .timeline
            .iter()
            .rev()
            .take_while(|entry| entry.kind != EntryKind::Other);
        if let Some(from_end) = routine.position(|entry| entry.kind == kind) {
            self.timeline.remove(self.timeline.len() - 1 - from_end);
        }
        self.timeline.push_back(entry(cluster, text, kind));
        shorten(&mut self.timeline, MAX_ENTRIES);
    }
}

/// Removes the oldest entries until only `count` are left, but never removes the last two guards.
fn shorten(entries: &mut VecDeque<TimelineEntry>, count: usize) {
    let is_guard = |entry: &TimelineEntry| matches!(entry.kind, EntryKind::Guard(..));
    while entries.len() > count {
        let guards = entries.iter().filter(|entry| is_guard(entry)).count();
        let Some(oldest) = entries
            .iter()
            .position(|entry| guards > 2 || !is_guard(entry))
        else {
            return;
        };
        entries.remove(oldest);
    }
}

fn entry(cluster: &Cluster, text: String, kind: EntryKind) -> TimelineEntry {
    let elapsed = cluster.now() - cluster.started_at();
    TimelineEntry {
        elapsed,
        text,
        kind,
    }
}

impl Observer for Explanation {
    fn on_cluster_event(&mut self, cluster: &Cluster, event: &ClusterEvent) {
        self.assumptions.on_cluster_event(cluster, event);
        let text = match event {
            ClusterEvent::OperationExecuted(operation) => {
                let every = operation
                    .every
                    .map(|period| format!(" every {}", humantime::format_duration(period)));
                let text = format!("{operation}{}", every.as_deref().unwrap_or(""));
                if every.is_none() || self.operations.iter().all(|known| known.text != text) {
                    self.operations.push(entry(cluster, text, EntryKind::Other));
                }
                return;
            }
            ClusterEvent::Healed => {
                let text = "all faults end".to_owned();
                return self.operations.push(entry(cluster, text, EntryKind::Other));
            }
            ClusterEvent::Driver(index, DriverEvent::Active { .. }) => {
                format!("{} becomes active", Process::Driver(*index))
            }
            ClusterEvent::Driver(index, DriverEvent::SteppedDown) => {
                format!("{} steps down", Process::Driver(*index))
            }
            ClusterEvent::DriverDown(index) => format!("{} goes down", Process::Driver(*index)),
            ClusterEvent::NodeDown(name) => format!("{name} goes down"),
            _ => return,
        };
        self.add(cluster, text);
    }

    fn on_writes_lost(&mut self, cluster: &Cluster, _store: &dyn Metastorage) {
        self.add(cluster, "the store loses writes".to_owned());
    }

    fn on_stored(&mut self, cluster: &Cluster, update: &LeaseUpdate) {
        let new = self
            .group
            .and_then(|group| update.batch.get(group))
            .map(|row| update.batch.lease(row));
        let old = std::mem::replace(&mut self.lease, new.clone());
        if old == new {
            return;
        }
        let Some(new) = new else {
            return self.add(cluster, "stored: no lease".to_owned());
        };
        let is_renewal =
            new.prolongable && old.is_some_and(|old| old.accepted && old.start == new.start);
        let state = match (new.accepted, new.prolongable) {
            _ if is_renewal => "renewed",
            (_, false) => "denied",
            (true, _) => "accepted",
            (false, _) => "offered",
        };
        let text = format!(
            "stored: lease of {}, {state}, until {}",
            new.holder_name,
            format_time(new.expiration)
        );
        let kind = if is_renewal {
            EntryKind::Renewal
        } else {
            EntryKind::Other
        };
        self.add_or_replace(cluster, text, kind);
    }

    fn send_requests(&mut self, cluster: &mut Cluster) {
        let Some(group) = self.group else { return };
        for (node, guard) in self.guards.changes(cluster, group) {
            let name = cluster.name_of(Process::Node(node));
            let kind = guard.map_or(EntryKind::Other, |guard| {
                EntryKind::Guard(node, guard.token)
            });
            self.add_or_replace(cluster, format!("{name} {}", describe_guard(guard)), kind);
        }
    }

    fn after_step(&mut self, cluster: &Cluster, _store: &dyn Metastorage) {
        self.assumptions.check_clocks(cluster);
    }
}
