//! [`HistoryPins`]: prevents the compaction of the store's history while it is being read.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of pins for long reads at the same time.
const MAX_PINS: usize = 2;

/// Pins that prevent the compaction of the store's history. Clones share them.
#[derive(Clone, Debug)]
pub struct HistoryPins {
    long_reads: Arc<Semaphore>,
    short_reads: Arc<AtomicUsize>,
}

impl Default for HistoryPins {
    fn default() -> Self {
        Self {
            long_reads: Arc::new(Semaphore::new(MAX_PINS)),
            short_reads: Arc::default(),
        }
    }
}

impl HistoryPins {
    /// Prevents compaction until the result is dropped; `None` if there are too many pins.
    pub fn pin(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.long_reads).try_acquire_owned().ok()
    }

    /// Prevents compaction during a read that waits for no client. These pins have no limit.
    pub fn pin_briefly(&self) -> impl Drop {
        struct Pin<'a>(&'a AtomicUsize);
        impl Drop for Pin<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::SeqCst);
            }
        }
        self.short_reads.fetch_add(1, Ordering::SeqCst);
        Pin(&self.short_reads)
    }

    /// Whether history must not be compacted now.
    pub fn is_pinned(&self) -> bool {
        self.long_reads.available_permits() < MAX_PINS
            || self.short_reads.load(Ordering::SeqCst) > 0
    }
}
