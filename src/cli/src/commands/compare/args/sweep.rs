//! Reads the [`Point`]s of a sweep from the flag that has a list.

use std::time::Duration;

use leasehold_compare::sweep::Point;

use crate::args::leases::parse_count;
use crate::args::user_settings::UserSettings;
use crate::output::CommandError;

/// Maximum number of values in a list. It is low because each value gives a batch that takes
/// seconds to measure.
const MAX_BATCHES: usize = 20;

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
