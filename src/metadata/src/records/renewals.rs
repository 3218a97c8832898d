//! [`QuietRenewals`]: the writes of a cluster in which no lease changes, to measure a store.
//! [`renewal_delta_bytes`] gives the size of such a write as a delta.

use std::time::Duration;

use leasehold_format::codec::delta::DeltaLog;
use leasehold_format::codec::{Format, naive_size};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::workload::{RENEWAL_INTERVAL_MS, Workload};
use leasehold_metastorage::store::{Metastorage, Revision};

use crate::records;
use crate::records::facts::BatchFacts;
use crate::records::request::{
    BatchWrite, Epoch, RecordKind, StoreReply, StoreRequest, TakeoverId, WriteCause,
};

/// Why a renewal was not stored.
#[derive(Debug, thiserror::Error)]
pub enum RenewalError {
    /// The store does not accept this batch, for example because it is too large.
    #[error("{0}")]
    Refused(String),
    /// The store has failed.
    #[error("{0}")]
    Failed(String),
}

/// Writes renewals of one batch with the requests of a placement driver.
pub struct QuietRenewals {
    format: Format,
    /// Whether to write deltas after the first snapshot.
    has_deltas: bool,
    batch: LeaseBatch,
    delta_log: DeltaLog,
    epoch: Epoch,
    /// Revision of the last batch.
    revision: Revision,
    naive_bytes: u64,
}

impl QuietRenewals {
    /// The four ways to store `batch` that are compared: `naive`, `compact` and `columnar` in the
    /// layout `full`, and `columnar` in the layout `delta`.
    pub fn all(batch: &LeaseBatch) -> [Self; 4] {
        let new = |format, has_deltas| Self {
            format,
            has_deltas,
            batch: batch.clone(),
            delta_log: DeltaLog::default(),
            epoch: Epoch::default(),
            revision: 0,
            naive_bytes: naive_size(batch) as u64,
        };
        [
            new(Format::Naive, false),
            new(Format::CompactV2, false),
            new(Format::Columnar, false),
            new(Format::Columnar, true),
        ]
    }

    /// Two names for this format and layout: an id for JSON, and a label for printed tables.
    pub fn id_and_name(&self) -> (String, String) {
        let format = self.format;
        if self.has_deltas {
            ("batch-delta".into(), "one batch, layout delta".into())
        } else {
            (format!("batch-{format}"), format!("one batch, {format}"))
        }
    }

    /// Whether the renewals are stored as a cluster does by default: `columnar` in the layout
    /// `delta`.
    pub const fn is_default(&self) -> bool {
        self.has_deltas
    }

    /// Takes the epoch of an empty store and writes the leases.
    pub fn write_first(&mut self, store: &dyn Metastorage) -> Result<(), RenewalError> {
        let time = self.batch.common_expiration();
        let id = TakeoverId { time, nonce: None };
        let take_epoch = StoreRequest::TakeEpoch {
            expected_epoch: 0,
            heartbeat: Some(0),
            id,
        };
        match records::execute_request(store, take_epoch, None) {
            StoreReply::Committed(revision) => {
                self.epoch = Epoch {
                    revision,
                    takeover: Some(id),
                }
            }
            reply => return Err(unexpected_reply(reply)),
        }
        self.write_batch(store).map(|_| ())
    }

    /// Stores the next renewal, and returns the size of its snapshot or delta in bytes.
    pub fn write_renewal(&mut self, store: &dyn Metastorage) -> Result<u64, RenewalError> {
        advance_expiration(&mut self.batch);
        self.write_batch(store)
    }

    /// Compares the stored leases with the last renewal.
    pub fn read_back(&self, store: &dyn Metastorage) -> Result<(), RenewalError> {
        let why = match records::read(store, None) {
            Ok(Some(state)) if *state.delta_log.batch() == self.batch => return Ok(()),
            Ok(_) => "the stored batch differs from the last renewal".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(RenewalError::Failed(why))
    }

    fn write_batch(&mut self, store: &dyn Metastorage) -> Result<u64, RenewalError> {
        let write = BatchWrite {
            epoch: self.epoch,
            previous_revision: self.revision,
            previous_time: None,
            delta_log: self.delta_log.clone(),
            batch: self.batch.clone(),
            changed: Vec::new(),
            done_until: Default::default(),
            waits: None,
            record_kind: if !self.has_deltas {
                RecordKind::Full
            } else if self.revision == 0 {
                RecordKind::Snapshot
            } else {
                RecordKind::Delta
            },
            format: self.format,
            substitute: self.format,
            // Each batch needs a time of its own. The expiration will do, because it advances with
            // each renewal.
            time: self.batch.common_expiration(),
            cause: WriteCause {
                renewal: true,
                ..WriteCause::default()
            },
            facts: BatchFacts::default(),
            naive_bytes: self.naive_bytes,
        };
        let encoded =
            records::encode(&write).map_err(|why| RenewalError::Refused(why.to_string()))?;
        let bytes = encoded.bytes();
        let request = StoreRequest::Write(Box::new(write));
        match records::execute_request(store, request, Some(encoded)) {
            StoreReply::Written {
                revision,
                delta_log,
                ..
            } => {
                self.revision = revision;
                self.batch = delta_log.batch().clone();
                self.delta_log = *delta_log;
                Ok(bytes)
            }
            reply => Err(unexpected_reply(reply)),
        }
    }
}

/// Moves the common expiration forward by one renewal interval.
pub fn advance_expiration(batch: &mut LeaseBatch) {
    let expiration = batch.common_expiration();
    batch.set_common_expiration(expiration.plus_millis(RENEWAL_INTERVAL_MS));
}

/// The typical size in bytes of a delta that renews these leases and changes nothing else. Returns
/// `None` if no such delta can be encoded.
///
/// The delta contains the time since a lease last changed, so its size depends a little on that
/// time. This function assumes half a day.
pub fn renewal_delta_bytes(leases: &LeaseBatch) -> Option<usize> {
    let log = DeltaLog::new(1, leases.clone());
    let mut renewed = log.batch().clone();
    let half_day = Duration::from_secs(12 * 3_600);
    renewed.set_common_expiration(renewed.common_expiration().plus(half_day));
    Some(log.make_delta(renewed, &[]).ok()?.1.len())
}

fn unexpected_reply(reply: StoreReply) -> RenewalError {
    RenewalError::Failed(match reply {
        StoreReply::Unencodable(why) => return RenewalError::Refused(why),
        StoreReply::Unavailable(why) | StoreReply::Unreadable(why) => why,
        StoreReply::Unknown(why) => format!("a write was not confirmed: {why}"),
        _ => "another process writes to the same keys".to_owned(),
    })
}

/// A batch with `count` leases of the workload `steady`.
pub fn make_batch(count: usize) -> LeaseBatch {
    let mut batch = Workload::Steady.with_tables(count.div_ceil(25) as u32);
    let surplus = batch
        .rows()
        .iter()
        .skip(count)
        .map(|row| (row.group(), None));
    let surplus = surplus.collect();
    batch.apply(&surplus);
    batch
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn make_batch_has_requested_size() {
        for count in [1, 25, 50, 60, 1000] {
            assert_eq!(make_batch(count).len(), count);
        }
    }
}
