//! Carries out operations. An *operation* is a fault, such as a crash or a cut link, or a change
//! that an operator could make, such as a drain. Most operations come from the scenario, and
//! `schedule.rs` decides when they run. During `leasehold run`, they can also be requested over
//! HTTP, as a [`ClusterRequest`].
//!
//! This file also ends all faults at the scenario's `heal` time. If you add a fault that lasts for
//! a while, end it there too.

use std::time::Duration;

use leasehold_format::model::ids::GroupId;
use leasehold_format::model::row::Row;
use leasehold_format::model::time::{ClusterTime, DurationExt, SignedDuration};
use leasehold_metadata::catalog::command::{
    AdminCommand, AdminError, AdminResult, CommandId, RecordChange,
};
use leasehold_node::replica;
use leasehold_scenario::{
    ACTIVE, Action, CrashPoint, Operation, Parameter, Process, ProcessSelector, STANDBY,
};
use rand::RngExt;

use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, ClusterOutput, Event};
use crate::cluster::network::{FaultKind, LinkFault};
use crate::cluster::process::{ActiveFaults, CrashTrigger, ServiceFault, SimulatedDriver};
use crate::cluster::serving::Guard;

/// The result of starting an operation: how long its effect lasts, or what the caller still has to
/// do.
pub(super) enum Effect {
    /// The operation's effect lasts until this time. For an operation without a duration, that is
    /// the current time.
    Until(ClusterTime),
    /// The effect never ends. That is the case for a step or a drift of a clock.
    Endless,
    /// The node with this index has crashed, and stays down until something else starts it.
    Crashed(usize),
    /// The operation is an operator's command, so the caller must send this change of the cluster
    /// record to a driver. `None` if there is nothing to change.
    Command(Option<RecordChange>),
}

impl Cluster {
    /// Starts an operation now, and schedules its end if it has one.
    pub(super) fn run_operation(&mut self, operation: &Operation) -> Effect {
        let effect = self.start_effect(operation);
        let end = match effect {
            Effect::Until(end) => end,
            _ => self.ctx.now,
        };
        self.ongoing.add(&self.ctx, operation.action, end);
        effect
    }

    /// The kinds of operations that can still show in the leases, newest first.
    pub fn ongoing_operations(&self) -> impl Iterator<Item = Action> {
        self.ongoing.at(self.ctx.now)
    }

    fn start_effect(&mut self, operation: &Operation) -> Effect {
        // If a node's clock jumps forward, its leases can expire at once. The next `update_serving`
        // computes from the new clock when they expired, which gives a time in the past, though
        // never before the previous update. So update right before the jump, or the outage would
        // seem to begin before the fault. See the test
        // `step_of_a_clock_interrupts_a_node_only_until_it_has_measured_the_time`.
        if matches!(operation.action, Action::WrongClock | Action::StepClock) {
            self.update_serving();
        }
        let executed = ClusterEvent::OperationExecuted(Box::new(operation.clone()));
        self.ctx.emit(executed);
        let duration = operation.duration();
        let downtime = operation.down();
        let end = self.ctx.now + duration;
        match operation.action {
            Action::RestartNode => {
                let node = self.select_node(operation);
                self.restart_node(node, Duration::ZERO, downtime);
            }
            Action::CrashNode => {
                let node = self.select_node(operation);
                self.crash_node(node);
                return Effect::Crashed(node);
            }
            Action::StopNode => {
                let node = self.select_node(operation);
                self.shut_down_node(node, downtime, None);
                // The node keeps running until its leases have expired, so its downtime begins up
                // to one lease interval from now.
                let interval = self.ctx.scenario.timings.lease_interval;
                return Effect::Until(self.ctx.now + interval + downtime);
            }
            Action::StartNode => {
                let node = self.select_node(operation);
                self.start_node(node);
            }
            Action::RollingRestart => {
                let mut at = self.ctx.now;
                for node in self.member_indexes() {
                    at = self.schedule_restart(node, at, downtime, None);
                }
                return Effect::Until(at);
            }
            Action::RestartStorm => {
                let node = self.select_node(operation);
                let interval = downtime.saturating_add(self.startup_time());
                let restarts = u64::from(operation.count());
                for restart in 0..restarts {
                    self.restart_node(node, interval.times(restart), downtime);
                }
                return Effect::Until(self.ctx.now + interval.times(restarts));
            }
            Action::PauseNode | Action::FreezeNode => {
                let node = self.select_node(operation);
                if operation.action == Action::FreezeNode {
                    self.nodes[node].monotonic.freeze(self.ctx.now);
                }
                self.pause_node(node, duration);
            }
            Action::FailService => {
                let node = self.select_node(operation);
                let interval = self.ctx.scenario.timings.lease_interval;
                self.nodes[node].service_fault = Some(ServiceFault {
                    end,
                    lease_interval: interval,
                });
                self.ctx.schedule(end, Event::FaultExpired);
            }
            Action::LeaveNode => {
                let node = self.select_node(operation);
                self.nodes[node].silent_until = end;
                if let Some(id) = self.nodes[node].id() {
                    self.on_node_left(node, id);
                }
            }
            Action::Cut
            | Action::Partition
            | Action::Drop
            | Action::Duplicate
            | Action::Reorder
            | Action::SlowLink
            | Action::CorruptPackets
            | Action::SlowNode
            | Action::Clog
            | Action::LagWatch
            | Action::CutWatch => self.add_link_fault(operation),
            Action::StepClock | Action::DriftClock => {
                self.change_clocks(operation);
                return Effect::Endless;
            }
            Action::WrongClock => {
                self.change_clocks(operation);
                self.ctx.schedule(end, Event::FaultExpired);
            }
            Action::CrashStore => self.store.crash(&mut self.ctx, downtime),
            Action::RestoreStore => {
                if self.store.is_up() {
                    self.network.drop_watch_events(&mut self.ctx);
                }
                self.store.restore(&mut self.ctx, operation.age(), downtime);
            }
            Action::DeleteKeys | Action::DamageKey | Action::ConcurrentWrite
                if !self.store.accepts_writes(self.ctx.now) => {}
            Action::DeleteKeys => {
                let deletion = ClusterOutput::DeleteKeys(operation.prefix().to_owned());
                self.ctx.outputs.push(deletion);
            }
            Action::DamageKey => {
                let drawn = self.ctx.rng.random();
                let damage = ClusterOutput::DamageKey(operation.prefix().to_owned(), drawn);
                self.ctx.outputs.push(damage);
            }
            Action::SlowStore => {
                self.store.faults.delay = operation.delay().floor_micros();
                self.store.faults.delay_until = end;
            }
            Action::StallStore => self.pause(Process::Store, duration),
            Action::FillStore => self.store.faults.full_until = end,
            Action::ConcurrentWrite => {
                let drawn = self.ctx.rng.random();
                self.ctx.outputs.push(ClusterOutput::ConcurrentWrite(drawn));
            }
            Action::DropAck => self.store.faults.drop_acks(operation.count()),
            Action::CompactHistory => self.store.compact(&mut self.ctx),
            Action::CorruptReads => self.store.faults.corrupt_reads += operation.count(),
            Action::CrashDriver => self.crash_driver(operation),
            Action::RestartDriver => {
                if let Some(index) = self.drivers.iter().position(SimulatedDriver::is_active) {
                    self.restart_driver_with_host(index, downtime);
                }
            }
            Action::Upgrade => {
                let target = self.select(&operation.target);
                return Effect::Until(self.rolling_upgrade(operation, target));
            }
            Action::PauseDriver | Action::FreezeDriver => {
                if let Some(index) = self.select_driver(operation) {
                    if operation.action == Action::FreezeDriver {
                        self.drivers[index].monotonic.freeze(self.ctx.now);
                    }
                    match self.voters.host_of(index) {
                        Some(node) => self.pause_node(node, duration),
                        None => self.pause(Process::Driver(index), duration),
                    }
                }
            }
            Action::BlockBatches => {
                if let Some(index) = self.select_driver(operation) {
                    self.drivers[index].blocked_until = end;
                }
            }
            Action::Resign => {
                let node = self.select_node(operation);
                self.resign(node, operation.count() as usize);
            }
            Action::Hotspot => {
                let node = self.select_node(operation);
                if let (Some(id), Some(latest)) = (self.nodes[node].id(), &self.store.latest) {
                    let batch = &latest.batch;
                    let is_held = |row: &&Row| row.is_accepted() && batch.holder_id(row) == id;
                    let rows = batch.rows().iter().filter(is_held);
                    let held: Vec<_> = rows.map(Row::group).collect();
                    self.clients.add_hotspot(self.ctx.now, &held, operation);
                }
            }
            Action::CreateTables
            | Action::DropTables
            | Action::ScaleTimings
            | Action::MoveAssignments
            | Action::DrainNode
            | Action::ResumeNode
            | Action::AddNode
            | Action::RemoveNode => return Effect::Command(self.change_of(operation)),
            Action::ZombieNode => {
                let node = self.select_node(operation);
                self.wake_zombie(node);
            }
            Action::WrongStore => {
                if let Some(index) = self.select_driver(operation) {
                    self.restart_driver(index, duration);
                    self.drivers[index].wrong_store_until = end;
                }
            }
            Action::RecreateCluster => self.recreate_cluster(downtime),
            Action::TimedRequests => {
                let node = self.select_node(operation);
                self.begin_timed_requests(node);
            }
            Action::LongRequests => {
                let node = self.select_node(operation);
                self.begin_requests(node, end);
            }
        }
        if operation.action.takes(Parameter::For) {
            Effect::Until(end)
        } else if operation.action.takes(Parameter::Down) {
            Effect::Until(self.ctx.now + downtime)
        } else {
            Effect::Until(self.ctx.now)
        }
    }

    /// Returns the processes that the `target`, `from` or `to` of a validated operation refers to.
    /// The name `active` means the driver that is active now, and `standby` means the driver with
    /// the next index. Without a name, all processes are selected.
    fn select(&self, name: &Option<String>) -> ProcessSelector {
        let driver = |offset| {
            ProcessSelector::One(Process::Driver(
                (self.active_or_first_driver().unwrap_or(0) + offset) % self.drivers.len(),
            ))
        };
        match name.as_deref() {
            Some(ACTIVE) => driver(0),
            Some(STANDBY) => driver(1),
            name => self.names.select_or_all(name),
        }
    }

    /// The index of the node that an operation names. If it names none, each call picks the next
    /// member of the cluster in turn.
    fn select_node(&mut self, operation: &Operation) -> usize {
        let name = operation.node.as_deref();
        let named = name.and_then(|name| self.names.node(name).ok());
        named.unwrap_or_else(|| {
            self.progress.turns += 1;
            let members = self.member_indexes();
            (self.progress.turns - 1)
                .checked_rem(members.len())
                .map_or(0, |index| members[index])
        })
    }

    /// The index of the driver that an operation names. If it names none, this is the active
    /// driver, or else the first one that is up.
    pub(super) fn select_driver(&self, operation: &Operation) -> Option<usize> {
        if operation.target.is_none() {
            return self.active_or_first_driver();
        }
        let target = self.select(&operation.target);
        (0..self.drivers.len()).find(|index| target.covers(Process::Driver(*index)))
    }

    /// Stops a node after a delay, and starts it again after its downtime.
    pub(super) fn restart_node(&mut self, node: usize, delay: Duration, downtime: Duration) {
        let stopped_at = self.ctx.now + delay;
        if delay.is_zero() {
            self.crash_node(node);
        } else {
            self.ctx.schedule(stopped_at, Event::NodeDown(node));
        }
        self.ctx
            .schedule(stopped_at + downtime, Event::NodeUp(node));
    }

    /// Carries out `long-requests`: the node begins a request for each group that it serves, and
    /// keeps these requests open until `end`.
    fn begin_requests(&mut self, index: usize, end: ClusterTime) {
        let now = self.ctx.now;
        let node = &mut self.nodes[index];
        let Some((replica, physical)) = node.replica(now).filter(|_| !node.is_paused()) else {
            return;
        };
        let id = replica.incarnation().id;
        let groups: Vec<_> = replica.served_rows(physical).map(Row::group).collect();
        let guards = groups
            .iter()
            .filter_map(|group| Some((*group, node.request(now, *group, true)?)));
        self.ctx
            .emit(ClusterEvent::LongRequests(index, guards.collect(), end));
        self.ctx
            .schedule(end, Event::RequestsEnd { index, id, groups });
    }

    /// Carries out `timed-requests`: the node gives out a guard for each group that it serves, as
    /// it would to a service in another process. These requests are never ended explicitly, so each
    /// lasts until the deadline of its guard.
    fn begin_timed_requests(&mut self, index: usize) {
        // Another fault, such as a pause, keeps the node from answering clients, so it gives out no
        // guards. The scenario `lease-expires-before-freeze-is-reported` reaches this.
        if !self.nodes[index].can_answer() {
            return;
        }
        let true_time = self.ctx.now;
        let monotonic = self.nodes[index].monotonic;
        let mut guards = Vec::new();
        self.step_connected_node(index, |node, now| {
            let groups: Vec<_> = node.leases(now, None).map(|lease| lease.group).collect();
            guards.extend(groups.into_iter().filter_map(|group| {
                let (lease, deadline) = node.begin_timed_request(now, group)?;
                let guard = Guard {
                    token: lease.start,
                    expiration: lease.expiration,
                    deadline: monotonic.time_of(deadline, true_time),
                };
                Some((group, guard))
            }));
        });
        self.ctx.emit(ClusterEvent::TimedRequests(index, guards));
    }

    pub(super) fn end_requests(&mut self, index: usize, groups: &[GroupId]) {
        self.step_connected_node(index, |node, now| {
            for group in groups.iter() {
                node.end_request(now, *group);
            }
        });
    }

    fn crash_driver(&mut self, operation: &Operation) {
        let downtime = operation.down();
        let Some(index) = self.select_driver(operation) else {
            return;
        };
        match operation.point.unwrap_or_default() {
            CrashPoint::Now => self.restart_driver_with_host(index, downtime),
            point => self.drivers[index].crash_trigger = Some(CrashTrigger { point, downtime }),
        }
    }

    fn add_link_fault(&mut self, operation: &Operation) {
        let delay = operation.delay().floor_micros();
        let percent = operation.percent();
        let mut from = self.select(&operation.from);
        let mut to = self.select(&operation.to);
        let kind = match operation.action {
            Action::Drop => FaultKind::Lose(percent),
            Action::Duplicate => FaultKind::Duplicate(percent),
            Action::Reorder => FaultKind::Reorder(delay),
            Action::CorruptPackets => FaultKind::Corrupt(percent),
            Action::SlowLink | Action::SlowNode => FaultKind::Slow(delay),
            Action::Clog => FaultKind::Clog,
            Action::LagWatch => FaultKind::LagWatch(delay),
            Action::CutWatch => FaultKind::CutWatch,
            _ => FaultKind::Cut,
        };
        match operation.action {
            Action::SlowNode => {
                let node = Process::Node(self.select_node(operation));
                from = ProcessSelector::One(node);
                to = ProcessSelector::All;
            }
            Action::LagWatch | Action::CutWatch => {
                from = ProcessSelector::One(Process::Store);
                to = self.select(&operation.target);
            }
            _ => {}
        }
        let until = self.ctx.now + operation.duration();
        let fault = LinkFault {
            from,
            to,
            kind,
            until,
        };
        self.network.add_fault(fault);
        let affects_both_directions = matches!(
            operation.action,
            Action::Partition | Action::CorruptPackets | Action::SlowNode
        );
        if affects_both_directions && from != to {
            let (from, to) = (to, from);
            self.network.add_fault(LinkFault { from, to, ..fault });
        }
        self.ctx.schedule(until, Event::FaultExpired);
    }

    fn change_clocks(&mut self, operation: &Operation) {
        let target = self.select(&operation.target);
        let step = operation.step.unwrap_or(SignedDuration::from_millis(100));
        let now = self.ctx.now;
        let nodes = self
            .nodes
            .iter_mut()
            .map(|node| (Process::Node(node.index), &mut node.clock));
        let drivers = self
            .drivers
            .iter_mut()
            .map(|driver| (Process::Driver(driver.index), &mut driver.clock));
        for (_, clock) in nodes
            .chain(drivers)
            .filter(|(process, _)| target.covers(*process))
        {
            match operation.action {
                Action::StepClock => clock.step(now, step),
                Action::WrongClock => clock.set_wrong(step, now + operation.duration()),
                _ => clock.drift(now, operation.ppm()),
            }
        }
        // Let the nodes notice the change of their clocks at once. A paused node notices it when it
        // resumes.
        for index in 0..self.nodes.len() {
            if target.covers(Process::Node(index)) && !self.nodes[index].is_paused() {
                self.step_connected_node(index, |_, _| {});
            }
        }
    }

    /// Lets a node give up the leases of up to `count` groups that it serves. If the model has
    /// handovers, the node names a random replica as the successor for about half of them.
    fn resign(&mut self, index: usize, count: usize) {
        let Some((replica, physical)) = self.nodes[index].replica(self.ctx.now) else {
            return;
        };
        let id = replica.incarnation().id;
        let rows = replica.batch().rows();
        let rng = self.target_rng.as_mut().unwrap_or(&mut self.ctx.rng);
        let first = rng.random_range(0..rows.len().max(1));
        let groups: Vec<_> = rows
            .iter_from(first)
            .chain(rows.iter().take(first))
            .map(|row| row.group())
            .filter(|group| replica.serves(*group, physical))
            .take(count)
            .collect();
        for group in groups {
            let replicas = self.catalog.assignment(group).stable;
            let rng = self.target_rng.as_mut().unwrap_or(&mut self.ctx.rng);
            let drawn = rng.random_range(0..2 * replicas.len().max(1));
            let candidate = replicas.get(drawn).map(|replica| replica.name.clone());
            let candidate = candidate.filter(|_| self.ctx.scenario.rules().hands_over_leases);
            let inputs = vec![replica::Input::Resign(group, candidate)];
            self.ctx
                .schedule(self.ctx.now, Event::Node { index, id, inputs });
        }
    }

    /// Ends all faults, at the scenario's `heal` time, and starts the processes that are down. Only
    /// the effects of `step-clock` and `drift-clock` remain. If the scenario sets `crash-at-heal`,
    /// it can also happen that one node and one driver crash for good, and the cluster must then
    /// recover without them.
    pub(super) fn heal(&mut self) {
        let last_arrival = self.network.last_stream_arrival();
        let pending_until = last_arrival.max(self.store.busy_until);
        self.healed_at = Some(self.ctx.now.max(pending_until));
        self.ctx.emit(ClusterEvent::Healed);
        self.network.heal(self.ctx.now);
        self.store.faults = ActiveFaults::default();
        self.start_store();
        self.resume_all();
        self.resume_streams();
        self.moves_end_at = ClusterTime::ZERO;
        self.progress.ends.retain(|_, end| end.is_none());
        self.progress
            .requested
            .retain(|operation| operation.end.is_none());
        self.progress_changes += 1;
        self.heal_nodes();
        self.heal_drivers();
    }

    /// Draws whether one of `count` processes crashes for good at the scenario's `heal`, and
    /// returns the index of that process. The chance of a crash is 1 in `odds`. There is never a
    /// crash if the scenario does not set `crash-at-heal`, or if `count` is 1.
    fn draw_permanent_crash(&mut self, count: usize, odds: usize) -> Option<usize> {
        let may_crash = self.ctx.scenario.crash_at_heal && count > 1;
        let drawn = may_crash.then(|| self.ctx.rng.random_range(0..odds * count));
        drawn.filter(|index| *index < count)
    }

    fn heal_nodes(&mut self) {
        let members = self.member_indexes();
        let lost = self
            .draw_permanent_crash(members.len(), 3)
            .map(|drawn| members[drawn]);
        // A store with fewer than three voters needs all of them. If such a voter was drawn to
        // crash for good, it is spared, because the cluster could not recover without it.
        let can_lose_voter = self.ctx.scenario.can_replace_driver();
        let lost = lost.filter(|node| can_lose_voter || self.voters.driver_on(*node).is_none());
        for index in members {
            let node = &mut self.nodes[index];
            node.silent_until = ClusterTime::ZERO;
            node.restart = None;
            if let Some(fault) = &mut node.service_fault {
                fault.end = self.ctx.now.min(fault.end);
            }
            node.clock.set_right();
            // The `heal` has come in the middle of this node's planned stop. A node that has
            // announced its stop can't take that back, so it is restarted. The scenario
            // `crash-during-planned-stop-1` reaches this.
            if node.leaving_since.is_some() {
                self.crash_node(index);
            }
            if lost == Some(index) {
                self.crash_node(index);
            } else {
                self.start_node(index);
            }
        }
    }

    /// Ends the faults of the drivers, and starts those that are down. If the scenario sets
    /// `crash-at-heal`, it can happen that one driver crashes for good instead. That does not apply
    /// to drivers that run on nodes, which only crash for good together with their node.
    fn heal_drivers(&mut self) {
        let count = self.drivers.len();
        let lost = self
            .draw_permanent_crash(count, 4)
            .filter(|_| self.voters.host_of(0).is_none());
        for index in 0..count {
            let driver = &mut self.drivers[index];
            driver.crash_trigger = None;
            driver.blocked_until = ClusterTime::ZERO;
            driver.clock.set_right();
            if lost == Some(index) {
                self.stop_driver(index);
            } else {
                self.start_driver(index);
            }
        }
    }
}

/// A request that an operator sends to the simulated cluster of `leasehold run`, over HTTP.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClusterRequest {
    /// A command that a real cluster also takes, such as a drain. It goes to the active driver.
    Command(AdminCommand),
    /// An operation as in a scenario, such as a fault. It runs immediately, and only once.
    Operation(Box<Operation>),
}

#[doc(hidden)]
impl Cluster {
    /// Executes a request at the time `at`, or at the time of the next event if that is earlier.
    /// Returns the outputs that result at once.
    ///
    /// The answer is a [`ClusterEvent::Answered`] with this `id`. It is among these outputs, or
    /// among those of a later step if a driver has to answer.
    pub fn execute(
        &mut self,
        at: ClusterTime,
        id: CommandId,
        request: ClusterRequest,
    ) -> Vec<ClusterOutput> {
        self.advance_to(at.min(self.next_event_time()));
        if let Err(error) = self.start_request(id, request) {
            self.on_answer(id, Err(error));
        }
        self.update_serving();
        std::mem::take(&mut self.ctx.outputs)
    }

    fn start_request(&mut self, id: CommandId, request: ClusterRequest) -> Result<(), AdminError> {
        match request {
            ClusterRequest::Command(command) => {
                if let AdminCommand::Change(RecordChange::CreateTables { .. }) = command {
                    self.check_operation(&Operation::new(Duration::ZERO, Action::CreateTables))?;
                }
                self.send_command(self.active_or_first_driver(), id, command);
            }
            ClusterRequest::Operation(operation) => {
                self.check_operation(&operation)?;
                if let Some(change) = self.change_of(&operation) {
                    let driver = self.select_driver(&operation);
                    self.send_command(driver, id, AdminCommand::Change(change));
                    self.ctx.emit(ClusterEvent::OperationExecuted(operation));
                } else {
                    self.run_requested_operation(&operation);
                    self.on_answer(id, Ok(AdminResult::Started));
                }
            }
        }
        Ok(())
    }

    /// Refuses an operation that was requested over HTTP if it is invalid, or if it would have no
    /// effect in the cluster's current state.
    fn check_operation(&self, operation: &Operation) -> Result<(), AdminError> {
        let valid = operation
            .validate(&self.names)
            .and_then(|()| operation.validate_for_real_store());
        valid.map_err(|error| AdminError::Invalid(error.to_string()))?;
        if let Err(error) = self.ctx.first_scenario.check_effect(operation, &self.names) {
            return Err(AdminError::Conflict(error.to_string()));
        }
        self.check_target(operation).map_err(AdminError::Conflict)
    }

    /// Fails with the reason if the process that an operation acts on is not in a state for it.
    pub(super) fn check_target(&self, operation: &Operation) -> Result<(), String> {
        let action = operation.action;
        let driver = self
            .select_driver(operation)
            .and_then(|index| self.drivers.get(index));
        let is_ready = |driver: &SimulatedDriver| match action {
            Action::RestartDriver => driver.is_active(),
            _ => driver.running.is_some(),
        };
        if action.targets_driver() && !driver.is_some_and(is_ready) {
            return Err(format!("`{operation}` finds no such driver running"));
        }
        let name = operation
            .node
            .as_deref()
            .filter(|_| action.node_command().is_none());
        let node = name.and_then(|name| self.nodes.get(self.names.node(name).ok()?));
        let must_be_up = action != Action::StartNode;
        match node {
            Some(node) if !self.is_member(node.index) => {
                Err(format!("{} was removed: add it first", node.name))
            }
            Some(node) if node.id().is_some() != must_be_up => {
                let state = if must_be_up { "down" } else { "up" };
                Err(format!("{} is already {state}", node.name))
            }
            _ => Ok(()),
        }
    }
}
