//! `leasehold nodes`: lists the nodes, and drains, resumes, adds or removes one.
//!
//! The command sends a change to the running instance. It then polls `/v1/nodes` until the leases
//! have moved, and [`Wait`] decides from each answer whether the change is complete.

mod wait;

use std::io::{self, Write};
use std::thread;
use std::time::Duration;

use clap::{Args, Subcommand};
use leasehold_daemon::api_client::Client;
use leasehold_daemon::server::api;
use leasehold_daemon::status::{NodeState, NodeStatus};
use leasehold_embed::clock::monotonic;
use leasehold_metadata::catalog::command::NodeCommand;
use leasehold_metadata::catalog::members::{MemberState, list_groups};
use leasehold_metadata::catalog::settings::ClusterSettings;
use leasehold_text::duration;

use crate::args::parse_name;
use crate::args::source::InstanceArgs;
use crate::commands::nodes::wait::{Progress, Wait, average, describe_trust};
use crate::output::live::progress_bar;
use crate::output::{
    CommandError, StatusLineGuard, Table, count, counted, decimal, escape_control, print_message,
    print_with, write_json,
};

/// How often the progress is fetched.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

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
            let name = &self.name;
            let text = format!("{command} {name}: stored; `leasehold nodes` shows the progress");
            (text, client.get("/v1/nodes", &[])?)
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
        let mut wait = Wait::new(command, &self.name, &settings);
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
                        let text = format!("{text}\nNo node reports a lease for {missing}.");
                        return Ok((text, nodes));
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
            let keeps = format!("keeps {leases} that no other node can take");
            writeln!(out, "{} {keeps}:\n  {groups}", node.name)?;
        }
    }
    if let Some(wait) = lease_wait {
        let note = "a node that you stop now hands over its leases after that";
        writeln!(out, "{wait}\n{note}")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use leasehold_daemon::status::KeptLeases;

    use super::*;
    use crate::commands::nodes::wait::tests::node;
    use crate::output::assert_fits_80_columns;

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
}
