//! Checks that in a cluster without faults, drivers don't keep writing what the store already has.
//!
//! Such needless writes cost no lease, and the size records count them correctly, so no other check
//! would notice them. They only make the store grow faster than it has to.

use std::collections::BTreeMap;

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_metadata::records::request::BatchWrite;
use leasehold_metadata::records::{HEARTBEAT_KEY, REACH_KEY, is_batch_key};
use leasehold_metastorage::store::{Bytes, WatchEvent};

use crate::check::fault_model::FaultModel;
use crate::check::violation::{CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;

/// How many writes that change nothing the checker accepts in a row. A few are normal, because a
/// driver repeats a request if the store's reply is late.
const MAX_IN_A_ROW: u32 = 5;

/// Checks the part of the invariant `quiet` which says that drivers don't keep writing what has not
/// changed.
#[derive(Debug, Default)]
pub(crate) struct WriteVolumeCheck {
    /// Number of batches in a row that have changed no lease, and came before a renewal was due.
    early_batches: u32,
    /// The timestamp of the last batch that a driver has sent. A repeated request has the same
    /// timestamp, and is not counted again.
    last_time: Option<HybridTimestamp>,
    /// The last value of each key that has been written more than once. The keys of batches and
    /// heartbeats are left out.
    values: BTreeMap<Bytes, LastValue>,
}

#[derive(Debug)]
struct LastValue {
    value: Bytes,
    /// How many times in a row this value was written again while the cluster had no fault.
    repeats: u32,
}

impl WriteVolumeCheck {
    /// Counts a batch as needless if it changes nothing and no renewal is due yet. Fails after too
    /// many such batches in a row.
    pub(crate) fn on_write(
        &mut self,
        cluster: &Cluster,
        write: &BatchWrite,
        fault_model: &FaultModel,
    ) -> CheckResult {
        if self.last_time.replace(write.time) == Some(write.time) {
            return Ok(());
        }
        let timings = &fault_model.timings;
        let expiration = write.delta_log.batch().common_expiration().time();
        let left = expiration - write.time.time();
        let is_early = write.changed.is_empty()
            && write.waits.is_none()
            && left > timings.lease_interval / 2 + timings.tick;
        if is_early && fault_model.is_quiet(cluster.now()) {
            self.early_batches += 1;
        } else {
            self.early_batches = 0;
        }
        if self.early_batches <= MAX_IN_A_ROW {
            return Ok(());
        }
        let first = "no lease has changed and no renewal was due";
        let second = format!("the driver has written {} batches", self.early_batches);
        check_failed(Invariant::Quiet, None, first, second)
    }

    /// Fails if a key is overwritten with the same value too many times in a row.
    pub(crate) fn on_revision(
        &mut self,
        cluster: &Cluster,
        event: &WatchEvent,
        fault_model: &FaultModel,
    ) -> CheckResult {
        for entry in event.changes.iter().flat_map(|change| &change.entry) {
            let is_heartbeat = [HEARTBEAT_KEY, REACH_KEY].contains(&&*entry.key);
            if entry.version == 1 || is_heartbeat || is_batch_key(&entry.key) {
                continue;
            }
            let repeats = match self.values.get(&entry.key) {
                Some(last) if last.value == entry.value && fault_model.is_quiet(cluster.now()) => {
                    last.repeats + 1
                }
                _ => 0,
            };
            if repeats > MAX_IN_A_ROW {
                let first = format!("the value of {} has not changed", entry.key.escape_ascii());
                let second = format!("it was written again {repeats} times");
                return check_failed(Invariant::Quiet, None, first, second);
            }
            let value = entry.value.clone();
            self.values
                .insert(entry.key.clone(), LastValue { value, repeats });
        }
        Ok(())
    }
}
