//! Watches on etcd. A background task, [`EventReceiver`], reads a stream of events from one member.
//! If the stream breaks or hangs, the task opens a new one at the next revision, so that no event
//! is lost or repeated. [`EtcdWatch`] hands the events to the blocking caller.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use etcd_client::{Error, EventType, WatchOptions, WatchResponse, WatchStream};
use leasehold_metastorage::notify::poisoned_error;
use leasehold_metastorage::store::{
    Bytes, Change, Reason, ReasonKind, Revision, StoreError, Watch, WatchEvent, prefix_end,
};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::{debug, warn};

use crate::etcd::client::EtcdClient;
use crate::etcd::members::RetryPolicy;
use crate::etcd::namespace::{Namespace, to_signed, to_unsigned};
use crate::etcd::transport::{block_on, runtime, sleep};
use crate::retry::Backoff;

/// How many events the background task buffers. When the buffer is full, the task waits until the
/// caller of the watch takes an event.
const MAX_BUFFERED_EVENTS: usize = 16;
/// First and maximum delay before a broken stream is opened again.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);
/// If a watch's stream is silent for this long, the background task checks that the member still
/// replies.
const MAX_SILENCE: Duration = Duration::from_secs(1);

/// A watch of the keys with a prefix. If etcd is unreachable, the watch returns no error: it has no
/// events for that time, and delivers them when etcd is back.
pub(crate) struct EtcdWatch {
    client: Arc<EtcdClient>,
    prefix: Bytes,
    /// First revision that was not returned yet.
    next: Revision,
    /// The revision of the last put to a watched key before the watch was created. Events up to
    /// this revision are known to exist, so the watch waits for them even with a zero time-out.
    initial_revision: Revision,
    /// Whether the watch has waited in vain for an event that is known to exist. Until an event
    /// arrives, it then keeps to the caller's time-out, so that not every poll blocks while etcd
    /// is down.
    is_late: bool,
    events: mpsc::Receiver<Result<WatchEvent, StoreError>>,
    /// Why there are no more events.
    error: Option<StoreError>,
    /// The background task that receives the events. Dropping the set aborts it.
    _task: JoinSet<()>,
}

impl EtcdWatch {
    /// Starts to watch.
    ///
    /// # Errors
    /// If the revision has been compacted or etcd does not reply.
    pub(crate) fn new(
        client: &Arc<EtcdClient>,
        prefix: &[u8],
        from: Revision,
    ) -> Result<Self, StoreError> {
        let next = from.max(1);
        let known_compacted = &client.known_compacted;
        let compacted = known_compacted.load(Ordering::Relaxed);
        let initial_revision = block_on(async {
            client.check_has_changes(next).await?;
            client.last_put_revision(prefix).await
        })?;
        if compacted >= next {
            // This process has compacted that revision, yet etcd has it. So etcd was restored from
            // a snapshot, and the remembered compaction would wrongly fail the new watch.
            let _ = known_compacted.compare_exchange(
                compacted,
                0,
                Ordering::Relaxed,
                Ordering::Relaxed,
            );
        }
        let prefix = Bytes::from(prefix);
        let (sender, events) = mpsc::channel(MAX_BUFFERED_EVENTS);
        let receiver = EventReceiver {
            client: Arc::clone(client),
            prefix: Arc::clone(&prefix),
            next,
            events: sender,
        };
        let mut task = JoinSet::new();
        task.spawn_on(receiver.run(), runtime()?.handle());
        Ok(Self {
            client: Arc::clone(client),
            prefix,
            next,
            initial_revision,
            is_late: false,
            events,
            error: None,
            _task: task,
        })
    }

    /// Whether an event is known to exist that this watch has not returned yet. That is a put from
    /// before the watch was created, or a write of this process.
    fn expects_event(&self) -> bool {
        let writes = &self.client.recent_writes;
        self.next <= self.initial_revision || writes.has_write_since(&self.prefix, self.next)
    }

    fn on_event(&mut self, event: WatchEvent) -> Result<WatchEvent, StoreError> {
        // The event may have been buffered before this process compacted its revision. All stores
        // must fail a watch at a compacted revision, so the event is not returned.
        let compacted = self.client.known_compacted.load(Ordering::Relaxed);
        if event.revision <= compacted {
            let wanted = self.next;
            return Err(StoreError::Compacted { wanted, compacted });
        }
        self.next = event.revision + 1;
        Ok(event)
    }
}

impl Watch for EtcdWatch {
    fn next(&mut self, max_wait: Duration) -> Result<Option<WatchEvent>, StoreError> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        let is_expected = !self.is_late && self.expects_event();
        let max_wait = if is_expected {
            max_wait.max(self.client.members.timeout() / 10)
        } else {
            max_wait
        };
        let received = runtime()?.block_on(async { timeout(max_wait, self.events.recv()).await });
        let Ok(received) = received else {
            self.is_late |= is_expected;
            return Ok(None);
        };
        self.is_late = false;
        let event = received.unwrap_or_else(|| Err(poisoned_error()));
        let event = event.and_then(|event| self.on_event(event));
        self.error = event.as_ref().err().cloned();
        event.map(Some)
    }
}

/// Receives the events of a watch, from any member that replies.
struct EventReceiver {
    client: Arc<EtcdClient>,
    prefix: Bytes,
    /// First revision that was not received yet.
    next: Revision,
    events: mpsc::Sender<Result<WatchEvent, StoreError>>,
}

impl EventReceiver {
    /// Forwards the events to the watch, and opens the stream again whenever it ends or breaks.
    /// Returns only if the next revision has been compacted.
    async fn run(mut self) {
        let mut retries = Backoff::new(FIRST_RETRY_DELAY, MAX_RETRY_DELAY);
        let mut logged = None;
        loop {
            let next = self.next;
            let result = self.forward_events().await;
            if self.next > next {
                retries.reset();
                logged = None;
            }
            match result {
                Ok(()) => debug!("the stream of a watch ended and will be opened again"),
                Err(error @ StoreError::Compacted { .. }) => {
                    let _ = self.events.send(Err(error)).await;
                    return;
                }
                Err(error) if logged.as_ref() != Some(&error) => {
                    warn!("the stream of a watch broke and will be opened again: {error}");
                    logged = Some(error);
                }
                Err(_) => {}
            }
            sleep(retries.next_delay()).await;
        }
    }

    /// Opens a stream at the first member that replies.
    async fn open_stream(&self) -> Result<WatchStream, StoreError> {
        let client = &self.client;
        // etcd would accept a watch that starts exactly at the compacted revision, but would leave
        // out the deletions of that revision. So check first that it is not compacted.
        client.check_has_changes(self.next).await?;
        let options = WatchOptions::new()
            .with_range(
                client
                    .namespace
                    .range_end(prefix_end(&self.prefix).as_deref()),
            )
            .with_start_revision(to_signed(self.next));
        let key = client.namespace.with_prefix(&self.prefix);
        let stream = client
            .members
            .attempt(RetryPolicy::Repeatable, |member, _| {
                let key = key.clone();
                let options = options.clone();
                async move {
                    // Each watch gets its own connection. On the shared one, events that are not
                    // read yet would block the replies to other requests.
                    let connection = member.connect().await?;
                    let watches = connection.etcd.watch_client();
                    let mut watches = watches.max_decoding_message_size(usize::MAX);
                    Ok(watches.watch(key, Some(options)).await?)
                }
            });
        stream.await.map_err(|error| client.read_error(error))
    }

    /// Opens a stream, and forwards its events until it ends.
    async fn forward_events(&mut self) -> Result<(), StoreError> {
        let client = Arc::clone(&self.client);
        let to_error = |error: Error| client.read_error(error.into());
        let mut stream = self.open_stream().await?;
        loop {
            let message = match timeout(client.members.scaled(MAX_SILENCE), stream.message()).await
            {
                Ok(message) => message,
                Err(_) => {
                    // The stream is silent: either nothing was written, or the member is slow or
                    // hangs. A working member answers a progress request. If that answer is late,
                    // open a second stream.
                    stream.request_progress().await.map_err(to_error)?;
                    let replacement = async {
                        sleep(client.members.hedge_delay()).await;
                        self.open_stream().await
                    };
                    // Keep whichever stream responds first. Opening a stream takes several round
                    // trips, so a member that is only slow wins, and is not replaced again and
                    // again.
                    tokio::select! {
                        biased;
                        message = stream.message() => message,
                        replacement = replacement => {
                            stream = replacement?;
                            debug!("the stream of a watch got no reply and was replaced");
                            continue;
                        }
                    }
                }
            };
            let Some(message) = message.map_err(to_error)? else {
                return Ok(());
            };
            if message.canceled() {
                let reason = message.cancel_reason();
                return Err(StoreError::Unavailable(Reason::new(
                    ReasonKind::Backend,
                    reason,
                )));
            }
            for event in to_events(&client.namespace, &message) {
                self.next = event.revision + 1;
                if self.events.send(Ok(event)).await.is_err() {
                    return Ok(());
                }
            }
        }
    }
}

/// Groups the changes in a message of etcd into one event for each revision. Each event is
/// complete, because etcd splits no revision over several messages.
fn to_events(namespace: &Namespace, message: &WatchResponse) -> Vec<WatchEvent> {
    let mut events: Vec<WatchEvent> = Vec::new();
    for event in message.events() {
        let Some(stored) = event.kv() else { continue };
        let revision = to_unsigned(stored.mod_revision());
        let is_put = event.event_type() == EventType::Put;
        let change = Change {
            key: namespace.strip_prefix(stored.key()),
            entry: is_put.then(|| namespace.to_entry(stored)),
        };
        match events.last_mut() {
            Some(last) if last.revision == revision => last.changes.push(change),
            _ => events.push(WatchEvent {
                revision,
                changes: vec![change],
            }),
        }
    }
    for event in &mut events {
        // A `WatchEvent` lists its changes by key, but etcd sends them in the order of the
        // transaction.
        event.changes.sort_by(|a, b| a.key.cmp(&b.key));
    }
    events
}
