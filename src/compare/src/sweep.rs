//! [`Point`]: one value of the list that `--leases`, `--nodes`, `--partitions` or `--age` has.
//!
//! `compare` measures one batch for each value of such a list. The whole series is called a
//! *sweep*.

use std::time::Duration;

use leasehold_format::model::time::{DurationExt, as_millis};
use leasehold_text::duration::short_duration;
use leasehold_text::numbers::{count, counted};
use serde::Serialize;

/// One value from the list that a flag of `compare` has. The command measures one batch for each
/// value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Point {
    /// The number of leases.
    Leases(u32),
    /// The number of nodes.
    Nodes(u32),
    /// The partitions of each table.
    Partitions(u32),
    /// The age of the oldest leases.
    #[serde(rename = "age_ms", with = "as_millis")]
    Age(Duration),
}

impl Point {
    /// The name of the flag that has the list.
    pub const fn flag(self) -> &'static str {
        match self {
            Self::Leases(_) => "leases",
            Self::Nodes(_) => "nodes",
            Self::Partitions(_) => "partitions",
            Self::Age(_) => "age",
        }
    }

    /// This point, if a report needs an extra column or field for it. Every report has the number
    /// of leases already.
    pub fn unless_leases(self) -> Option<Self> {
        Some(self).filter(|point| !matches!(point, Self::Leases(_)))
    }

    /// The name of the value in CSV, which is also its name in JSON.
    pub const fn field(self) -> &'static str {
        match self {
            Self::Age(_) => "age_ms",
            _ => self.flag(),
        }
    }

    /// The title of an axis or a column with such values.
    pub const fn title(self) -> &'static str {
        match self {
            Self::Partitions(_) => "partitions per table",
            _ => self.flag(),
        }
    }

    /// The value in CSV and JSON.
    pub fn number(self) -> u64 {
        match self {
            Self::Leases(number) | Self::Nodes(number) | Self::Partitions(number) => number.into(),
            Self::Age(age) => age.millis(),
        }
    }

    /// The value in a table: `25,000` or `30d`.
    pub fn text(self) -> String {
        match self {
            Self::Age(age) => short_duration(age),
            _ => count(self.number()),
        }
    }

    /// Describes the batch of this point, which has this number of leases.
    pub fn describe(self, leases: usize) -> String {
        let leases = counted(leases as u64, "lease");
        match self {
            Self::Leases(_) => leases,
            Self::Nodes(nodes) => format!("{}, {leases}", counted(nodes.into(), "node")),
            Self::Partitions(partitions) => {
                let partitions = counted(partitions.into(), "partition");
                format!("{partitions} per table, {leases}")
            }
            Self::Age(_) => format!("Age {}, {leases}", self.text()),
        }
    }
}
