//! Refuses operations that would have no effect in the cluster of a scenario, such as a `hotspot`
//! without clients, or a fault that is not simulated for the model. A user gets an error that says
//! what is missing, and a swarm leaves the operation out.

use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::settings::ClusterSettings;

use crate::{Action, Operation, ProcessNames, ProcessSelector, Scenario, ScenarioError};

const OWN_MODEL: &str = "--model leasehold: it is not simulated for Ignite";

impl Scenario {
    /// A copy of this scenario with its [`scaled_settings`](Self::scaled_settings).
    #[doc(hidden)]
    pub fn scaled(&self, percent: u32) -> Self {
        let mut scaled = self.clone();
        scaled.set_cluster_settings(&self.scaled_settings(percent));
        scaled
    }

    /// The settings after a `scale-timings`: the timings and the detection time are `percent` of
    /// those at the start.
    #[doc(hidden)]
    pub fn scaled_settings(&self, percent: u32) -> ClusterSettings {
        let mut scaled = self.cluster_settings();
        // The percentage refers to the timings at the start of the scenario. In a continued run,
        // the stored timings may have been scaled already.
        if let Some(original) = &self.original
            && self.has_any(&[Action::ScaleTimings])
        {
            scaled.timings = original.timings;
            scaled.failures.detection = original.detection;
        }
        let timings = &mut scaled.timings;
        for time in [
            &mut timings.lease_interval,
            &mut timings.tick,
            &mut timings.max_skew,
            &mut timings.heartbeat,
            &mut timings.takeover,
            &mut timings.acceptance_limit,
            &mut scaled.failures.detection,
        ] {
            *time = (time.saturating_mul(percent) / 100).floor_millis();
        }
        scaled
    }

    /// Whether the timings are valid at this percentage.
    fn can_scale(&self, percent: u32) -> bool {
        self.scaled_settings(percent).validate(0).is_ok()
    }

    /// Checks that this cluster has what a valid operation acts on. The operation can still do
    /// nothing when it runs, because its process may be down then.
    #[doc(hidden)]
    pub fn check_effect(
        &self,
        operation: &Operation,
        names: &ProcessNames,
    ) -> Result<(), ScenarioError> {
        let action = operation.action;
        let rules = self.rules();
        let [target, from, to] = [&operation.target, &operation.from, &operation.to]
            .map(|name| names.select_or_all(name.as_deref()));
        let covers = |selector: ProcessSelector, kind| {
            [ProcessSelector::All, kind].contains(&selector.kind())
        };
        let has_packets = |node, driver| {
            covers(node, ProcessSelector::Nodes) && covers(driver, ProcessSelector::Drivers)
        };
        let needed = match action {
            Action::RestoreStore | Action::DeleteKeys | Action::DamageKey
                if !rules.waits_for_lost_leases =>
            {
                "--model leasehold: what Ignite does if its metastorage loses writes is not simulated"
            }
            _ if action.node_command().is_some() && !rules.hands_over_leases => OWN_MODEL,
            Action::LongRequests
            | Action::TimedRequests
            | Action::WrongClock
            | Action::FreezeNode
            | Action::FreezeDriver
            | Action::FailService
            | Action::ScaleTimings
            | Action::ZombieNode
            | Action::WrongStore
            | Action::RecreateCluster
            | Action::CorruptPackets
                if self.rules().nodes_watch_store =>
            {
                OWN_MODEL
            }
            Action::ScaleTimings if !self.can_scale(operation.percent()) => {
                let lower = Vec::from_iter(100..operation.percent());
                let valid = lower.partition_point(|percent| self.can_scale(*percent));
                let highest = lower.iter().take(valid).next_back().unwrap_or(&100);
                &format!("a percentage with which the timings are valid, such as {highest}")
            }
            Action::LeaveNode if !self.rules().nodes_watch_store => {
                "the membership service of --model ignite-3: use `partition` instead"
            }
            Action::CreateTables | Action::DropTables if self.has_only_zone_leases() => {
                "tables with leases of their own, but in this cluster only distribution zones have leases"
            }
            Action::Hotspot if self.load.requests == 0 => {
                "clients: set `requests` in [load], or start `leasehold run` with `--requests N`"
            }
            Action::CorruptPackets if !has_packets(from, to) && !has_packets(to, from) => {
                "a link between a driver and a node"
            }
            Action::LagWatch | Action::CutWatch
                if target.kind() == ProcessSelector::Nodes && !self.rules().nodes_watch_store =>
            {
                "a target that watches the store, as nodes do only in --model ignite-3: use `cut` or `slow-link` instead"
            }
            _ => return Ok(()),
        };
        Err(ScenarioError::Invalid(format!(
            "`{operation}` needs {needed}"
        )))
    }
}
