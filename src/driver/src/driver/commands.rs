//! Carries out an operator's commands, and answers them.

use leasehold_format::model::ids::{GroupId, NodeName};
use leasehold_format::model::lease::StopProlongation;
use leasehold_metadata::catalog::command::{AdminCommand, AdminError, AdminResult, CommandId};

use crate::driver::{Driver, DriverClocks, DriverOutput};
use crate::messages::Input;

impl Driver {
    pub(super) fn on_command(
        &mut self,
        clocks: DriverClocks,
        id: CommandId,
        command: AdminCommand,
        out: &mut Vec<DriverOutput>,
    ) {
        let input = match command {
            // The answer follows when the store has the changed cluster record.
            AdminCommand::Change(change) => {
                self.end_wait_for_table_ids();
                return self.record.submit(clocks.coarse_now(), id, change);
            }
            AdminCommand::ReleaseLease(group, candidate) => {
                self.release_lease(clocks, group, candidate)
            }
            AdminCommand::Snapshot => Ok(Input::SetStorageFormat(
                self.settings().store.storage_format(),
            )),
        };
        let result = match self.placement.stored_leases() {
            Some(_) => input.map(|input| self.step_placement(clocks, input, out)),
            None => Err(AdminError::Conflict(
                "this driver is a standby: send the request to the active one".to_owned(),
            )),
        };
        let answer = result.map(|()| AdminResult::Started);
        out.push(DriverOutput::Answer(id, answer));
    }

    /// Validates an operator's command to move the lease of a group, optionally to a `candidate`.
    /// Returns the input that the holder itself would send to give up that lease.
    fn release_lease(
        &self,
        clocks: DriverClocks,
        group: GroupId,
        candidate: Option<NodeName>,
    ) -> Result<Input, AdminError> {
        let conflict = |reason: String| Err(AdminError::Conflict(reason));
        if !self.catalog.contains(group) {
            return Err(AdminError::NotFound(format!("there is no {group}")));
        }
        if let Some(name) = &candidate {
            if self.catalog.members().get(name).is_none() {
                return Err(AdminError::Invalid(format!("there is no node `{name}`")));
            }
            if self.topology.id_of(name).is_none() {
                return conflict(format!("{name} is down"));
            }
            if !self.catalog.has_replica_on(group, name) {
                return conflict(format!(
                    "{name} has no replica of {group}: name another candidate, or none"
                ));
            }
        }
        if self.placement.assignments().get(&group) != Some(&self.catalog.assignment(group)) {
            return conflict(format!("the replicas of {group} are changing: try again"));
        }
        if !self.placement.knows_all_leases()
            && let Some(wait) = self.placement.lease_wait()
        {
            return conflict(format!(
                "{group} could get no other holder now: {wait}. Try again after that"
            ));
        }
        let time = self.cluster_time(clocks.wall_clock);
        let lease = self
            .placement
            .stored_leases()
            .and_then(|(.., batch)| Some(batch.lease(batch.get(group)?)));
        match lease.filter(|lease| {
            lease.accepted
                && lease.expiration.time() > time
                && self.topology.is_alive(lease.holder_id)
        }) {
            Some(lease) => Ok(Input::StopProlongation(StopProlongation {
                group,
                start: Some(lease.start),
                holder: lease.holder_id,
                candidate,
            })),
            None => conflict(format!("no node serves {group} at the moment")),
        }
    }
}
