//! [`HistoryCheck`]: the store keeps its history for the retention time and not much longer, and
//! `verify` judges it rightly.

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

/// Checks the invariants `history-retained` and `store-verified`. All times are true time.
#[derive(Debug, Default)]
pub(crate) struct HistoryCheck {
    /// The highest revision so far.
    highest_revision: Revision,
    /// Up to this revision, a driver's request may be about a revision that the store has lost and
    /// used again.
    reused_until: Revision,
    /// When a pack of size records was last written.
    packed_at: ClusterTime,
    /// When a bucket of merged size records was last written.
    merged_at: ClusterTime,
    /// The revisions at which faults have deleted or damaged values.
    losses: Vec<Loss>,
    /// Whether cluster time may fall behind true time, so that history expires later.
    may_time_lag: bool,
}

#[derive(Clone, Copy, Debug)]
struct Loss {
    revision: Revision,
    is_damage: bool,
}

impl HistoryCheck {
    pub(crate) fn new(may_time_lag: bool) -> Self {
        Self {
            may_time_lag,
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

    /// Records that a fault has deleted or damaged these keys at a revision.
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
        self.losses.push(Loss {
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

    /// Checks that a driver's compaction up to a revision deletes no batch that was replaced within
    /// the retention time.
    pub(crate) fn on_compact(
        &self,
        cluster: &Cluster,
        revision: Revision,
        batches: &[LoggedBatch],
        fault_model: &FaultModel,
        counts: &CheckCounts,
    ) -> CheckResult {
        let oldest_kept = batches.iter().rfind(|batch| batch.revision <= revision + 1);
        let Some(batch) = oldest_kept.filter(|_| revision > self.reused_until) else {
            return Ok(());
        };
        counts.count(Invariant::HistoryRetained);
        if max_age(cluster, batch, fault_model) >= cluster.scenario().store.retain.floor_micros() {
            return Ok(());
        }
        retention_failed(batch, "the history before it is compacted already")
    }

    /// Checks that expired history is compacted, if the active driver has had the time for that.
    pub(crate) fn check_compacted(
        &self,
        cluster: &Cluster,
        store: &dyn Metastorage,
        batches: &[LoggedBatch],
        fault_model: &FaultModel,
    ) -> CheckResult {
        let Some(since) = fault_model
            .driver_undisturbed_since()
            .filter(|_| !self.may_time_lag)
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
        // A driver finds the revision in a size record. If that one is damaged, it waits for the
        // next cleanup.
        if is_compacted
            || batch.time + retain < since + clock_error(cluster, fault_model)
            || later
                .iter()
                .chain([batch])
                .any(|batch| batch.lost_at.is_some())
        {
            return Ok(());
        }
        retention_failed(batch, "the history before it is still not compacted")
    }

    /// Runs the queries of `sizes` and `verify`, and checks which size records are packed and
    /// merged.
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
        let (merged, single) = intact.split_at(size_queries::check(store, &intact, &damage)?);
        let settings = &cluster.scenario().store;
        let retain_sizes = settings.retain_sizes.max(settings.retain).floor_micros();
        if let Some(batch) = merged.last()
            && max_age(cluster, batch, fault_model) < retain_sizes
        {
            return retention_failed(batch, "its size record is merged already");
        }
        self.check_merged(cluster, store, single, fault_model)?;
        counts.count(Invariant::StoreVerified);
        self.check_verify(cluster, store, single.len() as u64)
    }

    fn damage_of_sizes(&self, batches: &[LoggedBatch]) -> size_queries::Damage {
        // A deletion removes a damaged size record without a trace.
        let deletions = self.losses.iter().filter(|loss| !loss.is_damage);
        let last_deletion = deletions.map(|loss| loss.revision).max();
        size_queries::Damage {
            is_possible: self.losses.iter().any(|loss| loss.is_damage),
            certain: batches
                .iter()
                .filter(|batch| batch.lost_at > last_deletion)
                .map(|batch| batch.time)
                .collect(),
        }
    }

    /// Checks that each cleanup packs and merges some size records, as long as any are due.
    /// `single` are not merged.
    fn check_merged(
        &self,
        cluster: &Cluster,
        store: &dyn Metastorage,
        single: &[&LoggedBatch],
        fault_model: &FaultModel,
    ) -> CheckResult {
        let scenario = cluster.scenario();
        // One cleanup packs a row, and the next one merges it.
        let start = cluster.now() - 2 * cleanup_time(cluster, fault_model);
        if self.may_time_lag
            || fault_model
                .driver_undisturbed_since()
                .is_none_or(|since| since > start)
        {
            return Ok(());
        }
        // A pack is due with its last row, and a driver that is behind puts many periods into one.
        let period = scenario.limits.pack_period;
        let pack_after = scenario
            .store
            .retain
            .saturating_add(scenario.limits.cleanup_interval);
        let merge_after = pack_after.max(scenario.store.retain_sizes);
        let is_due =
            |batch: &LoggedBatch, after: Duration| batch.stored_at + period + after < start;
        if let Some(batch) = single.get(scenario.limits.packed_rows - 1)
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
            single
                .iter()
                .find(|batch| batch.revision == key.mod_revision)
        });
        // The newest rows keep their keys until a later batch is stored.
        let recent = start - scenario.store.retain / 2..start;
        let has_later_batch = single.iter().any(|batch| recent.contains(&batch.stored_at));
        match oldest {
            Some(batch)
                if is_due(batch, pack_after) && has_later_batch && self.packed_at < start =>
            {
                retention_failed(batch, "its size record is still not packed")
            }
            _ => Ok(()),
        }
    }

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
            // Whether a deletion leaves a trace depends on the key and on the writes after it.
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

/// By how much a driver's clock can be ahead of true time.
fn clock_error(cluster: &Cluster, fault_model: &FaultModel) -> Duration {
    cluster.first_scenario().clock_bound() + fault_model.timings.max_skew
}

/// The age of a batch on the clock that is furthest ahead.
fn max_age(cluster: &Cluster, batch: &LoggedBatch, fault_model: &FaultModel) -> Duration {
    cluster.now() + clock_error(cluster, fault_model) - batch.time
}

/// The time within which a driver without faults completes its next cleanup.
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
