//! Whether the cluster of a scenario has what an operation acts on.

use crate::sim::scenario::{
    Action, Operation, Process, ProcessNames, ProcessSelector, Scenario, ScenarioError,
};

impl Scenario {
    /// Checks that a valid operation can have its effect. It may still find its process down when it runs.
    pub(crate) fn check_effect(
        &self,
        operation: &Operation,
        names: &ProcessNames,
    ) -> Result<(), ScenarioError> {
        let (action, exchange) = (operation.action, &self.exchange);
        let [target, from, to] = [&operation.target, &operation.from, &operation.to]
            .map(|name| names.select_or_all(name.as_deref()));
        // The nodes with a lower index get packets from the drivers. The others watch the store.
        let first_watcher = exchange.nodes as usize;
        let covers_any = |selector: ProcessSelector, mut nodes: std::ops::Range<usize>| {
            nodes.any(|index| selector.covers(Process::Node(index)))
        };
        let has_packets = |node, driver: ProcessSelector| {
            covers_any(node, 0..first_watcher)
                && matches!(
                    driver.kind(),
                    ProcessSelector::All | ProcessSelector::Drivers
                )
        };
        let is_nodes = |selector: ProcessSelector| selector.kind() == ProcessSelector::Nodes;
        let node = operation
            .node
            .as_deref()
            .and_then(|name| names.node(name).ok());
        let needed = match action {
            Action::RestoreStore | Action::DeleteKeys if !self.rules().waits_for_lost_leases => {
                "--model leasehold: what Ignite does if its metastorage loses writes is not simulated"
            }
            _ if (action.node_command().is_some()
                || matches!(action, Action::LongRequests | Action::WrongClock))
                && !self.rules().hands_over_leases =>
            {
                "--model leasehold: it is not simulated for Ignite"
            }
            Action::LeaveNode if node.unwrap_or(0) < first_watcher => {
                "a node that watches the store: for the nodes of [exchange], use `partition`"
            }
            Action::FreezeNode | Action::WrongClock if exchange.nodes < self.cluster.nodes => {
                "the nodes of real processes: set `nodes` in [exchange] to the number of nodes"
            }
            Action::CreateTables | Action::DropTables if self.has_only_zone_leases() => {
                "tables with leases of their own, but in this cluster only zones have leases"
            }
            Action::Hotspot if self.load.requests == 0 => {
                "clients: set `requests` in [load], or start `leasehold run` with `--requests N`"
            }
            Action::CorruptPackets if !has_packets(from, to) && !has_packets(to, from) => {
                "a link between a driver and a node that gets packets: set `nodes` in [exchange]"
            }
            Action::LagWatch | Action::CutWatch
                if is_nodes(target) && !covers_any(target, first_watcher..names.nodes().len()) =>
            {
                "a target that watches the store: for the nodes of [exchange], use `cut` or `slow-link`"
            }
            _ => return Ok(()),
        };
        Err(ScenarioError(format!("`{operation}` needs {needed}")))
    }
}
