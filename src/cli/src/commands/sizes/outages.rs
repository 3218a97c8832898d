//! The outages on the page of `sizes --html`: their marks in the charts, and their table.

use std::cmp::Reverse;

use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::outages::Outage;
use leasehold_metadata::records::outages::OutageList;
use maud::Markup;

use crate::commands::sizes::time_axis::TimeAxis;
use crate::output::outage_table::marked_duration;
use crate::output::page::chart::{Position, bar};
use crate::output::page::{row, section, table};
use crate::output::{count, counted, first_names, utc_seconds};

/// The charts mark only the longest outages, to keep the page small.
const MAX_MARKED: usize = 500;

const MAX_LISTED: usize = 20;

/// The outages of a page.
pub(super) struct PageOutages<'a> {
    pub list: &'a OutageList,
    /// The time until which an outage that has not ended is counted.
    pub now: ClusterTime,
}

impl PageOutages<'_> {
    /// The longest outages, in the order of their starts.
    fn longest(&self, max: usize) -> Vec<&Outage> {
        let mut outages: Vec<_> = self.list.outages.iter().collect();
        outages.sort_by_key(|outage| Reverse(outage.duration(self.now)));
        outages.truncate(max);
        outages.sort_by_key(|outage| outage.from);
        outages
    }

    /// A band for each outage. Its outline keeps a short outage visible.
    pub(super) fn marks(&self, axis: TimeAxis) -> Vec<Markup> {
        let marks = self.longest(MAX_MARKED).into_iter().map(|outage| {
            let x = axis.position(outage.from);
            // A browser draws nothing for a rectangle without a width.
            let width = (axis.position(outage.to.unwrap_or(axis.last)) - x).max(0.01);
            let tooltip = format!(
                "Outage {} ({}) of {}: {} from {}",
                outage.number,
                outage.cause,
                counted(outage.partitions, "partition"),
                marked_duration(outage, self.now),
                utc_seconds(outage.from)
            );
            bar("outage", Position { x, y: 0.0 }, width, &tooltip)
        });
        marks.collect()
    }

    pub(super) fn section(&self) -> Markup {
        let outages = &self.list.outages;
        let mut sentences = Vec::new();
        if outages.is_empty() {
            sentences.push("No outage is recorded in this time.".to_owned());
        }
        for (max, verb) in [
            (MAX_LISTED, "The table lists"),
            (MAX_MARKED, "The charts mark"),
        ] {
            if outages.len() > max {
                let all = counted(outages.len() as u64, "outage");
                sentences.push(format!("{verb} the {max} longest of {all}."));
            }
        }
        if outages.iter().any(|outage| outage.to.is_none()) {
            sentences.push("> marks an outage that has not ended.".to_owned());
        }
        let may_be_longer = |outage: &Outage| outage.at_least && outage.to.is_some();
        if outages.iter().any(may_be_longer) {
            sentences.push("≥ marks an outage that may have been longer.".to_owned());
        }
        if outages.iter().any(|outage| !outage.is_measured) {
            let text = "The times are estimates, because a driver can't see what its nodes serve.";
            sentences.push(text.to_owned());
        }
        sentences.extend(self.list.note.clone());
        if self.list.deleted > 0 {
            let deleted = counted(self.list.deleted, "outage");
            sentences.push(format!("Not shown: {deleted}, either too old or damaged."));
        }
        let table = (!outages.is_empty()).then(|| self.table());
        section("Outages", &sentences.join(" "), table.unwrap_or_default())
    }

    fn table(&self) -> Markup {
        let header = [
            "#",
            "began (UTC)",
            "duration",
            "partitions",
            "cause",
            "nodes",
        ];
        let rows = self.longest(MAX_LISTED).into_iter().map(|outage| {
            let nodes: Vec<_> = outage.nodes.iter().map(ToString::to_string).collect();
            row([
                outage.number.to_string(),
                utc_seconds(outage.from),
                marked_duration(outage, self.now),
                count(outage.partitions),
                outage.cause.to_string(),
                first_names(&nodes),
            ])
        });
        table(Some("outages"), &header, rows)
    }
}
