//! Decides whether the times of a measurement can be trusted.
//!
//! `timing.rs` runs each measured function once per *round*, and records the elapsed time, the CPU
//! time and the page faults of each round. [`Rounds`] sums these up, so that a report can warn of a
//! busy machine or of page faults.

use std::time::Duration;

use leasehold_text::numbers::factor;
use leasehold_text::percentile::percentile;

use crate::page_faults;

/// We look for other load only if all rounds together took at least this long. In a shorter
/// measurement, the few interruptions that even a quiet machine has would look like load.
pub(crate) const MIN_JUDGED_TIME: Duration = Duration::from_millis(500);

/// The machine counts as busy if the measuring thread ran for less than this share of the time in
/// which it could have run.
const MIN_CPU_SHARE: f64 = 0.95;

/// The machine counts as busy if the median round took more than this multiple of the fastest
/// round. On a quiet machine, the ratio is at most about 1.2.
const MAX_SLOWDOWN: f64 = 1.5;

/// The machine counts as busy if the fixed work usually took more than this multiple of its fastest
/// time. That work stays in the nearest cache, so it varies little unless the core itself is
/// shared.
const MAX_FIXED_WORK_SLOWDOWN: f64 = 1.15;

/// A report mentions the waits of the tasks if they take more than this share of the time.
const MIN_WAITING_SHARE: f64 = 0.01;

/// A round counts as affected by page faults if it has more than one in this time. A page fault
/// takes about a microsecond, so rarer ones hardly change the result.
const MAX_TIME_PER_PAGE_FAULT: Duration = Duration::from_millis(1);

const PAGE_FAULT_WARNING: &str = "\
these times include page faults, because the allocator returns large
buffers to the system. That slows large formats most, so the ratios of the times
can be far off. The sizes are exact.";

const WAITS_NOTE: &str = "A call that may have waited or used other threads counts with its elapsed \
    time, which includes the time in which other programs have run.";

/// How many rounds a measurement had, and whether anything has distorted its times.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Rounds {
    /// The number of rounds, which is the number of samples of each task.
    pub count: usize,
    /// Whether the rounds took long enough to show other load.
    pub is_judged: bool,
    /// `None` if there was no sign of other load.
    pub interference: Option<Interference>,
    /// Whether the times include page faults.
    pub has_page_faults: bool,
    /// The fastest time of the fixed work in each round, which shows the speed of the processor.
    pub fastest_fixed_work: Duration,
    /// The median time of the fixed work. It is close to the fastest if the core was not shared.
    pub median_fixed_work: Duration,
    /// Whether the times include a notable share in which the measuring thread was not running,
    /// because a task may have waited or used other threads.
    pub has_waits: bool,
}

/// A sign that other load on the machine has distorted the times.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Interference {
    /// The thread had to wait for a core. This also shows steady load, which slows all rounds
    /// alike.
    Preempted {
        /// The share of the time in which the thread was running, 0 to 1.
        cpu_share: f64,
    },
    /// Most rounds were much slower than the fastest, for example because another program used the
    /// same caches.
    Uneven {
        /// The time of the median round, relative to the fastest one.
        slowdown: f64,
    },
    /// The fixed work was usually much slower than at its best, as it is when another hyperthread
    /// uses the same core. It is short enough to find the quiet moments that whole rounds miss, so
    /// this also shows the steady load of another virtual machine.
    SharedCore {
        /// The median time of the fixed work, relative to its fastest.
        slowdown: f64,
    },
}

/// The time of one round.
#[derive(Clone, Copy, Default)]
pub(crate) struct RoundTime {
    pub elapsed: Duration,
    /// The CPU time of the measuring thread. `None` if the system does not report it.
    pub cpu: Option<Duration>,
    /// The time for which the tasks have waited, by their own choice.
    pub waited: Duration,
    pub fixed_work: Duration,
    /// The page faults of the measuring thread. `None` if the system does not count them.
    pub page_faults: Option<u64>,
}

impl Rounds {
    /// Whether other load has distorted the times. `None` if the measurement was too short to tell.
    pub fn was_busy(self) -> Option<bool> {
        self.is_judged.then_some(self.interference.is_some())
    }

    /// Says in two lines why the times of these rounds can't be trusted. `None` if they can.
    pub fn busy_warning(self) -> Option<String> {
        let reason = match self.interference? {
            Interference::Preempted { cpu_share } => {
                let percent = 100.0 * (1.0 - cpu_share);
                format!("The rounds waited for a core {percent:.0} % of the time")
            }
            Interference::Uneven { slowdown } => {
                format!(
                    "Most rounds were {} slower than the fastest",
                    factor(slowdown)
                )
            }
            Interference::SharedCore { slowdown } => {
                format!(
                    "The core was mostly {} slower than at its best",
                    factor(slowdown)
                )
            }
        };
        Some(format!(
            "the machine was too busy to trust these times. The sizes are exact.\n{reason}. Try again when it is idle."
        ))
    }

    /// Says that some times are elapsed times. `None` if they hardly differ from CPU times.
    pub fn waits_note(self) -> Option<&'static str> {
        self.has_waits.then_some(WAITS_NOTE)
    }

    /// Says that the times include page faults. `None` if they don't.
    pub fn page_fault_warning(self) -> Option<&'static str> {
        self.has_page_faults.then_some(PAGE_FAULT_WARNING)
    }

    /// Examines the rounds for other load and for page faults. If the system does not count page
    /// faults, this tests the allocator with a buffer of `largest_buffer_bytes`, which is the size
    /// of the largest result of a measured function.
    pub(crate) fn of(rounds: &[RoundTime], largest_buffer_bytes: usize) -> Self {
        let total: Duration = rounds.iter().map(|round| round.elapsed).sum();
        let is_judged = total >= MIN_JUDGED_TIME;
        let waited: Duration = rounds.iter().map(|round| round.waited).sum();
        let (fastest_fixed_work, median_fixed_work) =
            fastest_and_median(rounds, |round| round.fixed_work);
        Self {
            fastest_fixed_work,
            median_fixed_work,
            has_waits: waited > total.mul_f64(MIN_WAITING_SHARE),
            count: rounds.len(),
            is_judged,
            interference: find_interference(rounds).filter(|_| is_judged),
            has_page_faults: most_have_page_faults(rounds)
                .unwrap_or_else(|| page_faults::occur_in_new_buffers(largest_buffer_bytes)),
        }
    }
}

/// Whether more than half of the rounds had many page faults, so that the medians are affected. A
/// few such rounds are normal while the heap grows. `None` if the system does not count page
/// faults.
fn most_have_page_faults(rounds: &[RoundTime]) -> Option<bool> {
    let mut affected = 0;
    for round in rounds {
        if round.page_faults? as f64 > round.elapsed.div_duration_f64(MAX_TIME_PER_PAGE_FAULT) {
            affected += 1;
        }
    }
    Some(2 * affected > rounds.len())
}

fn find_interference(rounds: &[RoundTime]) -> Option<Interference> {
    let total: Duration = rounds.iter().map(|round| round.elapsed).sum();
    let cpu: Option<Duration> = rounds.iter().map(|round| round.cpu).sum();
    let waited: Duration = rounds.iter().map(|round| round.waited).sum();
    if let Some(cpu_share) = cpu.map(|cpu| cpu.div_duration_f64(total.saturating_sub(waited)))
        && cpu_share < MIN_CPU_SHARE
    {
        return Some(Interference::Preempted { cpu_share });
    }
    let slowdown_of = |time| {
        let (fastest, median) = fastest_and_median(rounds, time);
        median.div_duration_f64(fastest)
    };
    let slowdown = slowdown_of(|round| round.elapsed);
    if slowdown > MAX_SLOWDOWN {
        return Some(Interference::Uneven { slowdown });
    }
    let slowdown = slowdown_of(|round| round.fixed_work);
    (slowdown > MAX_FIXED_WORK_SLOWDOWN).then_some(Interference::SharedCore { slowdown })
}

/// The shortest and the median of one time of the rounds. Both are zero without rounds.
fn fastest_and_median(
    rounds: &[RoundTime],
    time: fn(&RoundTime) -> Duration,
) -> (Duration, Duration) {
    let mut times: Vec<_> = rounds.iter().map(time).collect();
    times.sort_unstable();
    let at = |percent| percentile(&times, percent).unwrap_or_default();
    (at(0), at(50))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rounds(count: usize, elapsed_ms: u64, cpu_ms: Option<u64>) -> Vec<RoundTime> {
        let round = RoundTime {
            elapsed: Duration::from_millis(elapsed_ms),
            cpu: cpu_ms.map(Duration::from_millis),
            page_faults: Some(0),
            ..RoundTime::default()
        };
        vec![round; count]
    }

    #[test]
    fn quiet_machine_may_have_outliers_and_change_its_speed() {
        let times = [
            rounds(50, 10, Some(10)),
            rounds(150, 14, Some(14)),
            rounds(2, 40, Some(10)),
        ];
        assert_eq!(find_interference(&times.concat()), None);
        assert_eq!(find_interference(&rounds(200, 10, None)), None);
    }

    #[test]
    fn steady_load_is_found_although_all_rounds_are_equal() {
        let expected = Interference::Preempted { cpu_share: 0.5 };
        assert_eq!(
            find_interference(&rounds(100, 20, Some(10))),
            Some(expected)
        );
    }

    #[test]
    fn task_that_waits_is_no_sign_of_load() {
        let round = RoundTime {
            waited: Duration::from_millis(10),
            ..rounds(1, 20, Some(10))[0]
        };
        let judged = Rounds::of(&[round; 100], 0);
        assert_eq!((judged.was_busy(), judged.has_waits), (Some(false), true));
    }

    #[test]
    fn shared_core_is_found_although_all_rounds_are_equal_and_never_wait() {
        let find = |usual_micros| {
            let mut times = rounds(100, 20, Some(20));
            for (index, round) in times.iter_mut().enumerate() {
                round.fixed_work = Duration::from_micros(if index < 3 { 20 } else { usual_micros });
            }
            find_interference(&times)
        };
        assert_eq!(find(22), None);
        assert_eq!(find(30), Some(Interference::SharedCore { slowdown: 1.5 }));
    }

    #[test]
    fn burst_of_load_is_found_although_the_median_is_normal() {
        let times = [rounds(140, 10, Some(10)), rounds(10, 60, Some(10))];
        let expected = Interference::Preempted { cpu_share: 0.75 };
        assert_eq!(find_interference(&times.concat()), Some(expected));
    }

    #[test]
    fn slow_rounds_are_found_with_a_whole_core_and_without_a_cpu_clock() {
        for cpu_ms in [Some(30), None] {
            let times = [rounds(90, 30, cpu_ms), rounds(10, 10, Some(10))];
            let expected = Interference::Uneven { slowdown: 3.0 };
            assert_eq!(find_interference(&times.concat()), Some(expected));
        }
    }

    #[test]
    fn warning_gives_its_reason_in_two_lines() {
        assert_eq!(Rounds::default().busy_warning(), None);
        for (interference, figure) in [
            (Interference::Preempted { cpu_share: 0.25 }, "75 %"),
            (Interference::Uneven { slowdown: 2.5 }, "2.5×"),
            (Interference::SharedCore { slowdown: 1.6 }, "1.6×"),
        ] {
            let rounds = Rounds {
                count: 5,
                is_judged: true,
                interference: Some(interference),
                ..Rounds::default()
            };
            let warning = format!("warning: {}", rounds.busy_warning().unwrap());
            assert!(warning.contains(figure), "{warning}");
            assert_eq!(warning.lines().count(), 2);
            assert!(warning.lines().all(|line| line.chars().count() <= 80));
        }
    }

    #[test]
    fn page_faults_count_if_most_rounds_have_many() {
        for (page_faults, expected) in [
            ([Some(900), Some(900), Some(0)], Some(true)),
            ([Some(900), Some(0), Some(0)], Some(false)),
            ([Some(3); 3], Some(false)),
            ([None; 3], None),
        ] {
            let times = page_faults.map(|page_faults| RoundTime {
                page_faults,
                ..rounds(1, 20, None)[0]
            });
            assert_eq!(most_have_page_faults(&times), expected);
        }
    }

    #[test]
    fn short_measurement_is_not_judged() {
        let short = Rounds::of(&rounds(5, 4, Some(1)), 0);
        assert_eq!(short.busy_warning(), None);
        assert_eq!(short.was_busy(), None);
        assert_eq!(Rounds::of(&[], 0).was_busy(), None);
        assert_eq!(
            Rounds::of(&rounds(200, 4, Some(1)), 0).was_busy(),
            Some(true)
        );
        assert_eq!(
            Rounds::of(&rounds(200, 4, Some(4)), 0).was_busy(),
            Some(false)
        );
    }
}
