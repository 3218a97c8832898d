//! Decoding of the store's watch: from changed keys to changed leases.
//!
//! Each batch is decoded and compared with the previous one once, and shared by all components that
//! watch the leases. If a value is damaged, or a delta does not follow the last known batch, the
//! leases are read again from the store.

use std::sync::Arc;

use leasehold_format::codec::delta::DeltaLog;
use leasehold_format::codec::record::decode_record;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::{LeaseChanges, LeaseUpdate};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_metastorage::store::{Entry, Metastorage, Revision, WatchEvent};

use crate::catalog::timings::Waits;
use crate::records::keys::{
    BATCH_KEY, DELTA_PREFIX, EPOCH_KEY, HEARTBEAT_KEY, REACH_KEY, RecordError, WAITS_KEY,
    decode_reach, decode_takeover, decode_time, decode_waits, find_damage,
};
use crate::records::read::{MAX_READ_ATTEMPTS, ReadError, StoredState, read};

/// The changes of one revision.
#[derive(Clone, Debug, Default)]
pub struct WatchedRevision {
    /// The store's revision at which these changes were made.
    pub revision: Revision,
    /// Whether a driver has taken the epoch.
    pub is_new_epoch: bool,
    /// Time of a new heartbeat, on the active driver's clock.
    pub heartbeat: Option<HybridTimestamp>,
    /// The new revision of the heartbeat's key, if that key has changed. It is 0 after a deletion.
    /// A takeover is conditional on this revision, so a standby needs it even if the heartbeat is
    /// missing or damaged.
    pub heartbeat_revision: Option<Revision>,
    /// Number of nodes that the active driver reaches. The driver stores it with a heartbeat only
    /// if some partition has no replica on these nodes, or as 0 if the store is too slow.
    pub reached_nodes: Option<u32>,
    /// The stored timings that every driver must allow for. `None` if the watch has not seen them
    /// yet, or they are damaged.
    pub waits: Option<Waits>,
    /// Whether keys were deleted, other than the deltas that a snapshot replaces.
    pub has_deletions: bool,
    /// The damage of a stored value.
    pub damage: Option<RecordError>,
    /// A new batch.
    pub update: Option<Arc<LeaseUpdate>>,
    /// Whether the batch was stored as a snapshot.
    pub is_snapshot: bool,
    /// Whether the batch is a renewal that was not decoded, because the decoder had it already.
    /// See [`WatchDecoder::expect_snapshot`].
    pub is_undecoded: bool,
    /// Why the leases were read again from the store, if they were.
    pub reread_reason: Option<RecordError>,
}

/// Decodes watch events of the keys `lease/`. It applies deltas to the last batch.
#[derive(Debug, Default)]
pub struct WatchDecoder {
    state: StoredState,
    /// The latest time in a heartbeat of this epoch.
    latest_heartbeat: Option<HybridTimestamp>,
    waits: Option<Waits>,
    /// The latest snapshot that this process has stored, with its revision.
    expected: Option<(Revision, LeaseBatch)>,
}

impl WatchDecoder {
    /// Creates a decoder for the events after a stored state.
    pub fn from_state(state: &StoredState) -> Self {
        Self {
            state: state.clone(),
            ..Self::default()
        }
    }

    /// Passes in the batch of a snapshot that this process has just stored at `revision`. If that
    /// snapshot only renews the previous batch, the decoder just verifies its checksum.
    pub fn expect_snapshot(&mut self, revision: Revision, batch: LeaseBatch) {
        self.expected = Some((revision, batch));
    }

    /// Decodes the next event. If it can't be applied, reads the leases again. May block.
    ///
    /// # Errors
    /// If the leases have to be read again and can't be.
    pub fn decode(
        &mut self,
        store: &dyn Metastorage,
        event: &WatchEvent,
    ) -> Result<WatchedRevision, ReadError> {
        let change_of = |key: &[u8]| event.changes.iter().find(|change| *change.key == *key);
        let changed = |key: &[u8]| change_of(key)?.entry.as_ref();
        let epoch = changed(EPOCH_KEY);
        let snapshot = changed(BATCH_KEY);
        let heartbeat = match changed(HEARTBEAT_KEY) {
            Some(entry) => decode_time(entry).ok(),
            None => epoch.and_then(|entry| Some(decode_takeover(entry).ok()?.time)),
        };
        if change_of(WAITS_KEY).is_some() {
            self.waits = changed(WAITS_KEY).and_then(|entry| decode_waits(entry).ok());
        }
        let mut decoded = WatchedRevision {
            revision: event.revision,
            waits: self.waits,
            is_new_epoch: epoch.is_some(),
            heartbeat,
            heartbeat_revision: change_of(HEARTBEAT_KEY)
                .map(|change| change.entry.as_ref().map_or(0, |entry| entry.mod_revision)),
            damage: event
                .changes
                .iter()
                .find_map(|change| find_damage(change.entry.as_ref()?)),
            is_snapshot: snapshot.is_some(),
            reached_nodes: changed(REACH_KEY).and_then(|entry| decode_reach(entry).ok()),
            has_deletions: snapshot.is_none()
                && event.changes.iter().any(|change| change.entry.is_none()),
            ..WatchedRevision::default()
        };
        if decoded.is_new_epoch || decoded.heartbeat >= self.latest_heartbeat {
            self.latest_heartbeat = decoded.heartbeat;
        } else {
            // This heartbeat was delayed, and stored after a newer one. So its number of reached
            // nodes is outdated.
            decoded.reached_nodes = None;
        }
        // After `read_again`, the state can be ahead of the watch, and then includes this event's
        // batch already.
        if event.revision <= self.state.revision {
            return Ok(decoded);
        }
        if let Some(state) = snapshot.and_then(|snapshot| self.take_renewal(snapshot)) {
            decoded.is_undecoded = true;
            self.advance(&mut decoded, state, Vec::new().into());
            return Ok(decoded);
        }
        let next = match snapshot {
            Some(snapshot) => self.decode_snapshot(snapshot).map(Some),
            None => self.decode_delta(event),
        };
        match next {
            Ok(None) => {}
            Ok(Some((state, changes))) => self.advance(&mut decoded, state, changes),
            Err(reason) => {
                decoded.reread_reason = Some(reason);
                self.read_again(store, &mut decoded)?;
            }
        }
        Ok(decoded)
    }

    /// Reads the current leases, after the watch has missed events. May block.
    ///
    /// # Errors
    /// If the leases or the heartbeat can't be read.
    pub fn catch_up(&mut self, store: &dyn Metastorage) -> Result<WatchedRevision, ReadError> {
        let heartbeat = store.get(HEARTBEAT_KEY, None)?;
        let waits = store.get(WAITS_KEY, None)?;
        self.waits = waits.and_then(|entry| decode_waits(&entry).ok());
        let mut decoded = WatchedRevision {
            revision: self.state.revision,
            waits: self.waits,
            heartbeat_revision: Some(heartbeat.as_ref().map_or(0, |entry| entry.mod_revision)),
            heartbeat: heartbeat.and_then(|entry| decode_time(&entry).ok()),
            ..WatchedRevision::default()
        };
        self.read_again(store, &mut decoded)?;
        decoded.revision = self.state.revision;
        Ok(decoded)
    }

    /// Puts the stored leases into an event. If keys are missing or damaged, the event has no
    /// leases: a driver replaces them.
    fn read_again(
        &mut self,
        store: &dyn Metastorage,
        event: &mut WatchedRevision,
    ) -> Result<(), ReadError> {
        match read_repeatedly(store) {
            Ok(Some(state)) => {
                let (state, changes) = self.compare(state);
                self.advance(event, state, changes);
            }
            Err(ReadError::Record(error)) if !error.is_loss() => return Err(error.into()),
            Err(ReadError::Store(error)) => return Err(error.into()),
            Err(ReadError::Record(error @ RecordError::Invalid { .. })) => {
                event.damage = Some(error);
                self.state.revision = 0;
            }
            // After a restore, the next batch can have a lower revision than the last one.
            _ => self.state.revision = 0,
        }
        Ok(())
    }

    fn advance(&mut self, event: &mut WatchedRevision, state: StoredState, changes: LeaseChanges) {
        event.update = Some(Arc::new(LeaseUpdate {
            revision: state.revision,
            previous_revision: self.state.revision,
            time: event.heartbeat.unwrap_or(HybridTimestamp::MIN),
            batch: state.delta_log.batch().clone(),
            changes,
        }));
        self.state = state;
    }

    /// The state after a snapshot, if that is the expected one, is undamaged, and changes nothing
    /// but the common expiration.
    fn take_renewal(&mut self, snapshot: &Entry) -> Option<StoredState> {
        let (revision, batch) = self
            .expected
            .take_if(|(revision, _)| *revision == snapshot.mod_revision)?;
        if !batch.has_equal_rows(self.state.batch()) {
            return None;
        }
        Some(StoredState {
            revision,
            snapshot_format: Some(decode_record(&snapshot.value).ok()?.format),
            delta_log: DeltaLog::new(revision, batch),
            record_bytes: snapshot.value.len() as u64,
            doubt: None,
        })
    }

    fn decode_snapshot(
        &self,
        snapshot: &Entry,
    ) -> Result<(StoredState, LeaseChanges), RecordError> {
        Ok(self.compare(StoredState::from_snapshot(snapshot)?))
    }

    /// Decodes the delta of an event. Returns `None` if the event has none.
    fn decode_delta(
        &self,
        event: &WatchEvent,
    ) -> Result<Option<(StoredState, LeaseChanges)>, RecordError> {
        let entries = event
            .changes
            .iter()
            .filter_map(|change| change.entry.as_ref());
        let mut deltas = entries.filter(|entry| entry.key.starts_with(DELTA_PREFIX));
        let Some(delta) = deltas.next_back() else {
            return Ok(None);
        };
        if self.state.revision == 0 {
            return Err(RecordError::MissingSnapshot);
        }
        let mut state = self.state.clone();
        let changes = state.apply_delta(delta)?;
        Ok(Some((state, changes.into())))
    }

    /// Returns `state` with its changes since the last known state. Unchanged leases share their
    /// memory with that state.
    fn compare(&self, mut state: StoredState) -> (StoredState, LeaseChanges) {
        if self.state.delta_log.batch().is_empty() {
            let changes = LeaseChanges::all_of(state.delta_log.batch().clone());
            return (state, changes);
        }
        let changes;
        (state.delta_log, changes) = state.delta_log.compare_with(&self.state.delta_log);
        (state, changes.into())
    }
}

/// Reads the stored leases, up to [`MAX_READ_ATTEMPTS`] times if they are not valid.
fn read_repeatedly(store: &dyn Metastorage) -> Result<Option<StoredState>, ReadError> {
    let mut state = read(store, None);
    for _ in 1..MAX_READ_ATTEMPTS {
        if !matches!(state, Err(ReadError::Record(_))) {
            break;
        }
        state = read(store, None);
    }
    state
}
