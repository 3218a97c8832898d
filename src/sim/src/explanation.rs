//! [`Explanation`]: the operations of a run, the assumptions that they break, and the timeline of
//! one partition.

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

/// Number of entries of the timeline that are kept.
const MAX_ENTRIES: usize = 25;

/// At least this much time before a violation counts as relevant to it.
const MIN_RELEVANT: Duration = Duration::from_secs(10);

/// Something that has happened.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct TimelineEntry {
    /// Simulated time since the start.
    #[serde(rename = "elapsed_us", with = "as_micros")]
    pub elapsed: Duration,
    /// What has happened.
    pub text: String,
    #[serde(skip)]
    kind: EntryKind,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum EntryKind {
    Renewal,
    /// The node with this index gives a guard with this token.
    Guard(usize, HybridTimestamp),
    Other,
}

/// An observer that collects what explains a violation at the end of its run.
#[derive(Debug, Default)]
pub struct Explanation {
    /// The operations that were executed. One that repeats is listed once.
    pub operations: Vec<TimelineEntry>,
    /// The last events of the drivers and of the group. Of successive renewals it has the last.
    pub timeline: VecDeque<TimelineEntry>,
    group: Option<GroupId>,
    lease: Option<Lease>,
    guards: GuardWatch,
    assumptions: Assumptions,
}

impl Explanation {
    /// Without a group, the timeline has only the events of the drivers.
    pub fn new(group: Option<GroupId>) -> Self {
        Self {
            group,
            ..Self::default()
        }
    }

    /// The assumptions that the run has broken.
    pub fn broken_assumptions(&self) -> Vec<String> {
        self.assumptions.broken()
    }

    /// The last `count` entries of the timeline. The last two guards are always among them, because
    /// a violation can be about a guard that was given long before it.
    pub fn last_entries(&self, count: usize) -> VecDeque<TimelineEntry> {
        let mut entries = self.timeline.clone();
        shorten(&mut entries, count);
        entries
    }

    /// The simulated time from which a transcript shows what has led to a violation: it includes
    /// the last two guards.
    pub fn relevant_from(&self, violation: &Violation) -> Duration {
        let guards = self.last_entries(0);
        let recent = violation.elapsed.saturating_sub(MIN_RELEVANT);
        guards
            .front()
            .map_or(recent, |guard| guard.elapsed.min(recent))
    }

    fn add(&mut self, cluster: &Cluster, text: String) {
        self.add_kind(cluster, text, EntryKind::Other);
    }

    /// Adds an entry. It replaces one of its kind, if there have been only renewals and guards
    /// since.
    fn add_kind(&mut self, cluster: &Cluster, text: String, kind: EntryKind) {
        let mut routine = self
            .timeline
            .iter()
            .rev()
            .take_while(|entry| entry.kind != EntryKind::Other);
        if let Some(from_end) = routine.position(|entry| entry.kind == kind) {
            self.timeline.remove(self.timeline.len() - 1 - from_end);
        }
        self.timeline.push_back(TimelineEntry {
            kind,
            ..entry(cluster, text)
        });
        shorten(&mut self.timeline, MAX_ENTRIES);
    }
}

/// Removes the oldest entries above `count`, but not the last two guards.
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

fn entry(cluster: &Cluster, text: String) -> TimelineEntry {
    let elapsed = cluster.now() - cluster.started_at();
    TimelineEntry {
        elapsed,
        text,
        kind: EntryKind::Other,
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
                    self.operations.push(entry(cluster, text));
                }
                return;
            }
            ClusterEvent::Healed => {
                return self
                    .operations
                    .push(entry(cluster, "all faults end".to_owned()));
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
        self.add_kind(cluster, text, kind);
    }

    fn send_requests(&mut self, cluster: &mut Cluster) {
        let Some(group) = self.group else { return };
        for (node, guard) in self.guards.changes(cluster, group) {
            let text = format!(
                "{} {}",
                cluster.name_of(Process::Node(node)),
                describe_guard(guard)
            );
            self.add_kind(
                cluster,
                text,
                guard.map_or(EntryKind::Other, |guard| {
                    EntryKind::Guard(node, guard.token)
                }),
            );
        }
    }

    fn after_step(&mut self, cluster: &Cluster, _store: &dyn Metastorage) {
        self.assumptions.check_clocks(cluster);
    }
}
