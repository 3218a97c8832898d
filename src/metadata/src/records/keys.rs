//! The keys of the leases and the size records, the encoding of the small values beside them (such
//! as the heartbeat and the epoch), and [`RecordError`] for values that can't be read. The parent
//! module has a table of all keys.
//!
//! The small values end with a little-endian CRC-32, and their numbers are big-endian:
//!
//! * `lease/beat` and `lease/epoch` each contain a composite timestamp as a u64. If other drivers
//!   may use the store, `lease/epoch` has a second u64: a random number of the driver's process, by
//!   which it recognises its own takeover. The epoch itself is the revision at which `lease/epoch`
//!   was written.
//! * `lease/reach` is a u32, which lets a standby driver take over if it can reach more nodes. It
//!   is 0 if the store answers too slowly to renew the leases in time.
//! * `lease/waits` contains the lease interval, the maximum skew and the takeover time, each as a
//!   u64 in milliseconds.
//! * `lease/done` contains the id of each former holder (16 bytes), followed by a timestamp (8
//!   bytes). The holder has confirmed that it no longer uses any lease that expires by that time.
//! * `outage/last` has four u64 numbers: the highest outage number, the times when an outage last
//!   ended and was last stored, and the version of the outage log.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use leasehold_format::codec::format::EncodeError;
use leasehold_format::codec::record::RecordFormatError;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::NodeId;
use leasehold_format::model::time::{ClusterTime, DurationExt, MAX_LEASE_INTERVAL};
use leasehold_metastorage::store::{Bytes, Entry, Range, Revision};
use thiserror::Error;

use crate::catalog::error::UnreadableRecord;
use crate::catalog::timings::Waits;
use crate::records::checksum::{CHECKSUM_BYTES, with_checksum, without_checksum};
use crate::records::request::{Epoch, TakeoverId};
use crate::release::this_release;

/// Prefix of the keys that drivers watch: the leases, the epoch and the heartbeat.
pub const LEASE_PREFIX: &[u8] = b"lease/";
/// Key of the snapshot, the last batch that was stored whole.
pub const BATCH_KEY: &[u8] = b"lease/batch";
/// Prefix of the keys of deltas.
pub const DELTA_PREFIX: &[u8] = b"lease/delta/";
/// Key of the heartbeat, a timestamp by which the active driver shows the standbys that it is
/// alive.
pub const HEARTBEAT_KEY: &[u8] = b"lease/beat";
/// Key that a driver writes to become active. The revision of that write is its epoch.
pub const EPOCH_KEY: &[u8] = b"lease/epoch";
/// Key of the number of nodes that the active driver reaches. The driver writes it with its
/// heartbeat only while some partition has no replica on these nodes, or as 0 while the store is
/// too slow.
pub const REACH_KEY: &[u8] = b"lease/reach";
/// Key of the Done reports, in which holders say that they have stopped using their expired leases.
/// It is written with a batch that replaces such leases without waiting for the maximum skew.
pub const DONE_KEY: &[u8] = b"lease/done";
/// Key of the [`Waits`]: the lease interval, maximum skew and takeover time that every driver must
/// allow for, even if its own settings are shorter.
pub(crate) const WAITS_KEY: &[u8] = b"lease/waits";
/// A key that never exists. A standby deletes it to measure how long a write takes, without
/// changing anything.
pub(crate) const PROBE_KEY: &[u8] = b"lease/probe";
/// Prefix of the keys of size records.
pub const SIZE_PREFIX: &[u8] = b"sizes/";
/// Prefix of the keys of packs. A pack has the size records of up to 10 minutes in one value.
pub const SIZE_PACK_PREFIX: &[u8] = b"size-packs/";
/// Prefix of the keys of buckets. A bucket replaces the old size records of 10 minutes by their
/// sums.
pub const SIZE_BUCKET_PREFIX: &[u8] = b"size-buckets/";
/// Exists while the copy of a cluster into this store is not complete. Its value identifies the
/// copy.
pub const COPY_KEY: &[u8] = b"cluster/restoring";

/// Length of a [`delta_key`].
pub(super) const DELTA_KEY_BYTES: usize = DELTA_PREFIX.len() + 8;
/// Length of a [`size_key`].
pub(super) const SIZE_KEY_BYTES: usize = SIZE_PREFIX.len() + 16;

/// Size of a heartbeat with its key.
pub const HEARTBEAT_BYTES: usize = HEARTBEAT_KEY.len() + size_of::<u64>() + CHECKSUM_BYTES;

/// Whether a key is that of the snapshot or of a delta.
pub fn is_batch_key(key: &[u8]) -> bool {
    key == BATCH_KEY || key.starts_with(DELTA_PREFIX)
}

/// Returns the key of a delta. The first one has the index 1.
pub fn delta_key(index: u64) -> Bytes {
    numbered_key(DELTA_PREFIX, index, 8).into()
}

/// Returns the key of the size record of a batch written at this time.
pub fn size_key(time: HybridTimestamp) -> Bytes {
    time_key(SIZE_PREFIX, time).into()
}

/// Returns the key of the pack whose last size record has this time.
pub(super) fn size_pack_key(time: HybridTimestamp) -> Bytes {
    time_key(SIZE_PACK_PREFIX, time).into()
}

/// Returns the key for the sums of the size records of the 10 minutes from `start`.
pub(super) fn size_bucket_key(start: ClusterTime) -> Bytes {
    time_key(SIZE_BUCKET_PREFIX, HybridTimestamp::from_time(start)).into()
}

fn time_key(prefix: &[u8], time: HybridTimestamp) -> Vec<u8> {
    numbered_key(prefix, time.packed(), 16)
}

/// Returns the prefix, followed by the number in at least `min_digits` hexadecimal digits. It
/// avoids the slower `format!`, because each renewal needs several keys.
fn numbered_key(prefix: &[u8], number: u64, min_digits: u32) -> Vec<u8> {
    let digits = (u64::BITS - number.leading_zeros())
        .div_ceil(4)
        .max(min_digits);
    let mut key = Vec::with_capacity(prefix.len() + digits as usize);
    key.extend(prefix);
    for position in (0..digits).rev() {
        key.push(b"0123456789abcdef"[(number >> (4 * position)) as usize % 16]);
    }
    key
}

/// Returns the time in the key of a size record or a bucket.
pub(super) fn time_in_key(prefix: &[u8], key: &[u8]) -> Option<ClusterTime> {
    timestamp_in_key(prefix, key).map(HybridTimestamp::time)
}

/// Returns the time in the key of a size record or a bucket, with its logical part.
pub(super) fn timestamp_in_key(prefix: &[u8], key: &[u8]) -> Option<HybridTimestamp> {
    let digits = std::str::from_utf8(key.strip_prefix(prefix)?).ok()?;
    HybridTimestamp::from_packed(u64::from_str_radix(digits, 16).ok()?).ok()
}

/// Returns the range of the size records or buckets from `since` until before `until`.
pub(super) fn time_range(prefix: &[u8], since: ClusterTime, until: Option<ClusterTime>) -> Range {
    let mut range = Range::prefix(prefix);
    range.start = time_key(prefix, HybridTimestamp::from_time(since));
    if let Some(until) = until {
        range.end = Some(time_key(prefix, HybridTimestamp::from_time(until)));
    }
    range
}

/// Returns the value of a heartbeat.
pub fn encode_time(time: HybridTimestamp) -> Bytes {
    with_checksum(&time.packed().to_be_bytes()).into()
}

/// Decodes the value of a heartbeat.
///
/// # Errors
/// If the value is not a timestamp.
pub fn decode_time(entry: &Entry) -> Result<HybridTimestamp, RecordError> {
    let packed = u64::from_be_bytes(checked_array("time", entry)?);
    HybridTimestamp::from_packed(packed)
        .map_err(|error| RecordError::invalid("time", entry.mod_revision, error))
}

/// Returns the value of [`EPOCH_KEY`]: a packed timestamp, and the nonce if there is one. Each has
/// 8 bytes, big-endian.
pub(super) fn encode_takeover(id: TakeoverId) -> Bytes {
    let mut value = id.time.packed().to_be_bytes().to_vec();
    if let Some(nonce) = id.nonce {
        value.extend(nonce.get().to_be_bytes());
    }
    with_checksum(&value).into()
}

/// Decodes the value of [`EPOCH_KEY`].
pub(super) fn decode_takeover(entry: &Entry) -> Result<TakeoverId, RecordError> {
    let invalid = |reason: &str| RecordError::invalid("epoch", entry.mod_revision, reason);
    let (time, nonce) = match checked("epoch", entry)?.as_chunks() {
        ([time], []) => (time, None),
        ([_, nonce], []) if *nonce == [0; 8] => return Err(invalid("its random number is 0")),
        ([time, nonce], []) => (time, NonZeroU64::new(u64::from_be_bytes(*nonce))),
        _ => return Err(unknown_length("epoch", entry)),
    };
    let time = HybridTimestamp::from_packed(u64::from_be_bytes(*time))
        .map_err(|error| invalid(&error.to_string()))?;
    Ok(TakeoverId { time, nonce })
}

/// Returns the epoch in an entry of [`EPOCH_KEY`]. If the value is damaged, it has only a revision.
pub fn decode_epoch(entry: &Entry) -> Epoch {
    Epoch {
        revision: entry.mod_revision,
        takeover: decode_takeover(entry).ok(),
    }
}

/// Decodes the value of [`REACH_KEY`].
pub(super) fn decode_reach(entry: &Entry) -> Result<u32, RecordError> {
    checked_array("number of reached nodes", entry).map(u32::from_be_bytes)
}

/// Returns the content of a value if its checksum matches. The error calls the value `what`.
pub(super) fn checked<'a>(what: &'static str, entry: &'a Entry) -> Result<&'a [u8], RecordError> {
    without_checksum(&entry.value).ok_or_else(|| {
        let reason = format!(
            "the checksum of `{}` does not match",
            entry.key.escape_ascii()
        );
        RecordError::invalid(what, entry.mod_revision, reason)
    })
}

fn checked_array<const N: usize>(
    what: &'static str,
    entry: &Entry,
) -> Result<[u8; N], RecordError> {
    let content = checked(what, entry)?.try_into();
    content.map_err(|_| unknown_length(what, entry))
}

/// The error for a value without a version that has the right checksum, but another length than
/// this release writes.
pub(super) fn unknown_length(what: &'static str, entry: &Entry) -> RecordError {
    let reason = format!("it has {} bytes", entry.value.len());
    RecordError::unsupported(what, entry.mod_revision, reason)
}

/// Decodes one of the small values below [`LEASE_PREFIX`], and returns the error if it is damaged.
/// Snapshots and deltas are not checked.
pub(super) fn find_damage(entry: &Entry) -> Option<RecordError> {
    match &*entry.key {
        EPOCH_KEY => decode_takeover(entry).err(),
        HEARTBEAT_KEY => decode_time(entry).err(),
        REACH_KEY => decode_reach(entry).err(),
        DONE_KEY => decode_done(entry).err(),
        WAITS_KEY => decode_waits(entry).err(),
        _ => None,
    }
}

/// Returns the value of [`DONE_KEY`]: for each node its id and a packed timestamp, 24 bytes,
/// big-endian.
pub(crate) fn encode_done(done_until: &BTreeMap<NodeId, HybridTimestamp>) -> Bytes {
    let words = done_until.iter().flat_map(|(node, until)| {
        let (high, low) = node.halves();
        [high, low, until.packed()]
    });
    with_checksum(&words.flat_map(u64::to_be_bytes).collect::<Vec<_>>()).into()
}

/// Decodes the value of [`DONE_KEY`].
///
/// # Errors
/// If the value is no such list.
pub fn decode_done(entry: &Entry) -> Result<BTreeMap<NodeId, HybridTimestamp>, RecordError> {
    let invalid = |reason| RecordError::invalid("Done", entry.mod_revision, reason);
    let content = checked("Done", entry)?;
    if !content.len().is_multiple_of(24) {
        return Err(unknown_length("Done", entry));
    }
    let (words, _) = content.as_chunks::<8>();
    let (nodes, _) = words.as_chunks::<3>();
    if !nodes.is_sorted() {
        return Err(invalid("the nodes are not in ascending order".to_owned()));
    }
    let node = |words: &[[u8; 8]; 3]| {
        let [high, low, until] = words.map(u64::from_be_bytes);
        let until =
            HybridTimestamp::from_packed(until).map_err(|error| invalid(error.to_string()))?;
        Ok((NodeId::from_halves(high, low), until))
    };
    nodes.iter().map(node).collect()
}

/// Returns the value of [`WAITS_KEY`]: three numbers of 8 bytes, big-endian.
pub(crate) fn encode_waits(waits: Waits) -> Bytes {
    let times = [waits.lease_interval, waits.max_skew, waits.takeover];
    with_checksum(times.map(|time| time.millis().to_be_bytes()).as_flattened()).into()
}

/// Decodes the value of [`WAITS_KEY`].
///
/// # Errors
/// If the value is not three times of at most the longest lease interval.
pub(crate) fn decode_waits(entry: &Entry) -> Result<Waits, RecordError> {
    let (&[a, b, c], []) = checked("waits", entry)?.as_chunks::<8>() else {
        return Err(unknown_length("waits", entry));
    };
    let [lease_interval, max_skew, takeover] =
        [a, b, c].map(u64::from_be_bytes).map(Duration::from_millis);
    if lease_interval.max(max_skew).max(takeover) > MAX_LEASE_INTERVAL {
        let reason = "not three valid times";
        return Err(RecordError::invalid("waits", entry.mod_revision, reason));
    }
    Ok(Waits {
        lease_interval,
        max_skew,
        takeover,
    })
}

/// Why leases can't be stored, or stored values can't be read.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RecordError {
    /// The format can't represent the batch.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// The encoded batch is too large for a snapshot.
    #[error(transparent)]
    TooLarge(#[from] RecordFormatError),
    /// A stored value is damaged, or a delta can't be applied to the batch before it.
    #[error("{what} of revision {revision}: {reason}")]
    Invalid {
        /// Kind of the value.
        what: &'static str,
        /// Its revision.
        revision: Revision,
        /// What is wrong, and where in the value.
        reason: String,
    },
    /// A value is not damaged, but this release can't read it. It must not be replaced.
    #[error(
        "{what} of revision {revision}: it needs a newer release than leasehold {own} ({reason})",
        own = this_release()
    )]
    Unsupported {
        /// Kind of the value.
        what: &'static str,
        /// Its revision.
        revision: Revision,
        /// What this release does not know.
        reason: String,
    },
    /// The cluster record can't be decoded.
    #[error(transparent)]
    Cluster(#[from] UnreadableRecord),
    /// The next delta is missing, but a later one exists.
    #[error(
        "delta {delta_index} after the snapshot of revision {snapshot_revision} is missing, but a \
         later one exists"
    )]
    MissingDelta {
        /// Revision of the snapshot.
        snapshot_revision: Revision,
        /// Index of the missing delta.
        delta_index: u64,
    },
    /// The snapshot is missing, but deltas exist or a batch was read before.
    #[error("the snapshot (key lease/batch) is missing")]
    MissingSnapshot,
    /// The store returned only this many results, fewer than the transaction has reads.
    #[error("the store returned {0} results, but the transaction has at least 4 reads")]
    MissingReads(usize),
}

impl RecordError {
    /// Whether values are missing or damaged. A driver replaces them.
    pub const fn is_loss(&self) -> bool {
        matches!(
            self,
            Self::MissingDelta { .. } | Self::MissingSnapshot | Self::Invalid { .. }
        )
    }

    /// Whether a newer release has written the value.
    pub const fn is_newer(&self) -> bool {
        matches!(
            self,
            Self::Unsupported { .. }
                | Self::Cluster(UnreadableRecord::Needs(_) | UnreadableRecord::Unknown(_))
        )
    }

    /// Returns `None` if the value is missing or damaged, so that a reader can skip it. Other
    /// errors are passed on.
    pub(crate) fn skip_lost<T>(decoded: Result<T, Self>) -> Option<Result<T, Self>> {
        Some(decoded).filter(|result| !result.as_ref().is_err_and(Self::is_loss))
    }

    pub(crate) fn unsupported(
        what: &'static str,
        revision: Revision,
        reason: impl ToString,
    ) -> Self {
        Self::Unsupported {
            what,
            revision,
            reason: reason.to_string(),
        }
    }

    pub(crate) fn invalid(what: &'static str, revision: Revision, reason: impl ToString) -> Self {
        Self::Invalid {
            what,
            revision,
            reason: reason.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takeover_has_a_time_and_at_most_one_nonce() {
        let decode = |bytes: &[u8]| {
            decode_takeover(&Entry {
                key: EPOCH_KEY.into(),
                value: with_checksum(bytes).into(),
                create_revision: 1,
                mod_revision: 1,
                version: 1,
            })
        };
        let bytes = [[0, 0, 0, 0, 0, 1, 0, 2], [0, 0, 0, 0, 0, 0, 0, 3], [4; 8]].concat();
        let time = HybridTimestamp::from_packed(0x1_0002).unwrap();
        for (length, nonce) in [(8, None), (16, NonZeroU64::new(3))] {
            let id = TakeoverId { time, nonce };
            assert_eq!(*encode_takeover(id), *with_checksum(&bytes[..length]));
            assert_eq!(decode(&bytes[..length]), Ok(id));
        }
        for length in [0, 7, 9, 15, 17, 24] {
            assert!(decode(&bytes[..length]).is_err(), "{length} bytes");
        }
        assert!(decode(&[&bytes[..8], &[0; 8]].concat()).is_err());
    }

    #[test]
    fn done_round_trips_and_needs_ascending_nodes() {
        let ids = [(1, u64::MAX), (2, 0)].map(|(high, low)| NodeId::from_halves(high, low));
        let done = ids
            .map(|id| (id, HybridTimestamp::MIN))
            .into_iter()
            .collect();
        let decode = |value: Vec<u8>| {
            decode_done(&Entry {
                key: DONE_KEY.into(),
                value: value.into(),
                create_revision: 1,
                mod_revision: 1,
                version: 1,
            })
        };
        let mut value = encode_done(&done).to_vec();
        assert_eq!(decode(value.clone()), Ok(done));
        value[..48].rotate_left(24);
        assert!(decode(with_checksum(&value[..48])).is_err());
    }
}
