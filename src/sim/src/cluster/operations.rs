//! What the operations of a scenario do, the end of all faults, and admin commands. `schedule.rs`
//! decides when they run.

use std::fmt;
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

/// What is left of an operation after it has run.
pub(super) enum Effect {
    /// The operation goes on until this time, which may be now.
    Until(ClusterTime),
    /// The operation has changed a clock for good.
    Endless,
    /// The node with this index stays down.
    Crashed(usize),
    /// The caller must send this change to a driver. `None` if there is nothing to change.
    Command(Option<RecordChange>),
}

/// Operations of the scenario.
impl Cluster {
    pub(super) fn run_operation(&mut self, operation: &Operation) -> Effect {
        // A step of a clock can end leases at once. Without this update, they would seem to have
        // ended at the previous one, before the fault.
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
                // The node first waits for its leases to expire.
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
                let interval = downtime.saturating_add(self.settling_time());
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
            Action::DeleteKeys => {
                if self.store.accepts_writes(self.ctx.now) {
                    self.ctx
                        .outputs
                        .push(ClusterOutput::DeleteKeys(operation.prefix().to_owned()));
                }
            }
            Action::DamageKey => {
                if self.store.accepts_writes(self.ctx.now) {
                    let damage = ClusterOutput::DamageKey(
                        operation.prefix().to_owned(),
                        self.ctx.rng.random(),
                    );
                    self.ctx.outputs.push(damage);
                }
            }
            Action::SlowStore => {
                self.store.faults.delay = operation.delay().floor_micros();
                self.store.faults.delay_until = end;
            }
            Action::StallStore => self.pause(Process::Store, duration),
            Action::FillStore => self.store.faults.full_until = end,
            Action::ConcurrentWrite => {
                if self.store.accepts_writes(self.ctx.now) {
                    let drawn = self.ctx.rng.random();
                    let write = ClusterOutput::ConcurrentWrite(drawn);
                    self.ctx.outputs.push(write);
                }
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
                if let (Some(id), Some(latest)) = (self.nodes[node].id(), self.store.latest()) {
                    let held = latest.held_by(id);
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

    /// The processes that a setting of a valid operation names; otherwise all.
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

    /// Index of the node that an operation names; otherwise each node in turn.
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

    /// Index of the driver that an operation names; otherwise the active one.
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

    /// Lets a node begin a request to each group that it serves.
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

    /// Lets a node begin a request that ends by itself to each group that it serves.
    fn begin_timed_requests(&mut self, index: usize) {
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
            .enumerate()
            .map(|(index, node)| (Process::Node(index), &mut node.clock));
        let drivers = self
            .drivers
            .iter_mut()
            .enumerate()
            .map(|(index, driver)| (Process::Driver(index), &mut driver.clock));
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
        for index in 0..self.nodes.len() {
            if target.covers(Process::Node(index)) && !self.nodes[index].is_paused() {
                self.step_connected_node(index, |_, _| {});
            }
        }
    }

    /// Lets a node give up some of the groups that it serves. Half of them name a random replica as
    /// the next holder.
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

    /// Ends all faults.
    pub(super) fn heal(&mut self) {
        let pending_until = self
            .network
            .last_stream_arrival()
            .max(self.store.busy_until());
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

    /// Draws the process that crashes for good when the faults end, in one of `odds` runs. It is
    /// never the only one.
    fn draw_lost(&mut self, count: usize, odds: usize) -> Option<usize> {
        let may_crash = self.ctx.scenario.crash_at_heal && count > 1;
        let drawn = may_crash.then(|| self.ctx.rng.random_range(0..odds * count));
        drawn.filter(|index| *index < count)
    }

    fn heal_nodes(&mut self) {
        let members = self.member_indexes();
        let lost = self.draw_lost(members.len(), 3).map(|drawn| members[drawn]);
        let lost =
            lost.filter(|node| self.drivers.len() > 1 || self.voters.driver_on(*node).is_none());
        for index in members {
            let node = &mut self.nodes[index];
            node.silent_until = ClusterTime::ZERO;
            node.restart = None;
            if let Some(fault) = &mut node.service_fault {
                fault.end = self.ctx.now.min(fault.end);
            }
            node.clock.set_right();
            // A node can't take back the announcement of its end.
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

    /// Ends the faults of the drivers, and starts those that are down. One may stay down, or does
    /// so with its node.
    fn heal_drivers(&mut self) {
        let count = self.drivers.len();
        let lost = self
            .draw_lost(count, 4)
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

/// A request of an administrator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClusterRequest {
    /// A command to the driver.
    Command(AdminCommand),
    /// An operation of a simulated cluster, once and now.
    Operation(Box<Operation>),
}

impl fmt::Display for ClusterRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(command) => command.fmt(f),
            Self::Operation(operation) => operation.fmt(f),
        }
    }
}

#[doc(hidden)]
impl Cluster {
    /// Executes a request at a time, but not after the next event. Returns the outputs that result
    /// at once. One of these or of the later ones is its [`ClusterEvent::Answered`].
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
                    self.send_command(
                        self.select_driver(&operation),
                        id,
                        AdminCommand::Change(change),
                    );
                    self.ctx.emit(ClusterEvent::OperationExecuted(operation));
                } else {
                    self.run_requested_operation(&operation);
                    self.on_answer(id, Ok(AdminResult::Started));
                }
            }
        }
        Ok(())
    }

    fn check_operation(&self, operation: &Operation) -> Result<(), AdminError> {
        let conflict = |reason: String| Err(AdminError::Conflict(reason));
        let valid = operation
            .validate(&self.names)
            .and_then(|()| operation.validate_for_real_store());
        valid.map_err(|error| AdminError::Invalid(error.to_string()))?;
        let action = operation.action;
        if let Err(error) = self.ctx.first_scenario.check_effect(operation, &self.names) {
            return conflict(error.to_string());
        }
        let driver = self
            .select_driver(operation)
            .and_then(|index| self.drivers.get(index));
        let is_ready = |driver: &SimulatedDriver| match action {
            Action::RestartDriver => driver.is_active(),
            _ => driver.running.is_some(),
        };
        if action.targets_driver() && !driver.is_some_and(is_ready) {
            return conflict(format!(
                "`{operation}` finds no such driver running: see `drivers` in /v1/status"
            ));
        }
        let name = operation
            .node
            .as_deref()
            .filter(|_| action.node_command().is_none());
        let node = name.and_then(|name| self.nodes.get(self.names.node(name).ok()?));
        let must_be_up = action != Action::StartNode;
        match node {
            Some(node) if !self.is_member(node.index) => {
                conflict(format!("{} was removed: add it first", node.name))
            }
            Some(node) if node.id().is_some() != must_be_up => {
                let state = if must_be_up { "down" } else { "up" };
                conflict(format!("{} is already {state}", node.name))
            }
            _ => Ok(()),
        }
    }
}
