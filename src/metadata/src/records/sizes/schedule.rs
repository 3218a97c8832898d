//! [`SampleSchedule`]: the batches whose size records get a new sample of the formats.

use crate::records::request::WriteCause;

/// The pause after the first sample of changed leases, milliseconds.
const FIRST_PAUSE_MS: u64 = 5_000;

/// A new sample is due when more than this share of the leases has changed since the last one.
const MAX_CHANGED_PERCENT: u64 = 10;

/// Decides when the next sample is due. It uses only cluster time, so the speed of the machine changes nothing.
///
/// The first batch of each interval is sampled, and so is the first plain renewal after many leases have changed. After that
/// renewal the pauses double, because `compact` stores the age of a lease, which needs more bytes as it grows.
#[derive(Debug)]
pub struct SampleSchedule {
    interval_ms: u64,
    /// Time of the last sample, milliseconds since the Unix epoch.
    sampled_at: Option<u64>,
    pause_ms: u64,
    changed_since_sample: u64,
}

impl SampleSchedule {
    /// A schedule with at least one sample in each minute that has a batch.
    pub const fn each_minute() -> Self {
        Self::new(60_000)
    }

    /// A schedule with at least one sample in each hour that has a batch.
    pub const fn each_hour() -> Self {
        Self::new(3_600_000)
    }

    const fn new(interval_ms: u64) -> Self {
        Self {
            interval_ms,
            sampled_at: None,
            pause_ms: FIRST_PAUSE_MS,
            changed_since_sample: 0,
        }
    }

    /// Takes the next batch, and returns whether to sample it. `time` is in milliseconds since the Unix epoch.
    pub fn on_batch(&mut self, time: u64, cause: WriteCause, leases: usize) -> bool {
        let Some(sampled_at) = self.sampled_at else {
            self.sampled_at = Some(time);
            return true;
        };
        self.changed_since_sample += u64::from(cause.changed());
        let has_changed = self.changed_since_sample > leases as u64 * MAX_CHANGED_PERCENT / 100;
        let is_pause_over = time >= sampled_at.saturating_add(self.pause_ms);
        let is_new_interval = time / self.interval_ms != sampled_at / self.interval_ms;
        // A batch in the middle of a change is not like the batches after it.
        let is_settled = cause.changed() == 0;
        if !is_new_interval && !(is_settled && (has_changed || is_pause_over)) {
            return false;
        }
        if has_changed {
            self.pause_ms = FIRST_PAUSE_MS;
        } else if is_pause_over {
            self.pause_ms = (2 * self.pause_ms).min(self.interval_ms);
        }
        self.sampled_at = Some(time);
        self.changed_since_sample = 0;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of the samples among batches of 100 leases, 5 s apart. The batch at 8,000 s changes some leases.
    fn sampled_seconds(granted: u32) -> Vec<u64> {
        let mut schedule = SampleSchedule::each_hour();
        let mut seconds = Vec::new();
        for second in (0..8_030).step_by(5) {
            let cause = WriteCause {
                renewal: true,
                granted: if second == 8_000 { granted } else { 0 },
                ..WriteCause::default()
            };
            if schedule.on_batch(second * 1_000, cause, 100) {
                seconds.push(second);
            }
        }
        seconds
    }

    #[test]
    fn pauses_double_and_each_hour_has_a_sample() {
        let expected = [
            0, 5, 15, 35, 75, 155, 315, 635, 1_275, 2_555, 3_600, 6_160, 7_200,
        ];
        assert_eq!(sampled_seconds(10), expected);
    }

    #[test]
    fn many_changes_are_sampled_at_the_next_renewal() {
        assert!(sampled_seconds(11).ends_with(&[7_200, 8_005, 8_010, 8_020]));
    }
}
