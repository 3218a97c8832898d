//! [`PauseDetector`]: finds the times in which a node's process did not run.

use std::time::Duration;

use leasehold_format::model::lease::Pause;
use leasehold_format::model::time::{ClusterTime, LocalTime};

/// A pause is in all reports for this time after its end, because reports can be lost.
const REPORTED_FOR: Duration = Duration::from_secs(10);

/// A smaller step of the wall clock is taken for drift.
const MIN_STEP: Duration = Duration::from_millis(50);

/// Finds pauses in the times at which a process runs.
#[derive(Debug, Default)]
pub struct PauseDetector {
    last_run: Option<LastRun>,
    last_pause: Option<EndedPause>,
    suspected_freeze: Option<WallClockStep>,
}

/// A forward step of the wall clock. Either that clock was set, or the machine was frozen.
#[derive(Clone, Copy, Debug)]
struct WallClockStep {
    at: LocalTime,
    /// Cluster time at the step, if the machine was not frozen.
    cluster_time: ClusterTime,
    size: Duration,
}

/// A pause of the process.
#[derive(Clone, Copy, Debug)]
struct EndedPause {
    duration: Duration,
    end: LocalTime,
}

/// When the process last ran.
#[derive(Clone, Copy, Debug)]
struct LastRun {
    at: LocalTime,
    /// The longest time until it runs again if it is not paused.
    max_gap: Duration,
}

impl PauseDetector {
    /// Records that the process runs. If its next run is more than `max_gap` later, that is a
    /// pause. `None` if no timer makes it run within such a time.
    pub fn on_run(&mut self, now: LocalTime, max_gap: Option<Duration>) {
        if let Some(last) = self.last_run
            && now > last.at + last.max_gap
        {
            self.last_pause = Some(EndedPause {
                duration: now - last.at,
                end: now,
            });
        }
        self.last_run = max_gap.map(|max_gap| LastRun { at: now, max_gap });
    }

    /// Records a forward step of the wall clock. `cluster_time` is the node's estimate without that
    /// step.
    pub(crate) fn on_wall_clock_step(
        &mut self,
        now: LocalTime,
        cluster_time: ClusterTime,
        size: Duration,
    ) {
        if size >= MIN_STEP {
            self.suspected_freeze
                .get_or_insert(WallClockStep {
                    at: now,
                    cluster_time,
                    size: Duration::ZERO,
                })
                .size += size;
        }
    }

    /// Whether the wall clock has stepped, and the node has not measured cluster time since.
    pub(crate) fn is_freeze_suspected(&self) -> bool {
        self.suspected_freeze.is_some()
    }

    /// Takes cluster time that was measured after a step of the wall clock. It shows for how long
    /// the machine was frozen.
    pub(crate) fn on_time_measured(&mut self, now: LocalTime, cluster_time: ClusterTime) {
        let Some(step) = self.suspected_freeze.take() else {
            return;
        };
        let expected = step.cluster_time + (now - step.at);
        let duration = (cluster_time - expected).min(step.size);
        if self.last_run.is_some_and(|last| duration > last.max_gap) {
            self.last_pause = Some(EndedPause {
                duration,
                end: step.at,
            });
        } else if let Some(pause) = &mut self.last_pause {
            // The monotonic clock has missed this part of the time since the last pause.
            pause.end -= duration;
        }
    }

    /// The last pause, if it is known to be recent.
    pub fn recent(&self, now: LocalTime) -> Option<Pause> {
        let EndedPause { duration, end } =
            self.last_pause.filter(|_| !self.is_freeze_suspected())?;
        let ended_ago = now - end;
        (ended_ago < REPORTED_FOR).then_some(Pause {
            duration,
            ended_ago,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_ms(millis: u64) -> LocalTime {
        LocalTime::from_millis(millis)
    }

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn only_a_gap_that_a_timer_should_have_prevented_is_a_pause() {
        let mut detector = PauseDetector::default();
        for (now, max_gap) in [(0, None), (5_000, Some(ms(2_000))), (7_000, Some(ms(500)))] {
            detector.on_run(at_ms(now), max_gap);
            assert_eq!(detector.recent(at_ms(now)), None);
        }
        detector.on_run(at_ms(8_200), None);
        let pause = detector.recent(at_ms(9_000)).unwrap();
        assert_eq!((pause.duration, pause.ended_ago), (ms(1_200), ms(800)));
        assert_eq!(detector.recent(at_ms(18_200)), None);
    }

    #[test]
    fn freeze_is_reported_once_the_time_is_measured() {
        let mut pauses = PauseDetector::default();
        pauses.on_run(at_ms(5_000), Some(ms(1_000)));
        pauses.on_wall_clock_step(at_ms(5_000), ClusterTime::from_millis(70_000), ms(3_000));
        assert_eq!(pauses.recent(at_ms(5_100)), None);
        pauses.on_time_measured(at_ms(5_200), ClusterTime::from_millis(73_200));
        let pause = |ended_ago| {
            Some(Pause {
                duration: ms(3_000),
                ended_ago,
            })
        };
        assert_eq!(pauses.recent(at_ms(5_300)), pause(ms(300)));

        // A freeze that is too short for a report still adds to the age of the last one.
        pauses.on_wall_clock_step(at_ms(5_400), ClusterTime::from_millis(73_400), ms(600));
        assert_eq!(pauses.recent(at_ms(5_400)), None);
        pauses.on_time_measured(at_ms(5_500), ClusterTime::from_millis(74_100));
        assert_eq!(pauses.recent(at_ms(5_500)), pause(ms(1_100)));

        // The wall clock was only set.
        pauses.on_wall_clock_step(at_ms(5_600), ClusterTime::from_millis(74_200), ms(9_000));
        pauses.on_time_measured(at_ms(5_700), ClusterTime::from_millis(74_300));
        assert_eq!(pauses.recent(at_ms(5_700)), pause(ms(1_300)));
    }
}
