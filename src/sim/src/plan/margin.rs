//! Forecasts whether a cluster without failures renews its leases in time.
//!
//! The [margin](leasehold_scenario::Scenario::margin) is the time that a stored renewal has left to
//! reach the holder. [`Margin`] computes it for the slowest renewal: it starts with the lease
//! interval, and subtracts each delay, called a [`Term`]. The [`Verdict`] combines this figure with
//! the result of a simulated hour.
//!
//! The time-out for store requests is not a term, because the driver also uses a reply that arrives
//! after the time-out.

use std::time::Duration;

use leasehold_format::model::time::{DurationExt, SignedDuration, as_micros};
use serde::{Serialize, Serializer};

use crate::SimulationError;
use crate::measure::RunMetrics;
use crate::plan::rules::ForecastRules;
use crate::plan::tolerances::lapses_without_fault;
use crate::plan::trial::{HOUR, Trial};
use crate::plan::writes::WriteRates;

/// One of the times that are subtracted from the lease interval to get the margin.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Term {
    /// The time from one renewal until the next one is due, which is half of the lease interval.
    RenewalPoint,
    /// The time from when a renewal is due until the driver notices that at its next tick.
    Tick,
    /// The longest network delay of the write on its way from the driver to the store.
    Network,
    /// The latency of the store's slowest write.
    Store,
    /// How long before the expiration a holder might already stop serving, because its clock is
    /// ahead or because it allows for the difference between clocks.
    ClockSkew,
}

/// Whether a cluster without failures renews its leases in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// At least one lease has lapsed in a simulated hour without faults.
    Lapses,
    /// No lease has lapsed in a simulated hour, but one would if a renewal had both the slowest
    /// write to the store and the longest network delays.
    MayLapse,
    /// Leases are renewed in time, but with little reserve. They could lapse if a renewal began one
    /// tick late and its write took twice as long as the slowest expected write.
    Tight,
    /// Leases are renewed in time, even if a renewal begins one tick late and its write takes twice
    /// as long as the slowest expected write.
    Safe,
}

impl Verdict {
    /// Whether even the slowest writes and messages renew the leases in time.
    pub const fn is_in_time(self) -> bool {
        matches!(self, Self::Tight | Self::Safe)
    }
}

/// Why leases lapse, or may lapse, in a cluster without failures.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LapseCause {
    /// The margin is too small for the slowest write and the slowest messages.
    SlowRenewals,
    /// The margin is large enough, but messages take so long that running nodes count as down. No
    /// lease lapses with a longer detection time.
    ShortDetection,
    /// The margin is large enough, and a longer detection time does not help. The network delay
    /// has effects that the margin leaves out. For example, a node ignores the driver's time if
    /// the round trip takes longer than half of the lease interval.
    SlowNetwork,
}

impl LapseCause {
    /// The name in JSON and CSV.
    pub const fn name(self) -> &'static str {
        match self {
            Self::SlowRenewals => "slow-renewals",
            Self::ShortDetection => "short-detection",
            Self::SlowNetwork => "slow-network",
        }
    }

    /// Finds out why leases lapse although the margin is large enough, by repeating the simulations
    /// with a long detection time.
    fn despite_margin(trial: &Trial) -> Result<Self, SimulationError> {
        let mut trial = trial.reduced();
        let scenario = &mut trial.scenario;
        let detection = &mut scenario.failures.detection;
        *detection = scenario.timings.lease_interval.max(*detection);
        if lapses_without_fault(&trial)? || has_lapse(&trial.simulate_hour()?) {
            Ok(Self::SlowNetwork)
        } else {
            Ok(Self::ShortDetection)
        }
    }
}

impl Serialize for LapseCause {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(self.name())
    }
}

/// The margin of the slowest renewal in a cluster without failures, and the figures that `plan`
/// prints with it.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Margin {
    /// Whether leases are renewed in time, judged from `left`, `delivery`, `has_lapsed` and
    /// `lapses_at_p99`.
    pub verdict: Verdict,
    /// Why leases lapse or may lapse. `None` if they are renewed in time.
    pub lapse_cause: Option<LapseCause>,
    /// The times that are subtracted from the lease interval to get the margin.
    #[serde(rename = "terms_us", serialize_with = "as_map")]
    pub terms: [(Term, Duration); 5],
    /// The margin: the lease interval minus all `terms`. Leases can lapse if it is less than
    /// `delivery`.
    #[serde(rename = "left_us", with = "as_micros")]
    pub left: SignedDuration,
    /// The longest of the times in `terms`, leaving out [`Term::RenewalPoint`], which is always
    /// half of the lease interval.
    pub largest_term: Term,
    /// The longest time that a stored renewal needs to reach a holder. The margin must be at least
    /// this long.
    #[serde(rename = "delivery_us", with = "as_micros")]
    pub delivery: Duration,
    /// For how long the driver or the store can stall at any moment without a lease lapsing. It is
    /// the margin minus `delivery`, or zero if leases can lapse even without a stall.
    #[serde(rename = "max_stall_us", with = "as_micros")]
    pub max_stall: Duration,
    /// Number of writes to the store in a day: renewals, and the heartbeats between them.
    pub writes_per_day: u64,
    /// Whether any lease has lapsed in a simulated hour without faults.
    pub has_lapsed: bool,
    /// Whether leases lapse if every write is as slow as the 99th percentile of the store's
    /// latency. If so, `plan` can't forecast the outages after failures: it simulates failures
    /// with that latency, so leases would lapse even without the failure.
    pub lapses_at_p99: bool,
    /// The percentage of the simulated hour in which an average partition was not served.
    pub unserved_percent: f64,
}

impl Margin {
    /// Computes the margin. `hour` is the result of [`Trial::simulate_hour`].
    ///
    /// # Errors
    /// If a simulation fails.
    pub fn of(trial: &Trial, hour: &RunMetrics) -> Result<Self, SimulationError> {
        let scenario = &trial.scenario;
        let timings = &scenario.timings;
        let network = &scenario.network;
        let interval = timings.lease_interval;
        let due = interval - timings.due_within();
        let stored = trial.renewal_interval() + network.max_delay + network.store_max();
        let until_expiration = SignedDuration::from(interval) - stored;
        let left = scenario.margin(until_expiration);
        // Unless the nodes watch the store themselves, a renewal needs a second message: the store
        // replies to the driver, and the driver then sends the leases to the nodes.
        let forwarding = u32::from(!scenario.rules().nodes_watch_store) * network.max_delay;
        let terms = [
            (Term::RenewalPoint, due),
            (Term::Tick, trial.renewal_interval() - due),
            (Term::Network, network.max_delay),
            (Term::Store, network.store_max()),
            (Term::ClockSkew, (until_expiration - left).unsigned_abs()),
        ];
        let largest = terms.iter().skip(1).max_by_key(|(_, time)| *time);

        let delivery = network.max_delay + forwarding;
        let spare = left - delivery;
        let reserve = network.store_max() + network.max_delay + timings.tick;
        let has_lapsed = has_lapse(hour);
        let lapses_at_p99 = lapses_without_fault(trial)?;
        let verdict = if has_lapsed {
            Verdict::Lapses
        } else if lapses_at_p99 || spare.is_negative() {
            Verdict::MayLapse
        } else if spare < reserve.into() {
            Verdict::Tight
        } else {
            Verdict::Safe
        };
        let lapse_cause = if verdict.is_in_time() {
            None
        } else if spare.is_positive() {
            Some(LapseCause::despite_margin(trial)?)
        } else {
            Some(LapseCause::SlowRenewals)
        };
        let rates = WriteRates::of_hour(trial, hour);
        let unserved = hour.unserved_per_group.mean_micros().unwrap_or(0.0);
        Ok(Self {
            verdict,
            lapse_cause,
            terms,
            left,
            largest_term: largest.map_or(Term::Tick, |(term, _)| *term),
            delivery,
            max_stall: if verdict.is_in_time() {
                spare.positive_part()
            } else {
                Duration::ZERO
            },
            writes_per_day: (rates.batches + rates.heartbeats) as u64,
            has_lapsed,
            lapses_at_p99,
            unserved_percent: (100.0 * unserved / HOUR.as_micros() as f64).min(100.0),
        })
    }

    /// Whether leases are renewed in time in a simulation, but not in a real cluster of this model,
    /// in which some renewals come one tick late.
    pub fn is_lost_to_late_tick(&self, trial: &Trial) -> bool {
        let scenario = &trial.scenario;
        self.verdict == Verdict::Tight
            && ForecastRules::of(scenario.model).has_random_timers
            && self.max_stall < scenario.timings.tick
    }
}

/// Whether a partition was interrupted in a run without faults.
fn has_lapse(run: &RunMetrics) -> bool {
    run.unserved.count() + run.unserved_at_end > 0
}

fn as_map<S: Serializer>(terms: &[(Term, Duration)], to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(terms.iter().map(|(term, time)| (term, time.micros())))
}
