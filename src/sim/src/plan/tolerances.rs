//! Finds how much disturbance a cluster tolerates before the first lease lapses.
//!
//! For each [`Cause`], such as the latency of the store, a binary search simulates a small cluster
//! with larger and smaller values. The result is a [`Tolerance`].
//!
//! No new leases are granted in these simulations. For message loss, the tolerance is the lowest
//! rate that causes a lapse in three of five simulated hours.

use std::time::Duration;

use leasehold_format::model::time::{DurationExt, MICROSECOND};
use leasehold_scenario::{Action, Operation};
use serde::Serialize;

use crate::SimulationError;
use crate::plan::trial::{HOUR, Trial, step_clocks};

/// To find out whether leases lapse with given constant delays, the cluster is simulated for this
/// many renewal intervals.
const RENEWALS: u32 = 12;

/// Which messages are lost is random, so each percentage of message loss is simulated with up to
/// this many seeds. The percentage counts as causing lapses if leases lapse with more than half of
/// these seeds.
const LOSS_SEEDS: u64 = 5;

/// To find the worst moment for a pause of the driver, one run pauses it just before the tick at
/// which it would renew the leases, the next run one tick earlier, and so on. At most this many
/// moments are tried.
const PAUSED_TICKS: u32 = 8;

/// A disturbance that is increased until a lease lapses.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// The time that the store takes for every request.
    StoreLatency,
    /// The length of a single pause of the active driver that begins at the worst moment.
    DriverPause,
    /// The time that every message takes on the network.
    NetworkDelay,
    /// How far the clock of one node is ahead of all other clocks.
    ClockSkew,
    /// The percentage of messages that the network loses during a simulated hour.
    MessageLoss,
}

/// The value at which leases begin to lapse if one disturbance grows and all other settings stay as
/// they are.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Tolerance {
    /// The disturbance that was increased.
    pub cause: Cause,
    /// Unit of the values: `ms` or `percent`.
    pub unit: &'static str,
    /// The smallest value at which a lease lapses. `None` if none does up to `searched_up_to`.
    pub lapses_at: Option<u64>,
    /// The upper end of the search: the lease interval, or 100 for a percentage.
    pub searched_up_to: u64,
}

impl Cause {
    /// All causes, for a caller that wants to find the tolerance for each.
    pub const ALL: [Self; 5] = [
        Self::StoreLatency,
        Self::DriverPause,
        Self::NetworkDelay,
        Self::ClockSkew,
        Self::MessageLoss,
    ];

    /// Finds the smallest value of this disturbance at which a lease lapses, by a binary search in
    /// a small cluster with the settings of `trial`.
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
                // In Ignite, the nodes that can run a driver also form the store. If there are only
                // two such nodes and one is paused, the store has no majority, so the other node's
                // driver can't take over. The simulated store would keep working, so remove the
                // standby, or the tolerance would come out too high.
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

/// Whether leases lapse without any fault if every request is as slow as the 99th percentile of the
/// store's latency.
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
    // Stop as soon as more than half of the `LOSS_SEEDS` runs have had the same result, with or
    // without a lapse.
    while 2 * lapses.max(seed - lapses) <= LOSS_SEEDS {
        trial.scenario.seed = seed;
        if trial.lapses(vec![loss.clone()], HOUR)? {
            lapses += 1;
        }
        seed += 1;
    }
    Ok(2 * lapses > LOSS_SEEDS)
}
