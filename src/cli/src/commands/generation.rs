//! What `restore` and `init --cluster-id` share: they begin a new generation of a cluster.
//!
//! A new generation is only safe if all old drivers are stopped, and if the new drivers wait until
//! the old leases have expired. This module asks the operator to confirm the first, and explains
//! how long the partitions stay unserved.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use clap::Args;
use leasehold_format::model::identity::ClusterId;
use leasehold_format::model::ids::NodeName;
use leasehold_metadata::catalog::duration::parse_millis;
use leasehold_metadata::start::{Confirmation, LEASE_INTERVALS};
use leasehold_text::duration::duration_text;

use crate::args::input_file::read_line;
use crate::output::{CommandError, Context, wrapped_text};

/// What the operator knows of the previous generation.
#[derive(Debug, Args)]
pub(crate) struct GenerationArgs {
    /// The longest --lease-interval that the lost cluster has had. If you restore a backup, only
    /// the time since the backup counts. The drivers grant no new leases until leases of this
    /// length have expired. If the value is too low, two nodes can serve the same partition
    /// [default: 2m, the longest possible]
    #[arg(long, value_name = "DURATION", value_parser = parse_lease_interval)]
    pub longest_lease: Option<Duration>,
}

impl GenerationArgs {
    /// The message that says how long the first driver of the new generation waits before it grants
    /// leases, and which assumption about the old lease interval that time is based on.
    pub(crate) fn describe_wait(&self, wait: Duration) -> String {
        let wait = format!(
            "Once a driver has become active, new leases wait for about {}",
            duration_text(Duration::from_secs(wait.as_secs()))
        );
        match self.longest_lease {
            Some(interval) => format!(
                "{wait}.\nThat is safe if the lost cluster had no --lease-interval above {}.",
                duration_text(interval)
            ),
            None => format!(
                "{wait},\nuntil the longest possible leases have expired. --longest-lease shortens that."
            ),
        }
    }
}

/// The message that says for which nodes the drivers of the new generation wait, and how to end
/// that wait. `None` if the cluster record lists no node.
pub(crate) fn describe_known_nodes(
    nodes: &[NodeName],
    replace_after: Option<Duration>,
) -> Option<String> {
    if nodes.is_empty() {
        return None;
    }
    let wait = match replace_after {
        Some(time) => format!("for {}, or until you remove them", duration_text(time)),
        None => "until you remove them".to_owned(),
    };
    let text = wrapped_text(&format!(
        "The cluster expects these nodes: {}. If some are gone, the partitions that have no other \
         replica stay unserved {wait}. The log of the driver then names those nodes. To remove one \
         that is gone, run:",
        nodes.join(", ")
    ));
    Some(format!(
        "{text}\n  leasehold nodes remove NAME --url DRIVER"
    ))
}

fn parse_lease_interval(text: &str) -> Result<Duration, String> {
    let interval = parse_millis(text).map_err(|error| error.to_string())?;
    if LEASE_INTERVALS.contains(&interval) {
        return Ok(interval);
    }
    let [min, max] = [*LEASE_INTERVALS.start(), *LEASE_INTERVALS.end()].map(duration_text);
    Err(format!("expected a lease interval from {min} to {max}"))
}

/// Asks on the terminal whether all drivers of the cluster are stopped. With `offers_copy`, the
/// operator may instead choose to make a copy with a new cluster id.
///
/// # Errors
/// If the answer is no, or if there is no terminal.
pub(crate) fn ask_drivers_stopped(
    id: ClusterId,
    offers_copy: bool,
) -> Result<Confirmation, CommandError> {
    let action = format!("begins a new generation of cluster {id}");
    let risk = "If one of its old drivers still runs, two nodes can serve the same partition.";
    if !io::stdin().is_terminal() {
        let copy = if offers_copy {
            "\nFor a drill beside the running cluster, make a copy with --new-cluster-id."
        } else {
            ""
        };
        return Err(CommandError::Usage(format!(
            "this {action}\n{risk}\nStop them all, and confirm that with --yes. Nothing was changed.{copy}"
        )));
    }
    let question = if offers_copy {
        "For a drill beside the running cluster, answer c: that makes a copy with a new\ncluster id.\nAre all old drivers stopped? [y/N/c] "
    } else {
        "Are all old drivers stopped? [y/N] "
    };
    let _ = write!(io::stderr(), "This {action}\n{risk}\n{question}");
    let mut answer = Vec::new();
    read_line(&mut io::stdin().lock(), &mut answer).context("standard input")?;
    match &*String::from_utf8_lossy(&answer).trim().to_lowercase() {
        "y" | "yes" => Ok(Confirmation::DriversStopped),
        "c" | "copy" if offers_copy => Ok(Confirmation::NewClusterId),
        _ => Err(CommandError::Failed(
            "not confirmed; nothing was changed".to_owned(),
        )),
    }
}
