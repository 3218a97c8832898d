//! Executes the drivers' requests on the real store, and watches the store for new batches. This is
//! the step at which a grant or a renewal is encoded and becomes durable.
//!
//! The event loop is the only caller. In real time, calls run on threads and their results come
//! back as [`StoreEvent`]s. At higher speeds they run *in place*, which means on the event loop's
//! own thread.
//!
//! * `lease_watcher.rs` reads the watch;
//! * `batch_matcher.rs` finds the write that belongs to each batch from the watch;
//! * `size_additions.rs` completes the size record of a batch before it is written.

pub(crate) mod batch_matcher;
mod lease_watcher;
mod size_additions;

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_driver::messages::Reconnects;
use leasehold_driver::store_call::{CallId, StoreCall};
use leasehold_embed::clock::monotonic as now;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::records::request::{StoreReply, StoreRequest};
use leasehold_metadata::records::watch::WatchedRevision;
use leasehold_metadata::records::{self, SizeRecord, StoredState, size_key};
use leasehold_metastorage::faulty::{FaultyStore, StoreFaults};
use leasehold_metastorage::store::{Metastorage, Revision, StoreError};
use leasehold_stores::sled::SledStore;
use tokio::runtime::{Builder, Runtime};
use tracing::warn;

use crate::DaemonError;
use crate::history_pins::HistoryPins;
use crate::sample_recorder::SampleRecorder;
use crate::store_client::batch_matcher::{BatchMatcher, ReplyTime, StoredBatch, WriteStats};
use crate::store_client::lease_watcher::LeaseWatcher;
use crate::store_client::size_additions::{SizeRecordAdditions, SizeRecorder};

/// An open store.
#[derive(Clone)]
pub struct OpenStore {
    /// The store, behind the interface that all kinds of store share.
    pub store: Arc<dyn Metastorage>,
    /// The store as a [`SledStore`], if it is one.
    pub sled: Option<Arc<SledStore>>,
}

impl OpenStore {
    /// Any store other than a [`SledStore`].
    pub fn new(store: Arc<dyn Metastorage>) -> Self {
        Self { store, sled: None }
    }

    /// A store on a local disk.
    pub fn of_sled(sled: Arc<SledStore>) -> Self {
        Self {
            store: sled.clone(),
            sled: Some(sled),
        }
    }

    /// Injects faults into the calls of this store.
    #[must_use]
    #[allow(
        clippy::disallowed_methods,
        reason = "injected latency blocks the caller"
    )]
    pub fn with_faults(self, faults: StoreFaults, seed: u64) -> Self {
        let store = FaultyStore::new(
            self.store,
            faults,
            seed,
            records::is_batch_key,
            std::thread::sleep,
        );
        Self {
            store: Arc::new(store),
            ..self
        }
    }
}

/// While this many calls are pending, further heartbeats and checks of the store are refused. A
/// driver sends a heartbeat every 500 ms even if the store hangs, and each call would occupy a
/// thread.
const MAX_PENDING_CALLS: usize = 32;

/// While this many calls that renewals don't depend on are pending, further requests to delete or
/// merge old data are refused. A driver sends such requests every minute, even if the store takes
/// longer for them.
const MAX_PENDING_DELETIONS: usize = 3;

/// How long the end of the process waits for pending calls.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Carries out all store calls of the event loop, and watches the leases.
///
/// In real time every call runs on a thread, and so does the watch: a slow store delays no tick,
/// renewal or message, and a heartbeat does not wait for a batch. Results arrive at the event loop
/// as [`StoreEvent`]s. Otherwise cluster time waits for the store: calls run in place, and the
/// methods return their results.
pub(crate) struct StoreClient {
    store: OpenStore,
    /// The watch of the store, while the event loop reads it itself. `None` once it has moved to a
    /// thread.
    watcher: Option<LeaseWatcher>,
    threads: Option<Threads>,
    history_pins: HistoryPins,
    sizes: SizeRecorder,
    /// Drivers' requests that are running on threads.
    pending_calls: Vec<PendingCall>,
    batches: BatchMatcher,
}

/// What the event loop knows about a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallContext {
    /// The setting `snapshot-every`, also in the layout `full`.
    pub snapshot_every: u32,
    /// Whether the process ends within a lease interval, so that a batch may be its last one.
    pub is_near_end: bool,
    /// How long an injected fault has delayed the call so far.
    pub simulated_wait: Duration,
}

/// The result of a store call, or an event of the watch.
#[derive(Debug)]
pub enum StoreEvent {
    /// A driver's request is completed.
    CallCompleted(Box<CompletedCall>),
    /// The size record of the batch of a revision; `None` if it can't be read.
    SizeRecord(Revision, Option<Box<SizeRecord>>),
    /// A revision from the watch, and how long it took to decode.
    Watched(Box<WatchedRevision>, Duration),
    /// The watch has ended, because stored data can't be read.
    WatchFailed(DaemonError),
    /// A call panicked.
    Panicked(Box<dyn Any + Send>),
}

/// The result of a driver's request.
#[derive(Debug)]
pub struct CompletedCall {
    /// The id of the request that has completed.
    pub call: CallId,
    /// The reply to pass to the driver.
    pub reply: StoreReply,
    /// The size and timing of the write, if the request was to write a batch.
    pub(crate) write: Option<WriteStats>,
    /// Whether the request is one that renewals don't depend on, such as a history compaction. The
    /// result of such a request says nothing about whether the store accepts writes. For example,
    /// the store always refuses the outages of a replaced driver.
    pub is_optional: bool,
    /// How long the store took.
    pub store_time: Duration,
}

impl CompletedCall {
    fn unavailable(call: &StoreCall, reason: &str) -> Box<Self> {
        Box::new(Self {
            call: call.call_id(),
            reply: StoreReply::Unavailable(reason.to_owned()),
            write: None,
            is_optional: is_optional(&call.request),
            store_time: Duration::ZERO,
        })
    }

    /// Whether the store was unavailable for a request that renewals depend on. A later attempt may
    /// succeed.
    pub(crate) fn is_refused(&self) -> bool {
        !self.is_optional && matches!(self.reply, StoreReply::Unavailable(_))
    }
}

struct PendingCall {
    id: CallId,
    is_batch_write: bool,
    is_optional: bool,
}

impl StoreClient {
    /// Creates a client that runs all calls on the caller's thread, until `start_threads` is
    /// called. It watches the store after `revision`, at which the store had these `leases`.
    /// History compaction stops at the oldest of the `history_pins`.
    pub(crate) fn new(
        store: OpenStore,
        revision: Revision,
        leases: Option<(&StoredState, &Arc<LeaseUpdate>)>,
        history_pins: HistoryPins,
        samples: SampleRecorder,
    ) -> Result<Self, StoreError> {
        let watcher = LeaseWatcher::new(&*store.store, revision, leases.map(|(state, _)| state))?;
        let unrecorded = Arc::clone(&watcher.unrecorded);
        Ok(Self {
            sizes: SizeRecorder::new(&*store.store, leases, samples, unrecorded),
            store,
            watcher: Some(watcher),
            threads: None,
            history_pins,
            pending_calls: Vec::new(),
            batches: BatchMatcher::new(leases.map(|(_, update)| update.clone())),
        })
    }

    /// Moves all calls and the watch to threads, which pass their results to `post`.
    pub(crate) fn start_threads(
        &mut self,
        post: impl Fn(StoreEvent) + Send + Sync + 'static,
    ) -> Result<(), DaemonError> {
        let threads = Threads::new(Arc::new(post))?;
        if let Some(watcher) = self.watcher.take() {
            let post = threads.post.clone();
            let is_stopping = threads.is_stopping.clone();
            threads.spawn(&self.store, move |store| {
                let post = |event, time| post(StoreEvent::Watched(Box::new(event), time));
                let result = watcher.run(store, post, &is_stopping);
                result.err().map(StoreEvent::WatchFailed)
            });
        }
        self.threads = Some(threads);
        Ok(())
    }

    /// Ends the threads when all pending calls are completed, or after 5 s.
    pub(crate) fn end_threads(&mut self) {
        self.threads = None;
    }

    /// Fits the time-outs of the store to another lease interval.
    pub(crate) fn set_lease_interval(&self, interval: Duration) {
        self.store.store.set_lease_interval(interval);
    }

    /// How often the store has answered over a new connection. It includes each call that has
    /// completed.
    pub(crate) fn reconnects(&self) -> Reconnects {
        Reconnects(self.store.store.reconnects())
    }

    /// Whether calls run on threads, while cluster time advances.
    pub(crate) fn has_threads(&self) -> bool {
        self.threads.is_some()
    }

    /// Whether a batch write has no reply yet.
    pub(crate) fn has_pending_write(&self) -> bool {
        self.pending_calls.iter().any(|call| call.is_batch_write)
    }

    /// Carries out a driver's request, and returns its result if that is known at once. Returns
    /// `None` if the call runs on a thread, or if it repeats a request that is still pending and is
    /// therefore ignored.
    pub(crate) fn request(
        &mut self,
        mut call: StoreCall,
        context: CallContext,
    ) -> Option<Box<CompletedCall>> {
        let id = call.call_id();
        let is_optional = is_optional(&call.request);
        if self.pending_calls.iter().any(|pending| pending.id == id) {
            return None;
        }
        if let Some(reason) = self.refusal(&call.request) {
            return Some(CompletedCall::unavailable(&call, reason));
        }
        // Don't compact revisions that a reader, such as a backup, has pinned. A later compaction
        // request of the driver deletes them.
        if let StoreRequest::Compact(revision) = &mut call.request
            && let Some(pinned) = self.history_pins.oldest()
        {
            *revision = pinned.min(*revision);
        }
        if self.has_threads() {
            self.pending_calls.push(PendingCall {
                id,
                is_batch_write: matches!(call.request, StoreRequest::Write(_)),
                is_optional,
            });
        }
        let additions = match &call.request {
            StoreRequest::Write(write) => Some(self.sizes.additions_for(
                write,
                context.snapshot_every,
                context.is_near_end,
            )),
            _ => None,
        };
        let completed = self.run(StoreEvent::CallCompleted, move |store| {
            let mut completed = execute_call(store, call, additions);
            if let Some(write) = &mut completed.write {
                write.add_simulated_delay(context.simulated_wait);
            }
            completed
        })?;
        // The call has run in place. In a fast simulation, decoding each renewal again would take a
        // sixth of the time.
        if let StoreReply::Written {
            revision,
            delta_log,
        } = &completed.reply
            && delta_log.delta_index() == 0
            && let Some(watcher) = &mut self.watcher
        {
            watcher
                .decoder
                .expect_snapshot(*revision, delta_log.batch().clone());
        }
        Some(completed)
    }

    /// The reason to refuse a request without sending it to the store, if too many calls are
    /// pending. The driver repeats the request later.
    fn refusal(&self, request: &StoreRequest) -> Option<&'static str> {
        let pending = self.pending_calls.iter();
        let optional = pending.filter(|call| call.is_optional).count();
        match request {
            StoreRequest::Compact(_)
            | StoreRequest::FindExpired(_)
            | StoreRequest::MergeSizes { .. }
                if optional >= MAX_PENDING_DELETIONS =>
            {
                Some("earlier deletions are pending")
            }
            StoreRequest::Heartbeat { .. }
            | StoreRequest::Probe
            | StoreRequest::CheckOutages(_)
                if self.pending_calls.len() >= MAX_PENDING_CALLS =>
            {
                Some("earlier requests are pending")
            }
            _ => None,
        }
    }

    /// Removes a completed call from the pending ones.
    ///
    /// # Errors
    /// If nothing can be written until the store is opened again.
    pub(crate) fn finish_call(&mut self, id: CallId) -> Result<(), DaemonError> {
        self.pending_calls.retain(|pending| pending.id != id);
        let failure = self.store.sled.as_ref().and_then(|sled| sled.failure());
        failure.map_or(Ok(()), |error| Err(DaemonError::StoreFailed(error)))
    }

    /// Whether the watch has missed revisions, and reading the leases again has not succeeded yet.
    /// Always false if the watch has its own thread, which retries by itself.
    pub(crate) fn is_watch_behind(&self) -> bool {
        self.watcher
            .as_ref()
            .is_some_and(|watcher| watcher.is_behind)
    }

    /// The next revision from the watch, and how long it took to decode. `None` if there is no new
    /// revision, or if the watch has its own thread.
    pub(crate) fn next_watched(
        &mut self,
    ) -> Result<Option<(WatchedRevision, Duration)>, DaemonError> {
        match &mut self.watcher {
            Some(watcher) => watcher.next(&*self.store.store, Duration::ZERO),
            None => Ok(None),
        }
    }

    /// Handles the reply to a batch write at `time`. Returns the batches that are now complete.
    pub(crate) fn on_written_batch(
        &mut self,
        mut write: WriteStats,
        time: ClusterTime,
    ) -> Vec<StoredBatch> {
        let mut stored = Vec::new();
        if write.is_stored() {
            self.sizes.on_written(&write);
            write.stored_at = Some(ReplyTime {
                real: now(),
                cluster: time,
            });
            stored.extend(self.batches.on_write(write));
        }
        // Any batch from the watch that is still unmatched was written by another process, or the
        // reply to its write was lost. Its size must be read from its stored size record.
        for update in self.batches.unmatched() {
            stored.extend(self.read_size_record(&update));
        }
        stored
    }

    /// Handles a batch from the watch at `time`. Returns the batch if its reply has
    /// arrived already.
    pub(crate) fn on_watched_batch(
        &mut self,
        update: &Arc<LeaseUpdate>,
        time: ClusterTime,
    ) -> Option<StoredBatch> {
        if let Some(stored) = self.batches.on_batch(update, time) {
            return Some(stored);
        }
        // If a write is pending, this may be its batch, so wait for the reply. Otherwise no reply
        // will come, and the size must be read from the store.
        if self.has_pending_write() {
            None
        } else {
            self.read_size_record(update)
        }
    }

    /// Reads the size record that another process has stored with a batch.
    fn read_size_record(&mut self, update: &LeaseUpdate) -> Option<StoredBatch> {
        let key = size_key(update.time);
        let revision = update.revision;
        let to_event = move |row| StoreEvent::SizeRecord(revision, row);
        let row = self.run(to_event, move |store| {
            let entry = store.get(&key, None).ok().flatten()?;
            let row = SizeRecord::from_entry(&entry).ok()?;
            (row.revision == revision).then(|| Box::new(row))
        })?;
        self.on_size_record(revision, row)
    }

    /// Handles the size record of a batch that another process has written.
    pub(crate) fn on_size_record(
        &mut self,
        revision: Revision,
        row: Option<Box<SizeRecord>>,
    ) -> Option<StoredBatch> {
        let (write, batch) = self.batches.on_size_record(revision, row)?;
        self.sizes.on_size_record(&write.row);
        Some((write, batch))
    }

    /// Runs a call on this thread and returns its result. If the client has threads, it runs the
    /// call there instead and returns `None`, and the result arrives later as an event.
    fn run<T>(
        &self,
        to_event: impl FnOnce(T) -> StoreEvent + Send + 'static,
        call: impl FnOnce(&dyn Metastorage) -> T + Send + 'static,
    ) -> Option<T> {
        let Some(threads) = &self.threads else {
            return Some(call(&*self.store.store));
        };
        threads.spawn(&self.store, move |store| Some(to_event(call(store))));
        None
    }
}

/// Whether renewals continue if the store refuses a request.
fn is_optional(request: &StoreRequest) -> bool {
    matches!(
        request,
        StoreRequest::Compact(_)
            | StoreRequest::CheckOutages(_)
            | StoreRequest::WriteOutages { .. }
            | StoreRequest::PruneOutages(_)
            | StoreRequest::FindExpired(_)
            | StoreRequest::MergeSizes { .. }
            | StoreRequest::Probe
            | StoreRequest::ReadRecord
    ) || matches!(request, StoreRequest::SwapRecord(swap) if swap.creates_tables())
}

fn execute_call(
    store: &dyn Metastorage,
    call: StoreCall,
    additions: Option<SizeRecordAdditions>,
) -> Box<CompletedCall> {
    let id = call.call_id();
    let is_optional = is_optional(&call.request);
    let (mut write, mut encoded) = (None, None);
    if let (StoreRequest::Write(batch), Some(additions)) = (&call.request, additions) {
        let began = now();
        encoded = records::encode(batch).ok();
        let encode_time = began.elapsed();
        let row = match &mut encoded {
            Some(encoded) => {
                additions.add_to(&mut encoded.size_record, batch);
                encoded.size_record.clone()
            }
            None => SizeRecord::of(batch, batch.format, 0),
        };
        write = Some(WriteStats {
            row,
            is_renewal: batch.cause.renewal,
            encode_time,
            store_time: Duration::ZERO,
            has_simulated_delay: false,
            stored_at: None,
        });
    }
    let began = now();
    let reply = records::execute_request(store, call.request, encoded);
    let store_time = began.elapsed();
    if let (Some(write), StoreReply::Written { revision, .. }) = (&mut write, &reply) {
        write.row.revision = *revision;
        write.store_time = store_time;
    }
    Box::new(CompletedCall {
        call: id,
        reply,
        write,
        is_optional,
        store_time,
    })
}

type EventHandler = dyn Fn(StoreEvent) + Send + Sync;

/// Threads for store calls and the watch. They have a runtime of their own, so that no other work
/// delays a call.
struct Threads {
    runtime: Option<Runtime>,
    post: Arc<EventHandler>,
    /// Set to true to make the thread of the watch end.
    is_stopping: Arc<AtomicBool>,
}

impl Threads {
    fn new(post: Arc<EventHandler>) -> Result<Self, DaemonError> {
        let runtime = Builder::new_current_thread().thread_name("store").build();
        Ok(Self {
            runtime: Some(runtime.map_err(|error| DaemonError::Thread(error.to_string()))?),
            post,
            is_stopping: Arc::default(),
        })
    }

    /// Runs a call on a thread and posts its result.
    fn spawn(
        &self,
        store: &OpenStore,
        call: impl FnOnce(&dyn Metastorage) -> Option<StoreEvent> + Send + 'static,
    ) {
        let store = store.store.clone();
        let post = self.post.clone();
        // Boxed, because tokio's task code is compiled again for each type of closure.
        let task: Box<dyn FnOnce() + Send> = Box::new(move || {
            let result = catch_unwind(AssertUnwindSafe(|| call(&*store)));
            let event = result.unwrap_or_else(|panic| Some(StoreEvent::Panicked(panic)));
            if let Some(event) = event {
                post(event);
            }
        });
        if let Some(runtime) = &self.runtime {
            runtime.spawn_blocking(task);
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        let began = now();
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
        }
        if began.elapsed() >= SHUTDOWN_TIMEOUT {
            warn!(
                "the store did not answer within {SHUTDOWN_TIMEOUT:?}: the process ends, and pending writes may be lost"
            );
        }
    }
}
