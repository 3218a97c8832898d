//! Computes the [`Status`]: the totals of the process, the leases that are held, and the error that
//! `/healthz` reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use leasehold_embed::clock::monotonic as now;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::ids::{GroupKind, NodeId, NodeName};
use leasehold_format::model::time::{ClusterTime, DurationExt, LocalTime, SignedDuration};
use leasehold_metadata::records::request::{StoreReply, StoreRequest};
use tracing::{info, warn};

use crate::commit_times::CommitHistograms;
use crate::metrics::observe;
use crate::missing_nodes::MissingNodes;
use crate::settings::ProcessSettings;
use crate::state_machine::{LeasesByHolder, StateMachine};
use crate::status::{FirstAllServed, NodeState, Status};
use crate::store_client::CompletedCall;
use crate::view::{MAX_STALL, View};

/// Lease intervals after which a cluster that has not served any group yet counts as degraded.
const MAX_START_INTERVALS: u32 = 3;

/// Writes the status into the view, and keeps what the state machine does not know of it.
pub(crate) struct StatusWriter {
    view: Arc<View>,
    started_at: Instant,
    /// Why the store has refused a write, until any process has written again.
    pub(super) store_error: Option<String>,
    /// When the first request since the store's last answer was sent, or `None` if there was none.
    /// It shows for how long the store has been silent.
    unanswered_since: Option<Instant>,
    /// Whether all groups have been served at some time.
    pub(super) has_served_all: bool,
    missing_nodes: MissingNodes,
    /// Latest id and number of starts of each node.
    starts: BTreeMap<NodeName, (NodeId, u64)>,
    commits: CommitHistograms,
}

impl StatusWriter {
    pub(super) fn new(view: Arc<View>) -> Self {
        Self {
            view,
            started_at: now(),
            store_error: None,
            unanswered_since: None,
            has_served_all: false,
            missing_nodes: MissingNodes::default(),
            starts: BTreeMap::new(),
            commits: CommitHistograms::new(),
        }
    }

    pub(super) fn show_settings(&self, settings: Arc<ProcessSettings>) {
        let store = settings.cluster.store;
        self.view.set_settings(settings);
        self.view
            .update_status(|status| status.set_store_settings(&store));
    }

    /// Counts the starts of a node.
    pub(super) fn on_node_up(&mut self, name: &NodeName, id: NodeId) {
        // A node that connects again under the same id has not started again.
        let before = self.starts.get(name);
        if before.is_none_or(|(last, _)| *last != id) {
            let starts = before.map_or(0, |(_, starts)| *starts) + 1;
            self.starts.insert(name.clone(), (id, starts));
        }
    }

    /// Starts the timer for `silence_error`, unless it is running. Only requests that a driver
    /// repeats until it has an answer start it.
    pub(crate) fn on_call(&mut self, request: &StoreRequest) {
        if matches!(
            request,
            StoreRequest::ReadRecord | StoreRequest::SwapRecord(_) | StoreRequest::Write(_)
        ) {
            self.unanswered_since.get_or_insert_with(now);
        }
    }

    /// An error message if the store has not answered a real driver for too long. `store_error`
    /// does not cover this, because a store that hangs refuses nothing, and a standby may not write
    /// at all.
    fn silence_error(&self, cluster: &dyn StateMachine) -> Option<String> {
        let since = self.unanswered_since.filter(|_| !cluster.is_simulated())?;
        let silence = since.elapsed();
        let timings = cluster.cluster_settings().timings;
        let limit = timings.due_within().max(MAX_STALL);
        (silence > limit).then(|| format!("the store has not answered for {} s", silence.as_secs()))
    }

    /// Shows whether the store accepts writes, and records how long a batch write took.
    pub(crate) fn on_call_completed(&mut self, completed: &CompletedCall) {
        let reply = &completed.reply;
        if !matches!(reply, StoreReply::Unknown(_) | StoreReply::Unavailable(_)) {
            self.unanswered_since = None;
        }
        match reply {
            StoreReply::Unknown(_) => {}
            // These replies don't show whether the store accepts writes. For example, reads and
            // deletions succeed even on a full disk.
            StoreReply::Read(_)
            | StoreReply::Record(_)
            | StoreReply::Outages(_)
            | StoreReply::Conflict(_)
            | StoreReply::Unencodable(_) => {}
            _ if completed.is_optional => {}
            StoreReply::Unavailable(reason) => self.set_store_error(Some(reason)),
            _ => self.set_store_error(None),
        }
        if let Some(write) = completed.write.as_ref().filter(|write| write.is_stored()) {
            let metrics = self.view.metrics();
            observe(&metrics.encode_time, write.encode_time);
            observe(&metrics.store_time, write.store_time);
            self.commits.add(
                write.encode_time,
                write.store_time,
                write.has_simulated_delay,
            );
        }
    }

    pub(super) fn set_store_error(&mut self, error: Option<&str>) {
        if self.store_error.as_deref() == error {
            return;
        }
        match (&self.store_error, error) {
            (None, Some(error)) => warn!("the store refuses writes: {error}"),
            (Some(_), None) => info!("the store accepts writes again"),
            _ => {}
        }
        self.store_error = error.map(str::to_owned);
        self.view.update_status(|status| {
            status.store_error.clone_from(&self.store_error);
            // Only the next refresh may clear `error`, because the cluster can have other errors
            // too.
            if self.store_error.is_some() {
                status.error.clone_from(&self.store_error);
            }
        });
    }

    /// Computes the status again. `accepted` counts the accepted leases of the latest batch,
    /// including expired ones.
    pub(super) fn update(&mut self, cluster: &mut dyn StateMachine, accepted: &LeasesByHolder) {
        let view = Arc::clone(&self.view);
        let leases = view.leases();
        view.update_status(|status| {
            self.write_status(status, cluster, leases.as_deref(), accepted);
        });
        cluster.write_peers(&view);
        // Another driver may have changed the settings.
        let settings = cluster.process_settings();
        if !Arc::ptr_eq(&settings, &view.settings()) {
            self.show_settings(settings);
        }
    }

    fn write_status(
        &mut self,
        status: &mut Status,
        cluster: &mut dyn StateMachine,
        leases: Option<&LeaseUpdate>,
        accepted: &LeasesByHolder,
    ) {
        status.time = cluster.cluster_time(cluster.now()).millis();
        status.elapsed_ms = (cluster.now() - cluster.started_at()).millis();
        status.real_us = self.started_at.elapsed().micros();
        status.tables = cluster.catalog().tables().count(GroupKind::Table);
        status.groups = cluster.catalog().tables().group_count();

        let metrics = self.view.metrics();
        let writes = |result| metrics.writes.get_or_create(&[("result", result)]).get();
        status.granted = metrics.granted.get();
        status.expired = metrics.expired.get();
        status.renewals = metrics.renewals.get();
        status.writes_unconfirmed = ["conflict", "unknown", "failed"].map(writes).iter().sum();
        status.snapshot_bytes = metrics.snapshot_bytes.get();
        status.delta_bytes = metrics.delta_bytes.get();
        status.commit_times = self.commits.times(self.view.store().defers_sync());

        let mut held = None;
        if let Some(update) = leases {
            status.revision = update.revision;
            status.leases = update.batch.len() as u64;
            held = held_at(&update.batch, status.cluster_time());
            status.overdue_margin_ms =
                overdue_margin(cluster, &update.batch, status.cluster_time())
                    .map(SignedDuration::millis);
        }
        let held = held.as_ref().unwrap_or(accepted);
        status.accepted = held.values().sum();
        status.broken_assumptions = cluster.broken_assumptions();
        status.error = None;
        let unserved_since = cluster.write_status(status, held);
        if !self.has_served_all && status.groups > 0 && status.served == status.groups {
            self.has_served_all = true;
            let served_at = cluster.first_all_served_at().unwrap_or(cluster.now());
            status.first_all_served = Some(FirstAllServed {
                elapsed_ms: (served_at - cluster.started_at()).millis(),
                real_us: status.real_us,
            });
        }
        for node in &mut status.nodes {
            node.starts += self.starts.get(&node.name).map_or(0, |(_, starts)| *starts);
        }
        if !cluster.is_simulated() {
            let lease_interval = cluster.cluster_settings().timings.lease_interval;
            self.missing_nodes.check(status, lease_interval);
        }
        status.store_error = self
            .store_error
            .clone()
            .or_else(|| self.silence_error(cluster));
        let error = status.store_error.clone().or(status.error.take());
        status.error = error.or_else(|| serving_error(status, cluster, accepted, unserved_since));
    }
}

/// The error for the status if no group is served. `None` if some groups are served, if there
/// are none, or while a simulation grants its first leases.
fn serving_error(
    status: &Status,
    cluster: &dyn StateMachine,
    accepted: &LeasesByHolder,
    unserved_since: Option<LocalTime>,
) -> Option<String> {
    // The leases of the last dropped table expire, but no partition needs them.
    if status.groups == 0 {
        return None;
    }
    if status.without_candidate == status.groups {
        let has_wrong_clock = status
            .nodes
            .iter()
            .any(|node| node.state == NodeState::WrongClock);
        return Some(if has_wrong_clock {
            "no replica is up with a correct clock".to_owned()
        } else {
            "no replica is available".to_owned()
        });
    }
    let timings = &cluster.cluster_settings().timings;
    let interval = timings.lease_interval;
    let is_overdue =
        unserved_since.is_some_and(|since| cluster.now() > since + MAX_START_INTERVALS * interval);
    let is_interrupted = status.outage.is_some_and(|outage| outage.to.is_none());
    let has_accepted = accepted.values().any(|count| *count > 0);
    let error = if has_accepted && status.accepted == 0 && status.served == 0 {
        "all leases have expired"
    } else if status.served + status.unknown == 0 && (is_interrupted || is_overdue) {
        "no partition is served"
    } else if status.served == 0 && !cluster.is_simulated() {
        "no connected node serves a partition"
    } else {
        return None;
    };
    if Duration::from_micros(status.store_us) > timings.due_within() {
        let seconds = status.store_us as f64 / 1e6;
        return Some(format!("slow store: a write took {seconds:.1} s"));
    }
    Some(error.to_owned())
}

/// The margin of a renewal at `time`, if one is overdue: half of the time for it has passed, and
/// some lease needs it.
fn overdue_margin(
    cluster: &dyn StateMachine,
    batch: &LeaseBatch,
    time: ClusterTime,
) -> Option<SignedDuration> {
    let limit = time + cluster.cluster_settings().timings.due_within() / 2;
    // The leases that are renewed have the latest expiration. Those of a lost node expire earlier.
    let mut latest = None;
    for row in batch.rows().iter().filter(|row| row.is_accepted()) {
        let expiration = row.expiration(batch.common_expiration()).time();
        // Normally the first lease ends the search.
        if expiration >= limit {
            return None;
        }
        latest = latest.max(Some(expiration));
    }
    let left = latest?.signed_duration_since(time);
    let mut leases = batch.owned_leases();
    let is_needed = leases.any(|lease| lease.accepted && !cluster.is_planned_end(&lease));
    is_needed.then(|| cluster.margin(left))
}

/// Counts the accepted leases of each holder that are still valid at `time`. Returns `None` if no
/// lease of the batch has expired, so that the caller can use its running counts. A batch has
/// expired leases while nothing new can be stored.
fn held_at(batch: &LeaseBatch, time: ClusterTime) -> Option<LeasesByHolder> {
    batch
        .expirations()
        .find(|expiration| expiration.time() <= time)?;
    let mut held = LeasesByHolder::new();
    for (holder, expiration, count) in batch.accepted_counts() {
        if expiration.time() > time {
            *held.entry(holder).or_default() += count as u64;
        }
    }
    Some(held)
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::time::MILLISECOND;
    use leasehold_format::model::workload::Workload;

    use super::*;

    #[test]
    fn expired_leases_are_not_held() {
        let mut batch = Workload::Steady.with_tables(2);
        let end = batch.common_expiration().time();
        assert_eq!(held_at(&batch, end - MILLISECOND), None);
        assert_eq!(held_at(&batch, end), Some(LeasesByHolder::new()));
        batch.set_common_expiration(batch.common_expiration().plus(Duration::from_millis(2500)));
        assert_eq!(held_at(&batch, end), None);
        let mut leases: Vec<_> = batch.owned_leases().collect();
        leases[0].expiration = leases[0].start.plus(MILLISECOND);
        let batch = LeaseBatch::from_leases(&leases).unwrap();
        let held = held_at(&batch, end).unwrap();
        assert_eq!(held.values().sum::<u64>(), 49);
    }
}
