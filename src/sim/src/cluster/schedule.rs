//! Decides when the operations of a scenario run. An operation can run at a fixed time, repeat, or
//! wait for a *trigger*, which is an event of the protocol such as a takeover or a grant.
//! When an operation is due, `operations.rs` executes it.
//!
//! `leasehold run` can be stopped and continued later, so everything that is still to do is kept in
//! a [`Progress`], which the caller stores. Times in the progress are *positions*: a position is
//! the time for which the scenario has run, in all runs together.

use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metadata::catalog::command::AdminCommand;
use leasehold_metadata::records::request::StoreRequest;
use leasehold_scenario::{
    Action, CrashPoint, DistrustedNode, NextRun, Operation, Progress, RequestedOperation,
    SentCommand, Trigger,
};
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;

use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, ClusterOutput, Event};
use crate::cluster::operations::Effect;
use crate::cluster::outcomes::MissedOperation;

impl Cluster {
    /// Schedules the upcoming operations and the scenario's `heal`, at the start of a run. If an
    /// earlier run has stopped before some commands were answered, these commands are sent again.
    pub(super) fn start_operations(&mut self) {
        for command in self.progress.commands.clone() {
            self.send_operation(command);
        }
        for next in self.progress.next_runs(&self.ctx.scenario) {
            let at = self.progress.time_at(next.position);
            self.ctx.schedule(at, Event::Operation(next.operation));
        }
        let heal = self.ctx.scenario.heal.map(Duration::floor_micros);
        if let Some(heal) = heal.filter(|heal| *heal >= self.progress.position) {
            self.ctx.schedule(self.progress.time_at(heal), Event::Heal);
        }
    }

    /// Prepares the restarted drivers when `leasehold run` continues a stopped run, so that the
    /// stop has no effect on the leases. The first driver takes over without waiting for the
    /// takeover time. All drivers learn which nodes failed shortly before the stop, so they don't
    /// move leases back to these nodes too early.
    pub(super) fn continue_drivers(&mut self) {
        let now = self.ctx.now;
        let mut is_first = true;
        for driver in &mut self.drivers {
            let Some(running) = &mut driver.running else {
                continue;
            };
            if std::mem::take(&mut is_first) {
                running.take_over_at_once();
            }
            for node in &self.progress.distrusted {
                let left = self.progress.time_at(node.until) - now;
                running.distrust_until(node.name.clone(), driver.monotonic.read(now) + left);
            }
        }
    }

    /// Whether any operation of the scenario has one of these actions. The time of this call does
    /// not grow with the number of operations.
    pub(crate) fn has_any(&self, actions: &[Action]) -> bool {
        actions
            .iter()
            .any(|action| self.ctx.actions.contains(action))
    }

    /// Whether some operation has never run, because the event that it waits for (`on` in the
    /// scenario) has not occurred.
    pub(crate) fn has_untriggered_operation(&self) -> bool {
        self.progress.waiting.iter().any(|next| {
            // A repeating operation returns to `waiting` after each run, so being in that list does
            // not prove that it has never run. `next.position`, the earliest time for its next run,
            // tells the two cases apart. It starts at about `operation.at`, and each run moves it
            // forward by at least `every`.
            let operation = &self.ctx.scenario.operations[next.operation];
            operation
                .every
                .is_none_or(|every| next.position < (operation.at + every).floor_micros())
        })
    }

    /// The operations of the scenario about which this run says nothing so far.
    pub(crate) fn missed_operations(&self) -> Vec<MissedOperation> {
        self.outcomes
            .missed(&self.ctx.scenario.operations, self.ctx.now)
    }

    /// Records that a `delete-keys` or a `damage-key` has found keys.
    pub(crate) fn on_keys_lost(&mut self) {
        self.outcomes.on_keys_lost(self.fault_shows_by());
    }

    /// The time by which a fault that begins now has caused an outage, if it causes one. A fault
    /// that stops the renewals shows only when the present leases expire.
    pub(super) fn fault_shows_by(&self) -> ClusterTime {
        self.ctx.now + self.ctx.scenario.timings.lease_interval
    }

    /// Until when a run must last to show what an operation does that has begun now.
    fn operation_shows_by(&self, action: Action, effect: &Effect) -> ClusterTime {
        let has_steps = matches!(
            action,
            Action::RollingRestart | Action::RestartStorm | Action::Upgrade
        );
        match effect {
            Effect::Until(last_step) if has_steps => *last_step,
            _ if action.is_fault() => self.fault_shows_by(),
            _ => self.ctx.now,
        }
    }

    /// An operation can wait for an event such as a takeover (`on` in the scenario). This schedules
    /// the operations whose event has just occurred. It looks for these events in `ctx.outputs`,
    /// from the index `first_output` on, because the earlier outputs have been looked at already.
    pub(super) fn trigger_operations(&mut self, first_output: usize) {
        if self.progress.waiting.is_empty() {
            return;
        }
        let outputs = self.ctx.outputs.get(first_output..).unwrap_or_default();
        let mut occurred = Trigger::ALL.to_vec();
        occurred.retain(|trigger| outputs.iter().any(|output| is_trigger(*trigger, output)));
        if occurred.is_empty() {
            return;
        }
        let position = self.progress.position_at(self.ctx.now);
        for next in std::mem::take(&mut self.progress.waiting) {
            let operation = &self.ctx.scenario.operations[next.operation];
            let has_occurred = |trigger| occurred.contains(&trigger);
            if next.position <= position && operation.on.is_some_and(has_occurred) {
                let delay = operation.after.unwrap_or_default().floor_micros();
                self.schedule_operation(next.operation, position.saturating_add(delay));
            } else {
                self.progress.waiting.push(next);
            }
        }
    }

    fn schedule_operation(&mut self, operation: usize, position: Duration) {
        let at = self.progress.time_at(position);
        self.ctx.schedule(at, Event::Operation(operation));
        self.progress.upcoming.push(NextRun {
            operation,
            position,
        });
        self.progress_changes += 1;
    }

    /// Runs the operation with this index in the scenario, and schedules its next run if it
    /// repeats. Both are recorded in `self.progress`, from which a stopped run can be continued.
    /// After the scenario's `heal`, no operation runs any more.
    pub(super) fn run_scheduled_operation(&mut self, index: usize) {
        self.progress.remove_next_run(index);
        if self.healed_at.is_some() {
            return;
        }
        let operation = self.ctx.scenario.operations[index].clone();
        let position = self.progress.position_at(self.ctx.now);
        if let Some(period) = operation.every {
            let position = position.saturating_add(period.floor_micros());
            match operation.on {
                Some(_) => self.progress.waiting.push(NextRun {
                    operation: index,
                    position,
                }),
                None => self.schedule_operation(index, position),
            }
        }
        // Seed the generator of targets only from the scenario's seed and from the operation's time
        // and index. The operation then picks the same groups and replicas even if the run was
        // stopped and continued before it.
        if let Some(rng) = &mut self.target_rng {
            let seed = SplitMix64::new(self.ctx.scenario.seed ^ position.micros()).next();
            *rng = ChaCha8Rng::seed_from_u64(seed ^ index as u64);
        }
        self.progress.executed += 1;
        self.progress_changes += 1;
        let target = self.check_target(&operation);
        let waits_for_point = operation.point.unwrap_or_default() != CrashPoint::Now;
        let waiting_driver = self.select_driver(&operation).filter(|_| waits_for_point);
        let effect = self.run_operation(&operation);
        match (&effect, waiting_driver) {
            // The answer of the driver decides whether a command has happened.
            (Effect::Command(_), _) => {}
            (_, Some(driver)) => self.outcomes.wait_for_crash(driver, index),
            _ if matches!(operation.action, Action::DeleteKeys | Action::DamageKey) => {
                self.outcomes.wait_for_keys(index);
            }
            _ => {
                let shows_by = self.operation_shows_by(operation.action, &effect);
                self.outcomes.record(index, target.map(|()| shows_by));
            }
        }
        self.progress
            .ends
            .retain(|_, end| end.is_none_or(|end| end > position));
        match effect {
            Effect::Until(time) => {
                let end = self.progress.position_at(time);
                self.progress.ends.insert(index, Some(end));
            }
            Effect::Endless => {
                self.progress.ends.insert(index, None);
            }
            Effect::Crashed(node) => self.keep_down(node),
            Effect::Command(None) => {
                self.outcomes
                    .record(index, Err("it had nothing to change".to_owned()));
            }
            Effect::Command(Some(change)) => {
                self.outcomes
                    .record(index, Err("no driver has answered it".to_owned()));
                let command = SentCommand {
                    operation: index,
                    id: self.command_ids.next(),
                    change,
                };
                self.progress.commands.push(command.clone());
                self.send_operation(command);
            }
        }
    }

    /// Runs an operation that was requested over HTTP, and lists it in `self.progress` for as long
    /// as its effect lasts. This is not called for operations that are commands to a driver, such
    /// as `drain-node`.
    pub(super) fn run_requested_operation(&mut self, operation: &Operation) {
        self.progress_changes += 1;
        let end = match self.run_operation(operation) {
            Effect::Until(time) => Some(self.progress.position_at(time)),
            Effect::Endless => None,
            Effect::Crashed(node) => return self.keep_down(node),
            Effect::Command(_) => return,
        };
        let description = operation.to_string();
        let position = self.progress.position_at(self.ctx.now);
        self.progress.requested.retain(|earlier| {
            earlier.description != description && earlier.end.is_none_or(|end| end > position)
        });
        self.progress
            .requested
            .push(RequestedOperation { description, end });
    }

    /// Records in the progress that a node has crashed, so that it stays down if the run is stopped
    /// and continued.
    fn keep_down(&mut self, node: usize) {
        self.progress.crashed.insert(self.nodes[node].name.clone());
    }

    /// Sends the command of a scenario's operation to the driver that the operation names, or else
    /// to the active one.
    fn send_operation(&mut self, command: SentCommand) {
        let driver = self.select_driver(&self.ctx.scenario.operations[command.operation]);
        self.send_command(driver, command.id, AdminCommand::Change(command.change));
    }
}

#[doc(hidden)]
impl Cluster {
    /// How far the scenario has come at the current time. The caller stores this, so that a later
    /// run can continue from here.
    pub fn progress(&self) -> Progress {
        let position = self.progress.position_at(self.ctx.now);
        let distrusted = self.nodes.iter().filter_map(|node| {
            Some(DistrustedNode {
                name: node.name.clone(),
                until: position.saturating_add(self.trusted_in(&node.name)?),
            })
        });
        let elapsed = self.ctx.now - self.started_at();
        Progress {
            position,
            distrusted: distrusted.collect(),
            time: self.ctx.now,
            pause: self.progress.pause.saturating_sub(elapsed),
            had_active_driver: self.progress.had_active_driver || self.had_active_driver,
            ..self.progress.clone()
        }
    }

    /// A counter that grows whenever the [`progress`](Self::progress) changes for another reason
    /// than the passing of time. The caller uses it to decide when to store the progress again.
    pub const fn progress_changes(&self) -> u64 {
        self.progress_changes
    }
}

/// Whether an output of the cluster is the event that an operation with this trigger waits for.
fn is_trigger(trigger: Trigger, output: &ClusterOutput) -> bool {
    match output {
        ClusterOutput::Store(call) => matches!(
            (trigger, &call.request),
            (Trigger::Takeover, StoreRequest::TakeEpoch { .. })
                | (Trigger::Write, StoreRequest::Write(_))
        ),
        ClusterOutput::Event(ClusterEvent::Driver(_, DriverEvent::BatchStored { cause, .. })) => {
            match trigger {
                Trigger::Grant => cause.granted > 0,
                Trigger::Publish => cause.published + cause.handed_over > 0,
                Trigger::Denial => cause.denied > 0,
                _ => false,
            }
        }
        ClusterOutput::Event(ClusterEvent::Driver(_, DriverEvent::Active { .. })) => {
            trigger == Trigger::Active
        }
        ClusterOutput::Event(ClusterEvent::Ready(_)) => trigger == Trigger::Ready,
        ClusterOutput::Event(ClusterEvent::Done(..)) => trigger == Trigger::Done,
        _ => false,
    }
}
