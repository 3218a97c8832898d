//! Checks of real-time deadlines, which the program can't meet while the whole machine stalls.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The machine has stalled if an idle thread could not run for this long.
const MIN_STALL: Duration = Duration::from_millis(500);

const MAX_ATTEMPTS: u32 = 10;

/// Runs a check, and repeats it if it fails and the machine has stalled during that attempt. A
/// failure without a stall fails the test at once, and so does a failure of the last attempt.
///
/// Use this only if a deadline is what the test proves. Otherwise, wait for an event.
pub fn repeat_if_stalled(mut check: impl FnMut()) {
    for attempt in 1..=MAX_ATTEMPTS {
        let (sender, receiver) = channel();
        let start = Instant::now();
        let monitor = std::thread::spawn(move || measure_longest_pause(start, &receiver));
        let result = catch_unwind(AssertUnwindSafe(&mut check));
        drop(sender);
        let pause = monitor.join().unwrap();
        let Err(panic) = result else { return };
        if pause < MIN_STALL || attempt == MAX_ATTEMPTS {
            println!("Attempt {attempt} failed. The machine paused for at most {pause:?}.");
            resume_unwind(panic);
        }
        println!("Repeating the check, because the machine stalled for {pause:?}.");
    }
}

/// Returns the longest time in which this thread did not run, from `start` until the sender of
/// `stop` is dropped.
fn measure_longest_pause(start: Instant, stop: &Receiver<()>) -> Duration {
    let mut longest = Duration::ZERO;
    let mut previous = start;
    loop {
        let received = stop.recv_timeout(POLL_INTERVAL);
        let now = Instant::now();
        longest = longest.max(now - previous);
        previous = now;
        if received != Err(RecvTimeoutError::Timeout) {
            return longest;
        }
    }
}
