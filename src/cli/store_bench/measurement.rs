//! What the measurements of all stores share: when they end, and their times.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use serde::Serialize;
use tokio::task::JoinError;

use crate::cli::output::{CommandError, print_message};
use crate::cli::signals::{EndSignal, Signals};
use crate::metastorage::store::StoreError;
use crate::model::workload::RENEWAL_INTERVAL_MS;

/// Ends a fast strategy early. A store keeps all written data until it is compacted.
const MAX_SENT_BYTES: u64 = 8 << 20;

/// How long each strategy is measured.
#[derive(Clone, Copy)]
pub(crate) struct RunLength {
    pub min_renewals: usize,
    pub min_time: Duration,
}

impl RunLength {
    /// Whether a measurement can end.
    pub fn is_reached(self, renewals: usize, begin: Instant, bytes: u64) -> bool {
        renewals >= self.min_renewals
            && (begin.elapsed() >= self.min_time || bytes >= MAX_SENT_BYTES)
    }
}

/// Durations of renewals, microseconds.
#[derive(Clone, Copy, Serialize)]
pub(crate) struct WriteLatency {
    pub p50: u64,
    pub p99: u64,
    pub max: u64,
    /// Whether the mean is less than the renewal interval.
    #[serde(skip)]
    pub keeps_up: bool,
}

impl WriteLatency {
    pub fn of(times: &mut [Duration]) -> Self {
        times.sort_unstable();
        let percentile = |percent: usize| {
            let rank = (percent * times.len()).div_ceil(100);
            let time = times.get(rank.saturating_sub(1));
            time.map_or(0, |time| time.as_micros() as u64)
        };
        let total_ms = times.iter().sum::<Duration>().as_millis() as u64;
        Self {
            p50: percentile(50),
            p99: percentile(99),
            max: percentile(100),
            keeps_up: total_ms < RENEWAL_INTERVAL_MS * times.len() as u64,
        }
    }
}

/// Converts microseconds to milliseconds.
pub(crate) fn millis(micros: u64) -> f64 {
    micros as f64 / 1e3
}

/// Why a strategy was not measured completely.
#[derive(Debug)]
pub(crate) enum Abort {
    /// This store does not support the strategy. The others can still be measured.
    Unsupported(String),
    /// No strategy can be measured any more.
    Failed(String),
    /// By a signal.
    Stopped(EndSignal),
}

impl From<StoreError> for Abort {
    fn from(error: StoreError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<JoinError> for Abort {
    fn from(error: JoinError) -> Self {
        Self::Failed(error.to_string())
    }
}

/// Set by the first signal. All tasks check it before each request, so that no write is in flight
/// when the data is removed.
#[derive(Clone, Default)]
pub(crate) struct StopSignal(Arc<OnceLock<EndSignal>>);

impl StopSignal {
    /// Stops at the first signal. The second one ends the process without removing the data.
    pub fn on_signals(mut signals: Signals) -> Self {
        let stop = Self::default();
        let set = stop.clone();
        tokio::spawn(async move {
            let signal = signals.wait().await;
            let _ = set.0.set(signal);
            print_message(&format!("{signal}: removing all written keys"));
            let signal = signals.wait().await;
            print_message("ended before all written keys were removed");
            signal.exit()
        });
        stop
    }

    /// Fails after a signal.
    pub fn check(&self) -> Result<(), Abort> {
        match self.0.get() {
            Some(signal) => Err(Abort::Stopped(*signal)),
            None => Ok(()),
        }
    }
}

impl From<Abort> for CommandError {
    fn from(abort: Abort) -> Self {
        match abort {
            Abort::Stopped(signal) => Self::Stopped(signal),
            Abort::Failed(why) | Abort::Unsupported(why) => Self::Failed(why),
        }
    }
}
