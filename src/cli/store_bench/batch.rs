//! Renewals of one batch, written to any store as `leasehold run` writes them.

use crate::cli::store_bench::measurement::Abort;
use crate::codec::delta::DeltaLog;
use crate::codec::{Format, naive_size};
use crate::metastorage::store::{Metastorage, Revision};
use crate::model::batch::LeaseBatch;
use crate::model::topology::ReaderVersion;
use crate::model::workload::{RENEWAL_INTERVAL_MS, Workload};
use crate::placement::messages::{BatchWrite, Cause, Epoch, RecordKind, StoreReply, StoreRequest};
use crate::placement::record;

/// Id of the strategy with the default format and layout.
pub(crate) const DEFAULT_STRATEGY: &str = "batch-delta";

/// All leases in one batch, as `leasehold run` stores them.
pub(crate) struct BatchStrategy {
    format: Format,
    /// Whether to write deltas after the first snapshot.
    deltas: bool,
    batch: LeaseBatch,
    delta_log: DeltaLog,
    epoch: Epoch,
    /// Revision of the last batch.
    revision: Revision,
    naive_bytes: u64,
}

impl BatchStrategy {
    /// Three formats in the layout `full`, and the layout `delta`.
    pub fn all(batch: &LeaseBatch) -> impl Iterator<Item = Self> {
        let formats = [Format::Naive, Format::CompactV2, Format::Columnar];
        let full = formats.map(|format| Self::full(batch.clone(), format));
        full.into_iter().chain([Self::deltas(batch.clone())])
    }

    /// Stores each batch as a full record.
    fn full(batch: LeaseBatch, format: Format) -> Self {
        Self {
            format,
            deltas: false,
            delta_log: DeltaLog::default(),
            epoch: Epoch::default(),
            revision: 0,
            naive_bytes: naive_size(&batch) as u64,
            batch,
        }
    }

    /// Stores snapshots and deltas.
    fn deltas(batch: LeaseBatch) -> Self {
        Self {
            deltas: true,
            ..Self::full(batch, Format::Columnar)
        }
    }

    fn next_write(&self) -> BatchWrite {
        BatchWrite {
            epoch: self.epoch,
            previous_revision: self.revision,
            previous_time: None,
            delta_log: self.delta_log.clone(),
            batch: self.batch.clone(),
            changed: Vec::new(),
            done_until: Default::default(),
            record_kind: match self.deltas {
                false => RecordKind::Full,
                true if self.revision == 0 => RecordKind::Snapshot,
                true => RecordKind::Delta,
            },
            format: self.format,
            substitute: self.format,
            // Advances with each renewal.
            time: self.batch.common_expiration(),
            cause: Cause {
                renewal: true,
                ..Cause::default()
            },
            naive_bytes: self.naive_bytes,
        }
    }

    fn write_batch(&mut self, store: &dyn Metastorage) -> Result<u64, Abort> {
        let write = self.next_write();
        let encoded = record::encode(&write).map_err(|why| Abort::Unsupported(why.to_string()))?;
        let bytes = encoded.bytes();
        let request = StoreRequest::Write(Box::new(write));
        match record::execute_request(store, ReaderVersion::default(), request, Some(encoded)) {
            StoreReply::Written {
                revision,
                delta_log,
                ..
            } => {
                self.revision = revision;
                self.batch = delta_log.batch().clone();
                self.delta_log = delta_log;
                Ok(bytes)
            }
            reply => Err(unexpected_reply(reply)),
        }
    }

    /// Its name in JSON, and in tables.
    pub fn id_and_name(&self) -> (String, String) {
        let format = self.format;
        match self.deltas {
            true => (
                DEFAULT_STRATEGY.to_owned(),
                "one batch, layout delta".to_owned(),
            ),
            false => (format!("batch-{format}"), format!("one batch, {format}")),
        }
    }

    /// Takes the epoch of an empty store and writes the leases.
    pub fn write_first(&mut self, store: &dyn Metastorage) -> Result<(), Abort> {
        let time = self.batch.common_expiration();
        let take_epoch = StoreRequest::TakeEpoch {
            expected_epoch: 0,
            heartbeat: Some(0),
            time,
        };
        match record::execute_request(store, ReaderVersion::default(), take_epoch, None) {
            StoreReply::Committed(revision) => {
                self.epoch = Epoch {
                    revision,
                    time: Some(time),
                }
            }
            reply => return Err(unexpected_reply(reply)),
        }
        self.write_batch(store).map(|_| ())
    }

    /// Returns the size of the record.
    pub fn write_renewal(&mut self, store: &dyn Metastorage) -> Result<u64, Abort> {
        advance_expiration(&mut self.batch);
        self.write_batch(store)
    }

    /// Compares the stored leases with the last renewal.
    pub fn read_back(&self, store: &dyn Metastorage) -> Result<(), Abort> {
        let read = record::read(store, None);
        let state = read.map_err(|error| Abort::Failed(error.to_string()))?;
        match state {
            Some(state) if *state.delta_log.batch() == self.batch => Ok(()),
            _ => Err(Abort::Failed(
                "the stored batch differs from the last renewal".to_owned(),
            )),
        }
    }
}

/// Moves the common expiration forward by one renewal interval.
pub(crate) fn advance_expiration(batch: &mut LeaseBatch) {
    let expiration = batch.common_expiration();
    batch.set_common_expiration(expiration.plus_millis(RENEWAL_INTERVAL_MS));
}

fn unexpected_reply(reply: StoreReply) -> Abort {
    Abort::Failed(match reply {
        // For example, the batch is above the request limit of this store.
        StoreReply::Unencodable(why) => return Abort::Unsupported(why),
        StoreReply::Unavailable(why) | StoreReply::Unreadable(why) => why,
        StoreReply::Unknown(why) => format!("a write was not confirmed: {why}"),
        _ => "another process writes to the same keys".to_owned(),
    })
}

/// A batch with `count` leases of the workload `steady`.
pub(crate) fn make_batch(count: usize) -> LeaseBatch {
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
