//! Finds out whether measured times include page faults.
//!
//! Linux counts the page faults of a thread. On other systems, we test whether the allocator reuses
//! a large buffer.

use std::fs;
use std::hint::black_box;
use std::time::{Duration, Instant};

/// The smallest size of a page.
const PAGE_BYTES: usize = 4096;

/// Smaller buffers are not tested. Allocators reuse them anyway, and the clock is too coarse to
/// time the writes to them.
const MIN_TESTED_BYTES: usize = 256 << 10;

/// How often the test is repeated. The fastest attempt counts, so that one interruption of the
/// thread does not change the result.
const ATTEMPTS: usize = 5;

/// If the first pass over a new buffer is this many times slower than the second pass, it has
/// caused page faults. A page fault takes at least 20 times as long as a write.
const MAX_FIRST_WRITE_SLOWDOWN: u32 = 8;

/// The number of page faults of this thread so far. `None` if the system does not count them.
pub(crate) fn count_of_thread() -> Option<u64> {
    let stat = fs::read_to_string("/proc/thread-self/stat").ok()?;
    // The field is `minflt` in proc_pid_stat(5). The name of the thread comes before it, and can
    // contain spaces.
    let (_, fields) = stat.rsplit_once(')')?;
    let count = fields.split_whitespace().nth(7)?.parse().ok()?;
    // Some sandboxes always report 0, so that value means that page faults are not counted.
    (count > 0).then_some(count)
}

/// Whether the allocator gets new pages from the system for each buffer of this size.
pub(crate) fn occur_in_new_buffers(bytes: usize) -> bool {
    if bytes < MIN_TESTED_BYTES {
        return false;
    }
    let mut first = Duration::MAX;
    let mut second = Duration::MAX;
    for _ in 0..ATTEMPTS {
        let mut buffer = Vec::with_capacity(bytes);
        first = first.min(write_to_each_page(&mut buffer));
        second = second.min(write_to_each_page(&mut buffer));
    }
    first > second.max(Duration::from_micros(1)) * MAX_FIRST_WRITE_SLOWDOWN
}

#[allow(clippy::disallowed_methods, reason = "it measures time")]
fn write_to_each_page(buffer: &mut Vec<u8>) -> Duration {
    let start = Instant::now();
    for byte in buffer.spare_capacity_mut().iter_mut().step_by(PAGE_BYTES) {
        black_box(byte.write(1));
    }
    start.elapsed()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    /// glibc and musl map a buffer of this size anew each time.
    #[test]
    fn both_methods_notice_a_buffer_that_is_not_reused() {
        let before = count_of_thread();
        assert!(occur_in_new_buffers(128 << 20));
        assert!(before.is_none() || count_of_thread() > before);
        assert!(!occur_in_new_buffers(PAGE_BYTES));
    }
}
