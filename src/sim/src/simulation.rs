//! [`Simulation`]: a cluster in simulated time and its store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::store_call::StoreCall;
use leasehold_format::codec::naive_size;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::{ClusterTime, DurationExt, MILLISECOND};
use leasehold_metadata::records::capacity::check_capacity;
use leasehold_metadata::records::cluster::swap_record;
use leasehold_metadata::records::request::{
    BatchWrite, RecordKind, StoreReply, StoreRequest, WriteCause,
};
use leasehold_metadata::records::sizes::UnrecordedBytes;
use leasehold_metadata::records::watch::WatchDecoder;
use leasehold_metadata::records::{
    self, EPOCH_KEY, ReadError, StoredState, decode_epoch, is_batch_key,
};
use leasehold_metastorage::faulty::{FaultyStore, StoreFaults, corrupt_value};
use leasehold_metastorage::store::{
    CrashableStore, Metastorage, Op, Range, Reason, ReasonKind, Revision, StoreError, Transaction,
    Watch, WatchEvent,
};
use leasehold_scenario::{InitialState, Scenario};
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use thiserror::Error;

use crate::cluster::Cluster;
use crate::cluster::event::ClusterOutput;
use crate::observer::Observer;

/// Start of simulated time: 2026-03-20 09:46:40 UTC.
pub const START_TIME: ClusterTime = ClusterTime::from_millis(1_774_000_000_000);

/// A simulated cluster and its store.
///
/// The store executes a request at the instant at which it arrives. Replies and watch events leave
/// the store after it has synced. Nothing sleeps or reads a clock, so a seed gives the same trace
/// on every machine.
///
/// # Examples
///
/// ```
/// # mod leasehold {
/// #     pub use {leasehold_metastorage::memory::MemoryStore, leasehold_scenario::Scenario};
/// #     pub use leasehold_sim::Simulation;
/// # }
/// use std::{sync::Arc, time::Duration};
/// use leasehold::{MemoryStore, Scenario, Simulation};
///
/// let scenario = Scenario::parse("[cluster]\ntables = 2\npartitions = 3")?;
/// let mut simulation = Simulation::new(scenario, Arc::new(MemoryStore::new()))?;
/// simulation.run_for(Duration::from_secs(15), &mut ())?;
/// assert_eq!(simulation.cluster().unserved_count(), 0);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Simulation {
    cluster: Cluster,
    store: Arc<dyn CrashableStore>,
    watch: Box<dyn Watch>,
    decoder: WatchDecoder,
    unrecorded: UnrecordedBytes,
    /// Generator for the latency of the store, so that it changes no other draws.
    latency_rng: ChaCha8Rng,
    /// Time of the last stored batch.
    last_batch_time: Option<HybridTimestamp>,
}

impl Simulation {
    /// Creates the cluster of a valid scenario on an empty store.
    ///
    /// # Panics
    /// May panic if [`Scenario::validate`] fails, so call that after you have changed the fields of
    /// a scenario.
    pub fn new(scenario: Scenario, store: Arc<dyn CrashableStore>) -> Result<Self, StoreError> {
        let watch = store.watch(b"", 1)?;
        let initial_state = scenario.initial_state.clone();
        let mut simulation = Self {
            latency_rng: ChaCha8Rng::seed_from_u64(scenario.seed),
            cluster: Cluster::new(scenario, START_TIME),
            store,
            watch,
            decoder: WatchDecoder::default(),
            unrecorded: UnrecordedBytes::default(),
            last_batch_time: None,
        };
        check_capacity(&*simulation.store, None, simulation.cluster.catalog())
            .map_err(|error| StoreError::Full(Reason::new(ReasonKind::Space, error.to_string())))?;
        swap_record(&*simulation.store, None, simulation.cluster.catalog())?;
        if let Some(state) = initial_state {
            simulation.store_initial_leases(&state)?;
        }
        Ok(simulation)
    }

    /// Stores the leases of an existing cluster as if they had just been renewed.
    fn store_initial_leases(&mut self, state: &InitialState) -> Result<(), StoreError> {
        let failed = |reason| {
            StoreError::Unavailable(Reason::new(
                ReasonKind::IncompleteCopy,
                format!("can't store the initial leases: {reason}"),
            ))
        };
        let scenario = self.cluster.scenario();
        let timings = &scenario.timings;
        let time = HybridTimestamp::from_time(START_TIME);
        let last_renewal = time.plus(first_renewal(scenario) - timings.renewal_interval());
        let batch = state.leases_at(time, last_renewal.plus(timings.lease_interval));
        let storage = scenario.store.storage_format();
        let request = StoreRequest::Write(Box::new(BatchWrite::first(batch, storage, time)));
        let reply = records::execute_request(&*self.store, request, None);
        if let StoreReply::Unencodable(reason)
        | StoreReply::Unavailable(reason)
        | StoreReply::Unknown(reason) = reply
        {
            return Err(failed(reason));
        }
        while let Some(event) = self.next_lease_event(&mut [])? {
            let event = self.decoder.decode(&*self.store, &event);
            self.cluster
                .on_initial_leases(&event.map_err(|error| failed(error.to_string()))?);
        }
        Ok(())
    }

    /// The cluster.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The store.
    pub fn store(&self) -> &dyn Metastorage {
        &*self.store
    }

    /// Runs the cluster for this much simulated time.
    pub fn run_for(
        &mut self,
        time: Duration,
        observer: &mut dyn Observer,
    ) -> Result<(), SimulationError> {
        let until = self.cluster.now() + time;
        while self.cluster.next_at().is_some_and(|at| at <= until) {
            self.step(&mut [observer])?;
        }
        self.cluster.advance_to(until);
        Ok(())
    }

    /// Takes the next event, and handles it.
    pub fn step(&mut self, observers: &mut [&mut dyn Observer]) -> Result<(), SimulationError> {
        if let Some(event) = self.cluster.next_event() {
            for observer in observers.iter_mut() {
                observer.before_event(&self.cluster, &event);
            }
            for output in self.cluster.handle(event) {
                self.process_output(output, observers)?;
            }
        }
        for observer in observers.iter_mut() {
            observer.send_requests(&mut self.cluster);
            observer.after_step(&self.cluster, &*self.store);
        }
        Ok(())
    }

    fn process_output(
        &mut self,
        output: ClusterOutput,
        observers: &mut [&mut dyn Observer],
    ) -> Result<(), SimulationError> {
        match output {
            ClusterOutput::RestoreStore(revision) => {
                self.truncate_store(revision, observers)?;
                // Watchers read the leases again.
                let event = WatchDecoder::default().catch_up(&*self.store)?;
                self.cluster
                    .schedule_watch_event(self.cluster.now(), &event);
                for observer in observers.iter_mut() {
                    observer.on_writes_lost(&self.cluster, &*self.store);
                }
            }
            ClusterOutput::DeleteKeys(prefix) => {
                let entries = self.store.range(&Range::prefix(prefix.as_bytes()))?;
                self.lose_values(
                    entries
                        .into_iter()
                        .map(|entry| Op::Delete(entry.key))
                        .collect(),
                    observers,
                )?;
            }
            ClusterOutput::DamageKey(prefix, random) => {
                let mut entries = self.store.range(&Range::prefix(prefix.as_bytes()))?;
                if let Some(index) = ((random >> 32) as usize).checked_rem(entries.len()) {
                    let mut entry = entries.swap_remove(index);
                    corrupt_value(&mut entry, random);
                    self.lose_values(vec![Op::Put(entry.key, entry.value)], observers)?;
                }
            }
            ClusterOutput::Load(snapshot) => {
                for observer in observers.iter_mut() {
                    observer.on_key_snapshot(&self.cluster, &snapshot);
                }
            }
            ClusterOutput::Event(event) => {
                for observer in observers.iter_mut() {
                    observer.on_cluster_event(&self.cluster, &event);
                }
            }
            ClusterOutput::Store(call) => self.execute_store_call(call, observers)?,
            ClusterOutput::StoreCrashed(kept) => self.crash_store(kept, observers)?,
            ClusterOutput::ConcurrentWrite(random) => self.write_concurrently(random, observers)?,
            ClusterOutput::Compact(revision) => self.store.compact(revision)?,
        }
        Ok(())
    }

    fn execute_store_call(
        &mut self,
        call: StoreCall,
        observers: &mut [&mut dyn Observer],
    ) -> Result<(), SimulationError> {
        for observer in observers.iter_mut() {
            observer.on_request(&self.cluster, &*self.store, &call);
        }
        let scenario = self.cluster.scenario();
        let has_latency = match call.request {
            StoreRequest::Write(_) | StoreRequest::SwapRecord(_) => true,
            StoreRequest::ReadRecord | StoreRequest::CheckOutages(_) => false,
            _ => !scenario.rules().store_elects_driver,
        };
        let latency = if has_latency {
            scenario.network.draw_store_latency(&mut self.latency_rng)
        } else {
            Duration::ZERO
        };
        let id = call.call_id();
        let corruption_seed = call.corruption_seed;
        let reply = match (corruption_seed, &call.request) {
            (Some(seed), StoreRequest::Read) => self.read_corrupted(seed),
            (_, StoreRequest::Write(write)) => {
                let mut encoded = records::encode(write).ok();
                if let Some(encoded) = &mut encoded {
                    encoded
                        .size_record
                        .add_bookkeeping(self.unrecorded.for_write(write));
                }
                records::execute_request(&*self.store, call.request, encoded)
            }
            _ => records::execute_request(&*self.store, call.request, None),
        };
        for observer in observers.iter_mut() {
            observer.on_reply(&self.cluster, &*self.store, &reply);
        }
        let completed_at = self.cluster.complete_store_call(latency, id, reply);
        self.deliver_watch_events(completed_at, corruption_seed, observers)
    }

    /// Executes a read whose records are corrupted on the way to the driver.
    fn read_corrupted(&self, seed: u64) -> StoreReply {
        let faults = StoreFaults {
            corrupt_read_percent: 100,
            ..StoreFaults::default()
        };
        let faulty = FaultyStore::new(self.store.clone(), faults, seed, is_batch_key, |_| {});
        records::execute_request(&faulty, StoreRequest::Read, None)
    }

    /// The next event of the watch that changes keys of the leases.
    fn next_lease_event(
        &mut self,
        observers: &mut [&mut dyn Observer],
    ) -> Result<Option<WatchEvent>, StoreError> {
        while let Some(event) = self.watch.next(Duration::ZERO)? {
            for observer in observers.iter_mut() {
                observer.on_revision(&self.cluster, &event);
            }
            if let Some(event) = self.unrecorded.count(event) {
                return Ok(Some(event));
            }
        }
        Ok(None)
    }

    /// Passes new events of the store's watch to the cluster, which receives them from time `at`
    /// on.
    fn deliver_watch_events(
        &mut self,
        at: ClusterTime,
        corruption_seed: Option<u64>,
        observers: &mut [&mut dyn Observer],
    ) -> Result<(), SimulationError> {
        while let Some(mut event) = self.next_lease_event(observers)? {
            if let Some(seed) = corruption_seed {
                corrupt_event(&mut event, seed);
            }
            let decoded = self.decoder.decode(&*self.store, &event)?;
            if let Some(reason) = &decoded.reread_reason {
                for observer in observers.iter_mut() {
                    observer.on_decode_error(&self.cluster, reason);
                }
            }
            self.cluster.schedule_watch_event(at, &decoded);
            if let Some(update) = &decoded.update {
                self.last_batch_time = Some(update.time);
                for observer in observers.iter_mut() {
                    observer.on_stored(&self.cluster, update);
                }
            }
        }
        Ok(())
    }

    /// Discards all revisions after `kept`, which the store had not synced.
    fn crash_store(
        &mut self,
        kept: Revision,
        observers: &mut [&mut dyn Observer],
    ) -> Result<(), SimulationError> {
        let kept = self.truncate_store(kept, observers)?;
        for observer in observers.iter_mut() {
            observer.on_store_crash(&self.cluster, &*self.store, kept);
        }
        Ok(())
    }

    /// Discards all revisions after `kept`, and restarts the watch. Returns the last revision that
    /// is left.
    fn truncate_store(
        &mut self,
        kept: Revision,
        observers: &mut [&mut dyn Observer],
    ) -> Result<Revision, SimulationError> {
        // A compaction may have been executed whose reply was never sent.
        let kept = kept.max(self.store.compacted_revision()?);
        self.store.truncate_to(kept)?;
        self.watch = self.store.watch(b"", kept + 1)?;
        self.unrecorded = UnrecordedBytes::after(kept);
        self.decoder = self
            .read_leases()?
            .as_ref()
            .map(WatchDecoder::from_state)
            .unwrap_or_default();
        for observer in observers.iter_mut() {
            observer.on_truncated(&self.cluster, kept);
        }
        Ok(kept)
    }

    /// The stored leases; `None` also if some of their keys are missing or damaged.
    fn read_leases(&self) -> Result<Option<StoredState>, ReadError> {
        match records::read(&*self.store, None) {
            Err(ReadError::Record(error)) if error.is_loss() => Ok(None),
            state => state,
        }
    }

    /// Deletes or damages values, as a writer that is not a driver.
    fn lose_values(
        &mut self,
        success: Vec<Op>,
        observers: &mut [&mut dyn Observer],
    ) -> Result<(), SimulationError> {
        let keys: Vec<_> = success
            .iter()
            .map(
                |(Op::Put(key, _) | Op::Delete(key) | Op::Get(key) | Op::GetPrefix(key))| {
                    key.clone()
                },
            )
            .collect();
        if keys.is_empty() {
            return Ok(());
        }
        let revision = self
            .store
            .invoke(Transaction {
                success,
                ..Transaction::default()
            })?
            .revision;
        for observer in observers.iter_mut() {
            observer.on_writes_lost(&self.cluster, &*self.store);
            observer.on_values_lost(&self.cluster, &*self.store, &keys);
        }
        let latency = self.cluster.scenario().network.store_latency;
        let completed_at = self.cluster.complete_concurrent_write(latency, revision);
        self.deliver_watch_events(completed_at, None, observers)
    }

    /// Stores the leases again, as a writer that is not a driver. The bits of `random` decide
    /// whether a lease is denied, and whether the batch is stored in full or as a delta.
    fn write_concurrently(
        &mut self,
        random: u64,
        observers: &mut [&mut dyn Observer],
    ) -> Result<(), SimulationError> {
        let epoch = self.store.get(EPOCH_KEY, None)?;
        let state = self.read_leases()?;
        let time = HybridTimestamp::from_time(self.cluster.now());
        let (Some(epoch), Some(state)) = (epoch, state) else {
            return Ok(());
        };
        let scenario = self.cluster.scenario();
        let storage = scenario.store.storage_format();
        let (batch, changed) = deny_one_lease(state.delta_log.batch(), random / 4 * (random & 1));
        let record_kind = match state.delta_log.delta_index() {
            1.. if random & 2 == 0 => RecordKind::Delta,
            _ if storage.snapshot_every == 1 => RecordKind::Full,
            _ => RecordKind::Snapshot,
        };
        let write = BatchWrite {
            epoch: decode_epoch(&epoch),
            previous_revision: state.revision,
            previous_time: None,
            naive_bytes: naive_size(&batch) as u64,
            delta_log: state.delta_log,
            batch,
            changed,
            done_until: BTreeMap::new(),
            waits: None,
            record_kind,
            format: storage.format,
            substitute: storage.substitute(),
            time: self
                .last_batch_time
                .map_or(time, |last| time.max(last.tick())),
            cause: WriteCause::default(),
        };
        let latency = scenario.network.store_latency;
        let request = StoreRequest::Write(Box::new(write.clone()));
        let reply = records::execute_request(&*self.store, request, None);
        if let StoreReply::Written { revision, .. } = reply {
            for observer in observers.iter_mut() {
                observer.on_concurrent_write(&self.cluster, &*self.store, &write);
            }
            let completed_at = self.cluster.complete_concurrent_write(latency, revision);
            self.deliver_watch_events(completed_at, None, observers)?;
        }
        Ok(())
    }
}

/// Time from the start until the leases of an initial state are due for renewal. The driver of an
/// existing cluster is active already, so the three requests that make it active must not cost a
/// lease.
pub fn first_renewal(scenario: &Scenario) -> Duration {
    let timings = &scenario.timings;
    // A node with connections is up after the handshake, a request for the time, its reply and a
    // heartbeat.
    let messages = 5 * u32::from(!scenario.world_rules().nodes_watch_store);
    let active_after = (3 * scenario.network.max_request() + messages * scenario.network.max_delay)
        .floor_millis()
        + MILLISECOND;
    active_after
        .next_multiple_of(timings.tick)
        .max(timings.renewal_interval())
}

/// Returns the batch with one lease denied, and the group of that lease. `random` selects the
/// lease; 0 selects none.
fn deny_one_lease(batch: &LeaseBatch, random: u64) -> (LeaseBatch, Vec<GroupId>) {
    let mut batch = batch.clone();
    let rows = batch.rows().iter();
    let deniable: Vec<_> = rows
        .filter(|row| row.is_accepted() && row.is_prolongable())
        .collect();
    let selected = deniable.get(random as usize % deniable.len().max(1));
    let Some(row) = selected.filter(|_| random > 0) else {
        return (batch, Vec::new());
    };
    let group = row.group();
    let mut lease = batch.lease(row);
    lease.prolongable = false;
    batch.apply(&BTreeMap::from([(group, Some(lease))]));
    (batch, vec![group])
}

fn corrupt_event(event: &mut WatchEvent, seed: u64) {
    for change in &mut event.changes {
        if let (true, Some(entry)) = (is_batch_key(&change.key), &mut change.entry) {
            corrupt_value(entry, seed);
        }
    }
}

/// An error that ends a simulation.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SimulationError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The stored leases can't be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}
