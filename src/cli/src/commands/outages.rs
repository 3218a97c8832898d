//! `leasehold outages`: lists the recorded outages, or explains one.
//!
//! The drivers store an outage record for each outage. The command reads these from a running
//! instance or from the store.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use clap::Args;
use leasehold_daemon::server::api::OutageDetails;
use leasehold_daemon::server::api::outages::{OutageQuery, OutagesQuery};
use leasehold_format::model::ids::GroupSelection;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_input::time::PastTime;
use leasehold_metadata::catalog::node_names::check_node;
use leasehold_metadata::outages::Outage;
use leasehold_metadata::records::outages;
use leasehold_text::duration::rounded_duration;

use crate::args::range::TimeRangeArgs;
use crate::args::source::{Source, SourceArgs, read_error};
use crate::commands::leases::has_lease;
use crate::output::outage_table::{marked_duration, outage_table};
use crate::output::{
    self, CommandError, count, counted, more_in_json, utc, utc_seconds, wrapped_list, wrapped_text,
};

/// Number of tables and zones that `--explain` names without `--json`.
const MAX_TABLES: usize = 12;

/// Show when partitions were not served, and why
///
/// The command prints one line for each outage, including those of earlier runs and of an imported
/// history. The outages are sorted by their start, but numbered in the order in which they were
/// detected. The command queries the instance that runs on the data directory. If there is none, it
/// reads the directory itself.
///
/// A simulation measures when the partitions were really not served. In a real cluster, the times
/// are the estimate of the active driver. The driver records an outage when a lease has expired, or
/// when a node reports that it did not serve, so after a crash that takes a few seconds. In both
/// cases the driver infers the cause from what it has observed. A planned move of leases counts as
/// an outage only if it takes more than a second.
///
/// The store keeps the newest 10,000 outages, up to a total size of 16 MiB.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    leasehold outages --since 1d\n  \
    leasehold outages table/7 --node node2 --json\n  \
    leasehold outages --explain 3")]
pub(crate) struct Outages {
    /// Show only outages of this table, distribution zone or partition, for example table/7,
    /// zone/1 or table/7/3
    #[arg(value_name = "ID")]
    group: Option<GroupSelection>,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    range: TimeRangeArgs,
    /// Show only outages that affected the leases of this node
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Show the timeline and the tables of the outage with this number
    #[arg(long, value_name = "N", conflicts_with_all = ["group", "since", "until", "node"])]
    explain: Option<u64>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Outages {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let source = self.source.open()?;
        let now = cluster_time(&source)?;
        if let Some(number) = self.explain {
            let details = source.ask(&OutageQuery { number })?;
            return if self.json {
                output::print_json(&details)
            } else {
                output::print(&explain(&details, now))
            };
        }
        let (since, until) = self.range.resolve(now)?;
        let list = source.ask(&OutagesQuery {
            since: Some(PastTime::At(since)),
            until: until.map(PastTime::At),
            node: self.node.clone(),
            group: self.group,
        })?;
        if let Some(error) = &list.error {
            output::warn(format_args!("only open outages are listed: {error}"));
        }
        if let (Some(node), []) = (&self.node, &list.outages[..]) {
            check_node(node, &source.nodes()?)
                .map_err(|reason| CommandError::Usage(format!("--node: {reason}")))?;
        }
        if let (Some(group), []) = (self.group, &list.outages[..])
            && matches!(has_lease(&source, group), Ok(false))
        {
            output::warn(format_args!(
                "{group} has no lease: it does not exist, or was dropped"
            ));
        }
        // Read the time again, because the query may have taken seconds on a slow store, and open
        // outages are counted until now.
        let now = cluster_time(&source)?;
        if self.json {
            return output::print_json(&list);
        }
        let is_filtered = !self.range.is_unlimited() || self.node.is_some() || self.group.is_some();
        let mut text = match (&list.outages[..], is_filtered) {
            ([], true) => "No recorded outage matches.\n".to_owned(),
            ([], false) => "No outage is recorded.\n".to_owned(),
            (outages, _) => {
                let table = outage_table(outages, ("began (UTC)", &utc_seconds), now);
                format!("{table}\n{}", summarize(outages, now))
            }
        };
        text.extend(list.note.map(|note| wrapped_text(&note) + "\n"));
        if list.deleted > 0 {
            let deleted = counted(list.deleted, "outage");
            text += &format!(
                "Not listed: {deleted}, either too old or damaged (see `leasehold verify`).\n"
            );
        }
        output::print(&text)
    }
}

/// The time until which an outage that has not ended is counted. Without a running instance, it is
/// the later of the last heartbeat and the time stored with the outage records, because these can
/// be written long after the last heartbeat.
pub(super) fn cluster_time(source: &Source) -> Result<ClusterTime, CommandError> {
    let time = source.cluster_time()?;
    let Source::Store(store) = source else {
        return Ok(time);
    };
    let stored = outages::read_stored(&**store).map_err(|error| read_error(error.into()))?;
    Ok(time.max(stored.progress.time))
}

/// The time during which there was at least one outage.
fn total_duration(outages: &[Outage], now: ClusterTime) -> Duration {
    let period = |outage: &Outage| (outage.from, outage.to.unwrap_or(now));
    let mut periods: Vec<_> = outages.iter().map(period).collect();
    periods.sort_unstable();
    let (mut total, mut counted_until) = (Duration::ZERO, ClusterTime::ZERO);
    for (from, to) in periods {
        total += to - from.max(counted_until);
        counted_until = counted_until.max(to);
    }
    total
}

/// The number of outages, their durations and their causes.
fn summarize(outages: &[Outage], now: ClusterTime) -> String {
    let Some(longest) = outages.iter().max_by_key(|outage| outage.duration(now)) else {
        return String::new();
    };
    let is_exact = |outage: &Outage| outage.to.is_some() && !outage.at_least;
    let is_exact = outages.iter().all(is_exact);
    let mut text = format!(
        "{} lasted {}{} in total.\nUse `--explain {}` to see the longest, which lasted {}.\n",
        counted(outages.len() as u64, "outage"),
        if is_exact { "" } else { "at least " },
        rounded_duration(total_duration(outages, now)),
        longest.number,
        marked_duration(longest, now),
    );
    let mut causes = BTreeMap::<_, u64>::new();
    for outage in outages {
        *causes.entry(outage.cause).or_default() += 1;
    }
    if causes.len() < outages.len() {
        let causes = causes
            .iter()
            .map(|(cause, n)| format!("{cause} {}", count(*n)));
        let causes = ["by cause:".to_owned()].into_iter().chain(causes);
        let _ = writeln!(text, "{}", wrapped_list(causes));
    }
    text
}

fn explain(details: &OutageDetails, now: ClusterTime) -> String {
    let outage = &details.outage;
    let length = rounded_duration(outage.duration(now));
    let mut text = format!(
        "outage {}: {}, {}\n{} UTC, {}\n\n{}\n\n",
        outage.number,
        outage.cause,
        counted(outage.partitions, "partition"),
        utc(outage.from),
        match (outage.to, outage.at_least) {
            (None, _) => format!(
                "for {length} so far; {} still not served",
                count(outage.unserved)
            ),
            (_, true) => format!("for at least {length}"),
            (_, false) => format!("for {length}"),
        },
        wrapped_text(&details.explanation),
    );
    for step in &details.timeline {
        let sign = if step.time < outage.from { '-' } else { '+' };
        let offset = step.time.abs_diff(outage.from).millis() as f64 / 1e3;
        let line = format!("{:>11}  {}", format!("{sign}{offset:.3} s"), step.text);
        let _ = match &step.setting {
            None => writeln!(text, "{line}"),
            Some(setting) if line.chars().count() <= 52 && setting.len() <= 26 => {
                writeln!(text, "{line:<52}  {setting}")
            }
            Some(setting) => writeln!(text, "{line}\n{:15}{setting}", ""),
        };
    }
    if !outage.nodes.is_empty() {
        let names = wrapped_list(outage.nodes.iter().map(ToString::to_string));
        text += &format!("\nNodes that held the leases:\n{names}\n");
    }
    let mut tables: Vec<_> = details.tables.iter().collect();
    tables.sort_by_key(|table| std::cmp::Reverse(table.partitions));
    let (shown, others) = tables.split_at(tables.len().min(MAX_TABLES));
    let shown = shown
        .iter()
        .map(|table| format!("{} ({})", table.table, count(table.partitions)));
    text += "\nTables and distribution zones, with the number of affected partitions:\n";
    text + &wrapped_list(shown) + "\n" + &more_in_json(others.len())
}

#[cfg(test)]
mod tests {
    use leasehold_metadata::outages::OutageCause;

    use super::*;

    #[test]
    fn total_counts_overlapping_outages_once() {
        let periods = [
            (30, Some(35)),
            (10, Some(20)),
            (12, Some(14)),
            (15, Some(22)),
            (33, None),
        ];
        let outages = periods.map(|(from, to)| Outage {
            number: 1,
            from: ClusterTime::from_millis(from),
            to: to.map(ClusterTime::from_millis),
            partitions: 1,
            nodes: Vec::new(),
            cause: OutageCause::NodeLost,
            at_least: false,
            is_measured: true,
            unserved: 0,
        });
        assert_eq!(
            total_duration(&outages, ClusterTime::from_millis(40)),
            Duration::from_millis(12 + 10)
        );
    }
}
