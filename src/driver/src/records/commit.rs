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
    let heartbeat = heartbeat.filter(|_| !bug_enabled(Bug::HeartbeatIgnored));
    conditions.extend(heartbeat.map(|it| Condition::ModRevision(HEARTBEAT_KEY.into(), it)));
    conditions
}

/// The conditions that hold until another driver takes over.
pub(super) fn epoch_conditions(epoch: Epoch) -> Vec<Condition> {
    let mut conditions = vec![Condition::ModRevision(EPOCH_KEY.into(), epoch.revision)];
    conditions.extend(
        epoch
            .time
            .map(|time| Condition::Value(EPOCH_KEY.into(), encode_time(time))),
    );
    conditions
}

/// The conditions of a batch.
pub(super) fn batch_conditions(write: &BatchWrite) -> Vec<Condition> {
    let last_delta = write.delta_log.delta_index();
    // Exactly the state that the batch continues: its snapshot, its last delta, and no later one.
    let mut conditions = epoch_conditions(write.epoch);
    conditions.push(Condition::ModRevision(
        BATCH_KEY.into(),
        write.delta_log.snapshot_revision(),
    ));
    if last_delta > 0 && !bug_enabled(Bug::DeltaWithoutPredecessor) {
        conditions.push(Condition::ModRevision(
            delta_key(last_delta),
            write.previous_revision,
        ));
    }
    conditions.push(Condition::Absent(delta_key(last_delta + 1)));
    // A restored store uses revisions again, but the key of a size row belongs to one batch only.
    if let Some(time) = write.previous_time {
        let row = Condition::ModRevision(size_key(time), write.previous_revision);
        conditions.push(row);
    }
    // A repeated request is not stored again, even if its delta was deleted meanwhile.
    conditions.push(Condition::Absent(size_key(write.time)));
    conditions.retain(|condition| !is_skipped_by_bug(condition, write.record_kind));
    conditions
}

/// Whether an injected bug leaves out a condition of [`batch_conditions`].
fn is_skipped_by_bug(condition: &Condition, record_kind: RecordKind) -> bool {
    match condition {
        Condition::ModRevision(key, _) if **key == *EPOCH_KEY => bug_enabled(Bug::NoEpochCondition),
        Condition::Value(..) => bug_enabled(Bug::NoEpochCondition),
        Condition::ModRevision(..) => bug_enabled(Bug::CasWithoutRevision),
        Condition::Absent(_) => {
            bug_enabled(Bug::CasWithoutRevision)
                || bug_enabled(Bug::DeltaOnWrongSnapshot)
                || (record_kind != RecordKind::Delta && bug_enabled(Bug::SnapshotIgnoresDelta))
        }
    }
}
