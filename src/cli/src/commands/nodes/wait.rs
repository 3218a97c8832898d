//! [`Wait`] decides from the list of nodes whether a change of a node is complete.

use std::time::Duration;

use leasehold_daemon::server::api;
use leasehold_daemon::status::{NodeState, NodeStatus};
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::command::NodeCommand;
use leasehold_metadata::catalog::members::{MemberState, list_groups};
use leasehold_metadata::catalog::settings::{BalancePolicy, ClusterSettings};

use crate::output::{count, counted};

/// If a node's number of leases has not changed for this many lease intervals, the command assumes
/// that no more leases will move, and stops waiting for the node to get its share.
const MAX_IDLE_INTERVALS: u32 = 4;

/// Decides when a change is complete.
pub(super) struct Wait<'a> {
    command: NodeCommand,
    name: &'a str,
    has_even_shares: bool,
    pub max_idle: Duration,
    last_change: Option<LeaseCount>,
}

/// A node's number of leases.
#[derive(Clone, Copy, Debug)]
struct LeaseCount {
    leases: u64,
    /// The time since which the node has had this number.
    since: ClusterTime,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Progress {
    Waiting(String),
    Complete(String),
    Failed(String),
}

impl<'a> Wait<'a> {
    pub(super) fn new(command: NodeCommand, name: &'a str, settings: &ClusterSettings) -> Self {
        Self {
            command,
            name,
            has_even_shares: settings.balance.by == BalancePolicy::Count,
            max_idle: MAX_IDLE_INTERVALS * settings.timings.lease_interval,
            last_change: None,
        }
    }

    pub(super) fn progress(&mut self, nodes: &api::Nodes) -> Progress {
        let name = self.name;
        let Some(node) = nodes.nodes.iter().find(|node| *node.name == *name) else {
            return match self.command {
                NodeCommand::Remove => Progress::Complete(format!("{name} is removed")),
                NodeCommand::Add => Progress::Waiting(format!("{name} is not listed")),
                _ => {
                    Progress::Complete(format!("{name} is down: the change applies if it returns"))
                }
            };
        };
        let now = ClusterTime::from_millis(nodes.time);
        let trusted_in = node.trusted_in_ms.map(Duration::from_millis);
        let unchanged = self
            .last_change
            .filter(|count| count.leases == node.leases && trusted_in.is_none());
        let leases = node.leases;
        let since = unchanged.map_or(now, |count| count.since);
        self.last_change = Some(LeaseCount { leases, since });
        let is_idle = now > since + self.max_idle;
        let holds = format!("holds {}", counted(node.leases, "lease"));
        match (self.command, node.membership) {
            (NodeCommand::Drain, MemberState::Draining) => match &node.kept {
                _ if node.state == NodeState::Unknown => {
                    Progress::Waiting(format!("{name} does not report, and may hold leases"))
                }
                _ if node.leases == 0 => {
                    Progress::Complete(format!("{name} is drained: it holds no lease"))
                }
                Some(kept) if kept.count >= node.leases => Progress::Failed(format!(
                    "{name} is draining, but keeps {} ({}), because all other replicas are down or draining: start \
                     or resume a node, or use `leasehold nodes remove`, which moves replicas too",
                    counted(kept.count, "lease"),
                    list_groups(&kept.groups, kept.count as usize)
                )),
                _ => Progress::Waiting(format!("{name} is draining, and still {holds}")),
            },
            (
                NodeCommand::Drain | NodeCommand::Resume,
                MemberState::Replaced | MemberState::Forgotten,
            ) if matches!(node.state, NodeState::Down | NodeState::ServiceDown) => {
                Progress::Complete(format!("{name} is down: the change applies if it returns"))
            }
            (NodeCommand::Drain | NodeCommand::Add, MemberState::Replaced) => {
                Progress::Waiting(format!("{name} is down or stopping"))
            }
            (NodeCommand::Remove, MemberState::Removing) => {
                Progress::Waiting(format!("{name} is being removed, and {holds}"))
            }
            (NodeCommand::Add, MemberState::Joining) => Progress::Waiting(format!(
                "waiting for `leasehold node --name {name}` to connect"
            )),
            (NodeCommand::Add | NodeCommand::Resume, MemberState::Member) => {
                let even = average(&nodes.nodes).unwrap_or(0.0);
                let has_share = node.leases as f64 + 1.0 >= 0.98 * even;
                let of_share = format!("{holds} of about {}", count(even.round() as u64));
                match self.command {
                    NodeCommand::Resume if node.state == NodeState::Down => {
                        Progress::Complete(format!("{name} is a member again, but it is down"))
                    }
                    _ if node.state == NodeState::Up && has_share => {
                        Progress::Complete(format!("{name} is a member, and {holds}"))
                    }
                    _ if node.state == NodeState::Up && !self.has_even_shares => {
                        Progress::Complete(format!(
                            "{name} is a member, and {holds}.\nLeases move for even shares only with --balance count."
                        ))
                    }
                    _ if trusted_in > Some(self.max_idle) => Progress::Complete(format!(
                        "{name} is a member, and {of_share}.\n{}",
                        describe_trust(node).unwrap_or_default()
                    )),
                    _ if is_idle => Progress::Complete(format!(
                        "{name} is a member, and {of_share}.\nNo more leases move to it: it has too few replicas, or does not serve in time."
                    )),
                    _ => Progress::Waiting(
                        describe_trust(node).unwrap_or_else(|| format!("{name} {of_share}")),
                    ),
                }
            }
            (_, state) if is_idle => Progress::Failed(format!(
                "{name} is {} now: another command has changed it",
                state.name()
            )),
            (_, state) => Progress::Waiting(format!("{name} is still {}", state.name())),
        }
    }
}

/// A sentence that says when leases will move back to a node that was recently unavailable. `None`
/// if the driver is not holding leases back from it.
pub(super) fn describe_trust(node: &NodeStatus) -> Option<String> {
    let seconds = node.trusted_in_ms?.div_ceil(1_000);
    let name = &node.name;
    Some(format!(
        "{name} was unavailable recently: leases move to it in {seconds} s"
    ))
}

/// The number of leases that each node would have if they were spread evenly over the nodes that
/// can take leases. Leases that draining nodes must keep are not counted.
pub(super) fn average(nodes: &[NodeStatus]) -> Option<f64> {
    let movable = |node: &NodeStatus| {
        let kept = node.kept.as_ref().map_or(0, |kept| kept.count);
        node.leases.saturating_sub(kept)
    };
    let leases: u64 = nodes.iter().map(movable).sum();
    let takers = nodes.iter().filter(|node| node.can_take_leases).count();
    (leases > 0 && takers > 0).then(|| leases as f64 / takers as f64)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn node(
        name: &str,
        state: NodeState,
        membership: MemberState,
        leases: u64,
    ) -> NodeStatus {
        NodeStatus {
            name: name.into(),
            id: None,
            state,
            membership,
            can_take_leases: state == NodeState::Up && membership == MemberState::Member,
            kept: None,
            trusted_in_ms: None,
            availability_zone: None,
            leases,
            starts: 1,
            clock_ahead_ms: 0.0,
        }
    }

    #[test]
    fn a_wait_ends_only_when_the_leases_have_moved_or_stand_still() {
        let progress = |command, states: &[(u64, NodeState, MemberState, u64)]| {
            let mut wait = Wait {
                command,
                name: "a",
                has_even_shares: true,
                max_idle: Duration::from_millis(10),
                last_change: None,
            };
            let steps = states.iter().map(|&(time, state, membership, leases)| {
                let other = node("b", NodeState::Up, MemberState::Member, 100 - leases);
                let nodes = vec![node("a", state, membership, leases), other];
                match wait.progress(&api::Nodes {
                    time,
                    nodes,
                    drivers: Vec::new(),
                    lease_wait: None,
                }) {
                    Progress::Waiting(_) => 'w',
                    Progress::Complete(_) => 'c',
                    Progress::Failed(_) => 'f',
                }
            });
            steps.collect::<String>()
        };
        let member = MemberState::Member;
        let draining = MemberState::Draining;
        let drain = [
            (0, NodeState::Up, member, 0),
            (1, NodeState::Unknown, draining, 0),
            (2, NodeState::Up, draining, 9),
            (3, NodeState::Up, draining, 0),
        ];
        assert_eq!(progress(NodeCommand::Drain, &drain), "wwwc");
        let stuck = [0, 11].map(|time| (time, NodeState::Up, member, 9));
        assert_eq!(progress(NodeCommand::Drain, &stuck), "wf");
        let resume = [
            (0, NodeState::Up, member, 0),
            (9, NodeState::Up, member, 30),
            (15, NodeState::Up, member, 30),
            (16, NodeState::Up, member, 50),
        ];
        assert_eq!(progress(NodeCommand::Resume, &resume), "wwwc");
        let idle = [0, 11].map(|time| (time, NodeState::Up, member, 30));
        assert_eq!(progress(NodeCommand::Resume, &idle), "wc");
    }
}
