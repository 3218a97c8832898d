//! A queue in front of standard error, for long-running commands.
//!
//! A write to a full pipe or a stopped terminal blocks. If that happened in the event loop of a
//! driver or a node, leases would lapse. With the queue, only the queue's own thread blocks, and
//! log lines are dropped once the queue is full.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use leasehold_daemon::server::metrics::DROPPED_LOG_LINES;
use leasehold_embed::clock::monotonic;
use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder};

/// The capacity of the queue, about 2 MB of text. Further lines are dropped while it is full.
const MAX_QUEUED_LINES: usize = 8_192;

/// How long a command that ends waits for the reader of an output.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

static QUEUE: OnceLock<NonBlocking> = OnceLock::new();

/// The number of enqueued lines that have not been written, plus the running threads of [`spawn`].
/// Dropped lines stay in this count, so [`flush`] compares it with their number.
static UNFINISHED: AtomicUsize = AtomicUsize::new(0);

/// Wraps the output of the queue, and decrements [`UNFINISHED`] after each write.
struct Output<W>(W);

impl<W: Write> Write for Output<W> {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        let result = self.0.write_all(lines);
        UNFINISHED.fetch_sub(1, Ordering::SeqCst);
        result.map(|()| lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts the thread that writes queued lines.
pub(crate) fn start(output: impl Write + Send + 'static) {
    let builder = NonBlockingBuilder::default().buffered_lines_limit(MAX_QUEUED_LINES);
    let (queue, guard) = builder.finish(Output(output));
    // If the queue is full, dropping the guard prints to standard output, which may block too.
    std::mem::forget(guard);
    let _ = DROPPED_LOG_LINES.set(queue.error_counter());
    let _ = QUEUE.set(queue);
}

/// Queues whole lines, or drops them if the queue is full. `None` before [`start`].
pub(crate) fn enqueue(lines: &[u8]) -> Option<io::Result<usize>> {
    let queue = QUEUE.get()?;
    UNFINISHED.fetch_add(1, Ordering::SeqCst);
    Some(queue.clone().write(lines))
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
    let dropped = || {
        DROPPED_LOG_LINES
            .get()
            .map_or(0, |counter| counter.dropped_lines())
    };
    while UNFINISHED.load(Ordering::SeqCst) > dropped() && started.elapsed() < WRITE_TIMEOUT {
        thread::sleep(Duration::from_millis(1));
    }
}

/// Runs `write` on another thread, and waits for its result for at most 2 s. After that it returns
/// `None`, and leaves the thread running until the process ends.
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
