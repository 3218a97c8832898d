//! The table of outages that `outages` and `check` print.

use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::outages::Outage;
use leasehold_text::duration::rounded_duration;

use crate::output::{Table, count};

/// The widest that the column of node names can be if the table is to fit into 80 columns.
const MAX_NODES_WIDTH: usize = 12;

/// The duration of an outage until `now`, with `>` if it has not ended, and `≥` if it may have been
/// longer.
pub(crate) fn marked_duration(outage: &Outage, now: ClusterTime) -> String {
    let mark = match (outage.to, outage.at_least) {
        (None, _) => ">",
        (_, true) => "≥",
        _ => "",
    };
    format!("{mark}{}", rounded_duration(outage.duration(now)))
}

/// A table with one line for each outage, followed by a legend of its marks. `begin` has the title
/// of the column with the start times, and the function that formats them. The duration of an
/// outage that has not ended is counted until `now`.
pub(crate) fn outage_table(
    outages: &[Outage],
    begin: (&str, &dyn Fn(ClusterTime) -> String),
    now: ClusterTime,
) -> String {
    let table = Table::of(outages)
        .right("#", |outage| outage.number.to_string())
        .left(begin.0, |outage| begin.1(outage.from))
        .right("duration", |outage| marked_duration(outage, now))
        .right("partitions", |outage| {
            count(outage.to.map_or(outage.unserved, |_| outage.partitions))
        })
        .left("cause", |outage| outage.cause.to_string())
        .left("nodes", |outage| match outage.nodes.join(",") {
            names if names.chars().count() <= MAX_NODES_WIDTH => names,
            names if outage.nodes.len() == 1 => {
                let (name, half): (Vec<_>, _) = (names.chars().collect(), MAX_NODES_WIDTH / 2);
                let start = &name[..half];
                let end = &name[name.len() + 1 - half..];
                start.iter().chain(&['…']).chain(end).collect()
            }
            _ => format!("{} nodes", outage.nodes.len()),
        });
    let mut text = table.text();
    if outages.iter().any(|outage| outage.to.is_none()) {
        text.push_str("> marks an outage that has not ended. Its row counts the partitions that are\nstill not served.\n");
    }
    let may_be_longer = |outage: &Outage| outage.at_least && outage.to.is_some();
    if outages.iter().any(may_be_longer) {
        text.push_str("≥ marks an outage that may have been longer, for example because it is not\nknown when the \
         node failed.\n");
    }
    if outages.iter().any(|outage| !outage.is_measured) {
        text.push_str(
            "These times are estimates, because a driver can't see what its nodes serve. For\n\
             example, a node that was only cut off served for longer than it seems.\n",
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use leasehold_metadata::outages::OutageCause;

    use super::*;
    use crate::output::{assert_fits_80_columns, utc_seconds};

    #[test]
    fn table_fits_80_columns() {
        let outage = |to, nodes: &[&str]| Outage {
            number: 9_999,
            from: ClusterTime::from_millis(1_774_000_000_000),
            to,
            partitions: 10_000_000,
            nodes: nodes.iter().map(|name| (*name).into()).collect(),
            cause: OutageCause::StoreLostWrites,
            unserved: 0,
            at_least: true,
            is_measured: false,
        };
        let end = ClusterTime::from_millis(1_774_003_599_000);
        let outages = [
            outage(None, &["ignite-node-with-a-long-name-7"]),
            outage(Some(end), &["node1"; 1_000]),
        ];
        let now = ClusterTime::from_millis(1_774_080_000_000);
        let text = outage_table(&outages, ("began (UTC)", &utc_seconds), now);
        assert_fits_80_columns(&text);
        assert!(
            text.contains("ignite…ame-7") && text.contains("≥59m 59s"),
            "{text}"
        );
    }
}
