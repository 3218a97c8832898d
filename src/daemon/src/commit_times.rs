//! Collects how long this process took to encode and to store each of its batches. The
//! `ViewUpdater` adds each commit, and shows the medians and the 99th percentiles in the status.

use std::time::Duration;

use hdrhistogram::Histogram;
use leasehold_text::numbers::MIN_SAMPLES_FOR_P99;

use crate::status::{CommitTimes, Percentiles};

/// Each time is kept to within 1 %.
const SIGNIFICANT_DIGITS: u8 = 2;

/// The upper limit of the histograms. Longer times are recorded as this value.
const MAX_TIME: Duration = Duration::from_secs(3_600);

/// The distributions behind the [`CommitTimes`], in nanoseconds.
pub(crate) struct CommitHistograms {
    encode: Histogram<u64>,
    store: Histogram<u64>,
    has_simulated_delays: bool,
}

impl CommitHistograms {
    #[expect(clippy::expect_used, reason = "the limits are constants")]
    pub(crate) fn new() -> Self {
        let empty = Histogram::new_with_max(nanos(MAX_TIME), SIGNIFICANT_DIGITS)
            .expect("the limits are valid");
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
        self.encode.saturating_record(nanos(encode_time));
        self.store.saturating_record(nanos(store_time));
        self.has_simulated_delays |= has_simulated_delay;
    }

    /// The percentiles of all commits so far, or `None` before the first commit.
    pub(crate) fn times(&self, is_sync_deferred: bool) -> Option<CommitTimes> {
        (!self.store.is_empty()).then(|| CommitTimes {
            commits: self.store.len(),
            encode_us: percentiles(&self.encode),
            store_us: percentiles(&self.store),
            is_sync_deferred,
            has_simulated_delays: self.has_simulated_delays,
        })
    }
}

fn nanos(time: Duration) -> u64 {
    time.min(MAX_TIME).as_nanos() as u64
}

fn percentiles(histogram: &Histogram<u64>) -> Percentiles {
    let micros =
        |quantile| histogram.median_equivalent(histogram.value_at_quantile(quantile)) as f64 / 1e3;
    Percentiles {
        median: micros(0.5),
        p99: (histogram.len() >= MIN_SAMPLES_FOR_P99 as u64).then(|| micros(0.99)),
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
