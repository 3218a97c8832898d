//! The safety rule of the store: the conditions under which a driver's write is committed.
//!
//! Only the driver that has last written the epoch can write. It can't overwrite a batch that it has not read, or continue
//! one that the store has lost. The conditions of a batch hold at most once, so its request can be repeated.

use leasehold_injected_bugs::{Bug, bug_enabled};
use leasehold_metastorage::store::{Condition, Revision};

use crate::records::keys::{BATCH_KEY, EPOCH_KEY, HEARTBEAT_KEY, delta_key, encode_time, size_key};
use crate::records::request::{BatchWrite, Epoch, RecordKind};

/// The conditions of a takeover: the standby has seen the last epoch and, if one is given, the last heartbeat.
pub(super) fn takeover_conditions(epoch: Revision, heartbeat: Option<Revision>) -> Vec<Condition> {
    let mut conditions = vec![Condition::ModRevision(EPOCH_KEY.into(), epoch)];
    if bug_enabled(Bug::HeartbeatIgnored) {
        return conditions;
    }
    if let Some(heartbeat) = heartbeat {
        conditions.push(Condition::ModRevision(HEARTBEAT_KEY.into(), heartbeat));
    }
    conditions
}

/// The conditions that hold until another driver takes over.
pub(super) fn epoch_conditions(epoch: Epoch) -> Vec<Condition> {
    let mut conditions = vec![Condition::ModRevision(EPOCH_KEY.into(), epoch.revision)];
    // A restored store uses revisions again, but no other takeover has this time.
    if let Some(time) = epoch.time {
        conditions.push(Condition::Value(EPOCH_KEY.into(), encode_time(time)));
    }
    conditions
}

/// The conditions of a batch: the driver has the epoch, and the store has exactly the state that the batch continues.
pub(super) fn batch_conditions(write: &BatchWrite) -> Vec<Condition> {
    let mut conditions = epoch_conditions(write.epoch);
    if bug_enabled(Bug::NoEpochCondition) {
        conditions.clear();
    }
    if bug_enabled(Bug::CasWithoutRevision) {
        return conditions;
    }
    conditions.extend(previous_batch_is_stored(write));
    conditions.extend(no_later_batch_is_stored(write));
    conditions
}

/// The conditions that the store has the batch which a write continues: its snapshot, its last delta and its size row.
fn previous_batch_is_stored(write: &BatchWrite) -> Vec<Condition> {
    let snapshot = write.delta_log.snapshot_revision();
    let mut conditions = vec![Condition::ModRevision(BATCH_KEY.into(), snapshot)];
    let mut last_delta = write.delta_log.delta_index();
    if bug_enabled(Bug::DeltaWithoutPredecessor) {
        last_delta = 0;
    }
    if last_delta > 0 {
        conditions.push(Condition::ModRevision(
            delta_key(last_delta),
            write.previous_revision,
        ));
    }
    // A restored store uses revisions again, but the key of a size row belongs to one batch only.
    if let Some(time) = write.previous_time {
        conditions.push(Condition::ModRevision(
            size_key(time),
            write.previous_revision,
        ));
    }
    conditions
}

/// The conditions that no delta follows the batch which a write continues, and that the write itself is not stored yet.
fn no_later_batch_is_stored(write: &BatchWrite) -> Vec<Condition> {
    if bug_enabled(Bug::DeltaOnWrongSnapshot) {
        return Vec::new();
    }
    if bug_enabled(Bug::SnapshotIgnoresDelta) && write.record_kind != RecordKind::Delta {
        return Vec::new();
    }
    vec![
        Condition::Absent(delta_key(write.delta_log.delta_index() + 1)),
        // A repeated request is not stored again, even if its delta was deleted meanwhile.
        Condition::Absent(size_key(write.time)),
    ]
}
