//! The placement driver: a state machine that turns inputs into store requests and offers.
//!
//! The methods are in this order: ticks, batches (`renew`), replies of the store (`on_write_reply`
//! handles a **lost acknowledgement**), leadership, nodes, outages. `renewal.rs` decides about each lease.

use std::sync::Arc;

use crate::catalog::rules::Rules;
use crate::catalog::storage_policy::{Retention, RetentionConfig, StorageFormat};
use crate::codec::delta::DeltaLog;
use crate::driver::balance::{BalanceConfig, BalancePolicy, Balancer};
use crate::driver::grants::GrantWindow;
use crate::driver::handover::Handovers;
use crate::driver::health::{Renewals, clock_error_ms, has_valid_leases};
use crate::driver::leadership::{Leadership, Role};
use crate::driver::leases::LeaseTable;
use crate::driver::lost_leases::{LostLeases, Members};
use crate::driver::messages::{ClockReadings, DriverEvent, Input, Output, RequestId};
use crate::driver::negotiation::{ClusterView, Negotiation};
use crate::driver::renewal::{RenewalPlan, RenewalPlanner};
use crate::driver::requests::{PendingRequests, ResendTimer};
use crate::driver::shares::{Move, ShareBalancer, WaveInput};
use crate::driver::writer::BatchWriter;
use crate::injected_bugs::{Bug, bug_enabled};
use crate::metastorage::store::Revision;
use crate::model::batch::LeaseBatch;
use crate::model::group_map::GroupMap;
use crate::model::hlc::{HybridClock, HybridTimestamp};
use crate::model::ids::{GroupId, NodeId, NodeName};
use crate::model::lease::{
    AppliedLeases, GrantDecision, LeaseGrantedResponse, NodeReport, StopProlongation,
};
use crate::model::row::Row;
use crate::model::timings::Timings;
use crate::model::topology::{Assignment, Assignments, Topology};
use crate::outages::{DriverState, GroupState, Groups, OutageDetector, OutageRecord};
use crate::records::MAX_READ_ATTEMPTS;
use crate::records::outages::PRUNE_EVERY;
use crate::records::request::{
    BatchWrite, Cause, Epoch, RecordKind, StoreContents, StoreReply, StoreRequest,
};

/// A placement driver. Any node can run one; the store accepts writes of at most one at a time.
///
/// The owner passes each input to [`step`](Self::step) and carries out the outputs. tests/driver/harness.rs
/// shows how.
#[derive(Debug)]
pub struct PlacementDriver {
    /// Monotonic clock at the current step. The [module](crate::placement#clocks) explains it.
    now: u64,
    /// Physical clock at the current step.
    physical: u64,
    /// Outputs of the current step.
    outputs: Vec<Output>,
    timings: Timings,
    rules: Rules,
    clock: HybridClock,
    leadership: Leadership,

    /// All nodes that are up, and the drivers. `view` has only the nodes that may hold leases.
    reported_topology: Topology,
    view: ClusterView,
    leases: LeaseTable,
    negotiations: GroupMap<Negotiation>,
    grants: GrantWindow,
    lost_leases: LostLeases,
    /// Whether this driver may become active.
    may_take_over: bool,
    /// Whether no batch has been planned since the last tick. With a slow store, a write can be pending at every tick.
    are_grants_due: bool,
    /// See [`set_nonce`](Self::set_nonce).
    nonce: u16,
    /// See [`Renewals::since`].
    renewed_since: HybridTimestamp,
    /// Requests to stop prolongation, for the next batch.
    stops: GroupMap<StopProlongation>,
    /// Leaders of groups that need a new lease. They get the first offer.
    leaders: GroupMap<NodeId>,
    handovers: Handovers,
    balancer: Balancer,
    share_balancer: ShareBalancer,
    /// Number of assigned groups without a candidate at the last tick.
    without_candidate: usize,
    /// Whether each group has a replica that is up and not stalled. `None` after a change of nodes or groups.
    are_all_groups_reached: Option<bool>,
    /// `now` and `time` of the last tick since the driver took the epoch.
    last_tick: Option<(u64, HybridTimestamp)>,

    requests: PendingRequests,
    /// The last takeover request that the store refused. If it was sent several times, an earlier
    /// copy may have succeeded, and the reply to that copy may arrive later.
    refused_takeover: Option<(RequestId, HybridTimestamp)>,
    /// Number of successive replies with unreadable contents.
    read_failures: u32,
    writer: BatchWriter,
    /// Whether the store answers the active driver too late to renew leases in time.
    is_store_slow: bool,

    retention: Retention,

    outages: OutageDetector,
    /// `now` of the last tick, in any role.
    ticked_at: Option<u64>,
    /// Whether the last reply of the store was a refusal.
    is_refused: bool,
}

impl Default for PlacementDriver {
    /// A driver with default settings.
    fn default() -> Self {
        Self::new(
            Timings::default(),
            RetentionConfig::default(),
            StorageFormat::default(),
        )
    }
}

impl PlacementDriver {
    /// Creates a driver. `timings` must be valid.
    pub fn new(
        timings: Timings,
        retention_config: RetentionConfig,
        preferred_format: StorageFormat,
    ) -> Self {
        Self {
            now: 0,
            physical: 0,
            outputs: Vec::new(),
            timings,
            rules: Rules::default(),
            clock: HybridClock::new(timings.max_skew_ms),
            leadership: Leadership::default(),
            reported_topology: Topology::default(),
            view: ClusterView::default(),
            leases: LeaseTable::default(),
            negotiations: GroupMap::new(),
            grants: GrantWindow::default(),
            lost_leases: LostLeases::default(),
            may_take_over: true,
            are_grants_due: false,
            nonce: 0,
            renewed_since: HybridTimestamp::MIN,
            stops: GroupMap::new(),
            leaders: GroupMap::new(),
            handovers: Handovers::default(),
            balancer: Balancer::default(),
            share_balancer: ShareBalancer::default(),
            without_candidate: 0,
            are_all_groups_reached: None,
            last_tick: None,
            requests: PendingRequests::default(),
            refused_takeover: None,
            read_failures: 0,
            writer: BatchWriter::new(preferred_format),
            is_store_slow: false,
            retention: Retention::new(retention_config),
            outages: OutageDetector::new(timings),
            ticked_at: None,
            is_refused: false,
        }
    }

    /// Sets the assignments of all groups. Call it before [`Input::Start`].
    pub fn set_assignments(&mut self, assignments: Arc<Assignments>) {
        self.view.assignments = assignments;
    }

    /// Sets the rules of another model. Call it before [`Input::Start`].
    pub fn set_rules(&mut self, rules: Rules) {
        self.rules = rules;
        self.outages.set_rules(rules);
    }

    /// Sets the time until a silent node leaves the topology, milliseconds. The timelines of outages name it.
    pub fn set_detection(&mut self, detection_ms: u64) {
        self.outages.set_detection(detection_ms);
    }

    /// Configures balancing. Call it before [`Input::Start`].
    pub fn set_balance_config(&mut self, config: BalanceConfig) {
        self.balancer = Balancer::new(config);
    }

    /// Sets the processes of the cluster. The driver then waits for [leases that the store may have
    /// lost](crate::driver::lost_leases), and a standby that reaches more nodes replaces it.
    pub fn set_members(&mut self, members: Members) {
        self.lost_leases.members = Some(members);
    }

    /// Sets a number in which drivers differ. It is added to the logical part of the time of a takeover: otherwise two takeovers
    /// in one millisecond could be the same [`Epoch`], one before and one after a restore.
    pub fn set_nonce(&mut self, nonce: u16) {
        self.nonce = nonce;
    }

    /// Sets whether the driver may become active. An active driver stays so.
    pub fn set_may_take_over(&mut self, may_take_over: bool) {
        self.may_take_over = may_take_over;
    }

    /// While the driver is active: its term, and the stored leases with their revision and their time.
    pub fn stored_leases(&self) -> Option<(u64, Revision, HybridTimestamp, &LeaseBatch)> {
        self.leadership.active_epoch()?;
        Some((
            self.lost_leases.term,
            self.leases.revision,
            self.writer.batch_time,
            self.leases.batch(),
        ))
    }

    /// Records that a node is up which sends no [`NodeReport`].
    pub fn record_heartbeat(&mut self, node: NodeId) {
        self.view.health.record_progress(node, Some(true), self.now);
    }

    /// Records the leases of a node whose round trip is too long to know the time. Only expired ones count.
    pub(crate) fn record_leases_without_time(&mut self, node: NodeId, leases: &AppliedLeases) {
        let time = self.clock.peek(self.physical);
        if has_valid_leases(leases, time, self.renewals(), &self.timings) == Some(false) {
            self.view
                .health
                .record_progress(node, Some(false), self.now);
        }
    }

    /// The driver's role.
    pub fn role(&self) -> &Role {
        self.leadership.role()
    }

    /// Number of assigned groups without a candidate at the last tick.
    pub fn groups_without_candidate(&self) -> usize {
        self.without_candidate
    }

    /// The assignments of all groups.
    pub fn assignments(&self) -> &Assignments {
        &self.view.assignments
    }

    /// The groups whose lease a draining node keeps, because no other node can take it. Only the active driver knows them.
    pub fn kept_by(&self, node: &str) -> &[GroupId] {
        self.share_balancer.kept_by(node)
    }

    /// Time until leases move for even shares to a node that has returned, milliseconds. Only the active driver knows it.
    pub fn trusted_in_ms(&self, node: &str) -> Option<u64> {
        let is_known = self.role().is_active() && self.reported_topology.id_of(node).is_some();
        let left_ms = (self.view.health.trusted_at(node, &self.timings)).saturating_sub(self.now);
        (is_known && self.has_even_shares() && left_ms > 0).then_some(left_ms)
    }

    /// Whether a draining node certainly holds no lease. Only the active driver can know that.
    pub fn is_drained(&self, node: &NodeName) -> bool {
        let batch = self.leases.batch();
        let mut holders = batch
            .lease_counts()
            .map(|(it, _)| batch.dictionary().name(it.name));
        self.role().is_active()
            && self.view.draining.contains(node)
            && !self.writer.is_pending()
            && !self.lost_leases.is_waiting()
            && !holders.any(|holder| holder == node)
    }

    /// The negotiations about new leases.
    #[cfg(feature = "internals")]
    pub fn negotiations(&self) -> &GroupMap<Negotiation> {
        &self.negotiations
    }

    /// Handles one input and appends the outputs to `out`.
    pub fn step(&mut self, clocks: ClockReadings, input: Input, out: &mut Vec<Output>) {
        (self.now, self.physical) = (clocks.monotonic, clocks.physical);
        self.handle(input);
        self.store_outages();
        out.append(&mut self.outputs);
    }

    fn handle(&mut self, input: Input) {
        let (now, is_active) = (self.now, self.role().is_active());
        match input {
            Input::Start => self.send(StoreRequest::Read),
            Input::Tick => self.on_tick(),
            Input::Reply(id, reply) => self.on_reply(id, reply),
            Input::KeysDeleted => self.writer.snapshot_requested = is_active,
            Input::Observed {
                epoch,
                heartbeat,
                reached_nodes,
            } => {
                if let Some(nodes) = reached_nodes {
                    self.leadership.observe_reach(nodes, now);
                }
                if self.leadership.observe(epoch, heartbeat, now) {
                    self.step_down();
                }
            }
            Input::Topology(topology) => {
                let old = std::mem::replace(&mut self.reported_topology, *topology);
                let new = &self.reported_topology;
                self.outages.record_topology(&old, new, self.time_ms());
                if self.rules.tracks_node_health {
                    (self.view.health).record_topology_change(&old, new, now);
                }
                self.update_eligible_nodes();
            }
            Input::Assignments(changes) => self.on_assignments(changes),
            Input::Draining(nodes) => {
                let was_draining = &self.view.draining;
                (self.handovers)
                    .remove_successors(|it| nodes.contains(it) && !was_draining.contains(it));
                self.view.draining = nodes;
                self.share_balancer.recheck();
            }
            Input::Answers(answers) => answers.iter().for_each(|answer| self.on_answer(answer)),
            Input::Ready(ready) => {
                if self.handovers.record_ready(&ready) {
                    self.renew_soon();
                }
            }
            Input::NodeReport(report) => self.on_node_report(&report),
            Input::Load(report) if is_active => self.balancer.record(now, report),
            Input::Leaders(report) if is_active => {
                let groups = report.groups.iter();
                (self.leaders).extend(groups.map(|group| (*group, report.node)));
            }
            Input::Load(_) | Input::Leaders(_) => {}
            Input::StopProlongation(stop) if is_active => {
                if stop.candidate.is_some() && stop.candidate == self.reported_node(stop.holder) {
                    self.outages
                        .record_stale(stop.group, stop.holder, self.time_ms());
                }
                self.stops.insert(stop.group, stop);
                self.write_denials();
            }
            Input::StopProlongation(_) => {}
            Input::SetStorageFormat(format) => {
                self.writer.preferred_format = format;
                self.writer.snapshot_requested = is_active;
            }
        }
    }

    fn emit(&mut self, event: DriverEvent) {
        if matches!(event, DriverEvent::StateLost(_)) {
            self.outages.record_lost_writes(self.time_ms());
        }
        self.outputs.push(Output::Event(event));
    }

    // Ticks

    fn on_tick(&mut self) {
        let now = self.now;
        let max_pause = match self.rules.sends_previous_batch {
            true => self.timings.tick_ms,
            false => self.timings.due_within_ms(),
        };
        self.detect_outages();
        self.requests.resend_due(now, max_pause, &mut self.outputs);
        self.expire_wrong_clocks();
        self.update_stalled_nodes();
        self.check_store_latency();
        self.take_over_if_due();
        if self.leadership.read_due(now) && !self.has_pending_leadership_request() {
            self.send(StoreRequest::Read);
        }
        let Some(epoch) = self.leadership.own_epoch() else {
            return;
        };
        // Before the time of this tick is drawn: new leases must start after the begin and the end of the wait.
        self.begin_term_if_epoch_is_doubtful();
        self.end_wait_if_safe();
        let time = self.clock.now(self.physical);
        let last_tick = self.last_tick.replace((now, time));
        if !self.role().is_active() {
            self.send_heartbeat_if_due(epoch, time);
            return;
        }

        if self.leases.are_all_steady() {
            self.leaders.clear();
        }
        self.update_offers(time, last_tick.map(|(last, _)| last));
        self.update_handovers(time);
        // A batch contains a heartbeat.
        if !self.renew(time) {
            self.send_heartbeat_if_due(epoch, time);
        }
        self.delete_expired_history(epoch.revision, time);
    }

    /// Limits the offers in flight, finds unreachable nodes, and repeats unanswered offers.
    fn update_offers(&mut self, time: HybridTimestamp, last_tick: Option<u64>) {
        let (now, timings) = (self.now, self.timings);
        let delay = last_tick.map_or(0, |last| now.saturating_sub(last + timings.tick_ms));
        let offered = (self.grants).tick(delay, &timings, &self.negotiations);
        let max_ticks = (timings.unreachable_after_ms()).div_ceil(timings.tick_ms);
        let topology = &self.reported_topology;
        if self.rules.tracks_node_health {
            for node in (self.view.health).tick(now, &offered, max_ticks, topology) {
                self.emit(DriverEvent::Unreachable(node));
            }
        }
        if self.rules.repeats_offers {
            let (negotiations, outputs) = (&self.negotiations, &mut self.outputs);
            (self.grants).resend_due(now, time, &timings, negotiations, outputs);
        }
    }

    /// Prepares the successors of the leases that end, and of those that begin to move.
    fn update_handovers(&mut self, time: HybridTimestamp) {
        let (now, timings, has_even_shares) = (self.now, self.timings, self.has_even_shares());
        for node in (self.handovers).remove_obsolete(now, &self.leases, &self.view) {
            self.view.health.record_interruption(node, now);
        }
        let (leases, view) = (&self.leases, &self.view);
        let mut moves = (self.balancer).next_moves(now, time, timings.tick_ms, leases, view);
        if self.rules.hands_over_leases {
            self.handovers.forget_done(leases);
            (self.handovers).choose_successors(
                leases,
                view,
                &self.leaders,
                has_even_shares,
                self.rules,
            );
            moves.extend(self.next_wave(time));
        }
        if !moves.is_empty() {
            self.emit(DriverEvent::Rebalancing(moves.len()));
        }
        for (lease, successor) in moves {
            if self.rules.hands_over_leases {
                // A successor may need as long to catch up as the driver waits for a sign of a node.
                let ready_by = now + timings.unreachable_after_ms();
                self.handovers.begin_move(lease, successor, ready_by);
            } else if let Some(row) = self.leases.batch().get(lease.group) {
                self.stops
                    .get_or_insert_with(lease.group, || StopProlongation {
                        group: lease.group,
                        start: Some(lease.start),
                        holder: self.leases.holder(row),
                        candidate: Some(successor.name),
                    });
            }
        }
        (self.handovers).send_prepares(now, time, &timings, &mut self.outputs);
    }

    fn has_even_shares(&self) -> bool {
        self.balancer.config().by == BalancePolicy::Count && self.rules.hands_over_leases
    }

    /// The next moves for drains and even shares. None begins while a handover would have to wait, or be slow.
    fn next_wave(&mut self, time: HybridTimestamp) -> Vec<Move> {
        let is_busy = self.handovers.has_moves() || !self.leases.ungranted.is_empty();
        if is_busy
            || self.lost_leases.is_waiting()
            || self.is_store_slow
            || self.writer.has_failed()
        {
            return Vec::new();
        }
        let view = &self.view;
        let trusted = view.topology.nodes().filter(|node| {
            self.has_even_shares()
                && !view.draining.contains(&node.name)
                && view.health.is_trusted(node, self.now, &self.timings)
        });
        let mut trusted: Vec<_> = trusted.map(|node| node.id).collect();
        trusted.sort_unstable();
        let cooldown_ms = self.balancer.config().cooldown_ms;
        self.share_balancer.next_wave(WaveInput {
            leases: &self.leases,
            view,
            handovers: &self.handovers,
            trusted: &trusted,
            old_until: HybridTimestamp::MIN
                .plus_millis(time.physical().saturating_sub(cooldown_ms)),
        })
    }

    fn heartbeat_interval_ms(&self) -> u64 {
        let members = self.lost_leases.members.as_ref();
        (self.timings).heartbeat_interval_ms(members.is_none_or(|it| it.has_other_drivers))
    }

    /// A heartbeat does not wait for earlier replies, so that a slow store causes no takeover.
    fn send_heartbeat_if_due(&mut self, epoch: Epoch, time: HybridTimestamp) {
        let now = self.now;
        let reading_since = self.requests.oldest_sent_at(is_about_role);
        if self.writer.is_stuck(now, &self.timings)
            || reading_since.is_some_and(|since| now >= since + self.timings.stuck_after_ms())
            || !self
                .leadership
                .heartbeat_due(now, self.heartbeat_interval_ms())
        {
            return;
        }
        self.leadership.heartbeat_sent(now);
        // Readers conclude from a heartbeat that all batches before its time are stored.
        let time = self.writer.unstored_batch_time().unwrap_or(time);
        let timer = ResendTimer::new(now, self.timings.lease_interval_ms);
        let reached_nodes = self.reach_to_report();
        let heartbeat = StoreRequest::Heartbeat {
            epoch,
            time,
            reached_nodes,
        };
        self.requests.send(heartbeat, timer, &mut self.outputs);
    }

    /// An active driver judges the store by its heartbeats and batches. A standby sends probes while it may have to take over.
    fn check_store_latency(&mut self) {
        let (now, timings) = (self.now, self.timings);
        if self.role().is_active() && self.lost_leases.members.is_some() {
            let pause = self.heartbeat_interval_ms().saturating_sub(timings.tick_ms);
            let max_age = timings.due_within_ms() + pause;
            let is_slow = !self.requests.has_recent_success(now, max_age)
                || self.lost_leases.is_wait_repeated(&timings);
            if std::mem::replace(&mut self.is_store_slow, is_slow) != is_slow {
                self.emit(DriverEvent::StoreSlow(is_slow));
            }
        } else if self.leadership.impaired_driver(now, &timings).is_some() {
            let timer = ResendTimer::new(now, self.timings.lease_interval_ms);
            (self.requests).send(StoreRequest::Probe, timer, &mut self.outputs);
        }
    }

    /// The number of nodes that the driver reaches, if these are too few: some group has no replica on a node that
    /// serves, and the cluster has more nodes. With a slow store, renewals reach no node in time.
    fn reach_to_report(&mut self) -> Option<u32> {
        let (members, view) = (self.lost_leases.members.as_ref()?, &self.view);
        if !members.has_other_drivers || !self.role().is_active() {
            return None;
        }
        if self.is_store_slow && !bug_enabled(Bug::SlowDriverKept) {
            return Some(0);
        }
        let reached = view.health.reached_nodes(&self.timings);
        if reached as usize >= members.nodes.len() {
            return None;
        }
        let are_all_reached =
            *(self.are_all_groups_reached).get_or_insert_with(|| view.has_server_for_each_group());
        (!are_all_reached).then_some(reached)
    }

    fn delete_expired_history(&mut self, epoch: Revision, time: HybridTimestamp) {
        let Some(expired) = self.retention.take_expired(time.physical()) else {
            return;
        };
        let find = expired.batches.map(StoreRequest::FindExpired);
        let merge = (expired.sizes).map(|before| StoreRequest::MergeSizes { epoch, before });
        for request in find.into_iter().chain(merge) {
            self.send_once(request);
        }
    }

    /// Sends a request that is not repeated if its reply is lost.
    fn send_once(&mut self, request: StoreRequest) {
        let id = self.requests.next_id();
        self.outputs.push(Output::Store(id, request));
    }

    // Batches

    /// Plans the next batch and sends it to the store. Returns false if there is nothing to write,
    /// or if the previous write is pending or has just failed.
    fn renew(&mut self, time: HybridTimestamp) -> bool {
        let Some(epoch) = self.leadership.active_epoch() else {
            return false;
        };
        self.are_grants_due |= self.last_tick.is_none_or(|(_, last)| last == time);
        if !self.writer.may_write(self.now) {
            return false;
        }
        self.begin_term_if_epoch_is_doubtful();
        // Expired leases are not prolonged, so each of them needs a decision.
        if self.leases.steady_count() > 0 && self.leases.batch().common_expiration() <= time {
            self.leases.mark_all_dirty();
        }
        let last_tick = self.last_tick.map_or(time, |(_, last)| last);
        // Only a stored batch ends the state in which the driver sends no heartbeats.
        let is_retry = self.writer.is_stuck(self.now, &self.timings)
            && !bug_enabled(Bug::FailedWriteNotRepeated);
        let mut plan = RenewalPlanner {
            leases: &self.leases,
            view: &self.view,
            negotiations: &self.negotiations,
            stops: &self.stops,
            leaders: &self.leaders,
            handovers: &self.handovers,
            has_even_shares: self.has_even_shares(),
            lost_leases: &self.lost_leases,
            timings: &self.timings,
            rules: self.rules,
            are_grants_due: self.are_grants_due,
            is_write_forced: is_retry || self.writer.snapshot_requested,
            max_grants: match self.rules.repeats_offers {
                true => self.grants.available(),
                false => usize::MAX,
            },
            time,
            last_tick,
        }
        .plan();
        self.are_grants_due = false;
        plan.cause.confirmation |= is_retry && plan.cause == Cause::default();
        plan.cause.snapshot = self.writer.snapshot_requested;
        if plan.is_held_back {
            let warning = self.lost_leases.take_warning(self.now, time, &self.timings);
            if let Some(warning) = warning {
                self.outages.record_wait_for_nodes(time.physical());
                self.emit(warning);
            }
        }
        self.grants.is_full = plan.is_full;
        self.without_candidate = plan.without_candidate;
        (self.stops).retain(|group, _| plan.stopped.binary_search(group).is_ok());
        if plan.cause == Cause::default() {
            return false;
        }
        let write = (self.writer).begin(plan, &self.leases, (epoch, time), self.now);
        self.lost_leases.record_batch(time);
        self.leadership.heartbeat_sent(self.now);
        self.send(StoreRequest::Write(Box::new(write)));
        true
    }

    /// Writes the requested denials before the next tick, if the rules say so.
    fn write_denials(&mut self) {
        if self.rules.writes_only_at_ticks && !self.stops.is_empty() {
            let time = self.clock.now(self.physical);
            self.renew(time);
        }
    }

    // Replies of the store

    /// Sends a request to the store, and repeats it until the reply arrives.
    fn send(&mut self, request: StoreRequest) {
        let timer = ResendTimer::next_tick(self.now, self.timings.tick_ms);
        self.requests.send(request, timer, &mut self.outputs);
    }

    fn on_reply(&mut self, id: RequestId, reply: StoreReply) {
        #[cfg(test)]
        let reply = self.inject_bugs(id, reply);
        if let StoreReply::Expired(Some(revision)) = reply
            && self.role().is_active()
        {
            return self.send_once(StoreRequest::Compact(revision));
        }
        let Some(request) = self.requests.get(id) else {
            if let Some((refused, time)) = self.refused_takeover
                && refused == id
                && let StoreReply::Committed(epoch) = reply
            {
                self.on_epoch_acquired(epoch, time);
            }
            return;
        };
        let is_write = matches!(request, StoreRequest::Write(_));
        let is_probe = matches!(request, StoreRequest::Probe);
        if let StoreRequest::WriteOutage { record, .. } = request {
            return self.on_outage_reply(id, record.clone(), &reply);
        }
        if !matches!(reply, StoreReply::Unknown(_)) {
            self.is_refused = matches!(reply, StoreReply::Unavailable(_));
        }
        match reply {
            StoreReply::Unreadable(reason) => {
                self.read_failures += 1;
                match self.read_failures >= MAX_READ_ATTEMPTS {
                    true => self.halt(reason),
                    // The contents may have been damaged in transit.
                    false => self.requests.resend(id, &mut self.outputs),
                }
                return;
            }
            // The request stays pending and is repeated. See `on_write_reply`.
            StoreReply::Unknown(reason) => {
                if is_write {
                    self.emit(DriverEvent::WriteUnknown(reason));
                }
                return;
            }
            StoreReply::Unavailable(_) if !is_write => return,
            StoreReply::Read(_) | StoreReply::Conflict(_) => {
                self.read_failures = 0;
            }
            _ => {}
        }
        // An earlier attempt may have been stored and seen by nodes. If the store then loses it, no conflict shows that.
        if matches!(reply, StoreReply::Unavailable(_)) && self.requests.is_repeated(id) {
            self.begin_term();
        }
        if matches!(
            reply,
            StoreReply::Committed(_) | StoreReply::Written { .. } | StoreReply::Read(_)
        ) && let Some(sent_at) = self.requests.record_success(id)
            && !is_probe
        {
            let was_doubtful = self
                .lost_leases
                .confirm_epoch(sent_at, self.now, &self.timings);
            if was_doubtful && self.role().is_active() {
                self.begin_term();
            }
        }
        let Some(request) = self.requests.finish(id) else {
            return;
        };
        match (request, reply) {
            (StoreRequest::Write(write), reply) => {
                self.on_write_reply(*write, reply);
                self.write_denials();
                if std::mem::take(&mut self.writer.is_next_due) {
                    self.renew_between_ticks();
                }
            }
            (StoreRequest::Read, StoreReply::Read(stored)) => self.on_read(*stored),
            (StoreRequest::TakeEpoch { time, .. }, StoreReply::Committed(epoch)) => {
                self.on_epoch_acquired(epoch, time)
            }
            (StoreRequest::DeleteRemains(_), StoreReply::Committed(_)) => {
                self.send(StoreRequest::Read)
            }
            (request, StoreReply::Conflict(stored)) => {
                if let StoreRequest::TakeEpoch { time, .. } = request {
                    self.refused_takeover = Some((id, time));
                    if self
                        .leadership
                        .correct_epoch(stored.epoch.revision, stored.heartbeat)
                    {
                        return self.take_over_if_due();
                    }
                }
                self.on_epoch_lost(&stored);
            }
            _ => {}
        }
    }

    /// Handles the store's reply to a batch write.
    ///
    /// **Lost acknowledgement:** the store may commit a batch although its reply is lost or
    /// [`StoreReply::Unknown`]. The driver then repeats the same request. Its conditions no longer
    /// hold, so the store replies [`StoreReply::Conflict`] with the stored leases. If these are the
    /// leases of the request, the write has succeeded.
    fn on_write_reply(&mut self, write: BatchWrite, reply: StoreReply) {
        let Some(plan) = self.writer.take_pending() else {
            return;
        };
        self.writer.last_stored = match &reply {
            StoreReply::Written { revision, .. } => Some((*revision, write.time)),
            StoreReply::Conflict(stored) => stored.batch_time.map(|time| (stored.revision, time)),
            _ => self.writer.last_stored,
        };
        match reply {
            StoreReply::Written {
                revision,
                delta_log,
            } => {
                self.on_batch_stored(write, plan, (revision, delta_log));
            }
            // Lost acknowledgement: the stored leases are those of this write.
            StoreReply::Conflict(stored)
                if stored.epoch == write.epoch
                    && stored.revision > write.previous_revision
                    && *stored.delta_log.batch() == write.batch =>
            {
                self.on_batch_stored(write, plan, (stored.revision, stored.delta_log));
            }
            StoreReply::Conflict(stored) => {
                let is_lost = stored.revision < write.previous_revision;
                self.on_write_failed(plan);
                if !is_lost {
                    self.emit(DriverEvent::WriteConflict);
                }
                if self.leadership.own_epoch() != Some(stored.epoch) {
                    self.on_epoch_lost(&stored);
                } else if is_lost {
                    let (stored, written) = (stored.revision, write.previous_revision);
                    self.emit(DriverEvent::StateLost(format!("the batch of revision {written} is gone, the newest readable one has revision {stored}")));
                    self.step_down();
                    self.leadership.read_again(write.epoch.revision);
                    self.send(StoreRequest::Read);
                } else {
                    self.load_stored(*stored);
                }
            }
            StoreReply::Unavailable(reason) | StoreReply::Unencodable(reason) => {
                self.emit(DriverEvent::WriteFailed(reason));
                self.on_write_failed(plan);
            }
            StoreReply::Committed(_)
            | StoreReply::Read(_)
            | StoreReply::Expired(_)
            | StoreReply::Unknown(_)
            | StoreReply::Unreadable(_) => {}
        }
    }

    /// Takes over a stored batch and offers its new leases.
    fn on_batch_stored(
        &mut self,
        write: BatchWrite,
        plan: RenewalPlan,
        (revision, delta_log): (Revision, DeltaLog),
    ) {
        self.writer.on_stored(write.time);
        self.begin_term_if_epoch_is_doubtful();
        if self.renewals().is_none() {
            self.renewed_since = self.clock.peek(self.physical);
        }
        self.leases.revision = revision;
        for (group, change) in plan.changes.iter() {
            // The negotiation continues if only the expiration of its lease has changed.
            let negotiated = change.as_ref().zip(self.negotiations.get(group));
            let is_open = negotiated.is_some_and(|(lease, negotiation)| {
                !lease.accepted && lease.start == negotiation.offer.start
            });
            if !is_open {
                self.negotiations.remove(group);
            }
        }
        if write.record_kind != RecordKind::Delta {
            self.leases.snapshot_format = Some(write.format);
        }
        let common = write.batch.common_expiration();
        (self.leases).apply_write(
            delta_log,
            write.naive_bytes,
            &write.changed,
            common,
            &self.view,
        );
        let mut offered = Vec::with_capacity(plan.negotiations.len());
        for negotiation in plan.negotiations {
            let group = negotiation.offer.group;
            self.leaders.remove(&group);
            self.negotiations.insert(group, negotiation);
            offered.push(group);
        }
        let batch = self.leases.batch().clone();
        self.with_outages(|outages, time, groups| {
            outages.on_batch(&batch, write.time.physical(), time, groups);
        });
        self.send_offers(&offered);
        for group in plan.stopped {
            self.stops.remove(&group);
        }
        self.emit(DriverEvent::BatchStored {
            revision,
            cause: write.cause,
        });
        // The wait has ended during this write, when no other could be sent.
        if plan.is_held_back && !self.lost_leases.is_waiting() {
            self.publish_after_wait();
        }
    }

    /// Offers the leases of these groups to their holders.
    fn send_offers(&mut self, groups: &[GroupId]) {
        let time = self.clock.now(self.physical);
        let timer = ResendTimer::next_tick(self.now, self.timings.tick_ms);
        (self.grants).offer(groups, time, timer, &self.negotiations, &mut self.outputs);
    }

    /// Refuses the requests to stop prolongation that the batch was to fulfil.
    fn on_write_failed(&mut self, plan: RenewalPlan) {
        self.writer.on_failed(&plan, self.now, &self.timings);
        for group in plan.stopped {
            self.stops.remove(&group);
        }
    }

    /// Replaces the driver's leases by the stored ones, and offers those that are not accepted yet.
    fn load_stored(&mut self, stored: StoreContents) {
        if let Some(time) = stored.time {
            self.clock.restore(time);
        }
        self.view.topology = self.eligible_nodes();
        self.are_all_groups_reached = None;
        self.leases.revision = stored.revision;
        self.leases.snapshot_format = stored.snapshot_format;
        self.leases.load_stored(stored.delta_log, &self.view);
        (self.outages).load(self.leases.batch(), self.time_ms());
        let batch = self.leases.batch();
        if let Some(start) = batch.rows().iter().map(Row::start).max() {
            self.clock.restore(start);
        }
        self.negotiations.retain(|group, negotiation| {
            let row = batch.get(*group);
            row.is_some_and(|row| !row.is_accepted() && row.start() == negotiation.offer.start)
        });
        let mut offered = Vec::new();
        for row in batch.rows().iter().filter(|row| !row.is_accepted()) {
            let new_negotiation = || Negotiation::of_stored(&batch.lease(row));
            let negotiation = self
                .negotiations
                .get_or_insert_with(row.group(), new_negotiation);
            if negotiation.answer.is_none() {
                offered.push(row.group());
            }
        }
        self.grants.clear();
        self.send_offers(&offered);
        if !bug_enabled(Bug::no_wait_after(self.leases.revision)) {
            self.begin_term();
        }
    }

    // Leases that the store may have lost

    fn begin_term(&mut self) {
        let time = || self.clock.now(self.physical);
        self.lost_leases.begin(self.now, time, &self.timings);
        self.outages.record_term(self.time_ms());
    }

    fn begin_term_if_epoch_is_doubtful(&mut self) {
        if self.role().is_active() && self.lost_leases.is_epoch_doubtful(self.now, &self.timings) {
            self.begin_term();
        }
    }

    /// Returns whether the wait has ended now.
    fn end_wait_if_safe(&mut self) -> bool {
        let time = || self.clock.now(self.physical);
        self.lost_leases.end_if_safe(self.now, time)
    }

    /// Handles what a node reports about its leases. That may end the wait.
    fn on_reported_leases(&mut self, report: &NodeReport) {
        let Some(node) = self.reported_node(report.node) else {
            return;
        };
        let (leases, max_skew_ms) = (&report.leases, self.timings.max_skew_ms);
        if !self.lost_leases.record_report(&node, leases, max_skew_ms) {
            return;
        }
        if let Some(until) = leases.held_until.filter(|until| *until > report.sent) {
            let left_ms = until.physical() - report.sent.physical();
            self.emit(DriverEvent::StateLost(format!(
                "{node} holds leases that are not stored, for {left_ms} ms more"
            )));
        }
        if self.end_wait_if_safe() {
            self.publish_after_wait();
        }
    }

    /// Publishes the accepted leases before the next tick, unless answers are missing: the last one does that.
    fn publish_after_wait(&mut self) {
        let is_answered = |negotiation: &Negotiation| negotiation.answer.is_some();
        if !self.negotiations.is_empty() && self.negotiations.values().all(is_answered) {
            self.renew_between_ticks();
        }
    }

    // Leadership

    fn take_over_if_due(&mut self) {
        let (now, timings) = (self.now, self.timings);
        // A tick less than an active driver may take, so that equally slow drivers do not replace each other.
        let max_age = timings
            .due_within_ms()
            .saturating_sub(timings.tick_ms)
            .max(2 * timings.tick_ms);
        let own = match self.requests.has_recent_success(now, max_age) {
            true => self.view.health.reached_nodes(&timings),
            false => 0,
        };
        let by_reach = self.leadership.takeover_due_to_reach(own, now, &timings);
        if !self.may_take_over || self.has_pending_leadership_request() {
            return;
        }
        let (expected_epoch, heartbeat) = match (
            self.leadership.takeover_due_to_silence(now, &timings),
            by_reach,
        ) {
            (Some((epoch, heartbeat)), _) => (epoch, Some(heartbeat)),
            (None, Some((epoch, active))) => {
                self.emit(DriverEvent::ReachesMoreNodes { own, active });
                (epoch, None)
            }
            (None, None) => return,
        };
        self.leadership.activation_delay_ms = heartbeat.map_or(timings.takeover_ms, |_| 0);
        let time = self.clock.now(self.physical);
        let time =
            HybridTimestamp::from_packed(time.packed() + u64::from(self.nonce)).unwrap_or(time);
        self.clock.restore(time);
        self.send(StoreRequest::TakeEpoch {
            expected_epoch,
            heartbeat,
            time,
        });
    }

    /// Whether a pending request decides about this driver's role.
    fn has_pending_leadership_request(&self) -> bool {
        self.requests.count(is_about_role) > 0
    }

    /// Reads the leases that other drivers have stored, before this driver becomes active.
    fn on_epoch_acquired(&mut self, epoch: Revision, time: HybridTimestamp) {
        if self.leadership.epoch_acquired(epoch, time, self.now) {
            (self.writer.batch_time, self.writer.last_stored) = (time, None);
            if self.leadership.read_due(self.now) {
                self.send(StoreRequest::Read);
            }
        }
    }

    /// Handles the result of a read. Only drivers that are not active yet read the store.
    fn on_read(&mut self, mut stored: StoreContents) {
        let epoch = stored.epoch.revision;
        if self.leadership.own_epoch() == Some(stored.epoch) {
            if let Some(missing) = stored.missing_key {
                self.emit(DriverEvent::StateLost(missing));
                return self.send(StoreRequest::DeleteRemains(stored.epoch));
            }
            self.leadership.activate(epoch);
            self.emit(DriverEvent::Active { epoch });
            let interrupted = stored.outages.open.iter().flat_map(|it| it.groups.iter());
            let leases = stored.delta_log.batch();
            (self.leases.removed).extend(
                interrupted
                    .copied()
                    .filter(|group| leases.get(*group).is_none()),
            );
            (self.outages).activate(std::mem::take(&mut stored.outages), self.time_ms());
            self.load_stored(stored);
        } else {
            if let Some(time) = stored.time {
                self.clock.restore(time);
            }
            (self.leadership).become_standby(epoch, stored.heartbeat, self.now);
            self.take_over_if_due();
        }
    }

    /// Another driver has the epoch, or the store has lost this driver's takeover.
    fn on_epoch_lost(&mut self, stored: &StoreContents) {
        let own = self.leadership.own_epoch();
        if let Some(Epoch { revision, .. }) = own.filter(|own| stored.epoch.revision < own.revision)
        {
            self.emit(DriverEvent::StateLost(format!(
                "the takeover of revision {revision} is gone"
            )));
        }
        self.leadership
            .become_standby(stored.epoch.revision, stored.heartbeat, self.now);
        if own.is_some() {
            self.step_down();
        }
    }

    /// Forgets everything that only an active driver needs.
    fn step_down(&mut self) {
        self.writer.cancel();
        self.is_store_slow = false;
        self.requests.clear();
        self.without_candidate = 0;
        self.negotiations.clear();
        self.leaders.clear();
        self.grants = GrantWindow::default();
        self.lost_leases
            .cancel(self.leases.batch().expirations().max());
        self.last_tick = None;
        self.view.health.clear_pending_offers();
        self.handovers.clear();
        self.balancer.reset();
        self.share_balancer = ShareBalancer::default();
        self.outages.deactivate();
        self.stops.clear();

        self.leases = LeaseTable::default();
        self.emit(DriverEvent::SteppedDown);
    }

    fn halt(&mut self, reason: String) {
        self.step_down();
        self.leadership.halt(reason.clone());
        self.emit(DriverEvent::Halted(reason));
    }

    // Nodes and groups

    fn on_assignments(&mut self, changes: Vec<(GroupId, Option<Assignment>)>) {
        self.are_all_groups_reached = None;
        let assignments = Arc::make_mut(&mut self.view.assignments);
        let mut groups = Vec::with_capacity(changes.len());
        for (group, change) in changes {
            groups.push(group);
            match change {
                Some(assignment) => assignments.insert(group, assignment),
                None => assignments.remove(&group),
            };
        }
        if self.role().is_active() {
            self.leases.recheck(&groups, &self.view);
            self.share_balancer.recheck();
            self.outages.recheck();
        }
    }

    fn on_answer(&mut self, answer: &LeaseGrantedResponse) {
        if !self.clock.observe(self.physical, answer.sent) {
            // The node counts as one that has declined: the next tick grants the lease to another.
            let ahead = answer.sent.physical().saturating_sub(self.physical);
            let ahead_ms = i64::try_from(ahead).unwrap_or(i64::MAX);
            self.on_wrong_clock(answer.node, ahead_ms);
            return;
        }
        self.view.health.answer_arrived(answer.node);
        let Some(negotiation) = self.negotiations.get_mut(&answer.group) else {
            return;
        };
        if !negotiation.apply_answer(answer) {
            return;
        }
        match answer.decision {
            GrantDecision::Accepted => self.outages.record_acceptance(answer.group, self.time_ms()),
            _ => self.emit(DriverEvent::Redirected(answer.group)),
        }
        if self.grants.offer_answered() {
            self.renew_between_ticks();
        }
    }

    /// Writes at once, not only at the next tick. After a pause of the driver, the overdue tick is handled first.
    fn renew_between_ticks(&mut self) {
        let next_tick = self.last_tick.map(|(last, _)| last + self.timings.tick_ms);
        if next_tick.is_some_and(|next| self.now < next) {
            let time = self.clock.now(self.physical);
            self.renew(time);
        }
    }

    /// The same, after the pending write if there is one.
    fn renew_soon(&mut self) {
        self.writer.is_next_due = self.writer.is_pending();
        self.renew_between_ticks();
    }

    fn on_node_report(&mut self, report: &NodeReport) {
        if let Some(until) = report.done_until.filter(|_| self.role().is_active())
            && self.handovers.record_done(report.node, until)
        {
            self.renew_soon();
        }
        self.view.health.report_arrived(report);
        let is_valid =
            has_valid_leases(&report.leases, report.sent, self.renewals(), &self.timings);
        (self.view.health).record_progress(report.node, is_valid, self.now);
        self.on_reported_leases(report);
        match clock_error_ms(report, self.physical, self.timings.max_skew_ms) {
            Some(ahead_ms) => self.on_wrong_clock(report.node, ahead_ms),
            None if (self.view.health).record_correct_clock(report.node, self.now) => {
                self.update_eligible_nodes();
            }
            None => {}
        }
        let is_active = self.role().is_active();
        self.with_outages(|outages, time, groups| {
            outages.on_report(report, time, is_active.then_some(groups));
        });
    }

    /// The renewals of the steady leases. `None` if there are none, or if they have expired on some clock.
    fn renewals(&self) -> Option<Renewals> {
        let expiration = self.leases.batch().common_expiration();
        let is_valid = expiration.after(self.clock.peek(self.physical), self.timings.max_skew_ms);
        let since = self.renewed_since;
        (is_valid && self.leases.steady_count() > 0).then_some(Renewals { expiration, since })
    }

    /// The name of a node that is up.
    fn reported_node(&self, id: NodeId) -> Option<NodeName> {
        self.reported_topology.name_of(id).cloned()
    }

    fn on_wrong_clock(&mut self, id: NodeId, ahead_ms: i64) {
        if !self.rules.tracks_node_health || bug_enabled(Bug::WrongClockIgnored) {
            return;
        }
        let Some(node) = self.reported_node(id) else {
            return;
        };
        self.outages.record_wrong_clock(id, self.time_ms());
        if (self.view.health).record_wrong_clock(id, ahead_ms, self.now) {
            self.emit(DriverEvent::WrongClock { node, ahead_ms });
        }
        self.update_eligible_nodes();
    }

    fn update_stalled_nodes(&mut self) {
        if !self.rules.tracks_node_health {
            return;
        }
        let changed = self.view.health.update_progress(self.now, &self.timings);
        if !self.role().is_active() {
            return;
        }
        let health = &self.view.health;
        let has_effect =
            health.has_stalled_nodes() || changed.iter().any(|(_, was_stalled)| *was_stalled);
        if has_effect && !changed.is_empty() {
            self.are_all_groups_reached = None;
            self.leases.recheck_all(&self.view);
        }
        for (id, was_stalled) in changed {
            match (
                self.reported_node(id),
                was_stalled,
                self.view.health.is_stalled(id),
            ) {
                (Some(node), false, true) => {
                    self.outages.record_stalled(id, self.time_ms());
                    self.emit(DriverEvent::Stalled(node));
                }
                (Some(node), true, false) => self.emit(DriverEvent::Resumed(node)),
                _ => {}
            }
        }
    }

    fn expire_wrong_clocks(&mut self) {
        let corrected = self.view.health.expire(self.now, &self.timings);
        if corrected.is_empty() {
            return;
        }
        let nodes = self.reported_topology.nodes();
        let nodes = nodes.filter(|node| corrected.contains(&node.id));
        let events = nodes.map(|node| DriverEvent::ClockCorrected(node.name));
        self.outputs.extend(events.map(Output::Event));
        self.update_eligible_nodes();
        if self.role().is_active() && self.view.health.has_stalled_nodes() {
            self.leases.recheck_all(&self.view);
        }
    }

    fn update_eligible_nodes(&mut self) {
        let eligible = self.eligible_nodes();
        if eligible != self.view.topology {
            self.view.topology = eligible;
            self.are_all_groups_reached = None;
            if self.role().is_active() {
                self.leases.recheck_all(&self.view);
            }
        }
    }

    /// The nodes that may hold leases: they are up and have no fast clock.
    fn eligible_nodes(&self) -> Topology {
        let mut nodes = self.reported_topology.clone();
        self.view
            .health
            .remove_fast_clocks(&mut nodes, &self.timings);
        nodes
    }

    // Outages

    /// Cluster time in milliseconds. Reading it does not advance the hybrid clock.
    fn time_ms(&self) -> u64 {
        self.clock.peek(self.physical).physical()
    }

    /// Calls the detector with the time and with what the driver knows of the groups.
    fn with_outages(&mut self, call: impl FnOnce(&mut OutageDetector, u64, Groups<'_>)) {
        let (time, assignments) = (self.time_ms(), &*self.view.assignments);
        let state = &|group| match self.negotiations.get(&group) {
            _ if !assignments.contains_key(&group) => GroupState::Dropped,
            _ if self.leases.without_candidate.contains(&group) => GroupState::WithoutReplica,
            Some(negotiation) if negotiation.answer.is_none() => GroupState::Offered,
            _ => GroupState::Other,
        };
        call(&mut self.outages, time, Groups { assignments, state });
    }

    /// Records what the driver has done since the last tick, and finds the outages that have begun or ended.
    fn detect_outages(&mut self) {
        let (now, time) = (self.now, self.time_ms());
        let to_time = |at: u64| time.saturating_sub(now.saturating_sub(at));
        let last_tick = self.ticked_at.replace(now).unwrap_or(now);
        if now > last_tick + 2 * self.timings.tick_ms {
            (self.outages).record_state(DriverState::Paused, to_time(last_tick));
            // The messages of that time are not handled yet. They may show that another driver has taken over.
            return self.outages.record_state(DriverState::Working, time);
        }
        let is_active = self.role().is_active();
        let waits_since = self
            .writer
            .unstored_since()
            .or(self.requests.oldest_sent_at(is_about_role));
        let state = match waits_since {
            Some(_) if self.is_refused => DriverState::RefusedByStore,
            Some(_) => DriverState::WaitsForStore,
            None if is_active => DriverState::Working,
            None => DriverState::Inactive,
        };
        (self.outages).record_state(state, waits_since.map_or(time, to_time));
        if is_active {
            self.with_outages(OutageDetector::update);
        }
    }

    /// Reports open outages, and stores the changed ones, one at a time. No lease waits for that.
    fn store_outages(&mut self) {
        for record in self.outages.take_open_changes() {
            self.emit(DriverEvent::Outage(record));
        }
        let is_write = |request: &_| matches!(request, StoreRequest::WriteOutage { .. });
        if let Some(epoch) = self.leadership.active_epoch()
            && self.outages.has_unstored()
            && self.requests.count(is_write) == 0
            && let Some(record) = self.outages.take_unstored()
        {
            let progress = self.outages.progress(self.time_ms());
            self.send(StoreRequest::WriteOutage {
                epoch,
                record,
                progress,
            });
        }
    }

    /// The end of an outage is reported when it is stored. After any other reply the request is repeated.
    fn on_outage_reply(&mut self, id: RequestId, record: Arc<OutageRecord>, reply: &StoreReply) {
        if !matches!(reply, StoreReply::Committed(_)) {
            return;
        }
        self.requests.finish(id);
        if record.outage.to_ms.is_some() {
            if record.outage.number.is_multiple_of(PRUNE_EVERY) {
                self.send_once(StoreRequest::PruneOutages);
            }
            self.emit(DriverEvent::Outage(record));
        }
    }
}

/// Whether the reply to a request decides about the driver's role.
fn is_about_role(request: &StoreRequest) -> bool {
    matches!(
        request,
        StoreRequest::Read | StoreRequest::TakeEpoch { .. } | StoreRequest::DeleteRemains(_)
    )
}

#[cfg(test)]
impl PlacementDriver {
    /// The injected bugs that mishandle a reply of the store. Returns the reply as the driver then sees it.
    fn inject_bugs(&mut self, id: RequestId, reply: StoreReply) -> StoreReply {
        match (self.requests.get(id), reply) {
            (Some(StoreRequest::Write(write)), StoreReply::Unknown(_))
                if bug_enabled(Bug::UnknownOutcomeAsCommitted) =>
            {
                let encoded = crate::records::encode(write);
                StoreReply::Written {
                    revision: 0,
                    delta_log: encoded.map(|it| it.delta_log(0)).unwrap_or_default(),
                }
            }
            (Some(StoreRequest::Write(write)), StoreReply::Conflict(mut stored))
                if bug_enabled(Bug::UpdateDropped) && *stored.delta_log.batch() != write.batch =>
            {
                let own = self.leases.batch().clone();
                stored.delta_log = DeltaLog::new(stored.delta_log.snapshot_revision(), own);
                StoreReply::Conflict(stored)
            }
            (Some(_), reply @ StoreReply::Unknown(_)) if bug_enabled(Bug::LateReplyDropped) => {
                if let Some(request) = self.requests.finish(id) {
                    self.send(request);
                }
                reply
            }
            (_, reply) => reply,
        }
    }
}
