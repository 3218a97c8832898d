//! [`ChartRecorder`]: turns the events of a run into bars.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_driver::store_call::StoreCall;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::{ClusterTime, DurationExt, SignedDuration};
use leasehold_metadata::counted::counted;
use leasehold_metadata::records::RecordError;
use leasehold_metadata::records::request::{StoreReply, StoreRequest};
use leasehold_metastorage::store::Metastorage;
use leasehold_scenario::{Action, Operation, Parameter, Process};

use crate::campaign::CheckObserver;
use crate::check::{Checker, GroupOutage, OutageBudget};
use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, Event};
use crate::cluster::serving::Guard;
use crate::observer::Observer;
use crate::seed_chart::bars::{Bar, BarKind, Bars};
use crate::seed_chart::processes;
use crate::transcript::{Filter, Transcript, format_time};

/// Partitions that lose their server within this time, and in the same way, share a bar.
const SAME_OUTAGE: Duration = Duration::from_millis(100);

pub(super) struct ChartRecorder<'a> {
    group: Option<GroupId>,
    transcript: Transcript<'a>,
    /// The time since the last operation or outage, for the receiver of the transcript.
    quiet_for: &'a Cell<Duration>,
    quiet_since: ClusterTime,
    bars: Bars,
    /// The present role and faults of each process, in the order of [`processes::all`].
    lanes: Vec<[Bar; 2]>,
    /// Whether the current event may have changed a role or a fault.
    may_lanes_change: bool,
    /// Number of processes that were paused when the lanes were last updated.
    paused: usize,
    is_sample: bool,
    /// The stored lease of the group, and its start.
    lease: Option<(HybridTimestamp, Bar)>,
    /// By how much the clock of the last writer was ahead of true time. The expiration of a lease
    /// is on that clock.
    writer_ahead: SignedDuration,
    /// The latest guards of each node.
    guards: BTreeMap<usize, GuardBar>,
    /// The outages that the current event has ended.
    just_ended: Vec<GroupOutage>,
    /// The ended outages that further partitions may join.
    ended: Vec<OutageBar>,
    /// The outages that lasted at the last periodic event, or at the violation.
    lasting: Vec<OutageBar>,
}

struct GuardBar {
    last: Guard,
    /// A long request keeps a guard until this time, also after Done.
    kept_until: Duration,
    bar: Bar,
}

struct OutageBar {
    partitions: u64,
    /// Its text is only the reason so far.
    bar: Bar,
}

impl<'a> ChartRecorder<'a> {
    pub(super) fn new(
        filter: &Filter,
        transcript: Transcript<'a>,
        quiet_for: &'a Cell<Duration>,
    ) -> Self {
        Self {
            group: filter.group,
            transcript,
            quiet_for,
            quiet_since: ClusterTime::ZERO,
            bars: Bars::new(filter.from, filter.until),
            lanes: Vec::new(),
            may_lanes_change: true,
            paused: 0,
            is_sample: false,
            lease: None,
            writer_ahead: SignedDuration::ZERO,
            guards: BTreeMap::new(),
            just_ended: Vec::new(),
            ended: Vec::new(),
            lasting: Vec::new(),
        }
    }

    /// Ends all bars. Returns them with the names of the processes.
    pub(super) fn finish(mut self, end: Duration) -> (Vec<String>, Bars) {
        self.end_lease(end);
        let names = self
            .lanes
            .iter()
            .map(|[role, _]| role.process.clone())
            .collect();
        for bar in self
            .lanes
            .into_iter()
            .flatten()
            .filter(|bar| !bar.text.is_empty())
        {
            self.bars.push(Bar { to: end, ..bar });
        }
        for guards in self.guards.into_values() {
            self.bars.push(guards.bar);
        }
        for outage in self.ended.into_iter().chain(self.lasting) {
            self.bars.push(outage.into_bar());
        }
        (names, self.bars)
    }

    fn update_lanes(&mut self, cluster: &Cluster) {
        let now = elapsed(cluster, cluster.now());
        for (index, process) in processes::all(cluster).enumerate() {
            if index == self.lanes.len() {
                self.lanes.push(
                    [BarKind::Role, BarKind::Fault]
                        .map(|kind| Bar::new(kind, cluster.name_of(process), now, String::new())),
                );
            }
            let faults = processes::faults(cluster, process);
            for (bar, text) in self.lanes[index]
                .iter_mut()
                .zip([processes::role(cluster, process), &faults])
            {
                if bar.text == text {
                    continue;
                }
                if !bar.text.is_empty() && bar.from < now {
                    self.bars.push(Bar {
                        to: now,
                        ..bar.clone()
                    });
                }
                bar.from = now;
                text.clone_into(&mut bar.text);
            }
        }
    }

    fn add_operation(&mut self, cluster: &Cluster, operation: &Operation) {
        let now = elapsed(cluster, cluster.now());
        let mut bar = Bar::new(
            BarKind::Operation,
            String::new(),
            now,
            operation.to_string(),
        );
        if operation.action.takes(Parameter::For) {
            let end = now.saturating_add(operation.duration());
            bar.to = cluster
                .scenario()
                .heal
                .map_or(end, |heal| end.min(heal))
                .floor_micros();
        }
        self.bars.push(bar);
    }

    /// An accepted lease lasts until its expiration, also if the store has replaced it earlier.
    fn end_lease(&mut self, now: Duration) {
        if let Some((_, mut bar)) = self.lease.take() {
            if bar.kind == BarKind::Offer {
                bar.to = now;
            }
            self.bars.push(bar);
        }
    }

    fn add_guard(&mut self, cluster: &Cluster, node: usize, guard: Guard) -> &mut GuardBar {
        let now = elapsed(cluster, cluster.now());
        let has_ended = |known: &GuardBar| {
            known.last.token != guard.token
                || (known.last.expiration != guard.expiration && known.bar.to < now)
        };
        if self.guards.get(&node).is_some_and(has_ended)
            && let Some(known) = self.guards.remove(&node)
        {
            self.bars.push(known.bar);
        }
        let known = self.guards.entry(node).or_insert_with(|| GuardBar {
            last: guard,
            kept_until: Duration::ZERO,
            bar: Bar::new(
                BarKind::Guard,
                cluster.name_of(Process::Node(node)),
                now,
                format!("token {}", format_time(guard.token)),
            ),
        });
        known.last = guard;
        known.bar.to = known.bar.to.max(elapsed(cluster, guard.deadline)).max(now);
        known
    }

    /// Records the guards of requests that end at their deadline, or at `end` if that is earlier.
    fn keep_guards(
        &mut self,
        cluster: &Cluster,
        node: usize,
        guards: &[(GroupId, Guard)],
        end: Option<ClusterTime>,
    ) {
        if let Some((_, guard)) = guards.iter().find(|(group, _)| Some(*group) == self.group) {
            let until = elapsed(
                cluster,
                end.map_or(guard.deadline, |end| end.min(guard.deadline)),
            );
            let known = self.add_guard(cluster, node, *guard);
            known.kept_until = known.kept_until.max(until);
        }
    }
}

impl Observer for ChartRecorder<'_> {
    fn before_event(&mut self, cluster: &Cluster, event: &Event) {
        self.is_sample = matches!(event, Event::SafeTime);
        self.may_lanes_change |= matches!(
            event,
            Event::SafeTime | Event::FaultExpired | Event::StoreUp | Event::NodeLeaves { .. }
        );
        if cluster.unserved_count() > 0 || matches!(event, Event::Operation(_)) {
            self.quiet_since = cluster.now();
        }
        self.quiet_for.set(cluster.now() - self.quiet_since);
        self.transcript.before_event(cluster, event);
    }

    fn on_request(&mut self, cluster: &Cluster, store: &dyn Metastorage, call: &StoreCall) {
        if let StoreRequest::Write(write) = &call.request {
            self.writer_ahead = write
                .time
                .time()
                .signed_duration_since(call.sent_at.floor_millis());
        }
        self.transcript.on_request(cluster, store, call);
    }

    fn on_reply(&mut self, cluster: &Cluster, store: &dyn Metastorage, reply: &StoreReply) {
        self.transcript.on_reply(cluster, store, reply);
    }

    fn on_decode_error(&mut self, cluster: &Cluster, reason: &RecordError) {
        self.transcript.on_decode_error(cluster, reason);
    }

    fn on_writes_lost(&mut self, cluster: &Cluster, _store: &dyn Metastorage) {
        self.bars.push(Bar::new(
            BarKind::Fault,
            cluster.name_of(Process::Store),
            elapsed(cluster, cluster.now()),
            "loses writes".to_owned(),
        ));
    }

    fn on_stored(&mut self, cluster: &Cluster, update: &LeaseUpdate) {
        let now = elapsed(cluster, cluster.now());
        let Some(row) = self.group.and_then(|group| update.batch.get(group)) else {
            return self.end_lease(now);
        };
        let lease = update.batch.lease(row);
        let kind = if lease.accepted {
            BarKind::Lease
        } else {
            BarKind::Offer
        };
        if self
            .lease
            .as_ref()
            .is_some_and(|(start, bar)| *start != lease.start || bar.kind != kind)
        {
            self.end_lease(now);
        }
        let (_, bar) = self.lease.get_or_insert_with(|| {
            (
                lease.start,
                Bar::new(kind, lease.holder_name.to_string(), now, String::new()),
            )
        });
        let state = match (lease.accepted, lease.prolongable) {
            (false, _) => "offered",
            (true, true) => "accepted",
            (true, false) => "accepted, later denied",
        };
        bar.text = format!("{state}, token {}", format_time(lease.start));
        let expiration = lease.expiration.time() + -self.writer_ahead;
        bar.to = bar.to.max(elapsed(cluster, expiration));
    }

    fn on_cluster_event(&mut self, cluster: &Cluster, event: &ClusterEvent) {
        self.transcript.on_cluster_event(cluster, event);
        self.may_lanes_change |= !matches!(event, ClusterEvent::LeasesApplied(..));
        let now = elapsed(cluster, cluster.now());
        match event {
            ClusterEvent::OperationExecuted(operation)
                if operation.action != Action::TimedRequests =>
            {
                self.add_operation(cluster, operation);
            }
            ClusterEvent::Healed => {
                let text = if cluster.scenario().crash_at_heal {
                    "all faults end, and a node and a driver may crash for good"
                } else {
                    "all faults end"
                };
                self.bars.push(Bar::new(
                    BarKind::Operation,
                    String::new(),
                    now,
                    text.to_owned(),
                ));
            }
            ClusterEvent::ServingStarted(starts) => self.just_ended.extend(
                starts
                    .iter()
                    .map(|start| GroupOutage::ended_by(start, cluster.now())),
            ),
            ClusterEvent::LongRequests(node, guards, end) => {
                self.keep_guards(cluster, *node, guards, Some(*end));
            }
            ClusterEvent::TimedRequests(node, guards) => {
                self.keep_guards(cluster, *node, guards, None);
            }
            // As for the checker, a guard ends with its node, and with a Done unless a request
            // keeps it.
            ClusterEvent::NodeDown(name) => {
                if let Some(known) = cluster
                    .node(name)
                    .and_then(|node| self.guards.get_mut(&node.index))
                {
                    known.bar.to = known.bar.to.min(now);
                }
            }
            ClusterEvent::Done(node, _, until) => {
                if let Some(known) = self
                    .guards
                    .get_mut(node)
                    .filter(|known| known.last.expiration <= *until)
                {
                    known.bar.to = known.bar.to.min(now.max(known.kept_until));
                }
            }
            _ => {}
        }
    }

    fn send_requests(&mut self, cluster: &mut Cluster) {
        self.transcript.send_requests(cluster);
        let Some(group) = self.group else { return };
        for node in 0..cluster.nodes().len() {
            if let Some(guard) = cluster.request(node, group) {
                self.add_guard(cluster, node, guard);
            }
        }
    }
}

impl CheckObserver for ChartRecorder<'_> {
    fn observer(&mut self) -> &mut dyn Observer {
        self
    }

    fn after_checks(&mut self, cluster: &Cluster, checker: &Checker) {
        // The end of a pause is no event of its own.
        let paused = processes::count_paused(cluster);
        if std::mem::take(&mut self.may_lanes_change) || paused != self.paused {
            self.paused = paused;
            self.update_lanes(cluster);
        }
        if !std::mem::take(&mut self.is_sample)
            && self.just_ended.is_empty()
            && checker.violation().is_none()
        {
            return;
        }
        for outage in self.just_ended.drain(..) {
            add_outage(&mut self.ended, cluster, checker, outage, self.group);
        }
        self.lasting.clear();
        for outage in GroupOutage::lasting(cluster) {
            add_outage(&mut self.lasting, cluster, checker, outage, self.group);
        }
        let is_complete = |ended: &mut OutageBar| {
            self.lasting
                .iter()
                .all(|lasting| lasting.bar.from.abs_diff(ended.bar.from) > SAME_OUTAGE)
        };
        for outage in self.ended.extract_if(.., is_complete) {
            self.bars.push(outage.into_bar());
        }
    }
}

impl OutageBar {
    fn into_bar(mut self) -> Bar {
        if self.bar.kind == BarKind::Outage {
            self.bar.text = format!(
                "{} {}",
                counted(self.partitions, "partition"),
                self.bar.text
            );
        }
        self.bar
    }
}

/// Adds an outage that has lasted until now. A shared bar has the budget of the partition that has
/// waited longest.
fn add_outage(
    bars: &mut Vec<OutageBar>,
    cluster: &Cluster,
    checker: &Checker,
    outage: GroupOutage,
    chart_group: Option<GroupId>,
) {
    let from = elapsed(cluster, outage.since);
    let to = elapsed(cluster, cluster.now());
    let reason = match outage.last_server {
        None => "waiting for a first lease",
        Some(server) if server.is_planned => "moving as planned",
        Some(_) => "interrupted",
    };
    let budget = || match checker.budget(cluster, outage) {
        OutageBudget::Unexplained => Some(from),
        OutageBudget::Until(deadline) => Some(elapsed(cluster, deadline)),
        OutageBudget::Suspended => None,
    };
    let new = |kind| OutageBar {
        partitions: 1,
        bar: Bar {
            to,
            budget: budget(),
            ..Bar::new(kind, String::new(), from, reason.to_owned())
        },
    };
    let is_same = |known: &&mut OutageBar| {
        known.bar.kind == BarKind::Outage
            && known.bar.from.abs_diff(from) <= SAME_OUTAGE
            && known.bar.text == reason
    };
    match bars.iter_mut().find(is_same) {
        Some(known) => {
            known.partitions += 1;
            known.bar.from = known.bar.from.min(from);
            if known.bar.to < to {
                known.bar.to = to;
                known.bar.budget = budget();
            }
        }
        None => bars.push(new(BarKind::Outage)),
    }
    if chart_group == Some(outage.group) {
        bars.push(new(BarKind::GroupOutage));
    }
}

fn elapsed(cluster: &Cluster, time: ClusterTime) -> Duration {
    time - cluster.started_at()
}
