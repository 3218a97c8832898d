//! [`Point`]: one value of the list that `--leases`, `--nodes`, `--partitions` or `--age` has.
//!
//! `compare` measures one batch for each value of such a list. The whole series is called a
//! *sweep*.

use std::time::Duration;

use leasehold_format::model::time::DurationExt;

use crate::args::leases::parse_count;
use crate::args::user_settings::UserSettings;
use crate::output::{CommandError, count, counted, short_duration};

/// Maximum number of values in a list. It is low because each value gives a batch that takes
/// seconds to measure.
const MAX_BATCHES: usize = 20;

/// One value from the list that a flag of `compare` has. The command measures one batch for each
/// value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Point {
    Leases(u32),
    Nodes(u32),
    /// The partitions of each table.
    Partitions(u32),
    Age(Duration),
}

impl Point {
    /// The name of the flag that has the list.
    pub(super) const fn flag(self) -> &'static str {
        match self {
            Self::Leases(_) => "leases",
            Self::Nodes(_) => "nodes",
            Self::Partitions(_) => "partitions",
            Self::Age(_) => "age",
        }
    }

    /// The name of the value in CSV and JSON.
    pub(super) const fn field(self) -> &'static str {
        match self {
            Self::Age(_) => "age_ms",
            _ => self.flag(),
        }
    }

    /// The title of an axis or a column with such values.
    pub(super) const fn title(self) -> &'static str {
        match self {
            Self::Partitions(_) => "partitions per table",
            _ => self.flag(),
        }
    }

    /// The value in CSV and JSON.
    pub(super) fn number(self) -> u64 {
        match self {
            Self::Leases(number) | Self::Nodes(number) | Self::Partitions(number) => number.into(),
            Self::Age(age) => age.millis(),
        }
    }

    /// The value in a table: `25,000` or `30d`.
    pub(super) fn text(self) -> String {
        match self {
            Self::Age(age) => short_duration(age),
            _ => count(self.number()),
        }
    }

    /// Describes the batch of this point, which has this number of leases.
    pub(super) fn describe(self, leases: usize) -> String {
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

/// The values of the flag that has a list, ascending and without repetitions. Fails if several
/// flags have a list. If none has one, the result is the single value of `--leases`, or empty.
pub(super) fn points(
    given: &UserSettings,
    leases: &[u32],
    ages: &[Duration],
) -> Result<Vec<Point>, CommandError> {
    let leases: Vec<_> = leases.iter().copied().map(Point::Leases).collect();
    let mut lists = vec![
        leases.clone(),
        list_of_setting(given, "nodes", Point::Nodes)?,
        list_of_setting(given, "partitions", Point::Partitions)?,
        ages.iter().copied().map(Point::Age).collect(),
    ];
    lists.retain(|list| list.len() > 1);
    let flags: Vec<_> = lists.iter().filter_map(|list| list.first()).collect();
    if let [first, second, ..] = flags[..] {
        return Err(CommandError::Usage(format!(
            "--{} and --{} both have a list: give one of them a single value",
            first.flag(),
            second.flag()
        )));
    }
    let mut points = lists.pop().unwrap_or(leases);
    points.sort_unstable();
    points.dedup();
    if let Some(point) = points.get(MAX_BATCHES) {
        return Err(CommandError::Usage(format!(
            "--{} has {} values: give at most {MAX_BATCHES}",
            point.flag(),
            points.len()
        )));
    }
    Ok(points)
}

/// The values of the flag `name`, each converted with `point`. Empty unless the flag has several
/// values.
fn list_of_setting(
    given: &UserSettings,
    name: &str,
    point: fn(u32) -> Point,
) -> Result<Vec<Point>, CommandError> {
    let values = given.flags.iter().filter(|(flag, _)| *flag == name);
    if values.clone().count() < 2 {
        return Ok(Vec::new());
    }
    let points = values.map(|(_, text)| {
        parse_count(text, u32::MAX.into())
            .map(point)
            .ok_or_else(|| {
                CommandError::Usage(format!("--{name} has `{text}`: write whole numbers from 1"))
            })
    });
    points.collect()
}
