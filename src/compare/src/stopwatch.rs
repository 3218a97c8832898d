//! [`Stopwatch`]: measures how long a function runs, without the time in which other programs have
//! its core.

use std::fs;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// The CPU clock of a thread is used only if it advances in steps of at most this length. Some
/// sandboxes advance it every 10 ms.
const MAX_CLOCK_STEP: Duration = Duration::from_micros(20);

/// How often the step of the CPU clock is measured. One short step is enough.
const CLOCK_PROBES: usize = 100;

/// The CPU time of the process may exceed that of the thread by this much without any other thread,
/// because the two clocks are read one after the other.
const MAX_CLOCK_DIFFERENCE: Duration = Duration::from_micros(20);

/// The times of one call.
#[derive(Clone, Copy)]
pub(crate) struct CallTime {
    /// The time that counts for the function.
    pub own: Duration,
    /// The part of `own` in which the thread was not running, because the function has waited or
    /// has used other threads.
    pub waited: Duration,
}

/// Chooses the clock for each call of a function.
#[derive(Clone, Copy)]
pub(crate) enum Stopwatch {
    /// For functions that do all their work on the calling thread and never wait, as our codecs do.
    /// It counts the CPU time of the thread.
    Thread,
    /// For any function. It counts the CPU time of the thread only for a call that has certainly
    /// not waited or used another thread, and otherwise the elapsed time.
    Checked,
}

impl Stopwatch {
    pub(crate) fn time(self, function: impl FnOnce()) -> CallTime {
        let before = matches!(self, Self::Checked).then(Activity::read);
        let cpu_start = thread_cpu_time();
        let start = now();
        function();
        let elapsed = start.elapsed();
        let cpu = thread_cpu_time().and_then(|end| end.checked_sub(cpu_start?));
        // The CPU time includes a system call of up to a microsecond to read it. So the elapsed
        // time is the more exact one, unless the thread has lost its core.
        let running = cpu.map_or(elapsed, |cpu| cpu.min(elapsed));
        let is_alone =
            before.is_none_or(|before| before.as_ref().is_some_and(Activity::is_unchanged));
        let own = if is_alone { running } else { elapsed };
        CallTime {
            own,
            waited: own - running,
        }
    }
}

/// The counters that show whether a thread has waited, or whether other threads have worked.
struct Activity {
    waits: u64,
    other_threads: Duration,
}

impl Activity {
    /// `None` if the system does not have these counters.
    fn read() -> Option<Self> {
        Some(Self {
            waits: waits_of_thread()?,
            other_threads: cpu_time_of_other_threads()?,
        })
    }

    fn is_unchanged(&self) -> bool {
        Self::read().is_some_and(|now| {
            now.waits == self.waits
                && now.other_threads <= self.other_threads + MAX_CLOCK_DIFFERENCE
        })
    }
}

/// How often this thread has given up its core to wait. `None` if the system does not count that.
fn waits_of_thread() -> Option<u64> {
    let read = || {
        let status = fs::read_to_string("/proc/thread-self/status").ok()?;
        let (_, rest) = status.split_once("\nvoluntary_ctxt_switches:")?;
        rest.split_whitespace().next()?.parse().ok()
    };
    if let count @ 1.. = read()? {
        return Some(count);
    }
    // Some sandboxes always report 0, even after a wait.
    #[allow(clippy::disallowed_methods, reason = "this module measures time")]
    std::thread::sleep(Duration::from_micros(1));
    read().filter(|count| *count > 0)
}

#[allow(clippy::disallowed_methods, reason = "this module measures time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// The CPU time of this thread so far. `None` if the system has no such clock, or a coarse one.
pub(crate) fn thread_cpu_time() -> Option<Duration> {
    static IS_FINE: LazyLock<bool> = LazyLock::new(|| is_fine(|| CpuClock::Thread.read()));
    CpuClock::Thread.read().filter(|_| *IS_FINE)
}

fn cpu_time_of_other_threads() -> Option<Duration> {
    let thread = thread_cpu_time()?;
    CpuClock::Process.read()?.checked_sub(thread)
}

/// Whether a clock advances between two successive readings, and by only a little.
fn is_fine(mut read: impl FnMut() -> Option<Duration>) -> bool {
    (0..CLOCK_PROBES).any(|_| {
        let step = read().zip(read()).and_then(|(a, b)| b.checked_sub(a));
        step.is_some_and(|step| !step.is_zero() && step <= MAX_CLOCK_STEP)
    })
}

enum CpuClock {
    Thread,
    Process,
}

impl CpuClock {
    #[cfg(any(target_os = "linux", target_os = "macos"))]
    fn read(self) -> Option<Duration> {
        use rustix::time::{ClockId, clock_gettime};
        let id = match self {
            Self::Thread => ClockId::ThreadCPUTime,
            Self::Process => ClockId::ProcessCPUTime,
        };
        clock_gettime(id).try_into().ok()
    }

    /// Windows advances these clocks only every 16 ms.
    #[cfg(not(any(target_os = "linux", target_os = "macos")))]
    fn read(self) -> Option<Duration> {
        None
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "the tests wait")]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::thread;

    use super::*;

    const PAUSE: Duration = Duration::from_millis(50);

    /// To the clock of a thread, a sleep looks the same as another program on its core.
    #[test]
    fn time_without_the_core_does_not_count() {
        let time = Stopwatch::Thread.time(|| thread::sleep(PAUSE));
        assert_eq!(time.own < PAUSE, thread_cpu_time().is_some());
    }

    #[test]
    fn checked_function_counts_its_waits() {
        let time = Stopwatch::Checked.time(|| thread::sleep(PAUSE));
        assert!(time.own >= PAUSE);
        assert_eq!(time.waited > PAUSE / 2, thread_cpu_time().is_some());
    }

    #[test]
    fn checked_function_counts_the_work_of_a_thread_for_which_it_spins() {
        let is_done = AtomicBool::new(false);
        thread::scope(|scope| {
            let time = Stopwatch::Checked.time(|| {
                scope.spawn(|| {
                    let start = now();
                    while start.elapsed() < PAUSE {}
                    is_done.store(true, Ordering::Release);
                });
                while !is_done.load(Ordering::Acquire) {
                    thread::yield_now();
                }
            });
            assert!(time.own >= PAUSE);
        });
    }

    #[test]
    fn clock_that_advances_in_ticks_is_not_used() {
        let is_fine_with = |readings_per_step: u32, step: Duration| {
            let mut readings = 0..;
            is_fine(|| Some(step * (readings.next()? / readings_per_step)))
        };
        assert!(is_fine_with(1, Duration::from_nanos(700)));
        assert!(is_fine_with(3, Duration::from_micros(1)));
        assert!(!is_fine_with(3, Duration::from_millis(10)));
        assert!(!is_fine(|| None));
    }
}
