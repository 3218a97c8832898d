//! A watch that falls behind a compaction: the daemon reads the stored leases and continues.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use leasehold_daemon::clock::Speed;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{
    Entry, Metastorage, Outcome, Range, Reason, ReasonKind, Revision, StoreError, Transaction,
    Watch, WatchEvent,
};

use crate::event_loop::{open_store, run};

/// Each watch fails at this event, because its revision was compacted.
const FAILING_EVENT: u32 = 7;

/// A store whose watches fail with `Compacted`. After each failure it is unavailable for one call.
#[derive(Default)]
struct CompactingStore {
    store: MemoryStore,
    failures: Arc<AtomicU32>,
    /// The number of failures that were followed by an outage.
    outages: AtomicU32,
}

struct CompactingWatch {
    watch: Box<dyn Watch>,
    received: u32,
    failures: Arc<AtomicU32>,
}

impl Watch for CompactingWatch {
    fn next(&mut self, wait: Duration) -> Result<Option<WatchEvent>, StoreError> {
        let event = self.watch.next(wait)?;
        self.received += u32::from(event.is_some());
        match &event {
            Some(event) if self.received == FAILING_EVENT => {
                self.failures.fetch_add(1, Ordering::Relaxed);
                let (wanted, compacted) = (event.revision, event.revision);
                Err(StoreError::Compacted { wanted, compacted })
            }
            _ => Ok(event),
        }
    }
}

impl Metastorage for CompactingStore {
    fn revision(&self) -> Result<Revision, StoreError> {
        let failures = self.failures.load(Ordering::Relaxed);
        if self.outages.swap(failures, Ordering::Relaxed) < failures {
            return Err(StoreError::Unavailable(Reason::new(
                ReasonKind::Injected,
                "a short outage",
            )));
        }
        self.store.revision()
    }
    fn compacted_revision(&self) -> Result<Revision, StoreError> {
        self.store.compacted_revision()
    }
    fn get(&self, key: &[u8], at: Option<Revision>) -> Result<Option<Entry>, StoreError> {
        self.store.get(key, at)
    }
    fn range(&self, range: &Range) -> Result<Vec<Entry>, StoreError> {
        self.store.range(range)
    }
    fn invoke(&self, transaction: Transaction) -> Result<Outcome, StoreError> {
        self.store.invoke(transaction)
    }
    fn watch(&self, prefix: &[u8], from: Revision) -> Result<Box<dyn Watch>, StoreError> {
        Ok(Box::new(CompactingWatch {
            watch: self.store.watch(prefix, from)?,
            received: 0,
            failures: self.failures.clone(),
        }))
    }
    fn compact(&self, revision: Revision) -> Result<(), StoreError> {
        self.store.compact(revision)
    }
}

#[test]
fn daemon_rereads_the_leases_after_missed_revisions() {
    let store = CompactingStore::default();
    let failures = store.failures.clone();
    let store = open_store(Arc::new(store));
    let scenario = "[cluster]\ntables = 2\npartitions = 5";
    let status = run(&store, scenario, Speed::Max, 600);
    assert!(failures.load(Ordering::Relaxed) > 20);
    assert_eq!(
        (status.accepted, status.expired, status.writes_unconfirmed),
        (10, 0, 0)
    );
}
