//! `plan --sweep`: repeats the forecast for a range of values of one or two settings.
//!
//! The result is printed as a table. An [`Axis`] has the values of one setting, a [`Point`] is one
//! combination of values, and a [`Cell`] is the forecast for that combination.

use std::str::FromStr;
use std::time::Duration;

use leasehold_format::model::time::{
    DurationExt, MAX_LEASE_INTERVAL, MILLISECOND, SignedDuration, as_micros,
};
use leasehold_metadata::config::{Origin, Settings};
use leasehold_text::duration;
use serde::Serialize;

use crate::SimulationError;
use crate::plan::failures::Failure;
use crate::plan::margin::{LapseCause, Margin, Verdict};
use crate::plan::problem::Problem;
use crate::plan::storage::{Capacity, Crossing, StorageForecast};
use crate::plan::trial::Trial;

const DEFAULT_STEPS: u32 = 8;
const MAX_STEPS: u32 = 32;

/// The longest time that a sweep accepts for any setting.
const MAX_TIME: Duration = MAX_LEASE_INTERVAL;

/// A setting that a sweep can change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Setting {
    /// How long a lease is valid after a renewal.
    LeaseInterval,
    /// The largest difference between two clocks that the cluster is designed for.
    MaxSkew,
    /// Latency of each request to the store.
    StoreLatency,
    /// Delay of each message.
    NetworkDelay,
    /// How long a node must be silent before it is considered down.
    Detection,
    /// The number of nodes.
    Nodes,
    /// The number of tables.
    Tables,
}

impl Setting {
    const ALL: [Self; 7] = [
        Self::LeaseInterval,
        Self::MaxSkew,
        Self::StoreLatency,
        Self::NetworkDelay,
        Self::Detection,
        Self::Nodes,
        Self::Tables,
    ];

    /// The name of the setting in `--sweep`, such as `max-skew`. The flag that gives the setting a
    /// single value has the same name: `--max-skew`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::LeaseInterval => "lease-interval",
            Self::MaxSkew => "max-skew",
            Self::StoreLatency => "store-latency",
            Self::NetworkDelay => "network-delay",
            Self::Detection => "detection",
            Self::Nodes => "nodes",
            Self::Tables => "tables",
        }
    }

    /// Whether the setting is a number that gives the size of the cluster, and not a time.
    pub const fn is_count(self) -> bool {
        matches!(self, Self::Nodes | Self::Tables)
    }

    /// The smallest difference between two [numbers](Value::number) of this setting.
    fn resolution(self) -> u64 {
        match self {
            Self::LeaseInterval | Self::MaxSkew | Self::Detection => MILLISECOND.micros(),
            Self::StoreLatency | Self::NetworkDelay | Self::Nodes | Self::Tables => 1,
        }
    }

    /// Parses one end of a range as a [number](Value::number), rounded up to the resolution.
    fn parse_number(self, text: &str) -> Result<u64, String> {
        if self.is_count() {
            let count = text.parse::<u32>().ok().filter(|count| *count > 0);
            return count.map(u64::from).ok_or_else(|| {
                format!(
                    "`{text}` is not a whole number from 1: write, for example, {}=3..100",
                    self.name()
                )
            });
        }
        match duration::parse(text) {
            Ok(time) if time <= MAX_TIME && time.micros() > 0 => {
                Ok(time.micros().next_multiple_of(self.resolution()))
            }
            _ => Err(format!(
                "`{text}` is not a time above 0 and up to 2m: write, for example, {}=2s..30s",
                self.name()
            )),
        }
    }

    /// The value that has this [number](Value::number).
    fn value(self, number: u64) -> Value {
        if self.is_count() {
            Value::Count(number)
        } else {
            Value::Time(Duration::from_micros(number))
        }
    }
}

/// One value of a swept setting.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Value {
    /// The value of a setting such as `lease-interval`.
    Time(Duration),
    /// A number of nodes or of tables.
    Count(u64),
}

impl Value {
    /// The count, or the time in microseconds.
    pub fn number(self) -> u64 {
        match self {
            Self::Time(time) => time.micros(),
            Self::Count(count) => count,
        }
    }
}

/// One dimension of a sweep: a setting, and the values that are tried for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Axis {
    /// The setting that changes along this axis.
    pub setting: Setting,
    /// The values to try, in ascending order. There are at least two.
    pub values: Vec<Value>,
}

/// Parses `NAME=FROM..TO[:STEPS]`. The values grow from FROM to TO by a constant factor, and those
/// in between are rounded to two significant digits, or to more if they would otherwise be equal.
impl FromStr for Axis {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let malformed = || {
            format!(
                "`{text}` is not a setting with a range: write, for example, lease-interval=2s..30s"
            )
        };
        let (name, range) = text.split_once('=').ok_or_else(malformed)?;
        let Some(setting) = Setting::ALL.into_iter().find(|known| known.name() == name) else {
            let names = Setting::ALL.map(Setting::name).join(", ");
            return Err(format!("unknown setting `{name}`: expected one of {names}"));
        };
        let (range, steps) = match range
            .split_once(':')
            .map(|(range, steps)| (range, steps.parse()))
        {
            None => (range, DEFAULT_STEPS),
            Some((range, Ok(steps @ 2..=MAX_STEPS))) => (range, steps),
            Some(_) => {
                return Err(format!(
                    "{name}: the number after `:` must be from 2 to {MAX_STEPS}"
                ));
            }
        };
        let (from, to) = range.split_once("..").ok_or_else(malformed)?;
        let from = setting.parse_number(from)?;
        let to = setting.parse_number(to)?;
        if from >= to {
            return Err(format!(
                "{name}: the range must ascend, so write the smaller value first"
            ));
        }
        let numbers = geometric_series(from, to, steps, setting.resolution());
        let values = numbers.into_iter().map(|number| setting.value(number));
        Ok(Self {
            setting,
            values: values.collect(),
        })
    }
}

/// Returns `steps` different numbers that grow from `from` to `to` by about a constant factor. They
/// are multiples of `resolution`, and a range with fewer multiples gives all of them.
fn geometric_series(from: u64, to: u64, steps: u32, resolution: u64) -> Vec<u64> {
    let multiples = (to - from) / resolution + 1;
    let steps = u64::from(steps).min(multiples) as u32;
    let factor = to as f64 / from as f64;
    let mut numbers = Vec::new();
    for digits in 2..=to.ilog10() + 2 {
        numbers = vec![from];
        for step in 1..steps - 1 {
            let exact = from as f64 * factor.powf(f64::from(step) / f64::from(steps - 1));
            let dropped_digits = ((exact as u64).ilog10() + 1).saturating_sub(digits);
            let unit = 10_u64.pow(dropped_digits).max(resolution);
            numbers.push(((exact / unit as f64).round() as u64 * unit).clamp(from, to));
        }
        numbers.push(to);
        if numbers.is_sorted_by(|a, b| a < b) {
            return numbers;
        }
    }
    // The first steps are smaller than the resolution, so make them that large. The steps grow,
    // which leaves enough room before `to`.
    let mut lowest = from;
    for number in &mut numbers {
        *number = lowest.max(*number);
        lowest = *number + resolution;
    }
    numbers
}

/// The parsed value of `--sweep`: the settings that change along the rows and the columns of the
/// printed table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sweep {
    /// The axis along the rows of the table. It is the lease interval if that is one of the swept
    /// settings, and otherwise the setting that was given first.
    pub rows: Axis,
    /// The axis along the columns of the table. `None` if only one setting is swept.
    pub columns: Option<Axis>,
}

impl FromStr for Sweep {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut axes: Vec<Axis> = text.split(',').map(str::parse).collect::<Result<_, _>>()?;
        axes.sort_by_key(|axis| axis.setting != Setting::LeaseInterval);
        let mut axes = axes.into_iter();
        match (axes.next(), axes.next(), axes.next()) {
            (Some(rows), columns, None)
                if columns
                    .as_ref()
                    .is_none_or(|axis| axis.setting != rows.setting) =>
            {
                Ok(Self { rows, columns })
            }
            _ => Err("expected one setting, or two different ones".to_owned()),
        }
    }
}

/// One combination of values in a sweep: each swept setting with its value.
pub type Point = Vec<(Setting, Value)>;

/// The values of a combination, as if they were given on the command line.
#[doc(hidden)]
pub fn to_flags(point: &[(Setting, Value)]) -> Settings {
    let mut flags = Settings::default();
    for (setting, value) in point {
        let value: serde_json::Value = match *value {
            Value::Time(time) => format!("{}us", time.micros()).into(),
            Value::Count(count) => count.into(),
        };
        flags.set(setting.name(), value, Origin::Flag);
    }
    flags
}

impl Sweep {
    /// The axis of the rows, and then that of the columns if there is one.
    pub fn axes(&self) -> impl Iterator<Item = &Axis> {
        [&self.rows].into_iter().chain(&self.columns)
    }

    /// Whether the setting with this name is swept.
    #[doc(hidden)]
    pub fn varies(&self, name: &str) -> bool {
        self.axes().any(|axis| axis.setting.name() == name)
    }

    /// The value of the first row in which all cells are good. `cells` must be in the order of
    /// [`points`](Self::points).
    #[doc(hidden)]
    pub fn first_good_row(&self, cells: &[Cell], is_good: fn(&Cell) -> bool) -> Option<Value> {
        let mut rows = self.rows.values.iter().zip(cells.chunks(self.width()));
        let (value, _) = rows.find(|(_, row)| row.iter().all(is_good))?;
        Some(*value)
    }

    /// The first axis that tells the `selected` cells from the `others`, and the values that the
    /// selected cells have on it.
    #[doc(hidden)]
    pub fn separate(&self, selected: &[&Cell], others: &[&Cell]) -> Option<(&Axis, Vec<Value>)> {
        self.axes().find_map(|axis| {
            let occurs_in = |cells: &[&Cell], value: Value| {
                cells
                    .iter()
                    .any(|cell| cell.point.contains(&(axis.setting, value)))
            };
            let mut values = axis.values.clone();
            values.retain(|value| occurs_in(selected, *value));
            let is_shared = values.iter().any(|value| occurs_in(others, *value));
            (!is_shared).then_some((axis, values))
        })
    }

    /// The number of columns of the printed table, which is 1 if only one setting is swept.
    pub fn width(&self) -> usize {
        self.columns.as_ref().map_or(1, |axis| axis.values.len())
    }

    /// Returns all combinations of values in the order of the printed table: row by row, and within
    /// a row from left to right.
    pub fn points(&self) -> Vec<Point> {
        let mut points = Vec::new();
        for value in &self.rows.values {
            let row = (self.rows.setting, *value);
            match &self.columns {
                None => points.push(vec![row]),
                Some(axis) => points.extend(
                    axis.values
                        .iter()
                        .map(|value| vec![row, (axis.setting, *value)]),
                ),
            }
        }
        points
    }

    /// Sets `is_recommended` on the cells that are good choices. `cells` must be in the order of
    /// [`points`](Self::points).
    ///
    /// If the lease interval is swept, each column recommends its shortest interval that is
    /// [suitable](Cell::is_suitable), because that one has the shortest outages. Otherwise all
    /// suitable cells are recommended.
    pub fn recommend(&self, cells: &mut [Cell]) {
        let per_column = if self.rows.setting == Setting::LeaseInterval {
            1
        } else {
            usize::MAX
        };
        for column in 0..self.width() {
            let cells = cells.iter_mut().skip(column).step_by(self.width());
            for cell in cells.filter(|cell| cell.is_suitable()).take(per_column) {
                cell.is_recommended = true;
            }
        }
    }
}

/// The forecast for one combination of values in a sweep. If these values are not valid settings,
/// the cell has an `error` instead of figures.
#[derive(Clone, PartialEq, Debug, Default, Serialize)]
pub struct Cell {
    /// The values that the swept settings have in this cell.
    #[serde(skip)]
    pub point: Point,
    /// Whether leases are renewed in time. `None` if the settings are invalid, which JSON shows as
    /// `"invalid"`.
    #[serde(serialize_with = "verdict_or_invalid")]
    pub verdict: Option<Verdict>,
    /// Whether the report suggests these settings as a good choice. [`Sweep::recommend`] sets it.
    pub is_recommended: bool,
    /// The time that the slowest renewal has left to reach the holder once it is stored. `None` if
    /// the settings are invalid.
    #[serde(rename = "margin_us", with = "as_micros")]
    pub margin: Option<SignedDuration>,
    /// The percentage of a simulated hour without faults in which an average partition was not
    /// served.
    pub unserved_percent: Option<f64>,
    /// The longest outage after a crash of the node with the most leases. Partitions that can't
    /// fail over to another replica are left out, unless the crash interrupts only such
    /// partitions. `None` if leases lapse even without a crash, if the outage never ends, or if
    /// the settings are invalid.
    #[serde(rename = "node_outage_us", with = "as_micros")]
    pub node_outage: Option<Duration>,
    /// Number of partitions that `node_outage` leaves out, because they can't fail over.
    pub without_failover: Option<usize>,
    /// The bytes that are written to the store in the next 24 hours. `None` if the settings are
    /// invalid, or if the format can't store the leases.
    pub bytes_per_day: Option<u64>,
    /// The limit on storage or partitions that the cluster exceeds earliest. `None` if it exceeds
    /// none within the year that the forecast covers.
    pub exceeded_limit: Option<Crossing>,
    /// The message that explains why the settings are invalid. `None` if they are valid.
    pub error: Option<String>,
    /// All problems of these settings, with the worst first. Empty if the settings are invalid.
    pub problems: Vec<Problem>,
}

impl Cell {
    /// Makes the forecast for one combination of values. The caller must already have applied the
    /// values of `point` to `trial`.
    ///
    /// # Errors
    /// If a simulation fails.
    pub fn of(point: &Point, trial: &Trial, capacity: Capacity) -> Result<Self, SimulationError> {
        let hour = trial.simulate_hour()?;
        let margin = Margin::of(trial, &hour)?;
        let formats = [trial.scenario.store.storage_format()];
        let storage = StorageForecast::of_formats(trial, &hour, capacity, &formats)?;
        let mut cell = Self {
            point: point.clone(),
            verdict: Some(margin.verdict),
            margin: Some(margin.left),
            unserved_percent: Some(margin.unserved_percent),
            problems: Problem::of_settings(trial),
            ..Self::default()
        };
        cell.problems.extend(margin.lapse_cause.map(Problem::Lapse));
        if margin.is_lost_to_late_tick(trial) {
            cell.problems.push(Problem::LateTick);
        }
        if let Some(cost) = storage.chosen() {
            cell.bytes_per_day = Some(cost.bytes_per_day);
            cell.exceeded_limit = cost
                .crossings()
                .into_iter()
                .find(Crossing::is_within_forecast);
        } else {
            cell.problems.push(Problem::UnfitFormat);
        }
        if cell.exceeded_limit.is_some() {
            cell.problems.push(Problem::ExceededLimit);
        }
        if margin.verdict.is_in_time() {
            let nodes = trial.busiest_node();
            let store = trial.whole_scenario().store_majority_without(&nodes);
            let impacts = Failure::Nodes { nodes }.worst_impacts(trial)?;
            cell.problems.extend(Problem::of_crash(impacts, store));
            cell.node_outage = (impacts.main.lost == 0).then_some(impacts.main.unserved);
            cell.without_failover =
                Some(impacts.without_failover.map_or(0, |impact| impact.affected));
        }
        cell.problems.sort();
        Ok(cell)
    }

    /// Why leases lapse or may lapse. `None` if they don't, or if the settings are invalid.
    pub fn lapse_cause(&self) -> Option<LapseCause> {
        self.problems.iter().find_map(|problem| match problem {
            Problem::Lapse(cause) => Some(*cause),
            _ => None,
        })
    }

    /// Whether the settings are valid, and leases are [renewed in time](Verdict::is_in_time) with
    /// them.
    pub fn is_in_time(&self) -> bool {
        self.verdict.is_some_and(Verdict::is_in_time)
    }

    /// Whether the settings may be recommended: the verdict is [`Safe`](Verdict::Safe), and no
    /// problem is [disqualifying](Problem::is_disqualifying).
    pub fn is_suitable(&self) -> bool {
        self.verdict == Some(Verdict::Safe)
            && !self
                .problems
                .iter()
                .any(|problem| problem.is_disqualifying())
    }

    /// Creates a cell without figures, for values that are not valid settings. `error` says why.
    pub fn invalid(point: &Point, error: String) -> Self {
        Self {
            point: point.clone(),
            error: Some(error),
            ..Self::default()
        }
    }
}

/// Serializes [`Cell::verdict`].
#[doc(hidden)]
pub fn verdict_or_invalid<S: serde::Serializer>(
    verdict: &Option<Verdict>,
    to: S,
) -> Result<S::Ok, S::Error> {
    match verdict {
        Some(verdict) => verdict.serialize(to),
        None => to.serialize_str("invalid"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_grow_by_a_factor_and_lease_intervals_are_rows() {
        let sweep: Sweep = "store-latency=1ms..1s:4,lease-interval=2s..30s"
            .parse()
            .unwrap();
        assert_eq!(
            sweep.rows.values,
            [20, 29, 43, 64, 94, 140, 200, 300]
                .map(|tenths| Value::Time(Duration::from_millis(tenths * 100)))
        );
        assert_eq!(
            sweep.columns.unwrap().values,
            [1, 10, 100, 1_000]
                .map(Duration::from_millis)
                .map(Value::Time)
        );
    }

    #[test]
    fn close_values_get_more_digits_but_stay_valid_for_their_setting() {
        for (text, expected) in [
            (
                "detection=1s..1030ms:4",
                &[1_000_000, 1_010_000, 1_020_000, 1_030_000][..],
            ),
            ("max-skew=500us..3ms", &[1_000, 2_000, 3_000]),
            ("nodes=1..4", &[1, 2, 3, 4]),
            ("nodes=1..5:5", &[1, 2, 3, 4, 5]),
            ("nodes=1..12:6", &[1, 2, 3, 4, 7, 12]),
            ("tables=1000..1003:4", &[1_000, 1_001, 1_002, 1_003]),
            ("tables=10..10000:3", &[10, 320, 10_000]),
        ] {
            let axis: Axis = text.parse().unwrap();
            let numbers: Vec<_> = axis.values.into_iter().map(Value::number).collect();
            assert_eq!(numbers, expected, "{text}");
        }
    }

    #[test]
    fn range_has_as_many_values_as_were_asked_for_and_fit() {
        for from in (1..12).chain([95, 998]) {
            for to in from + 1..from + 70 {
                for steps in 2..=MAX_STEPS {
                    let numbers = geometric_series(from, to, steps, 1);
                    assert_eq!(numbers.len() as u64, u64::from(steps).min(to - from + 1));
                    assert!(numbers.is_sorted_by(|a, b| a < b), "{numbers:?}");
                    assert_eq!([numbers[0], numbers[numbers.len() - 1]], [from, to]);
                }
            }
        }
    }

    #[test]
    fn malformed_sweeps_are_refused() {
        let ranges = [
            "",
            "1s",
            "2s..1s",
            "0s..1s",
            "1s..9y",
            "1..2",
            "1s..2s:1",
            "1s..2s:99",
            "1s..2s,max-skew=1s..2s",
        ];
        for range in ranges {
            assert!(
                format!("max-skew={range}").parse::<Sweep>().is_err(),
                "{range}"
            );
        }
        for range in ["0..3", "3..3", "1s..2s", "1.5..3", "1..99999999999"] {
            assert!(
                format!("nodes={range}").parse::<Sweep>().is_err(),
                "{range}"
            );
        }
    }
}
