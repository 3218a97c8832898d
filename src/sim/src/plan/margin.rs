//! [`Margin`]: the lowest [margin](leasehold_scenario::Scenario::margin) of a cluster without
//! failures, the times that it results from, and the [`Verdict`] on it.
//!
//! A time-out is not among them, because a late reply still counts.

use std::time::Duration;

use leasehold_format::model::time::{DurationExt, SignedDuration, as_micros};
use serde::Serialize;

use crate::SimulationError;
use crate::measure::RunMetrics;
use crate::plan::tolerances::lapses_without_fault;
use crate::plan::trial::{HOUR, Trial};
use crate::plan::writes::WriteRates;

/// A time that is subtracted from the lease interval.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Term {
    /// Until the lease is due.
    RenewalPoint,
    /// Until the driver's next tick.
    Tick,
    /// From the driver to the store.
    Network,
    /// The store's slowest write.
    Store,
    /// The holder's clock may be ahead.
    ClockSkew,
}

/// Whether a cluster without failures renews its leases in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// Leases lapse in a simulated hour.
    Lapses,
    /// No lease lapses in that hour, but the slowest writes and messages leave no time to spare.
    MayLapse,
    /// Leases are renewed in time, but could lapse if a write began a tick late and took twice as
    /// long.
    Tight,
    /// Leases are renewed in time even by such a write.
    Safe,
}

impl Verdict {
    /// Whether even the slowest writes and messages renew the leases in time.
    pub const fn is_in_time(self) -> bool {
        matches!(self, Self::Tight | Self::Safe)
    }
}

/// The margin of a cluster without failures.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Margin {
    /// Whether the margin is enough.
    pub verdict: Verdict,
    /// What is subtracted from the lease interval.
    #[serde(rename = "terms_us", serialize_with = "as_map")]
    pub terms: [(Term, Duration); 5],
    /// The rest, which is the margin. Leases can lapse if it is below `delivery`.
    #[serde(rename = "left_us", with = "as_micros")]
    pub left: SignedDuration,
    /// The largest term after the renewal point, which is always half of the interval.
    pub largest_term: Term,
    /// Longest time from the store to a holder. The margin must cover it.
    #[serde(rename = "delivery_us", with = "as_micros")]
    pub delivery: Duration,
    /// The longest stall of driver or store that costs no lease, whenever it begins: the margin
    /// minus `delivery`.
    #[serde(rename = "max_stall_us", with = "as_micros")]
    pub max_stall: Duration,
    /// Number of writes to the store in a day: renewals, and the heartbeats between them.
    pub writes_per_day: u64,
    /// Whether leases lapsed in a simulated hour.
    pub has_lapsed: bool,
    /// Whether leases lapse if each write takes the store's p99. Failures are simulated with such
    /// writes, so their outages can't be forecast then.
    pub lapses_at_p99: bool,
    /// Percentage of that hour in which an average partition was not served.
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
        // The driver sends the leases when it has the store's reply.
        let forwarding = u32::from(!scenario.world_rules().nodes_watch_store) * network.max_delay;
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
        let has_lapsed = hour.unserved.count() + hour.unserved_at_end > 0;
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
        let rates = WriteRates::of_hour(trial, hour);
        let unserved = hour.unserved_per_group.mean_micros().unwrap_or(0.0);
        Ok(Self {
            verdict,
            terms,
            left,
            largest_term: largest.map_or(Term::Tick, |(term, _)| *term),
            delivery,
            max_stall: spare.positive_part(),
            writes_per_day: (rates.batches + rates.heartbeats) as u64,
            has_lapsed,
            lapses_at_p99,
            unserved_percent: (100.0 * unserved / HOUR.as_micros() as f64).min(100.0),
        })
    }
}

fn as_map<S: serde::Serializer>(terms: &[(Term, Duration)], to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(terms.iter().map(|(term, time)| (term, time.micros())))
}
