//! The watch of the store, from which this process learns of each stored batch.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use leasehold_embed::clock::monotonic as now;
use leasehold_metadata::records::cluster::RECORD_KEY;
use leasehold_metadata::records::sizes::UnrecordedBytes;
use leasehold_metadata::records::watch::{WatchDecoder, WatchedRevision};
use leasehold_metadata::records::{ReadError, StoredState};
use leasehold_metastorage::store::{Metastorage, Revision, StoreError, Watch, WatchEvent};
use leasehold_stores::retry::Backoff;
use parking_lot::Mutex;
use tracing::warn;

use crate::DaemonError;

/// How long the watch waits before it checks whether the process ends.
const WATCH_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time without a revision after which the watch checks whether the store was restored.
const MAX_WATCH_SILENCE: Duration = Duration::from_secs(3);

/// Maximum number of revisions from before the start of this process that the watch reads, only to
/// count their bytes for the next size record. It is limited because the watch delivers no leases
/// until it has passed them.
const MAX_EARLIER_REVISIONS: u64 = 10_000;

/// Delays between attempts to read the leases again after the watch has missed revisions.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// Watches all keys of the store, counts the written bytes for the size records, and decodes the
/// leases. If the watch misses revisions, the watcher reads all leases from the store again.
pub(super) struct LeaseWatcher {
    watch: Box<dyn Watch>,
    pub decoder: WatchDecoder,
    /// Whether revisions were missed and the leases have not been read again yet.
    pub is_behind: bool,
    /// The last revision that was delivered.
    revision: Revision,
    /// The store's revision at the start. Events up to it are counted, but not delivered. `None`
    /// once the watch has passed it.
    start_revision: Option<Revision>,
    pub unrecorded: Arc<Mutex<UnrecordedBytes>>,
}

impl LeaseWatcher {
    /// Creates a watcher that delivers the revisions after `revision`, at which the store had this
    /// `state`. May block.
    ///
    /// The underlying watch begins earlier: after the last batch, or at the creation of the
    /// cluster. No size record includes the bytes that were written since then, so they must be
    /// counted for the next one.
    pub(super) fn new(
        store: &dyn Metastorage,
        revision: Revision,
        state: Option<&StoredState>,
    ) -> Result<Self, StoreError> {
        let recorded = match state {
            Some(state) => state.revision,
            None => match store.get(RECORD_KEY, None) {
                Ok(Some(record)) => record.create_revision.saturating_sub(1),
                _ => revision,
            },
        };
        let recorded = recorded.clamp(revision.saturating_sub(MAX_EARLIER_REVISIONS), revision);
        let watch = match store.watch(b"", recorded + 1) {
            Err(StoreError::Compacted { .. }) => store.watch(b"", revision + 1)?,
            watch => watch?,
        };
        Ok(Self {
            watch,
            decoder: state.map(WatchDecoder::from_state).unwrap_or_default(),
            is_behind: false,
            revision,
            start_revision: (recorded < revision).then_some(revision),
            unrecorded: Arc::new(Mutex::new(UnrecordedBytes::after(recorded))),
        })
    }

    /// Posts all revisions until the process ends.
    #[allow(clippy::disallowed_methods, reason = "runs on a thread of its own")]
    pub(super) fn run(
        mut self,
        store: &dyn Metastorage,
        post: impl Fn(WatchedRevision, Duration),
        is_stopping: &AtomicBool,
    ) -> Result<(), DaemonError> {
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        let mut check_at = now() + MAX_WATCH_SILENCE;
        while !is_stopping.load(Ordering::Relaxed) {
            match self.next(store, WATCH_POLL_INTERVAL)? {
                Some((event, decode_time)) => {
                    backoff.reset();
                    self.revision = event.revision;
                    check_at = now() + MAX_WATCH_SILENCE;
                    post(event, decode_time);
                }
                None if self.is_behind => thread::sleep(backoff.next_delay()),
                // A restore can take the store back to an earlier revision. The watch then waits
                // silently for a revision that is far ahead. So after some silence, check the
                // store's revision.
                None if now() >= check_at => {
                    self.is_behind = store
                        .revision()
                        .is_ok_and(|revision| revision < self.revision);
                    check_at = now() + MAX_WATCH_SILENCE / 3;
                    if self.is_behind {
                        warn!(
                            "the store has lost writes: it is back before revision {}",
                            self.revision
                        );
                    }
                }
                None => {}
            }
        }
        Ok(())
    }

    /// The next revision within `timeout`, and how long it took to decode.
    ///
    /// Another process may compact history before this one has seen it. Then the leases are read
    /// again, now or, if the store is unavailable, in a later call.
    pub(super) fn next(
        &mut self,
        store: &dyn Metastorage,
        timeout: Duration,
    ) -> Result<Option<(WatchedRevision, Duration)>, DaemonError> {
        if !self.is_behind {
            let Some(event) = self.next_lease_event(store, timeout).transpose() else {
                return Ok(None);
            };
            let began = now();
            let decoded = match event {
                Ok(event) => self.decoder.decode(store, &event),
                Err(error) => Err(error.into()),
            };
            match decoded {
                Ok(event) => return Ok(Some((event, began.elapsed()))),
                Err(ReadError::Store(
                    error @ (StoreError::Compacted { .. } | StoreError::Unavailable(_)),
                )) => warn!("the watch has missed revisions, the leases are read again: {error}"),
                Err(error) => return Err(error.into()),
            }
            self.is_behind = true;
        }
        let began = now();
        match self.catch_up(store) {
            Ok(event) => Ok(Some((event, began.elapsed()))),
            Err(ReadError::Store(StoreError::Unavailable(_))) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// The next event after the start that changes keys of the leases.
    fn next_lease_event(
        &mut self,
        store: &dyn Metastorage,
        timeout: Duration,
    ) -> Result<Option<WatchEvent>, StoreError> {
        loop {
            let event = match (self.watch.next(timeout), self.start_revision) {
                (Ok(Some(event)), _) => event,
                // The watch failed among the revisions from before the start of this process. Those
                // are read only to count their bytes, so skip them instead of failing.
                (Err(_), Some(start)) => {
                    self.start_revision = None;
                    self.watch = store.watch(b"", start + 1)?;
                    continue;
                }
                (result, _) => return result,
            };
            self.start_revision.take_if(|start| event.revision > *start);
            let event = self.unrecorded.lock().count(event);
            if event.is_some() && self.start_revision.is_none() {
                return Ok(event);
            }
        }
    }

    fn catch_up(&mut self, store: &dyn Metastorage) -> Result<WatchedRevision, ReadError> {
        // The watch starts before the read: a revision between the two is delivered twice instead
        // of never.
        let revision = store.revision()?;
        self.watch = store.watch(b"", revision + 1)?;
        self.start_revision = None;
        *self.unrecorded.lock() = UnrecordedBytes::after(revision);
        let event = self.decoder.catch_up(store)?;
        self.is_behind = false;
        Ok(event)
    }
}
