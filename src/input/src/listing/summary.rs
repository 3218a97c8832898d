//! What the commands report about how they have read a listing.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::time::Duration;

use leasehold_format::model::ids::shorten;
use leasehold_format::model::time::as_millis;
use leasehold_text::numbers::counted;
use serde::Serialize;

use crate::layout::is_same_name;
use crate::listing::columns::Column;

/// The numbers of lines that are no leases. Empty lines and the first header are not counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct LeftOut {
    /// Rows of replicas that don't lead.
    pub followers: u64,
    /// Rows of partitions without a holder.
    pub without_holder: u64,
    /// Rows that repeat the lease of another row.
    pub repeated: u64,
    /// Titles, rules, repeated headers, row counts and totals.
    pub other_lines: u64,
}

impl AddAssign for LeftOut {
    fn add_assign(&mut self, other: Self) {
        self.followers += other.followers;
        self.without_holder += other.without_holder;
        self.repeated += other.repeated;
        self.other_lines += other.other_lines;
    }
}

/// How a listing was read.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct ListingSummary {
    /// The header's name for each column that was used. Empty for a CSV without a header.
    pub columns: BTreeMap<&'static str, String>,
    /// The lines that are no leases.
    pub left_out: LeftOut,
    /// The unit to which the starts were cut, if that is a second or more. Each start is then
    /// moved to a random time within its unit.
    #[serde(rename = "start_unit_ms", with = "as_millis")]
    pub start_unit: Option<Duration>,
}

impl ListingSummary {
    /// Sentences on the columns, the lines that were left out and the precision of the starts.
    /// Empty for a plain CSV, where there is nothing to say.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        let mut columns = self.columns.iter();
        if columns.any(|(ours, theirs)| !is_same_name(ours, theirs)) {
            let used = Column::ALL.into_iter().filter_map(|column| {
                let name = shorten(self.columns.get(column.name())?);
                Some(format!("`{name}` as the {}", column.name()))
            });
            notes.push(format!("Read {}.", join_with_and(used.collect())));
        }
        let LeftOut {
            followers,
            without_holder,
            repeated,
            other_lines,
        } = self.left_out;
        let parts = [
            (followers, counted(followers, "follower")),
            (
                without_holder,
                format!("{} without a holder", counted(without_holder, "row")),
            ),
            (repeated, counted(repeated, "repeated lease")),
            (other_lines, counted(other_lines, "other line")),
        ];
        let total: u64 = parts.iter().map(|(number, _)| number).sum();
        if other_lines == total && total > 0 {
            notes.push(format!(
                "Left out {} without a lease, such as titles, rules or totals.",
                counted(total, "line")
            ));
        } else if total > 0 {
            let parts = parts.into_iter().filter(|(number, _)| *number > 0);
            let parts = join_with_and(parts.map(|(_, text)| text).collect());
            notes.push(format!("Left out {parts}."));
        }
        if let Some(unit) = self.start_unit {
            let unit = match unit.as_secs() {
                1 => "second",
                60 => "minute",
                3_600 => "hour",
                _ => "day",
            };
            notes.push(format!("The starts are whole {unit}s, so each is assumed to be at a random time within its {unit}."));
        }
        notes
    }
}

fn join_with_and(mut parts: Vec<String>) -> String {
    let last = parts.pop().unwrap_or_default();
    if parts.is_empty() {
        last
    } else {
        format!("{} and {last}", parts.join(", "))
    }
}
