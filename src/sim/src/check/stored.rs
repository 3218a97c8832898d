//! The checker's model of the stored leases. [`StoreModel`] knows which batch the store must
//! contain, and checks each new batch against the previous one and against the driver's request. It
//! also checks that the leases which nodes receive are the stored ones.
//!
//! A write passes through the model in three steps: `on_request` before the store executes it,
//! `on_reply` afterwards, and `on_stored` when the store's watch delivers the batch. The last step
//! checks each changed lease with `transitions.rs`.
//!
//! A crash of the store may only lose writes that were not acknowledged, and the model undoes these
//! exactly. After a restore, or after keys were deleted or damaged, the model instead starts again
//! from what is left in the store.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

use leasehold_driver::store_call::StoreCall;
use leasehold_format::codec::delta::DeltaLog;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, NodeId};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::records::request::{RecordKind, StoreReply, StoreRequest};
use leasehold_metadata::records::{self, DONE_KEY, EPOCH_KEY, StoredState, decode_done, delta_key};
use leasehold_metastorage::store::{Metastorage, Revision};
use leasehold_scenario::Process;

use crate::check::messages::MessageLog;
use crate::check::transitions::{
    DriverWrite, GroupHistory, Transition, check_common_expiration, groups_to_check,
};
use crate::check::violation::{
    CheckCounts, CheckFailure, CheckResult, Invariant, MAX_EXHAUSTIVE_LEASES, check_failed,
    describe_lease, if_intact,
};
use crate::cluster::Cluster;

/// Limits the cost of checking large batches. A batch with more than [`MAX_EXHAUSTIVE_LEASES`] has
/// all its leases checked only once in every `leases / LEASES_PER_WRITE` writes, and at writes 1,
/// 2, 4, 8 and so on. On average, that costs about this many leases per write.
const LEASES_PER_WRITE: u64 = 32;

/// How many old batches `StoreModel` keeps even if no crash of the store can undo them any more. A
/// node can receive the leases of an old batch late, and the checker needs that batch to verify
/// them.
const MAX_DURABLE_BATCHES: usize = 256;

/// If a batch has more than [`MAX_EXHAUSTIVE_LEASES`], the leases that nodes receive are checked
/// only at revisions divisible by this number.
const REVISION_INTERVAL: Revision = 16;

/// The leases that the store must contain, and the previous leases of each partition.
#[derive(Debug, Default)]
pub(crate) struct StoreModel {
    /// The largest maximum skew that any driver can currently be using. While the setting is being
    /// changed, this is the larger of the old and the new value.
    pub longest_skew: Duration,
    latest: StoredBatch,
    /// The batches before the latest, oldest first.
    previous_batches: VecDeque<StoredBatch>,
    history: GroupMap<GroupHistory>,
    /// The driver's write that the store is executing.
    pending_write: Option<DriverWrite>,
    /// The revision of the epoch key just before the store executes `pending_write`. The write
    /// must name this epoch.
    epoch: Revision,
    /// The leases that the fault `concurrent-write` has just stored in place of a driver. They are
    /// kept until the store's watch delivers that batch, and are then compared with it.
    concurrent_write: Option<DeltaLog>,
    /// The number of batches that drivers have stored. In a large cluster, only every n-th batch
    /// has all its leases checked, and this counter picks those batches.
    writes: u64,
    /// A batch with a timestamp up to this time may have been lost in a restore, or by the
    /// deletion or damage of keys. Zero if no such fault has occurred.
    lost_until: ClusterTime,
    /// Whether a fault has possibly deleted or damaged the stored snapshot or one of its deltas.
    /// The checker then reads the store again before each write of a batch, until the leases can
    /// be read after such a write.
    may_lack_keys: bool,
    /// Whether `latest` is possibly not the store's latest batch. That happens if a restore has
    /// brought back damaged leases, which the checker can't read. It then takes `latest` from the
    /// next write that the store accepts, which names the batch that it continues.
    is_latest_unknown: bool,
    /// The last batch that a driver has stored as a delta while other keys of the leases were
    /// missing or damaged. It is taken from the driver's request, because it can't be read back
    /// from the store.
    unreadable_batch: Option<StoredBatch>,
    /// For each driver, the newest of its batches that has reached the store, whether it was
    /// stored or not.
    sent: BTreeMap<usize, SentBatch>,
}

#[derive(Debug)]
struct SentBatch {
    /// When the driver first sent the batch, on the simulator's own clock.
    sent_at: ClusterTime,
    /// The timestamp that the driver gave the batch.
    time: HybridTimestamp,
    batch: LeaseBatch,
}

#[derive(Debug, Default)]
struct StoredBatch {
    revision: Revision,
    snapshot_revision: Revision,
    delta_index: u64,
    batch: LeaseBatch,
    /// For each partition whose lease this batch has replaced or removed, its entry in
    /// `StoreModel::history` (its former leases) as it was before this batch. If a crash of the
    /// store undoes the batch, these entries are put back.
    previous_history: Vec<(GroupId, Option<GroupHistory>)>,
}

impl StoredBatch {
    fn of(revision: Revision, delta_log: &DeltaLog) -> Self {
        Self {
            revision,
            snapshot_revision: delta_log.snapshot_revision(),
            delta_index: delta_log.delta_index(),
            batch: delta_log.batch().clone(),
            previous_history: Vec::new(),
        }
    }
}

impl StoreModel {
    /// Creates the `StoreModel` for a scenario that starts with imported leases. The store then
    /// contains one snapshot, `watched`, and no deltas.
    pub(crate) fn with_snapshot(watched: &LeaseUpdate) -> Self {
        let revision = watched.revision;
        Self {
            latest: StoredBatch {
                revision,
                snapshot_revision: revision,
                batch: watched.batch.clone(),
                ..StoredBatch::default()
            },
            ..Self::default()
        }
    }

    /// Handles a restore, or the deletion or damage of keys. From then on, the checker expects the
    /// leases that are left in the store, because the drivers continue from these too.
    pub(crate) fn on_writes_lost(
        &mut self,
        cluster: &Cluster,
        store: &dyn Metastorage,
    ) -> CheckResult {
        self.lost_until = cluster.now() + cluster.first_scenario().clock_bound();
        self.reload(store)
    }

    /// Forgets all previous batches and leases, and takes the latest batch from the store if it can
    /// be read.
    fn reload(&mut self, store: &dyn Metastorage) -> CheckResult {
        self.previous_batches.clear();
        self.history.clear();
        self.may_lack_keys = true;
        let last = store.revision()?;
        let unreadable_batch = self.unreadable_batch.take().filter(|unreadable_batch| {
            unreadable_batch.revision > self.latest.revision && last >= unreadable_batch.revision
        });
        // A driver has added a delta to damaged leases, and the store still has that delta. It
        // can't be read back, so the driver's copy becomes the latest batch. See the scenario
        // `restore-brings-back-damaged-leases`.
        if let Some(unreadable_batch) = unreadable_batch {
            self.latest = unreadable_batch;
        }
        self.is_latest_unknown |= last < self.latest.revision;
        // Revision 0 means that the checker last saw a store without leases. That can be out of
        // date: a restore can bring back damaged leases that a driver had deleted, and the checker
        // can't read those. A driver's write that continues them must not count as a violation. See
        // the scenario `restore-brings-back-damaged-leases`.
        self.is_latest_unknown |= self.latest.revision == 0;
        // If the stored leases are damaged or incomplete, `latest` stays as it is. A driver that
        // has not noticed the damage continues from that batch, and can rightly add deltas as long
        // as its last delta is still stored. See the scenario `restore-brings-back-damaged-leases`.
        if let Some(state) = if_intact(records::read(store, None))? {
            let state = state.unwrap_or_default();
            self.is_latest_unknown = false;
            self.latest = StoredBatch::of(state.revision, &state.delta_log);
        }
        Ok(())
    }

    /// Of a partition's replaced or removed leases, the last one that had been accepted. A node
    /// must wait for its expiration before it accepts the offer of a later lease. That also holds
    /// if the store has lost the offer. See the scenario `offer-from-before-a-restore`.
    pub(crate) fn last_accepted_lease(&self, group: GroupId) -> Option<&Lease> {
        self.history.get(&group)?.last_accepted.as_ref()
    }

    pub(crate) fn on_request(&mut self, store: &dyn Metastorage, call: &StoreCall) -> CheckResult {
        self.pending_write = None;
        if let StoreRequest::Write(write) = &call.request {
            self.epoch = store
                .get(EPOCH_KEY, None)?
                .map_or(0, |entry| entry.mod_revision);
            if self
                .sent
                .get(&call.driver)
                .is_none_or(|newest| newest.sent_at <= call.sent_at)
            {
                let sent = SentBatch {
                    sent_at: call.sent_at,
                    time: write.time,
                    batch: write.batch.clone(),
                };
                self.sent.insert(call.driver, sent);
            }
            // A fault has deleted or damaged keys, so the stored leases are read again before this
            // write is judged. They can have changed since the last read: a driver can have deleted
            // the remaining keys of an incomplete batch, or a crash of the store can have undone a
            // deletion. See the scenario `damaged-snapshot-restored`.
            if self.may_lack_keys {
                self.reload(store)?;
            }
            self.pending_write = Some(DriverWrite {
                driver: call.driver,
                sent_at: call.sent_at,
                write: write.clone(),
                stored_done: BTreeMap::new(),
            });
        }
        Ok(())
    }

    /// Checks a batch that the store has just written for a driver. The driver must have the
    /// current epoch, must have continued from the latest batch, and the stored bytes must decode
    /// to its leases.
    pub(crate) fn on_reply(
        &mut self,
        store: &dyn Metastorage,
        reply: &StoreReply,
        counts: &CheckCounts,
    ) -> CheckResult {
        let StoreReply::Written { revision, .. } = reply else {
            self.pending_write = None;
            return Ok(());
        };
        let Some(pending) = &mut self.pending_write else {
            return Ok(());
        };
        let write = &pending.write;
        if write.cause.handed_over > 0
            && let Some(entry) = store.get(DONE_KEY, None)?
            && entry.mod_revision == *revision
        {
            pending.stored_done =
                decode_done(&entry).map_err(|error| unreadable(*revision, &error.to_string()))?;
        }
        let name = Process::Driver(pending.driver);
        self.writes += 1;
        counts.count(Invariant::NoLostUpdate);
        if write.epoch.revision != self.epoch {
            let first = format!("the current epoch was {}", self.epoch);
            let second = format!(
                "{name} stored revision {revision} in epoch {}",
                write.epoch.revision
            );
            return check_failed(Invariant::NoLostUpdate, None, first, second);
        }
        let delta_log = &write.delta_log;
        // A restore has left leases that the checker can't read, so it does not know the store's
        // latest batch. It therefore trusts that this write continues the right one. See the
        // scenario `restore-brings-back-damaged-leases`.
        if mem::take(&mut self.is_latest_unknown) {
            self.latest = StoredBatch::of(write.previous_revision, delta_log);
        }
        let snapshot = self.latest.snapshot_revision;
        let deltas = self.latest.delta_index;
        // The write must continue the latest stored batch. Comparing the snapshot and the number of
        // deltas is not enough for that, because a renewal can overwrite the last delta and so
        // change neither. The revision is therefore compared too.
        let last = self.latest.revision;
        let previous = write.previous_revision;
        if delta_log.snapshot_revision() != snapshot
            || delta_log.delta_index() != deltas
            || previous != last
        {
            let first = format!(
                "the store contained snapshot {snapshot} with {deltas} deltas, up to revision {last}"
            );
            let second = format!(
                "{name} stored revision {revision}, which derives from snapshot {} with {} \
                     deltas, up to revision {previous}",
                delta_log.snapshot_revision(),
                delta_log.delta_index()
            );
            return check_failed(Invariant::NoLostUpdate, None, first, second);
        }
        // After a fault has deleted or damaged keys, a new snapshot makes the leases readable
        // again, but a new delta does not. The conditions of a driver's write verify that the last
        // stored delta exists, but don't look at older deltas. So storing a delta is a violation
        // only if that last delta is missing.
        self.may_lack_keys = self.may_lack_keys && write.record_kind == RecordKind::Delta;
        if self.may_lack_keys && deltas > 0 && store.get(&delta_key(deltas), None)?.is_none() {
            let first = format!("delta {deltas} was gone");
            let second = format!("{name} stored the next delta at revision {revision}");
            return check_failed(Invariant::NoLostUpdate, None, first, second);
        }
        self.may_lack_keys = self.may_lack_keys && if_intact(records::read(store, None))?.is_none();
        // A fault has deleted or damaged the snapshot or an earlier delta, and the driver has added
        // a delta without noticing that. The checker can't read the new batch from the store, so it
        // keeps the driver's copy to compare with what the nodes receive. See the scenario
        // `restore-brings-back-damaged-leases`.
        if self.may_lack_keys {
            self.unreadable_batch = Some(StoredBatch {
                revision: *revision,
                snapshot_revision: snapshot,
                delta_index: delta_log.next_index(&write.changed),
                batch: write.batch.clone(),
                previous_history: Vec::new(),
            });
            return Ok(());
        }
        if is_exhaustive(self.writes, write.batch.len()) {
            counts.count(Invariant::EncodingRoundTrip);
            let stored = read_back(store, *revision)?;
            compare(*revision, &write.batch, stored.delta_log.batch())?;
        }
        Ok(())
    }

    /// Checks a driver's report that its last batch was stored at `revision`. If the store's latest
    /// batch has that revision, it must contain the leases that the driver has sent.
    pub(crate) fn on_acknowledged(&self, driver: usize, revision: Revision) -> CheckResult {
        // A batch from before a loss of writes is not compared, because the store may have used its
        // revision again for other leases.
        let sent = self.sent.get(&driver).filter(|sent| {
            sent.time.time() > self.lost_until && sent.batch.len() <= MAX_EXHAUSTIVE_LEASES
        });
        if revision != self.latest.revision
            || sent.is_none_or(|sent| sent.batch == self.latest.batch)
        {
            return Ok(());
        }
        let first = format!(
            "{} takes revision {revision} for its batch",
            Process::Driver(driver)
        );
        let second = "that revision has other leases";
        check_failed(Invariant::NoLostUpdate, None, first, second)
    }

    /// Reads the batch that the fault `concurrent-write` has just stored, to compare it with what
    /// the watch delivers.
    pub(crate) fn on_concurrent_write(&mut self, store: &dyn Metastorage) -> CheckResult {
        self.pending_write = None;
        self.concurrent_write = Some(read_back(store, 0)?.delta_log);
        Ok(())
    }

    /// Checks a batch that the store's watch has delivered, and makes it the latest.
    pub(crate) fn on_stored(
        &mut self,
        cluster: &Cluster,
        update: &LeaseUpdate,
        message_log: &MessageLog,
        counts: &CheckCounts,
    ) -> CheckResult {
        // After a restore or a loss of keys, the store's watch can read the leases again, and
        // deliver a batch although nothing was written. There is nothing to check then, because
        // `reload` has already taken that batch from the store.
        if self.lost_until > ClusterTime::ZERO
            && self.pending_write.is_none()
            && self.concurrent_write.is_none()
        {
            return Ok(());
        }
        if update.revision <= self.latest.revision {
            let first = format!("the watch had delivered revision {}", self.latest.revision);
            let second = format!("revision {} followed", update.revision);
            return check_failed(Invariant::NoLostUpdate, None, first, second);
        }
        let write = self.pending_write.take();
        let concurrent_write = self.concurrent_write.take();
        let is_exhaustive = is_exhaustive(self.writes, update.batch.len());
        if let Some(write) = write.as_ref().filter(|_| is_exhaustive) {
            compare(update.revision, &write.write.batch, &update.batch)?;
        }
        if let Some(delta_log) = &concurrent_write {
            compare(update.revision, delta_log.batch(), &update.batch)?;
        }
        let (snapshot_revision, delta_index) = match (&write, concurrent_write) {
            (Some(DriverWrite { write, .. }), _) if write.record_kind == RecordKind::Delta => (
                self.latest.snapshot_revision,
                write.delta_log.next_index(&write.changed),
            ),
            (None, Some(delta_log)) => (delta_log.snapshot_revision(), delta_log.delta_index()),
            _ => (update.revision, 0),
        };
        let previous_history = self.check_transitions(
            cluster,
            update,
            write.as_ref(),
            is_exhaustive,
            message_log,
            counts,
        )?;
        let latest = StoredBatch {
            revision: update.revision,
            snapshot_revision,
            delta_index,
            batch: update.batch.clone(),
            previous_history,
        };
        self.previous_batches
            .push_back(mem::replace(&mut self.latest, latest));
        Ok(())
    }

    /// Checks how each lease has changed since the latest batch, and records the replaced and
    /// removed leases in `self.history`. Returns the entries of `self.history` that it has
    /// overwritten, so that they can be put back if a crash of the store undoes this batch.
    fn check_transitions(
        &mut self,
        cluster: &Cluster,
        update: &LeaseUpdate,
        write: Option<&DriverWrite>,
        is_exhaustive: bool,
        message_log: &MessageLog,
        counts: &CheckCounts,
    ) -> Result<Vec<(GroupId, Option<GroupHistory>)>, CheckFailure> {
        let rules = cluster.scenario().rules();
        let skew = cluster.first_scenario().timings.max_skew;
        let until = rules.prolongable_until(self.latest.batch.common_expiration(), skew);
        check_common_expiration(&self.latest.batch, update, write, until)?;
        let mut previous_history = Vec::new();
        for group in groups_to_check(&self.latest.batch, update, write, is_exhaustive) {
            let old = lease(&self.latest.batch, group);
            let new = lease(&update.batch, group);
            let history = self.history.get(&group);
            let transition = Transition {
                group,
                old: &old,
                new: &new,
                history,
                write,
                message_log,
                skew,
                longest_skew: self.longest_skew,
                rules,
                counts,
            };
            transition.check()?;
            if old.as_ref().map(|old| old.start) == new.as_ref().map(|new| new.start) {
                continue;
            }
            if let Some(old) = old {
                previous_history.push((group, history.cloned()));
                let history = self.history.get_or_insert_with(group, Default::default);
                history.latest_start = history.latest_start.max(Some(old.start));
                if old.accepted {
                    history.last_accepted = Some(old);
                }
            }
        }
        Ok(previous_history)
    }

    /// Drops the oldest batches if more than `MAX_DURABLE_BATCHES` are kept. Batches after the
    /// revision `durable` always stay, because a crash of the store can still undo them.
    pub(crate) fn on_durable(&mut self, durable: Revision) {
        let is_durable = |batch: &StoredBatch| batch.revision <= durable;
        while self.previous_batches.len() > MAX_DURABLE_BATCHES
            && self.previous_batches.front().is_some_and(is_durable)
        {
            self.previous_batches.pop_front();
        }
    }

    /// Undoes the batches after the revision `kept`, which the store has lost in a crash. Then
    /// checks that the store really contains the batch that is left.
    pub(crate) fn on_store_crash(
        &mut self,
        store: &dyn Metastorage,
        kept: Revision,
    ) -> CheckResult {
        self.pending_write = None;
        // A restore or a loss of keys has cleared `previous_batches`, so the checker can't work out
        // which batch the crash must leave. It accepts whatever the store contains. The scenario
        // `two-restores` reaches this.
        if self.lost_until > ClusterTime::ZERO {
            return self.reload(store);
        }
        // The crash has lost the batches that the store had not yet written to disk. See the test
        // `cluster_recovers_when_the_store_loses_unsynced_writes`.
        while self.latest.revision > kept {
            let previous = self.previous_batches.pop_back().unwrap_or_default();
            let undone = mem::replace(&mut self.latest, previous);
            for (group, history) in undone.previous_history {
                match history {
                    Some(history) => self.history.insert(group, history),
                    None => self.history.remove(&group),
                };
            }
        }
        if self.latest.revision == 0 {
            return Ok(());
        }
        let stored = read_back(store, kept)?;
        if stored.revision != self.latest.revision {
            let first = format!("the batch of revision {} was synced", self.latest.revision);
            let second = format!(
                "after a crash the latest batch has revision {}",
                stored.revision
            );
            return check_failed(Invariant::NothingLost, None, first, second);
        }
        compare(kept, &self.latest.batch, stored.delta_log.batch())
    }

    /// Checks the leases that a node receives from a driver: they must be those stored at the same
    /// revision.
    pub(crate) fn check_received(
        &self,
        cluster: &Cluster,
        index: usize,
        id: NodeId,
        update: &LeaseUpdate,
        counts: &CheckCounts,
    ) -> CheckResult {
        // The node's batch was written before the last restore or loss of keys. The checker has
        // discarded its copies of such batches, so it has nothing to compare this one with. The
        // scenario `lost-leases` reaches this.
        if update.time.time() <= self.lost_until {
            return Ok(());
        }
        if cluster
            .nodes()
            .get(index)
            .is_none_or(|node| !node.uses_push)
        {
            return Ok(());
        }
        let unreadable_batch = self
            .unreadable_batch
            .iter()
            .filter(|unreadable_batch| unreadable_batch.revision > self.latest.revision);
        let mut newest_first = unreadable_batch
            .chain([&self.latest])
            .chain(self.previous_batches.iter().rev());
        let stored = newest_first.find(|stored| stored.revision <= update.revision);
        // The checker has no copy of so old a batch, for example because it has discarded its
        // copies after a fault damaged a key. The test
        // `damage_ends_no_driver_and_only_that_of_the_leases_costs_any` reaches this.
        let Some(stored) = stored else {
            return Ok(());
        };
        let revision = update.revision;
        let name = cluster.name_of(Process::Node(index));
        if stored.revision != revision {
            let first = format!("no batch was stored at revision {revision}");
            let second = format!("{name} received leases of this revision");
            return check_failed(Invariant::NodeViewMatchesStore, None, first, second);
        }
        let is_large = stored.batch.len() > MAX_EXHAUSTIVE_LEASES;
        if is_large && !revision.is_multiple_of(REVISION_INTERVAL) {
            return Ok(());
        }
        counts.count(Invariant::NodeViewMatchesStore);
        if compared_rows(&stored.batch, id).eq(compared_rows(&update.batch, id)) {
            return Ok(());
        }
        let stored = leases_of(&stored.batch, id);
        let received = leases_of(&update.batch, id);
        let mut groups = stored.keys().chain(received.keys());
        let Some(group) = groups.find(|group| stored.get(group) != received.get(group)) else {
            return Ok(());
        };
        let first = format!(
            "revision {revision} contains {}",
            describe_lease(stored.get(group))
        );
        let second = format!("{name} received {}", describe_lease(received.get(group)));
        check_failed(Invariant::NodeViewMatchesStore, Some(*group), first, second)
    }
}

/// Whether to check all leases of a batch, instead of only the changed ones. `writes` is the number
/// of batches so far. A small batch is always checked completely, and a large one only now and
/// then.
pub(super) fn is_exhaustive(writes: u64, leases: usize) -> bool {
    leases <= MAX_EXHAUSTIVE_LEASES
        || writes.is_power_of_two()
        || writes.is_multiple_of(leases as u64 / LEASES_PER_WRITE)
}

/// The leases of one holder, each as a tuple of its fields. Comparing these tuples is much faster
/// than building each [`Lease`].
fn compared_rows(batch: &LeaseBatch, holder: NodeId) -> impl Iterator<Item = impl PartialEq> {
    let dictionary = batch.dictionary();
    let rows = batch
        .rows()
        .iter()
        .filter(move |row| batch.holder_id(row) == holder);
    rows.map(move |row| {
        let (_, name) = dictionary.node(row.holder());
        let candidate = row.candidate().map(|candidate| dictionary.name(candidate));
        (
            row.id(),
            row.expiration(batch.common_expiration()),
            row.is_accepted(),
            row.is_prolongable(),
            name,
            candidate,
        )
    })
}

fn leases_of(batch: &LeaseBatch, holder: NodeId) -> GroupMap<Lease> {
    let rows = batch
        .rows()
        .iter()
        .filter(|row| batch.holder_id(row) == holder);
    rows.map(|row| (row.group(), batch.lease(row))).collect()
}

fn lease(batch: &LeaseBatch, group: GroupId) -> Option<Lease> {
    batch.get(group).map(|row| batch.lease(row))
}

/// Reads the latest batch from the store, and fails if there is none or it can't be decoded.
/// `revision` is only used in the text of that failure.
fn read_back(store: &dyn Metastorage, revision: Revision) -> Result<StoredState, CheckFailure> {
    match records::read(store, None) {
        Ok(Some(state)) => Ok(state),
        Ok(None) => Err(unreadable(revision, "there is no record")),
        Err(error) => Err(unreadable(revision, &error.to_string())),
    }
}

fn unreadable(revision: Revision, reason: &str) -> CheckFailure {
    CheckFailure {
        invariant: Invariant::EncodingRoundTrip,
        group: None,
        first: format!("revision {revision} was written"),
        second: format!("the stored leases can't be read: {reason}"),
    }
}

/// Checks that two batches contain the same leases.
fn compare(revision: Revision, expected: &LeaseBatch, found: &LeaseBatch) -> CheckResult {
    if expected == found {
        return Ok(());
    }
    let rows = expected.rows().iter().chain(found.rows());
    let mut groups = rows.map(|row| row.group());
    let Some(group) = groups.find(|group| lease(expected, *group) != lease(found, *group)) else {
        let first = format!("revision {revision} was written");
        let second = "its batch differs from the expected one, though no lease does";
        return check_failed(Invariant::EncodingRoundTrip, None, first, second);
    };
    let expected = lease(expected, group);
    let found = lease(found, group);
    let first = format!(
        "revision {revision} should contain {}",
        describe_lease(expected.as_ref())
    );
    let second = format!("it contains {}", describe_lease(found.as_ref()));
    check_failed(Invariant::EncodingRoundTrip, Some(group), first, second)
}
