//! Checks that the store keeps old batches and size records for their retention time and not much
//! longer, and that the command `verify` finds damage if and only if there is some.
//!
//! The active driver runs a *cleanup* at regular intervals. A cleanup compacts the revisions of old
//! batches, *packs* old size records into one value without loss, and *merges* still older packs
//! into buckets that keep only sums. Doing any of this too early is always a violation. Doing it
//! too late is one only if no fault has hindered the driver.

use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metadata::records::verify::verify;
use leasehold_metadata::records::{SIZE_BUCKET_PREFIX, SIZE_PACK_PREFIX, SIZE_PREFIX};
use leasehold_metastorage::store::{Bytes, Metastorage, Range, Revision, WatchEvent};

use crate::check::batch_log::LoggedBatch;
use crate::check::fault_model::FaultModel;
use crate::check::size_queries;
use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;
use crate::transcript::format_clock;

/// Checks the invariants `history-retained` and `store-verified`. All times are on the simulator's
/// own clock.
#[derive(Debug, Default)]
pub(crate) struct HistoryCheck {
    /// The highest revision that the store has ever had, including lost ones.
    highest_revision: Revision,
    /// The value of `highest_revision` at the store's last crash or restore. A revision up to this
    /// one may have been lost and then used again for a newer write.
    reused_until: Revision,
    /// When a driver last packed old size records into one value.
    packed_at: ClusterTime,
    /// When a driver last merged old size records into a bucket of sums.
    merged_at: ClusterTime,
    /// The revisions at which faults have deleted or damaged values.
    losses: Vec<ValueLoss>,
    /// Whether the scenario has faults that can make cluster time fall behind the simulator's
    /// clock. Drivers then take old batches and size records for younger than they are, so the
    /// checker does not demand that these are deleted on time.
    cluster_time_may_lag: bool,
}

#[derive(Clone, Copy, Debug)]
struct ValueLoss {
    revision: Revision,
    /// `true` if the fault has damaged a value, and `false` if it has deleted keys.
    is_damage: bool,
}

impl HistoryCheck {
    pub(crate) fn new(cluster_time_may_lag: bool) -> Self {
        Self {
            cluster_time_may_lag,
            ..Self::default()
        }
    }

    pub(crate) fn on_revision(&mut self, now: ClusterTime, event: &WatchEvent) {
        self.highest_revision = self.highest_revision.max(event.revision);
        for change in event.changes.iter().filter(|change| change.entry.is_some()) {
            if change.key.starts_with(SIZE_PACK_PREFIX) {
                self.packed_at = now;
            } else if change.key.starts_with(SIZE_BUCKET_PREFIX) {
                self.merged_at = now;
            }
        }
    }

    /// Records that a fault has deleted or damaged `keys` at `revision`. If any of the keys is
    /// still in the store, the fault counts as damage, and otherwise as a deletion.
    pub(crate) fn on_values_lost(
        &mut self,
        store: &dyn Metastorage,
        revision: Revision,
        keys: &[Bytes],
    ) -> CheckResult {
        let mut is_damage = false;
        for key in keys {
            is_damage |= store.get(key, None)?.is_some();
        }
        self.losses.push(ValueLoss {
            revision,
            is_damage,
        });
        Ok(())
    }

    /// Records that the store has lost all revisions after `kept`.
    pub(crate) fn truncate(&mut self, kept: Revision) {
        self.reused_until = self.highest_revision;
        self.losses.retain(|loss| loss.revision <= kept);
    }

    /// Checks a driver's request for a history compaction up to `revision`. The compaction must not
    /// delete a batch that was the latest one at any moment within the retention time.
    pub(crate) fn on_compact(
        &self,
        cluster: &Cluster,
        revision: Revision,
        batches: &[LoggedBatch],
        fault_model: &FaultModel,
        counts: &CheckCounts,
    ) -> CheckResult {
        let oldest_kept = batches.iter().rfind(|batch| batch.revision <= revision + 1);
        // The driver may have chosen this revision before a restore. If the store has used the
        // revision again since, it belongs to a newer batch than the driver meant, so the request
        // is not judged. The scenario `restore-during-wait` reaches this.
        let Some(batch) = oldest_kept.filter(|_| revision > self.reused_until) else {
            return Ok(());
        };
        counts.count(Invariant::HistoryRetained);
        if max_age(cluster, batch, fault_model) >= cluster.scenario().store.retain.floor_micros() {
            return Ok(());
        }
        retention_failed(batch, "the history before it is compacted already")
    }

    /// Checks that the revisions older than the retention time have been compacted. This is
    /// demanded only if the active driver has been free of faults for long enough to run its
    /// periodic compaction.
    pub(crate) fn check_compacted(
        &self,
        cluster: &Cluster,
        store: &dyn Metastorage,
        batches: &[LoggedBatch],
        fault_model: &FaultModel,
    ) -> CheckResult {
        let Some(since) = fault_model
            .driver_undisturbed_since()
            .filter(|_| !self.cluster_time_may_lag)
        else {
            return Ok(());
        };
        let retain = cluster.scenario().store.retain;
        let expired_until = cluster.now() - retain - cleanup_time(cluster, fault_model);
        let (expired, later) =
            batches.split_at(batches.partition_point(|batch| batch.stored_at < expired_until));
        let Some(batch) = expired.last() else {
            return Ok(());
        };
        let is_compacted = store.compacted_revision()? + 1 >= batch.revision;
        // No compaction is demanded if the batch's retention time ended while a fault still
        // hindered the driver, because the driver has possibly not run its periodic compaction
        // since. The scenario `recovered-driver-kept` reaches this.
        let has_expired_during_fault =
            || batch.time + retain < since + clock_error(cluster, fault_model);
        // A driver finds out from the size records up to which revision it should compact. So no
        // compaction is demanded if a fault has deleted or damaged the size record of this batch or
        // of a later one.
        let is_size_record_lost = || {
            later
                .iter()
                .chain([batch])
                .any(|batch| batch.lost_at.is_some())
        };
        if is_compacted || has_expired_during_fault() || is_size_record_lost() {
            return Ok(());
        }
        retention_failed(batch, "the history before it is still not compacted")
    }

    /// Runs the queries of the commands `sizes` and `verify`, and checks their answers. Also checks
    /// that old size records are merged into sums neither too early nor too late.
    pub(crate) fn audit(
        &self,
        cluster: &Cluster,
        store: &dyn Metastorage,
        batches: &[LoggedBatch],
        fault_model: &FaultModel,
        counts: &CheckCounts,
    ) -> CheckResult {
        let mut intact: Vec<_> = batches
            .iter()
            .filter(|batch| batch.lost_at.is_none())
            .collect();
        intact.sort_by_key(|batch| batch.time);
        let damage = self.damage_of_sizes(batches);
        let (merged, unmerged) = intact.split_at(size_queries::check(store, &intact, &damage)?);
        let settings = &cluster.scenario().store;
        let retain_sizes = settings.retain_sizes.max(settings.retain).floor_micros();
        if let Some(batch) = merged.last()
            && max_age(cluster, batch, fault_model) < retain_sizes
        {
            return retention_failed(batch, "its size record is merged already");
        }
        self.check_merged(cluster, store, unmerged, fault_model)?;
        counts.count(Invariant::StoreVerified);
        self.check_verify(cluster, store, unmerged.len() as u64)
    }

    fn damage_of_sizes(&self, batches: &[LoggedBatch]) -> size_queries::SizeRecordDamage {
        // A later deletion of keys may have removed a damaged size record without a trace. So
        // `sizes` only has to report damage from after the last deletion.
        let deletions = self.losses.iter().filter(|loss| !loss.is_damage);
        let last_deletion = deletions.map(|loss| loss.revision).max();
        size_queries::SizeRecordDamage {
            is_possible: self.losses.iter().any(|loss| loss.is_damage),
            certain: batches
                .iter()
                .filter(|batch| batch.lost_at > last_deletion)
                .map(|batch| batch.time)
                .collect(),
        }
    }

    /// Checks that the driver's periodic cleanup makes progress: while old size records are due to
    /// be packed into one value or merged into sums, a recent cleanup must have packed or merged
    /// some. `unmerged` are the batches whose size records are not merged yet, oldest first.
    fn check_merged(
        &self,
        cluster: &Cluster,
        store: &dyn Metastorage,
        unmerged: &[&LoggedBatch],
        fault_model: &FaultModel,
    ) -> CheckResult {
        let scenario = cluster.scenario();
        // The driver is given the time for two of its periodic cleanups. The first packs old size
        // records into one value, and only the second can merge that pack into sums.
        let start = cluster.now() - 2 * cleanup_time(cluster, fault_model);
        if self.cluster_time_may_lag
            || fault_model
                .driver_undisturbed_since()
                .is_none_or(|since| since > start)
        {
            return Ok(());
        }
        // The driver replaces a pack by sums only when even the newest size record in it is old
        // enough, and a pack can hold up to `packed_rows` size records. So the checker demands such
        // a merge only when that many size records are old enough.
        let period = scenario.limits.pack_period;
        let pack_after = scenario
            .store
            .retain
            .saturating_add(scenario.limits.cleanup_interval);
        let merge_after = pack_after.max(scenario.store.retain_sizes);
        let is_due =
            |batch: &LoggedBatch, after: Duration| batch.stored_at + period + after < start;
        if let Some(batch) = unmerged.get(scenario.limits.packed_rows - 1)
            && is_due(batch, merge_after)
            && self.merged_at < start
        {
            return retention_failed(batch, "its size record is still not merged");
        }
        let keys = store.range(&Range {
            limit: Some(1),
            ..Range::prefix(SIZE_PREFIX)
        })?;
        let oldest = keys.first().and_then(|key| {
            unmerged
                .iter()
                .find(|batch| batch.revision == key.mod_revision)
        });
        // The driver's next batch is stored only if the key of the newest size record is unchanged.
        // So the driver puts off any packing that would delete this key, even for older size
        // records. The checker therefore demands packing only if a much later batch has been
        // stored, whose size record is too new to be packed.
        let recent = start - scenario.store.retain / 2..start;
        let has_later_batch = unmerged
            .iter()
            .any(|batch| recent.contains(&batch.stored_at));
        match oldest {
            Some(batch)
                if is_due(batch, pack_after) && has_later_batch && self.packed_at < start =>
            {
                retention_failed(batch, "its size record is still not packed")
            }
            _ => Ok(()),
        }
    }

    /// Runs the command `verify` on the store. The command must report damage if a fault has
    /// damaged a value at a revision that is not compacted yet. If no fault has deleted or damaged
    /// anything, it must report nothing, and must have read exactly `size_records` size records.
    fn check_verify(
        &self,
        cluster: &Cluster,
        store: &dyn Metastorage,
        size_records: u64,
    ) -> CheckResult {
        let fail =
            |first: &str, second| check_failed(Invariant::StoreVerified, None, first, second);
        let report = match verify(store, cluster.first_scenario().timings.max_skew) {
            Ok(report) => report,
            Err(error) => return fail("the store can be read", format!("`verify` fails: {error}")),
        };
        let damage = self
            .losses
            .iter()
            .find(|loss| loss.is_damage && loss.revision > report.compacted);
        match (report.damage.first(), damage) {
            (None, Some(loss)) => fail(
                &format!("a value was damaged at revision {}", loss.revision),
                "`verify` finds nothing".to_owned(),
            ),
            // A fault has deleted or damaged keys, so `verify` is allowed to report damage. It does
            // not have to report a deletion, because whether it can notice one depends on the key
            // and on the later writes. See the scenario `lost-leases`.
            _ if !self.losses.is_empty() => Ok(()),
            (Some(finding), _) => fail(
                "no value was damaged or deleted",
                format!("`verify` says: {}", finding.what),
            ),
            _ if report.size_records != size_records => fail(
                &format!("{size_records} size records are stored"),
                format!("`verify` has read {}", report.size_records),
            ),
            _ => Ok(()),
        }
    }
}

/// By how much a driver's clock can be ahead of the simulator's own clock.
fn clock_error(cluster: &Cluster, fault_model: &FaultModel) -> Duration {
    cluster.first_scenario().clock_bound() + fault_model.timings.max_skew
}

/// The greatest age that a driver can compute for this batch, if its clock is as far ahead as
/// possible.
fn max_age(cluster: &Cluster, batch: &LoggedBatch, fault_model: &FaultModel) -> Duration {
    cluster.now() + clock_error(cluster, fault_model) - batch.time
}

/// The time within which a driver without faults completes its next periodic cleanup of old batches
/// and size records.
fn cleanup_time(cluster: &Cluster, fault_model: &FaultModel) -> Duration {
    cluster.scenario().limits.cleanup_interval
        + fault_model.timings.tick
        + clock_error(cluster, fault_model)
        + 2 * fault_model.budgets.request
}

fn retention_failed(batch: &LoggedBatch, what: &str) -> CheckResult {
    let first = format!(
        "the batch of revision {} was stored at {}",
        batch.revision,
        format_clock(batch.stored_at)
    );
    check_failed(Invariant::HistoryRetained, None, first, what)
}
