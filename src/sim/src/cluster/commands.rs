//! The operator of a simulated cluster. It turns operations such as `create-tables` or `drain-node`
//! into commands, and sends them to a driver, which stores the change in the cluster record.
//!
//! The simulated world then has to follow that change. So this file also copies the driver's
//! *catalog* (the cluster record with the replicas that follow from it), starts the nodes that were
//! added, and stops the nodes that were removed.

use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::Driver;
use leasehold_format::model::ids::{GroupKind, NodeName};
use leasehold_metadata::catalog::change::CatalogChange;
use leasehold_metadata::catalog::command::{
    AdminCommand, AdminError, Answer, CommandId, NodeCommand, RecordChange,
};
use leasehold_metadata::catalog::members::MemberState;
use leasehold_scenario::{Action, Operation, Process, SentCommand};
use rand::RngExt;

use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, Event};
use crate::cluster::process::{NodeProcess, ProcessClock};

/// The simulator sends the command `FinishMoves` to tell the driver that moving replicas have
/// arrived at their new nodes. If the replicas are still moving after this time, for example
/// because the driver was down, the command is sent again.
const FINISH_RETRY: Duration = Duration::from_secs(5);

impl Cluster {
    /// Sends a command to the driver with this index. Each command leads to one
    /// [`ClusterEvent::Answered`], which has an error if there is no such driver or if it is down.
    pub(super) fn send_command(
        &mut self,
        driver: Option<usize>,
        id: CommandId,
        command: AdminCommand,
    ) {
        match driver.filter(|index| self.drivers[*index].running.is_some()) {
            Some(index) => {
                self.unanswered_commands.insert(id, index);
                let event = Event::Command {
                    index,
                    incarnation: self.drivers[index].incarnation,
                    id,
                    command: Box::new(command),
                };
                self.ctx.schedule(self.ctx.now, event);
            }
            // No driver is running that could take the command, so it fails at once. The scenario
            // `wrong-clocks-at-restart` reaches this.
            None => self.on_answer(
                id,
                Err(AdminError::Unavailable("the driver is down".to_owned())),
            ),
        }
    }

    /// Reports the answer to a command to the observers. If an operation of the scenario has sent
    /// the command, the command is also removed from `self.progress`. A `leasehold run` that is
    /// stopped and continued sends all commands again that are still listed there.
    pub(super) fn on_answer(&mut self, id: CommandId, answer: Answer) {
        self.unanswered_commands.remove(&id);
        let commands = &mut self.progress.commands;
        if let Some(index) = commands.iter().position(|command| command.id == id) {
            let SentCommand {
                operation: index,
                change,
                ..
            } = commands.remove(index);
            let operation = &self.ctx.scenario.operations[index];
            let outcome = match &answer {
                // A command that a fault interrupts has been tested, whatever came of it.
                Ok(_) | Err(AdminError::OutcomeUnknown(_)) => Ok(()),
                Err(error) => Err(format!("the cluster refused it: {error}")),
            };
            match change {
                RecordChange::Node(NodeCommand::Drain, name)
                    if answer.is_ok() && !self.can_drain(&name) =>
                {
                    self.outcomes.wait_for_drain(index, name);
                }
                _ => self.outcomes.record(index, outcome.map(|()| self.ctx.now)),
            }
            self.progress_changes += 1;
            if let Err(error) = &answer {
                let reason = format!("{operation}: {error}");
                self.ctx.emit(ClusterEvent::OperationRefused(reason));
            }
        }
        self.ctx.emit(ClusterEvent::Answered(id, answer));
    }

    /// Whether each group with a replica on this node has another one on a member that is up.
    fn can_drain(&self, name: &NodeName) -> bool {
        let can_take = |other: &NodeName| {
            other != name
                && self.catalog.members().of(other) == MemberState::Member
                && self.node(other).is_some_and(|node| node.id().is_some())
        };
        let mut assignments = self
            .catalog
            .groups()
            .map(|group| self.catalog.assignment(group));
        assignments
            .all(|assignment| !assignment.has_replica_on(name) || assignment.has_voter(can_take))
    }

    /// Lets a drain that could not move all leases count as soon as it can, for example because
    /// another node is back. The cluster calls this function periodically.
    pub(super) fn review_drains(&mut self) {
        for (operation, name) in self.outcomes.take_waiting_drains() {
            if self.catalog.members().of(&name) == MemberState::Draining && self.can_drain(&name) {
                self.outcomes.record(operation, Ok(self.ctx.now));
            } else {
                self.outcomes.wait_for_drain(operation, name);
            }
        }
    }

    /// Fails all commands that a driver had not answered when it stopped. The error says that the
    /// outcome is unknown, because the driver may have stored the command's change just before it
    /// stopped.
    pub(super) fn fail_commands(&mut self, driver: usize) {
        let mut unanswered = self.unanswered_commands.clone();
        unanswered.retain(|_, index| *index == driver);
        for id in unanswered.into_keys() {
            let error = AdminError::outcome_unknown("the driver has stopped");
            self.on_answer(id, Err(error));
        }
    }

    /// The change of the cluster record that an operation asks for. `None` if the operation is not
    /// a command, or if `drop-tables` finds no table.
    pub(super) fn change_of(&mut self, operation: &Operation) -> Option<RecordChange> {
        let count = operation.count();
        Some(match operation.action {
            Action::CreateTables => RecordChange::CreateTables {
                tables: count,
                partitions: operation
                    .partitions
                    .unwrap_or(self.ctx.scenario.cluster.partitions),
            },
            Action::ScaleTimings => {
                let scaled = |percent| self.ctx.first_scenario.scaled_settings(percent);
                // The command sets every setting that `scale-timings` scales, even one that has the
                // right value at the moment. Otherwise an earlier command that is still on its way
                // could change that setting afterwards. To list all these settings, they are
                // compared with a copy that is scaled to 0 percent, in which each of them differs.
                // See the scenario `timings-taken-back`.
                RecordChange::Configure(scaled(operation.percent()).changes_since(&scaled(0)))
            }
            Action::DropTables => {
                let mut oldest = self
                    .catalog
                    .tables()
                    .of_kind(GroupKind::Table)
                    .filter(|(id, _)| operation.table.is_none_or(|first| *id >= first))
                    .take(count as usize)
                    .map(|(id, _)| id);
                // If the operation names a table that does not exist, the command is sent anyway,
                // so that the driver reports the error.
                let first = oldest.next().or(operation.table)?;
                RecordChange::DropTables(first..=oldest.last().unwrap_or(first))
            }
            Action::MoveAssignments => {
                let mut groups: Vec<_> = self.catalog.groups().collect();
                let rng = self.target_rng.as_mut().unwrap_or(&mut self.ctx.rng);
                let first = rng.random_range(0..groups.len().max(1));
                groups.rotate_left(first);
                groups.truncate(count as usize);
                if !self.has_moves() {
                    self.moves_end_at = self.ctx.now + operation.duration();
                }
                RecordChange::StartMoves(groups)
            }
            action => {
                let command = action.node_command()?;
                let name = operation.node.as_deref()?;
                let known = self.names.node(name).ok();
                let name = known.map_or(name.into(), |index| self.nodes[index].name.clone());
                RecordChange::Node(command, name)
            }
        })
    }

    /// Whether the cluster record has a replica that has begun to move to another node, and has not
    /// arrived yet.
    fn has_moves(&self) -> bool {
        let mut pinned = self.catalog.record().pinned.values();
        pinned.any(|assignment| !assignment.pending.is_empty())
    }

    /// The operation `move-assignments` starts to move replicas to other nodes. Once its duration
    /// is over, this sends the driver a command which says that the replicas have arrived. The
    /// cluster calls this function periodically.
    pub(super) fn finish_moves(&mut self) {
        if self.ctx.now >= self.moves_end_at {
            self.moves_end_at = self.ctx.now + FINISH_RETRY;
            if self.has_moves() {
                let id = self.command_ids.next();
                let command = AdminCommand::Change(RecordChange::FinishMoves);
                self.send_command(self.active_or_first_driver(), id, command);
            }
        }
    }

    /// Copies a driver's catalog (its tables, members and settings) to `self.catalog`, where
    /// clients and observers read it. The simulation is then adapted to the new catalog: new groups
    /// count as unserved until a node serves them, added nodes start, and removed nodes stop.
    pub(super) fn adopt_catalog(&mut self, driver: usize) {
        let new = self.drivers[driver].running.as_ref().map(Driver::catalog);
        let Some(new) = new
            .filter(|catalog| !Arc::ptr_eq(catalog, &self.catalog))
            .cloned()
        else {
            return;
        };
        // A replaced driver can believe that it is still active, for example after a pause. Copying
        // its older cluster record would make the simulation undo later commands, for example by
        // stopping a node that was added since. So the cluster keeps its catalog if an active
        // driver that is not paused uses that catalog too, and if the record of `driver` adds
        // nothing to it. The scenario `longer-leases-during-split` reaches this.
        let active_driver_has_current = self.drivers.iter().any(|other| {
            other.is_active()
                && !other.mailbox.is_paused()
                && other
                    .running
                    .as_ref()
                    .is_some_and(|other| Arc::ptr_eq(other.catalog(), &self.catalog))
        });
        let (record, current) = (new.record(), self.catalog.record());
        if active_driver_has_current
            && record.merge(current, record.supersedes(current)) == *current
        {
            return;
        }
        let old = std::mem::replace(&mut self.catalog, new.clone());
        self.ctx.scenario.set_cluster_settings(new.settings());
        self.longest_lease = self
            .longest_lease
            .max(new.settings().timings.lease_interval);
        let dropped: Vec<_> = old.tables().groups_not_in(Some(new.tables())).collect();
        for group in dropped.iter() {
            self.leaders.remove(*group);
        }
        self.serving.remove(&dropped, self.ctx.now);
        self.report_outages();
        self.serving
            .add(new.tables().groups_not_in(Some(old.tables())), self.ctx.now);
        for change in CatalogChange::between(&old, &new) {
            self.ctx.emit(change.into());
        }
        for (name, state) in new.members().iter() {
            let was_out = matches!(old.members().get(name), None | Some(MemberState::Removed));
            let is_out = state == MemberState::Removed;
            if was_out != is_out {
                let index = self.node_named(name);
                self.ctx.schedule(self.ctx.now, Event::MemberChanged(index));
            }
        }
    }

    /// Returns the index of the node with this name. If the name is new, it first adds a node that
    /// is down and whose clock has no offset.
    fn node_named(&mut self, name: &NodeName) -> usize {
        let index = self.names.add_node(name);
        if index == self.nodes.len() {
            let clock = ProcessClock::new(Duration::ZERO, self.ctx.first_scenario.clock_bound());
            let node = NodeProcess::new(index, name.clone(), clock, &self.ctx.scenario);
            self.nodes.push(node);
            self.network.add_receiver(Process::Node(index));
        }
        index
    }
}
