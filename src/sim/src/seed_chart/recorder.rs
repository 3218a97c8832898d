//! [`ChartRecorder`] observes a simulated run, and turns its events into the bars of a chart.
//!
//! It keeps each bar open until the role, fault, lease, guard or outage that the bar shows has
//! ended, and then hands it to [`Bars`]. Leases and guards are recorded only for the one partition
//! that the filter selects.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_driver::store_call::StoreCall;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::{ClusterTime, DurationExt, SignedDuration};
use leasehold_metadata::records::RecordError;
use leasehold_metadata::records::request::{StoreReply, StoreRequest};
use leasehold_metastorage::store::Metastorage;
use leasehold_scenario::{Action, Operation, Parameter, Process};
use leasehold_text::numbers::counted;

use crate::campaign::CheckObserver;
use crate::check::{Checker, GroupOutage, OutageBudget};
use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, Event};
use crate::cluster::serving::Guard;
use crate::observer::Observer;
use crate::seed_chart::bars::{Bar, BarKind, Bars};
use crate::seed_chart::processes;
use crate::transcript::{Filter, Transcript, format_time};

/// The outages of several partitions are drawn as one bar if they begin within this time of each
/// other, and have the same label, such as "interrupted" or "moving as planned".
const SAME_OUTAGE_WITHIN: Duration = Duration::from_millis(100);

pub(super) struct ChartRecorder<'a> {
    /// The partition that the user's filter selects. Only its leases and guards are recorded.
    /// `None` if the filter names no partition.
    group: Option<GroupId>,
    transcript: Transcript<'a>,
    /// The time since the scenario last executed an operation, or a partition was last unserved.
    /// The closure that collects the lines of `transcript` stores this value with each line. If
    /// the log gets too large, the lines with the highest values are dropped first.
    quiet_for: &'a Cell<Duration>,
    quiet_since: ClusterTime,
    bars: Bars,
    /// Two open bars for each process, in the order of [`processes::all`]: one for its present
    /// role, and one for the faults that act on it.
    lanes: Vec<[Bar; 2]>,
    /// Whether the current event may have changed the role or the faults of a process, so that
    /// `lanes` must be updated.
    lanes_may_have_changed: bool,
    /// The number of processes that were paused when `lanes` was last updated.
    paused: usize,
    /// Whether the current event is `Event::SafeTime`, the simulator's periodic housekeeping. The
    /// recorder uses that event as a timer for updating `lasting`.
    is_safe_time_event: bool,
    /// The start timestamp of the selected partition's stored lease, and the open bar for that
    /// lease.
    lease: Option<(HybridTimestamp, Bar)>,
    /// How far the clock of the driver that last wrote a batch was ahead of true time. Expirations
    /// are on that driver's clock, so this is subtracted from them before they are drawn.
    writer_ahead: SignedDuration,
    /// For each node, by its index, the open bar for the guards that it has given out for the
    /// selected partition.
    guards: BTreeMap<usize, GuardBar>,
    /// The outages of single partitions that the current event has ended. `after_checks` turns
    /// them into bars.
    just_ended: Vec<GroupOutage>,
    /// The bars of outages that have ended, but are not handed to `bars` yet. Outages that begin
    /// at about the same time share one bar, so a bar waits here until all outages that began at
    /// about its start have ended too.
    ended: Vec<OutageBar>,
    /// The bars of the outages that were still going on when the recorder last looked. It looks at
    /// each `Event::SafeTime`, when an outage ends, and at a violation.
    lasting: Vec<OutageBar>,
}

struct GuardBar {
    last: Guard,
    /// The time until which requests that have already begun keep using their guards. The bar
    /// lasts at least that long, even if the node sends its Done message for the lease earlier.
    kept_until: Duration,
    bar: Bar,
}

struct OutageBar {
    partitions: u64,
    /// The bar. So far its text is only the kind of outage, such as "interrupted". `into_bar` puts
    /// the number of partitions before it.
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
            lanes_may_have_changed: true,
            paused: 0,
            is_safe_time_event: false,
            lease: None,
            writer_ahead: SignedDuration::ZERO,
            guards: BTreeMap::new(),
            just_ended: Vec::new(),
            ended: Vec::new(),
            lasting: Vec::new(),
        }
    }

    /// Closes the bars that are still open at `end`, the end of the run. Returns the names of the
    /// processes, and all bars.
    pub(super) fn finish(mut self, end: Duration) -> (Vec<String>, Bars) {
        self.end_lease(end);
        let mut names = Vec::new();
        for [role, faults] in self.lanes {
            names.push(role.process.clone());
            for bar in [role, faults] {
                if !bar.text.is_empty() {
                    self.bars.push(Bar { to: end, ..bar });
                }
            }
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
        let text = operation.to_string();
        let mut bar = Bar::new(BarKind::Operation, String::new(), now, text);
        if operation.action.takes(Parameter::For) {
            let end = now.saturating_add(operation.duration());
            let heal = cluster.scenario().heal;
            bar.to = heal.map_or(end, |heal| end.min(heal)).floor_micros();
        }
        self.bars.push(bar);
    }

    /// Closes the bar of the selected partition's stored lease. The bar of an offer ends at `now`.
    /// The bar of an accepted lease ends at its expiration, even if the lease was replaced in the
    /// store before that.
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

    /// Records that running requests on a node keep their guards until the deadline of each guard,
    /// or until `end` if that is earlier. Only the guard of the selected partition is recorded.
    fn keep_guards(
        &mut self,
        cluster: &Cluster,
        node: usize,
        guards: &[(GroupId, Guard)],
        end: Option<ClusterTime>,
    ) {
        if let Some((_, guard)) = guards.iter().find(|(group, _)| Some(*group) == self.group) {
            let until = end.map_or(guard.deadline, |end| end.min(guard.deadline));
            let known = self.add_guard(cluster, node, *guard);
            known.kept_until = known.kept_until.max(elapsed(cluster, until));
        }
    }
}

impl Observer for ChartRecorder<'_> {
    fn before_event(&mut self, cluster: &Cluster, event: &Event) {
        self.is_safe_time_event = matches!(event, Event::SafeTime);
        self.lanes_may_have_changed |= matches!(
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
        if let Some((start, bar)) = &self.lease
            && (*start != lease.start || bar.kind != kind)
        {
            self.end_lease(now);
        }
        let (_, bar) = self.lease.get_or_insert_with(|| {
            let holder = lease.holder_name.to_string();
            (lease.start, Bar::new(kind, holder, now, String::new()))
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
        self.lanes_may_have_changed |= !matches!(event, ClusterEvent::LeasesApplied(..));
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
                let bar = Bar::new(BarKind::Operation, String::new(), now, text.to_owned());
                self.bars.push(bar);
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
            // The bar of a guard must end when the checker considers the guard ended. That is when
            // its node goes down (this arm), or when the node sends Done for the lease and no
            // running request uses the guard any more (the next arm).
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
        // No event announces that a paused process has resumed, so detect that by counting the
        // paused processes.
        let paused = processes::count_paused(cluster);
        if std::mem::take(&mut self.lanes_may_have_changed) || paused != self.paused {
            self.paused = paused;
            self.update_lanes(cluster);
        }
        if !std::mem::take(&mut self.is_safe_time_event)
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
                .all(|lasting| lasting.bar.from.abs_diff(ended.bar.from) > SAME_OUTAGE_WITHIN)
        };
        for outage in self.ended.extract_if(.., is_complete) {
            self.bars.push(outage.into_bar());
        }
    }
}

impl OutageBar {
    fn into_bar(mut self) -> Bar {
        if self.bar.kind == BarKind::Outage {
            let partitions = counted(self.partitions, "partition");
            self.bar.text = format!("{partitions} {}", self.bar.text);
        }
        self.bar
    }
}

/// Adds the outage of one partition, from its start until now, to `bars`. If a bar with about the
/// same start and the same label exists, the partition is counted in that bar. Such a shared bar
/// shows the budget of the partition whose outage ended last.
///
/// If the partition is `chart_group`, the one that the user's filter selects, it also gets a bar of
/// its own.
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
            && known.bar.from.abs_diff(from) <= SAME_OUTAGE_WITHIN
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
