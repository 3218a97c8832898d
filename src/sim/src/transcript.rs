//! Prints the events of a simulation for a person to read, one line each. A [`Transcript`] is how
//! you follow a lease through its grant, offer, renewals and end when you investigate a seed.
//! `leasehold check` prints it, and also puts it into its HTML page.
//!
//! Each event is first turned into an `Entry`, which has the text and says which process and which
//! partitions the event concerns. The [`Filter`] then decides whether the entry is printed. The
//! checker also uses the functions at the end of this file to format times and ids in its messages.

use std::time::Duration;

use leasehold_driver::clock::ClockState;
use leasehold_driver::messages::{DriverEvent, Input};
use leasehold_driver::store_call::StoreCall;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, NodeId};
use leasehold_format::model::lease::{GrantDecision, LeaseGrantedResponse};
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_format::model::tracker::{TrackerEvent, tracker_events};
use leasehold_metadata::catalog::command::RecordChange;
use leasehold_metadata::records::RecordError;
use leasehold_metadata::records::request::{
    BatchWrite, RecordKind, RecordSwap, StoreReply, StoreRequest,
};
use leasehold_metastorage::store::Metastorage;
use leasehold_node::replica;
use leasehold_scenario::{Process, ProcessSelector};

use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, Event};
use crate::cluster::serving::Guard;
use crate::guard_watch::GuardWatch;
use crate::observer::Observer;
use crate::simulation::START_TIME;

/// Selects the events that a transcript prints. Events that concern the whole cluster, such as an
/// injected fault, are printed even if `group` or `target` is set.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Filter {
    /// Prints only the events that concern this partition. The transcript then also shows the
    /// guards that nodes give for it.
    pub group: Option<GroupId>,
    /// Prints only the events of these processes. `None` selects all processes.
    pub target: Option<ProcessSelector>,
    /// Skips the events before this simulated time, which is counted from the start of the run.
    pub from: Duration,
    /// Skips the events from this simulated time on, which is counted from the start of the run.
    pub until: Option<Duration>,
    /// Whether to include routine events, such as ticks and heartbeats.
    pub include_routine: bool,
}

/// An observer that prints a line with the time, the process and a description for each event that
/// its [`Filter`] selects.
pub struct Transcript<'a> {
    filter: Filter,
    write_line: &'a mut dyn FnMut(&str),
    guards: GuardWatch,
}

impl<'a> Transcript<'a> {
    /// Creates a transcript that passes each line, without a line break, to `write_line`.
    pub fn new(filter: Filter, write_line: &'a mut dyn FnMut(&str)) -> Self {
        Self {
            filter,
            write_line,
            guards: GuardWatch::default(),
        }
    }

    /// Prints an entry with the simulator's current time, if the filter selects it.
    fn write(&mut self, cluster: &Cluster, entry: &Entry) {
        let filter = &self.filter;
        let elapsed = cluster.now() - cluster.started_at();
        if elapsed < filter.from
            || filter.until.is_some_and(|until| elapsed >= until)
            || (entry.is_routine && !filter.include_routine)
            || !filter.group.is_none_or(|group| entry.concerns(group))
            || !filter.target.is_none_or(|target| entry.is_at(target))
        {
            return;
        }
        let seconds = elapsed.as_secs();
        let micros = elapsed.subsec_micros();
        let process = entry.process.map(|process| cluster.name_of(process));
        let process = process.as_deref().unwrap_or("cluster");
        let text = &entry.text;
        (self.write_line)(&format!("{seconds:>6}.{micros:06} s  {process:<8}  {text}"));
    }
}

impl Observer for Transcript<'_> {
    fn before_event(&mut self, cluster: &Cluster, event: &Event) {
        if let Some(entry) = event_entry(cluster, event) {
            self.write(cluster, &entry);
        }
    }

    fn on_request(&mut self, cluster: &Cluster, _store: &dyn Metastorage, call: &StoreCall) {
        self.write(cluster, &request_entry(call));
    }

    fn on_reply(&mut self, cluster: &Cluster, _store: &dyn Metastorage, reply: &StoreReply) {
        let text = format!("reply: {}", describe_reply(reply));
        let entry = match reply {
            StoreReply::Committed(_)
            | StoreReply::Read(_)
            | StoreReply::Record(_)
            | StoreReply::Outages(None)
            | StoreReply::Expired(_) => Entry::routine(Process::Store, text),
            _ => Entry::at(Process::Store, text),
        };
        self.write(cluster, &entry);
    }

    fn send_requests(&mut self, cluster: &mut Cluster) {
        let Some(group) = self.filter.group else {
            return;
        };
        for (node, guard) in self.guards.changes(cluster, group) {
            let text = describe_guard(guard);
            self.write(cluster, &Entry::at(Process::Node(node), text));
        }
    }

    fn on_decode_error(&mut self, cluster: &Cluster, reason: &RecordError) {
        let text = format!("watch event not readable ({reason}): stored leases read again");
        self.write(cluster, &Entry::at(Process::Store, text));
    }

    fn on_cluster_event(&mut self, cluster: &Cluster, event: &ClusterEvent) {
        if let Some(entry) = cluster_event_entry(cluster, event) {
            self.write(cluster, &entry);
        }
        if let ClusterEvent::LeasesApplied(index, _, update, changes) = event {
            for event in tracker_events(update.revision, changes) {
                self.write(cluster, &tracker_entry(*index, &event));
            }
        }
    }
}

/// The text of one line of the transcript, with all that the filter needs to decide whether to
/// print it.
struct Entry {
    /// The process at which the event happens, or `None` for an event of the whole cluster.
    process: Option<Process>,
    /// The partitions that the event concerns. `None` means all of them, and an empty list means
    /// none.
    groups: Option<Vec<GroupId>>,
    is_routine: bool,
    text: String,
}

impl Entry {
    /// Creates an entry that belongs to no single process, and concerns all partitions.
    fn cluster(text: impl Into<String>) -> Self {
        Self {
            process: None,
            groups: None,
            is_routine: false,
            text: text.into(),
        }
    }

    /// Creates an entry for an event at one process. It concerns all partitions, unless
    /// [`with_groups`](Self::with_groups) narrows it.
    fn at(process: Process, text: impl Into<String>) -> Self {
        Self {
            process: Some(process),
            ..Self::cluster(text)
        }
    }

    /// Creates an entry for a frequent event, such as a tick, which is only printed if
    /// [`Filter::include_routine`] is set. The entry concerns no partition, so a filter for a
    /// partition always hides it.
    fn routine(process: Process, text: impl Into<String>) -> Self {
        Self {
            is_routine: true,
            ..Self::at(process, text).with_groups(&[])
        }
    }

    fn with_groups(mut self, groups: &[GroupId]) -> Self {
        self.groups = Some(groups.to_vec());
        self
    }

    fn concerns(&self, group: GroupId) -> bool {
        let groups = self.groups.as_ref();
        groups.is_none_or(|groups| groups.contains(&group))
    }

    fn is_at(&self, target: ProcessSelector) -> bool {
        match self.process {
            Some(process) => target.covers(process),
            None => self.groups.is_none(),
        }
    }
}

/// Describes an event from the cluster's queue, just before it is handled. Returns `None` for
/// events that are not printed. For most of these, the transcript shows the effect instead, such as
/// "node1 stopped".
fn event_entry(cluster: &Cluster, event: &Event) -> Option<Entry> {
    Some(match event {
        Event::Driver { index, input, .. } => driver_input_entry(cluster, *index, input),
        Event::NextSlice { index, .. } => {
            Entry::routine(Process::Driver(*index), "next slice of replicas")
        }
        Event::Tick { index, .. } => Entry::routine(Process::Driver(*index), "tick"),
        Event::SafeTime => Entry::routine(Process::Store, "safe time sent to watchers"),
        Event::Synced { revision, .. } => {
            Entry::routine(Process::Store, format!("revision {revision} synced"))
        }
        Event::WatchSent { event, .. } => {
            let text = format!("revision {} sent to watchers", event.revision);
            match &event.update {
                Some(_) => Entry::at(Process::Store, text),
                None => Entry::routine(Process::Store, text),
            }
        }
        Event::StoreUp => Entry::at(Process::Store, "started"),
        Event::Node { index, inputs, .. } => node_inputs_entry(*index, inputs)?,
        Event::RequestsEnd { index, groups, .. } => Entry::at(
            Process::Node(*index),
            format!("{} long requests ended", groups.len()),
        )
        .with_groups(groups),
        Event::NodeLeaves { index, .. } if cluster.healed_at().is_none() => {
            Entry::at(Process::Node(*index), "announced its stop")
        }
        Event::Watch {
            index,
            batch: update,
            ..
        } => {
            let text = format!(
                "received revision {}: {} leases, {} changed{}",
                update.revision,
                update.batch.len(),
                update.changes.len(),
                describe_common_expiration(&update.batch)
            );
            Entry::at(Process::Node(*index), text)
        }
        Event::Progress { index, time, .. } => {
            let text = format!("received safe time {}", format_time(*time));
            Entry::routine(Process::Node(*index), text)
        }
        Event::Joined { index, id } => {
            let node = cluster.name_of(Process::Node(*index));
            Entry::cluster(format!(
                "{node} joined the topology with id {}",
                short_id(*id)
            ))
        }
        // Print nothing if the id that leaves is already missing from the topology, for example
        // because the node has restarted and joined with a new id.
        Event::Left { id, .. } if !cluster.topology().is_alive(*id) => return None,
        Event::Left { index, .. } => Entry::cluster(format!(
            "{} left the topology",
            cluster.name_of(Process::Node(*index))
        )),
        Event::Command { index, command, .. } => {
            Entry::at(Process::Driver(*index), format!("command: {command}"))
        }
        Event::Upgraded {
            process,
            exchange_version,
        } => Entry::at(
            *process,
            format!("stopped for an upgrade to exchange version {exchange_version}"),
        ),
        // The cluster skips operations that are due after `heal`, so don't print them.
        Event::Operation(_) if cluster.healed_at().is_some() => return None,
        Event::Operation(index) => {
            let operation = cluster.scenario().operations.get(*index)?;
            let kind = if operation.action.is_fault() {
                "fault"
            } else {
                "operator"
            };
            Entry::cluster(format!("{kind}: {operation}"))
        }
        Event::Connection(_)
        | Event::ClientRequests
        | Event::NodeReports
        | Event::Request(_)
        | Event::Replied { .. }
        | Event::NodeUp(_)
        | Event::NodeDown(_)
        | Event::NodeLeaves { .. }
        | Event::MemberChanged(_)
        | Event::DriverUp(_)
        | Event::Resumed(_)
        | Event::FaultExpired
        | Event::Heal => return None,
    })
}

fn driver_input_entry(cluster: &Cluster, index: usize, input: &Input) -> Entry {
    let driver = Process::Driver(index);
    match input {
        Input::Start => Entry::at(driver, "started"),
        Input::Tick => Entry::routine(driver, "tick"),
        Input::Topology(topology) => {
            let names: Vec<String> = topology.nodes().map(|node| node.name.to_string()).collect();
            Entry::at(driver, format!("received topology: {}", names.join(", ")))
        }
        Input::Assignments(changes) => {
            let groups: Vec<GroupId> = changes.iter().map(|(group, _)| *group).collect();
            let text = format!("received {} changed assignments", changes.len());
            Entry::at(driver, text).with_groups(&groups)
        }
        Input::Reply(_, reply, _) => {
            let text = format!("received reply: {}", describe_reply(reply));
            match reply {
                StoreReply::Unknown(_)
                | StoreReply::Committed(_)
                | StoreReply::Record(_)
                | StoreReply::Outages(None)
                | StoreReply::Expired(_) => Entry::routine(driver, text),
                _ => Entry::at(driver, text),
            }
        }
        Input::ServiceDown(..) => Entry::at(driver, "received the health of a service"),
        Input::ClockJumped(_) => Entry::at(driver, "noticed a jump of its wall clock"),
        Input::KeysDeleted => Entry::at(driver, "received the deletion of keys"),
        Input::Observed { epoch, .. } => match epoch {
            Some(epoch) if *epoch > 0 => Entry::at(driver, format!("received new epoch {epoch}")),
            _ => Entry::routine(driver, "received a heartbeat"),
        },
        Input::Answers(answers) => {
            let groups: Vec<_> = answers.iter().map(|answer| answer.group).collect();
            let text = answers.first().map_or(String::new(), |first| {
                let node = describe_node(cluster, first.node);
                let more = and_more(answers.len());
                format!(
                    "received answer from {node}: {}{more}",
                    describe_answer(first)
                )
            });
            Entry::at(driver, text).with_groups(&groups)
        }
        Input::Ready(ready) => {
            let groups: Vec<_> = ready.leases.iter().map(|lease| lease.group).collect();
            let node = describe_node(cluster, ready.node);
            let text = format!("received Ready from {node} for {} leases", groups.len());
            Entry::at(driver, text).with_groups(&groups)
        }
        Input::Draining(nodes) => {
            let names: Vec<_> = nodes.iter().map(|name| &**name).collect();
            Entry::at(
                driver,
                format!("received draining nodes: [{}]", names.join(", ")),
            )
        }
        Input::StopProlongation(stop) => {
            let text = format!(
                "received request from {}: do not renew the lease of {}",
                describe_node(cluster, stop.holder),
                stop.group
            );
            Entry::at(driver, text).with_groups(&[stop.group])
        }
        Input::Load(report) => {
            let text = format!("received load report from {}", report.node.name);
            Entry::routine(driver, text)
        }
        Input::NodeReport(report) => {
            let node = describe_node(cluster, report.node);
            Entry::routine(driver, format!("received report from {node}"))
        }
        Input::SetStorageFormat(_) => Entry::at(driver, "received a new storage format"),
    }
}

/// When only the first of `count` messages is described, returns the suffix that mentions the
/// others, such as "; and 2 more".
fn and_more(count: usize) -> String {
    match count {
        0 | 1 => String::new(),
        _ => format!("; and {} more", count - 1),
    }
}

/// Describes the inputs that a node gets at once. The line spells out the first input and only
/// counts the others. Returns `None` if there are no inputs.
fn node_inputs_entry(index: usize, inputs: &[replica::Input]) -> Option<Entry> {
    let groups: Vec<_> = inputs.iter().flat_map(replica::Input::groups).collect();
    let text = match inputs.first()? {
        replica::Input::Offered { offer, leader } => {
            let lease = lease_name(offer.group, offer.start);
            let leader = leader.as_deref().unwrap_or("unknown");
            let forced = if offer.force { ", forced" } else { "" };
            format!("received offer: {lease}, replica leader {leader}{forced}")
        }
        replica::Input::CaughtUp(group, start) => {
            format!("ready to answer offer: {}", lease_name(*group, *start))
        }
        replica::Input::Prepare(_) => format!("received Prepare for {} leases", groups.len()),
        replica::Input::Prepared(_) => format!("caught up with {} partitions", groups.len()),
        replica::Input::Resign(group, _) => {
            format!("received request: give up the lease of {group}")
        }
    };
    Some(Entry::at(Process::Node(index), text + &and_more(inputs.len())).with_groups(&groups))
}

/// Describes a driver's request at the moment at which the store executes it.
fn request_entry(call: &StoreCall) -> Entry {
    let text = match &call.request {
        StoreRequest::Read => "read the leases".to_owned(),
        StoreRequest::TakeEpoch { expected_epoch, .. } => {
            format!("new epoch after epoch {expected_epoch}")
        }
        StoreRequest::Heartbeat { .. } => "heartbeat".to_owned(),
        StoreRequest::ReadRecord => "read the cluster record".to_owned(),
        StoreRequest::SwapRecord(RecordSwap { new, .. }) => format!(
            "store version {} of the cluster record",
            new.record().version().number
        ),
        StoreRequest::Probe => "probe".to_owned(),
        StoreRequest::Write(write) => describe_write(write),
        StoreRequest::DeleteRemains(_) => "delete the remains of the leases".to_owned(),
        StoreRequest::WriteOutages { write, .. } => {
            let numbers: Vec<_> = write
                .records
                .iter()
                .map(|record| record.outage.number.to_string())
                .collect();
            format!("store outage {}", numbers.join(", "))
        }
        StoreRequest::CheckOutages(_) => "check the outage log".to_owned(),
        StoreRequest::PruneOutages(_) => "delete old outages".to_owned(),
        StoreRequest::Compact(revision) => format!("compact history up to revision {revision}"),
        StoreRequest::FindExpired(_) => "find expired history".to_owned(),
        StoreRequest::MergeSizes { .. } => "merge old size records".to_owned(),
    };
    let text = format!("request from {}: {text}", Process::Driver(call.driver));
    match call.request {
        StoreRequest::Heartbeat { .. }
        | StoreRequest::Probe
        | StoreRequest::ReadRecord
        | StoreRequest::WriteOutages { .. }
        | StoreRequest::CheckOutages(_)
        | StoreRequest::FindExpired(_)
        | StoreRequest::MergeSizes { .. } => Entry::routine(Process::Store, text),
        _ => Entry::at(Process::Store, text),
    }
}

fn describe_write(write: &BatchWrite) -> String {
    let kind = match write.record_kind {
        RecordKind::Full => "batch",
        RecordKind::Snapshot => "snapshot",
        RecordKind::Delta => "delta",
    };
    format!(
        "write {kind} after snapshot {} with {} deltas ({}): {} leases, {} edited{}",
        write.delta_log.snapshot_revision(),
        write.delta_log.delta_index(),
        write.cause,
        write.batch.len(),
        write.changed.len(),
        describe_common_expiration(&write.batch)
    )
}

fn describe_common_expiration(batch: &LeaseBatch) -> String {
    match batch.common_expiration() {
        HybridTimestamp::MIN => String::new(),
        common => format!(", common expiration {}", format_time(common)),
    }
}

fn describe_reply(reply: &StoreReply) -> String {
    match reply {
        StoreReply::Committed(revision) => format!("committed at revision {revision}"),
        StoreReply::Written { revision, .. } => format!("batch stored at revision {revision}"),
        StoreReply::Conflict(stored) if stored.revision == 0 => "conflict".to_owned(),
        StoreReply::Conflict(stored) => format!("conflict with revision {}", stored.revision),
        StoreReply::Read(stored) if stored.revision == 0 => "no leases stored".to_owned(),
        StoreReply::Read(stored) => format!("leases of revision {}", stored.revision),
        StoreReply::Unknown(reason) => format!("outcome unknown: {reason}"),
        StoreReply::Unavailable(reason) => format!("not executed: {reason}"),
        StoreReply::Unreadable(reason) => format!("stored leases not readable: {reason}"),
        StoreReply::Record(_) => "the stored cluster record".to_owned(),
        StoreReply::Outages(None) => "the outage log is as expected".to_owned(),
        StoreReply::Outages(Some(_)) => "the outage log has another version".to_owned(),
        StoreReply::Expired(None) => "no history has expired".to_owned(),
        StoreReply::Expired(Some(revision)) => {
            format!("history up to revision {revision} has expired")
        }
        StoreReply::Unencodable(reason) => format!("batch not stored: {reason}"),
    }
}

fn lease_name(group: GroupId, start: HybridTimestamp) -> String {
    format!("lease of {group} from {}", format_time(start))
}

fn describe_answer(answer: &LeaseGrantedResponse) -> String {
    let lease = lease_name(answer.group, answer.start);
    match &answer.decision {
        GrantDecision::Accepted => format!("{lease} accepted"),
        GrantDecision::Redirect(leader) => format!("{lease} declined, replica leader {leader}"),
    }
}

fn tracker_entry(index: usize, event: &TrackerEvent) -> Entry {
    let kind = match event {
        TrackerEvent::Expired { .. } => "EXPIRED",
        TrackerEvent::Elected { .. } => "ELECTED",
    };
    let lease = event.lease();
    let name = lease_name(lease.group, lease.start);
    let text = format!("{kind} {name}, holder {}", lease.holder_name);
    Entry::at(Process::Node(index), text).with_groups(&[lease.group])
}

/// Describes something that the cluster has reported to its observers. Returns `None` if the event
/// gets no line, mostly because another line already says the same.
fn cluster_event_entry(cluster: &Cluster, event: &ClusterEvent) -> Option<Entry> {
    Some(match event {
        ClusterEvent::Driver(index, event) => {
            Entry::at(Process::Driver(*index), describe_driver_event(event)?)
        }
        ClusterEvent::NodeUp(node) => Entry::cluster(format!(
            "{} started with id {}",
            node.name,
            short_id(node.id)
        )),
        ClusterEvent::NodeDown(name) => Entry::cluster(format!("{name} stopped")),
        ClusterEvent::DriverUp(index) => {
            Entry::cluster(format!("{} started", Process::Driver(*index)))
        }
        ClusterEvent::DriverDown(index) => {
            Entry::cluster(format!("{} stopped", Process::Driver(*index)))
        }
        ClusterEvent::Healed => Entry::cluster("all faults ended"),
        ClusterEvent::Disconnected(node, reason) => {
            Entry::cluster(format!("connection of {node} closed: {reason}"))
        }
        ClusterEvent::WatchResynced(process) => {
            let text = "history compacted, watch can't resume: stored leases read again";
            Entry::at(*process, text)
        }
        ClusterEvent::MessageLost(from, to) => {
            Entry::routine(*from, format!("message to {} lost", cluster.name_of(*to)))
        }
        ClusterEvent::OfferAnswered(index, answer) => {
            let text = format!("answer: {}", describe_answer(answer));
            Entry::at(Process::Node(*index), text).with_groups(&[answer.group])
        }
        ClusterEvent::ServingStarted(starts) => {
            let interrupted = starts.iter().filter(|start| start.was_served);
            let longest = interrupted.clone().map(|start| start.unserved_for).max()?;
            let groups: Vec<_> = interrupted.map(|start| start.group).collect();
            let text = match groups.as_slice() {
                [group] => format!("{group} is served again"),
                groups => format!("{} partitions are served again", groups.len()),
            };
            let seconds = longest.as_secs_f64();
            Entry::cluster(format!("{text}, after {seconds:.3} s")).with_groups(&groups)
        }
        ClusterEvent::TablesCreated(groups) => {
            Entry::cluster(format!("{groups} partitions created"))
        }
        ClusterEvent::TablesDropped(groups) => {
            Entry::cluster(format!("{groups} partitions dropped"))
        }
        ClusterEvent::Done(index, _, until) => {
            let text = format!(
                "done with the leases that expire until {}",
                format_time(*until)
            );
            Entry::at(Process::Node(*index), text)
        }
        ClusterEvent::MemberState(name, state) => {
            Entry::cluster(format!("{name} is {} now", state.name()))
        }
        ClusterEvent::ReplicasMoved => Entry::cluster("replicas move".to_owned()),
        ClusterEvent::SettingsChanged(values) => {
            Entry::cluster(RecordChange::Configure(values.clone()).to_string())
        }
        ClusterEvent::OperationRefused(reason) => Entry::cluster(format!("refused: {reason}")),
        ClusterEvent::Topology(index, topology)
            if !cluster.scenario().rules().nodes_watch_store =>
        {
            let names: Vec<_> = topology.nodes().map(|node| node.name).collect();
            Entry::at(
                Process::Driver(*index),
                format!("nodes that are up: [{}]", names.join(", ")),
            )
        }
        ClusterEvent::DriverClock(index, ClockState::Wrong(ahead)) => Entry::at(
            Process::Driver(*index),
            format!("its clock is off by {} ms", ahead.millis()),
        ),
        ClusterEvent::DriverClock(index, _) => {
            Entry::at(Process::Driver(*index), "its clock is right again")
        }
        ClusterEvent::DriverClockMoved(index, added) => Entry::at(
            Process::Driver(*index),
            format!("adds {} ms to its machine's clock", added.millis()),
        ),
        ClusterEvent::LeasesApplied(index, _, update, _)
            if cluster.nodes().get(*index)?.uses_push =>
        {
            Entry::routine(
                Process::Node(*index),
                format!("received revision {} from a driver", update.revision),
            )
        }
        ClusterEvent::OfferReceived(index, offer) => {
            let text = format!("received offer: {}", lease_name(offer.group, offer.start));
            Entry::at(Process::Node(*index), text).with_groups(&[offer.group])
        }
        ClusterEvent::Answered(..)
        | ClusterEvent::StrayDriverFollowed(_)
        | ClusterEvent::Ready(_)
        | ClusterEvent::StopRequested(_)
        | ClusterEvent::LongRequests(..)
        | ClusterEvent::TimedRequests(..)
        | ClusterEvent::NewGeneration
        | ClusterEvent::OperationExecuted(_)
        | ClusterEvent::Outage(_)
        | ClusterEvent::Topology(..)
        | ClusterEvent::TermChanged(_)
        | ClusterEvent::LeasesApplied(..) => return None,
    })
}

fn describe_driver_event(event: &DriverEvent) -> Option<String> {
    Some(match event {
        DriverEvent::Active { epoch } => format!("became active in epoch {epoch}"),
        DriverEvent::SteppedDown => "became standby".to_owned(),
        DriverEvent::WriteConflict => "write conflict: another batch was stored first".to_owned(),
        DriverEvent::WriteUnknown(reason) => format!("outcome of the write unknown: {reason}"),
        DriverEvent::WriteFailed(reason) | DriverEvent::BatchTooLarge(reason) => {
            format!("write failed: {reason}")
        }
        DriverEvent::WrongClock { node, ahead } => {
            let direction = if ahead.is_positive() { "fast" } else { "slow" };
            let difference = ahead.unsigned_abs().millis();
            format!("no new leases for {node}: its clock is {difference} ms {direction}")
        }
        DriverEvent::ClockCorrected(node) => {
            format!("{node} can get new leases again: its clock is correct")
        }
        DriverEvent::Stalled(node) => {
            format!("{node} is stalled: it gets no renewals, or sends no reports")
        }
        DriverEvent::Resumed(node) => format!("{node} is no longer stalled"),
        DriverEvent::CommandsLost => "finds that other commands have replaced lost ones".to_owned(),
        DriverEvent::UnknownVersionReplaced(_) => {
            "warns that its repair may undo commands".to_owned()
        }
        DriverEvent::RecordRestored => "has stored the lost cluster record again".to_owned(),
        DriverEvent::StateLost(evidence) => format!("the store has lost writes: {evidence}"),
        DriverEvent::UnstoredLeases(report) => report.clone(),
        DriverEvent::WaitingForLostLeases(wait) => wait.to_string(),
        DriverEvent::LatencyNearTakeover { latency, .. } => {
            format!(
                "a store call took {} ms, which is near the takeover time",
                latency.millis()
            )
        }
        DriverEvent::ClockBehindLeases(lag) => format!(
            "stays a standby: its clock is {} ms behind the stored leases",
            lag.millis()
        ),
        DriverEvent::StoreSlow(true) => "the store answers too late for renewals".to_owned(),
        DriverEvent::BalancingPaused => "the store is too slow for balancing".to_owned(),
        DriverEvent::StoreSlow(false) => "the store answers in time again".to_owned(),
        DriverEvent::ReachesMoreNodes { own, active } => {
            format!("takes over: it reaches {own} nodes, the active driver {active}")
        }
        DriverEvent::Rebalancing(leases) => {
            format!("{leases} leases begin to move, for balance or a drain")
        }
        DriverEvent::Damaged(damage) => format!("damaged: {damage}"),
        DriverEvent::ServiceDown(node, true) => format!("the service of {node} is down"),
        DriverEvent::ServiceDown(node, false) => format!("the service of {node} is healthy"),
        DriverEvent::Halted(reason) => format!("halted: {reason}"),
        DriverEvent::Outage(record) if record.outage.to.is_some() => {
            format!(
                "recorded outage {}: {}",
                record.outage.number, record.outage.cause
            )
        }
        DriverEvent::BatchStored { .. } | DriverEvent::Redirected(_) | DriverEvent::Outage(_) => {
            return None;
        }
    })
}

/// Describes the guard that a node has given for a request, or its refusal if `guard` is `None`.
pub(crate) fn describe_guard(guard: Option<Guard>) -> String {
    match guard {
        Some(guard) => format!(
            "gives a guard: token {}, valid until {}",
            format_time(guard.token),
            format_clock(guard.deadline)
        ),
        None => "gives no new guards".to_owned(),
    }
}

/// Formats a hybrid timestamp as seconds since the start of the simulation, such as `31.502 s`. If
/// its logical counter is not 0, the counter follows the milliseconds, as in `31.502+1 s`.
pub(crate) fn format_time(time: HybridTimestamp) -> String {
    match time.logical() {
        0 => format_clock(time.time()),
        logical => format_clock(time.time()).replace(" s", &format!("+{logical} s")),
    }
}

/// Formats a time as seconds since the start of the simulation, rounded down to a millisecond, such
/// as `31.502 s`. [`ClusterTime::ZERO`] stands for an unset time, and is printed as `never`.
pub(crate) fn format_clock(time: ClusterTime) -> String {
    let time = time.floor_millis();
    let sign = match time {
        ClusterTime::ZERO => return "never".to_owned(),
        _ if time < START_TIME => "-",
        _ => "",
    };
    let distance = time.abs_diff(START_TIME);
    format!(
        "{sign}{}.{:03} s",
        distance.as_secs(),
        distance.subsec_millis()
    )
}

/// The first 8 hexadecimal digits of a node id. They are enough to tell a restarted node from its
/// previous process.
pub(crate) fn short_id(id: NodeId) -> String {
    format!("{:08x}", id.halves().0 >> 32)
}

/// Returns the name of the running node that has this id. If that node has stopped or restarted
/// since, returns a text with the shortened id instead.
fn describe_node(cluster: &Cluster, id: NodeId) -> String {
    match cluster.node_with_id(id) {
        Some(node) => node.name.to_string(),
        None => format!("a stopped node with id {}", short_id(id)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_relative_to_the_start() {
        let time = |physical, logical| HybridTimestamp::new(physical, logical).unwrap();
        let start = START_TIME.millis();
        assert_eq!(format_time(time(start + 31_502, 0)), "31.502 s");
        assert_eq!(format_time(time(start, 2)), "0.000+2 s");
        assert_eq!(format_time(HybridTimestamp::MIN), "never");
    }
}
