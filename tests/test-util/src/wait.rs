//! Waits for other threads and processes.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// Longest wait for a process or a thread. Busy machines are slow.
pub const TIMEOUT: Duration = Duration::from_secs(60);

const MIN_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// Repeats an attempt until it succeeds. Fails with the last error after [`TIMEOUT`].
///
/// The pauses grow, because an attempt that starts a process or asks a browser would otherwise keep
/// a core busy for the whole wait.
pub fn eventually<T, E: Display>(what: &str, mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let start = Instant::now();
    loop {
        match attempt() {
            Ok(result) => return result,
            Err(error) => assert!(start.elapsed() < TIMEOUT, "{what}: {error}"),
        }
        std::thread::sleep((start.elapsed() / 4).clamp(MIN_PAUSE, MAX_PAUSE));
    }
}

/// Waits until a condition is true.
pub fn wait_until(what: &str, condition: impl Fn() -> bool) {
    eventually(what, || condition().then_some(()).ok_or("not yet"));
}
