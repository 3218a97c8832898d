//! Keeps a process from replacing what a newer release has stored.
//!
//! A value whose checksum is right is not damaged, even if this release can't read it. Size records
//! of a newer release can simply stay in the store. But a driver must write its heartbeat, its
//! epoch and its open outages again, so it refuses to start if it can't read those.

use leasehold_metastorage::store::{Metastorage, Op, Transaction};

use crate::records::keys::{
    DONE_KEY, EPOCH_KEY, HEARTBEAT_KEY, REACH_KEY, RecordError, WAITS_KEY, find_damage,
};
use crate::records::outages;
use crate::records::read::ReadError;

/// Checks that none of the small values that a driver writes again is of a newer release. The
/// readers of the cluster record, the leases and the scenario make that check themselves. May
/// block.
///
/// # Errors
/// If there is such a value, or the store can't be read.
pub fn check_not_newer(store: &dyn Metastorage) -> Result<(), ReadError> {
    let keys = [EPOCH_KEY, HEARTBEAT_KEY, REACH_KEY, DONE_KEY, WAITS_KEY];
    let reads = keys.map(|key| Op::Get(key.into())).into_iter();
    let outcome = store.invoke(Transaction {
        success: reads.chain(outages::read_operations()).collect(),
        ..Transaction::default()
    })?;
    for entry in outcome.reads.iter().flatten() {
        let error = if entry.key.starts_with(outages::OUTAGE_PREFIX) {
            outages::check_replaceable(entry).err()
        } else {
            find_damage(entry)
        };
        if let Some(error) = error.filter(RecordError::is_newer) {
            return Err(error.into());
        }
    }
    Ok(())
}
