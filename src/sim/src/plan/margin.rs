//! [`Margin`]: the lowest [margin](Scenario::margin_us) of a cluster without failures, and
//! the times that it results from.
//!
//! A time-out is not among them, because a late reply still counts.

use leasehold_format::model::time::{MICROS_PER_MILLI, Micros};
use leasehold_scenario::Scenario;
use serde::Serialize;

use crate::measure::RunMetrics;
use crate::plan::rules::ForecastRules;
use crate::plan::trial::{HOUR, Trial};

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

/// The margin of a cluster without failures. Times are microseconds.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Margin {
    /// What is subtracted from the lease interval.
    #[serde(serialize_with = "as_map")]
    pub terms_us: [(Term, Micros); 5],
    /// The rest, which is the margin. Leases can lapse if it is below `delivery_us`.
    pub left_us: i64,
    /// The largest term after the renewal point, which is always half of the interval.
    pub largest_term: Term,
    /// Longest time from the store to a holder. The margin must cover it.
    pub delivery_us: Micros,
    /// The longest stall of driver or store that costs no lease, whenever it begins: the margin minus `delivery_us`.
    pub max_stall_us: Micros,
    /// Number of writes to the store in a day: renewals, and the heartbeats between them.
    pub writes_per_day: u64,
    /// Whether leases lapsed in a simulated hour.
    pub has_lapsed: bool,
    /// Percentage of that hour in which an average partition was not served.
    pub unserved_percent: f64,
}

impl Margin {
    /// Computes the margin. `hour` is the result of [`Trial::simulate_hour`].
    pub fn of(trial: &Trial, hour: &RunMetrics) -> Self {
        let scenario = &trial.scenario;
        let timings = &scenario.timings;
        let network = &scenario.network;
        let interval = timings.lease_interval_ms * MICROS_PER_MILLI;
        let due = interval - timings.due_within_ms() * MICROS_PER_MILLI;
        let stored = trial.renewal_interval() + network.max_us + network.store_max_us();
        let until_expiration = interval as i64 - stored as i64;
        let left_us = scenario.margin_us(until_expiration);
        // The driver sends the leases when it has the store's reply.
        let forwarding = u64::from(!scenario.world_rules().nodes_watch_store) * network.max_us;
        let terms_us = [
            (Term::RenewalPoint, due),
            (Term::Tick, trial.renewal_interval() - due),
            (Term::Network, network.max_us),
            (Term::Store, network.store_max_us()),
            (Term::ClockSkew, until_expiration.abs_diff(left_us)),
        ];
        let largest = terms_us.iter().skip(1).max_by_key(|(_, time)| *time);

        let unserved = hour.unserved_per_group.mean().unwrap_or(0.0);
        Self {
            terms_us,
            left_us,
            largest_term: largest.map_or(Term::Tick, |(term, _)| *term),
            delivery_us: network.max_us + forwarding,
            max_stall_us: u64::try_from(left_us)
                .unwrap_or(0)
                .saturating_sub(network.max_us + forwarding),
            writes_per_day: writes_per_day(scenario),
            has_lapsed: hour.unserved.count() + hour.unserved_at_end > 0,
            unserved_percent: (100.0 * unserved / HOUR.as_micros() as f64).min(100.0),
        }
    }
}

/// Number of writes to the store in a day without changes.
fn writes_per_day(scenario: &Scenario) -> u64 {
    const DAY_MS: u64 = 86_400_000;
    let timings = &scenario.timings;
    let has_other_drivers = scenario.cluster.drivers > 1;
    let heartbeat_ms = timings
        .heartbeat_interval_ms(has_other_drivers)
        .next_multiple_of(timings.tick_ms);
    let per_renewal = if ForecastRules::of(scenario.model).stores_size_records {
        timings.renewal_interval_ms().div_ceil(heartbeat_ms)
    } else {
        1
    };
    DAY_MS * per_renewal / timings.renewal_interval_ms()
}

fn as_map<S: serde::Serializer>(terms: &[(Term, Micros)], to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(terms.iter().copied())
}
