//! [`PauseDetector`]: finds the times in which a node's process did not run.

use leasehold_format::model::lease::Pause;

/// A pause is in all reports for this time after its end, because reports can be lost. Milliseconds.
const REPORTED_FOR_MS: u64 = 10_000;

/// Finds pauses in the times at which a process runs. Times are monotonic milliseconds.
#[derive(Debug, Default)]
pub struct PauseDetector {
    last_run: Option<LastRun>,
    last_pause: Option<EndedPause>,
}

/// A pause of the process.
#[derive(Clone, Copy, Debug)]
struct EndedPause {
    duration: u64,
    end: u64,
}

/// When the process last ran.
#[derive(Clone, Copy, Debug)]
struct LastRun {
    at: u64,
    /// The longest time until it runs again if it is not paused.
    max_gap: u64,
}

impl PauseDetector {
    /// Records that the process runs. If its next run is more than `max_gap` later, that is a pause. `None` if no timer
    /// makes it run within such a time.
    pub fn on_run(&mut self, now: u64, max_gap: Option<u64>) {
        if let Some(last) = self.last_run
            && now.saturating_sub(last.at) > last.max_gap
        {
            self.last_pause = Some(EndedPause {
                duration: now - last.at,
                end: now,
            });
        }
        self.last_run = max_gap.map(|max_gap| LastRun { at: now, max_gap });
    }

    /// Records that the monotonic clock has stood still for a time that has just ended.
    pub(crate) fn on_frozen(&mut self, now: u64, duration: u64) {
        if self.last_run.is_some_and(|last| duration > last.max_gap) {
            self.last_pause = Some(EndedPause { duration, end: now });
        }
    }

    /// The last pause, if it is recent.
    pub fn recent(&self, now: u64) -> Option<Pause> {
        let EndedPause {
            duration: duration_ms,
            end: to,
        } = self.last_pause?;
        let ended_ms_ago = now.saturating_sub(to);
        (ended_ms_ago < REPORTED_FOR_MS).then_some(Pause {
            duration_ms,
            ended_ms_ago,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_gap_that_a_timer_should_have_prevented_is_a_pause() {
        let mut detector = PauseDetector::default();
        for (now, max_gap) in [(0, None), (5_000, Some(2_000)), (7_000, Some(500))] {
            detector.on_run(now, max_gap);
            assert_eq!(detector.recent(now), None);
        }
        detector.on_run(8_200, None);
        let pause = detector.recent(9_000).unwrap();
        assert_eq!((pause.duration_ms, pause.ended_ms_ago), (1_200, 800));
        assert_eq!(detector.recent(18_200), None);
    }
}
