//! Runs the simulations of a forecast on all cores, and shows their progress.

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock};
use std::thread;
use std::time::Duration;

use leasehold_embed::clock::monotonic;
use leasehold_sim::SimulationError;
use leasehold_sim::plan::trial::Trial;

use crate::output::{CommandError, Context, StatusLineGuard, live, print_message};

/// Simulations run at the same time only while they have at most this many leases together, which
/// take about 1 GB.
const MAX_CONCURRENT_LEASES: usize = 1_000_000;

/// Interval of progress lines if standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Runs a simulation for each input, on all cores, and shows the progress. Returns the results in
/// order.
pub(super) fn simulate_all<I: Sync, T: Send + Sync>(
    trial: &Trial,
    name: &str,
    inputs: &[I],
    simulate: &(dyn Fn(&I) -> Result<T, SimulationError> + Sync),
) -> Result<Vec<T>, CommandError> {
    let results: Vec<_> = inputs.iter().map(|_| OnceLock::new()).collect();
    run_tasks(trial, name, inputs.len(), &|index| {
        results[index].get_or_init(|| simulate(&inputs[index]));
    });
    let results = results.into_iter().filter_map(OnceLock::into_inner);
    results.collect::<Result<_, _>>().context("simulation")
}

/// Runs a task for each index below `total`. Not generic, so that it is compiled once.
fn run_tasks(trial: &Trial, name: &str, total: usize, task: &(dyn Fn(usize) + Sync)) {
    let cores = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let threads = cores.min(MAX_CONCURRENT_LEASES / trial.state.leases.len().max(1));
    let bar = live::progress_bar(&format!("simulated {{pos}} of {total} {name} {{wide_bar}}"));
    bar.set_length(total as u64);
    let _status_line = StatusLineGuard::new(&bar);
    let next = AtomicUsize::new(0);
    let last_line = Mutex::new(monotonic());
    let work = || {
        while let Some(index) =
            Some(next.fetch_add(1, Ordering::Relaxed)).filter(|index| *index < total)
        {
            task(index);
            bar.inc(1);
            if let Ok(mut last) = last_line.lock()
                && bar.is_hidden()
                && last.elapsed() >= LINE_INTERVAL
            {
                *last = monotonic();
                print_message(&format!("simulated {} of {total} {name}", bar.position()));
            }
        }
    };
    thread::scope(|scope| {
        for _ in 1..threads {
            scope.spawn(work);
        }
        work();
    });
}
