//! Collects how long this process took to encode and to store each of its batches. The
//! `ViewUpdater` adds each commit, and shows the medians and the 99th percentiles in the status.

use std::time::Duration;

use hdrhistogram::Histogram;
use leasehold_text::percentile::MIN_SAMPLES_FOR_P99;

use crate::status::{CommitTimes, Percentiles};

/// Each time is kept to within 1 %.
const SIGNIFICANT_DIGITS: u8 = 2;

/// The upper limit of the histograms. Longer times are recorded as this value.
const MAX_TIME: Duration = Duration::from_secs(3_600);

/// The distributions behind the [`CommitTimes`].
pub(crate) struct CommitHistograms {
    encode: Times,
    store: Times,
    has_simulated_delays: bool,
}

impl CommitHistograms {
    #[expect(clippy::expect_used, reason = "the limits are constants")]
    pub(crate) fn new() -> Self {
        let histogram = Histogram::new_with_max(nanos(MAX_TIME), SIGNIFICANT_DIGITS)
            .expect("the limits are valid");
        let empty = Times { histogram, max: 0 };
        Self {
            encode: empty.clone(),
            store: empty,
            has_simulated_delays: false,
        }
    }

    /// Adds a commit. `has_simulated_delay` says whether `store_time` includes such a delay.
    pub(crate) fn add(
        &mut self,
        encode_time: Duration,
        store_time: Duration,
        has_simulated_delay: bool,
    ) {
        self.encode.add(encode_time);
        self.store.add(store_time);
        self.has_simulated_delays |= has_simulated_delay;
    }

    /// The percentiles of all commits so far, or `None` before the first commit.
    pub(crate) fn times(&self, is_sync_deferred: bool) -> Option<CommitTimes> {
        (!self.store.histogram.is_empty()).then(|| CommitTimes {
            commits: self.store.histogram.len(),
            encode_us: self.encode.percentiles(),
            store_us: self.store.percentiles(),
            is_sync_deferred,
            has_simulated_delays: self.has_simulated_delays,
        })
    }
}

fn nanos(time: Duration) -> u64 {
    time.min(MAX_TIME).as_nanos() as u64
}

/// The times of one step of the commits, in nanoseconds.
#[derive(Clone)]
struct Times {
    histogram: Histogram<u64>,
    /// The histogram rounds, so its percentiles could otherwise exceed every measured time.
    max: u64,
}

impl Times {
    fn add(&mut self, time: Duration) {
        self.histogram.saturating_record(nanos(time));
        self.max = self.max.max(nanos(time));
    }

    fn percentiles(&self) -> Percentiles {
        let histogram = &self.histogram;
        let micros = |quantile| {
            let rounded = histogram.median_equivalent(histogram.value_at_quantile(quantile));
            rounded.min(self.max) as f64 / 1e3
        };
        Percentiles {
            median: micros(0.5),
            p99: (histogram.len() >= MIN_SAMPLES_FOR_P99 as u64).then(|| micros(0.99)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_commit_changes_no_median_and_few_commits_have_no_p99() {
        let mut histograms = CommitHistograms::new();
        assert_eq!(histograms.times(false), None);
        let mut add = |micros| {
            let time = Duration::from_micros(micros);
            histograms.add(time, 2 * time, false);
            histograms.times(false).unwrap()
        };
        add(u64::from(u32::MAX));
        for commits in 2..100 {
            let times = add(10);
            assert_eq!(times.commits, commits);
            assert_eq!(times.encode_us.median.round(), 10.0);
            assert_eq!(times.store_us.median.round(), 20.0);
            assert_eq!(times.store_us.p99, None);
        }
        assert_eq!(add(30).store_us.p99.map(f64::round), Some(60.0));
    }
}
