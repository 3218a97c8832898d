//! Measures how well a simulated cluster has worked: for how long partitions were unserved, how
//! close the renewals came to the expiration, how much was written, and how evenly the load was
//! spread. A [`MetricsCollector`] observes a run and returns its [`RunMetrics`], which `leasehold
//! check` prints and compares with the scenario's expectations. All times are simulated, so a seed
//! gives the same values on every machine.
//!
//! Interruptions are measured in two ways. The *unserved time* of a partition is what a client
//! would notice. A *lease gap* is the time in which the store has no valid accepted lease for the
//! partition. After a crash of the holder, the unserved time begins at once, but the lease gap only
//! when the lease expires.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hdrhistogram::Histogram;
use leasehold_driver::messages::DriverEvent;
use leasehold_driver::store_call::StoreCall;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::{LeaseChange, LeaseUpdate, earliest_prolonged_expiration};
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, GroupKind, NodeId, NodeName};
use leasehold_format::model::lease::LoadReport;
use leasehold_format::model::time::{ClusterTime, DurationExt, as_micros};
use leasehold_metadata::outages::{MAX_PLANNED_MOVE, Outage};
use leasehold_metadata::records::request::{StoreReply, StoreRequest};
use leasehold_metadata::records::{BATCH_KEY, delta_key};
use leasehold_metastorage::store::Metastorage;
use leasehold_scenario::Action;
use leasehold_sketch::statistics::KeySnapshot;
use serde::Serialize;

use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, Event};
use crate::cluster::network::MessageCounts;
use crate::observer::Observer;
use crate::outages::{LONG, OutageComparison, OutageScore};
use crate::worst_moments::WorstMoments;

/// The measured values of one run, or of many runs together.
///
/// A partition counts as served while a running node has received its accepted lease, and that
/// lease has not expired on the node's clock.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct RunMetrics {
    /// The duration of each interruption of a partition, from the moment at which one node stopped
    /// serving it until the next one began, or until the end of the run. Quick planned moves are
    /// in `planned_moves` instead.
    pub unserved: Distribution,
    /// For each planned move of a lease, such as a handover, how long the partition was unserved.
    /// A move that takes more than a second counts in `unserved` instead, just as a driver would
    /// record it as an outage.
    pub planned_moves: Distribution,
    /// For each partition that exists at the end of the run, the sum of its interruptions in
    /// `unserved`. That is zero for a partition that was never interrupted.
    pub unserved_per_group: Distribution,
    /// How many partitions were unserved when their run ended, including those that were never
    /// served.
    pub unserved_at_end: u64,
    /// How many of `unserved_at_end` were in an outage. A partition is in none if it was only just
    /// created in a working cluster, or if a planned move has only just begun.
    pub open_outages: u64,
    /// For each partition that no node has served during the whole run, how long the partition has
    /// existed. Partitions that are at most one lease interval old are left out, because their
    /// first lease could still be on its way.
    pub never_served: Distribution,
    /// The interruptions of each table and distribution zone, by its kind and id. Those without
    /// any interruption have no entry.
    pub object_outages: BTreeMap<(GroupKind, i32), ObjectOutage>,
    /// The outages that have really happened. The simulator measures their times and partitions at
    /// the nodes, and takes their causes from the driver's outage records. The list is empty if
    /// the metrics combine several runs.
    pub outages: Vec<Outage>,
    /// Number of outages of more than a second, in all runs.
    pub long_outages: u64,
    /// The outages as the drivers have recorded them, which is all that a real cluster could list.
    /// The list is empty if the metrics combine several runs.
    pub recorded_outages: Vec<Outage>,
    /// How well the outages that the drivers have recorded agree with what the nodes really
    /// served.
    pub outage_score: OutageScore,
    /// For each partition, the time from its creation until a node first served it.
    pub first_served: Distribution,
    /// The length of each period in which the store had no valid accepted lease for a partition.
    /// Such a period begins when a lease expires or is removed, and ends when the store announces
    /// the next one. After a crash of the holder, the partition is unserved for longer than this,
    /// because the lease outlives the holder.
    pub lease_gaps: Distribution,
    /// The [margin](leasehold_scenario::Scenario::margin) of each renewal. A negative margin and a
    /// missed renewal both count as 0.
    pub renewal_margins: Distribution,
    /// How many renewals were stored before the expiration, but so late that no margin was left. A
    /// holder with a fast clock may already have stopped serving.
    pub close_renewals: u64,
    /// How many accepted leases were replaced or removed in the store, although their holder was
    /// up and they should have been renewed. Denied leases don't count.
    pub false_expiries: u64,
    /// How often the expiration that most leases share passed before a renewal was stored. Each
    /// time counts once, however many leases expired.
    pub missed_renewals: u64,
    /// How many partitions have lost the majority of their replicas at the end of the run, but not
    /// all of them. Only replicas that vote in the database's consensus protocol count. A real
    /// database could not serve these partitions, but simulated nodes do, because consensus is not
    /// simulated.
    pub without_majority: u64,
    /// The largest number of nodes that were down at the same time. For several runs, it is the
    /// highest value of any run.
    pub most_nodes_down: usize,
    /// Whether the store has lost the majority of its voters at some time, and so has stopped.
    pub has_lost_store_majority: bool,
    /// Whether a partition has lost the majority of its replicas while the store was working, in a
    /// model that needs this majority. Simulated nodes serve such a partition, so its real outage
    /// would be longer than the measured one.
    pub has_lost_group_majority: bool,
    /// How many leases lapsed: their holder was running, but stopped serving because no renewal
    /// had arrived.
    pub expiries: u64,
    /// How often a partition got an accepted lease on another node than before.
    pub holder_changes: u64,
    /// Number of requests to write a batch that the store executed, including repeated ones.
    pub write_requests: u64,
    /// How many batches the drivers have stored, as snapshots or as deltas.
    pub batches: u64,
    /// The total size in bytes of the batches that the drivers have stored, without keys and size
    /// records.
    pub written_bytes: u64,
    /// How many bytes the stored batches would have taken in the `naive` format, for comparison
    /// with `written_bytes`.
    pub naive_bytes: u64,
    /// How many stored batches real Ignite nodes would decode with the wrong holders, which they
    /// do if a batch has too many node ids. This is always 0 in the model `leasehold`.
    pub misread_batches: u64,
    /// The time from the start of a run until the first batch that counts in `misread_batches`.
    /// For several runs, it is the shortest of these times.
    pub first_misread: Option<Duration>,
    /// How often the store refused a driver's batch, because another batch had been stored first.
    pub conflicts: u64,
    /// How often a driver could not tell whether its batch was stored, for example after a
    /// time-out.
    pub unknown_outcomes: u64,
    /// How often a driver's write failed because the store was full or unreachable, or because the
    /// batch was too large.
    pub failed_writes: u64,
    /// How many leases the driver began to move in order to balance the nodes, or to drain one.
    pub moved_leases: u64,
    /// How many operations of the scenario the cluster refused to carry out, such as the removal
    /// of its last node.
    pub refusals: u64,
    /// The error message for the first operation of the scenario that the cluster refused to carry
    /// out. `None` if it refused none.
    pub first_refusal: Option<String>,
    /// How many requests of the simulated clients failed, because no node served them.
    pub unserved_requests: u64,
    /// The load of the busiest node, in percent of the average load of a node. Load is measured
    /// over short periods, called windows, and this is the highest value of any window.
    pub busiest_percent: u64,
    /// The load of the busiest node in the last measuring period of a run, in percent of the
    /// average load of a node. For several runs, it is the highest value.
    pub busiest_at_end: u64,
    /// Counts the messages on the simulated network between drivers, nodes and the store.
    pub traffic: MessageCounts,
    /// When the run had its worst values. It is empty if the metrics combine several runs.
    pub worst_moments: WorstMoments,
}

/// How the interruptions of a run have affected one table or distribution zone. For several runs,
/// each field has the highest value of any run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct ObjectOutage {
    /// How many partitions the table or zone has at the end of the run. 0 if it was dropped.
    pub partitions: u32,
    /// How many of the partitions were interrupted at least once.
    pub affected: u32,
    /// How many of the interrupted partitions were still unserved at the end of the run.
    pub unserved_at_end: u32,
    /// The longest single interruption of any of the partitions.
    #[serde(rename = "longest_us", with = "as_micros")]
    pub longest: Duration,
}

impl RunMetrics {
    /// Adds the values of other runs, except for their lists of outages and their worst moments.
    /// The order of the additions only matters for `first_refusal`.
    pub fn add(&mut self, other: &Self) {
        self.unserved.add(&other.unserved);
        self.planned_moves.add(&other.planned_moves);
        self.unserved_per_group.add(&other.unserved_per_group);
        self.unserved_at_end += other.unserved_at_end;
        self.first_served.add(&other.first_served);
        self.lease_gaps.add(&other.lease_gaps);
        self.renewal_margins.add(&other.renewal_margins);
        self.close_renewals += other.close_renewals;
        self.false_expiries += other.false_expiries;
        self.missed_renewals += other.missed_renewals;
        self.expiries += other.expiries;
        self.without_majority += other.without_majority;
        self.most_nodes_down = self.most_nodes_down.max(other.most_nodes_down);
        self.open_outages += other.open_outages;
        self.has_lost_store_majority |= other.has_lost_store_majority;
        self.has_lost_group_majority |= other.has_lost_group_majority;
        self.holder_changes += other.holder_changes;
        self.never_served.add(&other.never_served);
        for (object, other) in &other.object_outages {
            let own = self.object_outages.entry(*object).or_default();
            own.partitions = own.partitions.max(other.partitions);
            own.affected = own.affected.max(other.affected);
            own.unserved_at_end = own.unserved_at_end.max(other.unserved_at_end);
            own.longest = own.longest.max(other.longest);
        }
        self.long_outages += other.long_outages;
        self.outage_score.add(&other.outage_score);
        self.write_requests += other.write_requests;
        self.batches += other.batches;
        self.written_bytes += other.written_bytes;
        self.naive_bytes += other.naive_bytes;
        self.misread_batches += other.misread_batches;
        let first_misreads = [self.first_misread, other.first_misread];
        self.first_misread = first_misreads.into_iter().flatten().min();
        self.conflicts += other.conflicts;
        self.unknown_outcomes += other.unknown_outcomes;
        self.failed_writes += other.failed_writes;
        self.moved_leases += other.moved_leases;
        self.refusals += other.refusals;
        if self.first_refusal.is_none() {
            self.first_refusal.clone_from(&other.first_refusal);
        }
        self.unserved_requests += other.unserved_requests;
        self.busiest_percent = self.busiest_percent.max(other.busiest_percent);
        self.busiest_at_end = self.busiest_at_end.max(other.busiest_at_end);
        self.traffic.add(&other.traffic);
    }
}

/// An observer that measures a run. Pass it to each step of the simulation, and then call
/// [`finish`](Self::finish) to get the [`RunMetrics`].
///
/// # Examples
///
/// ```
/// # mod leasehold {
/// #     pub use {leasehold_metastorage::memory::MemoryStore, leasehold_scenario::Scenario};
/// #     pub use leasehold_sim::{Simulation, measure::MetricsCollector};
/// # }
/// use std::{sync::Arc, time::Duration};
/// use leasehold::{MemoryStore, MetricsCollector, Scenario, Simulation};
///
/// let scenario = Scenario::parse("[cluster]\ntables = 2\npartitions = 3")?;
/// let mut simulation = Simulation::new(scenario, Arc::new(MemoryStore::new()))?;
/// let mut collector = MetricsCollector::default();
/// simulation.run_for(Duration::from_secs(15), &mut collector)?;
/// let metrics = collector.finish(simulation.cluster());
/// assert!(metrics.batches > 0);
/// assert_eq!(metrics.unserved_at_end, 0);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Default)]
pub struct MetricsCollector {
    metrics: RunMetrics,
    /// How often each kind of fault or other operation was executed.
    pub(crate) operations: BTreeMap<Action, u64>,
    /// The sum of the interruptions of each partition so far. A partition that was never
    /// interrupted has no entry.
    unserved_per_group: GroupMap<Duration>,
    lease_gaps: LeaseGaps,
    outages: OutageComparison,
    /// For each partition whose accepted lease has ended, the node that held it. It is compared
    /// with the holder of the next accepted lease, to count the changes of holders.
    previous_holders: GroupMap<NodeName>,
    /// The common expiration of the leases when it last passed without a renewal. It is remembered
    /// so that the same missed renewal is not counted twice.
    missed_expiration: Option<HybridTimestamp>,
    load_window: LoadWindow,
    /// The size that the batch of the current write request would have in the `naive` format. It
    /// is added to the metrics if the reply shows that the batch was stored.
    naive_bytes: u64,
}

impl MetricsCollector {
    /// Ends the measurement and returns the metrics. Interruptions that are still going on count up
    /// to the cluster's current time.
    pub fn finish(mut self, cluster: &Cluster) -> RunMetrics {
        self.finish_unserved(cluster);
        self.metrics.worst_moments.look_for_lapse(cluster);
        self.count_missed_renewal(cluster, &watched_leases(cluster));
        self.load_window.finish(&mut self.metrics);
        self.metrics.unserved_requests = cluster.unserved_requests();
        self.metrics.expiries = cluster.serving().expiries;
        let catalog = cluster.catalog();
        let is_up = |name: &NodeName| cluster.topology().id_of(name).is_some();
        let groups = catalog
            .groups()
            .filter(|group| catalog.assignment(*group).has_only_minority(is_up));
        self.metrics.without_majority = groups.count() as u64;
        self.metrics.has_lost_store_majority = cluster.has_lost_store_majority();
        self.metrics.traffic = cluster.network().counts;
        self.metrics.outages = self.outages.measured();
        let is_long = |outage: &&Outage| outage.duration(cluster.now()) > LONG;
        self.metrics.long_outages = self.metrics.outages.iter().filter(is_long).count() as u64;
        (self.metrics.recorded_outages, self.metrics.outage_score) = self.outages.finish(cluster);
        self.metrics
    }

    /// Records the interruptions that are still going on at the end of the run, and then the total
    /// unserved time of each partition.
    fn finish_unserved(&mut self, cluster: &Cluster) {
        let lease_interval = cluster.scenario().timings.lease_interval;
        for (group, unserved) in cluster.serving().unserved() {
            self.metrics.unserved_at_end += 1;
            let duration = cluster.now() - unserved.since;
            let is_routine = if unserved.was_served {
                unserved.last_server.is_some_and(|server| server.is_planned)
                    && duration <= MAX_PLANNED_MOVE
            } else {
                duration <= lease_interval && self.metrics.first_served.count() > 0
            };
            if !is_routine {
                self.metrics.open_outages += 1;
                self.metrics.worst_moments.add_open_outage(group);
            }
            if unserved.was_served || duration > lease_interval {
                self.metrics
                    .worst_moments
                    .add_interruption(cluster, group, duration);
            }
            if unserved.was_served {
                self.record_unserved(group, duration).unserved_at_end += 1;
            } else if duration > lease_interval {
                self.metrics.never_served.record(duration);
            }
        }
        let metrics = &mut self.metrics;
        for (object, outage) in &mut metrics.object_outages {
            outage.partitions = cluster.catalog().tables().partitions(*object);
        }
        for group in cluster.catalog().groups() {
            let total = self.unserved_per_group.get(&group);
            metrics
                .unserved_per_group
                .record(total.copied().unwrap_or_default());
        }
    }

    /// Records one interruption of a partition. Returns the entry of the partition's table or zone
    /// in `object_outages`.
    fn record_unserved(&mut self, group: GroupId, duration: Duration) -> &mut ObjectOutage {
        self.metrics.unserved.record(duration);
        let outage = self
            .metrics
            .object_outages
            .entry((group.kind(), group.object()))
            .or_default();
        outage.longest = outage.longest.max(duration);
        *self.unserved_per_group.get_or_insert_with(group, || {
            outage.affected += 1;
            Duration::ZERO
        }) += duration;
        outage
    }

    /// Counts a missed renewal if the expiration that most leases of `batch` share has passed, and
    /// at least one of these leases should have been renewed for a running holder.
    fn count_missed_renewal(&mut self, cluster: &Cluster, batch: &LeaseBatch) {
        let common = batch.common_expiration();
        if common.time() > cluster.now() || self.missed_expiration.replace(common) == Some(common) {
            return;
        }
        let is_missed = batch.rows().iter().any(|row| {
            let holder = batch.dictionary().node(row.holder());
            row.is_accepted()
                && row.is_prolongable()
                && row.expiration(common) == common
                && expects_renewal(cluster, holder, row.group())
        });
        if is_missed {
            self.metrics.missed_renewals += 1;
            self.record_margin(cluster, common.time(), Duration::ZERO);
        }
    }

    /// Records the margin of a renewal that was stored at `time`, or that was missing at that time.
    fn record_margin(&mut self, cluster: &Cluster, time: ClusterTime, margin: Duration) {
        self.metrics.renewal_margins.record(margin);
        self.metrics
            .worst_moments
            .add_renewal(cluster, time, margin);
    }

    fn count_holder_change(&mut self, cluster: &Cluster, LeaseChange { old, new }: &LeaseChange) {
        if let Some(old) = old.as_ref().filter(|old| old.accepted) {
            self.previous_holders
                .insert(old.group, old.holder_name.clone());
        }
        if let Some(new) = new.as_ref().filter(|new| new.accepted)
            && let Some(previous) = self.previous_holders.remove(&new.group)
            && previous != new.holder_name
        {
            self.metrics.holder_changes += 1;
            self.metrics
                .worst_moments
                .add_holder_change(cluster, new.group);
        }
    }

    /// Measures a new batch at the moment at which the store sends it to its watchers: the margin
    /// of the renewal, the changes of holders, and the leases that have ended.
    fn on_watched_batch(&mut self, cluster: &Cluster, update: &LeaseUpdate) {
        let previous = watched_leases(cluster);
        let now = cluster.now();
        self.lease_gaps
            .on_watched_batch(&previous, update, now, &mut self.metrics.lease_gaps);
        // Record a margin only if this batch renews leases that have not expired yet. A renewal
        // that comes too late is counted by `count_missed_renewal` instead.
        let replaced = earliest_prolonged_expiration(&previous, &update.batch);
        let left = replaced.map_or(Duration::ZERO, |replaced| replaced.time() - now);
        if !left.is_zero() {
            let margin = cluster.scenario().margin(left.into());
            self.record_margin(cluster, now, margin.positive_part());
            self.metrics.close_renewals += u64::from(!margin.is_positive());
        }
        self.count_missed_renewal(cluster, &previous);
        for change in update.changes.iter() {
            self.count_holder_change(cluster, change);
            let LeaseChange { old, new } = change;
            if let Some(old) = old.as_ref().filter(|old| old.accepted && old.prolongable)
                && new.as_ref().is_none_or(|new| new.start != old.start)
                && expects_renewal(cluster, (old.holder_id, &old.holder_name), old.group)
            {
                self.metrics.false_expiries += 1;
            }
        }
    }
}

/// Whether a lease should be renewed: its holder is still running with the same id, and nothing is
/// meant to end the lease, such as a graceful stop.
fn expects_renewal(cluster: &Cluster, (id, name): (NodeId, &NodeName), group: GroupId) -> bool {
    let node = cluster.node(name).filter(|node| node.id() == Some(id));
    node.is_some_and(|node| node.expects_renewal(group, cluster.catalog()))
}

/// The newest batch that the store has sent to its watchers, or an empty batch if there is none
/// yet.
fn watched_leases(cluster: &Cluster) -> LeaseBatch {
    let watched = cluster.watched_batch();
    watched.map_or_else(LeaseBatch::default, |watched| watched.batch.clone())
}

/// Whether the cluster could serve a partition that the real system of its model could not, because
/// only a minority of the replicas is running. Without a store, neither of them serves anything.
fn lacks_group_majority(cluster: &Cluster) -> bool {
    if !cluster.scenario().world_rules().needs_group_majority || cluster.is_store_majority_lost() {
        return false;
    }
    let nodes = cluster.nodes().iter();
    let away: BTreeSet<_> = nodes
        .filter(|node| node.id().is_none() || node.is_paused())
        .map(|node| &node.name)
        .collect();
    let catalog = cluster.catalog();
    let is_up = |name: &NodeName| !away.contains(name);
    !away.is_empty()
        && catalog
            .groups()
            .any(|group| catalog.assignment(group).has_only_minority(is_up))
}

impl Observer for MetricsCollector {
    fn before_event(&mut self, cluster: &Cluster, event: &Event) {
        self.metrics.worst_moments.look_for_lapse(cluster);
        if let Event::WatchSent { event, .. } = event
            && let Some(update) = &event.update
        {
            self.on_watched_batch(cluster, update);
        }
    }

    fn on_request(&mut self, _cluster: &Cluster, _store: &dyn Metastorage, call: &StoreCall) {
        if let StoreRequest::Write(write) = &call.request {
            self.metrics.write_requests += 1;
            self.naive_bytes = write.naive_bytes;
        }
    }

    fn on_reply(&mut self, cluster: &Cluster, store: &dyn Metastorage, reply: &StoreReply) {
        let StoreReply::Written {
            revision,
            delta_log,
            ..
        } = reply
        else {
            return;
        };
        let stored = match delta_log.delta_index() {
            0 => store.get(BATCH_KEY, None),
            index => store.get(&delta_key(index), None),
        };
        let entry = stored.ok().flatten();
        let entry = entry.filter(|entry| entry.mod_revision == *revision);
        self.metrics.batches += 1;
        self.metrics.written_bytes += entry.map_or(0, |entry| entry.value.len() as u64);
        self.metrics.naive_bytes += self.naive_bytes;
        if cluster.scenario().rules().misreads(delta_log.batch()) {
            self.metrics.misread_batches += 1;
            let elapsed = cluster.now() - cluster.started_at();
            self.metrics.first_misread.get_or_insert(elapsed);
        }
    }

    fn on_key_snapshot(&mut self, cluster: &Cluster, snapshot: &KeySnapshot) {
        self.load_window
            .record(cluster, &snapshot.load, &mut self.metrics);
    }

    fn on_cluster_event(&mut self, cluster: &Cluster, event: &ClusterEvent) {
        self.outages.on_cluster_event(cluster, event);
        let metrics = &mut self.metrics;
        if matches!(
            event,
            ClusterEvent::NodeDown(_)
                | ClusterEvent::NodeUp(_)
                | ClusterEvent::OperationExecuted(_)
        ) {
            metrics.has_lost_group_majority =
                metrics.has_lost_group_majority || lacks_group_majority(cluster);
        }
        match event {
            ClusterEvent::Driver(_, event) => match event {
                DriverEvent::Rebalancing(leases) => metrics.moved_leases += *leases as u64,
                DriverEvent::WriteConflict => metrics.conflicts += 1,
                DriverEvent::WriteUnknown(_) => metrics.unknown_outcomes += 1,
                DriverEvent::WriteFailed(_) | DriverEvent::BatchTooLarge(_) => {
                    metrics.failed_writes += 1;
                }
                _ => {}
            },
            ClusterEvent::NodeDown(_) => {
                let down = cluster.nodes().iter().filter(|node| node.id().is_none());
                metrics.most_nodes_down = metrics.most_nodes_down.max(down.count());
            }
            // In a swarm, random operations are often impossible, such as removing the last node,
            // so refusals are not worth reporting. `crash_at_heal` is only used here to recognise a
            // swarm, which sets that flag.
            ClusterEvent::OperationRefused(reason) if !cluster.scenario().crash_at_heal => {
                metrics.refusals += 1;
                metrics.first_refusal.get_or_insert_with(|| reason.clone());
            }
            ClusterEvent::OperationExecuted(operation) => {
                *self.operations.entry(operation.action).or_default() += 1;
            }
            ClusterEvent::ServingStarted(starts) => {
                for start in starts {
                    if start.was_served {
                        let worst = &mut self.metrics.worst_moments;
                        worst.add_interruption(cluster, start.group, start.unserved_for);
                    }
                    if start.last_server.is_some_and(|server| server.is_planned)
                        && start.unserved_for <= MAX_PLANNED_MOVE
                    {
                        self.metrics.planned_moves.record(start.unserved_for);
                    } else if start.was_served {
                        self.record_unserved(start.group, start.unserved_for);
                    } else {
                        self.metrics.first_served.record(start.unserved_for);
                    }
                }
            }
            _ => {}
        }
    }
}

/// Measures *lease gaps*: the times from the end of an accepted lease until the store has the next
/// valid one for the same partition.
#[derive(Debug, Default)]
struct LeaseGaps {
    /// The partitions that have no valid accepted lease at the moment, each with the time at which
    /// its last one ended.
    ended_at: GroupMap<ClusterTime>,
}

impl LeaseGaps {
    /// Handles a new batch of the store. `previous` is the batch before it. For each partition that
    /// has a valid accepted lease again, records in `gaps` for how long it had none.
    fn on_watched_batch(
        &mut self,
        previous: &LeaseBatch,
        update: &LeaseUpdate,
        now: ClusterTime,
        gaps: &mut Distribution,
    ) {
        self.expire_leases(previous, now);
        for LeaseChange { old, new } in update.changes.iter() {
            if let Some(old) = old.as_ref().filter(|old| old.accepted)
                && new.as_ref().is_none_or(|new| new.start != old.start)
            {
                self.ended_at.get_or_insert_with(old.group, || now);
            }
        }
        // A driver with a slow clock can renew a lease that has already expired. The partition then
        // has a valid lease again, but does not appear in `update.changes`, which omits renewals.
        // So for each partition in `ended_at`, check the new batch itself for a valid lease.
        let batch = &update.batch;
        self.ended_at.retain(|group, ended_at| {
            let accepted = batch.get(*group).filter(|row| row.is_accepted());
            let expiration = accepted.map(|row| row.expiration(batch.common_expiration()));
            let is_over = expiration.is_none_or(|expiration| expiration.time() <= now);
            if !is_over {
                gaps.record(now - *ended_at);
            }
            is_over
        });
    }

    /// Remembers the expiration of each accepted lease in `batch` that has expired by `now`, as the
    /// time from which its partition has no lease.
    fn expire_leases(&mut self, batch: &LeaseBatch, now: ClusterTime) {
        for row in batch.accepted_expiring(|expiration| expiration.time() <= now) {
            let expiration = row.expiration(batch.common_expiration()).time();
            self.ended_at.get_or_insert_with(row.group(), || expiration);
        }
    }
}

/// Measures how evenly the load is spread over the nodes. Nodes report their load for numbered
/// periods, called windows, and this type collects the reports of one window at a time.
#[derive(Debug, Default)]
struct LoadWindow {
    window: u64,
    loads: BTreeMap<NodeName, u64>,
    /// The nodes that could take leases when they reported. The average load is computed over
    /// these nodes only, because a node that is draining, for example, is not meant to have a
    /// share.
    eligible_nodes: BTreeSet<NodeName>,
}

impl LoadWindow {
    /// Adds a node's load report. All reports for one measuring period (window) arrive before those
    /// for the next, so a new window number ends the current window.
    fn record(&mut self, cluster: &Cluster, report: &LoadReport, metrics: &mut RunMetrics) {
        if report.window != self.window {
            self.finish(metrics);
            self.window = report.window;
        }
        self.loads.insert(report.node.name.clone(), report.total());
        if cluster.can_take_leases(&report.node.name) {
            self.eligible_nodes.insert(report.node.name.clone());
        }
    }

    /// Records how much busier than the average the busiest node was in the current window, and
    /// clears the reports for the next window.
    fn finish(&mut self, metrics: &mut RunMetrics) {
        let loads = std::mem::take(&mut self.loads);
        let eligible_nodes = std::mem::take(&mut self.eligible_nodes);
        let total: u64 = loads.values().sum();
        let max = loads.values().max();
        if let Some(max) = max.filter(|_| total > 0 && !eligible_nodes.is_empty()) {
            let percent = max * 100 * eligible_nodes.len() as u64 / total;
            metrics.busiest_percent = metrics.busiest_percent.max(percent);
            metrics.busiest_at_end = percent;
        }
    }
}

/// Three digits give a [`Distribution`] a precision of 0.1%. More digits would need more memory.
const SIGNIFICANT_DIGITS: u8 = 3;

/// A histogram of durations in whole microseconds. The minimum, the maximum and the mean are exact,
/// and the percentiles between them have a precision of 0.1%.
///
/// # Examples
///
/// ```
/// # use leasehold_sim::measure as leasehold;
/// use std::time::Duration;
/// use leasehold::Distribution;
///
/// let mut times = Distribution::default();
/// for time in [10, 20, 90].map(Duration::from_micros) {
///     times.record(time);
/// }
/// assert_eq!(times.percentile(50.0), Some(Duration::from_micros(20)));
/// ```
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Distribution {
    /// `None` if there are no values. This saves memory, as most runs leave some metrics empty.
    values: Option<Histogram<u64>>,
    /// The histogram knows only the edges of its buckets, so the extremes and the sum are kept
    /// beside it.
    min: Option<Duration>,
    max: Option<Duration>,
    sum_micros: u128,
}

impl Distribution {
    /// Adds one duration to the histogram. Fractions of a microsecond are dropped.
    #[expect(
        clippy::expect_used,
        reason = "a histogram with a valid precision grows as needed"
    )]
    pub fn record(&mut self, value: Duration) {
        let values = self.values.get_or_insert_with(|| {
            Histogram::new(SIGNIFICANT_DIGITS).expect("the precision is valid")
        });
        values.record(value.micros()).expect("the histogram grows");
        let value = Duration::from_micros(value.micros());
        self.min = Some(self.min.map_or(value, |min| min.min(value)));
        self.max = self.max.max(Some(value));
        self.sum_micros += value.as_micros();
    }

    /// Adds all values of another distribution.
    pub fn add(&mut self, other: &Self) {
        match (&mut self.values, &other.values) {
            (_, None) => {}
            (None, Some(_)) => self.values.clone_from(&other.values),
            #[expect(clippy::expect_used, reason = "a histogram grows as needed")]
            (Some(values), Some(others)) => values.add(others).expect("the histogram grows"),
        }
        self.min = self.min.into_iter().chain(other.min).min();
        self.max = self.max.max(other.max);
        self.sum_micros += other.sum_micros;
    }

    /// How many durations were recorded, including those that came from other distributions.
    pub fn count(&self) -> u64 {
        self.values.as_ref().map_or(0, Histogram::len)
    }

    /// The given percentile, or `None` if there are no values. 0 gives the minimum, and 100 the
    /// maximum.
    pub fn percentile(&self, percent: f64) -> Option<Duration> {
        let bucket_edge = self.values.as_ref()?.value_at_percentile(percent);
        Some(Duration::from_micros(bucket_edge).clamp(self.min?, self.max?))
    }

    /// The minimum, or `None` if there are no values.
    pub fn min(&self) -> Option<Duration> {
        self.min
    }

    /// The maximum, or `None` if there are no values.
    pub fn max(&self) -> Option<Duration> {
        self.max
    }

    /// The mean in microseconds, or `None` if there are no values.
    pub fn mean_micros(&self) -> Option<f64> {
        Some(self.sum_micros as f64 / self.values.as_ref()?.len() as f64)
    }

    /// Groups the values into buckets, and returns each bucket's inclusive upper bound and number
    /// of values. The bounds are 0, 1, 2, 4, 8 µs and so on, from the first to the last bucket that
    /// contains values.
    pub fn buckets(&self) -> Vec<(Duration, u64)> {
        let mut buckets: Vec<(u64, u64)> = Vec::new();
        let recorded = self.values.iter().flat_map(Histogram::iter_recorded);
        for step in recorded {
            let value = step.value_iterated_to();
            let bound = match value {
                0 => 0,
                value => value.checked_next_power_of_two().unwrap_or(u64::MAX),
            };
            while let Some((last, _)) = buckets.last().copied().filter(|(last, _)| *last < bound) {
                let next = if last == 0 { 1 } else { last.saturating_mul(2) };
                buckets.push((next.min(bound), 0));
            }
            match buckets.last_mut() {
                Some((_, count)) => *count += step.count_since_last_iteration(),
                None => buckets.push((bound, step.count_since_last_iteration())),
            }
        }
        buckets
            .into_iter()
            .map(|(bound, count)| (Duration::from_micros(bound), count))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::diff::diff;
    use leasehold_format::model::lease::Lease;
    use leasehold_format::model::time::MICROSECOND;
    use leasehold_format::model::workload::Workload;

    use super::*;

    #[test]
    fn gap_begins_at_expiration_of_a_lease_excluded_from_renewals() {
        let mut leases: Vec<Lease> = Workload::Steady.with_tables(1).owned_leases().collect();
        let end = leases[0].expiration.time();
        let mut lease_gaps = LeaseGaps::default();
        let mut gaps = Distribution::default();
        let mut previous = LeaseBatch::default();
        let mut send = |now: ClusterTime, leases: &[Lease]| {
            let batch = LeaseBatch::from_leases(leases).unwrap();
            let update = LeaseUpdate {
                revision: now.micros(),
                previous_revision: 0,
                time: HybridTimestamp::MIN,
                changes: diff(&previous, &batch).into(),
                batch,
            };
            lease_gaps.on_watched_batch(&previous, &update, now, &mut gaps);
            previous = update.batch;
        };
        send(end - Duration::from_secs(3), &leases);
        for lease in &mut leases[1..] {
            lease.expiration = lease.expiration.plus(Duration::from_millis(2_500));
        }
        send(end - Duration::from_secs(2), &leases);
        leases[0].start = leases[0].expiration.plus(Duration::from_secs(1));
        leases[0].expiration = leases[1].expiration;
        send(end + Duration::from_millis(1_500), &leases);
        let gap = gaps.max().unwrap();
        assert!((1_499..1_502).contains(&gap.millis()), "{gap:?}");
    }

    fn distribution_us(values: impl IntoIterator<Item = u64>) -> Distribution {
        let mut distribution = Distribution::default();
        for value in values {
            distribution.record(Duration::from_micros(value));
        }
        distribution
    }

    #[test]
    fn percentiles_have_a_precision_of_one_per_mille() {
        let values = distribution_us(1..=100_000);
        for (percent, value) in [(50.0, 50_000_f64), (99.0, 99_000.0), (100.0, 100_000.0)] {
            let found = values.percentile(percent).unwrap_or_default().micros() as f64;
            assert!((found / value - 1.0).abs() < 0.001, "{percent}: {found}");
        }
        assert_eq!(values.count(), 100_000);
        assert_eq!(distribution_us([]).percentile(50.0), None);
        assert_eq!(distribution_us([7]).percentile(99.0), Some(7 * MICROSECOND));
    }

    #[test]
    fn extremes_and_mean_are_exact() {
        // At these sizes, a bucket is 4,096 µs wide.
        let mut values = distribution_us([6_000_001, 6_500_001]);
        values.add(&distribution_us([5_500_001]));
        values.add(&distribution_us([]));
        let [min, max] = [5_500_001, 6_500_001].map(|micros| Some(Duration::from_micros(micros)));
        assert_eq!([values.min(), values.percentile(0.0)], [min; 2]);
        let highest = [
            values.max(),
            values.percentile(99.0),
            values.percentile(100.0),
        ];
        assert_eq!(highest, [max; 3]);
        assert_eq!(values.mean_micros(), Some(6_000_001.0));
    }

    #[test]
    fn sum_does_not_depend_on_the_order() {
        let a = distribution_us(0..10);
        let b = distribution_us([u64::MAX, 5_000_000]);
        let c = distribution_us([]);
        let sum = |parts: [&Distribution; 3]| {
            let mut sum = Distribution::default();
            for part in parts {
                sum.add(part);
            }
            sum
        };
        assert_eq!(sum([&a, &b, &c]), sum([&c, &b, &a]));
        assert_eq!(sum([&a, &b, &c]).count(), 12);
    }

    #[test]
    fn buckets_are_consecutive_powers_of_two() {
        let bucket_us = |(bound, count)| (Duration::from_micros(bound), count);
        assert_eq!(distribution_us([]).buckets(), []);
        let found = distribution_us([0, 1, 2, 3, 4, 9, 16]).buckets();
        assert_eq!(
            found,
            [(0, 1), (1, 1), (2, 1), (4, 2), (8, 0), (16, 2)].map(bucket_us)
        );
        assert_eq!(
            distribution_us([5, 40]).buckets(),
            [(8, 1), (16, 0), (32, 0), (64, 1)].map(bucket_us)
        );
    }
}
