//! The administrator of a simulated cluster: sends commands to drivers, and starts and stops nodes
//! as the record says.

use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::Driver;
use leasehold_format::model::ids::{GroupKind, NodeName};
use leasehold_metadata::catalog::change::CatalogChange;
use leasehold_metadata::catalog::command::{
    AdminCommand, AdminError, Answer, CommandId, RecordChange,
};
use leasehold_metadata::catalog::members::MemberState;
use leasehold_scenario::{Action, Operation, Process};
use rand::RngExt;

use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, Event};
use crate::cluster::process::{NodeProcess, ProcessClock};

/// Time after which the command that completes the moves of replicas is repeated.
const FINISH_RETRY: Duration = Duration::from_secs(5);

impl Cluster {
    /// Sends a command to a driver. It gets one [`ClusterEvent::Answered`].
    pub(super) fn send_command(
        &mut self,
        driver: Option<usize>,
        id: CommandId,
        command: AdminCommand,
    ) {
        match driver.filter(|index| self.drivers[*index].running.is_some()) {
            Some(index) => {
                self.unanswered.insert(id, index);
                let generation = self.drivers[index].generation;
                self.ctx.schedule(
                    self.ctx.now,
                    Event::Command {
                        index,
                        generation,
                        id,
                        command: Box::new(command),
                    },
                );
            }
            None => self.on_answer(
                id,
                Err(AdminError::Unavailable("the driver is down".to_owned())),
            ),
        }
    }

    pub(super) fn on_answer(&mut self, id: CommandId, answer: Answer) {
        self.unanswered.remove(&id);
        let commands = &mut self.progress.commands;
        if let Some(index) = commands.iter().position(|command| command.id == id) {
            let operation = &self.ctx.scenario.operations[commands.remove(index).operation];
            self.progress_changes += 1;
            if let Err(error) = &answer {
                let reason = format!("{operation}: {error}");
                self.ctx.emit(ClusterEvent::OperationRefused(reason));
            }
        }
        self.ctx.emit(ClusterEvent::Answered(id, answer));
    }

    /// Fails the commands of a driver that has stopped.
    pub(super) fn fail_commands(&mut self, driver: usize) {
        while let Some((&id, _)) = self
            .unanswered
            .iter()
            .find(|(_, driver_index)| **driver_index == driver)
        {
            self.on_answer(
                id,
                Err(AdminError::outcome_unknown("the driver has stopped")),
            );
        }
    }

    /// The change of the record that an operation requests, if it requests one.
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
                let scaled = |percent| self.ctx.first_scenario.scaled(percent).cluster_settings();
                // All scaled settings, because an earlier command may not have arrived yet.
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
                // The driver refuses an id that does not exist.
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
                RecordChange::Node(
                    command,
                    self.names
                        .node(name)
                        .map_or(name.into(), |index| self.nodes[index].name.clone()),
                )
            }
        })
    }

    fn has_moves(&self) -> bool {
        self.catalog
            .record()
            .pinned
            .values()
            .any(|assignment| !assignment.pending.is_empty())
    }

    /// Completes the moves of replicas when their time is over.
    pub(super) fn finish_moves(&mut self) {
        if self.ctx.now >= self.moves_end_at {
            self.moves_end_at = self.ctx.now + FINISH_RETRY;
            if self.has_moves() {
                let id = self.command_ids.next();
                self.send_command(
                    self.active_or_first_driver(),
                    id,
                    AdminCommand::Change(RecordChange::FinishMoves),
                );
            }
        }
    }

    /// Makes the catalog of a driver that of clients and observers.
    pub(super) fn adopt_catalog(&mut self, driver: usize) {
        let new = self.drivers[driver].running.as_ref().map(Driver::catalog);
        let Some(new) = new
            .filter(|catalog| !Arc::ptr_eq(catalog, &self.catalog))
            .cloned()
        else {
            return;
        };
        // A replaced driver can believe that it is active, for example after a pause. Its older
        // record does not count.
        let is_of_active_driver = self.drivers.iter().any(|other| {
            other.is_active()
                && !other.mailbox.is_paused()
                && other
                    .running
                    .as_ref()
                    .is_some_and(|other| Arc::ptr_eq(other.catalog(), &self.catalog))
        });
        if is_of_active_driver
            && new.record().merge(self.catalog.record()) == *self.catalog.record()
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
            if was_out != (state == MemberState::Removed) {
                let index = self.node_named(name);
                self.ctx.schedule(self.ctx.now, Event::MemberChanged(index));
            }
        }
    }

    /// The index of a node. Creates its machine if the name is new.
    fn node_named(&mut self, name: &NodeName) -> usize {
        let index = self.names.add_node(name);
        if index == self.nodes.len() {
            let clock = ProcessClock::new(Duration::ZERO, self.ctx.first_scenario.clock_bound());
            self.nodes.push(NodeProcess::new(
                index,
                name.clone(),
                clock,
                &self.ctx.scenario,
            ));
            self.network.add_receiver(Process::Node(index));
        }
        index
    }
}
