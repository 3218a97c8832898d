//! `leasehold leases`: prints leases, or follows their changes with `--watch`.
//!
//! The leases come from a running instance or straight from a store. They can also be read at an
//! earlier revision or time, as long as the store keeps that history.

mod text;

use std::io::{self, IsTerminal, Write};
use std::num::NonZero;

use clap::Args;
use leasehold_daemon::api_client::Client;
use leasehold_daemon::live_event::LeaseInfo;
use leasehold_daemon::server::api::leases::{LeaseQuery, LeasesQuery};
use leasehold_daemon::server::api::{self, LeaseDetails};
use leasehold_format::model::ids::{GroupId, GroupSelection, NodeName};
use leasehold_format::model::lease::LeaseState;
use leasehold_format::model::time::{ClusterTime, MILLISECOND};
use leasehold_input::time::PastTime;
use leasehold_metadata::catalog::node_names::check_node;
use leasehold_metadata::reports::lease_entries;
use leasehold_metadata::reports::sizes::SizeRequest;
use serde::Deserialize;

use crate::args::input_file::{read_line, warn_of_doubt};
use crate::args::parse_revision;
use crate::args::source::{Source, SourceArgs};
use crate::commands::leases::text::{describe_change, print_list, print_one};
use crate::output::live::exit_on_signal;
use crate::output::{
    CommandError, count, counted, print_message, print_with, utc, warn, write_json,
};

/// How often the leases are read before the command gives up. A list of several pages fails if the
/// instance compacts its revision before the last page is read.
const MAX_ATTEMPTS: u32 = 3;

/// Show the holder and state of leases
///
/// The command queries the instance that runs on the data directory. If there is none, it reads the
/// directory itself. The exit code is 1 if the given partition or table has no lease.
///
/// Each lease is shown with its state at the last stored time: accepted, waiting (its holder has
/// not accepted it yet), denied (it will not be renewed) or expired. Times are relative to cluster
/// time, which can differ from the clock of this machine.
///
/// With --watch, the command ends with exit code 1 if the instance ends or sends nothing for 40 s.
/// It does not reconnect, because it could not get the events that it has missed. To continue, read
/// all leases and then watch again.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    leasehold leases table/7\n  \
    leasehold leases table/7/3 --at 10m\n  \
    leasehold leases --revision 1200\n  \
    leasehold leases --holder node1 --json\n  \
    leasehold leases --watch\n  \
    leasehold leases --store etcd://127.0.0.1:2379/prod")]
pub(crate) struct Leases {
    /// Show only this table, distribution zone or partition, for example table/7, zone/1 or
    /// table/7/3
    #[arg(value_name = "ID")]
    selection: Option<GroupSelection>,
    #[command(flatten)]
    source: SourceArgs,
    /// Show only leases of this node
    #[arg(long, value_name = "NAME")]
    holder: Option<String>,
    /// Show the leases at this revision. This works only as long as the store keeps that history
    #[arg(long, value_name = "R", conflicts_with = "watch",
          value_parser = parse_revision)]
    revision: Option<u64>,
    /// Show the leases at this cluster time. Write 10m for ten minutes ago, or a time in UTC such
    /// as 2026-12-23T06:22:28. This works only as long as the store keeps that history
    #[arg(long, value_name = "TIME", conflicts_with_all = ["revision", "watch"])]
    at: Option<PastTime>,
    /// Print each new leaseholder and each expired lease until interrupted
    #[arg(long)]
    watch: bool,
    /// Show more columns: times in UTC, and the proposed next leaseholder
    #[arg(long, conflicts_with = "json")]
    wide: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Leases {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let holder = self.holder.as_deref();
        if self.watch {
            let client = self.source.instance()?;
            self.check_holder(|| Ok(client.nodes()?))?;
            return self.follow(&client);
        }
        let source = self.source.open()?;
        let at = self.at.map(|at| find_revision(&source, at)).transpose()?;
        let revision = at.map_or(self.revision, |(revision, _)| Some(revision));
        // The last line names the time that states and relative times refer to.
        let print_time = |out: &mut dyn Write, time, revision| {
            let time = utc(ClusterTime::from_millis(time));
            let time = match (at, &source) {
                (Some(_), _) => format!("at {time} UTC"),
                (None, Source::Instance(_)) => format!("cluster time {time} UTC"),
                (None, Source::Store(_)) => format!("cluster time {time} UTC, the last heartbeat"),
            };
            writeln!(out, "{time}; revision {}", count(revision))
        };
        let Some(GroupSelection::Group(group)) = self.selection else {
            let mut list = self.list(&source, revision)?;
            warn_of_doubt(list.doubt.as_deref());
            if let Some((_, time)) = at {
                list.time = time.millis();
                for entry in &mut list.leases {
                    entry.state = LeaseState::at(&entry.lease, time);
                }
            }
            return print_with(|out| {
                if self.json {
                    print_json(out, &list)
                } else {
                    print_list(out, &list, self.wide)?;
                    print_time(out, list.time, list.revision)
                }
            });
        };
        let mut lease = source.ask(&LeaseQuery { group, revision })?;
        if let Some((_, time)) = at {
            lease = LeaseDetails {
                doubt: lease.doubt,
                ..LeaseDetails::new(lease.revision, time, lease.lease)
            };
        }
        warn_of_doubt(lease.doubt.as_deref());
        if let Some(holder) = holder.filter(|name| **name != *lease.lease.holder_name) {
            self.check_holder(|| source.nodes())?;
            return Err(CommandError::Failed(format!(
                "{group} is not held by {holder}, but by {}",
                lease.lease.holder_name
            )));
        }
        print_with(|out| {
            if self.json {
                write_json(out, &lease)
            } else {
                print_one(out, &lease)?;
                print_time(out, lease.time, lease.revision)
            }
        })
    }

    /// The selected leases, now or at a revision.
    fn list(&self, source: &Source, revision: Option<u64>) -> Result<api::Leases, CommandError> {
        let holder = self.holder.as_deref();
        let list = read_all(source, holder, revision);
        // Check the name in `--holder` only if no lease was found, because a node that was removed
        // from the cluster can still have leases.
        if !list.as_ref().is_ok_and(|list| !list.leases.is_empty()) {
            self.check_holder(|| source.nodes())?;
        }
        let mut list = list?;
        list.leases.retain(|entry| self.selects(entry.lease.group));
        match self.selection {
            Some(GroupSelection::Object(object)) if list.leases.is_empty() => {
                let on = holder.map(|name| format!(" on {name}")).unwrap_or_default();
                Err(CommandError::Failed(format!("{object} has no lease{on}")))
            }
            _ => Ok(list),
        }
    }

    fn selects(&self, group: GroupId) -> bool {
        self.selection.is_none_or(|selection| match selection {
            GroupSelection::Object(object) => object == group.into(),
            GroupSelection::Group(selected) => selected == group,
        })
    }

    /// Checks that `--holder` is one of the cluster's nodes.
    fn check_holder(
        &self,
        nodes: impl FnOnce() -> Result<Vec<NodeName>, CommandError>,
    ) -> Result<(), CommandError> {
        let Some(holder) = &self.holder else {
            return Ok(());
        };
        check_node(holder, &nodes()?)
            .map_err(|reason| CommandError::Usage(format!("--holder: {reason}")))
    }
}

/// Whether a table, zone or partition has a lease now.
pub(super) fn has_lease(source: &Source, selection: GroupSelection) -> Result<bool, CommandError> {
    let list = read_all(source, None, None)?;
    let range = selection.range();
    let mut groups = list.leases.iter().map(|entry| entry.lease.group);
    Ok(groups.any(|group| range.contains(&group)))
}

/// Resolves `--at`. Returns the revision of the last batch that was stored at or before that time,
/// and the time as an absolute cluster time.
fn find_revision(source: &Source, at: PastTime) -> Result<(u64, ClusterTime), CommandError> {
    let now = source.cluster_time()?;
    let time = at.resolve(now);
    if time > now {
        return Err(CommandError::Failed(format!(
            "{} UTC is in the future: the cluster time is {} UTC",
            utc(time),
            utc(now)
        )));
    }
    let until = time + MILLISECOND;
    if let Some(row) = source.last_size_record(until)? {
        return Ok((row.revision, time));
    }
    let earlier = source.size_report(SizeRequest::between(ClusterTime::ZERO, Some(until)))?;
    Err(CommandError::Failed(match earlier.merged {
        None => format!("no leases had been stored at {} UTC", utc(time)),
        Some(_) => format!(
            "the history of {} UTC is deleted.\nThe flag --retain of `run` and `driver` sets how long it is kept",
            utc(time)
        ),
    }))
}

/// Reads all pages of the leases, now or at a revision. All pages show the same revision.
fn read_all(
    source: &Source,
    holder: Option<&str>,
    at: Option<u64>,
) -> Result<api::Leases, CommandError> {
    let read_page = |after| {
        source.ask(&LeasesQuery {
            after,
            limit: NonZero::new(u32::MAX as usize),
            holder: holder.map(str::to_owned),
            revision: at.and_then(NonZero::new),
        })
    };
    let read_rest = |mut list: api::Leases| {
        while let Some(after) = list.next {
            let page = read_page(Some(after))?;
            let is_repeated = page.next.is_some_and(|next| next.id <= after.id);
            if page.revision != list.revision || is_repeated {
                let why = "the pages of the leases don't fit together: check that the instance has \
                           this release, and that no proxy drops the parameters of /v1/leases";
                return Err(CommandError::Failed(why.to_owned()));
            }
            list.next = page.next;
            list.leases.extend(page.leases);
        }
        Ok(list)
    };
    for _ in 1..MAX_ATTEMPTS {
        if let Ok(list) = read_rest(read_page(None)?) {
            return Ok(list);
        }
    }
    read_rest(read_page(None)?)
}

/// Prints the response of `GET /v1/leases` without `next`, and with one lease per line.
fn print_json(out: &mut dyn Write, list: &api::Leases) -> io::Result<()> {
    let api::Leases { revision, time, .. } = list;
    write!(
        out,
        "{{\"revision\":{revision},\"time\":{time},\"leases\":["
    )?;
    lease_entries::write_elements(out, &list.leases)?;
    out.write_all(b"\n]")?;
    if let Some(doubt) = &list.doubt {
        out.write_all(b",\"doubt\":")?;
        serde_json::to_writer(&mut *out, doubt)?;
    }
    out.write_all(b"}\n")
}

/// The events of `/v1/events` that `leases --watch` prints.
#[derive(Debug, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
enum WatchEvent {
    /// A lease was accepted.
    Elected(LeaseInfo),
    /// An accepted lease has ended.
    Expired(LeaseInfo),
    /// The client has read the stream too slowly.
    Lagged {
        /// Number of skipped events.
        lost: u64,
    },
    /// Any other event.
    #[serde(other)]
    Other,
}

impl Leases {
    /// Prints lease events until interrupted. Fails when the instance ends or sends nothing more.
    fn follow(&self, client: &Client) -> Result<(), CommandError> {
        exit_on_signal()?;
        let failed = |why: &dyn std::fmt::Display| CommandError::with_context(client.url(), why);
        let mut events = client.stream("/v1/events")?;
        if std::io::stderr().is_terminal() {
            print_message(&format!("watching {}; stop with Ctrl-C", client.url()));
        }
        let broken = |error| failed(&format!("the event stream broke: {error}"));
        let mut bytes = Vec::new();
        while read_line(&mut events, &mut bytes).map_err(broken)? > 0 {
            let line = String::from_utf8_lossy(&bytes).into_owned();
            bytes.clear();
            // The other lines of a server-sent event are its name and its id.
            let Some(data) = line.trim_end().strip_prefix("data: ") else {
                continue;
            };
            let event = serde_json::from_str(data).map_err(|error| failed(&error))?;
            let (name, change) = match event {
                WatchEvent::Elected(change) => ("elected", change),
                WatchEvent::Expired(change) => ("expired", change),
                WatchEvent::Lagged { lost } => {
                    let events = counted(lost, "event");
                    warn(format!("the output is too slow: {events} skipped"));
                    continue;
                }
                WatchEvent::Other => continue,
            };
            let holder = self.holder.as_deref();
            let has_other_holder = holder.is_some_and(|name| *name != *change.lease.holder_name);
            if has_other_holder || !self.selects(change.lease.group) {
                continue;
            }
            print_with(|out| {
                if self.json {
                    writeln!(out, "{data}")
                } else {
                    writeln!(out, "{}", describe_change(name, &change, self.wide))
                }
            })?;
        }
        Err(failed(&"the instance has ended"))
    }
}
