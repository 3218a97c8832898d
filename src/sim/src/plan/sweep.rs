//! [`Sweep`]: the forecast for each combination of the values of one or two settings.

use std::str::FromStr;
use std::time::Duration;

use leasehold_format::model::time::{DurationExt, MAX_LEASE_INTERVAL, SignedDuration, as_micros};
use serde::Serialize;

use crate::SimulationError;
use crate::plan::failures::Failure;
use crate::plan::margin::{Margin, Verdict};
use crate::plan::storage::{Capacity, Crossing, StorageForecast};
use crate::plan::trial::Trial;

const DEFAULT_STEPS: u32 = 8;
const MAX_STEPS: u32 = 32;

/// No setting can be longer than the longest lease interval.
const MAX_VALUE: Duration = MAX_LEASE_INTERVAL;

/// A setting that a sweep can change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Setting {
    /// Duration of a lease.
    LeaseInterval,
    /// Maximum difference between two clocks.
    MaxSkew,
    /// Latency of each request to the store.
    StoreLatency,
    /// Delay of each message.
    NetworkDelay,
    /// Time until a node that is down leaves the topology.
    Detection,
}

impl Setting {
    const ALL: [Self; 5] = [
        Self::LeaseInterval,
        Self::MaxSkew,
        Self::StoreLatency,
        Self::NetworkDelay,
        Self::Detection,
    ];

    /// Name of its flag.
    pub const fn name(self) -> &'static str {
        match self {
            Self::LeaseInterval => "lease-interval",
            Self::MaxSkew => "max-skew",
            Self::StoreLatency => "store-latency",
            Self::NetworkDelay => "network-delay",
            Self::Detection => "detection",
        }
    }

    /// A time as the value of its flag. Only the latencies are more precise than a millisecond.
    pub fn flag_value(self, time: Duration) -> String {
        match self {
            Self::StoreLatency | Self::NetworkDelay => format!("{}us", time.micros()),
            Self::LeaseInterval | Self::MaxSkew | Self::Detection => {
                format!("{}ms", time.ceil_millis().millis())
            }
        }
    }
}

/// The values of one setting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Axis {
    /// The setting.
    pub setting: Setting,
    /// Its values, ascending. At least two.
    pub values: Vec<Duration>,
}

/// Parses `NAME=FROM..TO[:STEPS]`. Each value is the same multiple of the one before, rounded to
/// two digits.
impl FromStr for Axis {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let malformed = || {
            format!(
                "`{text}` is not a setting with a range: write, for example, lease-interval=2s..30s"
            )
        };
        let (name, range) = text.split_once('=').ok_or_else(malformed)?;
        let setting = Setting::ALL
            .into_iter()
            .find(|setting| setting.name() == name)
            .ok_or_else(|| {
                format!(
                    "unknown setting `{name}`: expected one of {}",
                    Setting::ALL.map(Setting::name).join(", ")
                )
            })?;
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
        let time = |text| {
            humantime::parse_duration(text)
                .map(Duration::floor_micros)
                .map_err(|_| malformed())
        };
        let (from, to) = range.split_once("..").ok_or_else(malformed)?;
        let (from, to) = (time(from)?, time(to)?);
        if from.is_zero() || from >= to || to > MAX_VALUE {
            return Err(format!(
                "{name}: the range must ascend, start above 0 and end at 2m or less"
            ));
        }
        let inner = (1..steps - 1).map(|step| {
            let value = from.micros() as f64
                * (to.micros() as f64 / from.micros() as f64)
                    .powf(f64::from(step) / f64::from(steps - 1));
            let unit = 10_u64.pow((value as u64).max(1).ilog10().saturating_sub(1));
            Duration::from_micros((value / unit as f64).round() as u64 * unit).clamp(from, to)
        });
        let mut values: Vec<_> = [from].into_iter().chain(inner).chain([to]).collect();
        values.dedup();
        Ok(Self { setting, values })
    }
}

/// One or two axes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sweep {
    /// The lease interval if it changes, otherwise the first axis.
    pub rows: Axis,
    /// The other axis.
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

/// The values of one combination.
pub type Point = Vec<(Setting, Duration)>;

impl Sweep {
    /// Number of combinations in a row.
    pub fn width(&self) -> usize {
        self.columns.as_ref().map_or(1, |axis| axis.values.len())
    }

    /// All combinations, row by row.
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

    /// Marks the sensible choices among the cells of all [`points`](Self::points): the shortest
    /// safe lease interval of each column, which has the shortest outages. If the lease interval is
    /// fixed, all safe cells.
    pub fn recommend(&self, cells: &mut [Cell]) {
        let per_column = if self.rows.setting == Setting::LeaseInterval {
            1
        } else {
            usize::MAX
        };
        for column in 0..self.width() {
            let cells = cells.iter_mut().skip(column).step_by(self.width());
            for cell in cells
                .filter(|cell| cell.verdict == Some(Verdict::Safe))
                .take(per_column)
            {
                cell.is_recommended = true;
            }
        }
    }
}

/// The forecast for one combination. An invalid cell has no figures.
#[derive(Clone, PartialEq, Debug, Default, Serialize)]
pub struct Cell {
    /// The settings.
    #[serde(skip)]
    pub point: Point,
    /// `None` if the settings are invalid. In JSON that is `invalid`.
    #[serde(serialize_with = "verdict_or_invalid")]
    pub verdict: Option<Verdict>,
    /// See [`Sweep::recommend`].
    pub is_recommended: bool,
    /// See [`Margin::left`].
    #[serde(rename = "margin_us", with = "as_micros")]
    pub margin: Option<SignedDuration>,
    /// See [`Margin::unserved_percent`].
    pub unserved_percent: Option<f64>,
    /// Longest outage after a crash of the node with the most leases, of the partitions that can
    /// fail over. `None` unless leases are renewed in time, and if the outage has no end.
    #[serde(rename = "node_outage_us", with = "as_micros")]
    pub node_outage: Option<Duration>,
    /// Number of partitions that `node_outage` leaves out, because they can't fail over.
    pub without_failover: Option<usize>,
    /// All that is stored in the next 24 hours, bytes. `None` also if the format can't store the
    /// leases.
    pub bytes_per_day: Option<u64>,
    /// The first limit that is exceeded before the end of the forecast.
    pub exceeded_limit: Option<Crossing>,
    /// Why the settings are invalid.
    pub error: Option<String>,
}

impl Cell {
    /// The forecast for a cluster that has the settings of `point`.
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
            ..Self::default()
        };
        if let Some(cost) = storage.chosen() {
            cell.bytes_per_day = Some(cost.bytes_per_day);
            cell.exceeded_limit = cost
                .crossings()
                .into_iter()
                .find(Crossing::is_within_forecast);
        }
        if margin.verdict.is_in_time() {
            let crash = Failure::Nodes {
                nodes: trial.busiest_node(),
            };
            let impacts = crash.worst_impacts(trial)?;
            cell.node_outage = (impacts.main.lost == 0).then_some(impacts.main.unserved);
            cell.without_failover =
                Some(impacts.without_failover.map_or(0, |impact| impact.affected));
        }
        Ok(cell)
    }

    /// Whether the settings are valid, and leases are [renewed in time](Verdict::is_in_time) with
    /// them.
    pub fn is_in_time(&self) -> bool {
        self.verdict.is_some_and(Verdict::is_in_time)
    }

    /// A cell whose settings are refused for this reason.
    pub fn invalid(point: &Point, error: String) -> Self {
        Self {
            point: point.clone(),
            error: Some(error),
            ..Self::default()
        }
    }
}

fn verdict_or_invalid<S: serde::Serializer>(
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
            [20, 29, 43, 64, 94, 140, 200, 300].map(|tenths| Duration::from_millis(tenths * 100))
        );
        assert_eq!(
            sweep.columns.unwrap().values,
            [1, 10, 100, 1_000].map(Duration::from_millis)
        );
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
    }
}
