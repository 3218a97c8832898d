//! [`Tolerance`]: the smallest store latency, pause, delay, skew or loss at which a lease lapses,
//! found by bisection.

use std::time::Duration;

use leasehold_format::model::time::{DurationExt, MICROSECOND};
use leasehold_scenario::{Action, Operation};
use serde::Serialize;

use crate::SimulationError;
use crate::plan::trial::{HOUR, Trial, step_clocks};

/// Length of a run with constant delays, in renewals.
const RENEWALS: u32 = 12;

/// Number of runs for a percentage of lost messages. Leases must lapse in most of them.
const LOSS_SEEDS: u64 = 5;

/// A pause begins before each of this many ticks up to a renewal.
const PAUSED_TICKS: u32 = 8;

/// What is increased until a lease lapses.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// Latency of each request.
    StoreLatency,
    /// One pause of the active driver, at the worst moment.
    DriverPause,
    /// Delay of each message.
    NetworkDelay,
    /// How far one node's clock is ahead.
    ClockSkew,
    /// Percentage of lost messages, for an hour.
    MessageLoss,
}

/// Where leases begin to lapse if one cause grows and the others stay as they are.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Tolerance {
    /// The cause.
    pub cause: Cause,
    /// Unit of the values: `ms` or `percent`.
    pub unit: &'static str,
    /// The smallest value at which a lease lapses. `None` if none does up to `searched_up_to`.
    pub lapses_at: Option<u64>,
    /// The largest value that was tried.
    pub searched_up_to: u64,
}

impl Cause {
    /// All causes.
    pub const ALL: [Self; 5] = [
        Self::StoreLatency,
        Self::DriverPause,
        Self::NetworkDelay,
        Self::ClockSkew,
        Self::MessageLoss,
    ];

    /// Finds the tolerance.
    ///
    /// # Errors
    /// If a simulation fails.
    pub fn find_tolerance(self, trial: &Trial) -> Result<Tolerance, SimulationError> {
        let trial = trial.reduced().with_constant_delays();
        let (unit, max) = match self {
            Self::MessageLoss => ("percent", 100),
            _ => ("ms", trial.scenario.timings.lease_interval.millis()),
        };
        let (mut low, mut high) = (0, max + 1);
        while low < high {
            let middle = low.midpoint(high);
            if self.lapses_at(trial.clone(), middle)? {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        Ok(Tolerance {
            cause: self,
            unit,
            lapses_at: (low <= max).then_some(low),
            searched_up_to: max,
        })
    }

    fn lapses_at(self, mut trial: Trial, value: u64) -> Result<bool, SimulationError> {
        let network = &mut trial.scenario.network;
        let time = Duration::from_millis(value);
        let mut faults = Vec::new();
        match self {
            Self::StoreLatency => network.set_store_latency(time),
            Self::NetworkDelay => {
                network.min_delay = time;
                network.max_delay = time;
            }
            Self::ClockSkew => {
                trial = trial.without_clock_skew();
                faults.push(step_clocks("node1", trial.steady_from(), time));
            }
            Self::DriverPause => {
                let [_, mut slowest] = trial.with_extreme_elections();
                if !trial.scenario.can_replace_driver() {
                    slowest.scenario.cluster.drivers = 1;
                }
                return lapses_with_pause(&slowest, time);
            }
            Self::MessageLoss => return lapses_with_loss(trial, value as u32),
        }
        trial.lapses(faults, RENEWALS * trial.renewal_interval())
    }
}

/// Whether leases lapse without any fault if each request takes the store's p99.
pub(super) fn lapses_without_fault(trial: &Trial) -> Result<bool, SimulationError> {
    trial
        .reduced()
        .with_constant_delays()
        .lapses(Vec::new(), RENEWALS * trial.renewal_interval())
}

fn lapses_with_pause(trial: &Trial, duration: Duration) -> Result<bool, SimulationError> {
    let interval = trial.renewal_interval();
    let tick = trial.scenario.timings.tick;
    for ticks_before in (0..PAUSED_TICKS).take_while(|ticks| (ticks + 1) * tick <= interval) {
        let at = trial.steady_from() + interval - ticks_before * tick - MICROSECOND;
        let pause = Operation {
            duration: Some(duration),
            ..Operation::new(at, Action::PauseDriver)
        };
        if trial.lapses(vec![pause], duration + 3 * interval)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn lapses_with_loss(mut trial: Trial, percent: u32) -> Result<bool, SimulationError> {
    let loss = Operation {
        percent: Some(percent),
        duration: Some(HOUR),
        ..Operation::new(trial.steady_from(), Action::Drop)
    };
    let (mut lapses, mut seed) = (0, 0);
    // Ends as soon as the majority is certain.
    while 2 * lapses.max(seed - lapses) <= LOSS_SEEDS {
        trial.scenario.seed = seed;
        if trial.lapses(vec![loss.clone()], HOUR)? {
            lapses += 1;
        }
        seed += 1;
    }
    Ok(2 * lapses > LOSS_SEEDS)
}
