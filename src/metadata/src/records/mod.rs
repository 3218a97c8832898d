//! How leases, and all other data of a cluster, are stored in the metastorage. A driver only
//! returns requests, and this module turns them into transactions on these keys:
//!
//! | key | value |
//! |---|---|
//! | `lease/batch` | the **snapshot**: a whole batch of leases, as a [`record`](leasehold_format::codec::record) |
//! | `lease/delta/` + index, 8 hexadecimal digits | a **delta**: the difference from the previous batch ([`leasehold_format::codec::delta`]) |
//! | `lease/beat` | the **heartbeat**: the active driver's clock, a packed timestamp, big-endian u64 |
//! | `lease/epoch` | the time of the last takeover, and the nonce of its driver. The revision of this key is the **epoch** |
//! | `lease/reach` | the number of nodes that the active driver reaches, 4 bytes, big-endian. Written with a heartbeat if some group has no replica on them, or as 0 if the store is too slow |
//! | `lease/done` | the **Done** reports that let the batch of this revision replace leases without waiting for the maximum skew: for each holder its id, and the time up to which it has stopped using its leases |
//! | `lease/waits` | the lease interval, maximum skew and takeover time that every driver must allow for. Written with a batch |
//! | `lease/probe` | never exists. A standby deletes it to measure the time of a write |
//! | `cluster/identity` | tables, members and settings; see [`cluster`] |
//! | `cluster/restoring` | the mark of an unfinished restore into etcd |
//! | `sizes/` + packed timestamp, 16 hexadecimal digits | a [`SizeRecord`]: the size of the batch written at that time |
//! | `size-packs/` + packed timestamp | a [pack](sizes::pack) of the size records of up to 10 minutes, until that time |
//! | `size-buckets/` + packed timestamp | a **bucket**: the `SizeSums` of the old size records of the 10 minutes from that time |
//! | `outage/open/`, `outage/ended/` + number, 16 hexadecimal digits | an outage; see [`outages`] |
//! | `outage/last` | the highest number of an outage, the latest end, and the time of this write |
//! | `scenario/definition`, `scenario/progress` | the scenario of `leasehold run`, and its position; see [`scenario`] |
//!
//! The stored leases are the snapshot with all deltas applied, which are numbered from 1 without a
//! gap. A new snapshot deletes the deltas before it. A delta that only renews replaces the last one
//! if that also only renews, so a quiet cluster overwrites one key and needs no snapshot.
//!
//! Each value has a [`checksum`]. A driver treats a damaged value like a missing one. A value of a
//! [`newer`] release is not damaged.
//!
//! One transaction writes a batch, its size record and a heartbeat. `commit` has its conditions.
//!
//! * `write` executes the requests of a driver; `read` reads the stored leases.
//! * [`capacity`] refuses tables and settings that are too much for the store or for a driver.
//! * [`compaction`] decides whether a driver may delete history from a shared store.
//! * [`unmanaged_history`] reads how much history remains if it may not.
//! * `retention` finds the history that no cluster needs any more.
//! * `quota` compacts early and refuses new tables, before the store is full.
//! * [`watch`] decodes the events of the store's watch.
//! * [`sizes`] reads, sums up and merges size records.
//! * `renewals` writes renewals without a driver, to measure a store.
//! * [`verify`] checks a whole store offline, `history` the changes from one batch to the next.

pub mod capacity;
pub mod checksum;
pub mod cluster;
mod commit;
pub mod compaction;
pub mod copy;
pub mod facts;
mod history;
mod keys;
pub mod newer;
pub mod outages;
mod quota;
mod read;
pub mod renewals;
pub mod request;
pub(crate) mod retention;
pub mod scenario;
pub mod sizes;
pub mod unmanaged_history;
pub mod verify;
pub mod watch;
mod write;

pub use crate::records::keys::{
    BATCH_KEY, DELTA_PREFIX, DONE_KEY, EPOCH_KEY, HEARTBEAT_BYTES, HEARTBEAT_KEY, LEASE_PREFIX,
    REACH_KEY, RecordError, SIZE_BUCKET_PREFIX, SIZE_PACK_PREFIX, SIZE_PREFIX, decode_done,
    decode_epoch, decode_time, delta_key, encode_time, is_batch_key, size_key,
};
pub use crate::records::read::{
    MAX_READ_ATTEMPTS, ReadError, StoredState, decode_batch, read, read_last_record, read_time,
};
pub use crate::records::sizes::SizeRecord;
pub use crate::records::write::{encode, execute_request, write_operations};
