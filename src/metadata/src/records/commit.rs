//! The safety rule of the store: the conditions under which a driver's write is committed.
//!
//! Only the driver that has last written the epoch can write. It can't overwrite a batch that it
//! has not read, or continue one that the store has lost. Once a batch is stored, its conditions
//! are false, so repeating its request stores nothing. But if the store loses a batch or a
//! takeover, a late copy of that request can be stored again.
//!
//! Each time in this file is a timestamp of cluster time, from the hybrid clock of the driver that
//! made the write. It only identifies that write, and is never compared with a clock.

use leasehold_injected_bugs::inject;
use leasehold_metastorage::store::{Condition, Revision};

use crate::records::keys::{
    BATCH_KEY, EPOCH_KEY, HEARTBEAT_KEY, delta_key, encode_takeover, size_key,
};
use crate::records::request::{BatchWrite, Epoch, RecordKind};

/// Number of conditions that a batch can have, for reserving memory.
const MAX_CONDITIONS: usize = 7;

/// The conditions of a takeover: the standby has seen the last epoch and, if one is given, the last
/// heartbeat.
pub(super) fn takeover_conditions(epoch: Revision, heartbeat: Option<Revision>) -> Vec<Condition> {
    let mut conditions = vec![Condition::ModRevision(EPOCH_KEY.into(), epoch)];
    inject!(HeartbeatIgnored, return conditions);
    if let Some(heartbeat) = heartbeat {
        conditions.push(Condition::ModRevision(HEARTBEAT_KEY.into(), heartbeat));
    }
    conditions
}

/// The conditions that the writer is still the active driver: `lease/epoch` is unchanged since its
/// takeover.
pub(super) fn epoch_conditions(epoch: Epoch) -> Vec<Condition> {
    let mut conditions = Vec::with_capacity(MAX_CONDITIONS);
    conditions.push(Condition::ModRevision(EPOCH_KEY.into(), epoch.revision));
    // A restored store uses revisions again, but no other takeover has this id.
    if let Some(id) = epoch.takeover {
        conditions.push(Condition::Value(EPOCH_KEY.into(), encode_takeover(id)));
    }
    conditions
}

/// The conditions of a batch: the driver has the epoch, and the store has exactly the state that
/// the batch continues.
pub(super) fn batch_conditions(write: &BatchWrite) -> Vec<Condition> {
    let mut conditions = epoch_conditions(write.epoch);
    inject!(NoEpochCondition, conditions.clear());
    inject!(CasWithoutRevision, return conditions);

    // The store must still have the snapshot that the batch continues.
    let snapshot = write.delta_log.snapshot_revision();
    conditions.push(Condition::ModRevision(BATCH_KEY.into(), snapshot));
    // If deltas follow that snapshot, the last one must be the delta that the driver knows.
    let last_delta = write.delta_log.delta_index();
    if last_delta > 0 {
        conditions.push(Condition::ModRevision(
            delta_key(last_delta),
            write.previous_revision,
        ));
        inject!(DeltaWithoutPredecessor, conditions.pop());
    }
    // The store must have no delta beyond those that the driver knows.
    conditions.push(Condition::Absent(delta_key(last_delta + 1)));

    // The store must still have the size record of the previous batch. The revisions above don't
    // prove that it has that batch, because a restored store uses revisions again. But the key of a
    // size record contains the time of its batch, and so belongs to that batch only.
    if let Some(time) = write.previous_time {
        conditions.push(Condition::ModRevision(
            size_key(time),
            write.previous_revision,
        ));
        inject!(SizeRecordNotCompared, conditions.pop());
    }
    // The batch's own size record must not exist yet. So a repeated request is not stored again,
    // even if the delta of its first copy was deleted meanwhile.
    conditions.push(Condition::Absent(size_key(write.time)));
    inject!(
        DeltaOnWrongSnapshot,
        conditions.retain(|condition| !matches!(condition, Condition::Absent(_)))
    );
    inject!(
        SnapshotIgnoresDelta,
        if write.record_kind != RecordKind::Delta {
            conditions.retain(|condition| !matches!(condition, Condition::Absent(_)));
        }
    );
    conditions
}
