//! [`RunMetrics`]: what a run measures: unavailability of groups, renewal margins, writes,
//! messages, and the distribution of load. All times are simulated, so a seed gives the same values
//! on every machine.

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
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metadata::outages::{MAX_PLANNED_MOVE, Outage};
use leasehold_metadata::records::request::{StoreReply, StoreRequest};
use leasehold_metadata::records::{BATCH_KEY, delta_key};
use leasehold_metastorage::store::Metastorage;
use leasehold_scenario::Action;
use leasehold_sketch::statistics::KeySnapshot;

use crate::cluster::Cluster;
use crate::cluster::event::{ClusterEvent, Event};
use crate::cluster::network::MessageCounts;
use crate::observer::Observer;
use crate::outages::{LONG, OutageComparison, OutageScore};

/// The measured values of one run or of many.
///
/// A group is served while a running node has received its accepted lease, and that has not expired
/// on the node's clock.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct RunMetrics {
    /// Duration of each time in which no node served a group: from the moment at which its last
    /// server stopped until the next one serves, or until the end of the run. Planned moves do not
    /// count.
    pub unserved: Distribution,
    /// Duration of each time without a server in a planned move of a lease. As for drivers, one
    /// that takes more than a second is an outage instead.
    pub planned_moves: Distribution,
    /// For each group that exists at the end, the sum of these times.
    pub unserved_per_group: Distribution,
    /// Number of groups that no node served at the end of their run.
    pub unserved_at_end: u64,
    /// Age of each group that no node had served at the end, if that is more than a lease
    /// interval.
    pub never_served: Distribution,
    /// The tables and zones with groups that were not served all the time, by kind and id.
    pub object_outages: BTreeMap<(GroupKind, i32), ObjectOutage>,
    /// The outages, as `run` lists them: with the true times and partitions, and with the cause
    /// that the driver has found. Empty for several runs.
    pub outages: Vec<Outage>,
    /// Number of outages of more than a second, in all runs.
    pub long_outages: u64,
    /// The drivers' own estimates of the outages, as a real cluster would list them. Empty for
    /// several runs.
    pub recorded_outages: Vec<Outage>,
    /// How well the recorded outages of all runs agree with what the nodes served.
    pub outage_score: OutageScore,
    /// Time from the creation of a group until a node serves it.
    pub first_served: Distribution,
    /// Time from the expiration or removal of an accepted lease until watchers receive the group's
    /// next one. Shorter than the time without a server if the holder has failed.
    pub lease_gaps: Distribution,
    /// The [margin](leasehold_scenario::Scenario::margin) of each renewal. 0 if it is negative,
    /// or if the renewal was missed.
    pub renewal_margins: Distribution,
    /// Number of renewals before the expiration, but without a margin. A holder with a fast clock
    /// may have stopped serving.
    pub close_renewals: u64,
    /// Number of accepted leases that ended although they were not denied, and the holder was up
    /// and expected their renewal.
    pub false_expiries: u64,
    /// Number of times that the common expiration passed before a renewal was stored.
    pub missed_renewals: u64,
    /// Number of groups that have a live voter at the end, but no majority. The simulation has no
    /// consensus and serves them.
    pub without_majority: u64,
    /// Largest number of nodes that were down at the same time. Maximum of all runs.
    pub most_nodes_down: usize,
    /// Number of times that a running node stopped serving a group because no renewal had arrived.
    pub expiries: u64,
    /// Number of accepted leases whose holder is another node than that of the group's previous
    /// one.
    pub holder_changes: u64,
    /// Number of requests to write a batch that the store executed, including repeated ones.
    pub write_requests: u64,
    /// Number of batches that drivers stored.
    pub batches: u64,
    /// Total size of their records, bytes.
    pub written_bytes: u64,
    /// Total size of the same batches in the naive format, bytes.
    pub naive_bytes: u64,
    /// Number of those batches from which the real nodes of the model would read wrong holders.
    pub misread_batches: u64,
    /// Time from the start of a run until the first such batch. Minimum of all runs.
    pub first_misread: Option<Duration>,
    /// Number of writes that failed because another batch had been stored.
    pub conflicts: u64,
    /// Number of writes with an unknown outcome.
    pub unknown_outcomes: u64,
    /// Number of writes that the store rejected because it was full or unreachable.
    pub failed_writes: u64,
    /// Number of leases that began to move for balance or a drain.
    pub moved_leases: u64,
    /// Number of operations that were refused, such as the removal of the last node.
    pub refusals: u64,
    /// The first of them, with the reason.
    pub first_refusal: Option<String>,
    /// Number of client requests to groups that no node served.
    pub unserved_requests: u64,
    /// Load of the busiest node in a window, percent of the average. Maximum of all windows.
    pub busiest_percent: u64,
    /// Load of the busiest node in the last window of a run, percent of the average. Maximum of
    /// all runs.
    pub busiest_at_end: u64,
    /// Messages between the processes.
    pub traffic: MessageCounts,
}

/// How a table or zone was affected. With several runs, each value is the maximum.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ObjectOutage {
    /// Number of its partitions; 0 if it was dropped.
    pub partitions: u32,
    /// Number of those that were not served for some time.
    pub affected: u32,
    /// Number of those that were not served at the end.
    pub unserved_at_end: u32,
    /// The longest time without a server of one of them.
    pub longest: Duration,
}

impl RunMetrics {
    /// Adds the values of other runs. The order of additions does not matter.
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
        self.first_misread = self
            .first_misread
            .into_iter()
            .chain(other.first_misread)
            .min();
        self.conflicts += other.conflicts;
        self.unknown_outcomes += other.unknown_outcomes;
        self.failed_writes += other.failed_writes;
        self.moved_leases += other.moved_leases;
        self.refusals += other.refusals;
        self.first_refusal = self
            .first_refusal
            .take()
            .or_else(|| other.first_refusal.clone());
        self.unserved_requests += other.unserved_requests;
        self.busiest_percent = self.busiest_percent.max(other.busiest_percent);
        self.busiest_at_end = self.busiest_at_end.max(other.busiest_at_end);
        self.traffic.add(&other.traffic);
    }
}

/// An observer that measures a run.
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
    /// Number of times that each operation was executed.
    pub(crate) operations: BTreeMap<Action, u64>,
    /// Total time without a server of each group that was not served all the time.
    unserved_per_group: GroupMap<Duration>,
    lease_gaps: LeaseGaps,
    outages: OutageComparison,
    /// The last holder of each group that is between two accepted leases.
    previous_holders: GroupMap<NodeName>,
    /// The last common expiration that has passed without a renewal.
    missed_expiration: Option<HybridTimestamp>,
    load_window: LoadWindow,
    /// Size in the naive format of the batch that the store is writing.
    naive_bytes: u64,
}

impl MetricsCollector {
    /// Returns the metrics at the end of a run.
    pub fn finish(mut self, cluster: &Cluster) -> RunMetrics {
        self.finish_unserved(cluster);
        self.count_missed_renewal(cluster, &watched_leases(cluster));
        self.load_window.finish(&mut self.metrics);
        self.metrics.unserved_requests = cluster.unserved_requests();
        self.metrics.expiries = cluster.serving().expiries();
        let catalog = cluster.catalog();
        let is_up = |name: &NodeName| cluster.topology().id_of(name).is_some();
        let groups = catalog
            .groups()
            .filter(|group| catalog.assignment(*group).has_only_minority(is_up));
        self.metrics.without_majority = groups.count() as u64;
        self.metrics.traffic = cluster.message_counts();
        self.metrics.outages = self.outages.measured();
        let is_long = |outage: &&Outage| outage.duration(cluster.now()) > LONG;
        self.metrics.long_outages = self.metrics.outages.iter().filter(is_long).count() as u64;
        (self.metrics.recorded_outages, self.metrics.outage_score) = self.outages.finish(cluster);
        self.metrics
    }

    /// Records the groups that are not served at the end, and the totals of all groups.
    fn finish_unserved(&mut self, cluster: &Cluster) {
        let lease_interval = cluster.scenario().timings.lease_interval;
        for (group, unserved) in cluster.serving().unserved() {
            self.metrics.unserved_at_end += 1;
            let duration = cluster.now() - unserved.since;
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

    /// Records a time in which no node served a group. Returns the entry of its table or zone.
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

    /// Counts a missed renewal if the common expiration has passed for a lease of a live holder.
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
            self.metrics.renewal_margins.record(Duration::ZERO);
        }
    }

    fn count_holder_change(&mut self, LeaseChange { old, new }: &LeaseChange) {
        if let Some(old) = old.as_ref().filter(|old| old.accepted) {
            self.previous_holders
                .insert(old.group, old.holder_name.clone());
        }
        if let Some(new) = new.as_ref().filter(|new| new.accepted)
            && let Some(previous) = self.previous_holders.remove(&new.group)
        {
            self.metrics.holder_changes += u64::from(previous != new.holder_name);
        }
    }

    /// The store sends a batch to watchers.
    fn on_watched_batch(&mut self, cluster: &Cluster, update: &LeaseUpdate) {
        let previous = watched_leases(cluster);
        let now = cluster.now();
        self.lease_gaps
            .on_watched_batch(&previous, update, now, &mut self.metrics.lease_gaps);
        // Expired leases are not renewed. They count as gaps.
        let replaced = earliest_prolonged_expiration(&previous, &update.batch);
        let left = replaced.map_or(Duration::ZERO, |replaced| replaced.time() - now);
        if !left.is_zero() {
            let margin = cluster.scenario().margin(left.into());
            self.metrics.renewal_margins.record(margin.positive_part());
            self.metrics.close_renewals += u64::from(!margin.is_positive());
        }
        self.count_missed_renewal(cluster, &previous);
        for change in update.changes.iter() {
            self.count_holder_change(change);
            let Some(old) = change
                .old
                .as_ref()
                .filter(|old| old.accepted && old.prolongable)
            else {
                continue;
            };
            let is_kept = change
                .new
                .as_ref()
                .is_some_and(|new| new.start == old.start);
            if !is_kept && expects_renewal(cluster, (old.holder_id, &old.holder_name), old.group) {
                self.metrics.false_expiries += 1;
            }
        }
    }
}

/// Whether the holder of a group's lease is up, and the lease does not end as planned.
fn expects_renewal(cluster: &Cluster, (id, name): (NodeId, &NodeName), group: GroupId) -> bool {
    let node = cluster.node(name).filter(|node| node.id() == Some(id));
    node.is_some_and(|node| node.expects_renewal(group, cluster.catalog()))
}

/// The leases that the store has sent to watchers last.
fn watched_leases(cluster: &Cluster) -> LeaseBatch {
    let watched = cluster.watched_batch();
    watched.map_or_else(LeaseBatch::default, |watched| watched.update.batch.clone())
}

impl Observer for MetricsCollector {
    fn before_event(&mut self, cluster: &Cluster, event: &Event) {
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
        let record = match delta_log.delta_index() {
            0 => store.get(BATCH_KEY, None),
            index => store.get(&delta_key(index), None),
        };
        let record = record.ok().flatten();
        let record = record.filter(|record| record.mod_revision == *revision);
        self.metrics.batches += 1;
        self.metrics.written_bytes += record.map_or(0, |record| record.value.len() as u64);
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
            // A swarm draws such operations on purpose.
            ClusterEvent::OperationRefused(reason) if !cluster.scenario().crash_at_heal => {
                metrics.refusals += 1;
                metrics.first_refusal.get_or_insert_with(|| reason.clone());
            }
            ClusterEvent::OperationExecuted(operation) => {
                *self.operations.entry(operation.action).or_default() += 1;
            }
            ClusterEvent::ServingStarted(starts) => {
                for start in starts {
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

/// Measures the time from the end of each lease until the group's next one.
#[derive(Debug, Default)]
struct LeaseGaps {
    /// Groups whose accepted lease has ended, and when.
    ended_at: GroupMap<ClusterTime>,
}

impl LeaseGaps {
    /// The store sends a batch to watchers after `previous`.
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
        // A driver with a slow clock may prolong leases that have expired in true time.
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

    /// Records the groups whose lease has expired, and when.
    fn expire_leases(&mut self, batch: &LeaseBatch, now: ClusterTime) {
        for row in batch.accepted_expiring(|expiration| expiration.time() <= now) {
            let expiration = row.expiration(batch.common_expiration()).time();
            self.ended_at.get_or_insert_with(row.group(), || expiration);
        }
    }
}

/// Measures how evenly the load of a window is distributed over the nodes.
#[derive(Debug, Default)]
struct LoadWindow {
    window: u64,
    loads: BTreeMap<NodeName, u64>,
    /// The nodes that could take leases when they reported. They have to share the whole load.
    takers: BTreeSet<NodeName>,
}

impl LoadWindow {
    /// Adds a node's report. All reports of a window arrive before those of the next.
    fn record(&mut self, cluster: &Cluster, report: &LoadReport, metrics: &mut RunMetrics) {
        if report.window != self.window {
            self.finish(metrics);
            self.window = report.window;
        }
        self.loads.insert(report.node.name.clone(), report.total());
        if cluster.can_take_leases(&report.node.name) {
            self.takers.insert(report.node.name.clone());
        }
    }

    /// Ends the current window.
    fn finish(&mut self, metrics: &mut RunMetrics) {
        let loads = std::mem::take(&mut self.loads);
        let takers = std::mem::take(&mut self.takers);
        let total: u64 = loads.values().sum();
        let max = loads.values().max();
        if let Some(max) = max.filter(|_| total > 0 && !takers.is_empty()) {
            let percent = max * 100 * takers.len() as u64 / total;
            metrics.busiest_percent = metrics.busiest_percent.max(percent);
            metrics.busiest_at_end = percent;
        }
    }
}

/// Precision of a [`Distribution`], in decimal digits.
const SIGNIFICANT_DIGITS: u8 = 3;

/// A histogram of durations, each stored in whole microseconds and with a precision of 0.1%.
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
}

impl Distribution {
    /// Adds a value.
    #[expect(
        clippy::expect_used,
        reason = "a histogram with a valid precision grows as needed"
    )]
    pub fn record(&mut self, value: Duration) {
        let values = self.values.get_or_insert_with(|| {
            Histogram::new(SIGNIFICANT_DIGITS).expect("the precision is valid")
        });
        values.record(value.micros()).expect("the histogram grows");
    }

    /// Adds all values of another distribution.
    pub fn add(&mut self, other: &Self) {
        match (&mut self.values, &other.values) {
            (_, None) => {}
            (None, Some(_)) => self.values.clone_from(&other.values),
            #[expect(clippy::expect_used, reason = "a histogram grows as needed")]
            (Some(values), Some(others)) => values.add(others).expect("the histogram grows"),
        }
    }

    /// Number of values.
    pub fn count(&self) -> u64 {
        self.values.as_ref().map_or(0, Histogram::len)
    }

    /// The given percentile (0 to 100), or `None` if there are no values.
    pub fn percentile(&self, percent: f64) -> Option<Duration> {
        let values = self.values.as_ref()?;
        let micros = values.value_at_percentile(percent).min(values.max());
        Some(Duration::from_micros(micros))
    }

    /// The minimum, or `None` if there are no values.
    pub fn min(&self) -> Option<Duration> {
        Some(Duration::from_micros(self.values.as_ref()?.min()))
    }

    /// The maximum, or `None` if there are no values.
    pub fn max(&self) -> Option<Duration> {
        Some(Duration::from_micros(self.values.as_ref()?.max()))
    }

    /// The mean in microseconds, or `None` if there are no values.
    pub fn mean_micros(&self) -> Option<f64> {
        self.values.as_ref().map(Histogram::mean)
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

    /// Sends leases to watchers after `previous`, which it replaces.
    fn send_batch(
        lease_gaps: &mut LeaseGaps,
        previous: &mut LeaseBatch,
        now: ClusterTime,
        leases: &[Lease],
        gaps: &mut Distribution,
    ) {
        let batch = LeaseBatch::from_leases(leases).unwrap();
        let changes = diff(previous, &batch).into();
        let update = LeaseUpdate {
            revision: now.micros(),
            previous_revision: 0,
            time: HybridTimestamp::MIN,
            batch,
            changes,
        };
        lease_gaps.on_watched_batch(previous, &update, now, gaps);
        *previous = update.batch;
    }

    #[test]
    fn gap_begins_at_expiration_of_a_lease_excluded_from_renewals() {
        let mut leases: Vec<Lease> = Workload::Steady.with_tables(1).owned_leases().collect();
        let end = leases[0].expiration.time();
        let mut lease_gaps = LeaseGaps::default();
        let mut gaps = Distribution::default();
        let mut batch = LeaseBatch::default();
        let mut send =
            |now, leases: &[Lease]| send_batch(&mut lease_gaps, &mut batch, now, leases, &mut gaps);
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
