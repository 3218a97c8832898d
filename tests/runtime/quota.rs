//! A store with a quota: history is compacted before its age, and new tables are refused before
//! renewals would be.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use leasehold_daemon::clock::Speed;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{
    Entry, Metastorage, Outcome, QuotaUsage, Range, Reason, ReasonKind, Revision, StoreError,
    Transaction, Watch,
};

use crate::event_loop::{open_store, run};

const QUOTA_BYTES: u64 = 1_000_000;

/// A store that refuses writes above [`QUOTA_BYTES`]. Each transaction takes its size until it is
/// compacted.
#[derive(Default)]
struct StoreWithQuota {
    store: MemoryStore,
    /// The space that other users take, bytes.
    foreign_bytes: u64,
    history_bytes: Mutex<BTreeMap<Revision, u64>>,
    refused_writes: AtomicU32,
}

impl StoreWithQuota {
    fn used_bytes(&self) -> u64 {
        self.foreign_bytes + self.history_bytes.lock().unwrap().values().sum::<u64>()
    }
}

impl Metastorage for StoreWithQuota {
    fn revision(&self) -> Result<Revision, StoreError> {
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
        let bytes = transaction.size() as u64;
        if !transaction.is_read_only() && self.used_bytes() + bytes > QUOTA_BYTES {
            self.refused_writes.fetch_add(1, Ordering::Relaxed);
            // At full speed a refused write would be repeated forever.
            return Err(StoreError::UnknownOutcome(Reason::new(
                ReasonKind::Injected,
                "the quota is reached",
            )));
        }
        let outcome = self.store.invoke(transaction)?;
        let mut history = self.history_bytes.lock().unwrap();
        history.entry(outcome.revision).or_insert(bytes);
        Ok(outcome)
    }

    fn watch(&self, prefix: &[u8], from: Revision) -> Result<Box<dyn Watch>, StoreError> {
        self.store.watch(prefix, from)
    }

    fn compact(&self, revision: Revision) -> Result<(), StoreError> {
        let mut history = self.history_bytes.lock().unwrap();
        history.retain(|written, _| *written >= revision);
        self.store.compact(revision)
    }

    fn quota_usage(&self) -> Option<QuotaUsage> {
        Some(QuotaUsage {
            used_bytes: self.used_bytes(),
            quota_bytes: QUOTA_BYTES,
        })
    }
}

/// Runs a cluster that begins with 50 leases. Returns the number of leases at the end.
fn run_without_refused_write(foreign_bytes: u64, settings: &str, seconds: u64) -> u64 {
    let store = Arc::new(StoreWithQuota {
        foreign_bytes,
        ..StoreWithQuota::default()
    });
    let scenario = format!("[cluster]\ntables = 2\npartitions = 25\n{settings}");
    let status = run(&open_store(store.clone()), &scenario, Speed::Max, seconds);
    assert_eq!(store.refused_writes.load(Ordering::Relaxed), 0);
    assert_eq!((status.expired, status.error), (0, None));
    status.accepted as u64
}

/// Operations that each create a table, five in a second.
fn creations(count: u64) -> String {
    let operation = |number| {
        let at = 10_000 + 200 * number;
        format!("[[operation]]\nat = '{at}ms'\ndo = 'create-tables'\ncount = 1\n")
    };
    (0..count).map(operation).collect()
}

#[test]
fn batches_are_compacted_before_their_retention_time_ends() {
    for retain in ["1d", "100years"] {
        // 9 kB in each renewal.
        let settings = format!("[store]\nformat = 'naive'\nretain = '{retain}'");
        assert_eq!(run_without_refused_write(0, &settings, 1_800), 50);
    }
}

#[test]
fn commands_do_not_fill_the_store_between_two_checks() {
    // Each has two records of up to 6 kB.
    let settings = format!("[store]\nformat = 'columnar'\n{}", creations(200));
    assert_eq!(run_without_refused_write(0, &settings, 60), 5_050);
}

#[test]
fn tables_are_refused_while_the_store_is_nearly_full() {
    assert_eq!(run_without_refused_write(700_000, &creations(1), 60), 75);
    assert_eq!(run_without_refused_write(800_000, &creations(1), 60), 50);
}
