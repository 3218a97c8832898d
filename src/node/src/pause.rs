//! Finds the times in which a node's process did not run, and therefore served nothing. The node
//! reports them in its heartbeats, so that the driver can record them as outages. Whether the node
//! may serve does not depend on this file.
//!
//! If only the process was stopped, the monotonic clock shows the pause as a long time between two
//! calls of [`PauseDetector::on_run`]. If the whole machine was *frozen*, the monotonic clock has
//! stood still, and only the wall clock jumps ahead. Such a jump can also mean that the wall clock
//! was set, so a freeze is only *suspected* until the node has got the driver's time again.

use std::time::Duration;

use leasehold_format::model::lease::Pause;
use leasehold_format::model::time::{ClusterTime, LocalTime};

/// For how long after its end a pause is repeated in each report to the drivers, because a single
/// report can be lost.
const REPORTED_FOR: Duration = Duration::from_secs(10);

/// The smallest forward jump of the wall clock for which the node suspects that its machine was
/// frozen. A smaller jump is not reported as a pause.
const MIN_STEP: Duration = Duration::from_millis(50);

/// Notices that a process was paused. The process calls [`on_run`](Self::on_run) whenever it runs,
/// and too long a time between two calls counts as a pause.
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
    /// The node's estimate of cluster time at the step, on the assumption that the machine was not
    /// frozen.
    cluster_time: ClusterTime,
    size: Duration,
}

#[derive(Clone, Copy, Debug)]
struct EndedPause {
    duration: Duration,
    end: LocalTime,
}

#[derive(Clone, Copy, Debug)]
struct LastRun {
    at: LocalTime,
    /// The process is expected to run again within this time. If it takes longer, it was paused.
    max_interval: Duration,
}

impl PauseDetector {
    /// Records that the process is running at `now`. If the next call comes more than
    /// `max_interval` later, the time in between counts as a pause.
    ///
    /// Pass `None` if no timer makes the process run regularly, because a long time without a call
    /// then means nothing.
    pub fn on_run(&mut self, now: LocalTime, max_interval: Option<Duration>) {
        if let Some(last) = self.last_run
            && now > last.at + last.max_interval
        {
            self.last_pause = Some(EndedPause {
                duration: now - last.at,
                end: now,
            });
        }
        self.last_run = max_interval.map(|max_interval| LastRun {
            at: now,
            max_interval,
        });
    }

    /// Records that the wall clock has jumped ahead by `size`, which could mean that the machine
    /// was frozen. `cluster_time` is the node's estimate of cluster time on the assumption that it
    /// was not.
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

    /// Whether the wall clock has jumped ahead, as it does after a freeze of the machine, and the
    /// node has not yet got a driver's time to check that.
    pub(crate) fn is_freeze_suspected(&self) -> bool {
        self.suspected_freeze.is_some()
    }

    /// Decides whether a forward step of the wall clock was a freeze of the machine. `cluster_time`
    /// must be based on a reply that a driver has sent after the step. If cluster time has advanced
    /// further since the step than the node's monotonic clock has, the machine was frozen for the
    /// difference.
    pub(crate) fn on_time_measured(&mut self, now: LocalTime, cluster_time: ClusterTime) {
        let Some(step) = self.suspected_freeze.take() else {
            return;
        };
        let expected = step.cluster_time + (now - step.at);
        let duration = (cluster_time - expected).min(step.size);
        if self
            .last_run
            .is_some_and(|last| duration > last.max_interval)
        {
            self.last_pause = Some(EndedPause {
                duration,
                end: step.at,
            });
        } else if let Some(pause) = &mut self.last_pause {
            // The freeze is too short to be reported itself. But the monotonic clock has stood
            // still during it, so the previous pause has ended longer ago than that clock says.
            // Moving its end back corrects that. See the test
            // `freeze_is_reported_once_the_time_is_measured`.
            pause.end -= duration;
        }
    }

    /// The last pause, if it has ended recently enough to be reported to the drivers. While the
    /// node suspects a freeze, the result is `None`, because it can't tell how long ago the pause
    /// has ended.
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
        for (now, max_interval) in [(0, None), (5_000, Some(ms(2_000))), (7_000, Some(ms(500)))] {
            detector.on_run(at_ms(now), max_interval);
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

        // A freeze of 600 ms is too short to be reported, but it adds to the time since the first
        // freeze.
        pauses.on_wall_clock_step(at_ms(5_400), ClusterTime::from_millis(73_400), ms(600));
        assert_eq!(pauses.recent(at_ms(5_400)), None);
        pauses.on_time_measured(at_ms(5_500), ClusterTime::from_millis(74_100));
        assert_eq!(pauses.recent(at_ms(5_500)), pause(ms(1_100)));

        // This time cluster time has not jumped with the wall clock, so the machine was not frozen.
        pauses.on_wall_clock_step(at_ms(5_600), ClusterTime::from_millis(74_200), ms(9_000));
        pauses.on_time_measured(at_ms(5_700), ClusterTime::from_millis(74_300));
        assert_eq!(pauses.recent(at_ms(5_700)), pause(ms(1_300)));
    }
}
