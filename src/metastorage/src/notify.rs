//! What a watch needs to wait for the next revision of its store: [`Monitor`], a mutex whose
//! changes can be awaited, and [`Deadline`], which keeps track of the time-out. The etcd client
//! uses `Deadline` for its timers too.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use crate::store::{Reason, ReasonKind, StoreError};

/// A mutex and a condition variable that signals changes of its content.
#[derive(Debug, Default)]
pub struct Monitor<T> {
    state: Mutex<T>,
    changed: Condvar,
    /// Number of threads in [`wait`](Self::wait). It rises only while the state is locked, so a
    /// thread that changes the state and then calls `notify` can't overlook a waiter.
    waiting: AtomicUsize,
}

impl<T> Monitor<T> {
    /// Locks the state. The caller must call [`notify`](Self::notify) after a change.
    ///
    /// # Errors
    /// If a thread panicked while it held the lock.
    pub fn lock(&self) -> Result<MutexGuard<'_, T>, StoreError> {
        self.state.lock().map_err(|_| poisoned_error())
    }

    /// Wakes all threads in [`wait`](Self::wait).
    pub fn notify(&self) {
        // `notify_all` makes a system call even if no thread waits, so it is skipped then.
        if self.waiting.load(Ordering::SeqCst) > 0 {
            self.changed.notify_all();
        }
    }

    /// Waits until `is_ready` returns true; returns false after `timeout`.
    pub fn wait(
        &self,
        timeout: Duration,
        is_ready: impl Fn(&T) -> bool,
    ) -> Result<bool, StoreError> {
        let state = self.lock()?;
        if timeout.is_zero() {
            return Ok(is_ready(&state));
        }
        self.waiting.fetch_add(1, Ordering::SeqCst);
        let waited = self
            .changed
            .wait_timeout_while(state, timeout, |state| !is_ready(state));
        self.waiting.fetch_sub(1, Ordering::SeqCst);
        let (state, _) = waited.map_err(|_| poisoned_error())?;
        Ok(is_ready(&state))
    }
}

/// A time-out that runs from the creation of this value. With a zero time-out no clock is read, so
/// that simulations stay deterministic.
pub struct Deadline {
    timeout: Duration,
    started_at: Option<Instant>,
}

impl Deadline {
    #[allow(
        clippy::disallowed_methods,
        reason = "waiting takes real time; a simulation never waits"
    )]
    /// A deadline that is `timeout` from now.
    pub fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            started_at: (!timeout.is_zero()).then(Instant::now),
        }
    }

    /// The time since the deadline was created.
    pub fn elapsed(&self) -> Duration {
        self.started_at
            .map_or(Duration::ZERO, |started_at| started_at.elapsed())
    }

    /// The time until the deadline; zero after it.
    pub fn remaining(&self) -> Duration {
        self.timeout.saturating_sub(self.elapsed())
    }
}

/// The error of a store after a thread has panicked while holding its lock.
pub fn poisoned_error() -> StoreError {
    StoreError::Unavailable(Reason::new(
        ReasonKind::Panic,
        "an earlier operation on this store panicked: open it again",
    ))
}
