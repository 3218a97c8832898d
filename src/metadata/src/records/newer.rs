//! Keeps a process from replacing what a newer release has stored.
//!
//! A value whose checksum is right is not damaged, even if this release can't read it. Size records
//! of a newer release can simply stay in the store. But a driver must write its heartbeat, its
//! epoch and its open outages again, so it refuses to start if it can't read those.
//!
//! This is what a release does with each kind of newer data. The parent module says what the keys
//! hold.
//!
//! | key or file | version | newer data |
//! |---|---|---|
//! | `cluster/identity` | `needs` names the oldest release that may use the store | Unknown top-level fields and settings are kept. Other unknown fields are refused. |
//! | `lease/batch`, `lease/delta/` | in their headers | The store is refused. |
//! | the other keys in `lease/`, and `outage/last` | none | Another length is refused. |
//! | `outage/open/`, `outage/ended/` | none | An ended outage is kept. An open one is refused if it can't be stored again without loss. |
//! | `sizes/` | 4, earlier 3 | Added fields and unknown versions are kept. |
//! | `size-packs/` | 1 | An unknown version is kept. |
//! | `size-buckets/` | 5, earlier 3 and 4 | Added fields and unknown versions are kept. |
//! | `scenario/` | none | An unknown field or operation is refused. |
//! | `cluster/restoring`, `leasehold-retention:PREFIX` | none | These values never change their layout. |
//! | any other key | | The key is kept, also in a backup. |
//! | `DIR/store` | 2 | The store is refused. |
//! | `DIR/instance.json`, the JSON of `store-bench` | none | Unknown fields are skipped. |
//! | backups, batches from `encode`, key statistics | in their headers | The file is refused. |
//! | scenarios from `check --save`, leases from `decode` | none | The error names the unknown key. |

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
