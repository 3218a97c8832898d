//! The event loop of a simulation. A [`Cluster`] simulates the processes and the network, but holds
//! no stored data. [`Simulation`] takes the cluster's events one by one, executes the drivers'
//! requests on a store, and passes the replies and the watch events back. On the way, it tells the
//! observers, such as the checker, what happens.
//!
//! The faults that change stored data are carried out here too: crashes and restores of the store,
//! deleted or damaged keys, and batches from a writer that is not a driver.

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
use leasehold_metadata::records::facts::BatchFacts;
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

/// The time at which every simulation starts: 2026-03-20 09:46:40 UTC. It is fixed so that a seed
/// always gives the same timestamps.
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
    /// Turns the store's watch events into batches, once for all simulated processes that watch
    /// the store.
    decoder: WatchDecoder,
    /// Counts the bytes that were written to the store between batches, for example by the
    /// driver's heartbeats. They are added to the size record of the next batch.
    unrecorded: UnrecordedBytes,
    /// The latency of the store has its own random generator, so that drawing it does not change
    /// any other random choice of the run.
    latency_rng: ChaCha8Rng,
    /// The timestamp of the newest stored batch. The fault `concurrent-write` gives its batch a
    /// later one.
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

    /// Writes the leases with which the scenario starts, for example those imported from a real
    /// cluster, to the empty store. They get an expiration as if they had just been renewed.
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

    /// The simulated drivers, nodes and network, in their state after the last step.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The store that the drivers write to. You can read the leases from it between steps.
    pub fn store(&self) -> &dyn Metastorage {
        &*self.store
    }

    /// Handles all events of the next `time` of simulated time, as fast as possible, and reports
    /// them to `observer`.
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

    /// Advances simulated time to the next event, handles that event, and reports it to all
    /// observers.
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
                // The processes that watch the store still have leases from revisions that the
                // restore has erased. So send them a complete batch with the restored leases. See
                // the test `loss_is_reported_and_serving_is_back_within_15_s`.
                let event = WatchDecoder::default().catch_up(&*self.store)?;
                self.cluster
                    .schedule_watch_event(self.cluster.now(), &event);
                for observer in observers.iter_mut() {
                    observer.on_writes_lost(&self.cluster, &*self.store);
                }
            }
            ClusterOutput::DeleteKeys(prefix) => {
                let entries = self.store.range(&Range::prefix(prefix.as_bytes()))?;
                let deletions = entries.into_iter().map(|entry| Op::Delete(entry.key));
                self.lose_values(deletions.collect(), observers)?;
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
            ClusterOutput::StoreCrashed(kept) => {
                let kept = self.truncate_store(kept, observers)?;
                for observer in observers.iter_mut() {
                    observer.on_store_crash(&self.cluster, &*self.store, kept);
                }
            }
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
        // Decide whether the request takes simulated time in the store. Writes of batches and of
        // the cluster record always do, and the periodic reads of the cluster record and of the
        // outage log never do. All other requests take time, except in the model `ignite-3`: its
        // driver is simply the store's leader, so the requests with which the simulator elects a
        // driver must add no delay.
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

    /// Reads the leases for the fault `corrupt-reads`. The bytes are damaged on their way to the
    /// driver, and the stored ones stay intact.
    fn read_corrupted(&self, seed: u64) -> StoreReply {
        let faults = StoreFaults {
            corrupt_read_percent: 100,
            ..StoreFaults::default()
        };
        let faulty = FaultyStore::new(self.store.clone(), faults, seed, is_batch_key, |_| {});
        records::execute_request(&faulty, StoreRequest::Read, None)
    }

    /// Returns the next revision of the store that changes a key under `lease/`, or `None` if there
    /// is none yet. The observers get every revision, including the skipped ones that only
    /// change other keys.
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

    /// Decodes the store's new revisions, and schedules them to be sent at the time `at` to the
    /// processes that watch the store. With a `corruption_seed`, the batches in these revisions are
    /// damaged first, for the fault `corrupt-reads`.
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
            // The event could not be decoded, so the decoder has read the leases from the store
            // instead. See the test `corrupted_reads_are_repeated_and_cost_no_lease`.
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

    /// Discards all revisions after `kept`, and restarts the watch. Returns the last revision that
    /// is left.
    fn truncate_store(
        &mut self,
        kept: Revision,
        observers: &mut [&mut dyn Observer],
    ) -> Result<Revision, SimulationError> {
        // `kept` can be a revision that a history compaction has already deleted: `Cluster` chooses
        // it, and does not know of a compaction whose reply was lost in a crash or a restore. So go
        // back no further than the last compaction. See the scenario
        // `two-restores-after-a-compaction`.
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

    /// Reads the stored leases, and returns `None` if there are none. Keys that a fault has deleted
    /// or damaged also give `None` rather than an error, because an error would end the simulation.
    fn read_leases(&self) -> Result<Option<StoredState>, ReadError> {
        match records::read(&*self.store, None) {
            // A stored snapshot or delta is missing or damaged. This happens, for example, if a
            // restore brings back leases that a fault had damaged earlier. See the scenario
            // `restore-brings-back-damaged-leases`.
            Err(ReadError::Record(error)) if error.is_loss() => Ok(None),
            state => state,
        }
    }

    /// Carries out the fault `delete-keys` or `damage-key`: applies the deletions or overwrites in
    /// `success` in one transaction, behind the back of the drivers.
    fn lose_values(
        &mut self,
        success: Vec<Op>,
        observers: &mut [&mut dyn Observer],
    ) -> Result<(), SimulationError> {
        let key_of =
            |(Op::Put(key, _) | Op::Delete(key) | Op::Get(key) | Op::GetPrefix(key)): &Op| {
                key.clone()
            };
        let keys: Vec<_> = success.iter().map(key_of).collect();
        if keys.is_empty() {
            return Ok(());
        }
        let transaction = Transaction {
            success,
            ..Transaction::default()
        };
        let revision = self.store.invoke(transaction)?.revision;
        self.cluster.on_keys_lost();
        for observer in observers.iter_mut() {
            observer.on_writes_lost(&self.cluster, &*self.store);
            observer.on_values_lost(&self.cluster, &*self.store, &keys);
        }
        let completed_at = self.cluster.complete_concurrent_write(revision);
        self.deliver_watch_events(completed_at, None, observers)
    }

    /// Carries out the fault `concurrent-write`: stores the current leases again without the
    /// drivers' knowledge, so that the active driver's next write conflicts.
    ///
    /// `random` selects a variant of the fault. If bit 0 is set, one lease is also denied, and the
    /// bits from 2 up choose which. If bit 1 is set, the batch is stored whole, even if the
    /// previous one was a delta.
    fn write_concurrently(
        &mut self,
        random: u64,
        observers: &mut [&mut dyn Observer],
    ) -> Result<(), SimulationError> {
        let epoch = self.store.get(EPOCH_KEY, None)?;
        let state = self.read_leases()?;
        let time = HybridTimestamp::from_time(self.cluster.now());
        // No driver has stored an epoch and leases yet, or another fault has destroyed them. There
        // is then no batch to store again, so this fault does nothing.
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
            facts: BatchFacts::default(),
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
        let request = StoreRequest::Write(Box::new(write.clone()));
        let reply = records::execute_request(&*self.store, request, None);
        if let StoreReply::Written { revision, .. } = reply {
            for observer in observers.iter_mut() {
                observer.on_concurrent_write(&self.cluster, &*self.store, &write);
            }
            let completed_at = self.cluster.complete_concurrent_write(revision);
            self.deliver_watch_events(completed_at, None, observers)?;
        }
        Ok(())
    }
}

/// For a scenario that starts with existing leases, the time from its start until these leases are
/// due for renewal.
///
/// This is normally the usual time between two renewals. It is longer if the simulated driver needs
/// more time to start and become active. Otherwise leases would expire only because the simulation
/// starts without an active driver.
pub fn first_renewal(scenario: &Scenario) -> Duration {
    let timings = &scenario.timings;
    // If nodes connect to the driver, it considers a node to be up only after five messages: two
    // for the handshake, a request for the time, the reply to it, and a heartbeat.
    let messages = 5 * u32::from(!scenario.rules().nodes_watch_store);
    let active_after = (3 * scenario.network.max_request() + messages * scenario.network.max_delay)
        .floor_millis()
        + MILLISECOND;
    active_after
        .next_multiple_of(timings.tick)
        .max(timings.renewal_interval())
}

/// Returns a copy of the batch in which one lease is denied (marked as not to be renewed), and a
/// list with the partition of that lease. `random` chooses the lease. If `random` is 0 or no lease
/// can be denied, the copy is unchanged and the list is empty.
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

/// An error that keeps a simulation from continuing. A broken invariant is not such an error: the
/// checker reports it as a violation.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SimulationError {
    /// The real store on which the simulation runs has failed, for example with an I/O error. An
    /// injected fault of the store never causes this error.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The simulator can't decode the leases in the store, although no injected fault has deleted
    /// or damaged their keys.
    #[error(transparent)]
    Read(#[from] ReadError),
}
