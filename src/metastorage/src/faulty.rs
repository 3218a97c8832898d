//! [`FaultyStore`], a wrapper that injects faults into any store, to test how its users handle
//! them.
//!
//! The faults respect the store's contract: a failed write changed nothing, a write with an unknown
//! outcome may have been applied, and a value that was corrupted in one read is intact in the next.

#![deny(clippy::disallowed_types)]

use std::str::FromStr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use tracing::debug;

use crate::store::{
    Entry, Metastorage, Outcome, QuotaUsage, Range, Reason, ReasonKind, Revision, StoreError,
    Transaction, Watch, WatchEvent,
};

/// Kinds of faults and their rates.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StoreFaults {
    /// Extra latency of each call.
    pub latency: Duration,
    /// Maximum random latency that is added to `latency`.
    pub max_jitter: Duration,
    /// Percentage of writes that fail.
    pub write_failure_percent: u32,
    /// Percentage of writes with an unknown outcome. Half of them are applied.
    pub unknown_outcome_percent: u32,
    /// Percentage of reads in which one value is corrupted. Only reads of keys that may be
    /// corrupted count: see [`FaultyStore::new`].
    pub corrupt_read_percent: u32,
}

/// Upper bound of `latency` and `max_jitter`.
const MAX_DELAY: Duration = Duration::from_secs(60);

impl FromStr for StoreFaults {
    type Err = String;

    /// Parses a list such as `latency=5ms,delay=20ms,fail=2,lose=2,corrupt=1`. Every part is
    /// optional.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut faults = Self::default();
        for part in text.split(',') {
            let (name, value) = part
                .split_once('=')
                .ok_or_else(|| format!("`{part}` has no value: write for example fail=2"))?;
            let percent = || match value.parse() {
                Ok(percent @ 0..=100) => Ok(percent),
                _ => Err(format!(
                    "{name} takes a percentage from 0 to 100, not `{value}`"
                )),
            };
            let duration = || {
                let duration = leasehold_text::duration::parse(value).ok();
                duration.filter(|delay| *delay <= MAX_DELAY).ok_or_else(|| {
                    format!("{name} takes a duration up to 1m, such as 20ms, not `{value}`")
                })
            };
            match name {
                "latency" => faults.latency = duration()?,
                "delay" => faults.max_jitter = duration()?,
                "fail" => faults.write_failure_percent = percent()?,
                "lose" => faults.unknown_outcome_percent = percent()?,
                "corrupt" => faults.corrupt_read_percent = percent()?,
                _ => {
                    return Err(format!(
                        "unknown fault `{name}`: expected latency, delay, fail, lose or corrupt"
                    ));
                }
            }
        }
        if faults.write_failure_percent + faults.unknown_outcome_percent > 100 {
            return Err("the sum of fail and lose exceeds 100 percent".to_owned());
        }
        Ok(faults)
    }
}

/// A store with injected faults. Clones share the store and the random sequence.
#[derive(Clone)]
pub struct FaultyStore {
    store: Arc<dyn Metastorage>,
    injector: Arc<FaultInjector>,
}

impl FaultyStore {
    /// Wraps a store. The same `seed` gives the same sequence of faults.
    ///
    /// `can_corrupt` selects the keys whose values may be corrupted. It should select only values
    /// with a checksum, so that the reader can detect the fault. `sleep` is called for each
    /// injected delay, so that the caller decides whether real time passes.
    pub fn new(
        store: Arc<dyn Metastorage>,
        faults: StoreFaults,
        seed: u64,
        can_corrupt: fn(&[u8]) -> bool,
        sleep: fn(Duration),
    ) -> Self {
        let injector = Arc::new(FaultInjector {
            faults,
            rng: Mutex::new(ChaCha8Rng::seed_from_u64(seed)),
            can_corrupt,
            sleep,
        });
        Self { store, injector }
    }
}

// A default method would hide the answer of the wrapped store.
#[warn(clippy::missing_trait_methods)]
impl Metastorage for FaultyStore {
    fn revision(&self) -> Result<Revision, StoreError> {
        self.store.revision()
    }

    fn is_shared(&self) -> bool {
        self.store.is_shared()
    }

    fn reconnects(&self) -> u64 {
        self.store.reconnects()
    }

    fn set_lease_interval(&self, lease_interval: Duration) {
        self.store.set_lease_interval(lease_interval);
    }

    fn defers_sync(&self) -> bool {
        self.store.defers_sync()
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.store.sync()
    }

    fn compacted_revision(&self) -> Result<Revision, StoreError> {
        self.store.compacted_revision()
    }

    fn get(&self, key: &[u8], at: Option<Revision>) -> Result<Option<Entry>, StoreError> {
        self.injector.inject_delay();
        let mut entry = self.store.get(key, at)?;
        self.injector.maybe_corrupt_one(entry.iter_mut());
        Ok(entry)
    }

    fn range(&self, range: &Range) -> Result<Vec<Entry>, StoreError> {
        self.injector.inject_delay();
        let mut entries = self.store.range(range)?;
        self.injector.maybe_corrupt_one(entries.iter_mut());
        Ok(entries)
    }

    fn invoke(&self, transaction: Transaction) -> Result<Outcome, StoreError> {
        self.injector.inject_delay();
        if !transaction.is_read_only() {
            let faults = &self.injector.faults;
            let (percent, is_applied): (u32, bool) = {
                let mut rng = self.injector.rng();
                (rng.random_range(0..100), rng.random())
            };
            if percent < faults.write_failure_percent {
                let reason = Reason::new(ReasonKind::Injected, "injected fault: write failed");
                return Err(StoreError::Unavailable(reason));
            }
            if percent < faults.write_failure_percent + faults.unknown_outcome_percent {
                if is_applied {
                    self.store.invoke(transaction)?;
                }
                let reason = Reason::new(ReasonKind::Injected, "injected fault: connection lost");
                return Err(StoreError::UnknownOutcome(reason));
            }
        }
        let mut outcome = self.store.invoke(transaction)?;
        let entries = outcome.reads.iter_mut().flatten();
        self.injector.maybe_corrupt_one(entries);
        Ok(outcome)
    }

    fn watch(&self, prefix: &[u8], from: Revision) -> Result<Box<dyn Watch>, StoreError> {
        Ok(Box::new(FaultyWatch {
            watch: self.store.watch(prefix, from)?,
            injector: Arc::clone(&self.injector),
        }))
    }

    fn compact(&self, revision: Revision) -> Result<(), StoreError> {
        self.injector.inject_delay();
        self.store.compact(revision)
    }

    fn retain_history(&self, from: Revision, valid_for: Duration) -> Result<Revision, StoreError> {
        self.store.retain_history(from, valid_for)
    }

    fn max_write_bytes(&self) -> u64 {
        self.store.max_write_bytes()
    }

    fn quota_usage(&self) -> Option<QuotaUsage> {
        self.store.quota_usage()
    }

    fn find_nested_prefix(&self, keys: &[&[u8]]) -> Result<Option<String>, StoreError> {
        self.store.find_nested_prefix(keys)
    }

    fn find_foreign_key(
        &self,
        markers: &[&[u8]],
        directories: &[&[u8]],
    ) -> Result<Option<String>, StoreError> {
        self.store.find_foreign_key(markers, directories)
    }

    fn may_compact(&self) -> Result<bool, StoreError> {
        self.store.may_compact()
    }
}

struct FaultyWatch {
    watch: Box<dyn Watch>,
    injector: Arc<FaultInjector>,
}

impl Watch for FaultyWatch {
    fn next(&mut self, timeout: Duration) -> Result<Option<WatchEvent>, StoreError> {
        let mut event = self.watch.next(timeout)?;
        let changes = event.iter_mut().flat_map(|event| &mut event.changes);
        let entries = changes.filter_map(|change| change.entry.as_mut());
        self.injector.maybe_corrupt_one(entries);
        Ok(event)
    }
}

struct FaultInjector {
    faults: StoreFaults,
    rng: Mutex<ChaCha8Rng>,
    can_corrupt: fn(&[u8]) -> bool,
    sleep: fn(Duration),
}

impl FaultInjector {
    fn rng(&self) -> MutexGuard<'_, ChaCha8Rng> {
        self.rng.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn inject_delay(&self) {
        let mut delay = self.faults.latency;
        let max_jitter = self.faults.max_jitter.as_micros() as u64;
        if max_jitter > 0 {
            delay += Duration::from_micros(self.rng().random_range(0..=max_jitter));
        }
        if !delay.is_zero() {
            (self.sleep)(delay);
        }
    }

    /// Corrupts one of the values that a read returned, at the configured rate.
    fn maybe_corrupt_one<'a>(&self, entries: impl Iterator<Item = &'a mut Entry>) {
        let corrupt_percent = self.faults.corrupt_read_percent;
        if corrupt_percent == 0 {
            return;
        }
        let mut entries: Vec<_> = entries
            .filter(|entry| (self.can_corrupt)(&entry.key))
            .collect();
        let mut rng = self.rng();
        let index = rng.random_range(0..entries.len().max(1));
        if rng.random_range(0..100) < corrupt_percent
            && let Some(entry) = entries.get_mut(index)
        {
            let key = entry.key.escape_ascii();
            debug!(%key, "injected fault: corrupted the value of a read");
            corrupt_value(entry, rng.random());
        }
    }
}

/// Corrupts a value: truncates it in one of four cases, and otherwise flips a bit. `random` selects
/// the case and the position.
pub fn corrupt_value(entry: &mut Entry, random: u64) {
    let mut value = entry.value.to_vec();
    let bit = (random / 4) as usize % (value.len() * 8).max(1);
    if random.is_multiple_of(4) {
        value.truncate(bit / 8);
    } else if let Some(byte) = value.get_mut(bit / 8) {
        *byte ^= 1 << (bit % 8);
    }
    entry.value = value.into();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryStore;

    fn put(store: &dyn Metastorage, value: u8) -> Result<Outcome, StoreError> {
        store.invoke(Transaction::put(b"key", vec![value]))
    }

    /// Makes 1,000 writes, and counts four outcomes in this order: acknowledged, failed, unknown
    /// but not applied, and unknown but applied.
    fn count_outcomes(faults: &str, seed: u64) -> [u32; 4] {
        let inner = Arc::new(MemoryStore::new());
        let faults = faults.parse().unwrap();
        let faulty = FaultyStore::new(inner.clone(), faults, seed, |_| true, |_| {});
        let mut counts = [0; 4];
        for number in 0..1000_u32 {
            let before = inner.revision().unwrap();
            let result = put(&faulty, number as u8);
            let is_applied = inner.revision().unwrap() > before;
            let outcome = match result {
                Ok(_) => 0,
                Err(StoreError::Unavailable(_)) => {
                    assert!(!is_applied);
                    1
                }
                Err(StoreError::UnknownOutcome(_)) => 2 + usize::from(is_applied),
                Err(error) => panic!("{error}"),
            };
            counts[outcome] += 1;
        }
        counts
    }

    #[test]
    fn fault_rates_are_as_configured_and_deterministic() {
        assert_eq!(count_outcomes("fail=0", 1), [1000, 0, 0, 0]);
        assert_eq!(count_outcomes("fail=100", 1), [0, 1000, 0, 0]);
        let counts = count_outcomes("fail=10,lose=20", 1);
        assert!((650..750).contains(&counts[0]), "{counts:?}");
        for count in &counts[1..] {
            assert!((70..130).contains(count), "{counts:?}");
        }
        assert_eq!(count_outcomes("fail=10,lose=20", 1), counts);
        assert_ne!(count_outcomes("fail=10,lose=20", 2), counts);
    }

    #[test]
    fn corrupts_reads_but_not_the_store() {
        let inner = Arc::new(MemoryStore::new());
        let faults = "corrupt=50".parse().unwrap();
        let faulty = FaultyStore::new(inner.clone(), faults, 7, |key| key == b"key", |_| {});
        let mut watch = faulty.watch(b"", 1).unwrap();
        let (mut corrupt_reads, mut corrupt_events) = (0, 0);
        for _ in 0..100 {
            put(&faulty, 8).unwrap();
            let entry = faulty.get(b"key", None).unwrap().unwrap();
            corrupt_reads += u32::from(*entry.value != [8]);
            let event = watch.next(Duration::ZERO).unwrap().unwrap();
            let entry = event.changes[0].entry.as_ref().unwrap();
            corrupt_events += u32::from(*entry.value != [8]);
            assert_eq!(*inner.get(b"key", None).unwrap().unwrap().value, [8]);
        }
        assert!((30..70).contains(&corrupt_reads), "{corrupt_reads}");
        assert!((30..70).contains(&corrupt_events), "{corrupt_events}");
    }

    #[test]
    fn rejects_invalid_fault_lists() {
        for (text, reason) in [
            ("fail", "`fail` has no value"),
            ("", "`` has no value"),
            ("fail=101", "from 0 to 100, not `101`"),
            ("delay=3", "such as 20ms, not `3`"),
            ("delay=2m", "up to 1m"),
            ("fail=60,lose=60", "exceeds 100 percent"),
            ("losse=3", "unknown fault `losse`"),
        ] {
            let error = text.parse::<StoreFaults>().unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }
}
