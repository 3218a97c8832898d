//! Times encoders and decoders. All published times come from this method.
//!
//! Each function to measure is a *task*, and a *round* runs each task once. Because the tasks take
//! turns, a temporary slowdown of the machine affects all of them, and the processor can't adapt
//! its caches and branch predictions to a single one. `stopwatch.rs` leaves out the time in which
//! other programs run.

use std::hint::black_box;
use std::time::Duration;

use leasehold_text::percentile::{MIN_SAMPLES_FOR_P99, percentile};
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use rand::seq::SliceRandom;
use serde::Serialize;

use crate::fixed_work::fixed_work;
use crate::page_faults;
use crate::rounds::{MIN_JUDGED_TIME, RoundTime, Rounds};
use crate::stopwatch::{CallTime, Stopwatch, now, thread_cpu_time};

/// Every measurement of `compare` has at least this many rounds.
pub const MIN_ROUNDS: u32 = 5;

/// The most rounds of a measurement whose number of rounds is not given.
const MAX_ROUNDS: u32 = 301;

/// A shorter task is repeated within its round, so that reading the clock adds little to its time.
const MIN_SAMPLE_TIME: Duration = Duration::from_micros(5);

/// A shorter task is warmed up twice, because cold caches take much of its first run.
const LONG_TASK_TIME: Duration = Duration::from_millis(5);

const HEAP_BLOCK_BYTES: usize = 8 << 20;
const MAX_HEAP_BYTES: usize = 2 << 30;

/// The time and the memory that a measurement may use, and its clock.
#[derive(Clone, Copy)]
pub(crate) struct Budget {
    /// The time for all rounds together.
    pub time: Duration,
    /// This many rounds are run even if they take longer than `time`.
    pub min_rounds: u32,
    /// The address space in which buffers are reused; see [`retain_freed_memory`].
    pub heap_bytes: usize,
    /// If this is set, exactly this many rounds are run, however long they take.
    pub rounds: Option<u32>,
    pub stopwatch: Stopwatch,
}

impl Budget {
    /// The budget of a process that does nothing but measure.
    pub(crate) const fn of(time: Duration, rounds: Option<u32>) -> Self {
        Self {
            time,
            min_rounds: MIN_ROUNDS,
            rounds,
            heap_bytes: MAX_HEAP_BYTES,
            stopwatch: Stopwatch::Thread,
        }
    }
}

/// The time of one run of a task, over all rounds.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Timing {
    /// The fastest run, in seconds. Other load on the machine affects this figure least.
    pub min: f64,
    /// The median run, in seconds. The printed tables show this figure.
    pub median: f64,
    /// The 99th percentile by nearest rank, seconds. `None` with fewer than 100 rounds.
    pub p99: Option<f64>,
}

impl Timing {
    fn of(mut samples: Vec<f64>) -> Self {
        samples.sort_by(f64::total_cmp);
        let at = |percent| percentile(&samples, percent).unwrap_or_default();
        Self {
            min: at(0),
            median: at(50),
            p99: (samples.len() >= MIN_SAMPLES_FOR_P99).then(|| at(99)),
        }
    }
}

/// The size of an encoding, and the times to write and to read it.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Measurement {
    /// The number of encoded bytes.
    pub bytes: usize,
    /// The time to encode, including the time to free the bytes.
    pub encode: Timing,
    /// The time to decode, including the time to free the result.
    pub decode: Timing,
}

/// A function to measure.
pub type Task<'a> = Box<dyn FnMut() + 'a>;

/// A task that calls `run` and drops the result. Both are measured.
pub fn task<'a, T>(mut run: impl FnMut() -> T + 'a) -> Task<'a> {
    Box::new(move || drop(black_box(run())))
}

/// Runs the tasks in rounds for about `budget`, but for at least five rounds, and returns the time
/// of each task. The tasks must not wait or use other threads. After each round, `on_progress` gets
/// the finished share, from 0 to 1.
pub fn measure(
    tasks: Vec<Task<'_>>,
    budget: Duration,
    mut on_progress: impl FnMut(f64),
) -> Vec<Timing> {
    let (timings, _) = measure_rounds(tasks, 0, Budget::of(budget, None), &mut on_progress);
    timings
}

/// Returns the time of each task as [`measure`] does, and how the rounds went.
fn measure_rounds(
    mut tasks: Vec<Task<'_>>,
    largest_buffer_bytes: usize,
    budget: Budget,
    on_progress: OnProgress<'_>,
) -> (Vec<Timing>, Rounds) {
    let _heap_top = extend_heap(budget.heap_bytes);
    let mut samples = vec![Vec::new(); tasks.len()];
    let mut order: Vec<_> = tasks
        .iter_mut()
        .zip(&mut samples)
        .map(|(task, samples)| (warm_up(budget.stopwatch, task), task, samples))
        .collect();
    let mut random = ChaCha8Rng::seed_from_u64(0);
    let mut round_times = Vec::new();
    let begin = now();
    let min_rounds = budget.rounds.unwrap_or(budget.min_rounds);
    let max_rounds = budget.rounds.unwrap_or(MAX_ROUNDS);
    for round in 1..=max_rounds {
        // A task finds the caches as the previous one left them, so the order changes. The first
        // task stays in place, so that none runs twice in a row.
        order.get_mut(1..).unwrap_or_default().shuffle(&mut random);
        // On a busy machine, the thread often loses its core in the system calls that read these
        // counters. So the time of the round must include them.
        let round_start = now();
        let cpu_start = thread_cpu_time();
        let faults_before = page_faults::count_of_thread();
        let fixed_work = cpu_time_of(fixed_work);
        let mut waited = Duration::ZERO;
        for (repeats, task, samples) in &mut order {
            let time = run(budget.stopwatch, task, *repeats);
            samples.push(time.own.as_secs_f64() / f64::from(*repeats));
            waited += time.waited;
        }
        let faults_after = page_faults::count_of_thread();
        let cpu_end = thread_cpu_time();
        round_times.push(RoundTime {
            elapsed: round_start.elapsed(),
            cpu: cpu_end.and_then(|end| end.checked_sub(cpu_start?)),
            waited,
            fixed_work,
            page_faults: faults_after.and_then(|count| count.checked_sub(faults_before?)),
        });
        let share_of = |rounds| f64::from(round) / f64::from(rounds);
        let spent = begin.elapsed().div_duration_f64(budget.time);
        let done = spent.min(share_of(min_rounds)).max(share_of(max_rounds));
        on_progress(done.min(1.0));
        if done >= 1.0 {
            break;
        }
    }
    let timings = samples.into_iter().map(Timing::of).collect();
    (timings, Rounds::of(&round_times, largest_buffer_bytes))
}

/// The CPU time of one call on this thread, or its elapsed time if the system can't tell.
pub fn cpu_time_of(function: impl FnOnce()) -> Duration {
    Stopwatch::Thread.time(function).own
}

/// Whether other programs compete for the cores now. This takes just over half a second, and is for
/// measurements that were too short to show it.
pub fn is_machine_busy() -> bool {
    let mut rounds = Vec::new();
    let begin = now();
    while begin.elapsed() < MIN_JUDGED_TIME.mul_f64(1.2) {
        let start = now();
        let running = cpu_time_of(|| (0..50).for_each(|_| fixed_work()));
        rounds.push(RoundTime {
            elapsed: start.elapsed(),
            cpu: Some(running),
            fixed_work: cpu_time_of(fixed_work),
            ..RoundTime::default()
        });
    }
    Rounds::of(&rounds, 0).interference.is_some()
}

/// Gets the finished share of a measurement, 0 to 1, after each round.
pub type OnProgress<'a> = &'a mut dyn FnMut(f64);

/// Measures the tasks. Each call of the returned function gives the time of the next task, so it
/// must be called at most once for each task. `largest_buffer_bytes` is about the size of the
/// largest result of a task.
#[expect(
    clippy::expect_used,
    reason = "callers take one time for each of their tasks"
)]
pub(crate) fn measure_in_order(
    tasks: Vec<Task<'_>>,
    largest_buffer_bytes: usize,
    budget: Budget,
    on_progress: OnProgress<'_>,
) -> (impl FnMut() -> Timing + use<>, Rounds) {
    let (timings, rounds) = measure_rounds(tasks, largest_buffer_bytes, budget, on_progress);
    let mut timings = timings.into_iter();
    (
        move || timings.next().expect("each task has a time"),
        rounds,
    )
}

/// Runs a task to warm it up. Returns how often it must be repeated so that one sample lasts about
/// [`MIN_SAMPLE_TIME`].
fn warm_up(stopwatch: Stopwatch, task: &mut Task<'_>) -> u32 {
    let mut once = run(stopwatch, task, 1).own;
    if once < LONG_TASK_TIME {
        once = once.min(run(stopwatch, task, 1).own);
    }
    MIN_SAMPLE_TIME.div_duration_f64(once).clamp(1.0, 1000.0) as u32
}

fn run(stopwatch: Stopwatch, task: &mut Task<'_>, repeats: u32) -> CallTime {
    stopwatch.time(|| {
        (0..repeats).for_each(|_| task());
        // glibc merges small freed blocks only at the next large allocation. We trigger that here,
        // so that the time counts for the task that has freed them, and not for the next task.
        drop(black_box(Vec::<u8>::with_capacity(4096)));
    })
}

/// Makes glibc reuse the large buffers of the main thread, until the result is dropped.
///
/// By default glibc returns a large buffer to the kernel, and the page faults of the next one take
/// longer than most encoders. It can't return free memory below a block that is in use. So this
/// function extends the heap by 2 GiB of untouched address space, and keeps only the last block.
pub fn retain_freed_memory() -> Option<Vec<u8>> {
    extend_heap(MAX_HEAP_BYTES)
}

/// Does the work of [`retain_freed_memory`], with this much address space.
fn extend_heap(heap_bytes: usize) -> Option<Vec<u8>> {
    let allocate = |bytes| {
        let mut block = Vec::new();
        block.try_reserve_exact(bytes).ok()?;
        Some(black_box(block))
    };
    // Freeing a large block raises glibc's threshold for `mmap`, so that the smaller blocks below
    // come from the heap. See mallopt(3).
    drop(allocate(2 * HEAP_BLOCK_BYTES));
    let count = heap_bytes / HEAP_BLOCK_BYTES;
    let mut blocks: Vec<_> = (0..count)
        .map_while(|_| allocate(HEAP_BLOCK_BYTES))
        .collect();
    blocks.pop()
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn timing_has_minimum_and_median() {
        let timing = Timing::of(vec![9.0, 2.0, 100.0, 1.0, 3.0]);
        assert_eq!((timing.min, timing.median), (1.0, 3.0));
    }

    #[test]
    fn p99_leaves_out_one_sample_in_a_hundred() {
        let p99 = |samples: u32| Timing::of((1..=samples).map(f64::from).collect()).p99;
        assert_eq!(
            [0, 5, 99, 100, 301].map(p99),
            [None, None, None, Some(99.0), Some(298.0)]
        );
    }

    #[test]
    fn given_number_of_rounds_overrides_the_time() {
        for (time, count) in [(Duration::ZERO, 400), (Duration::MAX, 7)] {
            let budget = Budget::of(time, Some(count));
            let (_, rounds) = measure_rounds(vec![task(|| ())], 0, budget, &mut |_| ());
            assert_eq!(rounds.count, count as usize);
        }
    }

    #[test]
    fn each_round_runs_all_tasks_in_a_new_order() {
        let calls = &RefCell::new(Vec::new());
        let tasks = (0..4).map(|id| task(move || calls.borrow_mut().push(id)));
        let mut progress = Vec::new();
        let timings = measure(tasks.collect(), Duration::ZERO, |done| progress.push(done));
        assert_eq!(timings.len(), 4);
        assert_eq!(progress, [0.2, 0.4, 0.6, 0.8, 1.0]);
        let mut calls = calls.take();
        calls.dedup();
        assert_eq!(calls.len(), 4 * (1 + MIN_ROUNDS as usize));
        assert!(
            calls
                .chunks(4)
                .all(|round| BTreeSet::from_iter(round).len() == 4)
        );
        assert!(BTreeSet::from_iter(calls.chunks(4)).len() > 1);
    }
}
