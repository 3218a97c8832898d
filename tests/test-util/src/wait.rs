//! Waits for other threads and processes.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// Longest wait for a process or a thread. Busy machines are slow.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Repeats an attempt until it succeeds. Fails with the last error after [`TIMEOUT`].
pub fn eventually<T, E: Display>(what: &str, mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let start = Instant::now();
    loop {
        match attempt() {
            Ok(result) => return result,
            Err(error) => assert!(start.elapsed() < TIMEOUT, "{what}: {error}"),
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Waits until a condition is true.
pub fn wait_until(what: &str, condition: impl Fn() -> bool) {
    eventually(what, || condition().then_some(()).ok_or("not yet"));
}
