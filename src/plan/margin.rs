//! [`Margin`]: the time left on a lease when its renewal reaches the holder, as a sum and as simulated.
//!
//! docs/SIMULATION.md derives the sum. A time-out is no term of it, because a late reply still counts.

use std::time::Duration;

use serde::Serialize;

use crate::cluster::context::{MICROS_PER_MILLI, Micros};
use crate::plan::trial::Trial;
use crate::sim::SimulationError;
use crate::sim::measure::MetricsCollector;

/// Length of runs whose result depends on random delays or losses.
pub(super) const HOUR: Duration = Duration::from_secs(3_600);

/// A time that is subtracted from the lease interval.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Term {
    /// Until the lease is due.
    RenewalPoint,
    /// Until the driver's next tick, at most.
    Tick,
    /// To the store, and from there to the holder.
    Network,
    /// The store's p99.
    Store,
    /// The holder's clock is ahead.
    ClockSkew,
}

/// The margin of a cluster without failures. Times are microseconds.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Margin {
    /// What is subtracted from the lease interval.
    #[serde(serialize_with = "as_map")]
    pub terms_us: [(Term, Micros); 5],
    /// The rest. Negative if leases can lapse.
    pub left_us: i64,
    /// The largest term after the renewal point, which is always half of the interval.
    pub largest_term: Term,
    /// The lowest margin in a simulated hour, on the holder's clock. `None` if leases lapsed.
    pub simulated_min_us: Option<Micros>,
    /// Percentage of that hour in which an average partition was not served.
    pub unserved_percent: f64,
}

impl Margin {
    /// Computes the sum, and simulates an hour with the whole distribution of the store's latency.
    ///
    /// # Errors
    /// If the simulation fails.
    pub fn of(trial: &Trial) -> Result<Self, SimulationError> {
        let scenario = &trial.scenario;
        let (timings, network) = (&scenario.timings, &scenario.network);
        let interval = timings.lease_interval_ms * MICROS_PER_MILLI;
        let skew = trial.clock_skew_ms() * MICROS_PER_MILLI;
        // Some nodes get their leases in a packet from the driver.
        let forwarding = match scenario.exchange.nodes {
            0 => 0,
            _ => network.max_us + scenario.exchange.flush_ms * MICROS_PER_MILLI,
        };
        let terms_us = [
            (
                Term::RenewalPoint,
                interval - timings.due_within_ms() * MICROS_PER_MILLI,
            ),
            (Term::Tick, timings.tick_ms * MICROS_PER_MILLI),
            (Term::Network, 2 * network.max_us + forwarding),
            (Term::Store, network.store_p99_us()),
            (Term::ClockSkew, skew),
        ];
        let largest = terms_us.iter().skip(1).max_by_key(|(_, time)| *time);

        let mut simulation = trial.reduced().start(Vec::new())?;
        let mut collector = MetricsCollector::default();
        simulation.run_for(HOUR, &mut collector)?;
        let metrics = collector.finish(simulation.cluster());
        let at_store = metrics
            .renewal_margins
            .min()
            .filter(|_| metrics.unserved.count() + metrics.unserved_at_end == 0);
        let unserved = metrics.unserved_per_group.mean().unwrap_or(0.0);
        Ok(Self {
            terms_us,
            left_us: interval as i64 - terms_us.iter().map(|(_, time)| *time as i64).sum::<i64>(),
            largest_term: largest.map_or(Term::Tick, |(term, _)| *term),
            simulated_min_us: at_store
                .map(|it| it.saturating_sub(network.max_us + forwarding + skew)),
            unserved_percent: (100.0 * unserved / HOUR.as_micros() as f64).min(100.0),
        })
    }
}

fn as_map<S: serde::Serializer>(terms: &[(Term, Micros)], to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(terms.iter().copied())
}
