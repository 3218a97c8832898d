//! `leasehold nodes`: lists the nodes, and drains, resumes, adds or removes one.
//!
//! The command sends a change to the running instance. It then polls `/v1/nodes` until the leases
//! have moved, and [`Wait`] decides from each answer whether the change is complete.

use std::io::{self, Write};
use std::thread;
use std::time::Duration;

use clap::{Args, Subcommand};
use leasehold_daemon::api_client::Client;
use leasehold_daemon::server::api;
use leasehold_daemon::status::{NodeState, NodeStatus};
use leasehold_embed::clock::monotonic;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::command::NodeCommand;
use leasehold_metadata::catalog::members::{MemberState, list_groups};
use leasehold_metadata::catalog::settings::{BalancePolicy, ClusterSettings};
use leasehold_text::duration;

use crate::args::parse_name;
use crate::args::source::InstanceArgs;
use crate::output::live::progress_bar;
use crate::output::{
    CommandError, StatusLineGuard, Table, count, counted, decimal, escape_control, print_message,
    print_with, write_json,
};

/// How often the progress is fetched.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// If a node's number of leases has not changed for this many lease intervals, the command assumes
/// that no more leases will move, and stops waiting for the node to get its share.
const MAX_IDLE_INTERVALS: u32 = 4;

/// List, drain, resume, add or remove the nodes of a running cluster
///
/// In the list, "share" is a node's number of leases divided by the average of the nodes that can
/// take leases: those that are up, not draining, and able to serve.
///
/// The commands that change a node wait until the leases have moved. Ctrl-C only ends the wait, and
/// the change continues. If the instance uses tokens or client certificates, these commands need
/// the role admin.
#[derive(Debug, Args)]
#[command(
    mut_args = |arg| arg.global(true),
    after_help = "Examples:
  leasehold nodes
  leasehold nodes drain node2
  leasehold nodes resume node2 --no-wait
  leasehold nodes remove b --url http://127.0.0.1:7117

Exit codes: 0 if the change is complete, 1 if it is refused or not complete in
time, 2 for wrong usage."
)]
pub(crate) struct Nodes {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    instance: InstanceArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Move the leases of a node to other nodes, and give it no new ones
    ///
    /// The node keeps its replicas. The drain stays in effect if the node restarts or another
    /// driver takes over. If no other node can take some of the leases, the node keeps them, and
    /// the command lists them.
    Drain(Change),
    /// End the drain of a node, so that it gets its share of the leases again
    Resume(Change),
    /// Add a new node, or a node that was removed
    ///
    /// A simulated node starts at once. A node process gets replicas and leases when it connects.
    Add(Change),
    /// Move the replicas and leases of a node to other nodes, and take it out of the cluster
    ///
    /// You can always remove a node that is down. You can't remove a running node if that would
    /// leave a partition without a replica that is up.
    ///
    /// The process of a removed node ends with exit code 0. Until you add the node again, any new
    /// process with its name ends with exit code 1.
    Remove(Change),
}

#[derive(Debug, Args)]
struct Change {
    /// Name of the node
    #[arg(value_parser = parse_name)]
    name: String,
    /// Return as soon as the change is stored
    #[arg(long)]
    no_wait: bool,
    /// Fail if the change is not complete after this time. The change itself continues
    #[arg(
        long,
        value_name = "TIME",
        default_value = "5m",
        conflicts_with = "no_wait",
        value_parser = duration::parse
    )]
    timeout: Duration,
}

impl Nodes {
    /// Whether the command lists the nodes, and changes none.
    pub(crate) const fn only_prints(&self) -> bool {
        self.command.is_none()
    }

    pub(crate) fn run(self) -> Result<(), CommandError> {
        let client = &self.instance.open()?;
        let json = self.json;
        match self.command {
            Some(Command::Drain(change)) => change.run(NodeCommand::Drain, client, json),
            Some(Command::Resume(change)) => change.run(NodeCommand::Resume, client, json),
            Some(Command::Add(change)) => change.run(NodeCommand::Add, client, json),
            Some(Command::Remove(change)) => change.run(NodeCommand::Remove, client, json),
            None => {
                let nodes: api::Nodes = client.get("/v1/nodes", &[])?;
                if json {
                    return print_with(|out| write_json(out, &nodes));
                }
                if let Some(warning) = client.status()?.compaction_warning {
                    crate::output::warn(warning);
                }
                let exchange: api::ExchangeStatus = client.get("/v1/peers", &[])?;
                print_with(|out| {
                    print_nodes(out, &nodes.nodes, nodes.lease_wait.as_deref())?;
                    let mut ended = exchange
                        .peers
                        .iter()
                        .filter_map(|peer| Some((&peer.name, peer.ended.as_ref()?)));
                    ended.try_for_each(|(name, why)| writeln!(out, "{name} is disconnected: {why}"))
                })
            }
        }
    }
}

impl Change {
    fn run(self, command: NodeCommand, client: &Client, json: bool) -> Result<(), CommandError> {
        client.change_node(&self.name, command)?;
        let (text, nodes) = if self.no_wait {
            (
                format!(
                    "{command} {}: stored; `leasehold nodes` shows the progress",
                    self.name
                ),
                client.get("/v1/nodes", &[])?,
            )
        } else {
            self.wait(client, command)?
        };
        print_with(|out| {
            if json {
                write_json(out, &nodes)
            } else {
                writeln!(out, "{text}")
            }
        })
    }

    /// Polls the instance until the change is complete, has failed, or `--timeout` has passed.
    /// Returns a sentence with the result, and the state of the nodes at that time.
    #[allow(clippy::disallowed_methods, reason = "it waits for a real process")]
    fn wait(
        &self,
        client: &Client,
        command: NodeCommand,
    ) -> Result<(String, api::Nodes), CommandError> {
        let settings: ClusterSettings = client.get("/v1/scenario", &[])?;
        let mut wait = Wait {
            command,
            name: &self.name,
            has_even_shares: settings.balance.by == BalancePolicy::Count,
            max_idle: MAX_IDLE_INTERVALS * settings.timings.lease_interval,
            last_change: None,
        };
        let add_hint = |error| {
            let hint = "The change is stored, and continues when a driver runs";
            CommandError::Failed(format!("{error}. {hint}"))
        };
        let started = monotonic();
        let bar = progress_bar("{wide_msg}");
        let _status_line = StatusLineGuard::new(&bar);
        let (mut complete_since, mut has_hinted) = (None, false);
        loop {
            let nodes: api::Nodes = client.get("/v1/nodes", &[]).map_err(add_hint)?;
            match wait.progress(&nodes) {
                // The node itself is done, but the new holders of its leases may not serve yet, for
                // example if the node was down. Wait a while longer until every partition has a
                // lease.
                Progress::Complete(text) => {
                    let status = client.status().map_err(add_hint)?;
                    let held: u64 = nodes.nodes.iter().map(|node| node.leases).sum();
                    let missing = status.groups.saturating_sub(held);
                    let waited = complete_since.get_or_insert_with(monotonic).elapsed();
                    if missing == 0 {
                        return Ok((text, nodes));
                    } else if waited > wait.max_idle / 2 {
                        let missing = counted(missing, "partition");
                        return Ok((
                            format!("{text}\nNo node reports a lease for {missing}."),
                            nodes,
                        ));
                    }
                }
                Progress::Failed(text) => return Err(CommandError::Failed(text)),
                Progress::Waiting(text) if started.elapsed() >= self.timeout => {
                    return Err(CommandError::Failed(format!(
                        "not complete after {}: {text}. The change continues; `leasehold nodes` shows it",
                        humantime::format_duration(self.timeout)
                    )));
                }
                Progress::Waiting(text) => {
                    // Without a terminal, a long wait gets one line.
                    if bar.is_hidden() && !has_hinted && started.elapsed() > wait.max_idle {
                        has_hinted = true;
                        print_message(&text);
                    }
                    let text = escape_control(&text);
                    bar.set_message(format!("{text} · {} s", started.elapsed().as_secs()));
                }
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Decides when a change is complete.
struct Wait<'a> {
    command: NodeCommand,
    name: &'a str,
    has_even_shares: bool,
    max_idle: Duration,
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
enum Progress {
    Waiting(String),
    Complete(String),
    Failed(String),
}

impl Wait<'_> {
    fn progress(&mut self, nodes: &api::Nodes) -> Progress {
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
        if trusted_in.is_some()
            || self
                .last_change
                .is_none_or(|count| count.leases != node.leases)
        {
            self.last_change = Some(LeaseCount {
                leases: node.leases,
                since: now,
            });
        }
        let is_idle = self
            .last_change
            .is_some_and(|count| now > count.since + self.max_idle);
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
fn describe_trust(node: &NodeStatus) -> Option<String> {
    let seconds = node.trusted_in_ms?.div_ceil(1_000);
    let name = &node.name;
    Some(format!(
        "{name} was unavailable recently: leases move to it in {seconds} s"
    ))
}

/// The number of leases that each node would have if they were spread evenly over the nodes that
/// can take leases. Leases that draining nodes must keep are not counted.
fn average(nodes: &[NodeStatus]) -> Option<f64> {
    let movable = |node: &NodeStatus| {
        let kept = node.kept.as_ref().map_or(0, |kept| kept.count);
        node.leases.saturating_sub(kept)
    };
    let leases: u64 = nodes.iter().map(movable).sum();
    let takers = nodes.iter().filter(|node| node.can_take_leases).count();
    (leases > 0 && takers > 0).then(|| leases as f64 / takers as f64)
}

fn print_nodes(
    out: &mut impl Write,
    nodes: &[NodeStatus],
    lease_wait: Option<&str>,
) -> io::Result<()> {
    if nodes.is_empty() {
        return writeln!(
            out,
            "No node has connected yet, or all are removed: start `leasehold node`."
        );
    }
    let average = average(nodes);
    Table::of(nodes)
        .left("node", |node| node.name.to_string())
        .left("availability zone", |node| {
            node.availability_zone.as_deref().unwrap_or("-").to_owned()
        })
        .only_if(nodes.iter().any(|node| node.availability_zone.is_some()))
        .left("state", |node| node.state.name().to_owned())
        .left("membership", |node| node.membership.name().to_owned())
        .right("leases", |node| match node.state {
            NodeState::Unknown => "?".to_owned(),
            _ => count(node.leases),
        })
        .right("share", |node| match average {
            Some(average) if node.state != NodeState::Unknown => {
                decimal(node.leases as f64 / average, 2)
            }
            _ => "-".to_owned(),
        })
        .write(out)?;
    for node in nodes {
        if let Some(text) = describe_trust(node).filter(|_| node.membership == MemberState::Member)
        {
            writeln!(out, "{text}")?;
        }
        if let Some(kept) = &node.kept {
            let leases = counted(kept.count, "lease");
            let groups = list_groups(&kept.groups, kept.count as usize);
            writeln!(
                out,
                "{} keeps {leases} that no other node can take:\n  {groups}",
                node.name
            )?;
        }
    }
    if let Some(wait) = lease_wait {
        writeln!(out, "{wait}")?;
        writeln!(
            out,
            "a node that you stop now hands over its leases after that"
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use leasehold_daemon::status::KeptLeases;

    use super::*;
    use crate::output::assert_fits_80_columns;

    fn node(name: &str, state: NodeState, membership: MemberState, leases: u64) -> NodeStatus {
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
    fn table_fits_80_columns() {
        let mut node = node(
            "cache-node-0012.rack",
            NodeState::WrongClock,
            MemberState::Draining,
            16_777_216,
        );
        let groups = vec!["table/1000/100".parse().unwrap(); 100];
        node.kept = Some(KeptLeases {
            count: 16_777_216,
            groups,
        });
        let mut text = Vec::new();
        let wait = "new leases wait up to 126.0 s, because writes to the store were interrupted";
        print_nodes(&mut text, &[node], Some(wait)).unwrap();
        let text = String::from_utf8(text).unwrap();
        assert!(text.contains(wait), "{text}");
        assert_fits_80_columns(&text);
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
        assert_eq!(
            progress(
                NodeCommand::Drain,
                &[
                    (0, NodeState::Up, member, 9),
                    (11, NodeState::Up, member, 9)
                ]
            ),
            "wf"
        );
        let resume = [
            (0, NodeState::Up, member, 0),
            (9, NodeState::Up, member, 30),
            (15, NodeState::Up, member, 30),
            (16, NodeState::Up, member, 50),
        ];
        assert_eq!(progress(NodeCommand::Resume, &resume), "wwwc");
        assert_eq!(
            progress(
                NodeCommand::Resume,
                &[
                    (0, NodeState::Up, member, 30),
                    (11, NodeState::Up, member, 30)
                ]
            ),
            "wc"
        );
    }
}
