//! [`StoreModel`]: checks each stored batch against the previous one and against the driver's
//! request, and the leases that drivers send to nodes against the stored ones.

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
use crate::cluster::event::WatchedBatch;

/// Average number of leases checked per write. A batch with more than [`MAX_EXHAUSTIVE_LEASES`] is
/// checked completely at writes 1, 2, 4, 8 and so on, and at regular intervals that give this
/// average.
const LEASES_PER_WRITE: u64 = 32;

/// Number of earlier batches kept even if no crash can bring them back. Drivers may still send
/// their leases to nodes.
const MAX_DURABLE_BATCHES: usize = 256;

/// If a batch has more than [`MAX_EXHAUSTIVE_LEASES`], the leases that nodes receive are checked
/// only at revisions divisible by this number.
const REVISION_INTERVAL: Revision = 16;

/// The leases that the store must contain, and the history of each group.
#[derive(Debug, Default)]
pub(crate) struct StoreModel {
    /// The largest maximum skew that may be in force.
    pub longest_skew: Duration,
    latest: StoredBatch,
    /// The batches before the latest, oldest first.
    earlier: VecDeque<StoredBatch>,
    history: GroupMap<GroupHistory>,
    /// The driver's write that the store is executing.
    pending_write: Option<DriverWrite>,
    /// Revision of the epoch before the pending write.
    epoch: Revision,
    /// The stored log after a write that was not a driver's, until the watch delivers it.
    concurrent_write: Option<DeltaLog>,
    writes: u64,
    /// Batches with a time up to this one may be lost.
    lost_until: ClusterTime,
    /// Whether a crash may undo a deletion of keys, or keys are missing.
    is_incomplete: bool,
    /// Whether the store was restored to a state with missing keys. Only the next write shows
    /// which batch that is.
    is_latest_unknown: bool,
    /// The last delta that was stored while keys were missing, as its driver wrote it. The watch
    /// may fail to read it.
    unread: Option<StoredBatch>,
    /// For each driver, the newest batch that it has sent to the store: the true time of sending,
    /// and the time in the batch.
    sent: BTreeMap<usize, (ClusterTime, HybridTimestamp, LeaseBatch)>,
}

#[derive(Debug, Default)]
struct StoredBatch {
    revision: Revision,
    snapshot_revision: Revision,
    delta_index: u64,
    batch: LeaseBatch,
    /// The history of the changed groups before this batch. If a crash undoes the write, that
    /// history is restored.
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
    /// The model of a store whose only batch is this snapshot.
    pub(crate) fn with_snapshot(watched: &WatchedBatch) -> Self {
        let revision = watched.update.revision;
        Self {
            latest: StoredBatch {
                revision,
                snapshot_revision: revision,
                batch: watched.update.batch.clone(),
                ..StoredBatch::default()
            },
            ..Self::default()
        }
    }

    /// Handles a loss of writes. The model continues from what is left in the store, as the drivers
    /// do.
    pub(crate) fn on_writes_lost(
        &mut self,
        cluster: &Cluster,
        store: &dyn Metastorage,
    ) -> CheckResult {
        self.lost_until = cluster.now() + cluster.first_scenario().clock_bound();
        self.reload(store)
    }

    fn reload(&mut self, store: &dyn Metastorage) -> CheckResult {
        self.earlier.clear();
        self.history.clear();
        self.is_incomplete = true;
        let last = store.revision()?;
        let unread = self
            .unread
            .take()
            .filter(|unread| unread.revision > self.latest.revision && last >= unread.revision);
        if let Some(unread) = unread {
            self.latest = unread;
        }
        self.is_latest_unknown |= last < self.latest.revision;
        // A restore can bring back damaged leases that a driver had deleted.
        self.is_latest_unknown |= self.latest.revision == 0;
        // If keys are missing, the active driver may not have noticed. It can continue as long as
        // its last delta exists.
        if let Some(state) = if_intact(records::read(store, None))? {
            let StoredState {
                revision,
                delta_log,
                ..
            } = state.unwrap_or_default();
            self.is_latest_unknown = false;
            self.latest = StoredBatch::of(revision, &delta_log);
        }
        Ok(())
    }

    /// The last lease of a group that was accepted and has ended. `None` if the store may have lost
    /// the grant of the lease that starts at `next_start`: that one followed other leases than the
    /// stored ones.
    pub(crate) fn last_accepted_lease(
        &self,
        group: GroupId,
        next_start: HybridTimestamp,
    ) -> Option<&Lease> {
        let last = self.history.get(&group)?.last_accepted.as_ref();
        last.filter(|_| next_start.time() > self.lost_until)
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
                .is_none_or(|(at, ..)| *at <= call.sent_at)
            {
                self.sent
                    .insert(call.driver, (call.sent_at, write.time, write.batch.clone()));
            }
            // A driver may have deleted the remains, or a crash may have undone a deletion.
            if self.is_incomplete {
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

    /// Checks a batch that the store has just written for a driver.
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
        let Some(DriverWrite {
            driver,
            write,
            stored_done,
            ..
        }) = &mut self.pending_write
        else {
            return Ok(());
        };
        if write.cause.handed_over > 0
            && let Some(entry) = store.get(DONE_KEY, None)?
            && entry.mod_revision == *revision
        {
            *stored_done =
                decode_done(&entry).map_err(|error| unreadable(*revision, &error.to_string()))?;
        }
        let (driver, write) = (&*driver, &*write);
        let name = Process::Driver(*driver);
        self.writes += 1;
        counts.count(Invariant::NoLostUpdate);
        if write.epoch.revision != self.epoch {
            return check_failed(
                Invariant::NoLostUpdate,
                None,
                format!("the current epoch was {}", self.epoch),
                format!(
                    "{name} stored revision {revision} in epoch {}",
                    write.epoch.revision
                ),
            );
        }
        let delta_log = &write.delta_log;
        if mem::take(&mut self.is_latest_unknown) {
            self.latest = StoredBatch::of(write.previous_revision, delta_log);
        }
        let snapshot = self.latest.snapshot_revision;
        let deltas = self.latest.delta_index;
        // A renewal can replace the last delta, so the number of deltas does not identify the
        // state.
        let last = self.latest.revision;
        let previous = write.previous_revision;
        if (
            delta_log.snapshot_revision(),
            delta_log.delta_index(),
            previous,
        ) != (snapshot, deltas, last)
        {
            return check_failed(
                Invariant::NoLostUpdate,
                None,
                format!(
                    "the store contained snapshot {snapshot} with {deltas} deltas, up to revision {last}"
                ),
                format!(
                    "{name} stored revision {revision}, which derives from snapshot {} with {} \
                     deltas, up to revision {previous}",
                    delta_log.snapshot_revision(),
                    delta_log.delta_index()
                ),
            );
        }
        // A delta may follow its predecessor although an earlier one was deleted.
        self.is_incomplete = self.is_incomplete && write.record_kind == RecordKind::Delta;
        if self.is_incomplete && deltas > 0 && store.get(&delta_key(deltas), None)?.is_none() {
            return check_failed(
                Invariant::NoLostUpdate,
                None,
                format!("delta {deltas} was gone"),
                format!("{name} stored the next delta at revision {revision}"),
            );
        }
        self.is_incomplete = self.is_incomplete && if_intact(records::read(store, None))?.is_none();
        if self.is_incomplete {
            self.unread = Some(StoredBatch {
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

    /// Checks a write that a driver takes for stored at a revision.
    pub(crate) fn on_acknowledged(&self, driver: usize, revision: Revision) -> CheckResult {
        let sent = self.sent.get(&driver).filter(|(_, time, batch)| {
            time.time() > self.lost_until && batch.len() <= MAX_EXHAUSTIVE_LEASES
        });
        if revision != self.latest.revision
            || sent.is_none_or(|(.., batch)| *batch == self.latest.batch)
        {
            return Ok(());
        }
        check_failed(
            Invariant::NoLostUpdate,
            None,
            format!(
                "{} takes revision {revision} for its batch",
                Process::Driver(driver)
            ),
            "that revision has other leases",
        )
    }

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
        if self.lost_until > ClusterTime::ZERO
            && self.pending_write.is_none()
            && self.concurrent_write.is_none()
        {
            return Ok(());
        }
        if update.revision <= self.latest.revision {
            return check_failed(
                Invariant::NoLostUpdate,
                None,
                format!("the watch had delivered revision {}", self.latest.revision),
                format!("revision {} followed", update.revision),
            );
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
        self.earlier
            .push_back(mem::replace(&mut self.latest, latest));
        Ok(())
    }

    /// Checks what has changed since the latest batch, and adds ended leases to the history.
    /// Returns the previous history of the groups concerned.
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

    /// Records that the store can't lose the revisions up to `durable` any more.
    pub(crate) fn on_durable(&mut self, durable: Revision) {
        let is_durable = |batch: &StoredBatch| batch.revision <= durable;
        while self.earlier.len() > MAX_DURABLE_BATCHES
            && self.earlier.front().is_some_and(is_durable)
        {
            self.earlier.pop_front();
        }
    }

    /// Handles a crash in which the store has lost all revisions after `kept`.
    pub(crate) fn on_store_crash(
        &mut self,
        store: &dyn Metastorage,
        kept: Revision,
    ) -> CheckResult {
        self.pending_write = None;
        if self.lost_until > ClusterTime::ZERO {
            return self.reload(store);
        }
        while self.latest.revision > kept {
            let previous = self.earlier.pop_back().unwrap_or_default();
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
            return check_failed(
                Invariant::NothingLost,
                None,
                format!("the batch of revision {} was synced", self.latest.revision),
                format!(
                    "after a crash the latest batch has revision {}",
                    stored.revision
                ),
            );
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
        if update.time.time() <= self.lost_until {
            return Ok(());
        }
        if !cluster
            .nodes()
            .get(index)
            .is_some_and(|node| node.uses_push())
        {
            return Ok(());
        }
        let unread = self
            .unread
            .iter()
            .filter(|unread| unread.revision > self.latest.revision);
        let mut newest_first = unread
            .chain([&self.latest])
            .chain(self.earlier.iter().rev());
        let stored = newest_first.find(|stored| stored.revision <= update.revision);
        let Some(stored) = stored else {
            return Ok(());
        };
        let revision = update.revision;
        let name = cluster.name_of(Process::Node(index));
        if stored.revision != revision {
            return check_failed(
                Invariant::NodeViewMatchesStore,
                None,
                format!("no batch was stored at revision {revision}"),
                format!("{name} received leases of this revision"),
            );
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
        check_failed(
            Invariant::NodeViewMatchesStore,
            Some(*group),
            format!(
                "revision {revision} contains {}",
                describe_lease(stored.get(group))
            ),
            format!("{name} received {}", describe_lease(received.get(group))),
        )
    }
}

/// Whether to check all leases of the write with this number.
pub(super) fn is_exhaustive(writes: u64, leases: usize) -> bool {
    leases <= MAX_EXHAUSTIVE_LEASES
        || writes.is_power_of_two()
        || writes.is_multiple_of(leases as u64 / LEASES_PER_WRITE)
}

/// The fields of a node's leases. Comparing these is much faster than building each [`Lease`].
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

/// Reads the stored batch after the write of `revision`.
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
        return check_failed(
            Invariant::EncodingRoundTrip,
            None,
            format!("revision {revision} was written"),
            "its batch differs from the expected one, though no lease does",
        );
    };
    let expected = lease(expected, group);
    let found = lease(found, group);
    check_failed(
        Invariant::EncodingRoundTrip,
        Some(group),
        format!(
            "revision {revision} should contain {}",
            describe_lease(expected.as_ref())
        ),
        format!("it contains {}", describe_lease(found.as_ref())),
    )
}
