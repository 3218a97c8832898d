//! A queue in front of standard error, for long-running commands. A full pipe or a stopped terminal
//! then blocks only the thread of the queue, and costs lines instead of leases.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use crate::runtime::clock::monotonic;
use crate::server::metrics::DROPPED_LOG_LINES;

/// Further lines are dropped. About 2 MB.
const MAX_QUEUED_LINES: usize = 8_192;

/// How long a command that ends waits for the reader of an output.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

static QUEUE: OnceLock<mpsc::SyncSender<Vec<u8>>> = OnceLock::new();

/// Number of queued lines and of running threads of [`spawn`].
static UNFINISHED: AtomicUsize = AtomicUsize::new(0);

/// Starts the thread that writes queued lines to `output`.
#[allow(clippy::disallowed_methods, reason = "an output may block")]
pub(crate) fn start(mut output: impl Write + Send + 'static) {
    let (queue, queued) = mpsc::sync_channel::<Vec<u8>>(MAX_QUEUED_LINES);
    thread::spawn(move || {
        for lines in queued {
            // There is no other place to report an error.
            let _ = output.write_all(&lines);
            UNFINISHED.fetch_sub(1, Ordering::SeqCst);
        }
    });
    let _ = QUEUE.set(queue);
}

/// Queues whole lines, or drops them if the queue is full. `None` before [`start`].
pub(crate) fn enqueue(lines: &[u8]) -> Option<io::Result<usize>> {
    let queue = QUEUE.get()?;
    UNFINISHED.fetch_add(1, Ordering::SeqCst);
    if queue.try_send(lines.to_vec()).is_err() {
        UNFINISHED.fetch_sub(1, Ordering::SeqCst);
        DROPPED_LOG_LINES.fetch_add(1, Ordering::Relaxed);
    }
    Some(Ok(lines.len()))
}

/// Runs `write`, which may block, on a thread of its own. [`flush`] waits for it.
#[allow(clippy::disallowed_methods, reason = "an output may block")]
pub(crate) fn spawn(write: impl FnOnce() + Send + 'static) {
    UNFINISHED.fetch_add(1, Ordering::SeqCst);
    thread::spawn(move || {
        write();
        UNFINISHED.fetch_sub(1, Ordering::SeqCst);
    });
}

/// Waits until all queued lines are written, for 2 s at most.
#[allow(clippy::disallowed_methods, reason = "the command is ending")]
pub(crate) fn flush() {
    let started = monotonic();
    while UNFINISHED.load(Ordering::SeqCst) > 0 && started.elapsed() < WRITE_TIMEOUT {
        thread::sleep(Duration::from_millis(1));
    }
}

/// Waits for `write` for 2 s at most. It then continues until the process ends.
pub(crate) fn with_timeout<T: Send + 'static>(
    write: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (end_on_drop, ended) = mpsc::channel::<()>();
    let thread = thread::Builder::new().spawn(move || {
        let _end_on_drop = end_on_drop;
        write()
    });
    let has_ended = ended.recv_timeout(WRITE_TIMEOUT) == Err(RecvTimeoutError::Disconnected);
    thread.ok().filter(|_| has_ended)?.join().ok()
}
