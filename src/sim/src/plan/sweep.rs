//! [`Sweep`]: the forecast for each combination of the values of one or two settings.

use std::str::FromStr;

use leasehold_format::model::time::{MICROS_PER_MILLI, Micros, micros};
use leasehold_metadata::catalog::timings::Timings;
use serde::Serialize;

use crate::SimulationError;
use crate::plan::failures::Failure;
use crate::plan::margin::Margin;
use crate::plan::storage::bytes_per_day;
use crate::plan::tolerances::lapses_without_fault;
use crate::plan::trial::Trial;

const DEFAULT_STEPS: u32 = 8;
const MAX_STEPS: u32 = 32;

/// No setting can be longer than the longest lease interval.
const MAX_VALUE: Micros = 120_000_000;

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
}

/// The values of one setting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Axis {
    /// The setting.
    pub setting: Setting,
    /// Its values, ascending, microseconds. At least two.
    pub values: Vec<Micros>,
}

/// Parses `NAME=FROM..TO[:STEPS]`. Each value is the same multiple of the one before, rounded to two digits.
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
                .map(micros)
                .map_err(|_| malformed())
        };
        let (from, to) = range.split_once("..").ok_or_else(malformed)?;
        let (from, to) = (time(from)?, time(to)?);
        if from == 0 || from >= to || to > MAX_VALUE {
            return Err(format!(
                "{name}: the range must ascend, start above 0 and end at 2m or less"
            ));
        }
        let inner = (1..steps - 1).map(|step| {
            let value = from as f64
                * (to as f64 / from as f64).powf(f64::from(step) / f64::from(steps - 1));
            let unit = 10_u64.pow((value as u64).max(1).ilog10().saturating_sub(1));
            ((value / unit as f64).round() as u64 * unit).clamp(from, to)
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

/// The values of one combination, microseconds.
pub type Point = Vec<(Setting, Micros)>;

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

    /// Marks the sensible choices among the cells of all [`points`](Self::points): the shortest safe lease interval
    /// of each column, which has the shortest outages. If the lease interval is fixed, all safe cells.
    pub fn recommend(&self, cells: &mut [Cell]) {
        let per_column = if self.rows.setting == Setting::LeaseInterval {
            1
        } else {
            usize::MAX
        };
        for column in 0..self.width() {
            let cells = cells.iter_mut().skip(column).step_by(self.width());
            for cell in cells
                .filter(|cell| cell.verdict == Verdict::Safe)
                .take(per_column)
            {
                cell.is_recommended = true;
            }
        }
    }
}

/// Whether a cluster without failures keeps its leases.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// The settings contradict each other.
    Invalid,
    /// Leases lapse in the simulation.
    Lapses,
    /// They do not, but they could if a write began a tick late and took twice as long.
    Tight,
    /// Even then they would not.
    Safe,
}

/// The forecast for one combination. Times are microseconds. An invalid cell has no figures.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Cell {
    /// The settings.
    #[serde(skip)]
    pub point: Point,
    /// The verdict.
    pub verdict: Verdict,
    /// See [`Sweep::recommend`].
    pub is_recommended: bool,
    /// See [`Margin::left_us`].
    pub margin_us: Option<i64>,
    /// See [`Margin::unserved_percent`].
    pub unserved_percent: Option<f64>,
    /// Longest outage after a crash of the node with the most leases, of the partitions that can fail over.
    /// `None` if leases lapse without a crash, or if the outage has no end.
    pub node_outage_us: Option<Micros>,
    /// Size of a day's records.
    pub bytes_per_day: Option<u64>,
    /// Why the settings are invalid.
    pub error: Option<String>,
}

impl Cell {
    /// Simulates the cluster with the settings of a point.
    ///
    /// # Errors
    /// If a simulation fails.
    pub fn of(trial: &Trial, point: &Point) -> Result<Self, SimulationError> {
        let mut trial = trial.clone();
        let mut cell = Self {
            point: point.clone(),
            verdict: Verdict::Invalid,
            is_recommended: false,
            margin_us: None,
            unserved_percent: None,
            node_outage_us: None,
            bytes_per_day: None,
            error: apply(point, &mut trial).err(),
        };
        if cell.error.is_some() {
            return Ok(cell);
        }
        let margin = Margin::of(&trial, &trial.simulate_hour()?);
        let network = &trial.scenario.network;
        let tick = trial.scenario.timings.tick_ms * MICROS_PER_MILLI;
        let reserve = network.store_max_us() + network.max_us + tick + margin.delivery_us;
        cell.verdict = if margin.has_lapsed || lapses_without_fault(&trial)? {
            Verdict::Lapses
        } else if margin.left_us < reserve as i64 {
            Verdict::Tight
        } else {
            Verdict::Safe
        };
        if cell.verdict != Verdict::Lapses {
            let impact = Failure::Nodes {
                nodes: trial.busiest_node(),
            }
            .worst_impact(&trial)?;
            cell.node_outage_us = (impact.lost == 0).then_some(impact.unserved_us);
        }
        cell.margin_us = Some(margin.left_us);
        cell.unserved_percent = Some(margin.unserved_percent);
        cell.bytes_per_day = bytes_per_day(&trial);
        Ok(cell)
    }
}

/// Changes the settings. Returns why they are invalid.
fn apply(point: &Point, trial: &mut Trial) -> Result<(), String> {
    let restricts_timings = trial.scenario.rules().restricts_timings;
    let timings = &mut trial.scenario.timings;
    let network = &mut trial.scenario.network;
    let before = (timings.lease_interval_ms, timings.max_skew_ms);
    let (mut interval, mut max_skew) = before;
    for &(setting, value) in point {
        match setting {
            Setting::LeaseInterval => interval = value.div_ceil(MICROS_PER_MILLI),
            Setting::MaxSkew => max_skew = value.div_ceil(MICROS_PER_MILLI),
            Setting::StoreLatency => network.set_store_us(value),
            Setting::NetworkDelay => {
                network.min_us = value;
                network.max_us = value;
            }
            Setting::Detection => {
                trial.scenario.failures.detection_ms = value.div_ceil(MICROS_PER_MILLI);
            }
        }
    }
    timings.lease_interval_ms = interval;
    timings.max_skew_ms = max_skew;
    if restricts_timings && (interval, max_skew) != before {
        *timings = timings.with_lease_interval(interval, max_skew);
    }
    let min = Timings::min_lease_interval_ms(max_skew);
    if restricts_timings && interval < min && timings.validate().is_err() {
        return Err(format!(
            "a max-skew of {max_skew} ms needs a lease interval of at least {min} ms"
        ));
    }
    if trial.clock_skew_ms() > max_skew {
        let skew = trial.clock_skew_ms();
        return Err(format!(
            "a clock skew of {skew} ms needs a max-skew of at least that"
        ));
    }
    trial.scenario.validate().map_err(|error| error.to_string())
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
            [20, 29, 43, 64, 94, 140, 200, 300].map(|tenths| tenths * 100_000)
        );
        assert_eq!(
            sweep.columns.unwrap().values,
            [1_000, 10_000, 100_000, 1_000_000]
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
