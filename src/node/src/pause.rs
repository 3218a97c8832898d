//! [`PauseDetector`]: finds the times in which a node's process did not run.

use leasehold_format::model::lease::Pause;

/// A pause is in all reports for this time after its end, because reports can be lost. Milliseconds.
const REPORTED_FOR_MS: u64 = 10_000;

/// A smaller step of the wall clock is taken for drift, milliseconds.
const MIN_STEP_MS: u64 = 50;

/// Finds pauses in the times at which a process runs. Times are monotonic milliseconds.
#[derive(Debug, Default)]
pub struct PauseDetector {
    last_run: Option<LastRun>,
    last_pause: Option<EndedPause>,
    suspected_freeze: Option<WallClockStep>,
}

/// A forward step of the wall clock. Either that clock was set, or the machine was frozen.
#[derive(Clone, Copy, Debug)]
struct WallClockStep {
    at: u64,
    /// Cluster time at the step, if the machine was not frozen.
    cluster_time: u64,
    size: u64,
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

    /// Records a forward step of the wall clock. `cluster_time` is the node's estimate without that step.
    pub(crate) fn on_wall_clock_step(&mut self, now: u64, cluster_time: u64, size: u64) {
        if size >= MIN_STEP_MS {
            self.suspected_freeze
                .get_or_insert(WallClockStep {
                    at: now,
                    cluster_time,
                    size: 0,
                })
                .size += size;
        }
    }

    /// Whether the wall clock has stepped, and the node has not measured cluster time since.
    pub(crate) fn is_freeze_suspected(&self) -> bool {
        self.suspected_freeze.is_some()
    }

    /// Takes cluster time that was measured after a step of the wall clock. It shows for how long the machine was frozen.
    pub(crate) fn on_time_measured(&mut self, now: u64, cluster_time: u64) {
        let Some(step) = self.suspected_freeze.take() else {
            return;
        };
        let expected = step.cluster_time + now.saturating_sub(step.at);
        let duration = cluster_time.saturating_sub(expected).min(step.size);
        if self.last_run.is_some_and(|last| duration > last.max_gap) {
            self.last_pause = Some(EndedPause {
                duration,
                end: step.at,
            });
        } else if let Some(pause) = &mut self.last_pause {
            // The monotonic clock has missed this part of the time since the last pause.
            pause.end = pause.end.saturating_sub(duration);
        }
    }

    /// The last pause, if it is known to be recent.
    pub fn recent(&self, now: u64) -> Option<Pause> {
        let EndedPause {
            duration: duration_ms,
            end: to,
        } = self.last_pause.filter(|_| !self.is_freeze_suspected())?;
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

    #[test]
    fn freeze_is_reported_once_the_time_is_measured() {
        let mut pauses = PauseDetector::default();
        pauses.on_run(5_000, Some(1_000));
        pauses.on_wall_clock_step(5_000, 70_000, 3_000);
        assert_eq!(pauses.recent(5_100), None);
        pauses.on_time_measured(5_200, 73_200);
        let pause = |ended_ms_ago| {
            Some(Pause {
                duration_ms: 3_000,
                ended_ms_ago,
            })
        };
        assert_eq!(pauses.recent(5_300), pause(300));

        // A freeze that is too short for a report still adds to the age of the last one.
        pauses.on_wall_clock_step(5_400, 73_400, 600);
        assert_eq!(pauses.recent(5_400), None);
        pauses.on_time_measured(5_500, 74_100);
        assert_eq!(pauses.recent(5_500), pause(1_100));

        // The wall clock was only set.
        pauses.on_wall_clock_step(5_600, 74_200, 9_000);
        pauses.on_time_measured(5_700, 74_300);
        assert_eq!(pauses.recent(5_700), pause(1_300));
    }
}
