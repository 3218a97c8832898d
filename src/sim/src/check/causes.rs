//! Checks the invariant `true-causes`: `sizes` explains a large batch only with events that have
//! happened.
//!
//! Any batch can be the largest of a range, so the events of each size record are checked. The
//! truth comes from the stored batches and from the simulation's own events, and never from what a
//! driver believes. A reason counts as true if it has applied at any time of the run, because a
//! lease can be replaced long after it has ended. Any fault excuses an event that calls a node
//! down.

use std::collections::BTreeSet;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::ids::{GroupId, NodeName, ObjectId};
use leasehold_format::model::row::Row;
use leasehold_metadata::catalog::members::MemberState;
use leasehold_metadata::catalog::settings::BalancePolicy;
use leasehold_metadata::records::SizeRecord;
use leasehold_metadata::records::facts::{EndReason, Ending};
use leasehold_metadata::records::request::BatchWrite;
use leasehold_metadata::reports::events::{Event, EventKind};
use leasehold_scenario::Scenario;

use crate::check::fault_model::FaultModel;
use crate::check::stored::is_exhaustive;
use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;
use crate::cluster::event::ClusterEvent;

/// What has happened in the simulation so far.
#[derive(Debug, Default)]
pub(crate) struct CauseCheck {
    /// The tables that the cluster had at the start of the run.
    initial_tables: BTreeSet<ObjectId>,
    /// The partitions that have had an accepted lease since the store last lost writes.
    served_groups: GroupSet,
    stopped_nodes: BTreeSet<NodeName>,
    restarted_nodes: BTreeSet<NodeName>,
    drained_nodes: BTreeSet<NodeName>,
    has_dropped_tables: bool,
    has_moved_replicas: bool,
    has_released_leases: bool,
    /// The number of batches with an event. In a large cluster, only some have their leases
    /// counted.
    batches_with_events: u64,
}

impl CauseCheck {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let groups = cluster.catalog().groups();
        let first_groups = groups.filter(|group| group.partition() == 0);
        Self {
            initial_tables: first_groups.map(ObjectId::from).collect(),
            ..Self::default()
        }
    }

    /// If a restore or a crash of the store loses the first leases of a table, its next leases can
    /// be the first ones again. See the scenarios `restore-undoes-table` and
    /// `crash-loses-first-leases`.
    pub(crate) fn on_writes_lost(&mut self) {
        self.served_groups = GroupSet::default();
    }

    pub(crate) fn on_cluster_event(&mut self, event: &ClusterEvent) {
        match event {
            ClusterEvent::NodeDown(node) => {
                self.stopped_nodes.insert(node.clone());
            }
            ClusterEvent::NodeUp(node) if self.stopped_nodes.contains(&node.name) => {
                self.restarted_nodes.insert(node.name.clone());
            }
            ClusterEvent::MemberState(node, state) => {
                self.has_moved_replicas = true;
                if matches!(state, MemberState::Draining | MemberState::Removing) {
                    self.drained_nodes.insert(node.clone());
                }
            }
            ClusterEvent::TablesDropped(_) => self.has_dropped_tables = true,
            ClusterEvent::ReplicasMoved => self.has_moved_replicas = true,
            ClusterEvent::StopRequested(_) => self.has_released_leases = true,
            _ => {}
        }
    }

    /// Checks the events in the size record of a batch that a driver has stored.
    pub(crate) fn on_batch(
        &mut self,
        cluster: &Cluster,
        write: &BatchWrite,
        size_record: &SizeRecord,
        fault_model: &FaultModel,
        counts: &CheckCounts,
    ) -> CheckResult {
        self.batches_with_events += u64::from(Event::all_of(size_record).next().is_some());
        for event in Event::all_of(size_record) {
            counts.count(Invariant::TrueCauses);
            let reason = event
                .ending
                .and_then(|ending| self.refute_ending(cluster, ending, fault_model));
            if let Some(truth) = self.refute_leases(write, event).or(reason) {
                let revision = size_record.revision;
                let claim = format!("`sizes` says \"{event}\" of revision {revision}");
                return check_failed(Invariant::TrueCauses, None, claim, truth);
            }
        }
        let changed = write.changed.iter();
        let rows = changed.filter_map(|group| write.batch.get(*group));
        self.served_groups
            .extend(rows.filter(|row| row.is_accepted()).map(Row::group));
        Ok(())
    }

    /// Describes the truth, if an event has not happened to as many leases as it says.
    fn refute_leases(&self, write: &BatchWrite, event: Event<'_>) -> Option<String> {
        let batch = &write.batch;
        let (leases, what) = match event.kind {
            EventKind::Tables { created, dropped } => {
                return self.refute_tables(write, event.leases, created, dropped);
            }
            EventKind::Changed => (write.changed.len(), "have changed"),
            _ if !is_exhaustive(self.batches_with_events, batch.len()) => return None,
            EventKind::Offered => {
                let offers = batch.rows().iter().filter(|row| !row.is_accepted());
                (offers.count(), "are not accepted")
            }
            EventKind::NotRenewed => (count_not_renewed(batch), "expire before the others"),
        };
        (event.leases > leases as u64).then(|| format!("{leases} leases {what}"))
    }

    fn refute_tables(
        &self,
        write: &BatchWrite,
        leases: u64,
        created: u64,
        dropped: u64,
    ) -> Option<String> {
        let changed = write.changed.iter().copied();
        let (mut first, mut removed): (Vec<_>, Vec<_>) =
            changed.partition(|group| write.batch.get(*group).is_some());
        first.retain(|group| {
            created > 0
                && !self.initial_tables.contains(&ObjectId::from(*group))
                && !self.served_groups.contains(group)
        });
        removed.retain(|_| dropped > 0 && self.has_dropped_tables);
        let [new_tables, old_tables] = [&first, &removed].map(|groups| count_tables(groups));
        let is_true = leases <= (first.len() + removed.len()) as u64
            && created <= new_tables
            && dropped <= old_tables
            // If all these leases are blamed, so are all their tables.
            && (leases < (first.len() + removed.len()) as u64
                || created + dropped == new_tables + old_tables);
        (!is_true).then(|| {
            format!(
                "the batch has {} first leases of {new_tables} new tables, and removes {} of \
                 {old_tables} dropped ones",
                first.len(),
                removed.len()
            )
        })
    }

    /// Describes the truth, if the reason for which leases are said to end has never applied.
    fn refute_ending(
        &self,
        cluster: &Cluster,
        ending: &Ending,
        fault_model: &FaultModel,
    ) -> Option<String> {
        let node = &NodeName::from(ending.node.as_str());
        // A driver can't tell a node that is down from one that it does not reach in time.
        let is_disturbed = fault_model.has_faults || !fault_model.budgets.can_renew;
        let (is_true, truth) = match ending.reason {
            EndReason::Unknown => return None,
            EndReason::Down => (
                self.stopped_nodes.contains(node) || is_disturbed,
                "the node has always been up",
            ),
            EndReason::Restarted => (
                self.restarted_nodes.contains(node),
                "the node has not restarted",
            ),
            EndReason::Stopping => (
                self.stopped_nodes.contains(node) || fault_model.is_leaving(cluster, node),
                "the node has not been stopped",
            ),
            EndReason::Draining => (
                self.drained_nodes.contains(node),
                "the node has not been drained",
            ),
            EndReason::WrongClock => (
                is_disturbed || may_clocks_seem_wrong(cluster.first_scenario()),
                "the clocks are right, and the network is fast",
            ),
            EndReason::Stalled => (is_disturbed, "there has been no fault"),
            EndReason::Released => (self.has_released_leases, "no lease has been given up"),
            EndReason::Balancing => (
                cluster.scenario().balance.by != BalancePolicy::Off,
                "balancing is off",
            ),
            EndReason::ReplicaMoved => (self.has_moved_replicas, "no replica has moved"),
            EndReason::TableDropped => (self.has_dropped_tables, "no table has been dropped"),
        };
        (!is_true).then(|| truth.to_owned())
    }
}

/// Whether a driver can doubt a clock without any fault. It sees clocks only through messages, so
/// it can't tell their delay from an offset. See the scenario
/// `slow-network-makes-clocks-seem-wrong`.
fn may_clocks_seem_wrong(scenario: &Scenario) -> bool {
    let clocks = &scenario.clocks;
    clocks.drift_ppm > 0
        || clocks.max_offset + scenario.network.max_delay > scenario.timings.max_skew
}

/// The number of accepted leases that expire before the last accepted one.
fn count_not_renewed(batch: &LeaseBatch) -> usize {
    let expiration = |row: &Row| row.expiration(batch.common_expiration());
    let accepted = || batch.rows().iter().filter(|row| row.is_accepted());
    let latest = accepted().map(expiration).max();
    accepted()
        .filter(|row| Some(expiration(row)) < latest)
        .count()
}

/// The number of tables to which these groups belong. The groups must ascend.
fn count_tables(groups: &[GroupId]) -> u64 {
    let tables = groups.chunk_by(|a, b| ObjectId::from(*a) == ObjectId::from(*b));
    tables.count() as u64
}
